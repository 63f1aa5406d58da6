//! Applies a primary's use counts on behalf of the slot's other copies: counts the reads of a
//! replica, judges its nominees, and passes the counts to the next primary.
//!
//! A *use count* is the recent reads and writes of an entry, up to three, by which eviction spares
//! it.

use chickadee_base::types::Slot;
use chickadee_base::types::eviction::{Nominee, NomineeState, UseCount};
use chickadee_base::types::queue_share::PROMOTING_USES;

use super::entry::{EntryRef, USES_MAX};
use super::exempt::{Candidate, Pins};
use super::handle::Handle;
use super::queue::Queue;
use super::removal::EvictionSink;
use super::shard::Shard;
use super::table::KeyReader;

impl Shard {
    /// Treats a replica's nominee as if this primary's eviction had reached it. Returns whether the
    /// entry is gone.
    pub fn judge(&mut self, nominee: Nominee, sink: &mut dyn EvictionSink) -> bool {
        let Nominee { slot, hash, version, state } = nominee;
        let Some(handle) = self.find_value(slot, hash) else { return true };
        let entry = self.log.entry(handle);
        let candidate =
            Candidate { slot, key: entry.key(), hash, expires: entry.expires_at().is_some() };
        if state != NomineeState::Held
            || entry.version() != version
            || self.exemption(candidate, Some(&Pins::default())).is_some()
        {
            return false;
        }
        let queue = self.log.queue_of(handle);
        let is_in_main = queue == Queue::Main;
        let is_plain = entry.is_plain();
        let uses = entry.uses();
        let is_unused = if is_plain {
            !is_in_main && uses < PROMOTING_USES
        } else {
            queue == Queue::Reused && uses == 0
        };
        // An inherited entry can be in the reused queue before its first nomination.
        let is_early = is_unused
            && !is_plain
            && self.may_be_inherited(handle)
            && self.ordered_uses() == USES_MAX;
        if is_early {
            self.move_entry(slot, hash, handle, Queue::Recent, 0);
        } else if is_unused {
            self.count_keys();
            self.evict_entry(slot, hash, handle, is_plain, &mut |gone| sink.evicted(gone));
            sink.flush(self);
        } else if !is_plain && queue == Queue::Reused {
            self.log.set_uses(handle, self.ordered_uses().min(uses - 1));
        } else if !is_plain {
            self.move_entry(slot, hash, handle, Queue::Reused, self.ordered_uses());
        } else if !is_in_main {
            self.move_entry(slot, hash, handle, Queue::Main, uses - 1);
        } else if uses > 0 {
            self.log.set_uses(handle, uses - 1);
        } else {
            // A promotion resets the count, so the entry may be in use. One more use saves it.
            self.move_entry(slot, hash, handle, Queue::Small, PROMOTING_USES - 1);
        }
        self.drop_empty_victim();
        self.charge();
        is_unused && !is_early
    }

    /// Returns the use count of an ordered entry after its first nomination. A replica nominates in
    /// the order of the writes, so the entry must survive as many nominations as any older one.
    /// That is costly where most entries are ordered, and few strings are there to outlast.
    fn ordered_uses(&self) -> u8 {
        let weights = self.budget.order().survey().primary_weights();
        if weights.ordered > 3 * weights.plain { 1 } else { USES_MAX }
    }

    /// Removes a nominee that its primary no longer has, unless it has changed or this node has
    /// become the primary. Returns whether it was removed.
    pub fn remove_nominee(&mut self, Nominee { slot, hash, version, .. }: Nominee) -> bool {
        let found = self.find_value(slot, hash).filter(|handle| {
            self.log.entry(*handle).version() == version && !self.header(slot).copy.is_primary()
        });
        let Some(handle) = found else { return false };
        self.header_mut(slot).forget(version.clock);
        self.remove_entry(slot, hash, handle);
        self.charge();
        true
    }

    /// Appends the counts of the used entries in the part of a slot's table that covers the key
    /// hash `from`. Returns the number of entries in that part, and the start of the next one.
    pub fn use_counts(
        &self,
        slot: Slot,
        from: u64,
        counts: &mut Vec<UseCount>,
    ) -> (usize, Option<u64>) {
        let table = self.table(slot);
        let index = table.part_index(from);
        let Some(part) = table.parts().get(index) else { return (0, None) };
        for handle in part.handles() {
            let entry = self.log.entry(handle);
            let uses = match self.log.queue_of(handle) {
                // The next primary must promote the entry again.
                Queue::Main => PROMOTING_USES + entry.uses().min(1),
                Queue::Reused => entry.uses().max(1),
                Queue::Small | Queue::Replica | Queue::Recent => entry.uses(),
                Queue::Retained | Queue::Tombstones => 0,
            };
            if uses > 0 {
                counts.push(UseCount { slot, hash: self.key_hash(entry.key()), uses });
            }
        }
        (part.len(), table.start_of(index + 1))
    }

    /// Raises an entry's use count to the given one, such as that of its last primary.
    pub fn inherit_uses(&mut self, UseCount { slot, hash, uses }: UseCount) {
        if let Some(handle) = self.find_value(slot, hash) {
            self.log.set_uses(handle, uses.max(self.log.entry(handle).uses()));
        }
    }

    /// Counts a use that a replica has reported, and returns the entry.
    pub fn count_use(&mut self, slot: Slot, hash: u64) -> Option<EntryRef<'_>> {
        let handle = self.find_value(slot, hash)?;
        self.log.touch(handle);
        Some(self.log.entry(handle))
    }

    pub(super) fn find_value(&self, slot: Slot, hash: u64) -> Option<Handle> {
        let keys = KeyReader { log: &self.log, seeds: self.seeds };
        self.table(slot).find_hash(keys, hash).filter(|it| !self.log.entry(*it).is_tombstone())
    }
}
