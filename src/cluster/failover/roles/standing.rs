//! This node's *standing*: whether a quorum answers it, and whom the cluster waits for. Each full
//! round updates it (`ownership::consult`).

use std::collections::BTreeSet;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::{Instant, NodeId, Phase, Slot, SlotSet};
use chickadee_peer::wire::roster::{RosterStatus, is_quorum};
use chickadee_system::config::MinorityPolicy;
use chickadee_system::runtime::tasks::lock;
use tokio::sync::oneshot;

use super::Roles;
use super::fence::FenceReason;
use crate::failover::roster::waits::Absences;
use crate::view::View;

/// The last count of the voters that had a result.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Whether too many voters are silent for a quorum.
    pub is_lost: bool,
    /// The voters, the senior one first.
    pub voters: Vec<NodeId>,
    /// The voters that do not answer.
    pub silent: BTreeSet<NodeId>,
}

/// The wait of a restarted cluster. The absent members keep their places on the ring meanwhile.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestartWait {
    /// The absent members.
    pub missing: BTreeSet<NodeId>,
    /// The time until the cluster continues without them.
    pub left: Duration,
}

/// The result of `chickadee form`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Formed {
    /// The names of the nodes that were given up.
    pub given_up: Vec<String>,
    /// Whether there was no quorum, so that those nodes may still serve elsewhere.
    pub is_new_history: bool,
}

/// The reason why `chickadee form` has not taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormRefusal {
    /// Nothing has changed.
    #[error("this node has a quorum, and waits for no other node")]
    NothingAwaited,
    /// The operator can repair the disk, or use another node.
    #[error("this node cannot store the roster: repair its disk, or run `form` on another node")]
    Disk,
    /// The change may still take effect. The operator can try again.
    #[error("the nodes have not agreed in time: try again")]
    Undecided,
}

#[derive(Debug, Default)]
pub(crate) struct Standing {
    tally: Tally,
    /// The time at which the quorum was last lost or regained.
    since: Option<Instant>,
    pub(crate) absences: Absences,
    /// Whether a request for a change waits at this node, or is being decided.
    pub(crate) is_proposing: bool,
    /// The members that have answered neither this node nor a witness in the last full round.
    pub(crate) unreachable: BTreeSet<NodeId>,
    /// The number of the roster of which this node has requested resets, until it has started them.
    pub(crate) resets_base: Option<u64>,
    /// The voters of a node without a roster: its stored members, or those that it has inherited.
    pub(crate) former: BTreeSet<NodeId>,
    pub(crate) serves_minority: bool,
    /// Whether a user has asked for snapshots, and so accepts old values after a crash.
    pub(crate) keeps_snapshots: bool,
    /// Whether the absent members are awaited for `cluster.restart_wait`.
    pub(crate) awaits_snapshots: bool,
    pub(crate) restart_wait: Option<RestartWait>,
    /// The time since which slots wait for absent nodes.
    pub(crate) blocked_since: Option<Instant>,
    pub(crate) has_forgotten: bool,
    /// The nodes that `form` has given up, until they are taken off the ring.
    pub(crate) given_up: BTreeSet<NodeId>,
    pub(crate) form_requests: Vec<oneshot::Sender<Result<Formed, FormRefusal>>>,
    /// Is answered once this node may exit.
    pub(crate) departure: Option<oneshot::Sender<()>>,
}

impl Standing {
    pub(super) fn new(former: BTreeSet<NodeId>) -> Self {
        Self { former, ..Self::default() }
    }
}

impl Roles {
    /// Locks the standing. No other lock may be taken under it.
    pub(crate) fn standing(&self) -> MutexGuard<'_, Standing> {
        lock(&self.standing)
    }

    pub(crate) fn lacks_quorum(&self) -> bool {
        self.standing().tally.is_lost
    }

    /// Returns the voters. Without a roster, these are the stored members and those on the ring.
    pub(crate) fn voters(&self, view: &View) -> Vec<NodeId> {
        if view.roster.id.exists() {
            return view.roster.voter_ids().collect();
        }
        let placed = view.table.members.iter().filter(|it| it.is_placed());
        let mut voters = self.standing().former.clone();
        voters.extend(placed.map(|member| member.identity.node).chain([view.me]));
        voters.into_iter().collect()
    }

    /// Returns whether these nodes are a quorum.
    pub(crate) fn is_quorum(&self, nodes: &BTreeSet<NodeId>) -> bool {
        is_quorum(self.voters(&self.context.view()).into_iter(), |node| nodes.contains(&node))
    }

    /// Returns whether a node is a primary, so that any wait of a restart is over.
    pub(crate) fn has_resumed(&self) -> bool {
        !self.own_report().primary.is_empty()
            || self.reports.peers().values().any(|peer| !peer.report.primary.is_empty())
    }

    /// Returns the last count, and for how long this node has had or lacked a quorum.
    pub(crate) fn tally(&self) -> (Tally, Duration) {
        let now = self.context.clock.now();
        let standing = self.standing();
        (standing.tally.clone(), now.saturating_since(standing.since.unwrap_or(now)))
    }

    /// Puts a count into effect. A node without a quorum fences itself.
    pub(crate) fn set_tally(&self, tally: Tally) {
        let (is_lost, voters, silent) = (tally.is_lost, tally.voters.len(), tally.silent.len());
        let mut standing = self.standing();
        let has_changed = standing.tally.is_lost != is_lost;
        if has_changed || standing.since.is_none() {
            standing.since = Some(self.context.clock.now());
        }
        standing.has_forgotten &= is_lost;
        standing.tally = tally;
        drop(standing);
        if has_changed {
            log::info!(has_quorum = !is_lost, voters, silent, "quorum changed");
        }
        if is_lost && self.fenced().is_none() {
            self.fence_off(FenceReason::Alone);
        }
    }

    pub(crate) fn set_minority_policy(&self, policy: MinorityPolicy) {
        self.standing().serves_minority = policy == MinorityPolicy::Serve;
        self.request_round();
    }

    /// Returns whether commands on a slot need not wait for a primary, because its holders have
    /// been absent for as long as a command waits.
    pub(crate) fn has_no_live_copy(&self, slot: Slot) -> bool {
        self.unserved.load().contains(slot)
    }

    /// Records the slots that wait for absent nodes.
    pub(crate) fn set_blocked(&self, slots: SlotSet) {
        let now = self.context.clock.now();
        let mut standing = self.standing();
        let since = standing.blocked_since.unwrap_or(now);
        standing.blocked_since = (!slots.is_empty()).then_some(since);
        drop(standing);
        let is_lasting = now.saturating_since(since) >= self.context.options.op_timeout;
        self.unserved.store(Arc::new(if is_lasting { slots } else { SlotSet::new() }));
    }

    /// Returns what this node tells its peers about its roster.
    pub(crate) fn roster_status(&self) -> RosterStatus {
        let (id, has_accepted) =
            self.roster_store.read(|it| (it.votes.roster().id, it.votes.has_accepted()));
        let stage = self.gate.stage();
        let can_vote = self.roster_store.is_working();
        let has_doubts = !self.links.unresponsive(&self.context.view.load()).is_empty();
        let standing = self.standing();
        RosterStatus {
            id,
            has_accepted,
            may_change: standing.is_proposing || has_doubts || !standing.unreachable.is_empty(),
            started: standing.resets_base.unwrap_or(id.number),
            can_vote,
            load: stage.load,
            is_sealed: stage.is_sealed,
            accepts_writes: self.gate.is_open(),
            is_stopping: matches!(self.context.view.load().phase, Phase::Paused | Phase::Leaving),
            accepts_old_copies: standing.serves_minority || standing.keeps_snapshots,
            awaits_snapshots: standing.awaits_snapshots,
            has_crashed: stage.has_crashed,
        }
    }
}
