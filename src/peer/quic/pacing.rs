//! Lets a lane's packets fill while its two nodes are overloaded.
//!
//! A packet costs as much CPU time as several commands. In a large cluster the commands spread over
//! many lanes, so most packets carry only one or two, and the packets themselves cause the load.
//!
//! The measure of load is the *queueing delay*: the excess of a connection's smoothed round trip
//! over its shortest one. A lane that expects more to send leaves that much time between two
//! writes. Fuller packets lower the load, which shortens the delay again. Nodes that keep up have
//! no such delay, and write at once.

use std::time::Duration;

use quinn::Connection;
use tokio::sync::Notify;

use crate::runtime::clock::{Clock, within};
use crate::types::Instant;

/// The bytes at which a packet is sent without waiting for more.
pub(super) const FULL_PACKET: usize = 4 * 1024;

/// The shortest hold, which is the resolution of timers.
const HOLD_MIN: Duration = Duration::from_millis(1);

/// The longest interval between two writes that a hold causes.
const INTERVAL_MAX: Duration = Duration::from_millis(10);

/// Returns the time that the connection's packets spend in queues, in both directions together.
pub(super) fn queueing_delay(connection: &Connection) -> Duration {
    connection.rtt().saturating_sub(connection.min_rtt())
}

/// The pace of the writes to one stream.
pub(super) struct Pacer<'a> {
    clock: &'a dyn Clock,
    last_write: Option<Instant>,
}

impl<'a> Pacer<'a> {
    pub(super) const fn new(clock: &'a dyn Clock) -> Self {
        Self { clock, last_write: None }
    }

    /// Records a write.
    pub(super) fn note_write(&mut self) {
        self.last_write = Some(self.clock.now());
    }

    /// Waits until the next write is due, or `expects_more` returns `false`. That is checked first,
    /// and again whenever `changed` is notified.
    pub(super) async fn hold(
        &self,
        queueing_delay: impl FnOnce() -> Duration,
        changed: &Notify,
        expects_more: impl Fn() -> bool,
    ) {
        let Some(last_write) = self.last_write.filter(|_| expects_more()) else { return };
        let due = last_write + queueing_delay().min(INTERVAL_MAX);
        let left = due.saturating_since(self.clock.now());
        if left >= HOLD_MIN {
            let released = async {
                while expects_more() {
                    changed.notified().await;
                }
            };
            let _released_or_due = within(left, released).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::runtime::clock::SystemClock;

    const fn millis(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    /// Returns how long a write is held that is ready `after` the previous one.
    async fn held_for(delay: Duration, after: Duration, expects_more: bool) -> Duration {
        let clock = SystemClock::new();
        let mut pacer = Pacer::new(&clock);
        pacer.note_write();
        tokio::time::advance(after).await;
        let start = clock.now();
        pacer.hold(|| delay, &Notify::new(), || expects_more).await;
        clock.now().saturating_since(start)
    }

    #[tokio::test(start_paused = true)]
    async fn writes_are_one_queueing_delay_apart_up_to_a_limit() {
        assert_eq!(held_for(millis(6), millis(2), true).await, millis(4));
        assert_eq!(held_for(millis(6), millis(7), true).await, Duration::ZERO);
        assert_eq!(held_for(millis(900), Duration::ZERO, true).await, INTERVAL_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_is_not_held_without_load_or_without_more_to_come() {
        let short = Duration::from_micros(900);
        assert_eq!(held_for(short, Duration::ZERO, true).await, Duration::ZERO);
        assert_eq!(held_for(millis(6), Duration::ZERO, false).await, Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_hold_ends_as_soon_as_no_more_is_expected() {
        let clock = SystemClock::new();
        let mut pacer = Pacer::new(&clock);
        pacer.note_write();
        let start = clock.now();
        let changed = Notify::new();
        let unanswered = Cell::new(2);
        let answers = async {
            while unanswered.get() > 0 {
                tokio::time::sleep(millis(2)).await;
                unanswered.set(unanswered.get() - 1);
                changed.notify_one();
            }
        };
        let held = async {
            pacer.hold(|| millis(9), &changed, || unanswered.get() > 0).await;
            clock.now().saturating_since(start)
        };
        assert_eq!(tokio::join!(held, answers).0, millis(4));
    }
}
