//! Digests and key hashes.
//!
//! A slot's *digest* is the XOR of one hash per value, over its key, version, expiry, kind and
//! length. It does not depend on the order of the writes, and a write updates it by XOR with the
//! hashes of the old and the new value. Tombstones are excluded, so that a replica that has removed
//! them has the same digest as one that has not. Expired values are included until they are
//! removed. The seeds of key hashes and of digests are the same on all nodes of a cluster.

use chickadee_base::types::{BodyRef, Db, Kind, RecordRef, Version, WallMillis};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::entry::EntryRef;

/// The kind of a string value in digests.
const KIND_STRING: u8 = 0;

/// The key hash of every intent table. A slot has at most one, so they cannot collide.
pub const INTENT_TABLE_HASH: u64 = 0;

/// The database whose range of key hashes contains those of all higher databases.
pub(super) const ENCLOSING_DB: u8 = 15;

/// The seeds of a store.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seeds {
    /// The seed of key hashes.
    pub(super) hash: u64,
    /// The seed of digests.
    pub(super) digest: u64,
}

impl Seeds {
    /// Returns the hash by which a key is looked up, ordered and named in cursors. It lies in the
    /// range of its database: see [`hashes_of`].
    pub(super) fn key_hash(self, stored_key: &[u8]) -> u64 {
        let hash = xxh3_64_with_seed(stored_key, self.hash);
        match stored_key.first().copied().unwrap_or_default() {
            db @ 0..=ENCLOSING_DB => u64::from(db) << 60 | hash >> 4,
            prefix => rare_key_hash(prefix, hash),
        }
    }

    /// Returns a record's contribution to the *sums* of its slot: the counts and the digest.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "a call copies the result")]
    pub(super) fn share(self, key_hash: u64, record: &RecordRef<'_>) -> EntryShare {
        let value = match record.body {
            BodyRef::String(value) => Some((None, value.len())),
            BodyRef::Collection(kind, blocks) => Some((Some(kind), blocks.bytes())),
            BodyRef::Tombstone => None,
        };
        self.share_with(key_hash, record.version, record.expires_at, value)
    }

    /// Like [`Seeds::share`], for a stored entry.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "a call copies the result")]
    pub(super) fn share_of(self, key_hash: u64, entry: EntryRef<'_>) -> EntryShare {
        let value = (!entry.is_tombstone()).then(|| (entry.kind(), entry.value_len()));
        self.share_with(key_hash, entry.version(), entry.expires_at(), value)
    }

    /// Computes the contribution from a value's type and length; `value` is `None` for a tombstone.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "a call copies the result")]
    pub(super) fn share_with(
        self,
        key_hash: u64,
        version: Version,
        expires_at: Option<WallMillis>,
        value: Option<(Option<Kind>, usize)>,
    ) -> EntryShare {
        let intent_table = key_hash == INTENT_TABLE_HASH;
        let Some((kind, length)) = value else {
            return EntryShare {
                version,
                digest: 0,
                tombstone: true,
                expiring: false,
                intent_table,
            };
        };
        let mut bytes = [0; 37];
        bytes[..8].copy_from_slice(&key_hash.to_le_bytes());
        bytes[8..20].copy_from_slice(&version.to_bytes());
        // A value without an expiry is hashed with the largest timestamp, which no client can set.
        let expiry = expires_at.map_or(u64::MAX, |expiry| expiry.0);
        bytes[20..28].copy_from_slice(&expiry.to_le_bytes());
        bytes[28] = kind.map_or(KIND_STRING, Kind::number);
        bytes[29..].copy_from_slice(&(length as u64).to_le_bytes());
        let digest = xxh3_64_with_seed(&bytes, self.digest);
        EntryShare {
            version,
            digest,
            tombstone: false,
            expiring: expires_at.is_some(),
            intent_table,
        }
    }
}

/// One entry's contribution to the sums of its slot.
#[derive(Clone, Copy, Debug)]
pub(super) struct EntryShare {
    pub(super) version: Version,
    /// 0 for a tombstone.
    pub(super) digest: u64,
    pub(super) tombstone: bool,
    pub(super) expiring: bool,
    /// Whether it is the slot's intent table, which does not count as a key, or its tombstone.
    pub(super) intent_table: bool,
}

/// Returns the database of a stored key; 0 for an intent table.
pub(super) fn db_of(stored_key: &[u8]) -> Db {
    stored_key.first().copied().and_then(Db::from_number).unwrap_or_default()
}

/// Returns the key hash of an intent table, or of a key in a nested database.
#[cold]
const fn rare_key_hash(prefix: u8, hash: u64) -> u64 {
    match Db::from_number(prefix) {
        Some(db) => hashes_of(db).0 | hash >> 12,
        None => INTENT_TABLE_HASH,
    }
}

/// Returns the inclusive range of a database's key hashes. The databases 0 to 15 divide all hashes
/// among them, so the higher ones are *nested* in the range of database 15.
///
/// ```text
/// 0 to 15      database: 4 bits │ key: 60 bits
/// 16 to 253    1111 │ database: 8 bits │ key: 52 bits
/// ```
pub(super) const fn hashes_of(db: Db) -> (u64, u64) {
    let number = db.get() as u64;
    if db.get() <= ENCLOSING_DB {
        (number << 60, number << 60 | u64::MAX >> 4)
    } else {
        let first = (ENCLOSING_DB as u64) << 60 | number << 52;
        (first, first | u64::MAX >> 12)
    }
}

/// Returns whether one of two databases is nested in the other.
pub(super) fn overlap(one: Db, other: Db) -> bool {
    one != other && one.min(other).get() == ENCLOSING_DB
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEEDS: Seeds = Seeds { hash: 1, digest: 2 };

    /// Nodes of different releases compare these hashes and digests, so they must never change.
    #[test]
    fn hashes_and_digests_are_those_that_were_shipped() {
        let key = b"\x03user:1";
        let version = Version { term: 1, clock: 2, origin: 3 };
        let body = BodyRef::String(b"value");
        let record =
            RecordRef { key, version, expires_at: Some(WallMillis(5)), body, is_plain: false };
        let hash = SEEDS.key_hash(key);
        assert_eq!(hash >> 60, 3);
        assert_eq!(
            (hash, SEEDS.share(hash, &record).digest),
            (4_150_331_267_590_516_830, 11_105_544_084_730_622_232)
        );
    }

    #[test]
    fn higher_databases_are_nested_in_database_15() {
        let hash = |key: &[u8]| xxh3_64_with_seed(key, SEEDS.hash);
        assert_eq!(SEEDS.key_hash(b"\x0fk"), 0xf << 60 | hash(b"\x0fk") >> 4);
        assert_eq!(SEEDS.key_hash(b"\x14k"), 0xf14 << 52 | hash(b"\x14k") >> 12);
        for one in Db::below(Db::MAX_COUNT) {
            let (first, last) = hashes_of(one);
            assert!((first..=last).contains(&SEEDS.key_hash(&[one.get(), b'k'])));
            for other in Db::below(one.get()) {
                assert_eq!(overlap(one, other), hashes_of(other).1 >= first);
            }
        }
    }

    #[test]
    fn a_digest_sees_every_field() {
        let key = b"\0k";
        let version = Version { term: 1, clock: 2, origin: 3 };
        let record = RecordRef {
            key,
            version,
            expires_at: None,
            body: BodyRef::String(b"value"),
            is_plain: false,
        };
        let digest =
            |record: RecordRef<'_>| SEEDS.share(SEEDS.key_hash(record.key), &record).digest;
        let changed = [
            record,
            RecordRef { key: b"\x01k", ..record },
            RecordRef { version: Version { term: 2, ..version }, ..record },
            RecordRef { version: Version { clock: 3, ..version }, ..record },
            RecordRef { version: Version { origin: 4, ..version }, ..record },
            RecordRef { expires_at: Some(WallMillis(0)), ..record },
            RecordRef { body: BodyRef::String(b"value!"), ..record },
            RecordRef { body: BodyRef::Tombstone, ..record },
        ]
        .map(digest);
        let distinct: std::collections::BTreeSet<_> = changed.into_iter().collect();
        assert_eq!(distinct.len(), changed.len());
    }
}
