//! Conversion between numbers and strings, compatible with C's `strtod` and `printf`.

use std::fmt::Write;

/// The significant digits with which Lua formats a number.
const DIGITS: usize = 14;
/// The longest string that is parsed as a number, in bytes. This bounds the parsing time.
const TEXT_MAX: usize = 1_000;
/// The magnitude below which integers are formatted with all their digits.
const PLAIN_INTEGER_MAX: f64 = 1e14;

/// A floating-point conversion of `printf`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Notation {
    /// `%f`: the precision is the number of digits after the point.
    Fixed,
    /// `%e`: one digit before the point, and an exponent.
    Scientific,
    /// `%g`: like `%e` if the exponent is below -4 or at least the precision, and otherwise like
    /// `%f`; the precision is the number of significant digits.
    General,
}

/// Formats a number as Lua does: `%.14g`.
pub(super) fn write(number: f64) -> String {
    write_with(number, DIGITS)
}

/// Formats a number as `printf` does with `%.{digits}g`.
pub(crate) fn write_with(number: f64, digits: usize) -> String {
    #[expect(clippy::float_cmp, reason = "an exact test for an integer")]
    #[expect(clippy::cast_possible_truncation, reason = "a saturated value fails the comparison")]
    #[expect(clippy::cast_precision_loss, reason = "integers below 2^53 are exact")]
    if digits >= DIGITS
        && number.abs() < PLAIN_INTEGER_MAX
        && number == number as i64 as f64
        && !is_negative_zero(number)
    {
        return (number as i64).to_string();
    }
    c_text(number, Notation::General, digits, false)
}

/// Formats a number as `printf` does. `alternate` is the flag `#`, which keeps the point and
/// trailing zeros.
pub(super) fn c_text(number: f64, notation: Notation, precision: usize, alternate: bool) -> String {
    if !number.is_finite() {
        let sign = if number.is_sign_negative() { "-" } else { "" };
        return format!("{sign}{}", if number.is_nan() { "nan" } else { "inf" });
    }
    match notation {
        Notation::Fixed => with_point(format!("{number:.precision$}"), alternate),
        Notation::Scientific => scientific(number, precision, alternate).0,
        Notation::General => {
            let digits = precision.max(1);
            let (text, exponent) = scientific(number, digits - 1, alternate);
            let all = i32::try_from(digits).unwrap_or(i32::MAX);
            if exponent < -4 || exponent >= all {
                return if alternate { text } else { without_zeros(&text) };
            }
            let decimals = usize::try_from(all - 1 - exponent).unwrap_or(0);
            let text = with_point(format!("{number:.decimals$}"), alternate);
            if alternate { text } else { without_zeros(&text) }
        }
    }
}

/// Parses a number as `strtod` does. Returns `None` if the string contains anything but one number
/// and surrounding white space, or is longer than `TEXT_MAX`.
pub(super) fn parse(text: &[u8]) -> Option<f64> {
    if text.len() > TEXT_MAX {
        return None;
    }
    let is_space = |byte: &u8| matches!(byte, b' ' | b'\t'..=b'\r');
    let start = text.iter().position(|byte| !is_space(byte))?;
    let end = text.iter().rposition(|byte| !is_space(byte))?;
    let text = str::from_utf8(text.get(start..=end)?).ok()?;
    let (sign, digits) = match text.strip_prefix('-') {
        Some(rest) => (-1.0, rest),
        None => (1.0, text.strip_prefix('+').unwrap_or(text)),
    };
    if digits.starts_with(['+', '-']) {
        return None;
    }
    let hex = digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X"));
    hex.map_or_else(|| digits.parse().ok(), parse_hex).map(|number: f64| number * sign)
}

/// Parses a hexadecimal number with an optional fraction and binary exponent.
fn parse_hex(text: &str) -> Option<f64> {
    let (digits, exponent) = match text.split_once(['p', 'P']) {
        Some((digits, exponent)) => (digits, exponent.parse::<i32>().ok()?),
        None => (text, 0),
    };
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    if whole.is_empty() && fraction.is_empty() {
        return None;
    }
    let mut number = 0.0;
    let mut place = 1.0;
    for digit in whole.chars() {
        number = number * 16.0 + f64::from(digit.to_digit(16)?);
    }
    for digit in fraction.chars() {
        place /= 16.0;
        number += f64::from(digit.to_digit(16)?) * place;
    }
    Some(scaled(number, exponent.into()))
}

/// Returns `number` times two to the power of `exponent`.
pub(super) fn scaled(number: f64, exponent: i64) -> f64 {
    // Scales in three steps, so that no power of two overflows or underflows by itself.
    let exponent = i32::try_from(exponent.clamp(-2_200, 2_200)).unwrap_or(0);
    let third = exponent / 3;
    let step = 2_f64.powi(third);
    number * step * step * 2_f64.powi(exponent - 2 * third)
}

fn is_negative_zero(number: f64) -> bool {
    number == 0.0 && number.is_sign_negative()
}

/// Formats a number with `%e`, and also returns the exponent.
fn scientific(number: f64, precision: usize, alternate: bool) -> (String, i32) {
    let text = format!("{number:.precision$e}");
    let (digits, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let mut text = with_point(digits.to_owned(), alternate);
    let sign = if exponent < 0 { '-' } else { '+' };
    let _never_fails = write!(text, "e{sign}{:02}", exponent.abs());
    (text, exponent)
}

fn with_point(mut text: String, alternate: bool) -> String {
    if alternate && !text.contains('.') {
        text.push('.');
    }
    text
}

/// Removes trailing zeros from a fraction, and the point if no digit follows it.
fn without_zeros(text: &str) -> String {
    let (digits, exponent) = text.find('e').map_or((text, ""), |at| text.split_at(at));
    if !digits.contains('.') {
        return text.to_owned();
    }
    let digits = digits.trim_end_matches('0').trim_end_matches('.');
    format!("{digits}{exponent}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_low_precision_applies_to_integers_too() {
        assert_eq!(write_with(12_345.0, 3), "1.23e+04");
        assert_eq!(write_with(123.0, 3), "123");
        assert_eq!(write(12_345.0), "12345");
    }
}
