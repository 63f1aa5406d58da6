//! Collects the input of the cluster overview: the members, the statistics (*figures*) that they
//! reported, and the locations of the copies according to their slot reports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use crate::cluster::ClusterOptions;
use crate::cluster::ownership::Ownership;
use crate::cluster::ownership::reports::PeerReport;
use crate::membership::service::MemberInfo;
use crate::overview::{Member, Scene, Share, SlotsShort, SnapshotState};
use crate::peer::wire::message::SlotReport;
use crate::runtime::tasks::lock;
use crate::types::{Db, FigureId, Figures, Instant, NodeId, SLOTS, Slot, SlotSet, Span};

use super::ClusterState;
use super::view::{Liveness, View};

/// The latest figures of each member, including this node.
#[derive(Debug, Default)]
pub(super) struct MemberFigures {
    by_node: Mutex<BTreeMap<NodeId, ReportedFigures>>,
    /// The number of times that this node's figures changed. Changes that occur even on an idle
    /// node, such as the growing uptime, do not count.
    own_changes: AtomicU64,
    /// The part of the last `Scene` that follows from the view and the slot reports, cached for the
    /// next one.
    holdings: Mutex<Option<Holdings>>,
}

/// A member's figures, and the time of their arrival.
#[derive(Clone, Debug)]
struct ReportedFigures {
    figures: Figures,
    at: Instant,
}

impl MemberFigures {
    /// Stores the figures that a member reported.
    pub(super) fn record(&self, node: NodeId, figures: Figures, now: Instant) {
        lock(&self.by_node).insert(node, ReportedFigures { figures, at: now });
    }

    /// Stores the figures of this node, `me`.
    fn record_own(&self, me: NodeId, figures: Figures, now: Instant) {
        let mut by_node = lock(&self.by_node);
        if by_node.get(&me).is_none_or(|last| figures.has_news_since(&last.figures)) {
            self.own_changes.fetch_add(1, Ordering::Relaxed);
        }
        by_node.insert(me, ReportedFigures { figures, at: now });
    }

    /// Returns a counter that grows whenever this node's figures change in a way that requires
    /// sending them to its peers again. The growing uptime, for example, does not count.
    pub(super) fn own_changes(&self) -> u64 {
        self.own_changes.load(Ordering::Relaxed)
    }

    /// Returns the memory that a member last reported to use, or 0 if it has not reported.
    pub(super) fn used_bytes(&self, node: NodeId) -> u64 {
        lock(&self.by_node).get(&node).map_or(0, |reported| reported.figures.used_bytes)
    }

    /// Returns one of a member's optional figures, by its id.
    pub(super) fn figure(&self, node: NodeId, id: FigureId) -> Option<u64> {
        lock(&self.by_node).get(&node)?.figures.get(id)
    }
}

/// The number of in-sync copies of each slot, on responsive nodes.
struct CopyCounts(Box<[u8]>);

impl CopyCounts {
    fn count<'r>(reports: impl Iterator<Item = &'r SlotReport>) -> Self {
        let mut copies = vec![0u8; usize::from(SLOTS)].into_boxed_slice();
        for slot in reports.flat_map(|report| report.in_sync.iter()) {
            copies[slot.index()] = copies[slot.index()].saturating_add(1);
        }
        Self(copies)
    }

    const fn of(&self, slot: Slot) -> usize {
        self.0[slot.index()] as usize
    }

    /// Counts the slots that have fewer copies than their replica set has members. `served` are the
    /// slots that have a primary.
    fn shortfall(&self, view: &View, served: &SlotSet) -> SlotsShort {
        let all = if view.table.formed { u32::from(SLOTS) } else { 0 };
        let unserved = all.saturating_sub(saturating_u32(served.len()));
        let mut slots = SlotsShort { unserved, ..SlotsShort::default() };
        for slot in Slot::all() {
            let copies = self.of(slot);
            let wanted = view.placement.replicas(slot).len();
            slots.gone += u32::from(copies == 0 && wanted > 0);
            slots.single += u32::from(copies == 1 && wanted > 1);
            slots.short += u32::from(copies < wanted);
        }
        slots
    }
}

/// The part of a scene that follows from the view and the slot reports.
#[derive(Clone, Debug)]
struct Holdings {
    view: Arc<View>,
    input: HoldingsInput,
    /// The members, sorted by name, without their figures.
    members: Vec<Member>,
    slots: SlotsShort,
    /// The members that answer and have sent a slot report.
    reporting: BTreeSet<NodeId>,
}

/// The state from which holdings were counted, apart from the view.
#[derive(Clone, Debug, PartialEq, Eq)]
struct HoldingsInput {
    /// The revision of this node's slot report.
    own_report: u64,
    /// The number of changes in the peers' slot reports.
    peer_reports: u64,
    answering: BTreeSet<NodeId>,
}

impl Holdings {
    fn count(
        view: &Arc<View>,
        input: HoldingsInput,
        own: &SlotReport,
        peers: &BTreeMap<NodeId, PeerReport>,
    ) -> Self {
        let mut reports = BTreeMap::from([(view.me, own)]);
        let answering = peers.iter().filter(|(node, _)| input.answering.contains(*node));
        reports.extend(answering.map(|(node, peer)| (*node, &peer.report)));
        let copies = CopyCounts::count(reports.values().copied());
        let mut served = SlotSet::new();
        for report in reports.values() {
            served.union_with(&report.primary);
        }
        let describe = |member: &MemberInfo| {
            describe_member(view, member, reports.get(&member.identity.node).copied(), &copies)
        };
        let mut members: Vec<Member> = view.table.members.iter().map(describe).collect();
        members.sort_by(|a, b| a.name.cmp(&b.name));
        let slots = copies.shortfall(view, &served);
        Self {
            view: Arc::clone(view),
            input,
            members,
            slots,
            reporting: reports.into_keys().collect(),
        }
    }
}

fn saturating_u32(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

impl ClusterState {
    /// Stores this node's figures. Peers receive them in the next rounds.
    pub fn tell(&self, own: Figures) {
        self.figures.record_own(self.options.me, own, self.clock.now());
    }

    /// Returns this node's current picture of the cluster.
    pub fn scene(&self) -> Scene {
        let view = self.view();
        let Holdings { mut members, slots, reporting, .. } = self.holdings(&view);
        let now = self.clock.now();
        let wall = self.clock.wall();
        // A member that answers sends its figures when they change. So its last figures are still
        // valid, and only those that depend on the time, such as the uptime, must be advanced.
        let current = |(node, reported): (&NodeId, &ReportedFigures)| {
            let mut figures = reported.figures.clone();
            if reporting.contains(node) {
                figures.advance(now.saturating_since(reported.at), wall);
            }
            (*node, figures)
        };
        let mut by_node: BTreeMap<_, _> = lock(&self.figures.by_node).iter().map(current).collect();
        by_node.insert(view.me, self.figures.own_figures(&self.ownership, &self.options));
        for member in &mut members {
            member.figures = by_node.remove(&member.node);
        }
        let facts = &view.table.facts;
        Scene {
            now: wall,
            cluster: facts.name.to_string(),
            replicas: facts.replicas,
            ring_grace: facts.ring_grace,
            waiting_for: (!view.table.formed).then(|| view.table.waiting_for.clone()),
            level: view.table.level.clone(),
            members,
            slots,
            snapshots: SnapshotState::default(),
            minority: None,
        }
    }

    /// Returns the activity of this node in its last completed span (five-second interval).
    pub(crate) fn last_span(&self) -> Span {
        let by_node = lock(&self.figures.by_node);
        by_node.get(&self.options.me).map(|own| own.figures.last).unwrap_or_default()
    }

    /// Returns the current holdings. Counting visits every slot, so it is skipped if its input has
    /// not changed.
    fn holdings(&self, view: &Arc<View>) -> Holdings {
        let reports = self.ownership.reports();
        let is_answering = |node: &NodeId| self.replication.is_answering(view, *node);
        let input = HoldingsInput {
            own_report: reports.revision(),
            peer_reports: reports.peer_changes(),
            answering: view.peers().filter(is_answering).collect(),
        };
        let mut last = lock(&self.figures.holdings);
        if let Some(last) =
            last.as_ref().filter(|it| it.input == input && Arc::ptr_eq(&it.view, view))
        {
            return last.clone();
        }
        last.insert(Holdings::count(view, input, &self.own_report(), &reports.peers())).clone()
    }

    /// Returns the cluster-wide number of keys in each database, and how many of them have an
    /// expiry time. `own` are the counts of the keys that this node serves. The counts of other
    /// nodes are a few seconds old.
    pub fn databases(&self, own: &[(Db, u64, u64)]) -> BTreeMap<Db, (u64, u64)> {
        let view = self.view.load();
        let by_node = lock(&self.figures.by_node);
        let others = by_node
            .iter()
            .filter(|(node, _)| **node != view.me && view.standing(**node) != Liveness::Gone);
        let mut all: BTreeMap<Db, (u64, u64)> = BTreeMap::new();
        let theirs = others.flat_map(|(_, reported)| &reported.figures.databases);
        for (db, keys, expire) in theirs.chain(own) {
            let known = all.entry(*db).or_default();
            *known = (known.0.saturating_add(*keys), known.1.saturating_add(*expire));
        }
        all
    }
}

impl MemberFigures {
    /// Returns the figures that this node reports to its peers.
    pub(super) fn own_figures(&self, ownership: &Ownership, options: &ClusterOptions) -> Figures {
        let own = lock(&self.by_node).get(&options.me).map(|own| own.figures.clone());
        let own = own.unwrap_or_default();
        let mut figures = Figures {
            taken_over: ownership.slots_taken_over() as u64,
            lost: ownership.slots_lost() as u64,
            ..own
        };
        if let placement @ 1.. = ownership.custody_declined_under() {
            figures.set(FigureId::CUSTODY_DECLINED, placement);
        }
        figures
    }

    /// Drops the figures of nodes that are no longer in the member table.
    pub(super) fn prune(&self, view: &View) {
        lock(&self.by_node).retain(|node, _| view.table.get(*node).is_some());
    }
}

/// Describes a member for the overview. `report` is its slot report, if it is responsive.
fn describe_member(
    view: &View,
    member: &MemberInfo,
    report: Option<&SlotReport>,
    copies: &CopyCounts,
) -> Member {
    let identity = &member.identity;
    let meta = member.meta.as_ref();
    let placement = if identity.node == view.me { &view.target } else { &view.placement };
    let its_slots = placement.slots_of(identity.node);
    let share = match report {
        Some(report) => {
            let alone =
                |slot: &Slot| copies.of(*slot) <= 1 && view.placement.replicas(*slot).len() > 1;
            Share {
                serves: saturating_u32(report.primary.len()),
                only: saturating_u32(report.primary.iter().filter(alone).count()),
                copies: saturating_u32(report.in_sync.count_outside(&report.primary)),
                awaits: saturating_u32(its_slots.count_outside(&report.in_sync)),
                missing: 0,
            }
        }
        None => Share { missing: saturating_u32(its_slots.len()), ..Share::default() },
    };
    Member {
        node: identity.node,
        name: member.name(),
        zone: meta.and_then(|meta| meta.zone.as_ref()).map(ToString::to_string),
        version: meta.map(|meta| meta.version.clone()),
        state: member.state,
        since: member.since,
        silent_since: None,
        is_mended: false,
        phase: identity.phase,
        is_placed: member.is_placed(),
        is_fenced: report.is_some_and(|report| report.fenced),
        answers: identity.node == view.me
            || report.is_some() && view.standing(identity.node) == Liveness::Alive,
        placement: report.map(|report| report.placement).filter(|placement| *placement != 0),
        page: meta.and_then(|meta| meta.admin).map(|admin| admin.to_string()),
        is_self: identity.node == view.me,
        share,
        figures: None,
    }
}
