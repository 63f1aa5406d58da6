//! `TIME` in a script. Scripts name entries by it, so no two of them get the same reading.
//!
//! Scripts also store it, and compute the time since. The clocks of nodes agree only to within a
//! round trip, and a rate limiter would credit that difference with every call. So the messages of
//! transactions carry the last reading, as in a Lamport clock: it reaches a primary with the
//! writes, and the next coordinator with the locks.
//!
//! A reading has microseconds. A script reads a later time than the previous writer of its keys,
//! whichever nodes run them. Scripts that overlap can commit out of this order only if one needs
//! more than three rounds to find its undeclared keys.

use std::sync::atomic::{AtomicU64, Ordering};

use chickadee_base::resp::Encoder;
use chickadee_peer::wire::transaction::LastReading;

use super::Programs;
use super::runner::Scope;

/// The lead over the clock, in microseconds, that shows that a clock was stepped.
const LEAD_MAX: u64 = 1_000_000;
/// The most nodes that divide the microseconds among them.
const SHARES_MAX: usize = 16;

/// The last reading that a script has received, here or at a peer; 0 if none is known.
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

    /// Makes all further readings later than this one.
    pub(super) fn advance_to(&self, reading: u64) {
        self.0.fetch_max(reading, Ordering::Relaxed);
    }

    fn last(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl Programs {
    /// Returns a reading of `TIME` that no other script on the same keys gets.
    pub(crate) fn unique_time(&self, scope: Scope) -> u64 {
        let now = self.context.clock.wall_micros();
        if scope != Scope::Cluster {
            return self.script_clock.next(now, 0, 1);
        }
        let view = self.context.view.load();
        let rank = view.peers().filter(|peer| *peer < view.me).count();
        self.script_clock.next(now, rank, view.peers().count() + 1)
    }

    /// Returns the last reading, for a message to a peer.
    pub(crate) fn last_reading(&self) -> LastReading {
        Some(self.script_clock.last()).filter(|last| *last > 0)
    }

    /// Notes the last reading of a peer, unless its clock is a step ahead.
    pub(crate) fn observe_reading(&self, reading: &LastReading) {
        if let Some(reading) = *reading
            && reading > self.script_clock.last()
            && reading <= self.context.clock.wall_micros() + LEAD_MAX
        {
            self.script_clock.advance_to(reading);
        }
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
            [9_000_000, 9_000_000, 8_500_000, 30].map(|now| clock.next(now, rank, 3))
        };
        assert_eq!(readings(0), [9_000_000, 9_000_003, 9_000_006, 30]);
        assert_eq!(readings(2), [9_000_002, 9_000_005, 9_000_008, 32]);
    }
}
