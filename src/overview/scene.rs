//! What a node sees of its cluster at a moment: the input of the overview.

use std::time::Duration;

use crate::types::{FigureId, Figures, LevelReport, MemberState, NodeId, Phase, WallMillis};

/// Everything that the overview is made from.
#[derive(Clone, Debug, Default)]
pub struct Scene {
    /// The time of day.
    pub now: WallMillis,
    /// The cluster's name.
    pub cluster: String,
    /// Copies that each slot is to have.
    pub replicas: u8,
    /// How long a dead member keeps its place.
    pub ring_grace: Duration,
    /// What a node that is in no cluster waits for; `None` if it is in one.
    pub waiting_for: Option<String>,
    /// The cluster level.
    pub level: LevelReport,
    /// All members that are not forgotten, by name.
    pub members: Vec<Member>,
    /// How many slots lack what.
    pub slots: SlotsShort,
    /// The snapshot files of the node that looks.
    pub snapshots: SnapshotState,
}

/// What needs attention about a node's snapshot files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapshotState {
    /// Former members that must be back before an outdated snapshot is used.
    pub awaited_members: usize,
    /// Files that were not loaded whole.
    pub unused: usize,
    /// Whether these files keep the node from writing a snapshot.
    pub is_blocked: bool,
}

/// How many slots have fewer copies in sync than they should, on nodes that answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SlotsShort {
    /// Slots without a primary. There are some for a moment whenever one dies.
    pub unserved: u32,
    /// Slots without any copy.
    pub gone: u32,
    /// Slots with one copy, where there should be more.
    pub single: u32,
    /// Slots with fewer copies than they should have, those above included.
    pub short: u32,
}

/// A member, as far as the overview cares.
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
    /// What membership says of it.
    pub state: MemberState,
    /// Since when.
    pub since: WallMillis,
    /// Since when it has not answered; the observer fills it in.
    pub silent_since: Option<WallMillis>,
    /// Whether all copies have been made anew since it died; the observer fills it in.
    pub is_mended: bool,
    /// Where it is in its life.
    pub phase: Phase,
    /// Whether it has a place on the ring.
    pub is_placed: bool,
    /// Whether it is fenced.
    pub is_fenced: bool,
    /// Whether it answered the last call.
    pub answers: bool,
    /// The id of its placement; `None` if it has not told it.
    pub placement: Option<u64>,
    /// The address of its own status page, where others can reach it.
    pub page: Option<String>,
    /// Whether it is the node that looks.
    pub is_self: bool,
    /// What it has of the slots.
    pub share: Share,
    /// What it told last.
    pub figures: Option<Figures>,
}

impl Member {
    /// Returns an added figure that it told; 0 if it told none.
    pub fn figure(&self, id: FigureId) -> u64 {
        self.figures.as_ref().and_then(|figures| figures.get(id)).unwrap_or(0)
    }

    /// Whether it is alive and answers.
    pub fn is_well(&self) -> bool {
        self.state == MemberState::Alive && self.answers
    }

    /// Whether it is dead, and not merely gone as it said that it would be.
    pub fn is_dead(&self) -> bool {
        self.state == MemberState::Dead && self.phase != Phase::Paused
    }

    /// Whether it is dead, and what it had is not whole again: `is_mended` is for the observer.
    pub fn is_missed(&self) -> bool {
        self.is_dead() && !self.is_mended
    }

    /// Whether it does not answer, and nobody knows yet whether it is dead.
    pub fn is_suspect(&self) -> bool {
        let is_doubted =
            self.state == MemberState::Suspect || self.state == MemberState::Alive && !self.answers;
        is_doubted && self.phase != Phase::Paused
    }
}

/// What a member has of the slots, in numbers of slots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Share {
    /// Those of which it is the primary.
    pub serves: u32,
    /// Those of them of which no other node that answers has a copy in sync.
    pub only: u32,
    /// Copies in sync of slots that others serve.
    pub copies: u32,
    /// Copies that it is to get.
    pub awaits: u32,
    /// What the placement assigns to a member that does not answer.
    pub missing: u32,
}
