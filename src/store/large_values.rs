//! Outside values: large values and values with long keys, which are stored outside the pages (the
//! buffers that hold a shard's entries). Each is charged to the memory budget at its allocated
//! size, and its entry refers to it by number. A contiguous value is one *extent*, a range of bytes
//! from the slab allocator; a large collection has several extents ([`super::blocks`]).
//!
//! The extent of a contiguous value, with sizes in bytes:
//!
//! ```text
//!   key length (4) │ value length (4) │ value │ unused space │ key
//! ```
//!
//! The key ends with the extent, so that it can change without moving the value.
//!
//! A value above an eighth of a page (8 KiB if `memory.limit` is at least 512 MiB) is rounded up to
//! a multiple of 32 bytes, and above 2 MiB of 4 KiB. A large string grows by at least 3 %, and that
//! spare capacity counts as used.
//!
//! A reader may *borrow* a contiguous value beyond the shard's lock. If the value changes or moves
//! meanwhile, the store goes on with a copy, and the last borrower frees the old extent.

use std::sync::Arc;

use bytes::Bytes;
use chickadee_base::types::{Blocks, BlocksMut, BlocksRef, BodyRef, RecordRef};

use super::arrival::Arrival;
use super::blocks::{self, Collection, CollectionEditor};
use super::slabs::{Extent, SlabPool, extent_len};

/// Bytes of each of the two length fields.
const LENGTH_LEN: usize = 4;
/// Bytes before key and value.
const HEAD_LEN: usize = 2 * LENGTH_LEN;
/// An extent grows by at least 1/N, so that a series of appends takes linear time.
const GROWTH_DIVISOR: usize = 32;
/// The unused bytes of a new extent of at least `SPARE_FROM` bytes, for a longer key.
const KEY_SPARE: usize = 256;
const SPARE_FROM: usize = 64 * 1024;

/// A borrowed outside value with its key.
#[derive(Clone, Copy, Debug)]
pub(super) enum OutsideRef<'a> {
    /// The key and the value, in one extent.
    Whole(&'a Extent),
    /// A collection of several blocks.
    Blocks(&'a Collection),
}

/// The owned memory of an outside value.
#[derive(Debug)]
pub(super) enum OutsideValue {
    Whole(Extent),
    Blocks(Box<Collection>),
    /// A contiguous value that has been borrowed. It is read-only.
    Lent(Arc<LentExtent>),
}

/// An extent that returns to its pool when it is dropped.
#[derive(Debug)]
pub(super) struct LentExtent {
    extent: Extent,
    pool: Arc<SlabPool>,
}

impl Drop for LentExtent {
    fn drop(&mut self) {
        self.pool.deallocate(std::mem::take(&mut self.extent));
    }
}

/// A borrower's share of a value.
struct Loan(Arc<LentExtent>);

impl AsRef<[u8]> for Loan {
    fn as_ref(&self) -> &[u8] {
        parts(&self.0.extent).1
    }
}

impl<'a> OutsideRef<'a> {
    /// Returns the key and the value.
    pub(super) fn parts(self) -> (&'a [u8], BlocksRef<'a>) {
        match self {
            Self::Whole(extent) => {
                let (key, value) = parts(extent);
                (key, BlocksRef::One(value))
            }
            Self::Blocks(collection) => (collection.key(), BlocksRef::Kept(collection)),
        }
    }

    /// Returns the length of the value in bytes.
    pub(super) fn value_len(self) -> usize {
        match self {
            Self::Whole(extent) => parts(extent).1.len(),
            Self::Blocks(collection) => collection.bytes(),
        }
    }

    /// Returns the bytes charged for the value.
    pub(super) fn charged(self) -> usize {
        match self {
            Self::Whole(extent) => charged_extent(extent.len()),
            Self::Blocks(collection) => collection.charged() + LIST_OVERHEAD,
        }
    }
}

impl Default for OutsideValue {
    fn default() -> Self {
        Self::Whole(Extent::default())
    }
}

impl OutsideValue {
    pub(super) fn view(&self) -> OutsideRef<'_> {
        match self {
            Self::Whole(extent) => OutsideRef::Whole(extent),
            Self::Blocks(collection) => OutsideRef::Blocks(collection),
            Self::Lent(lent) => OutsideRef::Whole(&lent.extent),
        }
    }

    /// Returns the bytes charged for the value.
    pub(super) fn charged(&self) -> usize {
        self.view().charged()
    }

    /// Makes a lent value writable again. It is copied if it still has a borrower.
    fn reclaim(&mut self) {
        let Self::Lent(lent) = self else { return };
        let extent = match Arc::get_mut(lent) {
            Some(LentExtent { extent, .. }) => std::mem::take(extent),
            None => lent.pool.duplicate(&lent.extent),
        };
        *self = Self::Whole(extent);
    }

    /// Returns the extent of a contiguous value for a change, or else the collection.
    fn writable(&mut self) -> Result<&mut Extent, &mut Collection> {
        self.reclaim();
        match self {
            Self::Whole(extent) => Ok(extent),
            Self::Blocks(collection) => Err(collection),
            Self::Lent(_) => unreachable!("BUG: a value is still lent after it was reclaimed"),
        }
    }

    /// Replaces the key. The value is copied only if its extent cannot hold the new key.
    pub(super) fn set_key(&mut self, pool: &SlabPool, key: &[u8]) {
        let extent = match self.writable() {
            Ok(extent) => extent,
            Err(collection) => return collection.set_key(key),
        };
        let (_, value) = parts(extent);
        let needed = HEAD_LEN + value.len() + key.len();
        if needed <= extent.len() {
            return write_key(extent, key);
        }
        let longer = filled(pool.allocate(with_spare(needed)), (key, value));
        pool.deallocate(std::mem::replace(extent, longer));
    }
}

/// Bytes of bookkeeping per value in [`OutsideValues`].
const LIST_OVERHEAD: usize = size_of::<OutsideValue>() + size_of::<u32>();

/// Returns the bytes charged for storing a record outside.
pub(super) fn charged_for(record: &RecordRef<'_>) -> usize {
    match (record.body.whole(), record.body) {
        (None, BodyRef::Collection(_, blocks)) => {
            blocks::charged(record.key.len(), blocks) + LIST_OVERHEAD
        }
        (whole, _) => charged(record.key.len(), whole.map_or(0, <[u8]>::len)),
    }
}

/// Returns the bytes charged for a contiguous value: its extent and its bookkeeping.
const fn charged(key: usize, value: usize) -> usize {
    charged_extent(extent_len(with_spare(HEAD_LEN + key + value)))
}

/// Returns the bytes to allocate for contents of this length.
const fn with_spare(length: usize) -> usize {
    if length < SPARE_FROM { length } else { length + KEY_SPARE }
}

/// Returns the bytes charged for an extent of this length.
pub(super) const fn charged_extent(length: usize) -> usize {
    length + LIST_OVERHEAD
}

fn length_bytes(length: usize) -> [u8; LENGTH_LEN] {
    u32::try_from(length).unwrap_or(u32::MAX).to_le_bytes()
}

/// Returns the key and the value stored in an extent.
pub(super) fn parts(extent: &Extent) -> (&[u8], &[u8]) {
    let (head, rest) = extent.split_at(HEAD_LEN);
    let length = |at: usize| {
        let mut bytes = [0; LENGTH_LEN];
        bytes.copy_from_slice(&head[at..at + LENGTH_LEN]);
        u32::from_le_bytes(bytes) as usize
    };
    let (rest, key) = rest.split_at(rest.len() - length(0));
    (key, &rest[..length(LENGTH_LEN)])
}

/// Copies the key and the value of a record into a new extent.
pub(super) fn copy_to_extent(pool: &SlabPool, record: &RecordRef<'_>) -> Extent {
    let value = record.body.whole().unwrap_or_default();
    let extent = pool.allocate(with_spare(HEAD_LEN + record.key.len() + value.len()));
    filled(extent, (record.key, value))
}

/// Writes a key and a value into an extent.
fn filled(mut extent: Extent, (key, value): (&[u8], &[u8])) -> Extent {
    extent[LENGTH_LEN..HEAD_LEN].copy_from_slice(&length_bytes(value.len()));
    extent[HEAD_LEN..][..value.len()].copy_from_slice(value);
    write_key(&mut extent, key);
    extent
}

fn write_key(extent: &mut Extent, key: &[u8]) {
    extent[..LENGTH_LEN].copy_from_slice(&length_bytes(key.len()));
    let start = extent.len() - key.len();
    extent[start..].copy_from_slice(key);
}

/// Returns the length of the extent that replaces one of `current` bytes, to hold `needed` bytes.
fn grown_len(current: usize, needed: usize) -> usize {
    if needed <= current {
        return current;
    }
    extent_len(with_spare(needed).max(current + current / GROWTH_DIVISOR))
}

/// Returns the bytes charged for a string after an [`edit`] that gives it `length` bytes. `outside`
/// is its memory, unless it is still in a page.
pub(super) fn charged_after_edit(
    record: &RecordRef<'_>,
    outside: Option<OutsideRef<'_>>,
    length: usize,
) -> usize {
    let current = outside.map_or_else(|| charged_for(record), OutsideRef::charged) - LIST_OVERHEAD;
    charged_extent(grown_len(current, HEAD_LEN + record.key.len() + length))
}

/// Sets the length of a value to `length` bytes, and writes `part` at offset `at`. If `part` is not
/// empty, any gap between the value's old end and `at` is filled with zeros. Returns the value's
/// extent, which is a new one if `extent` was too short.
pub(super) fn edit(
    pool: &SlabPool,
    mut extent: Extent,
    length: usize,
    at: usize,
    part: &[u8],
) -> Extent {
    let (key, value) = parts(&extent);
    let start = HEAD_LEN;
    let end = start + value.len();
    let needed = HEAD_LEN + length + key.len();
    let mut is_new = false;
    if needed > extent.len() {
        let longer = filled(pool.allocate(grown_len(extent.len(), needed)), (key, value));
        is_new = longer.is_zeroed();
        pool.deallocate(std::mem::replace(&mut extent, longer));
    }
    if !part.is_empty() {
        if !is_new {
            extent[end..].get_mut(..(start + at).saturating_sub(end)).unwrap_or_default().fill(0);
        }
        extent[start + at..start + at + part.len()].copy_from_slice(part);
    }
    extent[LENGTH_LEN..HEAD_LEN].copy_from_slice(&length_bytes(length));
    extent
}

/// The outside values of a shard.
#[derive(Debug)]
pub(super) struct OutsideValues {
    pool: Arc<SlabPool>,
    values: Vec<OutsideValue>,
    /// Numbers that are not in use.
    vacant: Vec<u32>,
    /// Removed collections, whose blocks are freed a few at a time.
    freeing: Vec<Collection>,
    /// The values that are still arriving in parts and have no entry yet.
    pub(super) arrivals: Vec<Arrival>,
    bytes: usize,
    /// The bytes charged for the largest value, and that value's number; `None` if it must be
    /// recomputed.
    largest: Option<(usize, u32)>,
}

impl OutsideValues {
    pub(super) const fn new(pool: Arc<SlabPool>) -> Self {
        Self {
            pool,
            values: Vec::new(),
            vacant: Vec::new(),
            freeing: Vec::new(),
            arrivals: Vec::new(),
            bytes: 0,
            largest: None,
        }
    }

    /// Returns the bytes charged for the largest value, and its key; `None` if there are no values.
    pub(super) fn largest(&mut self) -> Option<(usize, &[u8])> {
        if self.largest.is_none() {
            let charged = self.values.iter().map(OutsideValue::charged).zip(0..);
            self.largest = charged.max().filter(|_| self.values.len() > self.vacant.len());
        }
        let (bytes, number) = self.largest?;
        Some((bytes, self.key(number)))
    }

    /// Returns a bound that all value numbers are below. Some numbers below it may be vacant.
    pub(super) fn numbers(&self) -> u32 {
        u32::try_from(self.values.len()).unwrap_or(u32::MAX)
    }

    /// Returns the bytes charged for the value with this number; `None` if the number is vacant.
    pub(super) fn charged_at(&self, number: u32) -> Option<usize> {
        match self.values.get(number as usize)? {
            OutsideValue::Whole(extent) if extent.is_empty() => None,
            value => Some(value.charged()),
        }
    }

    /// Returns the bytes charged for all values.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Copies the key and the value of a record, and returns the new value's number.
    pub(super) fn add(&mut self, record: &RecordRef<'_>) -> u32 {
        let kept = match (record.body.whole(), record.body) {
            (None, BodyRef::Collection(_, blocks)) => {
                OutsideValue::Blocks(Collection::new(&self.pool, record.key, blocks).into())
            }
            _ => OutsideValue::Whole(copy_to_extent(&self.pool, record)),
        };
        self.put(kept)
    }

    /// Copies a contiguous record over the value with this number, whose extent must fit it.
    pub(super) fn refill(&mut self, number: u32, record: &RecordRef<'_>) {
        let Ok(extent) = self.values[number as usize].writable() else {
            unreachable!("BUG: a collection of several blocks was overwritten in place");
        };
        let value = record.body.whole().unwrap_or_default();
        *extent = filled(std::mem::take(extent), (record.key, value));
    }

    /// Takes ownership of a value, and returns its number.
    pub(super) fn put(&mut self, kept: OutsideValue) -> u32 {
        let charged = kept.charged();
        self.bytes += charged;
        let number = self.vacant.pop().unwrap_or_else(|| {
            self.values.push(OutsideValue::default());
            u32::try_from(self.values.len() - 1).unwrap_or(u32::MAX)
        });
        if self.largest.is_some_and(|(largest, _)| charged > largest) {
            self.largest = Some((charged, number));
        }
        self.values[number as usize] = kept;
        number
    }

    /// Returns the value with this number.
    pub(super) fn get(&self, number: u32) -> OutsideRef<'_> {
        self.values[number as usize].view()
    }

    /// Lends the value with this number; `None` if it is not contiguous.
    pub(super) fn lend(&mut self, number: u32) -> Option<Bytes> {
        let value = &mut self.values[number as usize];
        let lent = match value {
            OutsideValue::Whole(extent) => {
                let extent = std::mem::take(extent);
                Arc::new(LentExtent { extent, pool: Arc::clone(&self.pool) })
            }
            OutsideValue::Blocks(_) => return None,
            OutsideValue::Lent(lent) => Arc::clone(lent),
        };
        *value = OutsideValue::Lent(Arc::clone(&lent));
        Some(Bytes::from_owner(Loan(lent)))
    }

    /// Returns the key of the value with this number.
    #[inline(never)]
    pub(super) fn key(&self, number: u32) -> &[u8] {
        self.get(number).parts().0
    }

    /// Calls `change` on the collection with this number, and returns its result. Returns `false`
    /// if the value is not a multi-block collection.
    pub(super) fn change(
        &mut self,
        number: u32,
        change: &mut dyn FnMut(&mut dyn BlocksMut) -> bool,
    ) -> bool {
        let OutsideValue::Blocks(collection) = &mut self.values[number as usize] else {
            return false;
        };
        let before = collection.charged() + LIST_OVERHEAD;
        let is_changed = change(&mut CollectionEditor { pool: &self.pool, collection });
        let after = collection.charged() + LIST_OVERHEAD;
        self.bytes = self.bytes + after - before;
        match self.largest {
            Some((largest, _)) if after >= largest => self.largest = Some((after, number)),
            Some((_, of)) if of == number => self.largest = None,
            Some(_) | None => {}
        }
        is_changed
    }

    /// Removes a value. The caller must free it or store it again.
    pub(super) fn take(&mut self, number: u32) -> OutsideValue {
        let mut kept = std::mem::take(&mut self.values[number as usize]);
        kept.reclaim();
        self.bytes -= kept.charged();
        self.vacant.push(number);
        self.largest.take_if(|(_, largest)| *largest == number);
        kept
    }

    /// Frees a removed value. The blocks of a collection are freed later, by
    /// [`OutsideValues::free`].
    pub(super) fn deallocate(&mut self, kept: OutsideValue) {
        match kept {
            OutsideValue::Whole(extent) => self.pool.deallocate(extent),
            OutsideValue::Lent(lent) => drop(lent),
            OutsideValue::Blocks(collection) => {
                self.bytes += collection.charged();
                self.freeing.push(*collection);
            }
        }
    }

    /// Returns whether collections wait to be freed.
    pub(super) const fn is_freeing(&self) -> bool {
        !self.freeing.is_empty()
    }

    /// Frees up to `blocks` blocks of one removed collection. Returns `false` if no collection
    /// waits to be freed.
    pub(super) fn free(&mut self, blocks: usize) -> bool {
        let Some(collection) = self.freeing.last_mut() else { return false };
        let before = collection.charged();
        let extents = std::iter::from_fn(|| collection.pop_extent()).take(blocks);
        let freed = extents.map(|extent| self.pool.deallocate(extent)).count();
        self.bytes -= before - collection.charged();
        if freed < blocks {
            self.bytes -= collection.charged();
            self.freeing.pop();
        }
        true
    }

    /// Iterates over the extents of all values, so that the caller can move them to another slab.
    pub(super) fn extents_mut(&mut self) -> impl Iterator<Item = &mut Extent> {
        self.values.iter_mut().flat_map(|kept| {
            let (whole, collection) = match kept.writable() {
                Ok(extent) => (Some(extent), None),
                Err(collection) => (None, Some(collection.extents_mut())),
            };
            whole.into_iter().chain(collection.into_iter().flatten())
        })
    }

    /// Returns the number of values that have an entry.
    #[cfg(test)]
    pub(super) const fn count(&self) -> usize {
        self.values.len() - self.vacant.len() - self.arrivals.len()
    }

    /// Returns all extents, for the caller to free in steps.
    pub(super) fn into_extents(self) -> Vec<Extent> {
        let going = self.freeing.into_iter().map(|gone| OutsideValue::Blocks(gone.into()));
        let all = self.values.into_iter().chain(going);
        let extents = all.flat_map(|kept| match kept {
            OutsideValue::Whole(extent) => vec![extent],
            OutsideValue::Lent(_) => Vec::new(),
            OutsideValue::Blocks(mut collection) => {
                std::iter::from_fn(|| collection.pop_extent()).collect()
            }
        });
        extents.filter(|extent| !extent.is_empty()).collect()
    }
}
