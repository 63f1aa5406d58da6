//! Runs a *program* (a command, a script or the commands of a `MULTI`) on a draft, without I/O.
//!
//! - `steps`, `runner`: the commands of a program, and one run of them.
//! - `draft`, `base`: the buffered writes, and the values that they apply to.
//! - `history`: the replies of the parts of a script that are already committed.
//! - `scripts`, `running`, `info`: the threads, limits and sources of scripts, the functions in
//!   progress, and a script's `INFO`.

pub(super) mod base;
pub(super) mod draft;
pub(super) mod history;
mod info;
pub(super) mod runner;
mod running;
pub(super) mod scripts;
pub(super) mod steps;

use std::sync::Arc;

use crate::cluster::context::NodeContext;
use crate::cluster::observers::Observers;
use crate::cluster::replication::Replication;

use scripts::Scripts;

/// Runs programs on drafts, within the limits for scripts.
pub(super) struct Programs {
    pub(super) context: Arc<NodeContext>,
    observers: Arc<Observers>,
    replication: Arc<Replication>,

    pub(super) scripts: Scripts,
}

impl Programs {
    pub(super) fn new(
        context: &Arc<NodeContext>,
        observers: &Arc<Observers>,
        replication: &Arc<Replication>,
        scripts: Scripts,
    ) -> Arc<Self> {
        Arc::new(Self {
            context: Arc::clone(context),
            observers: Arc::clone(observers),
            replication: Arc::clone(replication),
            scripts,
        })
    }
}
