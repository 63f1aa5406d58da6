//! Faults of the disk: a snapshot that cannot be written, and a file whose read hangs.

use std::fs;
use std::io::Write;
use std::process::Command;

use rustix::fs::{Mode, OFlags};

use crate::support::resp::ok;
use crate::support::{Cluster, Node, wait_for};

fn advice(node: &Node) -> Option<String> {
    Some(node.status()?["verdict"]["advice"].as_str()?.to_owned())
}

#[test]
fn a_node_that_stops_without_its_snapshot_exits_with_1_and_names_the_cause() {
    let mut cluster = Cluster::started(1, &[]);
    let node = &mut cluster.nodes[0];
    fs::create_dir(node.data().join("snapshot.new")).unwrap();
    assert_eq!(node.terminate(), Some(1));
    let log = node.log();
    let message = log.lines().find(|line| line.contains("stopped without a snapshot"));
    assert!(message.is_some_and(|line| line.contains("snapshot.new")), "{log}");
}

#[test]
fn a_node_without_snapshots_exits_with_0() {
    let mut cluster = Cluster::started(1, &["snapshot.enabled=false"]);
    assert_eq!(cluster.nodes[0].terminate(), Some(0));
}

#[test]
fn failing_snapshots_warn_at_every_node_until_one_is_written() {
    let cluster = Cluster::started(2, &["snapshot.interval=1s"]);
    let faulty = &cluster.nodes[1];
    // A folder at the path of the temporary file makes every snapshot fail, even for root.
    let obstacle = faulty.data().join("snapshot.new");
    wait_for("no snapshot is being written", || fs::create_dir(&obstacle).ok());
    let name = faulty.status().unwrap()["node"]["name"].as_str().unwrap().to_owned();
    for node in &cluster.nodes {
        let warning = format!("Do not restart {name}.");
        wait_for("the verdict warns", || advice(node)?.starts_with(&warning).then_some(()));
    }
    assert!(faulty.metric("chickadee_snapshot_failures_total", "") > 0.5);
    assert!(faulty.metric("chickadee_snapshot_consecutive_failures", "") > 0.5);
    let doctor = faulty.cli(&["doctor"]);
    let findings = String::from_utf8_lossy(&doctor.stdout);
    assert!(findings.contains("snapshots that failed in a row"), "{findings}");
    assert_eq!(doctor.status.code(), Some(1));
    fs::remove_dir(&obstacle).unwrap();
    for node in &cluster.nodes {
        wait_for("the warning ends", || advice(node)?.starts_with("You may restart").then_some(()));
    }
}

#[test]
fn a_file_that_hangs_delays_only_the_client_that_loads_it() {
    const USERS: &str = "user default on nopass ~* &* +@all\n";
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("users");
    fs::write(&path, USERS).unwrap();
    let setting = format!("client.acl_file={}", path.display());
    let cluster = Cluster::started(1, &["node.threads=1", &setting]);
    fs::remove_file(&path).unwrap();
    assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());
    let mut loader = cluster.client(0);
    loader.send(&["ACL", "LOAD"]).unwrap();
    // This succeeds once the node has opened the pipe. Its read then blocks.
    let open = || {
        rustix::fs::open(&path, OFlags::WRONLY | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty())
            .ok()
    };
    let pipe = wait_for("the node reads the file", open);
    assert_eq!(cluster.client(0).run(&["SET", "key", "value"]), ok());
    fs::File::from(pipe).write_all(USERS.as_bytes()).unwrap();
    assert_eq!(loader.receive().unwrap(), ok());
}
