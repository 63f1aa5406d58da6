//! Commands on whole values of any type: `RENAME`, `MOVE`, `COPY`, `DUMP` and `RESTORE`.
//!
//! A dump holds the items of a value, not its blocks, because the block layout depends on the
//! cluster. Its format, with sizes in bytes:
//!
//! ```text
//! version (1) │ type (1) │ items, each after its length (4) │ hash of the rest (8)
//! ```

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use xxhash_rust::xxh3::xxh3_64;

use crate::collections::{
    HashMut, HashRef, ListMut, ListRef, SetMut, SetRef, SortedMut, SortedRef,
};
use crate::command::call::{Call, CommandResult};
use crate::command::error::CommandError;
use crate::command::keyspace::{Keyspace, Value};
use crate::command::memory_keyspace::OwnedEntry;
use crate::command::number::parse_integer;
use crate::command::table::Id;
use crate::types::{BlocksMut, BlocksRef, Db, Kind, OwnBlocks, WallMillis, put_block};

const NO_SUCH_KEY: CommandError = CommandError::Refused("ERR no such key");
const BUSY: CommandError = CommandError::Refused("BUSYKEY Target key name already exists.");
const SAME_OBJECT: CommandError =
    CommandError::Refused("ERR source and destination objects are the same");
const DAMAGED: CommandError =
    CommandError::Refused("ERR DUMP payload version or checksum are wrong");

/// The version of the dump format.
const VERSION: u8 = 1;
/// The flag in the type byte of a hash whose fields are followed by expiry times.
const TIMED: u8 = 0x80;

/// Stores a value of any type.
fn store(keyspace: &mut dyn Keyspace, name: &[u8], owned: &OwnedEntry) -> CommandResult {
    match owned.view().value {
        Value::String(value) => {
            keyspace.set(name, value, owned.expires_at);
            Ok(())
        }
        Value::Collection(kind, blocks) => {
            keyspace.put(name, (kind, blocks), owned.expires_at)?;
            let now = keyspace.now();
            if kind == Kind::Hash && HashRef::new(blocks, keyspace.seed(), now).is_timed() {
                // Schedule an immediate check, which finds the fields' actual expiry times.
                keyspace.ends_in_part(name, now);
            }
            Ok(())
        }
    }
}

/// RENAME and RENAMENX.
pub(in crate::command) fn rename(call: &mut Call<'_, '_>) -> CommandResult {
    let [old, new] = call.all()?;
    let owned = call.keyspace.peek(old).map(OwnedEntry::from).ok_or(NO_SUCH_KEY)?;
    let only_new = call.row.id == Id::RenameNx;
    let renames = old != new && !(only_new && call.keyspace.peek(new).is_some());
    if renames {
        store(call.keyspace, new, &owned)?;
        call.keyspace.remove(old)?;
    }
    if only_new {
        call.reply.integer(i64::from(renames));
    } else {
        call.reply.ok();
    }
    Ok(())
}

fn parse_db(text: &[u8]) -> Result<Db, CommandError> {
    let db = u8::try_from(parse_integer(text)?).ok().and_then(Db::new);
    db.ok_or(CommandError::Refused("ERR DB index is out of range"))
}

/// MOVE.
pub(in crate::command) fn move_to_db(call: &mut Call<'_, '_>) -> CommandResult {
    let [key, db] = call.all()?;
    let source = call.keyspace.db();
    let target = parse_db(db)?;
    if source == target {
        return Err(SAME_OBJECT);
    }
    let owned = call.keyspace.peek(key).map(OwnedEntry::from);
    call.keyspace.select(target);
    let stored = match owned {
        Some(owned) if call.keyspace.peek(key).is_none() => {
            store(call.keyspace, key, &owned).map(|()| true)
        }
        _ => Ok(false),
    };
    call.keyspace.select(source);
    let is_moved = stored?;
    if is_moved {
        call.keyspace.remove(key)?;
    }
    call.reply.integer(i64::from(is_moved));
    Ok(())
}

pub(in crate::command) fn copy(call: &mut Call<'_, '_>) -> CommandResult {
    let ([source, target], options) = call.first()?;
    let mut db = None;
    let mut replaces = false;
    let mut rest = options;
    while let Some((option, tail)) = rest.split_first() {
        rest = tail;
        match (option.to_ascii_lowercase().as_slice(), rest) {
            (b"replace", _) => replaces = true,
            (b"db", [number, tail @ ..]) => {
                db = Some(parse_db(number)?);
                rest = tail;
            }
            _ => return Err(CommandError::Syntax),
        }
    }
    if source == target && db.is_none_or(|db| db == call.keyspace.db()) {
        return Err(SAME_OBJECT);
    }
    let owned = call.keyspace.peek(source).map(OwnedEntry::from);
    let own = call.keyspace.db();
    call.keyspace.select(db.unwrap_or(own));
    let copied = match owned {
        Some(owned) if replaces || call.keyspace.peek(target).is_none() => {
            store(call.keyspace, target, &owned).map(|()| true)
        }
        _ => Ok(false),
    };
    call.keyspace.select(own);
    call.reply.integer(i64::from(copied?));
    Ok(())
}

/// Appends the items of a collection to `out`, each prefixed with its length.
fn items(kind: Kind, blocks: BlocksRef<'_>, seed: u64, now: WallMillis, out: &mut Vec<u8>) {
    match kind {
        Kind::Hash => {
            let hash = HashRef::new(blocks, seed, now);
            for (field, value) in hash.iter() {
                put_block(out, field);
                put_block(out, value);
                if hash.is_timed()
                    && let Some(ends_at) = hash.ends_at(field)
                {
                    put_block(out, &ends_at.map_or(0, |at| at.0).to_le_bytes());
                }
            }
        }
        Kind::Set => SetRef::new(blocks, seed).iter().for_each(|member| put_block(out, member)),
        // A stream is stored as a list of encoded elements.
        Kind::List | Kind::Stream => {
            ListRef::new(blocks).from(0).for_each(|element| put_block(out, element));
        }
        Kind::Sorted => SortedRef::new(blocks, seed).from(0).for_each(|(member, score)| {
            put_block(out, member);
            put_block(out, &score.to_le_bytes());
        }),
    }
}

/// Rebuilds a collection from its dumped items. Returns `None` if they are malformed or empty.
fn value_of(
    kind: Kind,
    is_timed: bool,
    items: &[u8],
    seed: u64,
    now: WallMillis,
) -> Option<OwnBlocks> {
    let mut blocks = OwnBlocks::default();
    let items = BlocksRef::Encoded(items);
    let mut items = items.iter();
    while let Some(item) = items.next() {
        match kind {
            Kind::Hash => {
                let mut hash = HashMut::new(&mut blocks, seed, now);
                hash.put(item, items.next()?);
                if is_timed {
                    let at = u64::from_le_bytes(items.next()?.try_into().ok()?);
                    hash.set_end(item, Some(WallMillis(at)).filter(|at| at.0 > 0));
                }
            }
            Kind::Set => {
                SetMut::new(&mut blocks, seed).add(item);
            }
            Kind::List | Kind::Stream => ListMut::new(&mut blocks).push_back(item),
            Kind::Sorted => {
                let score = f64::from_le_bytes(items.next()?.try_into().ok()?);
                SortedMut::new(&mut blocks, seed).put(item, score);
            }
        }
    }
    (!crate::collections::is_empty(blocks.view())).then_some(blocks)
}

pub(in crate::command) fn dump(call: &mut Call<'_, '_>) -> CommandResult {
    let [key] = call.all()?;
    let seed = call.keyspace.seed();
    let now = call.keyspace.now();
    let Some(value) = call.keyspace.get(key).map(|entry| entry.value) else {
        call.reply.null();
        return Ok(());
    };
    let mut out = vec![VERSION];
    match value {
        Value::String(value) => {
            out.push(0);
            put_block(&mut out, value);
        }
        Value::Collection(kind, blocks) => {
            let is_timed = kind == Kind::Hash && HashRef::new(blocks, seed, now).is_timed();
            out.push(kind.number() | if is_timed { TIMED } else { 0 });
            items(kind, blocks, seed, now, &mut out);
        }
    }
    out.extend_from_slice(&xxh3_64(&out).to_le_bytes());
    call.reply.bulk(out);
    Ok(())
}

/// Decodes the output of `DUMP`.
fn read(dump: &[u8], seed: u64, now: WallMillis) -> Option<OwnedEntry> {
    let (body, sum) = dump.split_last_chunk()?;
    let [VERSION, kind, items @ ..] = body else { return None };
    if u64::from_le_bytes(*sum) != xxh3_64(body) {
        return None;
    }
    let expires_at = None;
    if *kind == 0 {
        return Some(OwnedEntry::string(BlocksRef::Encoded(items).block(0), expires_at));
    }
    let is_timed = kind & TIMED != 0;
    let kind = Kind::numbered(kind & !TIMED)?;
    let blocks = value_of(kind, is_timed, items, seed, now)?;
    Some(OwnedEntry { kind: Some(kind), blocks, expires_at })
}

pub(in crate::command) fn restore(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key, ttl, dump], options) = call.first()?;
    let mut replaces = false;
    let mut is_instant = false;
    let mut rest = options;
    while let Some((option, tail)) = rest.split_first() {
        rest = tail;
        match (option.to_ascii_lowercase().as_slice(), rest) {
            (b"replace", _) => replaces = true,
            (b"absttl", _) => is_instant = true,
            // Accepted and ignored: Redis's access times and frequencies have no equivalent here.
            (b"idletime" | b"freq", [number, tail @ ..]) => {
                parse_integer(number)?;
                rest = tail;
            }
            _ => return Err(CommandError::Syntax),
        }
    }
    if !replaces && call.keyspace.peek(key).is_some() {
        return Err(BUSY);
    }
    let ttl = u64::try_from(parse_integer(ttl)?);
    let ttl = ttl.map_err(|_| CommandError::Refused("ERR Invalid TTL value, must be >= 0"))?;
    let now = call.keyspace.now();
    let expires_at = match (ttl, is_instant) {
        (0, _) => None,
        (ttl, true) => Some(WallMillis(ttl)),
        (ttl, false) => Some(WallMillis(now.0.saturating_add(ttl))),
    };
    let owned = read(dump, call.keyspace.seed(), now).ok_or(DAMAGED)?;
    if expires_at.is_some_and(|at| at <= now) {
        if call.keyspace.peek(key).is_some() {
            call.keyspace.remove(key)?;
        }
    } else {
        store(call.keyspace, key, &OwnedEntry { expires_at, ..owned })?;
    }
    call.reply.ok();
    Ok(())
}
