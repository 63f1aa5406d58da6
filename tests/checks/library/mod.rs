//! What a service can rely on when it embeds a node: its settings, reads, cancellation and stop.

mod cancellation;
mod reads;
mod settings;
mod stops;

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake};
use std::thread::{self, Thread};
use std::time::Duration;

use chickadee::{Config, Node};
use tokio::time::{sleep, timeout};

type TestResult<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// The longest wait for something that must happen.
const TIMEOUT: Duration = Duration::from_mins(1);

fn service() -> TestResult<Config> {
    let mut config = Config::for_service("shop")?;
    // One shard thread starts the calls in their order.
    config.node.threads = 1;
    config.client.op_timeout = Duration::from_secs(20);
    Ok(config)
}

async fn ready(config: Config) -> TestResult<Node> {
    let node = Node::start(config).await?;
    timeout(TIMEOUT, node.ready()).await??;
    Ok(node)
}

/// Starts a node with the defaults of a service, and one with `config` that joins it. Waits until
/// both are primaries.
async fn pair(mut config: Config) -> TestResult<(Node, Node)> {
    let first = ready(service()?).await?;
    config.cluster.join = vec![first.addresses().peer.to_string()];
    let second = ready(config).await?;
    until(async || {
        let ring = second.status().ring;
        Ok(ring.slots_primary > 0 && ring.slots_primary == ring.slots_preferred)
    })
    .await?;
    Ok((first, second))
}

async fn until(mut condition: impl AsyncFnMut() -> TestResult<bool>) -> TestResult {
    let wait = async {
        while !condition().await? {
            sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    };
    timeout(TIMEOUT, wait).await?
}

/// Runs a future on a thread that has no Tokio runtime.
fn without_tokio<T: Send>(future: impl Future<Output = T> + Send) -> T {
    struct Unpark(Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let run = || {
        let waker = Arc::new(Unpark(thread::current())).into();
        let mut future = pin!(future);
        loop {
            match future.as_mut().poll(&mut Context::from_waker(&waker)) {
                Poll::Ready(output) => return output,
                Poll::Pending => thread::park(),
            }
        }
    };
    thread::scope(|scope| scope.spawn(run).join()).expect("the future needs no runtime")
}
