//! A hash table by key. Its order is arbitrary, and must not become visible.

use chickadee_base::types::{Db, Key};
use hashbrown::HashTable;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A map from keys to values.
#[derive(Clone)]
pub(crate) struct KeyTable<V> {
    seed: u64,
    entries: HashTable<(Key, V)>,
}

impl<V> KeyTable<V> {
    /// Creates an empty table. Clients must not know the seed.
    pub(crate) const fn new(seed: u64) -> Self {
        Self { seed, entries: HashTable::new() }
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn reserve(&mut self, more: usize) {
        self.entries.reserve(more, |(key, _)| xxh3_64_with_seed(key.name(), self.seed));
    }

    pub(crate) fn get(&self, db: Db, name: &[u8]) -> Option<&V> {
        if self.entries.is_empty() {
            return None;
        }
        let is_it = |(key, _): &(Key, V)| key.name() == name && key.db() == db;
        self.entries.find(xxh3_64_with_seed(name, self.seed), is_it).map(|(_, value)| value)
    }

    /// Adds a key that the table lacks.
    pub(crate) fn insert(&mut self, key: Key, value: V) {
        debug_assert!(self.get(key.db(), key.name()).is_none(), "BUG: a key is added twice");
        let hash = |(key, _): &(Key, V)| xxh3_64_with_seed(key.name(), self.seed);
        let entry = (key, value);
        self.entries.insert_unique(hash(&entry), entry, hash);
    }

    pub(crate) fn retain(&mut self, is_kept: impl Fn(&V) -> bool) {
        self.entries.retain(|(_, value)| is_kept(value));
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &V> {
        self.entries.iter().map(|(_, value)| value)
    }
}
