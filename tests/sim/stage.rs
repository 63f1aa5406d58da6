//! A simulated cluster that a test directs step by step.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use chickadee_base::resp::Reply;
use chickadee_base::rng::Randomness;
use chickadee_base::types::SLOTS;
use chickadee_cluster::ClusterState;
use chickadee_node::admin::status::Status;
use chickadee_node::admin::{Actions, AdminSource};
use chickadee_node::persist::aside::unused_names;
use chickadee_node::persist::{Storage, snapshot_file};
use chickadee_node::{Node, Seams};
use chickadee_peer::wire::hello::Protocols;
use chickadee_system::config::Config;
use chickadee_system::runtime::clock::SimulatedClock;
use chickadee_system::runtime::net::Net;
use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, join_all};
use tokio::sync::mpsc::{Sender, channel};
use turmoil::Sim;

use super::client::{Client, request};
use super::disk::SimulatedDisk;
use super::faults::INITIAL_NODES;
use super::world::{CLIENT_PORT, EPOCH, PEER_PORT, TICK, default_config, name, unsettled_roles};

/// The longest wait for a condition.
const TIMEOUT: Duration = Duration::from_mins(1);
/// The most tasks that the clients can be given between two steps of the simulator.
const JOBS_MAX: usize = 1_024;

/// A node's cluster layer, and its status of the last second.
pub(crate) type RunningNode = (Arc<ClusterState>, Rc<Status>);

/// The replies to a pipeline, once it has ended. A failed connection leaves fewer than requests.
pub(crate) type PendingReplies = Rc<RefCell<Option<Vec<Reply>>>>;

type Configure = Rc<dyn Fn(&mut Config)>;

/// The way in which a node has ended in order.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exit {
    Stopped,
    Left,
}

/// The state of the link between two hosts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Link {
    Working,
    Cut,
    /// Its messages are delivered once it works again.
    Held,
}

pub(crate) enum Verb {
    Form,
    Forget(usize),
    /// One query of `chickadee status --wait replicated`.
    CheckReplicated,
}

/// The verb that a node is to run, and then its result.
#[derive(Default)]
struct Operator {
    request: RefCell<Option<(usize, Verb)>>,
    result: RefCell<Option<Result<(), String>>>,
}

impl Operator {
    async fn serve(&self, index: usize, node: &Node) {
        let request = self.request.borrow_mut().take_if(|(target, _)| *target == index);
        let result = match request {
            Some((_, Verb::Form)) => node.actions().form().await.map(drop),
            Some((_, Verb::Forget(other))) => node.actions().forget(name(other)).await.map(drop),
            Some((_, Verb::CheckReplicated)) => {
                let convergence = node.actions().converged().await;
                if convergence.replicated { Ok(()) } else { Err(convergence.missing.join(", ")) }
            }
            None => return,
        };
        self.result.replace(Some(result));
    }
}

/// The state that a stage shares with the processes on its hosts.
#[derive(Default)]
struct Processes {
    running: RefCell<BTreeMap<usize, RunningNode>>,
    /// The nodes that are to stop in order.
    stopping: RefCell<BTreeSet<usize>>,
    /// The nodes that are to leave the cluster.
    leaving: RefCell<BTreeSet<usize>>,
    /// The nodes that are to cancel their leave.
    cancellations: RefCell<BTreeSet<usize>>,
    /// The nodes that have ended, on hosts that are still switched on.
    exits: RefCell<BTreeMap<usize, Exit>>,
    clocks: RefCell<BTreeMap<usize, Arc<SimulatedClock>>>,
    operator: Operator,
}

impl Processes {
    /// Publishes a node's status and runs its verbs, until it has stopped or left.
    async fn supervise(&self, index: usize, node: &Node, every_second: impl Fn()) {
        let actions = node.actions();
        let mut leave = None;
        let mut exit = Exit::Stopped;
        'running: while !self.stopping.borrow_mut().remove(&index) {
            every_second();
            let status = Rc::new(node.status());
            self.running.borrow_mut().insert(index, (Arc::clone(node.cluster()), status));
            for _ in (0..50).take_while(|_| !self.stopping.borrow().contains(&index)) {
                tokio::time::sleep(Duration::from_millis(20)).await;
                self.operator.serve(index, node).await;
                if self.leaving.borrow_mut().remove(&index) && leave.is_none() {
                    leave = Some(actions.leave(None, false));
                }
                if self.cancellations.borrow_mut().remove(&index) {
                    let _may_be_too_late = actions.cancel_leave().await;
                }
                match leave.as_mut().and_then(FutureExt::now_or_never) {
                    Some(Ok(_)) => {
                        exit = Exit::Left;
                        leave = None;
                        break 'running;
                    }
                    Some(Err(_)) => leave = None,
                    None => {}
                }
            }
        }
        node.shutdown().await;
        if matches!(leave.and_then(FutureExt::now_or_never), Some(Ok(_))) {
            exit = Exit::Left;
        }
        self.running.borrow_mut().remove(&index);
        self.exits.borrow_mut().insert(index, exit);
    }
}

pub(crate) struct Stage {
    sim: Sim<'static>,
    processes: Rc<Processes>,
    /// The clock offset of each host, in milliseconds.
    skews: Rc<RefCell<BTreeMap<usize, i64>>>,
    /// The hosts that are gone for good.
    retired: Rc<RefCell<BTreeSet<usize>>>,
    disks: Rc<RefCell<BTreeMap<usize, SimulatedDisk>>>,
    seed: u64,
    configure: Rc<RefCell<Configure>>,
    nodes: usize,
    /// The links that [`Self::set_links`] has changed.
    links: BTreeMap<(usize, usize), Link>,
    /// The work of the clients. They share a host, because each host costs time in every step.
    jobs: Sender<LocalBoxFuture<'static, ()>>,
}

impl Stage {
    /// Starts a cluster, and waits until it has settled.
    pub(crate) fn start(seed: u64, nodes: usize, configure: fn(&mut Config)) -> Self {
        let mut stage = Self::without_hosts(seed, TICK, configure);
        (0..nodes).for_each(|_| stage.add_node());
        stage.settle();
        stage
    }

    /// Creates a stage whose time advances by `tick`. A message takes up to two ticks.
    pub(crate) fn without_hosts(
        seed: u64,
        tick: Duration,
        configure: impl Fn(&mut Config) + 'static,
    ) -> Self {
        let mut sim = turmoil::Builder::new()
            .rng_seed(seed)
            .tick_duration(tick)
            .min_message_latency(Duration::from_micros(100))
            .max_message_latency(tick * 2)
            .simulation_duration(Duration::from_hours(1))
            .udp_capacity(4096)
            .tcp_capacity(4096)
            .build();
        let (jobs, mut queue) = channel(JOBS_MAX);
        sim.client("clients", async move {
            while let Some(job) = queue.recv().await {
                tokio::task::spawn_local(job);
            }
            Ok(())
        });
        Self {
            sim,
            processes: Rc::default(),
            skews: Rc::default(),
            retired: Rc::default(),
            disks: Rc::default(),
            seed,
            configure: Rc::new(RefCell::new(Rc::new(configure))),
            nodes: 0,
            links: BTreeMap::new(),
            jobs,
        }
    }

    pub(crate) fn add_node(&mut self) {
        let Self { seed, nodes: index, .. } = *self;
        self.nodes += 1;
        let processes = Rc::clone(&self.processes);
        let skews = Rc::clone(&self.skews);
        let retired = Rc::clone(&self.retired);
        let disks = Rc::clone(&self.disks);
        let configure = Rc::clone(&self.configure);
        self.sim.host(name(index), move || {
            let configure = Rc::clone(&configure.borrow());
            let processes = Rc::clone(&processes);
            let skews = Rc::clone(&skews);
            let storage = Arc::new(disks.borrow_mut().entry(index).or_default().clone());
            let oldest = (0..usize::MAX).filter(|node| !retired.borrow().contains(node));
            let join = oldest
                .take(INITIAL_NODES)
                .map(|node| format!("{}:{PEER_PORT}", name(node)))
                .collect();
            async move {
                let elapsed =
                    u64::try_from(turmoil::sim_elapsed().unwrap_or_default().as_millis())?;
                let clock = Arc::new(SimulatedClock::new(EPOCH.saturating_add(elapsed)));
                processes.clocks.borrow_mut().insert(index, Arc::clone(&clock));
                let system = Arc::clone(&clock);
                let apply_skew =
                    || system.set_skew(skews.borrow().get(&index).copied().unwrap_or(0));
                apply_skew();
                let rng =
                    Randomness::from_seed((seed * 31 + index as u64) ^ elapsed.rotate_left(32));
                let mut config = default_config(index);
                config.cluster.join = join;
                configure(&mut config);
                let node = Node::start_in(
                    config,
                    Seams { net: Net::Simulated, clock, rng, storage, protocols: Protocols::OWN },
                )
                .await?;
                processes.supervise(index, &node, apply_skew).await;
                std::future::pending().await
            }
        });
    }

    /// Replaces the settings of the nodes that start from now on.
    pub(crate) fn reconfigure(&self, configure: fn(&mut Config)) {
        self.configure.replace(Rc::new(configure));
    }

    /// Runs `chickadee form` at a node.
    pub(crate) fn form(&mut self, node: usize) {
        self.begin_verb(node, Verb::Form);
        self.run_until("`form` returns", Self::has_verb_ended);
        self.end_verb().expect("`form` succeeds");
    }

    /// Runs `chickadee forget` at a node.
    pub(crate) fn forget(&mut self, node: usize, dead: usize) {
        self.begin_verb(node, Verb::Forget(dead));
        self.run_until("`forget` returns", Self::has_verb_ended);
        self.end_verb().expect("`forget` succeeds");
    }

    pub(crate) fn begin_verb(&self, node: usize, verb: Verb) {
        self.processes.operator.request.replace(Some((node, verb)));
    }

    pub(crate) fn has_verb_ended(&self) -> bool {
        self.processes.operator.result.borrow().is_some()
    }

    /// Returns the result of the verb, or withdraws one that its node has not answered.
    pub(crate) fn end_verb(&self) -> Result<(), String> {
        self.processes.operator.request.take();
        self.processes.operator.result.take().unwrap_or_else(|| Err("no answer".to_owned()))
    }

    pub(crate) const fn host_count(&self) -> usize {
        self.nodes
    }

    pub(crate) fn has_primary(&self) -> bool {
        self.processes.running.borrow().values().any(|(node, _)| !node.primary_slots().is_empty())
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.sim.elapsed()
    }

    /// Checks that a node's unused snapshots have these keys, and that its verdict mentions them.
    #[track_caller]
    pub(crate) fn expect_set_aside(&self, node: usize, keys: &[&str]) {
        let disk = self.disks.borrow()[&node].clone();
        let files = unused_names(snapshot_file::NAME)
            .filter_map(|file| disk.read(&file).expect("the disk works"));
        // Keys are stored as they are, and ballast consists of zeros.
        let text: String = files.flatten().filter(u8::is_ascii_graphic).map(char::from).collect();
        let verdict = self.processes.running.borrow()[&node].1.verdict.said.clone();
        for key in keys {
            assert!(text.contains(key), "n{node} has not set {key} aside: {verdict}");
        }
        assert!(verdict.contains("snapshot"), "n{node} does not report its file: {verdict}");
    }

    pub(crate) fn node(&self, node: usize) -> Arc<ClusterState> {
        Arc::clone(&self.processes.running.borrow()[&node].0)
    }

    pub(crate) fn verdicts(&self) -> Vec<String> {
        self.processes.running.borrow().values().map(|(_, it)| it.verdict.said.clone()).collect()
    }

    /// Returns a node that has started and not ended.
    pub(crate) fn running_node(&self, node: usize) -> Option<RunningNode> {
        self.processes.running.borrow().get(&node).cloned()
    }

    /// Returns how a node has ended in order, until [`Self::crash`] switches its host off.
    pub(crate) fn exit(&self, node: usize) -> Option<Exit> {
        self.processes.exits.borrow().get(&node).copied()
    }

    pub(crate) fn disk(&self, node: usize) -> SimulatedDisk {
        self.disks.borrow_mut().entry(node).or_default().clone()
    }

    /// Cuts the links between `side` and all other nodes.
    pub(crate) fn cut_off(&self, side: &[usize]) {
        for other in (0..self.nodes).filter(|node| !side.contains(node)) {
            for node in side {
                self.cut_link(*node, other);
            }
        }
    }

    pub(crate) fn cut_link(&self, node: usize, other: usize) {
        self.sim.partition(name(node), name(other));
    }

    /// Sets the state of the link between each two hosts.
    pub(crate) fn set_links(&mut self, state_of: impl Fn(usize, usize) -> Link) {
        for link in (0..self.nodes).flat_map(|one| (0..one).map(move |other| (one, other))) {
            let (one, other) = (name(link.0), name(link.1));
            let state = state_of(link.0, link.1);
            match (self.links.insert(link, state).unwrap_or(Link::Working), state) {
                (before, _) if before == state => {}
                (_, Link::Cut) => self.sim.partition(one, other),
                (_, Link::Held) => self.sim.hold(one, other),
                (Link::Held, Link::Working) => self.sim.release(one, other),
                (_, Link::Working) => self.sim.repair(one, other),
            }
        }
    }

    /// Sets the one-way latency of a node's links to the other nodes.
    pub(crate) fn delay(&self, node: usize, latency: Duration) {
        for other in (0..self.nodes).filter(|other| *other != node) {
            self.sim.set_link_latency(name(node), name(other), latency);
        }
    }

    /// Sets the clock offset of a node's host, within a second.
    pub(crate) fn set_skew(&self, node: usize, millis: i64) {
        self.skews.borrow_mut().insert(node, millis);
    }

    /// Advances the monotonic clocks of all nodes, which each of them takes for a stall.
    pub(crate) fn skip(&self, span: Duration) {
        self.processes.clocks.borrow().values().for_each(|clock| clock.skip(span));
    }

    /// Advances the monotonic clock of one node.
    pub(crate) fn skip_at(&self, node: usize, span: Duration) {
        self.processes.clocks.borrow().get(&node).inspect(|clock| clock.skip(span));
    }

    pub(crate) fn heal(&self) {
        for node in 0..self.nodes {
            (0..node).for_each(|other| self.sim.repair(name(node), name(other)));
        }
    }

    pub(crate) fn crash(&mut self, node: usize) {
        self.processes.running.borrow_mut().remove(&node);
        self.processes.stopping.borrow_mut().remove(&node);
        self.processes.leaving.borrow_mut().remove(&node);
        self.processes.cancellations.borrow_mut().remove(&node);
        self.processes.exits.borrow_mut().remove(&node);
        self.sim.crash(name(node));
    }

    /// Begins the orderly stop of a node.
    pub(crate) fn begin_stop(&self, node: usize) {
        self.processes.stopping.borrow_mut().insert(node);
    }

    /// Begins `chickadee leave` at a node, which stays if it cannot hand its data over.
    pub(crate) fn begin_leave(&self, node: usize) {
        self.processes.leaving.borrow_mut().insert(node);
    }

    /// Begins `chickadee leave --cancel` at a node.
    pub(crate) fn begin_cancellation(&self, node: usize) {
        self.processes.cancellations.borrow_mut().insert(node);
    }

    /// Stops a node in order.
    pub(crate) fn stop(&mut self, node: usize) {
        self.stop_together(&[node]);
    }

    pub(crate) fn stop_together(&mut self, nodes: &[usize]) {
        self.processes.stopping.borrow_mut().extend(nodes);
        self.run_until("the nodes stop", |stage| {
            nodes.iter().all(|node| !stage.processes.running.borrow().contains_key(node))
        });
        for node in nodes {
            self.crash(*node);
        }
    }

    /// Crashes a node, and empties its disk.
    pub(crate) fn wipe(&mut self, node: usize) {
        self.crash(node);
        self.disks.borrow_mut().remove(&node);
    }

    /// Ends a host for good. Nodes that start later do not have it as a seed.
    pub(crate) fn retire(&mut self, node: usize) {
        self.crash(node);
        self.retired.borrow_mut().insert(node);
    }

    /// Returns the hosts that are not retired, oldest first.
    pub(crate) fn hosts(&self) -> Vec<usize> {
        (0..self.nodes).filter(|node| !self.retired.borrow().contains(node)).collect()
    }

    /// Returns whether the nodes of `side` run, and are the primaries of all slots.
    pub(crate) fn serves_all(&self, side: &[usize]) -> bool {
        let running = self.processes.running.borrow();
        let slots = side.iter().map(|node| running.get(node).map(|it| it.0.primary_slots().len()));
        slots.sum::<Option<usize>>() == Some(usize::from(SLOTS))
    }

    pub(crate) fn restart(&mut self, node: usize) {
        self.sim.bounce(name(node));
    }

    pub(crate) fn run_for(&mut self, span: Duration) {
        let end = self.sim.elapsed() + span;
        while self.sim.elapsed() < end {
            self.sim.step().expect("no node fails");
        }
    }

    #[track_caller]
    pub(crate) fn run_until(&mut self, condition: &str, holds: impl Fn(&Self) -> bool) {
        self.run_within(TIMEOUT, condition, holds);
    }

    #[track_caller]
    pub(crate) fn run_within(
        &mut self,
        limit: Duration,
        condition: &str,
        holds: impl Fn(&Self) -> bool,
    ) {
        let deadline = self.sim.elapsed() + limit;
        while !holds(self) {
            assert!(
                self.sim.elapsed() < deadline,
                "timed out until {condition}: {:?}",
                self.verdicts()
            );
            self.run_for(Duration::from_millis(100));
        }
    }

    #[track_caller]
    pub(crate) fn await_verdict(&mut self, part: &str) {
        self.run_until(&format!("all verdicts say {part:?}"), |stage| {
            stage.verdicts().iter().all(|verdict| verdict.contains(part))
        });
    }

    /// Runs until these nodes have a ring of their own, with settled roles.
    #[track_caller]
    pub(crate) fn await_roles(&mut self, nodes: &[usize]) {
        self.run_until(&format!("the roles of n{nodes:?} settle"), |stage| {
            let running = stage.processes.running.borrow();
            let chosen = running.keys().filter(|node| nodes.contains(node));
            let chosen = chosen.map(|node| (*node, stage.node(*node))).collect();
            unsettled_roles(&nodes.iter().copied().collect(), &chosen).is_none()
        });
        // A replica may still know a term of a slot that has started empty.
        self.run_for(Duration::from_secs(2));
    }

    /// Runs until the roles have settled, and then for the repairs and reports that follow.
    #[track_caller]
    pub(crate) fn settle(&mut self) {
        self.await_roles(&self.hosts());
        self.run_for(Duration::from_secs(6));
    }

    /// Returns the address of a node's client port.
    pub(crate) fn address(&self, node: usize) -> SocketAddr {
        SocketAddr::new(self.sim.lookup(name(node)), CLIENT_PORT)
    }

    /// Runs a task on the host of the clients, which no cut affects.
    pub(crate) fn spawn(&self, job: impl Future<Output = ()> + 'static) {
        assert!(self.jobs.try_send(job.boxed_local()).is_ok(), "the host of the clients takes it");
    }

    /// Runs commands at a node concurrently, and returns their replies as text. Commands that are
    /// joined by ` && ` share a connection, and give the last reply or the first error.
    pub(crate) fn run(&mut self, node: usize, commands: Vec<String>) -> Vec<String> {
        let replies = Rc::new(RefCell::new(None));
        let result = Rc::clone(&replies);
        let address = self.address(node);
        self.spawn(async move {
            let run = async |command: &String| match run_chain(address, command).await {
                Reply::Bulk(value) => String::from_utf8_lossy(&value).into_owned(),
                Reply::Integer(number) => number.to_string(),
                Reply::Simple(_) => "OK".to_owned(),
                Reply::Null | Reply::NullArray => "nil".to_owned(),
                other => format!("-{}", other.as_error().expect("a simple reply")),
            };
            result.replace(Some(join_all(commands.iter().map(run)).await));
        });
        self.run_until("all replies arrive", |_| replies.borrow().is_some());
        replies.take().expect("the replies have arrived")
    }

    /// Sends commands to a node in one pipeline, without waiting for the replies.
    pub(crate) fn send(&self, node: usize, commands: &[String]) -> PendingReplies {
        let replies = PendingReplies::default();
        let result = Rc::clone(&replies);
        let address = self.address(node);
        let requests: String =
            commands.iter().map(|it| request(&it.split(' ').collect::<Vec<_>>())).collect();
        let count = commands.len();
        self.spawn(async move {
            let mut client = Client::new(vec![address]);
            result.replace(Some(client.pipeline(requests.as_bytes(), count).await));
        });
        replies
    }
}

async fn run_chain(address: SocketAddr, chain: &str) -> Reply {
    let mut client = Client::new(vec![address]);
    let mut reply = Reply::Null;
    for command in chain.split(" && ") {
        reply =
            client.run(&command.split(' ').collect::<Vec<_>>()).await.expect("the node replies");
        if reply.as_error().is_some() {
            break;
        }
    }
    reply
}
