//! Bundles: several operations in one request, and their answers in one response.
//!
//! A bundle is a sequence of *parts*, each prefixed with its length. An answer has one part for
//! each operation. A further part may list their *run times*.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use chickadee_base::types::{Db, Slot};
use smallvec::SmallVec;

use super::encoding::take_bytes;
use super::message::{ALL, RUN_ALL, RUN_ALL_ONCE, SlotOperation};
use super::raw::Args;

/// The size of a part's length prefix.
const HEAD: usize = 4;
/// The size of an operation's fixed fields, which precede its arguments.
const RUN_HEAD: usize = 16;
/// The flag of an operation that asks for its hits and misses.
const WANTS_LOOKUP: u8 = 4;

/// Appends a part whose content `write` produces.
pub fn put<T>(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>) -> T) -> T {
    let head = out.len();
    out.extend_from_slice(&[0; HEAD]);
    let start = out.len();
    let made = write(out);
    let length = u32::try_from(out.len().saturating_sub(start)).unwrap_or(u32::MAX);
    if let Some(head) = out.get_mut(head..start) {
        head.copy_from_slice(&length.to_le_bytes());
    }
    made
}

impl<'a> SlotOperation<'a> {
    /// Appends the operation as the content of a part: `command u16 | db u8 | flags u8 | term u16 |
    /// slot u16 | reply_limit u64`, then each argument as a part.
    pub fn put(&self, out: &mut Vec<u8>) {
        self.put_with(false, out);
    }

    /// Like [`Self::put`], and may ask for the hits and misses.
    #[inline]
    pub(super) fn put_with(&self, wants_lookup: bool, out: &mut Vec<u8>) {
        let lookup = if wants_lookup { WANTS_LOOKUP } else { 0 };
        let flags = u8::from(self.resp3) | u8::from(self.failover) << 1 | lookup;
        let mut head = [0; RUN_HEAD];
        let mut free = &mut head[..];
        free.put_u16_le(self.command);
        free.put_slice(&[self.db.get(), flags]);
        free.put_u16_le(self.term);
        free.put_u16_le(self.slot.get());
        free.put_u64_le(self.reply_limit);
        out.extend_from_slice(&head);
        for arg in self.args.iter() {
            out.extend_from_slice(&u32::try_from(arg.len()).unwrap_or(u32::MAX).to_le_bytes());
            out.extend_from_slice(arg);
        }
    }

    /// Returns the size of the operation in a bundle.
    #[inline]
    pub fn part_len(&self) -> usize {
        // The arguments are in memory, so their sum cannot overflow.
        let add = |sum: usize, arg: &&[u8]| sum.wrapping_add(HEAD).wrapping_add(arg.len());
        self.args.iter().fold(HEAD + RUN_HEAD, add)
    }

    /// Decodes the operation in a part; `None` if it is malformed.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "a call copies the operation")]
    pub fn read(part: &'a [u8]) -> Option<Self> {
        let (head, mut rest) = part.split_first_chunk()?;
        let slot_op = Self::without_args(head)?;
        let mut args = SmallVec::new();
        while !rest.is_empty() {
            args.push(next_part(&mut rest)?);
        }
        Some(Self { args: Args::Own(args), ..slot_op })
    }

    #[inline]
    fn without_args(head: &[u8; RUN_HEAD]) -> Option<Self> {
        let mut head = head.as_slice();
        let command = head.get_u16_le();
        let db = Db::from_number(head.get_u8())?;
        let flags = head.get_u8();
        Some(Self {
            command,
            db,
            resp3: flags & 1 != 0,
            failover: flags & 2 != 0,
            term: head.get_u16_le(),
            slot: Slot::new(head.get_u16_le())?,
            reply_limit: head.get_u64_le(),
            args: Args::Borrowed(&[]),
        })
    }
}

/// Returns whether the operation in a part asks for its hits and misses.
#[inline]
pub(super) const fn wants_lookup(part: &[u8]) -> bool {
    matches!(part, [_, _, _, flags, ..] if *flags & WANTS_LOOKUP != 0)
}

/// Returns the slot, the database and the first argument after the command name (usually a key) of
/// a request that is a bundle of exactly one operation. [`SlotOperation::first_key`] does the same
/// for an operation outside a bundle.
pub fn only_key(request: &[u8]) -> Option<(Slot, Db, &[u8])> {
    let (&(RUN_ALL | RUN_ALL_ONCE), mut fields) = request.split_first()? else { return None };
    let mut bundle = take_bytes(&mut fields)?;
    let (head, args) = next_part(&mut bundle).filter(|_| bundle.is_empty())?.split_first_chunk()?;
    let slot_op = SlotOperation::without_args(head)?;
    Some((slot_op.slot, slot_op.db, parts(args).nth(1)?))
}

/// Iterates over the parts. Stops early if the bundle is malformed.
#[inline]
pub fn parts(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || next_part(&mut bytes))
}

#[inline]
pub(super) fn next_part<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, after) = rest.split_first_chunk::<HEAD>()?;
    let length = usize::try_from(u32::from_le_bytes(*length)).ok()?;
    let (part, after) = after.split_at_checked(length)?;
    *rest = after;
    Some(part)
}

/// Takes the parts out of an encoded `Response::All`. Leaves any other response unchanged.
#[inline]
pub fn take_answers(response: &mut Bytes) -> Option<Bytes> {
    let mut rest = response.strip_prefix(&[ALL])?;
    let length = take_bytes(&mut rest)?.len();
    let start = response.len().saturating_sub(rest.len()).saturating_sub(length);
    let mut answers = std::mem::take(response);
    answers.advance(start);
    answers.truncate(length);
    Some(answers)
}

/// Takes the first part. The last one takes over the buffer, so a single part shares it with none.
#[inline]
pub fn take_part(rest: &mut Bytes) -> Option<Bytes> {
    let length = parts(rest).next()?.len();
    rest.advance(HEAD);
    Some(rest.split_to(length))
}

/// Appends the run time of the operation at `position`: `position u16 | microseconds u32`.
#[cold]
pub fn put_run_time(out: &mut Vec<u8>, position: usize, took: Duration) {
    out.put_u16_le(u16::try_from(position).unwrap_or(u16::MAX));
    out.put_u32_le(u32::try_from(took.as_micros()).unwrap_or(u32::MAX));
}

/// Iterates over the run times in a part, each with the position of its operation.
pub fn run_times(part: &[u8]) -> impl Iterator<Item = (usize, Duration)> {
    part.as_chunks::<6>().0.iter().map(|&[low, high, micros @ ..]| {
        let position = usize::from(u16::from_le_bytes([low, high]));
        (position, Duration::from_micros(u32::from_le_bytes(micros).into()))
    })
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::CallId;

    use super::*;
    use crate::wire::message::{BundleReceipts, HEAD_MAX, Request, Response};
    use crate::wire::raw::Raw;

    #[test]
    fn the_only_part_of_an_answer_owns_its_buffer() {
        let mut response = Response::All(Raw(b"\x03\0\0\0one")).encode();
        let mut answers = take_answers(&mut response).unwrap();
        let part = take_part(&mut answers).unwrap();
        assert!(part == "one" && part.is_unique());
        assert_eq!(take_part(&mut answers), None);
        let mut refusal = Response::MemoryBusy.encode();
        assert_eq!(take_answers(&mut refusal), None);
        assert_eq!(Response::decode(&refusal), Some(Response::MemoryBusy));
    }

    #[test]
    fn the_header_and_the_receipts_of_a_bundle_have_the_bytes_of_their_request() {
        let bundle = &[7; 300][..];
        let call = CallId { series: u64::MAX, number: 128, lag: u32::MAX };
        let receipts = BundleReceipts { call, chained: vec![0, 127, u16::MAX] };
        let expected = Request::RunAllOnce(Raw(bundle), receipts.clone()).encode();
        let mut bytes = [&[0; HEAD_MAX], bundle].concat();
        let start = Request::run_all_once_in_place(&mut bytes, &receipts);
        assert_eq!(bytes.get(start..), Some(&*expected));
        assert_eq!(Request::decode_run_all_once(&expected), Some((bundle, receipts)));
        for end in 0..expected.len() {
            assert_eq!(Request::decode_run_all_once(&expected.slice(..end)), None);
        }
        assert_eq!(Request::decode_run_all(&expected), None);
        assert_eq!(Request::decode_run_all(&Request::RunAll(Raw(bundle)).encode()), Some(bundle));
    }

    #[test]
    fn an_operation_round_trips_and_a_truncated_argument_is_rejected() {
        let db = Db::new(3).unwrap();
        let slot = Slot::new(16_000).unwrap();
        let mut part = Vec::new();
        let args = Args::Borrowed(&[b"set", b"", b"value"]);
        let slot_op = SlotOperation {
            command: 300,
            db,
            resp3: true,
            failover: false,
            term: 7,
            slot,
            reply_limit: 9,
            args,
        };
        slot_op.put(&mut part);
        assert_eq!(slot_op.part_len(), HEAD + part.len());
        assert_eq!(SlotOperation::read(&part), Some(slot_op));
        assert_eq!(SlotOperation::read(part.split_last().unwrap().1), None);
        assert_eq!(SlotOperation::read(&[0; RUN_HEAD - 1]), None);
    }

    #[test]
    fn run_times_keep_their_bytes() {
        let took = Duration::from_micros(0x0304_0506);
        let mut part = Vec::new();
        put_run_time(&mut part, 0x0102, took);
        assert_eq!(part, [2, 1, 6, 5, 4, 3]);
        assert_eq!(run_times(&part).collect::<Vec<_>>(), [(0x0102, took)]);
    }

    #[test]
    fn parts_round_trip() {
        let mut bytes = Vec::new();
        for part in [&b"one"[..], b"", b"three"] {
            put(&mut bytes, |out| out.extend_from_slice(part));
        }
        assert_eq!(parts(&bytes).collect::<Vec<_>>(), [&b"one"[..], b"", b"three"]);
        // A damaged bundle ends early.
        assert_eq!(parts(bytes.split_last().unwrap().1).count(), 2);
        assert_eq!(parts(&[0xff; 4]).count(), 0);
    }
}
