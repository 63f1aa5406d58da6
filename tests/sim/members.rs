//! A client that keeps changing a set so large that it is transferred in chunks.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use chickadee_base::resp::Reply;

use super::client::Client;
use super::history::CommandOutcome;

/// The key of the set.
pub(crate) const SET: &str = "members";
/// The target number of members, and the length of each in bytes.
const MEMBERS: usize = 600;
const LENGTH: usize = 500;

fn member(number: usize) -> String {
    format!("{number:0LENGTH$}")
}

/// Adds new members and removes the oldest until `over` returns true. Then checks the set.
pub(crate) async fn change(
    nodes: Vec<SocketAddr>,
    over: impl Fn() -> bool,
    settled: impl Future<Output = SocketAddr>,
) {
    let mut client = Client::new(nodes);
    let mut next = 0;
    // Members that are certainly present or absent. Any other member may be either.
    let mut present = BTreeSet::new();
    let mut absent = BTreeSet::new();
    while !over() {
        let is_full = present.len() >= MEMBERS;
        let numbers: Vec<usize> = if is_full {
            present.pop_first().into_iter().collect()
        } else {
            let first = next;
            next += (MEMBERS - present.len()).min(20);
            (first..next).collect()
        };
        let names: Vec<String> = numbers.iter().copied().map(member).collect();
        let words = [if is_full { "SREM" } else { "SADD" }, SET];
        let words: Vec<&str> = words.into_iter().chain(names.iter().map(String::as_str)).collect();
        match (CommandOutcome::from_reply(&client.run(&words).await), is_full) {
            (CommandOutcome::Done(_), false) | (CommandOutcome::NotExecuted, true) => {
                present.extend(numbers);
            }
            (CommandOutcome::Done(_), true) | (CommandOutcome::NotExecuted, false) => {
                absent.extend(numbers);
            }
            (CommandOutcome::Unknown | CommandOutcome::Refused, _) => {}
        }
        tokio::time::sleep(Duration::from_millis(30)).await;
    }
    let Ok(Reply::Array(found)) = Client::new(vec![settled.await]).run(&["SMEMBERS", SET]).await
    else {
        panic!("the set cannot be read");
    };
    let number = |reply: &Reply| match reply {
        Reply::Bulk(text) => String::from_utf8_lossy(text).parse::<usize>().expect("a number"),
        other => panic!("a member is {other:?}"),
    };
    let found: BTreeSet<usize> = found.iter().map(number).collect();
    assert_eq!(present.difference(&found).next(), None, "a member is lost");
    assert_eq!(absent.intersection(&found).next(), None, "a member has come back");
}
