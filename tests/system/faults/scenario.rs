//! A scenario: a cluster under load, the faults injected into it, and the final checks.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::figures::{ms, percentile, sorted};
use super::findings::{Findings, Violation};
use super::history::Histories;
use super::load::{Load, LoadResult, sleep};
use crate::support::resp::{Client, Reply};
use crate::support::{Cluster, WAIT_TIMEOUT, free_port, now, pause, wait_for};

/// The number of nodes at the start of a scenario. All of them are seeds.
pub(crate) const NODES: usize = 3;
/// The largest number of nodes, including a joining one.
const NODES_MAX: usize = 4;
/// How long the load runs on a healthy cluster between two faults.
const HEALTHY_PERIOD: Duration = Duration::from_secs(2);
/// The number of keys in one `MGET` or `MSET`.
const KEYS_PER_COMMAND: usize = 200;

/// Serializes the scenarios, because they measure latencies.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// Waits until no other scenario runs, and excludes others until the guard is dropped.
pub(crate) fn exclusive() -> MutexGuard<'static, ()> {
    ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the number in an environment variable, or `default` if it is not set.
pub(crate) fn env_number(name: &str, default: u64) -> u64 {
    let value = std::env::var(name).ok();
    value.map_or(default, |text| text.parse().expect("the variable is a number"))
}

/// A cluster under load. The order of the fields matters: `load` is dropped before `cluster`, so
/// the clients stop before the nodes do.
pub(crate) struct Scenario {
    name: String,
    load: Option<Load>,
    /// Its nodes.
    pub(crate) cluster: Cluster,
    addresses: Arc<[SocketAddr]>,
    /// Sockets that reserve the client ports while their nodes are down.
    _reserved: Vec<socket2::Socket>,
    seeds: Vec<u16>,
    /// The keys that were written before the load, with their values.
    loaded: Vec<(String, String)>,
    faults: Vec<Instant>,
    settled: Vec<Duration>,
    notes: Vec<String>,
    findings: Arc<Findings>,
    _exclusive: MutexGuard<'static, ()>,
}

impl Scenario {
    /// Starts three nodes with two copies of each slot. Both copies acknowledge writes. `shortfall`
    /// is the value of `cluster.acks_shortfall`: whether a write is accepted while a copy is
    /// unavailable.
    pub(crate) fn new(name: &str, shortfall: &str) -> Self {
        let exclusive = exclusive();
        let shortfall_setting = format!("cluster.acks_shortfall={shortfall}");
        let settings =
            ["cluster.replicas=2", "cluster.acks=all", &shortfall_setting, "memory.limit=1GiB"];
        let reserved: Vec<socket2::Socket> = (0..NODES_MAX).map(|_| reserve_port()).collect();
        let addresses = reserved.iter().map(|socket| {
            let address = socket.local_addr().expect("a bound socket has an address");
            address.as_socket().expect("it is an IP address")
        });
        let addresses: Arc<[SocketAddr]> = addresses.collect();
        let mut scenario = Self {
            name: format!("{name} ({shortfall})"),
            load: None,
            cluster: Cluster::new(&settings),
            addresses,
            _reserved: reserved,
            seeds: (0..NODES).map(|_| free_port()).collect(),
            loaded: Vec::new(),
            faults: Vec::new(),
            settled: Vec::new(),
            notes: Vec::new(),
            findings: Arc::default(),
            _exclusive: exclusive,
        };
        for number in 0..NODES {
            scenario.add_node(scenario.seeds[number]);
        }
        scenario.cluster.wait_settled(NODES);
        scenario
    }

    /// Adds a fourth node.
    pub(crate) fn add(&mut self) -> usize {
        self.add_node(free_port())
    }

    fn add_node(&mut self, peer_port: u16) -> usize {
        let address = self.addresses[self.cluster.nodes.len()];
        let settings = [
            format!("client.listen={address}"),
            "client.cluster_listen=127.0.0.1:0".to_owned(),
            format!("gossip.listen=127.0.0.1:{}", free_port()),
        ];
        let settings = settings.each_ref().map(String::as_str);
        self.cluster.add_at(peer_port, &self.seeds, &settings)
    }

    /// Writes `count` keys before the load begins. Returns the total bytes of keys and values.
    pub(crate) fn preload(&mut self, count: usize) -> usize {
        let pair = |number: usize| (format!("loaded:{number}"), format!("{number:0100}"));
        self.loaded = (0..count).map(pair).collect();
        let mut clients: Vec<Client> = (0..NODES).map(|node| self.cluster.client(node)).collect();
        for (chunk, pairs) in self.loaded.chunks(KEYS_PER_COMMAND).enumerate() {
            let words = pairs.iter().flat_map(|(key, value)| [key.as_str(), value.as_str()]);
            let words: Vec<&str> = std::iter::once("MSET").chain(words).collect();
            // A busy machine may refuse the write for a moment. It is safe to retry.
            let client = &mut clients[chunk % NODES];
            wait_for("keys written before the load", || {
                (!client.run(&words).is_error()).then_some(())
            });
        }
        self.loaded.iter().map(|(key, value)| key.len() + value.len()).sum()
    }

    /// Starts the load.
    pub(crate) fn start_load(&mut self) {
        let addresses = Arc::clone(&self.addresses);
        self.load = Some(Load::start(addresses, NODES, Arc::clone(&self.findings)));
    }

    /// Spreads the clients over these nodes again.
    pub(crate) fn spread(&self, nodes: &[usize]) {
        self.load.as_ref().expect("the load is running").spread(nodes);
    }

    /// Runs the load for a while on these nodes, which must be healthy.
    pub(crate) fn run_healthy(&self, nodes: &[usize]) {
        self.spread(nodes);
        sleep(HEALTHY_PERIOD);
    }

    /// Records that a fault begins now.
    pub(crate) fn fault(&mut self) {
        self.faults.push(now());
    }

    /// Returns the time since the last fault began.
    pub(crate) fn since_fault(&self) -> Duration {
        self.faults.last().map(Instant::elapsed).unwrap_or_default()
    }

    /// Waits until exactly these nodes form a healthy cluster, and records how long that took.
    pub(crate) fn settle(&mut self, nodes: &[usize]) {
        let began = now();
        self.cluster.wait_agreed(nodes, nodes.len() as u64);
        self.settled.push(began.elapsed());
    }

    /// Adds a note to the final summary.
    pub(crate) fn add_note(&mut self, text: &str) {
        self.notes.push(format!("{text}; "));
    }

    /// Stops the load, checks every key at each of these nodes, and prints a summary.
    #[expect(clippy::print_stdout, reason = "the summary is shown with --nocapture")]
    pub(crate) fn finish(mut self, nodes: &[usize]) {
        let load = self.load.take().expect("the load is running");
        let began = load.began();
        let result = load.stop();
        self.cluster.wait_agreed(nodes, nodes.len() as u64);
        let equal = now();
        self.wait_equal(nodes);
        let equal = equal.elapsed();
        let checked = self.check(nodes, &result);
        let faults: Vec<Duration> =
            self.faults.iter().map(|fault| fault.saturating_duration_since(began)).collect();
        let settled = sorted(self.settled.iter().copied());
        println!(
            "SUMMARY {}: {} faults in {:.0} s; writes: {} (p50..worst: {}); reads: {} ({}; counters read \
             lower than before {}); in order again after median {} worst {} ms; copies equal {} ms \
             after the load; {}{checked} keys read at {} nodes: {}",
            self.name,
            faults.len(),
            result.time.as_secs_f64(),
            result.writes,
            result.writes.latencies(&faults),
            result.reads,
            result.reads.latencies(&faults),
            result.reads.decreased,
            ms(percentile(&settled, 50)),
            ms(percentile(&settled, 100)),
            ms(equal),
            self.notes.concat(),
            nodes.len(),
            *self.findings,
        );
        self.findings.assert_none();
        self.expect_verdict(nodes, &format!("All well: {} nodes", nodes.len()));
    }

    /// Waits until the verdict of each node is a single sentence that contains `words`.
    pub(crate) fn expect_verdict(&self, nodes: &[usize], words: &str) {
        let deadline = now() + WAIT_TIMEOUT;
        for node in nodes {
            loop {
                let status = self.cluster.nodes[*node].status().unwrap_or_default();
                let verdict = &status["verdict"];
                if verdict["said"]
                    .as_str()
                    .is_some_and(|it| it.contains(words) && !it.contains(". "))
                {
                    break;
                }
                assert!(now() < deadline, "node {node} does not say just {words:?}: {verdict}");
                pause();
            }
        }
    }

    /// Checks every key at every node. Returns the number of keys.
    fn check(&self, nodes: &[usize], result: &LoadResult) -> usize {
        let histories = Histories { histories: &result.histories, claims: &result.claims };
        let keys = histories.keys();
        for node in nodes {
            let mut client = self.cluster.client(*node);
            for keys in keys.chunks(KEYS_PER_COMMAND) {
                let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
                for (key, found) in keys.iter().zip(read_all(&mut client, &keys)) {
                    histories.check(key, found.as_deref(), &self.findings);
                }
            }
            for pairs in self.loaded.chunks(KEYS_PER_COMMAND) {
                let keys: Vec<&str> = pairs.iter().map(|(key, _)| key.as_str()).collect();
                for ((key, value), found) in pairs.iter().zip(read_all(&mut client, &keys)) {
                    if found.as_ref() != Some(value) {
                        self.findings.record(Violation::Missing, format!("{key} is {found:?}"));
                    }
                }
            }
        }
        keys.len() + self.loaded.len()
    }

    /// Waits until the former replicas have dropped their copies. Shortly after the start, the node
    /// that formed the cluster still has every slot.
    pub(crate) fn wait_for_two_copies(&self) {
        wait_for("each slot has two copies", || {
            let held = self.cluster.nodes.iter().map(|node| {
                node.json("/v1/slots").and_then(|answer| Some(answer["slots"].as_array()?.len()))
            });
            (held.sum::<Option<usize>>()? == 2 * 16_384).then_some(())
        });
    }

    /// Waits until all copies of each slot have equal digests.
    fn wait_equal(&self, nodes: &[usize]) {
        let copies = 2.min(nodes.len());
        wait_for("the copies of each slot are equal", || {
            let mut digests: Vec<Vec<Value>> = vec![Vec::new(); 16_384];
            for node in nodes {
                let answer = self.cluster.nodes[*node].json("/v1/slots")?;
                for row in answer["slots"].as_array()? {
                    let slot = usize::try_from(row["slot"].as_u64()?).ok()?;
                    digests.get_mut(slot)?.push(row["digest"].clone());
                }
            }
            let equal = |held: &mut Vec<Value>| {
                let enough = held.len() >= copies;
                held.dedup();
                enough && held.len() == 1
            };
            digests.iter_mut().all(equal).then_some(())
        });
    }

    /// Returns the bytes that a node has received in syncs since it started.
    pub(crate) fn received(&self, node: usize) -> f64 {
        let received = "direction=\"received\"";
        self.cluster.nodes[node].metric("chickadee_sync_bytes_total", received)
    }

    /// Copies the nodes' logs to the folder that `CHICKADEE_LOGS` names, if it names one.
    fn save_logs(&self) {
        let Ok(folder) = std::env::var("CHICKADEE_LOGS") else { return };
        let folder = Path::new(&folder).join(self.name.replace([' ', '(', ')'], "-"));
        let _best_effort = fs::create_dir_all(&folder);
        for node in &self.cluster.nodes {
            let _best_effort = fs::write(folder.join(&node.name), node.log());
        }
    }
}

impl Drop for Scenario {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.save_logs();
        }
    }
}

/// Reads the values of `keys` with one `MGET`.
fn read_all(client: &mut Client, keys: &[&str]) -> Vec<Option<String>> {
    let words: Vec<&str> = std::iter::once("MGET").chain(keys.iter().copied()).collect();
    let reply = client.run(&words);
    let Reply::Array(Some(values)) = &reply else { unreachable!("MGET was answered {reply:?}") };
    assert_eq!(values.len(), keys.len());
    values.iter().map(Reply::text).collect()
}

/// Reserves a free port with a socket that is bound but does not listen. The system assigns the
/// port to nobody else, but a node can still bind it explicitly.
fn reserve_port() -> socket2::Socket {
    let bind = || {
        let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into())?;
        std::io::Result::Ok(socket)
    };
    bind().expect("loopback has ports")
}
