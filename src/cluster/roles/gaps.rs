//! *Gaps*: slots that this node has started empty, or from its snapshot, without voters that may
//! have more of their keys.
//!
//! The node reports the loss, and names the gaps to those voters when they return. They send their
//! copies to the primaries before they sync or drop them (`recovery::restore`), which needs cluster
//! level 5. If enough of them have kept their data, the node retracts the report once the cluster
//! has settled.
//!
//! A gap lasts a day at most. The file `provisional-writes` keeps it over a restart. Meanwhile all
//! nodes keep their tombstones for `cluster.tombstone_grace`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use chickadee_base::hlc;
use chickadee_base::runtime::tasks::lock;
use chickadee_base::types::level::LEVEL_FIVE;
use chickadee_base::types::{FigureId, MemberState, NodeId, Slot, SlotSet, WallMillis};
use chickadee_peer::wire::split::{DataState, GapBounds, StandingReport, VoterReport};
use serde::{Deserialize, Serialize};

use crate::limits::{ABSENCE_MAX, GAPS_MAX};
use crate::roles::Roles;
use crate::roles::provisional::restart::SavedJournal;
use crate::roles::warm_restart::SnapshotLag;
use crate::view::View;

/// Slots that started together, without the same voters. This is a stored format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Gap {
    pub(crate) slots: SlotSet,
    pub(crate) bounds: GapBounds,
    /// Those of the slots that this process reports as lost, and as gone back to a snapshot.
    #[serde(skip)]
    pub(crate) lost: SlotSet,
    #[serde(skip)]
    pub(crate) rolled_back: SlotSet,
    /// The voters that have not returned yet.
    pub(crate) absent: BTreeSet<NodeId>,
    /// The number of other nodes whose data is gone.
    pub(crate) damaged: usize,
    /// Whether a snapshot is involved after which other nodes have served.
    pub(crate) is_outlived: bool,
}

impl Gap {
    fn note_return(&mut self, node: NodeId, data: DataState) {
        self.absent.remove(&node);
        match data {
            DataState::CompleteSince(at) if hlc::reading_at(at) < self.bounds.resumed_at => {}
            DataState::Outlived => self.is_outlived = true,
            DataState::CompleteSince(_) | DataState::Partial => self.damaged += 1,
        }
    }

    /// Returns whether each slot must have had a complete copy on a node that is present.
    fn is_filled(&self, replicas: u8) -> bool {
        self.damaged + self.absent.len() < if self.is_outlived { 1 } else { replicas.into() }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Gaps {
    state: Mutex<GapState>,
    /// Whether any member has a gap, for code under a shard lock.
    is_any_open: AtomicBool,
    /// The slots that have had a write since then which depends on its key's earlier state.
    edited: Mutex<SlotSet>,
}

impl Gaps {
    #[inline]
    pub(crate) fn is_any_open(&self) -> bool {
        self.is_any_open.load(Ordering::Relaxed)
    }

    #[cold]
    pub(crate) fn note_edit(&self, slot: Slot) {
        lock(&self.edited).insert(slot);
    }

    pub(crate) fn is_edited(&self, slot: Slot) -> bool {
        lock(&self.edited).contains(slot)
    }
}

#[derive(Debug, Default)]
struct GapState {
    /// The gaps of this node, the oldest first, and the number of changes to them.
    own: Vec<Gap>,
    revision: u64,
    /// The slots that were reported as lost, and whose keys were then found.
    recovered: usize,
    /// The deletions by pattern since the first gap. They have missed the keys of absent voters.
    blind_deletions: u64,
    /// When this process first had all its slots, and a majority.
    complete_since: Option<WallMillis>,
    peers: BTreeMap<NodeId, StandingReport>,
}

impl Roles {
    /// Locks the state, and removes the gaps that are closed or too old.
    fn gap_state(&self) -> MutexGuard<'_, GapState> {
        let now = self.context.wall();
        let mut state = lock(&self.gaps.state);
        let before = state.own.len();
        state.own.retain(|gap| {
            let age =
                Duration::from_millis(now.saturating_since(hlc::wall_of(gap.bounds.resumed_at)));
            !gap.absent.is_empty() && !gap.slots.is_empty() && age < ABSENCE_MAX
        });
        state.revision += u64::from(state.own.len() < before);
        let is_any_open = !state.own.is_empty() || state.peers.values().any(|peer| peer.has_gaps);
        if self.gaps.is_any_open.swap(is_any_open, Ordering::Relaxed) && !is_any_open {
            *lock(&self.gaps.edited) = SlotSet::new();
            state.blind_deletions = 0;
        }
        state
    }

    /// Returns a number that grows whenever the stored gaps must be replaced.
    pub(crate) fn gap_revision(&self) -> u64 {
        self.gap_state().revision
    }

    /// Adds the gaps to the state that is kept over a restart.
    pub(crate) fn with_gaps(&self, mut saved: SavedJournal) -> SavedJournal {
        saved.gaps.0 = Some(self.gap_state().own.clone()).filter(|own| !own.is_empty());
        saved
    }

    pub(crate) fn record_gap(&self, gap: Gap) {
        if gap.slots.is_empty() || gap.absent.is_empty() {
            return;
        }
        let GapState { own, revision, .. } = &mut *self.gap_state();
        *revision += 1;
        self.gaps.is_any_open.store(true, Ordering::Relaxed);
        let is_same = |known: &&mut Gap| {
            known.absent == gap.absent && known.bounds.complete_until == gap.bounds.complete_until
        };
        if let Some(known) = own.iter_mut().find(is_same) {
            known.slots.union_with(&gap.slots);
            known.lost.union_with(&gap.lost);
            known.rolled_back.union_with(&gap.rolled_back);
            known.damaged = known.damaged.max(gap.damaged);
        } else if own.len() < GAPS_MAX {
            // The loss of a gap beyond the limit stays reported.
            own.push(gap);
        }
    }

    /// Returns whether a voter may have keys that this node's gaps lack.
    pub(crate) fn misses(&self, node: NodeId) -> bool {
        self.gap_state().own.iter().any(|gap| gap.absent.contains(&node))
    }

    /// Counts a deletion by pattern, which is dropped if absent keys return.
    pub(crate) fn note_pattern_deletion(&self) {
        let mut state = self.gap_state();
        state.blind_deletions += u64::from(self.gaps.is_any_open());
    }

    pub(super) fn slots_recovered(&self) -> usize {
        lock(&self.gaps.state).recovered
    }

    /// Records that this node has all its slots in sync.
    pub(crate) fn note_complete(&self) {
        if !self.provisional.is_open() {
            lock(&self.gaps.state).complete_since.get_or_insert_with(|| self.context.wall());
        }
    }

    /// Returns this node's part of the answer to a request for its slot report.
    pub(crate) fn standing_report(&self, voters: VoterReport, requester: NodeId) -> StandingReport {
        let state = self.gap_state();
        let gaps = state.own.iter().filter(|gap| gap.absent.contains(&requester));
        let data = match self.warm_restart.restored_lag() {
            Some(SnapshotLag::Complete) => DataState::CompleteSince(WallMillis(0)),
            Some(SnapshotLag::Outlived) => DataState::Outlived,
            Some(SnapshotLag::Behind) | None => {
                state.complete_since.map_or(DataState::Partial, DataState::CompleteSince)
            }
        };
        StandingReport {
            voters,
            gaps: gaps.map(|gap| (gap.slots.clone(), gap.bounds)).collect(),
            has_gaps: !state.own.is_empty(),
            is_restoring: self.offers.is_pending(),
            data,
        }
    }

    pub(crate) fn record_standing(&self, node: NodeId, report: Option<StandingReport>) {
        let GapState { peers, blind_deletions, .. } = &mut *lock(&self.gaps.state);
        if report.as_ref().is_some_and(|report| report.is_restoring) {
            self.provisional.count_dropped(&self.context, std::mem::take(blind_deletions));
        }
        peers.remove(&node);
        peers.extend(report.map(|report| (node, report)));
    }

    /// Returns the gaps that other members have named to this node.
    pub(crate) fn named_gaps(&self, view: &View) -> Vec<(SlotSet, GapBounds)> {
        let peers = &mut lock(&self.gaps.state).peers;
        peers.retain(|node, _| view.table.get(*node).is_some_and(|it| !it.is_gone()));
        peers.values().flat_map(|peer| peer.gaps.clone()).collect()
    }

    /// Removes `slots` from the gaps and from the report, because the other side of a split serves
    /// them. Returns those that were in a gap.
    pub(crate) fn abandon_gaps(&self, slots: &SlotSet) -> SlotSet {
        let state = &mut *self.gap_state();
        let mut abandoned = SlotSet::new();
        for gap in &mut state.own {
            abandoned.union_with(&gap.slots.intersection(slots));
            gap.slots.subtract(slots);
            state.recovered += self.retract(gap, slots);
        }
        if !abandoned.is_empty() {
            state.revision += 1;
            let dropped = std::mem::take(&mut state.blind_deletions);
            self.provisional.count_dropped(&self.context, dropped);
        }
        abandoned
    }

    /// Notes the voters that have returned, once the cluster has settled. Returns `false` if one is
    /// still sending its keys.
    pub(crate) fn review_gaps(&self, view: &View) -> bool {
        let state = &mut *self.gap_state();
        if state.peers.values().any(|peer| peer.is_restoring) {
            return false;
        }
        let data_of = |node| match state.peers.get(&node) {
            Some(peer) if view.table.level.current >= LEVEL_FIVE => peer.data,
            // At a lower level, only the copies of a process that kept running are merged.
            _ => {
                let started = self.figures.figure(node, FigureId::STARTED_AT);
                started.map(WallMillis).map_or(DataState::Partial, DataState::CompleteSince)
            }
        };
        for gap in &mut state.own {
            let damaged = gap.damaged + gap.absent.len();
            for node in gap.absent.clone() {
                match view.table.get(node).map(|member| member.state) {
                    Some(MemberState::Alive) => gap.note_return(node, data_of(node)),
                    Some(MemberState::Left) => gap.note_return(node, DataState::Partial),
                    Some(MemberState::Suspect | MemberState::Dead) | None => {}
                }
            }
            if gap.damaged + gap.absent.len() < damaged {
                state.revision += 1;
                let dropped = std::mem::take(&mut state.blind_deletions);
                self.provisional.count_dropped(&self.context, dropped);
                if gap.is_filled(view.table.facts.replicas) {
                    state.recovered += self.retract(gap, &SlotSet::full());
                }
            }
        }
        true
    }

    /// Takes `slots` out of a gap's report. Returns how many of them had counted as lost.
    fn retract(&self, gap: &mut Gap, slots: &SlotSet) -> usize {
        let lost = gap.lost.intersection(slots).len();
        self.warm_restart.retract_rollback(gap.rolled_back.intersection(slots).len());
        gap.lost.subtract(slots);
        gap.rolled_back.subtract(slots);
        self.figures.note_own_change();
        lost
    }
}
