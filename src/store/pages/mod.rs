//! The storage of entries: pages of one size, to which entries are appended. A `Log` holds all
//! pages of one shard.
//!
//! ```text
//!   small       ▢▢▢▢▣      new plain strings of primary slots  the last page of a queue is
//!   main        ▢▢▢▢▢▢▢▣   used plain strings                  open: entries are appended to it
//!   recent      ▢▢▣        other values of primary slots
//!   reused      ▢▣         such values that were used
//!   replica     ▢▢▢▢▢▣     entries whose primary is another node
//!   retained    ▢▢▣        entries that are exempt from eviction
//!   tombstones  ▢▣         never evicted
//! ```
//!
//! Each row is a *queue* of pages. An entry is *used* if it was accessed again after it was stored.
//! A `Target` names the open page to which an entry is appended, and a `Shape` is the layout of a
//! record in a page.
//!
//! An entry is addressed by a *handle*: its page and offset. Only its slot's hash table of keys
//! points at it, so any entry can be moved by changing one handle. A removed entry leaves a dead
//! range until its page is freed. That happens when all entries in the page are dead, or when
//! eviction or cleaning has moved the remaining live entries to another page. *Cleaning* gathers
//! the live entries of sparse pages in a *compacted* page, which a queue has open in addition to
//! its last page. Only the last entry of a queue is replaced without a dead range.
//!
//! A large value is stored *outside* the pages, and only a small entry, its *head*, is in a page.
//! The *weight* of an entry is its bytes, including its outside value. `segments` tracks the age of
//! the entries within a page.
//!
//! Beyond 4 GiB in one of the 64 store shards, an entry takes about 7 bytes more. At 4 billion
//! entries, a store shard answers `OOM`. Expiry and compaction walk a shard's list of pages under
//! its lock, so their pauses grow with it.
//!
//! # Decision: entries live in a log of pages, in S3-FIFO order
//!
//! Appending to pages that are emptied in eviction order (Yang et al., SOSP 2023) needs little
//! overhead for each entry. Pages are cut from larger *slabs*, and returning those to the system
//! limits fragmentation. Replicas evict when their primary does, because only it sees all reads.
//! The price: surviving entries are copied.
//!
//! *Rejected:* size classes, whose layout conflicts with the order of eviction.

mod segments;

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use chickadee_base::types::{BlocksMut, Kind, RecordRef, Version, WallMillis};
pub(super) use segments::Segment;
use segments::{Position, Segments};

use super::budget::Budget;
use super::entry::{self, EntryRef, Shape, SideNumbers, SideTables};
use super::handle::Handle;
use super::large_values::{OutsideValue, OutsideValues};
use super::order::Order;
use super::queue::{Queue, Target};
use super::slabs::{Extent, SlabPool};
use super::stamps::{Stamp, Stamps};
use super::table::NEVER;

/// An entry takes at most 1/N of its page; a larger value is stored outside the pages.
const INSIDE_DIVISOR: usize = 8;

/// A page and its metadata.
#[derive(Debug)]
struct Page {
    /// The contents; empty if the page number is vacant.
    bytes: Extent,
    queue: Queue,
    /// Whether entries are still appended.
    is_open: bool,
    /// The offset at which the next entry is appended.
    used: usize,
    /// Bytes of live entries.
    live: usize,
    /// The wall time, in milliseconds, from which a scan for expired entries is worth its cost.
    scan_from: u64,
    /// A lower bound of the clocks of the tombstones in this page.
    oldest: u64,
    segments: Segments,
    /// A number that is unique among all pages that this log has opened.
    serial: u64,
}

impl Page {
    fn new(bytes: Extent, queue: Queue, ticket: u64, serial: u64) -> Self {
        Self {
            bytes,
            queue,
            is_open: true,
            used: 0,
            live: 0,
            scan_from: NEVER,
            oldest: NEVER,
            segments: Segments::new(ticket),
            serial,
        }
    }
}

/// The pages of a shard.
#[derive(Debug)]
pub(super) struct Log {
    pool: Arc<SlabPool>,
    order: Arc<Order>,
    pages: Vec<Page>,
    /// Numbers that have no page.
    vacant: Vec<u32>,
    queues: [VecDeque<u32>; Queue::COUNT],
    open: [Option<u32>; Queue::COUNT],
    compacted: [Option<u32>; Queue::COUNT],
    /// Bytes of live entries by queue, including their outside values.
    weight: [usize; Queue::COUNT],
    /// Live entries by queue.
    entries: [usize; Queue::COUNT],
    /// The bytes appended to each queue that have not been added to the queue's clock yet. That
    /// clock counts the bytes that all shards have appended to the queue.
    unreported: [usize; Queue::COUNT],
    /// Bytes without a live entry in pages that are not open.
    dead: usize,
    in_use: usize,
    opened: u64,
    side_tables: SideTables,
}

impl Log {
    pub(super) fn new(budget: &Budget) -> Self {
        let pool = budget.pool();
        let outside = OutsideValues::new(Arc::clone(&pool));
        Self {
            pool,
            order: Arc::clone(budget.order()),
            pages: Vec::new(),
            vacant: Vec::new(),
            queues: [const { VecDeque::new() }; Queue::COUNT],
            open: [None; Queue::COUNT],
            compacted: [None; Queue::COUNT],
            weight: [0; Queue::COUNT],
            entries: [0; Queue::COUNT],
            unreported: [0; Queue::COUNT],
            dead: 0,
            in_use: 0,
            opened: 0,
            side_tables: SideTables { outside, stamps: Stamps::default() },
        }
    }

    /// Returns the bytes charged for a page.
    pub(super) fn page_cost(&self) -> usize {
        self.pool.page_size() + size_of::<Page>()
    }

    /// Returns the bytes charged for pages and outside values.
    pub(super) fn bytes(&self) -> usize {
        self.in_use * self.page_cost() + self.side_tables.outside.bytes()
    }

    /// Returns the bytes of dead entries and unused tails in closed pages.
    pub(super) const fn dead(&self) -> usize {
        self.dead
    }

    /// Returns the number of allocated pages.
    pub(super) const fn pages_in_use(&self) -> usize {
        self.in_use
    }

    /// Returns the number of pages that were ever opened.
    pub(super) const fn opened(&self) -> u64 {
        self.opened
    }

    /// Returns the number of live entries in a queue.
    pub(super) const fn entries(&self, queue: Queue) -> usize {
        self.entries[queue.index()]
    }

    /// Returns the bytes of live entries in a queue, including their outside values.
    pub(super) const fn weight(&self, queue: Queue) -> usize {
        self.weight[queue.index()]
    }

    /// Returns the bytes charged for the largest outside value, and its key.
    pub(super) fn largest(&mut self) -> Option<(usize, &[u8])> {
        self.side_tables.outside.largest()
    }

    /// Returns the number of pages in a queue.
    pub(super) fn pages_of(&self, queue: Queue) -> usize {
        self.queues[queue.index()].len()
    }

    /// Returns whether an entry of `bytes` bytes is small enough to be stored in a page.
    pub(super) fn is_inside(&self, bytes: usize) -> bool {
        bytes <= self.pool.page_size() / INSIDE_DIVISOR
    }

    /// Returns whether a key and a value of these lengths are certain to be stored outside, however
    /// few bytes the entry's metadata takes.
    pub(super) fn is_outside(&self, key: usize, value: usize) -> bool {
        key > usize::from(u8::MAX) || !self.is_inside(key + value)
    }

    /// Returns the shape of a record in pages of this size.
    #[inline]
    pub(super) fn shape(&self, record: &RecordRef<'_>) -> Shape {
        let numbered = self.side_tables.stamps.fits(Stamp::of(record.version));
        Shape::of(record, self.pool.page_size() / INSIDE_DIVISOR, numbered)
    }

    /// Returns the shape of the head of an outside value, for which `outside` bytes are charged.
    pub(super) fn head_shape(
        &self,
        kind: Option<Kind>,
        version: Version,
        expires_at: Option<WallMillis>,
        outside: usize,
    ) -> Shape {
        Shape::of_head(kind, expires_at, self.side_tables.stamps.fits(Stamp::of(version)), outside)
    }

    /// Returns the entry of a handle.
    #[inline]
    pub(super) fn entry(&self, handle: Handle) -> EntryRef<'_> {
        EntryRef::new(self.bytes_from(handle), &self.side_tables)
    }

    /// Returns the bytes from the start of an entry to the end of its page.
    #[inline]
    pub(super) fn bytes_from(&self, handle: Handle) -> &[u8] {
        &self.pages[handle.page() as usize].bytes[handle.offset()..]
    }

    fn bytes_mut(&mut self, handle: Handle) -> &mut [u8] {
        &mut self.pages[handle.page() as usize].bytes[handle.offset()..]
    }

    /// Returns the queue of an entry.
    pub(super) fn queue_of(&self, handle: Handle) -> Queue {
        self.queue_of_page(handle.page())
    }

    /// Returns the queue of a page.
    pub(super) fn queue_of_page(&self, number: u32) -> Queue {
        self.pages[number as usize].queue
    }

    /// Counts an access to an entry, for the eviction policy.
    pub(super) fn touch(&mut self, handle: Handle) {
        entry::touch(self.bytes_mut(handle));
    }

    /// Sets the use count of an entry.
    pub(super) fn set_uses(&mut self, handle: Handle, uses: u8) {
        entry::set_uses(self.bytes_mut(handle), uses);
    }

    /// Overwrites an entry with a record that is not longer. This counts as an access for the
    /// eviction policy.
    pub(super) fn overwrite(&mut self, handle: Handle, record: &RecordRef<'_>, shape: Shape) {
        self.lower_sweep_bounds(handle.page(), record.expires_at, record.version.clock);
        let old = entry::stamp_number(self.bytes_mut(handle));
        let stamp = Stamp::of(record.version);
        let kept = old.filter(|number| self.side_tables.stamps.get(*number) == stamp);
        let number = kept.unwrap_or_else(|| self.intern_stamp(stamp, shape));
        let bytes = self.bytes_mut(handle);
        let uses = entry::uses(bytes) + 1;
        let outside = entry::outside_number(bytes).unwrap_or(0);
        shape.write(bytes, record, uses, SideNumbers { stamp: number, outside });
        if let Some(old) = old.filter(|_| kept.is_none()) {
            self.side_tables.stamps.release(old);
        }
    }

    /// Like [`Self::overwrite`], for an outside value whose extent fits the record.
    #[inline(never)]
    pub(super) fn refill(&mut self, handle: Handle, record: &RecordRef<'_>, shape: Shape) {
        let number = entry::outside_number(self.bytes_from(handle)).expect("the value is outside");
        self.side_tables.outside.refill(number, record);
        self.overwrite(handle, record, shape);
    }

    /// Lends an entry's value, if that is outside and contiguous.
    pub(super) fn lend(&mut self, handle: Handle) -> Option<Bytes> {
        let number = entry::outside_number(self.bytes_from(handle))?;
        self.side_tables.outside.lend(number)
    }

    /// Returns the outside values.
    pub(super) const fn outside(&self) -> &OutsideValues {
        &self.side_tables.outside
    }

    /// Returns the outside values mutably, for changing one that no entry in a page refers to.
    pub(super) const fn outside_mut(&mut self) -> &mut OutsideValues {
        &mut self.side_tables.outside
    }

    /// Calls `change` on the blocks of an entry's outside value, and returns its result.
    pub(super) fn change_outside(
        &mut self,
        handle: Handle,
        change: &mut dyn FnMut(&mut dyn BlocksMut) -> bool,
    ) -> bool {
        let Some(number) = entry::outside_number(self.bytes_from(handle)) else { return false };
        let queue = self.queue_of(handle).index();
        let before = self.side_tables.outside.bytes();
        let is_changed = self.side_tables.outside.change(number, change);
        self.weight[queue] = self.weight[queue] + self.side_tables.outside.bytes() - before;
        is_changed
    }

    /// Overwrites an entry with a shorter record. This counts as an access for the eviction policy.
    /// The entry's remaining bytes become dead.
    pub(super) fn shrink(&mut self, handle: Handle, record: &RecordRef<'_>, shape: Shape) {
        let left = entry::len(self.bytes_mut(handle)) - shape.len;
        self.overwrite(handle, record, shape);
        entry::mark_dead(&mut self.bytes_mut(handle)[shape.len..], left);
        self.weight[self.queue_of(handle).index()] -= left;
        self.subtract_live(handle.page(), left);
    }

    /// Adds a reference to a stamp (the term and origin of a version) and returns its number; 0 if
    /// the shape stores the stamp inline.
    fn intern_stamp(&mut self, stamp: Stamp, shape: Shape) -> u16 {
        let number =
            if shape.is_numbered() { self.side_tables.stamps.take(stamp) } else { Some(0) };
        number.expect("BUG: a shape needs a stamp number, but all numbers are in use")
    }

    /// Lowers a page's expiry and tombstone bounds, so that the scans for expired entries and for
    /// old tombstones do not skip the page.
    fn lower_sweep_bounds(&mut self, page: u32, expires_at: Option<WallMillis>, clock: u64) {
        let page = &mut self.pages[page as usize];
        if let Some(WallMillis(expiry)) = expires_at {
            page.scan_from = page.scan_from.min(expiry);
        }
        if page.queue == Queue::Tombstones {
            page.oldest = page.oldest.min(clock);
        }
    }

    pub(super) const fn open_page(&self, target: Target) -> Option<u32> {
        match target {
            Target::End(queue) => self.open[queue.index()],
            Target::Compacted(queue) => self.compacted[queue.index()],
        }
    }

    /// Returns the bytes that can be appended before a new page must be opened.
    pub(super) fn remaining(&self, target: Target) -> usize {
        self.open_page(target)
            .map_or(0, |page| self.pool.page_size() - self.pages[page as usize].used)
    }

    /// Closes the target's open page and opens a new one. A compacted page is inserted into its
    /// queue at `position`, or at the front if that is `None`. Any other page goes to the end of
    /// its queue, and `position` is ignored.
    pub(super) fn open(&mut self, target: Target, position: Option<Position>) {
        if let Some(closed) = self.close(target) {
            self.free_if_empty(closed);
        }
        let queue = target.queue();
        let position = position.filter(|_| matches!(target, Target::Compacted(_)));
        let ticket = position.map_or_else(|| self.order.advance(queue, 1), |it| it.ticket);
        let page = Page::new(self.pool.allocate_page(), queue, ticket, self.opened);
        self.opened += 1;
        let number = self.vacant.pop().unwrap_or_else(|| {
            u32::try_from(self.pages.len()).expect("a shard has less than 256 TiB")
        });
        match self.pages.get_mut(number as usize) {
            Some(vacant) => *vacant = page,
            None => self.pages.push(page),
        }
        self.in_use += 1;
        let order = &mut self.queues[queue.index()];
        match target {
            Target::End(_) => {
                self.open[queue.index()] = Some(number);
                order.push_back(number);
            }
            Target::Compacted(_) => {
                self.compacted[queue.index()] = Some(number);
                order.insert(position.map_or(0, |it| it.index).min(order.len()), number);
            }
        }
    }

    /// Moves all pages of the retained queue to the front of the main queue.
    pub(super) fn release_retained(&mut self) {
        for target in [Target::End(Queue::Retained), Target::Compacted(Queue::Retained)] {
            if let Some(closed) = self.close(target) {
                self.free_if_empty(closed);
            }
        }
        for page in self.pages.iter_mut().filter(|page| page.queue == Queue::Retained) {
            page.queue = Queue::Main;
        }
        let [retained, main] = [Queue::Retained, Queue::Main].map(Queue::index);
        let mut pages = std::mem::take(&mut self.queues[retained]);
        pages.append(&mut self.queues[main]);
        self.queues[main] = pages;
        self.weight[main] += std::mem::take(&mut self.weight[retained]);
        self.entries[main] += std::mem::take(&mut self.entries[retained]);
    }

    /// Closes and frees the open pages that have no live entry.
    pub(super) fn free_empty_open_pages(&mut self) {
        let queues = Queue::VALUES.into_iter().chain([Queue::Tombstones]);
        for target in queues.flat_map(|queue| [Target::End(queue), Target::Compacted(queue)]) {
            if let Some(number) = self.open_page(target).filter(|number| self.live(*number) == 0) {
                self.close(target);
                self.free_if_empty(number);
            }
        }
    }

    /// Closes the target's open page, and returns its number.
    fn close(&mut self, target: Target) -> Option<u32> {
        let number = match target {
            Target::End(queue) => self.open[queue.index()].take(),
            Target::Compacted(queue) => self.compacted[queue.index()].take(),
        }?;
        let page = &mut self.pages[number as usize];
        page.is_open = false;
        self.dead += self.pool.page_size() - page.live;
        Some(number)
    }

    /// Appends a record, which must fit into the target's open page.
    pub(super) fn append(
        &mut self,
        target: Target,
        record: &RecordRef<'_>,
        shape: Shape,
        uses: u8,
    ) -> Handle {
        let outside = if shape.is_outside() { self.side_tables.outside.add(record) } else { 0 };
        self.append_with(target, record, shape, uses, outside)
    }

    /// Appends the head of an outside value, which must fit into the target's open page.
    pub(super) fn append_value(
        &mut self,
        target: Target,
        head: &RecordRef<'_>,
        shape: Shape,
        uses: u8,
        value: OutsideValue,
    ) -> Handle {
        let outside = self.side_tables.outside.put(value);
        self.append_with(target, head, shape, uses, outside)
    }

    fn append_with(
        &mut self,
        target: Target,
        record: &RecordRef<'_>,
        shape: Shape,
        uses: u8,
        outside: u32,
    ) -> Handle {
        let stamp = self.intern_stamp(Stamp::of(record.version), shape);
        let handle = self.extend(target, shape.len, shape.charged());
        shape.write(self.bytes_mut(handle), record, uses, SideNumbers { stamp, outside });
        self.lower_sweep_bounds(handle.page(), record.expires_at, record.version.clock);
        handle
    }

    /// Allocates `length` bytes in the target's open page, for an entry of this weight.
    fn extend(&mut self, target: Target, length: usize, weight: usize) -> Handle {
        let number = self.open_page(target).expect("the caller has opened a page");
        let page = &mut self.pages[number as usize];
        let handle = Handle::new(number, page.used);
        page.used += length;
        page.live += length;
        self.weight[target.queue().index()] += weight;
        self.entries[target.queue().index()] += 1;
        self.record_age(handle, target, weight);
        handle
    }

    /// Moves an entry to the target's open page, where it must fit. Its old bytes become dead.
    pub(super) fn relocate(&mut self, from: Handle, target: Target, uses: u8) -> Handle {
        let length = self.entry(from).len();
        let weight = self.entry(from).charged();
        self.weight[self.queue_of(from).index()] -= weight;
        self.entries[self.queue_of(from).index()] -= 1;
        let to = self.extend(target, length, weight);
        let pages = [from, to].map(|handle| handle.page() as usize);
        let [source, destination] =
            self.pages.get_disjoint_mut(pages).expect("an entry moves to another page");
        let bytes = &mut destination.bytes[to.offset()..];
        bytes[..length].copy_from_slice(&source.bytes[from.offset()..from.offset() + length]);
        entry::set_uses(bytes, uses);
        let source = &mut source.bytes[from.offset()..];
        entry::kill(source);
        self.subtract_live(from.page(), length);
        let (expires_at, clock) = {
            let entry = self.entry(to);
            (entry.expires_at(), entry.version().clock)
        };
        self.lower_sweep_bounds(to.page(), expires_at, clock);
        to
    }

    /// Marks an entry dead. Its bytes are unusable until its page is freed.
    pub(super) fn kill(&mut self, handle: Handle) {
        if let Some(value) = self.take_value(handle) {
            self.free_value(value);
        }
    }

    /// Returns whether nothing was appended to a target after this entry.
    pub(super) fn is_last(&self, target: Target, handle: Handle) -> bool {
        self.open_page(target) == Some(handle.page())
            && handle.offset() + self.entry(handle).len() == self.pages[handle.page() as usize].used
    }

    /// Removes the last entry of an open page, so that the next entry gets its bytes and its
    /// handle. No walk of that page may be in progress: it would resume inside an entry.
    pub(super) fn pop(&mut self, last: Handle) {
        self.kill(last);
        let page = &mut self.pages[last.page() as usize];
        page.used = last.offset();
        page.segments.truncate(page.used);
    }

    /// Frees an outside value that was removed.
    pub(super) fn free_value(&mut self, value: OutsideValue) {
        self.side_tables.outside.deallocate(value);
    }

    /// Returns whether removed collections wait to be freed.
    pub(super) const fn is_freeing(&self) -> bool {
        self.side_tables.outside.is_freeing()
    }

    /// Frees up to `blocks` blocks of removed collections. Returns `false` if there are none.
    pub(super) fn free_blocks(&mut self, blocks: usize) -> bool {
        self.side_tables.outside.free(blocks)
    }

    /// Like [`Log::kill`], but returns the entry's outside value instead of freeing it.
    pub(super) fn take_value(&mut self, handle: Handle) -> Option<OutsideValue> {
        self.weight[self.queue_of(handle).index()] -= self.entry(handle).charged();
        self.entries[self.queue_of(handle).index()] -= 1;
        let bytes = self.bytes_mut(handle);
        let outside = entry::outside_number(bytes);
        let stamp = entry::stamp_number(bytes);
        let length = entry::len(bytes);
        entry::kill(bytes);
        if let Some(number) = stamp {
            self.side_tables.stamps.release(number);
        }
        self.subtract_live(handle.page(), length);
        outside.map(|number| self.side_tables.outside.take(number))
    }

    fn subtract_live(&mut self, number: u32, length: usize) {
        let page = &mut self.pages[number as usize];
        page.live -= length;
        if !page.is_open {
            self.dead += length;
        }
        self.free_if_empty(number);
    }

    /// Frees a closed page that has no live entry. A page that eviction is emptying is in no queue,
    /// and is left for eviction to free.
    fn free_if_empty(&mut self, number: u32) {
        let page = &self.pages[number as usize];
        if page.is_open || page.live > 0 {
            return;
        }
        let order = &mut self.queues[page.queue.index()];
        if let Some(at) = order.iter().position(|queued| *queued == number) {
            order.remove(at);
            self.vacate(number);
        }
    }

    /// Frees a page that was taken out of its queue and has no live entry left.
    pub(super) fn free(&mut self, number: u32) {
        debug_assert_eq!(self.pages[number as usize].live, 0, "BUG: a page has entries left");
        self.vacate(number);
    }

    fn vacate(&mut self, number: u32) {
        let page = &mut self.pages[number as usize];
        let bytes = std::mem::take(&mut page.bytes);
        page.used = 0;
        page.scan_from = NEVER;
        page.oldest = NEVER;
        self.dead -= self.pool.page_size();
        self.in_use -= 1;
        self.vacant.push(number);
        self.pool.deallocate(bytes);
    }

    /// Moves about `limit` bytes of pages and outside values out of a slab, one of the large
    /// allocations from which the pool takes their memory.
    pub(super) fn evacuate_slab(&mut self, slab: u32, limit: usize) {
        let pages = self.pages.iter_mut().map(|page| &mut page.bytes);
        let leaving =
            pages.chain(self.side_tables.outside.extents_mut()).filter(|extent| extent.is_of(slab));
        let mut moved = 0;
        for extent in leaving {
            if moved >= limit {
                return;
            }
            moved += extent.len();
            let copy = self.pool.duplicate(extent);
            self.pool.deallocate(std::mem::replace(extent, copy));
        }
    }

    /// Returns the bytes of live entries in a page.
    pub(super) fn live(&self, number: u32) -> usize {
        self.pages[number as usize].live
    }

    /// Returns the next live entry of a page from offset `at`, and advances `at` past it.
    pub(super) fn next_entry(&self, number: u32, at: &mut usize) -> Option<Handle> {
        let page = &self.pages[number as usize];
        while *at < page.used {
            let offset = *at;
            let bytes = &page.bytes[offset..];
            *at += entry::len(bytes);
            if !entry::is_dead(bytes) {
                return Some(Handle::new(number, offset));
            }
        }
        None
    }

    /// Returns the pages that are due for an expiry scan, and the time when the next one is due.
    /// `taken_out` is the page that eviction is emptying, if any: it is in no queue, but is
    /// considered too.
    pub(super) fn due(&self, now: WallMillis, taken_out: Option<u32>) -> (Vec<u32>, u64) {
        let mut due = Vec::new();
        let mut next = NEVER;
        for number in self.queues.iter().flatten().chain(&taken_out) {
            let scan_from = self.pages[*number as usize].scan_from;
            if scan_from <= now.0 {
                due.push(*number);
            } else {
                next = next.min(scan_from);
            }
        }
        (due, next)
    }

    /// Returns the serial that distinguishes a page from earlier ones with its number; `None` if
    /// the number is vacant.
    pub(super) fn serial(&self, number: u32) -> Option<u64> {
        let page = self.pages.get(number as usize).filter(|page| !page.bytes.is_empty());
        page.map(|page| page.serial)
    }

    /// Sets the time at which a page is due for an expiry scan.
    pub(super) fn set_scan_from(&mut self, number: u32, scan_from: u64) {
        self.pages[number as usize].scan_from = scan_from;
    }

    /// Returns the time at which a page is due for an expiry scan.
    pub(super) fn scan_from(&self, number: u32) -> u64 {
        self.pages.get(number as usize).map_or(NEVER, |page| page.scan_from)
    }

    /// Returns the pages that may have a tombstone with a clock below `bound`.
    pub(super) fn with_tombstones_below(&self, bound: u64) -> Vec<u32> {
        let order = &self.queues[Queue::Tombstones.index()];
        let old = |number: &&u32| self.pages[**number as usize].oldest < bound;
        order.iter().filter(old).copied().collect()
    }

    /// Sets the lowest clock of a page's tombstones.
    pub(super) fn set_oldest(&mut self, number: u32, oldest: u64) {
        if let Some(page) = self.pages.get_mut(number as usize) {
            page.oldest = oldest;
        }
    }

    /// Returns the extents of all pages and of all outside values, for the caller to free in steps.
    pub(super) fn into_parts(self) -> (Vec<Extent>, Vec<Extent>) {
        let pages = self.pages.into_iter().map(|page| page.bytes).filter(|page| !page.is_empty());
        (pages.collect(), self.side_tables.outside.into_extents())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    impl Log {
        /// Makes the pages below this number count as taken, without allocating them.
        pub(in super::super) fn skip_to_page(&mut self, number: usize) {
            self.vacant.clear();
            self.pages.resize_with(number, || Page::new(Extent::default(), Queue::Small, 0, 0));
        }

        /// Verifies every sum, and returns the number of live entries.
        pub(in super::super) fn check(&self, taken_out: Option<u32>) -> usize {
            let mut weight = [0; Queue::COUNT];
            let mut dead = 0;
            let mut entries = 0;
            let mut outside = 0;
            let mut stamped = BTreeMap::<_, u32>::new();
            for number in self.queues.iter().flatten().chain(&taken_out) {
                let page = &self.pages[*number as usize];
                let mut at = 0;
                let mut bytes = 0;
                while let Some(handle) = self.next_entry(*number, &mut at) {
                    let raw = &page.bytes[handle.offset()..];
                    bytes += entry::len(raw);
                    outside += usize::from(entry::outside_number(raw).is_some());
                    *stamped.entry(entry::stamp_number(raw)).or_default() += 1;
                    entries += 1;
                    weight[page.queue.index()] += self.entry(handle).charged();
                    assert!(self.entry(handle).expires_at().is_none() || page.scan_from != NEVER);
                }
                assert_eq!(at, page.used);
                assert_eq!(bytes, page.live);
                assert!(page.is_open || page.live > 0 || taken_out == Some(*number));
                dead += if page.is_open { 0 } else { self.pool.page_size() - bytes };
            }
            assert_eq!(
                (weight, dead, outside),
                (self.weight, self.dead, self.side_tables.outside.count())
            );
            for (number, count) in self.side_tables.stamps.counts() {
                assert_eq!(stamped.get(&Some(number)).copied().unwrap_or(0), count);
            }
            assert_eq!(self.entries.iter().sum::<usize>(), entries);
            let queued = self.queues.iter().map(VecDeque::len).sum::<usize>();
            assert_eq!(queued + usize::from(taken_out.is_some()), self.in_use);
            entries
        }
    }
}
