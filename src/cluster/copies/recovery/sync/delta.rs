//! Selects the entries that the target's existing copy lacks.
//!
//! The source compares the copies after it has registered the target as a follower. So each entry
//! was equal in the comparison, is sent by the scan, or is written later and replicated. If the
//! target has something that the source lacks, `verify` and a repair decide on it, as after the
//! transfer of a whole slot.
//!
//! The source also sends the tombstones after the target's `as_of` clock. A changed key travels
//! whole.

use std::collections::BTreeSet;

use chickadee_base::types::{Db, Version, WallMillis};
use chickadee_peer::wire::comparison::EntrySummary;

use crate::copies::recovery::comparison::{Comparison, exceeds};

/// The selection of a slot's entries for the target. Offer each entry to `selects`.
pub(super) struct Delta {
    comparison: Comparison,
    /// The earlier of the two nodes' times.
    now: WallMillis,
    /// The clock from which the target may lack tombstones.
    since: u64,
    /// The hashes of the target's entries for which the source has shown no equal or newer one.
    unmatched: BTreeSet<u64>,
}

impl Delta {
    pub(super) fn new(comparison: Comparison, now: WallMillis, since: u64) -> Self {
        let now = now.min(comparison.their_time);
        let live = comparison.theirs.entries.iter().filter(|entry| entry.is_live(now));
        let unmatched = live.map(|entry| entry.hash).collect();
        Self { comparison, now, since, unmatched }
    }

    /// Returns whether the target needs an entry of the source.
    pub(super) fn selects(&mut self, own: &EntrySummary) -> bool {
        match self.comparison.their_entry(own.hash) {
            Some(theirs) => {
                if theirs.version > own.version {
                    self.unmatched.insert(own.hash);
                } else {
                    self.unmatched.remove(&own.hash);
                }
                theirs != own
            }
            None if own.is_live(self.now) && self.comparison.covers(own.hash) => true,
            // A third copy may still have the value that a tombstone or an expired one replaced.
            None => !own.is_live(self.now) && own.version.clock >= self.since,
        }
    }

    /// Returns, after the scan, whether the target has an entry or a floor that the source lacks.
    pub(super) fn needs_repair(&self, own_floors: &[(Option<Db>, Version)]) -> bool {
        !self.unmatched.is_empty() || exceeds(&self.comparison.theirs.floors, own_floors)
    }
}
