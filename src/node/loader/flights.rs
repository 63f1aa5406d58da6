//! The callers at one node that miss the same key. They take turns, and share the value that one of
//! them obtains, so the traffic in the cluster does not grow with their number.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::runtime::tasks::lock;
use crate::types::Db;

type FlightKey = (Db, Bytes);

/// The keys for which callers wait.
#[derive(Default)]
pub(in crate::node) struct Flights {
    /// Each key's flight, and the number of its callers.
    by_key: Mutex<BTreeMap<FlightKey, (Arc<Flight>, usize)>>,
    arrivals: AtomicU64,
}

struct Flight {
    turn: Semaphore,
    latest: Mutex<Option<Reading>>,
}

/// A value that was read from the cache or stored in it.
pub(super) struct Reading {
    pub(super) value: Bytes,
    /// [`Flights::arrivals`] before that command began. A later caller must not get this value,
    /// because it may have deleted it.
    pub(super) arrivals: u64,
}

/// A caller's place in a flight.
pub(super) struct Caller<'a> {
    flights: &'a Flights,
    key: FlightKey,
    flight: Arc<Flight>,
    number: u64,
}

/// The right to act for a flight. It passes to the next caller when it is dropped.
pub(super) struct Turn<'a> {
    caller: &'a Caller<'a>,
    _permit: SemaphorePermit<'a>,
}

impl Flights {
    /// Returns the number of callers that have ever joined a flight.
    pub(super) fn arrivals(&self) -> u64 {
        self.arrivals.load(Ordering::SeqCst)
    }

    pub(super) fn join(&self, db: Db, name: Bytes) -> Caller<'_> {
        let key = (db, name);
        let new = || (Arc::new(Flight { turn: Semaphore::new(1), latest: Mutex::default() }), 0);
        let mut by_key = lock(&self.by_key);
        let (flight, callers) = by_key.entry(key.clone()).or_insert_with(new);
        *callers += 1;
        let number = self.arrivals.fetch_add(1, Ordering::SeqCst);
        Caller { flights: self, key, flight: Arc::clone(flight), number }
    }
}

impl Caller<'_> {
    pub(super) async fn wait_for_turn(&self) -> Turn<'_> {
        let permit = self.flight.turn.acquire().await.expect("the semaphore is never closed");
        Turn { caller: self, _permit: permit }
    }
}

impl Drop for Caller<'_> {
    fn drop(&mut self) {
        let mut by_key = lock(&self.flights.by_key);
        match by_key.get_mut(&self.key) {
            Some((_, callers)) if *callers > 1 => *callers -= 1,
            _ => drop(by_key.remove(&self.key)),
        }
    }
}

impl Turn<'_> {
    /// Returns a value that the key has had since this caller arrived, if one is known.
    pub(super) fn shared_value(&self) -> Option<Bytes> {
        let latest = lock(&self.caller.flight.latest);
        latest.as_ref().filter(|it| self.caller.number < it.arrivals).map(|it| it.value.clone())
    }

    pub(super) fn share(self, reading: Reading) {
        *lock(&self.caller.flight.latest) = Some(reading);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_value_is_shared_only_with_earlier_callers_and_then_freed() {
        let flights = Flights::default();
        let join = || flights.join(Db::default(), "key".into());
        let first = join();
        let early = join();
        let reading = Reading { value: "value".into(), arrivals: flights.arrivals() };
        let late = join();
        first.wait_for_turn().await.share(reading);
        drop(first);
        assert_eq!(early.wait_for_turn().await.shared_value(), Some("value".into()));
        assert_eq!(late.wait_for_turn().await.shared_value(), None);
        drop((early, late));
        assert!(lock(&flights.by_key).is_empty());
    }
}
