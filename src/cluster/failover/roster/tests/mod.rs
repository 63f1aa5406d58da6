//! Tests of the roster's rules. `model` checks the agreement, and the others are tables of cases.

#![expect(
    clippy::redundant_closure_for_method_calls,
    reason = "the path of a method is not generic over the lifetime of `Attendance`"
)]

mod amendments;
mod histories;
mod holders;
mod model;
mod voters;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chickadee_base::types::{MemberState, NodeId, Phase, Slot, SlotSet};
use chickadee_peer::membership::service::{MemberInfo, MemberTable};
use chickadee_peer::wire::message::SlotReport;
use chickadee_peer::wire::roster::{Amendment, Load, Rank, Roster, RosterId, RosterStatus};

use super::attendance::{Attendance, Attendee};
use crate::tests::{meta, running_under, strike, table_of, view_of, voter};
use crate::view::View;

fn nodes(ids: &[u128]) -> BTreeSet<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

fn slots(numbers: &[u16]) -> SlotSet {
    numbers.iter().copied().filter_map(Slot::new).collect()
}

const fn rank(number: u64, clock: u64) -> Rank {
    Rank { number, clock }
}

fn voter_ids(roster: &Roster) -> Vec<u128> {
    roster.voter_ids().map(|node| node.0).collect()
}

/// What has happened to a node.
#[derive(Clone, Copy, Debug)]
enum Event {
    /// Its report has not arrived in time.
    Late,
    /// It answers no ping of this node, but a witness reaches it.
    Silent,
    /// No node reaches it.
    Unreachable,
    Dead,
    /// It is dead, and `ring_grace` has passed.
    OffRing,
    Left,
    /// It is not in the member table.
    Unknown,
    /// It is dead, and an empty node with its id plus 10 has taken its name.
    Replaced,
    /// It has begun to pause, and still answers.
    Stopping,
    /// It has begun to leave, and still answers.
    Leaving,
    /// It has paused and exited.
    Stopped,
    /// It has restarted without a snapshot.
    Empty,
    /// It has restarted with its final snapshot, and refuses writes.
    Sealed,
    Loading,
    /// Its load makes no progress.
    Stalled,
}

/// The input of a round in a cluster with two copies of each slot. Node 0 is the senior voter.
#[derive(Clone)]
struct Scene {
    table: MemberTable,
    roster: Roster,
    present: BTreeMap<NodeId, Attendee>,
    silent: BTreeSet<NodeId>,
    unreachable: BTreeSet<NodeId>,
    misses_members: bool,
    /// The last view, whose placement the next one may reuse.
    settled: Arc<View>,
}

impl Scene {
    /// Returns a settled cluster, as node 0 sees it.
    fn of(size: u128) -> Self {
        let members: Vec<_> = (0..size).map(|node| (node, Phase::Active)).collect();
        let mut table = table_of(NodeId(0), &members);
        table.members.iter_mut().for_each(|it| it.meta = Some(meta(it.identity.node).into()));
        let view = Arc::new(view_of(table.clone().into()));
        let roster =
            Roster { id: RosterId { history: 7, number: 5 }, ..Roster::clone(&view.roster) };
        let attendee = |node| {
            let in_sync = roster.slots_of(node).into_owned();
            let is_first = |slot: &Slot| view.placement.replica_set(*slot).next() == Some(node);
            let primary = in_sync.iter().filter(is_first).collect();
            let placement = view.placement.id().get();
            let report = SlotReport { primary, in_sync, placement, ..SlotReport::default() };
            (node, Attendee { report, status: running_under(&roster) })
        };
        Self {
            table,
            present: roster.voter_ids().map(attendee).collect(),
            roster,
            silent: BTreeSet::new(),
            unreachable: BTreeSet::new(),
            misses_members: false,
            settled: view,
        }
    }

    fn at(mut self, me: u128) -> Self {
        self.table.me = NodeId(me);
        self
    }

    fn after(mut self, events: &[(u128, Event)]) -> Self {
        for (node, event) in events {
            self.apply(*node, *event);
        }
        self
    }

    fn apply(&mut self, node: u128, event: Event) {
        match event {
            Event::Late => drop(self.present.remove(&NodeId(node))),
            Event::Silent => {
                self.apply(node, Event::Late);
                self.silent.insert(NodeId(node));
            }
            Event::Unreachable => {
                self.apply(node, Event::Silent);
                self.unreachable.insert(NodeId(node));
            }
            Event::Dead | Event::OffRing | Event::Left => {
                self.apply(node, Event::Late);
                let member = self.member(node);
                member.removed = matches!(event, Event::OffRing);
                member.state = if matches!(event, Event::Left) {
                    MemberState::Left
                } else {
                    MemberState::Dead
                };
            }
            Event::Unknown => {
                self.apply(node, Event::Late);
                self.table.members.retain(|it| it.identity.node != NodeId(node));
            }
            Event::Replaced => {
                let mut successor = self.member(node).clone();
                successor.identity.node = NodeId(node + 10);
                successor.identity.phase = Phase::Joining;
                self.apply(node, Event::Left);
                let status = running_under(&self.roster);
                self.present.insert(NodeId(node + 10), Attendee { status, ..Attendee::default() });
                self.table.members.push(successor);
                self.table.members.sort_by_key(|it| it.identity.node);
            }
            Event::Stopping | Event::Leaving => {
                self.status(node).is_stopping = true;
                self.member(node).identity.phase =
                    if matches!(event, Event::Leaving) { Phase::Leaving } else { Phase::Paused };
            }
            Event::Stopped => {
                self.apply(node, Event::Stopping);
                self.apply(node, Event::Late);
            }
            Event::Empty => *self.report(node) = SlotReport::default(),
            Event::Sealed => {
                self.report(node).primary = SlotSet::new();
                self.status(node).is_sealed = true;
                self.status(node).accepts_writes = false;
            }
            Event::Loading | Event::Stalled => {
                self.apply(node, Event::Sealed);
                self.apply(node, Event::Empty);
                self.status(node).load =
                    if matches!(event, Event::Loading) { Load::Running } else { Load::Stalled };
            }
        }
    }

    fn member(&mut self, node: u128) -> &mut MemberInfo {
        self.table.members.iter_mut().find(|it| it.identity.node == NodeId(node)).unwrap()
    }

    fn status(&mut self, node: u128) -> &mut RosterStatus {
        &mut self.present.get_mut(&NodeId(node)).unwrap().status
    }

    fn report(&mut self, node: u128) -> &mut SlotReport {
        &mut self.present.get_mut(&NodeId(node)).unwrap().report
    }

    /// Returns the slots that all these nodes hold.
    fn held_by(&self, holders: &[u128]) -> SlotSet {
        let held = holders.iter().map(|node| self.roster.slots_of(NodeId(*node)));
        held.fold(SlotSet::full(), |all, held| all.intersection(&held))
    }

    /// Applies a rule to the scene.
    fn ask<T>(&self, rule: impl FnOnce(&Attendance<'_>) -> T) -> T {
        let table = Arc::new(self.table.clone());
        let roster = Arc::new(self.roster.clone());
        let view = View::build(table, roster, &BTreeMap::new(), Some(&self.settled));
        rule(&Attendance {
            view: &view,
            present: self.present.clone(),
            silent: self.silent.clone(),
            unreachable: self.unreachable.clone(),
            misses_members: self.misses_members,
        })
    }
}
