//! The front end for Redis clients: listeners, connections, and the commands that are not about
//! keys.
//!
//! ```text
//!   listener ─ accepted ─► a shard thread: connection
//!                            read ─► parse every whole request ─► start each ─► one write
//!                                        about the connection: local
//!                                        about the node:       about, describe, topology
//!                                        about keys:           Backend::start
//! ```
//!
//! A [`Server`] is shared by all threads: options, the registry of clients and counters. Each
//! thread serves its connections with a [`Backend`] of its own, so that a command never changes
//! threads. A reply that is still under way does not hold up the requests behind it, but replies
//! leave in the order of the requests.

mod auth;
pub mod backend;
mod buffers;
pub mod clients;
mod commands;
mod connection;
mod handshake;
mod listener;
mod monitor;
mod pause;
mod session;
mod slow_log;
pub mod stats;

use std::sync::{Arc, Mutex};

use arc_swap::{ArcSwap, Guard};
use tokio::sync::Notify;

pub use auth::password::{Passwords, PasswordsError};
pub(crate) use backend::{Awaited, Bundles, Came, InBundle, Sent, Turns, acknowledgements};
pub use backend::{
    Backend, CommandCall, DatabaseFacts, Port, Queued, ServerFacts, SlotRange, Started, Topology,
    TopologyNode, Transaction, Watched,
};
pub use listener::{Accepted, Entrance};

pub use auth::acl::{Users, UsersError};

use crate::audit::Seldom;
use crate::config::ClientConfig;
use crate::metrics::{ServerMetrics, level};
use crate::runtime::clock::SharedClock;
use crate::runtime::rng::Randomness;
use crate::server::auth::throttle::Guesses;
use crate::server::buffers::Buffers;
use crate::server::clients::Clients;
use crate::server::commands::topology::ReplyCache;
use crate::server::handshake::Handshakes;
use crate::server::monitor::Monitors;
use crate::server::pause::Pause;
use crate::server::slow_log::SlowLog;
use crate::server::stats::CommandStats;
use crate::tls::ClientTls;
use crate::types::ByteSize;

/// The version of this program.
pub(crate) const CHICKADEE_VERSION: &str = env!("CARGO_PKG_VERSION");

/// What may change while clients are connected.
struct Live {
    config: ClientConfig,
    users: Arc<Users>,
    /// Counts the sets of users.
    users_number: u64,
    /// How TLS is spoken; `None` where no port does.
    tls: Option<ClientTls>,
}

/// A size as gauges hold it.
fn size(bytes: ByteSize) -> f64 {
    level(usize::try_from(bytes.0).unwrap_or(usize::MAX))
}

/// Who may come in, and how.
#[derive(Clone, Debug, Default)]
pub struct Admission {
    /// Users and what they may do.
    pub users: Users,
    /// What the TLS ports need; `None` where there are none.
    pub tls: Option<ClientTls>,
}

/// What the connections of all threads share.
pub struct Server {
    live: ArcSwap<Live>,
    clock: SharedClock,
    rng: Randomness,
    metrics: ServerMetrics,
    clients: Arc<Clients>,
    buffers: Buffers,
    pause: Pause,
    stats: CommandStats,
    slow: SlowLog,
    monitors: Arc<Monitors>,
    cluster_replies: ReplyCache,
    handshakes: Handshakes,
    /// Told when the node has stood still.
    stood_still: Notify,
    /// Log lines about connections that held most when all held too much.
    closed_largest: Mutex<Seldom>,
    guesses: Mutex<Guesses>,
    /// Log lines about connections that could not be accepted.
    refused_accepts: Mutex<Seldom>,
    /// Log lines about HTTP requests at client ports.
    refused_browsers: Mutex<Seldom>,
    /// Log lines about logins that were refused.
    refused_logins: Mutex<Seldom>,
    /// Log lines about clients without a certificate that is trusted.
    refused_certificates: Mutex<Seldom>,
}

impl Server {
    /// A front end without listeners.
    pub fn new(
        config: ClientConfig,
        Admission { users, tls }: Admission,
        (clock, rng): (SharedClock, Randomness),
        metrics: ServerMetrics,
    ) -> Arc<Self> {
        metrics.clients_limit.set(level(config.max_clients));
        metrics.buffers_limit.set(size(config.buffers_limit));
        Arc::new(Self {
            live: ArcSwap::from_pointee(Live {
                config,
                users: Arc::new(users),
                users_number: 0,
                tls,
            }),
            clock,
            rng,
            metrics,
            clients: Arc::default(),
            buffers: Buffers::default(),
            pause: Pause::default(),
            stats: CommandStats::default(),
            slow: SlowLog::default(),
            monitors: Arc::default(),
            cluster_replies: ReplyCache::default(),
            handshakes: Handshakes::default(),
            stood_still: Notify::new(),
            closed_largest: Mutex::default(),
            guesses: Mutex::default(),
            refused_accepts: Mutex::default(),
            refused_browsers: Mutex::default(),
            refused_logins: Mutex::default(),
            refused_certificates: Mutex::default(),
        })
    }

    /// Other limits, other users and another certificate from now on. Whoever has logged in stays
    /// so as long as that user exists, with the rights that it has now; connections go on under the
    /// certificate that they began with.
    pub fn reload(&self, config: &ClientConfig, Admission { users, tls }: Admission) {
        self.metrics.clients_limit.set(level(config.max_clients));
        self.metrics.buffers_limit.set(size(config.buffers_limit));
        let users = Arc::new(users);
        self.live.rcu(|live| Live {
            config: config.clone(),
            users: Arc::clone(&users),
            users_number: live.users_number.wrapping_add(1),
            tls: tls.clone(),
        });
        self.clients.close_those_of_none(&users);
    }

    /// Reads the users' files again, as the settings name them.
    fn load_users(&self) -> Result<(), UsersError> {
        let users = Arc::new(Users::read(&self.live().config)?);
        self.live.rcu(|live| Live {
            config: live.config.clone(),
            users: Arc::clone(&users),
            users_number: live.users_number.wrapping_add(1),
            tls: live.tls.clone(),
        });
        self.clients.close_those_of_none(&users);
        Ok(())
    }

    fn live(&self) -> Guard<Arc<Live>> {
        self.live.load()
    }

    /// Bytes that the next reply to a client may have for which so many wait.
    fn reply_room(&self, waiting: usize) -> usize {
        let live = self.live();
        let limit = live.config.output_buffer_limit.0.min(live.config.buffers_limit.0);
        usize::try_from(limit).unwrap_or(usize::MAX).saturating_sub(waiting)
    }

    /// The clients that are connected.
    pub fn clients(&self) -> &Clients {
        &self.clients
    }

    /// How often commands ran, failed, and how long they took.
    pub const fn stats(&self) -> &CommandStats {
        &self.stats
    }
}
