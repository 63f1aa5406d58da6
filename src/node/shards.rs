//! Threads: one for control, one for admin HTTP, some for clients and peers, one for files,
//! and one for scripts that take long; or none, on the caller's runtime.

use crate::config::NodeConfig;
use crate::runtime::tasks::{Executor, RuntimeThread};

use super::Error;

/// By how much the thread of scripts gives way to the others.
const NICENESS: i32 = 10;

/// The threads of a node. They end when this is dropped.
pub(super) enum Threads {
    /// Everything on the caller's runtime.
    Caller,
    /// On threads of the node's own.
    Own(Box<OwnThreads>),
}

/// Threads of a node's own.
pub(super) struct OwnThreads {
    /// Gossip, movement.
    control: RuntimeThread,
    /// Whoever looks: nothing of the node waits for them.
    admin: RuntimeThread,
    /// Clients, lanes, peers.
    shards: Vec<RuntimeThread>,
    /// Where several shards share the port of the peers: whoever reads it.
    port: Option<RuntimeThread>,
    /// Whatever waits for a disk.
    files: RuntimeThread,
    /// Scripts that take long.
    scripts: RuntimeThread,
}

/// Where the parts of a node run.
#[derive(Clone)]
pub(super) struct Executors {
    pub(super) control: Executor,
    pub(super) admin: Executor,
    pub(super) files: Executor,
    pub(super) scripts: Executor,
    pub(super) shards: Vec<Executor>,
    /// Reads what peers send. The control thread must not wait behind data. A single shard reads it
    /// itself: what one thread hands to another costs a sixth of a replicated write.
    pub(super) port: Executor,
}

impl Threads {
    /// A control thread, one for admin, `shards` shard threads, one for the port of the peers if
    /// there are several shards, one for files, and one for scripts.
    pub(super) fn own(shards: usize) -> Result<Self, Error> {
        let control = RuntimeThread::start("control").map_err(Error::Thread)?;
        let admin = RuntimeThread::start("admin").map_err(Error::Thread)?;
        let shards: Vec<_> = (0..shards.max(1))
            .map(|number| RuntimeThread::start(&format!("shard-{number}")))
            .collect::<Result<_, _>>()
            .map_err(Error::Thread)?;
        let port = (shards.len() > 1).then(|| RuntimeThread::start("peers"));
        let port = port.transpose().map_err(Error::Thread)?;
        let files = RuntimeThread::start("files").map_err(Error::Thread)?;
        let scripts = RuntimeThread::start("scripts").map_err(Error::Thread)?;
        scripts.executor().spawn("give way", async {
            // Where it is not allowed a script takes as much of a core as any thread.
            let _nicer = rustix::process::nice(NICENESS);
        });
        Ok(Self::Own(Box::new(OwnThreads { control, admin, shards, port, files, scripts })))
    }

    /// Where the parts run.
    pub(super) fn executors(&self) -> Executors {
        let caller = Executor::Caller;
        match self {
            Self::Caller => Executors {
                control: caller.clone(),
                admin: caller.clone(),
                files: caller.clone(),
                scripts: caller.clone(),
                port: caller.clone(),
                shards: vec![caller],
            },
            Self::Own(own) => Executors {
                control: own.control.executor().clone(),
                admin: own.admin.executor().clone(),
                files: own.files.executor().clone(),
                scripts: own.scripts.executor().clone(),
                port: own.port.as_ref().unwrap_or(&own.shards[0]).executor().clone(),
                shards: own.shards.iter().map(|shard| shard.executor().clone()).collect(),
            },
        }
    }
}

/// How many shard threads a node has: as set, else half of the cores, because the system's network
/// work needs the other half.
pub(super) fn shards_of(config: &NodeConfig) -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    if config.threads == 0 { (cores / 2).max(1) } else { config.threads }
}
