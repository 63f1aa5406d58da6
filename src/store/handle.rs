//! The four-byte reference from a slot's hash table to an entry in one of the shard's buffers,
//! which are called *pages*.

/// Bits of a handle that hold the offset within a page.
const OFFSET_BITS: u32 = 16;
/// The maximum number of pages in a shard.
pub(super) const PAGES_MAX: usize = 1 << (u32::BITS - OFFSET_BITS);

/// The address of an entry within its shard: a page number and an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Handle(pub(super) u32);

impl Handle {
    pub(super) fn new(page: u16, offset: usize) -> Self {
        Self(u32::from(page) << OFFSET_BITS | u32::try_from(offset).unwrap_or_default())
    }

    /// Returns the page number.
    pub(super) const fn page(self) -> u16 {
        (self.0 >> OFFSET_BITS) as u16
    }

    /// Returns the offset within the page.
    pub(super) const fn offset(self) -> usize {
        (self.0 & ((1 << OFFSET_BITS) - 1)) as usize
    }
}
