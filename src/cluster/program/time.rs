//! `TIME` in a script. Scripts name entries by it, so no two of them get the same reading.

use std::sync::atomic::{AtomicU64, Ordering};

use chickadee_base::resp::Encoder;

/// The lead over the clock, in microseconds, that shows that the clock was set back.
const LEAD_MAX: u64 = 100_000;
/// The most nodes that divide the microseconds among them.
const SHARES_MAX: usize = 16;

/// The last reading that a script of this node has received.
#[derive(Default)]
pub(super) struct ScriptClock(AtomicU64);

impl ScriptClock {
    /// Returns a reading above all earlier ones. The clocks of nodes differ slightly, so each of
    /// `nodes` that run scripts on the same keys uses only the microseconds of its `rank`.
    pub(super) fn next(&self, now: u64, rank: usize, nodes: usize) -> u64 {
        let shares = nodes.clamp(1, SHARES_MAX) as u64;
        let after = |last: u64| {
            let earliest = if last > now + LEAD_MAX { now } else { now.max(last + 1) };
            earliest + (rank as u64 + shares - earliest % shares) % shares
        };
        let (Ok(last) | Err(last)) =
            self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |last| Some(after(last)));
        after(last)
    }
}

/// Appends the reply to `TIME`.
pub(super) fn write_time(micros: u64, reply: &mut Encoder<'_>) {
    reply.array(2);
    reply.bulk(itoa::Buffer::new().format(micros / 1_000_000));
    reply.bulk(itoa::Buffer::new().format(micros % 1_000_000));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readings_differ_within_a_node_and_between_nodes() {
        let readings = |rank| {
            let clock = ScriptClock::default();
            [900_000, 900_000, 899_000, 30].map(|now| clock.next(now, rank, 3))
        };
        assert_eq!(readings(0), [900_000, 900_003, 900_006, 30]);
        assert_eq!(readings(2), [900_002, 900_005, 900_008, 32]);
    }
}
