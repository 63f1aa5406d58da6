//! Decides which of the slots that start empty have lost their data.
//!
//! An empty start is harmless in a new cluster, and after a restart from snapshots, which omit
//! empty slots.

use crate::cluster::view::View;
use crate::types::{FigureId, NodeId, Slot, SlotSet};

use super::Ownership;
use super::attempt::ClaimAttempt;

impl Ownership {
    /// Returns those of `slots` whose contents no node knows. Must be called before this node
    /// promotes them.
    pub(super) fn slots_without_trace(
        &self,
        view: &View,
        slots: &SlotSet,
        attempt: &ClaimAttempt,
    ) -> SlotSet {
        let own = self.roles.own_report();
        let is_founder = own.kept == 0 && own.in_sync.is_empty();
        if is_founder {
            return SlotSet::new();
        }
        let restart = self.roles.warm_restart();
        let has_snapshot = |node: NodeId| {
            if node == view.me {
                restart.has_snapshot()
            } else {
                self.roles.figures.figure(node, FigureId::HAS_SNAPSHOT).is_some()
            }
        };
        let peers = self.roles.reports().peers();
        let reports = peers.iter().map(|(node, peer)| (*node, &peer.report));
        let restarted = reports.chain([(view.me, &own)]).filter(|(_, report)| report.kept != 0);
        let (restored, emptied): (Vec<_>, Vec<_>) =
            restarted.map(|(node, _)| node).partition(|node| has_snapshot(*node));
        let absent = restart.former_members().iter().filter(|it| view.table.get(**it).is_none());
        let has_snapshots =
            !restored.is_empty() && absent.count() < usize::from(view.table.facts.replicas);
        let was_empty = |slot: Slot| {
            has_snapshots && view.replica_set(slot).any(|it| !emptied.contains(&it.node))
        };
        let has_copy = |slot: Slot| {
            let shard = self.context.store.lock(slot);
            let header = shard.header(slot);
            header.has_entries()
                || header.copy.is_in_sync()
                || header.copy.is_stale()
                || header.copy.as_of() != 0
                || attempt.held_elsewhere.contains(slot)
        };
        slots.iter().filter(|slot| !was_empty(*slot) && !has_copy(*slot)).collect()
    }
}
