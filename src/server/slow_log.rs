//! The slow log: the most recent commands that took long. `connection::timing` measures them.
//!
//! A command that another node has sent is also logged here, with the client `peer`, if it occupied
//! a shard thread for long. A long wait for a key lock gets an entry of its own, whose last
//! argument is `(waited for a lock)`.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use chickadee_base::types::WallMillis;
use chickadee_cluster::SlowCommand;
use chickadee_system::runtime::tasks::lock;

use crate::clients::Client;

/// The client of a command that another node has sent.
const PEER: &str = "peer";

/// The number of arguments kept per command, and of bytes per argument, as in Redis.
const ARGS_MAX: usize = 32;
const ARG_BYTES_MAX: usize = 128;
/// The longest text that replaces the rest of an argument.
const SUFFIX_MAX: usize = 37;
const _: () = assert!(ARG_BYTES_MAX + SUFFIX_MAX < 256);

/// The highest allowed `slowlog-max-len`. An entry takes up to 4 KiB.
pub(super) const ENTRIES_MAX: usize = 10_000;

/// The arguments of a command, truncated for the log. Each follows a byte with its length, so that
/// a command in flight needs only one allocation.
pub(super) struct ShownArgs(Vec<u8>);

impl ShownArgs {
    pub(super) fn of(args: &[impl AsRef<[u8]>]) -> Self {
        let count = if args.len() > ARGS_MAX { ARGS_MAX - 1 } else { args.len() };
        let kept = args.iter().take(count).map(AsRef::<[u8]>::as_ref);
        let bytes = kept.clone().map(|arg| 1 + arg.len().min(ARG_BYTES_MAX + SUFFIX_MAX)).sum();
        let mut shown = Self(Vec::with_capacity(bytes));
        let mut number = itoa::Buffer::new();
        for arg in kept {
            if arg.len() > ARG_BYTES_MAX {
                let more = number.format(arg.len() - ARG_BYTES_MAX).as_bytes();
                shown.append(&[&arg[..ARG_BYTES_MAX], b"... (", more, b" more bytes)"]);
            } else {
                shown.append(&[arg]);
            }
        }
        if args.len() > count {
            let more = number.format(args.len() - count).as_bytes();
            shown.append(&[b"... (", more, b" more arguments)"]);
        }
        shown
    }

    /// Adds a short remark as the last argument.
    pub(super) fn with_remark(mut self, remark: &str) -> Self {
        self.append(&[remark.as_bytes()]);
        self
    }

    fn append(&mut self, pieces: &[&[u8]]) {
        let length: usize = pieces.iter().map(|piece| piece.len()).sum();
        self.0.push(u8::try_from(length).expect("an argument is truncated"));
        for piece in pieces {
            self.0.extend_from_slice(piece);
        }
    }

    fn to_list(&self) -> Vec<Vec<u8>> {
        let mut list = Vec::new();
        let mut rest = self.0.as_slice();
        while let Some((length, tail)) = rest.split_first() {
            let (arg, tail) = tail.split_at(usize::from(*length));
            list.push(arg.to_vec());
            rest = tail;
        }
        list
    }
}

/// The entries of the slow log, and its parameters.
#[derive(Debug)]
pub(super) struct SlowLog {
    /// The threshold in microseconds. 0 logs every command, and a negative value none.
    threshold: AtomicI64,
    /// The number of entries that are kept.
    entries_max: AtomicUsize,
    next: AtomicU64,
    entries: Mutex<VecDeque<SlowCommand>>,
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

    /// Adds an entry. A command that another node has sent has no `client`.
    #[cold]
    pub(super) fn add(
        &self,
        at: WallMillis,
        took: Duration,
        args: &ShownArgs,
        client: Option<&Client>,
    ) {
        let args = args.to_list();
        let client_name = client.map(|client| client.info().name).unwrap_or_default();
        let client = client.map_or_else(|| PEER.to_owned(), |client| client.endpoints().remote());
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        let mut entries = lock(&self.entries);
        entries.push_front(SlowCommand { id, at, took, args, client, client_name });
        entries.truncate(self.entries_max.load(Ordering::Relaxed));
    }

    /// Returns up to `count` entries, newest first.
    pub(super) fn newest(&self, count: usize) -> Vec<SlowCommand> {
        lock(&self.entries).iter().take(count).cloned().collect()
    }

    /// Like [`Self::newest`], without the commands of other nodes, which log them too.
    pub(super) fn newest_of_clients(&self, count: usize) -> Vec<SlowCommand> {
        lock(&self.entries).iter().filter(|it| it.client != PEER).take(count).cloned().collect()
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
            log.add(WallMillis(1), Duration::ZERO, &ShownArgs::of(&args), None);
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
