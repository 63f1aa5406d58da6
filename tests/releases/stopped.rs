//! The stopped nodes of every release restart with this one as one cluster, with all their keys.
//!
//! A fixture has the secret, the data folder of each node under the node's name, and [`FILE`].

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use chickadee_node::persist::{MemoryStorage, NodeFile, Storage};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64;

use crate::release::{
    LONG_TIMEOUTS, OLDEST_LEVEL, ask, cluster_level, cluster_of, fixture, fixtures,
    recorded_releases,
};
use crate::stored::{assert_nothing_reported, identity, import_snapshots, install, read};
use crate::support::resp::Client;
use crate::support::{Cluster, Node, PROGRAM, free_port, wait_for};

/// The fixture of three stopped nodes, within those of a release.
pub(crate) const FOLDER: &str = "cluster";
/// That fixture of release 0.3.0.
pub(crate) const LEVEL_THREE: &str = "948f281/cluster";
/// The fixture of three nodes of release 0.4.0 that stopped while their cluster was at level 3.
pub(crate) const UNRAISED: &str = "unraised";
/// The fixture of a node that wrote [`PROVISIONAL_KEY`] after the other two had crashed.
pub(crate) const PROVISIONAL: &str = "provisional";
/// The same for a node of release 0.5.0 that had also started slots empty, and lists them as gaps.
pub(crate) const GAPS: &str = "gaps";
pub(crate) const PROVISIONAL_KEY: &str = "written-alone";
pub(crate) const PROVISIONAL_FILE: &str = "provisional-writes";

/// The file with the [`StoppedCluster`].
pub(crate) const FILE: &str = "cluster.json";

/// Enough keys that each node lacks some of them.
const KEYS: usize = 60;

/// The state of a cluster before it stopped.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StoppedCluster {
    pub(crate) level: u64,
    pub(crate) id: Option<String>,
    /// The [`identity`] of each node whose folder is recorded.
    pub(crate) identities: Vec<Value>,
    /// The peer port of each member.
    pub(crate) ports: Vec<u16>,
}

/// The configured seeds of each node.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Seeding {
    /// All nodes.
    All,
    /// The nodes before it, so the first one has none.
    Earlier,
}

/// Returns the files of a data folder, apart from its lock.
pub(crate) fn files(folder: &Path) -> BTreeMap<String, Vec<u8>> {
    let entries = fs::read_dir(folder).unwrap().map(Result::unwrap);
    entries
        .filter(|it| it.file_name() != "lock")
        .map(|it| (it.file_name().into_string().unwrap(), fs::read(it.path()).unwrap()))
        .collect()
}

fn node_file(node: &Node) -> NodeFile {
    let storage = MemoryStorage::default();
    storage.write("node", &fs::read(node.data().join("node")).unwrap()).unwrap();
    NodeFile::read(&storage).unwrap().unwrap()
}

/// Returns the cluster id that the node has logged last.
pub(crate) fn cluster_id(node: &Node) -> Option<String> {
    let log = node.log();
    let line = log.lines().rfind(|line| line.contains("cluster id adopted"))?;
    line.split(|it: char| !it.is_ascii_hexdigit()).find(|word| word.len() == 16).map(str::to_owned)
}

/// Starts three nodes of `program` with the keys that [`assert_keys`] expects. The first one has no
/// seeds.
pub(crate) fn filled_cluster(program: &Path) -> Cluster {
    let cluster = cluster_of(program, 3);
    let client = &mut cluster.client(0);
    for number in 0..=KEYS {
        read(client, &format!("SET key:{number} {number}"));
    }
    read(client, &format!("DEL key:{KEYS}"));
    wait_for("each node has stored the others", || {
        cluster.nodes.iter().all(|node| node_file(node).members.len() == 2).then_some(())
    });
    cluster
}

pub(crate) fn assert_keys(node: &Node, context: &str) {
    let client = &mut Client::connect(node.address("client"));
    for number in 0..KEYS {
        assert_eq!(read(client, &format!("GET key:{number}")), number.to_string(), "{context}");
    }
    assert_eq!(read(client, &format!("EXISTS key:{KEYS}")), "0", "{context}");
}

/// Asserts that the nodes of a settled cluster have all keys, one id, and `level` in their files.
pub(crate) fn assert_whole(cluster: &Cluster, level: u64, context: &str) {
    for node in &cluster.nodes {
        assert_keys(node, context);
        assert_eq!(cluster_level(node), level, "{context}");
        assert_eq!(u64::from(node_file(node).level), level, "{context}");
        wait_for("the nodes have one cluster id", || {
            (cluster_id(node)? == cluster_id(&cluster.nodes[0])?).then_some(())
        });
    }
}

/// Replaces the members' ports in a node file, because other tests may have the recorded ones. The
/// rest keeps the bytes that the release wrote.
fn move_ports(file: &[u8], from: &[u16], to: &[u16]) -> Vec<u8> {
    // The ports of tests take three bytes as a varint.
    let address = |port: u16| {
        let [low, middle, high] = [0, 7, 14].map(|shift| (port >> shift).to_le_bytes()[0]);
        [0, 127, 0, 0, 1, low | 0x80, middle | 0x80, high]
    };
    let mut body = file[..file.len() - 8].to_vec();
    for (from, to) in from.iter().zip(to) {
        if let Some(at) = file.windows(8).position(|it| it == address(*from)) {
            body[at..at + 8].copy_from_slice(&address(*to));
        }
    }
    body.extend(xxh3_64(&body).to_le_bytes());
    body
}

fn recorded(name: &str) -> StoppedCluster {
    serde_json::from_value(fixture(name, FILE)).unwrap()
}

/// Starts nodes of `program` on copies of the folders of a fixture.
fn started(program: &Path, name: &str, seeding: Seeding) -> Cluster {
    let recorded = recorded(name);
    let mut cluster = Cluster::with_program(program, LONG_TIMEOUTS);
    install(&fixtures(name).join("secret"), &cluster.secret());
    let ports: Vec<u16> = recorded.ports.iter().map(|_| free_port()).collect();
    for (number, port) in ports.iter().enumerate().take(recorded.identities.len()) {
        let seeds = match seeding {
            Seeding::All => &ports[..],
            Seeding::Earlier => &ports[..number],
        };
        cluster.add_stopped(*port, seeds, &[]);
        let node = &mut cluster.nodes[number];
        let folder = fixtures(name).join(&node.name);
        let files = files(&folder);
        fs::create_dir(node.data()).unwrap();
        for file in files.keys() {
            install(&folder.join(file), &node.data().join(file));
        }
        let moved = move_ports(&files["node"], &recorded.ports, &ports);
        fs::write(node.data().join("node"), moved).unwrap();
        assert!(node_file(node).members.iter().all(|it| ports.contains(&it.peer.port())));
        node.start();
    }
    cluster
}

/// Starts the three nodes of a fixture with `program`, and waits until their cluster has settled.
pub(crate) fn restarted(program: &Path, name: &str, seeding: Seeding) -> Cluster {
    let cluster = started(program, name, seeding);
    cluster.wait_settled(3);
    cluster
}

fn assert_every_release_restarts(seeding: Seeding) {
    let unraised = format!("52cd4e5/{UNRAISED}");
    assert_eq!(recorded(&unraised).level, 3);
    let names = recorded_releases().into_iter().map(|release| format!("{release}/{FOLDER}"));
    for name in names.chain([unraised]) {
        let recorded = recorded(&name);
        let cluster = restarted(Path::new(PROGRAM), &name, seeding);
        assert_whole(&cluster, recorded.level.max(OLDEST_LEVEL), &name);
        cluster.nodes.iter().for_each(|node| assert_nothing_reported(node, &name));
        let identities: Vec<_> = cluster.nodes.iter().map(identity).collect();
        assert_eq!(identities, recorded.identities, "{name}");
        if recorded.level >= 4 {
            assert_eq!(cluster_id(&cluster.nodes[0]), recorded.id, "{name}");
        }
    }
}

#[test]
fn three_stopped_nodes_of_every_release_restart_as_one_cluster() {
    assert_every_release_restarts(Seeding::All);
}

#[test]
fn a_first_node_without_seeds_finds_its_former_members_of_every_release() {
    assert_every_release_restarts(Seeding::Earlier);
}

#[test]
fn the_snapshots_of_three_nodes_of_every_release_are_imported() {
    let cluster = cluster_of(Path::new(PROGRAM), 1);
    for release in recorded_releases() {
        let files = ["n0", "n1", "n2"].map(|node| format!("{release}/{FOLDER}/{node}/snapshot"));
        assert_eq!(import_snapshots(&cluster, &files)["keys"], KEYS, "{release}");
        assert_keys(&cluster.nodes[0], &release);
    }
}

#[test]
fn the_folder_of_52cd4e5_keeps_its_cluster_id_and_its_provisional_writes() {
    assert_provisional_writes_are_kept(&format!("52cd4e5/{PROVISIONAL}"));
}

#[test]
fn the_folders_of_4597a9d_keep_their_provisional_writes_with_and_without_gaps() {
    for folder in [PROVISIONAL, GAPS] {
        assert_provisional_writes_are_kept(&format!("4597a9d/{folder}"));
    }
}

#[test]
fn the_folders_of_levels_6_and_7_keep_their_provisional_writes() {
    for release in ["3a20b70", "660eb4c"] {
        assert_provisional_writes_are_kept(&format!("{release}/{PROVISIONAL}"));
    }
}

/// The node lacks its two former members, so it serves only after `form`.
fn assert_provisional_writes_are_kept(name: &str) {
    let cluster = started(Path::new(PROGRAM), name, Seeding::All);
    let node = &cluster.nodes[0];
    node.wait_logged("formed the cluster");
    assert_eq!(cluster_id(node).unwrap(), recorded(name).id.unwrap());
    node.wait_logged("provisional writes are set aside");
    assert!(!node.data().join(PROVISIONAL_FILE).exists(), "{name}");
    ask(Path::new(PROGRAM), node, "form");
    cluster.wait_settled(1);
    let client = &mut cluster.client(0);
    assert_eq!(read(client, &format!("GETDEL {PROVISIONAL_KEY}")), "kept", "{name}");

    let file = node.data().join(format!("{PROVISIONAL_FILE}-unused-1"));
    let doctor = String::from_utf8(node.cli(&["doctor"]).stdout).unwrap();
    assert!(doctor.contains(file.to_str().unwrap()), "{name}: {doctor}");
    ask(Path::new(PROGRAM), node, &format!("import {}", file.display()));
    assert_eq!(read(client, &format!("GET {PROVISIONAL_KEY}")), "kept", "{name}");
}
