//! Frees the unused memory of a shard whose data has shrunk, as after a join or a mass deletion.
//!
//! Removed entries leave *dead* bytes in a shard's pages. *Cleaning* a page moves its live entries
//! elsewhere, so that the page can be freed. Under steady writes, a quarter of a shard may be dead,
//! because cleaning fuller pages would copy too much for each write. But a shard that has lost an
//! eighth of its data is compacted once, as soon as it has stopped shrinking. Afterwards, pages are
//! moved out of sparsely used slabs (the large allocations that hold them), so that those can be
//! freed too.
//!
//! # Decision: a shard is compacted when it has stopped shrinking
//!
//! The price: the remaining entries are copied, and the memory falls only some seconds after the
//! data.
//!
//! *Rejected:* always allowing less dead space, which copies several entries for each write.

use super::shard::Shard;

/// A shard has shrunk if it has lost 1/N of its highest size.
const SHRUNK_DIVISOR: usize = 8;
/// A shard has stopped shrinking if it lost less than 1/N of its size between two *reviews*: calls
/// of `Shard::review_size`.
const SETTLED_DIVISOR: usize = 64;

/// The recent sizes of a shard's live data, and the progress of its compaction.
#[derive(Debug, Default)]
pub(super) struct Shrinkage {
    /// The highest size in bytes since the last compaction.
    peak: usize,
    /// The size in bytes at the last review.
    last: usize,
    /// The number of pages that the compaction may still clean. Without this bound, steady writes
    /// could keep it running.
    pages_left: usize,
}

impl Shrinkage {
    /// Records the current size, and returns whether a compaction is due.
    fn record(&mut self, size: usize) -> bool {
        let has_shrunk = size < self.peak - self.peak / SHRUNK_DIVISOR;
        let has_settled = size >= self.last - self.last / SETTLED_DIVISOR;
        let is_due = has_shrunk && has_settled;
        self.peak = if is_due { size } else { self.peak.max(size) };
        self.last = size;
        is_due
    }

    pub(super) const fn is_compacting(&self) -> bool {
        self.pages_left > 0
    }

    /// Counts a page that is being cleaned, or ends the compaction if no page to clean was found.
    /// Returns whether this call ended a compaction, in either way.
    pub(super) const fn count_page(&mut self, is_found: bool) -> bool {
        let was_compacting = self.is_compacting();
        self.pages_left = if is_found { self.pages_left.saturating_sub(1) } else { 0 };
        was_compacting && !self.is_compacting()
    }
}

impl Shard {
    /// Frees the open pages (those to which entries are appended) that have no live entries. If the
    /// data has shrunk, it also starts a compaction, which [`Shard::tidy`] carries out. Call it
    /// every few seconds.
    pub fn review_size(&mut self) {
        if self.shrinkage.record(self.log.bytes() - self.log.dead()) {
            self.shrinkage.pages_left = self.log.pages_in_use().max(1);
            self.ghost.clear_if_oversized(self.entry_count);
        }
        self.log.free_empty_open_pages();
        self.charge();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn due_at(sizes: &[usize]) -> Vec<usize> {
        let mut shrinkage = Shrinkage::default();
        (0..sizes.len()).filter(|index| shrinkage.record(sizes[*index])).collect()
    }

    #[test]
    fn a_compaction_is_due_once_after_the_data_has_stopped_shrinking() {
        assert_eq!(due_at(&[900, 1_000, 800, 600, 599, 599, 590]), [4]);
        assert_eq!(due_at(&[1_000, 0, 0, 0]), [2]);
        assert!(due_at(&[0, 1_000, 900, 900, 1_000, 950, 950]).is_empty());
    }
}
