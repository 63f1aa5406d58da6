//! Passes the duty to report a slot's expiries from one primary to the next.
//!
//! Every copy removes expired keys by itself, but only the primary reports them. So both nodes
//! pause that removal during a handover. The old primary reports all keys that have expired when
//! its role ends, and the next one reports all others.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use chickadee_base::types::{Slot, WallMillis};
use chickadee_peer::wire::message::{EventHandover, SlotEvents};
use chickadee_store::Shard;
use chickadee_system::runtime::clock::SharedClock;

use super::event_log::{EVENT_OVERHEAD, EventLog};
use crate::limits::EVENTS_MAX;

/// The number of examined entries after which a handover leaves further slots to the next one.
const EXAMINED_MAX: usize = 200_000;
/// The same for the bytes of its events.
const REPORTED_MAX: usize = EVENTS_MAX / 8;

/// The number of handovers for which the removal of expired keys is paused.
#[derive(Debug, Default)]
pub(crate) struct ExpiryPauses(Arc<AtomicUsize>);

/// A pause of the removal of expired keys, which lasts until this is dropped.
pub(crate) struct ExpiryPause {
    count: Arc<AtomicUsize>,
    /// No key that expires at or after this time has been removed.
    pub(crate) since: WallMillis,
}

impl ExpiryPauses {
    pub(crate) fn begin(&self, clock: &SharedClock) -> ExpiryPause {
        self.0.fetch_add(1, Ordering::SeqCst);
        ExpiryPause { count: Arc::clone(&self.0), since: clock.wall() }
    }

    /// Returns whether the removal is paused. Call this after reading the time of the sweep.
    pub(crate) fn is_paused(&self) -> bool {
        self.0.load(Ordering::SeqCst) > 0
    }
}

impl Drop for ExpiryPause {
    fn drop(&mut self) {
        self.count.fetch_sub(1, Ordering::SeqCst);
    }
}

/// The old primary's report of expiries in one handover.
#[derive(Default)]
pub(crate) struct FinalExpiries {
    /// The start of the next primary's pause. Its clock may be ahead.
    paused_at: WallMillis,
    examined: usize,
    reported: usize,
    events: EventHandover,
}

impl FinalExpiries {
    pub(crate) fn new(paused_at: WallMillis) -> Self {
        Self { paused_at, ..Self::default() }
    }

    /// Returns whether the handover must include no further slot.
    pub(crate) const fn is_full(&self) -> bool {
        self.examined >= EXAMINED_MAX || self.reported >= REPORTED_MAX
    }

    /// Reports the expired keys of a slot whose role has ended under the current lock.
    pub(crate) fn report(&mut self, log: &EventLog, shard: &Shard, slot: Slot, now: WallMillis) {
        let until = now.max(self.paused_at);
        let header = shard.header(slot);
        let mut live_keys = if log.are_wanted() { header.keys() } else { 0 };
        if live_keys > 0 && header.has_expiring() {
            shard.scan(slot, 0, usize::MAX, &mut |_, entry| {
                self.examined += 1;
                if let Some(at) = entry.expires_at().filter(|_| entry.is_expired(until)) {
                    log.note_expired(slot, entry.key(), at);
                    self.reported += entry.key().len() + EVENT_OVERHEAD;
                    live_keys = live_keys.saturating_sub(1);
                }
            });
        }
        self.events.slots.insert(slot, SlotEvents { reported_until: until, live_keys });
    }

    /// Returns what the next primary needs to continue the events.
    pub(crate) fn finish(self, log: &EventLog) -> EventHandover {
        EventHandover { has_readers: log.are_wanted(), ..self.events }
    }
}
