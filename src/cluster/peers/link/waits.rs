//! The time that a replica takes to confirm replicated writes.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use chickadee_system::runtime::stripe::Striped;

/// The rate at which a healthy link is expected to carry a large message: 50 MB/s.
const BYTES_PER_MICROSECOND: u64 = 50;

/// The waits for one replica.
#[derive(Debug, Default)]
pub(crate) struct ReplicaWaits {
    sums: Striped<Sums>,
    /// The shortest wait so far, in microseconds; 0 before the first.
    shortest: AtomicU64,
    /// The mean of the last interval, in microseconds.
    last_mean: AtomicU64,
}

#[derive(Debug, Default)]
struct Sums {
    messages: AtomicU64,
    micros: AtomicU64,
}

/// The waits for one replica in one interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WaitSample {
    /// The mean wait; zero if no message was confirmed.
    pub mean: Duration,
    /// The shortest wait of all intervals, which reflects the distance of the replica.
    pub shortest: Duration,
}

impl ReplicaWaits {
    /// Records a confirmed message. The time that its size explains does not count as a wait.
    pub(crate) fn record(&self, took: Duration, bytes: usize) {
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX).max(1);
        let sums = self.sums.own();
        sums.messages.fetch_add(1, Relaxed);
        sums.micros.fetch_add(micros.saturating_sub(bytes as u64 / BYTES_PER_MICROSECOND), Relaxed);
        if !(1..=micros).contains(&self.shortest.load(Relaxed)) {
            self.shortest.store(micros, Relaxed);
        }
    }

    /// Records a message that travelled with the answer to its writes, so that none waited for it.
    pub(crate) fn record_piggyback(&self) {
        self.sums.own().messages.fetch_add(1, Relaxed);
    }

    /// Ends the current interval, and returns its waits.
    pub(crate) fn end_interval(&self) -> WaitSample {
        let messages = self.sums.iter().map(|it| it.messages.swap(0, Relaxed)).sum();
        let micros: u64 = self.sums.iter().map(|it| it.micros.swap(0, Relaxed)).sum();
        let mean = micros.checked_div(messages).map_or(0, |it| it.max(1));
        self.last_mean.store(mean, Relaxed);
        let shortest = Duration::from_micros(self.shortest.load(Relaxed));
        WaitSample { mean: Duration::from_micros(mean), shortest }
    }

    pub(crate) fn last_mean(&self) -> Duration {
        Duration::from_micros(self.last_mean.load(Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_transfer_of_a_large_value_is_no_wait() {
        let millis = Duration::from_millis;
        let waits = ReplicaWaits::default();
        waits.record(millis(100), 10_000_000);
        waits.record(millis(30), 0);
        waits.record_piggyback();
        assert_eq!(waits.end_interval(), WaitSample { mean: millis(10), shortest: millis(30) });
        assert_eq!(waits.end_interval().mean, Duration::ZERO);
    }
}
