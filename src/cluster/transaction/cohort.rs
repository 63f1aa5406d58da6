//! Finds the transactions that can share their calls although they have no key in common.
//!
//! A *cohort* is the transactions that begin in one turn of the event loop, and whose declared keys
//! have their copies on the same nodes. It commits as a group, so each node gets the locks and the
//! intents of all members in one call. A cohort waits neither for a lock nor for subscribers. Its
//! members run alone instead, and the node then forms no cohort for 200 ms.
//!
//! - No timer collects the members, so a transaction at an idle node starts at once.
//! - A slow or dead node delays no member that does not use it, unless another member has an
//!   undeclared key there.
//! - As in any group, the members wait for each other's fetches, and share an unknown outcome.
//! - A transaction joins no cohort if it is read-only, reads nothing, or declares more than eight
//!   keys.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chickadee_base::runtime::tasks::{lock, requeue};
use chickadee_base::types::Instant;
use smallvec::SmallVec;

use super::Transactor;
use super::queue::QueueId;
use crate::program::steps::WantedKeys;

/// The fewest members. Two transactions save less than they may lose in round trips.
const MEMBERS_MIN: usize = 3;
/// The most keys of a member. The cost of a wider one is in its slots, not in its calls.
const MEMBER_KEYS_MAX: usize = 8;
/// How long no cohort forms after a member had to run alone. This bounds the wasted work.
const SUSPENSION: Duration = Duration::from_millis(200);

/// The sorted positions of peers in the placement.
type PeerSet = SmallVec<[u16; 8]>;

struct Cohort {
    queue: QueueId,
    members: AtomicUsize,
}

/// The cohorts that transactions can still join.
#[derive(Default)]
pub(super) struct OpenCohorts {
    by_peers: Mutex<BTreeMap<PeerSet, Arc<Cohort>>>,
    suspended_until: Mutex<Instant>,
}

impl OpenCohorts {
    pub(super) fn suspend(&self, now: Instant) {
        *lock(&self.suspended_until) = now + SUSPENSION;
    }
}

/// Closes a cohort when its first member continues, or is cancelled.
struct CohortGuard<'c>(&'c OpenCohorts, PeerSet);

impl Drop for CohortGuard<'_> {
    fn drop(&mut self) {
        lock(&self.0.by_peers).remove(&self.1);
    }
}

impl Transactor {
    /// Lets the other ready tasks of this thread begin their transactions. Returns the queue of the
    /// cohort, if one has formed.
    pub(super) async fn find_cohort(&self, keys: &WantedKeys) -> Option<QueueId> {
        let peers = self.cohort_peers(keys)?;
        let open = &self.transactions.cohorts;
        if self.context.clock.now() < *lock(&open.suspended_until) {
            return None;
        }
        let mut guard = None;
        let cohort = Arc::clone(lock(&open.by_peers).entry(peers).or_insert_with_key(|peers| {
            guard = Some(CohortGuard(open, peers.clone()));
            let queue = lock(&self.transactions.queues).next_id();
            Arc::new(Cohort { queue, members: AtomicUsize::new(0) })
        }));
        cohort.members.fetch_add(1, Ordering::Relaxed);
        requeue().await;
        drop(guard);
        (cohort.members.load(Ordering::Relaxed) >= MEMBERS_MIN).then_some(cohort.queue)
    }

    /// Returns the peers that hold the keys, or `None` if the transaction should run alone.
    fn cohort_peers(&self, keys: &WantedKeys) -> Option<PeerSet> {
        // A transaction that reads nothing saves the round for its locks, but only alone.
        if keys.len() > MEMBER_KEYS_MAX || !keys.wants_any_value() {
            return None;
        }
        let view = self.context.view.load();
        let now = self.context.clock.wall();
        let mut peers = PeerSet::new();
        for slot in keys.slots() {
            if self.transactions.contention.is_busy(slot, now) {
                return None;
            }
            peers.extend_from_slice(view.placement.replicas(slot));
        }
        peers.retain(|index| view.placement.node(*index) != view.me);
        peers.sort_unstable();
        peers.dedup();
        let is_serving = |index: &u16| self.roles.is_serving(&view, view.placement.node(*index));
        (!peers.is_empty() && peers.iter().all(is_serving)).then_some(peers)
    }
}
