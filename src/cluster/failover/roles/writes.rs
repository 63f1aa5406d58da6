//! Tells whether the cluster has ever held a key.

use std::sync::atomic::Ordering;

use chickadee_base::types::StatId;

use super::Roles;

impl Roles {
    pub(crate) fn note_held_keys(&self) {
        self.has_held_keys.store(true, Ordering::Relaxed);
    }

    /// Returns whether this node's cluster has ever held a key. The gossip thread calls it, so it
    /// skips a shard that a command holds.
    pub(crate) fn has_held_keys(&self) -> bool {
        if self.has_held_keys.load(Ordering::Relaxed) {
            return true;
        }
        let has_held = |node| self.stats.stat(node, StatId::HAS_HELD_KEYS).is_some();
        let store = &self.context.store;
        let mut shards = (0..store.shards()).filter_map(|index| store.try_lock_shard(index));
        let has_held_keys = shards.any(|mut shard| shard.clock_mut().newest_write() > 0)
            || self.context.view().peers().any(has_held);
        self.has_held_keys.fetch_or(has_held_keys, Ordering::Relaxed);
        has_held_keys
    }

    /// Like [`Self::has_held_keys`], but also `true` if a member has not told.
    pub(crate) fn may_have_held_keys(&self) -> bool {
        self.has_held_keys()
            || self.context.view().peers().any(|node| self.reports.known(node).is_none())
    }
}
