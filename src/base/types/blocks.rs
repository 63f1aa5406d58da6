//! Collection types, and the storage of a collection as numbered blocks of bytes.
//!
//! Code that stores or sends a collection treats its blocks as opaque. A change is a splice that
//! replaces a range of bytes, so it has the same effect on every copy.

use std::collections::BTreeMap;
use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};

/// The type of a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// A map from fields to strings.
    Hash,
    /// An unordered set of members.
    Set,
    /// A set of members ordered by score.
    Sorted,
    /// A sequence of elements in insertion order.
    List,
    /// A log of entries ordered by id.
    Stream,
}

impl Kind {
    /// All collection types.
    pub const ALL: [Self; 5] = [Self::Hash, Self::Set, Self::Sorted, Self::List, Self::Stream];

    /// Returns the type's number in messages, files and pages: 1 to 5.
    pub const fn number(self) -> u8 {
        self as u8 + 1
    }

    /// Returns the type with this number, if there is one.
    pub fn numbered(number: u8) -> Option<Self> {
        Self::ALL.get(usize::from(number).checked_sub(1)?).copied()
    }

    /// Returns the type's name as `TYPE` reports it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Hash => "hash",
            Self::Set => "set",
            Self::Sorted => "zset",
            Self::List => "list",
            Self::Stream => "stream",
        }
    }
}

/// The size in bytes of a block's length prefix.
const LENGTH: usize = 4;

/// The size in bytes of a full block. A block is larger only if it holds one long item, or a table
/// that indexes a large collection.
pub const BLOCK: usize = 2 * 1024;

/// The size in bytes of a processor cache line.
pub const CACHE_LINE: usize = 64;

/// Read access to the stored blocks of a value.
pub trait Blocks: Send + Sync {
    /// Returns the number of blocks.
    fn count(&self) -> usize;

    /// Returns the bytes of a block, or an empty slice if it does not exist.
    fn block(&self, number: usize) -> &[u8];

    /// Returns the total size of the blocks in bytes.
    fn bytes(&self) -> usize;

    /// Returns the length of a block.
    fn block_len(&self, number: usize) -> usize {
        self.block(number).len()
    }

    /// Returns consecutive bytes of a block that include the one at an offset, if that exists, and
    /// the offset of the first.
    fn part(&self, number: usize, _at: usize) -> (usize, &[u8]) {
        (0, self.block(number))
    }

    /// Returns an empty patch for a block that is too costly to copy.
    fn patch(&self, _number: usize) -> Option<Box<dyn BlockPatch>> {
        None
    }
}

/// The changes to a block of `kept`, without a copy of its other bytes.
pub trait BlockPatch: fmt::Debug + Send + Sync + UnwindSafe + RefUnwindSafe {
    /// Returns the length of the changed block.
    fn block_len(&self) -> usize;

    /// Returns whether a copy of the block would serve better than the patch.
    fn is_spent(&self) -> bool;

    /// Returns the whole block.
    fn joined(&self, kept: &dyn Blocks) -> &[u8];

    /// See [`Blocks::part`].
    fn part<'a>(&'a self, kept: &'a dyn Blocks, at: usize) -> (usize, &'a [u8]);

    /// Applies a splice.
    fn splice(&mut self, splice: Splice<'_>);
}

/// The blocks of a value, borrowed.
#[derive(Clone, Copy)]
pub enum BlocksRef<'a> {
    /// A single block.
    One(&'a [u8]),
    /// The wire form: each block follows its four-byte length.
    Encoded(&'a [u8]),
    /// Blocks in storage.
    Kept(&'a dyn Blocks),
    /// Blocks in storage, overlaid with changed blocks.
    Over(&'a Layer, &'a dyn Blocks),
}

impl<'a> BlocksRef<'a> {
    /// Wraps length-prefixed blocks. Returns `None` if the bytes are malformed.
    pub fn encoded(bytes: &'a [u8]) -> Option<Self> {
        let length: usize = encoded(bytes).map(|block| block.len() + LENGTH).sum();
        (length == bytes.len()).then_some(Self::Encoded(bytes))
    }

    /// Returns the number of blocks.
    pub fn count(self) -> usize {
        match self {
            Self::One(_) => 1,
            Self::Encoded(bytes) => encoded(bytes).count(),
            Self::Kept(blocks) => blocks.count(),
            Self::Over(layer, _) => layer.count,
        }
    }

    /// Returns the bytes of a block, or an empty slice if it does not exist.
    #[inline]
    pub fn block(self, number: usize) -> &'a [u8] {
        match self {
            Self::One(block) if number == 0 => block,
            Self::One(_) => &[],
            Self::Encoded(bytes) => encoded_block(bytes, number),
            Self::Kept(blocks) => blocks.block(number),
            Self::Over(layer, blocks) => layer.block(number, blocks),
        }
    }

    /// See [`Blocks::block_len`].
    #[inline]
    pub fn block_len(self, number: usize) -> usize {
        match self {
            Self::One(_) | Self::Encoded(_) => self.block(number).len(),
            Self::Kept(blocks) => blocks.block_len(number),
            Self::Over(layer, blocks) => layer.block_len(number, blocks),
        }
    }

    /// See [`Blocks::part`].
    #[inline]
    pub fn part(self, number: usize, at: usize) -> (usize, &'a [u8]) {
        match self {
            Self::One(_) | Self::Encoded(_) => (0, self.block(number)),
            Self::Kept(blocks) => blocks.part(number, at),
            Self::Over(layer, blocks) => layer.part(number, at, blocks),
        }
    }

    /// Returns all blocks in order.
    pub fn iter(self) -> impl Iterator<Item = &'a [u8]> {
        let (wire_bytes, stored) = match self {
            Self::Encoded(bytes) => (bytes, 0),
            Self::One(_) | Self::Kept(_) | Self::Over(..) => (&[][..], self.count()),
        };
        encoded(wire_bytes).chain((0..stored).map(move |number| self.block(number)))
    }

    /// Returns the total size of the blocks in bytes.
    pub fn bytes(self) -> usize {
        match self {
            Self::Kept(blocks) => blocks.bytes(),
            Self::One(block) => block.len(),
            Self::Encoded(_) | Self::Over(..) => self.iter().map(<[u8]>::len).sum(),
        }
    }
}

/// Iterates over length-prefixed blocks. Stops at a truncated block.
fn encoded(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = bytes.split_first_chunk()?;
        let length = usize::try_from(u32::from_le_bytes(*length)).ok()?;
        let (block, rest) = rest.split_at_checked(length)?;
        bytes = rest;
        Some(block)
    })
}

#[cold]
fn encoded_block(bytes: &[u8], number: usize) -> &[u8] {
    encoded(bytes).nth(number).unwrap_or_default()
}

/// Appends a length-prefixed block, in the form of [`BlocksRef::Encoded`].
pub fn put_block(out: &mut Vec<u8>, block: &[u8]) {
    out.extend_from_slice(&u32::try_from(block.len()).unwrap_or(u32::MAX).to_le_bytes());
    out.extend_from_slice(block);
}

impl PartialEq for BlocksRef<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for BlocksRef<'_> {}

impl fmt::Debug for BlocksRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

/// The replacement of a range of bytes in one block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Splice<'a> {
    /// The block number. The number after the last block starts a new block.
    pub block: usize,
    /// The offset of the range. If the block is shorter, it is padded with zeros.
    pub at: usize,
    /// The number of bytes to remove.
    pub removed: usize,
    /// The bytes to insert.
    pub part: &'a [u8],
}

impl Splice<'_> {
    /// Returns the length after the splice of a block that had `before` bytes.
    pub fn length(&self, before: usize) -> usize {
        let behind = before.saturating_sub(self.at.saturating_add(self.removed));
        self.at.saturating_add(self.part.len()).saturating_add(behind)
    }

    fn apply(&self, block: &mut Vec<u8>) {
        let before = block.len();
        let after = self.length(before);
        let tail = self.at.saturating_add(self.removed).min(before)..before;
        let end = after - tail.len();
        if after != before {
            block.resize(after.max(before), 0);
            block.copy_within(tail, end);
            block.truncate(after);
        }
        if let Some(target) = block.get_mut(self.at..end) {
            target.copy_from_slice(self.part);
        }
    }
}

/// Blocks that can be changed.
pub trait BlocksMut {
    /// Returns the current blocks.
    fn view(&self) -> BlocksRef<'_>;

    /// Applies a splice. If all blocks but the first are then empty, they are removed.
    fn splice(&mut self, splice: Splice<'_>);

    /// Says whether the following splices only remove expired items. Key events need this.
    fn set_expiring(&mut self, _is_expiring: bool) {}
}

/// An encoded sequence of splices, each as `block u32 | at u32 | removed u32 | length u32 | part`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Splices<'a>(pub &'a [u8]);

impl<'a> Splices<'a> {
    /// Appends an encoded splice to `out`.
    pub fn put(out: &mut Vec<u8>, splice: &Splice<'_>) {
        /// Enough for the splices of a typical command, so that the buffer is allocated once.
        const FIRST_CAPACITY: usize = 256;
        if out.capacity() == 0 {
            out.reserve(FIRST_CAPACITY + splice.part.len());
        }
        let header = [splice.block, splice.at, splice.removed, splice.part.len()]
            .map(|number| u32::try_from(number).unwrap_or(u32::MAX).to_le_bytes());
        out.extend_from_slice(header.as_flattened());
        out.extend_from_slice(splice.part);
    }

    /// Decodes the splices one by one. Malformed bytes yield an error and end the iteration.
    pub fn iter(self) -> impl Iterator<Item = Result<Splice<'a>, Damaged>> {
        let mut left = Some(self.0);
        std::iter::from_fn(move || {
            let bytes = left.take().filter(|bytes| !bytes.is_empty())?;
            let Some((splice, rest)) = read_splice(bytes) else { return Some(Err(Damaged)) };
            left = Some(rest);
            Some(Ok(splice))
        })
    }
}

/// The error for bytes that are not valid splices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Damaged;

fn read_splice(bytes: &[u8]) -> Option<(Splice<'_>, &[u8])> {
    let (head, rest) = bytes.split_first_chunk::<16>()?;
    let (numbers, _) = head.as_chunks::<4>();
    let [block, at, removed, length] = *<&[[u8; 4]; 4]>::try_from(numbers).ok()?;
    let number = |bytes| usize::try_from(u32::from_le_bytes(bytes)).ok();
    let (part, rest) = rest.split_at_checked(number(length)?)?;
    Some((Splice { block: number(block)?, at: number(at)?, removed: number(removed)?, part }, rest))
}

/// Spare capacity in bytes of a copied block, so that it can grow without reallocation.
const GROWTH: usize = 64;

/// Owned blocks, for a value that is being built or has been copied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OwnBlocks(pub Vec<Vec<u8>>);

impl OwnBlocks {
    /// Replaces the contents with a copy of a single block, reusing the allocation.
    pub fn begin(&mut self, block: &[u8]) {
        self.0.resize_with(1, Vec::new);
        if let Some(own) = self.0.first_mut() {
            block.clone_into(own);
        }
    }

    /// Returns whether this is a single block with a capacity of at most twice `BLOCK`, and so
    /// small enough to keep as a reusable buffer.
    pub fn is_small(&self) -> bool {
        matches!(&self.0[..], [block] if block.capacity() <= 2 * BLOCK)
    }
}

impl Blocks for OwnBlocks {
    fn count(&self) -> usize {
        self.0.len()
    }

    fn block(&self, number: usize) -> &[u8] {
        self.0.get(number).map(Vec::as_slice).unwrap_or_default()
    }

    fn bytes(&self) -> usize {
        self.0.iter().map(Vec::len).sum()
    }
}

impl From<BlocksRef<'_>> for OwnBlocks {
    fn from(blocks: BlocksRef<'_>) -> Self {
        // Most copies are changed afterwards, so leave room for them to grow.
        let copy = |block: &[u8]| {
            let mut copy = Vec::with_capacity(block.len() + GROWTH);
            copy.extend_from_slice(block);
            copy
        };
        Self(blocks.iter().map(copy).collect())
    }
}

impl BlocksMut for OwnBlocks {
    fn view(&self) -> BlocksRef<'_> {
        match self.0.as_slice() {
            [block] => BlocksRef::One(block),
            _ => BlocksRef::Kept(self),
        }
    }

    fn splice(&mut self, splice: Splice<'_>) {
        let block = splice.block;
        if block >= self.0.len() {
            self.0.resize_with(block + 1, Vec::new);
        }
        let Some(bytes) = self.0.get_mut(block) else { return };
        splice.apply(bytes);
        if self.0.last().is_some_and(Vec::is_empty) && self.0.iter().skip(1).all(Vec::is_empty) {
            self.0.truncate(1);
        }
    }
}

/// An overlay of changed blocks on top of stored blocks.
#[derive(Debug, Default)]
pub struct Layer {
    changed: BTreeMap<usize, Vec<u8>>,
    /// The changed blocks that were not copied, because they are read in parts.
    patched: BTreeMap<usize, Box<dyn BlockPatch>>,
    count: usize,
}

/// A mutable view of stored blocks that writes its changes to a [`Layer`].
pub struct LayerMut<'b> {
    /// The overlay that receives the changes.
    pub layer: &'b mut Layer,
    /// The underlying blocks.
    pub kept: &'b dyn Blocks,
}

impl Layer {
    /// Creates an empty overlay for `kept`.
    pub fn over(kept: &dyn Blocks) -> Self {
        Self { count: kept.count(), ..Self::default() }
    }

    /// Returns the total size of the changed blocks in bytes.
    pub fn bytes(&self) -> usize {
        self.changed
            .values()
            .map(Vec::len)
            .chain(self.patched.values().map(|it| it.block_len()))
            .sum()
    }

    #[inline(never)]
    fn block<'a>(&'a self, number: usize, kept: &'a dyn Blocks) -> &'a [u8] {
        match self.changed.get(&number) {
            Some(block) => block,
            None if let Some(patch) = self.patched.get(&number) => patch.joined(kept),
            None if number < self.count => kept.block(number),
            None => &[],
        }
    }

    #[inline(never)]
    fn block_len(&self, number: usize, kept: &dyn Blocks) -> usize {
        match self.changed.get(&number) {
            Some(block) => block.len(),
            None if let Some(patch) = self.patched.get(&number) => patch.block_len(),
            None if number < self.count => kept.block_len(number),
            None => 0,
        }
    }

    #[inline(never)]
    fn part<'a>(&'a self, number: usize, at: usize, kept: &'a dyn Blocks) -> (usize, &'a [u8]) {
        match self.changed.get(&number) {
            Some(block) => (0, block),
            None if let Some(patch) = self.patched.get(&number) => patch.part(kept, at),
            None if number < self.count => kept.part(number, at),
            None => (0, &[]),
        }
    }
}

impl BlocksMut for LayerMut<'_> {
    fn view(&self) -> BlocksRef<'_> {
        BlocksRef::Over(self.layer, self.kept)
    }

    fn splice(&mut self, splice: Splice<'_>) {
        let block = splice.block;
        let kept = self.kept;
        let Layer { changed, patched, .. } = &mut *self.layer;
        if !patched.contains_key(&block) && !changed.contains_key(&block) {
            patched.extend(kept.patch(block).map(|patch| (block, patch)));
        }
        if let Some(patch) = patched.get_mut(&block) {
            patch.splice(splice);
            if patch.is_spent() {
                changed.insert(block, patch.joined(kept).to_vec());
                patched.remove(&block);
            }
        } else {
            splice.apply(changed.entry(block).or_insert_with(|| kept.block(block).to_vec()));
        }
        self.layer.count = self.layer.count.max(block + 1);
        let is_empty = |number| self.view().block_len(number) == 0;
        if splice.part.is_empty() && is_empty(block) && (1..self.layer.count).all(is_empty) {
            self.layer.count = 1;
        }
    }
}

#[cfg(test)]
#[expect(clippy::indexing_slicing, reason = "tests may panic")]
mod tests {
    use super::*;

    #[test]
    fn all_block_representations_are_equal() {
        let mut own = OwnBlocks::default();
        own.splice(Splice { block: 0, at: 2, removed: 0, part: b"ab" });
        own.splice(Splice { block: 1, at: 0, removed: 0, part: b"cde" });
        own.splice(Splice { block: 1, at: 1, removed: 1, part: b"DD" });
        assert_eq!(own.0, [b"\0\0ab".to_vec(), b"cDDe".to_vec()]);
        let mut bytes = Vec::new();
        own.view().iter().for_each(|block| put_block(&mut bytes, block));
        let there = BlocksRef::Encoded(&bytes);
        assert_eq!((there, there.count(), there.bytes()), (own.view(), 2, 8));
        assert_eq!(there.block(1), b"cDDe");
        assert_eq!(BlocksRef::One(b"x"), BlocksRef::Encoded(b"\x01\0\0\0x"));
        assert_eq!(OwnBlocks::from(there), own);
        assert_eq!(BlocksRef::encoded(&bytes), Some(there));
        assert!(
            (1..bytes.len()).all(|cut| cut == 8 || BlocksRef::encoded(&bytes[..cut]).is_none())
        );
    }

    #[test]
    fn splices_round_trip_and_truncation_is_detected() {
        let all = [
            Splice { block: 0, at: 7, removed: 0, part: b"part" },
            Splice { block: 3, at: 0, removed: 9, part: b"" },
        ];
        let mut bytes = Vec::new();
        for splice in &all {
            Splices::put(&mut bytes, splice);
        }
        assert_eq!(Splices(&bytes).iter().collect::<Result<Vec<_>, _>>(), Ok(all.to_vec()));
        for cut in 1..bytes.len() {
            let is_whole = cut == 20;
            let read: Result<Vec<_>, _> = Splices(&bytes[..cut]).iter().collect();
            assert_eq!(read.is_ok(), is_whole, "{cut}");
        }
        assert_eq!(all[0].length(3), 11);
        assert_eq!(all[1].length(12), 3);
    }

    #[test]
    fn a_layer_behaves_like_a_copy() {
        let mut own = OwnBlocks(vec![b"0123".to_vec(), b"abcd".to_vec()]);
        let kept = own.clone();
        let mut layer = Layer::over(&kept);
        let changes = [(1, 1, 2, &b"XYZ"[..]), (3, 0, 0, b"new"), (0, 4, 0, b"4"), (1, 0, 5, b"")];
        for (block, at, removed, part) in changes {
            let splice = Splice { block, at, removed, part };
            own.splice(splice);
            let mut over = LayerMut { layer: &mut layer, kept: &kept };
            over.splice(splice);
            assert_eq!(over.view(), own.view());
        }
        let last = Splice { block: 3, at: 0, removed: 3, part: b"" };
        own.splice(last);
        LayerMut { layer: &mut layer, kept: &kept }.splice(last);
        assert_eq!((layer.count, own.count(), layer.bytes()), (1, 1, 5));
    }
}
