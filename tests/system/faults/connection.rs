//! A client's connection to one of several nodes, which can move on to the next.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::support::resp::{Client, Reply};

/// The timeout for connecting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout for one reply. It is longer than the time after which a node gives up on a command
/// and replies with an error.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);

/// The reason why a command has no reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConnectionFailure {
    /// The command was not sent: connecting failed, or the node had closed the connection.
    Unsent,
    /// The command was sent, and the connection broke or timed out.
    Sent,
}

/// The connection of a client that knows all nodes. It connects on demand.
pub(crate) struct Connection {
    addresses: Arc<[SocketAddr]>,
    node: usize,
    client: Option<Client>,
}

impl Connection {
    /// Creates a client of the nodes at `addresses` that starts at `node`.
    pub(crate) const fn new(addresses: Arc<[SocketAddr]>, node: usize) -> Self {
        Self { addresses, node, client: None }
    }

    /// Switches to the given node.
    pub(crate) fn switch_to(&mut self, node: usize) {
        self.node = node;
        self.client = None;
    }

    /// Switches to the next node.
    pub(crate) fn switch_to_next(&mut self) {
        self.switch_to((self.node + 1) % self.addresses.len());
    }

    /// Runs one command at the current node.
    pub(crate) fn run(&mut self, args: &[&str]) -> Result<Reply, ConnectionFailure> {
        if let Some(client) = &self.client
            && client.is_closed().unwrap_or(true)
        {
            self.client = None;
            return Err(ConnectionFailure::Unsent);
        }
        let client = match &mut self.client {
            Some(client) => client,
            none => {
                let address = self.addresses[self.node];
                let connected = Client::try_connect_within(address, CONNECT_TIMEOUT, REPLY_TIMEOUT);
                none.insert(connected.map_err(|_| ConnectionFailure::Unsent)?)
            }
        };
        let reply = client.try_run(args);
        if reply.is_err() {
            self.client = None;
        }
        reply.map_err(|_| ConnectionFailure::Sent)
    }
}
