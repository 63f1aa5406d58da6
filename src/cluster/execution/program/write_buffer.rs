//! The keyspace that a program sees before it commits.
//!
//! Reads go to the *base values*, the stored values that a [`Source`] supplies. Writes stay in the
//! write buffer, and are recorded as effects that the primaries apply later. The effects are the
//! changed bytes, not the commands, so the stored result equals the write buffer even for `SPOP` or
//! `XADD *`.
//!
//! A key that the source cannot supply reads as absent, and a missing block as empty. From then on
//! the write buffer is *incomplete*: it serves only to collect the other keys and blocks that the
//! program needs.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use chickadee_base::ring::slot_of;
use chickadee_base::types::{
    Blocks, BlocksMut, BlocksRef, Db, Key, Kind, Layer, LayerMut, Slot, Version, WallMillis,
    WriterTag, put_block,
};
use chickadee_command::keyspace::EntryPart;
use chickadee_command::poll_times::PollTimes;
use chickadee_command::{
    CommandError, CommandSpec, EntryStats, EntryView, Id, Keyspace, OwnedEntry, Property, Value,
    WatchedState, collections,
};
use chickadee_peer::wire::raw::Raw;
use chickadee_peer::wire::transaction::{Change, Effect, Writes, WrittenKey};
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::base::{BaseValue, FETCH_COST, SMALL_MAX};
use super::key_table::KeyTable;
use super::overdraft::Overdraft;
use super::passing::{CopyTag, PassingString};
use super::string_layer::StringLayer;
use super::trace::{Trace, is_traceable, substitute_args};
use crate::events::publisher::audience::ChannelQuery;
use crate::execution::primary::keyspace::change::SpliceRecorder;
use crate::execution::program::Programs;
use crate::limits::WRITE_BUFFER_STRINGS_MAX;

/// Bytes that a key takes in a write buffer, apart from its name and value.
const KEY_OVERHEAD: usize = 256;

/// The origin of the base values of a write buffer.
pub(crate) trait Source {
    /// Returns the base value of a key; `None` if the key is not available to the transaction yet,
    /// for example because the transaction has not locked it.
    fn load(&mut self, key: &Key, wants_value: bool) -> Option<Arc<BaseValue>>;

    /// Returns the number of keys that the program will probably load; 0 if that is unknown.
    fn expected_keys(&self) -> usize {
        0
    }
}

/// The fixed inputs of a write buffer.
#[derive(Clone, Copy)]
pub(super) struct WriteBufferOptions<'d> {
    pub(super) now: WallMillis,
    pub(super) max_value_size: usize,
    pub(super) hash_seed: u64,
    /// The seed of commands that choose at random. It stays the same when a program is run again
    /// after its missing keys or blocks were fetched.
    pub(super) random_seed: u64,
    /// Whether a command may read keys of any slot.
    pub(super) spans_slots: bool,
    /// Whether `OBJECT IDLETIME` is answered.
    pub(super) has_idle_times: bool,
    pub(super) programs: &'d Programs,
}

/// The keys that a program has touched, and its writes.
pub(super) struct WriteBuffer<'d> {
    source: &'d mut dyn Source,
    options: WriteBufferOptions<'d>,
    db: Db,
    command: Id,
    /// See [`BaseValue::begin_reading`].
    is_traceable: bool,
    pub(super) overdraft: Overdraft,
    writer: Option<WriterTag>,
    entries: Vec<Entry>,
    /// The positions of all entries but the last, which is the most likely to be used again.
    positions: KeyTable<usize>,
    /// The positions of the first entries, by key. Only `KEYS` needs and updates them.
    sorted: BTreeMap<Key, usize>,
    /// The positions of the written keys that did not exist.
    created: SmallVec<[usize; 4]>,
    writes: BTreeMap<Slot, SlotWrites>,
    /// The current command's reads of values that are only partly loaded.
    partial: SmallVec<[PartialRead; 2]>,
    /// The number of keys that the source could not supply, plus the number of times that a command
    /// needed a block that was not loaded.
    misses: usize,
    changes: usize,
    draws: u64,
    /// The last random number.
    random: u64,
    /// The next random number, if a trace prescribes it.
    pub(super) next_random: Option<u64>,
    passing: PassingString,
    bytes: usize,
}

/// A command's read of a value that is only partly loaded.
struct PartialRead {
    /// The entry that the command has read.
    position: usize,
    /// The entry whose base value that is. It differs after a rename.
    owner: usize,
    /// See [`BaseValue::begin_reading`].
    is_traceable: bool,
    /// The commands to trace instead of the current one.
    substitutes: Vec<(Id, Vec<Vec<u8>>)>,
}

/// One key of a write buffer.
struct Entry {
    key: Key,
    /// The base value; `None` if the source could not supply it.
    base: Option<Arc<BaseValue>>,
    /// The base value of the key from which `content` was renamed.
    origin: Option<Arc<BaseValue>>,
    /// The position of the entry whose base value `origin` is.
    origin_position: usize,
    content: Content,
    /// Whether the program depends on the base value.
    is_read: bool,
    /// Whether the program has compared the version for `WATCH`.
    is_watched: bool,
    /// Whether the key has had a write that is not silent.
    is_changed: bool,
    /// If the key was written: its slot, and its position among that slot's written keys.
    written: Option<(Slot, u32)>,
    trace: Trace,
}

enum Content {
    /// The base value, which no command has read yet.
    Unread,
    Absent,
    /// A value that the write buffer owns completely, and that does not refer to the base value.
    Own(OwnedEntry),
    /// A large string, until a command needs all of it.
    Chunked {
        layer: StringLayer,
        expires_at: Option<WallMillis>,
    },
    /// The base value, with the blocks that commands have changed.
    Base {
        kind: Option<Kind>,
        layer: Layer,
        expires_at: Option<WallMillis>,
    },
}

/// The buffered writes to one slot.
#[derive(Debug, Default)]
pub(crate) struct SlotWrites {
    keys: Vec<WrittenEntry>,
    effects: Vec<u8>,
    needs_memory: bool,
    /// Whether any effect does more than remove a missing key that is not watched.
    needs_intent: bool,
    /// The tag of the last effect.
    writer: Option<WriterTag>,
}

#[derive(Debug)]
struct WrittenEntry {
    key: Key,
    base: Version,
    needs_base: bool,
}

/// The keys and blocks that an incomplete write buffer lacks.
#[derive(Default)]
pub(crate) struct Missing {
    /// Keys that are not locked, and whether their values are wanted.
    pub(crate) keys: Vec<(Key, bool)>,
    /// Keys with missing blocks, and the commands that needed those blocks.
    pub(crate) blocks: Vec<(Key, Vec<Bytes>)>,
    /// Questions about the subscribers of other nodes.
    pub(crate) queries: BTreeSet<ChannelQuery>,
}

impl SlotWrites {
    /// Returns the writes as the primary applies them at the time `now`.
    pub(crate) fn view(&self, now: WallMillis) -> Writes<'_> {
        let keys = self.keys.iter().map(|WrittenEntry { key, base, needs_base }| WrittenKey {
            key: Raw(key.stored()),
            base: *base,
            needs_base: *needs_base,
        });
        let keys = keys.collect();
        let effects = Raw(&self.effects);
        Writes { now, needs_memory: self.needs_memory, keys, effects }
    }

    /// Returns `false` if the writes may be applied before the outcome is known.
    pub(crate) const fn needs_intent(&self) -> bool {
        self.needs_intent
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.keys.iter().map(|written| &written.key)
    }

    /// Returns the size of the encoded effects in bytes.
    pub(crate) const fn len(&self) -> usize {
        self.effects.len()
    }
}

impl Entry {
    /// Returns whether the key existed before the program.
    fn was_stored(&self, now: WallMillis) -> bool {
        let head = self.base.as_deref().and_then(BaseValue::head);
        head.is_some_and(|head| head.expires_at.is_none_or(|at| at >= now))
    }

    /// Returns the base value to which the content refers.
    fn stored(&self) -> Option<&BaseValue> {
        self.origin.as_deref().or(self.base.as_deref())
    }

    /// Returns the position of the entry that [`Self::stored`] belongs to, given this entry's.
    const fn owner(&self, position: usize) -> usize {
        if self.origin.is_some() { self.origin_position } else { position }
    }

    /// Returns the value, which [`WriteBuffer::keep_whole`] must have prepared if it is a string.
    fn view(&self) -> Option<EntryView<'_>> {
        match &self.content {
            Content::Unread | Content::Absent | Content::Chunked { .. } => None,
            Content::Own(held) => Some(held.view()),
            Content::Base { kind, layer, expires_at } => {
                let base = self.stored()?;
                let value = match kind {
                    None => Value::String(base.block(0)),
                    Some(kind) => Value::Collection(*kind, BlocksRef::Over(layer, base)),
                };
                Some(EntryView { value, expires_at: *expires_at })
            }
        }
    }

    fn has_only_expired_fields(&self, now: WallMillis) -> bool {
        let is_hash = matches!(
            self.content,
            Content::Own(OwnedEntry { kind: Some(Kind::Hash), .. })
                | Content::Base { kind: Some(Kind::Hash), .. }
        );
        is_hash
            && matches!(self.view(), Some(EntryView { value: Value::Collection(_, blocks), .. })
                if collections::has_ended(blocks, now))
    }

    /// Replaces [`Content::Unread`] by the base value, if that has not expired.
    fn read_base(&mut self, now: WallMillis) {
        self.is_read = true;
        self.origin = None;
        self.content = Content::Absent;
        let Some(base) = self.base.as_deref() else { return };
        if let Some(head) = base.head().filter(|head| head.expires_at.is_none_or(|at| at >= now)) {
            let kind = Kind::numbered(head.kind);
            let expires_at = head.expires_at;
            self.content = Content::Base { kind, layer: Layer::over(base), expires_at };
        }
    }
}

impl<'d> WriteBuffer<'d> {
    pub(super) fn new(source: &'d mut dyn Source, options: WriteBufferOptions<'d>) -> Self {
        let expected = source.expected_keys();
        let mut positions = KeyTable::new(options.hash_seed);
        positions.reserve(expected);
        Self {
            source,
            options,
            db: Db::default(),
            command: Id::Exec,
            is_traceable: true,
            overdraft: Overdraft::Denied,
            writer: None,
            entries: Vec::with_capacity(expected),
            positions,
            sorted: BTreeMap::new(),
            created: SmallVec::new(),
            writes: BTreeMap::new(),
            partial: SmallVec::new(),
            misses: 0,
            changes: 0,
            draws: 0,
            random: 0,
            next_random: None,
            passing: PassingString::default(),
            bytes: 0,
        }
    }

    /// Sets the tag for the key events of later writes.
    pub(super) const fn tag_events(&mut self, writer: Option<WriterTag>) {
        self.writer = writer;
    }

    /// Returns the memory that the write buffer takes, roughly.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the bytes of the strings from other nodes that [`Self::bytes`] omits.
    pub(super) const fn fetched_bytes(&self) -> usize {
        self.passing.fetched()
    }

    /// Returns the number of keys that the program has touched.
    pub(super) const fn key_count(&self) -> usize {
        self.entries.len()
    }

    /// Returns the keys that the source could not supply, after the first `count` touched keys.
    pub(super) fn missing_after(&self, count: usize) -> impl Iterator<Item = &Key> {
        self.entries.iter().skip(count).filter(|entry| entry.base.is_none()).map(|entry| &entry.key)
    }

    /// Returns the written keys that begin with `prefix`, and whether each exists now.
    pub(super) fn written_under<'k>(
        &'k mut self,
        prefix: &'k Key,
    ) -> impl Iterator<Item = (&'k [u8], bool)> {
        let entries = &self.entries;
        let unsorted = entries.iter().enumerate().skip(self.sorted.len());
        self.sorted.extend(unsorted.map(|(position, entry)| (entry.key.clone(), position)));
        let onward = self.sorted.range::<Key, _>(prefix..);
        onward
            .take_while(|(key, _)| key.stored().starts_with(prefix.stored()))
            .map(move |(_, position)| &entries[*position])
            .filter(|entry| entry.written.is_some())
            .map(|entry| (entry.key.name(), !matches!(entry.content, Content::Absent)))
    }

    /// Returns whether a key of the selected database exists now, if the program has written it.
    pub(super) fn exists_if_written(&self, name: &[u8]) -> Option<bool> {
        let is_last = |entry: &&Entry| entry.key.name() == name && entry.key.db() == self.db;
        let known = || Some(&self.entries[*self.positions.get(self.db, name)?]);
        let entry = self.entries.last().filter(is_last).or_else(known)?;
        entry.written.map(|_| !matches!(entry.content, Content::Absent))
    }

    /// Returns the keys that the program has added to the selected database, with their types.
    pub(super) fn created_keys(&self) -> Vec<(Vec<u8>, &'static str)> {
        let created = self.created.iter().map(|position| &self.entries[*position]);
        let with_type = |entry: &Entry| {
            let kind = match &entry.content {
                Content::Unread | Content::Absent => return None,
                Content::Chunked { .. } => None,
                Content::Own(OwnedEntry { kind, .. }) | Content::Base { kind, .. } => *kind,
            };
            Some((entry.key.name().to_vec(), kind.map_or("string", Kind::name)))
        };
        created.filter(|entry| entry.key.db() == self.db).filter_map(with_type).collect()
    }

    /// Returns the number by which the program has changed the size of the selected database, or of
    /// one of its slots.
    pub(super) fn added_keys(&self, only: Option<Slot>) -> i64 {
        let is_counted = |(slot, _)| only.is_none_or(|only| only == slot);
        let written = self
            .entries
            .iter()
            .filter(|it| it.written.is_some_and(is_counted) && it.key.db() == self.db);
        let exists = |entry: &Entry| !matches!(entry.content, Content::Absent);
        written.map(|it| i64::from(exists(it)) - i64::from(it.was_stored(self.options.now))).sum()
    }

    /// Returns the number of recorded effects.
    pub(super) const fn change_count(&self) -> usize {
        self.changes
    }

    /// Returns how often something was missing. The write buffer is complete while this is 0.
    pub(super) const fn misses(&self) -> usize {
        self.misses
    }

    /// Returns whether a key has changed since a watch began, in the store or through an earlier
    /// program of the group commit. A key that the source could not supply counts as unchanged.
    pub(super) fn has_changed(&mut self, name: &[u8], watched: WatchedState) -> bool {
        // Only this first access can count as a use for the commands that follow.
        let position = self.position(name, true);
        let now = self.options.now;
        let entry = &mut self.entries[position];
        entry.is_read = true;
        entry.is_watched = true;
        entry.is_changed
            || entry.base.as_deref().is_some_and(|base| !base.is_unchanged_since(watched, now))
    }

    /// Must be called before each command.
    pub(super) fn begin_command(&mut self, args: &[&[u8]]) {
        self.is_traceable = is_traceable(args);
    }

    /// Must be called after each command. For each value in which the command needed a block that
    /// was not loaded, counts a miss, and records the command so that the primary can work out
    /// which blocks to send.
    pub(super) fn end_command(&mut self, spec: &CommandSpec, args: &[&[u8]]) {
        if self.partial.is_empty() {
            return;
        }
        for PartialRead { position, owner, substitutes, .. } in std::mem::take(&mut self.partial) {
            if !self.entries[owner].base.as_deref().is_some_and(BaseValue::take_miss) {
                continue;
            }
            self.misses += 1;
            let used = self.entries[position].key.clone();
            let Entry { key, trace, .. } = &mut self.entries[owner];
            if substitutes.is_empty() {
                trace.add((spec, args), used.name(), key, self.random);
            }
            for (command, args) in substitutes {
                let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
                trace.add((command.spec(), &args), used.name(), key, self.random);
            }
            // Changes that were made without the missing block are invalid, so discard them.
            self.entries[position].content = Content::Unread;
        }
    }

    /// Returns the keys and blocks that an incomplete write buffer lacks.
    pub(super) fn into_missing(self) -> Missing {
        let mut missing = Missing::default();
        for Entry { key, base, is_read, trace, .. } in self.entries {
            if base.is_none() {
                missing.keys.push((key, is_read));
            } else if !trace.commands.is_empty() {
                missing.blocks.push((key, trace.commands));
            }
        }
        missing
    }

    /// Returns the reads and the writes of a complete write buffer. For a program that has read
    /// `TIME`, overwritten keys count as read, because it must follow their previous writer.
    pub(super) fn into_parts(
        self,
        has_read_time: bool,
    ) -> (Vec<(Key, WatchedState)>, BTreeMap<Slot, SlotWrites>) {
        debug_assert_eq!(self.misses, 0, "BUG: an incomplete write buffer is committed");
        let read = self.entries.into_iter().filter(|entry| entry.is_read || has_read_time);
        (read.filter_map(|entry| Some((entry.key, entry.base?.seen()))).collect(), self.writes)
    }

    /// Returns the position of a key's entry, which is created at the first access.
    fn position(&mut self, name: &[u8], wants_value: bool) -> usize {
        if let Some((Entry { key, .. }, earlier)) = self.entries.split_last() {
            if key.name() == name && key.db() == self.db {
                return earlier.len();
            }
            if let Some(position) = self.positions.get(self.db, name) {
                return *position;
            }
            self.positions.insert(key.clone(), earlier.len());
        }
        let key = Key::new(self.db, name);
        let base = self.source.load(&key, wants_value);
        self.misses += usize::from(base.is_none());
        self.bytes += KEY_OVERHEAD + name.len();
        self.entries.push(Entry {
            key,
            base,
            origin: None,
            origin_position: 0,
            content: Content::Unread,
            is_read: false,
            is_watched: false,
            is_changed: false,
            written: None,
            trace: Trace::default(),
        });
        self.entries.len() - 1
    }

    /// Returns the position of an entry whose content the current command reads.
    fn read(&mut self, name: &[u8]) -> usize {
        let position = self.position(name, true);
        let now = self.options.now;
        let entry = &mut self.entries[position];
        if matches!(entry.content, Content::Unread) {
            entry.read_base(now);
            if let (Content::Base { kind: None, expires_at, .. }, Some(base)) =
                (&entry.content, &entry.base)
            {
                if base.has_chunks() {
                    let layer = StringLayer::over(Arc::clone(base));
                    entry.content = Content::Chunked { layer, expires_at: *expires_at };
                } else {
                    self.bytes += base.bytes();
                }
            }
        }
        if let Some(base) = entry.stored().filter(|base| base.is_partial()) {
            let owner = entry.owner(position);
            let earlier =
                self.partial.iter().find(|it| (it.position, it.owner) == (position, owner));
            let is_traceable = earlier.map_or(self.is_traceable, |read| read.is_traceable);
            if earlier.is_none() {
                let substitutes = Vec::new();
                self.partial.push(PartialRead { position, owner, is_traceable, substitutes });
            }
            base.begin_reading(is_traceable);
        }
        if entry.has_only_expired_fields(now) {
            entry.content = Content::Absent;
        }
        position
    }

    /// Keeps all of a string that the current command has read.
    fn keep_whole(&mut self, position: usize) {
        let Entry { content, base, origin, .. } = &mut self.entries[position];
        let base = origin.as_ref().or(base.as_ref());
        if let (Content::Chunked { layer, expires_at }, Some(base)) =
            (&*content, base.map(Arc::as_ref))
        {
            let expires_at = *expires_at;
            self.bytes += layer.len() - layer.charged();
            *content = match layer.changed_value(expires_at) {
                Some(held) => Content::Own(held),
                None => Content::Base { kind: None, layer: Layer::over(base), expires_at },
            };
        }
    }

    /// Like [`Self::read`], for a command that uses `length` bytes of a string.
    fn read_part(&mut self, name: &[u8], length: usize) -> usize {
        let position = self.read(name);
        if length > FETCH_COST {
            self.keep_whole(position);
        }
        position
    }

    fn record(&mut self, position: usize, change: Change<'_>) {
        let entry = &mut self.entries[position];
        if entry.written.is_none() && !entry.was_stored(self.options.now) {
            self.created.push(position);
        }
        let slot = entry.written.map_or_else(|| slot_of(entry.key.name()), |(slot, _)| slot);
        let writes = self.writes.entry(slot).or_default();
        let (_, key) = *entry.written.get_or_insert_with(|| {
            writes.keys.push(WrittenEntry {
                key: entry.key.clone(),
                base: entry.base.as_ref().map_or(Version::ZERO, |base| base.seen().version),
                needs_base: !matches!(
                    change,
                    Change::Set { .. }
                        | Change::Put { .. }
                        | Change::Rename { .. }
                        | Change::Remove
                ),
            });
            (slot, u32::try_from(writes.keys.len() - 1).unwrap_or(u32::MAX))
        });
        let length = writes.effects.len();
        if std::mem::replace(&mut writes.writer, self.writer) != self.writer {
            let change = Change::Writer(self.writer.map(|tag| tag.0));
            Effect { key, command: self.command.wire(), change }.put(&mut writes.effects);
        }
        Effect { key, command: self.command.wire(), change }.put(&mut writes.effects);
        let is_void = matches!(change, Change::Remove)
            && entry.base.as_ref().is_some_and(|base| !base.seen().is_live);
        if !is_void {
            self.overdraft.note_change(&change);
        }
        let may_overdraw = self.overdraft == Overdraft::Granted;
        writes.needs_memory |= self.command.spec().needs_memory() && !may_overdraw;
        // After a failover, an early tombstone of a watched key would abort the next attempt.
        writes.needs_intent |= !is_void || entry.is_watched;
        let is_edit = matches!(change, Change::Splice { .. } | Change::Announce);
        entry.is_changed |= !(is_void || is_edit && self.command.has(Property::Silent));
        self.changes += 1;
        // The bytes are held twice: once as an effect, and once in the value.
        self.bytes += 2 * (writes.effects.len() - length);
    }

    /// Replaces the value of an entry.
    fn replace(&mut self, position: usize, held: OwnedEntry) {
        let expires_at = held.expires_at;
        let mut blocks = Vec::new();
        let change = match held.view().value {
            Value::String(value) => Change::Set { value: Raw(value), expires_at },
            Value::Collection(kind, own) => {
                own.iter().for_each(|block| put_block(&mut blocks, block));
                Change::Put { kind: kind.number(), blocks: Raw(&blocks), expires_at }
            }
        };
        self.record(position, change);
        self.entries[position].content = Content::Own(held);
    }
}

impl Keyspace for WriteBuffer<'_> {
    fn now(&self) -> WallMillis {
        self.options.now
    }

    fn database(&self, number: i64) -> Result<Db, CommandError> {
        self.options.programs.context.database(number)
    }

    fn max_value_size(&self) -> usize {
        self.options.max_value_size
    }

    fn spans_slots(&self) -> bool {
        self.options.spans_slots
    }

    fn begins(&mut self, command: Id) {
        self.command = command;
    }

    fn announce(&mut self, name: &[u8]) {
        let position = self.position(name, false);
        if self.entries[position].written.is_some() {
            self.record(position, Change::Announce);
        }
    }

    fn select(&mut self, db: Db) {
        self.db = db;
    }

    fn db(&self) -> Db {
        self.db
    }

    fn seen(&self, _name: &[u8]) -> WatchedState {
        // This is only a placeholder: just `WATCH` and `EXEC` call `seen`, and no program runs them
        // as commands.
        WatchedState::default()
    }

    fn get(&mut self, name: &[u8]) -> Option<EntryView<'_>> {
        self.peek(name)
    }

    fn peek(&mut self, name: &[u8]) -> Option<EntryView<'_>> {
        let position = self.read(name);
        if let Content::Chunked { layer, expires_at } = &mut self.entries[position].content
            && self.passing.load(layer, CopyTag { position, changes: self.changes }, self.bytes)
        {
            // This ends a brief run, as a kept string of that size would.
            self.bytes = self.bytes.max(WRITE_BUFFER_STRINGS_MAX);
            return Some(EntryView { expires_at: *expires_at, ..self.passing.value().view() });
        }
        self.keep_whole(position);
        self.entries[position].view()
    }

    fn get_part(&mut self, name: &[u8], range: Range<usize>) -> Option<EntryPart<'_>> {
        self.peek_part(name, range)
    }

    fn peek_part(&mut self, name: &[u8], range: Range<usize>) -> Option<EntryPart<'_>> {
        let position = self.read_part(name, range.len());
        let entry = &mut self.entries[position];
        let Content::Chunked { layer, expires_at } = &mut entry.content else {
            return entry.view().map(|entry| entry.part(range));
        };
        let charged = layer.charged();
        let bytes = layer.read(range).into();
        self.bytes += layer.charged() - charged;
        Some(EntryPart { kind: None, len: layer.len(), bytes, expires_at: *expires_at })
    }

    fn kept(&mut self, name: &[u8]) -> Option<EntryStats> {
        let position = self.read(name);
        let entry = &self.entries[position];
        let bytes = match &entry.content {
            Content::Unread | Content::Absent => return None,
            Content::Own(held) => held.len(),
            Content::Chunked { layer, .. } => layer.len(),
            Content::Base { .. } => entry.stored()?.bytes(),
        };
        Some(EntryStats { uses: 0, bytes: name.len() + bytes })
    }

    fn idle_seconds(&self, _name: &[u8]) -> Option<u64> {
        // Loading a key is a use.
        self.options.has_idle_times.then_some(0)
    }

    fn poll_times(&self) -> Option<Arc<PollTimes>> {
        Some(Arc::clone(&self.options.programs.observers.polls))
    }

    fn has_absent_copy(&self, name: &[u8]) -> bool {
        let programs = &self.options.programs;
        programs.context.view.load().has_absent_copy(slot_of(name))
    }

    fn set(&mut self, name: &[u8], value: &[u8], expires_at: Option<WallMillis>) {
        let position = self.position(name, false);
        self.replace(position, OwnedEntry::string(value, expires_at));
    }

    fn put(
        &mut self,
        name: &[u8],
        (kind, blocks): (Kind, BlocksRef<'_>),
        expires_at: Option<WallMillis>,
    ) -> Result<(), CommandError> {
        let position = self.position(name, false);
        self.replace(position, OwnedEntry::collection(kind, blocks, expires_at));
        Ok(())
    }

    fn change(
        &mut self,
        name: &[u8],
        kind: Kind,
        change: &mut dyn FnMut(&mut dyn BlocksMut),
    ) -> Result<(), CommandError> {
        let position = self.read(name);
        let Entry { content, base, origin, .. } = &mut self.entries[position];
        let mut splices = Vec::new();
        let mut has_expired = false;
        let mut change_recorded = |blocks: &mut dyn BlocksMut| {
            let mut recorder = SpliceRecorder::new(blocks, Some(&mut splices));
            change(&mut recorder);
            has_expired = recorder.causes().expiry;
            collections::is_empty(blocks.view())
        };
        let is_empty = match (&mut *content, origin.as_deref().or(base.as_deref())) {
            (Content::Own(held), _) if held.kind == Some(kind) => change_recorded(&mut held.blocks),
            (Content::Base { kind: own, layer, .. }, Some(kept)) if *own == Some(kind) => {
                change_recorded(&mut LayerMut { layer, kept })
            }
            (Content::Own(_) | Content::Base { .. } | Content::Chunked { .. }, _) => {
                return Err(CommandError::WrongType);
            }
            (Content::Unread | Content::Absent, _) => {
                let mut held = OwnedEntry::empty_collection(kind);
                held.change(kind, change)?;
                if !held.is_empty() {
                    self.replace(position, held);
                }
                return Ok(());
            }
        };
        if is_empty {
            *content = Content::Absent;
        }
        if has_expired {
            self.record(position, Change::FieldsExpired);
        }
        if !splices.is_empty() {
            self.record(position, Change::Splice { kind: kind.number(), splices: Raw(&splices) });
        }
        Ok(())
    }

    fn ends_in_part(&mut self, name: &[u8], at: WallMillis) {
        let position = self.position(name, false);
        if self.entries[position].written.is_some() {
            self.record(position, Change::FieldExpiry(at));
        }
    }

    fn seed(&self) -> u64 {
        self.options.hash_seed
    }

    fn random(&mut self) -> u64 {
        self.draws += 1;
        let drawn = xxh3_64_with_seed(&self.draws.to_le_bytes(), self.options.random_seed);
        self.random = self.next_random.take().unwrap_or(drawn);
        self.random
    }

    fn expect_reads(&mut self, name: &[u8], command: Id, args: &mut dyn Iterator<Item = &[u8]>) {
        let position = self.read(name);
        if let Some(read) = self.partial.iter_mut().rfind(|read| read.position == position) {
            match substitute_args(command, name, args) {
                Some(args) => read.substitutes.push((command, args)),
                None => read.is_traceable = false,
            }
        }
    }

    fn overwrite(
        &mut self,
        name: &[u8],
        (at, part): (usize, &[u8]),
        expires_at: Option<WallMillis>,
    ) -> Result<(), CommandError> {
        let position = self.read_part(name, part.len());
        let entry = &mut self.entries[position];
        let offset = u32::try_from(at).unwrap_or(u32::MAX);
        let change = Change::Overwrite { at: offset, part: Raw(part), expires_at };
        if let Content::Chunked { layer, expires_at: expiry } = &mut entry.content {
            let charged = layer.charged();
            layer.write(at, part);
            *expiry = expires_at;
            self.bytes += layer.charged() - charged;
            self.record(position, change);
            return Ok(());
        }
        let (mut held, exists) = match std::mem::replace(&mut entry.content, Content::Absent) {
            Content::Own(held) if held.kind.is_none() => (held, true),
            Content::Base { kind: None, .. } => {
                (OwnedEntry::string(entry.stored().map_or(&[], |base| base.block(0)), None), true)
            }
            Content::Unread | Content::Absent => (OwnedEntry::string(&[], None), false),
            collection => {
                entry.content = collection;
                return Err(CommandError::WrongType);
            }
        };
        self.bytes += (at + part.len()).saturating_sub(held.len());
        held.overwrite((at, part));
        held.expires_at = expires_at;
        if exists {
            entry.content = Content::Own(held);
            self.record(position, change);
        } else {
            self.replace(position, held);
        }
        Ok(())
    }

    fn expire(&mut self, name: &[u8], expiry: Option<WallMillis>) -> Result<bool, CommandError> {
        let position = self.read(name);
        match &mut self.entries[position].content {
            Content::Unread | Content::Absent => return Ok(false),
            Content::Own(OwnedEntry { expires_at, .. })
            | Content::Base { expires_at, .. }
            | Content::Chunked { expires_at, .. } => {
                *expires_at = expiry;
            }
        }
        self.record(position, Change::Expire(expiry));
        Ok(true)
    }

    fn rename(&mut self, old: &[u8], db: Db, new: &[u8]) -> bool {
        let source = self.read(old);
        if self.options.spans_slots {
            let entry = &self.entries[source];
            let is_large = !matches!(entry.content, Content::Own(_))
                && entry.stored().is_some_and(|base| base.bytes() > SMALL_MAX);
            if !is_large || slot_of(old) != slot_of(new) {
                return false;
            }
        }
        let own = std::mem::replace(&mut self.db, db);
        let target = self.position(new, false);
        self.db = own;
        let entry = &mut self.entries[source];
        let from = entry.key.clone();
        let is_stored = entry.written.is_none();
        let owner = entry.owner(source);
        let origin = entry.origin.take().or_else(|| entry.base.clone());
        let content = std::mem::replace(&mut entry.content, Content::Absent);
        self.entries[target].origin = origin;
        self.entries[target].origin_position = owner;
        self.entries[target].content = content;
        self.record(target, Change::Rename { from: Raw(from.stored()) });
        self.record(source, Change::Remove);
        if let Some(written) = self.writes.get_mut(&slot_of(old)).and_then(|it| it.keys.last_mut())
        {
            written.needs_base |= is_stored;
        }
        true
    }

    fn remove(&mut self, name: &[u8]) -> Result<bool, CommandError> {
        let position = self.position(name, false);
        let entry = &mut self.entries[position];
        if matches!(entry.content, Content::Unread) {
            // The value's metadata shows whether the key exists, so no block is read.
            entry.read_base(self.options.now);
            entry.is_read = entry.base.is_some();
        } else {
            self.read(name);
        }
        let content = std::mem::replace(&mut self.entries[position].content, Content::Absent);
        // The removal of an absent key is recorded too: a replica may still have the key after a
        // missed write, and a deposed primary may have an unacknowledged value.
        self.record(position, Change::Remove);
        Ok(!matches!(content, Content::Absent))
    }
}
