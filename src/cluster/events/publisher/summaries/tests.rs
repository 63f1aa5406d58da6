//! Tests of summaries and of the delivery of messages, on nodes in memory, in virtual time.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use chickadee_base::resp::Proto;
use chickadee_base::types::channel::ChannelKind;
use chickadee_base::types::{Generation, MemberState, Phase};
use chickadee_command::table::parse::resolve;
use chickadee_peer::memory::MemoryNetwork;
use chickadee_peer::{BulkStream, Caller, Serve, ServerAnswer};
use chickadee_pubsub::{Mail, Mailbox};
use chickadee_system::runtime::clock::{Clock, SimulatedClock};
use chickadee_system::runtime::tasks::TaskGroup;
use tokio::time::sleep;

use super::*;
use crate::limits::{MESSAGE_TIMEOUT, SILENT_PEER_WAIT, SUBSCRIBER_WAIT};
use crate::peers::serve::PeerService;
use crate::routing::call::CommandCall;
use crate::state::ClusterHandle;
use crate::tests::{FixedMembers, clock, handle_beside, node_by, node_with, table_of};

const PUBLISHER: usize = 0;
const SUBSCRIBER: usize = 1;
const MEMBERS: [(u128, Phase); 3] = [(0, Phase::Active), (1, Phase::Active), (2, Phase::Active)];

/// A node's service, with a count of the requests to all nodes.
struct CountingService {
    service: Mutex<Option<PeerService>>,
    requests: Arc<AtomicUsize>,
}

impl Serve for CountingService {
    fn serve(&self, from: Caller, request: &[u8], timeout: Duration) -> ServerAnswer {
        self.requests.fetch_add(1, Ordering::Relaxed);
        lock(&self.service).as_ref().unwrap().serve(from, request, timeout)
    }

    fn serve_bulk(&self, _from: Caller, _stream: BulkStream) {}
}

struct Cluster {
    network: MemoryNetwork,
    clock: Arc<SimulatedClock>,
    tasks: TaskGroup,
    nodes: Vec<ClusterHandle>,
    requests: Arc<AtomicUsize>,
    mailbox: Arc<Mailbox>,
}

impl Cluster {
    /// Starts three nodes. The publisher then holds a lease on the summaries of both other nodes.
    async fn publishing() -> Self {
        let mut cluster = Self {
            network: MemoryNetwork::new(),
            clock: clock(),
            tasks: TaskGroup::new(),
            nodes: Vec::new(),
            requests: Arc::default(),
            mailbox: Arc::new(Mailbox::new(1, usize::MAX)),
        };
        cluster.nodes = (0..3).map(|node| cluster.start(NodeId(node), Generation(1))).collect();
        sleep(2 * SUMMARY_LEASE).await;
        cluster.requests_for("news", 2).await;
        cluster
    }

    fn start(&self, node: NodeId, generation: Generation) -> ClusterHandle {
        let table = table_of(node, &MEMBERS);
        let state = node_with(Arc::clone(&self.clock), Arc::new(table), |options| {
            options.generation = generation;
        });
        let requests = Arc::clone(&self.requests);
        let counting = Arc::new(CountingService { service: Mutex::default(), requests });
        let handle = ClusterHandle::new(state, self.network.join(node, Arc::clone(&counting) as _));
        *lock(&counting.service) = Some(PeerService::new(handle.clone(), Arc::new(FixedMembers)));
        self.tasks.spawn("announcer", handle.clone().run_announcer(self.tasks.stop_signal()));
        handle
    }

    /// Publishes a message, and returns the reply.
    async fn publish(&self, channel: &str) -> Bytes {
        self.publish_text(channel, b"text").await
    }

    async fn publish_text(&self, channel: &str, text: &[u8]) -> Bytes {
        let handle = &self.nodes[PUBLISHER];
        let args = [&b"publish"[..], channel.as_bytes(), text];
        let order = Arc::default();
        let call =
            CommandCall::standalone(resolve(&args).unwrap(), &args, &order, handle.state.wall());
        let mut out = Vec::new();
        let started = handle.start_standalone(&call, &mut out);
        handle.finish(started, out, Proto::Resp2).await
    }

    /// Publishes a message every 10 ms, and returns the number of requests between nodes.
    async fn requests_for(&self, channel: &str, messages: usize) -> usize {
        let before = self.requests.load(Ordering::Relaxed);
        for _ in 0..messages {
            self.publish(channel).await;
            sleep(Duration::from_millis(10)).await;
        }
        self.requests.load(Ordering::Relaxed) - before
    }

    /// Subscribes, and returns the time until the confirmation.
    async fn subscribe(&self, kind: ChannelKind, name: &'static str) -> Duration {
        let handle = &self.nodes[SUBSCRIBER];
        let began = self.clock.now();
        handle.state.observers.channels.listen(kind, &Bytes::from(name), &self.mailbox);
        if let Some(publishers) = handle.await_publishers() {
            publishers.await;
        }
        self.clock.now().saturating_since(began)
    }
}

#[tokio::test(start_paused = true)]
async fn messages_go_only_to_nodes_with_subscribers() {
    let cluster = Cluster::publishing().await;
    assert_eq!(cluster.requests_for("news", 10).await, 0);
    assert!(cluster.subscribe(ChannelKind::Pattern, "ne*").await < RETRY_PAUSE);
    assert_eq!(cluster.publish("news").await, ":1\r\n");
    assert_eq!(cluster.requests_for("news", 10).await, 10);
    assert_eq!(cluster.requests_for("other", 10).await, 0);

    cluster.nodes[SUBSCRIBER].state.observers.channels.leave(
        ChannelKind::Pattern,
        b"ne*",
        &cluster.mailbox,
    );
    cluster.requests_for("news", 300).await;
    assert_eq!(cluster.requests_for("news", 100).await, 4, "two renewals a second with each peer");

    let before = cluster.requests.load(Ordering::Relaxed);
    sleep(Duration::from_mins(1)).await;
    assert_eq!(cluster.subscribe(ChannelKind::Plain, "news").await, Duration::ZERO);
    assert_eq!(cluster.requests.load(Ordering::Relaxed), before, "idle nodes send nothing");
    assert_eq!(cluster.publish("news").await, ":1\r\n");
}

#[tokio::test(start_paused = true)]
async fn a_subscription_outwaits_the_lease_of_a_publisher_that_is_cut_off() {
    let cluster = Cluster::publishing().await;
    cluster.network.cut(NodeId(0), NodeId(1));
    // The second subscriber finds the channel in the summary, but must wait too, because the
    // publisher has not confirmed that entry.
    let subscribe = || cluster.subscribe(ChannelKind::Plain, "news");
    for waited in join_all([subscribe(), subscribe()]).await {
        assert!(waited > SUMMARY_LEASE / 2 && waited <= SUMMARY_LEASE_GRANTED, "{waited:?}");
    }
    assert_eq!(cluster.subscribe(ChannelKind::Plain, "other").await, Duration::ZERO);
    cluster.network.heal(NodeId(0), NodeId(1));
    for _ in 0..3 {
        assert_eq!(cluster.publish("news").await, ":1\r\n");
    }
}

#[tokio::test(start_paused = true)]
async fn an_announcement_is_repeated_after_a_short_cut() {
    let mut cluster = Cluster::publishing().await;
    cluster.network.remove(NodeId(0));
    let publisher = cluster.nodes[PUBLISHER].clone();
    let rejoin = async {
        sleep(2 * RETRY_PAUSE).await;
        let service = PeerService::new(publisher.clone(), Arc::new(FixedMembers));
        cluster.network.join(NodeId(0), Arc::new(service))
    };
    let (waited, peers) = tokio::join!(cluster.subscribe(ChannelKind::Plain, "news"), rejoin);
    assert!(waited >= 2 * RETRY_PAUSE && waited < SUMMARY_LEASE / 2, "{waited:?}");
    cluster.nodes[PUBLISHER] = ClusterHandle::new(Arc::clone(&publisher.state), peers);
    assert_eq!(cluster.publish("news").await, ":1\r\n");
}

#[tokio::test(start_paused = true)]
async fn a_restarted_node_outwaits_the_leases_that_it_has_forgotten() {
    let mut cluster = Cluster::publishing().await;
    cluster.network.remove(NodeId(1));
    cluster.nodes[SUBSCRIBER] = cluster.start(NodeId(1), Generation(2));
    cluster.subscribe(ChannelKind::Plain, "news").await;
    for _ in 0..5 {
        assert_eq!(cluster.publish("news").await, ":1\r\n");
        sleep(RETRY_PAUSE).await;
    }
}

fn take(mailbox: &Mailbox, bytes: usize) -> Vec<Bytes> {
    let Mail::Messages(messages) = mailbox.take(bytes) else { panic!("the mailbox overflowed") };
    messages
}

#[tokio::test(start_paused = true)]
async fn a_silent_node_delays_publishers_once_and_gets_later_messages_in_order() {
    let cluster = Cluster::publishing().await;
    // This creates the links, which record whether a peer answers.
    let state = &cluster.nodes[PUBLISHER].state;
    state.publish(Arc::clone(&state.context.view().table));
    cluster.subscribe(ChannelKind::Plain, "news").await;
    cluster.network.cut(NodeId(0), NodeId(1));
    let began = cluster.clock.now();
    let texts: Vec<_> = (0..20).map(|it| vec![it; if it % 3 == 0 { 40_000 } else { 1 }]).collect();
    for text in &texts {
        assert_eq!(cluster.publish_text("news", text).await, ":0\r\n");
    }
    assert!(cluster.clock.now() < began + SILENT_PEER_WAIT + SILENT_PEER_WAIT / 4);
    cluster.network.heal(NodeId(0), NodeId(1));
    sleep(MESSAGE_TIMEOUT).await;
    // This network does not retransmit the first message, which was in flight.
    let numbers = take(&cluster.mailbox, usize::MAX).into_iter().map(|it| it[it.len() - 3]);
    assert_eq!(numbers.collect::<Vec<_>>(), (1..20).collect::<Vec<u8>>());
    assert_eq!(cluster.publish("news").await, ":1\r\n");
}

#[tokio::test(start_paused = true)]
async fn large_messages_wait_for_a_subscriber_only_while_it_reads() {
    for node in [PUBLISHER, SUBSCRIBER] {
        let cluster = Cluster::publishing().await;
        let mailbox = Arc::new(Mailbox::new(2, 100_000));
        let channels = &cluster.nodes[node].state.observers.channels;
        channels.listen(ChannelKind::Plain, &Bytes::from("news"), &mailbox);
        if let Some(publishers) = cluster.nodes[node].await_publishers() {
            publishers.await;
        }
        let text = vec![b'x'; 10_000];
        let reading = async {
            for _ in 0..30 {
                sleep(SUBSCRIBER_WAIT / 10).await;
                assert_eq!(take(&mailbox, 1).len(), 1);
            }
        };
        let burst = join_all((0..30).map(|_| cluster.publish_text("news", &text)));
        assert_eq!(tokio::join!(burst, reading).0, [":1\r\n"; 30]);

        let began = cluster.clock.now();
        for _ in 0..30 {
            cluster.publish_text("news", &text).await;
        }
        assert!(cluster.clock.now() < began + 2 * SUBSCRIBER_WAIT);
        assert!(matches!(mailbox.take(1), Mail::Lost));
    }
}

#[tokio::test(start_paused = true)]
async fn stopped_subscribers_share_one_wait_and_a_reading_one_misses_nothing() {
    let cluster = Cluster::publishing().await;
    let subscribe = |client| {
        let mailbox = Arc::new(Mailbox::new(client, 100_000));
        let channels = &cluster.nodes[PUBLISHER].state.observers.channels;
        channels.listen(ChannelKind::Plain, &Bytes::from("news"), &mailbox);
        mailbox
    };
    let text = vec![b'x'; 10_000];
    let began = cluster.clock.now();
    for client in 2..22 {
        let stopped = subscribe(client);
        for _ in 0..11 {
            cluster.publish_text("news", &text).await;
        }
        assert!(matches!(stopped.take(1), Mail::Lost));
    }
    assert!(cluster.clock.now() < began + 3 * SUBSCRIBER_WAIT);

    sleep(SUBSCRIBER_WAIT).await;
    let mailbox = subscribe(22);
    let reading = async {
        for _ in 0..30 {
            sleep(SUBSCRIBER_WAIT / 50).await;
            assert_eq!(take(&mailbox, 1).len(), 1);
        }
    };
    let burst = join_all((0..30).map(|_| cluster.publish_text("news", &text)));
    assert_eq!(tokio::join!(burst, reading).0, [":1\r\n"; 30]);
}

impl Cluster {
    /// Starts three nodes, of which one has a subscriber and watches for gaps.
    async fn watching() -> Self {
        let cluster = Self::publishing().await;
        let watch = cluster.nodes[SUBSCRIBER].clone().run_loss_watch(cluster.tasks.stop_signal());
        cluster.tasks.spawn("watch", watch);
        cluster.subscribe(ChannelKind::Plain, "news").await;
        assert!(!cluster.is_disconnected_soon().await, "the cluster is healthy");
        cluster
    }

    async fn is_disconnected_soon(&self) -> bool {
        sleep(MESSAGE_TIMEOUT).await;
        self.mailbox.must_disconnect()
    }

    /// Replaces the subscriber with a new one.
    async fn reconnect(&mut self) {
        let channels = &self.nodes[SUBSCRIBER].state.observers.channels;
        channels.leave(ChannelKind::Plain, b"news", &self.mailbox);
        self.mailbox = Arc::new(Mailbox::new(self.mailbox.client() + 1, usize::MAX));
        self.subscribe(ChannelKind::Plain, "news").await;
    }

    /// Makes a node see another one in this state.
    fn show(&self, at: usize, node: usize, state: MemberState) {
        let mut table = table_of(NodeId(at as u128), &MEMBERS);
        table.members[node].state = state;
        self.nodes[at].state.publish(Arc::new(table));
    }
}

#[tokio::test(start_paused = true)]
async fn a_short_cut_disconnects_the_subscriber_only_if_it_loses_a_message() {
    for publishes in [false, true] {
        let cluster = Cluster::watching().await;
        cluster.network.cut(NodeId(0), NodeId(1));
        if publishes {
            assert_eq!(cluster.publish("news").await, ":0\r\n");
        } else {
            sleep(SILENT_PEER_WAIT).await;
        }
        cluster.network.heal(NodeId(0), NodeId(1));
        sleep(MESSAGE_TIMEOUT).await;
        assert_eq!(cluster.is_disconnected_soon().await, publishes);
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_cut_disconnects_subscribers_at_its_start_and_at_its_end() {
    let mut cluster = Cluster::watching().await;
    cluster.network.cut(NodeId(0), NodeId(1));
    assert!(cluster.is_disconnected_soon().await);
    cluster.reconnect().await;
    assert!(cluster.is_disconnected_soon().await, "gossip still shows the publisher as alive");

    cluster.show(SUBSCRIBER, PUBLISHER, MemberState::Dead);
    cluster.reconnect().await;
    sleep(Duration::from_mins(5)).await;
    assert!(!cluster.mailbox.must_disconnect(), "the publisher may be dead for good");
    cluster.network.heal(NodeId(0), NodeId(1));
    cluster.show(SUBSCRIBER, PUBLISHER, MemberState::Alive);
    assert!(cluster.is_disconnected_soon().await);
    cluster.reconnect().await;
    assert!(!cluster.is_disconnected_soon().await);
}

#[tokio::test(start_paused = true)]
async fn a_message_that_skips_a_node_believed_dead_disconnects_its_subscriber() {
    let mut cluster = Cluster::watching().await;
    cluster.show(PUBLISHER, SUBSCRIBER, MemberState::Dead);
    assert_eq!(cluster.publish("news").await, ":0\r\n");
    cluster.show(PUBLISHER, SUBSCRIBER, MemberState::Alive);
    assert_eq!(cluster.publish("news").await, ":1\r\n");
    assert!(cluster.is_disconnected_soon().await);
    cluster.reconnect().await;
    assert!(!cluster.is_disconnected_soon().await, "the loss precedes this subscriber");
}

#[tokio::test(start_paused = true)]
async fn a_quick_restart_of_the_publisher_disconnects_the_subscriber_unless_it_is_orderly() {
    for is_orderly in [false, true] {
        let mut cluster = Cluster::watching().await;
        if is_orderly {
            cluster.nodes[PUBLISHER].end_messages().await;
        }
        cluster.network.remove(NodeId(0));
        cluster.nodes[PUBLISHER] = cluster.start(NodeId(0), Generation(2));
        assert_eq!(cluster.is_disconnected_soon().await, !is_orderly);
    }
}

/// Returns how long the first subscription waits on a node that has just joined `others` members.
async fn first_subscription_among(others: usize) -> Duration {
    let clock = clock();
    let mut unformed = table_of(NodeId(0), &[(0, Phase::Joining)]);
    unformed.formed = false;
    let state = node_by(Arc::clone(&clock), Arc::new(unformed));
    let node = handle_beside(state, &MemoryNetwork::new());
    sleep(SUMMARY_LEASE_GRANTED).await;

    let active = (1..=others as u128).map(|node| (node, Phase::Active));
    let members: Vec<_> = std::iter::once((0, Phase::Joining)).chain(active).collect();
    node.state.publish(Arc::new(table_of(NodeId(0), &members)));
    let joined = clock.now();
    if let Some(publishers) = node.await_publishers() {
        publishers.await;
    }
    clock.now().saturating_since(joined)
}

#[tokio::test(start_paused = true)]
async fn a_new_member_of_a_large_cluster_waits_until_the_publishers_know_it() {
    assert_eq!(first_subscription_among(SMALL_CLUSTER - 1).await, Duration::ZERO);
    assert!(first_subscription_among(SMALL_CLUSTER).await >= JOIN_WINDOW_MAX);
}
