//! Compares latency at a fixed rate with Redis and Valkey, with one and with two copies:
//! `cargo bench --bench latency [-- COMMANDS_PER_SECOND…]`.
//!
//! The load is an open loop: each command has a time at which it is due, whether or not earlier
//! ones were answered, and its latency counts from that time. A stall therefore shows in every
//! command that it delays. The client polls without sleeping, and so takes one core.
//!
//! A *side* is one of the compared deployments. A *round* runs the load once on each side.

mod harness;
#[path = "../support/mod.rs"]
mod support;

use std::collections::VecDeque;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use harness::deployment::Deployment;
use harness::load::{GET, KEYS, Request, SET, fill, value};
use harness::options::{self, Options};
use harness::table::Table;
use harness::{WARM_UP, alternate, median, peers};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use support::{WAIT_TIMEOUT, now};

const DEFAULT_RATE: u32 = 5_000;
/// The highest rate. It bounds the memory for the commands of a round, which are encoded in
/// advance.
const RATE_MAX: u32 = 1_000_000;
const CONNECTIONS: usize = 16;

/// A command of a round.
struct Command {
    /// The time at which it is due, from the start of the round.
    due: Duration,
    is_write: bool,
    request: String,
}

/// Returns the commands of a round: `GET`s and `SET`s of random keys, at equal intervals.
fn schedule(rate: u32, seconds: u32) -> Vec<Command> {
    let mut rng = StdRng::seed_from_u64(0);
    let get = Request::new(GET);
    let set = Request::new(SET);
    let command = |number: u32| {
        let is_write = rng.random_bool(0.5);
        let request = if is_write { &set } else { &get }.encode(rng.random_range(0..KEYS));
        Command { due: Duration::from_secs(1) * number / rate, is_write, request }
    };
    (0..rate * seconds).map(command).collect()
}

/// The times of one round.
#[derive(Default)]
struct Samples {
    reads: Vec<Duration>,
    writes: Vec<Duration>,
    /// How late the client began to send each command. This is part of the latency.
    lags: Vec<Duration>,
}

impl Samples {
    /// Returns the figures of [`COLUMNS`], in microseconds.
    fn percentiles(mut self) -> [f64; COLUMNS.len()] {
        let at = |times: &mut Vec<Duration>, percent: usize| {
            times.sort_unstable();
            times.get(times.len() * percent / 100).map_or(f64::NAN, |it| it.as_secs_f64() * 1e6)
        };
        [
            at(&mut self.reads, 50),
            at(&mut self.reads, 99),
            at(&mut self.writes, 50),
            at(&mut self.writes, 99),
            at(&mut self.lags, 99),
        ]
    }
}

const COLUMNS: [&str; 5] = ["`GET` p50", "`GET` p99", "`SET` p50", "`SET` p99", "client's lag p99"];

/// A connection that never blocks.
struct Connection<'a> {
    stream: TcpStream,
    unsent: Vec<u8>,
    received: Vec<u8>,
    unanswered: VecDeque<&'a Command>,
    /// The reply to every `GET`.
    found: String,
}

impl<'a> Connection<'a> {
    fn open(address: SocketAddr) -> Self {
        let mut stream = TcpStream::connect(address).expect("the server accepts clients");
        stream.set_nodelay(true).expect("a TCP socket");
        // The server has accepted the connection once it answers.
        stream.write_all(b"PING\r\n").expect("the server reads");
        stream.read_exact(&mut [0; b"+PONG\r\n".len()]).expect("the server answers");
        stream.set_nonblocking(true).expect("a TCP socket");
        let found = format!("${}\r\n{}\r\n", value().len(), value());
        Self {
            stream,
            unsent: Vec::new(),
            received: Vec::new(),
            unanswered: VecDeque::new(),
            found,
        }
    }

    fn send(&mut self, command: &'a Command) {
        self.unsent.extend_from_slice(command.request.as_bytes());
        self.unanswered.push_back(command);
        self.flush();
    }

    fn flush(&mut self) {
        if !self.unsent.is_empty() {
            let written = transferred(self.stream.write(&self.unsent));
            self.unsent.drain(..written);
        }
    }

    /// Checks the replies that have arrived, and records their latencies.
    fn poll(&mut self, start: Instant, samples: &mut Samples) {
        self.flush();
        let mut buffer = [0; 4096];
        let length = transferred(self.stream.read(&mut buffer));
        let elapsed = now().duration_since(start);
        self.received.extend_from_slice(&buffer[..length]);
        while let Some(command) = self.unanswered.front() {
            let expected =
                if command.is_write { "+OK\r\n" } else { self.found.as_str() }.as_bytes();
            let reply = &self.received[..expected.len().min(self.received.len())];
            assert!(expected.starts_with(reply), "wrong reply: {}", self.received.escape_ascii());
            if reply.len() < expected.len() {
                return;
            }
            let times = if command.is_write { &mut samples.writes } else { &mut samples.reads };
            times.push(elapsed.saturating_sub(command.due));
            self.received.drain(..expected.len());
            self.unanswered.pop_front();
        }
    }
}

/// Returns the bytes that a read or write has transferred: 0 if it would block.
fn transferred(result: std::io::Result<usize>) -> usize {
    if result.as_ref().is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {
        return 0;
    }
    let length = result.expect("the connection works");
    assert!(length > 0, "the server closed the connection");
    length
}

fn run_round(servers: &Deployment, commands: &[Command]) -> Samples {
    let mut connections: Vec<_> =
        (0..CONNECTIONS).map(|_| Connection::open(servers.address)).collect();
    let mut samples = Samples::default();
    let mut sent = 0;
    let start = now();
    while samples.reads.len() + samples.writes.len() < commands.len() {
        let elapsed = now().duration_since(start);
        assert!(elapsed < WAIT_TIMEOUT, "{} does not keep up with this rate", servers.name);
        while let Some(command) = commands.get(sent).filter(|command| command.due <= elapsed) {
            samples.lags.push(now().duration_since(start).saturating_sub(command.due));
            connections[sent % CONNECTIONS].send(command);
            sent += 1;
        }
        for connection in &mut connections {
            if !connection.unanswered.is_empty() {
                connection.poll(start, &mut samples);
            }
        }
        // A server that wakes up on this core must not wait for the end of a time slice.
        std::thread::yield_now();
    }
    samples
}

/// Prints the median of each percentile over the rounds, for each side.
fn compare(title: &str, sides: &[Deployment], rate: u32, options: &Options) {
    let commands = schedule(rate, if options.is_short { 1 } else { 3 });
    let warm_up = &commands[..commands.partition_point(|command| command.due < WARM_UP)];
    let results = alternate(sides, options.rounds(), |side| {
        run_round(side, warm_up);
        run_round(side, &commands).percentiles()
    });
    let title = format!("{title}, {rate} commands a second, µs");
    let table = Table::begin(&[[title.as_str()].as_slice(), COLUMNS.as_slice()].concat());
    for (side, rounds) in sides.iter().zip(results) {
        let cell = |column: usize| format!("{:.0}", median(rounds.iter().map(|it| it[column])));
        let mut cells = vec![side.name.clone()];
        cells.extend((0..COLUMNS.len()).map(cell));
        table.row(&cells);
    }
}

fn main() -> ExitCode {
    options::run("latency [-- COMMANDS_PER_SECOND…]", |options| {
        let rates = options.numbers(&[DEFAULT_RATE])?;
        if rates.iter().any(|rate| *rate > RATE_MAX) {
            return Err(format!("the highest rate is {RATE_MAX}"));
        }
        let peers = peers::find()?;
        for (copies, title) in [(1, "one node"), (2, "two copies")] {
            let sides = Deployment::with_baseline(options, &peers, copies);
            fill(&sides, SET);
            for rate in &rates {
                compare(title, &sides, *rate, options);
            }
        }
        Ok(())
    })
}
