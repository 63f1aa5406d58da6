//! Makes a write wait until the nodes whose clients cache keys have its event.
//!
//! A client that learns of the write then has the invalidation before the reply to its own next
//! command. The primary does not know which keys a node tracks, so all writes wait for all such
//! *trackers*. A tracker that is unresponsive, or a second behind, is left out until it has caught
//! up. It invalidates all keys by itself after a second of silence.
//!
//! # Decision: the writer waits, and not the caching client
//!
//! The wait overlaps with replication. The price: with any caching client, a write takes up to a
//! round trip longer, and its record is not piggybacked.
//!
//! *Rejected:* asking all primaries for new events before each command of a caching client, which
//! costs a call for each node, and a round trip for each miss.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chickadee_base::types::{Instant, NodeId};
use chickadee_system::runtime::tasks::lock;

use crate::peers::link::quorum::AckCounter;

/// The time without progress after which writes stop waiting for a tracker.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(1);

/// The trackers of one event log, and the writes that wait for them.
#[derive(Debug, Default)]
pub(crate) struct DeliveryGates {
    /// Whether any tracker is awaited.
    is_used: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    trackers: BTreeMap<NodeId, Tracker>,
    /// The waiting writes, each with the log's offset after its events.
    gates: VecDeque<(u64, Arc<AckCounter>)>,
    /// The offset for which the first write waited at an earlier tick, and the time of that tick.
    oldest: Option<(u64, Instant)>,
}

#[derive(Debug)]
struct Tracker {
    /// The offset up to which it has delivered the events.
    delivered: u64,
    /// If writes do not wait for it: the offset that it must reach first, once that is known.
    catch_up: Option<u64>,
}

impl State {
    fn delivered(&self) -> Option<u64> {
        self.trackers.values().filter(|it| it.catch_up.is_none()).map(|it| it.delivered).min()
    }
}

impl DeliveryGates {
    #[inline]
    pub(super) fn is_used(&self) -> bool {
        self.is_used.load(Ordering::SeqCst)
    }

    /// Returns a counter that ends when all trackers have reached `offset`; `None` if they have.
    pub(super) fn at(&self, offset: u64) -> Option<Arc<AckCounter>> {
        let mut state = lock(&self.state);
        state.delivered().filter(|delivered| *delivered < offset)?;
        let gate = AckCounter::new(1, 1);
        state.gates.push_back((offset, Arc::clone(&gate)));
        Some(gate)
    }

    /// Records the offset that a node has reached, or `None` if it is no tracker. The log ends at
    /// the offset `end`.
    pub(super) fn note_reader(&self, node: NodeId, delivered: Option<u64>, end: u64) {
        let mut state = lock(&self.state);
        if let Some(delivered) = delivered {
            let tracker =
                state.trackers.entry(node).or_insert(Tracker { delivered, catch_up: None });
            tracker.delivered = delivered;
            tracker.catch_up = tracker.catch_up.map(|it| it.min(end)).filter(|it| delivered < *it);
        } else {
            state.trackers.remove(&node);
        }
        self.open_gates(&mut state);
    }

    /// Stops waiting for the trackers that hold up a write, if they are silent or too slow.
    pub(crate) fn expire(&self, now: Instant, is_answering: impl Fn(NodeId) -> bool) {
        if !self.is_used() {
            return;
        }
        let state = &mut *lock(&self.state);
        let Some(&(offset, _)) = state.gates.front() else { return };
        state.oldest.take_if(|(known, _)| *known != offset);
        let (_, since) = *state.oldest.get_or_insert((offset, now));
        let is_overdue = now.saturating_since(since) >= DELIVERY_TIMEOUT;
        for (node, tracker) in &mut state.trackers {
            if tracker.delivered < offset && (is_overdue || !is_answering(*node)) {
                tracker.catch_up.get_or_insert(u64::MAX);
            }
        }
        self.open_gates(state);
    }

    fn open_gates(&self, state: &mut State) {
        let delivered = state.delivered();
        self.is_used.store(delivered.is_some(), Ordering::SeqCst);
        let is_reached = |(offset, _): &mut (u64, _)| delivered.is_none_or(|it| it >= *offset);
        while let Some((_, gate)) = state.gates.pop_front_if(is_reached) {
            gate.open();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEAR: NodeId = NodeId(1);
    const FAR: NodeId = NodeId(2);

    fn with_two_trackers() -> DeliveryGates {
        let gates = DeliveryGates::default();
        gates.note_reader(NEAR, Some(0), 0);
        gates.note_reader(FAR, Some(0), 0);
        gates
    }

    #[test]
    fn a_write_waits_for_the_slowest_tracker() {
        let gates = with_two_trackers();
        assert!(gates.at(0).is_none());
        let gate = gates.at(40).unwrap();
        gates.note_reader(NEAR, Some(40), 40);
        assert!(!gate.is_confirmed());
        gates.note_reader(FAR, None, 40);
        assert!(gate.is_confirmed());
    }

    #[test]
    fn a_slow_tracker_is_left_out_until_it_has_caught_up() {
        let gates = with_two_trackers();
        let gate = gates.at(40).unwrap();
        gates.note_reader(NEAR, Some(900), 900);
        gates.expire(Instant::ORIGIN, |_| true);
        assert!(!gate.is_confirmed());
        gates.expire(Instant::ORIGIN + DELIVERY_TIMEOUT, |_| true);
        assert!(gate.is_confirmed());
        gates.note_reader(FAR, Some(40), 80);
        assert!(gates.at(120).is_none());
        gates.note_reader(FAR, Some(80), 120);
        assert!(gates.at(120).is_some());
    }

    #[test]
    fn a_silent_tracker_is_left_out_at_the_next_tick() {
        let gates = with_two_trackers();
        let gate = gates.at(40).unwrap();
        gates.expire(Instant::ORIGIN, |_| false);
        assert!(gate.is_confirmed() && !gates.is_used());
    }
}
