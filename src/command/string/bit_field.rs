//! `BITFIELD`: integers of arbitrary width within a string.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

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

/// If all fields of a command lie within this many bytes, they are stored in a single write.
const WINDOW: usize = 64 * 1024;
/// The maximum number of fields in a command whose fields span more than `WINDOW` bytes. It is
/// limited because each field then needs its own write.
const SCATTERED_MAX: usize = 64;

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
    fn parse(kind: &[u8], offset: &[u8], max_len: usize) -> Result<Self, CommandError> {
        let (is_signed, width) = match kind.split_first() {
            Some((b'i', width)) => (true, width),
            Some((b'u', width)) => (false, width),
            _ => return Err(NO_TYPE),
        };
        let width = parse_integer(width).ok().and_then(|width| u32::try_from(width).ok());
        let widest = if is_signed { 64 } else { 63 };
        let width = width.filter(|width| (1..=widest).contains(width)).ok_or(NO_TYPE)?;
        let at = match offset.strip_prefix(b"#") {
            Some(nth) => bit_offset(nth, max_len)?.saturating_mul(width as usize),
            None => bit_offset(offset, max_len)?,
        };
        if at.saturating_add(width as usize).div_ceil(8) > max_len {
            return Err(CommandError::Refused("ERR bit offset is not an integer or out of range"));
        }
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

fn parse(args: Args<'_>, max_len: usize) -> Result<Vec<(Field, Operation)>, CommandError> {
    let mut operations = Vec::new();
    let mut overflow = Overflow::Wrap;
    let mut rest = args;
    while let Some((name, tail)) = rest.split_first() {
        let (operation, tail) = match (name.to_ascii_lowercase().as_slice(), tail) {
            (b"get", [kind, offset, tail @ ..]) => {
                ((Field::parse(kind, offset, max_len)?, Operation::Get), tail)
            }
            (name @ (b"set" | b"incrby"), [kind, offset, value, tail @ ..]) => {
                let field = Field::parse(kind, offset, max_len)?;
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
    // The bound on offsets is checked when the command runs.
    parse(args.get(2..).unwrap_or_default(), usize::MAX).is_ok_and(|all| all.iter().all(is_get))
}

/// Runs `BITFIELD` and `BITFIELD_RO`.
pub(crate) fn run(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], args) = call.first()?;
    let operations = parse(args, call.keyspace.max_value_size())?;
    let is_get = |(_, operation): &(Field, Operation)| matches!(operation, Operation::Get);
    if call.row.id == Id::BitFieldRo && !operations.iter().all(is_get) {
        return Err(ONLY_GET);
    }
    let (start, end) = operations.iter().fold((usize::MAX, 0), |(start, end), (field, _)| {
        let (first, stop) = field.bytes();
        (start.min(first), end.max(stop))
    });
    let is_scattered = end.saturating_sub(start) > WINDOW;
    let EntryPart { len: length, bytes, expires_at, .. } =
        call.keyspace.string_part(key, if is_scattered { NO_BYTES } else { start..end })?;
    let mut window = bytes.into_owned();
    call.reply.array(operations.len());
    if is_scattered {
        return run_scattered(call, key, operations);
    }
    window.resize(end.saturating_sub(start), 0);
    let mut first = usize::MAX;
    let mut stop = 0;
    for (field, operation) in operations {
        let is_past_end = field.bytes().1 > length;
        let field = Field { at: field.at.saturating_sub(start.saturating_mul(8)), ..field };
        let (new, answer) = operation.apply(field, &window, is_past_end);
        if let Some(new) = new {
            let (at, end) = field.bytes();
            let part = field.put(&window, new);
            window.splice(at..end, part);
            (first, stop) = (first.min(at), stop.max(end));
        }
        reply(call, answer);
    }
    // Write all changed fields at once.
    if let Some(part) = window.get(first..stop) {
        call.keyspace.overwrite(key, (start.saturating_add(first), part), expires_at)?;
    }
    Ok(())
}

fn reply(call: &mut Call<'_, '_>, answer: Option<i128>) {
    match answer.and_then(|answer| i64::try_from(answer).ok()) {
        Some(answer) => call.reply.integer(answer),
        None => call.reply.null(),
    }
}

/// Runs operations that lie far apart, one after the other.
fn run_scattered(
    call: &mut Call<'_, '_>,
    key: &[u8],
    operations: Vec<(Field, Operation)>,
) -> CommandResult {
    if operations.len() > SCATTERED_MAX {
        return Err(CommandError::Refused("ERR too many fields that lie far apart"));
    }
    for (field, operation) in operations {
        let (start, end) = field.bytes();
        let field = Field { at: field.at % 8, ..field };
        let EntryPart { len, bytes, expires_at, .. } =
            call.keyspace.peek_string_part(key, start..end)?;
        let (new, answer) = operation.apply(field, &bytes, end > len);
        if let Some(new) = new {
            let part = field.put(&bytes, new);
            call.keyspace.overwrite(key, (start, &part), expires_at)?;
        }
        reply(call, answer);
    }
    Ok(())
}
