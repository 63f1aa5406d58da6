//! Requests about the clients of another node.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A request about the receiver's clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClientRequest {
    /// `CLIENT LIST`, with the arguments after the subcommand.
    List(Vec<Bytes>),
    /// `CLIENT KILL`, likewise.
    Kill(Vec<Bytes>),
    /// `CLIENT UNBLOCK`, likewise.
    Unblock(Vec<Bytes>),
    /// Delivers the invalidations that a tracking client redirects. Without any, it only asks
    /// whether the recipient is connected.
    Invalidate {
        /// The recipient.
        client: u64,
        /// The keys of each message; `None` for a flush.
        messages: Vec<Option<Vec<Bytes>>>,
    },
}

/// The answer to a [`ClientRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientAnswer {
    /// The number of clients to which the request applied.
    pub count: usize,
    /// Their lines, for `CLIENT LIST`.
    pub lines: String,
}
