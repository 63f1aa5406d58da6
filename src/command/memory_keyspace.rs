//! Owned values, and a keyspace backed by a map. A transaction's write buffer uses the values. The
//! keyspace serves tests and the import of append-only files.

use std::collections::BTreeMap;

use chickadee_base::types::{
    BlocksMut, BlocksRef, Db, Kind, OwnBlocks, Splice, Version, WallMillis,
};

use crate::collections;
use crate::error::CommandError;
use crate::keyspace::{EntryStats, EntryView, Keyspace, Value};
use crate::transaction::WatchedState;

/// An owned value of any type, with its expiry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OwnedEntry {
    /// The collection type, or `None` for a string, which is a single block.
    pub kind: Option<Kind>,
    /// The encoded value.
    pub blocks: OwnBlocks,
    /// The expiry time, or `None` if the value does not expire.
    pub expires_at: Option<WallMillis>,
}

impl OwnedEntry {
    /// Creates a string.
    pub fn string(value: &[u8], expires_at: Option<WallMillis>) -> Self {
        Self { kind: None, blocks: OwnBlocks(vec![value.to_vec()]), expires_at }
    }

    /// Creates an empty collection.
    pub fn empty_collection(kind: Kind) -> Self {
        Self { kind: Some(kind), ..Self::default() }
    }

    /// Creates a collection by copying its blocks.
    pub fn collection(kind: Kind, blocks: BlocksRef<'_>, expires_at: Option<WallMillis>) -> Self {
        Self { kind: Some(kind), blocks: blocks.into(), expires_at }
    }

    /// Returns a borrowed view of the entry.
    pub fn view(&self) -> EntryView<'_> {
        let blocks = self.blocks.view();
        let value = match self.kind {
            Some(kind) => Value::Collection(kind, blocks),
            None => Value::String(blocks.block(0)),
        };
        EntryView { value, expires_at: self.expires_at }
    }

    /// Returns whether the entry is visible to clients.
    fn is_live(&self, now: WallMillis) -> bool {
        let has_ended =
            self.kind == Some(Kind::Hash) && collections::has_ended(self.blocks.view(), now);
        self.expires_at.is_none_or(|at| at >= now) && !has_ended
    }

    /// Returns the size of the value in bytes.
    pub fn len(&self) -> usize {
        self.blocks.view().bytes()
    }

    /// Returns whether this is an empty collection, which counts as deleted. For a string, the
    /// result is always `false`.
    pub fn is_empty(&self) -> bool {
        self.kind.is_some() && collections::is_empty(self.blocks.view())
    }

    /// Writes bytes into a string at an offset. A gap after the old end is filled with zeros.
    pub fn overwrite(&mut self, (at, part): (usize, &[u8])) {
        self.blocks.splice(Splice { block: 0, at, removed: part.len(), part });
    }

    /// Modifies a collection of type `kind`.
    ///
    /// # Errors
    /// The value has another type.
    pub fn change(
        &mut self,
        kind: Kind,
        change: &mut dyn FnMut(&mut dyn BlocksMut),
    ) -> Result<(), CommandError> {
        if self.kind != Some(kind) {
            return Err(CommandError::WrongType);
        }
        change(&mut self.blocks);
        Ok(())
    }
}

impl From<EntryView<'_>> for OwnedEntry {
    fn from(entry: EntryView<'_>) -> Self {
        match entry.value {
            Value::String(value) => Self::string(value, entry.expires_at),
            Value::Collection(kind, blocks) => Self::collection(kind, blocks, entry.expires_at),
        }
    }
}

/// Entries by database and key.
pub type OwnedEntries = BTreeMap<(Db, Vec<u8>), OwnedEntry>;

/// A [`Keyspace`] backed by a map.
#[derive(Debug)]
pub struct MemoryKeyspace<'m> {
    /// All values.
    pub entries: &'m mut OwnedEntries,
    /// The database.
    pub db: Db,
    /// The time at which commands run.
    pub now: WallMillis,
    /// The longest string that may be stored, in bytes.
    pub max_value_size: usize,
    /// The seed for hashing the items of collections. Clients must not be able to learn it.
    pub seed: u64,
}

impl MemoryKeyspace<'_> {
    fn live_entry_or(
        &mut self,
        name: &[u8],
        empty: impl FnOnce() -> OwnedEntry,
    ) -> &mut OwnedEntry {
        let key = (self.db, name.to_vec());
        if self.live_entry(name).is_none() {
            self.entries.remove(&key);
        }
        self.entries.entry(key).or_insert_with(empty)
    }

    fn live_entry(&mut self, name: &[u8]) -> Option<&mut OwnedEntry> {
        let owned = self.entries.get_mut(&(self.db, name.to_vec()))?;
        owned.is_live(self.now).then_some(owned)
    }
}

impl Keyspace for MemoryKeyspace<'_> {
    fn now(&self) -> WallMillis {
        self.now
    }

    fn max_value_size(&self) -> usize {
        self.max_value_size
    }

    fn spans_slots(&self) -> bool {
        true
    }

    fn select(&mut self, db: Db) {
        self.db = db;
    }

    fn db(&self) -> Db {
        self.db
    }

    fn seed(&self) -> u64 {
        self.seed
    }

    fn random(&mut self) -> u64 {
        self.entries.len() as u64
    }

    fn seen(&self, name: &[u8]) -> WatchedState {
        let owned = self.entries.get(&(self.db, name.to_vec()));
        let is_live = owned.is_some_and(|owned| owned.is_live(self.now));
        WatchedState::new(Version::ZERO, is_live)
    }

    fn get(&mut self, name: &[u8]) -> Option<EntryView<'_>> {
        self.peek(name)
    }

    fn peek(&mut self, name: &[u8]) -> Option<EntryView<'_>> {
        self.live_entry(name).map(|owned| owned.view())
    }

    fn kept(&mut self, name: &[u8]) -> Option<EntryStats> {
        self.live_entry(name)
            .map(|owned| EntryStats { uses: 0, bytes: name.len().saturating_add(owned.len()) })
    }

    fn set(&mut self, name: &[u8], value: &[u8], expires_at: Option<WallMillis>) {
        self.entries.insert((self.db, name.to_vec()), OwnedEntry::string(value, expires_at));
    }

    fn put(
        &mut self,
        name: &[u8],
        (kind, blocks): (Kind, BlocksRef<'_>),
        expires_at: Option<WallMillis>,
    ) -> Result<(), CommandError> {
        let owned = OwnedEntry::collection(kind, blocks, expires_at);
        self.entries.insert((self.db, name.to_vec()), owned);
        Ok(())
    }

    fn change(
        &mut self,
        name: &[u8],
        kind: Kind,
        change: &mut dyn FnMut(&mut dyn BlocksMut),
    ) -> Result<(), CommandError> {
        let owned = self.live_entry_or(name, || OwnedEntry::empty_collection(kind));
        owned.change(kind, change)?;
        if owned.is_empty() {
            self.entries.remove(&(self.db, name.to_vec()));
        }
        Ok(())
    }

    fn overwrite(
        &mut self,
        name: &[u8],
        part: (usize, &[u8]),
        expires_at: Option<WallMillis>,
    ) -> Result<(), CommandError> {
        let owned = self.live_entry_or(name, || OwnedEntry::string(&[], None));
        owned.overwrite(part);
        owned.expires_at = expires_at;
        Ok(())
    }

    fn expire(
        &mut self,
        name: &[u8],
        expires_at: Option<WallMillis>,
    ) -> Result<bool, CommandError> {
        let owned = self.live_entry(name);
        Ok(owned.map(|owned| owned.expires_at = expires_at).is_some())
    }

    fn remove(&mut self, name: &[u8]) -> Result<bool, CommandError> {
        let was_live = self.live_entry(name).is_some();
        self.entries.remove(&(self.db, name.to_vec()));
        Ok(was_live)
    }
}
