//! Warnings about authorities that expire before the node's own certificate.

#![expect(clippy::unwrap_used, reason = "a test whose cluster answers something else has failed")]

use std::fs;
use std::os::unix::fs::PermissionsExt;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};

use crate::support::{Cluster, program};

/// Returns a root, two intermediates and a leaf that end in these years, and the leaf's key.
fn chain(years: [i32; 4]) -> (Vec<String>, String) {
    let mut issuer: Option<Issuer<'_, KeyPair>> = None;
    let mut certificates = Vec::new();
    for (depth, year) in years.into_iter().enumerate() {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(["peer.chickadee.chickadee".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, format!("depth {depth}"));
        params.not_after = date_time_ymd(year, 1, 1);
        params.use_authority_key_identifier_extension = true;
        if depth < 3 {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        }
        let signed =
            issuer.map_or_else(|| params.self_signed(&key), |it| params.signed_by(&key, &it));
        certificates.push(signed.unwrap().pem());
        issuer = Some(Issuer::new(params, key));
    }
    (certificates, issuer.unwrap().key().serialize_pem())
}

#[test]
fn the_metric_covers_each_link_of_the_chain_and_the_authorities_in_use() {
    let root = |year| chain([year; 4]).0.remove(0);
    for (years, clients_end, expected) in [
        ([2099, 2098, 2090, 2095], 2099, [2090, 2090, 2090]),
        ([2099, 2091, 2098, 2095], 2099, [2095, 2095, 2091]),
        ([2092, 2098, 2098, 2095], 2099, [2095, 2095, 2092]),
        ([2099, 2098, 2098, 2095], 2093, [2095, 2095, 2093]),
    ] {
        let mut cluster = Cluster::new(&["client.tls_listen=127.0.0.1:0"]);
        let (links, key) = chain(years);
        let own: String = links[1..].iter().rev().map(String::as_str).collect();
        for (setting, text) in [
            ("security.cert_file", &own),
            ("security.key_file", &key),
            ("security.ca_file", &[root(2080), links[0].clone(), root(2100)].concat()),
            ("client.tls_cert_file", &own),
            ("client.tls_key_file", &key),
            ("client.tls_client_ca_file", &[2001, clients_end, 2100].map(root).concat()),
        ] {
            let path = cluster.secret().with_file_name(setting);
            fs::write(&path, text).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
            cluster.settings.push(format!("{setting}={}", path.display()));
        }
        cluster.add(&[]);
        let metric = "chickadee_tls_certificate_not_after_timestamp_seconds";
        let ends = ["client", "peer", "authority"]
            .map(|it| cluster.nodes[0].metric(metric, it).to_string());
        assert_eq!(
            ends,
            expected.map(|year| date_time_ymd(year, 1, 1).unix_timestamp().to_string())
        );
    }
}

#[test]
fn issuing_warns_only_if_the_certificate_outlives_its_authority() {
    let folder = tempfile::tempdir().unwrap();
    let warns = |args: &[&str]| {
        let output = program().arg("cert").args(args).current_dir(folder.path()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).contains("outlives its authority")
    };
    assert!(!warns(&["ca", "--valid", "30d"]));
    assert!(!warns(&["issue", "short", "--valid", "29d"]));
    assert!(warns(&["issue", "long", "--valid", "31d"]));
}
