//! Records: entries in the form in which they are sent between nodes and written to snapshots.

use bytes::Bytes;

use super::{BlocksMut, BlocksRef, Key, Kind, OwnBlocks, Version, WallMillis};

/// The borrowed value or tombstone of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyRef<'a> {
    /// The key has this string value.
    String(&'a [u8]),
    /// The key has a value of this type.
    Collection(Kind, BlocksRef<'a>),
    /// The key was deleted.
    Tombstone,
}

impl<'a> BodyRef<'a> {
    /// Returns whether the key was deleted.
    pub const fn is_tombstone(self) -> bool {
        match self {
            Self::Tombstone => true,
            Self::String(_) | Self::Collection(..) => false,
        }
    }

    /// Returns the bytes of the value if they are contiguous. A tombstone has an empty slice.
    #[inline]
    pub fn whole(self) -> Option<&'a [u8]> {
        match self {
            Self::String(value) => Some(value),
            Self::Collection(_, blocks) => (blocks.count() == 1).then(|| blocks.block(0)),
            Self::Tombstone => Some(&[]),
        }
    }

    /// Returns the size of the value in bytes.
    pub fn len(self) -> usize {
        match self {
            Self::String(value) => value.len(),
            Self::Collection(_, blocks) => blocks.bytes(),
            Self::Tombstone => 0,
        }
    }

    /// Returns whether the value has no bytes.
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Returns the collection type; `None` for a string or a tombstone.
    pub const fn kind(self) -> Option<Kind> {
        match self {
            Self::Collection(kind, _) => Some(kind),
            Self::String(_) | Self::Tombstone => None,
        }
    }
}

/// The value or tombstone of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// The key has this string value.
    String(Bytes),
    /// The key has a value of this type.
    Collection(Kind, OwnBlocks),
    /// The key was deleted.
    Tombstone,
}

impl Body {
    /// Borrows the body.
    pub fn as_ref(&self) -> BodyRef<'_> {
        match self {
            Self::String(value) => BodyRef::String(value),
            Self::Collection(kind, blocks) => BodyRef::Collection(*kind, blocks.view()),
            Self::Tombstone => BodyRef::Tombstone,
        }
    }
}

/// A record, borrowed: the stored key (database byte first), its version, expiry and body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordRef<'a> {
    /// The stored key: database byte and name.
    pub key: &'a [u8],
    /// The version, which orders the writes of this key.
    pub version: Version,
    /// The expiry; `None` if the key does not expire.
    pub expires_at: Option<WallMillis>,
    /// The value or tombstone.
    pub body: BodyRef<'a>,
    /// Whether the value is a *plain string*: one that a command such as `SET` has stored
    /// unconditionally, outside any script or transaction. Only such a value, which is probably a
    /// cached copy, may be evicted before older ones.
    pub is_plain: bool,
}

impl RecordRef<'_> {
    /// Returns an owned copy; `None` if the stored key has no valid database byte.
    pub fn to_record(self) -> Option<Record> {
        Some(Record {
            key: Key::copy_of(self.key)?,
            version: self.version,
            expires_at: self.expires_at,
            body: match self.body {
                BodyRef::String(value) => Body::String(Bytes::copy_from_slice(value)),
                BodyRef::Collection(kind, blocks) => Body::Collection(kind, blocks.into()),
                BodyRef::Tombstone => Body::Tombstone,
            },
            is_plain: self.is_plain,
        })
    }
}

/// A borrowed chunk of a large collection: consecutive blocks of one version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartRef<'a> {
    /// The record, with only the blocks of this chunk.
    pub record: RecordRef<'a>,
    /// The number of the chunk's first block.
    pub first: u32,
    /// Whether this is the last chunk of the collection.
    pub is_last: bool,
}

impl<'a> PartRef<'a> {
    /// Creates a chunk without blocks, which only names the key and version of `record`. Its
    /// `first` is `u32::MAX`, so it cannot start or continue a transfer. Only a node that already
    /// has this version accepts it.
    pub const fn naming(record: RecordRef<'a>) -> Self {
        Self {
            record: RecordRef { body: BodyRef::Tombstone, is_plain: false, ..record },
            first: u32::MAX,
            is_last: true,
        }
    }
}

/// A borrowed partial update that turns one version of a value into the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangeRef<'a> {
    /// The stored key: database byte and name.
    pub key: &'a [u8],
    /// The version to which the change applies.
    pub base: Version,
    /// The resulting version.
    pub version: Version,
    /// The expiry; `None` if the key does not expire.
    pub expires_at: Option<WallMillis>,
    /// The offset at which `part` is written in a string. A string that ends before this offset is
    /// padded with zeros.
    pub at: usize,
    /// The new data; empty if only the expiry changes. For a string these are the bytes to write,
    /// and for a collection they are [`super::Splices`].
    pub part: &'a [u8],
}

/// The move of one version of a value, with its expiry, to another key of the same slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RenameRef<'a> {
    /// The stored key that the value has.
    pub from: &'a [u8],
    /// The version of the value under that key.
    pub base: Version,
    /// The new stored key.
    pub key: &'a [u8],
    /// The resulting version.
    pub version: Version,
}

/// A record: key, version, expiry and value or tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The key with its database.
    pub key: Key,
    /// The version, which orders the writes of this key.
    pub version: Version,
    /// The expiry; `None` if the key does not expire.
    pub expires_at: Option<WallMillis>,
    /// The value or tombstone.
    pub body: Body,
    /// See [`RecordRef::is_plain`].
    pub is_plain: bool,
}

impl Record {
    /// Borrows the record.
    pub fn as_ref(&self) -> RecordRef<'_> {
        RecordRef {
            key: self.key.stored(),
            version: self.version,
            expires_at: self.expires_at,
            body: self.body.as_ref(),
            is_plain: self.is_plain,
        }
    }
}
