//! Connects to the client port of a node that the admin API describes.
//!
//! From the caller's host, a node's address may lead to another server: loopback and private
//! addresses exist many times. So each connection asks for the node's id before it sends a password
//! or a command. This prevents mistakes; it is no defence against an impostor.
//!
//! The question is `HELLO 2 NODEID`, which a node answers to any client. The verb goes on only if
//! the admin API has shown that id.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use chickadee_base::resp::Reply;
use chickadee_system::config::load::USER_VARIABLE;
use chickadee_system::runtime::clock::within;
use serde::Deserialize;
use serde_json::Value;

use crate::cli::admin_client::AdminClient;
use crate::cli::answer::Field;
use crate::cli::connection::{Connection, Endpoint, error_text};
use crate::cli::failure::Failure;
use crate::cli::limits::{CLIENT_PORT_OPEN_TIMEOUT, CLIENT_PORT_PROBE_TIMEOUT};
use crate::cli::login::password;
use crate::cli::resp_client::connect_failure;

/// An address, and the node that must answer there.
#[derive(Clone)]
pub(super) struct ClientPort {
    pub(super) endpoint: Endpoint,
    id: String,
    name: String,
    /// Whether the node does not advertise this address, or means another host's loopback by it.
    is_guess: bool,
}

impl ClientPort {
    /// Connects to the node that has this status. If its advertised address does not lead to it,
    /// the port may be forwarded to the host at which the admin API was reached.
    pub(super) async fn locate(
        admin_client: &AdminClient,
        status: &Value,
    ) -> Result<(Self, Connection), Failure> {
        let address = SocketAddr::deserialize(&status["addresses"]["client"]);
        let address = address.map_err(|error| admin_client.unreadable(&error))?;
        if address.port() == 0 {
            let advice = "the node has no client port: set its client.listen, or ask another node";
            return Err(Failure::Failed(advice.to_owned()));
        }
        let endpoint = Endpoint {
            host: address.ip().to_string(),
            port: address.port(),
            tls: None,
            user: std::env::var_os(USER_VARIABLE),
            password: password()?,
        };
        let is_guess = matches!(admin_client, AdminClient::Tcp(_))
            && is_foreign_loopback(address, &status["addresses"]["gossip"]);
        let advertised = Self::new(endpoint, Field(status).at("node"), is_guess);
        Box::pin(advertised.open_or_try(admin_client.host().trim_matches(['[', ']']))).await
    }

    /// Returns the client port in a row of `/v1/members`, with the same credentials.
    pub(super) fn of_member(&self, member: Field<'_>) -> Option<Self> {
        let address = SocketAddr::deserialize(&member.0["client"]).ok()?;
        let endpoint = self.endpoint.sibling(&address.ip().to_string(), address.port());
        Some(Self::new(endpoint, member, is_foreign_loopback(address, &member.0["gossip"])))
    }

    fn new(endpoint: Endpoint, node: Field<'_>, is_guess: bool) -> Self {
        Self { endpoint, id: node.cell("id"), name: node.cell("name"), is_guess }
    }

    /// Connects to this address or, failing that, to the same port of `host`.
    async fn open_or_try(&self, host: &str) -> Result<(Self, Connection), Failure> {
        let mut opening = std::pin::pin!(self.open());
        let early = within(CLIENT_PORT_PROBE_TIMEOUT, &mut opening).await;
        let mut elsewhere = String::new();
        if host != self.endpoint.host && !early.as_ref().is_some_and(has_reached_node) {
            let endpoint = self.endpoint.sibling(host, self.endpoint.port);
            let forwarded = Self { endpoint, is_guess: true, ..self.clone() };
            let opened = forwarded.open_within(CLIENT_PORT_PROBE_TIMEOUT).await;
            match opened {
                Ok(connection) => return Ok((forwarded, connection)),
                Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                    return Err(connect_failure(&forwarded.endpoint, &error));
                }
                Err(error) => elsewhere = format!("; at {}: {error}", forwarded.endpoint),
            }
        }
        // The advertised address may be only slow.
        let opened = match early {
            Some(opened) => opened,
            None => opening.await,
        };
        let Self { name, endpoint, .. } = self;
        let advice =
            if self.is_guess { ". Run this on the node's host, or forward that port" } else { "" };
        opened.map(|connection| (self.clone(), connection)).map_err(|error| match error.kind() {
            ErrorKind::PermissionDenied => connect_failure(endpoint, &error),
            _ => Failure::Unreachable(format!(
                "cannot reach the client port of {name} at {endpoint}: {error}{elsewhere}{advice}"
            )),
        })
    }

    /// Connects, verifies that the server is the node, and logs in.
    pub(super) async fn open(&self) -> io::Result<Connection> {
        self.open_within(CLIENT_PORT_OPEN_TIMEOUT).await
    }

    /// Like [`Self::open`], with another timeout.
    pub(super) async fn open_within(&self, timeout: Duration) -> io::Result<Connection> {
        let open = async {
            let mut connection = Connection::open_anonymous(&self.endpoint).await?;
            let reply = connection.call(&[b"HELLO", b"2", b"NODEID"]).await;
            let reply =
                reply.map_err(|it| io::Error::other(format!("the connection was lost: {it}")))?;
            match error_text(&reply) {
                None if matches!(&reply, Reply::Bulk(id) if id == self.id.as_bytes()) => {
                    connection.log_in(&self.endpoint).await?;
                }
                // The server refuses the connection, for example at its limit of clients.
                Some(text) if !text.contains("HELLO") && !text.starts_with("NOAUTH") => {
                    return Err(io::Error::other(text));
                }
                _ => return Err(another_server()),
            }
            Ok(connection)
        };
        within(timeout, Box::pin(open)).await.unwrap_or_else(|| Err(io::Error::other("no answer")))
    }
}

fn another_server() -> io::Error {
    io::Error::other("another server answers")
}

/// Returns whether the node has accepted or refused the login.
fn has_reached_node(opened: &io::Result<Connection>) -> bool {
    opened.as_ref().err().is_none_or(|error| error.kind() == ErrorKind::PermissionDenied)
}

/// Returns whether `client` is a loopback address of another host. A node on this host occupies
/// its gossip address here; one behind a tunnel does not.
fn is_foreign_loopback(client: SocketAddr, gossip: &Value) -> bool {
    let is_taken = |address: SocketAddr| {
        UdpSocket::bind(address).is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
    };
    client.ip().to_canonical().is_loopback() && !SocketAddr::deserialize(gossip).is_ok_and(is_taken)
}
