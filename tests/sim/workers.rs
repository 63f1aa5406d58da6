//! Workers that pop elements from queues with `BLPOP`. Each element is popped once and in order.
//! Only a command of unknown outcome may lose one.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use chickadee_base::resp::Reply;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::client::Client;

/// The number of queues, each in its own slot.
pub(crate) const QUEUES: usize = 3;
const WORKERS: usize = 3;

/// The outcomes that were reported to the producer and the workers.
#[derive(Debug, Default)]
struct QueueHistory {
    /// The pushed elements, each with whether the push was acknowledged.
    pushed: BTreeMap<u64, bool>,
    taken: BTreeSet<u64>,
    /// The number of pops of unknown outcome, each of which may have removed an element.
    perhaps_taken: usize,
    /// The number of acknowledged increments in the hash `done`, where each worker counts its pops.
    counted: i64,
    /// The number of such increments of unknown outcome.
    perhaps_counted: i64,
}

/// The outcome of a command.
enum CommandResult {
    Reply(Reply),
    /// It was not executed.
    NotExecuted,
    Unknown,
}

fn classify(reply: io::Result<Reply>) -> CommandResult {
    match reply {
        Ok(Reply::Error(text)) if text.starts_with(b"ERR outcome unknown") => {
            CommandResult::Unknown
        }
        Ok(Reply::Error(text)) => {
            let text = String::from_utf8_lossy(&text);
            let known = ["TRYAGAIN", "NOREPLICAS", "CLUSTERDOWN", "LOADING"];
            assert!(known.iter().any(|start| text.starts_with(start)), "unexpected reply {text}");
            CommandResult::NotExecuted
        }
        Ok(reply) => CommandResult::Reply(reply),
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            CommandResult::NotExecuted
        }
        Err(_) => CommandResult::Unknown,
    }
}

pub(crate) fn queue(number: usize) -> String {
    format!("queue:{number}")
}

/// Pushes and pops elements until `over` returns true. Then awaits `settled`, which gives the
/// address of a node once the cluster has settled, and checks the remaining elements through that
/// node.
pub(crate) async fn work(
    seed: u64,
    nodes: Vec<SocketAddr>,
    over: impl Fn() -> bool,
    settled: impl Future<Output = SocketAddr>,
) {
    let known = RefCell::new(QueueHistory::default());
    let client = |number: usize| {
        let mut nodes = nodes.clone();
        let count = nodes.len();
        nodes.rotate_left(number % count);
        Client::new(nodes)
    };
    let rng = |number: usize| StdRng::seed_from_u64(seed.wrapping_mul(41) + number as u64);
    let workers =
        (1..=WORKERS).map(|number| consume(number, client(number), rng(number), &known, &over));
    let ((), _) = tokio::join!(
        produce(client(0), rng(0), &known, &over),
        futures_util::future::join_all(workers)
    );
    let mut last = Client::new(vec![settled.await]);
    known.into_inner().check(&mut last).await;
}

async fn produce(
    mut client: Client,
    mut rng: StdRng,
    known: &RefCell<QueueHistory>,
    over: &impl Fn() -> bool,
) {
    let mut number = 0;
    while !over() {
        let queue = queue(rng.random_range(0..QUEUES));
        let elements = rng.random_range(1..4);
        let elements: Vec<u64> = (number..number + elements).collect();
        number += elements.len() as u64;
        let texts: Vec<String> = elements.iter().map(u64::to_string).collect();
        let words = ["RPUSH", &queue].into_iter().chain(texts.iter().map(String::as_str));
        let certain = match classify(client.run(&words.collect::<Vec<_>>()).await) {
            CommandResult::Reply(_) => Some(true),
            CommandResult::Unknown => Some(false),
            CommandResult::NotExecuted => None,
        };
        if let Some(certain) = certain {
            known.borrow_mut().pushed.extend(elements.into_iter().map(|it| (it, certain)));
        }
        tokio::time::sleep(Duration::from_millis(rng.random_range(1..60))).await;
    }
}

async fn consume(
    worker: usize,
    mut client: Client,
    mut rng: StdRng,
    known: &RefCell<QueueHistory>,
    over: &impl Fn() -> bool,
) {
    let mut last = BTreeMap::new();
    let field = format!("worker {worker}");
    while !over() {
        let first = rng.random_range(0..QUEUES);
        let queues = [queue(first), queue((first + 1) % QUEUES)];
        let reply = client.run(&["BLPOP", &queues[0], &queues[1], "1"]).await;
        let (queue, element) = match classify(reply) {
            CommandResult::Reply(Reply::Array(parts)) => {
                let text = |part: &Reply| match part {
                    Reply::Bulk(text) => String::from_utf8_lossy(text).into_owned(),
                    other => panic!("BLPOP answers {other:?}"),
                };
                (text(&parts[0]), text(&parts[1]).parse::<u64>().expect("elements are numbers"))
            }
            CommandResult::Unknown => {
                known.borrow_mut().perhaps_taken += 1;
                continue;
            }
            CommandResult::Reply(_) | CommandResult::NotExecuted => continue,
        };
        assert!(known.borrow_mut().taken.insert(element), "{element} of {queue} was taken twice");
        // A push of unknown outcome may have been executed late, and so out of order.
        if known.borrow().pushed.get(&element) == Some(&true) {
            let before = last.insert(queue, element);
            assert!(before < Some(element), "{element} was popped after {before:?}");
        }
        let reply = client.run(&["HINCRBY", "done", &field, "1"]).await;
        let mut known = known.borrow_mut();
        match classify(reply) {
            CommandResult::Reply(_) => known.counted += 1,
            CommandResult::Unknown => known.perhaps_counted += 1,
            CommandResult::NotExecuted => {}
        }
    }
}

impl QueueHistory {
    async fn check(mut self, client: &mut Client) {
        for number in 0..QUEUES {
            let queue = queue(number);
            let Ok(Reply::Array(left)) = client.run(&["LRANGE", &queue, "0", "-1"]).await else {
                panic!("{queue} cannot be read");
            };
            for element in left {
                let Reply::Bulk(text) = element else { panic!("{queue} has {element:?}") };
                let element = String::from_utf8_lossy(&text).parse().expect("a number");
                assert!(self.taken.insert(element), "{element} was taken, and is in {queue}");
            }
        }
        let never_pushed = self.taken.iter().find(|element| !self.pushed.contains_key(element));
        assert!(never_pushed.is_none(), "{never_pushed:?} was never pushed");
        let lost = self.pushed.iter().filter(|(element, _)| !self.taken.contains(element));
        let lost: Vec<_> = lost.filter(|(_, certain)| **certain).collect();
        assert!(lost.len() <= self.perhaps_taken, "lost {lost:?}, allowed {}", self.perhaps_taken);
        let Ok(Reply::Array(counts)) = client.run(&["HVALS", "done"]).await else {
            panic!("the counts cannot be read");
        };
        let count = |reply: &Reply| match reply {
            Reply::Bulk(text) => String::from_utf8_lossy(text).parse::<i64>().expect("a number"),
            other => panic!("a count is {other:?}"),
        };
        let sum: i64 = counts.iter().map(count).sum();
        let certain = self.counted;
        let perhaps = self.perhaps_counted;
        assert!((certain..=certain + perhaps).contains(&sum), "{sum} of {certain} and {perhaps}");
    }
}
