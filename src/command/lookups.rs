//! The hits and misses of reads, as the executing node reports them to the client's connection.
//!
//! On request they follow the reply as a *trailer*, so that a read stays on the fast path of
//! replies without details. A reply ends with a line feed, and a trailer does not.

use serde::{Deserialize, Serialize};

use crate::command::keyspace::Keyspace;
use crate::command::table::Id;
use crate::command::table::parse::keys;
use crate::command::table::spec::{CommandSpec, Flags, Runs};

/// The trailer for a single miss.
const MISS: u8 = 0;
/// The trailer for a single hit.
const HIT: u8 = 1;
/// The end of any other trailer, after the two numbers.
const COUNTS: u8 = 2;

/// The numbers of keys that reads have found, and not found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lookups {
    pub(crate) hits: u64,
    pub(crate) misses: u64,
}

/// Returns whether each key of a command counts as a hit or a miss.
#[inline]
pub(crate) const fn is_counted(row: &CommandSpec) -> bool {
    let reads = row.flags.has(Flags::READONLY) && !row.flags.has(Flags::BLOCKING)
        || matches!(row.id, Id::GetEx | Id::GetDel | Id::GetSet);
    reads && matches!(row.runs, Runs::Slot | Runs::FanOut(_))
}

impl Lookups {
    /// Counts the keys of a command that is about to run.
    pub(crate) fn add_keys(
        &mut self,
        row: &CommandSpec,
        args: &[&[u8]],
        keyspace: &mut impl Keyspace,
    ) {
        if is_counted(row) {
            for name in keys(row, args) {
                let is_hit = keyspace.peek(name).is_some();
                self.hits += u64::from(is_hit);
                self.misses += u64::from(!is_hit);
            }
        }
    }

    /// Appends the trailer to a reply, unless nothing was counted.
    pub(crate) fn put_trailer(self, reply: &mut Vec<u8>) {
        let trailer: &[u8] = match (self.hits, self.misses) {
            (0, 0) => &[],
            (0, 1) => &[MISS],
            (1, 0) => &[HIT],
            (hits, misses) => &[&hits.to_le_bytes()[..], &misses.to_le_bytes(), &[COUNTS]].concat(),
        };
        // The buffer of a large reply must not double for a few bytes.
        reply.reserve_exact(trailer.len());
        reply.extend_from_slice(trailer);
    }

    /// Adds the counts of a reply's trailer, if it has one. Returns the length without it.
    #[inline]
    pub(crate) fn add_trailer(&mut self, reply: &[u8]) -> usize {
        let (rest, hits, misses) = match reply {
            [rest @ .., MISS] => (rest, 0, 1),
            [rest @ .., HIT] => (rest, 1, 0),
            [rest @ .., COUNTS]
                if let Some((rest, misses)) = rest.split_last_chunk()
                    && let Some((rest, hits)) = rest.split_last_chunk() =>
            {
                (rest, u64::from_le_bytes(*hits), u64::from_le_bytes(*misses))
            }
            _ => return reply.len(),
        };
        self.hits = self.hits.saturating_add(hits);
        self.misses = self.misses.saturating_add(misses);
        rest.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trailer_carries_its_counts_and_leaves_the_reply() {
        for (hits, misses) in [(0, 0), (0, 1), (1, 0), (10, 70_000)] {
            let mut reply = b":0\r\n".to_vec();
            Lookups { hits, misses }.put_trailer(&mut reply);
            let mut found = Lookups::default();
            assert_eq!(found.add_trailer(&reply), 4);
            assert_eq!(found, Lookups { hits, misses });
        }
    }
}
