//! Nodes without a secret file: one that restricts its clients stays alone.

#![expect(clippy::unwrap_used, reason = "a test that cannot set up has failed")]

use std::fs;

use crate::support::resp::{bulk, ok};
use crate::support::{Cluster, Node, free_port, wait_for};
use crate::tls::Authority;

/// Starts a node without a secret file, and returns its number.
fn add(cluster: &mut Cluster, seed: Option<usize>, settings: &[&str]) -> usize {
    let seeds: Vec<u16> = seed.iter().map(|seed| cluster.nodes[*seed].peer_port).collect();
    let number = cluster.add_stopped(free_port(), &seeds, settings);
    let node = &mut cluster.nodes[number];
    let flag = node.args.iter().position(|arg| arg == "--secret-file").unwrap();
    node.args.drain(flag..flag + 2);
    node.start();
    number
}

fn wait_refused(node: &Node) {
    wait_for("the node names keygen", || node.http("/readyz")?.1.contains("keygen").then_some(()));
    assert_eq!(node.status().unwrap()["members"]["alive"], 1);
}

#[test]
fn a_node_with_any_restriction_serves_alone_and_admits_no_peer() {
    let folder = tempfile::tempdir().unwrap();
    let file = |setting: &str, text: &str| {
        let path = folder.path().join(setting);
        fs::write(&path, text).unwrap();
        vec![format!("client.{setting}={}", path.display())]
    };
    let authority = Authority::new(folder.path(), "ca");
    let own = authority.issue("node", 2100);
    let certificates = vec![
        "client.tls_listen=127.0.0.1:0".to_owned(),
        format!("client.tls_cert_file={}", own.certificate.display()),
        format!("client.tls_key_file={}", own.key.display()),
        format!("client.tls_client_ca_file={}", authority.file.display()),
    ];
    let rules = file("acl_file", "user default on nopass ~public:* &* +@all\n");
    for settings in [file("password_file", "word\n"), rules, certificates] {
        let mut cluster = Cluster::new(&[]);
        add(&mut cluster, None, &settings.iter().map(String::as_str).collect::<Vec<_>>());
        cluster.wait_settled(1);
        add(&mut cluster, Some(0), &[]);
        wait_refused(&cluster.nodes[1]);
        cluster.nodes[0].wait_logged("keygen");
        let mut client = cluster.client(0);
        assert_eq!(client.run(&["AUTH", "default", "word"]), ok());
        assert_eq!(client.run(&["SET", "public:1", "v"]), ok());
        assert_eq!(cluster.nodes[0].status().unwrap()["members"]["alive"], 1);
    }
}

#[test]
fn a_node_with_a_password_joins_no_stranger() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "word\n").unwrap();
    let mut cluster = Cluster::new(&[]);
    add(&mut cluster, None, &[]);
    cluster.wait_settled(1);
    add(&mut cluster, Some(0), &[&format!("client.password_file={}", file.path().display())]);
    wait_refused(&cluster.nodes[1]);
}

#[test]
fn a_later_restriction_waits_until_the_node_is_alone_and_can_be_lifted() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut cluster = Cluster::new(&[]);
    add(&mut cluster, None, &[&format!("client.acl_file={}", file.path().display())]);
    add(&mut cluster, Some(0), &[]);
    cluster.wait_settled(2);
    let mut admin = cluster.client(0);
    assert_eq!(admin.run(&["SET", "key", "kept"]), ok());

    fs::write(&file, "user default on >word ~* &* +@all\n").unwrap();
    let reload = cluster.nodes[0].cli(&["reload"]);
    let said = String::from_utf8_lossy(&reload.stderr);
    assert!(!reload.status.success() && said.contains("n1 is a member"), "{said}");
    assert!(admin.run(&["ACL", "LOAD"]).text().unwrap().contains("keygen"));
    assert_eq!(cluster.client(0).run(&["GET", "key"]), bulk("kept"));

    assert!(cluster.nodes[1].cli(&["leave", "--force"]).status.success());
    wait_for("the password applies", || {
        cluster.nodes[0].cli(&["reload"]).status.success().then_some(())
    });
    assert!(cluster.client(0).run(&["GET", "key"]).is_error());
    let late = add(&mut cluster, Some(0), &[]);
    wait_refused(&cluster.nodes[late]);

    fs::write(&file, "").unwrap();
    assert!(cluster.nodes[0].cli(&["reload"]).status.success());
    cluster.wait_agreed(&[0, late], 2);
    assert_eq!(cluster.client(late).run(&["GET", "key"]), bulk("kept"));
}
