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
use crate::coordinator::Coordinator;
use crate::keyspace::KeyspaceCommands;
use crate::links::Links;
use crate::observers::Observers;
use crate::peer_calls::PeerCalls;
use crate::publisher::Publisher;
use crate::roles::Roles;
use crate::script::ScriptCatalog;

/// Chooses how each command of this thread's clients runs.
pub(super) struct Dispatcher {
    pub(super) context: Arc<NodeContext>,
    pub(super) links: Arc<Links>,
    pub(super) observers: Arc<Observers>,
    pub(super) roles: Arc<Roles>,
    pub(super) calls: Arc<PeerCalls>,
    pub(super) publisher: Arc<Publisher>,
    pub(super) keyspace: Arc<KeyspaceCommands>,
    pub(super) coordinator: Arc<Coordinator>,
    pub(super) catalog: Arc<ScriptCatalog>,
}
