//! Read-only information about slots and copies, for status reports and for the commands `chickadee
//! explain` and `chickadee ring locate`.

use crate::peer::CallError;
use crate::peer::wire::message::{CopyOfKey, Request, Response};
use crate::peer::wire::raw::Raw;
use crate::ring::slot_of;
use crate::runtime::clock::SharedClock;
use crate::store::Store;
use crate::types::{Db, Key, NodeId, Phase, Slot, SlotSet, Term};

use super::field_expiry::index::is_visible;
use super::ownership::progress::Progress;
use super::view::Liveness;
use super::{ClusterHandle, ClusterState};

/// Counts of the entries that were removed without a client command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GoneCounts {
    /// Entries that expired.
    pub expired: u64,
    /// Entries that were evicted under memory pressure.
    pub evicted: u64,
}

/// Counts of the slots that moved to a node, and of its fences.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MoveCounts {
    /// Slots that the node took over while they had no primary.
    pub taken_over: usize,
    /// Slots that were synced to the node.
    pub synced: usize,
    /// The number of times that the node was fenced.
    pub fences: u64,
    /// Deprecated alias of `synced`.
    #[deprecated(note = "use `synced`")]
    pub filled: usize,
}

/// The number of slots in which this node has each role.
#[derive(Clone, Copy, Debug, Default)]
pub struct SlotCounts {
    /// Slots of which this node is the preferred primary.
    pub preferred: usize,
    /// Slots for which this node is in the replica set, but is not the preferred primary.
    pub replica: usize,
    /// Slots of which this node is the primary.
    pub primary: usize,
    /// Slots that are assigned to this node, other than as their custodian, and are not in sync on
    /// it.
    pub out_of_sync: usize,
    /// Deprecated alias of `preferred`.
    #[deprecated(note = "use `preferred`")]
    pub owned: usize,
    /// Deprecated alias of `primary`.
    #[deprecated(note = "use `primary`")]
    pub acting: usize,
    /// Deprecated alias of `out_of_sync`.
    #[deprecated(note = "use `out_of_sync`")]
    pub incomplete: usize,
}

/// The state of a slot at this node.
#[derive(Clone, Debug)]
pub struct SlotFacts {
    /// The slot.
    pub slot: Slot,
    /// This node's position in the replica set, where 0 is the preferred primary; `None` if it is
    /// not in the set.
    pub place: Option<usize>,
    /// Whether this node is the primary.
    pub primary: bool,
    /// Whether this node's copy is in sync.
    pub in_sync: bool,
    /// The number of keys, including expired ones that are not removed yet.
    pub keys: u64,
    /// The digest of those keys' records.
    pub digest: u64,
    /// The clock up to which the copy had every write when it was last synced, or restored after a
    /// restart; 0 if no such clock is known.
    pub as_of: u64,
    /// The term of the slot's primary, as this node's copy records it. The primary may be this
    /// node.
    pub term: Term,
}

/// A member of a slot's replica set.
#[derive(Clone, Debug)]
pub struct LocatedReplica {
    /// The node.
    pub node: NodeId,
    /// Whether it is the preferred primary.
    pub preferred: bool,
    /// Whether it reports its copy as in sync.
    pub in_sync: bool,
    /// Whether it reports itself as the primary.
    pub primary: bool,
    /// Deprecated alias of `preferred`.
    #[deprecated(note = "use `preferred`")]
    pub owner: bool,
    /// Deprecated alias of `in_sync`.
    #[deprecated(note = "use `in_sync`")]
    pub complete: bool,
    /// Deprecated alias of `primary`.
    #[deprecated(note = "use `primary`")]
    pub acting: bool,
}

/// A copy of a key at a node.
#[derive(Clone, Debug)]
pub struct CopyFacts {
    /// The node.
    pub node: NodeId,
    /// The node's copy, or an error if it did not answer.
    pub copy: Result<CopyOfKey, CallError>,
}

impl ClusterState {
    /// Returns the number of replicas that have a write when it is acknowledged: the number that
    /// `acks` requires, capped by the number of responsive peers.
    pub fn other_copies(&self) -> usize {
        let view = self.view.load();
        let others = view.peers().filter(|node| self.replication.is_answering(&view, *node));
        let needed = self.options.acks.needed(view.table.facts.replicas).saturating_sub(1);
        usize::from(needed).min(others.count())
    }

    /// Returns the number of slots in which this node has each role.
    #[expect(deprecated, reason = "fills the aliases")]
    pub fn slot_counts(&self) -> SlotCounts {
        let view = self.view.load();
        let own = self.own_report();
        let mut counts = SlotCounts { primary: own.primary.len(), ..SlotCounts::default() };
        for slot in Slot::all() {
            let place = view.replica_set(slot).position(|placed| placed.node == view.me);
            match place {
                Some(0) => counts.preferred += 1,
                Some(_) => counts.replica += 1,
                None => {}
            }
            let is_own = place.is_some() && !view.has_custody(slot);
            counts.out_of_sync += usize::from(is_own && !own.in_sync.contains(slot));
        }
        SlotCounts {
            owned: counts.preferred,
            acting: counts.primary,
            incomplete: counts.out_of_sync,
            ..counts
        }
    }

    /// Returns the slots of which this node is the primary.
    pub fn primary_slots(&self) -> SlotSet {
        self.own_report().primary
    }

    /// Returns how often a replica answered `Gap` although this node did not know that the replica
    /// had missed a write.
    pub fn gaps(&self) -> usize {
        self.replication.gaps()
    }

    /// Returns whether a handover request is in flight.
    pub fn is_asking(&self) -> bool {
        self.ownership.has_pending_handovers()
    }

    /// Counts the `slots` of which no peer reports being the primary. Returns how many of them
    /// another node may still take over, and how many no node can take over. If either count is not
    /// zero, requests a round to refresh the peers' reports.
    pub fn unclaimed(&self, slots: &SlotSet) -> (usize, usize) {
        let mut unclaimed = slots.clone();
        for peer in self.ownership.reports().peers().values() {
            unclaimed.subtract(&peer.report.primary);
        }
        if !unclaimed.is_empty() {
            self.ownership.request_round();
        }
        let view = self.view.load();
        let peers = self.ownership.reports().peers();
        let is_declined = |slot: Slot, node: NodeId| {
            view.placement.custodian(slot) == Some(node)
                && self.ownership.declines_custody(&self.figures, &view, node)
                && peers.get(&node).is_none_or(|peer| !peer.report.in_sync.contains(slot))
        };
        let has_successor = |slot: &Slot| {
            view.replica_set(*slot).any(|placed| {
                placed.node != view.me
                    && !is_declined(*slot, placed.node)
                    && placed.standing != Liveness::Gone
                    && view.phase_of(placed.node) != Some(Phase::Paused)
            })
        };
        let awaited = unclaimed.iter().filter(has_successor).count();
        (awaited, unclaimed.len() - awaited)
    }

    /// Returns the number of slots of which this node is the primary or has a copy in sync.
    pub fn own_held(&self) -> usize {
        self.own_report().in_sync.len()
    }

    /// Returns the counts of slots that moved to this node since it started.
    #[expect(deprecated, reason = "fills the aliases")]
    pub fn tallies(&self) -> MoveCounts {
        let synced = self.recovery.slots_synced();
        MoveCounts {
            taken_over: self.ownership.slots_taken_over(),
            synced,
            fences: self.ownership.fence_count(),
            filled: synced,
        }
    }

    /// Returns the counts of expired and evicted entries since the node started.
    pub fn counts(&self) -> GoneCounts {
        GoneCounts { expired: self.removals.expired(), evicted: self.removals.evicted() }
    }

    /// Returns the number of operations that other nodes have sent to this one.
    pub(crate) fn operations_for_peers(&self) -> u64 {
        self.peer_operations.total()
    }

    /// Returns the progress of this node's syncs and role changes, as of the last round.
    #[expect(deprecated, reason = "fills the alias")]
    pub fn progress(&self) -> Progress {
        let progress = self.ownership.progress();
        Progress { complete: progress.in_sync, ..progress }
    }

    /// Returns the bytes of replication data that are queued for a peer or in flight to it.
    pub fn queued_bytes(&self, node: NodeId) -> usize {
        self.replication.link(node).map_or(0, |link| link.queued_bytes())
    }

    /// Returns the number of slots in which a peer has missed writes that are not yet repaired.
    pub fn dirty_slots(&self, node: NodeId) -> usize {
        self.replication.link(node).map_or(0, |link| link.dirty_slots().all().len())
    }

    /// Returns the state of those `slots` that this node holds or should hold.
    pub fn slot_facts(&self, slots: impl Iterator<Item = Slot>) -> Vec<SlotFacts> {
        let view = self.view.load();
        let facts = slots.map(|slot| {
            let shard = self.store.lock(slot);
            let header = shard.header(slot);
            SlotFacts {
                slot,
                place: view.replica_set(slot).position(|placed| placed.node == view.me),
                primary: header.copy.is_primary(),
                in_sync: header.copy.is_in_sync(),
                keys: u64::from(header.keys()),
                digest: header.digest(),
                as_of: header.copy.as_of(),
                term: header.copy.term(),
            }
        });
        facts.filter(|it| it.place.is_some() || it.primary || it.in_sync).collect()
    }

    /// Returns a key's slot and its replica set, with the state that each member reports.
    #[expect(deprecated, reason = "fills the aliases")]
    pub fn locate_key(&self, name: &[u8]) -> (Slot, Vec<LocatedReplica>) {
        let slot = slot_of(name);
        let view = self.view.load();
        let own = self.own_report();
        let peers = self.ownership.reports().peers();
        let replicas = view.replica_set(slot).enumerate().map(|(place, placed)| {
            let peer = if placed.node == view.me {
                Some(&own)
            } else {
                peers.get(&placed.node).map(|peer| &peer.report)
            };
            let preferred = place == 0;
            let in_sync = peer.is_some_and(|peer| peer.in_sync.contains(slot));
            let primary = peer.is_some_and(|peer| peer.primary.contains(slot));
            LocatedReplica {
                node: placed.node,
                preferred,
                in_sync,
                primary,
                owner: preferred,
                complete: in_sync,
                acting: primary,
            }
        });
        (slot, replicas.collect())
    }
}

/// Describes this node's copy of a key, which is given in its stored form.
pub(super) fn explain_local(
    store: &Store,
    clock: &SharedClock,
    slot: Slot,
    key: &[u8],
) -> CopyOfKey {
    let now = clock.wall();
    let shard = store.lock(slot);
    let Some(entry) = shard.find(slot, key) else {
        return CopyOfKey { present: false, version: None, expires_at: None, bytes: 0 };
    };
    let record = entry.record();
    CopyOfKey {
        present: is_visible(entry, now),
        version: Some(record.version),
        expires_at: record.expires_at,
        bytes: record.body.len() as u64,
    }
}

impl ClusterHandle {
    /// Describes the copy of a key at every member that is not gone.
    pub async fn explain(&self, db: Db, name: &[u8]) -> (Slot, Vec<CopyFacts>) {
        let slot = slot_of(name);
        let key = Key::new(db, name);
        let request = Request::Explain { slot, key: Raw(key.stored()) }.encode();
        let calls = self.call_each(self.view().peers(), &request, self.shared.options.op_timeout);
        let own = explain_local(&self.shared.store, &self.shared.clock, slot, key.stored());
        let mut copies = vec![CopyFacts { node: self.shared.options.me, copy: Ok(own) }];
        for (node, call) in calls {
            let copy = call.await.and_then(|bytes| match Response::decode(&bytes) {
                Some(Response::Explained(copy)) => Ok(copy),
                _ => Err(CallError::not_understood()),
            });
            copies.push(CopyFacts { node, copy });
        }
        copies.sort_by_key(|copy| copy.node);
        (slot, copies)
    }
}
