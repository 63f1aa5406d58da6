//! The decoded form of a reply, and its decoder.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use std::borrow::Cow;

use bytes::Bytes;
use memchr::memchr;
use thiserror::Error;

use crate::limits;
use crate::types::watch::WatchedState;

/// A reply of either protocol version.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// A status, such as `OK`.
    Simple(Vec<u8>),
    /// An error: prefix, space, text.
    Error(Vec<u8>),
    /// An integer.
    Integer(i64),
    /// A string.
    Bulk(Vec<u8>),
    /// A null in place of a string.
    Null,
    /// A null in place of an array. RESP3 has a single null for both.
    NullArray,
    /// An array.
    Array(Vec<Self>),
    /// A map, with its pairs in wire order.
    Map(Vec<(Self, Self)>),
    /// A set, with its elements in wire order.
    Set(Vec<Self>),
    /// A push message, which does not answer a request.
    Push(Vec<Self>),
    /// A floating-point number.
    Double(f64),
    /// A boolean.
    Boolean(bool),
    /// An integer of any size, as its digits.
    BigNumber(String),
    /// Human-readable text with its three-letter format.
    Verbatim {
        /// `txt` or `mkd`.
        format: [u8; 3],
        /// The text.
        text: Vec<u8>,
    },
}

/// A malformed reply. The sender does not speak RESP, so the caller should close the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// A reply cannot begin with this byte.
    #[error("a reply cannot begin with byte {0:#04x}")]
    Kind(u8),
    /// A length, an integer or a number is malformed.
    #[error("malformed number in a reply")]
    Number,
    /// A string is not followed by a line break, a verbatim string has no format, a boolean is
    /// neither `t` nor `f`, or the first line of a reply is empty.
    #[error("malformed string in a reply")]
    Text,
    /// Aggregates are nested deeper than `limits::REPLY_DEPTH_MAX`.
    #[error("a reply is nested too deeply")]
    TooDeep,
}

impl Reply {
    /// Returns the status `OK`.
    pub fn ok() -> Self {
        Self::Simple(b"OK".to_vec())
    }

    /// Creates an error from its text, including the prefix.
    pub fn error(text: impl Into<Vec<u8>>) -> Self {
        Self::Error(text.into())
    }

    /// Creates a bulk string.
    pub fn bulk(value: impl Into<Vec<u8>>) -> Self {
        Self::Bulk(value.into())
    }

    /// Returns the text of an error, or `None` for any other reply.
    pub fn as_error(&self) -> Option<Cow<'_, str>> {
        match self {
            Self::Error(text) => Some(String::from_utf8_lossy(text)),
            _ => None,
        }
    }

    /// Decodes the reply at the start of `bytes`, and returns it with its encoded length. Returns
    /// `None` if it is incomplete. RESP3 attributes are skipped.
    pub fn decode(bytes: &[u8]) -> Result<Option<(Self, usize)>, DecodeError> {
        let mut reader = Reader { bytes, at: 0 };
        let reply = reader.reply(limits::REPLY_DEPTH_MAX)?;
        Ok(reply.map(|reply| (reply, reader.at)))
    }
}

/// Returns whether an encoded reply is a null of any form.
pub fn is_null(reply: &[u8]) -> bool {
    matches!(reply, b"*-1\r\n" | b"$-1\r\n" | b"_\r\n")
}

/// Splits an encoded array into its encoded elements. Returns `None` unless `reply` is exactly one
/// complete array that is not null.
pub fn elements(reply: &Bytes) -> Option<Vec<Bytes>> {
    let mut reader = Reader { bytes: reply, at: 0 };
    let count = some_length(reader.line()?.strip_prefix(b"*")?).ok()?;
    let mut found = Vec::with_capacity(count.min(reader.capacity_hint()));
    for _ in 0..count {
        let start = reader.at;
        reader.skip_reply()?;
        found.push(reply.slice(start..reader.at));
    }
    (reader.at == reply.len()).then_some(found)
}

/// A cursor over encoded replies. Its methods return `None` if they need more bytes.
struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
}

type Read<T> = Result<Option<T>, DecodeError>;

/// Unwraps an `Option`, or returns `Ok(None)` to ask for more bytes.
macro_rules! needed {
    ($read:expr) => {
        match $read {
            Some(value) => value,
            None => return Ok(None),
        }
    };
}

impl<'a> Reader<'a> {
    /// Skips one reply. Unlike decoding, this needs no recursion, so it accepts any depth.
    fn skip_reply(&mut self) -> Option<()> {
        let mut left = 1_usize;
        while let Some(rest) = left.checked_sub(1) {
            let (kind, text) = self.line()?.split_first()?;
            let parts = match kind {
                b'+' | b'-' | b':' | b'_' | b',' | b'#' | b'(' => 0,
                b'$' | b'!' | b'=' => {
                    if let Some(length) = length(text).ok()? {
                        self.string(length).ok()??;
                    }
                    0
                }
                b'*' | b'~' | b'>' => length(text).ok()?.unwrap_or(0),
                b'%' => some_length(text).ok()?.checked_mul(2)?,
                // The pairs of an attribute are followed by the reply that they describe.
                b'|' => some_length(text).ok()?.checked_mul(2)?.checked_add(1)?,
                _ => return None,
            };
            left = rest.checked_add(parts)?;
        }
        Some(())
    }

    fn reply(&mut self, depth: usize) -> Read<Reply> {
        let Some(below) = depth.checked_sub(1) else { return Err(DecodeError::TooDeep) };
        let line = needed!(self.line());
        let Some((&kind, text)) = line.split_first() else { return Err(DecodeError::Text) };
        Ok(Some(match kind {
            b'+' => Reply::Simple(text.to_vec()),
            b'-' => Reply::Error(text.to_vec()),
            b':' => Reply::Integer(parse(text)?),
            b'_' => Reply::Null,
            b',' => Reply::Double(parse(text)?),
            b'#' => match text {
                b"t" => Reply::Boolean(true),
                b"f" => Reply::Boolean(false),
                _ => return Err(DecodeError::Text),
            },
            b'(' => Reply::BigNumber(parse(text)?),
            b'$' => match length(text)? {
                Some(length) => Reply::Bulk(needed!(self.string(length)?).to_vec()),
                None => Reply::Null,
            },
            b'!' => match length(text)? {
                Some(length) => Reply::Error(needed!(self.string(length)?).to_vec()),
                None => return Err(DecodeError::Number),
            },
            b'=' => needed!(self.verbatim(text)?),
            b'*' => match length(text)? {
                Some(length) => Reply::Array(needed!(self.parts(length, below)?)),
                None => Reply::NullArray,
            },
            b'~' => Reply::Set(needed!(self.parts(some_length(text)?, below)?)),
            b'>' => Reply::Push(needed!(self.parts(some_length(text)?, below)?)),
            b'%' => Reply::Map(needed!(self.pairs(some_length(text)?, below)?)),
            b'|' => {
                needed!(self.pairs(some_length(text)?, below)?);
                return self.reply(below);
            }
            other => return Err(DecodeError::Kind(other)),
        }))
    }

    /// Reads the next line, without its line break.
    fn line(&mut self) -> Option<&'a [u8]> {
        let rest = self.bytes.get(self.at..)?;
        let end = memchr(b'\n', rest)?;
        let line = rest.get(..end)?;
        self.at = self.at.saturating_add(end).saturating_add(1);
        Some(line.strip_suffix(b"\r").unwrap_or(line))
    }

    /// Reads the next `length` bytes, and the line break after them.
    fn string(&mut self, length: usize) -> Read<&'a [u8]> {
        let end = self.at.checked_add(length).ok_or(DecodeError::Number)?;
        let after = end.checked_add(2).ok_or(DecodeError::Number)?;
        let text = needed!(self.bytes.get(self.at..end));
        match needed!(self.bytes.get(end..after)) {
            b"\r\n" => {
                self.at = after;
                Ok(Some(text))
            }
            _ => Err(DecodeError::Text),
        }
    }

    fn verbatim(&mut self, text: &[u8]) -> Read<Reply> {
        let text = needed!(self.string(some_length(text)?)?);
        match text.split_first_chunk::<4>() {
            Some(([a, b, c, b':'], text)) => {
                Ok(Some(Reply::Verbatim { format: [*a, *b, *c], text: text.to_vec() }))
            }
            _ => Err(DecodeError::Text),
        }
    }

    fn parts(&mut self, count: usize, depth: usize) -> Read<Vec<Reply>> {
        let mut parts = Vec::with_capacity(count.min(self.capacity_hint()));
        for _ in 0..count {
            parts.push(needed!(self.reply(depth)?));
        }
        Ok(Some(parts))
    }

    fn pairs(&mut self, count: usize, depth: usize) -> Read<Vec<(Reply, Reply)>> {
        let mut pairs = Vec::with_capacity(count.min(self.capacity_hint()));
        for _ in 0..count {
            let key = needed!(self.reply(depth)?);
            pairs.push((key, needed!(self.reply(depth)?)));
        }
        Ok(Some(pairs))
    }

    /// Returns the number of elements to preallocate at most: no more than the remaining bytes can
    /// hold, and no more than a small constant, whatever length was announced.
    fn capacity_hint(&self) -> usize {
        const AT_ONCE: usize = 1024;
        (self.bytes.len().saturating_sub(self.at) / 3).min(AT_ONCE)
    }
}

fn parse<T: std::str::FromStr>(text: &[u8]) -> Result<T, DecodeError> {
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or(DecodeError::Number)
}

/// Parses a length. Returns `None` for the -1 of a null.
fn length(text: &[u8]) -> Result<Option<usize>, DecodeError> {
    if text == b"-1" { Ok(None) } else { parse(text).map(Some) }
}

fn some_length(text: &[u8]) -> Result<usize, DecodeError> {
    length(text)?.ok_or(DecodeError::Number)
}

impl WatchedState {
    /// Decodes the reply to `WATCH` at a slot. Returns `None` if it is an error.
    #[must_use]
    pub fn from_reply(reply: &[u8]) -> Option<Self> {
        let Ok(Some((Reply::Bulk(seen), _))) = Reply::decode(reply) else { return None };
        Self::from_bytes(&seen)
    }
}

#[cfg(test)]
#[expect(clippy::indexing_slicing, reason = "tests may panic")]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::resp::{Encoder, Proto};

    fn encoded(reply: &Reply, proto: Proto) -> Vec<u8> {
        let mut out = Vec::new();
        Encoder::new(&mut out, proto).reply(reply);
        out
    }

    #[test]
    fn the_elements_of_an_array_are_pieces_of_it() {
        let reply = Bytes::from_static(b"*4\r\n$3\r\n\r\n$\r\n$-1\r\n_\r\n$0\r\n\r\n");
        let pieces = ["$3\r\n\r\n$\r\n", "$-1\r\n", "_\r\n", "$0\r\n\r\n"];
        assert_eq!(elements(&reply).unwrap(), pieces);
        let others = Bytes::from_static(b"*3\r\n:1\r\n*2\r\n+OK\r\n:2\r\n-ERR no\r\n");
        let pieces = [":1\r\n", "*2\r\n+OK\r\n:2\r\n", "-ERR no\r\n"];
        assert_eq!(elements(&others).unwrap(), pieces);
        for other in ["", ":1\r\n", "*-1\r\n", "*2\r\n$-1\r\n", "*1\r\n!1\r\n", "*0\r\n+\r\n"] {
            assert_eq!(elements(&Bytes::from(other)), None, "{other}");
        }
    }

    fn replies() -> impl Strategy<Value = Reply> {
        let leaf = prop_oneof![
            any::<i64>().prop_map(Reply::Integer),
            prop::collection::vec(any::<u8>(), 0..9).prop_map(Reply::Bulk),
            "[ -~]{0,9}".prop_map(|text| Reply::Simple(text.into_bytes())),
            "[ -~]{0,9}".prop_map(|text| Reply::Error(text.into_bytes())),
            Just(Reply::Null),
            any::<bool>().prop_map(Reply::Boolean),
            (-1e300..1e300).prop_map(Reply::Double),
            "-?[1-9][0-9]{0,40}".prop_map(Reply::BigNumber),
            prop::collection::vec(any::<u8>(), 0..9)
                .prop_map(|text| Reply::Verbatim { format: *b"txt", text }),
        ];
        leaf.prop_recursive(4, 32, 5, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..5).prop_map(Reply::Array),
                prop::collection::vec(inner.clone(), 0..5).prop_map(Reply::Set),
                prop::collection::vec(inner.clone(), 0..5).prop_map(Reply::Push),
                prop::collection::vec((inner.clone(), inner), 0..5).prop_map(Reply::Map),
            ]
        })
    }

    proptest! {
        #[test]
        fn a_reply_comes_back_as_it_was_written(reply in replies()) {
            let bytes = encoded(&reply, Proto::Resp3);
            prop_assert_eq!(Reply::decode(&bytes), Ok(Some((reply, bytes.len()))));
        }

        #[test]
        fn a_part_of_a_reply_is_never_taken_for_a_whole_one(reply in replies(), cut in any::<prop::sample::Index>()) {
            let bytes = encoded(&reply, Proto::Resp3);
            prop_assert_eq!(Reply::decode(&bytes[..cut.index(bytes.len())]), Ok(None));
        }

        #[test]
        fn any_bytes_are_decoded_without_a_panic(bytes in prop::collection::vec(any::<u8>(), 0..99)) {
            let _any_result_will_do = Reply::decode(&bytes);
        }
    }

    #[test]
    fn resp3_types_are_converted_for_resp2() {
        let reply = Reply::Array(vec![
            Reply::Map(vec![(Reply::bulk("a"), Reply::Boolean(true))]),
            Reply::Set(vec![Reply::Double(0.5)]),
            Reply::Null,
            Reply::NullArray,
        ]);
        let bytes = encoded(&reply, Proto::Resp2);
        let text = String::from_utf8(bytes).unwrap();
        assert_eq!(text, "*4\r\n*2\r\n$1\r\na\r\n:1\r\n*1\r\n$3\r\n0.5\r\n$-1\r\n*-1\r\n");
    }

    #[test]
    fn an_error_is_one_line_whatever_it_quotes() {
        assert_eq!(encoded(&Reply::error("ERR a\r\nb"), Proto::Resp2), b"-ERR a  b\r\n");
    }

    #[test]
    fn a_reply_nested_without_end_is_refused() {
        let bytes = b"*1\r\n".repeat(1000);
        assert_eq!(Reply::decode(&bytes), Err(DecodeError::TooDeep));
    }

    #[test]
    fn an_array_is_split_however_deep_its_elements_are() {
        let deep = "*1\r\n".repeat(1000) + "%1\r\n+a\r\n|1\r\n+b\r\n_\r\n=5\r\ntxt:c\r\n";
        let reply = Bytes::from(format!("*2\r\n{deep}:1\r\n"));
        assert_eq!(elements(&reply).unwrap(), [deep.as_str(), ":1\r\n"]);
    }

    #[test]
    fn an_announced_length_reserves_nothing() {
        assert_eq!(Reply::decode(b"*99999999999\r\n:1\r\n"), Ok(None));
        assert_eq!(Reply::decode(b"$18446744073709551615\r\n"), Err(DecodeError::Number));
    }
}
