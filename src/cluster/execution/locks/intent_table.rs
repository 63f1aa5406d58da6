//! The intent table of a slot: its intents and commit records.
//!
//! The intent table is one entry of the slot, under a key that no client can name. Replication,
//! sync, repair and snapshots carry it with the other entries. It is never evicted, and a flush of
//! one database leaves it as it is at each copy: a replica that has missed a finish still needs
//! that intent. A flush of all databases stores it again at once, under a version above the floor.
//! Either flush cancels the intents' writes to the flushed database.
//!
//! Eviction and expiry also spare the keys that the intents write, which `types::intent_index`
//! lists. The slot's other keys stay evictable, so a busy hash tag cannot fill the node. A replica
//! refuses to read a key that has an intent.

use chickadee_base::log;
use chickadee_base::types::{BodyRef, Db, RecordRef, Slot, Version, WallMillis, intent_table_key};
use chickadee_peer::wire::replication::{Item, ReplicationOp};
use chickadee_peer::wire::transaction::{IntentRecord, Writes, WrittenKey, decode_intent_table};
use chickadee_store::{EntryRef, Shard};

use super::KeyLocks;
use crate::failover::roles::watermarks;
use crate::peers::link::write_batch::WriteBatch;

/// Returns the encoded intent table of a slot; `None` if it has no intents or commit records.
pub(crate) fn value(shard: &Shard, slot: Slot) -> Option<&[u8]> {
    let entry =
        shard.header(slot).has_intent_table().then(|| shard.find(slot, &intent_table_key(slot)));
    entry.flatten().and_then(EntryRef::value)
}

/// Returns the intents and commit records of an encoded intent table.
pub(crate) fn records(value: Option<&[u8]>) -> Vec<IntentRecord<'_>> {
    let Some(value) = value else { return Vec::new() };
    decode_intent_table(value).unwrap_or_else(|| {
        log::error!("an intent table is damaged: its transactions might end up partly applied");
        Vec::new()
    })
}

/// Returns whether a slot has writes that are not applied yet. The intent table of a busy home is
/// never empty, because it keeps a commit record until the next commit.
#[cold]
pub(crate) fn has_intents(shard: &Shard, slot: Slot) -> bool {
    records(value(shard, slot)).iter().any(|record| record.intent.is_some())
}

/// Gives a primary's intent table, even an empty one, a version of its term. Replicates nothing.
pub(crate) fn raise_version(shard: &mut Shard, slot: Slot, now: WallMillis) {
    let header = shard.header(slot);
    let term = header.copy.term();
    let newest = header.newest_clock().max(watermarks::highest(header));
    let clock = shard.clock_mut().tick(now, newest);
    let version = Version { term: term.counter, clock, origin: term.node };
    let intent_table = value(shard, slot).map(<[u8]>::to_vec);
    let body = intent_table.as_deref().map_or(BodyRef::Tombstone, BodyRef::String);
    shard.merge(
        slot,
        RecordRef {
            key: &intent_table_key(slot),
            version,
            expires_at: None,
            body,
            is_plain: false,
        },
    );
}

/// Returns the value that a transaction has read and modifies, if it is still stored.
pub(crate) fn base_value<'s>(
    shard: &'s Shard,
    slot: Slot,
    written: &WrittenKey<'_>,
) -> Option<EntryRef<'s>> {
    shard.find(slot, written.key.0).filter(|it| it.version() == written.base && !it.is_tombstone())
}

/// Calls `visit` with the name of each key that an intent of the slot writes.
pub(super) fn each_intent_key(shard: &Shard, slot: Slot, mut visit: impl FnMut(&[u8])) {
    for record in records(value(shard, slot)) {
        let keys = record.intent.and_then(|intent| Writes::decode(intent.0)).map(|it| it.keys);
        keys.iter().flatten().filter_map(|written| written.key.0.get(1..)).for_each(&mut visit);
    }
}

impl KeyLocks {
    /// Flushes a database of a slot, or all of them, up to `floor`, and returns the items to send
    /// to the replicas. The intent table survives. The slot's key locks are released, so that the
    /// transactions that hold them cannot write values that they read before the flush.
    pub(crate) fn flush_slot(
        &self,
        shard: &mut Shard,
        slot: Slot,
        db: Option<Db>,
        floor: Version,
    ) -> WriteBatch {
        let term = shard.header(slot).copy.term();
        let intent_table = value(shard, slot).map(<[u8]>::to_vec);
        shard.set_floor(slot, db, floor);
        let op = ReplicationOp::Floor { db, version: floor };
        let mut write_batch = WriteBatch::of(&Item { slot, term, op });
        if let Some(intent_table) = intent_table.filter(|_| !shard.header(slot).has_intent_table())
        {
            let clock = shard.clock_mut().tick(self.context.clock.wall(), floor.clock);
            let record = RecordRef {
                key: &intent_table_key(slot),
                version: Version { clock, ..floor },
                expires_at: None,
                body: BodyRef::String(&intent_table),
                is_plain: false,
            };
            shard.merge(slot, record);
            write_batch.put(&Item { slot, term, op: ReplicationOp::Record(record) });
        }
        if shard.header(slot).has_locks {
            self.with_locks(shard, slot, super::table::SlotLocks::release_all);
        }
        write_batch
    }
}
