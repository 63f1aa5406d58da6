//! Counts the hits and misses of this node's clients.
//!
//! The reply to a command such as `GET` shows whether the key exists. The null of `HGET` and the 0
//! of `SISMEMBER` do not, so for such reads the executing node appends the result of its lookup.
//! Without that result, a read counts as a miss if its reply suggests a missing key.

use crate::command::script_trace::Lookups;
use crate::command::table::spec::Group;
use crate::command::{CommandSpec, Flags, Id, Runs};

/// The most digits that always fit into a `u64`.
const MAX_DIGITS: usize = 19;

/// The properties of a read command that are needed to interpret its reply.
#[derive(Clone, Copy, Debug)]
pub(super) struct Read {
    command: Id,
    /// The number of its arguments after the name.
    args: u32,
}

impl Read {
    /// Returns `None` for a command that is not counted. `args` is the number of its arguments,
    /// including the command name.
    #[inline]
    pub(super) fn of(row: &CommandSpec, args: usize) -> Option<Self> {
        let reads = row.flags.has(Flags::READONLY) && !row.flags.has(Flags::BLOCKING)
            || matches!(row.id, Id::GetEx | Id::GetDel | Id::GetSet | Id::HGetEx | Id::HGetDel);
        let args = u32::try_from(args.saturating_sub(1)).unwrap_or(u32::MAX);
        (reads && matches!(row.runs, Runs::Slot | Runs::FanOut(_)))
            .then_some(Self { command: row.id, args })
    }

    /// Returns whether a command reads one key, and its reply may not show whether that exists.
    #[inline]
    pub(super) fn needs_lookup(row: &CommandSpec) -> bool {
        row.flags.has(Flags::READONLY)
            && !matches!(row.id, Id::Get | Id::HGetAll | Id::SMembers)
            && !row.flags.has(Flags::BLOCKING)
            && row.runs == Runs::Slot
            && row.group != Group::Generic
            && row.keys.first == 1
            && row.keys.last == 1
    }

    /// Adds the hits and misses of a reply. Returns its length without the result of a lookup.
    #[inline]
    pub(super) fn count(self, reply: &[u8], lookups: &mut Lookups) -> usize {
        match reply.last() {
            Some(&Lookups::HIT) => lookups.hits += 1,
            Some(&Lookups::MISS) => lookups.misses += 1,
            _ => {
                self.infer(reply, lookups);
                return reply.len();
            }
        }
        reply.len() - 1
    }

    #[inline]
    fn infer(self, reply: &[u8], lookups: &mut Lookups) {
        let (keys, hits) = match (reply, self.command) {
            ([] | [b'-', ..], _) => return,
            ([b'_', ..] | [b'$' | b'*', b'-', ..] | [b'*' | b'%' | b'~', b'0', ..], _)
            | (b":0\r\n", Id::StrLen | Id::HLen | Id::LLen | Id::SCard | Id::ZCard)
            | (b":-2\r\n", Id::Ttl | Id::PTtl | Id::ExpireTime | Id::PExpireTime)
            | (b"+none\r\n", Id::Type) => (1, 0),
            (_, Id::MGet) => (self.args.into(), count_values(reply)),
            (_, Id::Exists | Id::Touch) => (self.args.into(), header(reply).map_or(0, |it| it.0)),
            (_, Id::HMGet | Id::HGetEx | Id::HGetDel) => (1, count_values(reply).min(1)),
            _ => (1_u64, 1),
        };
        lookups.hits += hits;
        lookups.misses += keys.saturating_sub(hits);
    }
}

/// Returns the number in the first line of a reply, and the bytes after that line. A null has the
/// number 0.
fn header(reply: &[u8]) -> Option<(u64, &[u8])> {
    let end = reply.iter().position(|byte| *byte == b'\r')?;
    let digits = reply.get(1..end)?.iter().take_while(|byte| byte.is_ascii_digit());
    let append = |number: u64, digit: &u8| number * 10 + u64::from(digit - b'0');
    Some((digits.take(MAX_DIGITS).fold(0, append), reply.get(end + 2..)?))
}

/// Returns the number of strings in an array of strings and nulls.
fn count_values(reply: &[u8]) -> u64 {
    let mut rest = header(reply).map(|(_, elements)| elements);
    let mut values = 0;
    while let Some(element) = rest
        && let Some((length, after)) = header(element)
    {
        let is_value = matches!(element, [b'$', b'0'..=b'9', ..]);
        values += u64::from(is_value);
        let skipped = if is_value { length.saturating_add(2) } else { 0 };
        rest = usize::try_from(skipped).ok().and_then(|skipped| after.get(skipped..));
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reply_of_a_missing_key_is_a_miss() {
        for (command, args, reply, expected) in [
            (Id::Get, 2, "$0\r\n\r\n", (1, 0)),
            (Id::Get, 2, "$-1\r\n", (0, 1)),
            (Id::Get, 2, "-TRYAGAIN\r\n", (0, 0)),
            (Id::HGetAll, 2, "%0\r\n", (0, 1)),
            (Id::MGet, 5, "*4\r\n$3\r\n_\r\n\r\n_\r\n$-1\r\n$0\r\n\r\n", (2, 2)),
            (Id::Exists, 4, ":1\r\n", (1, 2)),
            (Id::HMGet, 4, "*2\r\n_\r\n_\r\n", (0, 1)),
            (Id::LLen, 2, ":0\r\n", (0, 1)),
            (Id::GetBit, 3, ":0\r\n", (1, 0)),
        ] {
            let mut lookups = Lookups::default();
            Read::of(command.row(), args).unwrap().count(reply.as_bytes(), &mut lookups);
            assert_eq!((lookups.hits, lookups.misses), expected, "{command:?} {reply:?}");
        }
        assert!([Id::Set, Id::Scan, Id::EvalRo].iter().all(|id| Read::of(id.row(), 3).is_none()));
    }
}
