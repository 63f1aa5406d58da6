//! Bundles: several operations in one request, and their answers in one response.
//!
//! A bundle is a sequence of *parts*, each prefixed with its length.
//! An answer has one part for each operation. A further part may list their *run times*.

use std::time::Duration;

use bytes::{Buf, BufMut};
use chickadee_base::types::{Db, Slot};
use smallvec::SmallVec;

use super::message::{RUN_ALL, RUN_ALL_ONCE, SlotOperation};
use super::raw::{Args, Raw};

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
            out.put_u32_le(u32::try_from(arg.len()).unwrap_or(u32::MAX));
            out.extend_from_slice(arg);
        }
    }

    /// Returns the size of the operation in a bundle.
    pub fn part_len(&self) -> usize {
        let add = |sum: usize, arg: &&[u8]| sum.saturating_add(HEAD).saturating_add(arg.len());
        self.args.iter().fold(HEAD + RUN_HEAD, add)
    }

    /// Decodes the operation in a part; `None` if it is malformed.
    #[inline]
    pub fn read(part: &'a [u8]) -> Option<Self> {
        let (mut head, rest) = part.split_at_checked(RUN_HEAD)?;
        let command = head.get_u16_le();
        let db = Db::new(head.get_u8())?;
        let flags = head.get_u8();
        let term = head.get_u16_le();
        let slot = Slot::new(head.get_u16_le())?;
        let resp3 = flags & 1 != 0;
        let failover = flags & 2 != 0;
        let reply_limit = head.get_u64_le();
        let mut args = SmallVec::new();
        let mut left = rest.len();
        for arg in parts(rest) {
            left = left.saturating_sub(arg.len()).saturating_sub(HEAD);
            args.push(arg);
        }
        let args = Args::Own(args);
        (left == 0).then_some(Self { command, db, resp3, failover, term, slot, reply_limit, args })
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
    let ((RUN_ALL | RUN_ALL_ONCE, Raw(bundle)), _) = postcard::take_from_bytes(request).ok()?
    else {
        return None;
    };
    let mut parts = parts(bundle);
    let run = SlotOperation::read(parts.next().filter(|_| parts.next().is_none())?)?;
    Some((run.slot, run.db, run.args.get(1)?))
}

/// Iterates over the parts. Stops early if the bundle is malformed.
pub fn parts(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = bytes;
    std::iter::from_fn(move || {
        let (length, after) = rest.split_first_chunk::<HEAD>()?;
        let length = usize::try_from(u32::from_le_bytes(*length)).ok()?;
        let (part, after) = after.split_at_checked(length)?;
        rest = after;
        Some(part)
    })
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
    use super::*;

    #[test]
    fn an_operation_round_trips_and_a_truncated_argument_is_rejected() {
        let db = Db::new(3).unwrap();
        let slot = Slot::new(16_000).unwrap();
        let mut part = Vec::new();
        let args = Args::Borrowed(&[b"set", b"", b"value"]);
        let run = SlotOperation {
            command: 300,
            db,
            resp3: true,
            failover: false,
            term: 7,
            slot,
            reply_limit: 9,
            args,
        };
        run.put(&mut part);
        assert_eq!(run.part_len(), HEAD + part.len());
        assert_eq!(SlotOperation::read(&part), Some(run));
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
