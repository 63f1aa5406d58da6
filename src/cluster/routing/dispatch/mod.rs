//! The entry point of a client's command: chooses how it runs.
//!
//! `start` dispatches by the command table, and carries out the plan of `call::plan`. `exec` runs a
//! `MULTI`, and `blocking` a command such as `BLPOP`. For blocked commands, `shared_wait` sends
//! the requests of `wait_request` to the primaries. `pipeline` orders the requests behind a script,
//! an `EXEC` or a message. `rerun` starts a script again if its first run was not enough.

mod blocking;
mod exec;
mod pipeline;
mod rerun;
mod shared_wait;
mod start;
mod wait_request;

use std::sync::Arc;

use crate::context::NodeContext;
use crate::events::observers::Observers;
use crate::events::publisher::Publisher;
use crate::execution::script::ScriptCatalog;
use crate::failover::roles::Roles;
use crate::peers::links::Links;
use crate::peers::peer_calls::PeerCalls;
use crate::routing::coordinator::Coordinator;
use crate::routing::keyspace::KeyspaceCommands;

/// Chooses how each command of this thread's clients runs.
pub(crate) struct Dispatcher {
    pub(crate) context: Arc<NodeContext>,
    pub(crate) links: Arc<Links>,
    pub(crate) observers: Arc<Observers>,
    pub(crate) roles: Arc<Roles>,
    pub(crate) calls: Arc<PeerCalls>,
    pub(crate) publisher: Arc<Publisher>,
    pub(crate) keyspace: Arc<KeyspaceCommands>,
    pub(crate) coordinator: Arc<Coordinator>,
    pub(crate) catalog: Arc<ScriptCatalog>,
}
