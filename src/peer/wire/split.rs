//! The messages with which the sides of a network split settle which of them counts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::types::{Db, NodeId, Slot, WallMillis};
use serde::{Deserialize, Serialize};

/// The consequence of an exclusion for the excluded member. Each includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Severity {
    /// Others have continued without it, so it fences itself.
    Bypassed,
    /// These were a majority. Its copies are replaced if it has served provisionally.
    Outvoted,
    /// That majority has taken it off the ring. Its copies are replaced in any case.
    Removed,
    /// It was forgotten or replaced, and keeps nothing.
    Forgotten,
}

/// The news that the receiver was excluded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExclusionNotice {
    /// The time since the sender last recorded the exclusion.
    pub age: Duration,
    /// The time since it first did.
    pub duration: Duration,
    /// The consequence.
    pub severity: Severity,
    /// The members that may have acknowledged writes without the receiver.
    pub by: BTreeSet<NodeId>,
}

/// The purpose of an [`ExclusionNotice`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoticeKind {
    /// The sender's side has continued without the receiver.
    Exclusion,
    /// The answer to such a notice: its receiver has had a majority all along.
    Rebuttal,
}

impl ExclusionNotice {
    /// The encoding of a rebuttal: its age exceeds its duration by this, which no exclusion's can.
    const REBUTTAL_EXCESS: Duration = Duration::from_hours(24);

    /// Creates the rebuttal by `by` of an exclusion that has lasted for `duration`.
    pub fn rebuttal(duration: Duration, by: BTreeSet<NodeId>) -> Self {
        let age = duration.saturating_add(Self::REBUTTAL_EXCESS);
        Self { age, duration, severity: Severity::Removed, by }
    }

    /// Decodes the purpose of the notice.
    pub fn kind(&self) -> NoticeKind {
        if self.age >= self.duration.saturating_add(Self::REBUTTAL_EXCESS) {
            NoticeKind::Rebuttal
        } else {
            NoticeKind::Exclusion
        }
    }
}

/// An unconditional write that a node acknowledged without a majority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CarriedWrite {
    /// A key was set or deleted.
    Key(CarriedKey),
    /// A slot was flushed.
    Flush(CarriedFlush),
}

/// A flush of one slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CarriedFlush {
    /// The slot.
    pub slot: Slot,
    /// The database; `None` for all.
    pub db: Option<Db>,
    /// The clock at which the split began. Keys that have changed later stay.
    pub split_clock: u64,
}

/// The last state of a key that was set or deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CarriedKey {
    /// The key's database.
    pub db: Db,
    /// The key's name.
    pub name: Bytes,
    /// The clock at which the split began. A later change of the key wins.
    pub split_clock: u64,
    /// The string to store; `None` deletes the key.
    pub value: Option<Bytes>,
    /// The string's expiry.
    pub expires_at: Option<WallMillis>,
}

/// A primary's answer to a [`CarriedWrite`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CarryOutcome {
    /// The key is as the write left it.
    Applied,
    /// The key has changed since the split, or was deleted because the string does not fit.
    Dropped,
    /// The write must be sent again.
    Retry,
}

/// The state of a voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Voter {
    /// It counts towards a majority.
    Counted,
    /// It has stopped in order, and is still on the ring.
    Stopped,
    /// It is silent, and does not count until it answers again.
    Discounted,
}

/// The way in which a side has become a majority without a voter that may be in another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Rival {
    /// New nodes have joined the side, or it has restarted. It yields to that other majority.
    Outnumbered,
    /// The voter was forgotten or replaced, or has been absent for a day. The two sides merge.
    GivenUp,
}

/// The voters as the sender knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoterReport {
    /// A number that grows whenever a majority reduces the set.
    pub revision: u64,
    /// A hash of the revision and of the voters that count.
    pub digest: u64,
    /// Whether all voters of a majority are known to have had this digest.
    pub is_agreed: bool,
    /// The voters other than the live members on the ring.
    pub absent: BTreeMap<NodeId, Voter>,
    /// The absent nodes that may be a majority too.
    pub rivals: BTreeMap<NodeId, Rival>,
}

/// The record that slots have started without the copies of an absent member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resumption {
    /// The hybrid clock at which the last of them started.
    pub at: u64,
    /// The clock up to which they have everything that a snapshot has; 0 if one started empty.
    pub complete_until: u64,
    /// Whether they started without a majority, so that the end of a split may still fill them.
    pub is_provisional: bool,
}

impl From<GapBounds> for Resumption {
    fn from(GapBounds { complete_until, resumed_at }: GapBounds) -> Self {
        Self { at: resumed_at, complete_until, is_provisional: false }
    }
}

/// A [`Resumption`] in the form that release 0.5.0 has stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GapBounds {
    /// The clock of the snapshot from which the slot started; 0 if it started empty.
    pub complete_until: u64,
    /// The clock at which it started.
    pub resumed_at: u64,
}

/// The part of a node's answer in a round that concerns absent nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumReport {
    /// The voters.
    pub voters: VoterReport,
    /// The members without whose copies slots have started, until they are back.
    pub late_members: BTreeMap<NodeId, Resumption>,
}
