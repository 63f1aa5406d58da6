//! Commands on lists.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use std::ops::Range;

use chickadee_base::limits::REPLY_LIMIT_MIN;
use chickadee_base::types::Kind;

use crate::blocking::parse_timeout;
use crate::call::{Args, Call, CommandResult};
use crate::collections::{ListMut, ListRef, Popped};
use crate::error::CommandError;
use crate::number::{counted_keys, parse_count, parse_integer, parse_signed_count};
use crate::table::Id;
use crate::table::spec::{CommandSpec, Flags};

const NO_SUCH_KEY: CommandError = CommandError::Refused("ERR no such key");
const OUT_OF_RANGE: CommandError = CommandError::Refused("ERR index out of range");

/// An end of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Left,
    Right,
}

impl End {
    fn parse(name: &[u8]) -> Result<Self, CommandError> {
        match name.to_ascii_lowercase().as_slice() {
            b"left" => Ok(Self::Left),
            b"right" => Ok(Self::Right),
            _ => Err(CommandError::Syntax),
        }
    }

    const fn of(id: Id) -> Self {
        match id {
            Id::LPush | Id::LPushX | Id::LPop | Id::BLPop => Self::Left,
            _ => Self::Right,
        }
    }

    /// Returns the command that pushes to this end.
    const fn push_command(self) -> Id {
        match self {
            Self::Left => Id::LPush,
            Self::Right => Id::RPush,
        }
    }

    /// Returns the command that pops from this end, and that blocks if `spec` does. Only the pop of
    /// a blocking command ends the turn of a woken client.
    const fn pop_command(self, spec: &CommandSpec) -> Id {
        match (self, spec.flags.has(Flags::BLOCKING)) {
            (Self::Left, false) => Id::LPop,
            (Self::Right, false) => Id::RPop,
            (Self::Left, true) => Id::BLPop,
            (Self::Right, true) => Id::BRPop,
        }
    }

    fn push(self, list: &mut ListMut<'_>, element: &[u8]) {
        match self {
            Self::Left => list.push_front(element),
            Self::Right => list.push_back(element),
        }
    }

    /// Returns up to `count` elements from this end.
    fn elements(self, list: ListRef<'_>, count: usize) -> Vec<Vec<u8>> {
        match self {
            Self::Left => list.from(0).take(count).map(<[u8]>::to_vec).collect(),
            Self::Right => list.before(list.len()).take(count).map(<[u8]>::to_vec).collect(),
        }
    }

    fn remove(self, list: &mut ListMut<'_>, count: usize) {
        let start = match self {
            Self::Left => 0,
            Self::Right => list.view().len().saturating_sub(count),
        };
        list.remove(start, count);
    }
}

/// Converts inclusive start and end indexes to a range. Negative indexes count from the end.
pub(super) fn range(start: i64, end: i64, length: usize) -> Range<usize> {
    let length = i64::try_from(length).unwrap_or(i64::MAX);
    let resolve = |at: i64| if at < 0 { length.saturating_add(at) } else { at };
    let start = resolve(start).max(0);
    let end = resolve(end).saturating_add(1).min(length);
    let position = |at: i64| usize::try_from(at).unwrap_or_default();
    position(start)..position(end).max(position(start))
}

/// Converts an index to a position, or returns `None` if it is out of range.
fn position(at: i64, length: usize) -> Option<usize> {
    let length = i64::try_from(length).unwrap_or(i64::MAX);
    let at = if at < 0 { length.checked_add(at)? } else { at };
    usize::try_from(at).ok().filter(|_| at < length)
}

/// Runs `LPUSH`, `RPUSH`, `LPUSHX` and `RPUSHX`.
pub(super) fn push(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], elements) = call.first()?;
    let needs_list = matches!(call.row.id, Id::LPushX | Id::RPushX);
    if needs_list && call.keyspace.list(key)?.is_empty() {
        call.reply.integer(0);
        return Ok(());
    }
    let end = End::of(call.row.id);
    let length = call.keyspace.change_list(key, |list| {
        for element in elements {
            end.push(list, element);
        }
        list.view().len()
    })?;
    call.reply.count(length);
    Ok(())
}

/// LPOP and RPOP.
pub(super) fn pop(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], options) = call.first()?;
    let count = match options {
        [] => None,
        [count] => Some(parse_count(count)?),
        _ => return Err(CommandError::WrongArity(call.row.name)),
    };
    let end = End::of(call.row.id);
    if count.is_none()
        && let Popped::Element(element) = pop_short(call, key, end)?
    {
        call.reply.bulk(element);
        return Ok(());
    }
    let list = call.keyspace.list(key)?;
    if list.is_empty() {
        match count {
            Some(_) => call.reply.null_array(),
            None => call.reply.null(),
        }
        return Ok(());
    }
    let elements = end.elements(list, count.unwrap_or(1));
    if count.is_some() {
        call.reply.array(elements.len());
    }
    take(call, key, end, &elements)
}

/// Pops an element if it is so short that the reply cannot exceed even the lowest reply limit. This
/// fast path needs only one lookup. A longer element stays in the list, because it may be removed
/// only after a check that the reply fits (see `take`).
fn pop_short(call: &mut Call<'_, '_>, key: &[u8], end: End) -> Result<Popped, CommandError> {
    const SHORT: usize = REPLY_LIMIT_MIN / 2;
    call.keyspace.change_list(key, |list| list.pop(end == End::Left, SHORT))
}

/// Writes `elements` to the reply and removes them from the given end.
fn take(call: &mut Call<'_, '_>, key: &[u8], end: End, elements: &[Vec<u8>]) -> CommandResult {
    for element in elements {
        call.reply.bulk(element);
    }
    call.ensure_reply_fits()?;
    if !elements.is_empty() {
        call.keyspace.change_list(key, |list| end.remove(list, elements.len()))?;
    }
    Ok(())
}

pub(super) fn len(call: &mut Call<'_, '_>) -> CommandResult {
    let [key] = call.all()?;
    call.reply.count(call.keyspace.list(key)?.len());
    Ok(())
}

pub(super) fn get_range(call: &mut Call<'_, '_>) -> CommandResult {
    let [key, start, end] = call.all()?;
    let start = parse_integer(start)?;
    let end = parse_integer(end)?;
    let list = call.keyspace.list(key)?;
    let range = range(start, end, list.len());
    call.reply.array(range.len());
    list.from(range.start).take(range.len()).for_each(|element| call.reply.bulk(element));
    Ok(())
}

pub(super) fn index(call: &mut Call<'_, '_>) -> CommandResult {
    let [key, at] = call.all()?;
    let list = call.keyspace.list(key)?;
    if list.is_empty() {
        call.reply.null();
        return Ok(());
    }
    let at = parse_integer(at)?;
    let position = position(at, list.len());
    call.reply.optional(position.and_then(|position| list.from(position).next()));
    Ok(())
}

pub(super) fn set(call: &mut Call<'_, '_>) -> CommandResult {
    let [key, at, element] = call.all()?;
    let length = call.keyspace.list(key)?.len();
    if length == 0 {
        return Err(NO_SUCH_KEY);
    }
    let position = position(parse_integer(at)?, length).ok_or(OUT_OF_RANGE)?;
    call.keyspace.change_list(key, |list| list.set(position, element))?;
    call.reply.ok();
    Ok(())
}

pub(super) fn insert(call: &mut Call<'_, '_>) -> CommandResult {
    let [key, side, pivot, element] = call.all()?;
    let offset = match side.to_ascii_lowercase().as_slice() {
        b"before" => 0,
        b"after" => 1,
        _ => return Err(CommandError::Syntax),
    };
    let list = call.keyspace.list(key)?;
    if list.is_empty() {
        call.reply.integer(0);
        return Ok(());
    }
    let Some(position) = list.from(0).position(|other| other == pivot) else {
        call.reply.integer(-1);
        return Ok(());
    };
    let length = call.keyspace.change_list(key, |list| {
        list.insert(position.saturating_add(offset), element);
        list.view().len()
    })?;
    call.reply.count(length);
    Ok(())
}

pub(super) fn rem(call: &mut Call<'_, '_>) -> CommandResult {
    let [key, count, element] = call.all()?;
    let count = parse_integer(count)?;
    let max = match usize::try_from(count.unsigned_abs()) {
        Ok(0) | Err(_) => usize::MAX,
        Ok(max) => max,
    };
    let list = call.keyspace.list(key)?;
    let matching = |(_, other): &(usize, &[u8])| *other == element;
    // Positions are in descending order, so that a removal does not shift the remaining ones.
    let removed: Vec<usize> = if count < 0 {
        let matches = list.before(list.len()).enumerate().filter(matching).take(max);
        let last = list.len().saturating_sub(1);
        matches.map(|(offset, _)| last.saturating_sub(offset)).collect()
    } else {
        let found = list.from(0).enumerate().filter(matching).take(max);
        let mut found: Vec<usize> = found.map(|(position, _)| position).collect();
        found.reverse();
        found
    };
    if !removed.is_empty() {
        call.keyspace.change_list(key, |list| list.remove_all(&removed))?;
    }
    call.reply.count(removed.len());
    Ok(())
}

pub(super) fn trim(call: &mut Call<'_, '_>) -> CommandResult {
    let [key, start, end] = call.all()?;
    let start = parse_integer(start)?;
    let end = parse_integer(end)?;
    let length = call.keyspace.list(key)?.len();
    let kept = range(start, end, length);
    if kept.is_empty() && length > 0 {
        call.keyspace.remove(key)?;
    } else if kept.len() < length {
        call.keyspace.change_list(key, |list| {
            list.remove(kept.end, length.saturating_sub(kept.end));
            list.remove(0, kept.start);
        })?;
    } else if length > 0 {
        // As in Redis, `WATCH` and key events notice a trim that removes nothing.
        call.keyspace.change(key, Kind::List, &mut |blocks| ListMut::new(blocks).touch())?;
    }
    call.reply.ok();
    Ok(())
}

/// The options of LPOS.
struct PosOptions {
    rank: i64,
    count: Option<usize>,
    max: usize,
}

impl PosOptions {
    fn parse(options: Args<'_>) -> Result<Self, CommandError> {
        let mut parsed = Self { rank: 1, count: None, max: 0 };
        for option in options.chunks(2) {
            let [name, value] = option else { return Err(CommandError::Syntax) };
            let refused = CommandError::Refused;
            let size = |text| parse_count(value).map_err(|_| refused(text));
            match name.to_ascii_lowercase().as_slice() {
                b"rank" => {
                    parsed.rank = parse_signed_count(value)?;
                    if parsed.rank == 0 {
                        return Err(refused(
                            "ERR RANK can't be zero: use 1 to start from the first match, 2 from the \
                             second ... or use negative to start from the end of the list",
                        ));
                    }
                }
                b"count" => parsed.count = Some(size("ERR COUNT can't be negative")?),
                b"maxlen" => parsed.max = size("ERR MAXLEN can't be negative")?,
                _ => return Err(CommandError::Syntax),
            }
        }
        Ok(parsed)
    }
}

pub(super) fn pos(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key, element], options) = call.first()?;
    let PosOptions { rank, count, max } = PosOptions::parse(options)?;
    let list = call.keyspace.list(key)?;
    let length = list.len();
    let max = if max == 0 { length } else { max };
    let skipped = usize::try_from(rank.unsigned_abs()).unwrap_or(usize::MAX).saturating_sub(1);
    let wanted = match count {
        None => 1,
        Some(0) => usize::MAX,
        Some(count) => count,
    };
    let found: Vec<usize> = if rank < 0 {
        let all = list.before(length).take(max).enumerate();
        let matches = all.filter(|(_, other)| *other == element).skip(skipped).take(wanted);
        let last = length.saturating_sub(1);
        matches.map(|(offset, _)| last.saturating_sub(offset)).collect()
    } else {
        let all = list.from(0).take(max).enumerate().filter(|(_, other)| *other == element);
        all.skip(skipped).take(wanted).map(|(position, _)| position).collect()
    };
    match (count, found.first()) {
        (None, Some(position)) => call.reply.count(*position),
        (None, None) => call.reply.null(),
        (Some(_), _) => {
            call.reply.array(found.len());
            for position in found {
                call.reply.count(position);
            }
        }
    }
    Ok(())
}

/// Runs `LMOVE`, `RPOPLPUSH` and their blocking variants.
pub(super) fn transfer(call: &mut Call<'_, '_>) -> CommandResult {
    let ([source, target], ends) = call.first()?;
    let (from, to) = match ends {
        [from, to, ..] => (End::parse(from)?, End::parse(to)?),
        _ => (End::Right, End::Left),
    };
    if let [timeout] | [_, _, timeout] = ends {
        parse_timeout(timeout)?;
    }
    let Some(element) = from.elements(call.keyspace.list(source)?, 1).pop() else {
        call.reply.null();
        return Ok(());
    };
    call.keyspace.list(target)?;
    call.reply.bulk(&element);
    call.ensure_reply_fits()?;
    call.keyspace.begins(to.push_command());
    // A rotation needs only one write, unless its pop must end the turn of a woken client.
    if source == target && !call.row.flags.has(Flags::BLOCKING) {
        call.keyspace.change_list(source, |list| {
            from.remove(list, 1);
            to.push(list, &element);
        })?;
        call.also_notify(from.pop_command(call.row), source);
        return Ok(());
    }
    call.keyspace.change_list(target, |list| to.push(list, &element))?;
    call.keyspace.begins(from.pop_command(call.row));
    call.keyspace.change_list(source, |list| from.remove(list, 1))
}

/// Runs `LMPOP` and `BLMPOP`. `args` starts at the number of keys.
fn pop_first(call: &mut Call<'_, '_>, args: Args<'_>) -> CommandResult {
    let (keys, options) = counted_keys(args)?;
    let Some((end, options)) = options.split_first() else { return Err(CommandError::Syntax) };
    let end = End::parse(end)?;
    let count = match options {
        [] => 1,
        [name, count] if name.eq_ignore_ascii_case(b"COUNT") => {
            let count = parse_integer(count).ok().and_then(|count| usize::try_from(count).ok());
            let refused = CommandError::Refused("ERR count should be greater than 0");
            count.filter(|count| *count > 0).ok_or(refused)?
        }
        _ => return Err(CommandError::Syntax),
    };
    for key in keys {
        let elements = end.elements(call.keyspace.list(key)?, count);
        if !elements.is_empty() {
            call.reply.array(2);
            call.reply.bulk(key);
            call.reply.array(elements.len());
            call.keyspace.begins(end.pop_command(call.row));
            return take(call, key, end, &elements);
        }
    }
    call.reply.null_array();
    Ok(())
}

pub(super) fn mpop(call: &mut Call<'_, '_>) -> CommandResult {
    let ([], args) = call.first()?;
    pop_first(call, args)
}

pub(super) fn blocking_mpop(call: &mut Call<'_, '_>) -> CommandResult {
    let ([timeout], args) = call.first()?;
    parse_timeout(timeout)?;
    pop_first(call, args)
}

/// Runs `BLPOP` and `BRPOP`: pops from the first non-empty list. This function never blocks. If all
/// lists are empty, it replies with null; `cluster/routing/dispatch/blocking` then makes the client
/// wait, and retries the command.
pub(super) fn blocking_pop(call: &mut Call<'_, '_>) -> CommandResult {
    let ([], args) = call.first()?;
    let Some((timeout, keys)) = args.split_last() else {
        return Err(CommandError::WrongArity(call.row.name));
    };
    parse_timeout(timeout)?;
    let end = End::of(call.row.id);
    for key in keys {
        let popped = pop_short(call, key, end)?;
        if popped == Popped::Nothing {
            continue;
        }
        call.reply.array(2);
        call.reply.bulk(key);
        if let Popped::Element(element) = popped {
            call.reply.bulk(element);
            return Ok(());
        }
        let elements = end.elements(call.keyspace.list(key)?, 1);
        return take(call, key, end, &elements);
    }
    call.reply.null_array();
    Ok(())
}
