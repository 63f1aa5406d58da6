//! A load generator that repeats prepared requests at all addresses of a side for a fixed time, and
//! compares each reply with the expected one.

use std::cell::Cell;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rand::RngExt;
use rand::distr::Alphanumeric;
use rand::rngs::StdRng;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};

use super::deployment::Deployment;
use super::load::{DRAIN_TIME, Load};
use super::options::Options;
use super::{WARM_UP, sleep};
use crate::support::resp::encode;
use crate::support::{WAIT_TIMEOUT, now};

/// The number of bytes of a request or reply that an error shows.
const SHOWN_BYTES: usize = 120;
/// The duration of one measurement.
const SLICE: Duration = Duration::from_millis(300);

/// Returns random letters and digits, which neither side's compression shortens.
pub(crate) fn random_text(rng: &mut StdRng, bytes: usize) -> String {
    (0..bytes).map(|_| char::from(rng.sample(Alphanumeric))).collect()
}

/// Returns the encoded reply with this value.
pub(crate) fn bulk(value: &str) -> String {
    format!("${}\r\n{value}\r\n", value.len())
}

/// Commands that a client sends in one write, and their expected replies.
#[derive(Default)]
pub(crate) struct Exchange {
    requests: Vec<u8>,
    replies: Vec<u8>,
}

impl Exchange {
    /// Returns an exchange of one command.
    pub(crate) fn of(command: &[&str], reply: &str) -> Self {
        Self { requests: encode(command), replies: reply.into() }
    }

    /// Adds a command. In its encoded `reply`, `?` stands for any digit.
    pub(crate) fn push(&mut self, command: &[impl AsRef<[u8]>], reply: &str) {
        self.requests.extend(encode(command));
        self.replies.extend(reply.as_bytes());
    }

    async fn run(&self, stream: &mut TcpStream, buffer: &mut [u8]) {
        let shown = |it: &[u8]| it[..it.len().min(SHOWN_BYTES)].escape_ascii().to_string();
        stream.write_all(&self.requests).await.expect("the server reads");
        let mut expected = self.replies.as_slice();
        while !expected.is_empty() {
            let length = stream.read(buffer).await.expect("the server answers");
            assert!(length > 0, "the server has closed a connection");
            let matched = matching_length(expected, &buffer[..length]);
            expected = &expected[matched..];
            assert!(
                matched == length,
                "the replies to `{}` have `{}` in place of `{}`",
                shown(&self.requests),
                shown(&buffer[matched..length]),
                shown(expected),
            );
        }
    }
}

/// Returns the number of bytes at the start of `received` that are as expected.
fn matching_length(expected: &[u8], received: &[u8]) -> usize {
    if expected.starts_with(received) {
        return received.len();
    }
    let pairs = expected.iter().zip(received);
    pairs.take_while(|&(want, got)| want == got || (*want == b'?' && got.is_ascii_digit())).count()
}

/// Connections that each send their next exchange when they have all replies.
pub(crate) struct Connections {
    /// The sockets and their read buffers.
    streams: Vec<(TcpStream, Vec<u8>)>,
    runtime: Runtime,
}

impl Connections {
    /// Opens `count` connections, spread evenly over the addresses.
    pub(crate) fn open(addresses: &[SocketAddr], count: usize) -> Self {
        let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime starts");
        let connect = |address| {
            let stream = runtime.block_on(TcpStream::connect(address)).expect("the server listens");
            stream.set_nodelay(true).expect("a socket takes options");
            (stream, vec![0; 64 * 1024])
        };
        let streams = addresses.iter().copied().cycle().take(count).map(connect).collect();
        Self { streams, runtime }
    }

    /// Returns the CPU time of an exchange in microseconds. `lists` has one list of exchanges for
    /// all addresses, or one for each.
    pub(crate) fn cost(
        mut self,
        side: &Deployment,
        lists: &[Vec<Exchange>],
        options: &Options,
    ) -> f64 {
        // Many nodes on few cores are slow to obtain their read leases. Other servers have none.
        self.repeat(lists, if side.nodes().is_empty() { WARM_UP / 3 } else { WARM_UP * 2 });
        side.wait_for_replica();
        sleep(DRAIN_TIME);
        let mut count = 0;
        let total = Load { pipeline: 1, commands: 1 }.cost_of(side, || {
            count = self.repeat(lists, if options.is_short { SLICE / 4 } else { SLICE });
            side.wait_for_replica();
        });
        total / f64::from(count)
    }

    /// Returns the number of exchanges in a second.
    pub(crate) fn rate(mut self, lists: &[Vec<Exchange>], options: &Options) -> f64 {
        self.repeat(lists, WARM_UP);
        let began = now();
        let count = self.repeat(lists, if options.is_short { SLICE } else { SLICE * 4 });
        f64::from(count) / (now() - began).as_secs_f64()
    }

    /// Cycles through the exchanges for `duration`, and returns how many ran. Panics if a reply is
    /// wrong or missing.
    fn repeat(&mut self, lists: &[Vec<Exchange>], duration: Duration) -> u32 {
        let end = now() + duration;
        let sent = &Cell::new(0_u32);
        let assigned = self.streams.iter_mut().zip(lists.iter().cycle());
        let clients = assigned.map(|((stream, buffer), exchanges)| async move {
            loop {
                let next = sent.replace(sent.get() + 1) as usize % exchanges.len();
                exchanges[next].run(stream, buffer).await;
                if now() >= end {
                    break;
                }
            }
        });
        let all = clients.collect::<FuturesUnordered<_>>().collect::<()>();
        let bounded = async { tokio::time::timeout(duration + WAIT_TIMEOUT, all).await };
        self.runtime.block_on(bounded).expect("the server answers every command");
        sent.get()
    }
}
