//! Passes member tables on to the transport and the cluster layer.
//!
//! Each change of the placement moves slots. So in a large cluster, joins that arrive together are
//! collected into one change. The delay is safe, because the protocol must tolerate slow gossip
//! anyway. Every other change is passed on at once, unless the node file must be written first.
//!
//! Joins are collected above eight members: for 25 ms per member and at most three seconds, up to
//! four times in a row.

use std::sync::Arc;
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::{ClusterFacts, Identity, MemberState, Phase};
use chickadee_cluster::FormRefusal;
use chickadee_cluster::limits::{JOIN_DELAY, JOIN_WINDOW_MAX, SMALL_CLUSTER};
use chickadee_peer::membership::service::{ClusterIds, MemberInfo, MemberTable};
use chickadee_system::runtime::clock::within;
use futures_util::future::join;
use tokio::sync::watch;

use crate::NodeState;
use crate::persist::writers::{library_file, user_file};
use crate::persist::{Storage, StorageError, aside};

/// The time that each member of the cluster adds to the window in which joins are collected.
const WINDOW_PER_MEMBER: Duration = Duration::from_millis(25);
/// The maximum number of consecutive windows. A further one follows only while nodes keep becoming
/// active and others are still joining.
const WINDOWS_MAX: usize = 4;
/// How long a member table waits for the node file.
const NODE_FILE_TIMEOUT: Duration = Duration::from_secs(10);

/// Publishes member tables to the cluster layer, and disconnects dead members.
pub(crate) async fn follow_members(inner: Arc<NodeState>) {
    let mut tables = inner.members.subscribe();
    let mut stop = inner.tasks.stop_signal();
    let mut has_had_peer = inner.node_file.names_a_member();
    let mut compared_facts = None;
    let mut applied_ids = ClusterIds::default();
    loop {
        let mut table = Arc::clone(&tables.borrow_and_update());
        let ids = inner.members.ids();
        if ids.start_overs != applied_ids.start_overs {
            applied_ids = ClusterIds { start_overs: ids.start_overs, ..ClusterIds::default() };
            stop.until(start_over(&inner, &table)).await;
            // The ids may be newer than the table.
            continue;
        }
        if table.formed && ids.start_overs > 0 && ids.own.is_none() {
            table = without_cluster(&table);
        }
        if table.formed {
            apply_forming(&inner, &applied_ids, &ids);
            applied_ids = ids;
        }
        if table.formed && inner.node_file.is_on_hold() {
            stop.until(store_identity(&inner)).await;
        }
        let is_unstored = table.formed && inner.node_file.is_on_hold();
        if is_unstored {
            let waiting_for = "waiting until its node file can be written".to_owned();
            table = Arc::new(MemberTable { formed: false, waiting_for, ..(*table).clone() });
        }
        if !has_had_peer && table.last_known().next().is_some() {
            has_had_peer = true;
            stop.until(store_first_peer(&inner, &table)).await;
        }
        if table.formed && compared_facts.as_ref() != Some(&table.facts) {
            log_ignored_facts(&inner, compared_facts.insert(table.facts.clone()));
        }
        disconnect_former(&inner, &inner.cluster_state.view().table, &table);
        inner.server.set_host_names(inner.members.host_names());
        inner.cluster_state.publish(Arc::clone(&table));
        let next = async {
            tables.changed().await.ok()?;
            collect_joins(&mut tables, &table).await;
            Some(())
        };
        tokio::select! {
            biased;
            () = stop.stopped() => return,
            () = inner.node_file.hold_ended(), if is_unstored => {}
            next = next => if next.is_none() { return },
        }
    }
}

/// Returns the table of a node that has abandoned the cluster of `table`.
fn without_cluster(table: &MemberTable) -> Arc<MemberTable> {
    let members = table.get(table.me).into_iter().cloned().collect();
    Arc::new(MemberTable { formed: false, members, ..table.clone() })
}

/// Gives up the data of a cluster that this node has abandoned.
async fn start_over(inner: &NodeState, table: &MemberTable) {
    inner.cluster_state.publish(without_cluster(table));
    // The files are queued first, so that the empty tables do not replace them.
    let set_aside = inner.files.run(set_aside_registry);
    let (set_aside, ()) = join(set_aside, async { inner.cluster_state.start_over() }).await;
    if let Err(error) = set_aside {
        log::error!(%error, "users or functions of the abandoned cluster could not be set aside");
    }
}

/// Sets aside the files of the stored users and the function libraries.
fn set_aside_registry(storage: &dyn Storage) -> Result<(), StorageError> {
    for name in [user_file::NAME, library_file::NAME] {
        if storage.contains(name)? {
            let file = aside::set_aside(storage, name)?;
            log::warn!(file, "users or functions are set aside: this node joins another cluster");
        }
    }
    Ok(())
}

/// Tells the cluster layer whom to wait for, given how this node has formed its cluster.
fn apply_forming(inner: &NodeState, last: &ClusterIds, ids: &ClusterIds) {
    if ids.inherited_voters != last.inherited_voters {
        inner.cluster_state.expect_voters(&ids.inherited_voters);
    }
    if ids.is_forced && !last.is_forced {
        let (state, mut stop) = (Arc::clone(&inner.cluster_state), inner.tasks.stop_signal());
        inner.tasks.spawn("form", async move {
            // The nodes that were looking for the cluster too must not be given up.
            let forming = async {
                tokio::time::sleep(JOIN_DELAY).await;
                if let Err(refusal @ (FormRefusal::Disk | FormRefusal::Undecided)) =
                    state.form().await
                {
                    log::error!(%refusal, "the absent nodes were not given up");
                }
            };
            stop.until(forming).await;
        });
    }
}

/// Logs each setting that the cluster overrides.
fn log_ignored_facts(inner: &NodeState, facts: &ClusterFacts) {
    const MESSAGE: &str = "setting ignored: it applies only when a cluster is formed";
    for fact in inner.config.ignored_facts(facts) {
        let setting = fact.setting.key;
        let to_apply = fact.command();
        if fact.is_default() {
            log::info!(setting, in_cluster = fact.actual, to_apply, "{MESSAGE}");
        } else {
            log::warn!(setting, in_cluster = fact.actual, to_apply, "{MESSAGE}");
        }
    }
}

/// Writes the node file of a folder on hold. The cluster layer must not serve until the node's id,
/// its generation and the level are on disk.
async fn store_identity(inner: &NodeState) {
    within(NODE_FILE_TIMEOUT, inner.update_node_file()).await;
}

/// Writes the node file before the node that formed the cluster shares any slot. Its seeds may not
/// lead to its peers, so after a crash it would form a second cluster and claim their slots.
async fn store_first_peer(inner: &NodeState, table: &MemberTable) {
    let is_active = table.get(table.me).is_some_and(|own| own.identity.phase == Phase::Active);
    if is_active && within(NODE_FILE_TIMEOUT, inner.update_node_file()).await.is_none() {
        log::warn!("first peer was not stored in time: a crash now may split the cluster");
    }
}

/// Waits so that further joins can accumulate in `tables`. Returns at once in a small cluster, and
/// as soon as the table differs from `last`, the last published one, by more than joins.
async fn collect_joins(tables: &mut watch::Receiver<Arc<MemberTable>>, last: &MemberTable) {
    let Some(window) = join_window(tables.borrow().members.len()) else { return };
    let mut active = count_in(last, Phase::Active);
    for _ in 0..WINDOWS_MAX {
        let other_change = tables.wait_for(|next| !differs_only_by_joins(last, next));
        // A closed channel ends the caller's loop in its next iteration.
        if within(window, async { other_change.await.is_ok() }).await.is_some() {
            return;
        }
        let next = tables.borrow();
        let before = std::mem::replace(&mut active, count_in(&next, Phase::Active));
        // Do not delay a new member any longer: until the cluster layer knows it, its Pub/Sub
        // subscribers get no messages from this node.
        let has_new_member = next.members.iter().any(|it| last.get(it.identity.node).is_none());
        if has_new_member || active == before || count_in(&next, Phase::Joining) == 0 {
            return;
        }
    }
}

fn count_in(table: &MemberTable, phase: Phase) -> usize {
    table.members.iter().filter(|it| it.identity.phase == phase && !it.is_gone()).count()
}

/// Closes the connections with dead members, with earlier generations of members, and with members
/// whose release does not support the cluster level.
fn disconnect_former(inner: &NodeState, last: &MemberTable, table: &MemberTable) {
    for member in &table.members {
        // The handshake of a connection checks the cluster level, but a connection may have been
        // opened before the level was raised.
        let is_too_old = member.newest_level.is_some_and(|it| it < table.level.current);
        if member.state == MemberState::Dead || is_too_old {
            inner.transport.disconnect(member.identity.node);
        } else if may_have_restarted(last, &member.identity) {
            inner.transport.disconnect_older(member.identity.node, member.identity.generation);
        }
    }
}

/// Returns whether a member has a new generation that may be that of a new process. One that was
/// wrongly declared dead renews its generation too, and must keep its connections. Only such a
/// member is active in the first revision of a generation.
fn may_have_restarted(last: &MemberTable, member: &Identity) -> bool {
    let is_renewal = member.phase == Phase::Active && member.revision == 0;
    !is_renewal
        && last.get(member.node).is_none_or(|it| it.identity.generation != member.generation)
}

/// Returns the time for which a cluster of this size collects joins; `None` for a small cluster,
/// which does not collect them.
fn join_window(members: usize) -> Option<Duration> {
    let window = WINDOW_PER_MEMBER.saturating_mul(u32::try_from(members).unwrap_or(u32::MAX));
    (members > SMALL_CLUSTER).then_some(window.min(JOIN_WINDOW_MAX))
}

/// Returns whether the only changes are new members, and joining members that have become active.
fn differs_only_by_joins(last: &MemberTable, next: &MemberTable) -> bool {
    let is_unchanged = |last: &MemberInfo| {
        next.get(last.identity.node).is_some_and(|next| {
            let phases = (last.identity.phase, next.identity.phase);
            (phases.0 == phases.1 || phases == (Phase::Joining, Phase::Active))
                && next.identity.generation == last.identity.generation
                && next.state == last.state
                && next.removed == last.removed
        })
    };
    last.formed
        && last.level.current == next.level.current
        && last.facts == next.facts
        && last.members.iter().all(is_unchanged)
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::Phase::{Active, Joining, Paused};
    use chickadee_base::types::{Generation, NodeId};
    use chickadee_peer::membership::service::sample::table_of;

    use super::*;

    #[test]
    fn only_joins_are_collected() {
        let table = |members: &[(u128, Phase)]| table_of(NodeId(0), members);
        let last = table(&[(0, Active), (1, Joining)]);
        let joined = table(&[(0, Active), (1, Active), (2, Joining)]);
        assert!(differs_only_by_joins(&last, &joined));
        let changes: [fn(&mut MemberTable); 6] = [
            |next| next.members[0].identity.phase = Paused,
            |next| next.members[1].state = MemberState::Suspect,
            |next| next.members[1].identity.generation = Generation(2),
            |next| next.members[1].removed = true,
            |next| next.level.current += 1,
            |next| next.facts.replicas += 1,
        ];
        for (index, change) in changes.into_iter().enumerate() {
            let mut next = joined.clone();
            change(&mut next);
            assert!(!differs_only_by_joins(&last, &next), "change {index}");
        }
        assert_eq!(join_window(SMALL_CLUSTER), None);
        assert_eq!(join_window(1_000), Some(JOIN_WINDOW_MAX));
    }
}
