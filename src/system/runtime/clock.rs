//! The only module that reads a clock.
//!
//! All other code receives `now` or a [`Clock`]. A real node reads the operating system's clocks. A
//! simulated node runs in the virtual time of its host's runtime, and its wall clock has an offset.
//! A node wraps either kind of clock in a [`SteadyClock`]. Timers always come from the runtime.
//!
//! # Decision: a suspension of the machine counts as a stall
//!
//! On Linux, a node's monotonic time is `CLOCK_BOOTTIME`. So a node that resumes fences itself, and
//! its read leases and keys have expired. The price: the runtime's timers use another clock, and
//! those set before the suspension end late. A node misses a pause that a hypervisor hides from its
//! guest, and may miss a suspension on other systems.
//!
//! *Rejected:* watching for jumps of the wall clock. Setting the time would fence healthy nodes.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chickadee_base::types::{Instant, WallMillis};

use crate::runtime::platform::{coarse_stamp, uptime_nanos};
use crate::runtime::wake::WakeFilter;

/// A source of time. Each node has one, shared by all of its parts.
pub trait Clock: Send + Sync + 'static {
    /// Returns the monotonic time.
    fn now(&self) -> Instant;
    /// Returns the wall-clock time.
    fn wall(&self) -> WallMillis;
    /// Returns the wall-clock time in microseconds since the Unix epoch.
    fn wall_micros(&self) -> u64 {
        self.wall().0.saturating_mul(1_000)
    }
    /// Returns the time since an arbitrary fixed moment, accurate to a few milliseconds. It costs a
    /// fifth of [`Clock::now`], and is meant for measurements taken on every command.
    fn roughly(&self) -> Duration {
        self.now().since_origin()
    }
    /// Converts `at` to the runtime's instant, for use with its timers.
    fn timer(&self, at: Instant) -> tokio::time::Instant;
    /// Returns the time since the origin by which a [`SteadyClock`] advances. It differs from
    /// [`Clock::now`] only by the suspensions that a simulation adds.
    fn timer_elapsed(&self) -> Duration {
        self.timer(self.now()).duration_since(self.timer(Instant::ORIGIN))
    }

    /// Like [`Clock::timer_elapsed`], given a fresh result of [`Clock::now`].
    fn timer_elapsed_at(&self, _now: Instant) -> Duration {
        self.timer_elapsed()
    }

    /// Like [`Clock::wall`], given a fresh result of [`Clock::now`], which may spare a reading.
    fn wall_at(&self, _now: Instant) -> WallMillis {
        self.wall()
    }

    /// Returns the CPU time that the process has used, or `None` if this clock does not know it.
    fn cpu_time(&self) -> Option<Duration> {
        None
    }
}

/// A shared clock.
pub type SharedClock = Arc<dyn Clock>;

/// Returns the current time on the clock that the runtime's timers use. It may stop while the
/// machine is suspended, so it must not decide whether a lease or a role is still valid.
#[expect(clippy::disallowed_methods, reason = "this is the place that reads the clock")]
pub fn timer_now() -> tokio::time::Instant {
    tokio::time::Instant::now()
}

/// Waits until `at` on `clock`.
pub async fn sleep_until(clock: &dyn Clock, at: Instant) {
    tokio::time::sleep_until(clock.timer(at)).await;
}

/// The interval at which a [`SystemClock`] measures the lag of the runtime's timers. So the first
/// reading after any longer suspension measures it.
const LAG_CHECK_NANOS: u64 = 10_000_000;

pub(super) fn nanos(span: Duration) -> u64 {
    u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)
}

/// The operating system's monotonic and wall clocks.
///
/// On Linux, the monotonic time includes suspensions of the machine, so that roles, leases and
/// requests age as they do for the peers. The runtime's timers stop during a suspension. A timer
/// that was set before it still waits for its remaining time, so it is late but never early.
#[derive(Debug)]
pub struct SystemClock {
    uptime_origin: u64,
    timer_origin: tokio::time::Instant,
    /// A lower bound of the nanoseconds that the runtime's timers have not counted.
    timer_lag: AtomicU64,
    /// The time from which a reading measures `timer_lag` again, in nanoseconds.
    next_lag_check: AtomicU64,
    /// The coarse wall-clock time at which `rough_nanos` was read.
    rough_stamp: AtomicU64,
    rough_nanos: AtomicU64,
}

impl SystemClock {
    /// Creates a clock whose monotonic time counts from the current moment.
    pub fn new() -> Self {
        Self {
            // In this order, a delay between the two readings counts as lag.
            uptime_origin: uptime_nanos(),
            timer_origin: timer_now(),
            timer_lag: AtomicU64::new(0),
            next_lag_check: AtomicU64::new(0),
            rough_stamp: AtomicU64::new(0),
            rough_nanos: AtomicU64::new(0),
        }
    }

    #[inline]
    fn elapsed_nanos(&self) -> u64 {
        uptime_nanos().wrapping_sub(self.uptime_origin)
    }

    /// Measures the lag. `elapsed` was read earlier, so a delay can only lower the result.
    #[cold]
    fn measure_timer_lag(&self, elapsed: u64) {
        let counted = nanos(timer_now().duration_since(self.timer_origin));
        self.timer_lag.fetch_max(elapsed.saturating_sub(counted), Ordering::Relaxed);
        self.next_lag_check.store(elapsed.saturating_add(LAG_CHECK_NANOS), Ordering::Release);
    }

    #[cold]
    fn refresh_rough_time(&self, stamp: u64) {
        self.rough_nanos.fetch_max(self.elapsed_nanos(), Ordering::Relaxed);
        self.rough_stamp.store(stamp, Ordering::Release);
    }
}

impl Default for SystemClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for SystemClock {
    fn now(&self) -> Instant {
        let elapsed = self.elapsed_nanos();
        if elapsed >= self.next_lag_check.load(Ordering::Acquire) {
            self.measure_timer_lag(elapsed);
        }
        Instant::from_origin(Duration::from_nanos(elapsed))
    }

    fn wall(&self) -> WallMillis {
        WallMillis(self.wall_micros() / 1_000)
    }

    #[expect(clippy::disallowed_methods, reason = "this is the place that reads the clock")]
    fn wall_micros(&self) -> u64 {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
    }

    /// Linux has no coarse form of `CLOCK_BOOTTIME`. So this reuses a precise reading until the
    /// coarse wall clock changes, which it does with each tick and each suspension.
    fn roughly(&self) -> Duration {
        let Some(stamp) = coarse_stamp() else { return self.now().since_origin() };
        if stamp != self.rough_stamp.load(Ordering::Acquire) {
            self.refresh_rough_time(stamp);
        }
        Duration::from_nanos(self.rough_nanos.load(Ordering::Relaxed))
    }

    fn timer(&self, at: Instant) -> tokio::time::Instant {
        let lag = Duration::from_nanos(self.timer_lag.load(Ordering::Relaxed));
        self.timer_origin + at.since_origin().saturating_sub(lag)
    }

    fn timer_elapsed(&self) -> Duration {
        Duration::from_nanos(self.elapsed_nanos())
    }

    fn timer_elapsed_at(&self, now: Instant) -> Duration {
        now.since_origin()
    }

    fn cpu_time(&self) -> Option<Duration> {
        rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime).try_into().ok()
    }
}

/// A simulated clock: the runtime's virtual time, and a wall clock that starts at a fixed date and
/// can be skewed.
///
/// Virtual time is not available outside the runtime, where a simulation inspects its nodes. There
/// the clock returns its last reading.
#[derive(Debug)]
pub struct SimulatedClock {
    origin: tokio::time::Instant,
    /// The last reading, in nanoseconds.
    last_reading_nanos: AtomicU64,
    epoch: WallMillis,
    skew_millis: AtomicI64,
    /// The total time by which [`Self::skip`] has advanced the monotonic clock.
    skipped_millis: AtomicU64,
}

impl SimulatedClock {
    /// Creates a clock whose wall-clock time starts at `epoch`.
    #[expect(clippy::disallowed_methods, reason = "this is the place that reads the clock")]
    pub fn new(epoch: WallMillis) -> Self {
        Self {
            origin: tokio::time::Instant::now(),
            last_reading_nanos: AtomicU64::new(0),
            epoch,
            skew_millis: AtomicI64::new(0),
            skipped_millis: AtomicU64::new(0),
        }
    }

    /// Advances the monotonic clock, as if the node had been suspended for `span`. The wall clock
    /// does not advance.
    pub fn skip(&self, span: Duration) {
        let millis = u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
        self.skipped_millis.fetch_add(millis, Ordering::Relaxed);
    }

    fn skipped(&self) -> Duration {
        Duration::from_millis(self.skipped_millis.load(Ordering::Relaxed))
    }

    /// Sets the offset of the wall clock to `millis`.
    pub fn set_skew(&self, millis: i64) {
        self.skew_millis.store(millis, Ordering::Relaxed);
    }
}

impl Clock for SimulatedClock {
    #[expect(clippy::disallowed_methods, reason = "this is the place that reads the clock")]
    fn now(&self) -> Instant {
        if tokio::runtime::Handle::try_current().is_ok() {
            let passed = tokio::time::Instant::now().duration_since(self.origin);
            self.last_reading_nanos.store(nanos(passed), Ordering::Relaxed);
        }
        let passed = Duration::from_nanos(self.last_reading_nanos.load(Ordering::Relaxed));
        Instant::from_origin(passed + self.skipped())
    }

    fn wall(&self) -> WallMillis {
        let passed = self.now().since_origin().saturating_sub(self.skipped());
        let passed = u64::try_from(passed.as_millis()).unwrap_or(u64::MAX);
        let skew = self.skew_millis.load(Ordering::Relaxed);
        WallMillis(self.epoch.0.saturating_add(passed).saturating_add_signed(skew))
    }

    fn timer(&self, at: Instant) -> tokio::time::Instant {
        self.origin + at.since_origin().saturating_sub(self.skipped())
    }
}

/// A clock whose wall-clock time does not jump when the system clock is set. It starts at the
/// system's time and advances with the monotonic clock. Only [`Self::shift`] adjusts it.
pub struct SteadyClock {
    system: SharedClock,
    /// The wall-clock time at the origin of the monotonic clock, in microseconds since the Unix
    /// epoch.
    origin_micros: AtomicI64,
}

impl SteadyClock {
    /// Creates a clock that starts at the current time of `system`.
    pub fn new(system: SharedClock) -> Self {
        let clock = Self { system, origin_micros: AtomicI64::new(0) };
        let origin = clock.system.wall_micros().cast_signed() - clock.wall_micros().cast_signed();
        clock.origin_micros.store(origin, Ordering::Relaxed);
        clock
    }

    /// Returns the milliseconds by which the system clock is ahead of this one.
    pub fn lead(&self) -> i64 {
        self.system.wall().0.cast_signed() - self.wall().0.cast_signed()
    }

    /// Returns the wall-clock time in microseconds, `passed` after the origin.
    fn micros_after(&self, passed: Duration) -> u64 {
        let passed = passed.as_secs() * 1_000_000 + u64::from(passed.subsec_micros());
        passed.saturating_add_signed(self.origin_micros.load(Ordering::Relaxed))
    }

    /// Adjusts the wall-clock time by `millis`.
    pub fn shift(&self, millis: i64) {
        self.origin_micros.fetch_add(millis.saturating_mul(1_000), Ordering::Relaxed);
    }
}

impl Clock for SteadyClock {
    fn now(&self) -> Instant {
        self.system.now()
    }

    fn roughly(&self) -> Duration {
        self.system.roughly()
    }

    fn wall(&self) -> WallMillis {
        WallMillis(self.wall_micros() / 1_000)
    }

    fn wall_micros(&self) -> u64 {
        self.micros_after(self.system.timer_elapsed())
    }

    fn wall_at(&self, now: Instant) -> WallMillis {
        WallMillis(self.micros_after(self.system.timer_elapsed_at(now)) / 1_000)
    }

    fn timer(&self, at: Instant) -> tokio::time::Instant {
        self.system.timer(at)
    }

    fn cpu_time(&self) -> Option<Duration> {
        self.system.cpu_time()
    }
}

/// Runs `future` with a timeout of `span` on the runtime's clock. Returns `None` on timeout.
pub async fn within<F: Future>(span: Duration, future: F) -> Option<F::Output> {
    tokio::time::timeout(span, future).await.ok()
}

/// A timer for a deadline that is postponed much more often than it is reached. The runtime's timer
/// moves later only when it fires.
#[derive(Debug, Default)]
pub struct Alarm {
    sleep: Option<Pin<Box<tokio::time::Sleep>>>,
    filter: WakeFilter,
}

impl Alarm {
    /// Is ready once `deadline` has passed.
    pub fn poll_until(
        &mut self,
        context: &Context<'_>,
        deadline: tokio::time::Instant,
    ) -> Poll<()> {
        let sleep = self.sleep.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(deadline)));
        if deadline < sleep.deadline() {
            sleep.as_mut().reset(deadline);
            self.filter.reset();
        }
        loop {
            ready!(self.filter.poll(context, |context| sleep.as_mut().poll(context)));
            if deadline <= sleep.deadline() {
                return Poll::Ready(());
            }
            sleep.as_mut().reset(deadline);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_hours(1);

    /// Advances the uptime but not the runtime's timers, as a suspension of the machine does.
    fn suspend(clock: &mut SystemClock, span: Duration) {
        clock.uptime_origin = clock.uptime_origin.wrapping_sub(nanos(span));
        clock.rough_stamp.fetch_sub(nanos(span), Ordering::Relaxed);
    }

    #[test]
    fn the_first_reading_after_a_suspension_includes_it() {
        let precisely = |clock: &SystemClock| clock.now().since_origin();
        for read in [precisely, SystemClock::roughly, SystemClock::timer_elapsed] {
            let mut clock = SystemClock::new();
            let before = read(&clock);
            suspend(&mut clock, HOUR);
            assert!(read(&clock) >= before + HOUR);
        }
    }

    #[tokio::test]
    async fn timers_follow_the_clock_after_each_suspension() {
        let mut clock = SystemClock::new();
        for _ in 0..3 {
            let overtaken = clock.now() + HOUR / 2;
            suspend(&mut clock, HOUR);
            let deadline = clock.now() + Duration::from_millis(5);
            assert!(clock.timer(overtaken) <= timer_now());
            assert!(clock.timer(deadline) < timer_now() + HOUR / 2);
            sleep_until(&clock, deadline).await;
            assert!(clock.now() >= deadline);
        }
    }

    /// If the clock read real time outside the runtime, the nodes of a slow simulation would appear
    /// to have stalled.
    #[test]
    fn a_simulated_clock_shows_virtual_time_outside_of_the_runtime_too() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .expect("a runtime");
        let clock = runtime.block_on(async {
            let clock = SimulatedClock::new(WallMillis(1_000));
            tokio::time::advance(Duration::from_secs(5)).await;
            assert_eq!(clock.now().since_origin(), Duration::from_secs(5));
            clock
        });
        assert_eq!(clock.now().since_origin(), Duration::from_secs(5));
        clock.skip(Duration::from_secs(1));
        assert_eq!(clock.now().since_origin(), Duration::from_secs(6));
        assert_eq!(clock.wall(), WallMillis(6_000));
    }

    #[tokio::test(start_paused = true)]
    async fn a_steady_clock_ignores_steps_of_the_system_clock() {
        let system = Arc::new(SimulatedClock::new(WallMillis(1_000_000)));
        let clock = SteadyClock::new(Arc::clone(&system) as SharedClock);
        tokio::time::advance(Duration::from_secs(5)).await;
        assert_eq!((clock.wall(), clock.lead()), (WallMillis(1_005_000), 0));
        for step in [3_600_000, -900_000] {
            system.set_skew(step);
            assert_eq!((clock.wall(), clock.lead()), (WallMillis(1_005_000), step));
        }
        system.skip(Duration::from_secs(9));
        assert_eq!(clock.wall(), WallMillis(1_005_000), "`skip` does not advance the wall clock");
        clock.shift(clock.lead());
        assert_eq!((clock.wall(), clock.lead()), (WallMillis(105_000), 0));
    }

    #[test]
    fn one_reading_gives_both_times() {
        let clock = SteadyClock::new(Arc::new(SystemClock::new()));
        clock.shift(5_000);
        assert!([clock.wall(), clock.wall_at(clock.now()), clock.wall()].is_sorted());
    }
}
