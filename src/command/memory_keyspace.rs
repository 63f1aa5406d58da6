//! Values in memory, for keyspaces that are maps: the draft of a script, and those of tests.

use std::collections::BTreeMap;

use crate::collections;
use crate::command::error::CommandError;
use crate::command::keyspace::{EntryView, Kept, Keyspace, Value};
use crate::command::transaction::Seen;
use crate::types::{BlocksMut, BlocksRef, Db, Kind, OwnBlocks, Splice, Version, WallMillis};

/// A value of any type, and when it expires.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Held {
    /// Its type; `None` for a string, which is one block.
    pub kind: Option<Kind>,
    /// Its bytes.
    pub blocks: OwnBlocks,
    /// When it expires; `None` for never.
    pub expires_at: Option<WallMillis>,
}

impl Held {
    /// A string.
    pub fn string(value: &[u8], expires_at: Option<WallMillis>) -> Self {
        Self { kind: None, blocks: OwnBlocks(vec![value.to_vec()]), expires_at }
    }

    /// A value of another type without items.
    pub fn none(kind: Kind) -> Self {
        Self { kind: Some(kind), ..Self::default() }
    }

    /// A value of another type.
    pub fn collection(kind: Kind, blocks: BlocksRef<'_>, expires_at: Option<WallMillis>) -> Self {
        Self { kind: Some(kind), blocks: blocks.into(), expires_at }
    }

    /// As commands see it.
    pub fn view(&self) -> EntryView<'_> {
        let blocks = self.blocks.view();
        let value = match self.kind {
            Some(kind) => Value::Collection(kind, blocks),
            None => Value::String(blocks.block(0)),
        };
        EntryView { value, expires_at: self.expires_at }
    }

    /// Whether it is there for clients.
    fn is_live(&self, now: WallMillis) -> bool {
        let has_ended =
            self.kind == Some(Kind::Hash) && collections::has_ended(self.blocks.view(), now);
        self.expires_at.is_none_or(|at| at > now) && !has_ended
    }

    /// Bytes of the value.
    pub fn len(&self) -> usize {
        self.blocks.view().bytes()
    }

    /// Whether it is gone: no type but a string may be empty.
    pub fn is_empty(&self) -> bool {
        self.kind.is_some() && collections::is_empty(self.blocks.view())
    }

    /// Writes some bytes over a string from a place on, with zeros between its end and them.
    pub fn overwrite(&mut self, (at, part): (usize, &[u8])) {
        self.blocks.splice(Splice { block: 0, at, removed: part.len(), part });
    }

    /// Changes a value of this type.
    ///
    /// # Errors
    /// It has another type.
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

impl From<EntryView<'_>> for Held {
    fn from(entry: EntryView<'_>) -> Self {
        match entry.value {
            Value::String(value) => Self::string(value, entry.expires_at),
            Value::Collection(kind, blocks) => Self::collection(kind, blocks, entry.expires_at),
        }
    }
}

/// Every value of a node by its database and key.
pub type HeldByKey = BTreeMap<(Db, Vec<u8>), Held>;

/// One database of a map, as commands see it.
#[derive(Debug)]
pub struct HeldKeyspace<'m> {
    /// All values.
    pub entries: &'m mut HeldByKey,
    /// The database.
    pub db: Db,
    /// The time at which commands run.
    pub now: WallMillis,
    /// The longest string that may be stored, in bytes.
    pub max_value_size: usize,
    /// The seed of the hashes by which items are found: one that clients cannot know.
    pub seed: u64,
}

impl HeldKeyspace<'_> {
    fn held(&mut self, name: &[u8]) -> Option<&mut Held> {
        let held = self.entries.get_mut(&(self.db, name.to_vec()))?;
        held.is_live(self.now).then_some(held)
    }
}

impl Keyspace for HeldKeyspace<'_> {
    fn now(&self) -> WallMillis {
        self.now
    }

    fn max_value_size(&self) -> usize {
        self.max_value_size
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

    fn seen(&self, name: &[u8]) -> Seen {
        let held = self.entries.get(&(self.db, name.to_vec()));
        let is_live = held.is_some_and(|held| held.is_live(self.now));
        Seen { version: Version::ZERO, is_live }
    }

    fn get(&mut self, name: &[u8]) -> Option<EntryView<'_>> {
        self.peek(name)
    }

    fn peek(&mut self, name: &[u8]) -> Option<EntryView<'_>> {
        self.held(name).map(|held| held.view())
    }

    fn kept(&mut self, name: &[u8]) -> Option<Kept> {
        self.held(name).map(|held| Kept { uses: 0, bytes: name.len().saturating_add(held.len()) })
    }

    fn set(&mut self, name: &[u8], value: &[u8], expires_at: Option<WallMillis>) {
        self.entries.insert((self.db, name.to_vec()), Held::string(value, expires_at));
    }

    fn put(
        &mut self,
        name: &[u8],
        (kind, blocks): (Kind, BlocksRef<'_>),
        expires_at: Option<WallMillis>,
    ) -> Result<(), CommandError> {
        let held = Held::collection(kind, blocks, expires_at);
        self.entries.insert((self.db, name.to_vec()), held);
        Ok(())
    }

    fn change(
        &mut self,
        name: &[u8],
        kind: Kind,
        change: &mut dyn FnMut(&mut dyn BlocksMut),
    ) -> Result<(), CommandError> {
        let mut held = self.held(name).cloned().unwrap_or_else(|| Held::none(kind));
        held.change(kind, change)?;
        if held.is_empty() {
            self.entries.remove(&(self.db, name.to_vec()));
        } else {
            self.entries.insert((self.db, name.to_vec()), held);
        }
        Ok(())
    }

    fn overwrite(
        &mut self,
        name: &[u8],
        part: (usize, &[u8]),
        expires_at: Option<WallMillis>,
    ) -> Result<(), CommandError> {
        let mut held = self.held(name).cloned().unwrap_or_else(|| Held::string(&[], None));
        held.overwrite(part);
        self.entries.insert((self.db, name.to_vec()), Held { expires_at, ..held });
        Ok(())
    }

    fn expire(
        &mut self,
        name: &[u8],
        expires_at: Option<WallMillis>,
    ) -> Result<bool, CommandError> {
        let held = self.held(name);
        Ok(held.map(|held| held.expires_at = expires_at).is_some())
    }

    fn remove(&mut self, name: &[u8]) -> Result<bool, CommandError> {
        let was_live = self.held(name).is_some();
        self.entries.remove(&(self.db, name.to_vec()));
        Ok(was_live)
    }
}
