//! The fence: a node that may have been away without knowing it drops all its primary roles.
//!
//! A node is fenced in three cases:
//!
//! - it refuted a suspicion of itself;
//! - it was alone;
//! - it finds its own last tick more than a second old.
//!
//! It drops its roles before it executes anything else, and gives up every attempt to get others.
//! It cannot tell what becomes of the writes that it has under way: others may take the slots over
//! before those arrive. A node that starts has nothing to drop.
//!
//! `after_fence` finds out what is still this node's own.

use std::fmt;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Notify;

use crate::cluster::fault_injection::Rule;
use crate::cluster::timer_lag::TimerLag;
use crate::cluster::{ClusterHandle, ClusterState};
use crate::limits::TICK_LATE;
use crate::runtime::tasks::lock;
use crate::types::{Instant, Slot};

use super::Ownership;

/// How often a node ticks.
const TICK: Duration = Duration::from_millis(100);

/// Why a node is fenced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FenceReason {
    /// Others suspected it, so they may have taken over by failover.
    Suspected,
    /// Nobody else was there for a while.
    Alone,
    /// Its own last tick was late: the process or the machine stood still.
    Late,
}

impl fmt::Display for FenceReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Suspected => "suspected",
            Self::Alone => "alone",
            Self::Late => "late",
        })
    }
}

/// Whether the node is fenced, and when it last ticked.
#[derive(Debug, Default)]
pub(in crate::cluster) struct Fence {
    state: Mutex<State>,
    /// Milliseconds of the monotonic clock.
    last_tick: AtomicU64,
    /// How often the node stood still for as long as a client's command may take.
    stops: AtomicU64,
    /// Told of each such stop.
    stopped: Notify,
    /// Held while a node that finds itself late is fenced, by the first thread that finds it.
    waking: Mutex<()>,
}

#[derive(Debug, Default)]
struct State {
    /// Why the node is fenced, if it is.
    reason: Option<FenceReason>,
    /// Fences so far; a question asked before the last one lifts nothing.
    count: u64,
    /// Threads that are dropping roles. No fence ends before all are done.
    dropping: usize,
}

fn millis(now: Instant) -> u64 {
    span(now.since_origin())
}

fn span(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

impl Fence {
    /// A node that ticks from `now` on.
    pub(in crate::cluster) fn new(now: Instant) -> Self {
        Self { last_tick: AtomicU64::new(millis(now)), ..Self::default() }
    }

    /// How many fences there were.
    pub(in crate::cluster) fn count(&self) -> u64 {
        lock(&self.state).count
    }

    /// Returns why the node is fenced, if it is.
    pub(super) fn reason(&self) -> Option<FenceReason> {
        lock(&self.state).reason
    }

    fn set(&self, why: FenceReason) {
        let mut state = lock(&self.state);
        state.reason = Some(why);
        state.count += 1;
        state.dropping += 1;
    }

    /// A thread that set a fence has dropped all roles.
    fn has_dropped(&self) {
        let mut state = lock(&self.state);
        debug_assert!(state.dropping > 0, "each fence drops its roles once");
        state.dropping -= 1;
    }

    /// The number of the last fence, once its roles are dropped.
    pub(super) fn dropped(&self) -> Option<u64> {
        let state = lock(&self.state);
        (state.dropping == 0).then_some(state.count)
    }

    /// Ends the fence of that number; `false` if there was another meanwhile.
    pub(super) fn lift(&self, count: u64) -> bool {
        let mut state = lock(&self.state);
        debug_assert!(count <= state.count, "the number of fences only grows");
        let is_last = state.count == count;
        if is_last {
            state.reason = None;
        }
        is_last
    }
}

impl ClusterState {
    /// Why this node is fenced; `None` if it is not.
    pub fn fenced(&self) -> Option<FenceReason> {
        self.ownership.fence.reason()
    }

    /// Fences the node if its last tick is too old. Called by a timer, and before a batch of
    /// commands or requests is executed: nothing may run under roles that the node had before.
    ///
    /// Gives how often the node stood still for as long as a client's command may take, or longer.
    /// What was sent to it before its last such stop may have been given up by its client.
    pub fn wake(&self, now: Instant) -> u64 {
        let now = millis(now);
        if now.saturating_sub(self.ownership.fence.last_tick.load(Ordering::SeqCst))
            > span(TICK_LATE)
        {
            self.wake_late(now);
        }
        self.ownership.fence.stops.load(Ordering::SeqCst)
    }

    #[cold]
    fn wake_late(&self, now: u64) {
        let _one_at_a_time = lock(&self.ownership.fence.waking);
        let late = now.saturating_sub(self.ownership.fence.last_tick.load(Ordering::SeqCst));
        if late <= span(TICK_LATE) {
            return;
        }
        self.fence_off(FenceReason::Late);
        if late >= span(self.options.op_timeout) && !Rule::StaleCommands.is_broken() {
            self.ownership.fence.stops.fetch_add(1, Ordering::SeqCst);
            self.ownership.fence.stopped.notify_one();
        }
        // After the roles are dropped: a thread that sees the tick must see that as well.
        self.ownership.fence.last_tick.fetch_max(now, Ordering::SeqCst);
    }

    /// Waits until the node has stood still for as long as a client's command may take.
    pub async fn has_stood_still(&self) {
        self.ownership.fence.stopped.notified().await;
    }

    /// The node's timer runs as it should.
    pub(in crate::cluster) fn tick(&self, now: Instant) {
        let _stops_are_for_clients = self.wake(now);
        self.ownership.fence.last_tick.fetch_max(millis(now), Ordering::SeqCst);
        self.waits.expire_wakeups();
    }

    /// Drops every primary role, until the others have said who has them.
    pub(in crate::cluster) fn fence_off(&self, why: FenceReason) {
        if Rule::Fence.is_broken() {
            return;
        }
        // Before the roles are dropped: a thread that takes one later sees it under the shard lock.
        self.ownership.fence.set(why);
        let mut dropped = 0;
        self.store.each_header(|slot, header| {
            if header.copy.fence() {
                self.ownership.hints.clear_if(slot, self.options.me);
                dropped += 1;
            }
            debug_assert!(!header.copy.is_primary(), "a fence leaves no primary role");
        });
        self.ownership.fence.has_dropped();
        // A write that was queued under a role is in its queue by the time the role is dropped.
        self.replication.disown_queued_writes();
        self.waits.wake_for_lost_slots(Slot::FIRST..=Slot::LAST);
        self.metrics.cluster.fences.increment(1);
        self.ownership.reports.changed();
        tracing::warn!(reason = %why, slots = dropped, "fenced: primary roles dropped");
        self.ownership.request_round();
    }
}

/// Ticks until the group stops.
pub(in crate::cluster) async fn run(cache: ClusterHandle, mut stop: crate::runtime::tasks::Stop) {
    let mut lateness = TimerLag::new(TICK, cache.shared.clock.now());
    loop {
        let now = cache.shared.clock.now();
        cache.shared.tick(now);
        let worst = lateness.record(now);
        cache.shared.metrics.cluster.tick_delay.set(worst.as_secs_f64());
        if !stop.sleep(TICK).await {
            return;
        }
    }
}

impl Ownership {
    /// Returns how often this node was fenced.
    pub(in crate::cluster) fn fence_count(&self) -> u64 {
        self.fence.count()
    }
}
