//! Random selection and cursor scans, shared by hashes, sets and sorted sets.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use std::borrow::Cow;

use crate::collections::{HashRef, Scanned, SetRef, SortedRef};
use crate::command::call::{Args, Done};
use crate::command::error::CommandError;
use crate::command::glob;
use crate::command::key::scan::Scan;
use crate::command::sampling::{Chances, Wanted, parts};
use crate::resp::{Encoder, Proto, double_text};

/// A collection of named items, each with an optional payload.
pub(super) trait Items<'a>: Copy {
    /// The payload of an item: the value of a field, a score, or `()` in a set.
    type Other;

    /// Returns the number of items.
    fn count(self) -> usize;

    /// Returns the items at `positions`, in that order.
    fn some(self, positions: Vec<usize>) -> Vec<(&'a [u8], Self::Other)>;

    /// Returns one page of a scan, starting at `cursor`.
    fn step(self, cursor: u64, count: usize) -> Scanned<(&'a [u8], Self::Other)>;

    /// Writes the payload of an item to the reply.
    fn answer(other: Self::Other, reply: &mut Encoder<'_>);

    /// Returns the payload as text, or `None` if items have no payload.
    fn text(other: Self::Other) -> Option<Cow<'a, [u8]>>;
}

impl<'a> Items<'a> for HashRef<'a> {
    type Other = &'a [u8];

    fn count(self) -> usize {
        self.len()
    }

    fn some(self, positions: Vec<usize>) -> Vec<(&'a [u8], &'a [u8])> {
        self.all_at(positions.into_iter())
    }

    fn step(self, cursor: u64, count: usize) -> Scanned<(&'a [u8], &'a [u8])> {
        self.scan(cursor, count)
    }

    fn answer(value: &'a [u8], reply: &mut Encoder<'_>) {
        reply.bulk(value);
    }

    fn text(value: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        Some(value.into())
    }
}

impl<'a> Items<'a> for SetRef<'a> {
    type Other = ();

    fn count(self) -> usize {
        self.len()
    }

    fn some(self, positions: Vec<usize>) -> Vec<(&'a [u8], ())> {
        self.all_at(positions.into_iter()).into_iter().map(|member| (member, ())).collect()
    }

    fn step(self, cursor: u64, count: usize) -> Scanned<(&'a [u8], ())> {
        let Scanned { cursor, items } = self.scan(cursor, count);
        Scanned { cursor, items: items.into_iter().map(|member| (member, ())).collect() }
    }

    fn answer((): (), _reply: &mut Encoder<'_>) {}

    fn text((): ()) -> Option<Cow<'a, [u8]>> {
        None
    }
}

impl<'a> Items<'a> for SortedRef<'a> {
    type Other = f64;

    fn count(self) -> usize {
        self.len()
    }

    fn some(self, positions: Vec<usize>) -> Vec<(&'a [u8], f64)> {
        self.all_at(positions.into_iter())
    }

    fn step(self, cursor: u64, count: usize) -> Scanned<(&'a [u8], f64)> {
        self.scan(cursor, count)
    }

    fn answer(score: f64, reply: &mut Encoder<'_>) {
        reply.double(score);
    }

    fn text(score: f64) -> Option<Cow<'a, [u8]>> {
        Some(double_text(score).into_bytes().into())
    }
}

/// The options of `HRANDFIELD`, `SRANDMEMBER` and `ZRANDMEMBER`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Draw {
    /// The number of items. `None` requests a single item, which is not wrapped in an array.
    wanted: Option<Wanted>,
    /// Whether the reply includes the payloads.
    is_whole: bool,
}

impl Draw {
    /// Parses the options. `with` is the name of the option that requests payloads.
    pub(super) fn parse(options: Args<'_>, with: Option<&str>) -> Result<Self, CommandError> {
        let is_with =
            |option: &[u8]| with.is_some_and(|with| option.eq_ignore_ascii_case(with.as_bytes()));
        match options {
            [] => Ok(Self { wanted: None, is_whole: false }),
            [count] => Ok(Self { wanted: Some(Wanted::parse(count)?), is_whole: false }),
            [count, option] if is_with(option) => {
                Ok(Self { wanted: Some(Wanted::parse(count)?), is_whole: true })
            }
            _ => Err(CommandError::Syntax),
        }
    }

    /// Selects random items and writes them to the reply.
    pub(super) fn answer<'a, I: Items<'a>>(self, items: I, random: u64, reply: &mut Encoder<'_>) {
        let (mut chances, length) = (Chances::new(random), items.count());
        let (count, distinct) = match self.wanted {
            None => {
                let drawn = items.some(vec![chances.below(length)]);
                return reply.optional(drawn.first().map(|(name, _)| *name));
            }
            Some(Wanted::Distinct(count)) => {
                let positions = chances.distinct(length, count);
                (positions.len(), positions)
            }
            Some(Wanted::Any(count)) => (if length == 0 { 0 } else { count }, Vec::new()),
        };
        let nests = self.is_whole && reply.proto() == Proto::Resp3;
        reply.array(count.saturating_mul(if self.is_whole && !nests { 2 } else { 1 }));
        let mut distinct = distinct.into_iter();
        // Work in batches, to stop early if the reply exceeds its limit.
        for part in parts(count) {
            let position = |_| distinct.next().unwrap_or_else(|| chances.below(length));
            for (name, other) in items.some((0..part).map(position).collect()) {
                if nests {
                    reply.array(2);
                }
                reply.bulk(name);
                if self.is_whole {
                    I::answer(other, reply);
                }
            }
            if reply.is_over() {
                break;
            }
        }
    }
}

/// Writes one page of `HSCAN`, `SSCAN` or `ZSCAN`. `may_omit` allows the `NOVALUES` option.
pub(super) fn scan<'a, I: Items<'a>>(
    items: I,
    cursor: u64,
    (options, may_omit): (Args<'_>, bool),
    reply: &mut Encoder<'_>,
) -> Done {
    if items.count() == 0 {
        Scan::reply::<&[u8]>(0, &[], reply);
        return Ok(());
    }
    let (options, omits) = match options {
        [rest @ .., last] if options.len() % 2 == 1 && last.eq_ignore_ascii_case(b"NOVALUES") => {
            (rest, true)
        }
        _ => (options, false),
    };
    if omits && !may_omit {
        return Err(CommandError::Refused("ERR NOVALUES option can only be used in HSCAN"));
    }
    let Scan { count, pattern, kind: None, .. } = Scan::parse(b"0", options)? else {
        return Err(CommandError::Syntax);
    };
    let scanned = items.step(cursor, usize::try_from(count).unwrap_or(usize::MAX));
    let mut found: Vec<Cow<'_, [u8]>> = Vec::new();
    for (name, other) in scanned.items {
        if pattern.is_none_or(|pattern| glob::matches(pattern, name)) {
            found.push(name.into());
            found.extend(I::text(other).filter(|_| !omits));
        }
    }
    Scan::reply(scanned.cursor, &found, reply);
    Ok(())
}
