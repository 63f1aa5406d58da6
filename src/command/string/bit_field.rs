//! `BITFIELD`: integers of arbitrary width within a string.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use std::ops::Range;

use crate::call::{Args, Call, CommandResult};
use crate::error::CommandError;
use crate::keyspace::{EntryPart, NO_BYTES};
use crate::number::parse_integer;
use crate::string::bits::bit_offset;
use crate::table::Id;

const NO_TYPE: CommandError = CommandError::Refused(
    "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
);
const NO_OVERFLOW: CommandError = CommandError::Refused("ERR Invalid OVERFLOW type specified");
const ONLY_GET: CommandError =
    CommandError::Refused("ERR BITFIELD_RO only supports the GET subcommand");

/// The bytes that cost about as much as one more write, apart from its key.
const WRITE_OVERHEAD: usize = 256;

/// The handling of a number that does not fit its field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Overflow {
    /// Keep the lowest bits.
    Wrap,
    /// Store the nearest number that fits.
    Saturate,
    /// Store nothing.
    Fail,
}

/// An integer in a string.
#[derive(Clone, Copy, Debug)]
struct Field {
    is_signed: bool,
    /// 1 to 64 bits.
    width: u32,
    /// The bit offset in the string of its first bit, which is the most significant one.
    at: usize,
}

#[derive(Clone, Copy, Debug)]
enum Operation {
    Get,
    Set(i128, Overflow),
    Add(i128, Overflow),
}

impl Field {
    fn parse(kind: &[u8], offset: &[u8]) -> Result<Self, CommandError> {
        let (is_signed, width) = match kind.split_first() {
            Some((b'i', width)) => (true, width),
            Some((b'u', width)) => (false, width),
            _ => return Err(NO_TYPE),
        };
        let width = parse_integer(width).ok().and_then(|width| u32::try_from(width).ok());
        let widest = if is_signed { 64 } else { 63 };
        let width = width.filter(|width| (1..=widest).contains(width)).ok_or(NO_TYPE)?;
        let at = match offset.strip_prefix(b"#") {
            Some(nth) => bit_offset(nth, width as usize)?,
            None => bit_offset(offset, 1)?,
        };
        Ok(Self { is_signed, width, at })
    }

    /// Returns the start and the exclusive end of the bytes that the field touches.
    fn bytes(self) -> (usize, usize) {
        (self.at / 8, self.at.saturating_add(self.width as usize).div_ceil(8))
    }

    /// Returns the number of bits after the field in its last byte.
    fn trailing_bits(self) -> u32 {
        let end = self.at.saturating_add(self.width as usize) % 8;
        8_u32.saturating_sub(u32::try_from(end).unwrap_or(0)) % 8
    }

    /// Returns the bytes that the field touches, at most nine, as one number.
    fn window(self, value: &[u8]) -> u128 {
        let (start, end) = self.bytes();
        (start..end)
            .fold(0, |window, at| window << 8 | u128::from(value.get(at).copied().unwrap_or(0)))
    }

    fn mask(self) -> u128 {
        (1_u128 << self.width).saturating_sub(1)
    }

    fn number(self, bits: u128) -> i128 {
        let bits = (bits & self.mask()).cast_signed();
        let is_negative = self.is_signed && bits >> self.width.saturating_sub(1) == 1;
        if is_negative { bits.saturating_sub(1_i128 << self.width) } else { bits }
    }

    fn get(self, value: &[u8]) -> i128 {
        self.number(self.window(value) >> self.trailing_bits())
    }

    /// Returns the bytes that the field touches, with the field set to `number`.
    fn put(self, value: &[u8], number: i128) -> Vec<u8> {
        let (start, end) = self.bytes();
        let mask = self.mask() << self.trailing_bits();
        let number = (number.cast_unsigned() & self.mask()) << self.trailing_bits();
        let window = self.window(value) & !mask | number;
        let bytes = window.to_be_bytes();
        let length = end.saturating_sub(start);
        bytes.get(bytes.len().saturating_sub(length)..).unwrap_or_default().to_vec()
    }

    /// Applies the overflow rule. Returns `None` if the number must not be stored.
    fn fit(self, number: i128, overflow: Overflow) -> Option<i128> {
        let (lowest, highest) = if self.is_signed {
            let half = 1_i128 << self.width.saturating_sub(1);
            (half.saturating_neg(), half.saturating_sub(1))
        } else {
            (0, self.mask().cast_signed())
        };
        if (lowest..=highest).contains(&number) {
            return Some(number);
        }
        match overflow {
            Overflow::Wrap => Some(self.number(number.cast_unsigned())),
            Overflow::Saturate => Some(number.clamp(lowest, highest)),
            Overflow::Fail => None,
        }
    }
}

impl Operation {
    /// Returns the number to store, if any, and the number to reply with. `is_past_end` says
    /// whether the field reaches beyond the end of the string.
    fn apply(self, field: Field, value: &[u8], is_past_end: bool) -> (Option<i128>, Option<i128>) {
        let old = field.get(value);
        // As in Redis, a write that fails with an overflow still extends the string.
        let padding = is_past_end.then_some(old);
        let stored = |new: Option<i128>| new.filter(|new| *new != old).or(padding);
        match self {
            Self::Get => (None, Some(old)),
            Self::Set(number, overflow) => {
                // In an unsigned field, a negative number is reinterpreted as a large one.
                let is_large = !field.is_signed && number < 0;
                let number = if is_large { number.saturating_add(1 << 64) } else { number };
                let new = field.fit(number, overflow);
                (stored(new), new.map(|_| old))
            }
            Self::Add(by, overflow) => {
                let new = field.fit(old.saturating_add(by), overflow);
                (stored(new), new)
            }
        }
    }
}

fn parse(args: Args<'_>) -> Result<Vec<(Field, Operation)>, CommandError> {
    let mut operations = Vec::new();
    let mut overflow = Overflow::Wrap;
    let mut rest = args;
    while let Some((name, tail)) = rest.split_first() {
        let (operation, tail) = match (name.to_ascii_lowercase().as_slice(), tail) {
            (b"get", [kind, offset, tail @ ..]) => {
                ((Field::parse(kind, offset)?, Operation::Get), tail)
            }
            (name @ (b"set" | b"incrby"), [kind, offset, value, tail @ ..]) => {
                let field = Field::parse(kind, offset)?;
                let value = i128::from(parse_integer(value)?);
                let operation = if name == b"set" {
                    Operation::Set(value, overflow)
                } else {
                    Operation::Add(value, overflow)
                };
                ((field, operation), tail)
            }
            (b"overflow", [how, tail @ ..]) => {
                overflow = match how.to_ascii_lowercase().as_slice() {
                    b"wrap" => Overflow::Wrap,
                    b"sat" => Overflow::Saturate,
                    b"fail" => Overflow::Fail,
                    _ => return Err(NO_OVERFLOW),
                };
                rest = tail;
                continue;
            }
            _ => return Err(CommandError::Syntax),
        };
        operations.push(operation);
        rest = tail;
    }
    Ok(operations)
}

/// Returns whether a `BITFIELD` request is valid and has only `GET` operations. `args` includes the
/// command name and the key.
pub(crate) fn only_reads(args: &[&[u8]]) -> bool {
    let is_get = |(_, operation): &(Field, Operation)| matches!(operation, Operation::Get);
    parse(args.get(2..).unwrap_or_default()).is_ok_and(|all| all.iter().all(is_get))
}

/// A part of the string whose fields lie close together. It is read once, and written at most once.
struct Window {
    range: Range<usize>,
    /// The bytes of the range, as far as the string reaches.
    bytes: Vec<u8>,
    /// The changed part of `bytes`.
    changed: Option<Range<usize>>,
}

impl Window {
    /// Returns the windows of all fields in ascending order, with more than `gap` bytes between
    /// them. Their bytes are not read yet.
    fn around(operations: &[(Field, Operation)], gap: usize) -> Vec<Self> {
        let mut ranges: Vec<_> = operations.iter().map(|(field, _)| field.bytes()).collect();
        ranges.sort_unstable();
        let mut windows = Vec::<Self>::new();
        for (start, end) in ranges {
            match windows.last_mut() {
                Some(Self { range, .. }) if start <= range.end.saturating_add(gap) => {
                    range.end = range.end.max(end);
                }
                _ => windows.push(Self { range: start..end, bytes: Vec::new(), changed: None }),
            }
        }
        windows
    }

    /// Runs an operation on a field of this window, and returns the number to reply with.
    fn apply(&mut self, field: Field, operation: Operation) -> Option<i128> {
        let field =
            Field { at: field.at.saturating_sub(self.range.start.saturating_mul(8)), ..field };
        let (start, end) = field.bytes();
        let (new, answer) = operation.apply(field, &self.bytes, end > self.bytes.len());
        if let Some(new) = new {
            let part = field.put(&self.bytes, new);
            self.bytes.resize(self.bytes.len().max(end), 0);
            self.bytes.splice(start..end, part);
            let earlier = self.changed.take().unwrap_or(start..end);
            self.changed = Some(earlier.start.min(start)..earlier.end.max(end));
        }
        answer
    }
}

/// Runs `BITFIELD` and `BITFIELD_RO`.
pub(crate) fn run(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], args) = call.first()?;
    let operations = parse(args)?;
    let writes = operations.iter().filter(|(_, operation)| !matches!(operation, Operation::Get));
    if let Some(end) = writes.map(|(field, _)| field.bytes().1).max() {
        if call.row.id == Id::BitFieldRo {
            return Err(ONLY_GET);
        }
        CommandError::check_length(end, call.keyspace.max_value_size())?;
    }
    let EntryPart { expires_at, .. } = call.keyspace.string_part(key, NO_BYTES)?;
    // With this gap, all writes together cost no more than one write of the whole string.
    let mut windows = Window::around(&operations, WRITE_OVERHEAD.saturating_add(key.len()));
    // The lookup above has counted the use.
    call.keyspace.begins(Id::BitFieldRo);
    for window in &mut windows {
        window.bytes =
            call.keyspace.peek_string_part(key, window.range.clone())?.bytes.into_owned();
    }
    call.keyspace.begins(call.row.id);
    call.reply.array(operations.len());
    for (field, operation) in operations {
        let index = windows.partition_point(|window| window.range.end <= field.bytes().0);
        let answer = windows.get_mut(index).and_then(|window| window.apply(field, operation));
        match answer.and_then(|answer| i64::try_from(answer).ok()) {
            Some(answer) => call.reply.integer(answer),
            None => call.reply.null(),
        }
    }
    call.ensure_reply_fits()?;
    // The last window goes first, so that only the first write needs memory and can fail.
    for Window { range, bytes, changed } in windows.into_iter().rev() {
        let Some(changed) = changed else { continue };
        let at = range.start.saturating_add(changed.start);
        call.keyspace.overwrite(key, (at, bytes.get(changed).unwrap_or_default()), expires_at)?;
        // The other writes send no keyspace event.
        call.keyspace.begins(Id::BitFieldRo);
    }
    Ok(())
}
