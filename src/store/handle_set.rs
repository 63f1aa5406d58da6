//! A hash table of handles that stores each in four bytes for as long as it can.
//!
//! Four bytes address the first 65,536 pages of a shard, or 4 GiB. A table changes to eight bytes
//! when it receives a handle of a later page, so only larger shards pay for them.

use allocator_api2::alloc::System;
use hashbrown::HashTable;

use super::handle::Handle;

/// The C library holds the table, as the budget assumes. An allocator with size classes adds a
/// fifth, and cannot reuse the memory of outgrown tables for larger ones.
pub(super) enum HandleSet {
    Narrow(HashTable<u32, System>),
    Wide(HashTable<u64, System>),
}

/// Evaluates an expression on the table, whichever width it has.
macro_rules! with_table {
    ($set:expr, $table:ident => $body:expr) => {
        match $set {
            HandleSet::Narrow($table) => $body,
            HandleSet::Wide($table) => $body,
        }
    };
}

fn unpack(stored: impl Into<u64>) -> Handle {
    Handle(stored.into())
}

impl HandleSet {
    pub(super) fn with_capacity(capacity: usize) -> Self {
        Self::Narrow(HashTable::with_capacity_in(capacity, System))
    }

    pub(super) fn len(&self) -> usize {
        with_table!(self, table => table.len())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn capacity(&self) -> usize {
        with_table!(self, table => table.capacity())
    }

    pub(super) fn num_buckets(&self) -> usize {
        with_table!(self, table => table.num_buckets())
    }

    pub(super) fn allocation_size(&self) -> usize {
        with_table!(self, table => table.allocation_size())
    }

    pub(super) fn is_occupied(&self, bucket: usize) -> bool {
        with_table!(self, table => table.get_bucket(bucket).is_some())
    }

    /// Iterates over the handles in the order of the buckets.
    pub(super) fn iter(&self) -> impl Iterator<Item = Handle> {
        let (narrow, wide) = match self {
            Self::Narrow(table) => (Some(table.iter()), None),
            Self::Wide(table) => (None, Some(table.iter())),
        };
        let narrow = narrow.unwrap_or_default().copied().map(unpack);
        narrow.chain(wide.unwrap_or_default().copied().map(unpack))
    }

    #[inline]
    pub(super) fn find(&self, hash: u64, matches: impl Fn(Handle) -> bool) -> Option<Handle> {
        with_table!(self, table => table.find(hash, |it| matches(unpack(*it))).copied().map(unpack))
    }

    /// Inserts a handle that is not in the table.
    pub(super) fn insert(&mut self, hash: u64, handle: Handle, hasher: impl Fn(Handle) -> u64) {
        match (&mut *self, u32::try_from(handle.0)) {
            (Self::Narrow(table), Ok(narrow)) => {
                table.insert_unique(hash, narrow, |it| hasher(unpack(*it)));
            }
            (Self::Wide(table), _) => {
                table.insert_unique(hash, handle.0, |it| hasher(unpack(*it)));
            }
            (Self::Narrow(table), Err(_)) => {
                let mut wide = HashTable::with_capacity_in(table.capacity(), System);
                for handle in self.iter().chain([handle]) {
                    wide.insert_unique(hasher(handle), handle.0, |it| hasher(unpack(*it)));
                }
                *self = Self::Wide(wide);
            }
        }
    }

    /// Overwrites a handle. Returns `false` if `old` is absent, or the table is too narrow.
    pub(super) fn replace(&mut self, hash: u64, old: Handle, new: Handle) -> bool {
        fn overwrite<T: TryFrom<u64>>(stored: Option<&mut T>, new: Handle) -> Option<()> {
            *stored? = T::try_from(new.0).ok()?;
            Some(())
        }
        with_table!(self, table => overwrite(table.find_mut(hash, |it| unpack(*it) == old), new))
            .is_some()
    }

    /// Removes a handle that is in the table.
    pub(super) fn remove(&mut self, hash: u64, handle: Handle) {
        with_table!(self, table => {
            let found = table.find_entry(hash, |it| unpack(*it) == handle).ok();
            found.expect("an entry of a page is in its slot's table").remove();
        });
    }

    /// Removes and returns the handles that match.
    pub(super) fn extract(&mut self, matches: impl Fn(Handle) -> bool) -> Vec<Handle> {
        with_table!(self, table => {
            table.extract_if(|it| matches(unpack(*it))).map(unpack).collect()
        })
    }

    pub(super) fn shrink_to(&mut self, capacity: usize, hasher: impl Fn(Handle) -> u64) {
        with_table!(self, table => table.shrink_to(capacity, |it| hasher(unpack(*it))));
    }
}
