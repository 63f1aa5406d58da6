//! Watches the shard threads from the gossip thread, which no command can block.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::{Instant, NodeId};
use chickadee_cluster::ClusterState;
use chickadee_peer::limits::SHARD_STUCK;
use chickadee_peer::quarantine::{INSPECTION_INTERVAL, Quarantine, thread};
use chickadee_peer::vitals::Vitals;
use chickadee_system::metrics::{Metrics, level};
use chickadee_system::runtime::beat;
use chickadee_system::runtime::clock::SharedClock;
use chickadee_system::runtime::tasks::{Executor, Stop};

/// The interval of ticks. It is far below the gap that causes a fence.
const TICK: Duration = Duration::from_millis(125);
/// The ticks for each measurement of the delay, which wakes all shard threads.
const TICKS_PER_MEASUREMENT: usize = 2;
const _: () =
    assert!(TICK.as_millis() * TICKS_PER_MEASUREMENT as u128 == INSPECTION_INTERVAL.as_millis());
/// A node is overloaded if the delay was at least this long in most of the last 32 measurements.
const OVERLOAD_DELAY: Duration = Duration::from_millis(10);
/// The delay of a tick from which the process counts as stalled for that time.
const STALL_MIN: Duration = Duration::from_millis(20);

/// Puts threads that run commands under the quarantine. A thread of the caller may serve several
/// nodes, and stays outside.
pub(crate) fn attach_threads<'e>(
    quarantine: &Arc<Quarantine>,
    executors: impl IntoIterator<Item = &'e Executor>,
    can_hang: bool,
) {
    for executor in executors.into_iter().filter(|it| matches!(it, Executor::Thread(_))) {
        let quarantine = Arc::clone(quarantine);
        executor.spawn("attach", async move { thread::attach(quarantine, can_hang) });
    }
}

/// The watch over the shard threads, and its measurements.
pub(crate) struct ShardWatch {
    vitals: Arc<Vitals>,
    cluster_state: Arc<ClusterState>,
    is_overloaded: AtomicBool,
    stalled_millis: AtomicU64,
}

impl ShardWatch {
    /// Creates a watch, which measures nothing until [`Self::run`] is called.
    pub(crate) fn new(vitals: Arc<Vitals>, cluster_state: Arc<ClusterState>) -> Self {
        Self { vitals, cluster_state, is_overloaded: false.into(), stalled_millis: 0.into() }
    }

    /// Returns whether most recent measurements found the shard threads delayed.
    pub(crate) fn is_overloaded(&self) -> bool {
        self.is_overloaded.load(Ordering::Relaxed)
    }

    /// Returns the total time in which the process was due to run, but did not.
    pub(crate) fn stalled_time(&self) -> Duration {
        Duration::from_millis(self.stalled_millis.load(Ordering::Relaxed))
    }

    /// Returns the number of commands in quarantine.
    pub(crate) fn quarantined_commands(&self) -> usize {
        self.vitals.quarantine.count()
    }

    /// Records that the node runs, for as long as no shard thread is stuck.
    pub(crate) async fn run(
        self: Arc<Self>,
        me: NodeId,
        clock: SharedClock,
        metrics: Metrics,
        mut stop: Stop,
    ) {
        let mut was_stuck = false;
        let mut delayed_ticks = 0u32;
        let mut woke = clock.now();
        loop {
            for _ in 0..TICKS_PER_MEASUREMENT {
                let pause = beat::pause(TICK);
                if !stop.sleep(pause).await {
                    return;
                }
                let due = woke + pause;
                woke = clock.now();
                if woke >= due + STALL_MIN {
                    let late = u64::try_from(woke.saturating_since(due).as_millis()).unwrap_or(0);
                    self.stalled_millis.fetch_add(late, Ordering::Relaxed);
                }
                if !was_stuck {
                    self.tick(clock.now());
                }
            }
            let delay = self.vitals.shard_delay();
            delayed_ticks = delayed_ticks << 1 | u32::from(delay >= OVERLOAD_DELAY);
            let is_overloaded = delayed_ticks.count_ones() > delayed_ticks.count_zeros();
            self.is_overloaded.store(is_overloaded, Ordering::Relaxed);
            metrics.cluster.overloaded.set(u8::from(is_overloaded));
            metrics.cluster.shard_delay.set(delay.as_secs_f64());
            let quarantine = &self.vitals.quarantine;
            // Peers can find this node stuck before the next inspection does.
            quarantine.inspect(me, delay + 2 * INSPECTION_INTERVAL >= SHARD_STUCK, clock.now());
            metrics.cluster.quarantined.set(level(quarantine.count()));
            let is_stuck = delay >= SHARD_STUCK;
            if is_stuck && !was_stuck {
                log::error!(?delay, "a shard thread is stuck: other nodes take over the slots");
            }
            was_stuck = is_stuck;
        }
    }

    fn tick(&self, now: Instant) {
        self.vitals.tick(now);
        // The control thread may be waiting for a lock that a long command holds. That is no reason
        // for a fence if the peers wait too.
        self.cluster_state.tick(now);
    }
}
