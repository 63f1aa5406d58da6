//! A node: creates all parts, connects them, and starts and stops them in order.
//!
//! This crate is internal to `chickadee`, and promises no interface. It may use all other internal
//! crates. Start reading at `lifecycle`. It also has two drivers: [`admin`] for HTTP, and
//! [`persist`] for the data folder.
//!
//! ```text
//!   control thread   ownership, repair, maintenance
//!   gossip thread    membership, heartbeats, QUIC accept loop
//!   shard threads    clients and their commands, lanes to peers, requests from peers
//!   admin thread     admin HTTP
//! ```
//!
//! `lifecycle::shards` documents all threads. With [`Node::start_in`], as in the simulation,
//! everything runs on the caller's runtime instead.
//!
//! | folder | purpose |
//! |---|---|
//! | `lifecycle` | starting, pausing and leaving |
//! | `api` | the API for embedding programs |
//! | `backend` | connects the Redis server to the cluster layer |
//! | `reload` | applies changed settings and certificates |
//! | `health` | measures the node, and connects the admin API to it |

pub mod admin;
mod api;
mod backend;
mod error;
#[cfg(test)]
mod golden;
mod health;
mod lifecycle;
pub mod limits;
pub mod persist;
mod reload;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chickadee_base::rng::Randomness;
use chickadee_base::types::{NodeId, Phase};
use chickadee_cluster as cluster;
use chickadee_overview::{RoomShortage, hot_spots};
use chickadee_peer::membership::service::Members;
use chickadee_peer::quic::Transport;
use chickadee_peer::wire::hello::Protocols;
use chickadee_system::config::Config;
use chickadee_system::metrics::commands::Durations;
use chickadee_system::metrics::striped::StripedMetrics;
use chickadee_system::metrics::{Metrics, Readings, Series, commands, render};
use chickadee_system::runtime::clock::SharedClock;
use chickadee_system::runtime::net::Net;
use chickadee_system::runtime::tasks::{Executor, TaskGroup};

use crate::admin::AdminSource;
use crate::admin::status::{Addresses, Member, Status};
use crate::api::calls::{LibraryCalls, ShardHandle};
pub use crate::api::client::Cache;
pub use crate::api::loader::LoadError;
use crate::api::loader::Loaders;
pub use crate::api::stats::Stats;
pub use crate::api::typed::TypedCache;
pub use crate::error::{Error, Outcome};
use crate::health::admin_source::NodeSource;
pub use crate::health::liveness::Stuck;
use crate::health::minority::MinorityGuard;
use crate::health::overview::OverviewState;
use crate::health::progress::Activities;
use crate::health::vitals::ShardWatch;
use crate::lifecycle::descriptors::Descriptors;
pub use crate::lifecycle::descriptors::files_for;
pub use crate::lifecycle::file_check::{FileGroup, allows_anonymous};
pub use crate::lifecycle::host_address::missing_address;
use crate::lifecycle::ports::ListenerTasks;
use crate::lifecycle::shards::Threads;
use crate::lifecycle::shutdown_state::ShutdownState;
use crate::lifecycle::start::StartupInfo;
pub use crate::lifecycle::stop::PauseError;
pub use crate::lifecycle::work_timeout::WorkTimeout;
use crate::persist::writers::node_file_writer::NodeFileWriter;
use crate::persist::writers::snapshots::Snapshots;
use crate::persist::{DirectoryStorage, Files, Storage, StorageGuard};
use crate::reload::Reloader;
pub use crate::reload::secret_watch::SecretSource;
use chickadee_server::Server;
pub use chickadee_server::UsersError;
use chickadee_server::stats::BUCKETS;

/// A node's interfaces to its host. The simulation replaces them.
pub struct Seams {
    /// The network.
    pub net: Net,
    /// The clocks.
    pub clock: SharedClock,
    /// The source of randomness.
    pub rng: Randomness,
    /// The data folder.
    pub storage: Arc<dyn Storage>,
    /// The supported versions of the peer protocol. Only upgrade tests use other versions than this
    /// build's. A version below its oldest one counts as that one.
    pub protocols: Protocols,
}

/// A running node.
///
/// Stop it with [`Node::shutdown`] or [`Node::leave`]. Dropping it does not notify the other nodes,
/// so they treat it as a crash. In each case, calls then fail with [`Error::Stopped`], event
/// streams end, and the ports and the data folder are free.
///
/// The node has its own threads, so its methods work with any executor.
///
/// # Examples
///
/// ```
/// # mod chickadee { pub use {chickadee_system::config::Config, chickadee_node::*}; }
/// use chickadee::{Config, Error, Node};
///
/// async fn run(config: Config) -> Result<(), Error> {
///     let node = Node::start(config).await?;
///     node.ready().await?;
///     node.cache().set("greeting", "hello").await?;
///     node.shutdown().await;
///     Ok(())
/// }
/// ```
pub struct Node {
    inner: Arc<NodeState>,
    /// Dropped after everything that uses the runtimes.
    threads: Threads,
    /// Dropped last, when no thread can write to the folder.
    _storage: Option<StorageGuard>,
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node")
            .field("name", &self.inner.config.node.name.as_str())
            .field("peer", &self.inner.addresses.peer)
            .field("is_stopping", &self.is_stopping())
            .finish_non_exhaustive()
    }
}

/// The state that the parts of a running node share.
pub(crate) struct NodeState {
    /// The settings at the start.
    config: Config,
    reloader: Reloader,
    users_digest: chickadee_server::UsersDigest,
    me: NodeId,
    startup: StartupInfo,
    clock: SharedClock,
    files: Files,
    snapshots: Arc<Snapshots>,
    node_file: NodeFileWriter,
    metrics: Metrics,
    readings: Readings,
    striped_metrics: StripedMetrics,
    addresses: Addresses,
    address_watch: lifecycle::host_address::AddressWatch,
    members: Members,
    transport: Arc<Transport>,
    shard_watch: Arc<ShardWatch>,
    /// Whether the node has ever known an active member.
    has_joined: AtomicBool,
    cluster_state: Arc<cluster::ClusterState>,
    /// The control thread's handle to the cluster layer.
    control: cluster::ClusterHandle,
    control_thread: Executor,
    descriptors: Descriptors,
    shards: Arc<[ShardHandle]>,
    calls: Arc<LibraryCalls>,
    activities: Arc<Activities>,
    /// The calls of [`Cache::get_or_load`] that wait for a value.
    loaders: Arc<Loaders>,
    rng: Randomness,
    server: Arc<Server>,
    tasks: TaskGroup,
    listeners: ListenerTasks,
    net: Net,
    overview: OverviewState,
    /// The lack of memory for which absent members keep their places.
    room_shortage: Mutex<Option<RoomShortage>>,
    /// Whether the node sees a majority, and whether it refuses commands for lack of one.
    minority: Arc<MinorityGuard>,
    shutdown: ShutdownState,
}

impl Node {
    /// Starts a node on its own threads.
    ///
    /// Returns once the ports are bound and the node is looking for its cluster. [`Node::ready`]
    /// waits until it has joined.
    ///
    /// This raises the process's limit of open files to the hard limit, because every client needs
    /// a file descriptor.
    ///
    /// # Errors
    ///
    /// Fails if [`Config::validate`] does, or if a file or a port cannot be used.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future is like dropping the node: it frees the ports and the data folder.
    pub async fn start(config: Config) -> Result<Self, Error> {
        let config = reload::checked(config)?;
        let storage = DirectoryStorage::open(&config.node.data_dir)?
            .temporary_if(config.temporary_dir.is_some());
        Box::pin(lifecycle::start::on_threads(config, Arc::new(storage))).await
    }

    /// Starts a node on the caller's single-threaded runtime, with the network, clock and storage
    /// of `seams`. This is for simulations: the settings are not checked, and commands and stops
    /// run in the futures of their callers, which must not be dropped.
    #[doc(hidden)]
    pub async fn start_in(config: Config, seams: Seams) -> Result<Self, Error> {
        lifecycle::start::on_caller(config, seams).await
    }

    /// Waits until the node is ready: it has joined its cluster, all its slots are in sync, and
    /// `reasons` reports no other obstacle. Fails if the node starts to stop first.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn ready(&self) -> Result<(), Error> {
        loop {
            if self.inner.shutdown.has_begun() {
                return Err(Error::Stopped);
            }
            if self.inner.reasons().is_empty() {
                return Ok(());
            }
            self.inner.control_thread.timer(Duration::from_millis(20)).await;
        }
    }

    /// Returns the reasons why the node is not ready, or an empty list if it is ready.
    pub fn reasons(&self) -> Vec<String> {
        self.inner.reasons()
    }

    /// Waits until the node starts to stop.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    #[doc(hidden)]
    pub async fn told_to_stop(&self) {
        self.inner.shutdown.wait_for_begin().await;
    }

    /// Returns whether the node is stopping or has stopped.
    pub fn is_stopping(&self) -> bool {
        self.inner.shutdown.has_begun()
    }

    /// Returns whether the node is still looking for a cluster and has never been in one.
    #[doc(hidden)]
    pub fn has_nothing_to_lose(&self) -> bool {
        self.inner.startup.is_new && !self.inner.cluster_state.view().table.formed
    }

    /// Applies the settings that can change at run time: client limits, users and passwords,
    /// certificates, keyspace notifications, the sync rate, section `memory`, `peer.compression`
    /// and `cluster.minority`. All other settings keep their values until the next start.
    ///
    /// # Errors
    ///
    /// Fails if a file that the settings name cannot be used, or if [`Config::validate`] refuses
    /// `config` or its mix with the settings that stay. Nothing is changed then.
    pub fn reload(&self, config: &Config) -> Result<(), Error> {
        if self.inner.shutdown.has_ended() {
            return Err(Error::Stopped);
        }
        config.validate()?;
        let merged = self.inner.reloader.config().with_reloadable(config);
        self.inner.apply_settings(&reload::checked(merged)?)
    }

    /// Records in the metrics whether the last reload of the settings succeeded.
    #[doc(hidden)]
    pub fn note_reload(&self, successful: bool) {
        self.inner.note_reload(successful);
    }

    /// Returns a handle to the keys of the whole cluster.
    pub fn cache(&self) -> Cache {
        Cache::new(&self.inner)
    }

    /// Returns the node's status, as `chickadee status` shows it.
    pub fn status(&self) -> Status {
        NodeSource(Arc::clone(&self.inner)).status()
    }

    /// Returns all known members, including this node, sorted by name.
    pub fn members(&self) -> Vec<Member> {
        NodeSource(Arc::clone(&self.inner)).members()
    }

    /// Returns the node's memory use, and its activity since it started.
    pub fn stats(&self) -> Stats {
        self.inner.stats()
    }

    /// Returns the metrics in the Prometheus text format.
    pub fn metrics(&self) -> String {
        self.inner.render_metrics()
    }

    /// Returns the addresses that the node advertises.
    pub fn addresses(&self) -> Addresses {
        self.inner.addresses
    }

    /// Returns the state of the cluster layer, for tests.
    #[doc(hidden)]
    pub fn cluster(&self) -> &Arc<cluster::ClusterState> {
        &self.inner.cluster_state
    }

    /// Returns the queries and actions of the admin socket, which a simulated node does not have.
    #[cfg(feature = "simulation")]
    #[doc(hidden)]
    pub fn actions(&self) -> impl AdminSource {
        NodeSource(Arc::clone(&self.inner))
    }

    /// Waits until the node has stopped, whether by a method call or by an admin action.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn stopped(&self) {
        self.inner.shutdown.wait_for_end().await;
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.inner.calls.close();
        self.inner.cluster_state.channels().close_event_streams();
        self.inner.listeners.abort();
        self.inner.tasks.abort();
    }
}

impl NodeState {
    /// Writes the node file if it is out of date.
    async fn update_node_file(&self) {
        self.node_file.refresh(&self.cluster_state, &self.members, &self.config.node.name).await;
    }

    fn uptime(&self) -> Duration {
        self.clock.now().saturating_since(self.startup.time)
    }

    /// Returns the reasons why the node is not ready.
    fn reasons(&self) -> Vec<String> {
        let mut reasons = self.reasons_not_serving();
        let progress = self.cluster_state.progress();
        let is_syncing = progress.in_sync < progress.assigned
            || progress.assigned == 0 && self.config.node.weight.get() > 0;
        if is_syncing && self.cluster_state.view().table.formed {
            let missing = progress.assigned - progress.in_sync;
            reasons.push(format!("{missing} of {} slots are not in sync", progress.assigned));
        }
        if self.has_predecessor_on_ring() {
            reasons.push("the member that it replaces is still on the ring".to_owned());
        }
        reasons
    }

    /// Returns the reasons why clients should use another node. Syncing is none of them: an active
    /// node proxies the commands for the slots that it lacks.
    fn reasons_not_serving(&self) -> Vec<String> {
        let view = self.cluster_state.view();
        let mut reasons = Vec::new();
        if self.shutdown.has_begun() {
            reasons.push("stopping".to_owned());
        }
        if !view.table.formed {
            reasons.push(format!("no cluster yet: {}", self.members.table().waiting_for));
            return reasons;
        }
        if self.minority.is_refusing() {
            reasons.extend(self.minority.minority().map(|minority| minority.to_string()));
        }
        if view.phase != Phase::Active {
            reasons.push(format!("phase is {}", view.phase));
        }
        if let Some(why) = self.cluster_state.fenced() {
            reasons.push(format!("fenced: {why}"));
        }
        if !self.cluster_state.registry().has_caught_up() {
            reasons.push("the cluster's settings and functions have not arrived".to_owned());
        } else if self.cluster_state.registry().users().is_withheld() {
            reasons.push(chickadee_overview::USERS_UNCONFIRMED.to_owned());
        }
        reasons
    }

    /// Returns the current values of the node's counters and gauges.
    fn metric_series(&self) -> Vec<Series> {
        self.cluster_state.show_gauges();
        let view = self.cluster_state.view();
        let mut counts = [0usize; 4];
        for member in &view.table.members {
            counts[member.state as usize] += 1;
        }
        let gauges = &self.metrics.view;
        let states = [&gauges.alive, &gauges.suspect, &gauges.dead, &gauges.left];
        for (gauge, count) in states.into_iter().zip(counts) {
            gauge.set(chickadee_system::metrics::level(count));
        }
        gauges.ready.set(if self.reasons().is_empty() { 1.0 } else { 0.0 });
        gauges.minority.set(if self.minority.minority().is_some() { 1.0 } else { 0.0 });
        let is_hot =
            hot_spots(&self.cluster_state.health_input()).iter().any(|member| member.is_self);
        gauges.hot_spot.set(if is_hot { 1.0 } else { 0.0 });
        self.striped_metrics.publish();
        let stats = self.server.stats();
        self.readings.series().chain(commands::series(stats.calls(), stats.errors())).collect()
    }

    fn render_metrics(&self) -> String {
        let stats = self.server.stats();
        let bounds = BUCKETS.iter().copied().map(Some).chain([None]);
        let durations = stats.durations().map(|kind| Durations {
            class: kind.class.as_str(),
            route: kind.route.as_str(),
            buckets: bounds.clone().zip(kind.buckets).collect(),
            total: kind.total,
        });
        render(self.metric_series()) + &commands::render_durations(durations)
    }
}
