//! `LCS`: the longest common subsequence of two strings.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use crate::call::{Call, CommandResult};
use crate::error::CommandError;
use crate::number::parse_integer;

/// The maximum number of byte pairs to compare. That many comparisons hold the shard lock for a few
/// milliseconds.
const PAIRS_MAX: usize = 4 * 1024 * 1024;

/// A common substring: its start in each string, and its length.
type Match = (usize, usize, usize);

#[derive(Clone, Copy, Debug, Default)]
struct Options {
    only_length: bool,
    with_indexes: bool,
    with_lengths: bool,
    shortest: usize,
}

impl Options {
    fn parse(mut rest: &[&[u8]]) -> Result<Self, CommandError> {
        let mut options = Self::default();
        while let Some((option, tail)) = rest.split_first() {
            rest = tail;
            match (option.to_ascii_lowercase().as_slice(), rest) {
                (b"idx", _) => options.with_indexes = true,
                (b"len", _) => options.only_length = true,
                (b"withmatchlen", _) => options.with_lengths = true,
                (b"minmatchlen", [shortest, tail @ ..]) => {
                    options.shortest = usize::try_from(parse_integer(shortest)?).unwrap_or(0);
                    rest = tail;
                }
                _ => return Err(CommandError::Syntax),
            }
        }
        if options.with_indexes && options.only_length {
            let text = "ERR If you want both the length and indexes, please just use IDX.";
            return Err(CommandError::Refused(text));
        }
        Ok(options)
    }
}

/// The length of the longest common subsequence for each pair of prefixes.
struct Table {
    lengths: Vec<u32>,
    width: usize,
}

impl Table {
    fn new(a: &[u8], b: &[u8]) -> Self {
        let width = b.len().saturating_add(1);
        let mut lengths = vec![0_u32; width];
        lengths.reserve_exact(a.len().saturating_mul(width));
        for byte in a {
            let above = lengths.len().saturating_sub(width);
            let mut last = 0_u32;
            lengths.push(0);
            for (at, other) in b.iter().enumerate() {
                let near = |at: usize| lengths.get(above.saturating_add(at)).copied().unwrap_or(0);
                let diagonal = near(at);
                let up = near(at.saturating_add(1));
                last = if byte == other { diagonal.saturating_add(1) } else { up.max(last) };
                lengths.push(last);
            }
        }
        Self { lengths, width }
    }

    fn at(&self, a: usize, b: usize) -> u32 {
        let index = a.saturating_mul(self.width).saturating_add(b);
        self.lengths.get(index).copied().unwrap_or(0)
    }

    /// Returns the common subsequence, and the substrings that it consists of. The substrings are
    /// listed from last to first.
    fn walk(&self, a: &[u8], b: &[u8]) -> (Vec<u8>, Vec<Match>) {
        let mut i = a.len();
        let mut j = b.len();
        let mut text = Vec::new();
        let mut pieces: Vec<Match> = Vec::new();
        while let (Some(before_i), Some(before_j)) = (i.checked_sub(1), j.checked_sub(1)) {
            if a.get(before_i) == b.get(before_j) {
                text.extend(a.get(before_i));
                match pieces.last_mut() {
                    Some((at_a, at_b, length)) if (*at_a, *at_b) == (i, j) => {
                        (*at_a, *at_b, *length) = (before_i, before_j, length.saturating_add(1));
                    }
                    _ => pieces.push((before_i, before_j, 1)),
                }
                (i, j) = (before_i, before_j);
            } else if self.at(before_i, j) > self.at(i, before_j) {
                i = before_i;
            } else {
                j = before_j;
            }
        }
        text.reverse();
        (text, pieces)
    }
}

pub(crate) fn lcs(call: &mut Call<'_, '_>) -> CommandResult {
    let ([first, second], options) = call.first()?;
    let not_strings =
        |_| CommandError::Refused("ERR The specified keys must contain string values");
    let mut pairs = 1_usize;
    let mut values = [Vec::new(), Vec::new()];
    for (key, value) in [first, second].into_iter().zip(&mut values) {
        let string = call.keyspace.string(key).map_err(not_strings)?;
        let text = string.map_or(&[][..], |string| string.value);
        pairs = pairs.saturating_mul(text.len().saturating_add(1));
        if pairs <= PAIRS_MAX {
            *value = text.to_vec();
        }
    }
    let [a, b] = values;
    let options = Options::parse(options)?;
    if pairs > PAIRS_MAX {
        let text = "ERR the strings are too long to be compared while other commands wait";
        return Err(CommandError::Refused(text));
    }
    let table = Table::new(&a, &b);
    let length = table.at(a.len(), b.len()) as usize;
    if options.only_length {
        call.reply.count(length);
        return Ok(());
    }
    let (text, mut pieces) = table.walk(&a, &b);
    if !options.with_indexes {
        call.reply.bulk(text);
        return Ok(());
    }
    pieces.retain(|(_, _, length)| *length >= options.shortest);
    call.reply.map(2);
    call.reply.bulk("matches");
    call.reply.array(pieces.len());
    for (at_a, at_b, length) in pieces {
        call.reply.array(if options.with_lengths { 3 } else { 2 });
        for start in [at_a, at_b] {
            call.reply.array(2);
            call.reply.count(start);
            call.reply.count(start.saturating_add(length).saturating_sub(1));
        }
        if options.with_lengths {
            call.reply.count(length);
        }
    }
    call.reply.bulk("len");
    call.reply.count(length);
    Ok(())
}
