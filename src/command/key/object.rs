//! Introspection of stored entries: `OBJECT` and `MEMORY USAGE`.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use chickadee_base::types::{BlocksRef, Kind, WallMillis};

use crate::call::{Call, CommandResult};
use crate::collections::{HashRef, SetRef, SortedRef};
use crate::error::CommandError;
use crate::keyspace::{EntryStats, Value};
use crate::number::parse_integer;

/// Strings up to this length are `embstr` in Redis, longer ones `raw`.
const EMBEDDED_MAX: usize = 44;

/// The limits up to which Redis uses a compact encoding: the item count of a hash or a set of
/// integers (`HASH_MAX`), the item count of any other set or a sorted set (`ITEMS_MAX`), and the
/// length of an item in bytes (`ITEM_MAX`).
const HASH_MAX: usize = 512;
const ITEMS_MAX: usize = 128;
const ITEM_MAX: usize = 64;
/// The size in bytes up to which Redis stores a list as one listpack.
const LIST_MAX: usize = 8 * 1024;

/// The parameters of Redis for these limits, which `CONFIG GET` reports.
pub const ENCODING_LIMITS: [(&str, usize); 7] = [
    ("hash-max-listpack-entries", HASH_MAX),
    ("hash-max-listpack-value", ITEM_MAX),
    ("set-max-intset-entries", HASH_MAX),
    ("set-max-listpack-entries", ITEMS_MAX),
    ("set-max-listpack-value", ITEM_MAX),
    ("zset-max-listpack-entries", ITEMS_MAX),
    ("zset-max-listpack-value", ITEM_MAX),
];

/// Returns whether a list has at most `LIST_MAX` bytes. A transaction need not load the rest.
fn is_short_list(blocks: BlocksRef<'_>) -> bool {
    let mut lengths = (0..blocks.count()).map(|number| blocks.block_len(number));
    lengths.try_fold(LIST_MAX, usize::checked_sub).is_some()
}

/// Returns the encoding that Redis would use for this collection.
fn encoding_of(kind: Kind, blocks: BlocksRef<'_>, seed: u64, now: WallMillis) -> &'static [u8] {
    let is_short = |text: &[u8]| text.len() <= ITEM_MAX;
    match kind {
        Kind::Hash => {
            let hash = HashRef::new(blocks, seed, now);
            let is_small = (1..).zip(hash.iter()).all(|(count, (field, value))| {
                count <= HASH_MAX && is_short(field) && is_short(value)
            });
            match is_small {
                true if hash.is_timed() => b"listpackex",
                true => b"listpack",
                false => b"hashtable",
            }
        }
        Kind::Set => {
            let set = SetRef::new(blocks, seed);
            if set.len() <= HASH_MAX && set.iter().all(|member| parse_integer(member).is_ok()) {
                b"intset"
            } else if set.len() <= ITEMS_MAX && set.iter().all(is_short) {
                b"listpack"
            } else {
                b"hashtable"
            }
        }
        Kind::Sorted => {
            let sorted = SortedRef::new(blocks, seed);
            let is_small =
                sorted.len() <= ITEMS_MAX && sorted.from(0).all(|(member, _)| is_short(member));
            if is_small { b"listpack" } else { b"skiplist" }
        }
        Kind::List if is_short_list(blocks) => b"listpack",
        Kind::List => b"quicklist",
        Kind::Stream => b"stream",
    }
}

/// Runs `OBJECT ENCODING`: reports the encoding that Redis would choose for a newly created value
/// with the same contents.
pub(crate) fn encoding(call: &mut Call<'_, '_>) -> CommandResult {
    let [_subcommand, key] = call.all()?;
    let seed = call.keyspace.seed();
    let now = call.keyspace.now();
    let value = call.keyspace.peek(key).map(|entry| entry.value);
    call.reply.optional(value.map(|value| match value {
        Value::String(value) if parse_integer(value).is_ok() => &b"int"[..],
        Value::String(value) if value.len() <= EMBEDDED_MAX => b"embstr",
        Value::String(_) => b"raw",
        Value::Collection(kind, blocks) => encoding_of(kind, blocks, seed, now),
    }));
    Ok(())
}

pub(crate) fn freq(call: &mut Call<'_, '_>) -> CommandResult {
    answer_stats(call, |kept| Ok(i64::from(kept.uses)))
}

pub(crate) fn ref_count(call: &mut Call<'_, '_>) -> CommandResult {
    answer_stats(call, |_| Ok(1))
}

pub(crate) fn idle_time(call: &mut Call<'_, '_>) -> CommandResult {
    let [_subcommand, key] = call.all()?;
    let idle = call.keyspace.idle_seconds(key);
    answer_stats(call, |_| idle.map(u64::cast_signed).ok_or(CommandError::NoIdleTimes))
}

fn answer_stats(
    call: &mut Call<'_, '_>,
    select: impl FnOnce(EntryStats) -> Result<i64, CommandError>,
) -> CommandResult {
    let [_subcommand, key] = call.all()?;
    match call.keyspace.kept(key) {
        Some(kept) => call.reply.integer(select(kept)?),
        None => call.reply.null(),
    }
    Ok(())
}

/// Runs `MEMORY USAGE key [SAMPLES count]`. `SAMPLES` is validated and ignored.
pub(crate) fn memory_usage(call: &mut Call<'_, '_>) -> CommandResult {
    let ([_subcommand, key], options) = call.first()?;
    match options {
        [] => {}
        [name, count] if name.eq_ignore_ascii_case(b"SAMPLES") => {
            if parse_integer(count)? < 0 {
                return Err(CommandError::Syntax);
            }
        }
        _ => return Err(CommandError::Syntax),
    }
    match call.keyspace.kept(key) {
        Some(kept) => call.reply.count(kept.bytes),
        None => call.reply.null(),
    }
    Ok(())
}
