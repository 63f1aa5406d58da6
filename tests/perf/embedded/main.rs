//! Compares the CPU time of the library's `get` with moka, and with redis-rs and a Valkey on
//! loopback: `tests/perf/embedded/run [KEYS [MILLISECONDS]]`.
//!
//! Tasks on one thread read values of 100 bytes that have a TTL, and check each. The time is that
//! of all threads of the caller, the nodes and the server. So only one side runs at a time.
//! redis-rs has one multiplexed connection, which pipelines the reads of concurrent tasks.

use std::net::TcpListener;
use std::process::{self, Stdio};
use std::rc::Rc;
use std::time::{Duration, Instant};
use std::{env, fs};

use bytes::Bytes;
use chickadee::{Config, Node};
use redis::AsyncCommands;
use tokio::process::Command;
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{sleep, timeout};

type BenchResult<T = ()> = Result<T, Box<dyn std::error::Error>>;
/// The nanoseconds of CPU time for a read, with each number of tasks.
type Costs = [f64; TASKS.len()];

const TASKS: [usize; 2] = [1, 32];
const ROUNDS: usize = 5;
/// The reads of a task between two looks at the clock.
const BATCH: u32 = 64;
/// The distance between consecutive keys, so that no side reads its memory in order.
const STRIDE: usize = 7_919;
const VALUE: &[u8] = &[b'v'; 100];
const TTL: Duration = Duration::from_secs(3_600);
const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

struct Workload {
    keys: Rc<[String]>,
    round: Duration,
}

/// Returns the CPU time of this process and of `server`.
async fn cpu_time(server: Option<u32>) -> BenchResult<Duration> {
    // The kernel updates the figure of a thread when it sleeps.
    sleep(Duration::from_millis(1)).await;
    let mut nanos = 0;
    for pid in server.into_iter().chain([process::id()]) {
        for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
            let stat = fs::read_to_string(thread?.path().join("schedstat"))?;
            nanos += stat.split(' ').next().unwrap_or_default().parse::<u64>()?;
        }
    }
    Ok(Duration::from_nanos(nanos))
}

impl Workload {
    /// Returns the medians of the rounds. `read` returns whether it has found the right value.
    async fn measure(
        &self,
        server: Option<u32>,
        read: impl AsyncFnMut(&str) -> BenchResult<bool> + Clone + 'static,
    ) -> BenchResult<Costs> {
        let mut costs = Costs::default();
        for (cost, tasks) in costs.iter_mut().zip(TASKS) {
            let _warm_up = self.run_round(tasks, read.clone()).await?;
            let mut rounds = [0.0; ROUNDS];
            for round in &mut rounds {
                let before = cpu_time(server).await?;
                let reads = self.run_round(tasks, read.clone()).await?;
                *round = (cpu_time(server).await? - before).as_secs_f64() * 1e9 / f64::from(reads);
            }
            rounds.sort_by(f64::total_cmp);
            *cost = rounds[ROUNDS / 2];
        }
        Ok(costs)
    }

    /// Returns the number of reads in one round.
    async fn run_round(
        &self,
        tasks: usize,
        read: impl AsyncFnMut(&str) -> BenchResult<bool> + Clone + 'static,
    ) -> BenchResult<u32> {
        let end = Instant::now() + self.round;
        let mut readers = JoinSet::<BenchResult<u32>>::new();
        for task in 0..tasks {
            let keys = Rc::clone(&self.keys);
            let mut read = read.clone();
            readers.spawn_local(async move {
                let mut at = task * keys.len() / tasks;
                let mut reads = 0;
                while reads == 0 || reads % BATCH != 0 || Instant::now() < end {
                    at = (at + STRIDE) % keys.len();
                    if !read(&keys[at]).await? {
                        return Err(format!("{} is missing or wrong", keys[at]).into());
                    }
                    reads += 1;
                }
                Ok(reads)
            });
        }
        readers.join_all().await.into_iter().sum()
    }

    async fn moka(&self) -> BenchResult<Costs> {
        let capacity = 2 * self.keys.len() as u64;
        let cache = moka::future::Cache::builder().max_capacity(capacity).time_to_live(TTL).build();
        for key in self.keys.iter() {
            cache.insert(key.clone(), Bytes::copy_from_slice(VALUE)).await;
        }
        let read = async move |key: &str| Ok(cache.get(key).await.as_deref() == Some(VALUE));
        self.measure(None, read).await
    }

    async fn valkey(&self) -> BenchResult<Costs> {
        let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port().to_string();
        let program = env::var_os("BENCH_VALKEY9").unwrap_or_else(|| "valkey-server".into());
        let server = Command::new(program)
            .args(["--bind", "127.0.0.1", "--port", &port, "--save", ""])
            .stdout(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| format!("set BENCH_VALKEY9 to the path of valkey-server: {error}"))?;
        let client = redis::Client::open(format!("redis://127.0.0.1:{port}"))?;
        let deadline = Instant::now() + START_TIMEOUT;
        let mut connection = loop {
            match client.get_multiplexed_async_connection().await {
                Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
                connection => break connection?,
            }
        };
        for key in self.keys.iter() {
            let () = connection.set_ex(key, VALUE, TTL.as_secs()).await?;
        }
        let read = async move |key: &str| Ok(connection.get::<_, Vec<u8>>(key).await? == VALUE);
        self.measure(server.id(), read).await
    }

    /// Reads at the first of `count` nodes. The cluster has two copies of each key.
    async fn chickadee(&self, count: usize) -> BenchResult<Costs> {
        let mut nodes: Vec<Node> = Vec::new();
        for _ in 0..count {
            let mut config = Config::for_service("bench")?;
            config.cluster.join.extend(nodes.first().map(|seed| seed.addresses().peer.to_string()));
            let node = Node::start(config).await?;
            timeout(START_TIMEOUT, node.ready()).await??;
            nodes.push(node);
        }
        let is_settled = |node: &Node| {
            let ring = node.status().ring;
            ring.slots_primary == ring.slots_preferred
        };
        let settled = async {
            while !nodes.iter().all(is_settled) {
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(START_TIMEOUT, settled).await?;
        let cache = nodes[0].cache();
        cache.set_many(self.keys.iter().map(|key| (key, VALUE)), Some(TTL)).await?;
        let read = async move |key: &str| Ok(cache.get(key).await?.as_deref() == Some(VALUE));
        self.measure(None, read).await
    }
}

fn argument(position: usize, default: u64) -> BenchResult<u64> {
    let number = env::args().nth(position).map_or(Some(default), |text| text.parse().ok());
    Ok(number.filter(|it| *it > 0).ok_or("usage: run [KEYS [MILLISECONDS]], both positive")?)
}

async fn compare(workload: Workload) -> BenchResult {
    let valkey = workload.valkey().await?;
    let moka = workload.moka().await?;
    let mut sides = vec![("moka", moka), ("redis-rs and Valkey", valkey)];
    for (name, count) in [("one node", 1), ("two nodes", 2), ("three nodes", 3)] {
        sides.push((name, workload.chickadee(count).await?));
    }
    println!("| `get` | tasks | CPU ns | of moka | of Valkey |\n|---|---|---|---|---|");
    for (column, tasks) in TASKS.into_iter().enumerate() {
        for (name, costs) in &sides {
            let cost = costs[column];
            let [of_moka, of_valkey] = [moka, valkey].map(|other| cost / other[column]);
            println!("| {name} | {tasks} | {cost:.0} | {of_moka:.1} | {of_valkey:.2} |");
        }
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> BenchResult {
    let keys = (0..argument(1, 10_000)?).map(|number| format!("key:{number:012}")).collect();
    let round = Duration::from_millis(argument(2, 400)?);
    LocalSet::new().run_until(compare(Workload { keys, round })).await
}
