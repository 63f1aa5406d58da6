//! One round of the reconciler, as a state machine without I/O. The *reconciler* is the task that
//! runs a node's rounds one after another; it is the round's *driver*.
//!
//! 1. The node pings unresponsive members, directly and through others.
//! 2. It collects the slot reports of all members, and applies the rules of the roster (`consult`).
//!    If a quorum confirms that, it lifts any fence, or `plan` decides the syncs and role changes.
//! 3. It claims slots without a primary, and the other members describe their copies.
//! 4. It merges the other copies into its own, and becomes the primary.
//!
//! A round reads no clock and takes no lock. It emits two kinds of work:
//!
//! - An [`Effect`] reads or changes this node's own state. The driver runs all effects after each
//!   input, without waiting, and passes their results back (`round_effects`).
//! - An [`Action`] involves other nodes or tasks. The driver starts the actions once no effect is
//!   left, and then passes in the next answer, until the round [is over](Round::is_over)
//!   (`reconcile`).
//!
//! The round is abandoned if the members change or this node is fenced while the round waits for
//! answers: the answers may show a slot without a primary although its primary has returned. The
//! next round starts from scratch, so a lost message only causes a delay of one round, and never
//! loses a slot.

mod claim;
pub(crate) mod effect;
mod ping;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::types::{Generation, NodeId, Phase, SLOTS, Slot, SlotSet, WallMillis};
use chickadee_peer::Answer;
use chickadee_peer::wire::message::{Request, Response, RoundNotice, Terms};
use claim::Claim;
use effect::{CopyComparison, Effect, Epoch, PlanStart, RoundPlan, SilentMember};
use ping::PingState;

use crate::failover::ownership::consult::{Mandate, Silence};
use crate::failover::roles::reports::PeerReport;
use crate::fault_injection::Rule;
use crate::limits::{PROBE_TIMEOUT, REPORT_TIMEOUT};
use crate::peers::link::ToDrive;
use crate::view::View;
use chickadee_peer::wire::roster::{Amendment, Change, Roster};

/// An action for the driver of a round.
#[derive(Debug)]
pub(crate) enum Action {
    /// Send a request to a node. The answer goes to [`Round::handle_answer`].
    Ask {
        /// The node to ask.
        node: NodeId,
        /// The subject of the request.
        about: Subject,
        /// The encoded request.
        request: Bytes,
        /// The timeout of the call.
        timeout: Duration,
    },
    /// Merge a node's copies of slots into this node's. The result goes to
    /// [`Round::handle_pulled`].
    Pull {
        /// The node to pull from.
        from: NodeId,
        /// The slots to pull.
        slots: Vec<Slot>,
        /// Slots of which no other node has a copy that equals this node's.
        lone: SlotSet,
    },
    /// Send the contents of these queues to the replicas.
    Send(ToDrive),
    /// Sync slots from their primary.
    Sync(NodeId, SlotSet),
    /// Ask a primary to hand over slots.
    AskHandover {
        /// The current primary.
        of: NodeId,
        /// The requested slots.
        slots: Arc<SlotSet>,
        /// The requested slots for which both this node and `of` hold the primary role.
        both: SlotSet,
    },
    /// Fence this node if too many voters have failed their pings.
    CheckIsolation(Silence),
    /// Apply the rules of the roster. The result goes to [`Round::handle_mandate`].
    Consult(Silence),
    /// Request a change of the roster, without waiting for it.
    Amend(ChangeRequest),
    /// Announce a new phase of this node.
    Announce(Phase),
}

/// A change of the roster `base`, and the node that is to propose it.
#[derive(Debug)]
pub(crate) struct ChangeRequest {
    pub(crate) proposer: NodeId,
    pub(crate) base: Arc<Roster>,
    pub(crate) change: Change,
}

/// The subject of a request, which routes its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    /// A direct ping.
    Presence,
    /// An indirect ping of this member.
    PresenceOf(NodeId),
    /// The node's slot report.
    Report,
    /// The descriptions of the node's copies, with their terms and digests. The request is named
    /// `Terms`, and this module calls its answer *the terms* of the slots.
    Terms,
}

/// The step that a round is in.
#[derive(Debug)]
enum Step {
    /// Waiting for the pings of these members.
    Pings(BTreeMap<NodeId, PingState>),
    /// Waiting for the slot reports requested at this time.
    Reports(WallMillis),
    /// Waiting for the rules of the roster.
    Consult,
    /// Waiting for the terms of the claimed slots, and then for their records.
    Claim(Claim),
    Over,
}

/// A round in progress.
#[derive(Debug)]
pub(crate) struct Round {
    view: Arc<View>,
    /// The number of fences at the start.
    fences: u64,
    silence: Silence,
    mandate: Mandate,
    /// The notice that the requests for slot reports carry: this node's changed statistics, or an
    /// alarm that makes the receiver ask all members for their reports.
    notice: Option<RoundNotice>,
    step: Step,
    effects: VecDeque<Effect>,
    actions: VecDeque<Action>,
    /// The number of outstanding answers in this step, not counting pings.
    outstanding: usize,
    terms: BTreeMap<NodeId, Terms>,
    /// For each unresponsive member, the number of this node's calls that it had answered before it
    /// was pinged.
    answers: BTreeMap<NodeId, u64>,

    is_idle: bool,
}

impl Round {
    /// Begins a round under `view`.
    pub(super) fn new(
        view: Arc<View>,
        fences: u64,
        silent: Vec<SilentMember>,
        notice: Option<RoundNotice>,
    ) -> Self {
        let mut round = Self {
            view,
            fences,
            silence: Silence::default(),
            mandate: Mandate::default(),
            notice,
            step: Step::Over,
            effects: VecDeque::new(),
            actions: VecDeque::new(),
            outstanding: 0,
            terms: BTreeMap::new(),
            answers: BTreeMap::new(),

            is_idle: false,
        };
        round.ping(silent);
        round
    }

    /// Returns the next effect on this node.
    pub(super) fn poll_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    /// Returns the next action. All effects must have been carried out.
    pub(crate) fn poll(&mut self) -> Option<Action> {
        debug_assert!(self.effects.is_empty(), "effects come before actions");
        self.actions.pop_front()
    }

    /// Returns whether the round has finished.
    pub(crate) fn is_over(&self) -> bool {
        self.actions.is_empty() && matches!(self.step, Step::Over)
    }

    /// Returns whether the round found nothing that had to be done, and no reason to run another
    /// round soon.
    pub(crate) const fn is_idle(&self) -> bool {
        self.is_idle
    }

    /// Returns the view under which the round began.
    pub(super) const fn view(&self) -> &Arc<View> {
        &self.view
    }

    /// Returns the members that answered neither direct nor indirect pings.
    pub(super) const fn unreachable(&self) -> &BTreeSet<NodeId> {
        &self.silence.unreachable
    }

    /// Handles a node's answer, or the lack of one. An answer to an earlier step is ignored.
    pub(super) fn handle_answer(&mut self, node: NodeId, about: Subject, answer: Answer) {
        match (&mut self.step, about) {
            (Step::Pings(pinged), Subject::Presence) => {
                if let Some(pinged) = pinged.get_mut(&node) {
                    pinged.handle_own(answer.is_ok());
                }
                if answer.is_ok() {
                    self.effects.push_back(Effect::NoteAnswered(node));
                }
                self.end_pings();
            }
            (Step::Pings(pinged), Subject::PresenceOf(other)) => {
                let decoded = match answer.as_deref().map(Response::decode) {
                    Ok(Some(Response::Present(decoded))) => Some(decoded),
                    _ => None,
                };
                if let Some(pinged) = pinged.get_mut(&other) {
                    pinged.handle_witness(decoded);
                }
                self.end_pings();
            }
            (Step::Reports(began), Subject::Report) => {
                self.effects.push_back(Effect::StoreReport { node, answer, asked_at: *began });
                self.outstanding -= 1;
                self.end_step();
            }
            (Step::Claim(_), Subject::Terms) => {
                self.handle_terms(node, &answer);
                self.end_step();
            }
            _ => {}
        }
    }

    /// Continues with the plan or the claim, unless the round is outdated.
    pub(super) fn handle_epoch(&mut self, epoch: &Epoch) {
        if self.is_outdated(epoch) {
            self.is_idle = false;
            return self.end();
        }
        if matches!(self.step, Step::Consult) {
            self.effects.push_back(Effect::ReviewReports);
        } else if let Step::Claim(claim) = std::mem::replace(&mut self.step, Step::Over) {
            self.effects.push_back(Effect::TakeRoles(Box::new(claim.into_roles())));
        }
    }

    fn ask(&mut self, of: NodeId, about: Subject, request: &Request<'_>, timeout: Duration) {
        self.actions.push_back(Action::Ask { node: of, about, request: request.encode(), timeout });
    }

    /// Advances to the next step once all requested reports or terms have arrived.
    fn end_step(&mut self) {
        if self.outstanding > 0 {
            return;
        }
        let terms = std::mem::take(&mut self.terms);
        match &mut self.step {
            Step::Reports(_) => {
                self.step = Step::Consult;
                self.effects.push_back(Effect::SetClock);
                self.actions.push_back(Action::Consult(self.silence.clone()));
            }
            Step::Claim(claim) => {
                self.effects
                    .push_back(Effect::CompareCopies(claim.handle_terms(&self.view, &terms)));
            }
            Step::Pings(_) | Step::Consult | Step::Over => {}
        }
    }

    fn end(&mut self) {
        self.step = Step::Over;
    }

    /// Returns whether the answers of this round may no longer be true: since it began, this node
    /// has been fenced or the member table has been replaced.
    fn is_outdated(&self, epoch: &Epoch) -> bool {
        epoch.fences != self.fences || !Arc::ptr_eq(&epoch.table, &self.view.table)
    }

    /// Returns the other members that are neither gone nor unreachable.
    pub(super) fn reachable(&self) -> Vec<NodeId> {
        self.view.peers().filter(|node| !self.silence.unreachable.contains(node)).collect()
    }
}

/// Step 1: pings.
impl Round {
    fn ping(&mut self, silent: Vec<SilentMember>) {
        let mut pinged = BTreeMap::new();
        for SilentMember { node, answers, witnesses } in silent {
            self.answers.insert(node, answers);
            if Rule::FailoverPings.is_broken() {
                pinged.insert(node, PingState::UNREACHABLE);
            } else if let Some(witnesses) = witnesses {
                pinged.insert(node, PingState::new(witnesses.len(), witnesses.is_empty()));
                self.ask(node, Subject::Presence, &Request::Present, PROBE_TIMEOUT);
                for witness in witnesses {
                    let probe = Request::Probe { node };
                    self.ask(witness, Subject::PresenceOf(node), &probe, PROBE_TIMEOUT);
                }
            }
            // A member whose address is unknown cannot be pinged, so it does not count as
            // unreachable.
        }
        self.step = Step::Pings(pinged);
        self.end_pings();
    }

    fn end_pings(&mut self) {
        let Step::Pings(pinged) = &self.step else { return };
        if pinged.values().all(PingState::is_final) {
            let failed = pinged.iter().filter(|(_, pinged)| pinged.is_silent());
            self.effects.push_back(Effect::CountAnswers(failed.map(|(node, _)| *node).collect()));
        }
    }

    /// Decides which of the members that failed their pings are unreachable. A ping may wait
    /// behind other calls on its lane, so an answer to any call is a sign of life too.
    pub(super) fn handle_answer_counts(&mut self, counts: &[(NodeId, Option<u64>)]) {
        let silent =
            counts.iter().filter(|(node, count)| *count == self.answers.get(node).copied());
        let Step::Pings(pinged) = &self.step else { return };
        for (node, _) in silent {
            self.silence.silent.insert(*node);
            if pinged.get(node).is_some_and(PingState::is_unreachable) {
                self.silence.unreachable.insert(*node);
            }
        }
        self.effects.push_back(Effect::BeginExchange(self.reachable()));
        self.actions.push_back(Action::CheckIsolation(self.silence.clone()));
    }
}

/// Step 2: slot reports and the plan.
impl Round {
    /// Asks members for their slot reports. `known` lists the members to ask, each with the
    /// generation and revision of the last report received from it.
    pub(super) fn handle_exchange_begun(
        &mut self,
        now: WallMillis,
        known: Vec<(NodeId, Option<(Generation, u64)>)>,
    ) {
        self.step = Step::Reports(now);
        self.outstanding = known.len();
        for (node, known) in known {
            let notice = self.notice.clone();
            let request = Request::SlotReport {
                known,
                heard: self.view.live_fingerprint(),
                notice,
                roster: self.view.roster.id,
            };
            self.ask(node, Subject::Report, &request, REPORT_TIMEOUT);
        }
        self.end_step();
    }

    /// Continues after the rules of the roster, which may have changed the `view`.
    pub(super) fn handle_mandate(&mut self, mandate: Mandate, view: Arc<View>) {
        if !mandate.is_confirmed || !Arc::ptr_eq(&view.table, &self.view.table) {
            self.is_idle = mandate.is_idle && !mandate.is_confirmed;
            return self.end();
        }
        (self.view, self.mandate) = (view, mandate);
        self.effects.push_back(Effect::ReadEpoch);
    }

    /// Continues with the plan or, if this node is fenced, lifts the fence.
    pub(super) fn handle_reports(&mut self, peers: BTreeMap<NodeId, PeerReport>, is_fenced: bool) {
        if is_fenced {
            self.effects.push_back(Effect::LiftFence(self.fences));
            return self.end();
        }
        let withheld = std::mem::take(&mut self.mandate.withheld);
        self.effects.push_back(Effect::MakePlan { peers, withheld });
    }

    /// Starts a plan, unless the round became outdated while the plan was being made.
    pub(super) fn handle_plan(&mut self, plan: RoundPlan, epoch: &Epoch) {
        if self.is_outdated(epoch) {
            return self.end();
        }
        self.effects.push_back(Effect::StartPlan(Box::new(plan)));
    }

    /// Begins the syncs and handovers of a plan, and claims its slots without a primary.
    pub(super) fn handle_plan_started(&mut self, plan: RoundPlan, start: PlanStart) {
        let RoundPlan { plan, primary, peers } = plan;
        let mut change = std::mem::take(&mut self.mandate.change);
        // A fenced member holds up the claims of free slots, and usually not for long.
        let roles: usize = peers.values().map(|peer| peer.report.primary.len()).sum();
        let is_held_up = roles + primary.len() < usize::from(SLOTS)
            && peers.values().any(|peer| peer.fresh && !peer.is_reliable());
        self.is_idle = plan.is_idle() && self.mandate.is_idle && change.is_empty() && !is_held_up;
        if !plan.listings.is_empty() {
            change.push(Amendment::List { node: self.view.me, slots: plan.listings });
        }
        let is_due = !change.is_empty() || self.mandate.undecided == Some(self.view.roster.id);
        if let Some(proposer) = self.mandate.proposer.filter(|_| is_due) {
            let base = Arc::clone(&self.view.roster);
            self.actions.push_back(Action::Amend(ChangeRequest { proposer, base, change }));
        }
        for (source, slots) in plan.syncs {
            self.actions.push_back(Action::Sync(source, slots));
        }
        for (of, slots) in start.handovers {
            let both = slots.intersection(&primary);
            self.actions.push_back(Action::AskHandover { of, slots, both });
        }
        self.actions.extend(start.next_phase.map(Action::Announce));
        let takes = if start.awaits_lease { SlotSet::new() } else { plan.takes };
        let claim = Claim::new(start.attempt, takes);
        let slots = claim.slots();
        self.step = Step::Claim(claim);
        if !slots.is_empty() && !Rule::HighestTerm.is_broken() {
            self.ask_terms(slots);
        }
        self.end_step();
    }
}

/// Steps 3 and 4: the copies of others, and taking the role.
impl Round {
    fn ask_terms(&mut self, slots: SlotSet) {
        let reachable = self.reachable();
        self.outstanding = reachable.len();
        let claims = reachable.iter().map(|node| node.tag()).collect();
        let request = Request::Terms { slots, claims };
        for node in reachable {
            self.ask(node, Subject::Terms, &request, REPORT_TIMEOUT);
        }
    }

    /// Handles an answer to `Terms`. The round ends if a member that was asked does not answer, or
    /// has missed a strike and may still route to its node. A paused member may have stopped.
    fn handle_terms(&mut self, node: NodeId, answer: &Answer) {
        self.outstanding -= 1;
        let own = self.view.roster.id;
        match answer.as_deref().map(Response::decode) {
            Ok(Some(Response::Terms(terms)))
                if terms.roster.is_none_or(|it| !own.follows(it) && !own.is_rival_of(it)) =>
            {
                self.terms.insert(node, terms);
            }
            _ if self.view.phase_of(node) == Some(Phase::Paused) => {}
            _ => (self.is_idle, self.step) = (false, Step::Over),
        }
    }

    /// Begins to pull from the nodes whose copies may have records that this node lacks.
    pub(super) fn handle_comparisons(&mut self, comparisons: &[CopyComparison]) {
        let Step::Claim(claim) = &mut self.step else { return };
        claim.handle_comparisons(comparisons);
        self.next_source();
    }

    /// Pulls the slots in which a node's copy differs, or continues with the next node.
    pub(super) fn handle_differing_slots(&mut self, node: NodeId, mut differing: Vec<Slot>) {
        let Step::Claim(claim) = &mut self.step else { return };
        if claim.defer_excess(&mut differing) {
            self.effects.push_back(Effect::RequestRound);
        }
        if differing.is_empty() {
            self.next_source();
        } else {
            self.actions.push_back(claim.pull(node, differing));
        }
    }

    /// Handles the end of a pull. The claim is abandoned for the pulled slots that are not in
    /// `done`.
    pub(super) fn handle_pulled(&mut self, done: &SlotSet) {
        let Step::Claim(claim) = &mut self.step else { return };
        claim.handle_pulled(done);
        self.next_source();
    }

    /// Turns to the next node to pull from. After the last one the roles are taken, if the round
    /// is not outdated.
    fn next_source(&mut self) {
        let Step::Claim(claim) = &mut self.step else { return };
        self.effects.push_back(match claim.next_source() {
            Some((node, digests)) => Effect::CompareDigests(node, digests),
            None => Effect::ReadEpoch,
        });
    }

    /// Sends the new terms to the replicas. A member that has become unresponsive meanwhile needs
    /// another round soon.
    pub(super) fn handle_roles_taken(&mut self, to_drive: ToDrive, unresponsive: &[NodeId]) {
        self.actions.push_back(Action::Send(to_drive));
        self.is_idle &= unresponsive.iter().all(|node| self.silence.unreachable.contains(node));
    }
}
