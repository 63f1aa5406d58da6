//! Keys that expire during the faults. Their copies must become equal, and none may remain.

use std::net::SocketAddr;
use std::time::Duration;

use chickadee_base::resp::Reply;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::client::Client;

/// The number of slots with such keys.
const TAGS: usize = 3;
const TTL_MAX_MILLIS: u64 = 2_000;

/// Writes keys until `over` returns true. Then checks them through the node that `settled` returns.
pub(crate) async fn churn(
    seed: u64,
    nodes: Vec<SocketAddr>,
    over: impl Fn() -> bool,
    settled: impl Future<Output = SocketAddr>,
) {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut client = Client::new(nodes);
    let mut keys = Vec::new();
    while !over() {
        let key = format!("{{brief{}}}{}", keys.len() % TAGS, keys.len());
        let ttl = rng.random_range(1..TTL_MAX_MILLIS).to_string();
        let _expires_whatever_the_outcome = client.run(&["SET", &key, "1", "PX", &ttl]).await;
        keys.push(key);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let mut client = Client::new(vec![settled.await]);
    let args: Vec<_> = ["EXISTS"].into_iter().chain(keys.iter().map(String::as_str)).collect();
    let left = client.run(&args).await.expect("the world has settled");
    assert_eq!(left, Reply::Integer(0), "keys have outlived their expiry");
}
