//! Takes the primary role of slots without a primary, when this node's copy is in sync or is the
//! newest.
//!
//! The module `plan` selects the slots, and `round` merges the other copies into this node's before
//! it calls these functions. Every change happens under the slot's shard lock. A change of role
//! also raises the revision (the change counter) of this node's slot report.
//!
//! # Promoting a copy
//!
//! If a slot has no in-sync copy, the node with the most recent copy from before a restart declares
//! it in sync, even if it is empty or outside the replica set. If no node kept a copy, the first of
//! the replica set declares its own, which is usually empty. Either merges stale copies first, as
//! in a claim.
//!
//! Such a copy may not know the slot's last term, so its new term also exceeds those that nodes
//! without a copy remember. They would otherwise depose the new primary, and make its copy stale.
//!
//! Promotion waits for any node that may have a newer copy:
//!
//! - It waits while a member of the replica set is gone or has never reported, or any paused
//!   member is still on the ring. If any node has copies from before a restart, it also waits for
//!   every dead member, which may have been a custodian.
//! - A restarted cluster waits for its absent members, unless every slot has a current copy
//!   (`roles::restart`).
//!
//! A slot that starts empty while members are dead gets a *hollow term*, with the counter 0. Every
//! other term beats it, because this node may be the one that is cut off.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use chickadee_base::log;
use chickadee_base::types::{MemberState, NodeId, Slot, SlotSet, Term};
use chickadee_peer::wire::message::SlotFloor;
use chickadee_peer::wire::replication::ReplicationOp;
use chickadee_store::Shard;
use chickadee_system::runtime::tasks::lock;

use super::Ownership;
use super::attempt::ClaimAttempt;
use crate::failover::roles::flush_log::may_follow;
use crate::failover::roles::restart::late_members::StartedSlots;
use crate::peers::link::ToDrive;
use crate::peers::link::write_batch::WriteBatch;
use crate::view::View;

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
            self.observers.events.note_taken(slot, self.context.wall(), reported_until);
            self.announce_term(&shard, slot, &mut attempt.to_drive);
            self.roles.warm_restart().note_served();
            self.roles.reports().changed();
        }
    }

    /// Sends a slot's new term to its replicas, and updates this node's hint.
    fn announce_term(&self, shard: &Shard, slot: Slot, to_drive: &mut ToDrive) {
        debug_assert!(shard.header(slot).copy.is_primary(), "only a primary announces a term");
        let write_batch = WriteBatch::of_primary(slot, shard.header(slot), ReplicationOp::Primary);
        self.replication.queue(&self.context.view.load(), shard, slot, &write_batch, to_drive);
        self.roles.hints().set(
            slot,
            self.context.options.me,
            shard.header(slot).copy.term().counter,
        );
    }

    /// Starts a new term for each of this primary's slots whose replica set has lost a node since
    /// the last call, unless the slot has a hollow term. If that node returns to the set, its older
    /// term shows that its copy is behind.
    pub(super) fn renew_terms(&self, view: &View, to_drive: &mut ToDrive) {
        let last = std::mem::replace(&mut *lock(&self.term_placement), Arc::clone(&view.placement));
        if last.id() == view.placement.id() {
            return;
        }
        let is_left =
            |slot: &Slot| last.replica_set(*slot).any(|node| !view.placement.holds(node, *slot));
        for slot in self.roles.own_report().primary.iter().filter(is_left) {
            let mut shard = self.context.store.lock(slot);
            let header = shard.header_mut(slot);
            if header.copy.is_primary() && !header.copy.term().is_hollow() {
                header.copy.go_above(Term::default(), view.me);
                self.announce_term(&shard, slot, to_drive);
            }
        }
    }

    /// Takes the primary role of a slot without a handover.
    ///
    /// The last primary's followers are unknown. So nodes that were syncing from it must request
    /// their sync again, and the copies in the replica set are repaired. A node outside the set
    /// that reports an in-sync copy becomes a follower in the next round, and its copy is repaired
    /// then.
    ///
    /// The term advances by two: the last primary may have handed the role to a node that took the
    /// next term and is now isolated.
    pub(crate) fn take_free(&self, slot: Slot, attempt: &mut ClaimAttempt) {
        {
            let mut shard = self.context.store.lock(slot);
            let header = shard.header_mut(slot);
            header.followers.clear();
            header.copy.leave_out_a_term();
        }
        self.take_and_repair(slot, attempt, |_| true);
    }

    /// Takes the primary role. `lacks` selects the members of the replica set that may lack writes.
    /// Their copies are repaired before any handover to them.
    pub(super) fn take_and_repair(
        &self,
        slot: Slot,
        attempt: &mut ClaimAttempt,
        lacks: impl Fn(NodeId) -> bool,
    ) {
        let mark_dirty = |view: &View| {
            view.links(slot).filter(|link| lacks(link.node)).for_each(|link| link.set_dirty(slot));
        };
        let view = self.context.view();
        mark_dirty(&view);
        self.take(slot, attempt);
        // A view may have been published meanwhile. Publishing marks a slot as dirty for new
        // replicas only if this node is its primary, which it may not have been yet. So mark them
        // here.
        let later = self.context.view();
        if !Arc::ptr_eq(&view, &later) {
            mark_dirty(&later);
        }
    }

    /// Declares this node's copy in sync because no other is, and makes this node the primary. Does
    /// nothing if the copy is in sync already, or if this node has been fenced since the attempt
    /// began.
    ///
    /// If this node has no entries of the slot and members are dead, this node may be cut off from
    /// the cluster, while those members still serve the slot with all its data. So it takes a
    /// *hollow* term, which every other term beats: when the partition heals, the side with the
    /// data wins. Returns whether the slot starts under a hollow term.
    pub(crate) fn promote(&self, view: &View, slot: Slot, attempt: &mut ClaimAttempt) -> bool {
        let some_are_dead = view
            .table
            .members
            .iter()
            .any(|it| it.state == MemberState::Dead && !it.identity.is_placeholder());
        let mut shard = self.context.store.lock(slot);
        if self.is_fenced_since(attempt) || shard.header(slot).copy.is_in_sync() {
            return false;
        }
        shard.receipts.note_discontinuity(None, self.context.clock.now());
        let header = shard.header_mut(slot);
        // A restored copy without keys still knows more than an absent one.
        let is_emptied = header.copy.as_of() != 0 && !header.copy.is_stale();
        if header.has_entries() || is_emptied || !some_are_dead {
            header.copy.declare_in_sync();
            header.copy.hear_of(attempt.remembered);
            drop(shard);
            self.take_free(slot, attempt);
            return false;
        }
        let has_begun = header.copy.begin_hollow(view.me, attempt.since);
        if has_begun {
            self.observers.events.note_taken(slot, self.context.wall(), None);
            self.roles.hints().set(slot, view.me, Term::HOLLOW);
            self.roles.reports().changed();
        }
        has_begun
    }

    /// Declares copies in sync, and takes the primary role of their slots.
    pub(super) fn promote_all(&self, view: &View, slots: &SlotSet, attempt: &mut ClaimAttempt) {
        if slots.is_empty() {
            return;
        }
        self.repeat_flushes(slots, attempt);
        let damage = self.assess_damage(view, slots, attempt);
        let kept = self.roles.own_report().kept_slots;
        let mut started = StartedSlots::default();
        let mut promoted = SlotSet::new();
        let mut stale = SlotSet::new();
        for slot in slots.iter() {
            let is_hollow = self.promote(view, slot, attempt);
            if !self.context.store.lock(slot).header(slot).copy.is_in_sync() {
                continue;
            }
            promoted.insert(slot);
            if is_hollow || damage.lost.contains(slot) {
                started.lost.insert(slot);
            } else if damage.rolled_back.contains(slot) {
                started.rolled_back.insert(slot);
            } else if damage.stale.contains(slot) {
                stale.insert(slot);
            }
        }
        self.report_stale(&stale);
        self.roles.provisional.keep_inherited(&self.context.store, &promoted);
        started.all = promoted.intersection(&kept);
        if self.roles.has_provisional_snapshot() {
            self.roles.provisional.taint(&started.all);
        }
        for damaged in [&started.lost, &started.rolled_back, &stale] {
            started.all.union_with(damaged);
        }
        self.record_late_members(view, &started, started.lost.is_empty() && stale.is_empty());
        let lost = started.lost.len();
        let rolled_back = started.rolled_back.len();
        if rolled_back > 0 {
            self.roles.warm_restart().count_rolled_back(rolled_back);
            log::warn!(slots = rolled_back, "slots went back to a snapshot");
        }
        if lost + rolled_back > 0 {
            self.roles.note_loss();
            self.has_new_loss.store(true, Ordering::Relaxed);
            self.roles.request_round();
        }
        if lost == 0 && view.table.members.len() == 1 {
            return;
        }
        let slots = slots.len();
        self.context.metrics.cluster.promoted.increment(slots as u64);
        if lost > 0 {
            self.roles.count_lost(lost);
            log::warn!(slots = lost, "slots had no copy left and begin empty");
        } else {
            log::info!(slots, "no copy was in sync: this node's was declared in sync");
        }
    }

    /// Applies the flushes that any node has logged, and that restored copies of `slots` lack.
    fn repeat_flushes(&self, slots: &SlotSet, attempt: &mut ClaimAttempt) {
        let mut floors = std::mem::take(&mut attempt.floors);
        floors.extend(self.roles.flush_log.floors_of(slots));
        for SlotFloor { slot, db, version } in floors {
            let mut shard = self.context.store.lock(slot);
            let copy = &shard.header(slot).copy;
            let is_restored = slots.contains(slot) && !copy.is_in_sync() && copy.as_of() != 0;
            if is_restored && may_follow(version, copy.as_of()) {
                shard.clock_mut().observe(self.context.wall(), version.clock);
                shard.set_floor(slot, db, version);
            }
        }
    }

    /// Reports slots that this node has taken over with copies that had missed writes.
    fn report_stale(&self, slots: &SlotSet) {
        if !slots.is_empty() {
            self.roles.count_stale(slots);
            self.has_new_loss.store(true, Ordering::Relaxed);
            log::warn!(slots = slots.len(), "slots went back to a copy that had missed writes");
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
        let behind = self.roles.slots_with_lost_writes().intersection(takes);
        takes.iter().for_each(|slot| self.take_free(slot, attempt));
        let is_taken = |slot: &Slot| self.context.store.lock(*slot).header(*slot).copy.is_primary();
        self.report_stale(&behind.iter().filter(is_taken).collect());
        self.roles.count_taken_over(slots);
        self.context.metrics.cluster.failovers.increment(from_unreachable as u64);
        self.context.metrics.cluster.handovers_death.increment((slots - from_unreachable) as u64);
        log::info!(slots, from_unreachable, "slots without a primary taken over");
    }
}
