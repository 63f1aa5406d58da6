//! Keeps the provisional writes over a restart: the whole journal at an orderly stop, and their
//! number for the case of a crash. The stop includes a closed journal's writes that are not merged
//! yet, because a snapshot has no stale copy, and only one side's copy of a slot resumes.
//!
//! The next run *inherits* them, and learns their fate slot by slot. If it promotes its own copy,
//! no other node has served the slot. Otherwise that copy is replaced, as after a defeat.
//!
//! The journal's file is `provisional-writes`. After a crash, the writes are counted as dropped,
//! apart from those of the last second.
//!
//! A node that has restarted sends the keys of its earlier run once it has synced its slots. It
//! drops a copy from a snapshot that was taken without a majority before it syncs that slot. The
//! file `provisional-snapshot` marks such a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use chickadee_base::types::{Key, NodeId, Slot, SlotSet, Trailer};
use chickadee_peer::wire::split::{CarriedKey, CarriedWrite, GapBounds};
use chickadee_store::{Shard, Store};
use chickadee_system::runtime::tasks::lock;
use serde::{Deserialize, Serialize};

use super::{CarryPurpose, Journal, PendingCarry, ProvisionalWrites};
use crate::context::NodeContext;

/// Provisional writes that no longer depend on the store. This is a stored format.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct SavedJournal {
    pub(super) writes: Vec<PendingCarry>,
    /// The number of writes that cannot be carried over.
    pub(super) other_writes: BTreeMap<Slot, u64>,
    /// The late members in a file of release 0.5.0.
    pub(crate) gaps: Trailer<Vec<StoredGap>>,
}

/// Slots that release 0.5.0 has started without the voters in `absent`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StoredGap {
    slots: SlotSet,
    pub(crate) bounds: GapBounds,
    pub(crate) absent: BTreeSet<NodeId>,
    damaged: usize,
    is_outlived: bool,
}

impl SavedJournal {
    /// Returns whether there is no write to save.
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty() && self.other_writes.is_empty() && self.gaps.0.is_none()
    }

    fn count(&mut self, slot: Slot, writes: u64) {
        let count = self.other_writes.entry(slot).or_default();
        *count = count.saturating_add(writes);
    }

    fn extract(&mut self, slots: &SlotSet) -> Self {
        Self {
            writes: self.writes.extract_if(.., |it| slots.contains(it.slot)).collect(),
            other_writes: self.other_writes.extract_if(.., |it, _| slots.contains(*it)).collect(),
            gaps: Trailer(None),
        }
    }
}

/// Returns whether a copy shows neither a write nor a later one. A node that has stopped during
/// its carry-over has given up the copy with that write.
fn lacks_write(shard: &Shard, slot: Slot, write: &CarriedKey) -> bool {
    match shard.find(slot, Key::new(write.db, &write.name).stored()) {
        Some(entry) => entry.version().clock <= write.split_clock,
        None => write.value.is_some(),
    }
}

impl ProvisionalWrites {
    /// Returns a number that changes whenever [`Self::summary`] may.
    pub(crate) fn revision(&self) -> u64 {
        self.revision.load(Ordering::Acquire)
    }

    /// Returns the number of provisional writes in each slot, without their keys.
    pub(crate) fn summary(&self) -> SavedJournal {
        let inherited = lock(&self.inherited);
        let mut summary = SavedJournal {
            other_writes: inherited.other_writes.clone(),
            ..SavedJournal::default()
        };
        inherited.writes.iter().for_each(|write| summary.count(write.slot, 1));
        drop(inherited);
        for write in lock(&self.outbox).writes.values() {
            if write.purpose != CarryPurpose::Protect {
                summary.count(write.slot, 1);
            }
        }
        for (slot, listed) in &lock(&self.journal).slots {
            let count = listed.keys.len() + listed.flushes.len();
            summary.count(*slot, count as u64 + listed.other_writes);
        }
        summary
    }

    /// Removes and returns all provisional writes, because the node stops.
    pub(crate) fn take_all(&self, store: &Store) -> SavedJournal {
        let mut journal = lock(&self.journal);
        let Journal { slots, unmerged, .. } = &mut *journal;
        slots.append(unmerged);
        drop(journal);
        let mut all = self.take(store, &SlotSet::full(), CarryPurpose::Repeat);
        let inherited = std::mem::take(&mut *lock(&self.inherited));
        let unanswered = std::mem::take(&mut lock(&self.outbox).writes);
        // Writes are sent from the end, and the later of two on one key must arrive first.
        all.writes.splice(..0, unanswered.into_values().chain(inherited.writes));
        inherited.other_writes.into_iter().for_each(|(slot, writes)| all.count(slot, writes));
        all
    }

    pub(crate) fn inherit(&self, mut saved: SavedJournal) {
        // In a file of 0.4.0, such a flush stands for unlisted writes, which are counted anyway.
        saved.writes.retain(|it| {
            it.purpose != CarryPurpose::Invalidate || matches!(it.write, CarriedWrite::Key(_))
        });
        // The node file takes over the late members, so the file must be written again.
        self.revision.fetch_add(saved.gaps.0.take().is_some().into(), Ordering::Release);
        *lock(&self.inherited) = saved;
    }

    /// Keeps the inherited writes of slots whose copies this node has promoted. They remain
    /// provisional while it lacks a majority.
    pub(crate) fn keep_inherited(&self, store: &Store, slots: &SlotSet) {
        let kept = lock(&self.inherited).extract(slots);
        if !kept.is_empty() {
            self.revision.fetch_add(1, Ordering::Release);
        }
        if !self.is_open() {
            // A copy that was synced from the winners may lack the writes that were in flight.
            let protect = |write| PendingCarry { purpose: CarryPurpose::Protect, ..write };
            return lock(&self.outbox).extend(kept.writes.into_iter().map(protect));
        }
        for (slot, writes) in kept.other_writes {
            self.update(slot, |journal| journal.other_writes += writes);
        }
        for PendingCarry { slot, write, purpose } in kept.writes {
            let split_clock = match write {
                CarriedWrite::Key(key) => {
                    let split_clock = key.split_clock;
                    self.list(store, slot, key.db, &key.name);
                    // The journal takes its values from the store, so the write must reach that.
                    if lacks_write(&store.lock(slot), slot, &key) {
                        let write = CarriedWrite::Key(key);
                        lock(&self.outbox).extend([PendingCarry { slot, write, purpose }]);
                    }
                    split_clock
                }
                CarriedWrite::Flush(flush) => {
                    self.list_flush(slot, flush.db);
                    flush.split_clock
                }
            };
            self.note_earlier_split(slot, split_clock);
        }
    }

    /// Settles the remaining inherited writes, once this node has synced its slots from others.
    pub(crate) fn settle_inherited(&self, context: &NodeContext) {
        if lock(&self.inherited).is_empty() {
            return;
        }
        if self.is_open() {
            // The others are on this node's side of the split.
            return self.keep_inherited(&context.store, &SlotSet::full());
        }
        let inherited = std::mem::take(&mut *lock(&self.inherited));
        self.revision.fetch_add(1, Ordering::Release);
        self.send(context, inherited);
    }
}
