//! The age of the entries in a page, and how a page is taken out of its eviction queue (a FIFO
//! queue of pages) to be emptied.
//!
//! A page is too coarse a unit of age in two cases: it holds the small in-page entries (heads) of
//! hundreds of large values, or its shard gets few writes. In both cases the page fills slowly, so
//! its entries differ widely in age. So a page consists of *segments*: runs of entries that were
//! appended at about the same time, each with a *ticket*, the value of its queue's clock at that
//! time ([`Order::ticket`]). That clock counts the bytes that all shards have appended to the
//! queue. A page of small entries under an even load is one segment.
//!
//! [`Order::ticket`]: crate::order::Order::ticket

use std::mem;

use thin_vec::ThinVec;

use super::Log;
use crate::handle::Handle;
use crate::queue::{Queue, Target};

/// The number of pages that are compared to find a sparse one. In a large shard, comparing all
/// would cost far more than the cleaning.
const SEARCH_GROUP: usize = 2048;

/// The start of a segment.
#[derive(Clone, Copy, Debug)]
struct Mark {
    offset: usize,
    ticket: u64,
}

/// Those segments of one page that have not been evicted yet.
#[derive(Debug)]
pub(super) struct Segments {
    first: Mark,
    later: ThinVec<Mark>,
}

impl Segments {
    pub(super) fn new(ticket: u64) -> Self {
        Self { first: Mark { offset: 0, ticket }, later: ThinVec::new() }
    }

    /// Removes the later segments that are empty in a page of `used` bytes.
    pub(super) fn truncate(&mut self, used: usize) {
        while self.later.last().is_some_and(|mark| mark.offset >= used) {
            self.later.pop();
        }
    }
}

/// A position in a queue.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Position {
    pub(super) index: usize,
    pub(crate) ticket: u64,
}

/// The result of taking a page out of its queue: the page's oldest segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Segment {
    /// The position that the page had.
    pub(crate) position: Position,
    /// The offset of the first entry.
    pub(crate) start: usize,
    /// The offset of the next segment; `None` if this is the last one.
    pub(crate) end: Option<usize>,
}

impl Log {
    /// Records the age of an entry that was just appended. `weight` is the bytes charged for it,
    /// including a value that is stored outside the page.
    pub(super) fn record_age(&mut self, handle: Handle, target: Target, weight: usize) {
        let queue = match target {
            Target::Compacted(_) | Target::End(Queue::Retained | Queue::Tombstones) => return,
            Target::End(queue) => queue,
        };
        let ticket = self.order.ticket(queue);
        let Segments { first, later } = &mut self.pages[handle.page() as usize].segments;
        if ticket.saturating_sub(later.last().unwrap_or(first).ticket) > self.order.segment_span() {
            later.push(Mark { offset: handle.offset(), ticket });
        }
        // All threads share the queue's clock, so update it only once per page's worth of bytes.
        let unreported = &mut self.unreported[queue.index()];
        *unreported += weight;
        if *unreported >= self.pool.page_size() {
            self.order.advance(queue, mem::take(unreported));
        }
    }

    /// Returns the oldest page of a queue.
    pub(crate) fn oldest(&self, queue: Queue) -> Option<u32> {
        self.queues[queue.index()].front().copied()
    }

    /// Returns the ticket of the oldest segment of a queue.
    pub(crate) fn oldest_ticket(&self, queue: Queue) -> Option<u64> {
        self.oldest(queue).map(|page| self.pages[page as usize].segments.first.ticket)
    }

    /// Returns the ticket of an entry's segment.
    pub(crate) fn ticket_of(&self, handle: Handle) -> u64 {
        let Segments { first, later } = &self.pages[handle.page() as usize].segments;
        later.iter().rfind(|mark| mark.offset <= handle.offset()).unwrap_or(first).ticket
    }

    /// Returns a closed page with at most `live_max` live bytes: the sparsest of the first group of
    /// pages that has one. A page is *closed* once entries are no longer appended to it. A partly
    /// evicted page is skipped: it is the next to be freed anyway. No page may be taken out.
    pub(crate) fn sparsest(&self, live_max: usize) -> Option<u32> {
        let groups = self.pages.len().div_ceil(SEARCH_GROUP);
        let first = usize::try_from(self.opened.checked_rem(groups as u64)?).ok()?;
        let (number, _) = (first..groups).chain(0..first).find_map(|group| {
            let pages = self.pages.iter().enumerate().skip(group * SEARCH_GROUP).take(SEARCH_GROUP);
            pages
                .filter(|(_, page)| !page.is_open && page.segments.first.offset == 0)
                .filter(|(_, page)| !page.bytes.is_empty() && page.live <= live_max)
                .min_by_key(|(_, page)| page.live)
        })?;
        u32::try_from(number).ok()
    }

    /// Closes a page and takes it out of its queue. The caller frees it or puts it back.
    pub(crate) fn take_out(&mut self, number: u32) -> Segment {
        let queue = self.queue_of_page(number);
        for target in [Target::End(queue), Target::Compacted(queue)] {
            if self.open_page(target) == Some(number) {
                self.close(target);
            }
        }
        let pages = &mut self.queues[queue.index()];
        let index = pages.iter().position(|queued| *queued == number);
        let index = index.expect("BUG: a page was taken out twice");
        pages.remove(index);
        let Segments { first, later } = &self.pages[number as usize].segments;
        Segment {
            position: Position { index, ticket: first.ticket },
            start: first.offset,
            end: later.first().map(|next| next.offset),
        }
    }

    /// Moves the open compacted page of a queue back, so that the entries that it receives from the
    /// page `cleaned` do not count as older than they are.
    pub(crate) fn postpone_compacted(&mut self, cleaned: u32) {
        let queue = self.queue_of_page(cleaned);
        let Some(number) = self.open_page(Target::Compacted(queue)) else { return };
        let Segments { first, later } = &self.pages[cleaned as usize].segments;
        let ticket = later.last().unwrap_or(first).ticket;
        let own = &mut self.pages[number as usize].segments.first.ticket;
        if *own < ticket {
            *own = ticket;
            let order = &mut self.queues[queue.index()];
            order.retain(|page| *page != number);
            let is_older = |page: &u32| self.pages[*page as usize].segments.first.ticket <= ticket;
            order.insert(order.partition_point(is_older), number);
        }
    }

    /// Puts a page back at the front of its queue, without its oldest segment.
    pub(crate) fn put_back(&mut self, number: u32) {
        let page = &mut self.pages[number as usize];
        page.segments.first = page.segments.later.remove(0);
        self.queues[page.queue.index()].push_front(number);
    }
}
