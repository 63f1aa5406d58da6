//! Gathers what this node tells Sentinel clients, and records their masters in the registry.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use chickadee_base::types::{HostNameTable, OptionalPorts, Phase};
use chickadee_cluster::ClusterHandle;
use chickadee_peer::membership::service::MemberInfo;
use chickadee_peer::wire::registry::Subject;
use chickadee_system::runtime::clock::within;

use crate::NodeState;
use crate::lifecycle::ports::{if_open, is_reachable, optional_ports};
use chickadee_server::{
    Availability, ClientBucket, Generations, Masters, SentinelNode, SentinelView,
};

/// How long a master waits for another node's assignments before it names itself.
const WITNESS_TIMEOUT: Duration = Duration::from_millis(50);

/// Describes a peer, with those of its addresses that other hosts can reach. Returns `None` if the
/// peer's current addresses are not known yet.
fn sentinel_node(member: &MemberInfo, names: &HostNameTable) -> Option<SentinelNode> {
    let meta = member.meta.as_ref()?;
    let is_named = names.of(member.identity.node).client.is_some();
    let reachable =
        |address: Option<SocketAddr>| address.filter(|it| is_named || is_reachable(*it, meta.peer));
    // A node of weight 0 is no master, because it would proxy every command.
    let for_clients = |address| reachable(address).filter(|_| member.identity.weight.get() > 0);
    // A member's optional ports arrive together with its range of levels.
    let ports = member.newest_level.is_some().then(|| OptionalPorts {
        client_tls: for_clients(member.ports.client_tls),
        sentinel: reachable(member.ports.sentinel),
        sentinel_tls: reachable(member.ports.sentinel_tls),
    });
    Some(SentinelNode {
        id: member.identity.node,
        client: for_clients(if_open(meta.client)),
        ports,
    })
}

impl NodeState {
    /// Returns the nodes that Sentinel clients may be sent to.
    pub(crate) fn sentinel_view(&self) -> SentinelView {
        let view = self.cluster_state.view();
        let names = self.server.host_names();
        let serving =
            view.others().filter(|it| self.cluster_state.is_serving(&view, it.identity.node));
        let availability =
            if self.minority.is_refusing() || !self.cluster_state.registry().has_caught_up() {
                Availability::Refusing
            } else if self.shutdown.has_begun() {
                Availability::Stopping
            } else if view.phase == Phase::Active && self.config.node.weight.get() > 0 {
                Availability::Ready
            } else {
                Availability::NotReady
            };
        let name = self.config.sentinel.name.clone();
        SentinelView {
            service: name.unwrap_or_else(|| self.config.cluster.name.to_string()),
            me: SentinelNode {
                id: self.me,
                client: if_open(self.addresses.client),
                ports: Some(optional_ports(&self.addresses)),
            },
            availability,
            others: serving.filter_map(|it| sentinel_node(it, &names)).collect(),
        }
    }

    /// Returns the inputs for the choice of masters.
    pub(crate) fn sentinel_masters(&self) -> Masters {
        let view = self.cluster_state.view();
        let names = self.server.host_names();
        let is_active = |it: &&MemberInfo| it.identity.phase == Phase::Active && it.is_placed();
        let generations = view.table.members.iter().filter(is_active).map(|member| {
            let node = member.identity.node;
            let own = (node == self.me).then_some(self.startup.generation);
            let first = own.or_else(|| self.cluster_state.first_generation(node));
            (node, Generations { current: member.identity.generation, first })
        });
        // A node that serves only its own host cannot share a master with the others.
        let is_shared = self.config.host_names.client.is_some()
            || is_reachable(self.addresses.client, self.addresses.peer);
        Masters {
            view: self.sentinel_view(),
            live: view
                .others()
                .filter(is_active)
                .filter_map(|it| sentinel_node(it, &names))
                .collect(),
            active: generations.collect(),
            assignments: is_shared.then(|| self.cluster_state.registry().masters()),
            names,
        }
    }

    /// Checks that the masters of these buckets answer, replaces those that do not, and sends new
    /// assignments to the other nodes.
    pub(crate) async fn confirm_masters(&self, cluster: &ClusterHandle, buckets: &[ClientBucket]) {
        if !cluster.wait_for_registry().await {
            return;
        }
        if let Some(witness) = self.sentinel_masters().witness(buckets) {
            within(WITNESS_TIMEOUT, cluster.exchange_registry(witness)).await;
        }
        let mut checked = BTreeSet::from([self.me]);
        let mut failed = Vec::new();
        let masters = loop {
            let masters = self.sentinel_masters().without(&failed);
            let unchecked = &masters.nodes_to_check(buckets) - &checked;
            if unchecked.is_empty() {
                break masters;
            }
            failed.extend(self.find_failed(cluster, &unchecked).await);
            checked.extend(unchecked);
        };
        let changes: BTreeMap<_, _> = buckets
            .iter()
            .filter_map(|it| Some((Subject::Master(it.number()), masters.change(*it)?.encode())))
            .collect();
        if !changes.is_empty() {
            // The change is sent at once. Its confirmation would wait for the failed master.
            drop(cluster.change_registry(changes));
        }
    }
}
