//! Transactions over keys without a hash tag: transfers between accounts, and elements that move
//! between queues.
//!
//! - Each transfer is applied exactly once if it was acknowledged, never if it was refused, and
//!   atomically or not at all otherwise.
//! - Every element is in exactly one queue.
//! - While all running nodes are connected, every read observes both of these invariants.
//! - A journal that is renamed within its slot keeps its entries, under exactly one name.
//! - Simultaneous transactions on different keys each run once.
//!
//! Commands on single keys, pipelines, blocked clients, expiring keys and flushes run concurrently
//! with the transactions.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use chickadee_base::resp::Reply;
use futures_util::future::{join, join_all};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::client::{Client, request};

const ACCOUNTS: usize = 4;
const CLIENTS: usize = 4;
/// The clients that send their transactions at the same moment.
const SIMULTANEOUS_CLIENTS: usize = 5;
const QUEUES: [&str; 3] = ["ready", "active", "delayed"];
const ELEMENTS: usize = 5;
/// The width to which the number in a journal entry is padded. A journal, the list of an account's
/// entries, is thus soon too large for its primary to return in full when a transaction locks it.
const PADDING: usize = 150;
/// Longer than a transaction may take.
const TIMEOUT: Duration = Duration::from_secs(14);

/// A script for a transfer. Either all its keys are declared, or it finds the target key itself.
const TRANSFER: &str = "local from, to = ARGV[1], ARGV[2]
redis.call('DECRBY', KEYS[1], 1) redis.call('RPUSH', KEYS[2], '-' .. ARGV[3])
redis.call('INCRBY', 'balance:' .. to, 1) redis.call('RPUSH', 'journal:' .. to, '+' .. ARGV[3])
redis.call('INCR', 'rate:' .. from) redis.call('PEXPIRE', 'rate:' .. from, 40)
return 1";

/// The two names of a journal that is renamed back and forth.
const ARCHIVE: [&str; 2] = ["{archive}:a", "{archive}:b"];
/// A script that appends to that journal, and then renames it. It counts in a third key.
const APPEND_AND_RENAME: &str = "local from = 1 + redis.call('EXISTS', KEYS[2])
redis.call('RPUSH', KEYS[from], ARGV[1]) redis.call('INCR', KEYS[3])
return redis.call('RENAME', KEYS[from], KEYS[3 - from])";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Applied,
    Refused,
    Unknown,
}

/// The outcomes that were reported to the clients.
#[derive(Default)]
struct Ledger {
    /// Maps the text of each entry to its outcome and the number of journals that it belongs in.
    entries: BTreeMap<String, (Outcome, usize)>,
    has_elements: bool,
}

struct Teller<'b> {
    number: usize,
    client: Client,
    rng: StdRng,
    ledger: &'b RefCell<Ledger>,
    /// Whether all running nodes stay connected, so that no reader can reach a deposed primary.
    stays_connected: bool,
    entries: usize,
}

fn outcome(reply: &io::Result<Reply>) -> Outcome {
    match reply {
        Ok(Reply::Error(text)) if text.starts_with(b"ERR outcome unknown") => Outcome::Unknown,
        Ok(Reply::Error(text)) => {
            let text = String::from_utf8_lossy(text);
            let known = ["TRYAGAIN", "NOREPLICAS", "CLUSTERDOWN", "LOADING"];
            assert!(known.iter().any(|start| text.starts_with(start)), "unexpected reply {text}");
            Outcome::Refused
        }
        Ok(Reply::NullArray) => Outcome::Refused,
        Ok(_) => Outcome::Applied,
        Err(_) => Outcome::Unknown,
    }
}

fn text(reply: &Reply) -> String {
    match reply {
        Reply::Bulk(text) => String::from_utf8_lossy(text).into_owned(),
        other => panic!("expected a string, got {other:?}"),
    }
}

fn number(reply: &Reply) -> i64 {
    if *reply == Reply::Null { 0 } else { text(reply).parse().expect("a balance is a number") }
}

fn elements(reply: &Reply) -> &[Reply] {
    let Reply::Array(elements) = reply else { panic!("expected an array, got {reply:?}") };
    elements
}

fn balance(account: usize) -> String {
    format!("balance:{account}")
}

fn journal(account: usize) -> String {
    format!("journal:{account}")
}

fn check_queues(queues: &[Reply]) {
    let mut found: Vec<String> = queues.iter().flat_map(elements).map(text).collect();
    found.sort();
    let expected: Vec<String> = (0..ELEMENTS).map(|element| element.to_string()).collect();
    assert_eq!(found, expected, "an element is lost or doubled");
}

/// Runs transactions until `over` returns true, then checks the stored data against the recorded
/// outcomes. `settled` yields the node to read from, once the cluster has settled.
pub(crate) async fn trade(
    seed: u64,
    nodes: Vec<SocketAddr>,
    stays_connected: bool,
    over: impl Fn() -> bool,
    settled: impl Future<Output = SocketAddr>,
) {
    let ledger = RefCell::new(Ledger::default());
    let tellers = (0..CLIENTS).map(|number| {
        let mut nodes = nodes.clone();
        let count = nodes.len();
        nodes.rotate_left(number % count);
        let rng = StdRng::seed_from_u64(seed.wrapping_mul(43) + number as u64);
        let client = Client::new(nodes);
        let ledger = &ledger;
        Teller { number, client, rng, ledger, stays_connected, entries: 0 }.work(&over)
    });
    let (_, counts) = join(join_all(tellers), count_simultaneously(&nodes, &over)).await;
    let mut client = Client::new(vec![settled.await]);
    ledger.into_inner().check(&mut client).await;
    for (owner, expected) in counts.into_iter().enumerate() {
        let [left, right] = counters(owner);
        let reply = client.run(&["MGET", &left, &right]).await.expect("the world has settled");
        let found: Vec<_> = elements(&reply).iter().map(number).collect();
        assert_eq!(found[0], found[1], "half of a transaction on {left} is stored");
        assert!(expected.contains(&found[0]), "{left} is {found:?}, not {expected:?}");
    }
}

fn counters(owner: usize) -> [String; 2] {
    ["left", "right"].map(|tag| format!("{{{tag}}}:{owner}"))
}

/// Has several clients of one node increment their own counters, all at the same moments. Returns
/// the values that each client's counters may have.
async fn count_simultaneously(
    nodes: &[SocketAddr],
    over: impl Fn() -> bool,
) -> Vec<RangeInclusive<i64>> {
    let script = "redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])";
    let mut clients = [(); SIMULTANEOUS_CLIENTS].map(|()| Client::new(nodes.to_vec()));
    let mut counts = vec![0..=0; SIMULTANEOUS_CLIENTS];
    while !over() {
        let requests = clients.iter_mut().enumerate().map(|(owner, client)| async move {
            let [left, right] = counters(owner);
            // The simulator lets a connection run until it waits. The answers to these writes wake
            // several connections together, as one poll of real sockets does.
            let requests = request(&["INCR", "{left}:rounds"])
                + &request(&["EVAL", script, "2", &left, &right]);
            let reply = client.pipeline(requests.as_bytes(), 2).await.into_iter().nth(1);
            outcome(&reply.ok_or_else(|| io::ErrorKind::TimedOut.into()))
        });
        for (count, outcome) in counts.iter_mut().zip(join_all(requests).await) {
            let least = count.start() + i64::from(outcome == Outcome::Applied);
            *count = least..=count.end() + i64::from(outcome != Outcome::Refused);
        }
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    counts
}

impl Teller<'_> {
    async fn work(mut self, over: &impl Fn() -> bool) {
        while !over() {
            let from = self.rng.random_range(0..ACCOUNTS);
            let to = (from + self.rng.random_range(1..ACCOUNTS)) % ACCOUNTS;
            match self.rng.random_range(0..27) {
                _ if !self.ledger.borrow().has_elements => self.fill_queue().await,
                0..4 => self.transfer_by_script(from, to).await,
                4..7 => self.transfer_by_multi(from, to).await,
                7..9 => self.transfer_by_watch(from, to).await,
                9..12 => self.append_note(from).await,
                12..15 => self.move_element().await,
                15..22 => self.read().await,
                22 => self.pipeline().await,
                23..26 => self.rename_archive().await,
                _ => self.flush().await,
            }
            tokio::time::sleep(Duration::from_millis(self.rng.random_range(1..80))).await;
        }
    }

    /// Sends commands in one write, and returns the last reply.
    async fn send(&mut self, commands: &[Vec<&str>]) -> io::Result<Reply> {
        let requests: String = commands.iter().map(|command| request(command)).collect();
        let replies = self.client.pipeline(requests.as_bytes(), commands.len()).await;
        replies.into_iter().nth(commands.len() - 1).ok_or_else(|| io::ErrorKind::TimedOut.into())
    }

    fn next_entry(&mut self) -> String {
        self.entries += 1;
        format!("{}.{:0PADDING$}", self.number, self.entries)
    }

    fn record(&self, entry: String, reply: &io::Result<Reply>, journals: usize) {
        self.ledger.borrow_mut().entries.insert(entry, (outcome(reply), journals));
    }

    /// Puts the elements into a queue, once.
    async fn fill_queue(&mut self) {
        let script = format!(
            "if redis.call('SETNX', KEYS[1], 1) == 1 then \
             for i = 0, {ELEMENTS} - 1 do redis.call('RPUSH', KEYS[2], i) end end \
             return redis.call('INCR', KEYS[1])"
        );
        let reply =
            self.client.run_within(TIMEOUT, &["EVAL", &script, "2", "filled", QUEUES[0]]).await;
        self.ledger.borrow_mut().has_elements |= outcome(&reply) == Outcome::Applied;
    }

    async fn transfer_by_script(&mut self, from: usize, to: usize) {
        let keys = [balance(from), journal(from), balance(to), journal(to)];
        let declared = if self.rng.random_bool(0.5) { 4 } else { 2 };
        let entry = self.next_entry();
        let count = declared.to_string();
        let from = from.to_string();
        let to = to.to_string();
        let mut args = vec!["EVAL", TRANSFER, &count];
        args.extend(keys[..declared].iter().chain([&from, &to, &entry]).map(String::as_str));
        let reply = self.client.run_within(TIMEOUT, &args).await;
        self.record(entry, &reply, 2);
    }

    async fn transfer_by_multi(&mut self, from: usize, to: usize) {
        let source = balance(from);
        let target = balance(to);
        self.transfer(from, to, [vec!["DECR", &source], vec!["INCR", &target]]).await;
    }

    async fn transfer_by_watch(&mut self, from: usize, to: usize) {
        let source = balance(from);
        let target = balance(to);
        if self.client.run(&["WATCH", &source, &target]).await.ok() != Some(Reply::ok()) {
            return drop(self.client.run(&["UNWATCH"]).await);
        }
        let Ok(Reply::Array(found)) = self.client.run(&["MGET", &source, &target]).await else {
            return drop(self.client.run(&["UNWATCH"]).await);
        };
        let lower = (number(&found[0]) - 1).to_string();
        let higher = (number(&found[1]) + 1).to_string();
        self.transfer(from, to, [vec!["SET", &source, &lower], vec!["SET", &target, &higher]])
            .await;
    }

    async fn transfer(&mut self, from: usize, to: usize, updates: [Vec<&str>; 2]) {
        let entry = self.next_entry();
        let debit = format!("-{entry}");
        let credit = format!("+{entry}");
        let from = journal(from);
        let to = journal(to);
        let entries = [vec!["RPUSH", &from, &debit], vec!["RPUSH", &to, &credit]];
        let commands = [&[vec!["MULTI"]], &updates[..], &entries[..], &[vec!["EXEC"]]].concat();
        let reply = self.send(&commands).await;
        self.record(entry, &reply, 2);
    }

    /// Writes to a journal outside any transaction.
    async fn append_note(&mut self, account: usize) {
        let entry = self.next_entry();
        let args = ["RPUSH", &journal(account), &format!("={entry}")];
        let reply = self.client.run_within(TIMEOUT, &args).await;
        self.record(entry, &reply, 1);
    }

    /// Renames the archive, by a script that also appends to it, or by a plain command.
    async fn rename_archive(&mut self) {
        let from = self.rng.random_range(0..4);
        if let Some(name) = ARCHIVE.get(from) {
            let reply = self.client.run_within(TIMEOUT, &["RENAME", name, ARCHIVE[1 - from]]).await;
            if !matches!(&reply, Ok(Reply::Error(text)) if text.ends_with(b"no such key")) {
                outcome(&reply);
            }
            return;
        }
        // The entry is long enough to be replicated as a reference.
        let entry = self.next_entry().repeat(7);
        // With a counter in another slot, the rename of a large journal is part of an intent.
        let counter = if from == 2 { "{archive}:renames" } else { "renames" };
        let args = ["EVAL", APPEND_AND_RENAME, "3", ARCHIVE[0], ARCHIVE[1], counter, &entry];
        let reply = self.client.run_within(TIMEOUT, &args).await;
        self.record(entry, &reply, 1);
    }

    async fn move_element(&mut self) {
        let [from, to] = [(); 2].map(|()| QUEUES[self.rng.random_range(0..QUEUES.len())]);
        let mut args = vec!["LMOVE", from, to, "LEFT", "RIGHT"];
        if self.rng.random_bool(0.4) {
            args[0] = "BLMOVE";
            args.push("0.3");
        }
        outcome(&self.client.run_within(TIMEOUT, &args).await);
    }

    async fn read(&mut self) {
        let balances: Vec<String> = (0..ACCOUNTS).map(balance).collect();
        let names = balances.iter().map(String::as_str);
        let kind = self.rng.random_range(0..5);
        let reads: Vec<Vec<&str>> = match kind {
            0 => QUEUES.iter().map(|queue| vec!["LRANGE", queue, "0", "-1"]).collect(),
            _ => names.clone().map(|name| vec!["GET", name]).collect(),
        };
        let reply = match kind {
            0 | 1 => self.send(&[&[vec!["MULTI"]], &reads[..], &[vec!["EXEC"]]].concat()).await,
            _ => self.send(&[["MGET"].into_iter().chain(names).collect()]).await,
        };
        if outcome(&reply) != Outcome::Applied || !self.stays_connected {
            return;
        }
        let reply = reply.expect("it was applied");
        if kind == 0 {
            return check_queues(elements(&reply));
        }
        let sum: i64 = elements(&reply).iter().map(number).sum();
        assert_eq!(sum, 0, "a reader sees half of a transfer: {reply:?}");
    }

    /// Checks that a command over two slots keeps its position in a pipeline.
    async fn pipeline(&mut self) {
        let entry = self.next_entry();
        let old = format!("old:{entry}");
        let new = format!("new:{entry}");
        let commands =
            [&["SET", &old, "1"][..], &["RENAME", &old, &new], &["INCR", &new], &["INCR", &old]];
        let requests: String = commands.iter().map(|command| request(command)).collect();
        let replies = self.client.pipeline(requests.as_bytes(), commands.len()).await;
        if replies.len() == commands.len() && replies.iter().all(|it| it.as_error().is_none()) {
            assert_eq!(replies[2..], [Reply::Integer(2), Reply::Integer(1)], "out of order");
        }
    }

    /// Occasionally flushes another database, which also releases the locks of all transactions.
    async fn flush(&mut self) {
        if self.rng.random_ratio(1, 8) {
            let commands = [vec!["SELECT", "9"], vec!["FLUSHDB"], vec!["SELECT", "0"]];
            outcome(&self.send(&commands).await);
        }
    }
}

impl Ledger {
    async fn check(self, client: &mut Client) {
        let mut read = async |args: &[&str]| client.run(args).await.expect("the world has settled");
        let mut found = BTreeMap::<String, usize>::new();
        for account in 0..ACCOUNTS {
            let entries = read(&["LRANGE", &journal(account), "0", "-1"]).await;
            let mut sum = 0;
            for entry in elements(&entries).iter().map(text) {
                let (sign, entry) = entry.split_at(1);
                sum += i64::from(sign == "+") - i64::from(sign == "-");
                *found.entry(entry.to_owned()).or_default() += 1;
            }
            let balance = number(&read(&["GET", &balance(account)]).await);
            assert_eq!(balance, sum, "the balance of account {account} is not that of its journal");
        }
        let mut names = 0;
        for name in ARCHIVE {
            let entries = read(&["LRANGE", name, "0", "-1"]).await;
            names += usize::from(!elements(&entries).is_empty());
            for entry in elements(&entries) {
                *found.entry(text(entry)).or_default() += 1;
            }
        }
        assert!(names <= 1, "the archive has both names");
        for (entry, (outcome, journals)) in &self.entries {
            let count = found.remove(entry).unwrap_or(0);
            let is_right = match outcome {
                Outcome::Applied => count == *journals,
                Outcome::Refused => count == 0,
                Outcome::Unknown => count == 0 || count == *journals,
            };
            assert!(is_right, "{entry} was {outcome:?}, and is in {count} of {journals} journals");
        }
        assert!(found.is_empty(), "nobody wrote {found:?}");
        let applied = self.entries.values().filter(|entry| **entry == (Outcome::Applied, 2));
        assert!(applied.count() >= 5, "hardly any transfer succeeded");
        let mut queues = Vec::new();
        for queue in QUEUES {
            queues.push(read(&["LRANGE", queue, "0", "-1"]).await);
        }
        check_queues(&queues);
    }
}
