//! Decides the next roster by single-decree Paxos among the voters of the current one.
//!
//! Any node may propose. To avoid duels, all send their requests to the senior voter that answers,
//! which combines them. A request names the roster that it was made for, and applies to no other.

use std::collections::BTreeSet;
use std::sync::Arc;

use chickadee_base::types::{NodeId, SlotSet};
use chickadee_peer::wire::roster::{
    Amendment, Ballot, Change, Roster, RosterAnswer, RosterRequest, is_quorum,
};
use serde::{Deserialize, Serialize};

use crate::fault_injection::Rule;

/// A node's roster, and its votes on the next one. This is a stored format.
///
/// `Promised` and `Accepted` may be sent only when the state that gave them is on disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Votes {
    roster: Arc<Roster>,
    promised: Option<Ballot>,
    accepted: Option<(Ballot, Change)>,
}

impl Votes {
    /// Creates the state of a node that has cast no vote on the successor of `roster`.
    pub(crate) const fn new(roster: Arc<Roster>) -> Self {
        Self { roster, promised: None, accepted: None }
    }

    pub(crate) const fn roster(&self) -> &Arc<Roster> {
        &self.roster
    }

    pub(crate) const fn has_accepted(&self) -> bool {
        self.accepted.is_some()
    }

    /// Returns whether this node has accepted a change of the voters, which may be decided.
    pub(crate) fn may_have_other_voters(&self) -> bool {
        let changes_voters = |change| self.roster.amended(change).voters != self.roster.voters;
        self.accepted.as_ref().is_some_and(|(_, change)| changes_voters(change))
    }

    /// Returns a ballot above `outbid_by`, and above every one that this node has promised.
    pub(crate) fn next_ballot(&self, me: NodeId, outbid_by: Option<Ballot>) -> Ballot {
        let highest = self.promised.max(outbid_by).map_or(0, |ballot| ballot.round);
        Ballot { round: highest.saturating_add(1), node: me }
    }

    /// Answers a request at the node `me`.
    pub(crate) fn handle(&mut self, me: NodeId, request: RosterRequest) -> RosterAnswer {
        let own = self.roster.id;
        match request {
            RosterRequest::Prepare { base, ballot } if base == own => match self.promised {
                // An equal ballot may be that of a proposer that has restarted.
                Some(promised) if promised >= ballot => return RosterAnswer::Outbid(promised),
                _ => {
                    self.promised = Some(ballot);
                    return RosterAnswer::Promised(self.accepted.clone());
                }
            },
            RosterRequest::Accept { base, ballot, change } if base == own => match self.promised {
                Some(promised) if promised > ballot => return RosterAnswer::Outbid(promised),
                _ => {
                    self.promised = Some(ballot);
                    self.accepted = Some((ballot, change));
                    return RosterAnswer::Accepted;
                }
            },
            RosterRequest::Decided { base, change } if base == own && own.exists() => {
                *self = Self::new(Arc::new(self.roster.amended(&change)));
            }
            RosterRequest::Install(roster) if roster.continues(own, me) => {
                *self = Self::new(roster);
            }
            RosterRequest::Fetch => return RosterAnswer::Fetched(Arc::clone(&self.roster)),
            RosterRequest::Prepare { .. }
            | RosterRequest::Accept { .. }
            | RosterRequest::Decided { .. }
            | RosterRequest::Install(_)
            | RosterRequest::Propose { .. } => {}
        }
        RosterAnswer::Has(self.roster.id)
    }
}

/// The progress of a [`Proposal`] after an answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// More answers are needed.
    Wait,
    /// A quorum has promised. Send the new [`Proposal::request`] to the voters.
    Ask,
    /// A quorum has accepted. Send this announcement to all nodes, this one included.
    Announce(RosterRequest),
    /// Another proposer has this higher ballot. Give up.
    Outbid(Ballot),
}

/// One attempt to decide a change. Send [`Self::request`] to the voters, and pass their answers to
/// [`Self::handle_answer`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Proposal {
    base: Arc<Roster>,
    ballot: Ballot,
    change: Change,
    /// The ballot under which a voter has accepted `change`, if that is not this node's own.
    inherited: Option<Ballot>,
    is_prepared: bool,
    /// The voters that have agreed to the current request.
    agreed: BTreeSet<NodeId>,
}

impl Proposal {
    pub(crate) const fn new(base: Arc<Roster>, ballot: Ballot, change: Change) -> Self {
        Self { base, ballot, change, inherited: None, is_prepared: false, agreed: BTreeSet::new() }
    }

    /// Returns the request of the current phase.
    pub(crate) fn request(&self) -> RosterRequest {
        let (base, ballot) = (self.base.id, self.ballot);
        if self.is_prepared {
            RosterRequest::Accept { base, ballot, change: self.change.clone() }
        } else {
            RosterRequest::Prepare { base, ballot }
        }
    }

    /// Handles a voter's answer to a request of this proposal.
    pub(crate) fn handle_answer(&mut self, voter: NodeId, answer: RosterAnswer) -> Step {
        match answer {
            RosterAnswer::Promised(accepted) if !self.is_prepared => {
                if let Some((ballot, change)) = accepted
                    && Some(ballot) > self.inherited
                    && !Rule::AcceptedIsCompleted.is_broken()
                {
                    (self.inherited, self.change) = (Some(ballot), change);
                }
            }
            RosterAnswer::Accepted if self.is_prepared => {}
            RosterAnswer::Outbid(ballot) if ballot > self.ballot || !self.is_prepared => {
                return Step::Outbid(ballot);
            }
            _ => return Step::Wait,
        }
        self.agreed.insert(voter);
        if !self.base.is_quorum(|node| self.agreed.contains(&node))
            || self.awaits_remaining_voters()
        {
            Step::Wait
        } else if std::mem::replace(&mut self.is_prepared, true) {
            let change = self.change.clone();
            Step::Announce(RosterRequest::Decided { base: self.base.id, change })
        } else {
            self.agreed.clear();
            Step::Ask
        }
    }

    /// Returns whether this node's own change removes voters, and no quorum of the others has
    /// promised yet. Only that shows that their disks work, so that they can decide again.
    fn awaits_remaining_voters(&self) -> bool {
        let is_removed = |node: &NodeId| {
            self.change
                .iter()
                .any(|it| matches!(it, Amendment::Remove(nodes) if nodes.contains(node)))
        };
        let remaining = || self.base.voter_ids().filter(|node| !is_removed(node));
        !self.is_prepared
            && self.inherited.is_none()
            && remaining().next().is_some()
            && !is_quorum(remaining(), |node| self.agreed.contains(&node))
    }
}

/// Combines the requests for one roster into a change. It omits a request that was safe alone, but
/// may not be after an earlier one. Its sender asks again.
pub(crate) fn combine(requests: impl IntoIterator<Item = Change>) -> Change {
    let mut combined = Change::new();
    for mut request in requests {
        request.retain(|amendment| !combined.contains(amendment));
        if !request.iter().any(|new| combined.iter().any(|old| conflicts(old, new))) {
            combined.append(&mut request);
        }
    }
    combined
}

fn conflicts(one: &Amendment, other: &Amendment) -> bool {
    use Amendment::{Remove, Strike};
    match (one, other) {
        (Remove(_), Remove(_)) => true,
        (Strike { nodes, .. }, Strike { nodes: others, .. }) if nodes == others => false,
        // Each relies on a copy that the other may take away.
        _ => (ended_copies(one).zip(ended_copies(other)))
            .is_some_and(|(one, other)| !one.intersection(other).is_empty()),
    }
}

/// Returns the slots in which an amendment removes holders.
const fn ended_copies(amendment: &Amendment) -> Option<&SlotSet> {
    match amendment {
        Amendment::Strike { slots, .. } | Amendment::Reset { slots, .. } => Some(slots),
        Amendment::Admit(_)
        | Amendment::Remove(_)
        | Amendment::Demote(_)
        | Amendment::List { .. }
        | Amendment::Salvage(_) => None,
    }
}
