//! Tracks the slots in which a replica may have missed a write of a transaction.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use chickadee_base::types::Slot;
use chickadee_store::Shard;
use chickadee_system::runtime::tasks::lock;

use super::KeyLocks;
use super::snapshot_read::intent_age;
use crate::view::View;

/// Slots in which a replica did not acknowledge a write of a transaction.
#[derive(Debug, Default)]
pub(crate) struct UnacknowledgedSlots(Mutex<BTreeSet<Slot>>);

impl UnacknowledgedSlots {
    pub(crate) fn insert(&self, slot: Slot) {
        lock(&self.0).insert(slot);
    }

    /// Removes the slots whose replicas have all been repaired.
    pub(crate) fn remove_repaired(&self, view: &View) {
        lock(&self.0).retain(|slot| view.links(*slot).any(|it| it.dirty_slots().contains(*slot)));
    }
}

impl KeyLocks {
    /// Returns whether a replica that could take over may have missed a write of a transaction, and
    /// has not been repaired since.
    pub(crate) fn awaits_repair(&self, shard: &Shard, slot: Slot) -> bool {
        let view = self.context.view.load();
        let mut lagging =
            view.links(slot).filter(|link| link.dirty_slots().contains(slot)).peekable();
        if lagging.peek().is_none() {
            return false;
        }
        // A slot enters `UnacknowledgedSlots` only after the wait for the replicas'
        // acknowledgements has ended. To cover a write whose wait has not ended yet, also treat a
        // change of the intent table within the last `op_timeout` as possibly missed.
        let age = intent_age(&self.context.options, shard, slot, self.context.clock.wall())
            .map(Duration::from_millis);
        let may_have_missed = age.is_some_and(|age| age <= self.context.options.op_timeout)
            || lock(&self.unacknowledged.0).contains(&slot);
        lagging.any(|link| {
            (may_have_missed || age.is_some() && link.dirty_slots().has_missed(slot))
                && self.roles.reports().is_in_sync(link.node, slot)
        })
    }
}
