//! Frees memory in the store: the primary evicts entries, and its replicas remove the same ones.
//!
//! Before a write takes its lock, it evicts entries whose primary is this node. The keys of that
//! write are *pinned*: they are not evicted for it. Each eviction reaches the replicas through the
//! replication queues, in order with the writes. A node that receives more records than it has
//! capacity for evicts entries of its primary slots too, or asks the other primaries to evict
//! (`nomination`). If neither helps, it drops entries of replica slots in two cases: it is well
//! over its budget, or it would otherwise have to refuse a write.

use chickadee_base::types::{Event, Slot, WallMillis};
use chickadee_command::table::parse;
use chickadee_command::transaction::{self, Step};
use chickadee_command::{CommandSpec, Id, Property};
use chickadee_peer::wire::message::SlotOperation;
use chickadee_peer::wire::replication::{Item, ReplicationOp};
use chickadee_store::{EntryRef, EvictionSink, Pins, Remains, RemovedEntry, Shard, Store};

use super::{Evictor, Primary};
use crate::context::ClusterOptions;
use crate::copies::replication::queue::queue;
use crate::events::observers::Observers;
use crate::peers::link::ToDrive;
use crate::peers::link::write_batch::WriteBatch;
use crate::routing::call::args_len;

/// The maximum overhead of an entry beyond its key and value, including tables.
const ENTRY_OVERHEAD: usize = 160;
/// The write size, in bytes, from which the value that a write replaces counts as free memory.
const REPLACES_MIN: usize = 16 * 1024;
/// The number of eviction steps that maintenance takes between yields.
const MAINTENANCE_STEPS: usize = 128;
/// The maximum number of batches of `MAINTENANCE_STEPS` steps in one run of maintenance, so that
/// other maintenance is not delayed.
const MAINTENANCE_BATCHES: usize = 256;

/// Notifies clients and replicas of evicted entries.
pub(super) struct Notifier<'a> {
    primary: &'a Primary,
    to_drive: &'a mut ToDrive,
    /// The replication items that announce the entries evicted since the last `flush`.
    notices: Vec<(Slot, WriteBatch)>,
    /// The number of entries evicted since the last `flush`.
    count: u64,
    /// The time of the first eviction, so that the clock is read once.
    now: Option<WallMillis>,
}

impl EvictionSink for Notifier<'_> {
    fn evicted(&mut self, gone: &RemovedEntry<'_>) -> Remains {
        self.count += 1;
        if !gone.header.copy.is_primary() {
            return Remains::Nothing;
        }
        let now = *self.now.get_or_insert_with(|| self.primary.context.wall());
        self.primary.usage.observe_eviction(gone, now);
        let Observers { events, waits, removals, .. } = &*self.primary.observers;
        if let Some(at) = gone.expires_at.filter(|at| *at < now) {
            removals.add_expired(1);
            events.note_expired(gone.slot, gone.key, at);
        } else {
            removals.add_evicted(1);
            events.note(Event::Evicted, gone.key);
        }
        waits.key_removed(gone.key);
        if self.primary.context.view.load().links(gone.slot).next().is_some() {
            let op = ReplicationOp::Evicted { key: gone.key, version: gone.version };
            let item = Item { slot: gone.slot, term: gone.header.copy.term(), op };
            self.notices.push((gone.slot, WriteBatch::of(&item)));
        }
        Remains::Nothing
    }

    fn flush(&mut self, _locked: &Shard) {
        let count = std::mem::take(&mut self.count);
        if count == 0 {
            return;
        }
        self.primary.context.metrics.store.evicted_memory.increment(count);
        let view = self.primary.context.view.load();
        for (slot, write_batch) in self.notices.drain(..) {
            queue(&view, slot, &write_batch, self.to_drive);
        }
    }
}

/// Estimates the memory that an operation may need, as if every two of its arguments were the key
/// and value of a new entry.
pub(super) fn memory_needed(slot_op: &SlotOperation<'_>) -> usize {
    memory_for(&slot_op.args)
}

/// Like [`memory_needed`], for the arguments of a command.
pub(crate) fn memory_for(args: &[&[u8]]) -> usize {
    args_len(args) + ENTRY_OVERHEAD * args.len().div_ceil(2)
}

/// Returns the commands of an operation.
fn steps<'s, 'a>(
    spec: &'s CommandSpec,
    slot_op: &'s SlotOperation<'a>,
) -> impl Iterator<Item = Step<'s, 'a>> {
    transaction::steps(spec, slot_op.db, &slot_op.args)
}

/// Returns whether an operation must be refused when there is no memory for it.
pub(crate) fn needs_memory(spec: &CommandSpec, slot_op: &SlotOperation<'_>) -> bool {
    spec.needs_memory()
        || spec.id == Id::Exec && steps(spec, slot_op).any(|step| step.spec.needs_memory())
}

/// Returns the bytes of the value that an operation replaces whole. That value is pinned, so it
/// cannot be evicted. Unless its bytes count as free, a value of half the budget could never be
/// overwritten.
fn replaced_len(shard: &Shard, spec: &CommandSpec, slot_op: &SlotOperation<'_>) -> usize {
    let name = slot_op.args.get(1).filter(|_| spec.id.has(Property::ReplacesValue));
    let stored = name.and_then(|name| shard.look(&shard.place(slot_op.slot, slot_op.db, name)));
    stored.map_or(0, EntryRef::charged)
}

impl Primary {
    /// Takes a few eviction steps before an operation, if the store is above its soft limit (the
    /// memory use at which eviction begins), so that no single write pays for all of the eviction.
    /// The caller must hold no shard lock.
    #[inline]
    pub(super) fn evict_ahead(
        &self,
        spec: &CommandSpec,
        slot_op: &SlotOperation<'_>,
        to_drive: &mut ToDrive,
    ) {
        if self.context.store.pressure() > 0 {
            let pins = pinned_keys(&self.context.store, spec, slot_op);
            self.context.store.evict_ahead(
                args_len(&slot_op.args),
                &pins,
                &mut self.notifier(to_drive),
            );
        }
    }

    /// Evicts until `need` bytes fit, sparing the operation's keys. Returns `false` if the bytes
    /// cannot fit. The caller must hold no shard lock.
    pub(super) fn free_memory(
        &self,
        spec: &CommandSpec,
        slot_op: &SlotOperation<'_>,
        need: usize,
        to_drive: &mut ToDrive,
    ) -> bool {
        self.context.store.make_room(
            need,
            &pinned_keys(&self.context.store, spec, slot_op),
            &mut self.notifier(to_drive),
        )
    }

    /// Evicts until `need` bytes fit, sparing these stored keys of a slot. Returns `false` if the
    /// bytes cannot fit. The caller must hold no shard lock.
    pub(crate) fn free_memory_for_keys<'k>(
        &self,
        slot: Slot,
        keys: impl Iterator<Item = &'k [u8]>,
        need: usize,
        to_drive: &mut ToDrive,
    ) -> bool {
        if self.context.store.pressure() == 0 && self.context.store.has_free(need as u64) {
            return true;
        }
        let pins = Pins::new(slot, keys.map(|key| self.context.store.key_hash(key)));
        if self.context.store.pressure() > 0 {
            self.context.store.evict_ahead(need, &pins, &mut self.notifier(to_drive));
        }
        let mut shard = self.context.store.lock(slot);
        let need = shard.room_for_bytes(need);
        let is_free = shard.reserve(need);
        drop(shard);
        is_free || self.context.store.make_room(need, &pins, &mut self.notifier(to_drive))
    }

    /// Evicts until `need` bytes fit, for writes to any slots. Returns `false` if the bytes cannot
    /// fit. The caller must hold no shard lock.
    pub(crate) fn free_memory_anywhere(&self, need: usize, to_drive: &mut ToDrive) -> bool {
        let store = &self.context.store;
        let has_room = store.pressure() == 0 && store.has_free(need as u64)
            || store.make_room(need, &Pins::default(), &mut self.notifier(to_drive));
        self.context.metrics.store.refused.increment(u64::from(!has_room));
        has_room
    }

    pub(super) const fn notifier<'a>(&'a self, to_drive: &'a mut ToDrive) -> Notifier<'a> {
        Notifier { primary: self, to_drive, notices: Vec::new(), count: 0, now: None }
    }
}

/// Reserves memory in a shard for an operation's arguments and `more` bytes. If the memory budget
/// has too little free, returns the bytes to pass to [`Primary::free_memory`].
pub(super) fn reserve_memory(
    store: &Store,
    shard: &mut Shard,
    spec: &CommandSpec,
    slot_op: &SlotOperation<'_>,
    more: usize,
) -> Result<(), usize> {
    let bytes = memory_needed(slot_op);
    let replaced = if bytes < REPLACES_MIN { 0 } else { replaced_len(shard, spec, slot_op) };
    let need = shard.room_for_bytes(bytes.saturating_sub(replaced) + more)
        + table_growth(store, shard, spec, slot_op);
    if shard.has_ample_room(need) || shard.reserve(need) { Ok(()) } else { Err(need) }
}

/// Returns the keys of all commands of an operation, watched ones included.
fn pinned_keys(store: &Store, spec: &CommandSpec, slot_op: &SlotOperation<'_>) -> Pins {
    let hashes = steps(spec, slot_op).flat_map(|Step { spec, db, args }| {
        parse::keys(spec, args).map(move |name| store.place_in(slot_op.slot, db, name).hash())
    });
    Pins::new(slot_op.slot, hashes)
}

/// Estimates the size of the values that an operation modifies rather than replaces, from the local
/// copies and the arguments. A replica may have to be sent all of those bytes.
pub(crate) fn edited_len(
    store: &Store,
    options: &ClusterOptions,
    spec: &CommandSpec,
    slot_op: &SlotOperation<'_>,
) -> usize {
    let length = |step: Step<'_, '_>| {
        let place = store.place_in(slot_op.slot, step.db, step.args.get(1)?);
        let stored = store.lock(slot_op.slot).look(&place).map_or(0, EntryRef::charged);
        Some(stored.max(parse::offset(step.spec, step.args).min(options.max_value())))
    };
    steps(spec, slot_op).filter(|step| step.spec.edits()).filter_map(length).sum()
}

impl Evictor {
    /// Evicts or nominates entries while the store is over its memory budget.
    pub(super) fn return_to_limit(&self) {
        if self.context.store.is_over_limit() {
            let mut to_drive = ToDrive::new();
            self.context.store.return_to_limit(&mut self.primary.notifier(&mut to_drive));
            self.replicator.drive(to_drive);
        }
    }

    /// Brings the store back under its soft limit, the memory use at which eviction begins, a few
    /// steps at a time.
    pub(super) async fn relieve(&self) {
        self.context.store.balance();
        for _ in 0..MAINTENANCE_BATCHES {
            let pins = Pins::default();
            let mut to_drive = ToDrive::new();
            let has_more = self.context.store.relieve(
                MAINTENANCE_STEPS,
                &pins,
                &mut self.primary.notifier(&mut to_drive),
            );
            self.replicator.drive(to_drive);
            if !has_more {
                break;
            }
            tokio::task::yield_now().await;
        }
        self.replication.shed_replicas(&[]);
    }
}

/// Returns the most bytes by which the slot's hash table may grow for the first key of one of the
/// operation's commands. Returns 0 if the store's policy allows eviction, which can free that
/// memory later.
fn table_growth(
    store: &Store,
    shard: &Shard,
    spec: &CommandSpec,
    slot_op: &SlotOperation<'_>,
) -> usize {
    if store.evicts() {
        return 0;
    }
    let grown = |step: Step<'_, '_>| {
        let place = step.args.get(1).map(|name| shard.place(slot_op.slot, step.db, name));
        place.map_or(0, |place| shard.table_growth(&place))
    };
    steps(spec, slot_op).map(grown).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::{BodyRef, ChangeRef, Db, NodeId, Phase, RecordRef, Term, Version};
    use chickadee_command as command;
    use chickadee_peer::wire::bundle::parts;
    use chickadee_peer::wire::message::{EventCursor, Response};
    use chickadee_peer::wire::operation::NO_CONTEXT;
    use chickadee_peer::wire::raw::Args;
    use chickadee_store::SlotCopy;

    use super::*;
    use crate::execution::primary::keyspace::{MemoryShortage, SlotKeyspace};
    use crate::peers::link::ToDrive;
    use crate::routing::call::operation::{ExecutionResult, Operation};
    use crate::state::ClusterState;
    use crate::tests::{node, table};

    fn operation<'a>(args: &[&'a [u8]]) -> (&'static CommandSpec, SlotOperation<'a>) {
        let spec = parse::resolve(args).expect("a known command");
        let slot_op = SlotOperation {
            command: spec.id.wire(),
            db: Db::default(),
            resp3: false,
            failover: false,
            term: 0,
            slot: chickadee_base::ring::slot_of(args[1]),
            reply_limit: u64::MAX,
            args: Args::Own(args.iter().copied().collect()),
        };
        (spec, slot_op)
    }

    /// Runs a command on a slot of this node, and returns the first line of its reply.
    fn run(state: &ClusterState, args: &[&[u8]]) -> String {
        let out = reply_to(state, args);
        String::from_utf8_lossy(&out).chars().take_while(|it| *it != '\r').collect()
    }

    fn reply_to(state: &ClusterState, args: &[&[u8]]) -> Vec<u8> {
        let (spec, slot_op) = operation(args);
        let mut out = Vec::new();
        let now = state.context.clock.wall();
        let operation =
            Operation { spec, slot_op: &slot_op, context: &NO_CONTEXT, now, place: None };
        let executed =
            state.primary.read_or_write(operation, (&mut out).into(), &mut ToDrive::new());
        assert!(!matches!(executed, ExecutionResult::NotPrimary(_)), "this node is the primary");
        out
    }

    fn one_of_two() -> std::sync::Arc<ClusterState> {
        let state = node(table(&[(0, Phase::Active), (1, Phase::Active)]));
        state.publish(table(&[(0, Phase::Active), (1, Phase::Active)]));
        state
    }

    fn make_primary(state: &ClusterState, name: &[u8]) {
        let slot = chickadee_base::ring::slot_of(name);
        let mut shard = state.context.store.lock(slot);
        let header = shard.header_mut(slot);
        header.copy = SlotCopy::PRIMARY;
    }

    /// Replica entries can fill a node that has less memory than others of the same weight.
    #[test]
    fn a_node_full_of_replicas_drops_some_before_it_refuses_a_write() {
        let state = one_of_two();
        make_primary(&state, b"own");
        let mut clock = 0;
        while state.context.store.excess() <= state.context.store.limit() / 50 {
            clock += 1;
            let key = [&[0][..], format!("theirs:{clock}").as_bytes()].concat();
            let slot = chickadee_base::ring::slot_of(&key[1..]);
            let version = Version { clock, ..Version::ZERO };
            let body = BodyRef::String(&[7; 300]);
            let record = RecordRef { key: &key, version, expires_at: None, body, is_plain: false };
            state.context.store.lock(slot).merge(slot, record);
        }
        assert!(!state.context.store.is_far_over());
        let held = state.context.store.totals(state.context.clock.wall()).keys;
        let value = [b'v'; 4_000];
        for number in 0..20 {
            let key = format!("{{own}}{number}");
            assert_eq!(run(&state, &[b"SET", key.as_bytes(), &value]), "+OK", "{number}");
            assert_eq!(run(&state, &[b"GET", key.as_bytes()]), "$4000");
        }
        let totals = state.context.store.totals(state.context.clock.wall());
        assert!(totals.keys < held && totals.keys > held / 2, "{} of {held}", totals.keys);
        assert!(totals.used_bytes <= totals.limit_bytes);
        // Dropping entries raises the eviction watermark (`forgotten`): if this node becomes the
        // primary, older versions of the dropped entries must not return.
        let forgetful =
            Slot::all().filter(|it| state.context.store.lock(*it).header(*it).forgotten > 0);
        assert!(forgetful.count() > 1);
    }

    /// The first item of the write batch stores a value, and the second edits it. Evicting the
    /// value to fit the edit would apply only half of the write batch, and force a resend of the
    /// full value.
    #[test]
    fn a_replica_makes_no_room_within_a_write_batch() {
        let state = one_of_two();
        let key = &b"\0k"[..];
        let slot = chickadee_base::ring::slot_of(b"k");
        state.context.store.lock(slot).header_mut(slot).copy = SlotCopy::IN_SYNC;
        let [base, version] = [1, 2].map(|clock| Version { clock, ..Version::ZERO });
        let value = vec![7; 2 << 20];
        let expires_at = None;
        let record = RecordRef {
            key,
            version: base,
            expires_at,
            body: BodyRef::String(&value),
            is_plain: false,
        };
        let change = ChangeRef { key, base, version, expires_at, at: 0, part: b"x" };
        let mut write_batch = WriteBatch::default();
        for op in [ReplicationOp::Record(record), ReplicationOp::Changed(change)] {
            write_batch.put(&Item { slot, term: Term::default(), op });
        }
        let answer = state.replication.apply_batch(NodeId(1), write_batch.items());
        assert!(matches!(&answer, Response::Replicated(odd) if odd.is_empty()), "{answer:?}");
        assert_eq!(
            state.context.store.lock(slot).find(slot, key).map(EntryRef::version),
            Some(version)
        );
    }

    /// The coordinator's timeout must allow for the zero padding that the primary sends to a
    /// replica.
    #[test]
    fn a_value_that_is_not_there_yet_is_as_long_as_its_offset() {
        let state = one_of_two();
        let length = |offset: &str| {
            let (spec, slot_op) = operation(&[b"SETRANGE", b"k", offset.as_bytes(), b"x"]);
            edited_len(&state.context.store, &state.context.options, spec, &slot_op)
        };
        assert_eq!(length("600000"), 600_000);
        assert_eq!(length("9000000000"), state.context.options.max_value());
        assert_eq!((length("-1"), length("far")), (0, 0));
    }

    /// Runs a transaction on the slot of `{k}`.
    fn exec(state: &ClusterState, commands: &[&[&[u8]]]) -> String {
        let mut args = vec![bytes::Bytes::from_static(b"exec")];
        for command in commands {
            let spec = parse::resolve(command).expect("a known command");
            let step = command.iter().map(|arg| bytes::Bytes::copy_from_slice(arg));
            transaction::put(&mut args, spec, Db::default(), step);
        }
        let args = Args::Own(args.iter().map(|arg| &**arg).collect());
        let command = Id::Exec.wire();
        let slot = chickadee_base::ring::slot_of(b"k");
        let db = Db::default();
        let room = u64::MAX;
        let slot_op = SlotOperation {
            command,
            db,
            resp3: false,
            failover: false,
            term: 0,
            slot,
            reply_limit: room,
            args,
        };
        let spec = command::table::by_wire(command).expect("a known command");
        let mut out = Vec::new();
        let now = state.context.clock.wall();
        let operation =
            Operation { spec, slot_op: &slot_op, context: &NO_CONTEXT, now, place: None };
        let executed =
            state.primary.read_or_write(operation, (&mut out).into(), &mut ToDrive::new());
        assert!(matches!(executed, ExecutionResult::Done | ExecutionResult::Waiting(_)));
        String::from_utf8(out).expect("it is text")
    }

    /// `APPEND` must not evict the value that it extends: the length in its reply would then
    /// include bytes that are gone.
    #[test]
    fn append_does_not_evict_its_own_value() {
        let state = one_of_two();
        make_primary(&state, b"k");
        let value = [b'v'; 9_000];
        let tail = [b'v'; 9_000];
        let mut longest = 0;
        for round in 0..300 {
            let key = format!("{{k}}{}", round % 7);
            let reply = run(&state, &[b"APPEND", key.as_bytes(), &tail]);
            assert_eq!(run(&state, &[b"STRLEN", key.as_bytes()]), reply, "{round}");
            longest = longest.max(reply[1..].parse::<usize>().expect("it is a number"));
            assert_eq!(run(&state, &[b"SET", b"{k}other", &value]), "+OK");
        }
        assert!(longest > 50_000, "{longest}");
        assert!(state.observers.removals.evicted() > 0);
    }

    /// With a single copy of each slot, a removal leaves no tombstone. It must still count as a
    /// write, so that the operation is not run again.
    #[test]
    fn an_operation_that_removed_something_runs_once() {
        let alone = || {
            let mut table = (*table(&[(0, Phase::Active)])).clone();
            table.facts.replicas = 1;
            std::sync::Arc::new(table)
        };
        let state = node(alone());
        state.publish(alone());
        make_primary(&state, b"k");
        // The old and the new value do not fit together.
        assert_eq!(run(&state, &[b"SET", b"{k}log", &vec![b'v'; 600_000]]), "+OK");
        assert_eq!(run(&state, &[b"SET", b"{k}job", b"done"]), "+OK");
        // Reads protect the key from being evicted first.
        (0..3).for_each(|_| assert_eq!(run(&state, &[b"GET", b"{k}job"]), "$4"));
        let tail = vec![b'x'; 100_000];
        let reply = exec(&state, &[&[b"GETDEL", b"{k}job"], &[b"APPEND", b"{k}log", &tail]]);
        assert_eq!(reply, "*2\r\n$4\r\ndone\r\n:700000\r\n");
    }

    /// In a transaction, the commands after a memory shortage write nothing until it runs again.
    #[test]
    fn a_skipped_write_sends_no_event() {
        let state = one_of_two();
        make_primary(&state, b"k");
        assert_eq!(run(&state, &[b"SET", b"k", b"v"]), "+OK");
        let read = |from| state.observers.events.read(NodeId(1), from, state.context.clock.now());
        let count_events = |args: &[&[u8]], shortage| {
            let start = read(EventCursor::default()).next;
            let (spec, slot_op) = operation(args);
            let operation = Operation {
                spec,
                slot_op: &slot_op,
                context: &NO_CONTEXT,
                now: state.context.clock.wall(),
                place: None,
            };
            let mut shard = state.context.store.lock(slot_op.slot);
            let mut keyspace = SlotKeyspace::new(&state.primary, &mut shard, operation);
            keyspace.shortage = shortage;
            keyspace.run(spec, &slot_op, (&mut Vec::new()).into());
            parts(&read(start).events).count()
        };
        let commands: [&[&[u8]]; 3] =
            [&[b"EXPIRE", b"k", b"100"], &[b"PERSIST", b"k"], &[b"SETRANGE", b"k", b"0", b"w"]];
        for (number, args) in commands.into_iter().enumerate() {
            assert_eq!(count_events(args, Some(MemoryShortage::Store(1))), 0, "{number}");
            assert_eq!(count_events(args, None), 1, "{number}");
        }
    }

    /// Each `COPY` of a large value produces a full record of it.
    #[test]
    fn the_writes_of_a_transaction_have_a_bound_together() {
        let state = one_of_two();
        make_primary(&state, b"k");
        let value = vec![b'v'; 1 << 16];
        assert_eq!(run(&state, &[b"SET", b"k", &value]), "+OK");
        let count = state.context.transient_memory.limit() / value.len() + 10;
        let copy: &[&[u8]] = &[b"copy", b"k", b"{k}c", b"replace"];
        let replies = exec(&state, &vec![copy; count]);
        assert!(replies.starts_with(&format!("*{count}\r\n:1\r\n")), "{replies:.80}");
        assert!(replies.ends_with("too large: this one did not run\r\n"), "{replies:.80}");
    }

    #[test]
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    fn deletions_always_succeed_and_evict_nothing() {
        let state = one_of_two();
        let slot = chickadee_base::ring::slot_of(b"own");
        make_primary(&state, b"own");
        assert_eq!(run(&state, &[b"SET", b"{own}kept", b"v"]), "+OK");
        let store = &state.context.store;
        for (length, count) in [(8, 40_000), (2_000, 2_000)] {
            for number in 0..count {
                let key = format!("{{own}}{number:0length$}");
                if number % 2 == 1 {
                    assert_eq!(run(&state, &[b"SET", key.as_bytes(), b"v"]), "+OK");
                }
                assert_eq!(run(&state, &[b"DEL", key.as_bytes()]), format!(":{}", number % 2));
                assert!(store.used() < store.limit() / 10, "{} after {number}", store.used());
            }
        }
        assert_eq!(run(&state, &[b"EXISTS", b"{own}kept"]), ":1");
        assert!(store.lock(slot).header(slot).forgotten > 0);
    }

    #[test]
    fn a_watch_notices_a_short_lived_key_among_many_deletions() {
        let state = one_of_two();
        make_primary(&state, b"k");
        let watch = reply_to(&state, &[b"WATCH", b"k"]);
        let missing = command::WatchedState::from_reply(&watch).unwrap().to_bytes();
        let commit = || exec(&state, &[&[b"WATCH", b"k", &missing]]);
        assert_eq!(commit(), "*0\r\n");
        assert_eq!(run(&state, &[b"SET", b"k", b"v"]), "+OK");
        assert_eq!(run(&state, &[b"DEL", b"k"]), ":1");
        for number in 0..10_000 {
            assert_eq!(run(&state, &[b"DEL", format!("{{k}}{number}").as_bytes()]), ":0");
        }
        assert_eq!(commit(), "*-1\r\n");
    }
}
