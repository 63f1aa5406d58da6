//! Queries the node that `doctor` examines, and the other members that it lists, for their status.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use chickadee_base::types::{ClusterFacts, MemberState, WallMillis};
use chickadee_node::admin::stats::samples;
use chickadee_node::admin::status::{Facts, Member, Ring, Status};
use chickadee_system::config::Config;
use chickadee_system::metrics::rendered::SETTING_DIFFERS;
use chickadee_system::runtime::clock::within;
use serde_json::Value;

use super::facts::NodeFacts;
use crate::cli::admin_client::AdminClient;
use crate::cli::args::Common;
use crate::cli::failure::Failure;

/// The timeout for another member, whose admin address may be unreachable from here.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(1);
/// The most other members that are queried.
const MEMBERS_QUERIED_MAX: usize = 64;

/// Queries the node to examine. If a command-line flag names a node, it is an error if that node
/// does not answer. Otherwise the admin addresses in the settings are tried, and `None` means that
/// no node answers there.
pub(super) async fn node(common: &Common, config: &Config) -> Result<Option<NodeFacts>, Failure> {
    if common.names_a_node() {
        return facts(&AdminClient::for_query(common)?).await.map(Some);
    }
    for admin_client in of_settings(config) {
        match facts(&admin_client).await {
            Err(Failure::Unreachable(_)) => {}
            answered => return answered.map(Some),
        }
    }
    Ok(None)
}

/// Returns the local admin endpoints of a node with these settings.
fn of_settings(config: &Config) -> Vec<AdminClient> {
    let here = |address: SocketAddr| match address.ip() {
        ip if ip.is_unspecified() => SocketAddr::from((Ipv4Addr::LOCALHOST, address.port())),
        _ => address,
    };
    let listens = config.admin.listen.iter().filter(|address| address.port() != 0);
    let tcp = listens.map(|address| AdminClient::Tcp(here(*address).to_string()));
    [AdminClient::Unix(config.admin.socket.clone())].into_iter().chain(tcp).collect()
}

/// Returns whether the endpoint is on this machine.
fn is_here(admin_client: &AdminClient) -> bool {
    match admin_client {
        AdminClient::Unix(_) => true,
        AdminClient::Tcp(_) => {
            let host = admin_client.host().trim_matches(['[', ']']);
            host == "localhost" || host.parse().is_ok_and(is_own_address)
        }
    }
}

/// Returns whether an address belongs to this machine, by trying to bind it.
fn is_own_address(ip: IpAddr) -> bool {
    std::net::UdpSocket::bind((ip, 0)).is_ok()
}

async fn facts(admin_client: &AdminClient) -> Result<NodeFacts, Failure> {
    let members: Vec<Member> = admin_client.get("/v1/members").await?;
    // The admin API does not serve the names of keys over TCP.
    let largest = match admin_client {
        AdminClient::Unix(_) => admin_client.get("/v1/largest").await?,
        AdminClient::Tcp(_) => None,
    };
    let status = admin_client.get("/v1/status").await?;
    let metrics = admin_client.text("/metrics").await?;
    let mut ring: Ring = admin_client.get("/v1/ring").await?;
    // The checks of the ring concern the copies.
    ring.nodes.retain(|node| node.weight > 0);
    Ok(NodeFacts {
        endpoint: admin_client.to_string(),
        is_here: is_here(admin_client),
        settings: settings(admin_client, &status).await,
        status,
        reasons: admin_client.reasons().await?,
        peers: admin_client.get("/v1/peers").await?,
        ring,
        cluster: cluster_facts(&admin_client.get("/v1/cluster").await?),
        largest,
        stats: stats(&metrics),
        differing_settings: differing_settings(&metrics),
        certificate_ends: certificate_ends(&metrics),
        others: others(&members).await,
        members,
    })
}

fn cluster_facts(shown: &Facts) -> Option<ClusterFacts> {
    Some(ClusterFacts {
        name: shown.name.parse().ok()?,
        replicas: shown.replicas,
        virtual_nodes: shown.virtual_nodes,
        ring_grace: Duration::try_from_secs_f64(shown.ring_grace_seconds).ok()?,
        tombstone_grace: Duration::try_from_secs_f64(shown.tombstone_grace_seconds).ok()?,
        revision: shown.revision,
        origin: 0,
    })
}

/// Returns the settings of a node on this machine. Returns `None` if this user may not use its
/// socket.
async fn settings(admin_client: &AdminClient, status: &Status) -> Option<BTreeMap<String, String>> {
    let socket = match admin_client {
        AdminClient::Unix(_) => admin_client.clone(),
        AdminClient::Tcp(_) if is_here(admin_client) => {
            let socket = AdminClient::Unix(status.node.socket.as_ref()?.into());
            // If the node runs in a container, the same path on this host may belong to another
            // node.
            let there: Value = socket.get("/v1/status").await.ok()?;
            (there["node"]["id"] == status.node.id.as_str()).then_some(socket)?
        }
        AdminClient::Tcp(_) => return None,
    };
    socket.get("/v1/settings").await.ok()
}

/// Parses metrics into a map by name, without the prefix `chickadee_` or `process_`. The series of
/// each metric are summed.
fn stats(text: &str) -> BTreeMap<String, f64> {
    let mut stats = BTreeMap::new();
    for sample in samples(text) {
        let (_, name) = sample.name.split_once('_').unwrap_or(("", sample.name));
        *stats.entry(name.to_owned()).or_insert(0.0) += sample.value;
    }
    stats
}

/// Returns the expiry of each certificate in use, from a node's metrics.
fn certificate_ends(text: &str) -> BTreeMap<String, WallMillis> {
    samples(text)
        .filter(|sample| sample.name.ends_with("_tls_certificate_not_after_timestamp_seconds"))
        .filter_map(|sample| {
            let (_, used_for) = *sample.labels.first()?;
            let seconds = Duration::try_from_secs_f64(sample.value).ok()?.as_secs();
            Some((used_for.to_owned(), WallMillis(seconds.saturating_mul(1_000))))
        })
        .collect()
}

/// Returns the members that differ in each setting, from a node's metrics.
fn differing_settings(text: &str) -> BTreeMap<String, Vec<String>> {
    let mut members: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for sample in samples(text).filter(|it| it.name == SETTING_DIFFERS.name && it.value > 0.0) {
        if let [(_, key), (_, member)] = sample.labels[..] {
            members.entry(key.to_owned()).or_default().push(member.to_owned());
        }
    }
    members
}

/// Returns the status of each other alive member that is reachable from here.
async fn others(members: &[Member]) -> BTreeMap<String, Status> {
    let alive =
        members.iter().filter(|member| !member.is_self && member.state == MemberState::Alive);
    let mut others = BTreeMap::new();
    for member in alive.take(MEMBERS_QUERIED_MAX) {
        let Some(address) = member.admin else { continue };
        let admin_client = AdminClient::Tcp(address.to_string());
        if let Some(Ok(status)) =
            within(MEMBER_TIMEOUT, admin_client.get::<Status>("/v1/status")).await
            && status.node.id == member.id
        {
            others.insert(member.id.clone(), status);
        }
    }
    others
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_machine_is_known_by_its_addresses() {
        for (address, here) in [
            ("127.0.0.1:9400", true),
            ("localhost:9400", true),
            ("192.0.2.1:9400", false),
            ("node7:9400", false),
        ] {
            assert_eq!(is_here(&AdminClient::tcp(address).unwrap()), here, "{address}");
        }
        assert!(is_here(&AdminClient::Unix("/run/admin.sock".into())));
    }

    #[test]
    fn figures_are_added_up_by_name() {
        let text = "chickadee_slots_sharing_zone 3\nprocess_max_fds 1024\nchickadee_clients{kind=\"a\"} 1\n\
                    chickadee_clients{kind=\"b\"} 2\n";
        let stats = stats(text);
        assert_eq!(stats["clients"].to_string(), "3");
        assert_eq!(stats["max_fds"].to_string(), "1024");
        assert_eq!(stats["slots_sharing_zone"].to_string(), "3");
    }

    #[test]
    fn a_node_is_queried_at_its_configured_endpoints() {
        let mut config = Config::on_loopback("n1".parse().unwrap(), "/data");
        assert_eq!(of_settings(&config).len(), 1, "port 0 could be any");
        config.admin.listen = vec!["0.0.0.0:9400".parse().unwrap()];
        let endpoint: Vec<String> = of_settings(&config).iter().map(ToString::to_string).collect();
        assert_eq!(endpoint, ["/data/admin.sock", "127.0.0.1:9400"]);
    }
}
