//! The history of keys that `WATCH` needs beyond their versions.
//!
//! A version alone misleads in two ways. A missing key can be created and vanish again, by expiry,
//! eviction or a flush. And a *silent write*, which `WATCH` does not count, raises the version.
//!
//! So a primary keeps a *span* for each recently watched key to which that can happen: a sequence
//! of versions with only silent writes between them. Any other write ends the span. Without a span,
//! every write counts, and a missing key may have been any entry that its slot has lost. Forgetting
//! a span can therefore abort a transaction, but cannot hide a change.

use chickadee_base::types::watch::WatchedState;
use chickadee_base::types::{Term, Version};
use hashbrown::HashTable;

use super::digest::db_of;
use super::place::KeyPlace;
use super::shard::Shard;

/// The most spans of a shard. At this number it keeps those of the last half as many watches.
const SPANS_MAX: usize = 448;

#[derive(Clone, Copy, Debug)]
struct Span {
    hash: u64,
    /// The term of the primary, which has seen all writes of the span.
    term: Term,
    is_live: bool,
    first: Version,
    last: Version,
    /// The number of the key's latest watch.
    watch: u64,
}

impl Span {
    /// Returns whether the span extends to a key's stored version. A tombstone may be gone.
    fn ends_at(&self, stored: Version) -> bool {
        stored == self.last || !self.is_live && stored == Version::ZERO
    }
}

/// The spans of a shard.
#[derive(Debug, Default)]
pub(super) struct WatchTable {
    spans: HashTable<Span>,
    watches: u64,
}

/// Moves the database number out of the highest bits of a key hash, which the table compares.
const fn table_hash(key_hash: u64) -> u64 {
    key_hash.rotate_left(u32::BITS)
}

impl WatchTable {
    #[inline(never)]
    fn take(&mut self, hash: u64) -> Option<Span> {
        Some(self.spans.find_entry(table_hash(hash), |span| span.hash == hash).ok()?.remove().0)
    }

    fn put(&mut self, span: Span) {
        if self.spans.len() >= SPANS_MAX {
            self.spans.retain(|span| self.watches - span.watch < SPANS_MAX as u64 / 2);
        }
        self.spans.insert_unique(table_hash(span.hash), span, |span| table_hash(span.hash));
    }
}

impl Shard {
    /// Returns an upper bound of the terms and clocks of the values that a key may have lost.
    pub fn removal_bound(&self, place: &KeyPlace) -> Version {
        self.header(place.slot()).removal_bound(db_of(place.stored()))
    }

    /// Returns the first version of a key's span, given the key's present state.
    pub fn span_start(&self, place: &KeyPlace, state: WatchedState) -> Option<Version> {
        let hash = place.hash();
        let span = self.watches.spans.find(table_hash(hash), |span| span.hash == hash)?;
        let copy = &self.header(place.slot()).copy;
        let is_valid = copy.is_primary()
            && copy.term() == span.term
            && span.is_live == state.is_live
            && span.ends_at(state.version);
        is_valid.then_some(span.first)
    }

    /// Begins or refreshes the span of a key that has not changed since the version `first`.
    pub fn begin_span(&mut self, place: &KeyPlace, state: WatchedState, first: Version) {
        let WatchedState { version: last, is_live, .. } = state;
        let term = self.header(place.slot()).copy.term();
        let hash = place.hash();
        let table = &mut self.watches;
        table.take(hash);
        table.watches += 1;
        table.put(Span { hash, term, is_live, first, last, watch: table.watches });
    }

    /// Records that a silent write has raised a key's version from `before` to `after`.
    pub fn extend_span(&mut self, place: &KeyPlace, before: Version, after: Version) {
        if let Some(span) = self.watches.take(place.hash()).filter(|span| span.ends_at(before)) {
            self.watches.put(Span { last: after, ..span });
        }
    }

    /// Records a write that counts, by the hash of its key. The edit of a collection needs no call,
    /// because its version is outside the span.
    #[inline]
    pub fn end_span(&mut self, hash: u64) {
        if !self.watches.spans.is_empty() {
            self.watches.take(hash);
        }
    }
}
