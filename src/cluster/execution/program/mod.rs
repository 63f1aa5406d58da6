//! Runs a program (a command, a script or the commands of a `MULTI`) on a write buffer, without
//! I/O.
//!
//! - `steps`, `runner`: the commands of a program, and one run of them.
//! - `write_buffer`, `base`: the buffered writes, and the values that they apply to.
//! - `key_table`: finds a program's keys by hash.
//! - `string_layer`: the parts of a large string that a write buffer uses.
//! - `passing`: the large strings that a write buffer reads without keeping them.
//! - `patch`: the changes to a table of which a write buffer has only chunks.
//! - `trace`: the commands by which a primary finds the blocks that a write buffer lacks.
//! - `overdraft`: the writes that may exceed the memory limit.
//! - `history`: the inputs that outlast a run, such as the replies before a flush.
//! - `keyspace_view`: the answers to commands such as `KEYS`.
//! - `group_commit`: one run of several programs on a common write buffer.
//! - `listing`, `undeclared`, `time`: repeated `KEYS`, the keys that a script will probably use,
//!   and its `TIME`.
//! - `habits`: the locks that a script will probably need.
//! - `scripts`, `running`, `info`: the threads, limits and sources of scripts, the functions in
//!   progress, and a script's `INFO`.
//! - `shared_sources`: the cache of those sources.

pub(crate) mod base;
pub(crate) mod group_commit;
mod habits;
pub(crate) mod history;
mod info;
pub(crate) mod key_table;
pub(crate) mod keyspace_view;
pub(crate) mod listing;
mod overdraft;
mod passing;
mod patch;
pub(crate) mod runner;
mod running;
pub(crate) mod scripts;
mod shared_sources;
pub(crate) mod steps;
mod string_layer;
mod time;
mod trace;
mod undeclared;
pub(crate) mod write_buffer;

use std::sync::Arc;

use habits::ScriptSet;
use scripts::Scripts;
use time::ScriptClock;
use undeclared::UndeclaredKeys;

use crate::context::NodeContext;
use crate::copies::replication::Replication;
use crate::events::observers::Observers;
use crate::registry::Registry;

/// Runs programs on write buffers, within the limits for scripts.
pub(crate) struct Programs {
    pub(crate) context: Arc<NodeContext>,
    observers: Arc<Observers>,
    replication: Arc<Replication>,
    registry: Arc<Registry>,

    pub(crate) scripts: Scripts,
    pub(crate) undeclared: UndeclaredKeys,
    /// The scripts that have read many keys, and have not written since.
    pub(crate) wide_readers: ScriptSet,
    /// The scripts whose last run needed key locks even in a cluster of one node.
    pub(crate) lock_users: ScriptSet,
    script_clock: ScriptClock,
}

impl Programs {
    pub(crate) fn new(
        context: &Arc<NodeContext>,
        observers: &Arc<Observers>,
        replication: &Arc<Replication>,
        registry: &Arc<Registry>,
        scripts: Scripts,
    ) -> Arc<Self> {
        Arc::new(Self {
            context: Arc::clone(context),
            observers: Arc::clone(observers),
            replication: Arc::clone(replication),
            registry: Arc::clone(registry),
            scripts,
            undeclared: UndeclaredKeys::default(),
            wide_readers: ScriptSet::new(),
            lock_users: ScriptSet::new(),
            script_clock: ScriptClock::default(),
        })
    }
}
