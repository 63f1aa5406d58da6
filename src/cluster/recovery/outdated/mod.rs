//! Decides whether an *outdated* snapshot may be used: one that is older than `tombstone_grace`, or
//! whose time is that far ahead of this node's clock.
//!
//! Keys may have been deleted after the snapshot, and their tombstones may be gone from all nodes,
//! so the snapshot could bring those keys back. It is therefore safe only if the cluster has not
//! served clients since the snapshot was taken. The evidence is in the slot reports: until every
//! slot has a primary again, a restarted node reports in `SlotReport::kept` the clock that its
//! previous run had reached: that of its snapshot, or else of its last write. Afterwards it
//! reports 0.
//!
//! While the decision is pending, the node neither syncs nor promotes a copy. The other nodes do
//! not become the primary of the slots for which this node reports the newest copy.
//!
//! A node *ran on* if its reported clock exceeds the snapshot's by more than `ring_grace` (at least
//! a minute) plus `snapshot.interval`. Within that tolerance, a later snapshot reflects all
//! deletions, and no slot has moved. After a `SAVE`, the time from the snapshot to the end of this
//! node's own run replaces a shorter `snapshot.interval`, so each slot returns to its newest saved
//! copy. If all members are back, a node whose snapshot lists all its slots never ran on: each slot
//! takes its newest copy. Large nodes that stop one by one need that.
//!
//! The first matching row decides:
//!
//! | the reports show | the snapshot is |
//! |---|---|
//! | a node with in-sync copies that ran on, or whose cluster serves all slots | superseded |
//! | a former member that is missing, or a node that is still loading | undecided |
//! | a node that ran on and has a snapshot | superseded |
//! | a node that ran on and has none; a former member that stays missing or reports no clock | unproved |
//! | none of these | used |
//!
//! `roles::restart_wait` has the wait for missing members. A majority does not miss one that had
//! ceased to serve when the snapshot was taken in an orderly stop.
//!
//! The copies of a superseded or unproved snapshot are dropped, and the file is set aside. A node
//! that keeps its snapshots leaves a superseded file in place, and judges it again at its next
//! start. A copy that is used is pruned before its sync, or else dropped if it still differs after
//! two attempts. So it is never in sync while it holds a deleted key.
//!
//! # Decision: a snapshot is verified before it is served
//!
//! An outdated snapshot needs a report from every former member that may have outlived it. The
//! price: a cluster that restarts after a long stop without such a node waits, and starts empty.
//!
//! *Rejected:* trusting a file up to its clock, which misses writes that were still queued. A
//! majority of former members, which can resurrect deleted keys. An unlimited wait, since an empty
//! cache is better than none.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chickadee_base::hlc;
use chickadee_base::types::{NodeId, Quorum, Slot, WallMillis};
use chickadee_peer::wire::message::SlotReport;

use super::Recovery;
use crate::limits::TOMBSTONE_AGE_MIN;
use crate::roles::reports::PeerReport;
use crate::roles::warm_restart::{LOADING, UNKNOWN_CLOCK};

/// The timing of an outdated snapshot.
#[derive(Clone, Copy, Debug)]
pub struct OutdatedSnapshot {
    /// The hybrid clock up to which the snapshot has all writes.
    pub clock: u64,
    /// How far apart the nodes' snapshots can be after a crash: `snapshot.interval`, or the time
    /// for which this node itself served after a snapshot that a client has asked for.
    pub interval: Duration,
}

/// The decision on an outdated snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotFate {
    /// All former members are back, and none of them kept running for longer than
    /// `Evidence::tolerance` after the snapshot.
    Usable,
    /// The cluster continued without this node, and other nodes have the later state.
    Superseded,
    /// The cluster may have continued, and no reachable node has the later state. For example, a
    /// former member is missing, or has no snapshot.
    Unproved,
}

/// The input of the decision.
struct Evidence<'a> {
    /// The time of the snapshot.
    taken_at: WallMillis,
    now: WallMillis,
    /// How long another node may have kept running after the snapshot without making it unusable.
    /// If it stopped within that time, its own snapshot is newer and reflects all deletions,
    /// and no slot of this node was reassigned.
    tolerance: Duration,
    /// The *former members*: the other members at the time when this node last stopped.
    former: &'a BTreeSet<NodeId>,
    /// The other members that are not gone now.
    present: &'a BTreeSet<NodeId>,
    peers: &'a BTreeMap<NodeId, PeerReport>,
    /// The reported clocks of the snapshots that supersede only the slots that they list.
    complete: BTreeSet<u64>,
    /// Whether the wait for missing members is over.
    is_overdue: bool,
}

impl Evidence<'_> {
    /// Returns the decision; `None` while a member may still bring evidence.
    fn fate(&self) -> Option<SnapshotFate> {
        let reports = || self.peers.values().filter(|it| it.fresh).map(|it| &it.report);
        let has_served = |report: &SlotReport| report.kept == 0 || self.ran_later(report);
        if reports().any(|report| !report.in_sync.is_empty() && has_served(report)) {
            return Some(SnapshotFate::Superseded);
        }
        let is_loading = reports().any(|report| report.kept == LOADING);
        let is_missing = self.former.union(self.present).any(|node| self.report(*node).is_none());
        if is_loading || is_missing && !self.is_overdue {
            return None;
        }
        if reports().any(|report| self.ran_later(report) && !report.kept_slots.is_empty()) {
            return Some(SnapshotFate::Superseded);
        }
        let is_dated = |node: &NodeId| self.report(*node).is_some_and(|it| it.kept > UNKNOWN_CLOCK);
        let is_proved = self.former.iter().all(is_dated) && !reports().any(|it| self.ran_later(it));
        Some(if is_proved { SnapshotFate::Usable } else { SnapshotFate::Unproved })
    }

    fn report(&self, node: NodeId) -> Option<&SlotReport> {
        self.peers.get(&node).filter(|peer| peer.fresh).map(|peer| &peer.report)
    }

    /// Returns whether a node's last run ended more than the tolerance after the snapshot. If the
    /// snapshot's time is in the future, the clock was set back since. A run that ended at or
    /// before the current time then counts as later than the snapshot, although its time is lower.
    fn ran_later(&self, report: &SlotReport) -> bool {
        if report.kept <= UNKNOWN_CLOCK
            || report.kept == LOADING
            || self.complete.contains(&report.kept)
        {
            return false;
        }
        let ended_at = hlc::wall_of(report.kept);
        let is_later = ended_at > self.taken_at || self.taken_at > self.now && ended_at <= self.now;
        is_later && Duration::from_millis(ended_at.0.abs_diff(self.taken_at.0)) > self.tolerance
    }
}

impl Recovery {
    /// Judges an outdated snapshot from the last round's reports; `None` if that is not possible
    /// yet.
    pub(crate) fn judge_outdated(&self, snapshot: OutdatedSnapshot) -> Option<SnapshotFate> {
        let view = self.context.view();
        let facts = &view.table.facts;
        if self.roles.is_snapshot_late() {
            return Some(SnapshotFate::Unproved);
        }
        let present: BTreeSet<NodeId> = view.peers().collect();
        let peers = self.roles.reports().peers();
        let mut former = self.roles.former_voters();
        if self.roles.quorum() == Quorum::Majority && self.roles.has_outlived_absent(&view) {
            former.retain(|node| present.contains(node));
        }
        let have_all_reported = view.dead_ring_members().next().is_none()
            && present.iter().all(|node| peers.get(node).is_some_and(|peer| peer.fresh));
        let has_waited = self
            .roles
            .warm_restart()
            .has_run_for(self.roles.restart_wait_limit(), self.context.clock.now());
        let is_waiting = self.roles.restart_wait(&view).is_some();
        let are_all_back =
            !is_waiting && view.table.members.iter().all(|it| !it.is_gone() && it.is_placed());
        let is_complete = |(node, PeerReport { report, .. }): &(&NodeId, &PeerReport)| {
            let mut listed = report.kept_slots.clone();
            listed.union_with(&report.in_sync);
            are_all_back && view.placement.slots_of(**node).count_outside(&listed) == 0
        };
        let evidence = Evidence {
            complete: peers.iter().filter(is_complete).map(|(_, peer)| peer.report.kept).collect(),
            taken_at: hlc::wall_of(snapshot.clock),
            now: self.context.clock.wall(),
            tolerance: facts.ring_grace.max(TOMBSTONE_AGE_MIN) + snapshot.interval,
            former: &former,
            present: &present,
            peers: &peers,
            is_overdue: !is_waiting && (have_all_reported || has_waited),
        };
        evidence.fate()
    }

    /// Waits until an outdated snapshot can be judged.
    pub(crate) async fn await_fate(&self, snapshot: OutdatedSnapshot) -> SnapshotFate {
        let mut rounds = self.roles.completed_rounds();
        loop {
            rounds.changed().await.expect("the sender is a field of self");
            if let Some(fate) = self.judge_outdated(snapshot) {
                return fate;
            }
        }
    }

    /// Carries out the decision on the outdated snapshot that was loaded.
    pub(crate) fn settle_outdated(&self, fate: SnapshotFate) {
        if fate == SnapshotFate::Usable {
            self.roles.warm_restart().accept_outdated();
        } else {
            for slot in Slot::all() {
                let mut shard = self.context.store.lock(slot);
                if !shard.header(slot).copy.is_in_sync() {
                    self.roles.drop_copy(&mut shard, slot);
                }
            }
            self.roles.warm_restart().reject_outdated();
        }
        self.roles.reports().changed();
        self.roles.request_round();
    }
}
