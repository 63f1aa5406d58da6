//! Nodes that authenticate with an operator's certificates: issued by the command line, renewed by
//! a reload, and refused if they come from another authority.

#![expect(clippy::unwrap_used, reason = "a test whose cluster answers something else has failed")]

use std::env::consts::ARCH;
use std::fs;
use std::path::Path;

use crate::support::resp::{bulk, ok};
use crate::support::skip::skip;
use crate::support::{Cluster, Node, program, wait_for};

/// Runs `chickadee cert …` and returns whether it succeeded, and its stderr.
fn cert(arguments: &[&str]) -> (bool, String) {
    let done = program().arg("cert").args(arguments).output().unwrap();
    (done.status.success(), String::from_utf8_lossy(&done.stderr).into_owned())
}

fn run_cert(arguments: &[&str]) {
    let (done, words) = cert(arguments);
    assert!(done, "{arguments:?}: {words}");
}

/// Returns the settings of the node `name`, whose files are in `folder`.
fn settings(folder: &Path, name: &str) -> Vec<String> {
    let file =
        |setting: &str, file: String| format!("security.{setting}={}", folder.join(file).display());
    vec![
        file("cert_file", format!("{name}.pem")),
        file("key_file", format!("{name}.key")),
        file("ca_file", "ca.pem".to_owned()),
    ]
}

fn add(cluster: &mut Cluster, folder: &Path, name: &str) -> usize {
    let settings = settings(folder, name);
    cluster.add(&settings.iter().map(String::as_str).collect::<Vec<_>>())
}

fn certificate_expiry(node: &Node) -> f64 {
    node.metric("chickadee_tls_certificate_not_after_timestamp_seconds", "use=\"peer\"")
}

fn reload(node: &Node) -> f64 {
    let done = node.cli(&["reload"]);
    let successful = node.metric("chickadee_config_last_reload_successful", "");
    assert_eq!(done.status.success(), successful > 0.5, "{done:?}");
    successful
}

/// Kubernetes updates a mounted Secret in this way.
#[test]
fn a_certificate_behind_a_swapped_link_is_loaded_without_a_reload() {
    let folder = tempfile::tempdir().unwrap();
    let mounted = folder.path().join("mounted");
    let publish = |valid: &str| {
        let version = folder.path().join(valid);
        let at = version.to_str().unwrap();
        run_cert(&["ca", "--out", at]);
        for name in ["n0", "n1"] {
            run_cert(&["issue", name, "--ca", at, "--out", at, "--valid", valid]);
        }
        let link = folder.path().join("link");
        std::os::unix::fs::symlink(&version, &link).unwrap();
        fs::rename(link, &mounted).unwrap();
    };
    publish("30d");
    let mut cluster = Cluster::new(&[]);
    add(&mut cluster, &mounted, "n0");
    cluster.wait_settled(1);
    let before = certificate_expiry(&cluster.nodes[0]);
    publish("60d");
    wait_for("the new certificate is in use", || {
        (certificate_expiry(&cluster.nodes[0]) > before).then_some(())
    });
    // This node trusts only the new authority.
    add(&mut cluster, &mounted, "n1");
    cluster.wait_settled(2);
}

#[test]
fn nodes_trust_an_operators_authority_and_take_renewed_certificates_while_they_run() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let at = folder.to_str().unwrap();
    run_cert(&["ca", "--out", at]);
    let mut cluster = Cluster::new(&[]);
    for number in 0..3 {
        let name = format!("n{number}");
        run_cert(&["issue", &name, "--ca", at, "--out", at, "--valid", "30d"]);
        add(&mut cluster, folder, &name);
    }
    cluster.wait_settled(3);
    assert_eq!(cluster.client(0).run(&["SET", "key", "value"]), ok());
    assert_eq!(cluster.client(1).run(&["GET", "key"]), bulk("value"));

    // Rotate the authority: all nodes first trust both, then each presents a new certificate.
    let next = folder.join("next");
    let before = certificate_expiry(&cluster.nodes[0]);
    let next_at = next.to_str().unwrap();
    run_cert(&["ca", "--out", next_at]);
    let both = [folder.join("ca.pem"), next.join("ca.pem")].map(|file| fs::read(file).unwrap());
    fs::write(folder.join("ca.pem"), both.concat()).unwrap();
    for node in &cluster.nodes {
        assert!(reload(node) > 0.5);
    }
    for number in 0..3 {
        let name = format!("n{number}");
        run_cert(&["issue", &name, "--ca", next_at, "--out", next_at, "--valid", "60d"]);
        for end in ["key", "pem"] {
            let file = format!("{name}.{end}");
            fs::rename(next.join(&file), folder.join(&file)).unwrap();
        }
        assert!(reload(&cluster.nodes[number]) > 0.5);
        assert!(
            certificate_expiry(&cluster.nodes[number]) > before,
            "the metric shows the expiry of the new certificate"
        );
    }
    fs::copy(next.join("ca.pem"), folder.join("ca.pem")).unwrap();
    for node in &cluster.nodes {
        assert!(reload(node) > 0.5);
    }
    // A restarted node has to open every connection again.
    cluster.nodes[1].kill();
    cluster.nodes[1].start();
    cluster.wait_settled(3);
    assert_eq!(cluster.client(1).run(&["GET", "key"]), bulk("value"));

    // An invalid file changes nothing.
    fs::write(folder.join("n0.pem"), "no certificate\n").unwrap();
    assert!(reload(&cluster.nodes[0]) < 0.5);
    cluster.nodes[0].wait_logged("security.cert_file");
    cluster.wait_settled(3);
}

#[test]
fn a_node_with_a_certificate_of_another_authority_is_kept_out() {
    let folder = tempfile::tempdir().unwrap();
    let ours = folder.path().join("ours");
    let theirs = folder.path().join("theirs");
    for (place, name) in [(&ours, "n0"), (&theirs, "n1")] {
        let at = place.to_str().unwrap();
        run_cert(&["ca", "--out", at]);
        run_cert(&["issue", name, "--ca", at, "--out", at]);
    }
    let mut cluster = Cluster::new(&[]);
    add(&mut cluster, &ours, "n0");
    cluster.wait_settled(1);
    add(&mut cluster, &theirs, "n1");
    // A third node has no certificate files, so it uses the certificate derived from the secret.
    cluster.add(&[]);
    for stranger in [1, 2] {
        wait_for("the stranger says that it is refused", || {
            let status = cluster.nodes[stranger].http("/readyz")?;
            (status.0 == 503 && status.1.contains("peer uses another")).then_some(())
        });
    }
    let members = cluster.nodes[0].json("/v1/members").unwrap();
    assert_eq!(members.as_array().unwrap().len(), 1);
}

/// A certificate proves only that the authority signed it, so the secret must be checked too.
#[test]
fn a_node_with_another_secret_is_kept_out_despite_its_certificate() {
    let folder = tempfile::tempdir().unwrap();
    let at = folder.path().to_str().unwrap();
    run_cert(&["ca", "--out", at]);
    for name in ["n0", "n1"] {
        run_cert(&["issue", name, "--ca", at, "--out", at]);
    }
    let mut cluster = Cluster::new(&[]);
    let other = Cluster::new(&[]);
    add(&mut cluster, folder.path(), "n0");
    cluster.wait_settled(1);
    let mut settings = settings(folder.path(), "n1");
    settings.push(format!("security.secret_file={}", other.secret().display()));
    cluster.add(&settings.iter().map(String::as_str).collect::<Vec<_>>());
    wait_for("the refused node gives the reason", || {
        let (code, reasons) = cluster.nodes[1].http("/readyz")?;
        (code == 503 && reasons.contains("peer uses another cluster secret")).then_some(())
    });
    wait_for("the refusing node logs the reason", || {
        cluster.nodes[0].log().contains("peer uses another cluster secret").then_some(())
    });
    assert_eq!(cluster.nodes[0].status().unwrap()["members"]["alive"], 1);
}

#[test]
fn certificates_are_made_privately_never_overwritten_and_shown_with_their_end() {
    use std::os::unix::fs::PermissionsExt;
    let folder = tempfile::tempdir().unwrap();
    let at = folder.path().to_str().unwrap();
    let (done, words) = cert(&["issue", "n1", "--ca", at]);
    assert!(!done && words.contains("chickadee cert ca"), "{words}");
    run_cert(&["ca", "--out", at, "--cluster", "prod"]);
    let (done, words) = cert(&["ca", "--out", at]);
    assert!(!done && words.contains("ca.key: File exists"), "{words}");
    let host = ["--host", "db1.example.com", "--host", "10.0.0.1"];
    run_cert(&[&["issue", "n1", "--ca", at, "--out", at, "--cluster", "prod"], &host[..]].concat());
    let mode =
        |file: &str| fs::metadata(folder.path().join(file)).unwrap().permissions().mode() & 0o777;
    assert_eq!([mode("ca.key"), mode("n1.key")], [0o600, 0o600]);
    let show = |file: &str| {
        let path = folder.path().join(file);
        let done = program().args(["cert", "show", "--json"]).arg(path).output().unwrap();
        let json = serde_json::from_slice::<serde_json::Value>(&done.stdout).unwrap_or_default();
        (done.status.code(), json)
    };
    let (code, shown) = show("n1.pem");
    assert_eq!(code, Some(0));
    assert_eq!(shown[0]["issuer"], "CN=chickadee prod authority");
    let names = ["db1.example.com", "10.0.0.1", "peer.prod.chickadee"];
    assert_eq!(shown[0]["names"], serde_json::json!(names));
    run_cert(&["issue", "n2", "--ca", at, "--out", at, "--valid", "0s"]);
    assert_eq!(show("n2.pem").0, Some(1), "the certificate has expired");
    assert_eq!(show("n2.key").0, Some(1), "no certificate");
}

#[test]
fn a_node_whose_date_precedes_its_certificate_joins_when_the_clock_is_corrected() {
    let library = format!("/usr/lib/{ARCH}-linux-gnu/faketime/libfaketimeMT.so.1");
    if !Path::new(&library).exists() {
        return skip("no libfaketime, which makes a clock wrong");
    }
    let folder = tempfile::tempdir().unwrap();
    let at = folder.path().to_str().unwrap();
    run_cert(&["ca", "--out", at]);
    run_cert(&["issue", "node", "--ca", at, "--out", at]);
    let mut cluster = Cluster::new(&[]);
    add(&mut cluster, folder.path(), "node");
    let clock = format!("{at}/clock");
    fs::write(&clock, "-3d").unwrap();
    let variables = [
        ("LD_PRELOAD", library.as_str()),
        ("FAKETIME_TIMESTAMP_FILE", &clock),
        ("FAKETIME_CACHE_DURATION", "1"),
        ("DONT_FAKE_MONOTONIC", "1"),
    ];
    cluster.variables = variables.map(|(name, value)| (name.into(), value.into())).to_vec();
    add(&mut cluster, folder.path(), "node");
    cluster.nodes[1].wait_logged("peer certificate is not valid yet");
    fs::write(format!("{clock}.new"), "+0").unwrap();
    fs::rename(format!("{clock}.new"), &clock).unwrap();
    cluster.wait_settled(2);
}
