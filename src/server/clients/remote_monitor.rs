//! Fetches the commands of other nodes' clients for a `MONITOR` on the client port.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chickadee_cluster::{ClientRequest, RemoteClients};
use chickadee_pubsub::Mailbox;
use chickadee_system::runtime::tasks;

use crate::monitor::Monitors;

/// The pause after a fetch that found no command.
const IDLE_PAUSE: Duration = Duration::from_millis(50);

/// The part of a monitor that covers the other nodes.
pub(crate) struct MonitorFeed {
    pub(crate) remote: RemoteClients,
    pub(crate) monitors: Arc<Monitors>,
    pub(crate) mailbox: Arc<Mailbox>,
}

impl MonitorFeed {
    /// Makes the other nodes collect commands, and keeps fetching them while the client is a
    /// monitor. Returns the reply to `MONITOR`.
    pub(crate) async fn start(self) -> Bytes {
        self.fetch().await;
        tasks::spawn("monitor other nodes", async move {
            while self.monitors.contains(self.mailbox.client()) {
                if !self.fetch().await {
                    tokio::time::sleep(IDLE_PAUSE).await;
                }
            }
        });
        Bytes::from_static(b"+OK\r\n")
    }

    /// Passes the collected commands on to the client. Returns whether there were any.
    async fn fetch(&self) -> bool {
        let client = self.mailbox.client();
        let visibility = self.mailbox.visibility().unwrap_or_default();
        let request = ClientRequest::Monitor { client, visibility: visibility.encode().into() };
        let answers = self.remote.ask_all(&request).await;
        // The rights may have changed during the request.
        if !self.monitors.contains(client) || self.mailbox.visibility() != Some(visibility) {
            return false;
        }
        if answers.iter().any(|(_, answer)| answer.count > 0) {
            self.mailbox.disconnect();
        }
        let mut lines: Vec<&str> =
            answers.iter().flat_map(|(_, answer)| answer.lines.split_inclusive('\n')).collect();
        // A line begins with its time, in digits of a fixed width.
        lines.sort_by_key(|&line| line.split(' ').next());
        for line in &lines {
            self.mailbox.tell(Bytes::copy_from_slice(line.as_bytes()));
        }
        !lines.is_empty()
    }
}
