//! What a script reads and writes before anything of it lasts.
//!
//! Reads take what is stored and remember its version. Writes stay here, and so do the commands
//! that made them: they are the transaction that makes it last. Of a large value only those blocks
//! are copied that the script changes; the others are read where they are, under the lock of their
//! shard, while each of its commands runs.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::cluster::Shared;
use crate::cluster::commands::call::{error_reply, proto_of};
use crate::cluster::copies::eviction::args_len;
use crate::cluster::ends::is_there;
use crate::command::channel::check_name;
use crate::command::parse::keys;
use crate::command::{
    self, CommandError, EntryView, Held, Id, Kept, Keyspace, Row, Runs, Seen, Value as View, table,
    transaction,
};
use crate::resp::{Encoder, errors};
use crate::ring::slot_of;
use crate::script::{Commands, Stop};
use crate::store::{EntryRef, Shard, ShardGuard};
use crate::types::channel::ChannelKind;
use crate::types::{
    Blocks, BlocksMut, BlocksRef, BodyRef, Db, Kind, Layer, LayerMut, Slot, Version, WallMillis,
};
use crate::wire::message::Run;

use super::{Drafted, IS_WIDE, Outcome, Pace, why};

/// The work of a script that has a moment: about a millisecond.
const BRIEF: usize = 100_000;

/// Bytes that a key or a command takes here beside its own.
const HEAD: usize = 256;
/// Arguments of the transaction that makes it last. Nobody else sees the slot while that runs.
const STEPS_MAX: usize = 200_000;
/// Arguments of its step that looks at a key once more.
const WATCH: usize = 3;

/// When a script runs, and for how long.
#[derive(Clone, Copy, Debug)]
pub(super) struct Draws {
    pub(super) now: WallMillis,
    pub(super) pace: Pace,
    /// Bytes that values may take here.
    pub(super) memory: usize,
}

/// A slot as one script sees it.
pub(super) struct Draft<'d, 'a> {
    shared: &'d Shared,
    run: &'d Run<'a>,
    /// The slot of its keys; `None` if it has none yet.
    slot: Option<Slot>,
    db: Db,
    pub(super) draws: Draws,
    work: usize,
    entries: BTreeMap<(Db, Vec<u8>), Entry>,
    /// The commands that wrote something, as steps of a transaction.
    writes: Vec<Bytes>,
    /// The arguments of the transaction.
    steps: usize,
    messages: Vec<Message>,
    /// Whether the command that runs has written anything.
    wrote: bool,
    bytes: usize,
    /// Whether this node turned out not to be the slot's primary.
    is_elsewhere: bool,
    /// Whether a large value has changed that the script had looked at.
    is_stale: bool,
    /// Large values that it reads where they are.
    over: Vec<(Db, Vec<u8>, Version)>,
    /// The slot's shard, while a command runs.
    shard: Option<ShardGuard<'d>>,
    /// The slot of the first key, if the script ran for none.
    touched: Option<Slot>,
    /// Whether the script looks at the whole keyspace, or at keys of several slots.
    is_wide: bool,
}

/// A message that the script published: `PUBLISH` or `SPUBLISH`.
pub(super) struct Message {
    pub(super) row: &'static Row,
    pub(super) args: Vec<Bytes>,
}

/// A key as the script sees it.
#[derive(Default)]
struct Entry {
    /// What was stored, if the script has looked.
    seen: Option<Seen>,
    value: Option<Value>,
}

/// A value as the script sees it.
enum Value {
    Own(Held),
    /// A large value that is stored, with the blocks that the script has changed.
    Over {
        kind: Kind,
        layer: Layer,
        expires_at: Option<WallMillis>,
    },
}

impl Value {
    /// Bytes that it takes here.
    fn len(&self) -> usize {
        match self {
            Self::Own(held) => held.len(),
            Self::Over { layer, .. } => layer.bytes(),
        }
    }

    const fn expiry_mut(&mut self) -> &mut Option<WallMillis> {
        match self {
            Self::Own(held) => &mut held.expires_at,
            Self::Over { expires_at, .. } => expires_at,
        }
    }
}

/// The blocks of a large value where they are stored.
fn kept<'s>(shard: &'s Shard, slot: Slot, db: Db, name: &[u8]) -> Option<&'s dyn Blocks> {
    match shard.look(&shard.place(slot, db, name))?.body() {
        BodyRef::Collection(_, BlocksRef::Kept(blocks)) => Some(blocks),
        _ => None,
    }
}

impl<'d, 'a> Draft<'d, 'a> {
    pub(super) fn new(
        shared: &'d Shared,
        (run, slot): (&'d Run<'a>, Option<Slot>),
        draws: Draws,
    ) -> Self {
        Self {
            shared,
            run,
            slot,
            db: run.db,
            draws,
            work: 0,
            entries: BTreeMap::new(),
            writes: Vec::new(),
            steps: 0,
            messages: Vec::new(),
            wrote: false,
            bytes: 0,
            is_elsewhere: false,
            is_stale: false,
            over: Vec::new(),
            shard: None,
            touched: None,
            is_wide: false,
        }
    }

    /// Whether a watched key is what it was. The transaction that makes it last compares it again.
    pub(super) fn is_as_seen(&mut self, name: &[u8], seen: &[u8]) -> Result<bool, Stop> {
        self.begin(self.run.slot)?;
        let found = self.load(name).seen;
        self.shard = None;
        if self.is_elsewhere {
            return Err(Stop::Again);
        }
        self.has_memory().map(|()| found == Seen::from_bytes(seen))
    }

    /// What the script came to that `ended` so. Its `reply` is `None` if it was too long.
    pub(super) fn end(self, ended: Result<(), Stop>, reply: Option<Vec<u8>>) -> Drafted {
        let error = match (ended, reply) {
            (Ok(()), Some(reply)) => return Drafted::Done(self.into_outcome(reply)),
            (Ok(()), None) => errors::REPLY_TOO_LONG,
            (Err(Stop::Again), _) if self.is_elsewhere => return Drafted::Elsewhere,
            (Err(Stop::Again), _) if self.is_stale => return Drafted::Stale,
            (Err(Stop::Again), _) if self.is_wide => IS_WIDE,
            (Err(Stop::Again), _) => return self.touched.map_or(Drafted::Long, Drafted::Touched),
            (Err(Stop::Memory), _) if matches!(self.draws.pace, Pace::Brief) => {
                return Drafted::Long;
            }
            (Err(stop), _) => why(stop),
        };
        let (now, reply) = (self.draws.now, error_reply(proto_of(self.run), error).to_vec());
        Drafted::Done(Outcome { now, reply, steps: Vec::new(), messages: Vec::new() })
    }

    /// What was read must be there still, and then the commands run that wrote. There are no steps
    /// if there is nothing to do: a single read is whole by itself.
    fn into_outcome(self, reply: Vec<u8>) -> Outcome {
        let read =
            self.entries.iter().filter_map(|((db, key), entry)| Some((db, key, entry.seen?)));
        let read: Vec<_> = read.collect();
        let mut steps = Vec::new();
        if !self.writes.is_empty() || read.len() > 1 {
            steps = transaction::begin();
            for (db, key, seen) in read {
                transaction::put_watch(&mut steps, *db, Bytes::copy_from_slice(key), Some(seen));
            }
            steps.extend(self.writes);
        }
        Outcome { now: self.draws.now, reply, steps, messages: self.messages }
    }

    /// The key as the script sees it; what is stored, when it looks first.
    fn load(&mut self, name: &[u8]) -> &mut Entry {
        let key = (self.db, name.to_vec());
        let is_known = self.entries.contains_key(&key);
        let loaded = if is_known { Entry::default() } else { self.read(name) };
        self.entries.entry(key).or_insert(loaded)
    }

    fn read(&mut self, name: &[u8]) -> Entry {
        let (Some(slot), Some(shard)) = (self.slot, &mut self.shard) else {
            return Entry::default();
        };
        let row = table::by_wire(self.run.command);
        let elsewhere = row.map(|row| self.shared.elsewhere(shard.header(slot), row, self.run));
        if !matches!(elsewhere, Some(None)) {
            self.is_elsewhere = true;
            return Entry::default();
        }
        let (place, now) = (shard.place(slot, self.db, name), self.draws.now);
        let version = shard.look(&place).map_or(Version::ZERO, EntryRef::version);
        let found = shard.get(&place, now).filter(|entry| is_there(*entry, now));
        let value = found.and_then(|entry| {
            let expires_at = entry.expires_at();
            match entry.body() {
                BodyRef::String(value) => Some(Value::Own(Held::string(value, expires_at))),
                BodyRef::Collection(kind, BlocksRef::Kept(blocks)) => {
                    Some(Value::Over { kind, layer: Layer::over(blocks), expires_at })
                }
                BodyRef::Collection(kind, blocks) => {
                    Some(Value::Own(Held::collection(kind, blocks, expires_at)))
                }
                BodyRef::Tombstone => None,
            }
        });
        if matches!(value, Some(Value::Over { .. })) {
            self.over.push((self.db, name.to_vec(), version));
        }
        self.steps += WATCH;
        self.bytes += HEAD + name.len() + value.as_ref().map_or(0, Value::len);
        Entry { seen: Some(Seen { version, is_live: value.is_some() }), value }
    }

    /// Takes the lock of the slot's shard for a command. Nothing may have changed that the script
    /// reads where it is.
    fn begin(&mut self, slot: Slot) -> Result<(), Stop> {
        let shard = self.shared.store.lock(slot);
        self.is_stale = self.over.iter().any(|(db, name, version)| {
            let there = shard.look(&shard.place(slot, *db, name));
            there.is_none_or(|there| there.version() != *version)
        });
        if self.is_stale {
            return Err(Stop::Again);
        }
        self.shard = Some(shard);
        Ok(())
    }

    fn has_memory(&self) -> Result<(), Stop> {
        let is_over = self.bytes > self.draws.memory || self.steps > STEPS_MAX;
        if is_over { Err(Stop::Memory) } else { Ok(()) }
    }

    /// Runs one of the few commands that are about no key.
    fn run_without_keys(&mut self, row: &'static Row, args: &[&[u8]], reply: &mut Encoder<'_>) {
        match (row.id, args) {
            (Id::Publish | Id::SPublish, [_, channel, message]) => {
                if let Err(error) = check_name(channel) {
                    return error.encode(reply);
                }
                let is_plain = row.id == Id::Publish;
                let kind = if is_plain { ChannelKind::Plain } else { ChannelKind::Shard };
                // Those of this node, as in a Redis Cluster.
                reply.count(self.shared.channels.hearers(kind, channel));
                // Each is sent to all members at the end.
                self.steps += args.len();
                self.bytes += HEAD + channel.len() + message.len();
                let args = args.iter().map(|arg| Bytes::copy_from_slice(arg)).collect();
                self.messages.push(Message { row, args });
            }
            _ => answer_plainly(self.shared, (row, args), reply),
        }
        self.db = selected(row, args).unwrap_or(self.db);
    }
}

/// The database that a command selects.
pub(super) fn selected(row: &Row, args: &[&[u8]]) -> Option<Db> {
    let [_, number] = args else { return None };
    let number = str::from_utf8(number).ok()?.parse().ok();
    number.and_then(Db::new).filter(|_| row.id == Id::Select)
}

/// Answers one of the few commands that are about no key, or says that there is none such.
pub(super) fn answer_plainly(
    shared: &Shared,
    (row, args): (&Row, &[&[u8]]),
    reply: &mut Encoder<'_>,
) {
    match (row.id, args) {
        (Id::Ping, [_]) => reply.simple("PONG"),
        (Id::Ping | Id::Echo, [_, message]) => reply.bulk(message),
        (Id::Time, _) => {
            let millis = shared.clock.wall().0;
            reply.array(2);
            reply.bulk((millis / 1_000).to_string());
            reply.bulk((millis % 1_000 * 1_000).to_string());
        }
        (Id::Select, _) if selected(row, args).is_some() => reply.ok(),
        (Id::Select, _) => reply.error("ERR DB index is out of range"),
        _ => reply.error("ERR This Redis command is not allowed from script"),
    }
}

impl Commands for Draft<'_, '_> {
    fn look(&mut self, work: usize) -> Result<(), Stop> {
        self.work = self.work.saturating_add(work);
        match self.draws.pace {
            Pace::Brief if self.work > BRIEF => Err(Stop::Again),
            Pace::Brief => Ok(()),
            Pace::Long(limits) => self.shared.may_go_on(self.work, limits),
        }
    }

    fn run(
        &mut self,
        row: &'static Row,
        args: &[&[u8]],
        reply: &mut Encoder<'_>,
    ) -> Result<(), Stop> {
        if row.runs == Runs::Keyspace {
            self.is_wide = true;
            return Err(Stop::Again);
        }
        // A script may name one long text many times: here each is another one.
        if self.bytes.saturating_add(args_len(args)) > self.draws.memory {
            return Err(Stop::Memory);
        }
        if !matches!(row.runs, Runs::Slot | Runs::FanOut(_)) {
            self.run_without_keys(row, args, reply);
            return self.has_memory();
        }
        let mut slots = keys(row, args).map(slot_of);
        let Some(slot) = self.slot else {
            self.touched = slots.next();
            return Err(Stop::Again);
        };
        if !slots.all(|other| other == slot) {
            self.is_wide = true;
            return Err(Stop::Again);
        }
        self.wrote = false;
        self.begin(slot)?;
        command::execute(row, args, self, reply);
        self.shard = None;
        if self.is_elsewhere {
            return Err(Stop::Again);
        }
        if self.wrote {
            self.steps += args.len();
            self.bytes += args.iter().map(|arg| HEAD + arg.len()).sum::<usize>();
            let args = args.iter().map(|arg| Bytes::copy_from_slice(arg));
            transaction::put(&mut self.writes, row, self.db, args);
        }
        self.has_memory()
    }
}

impl Keyspace for Draft<'_, '_> {
    fn now(&self) -> WallMillis {
        self.draws.now
    }

    fn max_value_size(&self) -> usize {
        self.shared.options.max_value()
    }

    fn select(&mut self, db: Db) {
        self.db = db;
    }

    fn seen(&self, _name: &[u8]) -> Seen {
        // Only transactions ask, and no script begins one.
        Seen { version: Version::ZERO, is_live: false }
    }

    fn get(&mut self, name: &[u8]) -> Option<EntryView<'_>> {
        self.load(name);
        match self.entries.get(&(self.db, name.to_vec()))?.value.as_ref()? {
            Value::Own(held) => Some(held.view()),
            Value::Over { kind, layer, expires_at } => {
                let kept = kept(self.shard.as_deref()?, self.slot?, self.db, name)?;
                let value = View::Collection(*kind, BlocksRef::Over(layer, kept));
                Some(EntryView { value, expires_at: *expires_at })
            }
        }
    }

    fn peek(&mut self, name: &[u8]) -> Option<EntryView<'_>> {
        self.get(name)
    }

    fn kept(&mut self, name: &[u8]) -> Option<Kept> {
        let value = self.load(name).value.as_ref()?;
        Some(Kept { uses: 0, bytes: name.len() + value.len() })
    }

    fn set(&mut self, name: &[u8], value: &[u8], expires_at: Option<WallMillis>) {
        self.bytes += name.len() + value.len();
        self.wrote = true;
        let entry = self.entries.entry((self.db, name.to_vec())).or_default();
        entry.value = Some(Value::Own(Held::string(value, expires_at)));
    }

    fn put(
        &mut self,
        name: &[u8],
        (kind, blocks): (Kind, BlocksRef<'_>),
        expires_at: Option<WallMillis>,
    ) -> Result<(), CommandError> {
        self.bytes += name.len() + blocks.bytes();
        self.wrote = true;
        let entry = self.entries.entry((self.db, name.to_vec())).or_default();
        entry.value = Some(Value::Own(Held::collection(kind, blocks, expires_at)));
        Ok(())
    }

    fn change(
        &mut self,
        name: &[u8],
        kind: Kind,
        change: &mut dyn FnMut(&mut dyn BlocksMut),
    ) -> Result<(), CommandError> {
        self.load(name);
        let Self { entries, shard, slot, db, .. } = self;
        let Some(entry) = entries.get_mut(&(*db, name.to_vec())) else { return Ok(()) };
        let was_there = entry.value.is_some();
        let value = entry.value.get_or_insert_with(|| Value::Own(Held::none(kind)));
        let before = value.len();
        let is_empty = match value {
            Value::Own(held) => {
                held.change(kind, change)?;
                held.is_empty()
            }
            Value::Over { kind: other, .. } if *other != kind => {
                return Err(CommandError::WrongType);
            }
            Value::Over { layer, .. } => {
                let kept = slot.and_then(|slot| kept(shard.as_deref()?, slot, *db, name));
                let Some(kept) = kept else { return Err(CommandError::OutOfMemory) };
                let mut blocks = LayerMut { layer, kept };
                change(&mut blocks);
                crate::value::is_empty(blocks.view())
            }
        };
        self.bytes += value.len().saturating_sub(before);
        if is_empty {
            entry.value = None;
        }
        self.wrote |= was_there || !is_empty;
        Ok(())
    }

    fn db(&self) -> Db {
        self.db
    }

    fn seed(&self) -> u64 {
        self.shared.store.hash_seed()
    }

    fn random(&mut self) -> u64 {
        self.steps as u64 ^ (self.work as u64) << 32 ^ self.draws.now.0 << 20
    }

    fn overwrite(
        &mut self,
        name: &[u8],
        (at, part): (usize, &[u8]),
        expires_at: Option<WallMillis>,
    ) -> Result<(), CommandError> {
        let end = at + part.len();
        if end > self.draws.memory {
            // The next look stops the script, or lets it begin anew where there is more room.
            self.bytes = usize::MAX / 2;
            return Err(CommandError::OutOfMemory);
        }
        self.wrote = true;
        self.bytes += end;
        let value = &mut self.load(name).value;
        let value = value.get_or_insert_with(|| Value::Own(Held::string(&[], None)));
        *value.expiry_mut() = expires_at;
        match value {
            Value::Own(held) => held.overwrite((at, part)),
            Value::Over { .. } => return Err(CommandError::WrongType),
        }
        Ok(())
    }

    fn expire(
        &mut self,
        name: &[u8],
        expires_at: Option<WallMillis>,
    ) -> Result<bool, CommandError> {
        let found = self.load(name).value.as_mut().map(|value| *value.expiry_mut() = expires_at);
        self.wrote |= found.is_some();
        Ok(found.is_some())
    }

    fn remove(&mut self, name: &[u8]) -> Result<bool, CommandError> {
        // Also if nothing is there: that is remembered.
        self.wrote = true;
        Ok(self.load(name).value.take().is_some())
    }
}
