//! Values that are no strings: hashes, sets, sorted sets, lists and streams, as commands read and
//! change them.
//!
//! A value is a few numbered blocks of bytes ([`crate::types::BlocksRef`]). A small one is one
//! block, with its items one after the other. A large one has its items in *leaves* of about two
//! kibibytes, and tables of them:
//!
//! ```text
//!   small   flags │ item │ item │ item │ …
//!
//!   large   block 0   flags │ number of items 4 │ free numbers 4 4 …
//!           block 1   the leaves in their order: numbers of blocks, 4 bytes each
//!           block 2   how many items each has, 2 bytes each
//!           block 3   from which hash on each has items, 8 bytes each: hashes and sets
//!           block 7…  leaves: item │ item │ item │ …
//! ```
//!
//! So a change is a few bytes, whatever the size of the value, and nothing is ever built anew. A
//! large sorted set has its members twice: in the order of their scores (blocks 1 and 2), and by
//! their hashes with their scores (blocks 4 to 6).
//!
//! - `item` is the layout of items, `score` that of scores.
//! - `sequence` reads items by their places; `leaves` changes them, and keeps the leaves in shape.
//! - `members` finds items by their names.
//! - `hash`, `set`, `sorted`, `list` and `stream` are the types.
//!
//! The same bytes lie at every copy of a value. So the hashes, and the order that follows from
//! them, are the same everywhere too. Damaged bytes make wrong values, never a panic.

mod hash;
mod item;
mod leaves;
mod list;
mod members;
mod score;
mod sequence;
mod set;
mod sorted_set;
mod stream;
#[cfg(test)]
mod tests;

pub(crate) use hash::has_ended;
pub use hash::{HashMut, HashRef};
pub use list::{ListMut, ListRef, Popped};
pub use members::Scanned;
pub use set::{SetMut, SetRef};
pub use sorted_set::{Bound, SortedMut, SortedRef};
pub(crate) use stream::texts;
pub use stream::{Consumer, EntryId, Group, Pending, Progress, StreamHead, StreamMut, StreamRef};

use crate::types::{BLOCK, BlocksRef};

/// Bytes of a value that is one block.
const SMALL_MAX: usize = BLOCK;
/// Bytes of a leaf. One with a single item may have more.
const LEAF_MAX: usize = BLOCK;

/// Whether a value has no items. A key has no such value.
pub(crate) fn is_empty(blocks: BlocksRef<'_>) -> bool {
    blocks.count() <= 1 && blocks.block(0).len() <= 1
}
