//! Clients that stay blocked in `BLPOP` through all faults. In the end an element is pushed for
//! each, and it must wake promptly.

use std::net::SocketAddr;
use std::time::Duration;

use chickadee::resp::Reply;
use futures_util::future::join_all;
use tokio::time::sleep;

use super::client::Client;

const SLEEPERS: usize = 6;
/// The time within which all must wake. It is less than the two seconds after which a coordinator
/// asks the primary again.
const WAKE_TIMEOUT: Duration = Duration::from_secs(1);

fn key(sleeper: usize) -> String {
    format!("bell:{sleeper}")
}

/// Blocks the clients until the world has settled, then wakes them through the `settled` node.
pub(crate) async fn wait(nodes: Vec<SocketAddr>, settled: impl Future<Output = SocketAddr>) {
    let sleepers = (0..SLEEPERS).map(|sleeper| {
        let mut own = nodes.clone();
        own.rotate_left(sleeper % nodes.len());
        async move {
            let mut client = Client::new(own);
            let key = key(sleeper);
            while !matches!(
                client.run_within(Duration::MAX, &["BLPOP", &key, "0"]).await,
                Ok(Reply::Array(_))
            ) {
                sleep(Duration::from_millis(200)).await;
            }
        }
    });
    let wake = async {
        let mut client = Client::new(vec![settled.await]);
        for sleeper in 0..SLEEPERS {
            let reply = client.run(&["RPUSH", &key(sleeper), "element"]).await;
            assert_eq!(reply.ok(), Some(Reply::Integer(1)));
        }
        sleep(WAKE_TIMEOUT).await;
    };
    tokio::select! {
        biased;
        _ = join_all(sleepers) => {}
        () = wake => panic!("a client still waits, though its element is there"),
    }
}
