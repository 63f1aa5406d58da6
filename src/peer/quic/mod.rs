//! The QUIC transport: lanes for calls, bulk streams, and the port that accepts peers.
//!
//! ```text
//!                    ┌ thread 0: Pool ── lane ──► peer a        (a connection each,
//!  Transport ────────┤            └───── lane ──► peer b         dialled on first use)
//!   server endpoint  ├ thread 1: Pool ── …
//!   accept loop ─────┴─► Acceptor of thread 0, 1, … ─► dyn Serve
//! ```
//!
//! - Each of the first `peer.lanes` shard threads has a [`Pool`](pool) with its own endpoint. Any
//!   further threads share those pools. In a large cluster, the pools also share lanes. A lane
//!   carries calls in one direction only: each node dials (connects) for its own calls.
//! - A connection is up only when the dialler, the node that opened it, has received the
//!   acknowledgement of its first message, the *hello*.
//! - A QUIC failure makes this node's calls fail, but does not mark the peer as dead. Only
//!   membership declares a peer dead ([`Transport::disconnect`]).
//! - A restarted node answers packets of its old connections with QUIC stateless resets, which end
//!   those connections within milliseconds. The resets are valid because the keys for resets and
//!   connection ids derive from the secret, and so survive the restart.
//!
//! The files, in reading order:
//!
//! - `driver`, `congestion`, `steering`: QUIC connections, and the sockets that carry them.
//! - `endpoint`, `connections`: configuration and dialling, and the table of open connections.
//! - `silence`: the detection of connections whose peer acknowledges nothing.
//! - `handshake_times`: the timeouts of handshakes under overload.
//! - `pool`, `sharing`, `lane`, `in_flight`, `answer_table`: the client side of calls.
//! - `accept`, `answer`: the server side of calls.
//! - `liveness`, `roll_call`: waiting for a busy peer.
//! - `relay`: connections around a broken link.
//! - `bulk`: bulk streams.
//! - `stream`, `freshness`: whole messages on a stream, and the detection of messages that arrive
//!   too late.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use chickadee_base::log;
use chickadee_base::rng::Randomness;
use chickadee_base::types::{ClusterName, NodeId, PeerGate, WallMillis};
use chickadee_system::metrics::TransportMetrics;
use chickadee_system::runtime::beat;
use chickadee_system::runtime::clock::SharedClock;
use chickadee_system::runtime::net::Net;
use chickadee_system::runtime::quic_socket::is_offload_paused;
use chickadee_system::runtime::tasks::{Latch, TaskGroup, lock};
use chickadee_system::tls::{
    self, ConfigError, Credentials, IdentityError, Possession, Proof, Secret,
};
use thiserror::Error;
use tokio::sync::{Notify, Semaphore};

use crate::vitals::Vitals;
use crate::wire::hello::{HelloRefusal, Protocols};
use crate::{CallError, Caller, Directory, Peers, Serve};

mod accept;
mod answer;
mod answer_table;
mod bulk;
mod congestion;
mod connections;
mod driver;
mod endpoint;
mod freshness;
mod handshake_times;
mod in_flight;
mod lane;
mod liveness;
mod pool;
mod relay;
mod roll_call;
mod sharing;
mod silence;
mod steering;
mod stream;
#[cfg(test)]
mod tests;

use accept::AcceptQueues;
pub use accept::Acceptor;
use connections::Connections;
use driver::Drivers;
use endpoint::close;
use handshake_times::HandshakeTimes;
use pool::Pool;
use sharing::LaneTable;
use steering::SharedPort;

/// The default limit of the shard threads that dial each peer.
const LANES_DEFAULT: usize = 16;

/// The interval at which connection metrics are collected.
const OBSERVE_EVERY: Duration = Duration::from_secs(1);

/// The longest time that `Transport::close` waits for peers to be notified.
const CLOSE_GRACE: Duration = Duration::from_secs(1);

/// The options and dependencies of a transport.
pub struct TransportOptions {
    /// The network, real or simulated.
    pub net: Net,
    /// The address to listen on. Port 0 picks a free port.
    pub listen: SocketAddr,
    /// This node's id and generation.
    pub own: Caller,
    /// The supported versions of the peer protocol.
    pub protocols: Protocols,
    /// The cluster name.
    pub cluster: ClusterName,
    /// The cluster secret, which every peer must prove that it knows. The keys for resets and
    /// connection ids also derive from it.
    pub secret: Secret,
    /// The operator's certificates. If `None`, certificates are derived from the secret.
    pub credentials: Option<Credentials>,
    /// The source of peer addresses.
    pub directory: Arc<dyn Directory>,
    /// The source of heartbeats.
    pub vitals: Arc<Vitals>,
    /// The node's clock.
    pub clock: SharedClock,
    /// The node's randomness. In a simulation it also seeds QUIC.
    pub rng: Randomness,
    /// Counters and gauges.
    pub metrics: TransportMetrics,
    /// The group in which the transport's tasks run.
    pub tasks: TaskGroup,
    /// The number of threads that dial each peer (`peer.lanes`); 0 means up to 16, by the size of
    /// the cluster. Any further threads use the lanes of those threads.
    pub lanes: usize,
    /// The number of each thread's incoming lanes that may have a socket of their own.
    pub lane_sockets: usize,
    /// `peer.max_mtu`: the ceiling of MTU discovery, from 1200 to 6500; 0 if no ceiling is
    /// configured.
    pub max_mtu: u16,
    /// `peer.disable_gso`: one datagram per system call, for hosts on which sending several at once
    /// (segmentation offload) fails.
    pub disable_gso: bool,
}

/// An error in creating the transport. The node must not start.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum TransportError {
    /// A UDP port could not be bound.
    #[error("cannot bind the peer port {address}: {source}")]
    Bind {
        /// The requested address.
        address: SocketAddr,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// The MTU ceiling is out of range.
    #[error("peer.max_mtu must be 0 or 1200 to {max}, not {0}", max = endpoint::MTU_MAX)]
    Mtu(u16),
    /// The node's certificate could not be created.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The TLS configuration is invalid.
    #[error(transparent)]
    Tls(#[from] ConfigError),
}

/// The statistics of the connections with one peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerStats {
    /// The peer.
    pub node: NodeId,
    /// Whether any connection with it is up, in either direction.
    pub up: bool,
    /// The number of connections with it, in both directions.
    pub connections: usize,
    /// The smallest smoothed round trip among the connections that this node dialled.
    pub rtt: Option<Duration>,
    /// The packets lost on the connections that are currently open.
    pub lost_packets: u64,
    /// The number of calls waiting for the peer's answer.
    pub in_flight: usize,
    /// The bytes queued for the peer.
    pub queued_bytes: usize,
    /// The error of a lane whose latest dial failed.
    pub dial_error: Option<CallError>,
}

/// The state that all parts of a transport share.
struct Context {
    net: Net,
    listen: SocketAddr,
    own: Caller,
    protocols: Protocols,
    cluster: ClusterName,
    directory: Arc<dyn Directory>,
    clock: SharedClock,
    rng: Randomness,
    metrics: TransportMetrics,
    tasks: TaskGroup,
    /// The configuration for outgoing connections.
    client: ArcSwap<quinn::ClientConfig>,
    /// The settings that replace those of `client` for connections other than lanes.
    keep_alive_settings: Arc<quinn::TransportConfig>,
    /// The kind of identity that a peer's certificate proves.
    proof: Proof,
    /// Creates and verifies the proofs that a node knows the cluster secret.
    possession: Possession,
    gate: PeerGate,
    connections: Connections,
    drivers: Drivers,
    /// The service that applies piggybacked batches. It owns the pools, hence the weak reference.
    record_receiver: OnceLock<Weak<dyn Serve>>,
    handshake_times: HandshakeTimes,
    vitals: Arc<Vitals>,
    relay_dials: Semaphore,
    /// A latch that is released when the transport closes.
    closed: Latch,
}

/// A node's QUIC transport: its peer port, and the lanes of its threads.
pub struct Transport {
    context: Arc<Context>,
    port: SharedPort,
    /// The configuration for incoming connections.
    server_config: quinn::ServerConfig,
    certificate_end: Mutex<Option<WallMillis>>,
    authority_end: Mutex<Option<WallMillis>>,
    local_address: SocketAddr,
    intake: Arc<AcceptQueues>,
    lanes: usize,
    lane_table: Arc<Mutex<LaneTable>>,
    /// A request that [`Transport::run`] answers through `pong`.
    ping: Notify,
    pong: Notify,
    /// The pools, by the index of the thread that owns each.
    pools: Mutex<Vec<(usize, Arc<Pool>)>>,
}

impl Transport {
    /// Binds the peer port. The current runtime will read its incoming packets.
    pub fn bind(mut options: TransportOptions) -> Result<Self, TransportError> {
        let credentials = if let Some(given) = options.credentials.take() {
            given
        } else {
            Credentials::derived(&options.secret, &options.cluster, options.own.node)?
        };
        let settings = Arc::new(endpoint::transport_config(&options)?);
        let keep_alive_settings = Arc::new(endpoint::keep_alive_config(&options)?);
        let client = endpoint::client_config(&credentials, &options.clock, &settings)?;
        let server_config = endpoint::server_config(&options, &credentials, &settings)?;
        let bound = endpoint::bind_server(&options, server_config.clone())?;
        let local_address = bound
            .endpoint
            .local_addr()
            .map_err(|source| TransportError::Bind { address: options.listen, source })?;
        report_buffer(bound.receive_buffer, &options.metrics);
        let possession = Possession::new(&options.secret, &options.cluster);
        let context = Arc::new(Context {
            net: options.net,
            listen: local_address,
            own: options.own,
            protocols: options.protocols,
            cluster: options.cluster,
            directory: options.directory,
            clock: options.clock,
            rng: options.rng,
            metrics: options.metrics,
            tasks: options.tasks,
            client: ArcSwap::from_pointee(client),
            keep_alive_settings,
            proof: credentials.proof(),
            possession,
            gate: PeerGate::default(),
            connections: Connections::default(),
            drivers: Drivers::default(),
            record_receiver: OnceLock::new(),
            handshake_times: HandshakeTimes::default(),
            vitals: options.vitals,
            relay_dials: Semaphore::new(relay::RELAY_DIALS_MAX),
            closed: Latch::new(),
        });
        let lanes = if options.lanes == 0 { LANES_DEFAULT } else { options.lanes };
        let lane_table = LaneTable::new(Arc::clone(&context), options.lanes == 0);
        Ok(Self {
            context,
            port: SharedPort { endpoint: bound.endpoint, lane_sockets: options.lane_sockets },
            server_config,
            certificate_end: Mutex::new(credentials.end()),
            authority_end: Mutex::new(credentials.authority_end()),
            local_address,
            intake: Arc::default(),
            lanes,
            lane_table: Arc::new(Mutex::new(lane_table)),
            ping: Notify::new(),
            pong: Notify::new(),
            pools: Mutex::default(),
        })
    }

    /// Uses these credentials for new connections. They must prove the same identity as the
    /// previous ones. Open connections are not affected.
    pub fn renew(&self, credentials: &Credentials) -> Result<(), TransportError> {
        let mut server_config = self.server_config.clone();
        let clock = &self.context.clock;
        let client = endpoint::client_config(credentials, clock, &server_config.transport)?;
        server_config.crypto = Arc::new(tls::quic_server(credentials, clock)?);
        self.context.client.store(Arc::new(client));
        self.port.endpoint.set_server_config(server_config);
        *self.certificate_end.lock().unwrap_or_else(PoisonError::into_inner) = credentials.end();
        *lock(&self.authority_end) = credentials.authority_end();
        Ok(())
    }

    /// Returns the gate that [`Self::refuse_peers`] sets.
    pub fn gate(&self) -> PeerGate {
        self.context.gate.clone()
    }

    /// Closes the gate and all connections, or opens the gate again.
    pub fn refuse_peers(&self, refuses: bool) {
        self.context.gate.set_closed(refuses);
        if refuses {
            let reason = HelloRefusal::BuiltInSecret.to_string();
            self.context.connections.close_all(close::REFUSED, reason.as_bytes());
        }
    }

    /// Returns the expiry time of the node's certificate; `None` for a certificate derived from the
    /// secret, which stays valid for as long as the process runs.
    pub fn certificate_end(&self) -> Option<WallMillis> {
        *self.certificate_end.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the first expiry among the authorities above an operator's certificate.
    pub fn authority_end(&self) -> Option<WallMillis> {
        *lock(&self.authority_end)
    }

    /// Returns the versions of the peer protocol that this node supports.
    pub fn protocols(&self) -> Protocols {
        self.context.protocols
    }

    /// Returns the bound address, with the actual port.
    pub const fn local_addr(&self) -> SocketAddr {
        self.local_address
    }

    /// Returns the pool through which a thread calls its peers. Must be called on that thread's
    /// runtime. Thread 0 is the control thread. Shard threads beyond the number of lanes share the
    /// pool of an earlier shard thread.
    pub fn peers(&self, thread: usize) -> Result<Arc<dyn Peers>, TransportError> {
        let index = thread.checked_sub(1).map_or(0, |shard| shard % self.lanes + 1);
        let mut pools = self.lock();
        if let Some((_, pool)) = pools.iter().find(|(known, _)| *known == index) {
            return Ok(Arc::clone(pool) as Arc<dyn Peers>);
        }
        let pool = Pool::new(Arc::clone(&self.context), Arc::clone(&self.lane_table), index > 0)
            .map_err(|source| TransportError::Bind { address: self.context.listen, source })?;
        let pool = Arc::new(pool);
        pools.push((index, Arc::clone(&pool)));
        Ok(pool)
    }

    /// Returns an acceptor for one thread's share of the incoming connections. Run it on that
    /// thread.
    pub fn acceptor(&self) -> Acceptor {
        self.intake.acceptor(Arc::clone(&self.context), self.port.clone())
    }

    /// Accepts connections and distributes them round-robin to the acceptors, until the transport
    /// closes.
    pub async fn run(&self) {
        let mut observe = std::pin::pin!(tokio::time::sleep(Duration::ZERO));
        loop {
            tokio::select! {
                biased;
                // This branch comes first. Otherwise a flood of connections would starve it, and
                // `check_liveness` would not return although the loop runs.
                () = self.ping.notified() => self.pong.notify_waiters(),
                () = &mut observe => {
                    self.adapt_lanes();
                    self.observe();
                    observe.set(tokio::time::sleep(beat::pause(OBSERVE_EVERY)));
                }
                incoming = self.port.endpoint.accept() => match incoming {
                    Some(incoming) => self.intake.hand_over(incoming, self.port.endpoint.open_connections()),
                    None => return,
                },
            }
        }
    }

    /// Returns once the accept loop has run.
    pub async fn check_liveness(&self) {
        let answered = self.pong.notified();
        self.ping.notify_one();
        answered.await;
    }

    /// Closes the connections and fails the calls to a node that membership has declared dead.
    pub fn disconnect(&self, node: NodeId) {
        self.context.connections.close(node, close::DEAD, b"declared dead");
        lock(&self.lane_table).all_lanes().filter(|it| it.0 == node).for_each(|it| it.1.abandon());
        self.lock().iter().for_each(|(_, pool)| pool.forget_peer(node));
        lock(&self.lane_table).close_surplus();
    }

    /// Closes the connections to the generations of `node` before `generation`.
    pub fn disconnect_older(&self, node: NodeId, generation: chickadee_base::types::Generation) {
        self.context.connections.close_older(node, generation, close::DEAD);
    }

    /// Returns the statistics of each peer that has a connection or a lane, sorted by node id.
    pub fn peer_stats(&self) -> Vec<PeerStats> {
        let mut stats: std::collections::BTreeMap<NodeId, PeerStats> = self
            .context
            .connections
            .summaries()
            .into_iter()
            .map(|(node, summary)| (node, PeerStats::of(node, summary)))
            .collect();
        let table = lock(&self.lane_table);
        for (node, lane) in table.all_lanes() {
            let entry = stats
                .entry(node)
                .or_insert_with(|| PeerStats::of(node, connections::Summary::default()));
            let load = lane.load();
            entry.in_flight += load.in_flight;
            entry.queued_bytes += load.queued_bytes;
            entry.dial_error = lane.dial_error().or_else(|| entry.dial_error.take());
        }
        stats.into_values().collect()
    }

    /// Returns the peers that a lane reaches through a relay.
    pub fn relayed_peers(&self) -> BTreeSet<NodeId> {
        let table = lock(&self.lane_table);
        table.all_lanes().filter_map(|(node, lane)| lane.load().relay.and(Some(node))).collect()
    }

    /// Fails all calls, closes all connections and notifies the peers. Later calls fail.
    pub async fn close(&self) {
        self.context.closed.open();
        self.intake.close();
        let pools = std::mem::take(&mut *self.lock());
        for (_, pool) in pools {
            pool.close();
        }
        lock(&self.lane_table).forget_lanes();
        self.port.endpoint.close(close::STOPPING, b"node stops");
        let _notified_or_late =
            tokio::time::timeout(CLOSE_GRACE, self.port.endpoint.wait_idle()).await;
    }

    /// Frees the peer port after [`Self::close`], so that another node of the process can bind it.
    pub fn release_port(&self) {
        self.port.endpoint.release();
    }

    /// Adapts the number of lanes to the size of the cluster.
    fn adapt_lanes(&self) {
        let has_changed = lock(&self.lane_table).take_change();
        if has_changed {
            self.lock().iter().for_each(|(_, pool)| pool.change_lanes());
        }
        lock(&self.lane_table).close_surplus();
    }

    /// Updates the metrics, and closes the connections on which the peer has stopped acknowledging
    /// data.
    fn observe(&self) {
        self.intake.log_suppressed_refusals(self.context.clock.now());
        let metrics = &self.context.metrics;
        let mut in_flight = 0;
        let mut queued = 0;
        let table = lock(&self.lane_table);
        for load in table.all_lanes().map(|(_, lane)| lane.load()) {
            in_flight += load.in_flight;
            queued += load.queued_bytes;
        }
        drop(table);
        metrics.connections.set(as_gauge(self.context.connections.len()));
        metrics.relayed.set(as_gauge(self.relayed_peers().len()));
        metrics.in_flight.set(as_gauge(in_flight));
        metrics.queued_bytes.set(as_gauge(queued));
        metrics.offload_paused.set(u8::from(is_offload_paused()));
        let is_busy = |node| {
            self.context.was_busy(node, 2 * OBSERVE_EVERY)
                || self.context.vitals.shard_delay() >= OBSERVE_EVERY
        };
        let traffic = self.context.connections.collect(self.context.clock.now(), is_busy);
        metrics.lost_packets.increment(traffic.lost_packets);
        metrics.congestion_events.increment(traffic.congestion_events);
        metrics.bytes_sent.increment(traffic.bytes_sent);
        metrics.bytes_received.increment(traffic.bytes_received);
    }

    fn lock(&self) -> MutexGuard<'_, Vec<(usize, Arc<Pool>)>> {
        self.pools.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PeerStats {
    const fn of(node: NodeId, summary: connections::Summary) -> Self {
        Self {
            node,
            up: summary.connections > 0,
            connections: summary.connections,
            rtt: summary.rtt,
            lost_packets: summary.lost_packets,
            in_flight: 0,
            queued_bytes: 0,
            dial_error: None,
        }
    }
}

/// Reports the size of the receive buffer. The kernel clamps it silently, and with a small buffer
/// QUIC loses packets.
fn report_buffer(granted: usize, metrics: &TransportMetrics) {
    metrics.receive_buffer.set(as_gauge(granted));
    if granted < crate::limits::UDP_BUFFER {
        log::warn!(
            granted,
            wanted = crate::limits::UDP_BUFFER,
            "receive buffer of the peer port was clamped: raise net.core.rmem_max"
        );
    }
}

#[expect(clippy::cast_precision_loss, reason = "gauges are floating point")]
const fn as_gauge(count: usize) -> f64 {
    count as f64
}
