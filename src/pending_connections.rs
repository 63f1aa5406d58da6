//! Places for connections that have proved nothing yet: who gets one, and who gives one up.
//!
//! Anyone may open connections and say nothing. A new connection does not wait until they go. When
//! all places are taken, the oldest connection of the *crowd* gives way: of the source that has the
//! most connections. A client from elsewhere loses nothing to a crowd.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use crate::types::Instant;

/// Where connections come from: an IPv4 address, or the network of an IPv6 host, which has more
/// addresses than anyone can count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Source(IpAddr);

/// Bits of an IPv6 address that name the network.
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

/// Who holds a place. `T` is the way to reach the holder.
#[derive(Debug)]
pub(crate) struct Places<T> {
    /// By source, and there by age.
    holders: BTreeMap<Place, (Instant, T)>,
    counts: BTreeMap<Source, usize>,
    /// The same, by size.
    sizes: BTreeSet<(usize, Source)>,
    last: u64,
}

/// A place that was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place {
    source: Source,
    number: u64,
}

impl<T> Default for Places<T> {
    fn default() -> Self {
        let (holders, counts, sizes) = (BTreeMap::new(), BTreeMap::new(), BTreeSet::new());
        Self { holders, counts, sizes, last: 0 }
    }
}

impl<T> Places<T> {
    /// How many are taken.
    pub(crate) fn len(&self) -> usize {
        self.holders.len()
    }

    /// Whether none is taken.
    pub(crate) fn is_empty(&self) -> bool {
        self.holders.is_empty()
    }

    /// Takes one more place; how many there may be is for the caller to say.
    pub(crate) fn take(&mut self, source: Source, now: Instant, holder: T) -> Place {
        self.last += 1;
        let place = Place { source, number: self.last };
        self.holders.insert(place, (now, holder));
        self.recount(source, 1);
        place
    }

    /// Gives a place up; `None` if it was taken away before.
    pub(crate) fn give_up(&mut self, place: Place) -> Option<T> {
        let (_, holder) = self.holders.remove(&place)?;
        self.recount(place.source, -1);
        Some(holder)
    }

    /// Takes the place from the connection that gives way to a newcomer from `source`, and gives
    /// its holder: the oldest of the crowd, if it has had `grace` or the newcomer's source has
    /// fewer. `None` if nobody gives way.
    pub(crate) fn make_way(&mut self, source: Source, now: Instant, grace: Duration) -> Option<T> {
        let (most, crowd) = *self.sizes.last()?;
        let first = Place { source: crowd, number: 0 };
        let (oldest, (since, _)) = self.holders.range(first..).next()?;
        let oldest = *oldest;
        let own = self.counts.get(&source).copied().unwrap_or_default();
        let gives_way = now.saturating_since(*since) >= grace || own + 1 < most;
        gives_way.then(|| self.give_up(oldest)).flatten()
    }

    /// Keeps the places of those for whom `keep` says so, by since when they have them.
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
    fn within_a_crowd_each_has_its_grace() {
        let mut places = Places::default();
        let (crowd, other) = (from("10.0.0.1"), from("10.0.0.2"));
        for name in ["a", "b", "c"] {
            places.take(crowd, at(1), name);
        }
        let grace = Duration::from_secs(2);
        assert_eq!(places.make_way(crowd, at(2), grace), None);
        assert_eq!(places.make_way(other, at(2), grace), Some("a"), "not to one of its own");
        places.take(other, at(2), "x");
        assert_eq!(places.make_way(other, at(2), grace), None, "both have as many then");
        assert_eq!(places.make_way(crowd, at(3), grace), Some("b"));
    }

    #[test]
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
