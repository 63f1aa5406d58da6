//! *Late members*: those without whose copies slots have started.
//!
//! The node that promotes a copy records a [`Resumption`] for each absent member. The records
//! travel with the slot reports and are stored in the node files, until the member has a copy in
//! sync again. A member that finds itself among them knows that the cluster has resumed after its
//! snapshot.
//!
//! A node is *blank* if its cluster has continued while no node had data, and it has not run a
//! write command since. It withholds its records, and gives its slots up if a snapshot arrives.
//!
//! Slots that start without a majority may get their data back when a split ends. Their loss is
//! then retracted, and other nodes do not adopt such a record until it is final.
//!
//! # Decision: late keys do not return
//!
//! A removal leaves no trace in a slot that lacks the key, so no rule can tell which old keys are
//! still valid. The price: only an operator can bring them back, with `chickadee import`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use chickadee_base::hlc;
use chickadee_base::log;
use chickadee_base::ring::Placement;
use chickadee_base::types::{NodeId, Slot, SlotSet, StatId};
use chickadee_peer::wire::split::{QuorumReport, Resumption, VoterReport};
use chickadee_system::runtime::tasks::lock;

use crate::failover::roles::Roles;
use crate::failover::roles::fence::FenceReason;
use crate::limits::LATE_MEMBERS_MAX;
use crate::view::View;

/// Slots that this node has started without all their data.
#[derive(Clone, Debug, Default)]
pub(crate) struct StartedSlots {
    pub(crate) all: SlotSet,
    /// Those that are reported as lost, and as gone back to a snapshot.
    pub(crate) lost: SlotSet,
    pub(crate) rolled_back: SlotSet,
}

#[derive(Debug, Default)]
pub(crate) struct LateState {
    members: BTreeMap<NodeId, Resumption>,
    /// The records that name this node, by the peer that reports them.
    own: BTreeMap<NodeId, Resumption>,
    /// The records that this node had when it became blank; `None` once its empty start is final.
    before_empty_start: Option<BTreeMap<NodeId, Resumption>>,
    /// The slots that have started here since the last split began, and the placement before it.
    started: StartedSlots,
    placement: Option<Arc<Placement>>,
    /// The slots that were reported as lost, and whose keys were then found.
    recovered: usize,
}

pub(crate) type SharedLateState = Mutex<LateState>;

impl LateState {
    fn record(&mut self, node: NodeId, new: Resumption) {
        let known = self.members.entry(node).or_insert(new);
        known.at = known.at.max(new.at);
        known.complete_until = known.complete_until.min(new.complete_until);
        known.is_provisional &= new.is_provisional;
        if self.members.len() > LATE_MEMBERS_MAX
            && let Some((_, oldest)) = self.members.iter().map(|(node, it)| (it.at, *node)).min()
        {
            self.members.remove(&oldest);
        }
    }
}

/// The records.
impl Roles {
    pub(crate) fn late_members(&self) -> BTreeMap<NodeId, Resumption> {
        let is_blank = self.is_blank();
        let state = lock(&self.late);
        state.before_empty_start.as_ref().filter(|_| is_blank).unwrap_or(&state.members).clone()
    }

    /// Adds a record of the run before the restart.
    pub(crate) fn restore_late_member(&self, node: NodeId, resumption: Resumption) {
        lock(&self.late).record(node, Resumption { is_provisional: false, ..resumption });
    }

    /// Returns the absent members that become late if slots start now.
    pub(crate) fn unawaited_members(&self, view: &View) -> BTreeSet<NodeId> {
        let mut absent = self.unseen_voters(view);
        absent.extend(self.restart_wait(view).into_iter().flat_map(|wait| wait.missing));
        absent.extend(self.outlived_members(view));
        let off_ring = view.table.members.iter().filter(|it| it.is_gone() && !it.is_placed());
        absent.extend(off_ring.map(|member| member.identity.node));
        absent
    }

    pub(crate) fn record_resumption(
        &self,
        absent: &BTreeSet<NodeId>,
        resumption: Resumption,
        slots: &StartedSlots,
    ) {
        if self.reports.peers().values().all(|peer| peer.report.kept_slots.is_empty()) {
            self.begin_empty_start();
        }
        let state = &mut *lock(&self.late);
        for node in absent {
            state.record(*node, resumption);
        }
        state.started.all.union_with(&slots.all);
        state.started.lost.union_with(&slots.lost);
        state.started.rolled_back.union_with(&slots.rolled_back);
    }

    /// Returns the clock at which slots have started without this node, if a peer reports that.
    pub(crate) fn resumed_without_this_node(&self) -> Option<u64> {
        let view = self.context.view();
        let own = &lock(&self.late).own;
        view.peers().filter_map(|node| own.get(&node)).map(|it| it.at).min()
    }

    /// Returns the record in which a peer names this node.
    pub(super) fn resumption_of(&self, peer: NodeId) -> Option<Resumption> {
        lock(&self.late).own.get(&peer).copied()
    }

    pub(crate) fn quorum_report(&self, voters: VoterReport) -> QuorumReport {
        QuorumReport { voters, late_members: self.late_members() }
    }

    /// Merges the records of a peer whose slot report has just been stored.
    pub(crate) fn record_quorum_report(&self, node: NodeId, report: Option<QuorumReport>) {
        self.adopt_loss_of(node);
        let mut theirs = report.map(|it| it.late_members).unwrap_or_default();
        let own = theirs.remove(&self.context.options.me);
        let view = self.context.view();
        let is_serving =
            |node| self.links.is_answering(&view, node) && self.reports.has_copies(node);
        theirs.retain(|late, it| !it.is_provisional && is_serving(node) && !is_serving(*late));
        let was_late = lock(&self.late).members.contains_key(&node);
        let is_back = was_late
            && is_serving(node)
            && self.fenced().is_none()
            && !self.own_report().in_sync.is_empty();
        let state = &mut *lock(&self.late);
        state.own.remove(&node);
        state.own.extend(own.map(|own| (node, own)));
        for (late, resumption) in theirs {
            state.record(late, resumption);
        }
        if is_back {
            state.members.remove(&node);
        }
    }

    /// Forgets the records up to `clock`, because a member with a later history is back.
    pub(super) fn withdraw_resumptions(&self, clock: u64) {
        lock(&self.late).members.retain(|_, record| record.at > clock);
    }

    /// Forgets the records of a cluster that this node has abandoned, and rejects its snapshot.
    pub(crate) fn forget_late_members(&self) {
        self.warm_restart.abandon();
        self.forget_losses();
        let state = &mut *lock(&self.late);
        state.members.clear();
        state.own.clear();
        state.before_empty_start = None;
    }
}

/// The empty start of a blank node.
impl Roles {
    fn has_run_writes(&self) -> bool {
        self.has_run_void_write.load(Ordering::Relaxed) || self.newest_write() > 0
    }

    /// Records a write command that has changed nothing. It may have missed the key to remove.
    #[inline]
    pub(crate) fn note_void_write(&self) {
        if !self.has_run_void_write.load(Ordering::Relaxed) {
            self.has_run_void_write.store(true, Ordering::Relaxed);
        }
    }

    pub(crate) fn is_blank(&self) -> bool {
        let has_started_empty = lock(&self.late).before_empty_start.is_some();
        has_started_empty && !self.has_run_writes()
    }

    pub(super) fn has_blank_peer(&self, view: &View) -> bool {
        view.peers().any(|node| self.stats.stat(node, StatId::IS_BLANK).is_some())
    }

    /// Makes this node blank, unless a node serves data.
    pub(super) fn begin_empty_start(&self) {
        let serves_data = |node| self.reports.has_copies(node) && self.has_written_since(node, 1);
        if self.warm_restart.lag().is_none()
            && !self.has_run_writes()
            && !self.context.view().peers().any(serves_data)
        {
            let state = &mut *lock(&self.late);
            state.before_empty_start.get_or_insert_with(|| state.members.clone());
        }
    }

    /// Makes this node blank with its peers, from which it may sync. They withhold their records,
    /// and may crash before the first write, so it makes its own.
    pub(super) fn join_empty_start(&self, view: &View) {
        self.begin_empty_start();
        let has_started_empty = |node| {
            self.stats.stat(node, StatId::IS_BLANK).is_some() && self.reports.has_copies(node)
        };
        if self.is_blank() && view.peers().any(has_started_empty) {
            let resumption = Resumption {
                at: hlc::reading_at(self.context.wall()),
                complete_until: 0,
                is_provisional: false,
            };
            let absent = self.unawaited_members(view);
            let state = &mut *lock(&self.late);
            for node in absent {
                state.record(node, resumption);
            }
        }
    }

    /// Makes an empty start final.
    pub(crate) fn confirm_empty_start(&self) {
        lock(&self.late).before_empty_start = None;
    }

    /// Gives up the empty copies of `slots`, unless a write has arrived.
    pub(super) fn revoke_empty_start(&self, slots: &SlotSet) {
        if slots.is_empty() {
            if !self.restart_options().expects_snapshots {
                self.reopen_restart_wait();
            }
            return;
        }
        self.fence_off(FenceReason::Alone);
        if !self.is_blank() {
            return;
        }
        for slot in Slot::all() {
            self.forfeit_copy(&mut self.context.store.lock(slot), slot);
        }
        self.retract_losses(&SlotSet::full());
        let mut state = lock(&self.late);
        state.members = state.before_empty_start.clone().unwrap_or_default();
        drop(state);
        self.warm_restart.resume_recovery();
        self.reopen_restart_wait();
        self.reports.changed();
        log::info!(slots = slots.len(), "empty slots given up: a member has brought a snapshot");
    }
}

/// The losses of a split.
impl Roles {
    pub(crate) fn begin_split_losses(&self) {
        let state = &mut *lock(&self.late);
        state.started = StartedSlots::default();
        state.placement = Some(Arc::clone(&self.context.view().placement));
    }

    /// Makes the records final, because this node has a majority again.
    pub(crate) fn confirm_split_losses(&self) {
        for resumption in lock(&self.late).members.values_mut() {
            resumption.is_provisional = false;
        }
    }

    /// Returns the slots that have started here without a member that held them before the split.
    pub(crate) fn started_without(&self, node: NodeId) -> SlotSet {
        let state = lock(&self.late);
        let placement = state.placement.as_ref().filter(|_| state.members.contains_key(&node));
        placement.map(|it| it.slots_of(node).intersection(&state.started.all)).unwrap_or_default()
    }

    /// Takes `slots` out of the report, because another side of the split has their data. Returns
    /// those that had started here.
    pub(crate) fn retract_losses(&self, slots: &SlotSet) -> SlotSet {
        let LateState { members, started, recovered, .. } = &mut *lock(&self.late);
        let found = started.all.intersection(slots);
        *recovered += started.lost.intersection(slots).len();
        self.warm_restart.retract_rollback(started.rolled_back.intersection(slots).len());
        for set in [&mut started.all, &mut started.lost, &mut started.rolled_back] {
            set.subtract(slots);
        }
        members.retain(|_, it| !it.is_provisional || !started.all.is_empty());
        if started.all.is_empty() {
            self.retract_own_loss();
        }
        self.stats.note_own_change();
        found
    }

    pub(crate) fn slots_recovered(&self) -> usize {
        lock(&self.late).recovered
    }
}
