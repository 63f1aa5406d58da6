//! The view: the members, the placement and the roster, as one node knows them at one moment. It is
//! published as one immutable value that hot paths read without a lock.
//!
//! A view says which node *should* hold a slot and be its primary. The slot's header says whether
//! this node *is* the primary.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use chickadee_base::ring::{Placement, RingMember};
use chickadee_base::types::{ClusterFacts, MemberState, NodeId, Phase, Slot, SlotSet};
use chickadee_peer::membership::service::{MemberInfo, MemberTable};
use chickadee_peer::wire::roster::Roster;
use xxhash_rust::xxh3::Xxh3Default;

use crate::fault_injection::Rule;
use crate::limits::SMALL_CLUSTER;
use crate::peers::link::Link;
use crate::peers::link::handle::ThreadHandles;
use crate::peers::link::peer_health::Liveness;

/// A ring member with its liveness and its replication link.
#[derive(Clone, Debug)]
pub struct Placed {
    /// The member's id.
    pub node: NodeId,
    /// The member's liveness.
    pub liveness: Liveness,
    /// The replication link to the member; `None` for this node itself.
    pub(super) link: Option<Arc<Link>>,
    pub(super) handles: ThreadHandles,
    is_active: bool,
    /// The slots for which it gets writes in this capacity; `None` if those are all of its replica
    /// sets.
    held: Option<SlotSet>,
}

impl Placed {
    /// Returns whether the member is a holder of a slot of its replica sets.
    #[inline]
    pub(super) fn holds(&self, slot: Slot) -> bool {
        self.held.as_ref().is_none_or(|held| held.contains(slot))
    }

    /// Returns whether the member is another node that is active and answers.
    #[inline]
    pub(super) fn is_serving_peer(&self) -> bool {
        self.is_active
            && self.liveness != Liveness::Gone
            && self.link.as_ref().is_some_and(|link| !link.health.is_unresponsive())
    }
}

/// The members and the placement, as this node knows them at one moment.
#[derive(Debug)]
pub struct View {
    /// This node.
    pub me: NodeId,
    /// The phase of this node.
    pub phase: Phase,
    /// The member table that the view was built from.
    pub table: Arc<MemberTable>,
    /// The assignment of slots to nodes.
    pub placement: Arc<Placement>,
    /// The voters and the holders.
    pub roster: Arc<Roster>,
    /// The placement that is expected once this node is on the ring. In a *mass join*, where more
    /// than `SMALL_CLUSTER` nodes join at once, it includes the other joining nodes. It equals
    /// `placement` unless this node is joining.
    pub target: Arc<Placement>,
    /// The members of `placement`, in its order.
    placed: Vec<Placed>,
    /// The other holders of slots whose replica sets they are not in: joining and former replicas.
    surplus: Vec<Placed>,
    live_fingerprint: u64,
    /// Whether `target` leaves out all other joining members, even in a mass join.
    joins_alone: bool,
}

fn fingerprint_of_live(table: &MemberTable) -> u64 {
    let mut hasher = Xxh3Default::new();
    live_members_in(table).for_each(|node| hasher.update(&node.0.to_le_bytes()));
    hasher.digest()
}

fn live_members_in(table: &MemberTable) -> impl Iterator<Item = NodeId> + '_ {
    let is_present = |member: &&MemberInfo| liveness_of(member) != Liveness::Gone;
    table.members.iter().filter(is_present).map(|member| member.identity.node)
}

/// Returns the liveness of a member.
pub(super) fn liveness_of(member: &MemberInfo) -> Liveness {
    match member.state {
        MemberState::Alive => Liveness::Alive,
        MemberState::Suspect => Liveness::Suspect,
        MemberState::Dead | MemberState::Left => Liveness::Gone,
    }
}

/// Returns whether slots are assigned to a member. A paused member normally keeps its slots. But if
/// each slot has only one copy, it is assigned none: it hands its slots over before it stops, and
/// gets them back when it returns.
fn is_placed(table: &MemberTable, member: &MemberInfo) -> bool {
    let only_copies = table.facts.replicas == 1;
    member.is_placed()
        && member.identity.weight.get() > 0
        && !(only_copies && member.identity.phase == Phase::Paused)
}

fn ring_member(member: &MemberInfo) -> RingMember {
    RingMember {
        node: member.identity.node,
        weight: member.identity.weight,
        zone: member.identity.zone,
    }
}

/// Returns the members with which a joining node expects to enter the ring, including itself.
///
/// Usually that is only the node itself. It then syncs every slot that it could be assigned, in
/// whatever order the joining nodes become active. In a mass join (more than `SMALL_CLUSTER`
/// joining members), that would be far more slots than the node finally keeps, so all joining
/// members are returned unless `alone` is set. If one of them then becomes active before the
/// others, it is assigned more slots than it has synced. It syncs the additional slots as it would
/// after the death of a member.
fn joining_together(table: &MemberTable, alone: bool) -> Vec<&MemberInfo> {
    let is_joining = |it: &&MemberInfo| {
        it.identity.phase == Phase::Joining && !it.is_gone() && it.identity.weight.get() > 0
    };
    let mut joiners: Vec<_> = table.members.iter().filter(is_joining).collect();
    if joiners.len() <= SMALL_CLUSTER || alone {
        joiners.retain(|it| it.identity.node == table.me);
    }
    joiners
}

/// Assigns a custodian to each slot of which every replica set member is paused or dead, and at
/// least one is paused. If all are dead, the slot gets no custodian, because there is no copy to
/// hand over.
fn with_custodians(placement: Placement, table: &MemberTable) -> Placement {
    let is_paused = |member: &MemberInfo| member.identity.phase == Phase::Paused;
    let members: Vec<&MemberInfo> =
        placement.members().iter().filter_map(|member| table.get(member.node)).collect();
    if Rule::Custody.is_broken() || !members.iter().copied().any(is_paused) {
        return placement;
    }
    let is_absent = |member: &MemberInfo| is_paused(member) || member.is_gone();
    let needs_one = |set: &[u16]| {
        let mut set = set.iter().filter_map(|index| members.get(usize::from(*index)).copied());
        set.clone().all(is_absent) && set.any(is_paused)
    };
    placement.with_custodians(needs_one, || {
        let staying =
            members.iter().filter(|it| it.identity.phase == Phase::Active && !it.is_gone());
        let staying: Vec<RingMember> = staying.copied().map(ring_member).collect();
        Placement::compute(&staying, 1, table.facts.virtual_nodes)
    })
}

impl View {
    /// Builds the view of a member table. Reuses the placement of `last` if its inputs are the
    /// same.
    pub(super) fn build(
        table: Arc<MemberTable>,
        roster: Arc<Roster>,
        links: &BTreeMap<NodeId, Arc<Link>>,
        last: Option<&Self>,
    ) -> Self {
        Self::build_for_join(table, roster, links, last, last.is_some_and(|last| last.joins_alone))
    }

    /// Returns this view with a `target` that leaves out the other joining members. Later views
    /// that are built from the result leave them out too.
    pub(super) fn without_other_joiners(&self, links: &BTreeMap<NodeId, Arc<Link>>) -> Self {
        Self::build_for_join(
            Arc::clone(&self.table),
            Arc::clone(&self.roster),
            links,
            Some(self),
            true,
        )
    }

    /// Returns whether `target` has other joining members.
    pub(super) fn counts_on_other_joiners(&self) -> bool {
        self.target.members().len() > self.placement.members().len() + 1
    }

    /// Returns whether another copy of a slot is away or still catching up.
    #[inline]
    pub(crate) fn has_absent_copy(&self, slot: Slot) -> bool {
        self.table.members.len() > 1
            && self.replica_set(slot).any(|it| it.node != self.me && !it.is_serving_peer())
    }

    fn build_for_join(
        table: Arc<MemberTable>,
        roster: Arc<Roster>,
        links: &BTreeMap<NodeId, Arc<Link>>,
        last: Option<&Self>,
        joins_alone: bool,
    ) -> Self {
        let me = table.me;
        let phase = table.get(me).map_or(Phase::Joining, |own| own.identity.phase);
        let on_ring = table.members.iter().filter(|it| table.formed && is_placed(&table, it));
        let ring: Vec<RingMember> = on_ring.map(ring_member).collect();
        let may_need_custodians = table.members.iter().any(|it| it.identity.phase == Phase::Paused);
        let place = |members: &[RingMember], known: Option<&Arc<Placement>>| {
            let ClusterFacts { replicas, virtual_nodes, .. } = table.facts;
            if let Some(old) = known
                && !may_need_custodians
                && old.is_of(members, replicas, virtual_nodes)
            {
                return Arc::clone(old);
            }
            let placement = Placement::compute(members, replicas, virtual_nodes);
            let placement = with_custodians(placement, &table);
            match known {
                Some(old) if old.id() == placement.id() => Arc::clone(old),
                _ => Arc::new(placement),
            }
        };
        let placement = place(&ring, last.map(|view| &view.placement));
        let target = if phase == Phase::Joining && table.formed {
            let mut with_me = ring;
            with_me.extend(joining_together(&table, joins_alone).into_iter().map(ring_member));
            place(&with_me, last.map(|view| &view.target))
        } else {
            Arc::clone(&placement)
        };
        let placed_as = |node: NodeId, held| Placed {
            node,
            liveness: table.get(node).map_or(Liveness::Gone, liveness_of),
            link: links.get(&node).cloned(),
            handles: ThreadHandles::default(),
            is_active: table.get(node).is_some_and(|it| it.identity.phase == Phase::Active),
            held,
        };
        let placed = placement.members().iter().map(|member| {
            let held = &*roster.slots_of(member.node);
            let lacks_some = placement.slots_of(member.node).count_outside(held) > 0;
            placed_as(member.node, lacks_some.then(|| held.clone()))
        });
        let surplus = roster.holders.iter().filter_map(|(node, held)| {
            let mut held = held.clone();
            held.subtract(placement.slots_of(*node));
            (*node != me && !held.is_empty()).then(|| placed_as(*node, Some(held)))
        });
        let (placed, surplus) = (placed.collect(), surplus.collect());
        let live_fingerprint = fingerprint_of_live(&table);
        Self {
            me,
            phase,
            table,
            placement,
            roster,
            target,
            placed,
            surplus,
            live_fingerprint,
            joins_alone,
        }
    }

    /// Returns the members of a slot's replica set, the preferred primary first.
    pub(crate) fn replica_set(&self, slot: Slot) -> impl Iterator<Item = &Placed> {
        self.placement
            .replicas(slot)
            .iter()
            .filter_map(|index| self.placed.get(usize::from(*index)))
    }

    /// Returns whether this node is the custodian of a slot.
    pub(super) fn has_custody(&self, slot: Slot) -> bool {
        self.placement.custodian(slot) == Some(self.me)
    }

    /// Returns whether another member is paused and still on the ring.
    pub(super) fn has_paused_member(&self) -> bool {
        let mut others = self.table.members.iter().filter(|it| it.identity.node != self.me);
        others.any(|member| member.identity.phase == Phase::Paused && member.is_placed())
    }

    /// Returns the liveness of a node. A node that is not a member counts as gone.
    pub(crate) fn liveness(&self, node: NodeId) -> Liveness {
        self.table.get(node).map_or(Liveness::Gone, liveness_of)
    }

    /// Returns the members that are alive or suspect in this view, including this node.
    pub(super) fn live_members(&self) -> Vec<NodeId> {
        live_members_in(&self.table).collect()
    }

    /// Returns a hash of [`Self::live_members`], by which two nodes compare their sets.
    pub(super) const fn live_fingerprint(&self) -> u64 {
        self.live_fingerprint
    }

    /// Returns those of a peer's live members that are dead or unknown in this view. Such a member
    /// may still be the primary of a slot that seems to have none here.
    pub(super) fn missing_among(&self, live: &[NodeId]) -> impl Iterator<Item = NodeId> {
        live.iter()
            .copied()
            .filter(|node| self.table.get(*node).is_none_or(|it| it.state == MemberState::Dead))
    }

    /// Returns the phase that a member last announced.
    pub(super) fn phase_of(&self, node: NodeId) -> Option<Phase> {
        Some(self.table.get(node)?.identity.phase)
    }

    /// Returns the other members that are alive or suspect.
    pub fn others(&self) -> impl Iterator<Item = &MemberInfo> {
        self.table
            .members
            .iter()
            .filter(|member| member.identity.node != self.me)
            .filter(|member| liveness_of(member) != Liveness::Gone)
    }

    /// Returns the other members that may have clients. A dead member counts unless it has stopped
    /// or was replaced, because it may only be cut off.
    pub(super) fn members_with_clients(&self) -> impl Iterator<Item = &MemberInfo> {
        let members = &self.table.members;
        members.iter().filter(|it| it.identity.node != self.me).filter(move |member| {
            let is_successor = |it: &MemberInfo| {
                it.state == MemberState::Alive && it.meta.is_some() && it.name() == member.name()
            };
            match member.state {
                MemberState::Alive | MemberState::Suspect => true,
                MemberState::Dead => {
                    member.identity.phase != Phase::Paused && !members.iter().any(is_successor)
                }
                MemberState::Left => false,
            }
        })
    }

    /// Returns the ids of [`Self::others`].
    pub(super) fn peers(&self) -> impl Iterator<Item = NodeId> {
        self.others().map(|member| member.identity.node)
    }

    /// Returns the other joining members, if this node is joining a cluster that has more than
    /// `SMALL_CLUSTER` members in any phase, at least one of them active and alive. This node needs
    /// nothing from other joining members, and if there are many, the calls between them would
    /// starve the few nodes that serve the syncs.
    pub(super) fn fellow_joiners(&self) -> BTreeSet<NodeId> {
        let in_phase = |phase| self.others().filter(move |it| it.identity.phase == phase);
        let is_mass_join = self.phase == Phase::Joining
            && self.table.members.len() > SMALL_CLUSTER
            && in_phase(Phase::Active).any(|it| it.state == MemberState::Alive);
        in_phase(Phase::Joining).filter(|_| is_mass_join).map(|it| it.identity.node).collect()
    }

    /// Returns the other holders of a slot, each with its link. They get its writes.
    #[inline]
    pub(super) fn holders(&self, slot: Slot) -> impl Iterator<Item = (&Placed, &Arc<Link>)> {
        let candidates = self.replica_set(slot).chain(&self.surplus);
        candidates.filter_map(move |it| Some((it, it.link.as_ref().filter(|_| it.holds(slot))?)))
    }

    /// Returns the links to the other holders of a slot.
    pub(super) fn links(&self, slot: Slot) -> impl Iterator<Item = &Arc<Link>> {
        self.holders(slot).map(|(_, link)| link)
    }

    /// Returns the number of members on the ring, including those of weight 0.
    pub fn ring_size(&self) -> usize {
        let only_votes =
            |it: &&MemberInfo| self.table.formed && it.is_placed() && it.identity.weight.get() == 0;
        self.placement.members().len() + self.table.members.iter().filter(only_votes).count()
    }

    /// Returns whether another node holds a slot whose replica set it is not in.
    pub(super) const fn has_surplus_holders(&self) -> bool {
        !self.surplus.is_empty()
    }

    /// Returns a node's name, or its id if no name is known.
    pub fn name_of(&self, node: NodeId) -> String {
        let voter = self.roster.voters.iter().find(|voter| voter.node == node);
        let as_voter = || voter.map_or_else(|| node.to_string(), |voter| voter.name.to_string());
        self.table.get(node).filter(|it| it.meta.is_some()).map_or_else(as_voter, MemberInfo::name)
    }

    /// Returns whether there are other members that have not left, and none of them is alive.
    pub(super) fn is_alone(&self) -> bool {
        let mut others = self.table.members.iter().filter(|it| it.identity.node != self.me);
        let lost = others.clone().any(|it| it.state != MemberState::Left);
        lost && others.all(|it| liveness_of(it) != Liveness::Alive)
    }

    /// Returns whether any other member is neither gone nor paused.
    pub(super) fn expects_answers(&self) -> bool {
        self.others().any(|member| member.identity.phase != Phase::Paused)
    }

    /// Returns the address at which peers reach a node.
    pub fn peer_address(&self, node: NodeId) -> Option<SocketAddr> {
        Some(self.table.get(node)?.meta.as_ref()?.peer)
    }
}
