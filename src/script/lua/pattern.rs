//! Lua pattern matching. Each step is charged as work, so the script's time limit also ends a
//! match.

use std::ops::Range;

use super::error::Error;
use super::vm::Vm;

/// Maximum captures of a pattern.
pub(super) const CAPTURES_MAX: usize = 32;
/// The maximum recursion depth of a match.
const DEPTH_MAX: usize = 200;

/// A capture of a pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PatternCapture {
    /// An unfinished capture that starts at this offset.
    Open(usize),
    /// The bytes between two offsets.
    Range(usize, usize),
    /// A position capture, `()`.
    Position(usize),
}

type Result<T> = std::result::Result<T, Error>;

/// The state of matching a pattern against a string.
pub(super) struct Matcher<'t, 'v, 'h> {
    /// The VM to which the steps are charged.
    vm: &'v mut Vm<'h>,
    text: &'t [u8],
    pattern: &'t [u8],
    pub(super) capture_stack: Vec<PatternCapture>,
    depth: usize,
}

impl<'t, 'v, 'h> Matcher<'t, 'v, 'h> {
    pub(super) const fn new(vm: &'v mut Vm<'h>, text: &'t [u8], pattern: &'t [u8]) -> Self {
        Self { vm, text, pattern, capture_stack: Vec::new(), depth: 0 }
    }

    fn fail<T>(&self, text: &str) -> Result<T> {
        Err(self.vm.error(text))
    }

    /// Returns the end of the match that starts at `at`, if there is one.
    pub(super) fn matches(&mut self, at: usize) -> Result<Option<usize>> {
        self.capture_stack.clear();
        self.depth = 0;
        self.match_from(at, 0)
    }

    /// Returns the captures, or the whole match if the pattern has none.
    pub(super) fn captures(&self, whole: &Range<usize>) -> Result<Vec<PatternCapture>> {
        if self.capture_stack.is_empty() {
            return Ok(vec![PatternCapture::Range(whole.start, whole.end)]);
        }
        if self.capture_stack.iter().any(|taken| matches!(taken, PatternCapture::Open(_))) {
            return self.fail("unfinished capture");
        }
        Ok(self.capture_stack.clone())
    }

    fn step(&mut self) -> Result<()> {
        self.vm.charge(1)
    }

    fn byte(&self, at: usize) -> Option<u8> {
        self.text.get(at).copied()
    }

    fn pattern_byte(&self, at: usize) -> Option<u8> {
        self.pattern.get(at).copied()
    }

    /// Matches the pattern from `part` on against the text from `at` on.
    fn match_from(&mut self, at: usize, part: usize) -> Result<Option<usize>> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return self.fail("pattern too complex");
        }
        let end = self.match_items(at, part);
        self.depth -= 1;
        end
    }

    fn match_items(&mut self, mut at: usize, mut part: usize) -> Result<Option<usize>> {
        loop {
            self.step()?;
            let Some(sign) = self.pattern_byte(part) else { return Ok(Some(at)) };
            match (sign, self.pattern_byte(part + 1)) {
                (b'(', Some(b')')) => return self.open(at, part + 2, PatternCapture::Position(at)),
                (b'(', _) => return self.open(at, part + 1, PatternCapture::Open(at)),
                (b')', _) => return self.close(at, part + 1),
                (b'%', Some(b'b')) => {
                    let Some(end) = self.balance(at, part + 2)? else { return Ok(None) };
                    (at, part) = (end, part + 4);
                    continue;
                }
                (b'%', Some(b'f')) => {
                    let Some(next) = self.frontier(at, part + 2)? else { return Ok(None) };
                    part = next;
                    continue;
                }
                (b'%', Some(digit @ b'0'..=b'9')) => {
                    let Some(end) = self.back_reference(at, digit)? else { return Ok(None) };
                    (at, part) = (end, part + 2);
                    continue;
                }
                (b'$', None) => return Ok((at == self.text.len()).then_some(at)),
                _ => {}
            }
            let end = self.end_of_class(part)?;
            self.vm.charge((end - part) / 8)?;
            match self.pattern_byte(end) {
                Some(b'?') => {
                    if self.matches_single(at, part, end)
                        && let Some(found) = self.match_from(at + 1, end + 1)?
                    {
                        return Ok(Some(found));
                    }
                    part = end + 1;
                }
                Some(b'*') => return self.match_greedy(at, part, end),
                Some(b'+') => {
                    return if self.matches_single(at, part, end) {
                        self.match_greedy(at + 1, part, end)
                    } else {
                        Ok(None)
                    };
                }
                Some(b'-') => return self.match_lazy(at, part, end),
                _ if !self.matches_single(at, part, end) => return Ok(None),
                _ => (at, part) = (at + 1, end),
            }
        }
    }

    /// Matches as many repetitions as possible, then backtracks until the rest matches.
    fn match_greedy(&mut self, at: usize, part: usize, end: usize) -> Result<Option<usize>> {
        let mut count = 0;
        while self.matches_single(at + count, part, end) {
            self.vm.charge(1 + (end - part) / 8)?;
            count += 1;
        }
        loop {
            if let Some(found) = self.match_from(at + count, end + 1)? {
                return Ok(Some(found));
            }
            let Some(fewer) = count.checked_sub(1) else { return Ok(None) };
            count = fewer;
        }
    }

    /// Matches as few repetitions as possible.
    fn match_lazy(&mut self, mut at: usize, part: usize, end: usize) -> Result<Option<usize>> {
        loop {
            if let Some(found) = self.match_from(at, end + 1)? {
                return Ok(Some(found));
            }
            self.vm.charge((end - part) / 8)?;
            if !self.matches_single(at, part, end) {
                return Ok(None);
            }
            at += 1;
        }
    }

    fn open(&mut self, at: usize, part: usize, taken: PatternCapture) -> Result<Option<usize>> {
        if self.capture_stack.len() >= CAPTURES_MAX {
            return self.fail("too many captures");
        }
        self.capture_stack.push(taken);
        let found = self.match_from(at, part)?;
        if found.is_none() {
            self.capture_stack.pop();
        }
        Ok(found)
    }

    fn close(&mut self, at: usize, part: usize) -> Result<Option<usize>> {
        let open =
            self.capture_stack.iter().rposition(|taken| matches!(taken, PatternCapture::Open(_)));
        let Some(open) = open else { return self.fail("invalid pattern capture") };
        let Some(taken) = self.capture_stack.get_mut(open) else { return Ok(None) };
        let before = *taken;
        if let PatternCapture::Open(start) = before {
            *taken = PatternCapture::Range(start, at);
        }
        let found = self.match_from(at, part)?;
        if found.is_none()
            && let Some(taken) = self.capture_stack.get_mut(open)
        {
            *taken = before;
        }
        Ok(found)
    }

    /// Matches a back reference to an earlier capture.
    fn back_reference(&mut self, at: usize, digit: u8) -> Result<Option<usize>> {
        let number = usize::from(digit).wrapping_sub(usize::from(b'1'));
        let (start, end) = match self.capture_stack.get(number).copied() {
            Some(PatternCapture::Range(start, end)) => (start, end),
            // As in Lua 5.1, a position is a valid capture that matches nothing.
            Some(PatternCapture::Position(_)) => return Ok(None),
            Some(PatternCapture::Open(_)) | None => return self.fail("invalid capture index"),
        };
        let earlier = self.text.get(start..end);
        let rest = self.text.get(at..);
        self.vm.charge((end - start) / 16)?;
        let is_same = earlier.zip(rest).is_some_and(|(earlier, rest)| rest.starts_with(earlier));
        Ok(is_same.then_some(at + end - start))
    }

    /// Matches `%bxy`: a balanced string from `x` to the corresponding `y`.
    fn balance(&mut self, at: usize, part: usize) -> Result<Option<usize>> {
        let (Some(opens), Some(closes)) = (self.pattern_byte(part), self.pattern_byte(part + 1))
        else {
            return self.fail("unbalanced pattern");
        };
        if self.byte(at) != Some(opens) {
            return Ok(None);
        }
        let mut at = at + 1;
        let mut open = 1_usize;
        while let Some(byte) = self.byte(at) {
            self.step()?;
            at += 1;
            if byte == closes {
                open -= 1;
                if open == 0 {
                    return Ok(Some(at));
                }
            } else if byte == opens {
                open += 1;
            }
        }
        Ok(None)
    }

    /// Matches `%f[set]`: a transition into the set. Returns the next offset in the pattern.
    fn frontier(&mut self, at: usize, part: usize) -> Result<Option<usize>> {
        if self.pattern_byte(part) != Some(b'[') {
            return self.fail("missing '[' after '%f' in pattern");
        }
        let end = self.end_of_class(part)?;
        self.vm.charge((end - part) / 8)?;
        let before = at.checked_sub(1).and_then(|before| self.byte(before)).unwrap_or(0);
        let here = self.byte(at).unwrap_or(0);
        let is_here = !self.is_in_set(before, part, end - 1) && self.is_in_set(here, part, end - 1);
        Ok(is_here.then_some(end))
    }

    /// Returns the end of the character class that starts at `part`.
    fn end_of_class(&mut self, part: usize) -> Result<usize> {
        match self.pattern_byte(part) {
            Some(b'%') if self.pattern_byte(part + 1).is_none() => {
                self.fail("malformed pattern (ends with '%')")
            }
            Some(b'%') => Ok(part + 2),
            Some(b'[') => {
                let mut at = part + 1;
                if self.pattern_byte(at) == Some(b'^') {
                    at += 1;
                }
                loop {
                    // The first character always belongs to the set, even if it is `]`.
                    match self.pattern_byte(at) {
                        None => {
                            self.vm.charge((at - part) / 8)?;
                            return self.fail("malformed pattern (missing ']')");
                        }
                        Some(b'%') => at += 2,
                        Some(_) => at += 1,
                    }
                    if self.pattern_byte(at) == Some(b']') {
                        return Ok(at + 1);
                    }
                }
            }
            _ => Ok(part + 1),
        }
    }

    fn matches_single(&self, at: usize, part: usize, end: usize) -> bool {
        let Some(byte) = self.byte(at) else { return false };
        match self.pattern_byte(part) {
            Some(b'.') => true,
            Some(b'%') => is_of_class(byte, self.pattern_byte(part + 1).unwrap_or_default()),
            Some(b'[') => self.is_in_set(byte, part, end - 1),
            sign => sign == Some(byte),
        }
    }

    /// Returns whether a byte is in the set between the brackets at `part` and `last`.
    fn is_in_set(&self, byte: u8, part: usize, last: usize) -> bool {
        let is_negated = self.pattern_byte(part + 1) == Some(b'^');
        let mut at = part + 1 + usize::from(is_negated);
        while at < last {
            let first = self.pattern_byte(at);
            let next = self.pattern_byte(at + 1);
            let third = self.pattern_byte(at + 2);
            let (is_in, length) = match (first, next, third) {
                (Some(b'%'), Some(class), _) => (is_of_class(byte, class), 2),
                (Some(from), Some(b'-'), Some(to)) if at + 2 < last => {
                    ((from..=to).contains(&byte), 3)
                }
                (first, ..) => (first == Some(byte), 1),
            };
            if is_in {
                return !is_negated;
            }
            at += length;
        }
        is_negated
    }
}

fn is_of_class(byte: u8, class: u8) -> bool {
    let is_in = match class.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return class == byte,
    };
    is_in != class.is_ascii_uppercase()
}
