//! The parts of a value, independent of its encoding.

use std::fmt::{self, Write};

use chickadee_base::types::WallMillis;

/// The type of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueKind {
    /// A string, which includes bitmaps and `HyperLogLog`s.
    String,
    /// A list.
    List,
    /// A set.
    Set,
    /// A sorted set.
    Sorted,
    /// A hash.
    Hash,
    /// A stream.
    Stream,
    /// A sparse array of Redis 8. It yields no items.
    Array,
    /// A type that a module defines. It yields no items.
    Module(ModuleName),
}

impl fmt::Display for ValueKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::String => "string",
            Self::List => "list",
            Self::Set => "set",
            Self::Sorted => "sorted set",
            Self::Hash => "hash",
            Self::Stream => "stream",
            Self::Array => "array",
            Self::Module(name) => return write!(f, "module type {name}"),
        })
    }
}

/// The name of a module's type: nine characters of 6 bits each, stored in the bits above a 10-bit
/// version number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ModuleName(pub(super) u64);

impl fmt::Display for ModuleName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (0..9).try_for_each(|place| {
            let [digit, ..] = (self.0 >> (58 - 6 * place) & 0x3F).to_le_bytes();
            f.write_char(char::from(match digit {
                0..26 => b'A' + digit,
                26..52 => b'a' + (digit - 26),
                52..62 => b'0' + (digit - 52),
                62 => b'-',
                _ => b'_',
            }))
        })
    }
}

/// The id of a stream entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId {
    /// The time in milliseconds since 1970.
    pub millis: u64,
    /// The sequence number within the millisecond.
    pub number: u64,
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.millis, self.number)
    }
}

/// One part of a value. A string that is stored as an integer arrives as its decimal text.
///
/// A stream yields its entries in ascending order, then its state, then its groups. A group is
/// followed by its consumers, and a consumer by its pending entries.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Item<'a> {
    /// A whole string value.
    String(&'a [u8]),
    /// The next element of a list.
    Element(&'a [u8]),
    /// A member of a set.
    Member(&'a [u8]),
    /// A member of a sorted set.
    Scored {
        /// The member.
        member: &'a [u8],
        /// Its score, which is never NaN.
        score: f64,
    },
    /// A field of a hash.
    Field {
        /// The name.
        name: &'a [u8],
        /// The value.
        value: &'a [u8],
        /// The field's own expiry, which may have passed.
        expires_at: Option<WallMillis>,
    },
    /// An entry of a stream.
    Entry {
        /// The id.
        id: StreamId,
        /// Alternating names and values; at least one pair.
        fields: &'a [&'a [u8]],
    },
    /// The counters of a stream.
    StreamState {
        /// The last id that was assigned.
        last: StreamId,
        /// The number of entries ever added.
        added: u64,
        /// The highest id that was deleted individually.
        removed: StreamId,
    },
    /// A consumer group.
    Group {
        /// The name.
        name: &'a [u8],
        /// The last entry that was delivered.
        last: StreamId,
        /// The number of entries up to `last`, if known.
        read: Option<u64>,
    },
    /// A consumer of the most recently yielded `Group`. The consumer with an empty name holds the
    /// entries that `XNACK` has released.
    Consumer {
        /// The name.
        name: &'a [u8],
        /// The time of its last command.
        seen_at: WallMillis,
    },
    /// An entry that the most recently yielded `Consumer` has not acknowledged. The entry may have
    /// been deleted from the stream.
    Pending {
        /// The id of the entry.
        id: StreamId,
        /// The time of the last delivery.
        delivered_at: WallMillis,
        /// The number of deliveries.
        deliveries: u64,
    },
    /// The number of producers for which a stream has deduplication state of idempotent `XADD`. The
    /// reader skips that state. This item is yielded only if the number is not 0.
    Producers(u64),
}

/// The receiver of the items of a value. An error stops the reader.
pub(super) type Visitor<'v> = dyn FnMut(Item<'_>) -> Result<(), super::Fault> + 'v;
