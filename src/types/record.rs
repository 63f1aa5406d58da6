//! Records: entries as they travel between nodes and into snapshots.

use bytes::Bytes;

use super::{BlocksMut, BlocksRef, Key, Kind, OwnBlocks, Version, WallMillis};

/// What a record says of its key, borrowed.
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
    /// Whether the key was deleted.
    pub const fn is_tombstone(self) -> bool {
        match self {
            Self::Tombstone => true,
            Self::String(_) | Self::Collection(..) => false,
        }
    }

    /// The bytes of the value if they are in one piece; none of a tombstone.
    #[inline]
    pub fn whole(self) -> Option<&'a [u8]> {
        match self {
            Self::String(value) => Some(value),
            Self::Collection(_, blocks) => (blocks.count() == 1).then(|| blocks.block(0)),
            Self::Tombstone => Some(&[]),
        }
    }

    /// How many bytes the value has.
    pub fn len(self) -> usize {
        match self {
            Self::String(value) => value.len(),
            Self::Collection(_, blocks) => blocks.bytes(),
            Self::Tombstone => 0,
        }
    }

    /// Whether it has none.
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// The type of the value; `None` for a string and a tombstone.
    pub const fn kind(self) -> Option<Kind> {
        match self {
            Self::Collection(kind, _) => Some(kind),
            Self::String(_) | Self::Tombstone => None,
        }
    }
}

/// What a record says of its key.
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
    /// The same, borrowed.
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
    /// Order among the writes of this key.
    pub version: Version,
    /// When the value stops being served; `None` for never.
    pub expires_at: Option<WallMillis>,
    /// The value, or that there is none any more.
    pub body: BodyRef<'a>,
}

impl RecordRef<'_> {
    /// An owned copy; `None` if the stored key names no database.
    pub fn to_record(self) -> Option<Record> {
        Some(Record {
            key: Key::from_stored(Bytes::copy_from_slice(self.key))?,
            version: self.version,
            expires_at: self.expires_at,
            body: match self.body {
                BodyRef::String(value) => Body::String(Bytes::copy_from_slice(value)),
                BodyRef::Collection(kind, blocks) => Body::Collection(kind, blocks.into()),
                BodyRef::Tombstone => Body::Tombstone,
            },
        })
    }
}

/// A part of a large collection, borrowed: some blocks of one version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartRef<'a> {
    /// The record, with the blocks of this part only.
    pub record: RecordRef<'a>,
    /// The number of the first of them.
    pub first: u32,
    /// Whether the collection ends with them.
    pub is_last: bool,
}

impl<'a> PartRef<'a> {
    /// A part that fits behind no other one. Only a node that has this version accepts it.
    pub const fn naming(record: RecordRef<'a>) -> Self {
        Self {
            record: RecordRef { body: BodyRef::Tombstone, ..record },
            first: u32::MAX,
            is_last: true,
        }
    }
}

/// A change of a value, borrowed: it leads from one version to another, and most bytes stay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangeRef<'a> {
    /// The stored key: database byte and name.
    pub key: &'a [u8],
    /// The version that is changed.
    pub base: Version,
    /// The version that it becomes.
    pub version: Version,
    /// When the value stops being served; `None` for never.
    pub expires_at: Option<WallMillis>,
    /// Where `part` is written in a string. Zeros lie between the end of the value and it.
    pub at: usize,
    /// What is new of the value; nothing if only the expiry is. Of a string these are the bytes
    /// that are written, of every other type [`super::Splices`].
    pub part: &'a [u8],
}

/// A record: key, version, expiry and value or tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The key with its database.
    pub key: Key,
    /// Order among the writes of this key.
    pub version: Version,
    /// When the value stops being served; `None` for never.
    pub expires_at: Option<WallMillis>,
    /// The value, or that there is none any more.
    pub body: Body,
}

impl Record {
    /// The same, borrowed.
    pub fn as_ref(&self) -> RecordRef<'_> {
        RecordRef {
            key: self.key.stored(),
            version: self.version,
            expires_at: self.expires_at,
            body: self.body.as_ref(),
        }
    }
}
