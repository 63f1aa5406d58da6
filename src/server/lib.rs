//! The front end for Redis clients: listeners, connections, and the commands that are not about
//! keys.
//!
//! This crate is internal to `chickadee`, and promises no interface.
//!
//! ```text
//!   listener ─ accepted ─► a shard thread: connection
//!                            read ─► parse every complete request ─► start each ─► one write
//!                                        about the connection: commands::connection
//!                                        about the node:       commands::node
//!                                        about keys:           Backend::start
//! ```
//!
//! One [`Server`] is shared by all threads. It holds the settings, the list of clients and the
//! counters. Each thread serves its connections with its own [`Backend`], so a command stays on its
//! connection's thread, except that a long script moves to a script thread. A reply in flight does
//! not delay later requests, but replies are sent in request order.
//!
//! In reading order:
//!
//! - `backend` is the interface to the cluster.
//! - `listener` accepts connections at a `client_socket` of each `listener_kind`, and `handshake`
//!   sets up TLS.
//! - `connection` runs the loop of one connection.
//! - `commands` has the commands that the front end answers itself.
//! - `sentinel` directs Sentinel clients to a node.
//! - `auth` has users, passwords and permissions.
//! - `session` is the state that only a connection itself uses, and `clients` the state that other
//!   connections can see.
//! - `buffers`, `pause`, `monitor`, `slow_log`, `stats` and `topology_cache` hold state that all
//!   connections share.
//!
//! `listener` imports `connection`, which imports `commands`, which imports the other modules.
//! Imports in the opposite direction are not allowed.

mod auth;
pub mod backend;
mod buffers;
mod client_socket;
pub mod clients;
mod commands;
mod connection;
mod exports;
mod handshake;
mod handshake_queues;
pub mod limits;
mod listener;
mod listener_kind;
mod live_limits;
mod lookups;
mod monitor;
mod pause;
mod sentinel;
mod session;
mod slow_log;
pub mod stats;
mod topology_cache;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
pub use auth::acl::{Users, UsersError};
pub use auth::digest::UsersDigest;
pub use auth::password::{Passwords, PasswordsError};
pub use backend::{
    Backend, CommandCall, DatabaseFacts, Port, Queued, ServerFacts, SlotRange, StartResult,
    Topology, TopologyNode, Transaction, WatchedKey,
};
pub(crate) use backend::{
    BundlePosition, BundleReply, Bundles, ConnectionState, PendingWrite, ReplySink,
};
use chickadee_base::audit::LogThrottle;
use chickadee_base::log;
use chickadee_base::rng::Randomness;
use chickadee_base::types::{ByteSize, HostNameTable};
use chickadee_cluster::{SlowCommand, StoredUser};
use chickadee_system::config::ClientConfig;
use chickadee_system::config::ReadPolicy;
use chickadee_system::metrics::{ServerMetrics, level};
use chickadee_system::runtime::clock::SharedClock;
use chickadee_system::runtime::tasks::lock;
use chickadee_system::tls::ClientTls;
pub use client_socket::{ClientSocket, Endpoints};
pub use clients::maintenance::MovingTarget;
pub use exports::ExportTimes;
pub use listener::AcceptedConnection;
pub use listener_kind::ListenerKind;
pub use sentinel::masters::Generations;
pub use sentinel::masters::{ClientBucket, Masters};
pub use sentinel::view::{Availability, SentinelNode, SentinelView};
use tokio::sync::{Notify, Semaphore};

use crate::auth::denial_log::DenialLog;
use crate::auth::throttle::LoginThrottle;
use crate::auth::user_files::UserFiles;
use crate::buffers::Buffers;
use crate::clients::Clients;
use crate::monitor::Monitors;
use crate::pause::Pause;
use crate::sentinel::events::SentinelEvents;
use crate::slow_log::SlowLog;
use crate::stats::CommandStats;
use crate::topology_cache::ReplyCache;

/// The version of this program.
pub const CHICKADEE_VERSION: &str = env!("CARGO_PKG_VERSION");

/// The settings that a reload can change while clients are connected.
struct LiveSettings {
    config: ClientConfig,
    users: Arc<Users>,
    /// A counter that increases whenever `users` is replaced.
    users_version: u64,
    /// The TLS configuration, or `None` if no port uses TLS.
    tls: Option<ClientTls>,
}

impl LiveSettings {
    /// Returns whether a TLS port asks its clients for a certificate.
    const fn needs_certificates(&self) -> bool {
        self.tls.is_some() && self.config.tls_client_ca_file.is_some()
    }
}

/// A check that precedes each change of the users or of TLS. It is told whether clients will be
/// restricted, and its error cancels the change.
pub type RestrictionGuard = Box<dyn Fn(bool) -> Result<(), String> + Send>;

/// Converts a size to a gauge value.
fn size(bytes: ByteSize) -> f64 {
    level(usize::try_from(bytes.0).unwrap_or(usize::MAX))
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

/// The users and the TLS configuration with which clients are admitted.
#[derive(Clone, Debug, Default)]
pub struct Admission {
    /// The users and their rights.
    pub users: Users,
    /// The TLS configuration, or `None` if no port uses TLS.
    pub tls: Option<ClientTls>,
}

/// The state that is shared by the connections of all threads.
pub struct Server {
    live: ArcSwap<LiveSettings>,
    user_files: Arc<UserFiles>,
    /// Locked throughout a change that it has allowed.
    restriction_guard: Mutex<RestrictionGuard>,
    limits: live_limits::LiveLimits,
    /// The idle timeout in milliseconds. `CONFIG SET` may override the one in `live`.
    idle_millis: AtomicU64,
    clock: SharedClock,
    rng: Randomness,
    metrics: ServerMetrics,
    clients: Arc<Clients>,
    buffers: Buffers,
    pause: Pause,
    /// The ends of the last exports that this node knows of.
    pub export_times: tokio::sync::watch::Sender<ExportTimes>,
    stats: CommandStats,
    slow: Arc<SlowLog>,
    monitors: Arc<Monitors>,
    host_names: ArcSwap<HostNameTable>,
    cluster_replies: ReplyCache,
    sentinel: SentinelEvents,
    handshakes: handshake_queues::HandshakeQueues,
    /// The read-aheads that pipelines may have in flight, beyond the first of each.
    pipeline_window: Semaphore,
    /// Whether `client.reads` lets any copy answer.
    reads_nearest: bool,
    /// Notified when the node has stalled.
    stalled: Notify,
    /// The log throttle for connections closed because client buffers exceeded their budget.
    closed_largest: Mutex<LogThrottle>,
    login_throttle: Mutex<LoginThrottle>,
    denials: Mutex<DenialLog>,
    /// The log throttle for failures to accept a connection.
    refused_accepts: Mutex<LogThrottle>,
    /// The log throttle for HTTP requests at client ports.
    refused_browsers: Mutex<LogThrottle>,
    /// The log throttle for libraries that are refused a master.
    refused_libraries: Mutex<LogThrottle>,
    /// The log throttle for refused logins.
    refused_logins: Mutex<LogThrottle>,
    /// The log throttle for clients without a trusted certificate.
    refused_certificates: Mutex<LogThrottle>,
}

impl Server {
    /// Creates a front end without listeners.
    pub fn new(
        config: ClientConfig,
        Admission { users, tls }: Admission,
        clock: SharedClock,
        rng: Randomness,
        metrics: ServerMetrics,
    ) -> Arc<Self> {
        metrics.clients_limit.set(level(config.max_clients));
        metrics.buffers_limit.set(size(config.buffers_limit));
        let limits = live_limits::LiveLimits::default();
        limits.set(&config);
        let users = Arc::new(users);
        let reads_nearest = config.reads == ReadPolicy::Nearest;
        Arc::new(Self {
            user_files: Arc::new(UserFiles::new(Arc::clone(&users))),
            restriction_guard: Mutex::new(Box::new(|_| Ok(()))),
            limits,
            idle_millis: AtomicU64::new(millis(config.idle_timeout)),
            live: ArcSwap::from_pointee(LiveSettings { config, users, users_version: 0, tls }),
            clock,
            clients: Arc::new(Clients::new(rng.next_u64())),
            rng,
            metrics,
            buffers: Buffers::default(),
            pause: Pause::default(),
            export_times: tokio::sync::watch::Sender::default(),
            stats: CommandStats::default(),
            slow: Arc::default(),
            monitors: Arc::default(),
            host_names: ArcSwap::default(),
            cluster_replies: ReplyCache::default(),
            sentinel: SentinelEvents::default(),
            handshakes: handshake_queues::HandshakeQueues::new(),
            pipeline_window: Semaphore::new(limits::PIPELINE_WINDOW_READ_AHEADS),
            reads_nearest,
            stalled: Notify::new(),
            closed_largest: Mutex::default(),
            login_throttle: Mutex::default(),
            denials: Mutex::default(),
            refused_accepts: Mutex::default(),
            refused_browsers: Mutex::default(),
            refused_libraries: Mutex::default(),
            refused_logins: Mutex::default(),
            refused_certificates: Mutex::default(),
        })
    }

    /// Asks `guard` about the current settings, and from now on about each change of them.
    pub fn guard_restrictions(&self, guard: RestrictionGuard) -> Result<(), String> {
        let live = self.live();
        guard(live.needs_certificates() || live.users.restricts_anonymous())?;
        *lock(&self.restriction_guard) = guard;
        Ok(())
    }

    /// Replaces the limits, the users and the certificate, or changes nothing and returns why. A
    /// client is disconnected if its user was removed or disabled, or may no longer receive what
    /// the client has subscribed to. Any other client stays logged in, and gets its user's new
    /// rights. Open TLS connections are not affected by the new server certificate.
    pub fn reload(
        &self,
        config: &ClientConfig,
        Admission { users, tls }: Admission,
    ) -> Result<(), String> {
        let guard = lock(&self.restriction_guard);
        guard(tls.is_some() && config.tls_client_ca_file.is_some() || users.restricts_anonymous())?;
        self.metrics.clients_limit.set(level(config.max_clients));
        self.metrics.buffers_limit.set(size(config.buffers_limit));
        self.set_idle_timeout(config.idle_timeout);
        let users = Arc::new(users);
        self.user_files.record_read(Ok(Arc::clone(&users)));
        self.live.rcu(|live| LiveSettings {
            config: config.clone(),
            users: Arc::clone(&live.users),
            users_version: live.users_version,
            tls: tls.clone(),
        });
        self.limits.set(config);
        self.replace_users(|current| current.with_files(&users));
        Ok(())
    }

    /// Returns the members' host names. The `Arc` stays the same as long as nothing changes.
    pub fn host_names(&self) -> Arc<HostNameTable> {
        self.host_names.load_full()
    }

    /// Replaces the members' host names.
    pub fn set_host_names(&self, names: HostNameTable) {
        if *self.host_names() != names {
            self.host_names.store(Arc::new(names));
        }
    }

    /// Returns the TLS configuration in use.
    pub fn tls(&self) -> Option<ClientTls> {
        self.live().tls.clone()
    }

    /// Replaces only the TLS configuration, for new connections.
    pub fn renew_tls(&self, tls: &ClientTls) {
        self.live.rcu(|live| LiveSettings {
            config: live.config.clone(),
            users: Arc::clone(&live.users),
            users_version: live.users_version,
            tls: Some(tls.clone()),
        });
    }

    /// Sets how long a client may be idle, from its next request on. Zero means no limit.
    pub fn set_idle_timeout(&self, timeout: Duration) {
        self.idle_millis.store(millis(timeout), Ordering::Relaxed);
    }

    fn idle_timeout(&self) -> Duration {
        Duration::from_millis(self.idle_millis.load(Ordering::Relaxed))
    }

    /// Applies the users that were last read from their files.
    fn load_users(&self) -> Result<(), String> {
        let guard = lock(&self.restriction_guard);
        let users = self.user_files.latest_read()?;
        guard(self.live().needs_certificates() || users.restricts_anonymous())?;
        self.replace_users(|current| current.with_files(&users));
        Ok(())
    }

    /// Applies the stored users, which are sorted by name. `None` withholds them.
    pub fn set_stored_users(&self, definitions: Option<&[&StoredUser]>) {
        self.replace_users(|current| current.with_stored(definitions));
    }

    fn replace_users(&self, replace: impl Fn(&Users) -> Users) {
        let before = self.live.rcu(|live| LiveSettings {
            config: live.config.clone(),
            users: Arc::new(replace(&live.users)),
            users_version: live.users_version.wrapping_add(1),
            tls: live.tls.clone(),
        });
        self.limits.count_reload();
        self.clients.apply_users(&before.users, self);
        let users = Arc::clone(&self.live().users);
        for user in users.all().map(|user| user.name()).filter(|name| users.is_stored(name)) {
            if !(before.users.is_configured(user) && before.users.is_stored(user)) {
                log::warn!(user, "the ACL file hides a stored user: remove that with ACL DELUSER");
            }
        }
    }

    fn live(&self) -> Guard<Arc<LiveSettings>> {
        self.live.load()
    }

    /// Returns the size limit of the next reply, given `waiting` unsent bytes.
    fn reply_limit(&self, waiting: usize) -> usize {
        let limit = self.limits.output().min(self.limits.buffers());
        usize::try_from(limit).unwrap_or(usize::MAX).saturating_sub(waiting)
    }

    /// Returns up to `count` slow commands of this node's clients, newest first.
    pub fn slow_commands(&self, count: u8) -> Vec<SlowCommand> {
        self.slow.newest_of_clients(count.into())
    }

    /// Returns the list of connected clients.
    pub fn clients(&self) -> &Clients {
        &self.clients
    }

    /// Returns the counts, errors and durations of commands.
    pub const fn stats(&self) -> &CommandStats {
        &self.stats
    }
}
