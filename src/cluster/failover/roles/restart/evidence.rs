//! Gathers the [`Evidence`] of a restart, and applies the decision to this node's state.

use std::collections::{BTreeMap, BTreeSet};

use chickadee_base::hlc;
use chickadee_base::types::{
    MemberState, NodeId, NodeStats, Phase, Quorum, SLOTS, SlotSet, StatId, WallMillis,
};
use chickadee_peer::wire::message::SlotReport;
use chickadee_peer::wire::split::Resumption;
use chickadee_system::runtime::tasks::lock;

use super::decision::{
    Decision, Evidence, OwnSnapshot, SnapshotFacts, SnapshotLag, WaitReason, Witness,
};
use super::wait::RestartOptions;
use crate::failover::roles::Roles;
use crate::view::View;

impl Witness {
    fn new(report: SlotReport, stats: &NodeStats, resumption: Option<Resumption>) -> Self {
        let has = |id| stats.get(id).is_some();
        let clock_of = |id| stats.get(id).unwrap_or(0);
        let lag = if has(StatId::SNAPSHOT_BEHIND) {
            SnapshotLag::Behind
        } else if has(StatId::SNAPSHOT_OUTLIVED) {
            SnapshotLag::Outlived
        } else {
            SnapshotLag::Complete
        };
        Self {
            in_sync: report.in_sync,
            kept_slots: report.kept_slots,
            clock: report.kept,
            ran_until: clock_of(StatId::RAN_UNTIL),
            last_loss: clock_of(StatId::LAST_LOSS),
            had_left_out: has(StatId::HAD_LEFT_OUT),
            started_at: hlc::reading_at(WallMillis(clock_of(StatId::STARTED_AT))),
            told_at: clock_of(StatId::TOLD_AT),
            lag: has(StatId::HAS_SNAPSHOT).then_some(lag),
            is_current: has(StatId::SNAPSHOT_CURRENT),
            lists_empty_slots: has(StatId::SNAPSHOT_LISTS_EMPTY),
            was_isolated: has(StatId::SNAPSHOT_ISOLATED),
            absence: clock_of(StatId::ABSENT_FROM)..clock_of(StatId::ABSENT_UNTIL),
            resumption,
            is_blank: has(StatId::IS_BLANK),
            is_joining: false,
        }
    }
}

impl Evidence {
    /// Returns the peers' least complete record of slots that have started without this node.
    /// `clock` is that of its snapshot.
    fn current_record(&self, clock: u64) -> Option<Resumption> {
        // Roles would not do: one that is being handed over can be in no report of a round.
        let mut in_sync = SlotSet::new();
        for peer in self.peers.values() {
            in_sync.union_with(&peer.in_sync);
        }
        let is_served = in_sync.len() == usize::from(SLOTS);
        // A node that has been down may have stored a record from before this snapshot.
        let records = self.peers.iter().filter_map(|(node, peer)| {
            let is_current = self.has_resumed_apart(*node) || is_served && !peer.in_sync.is_empty();
            peer.resumption.filter(|record| record.at > clock || is_current)
        });
        records.min_by_key(|record| record.complete_until)
    }
}

/// Queries.
impl Roles {
    /// Returns the stats from which the peers build this node's [`Witness`]. Those of 0 are absent.
    pub(crate) fn restart_stats(&self, view: &View) -> [(StatId, u64); 15] {
        let lag = self.warm_restart.lag();
        let is_current = lag.is_some() && self.own_evidence(view).is_snapshot_current();
        let state = lock(&self.warm_restart.state);
        let (load_stall, is_provisional) = (state.load_stall(), state.is_provisional());
        let has_ring = state.snapshot.as_ref().is_some_and(|it| it.facts.stopped_earlier.is_some());
        let behind =
            state.snapshot.as_ref().filter(|snapshot| snapshot.facts.lag == SnapshotLag::Behind);
        let ran_until = behind.map_or(0, |snapshot| snapshot.ran_until);
        let was_isolated = is_provisional
            || state
                .snapshot
                .as_ref()
                .is_some_and(|snapshot| snapshot.facts.isolated_since.is_some());
        drop(state);
        let RestartOptions { activated_at, left_out, .. } = self.restart_options();
        let has_crashed = self.recovers_from_crash();
        let ran_until = if has_crashed { ran_until.max(activated_at) } else { 0 };
        let lists_empty = has_ring && !self.context.options.former.is_empty();
        let absence = self.reported_absence().unwrap_or_default();
        [
            (StatId::ABSENT_FROM, absence.start),
            (StatId::ABSENT_UNTIL, absence.end),
            (StatId::HAS_SNAPSHOT, lag.is_some().into()),
            (StatId::SNAPSHOT_BEHIND, (lag == Some(SnapshotLag::Behind)).into()),
            (StatId::SNAPSHOT_OUTLIVED, (lag == Some(SnapshotLag::Outlived)).into()),
            (StatId::SNAPSHOT_CURRENT, is_current.into()),
            (StatId::SNAPSHOT_LISTS_EMPTY, (lag.is_some() && lists_empty).into()),
            (StatId::SNAPSHOT_ISOLATED, was_isolated.into()),
            (StatId::RAN_UNTIL, ran_until),
            (StatId::HAD_LEFT_OUT, (has_crashed && !left_out.is_empty()).into()),
            (StatId::LAST_LOSS, self.last_loss()),
            (StatId::STARTED_AT, self.stats.started.0),
            (StatId::TOLD_AT, self.told_at()),
            (StatId::IS_BLANK, self.is_blank().into()),
            (StatId::LOAD_STATE, load_stall.map_or(0, |stall| 1 + u64::from(!stall.is_zero()))),
        ]
    }

    /// Returns the evidence that needs no slot report.
    pub(super) fn own_evidence(&self, view: &View) -> Evidence {
        let mut absent = self.unseen_voters(view);
        let dead = view.table.members.iter().filter(|member| member.state == MemberState::Dead);
        let had_slots = dead.filter(|member| member.identity.phase != Phase::Joining);
        absent.extend(had_slots.map(|member| member.identity.node));
        let RestartOptions { wait: restart_wait, ring, left_out, activated_at, .. } =
            self.restart_options();
        let (tally, quorum_age) = self.tally();
        let state = lock(&self.warm_restart.state);
        Evidence {
            now: hlc::reading_at(self.context.wall()),
            ring_grace: view.table.facts.ring_grace,
            tombstone_grace: view.table.facts.tombstone_grace,
            restart_wait,
            has_majority: tally.quorum == Quorum::Majority,
            quorum_age,
            ring,
            absent,
            left_out,
            has_crashed_after_resuming: activated_at != 0
                && state
                    .snapshot
                    .as_ref()
                    .is_some_and(|it| it.facts.lag == SnapshotLag::Behind && !it.facts.is_kept),
            has_paused_member: view.awaits_paused(&BTreeSet::new()),
            snapshot: state.snapshot.clone().filter(|_| state.is_under_review),
            load_stall: state.load_stall(),
            ..Evidence::default()
        }
    }

    /// Returns whether a peer still has the copies of its last report, in memory or in a snapshot.
    fn keeps_copies(&self, view: &View, node: NodeId) -> bool {
        match view.phase_of(node) {
            Some(Phase::Paused) => true,
            Some(Phase::Active | Phase::Returning) => self.links.is_answering(view, node),
            Some(Phase::Joining | Phase::Leaving) | None => false,
        }
    }

    /// Iterates over this node and the peers that have reported in this round.
    pub(crate) fn witnesses(&self, view: &View) -> impl Iterator<Item = (NodeId, Witness)> {
        let mut own_stats = NodeStats::default();
        for (id, value) in self.restart_stats(view).into_iter().filter(|(_, value)| *value > 0) {
            own_stats.set(id, value);
        }
        let own = (view.me, Witness::new(self.own_report(), &own_stats, None));
        let mut reports = self.reports.peers();
        // The final snapshot does not wait for the end of a round.
        reports.retain(|node, peer| {
            peer.fresh || self.fence.has_resigned() && self.keeps_copies(view, *node)
        });
        let peers = reports.into_iter().filter_map(|(node, peer)| {
            let resumption = self.resumption_of(node);
            let by_node = lock(&self.stats.by_node);
            Some((node, Witness::new(peer.report, &by_node.get(&node)?.stats, resumption)))
        });
        peers.chain([own]).map(|(node, witness)| {
            let is_joining = view.phase_of(node) == Some(Phase::Joining);
            (node, Witness { is_joining, ..witness })
        })
    }

    pub(super) fn restart_evidence(&self, view: &View, is_needed: bool) -> Evidence {
        let mut evidence = self.own_evidence(view);
        evidence.peers = self.witnesses(view).collect();
        evidence.own = evidence.peers.remove(&view.me).unwrap_or_default();
        evidence.waited = self.restart_wait(view).map(|wait| wait.waited);
        evidence.is_needed = is_needed;
        // Only a member that was late for this snapshot's own run lacks its data, and the members
        // that have outlived this node may have given it that.
        let last_run = evidence.snapshot.as_ref().filter(|snapshot| !snapshot.was_outlived);
        let mut late_members = self.late_members();
        late_members.retain(|_, record| last_run.is_some_and(|it| record.at <= it.facts.clock));
        // A node that has joined after the last stop can have its data only through a resumption.
        let is_unresumed = evidence.snapshot.as_ref().is_some_and(|snapshot| {
            snapshot.facts.lag == SnapshotLag::Complete
                && snapshot.facts.resumed_at == 0
                && snapshot.resumption.is_none()
        });
        let former = &self.context.options.former;
        let lacks_own_data = |node| {
            former.is_empty()
                || late_members.contains_key(&node)
                || is_unresumed && !former.contains(&node) && self.resumption_of(node).is_none()
        };
        let has_lost_split = evidence.own.lag == Some(SnapshotLag::Complete)
            && late_members.keys().any(|node| evidence.has_resumed_apart(*node));
        evidence.is_served_apart = evidence.own.in_sync.is_empty()
            && (has_lost_split || self.reports.cover_all_among(&SlotSet::new(), lacks_own_data));
        evidence
    }

    /// Returns whether the slots that start from this node's snapshot may lack writes.
    pub(crate) fn is_snapshot_doubtful(&self, view: &View) -> bool {
        self.warm_restart.lag().is_none()
            || self.restart_evidence(view, true).decide() != Decision::Use
    }

    /// Returns whether slots may start from this node's snapshot, and make no further member late.
    pub(super) fn is_snapshot_undisputed(&self, view: &View) -> bool {
        let late = self.late_members();
        self.own_evidence(view).absent.iter().all(|node| late.contains_key(node))
            && !self.is_snapshot_doubtful(view)
    }

    /// Returns whether blank nodes have given up their slots for snapshots, one of which is this
    /// node's. They have moved none of its data, so it takes its place on the ring again.
    pub(crate) fn has_displaced_empty_start(&self, view: &View) -> bool {
        !self.own_report().kept_slots.is_empty()
            && self.witnesses(view).any(|(_, node)| node.is_blank)
            && self.witnesses(view).all(|(_, node)| node.in_sync.is_empty())
    }

    /// Returns the slots of which a peer has a better copy, although this node's may be newer.
    pub(crate) fn surplus_copies(&self, view: &View) -> SlotSet {
        let mut evidence = self.restart_evidence(view, true);
        let mut surplus = evidence.outranked_slots();
        // A late member may set its snapshot aside as soon as a slot needs it.
        let late = self.late_members();
        evidence.peers.retain(|node, _| !late.contains_key(node));
        let has_replicas = view.table.facts.replicas > 1;
        let replica_slots = |node| has_replicas.then(|| view.placement.slots_of(node));
        surplus.union_with(&evidence.former_slots(view.me, replica_slots));
        surplus.union_with(&evidence.overtaken_slots());
        surplus
    }

    /// Returns whether a peer that answers has each of `slots` in sync. A silent one may have been
    /// killed, even during its stop.
    pub(super) fn are_in_sync_elsewhere(&self, mut slots: SlotSet) -> bool {
        if !slots.is_empty() {
            let view = self.context.view();
            let mut peers = self.reports.peers();
            peers.retain(|node, _| self.links.is_answering(&view, *node));
            for peer in peers.values() {
                slots.subtract(&peer.report.in_sync);
            }
        }
        slots.is_empty()
    }

    /// Returns whether no peer has a slot in sync of which this node has a kept copy. That copy may
    /// be needed even if it is neither assigned to this node nor the newest, which can be given up.
    pub(crate) fn has_unserved_copies(&self) -> bool {
        !self.are_in_sync_elsewhere(self.own_report().kept_slots)
    }

    /// Returns the joining members that have reported the only copies of some slots.
    pub(crate) fn indispensable_joiners(&self, view: &View) -> BTreeSet<NodeId> {
        let is_joining = |node: NodeId| view.phase_of(node) == Some(Phase::Joining);
        if !view.peers().any(is_joining) {
            return BTreeSet::new();
        }
        let copies_in = |mut report: SlotReport| {
            report.in_sync.union_with(&report.kept_slots);
            report.in_sync
        };
        let mut on_ring = copies_in(self.own_report());
        let mut joiners = BTreeMap::new();
        for (node, peer) in self.reports.peers() {
            if is_joining(node) {
                joiners.insert(node, copies_in(peer.report));
            } else {
                on_ring.union_with(&copies_in(peer.report));
            }
        }
        joiners.retain(|_, slots| slots.iter().any(|slot| !on_ring.contains(slot)));
        joiners.into_keys().collect()
    }

    /// Returns whether a slot may need this node's copy.
    pub(crate) fn has_last_copies(&self) -> bool {
        !self.are_in_sync_elsewhere(self.own_report().in_sync) || !self.last_copies().is_empty()
    }

    /// Returns the slots of which no peer has a copy that is as good as this node's.
    pub(super) fn last_copies(&self) -> SlotSet {
        let own = self.own_report();
        let mut kept =
            if self.warm_restart.is_loading() { SlotSet::full() } else { own.kept_slots };
        let has_snapshot = !kept.is_empty();
        let mut elsewhere = SlotSet::new();
        for (node, peer) in self.reports.peers() {
            let will_yield = has_snapshot && self.stats.stat(node, StatId::IS_BLANK).is_some();
            if !will_yield && self.keeps_copies(&self.context.view(), node) {
                elsewhere.union_with(&peer.report.in_sync);
            }
            if (peer.report.kept, node) > (own.kept, self.context.options.me) {
                kept.subtract(&peer.report.kept_slots);
            }
        }
        kept.union_with(&own.in_sync);
        kept.subtract(&elsewhere);
        kept
    }
}

/// Commands.
impl Roles {
    /// Records what the last round has shown, decides, and carries out the decision. `is_needed`
    /// says whether a slot is about to start from the snapshot.
    pub(crate) fn review_restart(&self, view: &View, is_needed: bool) -> Decision {
        let state = lock(&self.warm_restart.state);
        if let Some(rejection) = state.rejection {
            return Decision::SetAside(rejection);
        }
        let has_snapshot = state.is_under_review || state.load_stall().is_some();
        drop(state);
        if !has_snapshot && self.has_blank_peer(view) && self.own_report().in_sync.is_empty() {
            self.join_empty_start(view);
        }
        if !has_snapshot && !self.is_blank() && self.restart_wait(view).is_none() {
            return Decision::Use;
        }
        self.observe_peers(view, &self.restart_evidence(view, is_needed));
        let evidence = self.restart_evidence(view, is_needed);
        let decision = evidence.decide();
        match decision {
            Decision::SetAside(rejection) => self.warm_restart.reject(rejection),
            Decision::Wait(WaitReason::EmptyStart) if evidence.own.is_blank => {
                self.revoke_empty_start(&evidence.own.in_sync);
            }
            Decision::Wait(_) | Decision::Use | Decision::UseAndReport => {}
        }
        decision
    }

    /// Withdraws this node's records of late members, if a peer has a later history.
    fn review_own_records(&self, evidence: &Evidence, facts: &SnapshotFacts) {
        let is_back = |node| evidence.peers.get(node).is_some_and(|peer| !peer.has_crashed());
        let has_successor =
            facts.lag == SnapshotLag::Outlived && facts.outlived_by.iter().any(is_back);
        let is_overruled = facts.is_provisional
            && evidence.own.in_sync.is_empty()
            && self.late_members().into_keys().any(|node| self.reports.has_copies(node));
        if has_successor || is_overruled || !evidence.outranked_slots().is_empty() {
            self.withdraw_resumptions(facts.clock);
        }
    }

    /// Keeps the facts that later reports will no longer show.
    fn observe_peers(&self, view: &View, evidence: &Evidence) {
        let with_copies = || evidence.peers.iter().filter(|(_, peer)| !peer.in_sync.is_empty());
        let has_holder = evidence.peers.values().any(|peer| !peer.kept_slots.is_empty());
        let will_not_yield = |(node, peer): (&NodeId, &Witness)| {
            self.has_written_since(*node, 1) || has_holder && !peer.is_blank
        };
        if with_copies().any(will_not_yield) {
            self.confirm_empty_start();
        }
        let Some(OwnSnapshot { facts, .. }) = &evidence.snapshot else { return };
        self.review_own_records(evidence, facts);
        let record = evidence.current_record(facts.clock);
        let has_resumed = with_copies()
            .any(|(node, peer)| !peer.is_blank && !self.reports.last_primary(*node).is_empty());
        // Any member may have been in a majority that has served without this node.
        let was_cut_off = evidence.peers.values().any(|peer| peer.has_served_without(facts));
        let mut outlived_by = if was_cut_off { evidence.ring.clone() } else { BTreeSet::new() };
        let may_serve = |node: &NodeId| {
            has_resumed && evidence.peers.get(node).is_some_and(|peer| !peer.has_crashed())
        };
        outlived_by.extend(view.placement.members().iter().map(|it| it.node).filter(may_serve));
        // The writes of any other node are those of a cluster that it has abandoned.
        let with_data = evidence
            .peers
            .iter()
            .filter(|(node, peer)| peer.clock != 0 || self.reports.has_copies(**node));
        let writes = with_data.filter_map(|(node, _)| self.stats.stat(*node, StatId::NEWEST_WRITE));
        let newest_write = writes.max().unwrap_or(0);

        let state = &mut *lock(&self.warm_restart.state);
        let Some(snapshot) = &mut state.snapshot else { return };
        snapshot.facts.outlived_by.extend(outlived_by);
        snapshot.was_off_ring |= view.phase == Phase::Joining;
        // Once this node has a copy in sync, the rules for splits apply instead.
        if evidence.own.in_sync.is_empty() {
            snapshot.resumption = record
                .into_iter()
                .chain(snapshot.resumption)
                .min_by_key(|record| record.complete_until);
        }
        snapshot.is_undone |= evidence.has_surviving_minority(facts);
        // No slot starts during a load. One that starts later has the snapshot to choose from.
        if evidence.load_stall.is_some() || snapshot.resumption.is_some() || !has_resumed {
            snapshot.newest_write = snapshot.newest_write.max(newest_write);
        }
        let is_resuming = evidence.load_stall.is_none()
            && (has_resumed
                || evidence.is_needed
                    && evidence.decide() != Decision::Wait(WaitReason::AbsentMembers));
        let is_noted = snapshot.facts.resumed_at > snapshot.ran_until;
        if is_resuming && !is_noted && !evidence.may_have_run_on(snapshot) {
            snapshot.facts.resumed_at = evidence.now;
        }
        state.is_void |= snapshot.resumption.is_some()
            || snapshot.was_off_ring
            || facts.older.is_some()
            || evidence.has_missed_loss(facts)
            || evidence.is_outdated(snapshot.facts.clock);
    }
}
