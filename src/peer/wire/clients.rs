//! Requests about the clients of another node.

use std::time::Duration;

use bytes::Bytes;
use chickadee_base::types::WallMillis;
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
    /// Asks for up to this many slow commands of the receiver's clients, newest first.
    SlowLog(u8),
    /// `ACL LOAD`. The answer has the count 1, or the error as its lines.
    LoadUsers,
    /// `CLIENT PAUSE`. The answer has the count 1 once the pause holds, and else a reason as its
    /// lines.
    Pause(PauseSpans),
    /// `CLIENT UNPAUSE`.
    Unpause,
    /// Fetches, as the answer's lines, the commands for the `MONITOR` of a client of the sender.
    /// The first request starts to collect them. The count is 1 if some were lost.
    Monitor {
        /// The client's id.
        client: u64,
        /// The encoded keys and channels that its user may learn of.
        visibility: Bytes,
    },
    /// Waits until the receiver gets the keyspace notifications of all nodes, if they are on.
    AwaitNotifications,
}

/// The times for which commands are paused, from now on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseSpans {
    /// The time for writes.
    pub writes: Duration,
    /// The time for all commands.
    pub all: Duration,
}

/// The answer to a [`ClientRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientAnswer {
    /// The number of clients to which the request applied.
    pub count: usize,
    /// Their lines, for `CLIENT LIST`.
    pub lines: String,
    /// The answer to [`ClientRequest::SlowLog`].
    pub slow: Vec<SlowCommand>,
}

/// An entry of a node's slow log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlowCommand {
    /// Its number at that node.
    pub id: u64,
    /// The time at which the command ended.
    pub at: WallMillis,
    /// Its duration.
    pub took: Duration,
    /// Its name and arguments, truncated.
    pub args: Vec<Vec<u8>>,
    /// The client's address.
    pub client: String,
    /// The client's name.
    pub client_name: Vec<u8>,
}
