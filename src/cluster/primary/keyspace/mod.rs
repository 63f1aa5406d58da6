//! What commands see of a slot: one slot of one database under its shard lock.
//!
//! Here versions are stamped, room is asked for, and what happened is noted for the other nodes. An
//! edit says by itself what it needs. If there is no room for it, the operation runs once more
//! after others have made some, as long as it has written nothing.

mod change;
mod event;

use std::borrow::Cow;

use change::Changed;
pub(in crate::cluster) use change::SpliceRecorder;

use crate::cluster::Shared;
use crate::cluster::coordinator::call::proto_of;
use crate::cluster::fault_injection::Rule;
use crate::cluster::field_expiry::index::is_there;
use crate::cluster::recovery::watermarks;
use crate::cluster::replication::group::Group;
use crate::cluster::transient_memory::Room;
use crate::cluster::view::View;
use crate::collections;
use crate::command::{
    self, CommandError, EntryView, Id, Kept, Keyspace, Row, Seen, Value, blocking,
};
use crate::limits::{REPLY_ROOM_MIN, SLOT_REPLY_MAX};
use crate::peer::wire::message::Run;
use crate::peer::wire::replication::{Happened, Item};
use crate::resp::Encoder;
use crate::store::{Edit, Edited, EntryRef, KeyPlace, Shard};
use crate::types::{
    BlocksMut, BlocksRef, BodyRef, ChangeRef, Db, Event, Kind, OwnBlocks, RecordRef, Slot, Term,
    Version, WallMillis,
};

use super::execute::{Operation, ReplyTo};

/// Bytes of the shortest value of which a change travels alone. A shorter one travels whole.
const CHANGED_MIN: usize = 512;
/// Bytes of a collection of which changes are sent also to nodes that may lack the rest. They say
/// so, and get all of it once.
const LARGE: usize = 16 * 1024;

/// Why an operation was not executed for which there was no room.
#[derive(Clone, Copy)]
pub(in crate::cluster) enum Short {
    /// The store has no room for so many bytes more.
    Store(usize),
    /// Other commands have the memory beside the store.
    Beside,
}

/// One slot of one database under its shard lock.
pub(in crate::cluster) struct SlotKeyspace<'a> {
    shared: &'a Shared,
    shard: &'a mut Shard,
    /// Where the first key has its entry, if somebody has looked.
    known: Option<&'a KeyPlace>,
    slot: Slot,
    db: Db,
    /// The command that runs.
    command: Id,
    now: WallMillis,
    term: Term,
    /// Whether any other node must hear what happens to this slot.
    heard: bool,
    /// The view by which they do.
    view: Option<&'a View>,
    /// Whether anything was written or removed.
    wrote: bool,
    /// What there was no room for when nothing was written yet. Then nothing is: the operation runs
    /// once more.
    pub(in crate::cluster) short: Option<Short>,
    /// Whether the operation can run once more when others have made room.
    pub(in crate::cluster) may_repeat: bool,
    /// Whether the writes belong to a committed transaction, and so cannot be refused.
    is_committed: bool,
    /// The memory beside the store that the records of large values take.
    pub(in crate::cluster) room: Option<Room>,
    /// Bytes of the values that were.
    written: usize,
    /// What happened, for the nodes that must hear it.
    items: Group,
}

impl<'a> SlotKeyspace<'a> {
    /// The slot of an operation, as a read sees it.
    #[inline]
    pub(in crate::cluster) fn new(
        shared: &'a Shared,
        shard: &'a mut Shard,
        operation: Operation<'a, '_>,
    ) -> Self {
        let Operation { run, now, place, .. } = operation;
        let (db, command) = (run.db, operation.row.id);
        Self { known: place, db, command, ..Self::of_slot(shared, shard, run.slot, now) }
    }

    /// Returns the slot for the writes of a transaction, at the transaction's time.
    pub(in crate::cluster) fn for_transaction(
        shared: &'a Shared,
        shard: &'a mut Shard,
        slot: Slot,
        now: WallMillis,
    ) -> Self {
        // Its versions must not lie in the past, although its time may.
        shard.clock_mut().tick(shared.clock.wall(), 0);
        Self { is_committed: true, ..Self::of_slot(shared, shard, slot, now) }
    }

    #[inline]
    fn of_slot(shared: &'a Shared, shard: &'a mut Shard, slot: Slot, now: WallMillis) -> Self {
        Self {
            shared,
            known: None,
            slot,
            db: Db::default(),
            command: Id::Exec,
            now,
            term: shard.header(slot).copy.term(),
            is_committed: false,
            shard,
            heard: false,
            view: None,
            wrote: false,
            short: None,
            may_repeat: false,
            room: None,
            written: 0,
            items: Group::default(),
        }
    }

    /// Notes which other nodes must hear of what is written, which is about so many bytes.
    pub(in crate::cluster) fn is_replicated_in(&mut self, view: &'a View, bytes: usize) {
        self.view = Some(view);
        self.heard = !self.shard.header(self.slot).followers.is_empty()
            || view.table.members.len() > 1
                && view.replica_set(self.slot).any(|placed| placed.link.is_some());
        if self.heard {
            self.items = Group::with_room(bytes);
        }
    }

    /// Runs the operation and appends its reply, which has the room that came with it.
    #[inline]
    pub(in crate::cluster) fn run(
        &mut self,
        row: &Row,
        run: &Run<'_>,
        ReplyTo { out, grows }: ReplyTo<'_>,
    ) {
        let max_value = self.shared.options.max_value();
        let longest = max_value.saturating_add(REPLY_ROOM_MIN).max(SLOT_REPLY_MAX);
        let room = usize::try_from(run.room).unwrap_or(usize::MAX).min(longest);
        let mut reply = Encoder::within(out, proto_of(run), room);
        if let Some(grows) = grows {
            reply = reply.asking(grows);
        }
        command::execute(row, &run.args, self, &mut reply);
    }

    /// What was written, if anything was.
    #[inline]
    pub(in crate::cluster) fn end(mut self) -> Option<Group> {
        if self.wrote {
            self.items.end(self.shard.header_mut(self.slot).copy.count_write());
        }
        self.items.travel_alone(self.room);
        self.wrote.then_some(self.items)
    }

    /// Tells whoever wants to know what happened to a key, and who waits for something under it.
    fn tell(&self, event: Event, name: &[u8]) {
        self.note_event(event, name);
        self.call_waiting(name);
    }

    /// Tells who waits for something under a key.
    fn call_waiting(&self, name: &[u8]) {
        if self.shared.waits.are_any() {
            let there = self.live(name).and_then(EntryRef::kind);
            // Its consumers are told, all of them.
            let there = there.filter(|_| self.command != Id::XGroupDestroy);
            let is_taken = blocking::awaited(self.command.row()).is_some();
            self.shared.waits.happened(self.place(name).stored(), there, is_taken);
        }
    }

    /// Tells that the present command has written a value.
    fn tell_written(&self, name: &[u8]) {
        if self.shared.events.are_wanted() || self.shared.waits.are_any() {
            match event::of_write(self.command) {
                Some(event) => self.tell(event, name),
                // The next consumer has its turn.
                None if self.command == Id::XReadGroup => self.call_waiting(name),
                None => {}
            }
        }
    }

    /// Tells of a value whose time is over, before a write takes it away. The sweep will not find
    /// it any more, and clients may still keep it.
    fn note_ended(&self, name: &[u8]) {
        if self.shared.events.are_wanted()
            && let Some(entry) = self.look(name)
            && !entry.is_tombstone()
            && !is_there(entry, self.now)
        {
            match entry.expires_at().filter(|_| entry.is_expired(self.now)) {
                Some(at) => self.shared.events.note_expired(self.slot, entry.key(), at),
                // It is a hash whose last field has ended.
                None => self.note_event(Event::Del, name),
            }
        }
    }

    fn note_event(&self, event: Event, name: &[u8]) {
        if self.shared.events.are_wanted() {
            self.shared.events.note(event, self.place(name).stored());
        }
    }

    /// Whether there may be copies elsewhere, which must learn of a deletion.
    fn leaves_tombstones(&self) -> bool {
        // With one copy of each slot another node may be about to have it, or may have had it.
        self.view.is_some_and(|view| view.table.facts.replicas > 1 || view.table.members.len() > 1)
            && !Rule::Tombstones.is_broken()
    }

    /// Where a key of the slot has its entry.
    #[inline]
    fn place(&self, name: &[u8]) -> Cow<'a, KeyPlace> {
        match self.known.filter(|place| place.is_of(self.db, name)) {
            Some(place) => Cow::Borrowed(place),
            None => Cow::Owned(self.shard.place(self.slot, self.db, name)),
        }
    }

    fn look(&self, name: &[u8]) -> Option<EntryRef<'_>> {
        self.shard.look(&self.place(name))
    }

    fn live(&self, name: &[u8]) -> Option<EntryRef<'_>> {
        self.look(name).filter(|entry| is_there(*entry, self.now))
    }

    fn write(&mut self, name: &[u8], body: BodyRef<'_>, expires_at: Option<WallMillis>) {
        if self.short.is_some() {
            return;
        }
        self.note_ended(name);
        let (place, stamp) = (self.place(name), self.stamp());
        // What was reserved before the command was enough for it. A command that is never refused
        // for want of memory (a delete, a new expiry) may pass the limit for a moment.
        let make_room = |shard: &mut Shard, need| {
            let _reserved = shard.reserve(need);
        };
        let version = self.shard.write(&place, (body, expires_at), make_room, stamp);
        let record = RecordRef { key: place.stored(), version, expires_at, body };
        self.note(Happened::Record(record), body.len());
    }

    /// Replaces the slot's ledger; `None` removes it. It always leaves a tombstone, whose version
    /// tells when the ledger last changed.
    pub(in crate::cluster) fn write_ledger(&mut self, ledger: Option<&[u8]>) {
        self.db = Db::default();
        let (place, body) =
            (KeyPlace::of_ledger(self.slot), ledger.map_or(BodyRef::Tombstone, BodyRef::String));
        let reserve = |shard: &mut Shard, need| {
            let _may_pass_the_limit = shard.reserve(need);
        };
        let stamp = self.stamp();
        let version = self.shard.write(&place, (body, None), reserve, stamp);
        let record = RecordRef { key: place.stored(), version, expires_at: None, body };
        self.note(Happened::Record(record), body.len());
    }

    /// Gives the versions of writes: above everything known of the key and the slot.
    fn stamp(&self) -> impl FnOnce(&mut Shard, Version) -> Version + use<> {
        let (slot, db, now, own) = (self.slot, self.db, self.now, self.term);
        let origin = self.shared.options.me.tag();
        move |shard, stored| {
            let header = shard.header(slot);
            let floor = header.floor(db);
            let above = stored.clock.max(floor.clock).max(watermarks::highest(header));
            // Records taken in after a split may be of a higher term than this node's.
            let term = own.counter.max(stored.term).max(floor.term);
            let clock = shard.clock_mut().tick(now, above);
            Version { term, clock, origin }
        }
    }

    /// Notes what was written, and how many bytes of values.
    fn note(&mut self, happened: Happened<'_>, bytes: usize) {
        self.wrote = true;
        self.written += bytes;
        if self.heard {
            self.items.put(&Item { slot: self.slot, term: self.term, happened });
        }
    }

    /// Changes the live value of a key, if there is room for that in the store and on the way to
    /// the replicas. What has begun already comes to its end.
    fn edit(&mut self, name: &[u8], edit: &Edit<'_>, has_begun: bool) -> Result<(), CommandError> {
        let place = self.place(name);
        let Some(entry) = self.shard.look(&place).filter(|_| self.short.is_none()) else {
            return Ok(());
        };
        let had_expiry = entry.expires_at().is_some();
        let length = edit.length(entry.body().len());
        let is_change = self.heard && self.is_change(length, edit.part.len());
        if self.heard && !is_change && !has_begun {
            self.reserve_beside(length)?;
        }
        // A new expiry is refused only where nothing may be evicted.
        let is_light = edit.part.is_empty() && (had_expiry || edit.expires_at.is_none());
        let may_pass = has_begun || is_light || self.may_pass(edit.part.is_empty(), length);
        let stamp = self.stamp();
        let make_room = |shard: &mut Shard, need| shard.reserve(need) || may_pass;
        match self.shard.edit(&place, edit, make_room, stamp) {
            Edited::Done(base, version) if is_change => {
                let (Edit { at, part, expires_at }, key) = (*edit, place.stored());
                let change = ChangeRef { key, base, version, expires_at, at, part };
                self.note(Happened::Changed(change), part.len());
                self.items.changes(length);
            }
            Edited::Done(..) => self.note_whole(&place),
            Edited::Absent => {}
            Edited::Short(bytes) => return Err(self.refused(bytes)),
        }
        Ok(())
    }

    /// Whether the store may pass its limit for a moment. Where entries make room for others that
    /// is better than to refuse, if the operation cannot run once more.
    fn may_pass(&self, is_light: bool, bytes: usize) -> bool {
        let store = &self.shared.store;
        self.is_committed
            || store.evicts()
                && (is_light || (self.wrote || !self.may_repeat) && store.could_fit(bytes))
    }

    /// Reserves room in the store.
    fn reserve(&mut self, bytes: usize) -> Result<(), CommandError> {
        let has_room = self.shard.reserve(bytes);
        if has_room || self.may_pass(false, bytes) { Ok(()) } else { Err(self.refused(bytes)) }
    }

    /// There is no room for so many bytes in the store.
    fn refused(&mut self, bytes: usize) -> CommandError {
        if self.may_repeat && !self.wrote {
            self.short = Some(Short::Store(bytes));
        } else {
            self.shared.metrics.store.refused.increment(1);
        }
        CommandError::OutOfMemory
    }

    /// Takes the room that a large record needs on its way to the replicas.
    fn reserve_beside(&mut self, bytes: usize) -> Result<(), CommandError> {
        let workspace = &self.shared.workspace;
        let has_room = match &mut self.room {
            Some(room) => room.grow(bytes),
            room => workspace.take_if_large(bytes).map(|taken| *room = taken).is_ok(),
        };
        if !has_room && (self.wrote || self.is_committed) {
            // It has begun, and comes to its end.
            self.room = self.room.take().or_else(|| workspace.charge(bytes));
        } else if !has_room {
            self.short = Some(Short::Beside);
            return Err(CommandError::OutOfMemory);
        }
        Ok(())
    }

    /// Notes that a value was written, as it is now.
    fn note_whole(&mut self, place: &KeyPlace) {
        let Self { shard, items, .. } = self;
        let Some(entry) = shard.look(place) else { return };
        self.wrote = true;
        self.written += entry.body().len();
        if self.heard {
            let happened = Happened::Record(entry.record());
            items.put(&Item { slot: self.slot, term: self.term, happened });
        }
    }

    /// Whether the change of a value may travel in the place of the value: most of it stays, and
    /// everyone who hears of it has the rest.
    fn is_change(&self, value: usize, part: usize) -> bool {
        let Some(view) = self.view.filter(|_| value >= CHANGED_MIN && part <= value / 2) else {
            return false;
        };
        let replicas = view.links(self.slot);
        let followers = &self.shard.header(self.slot).followers;
        replicas
            .map(|link| link.node)
            .chain(followers.iter().copied())
            .all(|node| self.shared.ownership.reports().is_in_sync(node, self.slot))
    }
}

impl Keyspace for SlotKeyspace<'_> {
    fn now(&self) -> WallMillis {
        self.now
    }

    fn max_value_size(&self) -> usize {
        self.shared.options.max_value()
    }

    fn begins(&mut self, command: Id) {
        self.command = command;
    }

    fn select(&mut self, db: Db) {
        self.db = db;
    }

    fn db(&self) -> Db {
        self.db
    }

    fn ledger_age(&self) -> Option<u64> {
        self.shared.ledger_age(self.shard, self.slot, self.now)
    }

    fn is_full(&self) -> bool {
        self.written > self.shared.workspace.limit()
    }

    fn seen(&self, name: &[u8]) -> Seen {
        let entry = self.look(name);
        let version = entry.map_or(Version::ZERO, EntryRef::version);
        Seen { version, is_live: entry.is_some_and(|entry| is_there(entry, self.now)) }
    }

    fn get(&mut self, name: &[u8]) -> Option<EntryView<'_>> {
        let place = self.place(name);
        let found = self.shard.get(&place, self.now).filter(|entry| is_there(*entry, self.now));
        found.and_then(entry_view)
    }

    fn peek(&mut self, name: &[u8]) -> Option<EntryView<'_>> {
        self.live(name).and_then(entry_view)
    }

    fn kept(&mut self, name: &[u8]) -> Option<Kept> {
        let entry = self.live(name)?;
        let bytes = entry.charged() + self.shard.table_share(self.slot);
        Some(Kept { uses: entry.uses(), bytes })
    }

    fn set(&mut self, name: &[u8], value: &[u8], expires_at: Option<WallMillis>) {
        let events = &self.shared.events;
        let is_new_expiry = events.are_wanted()
            && expires_at.is_some()
            && self.live(name).and_then(EntryRef::expires_at) != expires_at;
        self.write(name, BodyRef::String(value), expires_at);
        if self.short.is_none() {
            self.tell_written(name);
            if is_new_expiry {
                self.tell(Event::Expire, name);
            }
        }
    }

    fn put(
        &mut self,
        name: &[u8],
        (kind, blocks): (Kind, BlocksRef<'_>),
        expires_at: Option<WallMillis>,
    ) -> Result<(), CommandError> {
        let length = blocks.bytes();
        if self.heard {
            self.reserve_beside(length)?;
        }
        self.reserve(self.shard.room_for_bytes(name.len() + length))?;
        self.write(name, BodyRef::Collection(kind, blocks), expires_at);
        self.tell_written(name);
        Ok(())
    }

    fn change(
        &mut self,
        name: &[u8],
        kind: Kind,
        change: &mut dyn FnMut(&mut dyn BlocksMut),
    ) -> Result<(), CommandError> {
        if self.short.is_some() {
            return Err(CommandError::OutOfMemory);
        }
        match self.change_there(&self.place(name), kind, change)? {
            Changed::Nothing => {}
            Changed::Done => self.tell_written(name),
            Changed::Emptied => {
                // Nothing is there for others: the next event says so.
                if let Some(event) = event::of_write(self.command) {
                    self.note_event(event, name);
                }
                self.remove(name)?;
            }
            Changed::Gone => {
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
        self.shared.ends.note(self.place(name).stored(), at);
    }

    fn seed(&self) -> u64 {
        self.shared.store.hash_seed()
    }

    fn random(&mut self) -> u64 {
        let reads = self.shard.reads();
        (reads.hits ^ reads.misses.rotate_left(32)).wrapping_add(self.now.0 << 20)
    }

    fn overwrite(
        &mut self,
        name: &[u8],
        (at, part): (usize, &[u8]),
        expires_at: Option<WallMillis>,
    ) -> Result<(), CommandError> {
        let edit = Edit { at, part, expires_at };
        if self.live(name).is_some() {
            self.edit(name, &edit, false)?;
            self.tell_written(name);
            return Ok(());
        }
        let length = edit.length(0);
        if length < CHANGED_MIN || at < part.len() {
            self.set(name, &[&vec![0; at], part].concat(), expires_at);
            return Ok(());
        }
        // Zeros are made where they are to stand.
        if self.heard && !self.is_change(length, part.len()) {
            self.reserve_beside(length)?;
        }
        self.reserve(self.shard.room_for_bytes(name.len() + length))?;
        self.write(name, BodyRef::String(&[]), expires_at);
        self.edit(name, &edit, true)?;
        self.tell_written(name);
        Ok(())
    }

    fn expire(
        &mut self,
        name: &[u8],
        expires_at: Option<WallMillis>,
    ) -> Result<bool, CommandError> {
        let is_live = self.live(name).is_some();
        if is_live {
            self.edit(name, &Edit { at: 0, part: &[], expires_at }, false)?;
            self.tell(if expires_at.is_some() { Event::Expire } else { Event::Persist }, name);
        }
        Ok(is_live)
    }

    fn remove(&mut self, name: &[u8]) -> Result<bool, CommandError> {
        let found = self.look(name).filter(|_| self.short.is_none());
        let is_kept = found.is_some_and(|entry| entry.is_live(self.now));
        let was_live = found.is_some_and(|entry| is_there(entry, self.now));
        if self.leaves_tombstones() {
            if found.is_none() && !self.shared.store.has_room_for_tombstones() {
                self.shared.metrics.store.refused.increment(1);
                return Err(CommandError::TooManyTombstones);
            }
            self.write(name, BodyRef::Tombstone, None);
        } else if is_kept {
            self.note_ended(name);
            let place = self.place(name);
            self.shard.remove(self.slot, place.stored(), Version::MAX);
            self.wrote = true;
        }
        if was_live {
            self.tell(event::of_removal(self.command), name);
        }
        Ok(was_live)
    }
}

#[inline]
fn entry_view(entry: EntryRef<'_>) -> Option<EntryView<'_>> {
    let value = match entry.body() {
        BodyRef::String(value) => Value::String(value),
        BodyRef::Collection(kind, blocks) => Value::Collection(kind, blocks),
        BodyRef::Tombstone => return None,
    };
    Some(EntryView { value, expires_at: entry.expires_at() })
}
