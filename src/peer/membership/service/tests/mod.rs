//! Tests of whole services on in-memory networks, with the runtime's clock paused.

mod foreign_nodes;
mod retired;

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock};

use chickadee_base::types::{ClusterName, Generation, NodeName, Weight};
use chickadee_system::runtime::clock::SimulatedClock;

use super::*;
use crate::membership::swim::{GossipKey, KeyRing, KeyRingError};
use crate::memory::MemoryNetwork;
use crate::wire::member::{Affiliation, Attachment, Heritage, Join, JoinRefusal, Levels, Stake};
use crate::{BulkStream, Serve, ServerAnswer};

const NEW_NODE: Affiliation =
    Affiliation { id: None, attachment: Attachment::Unattached, choice: None, is_to_seed: true };

fn no_heritage(table: &MemberTable) -> Heritage {
    Heritage { ancestry: Ancestry::default(), facts: table.facts.clone(), voters: BTreeSet::new() }
}

type Datagram = (SocketAddr, Vec<u8>);

/// An in-memory network of gossip sockets, which can be partitioned.
#[derive(Clone, Default)]
struct Ether(Arc<Mutex<EtherState>>);

#[derive(Default)]
struct EtherState {
    sockets: BTreeMap<SocketAddr, mpsc::Sender<Datagram>>,
    partitioned: Vec<SocketAddr>,
}

struct EtherSocket {
    own: SocketAddr,
    ether: Ether,
    inbox: Mutex<mpsc::Receiver<Datagram>>,
}

impl Ether {
    fn bind(&self, own: SocketAddr) -> EtherSocket {
        let (sender, inbox) = mpsc::channel(1024);
        self.0.lock().unwrap().sockets.insert(own, sender);
        EtherSocket { own, ether: self.clone(), inbox: Mutex::new(inbox) }
    }

    fn partition(&self, sockets: &[SocketAddr]) {
        self.0.lock().unwrap().partitioned = sockets.to_vec();
    }
}

fn put(buffer: &mut [u8], datagram: &Datagram) -> (usize, SocketAddr) {
    let (from, bytes) = datagram;
    let length = bytes.len().min(buffer.len());
    buffer[..length].copy_from_slice(&bytes[..length]);
    (length, *from)
}

impl Datagrams for EtherSocket {
    fn send(&self, to: SocketAddr, bytes: &[u8]) -> io::Result<()> {
        let state = self.ether.0.lock().unwrap();
        let together = state.partitioned.contains(&self.own) == state.partitioned.contains(&to);
        if let Some(socket) = state.sockets.get(&to).filter(|_| together) {
            let _full_is_lost = socket.try_send((self.own, bytes.to_vec()));
        }
        Ok(())
    }

    fn receive<'a>(
        &'a self,
        buffer: &'a mut [u8],
    ) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        Box::pin(async {
            match poll_fn(|context| self.inbox.lock().unwrap().poll_recv(context)).await {
                Some(datagram) => Ok(put(buffer, &datagram)),
                None => std::future::pending().await,
            }
        })
    }

    fn try_receive(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        let got = self.inbox.lock().unwrap().try_recv();
        got.map(|datagram| put(buffer, &datagram)).map_err(|_| io::ErrorKind::WouldBlock.into())
    }
}

/// A server that forwards calls to a service created later.
struct Front {
    members: OnceLock<Members>,
    loses_admissions: Arc<AtomicBool>,
}

impl Serve for Front {
    fn serve(&self, from: Caller, request: &[u8], _timeout: Duration) -> ServerAnswer {
        let request = postcard::from_bytes(request).unwrap();
        let answer = self.members.get().unwrap().serve(from, request);
        let loses_admissions = self.loses_admissions.load(Ordering::Relaxed);
        ServerAnswer::Later(Box::pin(async move {
            let answer = answer.await;
            if loses_admissions && matches!(answer, MemberAnswer::Joined(_)) {
                std::future::pending::<()>().await;
            }
            postcard::to_stdvec(&answer).unwrap().into()
        }))
    }

    fn serve_bulk(&self, _from: Caller, _stream: BulkStream) {}
}

/// The host name that [`Names`] resolves, in addition to literal addresses.
const NAME: &str = "cache.test:7401";

/// Resolves literal addresses, and [`NAME`] to a list that a test may change.
#[derive(Default)]
struct Names(Mutex<Vec<SocketAddr>>);

impl Resolve for Names {
    fn resolve(&self, host_port: String) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
        if host_port == NAME {
            return Box::pin(std::future::ready(Ok(self.0.lock().unwrap().clone())));
        }
        let parsed = host_port.parse().map_err(|_| io::ErrorKind::NotFound.into());
        Box::pin(std::future::ready(parsed.map(|address| vec![address])))
    }
}

const CODEC: MemberCodec = MemberCodec {
    encode: |request| postcard::to_stdvec(&request).unwrap().into(),
    decode: |bytes| postcard::from_bytes(bytes).ok(),
};

struct Node {
    has_keys: Arc<AtomicBool>,
    id: NodeId,
    members: Members,
    tasks: TaskGroup,
    gossip: SocketAddr,
}

/// The options of a test node.
#[derive(Clone)]
struct Setup {
    id: u128,
    name: String,
    cluster: &'static str,
    seeds: Vec<String>,
    form: bool,
    phase: Phase,
    profile: GossipProfile,
    level: u16,
    levels: Protocols,
    names: Arc<Names>,
    cluster_id: Option<ClusterId>,
    ancestry: Ancestry,
    facts: Option<ClusterFacts>,
    last_known: Vec<(NodeId, SocketAddr)>,
    /// Whether the node has a snapshot with keys.
    has_keys: bool,
}

impl Setup {
    fn new(id: u128, seeds: &[&str]) -> Self {
        Self {
            id,
            name: format!("n{id}"),
            cluster: "test",
            seeds: seeds.iter().map(|seed| (*seed).to_owned()).collect(),
            form: false,
            phase: Phase::Joining,
            profile: GossipProfile::Lan,
            level: 0,
            levels: RELEASE,
            names: Arc::default(),
            cluster_id: None,
            ancestry: Ancestry::default(),
            facts: None,
            last_known: Vec::new(),
            has_keys: false,
        }
    }
}

struct World {
    clock: SharedClock,
    peers: MemoryNetwork,
    ether: Ether,
    randomness: Randomness,
    /// Whether the answers that admit a node never arrive.
    loses_admissions: Arc<AtomicBool>,
}

const UPGRADE_GRACE: Duration = Duration::from_mins(2);

const SEEDS: [&str; 3] = ["127.0.0.1:7401", "127.0.0.1:7402", "127.0.0.1:7403"];

fn facts(name: &str) -> ClusterFacts {
    ClusterFacts {
        name: name.parse::<ClusterName>().unwrap(),
        replicas: 2,
        virtual_nodes: 256,
        ring_grace: Duration::from_secs(30),
        tombstone_grace: Duration::from_hours(1),
        revision: 0,
        origin: 0,
    }
}

impl World {
    fn new() -> Self {
        Self {
            clock: Arc::new(SimulatedClock::new(WallMillis(1_700_000_000_000))),
            peers: MemoryNetwork::new(),
            ether: Ether::default(),
            randomness: Randomness::from_seed(7),
            loses_admissions: Arc::default(),
        }
    }

    #[expect(clippy::too_many_lines, reason = "one line for each option")]
    fn start(&self, setup: Setup) -> Node {
        let id = NodeId(setup.id);
        let loses_admissions = Arc::clone(&self.loses_admissions);
        let front = Arc::new(Front { members: OnceLock::new(), loses_admissions });
        let peers = self.peers.join(id, Arc::<Front>::clone(&front));
        let peer = self.peers.address(id).unwrap();
        let gossip = SocketAddr::from(([127, 0, 0, 1], peer.port() + 1000));
        let generation = Generation(self.clock.wall().0);
        let key_ring = KeyRing::new("test".parse().unwrap(), 1, GossipKey::new([1; 32]));
        let options = MembersOptions {
            identity: Identity {
                node: id,
                gossip,
                generation,
                revision: 0,
                phase: setup.phase,
                weight: Weight::DEFAULT,
                zone: 0,
            },
            meta: NodeMeta {
                node: id,
                generation,
                revision: 0,
                name: setup.name.parse::<NodeName>().unwrap(),
                zone: None,
                version: "0".to_owned(),
                peer,
                client: peer,
                cluster: peer,
                admin: Some(peer),
                cluster_tls: None,
            },
            profile: setup.profile,
            probe_interval: None,
            keys: VersionedKeys::first(key_ring.clone()),
            first_keys: VersionedKeys::first(key_ring),
            ancestry: setup.ancestry,
            facts: setup.facts.unwrap_or_else(|| facts(setup.cluster)),
            id: setup.cluster_id,
            ports: OptionalPorts::NONE,
            host_names: HostNames::NONE,
            level: setup.level,
            levels: setup.levels,
            upgrade_grace: UPGRADE_GRACE,
            seeds: setup.seeds,
            last_known: setup.last_known,
            stored_ring: Vec::new(),
            has_snapshot: setup.has_keys,
            room_wait: Duration::ZERO,
            asks_last_known: true,
            form: setup.form,
            codec: CODEC,
            on_generation: Box::new(|_| Box::pin(async {})),
            on_keys: Box::new(|_| Box::pin(async {})),
        };
        let tasks = TaskGroup::new();
        let (members, service) = Members::prepare(options);
        front.members.set(members.clone()).unwrap();
        let has_keys = Arc::new(AtomicBool::new(setup.has_keys));
        let keys = Arc::clone(&has_keys);
        let parts = MembersParts {
            has_held_keys: Box::new(move || keys.load(Ordering::Relaxed)),
            vitals: Vitals::new(Arc::clone(&self.clock), &[]),
            clock: Arc::clone(&self.clock),
            randomness: self.randomness.clone(),
            datagrams: Arc::new(self.ether.bind(gossip)),
            peers,
            resolver: setup.names,
            metrics: GossipMetrics::unregistered(),
            tasks: tasks.clone(),
            stop_begun: Latch::new(),
        };
        service.start(&chickadee_system::runtime::tasks::Executor::Caller, parts);
        Node { has_keys, id, members, tasks, gossip }
    }

    fn crash(&self, node: &Node) {
        node.tasks.abort();
        self.peers.remove(node.id);
        self.ether.0.lock().unwrap().sockets.remove(&node.gossip);
    }

    /// Waits in virtual time until `holds` is true. Returns the elapsed time.
    async fn until(&self, seconds: u64, label: &str, holds: impl Fn() -> bool) -> Duration {
        let start = self.clock.now();
        loop {
            let passed = self.clock.now().saturating_since(start);
            if holds() {
                return passed;
            }
            assert!(passed < Duration::from_secs(seconds), "not in {seconds} s: {label}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Starts three nodes, and waits until they are one cluster.
    async fn three(&self) -> [Node; 3] {
        let nodes = [1, 2, 3].map(|id| self.start(Setup::new(id, &SEEDS)));
        self.until(20, "three nodes are one cluster", || converged(&nodes)).await;
        nodes
    }
}

fn state(at: &Node, of: &Node) -> Option<MemberState> {
    at.members.table().get(of.id).map(|member| member.state)
}

/// Returns whether all nodes see each other alive, with metadata, in one cluster with equal facts.
fn converged(nodes: &[Node]) -> bool {
    let facts = nodes[0].members.table().facts.clone();
    nodes.iter().all(|node| {
        let table = node.members.table();
        let alive = table.members.iter().filter(|member| !member.is_gone());
        table.formed
            && table.facts == facts
            && alive.clone().count() == nodes.len()
            && alive.clone().all(|member| {
                let meta = member.meta.as_ref().map(|meta| meta.generation);
                member.state == MemberState::Alive && meta == Some(member.identity.generation)
            })
            && nodes.iter().all(|other| table.get(other.id).is_some())
    })
}

#[tokio::test(start_paused = true)]
async fn three_nodes_with_the_same_seeds_form_one_cluster_in_any_order() {
    let orders = [[1, 2, 3], [1, 3, 2], [2, 1, 3], [2, 3, 1], [3, 1, 2], [3, 2, 1]];
    for ids in orders {
        for rotate in [false, true] {
            for pause in [0, 3, 8] {
                let world = World::new();
                let mut nodes = Vec::new();
                for (at, id) in ids.into_iter().enumerate() {
                    let mut setup = Setup::new(id, &SEEDS);
                    if rotate {
                        setup.seeds.rotate_left(at);
                    }
                    nodes.push(world.start(setup));
                    tokio::time::sleep(Duration::from_secs(pause)).await;
                }
                world.until(20, "one cluster", || converged(&nodes)).await;
                let founders = nodes.iter().filter(|node| phase(node) == Phase::Active).count();
                assert_eq!(founders, 1, "{ids:?} rotate {rotate} pause {pause}");
                for node in &nodes {
                    world.crash(node);
                }
            }
        }
    }
}

fn phase(node: &Node) -> Phase {
    node.members.table().get(node.id).unwrap().identity.phase
}

#[tokio::test(start_paused = true)]
async fn a_node_without_seeds_forms_at_once_and_others_join_it() {
    let world = World::new();
    let first = world.start(Setup::new(5, &[]));
    world.until(1, "formed", || first.members.table().formed).await;
    let nodes = [first, world.start(Setup::new(1, &SEEDS[..1]))];
    let joined = world.until(2, "joined", || converged(&nodes)).await;
    println!("a joiner and the cluster know each other after {joined:?}");
    assert_eq!(phase(&nodes[1]), Phase::Joining);
}

#[tokio::test(start_paused = true)]
async fn a_node_alone_among_three_seeds_waits_and_reports_the_reason() {
    let world = World::new();
    let node = world.start(Setup::new(1, &[SEEDS[1], SEEDS[0], SEEDS[2]]));
    let waits = || node.members.table().waiting_for.clone();
    world.until(10, "the reason is shown", || waits().contains("1 of 3 seeds reached")).await;
    assert!(waits().contains("127.0.0.1:7403 ("), "{}", waits());
    assert!(
        waits().contains("a seed is named by its peer port (this node's is 7401)"),
        "{}",
        waits()
    );
    node.members.form().await.unwrap();
    world.until(1, "told to form, it does", || node.members.table().formed).await;
    assert_eq!(node.members.form().await, Err(FormError::Formed), "it cannot form twice");
}

#[tokio::test(start_paused = true)]
async fn another_cluster_is_refused_with_both_names() {
    let world = World::new();
    let _first = world.start(Setup::new(1, &[]));
    let foreign_node = world.start(Setup { cluster: "other", ..Setup::new(2, &SEEDS[..1]) });
    world
        .until(10, "the refusal is reported", || {
            let waiting = foreign_node.members.table().waiting_for.clone();
            waiting.contains("belongs to cluster `test`, not `other`")
        })
        .await;
    assert!(!foreign_node.members.table().formed);
}

#[tokio::test(start_paused = true)]
async fn a_name_belongs_to_one_alive_member_and_a_dead_one_loses_it() {
    let world = World::new();
    let first = world.start(Setup::new(1, &[]));
    let second = world.start(Setup::new(2, &SEEDS[..1]));
    let double = world.start(Setup { name: "n2".to_owned(), ..Setup::new(3, &SEEDS[..1]) });
    world
        .until(10, "refused with both addresses", || {
            let waiting = double.members.table().waiting_for.clone();
            waiting.contains("`n2` belongs to the member at 127.0.0.1:7402")
                && waiting.contains("this node at 127.0.0.1:7403")
        })
        .await;
    world.crash(&second);
    world.until(20, "let in once the holder is dead", || double.members.table().formed).await;
    world
        .until(2, "the dead one is replaced", || {
            state(&first, &second) == Some(MemberState::Left)
                && state(&first, &double) == Some(MemberState::Alive)
        })
        .await;
}

/// A node that replaces the first seed is refused while the crashed seed still holds its name. The
/// replacement must not form a second cluster meanwhile.
#[tokio::test(start_paused = true)]
async fn a_first_seed_with_an_empty_folder_takes_its_old_name_over_and_forms_nothing() {
    for (profile, in_place) in [GossipProfile::Lan, GossipProfile::Wan]
        .into_iter()
        .flat_map(|profile| [(profile, true), (profile, false)])
    {
        let world = World::new();
        let start = |id, seeds: &[&str]| world.start(Setup { profile, ..Setup::new(id, seeds) });
        let nodes = [1, 2, 3].map(|id| start(id, &SEEDS));
        world.until(20, "one cluster", || converged(&nodes)).await;
        world.crash(&nodes[0]);
        let mut seeds = SEEDS;
        if in_place {
            world.peers.pass_address(nodes[0].id, NodeId(9));
        } else {
            seeds[0] = "127.0.0.1:7404";
        }
        let replacement = Setup { name: "n1".to_owned(), profile, ..Setup::new(9, &seeds) };
        let [_, second, third] = nodes;
        let nodes = [world.start(replacement), second, third];
        let waits = || nodes[0].members.table().waiting_for.clone();
        if !in_place {
            let holder = "the name `n1` belongs to the member at 127.0.0.1:7401";
            world.until(3, "it reports the reason", || waits().contains(holder)).await;
            let result = nodes[0].members.form().await;
            assert!(matches!(result, Err(FormError::Refused(_))), "{result:?}");
        }
        let timeout = if in_place { 2 } else { 120 };
        let formed = || nodes[0].members.table().formed;
        let after = world.until(timeout, "it is in a cluster", formed).await;
        println!("{profile:?}, at its old address: {in_place}: let in after {after:?}");
        assert_eq!(phase(&nodes[0]), Phase::Joining, "it joined, and formed no cluster");
        world.until(5, "one cluster again", || converged(&nodes)).await;
    }
}

/// Nodes that start from copies of one data folder must not mistake each other for themselves.
#[tokio::test(start_paused = true)]
async fn a_starter_refuses_a_copy_of_itself() {
    let world = World::new();
    let node = world.start(Setup::new(1, &SEEDS));
    let table = node.members.table();
    let own = table.get(node.id).unwrap();
    let join = |gossip| Join {
        protocol: OLDEST,
        cluster: "test".parse().unwrap(),
        identity: Identity { gossip, ..own.identity.clone() },
        incarnation: 0,
        meta: NodeMeta::clone(own.meta.as_ref().unwrap()),
        formed: false,
        first: false,
        levels: Levels::default(),
        affiliation: NEW_NODE,
        heritage: no_heritage(&table),
        names: HostNames::NONE,
        stake: Stake::default(),
    };
    let caller = Caller { node: node.id, generation: own.identity.generation };
    let ask =
        |caller, gossip| node.members.serve(caller, MemberRequest::Join(Box::new(join(gossip))));
    assert_eq!(ask(caller, node.gossip).await, MemberAnswer::Done, "it asked itself");
    let later = Caller { generation: Generation(caller.generation.0 + 1), ..caller };
    for copy in [ask(later, node.gossip).await, ask(caller, "127.0.0.1:9".parse().unwrap()).await] {
        assert!(matches!(copy, MemberAnswer::Refused(JoinRefusal::IdInUse { .. })), "{copy:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_id_at_a_second_address_is_refused() {
    let world = World::new();
    let nodes = world.three().await;
    let table = nodes[0].members.table();
    let other = table.get(nodes[1].id).unwrap();
    let join = Join {
        protocol: OLDEST,
        cluster: "test".parse().unwrap(),
        identity: Identity {
            gossip: "127.0.0.1:9".parse().unwrap(),
            generation: Generation(u64::MAX - 1),
            ..other.identity.clone()
        },
        incarnation: 0,
        meta: NodeMeta::clone(other.meta.as_ref().unwrap()),
        formed: false,
        first: false,
        levels: Levels::default(),
        affiliation: Affiliation { attachment: Attachment::Established, ..NEW_NODE },
        heritage: no_heritage(&table),
        names: HostNames::NONE,
        stake: Stake::default(),
    };
    let caller = Caller { node: nodes[1].id, generation: Generation(1) };
    let answer = nodes[0].members.serve(caller, MemberRequest::Join(Box::new(join.clone()))).await;
    assert!(matches!(answer, MemberAnswer::Refused(JoinRefusal::IdInUse { .. })), "{answer:?}");
    let impostor = Caller { node: nodes[2].id, ..caller };
    let answer = nodes[0].members.serve(impostor, MemberRequest::Join(Box::new(join))).await;
    assert_eq!(answer, MemberAnswer::Busy, "a node cannot join on behalf of another");
}

#[tokio::test(start_paused = true)]
async fn changed_facts_reach_every_node() {
    let world = World::new();
    let nodes = world.three().await;
    let change = FactsChange { replicas: Some(3), ..FactsChange::default() };
    let changed = nodes[1].members.set_facts(change).await.unwrap();
    assert_eq!(changed.replicas, 3);
    world.until(2, "all know", || nodes.iter().all(|n| n.members.table().facts == changed)).await;
    let wrong = FactsChange { replicas: Some(0), ..FactsChange::default() };
    assert_eq!(nodes[1].members.set_facts(wrong).await, Err(FactsError::Replicas));
    let late = world.start(Setup::new(9, &SEEDS));
    world.until(5, "a joiner adopts the facts", || late.members.table().facts == changed).await;
}

#[tokio::test(start_paused = true)]
async fn a_death_is_published_and_a_restarted_node_stays_on_the_ring() {
    let world = World::new();
    let [a, b, c] = world.three().await;
    for node in [&a, &b, &c] {
        node.members.set_phase(Phase::Active).await;
    }
    world
        .until(2, "active", || {
            a.members.table().members.iter().all(|member| member.identity.phase == Phase::Active)
        })
        .await;
    world.crash(&c);
    world
        .until(10, "dead", || [&a, &b].iter().all(|at| state(at, &c) == Some(MemberState::Dead)))
        .await;
    assert!(a.members.table().get(c.id).unwrap().is_placed(), "it keeps its place");
    let back = world.start(Setup::new(3, &SEEDS));
    world.until(5, "back", || phase(&back) == Phase::Returning).await;
    let nodes = [a, b, back];
    world.until(5, "whole", || converged(&nodes)).await;
    world.crash(&nodes[2]);
    world.until(60, "removed", || nodes[0].members.table().get(nodes[2].id).unwrap().removed).await;
    let rejoined = world.start(Setup { phase: Phase::Returning, ..Setup::new(3, &SEEDS) });
    world
        .until(5, "a removed node joins as a new one", || {
            rejoined.members.table().formed && phase(&rejoined) == Phase::Joining
        })
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_leaves_has_left_for_all() {
    let world = World::new();
    let [a, b, c] = world.three().await;
    c.members.leave().await;
    world
        .until(2, "left", || [&a, &b].iter().all(|at| state(at, &c) == Some(MemberState::Left)))
        .await;
    assert!(!a.members.table().get(c.id).unwrap().is_placed());
    let gone = "127.0.0.1:7403".parse().unwrap();
    assert!(a.members.table().last_known().all(|(_, peer)| peer != gone));
}

#[tokio::test(start_paused = true)]
async fn a_forgotten_member_has_left_for_all() {
    let world = World::new();
    let [a, b, c] = world.three().await;
    assert!(!a.members.forget(c.id).await, "a live member cannot be forgotten");
    world.crash(&c);
    world.until(10, "dead", || state(&a, &c) == Some(MemberState::Dead)).await;
    assert!(a.members.forget(c.id).await);
    world
        .until(2, "left", || [&a, &b].iter().all(|at| state(at, &c) == Some(MemberState::Left)))
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_partitioned_node_is_found_again() {
    let world = World::new();
    let nodes = world.three().await;
    world.ether.partition(&[nodes[2].gossip]);
    for other in [&nodes[0], &nodes[1]] {
        world.peers.cut(nodes[2].id, other.id);
    }
    world
        .until(20, "each side considers the other dead", || {
            state(&nodes[0], &nodes[2]) == Some(MemberState::Dead)
                && state(&nodes[2], &nodes[0]) == Some(MemberState::Dead)
                && state(&nodes[2], &nodes[1]) == Some(MemberState::Dead)
        })
        .await;
    tokio::time::sleep(Duration::from_mins(1)).await;
    world.ether.partition(&[]);
    for other in [&nodes[0], &nodes[1]] {
        world.peers.heal(nodes[2].id, other.id);
    }
    let healed = world.until(15, "one cluster again", || converged(&nodes)).await;
    println!("three nodes healed after {healed:?}");
}

#[tokio::test(start_paused = true)]
async fn a_node_without_udp_is_kept_alive_by_the_fallback_ping() {
    let world = World::new();
    let nodes = world.three().await;
    world.ether.partition(&[nodes[2].gossip]);
    for tenth in 0..600 {
        let dead = state(&nodes[0], &nodes[2]) == Some(MemberState::Dead);
        assert!(!dead, "after {tenth} tenths of a second");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn two_clusters_of_one_name_merge_when_they_meet() {
    let world = World::new();
    let a = world.start(Setup { form: true, ..Setup::new(1, &SEEDS[..2]) });
    world.until(5, "formed alone", || a.members.table().formed).await;
    let b = world.start(Setup::new(2, &[]));
    world.until(5, "formed alone", || b.members.table().formed).await;
    let change = FactsChange { replicas: Some(3), ..FactsChange::default() };
    b.members.set_facts(change).await.unwrap();
    let nodes = [a, b];
    let merged = world.until(60, "one cluster", || converged(&nodes)).await;
    println!("two clusters merged after {merged:?}");
    assert_eq!(nodes[0].members.table().facts.replicas, 3);
}

/// Returns the ids of a node's keys, and the id of the key that encrypts its outgoing gossip.
async fn keys(node: &Node) -> (Vec<u8>, u8) {
    let keys = node.members.keys().await.unwrap().ring;
    (keys.keys().map(|(id, _)| id).collect(), keys.primary())
}

async fn change(node: &Node, change: KeyChange) -> Result<KeyChangeOutcome, KeysError> {
    node.members.change_keys(change).await
}

#[tokio::test(start_paused = true)]
async fn a_key_is_added_used_and_removed_at_any_nodes_and_joiners_get_the_ring() {
    let world = World::new();
    let nodes = world.three().await;
    let added = change(&nodes[0], KeyChange::Add(GossipKey::new([9; 32]))).await.unwrap();
    assert_eq!(added, KeyChangeOutcome { id: 2, late: Vec::new() });
    let again = change(&nodes[1], KeyChange::Add(GossipKey::new([9; 32]))).await.unwrap();
    assert_eq!(again.id, 2, "the same key is not there twice");
    let seals = change(&nodes[1], KeyChange::Remove(1)).await;
    assert_eq!(seals, Err(KeyRingError::InUse(1).into()));
    assert_eq!(change(&nodes[1], KeyChange::Use(7)).await, Err(KeyRingError::Unknown(7).into()));
    assert_eq!(change(&nodes[1], KeyChange::Use(2)).await.unwrap().late, []);
    assert_eq!(change(&nodes[2], KeyChange::Remove(1)).await.unwrap().late, []);
    for node in &nodes {
        assert_eq!(keys(node).await, (vec![2], 2));
    }
    // The joiner's own key, derived from the secret, cannot decrypt the others' packets.
    let [a, b, c] = nodes;
    let all = [a, b, c, world.start(Setup::new(4, &SEEDS))];
    world.until(5, "a joiner can gossip with all", || converged(&all)).await;
    assert_eq!(keys(&all[3]).await, (vec![2], 2));
}

#[tokio::test(start_paused = true)]
async fn no_key_seals_before_every_living_member_has_it() {
    let world = World::new();
    let nodes = world.three().await;
    world.peers.remove(nodes[2].id);
    let added = change(&nodes[0], KeyChange::Add(GossipKey::new([9; 32]))).await.unwrap();
    assert_eq!(added.late, [nodes[2].id]);
    let used = change(&nodes[0], KeyChange::Use(added.id)).await;
    assert_eq!(used, Err(KeysError::Unconfirmed(vec![nodes[2].id])));
    assert_eq!(keys(&nodes[0]).await, (vec![1, 2], 1), "nothing was changed");
    world.crash(&nodes[2]);
    world.until(30, "it is dead", || state(&nodes[0], &nodes[2]) == Some(MemberState::Dead)).await;
    assert_eq!(change(&nodes[0], KeyChange::Use(added.id)).await.unwrap().late, []);
}

#[tokio::test(start_paused = true)]
async fn a_change_elsewhere_meanwhile_is_noticed_and_the_later_ring_wins_everywhere() {
    let world = World::new();
    let nodes = world.three().await;
    let (one, other) = tokio::join!(
        change(&nodes[0], KeyChange::Add(GossipKey::new([8; 32]))),
        change(&nodes[1], KeyChange::Add(GossipKey::new([9; 32]))),
    );
    assert!(one.is_ok() || other.is_ok());
    // Wait for one and a half push-pull intervals.
    tokio::time::sleep(Duration::from_secs(45)).await;
    let first = nodes[0].members.keys().await.unwrap().to_record();
    for node in &nodes {
        assert_eq!(node.members.keys().await.unwrap().to_record(), first);
    }
}

const OLDEST: u16 = Protocols::OWN.oldest;
const NEWEST: u16 = OLDEST + 1;
/// The levels of the nodes in these tests. There are two, whatever this release supports.
const RELEASE: Protocols = Protocols { oldest: OLDEST, newest: NEWEST };
const PREVIOUS_RELEASE: Protocols = Protocols { oldest: 1, newest: OLDEST };

/// Starts three nodes at the oldest level. The third supports `third`, the others all levels.
async fn at_oldest_level(world: &World, third: Protocols) -> [Node; 3] {
    let setup = |id, levels| Setup { level: OLDEST, levels, ..Setup::new(id, &SEEDS) };
    let setups = [setup(1, RELEASE), setup(2, RELEASE), setup(3, third)];
    let nodes = setups.map(|setup| world.start(setup));
    world.until(20, "three nodes are one cluster", || converged(&nodes)).await;
    nodes
}

fn level(node: &Node) -> u16 {
    node.members.table().level.current
}

#[tokio::test(start_paused = true)]
async fn the_level_rises_at_all_nodes_after_the_grace_period() {
    let world = World::new();
    let nodes = at_oldest_level(&world, RELEASE).await;
    world.until(5, "a time is set", || nodes[0].members.table().level.raise_at.is_some()).await;
    let took =
        world.until(130, "one raises it", || nodes.iter().any(|it| level(it) == NEWEST)).await;
    assert!(took + Duration::from_secs(5) > UPGRADE_GRACE, "{took:?}");
    world.until(1, "all follow", || nodes.iter().all(|node| level(node) == NEWEST)).await;
}

#[tokio::test(start_paused = true)]
async fn a_dead_member_of_an_older_release_holds_the_level_until_it_is_forgotten() {
    let world = World::new();
    let nodes = at_oldest_level(&world, PREVIOUS_RELEASE).await;
    world.crash(&nodes[2]);
    tokio::time::sleep(UPGRADE_GRACE * 2).await;
    assert_eq!(state(&nodes[0], &nodes[2]), Some(MemberState::Dead));
    let refused = UpgradeError::Unsupported { level: OLDEST, members: vec!["n3".to_owned()] };
    assert_eq!(nodes[0].members.upgrade().await, Err(refused));
    assert_eq!([level(&nodes[0]), level(&nodes[1])], [OLDEST; 2]);
    assert!(nodes[0].members.forget(nodes[2].id).await);
    assert_eq!(nodes[0].members.upgrade().await, Ok(NEWEST));
    world.until(1, "the other follows", || level(&nodes[1]) == NEWEST).await;
}

#[tokio::test(start_paused = true)]
async fn a_dead_member_that_supported_the_level_does_not_hold_it() {
    let world = World::new();
    let nodes = at_oldest_level(&world, RELEASE).await;
    world.until(5, "all are known", || nodes[0].members.table().level.raise_at.is_some()).await;
    world.crash(&nodes[2]);
    world.until(130, "it rises", || level(&nodes[0]) == NEWEST && level(&nodes[1]) == NEWEST).await;
}

#[tokio::test(start_paused = true)]
async fn nodes_of_an_older_release_are_refused_and_form_no_cluster() {
    let world = World::new();
    let nodes = world.three().await;
    assert_eq!(level(&nodes[0]), NEWEST, "a new cluster has the newest level");
    let seeds = ["127.0.0.1:7404", "127.0.0.1:7405", SEEDS[0]];
    let setup = |id| Setup { levels: PREVIOUS_RELEASE, ..Setup::new(id, &seeds) };
    let older = [4, 5].map(|id| world.start(setup(id)));
    tokio::time::sleep(Duration::from_mins(1)).await;
    for node in &older {
        let table = node.members.table();
        assert!(!table.formed);
        let reason = format!("the cluster is at level {NEWEST}");
        assert!(table.waiting_for.contains(&reason), "{}", table.waiting_for);
    }
    let table = nodes[0].members.table();
    assert_eq!(table.members.len(), 3);
    assert!(table.level.mismatch.as_ref().unwrap().contains("asked to join at level 1"));
    for node in &older {
        world.crash(node);
    }
    world.until(60, "it is over", || nodes[0].members.table().level.mismatch.is_none()).await;
}

#[tokio::test(start_paused = true)]
async fn a_seed_that_is_replaced_by_a_newer_release_rejoins_at_the_level_of_its_cluster() {
    let world = World::new();
    let old = |id| world.start(Setup { levels: PREVIOUS_RELEASE, ..Setup::new(id, &SEEDS) });
    let pair = [old(1), old(2)];
    world.until(20, "two nodes are one cluster", || converged(&pair)).await;
    // The next node starts at the third address of the others' seed list. It has no seeds of its
    // own, and no files.
    let seed = world.start(Setup::new(3, &[]));
    world.until(1, "it forms at the newest level", || level(&seed) == NEWEST).await;
    let [first, second] = pair;
    let nodes = [first, second, seed];
    world.until(60, "they merge", || converged(&nodes)).await;
    assert_eq!(nodes.each_ref().map(level), [OLDEST; 3]);
}

#[tokio::test(start_paused = true)]
async fn clusters_that_formed_under_one_seed_name_merge_when_it_lists_them_all() {
    let world = World::new();
    let addresses = SEEDS.map(|seed| seed.parse::<SocketAddr>().unwrap());
    let names = addresses.map(|own| Arc::new(Names(Mutex::new(vec![own]))));
    let start = |(id, names): (u128, &Arc<Names>)| {
        world.start(Setup { names: Arc::clone(names), ..Setup::new(id, &[NAME]) })
    };
    let nodes: Vec<Node> = (1..).zip(&names).map(start).collect();
    world.until(10, "each forms", || nodes.iter().all(|it| it.members.table().formed)).await;
    // The seed's name now resolves to a list that starts with more unused addresses than a node
    // asks at a time.
    let dead = (0..20).map(|port| SocketAddr::from(([127, 0, 0, 2], 9000 + port)));
    for names in &names {
        *names.0.lock().unwrap() = dead.clone().chain(addresses).collect();
    }
    world.until(60, "they merge", || converged(&nodes)).await;
}
