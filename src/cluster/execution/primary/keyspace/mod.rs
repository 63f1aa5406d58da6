//! The keyspace that commands run on: one slot of one database, under its shard lock.
//!
//! It stamps versions, reserves memory, and records writes for replication. An edit reports how
//! much memory it needs. If that is not available and the operation has written nothing yet, the
//! operation runs again after eviction, provided that `may_repeat` is set. The submodule `change`
//! edits collections, `rename` moves values, and `lend` spares the copy of a large one.

pub(crate) mod change;
mod lend;
mod receipt;
mod redundant;
mod rename;
mod uses;

use std::borrow::Cow;
use std::sync::Arc;

use std::sync::atomic::Ordering;

use change::ChangeOutcome;
use chickadee_base::hlc::wall_of;
use chickadee_base::limits::REPLY_LIMIT_MIN;
use chickadee_base::resp::Encoder;
use chickadee_base::types::key::is_loader_key;
use chickadee_base::types::{
    BlocksMut, BlocksRef, BodyRef, ChangeRef, Db, Event, Kind, OwnBlocks, RecordRef, Slot, Term,
    Version, WallMillis, WriterTag,
};
use chickadee_command::collections::has_ended;
use chickadee_command::limits::SLOT_REPLY_MAX;
use chickadee_command::lookups::Lookups;
use chickadee_command::poll_times::PollTimes;
use chickadee_command::{
    self as command, CommandError, CommandSpec, DROP_EXPIRED_FIELDS, EntryStats, EntryView, Flags,
    Id, Keyspace, Property, Value, WatchedState, blocking, collections,
};
use chickadee_peer::quarantine::thread::{Stage, begin_stage};
use chickadee_peer::wire::message::SlotOperation;
use chickadee_peer::wire::replication::{Item, ReplicationOp};
use chickadee_store::{Content, Edit, EditOutcome, EntryRef, KeyPlace, Shard};
use uses::PendingUse;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Primary, watch};
use crate::events::observers::field_expiry::is_visible;
use crate::execution::locks::snapshot_read::intent_age;
use crate::execution::primary::lease_key::lease_key_in;
use crate::failover::roles::watermarks;
use crate::fault_injection::{Rule, inject_into};
use crate::peers::link::write_batch::WriteBatch;
use crate::routing::call::operation::{Operation, ReplyTo};
use crate::routing::call::proto_of;
use crate::routing::transient_memory::MemoryPermit;
use crate::view::View;

/// The size of the smallest value whose edits are replicated as deltas. A *delta* has only the
/// changed bytes, and applies to one version of the value, its *base version*. Smaller values are
/// sent whole.
const DELTA_VALUE_MIN: usize = 512;
/// The size from which a value's deltas are sent even to nodes that may lack the base version.
/// Such a node reports that, and receives the full value once.
const LARGE_VALUE: usize = 16 * 1024;

/// The kind of memory that an operation lacked.
#[derive(Clone, Copy)]
pub(crate) enum MemoryShortage {
    /// The store lacks capacity for this many more bytes.
    Store(usize),
    /// Other commands hold the transient memory.
    Transient,
}

/// One slot of one database under its shard lock.
pub(crate) struct SlotKeyspace<'a> {
    primary: &'a Primary,
    shard: &'a mut Shard,
    /// The store location of the first key, if that was already computed.
    first_key: Option<&'a KeyPlace>,
    slot: Slot,
    db: Db,
    /// The command that runs.
    command: Id,
    /// Whether that command is the whole operation, and has not called `note_dependent`.
    is_simple: bool,
    /// The tag of the client that sent the command, if that client uses client-side caching. The
    /// command's key events carry the tag.
    writer: Option<WriterTag>,
    /// Whether the hits and misses follow the reply.
    wants_lookup: bool,
    /// The results of all lookups.
    lookups: Lookups,
    /// The hits and misses of the commands that were passed to `count_lookups`.
    counted: Lookups,
    uses: PendingUse,
    now: WallMillis,
    term: Term,
    /// Whether writes to this slot must be sent to any other node.
    is_replicated: bool,
    /// The view that determines those nodes.
    view: Option<&'a View>,
    /// Whether anything was written or removed.
    wrote: bool,
    /// A shortage that occurred before the first write. All further writes are then skipped, and
    /// the operation runs again.
    pub(crate) shortage: Option<MemoryShortage>,
    /// Whether the operation may run again after eviction.
    pub(crate) may_repeat: bool,
    /// Whether the writes belong to a committed transaction, and so cannot be refused.
    is_committed: bool,
    /// The transient memory that the records of large values occupy.
    pub(crate) permit: Option<MemoryPermit>,
    /// The total size of the values written, in bytes.
    written: usize,
    /// The writes, encoded for replication.
    items: WriteBatch,
}

impl<'a> SlotKeyspace<'a> {
    /// Creates the keyspace for an operation. Its writes are not replicated until
    /// [`Self::enable_replication`] is called.
    #[inline]
    pub(crate) fn new(
        primary: &'a Primary,
        shard: &'a mut Shard,
        operation: Operation<'a, '_>,
    ) -> Self {
        let Operation { slot_op, now, place, .. } = operation;
        let db = slot_op.db;
        let command = operation.spec.id;
        Self {
            first_key: place,
            wants_lookup: operation.context.wants_lookup,
            db,
            command,
            is_simple: command != Id::Exec,
            ..Self::of_slot(primary, shard, slot_op.slot, now)
        }
    }

    /// Creates the keyspace for the writes of a committed transaction. `now` is the transaction's
    /// time.
    pub(crate) fn for_transaction(
        primary: &'a Primary,
        shard: &'a mut Shard,
        slot: Slot,
        now: WallMillis,
    ) -> Self {
        // The transaction's time may be in the past, but the versions of its writes must not be.
        shard.clock_mut().tick(primary.context.clock.wall(), 0);
        Self { is_committed: true, ..Self::of_slot(primary, shard, slot, now) }
    }

    #[inline]
    fn of_slot(primary: &'a Primary, shard: &'a mut Shard, slot: Slot, now: WallMillis) -> Self {
        Self {
            primary,
            first_key: None,
            slot,
            db: Db::default(),
            command: Id::Exec,
            is_simple: false,
            writer: None,
            wants_lookup: false,
            lookups: Lookups::default(),
            counted: Lookups::default(),
            uses: PendingUse::default(),
            now,
            term: shard.header(slot).copy.term(),
            is_committed: false,
            shard,
            is_replicated: false,
            view: None,
            wrote: false,
            shortage: None,
            may_repeat: false,
            permit: None,
            written: 0,
            items: WriteBatch::default(),
        }
    }

    /// Determines whether other nodes must receive the writes, which have about `bytes` bytes.
    pub(crate) fn enable_replication(&mut self, view: &'a View, bytes: usize) {
        self.view = Some(view);
        self.is_replicated = view.links(self.slot).next().is_some();
        if self.is_replicated {
            self.items = WriteBatch::with_capacity(bytes);
        }
    }

    /// Tags the operation's key events with the `WriterTag` of its client, if the operation carries
    /// such a tag.
    #[inline]
    pub(crate) const fn tag_events(&mut self, writer: Option<WriterTag>) {
        self.writer = writer;
    }

    /// Runs the operation and appends its reply, within the operation's reply limit.
    #[inline]
    pub(crate) fn run(
        &mut self,
        spec: &CommandSpec,
        slot_op: &SlotOperation<'_>,
        ReplyTo { out, grows, lent, .. }: ReplyTo<'_>,
    ) {
        if !spec.id.has(Property::Plain) {
            begin_stage(Stage::Locked);
        }
        inject_into(&slot_op.args);
        let max_value = self.primary.context.options.max_value();
        let longest = max_value.saturating_add(REPLY_LIMIT_MIN).max(SLOT_REPLY_MAX);
        let room = usize::try_from(slot_op.reply_limit).unwrap_or(usize::MAX).min(longest);
        let mut reply = Encoder::within(out, proto_of(slot_op), room);
        if let Some(grows) = grows {
            reply = reply.asking(grows);
        }
        if !self.wants_lookup {
            command::execute(spec, &slot_op.args, self, &mut reply);
        } else if spec.flags.has(Flags::LOOKS_UP_ONCE) {
            match (lent, &*slot_op.args) {
                (Some(lent), [_, name]) => self.get_or_lend(name, &mut reply, lent),
                _ => command::execute(spec, &slot_op.args, self, &mut reply),
            }
            self.lookups.put_trailer(out);
        } else {
            self.count_lookups(spec, &slot_op.args);
            command::execute(spec, &slot_op.args, self, &mut reply);
            self.counted.put_trailer(out);
        }
    }

    /// Returns the writes for replication, or `None` if nothing was written.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "a call copies the keyspace")]
    pub(crate) fn end(mut self) -> Option<WriteBatch> {
        self.uses.settle(self.shard);
        if self.wrote {
            self.items.end(self.shard.header_mut(self.slot).copy.count_write());
        }
        self.items.make_standalone(self.permit);
        self.wrote.then_some(self.items)
    }

    /// Records a keyspace event, and wakes clients that are blocked on the key.
    fn notify(&self, event: Event, name: &[u8]) {
        self.note_event(event, name);
        self.wake_blocked(name);
    }

    /// Wakes clients that are blocked on a key, unless its write was skipped after a shortage.
    fn wake_blocked(&self, name: &[u8]) {
        let waits = &self.primary.observers.waits;
        if waits.has_waiters()
            && self.shortage.is_none()
            && waits.may_be_awaited(self.place(name).stored())
        {
            let there = self.live(name).and_then(EntryRef::kind);
            // After `XGROUP DESTROY`, report the stream as missing, so that all consumers of the
            // destroyed group wake up.
            let there = there.filter(|_| !self.command.has(Property::WakesAll));
            let is_taken = blocking::awaited_kind(self.command.spec()).is_some();
            waits.key_changed(self.place(name).stored(), there, is_taken);
        }
    }

    /// Reports that the current command has written a value.
    fn notify_written(&self, name: &[u8]) {
        if self.primary.observers.events.are_wanted() || self.primary.observers.waits.has_waiters()
        {
            match self.command.write_event() {
                Some(event) => self.notify(event, name),
                // `XREADGROUP` has no keyspace event, but must wake the group's next consumer.
                None if self.command.has(Property::WakesNext) => self.wake_blocked(name),
                None => {}
            }
        }
    }

    /// Reports an expired value before a write replaces it. The background sweep, which normally
    /// reports expiries, will no longer find it, and clients may still cache it.
    fn notify_if_expired(&self, name: &[u8]) {
        if self.primary.observers.events.are_wanted()
            && let Some(entry) = self.look(name)
            && !entry.is_tombstone()
            && !is_visible(entry, self.now)
        {
            if let Some(at) = entry.expires_at().filter(|_| entry.is_expired(self.now)) {
                self.primary.observers.events.note_expired(self.slot, entry.key(), at);
            } else {
                // A hash without a live field. It is empty if a command has removed the last one.
                if matches!(entry.body(), BodyRef::Collection(_, it) if !collections::is_empty(it))
                {
                    self.note_fields_expired(name);
                }
                self.note_event(Event::Del, name);
            }
        }
    }

    /// Reports that expired fields of a hash were removed. No client counts as the writer.
    pub(crate) fn note_fields_expired(&self, name: &[u8]) {
        self.primary.observers.events.note(Event::HExpired, self.place(name).stored());
    }

    /// Records a keyspace event, unless its write was skipped after a shortage.
    fn note_event(&self, event: Event, name: &[u8]) {
        if self.primary.observers.events.are_wanted() && self.shortage.is_none() {
            self.primary.observers.events.note_by(self.writer, event, self.place(name).stored());
        }
    }

    /// Returns whether other nodes may have copies, which must learn of a deletion.
    fn leaves_tombstones(&self) -> bool {
        // Even with one copy of each slot, another node may be about to receive the slot, or may
        // have held it before.
        self.view.is_some_and(|view| view.table.facts.replicas > 1 || view.table.members.len() > 1)
            && !Rule::Tombstones.is_broken()
    }

    /// Returns the store location of a key of this slot.
    #[inline]
    fn place(&self, name: &[u8]) -> Cow<'a, KeyPlace> {
        match self.first_key.filter(|place| place.is_of(self.db, name)) {
            Some(place) => Cow::Borrowed(place),
            None => Cow::Owned(self.shard.place(self.slot, self.db, name)),
        }
    }

    fn look(&self, name: &[u8]) -> Option<EntryRef<'_>> {
        self.shard.look(&self.place(name))
    }

    fn live(&self, name: &[u8]) -> Option<EntryRef<'_>> {
        self.look(name).filter(|entry| is_visible(*entry, self.now))
    }

    fn write(&mut self, name: &[u8], body: BodyRef<'_>, expires_at: Option<WallMillis>) {
        if self.shortage.is_some() {
            return;
        }
        self.notify_if_expired(name);
        let place = self.place(name);
        let stamp = self.stamp(&place);
        // The write proceeds even if this reservation fails. Normally the memory was reserved
        // beforehand. A command that runs even when memory is full, such as a delete, may briefly
        // exceed the limit.
        let make_room = |shard: &mut Shard, need| {
            let _reserved = shard.reserve(need);
        };
        let is_plain =
            self.is_simple && self.command.has(Property::StoresPlain) && !body.is_tombstone();
        let content = Content { body, expires_at, is_plain };
        let version = self.shard.write(&place, content, make_room, stamp);
        let record = RecordRef { key: place.stored(), version, expires_at, body, is_plain };
        self.record_write(ReplicationOp::Record(record), body.len());
    }

    /// Replaces the slot's intent table; `None` removes it. A removal always leaves a tombstone, so
    /// that the entry's version still tells when the intent table last changed.
    pub(crate) fn write_intent_table(&mut self, intent_table: Option<&[u8]>) {
        self.db = Db::default();
        let place = KeyPlace::of_intent_table(self.slot);
        let body = intent_table.map_or(BodyRef::Tombstone, BodyRef::String);
        let reserve = |shard: &mut Shard, need| {
            let _may_pass_the_limit = shard.reserve(need);
        };
        let stamp = self.stamp(&place);
        let content = Content { body, expires_at: None, is_plain: false };
        let version = self.shard.write(&place, content, reserve, stamp);
        let record =
            RecordRef { key: place.stored(), version, expires_at: None, body, is_plain: false };
        self.record_write(ReplicationOp::Record(record), body.len());
    }

    /// Gives the value under a stored key a version of this primary's term, unless it has one. This
    /// is a silent write, and sends no keyspace event. Returns the version that the key then has.
    pub(crate) fn renew_version(&mut self, stored_key: &[u8]) -> Option<Version> {
        let (db, name) = stored_key.split_first()?;
        self.db = Db::from_number(*db)?;
        let entry = self.look(name)?;
        if entry.version().term >= self.term.counter {
            return Some(entry.version());
        }
        let unchanged = Edit { at: 0, part: &[], expires_at: entry.expires_at() };
        let place = self.place(name);
        let first = watch::last_change(self.shard, &place, self.seen(name));
        self.edit(name, &unchanged, false).expect("a transaction's write is never refused");
        self.shard.begin_span(&place, self.seen(name), first);
        self.look(name).map(EntryRef::version)
    }

    /// Makes each replica that lacks a key's current version fetch it before it acknowledges the
    /// write batch.
    pub(crate) fn require_at_replicas(&mut self, key: &[u8]) {
        let Some(entry) = self.shard.find(self.slot, key).filter(|it| !it.is_tombstone()) else {
            return;
        };
        let version = entry.version();
        let expires_at = entry.expires_at();
        self.items.add_changed_bytes(entry.body().len());
        let change = ChangeRef { key, base: version, version, expires_at, at: 0, part: &[] };
        self.record_write(ReplicationOp::Changed(change), 0);
    }

    /// Returns a function that stamps a write with a version above every known version of the key
    /// and the slot.
    fn stamp(&self, place: &KeyPlace) -> impl FnOnce(&mut Shard, Version) -> Version + use<> {
        self.primary.observers.changes.note(place.hash(), &*self.primary.context.clock);
        let slot = self.slot;
        let db = self.db;
        let now = self.now;
        let own = self.term;
        let origin = self.primary.context.options.me.tag();
        move |shard, stored| {
            let header = shard.header(slot);
            let floor = header.floor(db);
            let above = stored.clock.max(floor.clock).max(watermarks::highest(header));
            // Records merged after a network partition may have a higher term than this node's.
            let term = own.counter.max(stored.term).max(floor.term);
            let clock = shard.clock_mut().tick(now, above);
            Version { term, clock, origin }
        }
    }

    /// Records a write for replication, and counts its `bytes` of values.
    fn record_write(&mut self, op: ReplicationOp<'_>, bytes: usize) {
        self.wrote = true;
        self.written += bytes;
        if self.is_replicated {
            self.items.put(&Item { slot: self.slot, term: self.term, op });
        }
    }

    /// Edits the live value of a key, if the store and the transient memory have capacity.
    /// `has_begun` means that the command has already created the value; the edit is then never
    /// refused.
    fn edit(&mut self, name: &[u8], edit: &Edit<'_>, has_begun: bool) -> Result<(), CommandError> {
        let place = self.place(name);
        let Some(entry) = self.shard.look(&place).filter(|_| self.shortage.is_none()) else {
            return Ok(());
        };
        let length = edit.length(entry.body().len());
        let is_change = self.is_replicated && self.can_send_delta(length, edit.part.len());
        if self.is_replicated && !is_change && !has_begun {
            self.reserve_transient(length)?;
        }
        // A change of the expiry alone is never refused: it adds at most a few bytes to a key, and
        // is a way to free memory.
        let may_pass = has_begun || edit.part.is_empty() || self.may_exceed_limit(length);
        let stamp = self.stamp(&place);
        let make_room = |shard: &mut Shard, need| shard.reserve(need) || may_pass;
        match self.shard.edit(&place, edit, make_room, stamp) {
            EditOutcome::Done(base, version) if is_change => {
                let (Edit { at, part, expires_at }, key) = (*edit, place.stored());
                let change = ChangeRef { key, base, version, expires_at, at, part };
                self.record_write(ReplicationOp::Changed(change), part.len());
                self.items.add_changed_bytes(length);
            }
            EditOutcome::Done(..) => self.record_full_value(&place),
            EditOutcome::Absent => {}
            EditOutcome::Short(bytes) => return Err(self.out_of_memory(bytes)),
        }
        Ok(())
    }

    /// Returns whether the store may briefly exceed its limit. With eviction enabled, it may do so
    /// for an operation that cannot run again, if eviction could free `bytes` afterwards: that is
    /// better than refusing the operation.
    fn may_exceed_limit(&self, bytes: usize) -> bool {
        let store = &self.primary.context.store;
        self.is_committed
            || self.command.has(Property::FreesSource)
            || store.evicts() && (self.wrote || !self.may_repeat) && store.could_fit(bytes)
    }

    /// Reserves memory in the store.
    fn reserve(&mut self, bytes: usize) -> Result<(), CommandError> {
        let has_room = self.shard.reserve(bytes);
        if has_room || self.may_exceed_limit(bytes) {
            Ok(())
        } else {
            Err(self.out_of_memory(bytes))
        }
    }

    /// Records that the store lacks capacity for `bytes`, and returns the error.
    fn out_of_memory(&mut self, bytes: usize) -> CommandError {
        if self.may_repeat && !self.wrote {
            self.shortage = Some(MemoryShortage::Store(bytes));
        } else {
            self.primary.context.metrics.store.refused.increment(1);
        }
        CommandError::OutOfMemory
    }

    /// Reserves the transient memory that a large record needs until it is replicated.
    fn reserve_transient(&mut self, bytes: usize) -> Result<(), CommandError> {
        let transient_memory = &self.primary.context.transient_memory;
        let has_room = match &mut self.permit {
            Some(room) => room.grow(bytes),
            room => transient_memory.reserve_if_large(bytes).map(|taken| *room = taken).is_ok(),
        };
        if !has_room && (self.wrote || self.is_committed) {
            // The operation has begun to write, so it must complete.
            transient_memory.charge_more(&mut self.permit, bytes);
        } else if !has_room {
            self.shortage = Some(MemoryShortage::Transient);
            return Err(CommandError::OutOfMemory);
        }
        Ok(())
    }

    /// Records the full current value of a key for replication.
    fn record_full_value(&mut self, place: &KeyPlace) {
        let Self { shard, items, .. } = self;
        let Some(entry) = shard.look(place) else { return };
        self.wrote = true;
        self.written += entry.body().len();
        if self.is_replicated {
            let op = ReplicationOp::Record(entry.record());
            items.put(&Item { slot: self.slot, term: self.term, op });
        }
    }

    /// Returns whether a delta may be replicated instead of the value: most of the value is
    /// unchanged, and it is large or every receiver is in sync. `value` and `part` are the lengths
    /// of the whole value and of its changed part.
    fn can_send_delta(&self, value: usize, part: usize) -> bool {
        let Some(view) = self.view.filter(|_| value >= DELTA_VALUE_MIN && part <= value / 2) else {
            return false;
        };
        if value >= LARGE_VALUE {
            return true;
        }
        view.links(self.slot)
            .map(|link| link.node)
            .all(|node| self.primary.roles.reports().is_in_sync(node, self.slot))
    }
}

impl Keyspace for SlotKeyspace<'_> {
    fn now(&self) -> WallMillis {
        self.now
    }

    fn database(&self, number: i64) -> Result<Db, CommandError> {
        self.primary.context.database(number)
    }

    fn max_value_size(&self) -> usize {
        self.primary.context.options.max_value()
    }

    fn begins(&mut self, command: Id) {
        self.command = command;
    }

    fn note_dependent(&mut self) {
        self.is_simple = false;
    }

    #[inline(never)]
    fn count_lookups(&mut self, spec: &CommandSpec, args: &[&[u8]]) {
        if self.wants_lookup {
            self.command = spec.id;
            let mut counted = self.counted;
            counted.add_keys(spec, args, self);
            self.counted = counted;
        }
    }

    fn announce(&mut self, name: &[u8]) {
        // `XDELEX` and `XACKDEL` write as `XACK`, and announce a deletion afterwards.
        if self.command.has(Property::EndsSilence) {
            self.shard.end_span(self.place(name).hash());
        }
        if self.primary.observers.events.are_wanted()
            && let Some(event) = self.command.write_event()
        {
            self.note_event(event, name);
        }
    }

    fn select(&mut self, db: Db) {
        self.db = db;
    }

    fn db(&self) -> Db {
        self.db
    }

    fn intent_age(&self) -> Option<u64> {
        intent_age(&self.primary.context.options, self.shard, self.slot, self.now)
    }

    fn is_full(&self) -> bool {
        self.written > self.primary.context.transient_memory.limit()
    }

    fn seen(&self, name: &[u8]) -> WatchedState {
        watch::state_of(self.look(name), self.now)
    }

    fn begin_watch(&mut self, name: &[u8]) -> WatchedState {
        let place = self.place(name);
        watch::begin(self.shard, &place, self.now)
    }

    fn is_unchanged_since(&self, name: &[u8], watched: WatchedState) -> bool {
        watch::is_unchanged(self.shard, &self.place(name), watched, self.now)
    }

    fn get(&mut self, name: &[u8]) -> Option<EntryView<'_>> {
        let place = self.place(name);
        self.primary.usage.use_times.note(place.hash(), self.now);
        let found = self.shard.get(&place, self.now).and_then(entry_view).filter(|entry| {
            !matches!(entry.value, Value::Collection(Kind::Hash, it) if has_ended(it, self.now))
        });
        self.lookups.add_one(found.is_some());
        found
    }

    fn peek(&mut self, name: &[u8]) -> Option<EntryView<'_>> {
        let place = self.place(name);
        self.uses.settle_other(self.shard, &place);
        let found = self.shard.look(&place).filter(|entry| is_visible(*entry, self.now));
        if let Some(entry) = found.filter(|_| self.command.spec().is_write()) {
            self.uses.note(&place, entry.uses());
            self.primary.usage.use_times.note(place.hash(), self.now);
        }
        self.lookups.add_one(found.is_some());
        found.and_then(entry_view)
    }

    fn kept(&mut self, name: &[u8]) -> Option<EntryStats> {
        let entry = self.live(name)?;
        let bytes = entry.charged() + self.shard.table_share(self.slot);
        let frequency = self.primary.usage.frequency(&self.place(name), self.now);
        Some(EntryStats { uses: entry.uses().saturating_add(frequency), bytes })
    }

    fn idle_seconds(&self, name: &[u8]) -> Option<u64> {
        let Primary { context, observers, usage, .. } = self.primary;
        let entry = self.live(name).filter(|_| !context.store.evicts_without_expiry())?;
        let written = wall_of(entry.version().clock);
        let used = usage.use_times.latest(self.place(name).hash(), self.now);
        // Only eviction and a restart lower a count.
        let is_unused = entry.uses() == 0 && observers.removals.evicted() == 0;
        let last = if is_unused { written } else { written.max(used) };
        let uptime = context.clock.now().since_origin().as_secs();
        Some(uptime.min(self.now.saturating_since(last) / 1_000))
    }

    fn poll_times(&self) -> Option<Arc<PollTimes>> {
        Some(Arc::clone(&self.primary.observers.polls))
    }

    fn has_absent_copy(&self, _name: &[u8]) -> bool {
        self.skips_redundant_edits()
    }

    fn set(&mut self, name: &[u8], value: &[u8], expires_at: Option<WallMillis>) {
        let events = &self.primary.observers.events;
        let is_new_expiry = events.are_wanted()
            && expires_at.is_some()
            && self.command.has(Property::ReportsExpiry)
            && self.live(name).and_then(EntryRef::expires_at) != expires_at;
        if !self.skips_set(name, value, expires_at) {
            self.write(name, BodyRef::String(value), expires_at);
        }
        self.notify_written(name);
        if is_new_expiry {
            self.notify(Event::Expire, name);
        }
    }

    fn put(
        &mut self,
        name: &[u8],
        (kind, blocks): (Kind, BlocksRef<'_>),
        expires_at: Option<WallMillis>,
    ) -> Result<(), CommandError> {
        let length = blocks.bytes();
        if self.is_replicated {
            self.reserve_transient(length)?;
        }
        self.reserve(self.shard.room_for_bytes(name.len() + length))?;
        self.write(name, BodyRef::Collection(kind, blocks), expires_at);
        self.notify_written(name);
        Ok(())
    }

    fn change(
        &mut self,
        name: &[u8],
        kind: Kind,
        change: &mut dyn FnMut(&mut dyn BlocksMut),
    ) -> Result<(), CommandError> {
        if self.shortage.is_some() {
            return Err(CommandError::OutOfMemory);
        }
        match self.edit_collection(&self.place(name), kind, change)? {
            ChangeOutcome::Done(causes) => {
                if causes.expiry {
                    self.note_fields_expired(name);
                }
                if causes.command {
                    self.notify_written(name);
                }
            }
            ChangeOutcome::Emptied(causes) => {
                if causes.expiry {
                    self.note_fields_expired(name);
                }
                // Wake no blocked client: the collection is empty, and its removal is reported
                // next.
                if let Some(event) = self.command.write_event() {
                    self.note_event(event, name);
                }
                self.remove(name)?;
            }
            ChangeOutcome::Absent => {
                let mut blocks = OwnBlocks::default();
                change(&mut blocks);
                if !collections::is_empty(blocks.view()) {
                    self.put(name, (kind, blocks.view()), None)?;
                }
            }
        }
        Ok(())
    }

    fn ends_in_part(&mut self, name: &[u8], at: WallMillis) {
        self.primary.observers.ends.schedule(self.place(name).stored(), at);
    }

    fn seed(&self) -> u64 {
        self.primary.context.store.hash_seed()
    }

    fn random(&mut self) -> u64 {
        let draw = self.primary.draws.fetch_add(1, Ordering::Relaxed);
        xxh3_64_with_seed(&draw.to_le_bytes(), self.now.0)
    }

    fn overwrite(
        &mut self,
        name: &[u8],
        (at, part): (usize, &[u8]),
        expires_at: Option<WallMillis>,
    ) -> Result<(), CommandError> {
        let edit = Edit { at, part, expires_at };
        if self.live(name).is_some() {
            if !self.skips_edit(name, &edit) {
                self.edit(name, &edit, false)?;
            }
            self.notify_written(name);
            return Ok(());
        }
        let length = edit.length(0);
        if length < DELTA_VALUE_MIN || at < part.len() {
            self.set(name, &[&vec![0; at], part].concat(), expires_at);
            return Ok(());
        }
        // Create the value empty and extend it in place, to avoid copying the zero padding.
        if self.is_replicated && !self.can_send_delta(length, part.len()) {
            self.reserve_transient(length)?;
        }
        self.reserve(self.shard.room_for_bytes(name.len() + length))?;
        self.write(name, BodyRef::String(&[]), expires_at);
        self.edit(name, &edit, true)?;
        self.notify_written(name);
        Ok(())
    }

    fn expire(
        &mut self,
        name: &[u8],
        expires_at: Option<WallMillis>,
    ) -> Result<bool, CommandError> {
        let is_live = self.live(name).is_some();
        if is_live {
            let edit = Edit { at: 0, part: &[], expires_at };
            if !self.skips_edit(name, &edit) {
                self.edit(name, &edit, false)?;
            }
            self.notify(if expires_at.is_some() { Event::Expire } else { Event::Persist }, name);
        }
        Ok(is_live)
    }

    fn rename(&mut self, old: &[u8], db: Db, new: &[u8]) -> bool {
        self.move_value(old, db, new)
    }

    fn remove(&mut self, name: &[u8]) -> Result<bool, CommandError> {
        let found = self.look(name).filter(|_| self.shortage.is_none());
        let is_kept = found.is_some_and(|entry| entry.is_live(self.now));
        let was_live = found.is_some_and(|entry| is_visible(entry, self.now));
        let is_collection = was_live && found.and_then(EntryRef::kind).is_some();
        // The background sweep uses `HDEL` to remove a hash whose last field has expired. Like an
        // expired key, such a hash needs a tombstone only if the cluster has other members.
        let is_swept = is_kept && !was_live && self.command == DROP_EXPIRED_FIELDS.id;
        let is_alone = || self.view.is_some_and(|view| view.table.members.len() == 1);
        if self.leaves_tombstones() && !(is_swept && is_alone()) {
            self.shard.trim_tombstones();
            self.write(name, BodyRef::Tombstone, None);
        } else if is_kept {
            self.notify_if_expired(name);
            let place = self.place(name);
            self.primary.observers.changes.note(place.hash(), &*self.primary.context.clock);
            self.shard.remove(self.slot, place.stored(), Version::MAX);
            self.wrote = true;
        }
        if was_live {
            if self.command.has(Property::EmptiesByRemoval) {
                self.announce(name);
            }
            self.notify(self.command.removal_event(), name);
        }
        if self.shard.has_had_loader_key() && !is_collection && !is_loader_key(name) {
            let lease = lease_key_in(self.slot, name);
            if self.live(&lease).is_some() {
                self.remove(&lease)?;
            }
        }
        Ok(was_live)
    }
}

#[inline(always)]
#[expect(clippy::inline_always, reason = "a call copies the result")]
pub(crate) fn entry_view(entry: EntryRef<'_>) -> Option<EntryView<'_>> {
    let value = match entry.body() {
        BodyRef::String(value) => Value::String(value),
        BodyRef::Collection(kind, blocks) => Value::Collection(kind, blocks),
        BodyRef::Tombstone => return None,
    };
    Some(EntryView { value, expires_at: entry.expires_at() })
}
