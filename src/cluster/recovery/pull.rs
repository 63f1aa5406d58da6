//! Takes in what other members have of slots without a primary, before this node takes them over.
//! It is a repair in one direction, for which a round of the reconciler waits.
//!
//! Deletions come as tombstones, but these go after a time. If the member has forgotten something
//! newer than this copy's last write, this node drops what the member lacks, as a replica would.
//! It does so only with a *lone* copy: what two copies have may have been acknowledged.

use futures_util::{StreamExt, stream};

use crate::cluster::ClusterHandle;
use crate::cluster::replication::apply::drop_hash;
use crate::peer::CallError;
use crate::types::{NodeId, Slot, SlotSet};

use super::repair::differ;

/// Slots that are taken in from one member at a time: as many answers to `Fetch` are in memory.
const PULLS_UNDER_WAY: usize = 16;

impl ClusterHandle {
    /// Takes in what a member has of some slots, and this node lacks or has older. Many go at a
    /// time, since others wait for them. Gives the slots for which that was done, and why the
    /// others failed. Of the `lone` slots no other node has a copy that equals this node's.
    pub(in crate::cluster) async fn pull_slots(
        &self,
        node: NodeId,
        slots: &[Slot],
        lone: &SlotSet,
    ) -> (SlotSet, Result<(), CallError>) {
        let pull =
            |slot| async move { (slot, self.pull_slot(node, slot, lone.contains(slot)).await) };
        let mut pulls = stream::iter(slots.to_vec()).map(pull).buffer_unordered(PULLS_UNDER_WAY);
        let (mut done, mut ended) = (SlotSet::new(), Ok(()));
        while let Some((slot, pulled)) = pulls.next().await {
            match pulled {
                Ok(()) => {
                    done.insert(slot);
                }
                // A round waits for it: a member that stopped answering is not asked again.
                Err(CallError::TimedOut | CallError::Lost | CallError::Unreachable(_)) => {
                    return (done, pulled);
                }
                Err(_) => ended = pulled,
            }
        }
        (done, ended)
    }

    async fn pull_slot(&self, node: NodeId, slot: Slot, is_lone: bool) -> Result<(), CallError> {
        let store = &self.shared.store;
        let (theirs, forgotten) = self.list_at(node, slot).await?;
        let (ours, watermark) = self.shared.list_whole(slot, node);
        if is_lone && forgotten > store.lock(slot).header(slot).newest_clock() {
            for (hash, version) in differ(&theirs, &ours, forgotten, u64::MAX).absent {
                drop_hash(&mut store.lock(slot), slot, hash, version);
            }
        }
        self.fetch_from(node, slot, &differ(&ours, &theirs, watermark, u64::MAX).fetch).await
    }
}
