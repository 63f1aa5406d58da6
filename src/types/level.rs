//! The cluster level as one node sees it.
//!
//! The level is the version of the peer protocol and of the files that all members use. A release
//! supports a range of levels. The level of a cluster only rises.

use super::WallMillis;

/// The level of the first release.
pub const FIRST_LEVEL: u16 = 1;

/// A part of the protocol that a node may use only from some cluster level on. The level of a
/// command follows from its number in the command table instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Feature {
    /// Transactions over several slots, with their key locks, ledgers and tickets.
    Transactions,
    /// The writer's tag, or a request for a script's trace, along with an operation.
    Annotations,
    /// Scripts of users with limited rights.
    RestrictedScripts,
    /// Bundles that hold commands which can fan out, such as `DEL` and `MGET`.
    BundledFanOut,
    /// Compressed messages.
    Compression,
    /// Custodians for the last copy of a slot.
    Custody,
    /// Alarms from all members, which quiet rounds rely on.
    QuietRounds,
    /// The registry of settings and function libraries.
    Registry,
    /// Requests for another node's snapshot.
    SnapshotRequests,
    /// Requests for another node's usage.
    UsageRequests,
    /// Summaries of subscriptions.
    Summaries,
    /// Requests of a replica that its primary evict entries.
    Nominations,
    /// The transfer of use counts with a handover.
    UseCounts,
    /// Key events that continue through a handover, name the writer of a script, and report the
    /// expiry of hash fields.
    ContinuousEvents,
    /// Requests about the clients of another node.
    ClientRequests,
    /// Waits for a value of any type.
    AbsenceWatches,
    /// `DUMP` payloads in the format of Redis.
    RedisDumps,
    /// Answers to Sentinel clients.
    Sentinel,
    /// Operations and replies with typed fields for their context and details.
    TypedOperations,
    /// Heartbeats, roll calls and relays: calls wait for a busy peer, and avoid a broken link.
    LivenessChecks,
    /// Ids and receipts of writes, and inquiries about them.
    Receipts,
    /// `PUBLISH` as a step of an `EXEC`, and requests for the number of its receivers.
    MessagesInPrograms,
    /// Longer leases at a node with locks in many slots, which need fewer renewals.
    GrowingLeases,
    /// Contending transactions of several coordinators run at one node.
    Forwarding,
    /// A replica stores a ledger only after the large values that its intents change.
    LedgerAfterParts,
    /// Deletions of missing keys in a transaction, without an intent.
    EarlyTombstones,
    /// Requests of a transaction for chunks of a large string.
    StringChunks,
    /// Watches of missing keys record their time, and lock grants report the last changes of keys.
    WatchHistory,
    /// Cluster ids, and the refusal of nodes that have another one.
    ClusterIds,
    /// A bound on the memory that scripts take beyond the limit.
    Overdraft,
    /// Reads at replicas, under leases.
    ReadLeases,
    /// Shared knowledge of what clients were told: Sentinel masters and slot maps.
    ClientDirections,
    /// A majority excludes silent members, and wins over the copies of a minority.
    Exclusions,
    /// Notices about a command that has crashed or hung a node.
    Quarantine,
    /// Requests of a transaction for chunks of the tables of a large collection.
    TableChunks,
    /// Operations that name a long script or library by its hash.
    ScriptsByHash,
    /// An index of a stream's pending entries by consumer.
    ConsumerIndex,
    /// The move of a value to another key of its slot, without the value.
    Renames,
    /// An index of the expiries of a large hash's fields.
    ExpiryIndex,
    /// Requests for the number of keys in all primary slots of a node.
    KeyCounts,
}

impl Feature {
    /// Returns the cluster level that adds the feature.
    pub(crate) const fn level(self) -> u16 {
        match self {
            Self::Transactions
            | Self::Annotations
            | Self::RestrictedScripts
            | Self::BundledFanOut
            | Self::Compression
            | Self::Custody
            | Self::QuietRounds
            | Self::Registry
            | Self::SnapshotRequests
            | Self::UsageRequests
            | Self::Summaries
            | Self::RedisDumps
            | Self::Sentinel => 2,
            Self::Nominations
            | Self::UseCounts
            | Self::ContinuousEvents
            | Self::ClientRequests
            | Self::AbsenceWatches
            | Self::ClientDirections
            | Self::TypedOperations
            | Self::LivenessChecks
            | Self::Receipts
            | Self::EarlyTombstones
            | Self::StringChunks
            | Self::WatchHistory
            | Self::ReadLeases
            | Self::GrowingLeases
            | Self::Forwarding
            | Self::MessagesInPrograms
            | Self::LedgerAfterParts => 3,
            Self::Exclusions
            | Self::Quarantine
            | Self::ClusterIds
            | Self::Overdraft
            | Self::TableChunks
            | Self::ScriptsByHash
            | Self::ConsumerIndex
            | Self::Renames
            | Self::ExpiryIndex
            | Self::KeyCounts => 4,
        }
    }

    /// Returns whether a cluster at `level` has the feature.
    pub(crate) const fn is_at(self, level: u16) -> bool {
        level >= self.level()
    }
}

/// The level of a cluster, and the progress of an upgrade.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LevelReport {
    /// The cluster's level; 0 at a node that has never been in a cluster.
    pub current: u16,
    /// The newest level that this node supports.
    pub supported: u16,
    /// Names of the members that are not known to support the next level. Empty unless
    /// [`Self::is_pending`].
    pub waiting_for: Vec<String>,
    /// The time at which this node will raise the level; `None` until all members support a higher
    /// one.
    pub raise_at: Option<WallMillis>,
    /// Names of the members that are not gone, and are known not to support the current level.
    pub unsupported_by: Vec<String>,
    /// The peer and the reason, if this node and that peer recently could not work together because
    /// their releases are incompatible.
    pub mismatch: Option<String>,
}

impl LevelReport {
    /// Returns whether this node supports a higher level than its cluster has.
    pub const fn is_pending(&self) -> bool {
        self.current != 0 && self.current < self.supported
    }
}
