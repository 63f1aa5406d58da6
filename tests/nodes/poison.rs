//! A command that is too slow, hangs or panics costs one node at most.

use crate::support::Cluster;
use crate::support::resp::{Client, Reply, bulk, commands};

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
    let cluster = Cluster::started(3, &["script.time_limit=100ms"]);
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

#[test]
fn a_long_multi_in_a_pipeline_is_stopped_and_its_neighbours_commit() {
    let cluster = Cluster::started(3, &["script.time_limit=100ms"]);
    fill_list(&mut cluster.client(0), 100_000, 1);
    let quick = "MULTI;INCR|counter;INCR|{list}counter;EXEC;".repeat(20);
    let slow = format!("MULTI;INCR|counter;{}EXEC", "LREM|list|0|absent;".repeat(250));
    for node in 0..3 {
        let pipeline = commands(&format!("{quick}{slow};{quick}GET|counter"));
        let mut replies = cluster.client(node).pipeline(&pipeline);
        assert_eq!(replies.pop(), Some(bulk(&(40 * (node + 1)).to_string())));
        replies.retain(Reply::is_error);
        assert_eq!(replies.len(), 1, "{replies:?}");
        assert_error(&replies[0], "the transaction took longer");
        let grouped = cluster.nodes[node].metric("chickadee_transactions_grouped_total", "");
        assert!(grouped > 0.0, "the quick ones ran as groups");
    }
}

#[cfg(feature = "simulation")]
mod injected {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;
    use crate::support::resp::ok;
    use crate::support::{Node, wait_for};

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
        let mut cluster = Cluster::new(&["node.threads=2"]);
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

    /// Returns a script over two slots, which ends with `member`.
    fn two_slot_script(member: &str) -> [&str; 6] {
        let script = "redis.call('incr', KEYS[1]) return redis.call('sadd', KEYS[2], ARGV[1])";
        ["EVAL", script, "2", "a", "b", member]
    }

    #[test]
    fn a_grouped_script_that_panics_costs_one_node() {
        let mut cluster = vulnerable_cluster();
        let mut client = cluster.client(0);
        let members = (0..20).map(|it| if it == 10 { "inject:panic" } else { "harmless" });
        let mut pipeline = Vec::new();
        for script in members.map(two_slot_script) {
            pipeline.extend(b"*6\r\n");
            pipeline
                .extend(script.map(|arg| format!("${}\r\n{arg}\r\n", arg.len())).concat().bytes());
        }
        client.send_raw(&pipeline).unwrap();
        assert_eq!(cluster.nodes[0].wait_exit(), None);
        for node in [1, 2] {
            assert_error(&cluster.client(node).run(&two_slot_script("inject:panic")), "quarantine");
            assert_eq!(cluster.client(node).run(&["GET", "{key}other"]), bulk("kept"));
        }
    }

    /// Returns the node that the others blame for a command.
    fn culprit(cluster: &Cluster) -> Option<usize> {
        let logs: String = cluster.nodes.iter().map(Node::log).collect();
        let line = logs.lines().find(|line| line.contains("command quarantined"))?;
        cluster.nodes.iter().position(|node| line.ends_with(&node.name))
    }

    #[test]
    fn a_forwarded_script_that_panics_or_hangs_costs_one_node() {
        for fault in ["inject:panic", "inject:hang"] {
            let mut cluster = vulnerable_cluster();
            let contenders = [0, 1, 2].repeat(3).into_iter().map(|node| cluster.client(node));
            let is_over = Arc::new(AtomicBool::new(false));
            let contend = |mut client: Client| {
                let is_over = Arc::clone(&is_over);
                std::thread::spawn(move || {
                    while !is_over.load(Ordering::Relaxed)
                        && client.try_run(&two_slot_script("harmless")).is_ok()
                    {
                    }
                })
            };
            let contenders: Vec<_> = contenders.map(contend).collect();
            let forwards = |node: &usize| {
                cluster.nodes[*node].metric("chickadee_transactions_forwarded_total", "committed")
            };
            let sender = wait_for("a node forwards", || (0..3).find(|it| forwards(it) > 50.0));
            let mut client = cluster.client(sender);
            client.send(&two_slot_script(fault)).unwrap();
            let culprit = wait_for("a node reports the script", || culprit(&cluster));
            is_over.store(true, Ordering::Relaxed);
            cluster.nodes[culprit].kill();
            // Contention can cease for a moment, in which the sender runs the script itself.
            if culprit != sender {
                assert!(client.receive().unwrap().is_error());
            }
            for contender in contenders {
                contender.join().unwrap();
            }
            for node in (0..3).filter(|node| *node != culprit) {
                let mut client = cluster.client(node);
                assert_error(&client.run(&two_slot_script(fault)), "quarantine");
                assert_eq!(client.run(&["GET", "{key}other"]), bulk("kept"));
            }
        }
    }
}
