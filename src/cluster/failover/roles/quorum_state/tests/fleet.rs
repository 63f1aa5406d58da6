//! A fleet of [`QuorumState`] machines, with the least of membership and of rounds around them.
//!
//! Gossip is instant within a side, and there are no slots. Any node with a node file may form the
//! cluster, which allows more than the rules of forming do.

use super::*;

/// Enough rounds for an exclusion, a fence, a new revision and the agreement on it.
const ROUNDS: usize = 4;

/// The placeholder of a voter that has not appeared since a restart.
const UNSEEN: MemberStatus = MemberStatus { state: MemberState::Dead, ..ACTIVE };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Crash(usize),
    Stop(usize),
    Start(usize),
    /// The host starts with an empty disk, and joins the nodes on its side.
    StartEmpty(usize),
    /// The hosts with these bits are cut off from the others; 0 ends a split.
    Split(u16),
    /// New hosts join this host, which lacks a majority, until its side has one.
    Grow(usize),
    /// An operator tells this host, which lacks a majority, to forget the dead members.
    Forget(usize),
}

/// The time that passes after a fault. Each includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Delay {
    Nothing,
    Rounds,
    Deaths,
    RingGrace,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Host {
    pub(super) id: NodeId,
    pub(super) is_running: bool,
    generation: Generation,
    pub(super) quorum_state: QuorumState,
    pub(super) table: BTreeMap<NodeId, MemberStatus>,
    pub(super) is_fenced: bool,
    /// Whether this process has always had an undisputed majority.
    pub(super) has_kept_majority: bool,
    /// The reason for which it has yielded since the last fault.
    pub(super) defeat: Option<DefeatKind>,
    /// Its rulings on the notices of a second majority since then.
    pub(super) rulings: BTreeSet<Ruling>,
    /// Whether it has reported a merge since then.
    pub(super) has_merged: bool,
    exclusions: BTreeMap<NodeId, Exclusion>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Exclusion {
    severity: Severity,
    /// The times at which it was first and last recorded.
    since: Instant,
    at: Instant,
    by: BTreeSet<NodeId>,
}

impl Exclusion {
    fn notice(&self, now: Instant) -> ExclusionNotice {
        ExclusionNotice {
            age: now.saturating_since(self.at),
            duration: now.saturating_since(self.since),
            severity: self.severity,
            by: self.by.clone(),
        }
    }
}

impl Host {
    fn start(id: NodeId, quorum_state: QuorumState) -> Self {
        Self {
            id,
            is_running: true,
            generation: Generation(1),
            quorum_state,
            table: [(id, ACTIVE)].into(),
            is_fenced: false,
            has_kept_majority: true,
            defeat: None,
            rulings: BTreeSet::new(),
            has_merged: false,
            exclusions: BTreeMap::new(),
        }
    }

    pub(super) fn is_serving(&self) -> bool {
        *self.quorum_state.state() == ServiceState::Serving
    }

    /// Returns the members in the node file. A new node stores the peers that it knows before its
    /// first round. Later files are simplified to the voters, and no write is late or fails.
    fn stored_members(&self) -> BTreeSet<NodeId> {
        let mut stored: BTreeSet<NodeId> = self.quorum_state.voters().others().collect();
        if stored.is_empty() {
            let peers = self.table.iter().filter(|(node, it)| **node != self.id && it.is_placed);
            stored.extend(peers.map(|(node, _)| *node));
        }
        stored
    }

    /// Records that `by` continues without `node`.
    fn exclude(&mut self, node: NodeId, severity: Severity, by: NodeId, now: Instant) {
        let new = Exclusion { severity, since: now, at: now, by: BTreeSet::new() };
        let known = self.exclusions.entry(node).or_insert(new);
        if known.by.insert(by) || known.severity < severity {
            (known.severity, known.at) = (known.severity.max(severity), now);
        }
    }

    /// Carries out the effects, as `roles::quorum` does. `notice` has caused them, if any.
    fn run_effects(&mut self, notice: Option<&ExclusionNotice>, now: Instant) {
        while let Some(effect) = self.quorum_state.poll_effect() {
            match (effect, notice) {
                (QuorumEffect::FenceAlone | QuorumEffect::FenceExcluded, _) => {
                    self.is_fenced = true;
                }
                (QuorumEffect::ReportMerge(_), _) => self.has_merged = true,
                (QuorumEffect::Concede(companions), Some(notice)) => {
                    self.concede(&companions, notice, now);
                }
                _ => {}
            }
        }
        if let ServiceState::Yielding(defeat) = self.quorum_state.state() {
            self.defeat = Some(defeat.kind);
        }
    }

    /// Withdraws the exclusions of the winners, and passes their notice on to the companions.
    fn concede(&mut self, companions: &BTreeSet<NodeId>, notice: &ExclusionNotice, now: Instant) {
        if notice.severity > Severity::Outvoted {
            self.exclusions.retain(|node, _| !notice.by.contains(node));
        }
        let before = |age| Instant::from_origin(now.since_origin().saturating_sub(age));
        let limit =
            if self.quorum_state.has_journal { Severity::Removed } else { Severity::Forgotten };
        let passed = Exclusion {
            severity: notice.severity.min(limit),
            since: before(notice.duration),
            at: before(notice.age),
            by: notice.by.clone(),
        };
        self.exclusions.extend(companions.iter().map(|node| (*node, passed.clone())));
    }

    /// Handles a notice, and returns the rebuttal, if any.
    fn receive(
        &mut self,
        sender: NodeId,
        notice: &ExclusionNotice,
        has_written: bool,
        now: Instant,
    ) -> Option<ExclusionNotice> {
        let own = || notice.by.iter().filter_map(|node| self.exclusions.get(node));
        let context = NoticeContext {
            own_side: OwnSide {
                severity: own().map(|it| it.severity).max(),
                duration: own().map(|it| now.saturating_since(it.since)).max().unwrap_or_default(),
                has_written,
                was_suspended: false,
            },
            sender,
            is_fenced: self.is_fenced,
            has_copies: self.quorum_state.since.is_some(),
        };
        let is_obsolete = self.quorum_state.is_obsolete(notice, context, now);
        self.rulings.extend(self.quorum_state.rule_on(notice, context, is_obsolete, now));
        let is_current = self.quorum_state.handle_exclusion(notice, context, now);
        self.run_effects(Some(notice), now);
        self.quorum_state.rebuttal(notice, context, now).filter(|_| !is_current)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Fleet {
    pub(super) hosts: Vec<Host>,
    pub(super) policy: MinorityPolicy,
    /// Whether no client writes.
    pub(super) is_idle: bool,
    pub(super) split: u16,
    /// The number of faults so far, which also serves as the clock.
    pub(super) faults: u8,
    pub(super) delay: Delay,
    /// Whether a node has stopped in order during a split, and the sides have changed since.
    pub(super) has_crossed: bool,
    has_stopped_apart: bool,
}

impl Fleet {
    pub(super) fn new(size: u128, policy: MinorityPolicy) -> Self {
        let host = |id| Host::start(id, QuorumState::new(id, &BTreeSet::new(), 0));
        let mut fleet = Self {
            hosts: (1..=size).map(|index| host(NodeId(index * 100))).collect(),
            policy,
            is_idle: false,
            split: 0,
            faults: 0,
            delay: Delay::Rounds,
            has_crossed: false,
            has_stopped_apart: false,
        };
        fleet.wait(Delay::Rounds);
        fleet
    }

    /// Returns the time. It starts late enough for the age of a rebuttal.
    fn now(&self) -> Instant {
        Instant::from_origin(2 * ABSENCE_MAX + Duration::from_mins(self.faults.into()))
    }

    pub(super) fn running(&self) -> impl Iterator<Item = (usize, &Host)> {
        self.hosts.iter().enumerate().filter(|(_, host)| host.is_running)
    }

    pub(super) const fn side_of(&self, host: usize) -> u16 {
        self.split >> host & 1
    }

    /// Returns the other running hosts that a host reaches.
    pub(super) fn peers(&self, host: usize) -> Vec<usize> {
        let running = self.running().map(|(index, _)| index);
        running.filter(|it| *it != host && self.side_of(*it) == self.side_of(host)).collect()
    }

    /// Changes the record of a host at the peers that it reaches.
    fn announce(&mut self, host: usize, status: MemberStatus) {
        let id = self.hosts[host].id;
        for peer in self.peers(host) {
            self.hosts[peer].table.entry(id).and_modify(|known| *known = status);
        }
    }

    pub(super) fn inject(&mut self, fault: Fault) {
        self.faults += 1;
        for host in &mut self.hosts {
            host.defeat = None;
            host.rulings.clear();
            host.has_merged = false;
        }
        match fault {
            Fault::Crash(host) => self.hosts[host].is_running = false,
            Fault::Stop(host) => {
                self.announce(host, MemberStatus { phase: Phase::Paused, ..ACTIVE });
                self.hosts[host].is_running = false;
                self.has_stopped_apart |= self.split != 0;
            }
            Fault::Start(host) => {
                let last = &self.hosts[host];
                let revision = last.quorum_state.voters().revision();
                let quorum_state = QuorumState::new(last.id, &last.stored_members(), revision);
                let generation = Generation(last.generation.0 + 1);
                self.hosts[host] = Host { generation, ..Host::start(last.id, quorum_state) };
            }
            Fault::StartEmpty(host) => {
                let state = MemberState::Left;
                self.announce(
                    host,
                    MemberStatus { phase: Phase::Leaving, state, is_placed: false },
                );
                let id = NodeId(self.hosts[host].id.0 - 1);
                self.hosts[host] = Host::start(id, QuorumState::new(id, &BTreeSet::new(), 0));
            }
            Fault::Split(split) => {
                self.split = split;
                self.has_crossed |= self.has_stopped_apart;
            }
            Fault::Grow(host) => {
                let Tally { voters, silent, .. } = self.hosts[host].quorum_state.tally().clone();
                for _ in voters..=2 * silent.len() {
                    self.split |= self.side_of(host) << self.hosts.len();
                    let id = NodeId(100 * (self.hosts.len() as u128 + 1));
                    self.hosts.push(Host::start(id, QuorumState::new(id, &BTreeSet::new(), 0)));
                }
                // A joiner takes part in rounds before it is active.
                self.wait(Delay::Rounds);
            }
            Fault::Forget(host) => {
                for member in self.hosts[host].table.values_mut().filter(|it| it.is_gone()) {
                    member.state = MemberState::Left;
                    member.is_placed = false;
                }
            }
        }
    }

    pub(super) fn wait(&mut self, delay: Delay) {
        self.delay = delay;
        let running: Vec<usize> = self.running().map(|(index, _)| index).collect();
        for host in &running {
            self.gossip(*host);
        }
        let steps = [Delay::Rounds, Delay::Deaths, Delay::RingGrace];
        for step in steps.into_iter().filter(|step| *step <= delay) {
            for host in &running {
                self.run_timers(*host, step);
            }
            for host in running.repeat(ROUNDS) {
                self.run_round(host, step);
            }
        }
    }

    fn gossip(&mut self, host: usize) {
        let peers = self.peers(host);
        let rank = |it: &MemberStatus| (it.phase, it.state, !it.is_placed);
        for peer in &peers {
            for (node, theirs) in self.hosts[*peer].table.clone() {
                let own = self.hosts[host].table.entry(node).or_insert(theirs);
                *own = std::cmp::max_by_key(*own, theirs, rank);
            }
        }
        for live in peers.into_iter().chain([host]) {
            let id = self.hosts[live].id;
            self.hosts[host].table.insert(id, ACTIVE);
        }
    }

    fn run_timers(&mut self, host: usize, step: Delay) {
        let heard: Vec<NodeId> = self.peers(host).iter().map(|it| self.hosts[*it].id).collect();
        let Host { id, table, quorum_state, .. } = &mut self.hosts[host];
        for (_, member) in table.iter_mut().filter(|(it, _)| *it != id && !heard.contains(it)) {
            if step >= Delay::Deaths && !member.is_gone() {
                member.state = MemberState::Dead;
            }
            member.is_placed &=
                step < Delay::RingGrace || quorum_state.tally().quorum == Quorum::Lost;
        }
    }

    /// Delivers the notice of `sender`, if it has excluded `receiver`, and then the rebuttal.
    fn readmit(&mut self, sender: usize, receiver: usize) {
        let now = self.now();
        let [from, to] = self.hosts.get_disjoint_mut([sender, receiver]).unwrap();
        let Some(notice) = from.exclusions.get(&to.id).map(|it| it.notice(now)) else { return };
        let rebuttal = to.receive(from.id, &notice, !self.is_idle, now);
        if let Some(rebuttal) = rebuttal.filter(|_| from.quorum_state.is_rival(to.id)) {
            from.receive(to.id, &rebuttal, !self.is_idle, now);
        }
    }

    fn run_round(&mut self, index: usize, step: Delay) {
        let now = self.now();
        let mut attendance = Attendance::default();
        for peer in self.peers(index) {
            self.readmit(peer, index);
            self.readmit(index, peer);
            for (host, other) in [(index, peer), (peer, index)] {
                let id = self.hosts[other].id;
                self.hosts[host].exclusions.remove(&id);
            }
            let Host { id, generation, table, quorum_state, .. } = &self.hosts[peer];
            let report =
                quorum_state.report(|node| table.get(&node).is_some_and(|it| !it.is_gone()));
            attendance.present.insert(*id, *generation);
            attendance.reports.insert(*id, report);
        }
        let host = &mut self.hosts[index];
        let is_silent = |it: &NodeId| *it != host.id && !attendance.present.contains_key(it);
        attendance.silent = host.table.keys().copied().filter(is_silent).collect();
        let census = Census {
            members: host.table.clone(),
            policy: self.policy,
            is_recovering: step < Delay::RingGrace,
            is_fenced: host.is_fenced,
            wall: WallMillis(u64::from(self.faults) * 1_000),
        };
        let tally = host.quorum_state.count(&census, &attendance, now).expect("no voter is late");
        let quorum = tally.quorum;
        let absent = &attendance.silent | &tally.silent;
        host.quorum_state.handle_tally(&census, &attendance, tally, now);
        host.run_effects(None, now);
        host.has_kept_majority &= quorum == Quorum::Majority && host.quorum_state.rivals.is_empty();
        if quorum != Quorum::Lost && host.quorum_state.may_lift_fence() {
            if matches!(host.quorum_state.state(), ServiceState::Yielding(_)) {
                host.quorum_state.end_defeat();
            }
            host.is_fenced = false;
        }
        self.exclude(index, &absent, quorum);
    }

    /// Records the exclusions of a round at its host, and at the peers as its witnesses.
    fn exclude(&mut self, index: usize, silent: &BTreeSet<NodeId>, quorum: Quorum) {
        let (by, now) = (self.hosts[index].id, self.now());
        for node in silent {
            let host = &self.hosts[index];
            let is_contested =
                host.quorum_state.is_rival(*node) || host.exclusions.contains_key(node);
            let severity = match (quorum, host.table.get(node).copied().unwrap_or(UNSEEN)) {
                (_, member) if member.phase == Phase::Paused && !member.is_gone() => continue,
                (_, member) if member.state == MemberState::Left && !is_contested => continue,
                (Quorum::Majority, member) if member.state == MemberState::Left => {
                    Severity::Forgotten
                }
                (Quorum::Majority, member) if member.is_placed => Severity::Outvoted,
                (Quorum::Majority, _) => Severity::Removed,
                (Quorum::Half, _) => Severity::Bypassed,
                _ => continue,
            };
            for witness in self.peers(index).into_iter().chain([index]) {
                self.hosts[witness].exclude(*node, severity, by, now);
            }
        }
    }
}
