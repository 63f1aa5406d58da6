//! Glob patterns of `KEYS`, `SCAN`, `CONFIG GET` and ACL rules: `*`, `?`, `[a-z]`, `[^a]` and `\x`,
//! as in Redis.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use crate::CommandError;
use crate::limits::PATTERN_MAX;

/// Refuses patterns whose total length exceeds the limit. The cost of matching grows with that
/// length.
pub fn check_length(patterns: &[&[u8]]) -> Result<(), CommandError> {
    let lengths = patterns.iter().map(|pattern| pattern.len().saturating_add(1));
    let total = lengths.fold(0, usize::saturating_add);
    if total > PATTERN_MAX.saturating_add(1) { Err(CommandError::PatternTooLong) } else { Ok(()) }
}

/// Returns whether `text` matches `pattern`.
///
/// The worst-case time is the product of both lengths. To match a client's pattern against keys,
/// which may be long, use [`GlobMatcher`], which can pause after a given number of steps.
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    let mut search = GlobMatcher::new(pattern, text);
    loop {
        if let Some(matched) = search.resume(&mut { usize::MAX }) {
            return matched;
        }
    }
}

/// Returns the texts between the wildcards of a pattern, without escapes. A matching text begins
/// with the first, and contains all others. Any of them may be empty.
pub fn literals(mut pattern: &[u8]) -> Vec<Vec<u8>> {
    let mut literals = Vec::new();
    let mut text = Vec::new();
    loop {
        match pattern {
            [] => break,
            [b'*' | b'?' | b'[', ..] => literals.push(std::mem::take(&mut text)),
            [b'\\', byte, ..] | [byte, ..] => text.push(*byte),
        }
        let (_, length) = match_token(pattern, 0);
        pattern = pattern.get(length..).unwrap_or_default();
    }
    literals.push(text);
    literals
}

/// A pattern match that can be paused and resumed.
///
/// On a mismatch, only the last `*` consumes one more byte. Full backtracking, as in a naive
/// recursion, takes exponential time on `a*a*a*b`.
///
/// The quirks of Redis are kept: an unclosed `[` extends to the end of the pattern, and an empty
/// text matches only the empty pattern and `*`.
#[derive(Clone, Copy, Debug)]
pub struct GlobMatcher<'a> {
    pattern: &'a [u8],
    text: &'a [u8],
    /// The next positions to compare.
    at: Positions,
    /// The position in the pattern after the last `*` seen, and the end of the text that this `*`
    /// has consumed.
    star: Option<Positions>,
}

/// A position in the pattern, and one in the text.
#[derive(Clone, Copy, Debug)]
struct Positions {
    pattern: usize,
    text: usize,
}

impl<'a> GlobMatcher<'a> {
    /// Creates a matcher that has not compared anything yet.
    pub const fn new(pattern: &'a [u8], text: &'a [u8]) -> Self {
        Self { pattern, text, at: Positions { pattern: 0, text: 0 }, star: None }
    }

    /// Continues matching, and subtracts the work done from `steps`. Returns `None` if `steps` runs
    /// out before the result is known.
    pub fn resume(&mut self, steps: &mut usize) -> Option<bool> {
        if self.text.is_empty() {
            return Some(matches!(self.pattern, b"" | b"*"));
        }
        while let Some(&byte) = self.text.get(self.at.text) {
            if *steps == 0 {
                return None;
            }
            let rest = self.pattern.get(self.at.pattern..).unwrap_or_default();
            if let [b'*', tail @ ..] = rest {
                if tail.is_empty() {
                    return Some(true);
                }
                self.at.pattern = self.at.pattern.saturating_add(1);
                self.star = Some(self.at);
                continue;
            }
            let (matched, length) = match_token(rest, byte);
            *steps = steps.saturating_sub(length.max(1));
            if matched {
                self.at.pattern = self.at.pattern.saturating_add(length);
                self.at.text = self.at.text.saturating_add(1);
                continue;
            }
            let Some(star) = self.star else { return Some(false) };
            self.at = Positions { text: star.text.saturating_add(1), ..star };
            self.star = Some(self.at);
        }
        let rest = self.pattern.get(self.at.pattern..).unwrap_or_default();
        Some(rest.iter().all(|byte| *byte == b'*'))
    }
}

/// Matches one byte against the first token of `pattern`, which is not `*`. Returns the result and
/// the length of the token.
fn match_token(pattern: &[u8], byte: u8) -> (bool, usize) {
    match pattern {
        [] => (false, 0),
        [b'?', ..] => (true, 1),
        [b'[', class @ ..] => {
            let (matched, length) = in_class(class, byte);
            (matched, length.saturating_add(1))
        }
        [b'\\', escaped, ..] => (*escaped == byte, 2),
        [plain, ..] => (*plain == byte, 1),
    }
}

/// Returns whether `byte` is in the class that starts after `[`, and the length of the class
/// including its `]`.
fn in_class(class: &[u8], byte: u8) -> (bool, usize) {
    let negated = class.first() == Some(&b'^');
    let mut rest = if negated { class.get(1..).unwrap_or_default() } else { class };
    let mut matched = false;
    loop {
        rest = match rest {
            [] => break,
            [b'\\', escaped, rest @ ..] => {
                matched |= *escaped == byte;
                rest
            }
            [b']', tail @ ..] => {
                rest = tail;
                break;
            }
            [from, b'-', to, rest @ ..] => {
                matched |= (*from.min(to)..=*from.max(to)).contains(&byte);
                rest
            }
            [plain, rest @ ..] => {
                matched |= *plain == byte;
                rest
            }
        };
    }
    (matched != negated, class.len().saturating_sub(rest.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_redis() {
        let yes = [
            ("*", ""),
            ("", ""),
            ("a*", "a"),
            ("a*b*c", "axxbyyc"),
            ("?", "x"),
            ("[a-c]x", "bx"),
            ("[c-a]x", "bx"),
            ("[^a]", "b"),
            ("[a", "a"),
            ("[^", "x"),
            ("[]", "]a"),
            ("\\*", "*"),
            ("\\", "\\"),
            ("[\\]]", "]"),
            ("**", "ab"),
            ("[a-]", "]"),
        ];
        for (pattern, text) in yes {
            let expected = pattern != "[]";
            assert_eq!(matches(pattern.as_bytes(), text.as_bytes()), expected, "{pattern} {text}");
        }
        for (pattern, text) in [("**", ""), ("?", ""), ("a", "b"), ("a*b", "abc"), ("[^a]", "a")] {
            assert!(!matches(pattern.as_bytes(), text.as_bytes()), "{pattern} {text}");
        }
    }

    #[test]
    fn a_pattern_with_many_stars_takes_few_steps() {
        let pattern = [&b"a*".repeat(512)[..], b"b"].concat();
        assert_eq!(GlobMatcher::new(&pattern, &[b'a'; 1024]).resume(&mut 4096), Some(false));
    }

    #[test]
    fn a_resumed_match_has_the_same_result() {
        let pattern = [b"*", &[b'a'; 100][..], b"[bc]"].concat();
        let text = [b'a'; 10_000];
        for (text, expected) in [(&text[..], false), (&[&text[..], b"c"].concat(), true)] {
            let mut search = GlobMatcher::new(&pattern, text);
            let mut steps = 1;
            let matched = loop {
                match search.resume(&mut 1_000) {
                    Some(matched) => break matched,
                    None => steps += 1,
                }
            };
            assert_eq!((matched, matches(&pattern, text)), (expected, expected));
            assert!((900..1_200).contains(&steps), "{steps}");
        }
        let mut prefix = GlobMatcher::new(b"a*", &text);
        assert_eq!(prefix.resume(&mut 2), Some(true), "a trailing star matches without a scan");
    }
}
