//! Decides which of the slots without an in-sync copy have lost data.
//!
//! An empty start is harmless in a new cluster, and after a restart from snapshots that omit
//! empty slots, as those of a single node and of an older release do.

use std::time::Duration;

use chickadee_base::hlc;
use chickadee_base::types::{Phase, SlotSet};
use chickadee_peer::membership::service::MemberInfo;
use chickadee_peer::wire::split::Resumption;

use super::Ownership;
use super::attempt::ClaimAttempt;
use crate::failover::roles::restart::decision::{SnapshotLag, Witness, clock_span};
use crate::failover::roles::restart::late_members::StartedSlots;
use crate::limits::RESIGN_WAIT;
use crate::view::View;

/// The time within which all nodes begin the snapshots of one `SAVE`.
const SAVE_SPREAD: Duration = Duration::from_secs(1);

/// The slots that lose data if this node promotes them.
#[derive(Debug, Default)]
pub(super) struct Damage {
    /// The slots whose contents no node knows.
    pub(super) lost: SlotSet,
    /// The slots that go back to a snapshot that may lack writes.
    pub(super) rolled_back: SlotSet,
    /// The slots of which only a copy is left that has missed writes.
    pub(super) stale: SlotSet,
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
        let absent = self.count_unseen(view);
        let has_copies = !own.in_sync.is_empty() || self.roles.slots_synced() > 0;
        let is_founder = own.kept == 0 && !has_copies && !is_newcomer && absent == 0;
        if is_founder {
            return Damage::default();
        }
        let mut restored: Vec<_> = self.roles.witnesses(view).collect();
        restored.retain(|(_, node)| node.clock != 0);
        let has_crashes = restored.iter().any(|(_, node)| node.has_crashed());
        let emptied = restored.extract_if(.., |(_, node)| node.lag.is_none()).count();
        let is_orderly = !restored.is_empty()
            && !has_crashes
            && absent == 0
            && !view.table.members.iter().any(MemberInfo::is_gone);
        let replicas = usize::from(view.table.facts.replicas);
        // This holds under any placement, even if the restored nodes are not on the ring yet.
        let has_all_slots = absent + emptied < replicas;
        let is_complete = |node: &Witness| {
            node.lag == Some(SnapshotLag::Complete) || node.is_current && !has_crashes
        };
        let is_doubtful = self.roles.is_snapshot_doubtful(view);
        let mut damage = Damage::default();
        for slot in slots.iter() {
            let shard = self.context.store.lock(slot);
            let header = shard.header(slot);
            let stale = usize::from(header.copy.is_stale())
                + attempt.other_copies.get(&slot).copied().unwrap_or(0);
            if header.copy.is_in_sync() || stale > 0 {
                // A merge of all copies has every write, as has a current snapshot.
                let is_restored = own.kept_slots.contains(slot) && !is_doubtful;
                if !header.copy.is_in_sync() && stale < replicas && !is_restored {
                    damage.stale.insert(slot);
                }
                continue;
            }
            if header.copy.as_of() != 0 {
                if is_doubtful {
                    damage.rolled_back.insert(slot);
                }
            } else if !is_orderly || restored.iter().all(|(_, node)| node.lists_empty_slots) {
                // No snapshot lists the slot. Some prove by that that it was empty.
                let mut proofs = restored.iter().filter(|(id, node)| {
                    let has_held = has_all_slots || absent == 0 && view.placement.holds(*id, slot);
                    has_held && !node.lists_empty_slots
                });
                if proofs.clone().next().is_none() {
                    damage.lost.insert(slot);
                } else if !proofs.any(|(_, node)| is_complete(node)) {
                    damage.rolled_back.insert(slot);
                }
            }
        }
        damage
    }

    /// Counts the members that have not appeared since the cluster's restart.
    fn count_unseen(&self, view: &View) -> usize {
        let mut unseen = self.roles.unseen_voters(view);
        // A member that an empty node has replaced is no voter any more.
        let identities = view.table.members.iter().map(|member| &member.identity);
        unseen.extend(identities.filter(|it| it.is_placeholder()).map(|it| it.node));
        unseen.len()
    }

    /// Records that `slots` have started without the absent members. `is_restored` says whether
    /// they all have the contents of this node's snapshot.
    pub(super) fn record_late_members(&self, view: &View, slots: &StartedSlots, is_restored: bool) {
        let absent = self.roles.unawaited_members(view);
        if absent.is_empty() || slots.all.is_empty() {
            return;
        }
        // The snapshots of one stop, or of one `SAVE`, differ a little in their times.
        let tolerance = match self.roles.warm_restart().lag() {
            Some(SnapshotLag::Complete) => RESIGN_WAIT + SAVE_SPREAD,
            Some(SnapshotLag::Behind) => SAVE_SPREAD,
            Some(SnapshotLag::Outlived) | None => Duration::ZERO,
        };
        let latest = self.roles.warm_restart().until().saturating_add(clock_span(tolerance));
        let resumption = Resumption {
            at: hlc::reading_at(self.context.wall()),
            complete_until: if is_restored { latest } else { 0 },
            is_provisional: self.roles.provisional.is_open(),
        };
        self.roles.record_resumption(&absent, resumption, slots);
    }
}
