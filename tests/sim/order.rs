//! The order rule: commands are atomic, take effect in their connection's order, and no read goes
//! back.
//!
//! Clients at each node send pipelines over three kinds of keys:
//!
//! - *counters*, which all of them raise;
//! - *pairs*, each of which one client sets to growing numbers with `MSET`;
//! - one *group*, which all of them set to a single value or delete.
//!
//! `precedence` checks the first two. The keys of the group must always be equal. The rule excepts
//! a slow pipeline of a node that was stalled or cut off, so its keys count one by one.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::time::Duration;

use chickadee_base::resp::Reply;
use futures_util::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;

use super::client::{Client, request};
use super::faults::Script;
use super::precedence::{KeyUse, Step, contradiction};
use super::subprocess::WorldSpec;
use super::{in_parallel, seeds_or};

/// The default number of seeds.
const SEEDS: u64 = 12;
const COUNTERS: usize = 30;
const CLIENTS_PER_NODE: usize = 2;
const GROUP: [&str; 3] = ["group:a", "group:b", "group:c"];
const PIPELINE_MAX: usize = 8;
/// The duration from which a pipeline may have lost its reservations.
const SLOW: Duration = Duration::from_millis(450);
/// The longest time that a command of unknown outcome may remain in flight.
const IN_FLIGHT_MAX: Duration = Duration::from_secs(3);

enum Command {
    Raise(usize),
    /// Reads counters and keys of pairs.
    Read(Vec<usize>),
    /// Sets both keys of the pair that begins with this key.
    SetPair(usize, i64),
    SetGroup(String),
    DeleteGroup,
    ReadGroup,
}

/// The record of all clients.
#[derive(Default)]
struct History {
    moments: Cell<u64>,
    steps: RefCell<Vec<Step>>,
    /// The numbers that were refused for the keys of pairs.
    refused: RefCell<Vec<(usize, i64)>>,
    /// The writes of the group: when each began and ended, and whether it may have been torn.
    group_writes: RefCell<Vec<(Duration, Duration, bool)>>,
    /// The reads that found its keys unequal.
    torn_reads: RefCell<Vec<(Duration, Duration, String)>>,
}

/// One pipeline of a client.
struct Exchange {
    client: usize,
    times: (Duration, Duration),
    moments: (u64, u64),
    is_excepted: bool,
}

fn key(index: usize) -> String {
    format!("order:{index}")
}

fn now() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}

fn number(reply: &Reply) -> Option<i64> {
    match reply {
        Reply::Integer(number) => Some(*number),
        Reply::Bulk(text) => String::from_utf8_lossy(text).parse().ok(),
        Reply::Null => Some(0),
        _ => None,
    }
}

fn is_refused(reply: Option<&Reply>) -> bool {
    let codes = ["TRYAGAIN", "NOREPLICAS", "CLUSTERDOWN", "LOADING"];
    matches!(reply, Some(Reply::Error(text)) if codes.iter().any(|code| text.starts_with(code.as_bytes())))
}

impl Command {
    fn draw(rng: &mut StdRng, client: usize, clients: usize, last_number: &mut i64) -> Self {
        let mut any_key = || rng.random_range(0..COUNTERS + 2 * clients);
        let keys = [any_key(), any_key(), any_key()];
        match rng.random_range(0..20) {
            0..6 => Self::Raise(keys[0] % COUNTERS),
            6..13 => Self::Read(vec![keys[0]]),
            13 | 14 => Self::Read(keys.to_vec()),
            15 => Self::Read(vec![
                COUNTERS + keys[0] % clients * 2,
                COUNTERS + keys[0] % clients * 2 + 1,
            ]),
            16 | 17 => {
                *last_number += 1;
                Self::SetPair(COUNTERS + 2 * client, *last_number)
            }
            18 if keys[0] < COUNTERS => Self::SetGroup(format!("{client}:{}", rng.random::<u32>())),
            18 => Self::DeleteGroup,
            _ => Self::ReadGroup,
        }
    }

    const fn is_read(&self) -> bool {
        matches!(self, Self::Read(_) | Self::ReadGroup)
    }

    fn line(&self) -> String {
        match self {
            Self::Raise(index) => format!("INCR {}", key(*index)),
            Self::Read(keys) if keys.len() == 1 => format!("GET {}", key(keys[0])),
            Self::Read(keys) => {
                format!("MGET {}", keys.iter().map(|it| key(*it)).collect::<Vec<_>>().join(" "))
            }
            Self::SetPair(first, number) => {
                format!("MSET {} {number} {} {number}", key(*first), key(first + 1))
            }
            Self::SetGroup(value) => {
                format!("MSET {}", GROUP.map(|it| format!("{it} {value}")).join(" "))
            }
            Self::DeleteGroup => format!("DEL {}", GROUP.join(" ")),
            Self::ReadGroup => format!("MGET {}", GROUP.join(" ")),
        }
    }

    /// Returns what a reply tells of the counters and pairs.
    fn uses(&self, reply: &Reply) -> Vec<KeyUse> {
        let of = |key, reply, is_write| Some(KeyUse { key, number: number(reply)?, is_write });
        match (self, reply) {
            (Self::Raise(key), reply) => Vec::from_iter(of(*key, reply, true)),
            (Self::Read(keys), Reply::Array(values)) => {
                keys.iter().zip(values).filter_map(|(key, value)| of(*key, value, false)).collect()
            }
            (Self::Read(keys), reply) => Vec::from_iter(of(keys[0], reply, false)),
            (&Self::SetPair(first, number), Reply::Simple(_)) => {
                [first, first + 1].map(|key| KeyUse { key, number, is_write: true }).to_vec()
            }
            _ => Vec::new(),
        }
    }
}

impl History {
    fn next_moment(&self) -> u64 {
        self.moments.replace(self.moments.get() + 1)
    }

    async fn send(
        &self,
        seed: u64,
        script: &Script,
        nodes: &[SocketAddr],
        client: usize,
        over: &impl Fn() -> bool,
    ) {
        let node = client % nodes.len();
        let mut connection = Client::new(vec![nodes[node]]);
        let mut rng = StdRng::seed_from_u64(seed.wrapping_mul(41).wrapping_add(client as u64));
        let mut last_number = 0;
        while !over() {
            let clients = nodes.len() * CLIENTS_PER_NODE;
            let count = rng.random_range(1..=PIPELINE_MAX);
            let draw = |_| Command::draw(&mut rng, client, clients, &mut last_number);
            let mut commands: Vec<Command> = (0..count).map(draw).collect();
            if rng.random_bool(0.25) {
                commands.retain(Command::is_read);
            }
            let encode = |it: &Command| request(&it.line().split(' ').collect::<Vec<_>>());
            let requests: String = commands.iter().map(encode).collect();
            let (began, sent) = (now(), self.next_moment());
            let replies = connection.pipeline(requests.as_bytes(), commands.len()).await;
            let is_excepted = now() >= began + SLOW && !script.stays_in_majority(node);
            let moments = (sent, self.next_moment());
            let exchange = Exchange { client, times: (began, now()), moments, is_excepted };
            if self.record(&exchange, &commands, &replies) {
                sleep(Duration::from_millis(rng.random_range(0..30))).await;
            } else {
                sleep(IN_FLIGHT_MAX).await;
            }
        }
    }

    /// Records a pipeline. Returns whether all its outcomes are known.
    fn record(&self, exchange: &Exchange, commands: &[Command], replies: &[Reply]) -> bool {
        let Exchange { client, times: (began, ended), moments: (sent, answered), is_excepted } =
            *exchange;
        let mut steps = self.steps.borrow_mut();
        let first = steps.len();
        let mut are_known = true;
        for (position, command) in commands.iter().enumerate() {
            let reply = replies.get(position);
            let is_unknown = !is_refused(reply) && matches!(reply, None | Some(Reply::Error(_)));
            are_known &= !is_unknown;
            let description =
                format!("c{client} {began:?}..{ended:?} {}: {reply:?}", command.line());
            match (command, reply) {
                (&Command::SetPair(first, number), _) if is_refused(reply) => {
                    self.refused.borrow_mut().extend([(first, number), (first + 1, number)]);
                }
                (Command::SetGroup(_) | Command::DeleteGroup, _) if !is_refused(reply) => {
                    self.group_writes.borrow_mut().push((began, ended, is_unknown || is_excepted));
                }
                (Command::ReadGroup, Some(Reply::Array(values)))
                    if !is_excepted && values.iter().any(|value| *value != values[0]) =>
                {
                    self.torn_reads.borrow_mut().push((began, ended, description.clone()));
                }
                _ => {}
            }
            let uses = reply.map(|reply| command.uses(reply)).unwrap_or_default();
            for uses in uses.chunks(if is_excepted { 1 } else { usize::MAX }) {
                let follows = steps.len() > first && !is_excepted;
                let (description, uses) = (description.clone(), uses.to_vec());
                steps.push(Step { description, uses, sent, answered, follows });
            }
        }
        are_known
    }

    fn check(self) {
        let steps = self.steps.into_inner();
        assert!(steps.len() > 200, "only {} commands were answered", steps.len());
        if let Some(cycle) = contradiction(&steps) {
            let lines: Vec<&str> = cycle.iter().map(|step| &*step.description).collect();
            panic!("no order fits these commands:\n{}", lines.join("\n"));
        }
        let refused = self.refused.into_inner();
        for Step { uses, description, .. } in &steps {
            let shows_refused = uses.iter().any(|it| refused.contains(&(it.key, it.number)));
            assert!(!shows_refused, "a refused write is visible: {description}");
        }
        let writes = self.group_writes.into_inner();
        for (began, ended, description) in self.torn_reads.into_inner() {
            let whole = writes.iter().filter(|(_, end, is_torn)| !is_torn && *end < began);
            let last_whole = whole.map(|(start, ..)| *start).max().unwrap_or_default();
            let explains = |(start, end, is_torn): &(Duration, Duration, bool)| {
                *is_torn && *start <= ended && *end + IN_FLIGHT_MAX >= last_whole
            };
            assert!(writes.iter().any(explains), "a command was seen in part: {description}");
        }
    }
}

/// Sends pipelines until `over` returns true, and then checks them.
pub(crate) async fn run(seed: u64, script: &Script, nodes: &[SocketAddr], over: impl Fn() -> bool) {
    let history = History::default();
    let clients = 0..nodes.len() * CLIENTS_PER_NODE;
    join_all(clients.map(|client| history.send(seed, script, nodes, client, &over))).await;
    history.check();
}

/// Runs the faults of random worlds with only these clients. `CHICKADEE_SEEDS` chooses others.
#[test]
#[ignore = "slow: the gate runs it"]
fn pipelines_fit_one_order_through_all_faults() {
    let fails = |seed: &u64| {
        let script = Script::draw(&mut StdRng::seed_from_u64(*seed));
        let script = Script { only_pipelines: true, slow_disks: false, ..script };
        WorldSpec::from_seed(*seed).with_script(script).run(true).is_none().then_some(*seed)
    };
    let failed: Vec<u64> = in_parallel(&seeds_or(SEEDS), fails).into_iter().flatten().collect();
    assert!(failed.is_empty(), "seeds {failed:?} failed");
}
