//! The server processes of one *side* of a benchmark, and the CPU time and memory that they use. A
//! side is either Chickadee or a *peer*, which here means Redis, Valkey or twemproxy.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use super::delay::delayed_port;
use super::options::Options;
use super::peers::Peer;
use crate::support::resp::{Client, Reply, ok};
use crate::support::{Cluster, Node, free_port, wait_for};

/// Running servers. They are killed on drop.
pub(crate) struct Deployment {
    /// The name in tables.
    pub(crate) name: String,
    /// The address for clients that all use the same process.
    pub(crate) address: SocketAddr,
    processes: Processes,
}

enum Processes {
    Chickadee(Cluster),
    Peer(Vec<PeerProcess>),
    Proxied { proxies: Vec<PeerProcess>, shards: Vec<Deployment> },
}

/// A Redis or Valkey server without persistence, or a proxy.
struct PeerProcess {
    child: Child,
    address: SocketAddr,
    _folder: TempDir,
}

impl PeerProcess {
    fn start(peer: &Peer, arguments: &[&str]) -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder can be made");
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let mut command = Command::new(&peer.program);
        command.args(["--port", &address.port().to_string(), "--bind", "127.0.0.1", "--save", ""]);
        command.args(["--repl-diskless-sync-delay", "0"]).args(arguments);
        Self::spawn(peer, command, address, folder)
    }

    /// Starts a twemproxy that spreads the keys over the shards.
    fn start_proxy(proxy: &Peer, shards: &[Deployment]) -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder can be made");
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        // A shard is placed by its name, so the distribution does not depend on the ports.
        let server =
            |(number, shard): (usize, &Deployment)| format!("{}:1 s{number}", shard.address);
        let servers: Vec<String> = shards.iter().enumerate().map(server).collect();
        let settings = serde_json::json!({ "pool": {
            "listen": address.to_string(),
            "redis": true,
            "hash": "murmur",
            "distribution": "ketama",
            "preconnect": true,
            "servers": servers,
        }});
        let settings = serde_yaml_ng::to_string(&settings).expect("the settings are plain values");
        fs::write(folder.path().join("pool.yml"), settings).expect("the folder is writable");
        let mut command = Command::new(&proxy.program);
        command.args(["--conf-file", "pool.yml", "--output", "log", "--pid-file", "pid"]);
        command.args(["--stats-addr", "127.0.0.1", "--stats-port", &free_port().to_string()]);
        Self::spawn(proxy, command, address, folder)
    }

    /// Runs the command in `folder`, and waits until it listens at `address`.
    fn spawn(peer: &Peer, mut command: Command, address: SocketAddr, folder: TempDir) -> Self {
        let child = command.current_dir(&folder).stdout(Stdio::null()).spawn();
        let mut process =
            Self { child: child.expect("the server starts"), address, _folder: folder };
        wait_for(&format!("{} listens", peer.name), || {
            let status = process.child.try_wait().expect("a child can be asked");
            assert_eq!(status, None, "{} has exited", peer.program.display());
            Client::try_connect(address).ok()
        });
        process
    }

    /// Starts a replica of this server, and waits until it receives writes.
    fn start_replica(&self, peer: &Peer) -> Self {
        let port = self.address.port().to_string();
        let replica = Self::start(peer, &["--replicaof", "127.0.0.1", &port]);
        self.wait_for_replica();
        replica
    }

    /// Waits until a replica has all writes of this server.
    fn wait_for_replica(&self) {
        let mut client = Client::connect(self.address);
        wait_for("the replica is in sync", || {
            assert_eq!(client.run(&["SET", "replicated", "1"]), ok());
            (client.run(&["WAIT", "1", "100"]) == Reply::Int(1)).then_some(())
        });
    }
}

impl Drop for PeerProcess {
    fn drop(&mut self) {
        let _it_may_have_ended = self.child.kill();
        let _reaped = self.child.wait();
    }
}

impl Deployment {
    /// Starts a cluster with two copies, and waits until it has settled. Clients use its first
    /// node.
    pub(crate) fn chickadee(program: &Path, nodes: usize, settings: &[&str]) -> Self {
        Self::of(Cluster::started_from(program, nodes, settings))
    }

    /// Like [`Self::chickadee`], with this round trip for the calls between nodes.
    pub(crate) fn apart(
        program: &Path,
        nodes: usize,
        round_trip: Duration,
        settings: &[&str],
    ) -> Self {
        let mut cluster = Cluster::with_program(program, settings);
        let mut seeds = Vec::new();
        for _ in 0..nodes {
            let port = free_port();
            let front = delayed_port(port, round_trip / 2);
            cluster.add_at(port, &seeds, &[&format!("peer.advertise=127.0.0.1:{front}")]);
            seeds.push(front);
        }
        cluster.wait_settled(nodes);
        Self { name: format!("Chickadee, {round_trip:?} apart"), ..Self::of(cluster) }
    }

    /// Changes the name in tables.
    pub(crate) fn named(self, name: &str) -> Self {
        Self { name: name.to_owned(), ..self }
    }

    fn of(cluster: Cluster) -> Self {
        let address = cluster.nodes[0].address("client");
        Self { name: "Chickadee".to_owned(), address, processes: Processes::Chickadee(cluster) }
    }

    /// Starts a primary, and an asynchronous replica for each further copy.
    pub(crate) fn peer(peer: &Peer, copies: usize) -> Self {
        let primary = PeerProcess::start(peer, &[]);
        let address = primary.address;
        let mut processes: Vec<_> = (1..copies).map(|_| primary.start_replica(peer)).collect();
        processes.push(primary);
        Self { name: peer.name.clone(), address, processes: Processes::Peer(processes) }
    }

    /// Starts `count` proxies in front of as many primaries, each with a replica.
    pub(crate) fn behind_proxies(proxy: &Peer, server: &Peer, count: usize) -> Self {
        let shards: Vec<_> = (0..count).map(|_| Self::peer(server, 2)).collect();
        let proxies: Vec<_> =
            (0..count).map(|_| PeerProcess::start_proxy(proxy, &shards)).collect();
        let address = proxies[0].address;
        Self {
            name: proxy.name.clone(),
            address,
            processes: Processes::Proxied { proxies, shards },
        }
    }

    /// Starts a Redis Cluster in which each primary has a replica.
    pub(crate) fn peer_cluster(peer: &Peer, primaries: usize) -> Self {
        let buses: Vec<_> = (0..2 * primaries).map(|_| free_port().to_string()).collect();
        let start = |bus: &String| {
            PeerProcess::start(peer, &["--cluster-enabled", "yes", "--cluster-port", bus])
        };
        let processes: Vec<_> = buses.iter().map(start).collect();
        let run = |node: usize, args: &[&str]| Client::connect(processes[node].address).run(args);
        let shows =
            |node, args: &[&str], text| run(node, args).text()?.contains(text).then_some(());
        let address = processes[0].address;
        // Introducing all pairs is faster than waiting for gossip.
        for (node, (process, bus)) in processes.iter().zip(&buses).enumerate() {
            let port = process.address.port().to_string();
            for other in 0..node {
                assert_eq!(run(other, &["CLUSTER", "MEET", "127.0.0.1", &port, bus]), ok());
            }
        }
        let first_slot = |node: usize| node * 16_384 / primaries;
        for node in 0..primaries {
            let first = first_slot(node).to_string();
            let last = (first_slot(node + 1) - 1).to_string();
            assert_eq!(run(node, &["CLUSTER", "ADDSLOTSRANGE", &first, &last]), ok());
            let id = run(node, &["CLUSTER", "MYID"]).text().expect("a node has an id");
            wait_for("a replica knows its primary", || {
                (run(node + primaries, &["CLUSTER", "REPLICATE", &id]) == ok()).then_some(())
            });
        }
        for node in 0..primaries {
            wait_for("the cluster is up", || shows(node, &["CLUSTER", "INFO"], "cluster_state:ok"));
            wait_for("a replica is in sync", || {
                shows(node, &["INFO", "replication"], "state=online")
            });
        }
        Self { name: peer.name.clone(), address, processes: Processes::Peer(processes) }
    }

    /// Starts Chickadee and then each peer. `copies` is the number of copies of the data, one or
    /// two. Every side runs one process for each copy.
    pub(crate) fn side_by_side(program: &Path, peers: &[Peer], copies: usize) -> Vec<Self> {
        let mut sides = vec![Self::chickadee(program, copies, &[])];
        sides.extend(peers.iter().map(|peer| Self::peer(peer, copies)));
        sides
    }

    /// Starts the baseline program, if the options name one.
    pub(crate) fn baseline(options: &Options, nodes: usize, settings: &[&str]) -> Option<Self> {
        Some(Self::chickadee(options.baseline.as_ref()?, nodes, settings).named("baseline"))
    }

    /// Like [`Self::side_by_side`], followed by the baseline.
    pub(crate) fn with_baseline(options: &Options, peers: &[Peer], copies: usize) -> Vec<Self> {
        let mut sides = Self::side_by_side(&options.program, peers, copies);
        sides.extend(Self::baseline(options, copies, &[]));
        sides
    }

    /// Returns the Chickadee nodes. A peer has none.
    pub(crate) fn nodes(&self) -> &[Node] {
        match &self.processes {
            Processes::Chickadee(cluster) => &cluster.nodes,
            Processes::Peer(_) | Processes::Proxied { .. } => &[],
        }
    }

    /// Returns the cluster of Chickadee nodes. A peer has none.
    pub(crate) const fn cluster_mut(&mut self) -> Option<&mut Cluster> {
        match &mut self.processes {
            Processes::Chickadee(cluster) => Some(cluster),
            Processes::Peer(_) | Processes::Proxied { .. } => None,
        }
    }

    /// Returns the addresses over which ordinary clients can be spread.
    pub(crate) fn client_addresses(&self) -> Vec<SocketAddr> {
        match &self.processes {
            Processes::Chickadee(cluster) => {
                cluster.nodes.iter().map(|node| node.address("client")).collect()
            }
            Processes::Peer(_) => vec![self.address],
            Processes::Proxied { proxies, .. } => proxies.iter().map(|it| it.address).collect(),
        }
    }

    /// If this is a single primary with a replica, waits until that has all writes. With large
    /// values it falls behind, and its work would not be counted.
    pub(crate) fn wait_for_replica(&self) {
        if let Processes::Peer(processes) = &self.processes
            && let [_replica, primary] = &processes[..]
        {
            primary.wait_for_replica();
        }
    }

    fn pids(&self) -> Vec<u32> {
        match &self.processes {
            Processes::Chickadee(cluster) => cluster.nodes.iter().map(Node::pid).collect(),
            Processes::Peer(processes) => processes.iter().map(|it| it.child.id()).collect(),
            Processes::Proxied { proxies, shards } => {
                let proxies = proxies.iter().map(|it| it.child.id());
                proxies.chain(shards.iter().flat_map(Self::pids)).collect()
            }
        }
    }

    /// Returns the CPU time of all processes so far.
    pub(crate) fn cpu_time(&self) -> Duration {
        Duration::from_nanos(self.pids().into_iter().map(cpu_nanos).sum())
    }

    /// Returns the resident memory of all processes, in KiB.
    pub(crate) fn resident_kib(&self) -> f64 {
        self.status_kib("VmRSS:")
    }

    /// Like [`Self::resident_kib`], without the pages of the program's code.
    pub(crate) fn anonymous_kib(&self) -> f64 {
        self.status_kib("RssAnon:")
    }

    /// Returns the sum of the highest resident memory that each process has had, in KiB.
    pub(crate) fn peak_resident_kib(&self) -> f64 {
        self.status_kib("VmHWM:")
    }

    fn status_kib(&self, field: &str) -> f64 {
        let resident = |pid| {
            let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
            let line = status.lines().find_map(|line| line.strip_prefix(field))?;
            line.split_whitespace().next()?.parse::<f64>().ok()
        };
        self.pids().into_iter().map(|pid| resident(pid).expect("the server runs")).sum()
    }
}

/// Returns the CPU time of all threads of a process. It reads `schedstat`, because the clock ticks
/// in `stat` would be too coarse for one short measurement.
fn cpu_nanos(pid: u32) -> u64 {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).expect("the server runs").flatten();
    let stats = threads.filter_map(|it| fs::read_to_string(it.path().join("schedstat")).ok());
    stats.filter_map(|stat| stat.split(' ').next()?.parse::<u64>().ok()).sum()
}
