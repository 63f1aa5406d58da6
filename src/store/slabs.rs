//! The allocator for large values and for pages, the buffers that hold a shard's entries. It hands
//! out *extents*, which are ranges of bytes in slabs. A slab is large enough for the system
//! allocator to give it a memory mapping of its own, so freeing it returns its memory to the
//! system. In this file, a *block* is a range of free bytes, not a piece of a collection.
//!
//! ```text
//!   slab 0   ▓▓▓▓░░▓▓▓░▓▓▓▓▓▓▓▓░░░▓▓      ▓ extents in use   ░ blocks of free bytes
//!   slab 1   ▓▓▓▓▓▓░░░░░░░░░░░░░░░░░
//! ```
//!
//! A general allocator fragments when long-lived and short-lived allocations mix: with such an
//! allocator and requests of 100 KB in flight, a process uses a third more than its budget, and
//! twice its budget when small values follow large ones. This allocator takes the shortest free
//! block that fits, and merges adjacent free blocks. When the slabs have much free space in total,
//! one slab is *evacuated*: its contents move to other slabs, or are packed into a new one, and its
//! memory returns to the system. The part of a slab that was never written uses no physical memory.
//!
//! A value larger than a sixteenth of a slab gets a standalone allocation, because moving it would
//! hold a lock too long. That allocation is at least as large as a slab, so that it also gets its
//! own mapping.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Deref, DerefMut};
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::BytesMut;

use crate::limits::STORE_SLAB;

/// The length of every extent is a multiple of this many bytes.
const UNIT: usize = 32;
/// An extent larger than 1/N of a slab gets a standalone allocation.
const STANDALONE_DIVISOR: usize = 16;
/// The slab number of a standalone extent.
const STANDALONE: u32 = u32::MAX;
/// The size of an operating system page.
const SYSTEM_PAGE: usize = 4096;
/// Free space that is tolerated before a slab is evacuated, in quarters of a slab.
const SLACK_QUARTERS: usize = 5;
/// Additional free space that is tolerated: 1/N of the total size of all slabs.
const SLACK_DIVISOR: usize = 16;
/// The number of slabs considered for evacuation.
const CANDIDATES: usize = 4;
/// A slab is evacuated regardless of the other slabs if its bytes in use are at most 1/N of the
/// following: its resident bytes minus [`RESIDENT_SLACK`].
const UNUSED_DIVISOR: usize = 4;
/// Resident free bytes that are tolerated in every slab.
const RESIDENT_SLACK: usize = STORE_SLAB / 8;

/// Returns the length of the extent that is allocated for `bytes`.
pub(super) const fn extent_len(bytes: usize) -> usize {
    bytes.next_multiple_of(if is_standalone(bytes) { SYSTEM_PAGE } else { UNIT })
}

const fn is_standalone(bytes: usize) -> bool {
    bytes > STORE_SLAB / STANDALONE_DIVISOR
}

/// A range of bytes in a slab. An empty extent belongs to no slab.
#[derive(Debug, Default)]
pub(super) struct Extent {
    bytes: BytesMut,
    slab: u32,
    at: u32,
}

impl Extent {
    /// Returns whether the extent is in this slab.
    pub(super) fn is_of(&self, slab: u32) -> bool {
        self.slab == slab && !self.bytes.is_empty()
    }

    /// Returns whether the extent is known to have been all zeros when it was allocated. Zeroing it
    /// again would fault in every operating system page: 50 ms for 60 MB, under a shard lock.
    pub(super) const fn is_zeroed(&self) -> bool {
        self.slab == STANDALONE
    }
}

impl Deref for Extent {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl DerefMut for Extent {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.bytes
    }
}

/// The free blocks and usage counts of one slab.
#[derive(Debug, Default)]
struct Slab {
    /// Free blocks by offset. No two are adjacent.
    free: BTreeMap<u32, BytesMut>,
    /// The number of extents in use; `taken` is their total length.
    extents: usize,
    taken: usize,
    /// The highest end offset of any extent that was ever in use. The memory after it is not
    /// resident.
    touched: usize,
}

impl Slab {
    /// Returns whether the slab is allocated. If not, it is a placeholder whose index can be
    /// reused.
    fn has_memory(&self) -> bool {
        self.extents > 0 || !self.free.is_empty()
    }

    /// Returns whether a few extents keep much memory resident.
    const fn is_mostly_unused(&self) -> bool {
        self.extents > 0 && self.taken * UNUSED_DIVISOR + RESIDENT_SLACK <= self.touched
    }

    /// Returns whether the free space is fragmented, so that moving the contents to a new slab
    /// would compact those contents.
    fn is_scattered(&self) -> bool {
        let longest = self.free.values().map(BytesMut::len).max().unwrap_or(0);
        longest < (STORE_SLAB - self.taken) / 2
    }
}

/// A free block: its length, slab and offset.
type Block = (usize, u32, u32);

/// All slabs.
#[derive(Debug, Default)]
struct Slabs {
    all: Vec<Slab>,
    /// The free blocks available for allocation, shortest first.
    blocks: BTreeSet<Block>,
    /// The slab that is being evacuated. Nothing is allocated from it.
    evacuating: Option<u32>,
    /// The number of evacuations that are left in the current *packing*: a series of extra
    /// evacuations after the store has shrunk.
    packs_left: usize,
}

impl Slabs {
    fn slab(&mut self, index: u32) -> &mut Slab {
        &mut self.all[index as usize]
    }

    /// Allocates a new slab and returns it as one free block.
    fn add(&mut self) -> Block {
        let vacant = self.all.iter().position(|slab| !slab.has_memory()).unwrap_or_else(|| {
            self.all.push(Slab::default());
            self.all.len() - 1
        });
        self.all[vacant].free.insert(0, BytesMut::zeroed(STORE_SLAB));
        (STORE_SLAB, narrow(vacant), 0)
    }

    fn allocate(&mut self, length: usize) -> Extent {
        let fitting = self.blocks.range((length, 0, 0)..).next().copied();
        let block = fitting.unwrap_or_else(|| self.add());
        self.blocks.remove(&block);
        let (available, index, at) = block;
        let slab = self.slab(index);
        slab.extents += 1;
        slab.taken += length;
        slab.touched = slab.touched.max(at as usize + length);
        let mut rest = slab.free.remove(&at).expect("BUG: a block is in no slab");
        let bytes = rest.split_to(length);
        if available > length {
            let behind = at + narrow(length);
            slab.free.insert(behind, rest);
            self.blocks.insert((available - length, index, behind));
        }
        Extent { bytes, slab: index, at }
    }

    fn deallocate(&mut self, extent: Extent) {
        let Extent { mut bytes, slab: index, mut at } = extent;
        let Self { all, blocks, evacuating, .. } = self;
        let slab = &mut all[index as usize];
        slab.extents -= 1;
        slab.taken -= bytes.len();
        if let Some((before, block)) = slab.free.range(..at).next_back()
            && before + narrow(block.len()) == at
        {
            let before = *before;
            let mut block = slab.free.remove(&before).unwrap_or_default();
            blocks.remove(&(block.len(), index, before));
            block.unsplit(bytes);
            (bytes, at) = (block, before);
        }
        let end = at + narrow(bytes.len());
        if let Some(block) = slab.free.remove(&end) {
            blocks.remove(&(block.len(), index, end));
            bytes.unsplit(block);
        }
        if *evacuating != Some(index) {
            blocks.insert((bytes.len(), index, at));
        }
        slab.free.insert(at, bytes);
    }

    /// Chooses a slab to evacuate, if there is enough free space to make that worthwhile.
    fn choose(&mut self) {
        let unused = || self.all.iter().position(Slab::is_mostly_unused).map(narrow);
        let wasteful = self.surplus_slab().or_else(unused);
        let Some(index) = wasteful.or_else(|| self.next_to_pack()) else { return };
        for (at, block) in &self.all[index as usize].free {
            self.blocks.remove(&(block.len(), index, *at));
        }
        self.evacuating = Some(index);
    }

    /// Returns the slab with the most resident free bytes, while the slabs are being packed.
    fn next_to_pack(&mut self) -> Option<u32> {
        let left = self.packs_left.checked_sub(1)?;
        let in_use = (0..).zip(&self.all).filter(|(_, slab)| slab.extents > 0);
        let most = in_use.map(|(index, slab)| (slab.touched - slab.taken, index)).max();
        let index = most.filter(|(free, _)| *free >= RESIDENT_SLACK).map(|(_, index)| index);
        self.packs_left = if index.is_some() { left } else { 0 };
        index
    }

    /// Returns one of the emptiest slabs, if all slabs together have too much free space.
    fn surplus_slab(&self) -> Option<u32> {
        let slabs = self.all.iter().filter(|slab| slab.has_memory()).count();
        let taken: usize = self.all.iter().map(|slab| slab.taken).sum();
        let tolerated = STORE_SLAB * SLACK_QUARTERS / 4 + slabs * STORE_SLAB / SLACK_DIVISOR;
        if slabs * STORE_SLAB < taken + tolerated {
            return None;
        }
        let in_use = (0..).zip(&self.all).filter(|(_, slab)| slab.extents > 0);
        let mut candidates: Vec<_> = in_use.collect();
        candidates.sort_unstable_by_key(|(_, slab)| slab.taken);
        let mut candidates = candidates.into_iter().take(CANDIDATES);
        candidates.find(|(index, slab)| self.can_evacuate(*index, slab)).map(|(index, _)| index)
    }

    /// Returns whether evacuating a slab frees memory: the slab is fragmented, or its contents fit
    /// into the other slabs.
    fn can_evacuate(&self, index: u32, slab: &Slab) -> bool {
        if slab.is_scattered() {
            return true;
        }
        // Estimate the usable space in the other slabs as if all of this slab's extents had their
        // mean length. An extent cannot span blocks, so the remainder of each block is unusable.
        let mean = slab.taken / slab.extents;
        let blocks = self.blocks.iter().rev().take_while(|(length, ..)| *length >= mean);
        let mut elsewhere = 0;
        blocks.filter(|(_, of, _)| *of != index).any(|(length, ..)| {
            elsewhere += length / mean * mean;
            elsewhere >= slab.taken
        })
    }

    /// Removes and returns the slabs that have no extent in use.
    fn take_empty(&mut self) -> Vec<Slab> {
        let Self { all, blocks, evacuating, .. } = self;
        let mut empty = Vec::new();
        for (index, slab) in (0..).zip(all) {
            if slab.extents == 0 && slab.has_memory() {
                blocks.remove(&(STORE_SLAB, index, 0));
                *evacuating = evacuating.filter(|of| *of != index);
                empty.push(std::mem::take(slab));
            }
        }
        empty
    }
}

/// Converts an offset or a slab number to 32 bits.
fn narrow(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

/// The allocator that all shards of a store share.
#[derive(Debug)]
pub(super) struct SlabPool {
    page_size: usize,
    slabs: Mutex<Slabs>,
}

impl SlabPool {
    pub(super) fn new(page_size: usize) -> Self {
        Self { page_size, slabs: Mutex::default() }
    }

    /// Returns the size of a page in bytes.
    pub(super) const fn page_size(&self) -> usize {
        self.page_size
    }

    /// Allocates a page with unspecified contents.
    pub(super) fn allocate_page(&self) -> Extent {
        self.allocate(self.page_size)
    }

    /// Allocates an extent of [`extent_len`] bytes with unspecified contents.
    pub(super) fn allocate(&self, bytes: usize) -> Extent {
        let length = extent_len(bytes);
        if is_standalone(bytes) {
            let bytes = BytesMut::zeroed(length.max(STORE_SLAB)).split_to(length);
            return Extent { bytes, slab: STANDALONE, at: 0 };
        }
        self.lock().allocate(length)
    }

    /// Allocates a copy of an extent.
    pub(super) fn duplicate(&self, extent: &Extent) -> Extent {
        let mut copy = self.allocate(extent.len());
        copy.copy_from_slice(extent);
        copy
    }

    pub(super) fn deallocate(&self, extent: Extent) {
        if extent.slab != STANDALONE && !extent.bytes.is_empty() {
            self.lock().deallocate(extent);
        }
    }

    /// Starts a *packing*: a series of extra evacuations that tolerates less free space in the
    /// slabs than usual.
    pub(super) fn pack(&self) {
        let mut slabs = self.lock();
        slabs.packs_left = slabs.all.len();
    }

    /// Returns the slab that shards should evacuate, choosing one if that is worthwhile.
    pub(super) fn slab_to_evacuate(&self) -> Option<u32> {
        let mut slabs = self.lock();
        if slabs.evacuating.is_none() {
            slabs.choose();
        }
        slabs.evacuating
    }

    /// Returns unused slabs to the system. Freeing a slab takes milliseconds, so the caller must
    /// hold no lock.
    pub(super) fn release(&self) {
        let empty = self.lock().take_empty();
        drop(empty);
    }

    /// Returns the number of allocated slabs.
    #[cfg(test)]
    pub(super) fn slabs(&self) -> usize {
        self.lock().all.iter().filter(|slab| slab.has_memory()).count()
    }

    fn lock(&self) -> MutexGuard<'_, Slabs> {
        self.slabs.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PAGE: usize = 64 * 1024;

    impl SlabPool {
        /// Verifies all counts, and returns the bytes in use.
        fn check(&self) -> usize {
            let slabs = self.lock();
            let mut blocks = BTreeSet::new();
            for (index, slab) in (0..).zip(&slabs.all) {
                let free: usize = slab.free.values().map(BytesMut::len).sum();
                assert_eq!(free + slab.taken, if slab.has_memory() { STORE_SLAB } else { 0 });
                let ends = slab.free.iter().map(|(at, block)| at + narrow(block.len()));
                assert!(ends.zip(slab.free.keys().skip(1)).all(|(end, next)| end < *next));
                let of_slab = slab.free.iter().map(|(at, block)| (block.len(), index, *at));
                blocks.extend(of_slab.filter(|_| slabs.evacuating != Some(index)));
            }
            assert_eq!(blocks, slabs.blocks);
            slabs.all.iter().map(|slab| slab.taken).sum()
        }

        /// Evacuates slabs as shards do, for as long as that is worthwhile. Returns how many.
        fn evacuate(&self, extents: &mut [Extent]) -> usize {
            let mut evacuated = 0;
            while let Some(slab) = self.slab_to_evacuate() {
                for extent in extents.iter_mut().filter(|extent| extent.is_of(slab)) {
                    let mut place = self.allocate(extent.len());
                    assert!(!place.is_of(slab));
                    place.copy_from_slice(extent);
                    self.deallocate(std::mem::replace(extent, place));
                }
                self.check();
                self.release();
                evacuated += 1;
                assert!(evacuated < 1_000, "the same bytes are moved for ever");
            }
            evacuated
        }
    }

    #[derive(Clone, Debug)]
    enum Step {
        Take(usize),
        GiveBack(usize),
        Evacuate,
    }

    fn a_step() -> impl Strategy<Value = Step> {
        let length =
            prop_oneof![1..5_000usize, 1..500_000usize, 1..STORE_SLAB / STANDALONE_DIVISOR];
        prop_oneof![
            20 => length.prop_map(Step::Take),
            16 => any::<usize>().prop_map(Step::GiveBack),
            1 => Just(Step::Evacuate),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        #[test]
        fn extents_keep_their_contents(
            steps in proptest::collection::vec(a_step(), 1..300),
        ) {
            let pool = SlabPool::new(PAGE);
            let mut extents: Vec<Extent> = Vec::new();
            for (number, step) in (1u64..).zip(steps) {
                match step {
                    Step::Take(bytes) => {
                        let mut extent = pool.allocate(bytes);
                        prop_assert_eq!(extent.len(), extent_len(bytes));
                        let marks = [0, extent.len() - 8];
                        for at in marks {
                            extent[at..at + 8].copy_from_slice(&number.to_le_bytes());
                        }
                        extents.push(extent);
                    }
                    Step::GiveBack(index) if !extents.is_empty() => {
                        let index = index % extents.len();
                        pool.deallocate(extents.swap_remove(index));
                    }
                    Step::GiveBack(_) => {}
                    Step::Evacuate => drop(pool.evacuate(&mut extents)),
                }
                prop_assert_eq!(pool.check(), extents.iter().map(|extent| extent.len()).sum::<usize>());
            }
            pool.evacuate(&mut extents);
            let numbers: BTreeSet<_> = extents.iter().map(|extent| extent[..8].to_vec()).collect();
            prop_assert_eq!(numbers.len(), extents.len());
            prop_assert!(extents.iter().all(|extent| extent[..8] == extent[extent.len() - 8..]));
            let taken = pool.check();
            for extent in extents {
                pool.deallocate(extent);
            }
            prop_assert!(taken == 0 || pool.slabs() > 0);
            pool.release();
            prop_assert_eq!((pool.check(), pool.slabs()), (0, 0));
        }
    }

    #[test]
    fn packing_removes_free_space_that_is_otherwise_tolerated() {
        let pool = SlabPool::new(PAGE);
        let all: Vec<_> = (0..2 * (STORE_SLAB / PAGE)).map(|_| pool.allocate(PAGE)).collect();
        let mut kept = Vec::new();
        for (index, page) in all.into_iter().enumerate() {
            if index % 3 > 0 { kept.push(page) } else { pool.deallocate(page) }
        }
        assert_eq!(pool.evacuate(&mut kept), 0);
        pool.pack();
        assert_eq!(pool.evacuate(&mut kept), 1);
        let resident: usize = pool.lock().all.iter().map(|slab| slab.touched).sum();
        assert_eq!(resident, kept.len() * PAGE);
    }

    #[test]
    fn a_slab_with_few_pages_is_evacuated() {
        let pool = SlabPool::new(PAGE);
        let in_slab = STORE_SLAB / PAGE;
        let mut pages: Vec<_> = (0..3 * in_slab).map(|_| pool.allocate(PAGE)).collect();
        assert_eq!((pool.slabs(), pool.slab_to_evacuate()), (3, None));
        pages.drain(2 * in_slab + in_slab * 9 / 40..).for_each(|page| pool.deallocate(page));
        assert_eq!(pool.slab_to_evacuate(), None, "too little is free");
        pages.drain(in_slab / 4..in_slab).for_each(|page| pool.deallocate(page));
        assert_eq!(pool.evacuate(&mut pages), 1);
        assert_eq!(pool.slabs(), 2);
        assert!(pages.iter().all(|page| !page.is_of(2)));
        for page in pages {
            pool.deallocate(page);
        }
        pool.release();
        assert_eq!(pool.slabs(), 0);
    }

    /// Frees every second extent, which leaves holes too small for longer ones.
    #[test]
    fn scattered_slabs_become_dense_ones() {
        let pool = SlabPool::new(PAGE);
        let mut extents: Vec<_> = (0..10_000).map(|_| pool.allocate(20_000)).collect();
        let before = pool.slabs();
        let mut kept = Vec::new();
        for (index, extent) in extents.drain(..).enumerate() {
            if index % 2 == 0 { kept.push(extent) } else { pool.deallocate(extent) }
        }
        assert!(pool.evacuate(&mut kept) > 0);
        assert!(pool.slabs() <= before / 2 + 2, "{} of {before}", pool.slabs());
        let longer: Vec<_> = (0..kept.len() / 4).map(|_| pool.allocate(30_000)).collect();
        assert!(pool.slabs() <= before * 7 / 8 + 2, "{} of {before}", pool.slabs());
        drop(longer);
    }

    #[test]
    fn a_large_extent_is_standalone() {
        let pool = SlabPool::new(PAGE);
        for bytes in [STORE_SLAB / STANDALONE_DIVISOR + 1, STORE_SLAB, 2 * STORE_SLAB + 1] {
            let extent = pool.allocate(bytes);
            assert!(extent.len() >= bytes && extent.len() < bytes + SYSTEM_PAGE);
            assert!(extent.iter().step_by(SYSTEM_PAGE).all(|byte| *byte == 0));
            assert_eq!(pool.slabs(), 0);
            pool.deallocate(extent);
        }
    }
}
