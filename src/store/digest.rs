//! Digests and key hashes.
//!
//! A slot's *digest* is the XOR of one hash per value, over its key, version, expiry, kind and
//! length. It does not depend on the order of the writes, and a write updates it by XOR with the
//! hashes of the old and the new value. Tombstones are excluded, so that a replica that has removed
//! them has the same digest as one that has not. Expired values are included until they are
//! removed. The seeds of key hashes and of digests are the same on all nodes of a cluster.

use chickadee_base::types::{BodyRef, Db, Kind, LEDGER_PREFIX, RecordRef, Version, WallMillis};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::entry::EntryRef;

/// The kind of a string value in digests.
const KIND_STRING: u8 = 0;

/// The key hash of every ledger. A slot has at most one ledger, so ledgers cannot collide.
pub const LEDGER_HASH: u64 = 0;

/// The seeds of a store.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seeds {
    /// The seed of key hashes.
    pub(super) hash: u64,
    /// The seed of digests.
    pub(super) digest: u64,
}

impl Seeds {
    /// Returns the hash by which a key is looked up, ordered and named in cursors. The upper four
    /// bits are the database number, so that a database is one range of hashes. The other 60 bits
    /// come from the key.
    pub(super) fn key_hash(self, stored_key: &[u8]) -> u64 {
        if stored_key.first() == Some(&LEDGER_PREFIX) {
            return LEDGER_HASH;
        }
        let db = u64::from(db_of(stored_key).get());
        db << 60 | xxh3_64_with_seed(stored_key, self.hash) >> 4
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
        let db = Db::new(key_hash.to_be_bytes()[0] >> 4).unwrap_or_default();
        let Some((kind, length)) = value else {
            return EntryShare {
                db,
                version,
                digest: 0,
                tombstone: true,
                expiring: false,
                ledger: false,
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
        let ledger = key_hash == LEDGER_HASH;
        EntryShare { db, version, digest, tombstone: false, expiring: expires_at.is_some(), ledger }
    }
}

/// One entry's contribution to the sums of its slot.
#[derive(Clone, Copy, Debug)]
pub(super) struct EntryShare {
    pub(super) db: Db,
    pub(super) version: Version,
    /// 0 for a tombstone.
    pub(super) digest: u64,
    pub(super) tombstone: bool,
    pub(super) expiring: bool,
    /// Whether it is the slot's ledger, which does not count as a key.
    pub(super) ledger: bool,
}

/// Returns the database of a stored key; 0 for a ledger.
pub(super) fn db_of(stored_key: &[u8]) -> Db {
    stored_key.first().copied().and_then(Db::new).unwrap_or_default()
}

/// Returns the inclusive range of a database's key hashes.
pub(super) const fn hashes_of(db: Db) -> (u64, u64) {
    let first = (db.get() as u64) << 60;
    (first, first | ((1 << 60) - 1))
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
        let record = RecordRef { key, version, expires_at: Some(WallMillis(5)), body };
        let hash = SEEDS.key_hash(key);
        assert_eq!(hash >> 60, 3);
        assert_eq!(
            (hash, SEEDS.share(hash, &record).digest),
            (4_150_331_267_590_516_830, 11_105_544_084_730_622_232)
        );
    }

    #[test]
    fn a_digest_sees_every_field() {
        let key = b"\0k";
        let version = Version { term: 1, clock: 2, origin: 3 };
        let record = RecordRef { key, version, expires_at: None, body: BodyRef::String(b"value") };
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
