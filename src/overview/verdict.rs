//! The state of the cluster in three short texts: situation, impact and advice. A verdict names
//! the most serious known cause, and all losses and symptoms. The cluster is well only without any.

use std::time::Duration;

use chickadee_base::types::{MemberState, NodeStats, Phase, SLOTS, StatId, WallMillis};
use serde::{Deserialize, Serialize};

use super::Level;
use super::disk::has_disk_faults;
use super::foreign_nodes::with_foreign_cluster;
use super::health_input::{HealthInput, Member, SlotsShort};
use super::host::{has_wrong_clocks, host_faults};
use super::hot_spot::hot_spots;
use super::quorum::{lacks_quorum, lacks_votes, with_quorum_risk};
use super::restart::{
    awaits_load, awaits_members, has_unused_snapshots, has_unused_writes, wait_of_peer,
    with_readiness,
};
use super::room::with_room_shortage;
use super::secret::{has_replaced_secrets, with_secret_step};
use super::strain::{has_broken_links, is_overloaded, is_silence_from_stalls, lacks_cpu_time};
use super::symptoms::{
    has_dropped_messages, has_failing_commands, has_quarantined_commands, has_slow_commands,
    has_slow_writes, refuses_clients,
};
use super::upgrade::{incompatible_releases, pending_upgrade};
use super::weights::memory_advice_for;
use super::words::{about, count, named, part, time};
use super::zones::exposed_zone;

/// A summary of the cluster's health.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Verdict {
    /// The severity.
    pub level: Level,
    /// The situation.
    pub said: String,
    /// Its impact.
    pub cost: String,
    /// The recommended action.
    pub advice: String,
}

/// The conclusions from watching the cluster over time. A `HealthInput`, in contrast, is the state
/// of the cluster at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Observations {
    /// Whether the nodes have had different placements for a while.
    pub(super) disagree: bool,
    /// Whether this node has been looking for its cluster for a while.
    pub(super) is_lost: bool,
    /// Whether slots have been without a primary for a while.
    pub(super) unserved: bool,
    /// When slots were last reset because no copy was left, and how many were reset in that series
    /// of losses. A series ends after ten minutes without a loss.
    pub(super) loss: Option<(WallMillis, u64)>,
    /// The same for slots that went back to a snapshot.
    pub(super) rollback: Option<(WallMillis, u64)>,
    /// The same for slots that went back to a copy that had missed writes.
    pub(super) stale: Option<(WallMillis, u64)>,
    /// The estimated time until all copies are restored.
    pub(super) recovery_eta: Option<Duration>,
    /// Commands that failed in the last ten minutes, client errors excluded.
    pub(super) failures: u64,
}

pub(super) const NOT_NOW: &str = "Do not restart another node now.";

/// Returns the verdict on a health input whose nodes have equal users and settings.
#[cfg(test)]
pub(super) fn verdict_on(input: &HealthInput, observations: Observations) -> Verdict {
    verdict_with(input, observations, Vec::new())
}

/// Returns the verdict on a health input. `drift` has the warnings of different users and settings.
pub(super) fn verdict_with(
    input: &HealthInput,
    observations: Observations,
    drift: Vec<Verdict>,
) -> Verdict {
    let starvation = lacks_cpu_time(input);
    let cause = if starvation.is_some() && is_silence_from_stalls(input) {
        first_cause(&without_silence(input), Observations { unserved: false, ..observations })
    } else {
        first_cause(input, observations)
    };
    let cause = cause.map(|cause| with_room_shortage(input, cause));
    // While members change, the placement is not the one that will last.
    let zone = exposed_zone(input).filter(|_| cause.is_none());
    let findings = [
        cause,
        starvation,
        has_lost_data(input, observations),
        has_rolled_back(observations),
        has_stale_primaries(observations),
        has_unused_snapshots(input),
        has_unused_writes(input),
        has_replaced_secrets(input),
        has_quarantined_commands(input),
        has_failing_commands(input),
        refuses_clients(input),
        has_dropped_messages(input),
        has_slow_writes(input),
    ];
    let findings = findings.into_iter().flatten().chain(drift).chain(host_faults(input));
    let judged = findings.reduce(|first, next| combine(first, &next));
    let judged = judged.or_else(|| has_slow_commands(input));
    let judged = judged.into_iter().chain(has_wrong_clocks(input));
    let judged = judged.reduce(|first, next| combine(first, &next));
    let judged = match (judged, zone) {
        (Some(judged), Some(zone)) => combine(judged, &zone),
        (None, Some(zone)) => {
            combine(zone, &Verdict { said: String::new(), ..is_well(input, observations) })
        }
        (judged, None) => judged.unwrap_or_else(|| is_well(input, observations)),
    };
    let judged = with_secret_step(input, with_quorum_risk(input, with_readiness(input, judged)));
    with_foreign_cluster(input, with_hot_spots(input, judged))
}

/// Returns the health input as it would be if all suspects answered.
fn without_silence(input: &HealthInput) -> HealthInput {
    // The copies of a suspect are not counted, so the shortage is unknown while there is one.
    let is_counted = !input.members.iter().any(Member::is_suspect);
    let slots = if is_counted { input.slots } else { SlotsShort::default() };
    let mut input = HealthInput { minority: None, slots, ..input.clone() };
    for member in input.members.iter_mut().filter(|it| it.is_suspect()) {
        member.state = MemberState::Alive;
        member.answers = true;
    }
    input
}

/// Appends a sentence to a text that lacks it.
pub(super) fn append(text: &mut String, more: &str) {
    if !text.contains(more) {
        text.push_str(if text.is_empty() { "" } else { " " });
        text.push_str(more);
    }
}

/// Appends a warning to a verdict.
fn combine(mut first: Verdict, warning: &Verdict) -> Verdict {
    append(&mut first.said, &warning.said);
    append(&mut first.cost, &warning.cost);
    append(&mut first.advice, &warning.advice);
    let is_bad = first.level == Level::Bad || warning.level == Level::Bad;
    Verdict { level: if is_bad { Level::Bad } else { Level::Care }, ..first }
}

/// Returns the verdict of the first rule that matches.
fn first_cause(input: &HealthInput, observations: Observations) -> Option<Verdict> {
    let rules = [
        looks_for_cluster,
        |input: &HealthInput, _| awaits_members(input),
        |input: &HealthInput, _| lacks_quorum(input),
        |input: &HealthInput, _| awaits_load(input),
        |input: &HealthInput, _| lacks_votes(input),
        lacks_data,
        has_members_too_old,
        disagrees,
        has_lost_nodes,
        misses_nodes,
        |input: &HealthInput, _| has_disk_faults(input),
        refuses_writes,
        |input: &HealthInput, _| has_broken_links(input),
        moves,
        meets_other_release,
        |input: &HealthInput, _| is_overloaded(input),
    ];
    rules.iter().find_map(|rule| rule(input, observations))
}

/// Adds to a verdict the nodes that one key or hash tag makes much busier than the others.
/// The key's name is left out, because it may be confidential.
fn with_hot_spots(input: &HealthInput, other: Verdict) -> Verdict {
    let hot = hot_spots(input);
    if hot.is_empty() {
        return other;
    }
    let Verdict { level, said, cost, advice } = other;
    let nodes = named(&hot);
    let cost =
        format!("{cost} One key or hash tag makes {nodes} much busier than the other nodes.");
    verdict(level, said, cost, format!("{advice} `chickadee hotkeys` names the busy key."))
}

fn verdict(level: Level, said: String, cost: String, advice: impl Into<String>) -> Verdict {
    Verdict { level, said, cost, advice: advice.into() }
}

fn of(input: &HealthInput, is: impl Fn(&Member) -> bool) -> Vec<&Member> {
    input.members.iter().filter(|member| is(member)).collect()
}

/// Returns `one` for a single member, else `more`.
fn one_or_more<'w>(members: &[&Member], one: &'w str, more: &'w str) -> &'w str {
    if members.len() == 1 { one } else { more }
}

fn since(members: &[&Member]) -> WallMillis {
    members.iter().map(|member| member.since).max().unwrap_or_default()
}

/// Returns when the last of these members stopped answering.
fn silent(members: &[&Member]) -> WallMillis {
    let silent = members.iter().map(|member| member.silent_since.unwrap_or(member.since));
    silent.max().unwrap_or_default()
}

fn looks_for_cluster(input: &HealthInput, observations: Observations) -> Option<Verdict> {
    let waits = input.waiting_for.as_ref()?;
    if let Some(mismatch) = incompatible_releases(&input.level) {
        return Some(mismatch);
    }
    let level = if observations.is_lost { Level::Care } else { Level::Busy };
    let own = input.members.iter().find(|member| member.is_self);
    let name = own.map_or("This node", |own| own.name.as_str());
    let advice = if waits.contains("another cluster secret") {
        "Check `cluster.name`, and give it the cluster's secret: the file that the running nodes \
         use now, which may have changed while it was down. Then restart it, with its data folder."
    } else if waits.contains("; waiting for ") && !waits.starts_with("not admitted") {
        "Start the members that it waits for, or continue without them: `chickadee form`."
    } else {
        "Start one of its seeds, or give it the cluster's secret. If it is the first node of a new \
         cluster: `chickadee form`."
    };
    Some(verdict(
        level,
        format!("{name} has not found its cluster."),
        format!("Its search: {waits}."),
        advice,
    ))
}

fn has_members_too_old(input: &HealthInput, _: Observations) -> Option<Verdict> {
    incompatible_releases(&input.level).filter(|_| !input.level.unsupported_by.is_empty())
}

fn meets_other_release(input: &HealthInput, _: Observations) -> Option<Verdict> {
    incompatible_releases(&input.level)
}

/// Returns a sentence on whether all slots are served.
fn served(input: &HealthInput) -> String {
    match input.slots.unserved {
        0 => "All data is served.".to_owned(),
        slots => format!("{} slots are being taken over.", count(slots)),
    }
}

fn lacks_data(input: &HealthInput, observations: Observations) -> Option<Verdict> {
    if !observations.unserved {
        return None;
    }
    let gone = of(input, |it| it.is_missed() || it.is_suspect());
    let said = format!("{} of the keys are not served.", part(input.slots.unserved));
    let subjects = named(&gone);
    let at = time(silent(&gone));
    let slots = count(input.slots.gone);
    let paused = of(input, |it| it.phase == Phase::Paused && it.is_placed);
    let stopping = of(input, |it| it.phase == Phase::Paused && it.is_placed && it.is_well());
    let (cost, advice) = if (gone.is_empty() || input.slots.gone == 0) && !stopping.is_empty() {
        let subjects = named(&stopping);
        let cost =
            format!("{} slots wait for the stop of {subjects}.", count(input.slots.unserved));
        (cost, format!("Let it finish, and start {subjects} again. If it stalls, check the disk."))
    } else if gone.is_empty() && !paused.is_empty() {
        let subjects = named(&paused);
        let slots = count(input.slots.unserved);
        let cost = format!("{subjects} stopped and could not hand over {slots} slots.");
        (
            cost,
            format!("Start {subjects} again now: after `cluster.ring_grace` these slots are lost."),
        )
    } else if input.members.iter().all(|it| it.only_votes || !it.is_well()) {
        let cost = "Every running node has the weight 0, and holds no slot.".to_owned();
        (cost, "Start a node with a `node.weight` above 0.".to_owned())
    } else if gone.is_empty() {
        let cost = format!("{} slots have no primary.", count(input.slots.unserved));
        let advice = wait_of_peer(input)
            .unwrap_or_else(|| "Wait until the nodes have agreed on their primaries.".to_owned());
        (cost, advice)
    } else if input.slots.gone == 0 {
        let cost =
            format!("{subjects} stopped answering at {at}; the others are taking the slots over.");
        (cost, NOT_NOW.to_owned())
    } else if gone.iter().all(|it| it.is_dead()) {
        let until = time(WallMillis(since(&gone).0.saturating_add(millis(input.ring_grace))));
        let advice =
            format!("Only cut off? Reconnect one by {until}: after that these slots begin empty.");
        (
            format!("{subjects} stopped answering at {at}; {slots} slots had their copies there."),
            advice,
        )
    } else {
        let cost =
            format!("{subjects} stopped answering at {at}; {slots} slots had their copies there.");
        (cost, "Only cut off? Reconnect one soon: later these slots begin empty.".to_owned())
    };
    let mut verdict = verdict(Level::Bad, said, cost, advice);
    if !gone.is_empty() && !paused.is_empty() && stopping.is_empty() && input.slots.gone > 0 {
        verdict.advice.insert_str(0, &format!("Start {} again now. ", named(&paused)));
    }
    Some(verdict)
}

fn has_lost_data(input: &HealthInput, observations: Observations) -> Option<Verdict> {
    let (at, slots) = observations.loss?;
    let slots = u32::try_from(slots).unwrap_or(u32::MAX).min(SLOTS.into());
    let said = format!("{} of the keys were lost at {}.", part(slots), time(at));
    let dead = of(input, |it| it.is_dead() && it.since <= at);
    let slots = count(slots);
    let cost = if dead.len() < usize::from(input.replicas) {
        format!("{slots} slots began empty: all nodes with a copy had restarted or were away.")
    } else {
        format!("{} had the only copies of {slots} slots, which begin empty.", named(&dead))
    };
    let advice = match input.slots.short {
        0 => "Your applications must write these keys again.",
        _ => NOT_NOW,
    };
    Some(verdict(Level::Care, said, cost, advice))
}

fn has_rolled_back(observations: Observations) -> Option<Verdict> {
    let (at, _) = observations.rollback?;
    let slots = super::slot_count(observations.rollback).into();
    let said = format!(
        "{} of the keys went back to a snapshot at {}: later writes may have been lost.",
        part(slots),
        time(at)
    );
    let cost = format!(
        "The nodes that served {} slots last were absent, or had not saved their last state.",
        count(slots)
    );
    Some(verdict(Level::Care, said, cost, "Delete the keys whose old values would do harm."))
}

fn has_stale_primaries(observations: Observations) -> Option<Verdict> {
    let (at, _) = observations.stale?;
    let slots = super::slot_count(observations.stale).into();
    let share = part(slots).to_lowercase();
    let said = format!("Recent writes to {share} of the keys may have been lost at {}.", time(at));
    let cost = format!("{} slots continue with a copy that may have missed writes.", count(slots));
    Some(verdict(Level::Care, said, cost, "Delete the keys whose old values would do harm."))
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

fn disagrees(input: &HealthInput, observations: Observations) -> Option<Verdict> {
    if !observations.disagree {
        return None;
    }
    let own = input.members.iter().find(|member| member.is_self)?.placement;
    let (with, against): (Vec<_>, Vec<_>) =
        of(input, Member::is_well).into_iter().partition(|member| member.placement == own);
    let cost = format!("{} see one cluster, {} another.", named(&with), named(&against));
    let said = "The nodes do not agree on the cluster's members.".to_owned();
    Some(verdict(Level::Care, said, cost, "Check the network between them."))
}

/// Describes how many slots lack copies, and for how much longer.
fn short(input: &HealthInput, observations: Observations) -> String {
    let (few, copies) = match input.slots {
        slots if slots.single > 0 => (slots.single, "one copy"),
        slots => (slots.short, "too few copies"),
    };
    let few = format!("{} of {} slots have {copies}", count(few), count(SLOTS.into()));
    match observations.recovery_eta {
        Some(span) => format!("{few}; fully replicated in {}.", about(span)),
        None => format!("{few}."),
    }
}

fn has_lost_nodes(input: &HealthInput, observations: Observations) -> Option<Verdict> {
    let dead = of(input, Member::is_missed);
    if dead.is_empty() || input.slots.short == 0 {
        return None;
    }
    let said = format!("{} died at {}. {}", named(&dead), time(silent(&dead)), served(input));
    let mut cost = short(input, observations);
    if let Some(waits) = dead.iter().filter(|it| it.is_placed).map(|it| it.since.0).max() {
        let from = time(WallMillis(waits + millis(input.place_kept_for())));
        cost = format!("{cost} New copies are made from {from} on.");
    }
    Some(verdict(Level::Care, said, cost, NOT_NOW))
}

fn misses_nodes(input: &HealthInput, _: Observations) -> Option<Verdict> {
    let missed = of(input, Member::is_suspect);
    let [first, ..] = missed[..] else { return None };
    let all = input.members.len();
    let said = match missed.len() {
        1 => format!("{} does not answer. {}", first.name, served(input)),
        many => format!("{many} of {all} nodes do not answer. {}", served(input)),
    };
    let (mut cost, mut advice) = match input.slots.single {
        0 if input.replicas == 1 => ("Each key has only one copy.".to_owned(), NOT_NOW.to_owned()),
        0 => ("Every key has its copies on other nodes.".to_owned(), "Check its host.".to_owned()),
        one => (format!("{} slots have one copy that answers.", count(one)), NOT_NOW.to_owned()),
    };
    if missed.len() > 1 {
        let zone = first
            .zone
            .as_ref()
            .filter(|zone| missed.iter().all(|member| member.zone.as_ref() == Some(zone)));
        let place = zone.map_or_else(String::new, |zone| format!(", both in zone {zone}"));
        let place = if missed.len() > 2 { place.replace("both", "all") } else { place };
        cost = format!("{}{place}. {cost}", named(&missed));
        if let Some(zone) = zone {
            advice = format!("Check zone {zone}. {advice}");
        }
    }
    Some(verdict(Level::Care, said, cost, advice))
}

fn refuses_writes(input: &HealthInput, _: Observations) -> Option<Verdict> {
    let full = of(input, |member| {
        // 99% counts as full: the store allocates whole pages, so it refuses writes before the last
        // bytes of the budget are used.
        let is_full = |it: &NodeStats| {
            it.refuses && it.limit_bytes > 0 && it.used_bytes >= it.limit_bytes / 100 * 99
        };
        member.is_well() && member.figures.as_ref().is_some_and(is_full)
    });
    if full.is_empty() {
        return None;
    }
    let its = one_or_more(&full, "its", "their");
    let said = format!("Writes are refused on {}: {its} memory is full.", named(&full));
    let cost = "Nothing there may be evicted. Keys can be read and deleted.".to_owned();
    Some(verdict(Level::Care, said, cost, "Raise `memory.limit`, or add a node."))
}

fn moves(input: &HealthInput, observations: Observations) -> Option<Verdict> {
    // Skip a member that died while joining or leaving: it counts as dead, not as being in that
    // phase. A paused member does not count as dead, because it is expected back.
    let is = |phase| {
        let is_there = move |it: &Member| it.state != MemberState::Left && !it.is_dead();
        of(input, move |member| member.phase == phase && is_there(member))
    };
    let paused = is(Phase::Paused);
    let returning = is(Phase::Returning);
    let joining = is(Phase::Joining);
    let leaving = is(Phase::Leaving);
    let copies = if input.slots.short == 0 {
        format!("Every key has {}.", copies(input))
    } else {
        served(input)
    };
    let (subjects, does) = if !paused.is_empty() {
        (&paused, one_or_more(&paused, "is stopped for a restart", "are stopped for a restart"))
    } else if !returning.is_empty() {
        (&returning, one_or_more(&returning, "is coming back", "are coming back"))
    } else if !joining.is_empty() {
        (&joining, one_or_more(&joining, "is joining", "are joining"))
    } else if !leaving.is_empty() {
        (&leaving, one_or_more(&leaving, "is leaving", "are leaving"))
    } else if input.slots.short > 0 {
        let said = format!("Copies are being made. {}", served(input));
        return Some(verdict(Level::Busy, said, short(input, observations), NOT_NOW));
    } else if input.slots.unserved > 0 {
        let said = format!("Slots change their primary. {}", served(input));
        return Some(verdict(Level::Busy, said, String::new(), NOT_NOW));
    } else {
        return None;
    };
    let parts = subjects.iter().map(|member| member.share);
    let (has, awaits) = parts.fold((0, 0), |(has, awaits), share| {
        (has + share.serves + share.copies, awaits + share.awaits)
    });
    let cost = match awaits {
        _ if paused.iter().any(|it| it.silent_since.is_none()) => {
            "It hands its slots over.".to_owned()
        }
        _ if !paused.is_empty() => format!("It has been away since {}.", time(silent(&paused))),
        0 => "It has all its data.".to_owned(),
        _ => format!("{} % of the data has been transferred.", has * 100 / (has + awaits)),
    };
    let cost =
        if input.slots.short > 0 { format!("{cost} {}", short(input, observations)) } else { cost };
    let advice = if paused.is_empty() {
        "Let it finish before you restart a node."
    } else {
        "Start it again before you stop another node."
    };
    Some(verdict(Level::Busy, format!("{} {does}. {copies}", named(subjects)), cost, advice))
}

/// Counts the working members that can hold copies.
fn holders(input: &HealthInput) -> usize {
    of(input, |it| it.is_well() && !it.only_votes).len()
}

/// Describes how many copies each key can have with the current members.
pub(super) fn copies(input: &HealthInput) -> String {
    match usize::from(input.replicas).min(holders(input)) {
        1 => "one copy".to_owned(),
        many => format!("{many} copies"),
    }
}

/// Returns whether this node was already a member at `at`. Only then would it have noticed a loss
/// of data at that time.
fn saw(input: &HealthInput, at: WallMillis) -> bool {
    input.members.iter().any(|member| member.is_self && member.since <= at)
}

fn is_well(input: &HealthInput, observations: Observations) -> Verdict {
    let there = of(input, Member::is_well);
    let nodes = one_or_more(&there, "node", "nodes");
    let said = format!("All well: {} {nodes}, every key has {}.", there.len(), copies(input));
    let dead = of(input, Member::is_dead);
    let cost = match observations.failures {
        _ if !dead.is_empty() && saw(input, silent(&dead)) => {
            let at = time(silent(&dead));
            format!("{} died at {at}; all data was on other nodes too.", named(&dead))
        }
        _ if !dead.is_empty() => format!("{} died at {}.", named(&dead), time(silent(&dead))),
        0 => "No command has failed in the last ten minutes.".to_owned(),
        1 => "One command has failed in the last ten minutes.".to_owned(),
        many => format!(
            "{} commands have failed in the last ten minutes.",
            count(u32::try_from(many).unwrap_or(u32::MAX))
        ),
    };
    let advice = if !dead.is_empty() {
        let restart = match holders(input).min(input.replicas.into()) {
            0 | 1 => "",
            _ => " Others may be restarted, one at a time.",
        };
        format!("Start {} again, or a new node in its place.{restart}", named(&dead))
    } else if holders(input) < usize::from(input.replicas) {
        format!("Add a node: then every key has {} copies.", holders(input) + 1)
    } else if input.replicas == 1 {
        "A crash loses the keys of its node. `chickadee cluster set replicas 2` makes copies."
            .to_owned()
    } else {
        "You may restart a node, one at a time.".to_owned()
    };
    let advice = match pending_upgrade(&input.level) {
        Some(pending) => format!("{advice} {pending}"),
        None => advice,
    };
    let advice = match memory_advice_for(input) {
        Some(settings) => format!("{advice} To use all memory, {settings}."),
        None => advice,
    };
    let evicting = of(input, |it| it.is_well() && it.stat(StatId::PERSISTENT_EVICTIONS) > 0);
    if evicting.is_empty() {
        return Verdict { level: Level::Well, said, cost, advice };
    }
    let cost = format!("{cost} Keys without an expiry are being evicted on {}.", named(&evicting));
    let advice = format!(
        "{advice} To keep queues and sessions, set `memory.policy` to `evict-volatile` or list \
         them in `memory.protect`."
    );
    Verdict { level: Level::Well, said, cost, advice }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{NOW, health_input};

    fn said(input: &HealthInput) -> (Level, String) {
        let Verdict { level, said, cost, advice } = verdict_on(input, Observations::default());
        (level, format!("{said} | {cost} | {advice}"))
    }

    #[test]
    fn a_dead_node_is_a_warning_until_its_copies_are_restored() {
        let mut input = HealthInput { serves_minority: true, ..health_input(3) };
        let well = "All well: 3 nodes, every key has 2 copies. | No command has failed in the last ten \
                    minutes. | You may restart a node, one at a time.";
        assert_eq!(said(&input), (Level::Well, well.to_owned()));
        input.members[2].answers = false;
        input.slots.single = 5_461;
        input.slots.short = 5_461;
        let suspect = "node3 does not answer. All data is served. | 5,461 slots have one copy that answers. \
                       | Do not restart another node now.";
        assert_eq!(said(&input), (Level::Care, suspect.to_owned()));
        let mut one_copy = HealthInput { replicas: 1, ..input.clone() };
        one_copy.slots.single = 0;
        assert!(said(&one_copy).1.contains("Each key has only one copy."));
        input.members[2].state = MemberState::Dead;
        let dead = "node3 died at 2026-11-18T11:06:40Z. All data is served. | 5,461 of 16,384 slots have one \
                    copy. New copies are made from 2026-11-18T11:07:10Z on. | Do not restart another node now.";
        assert_eq!(said(&input), (Level::Care, dead.to_owned()));
        input.members[2].is_placed = false;
        let observations =
            Observations { recovery_eta: Some(Duration::from_secs(38)), ..Observations::default() };
        let cost = verdict_on(&input, observations).cost;
        assert_eq!(cost, "5,461 of 16,384 slots have one copy; fully replicated in about 40 s.");
        (input.slots.single, input.slots.short) = (0, 0);
        let whole = "All well: 2 nodes, every key has 2 copies. | node3 died at 2026-11-18T11:06:40Z; all data \
                     was on other nodes too. | Start node3 again, or a new node in its place. Others may be \
                     restarted, one at a time.";
        assert_eq!(said(&input), (Level::Well, whole.to_owned()));
        input.members[0].since.0 += 1;
        let cost = verdict_on(&input, Observations::default()).cost;
        assert_eq!(cost, "node3 died at 2026-11-18T11:06:40Z.", "this node came later");
    }

    #[test]
    fn data_without_a_copy_is_worse_than_all_else() {
        let mut input = health_input(3);
        for member in &mut input.members[1..] {
            member.state = MemberState::Dead;
        }
        (input.slots.gone, input.slots.unserved, input.slots.short) = (4_784, 4_784, 16_384);
        let observations = Observations { unserved: true, ..Observations::default() };
        let Verdict { level, said, cost, advice } = verdict_on(&input, observations);
        let text = format!("{said} | {cost} | {advice}");
        assert_eq!(level, Level::Bad);
        assert_eq!(
            text,
            "29 % of the keys are not served. | node2 and node3 stopped answering at 2026-11-18T11:06:40Z; 4,784 slots had \
             their copies there. | Only cut off? Reconnect one by 2026-11-18T11:07:10Z: after that these slots \
             begin empty."
        );
    }

    #[test]
    fn a_stopped_node_is_named_if_it_may_have_the_missing_copies() {
        let mut input = health_input(5);
        input.members[3].phase = Phase::Paused;
        input.members[3..].iter_mut().for_each(|member| member.state = MemberState::Dead);
        (input.slots.gone, input.slots.unserved) = (1_600, 1_600);
        let observations = Observations { unserved: true, ..Observations::default() };
        let advice = verdict_on(&input, observations).advice;
        assert!(advice.starts_with("Start node4 again now. Only cut off?"), "{advice}");
    }

    #[test]
    fn a_node_that_only_votes_is_no_copy_and_needs_no_memory() {
        let mut input = health_input(3);
        for (member, weight) in input.members.iter_mut().zip([1, 1, 0]) {
            (member.only_votes, member.is_placed) = (weight == 0, weight > 0);
            let stats = member.figures.as_mut().unwrap();
            stats.limit_bytes = 8 + weight * 1_000;
            stats.set(StatId::WEIGHT, weight);
        }
        assert_eq!(said(&input), said(&health_input(3)));
        (input.members[1].state, input.members[1].is_placed) = (MemberState::Dead, false);
        assert!(said(&input).1.starts_with("All well: 2 nodes, every key has one copy."));
    }

    #[test]
    fn slots_that_were_not_handed_over_are_blamed_on_the_stopped_nodes() {
        let mut input = health_input(3);
        for member in &mut input.members[1..] {
            (member.phase, member.state) = (Phase::Paused, MemberState::Dead);
        }
        (input.slots.gone, input.slots.unserved) = (4_784, 4_784);
        let verdict =
            verdict_on(&input, Observations { unserved: true, ..Observations::default() });
        assert_eq!(verdict.level, Level::Bad);
        assert_eq!(verdict.cost, "node2 and node3 stopped and could not hand over 4,784 slots.");
    }

    #[test]
    fn a_node_that_died_while_it_joined_is_not_joining() {
        let mut input = health_input(4);
        let last = &mut input.members[3];
        (last.phase, last.state, last.is_placed) = (Phase::Joining, MemberState::Dead, false);
        assert!(said(&input).1.starts_with("All well: 3 nodes"), "{}", said(&input).1);
    }

    #[test]
    fn a_restart_and_a_new_node_are_ordinary_work() {
        let mut input = health_input(4);
        input.members[3].phase = Phase::Joining;
        let share = &mut input.members[3].share;
        (share.serves, share.copies, share.awaits) = (0, 60, 40);
        let (level, text) = said(&input);
        assert_eq!(level, Level::Busy);
        assert!(
            text.starts_with("node4 is joining. Every key has 2 copies. | 60 % of the data"),
            "{text}"
        );
        input.members[3].phase = Phase::Active;
        (input.members[0].phase, input.members[0].state) = (Phase::Paused, MemberState::Dead);
        input.slots.short = 7;
        let (level, text) = said(&input);
        assert_eq!(level, Level::Busy);
        assert!(text.starts_with("node1 is stopped for a restart. All data is served."), "{text}");
    }

    #[test]
    fn a_node_without_a_cluster_gives_the_reason() {
        let mut input = health_input(1);
        input.waiting_for = Some("looking for members: 10.0.0.1:7401 (no answer)".to_owned());
        let observations = Observations { is_lost: true, ..Observations::default() };
        let lost = verdict_on(&input, observations);
        assert_eq!((lost.level, &*lost.said), (Level::Care, "node1 has not found its cluster."));
        assert_eq!(lost.cost, "Its search: looking for members: 10.0.0.1:7401 (no answer).");
        assert_eq!(input.now, NOW);
    }

    #[test]
    fn evictions_of_keys_without_an_expiry_are_mentioned() {
        let mut input = health_input(3);
        input.members[2].figures.as_mut().unwrap().set(StatId::PERSISTENT_EVICTIONS, 12);
        let (level, text) = said(&input);
        assert_eq!(level, Level::Well);
        assert!(text.contains("Keys without an expiry are being evicted on node3."), "{text}");
        assert!(text.contains("`evict-volatile`"), "{text}");
    }

    #[test]
    fn a_full_memory_matters_where_writes_are_refused() {
        let mut input = health_input(3);
        let stats = input.members[1].figures.as_mut().unwrap();
        (stats.used_bytes, stats.limit_bytes) = (1_000, 1_000);
        assert_eq!(said(&input).0, Level::Well);
        input.members[1].figures.as_mut().unwrap().refuses = true;
        let (level, text) = said(&input);
        assert!(level == Level::Care && text.starts_with("Writes are refused on node2"), "{text}");
    }
}
