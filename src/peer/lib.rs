//! Communication between nodes: calls, bulk streams, and the traits that send and serve them.
//!
//! This crate is internal to `chickadee`, and promises no interface. It may use `base`, `system`
//! and `command`, and knows nothing of the store. Start reading at this file, then [`wire`].
//! [`membership`] builds on that: it finds the nodes and detects their failures.
//!
//! This file defines the interface. `wire` defines the messages, `quic` implements the interface
//! over the network, and `memory` implements it within one process, for tests.
//!
//! A call's request and answer are opaque bytes. Small calls from one thread to one peer share an
//! ordered connection, called a *lane*. Both implementations give these guarantees, which a common
//! test suite checks:
//!
//! - Calls from one thread to one peer arrive in the order in which they were started, if their
//!   payload is at most [`chickadee_base::limits::LANE_PAYLOAD_MAX`]. Larger calls use a separate
//!   stream and may be overtaken.
//! - A call waits while its lane is full.
//! - A call ends when its timeout expires, or a little later if many calls are queued before it.
//!   For a large payload, the timeout covers the time from the arrival of the request to the start
//!   of the answer. The transfer itself fails if it stalls for [`crate::limits::TRANSFER_STALL`].
//! - If [`CallError::is_not_executed`] is true, the peer did not execute the call.
//!
//! `quic` waits beyond these limits for a peer that shows signs of life.

pub mod limits;
pub mod membership;
pub mod memory;
pub mod piggyback;
pub mod quarantine;
pub mod quic;
pub mod vitals;
pub mod wire;

use std::fmt;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::types::{Generation, Instant, NodeId};
use chickadee_system::runtime::tasks::BoxFuture;
use thiserror::Error;
use tokio::sync::{mpsc, oneshot};

/// The reason why a call has no answer.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CallError {
    /// No connection could be made within the timeout; nothing was sent.
    #[error("peer is not reachable: {0}")]
    Unreachable(String),
    /// The call was sent and not answered within the timeout. It may have been executed.
    #[error("peer did not answer in time")]
    TimedOut,
    /// The call was sent and the connection was lost before the answer. It may have been executed.
    #[error("connection to peer was lost")]
    Lost,
    /// The peer rejected the connection, for example for a different secret or cluster name.
    /// `not_understood` returns this variant too.
    #[error("peer refused: {0}")]
    Refused(String),
    /// The releases of the two nodes cannot work together; nothing was sent.
    #[error("{0}")]
    Incompatible(String),
    /// The payload is larger than any peer accepts; nothing was sent.
    #[error("message is too large")]
    TooLarge,
}

impl CallError {
    /// Returns the error for an answer that does not match the request. The error is `Refused`, so
    /// `is_not_executed` is true for it although the peer has answered. Where a caller relies on
    /// `is_not_executed`, use this error only if the answer shows that nothing was executed.
    pub fn not_understood() -> Self {
        Self::Refused("the answer was not understood".to_owned())
    }

    /// Returns whether the peer certainly did not execute the call.
    pub const fn is_not_executed(&self) -> bool {
        match self {
            Self::Unreachable(_) | Self::Refused(_) | Self::Incompatible(_) | Self::TooLarge => {
                true
            }
            Self::TimedOut | Self::Lost => false,
        }
    }
}

/// The class of a call. Each has its own capacity for large calls, because the answer to a command
/// waits for its replication and its messages. With one capacity, two nodes that send each other
/// commands would deadlock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CallClass {
    /// A command, or any other request.
    Command,
    /// A batch of writes for a replica.
    Replication,
    /// A pub/sub message.
    Message,
}

/// The result of a call.
pub type Answer = Result<Bytes, CallError>;

/// A future for the answer of a started call. Dropping it discards the answer, but does not cancel
/// the call.
pub struct Call(AnswerSource);

enum AnswerSource {
    Channel(oneshot::Receiver<Answer>),
    /// A numbered place, until the answer has been taken from it.
    Place(Arc<dyn AnswerPlaces>, Option<usize>),
}

/// The owner of numbered places for answers.
trait AnswerPlaces: Send + Sync {
    /// Takes the answer, which releases the place.
    fn poll_answer(&self, place: usize, context: &Context<'_>) -> Poll<Answer>;

    /// Releases a place whose answer was not taken.
    fn release(&self, place: usize);
}

impl Call {
    /// Creates a call that `receiver` completes. A dropped sender yields [`CallError::Lost`].
    pub const fn new(receiver: oneshot::Receiver<Answer>) -> Self {
        Self(AnswerSource::Channel(receiver))
    }

    /// Creates a call that is already complete.
    pub(crate) fn ready(answer: Answer) -> Self {
        let (sender, receiver) = oneshot::channel();
        let _receiver_is_held_below = sender.send(answer);
        Self::new(receiver)
    }
}

impl Future for Call {
    type Output = Answer;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Answer> {
        match &mut self.0 {
            AnswerSource::Channel(receiver) => {
                Pin::new(receiver).poll(context).map(|got| got.unwrap_or(Err(CallError::Lost)))
            }
            AnswerSource::Place(places, place) => {
                let answer = ready!(places.poll_answer(place.expect("a call ends once"), context));
                *place = None;
                Poll::Ready(answer)
            }
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if let AnswerSource::Place(places, Some(place)) = &self.0 {
            places.release(*place);
        }
    }
}

impl fmt::Debug for Call {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Call").finish_non_exhaustive()
    }
}

/// A two-way message stream with one peer, on a dedicated connection. Used by syncs.
///
/// Both directions are bounded, and a message is at most [`crate::limits::BULK_MESSAGE_MAX`].
/// Dropping the sender ends the stream cleanly. The receiver yields `None` at a clean end, and an
/// error if the stream was aborted.
#[derive(Debug)]
pub struct BulkStream {
    /// Messages to the peer.
    pub outgoing: mpsc::Sender<BulkMessage>,
    /// Messages from the peer.
    pub incoming: mpsc::Receiver<Answer>,
}

/// An outgoing message of a bulk stream.
#[derive(Clone, Debug)]
pub struct BulkMessage {
    /// The time at which the sender read the content. If the sender stalls after that, it sends
    /// outdated content when it resumes. The receiver therefore aborts the stream if a message is
    /// at least [`crate::limits::BULK_STALE`] old.
    pub read_at: Instant,
    /// The content, at most [`crate::limits::BULK_MESSAGE_MAX`] bytes.
    pub bytes: Bytes,
}

/// The identity of a peer. If its certificate is derived from the cluster secret, the certificate
/// proves the node id; otherwise the id in the peer's *hello*, its first message on a connection,
/// is trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Caller {
    /// The peer's node id.
    pub node: NodeId,
    /// The peer's current generation.
    pub generation: Generation,
}

/// The transport's view of the member table.
pub trait Directory: Send + Sync + 'static {
    /// Returns the peer address of a member; `None` if it is unknown or dead.
    fn locate(&self, node: NodeId) -> Option<SocketAddr>;

    /// Returns the cluster's level; 0 if there is none yet.
    fn level(&self) -> u16;

    /// Returns the number of other members. Dead ones count, so that a failure moves no lanes.
    fn peer_count(&self) -> usize {
        0
    }

    /// Returns the members that may relay a connection to `node`.
    fn relays(&self, _node: NodeId) -> Vec<NodeId> {
        Vec::new()
    }
}

/// The client side of the transport. Each shard thread has its own instance, because a lane belongs
/// to the thread that opens it. In a large cluster, or beyond `peer.lanes`, a thread may use the
/// lane of another thread.
pub trait Peers: Send + Sync + 'static {
    /// Starts a call. It is enqueued before this returns.
    fn call(&self, to: NodeId, request: Bytes, timeout: Duration) -> Call;

    /// Like [`Self::call`], which uses [`CallClass::Command`].
    fn call_as(&self, _class: CallClass, to: NodeId, request: Bytes, timeout: Duration) -> Call {
        self.call(to, request, timeout)
    }

    /// Calls the node at a peer address. Used for seeds, whose node id is not known.
    fn call_address(
        &self,
        to: SocketAddr,
        request: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<(Caller, Bytes), CallError>>;

    /// Opens a bulk stream.
    fn open_bulk(
        &self,
        to: NodeId,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<BulkStream, CallError>>;
}

/// The answer to a request, immediate or deferred.
pub enum ServerAnswer {
    /// An answer that is ready.
    Now(Bytes),
    /// A deferred answer. Later requests on the lane do not wait for it. The QUIC transport polls
    /// the future at least once a second.
    Later(BoxFuture<'static, Bytes>),
}

impl ServerAnswer {
    /// Waits for the answer.
    pub async fn ready(self) -> Bytes {
        match self {
            Self::Now(answer) => answer,
            Self::Later(answer) => answer.await,
        }
    }
}

/// The server side of the transport. Its methods run on the thread that accepted the lane, and must
/// not block.
pub trait Serve: Send + Sync + 'static {
    /// Answers one request. `request` borrows from the lane's buffer; `timeout` is the time left
    /// until the caller's timeout.
    fn serve(&self, from: Caller, request: &[u8], timeout: Duration) -> ServerAnswer;

    /// Called before a batch of requests that arrived together is served, so that the node can
    /// first check whether it has stalled.
    fn wake(&self, _now: Instant) {}

    /// Prefetches the memory that the next requests will read, in one batch.
    fn prepare(&self, _requests: &mut dyn Iterator<Item = &[u8]>) {}

    /// Returns a session that serves a lane instead of [`Self::serve`], and may send piggybacked
    /// batches.
    fn open_session(self: Arc<Self>, _from: Caller) -> Option<Box<dyn piggyback::LaneSession>> {
        None
    }

    /// Applies the records of a piggybacked batch. Returns whether this node now counts as a copy
    /// of all.
    fn apply_records(&self, _primary: NodeId, _records: &[u8]) -> bool {
        false
    }

    /// Serves a bulk stream that a peer opened.
    fn serve_bulk(&self, from: Caller, stream: BulkStream);
}
