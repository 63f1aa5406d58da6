//! Counts the operations that other nodes send to this one.

use crate::runtime::stripe::StripedCounter;

/// The number of operations received from peers. A round of a transaction (one message from its
/// coordinator) counts as one.
#[derive(Debug, Default)]
pub(in crate::cluster) struct PeerOperations(StripedCounter);

impl PeerOperations {
    /// Counts the operations of one request.
    pub(in crate::cluster) fn add(&self, operations: usize) {
        self.0.add(operations as u64);
    }

    /// Returns the count since the node's start.
    pub(in crate::cluster) fn total(&self) -> u64 {
        self.0.total()
    }
}
