//! The member table: a copy of foca's members. It adds whether a member has left, whether it was
//! removed from the ring, and when its state last changed.

use std::collections::BTreeMap;

use chickadee_base::types::{Identity, Instant, MemberState, NodeId, Phase};
use foca::State;

/// A member other than this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its gossiped identity.
    pub identity: Identity,
    /// SWIM's counter that only the member itself raises.
    pub incarnation: u16,
    /// Its state: alive, suspect, dead or left.
    pub state: MemberState,
    /// The time at which it entered this state, on this node's clock.
    pub since: Instant,
    /// Whether this generation was removed from the ring.
    pub removed: bool,
}

impl Member {
    /// Returns whether it has died at a known address, where it may still run. The address of a
    /// placeholder is asked only as a seed, with the check of the cluster id.
    pub(crate) fn may_be_cut_off(&self) -> bool {
        self.state == MemberState::Dead && !self.identity.is_placeholder()
    }

    /// Returns whether it is alive, and has announced no restart.
    pub(crate) fn is_steady(&self) -> bool {
        self.state == MemberState::Alive && self.identity.phase != Phase::Paused
    }

    /// Returns whether it is dead or has left.
    pub(crate) const fn is_gone(&self) -> bool {
        matches!(self.state, MemberState::Dead | MemberState::Left)
    }
}

/// A change of one member, found by comparing foca's list with this table.
#[derive(Clone, Copy, Debug)]
pub(super) struct Change {
    pub(super) node: NodeId,
    /// The previous state; `None` for a member that was not known.
    pub(super) before: Option<MemberState>,
    /// Whether it was gone and is alive or suspect again, without a change of generation.
    pub(super) revived: bool,
}

/// Converts foca's state. *Down* means *left* for a member that announced its leave, and *dead*
/// otherwise.
pub(super) const fn state_of(member: &foca::Member<Identity>) -> MemberState {
    match (member.state(), member.id().phase) {
        (State::Alive, _) => MemberState::Alive,
        (State::Suspect, _) => MemberState::Suspect,
        (State::Down, Phase::Leaving) => MemberState::Left,
        (State::Down, Phase::Joining | Phase::Returning | Phase::Active | Phase::Paused) => {
            MemberState::Dead
        }
    }
}

/// All members but this node, by node id.
#[derive(Debug, Default)]
pub(super) struct Table {
    members: BTreeMap<NodeId, Member>,
}

impl Table {
    /// Adopts one of foca's members. Returns the change, if any.
    pub(super) fn adopt(
        &mut self,
        now: Instant,
        theirs: &foca::Member<Identity>,
    ) -> Option<Change> {
        let node = theirs.id().node;
        let state = state_of(theirs);
        let Some(ours) = self.members.get_mut(&node) else {
            let member = Member {
                identity: theirs.id().clone(),
                incarnation: theirs.incarnation(),
                state,
                since: now,
                removed: false,
            };
            self.members.insert(node, member);
            return Some(Change { node, before: None, revived: false });
        };
        ours.incarnation = theirs.incarnation();
        if ours.state == state && &ours.identity == theirs.id() {
            return None;
        }
        let before = ours.state;
        let was_gone = ours.is_gone();
        let same_generation = ours.identity.generation == theirs.id().generation;
        if !same_generation {
            ours.removed = false;
        }
        if before != state {
            ours.since = now;
        }
        ours.state = state;
        ours.identity = theirs.id().clone();
        let revived = same_generation && was_gone && !ours.is_gone();
        Some(Change { node, before: Some(before), revived })
    }

    /// Returns a member.
    pub(super) fn get(&self, node: NodeId) -> Option<&Member> {
        self.members.get(&node)
    }

    /// Marks a member as removed from the ring. Returns whether that is new.
    pub(super) fn set_removed(&mut self, node: NodeId) -> bool {
        self.members
            .get_mut(&node)
            .is_some_and(|member| !std::mem::replace(&mut member.removed, true))
    }

    /// Forgets a member.
    pub(super) fn remove(&mut self, node: NodeId) {
        self.members.remove(&node);
    }

    /// Iterates over all members, by node id.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }
}
