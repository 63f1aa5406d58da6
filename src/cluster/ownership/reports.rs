//! Slot reports: which slots each node is the primary of or has in sync, by its own word.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::cluster::ClusterState;
use crate::peer::wire::message::SlotReport;
use crate::runtime::tasks::lock;
use crate::store::Store;
use crate::types::{Generation, NodeId, Slot, SlotSet};

/// A peer's last report.
#[derive(Clone, Debug)]
pub(in crate::cluster) struct PeerReport {
    /// What the peer said.
    pub(in crate::cluster) report: SlotReport,
    /// Whether it said so in this round.
    pub(in crate::cluster) fresh: bool,
    /// Whether it hears a member that this node does not.
    pub(in crate::cluster) hears_more: bool,
}

impl PeerReport {
    /// Whether what the peer says of its copies counts.
    pub(in crate::cluster) const fn is_sure(&self) -> bool {
        !self.report.fenced
    }
}

/// Whether a peer that reported in this round hears a member that is dead or not known here.
pub(super) fn hear_others(peers: &BTreeMap<NodeId, PeerReport>) -> bool {
    peers.values().any(|word| word.fresh && word.hears_more)
}

/// The slot reports of this node and its peers.
#[derive(Debug)]
pub(in crate::cluster) struct SlotReports {
    generation: Generation,
    /// Raised with every change of a role or of an in-sync mark in any slot header.
    revision: AtomicU64,
    own: Mutex<Option<SlotReport>>,
    peers: Mutex<BTreeMap<NodeId, PeerReport>>,
}

impl SlotReports {
    /// A book without any report.
    pub(in crate::cluster) fn new(generation: Generation) -> Self {
        Self {
            generation,
            revision: AtomicU64::new(1),
            own: Mutex::default(),
            peers: Mutex::default(),
        }
    }

    /// A role or an in-sync mark of a slot header changed.
    pub(in crate::cluster) fn changed(&self) {
        self.revision.fetch_add(1, Ordering::SeqCst);
    }

    /// The present revision.
    pub(in crate::cluster) fn revision(&self) -> u64 {
        self.revision.load(Ordering::SeqCst)
    }

    /// Whether `known` is this node's present report.
    pub(in crate::cluster) fn is_current(&self, known: Option<(Generation, u64)>) -> bool {
        known == Some((self.generation, self.revision()))
    }

    /// This node's report, read from its slot headers when something changed. Facts about the node
    /// as a whole are left blank.
    ///
    /// If the node `keeps` copies over a restart the report names them, also those that have no
    /// entries left: an older copy must not win against a flush or an expiry. A copy that a sync
    /// only began has no clock, and is not named.
    pub(in crate::cluster) fn own(&self, store: &Store, keeps: bool) -> SlotReport {
        let mut cached = lock(&self.own);
        // Read before the headers: a change in between is seen by the next call.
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
            } else if keeps && header.copy.as_of() != 0 {
                own.kept_slots.insert(slot);
            }
        });
        cached.insert(own).clone()
    }

    /// The last reports of the peers.
    pub(in crate::cluster) fn peers(&self) -> BTreeMap<NodeId, PeerReport> {
        lock(&self.peers).clone()
    }

    /// The revision of a peer's last report.
    pub(in crate::cluster) fn known(&self, node: NodeId) -> Option<(Generation, u64)> {
        let peers = lock(&self.peers);
        let known = &peers.get(&node)?.report;
        Some((known.generation, known.revision))
    }

    /// Begins a round: no report is fresh, and peers that are not `present` are forgotten.
    pub(in crate::cluster) fn begin_round(&self, present: &[NodeId]) {
        let mut peers = lock(&self.peers);
        peers.retain(|node, _| present.contains(node));
        for known in peers.values_mut() {
            known.fresh = false;
        }
    }

    /// Notes a peer's report; `None` if the peer said that its last one is still true. `more` is
    /// [`PeerReport::hears_more`].
    pub(in crate::cluster) fn heard(&self, node: NodeId, word: Option<SlotReport>, more: bool) {
        let mut peers = lock(&self.peers);
        if let Some(report) = word {
            peers.insert(node, PeerReport { report, fresh: true, hears_more: more });
        } else if let Some(known) = peers.get_mut(&node) {
            known.fresh = true;
            known.hears_more = more;
        }
    }

    /// Whether a peer is sure of its copies, by its last report.
    pub(in crate::cluster) fn is_sure(&self, node: NodeId) -> bool {
        let peers = lock(&self.peers);
        peers.get(&node).is_some_and(|it| it.is_sure() && it.report.kept == 0)
    }

    /// The slots of which a peer was the primary, by its last report.
    pub(in crate::cluster) fn last_primary(&self, node: NodeId) -> SlotSet {
        let peers = lock(&self.peers);
        peers.get(&node).map_or_else(SlotSet::new, |word| word.report.primary.clone())
    }

    /// A peer that says that it is the primary of a slot.
    pub(in crate::cluster) fn primary_peer(&self, slot: Slot) -> Option<NodeId> {
        let peers = lock(&self.peers);
        peers.iter().find(|(_, word)| word.report.primary.contains(slot)).map(|(node, _)| *node)
    }

    /// Moves the slots of which peers say that they are the primary from `slots` to those peers.
    pub(in crate::cluster) fn split_by_primary(
        &self,
        slots: &mut SlotSet,
        by_node: &mut BTreeMap<NodeId, SlotSet>,
    ) {
        for (node, word) in lock(&self.peers).iter() {
            let its = word.report.primary.intersection(slots);
            if !its.is_empty() {
                slots.subtract(&its);
                by_node.entry(*node).or_default().union_with(&its);
            }
        }
    }

    /// Whether a peer said that it is in sync for a slot.
    pub(in crate::cluster) fn is_in_sync(&self, node: NodeId, slot: Slot) -> bool {
        lock(&self.peers).get(&node).is_some_and(|known| known.report.in_sync.contains(slot))
    }
}

impl ClusterState {
    /// This node's slot report as of now.
    pub(in crate::cluster) fn own_report(&self) -> SlotReport {
        let mut own = self.ownership.reports.own(&self.store, self.recovery.kept().until() != 0);
        own.placement = self.view.load().placement.id().get();
        own.fenced = self.fenced().is_some();
        own.kept = self.recovery.kept().reported_clock();
        own
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{Policy, SlotCopy, StoreOptions};
    use crate::types::{BodyRef, ByteSize, RecordRef, Version};

    /// What a sync had begun passed for a copy kept over a restart, and could be declared in sync.
    #[test]
    fn only_copies_kept_over_a_restart_are_reported_as_kept() {
        let slot_of = crate::ring::slot_of;
        let (limit, policy) = (ByteSize(1 << 20), Policy::Refuse);
        let options =
            StoreOptions { shards: 2, limit, policy, digest_seed: 1, hash_seed: 2, slot_of };
        let store = Store::new(options);
        let [kept, begun, in_sync] = [1, 2, 3].map(|slot| Slot::new(slot).unwrap());
        for slot in [kept, begun, in_sync] {
            let version = Version { term: 1, clock: 5, origin: 1 };
            let body = BodyRef::String(b"value");
            let record = RecordRef { key: b"\0key", version, expires_at: None, body };
            store.lock(slot).merge(slot, record);
        }
        store.lock(kept).header_mut(kept).copy.keep_from_before(7);
        store.lock(in_sync).header_mut(in_sync).copy = SlotCopy::IN_SYNC;
        let book = SlotReports::new(Generation(1));
        assert!(book.own(&store, false).kept_slots.is_empty());
        book.changed();
        let own = book.own(&store, true);
        assert_eq!(own.kept_slots.iter().collect::<Vec<_>>(), [kept]);
    }
}
