//! Runs the effects of a [`Round`] on this node, and passes their results back to the round. The
//! round is a state machine without I/O, and an *effect* is its request to read or change this
//! node's own state.

use std::sync::Arc;

use chickadee_base::log;
use chickadee_base::types::{NodeId, Slot, SlotSet};
use chickadee_peer::wire::message::RoundNotice;

use super::Ownership;
use super::mass_join::{skip_unreported, spared_members};
use super::round::Round;
use super::round::effect::{
    ClaimedRoles, CopyComparison, Effect, Epoch, PeerCopy, PlanStart, RoundPlan, SilentMember,
};
use crate::fault_injection::Rule;
use crate::peers::link::Link;

/// Begins a round under the current view, and carries out its first effects.
pub(super) fn begin_round(ownership: &Ownership, notice: Option<RoundNotice>) -> Round {
    let view = ownership.context.view();
    let fences = ownership.roles.fence().count();
    let silent_member = |link: &Arc<Link>| {
        let node = link.node;
        let is_pinged = !Rule::FailoverPings.is_broken() && view.peer_address(node).is_some();
        let answers = link.health.answers();
        SilentMember {
            node,
            answers,
            witnesses: is_pinged.then(|| ownership.witnesses(&view, node)),
        }
    };
    let mut silent: Vec<_> =
        ownership.links.unresponsive(&view).iter().map(silent_member).collect();
    skip_unreported(&mut silent, &view, |node| ownership.roles.reports().known(node).is_some());
    let mut round = Round::new(view, fences, silent, notice);
    run_effects(ownership, &mut round);
    round
}

/// Carries out the effects of a round until none is left.
pub(super) fn run_effects(ownership: &Ownership, round: &mut Round) {
    while let Some(effect) = round.poll_effect() {
        run_effect(ownership, round, effect);
    }
}

fn run_effect(ownership: &Ownership, round: &mut Round, effect: Effect) {
    let Ownership { context, links, roles, .. } = ownership;
    let view = Arc::clone(round.view());
    match effect {
        Effect::NoteAnswered(node) => {
            if let Some(link) = links.link(node) {
                link.health.record_answer();
            }
        }
        Effect::CountAnswers(nodes) => {
            let count = |node| (node, links.link(node).map(|link| link.health.answers()));
            round.handle_answer_counts(&nodes.into_iter().map(count).collect::<Vec<_>>());
        }
        Effect::BeginExchange(mut nodes) => {
            let spared = spared_members(ownership, round.view());
            nodes.retain(|node| !spared.contains(node));
            roles.reports().begin_round(&round.view().peers().collect::<Vec<_>>());
            let now = context.clock.wall();
            let known = nodes.into_iter().map(|node| (node, roles.reports().known(node)));
            round.handle_exchange_begun(now, known.collect());
        }
        Effect::StoreReport { node, answer, asked_at } => {
            ownership.store_report(&view, node, &answer, asked_at);
        }
        Effect::SetClock => ownership.set_clock(round.view()),
        Effect::ReadEpoch => round.handle_epoch(&epoch(ownership)),
        Effect::ReviewReports => {
            ownership.pending_handovers.give_up(round.unreachable());
            let peers = roles.reports().peers();
            ownership.replication.mark_doubtful_dirty(&peers);
            round.handle_reports(peers, roles.fenced().is_some());
        }
        Effect::LiftFence(count) => {
            if roles.fence().dropped() == Some(count) && roles.fence().lift(count) {
                roles.reports().changed();
                roles.request_round();
                log::info!("fence lifted");
            }
        }
        Effect::MakePlan { peers, withheld } => {
            let own = roles.own_report();
            let plan = ownership.plan(round.view(), &own, &peers, round.unreachable(), &withheld);
            round.handle_plan(RoundPlan { plan, primary: own.primary, peers }, &epoch(ownership));
        }
        Effect::StartPlan(plan) => {
            let start = start_plan(ownership, round, &plan);
            round.handle_plan_started(*plan, start);
        }
        Effect::CompareCopies(copies) => {
            round.handle_comparisons(&compare_copies(ownership, &copies));
        }
        Effect::CompareDigests(node, digests) => {
            round.handle_differing_slots(node, differing_slots(ownership, &digests));
        }
        Effect::RequestRound => roles.request_round(),
        Effect::TakeRoles(claimed) => take_roles(ownership, round, *claimed),
    }
}

fn epoch(ownership: &Ownership) -> Epoch {
    Epoch {
        fences: ownership.roles.fence().count(),
        table: Arc::clone(&ownership.context.view().table),
    }
}

/// Carries out the local part of a plan: drops unwanted copies, and records the handovers that it
/// will request as pending.
fn start_plan(
    ownership: &Ownership,
    round: &Round,
    RoundPlan { plan, .. }: &RoundPlan,
) -> PlanStart {
    for slot in plan.listings.iter() {
        ownership.context.store.lock(slot).header_mut(slot).copy.forget_terms();
    }
    if !plan.drops.is_empty() {
        log::info!(slots = plan.drops.len(), "dropped slots that other nodes now hold");
        for slot in plan.drops.iter() {
            ownership.roles.drop_copy(&mut ownership.context.store.lock(slot), slot);
        }
    }
    for (source, slots) in &plan.syncs {
        log::info!(node = %ownership.context.name(*source), slots = slots.len(), "sync started");
    }
    let begin = |(of, slots): (&NodeId, &SlotSet)| {
        (*of, ownership.pending_handovers.begin(*of, slots.clone()))
    };
    let handovers = plan.handovers.iter().map(begin).collect();
    let next_phase = ownership.follow_phase(plan.progress, round.view());
    ownership.publish_progress(plan.progress);
    let awaits_lease = !plan.takes.is_empty() && {
        let asked = round.reachable();
        ownership.roles.has_granted_lease(|node| asked.contains(&node))
    };
    PlanStart { awaits_lease, handovers, next_phase, attempt: ownership.attempt() }
}

/// Compares other nodes' copies with this node's, and records their terms.
pub(super) fn compare_copies(ownership: &Ownership, copies: &[PeerCopy]) -> Vec<CopyComparison> {
    let me = ownership.context.options.me.tag();
    let compare = |&copy: &PeerCopy| {
        let PeerCopy { slot, held, .. } = copy;
        let mut shard = ownership.context.store.lock(slot);
        let is_equal = shard.header(slot).digest() == held.digest;
        let own = &mut shard.header_mut(slot).copy;
        own.hear_of(held.term);
        let is_own_term = own.term() == held.term && held.term.node == me;
        CopyComparison { copy, is_equal, is_own_term }
    };
    copies.iter().map(compare).collect()
}

/// Returns the slots in which this node's digest is not the given one.
pub(super) fn differing_slots(ownership: &Ownership, digests: &[(Slot, u64)]) -> Vec<Slot> {
    let differs = |(slot, digest): &&(Slot, u64)| {
        ownership.context.store.lock(*slot).header(*slot).digest() != *digest
    };
    digests.iter().filter(differs).map(|(slot, _)| *slot).collect()
}

fn take_roles(ownership: &Ownership, round: &mut Round, roles: ClaimedRoles) {
    let ClaimedRoles { mut attempt, takes } = roles;
    ownership.take_over(&takes, round.unreachable(), &mut attempt);
    let links = ownership.links.unresponsive(round.view());
    let unresponsive: Vec<NodeId> = links.iter().map(|link| link.node).collect();
    round.handle_roles_taken(attempt.to_drive, &unresponsive);
}
