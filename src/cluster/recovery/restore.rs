//! Returns the keys of an old copy to a slot that was started without them (`roles::gaps`).
//!
//! The versions of the two copies are not comparable, so they are not merged. The primary keeps
//! whatever was written, deleted or flushed since the slot resumed, and takes the other records.

use std::sync::Arc;

use chickadee_base::log;
use chickadee_base::types::{BodyRef, Db, Event, NodeId, RecordRef, Slot, SlotSet, ledger_slot};
use chickadee_peer::wire::message::{Request, Response};
use chickadee_peer::wire::replication::ReplicationOp;
use chickadee_peer::wire::snapshot::{Reader, put_record};
use chickadee_peer::wire::split::{GapBounds, OfferedRecords, RestoreOutcome};
use chickadee_peer::{CallError, ServerAnswer};
use chickadee_store::{MergeOutcome, Shard};

use super::CopyTransfer;
use crate::limits::{SYNC_MESSAGE_BYTES, WALK_STEP};
use crate::locks::renames::preserve_sources;
use crate::replication::receipts::note_discontinuity;

/// The most pieces in one request.
const PIECES_MAX: usize = 256;

/// The pieces of the next request.
#[derive(Default)]
struct OfferBatch {
    pieces: Vec<OfferedRecords>,
    /// For each piece, whether it is the last one of its slot.
    ends: Vec<bool>,
    bytes: usize,
    /// The worst outcome among the answered pieces of the current slot.
    outcome: Option<RestoreOutcome>,
}

impl CopyTransfer {
    /// Sends this node's old copies of `slots` to their primary.
    pub(crate) async fn offer_to(&self, primary: NodeId, slots: &SlotSet) {
        let offers = self.roles.offers.begin(slots);
        if offers.is_empty() {
            return;
        }
        let node = self.context.name(primary);
        log::info!(%node, slots = offers.len(), "returning the keys of slots that started without");
        if let Err(error) = self.send_offers(primary, &offers).await {
            log::warn!(%node, %error, "return of keys was interrupted");
        }
        self.roles.offers.end(&offers);
    }

    async fn send_offers(
        &self,
        primary: NodeId,
        offers: &[(Slot, GapBounds)],
    ) -> Result<(), CallError> {
        let mut batch = OfferBatch::default();
        for &(slot, bounds) in offers {
            let mut from = Some(0);
            while let Some(hash) = from {
                let mut records = Vec::new();
                from = self.context.store.lock(slot).scan_while(
                    slot,
                    hash,
                    WALK_STEP,
                    &mut |_, it| {
                        // The primary does not know the transactions in a ledger.
                        if it.version().clock > bounds.complete_until
                            && ledger_slot(it.key()).is_none()
                        {
                            put_record(&mut records, it.record());
                        }
                        records.len() < SYNC_MESSAGE_BYTES
                    },
                );
                batch.bytes += records.len();
                batch.pieces.push(OfferedRecords { slot, bounds, records: records.into() });
                batch.ends.push(from.is_none());
                if batch.bytes >= SYNC_MESSAGE_BYTES || batch.pieces.len() >= PIECES_MAX {
                    self.send_offer_batch(primary, &mut batch).await?;
                }
            }
        }
        self.send_offer_batch(primary, &mut batch).await
    }

    async fn send_offer_batch(
        &self,
        primary: NodeId,
        batch: &mut OfferBatch,
    ) -> Result<(), CallError> {
        let OfferBatch { pieces, ends, bytes, mut outcome } = std::mem::take(batch);
        let request = Request::Restore(pieces.clone()).encode();
        let timeout = self.context.op_timeout_for(request.len());
        let outcomes = match self.calls.peers.call(primary, request, timeout).await {
            Err(CallError::TooLarge) => vec![RestoreOutcome::Lost; pieces.len()],
            answer => match Response::decode(&answer?) {
                Some(Response::Restored(outcomes)) if outcomes.len() == pieces.len() => outcomes,
                _ => return Err(CallError::not_understood()),
            },
        };
        let mut lost = 0;
        for ((piece, is_last), answered) in pieces.iter().zip(ends).zip(outcomes) {
            outcome = outcome.max(Some(answered));
            if let Some(outcome) = outcome.take_if(|_| is_last) {
                lost += usize::from(outcome == RestoreOutcome::Lost);
                self.finish_offer(piece, outcome);
            }
        }
        if lost > 0 {
            self.roles.count_lost(lost);
            log::warn!(slots = lost, "keys were not returned: they may have changed meanwhile");
        }
        batch.outcome = outcome;
        self.pace(bytes).await;
        Ok(())
    }

    /// Ends the offer of a slot, and drops a copy whose versions could beat the primary's.
    fn finish_offer(&self, piece: &OfferedRecords, outcome: RestoreOutcome) {
        let OfferedRecords { slot, bounds, .. } = *piece;
        if outcome == RestoreOutcome::Retry {
            return;
        }
        let mut shard = self.context.store.lock(slot);
        let header = shard.header(slot);
        // The transactions that were unfinished in this copy are not completed.
        self.roles.provisional.count_dropped(&self.context, header.has_ledger().into());
        let flushed_at = header.floors().map(|(_, floor)| floor.clock).max();
        // The snapshot from which the slot started has keys that were removed without a tombstone.
        let removed_at = flushed_at.unwrap_or(0).max(header.forgotten);
        if bounds.complete_until > 0
            && (bounds.complete_until..bounds.resumed_at).contains(&removed_at)
        {
            self.roles.warm_restart().count_rolled_back(1);
        }
        if !header.copy.is_in_sync() && (outcome > RestoreOutcome::Taken || flushed_at.is_some()) {
            self.roles.forfeit_copy(&mut shard, slot);
        }
        drop(shard);
        self.roles.offers.complete(slot);
    }

    /// Answers a `Restore` request.
    pub(crate) fn serve_restore(self: &Arc<Self>, pieces: Vec<OfferedRecords>) -> ServerAnswer {
        let transfer = Arc::clone(self);
        ServerAnswer::Later(Box::pin(async move {
            let mut replaced = 0;
            let outcomes: Option<Vec<_>> =
                pieces.iter().map(|piece| transfer.restore_piece(piece, &mut replaced)).collect();
            transfer.roles.provisional.count_dropped(&transfer.context, replaced);
            if let Some(relieved) = transfer.evictor.evict_after_replication() {
                relieved.await;
            }
            outcomes.map_or(Response::Unsupported, Response::Restored).encode()
        }))
    }

    /// Stores the records of a piece; `None` if it is corrupt. `replaced` counts the values in
    /// whose place a client has built others, without meaning to overwrite them.
    fn restore_piece(&self, piece: &OfferedRecords, replaced: &mut u64) -> Option<RestoreOutcome> {
        let OfferedRecords { slot, bounds, .. } = *piece;
        let wall = self.context.clock.wall();
        let mut reader = Reader::new(&piece.records);
        let mut outcome = RestoreOutcome::Taken;
        let mut shard = self.context.store.lock(slot);
        if !shard.header(slot).copy.is_primary() {
            return Some(RestoreOutcome::Retry);
        }
        let mut has_changed = false;
        while !reader.is_empty() {
            let record = reader.record().ok()?;
            let is_missed = record.version.clock <= bounds.resumed_at
                && !record.body.is_tombstone()
                && record.expires_at.is_none_or(|at| at > wall);
            let header = shard.header(slot);
            let flushed_at = header.floor(Db::new(*record.key.first()?)?).clock;
            let found = match shard.find(slot, record.key) {
                Some(own) if own.version() == record.version => RestoreOutcome::Taken,
                Some(own) if own.version().clock > bounds.resumed_at => {
                    *replaced += u64::from(is_missed && self.is_built_blindly(slot, own.record()));
                    RestoreOutcome::Superseded
                }
                _ if record.version.clock <= flushed_at => RestoreOutcome::Superseded,
                None if record.version.clock <= header.forgotten => {
                    let is_lost = is_missed && header.forgotten > bounds.resumed_at;
                    if is_lost { RestoreOutcome::Lost } else { RestoreOutcome::Superseded }
                }
                _ => {
                    shard.clock_mut().observe(wall, record.version.clock);
                    has_changed |= self.restore_record(&mut shard, slot, record);
                    RestoreOutcome::Taken
                }
            };
            outcome = outcome.max(found);
        }
        drop(shard);
        if has_changed {
            self.observers.waits.wake_for_lost_slots(slot..=slot);
        }
        Some(outcome)
    }

    /// Returns whether a value may stem from a write that depends on the key's earlier state.
    fn is_built_blindly(&self, slot: Slot, own: RecordRef<'_>) -> bool {
        match own.body {
            BodyRef::Tombstone => false,
            BodyRef::String(_) => self.roles.gaps.is_edited(slot),
            BodyRef::Collection(..) => true,
        }
    }

    /// Merges and replicates a record. Returns whether it was new.
    fn restore_record(&self, shard: &mut Shard, slot: Slot, record: RecordRef<'_>) -> bool {
        preserve_sources(shard, slot, [ReplicationOp::Record(record)]);
        if shard.merge(slot, record) != MergeOutcome::Applied {
            return false;
        }
        note_discontinuity(&self.context, shard, slot);
        let event = if record.body.is_tombstone() { Event::Del } else { Event::Set };
        self.observers.events.note(event, record.key);
        self.forward_to_replicas(shard, slot, ReplicationOp::Record(record));
        self.context.metrics.store.writes_repair.increment(1);
        true
    }
}
