//! *Gaps*: slots that this node has started empty, or from its snapshot, without voters that may
//! have more of their keys.
//!
//! The node reports the loss, and names the gaps to those voters when they return. They send their
//! copies to the primaries (`recovery::restore`). If enough of them have kept their data, the node
//! then retracts the report.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard};

use chickadee_base::hlc;
use chickadee_base::runtime::tasks::lock;
use chickadee_base::types::level::LEVEL_FIVE;
use chickadee_base::types::{FigureId, Instant, MemberState, NodeId, SlotSet, WallMillis};
use chickadee_peer::wire::split::{DataState, GapBounds, StandingReport, VoterReport};

use crate::limits::{ABSENCE_MAX, GAPS_MAX};
use crate::roles::Roles;
use crate::roles::warm_restart::SnapshotLag;
use crate::view::View;

/// Slots that started together, without the same voters.
#[derive(Clone, Debug)]
pub(crate) struct Gap {
    pub(crate) slots: SlotSet,
    pub(crate) bounds: GapBounds,
    pub(crate) began: Instant,
    /// Those of the slots that are reported as lost, and as gone back to a snapshot.
    pub(crate) lost: SlotSet,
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
pub(super) struct Gaps(Mutex<GapState>);

#[derive(Debug, Default)]
struct GapState {
    own: Vec<Gap>,
    /// The slots that were reported as lost, and whose keys were then found.
    recovered: usize,
    /// The deletions by pattern since the first gap. They have missed the keys of absent voters.
    blind_deletions: u64,
    /// When this process first had all its slots, and a majority.
    complete_since: Option<WallMillis>,
    peers: BTreeMap<NodeId, StandingReport>,
}

impl Roles {
    fn gap_state(&self) -> MutexGuard<'_, GapState> {
        let now = self.context.clock.now();
        let mut state = lock(&self.gaps.0);
        state.own.retain(|gap| {
            !gap.absent.is_empty()
                && !gap.slots.is_empty()
                && now.saturating_since(gap.began) < ABSENCE_MAX
        });
        state
    }

    pub(crate) fn record_gap(&self, gap: Gap) {
        let own = &mut self.gap_state().own;
        let is_same = |known: &&mut Gap| {
            known.absent == gap.absent && known.bounds.complete_until == gap.bounds.complete_until
        };
        if let Some(known) = own.iter_mut().find(is_same) {
            known.slots.union_with(&gap.slots);
            known.lost.union_with(&gap.lost);
            known.rolled_back.union_with(&gap.rolled_back);
            known.damaged = known.damaged.max(gap.damaged);
        } else if !gap.slots.is_empty() && !gap.absent.is_empty() {
            // The loss of a gap that is dropped here stays reported.
            own.insert(0, gap);
            own.truncate(GAPS_MAX);
        }
    }

    /// Returns whether a voter may have keys that this node's gaps lack.
    pub(crate) fn misses(&self, node: NodeId) -> bool {
        self.gap_state().own.iter().any(|gap| gap.absent.contains(&node))
    }

    /// Returns whether any member has a gap. Tombstones must then stay, to keep deleted keys out.
    pub(crate) fn expects_old_keys(&self) -> bool {
        let state = self.gap_state();
        !state.own.is_empty() || state.peers.values().any(|peer| peer.has_gaps)
    }

    /// Counts a deletion by pattern, which is dropped if absent keys return.
    pub(crate) fn note_pattern_deletion(&self) {
        let mut state = self.gap_state();
        state.blind_deletions += u64::from(!state.own.is_empty());
    }

    pub(super) fn slots_recovered(&self) -> usize {
        lock(&self.gaps.0).recovered
    }

    /// Records that this node has all its slots in sync.
    pub(crate) fn note_complete(&self) {
        if !self.provisional.is_open() {
            lock(&self.gaps.0).complete_since.get_or_insert_with(|| self.context.wall());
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
        let peers = &mut lock(&self.gaps.0).peers;
        peers.remove(&node);
        peers.extend(report.map(|report| (node, report)));
    }

    /// Returns the gaps that other members have named to this node.
    pub(crate) fn named_gaps(&self, view: &View) -> Vec<(SlotSet, GapBounds)> {
        let peers = &mut lock(&self.gaps.0).peers;
        peers.retain(|node, _| view.table.get(*node).is_some_and(|it| !it.is_gone()));
        let may_restore = view.table.level.current >= LEVEL_FIVE;
        peers.values().filter(|_| may_restore).flat_map(|peer| peer.gaps.clone()).collect()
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
                let dropped = std::mem::take(&mut state.blind_deletions);
                self.provisional.count_dropped(&self.context, dropped);
                if gap.is_filled(view.table.facts.replicas) {
                    state.recovered += self.retract(gap, &SlotSet::full());
                }
            }
        }
        if state.own.is_empty() {
            state.blind_deletions = 0;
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
