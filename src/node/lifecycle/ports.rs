//! A node's ports and advertised addresses. All ports are bound before any other node learns of
//! them.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use chickadee_base::log;
use chickadee_base::types::OptionalPorts;
use chickadee_peer::limits::UDP_BUFFER;
use chickadee_peer::membership::socket::GossipSocket;
use chickadee_system::config::{Config, keys};
use chickadee_system::runtime::net::{Net, TcpListener};
use chickadee_system::runtime::tasks::{Executor, TaskGroup};

use super::host_address::HostAddresses;
use crate::admin::status::Addresses;
use crate::{Error, admin};
use chickadee_server::{ClientSocket, ListenerKind, Port};

/// The address of a client or cluster port that is off. Messages and the status must have one.
const OFF: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// Returns the advertised address of a client or cluster port, unless that port is off.
pub(crate) fn if_open(address: SocketAddr) -> Option<SocketAddr> {
    (address.port() != 0).then_some(address)
}

/// The tasks that serve the ports, in the order in which they stop.
#[derive(Default)]
pub(crate) struct ListenerTasks {
    /// The tasks that accept clients. They stop before all other tasks of the node.
    pub(crate) client: TaskGroup,
    /// The tasks that accept cluster clients, which a stopping node still redirects.
    pub(crate) cluster: TaskGroup,
    /// The tasks of admin HTTP. They stop last, so that the request to leave is answered.
    pub(crate) admin: TaskGroup,
}

impl ListenerTasks {
    /// Aborts all tasks, which frees their ports.
    pub(crate) fn abort(&self) {
        self.client.abort();
        self.cluster.abort();
        self.admin.abort();
    }
}

/// Ports that are bound but not served yet. The transport binds the peer port itself.
pub(crate) struct Ports {
    /// The listeners for clients.
    pub(crate) entrances: Vec<(ClientSocket, ListenerKind)>,
    pub(crate) gossip: GossipSocket,
    /// `None` in a simulation, where there is no HTTP.
    pub(crate) admin: Option<admin::AdminListeners>,
}

impl Ports {
    /// Binds every port that the settings name.
    pub(crate) async fn bind(config: &Config, net: Net, gossip: &Executor) -> Result<Self, Error> {
        let tcp = |what: &'static str, address: SocketAddr, all: &[SocketAddr]| {
            net.bind_tcp_among(address, all).map_err(|source| Error::Bind { what, address, source })
        };
        let mut client = Vec::new();
        for address in &config.client.listen {
            client.push(tcp(keys::CLIENT_LISTEN, *address, &config.client.listen)?);
        }
        let cluster = cluster_listen(config, &client)?;
        let plain = ListenerKind::plain(Port::Client);
        let unix = bind_unix(config, &client)?;
        let client = client.into_iter().map(ClientSocket::from).chain(unix);
        let mut entrances: Vec<_> = client.map(|listener| (listener, plain)).collect();
        let settings = &config.client;
        for (addresses, what, entrance) in [
            (&cluster, keys::CLUSTER_LISTEN, ListenerKind::plain(Port::Cluster)),
            (&settings.tls_listen, keys::TLS_LISTEN, ListenerKind::tls(Port::Client)),
            (
                &settings.cluster_tls_listen,
                keys::CLUSTER_TLS_LISTEN,
                ListenerKind::tls(Port::Cluster),
            ),
            (&config.sentinel.listen, keys::SENTINEL_LISTEN, ListenerKind::SENTINEL),
            (&config.sentinel.tls_listen, keys::SENTINEL_TLS_LISTEN, ListenerKind::SENTINEL_TLS),
        ] {
            for address in addresses {
                entrances.push((tcp(what, *address, addresses)?.into(), entrance));
            }
        }
        let what = keys::GOSSIP_LISTEN;
        let address = config.gossip.listen;
        // The thread that binds a socket is the one that polls it.
        let bound = gossip.run("gossip port", async move { net.bind_udp(address, UDP_BUFFER) });
        let gossip = bound.await.ok_or(Error::Stopped)?.map_err(|source| Error::Bind {
            what,
            address,
            source,
        })?;
        let admin = if net.is_simulated() {
            None
        } else {
            Some(admin::AdminListeners::bind(&config.admin)?)
        };
        Ok(Self { entrances, gossip: GossipSocket::new(gossip), admin })
    }

    /// Returns the addresses to advertise. `peer` is the address that the transport is bound to.
    pub(crate) fn addresses(
        &self,
        config: &Config,
        peer: SocketAddr,
        host: &HostAddresses,
    ) -> Result<Addresses, Error> {
        let first = |entrance: ListenerKind, what: &'static str| {
            let found = self.entrances.iter().find(|(_, which)| *which == entrance);
            let found = found.map(|(listener, _)| listener.local_addr());
            found.map(|address| bound(address, what, config.gossip.listen)).transpose()
        };
        let client = first(ListenerKind::plain(Port::Client), keys::CLIENT_LISTEN)?.unwrap_or(OFF);
        let cluster =
            first(ListenerKind::plain(Port::Cluster), keys::CLUSTER_LISTEN)?.unwrap_or(OFF);
        let client_tls = first(ListenerKind::tls(Port::Client), keys::TLS_LISTEN)?;
        let cluster_tls = first(ListenerKind::tls(Port::Cluster), keys::CLUSTER_TLS_LISTEN)?;
        let sentinel = first(ListenerKind::SENTINEL, keys::SENTINEL_LISTEN)?;
        let sentinel_tls = first(ListenerKind::SENTINEL_TLS, keys::SENTINEL_TLS_LISTEN)?;
        let gossip = bound(self.gossip.local_addr(), keys::GOSSIP_LISTEN, config.gossip.listen)?;
        let admin = self.admin.as_ref().and_then(|admin| admin.addresses().first().copied());
        let [client_at, cluster_at] = configured_for_clients(config, [client, cluster]);
        let wanted = [
            (keys::CLIENT_ADVERTISE, client_at, client),
            (keys::CLUSTER_ADVERTISE, cluster_at, cluster),
            (keys::GOSSIP_ADVERTISE, config.gossip.advertise, gossip),
            (keys::PEER_ADVERTISE, config.peer.advertise, peer),
        ];
        let guessed = wanted.map(|(key, set, bound)| (key, set.unwrap_or(bound)));
        let guessed: Vec<_> = guessed.iter().filter(|(_, it)| host.is_guess(it.ip())).collect();
        let host = |wildcard| host.instead_of(wildcard).map(|it| it.ip);
        let [client, cluster, gossip, peer] =
            wanted.map(|(_, set, bound)| advertised(set, bound, host));
        let admin = admin.map(|admin| advertised(None, admin, host));
        if let Some((_, wildcard)) = guessed.first() {
            log::warn!(
                settings = guessed.iter().map(|(key, _)| *key).collect::<Vec<_>>().join(", "),
                told = %advertised(None, *wildcard, host).ip(),
                "no address to advertise was found from the routes to the seeds: using a guess; \
                 set node.network or these settings"
            );
        }
        warn_of_hidden_admin(admin, peer);
        // An optional port is advertised with the IP address of `client.advertise` (the cluster TLS
        // port: of `client.cluster_advertise`) if that is set, and with its own port number.
        let beside = |plain: Option<SocketAddr>, optional: Option<SocketAddr>| {
            let at = plain.map(|plain| SocketAddr::new(plain.ip(), 0));
            optional.map(|bound| advertised(at, bound, host))
        };
        Ok(Addresses {
            client,
            cluster,
            client_tls: beside(config.client.advertise, client_tls),
            cluster_tls: beside(config.client.cluster_advertise, cluster_tls),
            sentinel: beside(config.client.advertise, sentinel),
            sentinel_tls: beside(config.client.advertise, sentinel_tls),
            gossip,
            peer,
            admin,
        })
    }
}

/// Returns the configured IP addresses of the client and cluster ports, given the bound ones.
///
/// Tools need an IP address even if the setting has a host name. A listener on all addresses then
/// takes that of the peer port, which saves a guess.
fn configured_for_clients(
    config: &Config,
    [client, cluster]: [SocketAddr; 2],
) -> [Option<SocketAddr>; 2] {
    let peer = config.peer.advertise.unwrap_or(config.peer.listen).ip();
    let beside_peer = |bound: SocketAddr| {
        let fits = bound.ip().is_unspecified() && (bound.is_ipv6() || peer.is_ipv4());
        (fits && !peer.is_loopback()).then(|| SocketAddr::new(peer, 0))
    };
    let names = &config.host_names;
    [
        names.client.as_ref().map_or(config.client.advertise, |_| beside_peer(client)),
        names.cluster.as_ref().map_or(config.client.cluster_advertise, |_| beside_peer(cluster)),
    ]
}

/// Logs a warning if the other hosts cannot reach a node's admin HTTP.
fn warn_of_hidden_admin(admin: Option<SocketAddr>, peer: SocketAddr) {
    if admin.is_some_and(|admin| !is_reachable(admin, peer)) {
        log::warn!(
            setting = keys::ADMIN_LISTEN,
            "admin HTTP is reachable from this host only: the other members leave it out of /v1/sd"
        );
    }
}

/// Returns the optional ports among a node's addresses.
pub(crate) const fn optional_ports(addresses: &Addresses) -> OptionalPorts {
    OptionalPorts {
        client_tls: addresses.client_tls,
        sentinel: addresses.sentinel,
        sentinel_tls: addresses.sentinel_tls,
    }
}

/// Returns whether hosts that reach a node at `peer` can also reach it at `address`.
pub(crate) fn is_reachable(address: SocketAddr, peer: SocketAddr) -> bool {
    !address.ip().is_loopback() || peer.ip().is_loopback()
}

/// Returns the addresses for cluster clients: as configured, or else the client port + 10000. If
/// the client port is 0 or that sum exceeds 65535, any free port is used.
fn cluster_listen(config: &Config, client: &[TcpListener]) -> Result<Vec<SocketAddr>, Error> {
    if !config.client.cluster_listen.is_empty() {
        return Ok(config.client.cluster_listen.clone());
    }
    config
        .client
        .listen
        .iter()
        .zip(client)
        .map(|(wanted, listener)| {
            let mut address = bound(listener.local_addr(), keys::CLIENT_LISTEN, *wanted)?;
            let beside = if wanted.port() == 0 { None } else { wanted.port().checked_add(10_000) };
            address.set_port(beside.unwrap_or(0));
            Ok(address)
        })
        .collect()
}

/// Binds the Unix socket for clients, if the settings name one.
fn bind_unix(config: &Config, client: &[TcpListener]) -> Result<Option<ClientSocket>, Error> {
    let Some(path) = &config.client.unix_socket else {
        return Ok(None);
    };
    let mode = config.client.unix_socket_mode;
    let port = client.first().map_or(Ok(OFF), TcpListener::local_addr);
    let socket = port.and_then(|port| ClientSocket::bind_unix(path, mode, port));
    socket
        .map(Some)
        .map_err(|source| Error::UnixSocket { path: path.display().to_string(), source })
}

fn bound(
    address: io::Result<SocketAddr>,
    what: &'static str,
    wanted: SocketAddr,
) -> Result<SocketAddr, Error> {
    address.map_err(|source| Error::Bind { what, address: wanted, source })
}

/// Returns the address to advertise for a socket that is bound to `bound`.
///
/// That is the configured address, with the bound port in place of 0, or else the bound address. An
/// unspecified IP address is replaced by the host's, or by loopback if the host has none.
fn advertised(
    configured: Option<SocketAddr>,
    bound: SocketAddr,
    host: impl Fn(IpAddr) -> Option<IpAddr>,
) -> SocketAddr {
    let wanted = configured.unwrap_or(bound);
    let port = if wanted.port() == 0 { bound.port() } else { wanted.port() };
    let ip = match wanted.ip() {
        ip if !ip.is_unspecified() => ip,
        ip => host(ip).unwrap_or_else(|| match ip {
            IpAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
        }),
    };
    SocketAddr::new(ip, port)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    #[test]
    fn an_unspecified_address_is_never_advertised() {
        let found = |_| Some(at("10.0.0.3:0").ip());
        for (set, bound, told) in [
            (None, "0.0.0.0:7401", "10.0.0.3:7401"),
            (None, "[::]:7401", "10.0.0.3:7401"),
            (Some("192.0.2.1:0"), "0.0.0.0:7401", "192.0.2.1:7401"),
            (Some("0.0.0.0:9"), "10.1.1.1:7401", "10.0.0.3:9"),
            (None, "127.0.0.1:7401", "127.0.0.1:7401"),
        ] {
            assert_eq!(advertised(set.map(at), at(bound), found), at(told), "{set:?} {bound}");
        }
        let none = |_| None;
        assert_eq!(advertised(None, at("0.0.0.0:1"), none), at("127.0.0.1:1"));
        assert_eq!(advertised(None, at("[::]:1"), none), at("[::1]:1"));
    }

    #[test]
    fn admin_on_loopback_is_advertised_within_one_host_only() {
        let here = at("127.0.0.1:9400");
        let out = at("10.0.0.3:7401");
        assert!(is_reachable(here, at("127.0.0.1:7401")) && is_reachable(at("10.0.0.3:9400"), out));
        assert!(!is_reachable(here, out));
    }
}
