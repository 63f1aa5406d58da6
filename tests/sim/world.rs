//! A *world*, which is one simulated run of a cluster: its nodes and clients, the loop that injects
//! faults, and the checks of the cluster's state.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use chickadee_base::resp::Reply;
use chickadee_base::ring::slot_of;
use chickadee_base::rng::Randomness;
use chickadee_base::types::{SLOTS, Slot, Term, WallMillis, Weight};
use chickadee_cluster::{ClusterState, SlotFacts};
use chickadee_node::persist::MemoryStorage;
use chickadee_node::{Node, Seams};
use chickadee_overview::Verdict;
use chickadee_peer::wire::hello::Protocols;
use chickadee_system::config::{Acks, AcksShortfall, Config};
use chickadee_system::runtime::clock::SimulatedClock;
use chickadee_system::runtime::net::Net;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use turmoil::Sim;

use super::client::Client;
use super::faults::{Episode, Fault, HostNames, INITIAL_NODES, Kind, NODES, Script};
use super::history::{Claims, CommandOutcome, Counts, History};
use super::pipeline::{Model, Step};
use super::reads::ReadHistory;
use super::tracking::CachingClient;
use super::workers::work;
use super::{
    ballast, bank, clocks, databases, deletions, expiry, history, members, sleepers, verdicts,
    workers,
};

/// The number of clients: two for each initial node.
const CLIENTS: usize = 2 * INITIAL_NODES;
/// One in this many worlds has a client with a local cache.
const TRACKING_EVERY: u64 = 4;
/// One in this many worlds has workers that pop from queues.
const WORKERS_EVERY: u64 = 3;
/// One in this many worlds checks the order rule beside all others.
const PIPELINES_EVERY: u64 = 5;
/// One in this many worlds has transactions over several slots.
pub(crate) const BANK_EVERY: u64 = 3;
pub(crate) const CLIENT_PORT: u16 = 6379;
const CLUSTER_PORT: u16 = 16_379;
pub(crate) const PEER_PORT: u16 = 7401;
pub(crate) const GOSSIP_PORT: u16 = 7400;
/// 2026-11-21, when the simulated worlds begin.
pub(crate) const EPOCH: WallMillis = WallMillis(1_795_219_200_000);
/// The simulator's step, and the resolution of all times on its network.
pub(crate) const TICK: Duration = Duration::from_millis(2);
/// The interval between inspections of the world, in milliseconds.
const INSPECTION_MILLIS: u64 = 100;
/// The number of consecutive inspections that must find the world settled.
const CALM_INSPECTIONS: u32 = 5;
/// The longest time that the world may take to settle after an episode of faults.
pub(crate) const SETTLING_MAX: Duration = Duration::from_secs(30);
/// The longest time that a command of unknown outcome may remain in flight.
const IN_FLIGHT_MAX: Duration = Duration::from_secs(3);
/// The offset of a skewed clock.
const SKEW_MILLIS: i64 = 3_600_000;
/// The duration of each operation on a slow disk.
const SLOW_DISK_DELAY: Duration = Duration::from_millis(1_500);
/// The interval of periodic snapshots, in worlds that have them.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(2);
/// The tombstone grace in worlds with `Script::forgetful`.
const SHORT_TOMBSTONE_GRACE: Duration = Duration::from_secs(1);
/// The weight of a node that holds more than others.
const HEAVY: Weight = Weight::new(2).expect("a weight");
/// The number of keys in a client's pipelines.
const PIPELINE_KEYS: usize = 4;
/// The number of keys in one `MGET`.
const KEYS_PER_MGET: usize = 50;

/// The result of a world that passed its checks.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Outcome {
    /// The seed.
    pub(crate) seed: u64,
    /// The injected faults.
    pub(crate) faults: Vec<Fault>,
    /// The commands of all clients, by outcome.
    pub(crate) counts: Counts,
    /// The longest time that the world took to settle.
    pub(crate) slowest: Duration,
    /// The number of primary roles taken without a handover, over all nodes.
    pub(crate) taken_over: usize,
    /// Slots that were synced, over all nodes.
    pub(crate) synced: usize,
    /// The optional paths that any node has taken.
    pub(crate) paths: PathsTaken,
    /// The number of times that a node was fenced.
    pub(crate) fences: u64,
    /// The events, with their times in simulated milliseconds.
    pub(crate) history: Vec<(u64, String)>,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Counts { acknowledged, not_executed, unknown } = self.counts;
        write!(
            f,
            "seed {}: {acknowledged} writes acknowledged, {not_executed} not executed, {unknown} \
             unknown; settled {:?} after {:?}",
            self.seed, self.slowest, self.faults
        )
    }
}

/// The state that the world shares with its nodes and clients.
#[derive(Default)]
struct WorldState {
    /// The state of each running node.
    running: BTreeMap<usize, Arc<ClusterState>>,
    /// The nodes that belong to the cluster.
    wanted: BTreeSet<usize>,
    /// The nodes that have completed a graceful stop.
    stopped: BTreeSet<usize>,
    /// The disk of each node, which survives restarts.
    storages: BTreeMap<usize, MemoryStorage>,
    /// The controls of each node's latest process.
    controls: BTreeMap<usize, NodeControls>,
    /// The permanent clock offset of each host, in milliseconds.
    host_offsets: Vec<u64>,
    /// The clock offsets that faults add.
    skews: BTreeMap<usize, i64>,
    /// Whether the world runs the workload `databases`.
    has_databases: bool,
    /// Whether the world has settled, and neither a fault nor a flush has followed.
    is_flush_due: bool,
    /// Whether the clients should stop writing and check their keys.
    checking: bool,
    /// Whether the world has settled after the clients' final checks.
    over: bool,
    /// Each node's latest verdict, once the clients have finished.
    verdicts: BTreeMap<usize, Verdict>,
    claims: Claims,
    reads: Arc<ReadHistory>,
    /// The keys of `deletions` that were deleted since the last inspection, and before it.
    newly_deleted: Vec<String>,
    deleted: BTreeSet<String>,
    counts: Counts,
    /// The number of clients whose final checks passed.
    finished_clients: usize,
    taken_over: usize,
    synced: usize,
    paths: PathsTaken,
    fences: u64,
    /// The evictions of the processes that have ended.
    evicted: u64,
    history: Vec<(u64, String)>,
}

/// The handles with which the world controls a running node.
struct NodeControls {
    clock: Arc<SimulatedClock>,
    stop: Arc<Notify>,
    leave: Arc<Notify>,
}

impl WorldState {
    /// Sets the clock offset of a node's host. 0 corrects the clock.
    fn set_skew(&mut self, node: usize, millis: i64) {
        self.skews.insert(node, millis);
        if let Some(node_controls) = self.controls.get(&node) {
            node_controls.clock.set_skew(millis);
        }
    }
}

type SharedWorldState = Arc<Mutex<WorldState>>;

fn locked(state: &SharedWorldState) -> MutexGuard<'_, WorldState> {
    state.lock().expect("the lock is not poisoned")
}

/// The phase of a world.
enum Phase {
    /// Waiting for the cluster to settle.
    Settling { since: u64, calm: u32 },
    /// Waiting for the next episode of faults.
    Quiet { until: u64, episode: Episode },
    /// Waiting for the episode to end.
    Faulty { began: u64, faults: Vec<(Fault, FaultProgress)> },
    /// Waiting for the clients' final checks.
    Checking,
    /// Waiting for the cluster to settle for the last time.
    Ending { since: u64 },
}

/// One node's copy of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SlotCopy {
    digest: u64,
    keys: u64,
    term: Term,
    is_primary: bool,
}

/// The copies of each slot that is not yet consistent.
type DifferingSlots = BTreeMap<u16, Vec<SlotCopy>>;

/// The progress of a fault.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FaultProgress {
    Pending,
    Active,
    Over,
}

/// A world made from a seed.
pub(crate) struct World {
    seed: u64,
    script: Script,
    state: SharedWorldState,
    names: HostNames,
    slowest: Duration,
    /// The slots whose copies differed at the last inspection.
    differing: DifferingSlots,
    /// Whether the clients of the order rule run beside the others.
    has_pipelines: bool,
}

impl World {
    /// Creates the world of a seed.
    pub(crate) fn new(seed: u64) -> Self {
        let script = Script::draw(&mut StdRng::seed_from_u64(seed));
        let nearly_full = ballast::is_in_world(seed, &script);
        let world = Self::scripted(seed, Script { nearly_full, ..script });
        locked(&world.state).has_databases = true;
        Self { has_pipelines: seed % PIPELINES_EVERY == 3, ..world }
    }

    /// Creates a world with a fixed script. Everything else is drawn from the seed.
    pub(crate) fn scripted(seed: u64, script: Script) -> Self {
        let faults = script.troubles.iter().flat_map(|episode| &episode.faults);
        let hosts = faults.map(|fault| fault.node + 1).fold(NODES.max(script.nodes), usize::max);
        let state = WorldState {
            wanted: (0..script.nodes).collect(),
            host_offsets: clocks::host_offsets(seed, hosts),
            ..WorldState::default()
        };
        let clients = if script.only_pipelines {
            vec!["pipelines".to_owned()]
        } else {
            (0..CLIENTS).map(|client| format!("c{client}")).collect()
        };
        Self {
            seed,
            script,
            state: Arc::new(Mutex::new(state)),
            names: HostNames { nodes: (0..hosts).map(name).collect(), clients },
            slowest: Duration::ZERO,
            differing: DifferingSlots::new(),
            has_pipelines: false,
        }
    }

    /// Runs the world to its end. Panics if an invariant is violated.
    pub(crate) fn run(mut self) -> Outcome {
        let mut sim = turmoil::Builder::new()
            .rng_seed(self.seed)
            .tick_duration(TICK)
            .min_message_latency(Duration::from_micros(100))
            .max_message_latency(Duration::from_millis(if self.seed % 3 == 2 { 30 } else { 4 }))
            .simulation_duration(Duration::from_mins(10))
            .udp_capacity(4096)
            .tcp_capacity(4096)
            .build();
        self.populate(&mut sim);
        let mut coming = self.script.troubles.clone().into_iter();
        let mut phase = Phase::Settling { since: 0, calm: 0 };
        let mut inspected_at = 0;
        loop {
            let now = millis(sim.elapsed());
            if now >= inspected_at + INSPECTION_MILLIS {
                inspected_at = now;
                phase = self.inspect(&mut sim, now, phase, &mut coming);
            }
            match sim.step() {
                Ok(true) => return self.finish(),
                Ok(false) => {}
                Err(error) => panic!("seed {} after {now} ms: {error}", self.seed),
            }
        }
    }

    fn populate(&self, sim: &mut Sim<'_>) {
        for node in 0..self.names.nodes.len() {
            let state = Arc::clone(&self.state);
            let seed = self.seed.wrapping_mul(31).wrapping_add(node as u64);
            let script = self.script.clone();
            sim.host(name(node), move || run_node(node, seed, script.clone(), Arc::clone(&state)));
        }
        if !self.script.only_pipelines {
            self.add_clients(sim);
        }
        if self.script.only_pipelines || self.has_pipelines {
            let (seed, script, state) = (self.seed, self.script.clone(), self.state.clone());
            sim.client("pipelines", pipeline_and_check(seed, script, state));
        }
        let state = Arc::clone(&self.state);
        sim.client("end", async move {
            while !locked(&state).over {
                tokio::time::sleep(Duration::from_millis(INSPECTION_MILLIS)).await;
            }
            Ok(())
        });
    }

    fn add_clients(&self, sim: &mut Sim<'_>) {
        for client in 0..CLIENTS {
            let seed = self.seed.wrapping_mul(37).wrapping_add(client as u64);
            // Clients run Lua scripts only in every second world: bugs in commands are easier to
            // diagnose without them.
            let has_scripts = self.seed % 2 == 1;
            let client_history = History::new(client, self.script.only_pairs, has_scripts);
            let one_coordinator = self.script.one_coordinator;
            sim.client(
                format!("c{client}"),
                write_and_check(client_history, one_coordinator, seed, self.state.clone()),
            );
        }
        // These share a host, because each host costs time in every step.
        let expirer = expire_and_check(self.seed, self.state.clone());
        let sites = separate_and_check(self.seed, self.state.clone());
        let users = lease_and_check(self.seed, self.script.slow_disks, self.state.clone());
        sim.client("expirer", async { tokio::join!(expirer, sites, users).0 });
        if self.seed % TRACKING_EVERY == 1 {
            sim.client("keeper", cache_and_check(self.seed, self.state.clone()));
        }
        if self.seed % WORKERS_EVERY == 1 {
            sim.client("workers", work_and_check(self.seed, self.state.clone()));
        }
        if self.seed.is_multiple_of(BANK_EVERY) {
            let stays_connected = self.script.stays_connected();
            sim.client("bank", trade_and_check(self.seed, stays_connected, self.state.clone()));
        }
        if self.script.readers {
            sim.client("readers", read_and_check(self.script.clone(), self.state.clone()));
        }
        if self.script.nearly_full {
            sim.client("ballast", fill_and_check(self.script.clone(), self.state.clone()));
        }
        if self.script.many_deletions {
            sim.client("deleter", delete_and_check(self.seed, self.state.clone()));
        }
    }

    /// Checks the invariants, and returns the next phase.
    fn inspect(
        &mut self,
        sim: &mut Sim<'_>,
        now: u64,
        phase: Phase,
        coming: &mut impl Iterator<Item = Episode>,
    ) -> Phase {
        if self.script.stays_connected() {
            let primary: usize =
                locked(&self.state).running.values().map(|it| it.primary_slots().len()).sum();
            assert!(primary <= usize::from(SLOTS), "after {now} ms there are {primary} primaries");
        }
        check_contents(&locked(&self.state).running, changing_slots());
        self.check_deleted_keys();
        let gaps: usize = locked(&self.state).running.values().map(|it| it.gaps()).sum();
        assert_eq!(gaps, 0, "after {now} ms a replica lacks a write, and the gap is not tracked");
        match phase {
            Phase::Settling { since, calm } => match self.unsettled(now, since) {
                Some(_) => Phase::Settling { since, calm: 0 },
                None if calm + 1 < CALM_INSPECTIONS => Phase::Settling { since, calm: calm + 1 },
                None => self.settled(now, since, coming.next()),
            },
            Phase::Quiet { until, episode } if now >= until => {
                locked(&self.state).is_flush_due = false;
                let faults =
                    episode.faults.into_iter().map(|it| (it, FaultProgress::Pending)).collect();
                Phase::Faulty { began: now, faults }
            }
            Phase::Faulty { began, faults } => self.advance_faults(sim, now, began, faults),
            Phase::Checking if locked(&self.state).finished_clients == CLIENTS => {
                Phase::Ending { since: now }
            }
            Phase::Ending { since } => {
                if self.unsettled(now, since).is_none()
                    && self.differing.is_empty()
                    && self.are_verdicts_true(now, since)
                {
                    locked(&self.state).over = true;
                }
                phase
            }
            Phase::Quiet { .. } | Phase::Checking => phase,
        }
    }

    /// Returns whether every node's verdict is true. Panics after [`SETTLING_MAX`].
    fn are_verdicts_true(&self, now: u64, since: u64) -> bool {
        let state = locked(&self.state);
        let offsets: Vec<_> = state.wanted.iter().map(|it| state.host_offsets[*it]).collect();
        let is_true = |verdict| verdicts::is_true(verdict, &self.script, &offsets);
        let are_true = state.wanted.iter().all(|it| state.verdicts.get(it).is_some_and(is_true));
        let events =
            state.history.iter().filter(|(_, it)| it.starts_with("Fault") || it == "settled");
        assert!(
            are_true || now < since + millis(SETTLING_MAX),
            "seed {}: a verdict is false after {now} ms\n{}\n{:?}\nevents since {EPOCH:?}: {:?}",
            self.seed,
            verdicts::describe(&state.verdicts, &state.running),
            self.script,
            events.collect::<Vec<_>>()
        );
        are_true
    }

    /// Checks that no in-sync copy has a deleted key, if the only faults are graceful stops. With
    /// other faults, a copy may not know yet that it has missed a deletion.
    fn check_deleted_keys(&self) {
        if self.script.faults().all(|fault| fault.kind == Kind::Stop) {
            let state = &mut *locked(&self.state);
            state.running.values().for_each(|node| deletions::check_copies(node, &state.deleted));
            state.deleted.extend(state.newly_deleted.drain(..));
        }
    }

    /// Starts, advances and ends the faults of an episode.
    fn advance_faults(
        &self,
        sim: &mut Sim<'_>,
        now: u64,
        began: u64,
        mut faults: Vec<(Fault, FaultProgress)>,
    ) -> Phase {
        for (fault, progress) in &mut faults {
            let begins = began + fault.after;
            match progress {
                FaultProgress::Pending if now >= begins => {
                    self.record_event(now, format!("{fault:?} begins"));
                    self.begin(fault);
                    fault.begin(sim, &self.names);
                    *progress = FaultProgress::Active;
                }
                FaultProgress::Active if now >= begins + fault.lasts && self.may_end(fault) => {
                    self.record_event(now, format!("{fault:?} ends"));
                    self.end(fault);
                    fault.end(sim, &self.names);
                    *progress = FaultProgress::Over;
                }
                FaultProgress::Active => fault.advance(sim, &self.names, now - begins),
                FaultProgress::Pending | FaultProgress::Over => {}
            }
        }
        if faults.iter().all(|(_, progress)| *progress == FaultProgress::Over) {
            return Phase::Settling { since: now, calm: 0 };
        }
        Phase::Faulty { began, faults }
    }

    /// Returns whether a fault may end now. The end of a fault that stops a node kills the process
    /// if it is still running. So a `Kind::Stop` lasts until the node has stopped, and so does a
    /// `Kind::Restart` if each slot has only one copy.
    fn may_end(&self, fault: &Fault) -> bool {
        let awaits_stop =
            fault.kind == Kind::Stop || self.script.copies == 1 && fault.kind == Kind::Restart;
        !awaits_stop || locked(&self.state).stopped.contains(&fault.node)
    }

    /// Applies the fault's effect on the node itself.
    fn begin(&self, fault: &Fault) {
        let mut state = locked(&self.state);
        match fault.kind {
            Kind::Crash => {
                drop(state);
                self.retire(fault.node);
            }
            Kind::Burn => {
                state.storages.remove(&fault.node);
                drop(state);
                self.retire(fault.node);
            }
            Kind::Restart | Kind::Stop => {
                state.stopped.remove(&fault.node);
                state.controls[&fault.node].stop.notify_one();
            }
            Kind::Join => {
                state.wanted.insert(fault.node);
            }
            Kind::Leave => {
                state.wanted.remove(&fault.node);
                state.controls[&fault.node].leave.notify_one();
            }
            Kind::Skew => {
                let ahead = fault.lasts.is_multiple_of(2);
                state.set_skew(fault.node, if ahead { SKEW_MILLIS } else { -SKEW_MILLIS });
            }
            Kind::Cut
            | Kind::Split
            | Kind::Halves { .. }
            | Kind::Flap
            | Kind::OneWay { .. }
            | Kind::BrokenLink { .. }
            | Kind::Stall
            | Kind::Lag
            | Kind::Crawl
            | Kind::Noise
            | Kind::Narrow => {}
        }
    }

    fn end(&self, fault: &Fault) {
        match fault.kind {
            Kind::Restart | Kind::Stop => self.retire(fault.node),
            Kind::Stall => {
                let state = locked(&self.state);
                state.controls[&fault.node].clock.skip(Duration::from_millis(fault.lasts));
            }
            Kind::Skew => {
                locked(&self.state).set_skew(fault.node, 0);
            }
            Kind::Crash
            | Kind::Burn
            | Kind::Cut
            | Kind::Split
            | Kind::Halves { .. }
            | Kind::Flap
            | Kind::OneWay { .. }
            | Kind::BrokenLink { .. }
            | Kind::Lag
            | Kind::Crawl
            | Kind::Noise
            | Kind::Narrow
            | Kind::Join
            | Kind::Leave => {}
        }
    }

    /// Returns the reason why the world has not settled, if any. Panics after [`SETTLING_MAX`].
    ///
    /// Copies count as unequal only if they differ exactly as at the last inspection. Other
    /// differences may be writes in flight.
    fn unsettled(&mut self, now: u64, since: u64) -> Option<String> {
        let state = locked(&self.state);
        let copies = usize::from(self.script.copies);
        let unsettled_roles = unsettled_roles(&state.wanted, &state.running).or_else(|| {
            // The ballast leaves no room for the extra copies from forming the cluster.
            let held = || state.running.values().map(|node| node.own_held()).sum::<usize>();
            (self.script.nearly_full && since == 0 && held() > copies * usize::from(SLOTS))
                .then(|| "former replicas keep their copies".to_owned())
        });
        // Comparing all slots is expensive, so wait until the roles have settled.
        let differing = match unsettled_roles {
            Some(_) => DifferingSlots::new(),
            None => differing_slots(&state.running, copies),
        };
        let stuck: Vec<u16> = differing
            .iter()
            .filter(|(slot, copies)| self.differing.get(slot) == Some(copies))
            .map(|(slot, _)| *slot)
            .collect();
        self.differing = differing;
        if now >= since + millis(SETTLING_MAX) / 2 {
            schedule_sweeps(&state.running, &stuck);
        }
        let why = unsettled_roles.or_else(|| {
            (!stuck.is_empty())
                .then(|| format!("copies differ in slots {:?}", &stuck[..stuck.len().min(9)]))
        })?;
        if now >= since + millis(SETTLING_MAX) {
            let copies_of = |slot: &u16| format!("\n  slot {slot}: {:?}", self.differing.get(slot));
            let copied: String = stuck.iter().take(3).map(copies_of).collect();
            let entries = describe_missing_entries(&state.running, &stuck, copies);
            let slots = describe_unsettled_slots(&state.running) + &copied + &entries;
            panic!("not settled {SETTLING_MAX:?} after {since} ms: {why}{slots}");
        }
        Some(why)
    }

    fn settled(&mut self, now: u64, since: u64, next: Option<Episode>) -> Phase {
        self.record_event(now, "settled".to_owned());
        locked(&self.state).is_flush_due = true;
        self.slowest = self.slowest.max(Duration::from_millis(now - since));
        if let Some(episode) = next {
            return Phase::Quiet { until: now + episode.quiet, episode };
        }
        locked(&self.state).checking = true;
        Phase::Checking
    }

    fn record_event(&self, now: u64, event: String) {
        tracing::info!("{now} ms: {event}");
        locked(&self.state).history.push((now, event));
    }

    fn retire(&self, node: usize) {
        retire(&mut locked(&self.state), node);
    }

    fn finish(self) -> Outcome {
        check_contents(&locked(&self.state).running, Slot::all());
        let nodes: Vec<usize> = locked(&self.state).running.keys().copied().collect();
        for node in nodes {
            self.retire(node);
        }
        let mut state = locked(&self.state);
        assert_eq!(state.finished_clients, CLIENTS, "every client finished its checks");
        Outcome {
            seed: self.seed,
            counts: state.counts,
            slowest: self.slowest,
            taken_over: state.taken_over,
            synced: state.synced,
            paths: state.paths,
            fences: state.fences,
            history: std::mem::take(&mut state.history),
            faults: self.script.faults().copied().collect(),
        }
    }
}

/// Removes a node from the running ones, and adds its counters to the totals.
fn retire(state: &mut WorldState, node: usize) {
    if let Some(shared) = state.running.remove(&node) {
        state.taken_over += shared.tallies().taken_over;
        state.synced += shared.tallies().synced;
        state.evicted += shared.counts().evicted;
        state.fences += shared.tallies().fences;
    }
}

pub(crate) fn name(node: usize) -> String {
    format!("n{node}")
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).expect("a simulation is short")
}

/// Returns the reason why the roles have not settled, if any. All nodes must be running and agree
/// on one placement. Each slot must have one primary, and every copy of its replica set must be in
/// sync.
pub(crate) fn unsettled_roles(
    wanted: &BTreeSet<usize>,
    running: &BTreeMap<usize, Arc<ClusterState>>,
) -> Option<String> {
    if !running.keys().eq(wanted) {
        return Some(format!("nodes {:?} run, not {wanted:?}", running.keys()));
    }
    let views: Vec<_> = running.values().map(|node| node.view()).collect();
    let first = views.first()?.placement.id();
    if views.iter().any(|view| view.placement.id() != first) {
        return Some("there are several placements".to_owned());
    }
    if views.iter().any(|view| view.placement.members().len() != wanted.len()) {
        return Some("not every node is on the ring".to_owned());
    }
    let counts: Vec<_> = running.values().map(|node| node.slot_counts()).collect();
    let primary: usize = counts.iter().map(|counts| counts.primary).sum();
    let out_of_sync: usize = counts.iter().map(|counts| counts.out_of_sync).sum();
    if primary != usize::from(SLOTS) || out_of_sync > 0 {
        return Some(format!("there are {primary} primaries, {out_of_sync} copies out of sync"));
    }
    None
}

/// Describes a few slots that have no primary, several primaries, or a copy out of sync.
fn describe_unsettled_slots(running: &BTreeMap<usize, Arc<ClusterState>>) -> String {
    let mut states: BTreeMap<u16, Vec<(usize, SlotFacts)>> = BTreeMap::new();
    for (node, shared) in running {
        for report in shared.slot_facts(Slot::all()) {
            states.entry(report.slot.get()).or_default().push((*node, report));
        }
    }
    states.retain(|_, copies| {
        copies.iter().filter(|(_, copy)| copy.primary).count() != 1
            || copies.iter().any(|(_, copy)| copy.place.is_some() && !copy.in_sync)
    });
    let mut lines = Vec::new();
    for (slot, copies) in states.iter().take(4) {
        lines.push(format!("\n  slot {slot}:"));
        for (node, SlotFacts { place, primary, in_sync, keys, .. }) in copies {
            let facts = format!("place {place:?} primary {primary} in_sync {in_sync} keys {keys}");
            lines.push(format!(" n{node} {{{facts}}}"));
        }
    }
    lines.concat()
}

/// Panics if two copies of a value have the same version but different contents.
fn check_contents(running: &BTreeMap<usize, Arc<ClusterState>>, slots: impl Iterator<Item = Slot>) {
    for slot in slots {
        for (node, shared) in running {
            for (other, theirs) in running.range(..node) {
                let theirs = theirs.store().lock(slot);
                shared.store().lock(slot).scan(slot, 0, usize::MAX, &mut |_, entry| {
                    let own = entry.record();
                    let same = theirs.find(slot, own.key).filter(|it| it.version() == own.version);
                    let key = own.key.escape_ascii();
                    assert!(
                        same.is_none_or(|it| it.body() == own.body),
                        "{key} differs at n{other} and n{node}"
                    );
                });
            }
        }
    }
}

/// Returns the slots of the values whose writes are replicated as changes rather than as full
/// values.
fn changing_slots() -> impl Iterator<Item = Slot> {
    let logs = (0..history::LOG_TAGS).map(|tag| tag.to_string());
    let keys =
        logs.chain((0..workers::QUEUES).map(workers::queue)).chain([members::SET.to_owned()]);
    keys.map(|key| slot_of(key.as_bytes()))
}

/// Makes the nodes scan these slots for expired values. Digests include such values, and each copy
/// may keep a few for as long as the others in their page live.
fn schedule_sweeps(running: &BTreeMap<usize, Arc<ClusterState>>, slots: &[u16]) {
    for slot in slots.iter().copied().filter_map(Slot::new) {
        for node in running.values() {
            let mut shard = node.store().lock(slot);
            let mut expiring = Vec::new();
            shard.scan(slot, 0, usize::MAX, &mut |hash, entry| {
                expiring.extend(entry.expires_at().map(|expiry| (expiry, hash)));
            });
            // The sweep accepts a limited number, so the earliest go first.
            expiring.sort_unstable();
            shard.sweep_soon(slot, expiring.into_iter().map(|(_, hash)| hash));
        }
    }
}

/// Describes the entries of differing slots that some copies lack.
fn describe_missing_entries(
    running: &BTreeMap<usize, Arc<ClusterState>>,
    slots: &[u16],
    wanted: usize,
) -> String {
    let mut lines = Vec::new();
    for slot in slots.iter().take(2).copied().filter_map(Slot::new) {
        let mut copies: BTreeMap<String, Vec<usize>> = BTreeMap::new();
        for (node, shared) in running {
            shared.store().lock(slot).scan(slot, 0, usize::MAX, &mut |_, entry| {
                copies.entry(format!("{:?}", entry.record())).or_default().push(*node);
            });
        }
        copies.retain(|_, nodes| nodes.len() < wanted);
        lines.extend(copies.iter().map(|(entry, nodes)| format!("\n  n{nodes:?} {entry}")));
    }
    lines.concat()
}

/// Returns the slots that are not consistent. A slot is consistent if its replica set has exactly
/// `wanted` copies, all equal, of which exactly one is the primary.
fn differing_slots(running: &BTreeMap<usize, Arc<ClusterState>>, wanted: usize) -> DifferingSlots {
    let mut by_slot = vec![Vec::with_capacity(wanted); usize::from(SLOTS)];
    for node in running.values() {
        for report in node.slot_facts(Slot::all()).iter().filter(|it| it.place.is_some()) {
            let copy = SlotCopy {
                digest: report.digest,
                keys: report.keys,
                term: report.term,
                is_primary: report.primary,
            };
            by_slot[report.slot.index()].push(copy);
        }
    }
    let copies = (0..).zip(by_slot);
    let differing = copies.filter(|(_, copies)| {
        let primary = copies.iter().filter(|copy| copy.is_primary).count();
        let content = |copy: &SlotCopy| (copy.digest, copy.keys, copy.term);
        let equal = copies.iter().all(|copy| content(copy) == content(&copies[0]));
        copies.len() != wanted || primary != 1 || !equal
    });
    differing.collect()
}

/// Runs a node from its start until it stops, leaves or crashes.
async fn run_node(
    node: usize,
    seed: u64,
    script: Script,
    state: SharedWorldState,
) -> Result<(), Box<dyn std::error::Error>> {
    if !locked(&state).wanted.contains(&node) {
        return Ok(());
    }
    let storage = locked(&state).storages.entry(node).or_default().clone();
    let elapsed = millis(turmoil::sim_elapsed().unwrap_or_default());
    let offset = locked(&state).host_offsets[node];
    let clock = Arc::new(SimulatedClock::new(EPOCH.saturating_add(elapsed + offset)));
    clock.set_skew(locked(&state).skews.get(&node).copied().unwrap_or(0));
    storage.set_stall(if script.slow_disks { SLOW_DISK_DELAY } else { Duration::ZERO });
    let stop = Arc::new(Notify::new());
    let leave = Arc::new(Notify::new());
    let node_controls = NodeControls {
        clock: Arc::clone(&clock),
        stop: Arc::clone(&stop),
        leave: Arc::clone(&leave),
    };
    let seams = Seams {
        net: Net::Simulated,
        clock,
        rng: Randomness::from_seed(seed ^ elapsed.rotate_left(32)),
        storage: Arc::new(storage),
        protocols: Protocols::OWN,
    };
    let handle = Node::start_in(config(node, &script), seams).await?;
    let shared = Arc::clone(handle.cluster());
    locked(&state).running.insert(node, shared);
    locked(&state).controls.insert(node, node_controls);
    let reads = Arc::clone(&locked(&state).reads);
    let shared = Arc::clone(handle.cluster());
    tokio::select! {
        biased;
        () = reads.check_leases(&shared), if script.readers => {}
        () = watch_metrics(|| handle.metrics(), &state) => {}
        () = watch_verdict(node, || handle.status().verdict, &state) => {}
        () = stop.notified() => {
            handle.shutdown().await;
            locked(&state).stopped.insert(node);
            retire(&mut locked(&state), node);
        }
        () = leave.notified() => {
            let _alone_held = handle.leave().await;
            retire(&mut locked(&state), node);
        }
    }
    Ok(())
}

/// Records a node's verdict once the clients have finished. Never returns.
async fn watch_verdict(node: usize, verdict: impl Fn() -> Verdict, state: &SharedWorldState) {
    while !locked(state).over {
        tokio::time::sleep(Duration::from_millis(2 * INSPECTION_MILLIS)).await;
        if locked(state).finished_clients == CLIENTS {
            let latest = verdict();
            locked(state).verdicts.insert(node, latest);
        }
    }
    std::future::pending::<()>().await;
}

/// The paths that only the metrics show, because clients see the same results without them.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct PathsTaken {
    /// Whether a forwarded transaction has committed.
    pub(crate) has_forwarded: bool,
    /// Whether a replica has restored an abridged batch.
    pub(crate) has_abridged: bool,
}

/// Reads a node's metrics until a transaction was forwarded and a batch abridged. Never returns.
async fn watch_metrics(metrics: impl Fn() -> String, state: &SharedWorldState) {
    let has_both = |paths: PathsTaken| paths.has_forwarded && paths.has_abridged;
    while !has_both(locked(state).paths) {
        tokio::time::sleep(Duration::from_secs(10)).await;
        let text = metrics();
        let counts =
            |series| text.lines().filter_map(|it| it.strip_prefix(series)).any(|it| it != "0");
        let mut state = locked(state);
        state.paths.has_forwarded |=
            counts("chickadee_transactions_forwarded_total{result=\"committed\"} ");
        state.paths.has_abridged |=
            counts("chickadee_abridged_batches_total{result=\"restored\"} ");
    }
    std::future::pending::<()>().await;
}

fn config(node: usize, script: &Script) -> Config {
    let mut config = default_config(node);
    config.cluster.acks = if script.quorum { Acks::Quorum } else { Acks::All };
    config.cluster.replicas = script.copies;
    config.client.databases = chickadee_base::types::Db::MAX_COUNT;
    config.cluster.acks_shortfall =
        if script.strict { AcksShortfall::Error } else { AcksShortfall::Accept };
    if script.short_grace {
        config.cluster.ring_grace = Duration::from_secs(2);
    }
    if script.forgetful {
        config.cluster.tombstone_grace = SHORT_TOMBSTONE_GRACE;
    }
    if script.many_deletions {
        config.memory.limit = deletions::MEMORY_LIMIT;
    }
    if script.nearly_full {
        ballast::configure(&mut config, ballast::WORLD_LIMIT);
    }
    if script.saving {
        config.snapshot.interval = SNAPSHOT_INTERVAL;
    }
    if script.lopsided {
        config.node.zone = if node.is_multiple_of(2) { "east" } else { "west" }.parse().ok();
        config.node.weight = if node == 1 { HEAVY } else { Weight::default() };
    }
    config
}

/// Returns the default settings, with the addresses and seeds of a simulated node.
pub(crate) fn default_config(node: usize) -> Config {
    let own: IpAddr = turmoil::lookup(name(node));
    let any = |port| SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), port);
    let at = |port| Some(SocketAddr::new(own, port));
    let name_of_node = name(node).parse().expect("a valid name");
    let mut config = Config::on_loopback(name_of_node, std::path::PathBuf::new());
    config.cluster.join =
        (0..INITIAL_NODES).map(|seed| format!("{}:{PEER_PORT}", name(seed))).collect();
    config.gossip.listen = any(GOSSIP_PORT);
    config.gossip.advertise = at(GOSSIP_PORT);
    config.peer.listen = any(PEER_PORT);
    config.peer.advertise = at(PEER_PORT);
    config.client.listen = vec![any(CLIENT_PORT)];
    config.client.cluster_listen = vec![any(CLUSTER_PORT)];
    config.client.advertise = at(CLIENT_PORT);
    config.client.cluster_advertise = at(CLUSTER_PORT);
    config
}

/// Writes until the checks begin, then reads all of the client's keys through each node.
async fn write_and_check(
    mut client_history: History,
    one_coordinator: bool,
    seed: u64,
    state: SharedWorldState,
) -> Result<(), Box<dyn std::error::Error>> {
    let client = client_history.client;
    let address = |node| SocketAddr::new(turmoil::lookup(name(node)), CLIENT_PORT);
    let mut rng = StdRng::seed_from_u64(seed);
    let mut addresses: Vec<_> = (0..NODES).map(address).collect();
    if one_coordinator {
        // The first event is that the world has settled. Until then, connections fail.
        while locked(&state).history.is_empty() {
            tokio::time::sleep(Duration::from_millis(INSPECTION_MILLIS)).await;
        }
    } else {
        addresses.rotate_left(client % INITIAL_NODES);
    }
    let mut own = Client::new(addresses);
    let mut pipelines = Pipelines::new(client, seed);
    while !locked(&state).checking {
        if !client_history.only_pairs {
            pipelines.send_one(&mut own).await;
        }
        let operation = client_history.next_operation(&mut rng, &mut locked(&state).claims);
        let reply = client_history.send(&operation, &mut own).await;
        operation.check(&reply);
        let outcome = CommandOutcome::from_reply(&reply);
        let now = millis(turmoil::sim_elapsed().unwrap_or_default());
        locked(&state).history.push((now, format!("{operation:?}: {outcome:?}")));
        tracing::debug!(?operation, ?outcome, "client");
        client_history.record(&operation, outcome);
        locked(&state).claims.record(&operation, outcome);
        tokio::time::sleep(Duration::from_millis(rng.random_range(1..25))).await;
    }
    tokio::time::sleep(IN_FLIGHT_MAX).await;
    let nodes = locked(&state).wanted.clone();
    for node in nodes {
        let mut client = Client::new(vec![address(node)]);
        let found = look_up(&mut client, &client_history.keys()).await?;
        for (key, value) in &found {
            client_history.check(key, value.as_deref());
        }
        History::check_pairs(&found);
        let claims = locked(&state).claims.keys();
        let found = look_up(&mut client, &claims).await?;
        for (key, value) in &found {
            locked(&state).claims.check(key, value.as_deref());
        }
    }
    let mut state = locked(&state);
    state.finished_clients += 1;
    state.counts.add(client_history.counts);
    Ok(())
}

/// Runs the caching client until the checks begin, then checks its cache.
async fn cache_and_check(
    seed: u64,
    state: SharedWorldState,
) -> Result<(), Box<dyn std::error::Error>> {
    let address = |node| SocketAddr::new(turmoil::lookup(name(node)), CLIENT_PORT);
    let mut caching_client = CachingClient::new(seed, (0..INITIAL_NODES).map(address).collect());
    while !locked(&state).checking {
        caching_client.step().await;
    }
    let node = locked(&state).wanted.iter().next().copied().expect("a node is left");
    caching_client.check(address(node)).await;
    Ok(())
}

/// Runs the workloads on queues, the large set and blocked clients, each with its final check.
async fn work_and_check(
    seed: u64,
    state: SharedWorldState,
) -> Result<(), Box<dyn std::error::Error>> {
    let address = |node| SocketAddr::new(turmoil::lookup(name(node)), CLIENT_PORT);
    let nodes = || (0..INITIAL_NODES).map(address).collect();
    let over = || locked(&state).checking;
    let settled = || settled_node(&state);
    tokio::join!(
        work(seed, nodes(), over, settled()),
        members::change(nodes(), over, settled()),
        sleepers::wait(nodes(), settled()),
        super::pollers::poll(nodes(), over),
    );
    Ok(())
}

/// Checks the read rule until the final checks begin.
async fn read_and_check(
    script: Script,
    state: SharedWorldState,
) -> Result<(), Box<dyn std::error::Error>> {
    let address = |node| SocketAddr::new(turmoil::lookup(name(node)), CLIENT_PORT);
    let reads = Arc::clone(&locked(&state).reads);
    reads.run(&script, (0..INITIAL_NODES).map(address).collect(), || locked(&state).checking).await;
    Ok(())
}

/// Sends pipelines until the final checks begin, and then checks the order rule.
async fn pipeline_and_check(
    seed: u64,
    script: Script,
    state: SharedWorldState,
) -> Result<(), Box<dyn std::error::Error>> {
    while !locked(&state).history.iter().any(|(_, event)| event == "settled") {
        tokio::time::sleep(Duration::from_millis(INSPECTION_MILLIS)).await;
    }
    let address = |node| SocketAddr::new(turmoil::lookup(name(node)), CLIENT_PORT);
    let nodes: Vec<_> = (0..INITIAL_NODES).map(address).collect();
    super::order::run(seed, &script, &nodes, || locked(&state).checking).await;
    if script.only_pipelines {
        // There are no writers to wait for.
        locked(&state).finished_clients = CLIENTS;
    }
    Ok(())
}

/// Sets and deletes keys until the checks begin, then checks which of them exist.
async fn delete_and_check(
    seed: u64,
    state: SharedWorldState,
) -> Result<(), Box<dyn std::error::Error>> {
    let address = |node| SocketAddr::new(turmoil::lookup(name(node)), CLIENT_PORT);
    let nodes = (0..INITIAL_NODES).map(address).collect();
    let over = || locked(&state).checking;
    let on_deleted = |key: &str| locked(&state).newly_deleted.push(key.to_owned());
    deletions::churn(seed, nodes, over, on_deleted, settled_node(&state)).await;
    Ok(())
}

/// Fills the cluster once it has formed. In the end, only a necessary eviction excuses a miss.
async fn fill_and_check(
    script: Script,
    state: SharedWorldState,
) -> Result<(), Box<dyn std::error::Error>> {
    while !locked(&state).history.iter().any(|(_, event)| event == "settled") {
        tokio::time::sleep(Duration::from_millis(INSPECTION_MILLIS)).await;
    }
    let keys = ballast::keys(&locked(&state).running[&0], 80);
    let first = SocketAddr::new(turmoil::lookup(name(0)), CLIENT_PORT);
    let missing = ballast::count_missing(&keys, first, settled_node(&state)).await;
    let state = locked(&state);
    let evicted = state.evicted + state.running.values().map(|it| it.counts().evicted).sum::<u64>();
    tracing::info!(keys = keys.len(), missing, evicted, "ballast checked");
    assert!(
        missing == 0 || evicted > 0 && ballast::may_overflow(&script),
        "{missing} keys of the ballast are missing after {evicted} evictions: {script:?}"
    );
    Ok(())
}

/// Writes expiring keys until the checks begin, then checks that they are gone.
async fn expire_and_check(
    seed: u64,
    state: SharedWorldState,
) -> Result<(), Box<dyn std::error::Error>> {
    let address = |node| SocketAddr::new(turmoil::lookup(name(node)), CLIENT_PORT);
    let nodes = (0..INITIAL_NODES).map(address).collect();
    expiry::churn(seed, nodes, || locked(&state).checking, settled_node(&state)).await;
    Ok(())
}

/// Writes to several databases until the checks begin, then checks that they are apart.
async fn separate_and_check(seed: u64, state: SharedWorldState) {
    if !locked(&state).has_databases {
        return;
    }
    let address = |node| SocketAddr::new(turmoil::lookup(name(node)), CLIENT_PORT);
    let nodes = (0..INITIAL_NODES).map(address).collect();
    let over = || locked(&state).checking;
    let take_calm = || std::mem::take(&mut locked(&state).is_flush_due);
    databases::keep_apart(seed, nodes, over, take_calm, settled_node(&state)).await;
}

/// Changes users until the checks begin, then checks them at every node. With slow disks, no change
/// would be acknowledged.
async fn lease_and_check(seed: u64, has_slow_disks: bool, state: SharedWorldState) {
    if has_slow_disks {
        return;
    }
    let address = |node| SocketAddr::new(turmoil::lookup(name(node)), CLIENT_PORT);
    let nodes = (0..INITIAL_NODES).map(address).collect();
    let settled = async {
        settled_node(&state).await;
        locked(&state).wanted.iter().copied().map(address).collect()
    };
    super::users::churn(seed, nodes, || locked(&state).checking, settled).await;
}

/// Runs transactions until the checks begin, then checks their results and that no lock remains.
async fn trade_and_check(
    seed: u64,
    stays_connected: bool,
    state: SharedWorldState,
) -> Result<(), Box<dyn std::error::Error>> {
    let address = |node| SocketAddr::new(turmoil::lookup(name(node)), CLIENT_PORT);
    let nodes = (0..INITIAL_NODES).map(address).collect();
    let over = || locked(&state).checking;
    bank::trade(seed, nodes, stays_connected, over, settled_node(&state)).await;
    let is_guarded = |node: &Arc<ClusterState>| {
        !node.store().slots_where(chickadee_store::SlotHeader::is_guarded).is_empty()
    };
    for _ in 0..IN_FLIGHT_MAX.as_millis() / u128::from(INSPECTION_MILLIS) {
        if !locked(&state).running.values().any(is_guarded) {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(INSPECTION_MILLIS)).await;
    }
    panic!("a lock or an intent remains");
}

/// Waits until the world has settled and no command is in flight. Returns the address of a node.
async fn settled_node(state: &SharedWorldState) -> SocketAddr {
    while !locked(state).checking {
        tokio::time::sleep(Duration::from_millis(INSPECTION_MILLIS)).await;
    }
    tokio::time::sleep(IN_FLIGHT_MAX).await;
    let node = locked(state).wanted.iter().next().copied().expect("a node is left");
    SocketAddr::new(turmoil::lookup(name(node)), CLIENT_PORT)
}

/// The pipelining workload of a client.
struct Pipelines {
    rng: StdRng,
    client: usize,
    /// A number that is part of every key name. It is raised when a connection is lost, since
    /// commands sent over that connection may still change the old keys.
    names: usize,
    model: Model,
    steps: usize,
}

impl Pipelines {
    fn new(client: usize, seed: u64) -> Self {
        let rng = StdRng::seed_from_u64(!seed);
        Self { rng, client, names: 0, model: Model::new(format!("p{client}.0")), steps: 0 }
    }

    /// Occasionally sends a pipeline, and checks that its commands ran in order.
    async fn send_one(&mut self, client: &mut Client) {
        if !self.rng.random_ratio(1, 6) {
            return;
        }
        let count = self.rng.random_range(2..10);
        let steps: Vec<Step> = (self.steps..self.steps + count)
            .map(|number| Step::draw(&mut self.rng, PIPELINE_KEYS, number, 0))
            .collect();
        self.steps += count;
        self.model.forget();
        let requests: Vec<_> = steps.iter().map(|step| self.model.request(step)).collect();
        let expected = steps.iter().map(Step::replies).sum();
        let replies = client.pipeline(&requests.concat(), expected).await;
        let mut at = 0;
        for step in &steps {
            at += step.replies();
            if let Err(wrong) = self.model.check(step, replies.get(at - 1)) {
                panic!("commands out of order: {wrong}\n  in {steps:?}\n  {replies:?}");
            }
        }
        if replies.len() < expected {
            self.names += 1;
            self.model = Model::new(format!("p{}.{}", self.client, self.names));
        }
    }
}

async fn look_up(
    client: &mut Client,
    keys: &[String],
) -> Result<Vec<(String, Option<String>)>, std::io::Error> {
    let mut all = Vec::new();
    for keys in keys.chunks(KEYS_PER_MGET) {
        let mut args = vec!["MGET"];
        args.extend(keys.iter().map(String::as_str));
        let Reply::Array(found) = client.run(&args).await? else { panic!("MGET returns an array") };
        for (key, value) in keys.iter().zip(found) {
            let value = match value {
                Reply::Bulk(value) => Some(String::from_utf8_lossy(&value).into_owned()),
                Reply::Null => None,
                other => panic!("{key} is {other:?}"),
            };
            all.push((key.clone(), value));
        }
    }
    Ok(all)
}
