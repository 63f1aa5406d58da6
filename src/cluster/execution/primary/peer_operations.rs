//! Counts the operations that other nodes send to this one.

use chickadee_system::runtime::stripe::StripedCounter;

/// The number of operations received from peers. A round of a transaction (one message from its
/// coordinator) counts as one.
#[derive(Debug, Default)]
pub(crate) struct PeerOperations(StripedCounter);

impl PeerOperations {
    /// Counts the operations of one request.
    pub(crate) fn add(&self, operations: usize) {
        self.0.add(operations as u64);
    }

    /// Returns the count since the node's start.
    pub(crate) fn total(&self) -> u64 {
        self.0.total()
    }
}
