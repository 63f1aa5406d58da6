//! The state of a watched key, and the rule by which `EXEC` compares two states.

use super::{Version, WallMillis};

/// The state of a key as `WATCH` compares it. A write, removal or expiry changes it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WatchedState {
    /// The version of the entry or tombstone, or [`Version::ZERO`] if there is neither. The
    /// watch of a missing key has its own term and clock instead.
    pub version: Version,
    /// Whether there is a live value.
    pub is_live: bool,
    /// For the watch of a hash, the last millisecond in which all its fields live. The expiry of a
    /// field changes no version.
    pub valid_until: Option<WallMillis>,
}

impl WatchedState {
    /// The encoded size in bytes.
    pub(crate) const BYTES: usize = Version::BYTES + 1 + size_of::<u64>();

    /// Creates the state of a key as it is stored, which no time ends.
    #[must_use]
    pub const fn new(version: Version, is_live: bool) -> Self {
        Self { version, is_live, valid_until: None }
    }

    /// Encodes the fields in their order. A time of 0 stands for none.
    #[must_use]
    pub fn to_bytes(self) -> [u8; Self::BYTES] {
        let mut bytes = [u8::from(self.is_live); Self::BYTES];
        if let Some(version) = bytes.first_chunk_mut() {
            *version = self.version.to_bytes();
        }
        if let Some(time) = bytes.last_chunk_mut() {
            *time = self.valid_until.map_or(0, |time| time.0).to_le_bytes();
        }
        bytes
    }

    /// Decodes the output of [`WatchedState::to_bytes`]. Returns `None` for any other input.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (version, rest) = bytes.split_first_chunk()?;
        let (rest, time) = rest.split_last_chunk()?;
        let valid_until = Some(WallMillis(u64::from_le_bytes(*time))).filter(|time| time.0 > 0);
        let is_live = match rest {
            [0] => false,
            [1] => true,
            _ => return None,
        };
        Some(Self { version: Version::from_bytes(*version), is_live, valid_until })
    }

    /// Returns whether a key in this state counts as unchanged since a watch. `last_change` is the
    /// version after which the key has had no write that counts.
    pub fn continues(self, watched: Self, last_change: Version, now: WallMillis) -> bool {
        let seen = watched.version;
        if self.is_live != watched.is_live || watched.valid_until.is_some_and(|end| end < now) {
            false
        } else if seen == self.version || seen == last_change {
            true
        } else if self.is_live {
            // A version of an earlier term may be a write that the failover has lost.
            (last_change..self.version).contains(&seen) && seen.term == self.version.term
        } else {
            // A later primary may have an earlier clock, so both parts count.
            last_change.term <= seen.term && last_change.clock <= seen.clock
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: WallMillis = WallMillis(1_000);

    const fn at(term: u16, clock: u64) -> Version {
        Version { term, clock, origin: 0 }
    }

    #[test]
    fn a_value_continues_only_the_versions_of_its_span() {
        let live = |version| WatchedState::new(version, true);
        let continues = |seen| live(at(2, 30)).continues(live(seen), at(1, 10), NOW);
        assert_eq!([at(1, 10), at(2, 20), at(2, 30)].map(continues), [true; 3]);
        assert_eq!([at(1, 9), at(1, 11), at(2, 31)].map(continues), [false; 3]);
    }

    #[test]
    fn a_missing_key_has_changed_after_a_later_term_or_a_later_clock() {
        let watched = WatchedState::new(at(2, 20), false);
        let continues = |last_change| WatchedState::default().continues(watched, last_change, NOW);
        assert_eq!([at(2, 19), at(1, 21), at(3, 19)].map(continues), [true, false, false]);
    }
}
