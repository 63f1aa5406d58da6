//! The overview of a cluster: a verdict, the nodes, their copies, and the last ten minutes.
//!
//! This crate is internal to `chickadee`, and promises no interface. It uses `base` and the
//! settings of `system`, and does no I/O.
//!
//! ```text
//!   each second:   input ──► Observer ──► Overview ──► the status page, `status`, `top`
//!                              ├ history   the activity of all nodes, in spans of five seconds
//!                              ├ journal   events, derived by comparing two health inputs
//!                              └ verdict   situation, impact, advice: the cause and all symptoms
//! ```
//!
//! The observer records every health input, but an overview is built only while someone reads
//! overviews.
//!
//! Every node builds its own overview from the slot reports of all members. So any node can be
//! asked, even about nodes that are gone. The overview is computed only from health inputs: what
//! this node knows about the cluster at one moment.
//!
//! `health_input` defines the input, and `losses` adds up the data that was lost. `symptoms`,
//! `quorum`, `strain`, `disk`, `host`, `upgrade`, `drift`, `zones` and `weights` hold rules of the
//! verdict, and `words` formats numbers, names and times.

mod disk;
mod drift;
mod foreign_nodes;
mod health_input;
mod history;
mod host;
mod hot_spot;
mod journal;
mod losses;
mod quorum;
mod restart;
mod room;
mod secret;
mod strain;
mod symptoms;
mod upgrade;
mod verdict;
mod weights;
mod words;
mod zones;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chickadee_base::types::{
    MemberState, NodeId, NodeStats, Phase, SLOTS, SPAN_SECONDS, Span, StatId, WallMillis,
};
pub use drift::differing_members;
pub use health_input::{
    HealthInput, Member, Minority, RoomShortage, Share, SlotsShort, SnapshotState,
};
pub use history::SPANS;
use history::{History, proxied_in_span};
pub use hot_spot::hot_spots;
use journal::Journal;
pub use journal::{Event, Kind};
pub use losses::RecentLosses;
pub use quorum::{Quorum, QuorumRisk, Voter};
pub use restart::USERS_UNCONFIRMED;
pub use secret::{SecretStatus, has_refused_file};
use serde::{Deserialize, Serialize};
pub use verdict::Verdict;
use verdict::{Observations, verdict_with};
pub use weights::{NodeCapacity, memory_advice};

/// How long the nodes' placements may differ before that is reported. They do so briefly whenever a
/// member joins or leaves.
const DISAGREE_MILLIS: u64 = 10_000;
/// How long slots may lack a primary before that is reported. A failover takes less than a second.
const UNSERVED_MILLIS: u64 = 2_000;
/// How long a node may look for its cluster before that is reported. Finding an existing cluster
/// takes seconds.
const LOST_MILLIS: u64 = 10_000;
/// How long a dead member is shown: as long as the history covers its death.
const SHOWN_MILLIS: u64 = SPANS * SPAN_SECONDS * 1_000;

/// A severity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Level {
    /// Healthy.
    #[default]
    Well,
    /// Routine work is in progress.
    Busy,
    /// An operator should investigate.
    Care,
    /// Data is not served, or may be out of date.
    Bad,
    /// Informational.
    Soft,
}

/// One node's overview of its whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Overview {
    /// The current state.
    pub present: Present,
    /// The last ten minutes.
    pub past: Past,
}

/// The current state of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Present {
    /// The time of the overview, in milliseconds since 1970.
    pub now: u64,
    /// The cluster's name.
    pub cluster: String,
    /// The name of the node that made this overview.
    pub node: String,
    /// The summary of the cluster's health.
    pub verdict: Verdict,
    /// The cluster's nodes, sorted by name.
    pub nodes: Vec<Row>,
    /// The transfers of slots that are in progress or planned.
    pub moves: Vec<Move>,
    /// The keys that the answering nodes serve. Copies are not counted.
    #[serde(default)]
    pub keys: Option<u64>,
}

/// A node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Row {
    /// Its name.
    pub name: String,
    /// Its zone.
    pub zone: Option<String>,
    /// The version of its program.
    pub version: Option<String>,
    /// `alive`, `suspect`, `dead`, or the phase in which it is: `joining`, `returning`, `paused`,
    /// `leaving`.
    pub state: String,
    /// The severity of that state.
    pub level: Level,
    /// Details of its state.
    pub why: Option<String>,
    /// When it became suspect or dead, in milliseconds since 1970.
    pub since: Option<u64>,
    /// The address of its status page.
    pub page: Option<String>,
    /// Whether it made this overview.
    #[serde(rename = "self")]
    pub is_self: bool,
    /// Slots of which it is the primary.
    pub serves: u32,
    /// Slots of which it is the primary, and of which no other node has a copy.
    pub only: u32,
    /// Copies that it holds as a replica.
    pub copies: u32,
    /// Copies that it has yet to receive.
    pub awaits: u32,
    /// Slots that are assigned to it while it does not answer.
    pub missing: u32,
    /// The stats that it reported; `None` if it does not answer.
    pub figures: Option<RowStats>,
}

/// The stats that a node reported about itself.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RowStats {
    /// Bytes in memory.
    pub used_bytes: u64,
    /// Its memory budget, in bytes.
    pub limit_bytes: u64,
    /// Keys, including those that it holds as a replica.
    pub keys: u64,
    /// Clients connected.
    pub clients: u32,
    /// The 99th percentile of command latency, in seconds; `None` if there were no commands.
    pub p99_seconds: Option<f64>,
    /// Commands per second: those of its own clients, and those that other nodes proxy to it.
    pub commands: f64,
    /// The part of `commands` that other nodes proxy to it.
    #[serde(default)]
    pub(crate) proxied_commands: f64,
    /// The CPU use of its process, in cores; `None` if it is not known.
    #[serde(default)]
    pub cpu_cores: Option<f64>,
    /// Seconds since its start; `None` if its release does not send them.
    #[serde(default)]
    pub uptime_seconds: Option<u64>,
}

/// A transfer of slots.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Move {
    /// A description of the transfer.
    pub said: String,
    /// The completed fraction, 0 to 1.
    pub share: f64,
    /// The progress, as text.
    pub how: String,
    /// The estimated remaining time, as text.
    pub left: String,
}

/// The recent events, and the cluster's activity over the last ten minutes.
///
/// Each series has one value per five seconds, oldest first. A value is `None` if this node
/// received no report for that span.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Past {
    /// When the first span began, in milliseconds since 1970.
    pub from: u64,
    /// Commands per second.
    pub commands: Vec<Option<f64>>,
    /// The hit ratio of reads, 0 to 1.
    pub hits: Vec<Option<f64>>,
    /// The 99th percentile of command latency on the slowest node, in seconds.
    pub p99_seconds: Vec<Option<f64>>,
    /// Failed commands per second, client errors excluded.
    pub failures: Vec<Option<f64>>,
    /// Evictions per second.
    pub evictions: Vec<Option<f64>>,
    /// Commands per second of each node, by name, with one value per 15 seconds.
    pub nodes: BTreeMap<String, Vec<f64>>,
    /// The events, newest first.
    pub events: Vec<Event>,
}

/// The state that turns a sequence of health inputs into overviews.
#[derive(Debug, Default)]
pub struct Observer {
    history: History,
    journal: Journal,
    /// When the placements of the nodes began to differ.
    disagree_since: Option<u64>,
    /// When this node began to look for its cluster.
    lost_since: Option<u64>,
    /// The baseline of `recovery_eta`: when the recovery of missing copies began, and how many
    /// slots lacked copies then.
    repairing: Option<(u64, u32)>,
    /// When each unresponsive member stopped answering.
    silent: BTreeMap<NodeId, WallMillis>,
    /// Dead members whose copies have all been restored.
    restored: BTreeSet<NodeId>,
    /// When slots began to lack a primary.
    unserved_since: Option<u64>,
    losses: losses::Losses,
    rollouts: drift::Rollouts,
}

impl Observer {
    /// Records a health input, and returns the current overview.
    pub fn observe(&mut self, mut input: HealthInput) -> Overview {
        let observations = self.note(&mut input);
        let own = input.members.iter().find(|member| member.is_self);
        let present = Present {
            now: input.now.0,
            cluster: input.cluster.clone(),
            node: own.map_or_else(String::new, |own| own.name.clone()),
            verdict: verdict_with(&input, observations, self.rollouts.warnings(&input)),
            moves: moves(&input, observations.recovery_eta),
            nodes: input.members.iter().map(row).collect(),
            keys: Some(served_keys(&input)),
        };
        Overview { present, past: self.past(&input) }
    }

    /// Records a health input for the history and the journal, without building an overview.
    pub fn record(&mut self, mut input: HealthInput) {
        self.note(&mut input);
    }

    /// Records a health input, and returns only its verdict.
    pub fn judge(&mut self, mut input: HealthInput) -> Verdict {
        let observations = self.note(&mut input);
        verdict_with(&input, observations, self.rollouts.warnings(&input))
    }

    /// Returns the losses that the next process of this node must still report.
    pub fn recent_losses(&self) -> RecentLosses {
        self.losses.recent()
    }

    /// Adopts the losses that an earlier process of `node` has stored.
    pub fn restore_losses(&mut self, node: NodeId, stored: RecentLosses) {
        self.losses.restore(node, stored);
    }

    /// Returns the number of slots that the cluster has lost recently.
    pub fn lost_slots(&self) -> u16 {
        slot_count(self.losses.slots())
    }

    /// Returns the number of slots that have recently gone back to a snapshot.
    pub fn rolled_back_slots(&self) -> u16 {
        slot_count(self.losses.rolled_back()).max(slot_count(self.losses.stale()))
    }

    /// Adds the recent losses to this node's stats, for the nodes that start later.
    pub fn report_losses(&self, stats: &mut NodeStats) {
        self.losses.report(stats);
    }

    /// Records a health input, and fills in those fields of its members that depend on earlier
    /// ones. Returns the observations that the verdict needs in addition.
    fn note(&mut self, input: &mut HealthInput) -> Observations {
        let now = input.now;
        self.journal.note_departures(input);
        input.members.retain(|member| is_shown(member, now));
        self.note_silent(input);
        self.note_restored(input);
        self.note_losses(input);
        self.history.note(input);
        self.journal.note(input);
        self.rollouts.note_digests(input);
        let mut placements: Vec<_> =
            input.members.iter().filter(|it| it.is_well()).filter_map(|it| it.placement).collect();
        placements.sort_unstable();
        placements.dedup();
        let lasts = |since: &mut Option<u64>, holds: bool| {
            *since = holds.then(|| since.unwrap_or(now.0));
            since.map_or(0, |since| now.0.saturating_sub(since))
        };
        let disagree = lasts(&mut self.disagree_since, placements.len() > 1) >= DISAGREE_MILLIS;
        let is_lost = lasts(&mut self.lost_since, input.waiting_for.is_some()) >= LOST_MILLIS;
        let unserved = lasts(&mut self.unserved_since, input.slots.unserved > 0) >= UNSERVED_MILLIS;
        let recovery_eta = self.recovery_eta(input);
        let failures = self.history.failures();
        let loss = self.losses.slots();
        let rollback = self.losses.rolled_back();
        Observations {
            disagree,
            is_lost,
            unserved,
            loss,
            rollback,
            stale: self.losses.stale(),
            recovery_eta,
            failures,
        }
    }

    /// Sets each member's `silent_since`, the time at which it stopped answering. For a dead
    /// member, the overview shows that time, not the later one at which it was declared dead.
    fn note_silent(&mut self, input: &mut HealthInput) {
        let now = input.now;
        for member in &mut input.members {
            if member.is_well() {
                self.silent.remove(&member.node);
            } else {
                let known = *self.silent.entry(member.node).or_insert(now);
                let since = if member.is_dead() { known.min(member.since) } else { known };
                member.silent_since = Some(since);
            }
        }
        self.silent.retain(|node, _| input.members.iter().any(|member| member.node == *node));
    }

    /// Sets `is_mended`, which means that a dead member's copies have been replaced on other nodes.
    /// That is the case once the member is off the ring and no slot lacks a copy.
    fn note_restored(&mut self, input: &mut HealthInput) {
        for member in &mut input.members {
            if !member.is_dead() {
                self.restored.remove(&member.node);
            } else if input.slots.short == 0 && !member.is_placed {
                self.restored.insert(member.node);
            }
            member.is_mended = self.restored.contains(&member.node);
        }
    }

    /// Records lost slots, and remembers them for the length of the history.
    fn note_losses(&mut self, input: &HealthInput) {
        let news = self.losses.observe(input).min(SLOTS.into());
        if news > 0 {
            self.journal.lose(input.now, news);
        }
    }

    fn past(&self, input: &HealthInput) -> Past {
        let of_node =
            |member: &Member| (member.name.clone(), self.history.of_node(member.node, input.now));
        Past {
            nodes: input.members.iter().map(of_node).collect(),
            events: self.journal.events(),
            ..past(&self.history, input.now)
        }
    }

    /// Estimates the time until all copies are restored, from the average rate so far. Returns
    /// `None` while there is no progress.
    fn recovery_eta(&mut self, input: &HealthInput) -> Option<Duration> {
        let now = input.now.0;
        let short = input.slots.short;
        if short == 0 {
            self.repairing = None;
            return None;
        }
        let (began, at_first) = *self.repairing.get_or_insert((now, short));
        if short >= at_first {
            // Recovery has not started, or more copies went missing.
            self.repairing = Some((now, short));
            return None;
        }
        let done = u64::from(at_first - short);
        let took = now.saturating_sub(began);
        Some(Duration::from_millis(took * u64::from(short) / done))
    }
}

fn slot_count(series: losses::Series) -> u16 {
    series.map_or(0, |(_, slots)| u16::try_from(slots).unwrap_or(SLOTS).min(SLOTS))
}

/// Returns the number of keys in the slots whose primary is alive and answers.
fn served_keys(input: &HealthInput) -> u64 {
    let stats = input.members.iter().filter(|it| it.is_well()).filter_map(|it| it.figures.as_ref());
    let databases = stats.flat_map(|stats| &stats.databases);
    databases.fold(0, |total, (_, keys, _)| total.saturating_add(*keys))
}

#[expect(clippy::cast_precision_loss, reason = "a share for people")]
fn cores(permille: u64) -> f64 {
    permille as f64 / 1_000.0
}

fn row(member: &Member) -> Row {
    let (state, level, why) = state_of(member);
    let stats = member.figures.as_ref().filter(|_| member.is_well()).map(|stats| RowStats {
        used_bytes: stats.used_bytes,
        limit_bytes: stats.limit_bytes,
        keys: stats.keys,
        clients: stats.clients,
        p99_seconds: p99(&stats.last),
        commands: per_second(stats.last.commands.saturating_add(proxied_in_span(stats))),
        proxied_commands: per_second(proxied_in_span(stats)),
        cpu_cores: stats.get(StatId::CPU_PERMILLE).map(cores),
        uptime_seconds: stats.get(StatId::UPTIME_SECONDS),
    });
    Row {
        name: member.name.clone(),
        zone: member.zone.clone(),
        version: member.version.clone(),
        state: state.to_owned(),
        level,
        why,
        since: (member.is_dead() || member.is_suspect())
            .then_some(member.silent_since.unwrap_or(member.since).0),
        page: member.page.clone(),
        is_self: member.is_self,
        serves: member.share.serves,
        only: member.share.only,
        copies: member.share.copies,
        awaits: member.share.awaits,
        missing: member.share.missing,
        figures: stats,
    }
}

/// Returns whether a member is listed in the overview. A member that left is not. A dead member is
/// listed while it is on the ring, or while the history covers its death.
fn is_shown(member: &Member, now: WallMillis) -> bool {
    match member.state {
        MemberState::Left => false,
        MemberState::Dead => {
            member.is_placed || now.0.saturating_sub(member.since.0) < SHOWN_MILLIS
        }
        MemberState::Alive | MemberState::Suspect => true,
    }
}

fn state_of(member: &Member) -> (&'static str, Level, Option<String>) {
    let share = member.share;
    let is_busy = member.phase != Phase::Active;
    if member.is_dead() {
        return ("dead", Level::Bad, None);
    }
    if member.is_suspect() {
        return ("suspect", Level::Care, None);
    }
    if is_busy {
        let has = share.serves + share.copies;
        let part = (share.awaits > 0)
            .then(|| format!("{} % of its data", has * 100 / (has + share.awaits)));
        return (member.phase.as_str(), Level::Busy, part);
    }
    if let Some(symptom) = symptoms::symptoms_of(member).next() {
        return ("alive", Level::Care, Some(symptom.to_owned()));
    }
    if member.is_fenced {
        return ("alive", Level::Busy, Some("is determining which slots it serves".to_owned()));
    }
    if share.awaits > 0 {
        return (
            "alive",
            Level::Busy,
            Some(format!("{} copies pending", words::count(share.awaits))),
        );
    }
    ("alive", Level::Well, member.only_votes.then(|| "only votes".to_owned()))
}

fn moves(input: &HealthInput, recovery_eta: Option<Duration>) -> Vec<Move> {
    let left = recovery_eta.map_or_else(String::new, words::about);
    let mut moves = Vec::new();
    for member in input.members.iter().filter(|it| it.is_well() && it.share.awaits > 0) {
        let has = member.share.serves + member.share.copies;
        let all = has + member.share.awaits;
        moves.push(Move {
            said: format!("Copies for {}", member.name),
            share: f64::from(has) / f64::from(all.max(1)),
            how: format!("{} of {} slots", words::count(has), words::count(all)),
            left: left.clone(),
        });
    }
    for member in input.members.iter().filter(|it| it.is_dead() && it.is_placed) {
        let ends =
            member.since.0 + u64::try_from(input.place_kept_for().as_millis()).unwrap_or(u64::MAX);
        moves.push(Move {
            said: format!(
                "New copies of the {} slots of {}",
                words::count(member.share.missing),
                member.name
            ),
            share: 0.0,
            how: format!("from {} on, unless it comes back", words::time(WallMillis(ends))),
            left: String::new(),
        });
    }
    moves
}

#[expect(clippy::cast_precision_loss, reason = "a rate for people")]
fn per_second(count: u64) -> f64 {
    count as f64 / SPAN_SECONDS as f64
}

fn p99(span: &Span) -> Option<f64> {
    (span.p99_micros > 0).then(|| Duration::from_micros(span.p99_micros).as_secs_f64())
}

fn past(history: &History, now: WallMillis) -> Past {
    let spans = history.of_all(now);
    let each = |of: &dyn Fn(&Span) -> Option<f64>| -> Vec<Option<f64>> {
        spans.iter().map(|span| span.as_ref().and_then(of)).collect()
    };
    #[expect(clippy::cast_precision_loss, reason = "a part for people")]
    let hits = |span: &Span| {
        let reads = span.hits + span.misses;
        (reads > 0).then(|| span.hits as f64 / reads as f64)
    };
    let first = Span::number_at(now).saturating_sub(SPANS + 1);
    Past {
        from: first * SPAN_SECONDS * 1_000,
        commands: each(&|span| Some(per_second(span.commands))),
        hits: each(&hits),
        p99_seconds: each(&p99),
        failures: each(&|span| Some(per_second(span.failures))),
        evictions: each(&|span| Some(per_second(span.evicted))),
        ..Past::default()
    }
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::Db;

    use super::*;

    pub(super) const NOW: WallMillis = WallMillis(1_795_000_000_123);
    pub(super) const MINUTE: u64 = 60_000;

    /// Returns a health input of `nodes` healthy nodes.
    pub(super) fn health_input(nodes: u128) -> HealthInput {
        let member = |number: u128| Member {
            node: NodeId(number),
            name: format!("node{}", number + 1),
            zone: None,
            version: None,
            state: MemberState::Alive,
            since: NOW,
            silent_since: None,
            is_mended: false,
            phase: Phase::Active,
            is_placed: true,
            only_votes: false,
            is_fenced: false,
            answers: true,
            placement: Some(7),
            page: None,
            is_self: number == 0,
            share: Share { serves: 100, copies: 100, ..Share::default() },
            figures: Some(NodeStats::default()),
        };
        HealthInput {
            now: NOW,
            cluster: "shop".to_owned(),
            replicas: 2,
            ring_grace: Duration::from_secs(30),
            members: (0..nodes).map(member).collect(),
            voters: (0..nodes).map(member).map(|it| (it.node, it.name)).collect(),
            holders: (0..nodes).map(|it| member(it).node).collect(),
            ..HealthInput::default()
        }
    }

    pub(super) fn set_stat(input: &mut HealthInput, member: usize, id: StatId, value: u64) {
        input.members[member].figures.as_mut().unwrap().set(id, value);
    }

    #[test]
    fn proxied_work_counts_for_its_node_and_keys_count_once() {
        let mut input = health_input(3);
        for member in &mut input.members {
            let databases = vec![(Db::default(), 40, 0)];
            member.figures = Some(NodeStats { keys: 80, databases, ..NodeStats::default() });
        }
        let stats = input.members[1].figures.as_mut().unwrap();
        stats.last = Span { number: Span::number_at(NOW) - 2, commands: 50, ..Span::default() };
        stats.set(StatId::PROXIED_RATE, 300);
        stats.set(StatId::CPU_PERMILLE, 1_250);
        input.members[2].state = MemberState::Dead;
        let Overview { present, past } = Observer::default().observe(input);
        let shown = present.nodes[1].figures.as_ref().unwrap();
        let rates = [Some(shown.commands), Some(shown.proxied_commands), shown.cpu_cores];
        assert_eq!(rates.map(|rate| format!("{:.2}", rate.unwrap())), ["310.00", "300.00", "1.25"]);
        assert_eq!(past.commands.last(), Some(&Some(10.0)), "the cluster counts a command once");
        assert_eq!(present.keys, Some(80));
    }

    #[test]
    fn the_estimate_follows_the_progress() {
        let mut observer = Observer::default();
        let mut input = health_input(3);
        let mut observe_after = |short, after: u64| {
            (input.slots.short, input.slots.single) = (short, short);
            input.now.0 += after;
            observer.observe(input.clone()).present.verdict.cost
        };
        assert!(!observe_after(1_000, 0).contains("fully replicated"), "no progress yet");
        assert!(!observe_after(1_000, 20_000).contains("fully replicated"), "no progress yet");
        assert!(observe_after(800, 5_000).contains("fully replicated in about 20 s"));
        assert!(observe_after(0, 5_000).contains("No command has failed"));
    }

    #[test]
    fn slots_without_a_primary_count_once_nobody_took_them() {
        let mut observer = Observer::default();
        let mut input = health_input(3);
        input.slots.unserved = 5;
        let mut verdicts = (0..4).map(|_| {
            input.now.0 += 1_000;
            observer.observe(input.clone()).present.verdict
        });
        let [first, .., last] = [(); 4].map(|()| verdicts.next().unwrap());
        assert_eq!((first.level, last.level), (Level::Busy, Level::Bad));
        assert!(!first.said.contains("All data is served"), "{}", first.said);
    }

    /// The verdict must not report a healthy cluster right after lost slots were reset to empty.
    #[test]
    fn a_loss_is_reported_for_ten_minutes() {
        let mut observer = Observer::default();
        let mut input = health_input(3);
        let mut observe_after = |input: &mut HealthInput, after| {
            input.now.0 += after;
            observer.observe(input.clone())
        };
        observe_after(&mut input, 0);
        input.members[0].figures.as_mut().unwrap().lost = 5_488;
        let Overview { present, past } = observe_after(&mut input, 1_000);
        assert_eq!(present.verdict.level, Level::Care);
        assert!(present.verdict.said.starts_with("33 % of the keys were lost at 2026"));
        assert_eq!(past.events[0].text, "5,488 slots had no copy left and begin empty.");
        assert_eq!(observe_after(&mut input, 9 * MINUTE).present.verdict.level, Level::Care);
        assert_eq!(observe_after(&mut input, MINUTE).present.verdict.level, Level::Well);
    }

    #[test]
    fn an_older_death_is_not_the_reason_of_a_later_stop() {
        let mut observer = Observer::default();
        let mut input = health_input(3);
        (input.members[2].state, input.members[2].is_placed) = (MemberState::Dead, false);
        assert_eq!(observer.observe(input.clone()).present.verdict.level, Level::Well);
        (input.members[1].phase, input.slots.short) = (Phase::Paused, 9);
        let said = observer.observe(input.clone()).present.verdict.said;
        assert!(said.starts_with("node2 is stopped for a restart."), "{said}");
    }

    #[test]
    fn a_departure_is_recorded_once() {
        let mut observer = Observer::default();
        let mut input = health_input(3);
        observer.record(input.clone());
        input.members[2].state = MemberState::Left;
        observer.record(input.clone());
        observer.record(input);
        let texts: Vec<_> = observer.journal.events().into_iter().map(|event| event.text).collect();
        assert_eq!(texts, ["node3 has left the cluster."]);
    }

    #[test]
    fn departed_members_leave_the_page() {
        let mut observer = Observer::default();
        let mut input = health_input(3);
        (input.members[1].state, input.members[2].state) = (MemberState::Left, MemberState::Dead);
        input.members[2].is_placed = false;
        let mut names = |after| {
            input.now.0 += after;
            let nodes = observer.observe(input.clone()).present.nodes;
            nodes.into_iter().map(|row| row.name).collect::<Vec<_>>()
        };
        assert_eq!(names(0), ["node1", "node3"]);
        assert_eq!(names(10 * MINUTE), ["node1"]);
    }

    #[test]
    fn a_lasting_disagreement_names_both_sides() {
        let mut observer = Observer::default();
        let mut input = health_input(3);
        input.members[2].placement = Some(8);
        assert_eq!(observer.observe(input.clone()).present.verdict.level, Level::Well);
        input.now.0 += DISAGREE_MILLIS;
        let verdict = observer.observe(input.clone()).present.verdict;
        assert_eq!(verdict.cost, "node1 and node2 see one cluster, node3 another.");
    }
}
