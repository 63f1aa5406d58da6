//! The input of the overview: what one node knows about its cluster at one moment.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use chickadee_base::types::{
    LevelReport, MemberState, NodeId, NodeStats, Phase, StatId, WallMillis,
};

use super::words::all_names;

/// The input of the overview.
#[derive(Clone, Debug, Default)]
pub struct HealthInput {
    /// The wall-clock time.
    pub now: WallMillis,
    /// The cluster's name.
    pub cluster: String,
    /// The configured number of copies of each slot.
    pub replicas: u8,
    /// How long a dead member keeps its position on the ring.
    pub ring_grace: Duration,
    /// The reason why the node is not in a cluster yet; `None` if it is in one.
    pub waiting_for: Option<String>,
    /// The cluster level.
    pub level: LevelReport,
    /// All known members, sorted by name.
    pub members: Vec<Member>,
    /// The numbers of slots that lack a primary or copies.
    pub slots: SlotsShort,
    /// The zones that hold all copies of some slots although there are other zones, each with the
    /// number of those slots.
    pub exposed_zones: Vec<(String, u32)>,
    /// The snapshot files of the observing node.
    pub snapshots: SnapshotState,
    /// The voters with their names, the senior one first. A node without a roster has none.
    pub voters: Vec<(NodeId, String)>,
    /// The nodes for which the writes of some slot wait.
    pub holders: BTreeSet<NodeId>,
    /// Whether `cluster.minority` is `serve` on the observing node.
    pub serves_minority: bool,
    /// The minority that the observing node is in; `None` if it has a quorum.
    pub minority: Option<Minority>,
    /// The names of the absent members for which a restarted cluster waits.
    pub awaited: Vec<String>,
    /// The rest of that wait.
    pub wait_left: Duration,
    /// The reasons why the observing node is not ready.
    pub not_ready: Vec<String>,
    /// The lack of memory for which absent members keep their places.
    pub room_shortage: Option<RoomShortage>,
}

impl HealthInput {
    /// Returns how long a member that is dead now keeps its place.
    pub(super) fn place_kept_for(&self) -> Duration {
        self.room_shortage.as_ref().map_or(self.ring_grace, |it| it.wait.max(self.ring_grace))
    }
}

/// Absent members whose copies do not fit into the other nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoomShortage {
    /// The absent members.
    pub absent: BTreeSet<NodeId>,
    /// The nodes that lack the memory.
    pub short: BTreeSet<NodeId>,
    /// How long the absent members keep their places.
    pub wait: Duration,
}

/// The state of a node that has no quorum.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Minority {
    /// The number of voters that answer, including the node itself.
    pub seen: usize,
    /// The names of the voters that do not answer.
    pub silent: Vec<String>,
    /// Whether the node refuses commands because of this.
    pub is_refusing: bool,
}

impl Minority {
    /// Describes a node that does not refuse commands yet.
    pub const fn serving(seen: usize, silent: Vec<String>) -> Self {
        Self { seen, silent, is_refusing: false }
    }

    /// Returns the number of voters.
    pub const fn voters(&self) -> usize {
        self.seen + self.silent.len()
    }
}

impl fmt::Display for Minority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let silent = all_names(self.silent.iter().map(String::as_str));
        write!(f, "no quorum: sees {} of {} voters, but not {silent}", self.seen, self.voters())
    }
}

/// The problems of a node's snapshot files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapshotState {
    /// The number of snapshot files that were set aside, and may have the last copy of keys.
    pub unused: usize,
    /// Whether a file that could not be set aside keeps the node from writing a snapshot.
    pub is_blocked: bool,
}

/// The numbers of slots with too few in-sync copies on responsive nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SlotsShort {
    /// Slots without a primary. There are some for a moment whenever a node dies.
    pub unserved: u32,
    /// Slots without any in-sync copy on a responsive node.
    pub gone: u32,
    /// Slots with one copy, where there should be more.
    pub single: u32,
    /// Slots with fewer copies than they should have, including those in `gone` and `single`.
    pub short: u32,
}

/// The properties of a member that the overview needs.
#[derive(Clone, Debug)]
pub struct Member {
    /// Its id.
    pub node: NodeId,
    /// Its name.
    pub name: String,
    /// Its zone.
    pub zone: Option<String>,
    /// The version of its program.
    pub version: Option<String>,
    /// Its membership state.
    pub state: MemberState,
    /// When it entered that state.
    pub since: WallMillis,
    /// When it stopped answering. The overview sets this later, by comparing successive inputs.
    pub silent_since: Option<WallMillis>,
    /// Whether all the copies that it held have been replaced on other nodes since it died. Set
    /// like `silent_since`.
    pub is_mended: bool,
    /// Its lifecycle phase.
    pub phase: Phase,
    /// Whether it is on the ring.
    pub is_placed: bool,
    /// Whether its weight is 0, so that it is never on the ring.
    pub only_votes: bool,
    /// Whether it is fenced.
    pub is_fenced: bool,
    /// Whether it answered the last call.
    pub answers: bool,
    /// The id of the placement in its view; `None` if it has not reported one.
    pub placement: Option<u64>,
    /// The address of its status page, if other hosts can reach it.
    pub page: Option<String>,
    /// Whether it is the observing node.
    pub is_self: bool,
    /// Its share of the slots.
    pub share: Share,
    /// The stats that it reported last.
    pub figures: Option<NodeStats>,
}

impl Member {
    /// Returns an optional stat that the member reported, or 0 if it did not.
    pub fn stat(&self, id: StatId) -> u64 {
        self.figures.as_ref().and_then(|stats| stats.get(id)).unwrap_or(0)
    }

    /// Returns whether the member is alive and answers.
    pub fn is_well(&self) -> bool {
        self.state == MemberState::Alive && self.answers
    }

    /// Returns whether the member is dead, as opposed to stopped for a restart.
    pub fn is_dead(&self) -> bool {
        self.state == MemberState::Dead && self.phase != Phase::Paused
    }

    /// Returns whether the member is dead and its copies have not all been replaced.
    pub fn is_missed(&self) -> bool {
        self.is_dead() && !self.is_mended
    }

    /// Returns whether the member does not answer but has not been declared dead.
    pub fn is_suspect(&self) -> bool {
        let is_doubted =
            self.state == MemberState::Suspect || self.state == MemberState::Alive && !self.answers;
        is_doubted && self.phase != Phase::Paused
    }
}

/// A member's share of the slots, in numbers of slots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Share {
    /// Slots of which it is the primary.
    pub serves: u32,
    /// Slots of which it is the primary, and of which no other responsive node has an in-sync copy.
    pub only: u32,
    /// In-sync copies that it holds as a replica.
    pub copies: u32,
    /// Copies that it has yet to receive.
    pub awaits: u32,
    /// If it does not answer, the slots that the placement assigns to it; otherwise 0.
    pub missing: u32,
}
