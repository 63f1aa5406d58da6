//! Clients over TLS: real nodes, a rustls client, and redis-cli if it is installed.

#![expect(clippy::unwrap_used, reason = "a test that cannot set up has failed")]
#![expect(clippy::float_cmp, reason = "these metrics are whole numbers")]

use std::collections::BTreeSet;
use std::fs;
use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, Output};

use chickadee_base::limits::CLIENT_HANDSHAKES_MAX;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::version::{TLS12, TLS13};

use crate::support::resp::Client;
use crate::support::skip::skip;
use crate::support::{Cluster, wait_for};
use crate::tls::{Authority, Files, TlsClient, client_hello};

const ANY: &str = "client.tls_listen=127.0.0.1:0";
const ANY_CLUSTER: &str = "client.cluster_tls_listen=127.0.0.1:0";

fn file(setting: &str, path: &Path) -> String {
    format!("client.{setting}={}", path.display())
}

/// Returns the settings of a node with TLS ports. If `authority` is given, clients need a
/// certificate from it.
fn settings(own: &Files, authority: Option<&Path>) -> Vec<String> {
    let mut settings = vec![ANY.to_owned(), ANY_CLUSTER.to_owned()];
    settings.push(file("tls_cert_file", &own.certificate));
    settings.push(file("tls_key_file", &own.key));
    settings.extend(authority.map(|path| file("tls_client_ca_file", path)));
    settings
}

fn started(count: usize, settings: &[String]) -> Cluster {
    Cluster::started(count, &settings.iter().map(String::as_str).collect::<Vec<_>>())
}

/// Runs redis-cli over TLS. Returns `None` if it is not installed.
fn redis_cli(address: SocketAddr, tls: &[&Path], command: &[&str]) -> Option<Output> {
    let mut program = Command::new("redis-cli");
    program.args(["-h", "127.0.0.1", "-p", &address.port().to_string(), "--tls"]);
    for (flag, path) in ["--cacert", "--cert", "--key"].iter().zip(tls) {
        program.arg(flag).arg(path);
    }
    match program.args(command).output() {
        Ok(output) => Some(output),
        Err(error) => {
            skip(&format!("redis-cli does not run ({error})"));
            None
        }
    }
}

#[test]
fn clients_are_served_over_tls_as_over_tcp() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new(folder.path(), "authority");
    let own = authority.issue("node", 2099);
    let cluster = started(1, &settings(&own, None));
    let node = &cluster.nodes[0];
    let address = node.address("client_tls");
    for version in [&TLS12, &TLS13] {
        let mut client = TlsClient::connect(address, &authority.file, None, &[version]).unwrap();
        assert_eq!(client.ask("SET a 1").unwrap(), "+OK");
        assert_eq!(client.ask("INCR a").unwrap(), ":2");
        assert_eq!(node.metric("chickadee_clients", "kind=\"tls\""), 1.0);
        // A reply larger than the TLS and socket buffers.
        assert_eq!(client.ask("SETRANGE large 8000000 x").unwrap(), ":8000001");
        assert_eq!(client.ask("GET large").unwrap(), "$8000001");
        assert_eq!(client.line().unwrap().len(), 8_000_001);
        assert_eq!(client.ask("QUIT").unwrap(), "+OK");
        // The node closes the connection after `QUIT`.
        assert_eq!(client.line().unwrap_err().kind(), std::io::ErrorKind::UnexpectedEof);
        wait_for("the client is gone", || {
            (node.metric("chickadee_clients", "kind=\"tls\"") == 0.0).then_some(())
        });
    }
    let end = node.metric("chickadee_tls_certificate_not_after_timestamp_seconds", "client");
    assert_eq!(end, 4_070_908_800.0, "2099-01-01");
    if let Some(said) = redis_cli(address, &[&authority.file], &["GET", "a"]) {
        assert_eq!(String::from_utf8_lossy(&said.stdout), "2\n", "{said:?}");
    }
    // Plain text is rejected and counted, and other clients are unaffected.
    let mut plain = Client::connect(address);
    assert!(plain.try_run(&["PING"]).is_err());
    wait_for("the failed handshake is counted", || {
        let rejected = node.metric("chickadee_client_rejections_total", "reason=\"tls\"");
        (rejected == 1.0).then_some(())
    });
    assert!(TlsClient::connect(address, &authority.file, None, &[&TLS13]).is_ok());
}

#[test]
fn a_client_authority_admits_only_its_own_certificates() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new(folder.path(), "authority");
    let strangers = Authority::new(folder.path(), "strangers");
    let own = authority.issue("node", 2099);
    let known = authority.issue("known", 2099);
    let stranger = strangers.issue("stranger", 2099);
    let expired = authority.issue("expired", 2021);
    let cluster = started(1, &settings(&own, Some(&authority.file)));
    let node = &cluster.nodes[0];
    let address = node.address("client_tls");
    let connect = |own: Option<&Files>, version| {
        TlsClient::connect(address, &authority.file, own, &[version])
    };
    for version in [&TLS12, &TLS13] {
        assert_eq!(connect(Some(&known), version).unwrap().ask("ECHO hi").unwrap(), "$2");
        for wrong in [None, Some(&stranger), Some(&expired)] {
            assert!(connect(wrong, version).is_err(), "{wrong:?}");
        }
    }
    wait_for("each refusal is counted", || {
        let reason = "reason=\"certificate\"";
        (node.metric("chickadee_client_rejections_total", reason) == 6.0).then_some(())
    });
    let with = [authority.file.as_path(), &known.certificate, &known.key];
    if let Some(said) = redis_cli(address, &with, &["PING"]) {
        assert_eq!(String::from_utf8_lossy(&said.stdout), "PONG\n", "{said:?}");
        let said = redis_cli(address, &with[..1], &["PING"]).unwrap();
        assert!(!said.status.success(), "{said:?}");
    }
}

#[test]
fn a_reload_swaps_the_certificate_and_a_wrong_one_changes_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new(folder.path(), "authority");
    let strangers = Authority::new(folder.path(), "strangers");
    let own = authority.issue("node", 2099);
    let known = authority.issue("known", 2099);
    let stranger = strangers.issue("stranger", 2099);
    let trusted = folder.path().join("trusted.pem");
    fs::copy(&authority.file, &trusted).unwrap();
    let cluster = started(1, &settings(&own, Some(&trusted)));
    let node = &cluster.nodes[0];
    let address = node.address("client_tls");
    let connect = |own: &Files| TlsClient::connect(address, &authority.file, Some(own), &[&TLS13]);
    let mut before = connect(&known).unwrap();
    let first = before.shown();

    // A new certificate in the same files, and a different authority for clients.
    let second = authority.issue("node", 2098);
    fs::copy(&strangers.file, &trusted).unwrap();
    node.signal("HUP");
    let reloaded = |count: usize| {
        wait_for("the settings are read again", || {
            (node.log().matches("settings were read again").count() == count).then_some(())
        });
    };
    reloaded(1);
    let after = connect(&stranger).unwrap().shown();
    assert_eq!(after, CertificateDer::from_pem_file(&second.certificate).unwrap());
    assert_ne!(after, first);
    assert!(connect(&known).is_err(), "the old client CA must no longer be trusted");
    assert_eq!(before.ask("PING").unwrap(), "+PONG", "old connections live");
    let end = node.metric("chickadee_tls_certificate_not_after_timestamp_seconds", "client");
    assert_eq!(end, 4_039_372_800.0, "2098-01-01");

    // A key that does not belong to the certificate.
    let other = authority.issue("other", 2097);
    fs::copy(&other.key, &second.key).unwrap();
    node.signal("HUP");
    wait_for("the log reports the wrong key", || {
        let log = node.log();
        let (_, reason) = log.split_once("settings were not applied")?;
        reason.contains("is not the key of the certificate in").then_some(())
    });
    assert_eq!(node.metric("chickadee_config_last_reload_successful", ""), 0.0);
    assert_eq!(connect(&stranger).unwrap().shown(), after);
}

#[test]
fn a_node_that_cannot_serve_tls_does_not_start_and_says_why() {
    use std::os::unix::fs::PermissionsExt;
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new(folder.path(), "authority");
    let own = authority.issue("node", 2099);
    let refused = |settings: &[String], part: &str| {
        let mut command = crate::support::program();
        command.args(["serve", "--set", "client.listen=127.0.0.1:0"]);
        command.args(["--set", "gossip.listen=127.0.0.1:0", "--set", "peer.listen=127.0.0.1:0"]);
        command.args(["--set", "admin.listen=127.0.0.1:0", "--set"]);
        command.arg(format!("node.data_dir={}", folder.path().join("data").display()));
        for setting in settings {
            command.args(["--set", setting]);
        }
        let output = command.output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && said.contains(part), "{settings:?}: {said}");
    };
    let certificate = file("tls_cert_file", &own.certificate);
    let key = file("tls_key_file", &own.key);
    refused(&[ANY.to_owned()], "client.tls_cert_file and client.tls_key_file");
    refused(&[ANY_CLUSTER.to_owned(), certificate.clone()], "client.tls_key_file");
    let absent = file("tls_cert_file", &folder.path().join("absent"));
    refused(&[ANY.to_owned(), absent, key.clone()], "client.tls_cert_file");
    let open = "client.tls_listen=0.0.0.0:0".to_owned();
    refused(&[open, certificate.clone(), key.clone()], "client.tls_client_ca_file");
    fs::set_permissions(&own.key, fs::Permissions::from_mode(0o640)).unwrap();
    fs::set_permissions(&own.key, fs::Permissions::from_mode(0o604)).unwrap();
    refused(&[ANY.to_owned(), certificate, key], "chmod 600");
}

/// Neither silent connections nor stalled handshakes may lock other clients out.
#[test]
fn stalled_handshakes_do_not_lock_clients_out() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new(folder.path(), "authority");
    let own = authority.issue("node", 2099);
    let cluster = started(1, &settings(&own, None));
    let address = cluster.nodes[0].address("client_tls");
    let connect = || TlsClient::connect(address, &authority.file, None, &[&TLS13]);
    let silent: Vec<TcpStream> =
        (0..CLIENT_HANDSHAKES_MAX).map(|_| TcpStream::connect(address).unwrap()).collect();
    let _first = connect().unwrap();
    for mut stream in &silent {
        stream.write_all(&client_hello(&authority.file)).unwrap();
    }
    let _second = wait_for("the node accepts another handshake", || connect().ok());
    let timed_out = cluster.nodes[0].metric("chickadee_client_rejections_total", "reason=\"tls\"");
    assert_eq!(timed_out, 0.0, "the client must be served before a stalled handshake times out");
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn an_expired_certificate_is_reported_until_a_complete_pair_replaces_it() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new(folder.path(), "authority");
    let own = authority.issue("node", 2021);
    let cluster = started(1, &settings(&own, None));
    let node = &cluster.nodes[0];
    node.wait_logged("certificate has expired");
    node.wait_logged("ends=2021-01-01T00:00:00.000Z");
    assert!(node.cli(&["reload"]).status.success(), "the certificate in use blocks no reload");

    let renewed = authority.issue("renewed", 2099);
    fs::copy(&renewed.certificate, &own.certificate).unwrap();
    node.wait_logged("is not the key of the certificate");
    let doctor = node.cli(&["doctor", "--json"]);
    let findings = String::from_utf8_lossy(&doctor.stdout);
    assert!(findings.contains("the client certificate in use ended at 2021"), "{findings}");
    assert!(!doctor.status.success());
    let wait_for_verdict = |is_faulty: bool| {
        wait_for("the verdict matches the certificate", || {
            let said = node.status()?["verdict"]["said"].to_string();
            let found = ["has expired", "cannot be used"].map(|text| said.contains(text));
            (found == [is_faulty; 2]).then_some(())
        });
    };
    wait_for_verdict(true);

    fs::copy(&renewed.key, &own.key).unwrap();
    node.wait_logged("changed certificate files were loaded");
    wait_for_verdict(false);
    let connect =
        || TlsClient::connect(node.address("client_tls"), &authority.file, None, &[&TLS13]);
    let expected = CertificateDer::from_pem_file(&renewed.certificate).unwrap();
    assert_eq!(connect().unwrap().shown(), expected);

    authority.issue("node", 2022);
    node.wait_logged("is valid only from");
    assert_eq!(connect().unwrap().shown(), expected, "an expired one replaces no valid one");

    let refuses_reload = || {
        let reload = node.cli(&["reload"]);
        let error = String::from_utf8_lossy(&reload.stderr);
        assert!(!reload.status.success() && error.contains("is valid only from"), "{reload:?}");
        assert_eq!(connect().unwrap().shown(), expected);
    };
    refuses_reload();
    authority.issue_for("node", &["127.0.0.1"], 2098..2099);
    refuses_reload();

    // A valid certificate, followed by an expired one with the name of its issuer.
    let issuer = Authority::new(folder.path(), "root").issue("authority", 2021);
    let leaf = authority.issue("leaf", 2099);
    let chain = [&leaf, &issuer].map(|files| fs::read(&files.certificate).unwrap());
    fs::write(&own.certificate, chain.concat()).unwrap();
    fs::copy(&leaf.key, &own.key).unwrap();
    refuses_reload();
}

/// A listener beyond loopback needs no password if it requires client certificates.
#[test]
fn client_certificates_replace_a_password() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new(folder.path(), "authority");
    let own = authority.issue("node", 2099);
    let mut settings = settings(&own, Some(&authority.file));
    settings[0] = "client.tls_listen=0.0.0.0:0".to_owned();
    let cluster = started(1, &settings);
    let port = cluster.nodes[0].address("client_tls").port();
    let address = SocketAddr::from(([127, 0, 0, 1], port));
    assert!(TlsClient::connect(address, &authority.file, Some(&own), &[&TLS13]).is_ok());
    assert!(TlsClient::connect(address, &authority.file, None, &[&TLS13]).is_err());
}

#[test]
fn the_slot_map_over_tls_names_tls_ports_only() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new(folder.path(), "authority");
    let own = authority.issue("node", 2099);
    let cluster = started(3, &settings(&own, None));
    let ports: Vec<u16> =
        cluster.nodes.iter().map(|node| node.address("cluster_tls").port()).collect();
    let all: BTreeSet<u16> = ports.iter().copied().collect();
    for node in &cluster.nodes {
        for which in ["client_tls", "cluster_tls"] {
            let address = node.address(which);
            let mut client = TlsClient::connect(address, &authority.file, None, &[&TLS13]).unwrap();
            let named = ports_of_slots(&mut client);
            assert_eq!(named, all, "each node masters some slots");
        }
        let plain = node.address("cluster").port();
        let mut client = Client::connect(node.address("cluster"));
        let text = format!("{:?}", client.run(&["CLUSTER", "SLOTS"]));
        assert!(text.contains(&format!("Int({plain})")), "{text}");
        assert!(ports.iter().all(|port| !text.contains(&format!("Int({port})"))), "{text}");
    }
}

/// Checks that `CLUSTER SLOTS` covers every slot, and returns the ports of the masters.
fn ports_of_slots(client: &mut TlsClient) -> BTreeSet<u16> {
    let integer = |line: &str| line.strip_prefix(':').unwrap().parse::<u16>().unwrap();
    let header = client.ask("CLUSTER SLOTS").unwrap();
    let ranges: usize = header.strip_prefix('*').unwrap().parse().unwrap();
    let mut ports = BTreeSet::new();
    let mut slots = 0;
    for _range in 0..ranges {
        // *n :first :last, then for each node *4 $n host :port $40 id *0
        let lines: Vec<String> = (0..3).map(|_| client.line().unwrap()).collect();
        slots += u32::from(integer(&lines[2]) - integer(&lines[1])) + 1;
        let nodes: usize = lines[0].strip_prefix('*').unwrap().parse::<usize>().unwrap() - 2;
        for place in 0..nodes {
            let lines: Vec<String> = (0..7).map(|_| client.line().unwrap()).collect();
            if place == 0 {
                ports.insert(integer(&lines[3]));
            }
        }
    }
    assert_eq!(slots, 16_384);
    ports
}
