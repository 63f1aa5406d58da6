//! A workload that deletes so much that tombstones are retired within a fraction of a second.
//!
//! Each key is written once and deleted once. No deleted key may return, and no other may be lost.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use chickadee_base::resp::Reply;
use chickadee_base::ring::slot_of;
use chickadee_base::types::{ByteSize, Db};
use chickadee_cluster::ClusterState;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::client::Client;
use super::history::{CommandOutcome, TAGS};

/// The memory limit of a node. It holds all values, but only a few dozen long tombstones.
pub(crate) const MEMORY_LIMIT: ByteSize = ByteSize(4 << 20);
/// The length of the missing keys whose tombstones displace the others.
const FILLER_LEN: usize = 4_000;
/// The number of keys from which one is deleted for each new one.
const LIVE_KEYS: usize = 40;

/// Sets and deletes keys until `is_over`, and passes each acknowledged deletion to `on_deleted`.
/// Then checks all keys through the node that `settled` returns.
pub(crate) async fn churn(
    seed: u64,
    nodes: Vec<SocketAddr>,
    is_over: impl Fn() -> bool,
    on_deleted: impl Fn(&str),
    settled: impl Future<Output = SocketAddr>,
) {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut client = Client::new(nodes);
    let mut live = Vec::new();
    let mut deleted = Vec::new();
    for number in (0..u64::MAX).take_while(|_| !is_over()) {
        let key = format!("brief:{{{}}}:{number}", number % TAGS);
        let filler = format!("{key:-<FILLER_LEN$}");
        if let CommandOutcome::Done(_) =
            CommandOutcome::from_reply(&client.run(&["SET", &key, "v"]).await)
        {
            live.push(key);
        }
        if live.len() > LIVE_KEYS {
            let key = live.swap_remove(rng.random_range(0..live.len()));
            match CommandOutcome::from_reply(&client.run(&["DEL", &key]).await) {
                CommandOutcome::Done(_) => {
                    on_deleted(&key);
                    deleted.push(key);
                }
                CommandOutcome::NotExecuted | CommandOutcome::Refused => live.push(key),
                CommandOutcome::Unknown => {}
            }
        }
        let _any_outcome = client.run(&["DEL", &filler]).await;
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert!(!deleted.is_empty(), "no key was deleted");
    let mut client = Client::new(vec![settled.await]);
    for (keys, count) in [(&deleted, 0), (&live, live.len())] {
        let args: Vec<&str> = ["EXISTS"].into_iter().chain(keys.iter().map(|it| &**it)).collect();
        let expected = Reply::Integer(count.try_into().expect("the keys are few"));
        assert_eq!(client.run(&args).await.expect("the world has settled"), expected);
    }
}

/// Panics if an in-sync copy has a deleted key. A failover would bring that key back.
pub(crate) fn check_copies(node: &ClusterState, deleted: &BTreeSet<String>) {
    for key in deleted {
        let slot = slot_of(key.as_bytes());
        let shard = node.store().lock(slot);
        let entry = shard.look(&shard.place(slot, Db::default(), key.as_bytes()));
        let has_value = entry.is_some_and(|entry| !entry.is_tombstone());
        assert!(!(has_value && shard.header(slot).copy.is_in_sync()), "{key} is back");
    }
}
