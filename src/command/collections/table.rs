//! Reads the tables of a large collection.
//!
//! A table grows with its collection, and a transaction may have only parts of it. So each function
//! asks for no more than the entries that it needs, and ends at a part that is missing.

use std::ops::Range;

use chickadee_base::types::BlocksRef;

/// A block that is an array of entries of `N` bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Table<'a, const N: usize> {
    pub(super) blocks: BlocksRef<'a>,
    pub(super) number: usize,
}

impl<'a, const N: usize> Table<'a, N> {
    #[inline]
    pub(super) fn len(self) -> usize {
        self.blocks.block_len(self.number) / N
    }

    /// Returns consecutive entries that include the one at `index`, and the index of the first.
    #[inline]
    fn around(self, index: usize) -> (usize, &'a [[u8; N]]) {
        let (start, bytes) = self.blocks.part(self.number, index.saturating_mul(N));
        (start / N, bytes.as_chunks().0)
    }

    #[inline]
    pub(super) fn get(self, index: usize) -> Option<[u8; N]> {
        let (first, entries) = self.around(index);
        entries.get(index.checked_sub(first)?).copied()
    }

    /// Iterates over the entries of a range, in slices.
    pub(super) fn slices(self, mut range: Range<usize>) -> impl Iterator<Item = &'a [[u8; N]]> {
        std::iter::from_fn(move || {
            let (first, entries) = self.around(range.clone().next()?);
            let entries = entries.get(range.start.checked_sub(first)?..)?;
            let entries = entries.get(..range.len()).unwrap_or(entries);
            range.start += entries.len();
            (!entries.is_empty()).then_some(entries)
        })
    }

    /// Iterates over all entries in slices, from the last slice to the first.
    pub(super) fn slices_from_end(self) -> impl Iterator<Item = &'a [[u8; N]]> {
        let mut end = self.len();
        std::iter::from_fn(move || {
            let (first, entries) = self.around(end.checked_sub(1)?);
            let entries = entries.get(..end.checked_sub(first).filter(|count| *count > 0)?)?;
            end = first;
            Some(entries)
        })
    }

    /// Like [`slice::partition_point`].
    pub(super) fn partition_point(self, is_before: impl Fn(&[u8; N]) -> bool) -> usize {
        let mut range = 0..self.len();
        while !range.is_empty() {
            let middle = range.start.midpoint(range.end);
            let (first, entries) = self.around(middle);
            let offset = |index: usize| index.wrapping_sub(first);
            if let Some(rest) = entries.get(offset(range.start)..offset(range.end)) {
                return range.start + rest.partition_point(is_before);
            }
            match entries.get(offset(middle)) {
                Some(entry) if is_before(entry) => range.start = middle + 1,
                Some(_) => range.end = middle,
                None => break,
            }
        }
        range.start
    }
}

/// Returns the number of four bytes at an offset of block 0.
#[inline]
pub(super) fn head_number(blocks: BlocksRef<'_>, at: usize) -> Option<usize> {
    let rest = |at: usize| {
        let (start, bytes) = blocks.part(0, at);
        bytes.get(at.checked_sub(start)?..)
    };
    let byte = |nth| rest(at + nth)?.first().copied();
    let bytes = match rest(at)?.first_chunk() {
        Some(bytes) => *bytes,
        None => [byte(0)?, byte(1)?, byte(2)?, byte(3)?],
    };
    Some(u32::from_le_bytes(bytes) as usize)
}
