//! Chooses a key at random. Shards, slots and the parts of a table are weighted by their sizes, so
//! a key under a popular hash tag is as likely as one that has a slot to itself.

use chickadee_base::types::{Db, Slot};

use super::digest::hashes_of;
use super::{EntryRef, Shard, Store};

/// The entries of a slot that are tried at random, before a part of its table is searched.
const PROBES: usize = 8;

/// Returns whether `rank` lies within the next `count` items. If not, skips them.
fn is_within(rank: &mut u64, count: u64) -> bool {
    rank.checked_sub(count).map(|rest| *rank = rest).is_none()
}

impl Store {
    /// Returns the slot of the key with this rank among those of [`Self::count_primary_keys`].
    pub fn slot_of_rank(&self, db: Db, mut rank: u64) -> Option<Slot> {
        let mut shards = (0..self.shards()).map(|index| self.lock_shard(index));
        let shard = shards.find(|shard| is_within(&mut rank, shard.tally.keys_in(db)))?;
        let mut primary = shard.headers().filter(|(_, header)| header.is_tallied);
        let (slot, _) = primary.find(|(_, it)| is_within(&mut rank, it.keys_in(db).into()))?;
        Some(slot)
    }
}

impl Shard {
    /// Returns a random entry of a database that `accepts` accepts. May fail if there are few such
    /// entries. `below` returns a random number below its argument.
    pub fn random_entry(
        &self,
        slot: Slot,
        db: Db,
        below: &dyn Fn(u64) -> u64,
        accepts: &dyn Fn(EntryRef<'_>) -> bool,
    ) -> Option<EntryRef<'_>> {
        let table = self.table(slot);
        let (first, last) = hashes_of(db);
        let parts = table.parts().get(table.part_index(first)..=table.part_index(last))?;
        let total: u64 = parts.iter().map(|part| part.len() as u64).sum();
        let choose = || {
            let mut rank = below(total.max(1));
            let part = parts.iter().find(|part| is_within(&mut rank, part.len() as u64))?;
            Some((part, usize::try_from(rank).ok()?))
        };
        let accepted = |handle| {
            let entry = self.log.entry(handle);
            (entry.key().first() == Some(&db.get()) && accepts(entry)).then_some(entry)
        };
        let probe = |_| choose().and_then(|(part, rank)| accepted(part.handles().nth(rank)?));
        (0..PROBES).find_map(probe).or_else(|| {
            let entries: Vec<_> = choose()?.0.handles().filter_map(accepted).collect();
            entries.get(usize::try_from(below(entries.len().max(1) as u64)).ok()?).copied()
        })
    }
}
