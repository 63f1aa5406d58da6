//! Clusters with the same name and secret stay apart, and so does a copy of a data folder.

use crate::support::resp::{bulk, ok};
use crate::support::{Cluster, Node, free_port, wait_for};

fn rename(node: &mut Node, name: &str) {
    let mut arguments = node.args.iter_mut().skip_while(|argument| *argument != "--name");
    name.clone_into(arguments.nth(1).expect("the node has a name"));
}

#[test]
fn a_folder_under_another_name_joins_only_through_configured_seeds() {
    let mut cluster = Cluster::started(2, &[]);
    assert_eq!(cluster.client(0).run(&["SET", "key", "value"]), ok());
    let seed = cluster.nodes[1].address("peer");
    let node = &mut cluster.nodes[0];
    assert_eq!(node.terminate(), Some(0));
    rename(node, "test");
    node.start();
    assert_eq!(node.wait_exit(), Some(2));
    assert!(node.log().contains("belongs to the member `n0`"), "{}", node.log());

    node.args.extend(["--join".to_owned(), format!("127.0.0.1:{}", free_port())]);
    node.start();
    wait_for("it asks only its seed", || {
        node.http("/readyz")?.1.contains("0 of 1 seeds").then_some(())
    });
    node.kill();
    node.args.extend(["--join".to_owned(), seed.to_string()]);
    node.start();
    cluster.wait_settled(2);
    assert_eq!(cluster.client(0).run(&["GET", "key"]), bulk("value"));
}

#[test]
fn another_cluster_at_a_seed_is_reported_and_an_operator_merges_it() {
    let mut cluster = Cluster::started(2, &[]);
    let other = free_port();
    cluster.add_at(other, &[], &[]);
    cluster.add_at(free_port(), &[other], &[]);
    cluster.wait_agreed(&[2, 3], 2);
    // A cluster that has never held a key would join the other by itself.
    for node in [0, 2] {
        assert_eq!(cluster.client(node).run(&["SET", "key", "value"]), ok());
    }
    let node = &mut cluster.nodes[1];
    assert_eq!(node.terminate(), Some(0));
    node.args.extend(["--join".to_owned(), format!("127.0.0.1:{other}")]);
    node.start();
    cluster.wait_settled(2);

    let id = wait_for("the verdict of another member has the command", || {
        let advice = cluster.nodes[0].status()?["verdict"]["advice"].take();
        let (_, rest) = advice.as_str()?.split_once("`chickadee cluster merge ")?;
        Some(rest.split_once("` on n1")?.0.to_owned())
    });
    for node in &cluster.nodes[1..3] {
        assert!(node.metric("chickadee_foreign_clusters", "") > 0.5);
        node.wait_logged("another cluster of this name was kept out");
    }
    let merge = |id| cluster.nodes[1].cli(&["cluster", "merge", id]).status.code();
    assert_eq!([merge("no id"), merge("1234"), merge(&id)], [Some(2), Some(1), Some(0)]);
    cluster.wait_settled(4);
    assert!(cluster.nodes.iter().all(|node| node.metric("chickadee_foreign_clusters", "") < 0.5));
}
