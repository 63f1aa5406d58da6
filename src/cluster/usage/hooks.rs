//! The calls with which the data path reports operations and evictions. Each runs under the lock of
//! the key's store shard, and usually returns after a few comparisons. An access is recorded if it
//! is sampled, or if its key is *tracked*: in the subset of keys with which the hit ratio at other
//! memory sizes is simulated.

use chickadee_base::limits::READ_AHEAD_MAX;
use chickadee_base::types::key::is_loader_key;
use chickadee_base::types::{Db, Draws, Key, Slot, WallMillis};
use chickadee_command::table::parse;
use chickadee_command::{CommandSpec, Flags, Property, transaction};
use chickadee_peer::wire::reads::{ReadSample, ReportedRead};
use chickadee_store::{Access, EntryRef, KeyPlace, RemovedEntry, Shard};
use chickadee_usage::{Outcome, Sample, StoredValue, fingerprint};

use super::Usage;
use crate::events::observers::field_expiry::is_visible;
use crate::routing::call::args_len;
use crate::routing::call::operation::Operation;

/// The number of keys of one operation that are sampled at most. Their weights are raised to
/// account for the other keys.
const KEYS_SAMPLED_MAX: usize = 8;

/// An access to one key.
#[derive(Clone, Copy)]
struct KeyAccess<'a> {
    slot: Slot,
    db: Db,
    name: &'a [u8],
    is_read: bool,
    now: WallMillis,
    /// The number of accesses that its sample stands for; `None` if it is not sampled.
    weight: Option<u32>,
    /// Its share of the bytes of the request and the reply. If `None`, the size of the stored value
    /// is used.
    bytes: Option<usize>,
}

fn saturating_u32(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

fn stored_value(entry: EntryRef<'_>) -> StoredValue {
    StoredValue { bytes: saturating_u32(entry.charged()), expires_at: entry.expires_at() }
}

impl Usage {
    /// Reports an operation that has run, and whose reply has `reply_len` bytes.
    #[inline]
    pub(crate) fn observe_operation(
        &self,
        shard: &mut Shard,
        operation: Operation<'_, '_>,
        reply_len: usize,
    ) {
        let Operation { spec, slot_op, now, place, .. } = operation;
        let draw = shard.draw();
        let is_only_key = |place: &&KeyPlace| {
            spec.keys.first == 1 && spec.keys.last == 1
                || slot_op.args.len() == 1 + usize::from(spec.keys.step)
                    && slot_op.args.get(1).is_some_and(|name| place.is_of(slot_op.db, name))
        };
        let may_be_tracked =
            place.filter(is_only_key).is_none_or(|it| self.recorder.tracks(fingerprint(it.hash())));
        if may_be_tracked || self.recorder.operation_sampler().admits(draw, now) {
            self.observe_keys(shard, &operation, reply_len, draw);
        }
    }

    #[inline(never)]
    fn observe_keys(
        &self,
        shard: &Shard,
        operation: &Operation<'_, '_>,
        reply_len: usize,
        draw: u64,
    ) {
        let Operation { spec, slot_op, now, .. } = *operation;
        let weight = self.recorder.operation_sampler().offer(draw, now);
        let mut bytes = weight.map_or(0, |_| args_len(&slot_op.args) + reply_len);
        let observe = |spec: &CommandSpec, db, name: &[u8], weight, bytes| {
            let is_read = spec.flags.has(Flags::READONLY) || spec.id.has(Property::SampledAsRead);
            let access = KeyAccess { slot: slot_op.slot, db, name, is_read, now, weight, bytes };
            self.observe_access(shard, access);
        };
        let is_sampled = |spec: &CommandSpec| !spec.id.has(Property::Introspection);
        if let Some(name) = parse::only_key(spec, &slot_op.args).filter(|_| is_sampled(spec)) {
            return observe(spec, slot_op.db, name, weight, Some(bytes));
        }
        let keys = || {
            let steps = transaction::steps(spec, slot_op.db, &slot_op.args);
            let steps = steps.filter(|step| is_sampled(step.spec));
            steps.flat_map(|step| parse::keys(step.spec, step.args).map(move |name| (step, name)))
        };
        let mut stride = 1;
        if weight.is_some() {
            let count = keys().count().max(1);
            stride = count.div_ceil(KEYS_SAMPLED_MAX);
            bytes /= count;
        }
        let first = (Draws::new(draw).draw() >> 48) as usize % stride;
        let weight = weight.map(|weight| weight.saturating_mul(saturating_u32(stride)));
        for (position, (step, name)) in keys().enumerate() {
            let weight = weight.filter(|_| position % stride == first);
            observe(step.spec, step.db, name, weight, Some(bytes));
        }
    }

    /// Reports that a script or a transaction over several slots loads a key. It counts as a read
    /// if the value is needed.
    pub(crate) fn observe_load(
        &self,
        shard: &mut Shard,
        slot: Slot,
        key: &Key,
        is_read: bool,
        now: WallMillis,
    ) {
        if is_read && self.use_times.are_recorded() {
            self.use_times.note(shard.key_hash(key.stored()), now);
        }
        let weight = self.recorder.operation_sampler().offer(shard.draw(), now);
        let access =
            KeyAccess { slot, db: key.db(), name: key.name(), is_read, now, weight, bytes: None };
        self.observe_access(shard, access);
    }

    fn observe_access(&self, shard: &Shard, access: KeyAccess<'_>) {
        let KeyAccess { slot, db, name, is_read, now, weight, bytes } = access;
        let place = shard.place(slot, db, name);
        let fingerprint = fingerprint(place.hash());
        let is_tracked = self.recorder.tracks(fingerprint);
        if weight.is_none() && !is_tracked || is_loader_key(name) {
            return;
        }
        let entry = shard.look(&place).filter(|entry| is_visible(*entry, now));
        let outcome = match entry {
            _ if !is_read => Outcome::Written,
            Some(_) => Outcome::Hit,
            None => Outcome::Miss,
        };
        let value = entry.map(stored_value);
        let bytes = bytes.map_or_else(|| value.map_or(0, |it| it.bytes), saturating_u32);
        let sample =
            Sample { at: now, db, slot, fingerprint, outcome, weight: weight.unwrap_or(0), bytes };
        if weight.is_some() {
            self.recorder.record(sample, name);
        }
        if is_tracked {
            self.recorder.simulate(&sample, value, shard.primary_capacity());
        }
    }

    /// Returns the weight of a read at this replica, if it is sampled.
    #[inline]
    pub(crate) fn sample_weight(&self, shard: &mut Shard, now: WallMillis) -> Option<u32> {
        self.recorder.operation_sampler().offer(shard.draw(), now)
    }

    /// Counts the reads of a replica as if this primary had served them. Takes the shard locks.
    pub(crate) fn observe_reported(&self, reads: &[ReportedRead]) {
        let now = self.context.clock.wall();
        for chunk in reads.chunks(READ_AHEAD_MAX) {
            self.context.store.warm(chunk.iter().map(|it| (it.slot, it.hash)), Access::Read);
            for read in chunk {
                self.observe_replica_read(read, now);
            }
        }
    }

    fn observe_replica_read(&self, read: &ReportedRead, at: WallMillis) {
        let ReportedRead { slot, hash, is_use, .. } = *read;
        let fingerprint = fingerprint(hash);
        let hit = Sample {
            at,
            db: Db::default(),
            slot,
            fingerprint,
            outcome: Outcome::Hit,
            weight: 0,
            bytes: 0,
        };
        if let Some(&ReadSample { db, ref name, is_hit, weight, bytes }) = read.sample.as_deref() {
            let outcome = if is_hit { Outcome::Hit } else { Outcome::Miss };
            self.recorder.record(Sample { db, outcome, weight, bytes, ..hit }, name);
        }
        if is_use {
            self.use_times.note(hash, at);
        }
        let mut shard = self.context.store.lock(slot);
        if !is_use {
            shard.note_miss(hash);
        } else if let Some(entry) = shard.count_use(slot, hash)
            && self.recorder.tracks(fingerprint)
        {
            self.recorder.simulate(&hit, Some(stored_value(entry)), shard.primary_capacity());
        }
    }

    /// Reports an entry of a primary slot that is being evicted.
    pub(crate) fn observe_eviction(&self, gone: &RemovedEntry<'_>, now: WallMillis) {
        let hash = self.context.store.key_hash(gone.key);
        // Mix in the version, so that a key that is evicted repeatedly is neither always sampled
        // nor always skipped.
        let draw = Draws::new(hash ^ gone.version.clock).draw();
        if let Some(weight) = self.recorder.eviction_sampler().offer(draw, now)
            && let Some((db, name)) = gone.key.split_first()
            && let Some(db) = Db::from_number(*db)
        {
            let sample = Sample {
                at: now,
                db,
                slot: gone.slot,
                fingerprint: fingerprint(hash),
                outcome: Outcome::Evicted,
                weight,
                bytes: 0,
            };
            self.recorder.record(sample, name);
        }
    }

    /// Returns a measure of the recent operations on a key, for `OBJECT FREQ`.
    pub(crate) fn frequency(&self, place: &KeyPlace, now: WallMillis) -> u8 {
        self.recorder.frequency(fingerprint(place.hash()), now)
    }
}
