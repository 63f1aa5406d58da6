//! Commands over the whole keyspace: `KEYS`, `SCAN`, `RANDOMKEY`, `DBSIZE`, and those on the keys
//! of one slot. The module `backup` adds those of an export.
//!
//! The coordinator asks all nodes in parallel, each for a *page*: the next keys of the slots for
//! which it believes that node to be the primary (see the module `page`). So no slot is requested
//! from two nodes at once. One such set of parallel requests is called a *round* here; it is
//! unrelated to the rounds of ownership. If a node no longer serves a slot, or does not answer, the
//! next members of the replica set are asked. Those requests have the `failover` flag, which lets a
//! replica answer from an in-sync copy.
//!
//! A position is a slot and a key hash, and means the same on every node. A scan can therefore
//! resume on another node. Every key that exists throughout the scan is found exactly once. On the
//! cluster port a scan covers only the slots whose primary is this node.
//!
//! The `SCAN` cursor holds the slot and 38 bits of the hash, which a double represents exactly.

mod backup;
mod count;
pub(crate) mod page;
mod random;
mod records;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::resp::{Encoder, errors};
use chickadee_base::types::{Db, Instant, NodeId, Slot, SlotSet};
use chickadee_command::KeyspaceCommand;
use chickadee_command::glob::GlobMatcher;
use chickadee_command::key::dump::DumpRecord;
use chickadee_command::key::scan::{Scan, SlotKeysCommand, keys_reply};
use chickadee_peer::wire::message::{KeyNameFilter, KeysRequest, Listing, Request, Response};
use chickadee_peer::wire::raw::Raw;
use chickadee_peer::{Answer, Call};
use chickadee_store::Cursor;
use page::Page;

use super::KeyspaceCommands;
use crate::limits::SCAN_COUNT_MAX;
use crate::routing::call::plan::Port;
use crate::routing::call::{CommandCall, StartResult, error_reply};
use crate::view::View;

/// The pause before retrying after no node has made progress.
pub(crate) const PAUSE: Duration = Duration::from_millis(20);
/// The number of keys to visit in one round of `KEYS`, however few match. It is divided among the
/// nodes, and each may visit up to about twice its share.
const KEYS_VISIT_LIMIT: u32 = 64 * 1024;
/// The number of keys that `RANDOMKEY` chooses from.
const RANDOM_KEYS: u32 = 16;
/// The number of slots in which `RANDOMKEY` looks first.
const RANDOM_SLOTS: usize = 128;
/// The maximum number of slots in the first round of a `SCAN` call.
const SCAN_SLOTS_AT_FIRST: usize = 64;
/// The number of slots in the second round, if the first has found no key.
const SCAN_SLOTS_IF_SPARSE: usize = 512;
/// The maximum number of rounds in a `SCAN` call.
const SCAN_ROUNDS_MAX: usize = 3;
/// The number of keys up to which a `SCAN` call looks beyond its `COUNT`, if few of them match.
const SCAN_VISITS_IF_RARE: usize = 4096;
/// The number of pattern-matching steps between yields: a tenth of a millisecond.
pub(crate) const MATCH_STEP: usize = 64 * 1024;

/// The state of a scan over the keys of a database.
pub(crate) struct KeyScan<'a> {
    keyspace: &'a Arc<KeyspaceCommands>,
    port: Port,
    db: Db,
    listing: Listing,
    /// The slots that are not finished.
    pub(crate) remaining: SlotSet,
    /// The key hash to resume at, for each partly scanned slot.
    pub(crate) resume_at: BTreeMap<Slot, u64>,
    /// The remaining slots whose last request was refused or not answered.
    pub(crate) refused: SlotSet,
    /// The number of rounds that ended with refused slots.
    pub(crate) tries: usize,
    /// The time at which the scan fails, unless it makes progress first.
    pub(crate) deadline: Instant,
}

/// The result of one `SCAN` call.
pub(crate) struct ScanResult {
    /// The cursor for the next call, or 0 at the end.
    pub(crate) cursor: u64,
    pub(crate) names: Vec<Vec<u8>>,
}

/// Slots, grouped by the node to ask and by whether it is to answer as a replica.
type Routes = BTreeMap<(NodeId, bool), SlotSet>;

impl KeyspaceCommands {
    /// Starts a command over the whole keyspace or, on the cluster port, over this node's part.
    pub(crate) fn start_keyspace_command(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
        out: &mut Vec<u8>,
    ) -> StartResult {
        let of_slot = SlotKeysCommand::parse(call.spec, call.args).and_then(|of_slot| {
            if of_slot.is_none() {
                KeyspaceCommand::parse(call.spec, call.args)?;
            }
            Ok(of_slot)
        });
        let of_slot = match of_slot {
            Ok(of_slot) => of_slot,
            Err(error) => {
                error.encode(&mut Encoder::new(out, call.proto));
                return StartResult::Done;
            }
        };
        let (keyspace, CommandCall { spec, db, proto, port, reply_limit: room, .. }) =
            (Arc::clone(self), *call);
        let args: Vec<Bytes> = call.args.iter().map(|arg| Bytes::copy_from_slice(arg)).collect();
        StartResult::Waiting(Box::pin(async move {
            let args: Vec<&[u8]> = args.iter().map(|arg| &**arg).collect();
            let mut out = Vec::new();
            let mut reply = Encoder::within(&mut out, proto, room);
            let done = match (of_slot, KeyspaceCommand::parse(spec, &args)) {
                (Some(command), _) => keyspace.run_slot_keys_command(command, db, &mut reply).await,
                (None, Ok(command)) => {
                    keyspace.run_keyspace_command(&command, db, port, &mut reply).await
                }
                (None, Err(error)) => Err(error.to_string()),
            };
            match done {
                Ok(()) if reply.take_back() => error_reply(proto, errors::REPLY_TOO_LONG),
                Ok(()) => out.into(),
                Err(text) => error_reply(proto, &text),
            }
        }))
    }

    /// Runs a command over the whole keyspace. Writes the reply only on success.
    async fn run_keyspace_command(
        self: &Arc<Self>,
        command: &KeyspaceCommand<'_>,
        db: Db,
        port: Port,
        reply: &mut Encoder<'_>,
    ) -> Result<(), String> {
        match command {
            KeyspaceCommand::Scan(options) => {
                let found = self.scan(db, options, port).await?;
                Scan::reply(found.cursor, &found.names, reply);
            }
            KeyspaceCommand::Keys(pattern) => {
                keys_reply(&self.all_keys(db, pattern, port, reply.room()).await?, reply);
            }
            KeyspaceCommand::DbSize => {
                let count = match self.add_up_counts(db, port).await {
                    Some(total) => total,
                    None => KeyScan::new(self, db, port, SlotSet::full()).count().await?,
                };
                reply.integer(i64::try_from(count).unwrap_or(i64::MAX));
            }
            KeyspaceCommand::RandomKey => {
                let name = self.random_key(db, port).await?;
                reply.optional(name.as_deref());
            }
            KeyspaceCommand::Flush { all } => {
                self.flush(if *all { None } else { Some(db) }, port).await?;
                reply.ok();
            }
        }
        Ok(())
    }

    /// Counts or lists the keys of a slot. It is served on both the client port and the cluster
    /// port, even if another node is the slot's primary.
    async fn run_slot_keys_command(
        self: &Arc<Self>,
        command: SlotKeysCommand,
        db: Db,
        reply: &mut Encoder<'_>,
    ) -> Result<(), String> {
        let (SlotKeysCommand::Count(slot) | SlotKeysCommand::Names { slot, .. }) = command;
        let mut slots = SlotSet::new();
        slots.insert(slot);
        let mut walk = KeyScan::new(self, db, Port::Client, slots);
        let SlotKeysCommand::Names { count, .. } = command else {
            reply.integer(i64::try_from(walk.count().await?).unwrap_or(i64::MAX));
            return Ok(());
        };
        let mut names = Vec::new();
        let mut room = reply.room();
        while names.len() < count && !walk.remaining.is_empty() {
            let missing = count - names.len();
            let visit_limit = u32::try_from(missing).unwrap_or(u32::MAX);
            let asked = KeyNameFilter { visit_limit, pattern: Raw(b"*"), kind: None };
            let pages = walk.round(Some(asked)).await?;
            for name in pages.into_iter().flat_map(|page| page.names).take(missing) {
                room = room.checked_sub(name.len()).ok_or(errors::REPLY_TOO_LONG)?;
                names.push(name);
            }
        }
        keys_reply(&names, reply);
        Ok(())
    }

    /// Returns the names that match `pattern`. Fails if they exceed `reply_limit` bytes.
    async fn all_keys(
        self: &Arc<Self>,
        db: Db,
        pattern: &[u8],
        port: Port,
        mut reply_limit: usize,
    ) -> Result<Vec<Vec<u8>>, String> {
        let asked =
            KeyNameFilter { visit_limit: KEYS_VISIT_LIMIT, pattern: Raw(pattern), kind: None };
        let mut walk = KeyScan::new(self, db, port, SlotSet::full());
        let mut found = Vec::new();
        let mut steps = MATCH_STEP;
        while !walk.remaining.is_empty() {
            let pages = walk.round(Some(asked)).await?;
            for name in pages.into_iter().flat_map(|page| page.names) {
                if matches(pattern, &name, &mut steps).await {
                    reply_limit =
                        reply_limit.checked_sub(name.len()).ok_or(errors::REPLY_TOO_LONG)?;
                    found.push(name);
                }
            }
        }
        Ok(found)
    }

    /// Returns a random key. If the primaries offer none, as during a failover, takes one of the
    /// first keys from a random slot onward: in a few slots, then in all later ones, then in all.
    async fn random_key(self: &Arc<Self>, db: Db, port: Port) -> Result<Option<Vec<u8>>, String> {
        if let Some(name) = self.draw_key(db, port).await {
            return Ok(Some(name));
        }
        let rng = &self.context.rng;
        let asked = KeyNameFilter { visit_limit: RANDOM_KEYS, pattern: Raw(b"*"), kind: None };
        let first = Slot::from_hash((rng.next_u64() >> 48) as u16);
        let near = first.onward().take(RANDOM_SLOTS).collect();
        for slots in [near, SlotSet::onward(first), SlotSet::full()] {
            let mut walk = KeyScan::new(self, db, port, slots);
            while !walk.remaining.is_empty() {
                let pages = walk.round(Some(asked)).await?;
                let mut names: Vec<_> = pages.into_iter().flat_map(|page| page.names).collect();
                if !names.is_empty() {
                    let chosen = usize::try_from(rng.below(names.len() as u64)).unwrap_or(0);
                    return Ok(Some(names.swap_remove(chosen)));
                }
            }
        }
        Ok(None)
    }

    /// Runs one `SCAN` call.
    pub(crate) async fn scan(
        self: &Arc<Self>,
        db: Db,
        options: &Scan<'_>,
        port: Port,
    ) -> Result<ScanResult, String> {
        let options = Scan { count: options.count.min(SCAN_COUNT_MAX as u64), ..*options };
        let ScanResult { cursor, names } = self.advance(db, &options, port, Listing::Names).await?;
        let mut found = Vec::new();
        let mut steps = MATCH_STEP;
        for name in names {
            if matches(options.pattern.unwrap_or(b"*"), &name, &mut steps).await {
                found.push(name);
            }
        }
        Ok(ScanResult { cursor, names: found })
    }

    /// Collects the pages that follow a cursor. Keys are visited in position order, so one number
    /// describes the progress.
    ///
    /// The first round asks only the node that has the next slots. Later rounds cover as many
    /// further slots as should hold the keys still needed to reach `COUNT`, estimated from the
    /// number of keys per slot so far. Each round costs a round trip, so they aim at `COUNT` keys
    /// that match.
    async fn advance(
        self: &Arc<Self>,
        db: Db,
        options: &Scan<'_>,
        port: Port,
        listing: Listing,
    ) -> Result<ScanResult, String> {
        let count = usize::try_from(options.count).unwrap_or(usize::MAX);
        let mut wanted = count;
        let mut matched = 0;
        let has_records = listing == Listing::Records;
        let pattern = options.pattern.unwrap_or(b"*");
        let mut looked_at = 0;
        let mut names = Vec::new();
        let start = Cursor::from_number(db, options.cursor);
        let mut next = start;
        for look in 0..SCAN_ROUNDS_MAX {
            let Some((start, from)) = start.zip(next).filter(|_| looked_at < wanted) else { break };
            let mut walk = KeyScan::new(self, db, port, SlotSet::onward(from.slot));
            walk.listing = listing;
            walk.resume_at.insert(from.slot, from.hash);
            let missing = wanted - looked_at;
            let behind = if look == 0 {
                walk.keep_first_run()
            } else {
                let passed = from.slot.index() - start.slot.index();
                // Aim lower for records: once one node's page is full, later ones are dropped.
                let quarters = if has_records { 3 } else { 5 };
                let expected_in = (missing * passed * quarters / 4).checked_div(looked_at);
                let if_sparse = if look == 1 { SCAN_SLOTS_IF_SPARSE } else { usize::MAX };
                walk.keep_next(expected_in.map_or(if_sparse, |slots| slots + 1))
            };
            let look_at = u32::try_from(missing).unwrap_or(u32::MAX);
            let pattern = Raw(pattern);
            let kind = options.kind_number();
            let asked = Some(KeyNameFilter { visit_limit: look_at, pattern, kind });
            // Slots that no node serves for the moment must not delay the keys already found.
            let pages =
                if look == 0 { walk.round(asked).await? } else { walk.try_all(asked).await };
            next = walk.position().or(behind);
            // The scan resumes at the first unfinished position. Drop the keys at or beyond it,
            // because a later round or call will find them again.
            let beyond = next.filter(|_| pages.len() > 1 || !walk.refused.is_empty());
            let is_before = |item: &Vec<u8>| {
                let first = has_records.then(|| DumpRecord::split_first(item)).flatten();
                let name = first.map_or(item.as_slice(), |(record, _)| record.name);
                beyond.is_none_or(|next| self.position_of(db, name) < next)
            };
            for page in pages {
                looked_at += usize::try_from(page.count).unwrap_or(usize::MAX);
                matched += page.names.len();
                names.extend(page.names.into_iter().filter(is_before));
            }
            if !has_records {
                let needed = count.saturating_mul(looked_at) / matched.max(1);
                wanted = needed.min(SCAN_VISITS_IF_RARE).max(count);
            }
            // Values are too costly to drop, which is likely in a round for a small remainder, or
            // with an estimate from only the end of a slot.
            if has_records && (looked_at >= wanted / 2 || start.hash != Cursor::start(db).hash) {
                break;
            }
        }
        Ok(ScanResult { cursor: next.map_or(0, Cursor::to_number), names })
    }

    /// Returns the scan position of a key.
    fn position_of(&self, db: Db, name: &[u8]) -> Cursor {
        let place = self.context.store.place(db, name);
        Cursor { slot: place.slot(), hash: place.hash() }
    }
}

/// Returns whether a name matches a pattern. Yields whenever `steps` is used up.
pub(crate) async fn matches(pattern: &[u8], name: &[u8], steps: &mut usize) -> bool {
    let mut search = GlobMatcher::new(pattern, name);
    loop {
        if let Some(matched) = search.resume(steps) {
            return matched;
        }
        tokio::task::yield_now().await;
        *steps = MATCH_STEP;
    }
}

impl<'a> KeyScan<'a> {
    pub(crate) fn new(
        keyspace: &'a Arc<KeyspaceCommands>,
        db: Db,
        port: Port,
        mut left: SlotSet,
    ) -> Self {
        if port == Port::Cluster {
            left.intersect_with(&keyspace.roles.own_report().primary);
        }
        let deadline = keyspace.context.clock.now() + keyspace.context.options.op_timeout;
        Self {
            keyspace,
            port,
            db,
            listing: Listing::Names,
            remaining: left,
            resume_at: BTreeMap::new(),
            refused: SlotSet::new(),
            tries: 0,
            deadline,
        }
    }

    /// Counts the keys of the remaining slots.
    async fn count(&mut self) -> Result<u64, String> {
        let mut total = 0;
        while !self.remaining.is_empty() {
            total += self.round(None).await?.iter().map(|page| page.count).sum::<u64>();
        }
        Ok(total)
    }

    /// Returns the first position that has not been scanned.
    pub(crate) fn position(&self) -> Option<Cursor> {
        let slot = self.remaining.iter().next()?;
        let start = Cursor { slot, ..Cursor::start(self.db) };
        Some(self.resume_at.get(&slot).map_or(start, |hash| Cursor { slot, hash: *hash }))
    }

    /// Restricts the scan to the next `slots` slots. Returns the position after them.
    fn keep_next(&mut self, slots: usize) -> Option<Cursor> {
        let end = self.remaining.iter().next()?.onward().nth(slots)?;
        self.remaining.subtract(&SlotSet::onward(end));
        Some(Cursor { slot: end, ..Cursor::start(self.db) })
    }

    /// Restricts the scan to the leading run of slots that one node serves, at most
    /// `SCAN_SLOTS_AT_FIRST`. Returns the position after them.
    fn keep_first_run(&mut self) -> Option<Cursor> {
        let first = self.remaining.iter().next()?;
        let end = self.keep_next(SCAN_SLOTS_AT_FIRST);
        let routes = self.routes(&self.remaining);
        let served = routes.values().find(|slots| slots.contains(first));
        let is_served = |slot: &Slot| served.is_some_and(|served| served.contains(*slot));
        let others =
            first.onward().take(SCAN_SLOTS_AT_FIRST).skip(1).position(|it| !is_served(&it));
        others.map_or(end, |slots| self.keep_next(slots + 1))
    }

    /// Requests a page from every node that serves remaining slots. Retries until the scan makes
    /// progress, and fails after the operation timeout.
    async fn round(&mut self, names: Option<KeyNameFilter<'_>>) -> Result<Vec<Page>, String> {
        let clock = &self.keyspace.context.clock;
        loop {
            let (pages, progressed) = self.request_pages(&self.remaining.clone(), names).await;
            if progressed || self.remaining.is_empty() {
                self.deadline = clock.now() + self.keyspace.context.options.op_timeout;
                return Ok(pages);
            }
            let is_dead = |slot| self.keyspace.roles.has_no_live_copy(slot);
            if clock.now() >= self.deadline || self.remaining.iter().next().is_some_and(is_dead) {
                let slot = self.remaining.iter().next().map_or(0, Slot::get);
                return Err(errors::try_again(&format!("no node serves slot {slot}")));
            }
            if self.fallback_index() == 0 {
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    /// Requests a page from every node, and tries each member of the replica set for refused slots.
    /// Does not wait for a takeover of slots that no node serves.
    async fn try_all(&mut self, names: Option<KeyNameFilter<'_>>) -> Vec<Page> {
        let mut pages = Vec::new();
        let mut slots = self.remaining.clone();
        loop {
            pages.extend(self.request_pages(&slots, names).await.0);
            slots = self.refused.clone();
            if slots.is_empty() || self.fallback_index() == 0 {
                return pages;
            }
        }
    }

    /// Requests one page from each node that serves some of `slots`. Also returns whether the scan
    /// made progress.
    async fn request_pages(
        &mut self,
        slots: &SlotSet,
        names: Option<KeyNameFilter<'_>>,
    ) -> (Vec<Page>, bool) {
        let me = self.keyspace.context.options.me;
        let timeout = self.keyspace.context.options.call_timeout;
        let routes = self.routes(slots);
        let nodes = u32::try_from(routes.len()).unwrap_or(u32::MAX).max(1);
        // Keys are spread unevenly, so allow each node more than its average share.
        let share =
            |names: KeyNameFilter<'_>| (names.visit_limit / nodes * 2 + 8).min(names.visit_limit);
        let names = names.map(|names| KeyNameFilter { visit_limit: share(names), ..names });
        let mut own = Vec::new();
        let mut calls: Vec<(NodeId, SlotSet, Call)> = Vec::new();
        for ((node, failover), slots) in routes {
            let asked = KeysRequest { failover, ..self.request(slots, names) };
            if node == me {
                own.push(asked);
            } else {
                let slots = asked.slots.clone();
                let request = match self.listing {
                    Listing::Names => Request::Keys(asked),
                    Listing::Records | Listing::Databases => Request::Scan(self.listing, asked),
                };
                let request = request.encode();
                calls.push((node, slots, self.keyspace.calls.peers.call(node, request, timeout)));
            }
        }
        self.refused.subtract(slots);
        let mut pages = Vec::new();
        let mut progressed = false;
        // Build this node's pages while the calls to the peers are in flight.
        for asked in own {
            let page = self.keyspace.keys_page(&asked, self.listing).await;
            progressed |= self.record_page(me, &asked.slots, Some(&page));
            pages.push(page);
        }
        for (node, slots, call) in calls {
            let page = self.read(node, call.await);
            progressed |= self.record_page(node, &slots, page.as_ref());
            pages.extend(page);
        }
        self.tries += usize::from(!self.refused.is_empty());
        (pages, progressed)
    }

    /// Returns the request for the next page of `slots` from their primary.
    pub(crate) fn request<'n>(
        &self,
        slots: SlotSet,
        names: Option<KeyNameFilter<'n>>,
    ) -> KeysRequest<'n> {
        let begun = self.resume_at.iter().filter(|(slot, _)| slots.contains(**slot));
        let resume_at = begun.map(|(slot, hash)| (*slot, *hash)).collect();
        KeysRequest { db: self.db, slots, resume_at, failover: false, names }
    }

    fn read(&self, node: NodeId, answer: Answer) -> Option<Page> {
        self.keyspace.roles.note_answer(node, &answer);
        match Response::decode(&answer.ok()?) {
            Some(Response::Keys(page)) => Some(page.into()),
            _ => None,
        }
    }

    /// Records the progress of a page, and returns whether there was any.
    pub(crate) fn record_page(
        &mut self,
        node: NodeId,
        slots: &SlotSet,
        page: Option<&Page>,
    ) -> bool {
        let Some(page) = page else {
            self.refused.union_with(slots);
            return false;
        };
        for slot in page.refused.iter() {
            self.keyspace.roles.hints().clear_if(slot, node);
        }
        let mut done = slots.clone();
        let mut progressed = false;
        if let Some((slot, hash)) = page.next {
            done.subtract(&SlotSet::onward(slot));
            progressed = self.resume_at.insert(slot, hash) != Some(hash);
        }
        if self.port == Port::Client {
            done.subtract(&page.refused);
            self.refused.union_with(&page.refused);
        }
        self.remaining.subtract(&done);
        self.resume_at.retain(|slot, _| self.remaining.contains(*slot));
        progressed || !done.is_empty()
    }

    /// Returns which node to ask for refused slots: 0 for the primary, or else an index into the
    /// responsive members of the replica set, counted from 1.
    fn fallback_index(&self) -> usize {
        self.tries % (usize::from(self.keyspace.context.view().table.facts.replicas) + 1)
    }

    /// Groups `slots` by the node to ask: the primary or, for refused slots, each responsive member
    /// of the replica set in turn. On the cluster port, all slots go to this node.
    pub(crate) fn routes(&self, slots: &SlotSet) -> Routes {
        if self.port == Port::Cluster {
            return BTreeMap::from([((self.keyspace.context.options.me, false), slots.clone())]);
        }
        let view = self.keyspace.context.view();
        let mut by_primary = slots.clone();
        by_primary.subtract(&self.refused);
        let mut routes = Routes::new();
        let replica = self.fallback_index().checked_sub(1);
        for slot in self.refused.intersection(slots).iter() {
            match replica.and_then(|nth| self.keyspace.responsive_members(&view, slot).nth(nth)) {
                Some(node) => routes.entry((node, true)).or_default().insert(slot),
                None => by_primary.insert(slot),
            };
        }
        self.keyspace.add_primaries(&view, &by_primary, &mut routes);
        routes
    }
}

impl KeyspaceCommands {
    /// Adds each of `slots` to the route of the node that this node believes to be its primary.
    /// While a primary is unresponsive, each of its slots goes to the first responsive member of
    /// the replica set, if there is one.
    fn add_primaries(&self, view: &View, slots: &SlotSet, routes: &mut Routes) {
        let (mut known, mut unknown) = self.roles.hints().by_node(slots);
        if !unknown.is_empty() {
            self.roles.reports().split_by_primary(&mut unknown, &mut known);
        }
        for slot in unknown.iter() {
            if let Some(node) = self.roles.believed_primary(view, slot) {
                known.entry(node).or_default().insert(slot);
            }
        }
        for (node, slots) in known {
            if node == self.context.options.me || self.links.is_answering(view, node) {
                routes.entry((node, false)).or_default().union_with(&slots);
                continue;
            }
            for slot in slots.iter() {
                let next = self.responsive_members(view, slot).next();
                let route = next.map_or((node, false), |next| (next, true));
                routes.entry(route).or_default().insert(slot);
            }
        }
    }

    /// Returns the responsive members of a slot's replica set.
    fn responsive_members<'v>(
        &'v self,
        view: &'v View,
        slot: Slot,
    ) -> impl Iterator<Item = NodeId> + 'v {
        let answers = |node: &NodeId| {
            *node == self.context.options.me || self.links.is_answering(view, *node)
        };
        view.replica_set(slot).map(|placed| placed.node).filter(answers)
    }
}
