//! Which writes of a program may exceed the memory limit.
//!
//! A script that removes something before it adds anything may finish, so that a worker can pop a
//! job and record it elsewhere. Redis also accepts a removal that finds nothing. Here, that would
//! let producers use up the memory that the workers need.
//!
//! Only the commit shows whether a script's writes fit. If they do not, the script runs once more,
//! and the commands that would be its first addition fail. So `redis.pcall` can catch the error.
//!
//! The *overdraft* of scripts comes on top of the limit, or of a higher usage that the first of
//! them finds.

use chickadee_command::{CommandSpec, Property};
use chickadee_peer::wire::transaction::Change;

/// Whether the current command may use the store's overdraft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Overdraft {
    Denied,
    /// A script has neither added nor removed anything yet.
    Undecided,
    Granted,
}

impl Overdraft {
    /// Returns whether a script's command adds data before the script has removed any.
    pub(super) fn is_first_addition(self, spec: &CommandSpec) -> bool {
        self == Self::Undecided && spec.needs_memory() && !spec.id.has(Property::Pops)
    }

    /// Notes a command that is about to run.
    pub(super) fn note_command(&mut self, spec: &CommandSpec) {
        if self.is_first_addition(spec) {
            *self = Self::Denied;
        }
    }

    /// Notes that the current command has changed a key.
    pub(super) fn note_change(&mut self, change: &Change<'_>) {
        let is_expiry = matches!(change, Change::Expire(_) | Change::FieldExpiry(_));
        if *self == Self::Undecided && !is_expiry {
            *self = Self::Granted;
        }
    }
}
