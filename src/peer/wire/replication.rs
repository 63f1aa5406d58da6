//! The items that the primary of a slot sends to its replicas, in order, in replication and in a
//! sync.
//!
//! Every item starts with its kind, its slot and the sender's term as primary:
//! `kind u8 | slot u16 | term counter u16 | term node u32 | …`.
//!
//! The items that one operation produces form a write batch: consecutive items of one slot and
//! term, which a replica applies atomically. The highest bit of `kind` means that the next item
//! belongs to the same write batch.
//!
//! The writes of a slot are *numbered*. The number is encoded after the last item of a write batch.
//! A gap in the numbers shows a replica that it has missed a write.

use bytes::BufMut;
use chickadee_base::limits::READ_AHEAD_MAX;
use chickadee_base::types::{
    BodyRef, CallId, ChangeRef, Db, PartRef, Receipt, RecordRef, RenameRef, Slot, Term, Version,
    WriteId,
};
use smallvec::SmallVec;

use super::snapshot::{DecodeError, Reader, put_bytes, put_record};
use crate::limits::CALL_PAYLOAD_MAX;

const RECORD: u8 = 1;
const EVICTED: u8 = 2;
const FLOOR: u8 = 3;
const SYNCED: u8 = 4;
const ABSENT: u8 = 5;
const DECLINED: u8 = 7;
const PRIMARY: u8 = 8;
const CHANGED: u8 = 9;
const EQUAL: u8 = 10;
const PART: u8 = 12;
const RECEIPT: u8 = 13;
const CANCELLED: u8 = 14;
const RENAMED: u8 = 15;
/// A flag in `kind`: the next item belongs to the same write batch.
const CONTINUED: u8 = 0x80;
/// A flag in `kind`: the write batch's number follows the item.
const NUMBERED: u8 = 0x40;

/// The items that one operation produced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteBatch<'a> {
    /// The items; never empty.
    pub items: SmallVec<[Item<'a>; 2]>,
    /// The slot's write count, including this write batch if it is a write; `None` if it carries no
    /// number.
    pub number: Option<u32>,
}

/// A change or a notice that a primary sends for one slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicationOp<'a> {
    /// A record was written.
    Record(RecordRef<'a>),
    /// A part of a value, or its expiry, was changed. The replica can apply the change only to the
    /// version that `base` names.
    Changed(ChangeRef<'a>),
    /// Some consecutive blocks of a large collection. Such a collection is sent in several parts
    /// when a replica needs its whole value. A part without blocks only names the key and version.
    Part(PartRef<'a>),
    /// An entry was evicted. The replica drops this version and older ones.
    Evicted {
        /// The stored key.
        key: &'a [u8],
        /// The evicted version.
        version: Version,
    },
    /// A repair found that the replica still has an entry that the primary has removed. The replica
    /// drops it.
    Absent {
        /// The hash of the stored key.
        hash: u64,
        /// The highest version to drop.
        version: Version,
    },
    /// The slot, or one database of it, was flushed up to this version.
    Floor {
        /// The database; `None` for all.
        db: Option<Db>,
        /// The highest version to drop.
        version: Version,
    },
    /// In a sync: every entry of the slot was sent, and the target has answered all writes that
    /// were replicated to it meanwhile.
    Synced {
        /// The primary's clock when its scan of the slot reached the end.
        as_of: u64,
        /// The source's eviction watermark of the slot.
        forgotten: u64,
        /// The slot's write count when the source created this item.
        writes: u32,
    },
    /// In a sync: the source does not start or does not complete the transfer of this slot, and the
    /// target must request the slot again.
    Declined,
    /// The sender is the primary of the slot, under the item's term.
    Primary,
    /// A repair is complete: the replica has all earlier writes.
    Equal,
    /// The operation of this write batch has run.
    Receipt(Receipt<'a>),
    /// The operations of a call that have not run yet must never run.
    Cancelled(CallId),
    /// A value was moved to another key. The tombstone of its old key follows in the same write
    /// batch.
    Renamed(RenameRef<'a>),
}

/// An item of a replication queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Item<'a> {
    /// The slot.
    pub slot: Slot,
    /// The sender's term as the slot's primary.
    pub term: Term,
    /// The change or notice.
    pub op: ReplicationOp<'a>,
}

/// Appends an item.
pub fn put_item(out: &mut Vec<u8>, item: &Item<'_>) {
    let kind = match item.op {
        ReplicationOp::Record(_) => RECORD,
        ReplicationOp::Changed(_) => CHANGED,
        ReplicationOp::Evicted { .. } => EVICTED,
        ReplicationOp::Floor { .. } => FLOOR,
        ReplicationOp::Synced { .. } => SYNCED,
        ReplicationOp::Absent { .. } => ABSENT,
        ReplicationOp::Part(_) => PART,
        ReplicationOp::Declined => DECLINED,
        ReplicationOp::Primary => PRIMARY,
        ReplicationOp::Equal => EQUAL,
        ReplicationOp::Receipt(_) => RECEIPT,
        ReplicationOp::Cancelled(_) => CANCELLED,
        ReplicationOp::Renamed(_) => RENAMED,
    };
    out.put_u8(kind);
    out.put_u16_le(item.slot.get());
    out.put_u16_le(item.term.counter);
    out.put_u32_le(item.term.node);
    match item.op {
        ReplicationOp::Record(record) => put_record(out, record),
        ReplicationOp::Changed(ChangeRef { key, base, version, expires_at, at, part }) => {
            out.put_slice(&base.to_bytes());
            out.put_u32_le(u32::try_from(at).unwrap_or(u32::MAX));
            let body = BodyRef::String(part);
            put_record(out, RecordRef { key, version, expires_at, body, is_plain: false });
        }
        ReplicationOp::Part(PartRef { record, first, is_last }) => {
            out.put_u32_le(first);
            out.put_u8(is_last.into());
            put_record(out, record);
        }
        ReplicationOp::Evicted { key, version } => {
            out.put_slice(&version.to_bytes());
            put_bytes(out, key);
        }
        ReplicationOp::Absent { hash, version } => {
            out.put_slice(&version.to_bytes());
            out.put_u64_le(hash);
        }
        ReplicationOp::Floor { db, version } => {
            out.put_u8(db.map_or(u8::MAX, Db::get));
            out.put_slice(&version.to_bytes());
        }
        // Use a compact encoding: the sync after a restart transfers little more than one `Synced`
        // item per slot.
        ReplicationOp::Synced { as_of, forgotten, writes } => {
            *out = postcard::to_extend(&(as_of, forgotten, writes), std::mem::take(out))
                .expect("encoding integers into a `Vec` cannot fail");
        }
        ReplicationOp::Declined | ReplicationOp::Primary | ReplicationOp::Equal => {}
        ReplicationOp::Receipt(receipt) => put_receipt(out, receipt),
        ReplicationOp::Cancelled(call) => put_call(out, call),
        ReplicationOp::Renamed(rename) => put_rename(out, &rename),
    }
}

#[cold]
fn put_rename(out: &mut Vec<u8>, rename: &RenameRef<'_>) {
    out.put_slice(&rename.base.to_bytes());
    put_bytes(out, rename.from);
    out.put_slice(&rename.version.to_bytes());
    put_bytes(out, rename.key);
}

#[cold]
fn read_rename<'a>(reader: &mut Reader<'a>) -> Result<RenameRef<'a>, DecodeError> {
    let base = reader.version()?;
    let from = reader.bytes()?;
    let version = reader.version()?;
    let key = reader.bytes()?;
    if version > base {
        Ok(RenameRef { from, base, key, version })
    } else {
        Err(DecodeError::Range)
    }
}

fn put_receipt(out: &mut Vec<u8>, Receipt { id, reply }: Receipt<'_>) {
    put_call(out, id.call);
    out.put_u16_le(id.index);
    put_bytes(out, reply);
}

fn put_call(out: &mut Vec<u8>, CallId { series, number, lag }: CallId) {
    out.put_u64_le(series);
    out.put_u64_le(number);
    out.put_u32_le(lag);
}

#[inline]
fn read_call(reader: &mut Reader<'_>) -> Result<CallId, DecodeError> {
    Ok(CallId { series: reader.u64()?, number: reader.u64()?, lag: reader.u32()? })
}

/// Marks the item at offset `at` as followed by another item of its write batch.
pub fn join(batch: &mut [u8], at: usize) {
    if let Some(kind) = batch.get_mut(at) {
        *kind |= CONTINUED;
    }
}

/// Appends the number of a write batch whose last item is at offset `at`.
pub fn put_number(batch: &mut Vec<u8>, at: usize, number: u32) {
    if let Some(kind) = batch.get_mut(at) {
        *kind |= NUMBERED;
        batch.put_u32_le(number);
    }
}

/// Iterates over the items of a batch. Stops after an error.
pub fn items(batch: &[u8]) -> impl Iterator<Item = Result<Item<'_>, DecodeError>> {
    read(batch, read_single_item)
}

fn read_single_item<'a>(reader: &mut Reader<'a>) -> Result<Item<'a>, DecodeError> {
    read_item(reader).map(|(item, _)| item)
}

/// Iterates over the write batches of a message. Stops after an error. A write batch has at least
/// one item, and all its items have the same slot and term.
pub fn write_batches(batch: &[u8]) -> impl Iterator<Item = Result<WriteBatch<'_>, DecodeError>> {
    read(batch, |reader| {
        let mut items = SmallVec::new();
        let number = read_write_batch(reader, |item| items.push(item))?;
        Ok(WriteBatch { items, number })
    })
}

/// The items of the write batches that are applied together. Most have a record and a
/// receipt.
pub type ItemBuffer<'a> = SmallVec<[Item<'a>; 2 * READ_AHEAD_MAX]>;

/// Appends the items of the next write batch to `items`, and returns its number.
pub fn append_write_batch<'a>(
    reader: &mut Reader<'a>,
    items: &mut ItemBuffer<'a>,
) -> Result<Option<u32>, DecodeError> {
    read_write_batch(reader, |item| items.push(item))
}

#[inline]
fn read_write_batch<'a>(
    reader: &mut Reader<'a>,
    mut put: impl FnMut(Item<'a>),
) -> Result<Option<u32>, DecodeError> {
    let mut first = None;
    let mut synced = None;
    loop {
        let (item, after) = read_item(reader)?;
        if let (None, ReplicationOp::Synced { writes, .. }) = (first, &item.op) {
            synced = Some(*writes);
        }
        if *first.get_or_insert((item.slot, item.term)) != (item.slot, item.term) {
            return Err(DecodeError::Range);
        }
        put(item);
        match after {
            ItemSuffix::Item => {}
            ItemSuffix::Number(number) => return Ok(Some(number)),
            ItemSuffix::Nothing => return Ok(synced),
        }
    }
}

fn read<'a, T>(
    batch: &'a [u8],
    read_one: impl Fn(&mut Reader<'a>) -> Result<T, DecodeError>,
) -> impl Iterator<Item = Result<T, DecodeError>> {
    let mut reader = Some(Reader::new(batch));
    std::iter::from_fn(move || {
        let mut at = reader.take().filter(|reader| !reader.is_empty())?;
        let one = read_one(&mut at);
        if one.is_ok() {
            reader = Some(at);
        }
        Some(one)
    })
}

fn read_change<'a>(reader: &mut Reader<'a>) -> Result<ChangeRef<'a>, DecodeError> {
    let base = reader.version()?;
    let at = reader.u32()?;
    let RecordRef { key, version, expires_at, body, .. } = reader.record()?;
    let BodyRef::String(part) = body else { return Err(DecodeError::Range) };
    // Bound the offset, because the replica pads the value up to it. A small message must not cause
    // an allocation that exceeds the size of the largest message.
    let at = usize::try_from(at).ok().filter(|at| *at <= CALL_PAYLOAD_MAX);
    let at = at.ok_or(DecodeError::Range)?;
    Ok(ChangeRef { key, base, version, expires_at, at, part })
}

/// The data that follows an item.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ItemSuffix {
    /// Another item of the same write batch.
    Item,
    /// The number of the write batch.
    Number(u32),
    /// The next write batch.
    Nothing,
}

#[inline(always)]
#[expect(clippy::inline_always, reason = "a call copies the item twice")]
fn read_item<'a>(reader: &mut Reader<'a>) -> Result<(Item<'a>, ItemSuffix), DecodeError> {
    let kind = reader.u8()?;
    let marks = kind & (CONTINUED | NUMBERED);
    let kind = kind & !(CONTINUED | NUMBERED);
    let slot = Slot::new(reader.u16()?).ok_or(DecodeError::Range)?;
    let term = Term { counter: reader.u16()?, node: reader.u32()? };
    let op = match kind {
        RECORD => ReplicationOp::Record(reader.record()?),
        CHANGED => ReplicationOp::Changed(read_change(reader)?),
        PART => ReplicationOp::Part(PartRef {
            first: reader.u32()?,
            is_last: reader.u8()? != 0,
            record: reader.record()?,
        }),
        EVICTED => ReplicationOp::Evicted { version: reader.version()?, key: reader.bytes()? },
        ABSENT => ReplicationOp::Absent { version: reader.version()?, hash: reader.u64()? },
        FLOOR => {
            let db = match reader.u8()? {
                u8::MAX => None,
                number => Some(Db::from_number(number).ok_or(DecodeError::Range)?),
            };
            ReplicationOp::Floor { db, version: reader.version()? }
        }
        SYNCED => {
            let (as_of, forgotten, writes) = reader.compact()?;
            ReplicationOp::Synced { as_of, forgotten, writes }
        }
        DECLINED => ReplicationOp::Declined,
        PRIMARY => ReplicationOp::Primary,
        EQUAL => ReplicationOp::Equal,
        RECEIPT => {
            let id = WriteId { call: read_call(reader)?, index: reader.u16()? };
            ReplicationOp::Receipt(Receipt { id, reply: reader.bytes()? })
        }
        CANCELLED => ReplicationOp::Cancelled(read_call(reader)?),
        RENAMED => ReplicationOp::Renamed(read_rename(reader)?),
        other => return Err(DecodeError::Kind(other)),
    };
    let after = match marks {
        0 => ItemSuffix::Nothing,
        CONTINUED => ItemSuffix::Item,
        NUMBERED => ItemSuffix::Number(reader.u32()?),
        _ => return Err(DecodeError::Kind(marks)),
    };
    Ok((Item { slot, term, op }, after))
}

#[cfg(test)]
#[expect(clippy::indexing_slicing, reason = "tests may panic")]
mod tests {
    use chickadee_base::types::WallMillis;
    use proptest::prelude::*;

    use super::*;

    fn samples() -> Vec<Item<'static>> {
        let slot = Slot::new(77).unwrap();
        let term = Term { counter: 3, node: 9 };
        let version = Version { term: 3, clock: 1000, origin: 9 };
        [
            ReplicationOp::Record(RecordRef {
                key: b"\0key",
                version,
                expires_at: None,
                body: BodyRef::String(b"value"),
                is_plain: false,
            }),
            ReplicationOp::Changed(ChangeRef {
                key: b"\0key",
                base: version,
                version: Version { clock: 1001, ..version },
                expires_at: Some(WallMillis(5)),
                at: 3,
                part: b"part",
            }),
            ReplicationOp::Evicted { key: b"\0other", version },
            ReplicationOp::Part(PartRef::naming(RecordRef {
                key: b"\0key",
                version,
                expires_at: None,
                body: BodyRef::Tombstone,
                is_plain: false,
            })),
            ReplicationOp::Absent { hash: 12, version },
            ReplicationOp::Floor { db: None, version },
            ReplicationOp::Floor { db: Db::from_number(4), version },
            ReplicationOp::Synced { as_of: 6, forgotten: 7, writes: 8 },
            ReplicationOp::Declined,
            ReplicationOp::Primary,
            ReplicationOp::Equal,
        ]
        .map(|op| Item { slot, term, op })
        .to_vec()
    }

    #[test]
    fn items_round_trip_in_order() {
        let mut batch = Vec::new();
        for item in samples() {
            put_item(&mut batch, &item);
        }
        let back: Result<Vec<_>, _> = items(&batch).collect();
        assert_eq!(back.unwrap(), samples());
    }

    #[test]
    fn a_write_batch_is_read_as_one() {
        let samples = samples();
        let mut batch = Vec::new();
        put_item(&mut batch, &samples[0]);
        join(&mut batch, 0);
        let mut half = batch.clone();
        put_item(&mut batch, &samples[1]);
        put_item(&mut batch, &samples[2]);
        let last = batch.len();
        put_item(&mut batch, &samples[3]);
        put_number(&mut batch, last, 77);
        let write_batches_of = |batch| write_batches(batch).map(Result::unwrap).collect::<Vec<_>>();
        let sizes: Vec<usize> =
            write_batches_of(&batch).iter().map(|write_batch| write_batch.items.len()).collect();
        assert_eq!(sizes, [2, 1, 1]);
        let numbers: Vec<_> =
            write_batches_of(&batch).iter().map(|write_batch| write_batch.number).collect();
        assert_eq!(numbers, [None, None, Some(77)]);
        assert_eq!(items(&batch).count(), 4);
        assert!(write_batches(&half).next().unwrap().is_err(), "its end is missing");
        put_item(&mut half, &Item { slot: Slot::new(78).unwrap(), ..samples[1] });
        assert!(write_batches(&half).next().unwrap().is_err(), "the write batch spans two slots");
    }

    proptest! {
        #[test]
        fn damaged_batches_end_with_an_error_not_a_panic(cut in 0usize..200, flip in 0usize..200) {
            let mut batch = Vec::new();
            for item in samples() {
                put_item(&mut batch, &item);
            }
            if let Some(byte) = batch.get_mut(flip) {
                *byte ^= 0x55;
            }
            batch.truncate(cut);
            for _ in items(&batch) {}
            for _ in write_batches(&batch) {}
        }
    }
}
