//! A node: all parts wired together, started and stopped in order.
//!
//! ```text
//!   control thread   gossip and members, QUIC accept loop, reconcile, repair, upkeep
//!   shard threads    clients and their commands, lanes to peers, requests of peers
//!   admin thread     admin HTTP
//! ```
//!
//! In a simulation, and wherever a caller asks for it, all are the caller's one runtime.

mod actions;
mod admin_source;
mod backend;
mod bootstrap;
mod certificates;
mod client;
mod descriptors;
mod disk;
mod disk_health;
mod error;
#[cfg(test)]
mod golden;
mod key_file;
mod liveness;
mod node_file_writer;
mod overview;
mod ports;
mod shards;
mod snapshots;
mod start;
mod stats;
mod stop;
#[cfg(test)]
mod tests;
mod warm_start;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use metrics_exporter_prometheus::PrometheusHandle;
use tokio::sync::watch;

use crate::admin::status::{Addresses, Member, Status};
use crate::admin::{Seen, Source};
use crate::cluster;
use crate::config::Config;
use crate::membership::service::Members;
use crate::metrics::Metrics;
use crate::metrics::commands::{Durations, render};
use crate::peer::quic::Transport;
use crate::peer::wire::hello::Protocols;
use crate::persist::{DirectoryStorage, Storage};
use crate::runtime::clock::SharedClock;
use crate::runtime::net::Net;
use crate::runtime::rng::Randomness;
use crate::runtime::tasks::{Executor, Latch, TaskGroup};
use crate::server::Server;
use crate::server::stats::BUCKETS;
use crate::types::{ByteSize, Generation, Instant, NodeId, Phase};

pub use client::Cache;
pub(crate) use descriptors::files_for;
pub use error::Error;
pub use liveness::Stuck;
pub use stats::Stats;

use admin_source::NodeSource;
use client::ShardHandle;
use descriptors::Descriptors;
use disk::Disk;
use node_file_writer::FileKeeper;
use shards::Threads;

/// Where a node gets what is outside of it.
pub struct Seams {
    /// The network.
    pub net: Net,
    /// The clocks.
    pub clock: SharedClock,
    /// Randomness.
    pub rng: Randomness,
    /// Files.
    pub storage: Arc<dyn Storage>,
    /// The versions of the peer protocol that it speaks: this program's, but where an upgrade is
    /// tried.
    pub protocols: Protocols,
}

/// A running node. Dropping it ends it without a word to the others, as a crash would.
pub struct Node {
    inner: Arc<Inner>,
    /// Last, so that the runtimes end when nothing needs them any more.
    _threads: Threads,
}

/// What the parts of a running node share.
pub(crate) struct Inner {
    config: Config,
    me: NodeId,
    generation: Generation,
    /// It was in no cluster before this start.
    is_new: bool,
    started: Instant,
    /// Bytes of memory that the process had then.
    resident_at_start: ByteSize,
    clock: SharedClock,
    disk: Disk,
    keeper: FileKeeper,
    metrics: Metrics,
    recorder: PrometheusHandle,
    addresses: Addresses,
    members: Members,
    transport: Arc<Transport>,
    shared: Arc<cluster::Shared>,
    /// The cache as the control thread uses it.
    control: cluster::Cache,
    control_thread: Executor,
    descriptors: Descriptors,
    shards: Arc<[ShardHandle]>,
    server: Arc<Server>,
    tasks: TaskGroup,
    /// Accepts clients; stops before the rest.
    listeners: TaskGroup,
    /// The whole cluster as this node sees it.
    overview: watch::Sender<Arc<Seen>>,
    /// Open once the node is told to stop: it is not ready any more.
    stopping: Latch,
    /// Whether a leave is in progress that can still be given up.
    is_leaving: AtomicBool,
    /// Open once it has stopped.
    stopped: Latch,
}

impl Node {
    /// Starts a node on threads of its own, in the operating system's world. Returns when its ports
    /// are bound and it looks for its cluster; [`Node::ready`] waits until it is part of it.
    ///
    /// Raises the process's limit of open files as far as it may: every client needs one.
    pub async fn start(config: Config) -> Result<Self, Error> {
        let storage = DirectoryStorage::open(&config.node.data_dir)?;
        start::on_threads(config, Arc::new(storage)).await
    }

    /// Starts a node on the caller's single-threaded runtime, in the world of `seams`.
    pub async fn start_in(config: Config, seams: Seams) -> Result<Self, Error> {
        start::on_caller(config, seams).await
    }

    /// Waits until the node is ready: joined, and in sync in its slots.
    pub async fn ready(&self) -> Result<(), Error> {
        loop {
            if self.inner.stopping.is_open() {
                return Err(Error::Stopped);
            }
            if self.inner.reasons().is_empty() {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Why the node is not ready; empty when it is.
    pub fn reasons(&self) -> Vec<String> {
        self.inner.reasons()
    }

    /// Waits until it is told to stop.
    pub async fn told_to_stop(&self) {
        self.inner.stopping.opened().await;
    }

    /// Whether it was told to stop.
    pub fn is_stopping(&self) -> bool {
        self.inner.stopping.is_open()
    }

    /// Whether it looks for a cluster in which it has never been.
    pub fn has_nothing_to_lose(&self) -> bool {
        self.inner.is_new && !self.inner.shared.view().table.formed
    }

    /// Applies what can change in a running node: limits, the password and the certificate of
    /// clients, and the rate of syncs. The rest of `config` must be as it was.
    ///
    /// # Errors
    ///
    /// A file that the settings name cannot be used; all stays as it was.
    pub fn reload(&self, config: &Config) -> Result<(), Error> {
        let admission = bootstrap::admission(config, &self.inner.clock)?;
        self.inner.renew_peer_credentials()?;
        self.inner.server.reload(&self.inner.descriptors.fit(&config.client), admission);
        self.inner.shared.set_sync_rate(config.peer.sync_rate);
        self.inner.shared.channels().set_notices(config.client.notices);
        Ok(())
    }

    /// Notes for the metrics whether the last reading of the settings went well.
    pub fn note_reload(&self, successful: bool) {
        self.inner.note_reload(successful);
    }

    /// A handle to the cluster's keys.
    pub fn cache(&self) -> Cache {
        Cache::new(Arc::clone(&self.inner.shards))
    }

    /// The node by its own word.
    pub fn status(&self) -> Status {
        NodeSource(Arc::clone(&self.inner)).status()
    }

    /// Every member that this node knows, itself included, by name.
    pub fn members(&self) -> Vec<Member> {
        NodeSource(Arc::clone(&self.inner)).members()
    }

    /// What the node has in memory and what it did since its start.
    pub fn stats(&self) -> Stats {
        self.inner.stats()
    }

    /// The metrics as Prometheus text.
    pub fn metrics(&self) -> String {
        self.inner.render_metrics()
    }

    /// Where the node is reached.
    pub fn addresses(&self) -> Addresses {
        self.inner.addresses
    }

    /// The cluster layer, for checks that look behind the public face.
    pub fn cluster(&self) -> &Arc<cluster::Shared> {
        &self.inner.shared
    }

    /// Leaves the cluster for good, within the configured time: hands everything over, says goodbye
    /// and stops. Gives the number of slots of which no other node has a copy in sync.
    pub async fn leave(&self) -> usize {
        Arc::clone(&self.inner).leave(None).await
    }

    /// Pauses: hands its slots over, keeps its place for a restart, and stops.
    pub async fn shutdown(&self) {
        Arc::clone(&self.inner).pause().await;
    }

    /// Waits until the node has stopped, whoever told it to.
    pub async fn stopped(&self) {
        self.inner.stopped.opened().await;
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.inner.listeners.abort();
        self.inner.tasks.abort();
    }
}

impl Inner {
    /// Writes the node file if it is out of date.
    async fn update_node_file(&self) {
        self.keeper.remember(self.shared.members_to_remember());
        self.keeper.note(&self.members.table(), self.shared.newest_stamp()).await;
    }

    fn note_reload(&self, successful: bool) {
        let view = &self.metrics.view;
        view.reload_successful.set(if successful { 1.0 } else { 0.0 });
        if successful {
            let seconds = Duration::from_millis(self.clock.wall().0).as_secs_f64();
            view.reload_time.set(seconds);
        }
    }

    fn uptime(&self) -> Duration {
        self.clock.now().saturating_since(self.started)
    }

    /// Why the node is not ready.
    fn reasons(&self) -> Vec<String> {
        let view = self.shared.view();
        let mut reasons = Vec::new();
        if self.stopping.is_open() {
            reasons.push("stopping".to_owned());
        }
        if !view.table.formed {
            reasons.push(format!("no cluster yet: {}", self.members.table().waiting_for));
            return reasons;
        }
        if view.phase != Phase::Active {
            reasons.push(format!("phase is {}", view.phase));
        }
        if let Some(why) = self.shared.fenced() {
            reasons.push(format!("fenced: {why}"));
        }
        let progress = self.shared.progress();
        if progress.in_sync < progress.assigned || progress.assigned == 0 {
            let missing = progress.assigned - progress.in_sync;
            reasons.push(format!("{missing} of {} slots are not in_sync", progress.assigned));
        }
        reasons
    }

    fn render_metrics(&self) -> String {
        self.shared.show_gauges();
        let view = self.shared.view();
        let mut counts = [0usize; 4];
        for member in &view.table.members {
            counts[member.state as usize] += 1;
        }
        let gauges = &self.metrics.view;
        let states = [&gauges.alive, &gauges.suspect, &gauges.dead, &gauges.left];
        for (gauge, count) in states.into_iter().zip(counts) {
            gauge.set(crate::metrics::level(count));
        }
        gauges.ready.set(if self.reasons().is_empty() { 1.0 } else { 0.0 });
        self.recorder.run_upkeep();
        let mut text = self.recorder.render();
        text.push_str(&crate::metrics::aliases::render(&text));
        text.push_str(&self.render_commands());
        text
    }

    /// What the front end counts, as text.
    fn render_commands(&self) -> String {
        let stats = self.server.stats();
        let bounds = BUCKETS.iter().copied().map(Some).chain([None]);
        let durations = stats.durations().map(|kind| Durations {
            class: kind.class.as_str(),
            route: kind.route.as_str(),
            buckets: bounds.clone().zip(kind.buckets).collect(),
            total: kind.total,
        });
        render(stats.calls(), stats.errors(), durations)
    }
}
