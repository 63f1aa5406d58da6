//! The *roster*, the record that a quorum agrees on and stores, and the messages about it.
//!
//! It names the *voters*, and the *holders* of each slot: the nodes whose copies have missed no
//! acknowledged write, unless they know that they have. `cluster::failover::roster` has the rules
//! for changing it. The types of the record are a stored format.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chickadee_base::types::{NodeId, NodeName, Slot, SlotSet};
use serde::{Deserialize, Serialize};

/// The number of resets that a roster tells apart. Older ones are merged.
const RESETS_MAX: usize = 64;

/// The number of ancestors that a roster names.
const ANCESTORS_MAX: usize = 16;

/// The position of a roster in a *history*, which is a sequence of agreed rosters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RosterId {
    /// The random id of the history.
    pub history: u64,
    /// Grows by one with each change, also into a new history. It is 0 without a roster.
    pub number: u64,
}

impl RosterId {
    /// Returns whether this identifies a roster.
    pub const fn exists(self) -> bool {
        self.number > 0
    }

    /// Returns whether both rosters exist, and belong to different histories.
    pub const fn is_rival_of(self, other: Self) -> bool {
        self.exists() && other.exists() && self.history != other.history
    }

    /// Returns whether this roster follows `other`, which may not exist.
    pub const fn follows(self, other: Self) -> bool {
        self.number > other.number && !self.is_rival_of(other)
    }
}

/// A node that counts for the quorum.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Voter {
    /// Its id.
    pub node: NodeId,
    /// Its name, which outlasts its record in the member table.
    pub name: NodeName,
}

/// The age of a copy that is not current. A higher rank is a better copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Rank {
    /// The number of the last roster under which it was in sync; 0 if it predates the first.
    pub number: u64,
    /// The hybrid clock up to which it has the writes.
    pub clock: u64,
}

impl Rank {
    /// The rank of no copy, and of one from another history, which no slot may start from.
    pub const VOID: Self = Self { number: 0, clock: 0 };
}

/// Copies that are not current, in groups of equal rank.
pub type RankedCopies = Vec<(Rank, SlotSet)>;

/// The last start of some slots without a current copy.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Reset {
    /// The number of the roster that decided it.
    pub number: u64,
    /// The rank of the copy from which they started.
    pub source: Rank,
    /// The slots.
    pub slots: SlotSet,
}

/// How a history began.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Origin {
    /// The last rosters of the earlier histories, the parent first.
    pub ancestors: Vec<RosterId>,
    /// The nodes that were present. Only their copies continue from the parent.
    pub founders: BTreeSet<NodeId>,
    /// How many of these histories an operator has begun.
    pub operator_forms: u32,
}

/// The voters, and the holders of each slot. The default stands for no roster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Roster {
    /// Its history and number.
    pub id: RosterId,
    /// The beginning of its history.
    pub origin: Origin,
    /// The voters, the senior one first.
    pub voters: Vec<Voter>,
    /// The slots of each holder.
    pub holders: BTreeMap<NodeId, SlotSet>,
    /// The last reset of each slot, the oldest first.
    pub resets: Vec<Reset>,
    /// The slots whose next reset takes the best copy, even if that has missed writes.
    pub salvage: SlotSet,
    /// The slots whose next reset loses nothing, because it is their first start.
    pub unstarted: SlotSet,
}

/// One step of a change of the roster.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Amendment {
    /// Adds the most junior voter, in place of any other with its name.
    Admit(Voter),
    /// Removes voters, unless none would remain.
    Remove(BTreeSet<NodeId>),
    /// Makes a voter the most junior one.
    Demote(NodeId),
    /// Makes a node a holder, before it syncs.
    List {
        /// The node, whose copies are out of sync.
        node: NodeId,
        /// The slots.
        slots: SlotSet,
    },
    /// Removes holders, so that writes no longer wait for them.
    Strike {
        /// The holders.
        nodes: BTreeSet<NodeId>,
        /// The slots.
        slots: SlotSet,
    },
    /// Makes a node the only holder of slots that have no current copy.
    Reset {
        /// The node.
        node: NodeId,
        /// The rank of its copies.
        source: Rank,
        /// The slots.
        slots: SlotSet,
    },
    /// Adds to [`Roster::salvage`].
    Salvage(SlotSet),
}

/// The difference between a roster and the next one.
pub type Change = Vec<Amendment>;

/// Returns whether the selected nodes are more than half of `voters`, or half with the first one.
pub fn is_quorum(voters: impl Iterator<Item = NodeId>, counts: impl Fn(NodeId) -> bool) -> bool {
    is_quorum_without(voters, |_| false, counts)
}

/// Like [`is_quorum`], without the forgotten voters. No other inherits the rank of the senior one,
/// because half of the rest would then give up a node that only needs to be started.
pub fn is_quorum_without(
    voters: impl Iterator<Item = NodeId>,
    is_forgotten: impl Fn(NodeId) -> bool,
    counts: impl Fn(NodeId) -> bool,
) -> bool {
    let (mut counted, mut others) = (0_usize, 0_usize);
    for (index, node) in voters.enumerate().filter(|(_, node)| !is_forgotten(*node)) {
        let weight = if index == 0 { 3 } else { 2 };
        let side = if counts(node) { &mut counted } else { &mut others };
        *side = side.saturating_add(weight);
    }
    counted > others
}

/// Queries.
impl Roster {
    /// Iterates over the ids of the voters, the senior one first.
    pub fn voter_ids(&self) -> impl Iterator<Item = NodeId> + Clone {
        self.voters.iter().map(|voter| voter.node)
    }

    /// Returns whether a node is a voter.
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.voter_ids().any(|voter| voter == node)
    }

    /// Returns whether the selected nodes are a quorum.
    pub fn is_quorum(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        is_quorum(self.voter_ids(), counts)
    }

    /// Returns the voters and the holders.
    pub fn nodes(&self) -> BTreeSet<NodeId> {
        self.voter_ids().chain(self.holders.keys().copied()).collect()
    }

    /// Returns the slots of which a node is a holder.
    pub fn slots_of(&self, node: NodeId) -> Cow<'_, SlotSet> {
        self.holders.get(&node).map_or_else(Cow::default, Cow::Borrowed)
    }

    /// Returns whether a node is a holder of a slot.
    pub fn holds(&self, node: NodeId, slot: Slot) -> bool {
        self.holders.get(&node).is_some_and(|slots| slots.contains(slot))
    }

    /// Returns whether the copies that `node` has under the roster `own` continue under this one.
    pub fn continues(&self, own: RosterId, node: NodeId) -> bool {
        // A founder whose roster has gone on since the fork has returned to the parent.
        let is_parent = |it: &RosterId| it.history == own.history && it.number >= own.number;
        let is_child = self.origin.ancestors.first().is_some_and(is_parent);
        self.id.follows(own)
            || self.id.is_rival_of(own) && is_child && self.origin.founders.contains(&node)
    }
}

/// Changes.
impl Roster {
    /// Returns the next roster.
    #[must_use]
    pub fn amended(&self, change: &[Amendment]) -> Self {
        let mut next = self.clone();
        next.id.number = next.id.number.saturating_add(1);
        for amendment in change {
            next.apply(amendment);
        }
        next.holders.retain(|_, slots| !slots.is_empty());
        next
    }

    /// Returns the first roster of a new history, in which `founders` give up all other nodes.
    #[must_use]
    pub fn forked(&self, history: u64, founders: BTreeSet<NodeId>, voters: Vec<Voter>) -> Self {
        let nodes = self.nodes().difference(&founders).copied().collect();
        let mut next = self.amended(&[Amendment::Strike { nodes, slots: SlotSet::full() }]);
        next.id.history = history;
        next.voters = voters;
        next.origin.founders = founders;
        if self.id.exists() {
            next.origin.ancestors.insert(0, self.id);
            next.origin.ancestors.truncate(ANCESTORS_MAX);
        }
        next
    }

    fn apply(&mut self, amendment: &Amendment) {
        match amendment {
            Amendment::Admit(new) => {
                self.voters.retain(|voter| voter.node == new.node || voter.name != new.name);
                match self.voters.iter_mut().find(|voter| voter.node == new.node) {
                    Some(renamed) => renamed.clone_from(new),
                    None => self.voters.push(new.clone()),
                }
            }
            Amendment::Remove(nodes) => {
                if self.voter_ids().any(|voter| !nodes.contains(&voter)) {
                    self.voters.retain(|voter| !nodes.contains(&voter.node));
                }
            }
            Amendment::Demote(node) => self.voters.sort_by_key(|voter| voter.node == *node),
            Amendment::List { node, slots } => {
                self.holders.entry(*node).or_default().union_with(slots);
            }
            Amendment::Strike { nodes, slots } => {
                let struck = self.holders.iter_mut().filter(|(node, _)| nodes.contains(node));
                struck.for_each(|(_, held)| held.subtract(slots));
            }
            Amendment::Reset { node, source, slots } => self.reset(*node, *source, slots),
            Amendment::Salvage(slots) => self.salvage.union_with(slots),
        }
    }

    fn reset(&mut self, node: NodeId, source: Rank, slots: &SlotSet) {
        let earlier = self.resets.iter_mut().map(|reset| &mut reset.slots);
        let marks = [&mut self.salvage, &mut self.unstarted];
        for set in self.holders.values_mut().chain(earlier).chain(marks) {
            set.subtract(slots);
        }
        self.holders.entry(node).or_default().union_with(slots);
        self.resets.retain(|reset| !reset.slots.is_empty());
        match self.resets.last_mut() {
            Some(last) if (last.number, last.source) == (self.id.number, source) => {
                last.slots.union_with(slots);
            }
            _ => self.resets.push(Reset { number: self.id.number, source, slots: slots.clone() }),
        }
        if self.resets.len() > RESETS_MAX {
            // A later number and a lower rank can only set more files aside.
            let oldest = self.resets.remove(0);
            if let Some(next) = self.resets.first_mut() {
                next.source = next.source.min(oldest.source);
                next.slots.union_with(&oldest.slots);
            }
        }
    }
}

/// The number of an attempt to decide the next roster. No two proposers use the same one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ballot {
    /// Exceeds that of every ballot which the proposer knows.
    pub round: u64,
    /// The proposer.
    pub node: NodeId,
}

/// A request about the roster. `base` is the roster that a change applies to.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are those of Paxos")]
pub enum RosterRequest {
    /// Asks a voter to accept no lower ballot.
    Prepare { base: RosterId, ballot: Ballot },
    /// Asks a voter to accept a change.
    Accept { base: RosterId, ballot: Ballot, change: Change },
    /// Announces that a quorum has accepted a change.
    Decided { base: RosterId, change: Change },
    /// Brings a node up to date that has missed a decision.
    Install(Arc<Roster>),
    /// Asks for the responder's roster.
    Fetch,
    /// Asks the responder to propose a change. It is answered when the attempt has ended.
    Propose { base: RosterId, change: Change },
}

/// The answer to a [`RosterRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RosterAnswer {
    /// The voter has stored its promise. It has accepted this change before, if any.
    Promised(Option<(Ballot, Change)>),
    /// The voter has stored the change.
    Accepted,
    /// The voter has promised this ballot, which is not lower.
    Outbid(Ballot),
    /// The responder has this roster now. To `Prepare` and `Accept`, this is no vote.
    Has(RosterId),
    /// The answer to `Fetch`.
    Fetched(Arc<Roster>),
    /// The responder cannot store a vote, or is in no cluster.
    Abstains,
}

/// The progress of a node's snapshot load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Load {
    /// It has ended, or there was no file.
    #[default]
    Done,
    /// It makes progress.
    Running,
    /// The disk delivers nothing, so the node's copies count as absent.
    Stalled,
}

/// What a node says about its roster in each answer to a request for its slot report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RosterStatus {
    /// The newest roster that it knows.
    pub id: RosterId,
    /// Whether it has accepted a change of that roster, which may have been decided.
    pub has_accepted: bool,
    /// Whether it proposes a change, or has found a member unreachable and so may request one.
    pub may_change: bool,
    /// The number of the roster up to which it has started the slots of its resets.
    pub started: u64,
    /// Whether its disk stores votes.
    pub can_vote: bool,
    /// The progress of its snapshot load.
    pub load: Load,
    /// Whether its snapshot is still marked as final.
    pub is_sealed: bool,
    /// Whether it answers replicated writes.
    pub accepts_writes: bool,
    /// Whether it pauses or leaves. Gossip may not have told yet.
    pub is_stopping: bool,
    /// Whether its settings let a slot start from a copy that has missed writes.
    pub accepts_old_copies: bool,
    /// Whether it waits for the absent members of a cluster that has stopped in order.
    pub awaits_snapshots: bool,
    /// Whether it has lost keys of its last run. This matters only before the first roster.
    pub has_crashed: bool,
}
