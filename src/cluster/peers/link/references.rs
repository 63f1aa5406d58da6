//! Finds the values of a request in the encoded write batch of its writes.
//!
//! The search compares bytes, so it needs to know neither the command nor the type's format.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Mutex;

use chickadee_base::types::NodeId;
use chickadee_peer::wire::abridged::{Reference, ValueSource};
use chickadee_system::runtime::tasks::lock;
use memchr::memmem;
use smallvec::{SmallVec, smallvec};

use crate::limits::REFERENCED_VALUE_MIN;

/// The number of origins that a link remembers. A peer uses one for each thread, and one more.
const ORIGINS_MAX: usize = 512;
/// The length of the prefix by which the possible places of a value are found.
const PREFIX_LEN: usize = 16;
/// The number of bytes that are compared at a time, and the least cost of a step of the search.
const STEP_LEN: usize = 512;
/// The bytes that a search may read, as a multiple of its write batch's size. It holds a shard
/// lock.
const PASSES_MAX: usize = 16;

/// The origins of the latest requests with long values that a peer has sent, newest first.
#[derive(Debug, Default)]
pub(crate) struct Origins(Mutex<VecDeque<u64>>);

impl Origins {
    pub(crate) fn insert(&self, origin: u64) {
        let mut origins = lock(&self.0);
        if !origins.contains(&origin) {
            origins.truncate(ORIGINS_MAX - 1);
            origins.push_front(origin);
        }
    }

    pub(crate) fn contains(&self, origin: u64) -> bool {
        lock(&self.0).contains(&origin)
    }
}

/// The values of a write batch that need not be sent to some of its receivers.
#[derive(Debug)]
pub(crate) struct WriteBatchReferences {
    /// The receiver that has the values; `None` for all.
    pub(crate) holder: Option<NodeId>,
    /// The references, with ascending offsets in the write batch.
    pub(crate) list: SmallVec<[Reference; 1]>,
}

/// Iterates over the values that are worth a reference, with their positions among all.
pub(crate) fn long_values<'v>(
    values: impl Iterator<Item = &'v [u8]>,
) -> impl Iterator<Item = (usize, &'v [u8])> {
    values.enumerate().filter(|(_, value)| value.len() >= REFERENCED_VALUE_MIN)
}

/// Returns a reference for each long value of `source` that is found in `items`.
pub(crate) fn locate<'v>(
    items: &[u8],
    source: ValueSource,
    values: impl Iterator<Item = &'v [u8]>,
) -> SmallVec<[Reference; 1]> {
    let mut references = SmallVec::<[Reference; 1]>::new();
    let whole = 0..items.len();
    let mut unmatched: SmallVec<[Range<usize>; 2]> = smallvec![whole];
    let mut budget = items.len().saturating_mul(PASSES_MAX);
    for (position, value) in long_values(values) {
        // A value usually follows the previous one, which is in the last range.
        let found = unmatched.iter().enumerate().rev().find_map(|(index, range)| {
            Some((index, range.start + find(&items[range.clone()], value, &mut budget)?))
        });
        if let Some((index, offset)) = found {
            let range = unmatched.swap_remove(index);
            let sides = [range.start..offset, offset + value.len()..range.end];
            unmatched.extend(sides.into_iter().filter(|it| it.len() >= REFERENCED_VALUE_MIN));
            references.push(Reference { source, position, offset, length: value.len() });
        } else if budget == 0 {
            break;
        }
    }
    references.sort_unstable_by_key(|reference| reference.offset);
    references
}

/// Returns the offset of `value` in `bytes`, and subtracts the bytes that it reads from `budget`.
/// A search for the whole value would first analyze it, which costs more than sending it.
fn find(bytes: &[u8], value: &[u8], budget: &mut usize) -> Option<usize> {
    *budget = budget.saturating_sub(PREFIX_LEN);
    let starts = &bytes[..bytes.len().checked_sub(value.len())? + PREFIX_LEN];
    let prefix = memmem::Finder::new(&value[..PREFIX_LEN]);
    let mut from = 0;
    while *budget > 0 {
        let distance = prefix.find(&starts[from..]);
        *budget = budget.saturating_sub(distance.unwrap_or(starts.len() - from));
        let offset = from + distance?;
        let mut steps = bytes[offset..][..value.len()].chunks(STEP_LEN).zip(value.chunks(STEP_LEN));
        let Some(equal) = steps.position(|(stored, sent)| stored != sent) else {
            return Some(offset);
        };
        *budget = budget.saturating_sub((equal + 1) * STEP_LEN);
        from = offset + 1;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn places(items: &str, values: &[&str]) -> Vec<(usize, usize)> {
        let source = ValueSource::Operation { series: 1, number: 2, index: 3 };
        let found = locate(items.as_bytes(), source, values.iter().copied().map(str::as_bytes));
        found.iter().map(|it| (it.position, it.offset)).collect()
    }

    #[test]
    fn values_with_a_common_start_are_found_in_any_order() {
        let [one, two, absent] = &[1, 2, 3].map(|it| format!("<!DOCTYPE html>{it:1985}"));
        let items = format!("key{two}..{one}{one}.");
        assert_eq!(places(&items, &["key", absent, one, two, one]), [(3, 3), (2, 2005), (4, 4005)]);
    }

    #[test]
    fn the_search_gives_up_only_on_long_repetitions() {
        let value = format!("{:02000}", 1);
        assert_eq!(places(&format!("000{value}"), &[&value]), [(0, 3)]);
        assert_eq!(places(&format!("{:050000}", 1), &[&value]), []);
    }
}
