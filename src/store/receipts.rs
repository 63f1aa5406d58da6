//! The receipts of a shard's recent writes, and the calls that must not run any more.
//!
//! Receipts are read only after a failure, so a write merely appends to a log. A compaction removes
//! those that their coordinator no longer needs.

use std::collections::BTreeMap;

use chickadee_base::types::{CallId, Instant, Receipt, Slot, WriteId};

use crate::limits::{CANCELLED_CALLS_MAX, RECEIPT_AGE_MAX};

/// The size from which a log asks for a compaction.
const COMPACTION_BYTES_MIN: usize = 4 * 1024;

struct LogEntry {
    id: WriteId,
    reply_len: usize,
    /// The time of the first compaction after the write, which saves each write a clock reading.
    seen_at: Option<Instant>,
}

/// The receipts and cancelled calls of one shard. Call [`Self::compact`] periodically, and whenever
/// [`Self::push`] asks for it.
#[derive(Default)]
pub struct ReceiptLog {
    entries: Vec<LogEntry>,
    /// The replies of `entries`, one after the other.
    replies: Vec<u8>,
    /// The size after the last compaction.
    retained_bytes: usize,
    complete_since: Instant,
    /// The last discontinuity of each slot that had one recently.
    discontinuities: BTreeMap<Slot, Instant>,
    /// A time at or after all other discontinuities.
    continuous_since: Instant,
    cancelled: BTreeMap<CallId, Instant>,
}

impl ReceiptLog {
    /// Appends a receipt. Returns whether a compaction is due.
    #[inline]
    pub fn push(&mut self, Receipt { id, reply }: Receipt<'_>) -> bool {
        self.entries.push(LogEntry { id, reply_len: reply.len(), seen_at: None });
        self.replies.extend_from_slice(reply);
        self.bytes() >= COMPACTION_BYTES_MIN + 2 * self.retained_bytes
    }

    /// Returns the reply in a write's receipt.
    pub fn find(&self, id: WriteId) -> Option<&[u8]> {
        let mut end = 0;
        let entry = self.entries.iter().find(|entry| {
            end += entry.reply_len;
            entry.id == id
        })?;
        self.replies.get(end - entry.reply_len..end)
    }

    /// Returns a time after which no receipt was stored and then dropped while it was needed.
    pub const fn complete_since(&self) -> Instant {
        self.complete_since
    }

    /// Returns a time since which a slot's copy has changed only by consecutive writes, each of
    /// which came with its receipt.
    pub fn continuous_since(&self, slot: Slot) -> Instant {
        self.discontinuities.get(&slot).copied().unwrap_or_default().max(self.continuous_since)
    }

    /// Records any other change of a copy. `None` stands for all slots, and takes no memory.
    pub fn note_discontinuity(&mut self, slot: Option<Slot>, now: Instant) {
        match slot {
            Some(slot) => drop(self.discontinuities.insert(slot, now)),
            None => self.continuous_since = now,
        }
    }

    /// Returns the size of the receipts.
    pub const fn bytes(&self) -> usize {
        self.entries.len() * size_of::<LogEntry>() + self.replies.len()
    }

    /// Forbids the operations of a call that have not run yet. Returns `false` if too many calls
    /// are cancelled already.
    pub fn cancel(&mut self, call: CallId, now: Instant) -> bool {
        if self.cancelled.len() < CANCELLED_CALLS_MAX {
            self.cancelled.insert(call, now);
        }
        self.is_cancelled(call)
    }

    /// Returns whether a call's operations must not run.
    #[inline]
    pub fn is_cancelled(&self, call: CallId) -> bool {
        self.cancelled.contains_key(&call)
    }

    /// Removes the receipts below the watermark of their series. Then drops the oldest others,
    /// until none has expired and the rest fit into `bytes_max`.
    pub fn compact(&mut self, now: Instant, bytes_max: usize) {
        let mut watermarks = BTreeMap::new();
        for LogEntry { id, .. } in &self.entries {
            let watermark = watermarks.entry(id.call.series).or_insert(0);
            *watermark = id.call.watermark().max(*watermark);
        }
        self.retain(|entry| entry.id.call.number >= watermarks[&entry.id.call.series]);

        let mut excess = self.bytes().saturating_sub(bytes_max);
        let mut complete_since = self.complete_since;
        self.retain(|entry| {
            let seen_at = *entry.seen_at.get_or_insert(now);
            let stays = excess == 0 && now.saturating_since(seen_at) < RECEIPT_AGE_MAX;
            if !stays {
                excess = excess.saturating_sub(size_of::<LogEntry>() + entry.reply_len);
                complete_since = seen_at;
            }
            stays
        });
        self.complete_since = complete_since;
        self.retained_bytes = self.bytes();
    }

    /// Forgets old cancelled calls and discontinuities, and frees unused capacity.
    pub fn shrink(&mut self, now: Instant) {
        self.cancelled.retain(|_, since| now.saturating_since(*since) < RECEIPT_AGE_MAX);
        self.discontinuities.retain(|_, since| {
            let is_recent = now.saturating_since(*since) < RECEIPT_AGE_MAX;
            if !is_recent {
                self.continuous_since = self.continuous_since.max(*since);
            }
            is_recent
        });
        self.entries.shrink_to_fit();
        self.replies.shrink_to_fit();
    }

    fn retain(&mut self, mut stays: impl FnMut(&mut LogEntry) -> bool) {
        let mut read = 0;
        let mut written = 0;
        self.entries.retain_mut(|entry| {
            let stays = stays(entry);
            if stays {
                self.replies.copy_within(read..read + entry.reply_len, written);
                written += entry.reply_len;
            }
            read += entry.reply_len;
            stays
        });
        self.replies.truncate(written);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const START: Instant = Instant::from_origin(Duration::from_secs(1));

    const fn id(series: u64, number: u64, lag: u32) -> WriteId {
        WriteId { call: CallId { series, number, lag }, index: 0 }
    }

    #[test]
    fn a_watermark_frees_only_the_receipts_of_its_series() {
        let mut log = ReceiptLog::default();
        let ids = [id(1, 0, 0), id(2, 0, 0), id(1, 1, 1), id(1, 2, 1)];
        for (id, reply) in ids.into_iter().zip(["a", "bb", "", "dddd"]) {
            log.push(Receipt { id, reply: reply.as_bytes() });
        }
        log.compact(START, usize::MAX);
        let expected = [None, Some("bb"), Some(""), Some("dddd")];
        assert_eq!(ids.map(|id| log.find(id)), expected.map(|it| it.map(str::as_bytes)));
        assert!(log.complete_since() < START);
    }

    #[test]
    fn a_log_whose_watermark_is_stuck_stays_bounded_and_reports_the_loss() {
        let mut log = ReceiptLog::default();
        for lag in 0..10_000 {
            if log.push(Receipt { id: id(1, lag.into(), lag), reply: b":1\r\n" }) {
                log.compact(START, 10_000);
            }
            assert!(log.bytes() < 25_000);
        }
        assert!(log.find(id(1, 9_999, 9_999)).is_some());
        assert_eq!((log.find(id(1, 0, 0)), log.complete_since()), (None, START));
    }

    #[test]
    fn the_records_of_a_dead_coordinator_expire() {
        let mut log = ReceiptLog::default();
        let id = id(1, 0, 0);
        log.push(Receipt { id, reply: b":1\r\n" });
        assert!(log.cancel(id.call, START));
        for (now, is_kept) in [(START, true), (START + RECEIPT_AGE_MAX, false)] {
            log.compact(now, usize::MAX);
            log.shrink(now);
            assert_eq!((log.bytes() > 0, log.is_cancelled(id.call)), (is_kept, is_kept));
        }
        assert_eq!(log.complete_since(), START);
    }
}
