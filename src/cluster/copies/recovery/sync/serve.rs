//! Serves the request for a sync: first the slots that need no comparison, then the others.

use std::sync::Arc;

use chickadee_base::log;
use chickadee_base::types::{NodeId, Slot, SlotSet};
use chickadee_peer::{BulkStream, CallError, Caller};
use chickadee_system::metrics::GaugeGuard;
use chickadee_system::runtime::tasks;
use serde::de::DeserializeOwned;

use super::delta::Delta;
use super::{ExistingCopy, OpenSlot, Refusals, SyncRequest, SyncScope, SyncSender};
use crate::copies::recovery::CopyTransfer;
use crate::copies::recovery::comparison::batches;
use crate::copies::recovery::repair::floors;

impl CopyTransfer {
    /// Serves a sync that a peer asked for.
    pub(crate) fn serve_sync(self: &Arc<Self>, from: Caller, stream: BulkStream) {
        let transfer = Arc::clone(self);
        tasks::spawn("sync source", async move {
            let metrics = &transfer.context.metrics.cluster;
            let _in_flight = GaugeGuard::new(&metrics.sync_sending);
            match transfer.send_slots(from.node, stream).await {
                Ok(()) => metrics.sync_sent.increment(1),
                Err(error) => {
                    metrics.sync_sent_failed.increment(1);
                    log::warn!(node = %transfer.context.name(from.node), %error, "sync to a peer was interrupted");
                }
            }
        });
    }

    async fn send_slots(
        self: &Arc<Self>,
        target: NodeId,
        stream: BulkStream,
    ) -> Result<(), CallError> {
        let BulkStream { outgoing, mut incoming } = stream;
        let Some(first) = incoming.recv().await else { return Ok(()) };
        let request: SyncRequest = decode(&first?)?;
        let turn = self.recovery.admission.send().await;
        let mut sender = SyncSender::new(self, target, outgoing);
        let mut comparable = SlotSet::new();
        for slot in request.slots.iter() {
            let had = request.existing.get(&slot);
            if matches!(had, Some(ExistingCopy::Comparable { .. })) {
                comparable.insert(slot);
            } else if let Some(open) = self.open_slot(slot, had, &mut sender) {
                self.send_slot(open, &mut sender).await?;
            }
            sender.end_step().await?;
        }
        for batch in batches(&self.context.store, &comparable) {
            self.send_deltas(&batch, &request, &mut sender).await?;
        }
        sender.send_all_ends().await?;
        drop((turn, sender));
        let Some(last) = incoming.recv().await else { return Ok(()) };
        for (slot, (term, primary)) in decode::<Refusals>(&last?)? {
            self.roles.deposed(slot, term, primary);
        }
        Ok(())
    }

    /// Sends a batch of slots of which the target has comparable copies.
    async fn send_deltas(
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
        let comparisons = match self.compare_for_sync(sender.target, &slots).await {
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
        if !delta.needs_repair(&own_floors) {
            open.part = SyncScope::All;
        }
        self.end_slot(open, has_arrived, sender);
        Ok(())
    }
}

fn decode<T: DeserializeOwned>(message: &[u8]) -> Result<T, CallError> {
    postcard::from_bytes(message).map_err(|_| CallError::not_understood())
}
