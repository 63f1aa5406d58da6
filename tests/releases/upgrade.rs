//! A cluster goes from the previous release to this one by one stop of all nodes.

use std::net::SocketAddr;
use std::sync::mpsc::{self, TryRecvError};
use std::thread;

use serde_json::Value;

use crate::release::{LONG_TIMEOUTS, OLDEST_LEVEL, cluster_level, released_program};
use crate::sessions;
use crate::stopped::files;
use crate::stored::assert_nothing_reported;
use crate::support::resp::Client;
use crate::support::{Cluster, Node, PROGRAM, WAIT_TIMEOUT, free_port, wait_for};
use crate::workload::{USERS, Writer};

const NODES: usize = 3;

/// The rounds (calls of `Writer::write_round`) that each writer completes before a node stops,
/// while it is down, and after it has returned.
const ROUNDS: usize = 24;

fn connect(address: SocketAddr) -> Client {
    Client::try_connect_within(address, WAIT_TIMEOUT, WAIT_TIMEOUT).unwrap()
}

/// Restarts one node, while a writer uses each of the other nodes.
fn restart(cluster: &mut Cluster, number: usize, writers: &[Writer]) {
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
                    assert!(!thread.is_finished(), "a write failed while n{number} restarted");
                    (writer.rounds() >= goal).then_some(())
                });
            }
        };
        wait_for_writes();
        assert_eq!(cluster.nodes[number].terminate(), Some(0));
        wait_for_writes();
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
fn a_cluster_keeps_every_write_through_one_stop_and_then_refuses_the_old_release() {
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
    let writers = ["ada", "bob"].map(Writer::new);
    for (writer, node) in writers.iter().zip(&cluster.nodes) {
        let client = &mut connect(node.address("client"));
        (0..ROUNDS).for_each(|_| writer.write_round(client));
    }

    for node in &mut cluster.nodes {
        assert_eq!(node.terminate(), Some(0));
        node.program = PROGRAM.into();
    }
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_settled(NODES);
    for (number, node) in cluster.nodes.iter().enumerate() {
        assert_eq!(cluster_level(node), OLDEST_LEVEL);
        assert_eq!(member_ids(&cluster, number), ids);
        for writer in &writers {
            writer.verify(&mut connect(node.address("client")));
        }
        sessions::check(node);
        assert_nothing_reported(node, "after the stop");
    }

    // The values that the old release has written go on changing.
    restart(&mut cluster, 0, &writers);
    for writer in &writers {
        writer.verify(&mut connect(cluster.nodes[0].address("client")));
    }

    let node = &mut cluster.nodes[1];
    assert_eq!(node.terminate(), Some(0));
    let before = files(&node.data());
    node.program = previous;
    node.start();
    assert_eq!(node.wait_exit(), Some(2));
    assert!(node.log().contains("belongs to a cluster at level"));
    assert_eq!(files(&node.data()), before);
}
