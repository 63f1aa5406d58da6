//! Contending transactions of several nodes, which run in the groups of one node.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::support::resp::{Client, Reply, bulk, commands};
use crate::support::{Cluster, wait_for};

const FORWARDED: &str = "chickadee_transactions_forwarded_total";

fn cluster() -> Cluster {
    Cluster::started(3, &["node.threads=2", "peer.call_timeout=2s", "client.op_timeout=8s"])
}

fn forwarded(cluster: &Cluster, node: usize) -> f64 {
    cluster.nodes[node].metric(FORWARDED, "committed")
}

/// Sets a flag when it is dropped, so that a failing test ends its clients.
struct StopGuard<'f>(&'f AtomicBool);

impl Drop for StopGuard<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Repeats `round` on three connections to each of `nodes` during `meanwhile`. Each round returns
/// the value to which it has raised a common counter, if it has. Checks that no value is missing or
/// repeated, and returns the last one.
fn count_during(
    cluster: &mut Cluster,
    nodes: &[usize],
    round: impl Fn(&mut Client, usize) -> Option<i64> + Sync,
    meanwhile: impl FnOnce(&mut Cluster),
) -> i64 {
    let is_over = AtomicBool::new(false);
    let mut counts: Vec<i64> = std::thread::scope(|scope| {
        let guard = StopGuard(&is_over);
        let mut threads = Vec::new();
        for (number, node) in nodes.repeat(3).into_iter().enumerate() {
            let mut client = cluster.client(node);
            let round = &round;
            let rounds = (0..).take_while(|_| !is_over.load(Ordering::Relaxed));
            let counts = rounds.filter_map(move |it| round(&mut client, it * 100 + number));
            threads.push(scope.spawn(|| counts.collect::<Vec<_>>()));
        }
        meanwhile(cluster);
        drop(guard);
        threads.into_iter().flat_map(|thread| thread.join().expect("the client passes")).collect()
    });
    counts.sort_unstable();
    assert_eq!(counts.iter().zip(1..).find(|(count, expected)| *count != expected), None);
    counts.last().copied().unwrap_or(0)
}

#[test]
fn each_forwarded_transaction_keeps_its_database_reply_error_and_watch_result() {
    let mut cluster = cluster();
    let round = |client: &mut Client, id: usize| {
        let is_spoiled = id.is_multiple_of(3);
        let touch = if is_spoiled { "incr" } else { "get" };
        client.pipeline(&commands(&format!("select|3;watch|own{id};{touch}|own{id}")));
        let script = "return redis.error_reply('OWN ' .. ARGV[1])";
        let multi = format!("multi;incr|a;eval|{script}|1|a|{id};incr|b;exec");
        let reply = client.pipeline(&commands(&multi)).remove(4);
        let Reply::Array(Some(replies)) = reply else {
            assert_eq!((reply, is_spoiled), (Reply::Array(None), true));
            return None;
        };
        assert!(!is_spoiled);
        assert_eq!(replies[1..], [Reply::Error(format!("OWN {id}")), replies[0].clone()]);
        replies[0].int()
    };
    let count = count_during(&mut cluster, &[0, 1, 2], round, |cluster| {
        let total = || (0..3).map(|node| forwarded(cluster, node)).sum::<f64>();
        wait_for("transactions are forwarded", || (total() > 100.0).then_some(()));
    });
    let stored = cluster.client(0).pipeline(&commands("exists|a;select|3;get|a"));
    assert_eq!([&stored[0], &stored[2]], [&Reply::Int(0), &bulk(&count.to_string())]);
}

/// Moves 1 between two keys, and returns the sum that the second one has received.
fn transfer(client: &mut Client, from: &str, to: &str) -> Option<i64> {
    let script = "redis.call('decr', KEYS[1]) return redis.call('incr', KEYS[2])";
    let reply = client.run(&["eval", script, "2", from, to]);
    let is_refused = matches!(&reply, Reply::Error(text) if text.starts_with("TRYAGAIN"));
    assert!(is_refused || reply.int().is_some(), "{reply:?}");
    reply.int()
}

#[test]
fn the_transactions_of_one_coordinator_stay_with_it() {
    let mut cluster = cluster();
    let keys = ["a", "b", "c"];
    let round = |client: &mut Client, id: usize| transfer(client, keys[id % 3], "sum");
    count_during(&mut cluster, &[0], round, |cluster| {
        let total = || cluster.nodes[0].metric("chickadee_transactions_total", "");
        wait_for("transactions commit", || (total() > 100.0).then_some(()));
    });
    assert!(cluster.nodes[0].metric(FORWARDED, "") < 1.0);
}

/// Returns a key whose primary is `node`.
fn key_of(cluster: &Cluster, node: usize, prefix: &str) -> String {
    let node = &cluster.nodes[node];
    let is_own = |key: &String| {
        let located = node.json(&format!("/v1/ring/locate?key={key}"));
        located.is_some_and(|it| it["replicas"][0]["name"] == node.name)
    };
    (0..1_000).map(|it| format!("{prefix}{it}")).find(is_own).expect("the node has slots")
}

#[test]
fn transfers_keep_their_sum_and_their_replies_when_the_leader_is_killed() {
    let mut cluster = cluster();
    let [from, to] = ["from", "to"].map(|prefix| key_of(&cluster, 2, prefix));
    let round = |client: &mut Client, _| transfer(client, &from, &to);
    let count = count_during(&mut cluster, &[0, 1], round, |cluster| {
        let both = || forwarded(cluster, 0).min(forwarded(cluster, 1));
        wait_for("both nodes forward", || (both() > 50.0).then_some(()));
        cluster.nodes[2].kill();
        let total = || cluster.nodes[0].metric("chickadee_transactions_total", "committed");
        let before = total();
        wait_for("transfers resume", || (total() > before + 50.0).then_some(()));
    });
    let stored = [from, to].map(|key| cluster.client(0).run(&["get", &key]));
    assert_eq!(stored, [-count, count].map(|it| bulk(&it.to_string())));
}
