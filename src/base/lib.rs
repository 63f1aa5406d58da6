//! The foundations of Chickadee: plain values, settings, metrics, and access to the system.
//!
//! This crate is internal to `chickadee`, and promises no interface. It uses no other crate of the
//! workspace, and all others use it, so an edit here rebuilds everything. Start reading at
//! [`types`].
//!
//! | modules | purpose |
//! |---|---|
//! | [`types`], [`hlc`] | ids, keys, records and versions; the clock that orders writes |
//! | [`ring`] | key → slot → replica set |
//! | [`resp`] | the protocol of Redis clients |
//! | [`config`], [`limits`] | the settings, and the fixed limits that several crates share |
//! | [`sources`] | reads the file, the variables and the host's properties for the settings |
//! | [`metrics`], [`log`], [`audit`] | the metric catalog, and log events |
//! | [`runtime`] | the only access to clocks, sockets, tasks and randomness |
//! | [`tls`], [`pending_connections`] | secrets and certificates; the bound on unauthenticated connections |

pub mod audit;
pub mod config;
#[cfg(any(test, feature = "testing"))]
pub mod golden;
pub mod hlc;
pub mod limits;
pub mod log;
pub mod metrics;
pub mod pending_connections;
pub mod resp;
pub mod ring;
pub mod runtime;
pub mod sources;
pub mod tls;
pub mod types;
