//! The memory that commands take on their way, beside the store and the buffers of clients: a value
//! that is being built, its record for the replicas, a request or a reply between two nodes.
//!
//! All of them share one bound, and their room is taken before the bytes are there. What fits a
//! lane is not counted: lanes and replication queues have bounds of their own. A command for which
//! there is no room is not executed; it waits where it can, and ends in `TRYAGAIN`.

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

/// The pause before a command looks again whether there is room for it.
const PAUSE: Duration = Duration::from_millis(5);

/// A command for which a node has no room waits for so many times its usual budget.
pub(super) const PATIENT: u32 = 4;

/// One part in this many of the workspace is little.
const LITTLE_PART: usize = 4;

/// What a command is told for which there was no room in time.
pub(super) const CROWDED: &str = "too many bytes of other commands are under way";

/// Other commands have the memory that a command takes.
#[derive(Debug)]
pub(super) struct Crowded;

/// The bytes that commands have taken.
#[derive(Debug)]
pub(super) struct Workspace {
    taken: AtomicUsize,
    limit: usize,
    gauge: Gauge,
}

/// Bytes of the workspace. They are given back when this is dropped.
#[derive(Debug)]
pub(super) struct Room {
    workspace: Arc<Workspace>,
    bytes: usize,
}

/// Bytes in memory, and their room.
struct Held {
    bytes: Vec<u8>,
    _room: Room,
}

impl Workspace {
    /// The workspace of a node whose store may have so many bytes.
    pub(super) fn new(memory_limit: u64, metrics: &ClusterMetrics) -> Arc<Self> {
        let limit = usize::try_from(memory_limit / WORKSPACE_PART).unwrap_or(usize::MAX);
        let limit = limit.max(WORKSPACE_MIN);
        metrics.workspace_limit.set(level(limit));
        Self { taken: AtomicUsize::new(0), limit, gauge: metrics.workspace.clone() }.into()
    }

    /// Room for no bytes yet, which may grow.
    pub(super) fn empty_room(self: &Arc<Self>) -> Room {
        Room { workspace: Arc::clone(self), bytes: 0 }
    }

    /// Room for so many bytes; `None` while others have it.
    pub(super) fn take(self: &Arc<Self>, bytes: usize) -> Option<Room> {
        let mut room = self.empty_room();
        room.grow(bytes).then_some(room)
    }

    /// As [`Workspace::take`], and nothing is taken for what fits a lane.
    pub(super) fn take_if_large(self: &Arc<Self>, bytes: usize) -> Result<Option<Room>, Crowded> {
        match bytes {
            ..=LANE_PAYLOAD_MAX => Ok(None),
            _ => self.take(bytes).map(Some).ok_or(Crowded),
        }
    }

    /// Takes what a command needs that was started when there was room. Two commands that start in
    /// the same moment may pass the bound together.
    pub(super) fn charge(self: &Arc<Self>, bytes: usize) -> Option<Room> {
        (bytes > LANE_PAYLOAD_MAX).then(|| {
            self.gauge.set(level(self.taken.fetch_add(bytes, Ordering::Relaxed) + bytes));
            Room { workspace: Arc::clone(self), bytes }
        })
    }

    /// Bytes that commands may take together.
    pub(super) const fn limit(&self) -> usize {
        self.limit
    }

    /// Whether nobody has taken anything.
    pub(super) fn is_empty(&self) -> bool {
        self.taken.load(Ordering::Relaxed) == 0
    }

    /// Whether there would be room now. What fits a lane always has it.
    pub(super) fn has_room(&self, bytes: usize) -> bool {
        bytes <= LANE_PAYLOAD_MAX || self.fits(bytes, self.taken.load(Ordering::Relaxed))
    }

    /// Where others have taken little, anyone gets what it needs, so that the largest value has its
    /// turn.
    const fn fits(&self, bytes: usize, others: usize) -> bool {
        others <= self.limit / LITTLE_PART || bytes.saturating_add(others) <= self.limit
    }
}

impl Room {
    /// Takes so many more bytes; `false` while others have them.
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

    /// Gives back what is not needed any more.
    pub(super) fn give_back(&mut self, bytes: usize) {
        let spare = bytes.min(self.bytes);
        self.bytes -= spare;
        let before = self.workspace.taken.fetch_sub(spare, Ordering::Relaxed);
        self.workspace.gauge.set(level(before.saturating_sub(spare)));
    }

    /// Both as one.
    pub(super) fn join(mut self, mut other: Self) -> Self {
        self.bytes = self.bytes.saturating_add(std::mem::take(&mut other.bytes));
        self
    }

    /// Keeps the room until nobody has these bytes any more.
    pub(super) fn hold(mut self, bytes: Vec<u8>) -> Bytes {
        self.give_back(self.bytes.saturating_sub(bytes.len()));
        Bytes::from_owner(Held { bytes, _room: self })
    }
}

impl Cache {
    /// Whether any command has taken memory beside the store.
    pub fn is_busy(&self) -> bool {
        !self.shared.workspace.is_empty()
    }

    /// What to wait for before a command starts that takes more memory than there is now. `None` if
    /// there is room for it.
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
        let (command, slot) = (row.id.wire(), slot_of(args[1]));
        let args = Args::Own(args.iter().copied().collect());
        let (db, resp3, failover, term, room) = (Db::default(), false, false, 0, u64::MAX);
        (row, Run { command, db, resp3, failover, term, slot, room, args })
    }

    /// One node of two, which is the primary of the slot of `k`.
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
    fn the_record_of_a_large_write_takes_room_until_the_replicas_have_it() {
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

    /// A pipeline of reads of one large value had its primary hold as many copies.
    #[test]
    fn replies_for_another_node_take_room_until_they_are_sent() {
        let shared = primary();
        let cache = cache_beside(Arc::clone(&shared), &MemoryNetwork::new());
        shared.replication.link(NodeId(1)).expect("it is known").set_standing(Standing::Gone);
        let value = vec![b'v'; 200_000];
        let (row, set) = run(&[b"SET", b"k", &value]);
        assert!(matches!(cache.execute_for_peer(row, &set).0, Executed::Waiting(_)));

        let (row, get) = run(&[b"GET", b"k"]);
        let (mut sending, mut refused) = (Vec::new(), false);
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
    fn commands_share_one_bound_and_the_largest_has_its_turn() {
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
    fn room_is_kept_as_long_as_anyone_has_the_bytes() {
        let workspace = Workspace::new(0, &ClusterMetrics::unregistered());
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
