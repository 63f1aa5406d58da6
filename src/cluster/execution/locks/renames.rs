//! Keeps the values that intents rename.
//!
//! For a value above 4 KiB, the intent of a `MOVE`, or of a `RENAME` within a slot, only names the
//! old key, its *source*. At the primary, commands and flushes wait for the intent, as `FLUSHDB`
//! does for a `MOVE` out of its database. But a copy that has missed the finish may get a later
//! write of the source. Just before that, the copy *inlines* the renames: it puts their values into
//! the intent.

use std::collections::{BTreeMap, BTreeSet};

use chickadee_base::types::{
    BodyRef, Db, Kind, PartRef, RecordRef, Slot, Version, WallMillis, intent_index,
    intent_table_key, put_block,
};
use chickadee_peer::wire::raw::Raw;
use chickadee_peer::wire::replication::ReplicationOp;
use chickadee_peer::wire::transaction::{Change, Effect, Writes, WrittenKey, encode_intent_table};
use chickadee_store::{EntryRef, Shard};

use super::intent_table;

/// Effects without a rename that give the same values as those of an intent.
pub(crate) struct InlinedEffects {
    pub(crate) encoded: Vec<u8>,
    /// The positions of the keys whose source is gone, unless they were flushed too.
    pub(crate) lost: Vec<usize>,
}

/// The steps that build the final value of a key.
#[derive(Default)]
struct Derivation<'a> {
    /// The key with whose stored value they begin.
    origin: Option<WrittenKey<'a>>,
    effects: Vec<Effect<'a>>,
    /// The command of the last rename. It names the keyspace events of the steps before it.
    command: u16,
    /// The number of effects before that rename.
    renamed_at: usize,
}

/// Iterates over the old and the new stored key of each rename.
fn renames<'a>(writes: &Writes<'a>) -> impl Iterator<Item = [&'a [u8]; 2]> {
    writes.effects().filter_map(|Effect { key, change, .. }| {
        let Change::Rename { from } = change else { return None };
        Some([from.0, writes.keys.get(key as usize)?.key.0])
    })
}

/// Passes the changes that store a copy of a value to `put`.
fn copy_value(entry: EntryRef<'_>, now: WallMillis, mut put: impl FnMut(Change<'_>)) {
    let expires_at = entry.expires_at();
    match entry.body() {
        BodyRef::Tombstone => put(Change::Remove),
        BodyRef::String(value) => put(Change::Set { value: Raw(value), expires_at }),
        BodyRef::Collection(kind, own) => {
            let mut blocks = Vec::new();
            own.iter().for_each(|block| put_block(&mut blocks, block));
            put(Change::Put { kind: kind.number(), blocks: Raw(&blocks), expires_at });
            if kind == Kind::Hash {
                put(Change::FieldExpiry(now));
            }
        }
    }
}

/// Replaces the renames of an intent by copies. A value is copied once, however often it is
/// renamed. Returns `None` if there is no rename.
pub(crate) fn inline(shard: &Shard, slot: Slot, writes: &Writes<'_>) -> Option<InlinedEffects> {
    let mut values: BTreeMap<_, _> =
        renames(writes).flatten().map(|key| (key, Derivation::default())).collect();
    if values.is_empty() {
        return None;
    }
    for written in writes.keys.iter().filter(|written| written.needs_base) {
        values.entry(written.key.0).and_modify(|value| value.origin = Some(*written));
    }
    let mut others = Vec::new();
    for effect @ Effect { key, command, change } in writes.effects() {
        let start = match change {
            Change::Rename { from } => values.get_mut(from.0).map(std::mem::take),
            Change::Set { .. } | Change::Put { .. } | Change::Remove => Some(Derivation::default()),
            _ => None,
        };
        let value = writes.keys.get(key as usize).and_then(|it| values.get_mut(it.key.0));
        let Some(value) = value.filter(|_| !matches!(change, Change::Writer(_))) else {
            effect.put(&mut others);
            continue;
        };
        if let Some(start) = start {
            *value = Derivation { command, renamed_at: start.effects.len(), ..start };
        }
        if !matches!(change, Change::Rename { .. }) {
            value.effects.push(effect);
        }
    }
    let mut encoded = Vec::new();
    let mut lost = Vec::new();
    for (key, written) in (0..).zip(&writes.keys) {
        let Some(Derivation { origin, effects, command, renamed_at }) =
            values.remove(written.key.0)
        else {
            continue;
        };
        let mut put = |change: Change<'_>| Effect { key, command, change }.put(&mut encoded);
        if let Some(origin) = origin {
            let Some(entry) = intent_table::base_value(shard, slot, &origin) else {
                let db =
                    written.key.0.first().copied().and_then(Db::from_number).unwrap_or_default();
                lost.extend((written.base > shard.header(slot).floor(db)).then_some(key as usize));
                continue;
            };
            copy_value(entry, writes.now, &mut put);
        }
        for (position, effect) in effects.into_iter().enumerate() {
            let command = if position < renamed_at { command } else { effect.command };
            Effect { key, command, ..effect }.put(&mut encoded);
        }
    }
    // The other effects come last, so that their writers' tags do not apply to the copies.
    encoded.append(&mut others);
    Some(InlinedEffects { encoded, lost })
}

fn leaves(db: Db, [old, new]: [&[u8]; 2]) -> bool {
    old.first() == Some(&db.get()) && new.first() != old.first()
}

/// Returns whether an intent moves a value out of a database. A flush has to wait for it.
pub(crate) fn has_move_from(shard: &Shard, slot: Slot, db: Db) -> bool {
    let records = intent_table::records(intent_table::value(shard, slot));
    let mut intents = records.iter().filter_map(|record| Writes::decode(record.intent?.0));
    intents.any(|writes| renames(&writes).any(|keys| leaves(db, keys)))
}

/// Inlines the renames of each intent whose source one of `ops` is about to replace. Reads the
/// intents at most once, because a write batch may write as many keys as they have.
#[cold]
pub(crate) fn preserve_sources<'a>(
    shard: &mut Shard,
    slot: Slot,
    ops: impl IntoIterator<Item = ReplicationOp<'a>>,
) {
    let Some(intent_table) = intent_table::value(shard, slot) else { return };
    let mut replaced = BTreeSet::new();
    let mut flushed = BTreeSet::new();
    for op in ops {
        let (key, version) = match op {
            ReplicationOp::Record(record) | ReplicationOp::Part(PartRef { record, .. }) => {
                (record.key, record.version)
            }
            ReplicationOp::Changed(change) => (change.key, change.version),
            ReplicationOp::Renamed(rename) => (rename.key, rename.version),
            ReplicationOp::Evicted { key, .. } => (key, Version::MAX),
            ReplicationOp::Floor { db, version } => {
                flushed.extend(db.filter(|db| version > shard.header(slot).floor(*db)));
                continue;
            }
            _ => continue,
        };
        if intent_index::contains(intent_table, key)
            && shard.find(slot, key).is_some_and(|entry| entry.version() < version)
        {
            replaced.insert(key);
        }
    }
    if !replaced.is_empty() || !flushed.is_empty() {
        inline_where(shard, slot, &|keys @ [old, _]| {
            replaced.contains(old) || flushed.iter().any(|db| leaves(*db, keys))
        });
    }
}

/// Inlines the intents with a rename that `is_at_risk` selects. The intent table keeps its version,
/// so that the primary's next one replaces it.
fn inline_where(shard: &mut Shard, slot: Slot, is_at_risk: &dyn Fn([&[u8]; 2]) -> bool) {
    let rewrite = |intent: Raw<'_>| {
        let writes = Writes::decode(intent.0).filter(|it| renames(it).any(is_at_risk))?;
        let effects = inline(shard, slot, &writes).filter(|it| it.lost.is_empty())?;
        Some(Writes { effects: Raw(&effects.encoded), ..writes }.encode())
    };
    let mut records = intent_table::records(intent_table::value(shard, slot));
    let intents: Vec<_> = records.iter().map(|record| rewrite(record.intent?)).collect();
    let key = &intent_table_key(slot);
    let stored = intents.iter().any(Option::is_some).then(|| shard.find(slot, key)).flatten();
    let Some(version) = stored.map(EntryRef::version) else { return };
    for (record, intent) in records.iter_mut().zip(&intents) {
        record.intent = intent.as_deref().map(Raw).or(record.intent);
    }
    let body = BodyRef::String(&encode_intent_table(&records));
    shard.remove(slot, key, version);
    shard.merge(slot, RecordRef { key, version, expires_at: None, body, is_plain: false });
}
