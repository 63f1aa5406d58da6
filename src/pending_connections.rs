//! Decides which connection is displaced when connections that are not yet trusted reach a limit.
//!
//! Anyone can open connections and stay silent, so a new connection does not wait for them to
//! close. At the limit, it displaces the oldest connection of the *busiest source*, the one with
//! the most connections. A flood from one source therefore does not affect clients from others.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use crate::types::Instant;

/// The origin of connections: an IPv4 address, or an IPv6 /64 network, because a single IPv6 host
/// can use any address in its network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
// RENAME Source RemoteHost
pub(crate) struct Source(IpAddr);

/// The mask of the network part of an IPv6 address.
const NETWORK: u128 = !0 << 64;

impl From<SocketAddr> for Source {
    fn from(address: SocketAddr) -> Self {
        Self(match address.ip().to_canonical() {
            IpAddr::V6(ip) if !ip.is_loopback() => {
                IpAddr::V6(Ipv6Addr::from_bits(ip.to_bits() & NETWORK))
            }
            ip => ip,
        })
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            IpAddr::V6(ip) if !ip.is_loopback() => write!(f, "{ip}/64"),
            ip => ip.fmt(f),
        }
    }
}

/// A set of pending connections. `T` is a handle by which a connection can be closed.
#[derive(Debug)]
// RENAME Places PendingConnections
pub(crate) struct Places<T> {
    /// The start time and handle of each connection, sorted by source and then by age.
    // RENAME holders connections
    holders: BTreeMap<Place, (Instant, T)>,
    counts: BTreeMap<Source, usize>,
    /// The entries of `counts`, sorted by count.
    sizes: BTreeSet<(usize, Source)>,
    last: u64,
}

/// The key of one connection in [`PendingConnections`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
// RENAME Place ConnectionTicket
pub(crate) struct Place {
    source: Source,
    number: u64,
}

impl<T> Default for Places<T> {
    fn default() -> Self {
        let holders = BTreeMap::new();
        let counts = BTreeMap::new();
        let sizes = BTreeSet::new();
        Self { holders, counts, sizes, last: 0 }
    }
}

impl<T> Places<T> {
    /// Returns the number of connections.
    pub(crate) fn len(&self) -> usize {
        self.holders.len()
    }

    /// Returns whether there are no connections.
    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.holders.is_empty()
    }

    /// Adds a connection. The caller enforces the limit.
    // RENAME take insert
    // RENAME holder handle
    pub(crate) fn take(&mut self, source: Source, now: Instant, holder: T) -> Place {
        self.last += 1;
        // RENAME place ticket
        let place = Place { source, number: self.last };
        self.holders.insert(place, (now, holder));
        self.recount(source, 1);
        place
    }

    /// Removes a connection and returns its handle, or `None` if it was already removed.
    // RENAME give_up remove
    // RENAME place ticket
    pub(crate) fn give_up(&mut self, place: Place) -> Option<T> {
        // RENAME holder handle
        let (_, holder) = self.holders.remove(&place)?;
        self.recount(place.source, -1);
        Some(holder)
    }

    /// Removes the oldest connection of the busiest source in favour of a new one from `source`,
    /// and returns its handle. Returns `None` instead if that connection is younger than `grace`,
    /// unless `source` would still have fewer connections than the busiest source has now.
    // RENAME make_way displace
    pub(crate) fn make_way(&mut self, source: Source, now: Instant, grace: Duration) -> Option<T> {
        // RENAME crowd busiest
        let (most, crowd) = *self.sizes.last()?;
        let first = Place { source: crowd, number: 0 };
        let (oldest, (since, _)) = self.holders.range(first..).next()?;
        let oldest = *oldest;
        let own = self.counts.get(&source).copied().unwrap_or_default();
        // RENAME gives_way is_displaced
        let gives_way = now.saturating_since(*since) >= grace || own + 1 < most;
        gives_way.then(|| self.give_up(oldest)).flatten()
    }

    /// Keeps only the connections for which `keep` returns `true`, given their start time and
    /// handle.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(Instant, &T) -> bool) {
        let gone = self.holders.iter().filter(|(_, (since, holder))| !keep(*since, holder));
        let gone: Vec<Place> = gone.map(|(place, _)| *place).collect();
        for place in gone {
            self.give_up(place);
        }
    }

    fn recount(&mut self, source: Source, by: isize) {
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

    fn from(address: &str) -> Source {
        Source::from(SocketAddr::new(address.parse().unwrap(), 1))
    }

    fn at(seconds: u64) -> Instant {
        Instant::from_origin(Duration::from_secs(seconds))
    }

    #[test]
    // RENAME the_oldest_of_the_crowd_gives_way the_oldest_connection_of_the_busiest_source_is_displaced
    fn the_oldest_of_the_crowd_gives_way() {
        let mut places = Places::default();
        let (crowd, other) = (from("10.0.0.1"), from("10.0.0.2"));
        places.take(other, at(0), "first of all");
        for (second, name) in (1..).zip(["a", "b", "c", "d"]) {
            places.take(crowd, at(second), name);
        }
        assert_eq!(places.make_way(other, at(5), Duration::ZERO), Some("a"));
        assert_eq!(places.make_way(crowd, at(5), Duration::ZERO), Some("b"));
        assert_eq!(places.len(), 3);
        assert_eq!(Places::<()>::default().make_way(crowd, at(5), Duration::ZERO), None);
    }

    #[test]
    // RENAME within_a_crowd_each_has_its_grace a_source_displaces_its_own_connections_only_after_the_grace_period
    fn within_a_crowd_each_has_its_grace() {
        let mut places = Places::default();
        let (crowd, other) = (from("10.0.0.1"), from("10.0.0.2"));
        for name in ["a", "b", "c"] {
            places.take(crowd, at(1), name);
        }
        let grace = Duration::from_secs(2);
        assert_eq!(places.make_way(crowd, at(2), grace), None);
        assert_eq!(places.make_way(other, at(2), grace), Some("a"), "another source need not wait");
        places.take(other, at(2), "x");
        assert_eq!(places.make_way(other, at(2), grace), None, "both sources would have as many");
        assert_eq!(places.make_way(crowd, at(3), grace), Some("b"));
    }

    #[test]
    // RENAME a_place_is_given_up_once a_connection_is_removed_once
    fn a_place_is_given_up_once() {
        let mut places = Places::default();
        let place = places.take(from("10.0.0.1"), at(0), "a");
        places.take(from("10.0.0.1"), at(9), "b");
        places.retain(|since, _| since > at(1));
        assert_eq!(places.give_up(place), None);
        assert_eq!(places.make_way(from("::1"), at(9), Duration::ZERO), Some("b"));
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
