//! Consumers that poll a stream to which nothing is added.

use std::net::SocketAddr;
use std::time::Duration;

use chickadee_base::resp::Reply;
use futures_util::future::join_all;
use tokio::time::sleep;

use super::client::Client;

const STREAM: &str = "quiet";

/// Polls at every node until `over` returns true. No consumer may get an entry.
pub(crate) async fn poll(nodes: Vec<SocketAddr>, over: impl Fn() -> bool) {
    let poll_at = async |node: SocketAddr| {
        let mut client = Client::new(vec![node]);
        let name = node.to_string();
        let read = ["XREADGROUP", "GROUP", "all", &name, "BLOCK", "50", "STREAMS", STREAM, ">"];
        while !over() {
            match client.run(&read).await {
                Ok(Reply::Array(entries)) => panic!("an empty stream has {entries:?}"),
                // The group is missing at first, and after an eviction.
                Ok(Reply::Error(_)) => {
                    let _tried_again =
                        client.run(&["XGROUP", "CREATE", STREAM, "all", "$", "MKSTREAM"]).await;
                }
                _ => {}
            }
            sleep(Duration::from_millis(200)).await;
        }
    };
    join_all(nodes.into_iter().map(poll_at)).await;
}
