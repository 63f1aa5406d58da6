//! Versions order the writes of a key; terms order the primaries of a slot.
//!
//! A term is a counter and a *node tag*, which is a 32-bit form of the node id. The origin of a
//! version is such a tag too.
//!
//! # Decision: a term counter has 16 bits
//!
//! A version then fits twelve bytes: term 2, clock 6, origin 4. At one handover a day the counter
//! lasts 180 years. The price: at its maximum it stops, and the node's tag breaks ties.

use serde::{Deserialize, Serialize};

/// The term of a primary's role. Each time a node takes the role, a new, higher term begins.
///
/// Ordered by counter, then by the node's tag (`NodeId::tag`). The counter has 16 bits: it grows by
/// one whenever a slot gets another primary.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Term {
    /// The number of times that the slot's primary role has been taken.
    pub counter: u16,
    /// The tag of the node that took it.
    pub node: u32,
}

impl Term {
    /// Returns whether this is the term of a primary. A copy that has followed none has the counter
    /// 0.
    #[must_use]
    pub const fn is_known(self) -> bool {
        self.counter > 0
    }

    /// Returns the next term, taken by `node`.
    #[must_use]
    pub const fn next(self, node: u32) -> Self {
        Self { counter: self.counter.saturating_add(1), node }
    }
}

/// The order of writes: term counter, then hybrid clock, then origin. Twelve bytes.
///
/// The clock is a reading of the hybrid logical clock (module `hlc`): milliseconds since 2020 and a
/// counter within the millisecond.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Version {
    /// Counter of the term under which the primary executed the write.
    pub term: u16,
    /// The hybrid logical clock of the write: 48 bits.
    pub clock: u64,
    /// Tag of the node that gave the write this version.
    pub origin: u32,
}

impl Version {
    /// The lowest version: below the version of every write.
    pub const ZERO: Self = Self { term: 0, clock: 0, origin: 0 };
    /// The highest version: at or above the version of every write.
    pub const MAX: Self = Self { term: u16::MAX, clock: (1 << 48) - 1, origin: u32::MAX };
    /// The size of an encoded version in bytes.
    pub(crate) const BYTES: usize = 12;

    /// Returns the higher term, clock and origin of two versions, each by itself.
    #[must_use]
    pub fn upper_bound(self, other: Self) -> Self {
        Self {
            term: self.term.max(other.term),
            clock: self.clock.max(other.clock),
            origin: self.origin.max(other.origin),
        }
    }

    /// Encodes the version as term, six bytes of clock, and origin, all little-endian.
    #[must_use]
    pub fn to_bytes(self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        bytes[..2].copy_from_slice(&self.term.to_le_bytes());
        bytes[2..8].copy_from_slice(&self.clock.to_le_bytes()[..6]);
        bytes[8..].copy_from_slice(&self.origin.to_le_bytes());
        bytes
    }

    /// Decodes the result of [`Version::to_bytes`].
    #[must_use]
    pub fn from_bytes(bytes: [u8; Self::BYTES]) -> Self {
        let [t0, t1, c0, c1, c2, c3, c4, c5, o0, o1, o2, o3] = bytes;
        Self {
            term: u16::from_le_bytes([t0, t1]),
            clock: u64::from_le_bytes([c0, c1, c2, c3, c4, c5, 0, 0]),
            origin: u32::from_le_bytes([o0, o1, o2, o3]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_survives_its_encoding() {
        let version = Version { term: 7, clock: 0x1234_5678_9abc, origin: 9 };
        assert_eq!(Version::from_bytes(version.to_bytes()), version);
    }

    #[test]
    fn a_higher_term_wins_over_a_later_clock() {
        let late = Version { term: 1, clock: 100, origin: 1 };
        let high = Version { term: 2, clock: 1, origin: 0 };
        assert!(high > late);
    }
}
