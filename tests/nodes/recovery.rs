//! The cost and the result of syncs and repairs while keys expire.

use crate::support::resp::{NIL, Reply, bulk};
use crate::support::{Cluster, wait_for};

const KEYS: u32 = 12_000;

/// Returns a key. Half of them share a slot, which one call cannot compare.
fn key(number: u32) -> String {
    let tag = if number < KEYS / 2 { 0 } else { number / 60 };
    format!("{{{tag}}}:{number}")
}

/// Runs a command for each key, which takes the place of `KEY`.
fn run_each(
    cluster: &Cluster,
    node: usize,
    numbers: impl Iterator<Item = u32>,
    command: impl Fn(u32) -> String,
) -> Vec<Reply> {
    let words =
        |number| command(number).split(' ').map(|it| it.replace("KEY", &key(number))).collect();
    let commands: Vec<Vec<String>> = numbers.map(words).collect();
    let mut client = cluster.client(node);
    let replies: Vec<_> = commands.chunks(500).flat_map(|chunk| client.pipeline(chunk)).collect();
    assert_eq!(replies.iter().find(|reply| reply.is_error()), None);
    replies
}

/// Returns one percent of the keys.
fn percent(first: u32) -> impl Iterator<Item = u32> {
    (first..KEYS).step_by(100)
}

/// Changes some keys while node 2 is away, and checks what it receives and then serves.
fn returns_with_only_the_changes(leave: impl Fn(&mut Cluster), come_back: impl Fn(&mut Cluster)) {
    let mut cluster = Cluster::started(3, &["cluster.replicas=3", "cluster.repair_interval=1s"]);
    run_each(&cluster, 0, 0..KEYS, |_| "SET KEY old EX 3600".into());
    run_each(&cluster, 0, percent(0), |number| format!("PEXPIRE KEY {}", 1 + number / 4));
    leave(&mut cluster);
    wait_for("the other nodes have taken over", || {
        let primary = |node: usize| cluster.nodes[node].status()?["ring"]["slots_primary"].as_u64();
        (primary(0)? + primary(1)? == 16_384).then_some(())
    });
    run_each(&cluster, 0, percent(1), |_| "SET KEY new".into());
    run_each(&cluster, 0, percent(2), |_| "DEL KEY".into());
    run_each(&cluster, 0, percent(3), |_| "SET KEY brief PX 1".into());
    come_back(&mut cluster);
    cluster.wait_settled(3);
    wait_for("the copies are equal", || {
        let digests = |node: usize| -> Option<Vec<_>> {
            let slots = cluster.nodes[node].json("/v1/slots")?;
            Some(slots["slots"].as_array()?.iter().map(|slot| slot["digest"].clone()).collect())
        };
        (digests(0)? == digests(2)?).then_some(())
    });
    let received = cluster.nodes[2].metric("chickadee_sync_keys_total", "received");
    assert!(received < f64::from(KEYS / 20), "{received} keys were received");
    for (number, found) in run_each(&cluster, 2, 0..KEYS, |_| "GET KEY".into()).iter().enumerate() {
        match number % 100 {
            0 => {}
            1 => assert_eq!(*found, bulk("new"), "{number}"),
            2 | 3 => assert_eq!(*found, NIL, "{number}"),
            _ => assert_eq!(*found, bulk("old"), "{number}"),
        }
    }
}

#[test]
fn a_restarted_node_receives_only_the_changes() {
    returns_with_only_the_changes(
        |cluster| assert_eq!(cluster.nodes[2].terminate(), Some(0)),
        |cluster| cluster.nodes[2].start(),
    );
}

#[test]
fn a_stalled_node_receives_only_the_changes() {
    returns_with_only_the_changes(
        |cluster| cluster.nodes[2].signal("STOP"),
        |cluster| cluster.nodes[2].signal("CONT"),
    );
}

#[test]
fn the_expiry_of_keys_and_fields_causes_no_repair() {
    let cluster = Cluster::started(2, &["cluster.repair_interval=1s"]);
    let sum = |name, label| cluster.nodes.iter().map(|it| it.metric(name, label)).sum::<f64>();
    let lifetime = |number| 1_000 + number * 7_919 % 60_000;
    let hashes = KEYS..KEYS + 1_000;
    run_each(&cluster, 0, 0..KEYS, |number| format!("SET KEY v PX {}", lifetime(number)));
    run_each(&cluster, 0, hashes.clone(), |_| "HSET KEY brief v lasting v".into());
    run_each(&cluster, 0, hashes, |it| format!("HPEXPIRE KEY {} FIELDS 1 brief", lifetime(it)));
    let rounds = || sum("chickadee_antientropy_rounds_total", "\"ok\"");
    let repaired = || sum("chickadee_antientropy_keys_repaired_total", "");
    let loaded = rounds();
    wait_for("the rounds during the load have ended", || (rounds() >= loaded + 4.0).then_some(()));
    let before = repaired();
    wait_for("more rounds have ended", || {
        assert!(sum("chickadee_antientropy_divergent_slots", "") < 1.0);
        (rounds() >= loaded + 10.0).then_some(())
    });
    assert!(repaired() <= before && sum("chickadee_expired_total", "") > 0.0);
}

#[test]
fn a_restart_copies_and_counts_only_the_large_collections_that_have_changed() {
    let mut cluster = Cluster::started(3, &["cluster.replicas=3"]);
    let body = "x".repeat(1_000);
    for start in ["XADD polled * f", "XADD grown * f", "HSET timed KEY"] {
        run_each(&cluster, 0, 0..1_000, |_| format!("{start} {body}"));
    }
    let mut client = cluster.client(0);
    client.run(&["XGROUP", "CREATE", "polled", "group", "$"]);
    let poll = ["XREADGROUP", "GROUP", "group", "worker", "STREAMS", "polled", ">"];
    client.run(&poll);
    run_each(&cluster, 0, 0..600, |at| format!("HPEXPIRE timed {} FIELDS 1 KEY", 100 * at + 100));
    assert_eq!(cluster.nodes[2].terminate(), Some(0));
    let fields = client.run(&["HLEN", "timed"]).int().unwrap();
    wait_for("fields expire", || {
        (client.run(&["HLEN", "timed"]).int()? < fields - 25).then_some(())
    });
    client.run(&poll);
    client.run(&["XADD", "grown", "*", "f", "new"]);
    cluster.nodes[2].start();
    cluster.wait_settled(3);
    let received = cluster.nodes[2].metric("chickadee_sync_bytes_total", "received");
    assert!((1e6..2e6).contains(&received), "{received} bytes were received");
}
