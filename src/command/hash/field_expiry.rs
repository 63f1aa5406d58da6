//! Expiry of hash fields: the `HEXPIRE` family.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use std::collections::BTreeMap;

use chickadee_base::types::WallMillis;
use chickadee_base::types::level::FIRST_LEVEL;

use crate::call::{Args, Call, CommandResult};
use crate::collections::HashRef;
use crate::error::CommandError;
use crate::expiry::Expiry;
use crate::number::parse_integer;
use crate::table::Id;
use crate::table::spec::{CommandSpec, Flags, Group, Keys, Runs};

/// Reply code: the field does not exist.
const NO_FIELD: i64 = -2;
/// Reply code: the field has no expiry.
const NO_EXPIRY: i64 = -1;
/// Reply code: the condition was not met.
const NOT_MET: i64 = 0;
/// Reply code: the expiry was set or removed.
const SET: i64 = 1;
/// Reply code: the time has passed, so the field was deleted.
const DELETED: i64 = 2;

/// The latest expiry in Unix milliseconds, as in Redis.
const LATEST: i64 = (1 << 46) - 1;

/// The error for an invalid `numfields`.
pub(super) const NO_POSITIVE_COUNT: &str = "ERR Number of fields must be a positive integer";

const fn refused<T>(text: &'static str) -> Result<T, CommandError> {
    Err(CommandError::Refused(text))
}

/// Parses `FIELDS numfields field...` and returns the fields.
pub(super) fn fields<'a>(args: Args<'a>, too_few: &'static str) -> Result<Args<'a>, CommandError> {
    let fields = match args {
        [word, count, fields @ ..] if word.eq_ignore_ascii_case(b"FIELDS") => Some((count, fields)),
        _ => None,
    };
    let Some((count, fields)) = fields else {
        return refused("ERR Mandatory argument FIELDS is missing or not at the right position");
    };
    match parse_integer(count).ok().and_then(|count| usize::try_from(count).ok()) {
        Some(0) | None => refused(too_few),
        Some(count) if count == fields.len() => Ok(fields),
        Some(_) => refused("ERR The `numfields` parameter must match the number of arguments"),
    }
}

/// The condition for changing the expiry of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    Always,
    /// The field has no expiry.
    Nx,
    /// The field has an expiry.
    Xx,
    /// The new expiry is later. A field without an expiry counts as expiring later than any time.
    Gt,
    /// The new expiry is earlier.
    Lt,
}

impl Condition {
    fn parse(option: &[u8]) -> Option<Self> {
        [("NX", Self::Nx), ("XX", Self::Xx), ("GT", Self::Gt), ("LT", Self::Lt)]
            .into_iter()
            .find_map(|(name, it)| option.eq_ignore_ascii_case(name.as_bytes()).then_some(it))
    }

    fn is_met(self, now: Option<WallMillis>, new: WallMillis) -> bool {
        match self {
            Self::Always => true,
            Self::Nx => now.is_none(),
            Self::Xx => now.is_some(),
            Self::Gt => now.is_some_and(|now| new > now),
            Self::Lt => now.is_none_or(|now| new < now),
        }
    }
}

const fn unit_of(id: Id) -> Expiry {
    match id {
        Id::HExpire => Expiry::Seconds,
        Id::HPExpire => Expiry::Millis,
        Id::HExpireAt => Expiry::SecondsAt,
        _ => Expiry::MillisAt,
    }
}

/// Parses the expiry of a field.
pub(super) fn parse_time(
    call: &Call<'_, '_>,
    unit: Expiry,
    text: &[u8],
) -> Result<WallMillis, CommandError> {
    let time = parse_integer(text)?;
    if time < 0 {
        return refused("ERR invalid expire time, must be >= 0");
    }
    let at = unit.instant(time, call.keyspace.now()).filter(|at| *at <= LATEST);
    let at = at.and_then(|at| u64::try_from(at).ok()).map(WallMillis);
    at.ok_or(CommandError::InvalidExpire(call.row.name))
}

/// HEXPIRE, HPEXPIRE, HEXPIREAT and HPEXPIREAT.
pub(crate) fn expire(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key, time], rest) = call.first()?;
    call.keyspace.hash(key)?;
    let at = parse_time(call, unit_of(call.row.id), time)?;
    let now = call.keyspace.now();
    let condition = rest.first().and_then(|option| Condition::parse(option));
    let rest = rest.get(usize::from(condition.is_some())..).unwrap_or_default();
    let fields = fields(rest, "ERR Parameter `numFields` should be greater than 0")?;
    let condition = condition.unwrap_or(Condition::Always);

    let hash = call.keyspace.hash(key)?;
    let outcomes = outcomes_of(hash, fields, |ends_at| match ends_at {
        ends_at if !condition.is_met(ends_at, at) => (NOT_MET, Some(ends_at)),
        _ if at <= now => (DELETED, None),
        _ => (SET, Some(Some(at))),
    });
    let sets_some = outcomes.contains(&SET);
    if !sets_some {
        // The only possible change is the removal of fields, so send the keyspace notification of
        // `HDEL`.
        call.keyspace.begins(Id::HDel);
    }
    call.keyspace.change_hash(key, |hash| {
        for (field, outcome) in fields.iter().zip(&outcomes) {
            match *outcome {
                SET => hash.set_end(field, Some(at)),
                DELETED => drop(hash.remove(field)),
                _ => hash.drop_ended(field),
            }
        }
    })?;
    if sets_some {
        call.keyspace.ends_in_part(key, at);
    }
    answer(call, &outcomes);
    Ok(())
}

/// Returns the reply code for each field.
///
/// `decide` receives the current expiry of an existing field. It returns the reply code and the
/// field's new state: `Some` with its expiry, or `None` if the field is deleted. A field that is
/// named again sees that new state.
fn outcomes_of(
    hash: HashRef<'_>,
    fields: Args<'_>,
    decide: impl Fn(Option<WallMillis>) -> (i64, Option<Option<WallMillis>>),
) -> Vec<i64> {
    let mut changed = BTreeMap::new();
    let outcomes = fields.iter().map(|field| {
        let Some(ends_at) = *changed.entry(*field).or_insert_with(|| hash.ends_at(field)) else {
            return NO_FIELD;
        };
        let (outcome, then) = decide(ends_at);
        changed.insert(field, then);
        outcome
    });
    outcomes.collect()
}

fn answer(call: &mut Call<'_, '_>, numbers: &[i64]) {
    call.reply.array(numbers.len());
    for number in numbers {
        call.reply.integer(*number);
    }
}

/// The internal command that removes expired fields. For each field that it is given, it removes
/// all expired fields in the same leaf of the hash, and no live ones. Clients cannot send it.
pub static DROP_EXPIRED_FIELDS: CommandSpec = CommandSpec {
    id: Id::HDel,
    name: "hdel",
    arity: -3,
    flags: Flags::WRITE,
    keys: Keys::one(&["RW", "delete"]),
    runs: Runs::Slot,
    function: Some(drop_ended),
    level: FIRST_LEVEL,
    since: "",
    group: Group::Hash,
    summary: "",
    tips: &[],
    subcommands: &[],
};

fn drop_ended(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], fields) = call.first()?;
    if call.keyspace.peek(key).is_none() {
        // `peek` does not return a hash whose fields have all expired, although it is still stored.
        // Remove the whole key.
        return call.keyspace.remove(key).map(drop);
    }
    call.keyspace.change_hash(key, |hash| {
        for field in fields {
            hash.drop_ended(field);
        }
    })
}

/// HTTL, HPTTL, HEXPIRETIME and HPEXPIRETIME.
pub(crate) fn time(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], rest) = call.first()?;
    let id = call.row.id;
    let now = call.keyspace.now();
    let hash = call.keyspace.hash(key)?;
    let fields = fields(rest, NO_POSITIVE_COUNT)?;
    let time_of = |field: &&[u8]| match hash.ends_at(field) {
        None => NO_FIELD,
        Some(None) => NO_EXPIRY,
        Some(Some(at)) => {
            let left = at.0.saturating_sub(now.0);
            let time = match id {
                Id::HTtl => left.saturating_add(999) / 1000,
                Id::HPTtl => left,
                Id::HExpireTime => at.0.saturating_add(999) / 1000,
                _ => at.0,
            };
            i64::try_from(time).unwrap_or(i64::MAX)
        }
    };
    let times: Vec<i64> = fields.iter().map(time_of).collect();
    answer(call, &times);
    Ok(())
}

pub(crate) fn persist(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], rest) = call.first()?;
    let hash = call.keyspace.hash(key)?;
    let fields = fields(rest, NO_POSITIVE_COUNT)?;
    let outcomes = outcomes_of(hash, fields, |ends_at| match ends_at {
        None => (NO_EXPIRY, Some(None)),
        Some(_) => (SET, Some(None)),
    });
    if outcomes.contains(&SET) {
        call.keyspace.change_hash(key, |hash| {
            for (field, _) in fields.iter().zip(&outcomes).filter(|(_, it)| **it == SET) {
                hash.set_end(field, None);
            }
        })?;
    }
    answer(call, &outcomes);
    Ok(())
}
