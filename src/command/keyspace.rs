//! What commands run against: one slot of one database.

use crate::collections::{
    HashMut, HashRef, ListMut, ListRef, SetMut, SetRef, SortedMut, SortedRef, StreamMut, StreamRef,
};
use crate::command::error::CommandError;
use crate::command::table::Id;
use crate::command::transaction::Seen;
use crate::types::{BlocksMut, BlocksRef, Db, Kind, WallMillis};

/// One slot of one database under its shard lock.
///
/// Live means: neither expired at [`Keyspace::now`], nor deleted. Implementations stamp versions,
/// queue replication and charge the memory budget; a command knows nothing of them.
pub trait Keyspace {
    /// The time at which the command runs; the same for all its calls.
    fn now(&self) -> WallMillis;

    /// The longest value that may be stored, in bytes.
    fn max_value_size(&self) -> usize;

    /// Returns whether a command may read keys that it does not name, of any slot.
    fn spans_slots(&self) -> bool {
        false
    }

    /// Returns the milliseconds since a transaction over several slots last changed the slot;
    /// `None` if none did lately.
    fn ledger_age(&self) -> Option<u64> {
        None
    }

    /// This command runs now. Only who tells clients what happens to keys needs to know.
    fn begins(&mut self, _command: Id) {}

    /// The commands that follow are about this database.
    fn select(&mut self, db: Db);

    /// The database that commands are about.
    fn db(&self) -> Db;

    /// What is there under a key, without counting.
    fn seen(&self, name: &[u8]) -> Seen;

    /// Whether the commands so far have written as much as one operation may.
    fn is_full(&self) -> bool {
        false
    }

    /// The live entry. Counts as a use, and as a hit or a miss.
    fn get(&mut self, name: &[u8]) -> Option<EntryView<'_>>;

    /// The live entry, without counting.
    fn peek(&mut self, name: &[u8]) -> Option<EntryView<'_>>;

    /// How the live entry is kept, without counting.
    fn kept(&mut self, name: &[u8]) -> Option<Kept>;

    /// Stores a string in the place of whatever is there. `expires_at` lies after `now`.
    fn set(&mut self, name: &[u8], value: &[u8], expires_at: Option<WallMillis>);

    /// Stores a value of another type, which is not empty, in the place of whatever is there.
    ///
    /// # Errors
    /// There is no room for it. Nothing is changed then.
    fn put(
        &mut self,
        name: &[u8],
        value: (Kind, BlocksRef<'_>),
        expires_at: Option<WallMillis>,
    ) -> Result<(), CommandError>;

    /// Changes the live value of this type, or a new one. If it is empty then, the key is removed.
    ///
    /// # Errors
    /// The value has another type, or there is no room. Nothing is changed then.
    fn change(
        &mut self,
        name: &[u8],
        kind: Kind,
        change: &mut dyn FnMut(&mut dyn BlocksMut),
    ) -> Result<(), CommandError>;

    /// A part of this value ends at this time.
    fn ends_in_part(&mut self, _name: &[u8], _at: WallMillis) {}

    /// The seed of the hashes by which items of large values are found: that of the cluster.
    fn seed(&self) -> u64;

    /// A number that nobody expects, for commands that choose.
    fn random(&mut self) -> u64;

    /// Writes some bytes over the live value from a place on, and gives it this expiry. Zeros lie
    /// between its end and them. Where there is no live value, the bytes begin one.
    ///
    /// # Errors
    /// There is no room for it. Nothing is changed then.
    fn overwrite(
        &mut self,
        name: &[u8],
        part: (usize, &[u8]),
        expires_at: Option<WallMillis>,
    ) -> Result<(), CommandError>;

    /// Gives a live entry another expiry and keeps its value; `false` if there is none.
    ///
    /// # Errors
    /// There is no room for the expiry. Nothing is changed then.
    fn expire(&mut self, name: &[u8], expires_at: Option<WallMillis>)
    -> Result<bool, CommandError>;

    /// Removes a live entry; `false` if there is none.
    ///
    /// # Errors
    /// There is none, and no room to remember that.
    fn remove(&mut self, name: &[u8]) -> Result<bool, CommandError>;
}

/// How an entry is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kept {
    /// Uses that the eviction has counted lately, 0 to 3.
    pub uses: u8,
    /// Bytes that it takes, with its key and its part of the tables.
    pub bytes: usize,
}

/// A live entry, whatever its type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryView<'a> {
    /// The value.
    pub value: Value<'a>,
    /// When it expires; `None` = never.
    pub expires_at: Option<WallMillis>,
}

/// A value by its type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value<'a> {
    /// Bytes.
    String(&'a [u8]),
    /// Any other type.
    Collection(Kind, BlocksRef<'a>),
}

/// A live string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StringView<'a> {
    /// The value.
    pub value: &'a [u8],
    /// When it expires; `None` = never.
    pub expires_at: Option<WallMillis>,
}

impl Value<'_> {
    /// The name of the type, as `TYPE` gives it.
    pub const fn kind(self) -> &'static str {
        match self {
            Self::String(_) => "string",
            Self::Collection(kind, _) => kind.name(),
        }
    }
}

impl<'a> EntryView<'a> {
    /// The entry as commands on strings see it.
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

/// What commands on one type of value call.
impl dyn Keyspace + '_ {
    /// The live string. Counts as a use, and as a hit or a miss.
    ///
    /// # Errors
    /// The value has another type.
    pub fn string(&mut self, name: &[u8]) -> Result<Option<StringView<'_>>, CommandError> {
        self.get(name).map(EntryView::string).transpose()
    }

    /// The live string, without counting.
    ///
    /// # Errors
    /// The value has another type.
    pub fn peek_string(&mut self, name: &[u8]) -> Result<Option<StringView<'_>>, CommandError> {
        self.peek(name).map(EntryView::string).transpose()
    }

    /// The blocks of a live value of this type; an empty one where there is none. Counts as a use,
    /// and as a hit or a miss.
    fn blocks(&mut self, name: &[u8], kind: Kind) -> Result<BlocksRef<'_>, CommandError> {
        match self.get(name).map(|entry| entry.value) {
            None => Ok(BlocksRef::One(&[])),
            Some(Value::Collection(of, blocks)) if of == kind => Ok(blocks),
            Some(_) => Err(CommandError::WrongType),
        }
    }

    /// The live hash; an empty one where there is none.
    ///
    /// # Errors
    /// The value has another type.
    pub fn hash(&mut self, name: &[u8]) -> Result<HashRef<'_>, CommandError> {
        let (seed, now) = (self.seed(), self.now());
        self.blocks(name, Kind::Hash).map(|blocks| HashRef::new(blocks, seed, now))
    }

    /// The live set; an empty one where there is none.
    ///
    /// # Errors
    /// The value has another type.
    pub fn members(&mut self, name: &[u8]) -> Result<SetRef<'_>, CommandError> {
        let seed = self.seed();
        self.blocks(name, Kind::Set).map(|blocks| SetRef::new(blocks, seed))
    }

    /// The live sorted set; an empty one where there is none.
    ///
    /// # Errors
    /// The value has another type.
    pub fn sorted(&mut self, name: &[u8]) -> Result<SortedRef<'_>, CommandError> {
        let seed = self.seed();
        self.blocks(name, Kind::Sorted).map(|blocks| SortedRef::new(blocks, seed))
    }

    /// The live list; an empty one where there is none.
    ///
    /// # Errors
    /// The value has another type.
    pub fn list(&mut self, name: &[u8]) -> Result<ListRef<'_>, CommandError> {
        self.blocks(name, Kind::List).map(ListRef::new)
    }

    /// The live stream; an empty one where there is none.
    ///
    /// # Errors
    /// The value has another type.
    pub fn stream(&mut self, name: &[u8]) -> Result<StreamRef<'_>, CommandError> {
        self.blocks(name, Kind::Stream).map(StreamRef::new)
    }

    /// Changes a stream, or begins one.
    ///
    /// # Errors
    /// As for [`Keyspace::change`].
    pub fn change_stream<R>(
        &mut self,
        name: &[u8],
        change: impl FnOnce(&mut StreamMut<'_>) -> R,
    ) -> Result<R, CommandError> {
        self.changed(name, Kind::Stream, |blocks| change(&mut StreamMut::new(blocks)))
    }

    /// Changes a hash, or begins one.
    ///
    /// # Errors
    /// As for [`Keyspace::change`].
    pub fn change_hash<R>(
        &mut self,
        name: &[u8],
        change: impl FnOnce(&mut HashMut<'_>) -> R,
    ) -> Result<R, CommandError> {
        let (seed, now) = (self.seed(), self.now());
        self.changed(name, Kind::Hash, |blocks| change(&mut HashMut::new(blocks, seed, now)))
    }

    /// Changes a set, or begins one.
    ///
    /// # Errors
    /// As for [`Keyspace::change`].
    pub fn change_set<R>(
        &mut self,
        name: &[u8],
        change: impl FnOnce(&mut SetMut<'_>) -> R,
    ) -> Result<R, CommandError> {
        let seed = self.seed();
        self.changed(name, Kind::Set, |blocks| change(&mut SetMut::new(blocks, seed)))
    }

    /// Changes a sorted set, or begins one.
    ///
    /// # Errors
    /// As for [`Keyspace::change`].
    pub fn change_sorted<R>(
        &mut self,
        name: &[u8],
        change: impl FnOnce(&mut SortedMut<'_>) -> R,
    ) -> Result<R, CommandError> {
        let seed = self.seed();
        self.changed(name, Kind::Sorted, |blocks| change(&mut SortedMut::new(blocks, seed)))
    }

    /// Changes a list, or begins one.
    ///
    /// # Errors
    /// As for [`Keyspace::change`].
    pub fn change_list<R>(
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
        let (mut change, mut result) = (Some(change), None);
        self.change(name, kind, &mut |blocks| {
            result = change.take().map(|change| change(blocks));
        })?;
        result.ok_or(CommandError::OutOfMemory)
    }
}
