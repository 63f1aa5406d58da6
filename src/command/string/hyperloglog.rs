//! `PFADD`, `PFCOUNT` and `PFMERGE`: estimates of the number of distinct elements.
//!
//! The value is the same string as in Redis: `HYLL`, the encoding (0 dense, 1 sparse), 3 unused
//! bytes, 8 bytes in which Redis caches the count, and 16,384 registers. This code never uses the
//! cached count, and only marks it as invalid. Dense registers have 6 bits each; sparse ones are
//! run-length encoded. The estimator is from Otmar Ertl, "New cardinality estimation algorithms for
//! `HyperLogLog` sketches", <https://arxiv.org/abs/1702.01284>.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use std::borrow::Cow;
use std::iter::repeat_n;

use crate::call::{Call, CommandResult};
use crate::error::CommandError;
use crate::number::refuse_repeats;

const INVALID: CommandError =
    CommandError::Refused("WRONGTYPE Key is not a valid HyperLogLog string value.");
const CORRUPTED: CommandError = CommandError::Refused("INVALIDOBJ Corrupted HLL object detected");

const MAGIC: &[u8] = b"HYLL";
/// The size of the header in bytes.
const HEADER_LEN: usize = 16;
/// The offset of the header's byte that says whether Redis may use the count cached there.
const COUNT_FLAGS: usize = HEADER_LEN - 1;
const COUNT_INVALID: u8 = 0x80;
/// The bits of a hash that choose the register.
const INDEX_BITS: u32 = 14;
const REGISTERS: usize = 1 << INDEX_BITS;
/// The remaining bits of the hash. An element's *rank* is the position of the lowest set bit among
/// them, counted from 1.
const RANK_BITS: u32 = 64 - INDEX_BITS;
const DENSE: usize = HEADER_LEN + REGISTERS * 6 / 8;
/// The limits of the sparse encoding: its size in bytes, and the highest register value.
const SPARSE_MAX: usize = 3_000;
const RUN_VALUE_MAX: u8 = 32;
/// The factor of the estimate: 1 / (2 ln 2).
const ALPHA: f64 = 0.721_347_520_444_481_7;

/// The highest rank that each register has seen.
struct Registers(Vec<u8>);

/// `MurmurHash2`, 64 bits, by Austin Appleby, with the seed of Redis.
fn hash(element: &[u8]) -> u64 {
    const MULTIPLIER: u64 = 0xc6a4_a793_5bd1_e995;
    let mix = |word: u64| {
        let word = word.wrapping_mul(MULTIPLIER);
        (word ^ word >> 47).wrapping_mul(MULTIPLIER)
    };
    let (words, rest) = element.as_chunks::<8>();
    let mut hash = 0xadc8_3b19 ^ (element.len() as u64).wrapping_mul(MULTIPLIER);
    for word in words {
        hash = (hash ^ mix(u64::from_le_bytes(*word))).wrapping_mul(MULTIPLIER);
    }
    if !rest.is_empty() {
        let tail = rest.iter().rev().fold(0, |tail, byte| tail << 8 | u64::from(*byte));
        hash = (hash ^ tail).wrapping_mul(MULTIPLIER);
    }
    hash = (hash ^ hash >> 47).wrapping_mul(MULTIPLIER);
    hash ^ hash >> 47
}

/// Returns the register index of an element, and its rank from 1 to 51.
fn index_and_rank(element: &[u8]) -> (usize, u8) {
    let hash = hash(element);
    let index = usize::try_from(hash & (REGISTERS as u64).saturating_sub(1)).unwrap_or(0);
    let rest = hash >> INDEX_BITS | 1 << RANK_BITS;
    (index, u8::try_from(rest.trailing_zeros()).unwrap_or(0).saturating_add(1))
}

/// The registers of a value, as they are stored.
enum Encoding<'a> {
    Dense(&'a [u8]),
    Sparse(&'a [u8]),
}

impl<'a> Encoding<'a> {
    fn of(value: &'a [u8]) -> Result<Self, CommandError> {
        let body = value.get(HEADER_LEN..).filter(|_| value.starts_with(MAGIC)).ok_or(INVALID)?;
        match value.get(MAGIC.len()) {
            Some(0) if value.len() == DENSE => Ok(Self::Dense(body)),
            Some(1) => Ok(Self::Sparse(body)),
            _ => Err(INVALID),
        }
    }
}

/// Returns the four dense registers in three bytes. The first is in the lowest bits.
fn unpack([a, b, c]: [u8; 3]) -> [u8; 4] {
    [a & 63, (a >> 6 | b << 2) & 63, (b >> 4 | c << 4) & 63, c >> 2]
}

/// Like [`unpack`], for eight registers.
fn unpack_eight(packed: [u8; 6]) -> [u8; 8] {
    let mut bytes = [0; 8];
    bytes[..6].copy_from_slice(&packed);
    let bits = u64::from_le_bytes(bytes);
    let bits = bits & 0x00ff_ffff | bits << 8 & 0x00ff_ffff_0000_0000;
    let bits = bits & 0x0000_0fff_0000_0fff | bits << 4 & 0x0fff_0000_0fff_0000;
    (bits & 0x003f_003f_003f_003f | bits << 2 & 0x3f00_3f00_3f00_3f00).to_le_bytes()
}

/// Reverses [`unpack_eight`].
fn pack_eight(ranks: [u8; 8]) -> [u8; 6] {
    let bits = u64::from_le_bytes(ranks);
    let bits = bits & 0x003f_003f_003f_003f | bits >> 2 & 0x0fc0_0fc0_0fc0_0fc0;
    let bits = bits & 0x0000_0fff_0000_0fff | bits >> 4 & 0x00ff_f000_00ff_f000;
    let [packed @ .., _, _] = (bits & 0x00ff_ffff | bits >> 8 & 0xffff_ff00_0000).to_le_bytes();
    packed
}

/// Calls `visit` with the rank and the length of each run of sparse registers.
fn visit_runs(mut body: &[u8], mut visit: impl FnMut(u8, usize)) -> Result<(), CommandError> {
    let mut left = REGISTERS;
    while let Some(run) = body.split_off_first() {
        let (rank, more) = match run >> 6 {
            0 => (0, usize::from(*run)),
            1 => {
                let low = body.split_off_first().ok_or(CORRUPTED)?;
                (0, usize::from(run & 63) << 8 | usize::from(*low))
            }
            _ => ((run >> 2 & 31).saturating_add(1), usize::from(run & 3)),
        };
        let length = more.saturating_add(1);
        left = left.checked_sub(length).ok_or(CORRUPTED)?;
        visit(rank, length);
    }
    if left == 0 { Ok(()) } else { Err(CORRUPTED) }
}

impl Registers {
    fn new() -> Self {
        Self(vec![0; REGISTERS])
    }

    fn read(value: &[u8]) -> Result<Self, CommandError> {
        let mut all = Vec::with_capacity(REGISTERS);
        match Encoding::of(value)? {
            Encoding::Dense(body) => {
                all.resize(REGISTERS, 0);
                for (ranks, packed) in all.as_chunks_mut().0.iter_mut().zip(body.as_chunks().0) {
                    *ranks = unpack_eight(*packed);
                }
            }
            Encoding::Sparse(body) => {
                visit_runs(body, |rank, length| all.extend(repeat_n(rank, length)))?;
            }
        }
        Ok(Self(all))
    }

    /// Adds an element. Returns whether a register changed.
    fn add(&mut self, element: &[u8]) -> bool {
        let (index, rank) = index_and_rank(element);
        let Some(register) = self.0.get_mut(index).filter(|register| **register < rank) else {
            return false;
        };
        *register = rank;
        true
    }

    fn merge(&mut self, other: &Self) {
        for (own, other) in self.0.iter_mut().zip(&other.0) {
            *own = (*own).max(*other);
        }
    }

    /// Returns the sparse encoding, or `None` if the registers exceed its limits.
    fn runs(&self) -> Option<Vec<u8>> {
        // Each run takes at least a byte, and counting them is much faster than encoding them.
        let changes = self.0.iter().zip(self.0.get(1..)?).map(|(one, next)| u16::from(one != next));
        if usize::from(changes.fold(0, u16::wrapping_add)) > SPARSE_MAX {
            return None;
        }
        let mut out = Vec::new();
        let mut rest = &*self.0;
        while let Some(&value) = rest.first() {
            // Most registers are in long runs of zeros, so compare many at a time.
            let (blocks, _) = rest.as_chunks::<32>();
            let whole =
                blocks.iter().take_while(|it| **it == [value; 32]).count().saturating_mul(32);
            let more = rest.get(whole..)?.iter().take_while(|it| **it == value).count();
            let run = rest.split_off(..whole.saturating_add(more))?;
            if value > RUN_VALUE_MAX || out.len() > SPARSE_MAX {
                return None;
            }
            if value > 0 {
                for part in run.chunks(4) {
                    let length = u8::try_from(part.len()).ok()?.saturating_sub(1);
                    out.push(0x80 | value.saturating_sub(1) << 2 | length);
                }
            } else if let Ok(length @ 1..=64) = u8::try_from(run.len()) {
                out.push(length.saturating_sub(1));
            } else {
                let length = u16::try_from(run.len()).ok()?.saturating_sub(1);
                out.extend_from_slice(&(0x4000 | length).to_be_bytes());
            }
        }
        (out.len() <= SPARSE_MAX).then_some(out)
    }

    fn value(&self) -> Vec<u8> {
        let runs = self.runs();
        let mut out = MAGIC.to_vec();
        out.resize(HEADER_LEN, 0);
        // Mark the cardinality that Redis caches in the header as invalid.
        if let Some(byte) = out.last_mut() {
            *byte = COUNT_INVALID;
        }
        if let Some(runs) = runs {
            if let Some(encoding) = out.get_mut(MAGIC.len()) {
                *encoding = 1;
            }
            out.extend(runs);
            return out;
        }
        out.resize(DENSE, 0);
        let body = out.get_mut(HEADER_LEN..).unwrap_or_default();
        for (packed, ranks) in body.as_chunks_mut().0.iter_mut().zip(self.0.as_chunks().0) {
            *packed = pack_eight(*ranks);
        }
        out
    }
}

/// The number of registers with each rank. It is split over four tables, because consecutive
/// increments of one counter would wait for each other.
struct Histogram([[usize; 64]; 4]);

impl Histogram {
    fn of(groups: impl Iterator<Item = [u8; 4]>) -> Self {
        let mut tables = [[0; 64]; 4];
        for ranks in groups {
            for (table, rank) in tables.iter_mut().zip(ranks) {
                Self::add(table, rank, 1);
            }
        }
        Self(tables)
    }

    /// Counts the ranks of a value without expanding its registers.
    fn read(value: &[u8]) -> Result<Self, CommandError> {
        match Encoding::of(value)? {
            Encoding::Dense(body) => Ok(Self::of(body.as_chunks().0.iter().map(|it| unpack(*it)))),
            Encoding::Sparse(body) => {
                let mut tables = [[0; 64]; 4];
                visit_runs(body, |rank, length| Self::add(&mut tables[0], rank, length))?;
                Ok(Self(tables))
            }
        }
    }

    fn add(table: &mut [usize; 64], rank: u8, registers: usize) {
        if let Some(count) = table.get_mut(usize::from(rank)) {
            *count = count.wrapping_add(registers);
        }
    }

    #[expect(clippy::cast_precision_loss, reason = "there are 16,384 registers")]
    fn estimate(&self) -> u64 {
        let all = REGISTERS as f64;
        let max_rank = RANK_BITS as usize;
        let of = |rank: usize| self.0.iter().filter_map(|it| it.get(rank)).sum::<usize>() as f64;
        let mut sum = all * tau((all - of(max_rank.saturating_add(1))) / all);
        for rank in (1..=max_rank).rev() {
            sum = (sum + of(rank)) * 0.5;
        }
        estimate_from(sum, of(0))
    }
}

/// Returns the estimate, given the sum of 2^-rank over the used registers, and the number of the
/// others.
#[expect(clippy::cast_precision_loss, reason = "there are 16,384 registers")]
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it is a count")]
fn estimate_from(sum: f64, unused: f64) -> u64 {
    let all = REGISTERS as f64;
    (ALPHA * all * all / (sum + all * sigma(unused / all))).round() as u64
}

/// The highest rank that [`PAIR_WEIGHTS`] covers. Only one element in four billion exceeds it.
const WEIGHED_RANK_MAX: usize = 32;
/// The weight of an unused register, above any sum of the weights of used ones.
const UNUSED_WEIGHT: u64 = 1 << 46;
/// A bit in the weight of a pair with a higher rank.
const UNWEIGHED: u64 = 1 << 63;

/// The weight of each pair of dense registers. A used register weighs 2^(32 - rank).
#[expect(clippy::indexing_slicing, reason = "it is a constant")]
static PAIR_WEIGHTS: [u64; 1 << 12] = {
    const fn weight(rank: usize) -> u64 {
        if rank == 0 { UNUSED_WEIGHT } else { 1 << (WEIGHED_RANK_MAX - rank) }
    }
    let mut weights = [UNWEIGHED; 1 << 12];
    let mut pair = 0;
    while pair < weights.len() {
        if pair % 64 <= WEIGHED_RANK_MAX && pair / 64 <= WEIGHED_RANK_MAX {
            weights[pair] = weight(pair % 64) + weight(pair / 64);
        }
        pair += 1;
    }
    weights
};

/// Returns the same estimate as a [`Histogram`], from a sum of weights. Returns `None` for a sparse
/// value, or if a rank is too high.
#[expect(clippy::cast_precision_loss, reason = "both numbers have at most 46 bits")]
fn estimate_by_weights(value: &[u8]) -> Option<u64> {
    let Ok(Encoding::Dense(body)) = Encoding::of(value) else { return None };
    let mut total = 0_u64;
    let mut flags = 0;
    for &[a, b, c] in body.as_chunks().0 {
        let [a, b, c] = [a, b, c].map(usize::from);
        for pair in [a | (b & 15) << 8, b >> 4 | c << 4] {
            let weight = *PAIR_WEIGHTS.get(pair)?;
            total = total.wrapping_add(weight);
            flags |= weight;
        }
    }
    let sum = (total % UNUSED_WEIGHT) as f64 / (1_u64 << WEIGHED_RANK_MAX) as f64;
    (flags & UNWEIGHED == 0).then(|| estimate_from(sum, (total / UNUSED_WEIGHT) as f64))
}

fn tau(mut x: f64) -> f64 {
    if x == 0.0 || (x - 1.0).abs() < f64::EPSILON {
        return 0.0;
    }
    let mut weight = 1.0;
    let mut sum = 1.0 - x;
    loop {
        let before = sum;
        x = x.sqrt();
        weight *= 0.5;
        sum -= (1.0 - x).powi(2) * weight;
        if before.total_cmp(&sum).is_eq() {
            return sum / 3.0;
        }
    }
}

fn sigma(mut x: f64) -> f64 {
    if (x - 1.0).abs() < f64::EPSILON {
        return f64::INFINITY;
    }
    let mut weight = 1.0;
    let mut sum = x;
    loop {
        let before = sum;
        x *= x;
        sum += x * weight;
        weight += weight;
        if before.total_cmp(&sum).is_eq() {
            return sum;
        }
    }
}

/// Returns the registers stored at a key, or `None` if the key is missing.
fn registers(call: &mut Call<'_, '_>, key: &[u8]) -> Result<Option<Registers>, CommandError> {
    let string = call.keyspace.string(key)?;
    string.map(|string| Registers::read(string.value)).transpose()
}

/// Returns the byte offset of a dense register, and the position of its lowest bit in that byte.
fn dense_offset(index: usize) -> (usize, u32) {
    let bit = index.saturating_mul(6);
    (HEADER_LEN.saturating_add(bit / 8), u32::try_from(bit % 8).unwrap_or(0))
}

pub(crate) fn add(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], elements) = call.first()?;
    let Some(string) = call.keyspace.string(key)? else {
        let mut registers = Registers::new();
        for element in elements {
            registers.add(element);
        }
        call.keyspace.set(key, &registers.value(), None);
        call.reply.integer(1);
        return Ok(());
    };
    let expires_at = string.expires_at;
    if let Encoding::Sparse(_) = Encoding::of(string.value)? {
        let mut registers = Registers::read(string.value)?;
        let changed = elements.iter().filter(|element| registers.add(element)).count();
        if changed > 0 {
            call.keyspace.set(key, &registers.value(), expires_at);
        }
        call.reply.integer(i64::from(changed > 0));
        return Ok(());
    }
    // Most elements change no register of a dense value.
    let mut value = Cow::Borrowed(string.value);
    let mut first = usize::MAX;
    let mut end = 0;
    for element in elements {
        let (index, rank) = index_and_rank(element);
        let (at, shift) = dense_offset(index);
        let next = at.saturating_add(1);
        let byte = |at| value.get(at).copied().unwrap_or(0);
        let both = u16::from_le_bytes([byte(at), byte(next)]);
        if (both >> shift & 63) >= u16::from(rank) {
            continue;
        }
        let bytes = (both & !(63 << shift) | u16::from(rank) << shift).to_le_bytes();
        for (byte, new) in value.to_mut().iter_mut().skip(at).zip(bytes) {
            *byte = new;
        }
        (first, end) = (first.min(at), end.max(next.saturating_add(1)));
    }
    let Cow::Owned(mut value) = value else {
        call.reply.integer(0);
        return Ok(());
    };
    // Invalidate the cached count. A value that came from Redis may have one, and Redis would trust
    // it if the value is exported again.
    if let Some(flags) = value.get_mut(COUNT_FLAGS).filter(|it| **it & COUNT_INVALID == 0) {
        *flags |= COUNT_INVALID;
        first = COUNT_FLAGS;
    }
    // Write all changed registers at once.
    if let Some(part) = value.get(first..end.min(value.len())) {
        call.keyspace.overwrite(key, (first, part), expires_at)?;
    }
    call.reply.integer(1);
    Ok(())
}

pub(crate) fn count(call: &mut Call<'_, '_>) -> CommandResult {
    let ([], keys) = call.first()?;
    refuse_repeats(keys)?;
    let estimate = if let [key] = keys {
        match call.keyspace.string(key)? {
            Some(string) => match estimate_by_weights(string.value) {
                Some(estimate) => estimate,
                None => Histogram::read(string.value)?.estimate(),
            },
            None => 0,
        }
    } else {
        let mut all = Registers::new();
        for key in keys {
            if let Some(registers) = registers(call, key)? {
                all.merge(&registers);
            }
        }
        Histogram::of(all.0.as_chunks().0.iter().copied()).estimate()
    };
    call.reply.integer(i64::try_from(estimate).unwrap_or(i64::MAX));
    Ok(())
}

pub(crate) fn merge(call: &mut Call<'_, '_>) -> CommandResult {
    let ([target], sources) = call.first()?;
    refuse_repeats(sources)?;
    let expires_at = call.keyspace.peek(target).and_then(|entry| entry.expires_at);
    let mut all = registers(call, target)?.unwrap_or_else(Registers::new);
    for source in sources {
        if let Some(registers) = registers(call, source)? {
            all.merge(&registers);
        }
    }
    call.keyspace.set(target, &all.value(), expires_at);
    call.reply.ok();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dense_registers_round_trip_and_weigh_as_their_histogram() {
        for ranks in [2, 9, 33, 52] {
            let rank = |index: usize| hash(&index.to_le_bytes()).to_le_bytes()[0].rem_euclid(ranks);
            let registers = Registers((0..REGISTERS).map(rank).collect());
            let value = registers.value();
            let Ok(Encoding::Dense(body)) = Encoding::of(&value) else { panic!("it is sparse") };
            assert!(body.as_chunks().0.iter().flat_map(|it| unpack(*it)).eq(registers.0.clone()));
            assert_eq!(Registers::read(&value).unwrap().0, registers.0);
            let expected = Histogram::read(&value).unwrap().estimate();
            assert_eq!(estimate_by_weights(&value), (ranks <= 33).then_some(expected));
        }
    }
}
