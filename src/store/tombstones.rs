//! Removes tombstones: by age, and the oldest ones while they exceed their share of the budget.
//!
//! *Retiring* a tombstone replaces it with the slot's *eviction watermark*, which takes no memory.
//! An entry at or below the watermark that this copy lacks counts as removed. That is less precise
//! than a tombstone, so tombstones stay while a copy is away and there is capacity for them.
//!
//! Some tombstones are *pinned*, because their version is still needed. They are never retired.

use chickadee_base::types::{Slot, Version};

use super::digest::{INTENT_TABLE_HASH, db_of};
use super::entry::EntryRef;
use super::handle::Handle;
use super::place::KeyPlace;
use super::queue::{Queue, Target};
use super::shard::Shard;
use super::table::NEVER;

/// The number of tombstones that one call of [`Shard::trim_tombstones`] handles at most.
const TRIM_STEP: usize = 64;
/// Trimming stops when a shard has lost 1/N of its tombstones' bytes.
const TRIM_DIVISOR: usize = 16;
/// The number of watched keys that a shard remembers.
const WATCHED_MAX: usize = 64;
/// The length of the longest watched key whose tombstone is pinned.
const WATCHED_KEY_MAX: usize = 256;

/// The state of a shard's removal of tombstones.
#[derive(Debug, Default)]
pub(super) struct Reaper {
    /// The number of tombstones that were removed.
    reaped: u64,
    /// The hashes of the missing keys that were watched last, oldest first.
    watched: Vec<u64>,
}

/// The extent of one pass over a shard's tombstones.
#[derive(Clone, Copy)]
struct ReapPlan {
    /// The clock below which tombstones are removed.
    bound: u64,
    /// The number of tombstones to remove or move.
    limit: usize,
    /// The bytes of tombstones at which the pass stops.
    bytes_left: usize,
    raises_watermark: bool,
    spares_pinned: bool,
}

impl ReapPlan {
    const fn retiring(bound: u64, limit: usize) -> Self {
        Self { bound, limit, bytes_left: 0, raises_watermark: true, spares_pinned: true }
    }
}

impl Shard {
    /// Removes up to `limit` tombstones whose clock is below `bound`, even pinned ones.
    /// `is_incomplete` means that a replica may not have seen the tombstones; the eviction
    /// watermarks of their slots are then raised. Returns the number removed.
    pub fn reap_tombstones(&mut self, bound: u64, limit: usize, is_incomplete: bool) -> usize {
        let plan = ReapPlan::retiring(bound, limit);
        self.reap(ReapPlan { raises_watermark: is_incomplete, spares_pinned: false, ..plan })
    }

    /// Retires up to `limit` tombstones whose clock is below `bound`, and returns their number.
    pub fn retire_tombstones(&mut self, bound: u64, limit: usize) -> usize {
        self.reap(ReapPlan::retiring(bound, limit))
    }

    /// Retires a few of the oldest tombstones, if the store exceeds their share of the budget and
    /// this shard exceeds its part of that share. Returns their number. Call it before adding a
    /// tombstone: they then take about twice their share at worst.
    pub fn trim_tombstones(&mut self) -> usize {
        let share = self.budget.tombstones_max();
        let own = self.log.weight(Queue::Tombstones);
        if own as u64 <= share >> self.layout.shift || self.budget.tombstones() <= share {
            return 0;
        }
        let bytes_left = own - own / TRIM_DIVISOR;
        self.reap(ReapPlan { bytes_left, ..ReapPlan::retiring(NEVER, TRIM_STEP) })
    }

    /// Pins the present or future tombstone of a missing key that is watched by its version.
    /// Without the tombstone, a key that was set and deleted again would look unchanged.
    pub fn pin_tombstone(&mut self, place: &KeyPlace) {
        if place.stored().len() > WATCHED_KEY_MAX {
            return;
        }
        let watched = &mut self.reaper.watched;
        watched.retain(|hash| *hash != place.hash());
        if watched.len() == WATCHED_MAX {
            watched.remove(0);
        }
        watched.push(place.hash());
    }

    /// Returns whether a version of a key may have been deleted or evicted here without a trace.
    pub fn may_have_removed(&self, slot: Slot, key: &[u8], version: Version) -> bool {
        version.clock <= self.header(slot).forgotten && self.find(slot, key).is_none()
    }

    /// Returns the number of tombstones removed since the store was created.
    pub(crate) const fn reaped(&self) -> u64 {
        self.reaper.reaped
    }

    fn reap(&mut self, mut plan: ReapPlan) -> usize {
        if self.garbage.has_detached_entries() {
            return 0;
        }
        let mut removed = 0;
        'pages: for page in self.log.with_tombstones_below(plan.bound) {
            let mut at = 0;
            let mut oldest = NEVER;
            while let Some(handle) = self.log.next_entry(page, &mut at) {
                if plan.limit == 0 || self.log.weight(Queue::Tombstones) <= plan.bytes_left {
                    break 'pages;
                }
                let entry = self.log.entry(handle);
                let clock = entry.version().clock;
                if clock >= plan.bound {
                    oldest = oldest.min(clock);
                    continue;
                }
                let slot = self.slot_of(entry.key());
                let hash = self.key_hash(entry.key());
                if plan.spares_pinned && self.is_pinned(slot, hash, entry) {
                    oldest = oldest.min(clock);
                    plan.limit -= usize::from(self.postpone(slot, hash, handle));
                    continue;
                }
                self.remove_entry(slot, hash, handle);
                if plan.raises_watermark {
                    self.header_mut(slot).forget(clock);
                }
                plan.limit -= 1;
                removed += 1;
            }
            self.log.set_oldest(page, oldest);
        }
        self.reaper.reaped += removed as u64;
        self.charge();
        removed
    }

    /// Returns whether a tombstone's version is still needed. That of an intent table tells when
    /// the table last changed. One from a higher term than the primary's determines the term of the
    /// key's next write, which would otherwise lose to the same tombstone at a replica.
    fn is_pinned(&self, slot: Slot, hash: u64, tombstone: EntryRef<'_>) -> bool {
        let header = self.header(slot);
        let term_of_writes =
            header.copy.term().counter.max(header.floor(db_of(tombstone.key())).term);
        hash == INTENT_TABLE_HASH
            || header.copy.is_primary() && tombstone.version().term > term_of_writes
            || self.reaper.watched.contains(&hash)
    }

    /// Moves a pinned tombstone to the last page, so that its own page can be freed. Returns
    /// `false` if it is there already.
    fn postpone(&mut self, slot: Slot, hash: u64, handle: Handle) -> bool {
        let end = Target::End(Queue::Tombstones);
        let moves = self.log.open_page(end) != Some(handle.page());
        if moves {
            self.move_entry(slot, hash, handle, Queue::Tombstones, 0);
        }
        moves
    }
}
