//! The contract tests of [`Peers`], run on QUIC over loopback and on the memory network, and the
//! tests specific to QUIC: authentication, restarts and simulated networks.

mod busy;
mod piggybacks;
mod sharing;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::limits::LANE_PAYLOAD_MAX;
use chickadee_base::rng::Randomness;
use chickadee_base::types::{Generation, Instant, NodeId};
use chickadee_system::metrics::TransportMetrics;
use chickadee_system::runtime::clock::{Clock, SystemClock};
use chickadee_system::runtime::net::Net;
use chickadee_system::runtime::tasks::{self, TaskGroup};
use chickadee_system::tls::{Credentials, Secret};
use tokio::sync::oneshot;

use super::connections::Traffic;
use super::{Transport, TransportError, TransportOptions, lane};
use crate::limits::{CALL_PAYLOAD_MAX, LANE_IN_FLIGHT_MAX, LANE_QUEUED_MAX, LARGE_CALLS_MAX};
use crate::memory::MemoryNetwork;
use crate::vitals::Vitals;
use crate::wire::hello::Protocols;
use crate::{
    BulkMessage, BulkStream, CallClass, CallError, Caller, Directory, Peers, Serve, ServerAnswer,
};

const CALLER: NodeId = NodeId(1);
const PEER: NodeId = NodeId(2);
const THIRD_NODE: NodeId = NodeId(99);

/// A timeout so long that a call exceeds it only if something is broken.
const LONG_TIMEOUT: Duration = Duration::from_secs(20);

const LOOPBACK: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// The address of peers that will be restarted. It differs from `LOOPBACK`, so that the sockets
/// bound to `LOOPBACK` cannot take a peer's port while the peer is down.
const PEER_LOOPBACK: SocketAddr =
    SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2)), 0);

/// A server that chooses its answer by the first byte of the request, and records the requests.
#[derive(Default)]
struct ScriptedServer {
    seen: Mutex<Vec<Vec<u8>>>,
}

impl Serve for ScriptedServer {
    fn serve(&self, from: Caller, request: &[u8], timeout: Duration) -> ServerAnswer {
        assert_eq!(from.node, CALLER);
        assert!(
            timeout
                <= LONG_TIMEOUT
                    + lane::TIMEOUT_PER_PENDING_CALL * u32::try_from(LANE_IN_FLIGHT_MAX).unwrap()
        );
        self.seen.lock().unwrap().push(request[..request.len().min(16)].to_vec());
        let echo = Bytes::copy_from_slice(request);
        match request.first() {
            Some(b'l') => ServerAnswer::Later(Box::pin(async move {
                tokio::time::sleep(Duration::from_millis(100)).await;
                echo
            })),
            Some(b'n') => ServerAnswer::Later(Box::pin(std::future::pending())),
            Some(b'b') => ServerAnswer::Now(vec![b'B'; LANE_PAYLOAD_MAX * 30].into()),
            _ => ServerAnswer::Now(echo),
        }
    }

    /// Echoes every message until the caller ends the stream.
    fn serve_bulk(&self, from: Caller, mut stream: BulkStream) {
        assert_eq!(from.node, CALLER);
        tasks::spawn("bulk echo", async move {
            while let Some(Ok(message)) = stream.incoming.recv().await {
                if stream.outgoing.send(read_at(0, message)).await.is_err() {
                    return;
                }
            }
        });
    }
}

fn read_at(seconds: u64, bytes: Bytes) -> BulkMessage {
    BulkMessage { read_at: Instant::from_origin(Duration::from_secs(seconds)), bytes }
}

/// A network on which the contract tests run.
trait Flock {
    fn caller(&self) -> Arc<dyn Peers>;
    /// Starts the peer, or restarts it at its old address.
    fn start(&mut self, serve: Arc<dyn Serve>);
    /// Stops the peer without closing its connections.
    fn crash(&mut self);
    fn address(&self) -> SocketAddr;
}

struct MemoryFlock {
    network: MemoryNetwork,
    caller: Arc<dyn Peers>,
}

impl MemoryFlock {
    fn new() -> Self {
        let network = MemoryNetwork::new();
        let caller = network.join(CALLER, Arc::new(ScriptedServer::default()));
        Self { network, caller }
    }
}

impl Flock for MemoryFlock {
    fn caller(&self) -> Arc<dyn Peers> {
        Arc::clone(&self.caller)
    }

    fn start(&mut self, serve: Arc<dyn Serve>) {
        self.network.join(PEER, serve);
    }

    fn crash(&mut self) {
        self.network.remove(PEER);
    }

    fn address(&self) -> SocketAddr {
        self.network.address(PEER).unwrap()
    }
}

#[derive(Default)]
struct Addresses(Mutex<BTreeMap<NodeId, SocketAddr>>);

impl Addresses {
    fn set(&self, node: NodeId, address: SocketAddr) {
        self.0.lock().unwrap().insert(node, address);
    }
}

impl Directory for Addresses {
    fn level(&self) -> u16 {
        Protocols::OWN.newest
    }

    fn locate(&self, node: NodeId) -> Option<SocketAddr> {
        self.0.lock().unwrap().get(&node).copied()
    }
}

fn options(node: NodeId, generation: u64, directory: &Arc<Addresses>) -> TransportOptions {
    TransportOptions {
        vitals: Vitals::new(Arc::new(SystemClock::new()), &[]),
        net: Net::Os,
        listen: LOOPBACK,
        own: Caller { node, generation: Generation(generation) },
        protocols: Protocols::OWN,
        cluster: "flock".parse().unwrap(),
        secret: Secret::from_random([3; 32]),
        credentials: None,
        directory: Arc::clone(directory) as Arc<dyn Directory>,
        clock: Arc::new(SystemClock::new()),
        rng: Randomness::from_seed(generation),
        metrics: TransportMetrics::unregistered(),
        tasks: TaskGroup::new(),
        lanes: 0,
        lane_sockets: 0,
        max_mtu: 0,
        disable_gso: false,
    }
}

/// A caller on the test's runtime, and a peer on its own thread. A crash drops the peer's runtime,
/// so that it sends nothing more.
struct QuicFlock {
    directory: Arc<Addresses>,
    caller: Transport,
    peer: Option<PeerThread>,
    generation: u64,
}

struct PeerThread {
    stop: oneshot::Sender<()>,
    thread: std::thread::JoinHandle<()>,
}

impl QuicFlock {
    fn new() -> Self {
        let directory = Arc::new(Addresses::default());
        let caller = Transport::bind(options(CALLER, 1, &directory)).unwrap();
        Self { directory, caller, peer: None, generation: 0 }
    }
}

/// Runs a transport on a new thread until it is stopped. Returns its handle and address.
fn run_on_thread(options: TransportOptions, serve: Arc<dyn Serve>) -> (PeerThread, SocketAddr) {
    let (stop, stopped) = oneshot::channel();
    let (sender, receiver) = std::sync::mpsc::channel();
    let thread = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async move {
            let transport = Transport::bind(options).unwrap();
            let acceptor = transport.acceptor();
            sender.send(transport.local_addr()).unwrap();
            tasks::spawn("acceptor", acceptor.run(serve));
            tokio::select! {
                biased;
                _ = stopped => {}
                () = transport.run() => {}
            }
            // Keep the transport until the runtime ends, so that nothing closes cleanly.
            tasks::spawn("crashed", async move {
                std::future::pending::<()>().await;
                drop(transport);
            });
        });
        runtime.shutdown_background();
    });
    (PeerThread { stop, thread }, receiver.recv().unwrap())
}

impl Flock for QuicFlock {
    fn caller(&self) -> Arc<dyn Peers> {
        self.caller.peers(0).unwrap()
    }

    fn start(&mut self, serve: Arc<dyn Serve>) {
        self.generation += 1;
        let mut options = options(PEER, self.generation, &self.directory);
        options.listen = self.directory.locate(PEER).unwrap_or(PEER_LOOPBACK);
        let (running, address) = run_on_thread(options, serve);
        self.directory.set(PEER, address);
        self.peer = Some(running);
    }

    fn crash(&mut self) {
        let Some(running) = self.peer.take() else { return };
        let _already_stopped = running.stop.send(());
        running.thread.join().unwrap();
    }

    fn address(&self) -> SocketAddr {
        self.directory.locate(PEER).unwrap()
    }
}

impl Drop for QuicFlock {
    fn drop(&mut self) {
        self.crash();
    }
}

macro_rules! contract {
    ($($name:ident)+) => {
        mod on_quic {
            $(#[tokio::test]
            async fn $name() {
                super::$name(&mut super::QuicFlock::new()).await;
            })+
        }
        mod in_memory {
            $(#[tokio::test]
            async fn $name() {
                super::$name(&mut super::MemoryFlock::new()).await;
            })+
        }
    };
}

contract! {
    calls_arrive_in_the_order_in_which_they_were_started
    a_deferred_answer_does_not_block_the_lane
    calls_wait_while_a_lane_is_full
    unanswered_large_commands_delay_no_other_call
    large_payloads_pass_both_ways
    an_unknown_node_is_unreachable_at_once
    a_crashed_peer_fails_calls_and_is_found_again_at_its_port
    bulk_messages_keep_their_order_and_end
    an_aborted_bulk_stream_ends_with_an_error
    a_seed_is_called_by_its_address
}

async fn calls_arrive_in_the_order_in_which_they_were_started(flock: &mut dyn Flock) {
    let serve = Arc::new(ScriptedServer::default());
    flock.start(Arc::clone(&serve) as Arc<dyn Serve>);
    let caller = flock.caller();
    let requests: Vec<Bytes> = (0..2000).map(|i| Bytes::from(format!("e{i}"))).collect();
    let calls: Vec<_> =
        requests.iter().map(|request| caller.call(PEER, request.clone(), LONG_TIMEOUT)).collect();
    for (request, call) in requests.iter().zip(calls) {
        assert_eq!(call.await.as_ref(), Ok(request));
    }
    assert_eq!(*serve.seen.lock().unwrap(), requests);
}

async fn a_deferred_answer_does_not_block_the_lane(flock: &mut dyn Flock) {
    flock.start(Arc::new(ScriptedServer::default()));
    let caller = flock.caller();
    let later = caller.call(PEER, Bytes::from_static(b"later"), LONG_TIMEOUT);
    let now = caller.call(PEER, Bytes::from_static(b"echo"), LONG_TIMEOUT);
    tokio::select! {
        biased;
        _ = later => panic!("the later answer came first"),
        answer = now => assert_eq!(answer.unwrap(), "echo"),
    }
}

/// Runs on the memory network only: on QUIC, a call outlasts its timeout unless the peer is silent.
#[tokio::test]
async fn a_call_ends_at_its_timeout() {
    let mut flock = MemoryFlock::new();
    flock.start(Arc::new(ScriptedServer::default()));
    let caller = flock.caller();
    caller.call(PEER, Bytes::from_static(b"echo"), LONG_TIMEOUT).await.unwrap();
    let clock = SystemClock::new();
    let never = caller.call(PEER, Bytes::from_static(b"never"), Duration::from_millis(80));
    let patient = caller.call(PEER, Bytes::from_static(b"later"), LONG_TIMEOUT);
    let error = never.await.unwrap_err();
    assert_eq!(error, CallError::TimedOut);
    assert!(!error.is_not_executed());
    assert!(clock.now().since_origin() >= Duration::from_millis(80));
    assert!(clock.now().since_origin() < Duration::from_secs(5));
    assert_eq!(patient.await.unwrap(), "later");
}

async fn calls_wait_while_a_lane_is_full(flock: &mut dyn Flock) {
    flock.start(Arc::new(ScriptedServer::default()));
    let caller = flock.caller();
    for (count, length) in [
        (LANE_IN_FLIGHT_MAX + 10, 1),
        (LANE_QUEUED_MAX / LANE_PAYLOAD_MAX + 10, LANE_PAYLOAD_MAX),
        (3 * LARGE_CALLS_MAX, LANE_PAYLOAD_MAX + 1),
    ] {
        let request = Bytes::from(vec![b'e'; length]);
        let calls: Vec<_> =
            (0..count).map(|_| caller.call(PEER, request.clone(), LONG_TIMEOUT)).collect();
        for call in calls {
            assert_eq!(call.await.unwrap().len(), length);
        }
    }
}

async fn unanswered_large_commands_delay_no_other_call(flock: &mut dyn Flock) {
    flock.start(Arc::new(ScriptedServer::default()));
    let caller = flock.caller();
    let large = |byte| Bytes::from(vec![byte; LANE_PAYLOAD_MAX + 1]);
    let commands: Vec<_> =
        (0..=LARGE_CALLS_MAX).map(|_| caller.call(PEER, large(b'n'), LONG_TIMEOUT)).collect();
    assert_eq!(caller.call(PEER, "echo".into(), LONG_TIMEOUT).await.unwrap(), "echo");
    for class in [CallClass::Replication, CallClass::Message] {
        caller.call_as(class, PEER, large(b'e'), LONG_TIMEOUT).await.unwrap();
    }
    assert!(commands.into_iter().all(|call| futures_util::FutureExt::now_or_never(call).is_none()));
}

async fn large_payloads_pass_both_ways(flock: &mut dyn Flock) {
    flock.start(Arc::new(ScriptedServer::default()));
    let caller = flock.caller();
    for length in [0, 1, LANE_PAYLOAD_MAX, LANE_PAYLOAD_MAX + 1, 3_000_000] {
        let request: Bytes = vec![b'e'; length].into();
        let answer = caller.call(PEER, request.clone(), LONG_TIMEOUT).await;
        assert!(answer.as_ref() == Ok(&request), "{length}: {:?}", answer.map(|a| a.len()));
    }
    let big = caller.call(PEER, Bytes::from_static(b"big"), LONG_TIMEOUT).await.unwrap();
    assert!(big.len() == LANE_PAYLOAD_MAX * 30 && big.iter().all(|byte| *byte == b'B'));
    let too_large = caller.call(PEER, vec![0; CALL_PAYLOAD_MAX + 1].into(), LONG_TIMEOUT).await;
    assert_eq!(too_large, Err(CallError::TooLarge));
}

async fn an_unknown_node_is_unreachable_at_once(flock: &mut dyn Flock) {
    let caller = flock.caller();
    let call = caller.call(THIRD_NODE, Bytes::from_static(b"echo"), LONG_TIMEOUT);
    let error = tokio::time::timeout(Duration::from_secs(1), call).await.unwrap().unwrap_err();
    assert!(matches!(error, CallError::Unreachable(_)) && error.is_not_executed());
    assert!(caller.open_bulk(THIRD_NODE, LONG_TIMEOUT).await.is_err());
}

async fn a_crashed_peer_fails_calls_and_is_found_again_at_its_port(flock: &mut dyn Flock) {
    flock.start(Arc::new(ScriptedServer::default()));
    let caller = flock.caller();
    caller.call(PEER, Bytes::from_static(b"echo"), LONG_TIMEOUT).await.unwrap();
    let pending = caller.call(PEER, Bytes::from_static(b"never"), LONG_TIMEOUT);
    flock.crash();
    flock.start(Arc::new(ScriptedServer::default()));
    let clock = SystemClock::new();
    let error = pending.await.unwrap_err();
    assert_eq!(error, CallError::Lost);
    let found = async {
        while caller.call(PEER, Bytes::from_static(b"echo"), LONG_TIMEOUT).await.is_err() {}
    };
    tokio::time::timeout(LONG_TIMEOUT, found).await.unwrap();
    // The restart must be noticed without waiting for a QUIC idle timeout, the shortest of which is
    // five seconds.
    let took = clock.now().since_origin();
    assert!(took < Duration::from_secs(2), "{took:?}");
}

async fn bulk_messages_keep_their_order_and_end(flock: &mut dyn Flock) {
    flock.start(Arc::new(ScriptedServer::default()));
    let BulkStream { outgoing, mut incoming } =
        flock.caller().open_bulk(PEER, LONG_TIMEOUT).await.unwrap();
    let lengths = [0, 1, 70_000, 5, 2_000_000];
    let sending = async move {
        for length in lengths {
            outgoing.send(read_at(0, vec![7; length].into())).await.unwrap();
        }
    };
    let receiving = async {
        for length in lengths {
            assert_eq!(incoming.recv().await.unwrap().unwrap().len(), length);
        }
        assert_eq!(incoming.recv().await, None);
    };
    tokio::time::timeout(LONG_TIMEOUT, async { tokio::join!(sending, receiving) }).await.unwrap();
}

async fn an_aborted_bulk_stream_ends_with_an_error(flock: &mut dyn Flock) {
    flock.start(Arc::new(ScriptedServer::default()));
    let mut stream = flock.caller().open_bulk(PEER, LONG_TIMEOUT).await.unwrap();
    stream.outgoing.send(read_at(0, Bytes::from_static(b"one"))).await.unwrap();
    assert_eq!(stream.incoming.recv().await.unwrap().unwrap(), "one");
    flock.crash();
    flock.start(Arc::new(ScriptedServer::default()));
    let _may_be_cut_before = stream.outgoing.send(read_at(0, Bytes::from_static(b"two"))).await;
    let cut = tokio::time::timeout(LONG_TIMEOUT, stream.incoming.recv()).await.unwrap();
    assert_eq!(cut, Some(Err(CallError::Lost)));
}

/// Runs on QUIC only: the receiver aborts a bulk stream if a message was delayed for too long,
/// which the test's name calls *stale*. Detecting that needs clocks, and the memory network has
/// none.
#[tokio::test]
async fn a_stale_bulk_message_aborts_the_stream() {
    let mut flock = QuicFlock::new();
    flock.start(Arc::new(ScriptedServer::default()));
    let mut stream = flock.caller().open_bulk(PEER, LONG_TIMEOUT).await.unwrap();
    for seconds in [100, 75] {
        stream.outgoing.send(read_at(seconds, Bytes::from_static(b"fresh"))).await.unwrap();
        assert_eq!(stream.incoming.recv().await.unwrap().unwrap(), "fresh");
    }
    let _may_be_cut_before = stream.outgoing.send(read_at(69, Bytes::from_static(b"stale"))).await;
    let cut = tokio::time::timeout(LONG_TIMEOUT, stream.incoming.recv()).await.unwrap();
    assert!(matches!(cut, None | Some(Err(_))), "{cut:?}");
}

async fn a_seed_is_called_by_its_address(flock: &mut dyn Flock) {
    flock.start(Arc::new(ScriptedServer::default()));
    let request: Bytes = vec![b'e'; 100_000].into();
    let call = flock.caller().call_address(flock.address(), request.clone(), LONG_TIMEOUT);
    let (who, answer) = call.await.unwrap();
    assert_eq!(who, Caller { node: PEER, generation: Generation(1) });
    assert!(answer == request);
    assert!(flock.caller().call_address(flock.address(), Bytes::new(), LONG_TIMEOUT).await.is_ok());
}

/// Returns the errors of two calls from a caller with changed options: one by node id over a lane,
/// and one by address, as to a seed.
async fn refusal_of(change: impl FnOnce(&mut TransportOptions)) -> (CallError, CallError) {
    let mut flock = QuicFlock::new();
    flock.start(Arc::new(ScriptedServer::default()));
    let mut options = options(CALLER, 1, &flock.directory);
    change(&mut options);
    let third_node = Transport::bind(options).unwrap();
    let peers = third_node.peers(0).unwrap();
    let lane = peers.call(PEER, Bytes::from_static(b"echo"), LONG_TIMEOUT).await.unwrap_err();
    let seed = peers.call_address(flock.address(), Bytes::new(), LONG_TIMEOUT).await.unwrap_err();
    third_node.close().await;
    (lane, seed)
}

#[tokio::test]
async fn another_secret_is_refused_with_a_clear_message() {
    let (lane, seed) = refusal_of(|o| o.secret = Secret::from_random([4; 32])).await;
    for error in [lane, seed] {
        assert!(error.is_not_executed());
        assert!(error.to_string().contains("another cluster secret"), "{error}");
    }
}

/// Certificates issued by an operator do not prove possession of the secret.
#[tokio::test]
async fn another_secret_is_refused_although_the_certificate_is_right() {
    let (lane, seed) = refusal_of(|o| {
        let trusted = Credentials::derived(&o.secret, &o.cluster, o.own.node).unwrap();
        o.credentials = Some(trusted);
        o.secret = Secret::from_random([4; 32]);
    })
    .await;
    for error in [lane, seed] {
        assert_eq!(error, CallError::Refused("peer uses another cluster secret".to_owned()));
    }
}

#[tokio::test]
async fn another_cluster_is_refused_with_a_clear_message() {
    let (lane, seed) = refusal_of(|o| o.cluster = "colony".parse().unwrap()).await;
    for error in [lane, seed] {
        assert!(error.to_string().contains("another cluster secret or cluster name"), "{error}");
    }
}

#[tokio::test]
async fn another_node_at_the_address_is_refused() {
    let mut flock = QuicFlock::new();
    flock.start(Arc::new(ScriptedServer::default()));
    flock.directory.set(THIRD_NODE, flock.address());
    let call = flock.caller().call(THIRD_NODE, Bytes::from_static(b"echo"), LONG_TIMEOUT);
    let error = call.await.unwrap_err();
    assert!(error.to_string().contains("not the node that was expected"), "{error}");
}

#[tokio::test]
async fn stats_show_the_error_of_a_dial_until_one_succeeds() {
    let mut flock = QuicFlock::new();
    flock.start(Arc::new(ScriptedServer::default()));
    let peer_address = flock.address();
    let third_node = options(THIRD_NODE, 1, &flock.directory);
    let (running, address) = run_on_thread(third_node, Arc::new(ScriptedServer::default()));
    let echo = || flock.caller().call(PEER, Bytes::from_static(b"echo"), LONG_TIMEOUT);

    flock.directory.set(PEER, address);
    let error = echo().await.unwrap_err();
    assert_eq!(flock.caller.peer_stats()[0].dial_error, Some(error));

    flock.directory.set(PEER, peer_address);
    echo().await.unwrap();
    assert_eq!(flock.caller.peer_stats()[0].dial_error, None);
    running.stop.send(()).unwrap();
    running.thread.join().unwrap();
}

#[tokio::test]
async fn a_dead_peer_is_disconnected_at_once_and_stats_show_it() {
    let mut flock = QuicFlock::new();
    flock.start(Arc::new(ScriptedServer::default()));
    let peers = flock.caller();
    let traffic =
        || flock.caller.context.connections.collect(flock.caller.context.clock.now(), |_| false);
    assert_eq!(traffic(), Traffic::default());
    let pending = peers.call(PEER, Bytes::from_static(b"never"), LONG_TIMEOUT);
    peers.call(PEER, Bytes::from_static(b"echo"), LONG_TIMEOUT).await.unwrap();
    let stats = flock.caller.peer_stats();
    assert_eq!(stats.len(), 1);
    assert!(stats[0].node == PEER && stats[0].up && stats[0].rtt.is_some());
    assert_eq!(stats[0].in_flight, 1);
    let open = traffic();
    assert!(open.bytes_sent > 1_200 && open.bytes_received > 1_200, "{open:?}");
    let again = traffic();
    assert!(again.bytes_sent < 1_200, "only what is new is counted: {again:?}");
    flock.caller.disconnect(PEER);
    assert_eq!(pending.await, Err(CallError::Lost));
    peers.call(PEER, Bytes::from_static(b"echo"), LONG_TIMEOUT).await.unwrap();
    flock.caller.close().await;
    let call = peers.call(PEER, Bytes::from_static(b"echo"), LONG_TIMEOUT).await;
    assert!(matches!(call, Err(CallError::Unreachable(_))));
}

#[tokio::test]
async fn calls_to_an_absent_peer_fail_as_not_executed_within_their_timeout() {
    let mut flock = QuicFlock::new();
    flock.start(Arc::new(ScriptedServer::default()));
    flock.crash();
    let timeout = Duration::from_millis(200);
    let calls: Vec<_> =
        (0..10).map(|_| flock.caller().call(PEER, Bytes::from_static(b"echo"), timeout)).collect();
    let clock = SystemClock::new();
    for call in calls {
        let error = call.await.unwrap_err();
        assert!(matches!(error, CallError::Unreachable(_)), "{error}");
    }
    assert!(clock.now().since_origin() < Duration::from_secs(1));
    flock.start(Arc::new(ScriptedServer::default()));
    let call = flock.caller().call(PEER, Bytes::from_static(b"echo"), LONG_TIMEOUT);
    let found = async {
        if call.await.is_err() {
            while flock.caller().call(PEER, Bytes::new(), LONG_TIMEOUT).await.is_err() {}
        }
    };
    tokio::time::timeout(LONG_TIMEOUT, found).await.unwrap();
}

#[tokio::test]
async fn a_port_that_is_taken_and_an_mtu_out_of_range_are_named() {
    let directory = Arc::new(Addresses::default());
    let first = Transport::bind(options(CALLER, 1, &directory)).unwrap();
    let mut second = options(PEER, 1, &directory);
    second.listen = first.local_addr();
    let error = Transport::bind(second).err().unwrap();
    assert!(error.to_string().contains(&first.local_addr().to_string()), "{error}");
    for (mtu, fine) in [(1199, false), (1200, true), (6500, true), (6501, false)] {
        let mut options = options(PEER, 1, &directory);
        options.max_mtu = mtu;
        let bound = Transport::bind(options);
        assert_eq!(bound.is_ok(), fine, "{mtu}");
        assert!(fine || matches!(bound, Err(TransportError::Mtu(_))));
    }
}

#[tokio::test]
async fn calls_that_wait_for_a_dead_peer_end_as_not_executed() {
    let flock = QuicFlock::new();
    let nobody = Net::Os.bind_udp(PEER_LOOPBACK, 1 << 16).unwrap();
    flock.directory.set(PEER, nobody.local_addr().unwrap());
    let payload: Bytes = vec![0; LANE_PAYLOAD_MAX].into();
    let timeout = Duration::from_millis(100);
    let fits = LANE_QUEUED_MAX / LANE_PAYLOAD_MAX;
    let calls: Vec<_> =
        (0..=fits).map(|_| flock.caller().call(PEER, payload.clone(), timeout)).collect();
    for call in calls {
        assert!(call.await.unwrap_err().is_not_executed());
    }
}

#[tokio::test]
async fn garbage_on_the_port_is_harmless() {
    let mut flock = QuicFlock::new();
    flock.start(Arc::new(ScriptedServer::default()));
    let noise = Net::Os.bind_udp(LOOPBACK, 1 << 16).unwrap();
    let rng = Randomness::from_seed(7);
    for _ in 0..2000 {
        let length = usize::try_from(rng.below(1400)).unwrap();
        let bytes: Vec<u8> = (0..length).map(|_| rng.next_u64().to_le_bytes()[0]).collect();
        noise.send_to(&bytes, flock.address()).await.unwrap();
    }
    let call = flock.caller().call(PEER, Bytes::from_static(b"echo"), LONG_TIMEOUT);
    assert_eq!(call.await.unwrap(), "echo");
}

#[tokio::test]
async fn connections_are_handed_to_the_threads_in_turn() {
    let directory = Arc::new(Addresses::default());
    let steered = TransportOptions { lane_sockets: 1, ..options(PEER, 1, &directory) };
    let peer = Arc::new(Transport::bind(steered).unwrap());
    directory.set(PEER, peer.local_addr());
    let running = Arc::clone(&peer);
    tasks::spawn("accept loop", async move { running.run().await });
    let threads = [Arc::new(ScriptedServer::default()), Arc::new(ScriptedServer::default())];
    for serve in &threads {
        let serve = Arc::clone(serve) as Arc<dyn Serve>;
        tasks::spawn("acceptor", peer.acceptor().run(serve));
    }
    let mut options = options(CALLER, 1, &directory);
    options.lanes = 2;
    let caller = Transport::bind(options).unwrap();
    for thread in [1, 2, 1, 3, 4] {
        let call = caller.peers(thread).unwrap().call(PEER, Bytes::from_static(b"e"), LONG_TIMEOUT);
        call.await.unwrap();
    }
    // The third and fourth thread share the lanes of the first and second.
    for (thread, count) in threads.iter().zip([3, 2]) {
        assert_eq!(thread.seen.lock().unwrap().len(), count);
    }
    let twin =
        TransportOptions { listen: peer.local_addr(), ..self::options(THIRD_NODE, 1, &directory) };
    assert!(matches!(Transport::bind(twin), Err(TransportError::Bind { .. })), "the port is taken");
    peer.close().await;
}

/// An incoming connection from a peer shows that it is reachable again. That signal ends the
/// backoff of a lane early.
#[tokio::test]
async fn a_peer_that_dials_is_noticed() {
    let directory = Arc::new(Addresses::default());
    let peer = Arc::new(Transport::bind(options(PEER, 1, &directory)).unwrap());
    directory.set(PEER, peer.local_addr());
    let running = Arc::clone(&peer);
    tasks::spawn("accept loop", async move { running.run().await });
    tasks::spawn("acceptor", peer.acceptor().run(Arc::new(ScriptedServer::default())));
    let caller = Transport::bind(options(CALLER, 1, &directory)).unwrap();
    let moment = Duration::from_millis(50);
    let arrivals = &peer.context.connections;
    let mut arrival = std::pin::pin!(arrivals.arrival(CALLER, 0));
    let mut another = std::pin::pin!(arrivals.arrival(THIRD_NODE, 0));
    assert!(tokio::time::timeout(moment, arrival.as_mut()).await.is_err(), "nobody has dialled");
    assert!(tokio::time::timeout(moment, another.as_mut()).await.is_err());
    let call = caller.peers(0).unwrap().call(PEER, Bytes::from_static(b"echo"), LONG_TIMEOUT);
    call.await.unwrap();
    tokio::time::timeout(LONG_TIMEOUT, arrival).await.unwrap();
    assert!(tokio::time::timeout(moment, another).await.is_err(), "`THIRD_NODE` has not dialled");
    let next = tokio::time::timeout(moment, arrivals.arrival(CALLER, arrivals.next())).await;
    assert!(next.is_err(), "an earlier connection must not count as a new arrival");
    peer.close().await;
}

#[cfg(feature = "simulation")]
mod simulated {
    use std::cell::RefCell;
    use std::rc::Rc;

    use chickadee_base::types::WallMillis;
    use chickadee_system::runtime::clock::SimulatedClock;
    use chickadee_system::runtime::net::simulated::{Fate, set_hook};

    use super::*;

    const PEER_PORT: u16 = 7401;

    type Error = Box<dyn std::error::Error>;

    /// Binds a transport on this host. `generation` also seeds its randomness.
    fn bind(node: NodeId, generation: u64) -> Result<Transport, Error> {
        let directory = Arc::new(Addresses::default());
        directory.set(PEER, SocketAddr::new(turmoil::lookup("peer"), PEER_PORT));
        directory.set(CALLER, SocketAddr::new(turmoil::lookup("caller"), PEER_PORT));
        let mut options = options(node, generation, &directory);
        options.net = Net::Simulated;
        options.clock = Arc::new(SimulatedClock::new(WallMillis(1_800_000_000_000)));
        options.listen = SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), PEER_PORT);
        Ok(Transport::bind(options)?)
    }

    async fn serve(generation: u64) -> Result<(), Error> {
        let transport = bind(PEER, generation)?;
        tasks::spawn("acceptor", transport.acceptor().run(Arc::new(ScriptedServer::default())));
        transport.run().await;
        Ok(())
    }

    /// Makes sequential calls until `count` were answered. Returns the number of failed calls.
    async fn answered(peers: &dyn Peers, count: usize) -> usize {
        let timeout = Duration::from_millis(250);
        let mut done = 0;
        let mut failed = 0;
        while done < count {
            let request = Bytes::from(format!("e{done}"));
            match peers.call(PEER, request.clone(), timeout).await {
                Ok(answer) => {
                    assert_eq!(answer, request);
                    done += 1;
                }
                Err(_) => failed += 1,
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
            assert!(failed < 200, "the lane never came up again");
        }
        failed
    }

    /// Runs one simulation in which the peer crashes and restarts, and datagrams are lost and
    /// duplicated. Returns the time, destination and length of each datagram.
    fn run(seed: u64) -> Vec<(Duration, SocketAddr, usize)> {
        let trace = Rc::new(RefCell::new(Vec::new()));
        let rng = Randomness::from_seed(seed);
        let seen = Rc::clone(&trace);
        set_hook(Some(Box::new(move |to, bytes| {
            seen.borrow_mut().push((turmoil::elapsed(), to, bytes.len()));
            match rng.below(100) {
                0..5 => Fate::Drop,
                5..8 => Fate::Duplicate,
                8 => Fate::Replace(bytes.iter().map(|byte| byte ^ 1).collect()),
                _ => Fate::Deliver,
            }
        })));
        let mut sim = turmoil::Builder::new()
            .simulation_duration(Duration::from_mins(2))
            .rng_seed(seed)
            .build();
        let starts = Rc::new(RefCell::new(0));
        sim.host("peer", move || {
            *starts.borrow_mut() += 1;
            let generation = *starts.borrow();
            async move { serve(generation).await }
        });
        let (sender, receiver) = std::sync::mpsc::channel();
        sim.client("caller", async move {
            let transport = bind(CALLER, 1)?;
            let peers = transport.peers(0)?;
            answered(&*peers, 50).await;
            sender.send(())?;
            let failed = answered(&*peers, 100).await;
            assert!(failed > 0, "no call failed after the peer's crash");
            transport.close().await;
            Ok(())
        });
        let mut steps_to_bounce = None;
        while !sim.step().unwrap() {
            if receiver.try_recv().is_ok() {
                sim.crash("peer");
                steps_to_bounce = Some(1000);
            }
            steps_to_bounce = steps_to_bounce.map(|steps: u32| steps.saturating_sub(1));
            if steps_to_bounce == Some(0) {
                sim.bounce("peer");
                steps_to_bounce = None;
            }
        }
        set_hook(None);
        trace.take()
    }

    /// When a peer returns and connects to this node, a dial to it that began while it was down
    /// must succeed without waiting for the next retransmission of the handshake. Otherwise writes
    /// that wait for the peer end with an unknown outcome.
    #[test]
    fn a_peer_that_is_back_and_dials_is_reached_at_once() {
        for away in [400, 600, 800, 1_000].map(Duration::from_millis) {
            let mut sim = turmoil::Builder::new()
                .rng_seed(1)
                .max_message_latency(Duration::from_millis(1))
                .build();
            sim.host("peer", move || async move {
                tokio::time::sleep(away).await;
                let transport = bind(PEER, 1)?;
                tasks::spawn(
                    "acceptor",
                    transport.acceptor().run(Arc::new(ScriptedServer::default())),
                );
                let _dials =
                    transport.peers(0)?.call(CALLER, Bytes::from_static(b"e"), LONG_TIMEOUT);
                transport.run().await;
                Ok(())
            });
            sim.client("caller", async move {
                let transport = bind(CALLER, 1)?;
                let call = transport.peers(0)?.call(PEER, Bytes::from_static(b"e"), LONG_TIMEOUT);
                tasks::spawn(
                    "acceptor",
                    transport.acceptor().run(Arc::new(ScriptedServer::default())),
                );
                tasks::spawn("accept loop", async move { transport.run().await });
                call.await?;
                let late = turmoil::elapsed().saturating_sub(away);
                assert!(late < Duration::from_millis(100), "{late:?} after {away:?}");
                Ok(())
            });
            sim.run().unwrap();
        }
    }

    #[test]
    fn an_idle_lane_is_closed_and_dialled_again() {
        let mut sim = turmoil::Builder::new()
            .simulation_duration(Duration::from_mins(12))
            .tick_duration(Duration::from_millis(50))
            .build();
        sim.host("peer", || serve(1));
        sim.client("caller", async {
            let transport = bind(CALLER, 1)?;
            let peers = transport.peers(0)?;
            answered(&*peers, 3).await;
            tokio::time::sleep(Duration::from_secs(590)).await;
            assert!(transport.peer_stats()[0].up);
            tokio::time::sleep(Duration::from_secs(20)).await;
            assert!(!transport.peer_stats()[0].up);
            answered(&*peers, 3).await;
            assert!(transport.peer_stats()[0].up);
            Ok(())
        });
        sim.run().unwrap();
    }

    /// Lanes send no keep-alives, so only unacknowledged data shows that a lane is broken.
    #[test]
    fn an_idle_lane_outlasts_a_partition_and_a_used_one_is_closed() {
        let mut sim = turmoil::Builder::new()
            .simulation_duration(Duration::from_mins(2))
            .tick_duration(Duration::from_millis(10))
            .max_message_latency(Duration::from_millis(10))
            .build();
        sim.host("peer", || serve(1));
        sim.client("caller", async {
            let transport = Arc::new(bind(CALLER, 1)?);
            let peers = transport.peers(0)?;
            let observed = Arc::clone(&transport);
            tasks::spawn("accept loop", async move { observed.run().await });
            answered(&*peers, 3).await;
            tokio::time::sleep(Duration::from_secs(5)).await;
            turmoil::partition("caller", "peer");
            tokio::time::sleep(Duration::from_secs(20)).await;
            assert!(transport.peer_stats()[0].up);
            let call = peers.call(PEER, Bytes::from_static(b"e"), Duration::from_secs(30));
            assert_eq!(call.await, Err(CallError::Lost));
            turmoil::repair("caller", "peer");
            answered(&*peers, 3).await;
            Ok(())
        });
        sim.run().unwrap();
    }

    /// If a call's timeout also limited the transfer of its payload, a large value could never
    /// reach its replica.
    #[test]
    fn a_large_payload_may_take_longer_than_the_timeout_of_a_call() {
        let mut sim = turmoil::Builder::new()
            .simulation_duration(Duration::from_mins(2))
            .rng_seed(1)
            // Nearly the same latency for all datagrams, so that none is overtaken and then counted
            // as lost.
            .min_message_latency(Duration::from_millis(20))
            .max_message_latency(Duration::from_millis(21))
            .build();
        sim.host("peer", || serve(1));
        sim.client("caller", async {
            let transport = bind(CALLER, 1)?;
            let peers = transport.peers(0)?;
            answered(&*peers, 3).await;
            let timeout = Duration::from_millis(150);
            let started = turmoil::elapsed();
            let request: Bytes = vec![b'e'; 3_000_000].into();
            assert!(peers.call(PEER, request.clone(), timeout).await == Ok(request));
            let big = peers.call(PEER, Bytes::from_static(b"big"), timeout).await?;
            assert_eq!(big.len(), LANE_PAYLOAD_MAX * 30);
            let took = turmoil::elapsed().saturating_sub(started);
            assert!(took > timeout * 3, "the network was not slow");
            let never = peers.call(PEER, Bytes::from_static(b"never"), timeout).await;
            assert_eq!(never, Err(CallError::TimedOut));
            let waited = turmoil::elapsed().saturating_sub(started + took);
            assert!(waited >= crate::limits::BUSY_WAIT_MAX, "the peer was not silent: {waited:?}");
            Ok(())
        });
        sim.run().unwrap();
    }

    #[test]
    fn lanes_survive_crashes_and_bad_networks_deterministically() {
        for seed in 1..=3 {
            let first = run(seed);
            let second = run(seed);
            assert!(first.len() > 200, "seed {seed}");
            let differs = first.iter().zip(&second).position(|(a, b)| a != b);
            assert_eq!(differs, None, "seed {seed}");
            assert_eq!(first.len(), second.len(), "seed {seed}");
        }
    }
}
