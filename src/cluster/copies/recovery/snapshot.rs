//! Writes copies to the snapshot file slot by slot, and loads them as unconfirmed. Each *piece*
//! of the snapshot holds records of one slot. The copy is complete up to the clock `as_of`.
//!
//! ```text
//! slot u16 | as_of u64 | floors u8 | { database u8 (255: all) | version 12 } … | records …
//! ```
//!
//! A slot's first record may be its eviction watermark: a tombstone of the intent table, with that
//! clock and with term and origin 0. For a release that does not know it, any real intent table
//! replaces it.
//!
//! A damaged piece is skipped, and so is a record of a collection type from a later release. Any
//! other unknown record loses the rest of its piece, and a damaged length the rest of the file.

use bytes::BufMut;
use chickadee_base::hlc;
use chickadee_base::types::{BlocksMut, BodyRef, Db, RecordRef, Slot, Version, intent_table_key};
use chickadee_command::key::dump::reseeded;
use chickadee_peer::wire::snapshot::{DecodeError, Reader, put_record};

use super::Recovery;
use crate::failover::roles::flush_log::arrived_by;

/// The bytes of keys and values at which a piece is full. A whole part of a slot's table fits if
/// its entries are small, and is encoded in well under a millisecond.
const PIECE_BYTES: usize = 256 * 1024;

/// While a snapshot is loaded, the store may exceed its soft limit (at which eviction begins) by
/// the memory budget divided by this number. Beyond that, loading stops.
const SNAPSHOT_EXCESS_DIVISOR: u64 = 25;

/// The record counts from loading a snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Loaded {
    /// Records that were loaded.
    pub keys: u64,
    /// Records that had expired.
    pub expired: u64,
    /// Records that were skipped, because their type is from a later release.
    pub unknown: u64,
}

impl Loaded {
    /// Adds the counts of another piece.
    pub const fn add(&mut self, other: Self) {
        self.keys += other.keys;
        self.expired += other.expired;
        self.unknown += other.unknown;
    }
}

/// Returns the record for a slot's eviction watermark. Without it, a key whose tombstone was
/// retired could return from a copy that missed the deletion.
const fn watermark_record(intent_table_key: &[u8], clock: u64) -> RecordRef<'_> {
    let version = Version { clock, ..Version::ZERO };
    RecordRef {
        key: intent_table_key,
        version,
        expires_at: None,
        body: BodyRef::Tombstone,
        is_plain: false,
    }
}

impl Recovery {
    /// Encodes the next entries of this node's copy of a slot, starting at the key hash `from`.
    /// Returns their number, and the hash at which to continue.
    ///
    /// Appends nothing to `body` for a copy that is neither in sync nor old:
    /// the remains of an interrupted sync must not be mistaken for a recent copy.
    pub(crate) fn snapshot_piece(
        &self,
        slot: Slot,
        from: u64,
        body: &mut Vec<u8>,
    ) -> (u64, Option<u64>) {
        self.encode_piece(slot, from, body, false)
    }

    /// Like [`Self::snapshot_piece`], for a file that only an operator reads. It has only the
    /// old copies.
    pub(crate) fn set_aside_piece(
        &self,
        slot: Slot,
        from: u64,
        body: &mut Vec<u8>,
    ) -> (u64, Option<u64>) {
        self.encode_piece(slot, from, body, true)
    }

    fn encode_piece(
        &self,
        slot: Slot,
        from: u64,
        body: &mut Vec<u8>,
        is_for_operator: bool,
    ) -> (u64, Option<u64>) {
        let wall = self.context.clock.wall();
        let shard = self.context.store.lock(slot);
        let header = shard.header(slot);
        let floors: Vec<_> = header.floors().collect();
        // The mark of the snapshot lists the empty slots.
        let is_empty = !header.has_entries() && floors.is_empty() && header.forgotten == 0;
        if is_empty || !(header.copy.is_old() || header.copy.is_in_sync() && !is_for_operator) {
            return (0, None);
        }
        let arrived = arrived_by(hlc::reading_at(wall));
        body.put_u16_le(slot.get());
        body.put_u64_le(if header.copy.is_in_sync() { arrived } else { header.copy.as_of() });
        body.put_u8(u8::try_from(floors.len()).unwrap_or(u8::MAX));
        for (db, version) in floors {
            body.put_u8(db.map_or(u8::MAX, Db::get));
            body.put_slice(&version.to_bytes());
        }
        if from == 0 && header.forgotten > 0 {
            put_record(body, watermark_record(&intent_table_key(slot), header.forgotten));
        }
        let mut entries = 0;
        let next = shard.scan_part(slot, from, PIECE_BYTES, &mut |entry| {
            put_record(body, entry.record());
            entries += 1;
        });
        (entries, next)
    }

    /// Loads a piece of a snapshot. Records of an unknown type are skipped and counted.
    ///
    /// # Errors
    ///
    /// Fails if the piece is corrupt. The records before the corruption stay loaded.
    pub(crate) fn load_piece(&self, piece: &[u8]) -> Result<Loaded, DecodeError> {
        let wall = self.context.clock.wall();
        let mut reader = Reader::new(piece);
        let slot = Slot::new(reader.u16()?).ok_or(DecodeError::Range)?;
        let as_of = reader.u64()?;
        let mut loaded = Loaded::default();
        let mut shard = self.context.store.lock(slot);
        if shard.header(slot).copy.is_in_sync() {
            return Ok(loaded);
        }
        shard.header_mut(slot).copy.keep_from_before(as_of.max(1));
        for _ in 0..reader.u8()? {
            let db = match reader.u8()? {
                u8::MAX => None,
                number => Some(Db::from_number(number).ok_or(DecodeError::Range)?),
            };
            shard.set_floor(slot, db, reader.version()?);
        }
        // These floors stay out of the copy: a sync would pass them to a primary, which may have
        // continued under a lower term.
        let flushes = self.roles.flush_log.floors_after(slot, as_of);
        while !reader.is_empty() {
            let Some(record) = reader.record_or_skip()? else {
                loaded.unknown += 1;
                continue;
            };
            shard.clock_mut().observe(wall, record.version.clock);
            if record == watermark_record(&intent_table_key(slot), record.version.clock) {
                shard.header_mut(slot).forget(record.version.clock);
                continue;
            }
            let is_in = |db: Db| record.key.first() == Some(&db.get());
            if flushes.iter().any(|(db, floor)| record.version <= *floor && db.is_none_or(is_in)) {
                continue;
            }
            if record.expires_at.is_some_and(|at| at < wall) {
                loaded.expired += 1;
                continue;
            }
            if let BodyRef::Collection(kind, blocks) = record.body
                && let Some(blocks) = reseeded(kind, blocks, self.context.store.hash_seed())
                    .map_err(|_| DecodeError::Range)?
            {
                let body = BodyRef::Collection(kind, blocks.view());
                shard.merge(slot, RecordRef { body, ..record });
            } else {
                shard.merge(slot, record);
            }
            loaded.keys += 1;
        }
        Ok(loaded)
    }

    /// Returns whether the store has capacity for more of a snapshot. The snapshot of a full node
    /// may need slightly more memory when it is loaded, so the store may exceed its soft limit a
    /// little. Always true if eviction is disabled.
    pub(crate) fn has_room(&self) -> bool {
        !self.context.store.evicts()
            || self.context.store.excess() <= self.context.store.limit() / SNAPSHOT_EXCESS_DIVISOR
    }
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::{Phase, Term};
    use chickadee_store::SlotCopy;

    use super::*;
    use crate::tests::{node, table};

    #[test]
    fn the_eviction_watermark_survives_a_restart() {
        let [before, after] = [0, 1].map(|_| node(table(&[(0, Phase::Active)])));
        let slot = Slot::LAST;
        before.context.store.lock(slot).header_mut(slot).copy =
            SlotCopy::IN_SYNC.under(Term { counter: 1, node: 0 });
        before.context.store.lock(slot).header_mut(slot).forget(77);
        let mut piece = Vec::new();
        before.recovery.snapshot_piece(slot, 0, &mut piece);
        assert_eq!(after.recovery.load_piece(&piece), Ok(Loaded::default()));
        assert_eq!(after.context.store.lock(slot).header(slot).forgotten, 77);
    }
}
