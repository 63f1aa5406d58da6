//! The stored value of a key, as a transaction found it.
//!
//! A small value is copied whole if the transaction needs its contents. The blocks of a large one
//! are loaded when a command reads them: from this node's store if that has the same version, or
//! else from the primary. Until a block has arrived it reads as empty and is noted as missing,
//! which invalidates the current run of the transaction's commands: they must run again once the
//! block is there.
//!
//! A large string, and the tables of a large collection, can also be loaded in *chunks*. Blocks and
//! chunks are *cells*, whose numbers are part of the peer protocol:
//!
//! | value | cells |
//! |---|---|
//! | string | 0 is the whole string, and the chunks follow |
//! | collection | the blocks; the lengths of the tables; the first chunk of each table, the second, … |
//!
//! # Large collections
//!
//! A write buffer loads only the blocks that its commands read: *leaves* of about 2 KiB with the
//! items, and the *tables* that index them. Above 256 blocks, tables load in chunks of 256 bytes.
//! So a push, a pop, a lookup or a random choice takes a few leaves, however large the collection
//! is. An intersection loads its smallest operand, and a difference its first; both look those
//! members up in the others. These need more:
//!
//! | access | loads |
//! |---|---|
//! | a rank, an index or a range of scores | two bytes for each leaf between that position and the nearer end |
//! | a command or lookups above 64 KiB | the whole tables: up to 14 bytes for each leaf |
//! | a script that needs more than three fetches of one value's leaves, or six of its chunks | a growing range of neighbouring leaves, or the whole tables |
//! | `COPY`, and `RENAME` to another slot | the whole value |
//!
//! # Large strings
//!
//! A write buffer loads a string above 64 KiB in *chunks* of 1 KiB for `GETBIT`, `SETBIT`,
//! `BITFIELD`, `GETRANGE`, `SETRANGE` and `APPEND`. Its length, type and expiry need no chunk.
//! Other reads load the whole string, as do a range above 64 KiB and a script that keeps missing
//! chunks.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use bytes::Bytes;
use chickadee_base::types::blocks::BlockPatch;
use chickadee_base::types::{Blocks, BlocksRef, BodyRef, Key, Kind, Slot, Version, WallMillis};
use chickadee_command::{OwnedEntry, WatchedState};
use chickadee_peer::wire::transaction::{LockedValue, StoredValue, ValueHead};
use chickadee_store::{EntryRef, Shard, Store};
use chickadee_system::runtime::tasks::lock;

use super::patch::Patch;
use crate::context::NodeContext;
use crate::execution::primary::watch::{last_change, state_of};

/// The size in bytes up to which a value is *small*: copied whole, if any of it is.
pub(super) const SMALL_MAX: usize = 4 * 1024;
/// The maximum bytes of a larger value that are sent in the response that grants its lock.
const PREFIX_MAX: usize = 12 * 1024;
/// The blocks at the start of a large collection that hold its tables, which index the other
/// blocks. Every command reads some of them.
const TABLE_BLOCKS: usize = 7;
/// The length of a `Page`: an array of cells that each hold one block once it is loaded. A page is
/// allocated when the first of its blocks is loaded.
const PAGE: usize = 64;
/// The most blocks that a value can have: the value must fit in a message of about 512 MiB, in
/// which each block takes at least four bytes.
const BLOCKS_MAX: usize = 1 << 27;
/// The number of fetches for one value that ask only for the missing blocks. Later fetches also ask
/// for the neighbouring blocks.
const EXACT_FETCHES: u32 = 3;

/// The length of a chunk of a string. It is part of the peer protocol.
pub(super) const CHUNK: usize = 1024;
/// The bytes whose transfer costs about as much as a fetch. Only longer strings have chunks.
pub(super) const FETCH_COST: usize = 64 * 1024;
/// The most fetches of chunks, after which a string is fetched whole.
const CHUNK_FETCHES_MAX: usize = 16;
/// The length of a chunk of a table. It is part of the peer protocol, as is the next number.
const TABLE_CHUNK: usize = 256;
/// The number of blocks up to which the tables of a collection have no chunks.
const UNCHUNKED_BLOCKS_MAX: usize = 256;
/// The most bytes that a table has for each block of its collection.
const TABLE_ENTRY_MAX: usize = 8;
/// The most fetches of chunks, after which the tables are fetched whole.
const TABLE_FETCHES_MAX: u32 = 6;

type Page = Box<[OnceLock<Bytes>; PAGE]>;

/// How much of a value is copied at first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Prefetch {
    Nothing,
    /// Copies nothing yet of a value that will be read.
    Later,
    /// Copies the value only if it is small. The reader can load the blocks of a large value from
    /// its own store.
    Small,
    /// Copies a value of up to `PREFIX_MAX` bytes entirely. Of a larger one, copies as many of the
    /// first `TABLE_BLOCKS` blocks as fit in that size, or a short block 0 if they have chunks.
    Prefix,
}

/// One version of a key.
pub(crate) struct BaseValue {
    version: Version,
    /// The version after which the key has had only silent writes.
    last_change: Version,
    head: Option<ValueHead>,
    /// The blocks that are loaded on demand; `None` if `head` already has all blocks.
    rest: Option<Box<LazyBlocks>>,
}

/// A copy of a whole string.
pub(super) struct StringCopy {
    pub(super) value: OwnedEntry,
    /// Whether it comes from this node's store. Otherwise the base value must hold the string.
    pub(super) is_local: bool,
}

/// The blocks that are loaded on demand.
struct LazyBlocks {
    store: Arc<Store>,
    slot: Slot,
    key: Key,
    pages: Box<[OnceLock<Page>]>,
    missing: Mutex<BTreeSet<usize>>,
    /// Whether a block was found missing since the last call of `take_miss`.
    has_missed: AtomicBool,
    /// Whether the current command loads nothing after its first miss.
    stops_at_miss: AtomicBool,
    /// Whether the current command reads tables in chunks.
    reads_chunks: AtomicBool,
    /// The number of fetches of blocks, or of a string's chunks.
    fetches: AtomicU32,
    /// The number of fetches of a table's chunks.
    table_fetches: AtomicU32,
}

/// Returns the blocks of a live entry. A string is one block.
pub(crate) fn blocks_of(entry: EntryRef<'_>) -> BlocksRef<'_> {
    match entry.body() {
        BodyRef::String(value) => BlocksRef::One(value),
        BodyRef::Collection(_, blocks) => blocks,
        BodyRef::Tombstone => BlocksRef::One(&[]),
    }
}

/// Returns the number of chunks of a large string, and 0 for any other value.
fn chunk_count(head: &ValueHead) -> usize {
    let bytes = usize::try_from(head.bytes).unwrap_or(usize::MAX);
    if head.kind == 0 && bytes > FETCH_COST { bytes.div_ceil(CHUNK) } else { 0 }
}

/// Returns the number of blocks and chunks of a value.
fn cell_count(head: &ValueHead) -> usize {
    let count = (head.count as usize).min(BLOCKS_MAX);
    if count <= UNCHUNKED_BLOCKS_MAX {
        return count.saturating_add(chunk_count(head)).min(BLOCKS_MAX);
    }
    count + 1 + TABLE_BLOCKS * (count * TABLE_ENTRY_MAX).div_ceil(TABLE_CHUNK)
}

/// Copies the block or the chunk with this number.
pub(crate) fn copy_cell(entry: EntryRef<'_>, number: usize) -> Bytes {
    let blocks = blocks_of(entry);
    Bytes::copy_from_slice(match (entry.body(), number.checked_sub(blocks.count())) {
        (_, None) => blocks.block(number),
        (BodyRef::String(value), Some(index)) => chunk_of(value, index),
        (_, Some(0)) => {
            let length = |table| u32::try_from(blocks.block_len(table)).unwrap_or(u32::MAX);
            return (0..TABLE_BLOCKS).flat_map(|table| length(table).to_le_bytes()).collect();
        }
        (_, Some(after)) => {
            let mut chunks = blocks.block((after - 1) % TABLE_BLOCKS).chunks(TABLE_CHUNK);
            chunks.nth((after - 1) / TABLE_BLOCKS).unwrap_or_default()
        }
    })
}

fn chunk_of(string: &[u8], index: usize) -> &[u8] {
    string.chunks(CHUNK).nth(index).unwrap_or_default()
}

/// Reads the value of a key from a shard. The read counts as a hit or a miss, unless `prefetch` is
/// `Nothing`.
pub(crate) fn read(
    shard: &mut Shard,
    slot: Slot,
    key: &Key,
    prefetch: Prefetch,
    now: WallMillis,
) -> LockedValue {
    let place = shard.place(slot, key.db(), key.name());
    let entry = if prefetch != Prefetch::Nothing
        && let hit @ Some(_) = shard.get(&place, now)
    {
        hit
    } else {
        shard.look(&place)
    };
    let state = state_of(entry, now);
    let value = entry.filter(|_| state.is_live).map(|entry| {
        let blocks = blocks_of(entry);
        let bytes = entry.value_len();
        let (count, mut room) = match prefetch {
            Prefetch::Small | Prefetch::Prefix if bytes <= SMALL_MAX => (usize::MAX, SMALL_MAX),
            Prefetch::Prefix if bytes <= PREFIX_MAX => (usize::MAX, PREFIX_MAX),
            Prefetch::Prefix if blocks.count() > UNCHUNKED_BLOCKS_MAX => (1, TABLE_CHUNK),
            Prefetch::Prefix => (TABLE_BLOCKS, PREFIX_MAX),
            Prefetch::Small | Prefetch::Later | Prefetch::Nothing => (0, 0),
        };
        let fits = |block: &&[u8]| room.checked_sub(block.len()).map(|left| room = left).is_some();
        ValueHead {
            kind: entry.kind().map_or(0, Kind::number),
            expires_at: entry.expires_at(),
            count: u32::try_from(blocks.count()).unwrap_or(u32::MAX),
            bytes: bytes as u64,
            first: blocks.iter().take(count).take_while(fits).map(Bytes::copy_from_slice).collect(),
        }
    });
    let last_change = Some(last_change(shard, &place, state)).filter(|it| *it != state.version);
    LockedValue { stored: StoredValue { version: state.version, value }, last_change }
}

impl BaseValue {
    pub(crate) fn new(
        store: &Arc<Store>,
        slot: Slot,
        key: &Key,
        LockedValue { stored, last_change }: LockedValue,
    ) -> Self {
        let StoredValue { version, value: head } = stored;
        let is_partial = |head: &&ValueHead| head.first.len() < head.count as usize;
        let rest = head.as_ref().filter(is_partial).map(|head| {
            let pages = cell_count(head).div_ceil(PAGE);
            Box::new(LazyBlocks {
                store: Arc::clone(store),
                slot,
                key: key.clone(),
                pages: (0..pages).map(|_| OnceLock::new()).collect(),
                missing: Mutex::default(),
                has_missed: AtomicBool::new(false),
                stops_at_miss: AtomicBool::new(false),
                reads_chunks: AtomicBool::new(false),
                fetches: AtomicU32::new(0),
                table_fetches: AtomicU32::new(0),
            })
        });
        Self { version, last_change: last_change.unwrap_or(version), head, rest }
    }

    /// Returns a placeholder for a key that was not read, because the write replaces whatever is
    /// stored.
    pub(crate) const fn unknown() -> Self {
        Self { version: Version::MAX, last_change: Version::MAX, head: None, rest: None }
    }

    /// Reads a key from a shard of this node's store.
    pub(crate) fn local(
        context: &NodeContext,
        shard: &mut Shard,
        slot: Slot,
        key: &Key,
        wants_value: bool,
        now: WallMillis,
    ) -> Self {
        let prefetch = if wants_value { Prefetch::Small } else { Prefetch::Nothing };
        Self::new(&context.store, slot, key, read(shard, slot, key, prefetch, now))
    }

    /// Returns the state that `WATCH` compares.
    pub(crate) const fn seen(&self) -> WatchedState {
        WatchedState::new(self.version, self.head.is_some())
    }

    /// Returns whether the key has had no write that counts since a watch began.
    pub(super) fn is_unchanged_since(&self, watched: WatchedState, now: WallMillis) -> bool {
        self.seen().continues(watched, self.last_change, now)
    }

    /// Returns the description of the value; `None` if the key had no live value.
    pub(super) const fn head(&self) -> Option<&ValueHead> {
        self.head.as_ref()
    }

    /// Returns whether some blocks are loaded on demand, so that a read may find one missing.
    pub(super) const fn is_partial(&self) -> bool {
        self.rest.is_some()
    }

    /// Prepares the value for the reads of a command.
    ///
    /// A command is *traceable* if the primary can find its blocks by running it. Only the first
    /// miss counts then: after it the command works on wrong data, and might ask for every leaf.
    pub(super) fn begin_reading(&self, is_traceable: bool) {
        let Some(rest) = self.rest.as_ref().filter(|_| self.count() > 1) else { return };
        let reads_chunks = is_traceable && self.count() > UNCHUNKED_BLOCKS_MAX;
        rest.stops_at_miss.store(is_traceable, Ordering::Relaxed);
        rest.reads_chunks.store(reads_chunks, Ordering::Relaxed);
    }

    /// Returns a block or a chunk by the number of its cell; empty if it is missing.
    pub(crate) fn cell(&self, number: usize) -> &[u8] {
        self.loaded(number).or_else(|| self.load(number)).map_or(&[], |block| block)
    }

    /// Returns whether the value is a string that can be loaded in chunks.
    pub(super) fn has_chunks(&self) -> bool {
        self.head.as_ref().is_some_and(|head| chunk_count(head) > 0)
    }

    /// Returns a copy of the whole string, which is empty if it is missing. One that this node's
    /// store has stays unloaded. The caller must hold no shard lock.
    pub(super) fn copy_string(&self) -> StringCopy {
        if let Some(rest) = &self.rest {
            let shard = rest.store.lock(rest.slot);
            if let Some(entry) = shard.find(rest.slot, rest.key.stored())
                && entry.version() == self.version
                && let BodyRef::String(value) = entry.body()
            {
                return StringCopy { value: OwnedEntry::string(value, None), is_local: true };
            }
        }
        StringCopy { value: OwnedEntry::string(self.block(0), None), is_local: false }
    }

    /// Returns the chunk of a string that begins at `index * CHUNK`.
    pub(super) fn chunk(&self, index: usize) -> &[u8] {
        self.loaded(0).map_or_else(|| self.cell(index + 1), |whole| chunk_of(whole, index))
    }

    /// Estimates the size of the blocks or chunks that [`Self::take_wanted`] has returned.
    pub(crate) fn bytes_of(&self, wanted: &[u32]) -> usize {
        let block = self.bytes() / self.count().max(1);
        let chunk = if self.has_chunks() { CHUNK } else { TABLE_CHUNK };
        wanted.iter().map(|it| if (*it as usize) < self.count() { block } else { chunk }).sum()
    }

    /// Returns whether a block was found missing since the last call.
    pub(super) fn take_miss(&self) -> bool {
        self.rest.as_ref().is_some_and(|rest| rest.has_missed.swap(false, Ordering::Relaxed))
    }

    /// Returns whether any block that was read is missing.
    pub(crate) fn has_missing(&self) -> bool {
        self.rest.as_ref().is_some_and(|rest| !lock(&rest.missing).is_empty())
    }

    /// Returns the numbers of the blocks to fetch next. A script or command that keeps reading
    /// absent blocks is probably scanning the value, so after the first `EXACT_FETCHES` fetches,
    /// the range around each missing block grows about fourfold with each fetch.
    pub(crate) fn take_wanted(&self) -> Vec<u32> {
        let Some(rest) = &self.rest else { return Vec::new() };
        let mut missing = std::mem::take(&mut *lock(&rest.missing));
        if self.has_chunks() {
            return self.wanted_of_string(&missing, rest.fetches.fetch_add(1, Ordering::Relaxed));
        }
        let mut chunks = missing.split_off(&self.count());
        let fetches = rest.fetches.fetch_add(u32::from(!missing.is_empty()), Ordering::Relaxed);
        if !chunks.is_empty()
            && rest.table_fetches.fetch_add(1, Ordering::Relaxed) >= TABLE_FETCHES_MAX
        {
            chunks = (0..TABLE_BLOCKS).collect();
        }
        let doublings = 2 * (fetches + 1).saturating_sub(EXACT_FETCHES);
        let reach = 1_usize.checked_shl(doublings).map_or(usize::MAX, |blocks| blocks - 1);
        let mut wanted: Vec<u32> = chunks.iter().filter_map(|it| u32::try_from(*it).ok()).collect();
        let mut next = 0;
        for number in missing {
            let end = number.saturating_add(reach).saturating_add(1).min(self.count());
            let around = number.saturating_sub(reach).max(next)..end;
            let absent = around.filter(|number| self.loaded(*number).is_none());
            wanted.extend(absent.filter_map(|number| u32::try_from(number).ok()));
            next = end;
        }
        wanted
    }

    /// Returns the missing chunks, or block 0 if the whole string is needed or probably cheaper.
    fn wanted_of_string(&self, missing: &BTreeSet<usize>, fetches: u32) -> Vec<u32> {
        let continues_scan = |number: &usize| {
            [number - 1, number + 1].iter().any(|next| self.loaded(*next).is_some())
        };
        if missing.contains(&0)
            || fetches as usize >= CHUNK_FETCHES_MAX.min(self.bytes() / FETCH_COST)
            || fetches >= EXACT_FETCHES && missing.iter().all(continues_scan)
        {
            return vec![0];
        }
        missing.iter().filter_map(|number| u32::try_from(*number).ok()).collect()
    }

    /// Returns the blocks that are in memory, with their numbers.
    pub(crate) fn loaded_blocks(&self) -> impl Iterator<Item = (u32, &Bytes)> {
        let first = self.head.iter().flat_map(|head| head.first.iter().enumerate());
        let pages = self.rest.iter().flat_map(|rest| rest.pages.iter().enumerate());
        let lazy = pages.filter_map(|(index, page)| Some((index * PAGE, page.get()?))).flat_map(
            |(start, page)| (start..).zip(page.iter()).filter_map(|(at, it)| Some((at, it.get()?))),
        );
        first.chain(lazy).filter_map(|(number, block)| Some((u32::try_from(number).ok()?, block)))
    }

    /// Stores a block that the primary has sent.
    pub(crate) fn insert(&self, number: u32, block: Bytes) {
        if let Some(cell) = self.rest.as_ref().and_then(|rest| rest.cell(number as usize)) {
            cell.get_or_init(|| block);
        }
    }

    /// Returns whether the current command reads this block in chunks.
    fn has_parts(&self, number: usize) -> bool {
        number < TABLE_BLOCKS
            && self.rest.as_ref().is_some_and(|rest| rest.reads_chunks.load(Ordering::Relaxed))
            && self.loaded(number).is_none()
    }

    fn loaded(&self, number: usize) -> Option<&Bytes> {
        let lazy = || self.rest.as_ref()?.pages.get(number / PAGE)?.get()?[number % PAGE].get();
        self.head.as_ref()?.first.get(number).or_else(lazy)
    }

    /// Copies a block from this node's store. The caller must hold no shard lock.
    #[cold]
    fn load(&self, number: usize) -> Option<&Bytes> {
        let cells = cell_count(self.head.as_ref()?);
        let rest = self.rest.as_ref().filter(|_| number < cells)?;
        if rest.stops_at_miss.load(Ordering::Relaxed) && rest.has_missed.load(Ordering::Relaxed) {
            return None;
        }
        let block = {
            let shard = rest.store.lock(rest.slot);
            let entry = shard.find(rest.slot, rest.key.stored());
            let entry = entry.filter(|it| it.version() == self.version && !it.is_tombstone());
            entry.map(|entry| copy_cell(entry, number))
        };
        let Some(block) = block else {
            lock(&rest.missing).insert(number);
            rest.has_missed.store(true, Ordering::Relaxed);
            return None;
        };
        Some(rest.cell(number)?.get_or_init(|| block))
    }
}

impl LazyBlocks {
    fn cell(&self, number: usize) -> Option<&OnceLock<Bytes>> {
        let page = self.pages.get(number / PAGE)?;
        page.get_or_init(|| Box::new([const { OnceLock::new() }; PAGE])).get(number % PAGE)
    }
}

impl Blocks for BaseValue {
    fn count(&self) -> usize {
        self.head.as_ref().map_or(0, |head| (head.count as usize).min(BLOCKS_MAX))
    }

    fn block(&self, number: usize) -> &[u8] {
        if number < self.count() { self.cell(number) } else { &[] }
    }

    fn block_len(&self, number: usize) -> usize {
        if !self.has_parts(number) {
            return self.block(number).len();
        }
        let (lengths, _) = self.cell(self.count()).as_chunks();
        lengths.get(number).map_or(0, |length| u32::from_le_bytes(*length) as usize)
    }

    fn part(&self, number: usize, at: usize) -> (usize, &[u8]) {
        if !self.has_parts(number) {
            return (0, self.block(number));
        }
        let index = at / TABLE_CHUNK;
        (index * TABLE_CHUNK, self.cell(self.count() + 1 + index * TABLE_BLOCKS + number))
    }

    fn patch(&self, number: usize) -> Option<Box<dyn BlockPatch>> {
        self.has_parts(number).then(|| Box::new(Patch::over(self, number)) as _)
    }

    fn bytes(&self) -> usize {
        self.head.as_ref().map_or(0, |head| usize::try_from(head.bytes).unwrap_or(usize::MAX))
    }
}
