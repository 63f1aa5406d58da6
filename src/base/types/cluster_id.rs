//! The identity of a cluster, which tells apart clusters with the same name and secret.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::ClusterFacts;

/// The id of a cluster, written as 16 hex digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClusterId(pub u64);

impl ClusterId {
    /// Derives the id of a cluster that has none yet. The origin of the facts comes from a random
    /// node id, and all members share it. So they derive the same id even during a network split.
    pub fn derive(facts: &ClusterFacts) -> Self {
        Self(xxh3_64_with_seed(&facts.origin.to_le_bytes(), facts.revision))
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for ClusterId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        u64::from_str_radix(text, 16).map(Self)
    }
}
