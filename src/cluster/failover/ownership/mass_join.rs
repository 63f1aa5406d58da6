//! Rules that keep the work small when many nodes start at once.
//!
//! Joining nodes avoid calling each other, and wait up to 30 seconds to become active together.
//!
//! None of these rules changes who may acknowledge a write or take a role, so none can lose data.

use std::collections::BTreeSet;
use std::sync::Arc;

use chickadee_base::types::{NodeId, WallMillis};

use super::Ownership;
use super::pacing::LATE_TOLERATED;
use super::round::effect::SilentMember;
use crate::limits::SMALL_CLUSTER;
use crate::peers::link::peer_health::Liveness;
use crate::view::View;

/// The time that each other joining member adds to the wait before activation, in milliseconds.
const WAIT_PER_JOINER: u64 = 150;
/// The time after its own start at which a joining node stops waiting for other joining nodes, in
/// milliseconds.
const WAIT_MAX: u64 = 30_000;
/// Up to this many bytes in the whole cluster, syncs are so short that all joining nodes finish
/// together.
const LITTLE_DATA: u64 = 16 << 20;

impl Ownership {
    /// Makes this joining node sync all slots that it would hold if it were the only joining node.
    /// The slots to sync come from `View::target`, the placement that this node expects after its
    /// join. This method removes the other joining nodes from that placement, if it has any and the
    /// cluster holds more than [`LITTLE_DATA`] bytes. Returns whether the view changed.
    ///
    /// Long syncs end at different times, and the first node to become active holds far more slots
    /// than its final share. If it had synced only that share, it would lack most of its slots for
    /// a long time, and their writes would reach too few copies.
    pub(super) fn widen_target(&self, view: &View) -> bool {
        let used = view.placement.members().iter().map(|it| self.roles.stats.used_bytes(it.node));
        if !view.counts_on_other_joiners() || used.fold(0, u64::saturating_add) <= LITTLE_DATA {
            return false;
        }
        let _one_at_a_time = self.roles.lock_view();
        self.context
            .view
            .store(Arc::new(self.context.view().without_other_joiners(&self.links.links())));
        self.roles.count_view();
        self.roles.request_round();
        true
    }
}

/// Returns the members that this round does not ask for a report: the other joining members, if
/// this node is joining a large cluster (see `View::fellow_joiners`). A round that skips members
/// claims no slot, so no member is skipped if a slot has no primary, or if this node has
/// unconfirmed copies from before a restart.
pub(super) fn spared_members(ownership: &Ownership, view: &View) -> BTreeSet<NodeId> {
    let joiners = view.fellow_joiners();
    let is_spared = !joiners.is_empty()
        && !ownership.roles.is_recovering()
        && !ownership.roles.reports().lack_a_primary();
    if is_spared { joiners } else { BTreeSet::new() }
}

/// Returns whether a joining node that is in sync should wait for other joining nodes before it
/// becomes active. It waits only if there are at least `SMALL_CLUSTER` of them.
///
/// Nodes that become active together change the placement once. Otherwise the nodes that become
/// active first would move slots that later ones move again. The wait counts from the arrival of
/// the latest joining node, so all joining nodes end it at about the same time. A node whose sync
/// takes longer than the wait is not delayed at all.
pub(super) fn awaits_other_joiners(view: &View, now: WallMillis) -> bool {
    let joiners = view.fellow_joiners();
    let since = |node: &NodeId| view.table.get(*node).map(|member| member.since);
    // A system clock that was set back ends the wait.
    let is_within = |since: Option<WallMillis>, millis: u64| {
        since.and_then(|since| now.0.checked_sub(since.0)).is_some_and(|age| age < millis)
    };
    let latest = joiners.iter().filter_map(since).max();
    joiners.len() >= SMALL_CLUSTER
        && is_within(latest, WAIT_PER_JOINER * joiners.len() as u64)
        && is_within(since(&view.me), WAIT_MAX)
}

/// If many members are unresponsive (`silent`), exempts from pings those that gossip considers
/// alive and that have never sent this node a slot report.
///
/// Most likely, the connections to such members are still being set up. Pinging them would make
/// each witness open further lanes, and could cause false failovers. A member that has really
/// failed soon becomes suspect, and is then pinged.
pub(super) fn skip_unreported(
    silent: &mut Vec<SilentMember>,
    view: &View,
    has_reported: impl Fn(NodeId) -> bool,
) {
    if silent.len() > LATE_TOLERATED {
        silent.retain(|it| has_reported(it.node) || view.liveness(it.node) != Liveness::Alive);
    }
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::{MemberState, NodeStats, Phase};
    use chickadee_peer::membership::service::MemberTable;

    use super::*;
    use crate::tests::{node, table, view_of};

    /// Returns the view of a joining node in a cluster with one active member.
    fn view(joiners: u128, change: impl FnOnce(&mut MemberTable)) -> View {
        let phase = |node| if node == 1 { Phase::Active } else { Phase::Joining };
        let members: Vec<_> = (0..=joiners).map(|node| (node, phase(node))).collect();
        let mut table = Arc::unwrap_or_clone(table(&members));
        change(&mut table);
        view_of(Arc::new(table))
    }

    #[test]
    fn many_joiners_become_active_together_after_the_latest_arrival() {
        let waits = |joiners, latest, now| {
            let view = view(joiners, |table| table.members[2].since = WallMillis(latest));
            awaits_other_joiners(&view, WallMillis(now))
        };
        assert!(!waits(8, 1_000, 1_000), "a few joiners never wait");
        assert!(waits(21, 1_000, 3_999));
        assert!(!waits(21, 1_000, 4_000));
        assert!(!waits(21, 29_000, 30_000), "new arrivals cannot prolong the wait forever");
        assert!(!waits(21, 1_000, 999), "the clock was set back");
    }

    #[test]
    fn each_of_many_joiners_syncs_only_its_final_share() {
        let share = |joiners| view(joiners, |_| {}).target.slots_of(NodeId(0)).len();
        assert_eq!(share(8), 16_384, "any of a few joiners may be the first to finish");
        assert!((500..1_600).contains(&share(31)), "{}", share(31));
    }

    #[test]
    fn with_much_data_a_joiner_counts_on_no_other() {
        let members = view(31, |_| {}).table;
        let state = node(Arc::clone(&members));
        let widens_at = |used_bytes| {
            let stats = NodeStats { used_bytes, ..NodeStats::default() };
            state.roles.stats.record(NodeId(1), stats, state.context.clock.now());
            state.ownership.widen_target(&state.view())
        };
        assert!(!widens_at(LITTLE_DATA));
        assert!(widens_at(LITTLE_DATA + 1));
        state.publish(members);
        assert!(!widens_at(LITTLE_DATA + 1), "later views also omit the other joiners");
        assert_eq!(state.view().target.slots_of(NodeId(0)).len(), 16_384);
    }

    #[test]
    fn members_that_are_still_being_dialled_are_pinged_only_if_they_are_few() {
        let view = view(20, |table| table.members[2].state = MemberState::Suspect);
        let pinged = |count| {
            let member = |node| SilentMember { node: NodeId(node), answers: 0, witnesses: None };
            let mut silent = (1..=count).map(member).collect();
            skip_unreported(&mut silent, &view, |node| node == NodeId(1));
            silent.iter().map(|member| member.node.0).collect::<Vec<_>>()
        };
        assert_eq!(pinged(6), [1, 2, 3, 4, 5, 6]);
        assert_eq!(pinged(20), [1, 2]);
    }
}
