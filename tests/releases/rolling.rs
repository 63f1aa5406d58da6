//! A cluster goes from the previous release to this one and back, node by node, under writes.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::mpsc::{self, TryRecvError};
use std::thread;

use serde_json::Value;

use crate::release::{LONG_TIMEOUTS, cluster_level, released_program, run};
use crate::sessions;
use crate::support::resp::Client;
use crate::support::{Cluster, PROGRAM, WAIT_TIMEOUT, free_port, wait_for};
use crate::workload::{USERS, Writer};

const NODES: usize = 3;

/// The rounds (calls of `Writer::write_round`) that each writer completes before a node stops,
/// while it is down, and after it has returned.
const ROUNDS: usize = 24;

fn connect(address: SocketAddr) -> Client {
    Client::try_connect_within(address, WAIT_TIMEOUT, WAIT_TIMEOUT).unwrap()
}

/// Restarts one node with `program`, while a writer uses each of the other nodes.
fn replace(cluster: &mut Cluster, number: usize, program: &Path, writers: &[Writer]) {
    let others = (0..NODES).filter(|other| *other != number);
    let clients: Vec<Client> =
        others.map(|it| connect(cluster.nodes[it].address("client"))).collect();
    thread::scope(|scope| {
        // A writer stops when its sender is dropped, also by a panic of this thread.
        let start = |(writer, mut client)| {
            let (sender, stop) = mpsc::sync_channel::<()>(0);
            let thread = scope.spawn(move || {
                while stop.try_recv() == Err(TryRecvError::Empty) {
                    Writer::write_round(writer, &mut client);
                }
            });
            (sender, thread)
        };
        let running: Vec<_> = writers.iter().zip(clients).map(start).collect();
        let wait_for_writes = || {
            for (writer, (_, thread)) in writers.iter().zip(&running) {
                let goal = writer.rounds() + ROUNDS;
                wait_for("the writes go on", || {
                    assert!(!thread.is_finished(), "a write failed while n{number} was replaced");
                    (writer.rounds() >= goal).then_some(())
                });
            }
        };
        wait_for_writes();
        assert_eq!(cluster.nodes[number].terminate(), Some(0));
        wait_for_writes();
        program.clone_into(&mut cluster.nodes[number].program);
        cluster.nodes[number].start();
        cluster.wait_settled(NODES);
        wait_for_writes();
    });
}

/// Returns the ids of the members, as one node knows them.
fn member_ids(cluster: &Cluster, number: usize) -> Vec<Value> {
    let members = cluster.nodes[number].json("/v1/members").unwrap();
    members.as_array().unwrap().iter().map(|member| member["id"].clone()).collect()
}

#[test]
#[ignore = "needs the previous release: tests/releases/run"]
fn a_cluster_is_upgraded_and_rolled_back_without_a_failed_or_lost_write() {
    let previous = released_program();
    let users = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&users, USERS).unwrap();
    let mut cluster = Cluster::new(LONG_TIMEOUTS);
    cluster.settings.push(format!("client.acl_file={}", users.path().display()));
    cluster.program.clone_from(&previous);
    let seeds = [(); NODES].map(|()| free_port());
    for number in 0..NODES {
        cluster.add_with_seeds(&seeds, number);
    }
    cluster.wait_settled(NODES);
    let ids = member_ids(&cluster, 0);
    let level = cluster_level(&cluster.nodes[0]);
    let writers = ["ada", "bob"].map(Writer::new);

    for program in [Path::new(PROGRAM), &previous] {
        let version: Value = serde_json::from_str(&run(program, &["version", "--json"])).unwrap();
        for number in 0..NODES {
            replace(&mut cluster, number, program, &writers);
            let node = &cluster.nodes[number];
            assert_eq!(node.status().unwrap()["node"]["version"], version["version"]);
            assert_eq!(member_ids(&cluster, number), ids);
            for writer in &writers {
                writer.verify(&mut connect(node.address("client")));
            }
            assert_eq!(cluster_level(node), level);
            cluster.nodes.iter().for_each(sessions::check);
        }
    }
}
