//! The state of a connection's transaction: its queued commands and its watched keys.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use chickadee_base::types::Db;
use chickadee_command::number::parse_integer;
use chickadee_command::{CommandSpec, Id};

use crate::WatchedKey;

/// The memory overhead of a queued argument, in bytes.
const ARGUMENT_OVERHEAD: usize = 32;

/// The keys that a connection watches. `WATCH` adds them once their primaries have answered.
pub(crate) type Watches = Arc<Mutex<Vec<WatchedKey>>>;

/// The commands of a transaction, until `EXEC` or `DISCARD`.
#[derive(Debug, Default)]
pub(crate) struct TransactionQueue {
    pub(crate) commands: Vec<(&'static CommandSpec, Vec<Bytes>)>,
    /// Whether a command was refused, in which case none runs.
    pub(crate) is_aborted: bool,
    /// The memory used by the commands, in bytes.
    pub(crate) bytes: usize,
    /// The database of the last valid `SELECT` among the commands.
    selected_db: Option<Db>,
}

impl TransactionQueue {
    /// Marks the transaction as aborted, because one of its commands was refused.
    pub(crate) const fn abort(&mut self) {
        self.is_aborted = true;
    }

    /// Returns the database in which the next command would run, if the transaction changes it.
    pub(crate) const fn selected_db(&self) -> Option<Db> {
        self.selected_db
    }

    pub(crate) fn push(&mut self, spec: &'static CommandSpec, args: &[&[u8]]) {
        if let (Id::Select, [_, number]) = (spec.id, args) {
            let number = parse_integer(number).ok().and_then(|number| u8::try_from(number).ok());
            self.selected_db = number.and_then(Db::from_number).or(self.selected_db);
        }
        let mut joined = Bytes::from(args.concat());
        self.bytes += joined.len() + ARGUMENT_OVERHEAD * (args.len() + 1);
        let args = args.iter().map(|arg| joined.split_to(arg.len())).collect();
        self.commands.push((spec, args));
    }
}
