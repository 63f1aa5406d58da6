//! The wait of a restarted cluster for its absent members.
//!
//! The members of the stored ring keep their places, so nothing moves. The wait lasts
//! `cluster.restart_wait` if a node has a snapshot or has seen a member stop in order, and
//! otherwise `cluster.ring_grace`, as for any dead member. Nodes follow the earliest deadline that
//! a peer reports. A member that loads or saves is not absent. `decision` says whether slots may
//! start meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use chickadee_base::types::{Instant, MemberState, NodeId, Phase, Quorum, StatId};
use chickadee_peer::membership::service::MemberInfo;
use chickadee_system::runtime::tasks::lock;

use crate::failover::roles::Roles;
use crate::view::View;

/// What a node knows at its start about the restart of its cluster.
#[derive(Clone, Debug, Default)]
pub struct RestartOptions {
    /// `cluster.restart_wait`.
    pub wait: Duration,
    /// `snapshot.enabled`.
    pub has_snapshots: bool,
    /// Whether this node has started with a snapshot.
    pub had_snapshot: bool,
    /// Whether this node has a snapshot with keys, or knows that another has.
    pub expects_snapshots: bool,
    /// The other members that had a place on the stored ring.
    pub ring: BTreeSet<NodeId>,
    /// When the previous process started, if it has handed all its roles over; otherwise 0.
    pub handed_over_since: u64,
    /// The clock at which an earlier process began to serve, if it has crashed since; otherwise 0.
    pub activated_at: u64,
    /// The members that the previous process had excluded, with the clocks at which it did.
    pub left_out: BTreeMap<NodeId, u64>,
}

/// A wait in progress.
#[derive(Clone, Debug)]
pub struct RestartWait {
    /// The absent members.
    pub missing: BTreeSet<NodeId>,
    /// The time until the cluster continues without them.
    pub left: Duration,
    /// The time since the wait began.
    pub waited: Duration,
    /// The missing members that had left the cluster, and that only an outdated node file has.
    pub retired: BTreeSet<NodeId>,
    /// Whether it lasts `cluster.restart_wait`.
    pub(crate) is_for_snapshots: bool,
}

#[derive(Debug, Default)]
pub(crate) struct SharedWait {
    state: Mutex<WaitState>,
    is_over: AtomicBool,
    /// Whether nothing has been served for as long as a command waits.
    is_outage: AtomicBool,
    /// The absent members that keep their places only because the others lack room.
    kept_for_room: Mutex<BTreeSet<NodeId>>,
}

#[derive(Debug, Default)]
struct WaitState {
    options: RestartOptions,
    /// Whether the whole cluster restarts, rather than this node alone.
    is_cluster_restart: bool,
    began: Option<Instant>,
    missing: BTreeSet<NodeId>,
}

impl Roles {
    pub(crate) fn expect_restart(&self, options: RestartOptions) {
        *lock(&self.wait.state) = WaitState { options, ..WaitState::default() };
        self.wait.is_over.store(false, Ordering::SeqCst);
    }

    pub(crate) fn expect_snapshots(&self) {
        lock(&self.wait.state).options.expects_snapshots = true;
    }

    pub(crate) fn set_kept_for_room(&self, members: BTreeSet<NodeId>) {
        *lock(&self.wait.kept_for_room) = members;
    }

    /// Returns the dead members that are on the ring only for lack of room, if none of them can
    /// have served after this node's snapshot. Its slots need not wait for their removal.
    pub(crate) fn outlived_members(&self, view: &View) -> BTreeSet<NodeId> {
        let kept = lock(&self.wait.kept_for_room).clone();
        if kept.is_empty() || !self.own_evidence(view).is_snapshot_current() {
            return BTreeSet::new();
        }
        view.dead_ring_members().filter(|node| kept.contains(node)).collect()
    }

    pub(crate) fn restart_options(&self) -> RestartOptions {
        lock(&self.wait.state).options.clone()
    }

    /// Returns the wait for absent members.
    pub(crate) fn restart_wait(&self, view: &View) -> Option<RestartWait> {
        if self.is_wait_over() || !view.table.formed {
            return None;
        }
        let now = self.context.clock.now();
        let mut missing = &self.unseen_voters(view) & &self.counted_voters();
        let reported = self.reported_deadline(view);
        let is_served = self.has_resumed(view);
        let is_resuming = !is_served || self.warm_restart.is_recovering();
        let has_held_keys = self.has_held_keys();
        let undoes_empty_start =
            self.is_blank() || self.has_unproved_copies() && self.has_blank_peer(view);
        let (voters, revision) = self.voters();
        let dead = || view.table.members.iter().filter(|it| it.is_gone() && it.is_placed());
        let state = lock(&self.wait.state);
        missing.retain(|node| view.table.get(*node).is_none_or(MemberInfo::is_placed));
        if undoes_empty_start {
            // The blank nodes have taken the others off the ring, but have moved none of their
            // data.
            let is_dead = |it: &MemberInfo| it.state == MemberState::Dead;
            let ring = state.options.ring.iter();
            missing.extend(ring.filter(|node| view.table.get(**node).is_some_and(is_dead)));
        }
        // A node that restarts quickly joins those that are still saving, and sees them stop.
        let is_awaited = |it: &&MemberInfo| {
            it.identity.is_placeholder()
                || state.is_cluster_restart
                    && (it.identity.phase != Phase::Active
                        || is_resuming
                        || state.missing.contains(&it.identity.node))
        };
        missing.extend(dead().filter(is_awaited).map(|it| it.identity.node));
        if missing.is_empty() {
            return None;
        }
        let began = state.began.unwrap_or(now);
        let has_saved = |node: &NodeId| {
            state.options.has_snapshots
                && has_held_keys
                && (!is_served || view.phase == Phase::Joining)
                && view.phase_of(*node) == Some(Phase::Paused)
        };
        let is_for_snapshots =
            state.options.expects_snapshots || reported.is_some() || missing.iter().any(has_saved);
        let limit = if is_for_snapshots {
            state.options.wait
        } else {
            state.options.wait.min(view.table.facts.ring_grace)
        };
        // A stopping node passes no deadline on to the nodes that start after the next outage.
        let followed = reported.filter(|_| view.phase != Phase::Paused);
        let deadline = followed.into_iter().fold(began + limit, Instant::min);
        let has_shrunk = revision > 0 && !voters.is_empty() && !is_served;
        let placeholders = dead()
            .filter(|it| it.identity.is_placeholder() && has_shrunk)
            .map(|it| it.identity.node);
        Some(RestartWait {
            retired: placeholders.filter(|node| !voters.contains(node)).collect(),
            missing,
            left: deadline.saturating_since(now),
            waited: now.saturating_since(began),
            is_for_snapshots,
        })
    }

    /// Returns whether a node that is not stopping has a copy in sync.
    pub(crate) fn has_resumed(&self, view: &View) -> bool {
        let has_copies = |it: &MemberInfo| {
            it.identity.phase != Phase::Paused
                && !self.reports.last_in_sync(it.identity.node).is_empty()
        };
        !self.own_report().in_sync.is_empty() || view.others().any(has_copies)
    }

    fn reported_deadline(&self, view: &View) -> Option<Instant> {
        let by_node = lock(&self.stats.by_node);
        let deadline = |node| {
            let reported = by_node.get(&node)?;
            Some(
                reported.at
                    + Duration::from_millis(reported.stats.get(StatId::RESTART_WAIT_MILLIS)?),
            )
        };
        view.peers().filter_map(deadline).min()
    }

    /// Begins the wait, or ends it if its time is up or the cluster has resumed. Returns it.
    pub(crate) fn review_restart_wait(&self) -> Option<RestartWait> {
        let view = self.context.view();
        let own = self.own_report();
        let is_cluster_restart = view.table.formed
            && (self.reported_deadline(&view).is_some()
                || view.others().all(|it| it.identity.phase != Phase::Active));
        lock(&self.wait.state).is_cluster_restart |= is_cluster_restart;
        let wait = self.restart_wait(&view);
        // Such a node takes no member off the ring.
        let is_suspended = self.quorum() == Quorum::Lost || view.phase == Phase::Paused;
        let mut state = lock(&self.wait.state);
        state.missing = wait.as_ref().map(|wait| wait.missing.clone()).unwrap_or_default();
        // The peer that knows of the snapshots may stop.
        state.options.expects_snapshots |= wait.as_ref().is_some_and(|wait| wait.is_for_snapshots);
        state.began = (wait.is_some() && !is_suspended)
            .then(|| state.began.unwrap_or_else(|| self.context.clock.now()));
        drop(state);
        let Some(wait) = wait else {
            self.wait.is_outage.store(false, Ordering::Relaxed);
            if view.table.formed
                && view.phase == Phase::Active
                && self.reports.cover_all(&own.primary)
            {
                self.wait.is_over.store(true, Ordering::SeqCst);
            }
            return None;
        };
        let is_served =
            self.has_resumed(&view) || view.peers().any(|node| self.reports.has_copies(node));
        self.wait
            .is_outage
            .store(!is_served && wait.waited >= self.context.options.op_timeout, Ordering::Relaxed);
        if wait.left.is_zero() && !is_suspended {
            // A snapshot may arrive before any slot has started.
            if !wait.is_for_snapshots {
                self.begin_empty_start();
            }
            self.end_restart_wait();
        }
        Some(wait)
    }

    pub(crate) fn end_restart_wait(&self) {
        self.wait.is_over.store(true, Ordering::SeqCst);
        self.wait.is_outage.store(false, Ordering::Relaxed);
        self.request_round();
    }

    /// Begins the wait again, because a snapshot has ended an empty start.
    pub(super) fn reopen_restart_wait(&self) {
        let mut state = lock(&self.wait.state);
        state.began = None;
        state.options.expects_snapshots = true;
        self.wait.is_over.store(false, Ordering::SeqCst);
    }

    pub(crate) fn is_wait_over(&self) -> bool {
        self.wait.is_over.load(Ordering::SeqCst)
    }

    /// Returns whether the wait keeps all slots from being served, so that commands need not wait.
    pub(crate) fn is_wait_an_outage(&self) -> bool {
        self.wait.is_outage.load(Ordering::Relaxed)
    }

    /// Returns the other members that may still accept writes. Those that are stopping too do so
    /// until they have dropped their roles.
    pub(crate) fn serving_peers(&self, view: &View) -> BTreeSet<NodeId> {
        let has_roles = |node| {
            self.links.is_answering(view, node) && !self.reports.last_primary(node).is_empty()
        };
        view.peers().filter(|node| self.is_serving(view, *node) || has_roles(*node)).collect()
    }

    /// Returns the other members that serve, or have copies with which they may do so.
    pub(crate) fn outliving_members(&self, view: &View) -> BTreeSet<NodeId> {
        let returning = view.others().filter(|it| it.identity.phase == Phase::Returning);
        let returning = returning.map(|it| it.identity.node);
        let mut members = self.serving_peers(view);
        members.extend(returning.filter(|node| self.reports.has_copies(*node)));
        members
    }

    /// Returns the other members and voters that have stopped, or accept no more writes.
    pub(crate) fn stopped_members(&self, view: &View) -> BTreeSet<NodeId> {
        let mut stopped = self.unseen_voters(view);
        let members = view
            .table
            .members
            .iter()
            .filter(|it| it.is_gone() || it.identity.phase == Phase::Paused);
        stopped.extend(members.map(|it| it.identity.node));
        &stopped - &self.serving_peers(view)
    }
}
