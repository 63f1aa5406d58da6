//! Slot reports, in which each node lists its primary roles and its in-sync copies.
//!
//! A report also lists the doubtful slots and the old copies, and tells whether the node is fenced.
//! A peer's roles and copies count only in the slots that it holds under this node's roster. A node
//! without a copy of a slot corrects its route to the slot's primary from these reports.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use chickadee_base::types::{Generation, NodeId, SLOTS, Slot, SlotSet};
use chickadee_peer::wire::message::SlotReport;
use chickadee_peer::wire::roster::{Rank, Roster, RosterStatus};
use chickadee_store::Store;
use chickadee_system::runtime::tasks::lock;

use super::Roles;
use crate::view::View;

/// A peer's last report.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerReport {
    /// The report, limited to the slots that the peer holds.
    pub(crate) report: SlotReport,
    /// The slots that the peer has reported as its roles, and as in sync.
    pub(crate) claimed: (SlotSet, SlotSet),
    pub(crate) status: RosterStatus,
    /// Whether the peer has sent or confirmed the report since the last call of `begin_round`.
    pub(crate) fresh: bool,
    /// Whether the peer sees a live member that is dead or unknown here.
    pub(crate) sees_more_members: bool,
    /// Whether the peer and its witnesses get no answer from this node.
    pub(crate) finds_unreachable: bool,
}

/// The fields of a [`PeerReport`] that each answer has, even if the report is unchanged.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Remarks {
    pub(crate) status: RosterStatus,
    pub(crate) sees_more_members: bool,
    pub(crate) finds_unreachable: bool,
}

impl PeerReport {
    /// Returns whether the peer is a primary, in whichever history.
    pub(crate) fn is_serving(&self) -> bool {
        !self.claimed.0.is_empty()
    }

    fn limit(&mut self, node: NodeId, roster: &Roster) {
        let is_rival =
            self.status.id.is_rival_of(roster.id) && !roster.continues(self.status.id, node);
        let held = &*if is_rival { Cow::default() } else { roster.slots_of(node) };
        self.report.primary = self.claimed.0.intersection(held);
        self.report.in_sync = self.claimed.1.intersection(held);
    }

    /// Returns whether the report is reliable: the peer is not fenced.
    pub(crate) const fn is_reliable(&self) -> bool {
        !self.report.fenced
    }
}

/// Returns whether a peer that reported in this round sees a live member that is dead or unknown
/// here.
pub(crate) fn any_sees_more_members(peers: &BTreeMap<NodeId, PeerReport>) -> bool {
    peers.values().any(|peer| peer.fresh && peer.sees_more_members)
}

/// The slot reports of this node and its peers.
#[derive(Debug)]
pub(crate) struct SlotReports {
    generation: Generation,
    /// A counter that is incremented whenever a slot's primary role or in-sync state changes on
    /// this node.
    revision: AtomicU64,
    /// This node's report, and the slots of its old copies.
    own: Mutex<Option<(SlotReport, SlotSet)>>,
    peers: Mutex<BTreeMap<NodeId, PeerReport>>,
    /// The number of answers that brought a new report, or named a live member that is dead or
    /// unknown here.
    peer_changes: AtomicU64,
}

impl SlotReports {
    /// Creates an empty set of reports.
    pub(crate) fn new(generation: Generation) -> Self {
        Self {
            generation,
            revision: AtomicU64::new(1),
            own: Mutex::default(),
            peers: Mutex::default(),
            peer_changes: AtomicU64::new(0),
        }
    }

    /// Raises the revision. Called when a role or an in-sync mark in a slot header changes.
    pub(crate) fn changed(&self) {
        self.revision.fetch_add(1, Ordering::SeqCst);
    }

    /// Returns the current revision.
    pub(crate) fn revision(&self) -> u64 {
        self.revision.load(Ordering::SeqCst)
    }

    /// Returns a counter that grows whenever a peer sends a new report, or sees a live member that
    /// is dead or unknown here.
    pub(crate) fn peer_changes(&self) -> u64 {
        self.peer_changes.load(Ordering::SeqCst)
    }

    /// Returns whether `known` identifies this node's current report.
    pub(crate) fn is_current(&self, known: Option<(Generation, u64)>) -> bool {
        known == Some((self.generation, self.revision()))
    }

    /// Reads this node's report and the slots of its old copies, which are rebuilt from the slot
    /// headers after a change. The fields about the node as a whole are blank.
    fn read_own<T>(&self, store: &Store, read: impl FnOnce(&(SlotReport, SlotSet)) -> T) -> T {
        let mut cached = lock(&self.own);
        // Read the revision before the headers, so that the next call notices a change in between.
        let revision = self.revision();
        if let Some(known) = cached.as_ref().filter(|known| known.0.revision == revision) {
            return read(known);
        }
        let mut own = SlotReport { generation: self.generation, revision, ..SlotReport::default() };
        let mut old = SlotSet::new();
        store.each_header(|slot, header| {
            if header.copy.is_primary() {
                own.primary.insert(slot);
            }
            if header.copy.is_doubtful() {
                own.doubtful.insert(slot);
            }
            if header.copy.is_in_sync() {
                own.in_sync.insert(slot);
            } else if header.copy.is_old() {
                old.insert(slot);
            }
        });
        read(cached.insert((own, old)))
    }

    /// Returns the slots of this node's old copies. Empty ones are listed too, because a flush may
    /// have emptied them.
    pub(crate) fn old_slots(&self, store: &Store) -> SlotSet {
        self.read_own(store, |(_, old)| old.clone())
    }

    /// Returns the peers' last reports.
    pub(crate) fn peers(&self) -> BTreeMap<NodeId, PeerReport> {
        lock(&self.peers).clone()
    }

    /// Returns the generation and revision of a peer's last report.
    pub(crate) fn known(&self, node: NodeId) -> Option<(Generation, u64)> {
        let peers = lock(&self.peers);
        let known = &peers.get(&node)?.report;
        Some((known.generation, known.revision))
    }

    /// Starts a round: marks all reports as not fresh, and removes those of peers not in `present`.
    pub(crate) fn begin_round(&self, present: &[NodeId]) {
        let mut peers = lock(&self.peers);
        peers.retain(|node, _| present.contains(node));
        for known in peers.values_mut() {
            known.fresh = false;
        }
    }

    /// Stores a peer's report. `None` means that the peer confirmed its previous one.
    pub(crate) fn record(
        &self,
        node: NodeId,
        report: Option<SlotReport>,
        Remarks { status, sees_more_members, finds_unreachable }: Remarks,
        roster: impl FnOnce() -> Arc<Roster>,
    ) {
        let mut peers = lock(&self.peers);
        let differs =
            |it: &PeerReport| (it.status, it.finds_unreachable) != (status, finds_unreachable);
        if report.is_some() || sees_more_members || peers.get(&node).is_some_and(differs) {
            self.peer_changes.fetch_add(1, Ordering::SeqCst);
        }
        if let Some(report) = report {
            let claimed = (report.primary.clone(), report.in_sync.clone());
            peers.insert(node, PeerReport { report, claimed, ..PeerReport::default() });
        }
        if let Some(known) = peers.get_mut(&node) {
            (known.status, known.fresh, known.sees_more_members) =
                (status, true, sees_more_members);
            known.finds_unreachable = finds_unreachable;
            known.limit(node, &roster());
        }
    }

    /// Limits the peers' reports to what they hold under a new roster.
    pub(crate) fn apply_roster(&self, roster: &Roster) {
        lock(&self.peers).iter_mut().for_each(|(node, peer)| peer.limit(*node, roster));
    }

    /// Returns whether a peer's last report shows that the peer is not fenced, and is not
    /// recovering from a restart. It does not say that the cluster is settled.
    pub(crate) fn is_settled(&self, node: NodeId) -> bool {
        let peers = lock(&self.peers);
        peers.get(&node).is_some_and(|it| it.is_reliable() && !it.report.is_recovering)
    }

    /// Returns the slots of which a peer last reported being the primary.
    pub(crate) fn last_primary(&self, node: NodeId) -> SlotSet {
        let peers = lock(&self.peers);
        peers.get(&node).map_or_else(SlotSet::new, |peer| peer.report.primary.clone())
    }

    /// Returns the slots that a peer last reported as in sync.
    pub(crate) fn last_in_sync(&self, node: NodeId) -> SlotSet {
        lock(&self.peers).get(&node).map_or_else(SlotSet::new, |peer| peer.report.in_sync.clone())
    }

    /// Returns whether at least one peer's report is fresh, and the fresh reports together leave
    /// some slot without a primary. This node's own roles are not considered.
    pub(crate) fn lack_a_primary(&self) -> bool {
        let peers = lock(&self.peers);
        let mut served: Option<SlotSet> = None;
        for peer in peers.values().filter(|peer| peer.fresh) {
            served.get_or_insert_default().union_with(&peer.report.primary);
        }
        served.is_some_and(|served| served.len() < usize::from(SLOTS))
    }

    /// Returns a peer that reports being the primary of a slot.
    pub(crate) fn primary_peer(&self, slot: Slot) -> Option<NodeId> {
        let peers = lock(&self.peers);
        peers.iter().find(|(_, peer)| peer.report.primary.contains(slot)).map(|(node, _)| *node)
    }

    /// Moves each slot that has a reported primary from `slots` to that peer's entry in `by_node`.
    pub(crate) fn split_by_primary(
        &self,
        slots: &mut SlotSet,
        by_node: &mut BTreeMap<NodeId, SlotSet>,
    ) {
        for (node, peer) in lock(&self.peers).iter() {
            let its = peer.report.primary.intersection(slots);
            if !its.is_empty() {
                slots.subtract(&its);
                by_node.entry(*node).or_default().union_with(&its);
            }
        }
    }

    /// Returns whether a peer last reported all of `slots` as in sync, no copy as doubtful, and no
    /// fence.
    pub(crate) fn holds_all(&self, node: NodeId, slots: &SlotSet) -> bool {
        lock(&self.peers).get(&node).filter(|peer| peer.is_reliable()).is_some_and(|peer| {
            peer.report.doubtful.is_empty() && slots.count_outside(&peer.report.in_sync) == 0
        })
    }

    /// Returns whether a peer has last reported that it answers no write, or has not reported.
    pub(crate) fn refuses_writes(&self, node: NodeId) -> bool {
        lock(&self.peers).get(&node).is_none_or(|peer| !peer.status.accepts_writes)
    }

    /// Returns whether a peer last reported a slot as in sync.
    pub(crate) fn is_in_sync(&self, node: NodeId, slot: Slot) -> bool {
        lock(&self.peers).get(&node).is_some_and(|known| known.report.in_sync.contains(slot))
    }
}

impl Roles {
    /// Returns this node's current slot report.
    pub(crate) fn own_report(&self) -> SlotReport {
        let (mut own, has_old) =
            self.reports.read_own(&self.context.store, |(own, old)| (own.clone(), !old.is_empty()));
        own.placement = self.context.view.load().placement.id().get();
        own.fenced = self.fenced().is_some();
        if has_old {
            own.old_copies = self.ranked_copies();
            own.old_copies.retain(|(rank, _)| *rank != Rank::VOID);
        }
        own.is_recovering = self.is_recovering();
        own
    }

    /// Returns whether all other members of a slot's replica set last reported it as in sync.
    pub(crate) fn are_replicas_in_sync(&self, view: &View, slot: Slot) -> bool {
        let mut others = view.replica_set(slot).filter(|placed| placed.node != view.me);
        others.all(|placed| self.reports().is_in_sync(placed.node, slot))
    }
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::{Phase, Version};
    use chickadee_store::SlotCopy;

    use super::*;
    use crate::tests::{hear_report, node, put, strike, table};

    /// A partly synced copy must not be mistaken for an old one, or a slot could start from it.
    #[test]
    fn only_whole_copies_are_reported_as_old() {
        let state = node(table(&[(0, Phase::Active)]));
        let store = &state.context.store;
        let [old, begun, in_sync] = [1, 2, 3].map(|slot| Slot::new(slot).unwrap());
        for slot in [old, begun, in_sync] {
            put(&state, slot, b"\0key", Version { term: 1, clock: 5, origin: 1 });
        }
        store.lock(old).header_mut(old).copy.keep_from_before(7);
        store.lock(in_sync).header_mut(in_sync).copy = SlotCopy::IN_SYNC;
        let rank = Rank { number: 1, clock: 7 };
        state.roles.old_copies.add(rank, &SlotSet::full(), true);
        state.roles.reports().changed();
        assert_eq!(state.roles.own_report().old_copies, [(rank, SlotSet::from_iter([old]))]);
        state.roles.old_copies.void();
        assert_eq!(state.roles.own_report().old_copies, [], "it is of another history");
    }

    #[test]
    fn the_roles_and_copies_of_a_struck_peer_do_not_count() {
        let state = node(table(&[(0, Phase::Active), (1, Phase::Active)]));
        let peer = NodeId(1);
        let report = SlotReport {
            primary: SlotSet::full(),
            in_sync: SlotSet::full(),
            ..SlotReport::default()
        };
        let reports = state.roles.reports();
        let counted = || (reports.primary_peer(Slot::LAST), reports.is_in_sync(peer, Slot::LAST));
        hear_report(&state, peer, report.clone());
        assert_eq!(counted(), (Some(peer), true));
        state.ownership.amend(&[strike(peer)]);
        assert_eq!(counted(), (None, false));
        hear_report(&state, peer, report);
        assert_eq!(counted(), (None, false));
    }
}
