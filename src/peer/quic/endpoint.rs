//! QUIC configuration, endpoints, and dialling. A dial ends when the listener has acknowledged the
//! *hello*, the dialler's first message, which names its cluster, node and protocol versions.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chickadee_base::rng::Randomness;
use chickadee_base::types::NodeId;
use chickadee_base::types::text::escape_and_truncate;
use chickadee_system::runtime::clock::SharedClock;
use chickadee_system::runtime::net::outgoing_address;
use chickadee_system::runtime::platform::route_mtu;
use chickadee_system::runtime::tasks::Executor;
use chickadee_system::tls::{self, Credentials, Side, describe_alert, seed_server_name};
use quinn::crypto::Session;
use quinn::{
    ClientConfig, ConnectionError, EndpointConfig, IdleTimeout, MtuDiscoveryConfig, ServerConfig,
    TimeSource, TransportConfig, ValidationTokenConfig, VarInt,
};
use tokio::sync::Semaphore;

use super::congestion::MTU_MIN;
use super::connections::{Direction, RegisteredConnection};
use super::driver::{Connection, Driver, Endpoint, IdScheme, RecvStream, SendStream};
use super::handshake_times::TIMEOUT_MAX;
use super::stream::{self, ReadError};
use super::{Context, TransportError, TransportOptions, congestion};
use crate::limits::{
    CONNECTION_WINDOW, HANDSHAKES_MAX, INCOMING_BUFFER_TOTAL, LARGE_ANSWERS_MAX, PORT_TABLES,
    STREAM_WINDOW, TRANSPORT_STREAMS, UDP_BUFFER,
};
use crate::wire::hello::{self, Hello, HelloAck, Protocols, Purpose};
use crate::{CallError, Caller};

/// The largest path MTU in use. Ten such packets fill a system call with segmentation offload.
pub(super) const MTU_MAX: u16 = 6500;

/// The size of the IPv6 and UDP headers, which count towards a network interface's MTU.
const PACKET_HEADERS: u16 = 48;

/// The QUIC idle timeout of all connections but lanes, which `silence` closes. Membership detects
/// failures faster; this timeout covers the failures that membership does not see.
const IDLE_TIMEOUT_MILLIS: u32 = 5_000;

/// The interval at which the dialler of a connection other than a lane sends keep-alives.
const KEEP_ALIVE: Duration = Duration::from_millis(1_500);

/// The round-trip time assumed before the first measurement.
const INITIAL_RTT: Duration = Duration::from_millis(50);

/// The time limit for dialling, up to the acknowledged hello. `Context::stretch` lengthens it while
/// handshakes are slow.
pub(super) const DIAL_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The number of lanes that a thread dials at once. Nodes that all dial each other at the same time
/// would otherwise finish no handshake within [`DIAL_TIMEOUT`].
const LANE_DIALS_MAX: usize = 8;

/// The time after which a dial no longer counts towards [`LANE_DIALS_MAX`], so that dials to dead
/// hosts delay other dials only briefly.
const LANE_DIAL_TURN: Duration = Duration::from_millis(500);

/// The application error codes for closing a connection.
pub(super) mod close {
    use quinn::VarInt;

    /// The connection is no longer needed.
    pub(in crate::quic) const DONE: VarInt = VarInt::from_u32(0);
    /// The node is stopping.
    pub(in crate::quic) const STOPPING: VarInt = VarInt::from_u32(1);
    /// Membership says that the peer is dead.
    pub(in crate::quic) const DEAD: VarInt = VarInt::from_u32(2);
    /// The peer was refused. The close reason has the details.
    pub(in crate::quic) const REFUSED: VarInt = VarInt::from_u32(3);
    /// The peer violated the protocol. The close reason has the details.
    pub(in crate::quic) const PROTOCOL: VarInt = VarInt::from_u32(4);
}

/// The node's wall clock, as a time source for quinn.
struct NodeTime(SharedClock);

impl TimeSource for NodeTime {
    fn now(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_millis(self.0.wall().0)
    }
}

/// Returns the settings for dialling a bulk stream, or an address whose node is unknown. The idle
/// timeout applies to the listener too, which sets none.
pub(super) fn keep_alive_config(
    options: &TransportOptions,
) -> Result<TransportConfig, TransportError> {
    let mut config = transport_config(options)?;
    config
        .max_idle_timeout(Some(IdleTimeout::from(VarInt::from_u32(IDLE_TIMEOUT_MILLIS))))
        .keep_alive_interval(Some(KEEP_ALIVE));
    Ok(config)
}

/// Returns the settings for lanes, and for all incoming connections.
pub(super) fn transport_config(
    options: &TransportOptions,
) -> Result<TransportConfig, TransportError> {
    let mut config = TransportConfig::default();
    config
        .max_idle_timeout(None)
        .initial_rtt(INITIAL_RTT)
        .max_concurrent_bidi_streams(VarInt::from_u32(TRANSPORT_STREAMS))
        .max_concurrent_uni_streams(VarInt::from_u32(LARGE_ANSWERS_MAX))
        .stream_receive_window(VarInt::from_u32(STREAM_WINDOW))
        .receive_window(VarInt::from_u32(CONNECTION_WINDOW))
        .send_window(u64::from(CONNECTION_WINDOW))
        .datagram_receive_buffer_size(None)
        .enable_segmentation_offload(!options.disable_gso);
    congestion::configure(&mut config);
    let mut discovery = MtuDiscoveryConfig::default();
    let ceiling = payload_ceiling(options.max_mtu)?;
    discovery.upper_bound(ceiling);
    if ceiling > MTU_MIN && fits_loopback(options.listen, ceiling) {
        // Every MTU probe would succeed, and the nine large probes of a full search cost as much as
        // the handshake. With a minimum step as large as the whole range, the search probes only
        // the ceiling.
        discovery.minimum_change(ceiling - MTU_MIN);
    }
    config.mtu_discovery_config(Some(discovery));
    Ok(config)
}

/// Returns whether `listen` is on a loopback interface that carries datagrams of `payload` bytes.
fn fits_loopback(listen: SocketAddr, payload: u16) -> bool {
    let packet = u32::from(payload) + u32::from(PACKET_HEADERS);
    listen.ip().is_loopback() && route_mtu(listen).is_none_or(|mtu| mtu >= packet)
}

/// Returns the largest UDP payload that MTU discovery may try. A connection starts with the
/// smallest payload that QUIC allows, so a ceiling that is too high for the path does no harm.
fn payload_ceiling(max_mtu: u16) -> Result<u16, TransportError> {
    match max_mtu {
        0 => Ok(MTU_MAX),
        MTU_MIN..=MTU_MAX => Ok((max_mtu - PACKET_HEADERS).max(MTU_MIN)),
        _ => Err(TransportError::Mtu(max_mtu)),
    }
}

fn endpoint_config(reset_key: &[u8], simulated: Option<&Randomness>) -> EndpointConfig {
    let reset_key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, reset_key);
    let mut config = EndpointConfig::new(Arc::new(reset_key));
    config
        .max_udp_payload_size(MTU_MAX)
        .expect("the largest MTU is above the smallest that QUIC allows");
    if let Some(rng) = simulated {
        let mut seed = [0; 32];
        for word in seed.chunks_exact_mut(8) {
            word.copy_from_slice(&rng.next_u64().to_le_bytes());
        }
        config.rng_seed(Some(seed));
    }
    config
}

/// An endpoint and the size of its socket's receive buffer.
pub(super) struct BoundEndpoint {
    pub(super) endpoint: Endpoint,
    pub(super) receive_buffer: usize,
}

/// Returns the configuration for outgoing connections.
pub(super) fn client_config(
    credentials: &Credentials,
    clock: &SharedClock,
    settings: &Arc<TransportConfig>,
) -> Result<ClientConfig, TransportError> {
    let mut config = ClientConfig::new(Arc::new(tls::quic_client(credentials, clock)?));
    config.transport_config(Arc::clone(settings));
    Ok(config)
}

/// Returns the configuration for incoming connections.
pub(super) fn server_config(
    options: &TransportOptions,
    credentials: &Credentials,
    settings: &Arc<TransportConfig>,
) -> Result<ServerConfig, TransportError> {
    let crypto = tls::quic_server(credentials, &options.clock)?;
    let token_key = options.secret.derive("quic-token", &[&options.own.node.0.to_be_bytes()]);
    let token_key =
        ring::hkdf::Salt::new(ring::hkdf::HKDF_SHA256, &[]).extract(token_key.as_slice());
    let mut tokens = ValidationTokenConfig::default();
    tokens.sent(0);
    let mut server = ServerConfig::new(Arc::new(crypto), Arc::new(token_key));
    server
        .transport_config(Arc::clone(settings))
        .validation_token_config(tokens)
        .time_source(Arc::new(NodeTime(Arc::clone(&options.clock))))
        .max_incoming(HANDSHAKES_MAX / port_tables(options))
        .incoming_buffer_size_total(INCOMING_BUFFER_TOTAL / port_tables(options) as u64);
    Ok(server)
}

/// Returns the number of tables of the peer port. Without lane sockets, only one thread reads it.
const fn port_tables(options: &TransportOptions) -> usize {
    if options.lane_sockets == 0 { 1 } else { PORT_TABLES }
}

/// Binds the node's peer port. The keys for stateless resets and connection ids derive from the
/// secret. So they are the same after a restart, and the node can answer a packet of an old
/// connection with a valid stateless reset. The peer then learns within milliseconds that the
/// connection is gone.
pub(super) fn bind_server(
    options: &TransportOptions,
    server: ServerConfig,
) -> Result<BoundEndpoint, TransportError> {
    let failed = |source| TransportError::Bind { address: options.listen, source };
    let config = endpoint_config(
        options.secret.reset_key(options.own.node).as_slice(),
        options.net.is_simulated().then_some(&options.rng),
    );
    let socket = options.net.bind_quic(options.listen, UDP_BUFFER).map_err(failed)?;
    let receive_buffer = socket.receive_buffer;
    let key = options.secret.connection_id_key(options.own.node);
    let ids = IdScheme { key, tables: port_tables(options) };
    let endpoint = Endpoint::new(config, ids, Some(server), socket.socket);
    Ok(BoundEndpoint { endpoint, receive_buffer })
}

/// The node to expect at an address.
#[derive(Clone, Copy, Debug)]
pub(super) enum Target {
    /// The node with this id, and no other.
    Node(NodeId),
    /// Any node of the cluster.
    Anyone,
}

/// A connection that is up: the hello is acknowledged.
pub(super) struct OutgoingConnection {
    /// The connection's entry in the transport's table of open connections.
    pub(super) registered: RegisteredConnection,
    pub(super) send: SendStream,
    pub(super) recv: RecvStream,
    /// The authenticated peer, which is the relay if there is one.
    pub(super) peer: Caller,
}

impl OutgoingConnection {
    pub(super) fn connection(&self) -> &Connection {
        self.registered.connection()
    }
}

/// A client endpoint, which runs on the thread that created it.
pub(super) struct Dialer {
    endpoint: Endpoint,
    driver: Arc<Driver>,
    pub(super) context: Arc<Context>,
    /// The thread of the endpoint, which also runs its lanes.
    pub(super) executor: Executor,
    lane_dials: Semaphore,
}

impl Dialer {
    /// Creates the endpoint on the current runtime.
    pub(super) fn new(context: Arc<Context>) -> std::io::Result<Self> {
        let rng = &context.rng;
        let reset_key = rng.next_u64().to_le_bytes();
        let ids = IdScheme { key: rng.next_u64(), tables: 1 };
        let config = endpoint_config(&reset_key, context.net.is_simulated().then_some(rng));
        let address = outgoing_address(context.listen);
        let socket = context.net.bind_quic(address, UDP_BUFFER)?.socket;
        Ok(Self {
            endpoint: Endpoint::new(config, ids, None, socket),
            driver: context.drivers.current(),
            context,
            executor: Executor::current(),
            lane_dials: Semaphore::new(LANE_DIALS_MAX),
        })
    }

    /// Closes every connection of this endpoint.
    pub(super) fn close(&self) {
        self.endpoint.close(close::STOPPING, b"node stops");
    }

    /// Dials a lane, after waiting until the limit on concurrent dials allows it.
    pub(super) async fn dial_lane(
        &self,
        address: SocketAddr,
        node: NodeId,
    ) -> Result<OutgoingConnection, CallError> {
        let turn = self.lane_dials.acquire().await;
        let mut dial = pin!(self.dial(address, Target::Node(node), Purpose::Lane, TIMEOUT_MAX));
        let turn_time = self.context.stretch(LANE_DIAL_TURN);
        if let Ok(result) = tokio::time::timeout(turn_time, &mut dial).await {
            return result;
        }
        drop(turn);
        dial.await
    }

    /// Dials and waits for the acknowledgement of the hello, for at most `timeout` or
    /// [`DIAL_TIMEOUT`], whichever is shorter. The latter is lengthened while handshakes are slow.
    pub(super) async fn dial(
        &self,
        address: SocketAddr,
        target: Target,
        purpose: Purpose,
        timeout: Duration,
    ) -> Result<OutgoingConnection, CallError> {
        if self.context.gate.is_closed() {
            return Err(CallError::Refused(hello::HelloRefusal::BuiltInSecret.to_string()));
        }
        let metrics = &self.context.metrics;
        let timeout = timeout.min(self.context.stretch(DIAL_TIMEOUT));
        let began = self.context.clock.now();
        match tokio::time::timeout(timeout, self.handshake(address, target, purpose)).await {
            Ok(Ok(dialled)) => {
                metrics.handshakes_ok.increment(1);
                self.context.handshake_times.record(began, self.context.clock.now());
                Ok(dialled)
            }
            Ok(Err(error)) => {
                match error {
                    CallError::Refused(_) | CallError::Incompatible(_) => {
                        metrics.handshakes_refused.increment(1);
                    }
                    _ => metrics.handshakes_timeout.increment(1),
                }
                Err(error)
            }
            Err(_) => {
                metrics.handshakes_timeout.increment(1);
                Err(CallError::Unreachable(format!("{address} does not answer")))
            }
        }
    }

    async fn handshake(
        &self,
        address: SocketAddr,
        target: Target,
        purpose: Purpose,
    ) -> Result<OutgoingConnection, CallError> {
        let own = self.context.own;
        let cluster = &self.context.cluster;
        let name = match target {
            Target::Node(node) => self.context.proof.server_name(cluster, node),
            Target::Anyone => seed_server_name(cluster),
        };
        let mut config = ClientConfig::clone(&self.context.client.load());
        let is_lane = matches!(
            purpose,
            Purpose::Lane
                | Purpose::Relay { is_bulk: false, .. }
                | Purpose::Relayed { is_bulk: false, .. }
        );
        if !is_lane {
            config.transport_config(Arc::clone(&self.context.keep_alive_settings));
        }
        let connecting = self
            .endpoint
            .connect(&self.driver, config, address, &name)
            .map_err(|error| CallError::Unreachable(error.to_string()))?;
        let connection = connecting.established().await.map_err(|error| unconnected(&error))?;
        let (mut send, mut recv) =
            connection.open_bi().await.map_err(|error| unconnected(&error))?;
        let protocols = self.context.protocols_for(purpose);
        let hello = Hello {
            protocols,
            cluster: cluster.clone(),
            node: own.node,
            generation: own.generation,
            purpose,
            code: connection.with_session(|it| self.context.possession.prove(it, Side::Dialler)),
        };
        let lost = |error| match error {
            ReadError::Connection(error) => unconnected(&error),
            other => CallError::Unreachable(other.to_string()),
        };
        stream::write(&mut send, hello::encode(&hello).into()).await.map_err(lost)?;
        let bytes = stream::read_hello(&mut recv).await.map_err(lost)?;
        let ack: HelloAck = hello::decode(&bytes).map_err(|error| refused(error.to_string()))?;
        if !protocols.speak(ack.protocol) {
            let error = format!("peer answers in protocol {} that was not offered", ack.protocol);
            return Err(CallError::Incompatible(error));
        }
        if !connection
            .with_session(|it| self.context.possession.verify(it, Side::Listener, &ack.code))
        {
            return Err(CallError::Refused(hello::HelloRefusal::Secret.to_string()));
        }
        if self.context.proved_node(&connection, ack.node) != Some(ack.node) {
            return Err(CallError::Refused("peer is not the node of its certificate".to_owned()));
        }
        // If certificates do not name a node, the id in the acknowledgement has to be trusted.
        if matches!(target, Target::Node(node) if node != ack.node) {
            return Err(CallError::Refused("another node answers at this address".to_owned()));
        }
        let peer = Caller { node: ack.node, generation: ack.generation };
        let registered = self.context.connections.register(peer, Direction::Out, connection);
        self.context.pass_gate(&registered).map_err(CallError::Refused)?;
        Ok(OutgoingConnection { registered, send, recv, peer })
    }
}

impl Context {
    /// Closes a new connection if the gate is closed, and returns the reason. The connection is
    /// registered first, so that a gate that closes at this moment finds it.
    pub(super) fn pass_gate(&self, registered: &RegisteredConnection) -> Result<(), String> {
        if !self.gate.is_closed() {
            return Ok(());
        }
        let reason = hello::HelloRefusal::BuiltInSecret.to_string();
        registered.connection().close(close::REFUSED, reason.as_bytes());
        Err(reason)
    }

    /// Returns a time limit for handshakes, lengthened while they are slow.
    pub(super) fn stretch(&self, limit: Duration) -> Duration {
        self.handshake_times.stretch(self.clock.now(), limit)
    }

    /// Returns the protocol versions that a connection may use.
    ///
    /// Data is exchanged only at the cluster's level. A call to an address whose node is unknown
    /// (`Purpose::Address`) may use any version that this release supports, so that the join of an
    /// older node reaches a member. The member can then refuse the join, and a node that a member
    /// has refused waits instead of forming a second cluster. A refused hello has that effect only
    /// if the older node's release recognises the refusal as a version mismatch.
    pub(super) fn protocols_for(&self, purpose: Purpose) -> Protocols {
        match purpose {
            Purpose::Address => self.protocols,
            Purpose::Lane | Purpose::Bulk | Purpose::Relay { .. } | Purpose::Relayed { .. } => {
                self.protocols.at_level(self.directory.level())
            }
        }
    }

    /// Returns the node id that the peer's certificate proves, or `claimed` if certificates name no
    /// nodes. Returns `None` if the peer does not belong to this cluster.
    pub(super) fn proved_node(&self, connection: &Connection, claimed: NodeId) -> Option<NodeId> {
        let identity = connection.with_session(Session::peer_identity)?;
        let chain = identity.downcast::<Vec<rustls::pki_types::CertificateDer<'static>>>().ok()?;
        self.proof.node(chain.first()?, &self.cluster, claimed)
    }
}

/// Converts a failure to connect into a call error. The call was not executed.
pub(super) fn unconnected(error: &ConnectionError) -> CallError {
    match refusal(error) {
        Some(reason) => refused(reason),
        None => CallError::Unreachable(escape_and_truncate(error)),
    }
}

/// Classifies a refusal by its reason.
fn refused(reason: String) -> CallError {
    hello::version_mismatch(&reason).map_or(CallError::Refused(reason), CallError::Incompatible)
}

/// Returns the reason if the peer rejected the connection; `None` if it was only lost.
pub(super) fn refusal(error: &ConnectionError) -> Option<String> {
    let code = match error {
        ConnectionError::TransportError(error) => error.code,
        ConnectionError::ConnectionClosed(frame) => frame.error_code,
        ConnectionError::ApplicationClosed(frame) if frame.error_code == close::REFUSED => {
            return Some(escape_and_truncate(&String::from_utf8_lossy(&frame.reason)));
        }
        _ => return None,
    };
    // QUIC carries a TLS alert as 0x100 plus its number.
    let alert = u64::from(code).checked_sub(0x100).and_then(|alert| u8::try_from(alert).ok())?;
    describe_alert(alert).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use quinn::ApplicationClose;

    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn the_mtu_search_is_skipped_only_if_loopback_carries_the_ceiling() {
        let loopback = SocketAddr::from(([127, 0, 0, 1], 0));
        assert!(fits_loopback(loopback, MTU_MIN));
        assert!(!fits_loopback(loopback, u16::MAX));
    }

    #[test]
    fn the_reason_of_a_peer_is_shown_on_one_line() {
        for error_code in [close::REFUSED, close::PROTOCOL] {
            let reason = "no\n<3>ready\x1b[2J".into();
            let error = ConnectionError::ApplicationClosed(ApplicationClose { error_code, reason });
            let message = unconnected(&error).to_string();
            assert!(message.contains("no\\n<3>ready\\u{1b}[2J"), "{message}");
        }
    }

    #[test]
    fn packets_fit_the_configured_mtu_with_their_headers() {
        let ceilings = [0, 1200, 1280, 1500].map(|mtu| payload_ceiling(mtu).unwrap());
        assert_eq!(ceilings, [MTU_MAX, 1200, 1232, 1452]);
    }
}
