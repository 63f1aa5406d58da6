//! Runs the effects of a [`Round`] on this node, and passes their results back to the round. The
//! round is a state machine without I/O, and an *effect* is its request to read or change this
//! node's own state.

use std::sync::Arc;

use crate::cluster::ClusterState;
use crate::cluster::fault_injection::Rule;
use crate::cluster::replication::link::{Link, ToDrive};
use crate::cluster::view::View;
use crate::peer::wire::message::RoundNotice;
use crate::types::{NodeId, Slot};

use super::mass_join::{skip_strangers, spared_members};
use super::round::Round;
use super::round::effect::{
    ClaimedRoles, CopyComparison, Effect, Epoch, PeerCopy, PlanStart, RoundPlan, SilentMember,
};

/// Begins a round under the current view, and carries out its first effects.
pub(super) fn begin_round(shared: &ClusterState, notice: Option<RoundNotice>) -> Round {
    let view = shared.view();
    let fences = shared.ownership.fence.count();
    let silent_member = |link: &Arc<Link>| {
        let node = link.node;
        let is_pinged = !Rule::FailoverPings.is_broken() && view.peer_address(node).is_some();
        let answers = link.health.answers();
        SilentMember {
            node,
            answers,
            witnesses: is_pinged.then(|| shared.replication.witnesses(&shared.rng, &view, node)),
        }
    };
    let mut silent: Vec<_> =
        shared.replication.unresponsive(&view).iter().map(silent_member).collect();
    skip_strangers(&mut silent, &view, |node| shared.ownership.reports.known(node).is_some());
    let mut round = Round::new(view, fences, silent, notice);
    run_effects(shared, &mut round);
    round
}

/// Carries out the effects of a round until none is left.
pub(super) fn run_effects(shared: &ClusterState, round: &mut Round) {
    while let Some(effect) = round.poll_effect() {
        run_effect(shared, round, effect);
    }
}

fn run_effect(shared: &ClusterState, round: &mut Round, effect: Effect) {
    let ClusterState { ownership, replication, store, .. } = shared;
    match effect {
        Effect::NoteAnswered(node) => {
            if let Some(link) = replication.link(node) {
                link.health.record_answer();
            }
        }
        Effect::CountAnswers(nodes) => {
            let count = |node| (node, replication.link(node).map(|link| link.health.answers()));
            round.handle_answer_counts(&nodes.into_iter().map(count).collect::<Vec<_>>());
        }
        Effect::GiveUpUnreachable => {
            for link in round.unreachable().iter().filter_map(|node| replication.link(*node)) {
                link.set_unreachable();
            }
            ownership.pending_handovers.give_up(round.unreachable());
        }
        Effect::BeginExchange(mut nodes) => {
            let spared = spared_members(shared, round.view());
            nodes.retain(|node| !spared.contains(node));
            ownership.reports.begin_round(&round.view().peers().collect::<Vec<_>>());
            let now = shared.clock.wall();
            let known = nodes.into_iter().map(|node| (node, ownership.reports.known(node)));
            round.handle_exchange_begun(now, known.collect());
        }
        Effect::StoreReport { node, answer, asked_at } => {
            shared.store_report(round.view(), node, &answer, asked_at);
        }
        Effect::SetClock => shared.set_clock(round.view()),
        Effect::ReadEpoch => round.handle_epoch(&epoch(shared)),
        Effect::ReviewReports => {
            let peers = ownership.reports.peers();
            shared.mark_doubtful_dirty(&peers);
            round.handle_reports(peers, shared.fenced().is_some());
        }
        Effect::ListFencedSlots => {
            let with_slots = |count| (count, store.slots_where(|header| header.copy.is_fenced()));
            round.handle_fenced_slots(ownership.fence.dropped().map(with_slots));
        }
        Effect::LiftFence { count, slots, terms } => {
            shared.ownership.lift_fence(&shared.store, round.view(), count, &slots, &terms);
        }
        Effect::MakePlan(peers) => {
            let own = shared.own_report();
            shared.recovery.forget_last_run(&shared.ownership, &own.primary);
            let plan = shared.plan(round.view(), &own, &peers, round.unreachable());
            round.handle_plan(RoundPlan { plan, primary: own.primary, peers }, &epoch(shared));
        }
        Effect::StartPlan(plan) => {
            let start = start_plan(shared, round.view(), &plan);
            round.handle_plan_started(*plan, start);
        }
        Effect::CompareCopies(copies) => round.handle_comparisons(&compare_copies(shared, &copies)),
        Effect::CompareDigests(node, digests) => {
            round.handle_differing_slots(node, differing_slots(shared, &digests));
        }
        Effect::RequestRound => ownership.request_round(),
        Effect::TakeRoles(roles) => take_roles(shared, round, *roles),
    }
}

fn epoch(shared: &ClusterState) -> Epoch {
    Epoch { fences: shared.ownership.fence.count(), table: Arc::clone(&shared.view().table) }
}

/// Carries out the local part of a plan: turns nodes that have left a replica set into followers,
/// starts new terms for slots whose replica set has lost a node, drops unwanted copies and records
/// the handovers that it will request as pending.
fn start_plan(
    shared: &ClusterState,
    view: &View,
    RoundPlan { plan, peers, .. }: &RoundPlan,
) -> PlanStart {
    let mut to_drive = ToDrive::new();
    let is_settling = shared.update_former_replicas(view, peers, &mut to_drive);
    shared.renew_terms(view, &mut to_drive);
    if !plan.drops.is_empty() {
        tracing::info!(slots = plan.drops.len(), "dropped slots that other nodes now hold");
        for slot in plan.drops.iter() {
            shared.ownership.drop_copy(&mut shared.store.lock(slot), slot);
        }
    }
    for (source, slots) in &plan.syncs {
        tracing::info!(node = %shared.name(*source), slots = slots.len(), "sync started");
    }
    let mut handovers = Vec::new();
    for (of, slots) in &plan.handovers {
        handovers.push((*of, shared.ownership.pending_handovers.begin(*of, slots.clone())));
    }
    let turns_active = shared.follow_phase(plan.progress, view);
    shared.ownership.publish_progress(&shared.metrics, plan.progress);
    PlanStart {
        to_drive,
        is_settling,
        handovers,
        turns_active,
        attempt: shared.ownership.attempt(),
    }
}

/// Compares other nodes' copies with this node's, and records their terms.
pub(super) fn compare_copies(shared: &ClusterState, copies: &[PeerCopy]) -> Vec<CopyComparison> {
    let me = shared.options.me.tag();
    let compare = |&copy: &PeerCopy| {
        let PeerCopy { slot, held, .. } = copy;
        let mut shard = shared.store.lock(slot);
        let is_equal = shard.header(slot).digest() == held.digest;
        let own = &mut shard.header_mut(slot).copy;
        own.hear_of(held.term);
        let is_own_term = own.term() == held.term && held.term.node == me;
        CopyComparison { copy, is_equal, is_own_term }
    };
    copies.iter().map(compare).collect()
}

/// Returns the slots in which this node's digest is not the given one.
pub(super) fn differing_slots(shared: &ClusterState, digests: &[(Slot, u64)]) -> Vec<Slot> {
    let differs =
        |(slot, digest): &&(Slot, u64)| shared.store.lock(*slot).header(*slot).digest() != *digest;
    digests.iter().filter(differs).map(|(slot, _)| *slot).collect()
}

fn take_roles(shared: &ClusterState, round: &mut Round, roles: ClaimedRoles) {
    let ClaimedRoles { mut attempt, takes, promotes } = roles;
    shared.promote_all(round.view(), &promotes, &mut attempt);
    shared.take_over(&takes, round.unreachable(), &mut attempt);
    let links = shared.replication.unresponsive(round.view());
    let unresponsive: Vec<NodeId> = links.iter().map(|link| link.node).collect();
    round.handle_roles_taken(attempt.to_drive, &unresponsive);
}
