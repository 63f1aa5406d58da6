//! Merges the replies to the parts of a command over several slots. A *part* is the command with
//! only the keys of one slot.
//!
//! Values are never decoded. Each stays a slice of its part's reply, and is copied once, into the
//! client's reply. Short values of this node are collected in one buffer instead.

use std::ops::Range;
use std::time::Duration;

use bytes::{Buf, Bytes};
use chickadee_base::limits::REPLY_LIMIT_MIN;
use chickadee_base::resp::{Encoder, Proto, Reply, elements, errors};
use chickadee_command::lookups::{Lookups, TRAILER_MAX};
use chickadee_command::{EntryView, Merge};
use chickadee_peer::wire::operation::{OperationOutcome, OperationReply, outcome_of};

use crate::routing::call::error_reply;

/// The error for a part's reply that has the wrong shape for its command.
const NOT_UNDERSTOOD: &str = "ERR BUG: a part's reply was not understood";
/// The head of the reply to a part with one key, as most parts are.
const ONE_ELEMENT: &[u8] = b"*1\r\n";
/// The longest value of this node that is cheaper to copy than to give a buffer of its own.
const SHORT_VALUE_MAX: usize = 512;

/// The replies of the parts, merged so far.
pub(crate) struct ReplyMerger {
    proto: Proto,
    answer: MergeState,
    /// The encoded short values.
    short: Vec<u8>,
    /// The bytes still available for the replies of further parts.
    reply_limit: usize,
    /// The size of the values so far.
    bytes: usize,
    /// The lowest age of an intent table that a part has reported: the milliseconds since a
    /// transaction over several slots last changed the part's slot.
    intent_age: Option<u64>,
    /// The hits and misses; `None` once a part has not reported its own.
    lookups: Option<Lookups>,
    /// Whether the parts write.
    is_write: bool,
    /// Whether any part has run, or may have.
    has_run: bool,
}

enum MergeState {
    Sum(i64),
    Values(Vec<EncodedValue>),
    Ok,
    Failed(Bytes),
}

enum EncodedValue {
    /// A range of [`ReplyMerger::short`].
    Short(Range<usize>),
    Shared(Bytes),
}

/// Returns whether an error says that the command was not executed.
fn invites_retry(error: &[u8]) -> bool {
    outcome_of(error) == OperationOutcome::NotExecuted || error.starts_with(b"-NOREPLICAS")
}

impl EncodedValue {
    #[inline]
    fn bytes<'a>(&'a self, short: &'a [u8]) -> &'a [u8] {
        match self {
            Self::Short(range) => &short[range.clone()],
            Self::Shared(bytes) => bytes,
        }
    }
}

impl ReplyMerger {
    /// Creates a merger for a command with `total` keys, whose reply may have `reply_limit` bytes.
    pub(crate) fn new(merge: Merge, total: usize, proto: Proto, reply_limit: usize) -> Self {
        let answer = match merge {
            Merge::Sum => MergeState::Sum(0),
            Merge::Array => {
                MergeState::Values((0..total).map(|_| EncodedValue::Short(0..0)).collect())
            }
            Merge::Ok => MergeState::Ok,
        };
        Self {
            proto,
            answer,
            short: Vec::new(),
            reply_limit: reply_limit.max(REPLY_LIMIT_MIN),
            bytes: 0,
            intent_age: None,
            lookups: Some(Lookups::default()),
            is_write: false,
            has_run: false,
        }
    }

    /// Returns the age of the youngest intent table among the slots of the parts.
    pub(crate) fn intent_age(&self) -> Option<Duration> {
        self.intent_age.filter(|_| !self.has_failed()).map(Duration::from_millis)
    }

    /// Returns the bytes still available for the replies of further parts.
    pub(crate) const fn reply_limit(&self) -> usize {
        self.reply_limit
    }

    /// Returns the size of the values that it holds.
    pub(crate) const fn bytes(&self) -> usize {
        if self.has_failed() { 0 } else { self.bytes }
    }

    /// Returns whether a part has failed, so that the merged reply is an error whatever the
    /// remaining parts return.
    pub(crate) const fn has_failed(&self) -> bool {
        matches!(self.answer, MergeState::Failed(_))
    }

    /// Adds the reply of a part whose values belong at `positions`.
    pub(crate) fn add(&mut self, positions: &[usize], mut reply: Bytes) {
        if let Some(length) = self.add_unless_values(&reply) {
            reply.truncate(length);
            self.add_values(positions, reply);
        }
    }

    /// Like [`Self::add`], for a reply that may report the age of its slot's intent table.
    pub(crate) fn add_detailed(&mut self, positions: &[usize], reply: OperationReply) {
        self.add_intent_age(reply.details.intent_age);
        self.add(positions, reply.bytes);
    }

    /// Like [`Self::add`], for a reply in a buffer that the caller reuses, unless this takes it.
    pub(crate) fn add_local(&mut self, positions: &[usize], reply: &mut Vec<u8>) {
        let Some(length) = self.add_unless_values(reply) else { return };
        reply.truncate(length);
        if length > SHORT_VALUE_MAX {
            self.add_values(positions, std::mem::take(reply).into());
        } else if let ([position], Some(value)) = (positions, reply.strip_prefix(ONE_ELEMENT)) {
            let start = self.short.len();
            self.short.extend_from_slice(value);
            self.put(*position, EncodedValue::Short(start..self.short.len()));
        } else {
            self.add_values(positions, Bytes::copy_from_slice(reply));
        }
    }

    /// Adds the entry that a read of one key has found: its string, or its existence.
    #[inline]
    pub(crate) fn add_entry(&mut self, position: usize, entry: Option<EntryView<'_>>) {
        if let Some(lookups) = &mut self.lookups {
            lookups.add_one(entry.is_some());
        }
        if let MergeState::Sum(sum) = &mut self.answer {
            *sum = sum.saturating_add(i64::from(entry.is_some()));
            return;
        }
        // A value of another type counts as missing.
        match entry.and_then(|entry| entry.string().ok()).map(|string| string.value) {
            Some(value) if value.len() > self.reply_limit => self.fail(errors::REPLY_TOO_LONG),
            Some(value) if value.len() > SHORT_VALUE_MAX => {
                let mut own = Vec::new();
                Encoder::new(&mut own, self.proto).bulk(value);
                self.put(position, EncodedValue::Shared(own.into()));
            }
            value => {
                let start = self.short.len();
                Encoder::new(&mut self.short, self.proto).optional(value);
                self.put(position, EncodedValue::Short(start..self.short.len()));
            }
        }
    }

    /// Notes that the parts write. An error that says that nothing has changed is then true of all
    /// parts, or replaced.
    pub(crate) const fn expect_writes(&mut self) {
        self.is_write = true;
    }

    /// Leaves the hits and misses out of the reply.
    pub(crate) const fn omit_lookups(&mut self) {
        self.lookups = None;
    }

    /// Adds the age of the intent table of a part's slot.
    #[inline]
    pub(crate) fn add_intent_age(&mut self, age: Option<u64>) {
        if let Some(age) = age {
            self.intent_age = Some(self.intent_age.map_or(age, |other| other.min(age)));
        }
    }

    /// Merges a reply, except its values. If it has some, returns its length without the trailer.
    #[inline]
    fn add_unless_values(&mut self, reply: &[u8]) -> Option<usize> {
        let mut lookups = self.lookups.unwrap_or_default();
        let length = lookups.add_trailer(reply);
        if !self.has_failed() {
            self.lookups = (self.lookups.is_some() && length < reply.len()).then_some(lookups);
        }
        self.has_run |= !reply.starts_with(b"-") || outcome_of(reply) == OperationOutcome::Unknown;
        match (&mut self.answer, &reply[..length]) {
            (MergeState::Sum(_) | MergeState::Values(_) | MergeState::Ok, error @ [b'-', ..]) => {
                self.answer = MergeState::Failed(Bytes::copy_from_slice(error));
            }
            (MergeState::Values(_), _) => return Some(length),
            (MergeState::Sum(sum), [b':', digit @ b'0'..=b'9', b'\r', b'\n']) => {
                *sum = sum.saturating_add(i64::from(digit - b'0'));
            }
            (MergeState::Sum(sum), reply) => match Reply::decode(reply) {
                Ok(Some((Reply::Integer(count), _))) => *sum = sum.saturating_add(count),
                _ => self.fail(NOT_UNDERSTOOD),
            },
            (MergeState::Ok | MergeState::Failed(_), _) => {}
        }
        None
    }

    fn add_values(&mut self, positions: &[usize], mut reply: Bytes) {
        if let ([position], true) = (positions, reply.starts_with(ONE_ELEMENT)) {
            reply.advance(ONE_ELEMENT.len());
            self.put(*position, EncodedValue::Shared(reply));
        } else if let Some(found) = elements(&reply).filter(|it| it.len() == positions.len()) {
            for (position, value) in positions.iter().zip(found) {
                self.put(*position, EncodedValue::Shared(value));
            }
        } else {
            self.fail(NOT_UNDERSTOOD);
        }
    }

    #[inline]
    fn put(&mut self, position: usize, value: EncodedValue) {
        let MergeState::Values(values) = &mut self.answer else { return };
        let Some(left) = self.reply_limit.checked_sub(value.bytes(&self.short).len()) else {
            return self.fail(errors::REPLY_TOO_LONG);
        };
        self.bytes += self.reply_limit - left;
        self.reply_limit = left;
        values[position] = value;
    }

    #[cold]
    fn fail(&mut self, text: &str) {
        self.answer = MergeState::Failed(error_reply(self.proto, text));
    }

    /// Appends the reply for the client.
    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        let mut reply = Encoder::new(out, self.proto);
        match self.answer {
            MergeState::Failed(error) if self.is_write && self.has_run && invites_retry(&error) => {
                reply.error(errors::outcome_unknown("only some of the keys may have changed"));
            }
            MergeState::Failed(error) => reply.encoded(&error),
            MergeState::Sum(sum) => reply.integer(sum),
            MergeState::Ok => reply.ok(),
            MergeState::Values(values) => {
                let lengths = values.iter().map(|value| value.bytes(&self.short).len());
                reply.reserve(lengths.sum::<usize>() + TRAILER_MAX);
                reply.array(values.len());
                // Iterate by value, so that a part's reply is freed with its last value.
                for value in values {
                    reply.encoded(value.bytes(&self.short));
                }
            }
        }
        self.lookups.unwrap_or_default().put_trailer(out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merged(merge: Merge, total: usize) -> ReplyMerger {
        ReplyMerger::new(merge, total, Proto::Resp2, 10_000)
    }

    fn encoded(merged: ReplyMerger) -> String {
        let mut out = Vec::new();
        merged.encode(&mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn values_are_merged_in_key_order() {
        let mut values = merged(Merge::Array, 4);
        values.add(&[3, 0], Bytes::from_static(b"*2\r\n$1\r\na\r\n$-1\r\n"));
        assert_eq!(values.reply_limit(), 10_000 - 12);
        values.add(&[1, 2], Bytes::from_static(b"*2\r\n$2\r\n\r\n\r\n$1\r\nb\r\n"));
        let reply = "*4\r\n$-1\r\n$2\r\n\r\n\r\n$1\r\nb\r\n$1\r\na\r\n";
        assert_eq!(encoded(values), reply);
    }

    #[test]
    fn an_oversized_merged_reply_is_an_error() {
        let mut values = merged(Merge::Array, 3);
        for place in 0..3 {
            let reply = format!("*1\r\n$4000\r\n{}\r\n", "v".repeat(4_000));
            values.add(&[place], reply.into());
        }
        assert_eq!(encoded(values), format!("-{}\r\n", errors::REPLY_TOO_LONG));
    }

    #[test]
    fn one_failed_part_fails_the_command() {
        let mut sum = merged(Merge::Sum, 2);
        sum.add(&[0], Bytes::from_static(b":2\r\n"));
        sum.add(&[1], Bytes::from_static(b"-TRYAGAIN later\r\n"));
        sum.add(&[1], Bytes::from_static(b":2\r\n"));
        assert!(sum.has_failed());
        assert_eq!(encoded(sum), "-TRYAGAIN later\r\n");
        let mut values = merged(Merge::Array, 2);
        values.add(&[0, 1], Bytes::from_static(b"*1\r\n$1\r\na\r\n"));
        assert!(encoded(values).starts_with("-ERR BUG"), "a value is missing");
    }
}
