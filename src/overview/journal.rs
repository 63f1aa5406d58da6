//! The journal of cluster events, derived by comparing each health input with the previous one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use chickadee_base::types::{MemberState, NodeId, Phase, WallMillis};
use serde::{Deserialize, Serialize};

use super::Level;
use super::health_input::{HealthInput, Member};
use super::symptoms::symptoms_of;
use super::verdict::copies;
use super::words::{count, exactly, names};

/// The most events that are kept.
const EVENTS_MAX: usize = 100;
/// A takeover and those that follow it within this many milliseconds are reported as one event.
const TAKEOVER_MERGE_MILLIS: u64 = 5_000;

/// The type of an event, which selects its icon.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// A member is alive.
    Alive,
    /// A member does not answer.
    Suspect,
    /// A member is dead.
    Dead,
    /// A member joins.
    Joining,
    /// A member stops for a restart, or leaves.
    Paused,
    /// A member or the cluster has all its data again.
    Whole,
    /// Slots were taken over, or their data is being copied to a member.
    Took,
}

/// An event in the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The time, in milliseconds since 1970.
    pub at: u64,
    /// The type.
    pub kind: Kind,
    /// The severity.
    pub level: Level,
    /// One sentence.
    pub text: String,
}

/// The last hundred events, newest last.
#[derive(Debug, Default)]
pub(super) struct Journal {
    events: VecDeque<Event>,
    /// The previous health input. `None` before the first one, which produces no events.
    last: Option<PreviousInput>,
    /// The latest takeover, which further ones are merged into.
    takeover: Option<Takeover>,
    /// Whether every slot has had all its copies, and more than one, at some time. Until then the
    /// cluster is making its first copies, which is no recovery.
    was_replicated: bool,
    /// The members whose last event says that they do not answer. A new member has not answered
    /// either, but its first answer is no news.
    silent: BTreeSet<NodeId>,
}

#[derive(Debug)]
struct Takeover {
    at: u64,
    by: Vec<String>,
    slots: u64,
    text: String,
}

#[derive(Debug)]
struct PreviousInput {
    members: BTreeMap<NodeId, Member>,
    is_short: bool,
}

impl Journal {
    /// Returns the events, newest first.
    pub(super) fn events(&self) -> Vec<Event> {
        self.events.iter().rev().cloned().collect()
    }

    /// Records the members of the previous health input that have left. Call it before those are
    /// removed from `input`.
    pub(super) fn note_departures(&mut self, input: &HealthInput) {
        for member in input.members.iter().filter(|member| member.state == MemberState::Left) {
            if self.last.as_ref().is_some_and(|last| last.members.contains_key(&member.node)) {
                let text = format!("{} has left the cluster.", member.name);
                self.add(input.now, Kind::Paused, Level::Soft, text);
            }
        }
    }

    /// Records the other changes since the previous health input.
    pub(super) fn note(&mut self, input: &HealthInput) {
        let is_short = input.slots.short > 0;
        let is_replicated = is_replicated(input);
        let was_replicated = self.was_replicated;
        self.was_replicated |= is_replicated;
        let members: BTreeMap<_, _> =
            input.members.iter().map(|it| (it.node, self.confirmed(it).clone())).collect();
        self.silent.retain(|node| members.contains_key(node));
        let Some(last) = self.last.replace(PreviousInput { members, is_short }) else { return };
        if input.waiting_for.is_some() {
            return;
        }
        for member in &input.members {
            let before = last.members.get(&member.node);
            if before.is_some_and(|before| is_unconfirmed_return(before, member)) {
                continue;
            }
            let was_silent = self.silent.contains(&member.node);
            if let Some((kind, level, text)) = news(input, before, member, was_silent) {
                self.silent.remove(&member.node);
                self.silent.extend((kind == Kind::Suspect).then_some(member.node));
                self.add(input.now, kind, level, text);
            }
            for symptom in symptoms_of(member) {
                if !before.into_iter().flat_map(symptoms_of).any(|known| known == symptom) {
                    let text = format!("{} {symptom}.", member.name);
                    self.add(input.now, Kind::Suspect, Level::Care, text);
                }
            }
        }
        self.note_takeovers(input, &last);
        if was_replicated && last.is_short && is_replicated {
            let text = format!("Every key has {} again.", copies(input));
            self.add(input.now, Kind::Whole, Level::Well, text);
        }
    }

    /// Returns the state of a member with which the next input is compared.
    fn confirmed<'a>(&'a self, member: &'a Member) -> &'a Member {
        let before = self.last.as_ref().and_then(|last| last.members.get(&member.node));
        before.filter(|before| is_unconfirmed_return(before, member)).unwrap_or(member)
    }

    /// Records takeovers of slots. Nodes take over a failed member's slots one after the other, so
    /// takeovers within `TAKEOVER_MERGE_MILLIS` are merged into one event. If all members are alive
    /// and answer, a node is only taking back its own slots, which is not recorded.
    fn note_takeovers(&mut self, input: &HealthInput, last: &PreviousInput) {
        if input.members.iter().all(Member::is_well) {
            return;
        }
        let taken = |member: &Member| member.figures.as_ref().map_or(0, |stats| stats.taken_over);
        let mut news = Vec::new();
        for member in &input.members {
            let before = last.members.get(&member.node).filter(|it| it.figures.is_some());
            let slots = before.map_or(0, |before| taken(member).saturating_sub(taken(before)));
            if slots > 0 {
                news.push((member.name.clone(), slots));
            }
        }
        if news.is_empty() {
            return;
        }
        let is_same =
            |known: &Takeover| input.now.0.saturating_sub(known.at) < TAKEOVER_MERGE_MILLIS;
        let known = self.takeover.take().filter(is_same);
        if let Some(known) = &known {
            self.events.retain(|event| event.at != known.at || event.text != known.text);
        }
        let (at, mut by, mut slots) = known.map_or_else(
            || (input.now.0, Vec::new(), 0),
            |known| (known.at, known.by, known.slots),
        );
        for (name, taken) in news {
            slots = taken.saturating_add(slots);
            if !by.contains(&name) {
                by.push(name);
            }
        }
        let said = count(u32::try_from(slots).unwrap_or(u32::MAX));
        let text = format!("{} took over {said} slots.", names(by.iter().map(String::as_str)));
        self.add(WallMillis(at), Kind::Took, Level::Soft, text.clone());
        self.takeover = Some(Takeover { at, by, slots, text });
    }

    /// Records slots that had no copy left.
    pub(super) fn lose(&mut self, at: WallMillis, slots: u64) {
        let slots = count(u32::try_from(slots).unwrap_or(u32::MAX));
        let text = format!("{slots} slots had no copy left and begin empty.");
        self.add(at, Kind::Dead, Level::Bad, text);
    }

    fn add(&mut self, at: WallMillis, kind: Kind, level: Level, text: String) {
        self.events.push_back(Event { at: at.0, kind, level, text });
        if self.events.len() > EVENTS_MAX {
            self.events.pop_front();
        }
    }
}

/// Returns whether every slot has all its copies, and more than one.
fn is_replicated(input: &HealthInput) -> bool {
    let holders = input.members.iter().filter(|it| it.is_placed && it.is_well()).count();
    input.waiting_for.is_none() && input.slots.short == 0 && input.replicas > 1 && holders > 1
}

/// Returns whether gossip says that a member has started again, but it has not answered a call yet.
fn is_unconfirmed_return(before: &Member, now: &Member) -> bool {
    now.is_suspect() && (before.is_dead() || before.phase == Phase::Paused)
}

/// Describes the change of a member between two health inputs, if there is one.
fn news(
    input: &HealthInput,
    before: Option<&Member>,
    now: &Member,
    was_silent: bool,
) -> Option<(Kind, Level, String)> {
    let name = &now.name;
    let Some(before) = before else {
        let (kind, level, description) = match now.phase {
            _ if now.state != MemberState::Alive => return None,
            _ if now.only_votes => (Kind::Whole, Level::Well, "has joined, and only votes"),
            Phase::Joining => {
                (Kind::Joining, Level::Busy, "joins and asks the others for its data")
            }
            _ => (Kind::Whole, Level::Well, "has joined and serves its share"),
        };
        return Some((kind, level, format!("{name} {description}.")));
    };
    if now.is_dead() && !before.is_dead() {
        let grace = exactly(input.place_kept_for());
        let place =
            if now.is_placed { format!(" Its place is kept for {grace}.") } else { String::new() };
        return Some((Kind::Dead, Level::Bad, format!("{name} is given up as dead.{place}")));
    }
    let (kind, level, description) = match (before.phase, now.phase) {
        _ if before.is_placed && !now.is_placed && now.state == MemberState::Dead => {
            (Kind::Took, Level::Soft, "did not come back. Its copies are being restored")
        }
        // These phases are checked before suspicion, because the member may already have stopped
        // answering when this node learns of its phase.
        (before, Phase::Paused) if before != Phase::Paused => {
            (Kind::Paused, Level::Soft, "stops for a restart and hands its slots over")
        }
        (before, Phase::Leaving) if before != Phase::Leaving => {
            (Kind::Paused, Level::Soft, "leaves for good and hands its slots over")
        }
        _ if now.is_suspect() && !before.is_suspect() => {
            (Kind::Suspect, Level::Care, "does not answer")
        }
        _ if !now.is_well() => return None,
        (Phase::Joining | Phase::Returning, Phase::Active) => {
            (Kind::Whole, Level::Well, "has all its data and serves its share")
        }
        (Phase::Leaving, Phase::Returning | Phase::Active) if before.is_well() => {
            (Kind::Took, Level::Soft, "stays in the cluster and takes its slots back")
        }
        (before, Phase::Returning) if before != Phase::Returning => {
            (Kind::Took, Level::Soft, "is back and fetches the writes that it missed")
        }
        (Phase::Paused, Phase::Active) => (Kind::Whole, Level::Well, "is back with all its data"),
        _ if before.is_dead() => (Kind::Alive, Level::Well, "is back"),
        _ if was_silent => (Kind::Alive, Level::Well, "answers again"),
        _ => return None,
    };
    Some((kind, level, format!("{name} {description}.")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::health_input;

    fn texts(journal: &Journal) -> Vec<String> {
        let mut events = journal.events();
        events.reverse();
        events.into_iter().map(|event| event.text).collect()
    }

    #[test]
    fn a_death_is_recorded_from_suspicion_to_recovery() {
        let mut journal = Journal::default();
        let mut input = health_input(3);
        journal.note(&input);
        let step = |input: &mut HealthInput, change: &mut dyn FnMut(&mut HealthInput)| {
            change(input);
            input.now.0 += 1_000;
        };
        step(&mut input, &mut |it| it.members[2].answers = false);
        journal.note(&input);
        for taken in [[100, 0], [0, 50]] {
            step(&mut input, &mut |it| {
                for (member, taken) in it.members.iter_mut().zip(taken) {
                    member.figures.as_mut().unwrap().taken_over += taken;
                }
                (it.slots.short, it.members[2].state) = (9, MemberState::Suspect);
            });
            journal.note(&input);
        }
        step(&mut input, &mut |it| it.members[2].state = MemberState::Dead);
        journal.note(&input);
        step(&mut input, &mut |it| it.members[2].is_placed = false);
        journal.note(&input);
        step(&mut input, &mut |it| it.slots.short = 0);
        journal.note(&input);
        journal.note(&input);
        let expected = [
            "node3 does not answer.",
            "node1 and node2 took over 150 slots.",
            "node3 is given up as dead. Its place is kept for 30 s.",
            "node3 did not come back. Its copies are being restored.",
            "Every key has 2 copies again.",
        ];
        assert_eq!(texts(&journal), expected);
    }

    #[test]
    fn the_first_copies_of_a_new_cluster_are_no_recovery() {
        let mut journal = Journal::default();
        for (nodes, short) in [(1, 16_384), (1, 0), (2, 9), (2, 0)] {
            let mut input = health_input(nodes);
            input.slots.short = short;
            journal.note(&input);
        }
        assert_eq!(texts(&journal), ["node2 has joined and serves its share."]);
    }

    #[test]
    fn a_single_remaining_copy_is_no_recovery() {
        let mut journal = Journal::default();
        let mut input = health_input(2);
        journal.note(&input);
        input.members[1].state = MemberState::Left;
        journal.note_departures(&input);
        input.members.pop();
        for short in [9, 0] {
            input.slots.short = short;
            journal.note(&input);
        }
        assert_eq!(texts(&journal), ["node2 has left the cluster."]);
    }

    #[test]
    fn a_restart_is_no_death() {
        let mut journal = Journal::default();
        let mut input = health_input(3);
        journal.note(&input);
        for (phase, state, answers) in [
            (Phase::Paused, MemberState::Alive, true),
            (Phase::Paused, MemberState::Alive, false),
            (Phase::Paused, MemberState::Dead, false),
            (Phase::Returning, MemberState::Alive, false),
            (Phase::Returning, MemberState::Alive, true),
            (Phase::Active, MemberState::Alive, true),
        ] {
            let member = &mut input.members[0];
            (member.phase, member.state, member.answers) = (phase, state, answers);
            journal.note(&input);
        }
        let expected = [
            "node1 stops for a restart and hands its slots over.",
            "node1 is back and fetches the writes that it missed.",
            "node1 has all its data and serves its share.",
        ];
        assert_eq!(texts(&journal), expected);
    }

    #[test]
    fn only_a_member_that_was_reported_silent_answers_again() {
        let mut journal = Journal::default();
        journal.note(&health_input(1));
        let mut input = health_input(2);
        for answers in [false, true, false, true, true] {
            input.members[1].answers = answers;
            journal.note(&input);
        }
        let expected = [
            "node2 has joined and serves its share.",
            "node2 does not answer.",
            "node2 answers again.",
        ];
        assert_eq!(texts(&journal), expected);
    }
}
