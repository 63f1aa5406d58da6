//! Bounds the memory of commands in flight, outside the store and the client buffers: a value that
//! is being built, its record for the replicas, and a request or reply between two nodes.
//!
//! All of these share one budget, and reserve their bytes before they allocate them. Payloads that
//! fit a lane (at most `LANE_PAYLOAD_MAX` bytes) are not counted, because lanes and replication
//! queues have their own bounds. A command that gets no reservation is not executed. A client's
//! connection waits for memory before it starts a command, and the coordinator retries a command
//! for which the primary has no memory. If none becomes free in time, the command fails with
//! `TRYAGAIN`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use chickadee_base::limits::LANE_PAYLOAD_MAX;
use chickadee_system::metrics::{ClusterMetrics, level};
use metrics::Gauge;

use crate::limits::{TRANSIENT_MEMORY_DIVISOR, TRANSIENT_MEMORY_MIN};

/// The factor by which a command's timeout grows while a node has no memory for it.
pub(crate) const MEMORY_WAIT_FACTOR: u32 = 4;

/// A reservation of any size succeeds while other commands use at most the limit divided by this
/// number.
const LOW_USAGE_DIVISOR: usize = 4;

/// The error text for a command that got no memory in time.
pub(crate) const MEMORY_BUSY: &str = "too many bytes of other commands are in flight";

/// The error when other commands hold the memory that a command needs.
#[derive(Debug)]
pub(crate) struct MemoryBusy;

/// The memory budget of commands in flight.
#[derive(Debug)]
pub(crate) struct TransientMemory {
    reserved: AtomicUsize,
    limit: AtomicUsize,
    gauge: Gauge,
}

/// A reservation of transient memory, which is released on drop.
#[derive(Debug)]
pub(crate) struct MemoryPermit {
    transient_memory: Arc<TransientMemory>,
    bytes: usize,
}

/// A buffer together with its permit.
struct PermittedBuffer {
    bytes: Vec<u8>,
    _permit: MemoryPermit,
}

impl TransientMemory {
    /// Creates the budget of a node whose store is limited to `memory_limit` bytes.
    pub(crate) fn new(memory_limit: u64, metrics: &ClusterMetrics) -> Arc<Self> {
        let gauge = metrics.workspace.clone();
        let budget = Self { reserved: AtomicUsize::new(0), limit: AtomicUsize::new(0), gauge };
        budget.resize(memory_limit, metrics);
        budget.into()
    }

    /// Adapts the budget to a new limit of the store. Existing permits stay valid.
    pub(crate) fn resize(&self, memory_limit: u64, metrics: &ClusterMetrics) {
        let limit = usize::try_from(memory_limit / TRANSIENT_MEMORY_DIVISOR).unwrap_or(usize::MAX);
        let limit = limit.max(TRANSIENT_MEMORY_MIN);
        metrics.workspace_limit.set(level(limit));
        self.limit.store(limit, Ordering::Relaxed);
    }

    /// Returns a permit for zero bytes, which can grow.
    pub(crate) fn empty_permit(self: &Arc<Self>) -> MemoryPermit {
        MemoryPermit { transient_memory: Arc::clone(self), bytes: 0 }
    }

    /// Reserves `bytes` bytes. Returns `None` if they are not available.
    pub(crate) fn try_reserve(self: &Arc<Self>, bytes: usize) -> Option<MemoryPermit> {
        let mut permit = self.empty_permit();
        permit.grow(bytes).then_some(permit)
    }

    /// Like [`TransientMemory::try_reserve`], but reserves nothing for a payload that fits a lane.
    pub(crate) fn reserve_if_large(
        self: &Arc<Self>,
        bytes: usize,
    ) -> Result<Option<MemoryPermit>, MemoryBusy> {
        match bytes {
            ..=LANE_PAYLOAD_MAX => Ok(None),
            _ => self.try_reserve(bytes).map(Some).ok_or(MemoryBusy),
        }
    }

    /// Reserves bytes without checking the limit, for a command that was already allowed to start.
    /// The check at the start (`has_capacity`) reserves nothing, so two commands that start at the
    /// same time may both pass it, and together exceed the limit. Reserves nothing for a payload
    /// that fits a lane.
    pub(crate) fn charge(self: &Arc<Self>, bytes: usize) -> Option<MemoryPermit> {
        (bytes > LANE_PAYLOAD_MAX).then(|| self.reserve_unchecked(bytes))
    }

    /// Adds `bytes` to a command's permit without checking the limit. If the command has no permit
    /// yet, this is [`TransientMemory::charge`].
    pub(crate) fn charge_more(self: &Arc<Self>, permit: &mut Option<MemoryPermit>, bytes: usize) {
        *permit = match permit.take() {
            Some(permit) => Some(permit.join(self.reserve_unchecked(bytes))),
            None => self.charge(bytes),
        };
    }

    fn reserve_unchecked(self: &Arc<Self>, bytes: usize) -> MemoryPermit {
        self.gauge.set(level(self.reserved.fetch_add(bytes, Ordering::Relaxed) + bytes));
        MemoryPermit { transient_memory: Arc::clone(self), bytes }
    }

    /// Returns the budget of all commands together, in bytes. `charge` and `fits` describe when it
    /// can be exceeded.
    pub(crate) fn limit(&self) -> usize {
        self.limit.load(Ordering::Relaxed)
    }

    /// Returns whether no bytes are reserved.
    pub(crate) fn is_empty(&self) -> bool {
        self.reserved.load(Ordering::Relaxed) == 0
    }

    /// Returns whether `bytes` bytes are available now. A payload that fits a lane always passes.
    pub(crate) fn has_capacity(&self, bytes: usize) -> bool {
        bytes <= LANE_PAYLOAD_MAX || self.fits(bytes, self.reserved.load(Ordering::Relaxed))
    }

    /// Returns whether `bytes` may be reserved while other permits hold `others`. If those permits
    /// hold little, any size is allowed, so that even the largest value makes progress.
    fn fits(&self, bytes: usize, others: usize) -> bool {
        let limit = self.limit();
        others <= limit / LOW_USAGE_DIVISOR || bytes.saturating_add(others) <= limit
    }
}

impl MemoryPermit {
    /// Reserves `more` additional bytes. Returns `false` if they are not available.
    pub(crate) fn grow(&mut self, more: usize) -> bool {
        let fits = |taken: usize| {
            let bytes = self.bytes.saturating_add(more);
            let others = taken.saturating_sub(self.bytes);
            self.transient_memory.fits(bytes, others).then(|| taken.saturating_add(more))
        };
        let taken = &self.transient_memory.reserved;
        let Ok(before) = taken.fetch_update(Ordering::Relaxed, Ordering::Relaxed, fits) else {
            return false;
        };
        self.bytes = self.bytes.saturating_add(more);
        self.transient_memory.gauge.set(level(before.saturating_add(more)));
        true
    }

    /// Releases up to `bytes` bytes of the reservation.
    pub(crate) fn release(&mut self, bytes: usize) {
        let spare = bytes.min(self.bytes);
        self.bytes -= spare;
        let before = self.transient_memory.reserved.fetch_sub(spare, Ordering::Relaxed);
        self.transient_memory.gauge.set(level(before.saturating_sub(spare)));
    }

    /// Merges two permits into one.
    pub(crate) fn join(mut self, mut other: Self) -> Self {
        self.bytes = self.bytes.saturating_add(std::mem::take(&mut other.bytes));
        self
    }

    /// Attaches the permit to a buffer, so that it is released with the last reference to the
    /// buffer. Any excess over the buffer's length is released at once.
    pub(crate) fn hold(mut self, bytes: Vec<u8>) -> Bytes {
        self.release(self.bytes.saturating_sub(bytes.len()));
        Bytes::from_owner(PermittedBuffer { bytes, _permit: self })
    }
}

impl AsRef<[u8]> for PermittedBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for MemoryPermit {
    fn drop(&mut self) {
        self.release(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use chickadee_base::ring::slot_of;
    use chickadee_base::types::{Db, NodeId, Phase};
    use chickadee_command::CommandSpec;
    use chickadee_command::table::parse;
    use chickadee_peer::memory::MemoryNetwork;
    use chickadee_peer::wire::envelope::Envelope;
    use chickadee_peer::wire::message::{Response, SlotOperation};
    use chickadee_peer::wire::operation::NO_CONTEXT;
    use chickadee_peer::wire::raw::{Args, Raw};
    use chickadee_store::SlotCopy;

    use super::*;
    use crate::peers::link::ToDrive;
    use crate::peers::link::peer_health::Liveness;
    use crate::routing::call::operation::{ExecutionResult, Operation};
    use crate::tests::{handle_beside, node, table};

    const MIB: usize = 1 << 20;

    fn run<'a>(args: &[&'a [u8]]) -> (&'static CommandSpec, SlotOperation<'a>) {
        let spec = parse::resolve(args).expect("it is a command");
        let command = spec.id.wire();
        let slot = slot_of(args[1]);
        let args = Args::Own(args.iter().copied().collect());
        let db = Db::default();
        let resp3 = false;
        let failover = false;
        let term = 0;
        let room = u64::MAX;
        (spec, SlotOperation { command, db, resp3, failover, term, slot, reply_limit: room, args })
    }

    /// Returns one node of two, which is the primary of the slot of `k`.
    fn primary() -> Arc<crate::ClusterState> {
        let members = [(0, Phase::Active), (1, Phase::Active)];
        let state = node(table(&members));
        state.publish(table(&members));
        let slot = slot_of(b"k");
        let mut shard = state.context.store.lock(slot);
        let header = shard.header_mut(slot);
        header.copy = SlotCopy::PRIMARY;
        drop(shard);
        state
    }

    #[test]
    fn a_large_write_holds_memory_until_the_replicas_have_it() {
        let state = primary();
        let execute = |args: &[&[u8]]| {
            let ((spec, slot_op), mut out) = (run(args), Vec::new());
            let reply = (&mut out).into();
            let operation = Operation {
                spec,
                slot_op: &slot_op,
                context: &NO_CONTEXT,
                now: state.context.clock.wall(),
                place: None,
            };
            state.primary.read_or_write(operation, reply, &mut ToDrive::new())
        };
        assert!(matches!(execute(&[b"SET", b"k", &[b'v'; 100]]), ExecutionResult::Waiting(_)));
        assert!(state.context.transient_memory.is_empty(), "small writes are not counted");
        let part = vec![b'x'; 60_000];

        let others = state
            .context
            .transient_memory
            .try_reserve(TRANSIENT_MEMORY_MIN)
            .expect("no permit exists yet");
        assert!(matches!(
            execute(&[b"SETRANGE", b"k", b"40000", &part]),
            ExecutionResult::MemoryBusy
        ));
        assert!(matches!(execute(&[b"STRLEN", b"k"]), ExecutionResult::Done));
        assert_eq!(
            state.context.store.totals(state.context.clock.wall()).memory.entries / 1_000,
            0,
            "not run"
        );
        drop(others);

        assert!(matches!(
            execute(&[b"SETRANGE", b"k", b"40000", &part]),
            ExecutionResult::Waiting(_)
        ));
        let taken = state.context.transient_memory.reserved.load(Ordering::Relaxed);
        assert!(
            (100_000..101_000).contains(&taken),
            "only the record for the replicas is still reserved, not the built value: {taken}"
        );
        state.links.link(NodeId(1)).expect("it is known").set_liveness(Liveness::Gone);
        assert!(state.context.transient_memory.is_empty());
    }

    /// Without this accounting, a pipeline of reads of one large value would make its primary hold
    /// one copy per read.
    #[test]
    fn replies_to_a_peer_hold_memory_until_they_are_sent() {
        let state = primary();
        let handle = handle_beside(Arc::clone(&state), &MemoryNetwork::new());
        state.links.link(NodeId(1)).expect("it is known").set_liveness(Liveness::Gone);
        let value = vec![b'v'; 200_000];
        let (spec, set) = run(&[b"SET", b"k", &value]);
        assert!(matches!(
            handle
                .services
                .executor
                .execute_for_peer(&Envelope::new(spec, set.clone(), &NO_CONTEXT))
                .0,
            ExecutionResult::Waiting(_)
        ));

        let (spec, get) = run(&[b"GET", b"k"]);
        let mut sending = Vec::new();
        let mut refused = false;
        while !refused {
            let (executed, reply) = handle.services.executor.execute_for_peer(&Envelope::new(
                spec,
                get.clone(),
                &NO_CONTEXT,
            ));
            refused = matches!(executed, ExecutionResult::MemoryBusy);
            sending.push(reply);
        }
        let held: usize = sending.iter().map(Bytes::len).sum();
        assert!(held <= TRANSIENT_MEMORY_MIN && held > TRANSIENT_MEMORY_MIN / 2, "{held}");
        let Some(Response::ReplyUnder(_, Raw(reply)) | Response::Reply(Raw(reply))) =
            Response::decode(&sending[0])
        else {
            panic!("it is a reply");
        };
        assert!(reply.starts_with(b"$200000\r\nvvv") && reply.len() == 200_011);
        drop(sending);
        assert!(state.context.transient_memory.is_empty());
        assert!(matches!(
            handle
                .services
                .executor
                .execute_for_peer(&Envelope::new(spec, get.clone(), &NO_CONTEXT))
                .0,
            ExecutionResult::Done | ExecutionResult::Waiting(_)
        ));
    }

    #[test]
    fn commands_share_one_limit_and_the_largest_makes_progress() {
        let transient_memory = TransientMemory::new(0, &ClusterMetrics::unregistered());
        assert_eq!(transient_memory.limit(), TRANSIENT_MEMORY_MIN);
        let half =
            transient_memory.try_reserve(TRANSIENT_MEMORY_MIN / 2).expect("no permit exists yet");
        let mut rest = transient_memory.try_reserve(TRANSIENT_MEMORY_MIN / 2).expect("it fits");
        assert!(transient_memory.try_reserve(1).is_none() && !rest.grow(1));
        drop(half);
        assert!(
            transient_memory.try_reserve(TRANSIENT_MEMORY_MIN).is_none(),
            "`rest` still holds half of the limit"
        );
        assert!(rest.grow(TRANSIENT_MEMORY_MIN), "no other permit is left");
        drop(rest);
        assert!(transient_memory.try_reserve(10 * TRANSIENT_MEMORY_MIN).is_some());
        assert_eq!(transient_memory.reserved.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn every_growth_of_a_command_that_must_complete_is_counted() {
        let transient_memory = TransientMemory::new(0, &ClusterMetrics::unregistered());
        let mut permit = None;
        for bytes in [TRANSIENT_MEMORY_MIN, TRANSIENT_MEMORY_MIN, 1] {
            transient_memory.charge_more(&mut permit, bytes);
        }
        assert_eq!(transient_memory.reserved.load(Ordering::Relaxed), 2 * TRANSIENT_MEMORY_MIN + 1);
        drop(permit);
        assert!(transient_memory.is_empty());
    }

    #[test]
    fn a_permit_lives_as_long_as_its_buffer() {
        let transient_memory = TransientMemory::new(0, &ClusterMetrics::unregistered());
        let permit = transient_memory.try_reserve(2 * MIB).expect("no permit exists yet");
        let bytes = permit.hold(vec![7; MIB]);
        assert_eq!(transient_memory.reserved.load(Ordering::Relaxed), MIB);
        let part = bytes.slice(..10);
        drop(bytes);
        assert_eq!(transient_memory.reserved.load(Ordering::Relaxed), MIB);
        drop(part);
        assert_eq!(transient_memory.reserved.load(Ordering::Relaxed), 0);
    }
}
