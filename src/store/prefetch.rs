//! Prefetches the memory of several keys together, before their operations run.
//!
//! A lookup makes three dependent memory accesses:
//!
//! ```text
//!   slot ──► bucket of its table ──► entry in a page
//! ```
//!
//! These rarely hit the CPU caches, so each step runs for all keys before the next step begins. The
//! loops are short and do not branch on the loaded data: only then does the CPU overlap many loads.

use std::hint::black_box;

use chickadee_base::limits::READ_AHEAD_MAX;
use chickadee_base::types::{CACHE_LINE, Slot};
use smallvec::SmallVec;

use super::shard::{Shard, SlotData};
use super::{Store, entry};
use crate::limits::STORE_SHARDS_MAX;

/// Cache lines of an entry that are read before its length is known.
const FIRST_LINES: usize = 3;
/// The maximum bytes read of an entry. The hardware prefetcher loads the rest of a long one.
const BYTES_MAX: usize = 8 * CACHE_LINE;

/// The kind of access that a batch of operations makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// All of them only read.
    Read,
    /// Some of them write, and so also need the counts and digests in their slots' headers.
    Write,
}

impl Access {
    /// Returns the access of a batch, given whether any of its operations writes.
    pub const fn of(writes: bool) -> Self {
        if writes { Self::Write } else { Self::Read }
    }
}

/// A key whose shard is locked.
#[derive(Clone, Copy)]
struct LockedKey<'s> {
    shard: &'s Shard,
    data: &'s SlotData,
    hash: u64,
}

impl Store {
    /// Prefetches the memory that operations on `keys` will read. Keys are given by slot and hash;
    /// only the first [`READ_AHEAD_MAX`] are used.
    ///
    /// All locks are taken first, because taking a lock makes the CPU wait for earlier memory
    /// loads. A shard that another thread has locked is skipped, so this cannot deadlock.
    pub fn warm(&self, keys: impl Iterator<Item = (Slot, u64)>, access: Access) {
        let mut guards = [const { None }; READ_AHEAD_MAX];
        let mut locked: [Option<&Shard>; STORE_SHARDS_MAX] = [None; STORE_SHARDS_MAX];
        let mut wanted: SmallVec<[LockedKey<'_>; READ_AHEAD_MAX]> = SmallVec::new();
        for (guard, (slot, hash)) in guards.iter_mut().zip(keys) {
            let index = self.shard_index(slot);
            if locked[index].is_none() {
                *guard = self.shards[index].try_lock().ok();
                locked[index] = guard.as_deref();
            }
            if let Some(shard) = locked[index] {
                wanted.push(LockedKey { shard, data: shard.data(slot), hash });
            }
        }
        fetch(&wanted, access);
    }
}

fn fetch(wanted: &[LockedKey<'_>], access: Access) {
    read(wanted, |it| it.data.header.warm() ^ it.data.table.warm());
    read(wanted, |it| it.data.table.warm_bucket(it.hash));
    if access == Access::Write {
        read(wanted, |it| it.data.header.warm_sums());
    }
    let mut handles = [None; READ_AHEAD_MAX];
    for (handle, it) in handles.iter_mut().zip(wanted) {
        *handle = it.data.table.probable(it.hash);
    }
    let mut entries = [&[][..]; READ_AHEAD_MAX];
    let mut count = 0;
    for (handle, it) in handles.iter().zip(wanted) {
        if let Some(handle) = handle {
            entries[count] = it.shard.log.bytes_from(*handle);
            count += 1;
        }
    }
    fetch_entries(&entries[..count]);
}

/// Prefetches entries. Each slice begins at one.
#[inline]
pub(super) fn fetch_entries(entries: &[&[u8]]) {
    let byte = |bytes: &[u8], at: usize| bytes.get(at).copied().unwrap_or_default();
    read(entries, |it| (0..FIRST_LINES).fold(0, |all, line| all ^ byte(it, line * CACHE_LINE)));
    read(entries, |it| {
        let last = entry::len(it).min(BYTES_MAX) - 1;
        (FIRST_LINES..=last / CACHE_LINE)
            .fold(byte(it, last), |all, line| all ^ byte(it, line * CACHE_LINE))
    });
}

/// Reads a byte for each item. `black_box` keeps the compiler from removing the reads.
fn read<T>(all: &[T], byte: impl Fn(&T) -> u8) {
    black_box(all.iter().fold(0, |read, one| read ^ byte(one)));
}
