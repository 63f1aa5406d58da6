//! Records the fixtures of a release by running that release's executable. The shell script
//! `tests/releases/record` runs these tests.

use std::fs;
use std::path::PathBuf;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use serde_json::Map;

use crate::probe::{Surface, wait_for_overview};
use crate::release::{add_key, ask, cluster_of, fixtures, released_program};
use crate::stored::{Contents, FILES, identity, read};
use crate::support::Node;
use crate::support::resp::{Client, Reply};
use crate::{replay, surface};

/// The start of the year 2200, in milliseconds since 1970.
const FAR_FUTURE: &str = "7258118400000";

/// Elements of a large collection: enough for several blocks.
const LARGE: usize = 300;

fn folder() -> PathBuf {
    let folder = fixtures(&std::env::var("RELEASE").expect("tests/releases/record sets RELEASE"));
    fs::create_dir_all(folder.join("data")).unwrap();
    folder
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
    write_json("contents.json", &fill(node));

    wait_for_overview(node, |overview| overview["present"]["nodes"][0]["state"] == "alive");
    let mut answers = Map::new();
    for route in replay::ROUTES {
        if let (200, body) = node.http(route).unwrap() {
            let path = route.split('?').next().unwrap();
            answers.insert(path.to_owned(), serde_json::from_str(&body).unwrap());
        }
    }
    write_json(replay::FILE, &answers);

    assert_eq!(node.terminate(), Some(0));
    for file in FILES {
        fs::copy(node.data().join(file), folder().join("data").join(file)).unwrap();
    }
    fs::copy(cluster.secret(), folder().join("secret")).unwrap();
}
