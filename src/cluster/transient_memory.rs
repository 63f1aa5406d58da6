//! Bounds the memory of commands in flight, outside the store and the client buffers: a value that
//! is being built, its record for the replicas, and a request or reply between two nodes.
//!
//! All of these share one budget, the *workspace*, and reserve their bytes before they allocate
//! them. Payloads that fit a lane are not counted, because lanes and replication queues have their
//! own bounds. A command that gets no reservation is not executed. It waits where it can, and
//! finally fails with `TRYAGAIN`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use metrics::Gauge;

use crate::limits::{LANE_PAYLOAD_MAX, WORKSPACE_MIN, WORKSPACE_PART};
use crate::metrics::{ClusterMetrics, level};
use crate::runtime::tasks::BoxFuture;

use super::Cache;
use super::primary::eviction::args_len;

/// The interval at which a waiting command checks for free memory.
// RENAME PAUSE POLL_INTERVAL
const PAUSE: Duration = Duration::from_millis(5);

/// The factor by which a command's timeout grows while a node has no memory for it.
// RENAME PATIENT MEMORY_WAIT_FACTOR
pub(super) const PATIENT: u32 = 4;

/// While others use at most the limit divided by this number, a reservation of any size succeeds.
// RENAME LITTLE_PART LOW_USAGE_DIVISOR
const LITTLE_PART: usize = 4;

/// The error text for a command that got no memory in time.
// RENAME CROWDED MEMORY_BUSY
pub(super) const CROWDED: &str = "too many bytes of other commands are under way";

/// The error when other commands hold the memory that a command needs.
#[derive(Debug)]
// RENAME Crowded MemoryBusy
pub(super) struct Crowded;

/// The memory budget of commands in flight.
#[derive(Debug)]
pub(super) struct Workspace {
    // RENAME taken reserved
    taken: AtomicUsize,
    limit: usize,
    gauge: Gauge,
}

/// A reservation of workspace bytes, which is released on drop.
#[derive(Debug)]
// RENAME Room MemoryPermit
pub(super) struct Room {
    workspace: Arc<Workspace>,
    bytes: usize,
}

/// A buffer together with its permit.
// RENAME Held PermittedBuffer
struct Held {
    bytes: Vec<u8>,
    // RENAME _room _permit
    _room: Room,
}

impl Workspace {
    /// Creates the workspace of a node whose store is limited to `memory_limit` bytes.
    pub(super) fn new(memory_limit: u64, metrics: &ClusterMetrics) -> Arc<Self> {
        let limit = usize::try_from(memory_limit / WORKSPACE_PART).unwrap_or(usize::MAX);
        let limit = limit.max(WORKSPACE_MIN);
        metrics.workspace_limit.set(level(limit));
        Self { taken: AtomicUsize::new(0), limit, gauge: metrics.workspace.clone() }.into()
    }

    /// Returns a permit for zero bytes, which can grow.
    // RENAME empty_room empty_permit
    pub(super) fn empty_room(self: &Arc<Self>) -> Room {
        Room { workspace: Arc::clone(self), bytes: 0 }
    }

    /// Reserves `bytes` bytes. Returns `None` if they are not available.
    // RENAME take try_reserve
    pub(super) fn take(self: &Arc<Self>, bytes: usize) -> Option<Room> {
        // RENAME room permit
        let mut room = self.empty_room();
        room.grow(bytes).then_some(room)
    }

    /// Like [`Workspace::try_reserve`], but reserves nothing for a payload that fits a lane.
    // RENAME take_if_large reserve_if_large
    pub(super) fn take_if_large(self: &Arc<Self>, bytes: usize) -> Result<Option<Room>, Crowded> {
        match bytes {
            ..=LANE_PAYLOAD_MAX => Ok(None),
            _ => self.take(bytes).map(Some).ok_or(Crowded),
        }
    }

    /// Reserves bytes without checking the limit, for a command that passed the check when it
    /// started. Two commands that start at the same time may together exceed the limit. Reserves
    /// nothing for a payload that fits a lane.
    pub(super) fn charge(self: &Arc<Self>, bytes: usize) -> Option<Room> {
        (bytes > LANE_PAYLOAD_MAX).then(|| {
            self.gauge.set(level(self.taken.fetch_add(bytes, Ordering::Relaxed) + bytes));
            Room { workspace: Arc::clone(self), bytes }
        })
    }

    /// Returns the bytes that all commands together may reserve.
    pub(super) const fn limit(&self) -> usize {
        self.limit
    }

    /// Returns whether no bytes are reserved.
    pub(super) fn is_empty(&self) -> bool {
        self.taken.load(Ordering::Relaxed) == 0
    }

    /// Returns whether `bytes` bytes are available now. A payload that fits a lane always passes.
    // RENAME has_room has_capacity
    pub(super) fn has_room(&self, bytes: usize) -> bool {
        bytes <= LANE_PAYLOAD_MAX || self.fits(bytes, self.taken.load(Ordering::Relaxed))
    }

    /// Returns whether `bytes` may be reserved while other permits hold `others`. If those hold
    /// little, any size is allowed, so that even the largest value makes progress.
    const fn fits(&self, bytes: usize, others: usize) -> bool {
        others <= self.limit / LITTLE_PART || bytes.saturating_add(others) <= self.limit
    }
}

impl Room {
    /// Reserves `more` additional bytes. Returns `false` if they are not available.
    pub(super) fn grow(&mut self, more: usize) -> bool {
        let fits = |taken: usize| {
            let (bytes, others) =
                (self.bytes.saturating_add(more), taken.saturating_sub(self.bytes));
            self.workspace.fits(bytes, others).then(|| taken.saturating_add(more))
        };
        let taken = &self.workspace.taken;
        let Ok(before) = taken.fetch_update(Ordering::Relaxed, Ordering::Relaxed, fits) else {
            return false;
        };
        self.bytes = self.bytes.saturating_add(more);
        self.workspace.gauge.set(level(before.saturating_add(more)));
        true
    }

    /// Releases up to `bytes` bytes of the reservation.
    // RENAME give_back release
    pub(super) fn give_back(&mut self, bytes: usize) {
        let spare = bytes.min(self.bytes);
        self.bytes -= spare;
        let before = self.workspace.taken.fetch_sub(spare, Ordering::Relaxed);
        self.workspace.gauge.set(level(before.saturating_sub(spare)));
    }

    /// Merges two permits into one.
    pub(super) fn join(mut self, mut other: Self) -> Self {
        self.bytes = self.bytes.saturating_add(std::mem::take(&mut other.bytes));
        self
    }

    /// Attaches the permit to a buffer, so that it is released with the last reference to the
    /// buffer. Any excess over the buffer's length is released at once.
    pub(super) fn hold(mut self, bytes: Vec<u8>) -> Bytes {
        self.give_back(self.bytes.saturating_sub(bytes.len()));
        Bytes::from_owner(Held { bytes, _room: self })
    }
}

impl Cache {
    /// Returns whether any command holds transient memory.
    pub fn is_busy(&self) -> bool {
        !self.shared.workspace.is_empty()
    }

    /// Returns a future that waits until there is memory for a command, or until its timeout.
    /// Returns `None` if the memory is available now.
    // RENAME has_to_wait wait_for_memory
    pub fn has_to_wait(&self, args: &[&[u8]]) -> Option<BoxFuture<'static, ()>> {
        let bytes = args_len(args);
        if self.shared.workspace.has_room(bytes) {
            return None;
        }
        let shared = Arc::clone(&self.shared);
        let deadline = shared.clock.now() + shared.patience(bytes);
        Some(Box::pin(async move {
            while !shared.workspace.has_room(bytes) && shared.clock.now() < deadline {
                tokio::time::sleep(PAUSE).await;
            }
        }))
    }
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Room {
    fn drop(&mut self) {
        self.give_back(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::primary::execute::{Executed, Operation};
    use crate::cluster::replication::link::ToDrive;
    use crate::cluster::tests::{cache_beside, node, table};
    use crate::cluster::view::Standing;
    use crate::command::Row;
    use crate::command::table::parse;
    use crate::peer::memory::MemoryNetwork;
    use crate::peer::wire::message::{Response, Run};
    use crate::peer::wire::raw::{Args, Raw};
    use crate::ring::slot_of;
    use crate::store::SlotCopy;
    use crate::types::{Db, NodeId, Phase};

    const MIB: usize = 1 << 20;

    fn run<'a>(args: &[&'a [u8]]) -> (&'static Row, Run<'a>) {
        let row = parse::resolve(args).expect("it is a command");
        let command = row.id.wire();
        let slot = slot_of(args[1]);
        let args = Args::Own(args.iter().copied().collect());
        let db = Db::default();
        let resp3 = false;
        let failover = false;
        let term = 0;
        let room = u64::MAX;
        (row, Run { command, db, resp3, failover, term, slot, room, args })
    }

    /// Returns one node of two, which is the primary of the slot of `k`.
    fn primary() -> Arc<crate::cluster::Shared> {
        let members = [(0, Phase::Active), (1, Phase::Active)];
        let shared = node(table(&members));
        shared.publish(table(&members));
        let slot = slot_of(b"k");
        let mut shard = shared.store.lock(slot);
        let header = shard.header_mut(slot);
        header.copy = SlotCopy::PRIMARY;
        drop(shard);
        shared
    }

    #[test]
    fn a_large_write_holds_memory_until_the_replicas_have_it() {
        let shared = primary();
        let execute = |args: &[&[u8]]| {
            let ((row, run), mut out) = (run(args), Vec::new());
            let reply = (&mut out).into();
            let operation = Operation { row, run: &run, now: shared.clock.wall(), place: None };
            shared.read_or_write(operation, reply, &mut ToDrive::new())
        };
        assert!(matches!(execute(&[b"SET", b"k", &[b'v'; 100]]), Executed::Waiting(_)));
        assert!(shared.workspace.is_empty(), "small ones are not counted");

        let others = shared.workspace.take(WORKSPACE_MIN).expect("nobody else is there");
        assert!(matches!(execute(&[b"SETRANGE", b"k", b"100000", b"x"]), Executed::Crowded));
        assert!(matches!(execute(&[b"STRLEN", b"k"]), Executed::Done));
        assert_eq!(shared.store.totals(shared.clock.wall()).memory.entries / 1_000, 0, "not done");
        drop(others);

        assert!(matches!(execute(&[b"SETRANGE", b"k", b"100000", b"x"]), Executed::Waiting(_)));
        let taken = shared.workspace.taken.load(Ordering::Relaxed);
        assert!(
            (100_000..101_000).contains(&taken),
            "one record for all, the value is gone: {taken}"
        );
        shared.replication.link(NodeId(1)).expect("it is known").set_standing(Standing::Gone);
        assert!(shared.workspace.is_empty());
    }

    /// Otherwise a pipeline of reads of one large value would make its primary hold one copy per
    /// read.
    #[test]
    fn replies_to_a_peer_hold_memory_until_they_are_sent() {
        let shared = primary();
        let cache = cache_beside(Arc::clone(&shared), &MemoryNetwork::new());
        shared.replication.link(NodeId(1)).expect("it is known").set_standing(Standing::Gone);
        let value = vec![b'v'; 200_000];
        let (row, set) = run(&[b"SET", b"k", &value]);
        assert!(matches!(cache.execute_for_peer(row, &set).0, Executed::Waiting(_)));

        let (row, get) = run(&[b"GET", b"k"]);
        let mut sending = Vec::new();
        let mut refused = false;
        while !refused {
            let (executed, reply) = cache.execute_for_peer(row, &get);
            refused = matches!(executed, Executed::Crowded);
            sending.push(reply);
        }
        let held: usize = sending.iter().map(Bytes::len).sum();
        assert!(held <= WORKSPACE_MIN && held > WORKSPACE_MIN / 2, "{held}");
        let Some(Response::ReplyUnder(_, Raw(reply)) | Response::Reply(Raw(reply))) =
            Response::decode(&sending[0])
        else {
            panic!("it is a reply");
        };
        assert!(reply.starts_with(b"$200000\r\nvvv") && reply.len() == 200_011);
        drop(sending);
        assert!(shared.workspace.is_empty());
        assert!(matches!(cache.execute_for_peer(row, &get).0, Executed::Done));
    }

    #[test]
    fn commands_share_one_limit_and_the_largest_makes_progress() {
        let workspace = Workspace::new(0, &ClusterMetrics::unregistered());
        assert_eq!(workspace.limit, WORKSPACE_MIN);
        let half = workspace.take(WORKSPACE_MIN / 2).expect("nobody else is there");
        let mut rest = workspace.take(WORKSPACE_MIN / 2).expect("it fits");
        assert!(workspace.take(1).is_none() && !rest.grow(1));
        drop(half);
        assert!(workspace.take(WORKSPACE_MIN).is_none(), "the rest is there yet");
        assert!(rest.grow(WORKSPACE_MIN), "it is alone now");
        drop(rest);
        assert!(workspace.take(10 * WORKSPACE_MIN).is_some());
        assert_eq!(workspace.taken.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn a_permit_lives_as_long_as_its_buffer() {
        let workspace = Workspace::new(0, &ClusterMetrics::unregistered());
        // RENAME room permit
        let room = workspace.take(2 * MIB).expect("nobody else is there");
        let bytes = room.hold(vec![7; MIB]);
        assert_eq!(workspace.taken.load(Ordering::Relaxed), MIB);
        let part = bytes.slice(..10);
        drop(bytes);
        assert_eq!(workspace.taken.load(Ordering::Relaxed), MIB);
        drop(part);
        assert_eq!(workspace.taken.load(Ordering::Relaxed), 0);
    }
}
