//! Scripts: `EVAL` and its variants, from the client to the primary of their keys.
//!
//! 1. The coordinator finds the script's source code and the slot, and sends the script to the
//!    slot's primary like any operation. A script that declares no keys runs at the coordinator at
//!    first. If it touches a key, it starts again at the primary of that key's slot. `EVALSHA` and
//!    `FCALL` with declared keys send a source above 256 bytes only if the primary lacks it. A
//!    `MULTI` or a forwarded transaction always carries its sources.
//! 2. The primary (`executor::script`) runs the script without locks on a write buffer. A *long*
//!    script, which needs more than about a millisecond, or 100 ms for its commands, starts again
//!    on a script thread (`transaction::long_script`).
//! 3. The writes are applied atomically if nothing that the script read has changed. After one
//!    conflict for a long script, or four for a short one, it runs again under key locks, which
//!    block other writers.
//!
//! A script that needs keys of several slots, or the whole keyspace, runs at its coordinator as a
//! transaction (`cluster::execution::transaction`). A script that is stopped by `SCRIPT KILL`, or
//! by its time or memory limit, loses its uncommitted writes. Writes before `KEYS`, `SCAN` and the
//! like are committed already.
//!
//! This module has the first step (`coordinator`), and the subcommands of `SCRIPT` (`sources`) and
//! `FUNCTION` (`functions`). `function_call` turns `FCALL` into a script.

pub(crate) mod coordinator;
mod function_call;
mod functions;
mod sources;

use std::sync::Arc;

use crate::context::NodeContext;
use crate::execution::executor::SlotExecutor;
use crate::execution::program::Programs;
use crate::execution::transaction::Transactor;
use crate::peers::peer_calls::PeerCalls;
use crate::registry::Registry;
use crate::registry::exchange::RegistryExchange;

/// Finds, loads and removes the cluster's scripts and functions.
pub(crate) struct ScriptCatalog {
    pub(crate) context: Arc<NodeContext>,
    pub(crate) calls: Arc<PeerCalls>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) registry_exchange: Arc<RegistryExchange>,
    pub(crate) programs: Arc<Programs>,
    pub(crate) executor: Arc<SlotExecutor>,
    pub(crate) transactor: Arc<Transactor>,
}
