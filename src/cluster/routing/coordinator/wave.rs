//! Runs one wave of a batch.
//!
//! # Reads
//!
//! All nodes read at once, and say how long ago each key has changed. A value that is older than
//! the round was current when the round began. So the replies stand up to the first *young* one,
//! which takes effect at its own time, unless its command has several slots.
//!
//! # Reservations
//!
//! 1. All nodes but the pivot reserve their keys. They also run the reads that follow no write of
//!    the wave on their slot, so a later failure cannot make those run again.
//! 2. The pivot runs its commands in order.
//! 3. The other nodes run theirs in parallel, and release the keys in the same step.
//!
//! No other client can use a reserved key between steps 1 and 3. So each command appears to take
//! effect during step 2, between the pivot's commands before and after it.
//!
//! A refusal in step 1 or 2 cuts the wave. From step 3 on nothing is refused for good, and what a
//! failure has lost is repeated.

use std::sync::Arc;
use std::time::Duration;

use chickadee_base::types::{NodeId, Slot, SlotSet};
use chickadee_command::Runs;
use chickadee_command::blocking::tolerance;
use chickadee_command::table::parse::keys;
use chickadee_peer::wire::envelope::Envelope;
use chickadee_peer::wire::leg::{Leg, LegKind, Refusal, ReservationId, ReserveMode, WantedKey};
use chickadee_peer::wire::raw::Raw;
use chickadee_system::runtime::clock::within;
use futures_util::FutureExt;
use smallvec::SmallVec;

use super::Coordinator;
use super::batch::PlannedWave;
use super::leg::{LegResult, Operations, SentLeg, SlowLog, cut_for};
use crate::execution::locks::reservations::WaveKey;
use crate::execution::locks::table::{Access, lock_hash};
use crate::execution::primary::eviction::memory_for;
use crate::fault_injection::Rule;
use crate::routing::call::batch::{Batch, Cut};

/// The time after which a node that has answered nothing counts as refusing its reservations. The
/// other nodes hold their keys meanwhile.
const SILENCE: Duration = Duration::from_millis(50);

/// An element for each of some nodes.
type ByNode<T> = SmallVec<[(NodeId, T); 2]>;

/// The command before which a wave ends, and the reason if it was cut.
#[derive(Clone, Copy)]
struct WaveEnd {
    command: usize,
    cut: Option<Cut>,
}

/// The share of a reserved wave at a node other than the pivot.
struct ReservedLeg {
    node: NodeId,
    /// The encoded keys.
    wanted: Vec<u8>,
    /// The operation of each key.
    owners: Operations,
    /// The memory that its commands over several slots need.
    bytes: usize,
    /// The operations that run with the reservations, and those that run with their release.
    early: Operations,
    late: Operations,
}

impl WaveEnd {
    const fn at(command: usize) -> Self {
        Self { command, cut: None }
    }

    /// Ends the wave before this command, unless it ends earlier.
    fn cut(&mut self, command: usize, cut: Cut) {
        if command < self.command {
            *self = Self { command, cut: Some(cut) };
        }
    }

    /// Ends the wave at the first operation of a leg without a reply.
    fn cut_at_failure(&mut self, batch: &Batch, leg: &SentLeg, result: &LegResult) {
        if let Some((position, failure)) = result.failures.first() {
            self.cut(batch.operations[leg.operations[*position]].command, cut_for(failure));
        }
    }
}

/// Returns the element for a node, which is added if necessary.
fn of_node<T>(all: &mut ByNode<T>, node: NodeId, new: impl FnOnce() -> T) -> &mut T {
    let index = all.iter().position(|(known, _)| *known == node).unwrap_or_else(|| {
        all.push((node, new()));
        all.len() - 1
    });
    &mut all[index].1
}

impl Coordinator {
    /// Runs a wave that is a leg of this node. Its replies are left to [`Self::collect`].
    pub(super) fn run_own_leg(&self, batch: &mut Batch, planned: &PlannedWave) -> SentLeg {
        let mut end = WaveEnd::at(batch.next + planned.wave.len);
        let operations = batch.operations_of(batch.next..end.command).collect();
        let leg = self.start_own(batch, operations, &mut end);
        self.end_wave(batch, end);
        leg
    }

    fn start_own(&self, batch: &Batch, operations: Operations, end: &mut WaveEnd) -> SentLeg {
        let me = self.context.options.me;
        let leg = self.send_leg(batch, me, operations, 0, Leg::empty(LegKind::Ordered, None));
        if let Some((operation, cut)) = leg.own_refusal() {
            end.cut(batch.operations[operation].command, cut);
        }
        leg
    }

    /// Runs the commands before `end` at one node.
    pub(super) async fn run_leg(
        self: &Arc<Self>,
        batch: &mut Batch,
        node: NodeId,
        end: usize,
        slow_log: &SlowLog,
    ) {
        let operations: Operations = batch.operations_of(batch.next..end).collect();
        let may_tear = operations.len() > 1 && operations.iter().any(|it| batch.is_write(*it));
        let open = may_tear.then(|| {
            let mut all = Vec::with_capacity(operations.len());
            operations.iter().for_each(|it| self.add_keys(&batch.envelope(*it), &mut all));
            self.executor.key_locks.waves.open(all)
        });
        let mut end = WaveEnd::at(end);
        let id = open.as_ref().map(|open| open.id);
        self.run_in_order(batch, (node, operations), id, &mut end, slow_log).await;
        self.end_wave(batch, end);
    }

    /// Runs operations at a node without reservations, up to the first that it refuses.
    async fn run_in_order(
        self: &Arc<Self>,
        batch: &mut Batch,
        (node, operations): (NodeId, Operations),
        id: Option<ReservationId>,
        end: &mut WaveEnd,
        slow_log: &SlowLog,
    ) {
        let chained = operations.iter().rposition(|it| batch.is_write(*it)).unwrap_or(0);
        let mut leg =
            self.send_leg(batch, node, operations, chained, Leg::empty(LegKind::Ordered, None));
        leg.answered(self).await;
        let result = self.read_leg(batch, &leg, slow_log);
        if !result.failures.first().is_some_and(|(_, failure)| failure.is_in_doubt()) {
            return end.cut_at_failure(batch, &leg, &result);
        }
        let slots: Vec<Slot> = leg.operations.iter().map(|it| batch.operations[*it].slot).collect();
        let repeated = self.repeat_failures(batch, leg, result.failures, id, true);
        if let Some(operation) = Box::pin(repeated).await {
            end.cut(batch.operations[operation].command, Cut::Unavailable);
        }
        id.inspect(|id| self.release_slots(*id, slots.into_iter()));
    }

    /// Runs a wave of reads in one round.
    pub(super) async fn run_reads(
        &self,
        batch: &mut Batch,
        planned: &PlannedWave,
        slow_log: &SlowLog,
    ) {
        let mut end = WaveEnd::at(batch.next + planned.wave.len);
        let mut shares = SmallVec::new();
        for (operation, node) in batch.operations_of(batch.next..end.command).zip(&planned.nodes) {
            of_node(&mut shares, *node, Operations::new).push(operation);
        }
        self.put_own_last(&mut shares);
        let began = self.context.clock.now();
        let send = |(node, operations)| {
            self.send_leg(batch, node, operations, 0, Leg::empty(LegKind::Timed, None))
        };
        let mut legs: Vec<SentLeg> = shares.into_iter().map(send).collect();
        for leg in &mut legs {
            leg.answered(self).await;
        }
        let took = self.context.clock.now().saturating_since(began);
        // The clocks of two nodes may run at slightly different rates.
        let took = (took + took / 64).as_micros() + 1;
        for leg in &legs {
            let result = self.read_leg(batch, leg, slow_log);
            end.cut_at_failure(batch, leg, &result);
            let young = result.ages.iter().position(|age| u128::from(*age) < took);
            if let Some(position) = young.filter(|_| !Rule::YoungReads.is_broken()) {
                let command = batch.operations[leg.operations[position]].command;
                let stands = batch.commands[command].operations.len() == 1;
                end.cut(command + usize::from(stands), Cut::Young);
            }
        }
        self.end_wave(batch, end);
    }

    /// Runs a wave under reservations.
    pub(super) async fn run_reserved(
        self: &Arc<Self>,
        batch: &mut Batch,
        planned: &PlannedWave,
        pivot: Option<NodeId>,
        slow_log: &SlowLog,
    ) {
        let _running = self.transactions.count_running();
        let mut end = WaveEnd::at(batch.next + planned.wave.len);
        let (mut legs, mut at_pivot, keys) = self.divide(batch, planned, pivot);
        let open = self.executor.key_locks.waves.open(keys);
        self.reserve(batch, &mut legs, open.id, &mut end, slow_log).await;
        at_pivot.retain(|operation| batch.operations[*operation].command < end.command);
        let mut own = None;
        match pivot.filter(|_| !at_pivot.is_empty()) {
            Some(node) if node == self.context.options.me => {
                own = Some(self.start_own(batch, at_pivot, &mut end));
            }
            Some(node) => {
                let run =
                    self.run_in_order(batch, (node, at_pivot), Some(open.id), &mut end, slow_log);
                Box::pin(run).await;
            }
            None => {}
        }
        self.run_and_release(batch, legs, open.id, end.command, slow_log).await;
        drop(open);
        if let Some(own) = own {
            self.collect(batch, own, slow_log).await;
        }
        self.end_wave(batch, end);
    }

    /// Divides a wave into the reserved legs and the pivot's operations, and lists all its keys.
    fn divide(
        &self,
        batch: &Batch,
        planned: &PlannedWave,
        pivot: Option<NodeId>,
    ) -> (ByNode<ReservedLeg>, Operations, Vec<WaveKey>) {
        let operations = batch.operations_of(batch.next..batch.next + planned.wave.len);
        let mut legs = SmallVec::new();
        let mut at_pivot = Operations::new();
        let mut all = Vec::with_capacity(operations.len());
        let has_reads = operations.clone().any(|it| !batch.is_write(it));
        let mut written = has_reads.then(SlotSet::new);
        for (operation, &node) in operations.clone().zip(&planned.nodes) {
            if Some(node) == pivot {
                at_pivot.push(operation);
                if node != self.context.options.me {
                    self.add_keys(&batch.envelope(operation), &mut all);
                }
                continue;
            }
            let envelope = batch.envelope(operation);
            self.add_keys(&envelope, &mut all);
            let leg = of_node(&mut legs, node, || ReservedLeg::new(node, operations.len()));
            let slot = envelope.slot_op.slot;
            if let Some(written) = written.as_mut().filter(|_| envelope.spec.is_write()) {
                written.insert(slot);
            }
            leg.add(operation, &envelope, written.as_ref().is_some_and(|it| !it.contains(slot)));
        }
        self.put_own_last(&mut legs);
        (legs, at_pivot, all)
    }

    /// Lets the other nodes work while this one runs its share.
    fn put_own_last<T>(&self, shares: &mut [(NodeId, T)]) {
        if let Some(own) = shares.iter().position(|(node, _)| *node == self.context.options.me) {
            shares.swap(own, shares.len() - 1);
        }
    }

    fn add_keys(&self, Envelope { spec, slot_op, .. }: &Envelope<'_>, all: &mut Vec<WaveKey>) {
        let access = if spec.is_write() { Access::Write } else { Access::Read };
        let key = |name| (slot_op.slot, lock_hash(&self.context.store, name), access);
        all.extend(keys(spec, &slot_op.args).map(key));
    }

    /// Step 1.
    async fn reserve(
        &self,
        batch: &mut Batch,
        legs: &mut [(NodeId, ReservedLeg)],
        id: ReservationId,
        end: &mut WaveEnd,
        slow_log: &SlowLog,
    ) {
        let send = |(_, leg): &mut (NodeId, ReservedLeg)| {
            let keys = Leg {
                reserve: Raw(&leg.wanted),
                bytes: leg.bytes as u64,
                ..Leg::empty(LegKind::Ordered, Some(id))
            };
            self.send_leg(batch, leg.node, std::mem::take(&mut leg.early), 0, keys)
        };
        let mut sent: Vec<SentLeg> = legs.iter_mut().map(send).collect();
        self.await_reservations(&mut sent).await;
        for ((_, leg), sent) in legs.iter().zip(&sent) {
            let result = self.read_leg(batch, sent, slow_log);
            if let Some((position, refusal)) = &result.refusal
                && let Some(&operation) = leg.owners.get(*position)
            {
                let operation = &batch.operations[operation];
                let cut = match refusal {
                    Refusal::NotPrimary(hint) => {
                        hint.inspect(|it| {
                            self.note_other_primary(operation.slot, leg.node, Some(*it));
                        });
                        Cut::Unavailable
                    }
                    Refusal::Error(_) => Cut::Unavailable,
                    Refusal::Taken | Refusal::Exists => Cut::Taken,
                    Refusal::Turn => Cut::Turn,
                };
                end.cut(operation.command, cut);
            }
            end.cut_at_failure(batch, sent, &result);
        }
    }

    /// Waits until all legs are answered, or one of their nodes is silent.
    pub(super) async fn await_reservations(&self, legs: &mut [SentLeg]) {
        loop {
            let all = async {
                for leg in &mut *legs {
                    leg.answered(self).await;
                }
            };
            if within(SILENCE, all).await.is_some() {
                return;
            }
            let is_silent = |leg: &mut SentLeg| {
                leg.answered(self).now_or_never().is_none() && !leg.take_sign_of_life(self)
            };
            if legs.iter_mut().map(is_silent).fold(false, |any, it| any | it) {
                return;
            }
        }
    }

    /// Step 3, for the commands before `end`.
    async fn run_and_release(
        self: &Arc<Self>,
        batch: &mut Batch,
        legs: ByNode<ReservedLeg>,
        id: ReservationId,
        end: usize,
        slow_log: &SlowLog,
    ) {
        let mut sent = Vec::with_capacity(legs.len());
        for (node, ReservedLeg { owners, mut late, .. }) in legs {
            late.retain(|operation| batch.operations[*operation].command < end);
            let mut release: Vec<Slot> =
                owners.iter().map(|it| batch.operations[*it].slot).collect();
            release.dedup();
            let keys = Leg { release, ..Leg::empty(LegKind::Reserved, Some(id)) };
            let chained = late.len();
            let leg = self.send_leg(batch, node, late, chained, keys);
            sent.extend((chained > 0).then_some(leg));
        }
        let mut failed = Vec::new();
        for mut leg in sent {
            leg.answered(self).await;
            let LegResult { failures, .. } = self.read_leg(batch, &leg, slow_log);
            failed.extend((!failures.is_empty()).then_some((leg, failures)));
        }
        for (leg, failures) in failed {
            let slots: Vec<Slot> =
                leg.operations.iter().map(|it| batch.operations[*it].slot).collect();
            Box::pin(self.repeat_failures(batch, leg, failures, Some(id), false)).await;
            self.release_slots(id, slots.into_iter());
        }
    }

    /// Records the end of a wave, and remembers a slot in which a write has found its key taken.
    fn end_wave(&self, batch: &mut Batch, WaveEnd { command, cut }: WaveEnd) {
        if matches!(cut, Some(Cut::Taken | Cut::Turn)) {
            let operation = &batch.operations[batch.commands[command].operations.start];
            self.transactions.reserved.note_busy(operation.slot, self.context.wall());
        }
        if cut.is_some() {
            self.context.metrics.transactions.cuts.increment(1);
        }
        batch.advance(command, cut);
    }
}

impl ReservedLeg {
    /// The bytes that the encoding of a typical key takes.
    const KEY_BYTES: usize = 32;

    fn new(node: NodeId, operations: usize) -> Self {
        Self {
            node,
            wanted: Vec::with_capacity(operations * Self::KEY_BYTES),
            owners: Operations::new(),
            bytes: 0,
            early: Operations::new(),
            late: Operations::new(),
        }
    }

    /// Adds an operation. `is_early` says that the wave has written nothing in its slot so far.
    fn add(
        &mut self,
        operation: usize,
        Envelope { spec, slot_op, .. }: &Envelope<'_>,
        is_early: bool,
    ) {
        let mode = if spec.is_write() { ReserveMode::Exclusive } else { ReserveMode::Shared };
        let tolerance = tolerance(spec, &slot_op.args);
        let wanted = WantedKey { slot: slot_op.slot, mode, tolerance, key: &[slot_op.db.get()] };
        for name in keys(spec, &slot_op.args) {
            wanted.put(name, &mut self.wanted);
            self.owners.push(operation);
        }
        if matches!(spec.runs, Runs::FanOut(_)) && spec.needs_memory() {
            self.bytes += memory_for(&slot_op.args);
        }
        if is_early { &mut self.early } else { &mut self.late }.push(operation);
    }
}
