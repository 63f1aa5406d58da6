//! A command that is too slow, hangs or panics costs one node at most.

use crate::support::Cluster;
use crate::support::resp::{Client, Reply, commands};

#[track_caller]
fn assert_error(reply: &Reply, part: &str) {
    assert!(matches!(reply, Reply::Error(text) if text.contains(part)), "{reply:?}");
}

fn fill_list(client: &mut Client, items: i64, width: usize) {
    for first in (0..items).step_by(1_000) {
        let mut command = vec!["RPUSH".to_owned(), "list".to_owned()];
        command.extend((first..first + 1_000).map(|item| format!("{item:0width$}")));
        assert_eq!(client.run(&command), Reply::Int(first + 1_000));
    }
}

/// Runs a `MULTI` that increments `counter`, and then repeats a command.
fn exec(client: &mut Client, counter: &str, command: &str, times: usize) -> Reply {
    client.run(&["MULTI"]);
    client.run(&["INCR", counter]);
    client.pipeline(&vec![commands(command).remove(0); times]);
    client.run(&["EXEC"])
}

#[test]
fn a_long_multi_is_stopped_without_effect() {
    let cluster = Cluster::started(3, &["script.time_limit=100ms", "client.op_timeout=30s"]);
    fill_list(&mut cluster.client(0), 100_000, 1);
    for mut client in (0..3).map(|node| cluster.client(node)) {
        for counter in ["{list}counter", "counter"] {
            let reply = exec(&mut client, counter, "LREM|list|0|absent", 10_000);
            assert_error(&reply, "the transaction took longer");
            assert_eq!(client.run(&["EXISTS", counter]), Reply::Int(0));
        }
    }
}

#[test]
fn a_multi_that_only_seems_long_commits() {
    let cluster = Cluster::started(3, &[]);
    fill_list(&mut cluster.client(0), 4_000, 500);
    let mut length = 4_000;
    for mut client in (0..3).map(|node| cluster.client(node)) {
        for times in [50, 600] {
            let reply = exec(&mut client, "{list}counter", "LTRIM|list|1|-1", times);
            assert!(matches!(&reply, Reply::Array(Some(all)) if all.len() > times), "{reply:?}");
            length -= i64::try_from(times).unwrap();
            assert_eq!(client.run(&["LLEN", "list"]), Reply::Int(length));
        }
    }
}

#[cfg(feature = "simulation")]
mod injected {
    use super::*;
    use crate::support::resp::{bulk, ok};
    use crate::support::wait_for;

    /// Returns the numbers of a key's primary, its replica, and the third node.
    fn nodes_of(cluster: &Cluster, key: &str) -> [usize; 3] {
        let located =
            cluster.nodes[0].json(&format!("/v1/ring/locate?key={key}")).expect("the node answers");
        let [primary, replica] = [0, 1].map(|copy| {
            let name = located["replicas"][copy]["name"].as_str().expect("the copy has a node");
            cluster.nodes.iter().position(|node| node.name == name).expect("the node is known")
        });
        [primary, replica, 3 - primary - replica]
    }

    /// Starts three nodes that obey the arguments `inject:panic` and `inject:hang`.
    fn vulnerable_cluster() -> Cluster {
        let mut cluster = Cluster::new(&["node.threads=2", "client.op_timeout=30s"]);
        cluster.variables.push(("INJECT_COMMAND_FAULTS".to_owned(), "1".to_owned()));
        for _ in 0..3 {
            cluster.add(&[]);
        }
        cluster.wait_settled(3);
        assert_eq!(cluster.client(0).run(&["SET", "{key}other", "kept"]), ok());
        cluster
    }

    #[test]
    fn a_command_that_panics_costs_one_node() {
        // The first call ends the script at any node but the primary.
        let script = "redis.call('type', KEYS[1]) redis.call('sadd', KEYS[1], 'inject:panic')";
        for command in [
            &["LPOS", "key", "inject:panic"][..],
            &["SET", "key", "inject:panic"],
            &["EVAL", script, "1", "key"],
        ] {
            let mut cluster = vulnerable_cluster();
            let [primary, replica, third] = nodes_of(&cluster, "key");
            assert!(cluster.client(third).run(command).is_error());
            assert_eq!(cluster.nodes[primary].wait_exit(), None);
            assert_error(&cluster.client(replica).run(command), "quarantine");
            assert_eq!(cluster.client(third).run(&["GET", "{key}other"]), bulk("kept"));
        }
    }

    #[test]
    fn a_command_that_hangs_costs_one_node_and_no_other_command() {
        let mut cluster = vulnerable_cluster();
        let [primary, replica, third] = nodes_of(&cluster, "key");
        let [mut culprit, mut bystander] = [third, third].map(|node| cluster.client(node));
        culprit.send(&["LPOS", "key", "inject:hang"]).unwrap();
        wait_for("the replica knows the command", || {
            (cluster.nodes[replica].metric("chickadee_quarantined_commands", "") > 0.0)
                .then_some(())
        });
        bystander.send(&["LPOS", "key", "harmless"]).unwrap();
        cluster.nodes[primary].kill();
        assert_error(&culprit.receive().unwrap(), "quarantine");
        assert!(!bystander.receive().unwrap().is_error());
    }
}
