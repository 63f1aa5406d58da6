//! Counts a use of each key that a write finds, whether or not it changes the value. A busy lock or
//! a set of seen ids may get no other access.
//!
//! The store counts a change too, and two uses would promote a key after one `INCR`. So the count
//! is raised afterwards, to one more than the write has found.

use chickadee_base::types::eviction::UseCount;
use chickadee_store::{KeyPlace, Shard, USES_MAX};

/// The key that was last found, and the count that it is due.
#[derive(Default)]
pub(super) struct PendingUse(Option<UseCount>);

impl PendingUse {
    /// Notes a key that has had `uses` uses. [`Self::settle_other`] must come first.
    pub(super) fn note(&mut self, place: &KeyPlace, uses: u8) {
        self.0 = (uses < USES_MAX).then(|| UseCount {
            slot: place.slot(),
            hash: place.hash(),
            uses: uses + 1,
        });
    }

    /// Counts the pending use, unless it is of this key.
    pub(super) fn settle_other(&mut self, shard: &mut Shard, place: &KeyPlace) {
        if self.0.is_some_and(|count| count.hash != place.hash()) {
            self.settle(shard);
        }
    }

    /// Counts the pending use.
    #[inline]
    pub(super) fn settle(&mut self, shard: &mut Shard) {
        if let Some(count) = self.0.take() {
            shard.inherit_uses(count);
        }
    }
}
