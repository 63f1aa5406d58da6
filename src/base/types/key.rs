//! Stored keys, which include the database number.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::Slot;

/// The first byte of an intent table's stored key. Other keys have their database number there.
pub(crate) const INTENT_TABLE_PREFIX: u8 = u8::MAX;

/// Returns the stored key of a slot's intent table, the entry that holds its intents and commit
/// records.
pub const fn intent_table_key(slot: Slot) -> [u8; 3] {
    let [low, high] = slot.get().to_le_bytes();
    [INTENT_TABLE_PREFIX, low, high]
}

/// Returns the slot if `stored_key` is that of an intent table.
pub const fn intent_table_slot(stored_key: &[u8]) -> Option<Slot> {
    match stored_key {
        [INTENT_TABLE_PREFIX, low, high] => Slot::new(u16::from_le_bytes([*low, *high])),
        _ => None,
    }
}

/// The prefix of the keys that coordinate the loaders of embedded nodes.
pub const LOADER_PREFIX: &[u8] = b"chickadee:loading:";

/// Returns whether a key coordinates loaders. Hits, misses and events leave such keys out.
#[inline]
pub fn is_loader_key(name: &[u8]) -> bool {
    name.starts_with(LOADER_PREFIX)
}

/// A database number, 0 to 253.
///
/// Every cluster has the databases 0 to 15. Higher ones need the setting `client.databases`, and
/// come from [`Db::from_number`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct Db(u8);

impl<'de> Deserialize<'de> for Db {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::from_number(u8::deserialize(deserializer)?)
            .ok_or_else(|| de::Error::custom("a database has a number from 0 to 253"))
    }
}

impl TryFrom<u8> for Db {
    type Error = &'static str;

    fn try_from(number: u8) -> Result<Self, &'static str> {
        Self::new(number).ok_or("a database has a number from 0 to 15")
    }
}

impl Db {
    /// The default number of databases.
    pub const COUNT: u8 = 16;

    /// The highest value of `client.databases`.
    // A snapshot counts a slot's floors in one byte: one for each database, and one for all.
    pub const MAX_COUNT: u8 = 254;

    /// Returns the database with this number; `None` at 254 and above.
    pub const fn from_number(number: u8) -> Option<Self> {
        if number < Self::MAX_COUNT { Some(Self(number)) } else { None }
    }

    /// Returns the databases with numbers below `count`, in order.
    #[doc(hidden)]
    pub fn below(count: u8) -> impl Iterator<Item = Self> {
        (0..count.min(Self::MAX_COUNT)).map(Self)
    }

    /// Returns one of the default databases; `None` at 16 and above.
    pub const fn new(number: u8) -> Option<Self> {
        if number < Self::COUNT { Some(Self(number)) } else { None }
    }

    /// Returns the database number.
    pub const fn get(self) -> u8 {
        self.0
    }

    /// Returns the 16 default databases in order.
    pub fn all() -> impl Iterator<Item = Self> {
        (0..Self::COUNT).map(Self)
    }
}

/// The longest stored key that needs no allocation. A `Key` then takes 32 bytes.
const INLINE_MAX: usize = 30;
const NO_DATABASE: &str = "a stored key begins with its database";

/// An owned key: the database byte, then the key name.
#[derive(Clone, PartialEq, Eq)]
pub struct Key(KeyBytes);

/// Only [`Key::new`] creates this, so equal keys have the same variant and padding.
#[derive(Clone, PartialEq, Eq)]
enum KeyBytes {
    Inline { name_len: u8, stored: [u8; INLINE_MAX] },
    Shared(Arc<[u8]>),
}

impl TryFrom<Bytes> for Key {
    type Error = &'static str;

    fn try_from(stored: Bytes) -> Result<Self, &'static str> {
        Self::from_stored(stored).ok_or(NO_DATABASE)
    }
}

impl Borrow<[u8]> for Key {
    #[inline]
    fn borrow(&self) -> &[u8] {
        self.stored()
    }
}

impl Key {
    /// Creates the key `name` in database `db`.
    #[inline]
    pub fn new(db: Db, name: &[u8]) -> Self {
        let mut stored = [db.get(); INLINE_MAX];
        match (stored.get_mut(1..=name.len()), u8::try_from(name.len())) {
            (Some(place), Ok(name_len)) => {
                place.copy_from_slice(name);
                Self(KeyBytes::Inline { name_len, stored })
            }
            _ => Self(KeyBytes::Shared([db.get()].iter().chain(name).copied().collect())),
        }
    }

    /// Reads a key from its stored bytes; `None` if they are empty or name no database.
    #[expect(clippy::needless_pass_by_value, reason = "the signature is released")]
    pub(crate) fn from_stored(bytes: Bytes) -> Option<Self> {
        Self::copy_of(&bytes)
    }

    /// Like [`Self::from_stored`], for borrowed bytes.
    pub(super) fn copy_of(stored: &[u8]) -> Option<Self> {
        let (db, name) = stored.split_first()?;
        Some(Self::new(Db::from_number(*db)?, name))
    }

    /// Returns the key's database.
    #[inline]
    pub fn db(&self) -> Db {
        self.stored().first().copied().and_then(Db::from_number).unwrap_or_default()
    }

    /// Returns the key name as the client sent it.
    #[inline]
    pub fn name(&self) -> &[u8] {
        self.stored().get(1..).unwrap_or_default()
    }

    /// Returns the stored bytes: database byte and name.
    #[inline]
    pub fn stored(&self) -> &[u8] {
        match &self.0 {
            KeyBytes::Inline { name_len, stored } => &stored[..=usize::from(*name_len)],
            KeyBytes::Shared(stored) => stored,
        }
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Key {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        self.stored().cmp(other.stored())
    }
}

impl Hash for Key {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.stored().hash(state);
    }
}

impl Serialize for Key {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.stored())
    }
}

impl<'de> Deserialize<'de> for Key {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct StoredBytes;
        impl de::Visitor<'_> for StoredBytes {
            type Value = Key;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a stored key")
            }

            fn visit_bytes<E: de::Error>(self, stored: &[u8]) -> Result<Key, E> {
                Key::copy_of(stored).ok_or_else(|| E::custom(NO_DATABASE))
            }
        }
        if deserializer.is_human_readable() {
            return Bytes::deserialize(deserializer)?.try_into().map_err(de::Error::custom);
        }
        deserializer.deserialize_byte_buf(StoredBytes)
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({}, {} bytes)", self.db().get(), self.name().len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_of_any_length_is_ordered_and_encoded_as_its_bytes() {
        let mut shorter = Key::new(Db(2), b"z");
        for length in 0..300 {
            let name = vec![0; length];
            let key = Key::new(Db(3), &name);
            assert_eq!((key.db(), key.name()), (Db(3), &*name));
            let encoded = postcard::to_extend(key.stored(), Vec::new()).unwrap();
            assert_eq!(postcard::to_extend(&key, Vec::new()).unwrap(), encoded);
            assert_eq!(postcard::from_bytes::<Key>(&encoded).unwrap(), key);
            assert!(shorter < key);
            shorter = key;
        }
        postcard::from_bytes::<Key>(&[0]).unwrap_err();
        postcard::from_bytes::<Key>(&[1, Db::MAX_COUNT]).unwrap_err();
    }
}
