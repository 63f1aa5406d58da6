//! Bundles: the commands of one connection that go to the same node in one call.

use std::ops::Range;
use std::sync::Mutex;
use std::task::{Context, Poll};

use bytes::Bytes;

use crate::cluster::call::identity::OpenCall;
use crate::command::{CommandSpec, Runs};
use crate::peer::Call;
use crate::runtime::buffer_pool::PooledBuffer;
use crate::runtime::tasks::{BoxFuture, lock};
use crate::types::NodeId;
use smallvec::SmallVec;

use super::ordering::OrderGuard;

/// The initial capacity of a request or an answer, in bytes: enough for a typical pipeline.
pub(in crate::cluster) const INITIAL_CAPACITY: usize = 2048;

/// Returns whether a command may be part of a bundle.
pub(in crate::cluster) const fn may_be_bundled(row: &CommandSpec) -> bool {
    matches!(row.runs, Runs::Slot | Runs::FanOut(_)) && !row.lengthens()
}

/// The bundles of one connection, or of one command that is split by slot.
#[derive(Default)]
pub struct Bundles(pub(in crate::cluster) Mutex<BundleList>);

/// The receiver of the results of bundled commands. Those of one bundle arrive in order.
pub type ReplySink<'a> = &'a mut dyn FnMut(BundlePosition, BundleReply);

impl Bundles {
    /// Polls `sent` and the bundles of earlier calls. Is ready once all are answered.
    pub(crate) fn poll_futures(
        &self,
        sent: Vec<SentBundle>,
        context: &mut Context<'_>,
        sink: ReplySink<'_>,
    ) -> Poll<()> {
        let futures = &mut lock(&self.0).futures;
        futures.extend(sent);
        futures.retain_mut(|sent| {
            let Poll::Ready(replies) = sent.replies.as_mut().poll(context) else { return true };
            for (index, reply) in replies.into_iter().enumerate() {
                sink(BundlePosition { bundle: sent.number, index }, reply);
            }
            false
        });
        if futures.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    }
}

#[derive(Default)]
pub(in crate::cluster) struct BundleList {
    /// The unsent bundles: at most one for each node.
    pub(in crate::cluster) open: Vec<Bundle>,
    pub(in crate::cluster) sent: Vec<BundleCall>,
    /// The bundles that are awaited through their futures.
    pub(in crate::cluster) futures: Vec<SentBundle>,
    /// The number of the next bundle.
    pub(in crate::cluster) next: u32,
}

pub(in crate::cluster) struct Bundle {
    pub(in crate::cluster) number: u32,
    pub(in crate::cluster) to: NodeId,
    /// The encoded operations, preceded by `HEAD_MAX` bytes that are reserved for the request's
    /// header.
    pub(in crate::cluster) request: PooledBuffer,
    pub(in crate::cluster) members: SmallVec<[BundledCommand; 1]>,
}

/// A command of a bundle.
pub(in crate::cluster) struct BundledCommand {
    pub(in crate::cluster) row: &'static CommandSpec,
    pub(in crate::cluster) turn: OrderGuard,
}

/// A bundle in flight.
pub struct SentBundle<R = Bytes> {
    /// The number by which its commands refer to it.
    pub number: u32,
    /// The results of its commands.
    pub replies: BoxFuture<'static, Vec<BundleReply<R>>>,
}

/// The result of one command of a bundle.
pub enum BundleReply<R = Bytes> {
    /// The encoded reply.
    Reply(R),
    /// The command got no reply. The future retries it outside any bundle if a retry is safe, and
    /// otherwise returns an error reply.
    Retry(BoxFuture<'static, R>),
}

/// The position of a command's reply among the bundles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BundlePosition {
    /// The number of the bundle.
    pub bundle: u32,
    /// The command's index in the bundle.
    pub index: usize,
}

/// The call that carries a bundle.
pub(in crate::cluster) struct BundleCall {
    pub(in crate::cluster) number: u32,
    pub(in crate::cluster) to: NodeId,
    pub(in crate::cluster) request: Bytes,
    /// The range of the encoded operations in `request`.
    pub(in crate::cluster) operations: Range<usize>,
    /// The positions of the commands whose receipts are chained, in ascending order.
    pub(in crate::cluster) chained: Vec<u16>,
    pub(in crate::cluster) members: SmallVec<[BundledCommand; 1]>,
    /// The number of calls that the node had answered when this one was made.
    pub(in crate::cluster) answers: u64,
    pub(in crate::cluster) call: Call,
    /// The id under which the receiver stores receipts.
    pub(in crate::cluster) identity: Option<OpenCall>,
}
