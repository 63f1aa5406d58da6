//! Bundles: the commands of one connection that go to the same node in one call.

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::types::{NodeId, WallMillis};
use chickadee_command::{CommandSpec, Runs};
use chickadee_peer::Call;
use chickadee_peer::wire::envelope::PART_CONTEXT_MAX;
use chickadee_peer::wire::key_list::LIST_OVERHEAD_MAX;
use chickadee_peer::wire::message::HEAD_MAX;
use chickadee_system::runtime::buffer_pool::PooledBuffer;
use chickadee_system::runtime::tasks::{BoxFuture, lock};
use smallvec::SmallVec;

use super::batch::Batch;
use super::ordering::OrderGuard;
use crate::routing::call::identity::OpenCall;

/// The initial capacity of a request or an answer, in bytes: enough for a typical pipeline.
pub(crate) const INITIAL_CAPACITY: usize = 2048;
/// The most bytes that a bundle of one operation adds to it: a header, a context, a call's id and
/// the fields of a key list.
pub(crate) const OVERHEAD_MAX: usize = HEAD_MAX + PART_CONTEXT_MAX + 32 + LIST_OVERHEAD_MAX;
/// The bundles for which an idle connection keeps memory.
const IDLE_BUNDLES_MAX: usize = 4;

/// Returns whether a command may be part of a bundle.
pub(crate) const fn may_be_bundled(spec: &CommandSpec) -> bool {
    may_be_batched(spec) && !spec.lengthens()
}

/// Returns whether a command may be part of a batch.
pub(crate) const fn may_be_batched(spec: &CommandSpec) -> bool {
    matches!(spec.runs, Runs::Slot | Runs::FanOut(_))
}

/// The bundles and the batch of one connection.
#[derive(Default)]
pub struct Bundles(pub(crate) Mutex<BundleList>);

/// The receiver of the results of bundled commands. Those of one bundle arrive in order.
pub type ReplySink<'a> = &'a mut dyn FnMut(BundlePosition, BundleReply);

/// A function that receives the arguments of a command, and the time that it took.
pub(crate) type RunTimeSink = Arc<dyn Fn(&[&[u8]], Duration) + Send + Sync>;

impl Bundles {
    /// Creates bundles that tell `slow_log` about each command that takes a measurable time.
    pub fn with_slow_log(slow_log: impl Fn(&[&[u8]], Duration) + Send + Sync + 'static) -> Self {
        Self(Mutex::new(BundleList { slow_log: Some(Arc::new(slow_log)), ..BundleList::default() }))
    }

    /// Frees the memory that many concurrent bundles have used.
    pub fn shrink(&self) {
        lock(&self.0).all.shrink_to(IDLE_BUNDLES_MAX);
    }
}

#[derive(Default)]
pub(crate) struct BundleList {
    /// The unanswered bundles. At most one for each node is *open*: it has not been sent.
    pub(crate) all: Vec<Bundle>,
    /// The number of the next bundle.
    pub(crate) next: u32,
    /// The connection's slow log.
    pub(crate) slow_log: Option<RunTimeSink>,
    pub(crate) batch: Option<BatchState>,
}

/// The batch of a connection. Its replies have positions as those of a bundle do.
pub(crate) struct BatchState {
    pub(crate) number: u32,
    /// The number of commands whose replies were passed on.
    pub(crate) answered: usize,
    /// The batch, unless `wave` has it.
    pub(crate) batch: Option<Box<Batch>>,
    pub(crate) wave: Option<BoxFuture<'static, Box<Batch>>>,
}

pub(crate) struct Bundle {
    pub(crate) number: u32,
    pub(crate) to: NodeId,
    pub(crate) opened_at: WallMillis,
    /// The encoded operations, preceded by `HEAD_MAX` bytes that are reserved for the request's
    /// header. They move to the call.
    pub(crate) request: PooledBuffer,
    pub(crate) members: SmallVec<[BundledCommand; 1]>,
    /// Whether an operation may have a value that is worth a reference.
    pub(crate) has_long_part: bool,
    /// The call, once the bundle is sent.
    pub(crate) sent: Option<BundleCall>,
}

impl Bundle {
    /// Opens a bundle with space for `capacity` bytes.
    #[inline]
    pub(crate) fn new(number: u32, to: NodeId, opened_at: WallMillis, capacity: usize) -> Self {
        let mut request =
            PooledBuffer::with_capacity(INITIAL_CAPACITY.max(capacity + OVERHEAD_MAX));
        request.extend_from_slice(&[0; HEAD_MAX]);
        let members = SmallVec::new();
        Self { number, to, opened_at, request, members, has_long_part: false, sent: None }
    }
}

/// A command of a bundle.
pub(crate) struct BundledCommand {
    pub(crate) spec: &'static CommandSpec,
    pub(crate) turn: OrderGuard,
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
pub(crate) struct BundleCall {
    pub(crate) request: Bytes,
    /// The range of the encoded operations in `request`.
    pub(crate) operations: Range<usize>,
    /// The positions of the commands whose receipts are chained, in ascending order.
    pub(crate) chained: Vec<u16>,
    /// The count of the node's answers when this call was made.
    pub(crate) answers: u64,
    pub(crate) call: Call,
    /// The id under which the receiver stores receipts.
    pub(crate) identity: Option<OpenCall>,
}
