//! Commands that the front end answers itself, without a slot.
//!
//! `context` has the types that all handlers use. There are two entry points:
//!
//! - `connection` runs commands about the connection. It delegates to `subscribe`, `tracking` and
//!   `maintenance`.
//! - `node` runs commands about the node. It delegates to `info`, `topology`, `sentinel`,
//!   `command_docs`, `diagnostics` and `acl`.
//!
//! `help` writes the reply to any `HELP` subcommand, and `transaction` queues commands between
//! `MULTI` and `EXEC`.

mod acl;
mod command_docs;
pub(super) mod connection;
pub(super) mod context;
mod diagnostics;
mod help;
mod info;
mod maintenance;
pub(super) mod node;
mod sentinel;
mod subscribe;
mod topology;
mod tracking;
pub(super) mod transaction;
