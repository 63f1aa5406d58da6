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
//! The commands of a pipeline join a `batch`, which runs as a series of `wave`s. Each node gets its
//! share of a wave as a `leg`. `many_keys`, `wide` and `priority_pop` make single commands atomic.
//!
//! A command has one of three outcomes: executed; certainly not executed (`TRYAGAIN`, which the
//! client may retry); or `outcome unknown`, for a write that was sent, was not answered, and is not
//! safe to repeat.

mod batch;
pub(crate) mod bundle;
mod delete_match;
mod fanout;
mod leg;
pub(crate) mod lookup;
mod many_keys;
pub(crate) mod multi;
mod pending_parts;
mod priority_pop;
mod retry;
mod send;

mod transaction;
pub(crate) mod watch;
mod wave;
mod wide;

use std::sync::Arc;

use crate::context::NodeContext;
use crate::execution::executor::SlotExecutor;
use crate::execution::transaction::{Transactions, Transactor};
use crate::failover::roles::Roles;
use crate::peers::links::Links;
use crate::peers::peer_calls::PeerCalls;
use crate::routing::keyspace::KeyspaceCommands;

/// Takes operations to the primaries of their slots, in the order of their connection.
pub(crate) struct Coordinator {
    pub(crate) context: Arc<NodeContext>,
    pub(crate) links: Arc<Links>,
    pub(crate) roles: Arc<Roles>,
    pub(crate) calls: Arc<PeerCalls>,
    pub(crate) executor: Arc<SlotExecutor>,
    pub(crate) keyspace: Arc<KeyspaceCommands>,
    pub(crate) transactions: Arc<Transactions>,
    pub(crate) transactor: Arc<Transactor>,
}
