//! Sends only the entries that the target's existing copy lacks.
//!
//! The source compares the copies after it has registered the target as a follower. So each entry
//! was equal in the comparison, is sent by the scan, or is written later and replicated. If the
//! target has something that the source lacks, `verify` and a repair decide on it, as after the
//! transfer of a whole slot.

use std::collections::BTreeSet;
use std::sync::Arc;

use chickadee_base::log;
use chickadee_base::types::{Slot, WallMillis};
use chickadee_peer::CallError;
use chickadee_peer::wire::comparison::EntrySummary;

use super::{OpenSlot, SyncRequest, SyncScope, SyncSender};
use crate::recovery::CopyTransfer;
use crate::recovery::comparison::{Comparison, exceeds};
use crate::recovery::repair::floors;

/// The selection of a slot's entries for the target. Offer each entry to `selects`.
struct Delta {
    comparison: Comparison,
    /// The earlier of the two nodes' times.
    now: WallMillis,
    /// The clock from which the target may lack tombstones.
    since: u64,
    /// The hashes of the target's entries for which the source has shown no equal or newer one.
    unmatched: BTreeSet<u64>,
}

impl Delta {
    fn new(comparison: Comparison, now: WallMillis, since: u64) -> Self {
        let now = now.min(comparison.their_time);
        let live = comparison.theirs.entries.iter().filter(|entry| entry.is_live(now));
        let unmatched = live.map(|entry| entry.hash).collect();
        Self { comparison, now, since, unmatched }
    }

    /// Returns whether the target needs an entry of the source.
    fn selects(&mut self, own: &EntrySummary) -> bool {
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
}

impl CopyTransfer {
    /// Sends a batch of slots of which the target has comparable copies.
    pub(super) async fn send_deltas(
        self: &Arc<Self>,
        batch: &[Slot],
        request: &SyncRequest,
        sender: &mut SyncSender<'_>,
    ) -> Result<(), CallError> {
        let mut differing = Vec::new();
        for &slot in batch {
            let had = request.existing[&slot];
            match self.open_slot(slot, Some(&had), sender) {
                Some(open @ OpenSlot { part: SyncScope::AllThenRepair(_), .. }) => {
                    differing.push((open, had.as_of()));
                }
                Some(open) => self.send_slot(open, sender).await?,
                None => {}
            }
            sender.end_step().await?;
        }
        let slots: Vec<Slot> = differing.iter().map(|(open, _)| open.slot).collect();
        let comparisons = match self.compare(sender.target, &slots).await {
            // The stream has no timeout, so it still makes progress on a link that is this slow.
            Err(CallError::TimedOut) => {
                let node = self.context.name(sender.target);
                log::info!(%node, slots = slots.len(), "comparison timed out; slots are sent whole");
                Vec::new()
            }
            result => result?,
        };
        let mut comparisons = comparisons.into_iter();
        for (open, since) in differing {
            if let Some(comparison) = comparisons.next() {
                let delta = Delta::new(comparison, self.context.clock.wall(), since);
                self.send_delta(open, delta, sender).await?;
            } else {
                self.send_slot(open, sender).await?;
            }
        }
        Ok(())
    }

    async fn send_delta(
        self: &Arc<Self>,
        mut open: OpenSlot,
        mut delta: Delta,
        sender: &mut SyncSender<'_>,
    ) -> Result<(), CallError> {
        let has_arrived = sender.walk(&open, &mut |entry| delta.selects(entry)).await?;
        let own_floors = floors(&self.context.store, open.slot);
        if delta.unmatched.is_empty() && !exceeds(&delta.comparison.theirs.floors, &own_floors) {
            open.part = SyncScope::All;
        }
        self.end_slot(open, has_arrived, sender);
        Ok(())
    }
}
