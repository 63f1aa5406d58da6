//! The data folder of every release opens without loss: identity, key ring, and every key.
//!
//! `contents.json`, next to each folder, holds the release's own replies from before it stopped.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::release::{ask, cluster_of, fixture, fixtures, recorded_releases};
use crate::support::resp::{Client, Reply, ok};
use crate::support::{Cluster, Node, PROGRAM};

/// The fixture that `chickadee export` has written, if the release has that verb.
pub(crate) const EXPORT: &str = "export.rdb";

/// The recorded contents of a node.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Contents {
    /// The result of [`identity`].
    pub(crate) identity: Value,
    /// Read commands in the order in which they ran, each with the result of [`read`].
    pub(crate) reads: Vec<(String, String)>,
    /// The keys, each with its `DUMP` payload in Base64.
    pub(crate) dumps: Vec<(String, String)>,
}

/// Returns the strings and numbers of a reply, in order.
pub(crate) fn flatten(reply: &Reply) -> Vec<String> {
    match reply {
        Reply::Array(Some(items)) => items.iter().flat_map(flatten).collect(),
        Reply::Int(number) => vec![number.to_string()],
        Reply::Bulk(None) | Reply::Array(None) => vec!["(nil)".to_owned()],
        Reply::Simple(_) | Reply::Error(_) | Reply::Bulk(Some(_)) => Vec::from_iter(reply.text()),
    }
}

/// Runs a command that must succeed. Returns its reply as words, sorted where it has no order.
pub(crate) fn read(client: &mut Client, line: &str) -> String {
    let command: Vec<&str> = line.split(' ').collect();
    let reply = client.run(&command);
    assert!(!reply.is_error(), "{line}: {reply:?}");
    let mut words = flatten(&reply);
    if command[0] == "HGETALL" {
        words = words.chunks(2).map(|pair| pair.join("=")).collect();
    }
    if matches!(command[0], "HGETALL" | "SMEMBERS" | "KEYS") {
        words.sort();
    }
    words.join(" ")
}

/// Returns what the admin API reports of the node file and the key ring: the node id, two cluster
/// facts, and the gossip keys.
pub(crate) fn identity(node: &Node) -> Value {
    let facts = node.json("/v1/cluster").unwrap();
    let key = |key: &Value| format!("{} {} {}", key["id"], key["primary"], key["fingerprint"]);
    let keys = node.json("/v1/keys").unwrap();
    serde_json::json!({
        "id": node.status().unwrap()["node"]["id"],
        "cluster": facts["name"],
        "ring_grace_seconds": facts["ring_grace_seconds"],
        "keys": keys.as_array().unwrap().iter().map(key).collect::<Vec<_>>(),
    })
}

pub(crate) fn contents(release: &str) -> Contents {
    let contents: Contents = serde_json::from_value(fixture(release, "contents.json")).unwrap();
    assert!(contents.reads.len() > 5, "{release} has too few keys");
    contents
}

/// Copies a file and sets the mode that a node uses, which git does not preserve.
pub(crate) fn install(from: &Path, to: &Path) {
    fs::copy(from, to).unwrap();
    fs::set_permissions(to, fs::Permissions::from_mode(0o600)).unwrap();
}

/// Starts a node of `program` on a copy of the data folder of `release`.
pub(crate) fn opened(program: &Path, release: &str) -> Cluster {
    opened_with(program, release, &[])
}

/// Like [`opened`], with further arguments for the node.
pub(crate) fn opened_with(program: &Path, release: &str, arguments: &[&str]) -> Cluster {
    let mut cluster = cluster_of(program, 1);
    install(&fixtures(release).join("secret"), &cluster.secret());
    let node = &mut cluster.nodes[0];
    node.kill();
    fs::remove_dir_all(node.data()).unwrap();
    fs::create_dir(node.data()).unwrap();
    for file in fs::read_dir(fixtures(release).join("data")).unwrap().map(Result::unwrap) {
        install(&file.path(), &node.data().join(file.file_name()));
    }
    node.args.extend(arguments.iter().map(|argument| (*argument).to_owned()));
    node.start();
    ask(program, node, "status --wait ready");
    cluster
}

pub(crate) fn assert_reads(client: &mut Client, release: &str, contents: &Contents) {
    for (line, expected) in &contents.reads {
        assert_eq!(&read(client, line), expected, "{release}: {line}");
    }
}

/// Asserts that a node has reported no loss, and set no file aside.
pub(crate) fn assert_nothing_reported(node: &Node, context: &str) {
    let log = node.log();
    for report in ["begin empty", "went back", "may have missed", "set aside", "given up"] {
        assert!(!log.contains(report), "{context}: {log}");
    }
    for metric in ["chickadee_slots_lost", "chickadee_slots_rolled_back"] {
        assert!(node.metric(metric, "") < 0.5, "{context}: {metric}");
    }
}

#[test]
fn the_data_folder_of_every_release_opens_without_loss() {
    for release in recorded_releases() {
        let cluster = opened(Path::new(PROGRAM), &release);
        let contents = contents(&release);
        assert_eq!(identity(&cluster.nodes[0]), contents.identity, "{release}");
        assert_nothing_reported(&cluster.nodes[0], &release);
        assert_reads(&mut cluster.client(0), &release, &contents);
    }
}

#[test]
fn the_dump_payloads_of_every_release_are_restored() {
    let mut restored = 0;
    for release in recorded_releases() {
        let cluster = opened(Path::new(PROGRAM), &release);
        let contents = contents(&release);
        let mut client = cluster.client(0);
        for (key, payload) in &contents.dumps {
            let expiry = client.run(&["PEXPIRETIME", key]).int().unwrap().max(0).to_string();
            assert_eq!(client.run(&["DEL", key]), Reply::Int(1), "{release}: {key}");
            let payload = STANDARD.decode(payload).unwrap();
            let restore = [b"RESTORE", key.as_bytes(), expiry.as_bytes(), &payload, b"ABSTTL"];
            assert_eq!(client.run(&restore), ok(), "{release}: {key}");
            restored += 1;
        }
        assert_reads(&mut client, &release, &contents);
    }
    assert!(restored >= 10, "only {restored} payloads are recorded");
}

#[test]
fn the_export_of_every_release_is_imported() {
    let mut releases = recorded_releases();
    releases.retain(|release| fixtures(release).join(EXPORT).exists());
    assert!(!releases.is_empty(), "no export is recorded");
    for release in releases {
        let cluster = cluster_of(Path::new(PROGRAM), 1);
        let output =
            cluster.nodes[0].cli(&["import", fixtures(&release).join(EXPORT).to_str().unwrap()]);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        assert_reads(&mut cluster.client(0), &release, &contents(&release));
    }
}

/// Empties the cluster, imports snapshots of the fixtures, and returns the summary.
pub(crate) fn import_snapshots(cluster: &Cluster, files: &[String]) -> Value {
    read(&mut cluster.client(0), "FLUSHALL");
    let paths: Vec<_> = files.iter().map(|file| fixtures(file)).collect();
    let mut arguments = vec!["import", "--json"];
    arguments.extend(paths.iter().map(|path| path.to_str().unwrap()));
    let output = cluster.nodes[0].cli(&arguments);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn the_snapshot_of_every_release_is_imported() {
    let cluster = cluster_of(Path::new(PROGRAM), 1);
    for release in recorded_releases() {
        import_snapshots(&cluster, &[format!("{release}/data/snapshot")]);
        let mut contents = contents(&release);
        // Function libraries have a file of their own.
        contents.reads.retain(|(it, _)| !it.starts_with("FCALL") && !it.starts_with("FUNCTION"));
        assert_reads(&mut cluster.client(0), &release, &contents);
    }
}

#[test]
fn the_fixtures_of_2094779_have_the_formats_of_level_two() {
    for (file, marker) in
        [("data/node", "CHKNODE2"), ("data/functions", "CHKFUNC1"), (EXPORT, "REDIS")]
    {
        let bytes = fs::read(fixtures("2094779").join(file)).unwrap();
        assert!(bytes.starts_with(marker.as_bytes()), "{file}");
    }
    let Contents { reads, dumps, .. } = contents("2094779");
    assert!(reads.iter().any(|(line, _)| line.starts_with("FCALL")));
    let (_, payload) = dumps.iter().find(|(key, _)| key == "string").unwrap();
    // Redis writes the type 0, the length, and the string.
    assert!(STANDARD.decode(payload).unwrap().starts_with(b"\0\x0bchick-a-dee"));
}
