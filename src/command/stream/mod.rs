//! Commands on streams.
//!
//! This file has `XADD`, `XLEN`, `XRANGE`, `XREVRANGE` and `XDEL`. `trim` trims streams, and
//! `delete` has `XDELEX` and `XACKDEL`, which take consumer groups into account. `read` has `XREAD`
//! and `XREADGROUP`, `group` has the other commands on consumer groups, and `info` has `XINFO` and
//! `XSETID`. `id` parses and formats entry ids.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

pub(super) mod delete;
pub(super) mod group;
pub(super) mod id;
pub(super) mod info;
pub(super) mod read;
pub(super) mod trim;

use chickadee_base::resp::Encoder;

use crate::call::{Call, CommandResult};
use crate::collections::{EntryId, StreamHead, texts};
use crate::error::CommandError;
use crate::number::parse_integer;
use crate::stream::id::{parse_end, parse_id, parse_number, text_of};
use crate::stream::trim::TrimOptions;
use crate::table::Id;

const TOO_LOW: CommandError = CommandError::Refused(
    "ERR The ID specified in XADD is equal or smaller than the target stream top item",
);

/// The id argument of `XADD`.
#[derive(Clone, Copy, Debug)]
enum NewId {
    /// `*`: an id from the current time.
    Now,
    /// `<millis>-*`: the next sequence number for this time.
    Of(u64),
    Exactly(EntryId),
}

impl NewId {
    fn parse(text: &[u8]) -> Result<Self, CommandError> {
        if text == b"*" {
            return Ok(Self::Now);
        }
        if let Some(millis) = text.strip_suffix(b"-*") {
            return Ok(Self::Of(parse_number(millis)?));
        }
        parse_id(text, 0).map(Self::Exactly)
    }

    /// Returns the id for a new entry, which must be greater than `last`.
    fn after(self, last: EntryId, now: u64) -> Result<EntryId, CommandError> {
        let full = CommandError::Refused(
            "ERR The stream has exhausted the last possible ID, unable to add more items",
        );
        let next = last.next().ok_or(full)?;
        let first = |millis| EntryId { millis, number: 0 }.max(EntryId::FIRST);
        let id = match self {
            Self::Now => return Ok(first(now).max(next)),
            Self::Of(millis) if millis == last.millis => next,
            Self::Of(millis) => first(millis),
            Self::Exactly(id) => id,
        };
        let is_of_time = !matches!(self, Self::Of(millis) if millis != id.millis);
        if id > last && is_of_time { Ok(id) } else { Err(TOO_LOW) }
    }
}

pub(super) fn add(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], args) = call.first()?;
    let (options, rest) = TrimOptions::parse(Id::XAdd, args)?;
    let id = rest.first().map(|id| NewId::parse(id)).transpose()?;
    let trim = options.trim()?;
    let entry = rest.get(1..).filter(|entry| !entry.is_empty() && entry.len().is_multiple_of(2));
    let (id, entry) = id.zip(entry).ok_or(CommandError::WrongArity(call.row.name))?;
    if matches!(id, NewId::Exactly(id) if id == EntryId::default()) {
        return Err(CommandError::Refused("ERR The ID specified in XADD must be greater than 0-0"));
    }
    let now = call.keyspace.now().0;
    if options.must_exist && call.keyspace.peek(key).is_none() {
        call.reply.null();
        return Ok(());
    }
    let id = id.after(call.keyspace.stream(key)?.head().last, now)?;
    let trimmed = call.keyspace.change_stream(key, |stream| {
        stream.push(id, entry);
        trim.map_or(0, |trim| trim.apply(stream))
    })?;
    if trimmed > 0 {
        call.also_notify(Id::XTrim, key);
    }
    call.reply.bulk(text_of(id));
    Ok(())
}

pub(super) fn len(call: &mut Call<'_, '_>) -> CommandResult {
    let [key] = call.all()?;
    call.reply.count(call.keyspace.stream(key)?.len());
    Ok(())
}

/// Writes an array of entries.
pub(super) fn answer<'e>(
    entries: impl Iterator<Item = (EntryId, &'e [u8])>,
    reply: &mut Encoder<'_>,
) {
    let entries: Vec<_> = entries.collect();
    reply.array(entries.len());
    for (id, entry) in entries {
        answer_one(id, Some(entry), reply);
        if reply.is_over() {
            break;
        }
    }
}

/// Writes an entry. A deleted entry has null in place of its fields.
pub(super) fn answer_one(id: EntryId, entry: Option<&[u8]>, reply: &mut Encoder<'_>) {
    reply.array(2);
    reply.bulk(text_of(id));
    let Some(entry) = entry else { return reply.null_array() };
    reply.array(texts(entry).count());
    texts(entry).for_each(|text| reply.bulk(text));
}

/// XRANGE and XREVRANGE.
pub(super) fn range(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key, first, second], options) = call.first()?;
    let is_reversed = call.row.id == Id::XRevRange;
    let (start, end) = if is_reversed { (second, first) } else { (first, second) };
    let start = parse_end(start, true)?;
    let end = parse_end(end, false)?;
    let max = match options {
        [] => None,
        [name, count] if name.eq_ignore_ascii_case(b"COUNT") => {
            Some(usize::try_from(parse_integer(count)?).unwrap_or(0))
        }
        _ => return Err(CommandError::Syntax),
    };
    let stream = call.keyspace.stream(key)?;
    if max == Some(0) && stream.head() != StreamHead::default() {
        call.reply.null_array();
        return Ok(());
    }
    let max = max.unwrap_or(usize::MAX);
    if is_reversed {
        let entries = stream.up_to(end).take_while(|(id, _)| *id >= start);
        answer(entries.take(max), call.reply);
    } else {
        let entries = stream.from(start).take_while(|(id, _)| *id <= end);
        answer(entries.take(max), call.reply);
    }
    Ok(())
}

pub(super) fn del(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], ids) = call.first()?;
    let ids = ids.iter().map(|id| parse_id(id, 0)).collect::<Result<Vec<_>, _>>()?;
    let mut removed = 0;
    if !call.keyspace.stream(key)?.is_empty() {
        removed = call
            .keyspace
            .change_stream(key, |stream| ids.iter().filter(|id| stream.remove(**id)).count())?;
    }
    call.reply.count(removed);
    Ok(())
}
