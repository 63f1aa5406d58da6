//! Encodes entries as the records of `DUMPSCAN`.
//!
//! A record omits a large value. It also omits one for which `DUMP` might wait or ask another node:
//! at a replica, and in a slot with prepared writes. The client fetches those with `DUMP`.

use chickadee_base::types::WallMillis;
use chickadee_command::key::dump::{DumpRecord, encode_without_checksum};
use chickadee_store::EntryRef;

use crate::execution::primary::keyspace::entry_view;

/// The size that a reply to `DUMPSCAN` aims at.
pub(super) const DUMP_PAGE_BYTES: usize = 512 * 1024;
/// The size of the largest value in a record. Beside a larger one, separate commands cost little.
const VALUE_BYTES_MAX: usize = 16 * 1024;
/// The bytes of a string that take as long to encode as an entry takes to visit.
const STRING_BYTES_PER_VISIT: usize = 256;
/// The same for a collection, which is encoded item by item.
const COLLECTION_BYTES_PER_VISIT: usize = 32;

/// A run of records that is written under one acquisition of a shard lock.
pub(super) struct RunWriter {
    pub(super) run: Vec<u8>,
    /// Whether the values of this copy are those that `DUMP` would return.
    pub(super) includes_values: bool,
    pub(super) seed: u64,
}

impl RunWriter {
    /// Appends the record of a visible entry, and returns its size. Adds the work to `cost`, in
    /// visits of entries.
    pub(super) fn put(
        &mut self,
        name: &[u8],
        entry: EntryRef<'_>,
        now: WallMillis,
        cost: &mut usize,
    ) -> u64 {
        let mut payload = None;
        if self.includes_values
            && entry.value_len() <= VALUE_BYTES_MAX
            && let Some(view) = entry_view(entry)
        {
            let rate = entry.kind().map_or(STRING_BYTES_PER_VISIT, |_| COLLECTION_BYTES_PER_VISIT);
            *cost += entry.value_len() / rate;
            payload = encode_without_checksum(view.value, self.seed, now, 2 * VALUE_BYTES_MAX);
        }
        let expires_at = entry.expires_at().filter(|_| payload.is_some());
        let start = self.run.len();
        DumpRecord { name, expires_at, payload: &payload.unwrap_or_default() }.put(&mut self.run);
        (self.run.len() - start) as u64
    }
}
