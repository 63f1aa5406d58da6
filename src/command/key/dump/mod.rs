//! `DUMP` and `RESTORE`.
//!
//! A payload has the format of Redis, which `encode` writes and `decode` reads. `RESTORE` also
//! reads Chickadee's own format (submodule `level_one`), which backups from cluster level 1 have.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

mod decode;
mod encode;
mod level_one;
mod records;
#[cfg(test)]
mod tests;

use chickadee_base::types::{BlocksRef, Kind, OwnBlocks, WallMillis};
pub use encode::encode_without_checksum;
pub use records::DumpRecord;

use crate::call::{Args, Call, CommandResult};
use crate::collections::{HashMut, has_other_seed};
use crate::error::CommandError;
use crate::key::transfer::store;
use crate::keyspace::Value;
use crate::memory_keyspace::OwnedEntry;
use crate::number::parse_integer;
use crate::table::Id;

const BUSY: CommandError = CommandError::Refused("BUSYKEY Target key name already exists.");

/// The options of `RESTORE`.
#[derive(Clone, Copy, Debug, Default)]
struct RestoreOptions {
    replaces: bool,
    /// Whether the TTL argument is a Unix time (`ABSTTL`) instead of a duration.
    is_instant: bool,
}

/// Returns the payload of a value that was built with the hash seed `seed`. It includes the fields
/// that have expired.
pub fn payload_of(owned: &OwnedEntry, seed: u64) -> Option<Vec<u8>> {
    encode::encode(owned.view().value, seed, WallMillis(0), usize::MAX)
}

/// Rebuilds a collection that was stored under another hash seed, which means another secret or
/// cluster name. Returns `None` if it needs no change.
pub fn reseeded(
    kind: Kind,
    blocks: BlocksRef<'_>,
    seed: u64,
) -> Result<Option<OwnBlocks>, CommandError> {
    if !has_other_seed(kind, blocks, seed) {
        return Ok(None);
    }
    // At time 0 no field has expired, so all copies get the same bytes.
    let time = WallMillis(0);
    let payload = encode::encode(Value::Collection(kind, blocks), seed, time, usize::MAX);
    let mut owned =
        decode::decode(&payload.ok_or(CommandError::ReplyTooLong)?, seed, time, usize::MAX)?;
    index_expiries(&mut owned, seed, time);
    Ok(Some(owned.blocks))
}

fn index_expiries(owned: &mut OwnedEntry, seed: u64, now: WallMillis) {
    if owned.kind == Some(Kind::Hash) {
        let mut hash = HashMut::new(&mut owned.blocks, seed, now).indexing();
        if hash.view().is_timed() {
            hash.create_index();
        }
    }
}

pub(crate) fn dump(call: &mut Call<'_, '_>) -> CommandResult {
    let [key] = call.all()?;
    let seed = call.keyspace.seed();
    let now = call.keyspace.now();
    // A backup dumps every key. If that counted as an access, it would change what is evicted.
    let Some(value) = call.keyspace.peek(key).map(|entry| entry.value) else {
        call.reply.null();
        return Ok(());
    };
    let payload =
        encode::encode(value, seed, now, call.reply.room()).ok_or(CommandError::ReplyTooLong)?;
    call.reply.bulk(payload);
    Ok(())
}

impl RestoreOptions {
    fn parse(mut rest: Args<'_>) -> Result<Self, CommandError> {
        let mut options = Self::default();
        let mut has_idle_time = false;
        let mut has_frequency = false;
        while let Some((option, tail)) = rest.split_first() {
            rest = tail;
            match (option.to_ascii_lowercase().as_slice(), rest) {
                (b"replace", _) => options.replaces = true,
                (b"absttl", _) => options.is_instant = true,
                // Access times and frequencies have no equivalent here, so they are only checked.
                (b"idletime", [seconds, tail @ ..]) if !has_frequency => {
                    if parse_integer(seconds)? < 0 {
                        let text = "ERR Invalid IDLETIME value, must be >= 0";
                        return Err(CommandError::Refused(text));
                    }
                    has_idle_time = true;
                    rest = tail;
                }
                (b"freq", [frequency, tail @ ..]) if !has_idle_time => {
                    if u8::try_from(parse_integer(frequency)?).is_err() {
                        let text = "ERR Invalid FREQ value, must be >= 0 and <= 255";
                        return Err(CommandError::Refused(text));
                    }
                    has_frequency = true;
                    rest = tail;
                }
                _ => return Err(CommandError::Syntax),
            }
        }
        Ok(options)
    }

    /// Returns the expiry that the TTL argument stands for.
    fn expiry(self, ttl: &[u8], now: WallMillis) -> Result<Option<WallMillis>, CommandError> {
        let ttl = u64::try_from(parse_integer(ttl)?);
        let ttl = ttl.map_err(|_| CommandError::Refused("ERR Invalid TTL value, must be >= 0"))?;
        let at = if self.is_instant { ttl } else { now.0.saturating_add(ttl) };
        if i64::try_from(at).is_err() {
            return Err(CommandError::InvalidExpire("restore"));
        }
        Ok((ttl > 0).then_some(WallMillis(at)))
    }
}

/// RESTORE and RESTORE-ASKING.
pub(crate) fn restore(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key, ttl, payload], options) = call.first()?;
    let options = RestoreOptions::parse(options)?;
    // Name the command `RESTORE`, so that `RESTORE-ASKING` sends the same keyspace notification.
    call.keyspace.begins(Id::Restore);
    let exists = call.keyspace.peek(key).is_some();
    if exists && !options.replaces {
        return Err(BUSY);
    }
    let seed = call.keyspace.seed();
    let now = call.keyspace.now();
    let expires_at = options.expiry(ttl, now)?;
    let mut owned = match level_one::decode(payload, seed, now) {
        Some(owned) => owned,
        None => decode::decode(payload, seed, now, call.keyspace.max_value_size())?,
    };
    index_expiries(&mut owned, seed, now);
    // The decoded value is empty if it is a hash whose fields have all expired.
    if expires_at.is_none_or(|at| at > now) && !owned.is_empty() {
        store(call.keyspace, key, &OwnedEntry { expires_at, ..owned })?;
    } else if exists {
        call.keyspace.remove(key)?;
    }
    call.reply.ok();
    Ok(())
}
