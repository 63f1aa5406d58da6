//! Builds one *page* of a scan: the next keys of the slots that this node serves, by slot and then
//! in hash order. A node serves a slot if it is the primary or, for a request with the `failover`
//! flag, if its copy is in sync.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::types::{Db, Kind, Slot, SlotSet, WallMillis};
use chickadee_command::glob::GlobMatcher;
use chickadee_peer::ServerAnswer;
use chickadee_peer::wire::message::{
    KeyNameFilter, KeysPage, KeysRequest, Listing, Request, Response, SlotReport,
};
use chickadee_peer::wire::raw::{Args, Raw};
use chickadee_store::{Cursor, SlotHeader, Store};

use super::records::{DUMP_PAGE_BYTES, RunWriter};
use crate::context::NodeContext;
use crate::events::observers::field_expiry::is_visible;
use crate::execution::locks::intent_table::has_intents;
use crate::limits::KEYS_PAGE_BYTES;
use crate::routing::keyspace::KeyspaceCommands;

/// The number of entries visited per acquisition of a shard lock.
const ENTRIES_AT_ONCE: usize = 1024;
/// The number of slot and entry visits between yields: a few tenths of a millisecond.
const STEP: usize = 1024;
/// Skipping this many keys of other databases costs about as much as visiting one key.
const SKIPPED_PER_VISIT: usize = 4;
/// The maximum steps of pattern matching for one name under the lock. A name that needs more is
/// included in the page, and the coordinator matches it.
const MATCH_STEPS: usize = 256;
/// The time limit of a page, so that the coordinator does not consider this node unresponsive.
const PAGE_TIME: Duration = Duration::from_millis(20);

/// One page of a scan. A [`Listing`] other than that of names changes `names` and `count`.
#[derive(Debug, Default)]
pub(crate) struct Page {
    /// Names that match, or may match: costly matches are left to the coordinator.
    pub(crate) names: Vec<Vec<u8>>,
    /// The number of keys visited, whether they match or not. For a request that asks for no names,
    /// the number of all keys in the requested slots that the node serves.
    pub(crate) count: u64,
    /// The position to resume at, unless the end was reached.
    pub(crate) next: Option<(Slot, u64)>,
    /// Slots that this node does not serve.
    pub(crate) refused: SlotSet,
    /// The size of the names, in bytes.
    bytes: usize,
}

impl Page {
    /// Returns whether the page has reached its size limit. Key names can be as large as values.
    const fn is_full(&self) -> bool {
        self.bytes >= KEYS_PAGE_BYTES
    }

    fn put(&mut self, name: &[u8]) {
        self.bytes += name.len() + size_of::<Vec<u8>>();
        self.names.push(name.to_vec());
    }
}

impl From<KeysPage<'_>> for Page {
    fn from(page: KeysPage<'_>) -> Self {
        let names = page.names.iter().map(|name| name.to_vec()).collect();
        let KeysPage { count, next, refused, .. } = page;
        Self { names, count, next, refused, bytes: 0 }
    }
}

/// The position at which a scan continues, and the contents that it collects.
#[derive(Clone, Copy)]
struct ScanPosition {
    slot: Slot,
    /// The first key hash to visit.
    from: u64,
    listing: Listing,
}

impl KeyspaceCommands {
    /// Answers a peer's request for keys.
    pub(crate) fn serve_keys(self: &Arc<Self>, request: &[u8]) -> ServerAnswer {
        let keyspace = Arc::clone(self);
        let request = Bytes::copy_from_slice(request);
        ServerAnswer::Later(Box::pin(async move {
            let (listing, asked) = match Request::decode(&request) {
                Some(Request::Keys(asked)) => (Listing::Names, asked),
                Some(Request::Scan(listing, asked)) => (listing, asked),
                _ => return Response::Unsupported.encode(),
            };
            let Page { names, count, next, refused, .. } =
                keyspace.keys_page(&asked, listing).await;
            let names = Args::Own(names.iter().map(Vec::as_slice).collect());
            Response::Keys(KeysPage { names, count, next, refused }).encode()
        }))
    }

    /// Returns the next page of the requested keys.
    pub(crate) async fn keys_page(&self, request: &KeysRequest<'_>, listing: Listing) -> Page {
        let NodeContext { store, clock, .. } = &*self.context;
        if listing == Listing::Databases {
            return databases_page(store, request);
        }
        let now = clock.wall();
        let end = clock.now() + PAGE_TIME;
        let (primary, occupied) = self.slots_to_visit(&request.slots);
        let mut slots = request.slots.clone();
        slots.subtract(&primary);
        if request.names.is_none() {
            slots.union_with(&occupied);
            return count_keys(store, request, &slots).0;
        }
        let (mut page, mut with_keys) = count_keys(store, request, &slots);
        with_keys.union_with(&occupied);
        page.count = 0;
        let visit_limit = request.names.map_or(1, |names| names.visit_limit.max(1));
        let lowest = Store::hashes_of(request.db).0;
        let mut cost = 0;
        for slot in with_keys.iter() {
            let mut next = Some(request.resume_at.get(&slot).copied().unwrap_or(lowest));
            while let Some(from) = next {
                let mut is_over = page.count >= u64::from(visit_limit) || page.is_full();
                is_over |= listing == Listing::Records && page.count >= DUMP_PAGE_BYTES as u64;
                if cost >= STEP {
                    tokio::task::yield_now().await;
                    cost = 0;
                    is_over |= clock.now() >= end;
                }
                if is_over {
                    page.next = Some((slot, from));
                    return page;
                }
                let position = ScanPosition { slot, from, listing };
                next = scan_slot(store, request, position, now, &mut page, &mut cost);
            }
        }
        page
    }

    /// Returns the slots of which this node is known to be the primary, and those of them that are
    /// requested and may have keys.
    fn slots_to_visit(&self, requested: &SlotSet) -> (SlotSet, SlotSet) {
        let SlotReport { mut primary, revision, .. } = self.roles.own_report();
        let mut occupied = self.context.store.occupied();
        if self.roles.reports().revision() != revision {
            // A slot may look empty because this node has just dropped it.
            primary = SlotSet::new();
        }
        occupied.intersect_with(&primary);
        occupied.intersect_with(requested);
        (primary, occupied)
    }
}

/// Counts the keys of `slots`, and returns the slots that have any. Does not yield, because the
/// cost does not depend on the number of keys.
fn count_keys(store: &Store, request: &KeysRequest<'_>, slots: &SlotSet) -> (Page, SlotSet) {
    let mut page = Page::default();
    let mut with_keys = SlotSet::new();
    for slots in store.by_shard(slots) {
        let Some(first) = slots.first() else { continue };
        let shard = store.lock(*first);
        for slot in slots {
            let header = shard.header(slot);
            let keys = header.keys_in(request.db);
            if !serves(header, request) {
                page.refused.insert(slot);
            } else if keys > 0 {
                page.count += u64::from(keys);
                with_keys.insert(slot);
            }
        }
    }
    (page, with_keys)
}

/// Returns a page whose only name has a byte for each database with keys in the requested slots.
fn databases_page(store: &Store, request: &KeysRequest<'_>) -> Page {
    let mut page = Page::default();
    let mut is_used = [false; Db::MAX_COUNT as usize];
    for slots in store.by_shard(&request.slots) {
        let Some(first) = slots.first() else { continue };
        let shard = store.lock(*first);
        for slot in slots {
            let header = shard.header(slot);
            if !serves(header, request) {
                page.refused.insert(slot);
                continue;
            }
            for db in header.databases_with_keys() {
                is_used[usize::from(db.get())] = true;
            }
        }
    }
    page.names.push((0..Db::MAX_COUNT).filter(|db| is_used[usize::from(*db)]).collect());
    page
}

/// Returns whether this node may answer the request for a slot.
const fn serves(header: &SlotHeader, request: &KeysRequest<'_>) -> bool {
    header.copy.is_primary() || request.failover && header.copy.is_in_sync()
}

/// Visits keys of one slot under its lock. Returns the hash to resume at, if the slot has more.
fn scan_slot(
    store: &Store,
    request: &KeysRequest<'_>,
    position: ScanPosition,
    now: WallMillis,
    page: &mut Page,
    cost: &mut usize,
) -> Option<u64> {
    let ScanPosition { slot, from, listing } = position;
    *cost += 1;
    let KeyNameFilter { visit_limit: look_at, pattern: Raw(pattern), kind } = request.names?;
    let shard = store.lock(slot);
    if !serves(shard.header(slot), request) {
        page.refused.insert(slot);
        return None;
    }
    if shard.header(slot).keys_in(request.db) == 0 {
        shard.note_if_vacant(slot);
        return None;
    }
    let left = u64::from(look_at).saturating_sub(page.count);
    let limit = usize::try_from(left).unwrap_or(usize::MAX).min(ENTRIES_AT_ONCE);
    let mut records = (listing == Listing::Records).then(|| RunWriter {
        run: Vec::new(),
        includes_values: shard.header(slot).copy.is_primary() && !has_intents(&shard, slot),
        seed: store.hash_seed(),
    });
    let cost_max = *cost + STEP;
    let others = shard.header(slot).keys() - shard.header(slot).keys_in(request.db);
    *cost += (others as usize).min(ENTRIES_AT_ONCE) / SKIPPED_PER_VISIT;
    let only = (others > 0).then_some(request.db);
    let next = shard.scan_database(Cursor { slot, hash: from }, only, limit, &mut |_, entry| {
        *cost += 1;
        let [db, name @ ..] = entry.key() else { return true };
        if *db != request.db.get() || !is_visible(entry, now) {
            return true;
        }
        if let Some(records) = &mut records {
            page.count += records.put(name, entry, now, cost);
            return page.count < u64::from(look_at) && *cost < cost_max;
        }
        page.count += 1;
        let mut steps = MATCH_STEPS;
        if kind.is_none_or(|kind| kind == entry.kind().map_or(0, Kind::number))
            && GlobMatcher::new(pattern, name).resume(&mut steps) != Some(false)
        {
            page.put(name);
        }
        !page.is_full()
    });
    page.names.extend(records.map(|records| records.run).filter(|run| !run.is_empty()));
    next.filter(|hash| *hash <= Store::hashes_of(request.db).1)
}
