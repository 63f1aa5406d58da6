//! A cache that stores only the sizes of its values, and evicts by S3-FIFO as the store does: a new
//! key enters the *small* queue, and moves to the *main* queue if it is used often enough there.
//! Otherwise it is evicted and remembered in the ghost queue; if it is written again while it is
//! remembered, it enters the main queue directly.

use std::collections::VecDeque;

use crate::types::WallMillis;

use super::StoredValue;

/// Eviction takes from the small queue while that queue holds at least 1/N of the bytes.
const SMALL_DIVISOR: u64 = 10;
/// The use count that promotes a value from the small queue to the main queue.
const PROMOTING_USES: u8 = 2;
const USES_MAX: u8 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Queue {
    Small,
    Main,
}

/// The state of one key.
#[derive(Clone, Copy, Debug, Default)]
struct Cell {
    /// The size of its value; 0 if it has none.
    bytes: u32,
    expires_at: WallMillis,
    uses: u8,
    /// The queue that lists the key. A removed value stays listed until the next sweep.
    queue: Option<Queue>,
    /// The value of `Miniature::ghosts` just after the key was evicted from the small queue; 0 if
    /// the key is not remembered as evicted.
    ghost: u32,
}

/// A simulated cache. Keys are small indexes.
#[derive(Debug, Default)]
pub(super) struct Miniature {
    cells: Vec<Cell>,
    /// The keys in each [`Queue`]. The field `bytes` has the total size of each queue's values.
    queues: [VecDeque<u16>; 2],
    bytes: [u64; 2],
    /// The number of evictions from the small queue.
    ghosts: u32,
}

impl Miniature {
    fn cell(&self, key: u16) -> Cell {
        self.cells.get(usize::from(key)).copied().unwrap_or_default()
    }

    /// Returns whether a key has a live value.
    pub(super) fn holds(&self, key: u16, now: WallMillis) -> bool {
        let cell = self.cell(key);
        cell.bytes > 0 && cell.expires_at > now
    }

    /// Returns whether a key has a live value or is in the ghost queue.
    pub(super) fn knows(&self, key: u16, now: WallMillis) -> bool {
        self.holds(key, now) || self.is_ghost(self.cell(key))
    }

    /// Returns whether a key is in the ghost queue. That queue is implicit: it covers as many of
    /// the latest evictions from the small queue as the small and main queues have keys together.
    fn is_ghost(&self, cell: Cell) -> bool {
        let length: usize = self.queues.iter().map(VecDeque::len).sum();
        cell.ghost > 0 && (self.ghosts.wrapping_sub(cell.ghost) as usize) < length
    }

    /// Returns whether a key has a live value, and if so counts a use of it.
    pub(super) fn read(&mut self, key: u16, now: WallMillis) -> bool {
        let is_hit = self.holds(key, now);
        if is_hit {
            let cell = &mut self.cells[usize::from(key)];
            cell.uses = USES_MAX.min(cell.uses + 1);
        }
        is_hit
    }

    /// Stores a value without evicting. The caller makes room afterwards, with [`Self::shrink_to`].
    pub(super) fn write(&mut self, key: u16, value: StoredValue) {
        let old = self.cell(key);
        let first_queue = if self.is_ghost(old) { Queue::Main } else { Queue::Small };
        let queue = old.queue.unwrap_or(first_queue);
        if old.queue.is_none() {
            self.queues[queue as usize].push_back(key);
        }
        self.remove(key);
        self.bytes[queue as usize] += u64::from(value.bytes);
        self.cells.resize(self.cells.len().max(usize::from(key) + 1), Cell::default());
        self.cells[usize::from(key)] = Cell {
            bytes: value.bytes,
            expires_at: value.expires_at.unwrap_or(WallMillis(u64::MAX)),
            uses: if old.bytes > 0 { USES_MAX.min(old.uses + 1) } else { 0 },
            queue: Some(queue),
            ghost: 0,
        };
    }

    /// Removes the value of a key.
    pub(super) fn remove(&mut self, key: u16) {
        if let Some(Cell { bytes, queue: Some(queue), .. }) = self.cells.get_mut(usize::from(key)) {
            self.bytes[*queue as usize] -= u64::from(std::mem::take(bytes));
        }
    }

    /// Removes a key's value, and takes the key out of the ghost queue. The small or main queue
    /// lists the key until the next sweep, after which its index may be reused.
    pub(super) fn forget(&mut self, key: u16) {
        self.remove(key);
        if let Some(cell) = self.cells.get_mut(usize::from(key)) {
            cell.ghost = 0;
        }
    }

    /// Removes expired values, and takes the keys without a value out of the queues.
    pub(super) fn sweep(&mut self, now: WallMillis) {
        for (queue, bytes) in self.queues.iter_mut().zip(&mut self.bytes) {
            queue.retain(|key| {
                let cell = &mut self.cells[usize::from(*key)];
                if cell.bytes == 0 || cell.expires_at <= now {
                    *bytes -= u64::from(cell.bytes);
                    *cell = Cell::default();
                }
                cell.queue.is_some()
            });
        }
    }

    /// Evicts values until at most `capacity` bytes remain.
    pub(super) fn shrink_to(&mut self, capacity: u64, now: WallMillis) {
        loop {
            let [small, main] = self.bytes;
            if small + main <= capacity {
                return;
            }
            let queue =
                if small * SMALL_DIVISOR >= small + main { Queue::Small } else { Queue::Main };
            let Some(key) = self.queues[queue as usize].pop_front() else { return };
            let cell = self.cell(key);
            self.bytes[queue as usize] -= u64::from(cell.bytes);
            let moved = |uses| Cell { uses, queue: Some(Queue::Main), ..cell };
            let next = match queue {
                _ if !self.holds(key, now) => Cell::default(),
                Queue::Small if cell.uses >= PROMOTING_USES => moved(0),
                Queue::Small => {
                    self.ghosts = self.ghosts.wrapping_add(1);
                    Cell { ghost: self.ghosts, ..Cell::default() }
                }
                Queue::Main => cell.uses.checked_sub(1).map(moved).unwrap_or_default(),
            };
            if next.queue.is_some() {
                self.queues[Queue::Main as usize].push_back(key);
                self.bytes[Queue::Main as usize] += u64::from(next.bytes);
            }
            self.cells[usize::from(key)] = next;
        }
    }
}
