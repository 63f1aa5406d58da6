//! One request to wait in a primary's queues: how a coordinator sends it, and how it is served.
//!
//! The coordinator renews its request after two seconds, or when the primary loses the slot. A node
//! queues up to 65,536 waiter sets, and 2,048 from each peer. Further ones poll once a second.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::types::{BodyRef, Kind, NodeId, Slot};
use chickadee_command::blocking;
use chickadee_peer::ServerAnswer;
use chickadee_peer::wire::message::{Request, Response, Ticket, WaitRequest};
use chickadee_peer::wire::raw::Args;
use chickadee_store::EntryRef;
use chickadee_system::runtime::clock::within;

use super::Dispatcher;
use crate::events::observers::wait_queues::{WaitCondition, WaiterHandle, WakeReason};
use crate::events::observers::waiter_sets::Awaited;
use crate::limits::{BLOCKED_MAX, BLOCKED_REMOTE_MAX};

/// How long a primary holds a peer's wait request before it answers that there is no data.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause after a wake-up that found no data, or after a redirect to another primary.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(2);
/// The pause after `TRYAGAIN`, or when the primary is unknown or unreachable.
pub(super) const UNAVAILABLE_PAUSE: Duration = Duration::from_millis(50);
/// The pause before the next request to a primary that has too many waiters.
const QUEUE_FULL_PAUSE: Duration = Duration::from_secs(1);

/// The result of trying to join the wait queues at this node.
enum JoinResult {
    Queued(WaiterHandle),
    NotPrimary,
    /// Too many clients are waiting.
    Full,
}

/// The end of a request to wait.
pub(super) enum WaitResult {
    /// There is data.
    Woken(QueuePlace),
    /// There is no data yet.
    TimedOut,
    /// The request may be repeated after this pause.
    Failed(Duration),
}

/// A waiter's place or turn at a primary, which it gives up when this is dropped.
pub(super) struct QueuePlace {
    dispatcher: Arc<Dispatcher>,
    node: NodeId,
    slot: Slot,
    /// `None` if the primary has removed the waiter.
    ticket: Option<Ticket>,
}

impl Dispatcher {
    /// Waits at the primary until one of the keys has data of type `kind`, or any value for `None`.
    pub(super) async fn wait_at_primary(
        self: &Arc<Self>,
        awaited: &Awaited,
        kind: Option<Kind>,
        ticket: Ticket,
    ) -> WaitResult {
        let slot = awaited.slot;
        let Some(node) = self.roles.route_to_primary(&self.context.view(), slot).node else {
            return WaitResult::Failed(UNAVAILABLE_PAUSE);
        };
        let (keys, marks) =
            awaited.keys.iter().map(|(key, mark)| (key.stored(), &mark[..])).unzip();
        let request = WaitRequest {
            ticket,
            slot,
            kind: kind.map_or(0, Kind::number),
            keys: Args::Own(keys),
            marks: Args::Own(marks),
        };
        let mut place =
            QueuePlace { dispatcher: Arc::clone(self), node, slot, ticket: Some(ticket) };
        let answer = if node == self.context.options.me {
            self.wait(slot, self.join(&request), None).await
        } else {
            self.wait_remotely(node, request).await
        };
        let response = Response::decode(&answer);
        let has_turn = kind.is_some() && response == Some(Response::Present(true));
        place.ticket.take_if(|_| response.is_some() && !has_turn);
        WaitResult::Failed(match response {
            Some(Response::Present(true)) => return WaitResult::Woken(place),
            Some(Response::Present(false)) => return WaitResult::TimedOut,
            Some(Response::NotPrimary(Some(hint))) if hint.node != node => {
                self.roles.hints().set(slot, hint.node, hint.term);
                RETRY_PAUSE
            }
            Some(Response::MemoryBusy) => QUEUE_FULL_PAUSE,
            _ => {
                self.roles.hints().clear_if(slot, node);
                UNAVAILABLE_PAUSE
            }
        })
    }

    /// Asks another node to answer when there is data. Returns no bytes if the call fails, or if
    /// after a change of the view this node routes the slot to a node other than `node`.
    async fn wait_remotely(&self, node: NodeId, request: WaitRequest<'_>) -> Bytes {
        let slot = request.slot;
        let mut views = self.roles.view_changes();
        let answers = self.links.answers_of(node);
        let timeout = LONG_POLL_TIMEOUT + self.context.options.call_timeout;
        let mut call = self.calls.peers.call(node, Request::Await(request).encode(), timeout);
        loop {
            tokio::select! {
                biased;
                answer = &mut call => {
                    self.calls.note_call(node, answers, &answer);
                    return answer.unwrap_or_default();
                }
                _ = views.changed() => {
                    if self.roles.route_to_primary(&self.context.view(), slot).node != Some(node) {
                        return Bytes::new();
                    }
                }
            }
        }
    }

    /// Serves a peer's request to start or cancel the wait of one of its clients.
    pub(crate) fn serve_waiting(self: &Arc<Self>, request: &Request<'_>) -> ServerAnswer {
        let unsupported = ServerAnswer::Now(Response::Unsupported.encode());
        let wait_request = match request {
            Request::Await(wait_request) => wait_request,
            Request::Leave(slot, ticket) => {
                self.observers.waits.leave(*slot, *ticket);
                return ServerAnswer::Now(Response::Present(true).encode());
            }
            _ => return unsupported,
        };
        if wait_request.kind != 0 && Kind::numbered(wait_request.kind).is_none() {
            return unsupported;
        }
        // Join before returning: the next request may cancel the wait.
        let joined = self.join(wait_request);
        let dispatcher = Arc::clone(self);
        let slot = wait_request.slot;
        ServerAnswer::Later(Box::pin(async move {
            dispatcher.wait(slot, joined, Some(LONG_POLL_TIMEOUT)).await
        }))
    }

    /// Waits until there is data or this node is no longer the primary, and returns the response.
    /// After `timeout` it answers that there is no data yet.
    async fn wait(&self, slot: Slot, joined: JoinResult, timeout: Option<Duration>) -> Bytes {
        let called = match joined {
            JoinResult::Queued(mut waiting) => match timeout {
                Some(time) => within(time, waiting.woken()).await,
                None => Some(waiting.woken().await),
            },
            JoinResult::NotPrimary => Some(WakeReason::NotPrimary),
            JoinResult::Full => return Response::MemoryBusy.encode(),
        };
        let response = match called {
            Some(WakeReason::DataReady) => Response::Present(true),
            Some(WakeReason::NotPrimary) => Response::NotPrimary(self.roles.hint(slot)),
            None => Response::Present(false),
        };
        response.encode()
    }

    /// Queues a waiter. Each key has a *mark*, the condition that the command waits for on it.
    fn join(&self, request: &WaitRequest<'_>) -> JoinResult {
        let WaitRequest { ticket, slot, .. } = *request;
        let kind = Kind::numbered(request.kind);
        let keys = || request.keys.iter().copied().zip(request.marks.iter().copied());
        let limit =
            if ticket.node == self.context.options.me { BLOCKED_MAX } else { BLOCKED_REMOTE_MAX };
        let now = self.context.clock.wall();
        let shard = self.context.store.lock(slot);
        if !shard.header(slot).copy.is_primary() {
            return JoinResult::NotPrimary;
        }
        let has_data = |(key, mark)| {
            let entry = shard.find(slot, key).filter(|entry| entry.is_live(now));
            match (kind, entry.map(EntryRef::body)) {
                (None, body) => body.is_some(),
                (Some(kind), Some(BodyRef::Collection(found, blocks))) => {
                    blocking::is_ready(kind, Some((found, blocks)), mark)
                }
                (Some(kind), _) => blocking::is_ready(kind, None, mark),
            }
        };
        let has_data: Vec<bool> = keys().map(has_data).collect();
        let wanted = WaitCondition::new(slot, kind, keys());
        // The shard is still locked, so no write can come between the check and the join.
        self.observers
            .waits
            .join(ticket, wanted, &has_data, limit)
            .map_or(JoinResult::Full, JoinResult::Queued)
    }
}

impl Drop for QueuePlace {
    fn drop(&mut self) {
        let Some(ticket) = self.ticket else { return };
        let Dispatcher { context, observers, calls, .. } = &*self.dispatcher;
        if self.node == context.options.me {
            return observers.waits.leave(self.slot, ticket);
        }
        let request = Request::Leave(self.slot, ticket).encode();
        // Starting the call sends the request. The answer is not needed.
        drop(calls.peers.call(self.node, request, context.options.call_timeout));
    }
}
