//! Reads all data of a server by ordinary commands, so that two servers can be compared key by key.

use std::collections::BTreeMap;

use crate::support::resp::{Client, Reply};

/// For each key, as `DB/NAME`, its type, its expiry and its value.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Contents(pub(crate) BTreeMap<String, Vec<String>>);

impl Contents {
    pub(crate) fn of(client: &mut Client) -> Self {
        let mut contents = Self::default();
        for db in 0..16 {
            // A Redis Cluster has only database 0.
            if client.run(&["SELECT", &db.to_string()]).is_error() {
                break;
            }
            for key in items(client.run(&["KEYS", "*"])) {
                let Reply::Bulk(Some(key)) = key else { panic!("{key:?}") };
                contents.0.insert(format!("{db}/{}", key.escape_ascii()), describe(client, &key));
            }
        }
        client.run(&["SELECT", "0"]);
        for library in items(client.run(&["FUNCTION", "LIST", "WITHCODE"])) {
            let library = items(library);
            let name = format!("library {}", field(&library, "library_name"));
            contents.0.insert(name, vec![field(&library, "library_code")]);
        }
        contents
    }

    /// Panics with the first difference of each key that differs.
    #[track_caller]
    pub(crate) fn assert_equals(&self, expected: &Self) {
        let mut differences = Vec::new();
        for key in expected.0.keys().chain(self.0.keys().filter(|it| !expected.0.contains_key(*it)))
        {
            let [found, wanted] = [self, expected].map(|it| it.0.get(key).map_or(&[][..], |it| it));
            let place =
                (0..found.len().max(wanted.len())).find(|n| found.get(*n) != wanted.get(*n));
            if let Some(place) = place {
                let [found, wanted] =
                    [found, wanted].map(|parts| format!("{:?}", parts.get(place)));
                differences.push(format!("{key}, part {place}: {found:.200} for {wanted:.200}"));
            }
        }
        assert!(differences.is_empty(), "{}", differences.join("\n"));
    }
}

fn items(reply: Reply) -> Vec<Reply> {
    let Reply::Array(Some(items)) = reply else { panic!("not an array: {reply:?}") };
    items
}

fn text(reply: &Reply) -> String {
    match reply {
        Reply::Bulk(Some(bytes)) => bytes.escape_ascii().to_string(),
        Reply::Simple(text) => text.clone(),
        Reply::Int(number) => number.to_string(),
        Reply::Array(Some(items)) => items.iter().map(text).collect::<Vec<_>>().join(" "),
        Reply::Bulk(None) | Reply::Array(None) => "null".to_owned(),
        Reply::Error(error) => panic!("{error}"),
    }
}

/// Returns the value of `name` in a list of alternating names and values.
fn field(pairs: &[Reply], name: &str) -> String {
    text(&pairs.chunks(2).find(|pair| text(&pair[0]) == name).unwrap()[1])
}

fn describe(client: &mut Client, key: &[u8]) -> Vec<String> {
    let mut ask = |command: &str| {
        let words =
            command.split(' ').map(|word| if word == "KEY" { key } else { word.as_bytes() });
        client.run(&words.collect::<Vec<_>>())
    };
    let kind = text(&ask("TYPE KEY"));
    let mut parts: Vec<String> = match kind.as_str() {
        "string" => match text(&ask("GET KEY")) {
            // The bytes of a HyperLogLog include a cached count, so compare the counts instead.
            value if value.starts_with("HYLL") => vec![text(&ask("PFCOUNT KEY"))],
            value => vec![value],
        },
        "list" => items(ask("LRANGE KEY 0 -1")).iter().map(text).collect(),
        "set" => items(ask("SMEMBERS KEY")).iter().map(text).collect(),
        "zset" => {
            let score = |reply| text(reply).parse::<f64>().unwrap();
            let pairs = items(ask("ZRANGE KEY 0 -1 WITHSCORES"));
            pairs.chunks(2).map(|pair| format!("{} {}", text(&pair[0]), score(&pair[1]))).collect()
        }
        "hash" => {
            let pairs = items(ask("HGETALL KEY"));
            let names: Vec<String> = pairs.iter().step_by(2).map(text).collect();
            let command = format!("HPEXPIRETIME KEY FIELDS {} {}", names.len(), names.join(" "));
            let expiries = match ask(&command) {
                Reply::Error(error) if error.contains("unknown") => {
                    vec![Reply::Int(-1); names.len()]
                }
                reply => items(reply),
            };
            let fields = pairs.chunks(2).zip(&expiries);
            fields.map(|(pair, at)| [&pair[0], &pair[1], at].map(text).join(" ")).collect()
        }
        "stream" => describe_stream(&mut ask),
        _ => Vec::new(),
    };
    if matches!(kind.as_str(), "set" | "hash") {
        parts.sort();
    }
    parts.insert(0, format!("{kind} until {}", text(&ask("PEXPIRETIME KEY"))));
    parts
}

fn describe_stream(ask: &mut dyn FnMut(&str) -> Reply) -> Vec<String> {
    let mut parts: Vec<String> = items(ask("XRANGE KEY - +")).iter().map(text).collect();
    let info = items(ask("XINFO STREAM KEY"));
    let counters = ["last-generated-id", "entries-added", "max-deleted-entry-id"];
    parts.extend(counters.map(|name| field(&info, name)));
    for group in items(ask("XINFO GROUPS KEY")) {
        let group = items(group);
        let name = field(&group, "name");
        parts.push(format!("group {name} at {}", field(&group, "last-delivered-id")));
        let consumers = items(ask(&format!("XINFO CONSUMERS KEY {name}")));
        let names = consumers.into_iter().map(|consumer| field(&items(consumer), "name"));
        // An import assigns the pending entries that Redis's `XNACK` has released to a consumer
        // with an empty name. Redis lists no such consumer, so it is left out.
        parts.extend(names.filter(|name| !name.is_empty()));
        for pending in items(ask(&format!("XPENDING KEY {name} - + 10000"))) {
            let pending = items(pending);
            parts.push([&pending[0], &pending[1], &pending[3]].map(text).join(" "));
        }
    }
    parts
}
