//! The reference from a slot's hash table to an entry in one of the shard's buffers, which are
//! called *pages*.

/// Bits of a handle that hold the offset within a page.
const OFFSET_BITS: u32 = 16;

/// The address of an entry within its shard: a page number and an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Handle(pub(super) u64);

impl Handle {
    pub(super) fn new(page: u32, offset: usize) -> Self {
        Self(u64::from(page) << OFFSET_BITS | offset as u64)
    }

    /// Returns the page number.
    #[expect(clippy::cast_possible_truncation, reason = "`new` takes 32 bits")]
    pub(super) const fn page(self) -> u32 {
        (self.0 >> OFFSET_BITS) as u32
    }

    /// Returns the offset within the page.
    pub(super) const fn offset(self) -> usize {
        (self.0 & ((1 << OFFSET_BITS) - 1)) as usize
    }
}
