//! The progress of a node's shutdown, which the other parts can only observe.

use std::sync::Mutex;
use std::sync::atomic::AtomicUsize;

use chickadee_system::runtime::tasks::Latch;

/// The progress of a pause or a leave. Only `stop` advances it.
pub(crate) struct ShutdownState {
    /// Opens when the node starts to stop. From then on the node reports that it is not ready.
    pub(super) begun: Latch,
    /// Opens when the node has stopped.
    pub(super) ended: Latch,
    /// The latch that cancels the leave of `withdraw_or_stay`, while there is such a leave.
    pub(super) leave_cancellation: Mutex<Option<Latch>>,
    /// The number of slots that a leave did not hand over.
    pub(super) abandoned_slots: AtomicUsize,
}

impl ShutdownState {
    /// Returns the state of a running node, whose stop will open `begun`.
    pub(super) fn new(begun: Latch) -> Self {
        Self {
            begun,
            ended: Latch::new(),
            leave_cancellation: Mutex::new(None),
            abandoned_slots: AtomicUsize::new(0),
        }
    }

    /// Returns whether the node is stopping or has stopped.
    #[inline]
    pub(crate) fn has_begun(&self) -> bool {
        self.begun.is_open()
    }

    /// Returns whether the node has stopped.
    pub(crate) fn has_ended(&self) -> bool {
        self.ended.is_open()
    }

    /// Waits until the node starts to stop.
    pub(crate) async fn wait_for_begin(&self) {
        self.begun.opened().await;
    }

    /// Waits until the node has stopped.
    pub(crate) async fn wait_for_end(&self) {
        self.ended.opened().await;
    }
}
