//! The coordinator: the node that a client is connected to decides where each command runs.
//!
//! # The path of a plain `SET`
//!
//! | step | file | task |
//! |---|---|---|
//! | `start` | `dispatch` | chooses the kind of execution by the command table |
//! | `resolve_slot` | `dispatch` | hashes the key to its slot |
//! | `route_operation` | `send` | finds the slot's primary, using `ordering` and `route` |
//! | `execute_locally` | `primary::local` | runs it, if this node is the primary |
//! | `send_to_primary` | `send` | otherwise sends it, in a `bundle` or alone through `retry` |
//!
//! The module `primary` continues the path. For a command with several keys, and for a script,
//! `dispatch` first asks the module `plan` whether it runs at one slot.
//!
//! A command has one of three outcomes: executed; certainly not executed (`TRYAGAIN`, which the
//! client may retry); or `outcome unknown`, for a write that was sent, was not answered, and is not
//! safe to repeat.

// A command, its start and its result.
pub(super) mod call;
pub(super) mod dispatch;
pub(super) mod outcome;
pub(super) mod owned_call;
mod standalone;

// One operation on one slot.
pub(super) mod bundle;
pub(super) mod ordering;
pub(super) mod peer_call;
pub(super) mod retry;
pub(super) mod route;
pub(super) mod send;

// Commands over many slots, or all nodes.
pub(super) mod fanout;
pub(super) mod flush;
pub(super) mod merge;
mod pending_parts;
pub(super) mod publish;
pub(super) mod scan;
pub(super) mod split;
