//! The queues of the TLS hellos of clients.
//!
//! Answering a client's hello takes about a millisecond of a shard thread. So hellos queue for up
//! to 30 seconds, and take turns with the thread's other work. Remote hosts are spread over several
//! queues, so that a flood from one delays few others. A handshake that waits for its client holds
//! no turn.

use chickadee_base::pending_connections::RemoteHost;
use tokio::sync::Semaphore;
use xxhash_rust::xxh3::xxh3_64;

const QUEUES: usize = 8;
/// The number of hellos of one queue that are answered before other work runs.
const HELLOS_PER_TURN: usize = 4;

/// The queues of the hellos that await an answer.
#[derive(Debug)]
pub(super) struct HandshakeQueues([Semaphore; QUEUES]);

impl HandshakeQueues {
    pub(super) fn new() -> Self {
        Self(std::array::from_fn(|_| Semaphore::new(HELLOS_PER_TURN)))
    }

    pub(super) async fn wait_for_turn(&self, host: RemoteHost) {
        let [hash, ..] = xxh3_64(host.to_string().as_bytes()).to_le_bytes();
        let _turn = self.0[usize::from(hash) % QUEUES].acquire().await;
        tokio::task::yield_now().await;
    }
}
