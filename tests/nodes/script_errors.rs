//! The errors that a script makes up say nothing about the cluster's health.

use crate::support::{Cluster, wait_for};

#[test]
fn a_scripts_own_errors_are_no_failures() {
    let cluster = Cluster::started(2, &[]);
    let mut clients = [0, 1].map(|node| cluster.client(node));
    let past = wait_for("the history has the scripts", || {
        for client in &mut clients {
            for script in ["return redis.error_reply('TRYAGAIN own')", "error{err='OOM own'}"] {
                for keys in ["0", "1", "2"] {
                    let reply = client.run(&["EVAL", script, keys, "a", "b"]);
                    assert!(reply.is_error() && reply.text()?.contains(" own"), "{reply:?}");
                }
            }
        }
        let past = cluster.nodes[0].json("/v1/overview")?["past"].take();
        let has_commands = past["commands"].as_array()?.iter().any(|it| it.as_f64() > Some(4.0));
        has_commands.then_some(past)
    });
    let failures = past["failures"].as_array().unwrap();
    assert!(failures.iter().all(|it| it.as_f64() <= Some(0.0)), "{failures:?}");
}
