//! A round of a node's work on its slots, as a state machine without I/O.
//!
//! 1. Members that do not answer are pinged, directly and through others.
//! 2. All others say which slots they have. From that `plan` decides what must move.
//! 3. Where slots have no primary this node claims them: the others say what copies they have. It
//!    asks the same after a fence, to find out which of its own copies still count.
//! 4. The node takes in what other copies have, and becomes the primary.
//!
//! Call [`poll`](Round::poll) until it gives nothing, and carry out what it gives. Then hand over
//! the next answer, and so on until the round [is over](Round::is_over).
//!
//! The round is given up if the members changed while it waited for answers: a slot may seem free
//! though its primary has come back meanwhile. The next round begins anew. So a lost message costs
//! a round, never a slot.

mod claim;
mod ping;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::cluster::Shared;
use crate::cluster::fault_injection::Rule;
use crate::cluster::replication::link::ToDrive;
use crate::cluster::view::View;
use crate::limits::{PROBE_TIMEOUT, REPORT_TIMEOUT};
use crate::peer::wire::message::{Request, Response, Terms};
use crate::peer::{Answer, CallError};
use crate::types::{NodeId, Phase, Slot, SlotSet, WallMillis};

use super::plan::Plan;
use super::reports::hear_others;
use claim::Claim;
use ping::Pinged;

/// What the driver of a round is to do.
#[derive(Debug)]
pub(in crate::cluster) enum Act {
    /// Ask a node. Its answer goes to [`Round::handle_answer`].
    Ask {
        /// The node.
        of: NodeId,
        /// What its answer is for.
        about: About,
        /// The request.
        request: Bytes,
        /// How long the answer may take.
        patience: Duration,
    },
    /// Take in what a node has of slots. What came of it goes to [`Round::handle_pulled`].
    Pull {
        /// The node.
        from: NodeId,
        /// The slots.
        slots: Vec<Slot>,
        /// Slots of which no other node has a copy that equals this node's.
        lone: SlotSet,
    },
    /// Send what is in these queues to the replicas.
    Send(ToDrive),
    /// Sync slots from their primary.
    Sync(NodeId, SlotSet),
    /// Ask a primary for its role.
    AskHandover {
        /// The primary.
        of: NodeId,
        /// The slots.
        slots: Arc<SlotSet>,
        /// Those of them of which this node is the primary too.
        both: SlotSet,
    },
    /// Announce that this node is active.
    Activate,
}

/// What an answer is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cluster) enum About {
    /// Whether the node itself is there.
    Presence,
    /// Whether another one answers it.
    PresenceOf(NodeId),
    /// Its slot report.
    Report,
    /// What copies it has.
    Terms,
}

/// For what a round waits.
#[derive(Debug)]
enum Step {
    /// For signs of life of these members.
    Pings(BTreeMap<NodeId, Pinged>),
    /// For slot reports, since this time.
    Reports(WallMillis),
    /// For what the others know of the slots that were in sync here at the fence of this number.
    Fence(u64, SlotSet),
    /// For what they know of slots that this node is about to take, and then for records.
    Claim(Claim),
    Over,
}

/// A round that is under way.
#[derive(Debug)]
pub(in crate::cluster) struct Round {
    view: Arc<View>,
    fences: u64,
    step: Step,
    acts: VecDeque<Act>,
    /// Answers of this step that are still to come, but for pings.
    awaited: usize,
    terms: BTreeMap<NodeId, Terms>,
    /// How many answers the members had given when they were pinged.
    answers: BTreeMap<NodeId, u64>,
    /// Members that answer nobody's pings.
    unreachable: BTreeSet<NodeId>,
    is_idle: bool,
}

impl Round {
    /// Begins a round.
    pub(in crate::cluster) fn new(shared: &Shared) -> Self {
        let mut round = Self {
            view: shared.view(),
            fences: shared.ownership.fence.count(),
            step: Step::Over,
            acts: VecDeque::new(),
            awaited: 0,
            terms: BTreeMap::new(),
            answers: BTreeMap::new(),
            unreachable: BTreeSet::new(),
            is_idle: false,
        };
        round.ping(shared);
        round
    }

    /// The next thing to do.
    pub(in crate::cluster) fn poll(&mut self) -> Option<Act> {
        self.acts.pop_front()
    }

    /// Whether the round waits for nothing any more.
    pub(in crate::cluster) fn is_over(&self) -> bool {
        self.acts.is_empty() && matches!(self.step, Step::Over)
    }

    /// Whether nothing was left to do.
    pub(in crate::cluster) const fn is_idle(&self) -> bool {
        self.is_idle
    }

    /// A node answered, or did not. An answer to a question of an earlier step is ignored.
    pub(in crate::cluster) fn handle_answer(
        &mut self,
        shared: &Shared,
        node: NodeId,
        about: About,
        answer: &Answer,
    ) {
        match (&mut self.step, about) {
            (Step::Pings(pinged), About::Presence) => {
                if let Some(pinged) = pinged.get_mut(&node) {
                    pinged.handle_own(answer.is_ok());
                }
                if let Some(link) = shared.replication.link(node).filter(|_| answer.is_ok()) {
                    link.regard.answered();
                }
                self.end_pings(shared);
            }
            (Step::Pings(pinged), About::PresenceOf(other)) => {
                let heard = match answer.as_deref().map(Response::decode) {
                    Ok(Some(Response::Present(heard))) => Some(heard),
                    _ => None,
                };
                if let Some(pinged) = pinged.get_mut(&other) {
                    pinged.handle_witness(heard);
                }
                self.end_pings(shared);
            }
            (Step::Reports(began), About::Report) => {
                shared.hear_report(&self.view, node, answer, *began);
                self.awaited -= 1;
                self.end_step(shared);
            }
            (Step::Fence(..) | Step::Claim(_), About::Terms) => {
                self.hear_terms(node, answer);
                self.end_step(shared);
            }
            _ => {}
        }
    }

    /// What a node has of some slots was taken in; of the others it was not, for this reason.
    pub(in crate::cluster) fn handle_pulled(
        &mut self,
        shared: &Shared,
        from: NodeId,
        done: &SlotSet,
        ended: Result<(), CallError>,
    ) {
        if let Err(error) = ended {
            tracing::info!(node = %shared.name(from), %error, "not taken over: cannot catch up");
        }
        if let Step::Claim(claim) = &mut self.step {
            claim.handle_pulled(done);
            self.take(shared);
        }
    }

    fn ask(&mut self, of: NodeId, about: About, request: &Request<'_>, patience: Duration) {
        self.acts.push_back(Act::Ask { of, about, request: request.encode(), patience });
    }

    /// Goes on if all that were asked for their reports or terms have answered.
    fn end_step(&mut self, shared: &Shared) {
        if self.awaited > 0 {
            return;
        }
        let terms = std::mem::take(&mut self.terms);
        match &mut self.step {
            Step::Reports(_) => self.decide(shared),
            Step::Fence(count, slots) => {
                shared.lift_fence(&self.view, *count, slots, &terms);
                self.end();
            }
            Step::Claim(claim) => {
                claim.handle_terms(shared, &terms);
                self.take(shared);
            }
            Step::Pings(_) | Step::Over => {}
        }
    }

    fn end(&mut self) {
        self.step = Step::Over;
    }

    /// Whether what was heard in this round may not be true any more.
    fn is_old(&self, shared: &Shared) -> bool {
        shared.ownership.fence.count() != self.fences
            || !Arc::ptr_eq(&shared.view().table, &self.view.table)
    }

    /// The members that are to answer.
    fn reachable(&self) -> Vec<NodeId> {
        self.view.peers().filter(|node| !self.unreachable.contains(node)).collect()
    }
}

/// Who is there.
impl Round {
    fn ping(&mut self, shared: &Shared) {
        let (view, mut pinged) = (Arc::clone(&self.view), BTreeMap::new());
        for link in shared.replication.unresponsive(&view) {
            let node = link.node;
            self.answers.insert(node, link.regard.answers());
            if Rule::FailoverPings.is_broken() {
                pinged.insert(node, Pinged::UNREACHABLE);
            } else if view.peer_address(node).is_some() {
                let witnesses = shared.witnesses(&view, node);
                // Of the last two each may be the one that is cut off, as long as others are
                // missed.
                let is_sure = witnesses.is_empty() && !view.misses_somebody();
                pinged.insert(node, Pinged::new(witnesses.len(), is_sure));
                self.ask(node, About::Presence, &Request::Present, PROBE_TIMEOUT);
                for witness in witnesses {
                    let probe = Request::Probe { node };
                    self.ask(witness, About::PresenceOf(node), &probe, PROBE_TIMEOUT);
                }
            }
            // A member that cannot be asked did not fail to answer.
        }
        self.step = Step::Pings(pinged);
        self.end_pings(shared);
    }

    fn end_pings(&mut self, shared: &Shared) {
        let Step::Pings(pinged) = &self.step else { return };
        if !pinged.values().all(Pinged::is_known) {
            return;
        }
        let unreachable = pinged.iter().filter(|(_, pinged)| pinged.is_unreachable());
        // A ping may wait behind much else on its lane. An answer to that is a sign of life too.
        let is_silent = |node: &NodeId| {
            shared.replication.link(*node).map(|link| link.regard.answers())
                == self.answers.get(node).copied()
        };
        self.unreachable = unreachable.map(|(node, _)| *node).filter(is_silent).collect();
        for link in self.unreachable.iter().filter_map(|node| shared.replication.link(*node)) {
            link.set_unreachable();
        }
        shared.ownership.asked.give_up(&self.unreachable);
        self.ask_reports(shared);
    }
}

/// Which slots they have.
impl Round {
    fn ask_reports(&mut self, shared: &Shared) {
        let present: Vec<NodeId> = self.view.peers().collect();
        shared.ownership.reports.begin_round(&present);
        self.step = Step::Reports(shared.clock.wall());
        let reachable = self.reachable();
        self.awaited = reachable.len();
        for node in reachable {
            let known = shared.ownership.reports.known(node);
            let request = Request::SlotReport { known, heard: self.view.heard_fingerprint() };
            self.ask(node, About::Report, &request, REPORT_TIMEOUT);
        }
        self.end_step(shared);
    }

    /// All reports are there.
    fn decide(&mut self, shared: &Shared) {
        shared.set_clock(&self.view);
        if self.is_old(shared) {
            return self.end();
        }
        let peers = shared.ownership.reports.peers();
        shared.mind_doubts(&peers);
        if shared.fenced().is_some() {
            // A member that only others hear may be the primary of what this node had. So every
            // node hears that the fence is over before anything is taken.
            if hear_others(&peers) {
                return self.end();
            }
            return self.ask_after_fence(shared);
        }
        let own = shared.own_report();
        shared.forget_last_run(&own.primary);
        let plan = shared.plan(&self.view, &own, &peers, &self.unreachable);
        if self.is_old(shared) {
            return self.end();
        }
        let mut to_drive = ToDrive::new();
        let is_settling = shared.mind_former_replicas(&self.view, &peers, &mut to_drive);
        shared.renew_terms(&self.view, &mut to_drive);
        self.acts.push_back(Act::Send(to_drive));
        self.is_idle = plan.is_idle() && !is_settling;
        self.start_moving(shared, &plan, &own.primary);
        if shared.follow_phase(plan.progress, &self.view) {
            self.acts.push_back(Act::Activate);
        }
        shared.show_progress(plan.progress);
        self.claim(shared, plan);
    }

    /// Drops copies that are not wanted, and begins syncs and handovers.
    fn start_moving(&mut self, shared: &Shared, plan: &Plan, primary: &SlotSet) {
        if !plan.drops.is_empty() {
            tracing::info!(slots = plan.drops.len(), "slots dropped that others hold now");
            plan.drops
                .iter()
                .for_each(|slot| shared.ownership.drop_copy(&mut shared.store.lock(slot), slot));
        }
        for (source, slots) in &plan.syncs {
            tracing::info!(node = %shared.name(*source), slots = slots.len(), "sync started");
            self.acts.push_back(Act::Sync(*source, slots.clone()));
        }
        for (of, slots) in &plan.handovers {
            let both = slots.intersection(primary);
            let slots = shared.ownership.asked.begin(*of, slots.clone());
            self.acts.push_back(Act::AskHandover { of: *of, slots, both });
        }
    }
}

/// Which copies they have of slots without a primary.
impl Round {
    fn ask_terms(&mut self, slots: SlotSet, claims: bool) {
        let reachable = self.reachable();
        self.awaited = reachable.len();
        let claims = claims.then(|| reachable.iter().map(|node| node.tag()).collect());
        let request = Request::Terms { slots, claims };
        for node in reachable {
            self.ask(node, About::Terms, &request, REPORT_TIMEOUT);
        }
    }

    /// All must answer, but for a paused member: it has stopped, and handed over what it had.
    fn hear_terms(&mut self, node: NodeId, answer: &Answer) {
        self.awaited -= 1;
        match answer.as_deref().map(Response::decode) {
            Ok(Some(Response::Terms(terms))) => {
                self.terms.insert(node, terms);
            }
            Err(_) if self.view.phase_of(node) == Some(Phase::Paused) => {}
            _ => (self.is_idle, self.step) = (false, Step::Over),
        }
    }

    fn ask_after_fence(&mut self, shared: &Shared) {
        // Another thread may still be dropping roles.
        let Some(count) = shared.ownership.fence.dropped() else { return self.end() };
        let slots = shared.store.slots_where(|header| header.copy.is_fenced());
        self.step = Step::Fence(count, slots.clone());
        self.ask_terms(slots, false);
        self.end_step(shared);
    }

    fn claim(&mut self, shared: &Shared, plan: Plan) {
        let claim = Claim::new(shared.ownership.attempt(), plan.takes, plan.promotes);
        let slots = claim.slots();
        self.step = Step::Claim(claim);
        if !slots.is_empty() && !Rule::HighestTerm.is_broken() {
            self.ask_terms(slots, true);
        }
        self.end_step(shared);
    }

    /// Takes in what the next node has, or becomes the primary if nothing is left to take in.
    fn take(&mut self, shared: &Shared) {
        let Step::Claim(claim) = &mut self.step else { return };
        if let Some(pull) = claim.next_pull(shared) {
            return self.acts.push_back(pull);
        }
        let Step::Claim(claim) = std::mem::replace(&mut self.step, Step::Over) else { return };
        if self.is_old(shared) {
            self.is_idle = false;
            return;
        }
        self.acts.push_back(Act::Send(claim.take(shared, &self.view, &self.unreachable)));
        let is_known = |node| self.unreachable.contains(&node);
        self.is_idle &=
            shared.replication.unresponsive(&self.view).iter().all(|link| is_known(link.node));
    }
}

#[cfg(test)]
mod tests;
