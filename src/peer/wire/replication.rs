//! The items of a replication queue and of a sync: what the primary of a slot tells its replicas,
//! in order.
//!
//! Every item names its slot and the term of the sender as primary:
//! `kind u8 | slot u16 | term counter u16 | term node u32 | …`.
//!
//! What one operation did is a *group*: neighbouring items of one slot and term, which a replica
//! applies as one. The highest bit of a kind says that the next item is of the same group.
//!
//! The writes of a slot are *numbered*: behind the last item of a group stands its number, so that
//! a replica finds out when it has not got the one before.

use bytes::BufMut;
use smallvec::SmallVec;

use crate::limits::CALL_PAYLOAD_MAX;
use crate::types::{BodyRef, ChangeRef, Db, PartRef, RecordRef, Slot, Term, Version};

use super::snapshot::{DecodeError, Reader, put_bytes, put_record};

const RECORD: u8 = 1;
const EVICTED: u8 = 2;
const FLOOR: u8 = 3;
const SYNCED: u8 = 4;
const ABSENT: u8 = 5;
const DECLINED: u8 = 7;
const PRIMARY: u8 = 8;
const CHANGED: u8 = 9;
const EQUAL: u8 = 10;
const DISMISSED: u8 = 11;
const PART: u8 = 12;
/// In a kind: the next item is of the same group.
const GOES_ON: u8 = 0x80;
/// In a kind: behind the item stands the number of its group.
const NUMBERED: u8 = 0x40;

/// What one operation did.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group<'a> {
    /// The items, one at least.
    pub items: SmallVec<[Item<'a>; 1]>,
    /// How many writes the slot has had with it.
    pub number: Option<u32>,
}

/// One thing that happened to a slot at its primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Happened<'a> {
    /// A record was written.
    Record(RecordRef<'a>),
    /// A part of a value was written, or its expiry: who has another version lacks the rest.
    Changed(ChangeRef<'a>),
    /// A part of a large collection that the replica lacks.
    Part(PartRef<'a>),
    /// An entry was evicted: drop this version and below.
    Evicted {
        /// The stored key.
        key: &'a [u8],
        /// The evicted version.
        version: Version,
    },
    /// A repair found an entry that the primary itself has removed.
    Absent {
        /// Hash of the stored key.
        hash: u64,
        /// The version to drop, and below.
        version: Version,
    },
    /// The slot, or one database of it, was flushed up to this version.
    Floor {
        /// The database; `None` for all.
        db: Option<Db>,
        /// Entries at or below are gone.
        version: Version,
    },
    /// In a sync: every entry of the slot was sent, and the writes meanwhile were answered.
    Synced {
        /// Clock of the primary when the cursor ended.
        as_of: u64,
        /// The source's eviction watermark of the slot.
        forgotten: u64,
        /// How many writes the slot had had by then.
        writes: u32,
    },
    /// In a sync: the source gives the slot up, and the target must ask again.
    Declined,
    /// The sender is the primary of the slot, under the item's term.
    Primary,
    /// A repair is over: the replica has everything that was written before this.
    Equal,
    /// The nodes of the replica set have everything. Another node drops its copy.
    Dismissed,
}

/// An item of a replication queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Item<'a> {
    /// The slot.
    pub slot: Slot,
    /// The term of the sender as its primary.
    pub term: Term,
    /// What happened.
    pub happened: Happened<'a>,
}

/// Appends an item.
pub fn put_item(out: &mut Vec<u8>, item: &Item<'_>) {
    let kind = match item.happened {
        Happened::Record(_) => RECORD,
        Happened::Changed(_) => CHANGED,
        Happened::Evicted { .. } => EVICTED,
        Happened::Floor { .. } => FLOOR,
        Happened::Synced { .. } => SYNCED,
        Happened::Absent { .. } => ABSENT,
        Happened::Part(_) => PART,
        Happened::Declined => DECLINED,
        Happened::Primary => PRIMARY,
        Happened::Equal => EQUAL,
        Happened::Dismissed => DISMISSED,
    };
    out.put_u8(kind);
    out.put_u16_le(item.slot.get());
    out.put_u16_le(item.term.counter);
    out.put_u32_le(item.term.node);
    match item.happened {
        Happened::Record(record) => put_record(out, record),
        Happened::Changed(ChangeRef { key, base, version, expires_at, at, part }) => {
            out.put_slice(&base.to_bytes());
            out.put_u32_le(u32::try_from(at).unwrap_or(u32::MAX));
            put_record(out, RecordRef { key, version, expires_at, body: BodyRef::String(part) });
        }
        Happened::Part(PartRef { record, first, is_last }) => {
            out.put_u32_le(first);
            out.put_u8(is_last.into());
            put_record(out, record);
        }
        Happened::Evicted { key, version } => {
            out.put_slice(&version.to_bytes());
            put_bytes(out, key);
        }
        Happened::Absent { hash, version } => {
            out.put_slice(&version.to_bytes());
            out.put_u64_le(hash);
        }
        Happened::Floor { db, version } => {
            out.put_u8(db.map_or(u8::MAX, Db::get));
            out.put_slice(&version.to_bytes());
        }
        // A restart moves little else than one of these for each slot.
        Happened::Synced { as_of, forgotten, writes } => {
            *out = postcard::to_extend(&(as_of, forgotten, writes), std::mem::take(out))
                .expect("a vector takes any number");
        }
        Happened::Declined | Happened::Primary | Happened::Equal | Happened::Dismissed => {}
    }
}

/// Notes that the item which begins at `at` is followed by one of its group.
pub fn join(batch: &mut [u8], at: usize) {
    if let Some(kind) = batch.get_mut(at) {
        *kind |= GOES_ON;
    }
}

/// Ends a group, of which the last item begins at `at`, with its number.
pub fn put_number(batch: &mut Vec<u8>, at: usize, number: u32) {
    if let Some(kind) = batch.get_mut(at) {
        *kind |= NUMBERED;
        batch.put_u32_le(number);
    }
}

/// Reads the items of a batch one by one; after an error it ends.
pub(crate) fn items(batch: &[u8]) -> impl Iterator<Item = Result<Item<'_>, DecodeError>> {
    read(batch, |reader| read_item(reader).map(|(item, _)| item))
}

/// Reads the groups of a batch one by one; after an error it ends. Each has an item at least, and
/// all of them have the slot and the term of the first.
pub fn groups(batch: &[u8]) -> impl Iterator<Item = Result<Group<'_>, DecodeError>> {
    read(batch, |reader| {
        let (first, mut after) = read_item(reader)?;
        let mut items = SmallVec::from_buf([first]);
        while after == After::Item {
            let next;
            (next, after) = read_item(reader)?;
            if (next.slot, next.term) != (first.slot, first.term) {
                return Err(DecodeError::Range);
            }
            items.push(next);
        }
        let number = match (after, first.happened) {
            (After::Number(number), _) | (_, Happened::Synced { writes: number, .. }) => {
                Some(number)
            }
            _ => None,
        };
        Ok(Group { items, number })
    })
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
    let (base, at) = (reader.version()?, reader.u32()?);
    let RecordRef { key, version, expires_at, body } = reader.record()?;
    let BodyRef::String(part) = body else { return Err(DecodeError::Range) };
    // A few bytes must not ask for more memory than a message could bring.
    let at = usize::try_from(at).ok().filter(|at| *at <= CALL_PAYLOAD_MAX);
    let at = at.ok_or(DecodeError::Range)?;
    Ok(ChangeRef { key, base, version, expires_at, at, part })
}

/// What stands behind an item.
#[derive(Clone, Copy, PartialEq, Eq)]
enum After {
    /// Another one of its group.
    Item,
    /// The number of its group.
    Number(u32),
    /// The next group.
    Nothing,
}

#[inline]
fn read_item<'a>(reader: &mut Reader<'a>) -> Result<(Item<'a>, After), DecodeError> {
    let kind = reader.u8()?;
    let (kind, marks) = (kind & !(GOES_ON | NUMBERED), kind & (GOES_ON | NUMBERED));
    let slot = Slot::new(reader.u16()?).ok_or(DecodeError::Range)?;
    let term = Term { counter: reader.u16()?, node: reader.u32()? };
    let happened = match kind {
        RECORD => Happened::Record(reader.record()?),
        CHANGED => Happened::Changed(read_change(reader)?),
        PART => Happened::Part(PartRef {
            first: reader.u32()?,
            is_last: reader.u8()? != 0,
            record: reader.record()?,
        }),
        EVICTED => Happened::Evicted { version: reader.version()?, key: reader.bytes()? },
        ABSENT => Happened::Absent { version: reader.version()?, hash: reader.u64()? },
        FLOOR => {
            let db = match reader.u8()? {
                u8::MAX => None,
                number => Some(Db::new(number).ok_or(DecodeError::Range)?),
            };
            Happened::Floor { db, version: reader.version()? }
        }
        SYNCED => {
            let (as_of, forgotten, writes) = reader.compact()?;
            Happened::Synced { as_of, forgotten, writes }
        }
        DECLINED => Happened::Declined,
        PRIMARY => Happened::Primary,
        EQUAL => Happened::Equal,
        DISMISSED => Happened::Dismissed,
        other => return Err(DecodeError::Kind(other)),
    };
    let after = match marks {
        0 => After::Nothing,
        GOES_ON => After::Item,
        NUMBERED => After::Number(reader.u32()?),
        _ => return Err(DecodeError::Kind(marks)),
    };
    Ok((Item { slot, term, happened }, after))
}

#[cfg(test)]
#[expect(clippy::indexing_slicing, reason = "tests may panic")]
mod tests {
    use super::*;
    use crate::types::WallMillis;
    use proptest::prelude::*;

    fn samples() -> Vec<Item<'static>> {
        let slot = Slot::new(77).unwrap();
        let term = Term { counter: 3, node: 9 };
        let version = Version { term: 3, clock: 1000, origin: 9 };
        [
            Happened::Record(RecordRef {
                key: b"\0key",
                version,
                expires_at: None,
                body: BodyRef::String(b"value"),
            }),
            Happened::Changed(ChangeRef {
                key: b"\0key",
                base: version,
                version: Version { clock: 1001, ..version },
                expires_at: Some(WallMillis(5)),
                at: 3,
                part: b"part",
            }),
            Happened::Evicted { key: b"\0other", version },
            Happened::Part(PartRef::naming(RecordRef {
                key: b"\0key",
                version,
                expires_at: None,
                body: BodyRef::Tombstone,
            })),
            Happened::Absent { hash: 12, version },
            Happened::Floor { db: None, version },
            Happened::Floor { db: Db::new(4), version },
            Happened::Synced { as_of: 6, forgotten: 7, writes: 8 },
            Happened::Declined,
            Happened::Primary,
            Happened::Equal,
            Happened::Dismissed,
        ]
        .map(|happened| Item { slot, term, happened })
        .to_vec()
    }

    #[test]
    fn items_come_back_in_order() {
        let mut batch = Vec::new();
        for item in samples() {
            put_item(&mut batch, &item);
        }
        let back: Result<Vec<_>, _> = items(&batch).collect();
        assert_eq!(back.unwrap(), samples());
    }

    #[test]
    fn a_group_is_read_as_one() {
        let (samples, mut batch) = (samples(), Vec::new());
        put_item(&mut batch, &samples[0]);
        join(&mut batch, 0);
        let mut half = batch.clone();
        put_item(&mut batch, &samples[1]);
        put_item(&mut batch, &samples[2]);
        let last = batch.len();
        put_item(&mut batch, &samples[3]);
        put_number(&mut batch, last, 77);
        let groups_of = |batch| groups(batch).map(Result::unwrap).collect::<Vec<_>>();
        let sizes: Vec<usize> = groups_of(&batch).iter().map(|group| group.items.len()).collect();
        assert_eq!(sizes, [2, 1, 1]);
        let numbers: Vec<_> = groups_of(&batch).iter().map(|group| group.number).collect();
        assert_eq!(numbers, [None, None, Some(77)]);
        assert_eq!(items(&batch).count(), 4);
        assert!(groups(&half).next().unwrap().is_err(), "its end is missing");
        put_item(&mut half, &Item { slot: Slot::new(78).unwrap(), ..samples[1] });
        assert!(groups(&half).next().unwrap().is_err(), "it is of two slots");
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
            for _ in groups(&batch) {}
        }
    }
}
