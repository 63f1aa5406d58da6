//! Stored keys, which include the database number.

use std::borrow::Borrow;
use std::fmt;

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::Slot;

/// The first byte of a ledger's stored key. Other keys have their database number there.
pub const LEDGER_PREFIX: u8 = u8::MAX;

/// Returns the stored key of a slot's ledger, the entry that holds its intents and commit records.
pub const fn ledger_key(slot: Slot) -> [u8; 3] {
    let [low, high] = slot.get().to_le_bytes();
    [LEDGER_PREFIX, low, high]
}

/// Returns the slot if `stored_key` is that of a ledger.
pub const fn ledger_slot(stored_key: &[u8]) -> Option<Slot> {
    match stored_key {
        [LEDGER_PREFIX, low, high] => Slot::new(u16::from_le_bytes([*low, *high])),
        _ => None,
    }
}

/// A database number, 0 to 15.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(try_from = "u8")]
pub struct Db(u8);

impl TryFrom<u8> for Db {
    type Error = &'static str;

    fn try_from(number: u8) -> Result<Self, &'static str> {
        Self::new(number).ok_or("a database has a number from 0 to 15")
    }
}

impl Db {
    /// The number of databases.
    pub const COUNT: u8 = 16;

    /// Returns the database with this number; `None` at 16 and above.
    pub const fn new(number: u8) -> Option<Self> {
        if number < Self::COUNT { Some(Self(number)) } else { None }
    }

    /// Returns the database number.
    pub const fn get(self) -> u8 {
        self.0
    }

    /// Returns all databases in order.
    pub fn all() -> impl Iterator<Item = Self> {
        (0..Self::COUNT).map(Self)
    }
}

/// An owned key: the database byte, then the key name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "Bytes")]
pub struct Key(Bytes);

impl TryFrom<Bytes> for Key {
    type Error = &'static str;

    fn try_from(stored: Bytes) -> Result<Self, &'static str> {
        Self::from_stored(stored).ok_or("a stored key begins with its database")
    }
}

impl Borrow<[u8]> for Key {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

impl Key {
    /// Creates the key `name` in database `db`.
    pub fn new(db: Db, name: &[u8]) -> Self {
        let mut bytes = BytesMut::with_capacity(name.len() + 1);
        bytes.put_u8(db.get());
        bytes.put_slice(name);
        Self(bytes.freeze())
    }

    /// Reads a key from its stored bytes; `None` if they are empty or name no database.
    pub fn from_stored(bytes: Bytes) -> Option<Self> {
        Db::new(*bytes.first()?)?;
        Some(Self(bytes))
    }

    /// Returns the key's database.
    pub fn db(&self) -> Db {
        self.0.first().copied().and_then(Db::new).unwrap_or_default()
    }

    /// Returns the key name as the client sent it.
    pub fn name(&self) -> &[u8] {
        self.0.get(1..).unwrap_or_default()
    }

    /// Returns the stored bytes: database byte and name.
    pub fn stored(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({}, {} bytes)", self.db().get(), self.name().len())
    }
}
