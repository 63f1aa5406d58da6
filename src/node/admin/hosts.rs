//! The host names under which admin HTTP answers, as a defence against DNS rebinding.
//!
//! A web page may read from the host name that it was loaded from. An attacker who owns a name can
//! point that name at this node after the page has loaded, and read from the node through the
//! browser of someone who can reach the node. The request still carries the attacker's host name,
//! so the node can refuse the request.

use std::net::{IpAddr, Ipv6Addr};

/// Domains in which no name can be registered on the Internet.
const LOCAL_DOMAINS: [&str; 4] = [".localhost", ".local", ".internal", ".home.arpa"];

/// The host names that are allowed in addition to IP addresses and local names (those without a
/// dot, or in one of `LOCAL_DOMAINS`).
#[derive(Clone, Debug, Default)]
pub struct AllowedHosts(Vec<String>);

impl AllowedHosts {
    /// Creates the list. An entry `.domain` allows all names below that domain.
    pub fn new(names: impl IntoIterator<Item = String>) -> Self {
        Self(names.into_iter().map(|name| name.to_ascii_lowercase()).collect())
    }

    /// Returns whether a request with this `Host` header may be answered.
    pub(super) fn allows(&self, host: &str) -> bool {
        let name = without_port(host).trim_end_matches('.').to_ascii_lowercase();
        let is_address = name.parse::<IpAddr>().is_ok() || in_brackets(&name);
        let is_local = !name.contains('.') || LOCAL_DOMAINS.iter().any(|end| name.ends_with(end));
        let is_known = |known: &String| {
            name == *known || known.starts_with('.') && name.ends_with(known.as_str())
        };
        is_address || is_local || self.0.iter().any(is_known)
    }
}

/// Returns whether `name` is an IPv6 address in brackets, such as `[::1]`.
fn in_brackets(name: &str) -> bool {
    let inside = name.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    inside.is_some_and(|inside| inside.parse::<Ipv6Addr>().is_ok())
}

fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_names_are_refused() {
        let names = ["Cache1.example.com", ".prod.example.com"];
        let hosts = AllowedHosts::new(names.map(str::to_owned));
        for right in [
            "127.0.0.1:9400",
            "10.0.0.1",
            "[::1]:9400",
            "[2001:db8::1]",
            "localhost:9400",
            "node1",
            "chickadee-0.chickadee.default.svc.cluster.local:9400",
            "cache1.example.com:9400",
            "CACHE1.example.com.",
            "db7.prod.example.com",
        ] {
            assert!(hosts.allows(right), "{right}");
        }
        for foreign in [
            "evil.example",
            "127.0.0.1.evil.example:9400",
            "cache1.example.com.evil.example",
            "cache2.example.com",
            "prod.example.com",
            "notlocal.example",
            "[::1].evil.example",
            "a.b:c",
        ] {
            assert!(!hosts.allows(foreign), "{foreign}");
        }
    }
}
