//! The interface through which commands read and write data.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use chickadee_base::types::{BlocksMut, BlocksRef, Db, Kind, Version, WallMillis};

use crate::collections::{
    HashMut, HashRef, ListMut, ListRef, SetMut, SetRef, SortedMut, SortedRef, StreamMut, StreamRef,
};
use crate::error::CommandError;
use crate::poll_times::PollTimes;
use crate::table::Id;
use crate::table::spec::CommandSpec;
use crate::transaction::WatchedState;

/// The data that a command runs against: usually one slot of one database, under its shard lock.
///
/// An entry is *live* if it is neither deleted nor expired at [`Keyspace::now`]. Implementations
/// assign versions, queue replication and charge the memory budget, so commands do not have to.
pub trait Keyspace {
    /// Returns the time at which the command runs. It is constant during the command.
    fn now(&self) -> WallMillis;

    /// Returns the maximum size of a value, in bytes.
    fn max_value_size(&self) -> usize;

    /// Returns the database with this number, if clients may use it.
    fn database(&self, number: i64) -> Result<Db, CommandError> {
        u8::try_from(number).ok().and_then(Db::new).ok_or(CommandError::NO_SUCH_DATABASE)
    }

    /// Returns whether a command may read keys that it does not name, of any slot.
    fn spans_slots(&self) -> bool {
        false
    }

    /// Returns the milliseconds since a transaction over several slots last changed the slot, or
    /// `None` if none did so recently.
    fn intent_age(&self) -> Option<u64> {
        None
    }

    /// Tells the keyspace which command is about to run. Keyspace notifications and eviction
    /// need this.
    fn begins(&mut self, _command: Id) {}

    /// Tells the keyspace that the command's write or reply depends on the old value. It then
    /// stores no plain string.
    fn note_dependent(&mut self) {}

    /// Counts the hits and misses of a command that is about to run, if the client wants them.
    fn count_lookups(&mut self, _spec: &CommandSpec, _args: &[&[u8]]) {}

    /// Sends the keyspace notification of the command last passed to `begins`, for a key that the
    /// running command has already written. Does not write the key again.
    fn announce(&mut self, _name: &[u8]) {}

    /// Selects the database for subsequent calls.
    fn select(&mut self, db: Db);

    /// Returns the selected database.
    fn db(&self) -> Db;

    /// Returns the state of a key for `WATCH`, without counting an access.
    fn seen(&self, name: &[u8]) -> WatchedState;

    /// Starts the watch of a key, and returns the state that `EXEC` will present.
    fn begin_watch(&mut self, name: &[u8]) -> WatchedState {
        self.seen(name)
    }

    /// Returns whether a key is known to have been missing for the whole time between the versions
    /// `before` and `after`.
    fn stayed_missing(&self, _name: &[u8], _before: Version, _after: Version) -> bool {
        false
    }

    /// Returns whether a key is known to have had no write that `WATCH` counts since a watch began.
    fn is_unchanged_since(&self, name: &[u8], watched: WatchedState) -> bool {
        let state = self.seen(name);
        state == watched
            || !state.is_live
                && !watched.is_live
                && self.stayed_missing(name, watched.version, state.version)
    }

    /// Returns whether the commands so far have written more bytes than one operation may write. At
    /// a primary, that limit is the size of the transient memory.
    fn is_full(&self) -> bool {
        false
    }

    /// Returns the live entry. Counts as an access, and as a hit or a miss.
    fn get(&mut self, name: &[u8]) -> Option<EntryView<'_>>;

    /// Returns the live entry. Counts as an access only in a write, and never as a hit or a miss.
    fn peek(&mut self, name: &[u8]) -> Option<EntryView<'_>>;

    /// Like [`Self::get`], for a command that needs only a range of a string, or none of the value.
    /// A transaction then does not have to load the rest.
    fn get_part(&mut self, name: &[u8], range: Range<usize>) -> Option<EntryPart<'_>> {
        self.get(name).map(|entry| entry.part(range))
    }

    /// Like [`Self::get_part`], but counts as [`Self::peek`] does.
    fn peek_part(&mut self, name: &[u8], range: Range<usize>) -> Option<EntryPart<'_>> {
        self.peek(name).map(|entry| entry.part(range))
    }

    /// Returns the statistics of the live entry, without counting an access.
    fn kept(&mut self, name: &[u8]) -> Option<EntryStats>;

    /// Returns the seconds since the last use of a live entry; `None` if the memory policy is one
    /// under which Redis does not track that.
    fn idle_seconds(&self, _name: &[u8]) -> Option<u64> {
        None
    }

    /// Returns the times of the empty reads of consumers, if they are recorded.
    fn poll_times(&self) -> Option<Arc<PollTimes>> {
        None
    }

    /// Returns whether a copy of a key is away or on another side of a split. A write may then
    /// replace that copy's changes, or cause a transfer.
    fn has_absent_copy(&self, _name: &[u8]) -> bool {
        false
    }

    /// Stores a string, replacing any existing value. `expires_at` must not be before `now`.
    fn set(&mut self, name: &[u8], value: &[u8], expires_at: Option<WallMillis>);

    /// Stores a non-empty collection, replacing any existing value.
    ///
    /// # Errors
    /// There is not enough memory. Nothing is changed.
    fn put(
        &mut self,
        name: &[u8],
        value: (Kind, BlocksRef<'_>),
        expires_at: Option<WallMillis>,
    ) -> Result<(), CommandError>;

    /// Modifies the live collection of type `kind`, or a new one if there is none. Removes the key
    /// if the collection ends up empty.
    ///
    /// # Errors
    /// The value has another type, or there is not enough memory. Nothing is changed.
    fn change(
        &mut self,
        name: &[u8],
        kind: Kind,
        change: &mut dyn FnMut(&mut dyn BlocksMut),
    ) -> Result<(), CommandError>;

    /// Records that a field of this hash expires at the given time.
    fn ends_in_part(&mut self, _name: &[u8], _at: WallMillis) {}

    /// Announces that the current command will read the same items of this key as `command` does,
    /// with `args` after the key. A transaction can then fetch them in one round trip.
    fn expect_reads(&mut self, _name: &[u8], _command: Id, _args: &mut dyn Iterator<Item = &[u8]>) {
    }

    /// Returns the cluster-wide seed for hashing the items of large collections.
    fn seed(&self) -> u64;

    /// Returns an unpredictable number, for commands that select items at random.
    fn random(&mut self) -> u64;

    /// Writes bytes into the live string at an offset, and sets its expiry. A gap between the end
    /// of the string and the offset is filled with zeros. Creates the string if there is none.
    ///
    /// # Errors
    /// There is not enough memory. Nothing is changed.
    fn overwrite(
        &mut self,
        name: &[u8],
        part: (usize, &[u8]),
        expires_at: Option<WallMillis>,
    ) -> Result<(), CommandError>;

    /// Sets the expiry of a live entry and keeps its value. Returns `false` if there is no entry.
    ///
    /// # Errors
    /// There is not enough memory for the expiry. Nothing is changed.
    fn expire(&mut self, name: &[u8], expires_at: Option<WallMillis>)
    -> Result<bool, CommandError>;

    /// Moves a live entry, with its expiry, to a different key in the database `db`, and replaces
    /// any value there. Returns `false`, and changes nothing, if that needs a copy of the value.
    fn rename(&mut self, _old: &[u8], _db: Db, _new: &[u8]) -> bool {
        false
    }

    /// Removes a live entry. Returns `false` if there is none.
    ///
    /// # Errors
    /// An implementation may refuse the write, but never for lack of memory in the store.
    fn remove(&mut self, name: &[u8]) -> Result<bool, CommandError>;
}

/// The access count and memory usage of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryStats {
    /// A measure of the recent accesses, which grows more slowly than their number.
    pub uses: u8,
    /// The size in bytes, including the key and the entry's share of the store's hash tables.
    pub bytes: usize,
}

/// A live entry of any type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryView<'a> {
    /// The value.
    pub value: Value<'a>,
    /// The expiry time, or `None` if the entry does not expire.
    pub expires_at: Option<WallMillis>,
}

/// A borrowed value of any type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value<'a> {
    /// A string.
    String(&'a [u8]),
    /// Any other type.
    Collection(Kind, BlocksRef<'a>),
}

/// A live string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StringView<'a> {
    /// The value.
    pub value: &'a [u8],
    /// The expiry time, or `None` if the string does not expire.
    pub expires_at: Option<WallMillis>,
}

/// The range for a command that needs no byte of a value.
pub(crate) const NO_BYTES: Range<usize> = 0..0;

/// The description of a live entry, and a range of its value if that is a string.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EntryPart<'a> {
    /// The type of a collection; `None` for a string.
    pub kind: Option<Kind>,
    /// The length of the whole string.
    pub len: usize,
    /// The bytes of the range, as far as the string reaches.
    pub bytes: Cow<'a, [u8]>,
    /// The expiry time, or `None` if the entry does not expire.
    pub expires_at: Option<WallMillis>,
}

impl EntryPart<'_> {
    fn require_string(self) -> Result<Self, CommandError> {
        if self.kind.is_none() { Ok(self) } else { Err(CommandError::WrongType) }
    }
}

impl Value<'_> {
    /// Returns the name of the type, as reported by `TYPE`.
    pub const fn kind(self) -> &'static str {
        match self {
            Self::String(_) => "string",
            Self::Collection(kind, _) => kind.name(),
        }
    }
}

impl<'a> EntryView<'a> {
    /// Returns a range of the value.
    #[inline]
    pub fn part(self, range: Range<usize>) -> EntryPart<'a> {
        let (kind, value) = match self.value {
            Value::String(value) => (None, value),
            Value::Collection(kind, _) => (Some(kind), &[][..]),
        };
        let bytes = value.get(range.start..range.end.min(value.len())).unwrap_or_default();
        EntryPart { kind, len: value.len(), bytes: bytes.into(), expires_at: self.expires_at }
    }

    /// Returns the entry as a string.
    ///
    /// # Errors
    /// The value has another type.
    pub const fn string(self) -> Result<StringView<'a>, CommandError> {
        match self.value {
            Value::String(value) => Ok(StringView { value, expires_at: self.expires_at }),
            Value::Collection(..) => Err(CommandError::WrongType),
        }
    }
}

/// Typed accessors, for commands that work on one type of value.
impl dyn Keyspace + '_ {
    /// Returns the live string. Counts as an access, and as a hit or a miss.
    ///
    /// # Errors
    /// The value has another type.
    pub(crate) fn string(&mut self, name: &[u8]) -> Result<Option<StringView<'_>>, CommandError> {
        self.get(name).map(EntryView::string).transpose()
    }

    /// Returns the live string, and counts as [`Keyspace::peek`] does.
    ///
    /// # Errors
    /// The value has another type.
    pub(crate) fn peek_string(
        &mut self,
        name: &[u8],
    ) -> Result<Option<StringView<'_>>, CommandError> {
        self.peek(name).map(EntryView::string).transpose()
    }

    /// Like `string`, for a range. A missing key reads as an empty string.
    pub(super) fn string_part(
        &mut self,
        name: &[u8],
        range: Range<usize>,
    ) -> Result<EntryPart<'_>, CommandError> {
        self.get_part(name, range).unwrap_or_default().require_string()
    }

    /// Like `string_part`, but counts as [`Keyspace::peek`] does.
    pub(super) fn peek_string_part(
        &mut self,
        name: &[u8],
        range: Range<usize>,
    ) -> Result<EntryPart<'_>, CommandError> {
        self.peek_part(name, range).unwrap_or_default().require_string()
    }

    /// Returns the blocks of the live collection of type `kind`, or empty blocks if the key is
    /// missing. Counts as an access, and as a hit or a miss.
    fn blocks(&mut self, name: &[u8], kind: Kind) -> Result<BlocksRef<'_>, CommandError> {
        match self.get(name).map(|entry| entry.value) {
            None => Ok(BlocksRef::One(&[])),
            Some(Value::Collection(of, blocks)) if of == kind => Ok(blocks),
            Some(_) => Err(CommandError::WrongType),
        }
    }

    /// Returns the live hash, or an empty one if the key is missing.
    ///
    /// # Errors
    /// The value has another type.
    pub fn hash(&mut self, name: &[u8]) -> Result<HashRef<'_>, CommandError> {
        let seed = self.seed();
        let now = self.now();
        self.blocks(name, Kind::Hash).map(|blocks| HashRef::new(blocks, seed, now))
    }

    /// Returns the live set, or an empty one if the key is missing.
    ///
    /// # Errors
    /// The value has another type.
    pub fn members(&mut self, name: &[u8]) -> Result<SetRef<'_>, CommandError> {
        let seed = self.seed();
        self.blocks(name, Kind::Set).map(|blocks| SetRef::new(blocks, seed))
    }

    /// Returns the live sorted set, or an empty one if the key is missing.
    ///
    /// # Errors
    /// The value has another type.
    pub(crate) fn sorted(&mut self, name: &[u8]) -> Result<SortedRef<'_>, CommandError> {
        let seed = self.seed();
        self.blocks(name, Kind::Sorted).map(|blocks| SortedRef::new(blocks, seed))
    }

    /// Returns the live list, or an empty one if the key is missing.
    ///
    /// # Errors
    /// The value has another type.
    pub fn list(&mut self, name: &[u8]) -> Result<ListRef<'_>, CommandError> {
        self.blocks(name, Kind::List).map(ListRef::new)
    }

    /// Returns the live stream, or an empty one if the key is missing.
    ///
    /// # Errors
    /// The value has another type.
    pub fn stream(&mut self, name: &[u8]) -> Result<StreamRef<'_>, CommandError> {
        self.blocks(name, Kind::Stream).map(StreamRef::new)
    }

    /// Modifies a stream, creating it if necessary.
    ///
    /// # Errors
    /// As for [`Keyspace::change`].
    pub(crate) fn change_stream<R>(
        &mut self,
        name: &[u8],
        change: impl FnOnce(&mut StreamMut<'_>) -> R,
    ) -> Result<R, CommandError> {
        self.changed(name, Kind::Stream, |blocks| change(&mut StreamMut::new(blocks)))
    }

    /// Modifies a hash, creating it if necessary.
    ///
    /// # Errors
    /// As for [`Keyspace::change`].
    pub(crate) fn change_hash<R>(
        &mut self,
        name: &[u8],
        change: impl FnOnce(&mut HashMut<'_>) -> R,
    ) -> Result<R, CommandError> {
        let seed = self.seed();
        let now = self.now();
        self.changed(name, Kind::Hash, |blocks| {
            change(&mut HashMut::new(blocks, seed, now).indexing())
        })
    }

    /// Modifies a set, creating it if necessary.
    ///
    /// # Errors
    /// As for [`Keyspace::change`].
    pub(crate) fn change_set<R>(
        &mut self,
        name: &[u8],
        change: impl FnOnce(&mut SetMut<'_>) -> R,
    ) -> Result<R, CommandError> {
        let seed = self.seed();
        self.changed(name, Kind::Set, |blocks| change(&mut SetMut::new(blocks, seed)))
    }

    /// Modifies a sorted set, creating it if necessary.
    ///
    /// # Errors
    /// As for [`Keyspace::change`].
    pub(crate) fn change_sorted<R>(
        &mut self,
        name: &[u8],
        change: impl FnOnce(&mut SortedMut<'_>) -> R,
    ) -> Result<R, CommandError> {
        let seed = self.seed();
        self.changed(name, Kind::Sorted, |blocks| change(&mut SortedMut::new(blocks, seed)))
    }

    /// Modifies a list, creating it if necessary.
    ///
    /// # Errors
    /// As for [`Keyspace::change`].
    pub(crate) fn change_list<R>(
        &mut self,
        name: &[u8],
        change: impl FnOnce(&mut ListMut<'_>) -> R,
    ) -> Result<R, CommandError> {
        self.changed(name, Kind::List, |blocks| change(&mut ListMut::new(blocks)))
    }

    fn changed<R>(
        &mut self,
        name: &[u8],
        kind: Kind,
        change: impl FnOnce(&mut dyn BlocksMut) -> R,
    ) -> Result<R, CommandError> {
        let mut change = Some(change);
        let mut result = None;
        self.change(name, kind, &mut |blocks| {
            result = change.take().map(|change| change(blocks));
        })?;
        result.ok_or(CommandError::OutOfMemory)
    }
}
