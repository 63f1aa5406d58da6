//! The JSON of `/v1/usage` and `/v1/hotkeys`. All stats are estimates from samples, and count
//! each key once, at its primary.

use serde::{Deserialize, Serialize};

/// The name of the row that sums all keys without a row of their own.
pub(crate) const OTHER: &str = "other";
/// The highest `depth` of `/v1/usage`.
pub const DEPTH_MAX: u8 = chickadee_usage::DEPTH_MAX;
/// The highest `count` of `/v1/hotkeys`.
pub const COUNT_MAX: u8 = 100;
/// The default `count` of `/v1/hotkeys`.
pub const COUNT_DEFAULT: u8 = 10;

/// The nodes and the time that an answer covers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Coverage {
    /// The time that the rates cover.
    pub(crate) window_seconds: f64,
    /// The names of the nodes whose stats are included.
    pub nodes: Vec<String>,
    /// The names of the live members that did not answer.
    pub missing_nodes: Vec<String>,
}

/// The usage of the cluster by key prefix.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Usage {
    /// The maximum number of parts in a prefix. Separators such as `:` divide a key into parts. A
    /// part that is only an id, like the `7` of `user:7`, is not counted.
    pub depth: u8,
    /// The nodes and the time.
    #[serde(flatten)]
    pub coverage: Coverage,
    /// The prefixes by descending bytes, followed by the row [`OTHER`] unless it is empty.
    pub prefixes: Vec<PrefixUsage>,
    /// The hit ratio at other memory limits; `None` while there are too few reads.
    pub hit_ratio_curve: Option<HitRatioCurve>,
}

/// The usage of one prefix.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PrefixUsage {
    /// The prefix, with `*` in place of ids.
    pub prefix: String,
    /// The live keys.
    pub keys: u64,
    /// The memory of one copy of these keys and their values.
    pub bytes: u64,
    /// The keys that have no expiry.
    pub keys_without_expiry: u64,
    /// The reads a second.
    pub reads_per_second: f64,
    /// The share of the reads that found their key; `None` without reads.
    pub hit_ratio: Option<f64>,
    /// The evictions a second.
    pub evictions_per_second: f64,
}

/// The hit ratio of the last minutes, and estimates of it for other memory limits.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HitRatioCurve {
    /// The estimates for half and twice the memory, in words.
    pub summary: String,
    /// The points of the curve, by ascending memory.
    pub points: Vec<CurvePoint>,
}

/// The hit ratio at one memory limit.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CurvePoint {
    /// The assumed memory limit, as a multiple of the actual one.
    pub(crate) memory_factor: f64,
    /// The assumed memory limit, summed over the nodes.
    pub limit_bytes: u64,
    /// The hit ratio.
    pub hit_ratio: f64,
}

/// The hottest keys and the largest values of the cluster. Names have their control characters and
/// invalid bytes escaped.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HotKeys {
    /// The nodes and the time.
    #[serde(flatten)]
    pub coverage: Coverage,
    /// The keys with the most operations, hottest first.
    pub keys: Vec<HotKey>,
    /// The keys with the most bytes in requests and replies.
    pub keys_by_bytes: Vec<HotKey>,
    /// The hash tags with the most operations.
    pub hash_tags: Vec<HotTag>,
    /// The largest values.
    pub largest: Vec<LargeValue>,
}

/// The load on a key or a hash tag.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Load {
    /// The name of the node that ran the operations.
    pub node: String,
    /// The slot.
    pub slot: u16,
    /// The operations a second.
    pub ops_per_second: f64,
    /// The bytes a second in requests and replies.
    pub bytes_per_second: f64,
}

/// A hot key.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HotKey {
    /// Its name.
    pub key: String,
    /// Its database.
    pub db: u8,
    /// Its load.
    #[serde(flatten)]
    pub load: Load,
}

/// A hot hash tag.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HotTag {
    /// The tag, without its braces.
    pub tag: String,
    /// The load on all its keys.
    #[serde(flatten)]
    pub load: Load,
}

/// A large value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LargeValue {
    /// The name of its key.
    pub key: String,
    /// The database of its key.
    pub db: u8,
    /// The name of its primary.
    pub node: String,
    /// Its memory.
    pub bytes: u64,
}

/// The metrics of a prefix in `admin.metric_prefixes`, for the primary slots of one node.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct PrefixMetrics {
    /// The prefix.
    pub prefix: String,
    /// The live keys.
    pub keys: f64,
    /// Their memory.
    pub bytes: f64,
    /// The keys that have no expiry.
    pub keys_without_expiry: f64,
    /// The reads that found their key, since the node started.
    pub hits: f64,
    /// The reads that did not find their key, since the node started.
    pub misses: f64,
    /// The evictions since the node started.
    pub evictions: f64,
}
