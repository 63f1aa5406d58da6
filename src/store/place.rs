//! The location of a key in the store.

use chickadee_base::types::{Db, Slot, intent_table_key};

use super::digest::{INTENT_TABLE_HASH, Seeds};

/// A stored key with its slot and hash. It can be computed once and reused for all of a command's
/// lookups of that key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyPlace {
    slot: Slot,
    hash: u64,
    stored: StoredKey,
}

/// The maximum length of a stored key that needs no allocation.
const SHORT_MAX: usize = 62;

/// The database number followed by the name.
#[derive(Clone, Debug, PartialEq, Eq)]
enum StoredKey {
    Short { length: u8, bytes: [u8; SHORT_MAX] },
    Long(Box<[u8]>),
}

impl KeyPlace {
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "a call copies the result")]
    pub(super) fn new(seeds: Seeds, slot: Slot, db: Db, name: &[u8]) -> Self {
        let (hash, stored) = match u8::try_from(name.len() + 1) {
            Ok(length) if name.len() < SHORT_MAX => {
                let mut bytes = [db.get(); SHORT_MAX];
                bytes[1..=name.len()].copy_from_slice(name);
                (seeds.key_hash(&bytes[..=name.len()]), StoredKey::Short { length, bytes })
            }
            _ => {
                let bytes = [&[db.get()], name].concat();
                (seeds.key_hash(&bytes), StoredKey::Long(bytes.into()))
            }
        };
        Self { slot, hash, stored }
    }

    /// Returns the location of a slot's intent table.
    pub fn of_intent_table(slot: Slot) -> Self {
        let mut bytes = [0; SHORT_MAX];
        bytes[..3].copy_from_slice(&intent_table_key(slot));
        Self { slot, hash: INTENT_TABLE_HASH, stored: StoredKey::Short { length: 3, bytes } }
    }

    /// Returns the key's slot.
    pub const fn slot(&self) -> Slot {
        self.slot
    }

    /// Returns the hash by which the key is looked up. A walk over a slot visits its keys in the
    /// order of this hash.
    pub const fn hash(&self) -> u64 {
        self.hash
    }

    /// Returns the slot and the hash, which suffice to prefetch the key's entry.
    pub const fn spot(&self) -> (Slot, u64) {
        (self.slot, self.hash)
    }

    /// Returns the stored key: the database byte and the name.
    #[inline]
    pub fn stored(&self) -> &[u8] {
        match &self.stored {
            StoredKey::Short { length, bytes } => &bytes[..usize::from(*length)],
            StoredKey::Long(bytes) => bytes,
        }
    }

    /// Returns whether this is the location of `name` in `db`.
    #[inline]
    pub fn is_of(&self, db: Db, name: &[u8]) -> bool {
        self.stored().split_first() == Some((&db.get(), name))
    }
}
