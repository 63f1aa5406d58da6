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
//! A member that a majority has excluded only briefly keeps its copies, unless another follows a
//! higher term. If such a stale copy still differs after two sync attempts, it is dropped, so that
//! its unacknowledged writes do not appear later. With `cluster.acks = "one"` it is merged instead.

use std::collections::BTreeMap;

use chickadee_base::log;
use chickadee_base::types::level::LEVEL_FIVE;
use chickadee_base::types::{NodeId, Slot, SlotSet, Term};
use chickadee_peer::wire::message::{CopyDescription, Terms};
use chickadee_peer::wire::split::GapBounds;

use super::Ownership;
use crate::roles::standing::{Defeat, DefeatKind};
use crate::roles::warm_restart::UNKNOWN_CLOCK;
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

    /// Returns the highest term among the winners' copies of each slot. `is_gap` selects the slots
    /// in which an empty copy can still get this node's keys.
    fn winning_terms(self, defeat: &Defeat, is_gap: impl Fn(Slot) -> bool) -> BTreeMap<Slot, Term> {
        let highest = |(index, slot)| {
            // A majority starts a slot empty only after it has removed its nodes from the ring.
            let counts_if_empty = defeat.kind > DefeatKind::Outvoted || is_gap(slot);
            let winners = self.at(index).filter(|(node, copy)| {
                !defeat.companions.contains(node)
                    && !copy.is_stale
                    && (counts_if_empty || !copy.term.is_hollow())
            });
            Some((slot, winners.map(|(_, copy)| copy.term).max()?))
        };
        self.slots.iter().enumerate().filter_map(highest).collect()
    }
}

impl Ownership {
    /// Gives up the copies that the winners of a split have too. A copy is dropped only if it has
    /// writes of the losing side. Otherwise it stays, as a stale one, until a sync has replaced it.
    pub(super) fn yield_copies(&self, view: &View, defeat: &Defeat, others: OtherCopies<'_>) {
        let is_ignorant = defeat.kind == DefeatKind::Ignorant;
        let gaps = if is_ignorant { Vec::new() } else { self.roles.named_gaps(view) };
        let gap_of = |slot| gaps.iter().find(|(slots, _)| slots.contains(slot)).map(|it| it.1);
        let may_offer = view.table.level.current >= LEVEL_FIVE;
        let winning_terms =
            others.winning_terms(defeat, |slot| may_offer && gap_of(slot).is_some());
        let mut yielded = SlotSet::full();
        let is_only_copy = |slot: &Slot| !is_ignorant && !winning_terms.contains_key(slot);
        yielded.subtract(&others.slots.iter().filter(is_only_copy).collect());
        let provisional = &self.roles.provisional;
        if defeat.kind == DefeatKind::Rival {
            provisional.resume_last_split();
        }
        let written = provisional.written_slots(&self.context.store);
        provisional.forfeit(&self.context, &yielded);
        let started_here = self.roles.abandon_gaps(&yielded);
        // In a gap of the winners, this node's copy may be the best one that is left.
        let served = winning_terms.keys().copied().filter(|slot| gap_of(*slot).is_none());
        self.roles.retract_stale(&served.collect());
        let mut unlisted = 0;
        for slot in yielded.iter() {
            let mut shard = self.context.store.lock(slot);
            let header = shard.header_mut(slot);
            if header.copy.is_in_sync() && header.copy.term().node == view.me.tag() {
                unlisted += match defeat.kind {
                    DefeatKind::Ignorant => header.copy.writes().max(header.keys()).into(),
                    DefeatKind::Rival => u64::from(written.contains(slot)),
                    DefeatKind::Outvoted | DefeatKind::Removed => 0,
                };
            }
            let is_clean = |term: &&Term| {
                !is_ignorant
                    && !written.contains(slot)
                    && header.newest_term() <= term.counter
                    && (header.has_entries() || !started_here.contains(slot))
            };
            let gap = gap_of(slot).filter(|it| header.newest_clock() > it.complete_until);
            self.roles.count_lost(usize::from(gap.is_some() && !may_offer));
            if let Some(bounds) = gap.filter(|_| may_offer) {
                header.copy.forfeit();
                header.copy.keep_from_before(UNKNOWN_CLOCK);
                header.followers.clear();
                header.watermarks.clear();
                drop(shard);
                self.roles.offers.add(slot, bounds);
            } else if let Some(term) = winning_terms.get(&slot).filter(is_clean) {
                header.copy.yield_to(*term);
                header.followers.clear();
                header.watermarks.clear();
            } else {
                self.roles.forfeit_copy(&mut shard, slot);
            }
        }
        provisional.count_dropped(&self.context, unlisted);
        log::warn!("copies given up: a majority has served without this node");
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

    /// Offers the keys of the slots that this node has started without a voter, if that voter is
    /// back and another copy has prevailed.
    pub(super) fn offer_overruled_gaps(&self, others: OtherCopies<'_>) {
        if !others.terms.keys().any(|node| self.roles.misses(*node)) {
            return;
        }
        let stale = self.context.store.slots_where(|header| header.copy.is_stale());
        let abandoned = self.roles.abandon_gaps(&stale);
        for slot in abandoned.iter().filter(|_| self.context.level() >= LEVEL_FIVE) {
            self.roles.offers.add(slot, GapBounds::default());
        }
    }
}
