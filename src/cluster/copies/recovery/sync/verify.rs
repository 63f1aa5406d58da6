//! Removes deleted keys from a synced copy, before the copy counts as in sync.
//!
//! Tombstones are bounded, so a copy can end its sync with a deleted key in two ways:
//!
//! - It had the key before the sync, and the source no longer has the tombstone.
//! - The deletion overtook the scanned record, and the target has retired the tombstone since.
//!
//! If either is possible, the target defers the slot's `Synced`. It compares its copy with the
//! source's, and drops the entries that a repair would drop.
//!
//! A copy from before a restart contributes nothing to the primary: an entry that only it has was
//! deleted.

use std::collections::BTreeMap;
use std::time::Duration;

use chickadee_base::types::{Instant, NodeId, Slot, SlotSet, Term};
use chickadee_peer::CallError;
use chickadee_peer::wire::comparison::EntrySummary;
use chickadee_peer::wire::message::{Request, Response};
use chickadee_peer::wire::replication::{Item, ReplicationOp, put_item};
use chickadee_store::{INTENT_TABLE_HASH, SlotHeader};

use super::ExistingCopy;
use crate::copies::recovery::CopyTransfer;
use crate::copies::recovery::comparison::{Comparison, batches};
use crate::copies::recovery::repair::DIGESTS_AT_ONCE;
use crate::copies::replication::apply::drop_hash;
use crate::fault_injection::Rule;

/// How long slots are collected, so that they share the calls of one verification.
const COLLECTING_TIME: Duration = Duration::from_millis(250);
/// The number of entries that are dropped between two yields.
const DROPS_AT_ONCE: usize = 32;

/// A slot whose `Synced` is deferred.
#[derive(Clone, Copy)]
struct DeferredSlot {
    synced: Item<'static>,
    /// The clock up to which the source has had every entry of this node's earlier copy.
    known_up_to: u64,
    /// This copy's eviction watermark after the last scanned record had arrived.
    retired_here: u64,
}

/// The verification of one sync. Offer each item to `defers`. Call `verify` when it `is_due`, and
/// at the end of the stream.
pub(super) struct Verifier<'a> {
    transfer: &'a CopyTransfer,
    source: NodeId,
    /// The earlier copies that may differ from the source, each with its *as of* clock.
    unproved: BTreeMap<Slot, u64>,
    deferred: Vec<DeferredSlot>,
    due_at: Option<Instant>,
}

impl<'a> Verifier<'a> {
    pub(super) fn new(
        transfer: &'a CopyTransfer,
        source: NodeId,
        existing: &BTreeMap<Slot, ExistingCopy>,
    ) -> Self {
        let unproved = existing.iter().filter_map(|(slot, copy)| match copy {
            ExistingCopy::Something { as_of } => Some((*slot, *as_of)),
            ExistingCopy::Comparable { known_up_to, .. } => Some((*slot, *known_up_to)),
            ExistingCopy::Nearly { .. } => None,
        });
        Self { transfer, source, unproved: unproved.collect(), deferred: Vec::new(), due_at: None }
    }

    /// Keeps an item and returns `true`, if it is the `Synced` of a copy that needs verification.
    pub(super) fn defers(&mut self, item: &Item<'_>) -> bool {
        let Item { slot, term, op: ReplicationOp::Synced { as_of, forgotten, writes } } = *item
        else {
            return false;
        };
        let context = &self.transfer.context;
        let shard = context.store.lock(slot);
        let header = shard.header(slot);
        let unproved = self.unproved.get(&slot);
        let is_suspect = header.keys() > 0 && (unproved.is_some() || header.forgotten > 0);
        if !is_suspect || !accepts_sync(header, term) || Rule::SyncIsVerified.is_broken() {
            return false;
        }
        let known_up_to = unproved.map_or(0, |it| as_of.min(*it));
        let synced = Item { slot, term, op: ReplicationOp::Synced { as_of, forgotten, writes } };
        self.deferred.push(DeferredSlot { synced, known_up_to, retired_here: header.forgotten });
        self.due_at.get_or_insert_with(|| context.clock.now() + COLLECTING_TIME);
        true
    }

    pub(super) fn is_due(&self) -> bool {
        self.due_at.is_some_and(|at| at <= self.transfer.context.clock.now())
    }

    /// Verifies the deferred slots. Returns the encoded items that end their syncs: `Synced`, or
    /// `Declined` if the source's copy is no longer the one that was synced.
    pub(super) async fn verify(&mut self) -> Result<Vec<u8>, CallError> {
        self.due_at = None;
        let mut ends = Vec::new();
        for slots in std::mem::take(&mut self.deferred).chunks(DIGESTS_AT_ONCE) {
            self.verify_slots(slots, &mut ends).await?;
        }
        Ok(ends)
    }

    async fn verify_slots(
        &self,
        slots: &[DeferredSlot],
        ends: &mut Vec<u8>,
    ) -> Result<(), CallError> {
        let store = &self.transfer.context.store;
        let mut digests = self.digests(slots).await?;
        let mut differing: BTreeMap<_, _> = slots.iter().map(|it| (it.synced.slot, *it)).collect();
        differing.retain(|&slot, deferred| {
            let own = store.lock(slot).header(slot).digest();
            digests.get(&(slot, deferred.synced.term)).is_some_and(|theirs| *theirs != own)
        });
        let compared: SlotSet = differing.keys().copied().collect();
        let mut removed = BTreeMap::new();
        for batch in batches(store, &compared) {
            for comparison in self.transfer.compare_for_sync(self.source, &batch).await? {
                let slot = comparison.slot;
                self.transfer.merge_floors(slot, &comparison.theirs.floors);
                removed.insert(slot, self.removed_at_source(&differing[&slot], &comparison));
            }
        }
        if !removed.is_empty() {
            // A list proves nothing if the source had dropped its copy by then.
            digests = self.digests(slots).await?;
        }
        for DeferredSlot { synced, .. } in slots {
            if digests.contains_key(&(synced.slot, synced.term)) {
                self.drop_entries(synced, &removed.remove(&synced.slot).unwrap_or_default()).await;
                put_item(ends, synced);
            } else {
                put_item(ends, &Item { op: ReplicationOp::Declined, ..*synced });
            }
        }
        Ok(())
    }

    /// Returns the digests of the source's in-sync copies, by slot and term.
    async fn digests(
        &self,
        slots: &[DeferredSlot],
    ) -> Result<BTreeMap<(Slot, Term), u64>, CallError> {
        let request = Request::Digests { slots: slots.iter().map(|it| it.synced.slot).collect() };
        let answer = self.transfer.ask(self.source, &request).await?;
        let Some(Response::Digests(digests)) = Response::decode(&answer) else {
            return Err(CallError::not_understood());
        };
        Ok(digests.into_iter().map(|(slot, digest, term)| ((slot, term), digest)).collect())
    }

    /// Returns this copy's values that the source has removed. This copy was read first, because a
    /// later write would be missing from the source's list too.
    fn removed_at_source(&self, slot: &DeferredSlot, comparison: &Comparison) -> Vec<EntrySummary> {
        let now = self.transfer.context.clock.wall().min(comparison.their_time);
        let is_removed = |own: &EntrySummary| match comparison.their_entry(own.hash) {
            // A tombstone that cannot have been retired here is still in flight.
            Some(&EntrySummary { version, is_tombstone, .. }) => {
                is_tombstone && version >= own.version && version.clock <= slot.retired_here
            }
            None => own.version.clock <= slot.known_up_to.max(comparison.theirs.forgotten),
        };
        // An intent table must change in order with the writes of its intents, so it is left to
        // repair.
        let values =
            comparison.ours.iter().filter(|it| it.is_live(now) && it.hash != INTENT_TABLE_HASH);
        values.copied().filter(is_removed).collect()
    }

    async fn drop_entries(&self, synced: &Item<'_>, entries: &[EntrySummary]) {
        for step in entries.chunks(DROPS_AT_ONCE) {
            for &EntrySummary { hash, version, .. } in step {
                let mut shard = self.transfer.context.store.lock(synced.slot);
                if accepts_sync(shard.header(synced.slot), synced.term) {
                    drop_hash(&mut shard, synced.slot, hash, version);
                }
            }
            if step.len() == DROPS_AT_ONCE {
                tokio::task::yield_now().await;
            }
        }
    }
}

/// Returns whether a copy awaits a sync, and would accept one from the primary of `term`.
pub(super) fn accepts_sync(header: &SlotHeader, term: Term) -> bool {
    !header.copy.is_in_sync() && term >= header.copy.lowest_accepted()
}
