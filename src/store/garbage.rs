//! Data detached by a flush or by dropping a slot, freed in bounded steps.
//!
//! A slot's *table* indexes its entries, which are stored in the shard's buffers, the *pages*. The
//! entries of a detached table are still in the pages, where they count as live until a step marks
//! them dead. Until all are marked, no code is allowed to iterate over the shard's pages. So the
//! expiry sweep, page compaction and tombstone removal wait, and eviction frees the garbage before
//! it evicts any entry. If the shard has only detached entries, its pages are freed without being
//! read.

use std::mem;

use super::entry::charged_for;
use super::handle::Handle;
use super::large_values;
use super::pages::Log;
use super::shard::Shard;
use super::slabs::Extent;
use super::table::SlotTable;

/// Entries marked dead in one step.
const KILL_STEP: usize = 256;
/// Blocks of collections freed in one step, which takes a few tenths of a millisecond.
const BLOCKS_STEP: usize = 128;
/// Allocations freed in one step.
const FREE_STEP: usize = 16;

/// The detached data of a shard that waits to be freed.
#[derive(Default)]
pub(super) struct Garbage {
    /// Tables whose entries are still in the pages.
    tables: Vec<SlotTable>,
    /// The entries that are being marked dead. They are taken from `tables`, one *part* at a time.
    /// A part is a hash table that covers a range of a slot's key hashes.
    handles: Vec<Handle>,
    /// Tables whose pages have been discarded.
    dead_tables: Vec<SlotTable>,
    pages: Vec<Extent>,
    /// The allocations of large values, which are stored outside the pages.
    values: Vec<Extent>,
    /// Bytes charged for `pages` and `values`.
    allocated: usize,
}

impl Garbage {
    /// Returns the bytes charged for the garbage, excluding tables.
    pub(super) const fn bytes(&self) -> usize {
        self.allocated + charged_for(self.handles.capacity() * size_of::<Handle>())
    }

    /// Returns whether anything waits to be freed.
    pub(super) fn is_pending(&self) -> bool {
        self.has_detached_entries()
            || !self.dead_tables.is_empty()
            || !self.pages.is_empty()
            || !self.values.is_empty()
    }

    /// Returns the number of detached entries that are still in the pages.
    #[cfg(test)]
    pub(super) fn entries(&self) -> usize {
        self.handles.len() + self.tables.iter().map(SlotTable::len).sum::<usize>()
    }

    /// Returns whether the pages hold entries that are in no slot's table.
    pub(super) fn has_detached_entries(&self) -> bool {
        !self.tables.is_empty() || !self.handles.is_empty()
    }
}

impl Shard {
    /// Queues a detached table and all its entries to be freed.
    pub(super) fn discard(&mut self, table: SlotTable) {
        self.entry_count -= table.len();
        if !table.is_empty() {
            self.garbage.tables.push(table);
        }
        if self.entry_count == 0 {
            self.discard_pages();
        }
        self.charge();
    }

    /// Discards all pages without reading them. The caller must ensure that the tables of all the
    /// shard's slots are empty.
    fn discard_pages(&mut self) {
        let fresh = Log::new(&self.budget);
        let (pages, values) = mem::replace(&mut self.log, fresh).into_parts();
        self.eviction.reset();
        self.sweep.reset();
        let garbage = &mut self.garbage;
        garbage.allocated += pages.iter().map(|page| page.len()).sum::<usize>();
        garbage.allocated +=
            values.iter().map(|value| large_values::charged_extent(value.len())).sum::<usize>();
        garbage.pages.extend(pages);
        garbage.values.extend(values);
        garbage.dead_tables.append(&mut garbage.tables);
        garbage.handles = Vec::new();
    }

    /// Frees one step of garbage. Returns `false` if there is none.
    pub fn free_garbage(&mut self) -> bool {
        let garbage = &mut self.garbage;
        if self.log.free_blocks(BLOCKS_STEP) {
            // Freeing those blocks was this call's step.
        } else if !garbage.handles.is_empty() {
            let rest = garbage.handles.len().saturating_sub(KILL_STEP);
            for handle in garbage.handles.split_off(rest) {
                self.log.kill(handle);
            }
            if garbage.handles.is_empty() {
                garbage.handles = Vec::new();
            }
        } else if let Some(part) = pop_part(&mut garbage.tables, &mut self.table_bytes) {
            garbage.handles = part.into_handles();
        } else if let Some(part) = pop_part(&mut garbage.dead_tables, &mut self.table_bytes) {
            drop(part);
        } else if !garbage.pages.is_empty() {
            let rest = garbage.pages.len().saturating_sub(FREE_STEP);
            let pool = self.budget.pool();
            for page in garbage.pages.split_off(rest) {
                garbage.allocated -= page.len();
                pool.deallocate(page);
            }
        } else if !garbage.values.is_empty() {
            let rest = garbage.values.len().saturating_sub(FREE_STEP);
            let pool = self.budget.pool();
            for value in garbage.values.split_off(rest) {
                garbage.allocated -= large_values::charged_extent(value.len());
                pool.deallocate(value);
            }
        } else {
            return false;
        }
        self.charge();
        true
    }
}

fn pop_part(tables: &mut Vec<SlotTable>, bytes: &mut usize) -> Option<super::table::Part> {
    let table = tables.last_mut()?;
    *bytes -= table.bytes();
    let part = table.pop_part();
    *bytes += table.bytes();
    if table.is_empty() {
        tables.pop();
    }
    part
}
