//! Reads the summaries of entries from the store, in short steps.

use std::ops::RangeInclusive;

use chickadee_base::types::Slot;
use chickadee_peer::wire::comparison::EntrySummary;
use chickadee_store::{EntryRef, Shard};

use super::ranges::{EntryPage, covers};
use crate::context::NodeContext;

/// The number of entries that are read under one lock, and between two yields.
const READ_STEP: usize = 1_024;

/// Returns the summary of a stored entry.
pub(crate) fn summarize(shard: &Shard, slot: Slot, hash: u64, entry: EntryRef<'_>) -> EntrySummary {
    EntrySummary {
        hash,
        version: entry.version(),
        is_tombstone: entry.is_tombstone(),
        expires_at: entry.expires_at().filter(|_| !shard.has_intent(slot, entry.key())),
    }
}

/// A reader of a limited number of entries, from one slot or several.
pub(super) struct SummaryReader<'a> {
    context: &'a NodeContext,
    remaining: usize,
    since_yield: usize,
}

impl<'a> SummaryReader<'a> {
    pub(super) const fn new(context: &'a NodeContext, limit: usize) -> Self {
        Self { context, remaining: limit, since_yield: 0 }
    }

    pub(super) const fn is_exhausted(&self) -> bool {
        self.remaining == 0
    }

    /// Reads the entries in a range of hashes, until the limit is reached.
    pub(super) async fn read(&mut self, slot: Slot, hashes: RangeInclusive<u64>) -> EntryPage {
        let (mut from, last) = hashes.into_inner();
        let mut entries = Vec::new();
        loop {
            if self.since_yield >= READ_STEP {
                self.since_yield = 0;
                tokio::task::yield_now().await;
            }
            match self.step(slot, &(from..=last), &mut entries).filter(|next| *next <= last) {
                None => return EntryPage { entries, last },
                Some(next) if self.is_exhausted() => return EntryPage { entries, last: next - 1 },
                Some(next) => from = next,
            }
        }
    }

    /// Appends the next entries, and returns the hash at which to continue.
    fn step(
        &mut self,
        slot: Slot,
        hashes: &RangeInclusive<u64>,
        entries: &mut Vec<EntrySummary>,
    ) -> Option<u64> {
        let before = entries.len();
        let now = self.context.clock.wall();
        let mut shard = self.context.store.lock(slot);
        let limit = self.remaining.min(READ_STEP);
        let next = shard.scan_while(slot, *hashes.start(), limit, &mut |hash, entry| {
            let is_inside = hashes.contains(&hash);
            entries.extend(is_inside.then(|| summarize(&shard, slot, hash, entry)));
            is_inside
        });
        let read = &entries[before..];
        // Once both copies have removed their expired values, the slot's digests are equal again.
        let expired = read.iter().filter(|entry| !entry.is_tombstone && !entry.is_live(now));
        shard.sweep_soon(slot, expired.map(|entry| entry.hash));
        self.remaining = self.remaining.saturating_sub(read.len());
        self.since_yield += read.len();
        next
    }
}

/// Reads all entries in ascending ranges. Ranges that are close together share one step.
pub(super) async fn read_ranges(
    context: &NodeContext,
    slot: Slot,
    ranges: &[(u64, u64)],
) -> Vec<EntrySummary> {
    let mut entries = Vec::new();
    let mut from = 0;
    for &(first, last) in ranges {
        while from <= last {
            let mut reader = SummaryReader::new(context, READ_STEP);
            let mut page = reader.read(slot, from.max(first)..=u64::MAX).await;
            page.entries.retain(|entry| covers(ranges, entry.hash));
            entries.append(&mut page.entries);
            let Some(next) = page.last.checked_add(1) else { return entries };
            from = next;
            tokio::task::yield_now().await;
        }
    }
    entries
}
