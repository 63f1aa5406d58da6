//! Counts the hits and misses of this node's clients.
//!
//! The reply to a command such as `GET` shows whether the key exists. The null of `HGET` and the 0
//! of `SISMEMBER` do not, so for such reads the executing node appends the result of its lookup.

use crate::command::lookups::{Lookups, is_counted};
use crate::command::{CommandSpec, Id};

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
        let args = u32::try_from(args.saturating_sub(1)).unwrap_or(u32::MAX);
        is_counted(row).then_some(Self { command: row.id, args })
    }

    /// Returns whether a command is counted, and its reply does not show which keys exist.
    #[inline]
    pub(super) const fn needs_lookup(row: &CommandSpec) -> bool {
        is_counted(row) && Evidence::of(row.id).is_none()
    }

    /// Adds the hits and misses of a reply. Returns its length without the result of a lookup.
    #[inline]
    pub(super) fn count(self, reply: &[u8], lookups: &mut Lookups) -> usize {
        let Some(evidence) = Evidence::of(self.command) else { return lookups.add_trailer(reply) };
        let (keys, hits) = match (evidence, reply) {
            (_, [] | [b'-', ..]) => (0_u64, 0),
            (Evidence::Value, [b'_', ..] | [b'$', b'-', ..] | [b'*' | b'%' | b'~', b'0', ..])
            | (Evidence::Property, b":-2\r\n" | b"+none\r\n") => (1, 0),
            (Evidence::Value | Evidence::Property, _) => (1, 1),
            (Evidence::Values, _) => (self.args.into(), count_values(reply)),
            (Evidence::Count, _) => (self.args.into(), header(reply).map_or(0, |it| it.0)),
        };
        lookups.hits += hits;
        lookups.misses += keys.saturating_sub(hits);
        reply.len()
    }
}

/// The way in which a reply states which keys exist.
#[derive(Clone, Copy)]
enum Evidence {
    /// The whole value, which is null or an empty collection only for a missing key.
    Value,
    /// The TTL or the type, which have a special reply for a missing key.
    Property,
    /// A string or a null for each key.
    Values,
    /// The number of keys that exist.
    Count,
}

impl Evidence {
    #[inline]
    const fn of(command: Id) -> Option<Self> {
        Some(match command {
            Id::Get | Id::GetEx | Id::GetDel | Id::GetSet | Id::HGetAll | Id::SMembers => {
                Self::Value
            }
            Id::Ttl | Id::PTtl | Id::ExpireTime | Id::PExpireTime | Id::Type => Self::Property,
            Id::MGet => Self::Values,
            Id::Exists | Id::Touch => Self::Count,
            _ => return None,
        })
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
            (Id::HMGet, 4, "*2\r\n_\r\n_\r\n\x01", (1, 0)),
            (Id::LLen, 2, ":0\r\n\0", (0, 1)),
            (Id::GetBit, 3, ":0\r\n", (0, 0)),
        ] {
            let mut lookups = Lookups::default();
            Read::of(command.row(), args).unwrap().count(reply.as_bytes(), &mut lookups);
            assert_eq!((lookups.hits, lookups.misses), expected, "{command:?} {reply:?}");
        }
        assert!([Id::Set, Id::Scan, Id::EvalRo].iter().all(|id| Read::of(id.row(), 3).is_none()));
    }
}
