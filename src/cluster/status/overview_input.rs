//! Collects the input of the cluster overview: the members, the stats that they reported, and the
//! locations of the copies according to their slot reports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use chickadee_base::types::{Db, NodeId, NodeStats, SLOTS, Slot, SlotSet, Span, StatId};
use chickadee_overview::{HealthInput, Member, Minority, Share, SlotsShort, SnapshotState};
use chickadee_peer::membership::service::MemberInfo;
use chickadee_peer::wire::message::SlotReport;
use chickadee_system::runtime::tasks::lock;

use super::StatusReporter;
use crate::failover::roles::reports::PeerReport;
use crate::failover::roles::stats::ReportedStats;
use crate::peers::link::peer_health::Liveness;
use crate::view::View;

/// How long a node lacks a quorum before it reports that, unless the silent voters are dead.
const MINORITY_REPORTED_AFTER: Duration = Duration::from_secs(2);
/// The error of a system clock from which the verdict reports it. NTP keeps clocks much closer.
const NOTICEABLE_CLOCK_ERROR_MILLIS: u64 = 50;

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

/// The part of a health input that follows from the view and the slot reports.
#[derive(Clone, Debug)]
pub(super) struct Holdings {
    view: Arc<View>,
    input: HoldingsInput,
    /// The members, sorted by name, without their stats.
    members: Vec<Member>,
    slots: SlotsShort,
    exposed_zones: Vec<(String, u32)>,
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
            exposed_zones: exposed_zones(view, &members),
            members,
            slots,
            reporting: reports.into_keys().collect(),
        }
    }
}

/// Names the zones that hold all copies of some slots, each with the number of those slots.
fn exposed_zones(view: &View, members: &[Member]) -> Vec<(String, u32)> {
    let name = |tag| {
        let mut in_zone = view.placement.members().iter().filter(|it| it.zone == tag);
        in_zone.find_map(|placed| members.iter().find(|it| it.node == placed.node)?.zone.clone())
    };
    let counts = view.placement.slots_in_one_zone().into_iter();
    counts.filter_map(|(tag, slots)| Some((name(tag)?, slots))).collect()
}

fn saturating_u32(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

impl StatusReporter {
    /// Stores this node's stats. Peers receive them in the next rounds.
    pub(crate) fn tell(&self, own: NodeStats) {
        self.roles.stats.record_own(self.context.options.me, own, self.context.clock.now());
    }

    /// Returns the minority that this node is in, if any.
    pub(crate) fn minority(&self) -> Option<Minority> {
        let (tally, age) = self.roles.tally();
        let view = self.context.view();
        let is_lasting = age >= MINORITY_REPORTED_AFTER
            || tally
                .silent
                .iter()
                .all(|node| view.table.get(*node).is_none_or(MemberInfo::is_gone));
        (tally.is_lost && is_lasting).then(|| {
            let mut silent: Vec<_> =
                tally.silent.iter().map(|node| self.context.name(*node)).collect();
            silent.sort_unstable();
            Minority::serving(tally.voters.len() - silent.len(), silent)
        })
    }

    /// Returns this node's current picture of the cluster.
    pub(crate) fn health_input(&self) -> HealthInput {
        let view = self.context.view();
        let Holdings { mut members, slots, exposed_zones, reporting, .. } = self.holdings(&view);
        let now = self.context.clock.now();
        let wall = self.context.clock.wall();
        // A member that answers sends its stats when they change. So its last stats are still
        // valid, and only those that depend on the time, such as the uptime, must be advanced.
        let current = |(node, reported): (&NodeId, &ReportedStats)| {
            let mut stats = reported.stats.clone();
            if reporting.contains(node) {
                stats.advance(now.saturating_since(reported.at), wall);
            }
            (*node, stats)
        };
        let mut by_node: BTreeMap<_, _> =
            lock(&self.roles.stats.by_node).iter().map(current).collect();
        by_node.insert(view.me, self.roles.stats.own_stats(&self.roles));
        for member in &mut members {
            member.figures = by_node.remove(&member.node);
            if let Some(stats) = &mut member.figures
                && let Some(error @ NOTICEABLE_CLOCK_ERROR_MILLIS..) =
                    self.ownership.clock_error(member.node)
            {
                stats.set(StatId::CLOCK_ERROR_MILLIS, error);
            }
        }
        let facts = &view.table.facts;
        let wait = self.roles.standing().restart_wait.clone();
        let mut awaited: Vec<_> =
            wait.iter().flat_map(|it| &it.missing).map(|node| self.context.name(*node)).collect();
        awaited.sort_unstable();
        HealthInput {
            voters: view.roster.voter_ids().map(|node| (node, view.name_of(node))).collect(),
            holders: view.roster.holders.keys().copied().collect(),
            serves_minority: false,
            awaited,
            wait_left: wait.map(|it| it.left).unwrap_or_default(),
            not_ready: Vec::new(),
            room_shortage: None,
            now: wall,
            cluster: facts.name.to_string(),
            replicas: facts.replicas,
            ring_grace: facts.ring_grace,
            waiting_for: (!view.table.formed).then(|| view.table.waiting_for.clone()),
            level: view.table.level.clone(),
            members,
            slots,
            exposed_zones,
            snapshots: SnapshotState::default(),
            minority: None,
        }
    }

    /// Returns the activity of this node in its last completed span (five-second interval).
    pub(crate) fn last_span(&self) -> Span {
        let by_node = lock(&self.roles.stats.by_node);
        by_node.get(&self.context.options.me).map(|own| own.stats.last).unwrap_or_default()
    }

    /// Returns the current holdings. Counting visits every slot, so it is skipped if its input has
    /// not changed.
    fn holdings(&self, view: &Arc<View>) -> Holdings {
        let reports = self.roles.reports();
        let is_answering = |node: &NodeId| self.links.is_answering(view, *node);
        let input = HoldingsInput {
            own_report: reports.revision(),
            peer_reports: reports.peer_changes(),
            answering: view.peers().filter(is_answering).collect(),
        };
        let mut last = lock(&self.holdings);
        if let Some(last) =
            last.as_ref().filter(|it| it.input == input && Arc::ptr_eq(&it.view, view))
        {
            return last.clone();
        }
        last.insert(Holdings::count(view, input, &self.roles.own_report(), &reports.peers()))
            .clone()
    }

    /// Returns the cluster-wide number of keys in each database, and how many of them have an
    /// expiry time. `own` are the counts of the keys that this node serves. The counts of other
    /// nodes are a few seconds old.
    pub(crate) fn databases(&self, own: &[(Db, u64, u64)]) -> BTreeMap<Db, (u64, u64)> {
        let view = self.context.view.load();
        let by_node = lock(&self.roles.stats.by_node);
        let others = by_node
            .iter()
            .filter(|(node, _)| **node != view.me && view.liveness(**node) != Liveness::Gone);
        let mut all: BTreeMap<Db, (u64, u64)> = BTreeMap::new();
        let theirs = others.flat_map(|(_, reported)| &reported.stats.databases);
        for (db, keys, expire) in theirs.chain(own) {
            let known = all.entry(*db).or_default();
            *known = (known.0.saturating_add(*keys), known.1.saturating_add(*expire));
        }
        all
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
    let only_votes = identity.weight.get() == 0;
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
        is_placed: member.is_placed() && !only_votes,
        only_votes,
        is_fenced: report.is_some_and(|report| report.fenced),
        answers: identity.node == view.me
            || report.is_some() && view.liveness(identity.node) == Liveness::Alive,
        placement: report.map(|report| report.placement).filter(|placement| *placement != 0),
        page: meta.and_then(|meta| meta.admin).map(|admin| admin.to_string()),
        is_self: identity.node == view.me,
        share,
        figures: None,
    }
}
