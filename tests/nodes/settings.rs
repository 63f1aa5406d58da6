//! Reloads of the memory settings, and the warnings of differing settings and unequal zones.

#![expect(clippy::unwrap_used, reason = "a test that cannot set up has failed")]

use std::fs;

use crate::support::resp::{Client, Reply, ok};
use crate::support::{Cluster, Node, free_port, program, wait_for};

/// Starts a node for each text of section `memory`. Like a unit, it has a runtime folder, but its
/// admin socket is elsewhere.
fn started(sections: &[&str]) -> Cluster {
    let mut cluster = Cluster::new(&["client.max_value_size=1MiB"]);
    for section in sections {
        let seeds: Vec<u16> = cluster.nodes.iter().map(|node| node.peer_port).collect();
        let number = cluster.add_stopped(free_port(), &seeds, &[]);
        let node = &mut cluster.nodes[number];
        let runtime = node.data().with_file_name("run");
        fs::create_dir(&runtime).unwrap();
        node.variables.push(("RUNTIME_DIRECTORY".into(), runtime.display().to_string()));
        let file = write_settings(node, section);
        node.args.extend(["--config".into(), file]);
        node.start();
    }
    cluster.wait_settled(sections.len());
    cluster
}

fn write_settings(node: &Node, section: &str) -> String {
    let file = node.data().with_file_name("settings.toml");
    fs::write(&file, format!("[memory]\n{section}")).unwrap();
    file.display().to_string()
}

/// Reloads a node as the unit does, and returns the output.
fn reload(node: &Node, section: &str) -> String {
    write_settings(node, section);
    let socket = node.data().with_file_name("run/admin.sock");
    let done = program().args(["reload", "--socket"]).arg(socket).output().unwrap();
    assert!(done.status.success(), "{done:?}");
    String::from_utf8(done.stdout).unwrap()
}

/// Writes keys of 20 KB.
fn fill(client: &mut Client, prefix: &str, count: usize) {
    let value = "v".repeat(20_000);
    for number in 0..count {
        assert_eq!(client.run(&["SET", &format!("{prefix}{number}"), &value]), ok());
    }
}

#[test]
fn a_cluster_shrinks_under_writes_and_keeps_the_newly_protected_keys() {
    let cluster = started(&["limit = '64MiB'"; 2]);
    let mut client = cluster.client(0);
    fill(&mut client, "session:", 100);
    fill(&mut client, "page:", 800);
    for limit in ["64MiB", "8MiB"] {
        for node in &cluster.nodes {
            let said = reload(node, &format!("limit = '{limit}'\nprotect = ['session:']"));
            assert!(said.contains("has changed") && !said.contains("restart"), "{said}");
        }
    }
    for node in &cluster.nodes {
        wait_for("the excess is evicted", || {
            fill(&mut client, "new:", 5);
            let store = node.status()?["store"].take();
            assert_eq!(store["limit_bytes"], 8 << 20);
            (store["used_bytes"].as_u64()? <= 8 << 20).then_some(())
        });
    }
    for number in 0..100 {
        assert_eq!(client.run(&["EXISTS", &format!("session:{number}")]), Reply::Int(1));
    }
}

#[test]
fn a_higher_limit_ends_refusals_and_the_derived_limits_follow() {
    let cluster = started(&["limit = '8MiB'"]);
    let node = &cluster.nodes[0];
    let mut client = cluster.client(0);
    fill(&mut client, "job:", 300);
    reload(node, "limit = '4MiB'\npolicy = 'refuse'");
    let refused = client.run(&["SET", "more", &"v".repeat(20_000)]);
    assert!(refused.text().unwrap().starts_with("OOM"), "{refused:?}");

    let derived = ["chickadee_workspace_limit_bytes", "chickadee_client_buffer_limit_bytes"];
    let before = derived.map(|name| node.metric(name, ""));
    reload(node, "limit = '1GiB'\npolicy = 'refuse'");
    fill(&mut client, "more:", 300);
    assert_eq!(client.run(&["DBSIZE"]), Reply::Int(600));
    for (name, before) in derived.into_iter().zip(before) {
        assert!(node.metric(name, "") > before, "{name}");
    }

    assert_eq!(client.run(&["CONFIG", "SET", "maxmemory", "100mb"]), ok());
    let said = reload(node, "limit = '200MiB'");
    assert!(said.contains("memory.limit is overridden"), "{said}");
}

#[test]
fn a_setting_that_differs_is_named_with_its_node_until_it_is_corrected() {
    let cluster = started(&["protect = ['a:', 'b:']", "protect = 'b:,a:'\nlimit = '99MiB'", ""]);
    let wait_differing = |count: f64| {
        for node in &cluster.nodes {
            let differing = || node.metric("chickadee_setting_differs", "");
            wait_for("all nodes have compared", || {
                ((differing() - count).abs() < 0.5).then_some(())
            });
        }
    };
    wait_differing(1.0);
    wait_for("the doctor names the setting and the node", || {
        let said = String::from_utf8(cluster.nodes[0].cli(&["doctor", "--json"]).stdout).unwrap();
        said.contains("memory.protect on n2 differs").then_some(())
    });
    reload(&cluster.nodes[2], "protect = ['b:', 'a:', 'a:']");
    wait_differing(0.0);
}

#[test]
fn a_zone_with_all_copies_of_some_keys_is_reported_until_the_advice_is_followed() {
    let mut cluster = Cluster::started(2, &["node.zone=a"]);
    cluster.settings.clear();
    for (verdict, is_exposed) in [("The loss of zone a would lose", true), ("All well: 4", false)] {
        cluster.add(&["node.zone=b"]);
        let node = &cluster.nodes[0];
        wait_for(verdict, || {
            let is_counted = (node.metric("chickadee_slots_in_one_zone", "") > 0.0) == is_exposed;
            (is_counted && node.status()?["verdict"]["said"].as_str()?.contains(verdict))
                .then_some(())
        });
    }
}
