//! Before this node takes over slots that have no primary, merges the other members' copies of
//! those slots into its own. This is a one-way repair, and the ownership round that takes the slots
//! waits for it.
//!
//! Deletions arrive as tombstones, but tombstones are removed after some time. If the other
//! member's eviction watermark is newer than the last write in this node's copy, this node may have
//! missed a deletion whose tombstone is gone. It then drops its entries that the member lacks and
//! that are no newer than that watermark, as a replica does in a repair.
//!
//! It drops them only if its own copy is *lone*, that is, equal to no other node's copy. Otherwise
//! each entry is on two copies, so its write may have been acknowledged to a client and must not be
//! lost.

use chickadee_base::types::{NodeId, Slot, SlotSet};
use chickadee_peer::CallError;
use futures_util::{StreamExt, stream};

use super::CopyTransfer;
use super::comparison::listed_at;
use super::repair::differ;
use crate::copies::replication::apply::drop_hash;
use crate::copies::replication::receipts::note_discontinuity;
use crate::failover::roles::watermarks;

/// The number of concurrent pulls from one member, which bounds the `Fetch` answers in memory.
const PULLS_IN_FLIGHT: usize = 16;

impl CopyTransfer {
    /// Fetches a member's records of `slots` that are missing or older here. The slots are pulled
    /// concurrently, because clients wait for them. Returns the completed slots, and an error if
    /// others failed.
    ///
    /// `lone` has the slots of which no other node has a copy equal to this node's.
    pub(crate) async fn pull_slots(
        &self,
        node: NodeId,
        slots: &[Slot],
        lone: &SlotSet,
    ) -> (SlotSet, Result<(), CallError>) {
        let pull =
            |slot| async move { (slot, self.pull_slot(node, slot, lone.contains(slot)).await) };
        let mut pulls = stream::iter(slots.to_vec()).map(pull).buffer_unordered(PULLS_IN_FLIGHT);
        let mut done = SlotSet::new();
        let mut ended = Ok(());
        while let Some((slot, pulled)) = pulls.next().await {
            match pulled {
                Ok(()) => {
                    done.insert(slot);
                }
                // The ownership round waits for this function, so make no further calls to a member
                // that has stopped answering.
                Err(CallError::TimedOut | CallError::Lost | CallError::Unreachable(_)) => {
                    return (done, pulled);
                }
                Err(_) => ended = pulled,
            }
        }
        (done, ended)
    }

    async fn pull_slot(&self, node: NodeId, slot: Slot, is_lone: bool) -> Result<(), CallError> {
        let store = &self.context.store;
        let comparison = self.compare(node, &[slot]).await?.remove(0);
        self.merge_floors(slot, &comparison.theirs.floors);
        let now = self.context.clock.wall().min(comparison.their_time);
        let theirs = listed_at(&comparison.theirs.entries, now);
        let ours = listed_at(&comparison.reread(&self.context).await, now);
        let forgotten = comparison.theirs.forgotten;
        let watermark = watermarks::dropped_up_to(store.lock(slot).header(slot), node);
        if is_lone && forgotten > store.lock(slot).header(slot).newest_clock() {
            for (hash, version) in differ(&theirs, &ours, forgotten, u64::MAX).absent {
                let mut shard = store.lock(slot);
                drop_hash(&mut shard, slot, hash, version);
                note_discontinuity(&self.context, &mut shard, slot);
            }
        }
        self.fetch_from(node, slot, &differ(&ours, &theirs, watermark, u64::MAX).fetch).await
    }
}
