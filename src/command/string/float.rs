//! The floating-point arithmetic of INCRBYFLOAT: the 80-bit numbers of x86, in software.
//!
//! Redis parses, adds and prints with C's `long double`, and this is visible in its results: 10.5 +
//! 0.1 is 10.6 there, but 10.59999999999999964 with a 64-bit float. So this module uses the same
//! format, with a 64-bit mantissa and a 15-bit exponent. It rounds to nearest even like the
//! processor, and prints like `%.17Lf` without trailing zeros. The results are the same on every
//! machine.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use std::cmp::Ordering;

use num_bigint::BigUint;

use crate::error::CommandError;

/// The length limit of the input. It is longer than any printed number.
const TEXT_MAX: usize = 5 * 1024;
/// The range of the exponent of the leading bit.
const EXPONENT_MAX: i32 = 16_383;
const EXPONENT_MIN: i32 = -16_445;
/// Powers of ten that bound the format: a larger number would overflow, and a smaller one would
/// round to zero.
const DECIMAL_MAX: i64 = 4_940;
const DECIMAL_MIN: i64 = -5_000;
/// The number of digits printed after the decimal point.
const PLACES: u32 = 17;

/// A number: zero, or `mantissa × 2^exponent` with the highest bit of the mantissa set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Extended {
    negative: bool,
    mantissa: u64,
    exponent: i32,
}

/// A parsed number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Number {
    /// A finite number.
    Finite(Extended),
    /// `inf` of either sign. It parses, but any addition to it fails.
    Infinite,
}

impl Number {
    /// Parses a number like C's `strtold`: decimal, hexadecimal or `inf`. Refuses spaces and
    /// numbers that are out of range.
    pub(crate) fn parse(text: &[u8]) -> Result<Self, CommandError> {
        if text.len() >= TEXT_MAX {
            return Err(CommandError::NotAFloat);
        }
        let (negative, text) = match text {
            [b'-', rest @ ..] => (true, rest),
            [b'+', rest @ ..] => (false, rest),
            _ => (false, text),
        };
        if text.eq_ignore_ascii_case(b"inf") || text.eq_ignore_ascii_case(b"infinity") {
            return Ok(Self::Infinite);
        }
        let magnitude = match text {
            [b'0', b'x' | b'X', rest @ ..] => hexadecimal(rest),
            _ => decimal(text),
        };
        let magnitude = magnitude.ok_or(CommandError::NotAFloat)?;
        Ok(Self::Finite(Extended { negative, ..magnitude }))
    }

    /// Returns the sum, or an error if it is not finite.
    pub(crate) fn plus(self, other: Self) -> Result<Extended, CommandError> {
        match (self, other) {
            (Self::Finite(a), Self::Finite(b)) => a.plus(b).ok_or(CommandError::NotFinite),
            _ => Err(CommandError::NotFinite),
        }
    }
}

impl Extended {
    const ZERO: Self = Self { negative: false, mantissa: 0, exponent: 0 };

    /// Rounds `bits × 2^exponent` to 64 bits. `sticky` means that nonzero bits were discarded below
    /// `bits`. If it is set, `bits` must be longer than 64 bits. Returns `None` if the result is
    /// out of range.
    fn round(bits: u128, exponent: i32, sticky: bool) -> Option<Self> {
        if bits == 0 {
            return Some(Self::ZERO);
        }
        let length = bits.ilog2().saturating_add(1);
        let (mut mantissa, mut exponent) = if let Some(shift) = length.checked_sub(64)
            && shift > 0
        {
            let kept = u64::try_from(bits >> shift).ok()?;
            let rest = bits & !(u128::MAX << shift);
            let half = 1_u128 << shift.saturating_sub(1);
            let up = match rest.cmp(&half) {
                Ordering::Greater => true,
                Ordering::Equal => sticky || kept & 1 == 1,
                Ordering::Less => false,
            };
            (u128::from(kept).saturating_add(u128::from(up)), exponent.checked_add_unsigned(shift)?)
        } else {
            let shift = 64_u32.saturating_sub(length);
            (bits << shift, exponent.checked_sub_unsigned(shift)?)
        };
        if mantissa >> 64 != 0 {
            mantissa >>= 1;
            exponent = exponent.checked_add(1)?;
        }
        let leading = exponent.checked_add(63)?;
        let in_range = (EXPONENT_MIN..=EXPONENT_MAX).contains(&leading);
        let mantissa = u64::try_from(mantissa).ok()?;
        in_range.then_some(Self { negative: false, mantissa, exponent })
    }

    /// Returns the sum, or `None` if it is infinite.
    fn plus(self, other: Self) -> Option<Self> {
        if self.mantissa == 0 {
            return Some(other);
        }
        if other.mantissa == 0 {
            return Some(self);
        }
        let order = |number: &Self| (number.exponent, number.mantissa);
        let (large, small) =
            if order(&self) >= order(&other) { (self, other) } else { (other, self) };
        let apart = large.exponent.abs_diff(small.exponent);
        let high = u128::from(large.mantissa) << 63;
        let shifted = u128::from(small.mantissa) << 63;
        let (low, sticky) = match shifted.checked_shr(apart) {
            Some(low) => (low, low.checked_shl(apart) != Some(shifted)),
            None => (0, true),
        };
        let bits = if large.negative == small.negative {
            high.checked_add(low)?
        } else {
            // If `sticky` is set, the bits shifted out of `low` are a fraction between 0 and 1 that
            // must be subtracted too. Subtract 1 instead. The exact result is then `bits` plus a
            // positive fraction, which is what `sticky` means to `round`.
            high.checked_sub(low)?.checked_sub(u128::from(sticky))?
        };
        let magnitude = Self::round(bits, large.exponent.checked_sub(63)?, sticky)?;
        Some(Self { negative: large.negative && magnitude.mantissa != 0, ..magnitude })
    }

    /// Formats the number with at most 17 decimal places and no trailing zeros.
    pub(crate) fn to_text(self) -> String {
        let mut text = match u32::try_from(self.exponent) {
            Ok(shift) => whole_number(self.mantissa, shift),
            Err(_) => fixed(self.mantissa, self.exponent.unsigned_abs()),
        };
        if self.negative && text != "0" {
            text.insert(0, '-');
        }
        text
    }
}

/// Formats `mantissa × 2^shift`.
#[expect(clippy::arithmetic_side_effects, reason = "big integers do not overflow")]
fn whole_number(mantissa: u64, shift: u32) -> String {
    (BigUint::from(mantissa) << shift).to_string()
}

/// Formats `mantissa / 2^shift` with 17 places, rounded to nearest even, without trailing zeros.
fn fixed(mantissa: u64, shift: u32) -> String {
    const UNIT: u128 = 10_u128.pow(PLACES);
    let scaled = u128::from(mantissa).saturating_mul(UNIT);
    let rounded = match scaled.checked_shr(shift) {
        None => 0,
        Some(kept) => {
            let rest = scaled & !(u128::MAX << shift);
            let half = 1_u128 << shift.saturating_sub(1);
            let up = rest > half || (rest == half && kept & 1 == 1);
            kept.saturating_add(u128::from(up))
        }
    };
    let whole = rounded / UNIT;
    let part = rounded % UNIT;
    let text = format!("{whole}.{part:017}");
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// Parses digits with an optional point and an optional exponent.
fn decimal(text: &[u8]) -> Option<Extended> {
    let (digits, exponent) = split_exponent(text, b'e');
    let exponent = exponent?;
    let point = digits.iter().position(|byte| *byte == b'.');
    let (whole, part) = match point {
        Some(at) => (digits.get(..at)?, digits.get(at.checked_add(1)?..)?),
        None => (digits, &[][..]),
    };
    if whole.is_empty() && part.is_empty() {
        return None;
    }
    let digits: Vec<u8> = whole.iter().chain(part).map(|byte| byte.wrapping_sub(b'0')).collect();
    let number = BigUint::from_radix_be(&digits, 10)?;
    if number == BigUint::ZERO {
        return Some(Extended::ZERO);
    }
    let exponent = exponent.saturating_sub_unsigned(u64::try_from(part.len()).ok()?);
    let leading = whole.iter().chain(part).skip_while(|byte| **byte == b'0').count();
    let size = exponent.saturating_add_unsigned(u64::try_from(leading).ok()?);
    if !(DECIMAL_MIN..=DECIMAL_MAX).contains(&size) {
        return None;
    }
    scaled(number, exponent).filter(|number| number.mantissa != 0)
}

/// Rounds `number × 10^exponent`. Returns `None` if the result is out of range.
#[expect(
    clippy::arithmetic_side_effects,
    reason = "the divisor is positive, and lengths are small"
)]
fn scaled(number: BigUint, exponent: i64) -> Option<Extended> {
    let scale = BigUint::from(10_u8).pow(u32::try_from(exponent.unsigned_abs()).ok()?);
    let (dividend, divisor) =
        if exponent < 0 { (number, scale) } else { (number * scale, BigUint::from(1_u8)) };
    // The quotient gets 65 or 66 bits, so that at least one is left for rounding.
    let power = i32::try_from(dividend.bits()).ok()? - i32::try_from(divisor.bits()).ok()? - 65;
    let dividend = dividend << (-power).max(0);
    let divisor = divisor << power.max(0);
    let quotient = &dividend / &divisor;
    let is_inexact = &quotient * divisor != dividend;
    Extended::round(u128::try_from(quotient).ok()?, power, is_inexact)
}

/// Parses the text after `0x`: hexadecimal digits with an optional point, and a power of two.
fn hexadecimal(text: &[u8]) -> Option<Extended> {
    let (digits, exponent) = split_exponent(text, b'p');
    let mut exponent = exponent?;
    let mut bits = 0_u128;
    let mut sticky = false;
    let mut any = false;
    let mut in_fraction = false;
    for byte in digits {
        if *byte == b'.' && !in_fraction {
            in_fraction = true;
            continue;
        }
        let digit = u128::from(char::from(*byte).to_digit(16)?);
        any = true;
        if bits >> 120 == 0 {
            bits = bits << 4 | digit;
            exponent = exponent.saturating_sub(if in_fraction { 4 } else { 0 });
        } else {
            sticky |= digit != 0;
            exponent = exponent.saturating_add(if in_fraction { 0 } else { 4 });
        }
    }
    if !any {
        return None;
    }
    if bits == 0 {
        return Some(Extended::ZERO);
    }
    Extended::round(bits, i32::try_from(exponent).ok()?, sticky)
}

/// Splits off the exponent that follows `mark`. The exponent is `None` if it is malformed, and
/// saturates on overflow.
fn split_exponent(text: &[u8], mark: u8) -> (&[u8], Option<i64>) {
    let Some(at) = text.iter().position(|byte| byte.eq_ignore_ascii_case(&mark)) else {
        return (text, Some(0));
    };
    let (digits, rest) = text.split_at(at);
    let (negative, rest) = match rest {
        [_, b'-', rest @ ..] => (true, rest),
        [_, b'+', rest @ ..] | [_, rest @ ..] => (false, rest),
        [] => (false, rest),
    };
    if rest.is_empty() || !rest.iter().all(u8::is_ascii_digit) {
        return (digits, None);
    }
    let value = rest.iter().fold(0_i64, |value, byte| {
        value.saturating_mul(10).saturating_add(i64::from(byte.wrapping_sub(b'0')))
    });
    (digits, Some(if negative { value.saturating_neg() } else { value }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sum(a: &str, b: &str) -> Result<String, String> {
        let read = |text: &str| Number::parse(text.as_bytes()).map_err(|error| error.to_string());
        let sum = read(a)?.plus(read(b)?).map_err(|error| error.to_string())?;
        Ok(sum.to_text())
    }

    #[test]
    fn sums_are_those_of_redis() {
        for (a, b, expected) in [
            ("10.5", "0.1", "10.6"),
            ("3.0e3", "200", "3200"),
            ("5.0e3", "2.0e2", "5200"),
            ("1", "-1", "0"),
            ("-0", "0", "0"),
            ("0x10", "0.5", "16.5"),
            (".5", "5.", "5.5"),
            ("17179869184", "-1.5", "17179869182.5"),
            ("1e20", "1", "100000000000000000000"),
            ("1e-20", "0", "0"),
            ("-1e-18", "0", "0"),
            ("0.1", "0.2", "0.3"),
            ("3", "1.000000000000000005", "4.00000000000000001"),
        ] {
            assert_eq!(sum(a, b).as_deref(), Ok(expected), "{a} + {b}");
        }
    }

    #[test]
    fn invalid_numbers_are_refused() {
        for text in
            ["", " 1", "1 ", "abc", "1e", "1e+", ".", "nan", "0x", "1e5000", "1e-5000", "--1"]
        {
            assert_eq!(sum(text, "1"), Err(CommandError::NotAFloat.to_string()), "{text}");
        }
        assert_eq!(sum("inf", "1"), Err(CommandError::NotFinite.to_string()));
        assert_eq!(sum("1e4932", "1e4932"), Err(CommandError::NotFinite.to_string()));
    }

    #[test]
    fn the_longest_numbers_parse_quickly() {
        let digits = "9".repeat(TEXT_MAX - 1);
        assert_eq!(sum(&digits, "1"), Err(CommandError::NotAFloat.to_string()));
        let small = format!("0.{digits}");
        assert_eq!(sum(&small[..TEXT_MAX - 1], "1").as_deref(), Ok("2"));
    }
}
