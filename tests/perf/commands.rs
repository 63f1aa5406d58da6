//! Compares the CPU time of ordinary operations with Valkey's, to find those that cost many times
//! as much: `cargo bench --bench commands [-- FAMILY...]`.
//!
//! One node is compared with one Valkey, and three nodes with a primary and its replica. All
//! clients use one node, and no pipeline.

mod harness;
#[path = "../support/mod.rs"]
mod support;

use std::process::ExitCode;
use std::time::Duration;

use harness::deployment::Deployment;
use harness::load::Load;
use harness::options::{self, Options};
use harness::table::Table;
use harness::{alternate, geometric_mean, median, peers};
use support::now;
use support::resp::Client;

/// The number of clients. Each has keys of its own, which spread over the nodes.
const CLIENTS: usize = 24;
/// The duration of one measurement.
const SLICE: Duration = Duration::from_millis(60);
/// The most rounds, so that the whole table takes a few minutes.
const ROUNDS_MAX: usize = 3;
/// The number of items in a collection.
const ITEMS: usize = 1_000;
/// The ratio above which an operation is counted as a cliff.
const CLIFF: f64 = 10.0;

/// Operations on common data. Commands are separated by `;`, and their words by spaces. `@` stands
/// for the number of the client, and `100B`, `10KB` and `1MB` for values. A group of words in
/// brackets is repeated for each item, with its number in place of `#`.
struct Family {
    name: &'static str,
    setup: &'static str,
    /// Each leaves the size of the data unchanged.
    operations: &'static [&'static str],
}

const FAMILIES: &[Family] = &[
    Family {
        name: "strings",
        setup: "MSET a@ 100B b@ 100B c@ 100B d@ 100B",
        operations: &[
            "GET a@",
            "SET a@ 100B",
            "SET a@ 100B EX 600",
            "SET lock@ 1 NX PX 5000;DEL lock@",
            "INCR count@",
            "GETEX a@ EX 600",
            "MGET a@ b@ c@ d@",
            "MSET a@ 100B b@ 100B c@ 100B d@ 100B",
        ],
    },
    Family {
        name: "large",
        setup: "SET medium@ 10KB;SET {l@}a 1MB;SET {l@}b 1MB",
        operations: &[
            "GET medium@",
            "SET medium@ 10KB",
            "GET {l@}a",
            "SET {l@}a 1MB",
            "GETRANGE {l@}a 5000 5099",
            "BITCOUNT {l@}a",
            "BITOP AND {l@}c {l@}a {l@}b",
            "RENAME {l@}a {l@}d;RENAME {l@}d {l@}a",
        ],
    },
    Family {
        name: "keys",
        setup: "MSET [key@:# 1]",
        operations: &[
            "EXPIRE key@:1 600",
            "TTL key@:1",
            "EXISTS [key@:#]",
            "DEL [absent@:#]",
            "RENAME key@:2 other@;RENAME other@ key@:2",
            "SCAN 0 COUNT 100",
            "DBSIZE",
            "RANDOMKEY",
        ],
    },
    Family {
        name: "hashes",
        setup: "HSET hash@ [field# 100B];HSET user@ name Ada city London",
        operations: &[
            "HGET hash@ field500",
            "HSET hash@ field500 100B",
            "HINCRBY user@ visits 1",
            "HGETALL user@",
            "HGETALL hash@",
            "HLEN hash@",
        ],
    },
    Family {
        name: "lists",
        setup: "RPUSH jobs@ [job#];RPUSH {q@}jobs [job#]",
        operations: &[
            "LPUSH jobs@ job;RPOP jobs@",
            "LPUSH jobs@ job;BRPOP jobs@ 1",
            "LRANGE jobs@ 0 49",
            "LMOVE {q@}jobs {q@}taken RIGHT LEFT;LMOVE {q@}taken {q@}jobs RIGHT LEFT",
            "BLMOVE jobs@ taken@ RIGHT LEFT 1;LMOVE taken@ jobs@ RIGHT LEFT",
        ],
    },
    Family {
        name: "sets",
        setup: "SADD {s@}a [a#];SADD {s@}b [b#];PFADD visitors@ [v#]",
        operations: &[
            "SISMEMBER {s@}a a500",
            "SADD {s@}a new;SREM {s@}a new",
            "SINTER {s@}a {s@}b",
            "SUNIONSTORE {s@}c {s@}a {s@}b",
            "PFADD visitors@ v500",
            "PFCOUNT visitors@",
        ],
    },
    Family {
        name: "sorted",
        setup: "ZADD {z@}a [# a#];ZADD {z@}b [# b#]",
        operations: &[
            "ZINCRBY {z@}a 1 a500",
            "ZRANK {z@}a a700",
            "ZRANGE {z@}a 0 9 REV WITHSCORES",
            "ZADD {z@}a -1 first;ZPOPMIN {z@}a",
            "ZUNIONSTORE {z@}c 2 {z@}a {z@}b",
        ],
    },
    Family {
        name: "streams",
        setup: "[XADD log@ * n # ;]XGROUP CREATE log@ group 0;XREADGROUP GROUP group one STREAMS log@ >",
        operations: &[
            "XADD events@ MAXLEN 1000 * text 100B",
            "XRANGE log@ - + COUNT 10",
            "XPENDING log@ group",
            "XINFO CONSUMERS log@ group",
            "XREADGROUP GROUP group one COUNT 10 STREAMS log@ 0",
        ],
    },
    Family {
        name: "programs",
        setup: "SET a@ 1",
        operations: &[
            "MULTI;INCR a@;EXPIRE a@ 600;EXEC",
            "MULTI;INCR a@;INCR b@;EXEC",
            "WATCH a@;MULTI;INCR a@;EXEC",
            "EVAL return(redis.call('incr',KEYS[1])) 1 a@",
            "EVAL return(redis.call('incr',KEYS[1])+redis.call('incr',KEYS[2])) 2 a@ b@",
            "PUBLISH channel@ 100B",
        ],
    },
];

/// Returns the commands that a template stands for at one client.
fn expand(template: &str, client: usize) -> Vec<Vec<String>> {
    let mut text = template.replace('@', &client.to_string());
    while let Some((before, rest)) =
        text.split_once(" [").or_else(|| text.strip_prefix('[').map(|it| ("", it)))
    {
        let (group, after) = rest.split_once(']').expect("a group is closed");
        let items: Vec<String> = (0..ITEMS).map(|it| group.replace('#', &it.to_string())).collect();
        text = format!("{before} {}{after}", items.join(" "));
    }
    let word = |word: &str| match word {
        "100B" => "v".repeat(100),
        "10KB" => "v".repeat(10_000),
        "1MB" => "v".repeat(1_000_000),
        _ => word.to_owned(),
    };
    text.split(';').map(|command| command.split_whitespace().map(word).collect()).collect()
}

/// Connections that each repeat an operation.
struct Clients(Vec<(Client, Vec<Vec<String>>)>);

impl Clients {
    fn new(side: &Deployment, template: &str) -> Self {
        Self((0..CLIENTS).map(|it| (Client::connect(side.address), expand(template, it))).collect())
    }

    /// Runs the operation once at each client, command by command. Panics if a command fails.
    fn run_once(&mut self) {
        for step in 0..self.0[0].1.len() {
            for (client, commands) in &mut self.0 {
                client.send(&commands[step]).expect("the server reads");
            }
            for (client, commands) in &mut self.0 {
                let reply = client.receive().expect("the server answers");
                assert!(!reply.is_error(), "{}: {reply:?}", commands[step][0]);
            }
        }
    }
}

/// Returns the CPU time of an operation in microseconds.
fn cost(side: &Deployment, template: &str) -> f64 {
    let mut clients = Clients::new(side, template);
    clients.run_once();
    let mut operations = 0.0;
    let total = Load { pipeline: 1, commands: 1 }.cost_of(side, || {
        let began = now();
        while now() - began < SLICE {
            clients.run_once();
            operations += clients.0.iter().map(|_| 1.0).sum::<f64>();
        }
    });
    total / operations
}

/// Returns Chickadee's cost of an operation, as a multiple of the other side's.
fn ratio(sides: &[Deployment; 2], template: &str, options: &Options) -> f64 {
    let costs = alternate(sides, options.rounds().min(ROUNDS_MAX), |side| cost(side, template));
    median(costs[0].iter().zip(&costs[1]).map(|(own, other)| own / other))
}

fn main() -> ExitCode {
    options::run("commands [-- FAMILY...]", |options| {
        let names: Vec<&str> = FAMILIES.iter().map(|family| family.name).collect();
        let selected = options.parts(&names)?;
        let valkey = &peers::valkey()?;
        let setups = [(1, 1), (3, 2)].map(|(nodes, copies)| {
            [Deployment::chickadee(&options.program, nodes, &[]), Deployment::peer(valkey, copies)]
        });
        let title = format!("CPU time, of {}", valkey.name);
        let table = Table::begin(&[&title, "one node", "three nodes"]);
        let mut ratios = [Vec::new(), Vec::new()];
        for family in FAMILIES.iter().filter(|family| selected.contains(&family.name)) {
            for side in setups.iter().flatten() {
                assert!(!Client::connect(side.address).run(&["FLUSHALL"]).is_error());
                Clients::new(side, family.setup).run_once();
            }
            for template in family.operations {
                let mut cells = vec![format!("`{template}`")];
                for (sides, ratios) in setups.iter().zip(&mut ratios) {
                    let ratio = ratio(sides, template, options);
                    cells.push(format!("{ratio:.1}"));
                    ratios.push(ratio);
                }
                table.row(&cells);
            }
        }
        let [one, three] = ratios.each_ref().map(|it| format!("{:.2}", geometric_mean(it)));
        table.row(&["geometric mean", &one, &three]);
        let [one, three] = ratios.map(|it| it.iter().filter(|it| **it > CLIFF).count().to_string());
        table.row(&["operations above ten", &one, &three]);
        Ok(())
    })
}
