//! Which writes of a program may exceed the memory limit.
//!
//! As in Redis, the first write command of a script decides. If a full node accepts that command,
//! the script may finish, so that a worker can pop a job and record it elsewhere.

use crate::command::CommandSpec;

/// Whether the current command may use the store's overdraft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Overdraft {
    Denied,
    /// A script has not run a write command yet.
    Undecided,
    Granted,
}

impl Overdraft {
    /// Notes a command that is about to run.
    pub(super) fn note_command(&mut self, row: &CommandSpec) {
        if *self == Self::Undecided && row.is_write() {
            *self = if row.needs_memory() { Self::Denied } else { Self::Granted };
        }
    }
}
