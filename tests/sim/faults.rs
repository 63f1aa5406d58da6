//! The faults of a world (one simulated run of a cluster and its clients), drawn from its seed.

use std::collections::BTreeSet;
use std::net::IpAddr;

use chickadee_system::runtime::net::simulated::{Fate, set_hook};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};
use turmoil::Sim;

/// The number of nodes at the start.
pub(crate) const INITIAL_NODES: usize = 3;
/// The number of nodes, including the one that may join.
pub(crate) const NODES: usize = INITIAL_NODES + 1;
/// The number of nodes in a world with a [`Kind::Split`].
const SPLIT_NODES: usize = 5;
/// The capacity of a throttled link per 50 ms: 400 KB/s.
const THROTTLED_BYTES: usize = 20_000;

/// A fault that affects one node for a period.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fault {
    /// The kind of fault.
    pub(crate) kind: Kind,
    /// The affected node.
    pub(crate) node: usize,
    /// The start, in simulated milliseconds after the start of its episode.
    pub(crate) after: u64,
    /// The duration, in simulated milliseconds.
    pub(crate) lasts: u64,
}

/// The kind of a [`Fault`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Kind {
    /// The node crashes, and restarts with its node file and its last snapshot file, if any.
    Crash,
    /// The node crashes, and restarts with an empty data folder: a new node with the same name and
    /// address.
    Burn,
    /// The node is asked to stop, killed if it takes too long, and restarted, as by a service
    /// manager.
    Restart,
    /// Like `Restart`, but the node is never killed while it stops.
    Stop,
    /// The node is partitioned from the others. Clients still reach it.
    Cut,
    /// The node and the last of five are partitioned from the other three.
    Split,
    /// An even number of nodes is partitioned into halves.
    Halves {
        /// Whether the halves are the zones, rather than the older and the younger nodes.
        by_zone: bool,
    },
    /// The node is partitioned and reconnected in alternate seconds.
    Flap,
    /// The node is partitioned from the others in one direction.
    OneWay {
        /// Whether its outgoing traffic is dropped, rather than its incoming traffic.
        mute: bool,
    },
    /// The link between the node and the one after it is cut.
    BrokenLink {
        /// Whether only the node's outgoing traffic is dropped.
        one_way: bool,
    },
    /// The process is suspended. Its traffic is held, then delivered at once, and its clock jumps
    /// forward.
    Stall,
    /// Traffic between the node and its peers is held for 200 ms in every 500 ms.
    Lag,
    /// Like `Lag`, but for 800 ms in every second, which exceeds the timeouts of rounds and pings.
    Crawl,
    /// Datagrams of all nodes are dropped and duplicated at random.
    Noise,
    /// The link to the node is throttled, and stays so after the fault ends. Never drawn at random:
    /// only the fixed scripts in `stories` use this.
    Narrow,
    /// The wall clock of the node's host is off by an hour, then corrected.
    Skew,
    /// The node joins.
    Join,
    /// The node leaves permanently.
    Leave,
}

impl Kind {
    /// Returns whether all running nodes stay connected to each other during this fault.
    const fn stays_connected(self) -> bool {
        matches!(
            self,
            Self::Crash
                | Self::Burn
                | Self::Restart
                | Self::Stop
                | Self::Join
                | Self::Leave
                | Self::Skew
        )
    }
}

/// A group of overlapping faults, which starts after the world has settled.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Episode {
    /// The fault-free milliseconds before the episode.
    pub(crate) quiet: u64,
    /// The faults.
    pub(crate) faults: Vec<Fault>,
}

/// The settings and faults of a world.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Script {
    /// The number of nodes at the start.
    pub(crate) nodes: usize,
    /// The replication factor. If it is 1, no fault may kill a node.
    pub(crate) copies: u8,
    /// Whether writes that reach too few copies are refused.
    pub(crate) strict: bool,
    /// Whether a majority of the copies is enough to acknowledge a write. With two copies, a
    /// majority is both.
    #[serde(default)]
    pub(crate) quorum: bool,
    /// Whether a dead node is removed from the ring before it returns.
    pub(crate) short_grace: bool,
    /// Whether tombstones expire long before absent nodes return.
    #[serde(default)]
    pub(crate) forgetful: bool,
    /// Whether a client deletes more keys than the nodes can keep tombstones for.
    #[serde(default)]
    pub(crate) many_deletions: bool,
    /// Whether ballast fills most of the memory.
    #[serde(default)]
    pub(crate) nearly_full: bool,
    /// Whether nodes have weights and zones.
    pub(crate) lopsided: bool,
    /// Whether nodes write periodic snapshots, so that they restart with old data after a crash.
    pub(crate) saving: bool,
    /// Whether each disk operation takes over a second.
    #[serde(default)]
    pub(crate) slow_disks: bool,
    /// Whether every write of the clients is an `MSET` of two keys of one slot.
    #[serde(default)]
    pub(crate) only_pairs: bool,
    /// Whether the clients that record a history all connect to the first node.
    #[serde(default)]
    pub(crate) one_coordinator: bool,
    /// Whether clients check the read rule.
    #[serde(default)]
    pub(crate) readers: bool,
    /// Whether the clients of the order rule are the only ones, which saves time.
    #[serde(default)]
    pub(crate) only_pipelines: bool,
    /// The episodes, in order. Each starts after the world has settled.
    pub(crate) troubles: Vec<Episode>,
}

impl Script {
    /// Draws a random script.
    pub(crate) fn draw(rng: &mut StdRng) -> Self {
        let copies = match rng.random_range(0..20) {
            0 | 1 => 1,
            2..5 => 3,
            _ => 2,
        };
        let strict = copies > 1 && rng.random_bool(0.5);
        let mut harshness = [false, strict];
        if rng.random_bool(0.5) {
            harshness.reverse();
        }
        let mut present: BTreeSet<usize> = (0..INITIAL_NODES).collect();
        let kind = |rng: &mut StdRng, harsh| match (copies, harsh) {
            (1, _) => Kind::Restart,
            (_, true) => harsh_kind(rng),
            (_, false) => mild_kind(rng),
        };
        let troubles = harshness.map(|harsh| {
            let kind = kind(rng, harsh);
            Episode::draw(rng, kind, &mut present)
        });
        let troubles = troubles.to_vec();
        let mut script = Self {
            nodes: INITIAL_NODES,
            copies,
            strict,
            short_grace: rng.random_bool(0.5),
            forgetful: false,
            lopsided: rng.random_bool(0.25),
            saving: rng.random_bool(0.3),
            quorum: copies == 3 && rng.random_bool(0.5),
            slow_disks: rng.random_bool(0.2),
            many_deletions: false,
            nearly_full: false,
            readers: false,
            only_pipelines: false,
            only_pairs: false,
            one_coordinator: false,
            troubles,
        };
        // New draws go last, and none is removed, so that each seed keeps its world.
        let stays_strict = rng.random_bool(0.2);
        script.many_deletions = rng.random_bool(0.2);
        script.readers = rng.random_bool(0.4);
        if strict && !stays_strict && rng.random_bool(0.75) {
            script.relying_on_roster(rng)
        } else {
            script
        }
    }

    /// Makes the nodes accept writes with too few copies, so that only the roster protects these.
    /// The outages become longer, or so short that no node is declared dead.
    fn relying_on_roster(mut self, rng: &mut StdRng) -> Self {
        self.strict = false;
        let has_long_outages = rng.random_bool(0.6);
        if self.faults().all(|fault| fault.kind != Kind::Join) && rng.random_bool(0.7) {
            self.nodes = SPLIT_NODES;
        }
        for fault in self
            .troubles
            .iter_mut()
            .flat_map(|episode| &mut episode.faults)
            .filter(|fault| !fault.kind.stays_connected())
        {
            fault.lasts = if has_long_outages { fault.lasts * 3 / 2 } else { fault.lasts / 3 };
            if self.nodes == SPLIT_NODES && rng.random_bool(0.6) {
                fault.kind = Kind::Split;
                // A slot with all its copies in the minority is lost once that is off the ring.
                self.short_grace &= self.copies > 2;
            }
        }
        if self.faults().any(|fault| fault.kind == Kind::Split) && rng.random_bool(0.5) {
            self.split_evenly(rng);
        }
        self
    }

    /// Gives the world an even size, and turns its splits into ties.
    fn split_evenly(&mut self, rng: &mut StdRng) {
        self.nodes = if rng.random_bool(0.75) { 4 } else { 6 };
        let by_zone = rng.random_bool(0.5);
        self.lopsided |= by_zone;
        // Three nodes can have all copies of a slot.
        self.short_grace &= self.nodes == 4;
        for fault in self.troubles.iter_mut().flat_map(|episode| &mut episode.faults) {
            if fault.kind == Kind::Split {
                fault.kind = Kind::Halves { by_zone };
            }
        }
    }

    /// Returns whether a node reaches a majority whenever it runs, and knows who is outside of it.
    pub(crate) fn stays_in_majority(&self, node: usize) -> bool {
        self.faults().all(|fault| match fault.kind {
            Kind::Cut | Kind::Split | Kind::Flap | Kind::OneWay { .. } | Kind::Stall => {
                fault.node != node
            }
            kind => kind.stays_connected(),
        })
    }

    /// Returns the faults of all episodes.
    pub(crate) fn faults(&self) -> impl Iterator<Item = &Fault> {
        self.troubles.iter().flat_map(|trouble| &trouble.faults)
    }

    /// Returns whether all running nodes stay connected, so that the cluster never splits into
    /// sides that each acknowledge writes.
    pub(crate) fn stays_connected(&self) -> bool {
        self.faults().all(|fault| fault.kind.stays_connected())
    }
}

impl Episode {
    fn draw(rng: &mut StdRng, kind: Kind, present: &mut BTreeSet<usize>) -> Self {
        let node = any_of(rng, present);
        let lasts = rng.random_range(300..9_000);
        let mut main = Fault { kind, node, after: 0, lasts };
        let mut faults = Vec::new();
        if rng.random_bool(0.4) {
            let absent = (0..NODES).find(|node| !present.contains(node));
            let (kind, node) = match absent {
                Some(absent) => (Kind::Join, absent),
                None => (Kind::Leave, any_of(rng, &without(present, main.node))),
            };
            main.after = rng.random_range(0..1_500);
            let after = rng.random_range(0..main.after + main.lasts);
            faults.push(Fault { kind, node, after, lasts: 0 });
            if !present.remove(&node) {
                present.insert(node);
            }
        }
        if faults.is_empty() || rng.random_bool(0.7) {
            faults.push(main);
        }
        Self { quiet: rng.random_range(1_000..4_000), faults }
    }
}

fn mild_kind(rng: &mut StdRng) -> Kind {
    if rng.random_bool(0.6) { Kind::Crash } else { Kind::Restart }
}

fn harsh_kind(rng: &mut StdRng) -> Kind {
    match rng.random_range(0..16) {
        0..3 => Kind::Cut,
        3..5 => Kind::OneWay { mute: rng.random_bool(0.5) },
        5..8 => Kind::Stall,
        8..10 => Kind::Lag,
        10 => Kind::Flap,
        11 => Kind::Skew,
        12 => Kind::Crawl,
        13..15 => Kind::BrokenLink { one_way: rng.random_bool(0.5) },
        _ => Kind::Noise,
    }
}

fn any_of(rng: &mut StdRng, nodes: &BTreeSet<usize>) -> usize {
    let chosen = rng.random_range(0..nodes.len());
    nodes.iter().copied().nth(chosen).expect("the index is in range")
}

fn without(nodes: &BTreeSet<usize>, one: usize) -> BTreeSet<usize> {
    nodes.iter().copied().filter(|node| *node != one).collect()
}

/// The host names in the simulation.
pub(crate) struct HostNames {
    /// The hosts of the nodes.
    pub(crate) nodes: Vec<String>,
    /// The hosts of the clients.
    pub(crate) clients: Vec<String>,
}

impl Fault {
    fn others<'n>(&self, names: &'n HostNames) -> impl Iterator<Item = &'n str> {
        let own = self.node;
        let others = names.nodes.iter().enumerate().filter(move |(node, _)| *node != own);
        others.map(|(_, name)| name.as_str())
    }

    /// Returns the pairs of hosts that a [`Kind::Split`] or [`Kind::Halves`] separates.
    fn split_links<'n>(&self, names: &'n HostNames) -> impl Iterator<Item = (&'n str, &'n str)> {
        let count = names.nodes.len();
        let Self { kind, node: own, .. } = *self;
        let is_inside = move |node: usize| match kind {
            Kind::Halves { by_zone: true } => node.is_multiple_of(2),
            Kind::Halves { by_zone: false } => node < count / 2,
            _ => node == own || node == SPLIT_NODES - 1,
        };
        (0..count)
            .flat_map(move |one| (0..count).map(move |other| (one, other)))
            .filter(move |(one, other)| is_inside(*one) && !is_inside(*other))
            .map(move |(one, other)| (names.nodes[one].as_str(), names.nodes[other].as_str()))
    }

    /// Starts the fault's effect on the network and the simulated hosts.
    pub(crate) fn begin(&self, sim: &mut Sim<'_>, names: &HostNames) {
        let own = names.nodes[self.node].as_str();
        match self.kind {
            Kind::Crash | Kind::Burn => sim.crash(own),
            Kind::Cut | Kind::Flap => {
                self.others(names).for_each(|other| sim.partition(own, other));
            }
            Kind::BrokenLink { one_way } => {
                let next = names.nodes[(self.node + 1) % INITIAL_NODES].as_str();
                sim.partition_oneway(own, next);
                if !one_way {
                    sim.partition_oneway(next, own);
                }
            }
            Kind::OneWay { mute: true } => {
                self.others(names).for_each(|other| sim.partition_oneway(own, other));
            }
            Kind::OneWay { mute: false } => {
                self.others(names).for_each(|other| sim.partition_oneway(other, own));
            }
            Kind::Stall => {
                let clients = names.clients.iter().map(String::as_str);
                self.others(names).chain(clients).for_each(|other| sim.hold(own, other));
            }
            Kind::Split | Kind::Halves { .. } => {
                self.split_links(names).for_each(|(one, other)| sim.partition(one, other));
            }
            Kind::Noise => add_noise(self.lasts),
            Kind::Narrow => throttle(sim.lookup(own)),
            Kind::Join => sim.bounce(own),
            Kind::Lag | Kind::Crawl | Kind::Restart | Kind::Stop | Kind::Leave | Kind::Skew => {}
        }
    }

    /// Advances a periodic fault. Called every 100 ms, with the milliseconds since the fault began.
    pub(crate) fn advance(&self, sim: &mut Sim<'_>, names: &HostNames, since: u64) {
        let own = names.nodes[self.node].as_str();
        match self.kind {
            Kind::Lag | Kind::Crawl => {
                let held =
                    if self.kind == Kind::Lag { since % 500 < 200 } else { since % 1_000 < 800 };
                self.others(names).for_each(|other| {
                    if held { sim.hold(own, other) } else { sim.release(own, other) }
                });
            }
            Kind::Flap => {
                let cut = (since / 1_000).is_multiple_of(2);
                self.others(names).for_each(|other| {
                    if cut { sim.partition(own, other) } else { sim.repair(own, other) }
                });
            }
            _ => {}
        }
    }

    /// Ends the fault's effect on the network and the simulated hosts.
    pub(crate) fn end(&self, sim: &mut Sim<'_>, names: &HostNames) {
        let own = names.nodes[self.node].as_str();
        match self.kind {
            Kind::Crash | Kind::Burn | Kind::Restart | Kind::Stop => sim.bounce(own),
            Kind::Cut | Kind::Flap => self.others(names).for_each(|other| sim.repair(own, other)),
            Kind::BrokenLink { one_way } => {
                let next = names.nodes[(self.node + 1) % INITIAL_NODES].as_str();
                sim.repair_oneway(own, next);
                if !one_way {
                    sim.repair_oneway(next, own);
                }
            }
            Kind::OneWay { mute: true } => {
                self.others(names).for_each(|other| sim.repair_oneway(own, other));
            }
            Kind::OneWay { mute: false } => {
                self.others(names).for_each(|other| sim.repair_oneway(other, own));
            }
            Kind::Stall | Kind::Lag | Kind::Crawl => {
                let clients = names.clients.iter().map(String::as_str);
                self.others(names).chain(clients).for_each(|other| sim.release(own, other));
            }
            Kind::Split | Kind::Halves { .. } => {
                self.split_links(names).for_each(|(one, other)| sim.repair(one, other));
            }
            Kind::Noise => set_hook(None),
            Kind::Narrow | Kind::Join | Kind::Leave | Kind::Skew => {}
        }
    }
}

/// Limits the datagrams to `host` to [`THROTTLED_BYTES`] per 50 ms, and drops the excess. Datagrams
/// of less than 1,000 bytes always pass, and are not counted.
fn throttle(host: IpAddr) {
    let mut period = 0;
    let mut sent = 0;
    set_hook(Some(Box::new(move |to, bytes| {
        if to.ip() != host || bytes.len() < 1_000 {
            return Fate::Deliver;
        }
        let now = turmoil::sim_elapsed().unwrap_or_default().as_millis() / 50;
        sent = bytes.len() + if now == period { sent } else { 0 };
        period = now;
        if sent <= THROTTLED_BYTES { Fate::Deliver } else { Fate::Drop }
    })));
}

/// Drops one datagram in ten and duplicates one in twenty.
fn add_noise(seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    set_hook(Some(Box::new(move |_, _| match rng.random_range(0..20) {
        0 | 1 => Fate::Drop,
        2 => Fate::Duplicate,
        _ => Fate::Deliver,
    })));
}
