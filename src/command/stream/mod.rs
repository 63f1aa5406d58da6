//! Commands on streams.
//!
//! This file adds, lists, deletes and trims entries. `read` has `XREAD` and `XREADGROUP`, `group`
//! has the other commands on consumer groups, and `info` has `XINFO` and `XSETID`.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

pub(super) mod group;
pub(super) mod info;
pub(super) mod read;

use crate::collections::{EntryId, StreamHead, StreamRef, texts};
use crate::command::call::{Args, Call, CommandResult};
use crate::command::error::CommandError;
use crate::command::number::parse_integer;
use crate::command::table::Id;
use crate::resp::Encoder;

pub(super) const NO_ID: CommandError =
    CommandError::Refused("ERR Invalid stream ID specified as stream command argument");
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

/// The maximum number of entries in a stream node of Redis: `stream-node-max-entries`.
const NODE_ENTRIES: usize = 100;
/// The size in bytes at which Redis starts a new node: `stream-node-max-bytes`.
const NODE_BYTES: usize = 4096;
/// The default `LIMIT` of a trim with `~`, as in Redis.
const DEFAULT_LIMIT: usize = 100 * NODE_ENTRIES;

/// A removal of entries from the beginning of a stream.
#[derive(Clone, Copy, Debug)]
struct Trim {
    threshold: Threshold,
    /// The maximum number of entries to remove.
    limit: usize,
}

/// The criterion of a trim.
#[derive(Clone, Copy, Debug)]
enum Threshold {
    /// `MAXLEN`: remove the oldest entries beyond this length.
    Above(usize),
    /// `MINID`: remove the entries before this id.
    Before(EntryId),
}

fn parse_number(text: &[u8]) -> Result<u64, CommandError> {
    let text = str::from_utf8(text).ok().filter(|text| !text.starts_with('+'));
    text.and_then(|text| text.parse().ok()).ok_or(NO_ID)
}

/// Parses an id. `number` is the sequence number for an id that has only a time.
pub(super) fn parse_id(text: &[u8], number: u64) -> Result<EntryId, CommandError> {
    match text.iter().position(|byte| *byte == b'-') {
        Some(at) => {
            let (millis, rest) = text.split_at_checked(at).ok_or(NO_ID)?;
            let number = parse_number(rest.get(1..).unwrap_or_default())?;
            Ok(EntryId { millis: parse_number(millis)?, number })
        }
        None => Ok(EntryId { millis: parse_number(text)?, number }),
    }
}

impl NewId {
    fn parse(text: &[u8]) -> Result<Self, CommandError> {
        if text == b"*" {
            return Ok(Self::Now);
        }
        if let Some(millis) = text.strip_suffix(b"-*") {
            return Ok(Self::Of(parse_number(millis)?));
        }
        let id = parse_id(text, 0)?;
        if id == EntryId::default() {
            let text = "ERR The ID specified in XADD must be greater than 0-0";
            return Err(CommandError::Refused(text));
        }
        Ok(Self::Exactly(id))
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

impl Trim {
    /// Parses the arguments of `MAXLEN` or `MINID`. Returns the trim and the remaining arguments.
    fn parse<'a>(name: &[u8], args: Args<'a>) -> Result<(Self, Args<'a>), CommandError> {
        let (is_approximate, args) = match args {
            [b"~", rest @ ..] => (true, rest),
            [b"=", rest @ ..] => (false, rest),
            _ => (false, args),
        };
        let (threshold, mut rest) = args.split_first().ok_or(CommandError::Syntax)?;
        let threshold = if name.eq_ignore_ascii_case(b"MAXLEN") {
            let max = usize::try_from(parse_integer(threshold)?);
            let negative = |_| CommandError::Refused("ERR The MAXLEN argument must be >= 0.");
            Threshold::Above(max.map_err(negative)?)
        } else {
            Threshold::Before(parse_id(threshold, 0)?)
        };
        let mut limit = if is_approximate { DEFAULT_LIMIT } else { usize::MAX };
        if let [option, count, tail @ ..] = rest
            && option.eq_ignore_ascii_case(b"LIMIT")
        {
            let negative = |_| CommandError::Refused("ERR The LIMIT argument must be >= 0.");
            let count = usize::try_from(parse_integer(count)?).map_err(negative)?;
            if !is_approximate {
                let text = "ERR syntax error, LIMIT cannot be used without the special ~ option";
                return Err(CommandError::Refused(text));
            }
            limit = if count == 0 { usize::MAX } else { count };
            rest = tail;
        }
        Ok((Self { threshold, limit }, rest))
    }

    /// Returns the number of entries to remove from the start.
    fn count(self, stream: StreamRef<'_>) -> usize {
        let due = match self.threshold {
            Threshold::Above(max) => stream.len().saturating_sub(max),
            Threshold::Before(id) => {
                let before = stream.from(EntryId::FIRST).take_while(|(other, _)| *other < id);
                before.take(self.limit.saturating_add(1)).count()
            }
        };
        if due <= self.limit { due } else { in_whole_nodes(stream, self.limit) }
    }
}

/// Returns how many of the first `limit` entries would fill whole nodes in Redis, which removes no
/// part of a node under a limit.
fn in_whole_nodes(stream: StreamRef<'_>, limit: usize) -> usize {
    let mut whole = 0_usize;
    let mut bytes = 0_usize;
    for (count, (_, entry)) in (1..=limit).zip(stream.from(EntryId::FIRST)) {
        bytes = bytes.saturating_add(entry.len());
        if count.saturating_sub(whole) == NODE_ENTRIES || bytes >= NODE_BYTES {
            (whole, bytes) = (count, 0);
        }
    }
    whole
}

fn is_trim(name: &[u8]) -> bool {
    [&b"MAXLEN"[..], b"MINID"].iter().any(|option| name.eq_ignore_ascii_case(option))
}

pub(super) fn add(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], mut rest) = call.first()?;
    let mut must_exist = false;
    let mut trim = None;
    let id = loop {
        let (name, tail) = rest.split_first().ok_or(CommandError::Syntax)?;
        rest = tail;
        if name.eq_ignore_ascii_case(b"NOMKSTREAM") {
            must_exist = true;
        } else if is_trim(name) && trim.is_some() {
            let text =
                "ERR syntax error, MAXLEN and MINID options at the same time are not compatible";
            return Err(CommandError::Refused(text));
        } else if is_trim(name) {
            let (parsed, tail) = Trim::parse(name, rest)?;
            (trim, rest) = (Some(parsed), tail);
        } else {
            break NewId::parse(name)?;
        }
    };
    if rest.is_empty() || !rest.len().is_multiple_of(2) {
        return Err(CommandError::WrongArity(call.row.name));
    }
    let now = call.keyspace.now().0;
    if must_exist && call.keyspace.peek(key).is_none() {
        call.reply.null();
        return Ok(());
    }
    let id = id.after(call.keyspace.stream(key)?.head().last, now)?;
    call.keyspace.change_stream(key, |stream| {
        stream.push(id, rest);
        if let Some(trim) = trim {
            stream.remove_first(trim.count(stream.view()));
        }
    })?;
    call.reply.bulk(text_of(id));
    Ok(())
}

pub(super) fn text_of(id: EntryId) -> String {
    format!("{}-{}", id.millis, id.number)
}

pub(super) fn len(call: &mut Call<'_, '_>) -> CommandResult {
    let [key] = call.all()?;
    call.reply.count(call.keyspace.stream(key)?.len());
    Ok(())
}

/// Parses a bound of a range. A leading `(` makes it exclusive.
pub(super) fn parse_end(text: &[u8], is_lower: bool) -> Result<EntryId, CommandError> {
    let number = if is_lower { 0 } else { u64::MAX };
    match text {
        b"-" => Ok(EntryId::default()),
        b"+" => Ok(EntryId::LAST),
        [b'(', text @ ..] => {
            let id = parse_id(text, number)?;
            let (beside, error) = if is_lower {
                (id.next(), "ERR invalid start ID for the interval")
            } else {
                (id.previous(), "ERR invalid end ID for the interval")
            };
            beside.ok_or(CommandError::Refused(error))
        }
        _ => parse_id(text, number),
    }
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

pub(super) fn trim(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key, name], args) = call.first()?;
    if !is_trim(name) {
        return Err(CommandError::Syntax);
    }
    let (trim, []) = Trim::parse(name, args)? else { return Err(CommandError::Syntax) };
    let removed = trim.count(call.keyspace.stream(key)?);
    if removed > 0 {
        call.keyspace.change_stream(key, |stream| stream.remove_first(removed))?;
    }
    call.reply.count(removed);
    Ok(())
}
