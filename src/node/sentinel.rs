//! Builds the `SentinelView`: the nodes and addresses that this node reports to Sentinel clients.

use std::net::SocketAddr;

use crate::membership::service::MemberInfo;
use crate::server::{Availability, SentinelNode, SentinelView};
use crate::types::OptionalPorts;
use crate::types::level::Feature;

use super::NodeState;
use super::ports::{is_reachable, optional_ports};

/// Describes a peer, with those of its addresses that other hosts can reach. Returns `None` if the
/// peer's current addresses are not known yet.
fn sentinel_node(member: &MemberInfo) -> Option<SentinelNode> {
    let meta = member.meta.as_ref()?;
    let reachable = |address: Option<SocketAddr>| address.filter(|it| is_reachable(*it, meta.peer));
    let is_sentinel = member.newest_level.is_some_and(|level| Feature::Sentinel.is_at(level));
    let ports = is_sentinel.then(|| OptionalPorts {
        client_tls: reachable(member.ports.client_tls),
        sentinel: reachable(member.ports.sentinel),
        sentinel_tls: reachable(member.ports.sentinel_tls),
    });
    Some(SentinelNode { id: member.identity.node, client: reachable(Some(meta.client)), ports })
}

impl NodeState {
    /// Returns the nodes that Sentinel clients may be sent to.
    pub(super) fn sentinel_view(&self) -> SentinelView {
        let view = self.shared.view();
        let serving = view.others().filter(|it| self.shared.is_serving(&view, it.identity.node));
        let availability = if self.minority.is_refusing() {
            Availability::Refusing
        } else if self.stopping.is_open() {
            Availability::Stopping
        } else if self.reasons().is_empty() {
            Availability::Ready
        } else {
            Availability::NotReady
        };
        let name = self.config.sentinel.name.clone();
        SentinelView {
            service: name.unwrap_or_else(|| self.config.cluster.name.to_string()),
            me: SentinelNode {
                id: self.me,
                client: Some(self.addresses.client),
                ports: Some(optional_ports(&self.addresses)),
            },
            availability,
            others: serving.filter_map(sentinel_node).collect(),
        }
    }
}
