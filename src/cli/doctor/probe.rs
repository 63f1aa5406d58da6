//! Probes this machine: its limits, and the files and ports that the settings name. It creates no
//! files, and closes every socket that it opens.

use std::fs;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use chickadee_base::types::{ByteSize, ClusterName};
use chickadee_node::persist::{aside, available_in, provisional_file, snapshot_file};
use chickadee_node::{Error, allows_anonymous};
use chickadee_peer::limits::UDP_BUFFER;
use chickadee_system::config::load::Loaded;
use chickadee_system::config::{Config, keys, seed_address};
use chickadee_system::runtime::clock::{Clock, SystemClock, within};
use chickadee_system::runtime::net::Net;
use chickadee_system::runtime::platform;
use chickadee_system::tls::pem::{self, PemError};
use chickadee_system::tls::{Secret, SecretError};
use futures_util::future::join_all;
use rustix::fs::{Access, access};
use rustix::process::geteuid;

use super::facts::{
    AnnouncedHost, CertificateFile, Facts, Folder, MachineFacts, NodeFacts, Port, PortState, Route,
    SecretFileState, Seed, SetAsideFiles, Validity,
};
use crate::cli::file_report::{describe, file_reports};
use crate::cli::sources;

/// How long a seed's name may take to resolve.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Gathers the input of all checks.
pub(super) async fn facts(loaded: Loaded, node: Option<NodeFacts>) -> Facts {
    let config = &loaded.config;
    let seeds = join_all(config.cluster.join.iter().map(|name| seed(seed_address(name)))).await;
    Facts {
        machine: machine(),
        folder: folder(&config.node.data_dir),
        set_aside: set_aside(&config.node.data_dir),
        secret: config.security.secret_file.as_deref().map(|it| secret(it, &config.cluster.name)),
        secret_ids: config
            .security
            .secret_file
            .as_deref()
            .and_then(|it| Some(Secret::read(it).ok()?.ids())),
        files: file_reports(&loaded),
        password_mode: config.client.password_file.as_deref().and_then(mode),
        allows_anonymous: allows_anonymous(config),
        certificates: certificates(config),
        announced: announced(config, node.as_ref()),
        now: SystemClock::new().wall(),
        ports: ports(config),
        routes: routes(&seeds, node.as_ref()),
        seeds,
        node,
        loaded,
    }
}

async fn seed(name: String) -> Seed {
    let addresses = match within(RESOLVE_TIMEOUT, Net::Os.resolve(&name)).await {
        Some(resolved) => resolved.map_err(|error| error.to_string()),
        None => Err("the name server does not answer".to_owned()),
    };
    Seed { name, addresses }
}

/// Looks up the routes to the seeds and, if `node` runs on this machine, to its peers. Addresses
/// without a route are left out.
fn routes(seeds: &[Seed], node: Option<&NodeFacts>) -> Vec<Route> {
    let seeds = seeds.iter().flat_map(|seed| seed.addresses.iter().flatten().copied());
    let peers = node.filter(|node| node.is_here).into_iter().flat_map(|node| &node.peers);
    let targets = seeds.chain(peers.filter_map(|peer| peer.address));
    targets.filter_map(|to| Some(Route { to, mtu: platform::route_mtu(to)? })).collect()
}

/// Lists the snapshot files that a node has set aside under another name instead of deleting them.
/// Finds none in an unreadable folder; the function `folder` reports that case.
fn set_aside(folder: &Path) -> SetAsideFiles {
    let existing = |name: &str| Some(folder.join(name)).filter(|path| path.exists());
    let unused = [snapshot_file::NAME, provisional_file::NAME].into_iter();
    SetAsideFiles {
        unused: unused.flat_map(aside::unused_names).filter_map(|it| existing(&it)).collect(),
        superseded: existing(snapshot_file::SUPERSEDED_NAME),
    }
}

fn machine() -> MachineFacts {
    let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let socket = Net::Os.bind_quic(any, UDP_BUFFER);
    MachineFacts {
        memory: sources::machine().total_memory,
        receive_buffer: socket.ok().map(|socket| socket.receive_buffer),
        open_files: platform::open_files_max(),
        huge_pages: platform::huge_page_mode(),
        is_root: geteuid().is_root(),
    }
}

fn folder(path: &Path) -> Folder {
    let write = Access::WRITE_OK | Access::EXEC_OK;
    // The ancestors of a relative path would otherwise lack the working folder.
    let path = &std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let existing = path.ancestors().find(|ancestor| ancestor.exists());
    let Some(existing) = existing else {
        return Folder::Refused(format!("no part of {} exists", path.display()));
    };
    if let Err(error) = access(existing, write) {
        let error = io::Error::from(error);
        return Folder::Refused(format!("{}: {error}", existing.display()));
    }
    if !existing.is_dir() {
        return Folder::Refused(format!("{} is not a folder", existing.display()));
    }
    let free = available_in(existing).ok().flatten().map(ByteSize);
    if existing == path { Folder::Writable(free) } else { Folder::Creatable(free) }
}

fn secret(path: &Path, cluster: &ClusterName) -> SecretFileState {
    match Secret::read(path).and_then(|secret| secret.check_cluster(cluster)) {
        Ok(()) => SecretFileState::Good,
        Err(SecretError::Read { source, .. }) if source.kind() == ErrorKind::PermissionDenied => {
            SecretFileState::Denied
        }
        Err(error @ SecretError::Exposed { .. }) => SecretFileState::Exposed(error.to_string()),
        Err(error) => SecretFileState::Bad(describe(&Error::Secret(error), Some(path))),
    }
}

fn mode(path: &Path) -> Option<u32> {
    Some(fs::metadata(path).ok()?.permissions().mode() & 0o777)
}

fn certificates(config: &Config) -> Vec<CertificateFile> {
    let client = &config.client;
    let security = &config.security;
    let files = [
        (keys::TLS_CERT_FILE, &client.tls_cert_file),
        (keys::TLS_CLIENT_CA_FILE, &client.tls_client_ca_file),
        (keys::CERT_FILE, &security.cert_file),
        (keys::CA_FILE, &security.ca_file),
    ];
    let set = files.into_iter().filter_map(|(key, path)| Some((key, path.as_ref()?)));
    let file = |(key, path): (&'static str, &PathBuf)| {
        let any_will_do = [keys::TLS_CLIENT_CA_FILE, keys::CA_FILE].contains(&key);
        CertificateFile { key, path: path.clone(), validity: validity(path, any_will_do) }
    };
    set.map(file).collect()
}

/// Compares the certificate for clients with the announced hosts, as far as those are known. The
/// function `certificates` reports an unreadable file.
fn announced(config: &Config, node: Option<&NodeFacts>) -> Vec<AnnouncedHost> {
    let Config { client, host_names, .. } = config;
    let running = node.filter(|node| node.is_here).map(|node| node.status.addresses);
    let address = |set: Option<SocketAddr>, listen: &[SocketAddr], running: Option<SocketAddr>| {
        let wanted = set.unwrap_or(*listen.first()?);
        Some(running.filter(|_| wanted.ip().is_unspecified()).unwrap_or(wanted))
    };
    let master =
        address(client.advertise, &client.tls_listen, running.and_then(|it| it.client_tls));
    let running = running.and_then(|it| it.cluster_tls);
    let cluster = address(client.cluster_advertise, &client.cluster_tls_listen, running);
    let hosts = [
        (keys::CLIENT_ADVERTISE, "Sentinel", master.map(|it| host_names.for_client(it, true))),
        (keys::CLUSTER_ADVERTISE, "cluster", cluster.map(|it| host_names.for_cluster(it, true))),
    ];
    let checked = hosts.into_iter().filter_map(|(key, mode, endpoint)| {
        let host = endpoint?.host;
        let is_known = !host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
        let is_certified = pem::is_valid_for(client.tls_cert_file.as_ref()?, &host).ok()?;
        is_known.then_some(AnnouncedHost { key, mode, host, is_certified })
    });
    checked.collect()
}

/// Returns the period in which all certificates of a file are valid. With `any_will_do`, one valid
/// certificate is enough, as in a file of authorities during a rotation.
fn validity(path: &Path, any_will_do: bool) -> Validity {
    let found = match pem::describe(path) {
        Ok(found) => found,
        Err(PemError::Read { source, .. }) if source.kind() == ErrorKind::PermissionDenied => {
            return Validity::Denied;
        }
        Err(error) => return Validity::Bad(error.to_string()),
    };
    let begins = found.iter().map(|one| one.not_before);
    let ends = found.iter().map(|one| one.not_after);
    let (from, until) =
        if any_will_do { (begins.min(), ends.max()) } else { (begins.max(), ends.min()) };
    let none = || Validity::Bad(format!("{} holds no certificate", path.display()));
    from.zip(until).map_or_else(none, |(from, until)| Validity::Between(from, until))
}

/// Tries to bind every port in the settings. Addresses with port 0, which selects any free port,
/// are left out of the result.
fn ports(config: &Config) -> Vec<Port> {
    let tcp = |address: SocketAddr| Net::Os.bind_tcp(address).map(drop);
    let udp = |address: SocketAddr| Net::Os.bind_udp(address, UDP_BUFFER).map(drop);
    let mut ports = Vec::new();
    let mut note = |key, address: SocketAddr, tried: io::Result<()>| {
        if address.port() != 0 {
            ports.push(Port { key, address, state: state(tried) });
        }
    };
    for address in &config.client.listen {
        note(keys::CLIENT_LISTEN, *address, tcp(*address));
    }
    for address in cluster_listen(config) {
        note(keys::CLUSTER_LISTEN, address, tcp(address));
    }
    for address in &config.client.tls_listen {
        note(keys::TLS_LISTEN, *address, tcp(*address));
    }
    for address in &config.client.cluster_tls_listen {
        note(keys::CLUSTER_TLS_LISTEN, *address, tcp(*address));
    }
    for address in &config.sentinel.listen {
        note(keys::SENTINEL_LISTEN, *address, tcp(*address));
    }
    for address in &config.sentinel.tls_listen {
        note(keys::SENTINEL_TLS_LISTEN, *address, tcp(*address));
    }
    note(keys::GOSSIP_LISTEN, config.gossip.listen, udp(config.gossip.listen));
    note(keys::PEER_LISTEN, config.peer.listen, udp(config.peer.listen));
    for address in &config.admin.listen {
        note(keys::ADMIN_LISTEN, *address, tcp(*address));
    }
    ports
}

/// Returns the addresses for cluster clients: as configured, else the client port + 10000 if that
/// is a valid port.
fn cluster_listen(config: &Config) -> Vec<SocketAddr> {
    if !config.client.cluster_listen.is_empty() {
        return config.client.cluster_listen.clone();
    }
    let beside = |address: &SocketAddr| {
        let port = address.port().checked_add(10_000).filter(|_| address.port() != 0)?;
        Some(SocketAddr::new(address.ip(), port))
    };
    config.client.listen.iter().filter_map(beside).collect()
}

fn state(tried: io::Result<()>) -> PortState {
    match tried {
        Ok(()) => PortState::Free,
        Err(error) if error.kind() == ErrorKind::AddrInUse => PortState::Taken,
        Err(error) => PortState::Refused(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::OpenOptionsExt;

    use super::*;

    #[test]
    fn a_relative_folder_is_created_in_the_working_folder() {
        let inside = std::env::current_dir().unwrap().join("absent");
        let is_creatable = |path: &Path| matches!(folder(path), Folder::Creatable(_));
        assert_eq!(is_creatable(Path::new("absent")), is_creatable(&inside));
    }

    fn file(folder: &Path, name: &str, mode: u32, text: &str) -> PathBuf {
        let path = folder.join(name);
        let mut options = fs::OpenOptions::new();
        let mut file = options.write(true).create_new(true).mode(mode).open(&path).unwrap();
        file.set_permissions(fs::Permissions::from_mode(mode)).unwrap();
        io::Write::write_all(&mut file, text.as_bytes()).unwrap();
        path
    }

    #[test]
    fn files_and_folders_are_seen_as_they_are() {
        let folder_of = tempfile::tempdir().unwrap();
        let at = folder_of.path();
        assert!(matches!(folder(at), Folder::Writable(Some(free)) if free.0 > 0));
        assert!(matches!(folder(&at.join("a/b")), Folder::Creatable(Some(_))));
        let hex = "0123456789abcdef".repeat(4);
        let secret = |path: &Path| secret(path, &"c".parse().unwrap());
        assert_eq!(secret(&file(at, "good", 0o600, &hex)), SecretFileState::Good);
        assert!(matches!(secret(&file(at, "open", 0o644, &hex)), SecretFileState::Exposed(_)));
        assert!(matches!(secret(&file(at, "short", 0o600, "abc")), SecretFileState::Bad(_)));
        assert!(matches!(secret(&at.join("none")), SecretFileState::Bad(_)));
        assert_eq!((mode(&at.join("open")), mode(&at.join("none"))), (Some(0o644), None));
        assert!(matches!(folder(&at.join("good/below")), Folder::Refused(_)));
    }

    #[tokio::test]
    async fn a_port_is_free_or_taken() {
        let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let mut config = Config::on_loopback("n1".parse().unwrap(), "/data");
        assert!(ports(&config).is_empty(), "addresses with port 0 are left out");
        config.client.listen = vec![taken.local_addr().unwrap()];
        config.admin.listen = vec!["192.0.2.1:1".parse().unwrap()];
        let found = ports(&config);
        assert_eq!(found[0].state, PortState::Taken);
        assert_eq!((found[0].key, found[1].key), (keys::CLIENT_LISTEN, keys::CLUSTER_LISTEN));
        assert!(matches!(found.last().unwrap().state, PortState::Refused(_)), "{found:?}");
        config.client.tls_listen = std::mem::take(&mut config.client.listen);
        let found = ports(&config);
        assert_eq!((found[0].key, &found[0].state), (keys::TLS_LISTEN, &PortState::Taken));
        let machine = machine();
        assert!(machine.receive_buffer.is_some_and(|buffer| buffer > 0), "{machine:?}");
    }
}
