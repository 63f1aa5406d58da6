//! `FLUSHDB` and `FLUSHALL`: a floor for each slot, at or below which nothing exists.
//!
//! A slot to which nothing came since its last floor needs no other, as long as nobody can have
//! more of it than its primary: every member is there and in sync. So an empty cluster is flushed
//! at once.

use std::time::Duration;

use crate::cluster::replication::link::ToDrive;
use crate::cluster::replication::quorum::Awaited;
use crate::cluster::view::View;
use crate::cluster::{Cache, Port, Shared};
use crate::peer::wire::message::{Request, Response};
use crate::resp::errors;
use crate::types::{Db, Slot, SlotSet, Version};

/// The pause before a flush is repeated.
const FLUSH_PAUSE: Duration = Duration::from_millis(100);
/// A node that does not answer holds a flush up for this part of the command's time. The rest is
/// for the nodes that take its slots over.
const FLUSH_TRIES: u32 = 4;

impl Cache {
    /// Deletes everything. On the client port that is repeated for the slots for which it was not
    /// done: a slot has no primary for a moment while it is handed over, or when its primary has
    /// just died.
    pub(in crate::cluster) async fn flush(&self, db: Option<Db>, port: Port) -> Result<(), String> {
        let (clock, budget) = (&self.shared.clock, self.shared.options.op_timeout);
        let deadline = clock.now() + budget;
        let mut left = match port {
            Port::Client => SlotSet::full(),
            Port::Cluster => self.shared.own_report().primary,
        };
        loop {
            let patience = deadline.saturating_since(clock.now());
            let flushed = match port {
                Port::Client => self.flush_everywhere(db, &left, patience).await,
                Port::Cluster => self.flush_here(db, &left, patience).await,
            };
            left.subtract(&flushed);
            if left.is_empty() {
                return Ok(());
            }
            tokio::time::sleep(FLUSH_PAUSE).await;
            // Looked at before each try: one after a stop would flush what was written meanwhile.
            if clock.now() >= deadline {
                let why = format!("{} slots are not known to be flushed", left.len());
                return Err(errors::outcome_unknown(&why));
            }
        }
    }

    /// Asks every node that may answer to flush. Gives the slots for which that was done.
    async fn flush_everywhere(
        &self,
        db: Option<Db>,
        slots: &SlotSet,
        patience: Duration,
    ) -> SlotSet {
        let (shared, view) = (&self.shared, self.view());
        // A node that does not answer must not use up the time of those that take its slots over.
        let patience = patience.min(shared.options.op_timeout / FLUSH_TRIES);
        let request = Request::Flush { db, slots: slots.clone() }.encode();
        let answering = view.peers().filter(|node| shared.replication.is_answering(&view, *node));
        let calls = self.call_each(answering, &request, patience);
        let mut flushed = self.flush_here(db, slots, patience).await;
        for (node, call) in calls {
            let answer = call.await;
            shared.note_answer(node, &answer);
            if let Ok(Some(Response::Flushed(slots))) = answer.as_deref().map(Response::decode) {
                flushed.union_with(&slots);
            }
        }
        flushed
    }

    /// Deletes everything in those of `slots` of which this node is the primary, acknowledged as
    /// any write is. Gives those for which that is done, after `patience` at most.
    pub(in crate::cluster) async fn flush_here(
        &self,
        db: Option<Db>,
        slots: &SlotSet,
        patience: Duration,
    ) -> SlotSet {
        let shared = &self.shared;
        let deadline = shared.clock.now() + patience;
        let (mut flushed, mut waiting) = (SlotSet::new(), Vec::new());
        let is_whole = shared.is_whole();
        for slots in shared.store.by_shard(slots) {
            let floors = self.raise_floors(db, &slots, is_whole, &mut flushed);
            if !floors.is_empty() {
                waiting.extend(floors);
                tokio::task::yield_now().await;
            }
            // After a stop it would flush what was written meanwhile, under roles that are lost.
            if shared.clock.now() >= deadline {
                break;
            }
        }
        for (slot, awaited) in waiting {
            let patience = deadline.saturating_since(shared.clock.now());
            if self.verdict(awaited.within(patience)).await.is_ok() {
                flushed.insert(slot);
            }
        }
        flushed
    }

    /// Sets a floor for each of `slots`, all of one store shard, and tells the replicas. Skips
    /// slots of which this node is not the primary or to which it may not write. Adds those that
    /// are done at once to `flushed`, and gives the answers to wait for of the others.
    fn raise_floors(
        &self,
        db: Option<Db>,
        slots: &[Slot],
        is_whole: bool,
        flushed: &mut SlotSet,
    ) -> Vec<(Slot, Awaited)> {
        let (shared, wall) = (&self.shared, self.shared.clock.wall());
        let (mut to_drive, mut waiting) = (ToDrive::new(), Vec::new());
        let Some(first) = slots.first() else { return waiting };
        let mut shard = shared.store.lock(*first);
        // The replicas by the view of this moment, as for any write.
        let view = shared.view.load();
        for slot in slots.iter().copied() {
            let header = shard.header(slot);
            if !header.copy.is_primary() || shared.refusal(slot).is_some() {
                continue;
            }
            let is_empty = header.is_flushed(db) && !header.is_guarded();
            if is_whole && is_empty && shared.is_copied(&view, slot) {
                flushed.insert(slot);
                continue;
            }
            let (term, newest) = (header.copy.term(), header.newest_term());
            let clock = shard.clock_mut().tick(wall, 0);
            let origin = shared.options.me.tag();
            let version = Version { term: term.counter.max(newest), clock, origin };
            let mut group = shared.flush_slot(&mut shard, slot, db, version);
            shared.events.note_all();
            shared.waits.all_gone();
            group.end(shard.header_mut(slot).copy.count_write());
            match shared.queue_write(&view, &shard, slot, &group, &mut to_drive) {
                Some(awaited) => waiting.push((slot, awaited)),
                None => {
                    flushed.insert(slot);
                }
            }
        }
        drop(shard);
        self.drive(to_drive);
        waiting
    }
}

impl Shared {
    /// Whether every member of a slot's replica set is in sync, by its last report.
    fn is_copied(&self, view: &View, slot: Slot) -> bool {
        let mut others = view.replica_set(slot).filter(|placed| placed.node != view.me);
        others.all(|placed| self.ownership.reports().is_in_sync(placed.node, slot))
    }
}
