//! Commands that use no keys, and that the server therefore answers without routing them to a slot.
//!
//! `context` has the types that all handlers use. There are three entry points:
//!
//! - `connection` runs commands about the connection. It delegates to `subscribe`, `tracking` and
//!   `maintenance`, and to `other_clients` and `pause`, which can also ask the other nodes.
//! - `node` runs commands about the node. It delegates to `info`, `topology`, `sentinel`,
//!   `command_docs`, `config`, `diagnostics` and `acl`.
//! - `cluster_wide` starts those commands about the node that have to wait for the other nodes.
//!   It delegates to `stored_users`.
//!
//! `help` writes the reply to any `HELP` subcommand, and `transaction` queues commands between
//! `MULTI` and `EXEC`. `all_nodes` repeats a command at the other nodes.

mod acl;
mod all_nodes;
pub(super) mod cluster_wide;
mod command_docs;
mod config;
pub(super) mod connection;
pub(super) mod context;
mod diagnostics;
mod help;
mod info;
mod maintenance;
pub(super) mod node;
pub(super) mod other_clients;
mod pause;
mod sentinel;
mod stored_users;
mod subscribe;
mod topology;
pub(super) mod tracking;
pub(super) mod transaction;
