//! Formats numbers, names and times for the overview's sentences.

use std::time::Duration;

use chickadee_base::types::{SLOTS, WallMillis};

use super::health_input::Member;

/// The number of names that are listed before the rest are only counted. If only one name would be
/// left to count, it is listed instead.
const NAMES_MAX: usize = 3;

/// Formats `1234567` as `1,234,567`.
pub(super) fn count(number: u32) -> String {
    let digits = number.to_string();
    let mut said = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            said.push(',');
        }
        said.push(digit);
    }
    said
}

/// Formats a number of slots as a percentage of the keys.
pub(super) fn part(slots: u32) -> String {
    match slots * 100 / u32::from(SLOTS) {
        0 => "Some".to_owned(),
        part => format!("{part} %"),
    }
}

/// Formats a list of names: `a`, `a and b`, `a, b and c`, `a, b, c and 4 others`.
pub(super) fn names<'a>(all: impl IntoIterator<Item = &'a str>) -> String {
    list(all, "and", NAMES_MAX)
}

/// Like [`names`], but omits none.
pub(super) fn all_names<'a>(all: impl IntoIterator<Item = &'a str>) -> String {
    list(all, "and", usize::MAX)
}

/// Like [`names`], for alternatives: `a, b or c`.
pub(super) fn any_of<'a>(all: impl IntoIterator<Item = &'a str>) -> String {
    list(all, "or", NAMES_MAX)
}

fn list<'a>(all: impl IntoIterator<Item = &'a str>, conjunction: &str, max: usize) -> String {
    let all: Vec<&str> = all.into_iter().collect();
    let others = all.len().saturating_sub(max);
    let rest = (others > 1).then(|| format!("{others} others"));
    let said = if rest.is_some() { &all[..max] } else { &all[..] };
    let mut said: Vec<&str> = said.to_vec();
    said.extend(rest.as_deref());
    match said.split_last() {
        None => String::new(),
        Some((last, [])) => (*last).to_owned(),
        Some((last, before)) => format!("{} {conjunction} {last}", before.join(", ")),
    }
}

/// Formats the names of members as a list.
pub(super) fn named(members: &[&Member]) -> String {
    names(members.iter().map(|member| member.name.as_str()))
}

/// Formats a time as RFC 3339, to the second. All sentences must use this form, because the status
/// page and the command line search for it to reformat it.
pub(super) fn time(at: WallMillis) -> String {
    at.rfc3339_seconds().to_string()
}

/// Formats a duration exactly, in the largest unit that divides it.
pub(super) fn exactly(span: Duration) -> String {
    let millis = span.as_millis();
    let units = [(3_600_000, "h"), (60_000, "min"), (1_000, "s")];
    let unit = units.into_iter().find(|(size, _)| millis >= *size && millis.is_multiple_of(*size));
    let (size, name) = unit.unwrap_or((1, "ms"));
    format!("{} {name}", millis / size)
}

/// Formats an estimate coarsely, so that it does not flicker: in steps of five seconds up to 90
/// seconds, and in larger units above.
pub(super) fn about(span: Duration) -> String {
    const HOUR: u64 = 3_600;
    const DAY: u64 = 24 * HOUR;
    let seconds = span.as_secs();
    if seconds > 2 * DAY {
        format!("about {} days", seconds.saturating_add(DAY / 2) / DAY)
    } else if seconds > 90 * 60 {
        format!("about {} h", (seconds + HOUR / 2) / HOUR)
    } else if seconds > 90 {
        format!("about {} min", seconds.div_ceil(60))
    } else {
        format!("about {} s", seconds.div_ceil(5).max(1) * 5)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_names_and_estimates_are_formatted() {
        assert_eq!(
            [7, 999, 1_000, 16_384, 1_234_567].map(count).join(" "),
            "7 999 1,000 16,384 1,234,567"
        );
        let all = ["a", "b", "c", "d", "e"];
        let said: Vec<String> = (0..6).map(|many| names(all.into_iter().take(many))).collect();
        assert_eq!(
            said,
            ["", "a", "a and b", "a, b and c", "a, b, c and d", "a, b, c and 2 others"]
        );
        let spans = [0, 12, 90, 91, 600, 7_201, 259_199].map(Duration::from_secs).map(about);
        assert_eq!(
            spans.join(", "),
            "about 5 s, about 15 s, about 90 s, about 2 min, about 10 min, about 2 h, about 3 days"
        );
    }

    #[test]
    fn times_are_rfc_3339() {
        assert_eq!(time(WallMillis(1_795_000_000_123)), "2026-11-18T11:06:40Z");
    }

    #[test]
    fn a_duration_has_its_largest_whole_unit() {
        let spans = [1_500, 90_000, 1_800_000, 7_200_000].map(Duration::from_millis).map(exactly);
        assert_eq!(spans, ["1500 ms", "90 s", "30 min", "2 h"]);
    }
}
