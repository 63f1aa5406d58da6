//! Commands and lock requests that wait for the locks of a slot.
//!
//! They wait at the primary, in one queue for each slot. While the queue is not empty every new
//! request of the slot joins it, which keeps the order of each connection. Two kinds of request
//! bypass the queue, because the queued ones may be waiting for them: those of a transaction that
//! already holds locks in the slot, and, while clients are blocked, blocking commands such as
//! `BLPOP`. The thread that releases a lock executes the requests at the head of the queue.
//!
//! A wait may last longer than a call between two nodes. The primary then answers with a *ticket*,
//! and the coordinator collects the result with further calls. The request keeps its position.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::resp::errors;
use chickadee_base::types::{Key, Slot};
use chickadee_command::CommandSpec;
use chickadee_command::table::parse::keys;
use chickadee_command::transaction::steps;
use chickadee_peer::ServerAnswer;
use chickadee_peer::wire::envelope::Envelope;
use chickadee_peer::wire::message::{Response, SlotOperation};
use chickadee_peer::wire::operation::{OperationOutcome, OperationReply};
use chickadee_peer::wire::transaction::{LockRequest, SlotResponse, TransactionId};
use chickadee_system::metrics::GaugeGuard;
use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::tasks::{self, BoxFuture};
use tokio::sync::oneshot;

use super::SlotExecutor;
use crate::execution::locks::table::SlotLocks;
use crate::execution::locks::waiter::{Waiter, Work};
use crate::peers::link::quorum::acknowledgements;
use crate::routing::call::operation::ExecutionResult;
use crate::routing::call::{error_reply, proto_of};

/// The bytes that are charged for a waiter in addition to its request.
const WAITER_OVERHEAD: usize = 512;
/// The longest interval between two polls of a response that waits for acknowledgements.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The time after which `drain` leaves the rest of a queue to a new task.
const DRAIN_TIME: Duration = Duration::from_millis(1);
/// The error of a request that has waited too long.
pub(crate) const LOCKED: &str = "another transaction holds the keys";

impl SlotExecutor {
    /// Encodes the answer to a round, or to a request that has waited for locks.
    pub(super) fn encode_responses(&self, responses: Vec<SlotResponse>) -> Bytes {
        Response::Round(responses, self.programs.last_reading()).encode()
    }

    fn lock_response(&self, response: SlotResponse) -> ServerAnswer {
        ServerAnswer::Now(self.encode_responses(vec![response]))
    }

    /// Returns the response to a peer's operation. An operation that found its keys locked is
    /// queued, and answered when it has run.
    pub(crate) fn respond(
        self: &Arc<Self>,
        executed: ExecutionResult,
        reply: Bytes,
        envelope: &Envelope<'_>,
    ) -> ServerAnswer {
        self.try_respond(executed, reply, envelope)
            .unwrap_or_else(|| self.serve_parked(|| self.park_command(envelope)))
    }

    /// Queues a command that found its keys locked. The future returns the encoded response.
    pub(crate) fn park_command(
        self: &Arc<Self>,
        envelope: &Envelope<'_>,
    ) -> BoxFuture<'static, Bytes> {
        let request = envelope.encode();
        self.park(envelope.slot_op.slot, request.len(), Work::Command(request))
    }

    /// Queues a request for locks. The future returns the encoded response.
    pub(crate) fn park_lock(
        self: &Arc<Self>,
        id: TransactionId,
        slot: Slot,
        request: LockRequest,
    ) -> BoxFuture<'static, Bytes> {
        let bytes = request.keys.iter().map(|wanted| wanted.key.stored().len()).sum();
        self.park(slot, bytes, Work::Lock(id, request))
    }

    fn park(self: &Arc<Self>, slot: Slot, bytes: usize, work: Work) -> BoxFuture<'static, Bytes> {
        let Some(room) = self.context.transient_memory.try_reserve(bytes + WAITER_OVERHEAD) else {
            return Box::pin(std::future::ready(Response::MemoryBusy.encode()));
        };
        let (result, receiver) = oneshot::channel();
        let counted = GaugeGuard::new(&self.context.metrics.transactions.waiting);
        let since = self.context.clock.now();
        let waiter = Waiter { work, since, result, _room: room, _counted: counted };
        self.key_locks.with_locks(&mut self.context.store.lock(slot), slot, |locks| {
            // The other waiters may be waiting for the holder of the keyspace lock.
            if matches!(waiter.work, Work::Lock(..)) && self.key_locks.keyspace.is_held() {
                locks.queue_mut().push_front(waiter);
            } else {
                locks.queue_mut().push_back(waiter);
            }
        });
        // The lock may have been released since the request was refused.
        self.drain(slot);
        Box::pin(async move {
            let Ok(served) = receiver.await else { return Response::NotPrimary(None).encode() };
            // A response that waits for acknowledgements notices its timeout only when it is
            // polled, so poll it at intervals.
            let mut response = std::pin::pin!(served.ready());
            loop {
                if let Some(response) = within(POLL_INTERVAL, &mut response).await {
                    return response;
                }
            }
        })
    }

    /// Executes the requests at the head of a slot's queue, up to the first that has to wait. After
    /// `DRAIN_TIME` it leaves the rest to a new task, so that the thread's other work goes on.
    pub(crate) fn drain(self: &Arc<Self>, slot: Slot) {
        let mut next = self.key_locks.with_locks(
            &mut self.context.store.lock(slot),
            slot,
            SlotLocks::begin_drain,
        );
        let until = self.context.clock.now() + DRAIN_TIME;
        while let Some(waiter) = next {
            let blocked = self.execute_waiter(slot, waiter);
            let pauses = blocked.is_none() && self.context.clock.now() >= until;
            next = self.key_locks.with_locks(&mut self.context.store.lock(slot), slot, |locks| {
                if pauses { locks.end_drain() } else { locks.continue_drain(blocked) }
            });
            if pauses {
                let executor = Arc::clone(self);
                tasks::spawn("lock queue", async move {
                    tokio::task::yield_now().await;
                    executor.drain(slot);
                });
            }
        }
    }

    /// Executes a waiter, or returns it if it has to wait longer.
    fn execute_waiter(self: &Arc<Self>, slot: Slot, waiter: Waiter) -> Option<Waiter> {
        if waiter.result.is_closed() {
            return None;
        }
        let served = match &waiter.work {
            Work::Lock(id, request) => self.respond_to_lock(*id, slot, request),
            Work::Command(request) => {
                let envelope = Envelope::decode(request)?;
                self.drain_after_turns(envelope.spec, &envelope.slot_op);
                let (executed, reply) = self.execute_for_peer(&envelope);
                self.try_respond(executed, reply, &envelope)
            }
        };
        let Some(served) = served else { return Some(waiter) };
        self.context.metrics.transactions.waits.increment(1);
        drop(waiter.result.send(served));
        None
    }

    /// Returns the response to a request for locks; `None` if the request has to be queued.
    fn respond_to_lock(
        &self,
        id: TransactionId,
        slot: Slot,
        request: &LockRequest,
    ) -> Option<ServerAnswer> {
        let (answer, held) = match self.try_lock(id, slot, request) {
            (SlotResponse::Busy, _) => return None,
            (response, None) => return Some(self.lock_response(response)),
            (response, Some(held)) => (self.lock_response(response), held),
        };
        Some(ServerAnswer::Later(Box::pin(async move {
            acknowledgements(&[held]).await;
            answer.ready().await
        })))
    }

    /// Arranges for the queue to be drained again when the current turn at each of the operation's
    /// keys ends. A *turn* lasts from the wake-up of a blocked client until that client runs its
    /// command.
    fn drain_after_turns(self: &Arc<Self>, spec: &CommandSpec, slot_op: &SlotOperation<'_>) {
        let waits = &self.observers.waits;
        if !waits.has_waiters() {
            return;
        }
        let keys = steps(spec, slot_op.db, &slot_op.args)
            .flat_map(|step| keys(step.spec, step.args).map(move |name| Key::new(step.db, name)));
        for end in keys.filter_map(|key| waits.end_of_turn(key.stored())) {
            let executor = Arc::clone(self);
            let slot = slot_op.slot;
            tasks::spawn("lock queue", async move {
                let _the_sender_is_only_dropped = end.await;
                executor.drain(slot);
            });
        }
    }

    /// Fails the waiters of a slot that have waited too long. If any transaction holds locks in the
    /// slot under a lease, they may wait for the operation timeout plus the time limit of a script.
    /// If none does, and an intent still blocks them, for example because its coordinator died,
    /// they may wait only for the operation timeout, which is also how long a command waits for a
    /// failover.
    pub(crate) fn expire_waiters(&self, slot: Slot) {
        let now = self.context.clock.now();
        let expired =
            self.key_locks.with_locks(&mut self.context.store.lock(slot), slot, |locks| {
                let script = if locks.has_leases() || self.key_locks.keyspace.is_held() {
                    self.programs.scripts.time_limit()
                } else {
                    Duration::ZERO
                };
                let timeout = self.context.options.op_timeout + script;
                let is_expired = |waiter: &&Waiter| now.saturating_since(waiter.since) >= timeout;
                let queue = locks.queue_mut();
                let count = queue.iter().take_while(is_expired).count();
                queue.drain(..count).collect::<Vec<_>>()
            });
        self.context.metrics.transactions.wait_timeouts.increment(expired.len() as u64);
        for Waiter { work, result, .. } in expired {
            let served = match &work {
                Work::Lock(..) => self.lock_response(SlotResponse::Busy),
                Work::Command(request) => {
                    let Some(envelope) = Envelope::decode(request) else { continue };
                    let error =
                        error_reply(proto_of(&envelope.slot_op), &errors::try_again(LOCKED));
                    let reply = OperationReply::new(OperationOutcome::NotExecuted, error);
                    ServerAnswer::Now(envelope.response(&reply))
                }
            };
            drop(result.send(served));
        }
    }

    /// Calls `park` and returns the ticket for its response; `None`, without calling `park`, if no
    /// ticket is available.
    pub(crate) fn issue_ticket(
        &self,
        park: impl FnOnce() -> BoxFuture<'static, Bytes>,
    ) -> Option<u64> {
        let tickets = &self.key_locks.tickets;
        let number = tickets.next_number()?;
        tickets.insert(number, park(), self.context.clock.now());
        Some(number)
    }

    /// Queues a peer's request by calling `park`, and answers with the response or with its ticket.
    pub(crate) fn serve_parked(
        self: &Arc<Self>,
        park: impl FnOnce() -> BoxFuture<'static, Bytes>,
    ) -> ServerAnswer {
        match self.issue_ticket(park) {
            Some(number) => self.serve_ticket(number),
            None => ServerAnswer::Now(Response::MemoryBusy.encode()),
        }
    }

    /// Answers with the response for a ticket. If that is not ready within a fraction of the call's
    /// timeout, answers with the ticket again.
    pub(crate) fn serve_ticket(self: &Arc<Self>, number: u64) -> ServerAnswer {
        let executor = Arc::clone(self);
        let Some(mut response) = executor.key_locks.tickets.remove(number) else {
            return ServerAnswer::Now(Response::Unsupported.encode());
        };
        ServerAnswer::Later(Box::pin(async move {
            within(executor.context.options.call_timeout / 4, &mut response).await.unwrap_or_else(
                || {
                    executor.key_locks.tickets.insert(
                        number,
                        response,
                        executor.context.clock.now(),
                    );
                    Response::Parked(number).encode()
                },
            )
        }))
    }

    /// Answers another node's request for locks. If they cannot be granted at once, the request is
    /// queued, and the answer may be a ticket with which that node collects the response later.
    pub(crate) fn serve_lock(
        self: &Arc<Self>,
        id: TransactionId,
        slot: Slot,
        request: LockRequest,
    ) -> ServerAnswer {
        self.respond_to_lock(id, slot, &request)
            .unwrap_or_else(|| self.serve_parked(|| self.park_lock(id, slot, request)))
    }
}
