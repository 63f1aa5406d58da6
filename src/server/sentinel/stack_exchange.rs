//! Recognizes StackExchange.Redis at a sentinel, where it is refused a master.
//!
//! The library keeps a former master, and takes turns among its masters once that node is back. So
//! its commands would run out of order. It does not name itself to a sentinel, but begins each
//! connection with three queries that no other library sends in this order.
//!
//! # Decision: StackExchange.Redis gets no master
//!
//! It works with a list of client ports, and in cluster mode. The price: the library replaces the
//! sentinel's error with its own, so the node logs the advice too.
//!
//! *Rejected:* a former master posing as a replica, and a refusal by the master. There, the library
//! looks the same without Sentinel, so both would hit other applications on the same host.

use chickadee_command::Id;

/// The error reply to the library's query for the master.
pub(crate) const REFUSAL: &str = "ERR StackExchange.Redis would reorder commands in \
Sentinel mode: remove serviceName and give it the list of client ports, or use cluster mode";

/// The part of the library's handshake that a connection's `SENTINEL` and `INFO` commands match.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Handshake {
    #[default]
    Start,
    Masters,
    Replication,
    Complete,
    /// The client is another library.
    Different,
}

impl Handshake {
    /// Advances by one command, whose `args` include its name.
    pub(crate) fn advance(&mut self, command: Id, args: &[&[u8]]) {
        let is_info = |section: &[u8]| {
            command == Id::Info && matches!(args, [_, it] if it.eq_ignore_ascii_case(section))
        };
        *self = match *self {
            Self::Start if command == Id::SentinelMasters => Self::Masters,
            Self::Masters if is_info(b"replication") => Self::Replication,
            Self::Replication if is_info(b"server") => Self::Complete,
            Self::Complete => Self::Complete,
            _ => Self::Different,
        };
    }
}
