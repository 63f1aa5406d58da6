//! Compares the hit ratio of one node with Valkey's LRU and LFU, at equal resident memory:
//! `cargo bench --bench hits [-- [MIB] WORKLOAD|FILE...]`.
//!
//! Each server counts its memory differently. So Chickadee runs first, and the other server gets
//! its `maxmemory` at the moment when its resident memory has grown as much.

#[path = "../harness/mod.rs"]
mod harness;
#[path = "../../support/mod.rs"]
mod support;
mod workloads;

use std::io::Write as _;
use std::process::ExitCode;

use harness::deployment::Deployment;
use harness::options::{self, Options};
use harness::peers::{self, Peer};
use harness::table::Table;
use support::resp::{Client, Reply, ok};
use workloads::{Action, NAMES, Request, VALUE_MAX, VALUE_MEAN};

/// The number of requests in a pipeline.
const BATCH: usize = 64;
static VALUE: [u8; VALUE_MAX] = [b'v'; VALUE_MAX];

/// A client that counts its hits.
struct Replayer {
    client: Client,
    reads: u32,
    hits: u32,
}

impl Replayer {
    /// Sends one pipeline, and returns the writes that its misses call for.
    fn exchange(&mut self, requests: &[Request]) -> Vec<Request> {
        let mut bytes = Vec::new();
        for &Request { action, key, size } in requests {
            let head = match action {
                Action::Load | Action::Get => "*2\r\n$3\r\nGET",
                Action::Set => "*3\r\n$3\r\nSET",
                Action::Delete => "*2\r\n$3\r\nDEL",
            };
            write!(bytes, "{head}\r\n$16\r\n{key:016x}\r\n").expect("a vector grows");
            if action == Action::Set {
                write!(bytes, "${size}\r\n").expect("a vector grows");
                bytes.extend_from_slice(&VALUE[..size]);
                bytes.extend_from_slice(b"\r\n");
            }
        }
        self.client.send_raw(&bytes).expect("the server reads");
        let mut fills = Vec::new();
        for request in requests {
            let reply = self.client.receive().expect("the server answers");
            assert!(!reply.is_error(), "{reply:?}");
            let Reply::Bulk(value) = reply else { continue };
            self.reads += 1;
            self.hits += u32::from(value.is_some());
            if value.is_none() && request.action == Action::Load {
                fills.push(Request { action: Action::Set, ..*request });
            }
        }
        fills
    }

    /// Runs a batch. Repeated keys wait for the writes after the first misses, as they would
    /// without a pipeline.
    fn run(&mut self, batch: &[Request]) {
        let mut keys = Vec::new();
        let (repeated, first): (Vec<Request>, _) = batch.iter().partition(|request| {
            let is_repeated = keys.contains(&request.key);
            keys.push(request.key);
            is_repeated
        });
        let mut pending = self.exchange(&first);
        pending.extend(repeated);
        while !pending.is_empty() {
            pending = self.exchange(&pending);
        }
    }

    /// Limits a peer to the memory that it uses now.
    fn stop_growth(&mut self) {
        let info = self.client.run(&["INFO", "memory"]).text().expect("`INFO` is text");
        let used = info.lines().find_map(|line| line.strip_prefix("used_memory:"));
        let used = used.expect("`INFO` has the used memory");
        assert_eq!(self.client.run(&["CONFIG", "SET", "maxmemory", used]), ok());
    }
}

struct Measurement {
    percent: f64,
    grown_kib: f64,
}

fn measure(side: &Deployment, requests: &[Request], mut limit_kib: Option<f64>) -> Measurement {
    let mut replayer = Replayer { client: Client::connect(side.address), reads: 0, hits: 0 };
    let empty = side.anonymous_kib();
    for batch in requests.chunks(BATCH) {
        replayer.run(batch);
        if limit_kib.take_if(|limit| side.anonymous_kib() - empty >= *limit).is_some() {
            replayer.stop_growth();
        }
    }
    let percent = 100.0 * f64::from(replayer.hits) / f64::from(replayer.reads);
    Measurement { percent, grown_kib: side.anonymous_kib() - empty }
}

/// Measures Chickadee, LRU and LFU.
fn compare(options: &Options, peer: &Peer, mib: u64, requests: &[Request]) -> [Measurement; 3] {
    let limit = format!("memory.limit={mib}MiB");
    let ours = measure(&Deployment::chickadee(&options.program, 1, &[&limit]), requests, None);
    let [lru, lfu] = ["allkeys-lru", "allkeys-lfu"].map(|policy| {
        let side = Deployment::peer(peer, 1);
        let command = ["CONFIG", "SET", "maxmemory-policy", policy];
        assert_eq!(Client::connect(side.address).run(&command), ok());
        measure(&side, requests, Some(ours.grown_kib))
    });
    [ours, lru, lfu]
}

fn print_row(table: &Table, name: &str, percents: [f64; 3], memory: &str) {
    let [ours, lru, lfu] = percents;
    let lead = format!("{:+.1}", ours - lru.max(lfu));
    let [ours, lru, lfu] = percents.map(|percent| format!("{percent:.1}"));
    table.row(&[name, &ours, &lru, &lfu, &lead, memory]);
}

fn run(options: &Options) -> Result<(), String> {
    let given = options.arguments.first().and_then(|text| text.parse::<u64>().ok());
    let mib = given.unwrap_or(if options.is_short { 8 } else { 48 });
    if !(4..=1024).contains(&mib) {
        return Err("the memory must be 4 to 1024 MiB".to_owned());
    }
    let arguments = options.arguments.iter().skip(usize::from(given.is_some()));
    let mut names: Vec<&str> = arguments.map(String::as_str).collect();
    if names.is_empty() {
        names.extend(NAMES);
    }
    let workloads = names.iter().map(|name| workloads::requests(name, (mib << 20) / VALUE_MEAN));
    let workloads = workloads.collect::<Result<Vec<_>, _>>()?;
    let peer = peers::find()?.pop().ok_or("there is no server to compare with")?;
    let title = format!("hits in %, {mib} MiB");
    let [lru, lfu] = ["LRU", "LFU"].map(|policy| format!("{} {policy}", peer.name));
    let table = Table::begin(&[title.as_str(), "Chickadee", &lru, &lfu, "lead", "resident MiB"]);
    let mut sums = [0.0; 3];
    let mut count = 0.0;
    for (name, requests) in names.iter().zip(&workloads) {
        let results = compare(options, &peer, mib, requests);
        let memory = results.each_ref().map(|it| format!("{:.1}", it.grown_kib / 1024.0));
        let percents = results.map(|it| it.percent);
        print_row(&table, name, percents, &memory.join(" / "));
        sums = [0, 1, 2].map(|side| sums[side] + percents[side]);
        count += 1.0;
    }
    print_row(&table, "mean", sums.map(|sum| sum / count), "");
    Ok(())
}

fn main() -> ExitCode {
    options::run(&format!("hits [-- [MIB] {}|FILE...]", NAMES.join("|")), run)
}
