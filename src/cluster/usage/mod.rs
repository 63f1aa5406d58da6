//! Usage by prefix and hot keys: connects the estimators in [`chickadee_usage`] to the
//! cluster.
//!
//! Every key is counted at its primary, so copies are not counted twice.
//!
//! - `recorder` owns the samples of this node.
//! - `hooks` passes samples from the data path to the recorder.
//! - `gather` builds this node's reports, and collects those of all members.
//! - `use_times` estimates when a key was last used.

mod gather;
pub(super) mod hooks;
mod recorder;
mod use_times;

use std::sync::Arc;

use recorder::UsageRecorder;
use use_times::UseTimes;

use crate::context::NodeContext;
use crate::peers::peer_calls::PeerCalls;

/// Samples this node's operations, and builds its usage reports.
pub(super) struct Usage {
    context: Arc<NodeContext>,

    pub(super) recorder: UsageRecorder,
    pub(super) use_times: UseTimes,
}

impl Usage {
    pub(super) fn new(context: &Arc<NodeContext>) -> Arc<Self> {
        Arc::new(Self {
            context: Arc::clone(context),
            recorder: UsageRecorder::default(),
            use_times: UseTimes::default(),
        })
    }
}

/// Collects the usage reports of all members.
pub(super) struct UsageCollector {
    pub(super) context: Arc<NodeContext>,
    pub(super) calls: Arc<PeerCalls>,
    pub(super) usage: Arc<Usage>,
}
