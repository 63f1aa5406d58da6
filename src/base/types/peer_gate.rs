//! The switch that keeps a node from communicating with any peer.
//!
//! The built-in secret is public, and a member can read every key. So a node with that secret
//! closes its gate while it restricts its clients. The transport then neither accepts nor dials a
//! connection, and gossip is neither sent nor received.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A handle to a node's gate, which is open at first.
#[derive(Clone, Debug, Default)]
pub struct PeerGate(Arc<AtomicBool>);

impl PeerGate {
    /// Closes or opens the gate.
    pub fn set_closed(&self, is_closed: bool) {
        self.0.store(is_closed, Ordering::SeqCst);
    }

    /// Returns whether the node must not communicate with peers.
    pub fn is_closed(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }
}
