//! The threads of a node: control, gossip, admin HTTP, shards, peer port, files and long scripts.
//! A node can also run entirely on the caller's runtime.

use chickadee_system::config::NodeConfig;
use chickadee_system::runtime::buffer_pool::release_kept_memory;
use chickadee_system::runtime::tasks::{Executor, RuntimeThread};

use crate::Error;
use crate::limits::{MEMORY_KEEPING_THREADS, MEMORY_RELEASE_INTERVAL};

/// The threads of a node. They end when this is dropped.
pub(crate) enum Threads {
    /// Everything runs on the caller's runtime.
    Caller,
    /// The node has its own threads.
    Own(Box<OwnThreads>),
}

/// The dedicated threads of a node.
pub(crate) struct OwnThreads {
    /// Ownership, repair and maintenance.
    control: RuntimeThread,
    /// Membership and heartbeats. It does not wait for the store, so no command delays it.
    gossip: RuntimeThread,
    /// Admin HTTP, so that a slow HTTP client delays no other part of the node.
    admin: RuntimeThread,
    /// The shard threads, which serve clients and peers and send calls to peers.
    shards: Vec<RuntimeThread>,
    /// The reader of the peer port, if several shard threads share that port.
    port: Option<RuntimeThread>,
    /// Blocking disk I/O.
    files: RuntimeThread,
    /// Writes the roster's files.
    votes: RuntimeThread,
    /// Long-running scripts.
    scripts: RuntimeThread,
    /// Long-running scripts while `scripts` is busy.
    spare_scripts: RuntimeThread,
}

/// The executor of each part of a node.
#[derive(Clone)]
pub(crate) struct Executors {
    pub(crate) control: Executor,
    pub(crate) gossip: Executor,
    pub(crate) admin: Executor,
    pub(crate) files: Executor,
    pub(crate) votes: Executor,
    pub(crate) scripts: Executor,
    pub(crate) spare_scripts: Executor,
    pub(crate) shards: Vec<Executor>,
    /// The reader of the peer port. It is not the control thread, which must not wait behind data
    /// traffic. If there is only one shard thread, it reads the port itself, because passing
    /// packets between threads would cost a sixth as much as a whole replicated write.
    pub(crate) port: Executor,
}

impl Threads {
    /// Starts the threads, including `shards` shard threads. The peer port gets its own thread only
    /// if there are several shard threads.
    pub(crate) fn own(shards: usize) -> Result<Self, Error> {
        let control = RuntimeThread::start("control").map_err(Error::Thread)?;
        let gossip = RuntimeThread::start("gossip").map_err(Error::Thread)?;
        let admin = RuntimeThread::start("admin").map_err(Error::Thread)?;
        let shards: Vec<_> = (0..shards.max(1))
            .map(|number| RuntimeThread::start(&format!("shard-{number}")))
            .collect::<Result<_, _>>()
            .map_err(Error::Thread)?;
        for shard in shards.iter().skip(MEMORY_KEEPING_THREADS) {
            shard.executor().spawn("release memory", async {
                loop {
                    tokio::time::sleep(MEMORY_RELEASE_INTERVAL).await;
                    release_kept_memory();
                }
            });
        }
        let port = (shards.len() > 1).then(|| RuntimeThread::start("peers"));
        let port = port.transpose().map_err(Error::Thread)?;
        let files = RuntimeThread::start("files").map_err(Error::Thread)?;
        let votes = RuntimeThread::start("votes").map_err(Error::Thread)?;
        let scripts = RuntimeThread::start("scripts").map_err(Error::Thread)?;
        let spare_scripts = RuntimeThread::start("scripts-spare").map_err(Error::Thread)?;
        Ok(Self::Own(Box::new(OwnThreads {
            control,
            gossip,
            admin,
            shards,
            port,
            files,
            votes,
            scripts,
            spare_scripts,
        })))
    }

    /// Returns the executor of each part.
    pub(crate) fn executors(&self) -> Executors {
        let caller = Executor::Caller;
        match self {
            Self::Caller => Executors {
                control: caller.clone(),
                gossip: caller.clone(),
                admin: caller.clone(),
                files: caller.clone(),
                votes: caller.clone(),
                scripts: caller.clone(),
                spare_scripts: caller.clone(),
                port: caller.clone(),
                shards: vec![caller],
            },
            Self::Own(own) => Executors {
                control: own.control.executor().clone(),
                gossip: own.gossip.executor().clone(),
                admin: own.admin.executor().clone(),
                files: own.files.executor().clone(),
                votes: own.votes.executor().clone(),
                scripts: own.scripts.executor().clone(),
                spare_scripts: own.spare_scripts.executor().clone(),
                port: own.port.as_ref().unwrap_or(&own.shards[0]).executor().clone(),
                shards: own.shards.iter().map(|shard| shard.executor().clone()).collect(),
            },
        }
    }
}

/// Returns the number of shard threads: as configured, else half of the cores. The kernel's network
/// stack needs the other half.
pub(crate) fn shards_of(config: &NodeConfig) -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    if config.threads == 0 { (cores / 2).max(1) } else { config.threads }
}
