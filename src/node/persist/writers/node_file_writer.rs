//! The only writer of the node file while the node runs. That file holds what must survive a
//! restart, such as the node's id and generation, the members and the cluster facts.
//!
//! The membership task waits for the write of a new generation to finish before it sends a packet
//! under that generation. The first peer of a new cluster is stored before it gets any slot. All
//! other changes are stored periodically. The writer writes only when the content has changed: an
//! idle node does not write.
//!
//! A data folder that has never been in a cluster at a supported level is *on hold*: the node
//! changes no file in it until it has formed or joined a cluster. It may meet an older cluster
//! instead, whose release must then find the folder as it was.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::{Arc, Mutex};

use chickadee_base::types::{Generation, MemberState, NodeId, NodeMeta, NodeName, Trailer};
use chickadee_base::{hlc, log};
use chickadee_cluster::ClusterState;
use chickadee_cluster::limits::CLOCK_RESERVE;
use chickadee_peer::membership::service::{ClusterIds, MemberInfo, MemberTable, Members};
use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::tasks::{Latch, lock};

use crate::limits::STALL_TIMEOUT;
use crate::persist::node_file::History;
use crate::persist::stored_ring::{StoredRing, placeholder};
use crate::persist::{Files, NodeFile, NodeFileError, Owner, Seed};

/// A handle that persists the state that must survive a restart.
#[derive(Clone)]
pub(crate) struct NodeFileWriter {
    state: Arc<Mutex<State>>,
    files: Files,
    /// The clock's high-water mark at startup. All timestamps of this run are above it.
    floor: u64,
    /// Open unless the data folder is on hold.
    writable: Latch,
}

#[derive(Clone, PartialEq, Eq)]
struct Content {
    file: NodeFile,
    owner: Option<Owner>,
}

struct State {
    /// The content on disk, or the initial content while the folder is on hold.
    stored: Content,
    /// The content that should be on disk.
    wanted: Content,
    ring: StoredRing,
    /// Failed writes since the file was last up to date.
    failures: u64,
}

/// Replaces the members of a stored ring by those of `table` that `stays` selects.
fn record_members(ring: &mut StoredRing, table: &MemberTable, stays: impl Fn(NodeId) -> bool) {
    ring.members.retain(|it| table.get(it.identity.node).is_none() && stays(it.identity.node));
    let others =
        table.members.iter().filter(|it| it.identity.node != table.me && stays(it.identity.node));
    ring.members.extend(others.map(|member| {
        placeholder(&member.identity, member.meta.as_deref().cloned(), member.is_placed())
    }));
}

/// Returns the clock's *high-water mark* after the node has issued the timestamp `newest`. The mark
/// is an upper bound of the node's timestamps, and those of the next run start at it. It advances
/// when half of its lead is used, so a slow disk has several seconds to store the new one.
fn reserved(mark: u64, newest: u64) -> u64 {
    let reserve = CLOCK_RESERVE.as_secs() * 1_000;
    let at = |ahead| hlc::reading_at(hlc::wall_of(newest).saturating_add(ahead));
    if mark < at(reserve / 2) { at(reserve) } else { mark }
}

/// Returns whether the next start looks for a member.
fn is_expected(member: &MemberInfo, is_in_roster: bool) -> bool {
    member.state != MemberState::Left && (is_in_roster || !member.is_gone() || member.is_placed())
}

impl NodeFileWriter {
    /// Creates the writer of a folder on hold. The first member table of a cluster changes the
    /// level, and the hold ends once that is on disk.
    pub(crate) fn on_hold(file: NodeFile, owner: Option<Owner>, files: Files) -> Self {
        let floor = file.clock_high;
        let ring =
            owner.as_ref().and_then(|it| it.history.0.as_ref()?.ring.0.clone()).unwrap_or_default();
        let wanted = Content { file, owner };
        let state = State { stored: wanted.clone(), wanted, ring, failures: 0 };
        Self { state: Arc::new(Mutex::new(state)), files, floor, writable: Latch::new() }
    }

    /// Allows changes to the data folder.
    pub(crate) fn end_hold(&self) {
        self.writable.open();
    }

    pub(crate) fn is_on_hold(&self) -> bool {
        !self.writable.is_open()
    }

    /// Waits until the data folder may be changed.
    pub(crate) async fn hold_ended(&self) {
        self.writable.opened().await;
    }

    /// Records a new generation, and waits for the write to finish. It also returns if the write
    /// fails; the next update then retries it.
    pub(crate) async fn note_generation(self, generation: Generation) {
        self.update(|Content { file, .. }| file.generation = file.generation.max(generation)).await;
    }

    /// Writes the file if it is out of date.
    pub(crate) async fn refresh(
        &self,
        cluster_state: &ClusterState,
        members: &Members,
        name: &NodeName,
    ) {
        lock(&self.state).ring.has_held_keys = cluster_state.has_held_keys();
        let mut voters = cluster_state.view().roster.nodes();
        if voters.is_empty() {
            voters.extend(lock(&self.state).wanted.file.members.iter().map(|seed| seed.node));
        }
        self.note(&members.table(), name, &members.ids(), &voters, cluster_state.newest_stamp())
            .await;
    }

    /// Records the cluster facts, the members, and the clock's high-water mark. `newest` is the
    /// node's latest timestamp. The mark stays several seconds ahead of it, so that the clock
    /// normally does not pass the mark before the next call.
    async fn note(
        &self,
        table: &MemberTable,
        name: &NodeName,
        ids: &ClusterIds,
        voters: &BTreeSet<NodeId>,
        newest: u64,
    ) {
        let mut ring = lock(&self.state).ring.clone();
        let stays = |node: NodeId| {
            let is_voter = voters.contains(&node);
            table.get(node).map_or(is_voter, |member| is_expected(member, is_voter))
        };
        let lacks_address = |node| {
            table.get(node).is_none_or(|it| it.meta.is_none() || it.identity.is_placeholder())
        };
        record_members(&mut ring, table, stays);
        self.update(|Content { file, owner }| {
            if newest > self.floor {
                file.clock_high = reserved(file.clock_high, newest);
            }
            // Without an id, the node has abandoned the cluster of `table` meanwhile.
            if table.formed && ids.own.is_some() {
                file.facts = Some(table.facts.clone());
                file.members.retain(|seed| lacks_address(seed.node) && stays(seed.node));
                // Absent members know the earlier name. Under another one they are not asked.
                let earlier = owner.as_ref().filter(|_| !file.members.is_empty());
                let name = earlier.map_or(name, |earlier| &earlier.name).clone();
                let known = table.last_known().filter(|(node, _)| stays(*node));
                file.members.extend(known.map(|(node, peer)| Seed { node, peer }));
                file.members.sort_by_key(|seed| seed.node);
                file.members.dedup_by_key(|seed| seed.node);
                file.level = table.level.current;
                // A node that has always been alone is free to join the cluster of its seeds.
                let had_id = owner.as_ref().is_some_and(|owner| owner.cluster.is_some());
                let cluster = ids.own.filter(|_| had_id || !file.members.is_empty());
                let history = History {
                    reserved: 0,
                    ancestry: (*ids.ancestry).clone(),
                    ring: Trailer(Some(ring)),
                };
                *owner = Some(Owner { name, cluster, history: Trailer(Some(history)) });
            }
        })
        .await;
    }

    /// Returns the other members that the file had at the start.
    pub(crate) fn former_members(&self) -> Vec<NodeMeta> {
        lock(&self.state).ring.members.iter().filter_map(|it| it.meta.clone()).collect()
    }

    /// Returns whether the file on disk names another member.
    pub(crate) fn names_a_member(&self) -> bool {
        !lock(&self.state).stored.file.members.is_empty()
    }

    /// Returns the number of failed writes since the file was last up to date.
    pub(crate) fn failures(&self) -> u64 {
        lock(&self.state).failures
    }

    /// Counts a write that has failed, or is overdue.
    pub(crate) fn count_failure(&self) {
        lock(&self.state).failures += 1;
    }

    /// Applies `change`, and writes the file if it differs. A failed write is logged, and retried
    /// by the next call. A stalled one counts as failed until it ends.
    async fn update(&self, change: impl FnOnce(&mut Content)) {
        {
            let mut state = lock(&self.state);
            change(&mut state.wanted);
            let must_wait = self.is_on_hold() && state.wanted.file.level == state.stored.file.level;
            if state.wanted == state.stored || must_wait {
                state.failures = 0;
                return;
            }
        }
        let state = Arc::clone(&self.state);
        let writable = self.writable.clone();
        let mut writing = pin!(self.files.run(move |storage| {
            let wanted = lock(&state).wanted.clone();
            // An earlier queued write may have stored this content already.
            if wanted != lock(&state).stored {
                wanted.file.write_with_owner(storage, wanted.owner.as_ref())?;
                lock(&state).stored = wanted;
                writable.open();
            }
            Ok::<(), NodeFileError>(())
        }));
        let written = if let Some(written) = within(STALL_TIMEOUT, &mut writing).await {
            written
        } else {
            self.count_failure();
            log::warn!("writing the node file has stalled");
            writing.await
        };
        match written {
            Ok(()) => lock(&self.state).failures = 0,
            Err(error) => {
                self.count_failure();
                log::error!(%error, "node file could not be written");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use chickadee_base::types::{ClusterFacts, ClusterId, LevelReport, Phase, WallMillis};
    use chickadee_peer::membership::service::sample::table_of;
    use chickadee_system::metrics::Metrics;
    use chickadee_system::runtime::tasks::Executor;

    use super::*;
    use crate::persist::{MemoryStorage, Storage};

    static NO_VOTERS: BTreeSet<NodeId> = BTreeSet::new();

    fn new_writer(storage: &MemoryStorage) -> (NodeFile, NodeFileWriter) {
        let waiting = Metrics::unregistered().cluster.files_waiting;
        let files = Files::new(Arc::new(storage.clone()), Executor::Caller, waiting);
        let file = NodeFile::begin(storage, WallMillis(1), || NodeId(7)).unwrap();
        (file.clone(), NodeFileWriter::on_hold(file, None, files))
    }

    fn name() -> NodeName {
        "n7".parse().unwrap()
    }

    fn ids() -> ClusterIds {
        ClusterIds { own: Some(ClusterId(3)), ..ClusterIds::default() }
    }

    fn table() -> MemberTable {
        let facts = ClusterFacts {
            name: "prod".parse().unwrap(),
            replicas: 2,
            virtual_nodes: 256,
            ring_grace: Duration::from_secs(30),
            tombstone_grace: Duration::from_hours(1),
            revision: 4,
            origin: 9,
        };
        MemberTable {
            me: NodeId(7),
            members: Vec::new(),
            facts,
            level: LevelReport { current: 4, ..LevelReport::default() },
            refutations: 0,
            formed: true,
            waiting_for: String::new(),
        }
    }

    /// A node that pauses records a new generation. If that write reset the other fields to their
    /// values at startup, the restarted node would form a second cluster beside its old one.
    #[tokio::test]
    async fn a_new_generation_keeps_the_other_fields() {
        let storage = MemoryStorage::default();
        let (first, node_file) = new_writer(&storage);
        let stamp = hlc::reading_at(WallMillis(1_795_000_000_000));
        node_file.note(&table(), &name(), &ids(), &NO_VOTERS, stamp).await;
        node_file.clone().note_generation(Generation(first.generation.0 + 5)).await;
        let stored = NodeFile::read(&storage).unwrap().unwrap();
        assert_eq!(stored.generation, Generation(first.generation.0 + 5));
        assert_eq!(stored.clock_high, reserved(0, stamp));
        assert_eq!(stored.facts, Some(table().facts));
    }

    #[tokio::test]
    async fn a_folder_on_hold_is_written_once_the_node_is_in_a_cluster() {
        let storage = MemoryStorage::default();
        let (first, node_file) = new_writer(&storage);
        node_file.clone().note_generation(Generation(9)).await;
        node_file
            .note(&MemberTable { formed: false, ..table() }, &name(), &ids(), &NO_VOTERS, 77)
            .await;
        assert_eq!(NodeFile::read(&storage).unwrap(), Some(first));
        node_file.note(&table(), &name(), &ids(), &NO_VOTERS, 0).await;
        let stored = NodeFile::read(&storage).unwrap().unwrap();
        assert!(!node_file.is_on_hold());
        assert_eq!((stored.generation, stored.level), (Generation(9), 4));
    }

    #[test]
    fn a_member_off_the_ring_is_expected_only_while_the_roster_names_it() {
        for (phase, state, removed, expected) in [
            (Phase::Joining, MemberState::Alive, false, [true, true]),
            (Phase::Paused, MemberState::Dead, false, [true, true]),
            (Phase::Active, MemberState::Dead, true, [false, true]),
            (Phase::Paused, MemberState::Dead, true, [false, true]),
            (Phase::Leaving, MemberState::Left, false, [false, false]),
        ] {
            let alive = table_of(NodeId(1), &[(1, phase)]).members.remove(0);
            let member = MemberInfo { state, removed, ..alive };
            let actual = [false, true].map(|is_voter| is_expected(&member, is_voter));
            assert_eq!(actual, expected, "{member:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_write_counts_as_a_failure_until_it_ends() {
        let storage = MemoryStorage::default();
        let (_, node_file) = new_writer(&storage);
        storage.set_stall(STALL_TIMEOUT * 3);
        let (table, name, ids) = (table(), name(), ids());
        let mut noting = pin!(node_file.note(&table, &name, &ids, &NO_VOTERS, 0));
        assert!(within(STALL_TIMEOUT * 2, &mut noting).await.is_none());
        assert_eq!(node_file.failures(), 1);
        noting.await;
        assert_eq!(node_file.failures(), 0);
    }

    #[tokio::test]
    async fn the_stored_ring_has_places_only_for_the_members_on_the_ring() {
        for (phase, is_placed) in [
            (Phase::Joining, false),
            (Phase::Active, true),
            (Phase::Paused, true),
            (Phase::Leaving, false),
        ] {
            let storage = MemoryStorage::default();
            let (_, node_file) = new_writer(&storage);
            let members = table_of(NodeId(7), &[(7, Phase::Paused), (8, phase)]).members;
            node_file
                .note(&MemberTable { members, ..table() }, &name(), &ids(), &NO_VOTERS, 0)
                .await;
            let (_, owner) = NodeFile::read_with_owner(&storage).unwrap().unwrap();
            let ring = owner.unwrap().history.0.unwrap().ring.0.unwrap();
            let places: Vec<_> = ring.members.iter().map(|it| !it.removed).collect();
            assert_eq!(places, [is_placed], "{phase:?}");
        }
    }

    /// The periodic update must not write and sync an unchanged file.
    #[tokio::test(start_paused = true)]
    async fn the_file_is_written_only_when_it_changes() {
        let storage = MemoryStorage::default();
        let (_, node_file) = new_writer(&storage);
        let second = |second: u64| hlc::reading_at(WallMillis(1_795_000_000_000 + second * 1_000));
        node_file.note(&table(), &name(), &ids(), &NO_VOTERS, 0).await;
        let mut writes = Vec::new();
        // The node issues timestamps for twenty seconds, then goes idle.
        for now in 0..60 {
            storage.remove("node").unwrap();
            node_file.note(&table(), &name(), &ids(), &NO_VOTERS, second(now.min(20))).await;
            if storage.read("node").unwrap().is_some() {
                writes.push(now);
            }
        }
        assert_eq!(writes, [0, 6, 12, 18]);
    }
}
