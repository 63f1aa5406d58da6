//! Prepares the sync of old copies, which must contribute nothing: their extra writes were never
//! acknowledged, and their extra keys may have been deleted.
//!
//! A sync only merges, so the target first removes what the source does not have. The rest is what
//! an interrupted sync could have left, and need not travel again.

use std::collections::BTreeSet;

use chickadee_base::types::{NodeId, Slot, SlotSet};
use chickadee_peer::CallError;
use chickadee_peer::wire::comparison::EntrySummary;
use chickadee_store::SlotHeader;

use super::verify::accepts_sync;
use crate::copies::recovery::CopyTransfer;
use crate::copies::recovery::comparison::{Comparison, batches, exceeds};
use crate::limits::{PRUNE_STEP, WALK_STEP};

impl CopyTransfer {
    /// Prunes the old copies among `slots`. Returns those that are left with nothing of their own.
    pub(super) async fn prune(
        &self,
        source: NodeId,
        slots: &SlotSet,
    ) -> Result<SlotSet, CallError> {
        let store = &self.context.store;
        let mut pruned = SlotSet::new();
        let has_versions = |it: &SlotHeader| it.has_entries() || it.floors().next().is_some();
        let old = store.slots_where(|it| has_versions(it) && it.copy.is_old());
        for batch in batches(store, &old.intersection(slots)) {
            let comparisons = match self.compare_for_sync(source, &batch).await {
                // The remaining copies are dropped unless their digests prove them equal.
                Err(CallError::TimedOut) => break,
                result => result?,
            };
            for comparison in comparisons {
                let Some(differing) = self.begin_pruning(&comparison) else {
                    self.drop_old_copy(comparison.slot);
                    continue;
                };
                let mut from = (!differing.is_empty()).then_some(0);
                while let Some(hash) = from {
                    from = self.prune_step(comparison.slot, hash, &differing);
                    if from.is_some() {
                        tokio::task::yield_now().await;
                    }
                }
                pruned.insert(comparison.slot);
            }
        }
        Ok(pruned)
    }

    /// Drops an old copy. Even with equal values, its floors could hide later writes.
    fn drop_old_copy(&self, slot: Slot) {
        let mut shard = self.context.store.lock(slot);
        if !shard.header(slot).copy.is_in_sync() {
            self.roles.drop_copy(&mut shard, slot);
        }
    }

    /// Returns the hashes to remove from a copy; `None` if the source's copy cannot replace it.
    fn begin_pruning(&self, comparison: &Comparison) -> Option<BTreeSet<u64>> {
        let Comparison { slot, ours, theirs, their_time } = comparison;
        let now = self.context.clock.wall().min(*their_time);
        let survives_merge = |own: &EntrySummary| match comparison.their_entry(own.hash) {
            Some(other) => (own.version, own.is_tombstone) > (other.version, other.is_tombstone),
            None => own.is_live(now),
        };
        let mut differing = BTreeSet::new();
        if ours.iter().any(survives_merge) {
            let entries = ours.iter().filter(|own| comparison.their_entry(own.hash) != Some(*own));
            differing.extend(entries.map(|own| own.hash));
        }
        let mut shard = self.context.store.lock(*slot);
        let header = shard.header_mut(*slot);
        let term = theirs.term.filter(|term| accepts_sync(header, *term))?;
        let floors: Vec<_> = header.floors().collect();
        // Such floors and versions could beat the source's later writes.
        if exceeds(&floors, &theirs.floors) || header.newest_term() > term.counter {
            return None;
        }
        // A pruned copy is incomplete, so no node may merge it or trust its watermark.
        if !differing.is_empty() && header.copy.drop_copy() {
            header.forgotten = 0;
            self.roles.reports().changed();
        }
        Some(differing)
    }

    /// Removes the next entries that differ, and those that a comparison does not cover: tombstones
    /// and expired values. Returns the hash at which to continue.
    fn prune_step(&self, slot: Slot, from: u64, differing: &BTreeSet<u64>) -> Option<u64> {
        let now = self.context.clock.wall();
        let mut shard = self.context.store.lock(slot);
        if shard.header(slot).copy.is_in_sync() {
            return None;
        }
        let mut removals = Vec::new();
        let next = shard.scan_while(slot, from, PRUNE_STEP, &mut |hash, entry| {
            if differing.contains(&hash) || !entry.is_live(now) {
                removals.push((entry.key().to_vec(), entry.version()));
            }
            removals.len() < WALK_STEP
        });
        for (key, version) in removals {
            shard.remove(slot, &key, version);
        }
        next
    }
}
