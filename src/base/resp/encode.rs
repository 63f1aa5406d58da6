//! Appends replies to a buffer, in RESP2 or RESP3.
//!
//! Types that RESP2 lacks are converted as in Redis: a map becomes a flat array, a set or a push an
//! array, a double a bulk string, and a boolean an integer.
//!
//! An encoder may have a size limit, which is checked before each value is copied. A value that
//! does not fit is omitted, along with everything after it. The code that started the reply must
//! then replace it with an error.

use std::mem;

use crate::limits::{BUFFER_KEPT_MAX, LANE_PAYLOAD_MAX, REPLY_LIMIT_MIN};
use crate::resp::reply::Reply;

/// The version of the protocol that a client speaks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Proto {
    /// The version every connection begins with.
    #[default]
    Resp2,
    /// The version with maps, sets, pushes and a null type. A client requests it with `HELLO 3`.
    Resp3,
}

impl Proto {
    /// Returns the protocol with this version number, if there is one.
    pub const fn new(number: u8) -> Option<Self> {
        match number {
            2 => Some(Self::Resp2),
            3 => Some(Self::Resp3),
            _ => None,
        }
    }

    /// Returns the version number, as reported by `HELLO`.
    pub const fn number(self) -> u8 {
        match self {
            Self::Resp2 => 2,
            Self::Resp3 => 3,
        }
    }
}

/// The framing overhead of a value in bytes: its type, its length and two line breaks.
const FRAME: usize = 16;
/// The length of the longest line that holds a number.
const NUMBER_LINE_MAX: usize = 23;

/// A callback that decides whether a reply may grow by the given number of bytes.
pub type GrowthCheck<'a> = &'a mut (dyn FnMut(usize) -> bool + Send);

/// A writer of replies. An aggregate is written as its header, followed by its elements.
pub struct Encoder<'a> {
    out: &'a mut Vec<u8>,
    proto: Proto,
    /// The start of the current reply in `out`.
    start: usize,
    /// The maximum length of `out`.
    end: usize,
    /// The length up to which `out` may grow without calling `grows`.
    granted: usize,
    grows: Option<GrowthCheck<'a>>,
    /// Whether a value did not fit.
    is_over: bool,
}

impl<'a> Encoder<'a> {
    /// Creates an encoder that appends to `out` without a limit.
    pub const fn new(out: &'a mut Vec<u8>, proto: Proto) -> Self {
        Self::within(out, proto, usize::MAX)
    }

    /// Creates an encoder that appends at most `room` bytes to `out`, except that an error is
    /// written even if it does not fit. `room` is raised to at least [`REPLY_LIMIT_MIN`].
    pub const fn within(out: &'a mut Vec<u8>, proto: Proto, room: usize) -> Self {
        let start = out.len();
        let room = if room > REPLY_LIMIT_MIN { room } else { REPLY_LIMIT_MIN };
        let end = start.saturating_add(room);
        Self { out, proto, start, end, granted: end, grows: None, is_over: false }
    }

    /// Returns this encoder, changed so that a reply grows beyond `LANE_PAYLOAD_MAX` bytes only
    /// with the approval of `grows`.
    #[must_use]
    pub fn asking(mut self, grows: GrowthCheck<'a>) -> Self {
        self.granted = self.end.min(self.start.saturating_add(LANE_PAYLOAD_MAX));
        self.grows = Some(grows);
        self
    }

    /// Reserves capacity in the buffer for an aggregate whose encoded elements have this total size
    /// in bytes. This neither checks nor changes the size limit.
    pub fn reserve(&mut self, bytes: usize) {
        self.out.reserve_exact(bytes.saturating_add(FRAME));
    }

    /// Returns the number of bytes that still fit.
    pub const fn room(&self) -> usize {
        self.end.saturating_sub(self.out.len())
    }

    /// Returns whether a value did not fit, which leaves the reply incomplete.
    pub const fn is_over(&self) -> bool {
        self.is_over
    }

    /// Discards the reply if it is incomplete, and returns whether it did. The caller must then
    /// write an error.
    pub fn take_back(&mut self) -> bool {
        if self.is_over {
            self.out.truncate(self.start);
            self.out.shrink_to(BUFFER_KEPT_MAX);
        }
        mem::take(&mut self.is_over)
    }

    /// Discards the reply.
    pub fn clear(&mut self) {
        self.out.truncate(self.start);
    }

    /// Writes one of several consecutive replies. Within `write`, [`Encoder::take_back`] discards
    /// only that reply, and keeps the earlier ones.
    pub fn part<T>(&mut self, write: impl FnOnce(&mut Self) -> T) -> T {
        let start = mem::replace(&mut self.start, self.out.len());
        let written = write(self);
        self.start = start;
        written
    }

    /// Returns the protocol version.
    pub const fn proto(&self) -> Proto {
        self.proto
    }

    /// Writes a status such as `OK`. It must not contain a line break.
    pub fn simple(&mut self, text: &str) {
        self.line(b'+', text.as_bytes());
    }

    /// Writes the status `OK`.
    pub fn ok(&mut self) {
        self.encoded(b"+OK\r\n");
    }

    /// Writes an error: a prefix, a space and a message. Line breaks become spaces, because the
    /// message may quote the client's input.
    pub fn error(&mut self, text: impl AsRef<[u8]>) {
        self.out.push(b'-');
        let text = text.as_ref();
        let is_break = |byte: &u8| matches!(byte, b'\r' | b'\n');
        self.out.extend(text.iter().map(|byte| if is_break(byte) { b' ' } else { *byte }));
        self.out.extend_from_slice(b"\r\n");
    }

    /// Writes an integer.
    pub fn integer(&mut self, value: i64) {
        self.number(b':', value);
    }

    /// Writes a count as an integer, saturating at `i64::MAX`.
    pub fn count(&mut self, value: usize) {
        self.integer(i64::try_from(value).unwrap_or(i64::MAX));
    }

    /// Writes a bulk string.
    pub fn bulk(&mut self, value: impl AsRef<[u8]>) {
        let value = value.as_ref();
        let length = value.len().saturating_add(FRAME);
        if self.fits(length) {
            if length > self.out.capacity() - self.out.len() {
                self.grow(length);
            }
            self.put_number(b'$', value.len());
            self.out.extend_from_slice(value);
            self.out.extend_from_slice(b"\r\n");
        }
    }

    /// Writes the header of a bulk string whose bytes and line break the caller sends. Returns
    /// whether the whole string fits.
    pub fn bulk_header(&mut self, length: usize) -> bool {
        let fits = self.fits(length.saturating_add(FRAME));
        if fits {
            self.put_number(b'$', length);
        }
        fits
    }

    /// Writes a bulk string, or null.
    pub fn optional(&mut self, value: Option<&[u8]>) {
        match value {
            Some(value) => self.bulk(value),
            None => self.null(),
        }
    }

    /// Writes a null in place of a string.
    pub fn null(&mut self) {
        self.encoded(match self.proto {
            Proto::Resp2 => b"$-1\r\n",
            Proto::Resp3 => b"_\r\n",
        });
    }

    /// Writes a null in place of an array.
    pub fn null_array(&mut self) {
        self.encoded(match self.proto {
            Proto::Resp2 => b"*-1\r\n",
            Proto::Resp3 => b"_\r\n",
        });
    }

    /// Writes the header of an array. `len` elements must follow.
    pub fn array(&mut self, len: usize) {
        self.length(b'*', len);
    }

    /// Writes the header of a map. `len` pairs of key and value must follow.
    pub fn map(&mut self, len: usize) {
        match self.proto {
            Proto::Resp2 => self.length(b'*', len.saturating_mul(2)),
            Proto::Resp3 => self.length(b'%', len),
        }
    }

    /// Writes the header of a set. `len` elements must follow.
    pub fn set(&mut self, len: usize) {
        self.by_proto(b'*', b'~', len);
    }

    /// Writes the header of a push message. `len` elements must follow.
    pub fn push(&mut self, len: usize) {
        self.by_proto(b'*', b'>', len);
    }

    /// Writes a floating-point number.
    pub fn double(&mut self, value: f64) {
        self.decimal(&double_text(value));
    }

    /// Writes a floating-point number that the caller has formatted.
    pub fn decimal(&mut self, text: &str) {
        match self.proto {
            Proto::Resp2 => self.bulk(text),
            Proto::Resp3 => self.line(b',', text.as_bytes()),
        }
    }

    /// Writes a boolean.
    pub fn boolean(&mut self, value: bool) {
        match self.proto {
            Proto::Resp2 => self.integer(i64::from(value)),
            Proto::Resp3 => self.line(b'#', if value { b"t" } else { b"f" }),
        }
    }

    /// Writes an integer of any size, given as digits.
    pub fn big_number(&mut self, digits: &str) {
        match self.proto {
            Proto::Resp2 => self.bulk(digits),
            Proto::Resp3 => self.line(b'(', digits.as_bytes()),
        }
    }

    /// Writes human-readable text with its three-letter format: `txt` or `mkd`.
    pub fn verbatim(&mut self, format: [u8; 3], text: impl AsRef<[u8]>) {
        let text = text.as_ref();
        match self.proto {
            Proto::Resp2 => self.bulk(text),
            Proto::Resp3 => {
                self.length(b'=', text.len().saturating_add(4));
                self.encoded(&format);
                self.encoded(b":");
                self.encoded(text);
                self.encoded(b"\r\n");
            }
        }
    }

    /// Writes a whole reply.
    pub fn reply(&mut self, reply: &Reply) {
        match reply {
            Reply::Simple(text) => self.line(b'+', text),
            Reply::Error(text) => self.error(text),
            Reply::Integer(value) => self.integer(*value),
            Reply::Bulk(value) => self.bulk(value),
            Reply::Null => self.null(),
            Reply::NullArray => self.null_array(),
            Reply::Array(parts) => {
                self.array(parts.len());
                self.replies(parts);
            }
            Reply::Set(parts) => {
                self.set(parts.len());
                self.replies(parts);
            }
            Reply::Push(parts) => {
                self.push(parts.len());
                self.replies(parts);
            }
            Reply::Map(pairs) => {
                self.map(pairs.len());
                for (key, value) in pairs {
                    self.reply(key);
                    self.reply(value);
                }
            }
            Reply::Double(value) => self.double(*value),
            Reply::Boolean(value) => self.boolean(*value),
            Reply::BigNumber(digits) => self.big_number(digits),
            Reply::Verbatim { format, text } => self.verbatim(*format, text),
        }
    }

    /// Writes bytes that are already encoded in this protocol version.
    #[inline]
    pub fn encoded(&mut self, bytes: &[u8]) {
        if self.fits(bytes.len()) {
            self.out.extend_from_slice(bytes);
        }
    }

    /// Returns whether `more` bytes fit. After one failure, nothing fits.
    #[inline]
    fn fits(&mut self, more: usize) -> bool {
        let length = self.out.len().saturating_add(more);
        if length > self.granted && !self.is_over {
            self.is_over = !self.may_grow(length);
        }
        !self.is_over
    }

    /// Makes space for `more` bytes. Reallocating copies the unused capacity too, so a buffer that
    /// is mostly empty is replaced.
    #[cold]
    fn grow(&mut self, more: usize) {
        let capacity = self.out.capacity();
        if self.out.len() >= capacity / 2 {
            return self.out.reserve(more);
        }
        let mut larger = Vec::with_capacity(self.out.len().saturating_add(more).max(2 * capacity));
        larger.extend_from_slice(self.out);
        *self.out = larger;
    }

    #[cold]
    fn may_grow(&mut self, length: usize) -> bool {
        let Some(grows) = self.grows.as_mut().filter(|_| length <= self.end) else { return false };
        let more = length.saturating_sub(self.granted).max(LANE_PAYLOAD_MAX);
        let may_grow = grows(more);
        if may_grow {
            self.granted = self.granted.saturating_add(more).min(self.end);
        }
        may_grow
    }

    fn replies(&mut self, parts: &[Reply]) {
        for part in parts {
            self.reply(part);
        }
    }

    fn by_proto(&mut self, resp2: u8, resp3: u8, len: usize) {
        let kind = match self.proto {
            Proto::Resp2 => resp2,
            Proto::Resp3 => resp3,
        };
        self.length(kind, len);
    }

    fn line(&mut self, kind: u8, text: &[u8]) {
        if self.fits(text.len().saturating_add(FRAME)) {
            self.put_line(kind, text);
        }
    }

    fn put_line(&mut self, kind: u8, text: &[u8]) {
        self.out.push(kind);
        self.out.extend_from_slice(text);
        self.out.extend_from_slice(b"\r\n");
    }

    fn length(&mut self, kind: u8, len: usize) {
        self.number(kind, len);
    }

    fn number(&mut self, kind: u8, value: impl itoa::Integer + TryInto<u16>) {
        if self.fits(NUMBER_LINE_MAX) {
            self.put_number(kind, value);
        }
    }

    /// Writes a line with a number. Most numbers are short, so those are written as fixed-size
    /// arrays.
    #[inline]
    fn put_number(&mut self, kind: u8, value: impl itoa::Integer + TryInto<u16>) {
        let digit = |value: u16| b'0' + (value % 10) as u8;
        match value.try_into() {
            Ok(it @ ..10) => self.out.extend_from_slice(&[kind, digit(it), b'\r', b'\n']),
            Ok(it @ 10..100) => {
                self.out.extend_from_slice(&[kind, digit(it / 10), digit(it), b'\r', b'\n']);
            }
            Ok(it @ 100..1000) => {
                let line = [kind, digit(it / 100), digit(it / 10), digit(it), b'\r', b'\n'];
                self.out.extend_from_slice(&line);
            }
            _ => self.put_line(kind, itoa::Buffer::new().format(value).as_bytes()),
        }
    }
}

/// The magnitude up to which a whole number is written with all its digits: 2^62.
const WHOLE_MAX: f64 = 4_611_686_018_427_387_904.0;
/// The number of trailing zeros up to which a large number is written without an exponent.
const ZEROS_MAX: i32 = 7;
/// A fraction with fewer decimal places than this is always written without an exponent.
const PLACES_MAX: i32 = 7;

/// Returns the shortest text that parses back to `value`, formatted as in Redis 7.2 and later.
pub fn double_text(value: f64) -> String {
    if value.is_nan() {
        return "nan".to_owned();
    }
    if value.is_infinite() {
        return if value > 0.0 { "inf".to_owned() } else { "-inf".to_owned() };
    }
    if value != 0.0 && value.abs() <= WHOLE_MAX && value.fract() == 0.0 {
        #[expect(clippy::cast_possible_truncation, reason = "it is a whole number that fits")]
        return itoa::Buffer::new().format(value as i64).to_owned();
    }
    let scientific = format!("{value:e}");
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).count();
    let digits = i32::try_from(digits).unwrap_or(0);
    let exponent = exponent.parse().unwrap_or(0);
    // The power of ten of the last digit.
    let last = exponent - digits + 1;
    let is_plain = if last >= 0 {
        exponent < digits + ZEROS_MAX
    } else {
        last > -PLACES_MAX || exponent.abs() < 4
    };
    if is_plain {
        value.to_string()
    } else if exponent < 0 {
        scientific
    } else {
        format!("{mantissa}e+{exponent}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_are_written_as_redis_does() {
        for (value, text) in [
            (0.1, "0.1"),
            (3.0, "3"),
            (-2.5, "-2.5"),
            (1e15, "1000000000000000"),
            (5e15, "5000000000000000"),
            (-1e16, "-10000000000000000"),
            (1e17, "100000000000000000"),
            (WHOLE_MAX, "4611686018427387904"),
            (9e18, "9e+18"),
            (123_456_789_012_345_680_000.0, "123456789012345680000"),
            (1.5e-7, "1.5e-7"),
            (0.000_001, "0.000001"),
            (f64::NEG_INFINITY, "-inf"),
        ] {
            assert_eq!(double_text(value), text);
        }
    }
}
