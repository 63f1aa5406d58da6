//! What a node reports of the pub/sub messages that it could not deliver to a peer.

use std::time::Duration;

use chickadee_base::types::Generation;
use serde::{Deserialize, Serialize};

/// The losses of one process for one peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossReport {
    /// The generation with which the process has started.
    pub process: Generation,
    /// The time of the newest message that may not have reached the peer, on the process's clock.
    pub last_loss: Option<Duration>,
    /// Whether the process stops, and publishes nothing more.
    pub is_final: bool,
}
