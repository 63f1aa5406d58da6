//! Notifies clients before the node stops, so that they move to another node without an error.
//! Clients subscribe with `CLIENT MAINT_NOTIFICATIONS`, which redis-py, node-redis and others send
//! on every connection.
//!
//! The notification is `MOVING`, with a sequence number, a time in seconds and an address. A client
//! that is sent to an unreachable address does not return to its previous one, so another node's
//! address is sent only if the operator has enabled `client.moving_address`. A client that gets no
//! address reconnects to the address that it already uses.
//!
//! Only known libraries are notified. ioredis stays at the named node even after that has failed.
//! node-redis does so too, and also loses its subscriptions and keeps its local cache.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use chickadee_base::resp::{Encoder, Proto};
use chickadee_base::types::HostNames;
use chickadee_pubsub::Mailbox;
use chickadee_system::runtime::tasks::lock;

use crate::clients::{Client, Clients};

/// The time in `MOVING`, in seconds, for which clients should avoid this node. redis-py then
/// returns to its own address, so this also bounds its outage if the named node fails.
const SECONDS: i64 = 5;

/// The libraries that survive `MOVING`, by their `LIB-NAME`. The second is `chickadee import`.
const NOTIFIED_LIBRARIES: [&[u8]; 2] = [b"redis-py", b"chickadee"];

/// A client's subscription to the `MOVING` notification.
#[derive(Debug, Default)]
pub(crate) struct MovingNotice {
    request: Mutex<Option<MovingRequest>>,
    /// Whether the notification has been sent.
    is_sent: AtomicBool,
}

impl MovingNotice {
    /// Replaces the subscription. `None` cancels it.
    pub(crate) fn set(&self, request: Option<MovingRequest>) {
        *lock(&self.request) = request;
    }
}

/// The options with which a client has subscribed.
#[derive(Clone, Debug)]
pub(crate) struct MovingRequest {
    pub(crate) mailbox: Arc<Mailbox>,
    pub(crate) endpoint: Endpoint,
    /// Whether the client named a `moving-endpoint-type` other than `none`. If so, it gets an
    /// address or no notification at all.
    pub(crate) needs_address: bool,
}

/// A node that clients may move to.
pub struct MovingTarget {
    /// Its client address.
    pub client: Option<SocketAddr>,
    /// Its TLS address for clients.
    pub client_tls: Option<SocketAddr>,
    /// Its host names.
    pub names: HostNames,
}

/// The kind of address that a client may be sent to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Endpoint {
    /// No address.
    None,
    /// An address for a client within the network of the nodes.
    Internal,
    /// An address for a client outside that network.
    External,
    /// A host name.
    Name,
    /// A host name if the node has one, and otherwise as `Internal`.
    Any,
}

impl Endpoint {
    /// Parses the value of `moving-endpoint-type`.
    pub(crate) fn named(kind: &[u8]) -> Option<Self> {
        match kind.to_ascii_lowercase().as_slice() {
            b"none" => Some(Self::None),
            b"internal-fqdn" | b"external-fqdn" => Some(Self::Name),
            b"internal-ip" => Some(Self::Internal),
            b"external-ip" => Some(Self::External),
            _ => None,
        }
    }

    /// Returns the `host:port` of a node, if a client may be sent there. A TLS client gets only a
    /// host name, because a certificate rarely has an IP address.
    fn address_of(self, node: &MovingTarget, client: &Client) -> Option<String> {
        let tls = client.is_tls();
        let address = if tls { node.client_tls } else { node.client }?;
        if matches!(self, Self::Name | Self::Any) && node.names.client.is_some() {
            return Some(node.names.for_client(address, tls).to_string());
        }
        (!tls && self.allows(client.from().ip(), address.ip())).then(|| address.to_string())
    }

    /// Returns whether a client at `client` may be sent to `node`.
    fn allows(self, client: IpAddr, node: IpAddr) -> bool {
        // Both sides must use IPv4: client libraries misread an IPv6 address, and a client on IPv6
        // may have no route to an IPv4 address.
        let (IpAddr::V4(client), IpAddr::V4(node)) = (client.to_canonical(), node) else {
            return false;
        };
        // The shared address space of RFC 6598, 100.64.0.0/10, is not publicly routable.
        let is_shared = matches!(node.octets(), [100, 64..128, ..]);
        match self {
            Self::None | Self::Name => false,
            _ if node.is_loopback() => client.is_loopback(),
            Self::Internal | Self::Any => true,
            Self::External => !(node.is_private() || node.is_link_local() || is_shared),
        }
    }
}

impl Clients {
    /// Sends `MOVING` to the subscribed clients, if there is a node to move to.
    pub fn notify_moving(&self, to: &[MovingTarget]) {
        if to.is_empty() {
            return;
        }
        for (number, client) in (1..).zip(self.all()) {
            client.notify_moving(number, to);
        }
    }

    /// Returns the number of notified clients that are still connected.
    pub fn still_moving(&self) -> usize {
        self.all().iter().filter(|it| it.moving().is_sent.load(Ordering::Relaxed)).count()
    }
}

impl Client {
    fn notify_moving(&self, number: i64, nodes: &[MovingTarget]) {
        let is_known = NOTIFIED_LIBRARIES.contains(&self.info().library_name());
        let asked = lock(&self.moving().request).clone().filter(|_| is_known);
        let Some(MovingRequest { mailbox, endpoint, needs_address }) = asked else { return };
        let allowed: Vec<_> = nodes.iter().filter_map(|it| endpoint.address_of(it, self)).collect();
        let node = allowed.get(usize::try_from(self.id()).unwrap_or(0) % allowed.len().max(1));
        if mailbox.proto() == Proto::Resp2 || (needs_address || self.is_tls()) && node.is_none() {
            return;
        }
        let mut out = Vec::new();
        let mut message = Encoder::new(&mut out, Proto::Resp3);
        message.push(4);
        message.bulk("MOVING");
        message.integer(number);
        message.integer(SECONDS);
        match node {
            Some(node) => message.bulk(node),
            None => message.null(),
        }
        mailbox.tell(out.into());
        self.moving().is_sent.store(true, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_sent_only_to_the_kind_of_address_that_it_asked_for() {
        for (kind, client, node, is_allowed) in [
            ("internal-ip", "10.0.0.9", "10.0.0.2", true),
            ("internal-ip", "::ffff:10.0.0.9", "10.0.0.2", true),
            ("external-ip", "198.51.100.9", "203.0.113.2", true),
            ("external-ip", "127.0.0.1", "127.0.0.2", true),
            ("external-ip", "198.51.100.9", "10.0.0.2", false),
            ("external-ip", "198.51.100.9", "100.64.0.2", false),
            ("internal-ip", "10.0.0.9", "127.0.0.1", false),
            ("internal-ip", "10.0.0.9", "fd00::2", false),
            ("internal-ip", "fd00::9", "fd00::2", false),
            ("internal-ip", "fd00::9", "10.0.0.2", false),
            ("internal-fqdn", "10.0.0.9", "10.0.0.2", false),
            ("external-fqdn", "198.51.100.9", "203.0.113.2", false),
            ("NONE", "10.0.0.9", "10.0.0.2", false),
        ] {
            let endpoint = Endpoint::named(kind.as_bytes()).unwrap();
            let allows = endpoint.allows(client.parse().unwrap(), node.parse().unwrap());
            assert_eq!(allows, is_allowed, "{kind}, from {client} to {node}");
        }
    }
}
