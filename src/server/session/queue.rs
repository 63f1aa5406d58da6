//! The state of a connection's transaction: its queued commands and its watched keys.

use std::sync::{Arc, Mutex};

use bytes::Bytes;

use crate::command::Row;
use crate::server::Watched;

/// The memory overhead of a queued argument, in bytes.
// RENAME ARGUMENT ARGUMENT_OVERHEAD
const ARGUMENT: usize = 32;

/// The keys that a connection watches. `WATCH` adds them once their primaries have answered.
pub(in crate::server) type Watches = Arc<Mutex<Vec<Watched>>>;

/// The commands of a transaction, until `EXEC` or `DISCARD`.
#[derive(Debug, Default)]
// RENAME Queue TransactionQueue
pub(in crate::server) struct Queue {
    pub(in crate::server) commands: Vec<(&'static Row, Vec<Bytes>)>,
    /// Whether a command was refused, in which case none runs.
    // RENAME is_broken is_aborted
    pub(in crate::server) is_broken: bool,
    /// The memory used by the commands, in bytes.
    pub(in crate::server) bytes: usize,
}

impl Queue {
    /// Marks the transaction as aborted, because one of its commands was refused.
    // RENAME refuse abort
    pub(in crate::server) const fn refuse(&mut self) {
        self.is_broken = true;
    }

    pub(in crate::server) fn push(&mut self, row: &'static Row, args: &[&[u8]]) {
        let joined = Bytes::from(args.concat());
        let mut at = 0;
        let args: Vec<Bytes> = args
            .iter()
            .map(|arg| {
                let start = at;
                at += arg.len();
                joined.slice(start..at)
            })
            .collect();
        self.bytes += joined.len() + ARGUMENT * (args.len() + 1);
        self.commands.push((row, args));
    }
}
