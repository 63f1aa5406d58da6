//! Counts the hits and misses of this node's clients.
//!
//! The executing node appends the results of its lookups to the reply. A backend may ignore the
//! request for them. They are then estimated: a null or an empty reply counts as a miss.

use chickadee_command::lookups::{Lookups, is_counted};
use chickadee_command::{CommandSpec, Id};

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
    /// Returns `None` for a command that is not counted. `args` includes the command name.
    #[inline]
    pub(super) fn of(spec: &CommandSpec, args: &[&[u8]]) -> Option<Self> {
        let count = u32::try_from(args.len().saturating_sub(1)).unwrap_or(u32::MAX);
        is_counted(spec, args).then_some(Self { command: spec.id, args: count })
    }

    /// Adds the hits and misses of a reply. Returns its length without their trailer.
    #[inline]
    pub(super) fn count(self, reply: &[u8], lookups: &mut Lookups) -> usize {
        let length = lookups.add_trailer(reply);
        if length == reply.len() {
            self.estimate(reply, lookups);
        }
        length
    }

    /// Adds the hits and misses that a reply without a trailer suggests.
    #[cold]
    fn estimate(self, reply: &[u8], lookups: &mut Lookups) {
        let (keys, hits) = match (self.command, reply) {
            (_, [] | [b'-', ..]) => return,
            (Id::MGet, _) => (self.args.into(), count_values(reply)),
            (Id::Exists | Id::Touch, _) => (self.args.into(), header(reply).map_or(0, |it| it.0)),
            (Id::HMGet, _) => (1, count_values(reply).min(1)),
            (_, [b'_', ..] | [b'$' | b'*', b'-', ..] | [b'*' | b'%' | b'~', b'0', ..])
            | (Id::StrLen | Id::HLen | Id::LLen | Id::SCard | Id::ZCard, b":0\r\n")
            | (Id::Ttl | Id::PTtl | Id::ExpireTime | Id::PExpireTime, b":-2\r\n")
            | (Id::Type, b"+none\r\n") => (1, 0),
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
    fn a_reply_is_interpreted_only_if_it_has_no_trailer() {
        for (command, args, reply, expected) in [
            (Id::Get, 2, "$0\r\n\r\n", (1, 0)),
            (Id::Get, 2, "$-1\r\n", (0, 1)),
            (Id::Get, 2, "-TRYAGAIN\r\n", (0, 0)),
            (Id::HGetAll, 2, "%0\r\n", (0, 1)),
            (Id::MGet, 5, "*4\r\n$3\r\n_\r\n\r\n_\r\n$-1\r\n$0\r\n\r\n", (2, 2)),
            (Id::Exists, 4, ":1\r\n", (1, 2)),
            (Id::HMGet, 4, "*2\r\n_\r\n_\r\n\x01", (1, 0)),
            (Id::LLen, 2, ":0\r\n\0", (0, 1)),
            (Id::HGet, 3, "_\r\n", (0, 1)),
            (Id::Get, 2, "-WRONGTYPE\r\n\x01", (1, 0)),
        ] {
            let mut lookups = Lookups::default();
            let args = vec![&b"k"[..]; args];
            Read::of(command.spec(), &args).unwrap().count(reply.as_bytes(), &mut lookups);
            assert_eq!((lookups.hits, lookups.misses), expected, "{command:?} {reply:?}");
        }
        assert!(
            [Id::Set, Id::Scan, Id::EvalRo].iter().all(|id| Read::of(id.spec(), &[]).is_none())
        );
    }
}
