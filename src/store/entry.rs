//! The byte layout of a record in a page.
//!
//! ```text
//!   inside   flags 1 │ key length 1 │ type, value length 2 │ common │ key │ value
//!   outside  flags 1 │      0       │ type                 │ common │ number 4
//!   dead     flags 1 │      –       │ length 2             │ …
//!
//!   common   clock 6 │ stamp 2 or 6 │ expiry 0, 6 or 8
//! ```
//!
//! The figures are sizes in bytes. A *dead* entry has been removed or replaced, but still takes its
//! space in the page. The stamp is the version without its clock. It is stored as an index (its
//! *number*) into the shard's table of [`super::stamps`], or in full if that table had no room for
//! it. The value's type is in the upper three bits of the two-byte field that holds the value's
//! length: 0 for a plain string, the number of a collection's kind, or 7 for anything else.
//!
//! A page is walked from its start, so every entry stores its length,
//! even a dead one. A large value, or one with a key of more than 255 bytes, is stored *outside* in
//! a separate allocation ([`super::large_values`]); its entry in the page holds the number of that
//! allocation, and gives the value its position in the eviction order. Integers are little-endian
//! and unaligned.

use chickadee_base::types::{BlocksRef, BodyRef, Kind, RecordRef, Version, WallMillis};

use super::large_values::{self, OutsideRef, OutsideValues};
use super::stamps::{Stamp, Stamps};

const EXPIRES: u8 = 1;
const USES: u8 = 0b110;
const ONE_USE: u8 = 0b010;
const OUTSIDE: u8 = 1 << 3;
const TOMBSTONE: u8 = 1 << 4;
/// The expiry does not fit in six bytes: it is after the year 10,000.
const WIDE_EXPIRY: u8 = 1 << 5;
/// The stamp is stored in full, not by number.
const INLINE_STAMP: u8 = 1 << 6;
const DEAD: u8 = 1 << 7;

const KEY_LENGTH_AT: usize = 1;
const VALUE_LENGTH_AT: usize = 2;
const CLOCK_AT: usize = 4;
/// Bits of the value's length; the bits above hold its type.
const LENGTH_BITS: u32 = 13;
/// The type of a plain string.
const PLAIN_STRING: u8 = 0;
/// The type of any other string, and of a tombstone.
const OTHER_STRING: u8 = 7;
const _: () = assert!(Kind::ALL.len() < OTHER_STRING as usize);
const CLOCK_LEN: usize = 6;
const STAMP_AT: usize = CLOCK_AT + CLOCK_LEN;
/// Bytes of a stamp's number.
const STAMP_NUMBER_LEN: usize = 2;
/// Bytes of a stamp's term, before its origin.
const TERM_LEN: usize = 2;
/// Bytes of a full stamp.
const STAMP_LEN: usize = TERM_LEN + 4;
/// Bytes of the shortest dead range, which must hold its own length.
const DEAD_LEN_MIN: usize = CLOCK_AT;
/// Bytes of an outside value's number.
const NUMBER_LEN: usize = 4;
/// The allocation size from which the C library maps whole pages of the operating system.
const MAPPED_FROM: usize = 128 * 1024;
/// The value at which the use counter saturates.
pub const USES_MAX: u8 = 3;

/// Returns the real cost of allocating `bytes` from the C library: with its header, rounded up to
/// 16 bytes, or to whole pages of the operating system for a large allocation.
pub(super) const fn charged_for(bytes: usize) -> usize {
    if bytes == 0 {
        0
    } else if bytes >= MAPPED_FROM {
        (bytes + 16).next_multiple_of(4096)
    } else {
        let chunk = (bytes + 8).next_multiple_of(16);
        if chunk < 32 { 32 } else { chunk }
    }
}

/// The layout of a record in a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Shape {
    flags: u8,
    /// The number of the value's type.
    kind: u8,
    key: usize,
    value: usize,
    /// Bytes in the page.
    pub(super) len: usize,
    /// Bytes charged outside the page.
    outside: usize,
}

/// An entry's indexes into the [`SideTables`].
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SideNumbers {
    /// The number of its stamp; ignored if the stamp is inline.
    pub(super) stamp: u16,
    /// The number of its outside value, if it has one.
    pub(super) outside: u32,
}

impl Shape {
    /// Computes the shape of a record, given that an entry in a page may have at most `inside_max`
    /// bytes. `numbered` is whether its stamp has a number.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "a call copies the result")]
    pub(super) fn of(record: &RecordRef<'_>, inside_max: usize, numbered: bool) -> Self {
        let mut flags = match record.body {
            BodyRef::String(_) | BodyRef::Collection(..) => expiry_flags(record.expires_at),
            BodyRef::Tombstone => TOMBSTONE,
        };
        let whole = record.body.whole();
        let value = whole.map_or(0, <[u8]>::len);
        flags |= if numbered { 0 } else { INLINE_STAMP };
        let key = record.key.len();
        let head = head_len(flags);
        let mut len = head + key + value;
        let mut outside = 0;
        if whole.is_none() || len > inside_max || key > usize::from(u8::MAX) {
            flags |= OUTSIDE;
            len = head + NUMBER_LEN;
            outside = large_values::charged_for(record);
        }
        let string = if record.is_plain { PLAIN_STRING } else { OTHER_STRING };
        let kind = record.body.kind().map_or(string, Kind::number);
        Self { flags, kind, key, value, len, outside }
    }

    /// Computes the shape of the head of an outside value, for which `outside` bytes are charged.
    #[inline]
    pub(super) fn of_head(
        kind: Option<Kind>,
        expires_at: Option<WallMillis>,
        numbered: bool,
        outside: usize,
    ) -> Self {
        let flags = OUTSIDE | expiry_flags(expires_at) | if numbered { 0 } else { INLINE_STAMP };
        let kind = kind.map_or(OTHER_STRING, Kind::number);
        Self { flags, kind, key: 0, value: 0, len: head_len(flags) + NUMBER_LEN, outside }
    }

    /// Returns the shape of a plain string with the same layout, if `is_plain` is set.
    pub(super) const fn plain_if(self, is_plain: bool) -> Self {
        if is_plain { Self { kind: PLAIN_STRING, ..self } } else { self }
    }

    pub(super) const fn is_plain(self) -> bool {
        self.kind == PLAIN_STRING
    }

    pub(super) const fn is_outside(self) -> bool {
        self.flags & OUTSIDE != 0
    }

    pub(super) const fn is_tombstone(self) -> bool {
        self.flags & TOMBSTONE != 0
    }

    pub(super) const fn expires(self) -> bool {
        self.flags & EXPIRES != 0
    }

    /// Returns the bytes charged outside the page.
    pub(super) const fn outside_bytes(self) -> usize {
        self.outside
    }

    /// Returns the bytes charged inside and outside the page.
    pub(super) const fn charged(self) -> usize {
        self.len + self.outside_bytes()
    }

    pub(super) const fn is_numbered(self) -> bool {
        self.flags & INLINE_STAMP == 0
    }

    /// Writes the record to the start of `bytes`.
    pub(super) fn write(
        self,
        bytes: &mut [u8],
        record: &RecordRef<'_>,
        uses: u8,
        numbers: SideNumbers,
    ) {
        bytes[0] = self.flags | uses.min(USES_MAX) << USES.trailing_zeros();
        self.write_version(bytes, record.version, numbers.stamp);
        let mut at = expiry_at(self.flags);
        if let Some(expiry) = record.expires_at.filter(|_| self.flags & EXPIRES != 0) {
            let length = expiry_len(self.flags);
            bytes[at..at + length].copy_from_slice(&expiry.0.to_le_bytes()[..length]);
            at += length;
        }
        let (key, value) = if self.is_outside() { (0, 0) } else { (self.key, self.value) };
        bytes[KEY_LENGTH_AT] = u8::try_from(key).unwrap_or_default();
        let value = u16::try_from(value).unwrap_or_default() | u16::from(self.kind) << LENGTH_BITS;
        bytes[VALUE_LENGTH_AT..CLOCK_AT].copy_from_slice(&value.to_le_bytes());
        if self.is_outside() {
            bytes[at..at + NUMBER_LEN].copy_from_slice(&numbers.outside.to_le_bytes());
            return;
        }
        bytes[at..at + key].copy_from_slice(record.key);
        bytes[at + key..self.len].copy_from_slice(record.body.whole().unwrap_or_default());
    }

    fn write_version(self, bytes: &mut [u8], version: Version, number: u16) {
        bytes[CLOCK_AT..STAMP_AT].copy_from_slice(&version.clock.to_le_bytes()[..CLOCK_LEN]);
        let stamp = &mut bytes[STAMP_AT..expiry_at(self.flags)];
        if self.is_numbered() {
            stamp.copy_from_slice(&number.to_le_bytes());
        } else {
            stamp[..TERM_LEN].copy_from_slice(&version.term.to_le_bytes());
            stamp[TERM_LEN..].copy_from_slice(&version.origin.to_le_bytes());
        }
    }
}

/// Returns the *head* of an outside value, the part that is stored in a page: a record with an
/// empty key and value.
pub(super) fn head(
    kind: Option<Kind>,
    version: Version,
    expires_at: Option<WallMillis>,
) -> RecordRef<'static> {
    let none = BlocksRef::One(&[]);
    let body = kind.map_or(BodyRef::String(&[]), |kind| BodyRef::Collection(kind, none));
    RecordRef { key: &[], version, expires_at, body, is_plain: false }
}

fn expiry_flags(expires_at: Option<WallMillis>) -> u8 {
    match expires_at {
        None => 0,
        Some(WallMillis(expiry)) if expiry < 1 << 48 => EXPIRES,
        Some(_) => EXPIRES | WIDE_EXPIRY,
    }
}

const fn expiry_at(flags: u8) -> usize {
    STAMP_AT + if flags & INLINE_STAMP == 0 { STAMP_NUMBER_LEN } else { STAMP_LEN }
}

/// Returns the length of an entry's leading fields, from its flags through its expiry. This is the
/// offset of the key, or of the outside value's number.
const fn head_len(flags: u8) -> usize {
    HEAD_LENS[flags as usize] as usize
}

/// The result of `head_len` for every combination of flags, precomputed because nearly every access
/// needs it.
static HEAD_LENS: [u8; 256] = {
    let mut lens = [0; 256];
    let mut flags = u8::MAX;
    loop {
        lens[flags as usize] = (expiry_at(flags) + expiry_len(flags)).to_le_bytes()[0];
        let Some(next) = flags.checked_sub(1) else { break lens };
        flags = next;
    }
};

const fn expiry_len(flags: u8) -> usize {
    match (flags & EXPIRES, flags & WIDE_EXPIRY) {
        (0, _) => 0,
        (_, 0) => 6,
        (_, _) => 8,
    }
}

fn array<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    *bytes[at..].first_chunk().expect("an entry is as long as its head says")
}

/// Reads a six-byte integer, by loading eight bytes from `at - 2` and discarding the first two.
fn six_bytes(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(array(bytes, at - 2)) >> u16::BITS
}

/// Returns the length of an entry in its page, even if it is dead.
#[inline]
pub(super) fn len(bytes: &[u8]) -> usize {
    let flags = bytes[0];
    if flags & DEAD != 0 {
        return usize::from(u16::from_le_bytes(array(bytes, VALUE_LENGTH_AT)));
    }
    let head = head_len(flags);
    if flags & OUTSIDE != 0 {
        head + NUMBER_LEN
    } else {
        head + usize::from(bytes[KEY_LENGTH_AT]) + value_len(bytes)
    }
}

/// Returns the value length of an entry that is not dead; 0 if the value is stored outside.
fn value_len(bytes: &[u8]) -> usize {
    usize::from(u16::from_le_bytes(array(bytes, VALUE_LENGTH_AT))) & ((1 << LENGTH_BITS) - 1)
}

/// Marks an entry as dead.
pub(super) fn kill(bytes: &mut [u8]) {
    let length = len(bytes);
    mark_dead(bytes, length);
}

/// Marks `length` bytes as dead. `length` must be at least [`DEAD_LEN_MIN`].
pub(super) fn mark_dead(bytes: &mut [u8], length: usize) {
    let length = u16::try_from(length).unwrap_or(u16::MAX);
    bytes[0] = DEAD;
    bytes[VALUE_LENGTH_AT..CLOCK_AT].copy_from_slice(&length.to_le_bytes());
}

pub(super) const fn is_dead(bytes: &[u8]) -> bool {
    bytes[0] & DEAD != 0
}

/// Returns the number of the outside value, if the entry has one.
pub(super) fn outside_number(bytes: &[u8]) -> Option<u32> {
    let flags = bytes[0];
    let outside = flags & (OUTSIDE | DEAD) == OUTSIDE;
    outside.then(|| u32::from_le_bytes(array(bytes, head_len(flags))))
}

/// Returns the number of the stamp, unless the stamp is inline or the entry is dead.
pub(super) fn stamp_number(bytes: &[u8]) -> Option<u16> {
    let numbered = bytes[0] & (INLINE_STAMP | DEAD) == 0;
    numbered.then(|| u16::from_le_bytes(array(bytes, STAMP_AT)))
}

/// Returns the use count, at most three.
pub(super) const fn uses(bytes: &[u8]) -> u8 {
    (bytes[0] & USES) >> USES.trailing_zeros()
}

/// Counts a use.
pub(super) const fn touch(bytes: &mut [u8]) {
    if bytes[0] & USES != USES {
        bytes[0] += ONE_USE;
    }
}

/// Sets the number of uses.
pub(super) fn set_uses(bytes: &mut [u8], uses: u8) {
    bytes[0] = bytes[0] & !USES | uses.min(USES_MAX) << USES.trailing_zeros();
}

/// The stamps and outside values that a shard's entries refer to by [`SideNumbers`].
#[derive(Debug)]
pub(super) struct SideTables {
    pub(super) stamps: Stamps,
    pub(super) outside: OutsideValues,
}

/// A stored entry, borrowed from its shard.
#[derive(Clone, Copy)]
pub struct EntryRef<'a> {
    /// The page from the start of the entry; it may extend past the entry's end.
    bytes: &'a [u8],
    side_tables: &'a SideTables,
}

impl<'a> EntryRef<'a> {
    pub(super) const fn new(bytes: &'a [u8], side_tables: &'a SideTables) -> Self {
        Self { bytes, side_tables }
    }

    fn has(self, flag: u8) -> bool {
        self.bytes[0] & flag != 0
    }

    /// Returns whether the entry has the same flags as the shape, apart from the use count, and so
    /// the same fields before its key.
    pub(super) fn has_head(self, shape: Shape) -> bool {
        self.bytes[0] & !USES == shape.flags
    }

    /// Returns whether a record of this shape can overwrite the entry in place: both are stored
    /// inside the page, with the same flags (apart from the use count), key length and total
    /// length.
    #[inline]
    pub(super) fn has_shape(self, shape: Shape) -> bool {
        self.has_head(shape)
            && !shape.is_outside()
            && usize::from(self.bytes[KEY_LENGTH_AT]) == shape.key
            && len(self.bytes) == shape.len
    }

    /// Returns whether the entry has the head of this shape, and a single extent of its size.
    pub(super) fn has_extent(self, shape: Shape) -> bool {
        self.has_head(shape)
            && matches!(self.outside(), Some(OutsideRef::Whole(_)))
            && self.charged() == shape.charged()
    }

    /// Returns whether a record of this shape can replace the entry and leave a dead range after
    /// it.
    pub(super) fn can_shrink_to(self, shape: Shape) -> bool {
        !self.has(OUTSIDE)
            && !shape.is_outside()
            && self.is_tombstone() == shape.is_tombstone()
            && len(self.bytes) >= shape.len + DEAD_LEN_MIN
    }

    #[inline(always)]
    #[expect(clippy::inline_always, reason = "the caller decodes the same entry")]
    fn blocks(self) -> BlocksRef<'a> {
        if let Some(outside) = self.outside() {
            return outside.parts().1;
        }
        let start = head_len(self.bytes[0]) + usize::from(self.bytes[KEY_LENGTH_AT]);
        BlocksRef::One(&self.bytes[start..][..value_len(self.bytes)])
    }

    /// Returns the type of the value; `None` for a string or a tombstone.
    #[inline]
    pub fn kind(self) -> Option<Kind> {
        Kind::numbered(self.type_number())
    }

    /// Returns whether the value is a plain string: see [`RecordRef::is_plain`].
    #[inline]
    pub const fn is_plain(self) -> bool {
        self.type_number() == PLAIN_STRING
    }

    #[inline]
    const fn type_number(self) -> u8 {
        self.bytes[VALUE_LENGTH_AT + 1] >> (LENGTH_BITS - u8::BITS)
    }

    /// Returns the stored key: the database byte and the name.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "the caller decodes the same entry")]
    pub fn key(self) -> &'a [u8] {
        if let Some(number) = outside_number(self.bytes) {
            return self.side_tables.outside.key(number);
        }
        let start = head_len(self.bytes[0]);
        &self.bytes[start..start + usize::from(self.bytes[KEY_LENGTH_AT])]
    }

    /// Returns the entry as a record.
    #[inline]
    pub fn record(self) -> RecordRef<'a> {
        let key = self.key();
        let body = self.body();
        RecordRef {
            key,
            version: self.version(),
            expires_at: self.expires_at(),
            body,
            is_plain: self.is_plain(),
        }
    }

    /// Returns the value or the tombstone. The value may have expired.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "the caller decodes the same entry")]
    pub fn body(self) -> BodyRef<'a> {
        let blocks = self.blocks();
        match self.kind() {
            _ if self.is_tombstone() => BodyRef::Tombstone,
            Some(kind) => BodyRef::Collection(kind, blocks),
            None => BodyRef::String(blocks.block(0)),
        }
    }

    /// Returns the length of the value in bytes.
    #[inline]
    pub fn value_len(self) -> usize {
        match self.outside() {
            None => value_len(self.bytes),
            Some(outside) => outside.value_len(),
        }
    }

    /// Returns the version.
    #[inline]
    pub fn version(self) -> Version {
        self.stamp().at(six_bytes(self.bytes, CLOCK_AT))
    }

    #[inline]
    fn stamp(self) -> Stamp {
        stamp_number(self.bytes).map_or_else(
            || Stamp {
                term: u16::from_le_bytes(array(self.bytes, STAMP_AT)),
                origin: u32::from_le_bytes(array(self.bytes, STAMP_AT + TERM_LEN)),
            },
            |number| self.side_tables.stamps.get(number),
        )
    }

    /// Returns the expiry; `None` for a persistent value or a tombstone.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "the caller decodes the same entry")]
    pub fn expires_at(self) -> Option<WallMillis> {
        let at = expiry_at(self.bytes[0]);
        match (self.has(EXPIRES), self.has(WIDE_EXPIRY)) {
            (false, _) => None,
            (true, false) => Some(WallMillis(six_bytes(self.bytes, at))),
            (true, true) => Some(WallMillis(u64::from_le_bytes(array(self.bytes, at)))),
        }
    }

    /// Returns the string, which may have expired; `None` for a tombstone or another type.
    pub fn value(self) -> Option<&'a [u8]> {
        match self.body() {
            BodyRef::String(value) => Some(value),
            BodyRef::Collection(..) | BodyRef::Tombstone => None,
        }
    }

    /// Returns whether this is a tombstone.
    pub fn is_tombstone(self) -> bool {
        self.has(TOMBSTONE)
    }

    /// Returns whether the value has expired by `now`. It lives through the millisecond of its
    /// expiry, because its lifetime was added to a time that was rounded down. A tombstone never
    /// expires.
    #[inline]
    pub fn is_expired(self, now: WallMillis) -> bool {
        self.expires_at().is_some_and(|expiry| expiry < now)
    }

    /// Returns whether this is a value that has not expired by `now`.
    #[inline]
    pub fn is_live(self, now: WallMillis) -> bool {
        !self.is_tombstone() && !self.is_expired(now)
    }

    /// Returns the use count, at most three. Eviction lowers it when it spares the entry.
    pub const fn uses(self) -> u8 {
        uses(self.bytes)
    }

    /// Returns the outside value, if there is one.
    #[inline]
    pub(super) fn outside(self) -> Option<OutsideRef<'a>> {
        outside_number(self.bytes).map(|number| self.side_tables.outside.get(number))
    }

    /// Returns the length of the entry in its page.
    pub(super) fn len(self) -> usize {
        len(self.bytes)
    }

    /// Returns the bytes charged for the entry, excluding its bucket in the slot's hash table.
    #[inline]
    pub fn charged(self) -> usize {
        len(self.bytes) + self.outside().map_or(0, OutsideRef::charged)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::slabs::SlabPool;

    fn side_tables(stamps: Stamps) -> SideTables {
        SideTables { stamps, outside: OutsideValues::new(SlabPool::new(4096).into()) }
    }

    proptest! {
        #[test]
        fn a_record_round_trips(
            key in proptest::collection::vec(any::<u8>(), 1..256),
            value in proptest::option::of(proptest::collection::vec(any::<u8>(), 0..300)),
            kind in 0u8..=4,
            expiry in proptest::option::of(any::<u64>()),
            late in any::<bool>(),
            clock in 0u64..1 << 48,
            term in any::<u16>(),
            uses in 0u8..=3,
            numbered in any::<bool>(),
        ) {
            let expiry = expiry.map(|expiry| WallMillis(if late { expiry } else { expiry >> 20 }));
            let record = RecordRef {
                key: &key,
                version: Version { term, clock, origin: 7 },
                expires_at: value.as_ref().and(expiry),
                body: value.as_deref().map_or(BodyRef::Tombstone, |value| match Kind::numbered(kind) {
                    Some(kind) => BodyRef::Collection(kind, BlocksRef::One(value)),
                    None => BodyRef::String(value),
                }),
                is_plain: value.is_some() && kind == 0 && late,
            };
            let mut stamps = Stamps::default();
            let stamp = stamps.take(Stamp::of(record.version)).unwrap();
            let shape = Shape::of(&record, 1 << 13, numbered);
            prop_assert_eq!(shape.is_numbered(), numbered);
            prop_assert!(!shape.is_outside());
            prop_assert_eq!(shape.outside_bytes(), 0);
            let mut page = vec![0xff; shape.len + 9];
            shape.write(&mut page, &record, uses, SideNumbers { stamp, outside: 0 });
            prop_assert_eq!(stamp_number(&page), numbered.then_some(stamp));
            prop_assert_eq!(len(&page), shape.len);
            let named = side_tables(stamps);
            let entry = EntryRef::new(&page, &named);
            prop_assert_eq!(entry.record(), record);
            prop_assert_eq!(entry.key(), &key[..]);
            prop_assert_eq!(entry.uses(), uses);
            prop_assert!(entry.has_shape(shape));
            kill(&mut page);
            prop_assert!(is_dead(&page));
            prop_assert_eq!(stamp_number(&page), None);
            prop_assert_eq!(len(&page), shape.len);
        }
    }

    #[test]
    fn large_values_and_long_keys_are_stored_outside() {
        let long = [1; 256];
        let short = [1; 255];
        let record = |key, body| RecordRef {
            key,
            version: Version::ZERO,
            expires_at: None,
            body,
            is_plain: false,
        };
        for (record, outside) in [
            (record(&short[..], BodyRef::String(b"v")), false),
            (record(&long[..], BodyRef::String(b"v")), true),
            (record(&long[..], BodyRef::Tombstone), true),
            (record(&short[..], BodyRef::String(&[0; 1 << 10])), true),
        ] {
            let shape = Shape::of(&record, 1 << 10, false);
            assert_eq!(shape.is_outside(), outside);
            let mut page = vec![0; shape.len];
            shape.write(&mut page, &record, 0, SideNumbers { stamp: 0, outside: 77 });
            assert_eq!(outside_number(&page), outside.then_some(77));
            assert_eq!(len(&page), shape.len);
        }
    }

    #[test]
    fn uses_are_counted_to_three() {
        let record = RecordRef {
            key: b"\0k",
            version: Version::ZERO,
            expires_at: Some(WallMillis(5)),
            body: BodyRef::String(b"v"),
            is_plain: false,
        };
        let shape = Shape::of(&record, 1 << 10, false);
        let mut page = vec![0; shape.len];
        shape.write(&mut page, &record, 0, SideNumbers::default());
        for expected in [1, 2, 3, 3] {
            touch(&mut page);
            assert_eq!(uses(&page), expected);
        }
        set_uses(&mut page, 1);
        assert_eq!(uses(&page), 1);
        assert_eq!(EntryRef::new(&page, &side_tables(Stamps::default())).record(), record);
    }
}
