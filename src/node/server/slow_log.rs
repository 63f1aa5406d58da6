//! The slow log: the most recent commands that occupied their thread for long.
//!
//! The measured time is the time for which a command ran at this node, accurate to a few
//! milliseconds. As in Redis, it excludes time spent waiting, which here includes waiting for other
//! nodes. A proxied command is logged at its primary, with the client `peer`. Time on a script
//! thread is not measured. As an exception, a long wait for a key lock gets an entry of its own,
//! whose last argument is `(waited for a lock)`.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use chickadee_base::runtime::tasks::lock;
use chickadee_base::types::WallMillis;

/// The number of arguments kept per command, and of bytes per argument, as in Redis.
const ARGS_MAX: usize = 32;
const ARG_BYTES_MAX: usize = 128;

/// The highest allowed `slowlog-max-len`. An entry takes up to 4 KiB.
pub(super) const ENTRIES_MAX: usize = 10_000;

/// A slow command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SlowLogEntry {
    pub(super) id: u64,
    /// The time at which it ended.
    pub(super) at: WallMillis,
    pub(super) took: Duration,
    pub(super) args: Vec<Vec<u8>>,
    pub(super) client: String,
    pub(super) client_name: Vec<u8>,
}

/// The entries of the slow log, and its parameters.
#[derive(Debug)]
pub(super) struct SlowLog {
    /// The threshold in microseconds. 0 logs every command, and a negative value none.
    threshold: AtomicI64,
    /// The number of entries that are kept.
    entries_max: AtomicUsize,
    next: AtomicU64,
    entries: Mutex<VecDeque<SlowLogEntry>>,
}

impl Default for SlowLog {
    fn default() -> Self {
        Self {
            threshold: AtomicI64::new(10_000),
            entries_max: AtomicUsize::new(128),
            next: AtomicU64::new(0),
            entries: Mutex::default(),
        }
    }
}

impl SlowLog {
    /// Returns `slowlog-log-slower-than` and `slowlog-max-len`.
    pub(super) fn parameters(&self) -> (i64, usize) {
        (self.threshold.load(Ordering::Relaxed), self.entries_max.load(Ordering::Relaxed))
    }

    pub(super) fn set_threshold(&self, micros: i64) {
        self.threshold.store(micros, Ordering::Relaxed);
    }

    pub(super) fn set_max_len(&self, entries: usize) {
        self.entries_max.store(entries, Ordering::Relaxed);
        lock(&self.entries).truncate(entries);
    }

    /// Returns whether a command of this duration is logged.
    pub(super) fn is_slow(&self, took: Duration) -> bool {
        let above = self.threshold.load(Ordering::Relaxed);
        // The clock is coarse, so nearly all commands have a measured duration of zero.
        above == 0
            || !took.is_zero() && u128::try_from(above).is_ok_and(|it| took.as_micros() >= it)
    }

    /// Adds an entry.
    pub(super) fn add(
        &self,
        at: WallMillis,
        took: Duration,
        args: &[&[u8]],
        client: String,
        client_name: Vec<u8>,
    ) {
        let cut = |arg: &&[u8]| match arg.get(..ARG_BYTES_MAX) {
            Some(begin) if begin.len() < arg.len() => {
                let more = format!("... ({} more bytes)", arg.len() - ARG_BYTES_MAX);
                [begin, more.as_bytes()].concat()
            }
            _ => arg.to_vec(),
        };
        let shown = if args.len() > ARGS_MAX { ARGS_MAX - 1 } else { args.len() };
        let mut kept: Vec<Vec<u8>> = args.iter().take(shown).map(cut).collect();
        if args.len() > shown {
            kept.push(format!("... ({} more arguments)", args.len() - shown).into_bytes());
        }
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        let mut entries = lock(&self.entries);
        entries.push_front(SlowLogEntry { id, at, took, args: kept, client, client_name });
        entries.truncate(self.entries_max.load(Ordering::Relaxed));
    }

    /// Returns up to `count` entries, newest first.
    pub(super) fn newest(&self, count: usize) -> Vec<SlowLogEntry> {
        lock(&self.entries).iter().take(count).cloned().collect()
    }

    pub(super) fn len(&self) -> usize {
        lock(&self.entries).len()
    }

    pub(super) fn clear(&self) {
        lock(&self.entries).clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_commands_are_truncated() {
        let log = SlowLog::default();
        assert!(log.is_slow(Duration::from_millis(10)) && !log.is_slow(Duration::from_millis(9)));
        log.set_threshold(-1);
        assert!(!log.is_slow(Duration::from_secs(10)));
        log.set_threshold(0);
        assert!(log.is_slow(Duration::ZERO));
        log.set_max_len(2);
        let args = [&[b'x'; 200][..]; 40];
        for _ in 0..3 {
            log.add(WallMillis(1), Duration::ZERO, &args, String::new(), Vec::new());
        }
        let kept = log.newest(10);
        assert_eq!(kept.iter().map(|entry| entry.id).collect::<Vec<_>>(), [2, 1]);
        assert_eq!(kept[0].args.len(), ARGS_MAX);
        assert!(kept[0].args[0].ends_with(b"x... (72 more bytes)"));
        assert_eq!(kept[0].args[31], b"... (9 more arguments)");
        log.set_max_len(1);
        assert_eq!(log.len(), 1);
    }
}
