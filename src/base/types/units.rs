//! Sizes and durations in human-readable form: `512MiB`, `250ms`.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::Serialize;
use thiserror::Error;

/// A number of bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct ByteSize(pub u64);

/// The reason why a size or duration could not be parsed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum UnitError {
    /// Not a size.
    #[error("not a size: {0:?}; write a number and B, KiB, MiB, GiB or TiB, as in `512MiB`")]
    Size(String),
    /// Not a duration.
    #[error(
        "not a span of time: {0:?}; write a number and ms, s, m, h or d, as in `250ms` or `1h30m`"
    )]
    Span(String),
}

fn split(text: &str) -> (&str, &str) {
    let text = text.trim();
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    (&text[..end], text[end..].trim())
}

/// Returns `number × unit`. The result is exact if the number is an integer.
fn scaled(number: &str, unit: u64) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.is_empty() || fraction.len() > 9 {
        return None;
    }
    let base = whole.parse::<u64>().ok()?.checked_mul(unit)?;
    if fraction.is_empty() {
        return Some(base);
    }
    let digits = u128::from(fraction.parse::<u64>().ok()?);
    let scale = 10u128.pow(u32::try_from(fraction.len()).ok()?);
    base.checked_add(u64::try_from(digits * u128::from(unit) / scale).ok()?)
}

impl FromStr for ByteSize {
    type Err = UnitError;

    fn from_str(text: &str) -> Result<Self, UnitError> {
        let (number, unit) = split(text);
        let unit = match unit.to_ascii_lowercase().as_str() {
            "" | "b" => 1,
            "k" | "kb" | "ki" | "kib" => 1 << 10,
            "m" | "mb" | "mi" | "mib" => 1 << 20,
            "g" | "gb" | "gi" | "gib" => 1 << 30,
            "t" | "tb" | "ti" | "tib" => 1 << 40,
            _ => return Err(UnitError::Size(text.to_owned())),
        };
        scaled(number, unit).map(Self).ok_or_else(|| UnitError::Size(text.to_owned()))
    }
}

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const UNITS: [(&str, u64); 4] =
            [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
        for (name, unit) in UNITS {
            if self.0 >= unit {
                if self.0.is_multiple_of(unit) {
                    return f.pad(&format!("{}{name}", self.0 / unit));
                }
                let tenths = u128::from(self.0) * 10 / u128::from(unit);
                return f.pad(&format!("{}.{}{name}", tenths / 10, tenths % 10));
            }
        }
        f.pad(&format!("{}B", self.0))
    }
}

/// The most digits in a duration. As microseconds, they make 31 years.
const SPAN_DIGITS_MAX: usize = 15;

/// Parses a duration such as `250ms`, `10m` or `1h30m`. A bare number means seconds.
pub fn parse_span(text: &str) -> Result<Duration, UnitError> {
    let spelled = match split(text) {
        (number, "") => format!("{number}s"),
        _ => text.to_lowercase(),
    };
    // Other programs read `M` as months, and `humantime` reads `1 30m` as 130 minutes.
    let is_ambiguous = text.split(|it: char| !it.is_alphabetic()).any(|unit| unit == "M")
        || text.split(char::is_alphabetic).any(|number| number.split_whitespace().count() > 1);
    // `humantime` panics if the parts add up to 2^64 seconds exactly, which takes more digits.
    let is_short = text.bytes().filter(u8::is_ascii_digit).count() <= SPAN_DIGITS_MAX;
    let span =
        (is_short && !is_ambiguous).then(|| humantime::parse_duration(&spelled).ok()).flatten();
    // The bound keeps sums of times from overflowing.
    let nanos = span.and_then(|span| u64::try_from(span.as_nanos()).ok());
    let span = nanos.map(|nanos| Duration::from_micros(nanos / 1_000));
    span.ok_or_else(|| UnitError::Span(text.to_owned()))
}

/// Formats a duration in the largest unit that divides it evenly.
pub fn format_span(span: Duration) -> String {
    let millis = span.as_millis();
    match millis {
        _ if !span.as_micros().is_multiple_of(1_000) => format!("{}us", span.as_micros()),
        0 => "0s".to_owned(),
        m if m % 86_400_000 == 0 => format!("{}d", m / 86_400_000),
        m if m % 3_600_000 == 0 => format!("{}h", m / 3_600_000),
        m if m % 60_000 == 0 => format!("{}m", m / 60_000),
        m if m % 1_000 == 0 => format!("{}s", m / 1_000),
        m => format!("{m}ms"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_durations_round_trip() {
        for text in ["512MiB", "4GiB", "1.5KiB", "17B"] {
            assert_eq!(text.parse::<ByteSize>().unwrap().to_string(), text);
        }
        for text in ["250ms", "5s", "10m", "1h", "2d", "24025us"] {
            assert_eq!(format_span(parse_span(text).unwrap()), text);
        }
    }

    #[test]
    fn the_spellings_of_go_and_kubernetes_are_read() {
        for (text, seconds) in
            [("1h30m", 5400), (" 1h 30min ", 5400), ("1.5H", 5400), ("2 days", 172_800), ("7", 7)]
        {
            assert_eq!(parse_span(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
        for text in
            ["1h30", "1 30m", "1M", "1h,30m", "h", "213503d24h", "18446744073709551615s1000ms"]
        {
            assert!(parse_span(text).is_err(), "{text}");
        }
        assert_eq!("1Gi".parse(), Ok(ByteSize(1 << 30)));
    }

    #[test]
    fn nonsense_is_refused() {
        for text in ["", "MiB", "5 parsecs", "-1", "99999999999999999999", "1.2.3GiB", "."] {
            assert!(text.parse::<ByteSize>().is_err(), "{text}");
            assert!(parse_span(text).is_err(), "{text}");
        }
    }
}
