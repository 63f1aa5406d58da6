//! Removes fields of hashes whose time is over, at the primary.
//!
//! It looks at the hashes that are due, and walks over all entries, a few in every second, to find
//! the others: those that came from another node, or for which there was no room.

use crate::cluster::primary::execute::Operation;
use crate::cluster::{Cache, Shared};
use crate::collections::HashRef;
use crate::command::DROP_ENDED;
use crate::peer::wire::message::Run;
use crate::peer::wire::raw::Args;
use crate::ring::slot_of;
use crate::store::{EntryRef, Store};
use crate::types::{BodyRef, Db, Kind, SLOTS, Slot, WallMillis};

/// Hashes that are looked at without a pause.
const AT_ONCE: usize = 64;
/// Fields that are looked at under one hold of a lock.
const STEP: usize = 500;
/// Milliseconds between two looks at a hash, and one more for so many of its fields.
const PAUSE: u64 = 1_000;
/// See [`PAUSE`].
const FIELDS_PER_MILLI: u64 = 10;
/// Entries and slots that the walk passes in a second.
const WALKED: [usize; 2] = [5_000, 2_000];

/// What a look at some fields found.
struct Looked {
    cursor: u64,
    count: usize,
    ended: Vec<Vec<u8>>,
    /// When the next one ends.
    next: Option<WallMillis>,
}

impl Cache {
    /// Removes fields that have ended from hashes of which this node is the primary. `walk` is
    /// where the walk over all entries goes on: a slot, and a hash in it.
    pub(in crate::cluster) async fn drop_ended_fields(&self, walk: &mut (u16, u64)) {
        let shared = &self.shared;
        let (slot, from) = *walk;
        *walk = shared.find_timed_hashes(slot, from);
        let now = shared.clock.wall();
        for _ in 0..AT_ONCE {
            let Some(key) = shared.ends.take(now) else { return };
            let (mut cursor, mut next, mut count) = (0, None, 0_usize);
            while let Some(looked) = look_at_fields(&shared.store, &key, cursor, now) {
                cursor = looked.cursor;
                count += looked.count;
                next = [next, looked.next].into_iter().flatten().min();
                if !looked.ended.is_empty() {
                    self.drop_fields(&key, &looked.ended);
                    // It may have been refused.
                    next = Some(now);
                }
                if cursor == 0 {
                    break;
                }
                tokio::task::yield_now().await;
            }
            if let Some(next) = next {
                let pause = PAUSE.saturating_add(count as u64 / FIELDS_PER_MILLI);
                shared.ends.note(&key, next.max(WallMillis(now.0.saturating_add(pause))));
            }
        }
    }

    fn drop_fields(&self, key: &[u8], ended: &[Vec<u8>]) {
        let Some((db, name)) = key.split_first() else { return };
        let fields = ended.iter().map(Vec::as_slice);
        let run = Run {
            command: DROP_ENDED.id.wire(),
            db: Db::new(*db).unwrap_or_default(),
            resp3: false,
            failover: false,
            term: 0,
            slot: slot_of(name),
            room: u64::MAX,
            args: Args::Own([&b"hdel"[..], name].into_iter().chain(fields).collect()),
        };
        let (now, mut out) = (self.shared.clock.wall(), Vec::new());
        let operation = Operation { row: &DROP_ENDED, run: &run, now, place: None };
        // Nobody waits for it.
        drop(self.execute_locally(operation, (&mut out).into()));
    }
}

impl Shared {
    /// Goes on with the walk over all entries, and notes hashes of which fields end. Gives where it
    /// has come to.
    fn find_timed_hashes(&self, mut slot: u16, mut from: u64) -> (u16, u64) {
        let ([mut entries, slots], now) = (WALKED, self.clock.wall());
        for _ in 0..slots {
            let Some(at) = Slot::new(slot).filter(|_| entries > 0) else { break };
            let (mut found, shard) = (Vec::new(), self.store.lock(at));
            let mut visit = |_, entry: EntryRef<'_>| {
                entries = entries.saturating_sub(1);
                if let BodyRef::Collection(Kind::Hash, blocks) = entry.body()
                    && HashRef::new(blocks, 0, now).is_timed()
                {
                    found.push(entry.key().to_vec());
                }
            };
            let is_primary = shard.header(at).copy.is_primary();
            let next = if is_primary { shard.scan(at, from, STEP, &mut visit) } else { None };
            drop(shard);
            for key in found {
                self.ends.note(&key, now);
            }
            (slot, from) = next.map_or(((slot + 1) % SLOTS, 0), |next| (slot, next));
        }
        (slot, from)
    }
}

/// Looks at some fields; `None` if there is no such hash, or this node is not its primary.
fn look_at_fields(store: &Store, key: &[u8], cursor: u64, now: WallMillis) -> Option<Looked> {
    let slot = slot_of(key.get(1..)?);
    let shard = store.lock(slot);
    let is_primary = shard.header(slot).copy.is_primary();
    let entry = shard.find(slot, key).filter(|entry| is_primary && entry.is_live(now))?;
    let BodyRef::Collection(Kind::Hash, blocks) = entry.body() else { return None };
    let hash = HashRef::new(blocks, store.hash_seed(), now);
    let scanned = hash.scan_times(cursor, STEP);
    let times = || scanned.items.iter().filter_map(|(name, ends_at)| Some((name, (*ends_at)?)));
    let ended = times().filter(|(_, at)| *at <= now).map(|(name, _)| name.to_vec());
    Some(Looked {
        cursor: scanned.cursor,
        count: scanned.items.len(),
        ended: ended.collect(),
        next: times().map(|(_, at)| at).filter(|at| *at > now).min(),
    })
}
