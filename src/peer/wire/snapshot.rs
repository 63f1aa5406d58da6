//! The encoding of a record, shared by replication, sync, repair and snapshots.
//!
//! ```text
//! kind u8 | version 12 | [expiry u64] | key length u32 | key
//!         | [value length u32 | value]
//! ```
//! `version 12` is the record's `Version`, in 12 bytes. The expiry is present only if the kind says
//! so, and a tombstone has no value length and no value. All integers are little-endian. The kinds
//! are 1 for a string, 2 for a string with an expiry, and 3 for a tombstone. A plain string
//! ([`RecordRef::is_plain`]) has 4 instead, or 5 with an expiry. The kind of a collection is 16
//! times its type number, plus 1 if it has an expiry. A collection's value is a sequence of
//! length-prefixed blocks.
//!
//! If a later release adds a type, it must use an unused type number up to 15, and the same layout.
//! The new type's value may be any bytes. A reader that does not know the type can then skip the
//! record.

use bytes::BufMut;
use chickadee_base::types::{
    BlocksRef, BodyRef, Kind, RecordRef, Version, WallMillis, intent_table_slot, put_block,
};
use thiserror::Error;

const STRING: u8 = 1;
const STRING_EXPIRING: u8 = 2;
const TOMBSTONE: u8 = 3;
const PLAIN: u8 = 4;
const PLAIN_EXPIRING: u8 = 5;
/// The bit offset of a collection's type number within the kind byte.
const TYPE_SHIFT: u32 = 4;

/// An error in decoding records. Decoding stops at the malformed field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The bytes end inside a field.
    #[error("message ends early")]
    Truncated,
    /// A kind that this release does not know.
    #[error("unknown kind {0}")]
    Kind(u8),
    /// A field holds a value outside its range.
    #[error("field out of range")]
    Range,
}

/// Appends a record.
pub fn put_record(out: &mut Vec<u8>, record: RecordRef<'_>) {
    let (kind, expires_at, value) = match (record.body, record.expires_at) {
        (BodyRef::Tombstone, _) => (TOMBSTONE, None, None),
        (BodyRef::String(value), None) if record.is_plain => (PLAIN, None, Some(value)),
        (BodyRef::String(value), expiry) if record.is_plain => {
            (PLAIN_EXPIRING, expiry, Some(value))
        }
        (BodyRef::String(value), None) => (STRING, None, Some(value)),
        (BodyRef::String(value), expiry) => (STRING_EXPIRING, expiry, Some(value)),
        (BodyRef::Collection(kind, _), expiry) => {
            (kind.number() << TYPE_SHIFT | u8::from(expiry.is_some()), expiry, None)
        }
    };
    out.put_u8(kind);
    out.put_slice(&record.version.to_bytes());
    if let Some(at) = expires_at {
        out.put_u64_le(at.0);
    }
    put_bytes(out, record.key);
    if let Some(value) = value {
        put_bytes(out, value);
    }
    if let BodyRef::Collection(_, blocks) = record.body {
        let start = out.len();
        out.put_u32_le(0);
        blocks.iter().for_each(|block| put_block(out, block));
        let length = u32::try_from(out.len().saturating_sub(start).saturating_sub(4));
        let length = length.expect("keys and values are bounded below 4 GiB").to_le_bytes();
        out.iter_mut().skip(start).zip(length).for_each(|(target, byte)| *target = byte);
    }
}

/// Appends length-prefixed bytes. Values are limited to far less than `u32::MAX` bytes.
pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    let length = u32::try_from(bytes.len()).expect("keys and values are bounded below 4 GiB");
    out.put_u32_le(length);
    out.put_slice(bytes);
}

/// Reads fields off the front of a slice.
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    /// Creates a reader at the start of `bytes`.
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// Returns whether all bytes were read.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], DecodeError> {
        let (taken, rest) = self.0.split_at_checked(length).ok_or(DecodeError::Truncated)?;
        self.0 = rest;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let (taken, rest) = self.0.split_first_chunk::<N>().ok_or(DecodeError::Truncated)?;
        self.0 = rest;
        Ok(*taken)
    }

    /// Reads a byte.
    pub fn u8(&mut self) -> Result<u8, DecodeError> {
        self.array::<1>().map(|[byte]| byte)
    }

    /// Reads a little-endian `u16`.
    pub fn u16(&mut self) -> Result<u16, DecodeError> {
        self.array().map(u16::from_le_bytes)
    }

    /// Reads a little-endian `u32`.
    pub(crate) fn u32(&mut self) -> Result<u32, DecodeError> {
        self.array().map(u32::from_le_bytes)
    }

    /// Reads a little-endian `u64`.
    pub fn u64(&mut self) -> Result<u64, DecodeError> {
        self.array().map(u64::from_le_bytes)
    }

    /// Reads a version.
    pub fn version(&mut self) -> Result<Version, DecodeError> {
        self.array().map(Version::from_bytes)
    }

    /// Reads length-prefixed bytes.
    pub(crate) fn bytes(&mut self) -> Result<&'a [u8], DecodeError> {
        let length = self.u32()?;
        self.take(usize::try_from(length).map_err(|_| DecodeError::Range)?)
    }

    /// Reads a postcard value, in which small numbers take few bytes.
    pub(crate) fn compact<T: serde::Deserialize<'a>>(&mut self) -> Result<T, DecodeError> {
        let (value, rest) = postcard::take_from_bytes(self.0).map_err(|_| DecodeError::Range)?;
        self.0 = rest;
        Ok(value)
    }

    /// Reads a record. Skips it and returns `None` if its type was added by a later release.
    pub fn record_or_skip(&mut self) -> Result<Option<RecordRef<'a>>, DecodeError> {
        let start = *self;
        let kind = match self.record() {
            Err(DecodeError::Kind(kind)) => kind,
            known => return known.map(Some),
        };
        let expires = kind & !(u8::MAX << TYPE_SHIFT);
        if kind >> TYPE_SHIFT == 0 || expires > 1 {
            return Err(DecodeError::Kind(kind));
        }
        *self = start;
        self.u8()?;
        self.version()?;
        if expires == 1 {
            self.u64()?;
        }
        let _key = self.bytes()?;
        let _value = self.bytes()?;
        Ok(None)
    }

    /// Reads a record.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "a call copies the record")]
    pub fn record(&mut self) -> Result<RecordRef<'a>, DecodeError> {
        let kind = self.u8()?;
        let version = self.version()?;
        let other = Kind::numbered(kind >> TYPE_SHIFT);
        let expires = kind & !(u8::MAX << TYPE_SHIFT);
        let expires_at = match (kind, other) {
            (STRING_EXPIRING | PLAIN_EXPIRING, _) => Some(WallMillis(self.u64()?)),
            (STRING | PLAIN | TOMBSTONE, _) => None,
            (_, Some(_)) if expires == 0 => None,
            (_, Some(_)) if expires == 1 => Some(WallMillis(self.u64()?)),
            (unknown, _) => return Err(DecodeError::Kind(unknown)),
        };
        let key = self.bytes()?;
        let is_intent_table =
            || matches!(kind, STRING | TOMBSTONE) && intent_table_slot(key).is_some();
        if key.first().is_none_or(|db| *db >= chickadee_base::types::Db::MAX_COUNT)
            && !is_intent_table()
        {
            return Err(DecodeError::Range);
        }
        let body = match (kind, other) {
            (TOMBSTONE, _) => BodyRef::Tombstone,
            (_, Some(other)) => {
                let blocks = BlocksRef::encoded(self.bytes()?).ok_or(DecodeError::Range)?;
                BodyRef::Collection(other, blocks)
            }
            (_, None) => BodyRef::String(self.bytes()?),
        };
        let is_plain = matches!(kind, PLAIN | PLAIN_EXPIRING);
        Ok(RecordRef { key, version, expires_at, body, is_plain })
    }
}

#[cfg(test)]
#[expect(clippy::indexing_slicing, reason = "tests may panic")]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_record_round_trips(
            key in proptest::collection::vec(any::<u8>(), 0..50),
            value in proptest::option::of(proptest::collection::vec(any::<u8>(), 0..200)),
            expires in proptest::option::of(any::<u64>()),
            (term, clock, origin) in (any::<u16>(), 0u64..1 << 48, any::<u32>()),
            is_plain: bool,
        ) {
            let mut stored = vec![3];
            stored.extend_from_slice(&key);
            let body = value.as_deref().map_or(BodyRef::Tombstone, BodyRef::String);
            let expires_at = value.as_ref().and(expires).map(WallMillis);
            let version = Version { term, clock, origin };
            let is_plain = is_plain && value.is_some();
            let record = RecordRef { key: &stored, version, expires_at, body, is_plain };
            let mut bytes = Vec::new();
            put_record(&mut bytes, record);
            let mut reader = Reader::new(&bytes);
            prop_assert_eq!(reader.record().unwrap(), record);
            prop_assert!(reader.is_empty());
            for cut in 0..bytes.len() {
                prop_assert!(Reader::new(&bytes[..cut]).record().is_err());
            }
        }

        #[test]
        fn any_bytes_are_read_without_a_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            let mut reader = Reader::new(&bytes);
            while reader.record().is_ok() {}
        }
    }

    #[test]
    fn a_record_of_a_later_type_is_skipped() {
        let body = BodyRef::String(b"value");
        let known = RecordRef {
            key: b"\0key",
            version: Version::MAX,
            expires_at: None,
            body,
            is_plain: false,
        };
        for (kind, expires_at) in [(0x60, None), (0xf1, Some(WallMillis(9)))] {
            let mut bytes = Vec::new();
            put_record(&mut bytes, RecordRef { expires_at, ..known });
            put_record(&mut bytes, known);
            bytes[0] = kind;
            let mut reader = Reader::new(&bytes);
            assert_eq!(reader.record_or_skip(), Ok(None));
            assert_eq!(reader.record_or_skip(), Ok(Some(known)));
            for layout_unknown in [0, 6, 0x12, 0x62] {
                bytes[0] = layout_unknown;
                let read = Reader::new(&bytes).record_or_skip();
                assert_eq!(read, Err(DecodeError::Kind(layout_unknown)));
            }
        }
    }

    #[test]
    fn the_bytes_of_version_one_stay_as_they_are() {
        let mut bytes = Vec::new();
        put_record(
            &mut bytes,
            RecordRef {
                key: b"\x01k",
                version: Version { term: 2, clock: 0x0605_0403_0201, origin: 7 },
                expires_at: Some(WallMillis(9)),
                body: BodyRef::String(b"v"),
                is_plain: false,
            },
        );
        assert_eq!(
            bytes,
            b"\x02\x02\x00\x01\x02\x03\x04\x05\x06\x07\x00\x00\x00\x09\0\0\0\0\0\0\0\x02\0\0\0\x01k\x01\0\0\0v"
        );
    }
}
