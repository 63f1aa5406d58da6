//! `string.format`, compatible with C's `printf`.

use super::number::{Notation, c_text};
use super::vm::{Arguments, Outcome, Vm};

/// The work units charged for formatting a number with hundreds of digits. One unit is about the
/// time of one Lua instruction.
const LONG_NUMBER_WORK: usize = 7_000;

/// The flags, width and precision of one conversion.
#[derive(Clone, Copy, Debug, Default)]
struct FormatSpec {
    is_left: bool,
    has_plus: bool,
    has_space: bool,
    is_alternate: bool,
    has_zeros: bool,
    width: usize,
    precision: Option<usize>,
}

/// Implements `string.format`.
pub(super) fn format(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let template = vm.text(arguments, 0)?;
    // An error skips the charge for the result.
    vm.reserve(template.len())?;
    let mut out = Vec::with_capacity(template.len());
    let mut number = 0;
    let mut rest = &*template;
    while let Some((byte, tail)) = rest.split_first() {
        rest = tail;
        if *byte != b'%' {
            out.push(*byte);
            continue;
        }
        if let Some(tail) = rest.strip_prefix(b"%") {
            rest = tail;
            out.push(b'%');
            continue;
        }
        let shape = parse_spec(vm, &mut rest)?;
        number += 1;
        if number >= arguments.count {
            return Err(vm.bad_argument(number, "no value"));
        }
        let Some((letter, tail)) = rest.split_first() else {
            return Err(vm.error("invalid option '%' to 'format'"));
        };
        rest = tail;
        write(vm, arguments, number, *letter, shape, &mut out)?;
    }
    vm.reserve(out.len())?;
    vm.push_result(out);
    Ok(())
}

/// Reads flags, width and precision.
fn parse_spec(vm: &Vm<'_>, rest: &mut &[u8]) -> Result<FormatSpec, super::error::Error> {
    let mut shape = FormatSpec::default();
    let mut flags = 0;
    while let Some((flag, tail)) = rest.split_first() {
        match flag {
            b'-' => shape.is_left = true,
            b'+' => shape.has_plus = true,
            b' ' => shape.has_space = true,
            b'#' => shape.is_alternate = true,
            b'0' => shape.has_zeros = true,
            _ => break,
        }
        *rest = tail;
        flags += 1;
    }
    if flags > 5 {
        return Err(vm.error("invalid format (repeated flags)"));
    }
    let mut digits = || {
        let mut number = None;
        for _ in 0..2 {
            let Some((digit @ b'0'..=b'9', tail)) = rest.split_first() else { break };
            number = Some(number.unwrap_or(0) * 10 + usize::from(digit - b'0'));
            *rest = tail;
        }
        number
    };
    shape.width = digits().unwrap_or(0);
    if let Some(tail) = rest.strip_prefix(b".") {
        *rest = tail;
        let mut precision = 0;
        for _ in 0..2 {
            let Some((digit @ b'0'..=b'9', tail)) = rest.split_first() else { break };
            precision = precision * 10 + usize::from(digit - b'0');
            *rest = tail;
        }
        shape.precision = Some(precision);
    }
    if rest.first().is_some_and(u8::is_ascii_digit) {
        return Err(vm.error("invalid format (width or precision too long)"));
    }
    Ok(shape)
}

/// Appends an unsigned integer in the base that `letter` selects.
fn unsigned(integer: u64, letter: u8, shape: FormatSpec, out: &mut Vec<u8>) {
    let digits = match letter {
        b'u' => integer.to_string(),
        b'o' => format!("{integer:o}"),
        b'x' => format!("{integer:x}"),
        _ => format!("{integer:X}"),
    };
    let prefix = match letter {
        b'x' if shape.is_alternate && integer != 0 => "0x",
        b'X' if shape.is_alternate && integer != 0 => "0X",
        b'o' if shape.is_alternate && integer != 0 => "0",
        _ => "",
    };
    write_digits(prefix, digits, shape, out);
}

/// Appends one value.
fn write(
    vm: &mut Vm<'_>,
    arguments: Arguments<'_>,
    number: usize,
    letter: u8,
    shape: FormatSpec,
    out: &mut Vec<u8>,
) -> Outcome {
    let precision = shape.precision.unwrap_or(6);
    match letter {
        b'c' => {
            #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "as in C")]
            let byte = vm.integer(arguments, number)? as u8;
            pad(&[byte], shape, out);
        }
        b'd' | b'i' => {
            let integer = vm.integer(arguments, number)?;
            signed(integer < 0, integer.unsigned_abs().to_string(), shape, out);
        }
        b'u' | b'o' | b'x' | b'X' => {
            let integer = vm.unsigned(arguments, number)?;
            unsigned(integer, letter, shape, out);
        }
        b'e' | b'E' | b'f' | b'g' | b'G' => {
            let value = vm.number(arguments, number)?;
            // The digits of a huge number, or of one with a high precision, are generated one by
            // one, which is slow.
            vm.charge(if value.abs() > 1e18 || precision > 20 { LONG_NUMBER_WORK } else { 20 })?;
            let notation = match letter {
                b'f' => Notation::Fixed,
                b'e' | b'E' => Notation::Scientific,
                _ => Notation::General,
            };
            let text = c_text(value, notation, precision, shape.is_alternate);
            let text = if letter.is_ascii_uppercase() { text.to_uppercase() } else { text };
            let shape = FormatSpec {
                has_zeros: shape.has_zeros && value.is_finite(),
                precision: None,
                ..shape
            };
            match text.strip_prefix('-') {
                Some(digits) => signed(true, digits.to_owned(), shape, out),
                None => signed(false, text, shape, out),
            }
        }
        b'q' => {
            let text = vm.text(arguments, number)?;
            vm.reserve_append(out.len(), 2 * text.len())?;
            quote(&text, out);
        }
        b's' => {
            let text = vm.text(arguments, number)?;
            vm.reserve_append(out.len(), text.len())?;
            let length = shape.precision.unwrap_or(usize::MAX).min(text.len());
            pad(text.get(..length).unwrap_or_default(), shape, out);
        }
        other => {
            let letter = char::from(other);
            return Err(vm.error(&format!("invalid option '%{letter}' to 'format'")));
        }
    }
    Ok(())
}

fn signed(is_negative: bool, digits: String, shape: FormatSpec, out: &mut Vec<u8>) {
    let sign = match (is_negative, shape.has_plus, shape.has_space) {
        (true, ..) => "-",
        (_, true, _) => "+",
        (_, _, true) => " ",
        _ => "",
    };
    write_digits(sign, digits, shape, out);
}

/// Appends the prefix and the digits, with zero padding between them.
fn write_digits(prefix: &str, mut digits: String, shape: FormatSpec, out: &mut Vec<u8>) {
    if shape.precision == Some(0) && digits == "0" {
        digits.clear();
    }
    let least = match shape.precision {
        Some(precision) => precision,
        None if shape.has_zeros && !shape.is_left => shape.width.saturating_sub(prefix.len()),
        None => 0,
    };
    let zeros = "0".repeat(least.saturating_sub(digits.len()));
    pad([prefix, &zeros, &digits].concat().as_bytes(), shape, out);
}

fn pad(text: &[u8], shape: FormatSpec, out: &mut Vec<u8>) {
    let spaces = shape.width.saturating_sub(text.len());
    if !shape.is_left {
        out.resize(out.len() + spaces, b' ');
    }
    out.extend_from_slice(text);
    if shape.is_left {
        out.resize(out.len() + spaces, b' ');
    }
}

/// Appends a string as a quoted Lua literal.
fn quote(text: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    for byte in text {
        match byte {
            b'"' | b'\\' | b'\n' => out.extend_from_slice(&[b'\\', *byte]),
            b'\r' => out.extend_from_slice(b"\\r"),
            0 => out.extend_from_slice(b"\\000"),
            byte => out.push(*byte),
        }
    }
    out.push(b'"');
}
