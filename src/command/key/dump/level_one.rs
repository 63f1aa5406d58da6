//! Reads the `DUMP` payloads that were written at cluster level 1.
//!
//! A payload holds the items of a value, not its blocks, because the block layout depends on the
//! cluster's hash seed. Sizes are in bytes:
//!
//! ```text
//! version (1) │ type (1) │ items, each after its length (4) │ hash of all preceding bytes (8)
//! ```

use chickadee_base::types::{BlocksMut, BlocksRef, Kind, OwnBlocks, WallMillis};
use xxhash_rust::xxh3::xxh3_64;

use crate::collections::{HashMut, ListMut, SetMut, SortedMut};
use crate::memory_keyspace::OwnedEntry;

/// The version of the format.
const VERSION: u8 = 1;
/// The flag in the type byte that marks a hash in which an expiry time follows each field's value.
const TIMED: u8 = 0x80;

/// Rebuilds a collection from its dumped items. Returns `None` if they are malformed or empty.
fn value_of(
    kind: Kind,
    is_timed: bool,
    items: &[u8],
    seed: u64,
    now: WallMillis,
) -> Option<OwnBlocks> {
    let mut blocks = OwnBlocks::default();
    let items = BlocksRef::Encoded(items);
    let mut items = items.iter();
    while let Some(item) = items.next() {
        match kind {
            Kind::Hash => {
                let mut hash = HashMut::new(&mut blocks, seed, now);
                hash.put(item, items.next()?);
                if is_timed {
                    let at = u64::from_le_bytes(items.next()?.try_into().ok()?);
                    hash.set_end(item, Some(WallMillis(at)).filter(|at| at.0 > 0));
                }
            }
            Kind::Set => {
                SetMut::new(&mut blocks, seed).add(item);
            }
            // A stream is stored as a list of encoded elements.
            Kind::List | Kind::Stream => ListMut::new(&mut blocks).push_back(item),
            Kind::Sorted => {
                let score = f64::from_le_bytes(items.next()?.try_into().ok()?);
                if score.is_nan() {
                    return None;
                }
                SortedMut::new(&mut blocks, seed).put(item, score);
            }
        }
    }
    (!crate::collections::is_empty(blocks.view())).then_some(blocks)
}

/// Decodes a payload. Returns `None` if the version, hash or type is wrong, or a collection's items
/// are incomplete or absent. Stream elements are not validated.
pub(super) fn decode(dump: &[u8], seed: u64, now: WallMillis) -> Option<OwnedEntry> {
    let (body, sum) = dump.split_last_chunk()?;
    let [VERSION, kind, items @ ..] = body else { return None };
    if u64::from_le_bytes(*sum) != xxh3_64(body) {
        return None;
    }
    let expires_at = None;
    if *kind == 0 {
        return Some(OwnedEntry::string(BlocksRef::Encoded(items).block(0), expires_at));
    }
    let is_timed = kind & TIMED != 0;
    let kind = Kind::numbered(kind & !TIMED)?;
    let blocks = value_of(kind, is_timed, items, seed, now)?;
    Some(OwnedEntry { kind: Some(kind), blocks, expires_at })
}
