//! Limits the syncs that run at once to eight in each direction, and delays those from a source
//! that keeps failing.
//!
//! A sync that waits for its turn costs nothing. Without the limits, the syncs of many nodes that
//! join at once would compete for the same processors, time out together, and start again.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use chickadee_base::rng::Randomness;
use chickadee_base::types::NodeId;
use chickadee_system::runtime::tasks::lock;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::limits::SYNCS_MAX;

/// The most consecutive failures that cause no delay of the next sync.
const FAILURES_WITHOUT_DELAY: u32 = 2;
/// The upper bound of the first delay, in milliseconds. It doubles with each further failure.
const DELAY_MIN_MILLIS: u64 = 200;
/// The number of times that the delay doubles.
const DOUBLINGS_MAX: u32 = 4;

/// Limits the number of concurrent syncs to and from this node. A running sync holds a permit, its
/// *turn*.
///
/// The target of a sync takes its turn before it connects, and the source takes its own afterwards.
/// A source that has its turn waits for no other turn, so the two limits cannot deadlock.
#[derive(Debug)]
pub(super) struct SyncAdmission {
    receiving: Semaphore,
    sending: Semaphore,
    /// The number of consecutive failed syncs from each source.
    failures: Mutex<BTreeMap<NodeId, u32>>,
}

impl Default for SyncAdmission {
    fn default() -> Self {
        Self {
            receiving: Semaphore::new(SYNCS_MAX),
            sending: Semaphore::new(SYNCS_MAX),
            failures: Mutex::default(),
        }
    }
}

impl SyncAdmission {
    /// Waits until a sync from `source` may start. The turn ends when the permit is dropped.
    pub(super) async fn receive(&self, source: NodeId, rng: &Randomness) -> SemaphorePermit<'_> {
        if let Some(delay) = self.delay(source, rng) {
            tokio::time::sleep(delay).await;
        }
        self.receiving.acquire().await.expect("the semaphore is never closed")
    }

    /// Waits until a sync to a peer may start. The turn ends when the permit is dropped.
    pub(super) async fn send(&self) -> SemaphorePermit<'_> {
        self.sending.acquire().await.expect("the semaphore is never closed")
    }

    /// Records whether a sync from `source` completed, as opposed to failing.
    pub(super) fn record(&self, source: NodeId, has_ended: bool) {
        let mut failures = lock(&self.failures);
        if has_ended {
            failures.remove(&source);
        } else {
            let count = failures.entry(source).or_default();
            *count = count.saturating_add(1);
        }
    }

    /// Forgets the failures of the sources that `is_member` rejects.
    pub(super) fn keep_only(&self, is_member: impl Fn(NodeId) -> bool) {
        lock(&self.failures).retain(|node, _| is_member(*node));
    }

    /// Returns a random delay between half and all of the source's backoff.
    fn delay(&self, source: NodeId, rng: &Randomness) -> Option<Duration> {
        let doublings =
            lock(&self.failures).get(&source)?.checked_sub(FAILURES_WITHOUT_DELAY + 1)?;
        let half = (DELAY_MIN_MILLIS << doublings.min(DOUBLINGS_MAX)) / 2;
        Some(Duration::from_millis(half + rng.below(half)))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn only_a_source_that_keeps_failing_is_delayed() {
        let admission = SyncAdmission::default();
        let rng = Randomness::from_seed(1);
        let millis = |node| admission.delay(NodeId(node), &rng).map_or(0, |it| it.as_millis());
        for range in [0..1, 0..1, 100..200, 200..400, 400..800, 800..1600, 1600..3200, 1600..3200] {
            admission.record(NodeId(1), false);
            assert!(range.contains(&millis(1)), "{range:?}");
            assert_eq!(millis(2), 0);
        }
        admission.record(NodeId(1), true);
        assert_eq!(millis(1), 0);
    }

    #[test]
    fn a_sync_beyond_the_limit_starts_when_another_ends() {
        let admission = SyncAdmission::default();
        let start = || admission.send().now_or_never();
        let mut running: Vec<_> = std::iter::from_fn(start).collect();
        assert_eq!(running.len(), SYNCS_MAX);
        running.pop();
        assert!(start().is_some());
    }
}
