//! Commands on the bits of strings. Bit 0 is the highest of the first byte.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use std::ops::Range;

use chickadee_base::limits::VALUE_SIZE_MAX;

use crate::call::{Call, CommandResult};
use crate::error::CommandError;
use crate::number::{parse_integer, refuse_repeats};

const NOT_AN_OFFSET: CommandError =
    CommandError::Refused("ERR bit offset is not an integer or out of range");
const NOT_A_BIT: CommandError = CommandError::Refused("ERR bit is not an integer or out of range");

/// Parses an offset in units of `unit` bits, and returns it in bits. A read may lie beyond the
/// largest value of this node, and finds zeros there.
pub(crate) fn bit_offset(text: &[u8], unit: usize) -> Result<usize, CommandError> {
    let offset = parse_integer(text).ok().and_then(|offset| usize::try_from(offset).ok());
    let offset = offset.and_then(|offset| offset.checked_mul(unit));
    offset.filter(|offset| offset / 8 < VALUE_SIZE_MAX).ok_or(NOT_AN_OFFSET)
}

pub(crate) fn set_bit(call: &mut Call<'_, '_>) -> CommandResult {
    let [key, offset, bit] = call.all()?;
    let offset = bit_offset(offset, 1)?;
    let bit = match bit {
        b"0" => 0,
        b"1" => u8::MAX,
        _ => return Err(NOT_A_BIT),
    };
    let at = offset / 8;
    CommandError::check_length(at.saturating_add(1), call.keyspace.max_value_size())?;
    let mask = 0x80_u8 >> (offset % 8);
    let string = call.keyspace.peek_string_part(key, at..at.saturating_add(1))?;
    let old = string.bytes.first().copied();
    let expires_at = string.expires_at;
    let new = old.unwrap_or(0) & !mask | bit & mask;
    if old != Some(new) {
        call.keyspace.overwrite(key, (at, &[new]), expires_at)?;
    }
    call.reply.integer(i64::from(old.unwrap_or(0) & mask != 0));
    Ok(())
}

pub(crate) fn get_bit(call: &mut Call<'_, '_>) -> CommandResult {
    let [key, offset] = call.all()?;
    let offset = bit_offset(offset, 1)?;
    let at = offset / 8;
    let string = call.keyspace.string_part(key, at..at.saturating_add(1))?;
    let byte = string.bytes.first().copied().unwrap_or(0);
    call.reply.integer(i64::from(byte & 0x80 >> (offset % 8) != 0));
    Ok(())
}

/// Parses the `BIT` or `BYTE` option. Returns `true` for `BIT`.
fn counts_bits(unit: &[u8]) -> Result<bool, CommandError> {
    match unit.to_ascii_lowercase().as_slice() {
        b"bit" => Ok(true),
        b"byte" => Ok(false),
        _ => Err(CommandError::Syntax),
    }
}

/// Converts inclusive start and end indexes to a range of bits. Negative indexes count from the
/// end.
fn span(start: i64, end: i64, is_bits: bool, bytes: usize) -> Range<usize> {
    let (unit, of_byte) = if is_bits { (1, 8) } else { (8, 1) };
    let total = i64::try_from(bytes.saturating_mul(of_byte)).unwrap_or(i64::MAX);
    let resolve = |at: i64| if at < 0 { total.saturating_add(at).max(0) } else { at };
    let last = resolve(end).min(total.saturating_sub(1));
    let start = resolve(start);
    let end = last.saturating_add(1);
    if start >= end {
        return 0..0;
    }
    let bits = |at: i64| usize::try_from(at).unwrap_or(usize::MAX).saturating_mul(unit);
    bits(start)..bits(end)
}

/// Returns the mask of the bits in the byte at `at` that lie within the range.
fn mask(bits: &Range<usize>, at: usize) -> u8 {
    let first = at.saturating_mul(8);
    let before = bits.start.saturating_sub(first).min(8);
    let after = first.saturating_add(8).saturating_sub(bits.end).min(8);
    let cut = |bits: usize| u32::try_from(bits).unwrap_or(u32::MAX);
    let after_start = u8::MAX.checked_shr(cut(before)).unwrap_or(0);
    after_start & u8::MAX.checked_shl(cut(after)).unwrap_or(0)
}

fn count(value: &[u8], bits: &Range<usize>) -> usize {
    if bits.is_empty() {
        return 0;
    }
    let first = bits.start / 8;
    let last = bits.end.saturating_sub(1) / 8;
    let ones = |at: usize| (value.get(at).copied().unwrap_or(0) & mask(bits, at)).count_ones();
    let edges = if first == last { ones(first) } else { ones(first).saturating_add(ones(last)) };
    let between = value.get(first.saturating_add(1)..last).unwrap_or_default();
    let (words, rest) = between.as_chunks::<8>();
    let of_words = words.iter().map(|word| u64::from_le_bytes(*word).count_ones());
    let ones = of_words.chain(rest.iter().map(|byte| byte.count_ones()));
    ones.chain([edges]).map(|ones| ones as usize).sum()
}

/// Returns the position of the first bit in a range that equals `is_set`.
fn find(value: &[u8], bits: &Range<usize>, is_set: bool) -> Option<usize> {
    let start = bits.start / 8;
    let bytes = value.get(start..bits.end.div_ceil(8)).unwrap_or_default();
    let flip = if is_set { 0 } else { u8::MAX };
    let mut indexed = (start..).zip(bytes.iter().map(|byte| byte ^ flip));
    indexed.find_map(|(at, byte)| {
        let found = if byte == 0 { 0 } else { byte & mask(bits, at) };
        let bit = found.leading_zeros() as usize;
        (found != 0).then_some(at.saturating_mul(8).saturating_add(bit))
    })
}

pub(crate) fn bit_count(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], range) = call.first()?;
    let (start, end, is_bits) = match range {
        [] => (0, -1, false),
        [start, end] => (parse_integer(start)?, parse_integer(end)?, false),
        [start, end, unit] => (parse_integer(start)?, parse_integer(end)?, counts_bits(unit)?),
        _ => return Err(CommandError::Syntax),
    };
    let value = call.keyspace.string(key)?.map_or(&[][..], |string| string.value);
    let is_reversed = start < 0 && end < 0 && start > end;
    let bits = if is_reversed { 0..0 } else { span(start, end, is_bits, value.len()) };
    call.reply.count(count(value, &bits));
    Ok(())
}

pub(crate) fn bit_pos(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key, bit], range) = call.first()?;
    let is_set = match parse_integer(bit)? {
        0 => false,
        1 => true,
        _ => return Err(CommandError::Refused("ERR The bit argument must be 1 or 0.")),
    };
    let (start, is_bits, end) = match range {
        [] => (0, false, None),
        [start] => (parse_integer(start)?, false, None),
        [start, end] => (parse_integer(start)?, false, Some(parse_integer(end)?)),
        [start, end, unit] => {
            (parse_integer(start)?, counts_bits(unit)?, Some(parse_integer(end)?))
        }
        _ => return Err(CommandError::Syntax),
    };
    // A missing key counts as an infinite string of zeros.
    let Some(value) = call.keyspace.string(key)?.map(|string| string.value) else {
        call.reply.integer(if is_set { -1 } else { 0 });
        return Ok(());
    };
    let bits = span(start, end.unwrap_or(-1), is_bits, value.len());
    let found = find(value, &bits, is_set);
    let after = (!is_set && end.is_none() && !bits.is_empty()).then_some(bits.end);
    match found.or(after) {
        Some(at) => call.reply.count(at),
        None => call.reply.integer(-1),
    }
    Ok(())
}

/// Runs `BITOP`. Shorter strings are padded with zeros.
pub(crate) fn combine(call: &mut Call<'_, '_>) -> CommandResult {
    let ([operation, target], sources) = call.first()?;
    refuse_repeats(sources)?;
    let operation = operation.to_ascii_lowercase();
    // A call covers a whole string, so that the loop over its bytes is vectorized.
    let combine: fn(&mut Vec<u8>, &[u8]) = match operation.as_slice() {
        b"and" => |result, value| fold_bytes(result, value, |a, b| a & b),
        b"or" => |result, value| fold_bytes(result, value, |a, b| a | b),
        b"xor" => |result, value| fold_bytes(result, value, |a, b| a ^ b),
        b"not" if sources.len() == 1 => |_, _| {},
        b"not" => {
            let text = "ERR BITOP NOT must be called with a single source key.";
            return Err(CommandError::Refused(text));
        }
        _ => return Err(CommandError::Syntax),
    };
    let mut result: Option<Vec<u8>> = None;
    for source in sources {
        let value = call.keyspace.string(source)?.map_or(&[][..], |string| string.value);
        result = Some(match result {
            None if operation == b"not" => value.iter().map(|byte| !byte).collect(),
            None => value.to_vec(),
            Some(mut result) => {
                combine(&mut result, value);
                result
            }
        });
    }
    let result = result.unwrap_or_default();
    replace(call, target, &result)?;
    call.reply.count(result.len());
    Ok(())
}

/// Combines `result` with `value` byte by byte. The shorter of the two is padded with zeros.
fn fold_bytes(result: &mut Vec<u8>, value: &[u8], combine: impl Fn(u8, u8) -> u8) {
    result.resize(result.len().max(value.len()), 0);
    let (common, rest) = result.split_at_mut(value.len());
    for (byte, other) in common.iter_mut().zip(value) {
        *byte = combine(*byte, *other);
    }
    for byte in rest {
        *byte = combine(*byte, 0);
    }
}

/// Replaces the value of a key with a string, or removes the key if the string is empty.
fn replace(call: &mut Call<'_, '_>, key: &[u8], value: &[u8]) -> CommandResult {
    if value.is_empty() {
        if call.keyspace.peek(key).is_some() {
            call.keyspace.remove(key)?;
        }
    } else {
        call.keyspace.set(key, value, None);
    }
    Ok(())
}
