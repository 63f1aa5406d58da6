//! The released interface for *outdated* snapshots, on top of the decision. The node itself does
//! not use it.

use std::time::Duration;

use chickadee_base::types::SlotSet;
use chickadee_system::runtime::tasks::lock;

use super::decision::{Decision, Rejection};
use crate::roles::Roles;

/// The timing of an outdated snapshot.
#[derive(Clone, Copy, Debug)]
pub struct OutdatedSnapshot {
    /// The hybrid clock up to which the snapshot has all writes.
    pub clock: u64,
    /// How far apart the nodes' snapshots can be after a crash.
    pub interval: Duration,
}

/// The decision on an outdated snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotFate {
    /// Slots may start from it.
    Usable,
    /// Other nodes serve all slots.
    Superseded,
    /// The cluster may have continued, and no reachable node has the later state.
    Unproved,
}

impl Roles {
    /// Stops all syncs and promotions until [`Self::settle_outdated`].
    pub(crate) fn begin_loading_outdated(&self) {
        let mut state = lock(&self.warm_restart.state);
        state.rejection = Some(Rejection::Outdated);
        state.is_void = true;
    }

    pub(crate) fn judge_outdated(&self, outdated: OutdatedSnapshot) -> Option<SnapshotFate> {
        let mut evidence = self.restart_evidence(&self.context.view(), true);
        let facts = &mut evidence.snapshot.get_or_insert_default().facts;
        facts.clock = outdated.clock;
        facts.interval = outdated.interval;
        match evidence.decide() {
            _ if self.reports.cover_all(&SlotSet::new()) => Some(SnapshotFate::Superseded),
            Decision::Wait(_) => None,
            Decision::Use | Decision::UseAndReport => Some(SnapshotFate::Usable),
            Decision::SetAside(_) => Some(SnapshotFate::Unproved),
        }
    }

    pub(crate) async fn await_fate(&self, snapshot: OutdatedSnapshot) -> SnapshotFate {
        let mut rounds = self.completed_rounds();
        loop {
            rounds.changed().await.expect("the sender is a field of self");
            if let Some(fate) = self.judge_outdated(snapshot) {
                return fate;
            }
        }
    }

    pub(crate) fn settle_outdated(&self, fate: SnapshotFate) {
        if fate == SnapshotFate::Usable {
            self.warm_restart.end_review();
            self.request_round();
        } else {
            self.give_up_snapshot();
        }
    }
}
