//! `chickadee doctor` on this machine, without a node and with a real cluster.

#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test that cannot set up has failed, and one that finds nothing says what there was"
)]

use std::net::TcpListener;
use std::path::Path;

use serde_json::Value;

use crate::support::{Cluster, program, wait_for};

/// Returns the arguments for a node that is isolated from all others on this machine.
fn isolated_settings(folder: &Path) -> Vec<String> {
    let settings = [
        "client.listen=127.0.0.1:0".to_owned(),
        "gossip.listen=127.0.0.1:0".to_owned(),
        "peer.listen=127.0.0.1:0".to_owned(),
        "admin.listen=127.0.0.1:0".to_owned(),
        "memory.limit=64MiB".to_owned(),
        format!("admin.socket={}", folder.join("admin.sock").display()),
        format!("node.data_dir={}", folder.join("data").display()),
    ];
    settings.into_iter().flat_map(|setting| ["--set".to_owned(), setting]).collect()
}

/// Runs `doctor` and returns its exit code and JSON report.
fn doctor(arguments: &[String]) -> (i32, Value) {
    let mut command = program();
    let output = command.args(["doctor", "--json"]).args(arguments).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    let found = serde_json::from_slice(&output.stdout);
    (output.status.code().unwrap(), found.unwrap_or_else(|_| panic!("{errors}")))
}

/// Returns the finding of a check.
fn finding<'a>(found: &'a Value, check: &str) -> &'a Value {
    let findings = found["findings"].as_array().unwrap();
    findings.iter().find(|it| it["check"] == check).unwrap_or_else(|| panic!("{check}: {found}"))
}

#[test]
fn a_machine_without_a_node_is_checked_and_left_unchanged() {
    let folder = tempfile::tempdir().unwrap();
    let mut settings = isolated_settings(folder.path());
    let (code, found) = doctor(&settings);
    assert_eq!((code, &found["healthy"]), (0, &Value::Bool(true)), "{found}");
    assert_eq!(finding(&found, "node")["level"], "ok");
    assert_eq!(finding(&found, "ports")["level"], "ok");
    assert!(finding(&found, "data folder")["found"].as_str().unwrap().contains("will be made"));
    assert_eq!(folder.path().read_dir().unwrap().count(), 0, "nothing was made");

    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    settings.extend(["--set".to_owned(), format!("client.listen=127.0.0.1:{port}")]);
    settings.extend(["--join".to_owned(), "no.such.host.invalid".to_owned()]);
    let (code, found) = doctor(&settings);
    assert_eq!(code, 1, "{found}");
    let ports = finding(&found, "ports");
    assert_eq!(ports["level"], "fail");
    assert!(ports["found"].as_str().unwrap().contains(&format!("127.0.0.1:{port} is taken")));
    assert_eq!(finding(&found, "seeds")["level"], "fail");
}

#[test]
fn each_failure_is_a_line_with_advice() {
    let folder = tempfile::tempdir().unwrap();
    let secret = folder.path().join("secret");
    std::fs::write(&secret, "short").unwrap();
    let mut settings = isolated_settings(folder.path());
    settings.extend(["--secret-file".to_owned(), secret.display().to_string()]);
    let mut command = program();
    let output = command.args(["doctor", "--format", "plain"]).args(&settings).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    let lines = String::from_utf8(output.stdout).unwrap();
    let line = lines.lines().find(|line| line.contains("\tsecret\t")).unwrap();
    assert!(line.starts_with("FAIL\t"), "{line}");
    assert!(line.contains("chmod 600") || line.contains("keygen"), "{line}");
    assert_eq!(line.split('\t').count(), 4, "{line}");

    // Invalid settings and an unreachable node have the same exit codes as in other verbs.
    let output = program().args(["doctor", "--set", "cluster.replicas=99"]).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    let nobody = folder.path().join("none.sock").display().to_string();
    let output = program().args(["doctor", "--socket", &nobody]).output().unwrap();
    assert_eq!(output.status.code(), Some(3));
}

#[test]
fn a_running_node_and_its_cluster_are_checked() {
    let cluster = Cluster::started(2, &["memory.limit=32MiB"]);
    let folder = tempfile::tempdir().unwrap();
    let mut settings = isolated_settings(folder.path());
    let peer = cluster.nodes[0].address("peer");
    settings.extend(["--set".to_owned(), format!("peer.listen={peer}")]);
    settings.extend(["--socket".to_owned(), cluster.nodes[0].socket().display().to_string()]);
    let (code, found) = doctor(&settings);
    assert_eq!(code, 0, "{found}");
    for (check, part) in [
        ("node", "n0 is ready"),
        ("ports", "1 held by n0"),
        ("secret", "has the secret in use"),
        ("members", "2 alive"),
        ("quorum", "A crash of n0, the senior voter, would stop the cluster."),
        ("clock", "of n1"),
        ("memory by weight", "2 members answered"),
        ("versions", env!("CARGO_PKG_VERSION")),
        ("udp buffer", "n0 has"),
    ] {
        let told = finding(&found, check)["found"].as_str().unwrap();
        assert!(told.contains(part), "{check}: {told}");
    }
}

#[test]
fn settings_that_are_not_given_are_taken_from_the_running_node() {
    let cluster = Cluster::started(1, &["memory.limit=32MiB"]);
    let node = &cluster.nodes[0];
    let (_, found) = doctor(&["--addr".to_owned(), node.address("admin").to_string()]);
    for (check, part) in [
        ("secret", cluster.secret().display().to_string()),
        ("data folder", node.data().display().to_string()),
        ("ports", "1 held by n0".to_owned()),
    ] {
        let told = finding(&found, check)["found"].as_str().unwrap();
        assert!(told.contains(&part), "{check}: {told}");
    }
}

#[test]
fn expiring_and_invalid_certificates_are_reported() {
    let folder = tempfile::tempdir().unwrap();
    let at = folder.path().to_str().unwrap();
    let cert = |arguments: &[&str]| {
        assert!(program().arg("cert").args(arguments).status().unwrap().success());
    };
    cert(&["ca", "--out", at]);
    let file = |name: &str, end: &str| folder.path().join(format!("{name}.{end}"));
    for (name, valid, level, code) in [("long", "30d", "ok", 0), ("short", "2d", "warn", 0)] {
        cert(&["issue", name, "--ca", at, "--out", at, "--valid", valid]);
        let mut settings = isolated_settings(folder.path());
        for (setting, end) in [("tls_cert_file", "pem"), ("tls_key_file", "key")] {
            let setting = format!("client.{setting}={}", file(name, end).display());
            settings.extend(["--set".to_owned(), setting]);
        }
        settings.extend(["--set".to_owned(), "client.tls_listen=127.0.0.1:0".to_owned()]);
        let (found_code, found) = doctor(&settings);
        assert_eq!(finding(&found, "certificates")["level"], level, "{found}");
        assert_eq!(found_code, code, "{found}");
        std::fs::write(file(name, "pem"), "no certificate").unwrap();
        let (found_code, found) = doctor(&settings);
        assert_eq!(finding(&found, "certificates")["level"], "fail", "{found}");
        assert_eq!(found_code, 2);
    }
}

#[test]
fn an_ignored_cluster_fact_is_reported_with_the_command_that_applies_it() {
    let mut cluster = Cluster::started(1, &[]);
    cluster.add(&["cluster.replicas=3", "cluster.ring_grace=90s"]);
    cluster.wait_settled(2);
    let node = &cluster.nodes[1];
    let findings = || String::from_utf8(node.cli(&["doctor", "--json"]).stdout).unwrap();
    for command in ["cluster set ring_grace 90s", "cluster set replicas 3"] {
        wait_for("the log names the command", || node.log().contains(command).then_some(()));
        assert!(findings().contains(command), "{}", findings());
        assert!(node.cli(&command.split(' ').collect::<Vec<_>>()).status.success());
        wait_for("the finding is gone", || (!findings().contains(command)).then_some(()));
    }
}
