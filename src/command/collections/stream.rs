//! Streams: entries in the order of their ids, and groups of consumers that share them.
//!
//! A stream is a list of records, each a key followed by a value. In this file, *entry*, *record*
//! and *key* refer to the contents of one stream, not of the store. The records are sorted by their
//! bytes, so one binary search finds any of them. In the diagram, the first number of a record is
//! the value of its first byte, which gives its kind. All other numbers are sizes in bytes. The key
//! is on the left, and the value begins at the column in which every row has a `│`:
//!
//! ```text
//!   0                                │ last id 16 │ entries added 8 │ highest id removed 16
//!                                    │ groups created 4
//!   1 │ name of a group              │ its number 4 │ last id read 16 │ entries read 8
//!                                    │ consumers created 4
//!   2 │ group 4 │ name of a consumer │ its number 4 │ last seen 8
//!                                    │ last active 8, only if that differs
//!   3 │ group 4 │ id of an entry 16  │ consumer 4 │ delivery time 8 │ deliveries 4
//!   3 │ `INDEX_GROUP` 4 │ group 4 │ consumer 4 │ id of an entry 16, without a value
//!   4 │ id of an entry 16            │ fields and values
//! ```
//!
//! The records without a value are the *index* of a group's pending entries by consumer. A group
//! has either a complete index or none. It gets one when many entries are pending, and loses it
//! with its last pending entry.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use chickadee_base::types::{BlocksMut, BlocksRef};

use super::item::{Item, Layout, put_text};
use super::leaves::Leaves;
use super::list::ELEMENTS;
use super::sequence::{Location, Sequence};

/// The first byte of a record, which identifies its kind.
const HEAD: u8 = 0;
const GROUP: u8 = 1;
const CONSUMER: u8 = 2;
const PENDING: u8 = 3;
const ENTRY: u8 = 4;

/// The group number under which the indexes are stored, after all pending entries.
const INDEX_GROUP: u32 = u32::MAX;
/// The numbers of pending entries at which a group gets an index. Fewer are scanned quickly, and
/// more would take too long to index in one command.
const INDEXED_FROM: RangeInclusive<usize> = 256..=16_384;

/// Bytes of an id.
const ID: usize = 16;

/// The encoding of an unknown number of entries.
const UNKNOWN: u64 = u64::MAX;

/// The id of an entry: a time in milliseconds since 1970, and a sequence number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryId {
    /// The time.
    pub millis: u64,
    /// The sequence number within the millisecond.
    pub number: u64,
}

/// The metadata of a stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamHead {
    /// The last id that was assigned; 0-0 if none was.
    pub last: EntryId,
    /// The number of entries ever added.
    pub added: u64,
    /// The highest id that was deleted individually rather than trimmed; 0-0 if none was.
    pub removed: EntryId,
    /// The number of groups ever created.
    pub groups: u32,
}

/// A consumer group. Each entry of the stream is delivered to one of its consumers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Group {
    /// Its number in the stream.
    pub number: u32,
    /// The last entry that was delivered.
    pub last: EntryId,
    /// The number of entries added to the stream up to `last`, if known.
    pub read: Option<u64>,
    /// The number of consumers ever created.
    pub consumers: u32,
}

/// A member of a consumer group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Consumer {
    /// Its number in the group.
    pub number: u32,
    /// The time at which it was last seen, in milliseconds since 1970.
    pub seen: u64,
}

/// The delivery state of an entry that has not been acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pending {
    /// The number of the consumer that owns it.
    pub consumer: u32,
    /// The time of its last delivery, in milliseconds since 1970.
    pub since: u64,
    /// The number of deliveries.
    pub count: u32,
}

/// A read-only view of a stream.
#[derive(Clone, Copy, Debug)]
pub struct StreamRef<'a>(Sequence<'a>);

/// A mutable view of a stream.
pub struct StreamMut<'b>(Leaves<'b>);

/// An entry: its id, and its encoded fields and values.
type Entry<'a> = (EntryId, &'a [u8]);

impl EntryId {
    /// The lowest id that an entry may have.
    pub(crate) const FIRST: Self = Self { millis: 0, number: 1 };
    /// The highest id.
    pub(crate) const LAST: Self = Self { millis: u64::MAX, number: u64::MAX };

    /// Returns the next id; `None` after the highest.
    pub fn next(self) -> Option<Self> {
        match self.number.checked_add(1) {
            Some(number) => Some(Self { number, ..self }),
            None => Some(Self { millis: self.millis.checked_add(1)?, number: 0 }),
        }
    }

    /// Returns the previous id; `None` before 0-0.
    pub(crate) fn previous(self) -> Option<Self> {
        match self.number.checked_sub(1) {
            Some(number) => Some(Self { number, ..self }),
            None => Some(Self { millis: self.millis.checked_sub(1)?, number: u64::MAX }),
        }
    }

    fn to_bytes(self) -> [u8; ID] {
        (u128::from(self.millis) << u64::BITS | u128::from(self.number)).to_be_bytes()
    }

    fn of_bytes(bytes: [u8; ID]) -> Self {
        let (millis, number) = bytes.split_at(8);
        let read = |half: &[u8]| half.try_into().map_or(0, u64::from_be_bytes);
        Self { millis: read(millis), number: read(number) }
    }
}

/// A reader of big-endian integers. It yields zeros if the bytes are truncated.
struct FieldReader<'a>(&'a [u8]);

impl FieldReader<'_> {
    fn next<const N: usize>(&mut self) -> [u8; N] {
        let Some((number, rest)) = self.0.split_first_chunk() else { return [0; N] };
        self.0 = rest;
        *number
    }

    fn id(&mut self) -> EntryId {
        EntryId::of_bytes(self.next())
    }

    fn read_u64(&mut self) -> u64 {
        u64::from_be_bytes(self.next())
    }

    fn read_u32(&mut self) -> u32 {
        u32::from_be_bytes(self.next())
    }
}

impl StreamHead {
    fn read(value: &[u8]) -> Self {
        let mut numbers = FieldReader(value);
        let last = numbers.id();
        let added = numbers.read_u64();
        let removed = numbers.id();
        Self { last, added, removed, groups: numbers.read_u32() }
    }

    fn to_bytes(self) -> Vec<u8> {
        let last = self.last.to_bytes();
        let added = self.added.to_be_bytes();
        let removed = self.removed.to_bytes();
        [&last[..], &added, &removed, &self.groups.to_be_bytes()].concat()
    }
}

impl Group {
    fn read(value: &[u8]) -> Self {
        let mut numbers = FieldReader(value);
        let number = numbers.read_u32();
        let last = numbers.id();
        let read = numbers.read_u64();
        let read = Some(read).filter(|read| *read != UNKNOWN);
        Self { number, last, read, consumers: numbers.read_u32() }
    }

    fn to_bytes(self) -> Vec<u8> {
        let read = self.read.unwrap_or(UNKNOWN).to_be_bytes();
        let number = self.number.to_be_bytes();
        let consumers = self.consumers.to_be_bytes();
        [&number[..], &self.last.to_bytes(), &read, &consumers].concat()
    }
}

impl Consumer {
    fn read(value: &[u8]) -> Self {
        let mut numbers = FieldReader(value);
        Self { number: numbers.read_u32(), seen: numbers.read_u64() }
    }

    fn read_active(value: &[u8]) -> Option<u64> {
        let mut numbers = FieldReader(value);
        let _number = numbers.read_u32();
        let seen = numbers.read_u64();
        let active = if numbers.0.is_empty() { seen } else { numbers.read_u64() };
        (active != UNKNOWN).then_some(active)
    }

    fn to_bytes(self, active: Option<u64>) -> Vec<u8> {
        let encoded = active.unwrap_or(UNKNOWN).to_be_bytes();
        let trailer: &[u8] = if active == Some(self.seen) { &[] } else { &encoded };
        [&self.number.to_be_bytes()[..], &self.seen.to_be_bytes(), trailer].concat()
    }
}

impl Pending {
    fn read(value: &[u8]) -> Self {
        let mut numbers = FieldReader(value);
        Self { consumer: numbers.read_u32(), since: numbers.read_u64(), count: numbers.read_u32() }
    }

    fn to_bytes(self) -> Vec<u8> {
        let consumer = self.consumer.to_be_bytes();
        let since = self.since.to_be_bytes();
        [&consumer[..], &since, &self.count.to_be_bytes()].concat()
    }
}

/// The data for computing an entry's index among all entries that a stream ever had.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    head: StreamHead,
    len: u64,
    first: EntryId,
}

impl Progress {
    /// Returns the number of entries ever added up to and including `id`, if it can be determined.
    pub(crate) fn until(&self, id: EntryId) -> Option<u64> {
        let Self { head, len, first } = *self;
        let before = head.added.saturating_sub(len);
        if head.added == 0 || len == 0 && id <= head.last {
            return Some(head.added);
        }
        if id != EntryId::default() && id < head.removed {
            return None;
        }
        if id == head.last {
            return Some(head.added);
        }
        let is_whole = head.removed == EntryId::default() || head.removed < first;
        match id.cmp(&first) {
            _ if id > head.last || !is_whole => None,
            Ordering::Less => Some(before),
            Ordering::Equal => Some(before.saturating_add(1)),
            Ordering::Greater => None,
        }
    }

    /// Returns the new value of `Group::read` when the group's next entry, `id`, is delivered;
    /// `None` if that value cannot be determined.
    pub(crate) fn advance(&self, group: &Group, id: EntryId) -> Option<u64> {
        match group.read {
            Some(read) if group.last >= self.first && !self.has_gap_from(group.last) => {
                Some(read.saturating_add(1))
            }
            _ => self.until(id),
        }
    }

    /// Returns the number of entries that a group has yet to read, if it can be determined.
    pub(crate) fn lag(&self, group: &Group) -> Option<i64> {
        if self.len == 0 || group.last < self.first && self.head.removed < self.first {
            return Some(self.len.cast_signed());
        }
        let read = group.read.filter(|_| !self.has_gap_from(group.last));
        let read = read.or_else(|| self.until(group.last));
        read.map(|read| self.head.added.saturating_sub(read).cast_signed())
    }

    /// Returns whether an entry was deleted at or after `id`.
    fn has_gap_from(&self, id: EntryId) -> bool {
        self.len > 0 && self.head.removed != EntryId::default() && id <= self.head.removed
    }
}

fn entry_key(id: EntryId) -> Vec<u8> {
    [&[ENTRY][..], &id.to_bytes()].concat()
}

/// Returns the key prefix of a group's consumers or pending entries.
fn group_key(kind: u8, group: u32) -> Vec<u8> {
    [&[kind][..], &group.to_be_bytes()].concat()
}

fn named_key(start: &[u8], name: &[u8]) -> Vec<u8> {
    [start, &Layout::Text.item(name, &[])].concat()
}

fn pending_key(group: u32, id: EntryId) -> Vec<u8> {
    [&group_key(PENDING, group)[..], &id.to_bytes()].concat()
}

/// Returns the key prefix of a group's index.
fn index_key(group: u32) -> Vec<u8> {
    [&group_key(PENDING, INDEX_GROUP)[..], &group.to_be_bytes()].concat()
}

/// Returns the key prefix of a consumer's part of the index.
fn owner_key(group: u32, consumer: u32) -> Vec<u8> {
    [&index_key(group)[..], &consumer.to_be_bytes()].concat()
}

fn owned_key(group: u32, consumer: u32, id: EntryId) -> Vec<u8> {
    [&owner_key(group, consumer)[..], &id.to_bytes()].concat()
}

/// Parses an entry record; `None` for any other kind of record.
fn entry(item: Item<'_>) -> Option<Entry<'_>> {
    let (id, texts) = item.name.strip_prefix(&[ENTRY])?.split_first_chunk()?;
    Some((EntryId::of_bytes(*id), texts))
}

/// Iterates over the alternating fields and values of an entry.
pub(crate) fn texts(entry: &[u8]) -> impl Iterator<Item = &[u8]> {
    Layout::Text.items(entry).map(|item| item.name)
}

impl<'a> StreamRef<'a> {
    /// Interprets `blocks` as a stream.
    pub fn new(blocks: BlocksRef<'a>) -> Self {
        Self(Sequence::new(blocks, ELEMENTS))
    }

    /// Returns the location of the first record whose key is at least `key`.
    fn locate(self, key: &[u8]) -> Location {
        self.0.partition(|item| item.name < key)
    }

    fn position(self, key: &[u8]) -> usize {
        self.0.position(self.locate(key))
    }

    /// Returns the value of the record with this key.
    fn find(self, key: &[u8]) -> Option<&'a [u8]> {
        self.value_at(self.locate(key), key)
    }

    /// Returns the value of the record at a location, if it has this key.
    fn value_at(self, location: Location, key: &[u8]) -> Option<&'a [u8]> {
        self.0.from(location).next()?.name.strip_prefix(key)
    }

    /// Iterates from `key` over the records with the prefix `start`, and strips that prefix.
    fn records(self, start: Vec<u8>, key: &[u8]) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let items = self.0.from(self.locate(key));
        items.map_while(move |item| item.name.strip_prefix(&start[..]))
    }

    /// Iterates over the records whose keys are `start` and a name, as (name, value).
    fn named(self, start: Vec<u8>) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
        let key = start.clone();
        self.records(start, &key).filter_map(|record| {
            let name = Layout::Text.first(record)?;
            Some((name.name, record.get(name.len..)?))
        })
    }

    /// Returns the number of leaves (the blocks that store the records) that hold entries.
    pub(crate) fn leaves(self) -> usize {
        let first = self.0.at_item(self.locate(&[ENTRY])).leaf;
        if self.is_empty() { 0 } else { self.0.leaves().saturating_sub(first) }
    }

    /// Returns the number of entries.
    pub fn len(self) -> usize {
        self.0.len().saturating_sub(self.position(&[ENTRY]))
    }

    /// Returns whether there are no entries.
    pub fn is_empty(self) -> bool {
        self.from(EntryId::default()).next().is_none()
    }

    /// Returns the stream's metadata.
    pub fn head(self) -> StreamHead {
        self.head_record().map_or_else(StreamHead::default, StreamHead::read)
    }

    /// Returns the value of the metadata record, which precedes all others.
    fn head_record(self) -> Option<&'a [u8]> {
        Layout::Text.first(self.0.leaf(0))?.name.strip_prefix(&[HEAD])
    }

    /// Returns the data for computing read counts and lags.
    pub(crate) fn progress(self) -> Progress {
        let first = self.from(EntryId::default()).next().map(|(id, _)| id);
        Progress { head: self.head(), len: self.len() as u64, first: first.unwrap_or_default() }
    }

    /// Iterates over the entries from an id.
    pub fn from(self, id: EntryId) -> impl Iterator<Item = Entry<'a>> {
        self.0.from(self.locate(&entry_key(id))).filter_map(entry)
    }

    /// Iterates backwards over the entries up to and including an id.
    pub(crate) fn up_to(self, id: EntryId) -> impl Iterator<Item = Entry<'a>> {
        let location = id.next().map_or_else(|| self.0.end(), |next| self.locate(&entry_key(next)));
        self.0.before(location).map_while(entry)
    }

    /// Returns the encoded fields and values of an entry; `None` if there is none with this id.
    pub fn entry(self, id: EntryId) -> Option<&'a [u8]> {
        self.find(&entry_key(id))
    }

    /// Iterates over the groups with their names.
    pub(crate) fn groups(self) -> impl Iterator<Item = (&'a [u8], Group)> {
        self.named(vec![GROUP]).map(|(name, group)| (name, Group::read(group)))
    }

    /// Returns the group with this name.
    pub(crate) fn group(self, name: &[u8]) -> Option<Group> {
        self.find(&named_key(&[GROUP], name)).map(Group::read)
    }

    /// Iterates over the consumers of a group with their names.
    pub(crate) fn consumers(self, group: u32) -> impl Iterator<Item = (&'a [u8], Consumer)> {
        let consumers = self.named(group_key(CONSUMER, group));
        consumers.map(|(name, consumer)| (name, Consumer::read(consumer)))
    }

    /// Returns a group's consumer with this name.
    pub(crate) fn consumer(self, group: u32, name: &[u8]) -> Option<Consumer> {
        self.find(&named_key(&group_key(CONSUMER, group), name)).map(Consumer::read)
    }

    /// Returns the time at which a consumer last got a pending entry, if it ever has.
    pub(crate) fn last_active(self, group: u32, name: &[u8]) -> Option<u64> {
        self.find(&named_key(&group_key(CONSUMER, group), name)).and_then(Consumer::read_active)
    }

    /// Iterates over a group's pending entries from an id.
    pub(crate) fn pending(
        self,
        group: u32,
        id: EntryId,
    ) -> impl Iterator<Item = (EntryId, Pending)> + use<'a> {
        let records = self.records(group_key(PENDING, group), &pending_key(group, id));
        records.filter_map(|record| {
            let (id, pending) = record.split_first_chunk()?;
            Some((EntryId::of_bytes(*id), Pending::read(pending)))
        })
    }

    fn is_indexed(self, group: u32) -> bool {
        self.find(&index_key(group)).is_some()
    }

    /// Iterates over a consumer's pending entries from an id.
    pub(crate) fn pending_of(
        self,
        group: u32,
        consumer: u32,
        id: EntryId,
    ) -> Box<dyn Iterator<Item = (EntryId, Pending)> + 'a> {
        if !self.is_indexed(group) {
            return Box::new(
                self.pending(group, id).filter(move |(_, it)| it.consumer == consumer),
            );
        }
        let records = self.records(owner_key(group, consumer), &owned_key(group, consumer, id));
        Box::new(records.filter_map(move |record| {
            let id = EntryId::of_bytes(*record.first_chunk()?);
            Some((id, self.pending_at(group, id)?))
        }))
    }

    /// Returns the number of pending entries of each consumer that has any, by its number.
    pub(crate) fn pending_counts(self, group: u32) -> BTreeMap<u32, usize> {
        let mut counts = BTreeMap::new();
        if !self.is_indexed(group) {
            for (_, pending) in self.pending(group, EntryId::default()) {
                *counts.entry(pending.consumer).or_default() += 1;
            }
            return counts;
        }
        let prefix = index_key(group);
        let mut start = self.locate(&prefix);
        while let Some(owner) = self.value_at(start, &prefix).and_then(<[u8]>::first_chunk) {
            let consumer = u32::from_be_bytes(*owner);
            let last = owned_key(group, consumer, EntryId::LAST);
            let end = self.0.partition(|item| *item.name <= *last);
            let count = self.0.position(end).saturating_sub(self.0.position(start));
            // In corrupt or missing blocks, the search may not advance.
            if counts.insert(consumer, count).is_some() {
                break;
            }
            start = end;
        }
        counts
    }

    /// Returns the id of a group's last pending entry.
    pub(crate) fn last_pending(self, group: u32) -> Option<EntryId> {
        let end = self.locate(&group_key(PENDING, group.saturating_add(1)));
        let record =
            self.0.before(end).next()?.name.strip_prefix(&group_key(PENDING, group)[..])?;
        record.first_chunk().copied().map(EntryId::of_bytes)
    }

    /// Returns the number of pending entries in a group.
    pub(crate) fn pending_len(self, group: u32) -> usize {
        let begin = self.position(&group_key(PENDING, group));
        let end = match group.checked_add(1) {
            Some(next) => self.position(&group_key(PENDING, next)),
            None => self.position(&[ENTRY]),
        };
        end.saturating_sub(begin)
    }

    /// Returns the delivery state of an entry in a group; `None` if it is not pending.
    pub(crate) fn pending_at(self, group: u32, id: EntryId) -> Option<Pending> {
        self.find(&pending_key(group, id)).map(Pending::read)
    }
}

impl<'b> StreamMut<'b> {
    /// Interprets `blocks` as a stream. An empty `blocks` is an empty stream.
    pub fn new(blocks: &'b mut dyn BlocksMut) -> Self {
        Self(Leaves { blocks, shape: ELEMENTS })
    }

    /// Returns a read-only view.
    pub(crate) fn view(&self) -> StreamRef<'_> {
        StreamRef(self.0.view())
    }

    /// Inserts or updates a record. A value of unchanged length is overwritten in place.
    fn put(&mut self, key: &[u8], value: &[u8]) {
        let view = self.view();
        let location = view.locate(key);
        let before = view.value_at(location, key);
        let length = before.map(<[u8]>::len);
        let is_same = before == Some(value);
        match length {
            _ if is_same => {}
            Some(length) if length == value.len() => {
                let location = view.0.at_item(location);
                let item = view.0.from(location).next().map_or(0, |item| item.len);
                let at = location.at + item.saturating_sub(length);
                self.0.replace(Location { at, ..location }, length, value);
            }
            Some(_) => {
                self.take(key);
                self.put(key, value);
            }
            None => {
                self.0.insert(location, &Layout::Text.item(&[key, value].concat(), &[]));
                self.0.grow();
            }
        }
    }

    /// Removes the record of a key. Returns `false` if there is none.
    fn take(&mut self, key: &[u8]) -> bool {
        let view = self.view();
        let location = view.0.at_item(view.locate(key));
        let found = view.0.from(location).next().filter(|item| item.name.starts_with(key));
        let Some(length) = found.map(|item| item.len) else { return false };
        self.0.remove(location, length, 1);
        self.0.shrink();
        true
    }

    /// Removes all records whose keys begin with `start`.
    fn take_all(&mut self, start: &[u8]) {
        let position = self.view().position(start);
        let count = self.view().records(start.to_vec(), start).count();
        self.0.remove_range(position, count);
        self.0.shrink();
    }

    /// Sets the stream's metadata.
    pub(crate) fn set_head(&mut self, head: StreamHead) {
        let value = head.to_bytes();
        match self.view().head_record() {
            Some(old) if old == value => {}
            Some(old) if old.len() == value.len() => {
                // The value follows the record's length and its key, one byte each.
                self.0.replace(Location { at: 2, ..Location::default() }, value.len(), &value);
            }
            _ => self.put(&[HEAD], &value),
        }
    }

    /// Appends an entry. Its id must be above the last one.
    pub fn push(&mut self, id: EntryId, entry: &[&[u8]]) {
        let head = self.view().head();
        self.set_head(StreamHead { last: id, added: head.added.saturating_add(1), ..head });
        let texts: usize = entry.iter().map(|text| 1 + text.len()).sum();
        let mut record = Vec::with_capacity(1 + ID + texts);
        record.push(ENTRY);
        record.extend_from_slice(&id.to_bytes());
        for text in entry {
            put_text(&mut record, text);
        }
        let end = self.0.view().end();
        self.0.insert(end, &Layout::Text.item(&record, &[]));
        self.0.grow();
    }

    /// Removes an entry. Returns `false` if there is none with this id.
    pub(crate) fn remove(&mut self, id: EntryId) -> bool {
        let was_there = self.take(&entry_key(id));
        let head = self.view().head();
        if was_there && id > head.removed {
            self.set_head(StreamHead { removed: id, ..head });
        }
        was_there
    }

    /// Removes the first `count` entries.
    pub(crate) fn remove_first(&mut self, count: usize) {
        let position = self.view().position(&[ENTRY]);
        let length = self.view().len();
        self.0.remove_range(position, count.min(length));
        self.0.shrink();
    }

    /// Creates a group without consumers. Returns `None` if the name exists.
    pub(crate) fn add_group(
        &mut self,
        name: &[u8],
        last: EntryId,
        read: Option<u64>,
    ) -> Option<Group> {
        if self.view().group(name).is_some() {
            return None;
        }
        let head = self.view().head();
        let group = Group { number: head.groups, last, read, consumers: 0 };
        self.set_head(StreamHead { groups: head.groups.saturating_add(1), ..head });
        self.set_group(name, group);
        Some(group)
    }

    /// Stores the state of a group.
    pub(crate) fn set_group(&mut self, name: &[u8], group: Group) {
        self.put(&named_key(&[GROUP], name), &group.to_bytes());
    }

    /// Removes a group with its consumers and pending entries. Returns `false` if there is none.
    pub(crate) fn remove_group(&mut self, name: &[u8]) -> bool {
        let Some(group) = self.view().group(name) else { return false };
        self.take_all(&index_key(group.number));
        self.take_all(&group_key(PENDING, group.number));
        self.take_all(&group_key(CONSUMER, group.number));
        self.take(&named_key(&[GROUP], name))
    }

    /// Records that a consumer was seen at `now`, creating it if needed. Returns its number.
    pub fn see(&mut self, group: (&[u8], &mut Group), consumer: &[u8], now: u64) -> u32 {
        self.note_seen(group, consumer, now, true)
    }

    /// Like [`Self::see`]. The consumer `is_active` if it has got a pending entry.
    pub(crate) fn note_seen(
        &mut self,
        (name, group): (&[u8], &mut Group),
        consumer: &[u8],
        now: u64,
        is_active: bool,
    ) -> u32 {
        let known = self.view().consumer(group.number, consumer);
        let number = known.map_or(group.consumers, |known| known.number);
        let active =
            if is_active { Some(now) } else { self.view().last_active(group.number, consumer) };
        if known.is_none() {
            group.consumers = group.consumers.saturating_add(1);
            self.set_group(name, *group);
        }
        let key = named_key(&group_key(CONSUMER, group.number), consumer);
        self.put(&key, &Consumer { number, seen: now }.to_bytes(active));
        number
    }

    /// Removes a consumer and its pending entries. Returns the number of those entries.
    pub(crate) fn remove_consumer(&mut self, group: u32, name: &[u8]) -> usize {
        let Some(consumer) = self.view().consumer(group, name) else { return 0 };
        let own = self.view().pending_of(group, consumer.number, EntryId::default());
        let own: Vec<EntryId> = own.map(|(id, _)| id).collect();
        for id in &own {
            self.done(group, *id);
        }
        self.take(&named_key(&group_key(CONSUMER, group), name));
        own.len()
    }

    /// Stores the delivery state of an entry.
    pub(crate) fn set_pending(&mut self, group: u32, id: EntryId, pending: Pending) {
        self.set_owner(group, id, Some(pending.consumer));
        self.put(&pending_key(group, id), &pending.to_bytes());
    }

    /// Acknowledges an entry. Returns `false` if it was not pending.
    pub fn done(&mut self, group: u32, id: EntryId) -> bool {
        self.set_owner(group, id, None);
        self.take(&pending_key(group, id))
    }

    /// Updates the group's index, if it has one, before an entry changes its owner.
    fn set_owner(&mut self, group: u32, id: EntryId, owner: Option<u32>) {
        if !self.view().is_indexed(group) {
            return;
        }
        let former = self.view().pending_at(group, id).map(|pending| pending.consumer);
        if let Some(owner) = owner.filter(|_| owner != former) {
            self.put(&owned_key(group, owner, id), &[]);
        }
        if let Some(former) = former.filter(|_| owner != former) {
            self.take(&owned_key(group, former, id));
        }
    }

    /// Gives a group an index if many of its entries are pending.
    pub(crate) fn index_if_long(&mut self, group: u32) {
        let view = self.view();
        if view.0.is_small()
            || !INDEXED_FROM.contains(&view.pending_len(group))
            || view.is_indexed(group)
        {
            return;
        }
        let pending = view.pending(group, EntryId::default());
        let mut owned: Vec<_> = pending.map(|(id, pending)| (pending.consumer, id)).collect();
        owned.sort_unstable();
        for (consumer, id) in owned {
            self.put(&owned_key(group, consumer, id), &[]);
        }
    }
}
