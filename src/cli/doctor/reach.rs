//! Checks of ports, seeds and routes: whether a node can listen, and reach its peers.

use std::net::SocketAddr;

use chickadee_system::config::keys;

use super::Finding;
use super::facts::{Facts, NodeFacts, Port, PortState, Route};

/// The smallest packet of a QUIC handshake over IPv4: 1,200 bytes and the headers.
const IPV4_MTU_MIN: u32 = 1228;
/// The same over IPv6.
const IPV6_MTU_MIN: u32 = 1248;

/// Checks that each port is free or held by the local node. A node needs all of them to start.
pub(super) fn ports(facts: &Facts) -> Vec<Finding> {
    const CHECK: &str = "ports";
    let node = facts.node_here();
    let mut findings = Vec::new();
    let mut free = 0;
    let mut held = 0;
    for port in &facts.ports {
        let Port { key, address, state } = port;
        match state {
            PortState::Free => free += 1,
            PortState::Taken
                if node.is_some_and(|node| listens(node, port) || holds(node, facts, key)) =>
            {
                held += 1;
            }
            PortState::Taken => findings.push(Finding::fail(
                CHECK,
                format!("{key} {address} is taken by another process"),
                format!("`ss -lnp 'sport = :{}'` shows which; else set {key}", address.port()),
            )),
            PortState::Refused(why) => findings.push(Finding::fail(
                CHECK,
                format!("{key} {address} cannot be bound: {why}"),
                format!(
                    "set {key} to an address of this machine and a port that its user may bind"
                ),
            )),
        }
    }
    if findings.is_empty() {
        let found = match node {
            Some(node) => {
                format!("{held} held by {}, {free} free", node.status.node.name)
            }
            None => format!("all {free} configured ports are free"),
        };
        findings.push(Finding::ok(CHECK, found));
    }
    findings
}

/// Returns whether the local node's own settings name `port`. The node's status is not enough to
/// tell, because the node may advertise a different port.
fn listens(node: &NodeFacts, port: &Port) -> bool {
    let listed = node.settings.as_ref().and_then(|settings| settings.get(port.key));
    listed.is_some_and(|listed| listed.split(',').any(|one| one.parse() == Ok(port.address)))
}

/// Returns whether the local node holds the ports of a setting. A setting can list several ports,
/// but the node's status reports only the first. If the reported port is one of the setting's
/// ports, the node is assumed to hold all of them.
fn holds(node: &NodeFacts, facts: &Facts, key: &str) -> bool {
    let addresses = &node.status.addresses;
    let own: Option<SocketAddr> = match key {
        keys::CLIENT_LISTEN => Some(addresses.client),
        keys::CLUSTER_LISTEN => Some(addresses.cluster),
        keys::TLS_LISTEN => addresses.client_tls,
        keys::CLUSTER_TLS_LISTEN => addresses.cluster_tls,
        keys::SENTINEL_LISTEN => addresses.sentinel,
        keys::SENTINEL_TLS_LISTEN => addresses.sentinel_tls,
        keys::GOSSIP_LISTEN => Some(addresses.gossip),
        keys::PEER_LISTEN => Some(addresses.peer),
        keys::ADMIN_LISTEN => addresses.admin,
        _ => None,
    };
    let ports = facts.ports.iter().filter(|port| port.key == key);
    own.is_some_and(|own| ports.map(|port| port.address.port()).any(|port| port == own.port()))
}

/// Checks that the names of the seeds resolve.
pub(super) fn seeds(facts: &Facts) -> Vec<Finding> {
    const CHECK: &str = "seeds";
    if facts.seeds.is_empty() {
        return vec![Finding::ok(CHECK, "none: such a node forms a cluster by itself")];
    }
    let lost: Vec<String> = facts
        .seeds
        .iter()
        .filter_map(|seed| Some(format!("{} ({})", seed.name, seed.addresses.as_ref().err()?)))
        .collect();
    let fix = format!("correct {}, or the names in DNS or /etc/hosts", keys::JOIN);
    vec![if lost.is_empty() {
        let count = facts.seeds.len();
        let addresses = facts.seeds.iter().flat_map(|seed| seed.addresses.iter().flatten()).count();
        Finding::ok(CHECK, format!("{count} resolve to {addresses} addresses"))
    } else if lost.len() < facts.seeds.len() {
        Finding::warn(CHECK, format!("not all resolve: {}", lost.join(", ")), fix)
    } else {
        Finding::fail(CHECK, format!("none resolves: {}", lost.join(", ")), fix)
    }]
}

/// Checks that the routes to the other nodes have an MTU large enough for a QUIC handshake. With a
/// smaller MTU, gossip works, but every peer seems not to answer.
pub(super) fn mtu(facts: &Facts) -> Vec<Finding> {
    const CHECK: &str = "mtu";
    let needed = |route: &Route| if route.to.is_ipv4() { IPV4_MTU_MIN } else { IPV6_MTU_MIN };
    let narrowest = facts.routes.iter().min_by_key(|route| (route.mtu >= needed(route), route.mtu));
    let Some(route) = narrowest else { return Vec::new() };
    let needed = needed(route);
    let host = route.to.ip();
    let found = format!("the route to {host} has an MTU of {} bytes", route.mtu);
    vec![if route.mtu < needed {
        Finding::fail(
            CHECK,
            format!("{found}, too small for QUIC: peers seem not to answer"),
            format!("raise it to {needed} or more; `ip route get {host}` names the link"),
        )
    } else {
        Finding::ok(CHECK, found)
    }]
}

/// Checks that the network device takes the node's batches of datagrams.
pub(super) fn offload(facts: &Facts) -> Vec<Finding> {
    const CHECK: &str = "offload";
    let paused = facts.node.as_ref().and_then(|node| node.stats.get("udp_offload_paused"));
    let Some(paused) = paused else { return Vec::new() };
    vec![if *paused > 0.0 {
        Finding::warn(
            CHECK,
            "the network device refuses batches of datagrams, so large values take more CPU time",
            "turn on its checksum offload (`ethtool -K DEVICE tx on`), or set peer.disable_gso",
        )
    } else {
        Finding::ok(CHECK, "no batch of datagrams was refused recently")
    }]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::doctor::Level::{Fail, Ok, Warn};
    use crate::cli::doctor::facts::{Seed, good, good_node};

    fn port(key: &'static str, number: u16, state: PortState) -> Port {
        Port { key, address: ([127, 0, 0, 1], number).into(), state }
    }

    #[test]
    fn a_paused_offload_is_a_warning() {
        let mut facts = good();
        assert!(offload(&facts).is_empty());
        for (paused, level) in [(0.0, Ok), (1.0, Warn)] {
            facts.node.insert(good_node()).stats.insert("udp_offload_paused".to_owned(), paused);
            assert_eq!(offload(&facts)[0].level, level);
        }
    }

    #[test]
    fn a_route_must_carry_a_handshake() {
        let route = |to: &str, mtu| Route { to: to.parse().unwrap(), mtu };
        let mut facts = good();
        assert!(mtu(&facts).is_empty());
        facts.routes = vec![route("10.0.0.1:7401", 1500), route("10.0.0.2:7401", 1228)];
        assert_eq!(mtu(&facts)[0].level, Ok);
        facts.routes.push(route("[fd00::3]:7401", 1247));
        let found = mtu(&facts);
        assert_eq!(found[0].level, Fail);
        assert!(found[0].found.contains("fd00::3 has an MTU of 1247"), "{found:?}");
    }

    #[test]
    fn a_port_is_free_or_the_nodes_own_or_in_the_way() {
        let mut facts = good();
        facts.ports = vec![
            port(keys::CLIENT_LISTEN, 6379, PortState::Taken),
            port(keys::ADMIN_LISTEN, 9400, PortState::Taken),
            port(keys::PEER_LISTEN, 7401, PortState::Free),
        ];
        let found = ports(&facts);
        assert_eq!(found.iter().map(|it| it.level).collect::<Vec<_>>(), [Fail, Fail]);
        assert!(found[0].fix.as_ref().unwrap().contains("sport = :6379"));
        facts.node = Some(good_node());
        let found = ports(&facts);
        assert_eq!((found.len(), found[0].level), (1, Ok), "{found:?}");
        assert_eq!(found[0].found, "2 held by n1, 1 free");
        facts.ports.push(port(keys::CLIENT_LISTEN, 6380, PortState::Taken));
        assert_eq!(ports(&facts)[0].found, "3 held by n1, 1 free", "it serves clients on both");
        facts.ports.push(port(keys::CLUSTER_LISTEN, 9999, PortState::Taken));
        assert_eq!(ports(&facts)[0].level, Fail, "another process has that one");
        facts.ports.pop();
        facts.node.as_mut().unwrap().is_here = false;
        assert_eq!(ports(&facts).len(), 3, "a node elsewhere holds nothing here");
        facts.ports = vec![port(keys::PEER_LISTEN, 1, PortState::Refused("denied".to_owned()))];
        assert!(ports(&facts)[0].found.contains("denied"));
    }

    #[test]
    fn seeds_must_resolve() {
        let seed = |name: &str, addresses: Result<usize, &str>| Seed {
            name: format!("{name}:7401"),
            addresses: addresses
                .map(|count| vec![([10, 0, 0, 1], 7401).into(); count])
                .map_err(str::to_owned),
        };
        let mut facts = good();
        assert_eq!(seeds(&facts)[0].level, Ok);
        facts.seeds = vec![seed("a", Result::Ok(2)), seed("b", Result::Ok(1))];
        assert_eq!(seeds(&facts)[0].found, "2 resolve to 3 addresses");
        facts.seeds.push(seed("c", Err("no such host")));
        let found = seeds(&facts);
        assert_eq!(found[0].level, Warn);
        assert!(found[0].found.contains("c:7401 (no such host)"), "{found:?}");
        facts.seeds.drain(..2);
        assert_eq!(seeds(&facts)[0].level, Fail);
    }
}
