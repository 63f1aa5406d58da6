//! The coordinator: the node that a client is connected to decides where each command runs.
//!
//! # The path of a plain `SET`
//!
//! | step | file | task |
//! |---|---|---|
//! | `start` | `dispatch` | chooses the kind of execution by the command table |
//! | `resolve_slot` | `dispatch` | hashes the key to its slot |
//! | `route_operation` | `send` | finds the slot's primary, using `call::ordering` and `roles::route` |
//! | `execute_locally` | `executor::local` | runs it, if this node is the primary |
//! | `send_to_primary` | `send` | otherwise sends it, in a `bundle` or alone through `retry` |
//!
//! The module `primary` continues the path. For a command with several keys, and for a script,
//! `dispatch` first asks the module `call::plan` whether it runs at one slot.
//!
//! A command has one of three outcomes: executed; certainly not executed (`TRYAGAIN`, which the
//! client may retry); or `outcome unknown`, for a write that was sent, was not answered, and is not
//! safe to repeat.

pub(super) mod bundle;
mod delete_match;
mod fanout;
pub(super) mod lookup;
pub(super) mod merge;
pub(super) mod multi;
mod pending_parts;
mod retry;
mod send;
pub(super) mod split;
mod transaction;
pub(super) mod watch;

use std::sync::Arc;

use crate::context::NodeContext;
use crate::executor::SlotExecutor;
use crate::keyspace::KeyspaceCommands;
use crate::links::Links;
use crate::peer_calls::PeerCalls;
use crate::roles::Roles;
use crate::transaction::{Transactions, Transactor};

/// Takes operations to the primaries of their slots, in the order of their connection.
pub(super) struct Coordinator {
    pub(super) context: Arc<NodeContext>,
    pub(super) links: Arc<Links>,
    pub(super) roles: Arc<Roles>,
    pub(super) calls: Arc<PeerCalls>,
    pub(super) executor: Arc<SlotExecutor>,
    pub(super) keyspace: Arc<KeyspaceCommands>,
    pub(super) transactions: Arc<Transactions>,
    pub(super) transactor: Arc<Transactor>,
}
