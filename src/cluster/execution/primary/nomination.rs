//! Lets a replica that is short of memory have its primaries evict.
//!
//! A full node does so once its primary slots hold a fifth less than its replica slots.
//!
//! 1. The replica's store nominates its oldest entries, and the replica sends them in `Nominate`.
//! 2. The primary evicts those that are neither in use nor exempt, from all copies, and lowers the
//!    use counts of those in use. It evicts nothing for a copy that is stale or from before a
//!    restart, and only names the entries that it no longer has.
//! 3. The replica nominates more while it is over its limit. While the nominees exceed a twentieth
//!    of its budget, it delays syncs and acknowledgements, each by up to a quarter of
//!    `peer.call_timeout`.
//!
//! So all copies keep the same keys, and only the slots on the full node lose any.
//!
//! If too many nominees are unanswered, the node evicts from its primary slots, and finally drops
//! entries of replica slots. It reports those, and their slots become dirty.
//!
//! # Decision: a full replica nominates, and the primary decides
//!
//! Only the replica knows that it is full, and only the primary knows which keys are in use. The
//! price: each nominee is copied once, and the replica exceeds its limit until the answer arrives.
//!
//! *Rejected:* asking the primary for a number of bytes, or giving all nodes the smallest limit.
//! Both evict from slots that the full node does not hold, so one large hash tag could empty the
//! cluster. Replicating use counts continuously, which adds work to reads.

use std::collections::BTreeMap;
use std::sync::Arc;

use chickadee_base::types::NodeId;
use chickadee_base::types::eviction::{Nominee, NomineeState};
use chickadee_peer::wire::message::{Request, Response};
use chickadee_store::NomineeBatch;
use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::tasks;
use futures_util::{StreamExt, stream};
use tokio::sync::oneshot;

use super::Evictor;
use crate::peers::link::ToDrive;

/// The number of nominees in one call. Judging them takes less than a millisecond.
const NOMINEES_AT_ONCE: usize = 512;
/// The number of concurrent calls for one batch.
const CALLS_IN_FLIGHT: usize = 16;
/// The number of batches that one task sends. Maintenance continues where it stops.
const BATCHES_MAX: usize = 8;

impl Evictor {
    /// Evicts and nominates entries, if records from other nodes pushed the store over its memory
    /// budget. If the primaries are far behind with their answers, returns a future to await before
    /// more records are accepted.
    pub(crate) fn evict_after_replication(
        self: &Arc<Self>,
    ) -> Option<impl Future<Output = ()> + use<>> {
        self.return_to_limit();
        let done = self.send_nominees()?;
        let timeout = self.context.options.call_timeout / 4;
        self.context.store.awaits_primaries().then_some(async move {
            let _timed_out = within(timeout, done).await;
        })
    }

    /// Runs the periodic eviction, and sends the nominees that no replicated write has sent.
    pub(crate) async fn maintain(self: &Arc<Self>) {
        self.context.store.enable_nominations();
        self.relieve().await;
        self.context.store.continue_resize();
        self.send_nominees();
    }

    /// Starts a task that sends the store's nominees, if it has any. The returned channel closes
    /// when the task ends.
    fn send_nominees(self: &Arc<Self>) -> Option<oneshot::Receiver<()>> {
        let first = self.context.store.take_nominees()?;
        let evictor = Arc::clone(self);
        let (running, done) = oneshot::channel();
        tasks::spawn("nominate", async move {
            let later = std::iter::from_fn(|| evictor.context.store.take_nominees());
            for batch in std::iter::once(first).chain(later).take(BATCHES_MAX) {
                let has_advanced = evictor.send_batch(batch).await;
                evictor.return_to_limit();
                if !has_advanced {
                    break;
                }
            }
            drop(running);
        });
        Some(done)
    }

    /// Sends each nominee to its primary. Returns whether any was evicted or aged.
    async fn send_batch(&self, batch: NomineeBatch) -> bool {
        let view = self.context.view();
        let mut by_primary: BTreeMap<NodeId, Vec<Nominee>> = BTreeMap::new();
        for nominee in &batch.nominees {
            if let Some(primary) = self.primary.roles.hints().node(nominee.slot) {
                by_primary.entry(primary).or_default().push(*nominee);
            }
        }
        by_primary.retain(|node, _| *node != view.me && self.links.is_answering(&view, *node));
        let mut calls = Vec::new();
        for (node, nominees) in &by_primary {
            calls.extend(nominees.chunks(NOMINEES_AT_ONCE).map(|it| self.nominate_at(*node, it)));
        }
        let advanced: Vec<bool> = stream::iter(calls).buffered(CALLS_IN_FLIGHT).collect().await;
        advanced.contains(&true)
    }

    async fn nominate_at(&self, primary: NodeId, nominees: &[Nominee]) -> bool {
        let request = Request::Nominate(nominees.to_vec()).encode();
        let answer = self.calls.peers.call(primary, request, self.context.options.call_timeout);
        let Ok(answer) = answer.await else { return false };
        let Some(Response::Evicted(gone)) = Response::decode(&answer) else { return false };
        // The primary's notices may be queued behind a batch whose answer waits for this memory.
        for (nominee, _) in nominees.iter().zip(&gone).filter(|(_, is_gone)| **is_gone) {
            if self.context.store.lock(nominee.slot).remove_nominee(*nominee) {
                self.context.metrics.store.evicted_notice.increment(1);
            }
        }
        gone.contains(&true) || nominees.iter().any(|it| it.state == NomineeState::Held)
    }

    /// Answers a replica's `Nominate`.
    pub(crate) fn judge_nominees(
        &self,
        replica: NodeId,
        nominees: &[Nominee],
    ) -> Response<'static> {
        let Some(link) = self.links.link(replica) else { return Response::Evicted(Vec::new()) };
        let mut to_drive = ToDrive::new();
        let mut notifier = self.primary.notifier(&mut to_drive);
        let judge = |nominee: &Nominee| {
            let mut shard = self.context.store.lock(nominee.slot);
            if !shard.header(nominee.slot).copy.is_primary() {
                return false;
            }
            let is_gone = shard.judge(*nominee, &mut notifier);
            if !is_gone && nominee.state == NomineeState::Dropped {
                link.set_dirty(nominee.slot);
            }
            is_gone
        };
        let gone = nominees.iter().take(NOMINEES_AT_ONCE).map(judge).collect();
        self.replicator.drive(to_drive);
        Response::Evicted(gone)
    }
}
