//! Divides a slot's entries into ranges of key hashes, and finds the ranges that differ.

use chickadee_base::types::WallMillis;
use chickadee_peer::wire::comparison::{EntrySummary, RangeDigest, SlotListing, SlotRanges};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::limits::COMPARED_RANGE_ENTRIES;

/// Consecutive entries of a slot, in the order of their hashes.
pub(super) struct EntryPage {
    pub(super) entries: Vec<EntrySummary>,
    /// The hash up to which no entry is missing.
    pub(super) last: u64,
}

impl EntryPage {
    /// Returns ranges that cover the page: at least one.
    pub(super) fn digests(&self, now: WallMillis) -> Vec<RangeDigest> {
        let mut ranges = Vec::new();
        let mut rest = &self.entries[..];
        loop {
            let last = rest.get(COMPARED_RANGE_ENTRIES - 1).map_or(self.last, |entry| entry.hash);
            ranges.push(RangeDigest { last, digest: digest(take_through(&mut rest, last), now) });
            if last == self.last {
                return ranges;
            }
        }
    }

    /// Lists the ranges of another copy that differ from this page, as far as the page reaches.
    pub(super) fn differing(&self, other: &SlotRanges, now: WallMillis) -> SlotListing {
        let mut listing = SlotListing { next: Some(other.first), ..SlotListing::default() };
        let mut rest = &self.entries[..];
        for range in &other.ranges {
            let last = range.last.min(self.last);
            let Some(first) = listing.next.filter(|first| *first <= last) else { break };
            let entries = take_through(&mut rest, last);
            if last < range.last || digest(entries, now) != range.digest {
                listing.ranges.push((first, last));
                listing.entries.extend_from_slice(entries);
            }
            listing.next = last.checked_add(1);
        }
        listing
    }
}

/// Returns whether a hash is in one of these ascending, inclusive ranges.
pub(super) fn covers(ranges: &[(u64, u64)], hash: u64) -> bool {
    let at = ranges.partition_point(|(_, last)| *last < hash);
    ranges.get(at).is_some_and(|(first, _)| *first <= hash)
}

/// Splits off the entries whose hashes are at most `last`.
fn take_through<'a>(entries: &mut &'a [EntrySummary], last: u64) -> &'a [EntrySummary] {
    let (taken, rest) = entries.split_at(entries.partition_point(|entry| entry.hash <= last));
    *entries = rest;
    taken
}

/// Returns the digest of the live values. Nodes of all releases must compute it alike.
fn digest(entries: &[EntrySummary], now: WallMillis) -> u64 {
    entries.iter().filter(|entry| entry.is_live(now)).fold(0, |digest, entry| {
        let mut bytes = [0; 20];
        bytes[..8].copy_from_slice(&entry.hash.to_le_bytes());
        bytes[8..].copy_from_slice(&entry.version.to_bytes());
        digest ^ xxh3_64_with_seed(&bytes, 0)
    })
}

#[cfg(test)]
mod tests {
    use chickadee_base::golden::Golden;
    use chickadee_base::types::{Slot, Version};

    use super::*;

    const NOW: WallMillis = WallMillis(100);

    fn page(count: u64, last: u64) -> EntryPage {
        let version = Version::ZERO;
        let entry = |hash| EntrySummary { hash, version, is_tombstone: false, expires_at: None };
        EntryPage { entries: (0..count).map(entry).collect(), last }
    }

    fn compare(ours: &EntryPage, theirs: &EntryPage) -> SlotListing {
        theirs.differing(&SlotRanges { slot: Slot::LAST, first: 0, ranges: ours.digests(NOW) }, NOW)
    }

    #[test]
    fn the_digest_of_a_range_stays() {
        let mut entries = page(2, u64::MAX).entries;
        entries[1].version = Version { term: 2, clock: 3, origin: 4 };
        let mut golden = Golden::open("comparison");
        golden.check("digest", &digest(&entries, NOW).to_be_bytes());
        golden.finish();
    }

    #[test]
    fn an_expired_value_equals_a_missing_one_but_not_an_older_one() {
        let mut ours = page(100, u64::MAX);
        let mut theirs = page(100, u64::MAX);
        ours.entries[40].expires_at = Some(WallMillis(99));
        let listing = compare(&ours, &theirs);
        assert_eq!((listing.ranges, listing.entries.len()), (vec![(32, 63)], 32));
        theirs.entries.remove(40);
        assert_eq!(compare(&ours, &theirs), SlotListing::default());
    }

    #[test]
    fn a_comparison_resumes_where_the_shorter_page_ends() {
        let listing = compare(&page(100, u64::MAX), &page(41, 40));
        assert_eq!((listing.ranges, listing.next), (vec![(32, 40)], Some(41)));
        let listing = compare(&page(41, 40), &page(100, u64::MAX));
        assert_eq!((listing.ranges, listing.next), (vec![], Some(41)));
        let listing = compare(&page(0, u64::MAX), &page(3, u64::MAX));
        assert_eq!((listing.ranges, listing.next), (vec![(0, u64::MAX)], None));
    }
}
