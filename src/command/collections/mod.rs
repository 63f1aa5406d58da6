//! The encodings of hashes, sets, sorted sets, lists and streams, and the operations on them.
//!
//! A collection is a few numbered *blocks* of bytes ([`chickadee_base::types::BlocksRef`]). A small
//! one is a single block of consecutive *items*: fields, members or elements. A large one keeps its
//! items in *leaves* of about 2 KiB, with tables that index the leaves:
//!
//! ```text
//!   small   flags │ item │ item │ item │ …
//!
//!   large   block 0   flags │ number of items 4 │ free block numbers 4 4 …
//!           block 1   the block numbers of the leaves in order, 4 bytes each
//!           block 2   the item count of each leaf, 2 bytes each
//!           block 3   the lowest hash of each leaf, 8 bytes each (hashes and sets)
//!           block 7…  leaves: item │ item │ item │ …
//! ```
//!
//! In block 0, each `4` is the size of a number in bytes: the item count and each free block number
//! take 4 bytes. With this layout a change touches a few bytes regardless of the collection's size,
//! and never rebuilds the collection. A large sorted set stores its members twice: ordered by score
//! (blocks 1 and 2), and by hash with their scores (blocks 4 to 6). A large hash may
//! index the expiries of its fields (blocks 4 and 5).
//!
//! - `item` is the encoding of items, `score` that of scores.
//! - `sequence` reads items by position; `leaves` changes them, and splits and joins leaves.
//! - `table` reads the tables.
//! - `members` finds items by name, and `expiries` counts expired fields.
//! - `hash`, `set`, `sorted_set`, `list` and `stream` are the types.
//!
//! Every copy of a collection has the same bytes. All nodes hash the items' names with the same
//! seed, so they agree on the order of the items. Corrupt bytes yield wrong values, never a panic.

mod expiries;
mod hash;
mod item;
mod leaves;
mod list;
mod members;
mod sample;
mod score;
mod sequence;
mod set;
mod sorted_set;
mod stream;
mod table;
#[cfg(test)]
mod tests;

use chickadee_base::types::{BLOCK, BlocksRef, Kind};
pub use hash::{HashMut, HashRef, has_ended, next_expiry};
pub use list::{ListMut, ListRef, Popped};
pub use members::Scanned;
pub(crate) use sample::Draw;
pub use set::{SetMut, SetRef};
pub use sorted_set::{Bound, SortedMut, SortedRef};
pub(crate) use stream::texts;
pub use stream::{Consumer, EntryId, Group, Pending, Progress, StreamHead, StreamMut, StreamRef};

/// The maximum size of a single-block collection, in bytes.
const SMALL_MAX: usize = BLOCK;
/// The maximum size of a leaf in bytes, unless it has a single item.
const LEAF_MAX: usize = BLOCK;

/// Returns whether a collection was built with another hash seed, so that lookups would miss items.
pub(crate) fn has_other_seed(kind: Kind, blocks: BlocksRef<'_>, seed: u64) -> bool {
    let shape = match kind {
        Kind::Hash => hash::shape(seed),
        Kind::Set => set::shape(seed),
        Kind::Sorted => sorted_set::by_name(seed),
        Kind::List | Kind::Stream => return false,
    };
    sequence::Sequence::new(blocks, shape).has_other_seed()
}

/// Returns whether a collection has no items. A key never holds such a collection: a change that
/// removes the last item deletes the key. A stream without entries is not empty in this sense,
/// because its metadata is an item too.
pub fn is_empty(blocks: BlocksRef<'_>) -> bool {
    blocks.count() <= 1 && blocks.block(0).len() <= 1
}
