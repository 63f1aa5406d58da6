//! Commands about the whole keyspace: `KEYS`, `SCAN`, `RANDOMKEY`, `DBSIZE`.
//!
//! The coordinator asks all nodes at once, each for a page of the slots of which it is believed to
//! be the primary. So no slot is asked of two nodes. Where a node does not serve a slot any more,
//! or did not answer, the next members of the replica set are asked. They may answer as replicas,
//! as for a read.
//!
//! A place is a slot and a key hash, and means the same at every node. So a walk goes on at another
//! node where the last one stopped. Every key that is there all the time is found, and found once.
//! On the cluster port a walk covers the slots of which this node is the primary, and passes over
//! the rest.

mod page;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use page::Page;

use crate::cluster::view::View;
use crate::cluster::{Cache, CommandCall, Port, Shared, Started};
use crate::command::KeyspaceCommand;
use crate::command::glob::Search;
use crate::command::key::scan::{Scan, keys_reply};
use crate::limits::SCAN_COUNT_MAX;
use crate::peer::wire::message::{KeysAsked, NamesAsked, Request, Response};
use crate::peer::wire::raw::Raw;
use crate::peer::{Answer, Call};
use crate::resp::{Encoder, errors};
use crate::store::Cursor;
use crate::types::{Db, Instant, NodeId, Slot, SlotSet};

use super::call::error_reply;

/// The pause before nodes that had nothing to say are asked again.
const PAUSE: Duration = Duration::from_millis(20);
/// Keys that all nodes together look at for a page each of `KEYS`, however few match.
const KEYS_LOOKED_AT: u32 = 64 * 1024;
/// Keys of which `RANDOMKEY` takes one.
const RANDOM_KEYS: u32 = 16;
/// Slots in which a step of `SCAN` looks at first.
const SCAN_SLOTS_AT_FIRST: usize = 64;
/// How often it looks at most.
const SCAN_LOOKS: usize = 3;
/// Steps of comparing names after which other work of the thread has its turn: a tenth of a
/// millisecond.
const MATCH_STEP: usize = 64 * 1024;

/// What is left of a walk over the keys of a database.
struct Walk<'a> {
    cache: &'a Cache,
    port: Port,
    db: Db,
    /// Slots whose end was not reached.
    left: SlotSet,
    /// Where to go on in those of them that were begun: a key hash.
    begun: BTreeMap<Slot, u64>,
    /// Those of them that the last node did not serve.
    refused: SlotSet,
    /// Rounds in which there were such.
    tries: usize,
    /// When it is given up if nothing is gained before.
    deadline: Instant,
}

/// Slots, by the node that is asked for them and whether it is to answer as a replica.
type Routes = BTreeMap<(NodeId, bool), SlotSet>;

impl Cache {
    /// Starts a command about the whole keyspace; on the cluster port about this node's part.
    pub(in crate::cluster) fn start_wide(
        &self,
        call: &CommandCall<'_>,
        out: &mut Vec<u8>,
    ) -> Started {
        if let Err(error) = KeyspaceCommand::parse(call.row, call.args) {
            error.encode(&mut Encoder::new(out, call.proto));
            return Started::Done;
        }
        let (cache, CommandCall { row, db, proto, port, room, .. }) = (self.clone(), *call);
        let args: Vec<Bytes> = call.args.iter().map(|arg| Bytes::copy_from_slice(arg)).collect();
        Started::Waiting(Box::pin(async move {
            let args: Vec<&[u8]> = args.iter().map(|arg| &**arg).collect();
            let mut out = Vec::new();
            let mut reply = Encoder::within(&mut out, proto, room);
            let done = match KeyspaceCommand::parse(row, &args) {
                Ok(command) => cache.run_wide(&command, db, port, &mut reply).await,
                Err(error) => Err(error.to_string()),
            };
            match done {
                Ok(()) if reply.take_back() => error_reply(proto, errors::REPLY_TOO_LONG),
                Ok(()) => out.into(),
                Err(text) => error_reply(proto, &text),
            }
        }))
    }

    /// Runs a command about the whole keyspace; writes its reply only if it succeeds.
    async fn run_wide(
        &self,
        command: &KeyspaceCommand<'_>,
        db: Db,
        port: Port,
        reply: &mut Encoder<'_>,
    ) -> Result<(), String> {
        match command {
            KeyspaceCommand::Scan(options) => self.scan(db, options, port, reply).await?,
            KeyspaceCommand::Keys(pattern) => {
                keys_reply(&self.all_keys(db, pattern, port, reply.room()).await?, reply);
            }
            KeyspaceCommand::DbSize => {
                let count = self.size(db, port).await?;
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

    async fn size(&self, db: Db, port: Port) -> Result<u64, String> {
        let mut walk = Walk::new(self, db, port, SlotSet::full());
        let mut total = 0;
        while !walk.left.is_empty() {
            total += walk.round(None).await?.iter().map(|page| page.count).sum::<u64>();
        }
        Ok(total)
    }

    /// The names of keys, as far as they fit a reply of `room` bytes.
    async fn all_keys(
        &self,
        db: Db,
        pattern: &[u8],
        port: Port,
        mut room: usize,
    ) -> Result<Vec<Vec<u8>>, String> {
        let asked = NamesAsked { look_at: KEYS_LOOKED_AT, pattern: Raw(pattern), kind: None };
        let mut walk = Walk::new(self, db, port, SlotSet::full());
        let (mut found, mut steps) = (Vec::new(), MATCH_STEP);
        while !walk.left.is_empty() {
            let pages = walk.round(Some(asked)).await?;
            for name in pages.into_iter().flat_map(|page| page.names) {
                if matches(pattern, &name, &mut steps).await {
                    room = room.checked_sub(name.len()).ok_or(errors::REPLY_TOO_LONG)?;
                    found.push(name);
                }
            }
        }
        Ok(found)
    }

    /// One of the next keys from a random place on.
    async fn random_key(&self, db: Db, port: Port) -> Result<Option<Vec<u8>>, String> {
        let rng = &self.shared.rng;
        let asked = NamesAsked { look_at: RANDOM_KEYS, pattern: Raw(b"*"), kind: None };
        let first = Slot::from_hash((rng.next_u64() >> 48) as u16);
        for slots in [SlotSet::onward(first), SlotSet::full()] {
            let mut walk = Walk::new(self, db, port, slots);
            while !walk.left.is_empty() {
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

    /// A step of a walk in the order of places, so that one number tells how far it came.
    ///
    /// First the node that has the next slots is asked alone. Then the nodes of further slots are
    /// asked: of as many slots as should have what is missing, judged by what was found so far.
    async fn scan(
        &self,
        db: Db,
        options: &Scan<'_>,
        port: Port,
        reply: &mut Encoder<'_>,
    ) -> Result<(), String> {
        let wanted = usize::try_from(options.count).unwrap_or(usize::MAX).min(SCAN_COUNT_MAX);
        let pattern = options.pattern.unwrap_or(b"*");
        let (mut looked_at, mut names) = (0, Vec::new());
        let start = Cursor::from_number(db, options.cursor);
        let mut next = start;
        for look in 0..SCAN_LOOKS {
            let Some((start, from)) = start.zip(next).filter(|_| looked_at < wanted) else { break };
            let mut walk = Walk::new(self, db, port, SlotSet::onward(from.slot));
            walk.begun.insert(from.slot, from.hash);
            let missing = wanted - looked_at;
            let behind = if look == 0 {
                walk.keep_first_run()
            } else {
                let passed = from.slot.index() - start.slot.index();
                let expected_in = (missing * passed * 5 / 4).checked_div(looked_at);
                walk.keep_next(expected_in.map_or(usize::MAX, |slots| slots + 1))
            };
            let look_at = u32::try_from(missing).unwrap_or(u32::MAX);
            let (pattern, kind) = (Raw(pattern), options.kind_number());
            let asked = Some(NamesAsked { look_at, pattern, kind });
            // Slots that no node serves for a moment do not hold up what was found.
            let pages =
                if look == 0 { walk.round(asked).await? } else { walk.try_all(asked).await };
            next = walk.place().or(behind);
            // What nodes have beyond the first place that is left comes with a later step.
            let beyond = next.filter(|_| pages.len() > 1);
            let is_before = |name: &Vec<u8>| beyond.is_none_or(|next| self.place(db, name) < next);
            for page in pages {
                looked_at += usize::try_from(page.count).unwrap_or(usize::MAX);
                names.extend(page.names.into_iter().filter(is_before));
            }
        }
        let (mut found, mut steps) = (Vec::new(), MATCH_STEP);
        for name in names {
            if matches(pattern, &name, &mut steps).await {
                found.push(name);
            }
        }
        Scan::reply(next.map_or(0, Cursor::to_number), &found, reply);
        Ok(())
    }

    /// The place of a key.
    fn place(&self, db: Db, name: &[u8]) -> Cursor {
        let place = self.shared.store.place(db, name);
        Cursor { slot: place.slot(), hash: place.hash() }
    }
}

/// Whether a name matches; other work of the thread has its turn after so many steps.
async fn matches(pattern: &[u8], name: &[u8], steps: &mut usize) -> bool {
    let mut search = Search::new(pattern, name);
    loop {
        if let Some(matched) = search.go_on(steps) {
            return matched;
        }
        tokio::task::yield_now().await;
        *steps = MATCH_STEP;
    }
}

impl<'a> Walk<'a> {
    fn new(cache: &'a Cache, db: Db, port: Port, mut left: SlotSet) -> Self {
        if port == Port::Cluster {
            left.intersect_with(&cache.shared.own_report().primary);
        }
        let deadline = cache.shared.clock.now() + cache.shared.options.op_timeout;
        let (begun, refused) = (BTreeMap::new(), SlotSet::new());
        Self { cache, port, db, left, begun, refused, tries: 0, deadline }
    }

    /// The first place that was not reached.
    fn place(&self) -> Option<Cursor> {
        let slot = self.left.iter().next()?;
        let start = Cursor { slot, ..Cursor::start(self.db) };
        Some(self.begun.get(&slot).map_or(start, |hash| Cursor { slot, hash: *hash }))
    }

    /// Leaves out all but the next slots, so many at most. Gives the place behind them.
    fn keep_next(&mut self, slots: usize) -> Option<Cursor> {
        let end = self.left.iter().next()?.onward().nth(slots)?;
        self.left.subtract(&SlotSet::onward(end));
        Some(Cursor { slot: end, ..Cursor::start(self.db) })
    }

    /// Leaves out all but the next slots that one node is asked for. Gives the place behind them.
    fn keep_first_run(&mut self) -> Option<Cursor> {
        let first = self.left.iter().next()?;
        let end = self.keep_next(SCAN_SLOTS_AT_FIRST);
        let routes = self.routes(&self.left);
        let served = routes.values().find(|slots| slots.contains(first));
        let is_served = |slot: &Slot| served.is_some_and(|served| served.contains(*slot));
        let others =
            first.onward().take(SCAN_SLOTS_AT_FIRST).skip(1).position(|it| !is_served(&it));
        others.map_or(end, |slots| self.keep_next(slots + 1))
    }

    /// Asks every node that serves something of what is left for a page. Asks again until a node
    /// answers, or gives up after the time that a command may take.
    async fn round(&mut self, names: Option<NamesAsked<'_>>) -> Result<Vec<Page>, String> {
        let clock = &self.cache.shared.clock;
        loop {
            let (pages, has_gained) = self.ask(&self.left.clone(), names).await;
            if has_gained || self.left.is_empty() {
                self.deadline = clock.now() + self.cache.shared.options.op_timeout;
                return Ok(pages);
            }
            if clock.now() >= self.deadline {
                let slot = self.left.iter().next().map_or(0, Slot::get);
                return Err(errors::try_again(&format!("no node serves slot {slot}")));
            }
            if self.turn() == 0 {
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    /// Asks every node for a page. Slots that are refused are asked of each member that may serve
    /// them. It does not wait until a node takes over slots that none serves.
    async fn try_all(&mut self, names: Option<NamesAsked<'_>>) -> Vec<Page> {
        let (mut pages, mut slots) = (Vec::new(), self.left.clone());
        loop {
            pages.extend(self.ask(&slots, names).await.0);
            slots = self.refused.clone();
            if slots.is_empty() || self.turn() == 0 {
                return pages;
            }
        }
    }

    /// Asks once for some of what is left; tells whether the walk has come further.
    async fn ask(&mut self, slots: &SlotSet, names: Option<NamesAsked<'_>>) -> (Vec<Page>, bool) {
        let shared = &self.cache.shared;
        let (me, budget) = (shared.options.me, shared.options.call_timeout);
        let routes = self.routes(slots);
        let nodes = u32::try_from(routes.len()).unwrap_or(u32::MAX).max(1);
        // What one node has less of, another has more.
        let share = |names: NamesAsked<'_>| (names.look_at / nodes * 2 + 8).min(names.look_at);
        let names = names.map(|names| NamesAsked { look_at: share(names), ..names });
        let mut own = Vec::new();
        let mut calls: Vec<(NodeId, SlotSet, Call)> = Vec::new();
        for ((node, failover), slots) in routes {
            let is_here = |(slot, _): &(&Slot, &u64)| slots.contains(**slot);
            let begun = self.begun.iter().filter(is_here).map(|(slot, hash)| (*slot, *hash));
            let begun = begun.collect();
            let asked = KeysAsked { db: self.db, slots, begun, failover, names };
            if node == me {
                own.push(asked);
            } else {
                let slots = asked.slots.clone();
                let request = Request::Keys(asked).encode();
                calls.push((node, slots, self.cache.peers.call(node, request, budget)));
            }
        }
        self.refused.subtract(slots);
        let (mut pages, mut has_gained) = (Vec::new(), false);
        // The others work meanwhile.
        for asked in own {
            let page = shared.keys_page(&asked).await;
            has_gained |= self.note(me, &asked.slots, Some(&page));
            pages.push(page);
        }
        for (node, slots, call) in calls {
            let page = self.read(node, call.await);
            has_gained |= self.note(node, &slots, page.as_ref());
            pages.extend(page);
        }
        self.tries += usize::from(!self.refused.is_empty());
        (pages, has_gained)
    }

    fn read(&self, node: NodeId, answer: Answer) -> Option<Page> {
        let shared = &self.cache.shared;
        shared.note_answer(node, &answer);
        match Response::decode(&answer.ok()?) {
            Some(Response::Keys(page)) => Some(page.into()),
            _ => None,
        }
    }

    /// Notes how far a page came; tells whether that is further than before.
    fn note(&mut self, node: NodeId, slots: &SlotSet, page: Option<&Page>) -> bool {
        let Some(page) = page else {
            self.refused.union_with(slots);
            return false;
        };
        for slot in page.refused.iter() {
            self.cache.shared.ownership.hints().clear_if(slot, node);
        }
        let mut done = slots.clone();
        let mut has_gained = false;
        if let Some((slot, hash)) = page.next {
            done.subtract(&SlotSet::onward(slot));
            has_gained = self.begun.insert(slot, hash) != Some(hash);
        }
        if self.port == Port::Client {
            done.subtract(&page.refused);
            self.refused.union_with(&page.refused);
        }
        self.left.subtract(&done);
        self.begun.retain(|slot, _| self.left.contains(*slot));
        has_gained || !done.is_empty()
    }

    /// Whose turn it is to be asked for what was refused: the primary's at 0, else that of a member
    /// of the replica set.
    fn turn(&self) -> usize {
        self.tries % (usize::from(self.cache.view().table.facts.replicas) + 1)
    }

    /// Which nodes to ask for slots: the primaries, and for what the last node refused one member
    /// of the replica set after the other.
    fn routes(&self, slots: &SlotSet) -> Routes {
        let shared = &self.cache.shared;
        if self.port == Port::Cluster {
            return BTreeMap::from([((shared.options.me, false), slots.clone())]);
        }
        let view = self.cache.view();
        let mut by_primary = slots.clone();
        by_primary.subtract(&self.refused);
        let mut routes = Routes::new();
        let replica = self.turn().checked_sub(1);
        for slot in self.refused.intersection(slots).iter() {
            match replica.and_then(|nth| shared.answering(&view, slot).nth(nth)) {
                Some(node) => routes.entry((node, true)).or_default().insert(slot),
                None => by_primary.insert(slot),
            };
        }
        shared.add_primaries(&view, &by_primary, &mut routes);
        routes
    }
}

impl Shared {
    /// The members of a slot's replica set that may be expected to answer.
    fn answering<'v>(&'v self, view: &'v View, slot: Slot) -> impl Iterator<Item = NodeId> + 'v {
        let answers =
            |node: &NodeId| *node == self.options.me || self.replication.is_answering(view, *node);
        view.replica_set(slot).map(|placed| placed.node).filter(answers)
    }

    /// Adds these slots to the routes to their believed primaries. While a primary does not answer,
    /// the next member of the replica set is asked.
    fn add_primaries(&self, view: &View, slots: &SlotSet, routes: &mut Routes) {
        let (mut known, mut unknown) = self.ownership.hints().by_node(slots);
        if !unknown.is_empty() {
            self.ownership.reports().split_by_primary(&mut unknown, &mut known);
        }
        for slot in unknown.iter() {
            if let Some(node) = self.believed_primary(view, slot) {
                known.entry(node).or_default().insert(slot);
            }
        }
        for (node, slots) in known {
            if node == self.options.me || self.replication.is_answering(view, node) {
                routes.entry((node, false)).or_default().union_with(&slots);
                continue;
            }
            for slot in slots.iter() {
                let next = self.answering(view, slot).next();
                let route = next.map_or((node, false), |next| (next, true));
                routes.entry(route).or_default().insert(slot);
            }
        }
    }
}
