//! Passes the use counts of a slot's entries to its next primary.
//!
//! A replica misses reads. Without the counts it would evict its oldest entries first, which are
//! the ones that have been in use the longest. It fetches them before the handover, because a
//! stopping primary exits right after it.
//!
//! A join, leave or restart preserves which keys are in use. After a crash, the new primary learns
//! that from the next reads.

use std::sync::Arc;
use std::time::Duration;

use chickadee_base::types::{NodeId, SlotSet};
use chickadee_peer::wire::message::{Request, Response};
use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::tasks;

use super::{Ownership, Reconciler};

/// The longest time that a handover waits for the counts. The rest follows after the handover.
const HANDOVER_DELAY_MAX: Duration = Duration::from_secs(1);
/// The number of entries after which an answer ends.
const ENTRIES_AT_ONCE: usize = 8 * 1024;

/// The counts that remain to be fetched from a primary.
pub(super) struct MissingCounts {
    primary: NodeId,
    slots: SlotSet,
    /// The key hash at which to resume in the first slot.
    from: u64,
}

impl Reconciler {
    /// Fetches the use counts of `slots` for as long as their handover may wait.
    pub(super) async fn fetch_use_counts(&self, primary: NodeId, slots: &SlotSet) -> MissingCounts {
        let store = &self.context.store;
        let mut missing = MissingCounts { primary, slots: SlotSet::new(), from: 0 };
        if store.evicts() {
            missing.slots = store.slots_where(|header| header.keys() > 0).intersection(slots);
            within(HANDOVER_DELAY_MAX, self.fetch_count_pages(&mut missing)).await;
        }
        missing
    }

    /// Fetches the remaining counts in the background, while the former primary has them.
    pub(super) fn finish_use_counts(self: &Arc<Self>, mut missing: MissingCounts) {
        if !missing.slots.is_empty() {
            let reconciler = Arc::clone(self);
            tasks::spawn("use counts", async move {
                reconciler.fetch_count_pages(&mut missing).await;
            });
        }
    }

    /// Fetches counts until none is missing or a call fails.
    async fn fetch_count_pages(&self, missing: &mut MissingCounts) {
        while !missing.slots.is_empty() {
            let request = Request::UseCounts { slots: missing.slots.clone(), from: missing.from };
            let timeout = self.context.options.call_timeout;
            let answer = self.calls.peers.call(missing.primary, request.encode(), timeout).await;
            let Ok(Some(Response::UseCounts(counts, next))) =
                answer.as_deref().map(Response::decode)
            else {
                return;
            };
            for count in counts {
                self.context.store.lock(count.slot).inherit_uses(count);
            }
            let left = missing.slots.iter().filter(|slot| next.is_some_and(|it| it.0 <= *slot));
            missing.slots = left.collect();
            missing.from = next.map_or(0, |(_, hash)| hash);
        }
    }
}

impl Ownership {
    /// Answers `UseCounts`. It skips the slots that cannot be handed over to `requester` yet,
    /// because that node asks for them again in each round.
    pub(crate) fn answer_use_counts(
        &self,
        requester: NodeId,
        slots: &SlotSet,
        mut from: u64,
    ) -> Response<'static> {
        let link = self.links.link(requester);
        let dirty = link.map_or_else(SlotSet::new, |link| link.dirty_slots().all());
        let mut counts = Vec::new();
        let mut examined = 0;
        for slot in slots.iter() {
            let mut next = Some(std::mem::take(&mut from)).filter(|_| !dirty.contains(slot));
            while let Some(hash) = next {
                if examined >= ENTRIES_AT_ONCE {
                    return Response::UseCounts(counts, Some((slot, hash)));
                }
                let entries;
                (entries, next) = self.context.store.lock(slot).use_counts(slot, hash, &mut counts);
                examined += entries;
            }
        }
        Response::UseCounts(counts, None)
    }
}
