//! Removes expired hash fields at the primary.
//!
//! The sweep checks the hashes that are due according to `FieldExpiryIndex`, which orders hashes
//! with expiring fields by the time of their next check. It also scans all entries, up to a few
//! thousand per round, for hashes that the index lacks: those that came from another node, or did
//! not fit into the index. In this file, a *round* is one call of `remove_expired_fields`.
//!
//! A removal gives the hash a new version, which would win a merge and make a returning node copy
//! the hash. So while a copy is away, the sweep only sends the event. Clients see no expired field
//! either way.

use chickadee_base::ring::slot_of;
use chickadee_base::types::{BodyRef, Db, Event, Kind, SLOTS, Slot, WallMillis};
use chickadee_command::DROP_EXPIRED_FIELDS;
use chickadee_command::collections::HashRef;
use chickadee_peer::wire::message::SlotOperation;
use chickadee_peer::wire::operation::NO_CONTEXT;
use chickadee_peer::wire::raw::Args;
use chickadee_store::{EntryRef, Store};
use chickadee_system::runtime::clock::SharedClock;

use super::Maintenance;
use crate::events::observers::field_expiry::FieldExpiryIndex;
use crate::routing::call::operation::Operation;

/// The maximum number of hashes checked in one round.
const HASHES_PER_ROUND: usize = 8_192;
/// The number of fields after which a round checks no further hash.
const FIELDS_PER_ROUND: usize = 200_000;
/// The number of hashes that are checked without yielding.
const HASHES_PER_STEP: usize = 16;
/// The number of fields, or of entries in the background scan, visited per acquisition of a lock.
const STEP: usize = 500;
/// The minimum delay, in milliseconds, with which the sweep schedules a check of a hash. A write
/// may schedule an earlier check.
const PAUSE: u64 = 1_000;
/// `PAUSE` is lengthened by one millisecond for every `FIELDS_PER_MILLI` fields of the hash.
const FIELDS_PER_MILLI: u64 = 10;
/// The number of entries after which a round of the background scan ends.
const ENTRIES_PER_ROUND: usize = 5_000;
/// The maximum number of slot visits in a round of the background scan.
const SLOTS_PER_ROUND: usize = 2_000;

/// The divisor of the memory limit that gives the free memory below which no removal is postponed.
const FREE_SHARE: u64 = 16;

/// The result of scanning some fields of a hash.
struct FieldScan {
    cursor: u64,
    count: usize,
    expired: Vec<Vec<u8>>,
    /// The latest expiry among those.
    latest: Option<WallMillis>,
    /// The earliest future expiry among these fields.
    next: Option<WallMillis>,
}

impl Maintenance {
    /// Removes expired fields from hashes whose primary is this node. `walk` is the position of the
    /// background scan: a slot, and the hash code of the key at which to resume in that slot.
    pub(super) async fn remove_expired_fields(&self, walk: &mut (u16, u64)) {
        let (slot, from) = *walk;
        *walk = self.observers.ends.find_timed_hashes(
            &self.context.store,
            &self.context.clock,
            slot,
            from,
        );
        let now = self.context.clock.wall();
        let mut fields = 0;
        for checked in 0..HASHES_PER_ROUND {
            if checked % HASHES_PER_STEP == HASHES_PER_STEP - 1 {
                tokio::task::yield_now().await;
                // If a reader of keyspace events is far behind, leave the remaining hashes to a
                // later round.
                if self.observers.events.are_wanted()
                    && !self.observers.events.has_capacity(self.context.clock.now())
                {
                    return;
                }
            }
            // A field lives through the millisecond of its expiry.
            let past = WallMillis(now.0.saturating_sub(1));
            let Some((due, key)) = self.observers.ends.pop_due(past) else { return };
            fields += self.check_hash(&key, due, now).await;
            if fields >= FIELDS_PER_ROUND {
                return;
            }
        }
    }

    /// Removes or reports the expired fields of a hash, and returns the number of all its fields.
    async fn check_hash(&self, key: &[u8], due: WallMillis, now: WallMillis) -> usize {
        let postpones = self.postpones_removal(key);
        let mut cursor = 0;
        let mut next = None;
        let mut latest = None;
        let mut count = 0_usize;
        while let Some(scan) = scan_fields(&self.context.store, key, cursor, now) {
            cursor = scan.cursor;
            count += scan.count;
            next = [next, scan.next].into_iter().flatten().min();
            latest = latest.max(scan.latest);
            if !scan.expired.is_empty() && !postpones {
                self.drop_fields(key, &scan.expired);
            }
            if cursor == 0 {
                break;
            }
            tokio::task::yield_now().await;
        }
        // The previous check has reported the fields that had expired by then.
        let is_unreported = latest.is_some_and(|at| after_pause(at, count) >= due);
        if postpones && is_unreported && self.observers.events.are_wanted() {
            self.observers.events.note(Event::HExpired, key);
        }
        // Expired fields need another check, because their removal may have been refused.
        if let Some(next) = latest.or(next) {
            self.observers.ends.schedule(key, next.max(after_pause(now, count)));
        }
        count
    }

    /// Returns whether the expired fields of a hash stay for now. They never stay at the price of
    /// refused writes.
    fn postpones_removal(&self, key: &[u8]) -> bool {
        let store = &self.context.store;
        let slot = slot_of(key.get(1..).unwrap_or_default());
        (store.evicts_without_expiry() || store.has_free(store.limit() / FREE_SHARE))
            && self.context.view.load().has_absent_copy(slot)
    }

    fn drop_fields(&self, key: &[u8], ended: &[Vec<u8>]) {
        let Some((db, name)) = key.split_first() else { return };
        let fields = ended.iter().map(Vec::as_slice);
        let slot_op = SlotOperation {
            command: DROP_EXPIRED_FIELDS.id.wire(),
            db: Db::from_number(*db).unwrap_or_default(),
            resp3: false,
            failover: false,
            term: 0,
            slot: slot_of(name),
            reply_limit: u64::MAX,
            args: Args::Own([&b"hdel"[..], name].into_iter().chain(fields).collect()),
        };
        let now = self.context.clock.wall();
        let mut out = Vec::new();
        let operation = Operation {
            spec: &DROP_EXPIRED_FIELDS,
            slot_op: &slot_op,
            context: &NO_CONTEXT,
            now,
            place: None,
        };
        // The sweep does not wait for the replicas to acknowledge the removal.
        drop(self.executor.execute_locally(operation, (&mut out).into()));
    }
}

impl FieldExpiryIndex {
    /// Continues the background scan, and indexes hashes with expiring fields. Returns the next
    /// position.
    fn find_timed_hashes(
        &self,
        store: &Store,
        clock: &SharedClock,
        mut slot: u16,
        mut from: u64,
    ) -> (u16, u64) {
        let mut entries = ENTRIES_PER_ROUND;
        let now = clock.wall();
        for _ in 0..SLOTS_PER_ROUND {
            let Some(at) = Slot::new(slot).filter(|_| entries > 0) else { break };
            let mut found = Vec::new();
            let shard = store.lock(at);
            let mut visit = |_, entry: EntryRef<'_>| {
                entries = entries.saturating_sub(1);
                let BodyRef::Collection(Kind::Hash, blocks) = entry.body() else { return };
                let hash = HashRef::new(blocks, 0, now);
                if hash.is_timed() {
                    found.push((entry.key().to_vec(), hash.stored_len()));
                }
            };
            let is_primary = shard.header(at).copy.is_primary();
            let next = if is_primary { shard.scan(at, from, STEP, &mut visit) } else { None };
            drop(shard);
            for (key, fields) in found {
                self.schedule(&key, after_pause(now, fields));
            }
            (slot, from) = next.map_or(((slot + 1) % SLOTS, 0), |next| (slot, next));
        }
        (slot, from)
    }
}

/// Returns the earliest time for the next check of a hash. A check visits all of its `fields`, so
/// large hashes are checked less often.
fn after_pause(now: WallMillis, fields: usize) -> WallMillis {
    WallMillis(now.0.saturating_add(PAUSE + fields as u64 / FIELDS_PER_MILLI))
}

/// Scans some fields. Returns `None` if there is no such hash, or this node is not its primary.
fn scan_fields(store: &Store, key: &[u8], cursor: u64, now: WallMillis) -> Option<FieldScan> {
    let slot = slot_of(key.get(1..)?);
    let shard = store.lock(slot);
    let is_primary = shard.header(slot).copy.is_primary();
    let entry = shard.find(slot, key).filter(|entry| is_primary && entry.is_live(now))?;
    let BodyRef::Collection(Kind::Hash, blocks) = entry.body() else { return None };
    let hash = HashRef::new(blocks, store.hash_seed(), now);
    let scanned = hash.scan_times(cursor, STEP);
    let times = || scanned.items.iter().filter_map(|(name, ends_at)| Some((name, (*ends_at)?)));
    let ended = times().filter(|(_, at)| *at < now).map(|(name, _)| name.to_vec());
    Some(FieldScan {
        cursor: scanned.cursor,
        count: scanned.items.len(),
        expired: ended.collect(),
        latest: times().map(|(_, at)| at).filter(|at| *at < now).max(),
        next: times().map(|(_, at)| at).filter(|at| *at >= now).min(),
    })
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::{BlocksRef, OwnBlocks, Phase, RecordRef, Version};
    use chickadee_command::collections::HashMut;
    use chickadee_store::SlotCopy;

    use super::*;
    use crate::tests::{node, table};

    #[tokio::test(start_paused = true)]
    async fn the_background_scan_keeps_the_pause_of_a_large_hash() {
        let state = node(table(&[(0, Phase::Active)]));
        let now = state.context.clock.wall();
        let mut blocks = OwnBlocks::default();
        let mut hash = HashMut::new(&mut blocks, state.context.store.hash_seed(), now);
        for field in 0..5_000_u32 {
            hash.put(&field.to_be_bytes(), b"");
        }
        hash.set_end(&[0; 4], Some(WallMillis(now.0 + 3_600_000)));
        let body = BodyRef::Collection(Kind::Hash, BlocksRef::Kept(&blocks));
        let version = Version { term: 1, clock: 1, origin: 1 };
        let slot = slot_of(b"h");
        let mut shard = state.context.store.lock(slot);
        shard.header_mut(slot).copy = SlotCopy::PRIMARY;
        shard.merge(
            slot,
            RecordRef { key: b"\0h", version, expires_at: None, body, is_plain: false },
        );
        drop(shard);

        state.observers.ends.find_timed_hashes(
            &state.context.store,
            &state.context.clock,
            slot.get(),
            0,
        );

        assert_eq!(state.observers.ends.pop_due(WallMillis(now.0 + 1_499)), None);
        assert_eq!(
            state.observers.ends.pop_due(WallMillis(now.0 + 1_500)).map(|(_, key)| key).as_deref(),
            Some(&b"\0h"[..])
        );
    }
}
