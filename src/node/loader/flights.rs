//! The callers at one node that miss the same key. They take turns, and share the value that one of
//! them obtains, so the traffic in the cluster does not grow with their number. They also share
//! the count of loads that stored nothing, which bounds their wait.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use chickadee_base::log;
use chickadee_base::runtime::tasks::lock;
use chickadee_base::types::Db;
use tokio::sync::{Semaphore, SemaphorePermit, oneshot};

use crate::Error;

type FlightKey = (Db, Bytes);

/// The value of a key at the end of its lease. The channel closes when the lease is released.
pub(super) type LeaseResult = oneshot::Receiver<Result<Option<Reading>, Error>>;

/// The keys for which callers wait.
#[derive(Default)]
pub(crate) struct Flights {
    /// Each key's flight, and the number of its callers.
    by_key: Mutex<BTreeMap<FlightKey, (Arc<Flight>, usize)>>,
    arrivals: AtomicU64,
    /// The number of loaded values that the cache has refused.
    refusals: AtomicU64,
}

struct Flight {
    turn: Semaphore,
    latest: Mutex<Option<Reading>>,
    loads: Mutex<LoadCounts>,
    failed_lease: Mutex<Option<LeaseResult>>,
}

/// The end of a load that left its key missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LoadEnd {
    /// The loader failed.
    Failed,
    /// The load was cancelled, or its value was not kept.
    Unstored,
}

/// The numbers of loads that left their key missing.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LoadCounts {
    pub(super) all: u64,
    pub(super) failed: u64,
}

/// A value that was read from the cache, stored in it, or only loaded.
pub(super) struct Reading {
    pub(super) value: Bytes,
    /// [`Flights::arrivals`] before that step began. A later caller must not get this value,
    /// because it may have deleted it.
    pub(super) arrivals: u64,
}

/// A caller's place in a flight.
pub(super) struct Caller<'a> {
    flights: &'a Flights,
    key: FlightKey,
    flight: Arc<Flight>,
    number: u64,
    loads_at_arrival: LoadCounts,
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

    /// Warns of a loaded value that the cache has refused, less often as their number grows.
    pub(super) fn note_refusal(&self, error: &Error) {
        let total = self.refusals.fetch_add(1, Ordering::Relaxed) + 1;
        if total.is_power_of_two() {
            log::warn!(%error, total, "a loaded value was returned but not stored");
        }
    }

    pub(super) fn join(&self, db: Db, name: Bytes) -> Caller<'_> {
        let key = (db, name);
        let new = || {
            let flight = Flight {
                turn: Semaphore::new(1),
                latest: Mutex::default(),
                loads: Mutex::default(),
                failed_lease: Mutex::default(),
            };
            (Arc::new(flight), 0)
        };
        let mut by_key = lock(&self.by_key);
        let (flight, callers) = by_key.entry(key.clone()).or_insert_with(new);
        *callers += 1;
        let number = self.arrivals.fetch_add(1, Ordering::SeqCst);
        let loads_at_arrival = *lock(&flight.loads);
        Caller { flights: self, key, flight: Arc::clone(flight), number, loads_at_arrival }
    }
}

impl Caller<'_> {
    pub(super) async fn wait_for_turn(&self) -> Turn<'_> {
        let permit = self.flight.turn.acquire().await.expect("the semaphore is never closed");
        let failed_lease = lock(&self.flight.failed_lease).take();
        if let Some(lease) = failed_lease {
            let _it_has_no_value = lease.await;
        }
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
    /// Returns a value that was current at some time since this caller arrived, if one is known.
    pub(super) fn shared_value(&self) -> Option<Bytes> {
        let latest = lock(&self.caller.flight.latest);
        latest.as_ref().filter(|it| self.caller.number < it.arrivals).map(|it| it.value.clone())
    }

    /// Offers a value to the other callers, and returns it.
    pub(super) fn share(self, reading: Reading) -> Bytes {
        lock(&self.caller.flight.latest).insert(reading).value.clone()
    }

    /// Delays the next turn until a failed lease is released, so that its failure counts once.
    pub(super) fn defer_next(&self, failed_lease: LeaseResult) {
        *lock(&self.caller.flight.failed_lease) = Some(failed_lease);
    }

    pub(super) fn record(&self, end: LoadEnd) {
        let mut loads = lock(&self.caller.flight.loads);
        loads.all += 1;
        loads.failed += u64::from(end == LoadEnd::Failed);
    }

    /// Returns the loads that this caller has waited for in vain.
    pub(super) fn awaited(&self) -> LoadCounts {
        let now = *lock(&self.caller.flight.loads);
        let before = self.caller.loads_at_arrival;
        LoadCounts { all: now.all - before.all, failed: now.failed - before.failed }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.record(LoadEnd::Failed);
        }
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
