//! Decides which absent members are *dispensable*: they need not wait for room.
//!
//! | situation | dispensable |
//! |---|---|
//! | The copies of all absent members fit into the other nodes. | all |
//! | A slot needs all its copies to accept writes, as with only one. | all |
//! | For `ring_grace`, a slot has had too few copies to accept writes, or the node no quorum. | all |
//! | Another member leaves. It would wait for the absent ones to take its copies. | all |
//! | New nodes on the ring have as much memory as the absent ones had. | all |
//! | A node on the ring has the name of an absent member. | that one |
//!
//! The last two rows serve a cache that is always full, into which nothing ever fits. They apply
//! once the older nodes have dropped the copies that the new ones have taken.
//!
//! # Decision: a successor joins beside the member whose name it takes
//!
//! A join only takes slots from the other nodes, and a removal only adds some. In that order, no
//! node ever holds more than it does before or after both. The price: two members share a name
//! during the sync.
//!
//! *Rejected:* one change of the ring for both. The successor has another id and so other slots.
//! The other nodes would receive their new slots before they had dropped the old ones.

use std::collections::BTreeSet;

use chickadee_base::types::{Instant, MemberState, NodeId, Phase};
use chickadee_peer::membership::service::{MemberInfo, MemberTable};

use super::forecast::{Forecast, Survey};

/// Returns the members that have a place on the ring, but are dead or stopping. Placeholders belong
/// to the wait of a restarted cluster.
pub fn absent_members(table: &MemberTable) -> BTreeSet<NodeId> {
    let is_absent = |it: &&MemberInfo| {
        (it.state == MemberState::Dead || it.identity.phase == Phase::Paused)
            && it.is_placed()
            && !it.identity.is_placeholder()
    };
    table.members.iter().filter(is_absent).map(|it| it.identity.node).collect()
}

/// Returns the running member that has taken the name of a dead one.
pub fn successor_of<'t>(table: &'t MemberTable, dead: &MemberInfo) -> Option<&'t MemberInfo> {
    let name = &dead.meta.as_ref().filter(|_| dead.state == MemberState::Dead)?.name;
    let has_name = |it: &MemberInfo| it.meta.as_ref().is_some_and(|meta| meta.name == *name);
    table.members.iter().find(|it| !it.is_gone() && has_name(it))
}

/// The result of a review.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RoomDecision {
    /// The absent members that need not keep their places.
    pub dispensable: BTreeSet<NodeId>,
    /// What the removal of all absent members would cost.
    pub forecast: Forecast,
}

/// The wait for one set of absent members.
#[derive(Debug)]
pub struct RoomWait {
    absent: BTreeSet<NodeId>,
    /// The members on the ring when the wait began.
    first_ring: BTreeSet<NodeId>,
    /// The time since which some slot has accepted no writes.
    blocked_since: Option<Instant>,
}

impl RoomWait {
    /// Begins the wait for the absent members of a table.
    pub fn begin(table: &MemberTable) -> Self {
        let ring = table.members.iter().filter(|member| member.is_placed());
        Self {
            absent: absent_members(table),
            first_ring: ring.map(|member| member.identity.node).collect(),
            blocked_since: None,
        }
    }

    /// Returns the members that are awaited.
    pub const fn absent(&self) -> &BTreeSet<NodeId> {
        &self.absent
    }

    /// Decides on the absent members.
    pub fn review(&mut self, survey: &Survey, now: Instant) -> RoomDecision {
        let table = &survey.view.table;
        // A removal cannot be undone, so a failover or a short split must not cause one.
        self.blocked_since = (!survey.serves_all()).then(|| self.blocked_since.unwrap_or(now));
        let is_blocked = self.blocked_since.is_some_and(|at| at + table.facts.ring_grace <= now);
        if is_blocked || self.has_leaver(table) || !survey.tolerates_absence() {
            return RoomDecision { dispensable: self.absent.clone(), ..RoomDecision::default() };
        }
        if !survey.is_complete() {
            return RoomDecision::default();
        }
        let forecast = survey.forecast(&self.absent);
        let mut dispensable = self.absent.clone();
        if !forecast.short.is_empty() {
            let is_settled = !survey.has_surplus(&self.absent);
            let are_all_replaced = self.is_memory_replaced(survey);
            let has_successor = |node: &NodeId| {
                let successor = table.get(*node).and_then(|dead| successor_of(table, dead));
                successor.is_some_and(MemberInfo::is_placed)
            };
            dispensable.retain(|node| is_settled && (are_all_replaced || has_successor(node)));
        }
        RoomDecision { dispensable, forecast }
    }

    /// Returns whether a running member gives up its place. A joiner that stops has none.
    fn has_leaver(&self, table: &MemberTable) -> bool {
        let mut running = table.members.iter().filter(|it| !it.is_gone()).map(|it| &it.identity);
        running.any(|it| it.phase == Phase::Leaving && self.first_ring.contains(&it.node))
    }

    /// Returns whether the nodes that have got onto the ring have the memory of the absent ones.
    fn is_memory_replaced(&self, survey: &Survey) -> bool {
        let ring = survey.view.placement.members().iter().map(|member| member.node);
        let new = ring.filter(|node| !self.first_ring.contains(node));
        let gained: u64 = new.filter_map(|node| Some(survey.nodes.get(&node)?.limit)).sum();
        let lost: Option<u64> = self.absent.iter().map(|it| survey.last_limits.get(it)).sum();
        lost.is_some_and(|lost| gained >= lost)
    }
}
