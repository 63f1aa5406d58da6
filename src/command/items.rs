//! Random selection and cursor scans, shared by hashes, sets and sorted sets.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use std::borrow::Cow;

use chickadee_base::resp::{Encoder, Proto, double_text};

use crate::call::{Args, CommandResult};
use crate::collections::{Draw, HashRef, Scanned, SetRef, SortedRef};
use crate::error::CommandError;
use crate::glob;
use crate::key::scan::Scan;
use crate::number::parse_signed_count;
use crate::sampling::{REPEATING_MAX, SampleSize, Sampler, batches};

/// A collection of named items, each with an optional payload.
pub(super) trait Items<'a>: Copy {
    /// The payload of an item: the value of a field, a score, or `()` in a set.
    type Payload;

    /// Returns the number of items.
    fn count(self) -> usize;

    /// Returns whether there are no items.
    fn is_empty(self) -> bool {
        self.count() == 0
    }

    /// Returns the items at `positions`, in that order.
    fn at_positions(self, positions: Vec<usize>) -> Vec<(&'a [u8], Self::Payload)>;

    /// Draws a few items at random. Returns `None` if drawing positions is cheaper.
    fn draw(self, draw: Draw<'_>) -> Option<Vec<(&'a [u8], Self::Payload)>>;

    /// Returns one page of a scan, starting at `cursor`.
    fn scan_page(self, cursor: u64, count: usize) -> Scanned<(&'a [u8], Self::Payload)>;

    /// Writes the payload of an item to the reply.
    fn write_payload(payload: Self::Payload, reply: &mut Encoder<'_>);

    /// Returns the payload as text, or `None` if items have no payload.
    fn text(payload: Self::Payload) -> Option<Cow<'a, [u8]>>;
}

impl<'a> Items<'a> for HashRef<'a> {
    type Payload = &'a [u8];

    fn count(self) -> usize {
        self.len()
    }

    // Without an index of expiries, counting may visit all fields.
    fn is_empty(self) -> bool {
        self.iter().next().is_none()
    }

    fn at_positions(self, positions: Vec<usize>) -> Vec<(&'a [u8], &'a [u8])> {
        self.all_at(positions.into_iter())
    }

    fn draw(self, draw: Draw<'_>) -> Option<Vec<(&'a [u8], &'a [u8])>> {
        self.sample(draw)
    }

    fn scan_page(self, cursor: u64, count: usize) -> Scanned<(&'a [u8], &'a [u8])> {
        self.scan(cursor, count)
    }

    fn write_payload(value: &'a [u8], reply: &mut Encoder<'_>) {
        reply.bulk(value);
    }

    fn text(value: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        Some(value.into())
    }
}

impl<'a> Items<'a> for SetRef<'a> {
    type Payload = ();

    fn count(self) -> usize {
        self.len()
    }

    fn at_positions(self, positions: Vec<usize>) -> Vec<(&'a [u8], ())> {
        self.all_at(positions.into_iter()).into_iter().map(|member| (member, ())).collect()
    }

    fn draw(self, draw: Draw<'_>) -> Option<Vec<(&'a [u8], ())>> {
        Some(self.sample(draw)?.into_iter().map(|member| (member, ())).collect())
    }

    fn scan_page(self, cursor: u64, count: usize) -> Scanned<(&'a [u8], ())> {
        let Scanned { cursor, items } = self.scan(cursor, count);
        Scanned { cursor, items: items.into_iter().map(|member| (member, ())).collect() }
    }

    fn write_payload((): (), _reply: &mut Encoder<'_>) {}

    fn text((): ()) -> Option<Cow<'a, [u8]>> {
        None
    }
}

impl<'a> Items<'a> for SortedRef<'a> {
    type Payload = f64;

    fn count(self) -> usize {
        self.len()
    }

    fn at_positions(self, positions: Vec<usize>) -> Vec<(&'a [u8], f64)> {
        self.all_at(positions.into_iter())
    }

    fn draw(self, draw: Draw<'_>) -> Option<Vec<(&'a [u8], f64)>> {
        self.sample(draw)
    }

    fn scan_page(self, cursor: u64, count: usize) -> Scanned<(&'a [u8], f64)> {
        self.scan(cursor, count)
    }

    fn write_payload(score: f64, reply: &mut Encoder<'_>) {
        reply.double(score);
    }

    fn text(score: f64) -> Option<Cow<'a, [u8]>> {
        Some(double_text(score).into_bytes().into())
    }
}

/// The options of `HRANDFIELD`, `SRANDMEMBER` and `ZRANDMEMBER`.
#[derive(Clone, Copy, Debug)]
pub(super) struct RandomSelection {
    /// The number of items. `None` requests a single item, which is not wrapped in an array.
    size: Option<SampleSize>,
    /// Whether the reply includes the payloads.
    with_payloads: bool,
}

impl RandomSelection {
    /// Parses the options. `with` is the name of the option that requests payloads.
    pub(super) fn parse(options: Args<'_>, with: Option<&str>) -> Result<Self, CommandError> {
        let is_with =
            |option: &[u8]| with.is_some_and(|with| option.eq_ignore_ascii_case(with.as_bytes()));
        let (count, rest) = match options {
            [] => return Ok(Self { size: None, with_payloads: false }),
            [_, _, ..] if with.is_none() => return Err(CommandError::Syntax),
            [count, rest @ ..] => (parse_signed_count(count)?, rest),
        };
        let with_payloads = match rest {
            [] => false,
            [option] if is_with(option) => true,
            _ => return Err(CommandError::Syntax),
        };
        if with_payloads && count.unsigned_abs() > i64::MAX.unsigned_abs() / 2 {
            return Err(CommandError::Refused("ERR value is out of range"));
        }
        Ok(Self { size: Some(SampleSize::of(count)), with_payloads })
    }

    /// Selects random items and writes them to the reply.
    pub(super) fn reply<'a, I: Items<'a>>(
        self,
        items: I,
        random: u64,
        reply: &mut Encoder<'_>,
    ) -> CommandResult {
        let mut sampler = Sampler::new(random);
        let Some(size) = self.size else {
            reply.optional(draw_distinct(items, &mut sampler, 1).first().map(|(name, _)| *name));
            return Ok(());
        };
        let nests = self.with_payloads && reply.proto() == Proto::Resp3;
        let width = if self.with_payloads && !nests { 2 } else { 1 };
        let write = |drawn: Vec<(&[u8], I::Payload)>, reply: &mut Encoder<'_>| {
            for (name, payload) in drawn {
                if nests {
                    reply.array(2);
                }
                reply.bulk(name);
                if self.with_payloads {
                    I::write_payload(payload, reply);
                }
            }
        };
        let (SampleSize::Distinct(count) | SampleSize::Repeating(count)) = size;
        let is_distinct = matches!(size, SampleSize::Distinct(_));
        let below = &mut |bound| sampler.below(bound);
        if let Some(drawn) = items.draw(Draw { count, is_distinct, below }) {
            reply.array(drawn.len().saturating_mul(width));
            write(drawn, reply);
            return Ok(());
        }
        let length = items.count();
        let (count, distinct) = match size {
            SampleSize::Distinct(_) => (count.min(length), sampler.distinct(length, count)),
            SampleSize::Repeating(_) if length == 0 => (0, Vec::new()),
            SampleSize::Repeating(..=REPEATING_MAX) => (count, Vec::new()),
            SampleSize::Repeating(_) => return Err(CommandError::ReplyTooLong),
        };
        reply.array(count.saturating_mul(width));
        let mut distinct = distinct.into_iter();
        // Work in batches, to stop early if the reply exceeds its limit.
        for batch in batches(count) {
            let position = |_| distinct.next().unwrap_or_else(|| sampler.below(length));
            write(items.at_positions((0..batch).map(position).collect()), reply);
            if reply.is_over() {
                break;
            }
        }
        Ok(())
    }
}

/// Returns `count` distinct items at random, or all if there are fewer.
pub(super) fn draw_distinct<'a, I: Items<'a>>(
    items: I,
    sampler: &mut Sampler,
    count: usize,
) -> Vec<(&'a [u8], I::Payload)> {
    let drawn = items.draw(Draw { count, is_distinct: true, below: &mut |it| sampler.below(it) });
    drawn.unwrap_or_else(|| items.at_positions(sampler.distinct(items.count(), count)))
}

/// Returns the options of a scan other than `NOVALUES`, and whether `NOVALUES` was among them.
fn split_no_values(mut options: Args<'_>) -> (Vec<&[u8]>, bool) {
    let mut others = Vec::new();
    let mut omits = false;
    while let [name, rest @ ..] = options {
        options = rest;
        if name.eq_ignore_ascii_case(b"NOVALUES") {
            omits = true;
        } else {
            // Every other option has a value, which may itself be the word `NOVALUES`.
            others.push(*name);
            others.extend(rest.first().copied());
            options = rest.get(1..).unwrap_or_default();
        }
    }
    (others, omits)
}

/// Writes one page of `HSCAN`, `SSCAN` or `ZSCAN`. `may_omit` allows the `NOVALUES` option.
pub(super) fn scan<'a, I: Items<'a>>(
    items: I,
    cursor: u64,
    options: Args<'_>,
    may_omit: bool,
    reply: &mut Encoder<'_>,
) -> CommandResult {
    if items.is_empty() {
        Scan::reply::<&[u8]>(0, &[], reply);
        return Ok(());
    }
    let (options, omits) = split_no_values(options);
    if omits && !may_omit {
        return Err(CommandError::Refused("ERR NOVALUES option can only be used in HSCAN"));
    }
    let Scan { count, pattern, kind: None, .. } = Scan::parse(b"0", &options)? else {
        return Err(CommandError::Syntax);
    };
    let scanned = items.scan_page(cursor, usize::try_from(count).unwrap_or(usize::MAX));
    let mut found: Vec<Cow<'_, [u8]>> = Vec::new();
    for (name, payload) in scanned.items {
        if pattern.is_none_or(|pattern| glob::matches(pattern, name)) {
            found.push(name.into());
            found.extend(I::text(payload).filter(|_| !omits));
        }
    }
    Scan::reply(scanned.cursor, &found, reply);
    Ok(())
}
