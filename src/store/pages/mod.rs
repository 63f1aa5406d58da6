//! Where entries live: pages of one size, each a log that entries are appended to.
//!
//! ```text
//!   small       ▢▢▢▢▣      entries as primary that came lately     the last page of a queue is
//!   main        ▢▢▢▢▢▢▢▣   entries as primary that were used       open: it takes what comes next
//!   replica     ▢▢▢▢▢▣     entries whose primary is another node
//!   retained    ▢▢▣        entries that are exempt from eviction
//!   tombstones  ▢▣         never evicted
//! ```
//!
//! An entry is named by its page and offset, and nothing but its slot's table points at it, so that
//! any entry may be moved by changing one number. Where an entry dies a dead stretch remains until
//! its page is freed: because all in it are dead, or because the eviction or the cleaner walked it
//! and moved what is to stay.

mod segments;

use std::collections::VecDeque;
use std::sync::Arc;

use crate::types::{BlocksMut, Kind, RecordRef, Version, WallMillis};

use super::budget::Budget;
use super::entry::{self, EntryRef, Named, Numbers, Shape, head};
use super::handle::{Handle, PAGES_MAX};
use super::large_values::{Kept, Outside};
use super::order::Order;
use super::queue::{Queue, Target};
use super::slabs::{Extent, SlabPool};
use super::stamps::{Stamp, Stamps};
use super::table::NEVER;
use segments::{Position, Segments};

pub(super) use segments::Segment;

/// An entry takes at most this part of its page; what is larger stands outside.
const INSIDE_PART: usize = 8;
/// Pages kept for what is to stay of others and for what other nodes send.
const PAGES_MARGIN: usize = 4096;

/// A page and what is known of it.
#[derive(Debug)]
struct Page {
    /// Empty where the number is vacant.
    bytes: Extent,
    queue: Queue,
    /// Whether entries are still appended.
    is_open: bool,
    /// Bytes that entries were appended to.
    used: usize,
    /// Bytes of live entries.
    live: usize,
    /// Wall milliseconds from which a look for expired entries is worth its cost.
    scan_from: u64,
    /// At most the lowest clock of a tombstone here.
    oldest: u64,
    segments: Segments,
    /// Another one for each page that was ever opened.
    serial: u64,
}

/// The pages of a shard.
#[derive(Debug)]
pub(super) struct Log {
    pool: Arc<SlabPool>,
    order: Arc<Order>,
    pages: Vec<Page>,
    /// Numbers that have no page.
    vacant: Vec<u16>,
    queues: [VecDeque<u16>; Queue::COUNT],
    open: [Option<u16>; Queue::COUNT],
    gathered: [Option<u16>; Queue::COUNT],
    /// Bytes of live entries by queue, those outside included.
    weight: [usize; Queue::COUNT],
    /// Live entries by queue.
    entries: [usize; Queue::COUNT],
    /// Bytes appended to each queue that its clock does not count yet.
    unreported: [usize; Queue::COUNT],
    /// Bytes without a live entry in pages that are not open.
    dead: usize,
    in_use: usize,
    opened: u64,
    named: Named,
}

impl Log {
    pub(super) fn new(budget: &Budget) -> Self {
        let pool = budget.pool();
        let outside = Outside::new(Arc::clone(&pool));
        Self {
            pool,
            order: Arc::clone(budget.order()),
            pages: Vec::new(),
            vacant: Vec::new(),
            queues: [const { VecDeque::new() }; Queue::COUNT],
            open: [None; Queue::COUNT],
            gathered: [None; Queue::COUNT],
            weight: [0; Queue::COUNT],
            entries: [0; Queue::COUNT],
            unreported: [0; Queue::COUNT],
            dead: 0,
            in_use: 0,
            opened: 0,
            named: Named { outside, stamps: Stamps::default() },
        }
    }

    /// Bytes charged for a page.
    pub(super) fn page_cost(&self) -> usize {
        self.pool.page_size() + size_of::<Page>()
    }

    /// Bytes charged: pages, and what stands outside.
    pub(super) fn bytes(&self) -> usize {
        self.in_use * self.page_cost() + self.named.outside.bytes()
    }

    /// Bytes of dead entries and of unused ends in pages that are not open.
    pub(super) const fn dead(&self) -> usize {
        self.dead
    }

    /// The number of pages that were ever opened.
    pub(super) const fn opened(&self) -> u64 {
        self.opened
    }

    /// The number of live entries in a queue.
    pub(super) const fn entries(&self, queue: Queue) -> usize {
        self.entries[queue.index()]
    }

    /// Bytes of live entries in a queue, those outside included.
    pub(super) const fn weight(&self, queue: Queue) -> usize {
        self.weight[queue.index()]
    }

    /// Bytes charged for the largest value outside, and its key.
    pub(super) fn largest(&mut self) -> Option<(usize, &[u8])> {
        self.named.outside.largest()
    }

    /// The pages of a queue.
    pub(super) fn pages_of(&self, queue: Queue) -> usize {
        self.queues[queue.index()].len()
    }

    /// Whether entries of so many bytes stand in pages.
    pub(super) fn is_inside(&self, bytes: usize) -> bool {
        bytes <= self.pool.page_size() / INSIDE_PART
    }

    /// Whether a value stands outside whatever its head is.
    pub(super) fn is_outside(&self, key: usize, value: usize) -> bool {
        key > usize::from(u8::MAX) || !self.is_inside(key + value)
    }

    /// Whether the shard may have no more pages: an entry is named by four bytes.
    pub(super) const fn is_full(&self) -> bool {
        self.in_use + PAGES_MARGIN >= PAGES_MAX
    }

    /// The shape of a record in pages of this size.
    #[inline]
    pub(super) fn shape(&self, record: &RecordRef<'_>) -> Shape {
        let numbered = self.named.stamps.fits(Stamp::of(record.version));
        Shape::of(record, self.pool.page_size() / INSIDE_PART, numbered)
    }

    /// The shape of the head of what stands outside, where so many bytes are charged for that.
    pub(super) fn head_shape(
        &self,
        kind: Option<Kind>,
        (version, expires_at): (Version, Option<WallMillis>),
        outside: usize,
    ) -> Shape {
        let head = head(kind, version, expires_at);
        Shape::of(&head, 0, self.named.stamps.fits(Stamp::of(version))).with_outside(outside)
    }

    /// The entry of a handle.
    #[inline]
    pub(super) fn entry(&self, handle: Handle) -> EntryRef<'_> {
        EntryRef::new(self.bytes_from(handle), &self.named)
    }

    /// The bytes of a page from an entry on.
    #[inline]
    pub(super) fn bytes_from(&self, handle: Handle) -> &[u8] {
        &self.pages[usize::from(handle.page())].bytes[handle.offset()..]
    }

    fn bytes_mut(&mut self, handle: Handle) -> &mut [u8] {
        &mut self.pages[usize::from(handle.page())].bytes[handle.offset()..]
    }

    /// The queue in which an entry stands.
    pub(super) fn queue_of(&self, handle: Handle) -> Queue {
        self.queue_of_page(handle.page())
    }

    /// The queue of a page.
    pub(super) fn queue_of_page(&self, number: u16) -> Queue {
        self.pages[usize::from(number)].queue
    }

    /// Counts a use.
    pub(super) fn touch(&mut self, handle: Handle) {
        entry::touch(self.bytes_mut(handle));
    }

    /// Writes another record that is no longer over an entry, and counts a use.
    pub(super) fn overwrite(&mut self, handle: Handle, record: &RecordRef<'_>, shape: Shape) {
        self.note(handle.page(), record.expires_at, record.version.clock);
        let old = entry::stamp_number(self.bytes_mut(handle));
        let stamp = Stamp::of(record.version);
        let kept = old.filter(|number| self.named.stamps.get(*number) == stamp);
        let number = kept.unwrap_or_else(|| self.number(stamp, shape));
        let bytes = self.bytes_mut(handle);
        let (uses, outside) = (entry::uses(bytes) + 1, entry::outside_number(bytes).unwrap_or(0));
        shape.write(bytes, record, uses, Numbers { stamp: number, outside });
        if let Some(old) = old.filter(|_| kept.is_none()) {
            self.named.stamps.give_back(old);
        }
    }

    /// The values outside the pages.
    pub(super) const fn outside(&self) -> &Outside {
        &self.named.outside
    }

    /// The same, for a value that has no entry.
    pub(super) const fn outside_mut(&mut self) -> &mut Outside {
        &mut self.named.outside
    }

    /// Changes the blocks that an entry has outside. Gives what `change` says.
    pub(super) fn change_outside(
        &mut self,
        handle: Handle,
        change: &mut dyn FnMut(&mut dyn BlocksMut) -> bool,
    ) -> bool {
        let Some(number) = entry::outside_number(self.bytes_from(handle)) else { return false };
        let (queue, before) = (self.queue_of(handle).index(), self.named.outside.bytes());
        let is_changed = self.named.outside.change(number, change);
        self.weight[queue] = self.weight[queue] + self.named.outside.bytes() - before;
        is_changed
    }

    /// Writes a shorter record over an entry, and counts a use. What it takes less is dead.
    pub(super) fn shrink(&mut self, handle: Handle, record: &RecordRef<'_>, shape: Shape) {
        let left = entry::len(self.bytes_mut(handle)) - shape.len;
        self.overwrite(handle, record, shape);
        entry::bury(&mut self.bytes_mut(handle)[shape.len..], left);
        self.weight[self.queue_of(handle).index()] -= left;
        self.lose(handle.page(), left);
    }

    /// The number of a stamp for one more entry of this shape; 0 if it needs none.
    fn number(&mut self, stamp: Stamp, shape: Shape) -> u16 {
        let number = if shape.is_numbered() { self.named.stamps.take(stamp) } else { Some(0) };
        number.expect("BUG: a shape has a number that no stamp has")
    }

    /// Lowers what a page tells the sweeps, so that they do not pass over an entry.
    fn note(&mut self, page: u16, expires_at: Option<WallMillis>, clock: u64) {
        let page = &mut self.pages[usize::from(page)];
        if let Some(WallMillis(expiry)) = expires_at {
            page.scan_from = page.scan_from.min(expiry);
        }
        if page.queue == Queue::Tombstones {
            page.oldest = page.oldest.min(clock);
        }
    }

    const fn open_page(&self, target: Target) -> Option<u16> {
        match target {
            Target::End(queue) => self.open[queue.index()],
            Target::Gathered(queue) => self.gathered[queue.index()],
        }
    }

    /// Bytes that can be appended before a page must be opened.
    pub(super) fn room(&self, target: Target) -> usize {
        self.open_page(target)
            .map_or(0, |page| self.pool.page_size() - self.pages[usize::from(page)].used)
    }

    /// Opens a page, in the place of the one that was. A gathered one takes `position` in its
    /// queue.
    pub(super) fn open(&mut self, target: Target, position: Option<Position>) {
        if let Some(closed) = self.close(target) {
            self.free_if_empty(closed);
        }
        let queue = target.queue();
        let position = position.filter(|_| matches!(target, Target::Gathered(_)));
        let ticket = position.map_or_else(|| self.order.advance(queue, 1), |it| it.ticket);
        let bytes = self.pool.take_page();
        let page = Page {
            bytes,
            queue,
            is_open: true,
            used: 0,
            live: 0,
            scan_from: NEVER,
            oldest: NEVER,
            segments: Segments::new(ticket),
            serial: self.opened,
        };
        self.opened += 1;
        let number = self.vacant.pop().unwrap_or_else(|| {
            assert!(self.pages.len() < PAGES_MAX, "BUG: a shard has more than 4 GiB of entries");
            u16::try_from(self.pages.len()).unwrap_or(u16::MAX)
        });
        match self.pages.get_mut(usize::from(number)) {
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
            Target::Gathered(_) => {
                self.gathered[queue.index()] = Some(number);
                order.insert(position.map_or(0, |it| it.index).min(order.len()), number);
            }
        }
    }

    /// Takes no more entries in at a target; gives the page that was open.
    fn close(&mut self, target: Target) -> Option<u16> {
        let number = match target {
            Target::End(queue) => self.open[queue.index()].take(),
            Target::Gathered(queue) => self.gathered[queue.index()].take(),
        }?;
        let page = &mut self.pages[usize::from(number)];
        page.is_open = false;
        self.dead += self.pool.page_size() - page.live;
        Some(number)
    }

    /// Appends a record. There must be room.
    pub(super) fn append(
        &mut self,
        target: Target,
        record: &RecordRef<'_>,
        shape: Shape,
        uses: u8,
    ) -> Handle {
        let outside = if shape.is_outside() { self.named.outside.add(record) } else { 0 };
        self.append_with(target, record, shape, uses, outside)
    }

    /// Appends the head of a value that stands outside the pages. There must be room.
    pub(super) fn append_value(
        &mut self,
        target: Target,
        (version, expires_at): (Version, Option<WallMillis>),
        shape: Shape,
        uses: u8,
        (kind, value): (Option<Kind>, Kept),
    ) -> Handle {
        let outside = self.named.outside.put(value);
        self.append_with(target, &head(kind, version, expires_at), shape, uses, outside)
    }

    fn append_with(
        &mut self,
        target: Target,
        record: &RecordRef<'_>,
        shape: Shape,
        uses: u8,
        outside: u32,
    ) -> Handle {
        let stamp = self.number(Stamp::of(record.version), shape);
        let handle = self.extend(target, shape.len, shape.charged());
        shape.write(self.bytes_mut(handle), record, uses, Numbers { stamp, outside });
        self.note(handle.page(), record.expires_at, record.version.clock);
        handle
    }

    /// Takes the next bytes of the open page of a target, for an entry of this weight.
    fn extend(&mut self, target: Target, length: usize, weight: usize) -> Handle {
        let number = self.open_page(target).expect("there is room: a page is open");
        let page = &mut self.pages[usize::from(number)];
        let handle = Handle::new(number, page.used);
        page.used += length;
        page.live += length;
        self.weight[target.queue().index()] += weight;
        self.entries[target.queue().index()] += 1;
        self.date(handle, target, weight);
        handle
    }

    /// Moves an entry to another page. There must be room; its old place is dead.
    pub(super) fn relocate(&mut self, from: Handle, target: Target, uses: u8) -> Handle {
        let (length, weight) = (self.entry(from).len(), self.entry(from).charged());
        self.weight[self.queue_of(from).index()] -= weight;
        self.entries[self.queue_of(from).index()] -= 1;
        let to = self.extend(target, length, weight);
        let places = [from, to].map(|handle| usize::from(handle.page()));
        let [source, place] =
            self.pages.get_disjoint_mut(places).expect("an entry moves to another page");
        let bytes = &mut place.bytes[to.offset()..];
        bytes[..length].copy_from_slice(&source.bytes[from.offset()..from.offset() + length]);
        entry::set_uses(bytes, uses);
        let source = &mut source.bytes[from.offset()..];
        entry::kill(source);
        self.lose(from.page(), length);
        let (expires_at, clock) = {
            let entry = self.entry(to);
            (entry.expires_at(), entry.version().clock)
        };
        self.note(to.page(), expires_at, clock);
        to
    }

    /// An entry is dead: its bytes are lost until its page goes.
    pub(super) fn kill(&mut self, handle: Handle) {
        if let Some(value) = self.take_value(handle) {
            self.give_back(value);
        }
    }

    /// Frees an outside value that was taken out.
    pub(super) fn give_back(&mut self, value: Kept) {
        self.named.outside.give_back(value);
    }

    /// Whether collections that are gone wait to be freed.
    pub(super) const fn is_freeing(&self) -> bool {
        self.named.outside.is_freeing()
    }

    /// Frees up to so many blocks of them; `false` if there are none.
    pub(super) fn free_blocks(&mut self, blocks: usize) -> bool {
        self.named.outside.free(blocks)
    }

    /// As [`Log::kill`], but what the entry had outside is the caller's.
    pub(super) fn take_value(&mut self, handle: Handle) -> Option<Kept> {
        self.weight[self.queue_of(handle).index()] -= self.entry(handle).charged();
        self.entries[self.queue_of(handle).index()] -= 1;
        let bytes = self.bytes_mut(handle);
        let (outside, stamp) = (entry::outside_number(bytes), entry::stamp_number(bytes));
        let length = entry::len(bytes);
        entry::kill(bytes);
        if let Some(number) = stamp {
            self.named.stamps.give_back(number);
        }
        self.lose(handle.page(), length);
        outside.map(|number| self.named.outside.take(number))
    }

    fn lose(&mut self, number: u16, length: usize) {
        let page = &mut self.pages[usize::from(number)];
        page.live -= length;
        if !page.is_open {
            self.dead += length;
        }
        self.free_if_empty(number);
    }

    /// Frees a page that is not open and has no live entry. One that is being emptied is freed by
    /// whoever empties it: it is in no queue any more.
    fn free_if_empty(&mut self, number: u16) {
        let page = &self.pages[usize::from(number)];
        if page.is_open || page.live > 0 {
            return;
        }
        let order = &mut self.queues[page.queue.index()];
        if let Some(at) = order.iter().position(|queued| *queued == number) {
            order.remove(at);
            self.vacate(number);
        }
    }

    /// Frees a page that was taken out and has no live entry left.
    pub(super) fn free(&mut self, number: u16) {
        debug_assert_eq!(self.pages[usize::from(number)].live, 0, "BUG: a page has entries left");
        self.vacate(number);
    }

    fn vacate(&mut self, number: u16) {
        let page = &mut self.pages[usize::from(number)];
        let bytes = std::mem::take(&mut page.bytes);
        page.used = 0;
        page.scan_from = NEVER;
        page.oldest = NEVER;
        self.dead -= self.pool.page_size();
        self.in_use -= 1;
        self.vacant.push(number);
        self.pool.give_back(bytes);
    }

    /// Moves pages and what stands outside, about so many bytes, out of a slab that is to be left.
    pub(super) fn leave_slab(&mut self, slab: u32, limit: usize) {
        let pages = self.pages.iter_mut().map(|page| &mut page.bytes);
        let leaving =
            pages.chain(self.named.outside.extents_mut()).filter(|extent| extent.is_of(slab));
        let mut moved = 0;
        for extent in leaving {
            if moved >= limit {
                return;
            }
            moved += extent.len();
            let mut place = self.pool.take(extent.len());
            place.copy_from_slice(extent);
            self.pool.give_back(std::mem::replace(extent, place));
        }
    }

    /// Bytes of live entries of a page.
    pub(super) fn live(&self, number: u16) -> usize {
        self.pages[usize::from(number)].live
    }

    /// The next live entry of a page from a place on; the place moves behind it.
    pub(super) fn next_entry(&self, number: u16, at: &mut usize) -> Option<Handle> {
        let page = &self.pages[usize::from(number)];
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

    /// The numbers of the pages that may have expired entries, and when the next will have some.
    /// The one that was taken out of its queue is among them.
    pub(super) fn due(&self, now: WallMillis, taken_out: Option<u16>) -> (Vec<u16>, u64) {
        let (mut due, mut next) = (Vec::new(), NEVER);
        for number in self.queues.iter().flatten().chain(&taken_out) {
            let scan_from = self.pages[usize::from(*number)].scan_from;
            if scan_from <= now.0 {
                due.push(*number);
            } else {
                next = next.min(scan_from);
            }
        }
        (due, next)
    }

    /// What tells a page from others of the same number.
    pub(super) fn serial(&self, number: u16) -> Option<u64> {
        let page = self.pages.get(usize::from(number)).filter(|page| !page.bytes.is_empty());
        page.map(|page| page.serial)
    }

    /// Sets from when a look for expired entries is worth its cost.
    pub(super) fn set_scan_from(&mut self, number: u16, scan_from: u64) {
        self.pages[usize::from(number)].scan_from = scan_from;
    }

    /// When a look for expired entries is due.
    pub(super) fn scan_from(&self, number: u16) -> u64 {
        self.pages.get(usize::from(number)).map_or(NEVER, |page| page.scan_from)
    }

    /// The pages of tombstones of which one may have a clock below `bound`.
    pub(super) fn with_tombstones_below(&self, bound: u64) -> Vec<u16> {
        let order = &self.queues[Queue::Tombstones.index()];
        let old = |number: &&u16| self.pages[usize::from(**number)].oldest < bound;
        order.iter().filter(old).copied().collect()
    }

    /// Sets the lowest clock of a page's tombstones.
    pub(super) fn set_oldest(&mut self, number: u16, oldest: u64) {
        if let Some(page) = self.pages.get_mut(usize::from(number)) {
            page.oldest = oldest;
        }
    }

    /// All pages, to be given back, and all outside values, to be freed, one by one.
    pub(super) fn into_parts(self) -> (Vec<Extent>, Vec<Extent>) {
        let pages = self.pages.into_iter().map(|page| page.bytes).filter(|page| !page.is_empty());
        (pages.collect(), self.named.outside.into_extents())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    impl Log {
        /// Recounts every sum, and gives the number of live entries.
        pub(in super::super) fn check(&self, taken_out: Option<u16>) -> usize {
            let (mut weight, mut dead, mut entries, mut outside) = ([0; Queue::COUNT], 0, 0, 0);
            let mut stamped = BTreeMap::<_, u32>::new();
            for number in self.queues.iter().flatten().chain(&taken_out) {
                let page = &self.pages[usize::from(*number)];
                let (mut at, mut bytes) = (0, 0);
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
                (self.weight, self.dead, self.named.outside.count())
            );
            for (number, count) in self.named.stamps.counts() {
                assert_eq!(stamped.get(&Some(number)).copied().unwrap_or(0), count);
            }
            assert_eq!(self.entries.iter().sum::<usize>(), entries);
            let queued = self.queues.iter().map(VecDeque::len).sum::<usize>();
            assert_eq!(queued + usize::from(taken_out.is_some()), self.in_use);
            entries
        }
    }
}
