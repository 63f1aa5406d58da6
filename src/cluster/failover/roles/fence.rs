//! The fence: a node that may have been absent without noticing drops all its primary roles.
//!
//! A node is fenced in three cases:
//!
//! - it learns that it was struck from a slot of which it is the primary;
//! - it loses its quorum;
//! - its periodic timer is late, which means that it has stalled.
//!
//! The timer ticks ten times a second, and is late if a batch of requests begins more than 400 ms
//! after its last tick. A failover takes at least 450 ms by default. Without peers, the limit is a
//! second.
//!
//! A fenced node drops its roles before it executes anything else, and abandons all attempts to
//! take new ones. Its writes in flight are still sent, but their outcome is unknown, because other
//! nodes may take the slots over before the writes reach the replicas. Unless all copies must
//! acknowledge, one could do so after that takeover. A starting node has no roles to drop.
//!
//! The fence is lifted once a quorum has confirmed the node's roster, which tells the current
//! copies.
//!
//! # A long stall
//!
//! Clients of a stalled node may have given up and written elsewhere, so its buffered requests
//! could overwrite newer values. After a stall of `client.op_timeout` or more, the node therefore
//! closes all earlier client connections, including those not yet accepted. It answers requests
//! that it has already read with `TRYAGAIN`. The price: clients reconnect. A command can still run
//! late if its client gives up before `client.op_timeout`, or after a suspension that the node's
//! clock misses.
//!
//! *Rejected:* refusing only the buffered writes. They cannot be told from new ones.
//!
//! The transport rejects old messages from peers (`quic::freshness`). Gossip is discarded if it has
//! waited for longer than a suspicion lasts. The timeouts for declaring a suspect dead, and for
//! removing a dead member from the ring, restart after a stall.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::{Instant, Phase, Slot};
use chickadee_peer::limits::TICK_LATE;
use chickadee_system::runtime::beat;
use chickadee_system::runtime::tasks::lock;
use tokio::sync::Notify;

use super::Roles;
use super::timer_lag::TimerLag;
use crate::fault_injection::Rule;
use crate::limits::TICK_LATE_AMONG_PEERS;

/// The average interval between ticks.
const TICK: Duration = Duration::from_millis(100);

/// The reason for a fence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FenceReason {
    /// Other members got no answer from this node, and may have failed over.
    Suspected,
    /// Too few voters answer this node, or did until now.
    Alone,
    /// This node's tick was late: the process or the machine stalled.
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

/// The fence state of this node, and its stall detection.
#[derive(Debug, Default)]
pub(crate) struct Fence {
    state: Mutex<FenceState>,
    /// The time of the last tick, in milliseconds of the monotonic clock.
    last_tick: AtomicU64,
    /// The number of stalls that lasted `client.op_timeout` or longer.
    stalls: AtomicU64,
    /// Notified of each such stall.
    stalled: Notify,
    /// Held by the first thread that detects a late tick, while it fences the node.
    waking: Mutex<()>,
}

#[derive(Debug, Default)]
struct FenceState {
    /// The reason for the current fence, if any.
    reason: Option<FenceReason>,
    /// The number of fences so far. It identifies the latest fence, so that this fence is not
    /// lifted by answers to requests that were sent before it was set.
    count: u64,
    /// The number of threads that are dropping roles. A fence must not be lifted before all are
    /// done.
    dropping: usize,
    /// Whether the node is about to exit, and takes no role again.
    has_resigned: bool,
}

fn millis(now: Instant) -> u64 {
    span(now.since_origin())
}

fn span(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

impl Fence {
    /// Creates the state of an unfenced node whose first tick is `now`.
    pub(crate) fn new(now: Instant) -> Self {
        Self { last_tick: AtomicU64::new(millis(now)), ..Self::default() }
    }

    /// Returns the number of fences so far.
    pub(crate) fn count(&self) -> u64 {
        lock(&self.state).count
    }

    /// Returns why the node is fenced, if it is.
    pub(crate) fn reason(&self) -> Option<FenceReason> {
        lock(&self.state).reason
    }

    /// Returns whether the node is stopping, and has dropped its roles for good.
    pub(crate) fn has_resigned(&self) -> bool {
        lock(&self.state).has_resigned
    }

    /// Returns whether the node may take a role in an attempt that began after `count` fences.
    pub(crate) fn allows_role(&self, count: u64) -> bool {
        let state = lock(&self.state);
        state.reason.is_none() && state.count == count && !state.has_resigned
    }

    fn set(&self, why: FenceReason) {
        let mut state = lock(&self.state);
        state.reason = Some(why);
        state.count += 1;
        state.dropping += 1;
    }

    /// Records that a thread that set a fence has dropped all roles.
    fn finish_dropping(&self) {
        let mut state = lock(&self.state);
        debug_assert!(state.dropping > 0, "each fence drops its roles once");
        state.dropping -= 1;
    }

    /// Returns the sequence number of the latest fence, or `None` while roles are still being
    /// dropped.
    pub(crate) fn dropped(&self) -> Option<u64> {
        let state = lock(&self.state);
        (state.dropping == 0).then_some(state.count)
    }

    /// Lifts fence number `count`. Returns `false` if there was another fence since.
    pub(crate) fn lift(&self, count: u64) -> bool {
        let mut state = lock(&self.state);
        debug_assert!(count <= state.count, "the number of fences only grows");
        let is_last = state.count == count;
        if is_last {
            state.reason = None;
        }
        is_last
    }
}

impl Roles {
    /// Returns why this node is fenced, or `None` if it is not.
    pub(crate) fn fenced(&self) -> Option<FenceReason> {
        self.fence.reason()
    }

    /// Fences the node if its last tick is too old. Called by a timer and before each batch of
    /// commands or requests, so that nothing runs under roles from before a stall.
    ///
    /// Returns the number of stalls that lasted `client.op_timeout` or longer. Clients may have
    /// abandoned the requests that they sent before the latest such stall.
    pub(crate) fn wake(&self, now: Instant) -> u64 {
        let now = millis(now);
        let late = now.saturating_sub(self.fence.last_tick.load(Ordering::SeqCst));
        if late > span(TICK_LATE_AMONG_PEERS) {
            self.wake_late(now);
        }
        self.stalls()
    }

    /// Returns whether [`Self::wake`] could find a stall now. It reads only the rough clock.
    #[inline]
    pub(crate) fn may_have_stalled(&self) -> bool {
        /// More than the rough clock can lag.
        const MARGIN_MILLIS: u64 = 20;
        let now = span(self.context.clock.roughly()) + MARGIN_MILLIS;
        now.saturating_sub(self.fence.last_tick.load(Ordering::SeqCst))
            > span(TICK_LATE_AMONG_PEERS)
    }

    /// Like [`Self::wake`], without checking for a new stall.
    pub(crate) fn stalls(&self) -> u64 {
        self.fence.stalls.load(Ordering::SeqCst)
    }

    /// Returns the longest time without a tick that causes no fence.
    fn tick_gap_max(&self) -> Duration {
        if self.context.view.load().expects_answers() { TICK_LATE_AMONG_PEERS } else { TICK_LATE }
    }

    #[cold]
    fn wake_late(&self, now: u64) {
        let _one_at_a_time = lock(&self.fence.waking);
        let late = now.saturating_sub(self.fence.last_tick.load(Ordering::SeqCst));
        if late <= span(self.tick_gap_max()) {
            return;
        }
        self.fence_off(FenceReason::Late);
        if late >= span(self.context.options.op_timeout) && !Rule::StaleCommands.is_broken() {
            self.fence.stalls.fetch_add(1, Ordering::SeqCst);
            self.fence.stalled.notify_one();
        }
        // The tick must be stored after fencing: a thread that sees the new tick must also see the
        // dropped roles.
        self.fence.last_tick.fetch_max(now, Ordering::SeqCst);
    }

    /// Waits for a stall that lasted `client.op_timeout` or longer.
    pub(crate) async fn has_stood_still(&self) {
        self.fence.stalled.notified().await;
    }

    /// Records a tick of the node's timer, after fencing the node if the tick is late.
    pub(crate) fn tick(&self, now: Instant) {
        let _stops_are_for_clients = self.wake(now);
        self.fence.last_tick.fetch_max(millis(now), Ordering::SeqCst);
        let _shows_that_the_node_runs = self.context.running_clock.now();
        self.observers.waits.expire_wakeups();
        let is_answering = |node| {
            node == self.context.options.me || self.links.is_answering(&self.context.view(), node)
        };
        self.observers.events.gates.expire(now, is_answering);
    }

    /// Drops the roles that a stopping node could not hand over. Its replicas still take writes.
    pub(crate) fn resign(&self) {
        lock(&self.fence.state).has_resigned = true;
        let mut had_roles = false;
        self.context.store.each_header(|slot, header| {
            if header.copy.is_primary() {
                had_roles = header.copy.fence();
                self.hints.clear_if(slot, self.context.options.me);
            }
        });
        if had_roles {
            self.links.disown_queued_writes();
            self.observers.waits.wake_for_lost_slots(Slot::FIRST..=Slot::LAST);
            self.reports.changed();
        }
    }

    /// Fences the node: drops all its primary roles. Lifting the fence does not itself
    /// restore any role.
    pub(crate) fn fence_off(&self, why: FenceReason) {
        if Rule::Fence.is_broken() {
            return;
        }
        // Set the fence before dropping the roles, so that a thread that takes a role later sees
        // the fence under the shard lock.
        self.fence.set(why);
        let mut dropped = 0;
        self.context.store.each_header(|slot, header| {
            if header.copy.fence() {
                self.hints.clear_if(slot, self.context.options.me);
                dropped += 1;
            }
            debug_assert!(!header.copy.is_primary(), "a fence leaves no primary role");
        });
        self.lease.fail_waiters();
        self.fence.finish_dropping();
        // This call marks the outcome of all queued writes as unknown. It misses none: once a role
        // is dropped, every write made under it is already in a replication queue.
        self.links.disown_queued_writes();
        self.observers.waits.wake_for_lost_slots(Slot::FIRST..=Slot::LAST);
        self.context.metrics.cluster.fences.increment(1);
        self.reports.changed();
        // A stopping node is alone as soon as it closes its connections.
        if dropped > 0 || !matches!(self.context.view().phase, Phase::Paused | Phase::Leaving) {
            log::warn!(reason = %why, slots = dropped, "fenced: primary roles dropped");
        }
        self.request_round();
    }
}

/// Records ticks until the task group stops.
pub(crate) async fn run(roles: Arc<Roles>, mut stop: chickadee_system::runtime::tasks::Stop) {
    let mut lateness = TimerLag::new(TICK, roles.context.clock.now());
    loop {
        let now = roles.context.clock.now();
        roles.tick(now);
        let worst = lateness.record(now);
        roles.context.metrics.cluster.tick_delay.set(worst.as_secs_f64());
        let pause = beat::pause(TICK);
        lateness.expect_after(pause);
        if !stop.sleep(pause).await {
            return;
        }
    }
}

impl Roles {
    /// Returns the number of times that this node was fenced.
    pub(crate) fn fence_count(&self) -> u64 {
        self.fence.count()
    }
}
