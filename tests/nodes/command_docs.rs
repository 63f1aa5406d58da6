//! The arguments in `COMMAND DOCS` are those that the commands take.

#![expect(clippy::unwrap_used, reason = "a test that cannot set up has failed")]

use std::collections::BTreeSet;
use std::net::SocketAddr;

use crate::support::Cluster;
use crate::support::resp::{Client, Reply};

const UNKNOWN: &str = "UNHEARD";

fn items(reply: Option<&Reply>) -> &[Reply] {
    if let Some(Reply::Array(Some(items))) = reply { items } else { &[] }
}

fn field<'a>(map: &'a Reply, name: &str) -> Option<&'a Reply> {
    items(Some(map)).chunks(2).find(|pair| pair[0].text().unwrap() == name).map(|pair| &pair[1])
}

fn text(map: &Reply, name: &str) -> String {
    field(map, name).and_then(Reply::text).unwrap_or_default()
}

/// Returns the shortest form of a sequence, and then forms that together use all its arguments.
fn sequence_forms(arguments: &[Reply]) -> Vec<String> {
    let parts: Vec<_> = arguments.iter().map(forms).collect();
    let shortest: Vec<_> = parts.iter().map(|forms| forms[0].as_str()).collect();
    let mut all = vec![shortest.join(" ")];
    for (at, forms) in parts.iter().enumerate() {
        for form in &forms[1..] {
            let mut words = shortest.clone();
            words[at] = form;
            all.push(words.join(" "));
        }
    }
    all
}

fn forms(argument: &Reply) -> Vec<String> {
    let members = items(field(argument, "arguments"));
    let values = match text(argument, "type").as_str() {
        "oneof" => members.iter().flat_map(forms).collect(),
        "block" => sequence_forms(members),
        "pure-token" => vec![String::new()],
        _ => vec![example(&text(argument, "name")).to_owned()],
    };
    let is_optional = items(field(argument, "flags")).contains(&Reply::Simple("optional".into()));
    let present = values.iter().map(|value| format!("{} {value}", text(argument, "token")));
    is_optional.then(String::new).into_iter().chain(present).collect()
}

fn example(name: &str) -> &'static str {
    match name {
        "digest" => "0123456789abcdef",
        "encoding" => "u8",
        "protocol" => "2",
        "timeout" => "0.01",
        // `LOLWUT` ignores unknown options, so only its error shows that it reads this one.
        "version" => "x",
        "user" => "default",
        _ => "1",
    }
}

/// Sends a request on a new connection, after creating the key `1`. Returns all that comes back.
fn answer(address: SocketAddr, group: &str, request: &[&str]) -> String {
    let setup = match group {
        _ if request.contains(&"caching") => "CLIENT TRACKING ON OPTIN",
        "hash" => "HSET 1 1 1",
        "set" => "SADD 1 1",
        "list" | "generic" => "RPUSH 1 1",
        "sorted-set" | "geo" => "GEOADD 1 1 1 1",
        "stream" => "XGROUP CREATE 1 1 0 MKSTREAM",
        _ => "SET 1 1",
    };
    let mut client = Client::connect(address);
    for line in ["DEL 1", setup] {
        assert!(!client.run(&line.split(' ').collect::<Vec<_>>()).is_error(), "{line}");
    }
    client.send_raw(format!("{}\r\nQUIT\r\n", request.join(" ")).as_bytes()).unwrap();
    client.rest().to_uppercase()
}

/// A parser knows a keyword if it reports no syntax error, and treats an unknown word differently.
#[test]
fn the_parsers_know_every_documented_keyword() {
    let cluster = Cluster::started(1, &[]);
    let address = cluster.nodes[0].address("client");
    let docs = cluster.client(0).run(&["COMMAND", "DOCS"]);
    let mut commands: Vec<_> = items(Some(&docs)).chunks(2).collect();
    let mut listed = BTreeSet::new();
    let mut recognized = BTreeSet::new();
    let mut faults = Vec::new();
    while let Some([name, command]) = commands.pop() {
        commands.extend(items(field(command, "subcommands")).chunks(2));
        let group = text(command, "group");
        for form in sequence_forms(items(field(command, "arguments"))) {
            let line = format!("{} {form}", name.text().unwrap().replace('|', " "));
            let words: Vec<_> = line.split_whitespace().collect();
            let is_keyword =
                |word: &str| !word.starts_with(|c: char| c.is_lowercase() || c.is_numeric());
            for (at, keyword) in words.iter().enumerate().filter(|(_, word)| is_keyword(word)) {
                let mut garbled = words.clone();
                garbled[at] = UNKNOWN;
                let reply = answer(address, &group, &words);
                if reply.starts_with("-ERR SYNTAX ERROR\r")
                    || reply.starts_with("-ERR WRONG NUMBER")
                {
                    faults.push(format!("{keyword} in {}: {reply}", words.join(" ")));
                }
                let option = format!("{} {keyword}", name.text().unwrap());
                if reply != answer(address, &group, &garbled).replace(UNKNOWN, keyword) {
                    recognized.insert(option.clone());
                }
                listed.insert(option);
            }
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
    assert_eq!(&listed - &recognized, BTreeSet::new());
    assert!(listed.len() > 400, "only {} keywords", listed.len());
}
