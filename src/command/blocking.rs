//! Argument handling for blocking commands, such as `BLPOP` and `XREAD BLOCK`.
//!
//! When the primary of their slot executes them, these commands never block: they return the
//! available data, or null. After a null, the coordinator makes the client wait, and retries the
//! command when data may have arrived.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use std::time::Duration;

use chickadee_base::types::{BlocksRef, Kind};

use crate::call::Args;
use crate::collections::StreamRef;
use crate::error::CommandError;
use crate::sorted_set::score::parse_score;
use crate::stream::id::parse_id;
use crate::stream::read::{OptionArgs, ReadOptions, entries_after};
use crate::table::parse::{keys, streams};
use crate::table::spec::{CommandSpec, Flags, Group};
use crate::table::{Id, Property};

/// A *wait marker* says what a client that is blocked on a stream waits for. A marker that starts
/// with this byte names a consumer group. Other markers are entry ids.
const GROUP_MARKER: u8 = b'g';

/// The maximum number of arguments after the keys of `BLMPOP` and `BZMPOP`, as in `LEFT COUNT 9`.
const POP_OPTIONS_MAX: usize = 3;
/// The arguments after the key of `XADD` within which `MAXLEN` and its length must be.
const XADD_OPTIONS_MAX: usize = 6;

/// Returns the type of value that a command waits for, or `None` if it does not block.
pub fn awaited_kind(spec: &CommandSpec) -> Option<Kind> {
    let kind = match spec.group {
        Group::SortedSet => Kind::Sorted,
        Group::Stream => Kind::Stream,
        _ => Kind::List,
    };
    spec.flags.has(Flags::BLOCKING).then_some(kind)
}

/// The [`tolerance`] of a command that never waits for a blocked client.
pub const TOLERATES_ALL: u8 = u8::MAX;

/// Returns how many changes a key may have had since it woke a blocked client, before a command on
/// it must wait until that client has run.
///
/// Most commands could remove or show the client's item, and always wait. Those that only add must
/// not, or a queue with idle consumers would take one item for each round trip.
pub fn tolerance(spec: &CommandSpec, args: Args<'_>) -> u8 {
    match spec.id {
        Id::XAdd => {
            let mut options = args.iter().skip(2).take(XADD_OPTIONS_MAX);
            let length = options.find(|it| it.eq_ignore_ascii_case(b"maxlen")).and_then(|_| {
                options.take(2).find_map(|it| str::from_utf8(it).ok()?.parse::<u64>().ok())
            });
            length.and_then(|it| it.try_into().ok()).unwrap_or(TOLERATES_ALL)
        }
        Id::XTrim | Id::XDel => 0,
        Id::Get
        | Id::LPush
        | Id::RPush
        | Id::LPushX
        | Id::RPushX
        | Id::ZAdd
        | Id::Expire
        | Id::PExpire
        | Id::Watch => TOLERATES_ALL,
        _ if spec.group == Group::Stream || spec.flags.has(Flags::BLOCKING) => TOLERATES_ALL,
        _ => 0,
    }
}

/// Returns the wait marker for a stream key: either the id after which entries are awaited, or the
/// consumer group whose undelivered entries are awaited.
pub fn wait_marker<'a>(spec: &CommandSpec, args: Args<'a>, id: &'a [u8]) -> Vec<u8> {
    let member = ReadOptions::parse(spec, args).ok().and_then(|reads| reads.member);
    match (member, id) {
        (Some(member), _) => [&[GROUP_MARKER], member.group].concat(),
        // The id `+` asks for the stream's last entry. The client waits only if there was none, so
        // any entry ends the wait.
        (None, b"+") => b"0-0".to_vec(),
        (None, id) => id.to_vec(),
    }
}

/// Returns the consumer group that a wait marker names, or an empty slice if it names none.
pub fn group_of(mark: &[u8]) -> &[u8] {
    mark.strip_prefix(&[GROUP_MARKER]).unwrap_or_default()
}

/// Returns whether a client that waits on a key with the value `found` should wake up. It should if
/// the awaited data is present, or if its consumer group no longer exists.
pub fn is_ready(kind: Kind, found: Option<(Kind, BlocksRef<'_>)>, mark: &[u8]) -> bool {
    let blocks = match found {
        Some((of, blocks)) if of == kind => blocks,
        _ => return mark.first() == Some(&GROUP_MARKER),
    };
    if kind != Kind::Stream {
        return true;
    }
    let stream = StreamRef::new(blocks);
    let last = match mark.strip_prefix(&[GROUP_MARKER]) {
        Some(group) => stream.group(group).map(|group| group.last),
        None => parse_id(mark, 0).ok(),
    };
    last.is_none_or(|last| entries_after(stream, last).next().is_some())
}

/// Returns the argument position and the key for each `$` id of an `XREAD`.
pub fn last_ids<'a>(spec: &CommandSpec, args: Args<'a>) -> Vec<(usize, &'a [u8])> {
    let Some((keys, ids)) = streams(spec, args).filter(|_| spec.id == Id::XRead) else {
        return Vec::new();
    };
    let first = args.len().saturating_sub(ids.len());
    let named = (first..).zip(ids.iter().zip(keys));
    named.filter(|(_, (id, _))| **id == b"$").map(|(at, (_, key))| (at, *key)).collect()
}

/// Returns the timeout of a blocking command, or `None` if it waits indefinitely.
///
/// # Errors
/// The timeout is not a valid number of seconds.
pub fn timeout(spec: &CommandSpec, args: Args<'_>) -> Result<Option<Duration>, CommandError> {
    if spec.group == Group::Stream {
        // If the options are invalid, return a zero duration, so that the command runs once without
        // waiting. The primary then reports the error.
        let timeout = ReadOptions::parse(spec, args).map(|reads| reads.timeout);
        return Ok(timeout.unwrap_or(Some(Duration::ZERO)));
    }
    let timeout = if has_timeout_first(spec) { args.get(1) } else { args.last() };
    parse_timeout(timeout.copied().unwrap_or_default())
}

/// Returns whether the command can be tried on one key at a time. `BLMOVE` and `BRPOPLPUSH` cannot,
/// because they move an element between two keys.
pub fn may_split(spec: &CommandSpec) -> bool {
    !spec.id.has(Property::MovesItem)
}

/// Returns whether a blocked client keeps waiting if a key gets a value of another type. A group
/// consumer must learn that its stream is gone, and a list move that its destination is no list.
pub fn waits_despite_wrong_type(spec: &CommandSpec) -> bool {
    may_split(spec) && spec.id != Id::XReadGroup
}

/// Returns an equivalent command in which each option of a valid stream read occurs at most once.
/// This bounds the work that is done for each key.
pub fn without_repeated_options<'a>(spec: &CommandSpec, args: Args<'a>) -> Vec<&'a [u8]> {
    let reads = (spec.group == Group::Stream).then(|| ReadOptions::parse(spec, args));
    let Some(Ok(reads)) = reads else { return args.to_vec() };
    let name = args.get(..1).unwrap_or_default();
    let OptionArgs { group, count, block, no_ack, streams } = reads.given;
    [name, group, count, block, no_ack, streams].concat()
}

/// Splits a command into one single-key command for each of its keys. If the options are invalid,
/// it may return only the first command, which fails.
pub fn split_by_key<'a>(spec: &CommandSpec, args: Args<'a>) -> Vec<Vec<&'a [u8]>> {
    let Some((names, ids)) = streams(spec, args) else {
        // The name, the timeout and the number of keys precede the keys.
        let options = args.len().saturating_sub(keys(spec, args).count()).saturating_sub(3);
        let parts = if options > POP_OPTIONS_MAX { 1 } else { usize::MAX };
        return keys(spec, args).take(parts).map(|key| for_key(spec, args, key)).collect();
    };
    let parts = if ReadOptions::parse(spec, args).is_ok() { usize::MAX } else { 1 };
    let mut options = without_repeated_options(spec, args);
    options.truncate(options.len().saturating_sub(names.len().saturating_mul(2)));
    let named = names.iter().zip(ids).take(parts);
    named.map(|(key, id)| [options.as_slice(), &[*key, *id]].concat()).collect()
}

fn for_key<'a>(spec: &CommandSpec, args: Args<'a>, key: &'a [u8]) -> Vec<&'a [u8]> {
    let keys = args.get(2).filter(|_| has_timeout_first(spec)).and_then(|count| {
        let count: usize = str::from_utf8(count).ok()?.parse().ok()?;
        count.checked_add(3)
    });
    match (keys, args) {
        (Some(end), [name, timeout, ..]) => {
            let options = args.get(end..).unwrap_or_default();
            [&[*name, *timeout, b"1", key], options].concat()
        }
        (None, [name, .., timeout]) => vec![*name, key, *timeout],
        _ => args.to_vec(),
    }
}

/// Returns whether the timeout and the number of keys precede the keys, and options follow them.
pub fn has_timeout_first(spec: &CommandSpec) -> bool {
    matches!(spec.id, Id::BLMPop | Id::BZMPop)
}

/// Parses a timeout in seconds. 0 means no timeout.
pub(super) fn parse_timeout(text: &[u8]) -> Result<Option<Duration>, CommandError> {
    let refused = CommandError::Refused;
    let seconds =
        parse_score(text).map_err(|_| refused("ERR timeout is not a float or out of range"))?;
    if seconds < 0.0 {
        return Err(refused("ERR timeout is negative"));
    }
    // The timeout in milliseconds must fit in 63 bits.
    let longest = Duration::from_millis(i64::MAX.unsigned_abs());
    let timeout = Duration::try_from_secs_f64(seconds).ok().filter(|timeout| *timeout < longest);
    match timeout {
        Some(Duration::ZERO) if seconds == 0.0 => Ok(None),
        Some(timeout) => Ok(Some(timeout.max(Duration::from_millis(1)))),
        None => Err(refused("ERR timeout is out of range")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::parse::resolve;

    fn words(line: &str) -> Vec<&[u8]> {
        line.split(' ').map(str::as_bytes).collect()
    }

    #[test]
    fn timeouts_are_seconds() {
        assert_eq!(parse_timeout(b"0"), Ok(None));
        assert_eq!(parse_timeout(b"0.5"), Ok(Some(Duration::from_millis(500))));
        assert_eq!(parse_timeout(b"1e-9"), Ok(Some(Duration::from_millis(1))));
        for text in ["", "x", "-1", "inf", "nan", "1e300"] {
            assert!(parse_timeout(text.as_bytes()).is_err(), "{text}");
        }
    }

    #[test]
    fn a_command_splits_into_one_command_per_key() {
        for (line, one) in [
            ("blpop a b c 5", "blpop b 5"),
            ("bzpopmin a b 0", "bzpopmin b 0"),
            ("blmpop 5 3 a b c left count 9", "blmpop 5 1 b left count 9"),
            ("bzmpop 0 2 a b max", "bzmpop 0 1 b max"),
            ("xread block 5 streams a b 1 2", "xread block 5 streams b 2"),
        ] {
            let args = words(line);
            let spec = resolve(&args).expect("a command");
            assert_eq!(split_by_key(spec, &args).get(1), Some(&words(one)));
            assert!(timeout(spec, &args).is_ok() && awaited_kind(spec).is_some());
        }
    }

    #[test]
    fn surplus_options_are_not_copied_for_each_key() {
        for (line, parts) in [
            (
                "xread count 1 block 9 count 2 block 5 streams a b 1 2",
                "xread count 2 block 5 streams a 1,xread count 2 block 5 streams b 2",
            ),
            (
                "xreadgroup noack group f b group g c noack streams a b > 0",
                "xreadgroup group g c noack streams a >,xreadgroup group g c noack streams b 0",
            ),
            ("xread count x count 1 streams a b 1 2", "xread count x count 1 streams a 1"),
            ("blmpop 5 2 a b left count 1 count 1", "blmpop 5 1 a left count 1 count 1"),
        ] {
            let args = words(line);
            let spec = resolve(&args).expect("a command");
            assert_eq!(split_by_key(spec, &args), parts.split(',').map(words).collect::<Vec<_>>());
        }
    }
}
