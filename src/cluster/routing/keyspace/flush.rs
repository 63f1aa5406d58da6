//! `FLUSHDB` and `FLUSHALL`: sets a *floor* in each slot. Versions at or below it count as deleted.
//!
//! A floor is acknowledged like any write, and repair and claims transfer floors first. The
//! coordinator retries the remaining slots until `client.op_timeout`, and then reports how many
//! have an unknown outcome.
//!
//! A slot that has not been written since its last floor needs no new floor, provided that no node
//! can hold entries of the slot that the primary lacks. No node can hold such entries if every
//! member is alive, active and in sync. In such a cluster, a second flush with no writes since the
//! first therefore waits for no acknowledgements.

use std::time::Duration;

use chickadee_base::resp::errors;
use chickadee_base::types::{Db, Slot, SlotSet, Version};
use chickadee_peer::wire::message::{Request, Response};

use super::KeyspaceCommands;
use crate::events::observers::event_log::{Marker, ORDERING_WAIT};
use crate::execution::locks::renames::has_move_from;
use crate::peers::link::ToDrive;
use crate::peers::link::quorum::PendingWrite;
use crate::routing::call::outcome::verdict;
use crate::routing::call::plan::Port;

/// The pause before a flush is repeated.
const FLUSH_PAUSE: Duration = Duration::from_millis(100);
/// One attempt may take the command's timeout divided by this number. If a node does not answer,
/// the remaining time is left for the nodes that take over its slots.
const FLUSH_TRIES: u32 = 4;

impl KeyspaceCommands {
    /// Deletes all keys of `db`, or of all databases. On the cluster port, this covers only the
    /// slots of which this node is the primary. Then tells all tracking clients, and waits until
    /// the snapshots cannot bring the keys back.
    pub(crate) async fn flush(&self, db: Option<Db>, port: Port) -> Result<(), String> {
        if self.roles.lacks_quorum() {
            return Err(errors::MINORITY.to_owned());
        }
        let slots = match port {
            Port::Client => SlotSet::full(),
            Port::Cluster => self.roles.own_report().primary,
        };
        let result = self.flush_slots(db, port, slots.clone()).await;
        let log = &self.observers.events;
        log.mark(Marker::FlushEnded);
        log.wait_until_delivered(&self.context.clock, self.context.options.call_timeout).await;
        result?;
        self.log_flush_everywhere(db, &slots).await
    }

    /// Retries the slots that were not flushed: a slot briefly has no primary during a handover, or
    /// just after its primary has died.
    async fn flush_slots(
        &self,
        db: Option<Db>,
        port: Port,
        mut left: SlotSet,
    ) -> Result<(), String> {
        let clock = &self.context.clock;
        let deadline = clock.now() + self.context.options.op_timeout;
        loop {
            let timeout = deadline.saturating_since(clock.now());
            let flushed = match port {
                Port::Client => self.flush_everywhere(db, &left, timeout).await,
                Port::Cluster => self.flush_locally(db, &left, timeout).await,
            };
            left.subtract(&flushed);
            if left.is_empty() {
                return Ok(());
            }
            tokio::time::sleep(FLUSH_PAUSE).await;
            // The deadline is checked just before each retry: if this node has stalled past it, a
            // late flush would delete keys that were written after the command timed out.
            if clock.now() >= deadline || left.iter().all(|slot| self.roles.has_no_live_copy(slot))
            {
                let why = format!("{} slots are not known to be flushed", left.len());
                self.context.metrics.cluster.outcome_unknown.increment(1);
                return Err(errors::outcome_unknown(&why));
            }
        }
    }

    /// Flushes `slots` here, and at every peer that is alive and not unresponsive. Each node
    /// flushes those of which it is the primary. Returns the slots that were flushed.
    async fn flush_everywhere(
        &self,
        db: Option<Db>,
        slots: &SlotSet,
        timeout: Duration,
    ) -> SlotSet {
        let view = self.context.view();
        // Limit this attempt, so that if a node does not answer, there is time left to retry at the
        // nodes that take over its slots.
        let timeout = timeout.min(self.context.options.op_timeout / FLUSH_TRIES);
        let request = Request::Flush { db, slots: slots.clone() }.encode();
        let answering = view.peers().filter(|node| self.links.is_answering(&view, *node));
        let calls = self.calls.call_each(answering, &request, timeout);
        let mut flushed = self.flush_locally(db, slots, timeout).await;
        for (node, call) in calls {
            let answer = call.await;
            self.roles.note_answer(node, &answer);
            if let Ok(Some(Response::Flushed(slots))) = answer.as_deref().map(Response::decode) {
                flushed.union_with(&slots);
            }
        }
        flushed
    }

    /// Flushes those of `slots` whose primary is this node, with the acknowledgements of an
    /// ordinary write. Returns the slots that were flushed within `timeout`.
    pub(crate) async fn flush_locally(
        &self,
        db: Option<Db>,
        slots: &SlotSet,
        timeout: Duration,
    ) -> SlotSet {
        let deadline = self.context.clock.now() + timeout;
        let mut flushed = SlotSet::new();
        let mut waiting = Vec::new();
        let is_whole = self.replication.is_fully_replicated();
        for slots in self.context.store.by_shard(slots) {
            let floors = self.raise_floors(db, &slots, is_whole, &mut flushed);
            if !floors.is_empty() {
                waiting.extend(floors);
                tokio::task::yield_now().await;
            }
            // Stop at the deadline. After a stall, continuing would delete newer writes, and this
            // node may no longer be the primary of the remaining slots.
            if self.context.clock.now() >= deadline {
                break;
            }
        }
        for (slot, awaited) in waiting {
            let timeout = deadline.saturating_since(self.context.clock.now());
            if verdict(&self.context, awaited.with_timeout(timeout)).await.is_ok() {
                flushed.insert(slot);
            }
        }
        // A reader that learns of these slots after the flush's end tells its clients again.
        let timeout = deadline.saturating_since(self.context.clock.now()).min(ORDERING_WAIT);
        self.observers.events.wait_until_delivered(&self.context.clock, timeout).await;
        flushed
    }

    /// Sets a floor in each of `slots`, which share a store shard, and queues it for the replicas.
    ///
    /// Skips slots that this node is not the primary of, slots that refuse writes because too few
    /// copies are available, and slots with an unfinished `MOVE`. Adds the slots that need no
    /// acknowledgement to `flushed`, and returns the pending writes of the others.
    ///
    /// `is_whole` says that every member is alive, active and in sync. In that case a slot gets no
    /// new floor if it has no write above its floor, no locks and no intent table, and its replicas
    /// report it as in sync.
    fn raise_floors(
        &self,
        db: Option<Db>,
        slots: &[Slot],
        is_whole: bool,
        flushed: &mut SlotSet,
    ) -> Vec<(Slot, PendingWrite)> {
        let wall = self.context.clock.wall();
        let mut to_drive = ToDrive::new();
        let mut waiting = Vec::new();
        let Some(first) = slots.first() else { return waiting };
        let mut shard = self.context.store.lock(*first);
        // Load the view under the lock, as every write does, so that the floor is also queued for
        // replicas that were added just before the lock was taken.
        let view = self.context.view.load();
        for slot in slots.iter().copied() {
            let header = shard.header(slot);
            if !header.copy.is_primary()
                || self.replication.refusal(slot).is_some()
                || db.is_some_and(|db| has_move_from(&shard, slot, db))
            {
                continue;
            }
            // A floor of all databases replaces those of single ones, which take memory.
            let frees_floors = db.is_none() && header.floors().filter_map(|it| it.0).count() > 1;
            // A snapshot may still have a key that has since been removed without a trace.
            let covers_removals = header.forgotten == 0
                || header.floors().any(|(of, floor)| {
                    (of.is_none() || of == db) && floor.clock >= header.forgotten
                });
            let is_empty =
                header.is_flushed(db) && covers_removals && !header.is_guarded() && !frees_floors;
            let is_unchanged = is_whole && is_empty && self.roles.are_replicas_in_sync(&view, slot);
            let own = if is_unchanged {
                None
            } else {
                let term = header.copy.term();
                let newest = header.newest_term();
                let clock = shard.clock_mut().tick(wall, 0);
                let origin = self.context.options.me.tag();
                let version = Version { term: term.counter.max(newest), clock, origin };
                let mut write_batch = self.key_locks.flush_slot(&mut shard, slot, db, version);
                self.observers.events.mark(Marker::SlotFlushed);
                self.observers.waits.keys_flushed();
                self.observers.changes.note_all(&*self.context.clock);
                write_batch.end(shard.header_mut(slot).copy.count_write());
                self.replication.queue_write(&view, slot, &write_batch, &mut to_drive)
            };
            match self.replication.release(slot, own) {
                Some(awaited) => waiting.push((slot, awaited)),
                None => {
                    flushed.insert(slot);
                }
            }
        }
        drop(shard);
        self.replicator.drive(to_drive);
        waiting
    }
}
