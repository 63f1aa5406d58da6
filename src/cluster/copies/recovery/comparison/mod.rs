//! Comparison: finds the entries in which this node's copies differ from a peer's.
//!
//! The digests in the slots' headers only select the slots to compare, because they include expired
//! values, which each copy removes in its own time.
//!
//! 1. This node divides its entries into ranges of 32 by their key hashes, and sends a digest of
//!    the live values in each range. One call covers up to 4,096 entries: many small slots, or a
//!    part of a large one.
//! 2. The peer lists all its entries in the ranges whose digests differ.
//!
//! Both nodes read the key and version of each entry in a compared slot, and pass the expired ones
//! to their next sweep.
//!
//! Unless an intent needs it, an expired value counts as a tombstone: it equals a missing entry,
//! but not an older live one. The peer judges expiry by the earlier of the two clocks, so a clock
//! that is ahead cannot hide a value that the peer would serve.
//!
//! If the clocks differ, a repair ignores a value that has expired by either clock. A sync, or the
//! repair of a dirty slot, ignores a replica's value only if it has expired by both, because the
//! replica may have missed its deletion.
//!
//! `ranges` computes the digests, and `reader` reads the store.
//!
//! # Decision: digests of ranges are computed on demand
//!
//! They can then omit expired values, and cost a write nothing. The price: a comparison reads every
//! key of its slot.
//!
//! *Rejected:* a stored Merkle tree, which each write would update, and which changes when a copy
//! removes an expired value. Replicating each expiry, which does not help a node that is away.

mod ranges;
mod reader;

use std::sync::Arc;

use chickadee_base::types::{Db, NodeId, Slot, SlotSet, Version, WallMillis};
use chickadee_peer::wire::comparison::{
    CompareAnswer, CompareRequest, EntrySummary, SlotListing, SlotRanges,
};
use chickadee_peer::wire::message::{ListedEntry, Request, Response};
use chickadee_peer::{CallError, ServerAnswer};
use chickadee_store::Store;
use ranges::covers;
pub(super) use reader::summarize;
use reader::{SummaryReader, read_ranges};

use super::CopyTransfer;
use super::steps::SyncAttempt;
use crate::context::NodeContext;
use crate::limits::{COMPARED_ENTRIES_MAX, COMPARED_SLOTS_MAX};

/// The ranges in which two copies of a slot may differ. Elsewhere they had the same live values.
pub(super) struct Comparison {
    pub(super) slot: Slot,
    /// This node's entries in the ranges, read before the peer's.
    pub(super) ours: Vec<EntrySummary>,
    pub(super) theirs: SlotListing,
    /// The peer's time after it had read its entries.
    pub(super) their_time: WallMillis,
}

impl Comparison {
    fn new(slot: Slot) -> Self {
        let theirs = SlotListing { next: Some(0), ..SlotListing::default() };
        Self { slot, ours: Vec::new(), theirs, their_time: WallMillis(0) }
    }

    /// Adds the peer's answer for a page of this node's entries.
    fn extend(&mut self, ours: &[EntrySummary], page: SlotListing) -> Result<(), CallError> {
        if page.next.is_some() && page.next <= self.theirs.next {
            return Err(CallError::not_understood());
        }
        self.ours.extend(ours.iter().filter(|entry| covers(&page.ranges, entry.hash)));
        let SlotListing { mut ranges, mut entries, .. } = std::mem::take(&mut self.theirs);
        ranges.extend_from_slice(&page.ranges);
        entries.extend_from_slice(&page.entries);
        self.theirs = SlotListing { ranges, entries, ..page };
        Ok(())
    }

    /// Returns whether a hash is in one of the ranges.
    pub(super) fn covers(&self, hash: u64) -> bool {
        covers(&self.theirs.ranges, hash)
    }

    /// Returns the peer's entry with this hash, if it has one in the ranges.
    pub(super) fn their_entry(&self, hash: u64) -> Option<&EntrySummary> {
        let entries = &self.theirs.entries;
        entries.binary_search_by_key(&hash, |entry| entry.hash).ok().map(|at| &entries[at])
    }

    /// Reads this node's entries in the ranges again. Only this list shows what this node lacks:
    /// the peer's may have writes that this node has made since `ours` was read.
    pub(super) async fn reread(&self, context: &NodeContext) -> Vec<EntrySummary> {
        read_ranges(context, self.slot, &self.theirs.ranges).await
    }
}

/// Returns a list in which the values that have expired by `now` count as tombstones.
pub(super) fn listed_at(entries: &[EntrySummary], now: WallMillis) -> Vec<ListedEntry> {
    entries.iter().map(|entry| (entry.hash, entry.version, !entry.is_live(now))).collect()
}

/// Returns whether `floors` include a flush that `others`, which are sorted, lack.
pub(super) fn exceeds(floors: &[(Option<Db>, Version)], others: &[(Option<Db>, Version)]) -> bool {
    let other = |db| others.binary_search_by_key(&db, |(of, _)| *of).ok().map(|at| others[at].1);
    let of_all = other(None);
    floors.iter().any(|(db, floor)| Some(*floor) > of_all.max(other(*db)))
}

/// Groups slots into batches that one call can compare. A large slot is a batch of its own.
pub(super) fn batches(store: &Store, slots: &SlotSet) -> Vec<Vec<Slot>> {
    let mut batches: Vec<Vec<Slot>> = Vec::new();
    let mut total = 0;
    for slot in slots.iter() {
        let shard = store.lock(slot);
        let entries = shard.header(slot).keys() as usize + shard.header(slot).tombstones() as usize;
        total += entries;
        match batches.last_mut() {
            Some(batch) if total < COMPARED_ENTRIES_MAX && batch.len() < COMPARED_SLOTS_MAX => {
                batch.push(slot);
            }
            _ => {
                batches.push(vec![slot]);
                total = entries;
            }
        }
    }
    batches
}

impl CopyTransfer {
    /// Compares one of the [`batches`] with a peer. Returns a result for each slot, in order.
    pub(super) async fn compare(
        &self,
        node: NodeId,
        slots: &[Slot],
    ) -> Result<Vec<Comparison>, CallError> {
        self.compare_pages(node, slots, SyncAttempt::Uncounted).await
    }

    /// Like [`Self::compare`], but each page counts as progress of a sync.
    pub(super) async fn compare_for_sync(
        &self,
        node: NodeId,
        slots: &[Slot],
    ) -> Result<Vec<Comparison>, CallError> {
        let Some(first) = slots.first() else { return Ok(Vec::new()) };
        let attempt = self.recovery.comparison_attempts.begin(&self.context.view(), node, *first);
        self.compare_pages(node, slots, attempt).await
    }

    async fn compare_pages(
        &self,
        node: NodeId,
        slots: &[Slot],
        attempt: SyncAttempt,
    ) -> Result<Vec<Comparison>, CallError> {
        let mut comparisons: Vec<_> = slots.iter().copied().map(Comparison::new).collect();
        while let Some(at) = comparisons.iter().position(|it| it.theirs.next.is_some()) {
            self.compare_page(node, &mut comparisons[at..]).await?;
            self.recovery.steps.record(attempt);
        }
        Ok(comparisons)
    }

    /// Advances the first of the unfinished comparisons, and as many more as fit into one call.
    async fn compare_page(
        &self,
        node: NodeId,
        unfinished: &mut [Comparison],
    ) -> Result<(), CallError> {
        let now = self.context.clock.wall();
        let mut reader = SummaryReader::new(&self.context, COMPARED_ENTRIES_MAX);
        let mut pages = Vec::new();
        let mut slots = Vec::new();
        for Comparison { slot, theirs, .. } in &*unfinished {
            let Some(first) = theirs.next.filter(|_| !reader.is_exhausted()) else { break };
            let page = reader.read(*slot, first..=u64::MAX).await;
            slots.push(SlotRanges { slot: *slot, first, ranges: page.digests(now) });
            pages.push(page);
        }
        let answer = self.ask(node, &Request::Compare(CompareRequest { now, slots })).await?;
        let answer = match Response::decode(&answer) {
            Some(Response::Compared(answer)) if !answer.slots.is_empty() => answer,
            _ => return Err(CallError::not_understood()),
        };
        for ((comparison, page), listing) in unfinished.iter_mut().zip(pages).zip(answer.slots) {
            comparison.their_time = answer.now;
            comparison.extend(&page.entries, listing)?;
        }
        Ok(())
    }

    /// Answers a `Compare` request.
    pub(crate) fn serve_comparison(self: &Arc<Self>, request: CompareRequest) -> ServerAnswer {
        let transfer = Arc::clone(self);
        ServerAnswer::Later(Box::pin(async move {
            let answer = transfer.list_differing(request).await;
            Response::Compared(answer).encode()
        }))
    }

    async fn list_differing(&self, request: CompareRequest) -> CompareAnswer {
        let now = request.now.min(self.context.clock.wall());
        let mut reader = SummaryReader::new(&self.context, 2 * COMPARED_ENTRIES_MAX);
        let mut slots = Vec::new();
        for asked in request.slots.into_iter().take(COMPARED_SLOTS_MAX) {
            let Some(end) = asked.ranges.last().filter(|_| !reader.is_exhausted()) else { break };
            let page = reader.read(asked.slot, asked.first..=end.last).await;
            let listing = page.differing(&asked, now);
            // Read the header last, so that it accounts for each entry that the list lacks.
            let shard = self.context.store.lock(asked.slot);
            let header = shard.header(asked.slot);
            let is_in_sync = header.copy.is_in_sync();
            slots.push(SlotListing {
                term: is_in_sync.then(|| header.copy.term()),
                floors: header.floors().collect(),
                forgotten: header.forgotten,
                ..listing
            });
        }
        CompareAnswer { now: self.context.clock.wall(), slots }
    }
}
