//! Counts the steps of work that others wait for: syncing, loading and stopping.
//!
//! Each node reports its count in its stats, because a leaving node also waits for syncs between
//! two other nodes. A wait continues while the sum of the counts changes.
//!
//! Work that may never end must not count. So replicated writes, repairs and the snapshots of a
//! running node are no steps, and neither is a sync that keeps starting again.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use chickadee_base::types::{NodeId, Slot, SlotSet, StatId};
use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::tasks::lock;

use super::Recovery;
use crate::view::View;

/// The attempts at one slot that count as progress, for each peer and view.
const ATTEMPTS_COUNTED: usize = 4;
/// The part of a deliberate delay that counts as one step.
const DELAY_STEP: Duration = Duration::from_secs(1);

/// The steps that this node has made since its start.
#[derive(Debug, Default)]
pub struct ProgressSteps(AtomicU64);

impl ProgressSteps {
    /// Counts a step.
    pub fn advance(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of steps.
    pub fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn record(&self, attempt: SyncAttempt) {
        if attempt == SyncAttempt::Counted {
            self.advance();
        }
    }

    /// Counts steps during the delay for `peer.sync_rate`, which is long after a large value.
    pub(super) async fn record_delay(&self, attempt: SyncAttempt, delay: impl Future<Output = ()>) {
        let mut delay = pin!(delay);
        self.record(attempt);
        while within(DELAY_STEP, &mut delay).await.is_none() {
            self.record(attempt);
        }
    }
}

/// Whether the work on a slot counts as progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SyncAttempt {
    Counted,
    /// It was repeated too often, or is no part of a sync.
    Uncounted,
}

/// The attempts at each slot under the current view.
#[derive(Default)]
pub(super) struct AttemptCounter(Mutex<ViewAttempts>);

#[derive(Default)]
struct ViewAttempts {
    view: Weak<View>,
    /// The slots that have had a first attempt, a second one, and so on.
    by_peer: BTreeMap<NodeId, [SlotSet; ATTEMPTS_COUNTED]>,
}

impl AttemptCounter {
    /// Records an attempt at a slot.
    pub(super) fn begin(&self, view: &Arc<View>, peer: NodeId, slot: Slot) -> SyncAttempt {
        let mut attempts = lock(&self.0);
        let view = Arc::downgrade(view);
        if !attempts.view.ptr_eq(&view) {
            *attempts = ViewAttempts { view, by_peer: BTreeMap::new() };
        }
        if attempts.by_peer.entry(peer).or_default().iter_mut().any(|slots| slots.insert(slot)) {
            SyncAttempt::Counted
        } else {
            SyncAttempt::Uncounted
        }
    }
}

impl Recovery {
    /// Returns the steps of this node and those that the other members have reported.
    pub(crate) fn cluster_steps(&self) -> u64 {
        let view = self.context.view();
        let nodes = view.table.members.iter().map(|member| member.identity.node);
        let reported = |node| self.roles.stats.stat(node, StatId::PROGRESS_STEPS);
        let others = nodes.filter(|node| *node != view.me).filter_map(reported);
        others.fold(self.steps.count(), u64::wrapping_add)
    }
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::Phase;

    use super::*;
    use crate::tests::{node, table};

    #[test]
    fn a_sync_that_keeps_starting_again_counts_only_after_the_view_has_changed() {
        let [view, later] = [0, 1].map(|_| node(table(&[(0, Phase::Active)])).context.view());
        let attempts = AttemptCounter::default();
        let counts =
            |view, peer| attempts.begin(view, NodeId(peer), Slot::LAST) == SyncAttempt::Counted;
        assert_eq!((0..20).filter(|_| counts(&view, 1)).count(), ATTEMPTS_COUNTED);
        assert!(counts(&view, 2));
        assert!(counts(&later, 1));
    }
}
