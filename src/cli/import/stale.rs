//! Tracks the keys whose whole value is fetched from the source (the Redis being imported), instead
//! of replaying the source's commands on them.
//!
//! In an import, a key is *stale* once a command on it cannot be replayed in the cluster (this is
//! unrelated to a stale copy of a slot). It is then fetched together with the source's replication
//! offset. The fetched value already includes the effects of the commands up to that offset, so
//! those commands are skipped. A skipped command may have changed other keys too, which become
//! stale in turn.

use std::collections::BTreeMap;

use crate::cli::import::batch::SourceKey;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The key must be fetched.
    Due,
    /// The cluster has the value that the source had at this replication offset.
    FetchedAt(u64),
}

/// The keys that must be fetched, and the keys whose fetched value is newer than the commands
/// replayed so far.
#[derive(Debug, Default)]
pub(super) struct StaleKeys(BTreeMap<SourceKey, State>);

impl StaleKeys {
    pub(super) fn mark(&mut self, keys: &[SourceKey]) {
        self.0.extend(keys.iter().map(|key| (key.clone(), State::Due)));
    }

    /// Returns whether one of the keys waits for its fetch.
    pub(super) fn is_any_due(&self, keys: &[SourceKey]) -> bool {
        keys.iter().any(|key| self.0.get(key) == Some(&State::Due))
    }

    /// Returns whether the command that ends at `offset` must be skipped. If so, marks its keys as
    /// stale, unless the fetched values of all of them already include the command's effect.
    pub(super) fn absorb(&mut self, keys: &[SourceKey], offset: u64) -> bool {
        let is_ahead = |key: &SourceKey| matches!(self.0.get(key), Some(State::FetchedAt(at)) if *at >= offset);
        let ahead = keys.iter().filter(|key| is_ahead(key)).count();
        if ahead == 0 && !self.is_any_due(keys) {
            return false;
        }
        if ahead < keys.len() {
            // Mark all keys of the command. They are then fetched together and get the same offset,
            // so they stop making each other stale.
            self.mark(keys);
        }
        true
    }

    /// Returns the keys that must be fetched.
    pub(super) fn due(&self) -> Vec<SourceKey> {
        self.0
            .iter()
            .filter(|(_, state)| **state == State::Due)
            .map(|(key, _)| key.clone())
            .collect()
    }

    pub(super) fn set_fetched(&mut self, key: &SourceKey, offset: u64) {
        self.0.insert(key.clone(), State::FetchedAt(offset));
    }

    /// Forgets the fetched keys whose offset the replayed commands have reached.
    pub(super) fn advance(&mut self, offset: u64) {
        self.0.retain(|_, state| !matches!(state, State::FetchedAt(at) if *at <= offset));
    }

    /// Marks all tracked keys as stale again, because replaying a flush has removed values that
    /// were fetched after the source ran that flush.
    pub(super) fn handle_flush(&mut self) {
        self.0.values_mut().for_each(|state| *state = State::Due);
    }

    /// Marks each tracked key of two swapped databases as stale in both databases.
    pub(super) fn handle_swap(&mut self, dbs: [u64; 2]) {
        let swapped = self.0.keys().filter(|key| dbs.contains(&key.db));
        let both = swapped.flat_map(|key| dbs.map(|db| SourceKey { db, name: key.name.clone() }));
        self.mark(&both.collect::<Vec<_>>());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(names: &str) -> Vec<SourceKey> {
        names.bytes().map(|name| SourceKey { db: 0, name: vec![name] }).collect()
    }

    fn with_a_fetched_at(offset: u64) -> StaleKeys {
        let mut stale = StaleKeys::default();
        stale.set_fetched(&keys("a")[0], offset);
        stale
    }

    #[test]
    fn a_fetched_value_replaces_exactly_the_commands_up_to_its_offset() {
        let mut stale = with_a_fetched_at(100);
        assert!(stale.absorb(&keys("a"), 100));
        assert!(!stale.absorb(&keys("b"), 100));
        assert!(!stale.absorb(&keys("ab"), 101));
        assert_eq!(stale.due(), []);
        stale.advance(99);
        assert_eq!(stale.0.len(), 1);
        stale.advance(100);
        assert!(stale.0.is_empty());
    }

    #[test]
    fn a_skipped_command_makes_its_other_keys_stale() {
        let mut stale = with_a_fetched_at(100);
        assert!(stale.absorb(&keys("ab"), 50));
        assert!(stale.absorb(&keys("bc"), 200));
        stale.advance(200);
        assert_eq!(stale.due(), keys("abc"));
    }

    #[test]
    fn a_flush_or_a_swap_invalidates_fetched_values() {
        let mut stale = with_a_fetched_at(100);
        stale.handle_flush();
        assert_eq!(stale.due(), keys("a"));
        let mut stale = with_a_fetched_at(100);
        stale.handle_swap([3, 0]);
        assert_eq!(stale.due().iter().map(|key| key.db).collect::<Vec<_>>(), [0, 3]);
    }
}
