//! Executes a bundle: several operations that another node sent in one call.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use chickadee_base::limits::{LANE_PAYLOAD_MAX, READ_AHEAD_MAX};
use chickadee_base::resp::Proto;
use chickadee_base::types::{Instant, Slot, WallMillis, WriteId};
use chickadee_command::table::parse;
use chickadee_peer::ServerAnswer;
use chickadee_peer::wire::bundle::{parts, put, put_run_time};
use chickadee_peer::wire::envelope::{Envelope, REPLY, RESPONSE, add_details};
use chickadee_peer::wire::key_list::KeyList;
use chickadee_peer::wire::leg::{Leg, LegKind, LegSummary, ReservationId};
use chickadee_peer::wire::message::{BundleReceipts, HEAD_MAX, Response};
use chickadee_peer::wire::operation::{ReceiptRequest, ReplyDetails};
use chickadee_store::{Access, KeyPlace};
use chickadee_system::runtime::buffer_pool::PooledBuffer;
use smallvec::SmallVec;

use super::SlotExecutor;
use crate::execution::primary::execute::Disposition;
use crate::limits::BUNDLE_ANSWER_RESERVED_MAX;
use crate::peers::link::quorum::{
    PendingWrite, Verdict, acknowledgements, polled_acknowledgements,
};
use crate::routing::call::bundle::{INITIAL_CAPACITY, may_be_batched};
use crate::routing::call::operation::{ExecutionResult, Operation};
use crate::routing::call::outcome::unknown_outcome;
use crate::routing::call::proto_of;
use crate::routing::transient_memory::MemoryPermit;

/// The answer to a bundle, under construction.
#[derive(Default)]
pub(crate) struct BundleAnswer {
    /// The encoded answer, after space reserved for its header.
    out: PooledBuffer,
    /// The transient memory of long replies. Each reply has its own permit. One permit for all
    /// replies could grow without bound, because a permit may exceed the node's limit of transient
    /// memory as long as all other permits together hold little.
    permits: Vec<MemoryPermit>,
    /// Writes that await acknowledgements.
    written: SmallVec<[PendingWrite; 1]>,
    /// For each write in `written`, its position in the bundle and the protocol of its reply.
    numbers: SmallVec<[(usize, Proto); 1]>,
    has_receipts: bool,
    /// Whether this node is the coordinator, and so cannot repeat the operations.
    is_own: bool,
    /// The position of the first operation that was not executed.
    first_refused: Option<usize>,
}

/// The position in a bundle of a wait that belongs to no operation.
const NO_OPERATION: usize = usize::MAX;

/// The state of a leg while its operations run.
pub(super) struct LegProgress {
    kind: LegKind,
    reservation: Option<ReservationId>,
    /// The time at which its operations began, if they are timed.
    began: Option<Instant>,
    /// The encoded ages of those operations.
    pub(super) ages: Vec<u8>,
    /// The slots in which an operation was refused, once the leg has ended.
    pub(super) refused: Vec<Slot>,
}

/// The state that the bundles of one lane share.
#[derive(Default)]
pub(crate) struct LaneBundles {
    /// The readings of the previous request, if that was a bundle of the same turn.
    pub(crate) readings: Option<BundleReadings>,
    /// The slots in which a command was refused for lack of memory, or of a ticket for a lock.
    /// Later bundled commands on them are refused too: if one ran, the first could not be retried.
    /// The next operation outside a bundle ends this, because a retry is sent only after all
    /// commands behind it are answered.
    pub(crate) refused: Vec<Slot>,
}

/// The clock readings that bundles share if they have arrived together. They are discarded when the
/// coarse clock ticks.
#[derive(Clone, Copy)]
pub(crate) struct BundleReadings {
    now: WallMillis,
    /// A reading of `Clock::roughly`.
    began: Duration,
}

/// The state of a bundle while its operations run.
struct Progress<'r> {
    receipts: Option<&'r BundleReceipts>,
    lane: &'r mut LaneBundles,
    leg: Option<&'r mut LegProgress>,
    /// The position of the next operation.
    number: usize,
    /// The encoded run times of the slow operations.
    run_times: Vec<u8>,
}

impl SlotExecutor {
    /// Executes the operations of a bundle.
    pub(crate) fn run_bundle(
        self: &Arc<Self>,
        bundle: &[u8],
        receipts: Option<&BundleReceipts>,
        lane: &mut LaneBundles,
    ) -> BundleAnswer {
        let mut answering = BundleAnswer::new(receipts.is_some(), false);
        let mut progress = Progress { receipts, lane, leg: None, number: 0, run_times: Vec::new() };
        let mut runs = parts(bundle);
        if let (Some(only), None) = (runs.next(), runs.next()) {
            let mut only = [Envelope::of_part(only)];
            let place = [self.first_place(only[0].as_ref())];
            self.execute_parts(&mut only, &place, &mut progress, &mut answering);
        } else if let Some(list) = KeyList::of(bundle) {
            self.execute_list(list, &mut progress, &mut answering);
        } else {
            self.execute_prefetched(bundle, &mut progress, &mut answering);
        }
        if !progress.run_times.is_empty() {
            put(&mut answering.out, |out| out.extend_from_slice(&progress.run_times));
        }
        self.primary.peer_operations.add(progress.number);
        answering
    }

    /// Executes the operations of a leg. Their parts are always followed by that of the run times.
    pub(super) fn run_operations(
        self: &Arc<Self>,
        leg: &Leg<'_>,
        answer: &mut BundleAnswer,
    ) -> LegProgress {
        let Leg { kind, reservation, .. } = *leg;
        let began = (kind == LegKind::Timed).then(|| self.context.clock.now());
        let mut state =
            LegProgress { kind, reservation, began, ages: Vec::new(), refused: Vec::new() };
        let lane = &mut LaneBundles::default();
        let receipts = leg.receipts.as_ref();
        let mut progress =
            Progress { receipts, lane, leg: Some(&mut state), number: 0, run_times: Vec::new() };
        if !leg.operations.0.is_empty() {
            self.execute_prefetched(leg.operations.0, &mut progress, answer);
        }
        put(&mut answer.out, |out| out.extend_from_slice(&progress.run_times));
        if !answer.is_own {
            self.primary.peer_operations.add(progress.number);
        }
        LegProgress { refused: std::mem::take(&mut lane.refused), ..state }
    }

    /// Returns the microseconds from the last change of an operation's keys until `since`.
    #[inline]
    fn age_of(
        &self,
        Envelope { spec, slot_op, .. }: &Envelope<'_>,
        place: Option<&KeyPlace>,
        since: Instant,
    ) -> u32 {
        let age = |place: &KeyPlace| {
            self.observers.changes.age(place.hash(), since, &*self.context.clock)
        };
        if let Some(place) = place.filter(|_| parse::has_one_key(spec) || slot_op.args.len() == 2) {
            return age(place);
        }
        let places = parse::keys(spec, &slot_op.args)
            .map(|name| self.context.store.place_in(slot_op.slot, slot_op.db, name));
        places.map(|place| age(&place)).min().unwrap_or(u32::MAX)
    }

    #[inline]
    fn first_place(&self, one: Option<&Envelope<'_>>) -> Option<KeyPlace> {
        let Envelope { spec, slot_op, .. } = one?;
        Some(self.context.store.place_in(
            slot_op.slot,
            slot_op.db,
            parse::first_key(spec, &slot_op.args)?,
        ))
    }

    #[inline(never)]
    fn execute_prefetched(
        self: &Arc<Self>,
        bundle: &[u8],
        progress: &mut Progress<'_>,
        answering: &mut BundleAnswer,
    ) {
        let mut runs = parts(bundle).peekable();
        let mut next: SmallVec<[Option<Envelope<'_>>; READ_AHEAD_MAX]> = SmallVec::new();
        let mut places: SmallVec<[Option<KeyPlace>; READ_AHEAD_MAX]> = SmallVec::new();
        while runs.peek().is_some() {
            next.clear();
            for part in runs.by_ref().take(READ_AHEAD_MAX) {
                next.push(Envelope::of_part(part));
            }
            places.clear();
            places.extend(next.iter().map(|one| self.first_place(one.as_ref())));
            let writes = next.iter().flatten().filter(|one| one.spec.is_write()).count();
            answering.written.reserve(writes);
            answering.numbers.reserve(writes);
            let spots = places.iter().flatten().map(KeyPlace::spot);
            self.context.store.warm(spots, Access::of(writes > 0));
            self.execute_parts(&mut next, &places, progress, answering);
        }
    }

    /// Executes the entries of a key list, which share one decoded operation.
    #[inline(never)]
    fn execute_list(
        self: &Arc<Self>,
        list: KeyList<'_>,
        progress: &mut Progress<'_>,
        answering: &mut BundleAnswer,
    ) {
        let count = list.entries().count();
        let mut entries = list.entries().peekable();
        let mut operation = list.head;
        let (db, is_write) = (operation.slot_op.db, operation.spec.is_write());
        if is_write {
            answering.written.reserve(count);
            answering.numbers.reserve(count);
        }
        let mut next: SmallVec<[_; READ_AHEAD_MAX]> = SmallVec::new();
        while entries.peek().is_some() {
            next.clear();
            for entry in entries.by_ref().take(READ_AHEAD_MAX) {
                next.push(entry.and_then(|entry| {
                    Some((entry, self.context.store.place_in(entry.slot, db, entry.first_key()?)))
                }));
            }
            let spots = next.iter().flatten().map(|(_, place)| place.spot());
            self.context.store.warm(spots, Access::of(is_write));
            let mut readings = self.readings(progress.lane);
            for placed in &next {
                if progress.number == 1 {
                    answering.reserve_like_first(count - 1);
                }
                let (entry, place) = placed.as_ref().map(|(entry, place)| (entry, place)).unzip();
                let filled = entry.and_then(|entry| entry.fill(&mut operation.slot_op));
                let one = filled.map(|()| &mut operation);
                self.execute_next(one, place, &mut readings, progress, answering);
            }
        }
    }

    fn execute_parts(
        self: &Arc<Self>,
        next: &mut [Option<Envelope<'_>>],
        places: &[Option<KeyPlace>],
        progress: &mut Progress<'_>,
        answering: &mut BundleAnswer,
    ) {
        let mut readings = self.readings(progress.lane);
        for (one, place) in next.iter_mut().zip(places) {
            if progress.number == 1 {
                answering.reserve_like_first(places.len() - 1);
            }
            self.execute_next(one.as_mut(), place.as_ref(), &mut readings, progress, answering);
        }
    }

    #[inline]
    fn readings(&self, lane: &mut LaneBundles) -> BundleReadings {
        let clock = &self.context.clock;
        let read = || BundleReadings { now: clock.wall(), began: clock.roughly() };
        *lane.readings.get_or_insert_with(read)
    }

    /// Executes the next operation under its receipt, and measures its run time.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "every proxied command would pay for a call")]
    fn execute_next(
        self: &Arc<Self>,
        mut one: Option<&mut Envelope<'_>>,
        place: Option<&KeyPlace>,
        BundleReadings { now, began }: &mut BundleReadings,
        progress: &mut Progress<'_>,
        answering: &mut BundleAnswer,
    ) {
        let number = progress.number;
        if let Some((envelope, receipts)) = one.as_mut().zip(progress.receipts) {
            envelope.context.receipt = receipt_request(receipts, number);
        }
        if let Some((envelope, leg)) = one.as_mut().zip(progress.leg.as_ref()) {
            envelope.context.reservation = leg.reservation;
        }
        self.execute_part(*now, one.as_deref(), place, progress, answering);
        if let Some(envelope) = one {
            if let Some(LegProgress { began: Some(since), ages, .. }) = &mut progress.leg {
                ages.extend_from_slice(&self.age_of(envelope, place, *since).to_le_bytes());
            }
            // The coordinator logs the run times of its own operations.
            let ended = if answering.is_own {
                self.context.clock.roughly()
            } else {
                self.log_if_slow(envelope, *began)
            };
            if ended != *began {
                put_run_time(&mut progress.run_times, number, ended.saturating_sub(*began));
                *began = ended;
                progress.lane.readings = None;
            }
        }
        progress.number += 1;
    }

    #[inline(always)]
    #[expect(clippy::inline_always, reason = "every proxied command would pay for a call")]
    fn execute_part(
        self: &Arc<Self>,
        now: WallMillis,
        one: Option<&Envelope<'_>>,
        place: Option<&KeyPlace>,
        progress: &mut Progress<'_>,
        answering: &mut BundleAnswer,
    ) {
        let BundleAnswer { out, permits, written, numbers, first_refused, .. } = answering;
        let refused = &mut progress.lane.refused;
        let leg = progress.leg.as_ref().map(|leg| leg.kind);
        let mut permit = None;
        put(out, |out| {
            let Some(envelope) = one.filter(|one| may_be_batched(one.spec)) else {
                out.push(RESPONSE);
                return out.extend_from_slice(&Response::Unsupported.encode());
            };
            let start = out.len();
            out.push(REPLY);
            let Envelope { spec, slot_op, context, .. } = envelope;
            let operation = Operation { spec, slot_op, context, now, place };
            let is_stopped = !refused.is_empty()
                && (leg.is_some_and(|it| it != LegKind::Reserved)
                    || refused.contains(&slot_op.slot));
            let executed = if is_stopped {
                ExecutionResult::MemoryBusy
            } else if envelope.wants_details() {
                let mut details = ReplyDetails::default();
                let executed =
                    self.execute_proxied(operation, out, Some(&mut details), &mut permit);
                add_details(&details, out, start);
                executed
            } else {
                self.execute_proxied(operation, out, None, &mut permit)
            };
            let response = match executed.into() {
                Disposition::Reply(None) => return,
                Disposition::Reply(Some(awaited)) => {
                    written.push(awaited);
                    return numbers.push((progress.number, proto_of(slot_op)));
                }
                Disposition::Refuse(response) => *response,
                Disposition::Park if leg.is_some() => Response::Locked,
                Disposition::Park => {
                    let ticket = self.issue_ticket(|| self.park_command(&parked(envelope)));
                    ticket.map_or(Response::MemoryBusy, Response::Parked)
                }
            };
            if !is_stopped && (leg.is_some() || matches!(response, Response::MemoryBusy)) {
                refused.push(slot_op.slot);
            }
            first_refused.get_or_insert(progress.number);
            out.truncate(start);
            out.push(RESPONSE);
            out.extend_from_slice(&response.encode());
        });
        permits.extend(permit);
    }
}

/// Returns an operation for the lock queue. It is answered apart from its bundle, so it must itself
/// wait until the writes before it are replicated.
fn parked<'a>(envelope: &Envelope<'a>) -> Envelope<'a> {
    let mut parked = envelope.clone();
    parked.request_receipt(
        envelope.context.receipt.map(|it| ReceiptRequest { is_chained: true, ..it }),
    );
    parked
}

fn receipt_request(receipts: &BundleReceipts, position: usize) -> Option<ReceiptRequest> {
    let index = u16::try_from(position).ok()?;
    let is_chained = receipts.chained.binary_search(&index).is_ok();
    Some(ReceiptRequest { id: WriteId { call: receipts.call, index }, is_chained })
}

impl BundleAnswer {
    pub(super) fn new(has_receipts: bool, is_own: bool) -> Self {
        let mut out = PooledBuffer::with_capacity(INITIAL_CAPACITY);
        out.extend_from_slice(&[0; HEAD_MAX]);
        Self { out, has_receipts, is_own, ..Self::default() }
    }

    /// Makes the whole answer wait for a write of another request.
    pub(super) fn wait_for(&mut self, write: PendingWrite) {
        self.written.push(write);
        self.numbers.push((NO_OPERATION, Proto::Resp2));
    }

    /// Ends the answer to a leg.
    pub(super) fn put_summary(&mut self, summary: &LegSummary<'_>) {
        summary.put(&mut self.out);
    }

    /// Returns the position and the part of the first operation that was not executed.
    pub(crate) fn first_refusal(&self) -> Option<(usize, &[u8])> {
        let position = self.first_refused?;
        parts(&self.out[HEAD_MAX..]).enumerate().nth(position)
    }

    /// Waits until the answer can be concluded.
    pub(crate) async fn acknowledged(&self) {
        acknowledgements(&self.written).await;
    }

    /// Reserves space for `count` more replies of the size of the first, so that long ones are not
    /// copied each time the buffer doubles.
    fn reserve_like_first(&mut self, count: usize) {
        let length = self.out.len();
        if length <= LANE_PAYLOAD_MAX {
            self.out.reserve_exact(BUNDLE_ANSWER_RESERVED_MAX.min(length * count));
        }
    }

    pub(super) fn written(&self) -> &[PendingWrite] {
        &self.written
    }

    /// Returns the answer as it will be if all writes are acknowledged; `None` if it awaits none.
    pub(super) fn provisional(&mut self) -> Option<&[u8]> {
        self.written.first()?;
        let start = Response::all_in_place(&mut self.out);
        self.out.get(start..)
    }

    pub(crate) fn into_answer(mut self, executor: &Arc<SlotExecutor>) -> ServerAnswer {
        if self.written.is_empty() {
            return ServerAnswer::Now(self.finish(executor));
        }
        let executor = Arc::clone(executor);
        ServerAnswer::Later(Box::pin(async move {
            polled_acknowledgements(&self.written, &*executor.context.clock).await;
            self.conclude(&executor)
        }))
    }

    /// Returns the answer, after the wait for the acknowledgements.
    pub(crate) fn conclude(&mut self, executor: &Arc<SlotExecutor>) -> Bytes {
        if self.written.iter().all(|awaited| awaited.verdict() == Some(Verdict::Enough)) {
            return self.finish(executor);
        }
        // The other replies may depend on a write that does not survive, so none is sent.
        let may_be_lost = |it: &PendingWrite| matches!(it.verdict(), None | Some(Verdict::Deposed));
        let may_repeat = |it: &&PendingWrite| self.has_receipts || it.is_read() && !self.is_own;
        if self.written.iter().filter(may_repeat).any(may_be_lost) {
            return Response::Unconfirmed.encode();
        }
        let unknown = |(awaited, (number, proto)): (&PendingWrite, &(usize, _))| {
            Some((*number, unknown_outcome(&executor.context, awaited, *proto)?))
        };
        let unknown: Vec<_> = self.written.iter().zip(&self.numbers).filter_map(unknown).collect();
        if !unknown.is_empty() {
            self.replace(&unknown);
        }
        self.finish(executor)
    }

    /// Replaces the replies of the operations at the given positions in the bundle.
    fn replace(&mut self, by: &[(usize, Bytes)]) {
        let mut out = vec![0; HEAD_MAX];
        for (number, part) in parts(self.out.get(HEAD_MAX..).unwrap_or_default()).enumerate() {
            let other = by.iter().find(|(other, _)| *other == number);
            put(&mut out, |out| match other {
                Some((_, text)) => {
                    out.push(REPLY);
                    out.extend_from_slice(text);
                }
                None => out.extend_from_slice(part),
            });
        }
        *self.out = out;
    }

    fn finish(&mut self, executor: &Arc<SlotExecutor>) -> Bytes {
        let mut out = std::mem::take(&mut self.out);
        let start = Response::all_in_place(&mut out);
        let permits = std::iter::from_fn(|| self.permits.pop()).reduce(MemoryPermit::join);
        let permit = permits.or_else(|| executor.context.transient_memory.charge(out.len()));
        let mut bytes = match permit {
            Some(permit) => permit.hold(std::mem::take(&mut out)),
            None => Bytes::from_owner(out),
        };
        bytes.advance(start);
        bytes
    }
}
