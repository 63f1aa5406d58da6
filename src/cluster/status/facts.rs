//! Read-only information about slots and copies, for status reports and for the commands `chickadee
//! explain` and `chickadee ring locate`.

use std::collections::BTreeMap;
use std::time::Duration;

use chickadee_base::ring::slot_of;
use chickadee_base::types::{NodeId, Phase, Slot, SlotSet, Term};

use super::StatusReporter;
use crate::failover::ownership::progress::Progress;
use crate::peers::link::peer_health::Liveness;
use crate::peers::link::waits::WaitSample;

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
}

impl StatusReporter {
    /// Returns the number of slots in which this node has each role.
    pub(crate) fn slot_counts(&self) -> SlotCounts {
        let view = self.context.view.load();
        let own = self.roles.own_report();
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
        counts
    }

    /// Returns the slots of which this node is the primary.
    pub(crate) fn primary_slots(&self) -> SlotSet {
        self.roles.own_report().primary
    }

    /// Counts the `slots` of which no peer reports being the primary. Returns how many of them
    /// another node may still take over, and how many no node can take over. If either count is not
    /// zero, requests a round to refresh the peers' reports.
    pub(crate) fn unclaimed(&self, slots: &SlotSet) -> (usize, usize) {
        let mut unclaimed = slots.clone();
        for peer in self.roles.reports().peers().values() {
            unclaimed.subtract(&peer.report.primary);
        }
        if !unclaimed.is_empty() {
            self.roles.request_round();
        }
        let view = self.context.view.load();
        let peers = self.roles.reports().peers();
        let is_declined = |slot: Slot, node: NodeId| {
            view.placement.custodian(slot) == Some(node)
                && self.roles.declines_custody(&view, node)
                && peers.get(&node).is_none_or(|peer| !peer.report.in_sync.contains(slot))
        };
        // A node becomes active only once all its slots are in sync, which those of an absent
        // member may never be.
        let mut served = self.roles.own_report().primary;
        for peer in peers.values() {
            served.union_with(&peer.report.primary);
        }
        let is_complete = served == SlotSet::full()
            || view.table.members.iter().all(|it| {
                !it.is_placed()
                    || it.identity.node == view.me
                    || !it.is_gone() && it.identity.phase != Phase::Paused
            });
        let may_serve =
            |phase| phase == Some(Phase::Active) || is_complete && phase != Some(Phase::Paused);
        let has_successor = |slot: &Slot| {
            view.replica_set(*slot).any(|placed| {
                placed.node != view.me
                    && !is_declined(*slot, placed.node)
                    && placed.liveness != Liveness::Gone
                    && may_serve(view.phase_of(placed.node))
            })
        };
        let awaited = unclaimed.iter().filter(has_successor).count();
        (awaited, unclaimed.len() - awaited)
    }

    /// Counts this node's in-sync copies whose slots have no confirmed primary on another node.
    /// Only reports of the current round count: an older one may be from a node that has crashed.
    pub(crate) fn held_without_other_primary(&self) -> usize {
        let mut held = self.roles.own_report().in_sync;
        let peers = self.roles.reports().peers();
        for peer in peers.values().filter(|peer| peer.fresh && peer.is_reliable()) {
            held.subtract(&peer.report.primary);
        }
        held.len()
    }

    /// Returns the number of slots of which this node is the primary or has a copy in sync.
    pub(crate) fn own_held(&self) -> usize {
        self.roles.own_report().in_sync.len()
    }

    /// Returns the counts of slots that moved to this node since it started.
    pub(crate) fn tallies(&self) -> MoveCounts {
        MoveCounts {
            taken_over: self.roles.slots_taken_over(),
            synced: self.roles.slots_synced(),
            fences: self.roles.fence_count(),
        }
    }

    /// Returns the counts of expired and evicted entries since the node started.
    pub(crate) fn counts(&self) -> GoneCounts {
        GoneCounts {
            expired: self.observers.removals.expired(),
            evicted: self.observers.removals.evicted(),
        }
    }

    /// Returns the progress of this node's syncs and role changes, as of the last round.
    pub(crate) fn progress(&self) -> Progress {
        self.ownership.progress()
    }

    /// Returns the bytes of replication data that are queued for a peer or in flight to it.
    pub(crate) fn queued_bytes(&self, node: NodeId) -> usize {
        self.links.link(node).map_or(0, |link| link.queued_bytes())
    }

    /// Returns the waits for each replica since the last call.
    pub(crate) fn sample_waits(&self) -> BTreeMap<NodeId, WaitSample> {
        self.links.links().iter().map(|(node, link)| (*node, link.waits.end_interval())).collect()
    }

    /// Returns the mean wait for a replica in the last sample.
    pub(crate) fn replica_wait(&self, node: NodeId) -> Duration {
        self.links.link(node).map_or(Duration::ZERO, |link| link.waits.last_mean())
    }

    /// Returns the number of slots in which a peer has missed writes that are not yet repaired.
    pub(crate) fn dirty_slots(&self, node: NodeId) -> usize {
        self.links.link(node).map_or(0, |link| link.dirty_slots().all().len())
    }

    /// Returns the state of those `slots` that this node holds or should hold.
    pub(crate) fn slot_facts(&self, slots: impl Iterator<Item = Slot>) -> Vec<SlotFacts> {
        let view = self.context.view.load();
        let facts = slots.map(|slot| {
            let shard = self.context.store.lock(slot);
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
    pub(crate) fn locate_key(&self, name: &[u8]) -> (Slot, Vec<LocatedReplica>) {
        let slot = slot_of(name);
        let view = self.context.view.load();
        let own = self.roles.own_report();
        let peers = self.roles.reports().peers();
        let replicas = view.replica_set(slot).enumerate().map(|(place, placed)| {
            let peer = if placed.node == view.me {
                Some(&own)
            } else {
                peers.get(&placed.node).map(|peer| &peer.report)
            };
            let preferred = place == 0;
            let in_sync = peer.is_some_and(|peer| peer.in_sync.contains(slot));
            let primary = peer.is_some_and(|peer| peer.primary.contains(slot));
            LocatedReplica { node: placed.node, preferred, in_sync, primary }
        });
        (slot, replicas.collect())
    }

    /// Returns the highest hybrid logical clock value that this node has issued or observed.
    pub(crate) fn newest_stamp(&self) -> u64 {
        let newest = |index| self.context.store.lock_shard(index).clock_mut().newest();
        (0..self.context.store.shards()).map(newest).max().unwrap_or(0)
    }
}
