//! The nodes that a Sentinel client may be sent to.

use std::net::SocketAddr;

use chickadee_base::types::{HostNameTable, HostPort, NodeId, OptionalPorts};

use crate::listener_kind::ListenerKind;

/// The cluster as this node shows it to Sentinel clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SentinelView {
    /// The name by which clients ask for the master.
    pub service: String,
    /// This node.
    pub me: SentinelNode,
    /// The extent to which this node serves clients.
    pub availability: Availability,
    /// The other nodes that are active and answer, ascending by id.
    pub others: Vec<SentinelNode>,
}

/// The extent to which a node serves clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Availability {
    /// It is an active member.
    Ready,
    /// It serves every key, but is not active: for example, it is still joining.
    NotReady,
    /// It is about to close its connections.
    Stopping,
    /// It names no master: it refuses commands because it reaches only a minority of the cluster,
    /// or it has not learned yet which masters the other nodes name.
    Refusing,
}

/// A node and the addresses at which clients reach it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SentinelNode {
    /// Its id.
    pub id: NodeId,
    /// Its client port; `None` if other hosts cannot reach it.
    pub client: Option<SocketAddr>,
    /// Its other ports; `None` if they are not known yet.
    pub ports: Option<OptionalPorts>,
}

/// A node with one of its addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NodeAddress {
    pub(crate) id: NodeId,
    address: SocketAddr,
    /// Whether the address is one of the node's [`OptionalPorts`].
    is_optional: bool,
}

impl NodeAddress {
    /// Returns the host and port that clients are told.
    pub(crate) fn endpoint(&self, names: &HostNameTable) -> HostPort {
        names.of(self.id).for_client(self.address, self.is_optional)
    }
}

impl SentinelNode {
    /// Returns its address as a master, with or without TLS.
    pub(super) fn as_master(&self, tls: bool) -> Option<NodeAddress> {
        let address = if tls { self.ports?.client_tls } else { self.client };
        Some(NodeAddress { id: self.id, address: address?, is_optional: tls })
    }

    /// Returns its address as a sentinel: that of its listener of the same kind as `entrance` (TLS
    /// or plain, Sentinel port or client port).
    fn as_sentinel(&self, entrance: ListenerKind) -> Option<NodeAddress> {
        let ports = self.ports?;
        let address = match entrance {
            ListenerKind { sentinel: true, tls: true, .. } => ports.sentinel_tls,
            ListenerKind { sentinel: true, tls: false, .. } => ports.sentinel,
            ListenerKind { sentinel: false, tls: true, .. } => ports.client_tls,
            ListenerKind { sentinel: false, tls: false, .. } => self.client,
        };
        let is_optional = entrance.tls || entrance.sentinel;
        Some(NodeAddress { id: self.id, address: address?, is_optional })
    }
}

impl SentinelView {
    /// Returns the other sentinels for a client that has connected to `entrance`.
    pub(crate) fn sentinels(&self, entrance: ListenerKind) -> Vec<NodeAddress> {
        self.others.iter().filter_map(|node| node.as_sentinel(entrance)).collect()
    }

    /// Returns the nodes that are active and answer, including this node.
    pub(super) fn serving_nodes(&self) -> impl Iterator<Item = &SentinelNode> {
        let serves = self.availability == Availability::Ready;
        serves.then_some(&self.me).into_iter().chain(&self.others)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::Port;

    pub(in crate::sentinel) const PLAIN: ListenerKind = ListenerKind::plain(Port::Client);

    /// Returns the view of node 2. Node `n` is at `10.0.0.n`.
    pub(in crate::sentinel) fn view(availability: Availability, others: &[u8]) -> SentinelView {
        let node = |number: u8| {
            let at = |port| Some(SocketAddr::from(([10, 0, 0, number], port)));
            let ports = OptionalPorts {
                client_tls: at(6380),
                sentinel: at(26379),
                sentinel_tls: at(26380),
            };
            SentinelNode { id: NodeId(number.into()), client: at(6379), ports: Some(ports) }
        };
        let others = others.iter().copied().map(node).collect();
        SentinelView { service: "cache".to_owned(), me: node(2), availability, others }
    }

    fn text(nodes: impl IntoIterator<Item = NodeAddress>) -> String {
        nodes.into_iter().map(|node| node.address.to_string()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_client_gets_addresses_of_the_kind_that_it_uses() {
        let view = view(Availability::Ready, &[3]);
        for (entrance, master, sentinels) in [
            (PLAIN, "10.0.0.2:6379", "10.0.0.3:6379"),
            (ListenerKind::tls(Port::Client), "10.0.0.2:6380", "10.0.0.3:6380"),
            (ListenerKind::SENTINEL, "10.0.0.2:6379", "10.0.0.3:26379"),
            (ListenerKind::SENTINEL_TLS, "10.0.0.2:6380", "10.0.0.3:26380"),
        ] {
            assert_eq!(text(view.me.as_master(entrance.tls)), master);
            assert_eq!(text(view.sentinels(entrance)), sentinels);
        }
    }

    #[test]
    fn a_node_of_an_older_release_can_be_the_master_but_not_a_sentinel() {
        let mut view = view(Availability::Stopping, &[1, 3]);
        view.others[1].ports = None;
        assert_eq!(text(view.others[1].as_master(false)), "10.0.0.3:6379");
        assert_eq!(view.others[1].as_master(true), None);
        assert_eq!(text(view.sentinels(PLAIN)), "10.0.0.1:6379");
    }
}
