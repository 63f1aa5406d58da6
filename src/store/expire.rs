//! Finds and removes expired values, in bounded steps.
//!
//! Reads never serve an expired value, whether or not the sweep has removed it. There is no index
//! of expiry times. Instead, each scan of a page (a fixed-size buffer of entries) computes when
//! 1/32 of the page's expiring bytes will have expired, and schedules the next scan for that time.
//! This costs about 2 µs of CPU per expiry when lifetimes are spread over an hour (measured on a
//! prototype).
//!
//! If clients subscribe to expiry events, a page is scanned as soon as any of its entries expires
//! ([`Shard::sweep_promptly`]).

use chickadee_base::types::{Slot, WallMillis};

use super::handle::Handle;
use super::removal::OnRemoval;
use super::shard::Shard;
use super::table::NEVER;
use crate::limits::OVERDUE_MAX;

/// 1/N of a page's expiring bytes may expire before the page is scanned.
const EXPIRY_LAG_DIVISOR: usize = 32;
/// The number of histogram buckets for each doubling of the time until expiry. In this file, a
/// *span* is one such bucket.
const SPANS_PER_OCTAVE: u32 = 4;
/// The number of spans in a histogram: enough for 2^48 milliseconds.
const SPANS: usize = 48 * SPANS_PER_OCTAVE as usize;

/// The state of a shard's expiry sweep.
#[derive(Debug)]
pub(super) struct Sweep {
    /// The time, in wall-clock milliseconds, before which no page needs a scan.
    from: u64,
    /// Pages that are due.
    due: Vec<u32>,
    scan: Option<PageScan>,
    /// The key hashes of values that were found expired outside the sweep.
    overdue: Vec<(Slot, u64)>,
    /// Whether a page is scanned as soon as any of its entries expires.
    is_prompt: bool,
}

/// A scan of one page that is in progress.
#[derive(Debug)]
struct PageScan {
    page: u32,
    serial: u64,
    at: usize,
    /// A histogram of bytes by remaining time.
    remaining: Box<[u32; SPANS]>,
    bytes: usize,
}

impl Default for Sweep {
    fn default() -> Self {
        Self { from: NEVER, due: Vec::new(), scan: None, overdue: Vec::new(), is_prompt: false }
    }
}

impl Sweep {
    pub(super) fn reset(&mut self) {
        *self = Self::default();
    }

    /// Returns whether a scan has paused in this page.
    pub(super) fn is_scanning(&self, page: u32) -> bool {
        self.scan.as_ref().is_some_and(|scan| scan.page == page)
    }

    /// Records the expiry of an entry that is written or moved, so that the sweep does not miss it.
    pub(super) fn note(&mut self, expires_at: Option<WallMillis>) {
        if let Some(expiry) = expires_at {
            self.from = self.from.min(expiry.0);
        }
    }
}

impl PageScan {
    fn new(page: u32, serial: u64) -> Self {
        Self { page, serial, at: 0, remaining: Box::new([0; SPANS]), bytes: 0 }
    }

    fn count(&mut self, remaining: u64, bytes: usize) {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        self.remaining[span(remaining)] += bytes;
        self.bytes += bytes as usize;
    }

    /// Returns the milliseconds until the first entry may have expired; `None` if no entry has an
    /// expiry.
    fn first(&self) -> Option<u64> {
        let first = self.remaining.iter().position(|count| *count > 0)?;
        Some(first.checked_sub(1).map_or(1, end_of))
    }

    /// Returns the milliseconds until enough bytes have expired for a scan; `None` if no entry has
    /// an expiry.
    fn next(&self) -> Option<u64> {
        let mut bytes = 0;
        let enough = self.bytes / EXPIRY_LAG_DIVISOR;
        let reaches = |count: &u32| {
            bytes += *count as usize;
            bytes > enough
        };
        self.remaining.iter().position(reaches).map(end_of)
    }
}

/// Returns the span of a remaining time, from its octave and its quarter within the octave.
fn span(remaining: u64) -> usize {
    let remaining = remaining.max(1);
    let octave = remaining.ilog2();
    let within = (remaining << 2 >> octave) & 0b11;
    let index = octave * SPANS_PER_OCTAVE + u32::try_from(within).unwrap_or_default();
    (index as usize).min(SPANS - 1)
}

/// Returns the end of a span, in milliseconds.
fn end_of(span: usize) -> u64 {
    let octave = span / 4;
    let within = span % 4;
    ((within as u64 + 5) << octave) >> 2
}

impl Shard {
    /// Sets whether entries are removed as soon as they expire, however few they are.
    pub fn sweep_promptly(&mut self, is_prompt: bool) {
        if is_prompt && !self.sweep.is_prompt {
            self.sweep.reset();
            let (pages, _) = self.log.due(WallMillis(NEVER), self.eviction.victim());
            for page in pages {
                self.log.set_scan_from(page, 0);
            }
            self.sweep.from = 0;
        }
        self.sweep.is_prompt = is_prompt;
    }

    /// Returns whether any page must be scanned for values that have expired by `now`.
    pub const fn is_sweep_due(&self, now: WallMillis) -> bool {
        now.0 >= self.sweep.from || self.sweep.scan.is_some() || !self.sweep.overdue.is_empty()
    }

    /// Makes the next sweeps remove the expired values with these key hashes, even if their pages
    /// are not due. Values beyond a limit wait for their pages.
    pub fn sweep_soon(&mut self, slot: Slot, hashes: impl Iterator<Item = u64>) {
        let capacity = OVERDUE_MAX - self.sweep.overdue.len();
        self.sweep.overdue.extend(hashes.take(capacity).map(|hash| (slot, hash)));
    }

    /// Removes values that have expired by `now`, resuming where the last call stopped and
    /// examining up to `limit` entries. Returns the number removed. Only pages that are due are
    /// scanned, so the call returns at once if there are none.
    pub fn sweep(&mut self, now: WallMillis, limit: usize, expired: &mut OnRemoval<'_>) -> usize {
        self.drop_idle_arrivals(now);
        if self.garbage.has_detached_entries() || !self.is_sweep_due(now) {
            return 0;
        }
        let mut examined = 0;
        let mut removed = 0;
        while examined < limit
            && let Some((slot, hash)) = self.sweep.overdue.pop()
        {
            examined += 1;
            let Some(handle) = self.find_value(slot, hash) else { continue };
            let entry = self.log.entry(handle);
            if entry.is_expired(now) && !self.has_intent(slot, entry.key()) {
                self.remove_and_report(slot, hash, handle, expired);
                self.drop_empty_victim();
                removed += 1;
            }
        }
        self.sweep.overdue.shrink_to_fit();
        while examined < limit {
            let Some(mut scan) = self.sweep.scan.take().or_else(|| self.next_scan(now)) else {
                break;
            };
            // The page may have been freed, and its number reused.
            if self.log.serial(scan.page) != Some(scan.serial) {
                continue;
            }
            while examined < limit && self.log.serial(scan.page) == Some(scan.serial) {
                let Some(handle) = self.log.next_entry(scan.page, &mut scan.at) else { break };
                examined += 1;
                removed += usize::from(self.expire(handle, &mut scan, now, expired));
            }
            self.drop_empty_victim();
            if examined < limit {
                self.finish(&scan, now);
            } else {
                self.sweep.scan = Some(scan);
            }
        }
        self.charge();
        removed
    }

    /// Begins the scan of the next due page. Refills the list of due pages if it is empty.
    fn next_scan(&mut self, now: WallMillis) -> Option<PageScan> {
        if self.sweep.due.is_empty() {
            (self.sweep.due, self.sweep.from) = self.log.due(now, self.eviction.victim());
        }
        loop {
            let page = self.sweep.due.pop()?;
            self.sweep.from = self.sweep.from.min(self.log.scan_from(page));
            if self.log.scan_from(page) > now.0 {
                continue;
            }
            // Clear the page's next scan time. Entries that are written during the scan set it
            // again.
            self.log.set_scan_from(page, NEVER);
            if let Some(serial) = self.log.serial(page) {
                return Some(PageScan::new(page, serial));
            }
        }
    }

    /// Removes an entry if it has expired, and otherwise adds it to the scan's histogram.
    fn expire(
        &mut self,
        handle: Handle,
        scan: &mut PageScan,
        now: WallMillis,
        expired: &mut OnRemoval<'_>,
    ) -> bool {
        let entry = self.log.entry(handle);
        let Some(expiry) = entry.expires_at() else { return false };
        if !entry.is_expired(now) {
            scan.count(expiry.saturating_since(now), entry.len());
            return false;
        }
        let key = entry.key();
        let slot = self.slot_of(key);
        let hash = self.key_hash(key);
        if self.has_intent(slot, key) {
            // Keep the value: a transaction with a pending intent may have read it before it
            // expired, and the intent can be applied only to the version that was read.
            scan.count(1, entry.len());
            return false;
        }
        self.remove_and_report(slot, hash, handle, expired);
        true
    }

    /// Schedules the page's next scan.
    fn finish(&mut self, scan: &PageScan, now: WallMillis) {
        if self.log.serial(scan.page) != Some(scan.serial) {
            return;
        }
        let remaining = if self.sweep.is_prompt { scan.first() } else { scan.next() };
        if let Some(remaining) = remaining {
            let next = now.0.saturating_add(remaining).min(self.log.scan_from(scan.page));
            self.log.set_scan_from(scan.page, next);
            self.sweep.from = self.sweep.from.min(next);
        }
    }

    /// Returns by how many milliseconds the expiry sweep is overdue.
    pub(crate) const fn expiry_lag(&self, now: WallMillis) -> u64 {
        now.0.saturating_sub(self.sweep.from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_span_ends_shortly_after_its_remaining_times() {
        for remaining in (0..20_000).chain((1..40).map(|bits| (1 << bits) + 12_345)) {
            let end = end_of(span(remaining));
            assert!(end >= remaining && end <= remaining + remaining / 4 + 2, "{remaining} {end}");
        }
        assert_eq!(span(u64::MAX), SPANS - 1);
    }

    #[test]
    fn the_next_scan_is_due_when_a_fraction_has_expired() {
        let mut look = PageScan::new(0, 0);
        assert_eq!(look.next(), None);
        for second in 1..=100 {
            look.count(second * 1_000, 50);
        }
        let next = look.next().unwrap();
        assert!((3_000..6_000).contains(&next), "{next}");
        let first = look.first().unwrap();
        assert!((700..=1_000).contains(&first), "{first}");
    }
}
