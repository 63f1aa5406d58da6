//! The `struct` library by Roberto Ierusalimschy: packs numbers and strings as C structures.

use crate::lua::{Arguments, Error, Library, Outcome, Text, Value, Vm};

/// The maximum size of an integer in bytes.
const INTEGER_MAX: usize = 32;
/// The largest native alignment.
const NATIVE_ALIGNMENT: usize = 8;

/// Registers the library.
pub(super) fn add(library: &Library) {
    library.add("struct", &[("pack", pack), ("size", size), ("unpack", unpack)]);
}

/// One field of a structure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StructField {
    Signed(usize),
    Unsigned(usize),
    Float,
    Double,
    /// A zero-terminated string.
    ZeroTerminated,
    /// A string of this many bytes. With 0, `pack` writes the whole string, and `unpack` takes the
    /// length from the preceding number.
    Text(usize),
    Padding,
}

/// A parser that yields the fields of a format string.
struct FormatParser<'t> {
    rest: &'t [u8],
    is_big_endian: bool,
    alignment: usize,
}

impl<'t> FormatParser<'t> {
    const fn new(text: &'t [u8]) -> Self {
        Self { rest: text, is_big_endian: false, alignment: 1 }
    }

    /// Reads a size, or returns `default` if there is none. As in Redis, it must fit a C `int`.
    fn number(&mut self, vm: &Vm<'_>, default: usize) -> Result<usize, Error> {
        let mut number = None;
        while let Some((digit @ b'0'..=b'9', rest)) = self.rest.split_first() {
            self.rest = rest;
            let longer = number.unwrap_or(0_usize).saturating_mul(10);
            let longer = longer.saturating_add(usize::from(digit - b'0'));
            if i32::try_from(longer).is_err() {
                return Err(vm.error("integral size overflow"));
            }
            number = Some(longer);
        }
        Ok(number.unwrap_or(default))
    }

    /// Returns the next field; `None` at the end.
    fn next(&mut self, vm: &Vm<'_>) -> Result<Option<StructField>, Error> {
        loop {
            let Some((letter, rest)) = self.rest.split_first() else { return Ok(None) };
            self.rest = rest;
            return Ok(Some(match letter {
                b'b' => StructField::Signed(1),
                b'B' => StructField::Unsigned(1),
                b'h' => StructField::Signed(2),
                b'H' => StructField::Unsigned(2),
                b'l' => StructField::Signed(8),
                b'L' | b'T' => StructField::Unsigned(8),
                b'f' => StructField::Float,
                b'd' => StructField::Double,
                b'x' => StructField::Padding,
                b'c' => StructField::Text(self.number(vm, 1)?),
                b's' => StructField::ZeroTerminated,
                b'i' | b'I' => {
                    let length = self.number(vm, 4)?;
                    if length > INTEGER_MAX {
                        return Err(vm.error(&format!(
                            "integral size {length} is larger than limit of {INTEGER_MAX}"
                        )));
                    }
                    if *letter == b'i' {
                        StructField::Signed(length)
                    } else {
                        StructField::Unsigned(length)
                    }
                }
                b' ' => continue,
                b'>' | b'<' => {
                    self.is_big_endian = *letter == b'>';
                    continue;
                }
                b'!' => {
                    let alignment = self.number(vm, NATIVE_ALIGNMENT)?;
                    if !alignment.is_power_of_two() {
                        return Err(vm.error("alignment is not a power of 2"));
                    }
                    self.alignment = alignment;
                    continue;
                }
                other => {
                    let letter = char::from(*other);
                    return Err(vm.bad_argument(0, &format!("invalid format option '{letter}'")));
                }
            }));
        }
    }

    /// Returns the padding in bytes that aligns a field at offset `at`.
    fn padding(&self, part: StructField, at: usize) -> usize {
        let length = part.length();
        let is_aligned = matches!(
            part,
            StructField::Signed(_)
                | StructField::Unsigned(_)
                | StructField::Float
                | StructField::Double
        );
        let alignment = length.min(self.alignment);
        if !is_aligned || alignment <= 1 || !alignment.is_power_of_two() {
            return 0;
        }
        at.next_multiple_of(alignment) - at
    }
}

impl StructField {
    const fn length(self) -> usize {
        match self {
            Self::Signed(length) | Self::Unsigned(length) | Self::Text(length) => length,
            Self::Float => 4,
            Self::Double => 8,
            Self::Padding => 1,
            Self::ZeroTerminated => 0,
        }
    }
}

/// Returns the format string, and charges the work of parsing it.
fn format_argument(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Result<Text, Error> {
    let text = vm.text(arguments, 0)?;
    vm.charge(text.len() / 8)?;
    Ok(text)
}

fn pack(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let text = format_argument(vm, arguments)?;
    let mut shape = FormatParser::new(&text);
    let mut out = Vec::new();
    let mut number = 1;
    while let Some(part) = shape.next(vm)? {
        vm.reserve_append(out.len(), part.length())?;
        out.resize(out.len() + shape.padding(part, out.len()), 0);
        match part {
            StructField::Padding => {
                out.push(0);
                continue;
            }
            StructField::Signed(length) | StructField::Unsigned(length) => {
                let bytes = vm.unsigned(arguments, number)?.to_le_bytes();
                let is_negative = vm.integer(arguments, number)? < 0;
                put(&mut out, &bytes, length, shape.is_big_endian, is_negative);
            }
            #[expect(clippy::cast_possible_truncation, reason = "the truncation is intended")]
            StructField::Float => {
                let bytes = (vm.number(arguments, number)? as f32).to_le_bytes();
                put(&mut out, &bytes, 4, shape.is_big_endian, false);
            }
            StructField::Double => {
                let bytes = vm.number(arguments, number)?.to_le_bytes();
                put(&mut out, &bytes, 8, shape.is_big_endian, false);
            }
            StructField::Text(_) | StructField::ZeroTerminated => {
                let value = vm.text(arguments, number)?;
                let length = if part.length() == 0 { value.len() } else { part.length() };
                let Some(bytes) = value.get(..length) else {
                    return Err(vm.bad_argument(number + 1, "string too short"));
                };
                vm.reserve_append(out.len(), length)?;
                out.extend_from_slice(bytes);
                out.extend((part == StructField::ZeroTerminated).then_some(0));
            }
        }
        number += 1;
    }
    vm.push_result(out);
    Ok(())
}

/// Appends the lowest `length` bytes of the little-endian number `bytes`, in big-endian order if
/// `is_big`. A number of fewer than `length` bytes is sign-extended.
fn put(out: &mut Vec<u8>, bytes: &[u8], length: usize, is_big: bool, is_negative: bool) {
    let start = out.len();
    let fill = if is_negative { 0xff } else { 0 };
    out.extend(bytes.iter().copied().chain(std::iter::repeat(fill)).take(length));
    if is_big {
        out.get_mut(start..).unwrap_or_default().reverse();
    }
}

fn size(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let text = format_argument(vm, arguments)?;
    let mut shape = FormatParser::new(&text);
    let mut size = 0_usize;
    while let Some(part) = shape.next(vm)? {
        if matches!(part, StructField::ZeroTerminated | StructField::Text(0)) {
            let option = if part == StructField::ZeroTerminated { "s" } else { "c0" };
            return Err(vm.bad_argument(0, &format!("option '{option}' has no fixed size")));
        }
        size = size.saturating_add(shape.padding(part, size)).saturating_add(part.length());
    }
    vm.push_result(size);
    Ok(())
}

fn unpack(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let text = format_argument(vm, arguments)?;
    let data = vm.text(arguments, 1)?;
    let from = vm.integer_or(arguments, 2, 1)?;
    let Some(mut at) = usize::try_from(from).ok().and_then(|from| from.checked_sub(1)) else {
        return Err(vm.bad_argument(2, "offset must be 1 or greater"));
    };
    let mut shape = FormatParser::new(&text);
    let mut last = Value::Nil;
    let mut results = 0;
    while let Some(part) = shape.next(vm)? {
        at = at.saturating_add(shape.padding(part, at));
        let length = match (part, &last) {
            // The preceding number is the length.
            (StructField::Text(0), Value::Number(length)) => {
                vm.pop_result();
                #[expect(
                    clippy::cast_possible_truncation,
                    clippy::cast_sign_loss,
                    reason = "the value is a length"
                )]
                let length = *length as usize;
                length
            }
            (StructField::Text(0), _) => return Err(vm.error("format 'c0' needs a previous size")),
            _ => part.length(),
        };
        let rest = data.get(at..).unwrap_or_default();
        vm.charge(if part == StructField::ZeroTerminated { rest.len() / 64 } else { 1 })?;
        let bytes = match part {
            StructField::ZeroTerminated => {
                rest.iter().position(|byte| *byte == 0).and_then(|end| rest.get(..end))
            }
            _ => rest.get(..length),
        };
        let Some(bytes) = bytes else {
            let text = match part {
                StructField::ZeroTerminated => "unfinished string in data",
                _ => "data string too short",
            };
            return Err(match part {
                StructField::ZeroTerminated => vm.error(text),
                _ => vm.bad_argument(1, text),
            });
        };
        at = at
            .saturating_add(bytes.len())
            .saturating_add(usize::from(part == StructField::ZeroTerminated));
        if part == StructField::Padding {
            continue;
        }
        results += 1;
        vm.reserve_append(results * size_of::<Value>(), bytes.len())?;
        last = value_of(part, bytes, shape.is_big_endian);
        vm.push_result(last.clone());
    }
    vm.push_result(at + 1);
    Ok(())
}

#[expect(clippy::cast_precision_loss, reason = "Lua has no other numbers")]
fn value_of(part: StructField, bytes: &[u8], is_big: bool) -> Value {
    let order = |bytes: &[u8]| -> Vec<u8> {
        if is_big { bytes.iter().rev().copied().collect() } else { bytes.to_vec() }
    };
    let bits = || {
        let low = order(bytes).into_iter().take(8).enumerate();
        low.fold(0_u64, |number, (place, byte)| number | u64::from(byte) << (8 * place))
    };
    match part {
        StructField::Signed(length) => {
            let free = u32::try_from(8_usize.saturating_sub(length) * 8).unwrap_or(0);
            let bits = if free < 64 { (bits() << free).cast_signed() >> free } else { 0 };
            Value::Number(bits as f64)
        }
        StructField::Unsigned(_) => Value::Number(bits() as f64),
        StructField::Float => {
            let bits = u32::try_from(bits()).unwrap_or(0);
            Value::Number(f64::from(f32::from_bits(bits)))
        }
        StructField::Double => Value::Number(f64::from_bits(bits())),
        StructField::Text(_) | StructField::ZeroTerminated | StructField::Padding => {
            Value::from(bytes)
        }
    }
}
