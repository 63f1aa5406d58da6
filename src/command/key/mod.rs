//! Commands on keys of any type.
//!
//! This file has deletion, `EXISTS`, `TYPE` and expiry. `transfer` renames and copies values, and
//! `dump` has `DUMP` and `RESTORE`. `scan` parses the commands over the whole keyspace. `object`
//! has `OBJECT` and `MEMORY USAGE`, and `sort` has `SORT`.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

pub mod delete_match;
pub mod dump;
pub(super) mod object;
pub mod scan;
pub(super) mod sort;
pub(super) mod transfer;

use chickadee_base::types::{Kind, WallMillis};

use crate::call::{Call, CommandResult};
use crate::error::CommandError;
use crate::expiry::Expiry;
use crate::keyspace::NO_BYTES;
use crate::number::parse_integer;

/// DEL and UNLINK.
pub(super) fn del(call: &mut Call<'_, '_>) -> CommandResult {
    let ([], keys) = call.first()?;
    let mut deleted = 0_usize;
    for key in keys {
        deleted = deleted.saturating_add(usize::from(call.keyspace.remove(key)?));
    }
    call.reply.count(deleted);
    Ok(())
}

pub(super) fn exists(call: &mut Call<'_, '_>) -> CommandResult {
    let ([], keys) = call.first()?;
    call.reply
        .count(keys.iter().filter(|key| call.keyspace.peek_part(key, NO_BYTES).is_some()).count());
    Ok(())
}

pub(super) fn touch(call: &mut Call<'_, '_>) -> CommandResult {
    let ([], keys) = call.first()?;
    call.reply
        .count(keys.iter().filter(|key| call.keyspace.get_part(key, NO_BYTES).is_some()).count());
    Ok(())
}

/// TYPE.
pub(super) fn kind(call: &mut Call<'_, '_>) -> CommandResult {
    let [key] = call.all()?;
    let entry = call.keyspace.peek_part(key, NO_BYTES);
    call.reply.simple(entry.map_or("none", |entry| entry.kind.map_or("string", Kind::name)));
    Ok(())
}

pub(super) fn ttl(call: &mut Call<'_, '_>) -> CommandResult {
    answer_expiry(call, |at, now| seconds(at.saturating_since(now)))
}

pub(super) fn pttl(call: &mut Call<'_, '_>) -> CommandResult {
    answer_expiry(call, WallMillis::saturating_since)
}

pub(super) fn expire_time(call: &mut Call<'_, '_>) -> CommandResult {
    answer_expiry(call, |at, _| seconds(at.0))
}

pub(super) fn pexpire_time(call: &mut Call<'_, '_>) -> CommandResult {
    answer_expiry(call, |at, _| at.0)
}

/// Converts milliseconds to seconds, rounding to nearest as Redis does.
const fn seconds(millis: u64) -> u64 {
    millis.saturating_add(500) / 1000
}

/// Replies with the expiry of a key. `convert` receives the expiry time and the current time.
fn answer_expiry(
    call: &mut Call<'_, '_>,
    convert: fn(WallMillis, WallMillis) -> u64,
) -> CommandResult {
    let [key] = call.all()?;
    let now = call.keyspace.now();
    call.reply.integer(
        match call.keyspace.peek_part(key, NO_BYTES).map(|entry| entry.expires_at) {
            None => -2,
            Some(None) => -1,
            Some(Some(at)) => i64::try_from(convert(at, now)).unwrap_or(i64::MAX),
        },
    );
    Ok(())
}

/// The `NX`, `XX`, `GT` and `LT` options of the `EXPIRE` family.
#[derive(Clone, Copy, Debug, Default)]
struct Conditions {
    absent: bool,
    present: bool,
    greater: bool,
    less: bool,
}

impl Conditions {
    fn parse(options: &[&[u8]]) -> Result<Self, CommandError> {
        let mut found = Self::default();
        for option in options {
            let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
            if is("NX") {
                found.absent = true;
            } else if is("XX") {
                found.present = true;
            } else if is("GT") {
                found.greater = true;
            } else if is("LT") {
                found.less = true;
            } else {
                let text = [b"ERR Unsupported option ", *option].concat();
                return Err(CommandError::Quoting(text));
            }
        }
        if found.absent && (found.present || found.greater || found.less) {
            return Err(CommandError::NxWithOthers);
        }
        if found.greater && found.less {
            return Err(CommandError::GtWithLt);
        }
        Ok(found)
    }

    /// Returns whether the expiry may change from `present` to `instant`. A key without an expiry
    /// is treated as expiring later than any time.
    fn allow(self, present: Option<WallMillis>, instant: i64) -> bool {
        let present = present.map(|at| i64::try_from(at.0).unwrap_or(i64::MAX));
        !(self.absent && present.is_some()
            || self.present && present.is_none()
            || self.greater && present.is_none_or(|present| instant <= present)
            || self.less && present.is_some_and(|present| instant >= present))
    }
}

pub(super) fn expire(call: &mut Call<'_, '_>) -> CommandResult {
    change_expiry(call, Expiry::Seconds)
}

pub(super) fn pexpire(call: &mut Call<'_, '_>) -> CommandResult {
    change_expiry(call, Expiry::Millis)
}

pub(super) fn expire_at(call: &mut Call<'_, '_>) -> CommandResult {
    change_expiry(call, Expiry::SecondsAt)
}

pub(super) fn pexpire_at(call: &mut Call<'_, '_>) -> CommandResult {
    change_expiry(call, Expiry::MillisAt)
}

/// Sets the expiry of a key. A time that is not in the future deletes the key.
fn change_expiry(call: &mut Call<'_, '_>, unit: Expiry) -> CommandResult {
    let ([key, number], options) = call.first()?;
    let conditions = Conditions::parse(options)?;
    let now = call.keyspace.now();
    let instant = unit.instant(parse_integer(number)?, now);
    let instant = instant.ok_or(CommandError::InvalidExpire(call.row.name))?;
    let Some(present) = call.keyspace.peek_part(key, NO_BYTES).map(|entry| entry.expires_at) else {
        call.reply.integer(0);
        return Ok(());
    };
    let allowed = conditions.allow(present, instant);
    if allowed {
        match u64::try_from(instant).map(WallMillis) {
            Ok(at) if at > now => call.keyspace.expire(key, Some(at))?,
            _ => call.keyspace.remove(key)?,
        };
    }
    call.reply.integer(i64::from(allowed));
    Ok(())
}

pub(super) fn persist(call: &mut Call<'_, '_>) -> CommandResult {
    let [key] = call.all()?;
    let expires =
        call.keyspace.peek_part(key, NO_BYTES).is_some_and(|entry| entry.expires_at.is_some());
    let changed = expires && call.keyspace.expire(key, None)?;
    call.reply.integer(i64::from(changed));
    Ok(())
}
