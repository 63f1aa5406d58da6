//! *Old copies*: whole copies that are not current, because their node was struck, or has loaded
//! them from a snapshot that is not final.
//!
//! An old copy serves nobody, and gives no entry to another node. It shortens a sync, and is the
//! last resort of `form`. If its slot has started again from less, it may have the only copy of
//! some keys. It is then *set aside* in a file before it is dropped.

use std::sync::Mutex;

use chickadee_base::types::SlotSet;
use chickadee_peer::wire::roster::{Rank, RankedCopies};
use chickadee_store::SlotHeader;
use chickadee_system::runtime::tasks::lock;
use tokio::sync::Notify;

use super::Roles;
use crate::failover::roster::holders::overtaken;
use crate::fault_injection::Rule;
use crate::view::View;

#[derive(Debug, Default)]
struct State {
    /// Also has slots whose copies have been synced or dropped since.
    ranks: RankedCopies,
    /// The copies that come from the snapshot file.
    restored: SlotSet,
    /// The copies that no file for the operator has.
    unsaved: SlotSet,
    /// The copies that are being set aside.
    saving: Option<SlotSet>,
}

#[derive(Debug, Default)]
pub(crate) struct OldCopies {
    state: Mutex<State>,
    requested: Notify,
}

/// The way in which old copies are set aside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetAside {
    /// The snapshot with which the node has started has them all.
    Snapshot,
    /// They must be written from memory.
    Memory,
}

/// Returns the slots of all ranks.
pub(crate) fn slots_in(copies: &RankedCopies) -> SlotSet {
    let mut all = SlotSet::new();
    for (_, slots) in copies {
        all.union_with(slots);
    }
    all
}

/// Removes all slots but `kept`.
pub(crate) fn limit_to(copies: &mut RankedCopies, kept: &SlotSet) {
    copies.retain_mut(|(_, slots)| {
        slots.intersect_with(kept);
        !slots.is_empty()
    });
}

impl OldCopies {
    /// Records that the copies of `slots` have become old ones.
    pub(crate) fn add(&self, rank: Rank, slots: &SlotSet, is_restored: bool) {
        let state = &mut *lock(&self.state);
        state.ranks.iter_mut().for_each(|(_, earlier)| earlier.subtract(slots));
        state.ranks.push((rank, slots.clone()));
        state.ranks.retain(|(_, slots)| !slots.is_empty());
        state.unsaved.union_with(slots);
        if is_restored {
            state.restored.union_with(slots);
        } else {
            state.restored.subtract(slots);
        }
    }

    /// Records that all copies belong to another history.
    pub(crate) fn void(&self) {
        lock(&self.state).ranks.iter_mut().for_each(|(rank, _)| *rank = Rank::VOID);
    }

    /// Returns those of `slots` whose copies come from the snapshot file.
    pub(crate) fn restored_among(&self, slots: &SlotSet) -> SlotSet {
        lock(&self.state).restored.intersection(slots)
    }

    /// Waits until the old copies must be set aside.
    pub(crate) async fn set_aside_requested(&self) -> SetAside {
        self.requested.notified().await;
        let state = lock(&self.state);
        let is_restored = |slots: &SlotSet| slots.count_outside(&state.restored) == 0;
        if state.saving.as_ref().is_some_and(is_restored) {
            SetAside::Snapshot
        } else {
            SetAside::Memory
        }
    }

    /// Records that the attempt to set them aside has ended.
    pub(crate) fn finish_set_aside(&self) {
        let state = &mut *lock(&self.state);
        state.unsaved.subtract(&state.saving.take().unwrap_or_default());
    }
}

impl Roles {
    /// Returns this node's old copies.
    pub(crate) fn ranked_copies(&self) -> RankedCopies {
        let old = self.reports.old_slots(&self.context.store);
        let mut ranks = lock(&self.old_copies.state).ranks.clone();
        limit_to(&mut ranks, &old);
        ranks
    }

    /// Drops the old copies that a reset has overtaken, or whose slots are `about_to_start` empty
    /// here. Returns the slots whose copies must be set aside first, and requests that. `orphans`
    /// have no current copy, so `form` may still need their old ones.
    pub(crate) fn retire_old_copies(
        &self,
        view: &View,
        orphans: &SlotSet,
        about_to_start: &SlotSet,
    ) -> SlotSet {
        let copies = self.ranked_copies();
        let all = slots_in(&copies);
        if all.is_empty() {
            return all;
        }
        let mut due = overtaken(&view.roster, &copies);
        for slots in [&mut due.all, &mut due.better] {
            slots.subtract(orphans);
            slots.union_with(&about_to_start.intersection(&all));
        }
        let with_keys = self.context.store.slots_where(|it: &SlotHeader| it.keys() > 0);
        let mut state = lock(&self.old_copies.state);
        let unsaved = state.unsaved.intersection(&all);
        let needs_file = !due.better.intersection(&with_keys).intersection(&unsaved).is_empty();
        if needs_file && state.saving.is_none() && !Rule::SetAside.is_broken() {
            state.saving = Some(unsaved);
            self.old_copies.requested.notify_one();
        }
        if state.saving.is_some() {
            return due.all;
        }
        drop(state);
        for slot in due.all.iter() {
            let mut shard = self.context.store.lock(slot);
            if shard.header(slot).copy.is_old() {
                self.forfeit_copy(&mut shard, slot);
            }
        }
        SlotSet::new()
    }
}
