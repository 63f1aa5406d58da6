//! The rule of reads from the nearest copy: a read misses no write that was acknowledged before it
//! began, and a connection never sees a value go back. One client raises counters, and others read
//! them at each node.
//!
//! An isolated node serves its replicas without a lease, so the clients can check the rule only in
//! worlds that stay connected. In all worlds, each node checks its leased copies at every step.

use std::net::SocketAddr;
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use chickadee_base::resp::Reply;
use chickadee_base::types::Db;
use chickadee_cluster::ClusterState;
use futures_util::future::join_all;
use tokio::time::sleep;

use super::client::Client;
use super::faults::{Kind, Script};

const COUNTERS: usize = 12;
/// The time for which all clients use the same counter, so that reads meet writes in flight.
const TURN: Duration = Duration::from_millis(80);
const PAUSE: Duration = Duration::from_millis(2);

/// The knowledge that the clients and the nodes' checks share.
#[derive(Default)]
pub(crate) struct ReadHistory {
    /// The highest acknowledged value of each counter.
    acknowledged: [AtomicI64; COUNTERS],
    /// The number of times that a leased copy was checked.
    leased_checks: AtomicI64,
}

fn key(counter: usize) -> String {
    format!("rising:{counter}")
}

fn current_counter() -> usize {
    let turns = turmoil::sim_elapsed().unwrap_or_default().as_millis() / TURN.as_millis();
    usize::try_from(turns).expect("a simulation is short") % COUNTERS
}

fn number(value: &[u8]) -> i64 {
    String::from_utf8_lossy(value).parse().expect("a counter holds a number")
}

/// Returns whether no primary fails, with which a write that is not acknowledged could vanish.
fn only_moves_slots(script: &Script) -> bool {
    script.faults().all(|it| matches!(it.kind, Kind::Join | Kind::Leave))
}

impl ReadHistory {
    /// Writes and reads until `over` returns true.
    pub(crate) async fn run(
        &self,
        script: &Script,
        nodes: Vec<SocketAddr>,
        over: impl Fn() -> bool,
    ) {
        // It takes many readers until one overtakes a write on its way to the replica.
        let addresses = nodes.repeat(if only_moves_slots(script) { 5 } else { 1 });
        let readers = addresses
            .iter()
            .zip((0..nodes.len()).cycle())
            .map(|(address, node)| self.read(script, node, *address, &over));
        tokio::join!(self.write(Client::new(nodes.clone()), &over), join_all(readers));
        let has_leases = script.copies == 2 || script.copies > 2 && !script.quorum;
        assert_eq!(self.leased_checks.load(Relaxed) > 0, has_leases, "replicas had leases");
    }

    async fn write(&self, mut client: Client, over: &impl Fn() -> bool) {
        while !over() {
            let counter = current_counter();
            if let Ok(Reply::Integer(value)) = client.run(&["INCR", &key(counter)]).await {
                self.acknowledged[counter].fetch_max(value, Relaxed);
            }
            sleep(PAUSE).await;
        }
    }

    async fn read(
        &self,
        script: &Script,
        node: usize,
        address: SocketAddr,
        over: &impl Fn() -> bool,
    ) {
        let sees_all_writes = script.stays_in_majority(node);
        let keeps_all_writes = only_moves_slots(script);
        let mut client = Client::new(vec![address]).reading_nearest();
        let mut seen = [0; COUNTERS];
        while !over() {
            let counter = current_counter();
            let key = key(counter);
            // Only a primary answers a script, or `GETEX`. The latter waits like a write.
            let at_primary: &[&str] = if counter.is_multiple_of(4) {
                &["GETEX", &key]
            } else {
                &["EVAL_RO", "return redis.call('get', KEYS[1])", "1", &key]
            };
            for command in [at_primary, &["GET", &key]] {
                let acknowledged = self.acknowledged[counter].load(Relaxed);
                let value = match client.run(command).await {
                    Ok(Reply::Bulk(value)) => number(&value),
                    Ok(Reply::Null) => 0,
                    _ => continue,
                };
                let last = std::mem::replace(&mut seen[counter], value);
                assert!(
                    value >= acknowledged || !sees_all_writes,
                    "{command:?} missed {acknowledged}"
                );
                assert!(value >= last || !keeps_all_writes, "{key} went from {last} to {value}");
            }
            sleep(PAUSE).await;
        }
    }

    /// Checks forever that a node's leased copies have all acknowledged writes. Must run on the
    /// node's host, whose clock decides the end of a lease.
    pub(crate) async fn check_leases(&self, node: &ClusterState) {
        let places: Vec<_> =
            (0..COUNTERS).map(|it| node.store().place(Db::default(), key(it).as_bytes())).collect();
        loop {
            for (place, acknowledged) in places.iter().zip(&self.acknowledged) {
                if node.has_read_lease(place.slot()) {
                    let shard = node.store().lock(place.slot());
                    let value = shard
                        .look(place)
                        .and_then(chickadee_store::EntryRef::value)
                        .map_or(0, number);
                    let acknowledged = acknowledged.load(Relaxed);
                    assert!(value >= acknowledged, "a leased copy has {value}, not {acknowledged}");
                    self.leased_checks.fetch_add(1, Relaxed);
                }
            }
            sleep(PAUSE).await;
        }
    }
}
