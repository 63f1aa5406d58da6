//! Sends provisional writes to the primaries of their slots after a split, until each is answered.

use std::collections::BTreeMap;
use std::sync::Arc;

use chickadee_base::limits::LANE_PAYLOAD_MAX;
use chickadee_base::types::NodeId;
use chickadee_peer::wire::message::{Request, Response};
use chickadee_peer::wire::split::{CarriedWrite, CarryOutcome};
use chickadee_system::runtime::tasks::Stop;

use crate::execution::maintenance::Maintenance;
use crate::failover::roles::provisional::outbox::{CarryId, CarryPurpose, PendingCarry};
use crate::fault_injection::Rule;

/// The encoded size of a write beside its key and value, at most.
const WRITE_OVERHEAD: usize = 32;
/// Each flush walks its slot, so a message carries only a few.
const FLUSHES_PER_MESSAGE: usize = 16;

/// Makes one attempt after each round, until the task group stops.
pub(crate) async fn run(maintenance: Arc<Maintenance>, mut stop: Stop) {
    let mut rounds = maintenance.roles.completed_rounds();
    stop.until(async {
        while rounds.changed().await.is_ok() {
            if maintenance.roles.fenced().is_none() && !Rule::CarryOver.is_broken() {
                maintenance.carry_over().await;
            }
        }
    })
    .await;
}

impl Maintenance {
    /// Sends the unanswered writes to their primaries.
    async fn carry_over(&self) {
        let provisional = &self.roles.provisional;
        let view = self.context.view();
        // The older values have arrived only when all copies are merged.
        let is_merged = self.ownership.is_quiet();
        let mut by_primary: BTreeMap<NodeId, Vec<(CarryId, PendingCarry)>> = BTreeMap::new();
        for (id, write) in provisional.unanswered() {
            if (is_merged || write.purpose != CarryPurpose::Protect)
                && let Some(primary) = self.roles.believed_primary(&view, write.slot)
                && !self.evictor.links.is_excluded(primary)
            {
                by_primary.entry(primary).or_default().push((id, write));
            }
        }
        // These stay in the outbox until they are reported, because a stop may end this attempt.
        let mut dropped = Vec::new();
        for (primary, mut writes) in by_primary {
            while let Some(outcomes) = self.send_carried(primary, next_batch(&writes)).await {
                for (outcome, (id, write)) in
                    outcomes.into_iter().zip(std::iter::from_fn(|| writes.pop()))
                {
                    match (outcome, write.purpose) {
                        (CarryOutcome::Retry, _) => {}
                        (_, CarryPurpose::Protect) => provisional.note_answered(id),
                        (CarryOutcome::Applied, CarryPurpose::Repeat) => {
                            self.context.metrics.cluster.provisional_carried.increment(1);
                            provisional.note_answered(id);
                        }
                        (CarryOutcome::Dropped, _) | (_, CarryPurpose::Invalidate) => {
                            dropped.push(id);
                        }
                    }
                }
                tokio::task::yield_now().await;
            }
        }
        provisional.count_dropped(&self.context, dropped.len() as u64);
        for id in dropped {
            provisional.note_answered(id);
        }
    }

    /// Returns the outcome of each write; `None` if there are none, or the node does not answer.
    async fn send_carried(
        &self,
        node: NodeId,
        writes: Vec<CarriedWrite>,
    ) -> Option<Vec<CarryOutcome>> {
        let count = writes.len();
        if count == 0 {
            return None;
        }
        if node == self.context.options.me {
            return Some(self.executor.carry_over(&writes).await);
        }
        let request = Request::CarryOver(writes).encode();
        let timeout = self.context.op_timeout_for(request.len());
        let answer = self.calls.peers.call(node, request, timeout).await;
        self.roles.note_answer(node, &answer);
        match Response::decode(&answer.ok()?)? {
            Response::CarriedOver(outcomes) if outcomes.len() == count => Some(outcomes),
            _ => None,
        }
    }
}

/// Returns the writes for one message, beginning with the last.
fn next_batch(writes: &[(CarryId, PendingCarry)]) -> Vec<CarriedWrite> {
    let mut bytes = 0;
    let fits = |write: &&CarriedWrite| {
        let is_first = bytes == 0;
        bytes += match write {
            CarriedWrite::Key(key) => {
                key.name.len() + key.value.as_ref().map_or(0, bytes::Bytes::len) + WRITE_OVERHEAD
            }
            CarriedWrite::Flush(_) => LANE_PAYLOAD_MAX / FLUSHES_PER_MESSAGE,
        };
        is_first || bytes <= LANE_PAYLOAD_MAX
    };
    writes.iter().rev().map(|(_, pending)| &pending.write).take_while(fits).cloned().collect()
}
