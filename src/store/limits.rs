//! The fixed limits of this crate, each with its reason.

use std::time::Duration;

// --- replication, syncs and repair --------------------------------------------------------------

/// How long a node keeps an incomplete collection while it waits for the next chunk.
pub(crate) const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a receipt or a cancelled call is kept at most. No call takes longer.
pub(crate) const RECEIPT_AGE_MAX: Duration = Duration::from_mins(1);
/// The most cancelled calls that a store shard remembers.
pub(crate) const CANCELLED_CALLS_MAX: usize = 32 * 1024;

// --- store --------------------------------------------------------------------------------------

/// Maximum shards of a store. With 64 locks threads rarely contend, and more shards cost memory.
pub const STORE_SHARDS_MAX: usize = 64;

/// Maximum entries in one *part* of a slot's table, which covers a range of key hashes: the
/// capacity of a hash table with 1,024 buckets. This bounds the work that growing or splitting a
/// part, or reading a page of a scan, does under one lock.
pub(crate) const STORE_PART_MAX: usize = 896;

/// The size in bytes of the slabs from which *pages*, the fixed-size buffers that hold entries, are
/// allocated. A slab must be mapped separately, so that freeing it returns its memory to the
/// system. From 32 MiB on, glibc maps every allocation separately, regardless of earlier frees.
/// musl does so from a far smaller size.
pub(crate) const STORE_SLAB: usize = 33 * 1024 * 1024;

/// Minimum budget of a shard, in bytes: [`STORE_SHARD_PAGES`] pages of 8 KiB.
pub(crate) const STORE_SHARD_MIN: u64 = 1024 * 1024;

/// Minimum pages of a shard, if its share of the budget allows. Fewer pages make the eviction order
/// less accurate.
pub(crate) const STORE_SHARD_PAGES: u64 = 128;

/// Entries of a shard from which writes are refused. A slot counts its keys in 32 bits, and the
/// rest of that range is for writes that cannot be refused.
pub(crate) const STORE_SHARD_ENTRIES_MAX: usize = 4_000_000_000;

/// The smallest page, in bytes.
pub(crate) const STORE_PAGE_MIN: usize = 2 * 1024;
/// The largest page, in bytes. An entry's offset in its page has 16 bits.
pub(crate) const STORE_PAGE_MAX: usize = 64 * 1024;

/// The oldest tombstones are removed while all together use more than the budget divided by this
/// number.
pub(crate) const TOMBSTONES_DIVISOR: u64 = 50;

/// Entries of a page that one eviction step examines.
pub(crate) const STORE_EVICT_STEP: usize = 8;

/// Maximum eviction steps that one small write takes towards the soft limit, the memory use at
/// which eviction begins. The memory budget itself is always enforced.
pub(crate) const STORE_EVICT_STEPS: usize = 16;

/// The most expired values that a shard remembers for its next sweep.
pub(crate) const OVERDUE_MAX: usize = 1_024;
