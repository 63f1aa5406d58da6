//! Sends commands to a deployment, and measures their CPU time.
//!
//! A command is written as a template: words separated by spaces, in which `#` stands for a number
//! below [`KEYS`], and the word `VALUE` for a value of 100 bytes.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use super::deployment::Deployment;
use super::options::Options;
use super::sleep;
use crate::support::resp::Client;

/// The number of keys that a template with `#` uses.
pub(crate) const KEYS: u32 = 200_000;
pub(crate) const SET: &str = "SET key:# VALUE";
pub(crate) const GET: &str = "GET key:#";

const VALUE_BYTES: usize = 100;
pub(crate) const CLIENTS: u32 = 50;
/// The program that generates the load.
const GENERATOR: &str = "redis-benchmark";
/// The time that servers get to finish the replication in flight.
pub(crate) const DRAIN_TIME: Duration = Duration::from_millis(40);
/// The number of commands that [`fill`] sends in one write.
const FILL_PIPELINE: usize = 1_000;

/// The size of one run of the load generator.
#[derive(Clone, Copy)]
pub(crate) struct Load {
    /// The number of commands that a client sends before it reads their replies.
    pub(crate) pipeline: u32,
    pub(crate) commands: u32,
}

impl Load {
    pub(crate) const UNPIPELINED: Self = Self { pipeline: 1, commands: 20_000 };
    pub(crate) const PIPELINED: Self = Self { pipeline: 16, commands: 150_000 };
    /// The pipeline depths that a comparison measures. The numbers of commands are chosen so that
    /// all three loads take about the same time.
    pub(crate) const ALL: [Self; 3] =
        [Self::UNPIPELINED, Self::PIPELINED, Self { pipeline: 64, commands: 300_000 }];

    /// Returns this load, reduced to a quarter of its commands if `options` asks for a short run.
    pub(crate) const fn sized_for(self, options: &Options) -> Self {
        Self { commands: if options.is_short { self.commands / 4 } else { self.commands }, ..self }
    }

    /// Runs the load, and returns the CPU time of all servers per command, in microseconds.
    ///
    /// Panics if a command fails: the generator exits at the first error reply.
    pub(crate) fn cost(self, servers: &Deployment, template: &str) -> f64 {
        self.cost_of(servers, || self.send(servers, CLIENTS, template))
    }

    /// Like [`Self::cost`], but every node gets the whole load, and all at the same time.
    pub(crate) fn cost_at_every_node(self, servers: &Deployment, template: &str) -> f64 {
        let addresses = servers.client_addresses();
        let nodes = u32::try_from(addresses.len()).expect("a small number");
        let name = &servers.name;
        let send = || {
            std::thread::scope(|scope| {
                for address in addresses {
                    scope.spawn(move || self.send_to(address, name, CLIENTS, template));
                }
            });
        };
        self.cost_of(servers, send) / f64::from(nodes)
    }

    /// Like [`Self::cost`], for another generator.
    pub(crate) fn cost_of(self, servers: &Deployment, send: impl FnOnce()) -> f64 {
        let before = servers.cpu_time();
        send();
        sleep(DRAIN_TIME);
        servers.cpu_time().saturating_sub(before).as_secs_f64() * 1e6 / f64::from(self.commands)
    }

    /// Sends the commands over `clients` connections, and waits for all replies.
    pub(crate) fn send(self, servers: &Deployment, clients: u32, template: &str) {
        self.send_to(servers.address, &servers.name, clients, template);
    }

    fn send_to(self, address: SocketAddr, name: &str, clients: u32, template: &str) {
        let mut generator = Command::new(GENERATOR);
        generator.args(["-q", "-c", &clients.to_string(), "-p", &address.port().to_string()]);
        generator.args(["-P", &self.pipeline.to_string(), "-n", &self.commands.to_string()]);
        generator.args(["-r", &KEYS.to_string()]).args(words(template, "__rand_int__"));
        let output = generator.output().expect("the generator runs");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{template} at {name}: {errors}");
    }
}

/// Fails if the load generator is not installed.
pub(crate) fn require_generator() -> Result<(), String> {
    let version = Command::new(GENERATOR).arg("--version").output();
    version.map(drop).map_err(|error| format!("{GENERATOR}, which comes with Redis: {error}"))
}

/// Returns the value that `VALUE` stands for.
pub(crate) fn value() -> String {
    "v".repeat(VALUE_BYTES)
}

fn words(template: &str, number: &str) -> Vec<String> {
    let expand = |word: &str| if word == "VALUE" { value() } else { word.replace('#', number) };
    template.split(' ').map(expand).collect()
}

/// A template encoded in RESP, and split at each `#`.
pub(crate) struct Request {
    pieces: Vec<String>,
}

impl Request {
    pub(crate) fn new(template: &str) -> Self {
        // The generator writes its numbers with twelve digits.
        let placeholder = "#".repeat(12);
        let words = words(template, &placeholder);
        let bulks: Vec<String> =
            words.iter().map(|it| format!("${}\r\n{it}\r\n", it.len())).collect();
        let encoded = format!("*{}\r\n{}", words.len(), bulks.concat());
        Self { pieces: encoded.split(&placeholder).map(str::to_owned).collect() }
    }

    /// Returns the request with `number` in place of each `#`.
    pub(crate) fn encode(&self, number: u32) -> String {
        self.pieces.join(&format!("{number:012}"))
    }
}

/// Runs a command at every deployment, once for each number below `KEYS`, so that all of its keys
/// exist.
pub(crate) fn fill(sides: &[Deployment], template: &str) {
    let request = Request::new(template);
    let requests: Vec<String> = (0..KEYS).map(|number| request.encode(number)).collect();
    let fill_side = |side: &Deployment| {
        let mut client = Client::connect(side.address);
        for pipeline in requests.chunks(FILL_PIPELINE) {
            client.send_raw(pipeline.concat().as_bytes()).expect("the server reads");
            for _ in pipeline {
                let reply = client.receive().expect("the server answers");
                assert!(!reply.is_error(), "{template} at {}: {reply:?}", side.name);
            }
        }
    };
    std::thread::scope(|scope| {
        for side in sides {
            scope.spawn(move || fill_side(side));
        }
    });
}
