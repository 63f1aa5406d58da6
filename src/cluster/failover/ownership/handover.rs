//! Handover: the next primary of a slot asks the current one for the role.
//!
//! Node A is the next primary, and B is the current one. A first fetches the slots' `use_counts`,
//! for up to a second. It fetches any others after the handover, while B still has its copy.
//!
//! 1. A sends `Handover` with the slots. If both are primaries after a split, A first
//!    compares their copies.
//! 2. B checks in its own view that A is in the replica set, and that A precedes B, unless B is
//!    paused or outside the set. It omits slots that are dirty or under repair for A, so A lacks no
//!    acknowledged write.
//! 3. Under each slot's lock, B gives up the role and records A as its successor.
//! 4. B waits until its queue for A has drained. It then answers with the term, the clock, the
//!    watermarks, the reserved keys and its roster, and says which holders have every write.
//! 5. A takes the role under the next term, if it knows that roster, and so every holder.
//!
//! | failure | result |
//! |---|---|
//! | The queue takes over a second, or A misses a write. | B takes the role back. |
//! | The answer is lost. | A asks again and B repeats it, unless B was fenced or the slot was claimed. While A waits, it rejects claims. |
//! | A finds B unreachable, and another node claims the slot. | A ignores a late answer. |
//! | A dies. | The slot has no primary, and the next node claims it. |
//! | Another holder did not get all of B's writes. | The slot is dirty for it, and A repairs it. |
//! | A repair is running. | It stops for this slot, and leaves it dirty. |

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::{NodeId, Phase, Slot, SlotSet, WallMillis};
use chickadee_peer::ServerAnswer;
use chickadee_peer::wire::message::{EventHandover, Request, Response, SlotHandover};
use chickadee_store::Store;
use chickadee_system::runtime::clock::within;

use super::attempt::ClaimAttempt;
use super::{Ownership, Reconciler};
use crate::events::observers::event_handover::FinalExpiries;
use crate::events::observers::event_log::ORDERING_WAIT;
use crate::failover::roles::watermarks;
use crate::peers::link::peer_health::Liveness;
use crate::view::View;

/// The longest time that a handover waits for earlier writes to reach the requester.
const HANDOVER_DRAIN: Duration = Duration::from_secs(1);
/// The longest time that a handover waits for earlier writes to reach the other copies. The next
/// primary repairs the copies that have not received them by then.
const HOLDERS_DRAIN: Duration = Duration::from_millis(100);

impl Reconciler {
    /// Asks `primary` to hand over `slots`. First repairs the slots in `both`, for which both this
    /// node and `primary` currently act as the primary.
    pub(super) async fn ask_handover(
        self: &Arc<Self>,
        primary: NodeId,
        slots: &Arc<SlotSet>,
        both: &SlotSet,
    ) {
        let missing_counts = self.fetch_use_counts(primary, slots).await;
        if !self.ownership.pending_handovers.contains(slots) {
            return;
        }
        if let Some(link) = self.links.link(primary) {
            both.iter().for_each(|slot| link.set_dirty(slot));
        }
        if !both.is_empty()
            && let Err(error) = self.transfer.repair_with(primary, both).await
        {
            log::info!(node = %self.context.name(primary), %error, "repair before a handover failed");
            return;
        }
        let mut attempt = self.ownership.attempt();
        let pause = self.ownership.observers.expiry_pauses.begin(&self.context.clock);
        let request = Request::Handover { slots: SlotSet::clone(slots), paused_at: pause.since };
        let call =
            self.calls.peers.call(primary, request.encode(), self.context.options.op_timeout);
        let Ok(answer) = call.await else { return };
        let Some(Response::HandedOver(handed_over, events, roster)) = Response::decode(&answer)
        else {
            return;
        };
        if roster.follows(self.context.view().roster.id) {
            self.catch_up_with(primary).await;
        }
        let own = self.context.view().roster.id;
        if self.ownership.pending_handovers.contains(slots)
            && (own == roster || own.follows(roster))
        {
            if events.has_readers {
                self.ownership.observers.events.expect_readers(self.context.clock.now());
            }
            attempt.events = events.slots;
            let taken = self.ownership.accept(primary, &handed_over, &mut attempt);
            self.replicator.drive(attempt.to_drive);
            if taken > 0 {
                log::info!(node = %self.context.name(primary), slots = taken, "slots taken over by handover");
                self.finish_use_counts(missing_counts);
                self.roles.request_round();
            }
        }
    }

    /// Answers a node's request to hand over `slots`. `paused_at` is the time at which the
    /// requester paused its expiries.
    pub(crate) fn serve_handover(
        self: &Arc<Self>,
        requester: NodeId,
        slots: &SlotSet,
        paused_at: WallMillis,
    ) -> ServerAnswer {
        let reconciler = Arc::clone(self);
        let Some(link) = reconciler.links.link(requester) else {
            let nothing = Response::HandedOver(
                Vec::new(),
                EventHandover::default(),
                self.context.view().roster.id,
            );
            return ServerAnswer::Now(nothing.encode());
        };
        let drops = link.drops();
        let mut attempt = reconciler.ownership.attempt();
        let pause = self.ownership.observers.expiry_pauses.begin(&self.context.clock);
        let mut expiries = FinalExpiries::new(paused_at);
        let mut handed_over = reconciler.ownership.hand_over(
            &reconciler.context.view(),
            requester,
            slots,
            &mut expiries,
        );
        let events = expiries.finish(&self.ownership.observers.events);
        attempt.events.clone_from(&events.slots);
        let ends = link.ends_of(handed_over.iter().map(|handover| handover.slot));
        ServerAnswer::Later(Box::pin(async move {
            let drained = within(HANDOVER_DRAIN, link.drain(&ends, drops)).await == Some(true);
            if drained {
                reconciler.ownership.drain_holders(&mut handed_over).await;
                let log = &reconciler.ownership.observers.events;
                log.wait_until_delivered(&reconciler.context.clock, ORDERING_WAIT).await;
            }
            // A slot is handed over only if the requester has all its writes. Even after the queues
            // have drained, it may lack some if the slot has become dirty in the meantime, or is
            // being repaired. This node takes such slots back.
            let has_all =
                |handover: &SlotHandover| drained && !link.dirty_slots().contains(handover.slot);
            let (mut handover, kept): (Vec<_>, Vec<_>) = handed_over.into_iter().partition(has_all);
            reconciler.ownership.take_back(&kept, requester, &mut attempt);
            drop(pause);
            reconciler.replicator.drive(attempt.to_drive);
            handover
                .retain(|handover| is_handed_over(&reconciler.context.store, handover, requester));
            Response::HandedOver(handover, events, reconciler.context.view().roster.id).encode()
        }))
    }
}

impl Ownership {
    /// Gives up the primary role in favour of `requester`, for each of `slots` that meets all these
    /// conditions:
    ///
    /// - this node has the role, and its read leases on the slot have ended;
    /// - the requester precedes this node in the slot's replica set, according to this node's view
    ///   (see `comes_before` for the exceptions), and has missed no write;
    /// - `expiries` is not full yet.
    ///
    /// If the request is repeated, the result again includes the slots that were already handed to
    /// `requester`.
    pub(crate) fn hand_over(
        &self,
        view: &View,
        requester: NodeId,
        slots: &SlotSet,
        expiries: &mut FinalExpiries,
    ) -> Vec<SlotHandover> {
        let wall = self.context.clock.wall();
        let link = self.links.link(requester);
        let missed = link.map_or_else(SlotSet::new, |link| link.dirty_slots().all());
        let may_have = |slot: &Slot| {
            comes_before(view, requester, *slot)
                && view.roster.holds(requester, *slot)
                && !missed.contains(*slot)
                && !self.replication.is_leased(*slot)
        };
        let mut handed_over = Vec::new();
        for slot in slots.iter().filter(may_have) {
            if expiries.is_full() {
                break;
            }
            let mut shard = self.context.store.lock(slot);
            let clock = shard.clock_mut().last(wall);
            let header = shard.header_mut(slot);
            let was_primary = header.copy.is_primary();
            if !header.copy.hand_over(requester) {
                continue;
            }
            debug_assert!(!header.copy.is_primary(), "the role ends before it is handed over");
            let term = header.copy.term();
            let watermarks = header.watermarks.to_vec();
            let others = view.links(slot).map(|link| link.node).filter(|node| *node != requester);
            let holders = others.map(|node| (node, false)).collect();
            if was_primary {
                expiries.report(&self.observers.events, &shard, slot, self.context.wall());
            }
            let reserved = self.key_locks.reserved_keys(&mut shard, slot);
            drop(shard);
            self.roles.hints().set(slot, requester, 0);
            handed_over.push(SlotHandover { slot, term, clock, watermarks, holders, reserved });
        }
        if !handed_over.is_empty() {
            for handover in &handed_over {
                self.observers.waits.wake_for_lost_slots(handover.slot..=handover.slot);
            }
            self.roles.reports().changed();
            self.context.metrics.cluster.handovers_given.increment(handed_over.len() as u64);
        }
        handed_over
    }

    /// Takes back slots whose handover failed, except those that are no longer recorded as handed
    /// to `requester` under the same term.
    pub(crate) fn take_back(
        &self,
        handed_over: &[SlotHandover],
        requester: NodeId,
        attempt: &mut ClaimAttempt,
    ) {
        for handover in handed_over
            .iter()
            .filter(|handover| is_handed_over(&self.context.store, handover, requester))
        {
            // New members of the replica set may lack writes. A view that was published during the
            // handover did not mark the slot as dirty for them, because only a primary does that.
            self.take_and_repair(handover.slot, attempt, |_| true);
        }
    }

    /// Takes the primary role of those handed-over slots whose copy on this node is in sync, and
    /// returns their number. `from` is the node that handed them over.
    ///
    /// If this node's copy already has the term under which `from` was the primary, it has every
    /// write of that term, which proves the copies of the two nodes equal. Otherwise the slot is
    /// marked as dirty for `from`, so that they are repaired. That happens after a partition, or if
    /// nothing was written under the term, so that this node never adopted it.
    pub(crate) fn accept(
        &self,
        from: NodeId,
        handed_over: &[SlotHandover],
        attempt: &mut ClaimAttempt,
    ) -> usize {
        let wall = self.context.clock.wall();
        let link = self.links.link(from);
        let mut taken = 0;
        for handover in handed_over {
            let in_sync = {
                let mut shard = self.context.store.lock(handover.slot);
                shard.clock_mut().advance(wall, handover.clock);
                let header = shard.header_mut(handover.slot);
                let followed = header.copy.term() == handover.term;
                if !followed {
                    // The copies may differ, which clients see as changes without events.
                    attempt.events.remove(&handover.slot);
                }
                header.copy.catch_up_with(handover.term);
                watermarks::inherit(header, &handover.watermarks);
                if followed {
                    watermarks::raise(header, from, handover.clock);
                } else if let Some(link) = &link {
                    link.set_dirty(handover.slot);
                }
                header.copy.is_in_sync()
            };
            for (node, _) in handover.holders.iter().filter(|(_, arrived)| !arrived) {
                if let Some(link) = self.links.link(*node) {
                    link.set_dirty(handover.slot);
                }
            }
            if in_sync {
                self.key_locks.adopt_reservations(handover.reserved.iter().copied());
                // This node's roster may have holders that `from` did not replicate to.
                let is_known = |node| handover.holders.iter().any(|(known, _)| *known == node);
                let lacks = |node| node != from && !is_known(node);
                self.take_and_repair(handover.slot, attempt, lacks);
                taken += 1;
            }
        }
        self.context.metrics.cluster.handovers.increment(taken as u64);
        taken
    }

    /// Waits at most `HOLDERS_DRAIN` for the queued writes to reach the other holders
    /// of handed-over slots, and records in `handed_over` which nodes have them all. The
    /// wait is needed because these writes carry the old term, so those nodes refuse them once they
    /// know the next term.
    pub(crate) async fn drain_holders(&self, handed_over: &mut [SlotHandover]) {
        let nodes: BTreeSet<NodeId> = handed_over
            .iter()
            .flat_map(|handover| handover.holders.iter().map(|(n, _)| *n))
            .collect();
        let deadline = self.context.clock.now() + HOLDERS_DRAIN;
        let mut arrived = Vec::new();
        for node in nodes {
            let Some(link) = self.links.link(node) else { continue };
            let left = deadline.saturating_since(self.context.clock.now());
            let drops = link.drops();
            let ends = link.ends_of(handed_over.iter().map(|handover| handover.slot));
            if within(left, link.drain(&ends, drops)).await == Some(true) {
                arrived.push(node);
            }
        }
        for handover in handed_over {
            for (node, all) in &mut handover.holders {
                let dirty = self
                    .links
                    .link(*node)
                    .is_some_and(|link| link.dirty_slots().contains(handover.slot));
                *all = arrived.contains(node) && !dirty;
            }
        }
    }
}

/// Returns whether a slot that was handed to `requester` is still handed over. This node may have
/// taken it back meanwhile, because an earlier request from `requester` for the same slot was still
/// being served, and then failed.
pub(crate) fn is_handed_over(store: &Store, handover: &SlotHandover, requester: NodeId) -> bool {
    let shard = store.lock(handover.slot);
    let copy = &shard.header(handover.slot).copy;
    !copy.is_primary() && copy.successor() == Some(requester) && copy.term() == handover.term
}

/// Returns whether `requester` is entitled to the role in this node's view: it is in the replica
/// set and not gone, and this node comes later in the set or is not in it. If this node is paused,
/// the members that come after it in the replica set are entitled too.
fn comes_before(view: &View, requester: NodeId, slot: Slot) -> bool {
    let mut set = view.replica_set(slot);
    match set.find(|placed| placed.node == requester || placed.node == view.me) {
        Some(first) if first.node == requester => first.liveness != Liveness::Gone,
        Some(_) => view.phase == Phase::Paused && set.any(|later| later.node == requester),
        None => false,
    }
}
