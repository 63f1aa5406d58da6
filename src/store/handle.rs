//! The four bytes by which a table points at an entry.

/// Bits of a handle for the place within a page.
const OFFSET_BITS: u32 = 16;
/// The most pages of a shard.
pub(super) const PAGES_MAX: usize = 1 << (u32::BITS - OFFSET_BITS);

/// Names an entry of a shard: its page and its place there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Handle(pub(super) u32);

impl Handle {
    pub(super) fn new(page: u16, offset: usize) -> Self {
        Self(u32::from(page) << OFFSET_BITS | u32::try_from(offset).unwrap_or_default())
    }

    /// The number of its page.
    pub(super) const fn page(self) -> u16 {
        (self.0 >> OFFSET_BITS) as u16
    }

    /// Where it begins in its page.
    pub(super) const fn offset(self) -> usize {
        (self.0 & ((1 << OFFSET_BITS) - 1)) as usize
    }
}
