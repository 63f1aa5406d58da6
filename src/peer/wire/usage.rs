//! The messages with which a node gathers the usage statistics and hot keys of the cluster.
//!
//! A node reports only on the slots of which it is the primary, so the reports can be added up.

use chickadee_base::types::{Db, Slot};
use serde::{Deserialize, Serialize};

/// A request for a node's usage statistics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UsageQuery {
    /// Asks for the usage by prefix.
    Prefixes {
        /// The maximum number of named parts in a prefix. Separators such as `:` divide a key's
        /// name into parts, and a part that is only an id does not count.
        depth: u8,
    },
    /// Asks for the hottest keys and the largest values.
    HotKeys {
        /// The length of each list.
        count: u8,
    },
}

/// The answer to a [`UsageQuery`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UsageReport {
    /// The usage by prefix.
    Prefixes(Box<PrefixReport>),
    /// The hottest keys and the largest values.
    HotKeys(Box<HotKeyReport>),
}

/// A node's usage by prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrefixReport {
    /// The time that the rates cover.
    pub window_millis: u64,
    /// The node's memory limit.
    pub limit_bytes: u64,
    /// The prefixes.
    pub table: PrefixTable,
    /// The misses that the node would have at other memory limits.
    pub curve: MissCurve,
}

/// The prefixes with the largest share of the keys, bytes, hits, misses or evictions, and the sum
/// of the others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrefixTable {
    /// The prefixes, by descending bytes.
    pub rows: Vec<PrefixRow>,
    /// The counts of all other keys.
    pub other: PrefixCounts,
}

/// The counts of one prefix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrefixRow {
    /// The prefix, in which the parts that are ids are replaced by a placeholder.
    pub prefix: String,
    /// A lower bound of the number of different names with this prefix.
    pub distinct_keys: u8,
    /// The counts.
    pub counts: PrefixCounts,
}

/// Estimates for a set of keys. Each is in thousandths (1,000 means 1), because the number of keys
/// or events that one sample represents need not be an integer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrefixCounts {
    /// The live keys.
    pub keys: u64,
    /// Their memory.
    pub bytes: u64,
    /// The keys that have no expiry.
    pub keys_without_expiry: u64,
    /// The reads that found their key. In a `PrefixReport`, this is a rate per second.
    pub hits: u64,
    /// The reads that did not find their key, in the same unit as `hits`.
    pub misses: u64,
    /// The evictions. In a `PrefixReport`, this is a rate per second.
    pub evictions: u64,
}

impl PrefixCounts {
    /// Adds the counts of other keys.
    pub const fn add(&mut self, other: &Self) {
        self.keys = self.keys.saturating_add(other.keys);
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.keys_without_expiry =
            self.keys_without_expiry.saturating_add(other.keys_without_expiry);
        self.hits = self.hits.saturating_add(other.hits);
        self.misses = self.misses.saturating_add(other.misses);
        self.evictions = self.evictions.saturating_add(other.evictions);
    }
}

/// The reads of the last minutes, and their estimated misses by memory limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissCurve {
    /// The reads.
    pub reads: u64,
    /// The reads on which the estimate rests.
    pub tracked_reads: u64,
    /// The misses at a quarter of the limit, at half of it, at the limit, and at twice the limit.
    pub misses: [u64; 4],
}

impl MissCurve {
    /// Adds the curve of another node.
    pub fn add(&mut self, other: &Self) {
        self.reads = self.reads.saturating_add(other.reads);
        self.tracked_reads = self.tracked_reads.saturating_add(other.tracked_reads);
        for (sum, misses) in self.misses.iter_mut().zip(other.misses) {
            *sum = sum.saturating_add(misses);
        }
    }
}

/// A node's hottest keys and largest values. Each list is in descending order, and long names are
/// cut.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HotKeyReport {
    /// The time that the rates cover.
    pub window_millis: u64,
    /// The keys with the most operations.
    pub by_operations: Vec<KeyLoad>,
    /// The keys with the most bytes in requests and replies.
    pub by_bytes: Vec<KeyLoad>,
    /// The hash tags with the most operations.
    pub tags: Vec<KeyLoad>,
    /// The largest values.
    pub largest: Vec<ValueSize>,
}

/// The load on a key or a hash tag.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyLoad {
    /// The name of the key, or the tag.
    pub name: Vec<u8>,
    /// The database of the key. It has no meaning for a tag.
    pub db: Db,
    /// The slot.
    pub slot: Slot,
    /// The operations a second, in thousandths.
    pub operations: u64,
    /// The bytes a second in requests and replies, in thousandths.
    pub bytes: u64,
}

/// The size of a value. Values are ordered by size.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ValueSize {
    /// Its memory, in bytes.
    pub bytes: u64,
    /// The database of its key.
    pub db: Db,
    /// The name of its key.
    pub name: Vec<u8>,
}
