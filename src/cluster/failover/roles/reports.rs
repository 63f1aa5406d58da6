//! Slot reports, in which each node lists its primary roles and its in-sync copies.
//!
//! A report also lists the doubtful slots, and those with a copy from before a restart. It tells
//! whether the node is fenced, how recent those copies are, its clocks, and the members that it
//! considers alive, if they differ from the requester's. A node without a copy of a slot corrects
//! its route to the slot's primary from these reports.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use chickadee_base::types::{Generation, NodeId, SLOTS, Slot, SlotSet};
use chickadee_peer::wire::message::SlotReport;
use chickadee_store::Store;
use chickadee_system::runtime::tasks::lock;

use super::Roles;
use crate::view::View;

/// A peer's last report.
#[derive(Clone, Debug)]
pub(crate) struct PeerReport {
    /// The report itself.
    pub(crate) report: SlotReport,
    /// Whether the peer has sent or confirmed the report since the last call of `begin_round`.
    pub(crate) fresh: bool,
    /// Whether the peer sees a live member that is dead or unknown here.
    pub(crate) sees_more_members: bool,
}

impl PeerReport {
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
    own: Mutex<Option<SlotReport>>,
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

    /// Returns this node's report, rebuilding it from the slot headers after a change. The fields
    /// about the node as a whole are left blank.
    ///
    /// If `has_kept` is set, the report lists the copies that this node restored after a restart.
    /// Empty copies are listed too, because a flush or an expiry may have emptied them: promoting
    /// another node's older copy would bring the keys back. A partly synced copy is not listed: it
    /// has no `as_of`, the clock up to which a restored copy has every write.
    pub(crate) fn own(&self, store: &Store, has_kept: bool) -> SlotReport {
        let mut cached = lock(&self.own);
        // Read the revision before the headers, so that the next call notices a change in between.
        let revision = self.revision();
        if let Some(known) = cached.as_ref().filter(|known| known.revision == revision) {
            return known.clone();
        }
        let mut own = SlotReport { generation: self.generation, revision, ..SlotReport::default() };
        store.each_header(|slot, header| {
            if header.copy.is_primary() {
                own.primary.insert(slot);
            }
            if header.copy.is_doubtful() {
                own.doubtful.insert(slot);
            }
            if header.copy.is_in_sync() {
                own.in_sync.insert(slot);
            } else if has_kept && header.copy.as_of() != 0 {
                own.kept_slots.insert(slot);
            }
        });
        cached.insert(own).clone()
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

    /// Stores a peer's report. `None` means that the peer confirmed its previous one. `more` is
    /// [`PeerReport::sees_more_members`].
    pub(crate) fn record(&self, node: NodeId, report: Option<SlotReport>, more: bool) {
        let mut peers = lock(&self.peers);
        if report.is_some() || more {
            self.peer_changes.fetch_add(1, Ordering::SeqCst);
        }
        if let Some(report) = report {
            peers.insert(node, PeerReport { report, fresh: true, sees_more_members: more });
        } else if let Some(known) = peers.get_mut(&node) {
            known.fresh = true;
            known.sees_more_members = more;
        }
    }

    /// Returns whether a peer's last report shows that the peer is not fenced, and is not
    /// recovering from a restart (`kept` is 0). This concerns one peer; it does not say that the
    /// cluster is settled.
    pub(crate) fn is_settled(&self, node: NodeId) -> bool {
        let peers = lock(&self.peers);
        peers.get(&node).is_some_and(|it| it.is_reliable() && it.report.kept == 0)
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

    /// Returns whether each slot outside `own` has a primary in a fresh report.
    pub(super) fn cover_all(&self, own: &SlotSet) -> bool {
        self.cover_all_among(own, |_| true)
    }

    /// Like [`Self::cover_all`], with only the selected peers.
    pub(super) fn cover_all_among(
        &self,
        own: &SlotSet,
        is_selected: impl Fn(NodeId) -> bool,
    ) -> bool {
        let mut served = own.clone();
        for (_, peer) in
            lock(&self.peers).iter().filter(|(node, it)| it.fresh && is_selected(**node))
        {
            served.union_with(&peer.report.primary);
        }
        served.len() == usize::from(SLOTS)
    }

    /// Returns whether a peer last reported a copy in sync, and no fence.
    pub(super) fn has_copies(&self, node: NodeId) -> bool {
        lock(&self.peers)
            .get(&node)
            .is_some_and(|it| it.is_reliable() && !it.report.in_sync.is_empty())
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

    /// Returns whether a peer last reported no copy of a slot that could become the primary.
    pub(super) fn lacks_copy(&self, node: NodeId, slot: Slot) -> bool {
        lock(&self.peers).get(&node).is_some_and(|PeerReport { report, .. }| {
            !report.in_sync.contains(slot) && !report.kept_slots.contains(slot)
        })
    }

    /// Returns whether a peer last reported a slot as in sync.
    pub(crate) fn is_in_sync(&self, node: NodeId, slot: Slot) -> bool {
        lock(&self.peers).get(&node).is_some_and(|known| known.report.in_sync.contains(slot))
    }
}

impl Roles {
    /// Returns this node's current slot report.
    pub(crate) fn own_report(&self) -> SlotReport {
        let mut own = self.reports.own(&self.context.store, self.warm_restart().until() != 0);
        own.placement = self.context.view.load().placement.id().get();
        own.fenced = self.fenced().is_some();
        own.kept = self.warm_restart().reported_clock();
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
    use chickadee_base::types::{BodyRef, ByteSize, RecordRef, Version};
    use chickadee_store::{Policy, SlotCopy, StoreOptions};

    use super::*;

    /// A partly synced copy must not be mistaken for a copy restored after a restart, or it could
    /// be declared in sync.
    #[test]
    fn only_copies_kept_over_a_restart_are_reported_as_kept() {
        let slot_of = chickadee_base::ring::slot_of;
        let limit = ByteSize(1 << 20);
        let policy = Policy::Refuse;
        let options =
            StoreOptions { shards: 2, limit, policy, digest_seed: 1, hash_seed: 2, slot_of };
        let store = Store::new(options);
        let [kept, begun, in_sync] = [1, 2, 3].map(|slot| Slot::new(slot).unwrap());
        for slot in [kept, begun, in_sync] {
            let version = Version { term: 1, clock: 5, origin: 1 };
            let body = BodyRef::String(b"value");
            let record =
                RecordRef { key: b"\0key", version, expires_at: None, body, is_plain: false };
            store.lock(slot).merge(slot, record);
        }
        store.lock(kept).header_mut(kept).copy.keep_from_before(7);
        store.lock(in_sync).header_mut(in_sync).copy = SlotCopy::IN_SYNC;
        let reports = SlotReports::new(Generation(1));
        assert!(reports.own(&store, false).kept_slots.is_empty());
        reports.changed();
        let own = reports.own(&store, true);
        assert_eq!(own.kept_slots.iter().collect::<Vec<_>>(), [kept]);
    }
}
