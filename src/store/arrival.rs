//! Large collections that arrive from another node in parts, during a sync or repair. Each is
//! assembled separately, while the entry that it will replace stays in place.
//!
//! An *arrival* is such an incomplete collection. It holds the first blocks of one version of its
//! collection. A part of that version adds blocks. A replicated write (a *change*) based on that
//! version is applied to the blocks received so far, and advances the version. With the last part
//! the arrival becomes the entry.

use chickadee_base::types::{
    BlocksRef, BodyRef, ChangeRef, PartRef, Slot, Splice, Splices, Version, WallMillis,
};

use super::blocks::Collection;
use super::digest::db_of;
use super::edit::apply;
use super::large_values::OutsideValue;
use super::shard::Shard;
use crate::limits::CHUNK_TIMEOUT;

/// The progress of a collection that is arriving.
#[derive(Clone, Copy, Debug)]
pub(super) struct Arrival {
    /// The collection's index among the shard's *outside* values: the large values that are not
    /// stored in pages.
    number: u32,
    version: Version,
    /// The number of blocks received.
    blocks: usize,
    /// The time at which the latest part was received.
    last_part_at: WallMillis,
}

impl Shard {
    /// Merges a part. Returns `false` if it does not continue the earlier parts, or if the
    /// collection is larger than the whole memory budget. Two kinds of part are ignored with the
    /// result `true`: one that is no newer than the stored entry or the slot's floor, and one that
    /// is older than the arrival and is neither a first nor a last part. So for a last part, `true`
    /// means that the store has the part's version of the key, or a higher version or floor.
    pub fn merge_part(&mut self, slot: Slot, part: &PartRef<'_>, now: WallMillis) -> bool {
        let record = &part.record;
        let first = part.first as usize;
        let stored = self.find(slot, record.key).map_or(Version::ZERO, super::EntryRef::version);
        if record.version <= stored.max(self.header(slot).floor(db_of(record.key))) {
            return true;
        }
        let BodyRef::Collection(_, blocks) = record.body else { return false };
        let at = match self.arrival(record.key) {
            Some((at, known)) if known.version == record.version && first <= known.blocks => at,
            known if first == 0 => {
                if let Some((at, _)) = known {
                    self.drop_arrival(at);
                }
                self.begin_arrival(record.key, record.version, now)
            }
            // A retransmitted message may repeat a part of an earlier version.
            known => {
                return !part.is_last && known.is_some_and(|(_, it)| record.version < it.version);
            }
        };
        let outside = self.log.outside_mut();
        let mut arrival = Arrival { last_part_at: now, ..outside.arrivals[at] };
        outside.change(arrival.number, &mut |built| {
            for (block, part) in (first..).zip(blocks.iter()).skip(arrival.blocks - first) {
                built.splice(Splice { block, at: 0, removed: 0, part });
                arrival.blocks += 1;
            }
            true
        });
        outside.arrivals[at] = arrival;
        let fits = outside.get(arrival.number).charged() as u64 <= self.budget.limit();
        if !fits {
            self.drop_arrival(at);
        } else if part.is_last {
            let whole = self.take_arrival(at);
            self.adopt(slot, record, whole);
        }
        self.charge();
        fits
    }

    /// Returns whether a change is based on a version that is arriving.
    pub fn is_arriving(&self, change: &ChangeRef<'_>) -> bool {
        self.arrival(change.key).is_some_and(|(_, known)| known.version == change.base)
    }

    /// Returns whether any version of a key is arriving.
    pub fn has_arrival(&self, key: &[u8]) -> bool {
        self.arrival(key).is_some()
    }

    /// Applies a change to the blocks received so far, if it is based on the arriving version. If
    /// the change is malformed, the arrival is discarded. Returns whether the change has that base,
    /// even if it is malformed.
    pub fn change_arrival(&mut self, change: &ChangeRef<'_>) -> bool {
        let found = self.arrival(change.key).filter(|(_, known)| known.version == change.base);
        let Some((at, Arrival { number, blocks, .. })) = found else { return false };
        let outside = self.log.outside_mut();
        outside.arrivals[at].version = change.version;
        if !outside.change(number, &mut |built| apply(built, Splices(change.part), blocks)) {
            self.drop_arrival(at);
        }
        self.charge();
        true
    }

    /// Discards the collections that have received no part within the timeout.
    pub(super) fn drop_idle_arrivals(&mut self, now: WallMillis) {
        let is_idle = |it: &Arrival| {
            u128::from(now.0.abs_diff(it.last_part_at.0)) >= CHUNK_TIMEOUT.as_millis()
        };
        while let Some(at) = self.log.outside().arrivals.iter().position(is_idle) {
            self.drop_arrival(at);
        }
    }

    fn arrival(&self, key: &[u8]) -> Option<(usize, Arrival)> {
        let outside = self.log.outside();
        outside.arrivals.iter().copied().enumerate().find(|(_, it)| outside.key(it.number) == key)
    }

    fn begin_arrival(&mut self, key: &[u8], version: Version, last_part_at: WallMillis) -> usize {
        let empty = Collection::new(&self.budget.pool(), key, BlocksRef::One(&[]));
        let outside = self.log.outside_mut();
        let number = outside.put(OutsideValue::Blocks(empty.into()));
        outside.arrivals.push(Arrival { number, version, blocks: 0, last_part_at });
        outside.arrivals.len() - 1
    }

    fn take_arrival(&mut self, at: usize) -> OutsideValue {
        let outside = self.log.outside_mut();
        let number = outside.arrivals.swap_remove(at).number;
        outside.take(number)
    }

    fn drop_arrival(&mut self, at: usize) {
        let built = self.take_arrival(at);
        self.log.free_value(built);
        self.charge();
    }
}
