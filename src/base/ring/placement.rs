//! The table that maps each slot to its replica set.
//!
//! A slot's position on the ring follows from its number, so that neighbouring slots share a
//! replica set and `CLUSTER SLOTS` stays short. Slots are placed in ascending order. Each walks the
//! ring clockwise and takes the first members that satisfy three rules:
//!
//! - no member holds more than 1.10 × its weighted share of all copies;
//! - no member is the preferred primary of more than 1.10 × its share of the slots;
//! - no two copies are in the same zone.
//!
//! If no member satisfies all three, the zone rule is dropped, and then the others: a slot always
//! gets its copies if there are enough members.
//!
//! For the first two rules, every computation starts with all members empty, and ignores the
//! cluster's earlier placements. If it started from an earlier placement, new members would get too
//! few slots, and nodes that had seen different placements would compute different results.
//!
//! # Decision: a slot's ring position is its number
//!
//! `CLUSTER SLOTS` then has hundreds of ranges instead of over ten thousand. Balance and movement
//! are unaffected.
//!
//! *Rejected:* hashing the slot number.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::tokens::{Token, tokens};
use crate::types::{NodeId, SLOTS, Slot, SlotSet, Weight};

/// The version of the placement function, which is part of the placement id. Increment it on any
/// change.
const FORMAT: u32 = 1;
/// The maximum load of a member, in percent of its share.
const BOUND_PERCENT: u64 = 110;
/// A token refers to its member by a 16-bit index.
const MEMBERS_MAX: usize = u16::MAX as usize;

/// Stands in the table in place of the custodian's index, for a slot that has no custodian.
const NO_MEMBER: u16 = u16::MAX;

/// The properties of a member that placement depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RingMember {
    /// Its id.
    pub node: NodeId,
    /// Its share of the slots.
    pub weight: Weight,
    /// A 32-bit tag derived from its zone's name. 0 means no zone: the member shares a zone with no
    /// other.
    pub zone: u32,
}

/// The hash of a placement's inputs. Equal ids mean equal tables; ids have no order.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PlacementId(u64);

impl PlacementId {
    fn of(members: &[RingMember], replicas: u8, virtual_nodes: u16) -> Self {
        let mut bytes = Vec::with_capacity(7 + members.len() * 21);
        bytes.extend(FORMAT.to_le_bytes());
        bytes.push(replicas);
        bytes.extend(virtual_nodes.to_le_bytes());
        for member in members {
            bytes.extend(member.node.0.to_le_bytes());
            bytes.push(member.weight.get());
            bytes.extend(member.zone.to_le_bytes());
        }
        Self(xxh3_64(&bytes))
    }

    /// Returns the id as a number.
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl fmt::Display for PlacementId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for PlacementId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PlacementId({self})")
    }
}

/// The replica set of every slot, with the preferred primary first.
#[derive(Clone)]
pub struct Placement {
    members: Vec<RingMember>,
    /// `stride` member indexes per slot: `width` for the slot's copies, including the preferred
    /// primary's. If any slot has a custodian, every slot has one more index: that of its
    /// custodian, or `NO_MEMBER`.
    table: Vec<u16>,
    width: usize,
    stride: usize,
    sharing_zone: usize,
    id: PlacementId,
    /// The slots of each member, followed by one empty set that stands for every node that is not
    /// on the ring.
    slots: Vec<SlotSet>,
}

/// Returns the members in the order of their ids, each once.
fn normalized(members: &[RingMember]) -> Vec<RingMember> {
    let mut members = members.to_vec();
    members.sort_unstable();
    members.dedup_by_key(|member| member.node);
    members.truncate(MEMBERS_MAX);
    members
}

impl Placement {
    /// Computes the placement of these members, given in any order. `replicas` counts all copies,
    /// including the primary's. A duplicate node id counts once; members beyond 65,535 are ignored.
    pub fn compute(members: &[RingMember], replicas: u8, virtual_nodes: u16) -> Self {
        let members = normalized(members);
        let id = PlacementId::of(&members, replicas, virtual_nodes);
        let width = usize::from(replicas).min(members.len());
        let mut table = Vec::with_capacity(width * usize::from(SLOTS));
        let mut sharing_zone = 0;
        if width > 0 {
            let tokens = tokens(&members, virtual_nodes);
            let mut walk = Walk::new(&members, &tokens, width);
            for slot in Slot::all() {
                sharing_zone += usize::from(walk.place(slot, &mut table));
            }
        }
        Self { members, table, width, stride: width, sharing_zone, id, slots: Vec::new() }.indexed()
    }

    /// Returns whether [`Placement::compute`] gives this placement for these inputs.
    pub fn is_of(&self, members: &[RingMember], replicas: u8, virtual_nodes: u16) -> bool {
        self.id == PlacementId::of(&normalized(members), replicas, virtual_nodes)
    }

    /// Appends a custodian to each replica set that satisfies `needs_one`. The custodian is the
    /// slot's preferred primary in `candidates`, which is computed only if some set needs it.
    #[must_use]
    pub fn with_custodians(
        self,
        needs_one: impl Fn(&[u16]) -> bool,
        candidates: impl FnOnce() -> Self,
    ) -> Self {
        if self.width == 0 || !Slot::all().any(|slot| needs_one(self.replicas(slot))) {
            return self;
        }
        let candidates = candidates();
        if candidates.width == 0 {
            return self;
        }
        let stride = self.width + 1;
        let mut table = Vec::with_capacity(stride * usize::from(SLOTS));
        let mut inputs = self.id.0.to_le_bytes().to_vec();
        for slot in Slot::all() {
            let set = self.replicas(slot);
            let custodian = candidates.replica_set(slot).next().filter(|_| needs_one(set));
            let custodian = custodian.and_then(|node| self.index_of(node)).unwrap_or(NO_MEMBER);
            table.extend_from_slice(set);
            table.push(custodian);
            inputs.extend(custodian.to_le_bytes());
        }
        Self { table, stride, id: PlacementId(xxh3_64(&inputs)), ..self }.indexed()
    }

    /// Derives the slots of each member from the table.
    fn indexed(self) -> Self {
        let mut slots = vec![SlotSet::new(); self.members.len() + 1];
        for slot in Slot::all() {
            for index in self.replicas(slot) {
                slots[usize::from(*index)].insert(slot);
            }
        }
        Self { slots, ..self }
    }

    /// Returns whether any slot has a custodian.
    pub const fn has_custodians(&self) -> bool {
        self.stride > self.width
    }

    /// Returns the custodian of a slot, if it has one.
    pub fn custodian(&self, slot: Slot) -> Option<NodeId> {
        self.replicas(slot).get(self.width).map(|index| self.node(*index))
    }

    /// Returns a placement without members.
    #[cfg(test)]
    pub(crate) fn empty(replicas: u8, virtual_nodes: u16) -> Self {
        Self::compute(&[], replicas, virtual_nodes)
    }

    /// Returns the members, sorted by node id.
    pub fn members(&self) -> &[RingMember] {
        &self.members
    }

    /// Returns the replica set of a slot as indexes into [`Placement::members`], with the preferred
    /// primary first and the custodian, if any, last. It is empty only if there are no members.
    pub fn replicas(&self, slot: Slot) -> &[u16] {
        let start = slot.index() * self.stride;
        match &self.table[start..start + self.stride] {
            [set @ .., NO_MEMBER] | set => set,
        }
    }

    /// Iterates over the replica set of a slot, with the preferred primary first.
    pub fn replica_set(&self, slot: Slot) -> impl ExactSizeIterator<Item = NodeId> + '_ {
        self.replicas(slot).iter().map(|index| self.node(*index))
    }

    /// Returns the node of one of this placement's member indexes.
    pub fn node(&self, index: u16) -> NodeId {
        self.members[usize::from(index)].node
    }

    /// Returns the member index of a node; `None` if it is not on the ring.
    pub fn index_of(&self, node: NodeId) -> Option<u16> {
        let index = self.members.binary_search_by_key(&node, |member| member.node).ok()?;
        u16::try_from(index).ok()
    }

    /// Returns whether the node is in the slot's replica set.
    pub fn holds(&self, node: NodeId, slot: Slot) -> bool {
        self.replica_set(slot).any(|holder| holder == node)
    }

    /// Returns the slots whose replica sets have the node.
    pub fn slots_of(&self, node: NodeId) -> &SlotSet {
        &self.slots[self.index_of(node).map_or(self.members.len(), usize::from)]
    }

    /// Returns the hash of the inputs.
    pub const fn id(&self) -> PlacementId {
        self.id
    }

    /// Counts the slots that have all their copies in one zone, by the zone's tag. It counts none
    /// if no placement could do better: with only one zone, or only one copy.
    pub fn slots_in_one_zone(&self) -> BTreeMap<u32, u32> {
        let mut counts = BTreeMap::new();
        if self.sharing_zone == 0 || self.members.windows(2).all(|it| it[0].zone == it[1].zone) {
            return counts;
        }
        for set in self.table.chunks(self.stride) {
            let mut zones = set[..self.width].iter().map(|it| self.members[usize::from(*it)].zone);
            if let Some(first @ 1..) = zones.next()
                && zones.all(|zone| zone == first)
            {
                *counts.entry(first).or_default() += 1;
            }
        }
        counts
    }

    /// Returns the number of slots that have two copies in one zone.
    pub const fn sharing_zone(&self) -> usize {
        self.sharing_zone
    }
}

impl fmt::Debug for Placement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Placement({}, {} members, {} copies)", self.id, self.members.len(), self.width)
    }
}

/// The number of copies and preferred primary roles that each member may still take.
struct RemainingCapacity {
    copies: Vec<u32>,
    preferred: Vec<u32>,
}

/// The constraints on choosing a member, tried in this order.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rule {
    BoundAndZones,
    Bound,
    Neither,
}

/// The state of one computation: the ring, each member's remaining capacity, and the progress of
/// the clockwise walk. Consecutive slots that start at the same token reuse the members that the
/// walk has already found.
struct Walk<'a> {
    members: &'a [RingMember],
    tokens: &'a [Token],
    width: usize,
    /// The number of distinct zones; a member without a zone counts as its own.
    zones: usize,
    remaining: RemainingCapacity,
    /// The index of the token at which the walk starts.
    start: usize,
    /// The number of tokens walked.
    walked: usize,
    /// The distinct members encountered so far, in order.
    met: Vec<u16>,
    /// For each member, whether it has been encountered.
    seen: Vec<bool>,
}

impl<'a> Walk<'a> {
    fn new(members: &'a [RingMember], tokens: &'a [Token], width: usize) -> Self {
        let left = RemainingCapacity { copies: caps(members, width), preferred: caps(members, 1) };
        let mut zones: Vec<_> = members.iter().map(zone_of).collect();
        zones.sort_unstable();
        zones.dedup();
        let seen = vec![false; members.len()];
        Self {
            members,
            tokens,
            width,
            zones: zones.len(),
            remaining: left,
            start: 0,
            walked: 0,
            met: Vec::new(),
            seen,
        }
    }

    /// Appends the replica set of `slot` to the table. Returns whether two copies share a zone.
    fn place(&mut self, slot: Slot, table: &mut Vec<u16>) -> bool {
        self.start_at(position(slot));
        let first = table.len();
        let mut shares = false;
        for _ in 0..self.width {
            let Some(index) = self.pick(&table[first..]) else { break };
            let member = usize::from(index);
            shares |= self.shares_zone(index, &table[first..]);
            self.remaining.copies[member] = self.remaining.copies[member].saturating_sub(1);
            if table.len() == first {
                self.remaining.preferred[member] =
                    self.remaining.preferred[member].saturating_sub(1);
            }
            table.push(index);
        }
        shares
    }

    fn start_at(&mut self, position: u64) {
        let start = self.tokens.partition_point(|(token, _)| *token < position);
        let start = if start == self.tokens.len() { 0 } else { start };
        if start == self.start {
            return;
        }
        self.start = start;
        self.walked = 0;
        for index in self.met.drain(..) {
            self.seen[usize::from(index)] = false;
        }
    }

    fn pick(&mut self, chosen: &[u16]) -> Option<u16> {
        let rules: &[Rule] = if chosen.len() < self.zones {
            &[Rule::BoundAndZones, Rule::Bound, Rule::Neither]
        } else {
            // There are already as many copies as zones, so a search for another zone would walk
            // the whole ring in vain.
            &[Rule::Bound, Rule::Neither]
        };
        rules.iter().find_map(|rule| self.first(*rule, chosen))
    }

    fn first(&mut self, rule: Rule, chosen: &[u16]) -> Option<u16> {
        let mut nth = 0;
        while let Some(index) = self.nth_member(nth) {
            if self.fits(index, rule, chosen) {
                return Some(index);
            }
            nth += 1;
        }
        None
    }

    /// Returns the nth distinct member clockwise, extending the walk as needed, at most once
    /// around.
    fn nth_member(&mut self, nth: usize) -> Option<u16> {
        while self.met.len() <= nth
            && self.met.len() < self.members.len()
            && self.walked < self.tokens.len()
        {
            let mut at = self.start + self.walked;
            if at >= self.tokens.len() {
                at -= self.tokens.len();
            }
            self.walked += 1;
            let (_, index) = self.tokens[at];
            let seen = &mut self.seen[usize::from(index)];
            if !*seen {
                *seen = true;
                self.met.push(index);
            }
        }
        self.met.get(nth).copied()
    }

    fn fits(&self, index: u16, rule: Rule, chosen: &[u16]) -> bool {
        if chosen.contains(&index) {
            return false;
        }
        let member = usize::from(index);
        let bounded = self.remaining.copies[member] > 0
            && (!chosen.is_empty() || self.remaining.preferred[member] > 0);
        match rule {
            Rule::BoundAndZones => bounded && !self.shares_zone(index, chosen),
            Rule::Bound => bounded,
            Rule::Neither => true,
        }
    }

    fn shares_zone(&self, index: u16, chosen: &[u16]) -> bool {
        let zone = self.members[usize::from(index)].zone;
        zone != 0 && chosen.iter().any(|other| self.members[usize::from(*other)].zone == zone)
    }
}

/// Returns the middle of the slot's arc of the ring.
const fn position(slot: Slot) -> u64 {
    (slot.get() as u64) << 50 | 1 << 49
}

/// Returns a key that identifies a member's zone: its tag, or its node id if it has no zone.
fn zone_of(member: &RingMember) -> (u32, u128) {
    (member.zone, if member.zone == 0 { member.node.0 } else { 0 })
}

/// Returns the maximum number of copies for each member, given `copies` copies per slot: 1.10 × its
/// weighted share, rounded up, and at most one copy of each slot. If a member's share exceeds one
/// copy of each slot, the excess is divided among the other members, again by weight.
fn caps(members: &[RingMember], copies: usize) -> Vec<u32> {
    let slots = u64::from(SLOTS);
    let mut caps = vec![SLOTS.into(); members.len()];
    let mut by_weight: Vec<usize> = (0..members.len()).collect();
    by_weight.sort_unstable_by_key(|index| std::cmp::Reverse(members[*index].weight));
    let weight_of = |index: usize| u64::from(members[index].weight.get());
    let mut weights: u64 = (0..members.len()).map(weight_of).sum();
    let mut remaining = slots * copies as u64;
    for index in by_weight {
        let weight = weight_of(index);
        if remaining * weight >= slots * weights {
            // This member's share is one copy of every slot. The other members divide the rest.
            remaining -= slots;
            weights -= weight;
        } else {
            let cap = (remaining * weight * BOUND_PERCENT).div_ceil(weights * 100).min(slots);
            caps[index] = u32::try_from(cap).unwrap_or(u32::MAX);
        }
    }
    caps
}
