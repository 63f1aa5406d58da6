//! Takes in what other members have of slots without a primary, before this node takes them over.
//! It is a repair in one direction, for which a round of the reconciler waits.
//!
//! Deletions come as tombstones. But this node may have been away for so long that they are gone:
//! the member has forgotten something newer than all that this copy has had. Then this node drops
//! what the member lacks, as a replica would.

use futures_util::{StreamExt, stream};

use crate::cluster::Cache;
use crate::peers::CallError;
use crate::types::{NodeId, Slot, SlotSet};

use super::apply::drop_hash;
use super::repair::differ;

/// Slots that are taken in from one member at a time: as many answers to `Fetch` are in memory.
const PULLS_UNDER_WAY: usize = 16;

impl Cache {
    /// Takes in what a member has of some slots, and this node lacks or has older. Many go at a
    /// time, since others wait for them. Gives the slots for which that was done, and why the
    /// others failed.
    pub(in crate::cluster) async fn pull_slots(
        &self,
        node: NodeId,
        slots: &[Slot],
    ) -> (SlotSet, Result<(), CallError>) {
        let pull = |slot| async move { (slot, self.pull_slot(node, slot).await) };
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

    async fn pull_slot(&self, node: NodeId, slot: Slot) -> Result<(), CallError> {
        let store = &self.shared.store;
        let (theirs, forgotten) = self.list_at(node, slot).await?;
        let (ours, watermark) = self.shared.list_whole(slot, node);
        let was_away = forgotten > store.lock(slot).header(slot).newest_clock();
        let deleted_up_to = if was_away { forgotten } else { 0 };
        for (hash, version) in differ(&theirs, &ours, deleted_up_to, u64::MAX).absent {
            drop_hash(&mut store.lock(slot), slot, hash, version);
        }
        self.fetch_from(node, slot, &differ(&ours, &theirs, watermark, u64::MAX).fetch).await?;
        // Not earlier: a second try would not fetch what lies below it.
        store.lock(slot).header_mut(slot).forget(deleted_up_to);
        Ok(())
    }
}
