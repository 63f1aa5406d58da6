//! Consumers that poll a stream to which nothing is added.

use std::net::SocketAddr;
use std::time::Duration;

use chickadee_base::resp::Reply;
use futures_util::future::join_all;
use tokio::time::sleep;

use super::client::Client;
use super::splits::{check, defaults};
use super::stage::Stage;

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

#[test]
fn polls_and_expiring_fields_of_one_half_undo_no_write_of_the_other() {
    check(|seed| {
        let mut stage = Stage::start(seed, 2, defaults);
        stage.expect(0, "XGROUP CREATE orders# billing $ MKSTREAM", "OK");
        stage.expect(0, "XGROUP CREATECONSUMER orders# billing old", "1");
        stage.expect(0, "HSET cart# kept 1", "1");
        stage.expect(0, "HSETEX cart# EX 8 FIELDS 1 brief 1", "1");
        stage.cut_off(&[1]);
        stage.run_for(Duration::from_secs(4));
        stage.expect(0, "XADD orders# 1-1 item book", "1-1");
        stage.expect(0, "HSET cart# new 1", "1");
        stage.run_for(Duration::from_secs(7));
        stage.expect(1, "XREADGROUP GROUP billing old STREAMS orders# >", "nil");
        stage.expect(1, "XREADGROUP GROUP billing new STREAMS orders# >", "nil");
        stage.expect(1, "HDEL cart# brief", "0");
        stage.heal();
        stage.settle();
        stage.expect(1, "XLEN orders#", "1");
        stage.expect(1, "HLEN cart#", "2");
        assert!(stage.verdicts().iter().all(|it| !it.contains("dropped")));
    });
}
