//! A load generator for what `redis-benchmark` cannot send: pipelines that end with `WAIT`, and
//! pipelines that a cluster client splits among the primaries.

use std::net::{Ipv4Addr, SocketAddr};

use chickadee_base::ring::slot_of;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::deployment::Deployment;
use super::load::{CLIENTS, KEYS, Load, Request};
use crate::support::resp::{Client, Reply};

/// The servers to which a client sends its commands.
pub(crate) struct Routes {
    pub(crate) servers: Vec<SocketAddr>,
    /// For each key, an index into `servers`.
    by_key: Vec<usize>,
}

impl Routes {
    pub(crate) fn single(side: &Deployment) -> Self {
        Self { servers: vec![side.address], by_key: vec![0; KEYS as usize] }
    }

    /// Routes each key `key:#` to its primary.
    pub(crate) fn by_slot(side: &Deployment) -> Self {
        fn items(reply: &Reply) -> &[Reply] {
            if let Reply::Array(Some(items)) = reply { items } else { &[] }
        }
        let number = |reply: &Reply| {
            let number = if let Reply::Int(number) = reply { *number } else { -1 };
            u16::try_from(number).expect("a slot or a port")
        };
        let seed = side.nodes().first().map_or(side.address, |node| node.address("cluster"));
        let mut servers = Vec::new();
        let mut by_slot = vec![0; 16_384];
        for range in items(&Client::connect(seed).run(&["CLUSTER", "SLOTS"])).iter().map(items) {
            let server = (Ipv4Addr::LOCALHOST, number(&items(&range[2])[1])).into();
            let index = servers.iter().position(|it| *it == server).unwrap_or(servers.len());
            servers.extend((index == servers.len()).then_some(server));
            by_slot[number(&range[0]).into()..=number(&range[1]).into()].fill(index);
        }
        let slot = |key| usize::from(slot_of(format!("key:{key:012}").as_bytes()).get());
        Self { servers, by_key: (0..KEYS).map(|key| by_slot[slot(key)]).collect() }
    }

    /// Returns the numbers of each server's keys, among the first `keys`.
    pub(crate) fn keys_by_server(&self, keys: u32) -> Vec<Vec<u32>> {
        let mut by_server = vec![Vec::new(); self.servers.len()];
        for (key, server) in (0..keys).zip(&self.by_key) {
            by_server[*server].push(key);
        }
        by_server
    }

    /// Returns the numbers of keys whose servers take turns.
    pub(crate) fn alternating_keys(&self) -> Vec<u32> {
        let by_server = self.keys_by_server(KEYS);
        let turns = by_server.iter().map(Vec::len).min().unwrap_or(0);
        (0..turns).flat_map(|turn| by_server.iter().map(move |keys| keys[turn])).collect()
    }
}

/// The commands of one run.
pub(crate) struct Pipelines<'a> {
    pub(crate) routes: &'a Routes,
    pub(crate) request: &'a Request,
    /// The number of keys in use.
    pub(crate) keys: u32,
    /// Whether each pipeline ends with `WAIT 1`.
    pub(crate) waits: bool,
}

impl Pipelines<'_> {
    /// Sends the load with random keys. Panics if a command fails.
    pub(crate) fn send(&self, load: Load) {
        let client = |number: u32| {
            let mut rng = StdRng::seed_from_u64(number.into());
            let keys = (0..load.commands / CLIENTS).map(|_| rng.random_range(0..self.keys));
            self.run_client(keys.collect(), load.pipeline as usize)
        };
        block_on((0..CLIENTS).map(client).collect::<FuturesUnordered<_>>().collect());
    }

    /// Sends the command once for each key.
    pub(crate) fn fill(&self) {
        block_on(self.run_client((0..self.keys).collect(), 100));
    }

    async fn run_client(&self, keys: Vec<u32>, pipeline: usize) {
        let mut streams = Vec::new();
        for server in &self.routes.servers {
            let stream = TcpStream::connect(server).await.expect("the server listens");
            stream.set_nodelay(true).expect("a socket takes options");
            streams.push(stream);
        }
        let mut buffer = vec![0; 64 * 1024];
        for keys in keys.chunks(pipeline) {
            let mut parts = vec![Vec::new(); streams.len()];
            for key in keys {
                parts[self.routes.by_key[*key as usize]].push(self.request.encode(*key));
            }
            for (stream, part) in streams.iter_mut().zip(&mut parts).filter(|it| !it.1.is_empty()) {
                part.extend(self.waits.then(|| "WAIT 1 0\r\n".to_owned()));
                stream.write_all(part.concat().as_bytes()).await.expect("the server reads");
            }
            for (stream, part) in streams.iter_mut().zip(parts) {
                read_replies(stream, part.len(), &mut buffer).await;
            }
        }
    }
}

/// Reads `count` replies. Values consist of letters, so a reply is one line, or two after a `$`.
async fn read_replies(stream: &mut TcpStream, count: usize, buffer: &mut [u8]) {
    let mut lines = count;
    while lines > 0 {
        let length = stream.read(buffer).await.expect("the server answers");
        let bytes = &buffer[..length];
        assert!(length > 0 && !bytes.contains(&b'-'), "failed: {}", bytes.escape_ascii());
        lines += memchr::memchr_iter(b'$', bytes).count();
        lines -= memchr::memchr_iter(b'\n', bytes).count();
    }
}

fn block_on(work: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build();
    runtime.expect("a runtime starts").block_on(work);
}
