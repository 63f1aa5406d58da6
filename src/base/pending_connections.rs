//! Decides which connection is displaced when connections that are not yet trusted reach a limit.
//!
//! Such connections are *pending*. Anyone can open them and stay silent, so a new connection does
//! not wait for them to close. At the limit, it displaces the oldest connection of the *busiest
//! source*: the remote host with the most pending connections. A new connection from that source,
//! or from one that is almost as busy, does so only if the oldest one has outlasted a grace period.
//! A flood from one source therefore does not affect clients from others.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use crate::types::Instant;

/// The source of connections: an IPv4 address, or an IPv6 /64 network, because a single IPv6 host
/// can use any address in its network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RemoteHost(IpAddr);

/// The mask of the network part of an IPv6 address.
const NETWORK: u128 = !0 << 64;

impl From<SocketAddr> for RemoteHost {
    fn from(address: SocketAddr) -> Self {
        Self(match address.ip().to_canonical() {
            IpAddr::V6(ip) if !ip.is_loopback() => {
                IpAddr::V6(Ipv6Addr::from_bits(ip.to_bits() & NETWORK))
            }
            ip => ip,
        })
    }
}

impl fmt::Display for RemoteHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            IpAddr::V6(ip) if !ip.is_loopback() => write!(f, "{ip}/64"),
            ip => ip.fmt(f),
        }
    }
}

/// A set of pending connections. `T` is a handle by which a connection can be closed.
#[derive(Debug)]
pub struct PendingConnections<T> {
    /// The start time and handle of each connection, sorted by source and then by age.
    connections: BTreeMap<ConnectionTicket, (Instant, T)>,
    counts: BTreeMap<RemoteHost, usize>,
    /// The entries of `counts`, sorted by count.
    sizes: BTreeSet<(usize, RemoteHost)>,
    last: u64,
}

/// The key of one connection in [`PendingConnections`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnectionTicket {
    source: RemoteHost,
    number: u64,
}

impl<T> Default for PendingConnections<T> {
    fn default() -> Self {
        let holders = BTreeMap::new();
        let counts = BTreeMap::new();
        let sizes = BTreeSet::new();
        Self { connections: holders, counts, sizes, last: 0 }
    }
}

impl<T> PendingConnections<T> {
    /// Returns the number of connections.
    pub fn len(&self) -> usize {
        self.connections.len()
    }

    /// Returns whether there are no connections.
    pub fn is_empty(&self) -> bool {
        self.connections.is_empty()
    }

    /// Adds a connection. The caller enforces the limit.
    pub fn insert(&mut self, source: RemoteHost, now: Instant, handle: T) -> ConnectionTicket {
        self.last += 1;
        let ticket = ConnectionTicket { source, number: self.last };
        self.connections.insert(ticket, (now, handle));
        self.recount(source, 1);
        ticket
    }

    /// Removes a connection and returns its handle, or `None` if it was already removed.
    pub fn remove(&mut self, ticket: ConnectionTicket) -> Option<T> {
        let (_, handle) = self.connections.remove(&ticket)?;
        self.recount(ticket.source, -1);
        Some(handle)
    }

    /// Removes the oldest connection of the busiest source in favour of a new one from `source`,
    /// and returns its handle. This happens only if the oldest connection has existed for `grace`,
    /// or if `source`, counting the new connection, has fewer connections than the busiest source.
    /// Otherwise returns `None`.
    pub fn displace(&mut self, source: RemoteHost, now: Instant, grace: Duration) -> Option<T> {
        let (most, busiest) = *self.sizes.last()?;
        let first = ConnectionTicket { source: busiest, number: 0 };
        let (oldest, (since, _)) = self.connections.range(first..).next()?;
        let oldest = *oldest;
        let own = self.counts.get(&source).copied().unwrap_or_default();
        let is_displaced = now.saturating_since(*since) >= grace || own + 1 < most;
        is_displaced.then(|| self.remove(oldest)).flatten()
    }

    /// Keeps only the connections for which `keep` returns `true`, given their start time and
    /// handle.
    pub fn retain(&mut self, mut keep: impl FnMut(Instant, &T) -> bool) {
        let gone = self.connections.iter().filter(|(_, (since, holder))| !keep(*since, holder));
        let gone: Vec<ConnectionTicket> = gone.map(|(place, _)| *place).collect();
        for place in gone {
            self.remove(place);
        }
    }

    fn recount(&mut self, source: RemoteHost, by: isize) {
        let count = self.counts.remove(&source).unwrap_or_default();
        self.sizes.remove(&(count, source));
        let count = count.saturating_add_signed(by);
        if count > 0 {
            self.counts.insert(source, count);
            self.sizes.insert((count, source));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from(address: &str) -> RemoteHost {
        RemoteHost::from(SocketAddr::new(address.parse().unwrap(), 1))
    }

    fn at(seconds: u64) -> Instant {
        Instant::from_origin(Duration::from_secs(seconds))
    }

    #[test]
    fn the_oldest_connection_of_the_busiest_source_is_displaced() {
        let mut places = PendingConnections::default();
        let crowd = from("10.0.0.1");
        let other = from("10.0.0.2");
        places.insert(other, at(0), "first of all");
        for (second, name) in (1..).zip(["a", "b", "c", "d"]) {
            places.insert(crowd, at(second), name);
        }
        assert_eq!(places.displace(other, at(5), Duration::ZERO), Some("a"));
        assert_eq!(places.displace(crowd, at(5), Duration::ZERO), Some("b"));
        assert_eq!(places.len(), 3);
        assert_eq!(
            PendingConnections::<()>::default().displace(crowd, at(5), Duration::ZERO),
            None
        );
    }

    #[test]
    fn a_source_displaces_its_own_connections_only_after_the_grace_period() {
        let mut places = PendingConnections::default();
        let crowd = from("10.0.0.1");
        let other = from("10.0.0.2");
        for name in ["a", "b", "c"] {
            places.insert(crowd, at(1), name);
        }
        let grace = Duration::from_secs(2);
        assert_eq!(places.displace(crowd, at(2), grace), None);
        assert_eq!(places.displace(other, at(2), grace), Some("a"), "another source need not wait");
        places.insert(other, at(2), "x");
        assert_eq!(places.displace(other, at(2), grace), None, "the sources would be equally busy");
        assert_eq!(places.displace(crowd, at(3), grace), Some("b"));
    }

    #[test]
    fn a_connection_is_removed_once() {
        let mut places = PendingConnections::default();
        let place = places.insert(from("10.0.0.1"), at(0), "a");
        places.insert(from("10.0.0.1"), at(9), "b");
        places.retain(|since, _| since > at(1));
        assert_eq!(places.remove(place), None);
        assert_eq!(places.displace(from("::1"), at(9), Duration::ZERO), Some("b"));
        assert!(places.is_empty() && places.counts.is_empty() && places.sizes.is_empty());
    }

    #[test]
    fn a_host_with_many_addresses_is_one_source() {
        assert_eq!(from("2001:db8::1"), from("2001:db8::ffff:1"));
        assert_ne!(from("2001:db8::1"), from("2001:db8:0:1::1"));
        assert_eq!(from("::ffff:10.0.0.1"), from("10.0.0.1"));
        assert_eq!(from("2001:db8::1").to_string(), "2001:db8::/64");
        assert_eq!([from("::1").to_string(), from("10.0.0.1").to_string()], ["::1", "10.0.0.1"]);
    }
}
