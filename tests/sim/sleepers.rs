//! Clients that stay blocked in `BLPOP` through all faults. In the end an element is pushed for
//! each, and it must wake promptly.

use std::net::SocketAddr;
use std::time::Duration;

use chickadee_base::resp::Reply;
use futures_util::future::join_all;
use tokio::time::sleep;

use super::client::Client;

const SLEEPERS: usize = 6;
/// The time within which all clients must wake. Without a wake-up, a coordinator asks the primary
/// for data again after two seconds. This timeout is shorter, so that such a request cannot hide a
/// lost wake-up.
const WAKE_TIMEOUT: Duration = Duration::from_secs(1);

fn key(sleeper: usize) -> String {
    format!("bell:{sleeper}")
}

/// Keeps the clients blocked until `settled` yields the address of a node, which it does once the
/// cluster has settled after the faults. Then pushes their elements through that node.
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
