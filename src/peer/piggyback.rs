//! The interface for piggybacked replication: writes that travel with the answers of a lane.
//!
//! If the caller is the replica of its own write, the server sends the records and a *provisional
//! answer* together. The caller applies the records, and only then accepts the answer. It confirms
//! them with its next call, after 10 ms, or when the server asks. If it declines them or does not
//! confirm within 50 ms, the server replicates and answers in the usual way.

use std::task::Waker;
use std::time::Duration;

use super::ServerAnswer;

/// The server's state for one incoming lane. A *turn* serves the requests that arrived together.
pub trait LaneSession: Send {
    /// Like [`super::Serve::serve`]. Returns `None` if it keeps the answer until the turn ends.
    fn serve(&mut self, id: u64, request: &[u8], timeout: Duration) -> Option<ServerAnswer>;

    /// Ends a turn. Each kept answer goes either to `answers` or into the piggybacked batch.
    fn end_turn(&mut self, answers: &mut Vec<(u64, ServerAnswer)>) -> Option<Box<dyn Piggyback>>;
}

/// Records and provisional answers, each within [`chickadee_base::limits::LANE_PAYLOAD_MAX`].
pub trait Piggyback: Send {
    /// Returns the id of the first provisional answer, which identifies the piggybacked batch.
    fn id(&self) -> u64;

    /// Passes each message of records to `put`.
    fn records(&self, put: &mut dyn FnMut(&[u8]));

    /// Passes each provisional answer to `put`, with the id of its call.
    fn answers(&mut self, put: &mut dyn FnMut(u64, &[u8]));

    /// Arranges for `waker` to be woken when something waits for the confirmation.
    fn wake_when_awaited(&self, waker: &Waker);

    /// Ends a piggybacked batch that the caller has applied.
    fn confirm(self: Box<Self>);

    /// Replicates the records in the usual way, and returns the final answers.
    fn fall_back(self: Box<Self>) -> Vec<(u64, ServerAnswer)>;
}
