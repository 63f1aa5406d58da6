//! Commands on strings.
//!
//! This file has the `GET`, `SET` and `INCR` families. `float` has the arithmetic of `INCRBYFLOAT`.
//! `bits`, `bit_field`, `conditional`, `hyperloglog` and `lcs` have the other commands whose values
//! are strings.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

pub(super) mod bit_field;
pub(super) mod bits;
pub(super) mod conditional;
pub(crate) mod float;
pub(super) mod hyperloglog;
pub(super) mod lcs;

use std::ops::Range;

use chickadee_base::types::WallMillis;

use crate::Id;
use crate::call::{Call, CommandResult};
use crate::error::CommandError;
use crate::expiry::{Expiry, ExpiryArgument};
use crate::keyspace::{EntryPart, NO_BYTES};
use crate::number::parse_integer;
use crate::string::conditional::{Comparison, Operator};
use crate::string::float::Number;

/// A consistent combination of `SET` options. Parsing the options does not validate the expiry's
/// argument.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SetOptions<'a> {
    condition: Option<Condition<'a>>,
    answer_old: bool,
    keep_ttl: bool,
    expiry: Option<ExpiryArgument<'a>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition<'a> {
    Absent,
    Present,
    Value(Comparison<'a>),
}

impl<'a> SetOptions<'a> {
    /// Parses the options of a whole `SET` request.
    pub(super) fn parse(args: &[&'a [u8]]) -> Result<Self, CommandError> {
        match args.get(3..) {
            None | Some([]) => Ok(Self::default()),
            Some(options) => Self::parse_options(options),
        }
    }

    fn parse_options(args: &[&'a [u8]]) -> Result<Self, CommandError> {
        let mut options = Self::default();
        let mut rest = args.iter();
        while let Some(option) = rest.next() {
            let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
            if is("NX") && options.condition.is_none_or(|it| it == Condition::Absent) {
                options.condition = Some(Condition::Absent);
            } else if is("XX") && options.condition.is_none_or(|it| it == Condition::Present) {
                options.condition = Some(Condition::Present);
            } else if is("GET") {
                options.answer_old = true;
            } else if is("KEEPTTL") && options.expiry.is_none() {
                options.keep_ttl = true;
            } else if let Some(unit) = Expiry::named(option)
                && !options.keep_ttl
                && options.expiry.is_none_or(|given| given.unit == unit)
            {
                let text = rest.next().ok_or(CommandError::Syntax)?;
                options.expiry = Some(ExpiryArgument { unit, text });
            } else if let Some(operator) = Operator::named(option)
                && options.condition.is_none_or(
                    |given| matches!(given, Condition::Value(it) if it.operator == operator),
                )
            {
                let operand = rest.next().ok_or(CommandError::Syntax)?;
                options.condition = Some(Condition::Value(Comparison { operator, operand }));
            } else {
                return Err(CommandError::Syntax);
            }
        }
        Ok(options)
    }

    /// Returns whether the reply is the previous value.
    pub(super) const fn answers_old(&self) -> bool {
        self.answer_old
    }

    /// Returns whether the command has a condition that compares the previous value, such as
    /// `IFEQ`. `NX` and `XX` do not count.
    pub(super) const fn compares(&self) -> bool {
        matches!(self.condition, Some(Condition::Value(_)))
    }

    /// Returns whether the command is certain to replace both the value and the expiry of the key.
    pub(super) fn overwrites(&self) -> bool {
        self.is_plain() && !self.keep_ttl && self.expiry.is_none_or(ExpiryArgument::is_valid)
    }

    /// Returns whether the command has neither a condition nor the `GET` option.
    pub(super) const fn is_plain(&self) -> bool {
        self.condition.is_none() && !self.answer_old
    }
}

impl Call<'_, '_> {
    /// Replies with the string at a key. Counts as a use of the key for eviction.
    fn answer(&mut self, key: &[u8]) -> CommandResult {
        self.reply.optional(self.keyspace.string(key)?.map(|string| string.value));
        Ok(())
    }

    /// Stores a string, or removes the key if the expiry has already passed.
    fn store(&mut self, key: &[u8], value: &[u8], expires_at: Option<WallMillis>) -> CommandResult {
        if expires_at.is_some_and(|at| at < self.keyspace.now()) {
            self.keyspace.remove(key)?;
        } else {
            self.keyspace.set(key, value, expires_at);
        }
        Ok(())
    }
}

pub(super) fn get(call: &mut Call<'_, '_>) -> CommandResult {
    let [key] = call.all()?;
    call.answer(key)
}

pub(super) fn set(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key, value], _) = call.first()?;
    let options = SetOptions::parse(call.args)?;
    let now = call.keyspace.now();
    let expires_at = match options.expiry {
        Some(expiry) => Some(expiry.instant(call.row.name, now)?),
        None => None,
    };
    let old = if options.answer_old {
        let old = call.keyspace.string(key)?;
        call.reply.optional(old.map(|string| string.value));
        let old = old.map(|string| string.expires_at);
        call.ensure_reply_fits()?;
        old
    } else if options.condition.is_some() || options.keep_ttl {
        call.keyspace.peek_part(key, NO_BYTES).map(|entry| entry.expires_at)
    } else {
        None
    };
    // The primary must be able to tell this write from an unconditional one, also in a write
    // buffer.
    if options.condition.is_some() {
        call.keyspace.begins(Id::SetNx);
    }
    if options.answer_old {
        call.keyspace.note_dependent();
    }
    let refused = match options.condition {
        Some(Condition::Absent) => old.is_some(),
        Some(Condition::Present) => old.is_none(),
        Some(Condition::Value(comparison)) => {
            !comparison.holds(call.keyspace.peek_string(key)?.map(|string| string.value))?
        }
        None => false,
    };
    if !refused {
        let kept = if options.keep_ttl { old.flatten() } else { None };
        call.store(key, value, expires_at.or(kept))?;
    }
    match (options.answer_old, refused) {
        (true, _) => {}
        (false, true) => call.reply.null(),
        (false, false) => call.reply.ok(),
    }
    Ok(())
}

pub(super) fn set_ex(call: &mut Call<'_, '_>) -> CommandResult {
    set_with_expiry(call, Expiry::Seconds)
}

pub(super) fn pset_ex(call: &mut Call<'_, '_>) -> CommandResult {
    set_with_expiry(call, Expiry::Millis)
}

fn set_with_expiry(call: &mut Call<'_, '_>, unit: Expiry) -> CommandResult {
    let [key, text, value] = call.all()?;
    let expires_at = ExpiryArgument { unit, text }.instant(call.row.name, call.keyspace.now())?;
    call.store(key, value, Some(expires_at))?;
    call.reply.ok();
    Ok(())
}

pub(super) fn set_nx(call: &mut Call<'_, '_>) -> CommandResult {
    let [key, value] = call.all()?;
    let absent = call.keyspace.peek_part(key, NO_BYTES).is_none();
    if absent {
        call.keyspace.set(key, value, None);
    }
    call.reply.integer(i64::from(absent));
    Ok(())
}

pub(super) fn get_set(call: &mut Call<'_, '_>) -> CommandResult {
    let [key, value] = call.all()?;
    call.answer(key)?;
    call.ensure_reply_fits()?;
    call.keyspace.set(key, value, None);
    Ok(())
}

pub(super) fn get_del(call: &mut Call<'_, '_>) -> CommandResult {
    let [key] = call.all()?;
    call.answer(key)?;
    call.ensure_reply_fits()?;
    // A client that polls for a value must not delete one that it has not received.
    if !call.keyspace.has_absent_copy(key) || call.keyspace.peek(key).is_some() {
        call.keyspace.remove(key)?;
    }
    Ok(())
}

pub(super) fn get_ex(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], options) = call.first()?;
    let mut persist = false;
    let mut expiry = None::<ExpiryArgument<'_>>;
    let mut rest = options.iter();
    while let Some(option) = rest.next() {
        if option.eq_ignore_ascii_case(b"PERSIST") && expiry.is_none() {
            persist = true;
        } else if let Some(unit) = Expiry::named(option)
            && !persist
            && expiry.is_none_or(|given| given.unit == unit)
        {
            let text = rest.next().ok_or(CommandError::Syntax)?;
            expiry = Some(ExpiryArgument { unit, text });
        } else {
            return Err(CommandError::Syntax);
        }
    }
    let now = call.keyspace.now();
    let Some(string) = call.keyspace.string(key)? else {
        call.reply.null();
        return Ok(());
    };
    let expires_at = match expiry {
        Some(expiry) => Some(expiry.instant(call.row.name, now)?),
        None => None,
    };
    let expires = string.expires_at.is_some();
    call.reply.bulk(string.value);
    call.ensure_reply_fits()?;
    match expires_at {
        Some(at) if at <= now => call.keyspace.remove(key)?,
        Some(_) => call.keyspace.expire(key, expires_at)?,
        None => persist && expires && call.keyspace.expire(key, None)?,
    };
    Ok(())
}

pub(super) fn mget(call: &mut Call<'_, '_>) -> CommandResult {
    let ([], keys) = call.first()?;
    call.reply.array(keys.len());
    for key in keys {
        // A value of another type counts as missing.
        let string = call.keyspace.get(key).and_then(|entry| entry.string().ok());
        call.reply.optional(string.map(|string| string.value));
    }
    Ok(())
}

pub(super) fn mset(call: &mut Call<'_, '_>) -> CommandResult {
    set_pairs(call)?;
    call.reply.ok();
    Ok(())
}

/// Runs `MSETNX`. It is atomic, because all keys of the command are locked while it runs.
pub(super) fn mset_nx(call: &mut Call<'_, '_>) -> CommandResult {
    let ([], pairs) = call.first()?;
    let absent =
        pairs.iter().step_by(2).all(|key| call.keyspace.peek_part(key, NO_BYTES).is_none());
    if absent {
        set_pairs(call)?;
    }
    call.reply.integer(i64::from(absent));
    Ok(())
}

/// Runs `MSETEX`, which is atomic like `MSETNX`.
pub(super) fn mset_ex(call: &mut Call<'_, '_>) -> CommandResult {
    let ([count], rest) = call.first()?;
    let count = parse_integer(count).ok().filter(|it| (1..=i64::from(i32::MAX)).contains(it));
    let count = count.and_then(|count| usize::try_from(count).ok());
    let count = count.ok_or(CommandError::Refused("ERR invalid numkeys value"))?;
    let too_few = CommandError::Refused("ERR wrong number of key-value pairs");
    let (pairs, options) = rest.split_at_checked(count.saturating_mul(2)).ok_or(too_few)?;
    let options = SetOptions::parse_options(options)?;
    if options.answer_old || options.compares() {
        return Err(CommandError::Syntax);
    }
    let now = call.keyspace.now();
    let expires_at = options.expiry.map(|it| it.instant(call.row.name, now)).transpose()?;
    let pairs = pairs.as_chunks::<2>().0;
    let is_met = options.condition.is_none_or(|condition| {
        let must_exist = condition == Condition::Present;
        pairs.iter().all(|[key, _]| call.keyspace.peek_part(key, NO_BYTES).is_some() == must_exist)
    });
    if options.condition.is_some() {
        call.keyspace.note_dependent();
    }
    if is_met {
        for [key, value] in pairs {
            let old = if options.keep_ttl { call.keyspace.peek_part(key, NO_BYTES) } else { None };
            let kept = old.and_then(|entry| entry.expires_at);
            if expires_at.is_some_and(|at| at < now) {
                // Unlike `SET`, this counts as a write even for a missing key, as in Redis.
                call.keyspace.set(key, b"", None);
            }
            call.store(key, value, expires_at.or(kept))?;
        }
    }
    call.reply.integer(i64::from(is_met));
    Ok(())
}

fn set_pairs(call: &mut Call<'_, '_>) -> CommandResult {
    let ([], pairs) = call.first()?;
    for [key, value] in pairs.as_chunks().0 {
        call.keyspace.set(key, value, None);
    }
    Ok(())
}

pub(super) fn append(call: &mut Call<'_, '_>) -> CommandResult {
    let [key, tail] = call.all()?;
    let max = call.keyspace.max_value_size();
    let EntryPart { len: before, expires_at, .. } =
        call.keyspace.peek_string_part(key, NO_BYTES)?;
    let length = before.saturating_add(tail.len());
    CommandError::check_length(length, max)?;
    call.keyspace.overwrite(key, (before, tail), expires_at)?;
    call.reply.count(length);
    Ok(())
}

pub(super) fn strlen(call: &mut Call<'_, '_>) -> CommandResult {
    let [key] = call.all()?;
    call.reply.count(call.keyspace.string_part(key, NO_BYTES)?.len);
    Ok(())
}

/// GETRANGE and SUBSTR.
pub(super) fn get_range(call: &mut Call<'_, '_>) -> CommandResult {
    let [key, start, end] = call.all()?;
    let start = parse_integer(start)?;
    let end = parse_integer(end)?;
    let length = call.keyspace.string_part(key, NO_BYTES)?.len;
    let range = resolve_range(length, start, end).unwrap_or_default();
    call.reply.bulk(&*call.keyspace.peek_string_part(key, range)?.bytes);
    Ok(())
}

/// Returns the range from `start` to `end`, inclusive. Negative positions count from the end.
fn resolve_range(length: usize, start: i64, end: i64) -> Option<Range<usize>> {
    if start < 0 && end < 0 && start > end {
        return None;
    }
    let length = i64::try_from(length).unwrap_or(i64::MAX);
    let resolve = |at: i64| if at < 0 { length.saturating_add(at).max(0) } else { at };
    let first = usize::try_from(resolve(start)).ok()?;
    let last = usize::try_from(resolve(end).min(length.saturating_sub(1))).ok()?;
    Some(first..last.saturating_add(1))
}

pub(super) fn set_range(call: &mut Call<'_, '_>) -> CommandResult {
    let [key, offset, part] = call.all()?;
    let offset = usize::try_from(parse_integer(offset)?).map_err(|_| CommandError::Offset)?;
    let max = call.keyspace.max_value_size();
    let EntryPart { len: length, expires_at, .. } =
        call.keyspace.peek_string_part(key, NO_BYTES)?;
    let end = if part.is_empty() { 0 } else { offset.saturating_add(part.len()) };
    CommandError::check_length(end, max)?;
    if end > 0 {
        call.keyspace.overwrite(key, (offset, part), expires_at)?;
    }
    call.reply.count(length.max(end));
    Ok(())
}

pub(super) fn incr(call: &mut Call<'_, '_>) -> CommandResult {
    let [key] = call.all()?;
    increment(call, key, 1)
}

pub(super) fn decr(call: &mut Call<'_, '_>) -> CommandResult {
    let [key] = call.all()?;
    increment(call, key, -1)
}

pub(super) fn incr_by(call: &mut Call<'_, '_>) -> CommandResult {
    let [key, by] = call.all()?;
    increment(call, key, parse_integer(by)?)
}

pub(super) fn decr_by(call: &mut Call<'_, '_>) -> CommandResult {
    let [key, by] = call.all()?;
    let by = parse_integer(by)?.checked_neg().ok_or(CommandError::DecrementOverflow)?;
    increment(call, key, by)
}

fn increment(call: &mut Call<'_, '_>, key: &[u8], by: i64) -> CommandResult {
    let (value, expires_at) = match call.keyspace.peek_string(key)? {
        Some(string) => (parse_integer(string.value)?, string.expires_at),
        None => (0, None),
    };
    let value = value.checked_add(by).ok_or(CommandError::Overflow)?;
    call.keyspace.set(key, itoa::Buffer::new().format(value).as_bytes(), expires_at);
    call.reply.integer(value);
    Ok(())
}

pub(super) fn incr_by_float(call: &mut Call<'_, '_>) -> CommandResult {
    let [key, by] = call.all()?;
    let (old, expires_at) = match call.keyspace.peek_string(key)? {
        Some(string) => (Number::parse(string.value)?, string.expires_at),
        None => (Number::parse(b"0")?, None),
    };
    let text = old.plus(Number::parse(by)?)?.to_text();
    call.keyspace.set(key, text.as_bytes(), expires_at);
    call.reply.bulk(text);
    Ok(())
}
