//! Tells whether nodes have accepted writes, from the clock of the newest one that each has seen.

use std::sync::atomic::Ordering;
use std::time::Duration;

use chickadee_base::types::{NodeId, StatId};

use super::Roles;

/// The time by which a write can precede the exclusion that it has waited for.
pub(super) const EXCLUSION_DELAY: Duration = Duration::from_millis(1_500);

impl Roles {
    /// Returns the clock of the newest write that this process has seen; 0 if there was none.
    pub(crate) fn newest_write(&self) -> u64 {
        let store = &self.context.store;
        let newest = |index| store.lock_shard(index).clock_mut().newest_write();
        let newest = (0..store.shards()).map(newest).max().unwrap_or(0);
        self.has_held_keys.fetch_or(newest > 0, Ordering::Relaxed);
        newest
    }

    /// Returns whether a peer has seen a write after `clock`, or does not tell.
    pub(crate) fn has_written_since(&self, node: NodeId, clock: u64) -> bool {
        self.stats.stat(node, StatId::NEWEST_WRITE).is_none_or(|newest| newest > clock)
    }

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
            || self.context.view().peers().any(|node| self.has_written_since(node, 1))
    }
}
