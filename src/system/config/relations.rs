//! The rules between settings. Each error says how to fix the conflict.

use std::net::SocketAddr;

use chickadee_base::limits::UNIX_PATH_MAX;
use chickadee_base::types::units::format_span;

use crate::config::load::{ConfigError, Loaded};
use crate::config::settings::find;
use crate::config::{AdminConfig, ClientConfig, Config, SentinelConfig};

/// The most key prefixes that `admin.metric_prefixes` may list. Each adds six series.
const METRIC_PREFIXES_MAX: usize = 32;

/// Checks every rule, and returns the first violation.
pub(super) fn check(loaded: &Loaded) -> Result<(), ConfigError> {
    let config = &loaded.config;
    let conflict = fatal_conflict(config).or_else(|| minor_conflicts(config).into_iter().next());
    conflict.map_or(Ok(()), |(key, message)| Err(violation(loaded, key, message)))
}

/// Checks the rule that only the program has: its command line needs a client port.
pub(super) fn require_client_port(loaded: &Loaded) -> Result<(), ConfigError> {
    if loaded.config.client.listen.is_empty() {
        return Err(violation(
            loaded,
            "client.listen",
            "at least one address is needed".to_owned(),
        ));
    }
    Ok(())
}

fn violation(loaded: &Loaded, key: &'static str, message: String) -> ConfigError {
    let value = find(key).map(|row| row.show(&loaded.config)).unwrap_or_default();
    ConfigError::Relation { origin: loaded.origin(key), key, value, message }
}

/// Returns the setting and the message of the first conflict that is unsafe, or cannot work.
pub(super) fn fatal_conflict(config: &Config) -> Option<(&'static str, String)> {
    let Config { security, gossip, peer, client, sentinel, admin, .. } = config;
    for (key, address) in [("gossip.listen", gossip.listen), ("peer.listen", peer.listen)] {
        if beyond_loopback(address) && security.secret_file.is_none() {
            return Some((key, NEEDS_SECRET.to_owned()));
        }
    }
    if gossip.listen == peer.listen && gossip.listen.port() != 0 {
        return Some(("gossip.listen", "must differ from peer.listen: both are UDP".to_owned()));
    }
    trust_of_clients(client)
        .map(|(key, message)| (key, message.to_owned()))
        .or_else(|| masters_of_sentinels(sentinel, client))
        .or_else(|| unusable_socket(client, admin))
        .or_else(|| Some(("node.network", super::network::conflict(config)?)))
}

/// Returns the setting and the message of each conflict with which a node still works.
pub(super) fn minor_conflicts(config: &Config) -> Vec<(&'static str, String)> {
    let Config { cluster, security, peer, client, admin, .. } = config;
    let mut conflicts = Vec::new();
    if admin.metric_prefixes.len() > METRIC_PREFIXES_MAX {
        let message = format!("list at most {METRIC_PREFIXES_MAX} prefixes");
        conflicts.push(("admin.metric_prefixes", message));
    }
    let files = [&security.cert_file, &security.key_file, &security.ca_file];
    if files.iter().any(|file| file.is_some()) && files.contains(&&None) {
        conflicts.push(("security.cert_file", NEEDS_ALL_THREE.to_owned()));
    }
    if client.op_timeout <= peer.call_timeout {
        let call = format_span(peer.call_timeout);
        let message = format!("must be longer than peer.call_timeout ({call})");
        conflicts.push(("client.op_timeout", message));
    }
    conflicts.extend(too_small_buffer(client));
    if cluster.tombstone_grace <= cluster.ring_grace {
        let ring = format_span(cluster.ring_grace);
        let message = format!("must be longer than cluster.ring_grace ({ring})");
        conflicts.push(("cluster.tombstone_grace", message));
    }
    conflicts
}

/// Returns the setting and the error message if a limit on client buffers is too small for
/// `client.max_value_size`.
fn too_small_buffer(client: &ClientConfig) -> Option<(&'static str, String)> {
    if client.output_buffer_limit < client.max_value_size {
        let message = format!("must be at least client.max_value_size ({})", client.max_value_size);
        return Some(("client.output_buffer_limit", message));
    }
    if client.buffers_limit.0 < client.max_value_size.0.saturating_mul(2) {
        // The buffers must hold a request with a value of the maximum size, and its reply.
        let value = client.max_value_size;
        let message = format!("must be at least twice client.max_value_size ({value})");
        return Some(("client.buffers_limit", message));
    }
    None
}

/// Returns the setting and the reason if the clients' Unix socket cannot be used.
fn unusable_socket(client: &ClientConfig, admin: &AdminConfig) -> Option<(&'static str, String)> {
    let path = client.unix_socket.as_ref()?;
    let message = if *path == admin.socket {
        "must differ from admin.socket".to_owned()
    } else if path.as_os_str().len() > UNIX_PATH_MAX {
        format!("the path of a socket has at most {UNIX_PATH_MAX} bytes")
    } else {
        return None;
    };
    Some(("client.unix_socket", message))
}

impl ClientConfig {
    /// Returns whether a client on another host can connect without a certificate.
    pub fn lets_strangers_connect(&self) -> bool {
        let open = |addresses: &[SocketAddr]| addresses.iter().copied().any(beyond_loopback);
        let over_tls = open(&self.tls_listen) || open(&self.cluster_tls_listen);
        open(&self.listen)
            || open(&self.cluster_listen)
            || (over_tls && self.tls_client_ca_file.is_none())
    }
}

/// Returns the setting and the error message for a client listener that is open beyond loopback
/// without authentication, or that uses TLS without a server certificate.
fn trust_of_clients(client: &ClientConfig) -> Option<(&'static str, &'static str)> {
    let known = client.password_file.is_some()
        || client.acl_file.is_some()
        || client.danger_allow_anonymous;
    let open = |addresses: &[SocketAddr]| addresses.iter().copied().any(beyond_loopback);
    let plain =
        [("client.listen", &client.listen), ("client.cluster_listen", &client.cluster_listen)];
    let tls = [
        ("client.tls_listen", &client.tls_listen),
        ("client.cluster_tls_listen", &client.cluster_tls_listen),
    ];
    for (key, addresses) in plain {
        if open(addresses) && !known {
            return Some((key, NEEDS_PASSWORD));
        }
    }
    let has_identity = client.tls_cert_file.is_some() && client.tls_key_file.is_some();
    for (key, addresses) in tls {
        if !addresses.is_empty() && !has_identity {
            return Some((key, NEEDS_CERTIFICATE));
        }
        if open(addresses) && !known && client.tls_client_ca_file.is_none() {
            return Some((key, NEEDS_CLIENT_CERTIFICATES));
        }
    }
    None
}

/// Returns the setting and the error message if a sentinel port would send its clients to a client
/// port that they cannot reach. This rule also ensures that a sentinel port is never more exposed
/// than a client port, so the client port's rules for passwords and certificates protect the
/// sentinel port too.
fn masters_of_sentinels(
    sentinel: &SentinelConfig,
    client: &ClientConfig,
) -> Option<(&'static str, String)> {
    let open = |addresses: &[SocketAddr]| addresses.iter().copied().any(beyond_loopback);
    for (key, own, target_key, target) in [
        ("sentinel.listen", &sentinel.listen, "client.listen", &client.listen),
        ("sentinel.tls_listen", &sentinel.tls_listen, "client.tls_listen", &client.tls_listen),
    ] {
        if !own.is_empty() && target.is_empty() {
            return Some((key, format!("sends its clients to {target_key}, which is not set")));
        }
        if open(own) && !open(target) {
            let why = "reaches beyond loopback, but sends its clients to";
            return Some((key, format!("{why} {target_key}, which does not")));
        }
    }
    None
}

const NEEDS_ALL_THREE: &str = "certificate, key and authorities go together: set \
                               security.cert_file, security.key_file and security.ca_file, or none";
const NEEDS_SECRET: &str = "reaches beyond loopback, which needs a secret: make one with \
                            `chickadee keygen --out FILE` and name it by security.secret_file";
const NEEDS_PASSWORD: &str = "reaches beyond loopback, which needs a password: name its file by \
                              client.password_file or client.acl_file, or set client.danger_allow_anonymous";
const NEEDS_CERTIFICATE: &str = "TLS needs a certificate and its key: name their files by \
                                 client.tls_cert_file and client.tls_key_file";
const NEEDS_CLIENT_CERTIFICATES: &str = "reaches beyond loopback, which needs a password or client \
                                         certificates: name a file by client.password_file or \
                                         client.tls_client_ca_file, or set \
                                         client.danger_allow_anonymous";

fn beyond_loopback(address: SocketAddr) -> bool {
    !address.ip().to_canonical().is_loopback()
}
