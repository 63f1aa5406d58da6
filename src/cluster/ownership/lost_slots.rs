//! Decides which of the slots without an in-sync copy have lost data.
//!
//! An empty start is harmless in a new cluster, and after a restart from snapshots, which omit
//! empty slots.

use crate::cluster::view::View;
use crate::types::{FigureId, NodeId, Phase, SlotSet};

use super::Ownership;
use super::attempt::ClaimAttempt;

/// The slots that lose data if this node promotes them.
#[derive(Debug, Default)]
pub(super) struct Damage {
    /// The slots whose contents no node knows.
    pub(super) lost: SlotSet,
    /// The slots that go back to a snapshot after which its node had continued to serve.
    pub(super) rolled_back: SlotSet,
}

impl Ownership {
    /// Returns the damage among `slots`. Must be called before this node promotes them.
    pub(super) fn assess_damage(
        &self,
        view: &View,
        slots: &SlotSet,
        attempt: &ClaimAttempt,
    ) -> Damage {
        let own = self.roles.own_report();
        // A node without a record of an earlier run may still replace one in a running cluster.
        let is_newcomer = view.phase != Phase::Active
            && self.roles.reports().peers().values().any(|peer| !peer.report.in_sync.is_empty());
        let is_founder = own.kept == 0 && own.in_sync.is_empty() && !is_newcomer;
        if is_founder {
            return Damage::default();
        }
        let restart = self.roles.warm_restart();
        let own_figures = self.roles.figures.own_figures(&self.roles);
        let has = |node: NodeId, id: FigureId| {
            let figure = if node == view.me {
                own_figures.get(id)
            } else {
                self.roles.figures.figure(node, id)
            };
            figure.is_some()
        };
        let peers = self.roles.reports().peers();
        let reports = peers.iter().map(|(node, peer)| (*node, &peer.report));
        let restarted = reports.chain([(view.me, &own)]).filter(|(_, report)| report.kept != 0);
        let (restored, emptied): (Vec<_>, Vec<_>) =
            restarted.map(|(node, _)| node).partition(|node| has(*node, FigureId::HAS_SNAPSHOT));
        let behind: Vec<NodeId> =
            restored.iter().copied().filter(|it| has(*it, FigureId::SNAPSHOT_BEHIND)).collect();
        let absent = restart.former_members().iter().filter(|it| view.table.get(**it).is_none());
        let absent = absent.count();
        let replicas = usize::from(view.table.facts.replicas);
        let has_snapshots = !restored.is_empty() && absent < replicas;
        // This holds under any placement, even if the restored nodes are not on the ring yet.
        let has_all_slots = has_snapshots && absent + emptied.len() < replicas;
        let mut damage = Damage::default();
        for slot in slots.iter().filter(|slot| !attempt.held_elsewhere.contains(*slot)) {
            let shard = self.context.store.lock(slot);
            let header = shard.header(slot);
            if header.copy.is_in_sync() || header.copy.is_stale() {
                continue;
            }
            let witnesses = || view.replica_set(slot).filter(|it| !emptied.contains(&it.node));
            if header.has_entries() || header.copy.as_of() != 0 {
                if behind.contains(&view.me) {
                    damage.rolled_back.insert(slot);
                }
            } else if has_all_slots && witnesses().next().is_none() {
                if behind == restored {
                    damage.rolled_back.insert(slot);
                }
            } else if !has_snapshots || witnesses().next().is_none() {
                damage.lost.insert(slot);
            } else if witnesses().all(|it| behind.contains(&it.node)) {
                damage.rolled_back.insert(slot);
            }
        }
        damage
    }
}
