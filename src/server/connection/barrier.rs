//! Decides which requests of a connection wait for the replies that are in flight.
//!
//! Commands on a common slot are ordered by `cluster::CommandOrder`. The barrier covers commands
//! that use keys which they do not name, and commands that may run a second time.

use crate::command::{Id, Row, Runs};
use crate::server::stats::Route;

/// The kinds of commands that have started since the connection last awaited all replies.
#[derive(Debug, Default)]
pub(super) struct Barrier {
    /// A command that may use any key.
    has_wide: bool,
    /// A read over several slots. It runs again if it meets a transaction, and must not see a later
    /// write of its own connection then.
    has_spread_read: bool,
}

impl Barrier {
    /// Records that a command with `args` arguments has started.
    #[inline]
    // RENAME note record
    pub(super) fn note(&mut self, row: &Row, args: usize, route: Route) {
        self.has_wide |= row.is_wide() || waits(row);
        self.has_spread_read |= matches!(row.runs, Runs::FanOut(_))
            && !row.is_write()
            && args > 2
            && matches!(route, Route::Proxied);
    }

    /// Returns whether a command has to wait for the replies in flight.
    #[inline]
    // RENAME holds blocks
    pub(super) const fn holds(&self, row: &Row) -> bool {
        match row.runs {
            Runs::Connection | Runs::Node => false,
            Runs::Keyspace | Runs::Nodes | Runs::Script => true,
            Runs::Transaction => waits(row),
            Runs::Slot | Runs::FanOut(_) => {
                self.has_wide || row.is_wide() || self.has_spread_read && row.is_write()
            }
        }
    }
}

/// Returns whether a transaction command waits for all earlier commands, and later ones wait for
/// it.
// RENAME waits is_barrier
const fn waits(row: &Row) -> bool {
    matches!(row.runs, Runs::Transaction) && !matches!(row.id, Id::Multi)
}
