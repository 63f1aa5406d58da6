//! The *flush log*: the floors of the flushes since this node's snapshot, which it stores beside
//! that file. So a flush survives a power cut, and the other databases keep their snapshot.
//!
//! The log covers all slots of the cluster. A snapshot may have slots that have moved away since,
//! and the newest snapshot of a slot may be on a node that was down during the flush. So a floor is
//! used twice: a node skips the flushed records when it loads its file, and a node that promotes a
//! restored copy first applies the floors of all members.
//!
//! A floor applies only to a copy that may predate it. A later copy has seen the flush, or its slot
//! has started again with lower terms, which the floor would wrongly beat.
//!
//! # Decision: a flush writes no snapshot
//!
//! The log takes about 300 KiB for each flushed database, whatever the size of the others, and a
//! snapshot that is being written needs no care. The price: a second file, and a round trip.
//!
//! *Rejected:* a new snapshot, as in Redis, which takes minutes after the flush of a small
//! database, and does not reach an absent node.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use chickadee_base::hlc;
use chickadee_base::types::{Db, Slot, SlotSet, Version};
use chickadee_peer::wire::message::{FlushLogged, SlotFloor};
use chickadee_store::Store;
use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::tasks::lock;
use tokio::sync::watch;

use crate::limits::WRITE_ARRIVAL_MAX;

#[derive(Debug, Default)]
struct Floors {
    by_slot: BTreeMap<(Slot, Option<Db>), Version>,
    /// The clock before which this node's snapshot has every flush.
    saved_until: u64,
}

/// The state of the log's file.
#[derive(Debug, Default)]
struct FileState {
    /// The number of changes of the log.
    revision: u64,
    /// The last revision that was written, or that could not be.
    attempted: u64,
    /// The reason why it could not be.
    failure: Option<String>,
}

/// The floors of the flushes since this node's snapshot. Its locks may be taken under that of a
/// shard.
#[derive(Debug, Default)]
pub struct FlushLog {
    floors: Mutex<Floors>,
    file: watch::Sender<FileState>,
    is_needed: AtomicBool,
}

/// Returns the clock up to which all writes have reached their copies when the clock reads `now`.
pub(crate) fn arrived_by(now: u64) -> u64 {
    let millis = u64::try_from(WRITE_ARRIVAL_MAX.as_millis()).unwrap_or(u64::MAX);
    now.saturating_sub(hlc::reading_at(hlc::wall_of(0).saturating_add(millis)))
}

/// Returns whether a flush may have followed a copy that has all writes up to `as_of`.
pub(crate) const fn may_follow(floor: Version, as_of: u64) -> bool {
    floor.clock >= as_of
}

/// Returns the floors in the in-sync copies of `slots`: those of all databases, and those of the
/// selected single ones.
pub(crate) fn floors_in(
    store: &Store,
    slots: &SlotSet,
    is_selected: impl Fn(Db) -> bool,
) -> Vec<SlotFloor> {
    let mut floors = Vec::new();
    store.each_header(|slot, header| {
        if slots.contains(slot) && header.copy.is_in_sync() {
            let own = header.floors().filter(|(db, _)| db.is_none_or(&is_selected));
            floors.extend(own.map(|(db, version)| SlotFloor { slot, db, version }));
        }
    });
    floors
}

impl FlushLog {
    /// Sets whether this node has or will write a snapshot that a crash would leave in place.
    pub fn set_needed(&self, is_needed: bool) {
        self.is_needed.store(is_needed, Ordering::Relaxed);
    }

    pub(crate) fn is_needed(&self) -> bool {
        self.is_needed.load(Ordering::Relaxed)
    }

    /// Enters the contents of the file.
    pub fn restore(&self, floors: &[SlotFloor]) {
        lock(&self.floors).by_slot =
            floors.iter().map(|it| ((it.slot, it.db), it.version)).collect();
    }

    /// Adds the floors that the log and the snapshot lack.
    pub(crate) fn add(&self, floors: &[SlotFloor]) {
        let mut own = lock(&self.floors);
        let saved_until = own.saved_until;
        let mut has_changed = false;
        for floor in floors.iter().filter(|it| may_follow(it.version, saved_until)) {
            let known = own.by_slot.entry((floor.slot, floor.db)).or_default();
            // Terms start again with an empty slot, so the clock tells which flush was the last.
            if floor.version.clock > known.clock {
                *known = floor.version;
                has_changed = true;
            }
        }
        drop(own);
        self.request_write_if(has_changed);
    }

    /// Drops the floors that the snapshot with this clock has.
    pub fn note_snapshot(&self, clock: u64) {
        let saved_until = arrived_by(clock);
        let mut own = lock(&self.floors);
        let before = own.by_slot.len();
        own.saved_until = saved_until;
        own.by_slot.retain(|_, floor| may_follow(*floor, saved_until));
        let has_changed = own.by_slot.len() < before;
        drop(own);
        self.request_write_if(has_changed);
    }

    /// Drops all floors, which are those of an abandoned cluster.
    pub(crate) fn clear(&self) {
        let dropped = std::mem::take(&mut lock(&self.floors).by_slot);
        self.request_write_if(!dropped.is_empty());
    }

    /// Requests a write after a change, or after a write that has failed.
    fn request_write_if(&self, has_changed: bool) {
        self.file.send_if_modified(|file| {
            let is_due = has_changed || file.failure.is_some() && file.attempted == file.revision;
            file.revision += u64::from(is_due);
            is_due
        });
    }

    /// Returns the floors of `slots`.
    pub fn floors_of(&self, slots: &SlotSet) -> Vec<SlotFloor> {
        let own = lock(&self.floors);
        let selected = own.by_slot.iter().filter(|((slot, _), _)| slots.contains(*slot));
        selected.map(|(&(slot, db), &version)| SlotFloor { slot, db, version }).collect()
    }

    /// Returns the floors that a copy of `slot` lacks if it has all writes up to `as_of`.
    pub(crate) fn floors_after(&self, slot: Slot, as_of: u64) -> Vec<(Option<Db>, Version)> {
        let own = lock(&self.floors);
        let of_slot = own.by_slot.range((slot, None)..).take_while(|(key, _)| key.0 == slot);
        let later = of_slot.filter(|(_, floor)| may_follow(**floor, as_of));
        later.map(|(key, floor)| (key.1, *floor)).collect()
    }

    /// Waits until the log must be written, and returns its revision.
    pub async fn next_write(&self) -> u64 {
        let mut file = self.file.subscribe();
        file.wait_for(|it| it.revision > it.attempted).await.map_or(0, |it| it.revision)
    }

    /// Records the result of writing `revision`.
    pub fn finish_write(&self, revision: u64, result: Result<(), String>) {
        self.file.send_modify(|file| {
            file.attempted = revision;
            file.failure = result.err();
        });
    }

    /// Waits up to `timeout` until the current log is on disk.
    pub(crate) async fn written(&self, timeout: Duration) -> FlushLogged {
        let mut file = self.file.subscribe();
        let revision = file.borrow().revision;
        within(timeout, async { file.wait_for(|it| it.attempted >= revision).await.is_ok() }).await;
        match &*file.borrow() {
            it if it.attempted < revision => FlushLogged::Pending,
            it => it.failure.clone().map_or(FlushLogged::Written, FlushLogged::Failed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn floor(clock: u64) -> SlotFloor {
        SlotFloor { slot: Slot::LAST, db: None, version: Version { term: 1, clock, origin: 0 } }
    }

    #[tokio::test(start_paused = true)]
    async fn a_flush_is_logged_only_by_a_write_that_begins_after_it() {
        let log = FlushLog::default();
        let written = || log.written(Duration::from_secs(1));
        log.add(&[floor(1)]);
        let running = log.next_write().await;
        log.add(&[floor(2)]);
        log.finish_write(running, Ok(()));
        assert_eq!(written().await, FlushLogged::Pending);
        log.finish_write(log.next_write().await, Err("full".to_owned()));
        assert_eq!(written().await, FlushLogged::Failed("full".to_owned()));
        log.add(&[floor(2)]);
        log.finish_write(log.next_write().await, Ok(()));
        log.add(&[floor(2), floor(1)]);
        assert_eq!(written().await, FlushLogged::Written, "known floors need no write");
    }

    #[test]
    fn a_floor_applies_only_to_older_copies_and_ends_with_a_later_snapshot() {
        let log = FlushLog::default();
        log.add(&[floor(100)]);
        assert_eq!(log.floors_after(Slot::LAST, 100), [(None, floor(100).version)]);
        assert_eq!(log.floors_after(Slot::LAST, 101), []);
        log.note_snapshot(101);
        assert_eq!(log.floors_of(&SlotSet::full()), [floor(100)], "it may have been in flight");
        let arrival_max = u64::MAX - arrived_by(u64::MAX);
        log.note_snapshot(101 + arrival_max);
        log.add(&[floor(100)]);
        assert_eq!(log.floors_of(&SlotSet::full()), []);
    }
}
