//! The kinds of client listeners: standalone, cluster or sentinel, with or without TLS.

use crate::backend::Port;

/// The kind of a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListenerKind {
    /// The kind of clients that it serves.
    pub port: Port,
    /// Whether they use TLS.
    pub tls: bool,
    /// Whether it is a sentinel port: a client port that serves no keys.
    pub sentinel: bool,
}

impl ListenerKind {
    /// The kind of the listeners that the setting `sentinel.listen` configures.
    pub const SENTINEL: Self = Self { port: Port::Client, tls: false, sentinel: true };
    /// The kind of the listeners that the setting `sentinel.tls_listen` configures.
    pub const SENTINEL_TLS: Self = Self { port: Port::Client, tls: true, sentinel: true };

    /// Returns the kind for `port` without TLS.
    pub const fn plain(port: Port) -> Self {
        Self { port, tls: false, sentinel: false }
    }

    /// Returns the kind for `port` with TLS.
    pub const fn tls(port: Port) -> Self {
        Self { port, tls: true, sentinel: false }
    }
}
