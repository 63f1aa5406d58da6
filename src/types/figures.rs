//! What a node tells the others of its work, with each of its slot reports.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Db, Trailer, WallMillis};

/// Seconds that a [`Span`] lasts.
pub const SPAN_SECONDS: u64 = 5;

/// What a node did in one span of time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// Which one, as [`Span::number_at`] counts them: the same for all nodes.
    pub number: u64,
    /// Commands of its clients.
    pub commands: u64,
    /// Reads that found a live value.
    pub hits: u64,
    /// Reads that found none.
    pub misses: u64,
    /// Commands that failed through no fault of the client.
    pub failures: u64,
    /// Entries evicted to make room.
    pub evicted: u64,
    /// Microseconds within which 99 of 100 commands were answered; 0 if there were none.
    pub p99_micros: u64,
}

impl Span {
    /// The number of the span that contains a time of day.
    pub const fn number_at(now: WallMillis) -> u64 {
        now.0 / (SPAN_SECONDS * 1_000)
    }

    /// Adds what another node did in the same span. The slower of both counts.
    pub fn add(&mut self, other: &Self) {
        let add = |sum: &mut u64, more: u64| *sum = sum.saturating_add(more);
        add(&mut self.commands, other.commands);
        add(&mut self.hits, other.hits);
        add(&mut self.misses, other.misses);
        add(&mut self.failures, other.failures);
        add(&mut self.evicted, other.evicted);
        self.p99_micros = self.p99_micros.max(other.p99_micros);
    }
}

/// How a node is, and what it did last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Figures {
    /// Bytes charged to the memory budget.
    pub used_bytes: u64,
    /// The budget.
    pub limit_bytes: u64,
    /// Whether it has nothing to evict, and so refuses writes when the budget is used up.
    pub refuses: bool,
    /// Keys in memory, copies of others included.
    pub keys: u64,
    /// Clients connected.
    pub clients: u32,
    /// Slots without a primary that it took over since its start.
    pub taken_over: u64,
    /// Slots that began empty there since its start, because no copy was left.
    pub lost: u64,
    /// Keys of each database in the slots that it serves, and how many of them expire.
    pub databases: Vec<(Db, u64, u64)>,
    /// The last span that is over.
    pub last: Span,
    /// Figures that releases after the first one add. This ends a slot report, so nodes skip what
    /// they do not know.
    pub more: Trailer<BTreeMap<FigureId, u64>>,
}

/// The number of a figure in [`Figures::more`]. A number is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FigureId(u16);

impl FigureId {
    /// Seconds since the node's start.
    pub const UPTIME_SECONDS: Self = Self(1);
    /// The id of the last placement under which the node had no memory for custody.
    pub const CUSTODY_DECLINED: Self = Self(2);
    /// Keys without an expiry that the node has evicted since it last evicted none for ten minutes.
    pub const PERSISTENT_EVICTIONS: Self = Self(3);
    /// Snapshots that failed since the last one that was written.
    pub const FAILED_SNAPSHOTS: Self = Self(4);
    /// Writes of the node file that failed since the last one that succeeded.
    pub const FAILED_NODE_FILES: Self = Self(5);
    /// Bytes that the disk lacks for a restart.
    pub const DISK_SHORTFALL: Self = Self(6);
}

impl Figures {
    /// Returns an added figure; `None` if the node's release does not send it.
    pub fn get(&self, id: FigureId) -> Option<u64> {
        self.more.0.as_ref()?.get(&id).copied()
    }

    /// Sets an added figure.
    pub fn set(&mut self, id: FigureId, value: u64) {
        self.more.0.get_or_insert_default().insert(id, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn added_figures_follow_the_released_bytes_and_unknown_ones_do_no_harm() {
        let mut figures = Figures { keys: 7, ..Figures::default() };
        let released = postcard::to_stdvec(&figures).unwrap();
        let read: Figures = postcard::from_bytes(&released).unwrap();
        assert_eq!((read.keys, read.get(FigureId::UPTIME_SECONDS)), (7, None));

        figures.set(FigureId::UPTIME_SECONDS, 90);
        figures.set(FigureId(300), 5);
        let bytes = postcard::to_stdvec(&figures).unwrap();
        assert_eq!(bytes, [&released[..], b"\xe1\x02\x01\x5a\xac\x02\x05"].concat());
        let read: Figures = postcard::from_bytes(&bytes).unwrap();
        assert_eq!((read.keys, read.get(FigureId::UPTIME_SECONDS)), (7, Some(90)));
    }
}
