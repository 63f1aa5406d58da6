//! Settles this node's copies and provisional writes after a split, when it lifts its fence.
//!
//! A member is *defeated* if a majority has excluded it, and has removed it from the ring or the
//! member has served provisionally. Its terms then count for nothing:
//!
//! 1. It drops its replication queues and describes its copies to nobody. It passes the exclusion
//!    on to the members of its side, some of which the majority may not know.
//! 2. When it lifts its fence, it gives up each copy that the other side has in sync. It drops
//!    those that its side has written. The others stay as stale copies until a sync has replaced
//!    them.
//! 3. It sends the keys of its journal (`roles::provisional`) in `CarryOver`, with the clock of the
//!    slot's last write before the split. The primary applies one unless the key has a later
//!    version or, for a missing key, the slot has a later floor or eviction watermark. A flush
//!    raises the floor to the last version from before that clock.
//!
//! Winners that have accepted no write take nothing away. The copies with writes that cannot be
//! carried over, and those of slots that the winners have started empty, stay in sync, and a repair
//! merges them. Otherwise the member first sets aside what may be the last copy of some keys. It
//! always does so if the winners have lost data in a crash.
//!
//! A member that a majority has excluded only briefly keeps its copies, unless another follows a
//! higher term. If such a stale copy still differs after two sync attempts, it is dropped, so that
//! its unacknowledged writes do not appear later. With `cluster.acks = "one"` it is merged instead.
//! For the same reason, the member takes part in no repair until it has lifted its fence.

use std::collections::BTreeMap;

use chickadee_base::log;
use chickadee_base::types::{NodeId, Slot, SlotSet, Term};
use chickadee_peer::wire::message::{CopyDescription, Terms};

use super::Ownership;
use crate::failover::roles::quorum_state::{Defeat, DefeatKind};
use crate::view::View;

/// The other members' copies of the slots that this node held when it was fenced.
#[derive(Clone, Copy)]
pub(super) struct OtherCopies<'a> {
    pub(super) slots: &'a SlotSet,
    pub(super) terms: &'a BTreeMap<NodeId, Terms>,
}

impl OtherCopies<'_> {
    /// Returns the copies of the slot with this position in `slots`.
    fn at(self, index: usize) -> impl Iterator<Item = (NodeId, CopyDescription)> {
        self.terms.iter().filter_map(move |(node, it)| Some((*node, (*it.held.get(index)?)?)))
    }

    /// Returns the highest term among the winners' copies of each slot.
    fn winning_terms(self, defeat: &Defeat, have_winners_crashed: bool) -> BTreeMap<Slot, Term> {
        let highest = |(index, slot)| {
            // A majority starts a slot empty only after it has removed its nodes from the ring.
            let counts_if_empty = defeat.kind > DefeatKind::Outvoted;
            let winners = self.at(index).filter(|(node, copy)| {
                !defeat.companions.contains(node)
                    // A crash lowers their terms, so this node may just have deposed them.
                    && (!copy.is_stale || have_winners_crashed)
                    && (counts_if_empty || !copy.term.is_hollow())
            });
            Some((slot, winners.map(|(_, copy)| copy.term).max()?))
        };
        self.slots.iter().enumerate().filter_map(highest).collect()
    }
}

impl Ownership {
    /// Returns whether the winners of a split have accepted no write during it.
    fn are_winners_idle(&self, defeat: &Defeat, others: OtherCopies<'_>) -> bool {
        let began = self
            .roles
            .resumed_without_this_node()
            .into_iter()
            .fold(self.roles.provisional.winners_began(), u64::min);
        let mut winners = others.terms.keys().filter(|node| !defeat.companions.contains(node));
        defeat.kind < DefeatKind::Forgotten
            && !winners.any(|node| self.roles.has_written_since(*node, began))
    }

    /// Returns the slots in which only this node's side has keys.
    fn slots_that_winners_lack(&self, defeat: &Defeat, others: OtherCopies<'_>) -> SlotSet {
        let is_lacked = |(index, slot): &(usize, Slot)| {
            others
                .at(*index)
                .all(|(node, copy)| copy.digest == 0 || defeat.companions.contains(&node))
                && self.context.store.lock(*slot).header(*slot).keys() > 0
        };
        others.slots.iter().enumerate().filter(is_lacked).map(|(_, slot)| slot).collect()
    }

    /// Gives up the copies that the winners of a split have too. Returns the slots that are merged
    /// instead; `None` while the copies are being set aside.
    pub(super) fn yield_copies(
        &self,
        view: &View,
        defeat: &Defeat,
        others: OtherCopies<'_>,
    ) -> Option<SlotSet> {
        let store = &self.context.store;
        let provisional = &self.roles.provisional;
        let is_ignorant = defeat.kind == DefeatKind::Ignorant;
        let mut winners = others.terms.keys().filter(|node| !defeat.companions.contains(node));
        let have_winners_crashed = winners.any(|node| self.roles.has_missed_loss_of(*node));
        let is_late = have_winners_crashed
            || defeat.kind > DefeatKind::Outvoted
                && self.roles.resumed_without_this_node().is_some();
        let is_idle = self.are_winners_idle(defeat, others);
        if defeat.kind == DefeatKind::Rival {
            provisional.resume_last_split();
        }
        let written = provisional.written_slots(store);
        let is_last_copy = is_ignorant
            || have_winners_crashed
            || is_late && !is_idle
            || defeat.kind >= DefeatKind::Rival && !written.is_empty();
        let has_keys = || !store.slots_where(|it| it.copy.is_in_sync() && it.keys() > 0).is_empty();
        if !self.roles.set_aside.permits_dropping(is_last_copy && has_keys()) {
            return None;
        }
        let mut merged = if is_idle { provisional.slots_to_merge(store) } else { SlotSet::new() };
        if is_idle && is_late {
            merged.union_with(&self.slots_that_winners_lack(defeat, others));
        }
        merged.intersect_with(&store.slots_where(|it| it.copy.is_fenced()));
        let mut terms = others.winning_terms(defeat, have_winners_crashed);
        let mut yielded = SlotSet::full();
        let is_only_copy = |slot: &Slot| !is_ignorant && !terms.contains_key(slot);
        yielded.subtract(&others.slots.iter().filter(is_only_copy).collect());
        let was_apart = provisional.is_open() || defeat.kind >= DefeatKind::Rival;
        let started_here =
            if was_apart { self.roles.retract_losses(&yielded) } else { SlotSet::new() };
        if !is_late {
            self.roles.retract_stale(&terms.keys().copied().collect());
        }
        yielded.subtract(&merged);
        if defeat.kind == DefeatKind::Forgotten {
            provisional.discard();
        }
        provisional.forfeit(&self.context, &yielded);
        // The remaining copies stay, as stale ones, until a sync has replaced them.
        terms.retain(|slot, _| {
            defeat.kind < DefeatKind::Forgotten
                && !is_late
                && !written.contains(*slot)
                && !started_here.contains(*slot)
        });
        self.give_up_copies(view, defeat.kind, &yielded, &written, &terms);
        log::warn!(
            merged = merged.len(),
            "copies given up: a majority has served without this node"
        );
        Some(merged)
    }

    /// Drops the copies of `slots`, or makes them stale if `winning_terms` has a term for them.
    fn give_up_copies(
        &self,
        view: &View,
        kind: DefeatKind,
        slots: &SlotSet,
        written: &SlotSet,
        winning_terms: &BTreeMap<Slot, Term>,
    ) {
        let mut unlisted = 0;
        for slot in slots.iter() {
            let mut shard = self.context.store.lock(slot);
            let header = shard.header_mut(slot);
            if header.copy.is_in_sync() && header.copy.term().node == view.me.tag() {
                unlisted += match kind {
                    DefeatKind::Ignorant => header.copy.writes().max(header.keys()).into(),
                    DefeatKind::Rival | DefeatKind::Forgotten => u64::from(written.contains(slot)),
                    DefeatKind::Outvoted | DefeatKind::Removed => 0,
                };
            }
            if let Some(term) =
                winning_terms.get(&slot).filter(|it| header.newest_term() <= it.counter)
            {
                header.copy.yield_to(*term);
                header.followers.clear();
                header.watermarks.clear();
            } else {
                self.roles.forfeit_copy(&mut shard, slot);
            }
        }
        self.roles.provisional.count_dropped(&self.context, unlisted);
    }

    /// Reports the provisional writes to slots that another side without a majority has changed
    /// too. A merge keeps only one version of each key.
    pub(super) fn report_conflicts(&self, others: OtherCopies<'_>) {
        let provisional = &self.roles.provisional;
        let mut conflicts = 0;
        for (index, slot) in others.slots.iter().enumerate() {
            let shard = self.context.store.lock(slot);
            let own = shard.header(slot);
            let diverged = others.at(index).map(|(_, copy)| copy).filter(|copy| {
                copy.digest != own.digest() && (copy.term != own.copy.term() || own.copy.is_stale())
            });
            conflicts += diverged.map(|copy| provisional.take_conflicts(slot, copy)).sum::<u64>();
        }
        provisional.count_dropped(&self.context, conflicts);
    }

    /// Returns the slots with provisional writes that no claim will merge, because an equal side
    /// has kept its primaries.
    pub(super) fn slots_to_merge_by_repair(&self, others: OtherCopies<'_>) -> SlotSet {
        let mut taken = SlotSet::new();
        if self.roles.provisional.is_open() {
            for (node, terms) in others.terms {
                taken.union_with(&self.roles.started_without(*node).intersection(&terms.taken));
            }
            taken.intersect_with(&self.roles.provisional.slots_to_merge(&self.context.store));
        }
        taken
    }

    /// Prepares the slots that have started here, and whose data another side has brought back.
    pub(super) fn prepare_merge(&self, others: OtherCopies<'_>, merged: &SlotSet) {
        let mut found = SlotSet::new();
        for (node, terms) in others.terms {
            let copies = others.slots.iter().zip(&terms.held);
            let real = copies.filter(|(_, copy)| copy.is_some_and(|it| !it.term.is_hollow()));
            found.union_with(
                &self
                    .roles
                    .started_without(*node)
                    .intersection(&real.map(|(slot, _)| slot).collect()),
            );
        }
        self.roles.retract_losses(&found);
        for slot in found.iter() {
            // What this copy has evicted says nothing about the keys that it never had.
            self.context.store.lock(slot).header_mut(slot).forgotten = 0;
        }
        found.union_with(merged);
        self.roles.provisional.protect(&self.context.store, &found);
    }
}
