//! Records the fixtures of a release by running that release's executable. The shell script
//! `tests/releases/record` runs these tests.

use std::fs;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use serde_json::Map;

use crate::probe::{Surface, wait_for_overview};
use crate::release::{
    add_key, ask, cluster_level, cluster_of, fixtures, offers, released_program, run,
};
use crate::stopped::{Seeding, StoppedCluster};
use crate::stored::{Contents, EXPORT, identity, opened, read};
use crate::support::resp::{Client, Reply};
use crate::support::{Cluster, Node, wait_for};
use crate::{intent_table, replay, stopped, surface, users, watermark};

/// The start of the year 2200, in milliseconds since 1970.
const FAR_FUTURE: &str = "7258118400000";

/// Elements of a large collection: enough for several blocks.
const LARGE: usize = 300;

/// A library whose function has a description and a flag.
const LIBRARY: &str = "#!lua name=birds\nredis.register_function{function_name='song', \
    description='reads a key', flags={'no-writes'}, \
    callback=function(keys) return redis.call('GET', keys[1]) end}";

fn release() -> String {
    std::env::var("RELEASE").expect("tests/releases/record sets RELEASE")
}

fn folder() -> PathBuf {
    let folder = fixtures(&release());
    fs::create_dir_all(&folder).unwrap();
    folder
}

/// Copies the secret, and the files that the cluster's only node has written.
fn copy_data(cluster: &Cluster, to: &Path) {
    fs::create_dir_all(to.join("data")).unwrap();
    for name in ["node", "keys", "snapshot", "functions", "stored-users"] {
        let file = cluster.nodes[0].data().join(name);
        if file.exists() {
            fs::copy(file, to.join("data").join(name)).unwrap();
        }
    }
    fs::copy(cluster.secret(), to.join("secret")).unwrap();
}

fn write_json(name: &str, value: &impl Serialize) {
    fs::write(folder().join(name), serde_json::to_string_pretty(value).unwrap() + "\n").unwrap();
}

/// Returns commands that write, each with a command that reads the result.
fn script() -> Vec<(String, String)> {
    let many = |element: fn(usize) -> String| (0..LARGE).map(element).collect::<Vec<_>>().join(" ");
    let plain = [
        ("SET string chick-a-dee", "GET string"),
        ("SET empty ", "STRLEN empty"),
        ("INCRBY number -42", "GET number"),
        ("SETBIT bits 77 1", "BITPOS bits 1"),
        ("PFADD unique a b c", "PFCOUNT unique"),
        ("HSET hash name tit seeds 80000", "HGETALL hash"),
        ("SADD set a b c", "SMEMBERS set"),
        ("ZADD sorted 1.5 a -inf b 3 c", "ZRANGE sorted 0 -1 WITHSCORES"),
        ("GEOADD places 13.4 52.5 nest", "GEOHASH places nest"),
        ("RPUSH list a b a", "LRANGE list 0 -1"),
        ("XADD stream 1-1 bird tit", "XLEN stream"),
        ("XADD stream 2-0 bird jay", "XRANGE stream - +"),
        ("XGROUP CREATE stream flock 0", "XLEN stream"),
        ("XREADGROUP GROUP flock ada COUNT 1 STREAMS stream >", "XPENDING stream flock"),
    ];
    let made = [
        (format!("SET expiring value PXAT {FAR_FUTURE}"), "PEXPIRETIME expiring"),
        (format!("SET long {}", many(|n| n.to_string()).replace(' ', "-")), "GET long"),
        (
            format!("HPEXPIREAT hash {FAR_FUTURE} FIELDS 1 name"),
            "HPEXPIRETIME hash FIELDS 2 name seeds",
        ),
        (format!("HSET large:hash {}", many(|n| format!("f{n} v{n}"))), "HGETALL large:hash"),
        (format!("SADD large:set {}", many(|n| format!("m{n}"))), "SMEMBERS large:set"),
        (
            format!("ZADD large:sorted {}", many(|n| format!("{n} m{n}"))),
            "ZRANGE large:sorted 0 -1 WITHSCORES",
        ),
        (format!("RPUSH large:list {}", many(|n| format!("e{n}"))), "LRANGE large:list 0 -1"),
    ];
    let plain = plain.into_iter().map(|(write, read)| (write.to_owned(), read));
    plain.chain(made).map(|(write, read)| (write, read.to_owned())).collect()
}

/// Writes a hash with an index of its expiries, and a stream with one of its consumers. Returns the
/// commands that read through these indexes.
fn write_indexed_values(client: &mut Client) -> [String; 4] {
    for number in 1..=LARGE {
        read(client, &format!("XADD large:stream {number}-1 f v"));
    }
    read(client, &format!("HPEXPIREAT large:hash {FAR_FUTURE} FIELDS 2 f1 f2"));
    read(client, "XGROUP CREATE large:stream flock 0");
    for name in ["ada", "bob"] {
        read(client, &format!("XREADGROUP GROUP flock {name} COUNT 297 STREAMS large:stream >"));
    }
    [
        "HLEN large:hash",
        "HPEXPIRETIME large:hash FIELDS 2 f2 f3",
        "XPENDING large:stream flock",
        "XREADGROUP GROUP flock bob STREAMS large:stream 0",
    ]
    .map(str::to_owned)
}

/// Runs those commands of `script` that the release supports, and returns the node's contents.
fn fill(node: &Node) -> Contents {
    let client = &mut Client::connect(node.address("client"));
    let commands = read(client, "COMMAND LIST").to_uppercase();
    let has = |line: &str| commands.split(' ').any(|name| Some(name) == line.split(' ').next());
    let mut reads = Vec::new();
    for (write, line) in script().into_iter().filter(|(write, line)| has(write) && has(line)) {
        read(client, &write);
        reads.push(line);
    }
    if cluster_level(node) >= 2 {
        // A deleted library leaves a tombstone in the file.
        for code in [LIBRARY, &LIBRARY.replace("birds", "deleted").replace("song", "call")] {
            assert!(!client.run(&["FUNCTION", "LOAD", code]).is_error());
        }
        // A finished transaction over two slots leaves the tombstones of their intent tables.
        for line in ["FUNCTION DELETE deleted", "MULTI", "INCR left", "INCR right", "EXEC"] {
            read(client, line);
        }
        reads.extend(
            ["FCALL_RO song 1 string", "FUNCTION LIST WITHCODE", "MGET left right"]
                .map(str::to_owned),
        );
    }
    if cluster_level(node) >= 4 {
        reads.extend(write_indexed_values(client));
    }
    for line in ["SET deleted soon", "DEL deleted", "SELECT 9", "SET string nine", "SELECT 0"] {
        read(client, line);
    }
    let rest = ["KEYS *", "GET expiring", "SELECT 9", "KEYS *", "GET string", "SELECT 0"];
    reads.extend(rest.map(str::to_owned));
    let reads = reads.into_iter().map(|line| (line.clone(), read(client, &line))).collect();
    let mut dumps = Vec::new();
    for key in read(client, "KEYS *").split(' ').filter(|_| has("DUMP")) {
        let reply = client.run(&["DUMP", key]);
        let Reply::Bulk(Some(payload)) = reply else { unreachable!("DUMP {key}: {reply:?}") };
        dumps.push((key.to_owned(), STANDARD.encode(payload)));
    }
    Contents { identity: identity(node), reads, dumps }
}

#[test]
#[ignore = "writes fixtures: tests/releases/record"]
fn the_surface_is_recorded() {
    let line =
        |(name, kind): (String, String)| format!("{name}\t{kind}").trim_end().to_owned() + "\n";
    let text: String = Surface::of(&released_program()).0.into_iter().map(line).collect();
    fs::write(folder().join(surface::FILE), text).unwrap();
}

#[test]
#[ignore = "writes fixtures: tests/releases/record"]
fn a_data_folder_and_the_answers_of_its_node_are_recorded() {
    let program = released_program();
    let mut cluster = cluster_of(&program, 1);
    let node = &mut cluster.nodes[0];
    ask(&program, node, "cluster set ring_grace 42s");
    let added = add_key(&program, node);
    ask(&program, node, &format!("keys use {}", added["id"]));
    if cluster_level(node) >= 3 {
        watermark::retire_a_tombstone(node);
    }
    write_json("contents.json", &fill(node));
    if offers(&program, "export") {
        let file = folder().join(EXPORT);
        run(
            &program,
            &["export", file.to_str().unwrap(), "--socket", node.socket().to_str().unwrap()],
        );
    }

    wait_for_overview(node, |overview| overview["present"]["nodes"][0]["state"] == "alive");
    let mut answers = Map::new();
    for route in replay::ROUTES {
        if let (200, body) = node.http(route).unwrap() {
            let path = route.split('?').next().unwrap();
            answers.insert(path.to_owned(), serde_json::from_str(&body).unwrap());
        }
    }
    write_json(replay::FILE, &answers);

    if cluster_level(node) >= 2 {
        record_interrupted_transactions(&program);
    }
    assert_eq!(node.terminate(), Some(0));
    copy_data(&cluster, &folder());
}

#[test]
#[ignore = "writes fixtures: tests/releases/record"]
fn stored_users_and_a_high_database_are_recorded() {
    let mut cluster = cluster_of(&released_program(), 0);
    cluster.add(&[users::DATABASES]);
    cluster.wait_settled(1);
    if cluster_level(&cluster.nodes[0]) < 6 {
        return;
    }
    let client = &mut cluster.client(0);
    let reads = users::fill(client).map(|line| (line.to_owned(), read(client, line))).into();
    let contents = Contents { identity: identity(&cluster.nodes[0]), reads, dumps: Vec::new() };
    assert_eq!(cluster.nodes[0].terminate(), Some(0));
    copy_data(&cluster, &folder().join(users::FOLDER));
    write_json(&format!("{}/contents.json", users::FOLDER), &contents);
}

/// Takes snapshots during transactions, until the release recovers a write from the intent table of
/// one.
fn record_interrupted_transactions(program: &Path) {
    let fixture = format!("{}/{}", release(), intent_table::FOLDER);
    let cluster = cluster_of(program, 1);
    let mut round = 0;
    let contents = wait_for("a snapshot has the intent of a committed transaction", || {
        round += 1;
        let keys = intent_table::save_during_transactions(&cluster, round);
        copy_data(&cluster, &fixtures(&fixture));
        let restarted = opened(program, &fixture);
        let mut client = restarted.client(0);
        let lines = keys.iter().map(|key| format!("GET {key}"));
        let reads = lines.map(|line| (line.clone(), read(&mut client, &line))).collect();
        let contents =
            Contents { identity: identity(&restarted.nodes[0]), reads, dumps: Vec::new() };
        intent_table::has_value_only_in_an_intent_table(&fixture, &contents).then_some(contents)
    });
    write_json(&format!("{}/contents.json", intent_table::FOLDER), &contents);
}

/// Stops the first `count` nodes in turn, and copies their folders and the secret to a fixture.
fn record_stopped(mut cluster: Cluster, count: usize, name: &str) {
    let running = &cluster.nodes[..count];
    let recorded = StoppedCluster {
        level: cluster_level(&running[0]),
        id: stopped::cluster_id(&running[0]),
        identities: running.iter().map(identity).collect(),
        ports: cluster.nodes.iter().map(|node| node.peer_port).collect(),
    };
    for node in &mut cluster.nodes[..count] {
        assert_eq!(node.terminate(), Some(0));
        let to = folder().join(name).join(&node.name);
        fs::create_dir_all(&to).unwrap();
        for (file, bytes) in stopped::files(&node.data()) {
            fs::write(to.join(file), bytes).unwrap();
        }
    }
    fs::copy(cluster.secret(), folder().join(name).join("secret")).unwrap();
    write_json(&format!("{name}/{}", stopped::FILE), &recorded);
}

#[test]
#[ignore = "writes fixtures: tests/releases/record"]
fn three_stopped_nodes_are_recorded() {
    let program = released_program();
    let cluster = stopped::filled_cluster(&program);
    let level = cluster_level(&cluster.nodes[0]);
    record_stopped(cluster, 3, stopped::FOLDER);
    if level == 4 {
        let cluster = stopped::restarted(&program, stopped::LEVEL_THREE, Seeding::All);
        record_stopped(cluster, 3, stopped::UNRAISED);
    }
}

/// Only the levels 4 to 7 have them.
#[test]
#[ignore = "writes fixtures: tests/releases/record"]
fn provisional_writes_are_recorded() {
    let mut cluster = stopped::filled_cluster(&released_program());
    if !(4..=7).contains(&cluster_level(&cluster.nodes[0])) {
        return;
    }
    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    wait_for("the last node has accepted a provisional write", || {
        let reply = cluster.client(0).try_run(&["SET", stopped::PROVISIONAL_KEY, "kept"]).ok()?;
        let is_listed = cluster.nodes[0].data().join(stopped::PROVISIONAL_FILE).exists();
        (is_listed && !reply.is_error()).then_some(())
    });
    record_stopped(cluster, 1, stopped::PROVISIONAL);
}

/// Only release 0.5.0 stores gaps: the slots that it has started empty without their holders.
#[test]
#[ignore = "writes fixtures: tests/releases/record"]
fn gaps_are_recorded() {
    let program = released_program();
    let mut cluster = stopped::filled_cluster(&program);
    if cluster_level(&cluster.nodes[0]) != 5 {
        return;
    }
    ask(&program, &cluster.nodes[0], "cluster set ring_grace 5s");
    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    // No client has written since, so only gaps create the file.
    let file = cluster.nodes[0].data().join(stopped::PROVISIONAL_FILE);
    wait_for("the last node has stored its gaps", || file.exists().then_some(()));
    wait_for("it has accepted a provisional write", || {
        let reply = cluster.client(0).try_run(&["SET", stopped::PROVISIONAL_KEY, "kept"]).ok()?;
        (!reply.is_error()).then_some(())
    });
    record_stopped(cluster, 1, stopped::GAPS);
}
