//! Commands (`gather`), scripts (`script`) and `MULTI` (`exec`) over several slots at cluster level
//! 1.
//!
//! Nodes of that level know neither key locks nor ledgers, so nothing here is atomic across slots.
//! This folder will be removed when level 1 is no longer supported.

mod exec;
mod gather;
mod script;

use std::sync::Arc;

use crate::cluster::call::{CommandCall, StartResult};
use crate::cluster::context::NodeContext;
use crate::cluster::coordinator::Coordinator;
use crate::cluster::program::Programs;
use crate::cluster::script::ScriptCatalog;
use crate::peer::wire::operation::OperationContext;

/// The function with which this layer starts commands of its own. The dispatcher provides it.
pub(super) type StartFn =
    Arc<dyn Fn(&CommandCall<'_>, &OperationContext, &mut Vec<u8>) -> StartResult + Send + Sync>;

/// Runs programs over several slots without key locks.
pub(super) struct LevelOne {
    pub(super) context: Arc<NodeContext>,
    pub(super) programs: Arc<Programs>,
    pub(super) coordinator: Arc<Coordinator>,
    pub(super) catalog: Arc<ScriptCatalog>,
}
