//! Parsing of integers, counts and cursors, by the rules of Redis.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use std::collections::BTreeMap;

use crate::call::Args;
use crate::error::CommandError;

/// The maximum number of times that a command may name a key whose whole value it reads.
const REPEATS_MAX: usize = 16;

/// Parses a 64-bit integer: digits with an optional `-`, and no leading zero or space.
///
/// Only the canonical form of a number is accepted, that is, the text that [`itoa`] writes for it.
pub fn parse_integer(text: &[u8]) -> Result<i64, CommandError> {
    integer(text).ok_or(CommandError::NotAnInteger)
}

/// Parses a count that may be negative, for a command in which the sign selects a mode. Its
/// absolute value must fit in an `i64` too.
pub(super) fn parse_signed_count(text: &[u8]) -> Result<i64, CommandError> {
    let error = "ERR value is out of range, value must between -9223372036854775807 and \
                 9223372036854775807";
    Some(parse_integer(text)?).filter(|it| *it != i64::MIN).ok_or(CommandError::Refused(error))
}

/// Parses a non-negative count of items.
pub(super) fn parse_count(text: &[u8]) -> Result<usize, CommandError> {
    let count = parse_integer(text).ok().and_then(|count| usize::try_from(count).ok());
    count.ok_or(CommandError::Refused("ERR value is out of range, must be positive"))
}

/// Refuses a command that names one key more than `REPEATS_MAX` times. Such a command would read
/// the value each time, and block other clients meanwhile.
pub(super) fn refuse_repeats(keys: Args<'_>) -> Result<(), CommandError> {
    let mut counts = BTreeMap::new();
    let is_repeated = keys.len() > REPEATS_MAX
        && keys.iter().any(|key| {
            let count = counts.entry(*key).or_insert(0_usize);
            *count = count.saturating_add(1);
            *count > REPEATS_MAX
        });
    if is_repeated { Err(CommandError::Refused("ERR a key is named too often")) } else { Ok(()) }
}

/// Splits `numkeys key... rest...` into the keys and the rest.
pub(super) fn counted_keys(args: Args<'_>) -> Result<(Args<'_>, Args<'_>), CommandError> {
    let (count, rest) = args.split_first().ok_or(CommandError::Syntax)?;
    let count = parse_integer(count).ok().and_then(|count| usize::try_from(count).ok());
    let count = count.filter(|count| *count > 0);
    let count = count.ok_or(CommandError::Refused("ERR numkeys should be greater than 0"))?;
    rest.split_at_checked(count).ok_or(CommandError::Syntax)
}

fn integer(text: &[u8]) -> Option<i64> {
    let (negative, digits) = match text.strip_prefix(b"-") {
        Some(rest) => (true, rest),
        None => (false, text),
    };
    match digits {
        [b'0'] if !negative => return Some(0),
        [] | [b'0', ..] => return None,
        _ => {}
    }
    let mut value: i64 = 0;
    for &digit in digits {
        let digit = i64::from(digit.wrapping_sub(b'0'));
        if digit > 9 {
            return None;
        }
        value = value.checked_mul(10)?;
        value = if negative { value.checked_sub(digit)? } else { value.checked_add(digit)? };
    }
    Some(value)
}

/// Parses a cursor like C's `strtoul`: an optional sign, then only digits. The empty string is 0.
pub(crate) fn parse_cursor(text: &[u8]) -> Result<u64, CommandError> {
    let (negative, digits) = match text {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        _ => (false, text),
    };
    if digits.is_empty() && !text.is_empty() {
        return Err(CommandError::Cursor);
    }
    let mut value: u64 = 0;
    for &digit in digits {
        let digit = digit.wrapping_sub(b'0');
        if digit > 9 {
            return Err(CommandError::Cursor);
        }
        value = value
            .checked_mul(10)
            .and_then(|value| value.checked_add(u64::from(digit)))
            .ok_or(CommandError::Cursor)?;
    }
    Ok(if negative { value.wrapping_neg() } else { value })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_formatted_integer_parses_back(value in any::<i64>()) {
            prop_assert_eq!(parse_integer(value.to_string().as_bytes()), Ok(value));
        }
    }

    #[test]
    fn noncanonical_integers_are_refused() {
        let wrong = ["", "-", "+1", "01", "-0", " 1", "1 ", "1.0", "0x1", "9223372036854775808"];
        for text in wrong {
            assert_eq!(parse_integer(text.as_bytes()), Err(CommandError::NotAnInteger), "{text}");
        }
        assert_eq!(parse_integer(b"-9223372036854775808"), Ok(i64::MIN));
    }

    #[test]
    fn cursors_are_read_as_c_does() {
        assert_eq!(parse_cursor(b""), Ok(0));
        assert_eq!(parse_cursor(b"18446744073709551615"), Ok(u64::MAX));
        assert_eq!(parse_cursor(b"-1"), Ok(u64::MAX));
        for text in ["18446744073709551616", "a", "1a", " 1", "-"] {
            assert_eq!(parse_cursor(text.as_bytes()), Err(CommandError::Cursor), "{text}");
        }
    }
}
