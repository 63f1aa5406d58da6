//! Saving and handing over continue while they make progress, and time out when they stall.
//!
//! A named pipe in the place of the new snapshot file is a disk whose speed the test controls.

#![expect(clippy::unwrap_used, reason = "a test that cannot set up has failed")]

use std::fs::File;
use std::io::{self, Read};
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::thread;
use std::time::Duration;

use crate::support::resp::ok;
use crate::support::{Cluster, Node, now, pause, program, wait_for};

/// Longer than the time after which stalled work ends.
const LONG: Duration = Duration::from_secs(35);
/// The rate at which each of the keys from `fill_one_slot` takes an eighth of a second.
const SLOW_SYNC: &str = "peer.sync_rate=64KiB";

fn fill_one_slot(cluster: &Cluster, keys: u32) {
    let mut client = cluster.client(0);
    for number in 0..keys {
        assert_eq!(client.run(&["SET", &format!("{{tag}}{number}"), &"v".repeat(8_192)]), ok());
    }
    // A node that still has a copy from the start of the cluster would need no sync.
    wait_for("only the replica set has the slot", || {
        let located = cluster.nodes[0].json("/v1/ring/locate?key=tag")?;
        let replicas = located["replicas"].as_array()?;
        for node in &cluster.nodes {
            let is_replica = replicas.iter().any(|replica| replica["name"] == node.name);
            (is_replica || node.status()?["store"]["keys"] == 0).then_some(())?;
        }
        Some(())
    });
}

/// Returns the node at this place in the replica set of the filled slot.
fn holder(cluster: &Cluster, place: usize) -> usize {
    let located = cluster.nodes[0].json("/v1/ring/locate?key=tag").unwrap();
    cluster.nodes.iter().position(|node| located["replicas"][place]["name"] == node.name).unwrap()
}

fn replace_disk_by_pipe(node: &Node) -> PathBuf {
    let path = node.data().join("snapshot.new");
    assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());
    path
}

fn wait_shown(node: &Node, text: &str) {
    let status = || String::from_utf8(node.cli(&["status"]).stdout).unwrap();
    wait_for(text, || status().contains(text).then_some(()));
}

fn assert_exit(output: &Output, code: i32, text: &str) {
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(code) && errors.contains(text), "{output:?}");
}

#[test]
fn a_node_on_a_slow_disk_finishes_its_snapshot_and_stays_on_the_ring() {
    let mut cluster = Cluster::started(3, &["cluster.ring_grace=5s"]);
    fill_one_slot(&cluster, 400);
    let number = holder(&cluster, 0);
    let pipe = replace_disk_by_pipe(&cluster.nodes[number]);
    cluster.nodes[number].signal("TERM");
    let mut disk = File::open(pipe).unwrap();
    wait_shown(&cluster.nodes[number], "saving: 0 of 400 entries");
    let end = now() + LONG;
    while now() < end {
        disk.read_exact(&mut [0; 1_024]).unwrap();
        pause();
    }
    let peer = cluster.nodes[(number + 1) % 3].status().unwrap();
    assert!(peer["ring"]["nodes"] == 3 && peer["members"]["alive"] == 3, "{peer}");
    io::copy(&mut disk, &mut io::sink()).unwrap();
    assert_eq!(cluster.nodes[number].wait_exit(), Some(0));
}

#[test]
fn a_stalled_disk_fails_a_save_and_a_stop() {
    let mut clusters = [0, 1].map(|_| Cluster::started(1, &[]));
    for cluster in &clusters {
        replace_disk_by_pipe(&cluster.nodes[0]);
    }
    clusters[0].nodes[0].signal("TERM");
    let reply = clusters[1].client(0).run(&["SAVE"]);
    assert!(format!("{reply:?}").contains("its disk has stalled"), "{reply:?}");
    assert_eq!(clusters[0].nodes[0].wait_exit(), Some(1));
    clusters[0].nodes[0].wait_logged("made no progress");
}

/// The leaving node is the replica, so it takes no part in the sync that it waits for.
#[test]
fn a_leave_waits_for_one_large_slot_between_two_other_nodes() {
    let cluster = Cluster::started(3, &[SLOW_SYNC]);
    fill_one_slot(&cluster, 320);
    let node = &cluster.nodes[holder(&cluster, 1)];
    thread::scope(|scope| {
        scope.spawn(|| wait_shown(node, "handing over: "));
        assert_exit(&node.cli(&["leave"]), 0, "");
    });
}

#[test]
fn a_pause_waits_until_a_custodian_has_one_large_slot() {
    let mut cluster = Cluster::started(2, &[SLOW_SYNC, "cluster.replicas=1"]);
    fill_one_slot(&cluster, 270);
    let number = holder(&cluster, 0);
    assert_eq!(cluster.nodes[number].terminate(), Some(0));
    assert_eq!(cluster.client(1 - number).run(&["STRLEN", "{tag}0"]).int(), Some(8_192));
}

#[test]
fn a_timeout_that_was_set_ends_a_leave_that_makes_progress() {
    for (setting, args) in [
        ("cluster.leave_timeout=3s", &["leave"][..]),
        ("cluster.leave_timeout=0", &["leave", "--timeout", "3s"]),
    ] {
        let cluster = Cluster::started(3, &[SLOW_SYNC, setting]);
        fill_one_slot(&cluster, 320);
        assert_exit(&cluster.nodes[holder(&cluster, 0)].cli(args), 1, "longer --timeout");
    }
}

#[test]
fn writes_and_periodic_snapshots_do_not_prolong_a_stalled_leave() {
    let mut cluster = Cluster::started(3, &["cluster.ring_grace=10m", "snapshot.interval=1s"]);
    cluster.nodes[2].kill();
    let mut client = cluster.client(0);
    thread::scope(|scope| {
        let leave = scope.spawn(|| cluster.nodes[1].cli(&["leave"]));
        let mut written = 0;
        while !leave.is_finished() {
            written += u32::from(client.run(&["SET", &written.to_string(), "v"]) == ok());
            pause();
        }
        assert!(written > 0);
        assert_exit(&leave.join().unwrap(), 1, "has stalled");
    });
}

#[test]
fn status_waits_for_a_join_of_more_than_a_minute() {
    let mut cluster = Cluster::started(1, &[SLOW_SYNC]);
    fill_one_slot(&cluster, 460);
    let new = cluster.add(&[]);
    let node = &cluster.nodes[new];
    assert_exit(&node.cli(&["status", "--wait", "ready", "--timeout", "2s"]), 4, "within 2s");
    assert_exit(&node.cli(&["status", "--wait", "ready"]), 0, "");
}

#[test]
fn a_leave_outlasts_its_command_until_it_is_cancelled() {
    let cluster = Cluster::started(3, &[SLOW_SYNC]);
    fill_one_slot(&cluster, 320);
    let number = holder(&cluster, 0);
    let node = &cluster.nodes[number];
    let begin_leave = || {
        let mut command = program();
        command.args(["leave", "--socket"]).arg(node.socket()).stderr(Stdio::piped());
        let leave = command.spawn().unwrap();
        wait_shown(node, "handing over: ");
        leave
    };
    assert_exit(&node.cli(&["leave", "--cancel"]), 1, "is not leaving");

    let leave = begin_leave();
    assert!(
        Command::new("kill").args(["-INT", &leave.id().to_string()]).status().unwrap().success()
    );
    assert_exit(&leave.wait_with_output().unwrap(), 130, "leave --cancel");
    assert_exit(&node.cli(&["leave"]), 1, "leaving already");
    assert_exit(&node.cli(&["leave", "--cancel"]), 0, "");
    cluster.wait_settled(3);

    let leave = begin_leave();
    assert_exit(&node.cli(&["leave", "--cancel"]), 0, "");
    assert_exit(&leave.wait_with_output().unwrap(), 1, "was cancelled");
    cluster.wait_settled(3);
    assert_eq!(cluster.client(number).run(&["DBSIZE"]).int(), Some(320));
}

#[test]
fn a_forced_leave_cannot_be_cancelled() {
    let cluster = Cluster::started(3, &[SLOW_SYNC]);
    fill_one_slot(&cluster, 320);
    let node = &cluster.nodes[holder(&cluster, 0)];
    thread::scope(|scope| {
        scope.spawn(|| node.cli(&["leave", "--force"]));
        wait_shown(node, "handing over: ");
        assert_exit(&node.cli(&["leave", "--cancel"]), 1, "stopping already");
        node.signal("KILL");
    });
}
