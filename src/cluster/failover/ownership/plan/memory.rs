//! Postpones the syncs that would make a node evict, while memory is about to become free.
//!
//! When a new node replaces a member, the ring is one node short until it has joined. The others
//! would meanwhile copy slots that the new node then takes, and evict keys for them.

use std::collections::BTreeMap;

use chickadee_base::types::{MemberState, NodeId, Phase, Slot};
use chickadee_peer::wire::message::SlotReport;
use chickadee_store::Store;

use super::Plan;
use crate::failover::roles::reports::PeerReport;
use crate::view::View;

/// Removes the syncs of additional copies from a plan, if they do not fit but may do so soon.
pub(super) fn postpone_syncs(
    store: &Store,
    view: &View,
    own: &SlotReport,
    peers: &BTreeMap<NodeId, PeerReport>,
    plan: &mut Plan,
) {
    if plan.syncs.is_empty() || view.phase == Phase::Joining || !expects_relief(view, own, peers) {
        return;
    }
    let held = store.slots_where(|it| it.copy.is_in_sync() || it.copy.is_old());
    let missing = view.target.slots_of(view.me).count_outside(&held) as u64;
    let needed = store.used().saturating_mul(missing).checked_div(held.len() as u64).unwrap_or(0);
    if store.has_free(needed) {
        return;
    }
    for slots in plan.syncs.values_mut() {
        *slots = slots.iter().filter(|it| held.contains(*it) || view.has_custody(*it)).collect();
    }
    plan.syncs.retain(|_, slots| !slots.is_empty());
}

/// Returns whether this node will lose slots, without any other node waiting for its syncs.
fn expects_relief(view: &View, own: &SlotReport, peers: &BTreeMap<NodeId, PeerReport>) -> bool {
    let has_member_in = |phase| {
        view.others().any(|it| it.state == MemberState::Alive && it.identity.phase == phase)
    };
    // A returning node claims no slot before it has synced all others.
    let mut unserved = own.in_sync.clone();
    unserved.subtract(&own.primary);
    for peer in peers.values() {
        unserved.subtract(&peer.report.primary);
    }
    if has_member_in(Phase::Leaving)
        || has_member_in(Phase::Paused)
        || view.phase == Phase::Returning && !unserved.is_empty()
    {
        return false;
    }
    let is_spare = |slot: Slot| {
        view.replica_set(slot).all(|placed| {
            placed.is_serving_peer()
                && peers.get(&placed.node).is_some_and(|it| it.report.in_sync.contains(slot))
        })
    };
    has_member_in(Phase::Joining) || own.in_sync.iter().any(is_spare)
}
