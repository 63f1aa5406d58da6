//! Takes the primary role of slots without a primary, when this node's copy is current.
//!
//! The module `plan` selects the slots, and `round` merges the other copies into this node's before
//! it calls these functions. Every change happens under the slot's shard lock. A change of role
//! also raises the revision (the change counter) of this node's slot report.
//!
//! A copy from a snapshot knows no term. So a new term also exceeds those that nodes without a
//! current copy remember, which would otherwise depose the new primary.

use std::collections::BTreeSet;

use chickadee_base::log;
use chickadee_base::types::{NodeId, Slot, SlotSet};
use chickadee_peer::wire::message::SlotFloor;
use chickadee_peer::wire::replication::ReplicationOp;
use chickadee_store::Shard;
use chickadee_system::runtime::tasks::lock;

use super::Ownership;
use super::attempt::ClaimAttempt;
use crate::copies::replication::queue::queue;
use crate::failover::roles::flush_log::may_follow;
use crate::peers::link::ToDrive;
use crate::peers::link::write_batch::WriteBatch;

impl Ownership {
    /// Makes this node the primary under a new term, if its copy is in sync and, since the attempt
    /// began, this node has not been fenced and no other node has claimed the slot.
    ///
    /// The term is sent to the replicas at once, because the next failover must exceed it even if
    /// nothing was written under it.
    fn take(&self, slot: Slot, attempt: &mut ClaimAttempt) {
        let mut shard = self.context.store.lock(slot);
        let header = shard.header_mut(slot);
        let me = self.context.options.me;
        let newest = header.newest_term();
        let previous = header.copy.term();
        if !self.is_fenced_since(attempt) && header.copy.take(me, newest, attempt.since) {
            // The counter saturates, so the new term may have the same counter as the previous one.
            debug_assert!(header.copy.term().counter >= previous.counter, "terms only grow");
            debug_assert_eq!(header.copy.term().node, me.tag(), "a primary has its own term");
            // A replica that was short of memory may have dropped keys without an event.
            let events = attempt.events.get(&slot).filter(|it| it.live_keys <= header.keys());
            let reported_until = events.map(|it| it.reported_until);
            self.observers.changes.note_all(&*self.context.clock);
            self.observers.events.note_taken(slot, self.context.wall(), reported_until);
            self.announce_term(&shard, slot, &mut attempt.to_drive);
            self.roles.reports().changed();
        }
    }

    /// Sends a slot's new term to its replicas, and updates this node's hint.
    fn announce_term(&self, shard: &Shard, slot: Slot, to_drive: &mut ToDrive) {
        debug_assert!(shard.header(slot).copy.is_primary(), "only a primary announces a term");
        let write_batch = WriteBatch::of_primary(slot, shard.header(slot), ReplicationOp::Primary);
        queue(&self.context.view.load(), slot, &write_batch, to_drive);
        self.roles.hints().set(
            slot,
            self.context.options.me,
            shard.header(slot).copy.term().counter,
        );
    }

    /// Takes the primary role of a slot without a handover.
    ///
    /// Nodes that were syncing from the last primary must request their sync again, and the other
    /// copies are repaired.
    ///
    /// The term advances by two: the last primary may have handed the role to a node that took the
    /// next term and is now isolated.
    pub(crate) fn take_free(&self, slot: Slot, attempt: &mut ClaimAttempt) {
        {
            let mut shard = self.context.store.lock(slot);
            let header = shard.header_mut(slot);
            header.copy.hear_of(attempt.remembered);
            header.copy.leave_out_a_term();
        }
        self.take_and_repair(slot, attempt, |_| true);
    }

    /// Takes the primary role. `lacks` selects the holders that may lack writes.
    /// Their copies are repaired before any handover to them.
    pub(super) fn take_and_repair(
        &self,
        slot: Slot,
        attempt: &mut ClaimAttempt,
        lacks: impl Fn(NodeId) -> bool,
    ) {
        let view = self.context.view();
        view.links(slot).filter(|link| lacks(link.node)).for_each(|link| link.set_dirty(slot));
        self.take(slot, attempt);
    }

    /// Applies the flushes that any node has logged, and that the old copies of `slots` lack.
    fn repeat_flushes(&self, slots: &SlotSet, attempt: &mut ClaimAttempt) {
        let mut floors = std::mem::take(&mut attempt.floors);
        floors.extend(self.roles.flush_log.floors_of(slots));
        for SlotFloor { slot, db, version } in floors {
            let mut shard = self.context.store.lock(slot);
            let copy = &shard.header(slot).copy;
            let is_old = slots.contains(slot) && copy.as_of() != 0;
            if is_old && may_follow(version, copy.as_of()) {
                shard.clock_mut().observe(self.context.wall(), version.clock);
                shard.set_floor(slot, db, version);
            }
        }
    }

    /// Takes the primary role of slots that have no primary.
    pub(super) fn take_over(
        &self,
        takes: &SlotSet,
        unreachable: &BTreeSet<NodeId>,
        attempt: &mut ClaimAttempt,
    ) {
        if takes.is_empty() {
            return;
        }
        let slots = takes.len();
        let mut orphans = SlotSet::new();
        for node in unreachable {
            orphans.union_with(&self.roles.reports().last_primary(*node));
        }
        let from_unreachable = takes.iter().filter(|slot| orphans.contains(*slot)).count();
        let salvaged = lock(&self.salvaged).intersection(takes);
        lock(&self.salvaged).subtract(&salvaged);
        self.repeat_flushes(&salvaged, attempt);
        let reserved = attempt.reserved.drain(..).filter(|key| takes.contains(key.slot));
        self.key_locks.adopt_reservations(reserved.chain(self.key_locks.waves.keys_in(takes)));
        takes.iter().for_each(|slot| self.take_free(slot, attempt));
        self.roles.count_taken_over(slots);
        self.context.metrics.cluster.failovers.increment(from_unreachable as u64);
        self.context.metrics.cluster.handovers_death.increment((slots - from_unreachable) as u64);
        log::info!(slots, from_unreachable, "slots without a primary taken over");
    }
}
