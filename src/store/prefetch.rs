//! Fetches the memory of several keys together, before their operations run.
//!
//! The way to an entry leads over three places, and each tells where the next one is:
//!
//! ```text
//!   slot ──► bucket of its table ──► entry in a page
//! ```
//!
//! Hardly any of them is in the processor's caches. So each step is made for all keys before the
//! next one begins. The loops are short and do not branch on what they read: only then does the
//! processor wait for many reads at a time.

use std::hint::black_box;

use smallvec::SmallVec;

use crate::limits::{READ_AHEAD_MAX, STORE_SHARDS_MAX};
use crate::types::{CACHE_LINE, Slot};

use super::shard::{Shard, SlotData};
use super::{Store, entry};

/// Lines of an entry that are read before its length is known.
const FIRST_LINES: usize = 3;
/// Bytes of an entry that are read at most. The processor finds the rest of a long one by itself.
const BYTES_MAX: usize = 8 * CACHE_LINE;

/// What the operations on some keys will do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// All of them only read.
    Read,
    /// Some write: they also need the sums of their slots.
    Write,
}

impl Access {
    /// The access of operations of which some write, or none.
    pub const fn of(writes: bool) -> Self {
        if writes { Self::Write } else { Self::Read }
    }
}

/// A key whose shard is locked.
#[derive(Clone, Copy)]
struct Wanted<'s> {
    shard: &'s Shard,
    data: &'s SlotData,
    hash: u64,
}

impl Store {
    /// Reads what operations on some keys will read. The keys are given by slot and hash; the
    /// first [`READ_AHEAD_MAX`] count.
    ///
    /// All locks are taken first, because a lock waits for the reads before it. A lock that another
    /// thread holds is passed over: nothing waits here, so nothing can wait in a circle.
    pub fn warm(&self, keys: impl Iterator<Item = (Slot, u64)>, access: Access) {
        let mut guards = [const { None }; READ_AHEAD_MAX];
        let mut locked: [Option<&Shard>; STORE_SHARDS_MAX] = [None; STORE_SHARDS_MAX];
        let mut wanted: SmallVec<[Wanted<'_>; READ_AHEAD_MAX]> = SmallVec::new();
        for (guard, (slot, hash)) in guards.iter_mut().zip(keys) {
            let index = self.shard_index(slot);
            if locked[index].is_none() {
                *guard = self.shards[index].try_lock().ok();
                locked[index] = guard.as_deref();
            }
            if let Some(shard) = locked[index] {
                wanted.push(Wanted { shard, data: shard.data(slot), hash });
            }
        }
        fetch(&wanted, access);
    }
}

fn fetch(wanted: &[Wanted<'_>], access: Access) {
    read(wanted, |it| it.data.header.warm() ^ it.data.table.warm());
    read(wanted, |it| it.data.table.warm_bucket(it.hash));
    if access == Access::Write {
        read(wanted, |it| it.data.header.warm_sums());
    }
    let mut handles = [None; READ_AHEAD_MAX];
    for (handle, it) in handles.iter_mut().zip(wanted) {
        *handle = it.data.table.probable(it.hash);
    }
    let (mut entries, mut count) = ([&[][..]; READ_AHEAD_MAX], 0);
    for (handle, it) in handles.iter().zip(wanted) {
        if let Some(handle) = handle {
            entries[count] = it.shard.log.bytes_from(*handle);
            count += 1;
        }
    }
    let byte = |bytes: &[u8], at: usize| bytes.get(at).copied().unwrap_or_default();
    read(&entries[..count], |it| {
        (0..FIRST_LINES).fold(0, |all, line| all ^ byte(it, line * CACHE_LINE))
    });
    read(&entries[..count], |it| {
        let last = entry::len(it).min(BYTES_MAX) - 1;
        (FIRST_LINES..=last / CACHE_LINE)
            .fold(byte(it, last), |all, line| all ^ byte(it, line * CACHE_LINE))
    });
}

/// Reads a byte for each of `all`. The bytes mean nothing, but without a use they are not read.
fn read<T>(all: &[T], byte: impl Fn(&T) -> u8) {
    black_box(all.iter().fold(0, |read, one| read ^ byte(one)));
}
