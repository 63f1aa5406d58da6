//! Parses multibulk and inline requests in place.
//!
//! The caller keeps the unparsed bytes at the start of its buffer, appends new input, and calls
//! [`RequestParser::next`] until it returns [`ParseOutcome::Incomplete`]. The parser remembers its
//! position in a partial request, so it does not parse complete arguments again with each piece.
//! Between calls the caller must keep the bytes of a partial request unchanged, and must remove
//! those of a complete one.
//!
//! As in Redis, the two bytes after an argument are skipped without being checked.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use std::ops::Range;

use memchr::memchr;
use smallvec::SmallVec;
use thiserror::Error;

use crate::limits;
use crate::resp::inline;

/// The size limits of a request. Stricter limits apply before a client has authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestLimits {
    /// The maximum number of arguments.
    pub args_max: usize,
    /// The maximum length of an argument, in bytes.
    pub bulk_max: usize,
    /// Whether these are the limits before authentication. This selects the error text.
    pub before_auth: bool,
}

impl RequestLimits {
    /// Returns the limits for an authenticated client.
    pub const fn trusted(max_value_size: usize) -> Self {
        Self { args_max: limits::REQUEST_ARGS_MAX, bulk_max: max_value_size, before_auth: false }
    }

    /// Returns the limits for a client that has not authenticated yet.
    pub const fn before_auth() -> Self {
        Self {
            args_max: limits::REQUEST_ARGS_MAX_BEFORE_AUTH,
            bulk_max: limits::REQUEST_BULK_MAX_BEFORE_AUTH,
            before_auth: true,
        }
    }
}

/// A malformed request. The caller sends the error and closes the connection, because the rest of
/// the buffer cannot be parsed. No part of the request was executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ProtocolError {
    /// The argument count after `*` is invalid or too large.
    #[error("ERR Protocol error: invalid multibulk length")]
    MultibulkLength,
    /// More arguments than a client may send before it has authenticated.
    #[error("ERR Protocol error: unauthenticated multibulk length")]
    UnauthenticatedMultibulkLength,
    /// The length after `$` is invalid or too large.
    #[error("ERR Protocol error: invalid bulk length")]
    BulkLength,
    /// A longer argument than a client may send before it has authenticated.
    #[error("ERR Protocol error: unauthenticated bulk length")]
    UnauthenticatedBulkLength,
    /// An argument does not start with `$`.
    #[error("ERR Protocol error: expected '$', got '{}'", char::from(*.0))]
    ExpectedBulk(u8),
    /// The line with the argument count is too long.
    #[error("ERR Protocol error: too big mbulk count string")]
    MultibulkLine,
    /// The line with the length of an argument is too long.
    #[error("ERR Protocol error: too big bulk count string")]
    BulkLine,
    /// An inline request is too long.
    #[error("ERR Protocol error: too big inline request")]
    InlineTooBig,
    /// An inline request has unbalanced quotes.
    #[error("ERR Protocol error: unbalanced quotes in request")]
    UnbalancedQuotes,
    /// The request as a whole exceeds the size limit.
    #[error("ERR Protocol error: too big request")]
    TooBig,
    /// An argument exceeds `client.max_value_size`.
    #[error("ERR Protocol error: invalid bulk length: raise client.max_value_size")]
    ValueSize,
}

/// The position of an argument: `start..end` in the buffer of the request.
type Span = (u32, u32);

/// A complete request: the positions of its arguments, and its encoded length.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Request {
    spans: SmallVec<[Span; 8]>,
    /// The unquoted arguments of an inline request; the spans point into it.
    unquoted: Option<Box<[u8]>>,
    consumed: usize,
}

/// The arguments of a request as slices.
pub type Args<'a> = SmallVec<[&'a [u8]; 8]>;

impl Request {
    /// Returns the number of buffer bytes that the request occupies.
    pub const fn consumed(&self) -> usize {
        self.consumed
    }

    /// Returns the number of arguments, including the command name. It is at least 1.
    pub fn len(&self) -> usize {
        self.spans.len()
    }

    /// Returns `false` for every parsed request, because empty requests are skipped.
    pub fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// Returns the argument at `index`. Index 0 is the command name.
    #[inline]
    pub fn arg<'a>(&'a self, buf: &'a [u8], index: usize) -> Option<&'a [u8]> {
        self.unquoted.as_deref().unwrap_or(buf).get(range(*self.spans.get(index)?))
    }

    /// Returns the arguments as slices of `buf`, the buffer that the request was parsed from.
    #[inline]
    pub fn args<'a>(&'a self, buf: &'a [u8]) -> Args<'a> {
        self.each_arg(buf).collect()
    }

    /// Returns an iterator over the arguments.
    #[inline]
    pub fn each_arg<'a>(&'a self, buf: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
        let source = self.unquoted.as_deref().unwrap_or(buf);
        self.spans.iter().map(|span| source.get(range(*span)).unwrap_or_default())
    }
}

/// The result of [`RequestParser::next`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ParseOutcome {
    /// A request with at least one argument.
    Request(Request),
    /// An empty line or an empty array. The caller removes this many bytes and continues.
    Skip(usize),
    /// A partial request. Parsing cannot progress until the buffer holds this many bytes in total.
    /// The complete request may be longer.
    Incomplete(usize),
}

/// An incremental request parser, one per connection. The module documentation explains its use.
#[derive(Clone, Debug)]
pub struct RequestParser {
    limits: RequestLimits,
    partial: ParserState,
}

/// The progress in a partial request. All positions count from the start of the buffer.
#[derive(Clone, Debug, Default)]
enum ParserState {
    #[default]
    Nothing,
    /// The first line is incomplete. The bytes before this position contain no line end.
    Line(usize),
    /// A multibulk request whose first line was read.
    Multibulk(Multibulk),
}

/// A partially parsed multibulk request.
#[derive(Clone, Debug)]
struct Multibulk {
    spans: SmallVec<[Span; 8]>,
    /// The number of arguments still to parse.
    remaining: usize,
    /// The start of the next line or argument.
    at: usize,
    /// The length of the argument at `at`, if its line was read.
    bulk: Option<usize>,
}

impl RequestParser {
    /// Creates a parser at the start of a request.
    pub const fn new(limits: RequestLimits) -> Self {
        Self { limits, partial: ParserState::Nothing }
    }

    /// Changes the limits. They apply from the next length that is parsed.
    pub const fn set_limits(&mut self, limits: RequestLimits) {
        self.limits = limits;
    }

    /// Discards the progress in a partial request, because the buffer now starts with another one.
    pub fn reset(&mut self) {
        self.partial = ParserState::Nothing;
    }

    /// Parses the request at the start of `buf`.
    pub fn next(&mut self, buf: &[u8]) -> Result<ParseOutcome, ProtocolError> {
        match buf.first() {
            None => Ok(ParseOutcome::Incomplete(1)),
            Some(b'*') => {
                let mut request = Request::default();
                match self.parse_fast(buf, &mut request) {
                    Some(()) => Ok(ParseOutcome::Request(request)),
                    None => self.multibulk(buf),
                }
            }
            Some(_) => self.inline(buf),
        }
    }

    /// Parses a complete, valid request with few arguments. This fast path covers nearly all
    /// requests.
    ///
    /// The result is written into `request`, which must be empty, because moving a `Request` costs
    /// as much as parsing it. Returns `None` for any other input, and while the parser is within a
    /// partial request; use [`RequestParser::next`] then.
    #[inline]
    pub fn parse_fast(&self, buf: &[u8], request: &mut Request) -> Option<()> {
        let (count, mut at) = short_number_line(buf, 0, b'*')?;
        let max = self.limits.args_max.min(request.spans.inline_size());
        if !matches!(self.partial, ParserState::Nothing) || count > max {
            return None;
        }
        for _ in 0..count {
            let (length, start) = short_number_line(buf, at, b'$')?;
            let end = start.checked_add(length).filter(|_| length <= self.limits.bulk_max)?;
            request.spans.push(span(start..end).ok()?);
            at = end.checked_add(2)?;
        }
        request.consumed = at;
        (at <= buf.len()).then_some(())
    }

    fn inline(&mut self, buf: &[u8]) -> Result<ParseOutcome, ProtocolError> {
        let seen = if let ParserState::Line(seen) = self.partial { seen } else { 0 };
        let Some(end) = find(buf, seen, b'\n') else {
            if buf.len() > limits::REQUEST_LINE_MAX {
                return Err(ProtocolError::InlineTooBig);
            }
            self.partial = ParserState::Line(buf.len());
            return Ok(ParseOutcome::Incomplete(buf.len().saturating_add(1)));
        };
        self.partial = ParserState::Nothing;
        // The limit also applies to a line that arrived in one piece.
        if end > limits::REQUEST_LINE_MAX {
            return Err(ProtocolError::InlineTooBig);
        }
        let line = buf.get(..end).unwrap_or_default();
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        let consumed = end.saturating_add(1);
        let words = inline::split(line).ok_or(ProtocolError::UnbalancedQuotes)?;
        if words.spans.is_empty() {
            return Ok(ParseOutcome::Skip(consumed));
        }
        let unquoted = Some(words.bytes.into_boxed_slice());
        Ok(ParseOutcome::Request(Request { spans: words.spans, unquoted, consumed }))
    }

    fn multibulk(&mut self, buf: &[u8]) -> Result<ParseOutcome, ProtocolError> {
        let seen = match std::mem::take(&mut self.partial) {
            ParserState::Multibulk(request) => return self.arguments(request, buf),
            ParserState::Line(seen) => seen,
            ParserState::Nothing => 1,
        };
        match self.count(buf, seen)? {
            Header::Incomplete(parsed) => Ok(parsed),
            Header::Nothing(consumed) => Ok(ParseOutcome::Skip(consumed)),
            Header::Count { args: remaining, at } => {
                let request = Multibulk { spans: SmallVec::new(), remaining, at, bulk: None };
                self.arguments(request, buf)
            }
        }
    }

    fn arguments(
        &mut self,
        mut request: Multibulk,
        buf: &[u8],
    ) -> Result<ParseOutcome, ProtocolError> {
        while request.remaining > 0 {
            if request.bulk.is_none()
                && let Some((length, at)) = self.bulk_length(buf, request.at)?
            {
                request.at = at;
                request.bulk = Some(length);
            }
            let Some(length) = request.bulk else {
                self.partial = ParserState::Multibulk(request);
                return Ok(ParseOutcome::Incomplete(buf.len().saturating_add(1)));
            };
            let end = request.at.saturating_add(length);
            let next = end.saturating_add(2);
            if next > limits::REQUEST_BYTES_MAX {
                return Err(ProtocolError::TooBig);
            }
            if buf.len() < next {
                self.partial = ParserState::Multibulk(request);
                return Ok(ParseOutcome::Incomplete(next));
            }
            request.spans.push(span(request.at..end)?);
            request.bulk = None;
            request.at = next;
            request.remaining = request.remaining.saturating_sub(1);
        }
        let Multibulk { spans, at, .. } = request;
        Ok(ParseOutcome::Request(Request { spans, unquoted: None, consumed: at }))
    }

    /// Parses the line `*<count>`, which is known not to end before `seen`.
    fn count(&mut self, buf: &[u8], seen: usize) -> Result<Header, ProtocolError> {
        let Some(end) = line_end(buf, seen.max(1), 0, ProtocolError::MultibulkLine)? else {
            // The last byte may be the `\r` whose `\n` is still to come.
            self.partial = ParserState::Line(buf.len().saturating_sub(1));
            return Ok(Header::Incomplete(ParseOutcome::Incomplete(buf.len().saturating_add(1))));
        };
        let number = buf.get(1..end).and_then(parse_length);
        let at = end.saturating_add(2);
        match number {
            Some(count) if count <= 0 => Ok(Header::Nothing(at)),
            Some(count) => match usize::try_from(count) {
                Ok(args) if args <= self.limits.args_max => Ok(Header::Count { args, at }),
                Ok(args) if self.limits.before_auth && args <= limits::REQUEST_ARGS_MAX => {
                    Err(ProtocolError::UnauthenticatedMultibulkLength)
                }
                _ => Err(ProtocolError::MultibulkLength),
            },
            None => Err(ProtocolError::MultibulkLength),
        }
    }

    /// Parses the line `$<length>` at `at`. Returns the length and the position after the line, or
    /// `None` if the line is incomplete.
    fn bulk_length(&self, buf: &[u8], at: usize) -> Result<Option<(usize, usize)>, ProtocolError> {
        let Some(end) = line_end(buf, at, at, ProtocolError::BulkLine)? else { return Ok(None) };
        match buf.get(at) {
            Some(b'$') => {}
            Some(other) => return Err(ProtocolError::ExpectedBulk(*other)),
            None => return Ok(None),
        }
        let number = buf.get(at.saturating_add(1)..end).and_then(parse_length);
        match number.and_then(|length| usize::try_from(length).ok()) {
            Some(length) if length <= self.limits.bulk_max => {
                Ok(Some((length, end.saturating_add(2))))
            }
            Some(length) if self.limits.before_auth && length < limits::REQUEST_BYTES_MAX => {
                Err(ProtocolError::UnauthenticatedBulkLength)
            }
            Some(..=limits::VALUE_SIZE_MAX) => Err(ProtocolError::ValueSize),
            _ => Err(ProtocolError::BulkLength),
        }
    }
}

/// The first line of a multibulk request.
enum Header {
    Incomplete(ParseOutcome),
    Nothing(usize),
    Count { args: usize, at: usize },
}

fn range((start, end): Span) -> Range<usize> {
    start as usize..end as usize
}

/// Converts a range to a span. Every request within the size limit fits.
pub(super) fn span(at: Range<usize>) -> Result<Span, ProtocolError> {
    match (u32::try_from(at.start), u32::try_from(at.end)) {
        (Ok(start), Ok(end)) => Ok((start, end)),
        _ => Err(ProtocolError::TooBig),
    }
}

/// Parses the line at `at` if it is `mark` and a number from 1 to 99,999. Returns the number and
/// the start of the next line.
#[inline]
fn short_number_line(buf: &[u8], at: usize, mark: u8) -> Option<(usize, usize)> {
    let [first, digit @ b'1'..=b'9', rest @ ..] = buf.get(at..)?.first_chunk::<7>()? else {
        return None;
    };
    let mut number = usize::from(digit & 0xf);
    for (length, byte) in (4..).zip(rest) {
        if !byte.is_ascii_digit() {
            return (*byte == b'\r' && *first == mark).then_some((number, at.wrapping_add(length)));
        }
        number = number.wrapping_mul(10).wrapping_add(usize::from(byte & 0xf));
    }
    None
}

fn find(buf: &[u8], from: usize, byte: u8) -> Option<usize> {
    memchr(byte, buf.get(from..)?).and_then(|at| at.checked_add(from))
}

/// Returns the position of the `\r` that ends the line which begins at `start`, once the byte after
/// the `\r` has arrived too. The search begins at `seen`: the caller knows that the line has no
/// `\r` before that position. The length limit also applies to a line that arrived in one piece.
fn line_end(
    buf: &[u8],
    seen: usize,
    start: usize,
    too_long: ProtocolError,
) -> Result<Option<usize>, ProtocolError> {
    let found = find(buf, seen, b'\r');
    if found.unwrap_or(buf.len()).saturating_sub(start) > limits::REQUEST_LINE_MAX {
        return Err(too_long);
    }
    Ok(found.filter(|end| buf.len().saturating_sub(*end) >= 2))
}

/// Parses a length like Redis: digits with an optional `-`, and no leading zero or space.
fn parse_length(text: &[u8]) -> Option<i64> {
    let (negative, digits) = match text.strip_prefix(b"-") {
        Some(rest) => (true, rest),
        None => (false, text),
    };
    match digits {
        [b'0'] if !negative => return Some(0),
        [] | [b'0', ..] => return None,
        _ if digits.len() > 18 => return None,
        _ => {}
    }
    let mut value: i64 = 0;
    for &digit in digits {
        let digit = digit.wrapping_sub(b'0');
        if digit > 9 {
            return None;
        }
        value = value.checked_mul(10)?.checked_add(i64::from(digit))?;
    }
    Some(if negative { value.checked_neg()? } else { value })
}

#[cfg(test)]
#[expect(clippy::indexing_slicing, reason = "tests may panic")]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const TRUSTED: RequestLimits = RequestLimits::trusted(1024 * 1024);

    /// Feeds `bytes` in pieces of at most `step`. Returns the requests and the error, if any.
    fn parse_all(bytes: &[u8], step: usize) -> (Vec<Vec<Vec<u8>>>, Option<ProtocolError>) {
        let mut parser = RequestParser::new(TRUSTED);
        let mut buf = Vec::new();
        let mut found = Vec::new();
        for piece in bytes.chunks(step.max(1)) {
            buf.extend_from_slice(piece);
            loop {
                match parser.next(&buf) {
                    Ok(ParseOutcome::Request(request)) => {
                        found.push(request.args(&buf).iter().map(|arg| arg.to_vec()).collect());
                        buf.drain(..request.consumed());
                    }
                    Ok(ParseOutcome::Skip(consumed)) => drop(buf.drain(..consumed)),
                    Ok(ParseOutcome::Incomplete(needed)) => {
                        assert!(needed > buf.len(), "needs {needed} of {}", buf.len());
                        break;
                    }
                    Err(error) => return (found, Some(error)),
                }
            }
        }
        (found, None)
    }

    fn error_of(bytes: &[u8]) -> Option<String> {
        parse_all(bytes, bytes.len()).1.map(|error| error.to_string())
    }

    #[test]
    fn pipelined_requests_are_found_in_order() {
        let bytes = b"*2\r\n$3\r\nGET\r\n$1\r\na\r\n*0\r\n\r\n*-1\r\nPING\r\n*1\r\n$4\r\nPING\r\n";
        let (found, error) = parse_all(bytes, bytes.len());
        assert_eq!(error, None);
        assert_eq!(
            found,
            vec![
                vec![b"GET".to_vec(), b"a".to_vec()],
                vec![b"PING".to_vec()],
                vec![b"PING".to_vec()]
            ]
        );
    }

    #[test]
    fn inline_words_are_unquoted() {
        let (found, _) = parse_all(b"set \"a \\x41\\n\" 'it\\'s' b\"c d\" \"\"\n", 3);
        let words: Vec<&[u8]> = found[0].iter().map(Vec::as_slice).collect();
        assert_eq!(words, [&b"set"[..], b"a A\n", b"it's", b"bc d", b""]);
    }

    #[test]
    fn errors_have_the_texts_that_redis_gives() {
        let wrong = |text: &str| Some(format!("ERR Protocol error: {text}"));
        assert_eq!(error_of(b"*1\r\nXab\r\n"), wrong("expected '$', got 'X'"));
        assert_eq!(error_of(b"*01\r\n"), wrong("invalid multibulk length"));
        assert_eq!(error_of(b"*1048577\r\n"), wrong("invalid multibulk length"));
        assert_eq!(error_of(b"*1\r\n$-1\r\n"), wrong("invalid bulk length"));
        assert_eq!(error_of(b"*1\r\n$2000000000\r\n"), wrong("invalid bulk length"));
        assert_eq!(error_of(b"ping \"a\n"), wrong("unbalanced quotes in request"));
        assert_eq!(error_of(b"ping 'a'b\n"), wrong("unbalanced quotes in request"));
        assert_eq!(error_of(&vec![b'a'; 70_000]), wrong("too big inline request"));
        assert_eq!(error_of(&vec![b'*'; 70_000]), wrong("too big mbulk count string"));
        let long = [&b"*1\r\n"[..], &vec![b'$'; 70_000]].concat();
        assert_eq!(error_of(&long), wrong("too big bulk count string"));
    }

    #[test]
    fn the_line_limit_does_not_depend_on_how_input_is_split() {
        for (before, line) in [("", "ping "), ("", "*"), ("*1\r\n", "$")] {
            for length in [0, 1, 2000].map(|more| limits::REQUEST_LINE_MAX + more) {
                let rest = "a".repeat(length - line.len());
                let line = format!("{before}{line}{rest}\r\n").into_bytes();
                assert_eq!(parse_all(&line, line.len()), parse_all(&line, 1000), "{length}");
            }
        }
    }

    #[test]
    fn limits_are_strict_before_authentication() {
        let mut parser = RequestParser::new(RequestLimits::before_auth());
        let error = parser.next(b"*11\r\n").unwrap_err();
        assert_eq!(error, ProtocolError::UnauthenticatedMultibulkLength);
        let mut parser = RequestParser::new(RequestLimits::before_auth());
        let error = parser.next(b"*1\r\n$16385\r\n").unwrap_err();
        assert_eq!(error, ProtocolError::UnauthenticatedBulkLength);
    }

    #[test]
    fn a_large_argument_is_not_read_again_with_every_piece() {
        let mut parser = RequestParser::new(TRUSTED);
        let buf = b"*2\r\n$1\r\na\r\n$1000000\r\nxyz";
        assert_eq!(parser.next(buf), Ok(ParseOutcome::Incomplete(21 + 1_000_002)));
        let ParserState::Multibulk(request) = &parser.partial else { panic!("not partial") };
        assert_eq!((request.at, request.bulk), (21, Some(1_000_000)));
    }

    proptest! {
        #[test]
        fn any_bytes_in_any_pieces_give_the_same_requests(
            parts in prop::collection::vec(prop_oneof![
                4 => prop::collection::vec(prop::collection::vec(any::<u8>(), 0..9), 1..4)
                    .prop_map(|args| {
                        let mut bytes = format!("*{}\r\n", args.len()).into_bytes();
                        for arg in args {
                            bytes.extend_from_slice(format!("${}\r\n", arg.len()).as_bytes());
                            bytes.extend_from_slice(&arg);
                            bytes.extend_from_slice(b"\r\n");
                        }
                        bytes
                    }),
                2 => "[a-c\"' \\\\]{0,9}\r?\n".prop_map(String::into_bytes),
                1 => prop::collection::vec(prop_oneof![
                    Just(b'*'), Just(b'$'), Just(b'\r'), Just(b'\n'), Just(b'1'), Just(b'-'),
                    any::<u8>()
                ], 0..12),
            ], 0..6),
            step in 1usize..40,
        ) {
            let bytes = parts.concat();
            prop_assert_eq!(parse_all(&bytes, bytes.len()), parse_all(&bytes, step));
        }
    }
}
