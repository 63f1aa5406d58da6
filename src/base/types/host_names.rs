//! The host names that nodes announce to clients in place of IP addresses.
//!
//! A TLS client verifies the host that it was sent to, and most certificates have only DNS names.
//! Nodes never resolve these names.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, de};

use super::NodeId;

/// The longest DNS name, in bytes.
const HOST_NAME_MAX: usize = 253;

/// The longest part of a DNS name between two dots, in bytes.
const HOST_LABEL_MAX: usize = 63;

/// A host and a port, as clients are told them. Parsing and decoding accept only DNS names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostPort {
    /// A DNS name or an IP address.
    #[serde(deserialize_with = "deserialize_name")]
    pub host: String,
    /// The port. In a setting, 0 stands for that of the listener.
    pub port: u16,
}

fn is_dns_name(text: &str) -> bool {
    let is_label = |label: &str| {
        (1..=HOST_LABEL_MAX).contains(&label.len())
            && label.trim_matches('-') == label
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    // A number at the end is the sign of a mistyped IP address.
    let last = text.rsplit('.').next().unwrap_or_default();
    text.len() <= HOST_NAME_MAX
        && text.split('.').all(is_label)
        && !last.bytes().all(|byte| byte.is_ascii_digit())
}

fn deserialize_name<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    let name = String::deserialize(from)?;
    if is_dns_name(&name) { Ok(name) } else { Err(de::Error::custom("not a host name")) }
}

impl FromStr for HostPort {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (host, port) = text.split_once(':').filter(|(host, _)| is_dns_name(host)).ok_or(())?;
        Ok(Self { host: host.to_ascii_lowercase(), port: port.parse().map_err(drop)? })
    }
}

impl From<SocketAddr> for HostPort {
    fn from(address: SocketAddr) -> Self {
        Self { host: address.ip().to_string(), port: address.port() }
    }
}

/// Redis writes IPv6 addresses without brackets.
impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

/// The host names of one node. Each has the port of the plain listener; the TLS and Sentinel
/// listeners keep their own ports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostNames {
    /// The name in `client.advertise`.
    pub client: Option<HostPort>,
    /// The name in `client.cluster_advertise`.
    pub cluster: Option<HostPort>,
}

impl HostNames {
    /// No name.
    pub const NONE: Self = Self { client: None, cluster: None };

    /// Returns the announced form of a client or Sentinel address.
    pub fn for_client(&self, address: SocketAddr, keeps_port: bool) -> HostPort {
        announced(self.client.as_ref(), address, keeps_port)
    }

    /// Returns the announced form of an address for cluster clients.
    pub fn for_cluster(&self, address: SocketAddr, keeps_port: bool) -> HostPort {
        announced(self.cluster.as_ref(), address, keeps_port)
    }
}

fn announced(name: Option<&HostPort>, address: SocketAddr, keeps_port: bool) -> HostPort {
    let Some(name) = name else { return address.into() };
    let port = if keeps_port || name.port == 0 { address.port() } else { name.port };
    HostPort { host: name.host.clone(), port }
}

/// The host names of the members that have any.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostNameTable(pub BTreeMap<NodeId, HostNames>);

impl HostNameTable {
    /// Returns the names of a node.
    pub fn of(&self, node: NodeId) -> &HostNames {
        static NONE: HostNames = HostNames::NONE;
        self.0.get(&node).unwrap_or(&NONE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_dns_names_are_parsed_and_decoded() {
        assert_eq!("A-1.example:7".parse::<HostPort>().unwrap().to_string(), "a-1.example:7");
        let long = ["a".repeat(64), ["a"; 128].join(".")];
        for host in
            ["", "a b", "a\r\n", "a,b", "*.a", "a..b", "-a", "10.0.0.256", &long[0], &long[1]]
        {
            assert_eq!(format!("{host}:1").parse::<HostPort>(), Err(()), "{host}");
            let bytes = postcard::to_stdvec(&(host, 1_u16)).unwrap();
            assert_eq!(postcard::from_bytes::<HostPort>(&bytes).ok(), None, "{host}");
        }
    }
}
