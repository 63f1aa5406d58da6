//! The effects that a round has on its own node, and the inputs that it reads from there.

use std::collections::BTreeMap;
use std::sync::Arc;

use chickadee_base::types::{NodeId, Phase, Slot, SlotSet, WallMillis};
use chickadee_peer::Answer;
use chickadee_peer::membership::service::MemberTable;
use chickadee_peer::wire::message::CopyDescription;

use crate::failover::ownership::attempt::ClaimAttempt;
use crate::failover::ownership::plan::Plan;
use crate::failover::roles::reports::PeerReport;

/// A read or a change of this node's own state. It never waits.
///
/// The result of an effect goes to the method of [`Round`](super::Round) that is named in the
/// variant's documentation.
#[derive(Debug)]
pub(crate) enum Effect {
    /// Record that a member answered a ping.
    NoteAnswered(NodeId),
    /// Read how many calls each of these members has answered so far, for `handle_answer_counts`. A
    /// higher count than before shows that the member has answered in between.
    CountAnswers(Vec<NodeId>),
    /// Begin an exchange of slot reports with these members, for `handle_exchange_begun`.
    BeginExchange(Vec<NodeId>),
    /// Store a member's answer to the request for its slot report.
    StoreReport { node: NodeId, answer: Answer, asked_at: WallMillis },
    /// Adjust this node's clock to those of the others.
    SetClock,
    /// Read the current [`Epoch`], for `handle_epoch`.
    ReadEpoch,
    /// Read the peers' slot reports, for `handle_reports`. Also mark for repair the doubtful copies
    /// that they report, in the slots of which this node is the primary.
    ReviewReports,
    /// Lift the fence with this number, unless the node has been fenced again.
    LiftFence(u64),
    /// Make a plan from these slot reports, without the `withheld` slots, for `handle_plan`.
    MakePlan { peers: BTreeMap<NodeId, PeerReport>, withheld: SlotSet },
    /// Carry out the local part of a plan, for `handle_plan_started`.
    StartPlan(Box<RoundPlan>),
    /// Compare these copies with this node's, for `handle_comparisons`. Also record their terms in
    /// this node's slot headers, so that it chooses a higher term if it becomes the primary.
    CompareCopies(Vec<PeerCopy>),
    /// Find the slots in which this node's digest differs from the given node's, for
    /// `handle_differing_slots`.
    CompareDigests(NodeId, Vec<(Slot, u64)>),
    /// Ask the task that runs the rounds for another one.
    RequestRound,
    /// Become the primary of the claimed slots, for `handle_roles_taken`.
    TakeRoles(Box<ClaimedRoles>),
}

/// The member table and the number of fences. A round is outdated once either has changed.
#[derive(Debug)]
pub(crate) struct Epoch {
    pub(crate) table: Arc<MemberTable>,
    pub(crate) fences: u64,
}

/// A member that is unresponsive at the start of a round.
#[derive(Debug)]
pub(crate) struct SilentMember {
    pub(crate) node: NodeId,
    /// The number of this node's calls that it has answered so far.
    pub(crate) answers: u64,
    /// The members through which it is pinged; `None` if it is not pinged at all, because its peer
    /// address is unknown.
    pub(crate) witnesses: Option<Vec<NodeId>>,
}

/// A plan, with the slot reports from which it was made.
#[derive(Debug)]
pub(crate) struct RoundPlan {
    pub(crate) plan: Plan,
    /// The slots of which this node was the primary when it made the plan.
    pub(crate) primary: SlotSet,
    pub(crate) peers: BTreeMap<NodeId, PeerReport>,
}

/// The result of [`Effect::StartPlan`].
#[derive(Debug)]
pub(crate) struct PlanStart {
    /// Whether this node has granted a lease that a claim must wait for.
    pub(crate) awaits_lease: bool,
    /// The handovers that are now registered as pending.
    pub(crate) handovers: Vec<(NodeId, Arc<SlotSet>)>,
    /// The phase that this node should now announce.
    pub(crate) next_phase: Option<Phase>,
    /// The attempt to take the slots that have no primary.
    pub(crate) attempt: ClaimAttempt,
}

/// Another node's copy of a claimed slot.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PeerCopy {
    pub(crate) node: NodeId,
    pub(crate) slot: Slot,
    pub(crate) held: CopyDescription,
}

/// The relation of another node's copy to this node's.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CopyComparison {
    pub(crate) copy: PeerCopy,
    /// Whether both have the same digest.
    pub(crate) is_equal: bool,
    /// Whether both copies have the same term, and this node was the primary under that term.
    pub(crate) is_own_term: bool,
}

/// The slots whose primary this node is about to become.
#[derive(Debug)]
pub(crate) struct ClaimedRoles {
    pub(crate) attempt: ClaimAttempt,
    /// The slots of which this node has a copy in sync.
    pub(crate) takes: SlotSet,
}
