//! The messages for reads at replicas: their leases, and the reports of the reads to the primary.

use std::time::Duration;

use chickadee_base::types::{Db, Slot, SlotSet, WallMillis};
use serde::{Deserialize, Serialize};

/// A replica's request for a read lease on all slots that it shares with the receiver.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseRequest {
    /// The fingerprint of the slots of the last lease.
    pub known: u64,
    /// The slots that the replica cannot read until they are repaired.
    pub damaged: SlotSet,
}

/// A primary's permission to read, for a fixed time from the request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadLease {
    /// The slots; `None` if they are those that the replica knows.
    pub slots: Option<SlotSet>,
    /// The primary's time, by which keys expire.
    pub wall: WallMillis,
    /// The highest key fingerprint that the primary's model of the hit ratio tracks.
    pub tracked_up_to: u32,
    /// Whether the primary may evict soon, and so needs to know of every hit.
    pub wants_all_hits: bool,
    /// The duration of the lease. It ends within the primary's own lease from a quorum.
    pub duration: Duration,
}

/// A read that a replica has served.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedRead {
    /// The key's slot.
    pub slot: Slot,
    /// The key's hash.
    pub hash: u64,
    /// Whether the read counts as a use of the entry.
    pub is_use: bool,
    /// The details for usage reports, if the read was sampled.
    pub sample: Option<Box<ReadSample>>,
}

/// The details of a sampled read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadSample {
    /// The key's database.
    pub db: Db,
    /// The start of the key's name.
    pub name: Vec<u8>,
    /// Whether the key had a value.
    pub is_hit: bool,
    /// The number of reads that the sample stands for.
    pub weight: u32,
    /// The key's share of the bytes of the request and the reply.
    pub bytes: u32,
}
