//! Decides what a restarted node does with its snapshot, and whether slots may start. Does no I/O
//! and reads no clock. The first matching row applies:
//!
//! | the evidence shows | decision |
//! |---|---|
//! | a snapshot beside slots that have started empty, and have accepted no write | wait: those yield |
//! | slots that have started without writes of the snapshot | set aside |
//! | a stalled load, and others have all slots or the waits have passed | set aside |
//! | a load in progress | wait |
//! | absent members, and a slot whose newest copy is not current | wait |
//! | no slot needs the snapshot, or nobody can have written after it | use |
//! | only a majority that has left no record can have | use and report |
//! | the cluster has resumed after it, was not seen idle, and snapshots are not kept | set aside |
//! | it is outdated, and the cluster has written much later or lacks a majority | set aside |
//! | none of these | use and report |
//!
//! A snapshot is *outdated* once `cluster.tombstone_grace` has passed since its time, or since the
//! cluster has last restarted with it. That matters only if it may lack writes, which the node file
//! and the members' reports tell.
//!
//! The newest copy of a slot is that with the highest clock, unless the stored facts contradict
//! the clocks: see [`Evidence::outranked_slots`] and [`Evidence::former_slots`]. A copy in sync
//! always wins, so a file is kept and reported if [`Evidence::has_surviving_minority`] holds.
//!
//! # Decision: all slots resume together
//!
//! A part of the cache is of little use, and its writes would make the other snapshots late. The
//! price: a cluster that misses all copies of one slot serves nothing while it waits.
//!
//! *Rejected:* ordering copies by their highest version, which falls when tombstones retire. An
//! unlimited wait, since an empty cache is better than none.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use chickadee_base::hlc;
use chickadee_base::types::{NodeId, SLOTS, SlotSet};
use chickadee_peer::wire::split::Resumption;

use super::warm_restart::{LOADING, UNKNOWN_CLOCK};
use crate::fault_injection::Rule;
use crate::limits::{CLOCK_RESERVE, JOIN_DELAY, RESIGN_WAIT, TOMBSTONE_AGE_MIN};

/// The writes that a snapshot may lack, from fewest to most.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum SnapshotLag {
    /// None: its node was the last to stop.
    #[default]
    Complete,
    /// Those of the other members, which continued to serve after its node had stopped.
    Outlived,
    /// Those of its own node, which continued to serve or had crashed.
    Behind,
}

/// The slots that a snapshot has taken over from an earlier one, beside slots with later writes.
#[derive(Clone, Debug)]
pub struct OlderSlots {
    /// The clock of the earlier snapshot.
    pub clock: u64,
    /// The slots that have had no sync and no write since.
    pub slots: SlotSet,
}

/// What the data folder says about its snapshot.
#[derive(Clone, Debug, Default)]
pub struct SnapshotFacts {
    /// The hybrid clock up to which it has all writes.
    pub clock: u64,
    /// The clock of its last write, if its run has only served the data of an earlier snapshot.
    pub unchanged_since: Option<u64>,
    /// The clock at which the cluster has last restarted with it; 0 if it never has.
    pub resumed_at: u64,
    /// Its node's highest timestamp at the stop. It exceeds `clock` if the clock was set back.
    pub newest_stamp: u64,
    /// The clock from which its node lacked a majority until the stop.
    pub isolated_since: Option<u64>,
    /// The writes that it may lack.
    pub lag: SnapshotLag,
    /// The members that had ceased to serve at the stop; `None` if the node file does not tell.
    pub stopped_earlier: Option<BTreeSet<NodeId>>,
    /// The members that are known to have served after it.
    pub outlived_by: BTreeSet<NodeId>,
    /// The slots of which its node was the last primary; `None` if the node file does not tell.
    pub last_primary: Option<SlotSet>,
    /// The slots for which `clock` does not hold.
    pub older: Option<OlderSlots>,
    /// Whether a user has asked for snapshots, and so accepts that a crash brings old values back.
    pub is_kept: bool,
    /// Whether it was taken without a majority.
    pub is_provisional: bool,
    /// How far apart the snapshots of a cluster can be after a crash.
    pub interval: Duration,
}

impl SnapshotFacts {
    /// Returns a clock after which its data has not changed.
    pub(super) fn changed_until(&self) -> u64 {
        self.unchanged_since.unwrap_or(self.clock)
    }

    /// Returns whether its node had all slots and a majority, so that any member waits for it.
    fn has_outlived_all(&self) -> bool {
        !self.is_provisional
            && self.last_primary.as_ref().is_some_and(|slots| slots.len() == usize::from(SLOTS))
    }

    /// Returns the clock from which its age counts. A cluster that is off misses no write.
    fn recent_at(&self) -> u64 {
        self.clock.max(self.resumed_at)
    }
}

/// This node's snapshot, with what the members have reported about it.
#[derive(Clone, Debug, Default)]
pub(super) struct OwnSnapshot {
    pub(super) facts: SnapshotFacts,
    /// A clock that an earlier process of this node has certainly reached.
    pub(super) ran_until: u64,
    /// Whether the data folder says that other members have served after it.
    pub(super) was_outlived: bool,
    /// Whether its node has found itself off the ring, even if it has a place again.
    pub(super) was_off_ring: bool,
    /// The record that slots have started without it.
    pub(super) resumption: Option<Resumption>,
    /// The clock of the newest write that the members had accepted without it.
    pub(super) newest_write: u64,
    /// Whether a member that was cut off at the stop has continued without its last writes.
    pub(super) is_undone: bool,
    /// The digest of the store, once the snapshot is loaded completely.
    pub(super) digest: Option<u64>,
}

/// The state of a running member.
#[derive(Clone, Debug, Default)]
pub(crate) struct Witness {
    pub(super) in_sync: SlotSet,
    pub(super) kept_slots: SlotSet,
    /// The clock of its snapshot, or else the clock bound in its node file. It is 0 unless the
    /// member is recovering from a restart.
    pub(crate) clock: u64,
    /// A clock at which it may have served, if it has crashed since; otherwise 0.
    pub(super) ran_until: u64,
    /// The clock of the last restart that it knows to have lost data; 0 if there was none.
    pub(super) last_loss: u64,
    /// Whether it recovers from a crash, at which it had excluded a member.
    pub(super) had_left_out: bool,
    /// The clock at which its process has started.
    pub(super) started_at: u64,
    /// The clock at which it has last received an exclusion notice; 0 if it never has.
    pub(super) told_at: u64,
    /// `None` without a snapshot.
    pub(crate) lag: Option<SnapshotLag>,
    /// Whether no absent member may have served after its snapshot.
    pub(crate) is_current: bool,
    /// Whether its snapshot lists the empty slots that it has held, unless they were lost.
    pub(crate) lists_empty_slots: bool,
    /// Whether it lacked a majority when it took the snapshot with which it has started.
    pub(super) was_isolated: bool,
    /// The clocks of its last absence from a majority.
    pub(super) absence: Range<u64>,
    /// Its record that slots have started without this node.
    pub(super) resumption: Option<Resumption>,
    /// Whether it has only started slots empty, and has accepted no write.
    pub(super) is_blank: bool,
    /// Whether it has no place on the ring yet.
    pub(super) is_joining: bool,
}

impl Witness {
    /// Returns whether the member has restarted without the last writes of its previous run.
    pub(crate) fn has_crashed(&self) -> bool {
        self.clock != 0 && self.lag.is_none_or(|lag| lag == SnapshotLag::Behind)
    }

    /// Returns whether its snapshot has all writes of a stop in which another began at `clock`.
    pub(super) fn is_complete_at(&self, clock: u64) -> bool {
        self.lag == Some(SnapshotLag::Complete)
            && clock <= self.clock.saturating_add(clock_span(RESIGN_WAIT))
    }

    /// Returns whether it had a majority while the node of a snapshot was cut off.
    pub(super) fn has_served_without(&self, facts: &SnapshotFacts) -> bool {
        let is_later = facts.isolated_since.is_some_and(|since| self.clock > since);
        is_later && self.clock != LOADING && self.lag.is_some() && !self.was_isolated
    }

    /// Returns a clock that the previous run of a crashed member has certainly reached.
    fn crashed_after(&self) -> u64 {
        match self.lag {
            None => self.clock.saturating_sub(clock_span(CLOCK_RESERVE)),
            Some(SnapshotLag::Behind) => self.clock,
            Some(SnapshotLag::Complete | SnapshotLag::Outlived) => 0,
        }
    }
}

/// The input of the decision.
#[derive(Clone, Debug, Default)]
pub(crate) struct Evidence {
    /// The present time, as a hybrid clock.
    pub(super) now: u64,
    pub(super) ring_grace: Duration,
    pub(super) tombstone_grace: Duration,
    pub(super) restart_wait: Duration,
    pub(super) has_majority: bool,
    /// The time for which this node has had its majority, or has lacked it.
    pub(super) quorum_age: Duration,
    pub(super) own: Witness,
    /// The other members that have reported in this round.
    pub(super) peers: BTreeMap<NodeId, Witness>,
    /// The other members of the stored ring.
    pub(super) ring: BTreeSet<NodeId>,
    /// The members that are down, and may return.
    pub(super) absent: BTreeSet<NodeId>,
    /// The members that this node's last process had excluded, with the clocks at which it did.
    pub(super) left_out: BTreeMap<NodeId, u64>,
    /// Whether this node has served from its snapshot, and has crashed without saving again.
    pub(super) has_crashed_after_resuming: bool,
    /// Whether a member was seen to stop in order, and has not returned.
    pub(super) has_paused_member: bool,
    /// The duration of the wait for absent members, while it lasts.
    pub(super) waited: Option<Duration>,
    /// `None` if there is none, or its copies are used or given up.
    pub(super) snapshot: Option<OwnSnapshot>,
    /// While the snapshot is being loaded, the duration of a stall; zero without one.
    pub(super) load_stall: Option<Duration>,
    /// Whether members that have never had the snapshot's data serve all slots, or are about to.
    pub(super) is_served_apart: bool,
    /// Whether a slot is about to start from the snapshot, because no node has a better copy.
    pub(super) is_needed: bool,
}

/// The result of the decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    Wait(WaitReason),
    Use,
    /// The slots that start from the snapshot are reported, because writes may be missing.
    UseAndReport,
    SetAside(Rejection),
}

/// The reason why no slot starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitReason {
    /// Blank nodes must give up their copies. Nothing is synced from them.
    EmptyStart,
    /// The snapshot is being loaded. Nothing is synced yet.
    Loading,
    /// An absent member may have a newer copy. Slots that have a primary are synced.
    AbsentMembers,
}

/// The reason why a snapshot is set aside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// The node has abandoned the cluster of the snapshot.
    OtherCluster,
    /// Slots have started without its writes.
    Late,
    /// The disk does not deliver it.
    Stalled,
    /// The cluster has resumed without it, and has lost the writes since.
    Bypassed,
    /// It may lack the writes of a long time.
    Outdated,
}

/// Returns a span of time as a difference of hybrid clocks.
pub(crate) fn clock_span(span: Duration) -> u64 {
    let millis = u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
    hlc::reading_at(hlc::wall_of(0).saturating_add(millis))
}

impl Evidence {
    /// Applies the table in the module's comment.
    pub(super) fn decide(&self) -> Decision {
        if self.has_revocable_start() && !Rule::EmptyStartYields.is_broken() {
            return Decision::Wait(WaitReason::EmptyStart);
        }
        if self.is_late() && !Rule::LateStaysOut.is_broken() {
            return Decision::SetAside(Rejection::Late);
        }
        if let Some(stall) = self.load_stall {
            let is_overdue = stall >= self.restart_wait && self.waited.is_none();
            let is_over = !stall.is_zero() && (is_overdue || self.is_dispensable());
            return if is_over && !Rule::StalledLoadEnds.is_broken() {
                Decision::SetAside(Rejection::Stalled)
            } else {
                Decision::Wait(WaitReason::Loading)
            };
        }
        // Voters without a place on the stored ring get no wait, but may be about to join.
        let is_gathering =
            self.snapshot.is_some() && !self.absent.is_empty() && self.quorum_age < JOIN_DELAY;
        if self.waited.map_or(is_gathering, |waited| !self.may_resume(waited))
            && !Rule::AbsentIsAwaited.is_broken()
        {
            return Decision::Wait(WaitReason::AbsentMembers);
        }
        match &self.snapshot {
            Some(snapshot) if self.is_needed && self.may_lack_writes(snapshot) => {
                self.weigh_incomplete(snapshot)
            }
            Some(it) if self.is_needed && self.may_be_bypassed(&it.facts) => Decision::UseAndReport,
            Some(_) | None => Decision::Use,
        }
    }

    /// Chooses between the old values of a snapshot that may lack writes, and misses.
    fn weigh_incomplete(&self, snapshot: &OwnSnapshot) -> Decision {
        let facts = &snapshot.facts;
        // The node file of a crashed member misses the writes of its last moments.
        let has_written = self.newest_write(snapshot) > facts.clock;
        // A survivor that has restarted has forgotten the writes of a host that has a new disk.
        let is_replaced = |node| !self.peers.contains_key(node) && !self.absent.contains(node);
        let has_no_survivor = |record: Resumption| {
            !self.peers.values().filter(|peer| !peer.has_crashed()).any(|peer| {
                let has_restarted = peer.clock > record.at;
                if has_restarted {
                    !self.ring.iter().any(is_replaced)
                } else {
                    !peer.in_sync.is_empty()
                }
            })
        };
        // No record names a node that is off the ring.
        let has_missed_activation = snapshot.was_off_ring
            && self.peers.values().any(|peer| peer.ran_until > facts.clock && peer.has_crashed());
        let is_bypassed = (snapshot.resumption.is_some() || has_missed_activation) && has_written
            || snapshot.resumption.is_some_and(has_no_survivor);
        if is_bypassed && !facts.is_kept && !Rule::BypassedStaysOut.is_broken() {
            return Decision::SetAside(Rejection::Bypassed);
        }
        let is_too_old = self.is_outdated(facts.recent_at()) && self.may_have_run_on(snapshot);
        if is_too_old && !Rule::OutdatedStaysOut.is_broken() {
            Decision::SetAside(Rejection::Outdated)
        } else if Rule::RollbackIsReported.is_broken() {
            Decision::Use
        } else {
            Decision::UseAndReport
        }
    }

    /// Returns the slots of which a peer has a better copy than the snapshot, despite its clock.
    /// That peer had a majority while this node was cut off, or has resumed from equal data under a
    /// clock that was set back.
    pub(super) fn outranked_slots(&self) -> SlotSet {
        let mut slots = SlotSet::new();
        let Some(OwnSnapshot { facts, .. }) = &self.snapshot else { return slots };
        let had_majority = |peer: &Witness| peer.has_served_without(facts);
        // A peer that was only outlived may have handed its slots to this node.
        let was_cut_off = self
            .peers
            .values()
            .any(|peer| had_majority(peer) && peer.lag != Some(SnapshotLag::Outlived));
        let is_backdated = |record: Resumption| {
            let earliest = record.at.saturating_add(clock_span(2 * RESIGN_WAIT));
            (earliest..=record.complete_until).contains(&facts.clock)
        };
        for peer in self.peers.values() {
            if was_cut_off && had_majority(peer)
                || !peer.has_crashed() && peer.resumption.is_some_and(is_backdated)
            {
                slots.union_with(&peer.kept_slots);
            }
        }
        slots
    }

    /// Returns the snapshot's [`OlderSlots`] of which a peer has a newer copy.
    pub(super) fn overtaken_slots(&self) -> SlotSet {
        let mut slots = SlotSet::new();
        if let Some(older) = self.snapshot.as_ref().and_then(|it| it.facts.older.as_ref()) {
            for peer in self.peers.values().filter(|peer| peer.clock > older.clock) {
                slots.union_with(&peer.kept_slots.intersection(&older.slots));
            }
        }
        slots
    }

    /// Returns the slots for which a copy from the same stop is preferred, whatever the clocks say.
    /// A former replica can miss writes before it is dismissed. `replica_slots` returns the slots
    /// of a member's replica sets, or `None` if a stopping member is in none, as with one copy.
    /// Only the last primary then has all writes.
    ///
    /// A node that was stopped in its sync saves later writes under the clock of that stop. So a
    /// node that has resumed from it and crashed prefers any such copy.
    pub(super) fn former_slots<'a>(
        &self,
        me: NodeId,
        replica_slots: impl Fn(NodeId) -> Option<&'a SlotSet>,
    ) -> SlotSet {
        let mut former = SlotSet::new();
        let last_primary = self.snapshot.as_ref().and_then(|it| it.facts.last_primary.as_ref());
        let Some(current) = replica_slots(me).or(last_primary) else { return former };
        let is_of_same_stop = |peer: &Witness| {
            peer.is_complete_at(self.own.clock) && (self.own.was_isolated || !peer.was_isolated)
        };
        for (node, peer) in self.peers.iter().filter(|(_, peer)| is_of_same_stop(peer)) {
            let held = replica_slots(*node).unwrap_or(&peer.kept_slots);
            former.union_with(&peer.kept_slots.intersection(held));
        }
        if !self.has_crashed_after_resuming {
            former.subtract(current);
        }
        former
    }

    /// Returns whether a member was cut off when this node stopped with a majority, and has
    /// continued with its own copies. They replace those of the snapshot.
    pub(super) fn has_surviving_minority(&self, facts: &SnapshotFacts) -> bool {
        let had_majority = facts.lag != SnapshotLag::Behind && facts.isolated_since.is_none();
        let mut gone = facts.stopped_earlier.iter().flatten().filter_map(|it| self.peers.get(it));
        had_majority && gone.any(|peer| peer.absence.contains(&facts.clock))
    }

    /// Returns the slots that survive only at members which this node's last process had left out,
    /// and which nobody has told of that since.
    fn slots_of_excluded_survivors(&self) -> SlotSet {
        let mut slots = SlotSet::new();
        for (node, since) in &self.left_out {
            // A later process has its copies from an earlier one, or has judged its own snapshot.
            let mut survivors = self.peers.iter().filter(|(_, peer)| peer.started_at < *since);
            let has_writes = |(node, peer): &(&NodeId, &Witness)| {
                !self.left_out.contains_key(node)
                    || (*since..self.own.started_at).contains(&peer.told_at)
            };
            let with_writes = survivors.clone().filter(has_writes);
            if let Some((_, peer)) = survivors.find(|(survivor, _)| *survivor == node) {
                let mut behind = peer.in_sync.clone();
                with_writes.for_each(|(_, peer)| behind.subtract(&peer.in_sync));
                slots.union_with(&behind);
            }
        }
        slots
    }

    /// Returns the slots in which the running members may lack the writes of this node's crashed
    /// process, and have not reported that.
    pub(super) fn slots_without_last_writes(&self) -> SlotSet {
        let ran_until = self.own.crashed_after().max(self.own.ran_until);
        let has_resumed_earlier = |(node, peer): (&NodeId, &Witness)| {
            let was_cut_off = peer.was_isolated && self.left_out.contains_key(node);
            // A node that has been down may have stored a record from before this node's last run.
            let record = peer.resumption.filter(|it| it.at > ran_until.min(peer.started_at));
            let is_earlier = |until| until != 0 && (until < ran_until || was_cut_off);
            record.is_some_and(|it| is_earlier(it.complete_until)) && peer.last_loss < ran_until
        };
        if !self.own.has_crashed() {
            SlotSet::new()
        } else if self.peers.iter().any(has_resumed_earlier) {
            SlotSet::full()
        } else {
            self.slots_of_excluded_survivors()
        }
    }

    /// Returns whether a peer has resumed slots, and had a majority outside the snapshot's ring
    /// until the same stop or a later one. A record that either has of the other is then current.
    pub(super) fn has_resumed_apart(&self, node: NodeId) -> bool {
        let (Some(snapshot), Some(peer)) = (&self.snapshot, self.peers.get(&node)) else {
            return false;
        };
        let has_run_as_long =
            peer.clock.saturating_add(clock_span(RESIGN_WAIT)) >= snapshot.facts.clock;
        let had_majority = peer.lag.is_some() && !peer.has_crashed() && !peer.was_isolated;
        had_majority && has_run_as_long && !peer.in_sync.is_empty() && !self.ring.contains(&node)
    }

    /// Returns the clock of the newest write that was certainly accepted without the snapshot.
    fn newest_write(&self, snapshot: &OwnSnapshot) -> u64 {
        self.peers.values().map(Witness::crashed_after).fold(snapshot.newest_write, u64::max)
    }

    /// Returns whether the cluster may have served for a long time without the snapshot.
    pub(super) fn may_have_run_on(&self, snapshot: &OwnSnapshot) -> bool {
        let facts = &snapshot.facts;
        // The members of one shutdown stop within this time.
        let spread = clock_span(self.ring_grace.max(TOMBSTONE_AGE_MIN) + facts.interval);
        let served_until = facts.recent_at().max(facts.newest_stamp);
        self.newest_write(snapshot) > served_until.saturating_add(spread)
            || self.is_clock_set_back(facts)
            || !self.has_majority
    }

    /// Iterates over this node and the peers that have reported.
    fn witnesses(&self) -> impl Iterator<Item = &Witness> + Clone {
        self.peers.values().chain([&self.own])
    }

    /// Returns whether blank nodes must yield to a snapshot, or have done so and wait for it.
    fn has_revocable_start(&self) -> bool {
        let mut with_copies = self.witnesses().filter(|node| !node.in_sync.is_empty()).peekable();
        let has_yielded = self.own.is_blank && with_copies.peek().is_none();
        self.witnesses().any(|node| !node.kept_slots.is_empty())
            && (has_yielded || with_copies.any(|node| node.is_blank))
    }

    fn is_late(&self) -> bool {
        // Blank nodes yield once the snapshot is loaded.
        let is_apart = self.is_served_apart && !self.peers.values().any(|peer| peer.is_blank);
        self.snapshot.as_ref().is_some_and(|OwnSnapshot { facts, resumption, .. }| {
            // The writes of a provisional snapshot are carried over, and an unchanged one has none.
            let has_own_history =
                !facts.is_provisional && (facts.unchanged_since.is_none() || resumption.is_none());
            resumption.is_some_and(|record| record.complete_until < facts.changed_until())
                || is_apart && has_own_history
                || resumption.is_none() && self.has_missed_loss(facts) && self.is_dispensable()
        })
    }

    /// Returns whether the peers have lost data while this host was away.
    pub(super) fn has_missed_loss(&self, facts: &SnapshotFacts) -> bool {
        let last_contact = facts.isolated_since.unwrap_or(facts.clock).max(self.own.last_loss);
        let returned_at = self.now.saturating_sub(clock_span(self.quorum_age));
        let is_missed = |peer: &Witness| {
            !peer.is_blank && last_contact < peer.last_loss && peer.last_loss < returned_at
        };
        self.own.in_sync.is_empty() && self.peers.values().any(is_missed)
    }

    /// Returns whether the peers have every slot, in sync or from the last node to stop.
    fn is_dispensable(&self) -> bool {
        let mut covered = SlotSet::new();
        for peer in self.peers.values() {
            covered.union_with(&peer.in_sync);
            if peer.lag == Some(SnapshotLag::Complete) {
                covered.union_with(&peer.kept_slots);
            }
        }
        covered.len() == usize::from(SLOTS)
    }

    /// Returns whether every slot is in sync, or its newest kept copy counts after this wait.
    fn may_resume(&self, waited: Duration) -> bool {
        let has_waited = waited >= self.ring_grace;
        // The absent members have probably crashed too, and have nothing newer.
        let is_power_cut = !self.has_paused_member
            && self.witnesses().all(|node| node.lag.is_none() || node.has_crashed());
        // A node that has joined last follows the others at once, so that slots resume together.
        let has_begun = self.witnesses().any(|node| node.lag.is_some() && !node.in_sync.is_empty());
        // A member that had stopped earlier may have returned to one that has crashed since.
        let has_lost_successor = |node: &Witness| {
            let ran_later = |other: &Witness| other.clock.max(other.ran_until) > node.clock;
            node.lag == Some(SnapshotLag::Outlived)
                && self.witnesses().any(|other| other.has_crashed() && ran_later(other))
        };
        let counts = |node: &Witness| {
            if node.is_current && !has_lost_successor(node) {
                has_waited || self.has_majority && (has_begun || waited >= JOIN_DELAY)
            } else {
                is_power_cut && self.has_majority && has_waited
            }
        };
        let mut oldest_first: Vec<_> = self.witnesses().collect();
        oldest_first.sort_by_key(|node| node.clock);
        let mut covered = SlotSet::new();
        for node in oldest_first {
            if counts(node) {
                covered.union_with(&node.kept_slots);
            } else {
                covered.subtract(&node.kept_slots);
            }
        }
        self.witnesses().for_each(|node| covered.union_with(&node.in_sync));
        covered.len() == usize::from(SLOTS)
    }

    /// Returns whether a newer copy may have existed of a slot that needs the snapshot.
    fn may_lack_writes(&self, snapshot: &OwnSnapshot) -> bool {
        let facts = &snapshot.facts;
        let has_lost_its_copies = |node| self.peers.get(node).is_none_or(Witness::has_crashed);
        let last_contact = facts.isolated_since.unwrap_or(facts.clock);
        // Timestamps are ahead of the clock for some seconds after any node's restart.
        let last_write =
            facts.isolated_since.unwrap_or_else(|| facts.clock.max(facts.newest_stamp));
        let has_crashed_later = |peer: &Witness| {
            let has_served_later =
                peer.crashed_after() > last_write || peer.ran_until > last_contact;
            // A node can notice its cut later than the others.
            let was_in_majority = peer.had_left_out && facts.isolated_since.is_some();
            peer.has_crashed() && (has_served_later || was_in_majority)
        };
        // Any member with a place on the ring may have taken part in a resumption.
        let placed = self.peers.iter().filter(|(_, peer)| !peer.is_joining);
        let mut members = self.ring.iter().chain(placed.map(|(node, _)| node));
        facts.lag == SnapshotLag::Behind
            || snapshot.resumption.is_some() && members.any(has_lost_its_copies)
            || facts.outlived_by.iter().any(has_lost_its_copies)
            || self.peers.values().any(has_crashed_later)
            || self.may_be_outlived_by_absent(snapshot)
            || self.is_clock_set_back(facts)
    }

    fn may_be_outlived_by_absent(&self, snapshot: &OwnSnapshot) -> bool {
        let SnapshotFacts { lag, stopped_earlier, outlived_by, .. } = &snapshot.facts;
        let has_stopped_earlier = |node| {
            *lag == SnapshotLag::Complete
                || stopped_earlier.as_ref().is_some_and(|nodes| nodes.contains(node))
        };
        self.absent.iter().any(|node| {
            snapshot.resumption.is_some()
                || outlived_by.contains(node)
                || !has_stopped_earlier(node)
        })
    }

    /// Returns whether this node's snapshot need not wait for the absent members. A majority of
    /// them may have resumed without it. Neither node of a pair is one.
    pub(super) fn is_snapshot_current(&self) -> bool {
        self.snapshot.as_ref().is_some_and(|snapshot| {
            let facts = &snapshot.facts;
            let is_outnumbered = self.absent.len() > 1 && !facts.has_outlived_all();
            facts.lag != SnapshotLag::Behind
                && facts.stopped_earlier.is_some()
                && !self.may_be_outlived_by_absent(snapshot)
                && (self.has_majority || !is_outnumbered && !self.is_outdated(facts.clock))
        })
    }

    /// Returns whether a majority may have served without the snapshot, and has missed the wait.
    fn may_be_bypassed(&self, facts: &SnapshotFacts) -> bool {
        let missing = self.ring.iter().filter(|node| !self.peers.contains_key(node)).count();
        self.waited.is_none() && missing > self.witnesses().count() && !facts.has_outlived_all()
    }

    /// Returns whether the tombstones of deletions after `clock` may be gone.
    pub(super) fn is_outdated(&self, clock: u64) -> bool {
        self.now.abs_diff(clock) >= clock_span(self.tombstone_grace)
    }

    /// Returns whether a peer has run after the snapshot, under a clock that was set back.
    fn is_clock_set_back(&self, facts: &SnapshotFacts) -> bool {
        let is_past = |peer: &Witness| (UNKNOWN_CLOCK + 2..=self.now).contains(&peer.clock);
        facts.clock > self.now && self.is_outdated(facts.clock) && self.peers.values().any(is_past)
    }
}
