//! The kinds of client listeners: standalone or cluster, with or without TLS.

use crate::server::backend::Port;

/// The kind of a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListenerKind {
    /// The kind of clients that it serves.
    pub port: Port,
    /// Whether they use TLS.
    pub tls: bool,
}

impl ListenerKind {
    /// Returns the kind for `port` without TLS.
    pub const fn plain(port: Port) -> Self {
        Self { port, tls: false }
    }

    /// Returns the kind for `port` with TLS.
    pub const fn tls(port: Port) -> Self {
        Self { port, tls: true }
    }
}
