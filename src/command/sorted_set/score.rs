//! Parsing of scores and range bounds.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use crate::collections::Bound;
use crate::error::CommandError;

const NOT_A_SCORE: CommandError = CommandError::Refused("ERR min or max is not a float");
const NOT_A_TEXT: CommandError =
    CommandError::Refused("ERR min or max not valid string range item");

/// A number as C's `strtod` returns it.
#[derive(Clone, Copy, Debug)]
struct Rounded {
    number: f64,
    /// Whether the number neither overflowed to infinity nor underflowed to 0.
    is_in_range: bool,
}

impl Rounded {
    fn in_range(self) -> Option<f64> {
        self.is_in_range.then_some(self.number)
    }
}

/// Parses a number like C's `strtod`, but refuses spaces, `nan` and numbers that are out of range.
pub(crate) fn parse_score(text: &[u8]) -> Result<f64, CommandError> {
    score(text).ok_or(CommandError::NotAFloat)
}

fn score(text: &[u8]) -> Option<f64> {
    rounded(text)?.in_range()
}

/// Parses a number of any magnitude. Refuses spaces and `nan`.
fn rounded(text: &[u8]) -> Option<Rounded> {
    let text = str::from_utf8(text).ok()?;
    let (sign, digits) = match text.strip_prefix(['-', '+']) {
        Some(rest) if text.starts_with('-') => (-1.0, rest),
        Some(rest) => (1.0, rest),
        None => (1.0, text),
    };
    if let Some(hex) = digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X")) {
        return hexadecimal(hex).map(|it| Rounded { number: sign * it.number, ..it });
    }
    let is_infinite = ["inf", "infinity"].iter().any(|name| digits.eq_ignore_ascii_case(name));
    if digits.starts_with(['-', '+']) {
        return None;
    }
    let number: f64 = digits.parse().ok()?;
    let mantissa = || digits.split(['e', 'E']).next().unwrap_or_default();
    let is_lost = number == 0.0 && mantissa().contains(|digit: char| ('1'..='9').contains(&digit));
    let is_in_range = !is_lost && (number.is_finite() || is_infinite);
    (!number.is_nan()).then_some(Rounded { number: sign * number, is_in_range })
}

/// Parses what follows `0x`: digits with an optional point, and an optional binary exponent.
fn hexadecimal(text: &str) -> Option<Rounded> {
    let (mantissa, exponent) = text.split_once(['p', 'P']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let mut digits = whole.chars().chain(fraction.chars()).map(|digit| digit.to_digit(16));
    let first = f64::from(digits.next()??);
    let value = digits.try_fold(first, |value, digit| Some(value * 16.0 + f64::from(digit?)))?;
    let shift = i32::try_from(fraction.len()).ok()?.checked_mul(4)?;
    let scale = 2.0_f64.powi(exponent.parse::<i32>().ok()?.checked_sub(shift)?);
    let number = if value == 0.0 { 0.0 } else { value * scale };
    let is_in_range = number.is_finite() && (number != 0.0 || value == 0.0);
    (!number.is_nan()).then_some(Rounded { number, is_in_range })
}

/// Like `rounded`, but white space may precede the number, and the empty string is 0. Redis passes
/// the bounds of a range to `strtod` without checking for those two cases.
fn lenient_rounded(text: &[u8]) -> Option<Rounded> {
    let spaces = text.iter().take_while(|byte| matches!(byte, b' ' | b'\t'..=b'\r')).count();
    if text.is_empty() {
        return Some(Rounded { number: 0.0, is_in_range: true });
    }
    rounded(text.get(spaces..)?)
}

/// Parses a bound of a score range. A leading `(` makes it exclusive. As in Redis, a number that is
/// out of range becomes infinity or 0: .NET prints its largest double as such a number.
pub(crate) fn score_bound(text: &[u8], is_lower: bool) -> Result<Bound<'static>, CommandError> {
    let (text, is_open) = match text.strip_prefix(b"(") {
        Some(rest) => (rest, true),
        None => (text, false),
    };
    let score = lenient_rounded(text).ok_or(NOT_A_SCORE)?.number;
    Ok(if is_open == is_lower { Bound::BehindScore(score) } else { Bound::Score(score) })
}

/// Parses a bound of a lexicographic range, for members that have equal scores.
pub(crate) fn text_bound(text: &[u8], is_lower: bool) -> Result<Bound<'_>, CommandError> {
    match text {
        b"-" => Ok(Bound::Start),
        b"+" => Ok(Bound::End),
        [b'(', rest @ ..] if is_lower => Ok(Bound::BehindMember(rest)),
        [b'(', rest @ ..] => Ok(Bound::Member(rest)),
        [b'[', rest @ ..] if is_lower => Ok(Bound::Member(rest)),
        [b'[', rest @ ..] => Ok(Bound::BehindMember(rest)),
        _ => Err(NOT_A_TEXT),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scores_are_read_as_c_does() {
        let read = |text: &str| score(text.as_bytes());
        for (text, number) in
            [("1", 1.0), ("-2.5", -2.5), (".5", 0.5), ("1e3", 1e3), ("0x10", 16.0)]
        {
            assert_eq!(read(text), Some(number), "{text}");
        }
        assert_eq!(
            (read("-inf"), read("+Infinity")),
            (Some(f64::NEG_INFINITY), Some(f64::INFINITY))
        );
        for text in ["", " 1", "1 ", "nan", "1e400", "1e-400", "--1", "abc", "0x"] {
            assert_eq!(read(text), None, "{text}");
        }
        assert_eq!(score_bound(b"(5", true), Ok(Bound::BehindScore(5.0)));
        assert_eq!(score_bound(b"(5", false), Ok(Bound::Score(5.0)));
        assert_eq!(score_bound(b"5", false), Ok(Bound::BehindScore(5.0)));
        assert_eq!(text_bound(b"[a", true), Ok(Bound::Member(b"a")));
        assert!(text_bound(b"a", true).is_err());
    }

    #[test]
    fn a_bound_that_is_out_of_range_becomes_infinity_or_zero() {
        for (text, number) in [
            ("1.79769313486232E+308", f64::INFINITY),
            ("-1e400", f64::NEG_INFINITY),
            ("1e-400", 0.0),
            ("0x1p5000", f64::INFINITY),
            ("0x1p-5000", 0.0),
        ] {
            assert_eq!(score_bound(text.as_bytes(), true), Ok(Bound::Score(number)), "{text}");
            assert_eq!(score(text.as_bytes()), None, "{text}");
        }
        assert_eq!(score_bound(b"nan", true), Err(NOT_A_SCORE));
    }
}
