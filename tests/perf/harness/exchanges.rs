//! A load generator that repeats prepared requests at all addresses of a side for a fixed time, and
//! compares each reply with the expected one.

use std::cell::Cell;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};

use crate::support::resp::encode;
use crate::support::{WAIT_TIMEOUT, now};

/// The number of bytes of a request or reply that an error shows.
const SHOWN_BYTES: usize = 120;

/// Commands that a client sends in one write, and their expected replies.
#[derive(Default)]
pub(crate) struct Exchange {
    requests: Vec<u8>,
    replies: Vec<u8>,
}

impl Exchange {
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

    /// Cycles through the exchanges for `duration`, and returns how many ran. Panics if a reply is
    /// wrong or missing.
    pub(crate) fn repeat(&mut self, exchanges: &[Exchange], duration: Duration) -> u32 {
        let end = now() + duration;
        let sent = &Cell::new(0_u32);
        let clients = self.streams.iter_mut().map(|(stream, buffer)| async move {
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
