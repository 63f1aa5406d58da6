//! The verdicts on the quorum: that it is lost, and beforehand, which single failure would lose it.
//!
//! Such a risk does not change the level of a verdict, because a pair of nodes always has one.

use std::collections::BTreeSet;

use chickadee_base::types::{MemberState, StatId};
use serde::{Deserialize, Serialize};

use super::Level;
use super::health_input::{HealthInput, Member};
use super::verdict::{Verdict, append};
use super::words::{all_names, any_of, named, names};

/// The last resort of nodes that lack others, and its price.
const FORM: &str = "`chickadee form`: it gives up the keys and writes that only absent nodes have, \
                    and splits the cluster if they still run.";

/// The voters of a cluster, and the failures that would leave it without a quorum.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Quorum {
    /// The voters, the senior one first.
    pub voters: Vec<Voter>,
    /// The name of the voter with which half of the voters are a quorum.
    pub senior: String,
    /// The nodes whose crash would stop the others. This and `critical_zones` are empty if the
    /// quorum is lost already, and with `cluster.minority = "serve"`.
    pub critical_nodes: Vec<String>,
    /// The zones whose loss would stop the nodes outside them.
    pub critical_zones: Vec<String>,
}

/// A node that counts for the quorum.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Voter {
    /// Its name.
    pub name: String,
    /// Its zone.
    pub zone: Option<String>,
    /// Whether it answers.
    pub present: bool,
    /// Whether it answers, but its disk stores no vote.
    pub disk_failing: bool,
    /// Whether its weight is 0, so that it holds no slot.
    pub only_votes: bool,
}

impl Voter {
    const fn can_vote(&self) -> bool {
        self.present && !self.disk_failing
    }
}

/// A single failure that would stop a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumRisk {
    /// A sentence that names the failure.
    pub failure: String,
    /// A sentence on how to remove the risk.
    pub advice: String,
}

/// Returns whether the selected voters are more than half, or half with the senior one.
fn is_quorum(voters: &[Voter], counts: impl Fn(&Voter) -> bool) -> bool {
    let twice = 2 * voters.iter().filter(|voter| counts(voter)).count();
    twice > voters.len() || twice == voters.len() && voters.first().is_some_and(counts)
}

fn voters(input: &HealthInput) -> Vec<Voter> {
    let describe = |(node, name): &(_, String)| {
        let member = input.members.iter().find(|member| member.node == *node);
        let is_silent = input.minority.as_ref().is_some_and(|it| it.silent.contains(name));
        let present = member.filter(|member| member.is_well() && !is_silent);
        Voter {
            name: name.clone(),
            zone: member.and_then(|member| member.zone.clone()),
            present: present.is_some(),
            disk_failing: present.is_some_and(|it| it.stat(StatId::ROSTER_FILE_FAILING) > 0),
            only_votes: member.is_some_and(|member| member.only_votes),
        }
    };
    input.voters.iter().map(describe).collect()
}

impl Quorum {
    /// Describes the present voters; `None` for a node without a roster.
    pub fn of(input: &HealthInput) -> Option<Self> {
        Self::new(voters(input), input.serves_minority)
    }

    /// Describes the voters that remain if the observing node leaves.
    pub fn after_leave(input: &HealthInput) -> Option<Self> {
        let own = input.members.iter().find(|member| member.is_self)?;
        let mut voters = voters(input);
        voters.retain(|voter| voter.name != own.name);
        // A leaving node has the absent voters removed, if the others would lack a quorum.
        if input.minority.is_none() && !is_quorum(&voters, |voter| voter.present) {
            voters.retain(|voter| voter.present);
        }
        Self::new(voters, input.serves_minority)
    }

    fn new(voters: Vec<Voter>, serves_minority: bool) -> Option<Self> {
        let senior = voters.first()?.name.clone();
        let present = || voters.iter().filter(|voter| voter.present);
        let can_stop = !serves_minority && is_quorum(&voters, |voter| voter.present);
        let stops_others = |fails: &dyn Fn(&Voter) -> bool| {
            can_stop
                && !present().all(fails)
                && !is_quorum(&voters, |voter| voter.can_vote() && !fails(voter))
        };
        let nodes = present().map(|voter| voter.name.clone());
        let critical_nodes = nodes.filter(|name| stops_others(&|it| it.name == *name)).collect();
        let zones: BTreeSet<_> = present().filter_map(|voter| voter.zone.clone()).collect();
        let is_critical = |zone: &String| stops_others(&|it| it.zone.as_ref() == Some(zone));
        let critical_zones = zones.into_iter().filter(is_critical).collect();
        Some(Self { voters, senior, critical_nodes, critical_zones })
    }

    /// Returns the names of the voters that satisfy `test`, sorted.
    fn names(&self, test: impl Fn(&Voter) -> bool) -> Vec<&str> {
        let voters = self.voters.iter().filter(|voter| test(voter));
        let mut names: Vec<_> = voters.map(|voter| voter.name.as_str()).collect();
        names.sort_unstable();
        names
    }

    /// Describes the single failure that would stop the cluster, if there is one.
    pub fn risk(&self) -> Option<QuorumRisk> {
        let event = if !self.critical_nodes.is_empty() {
            let nodes = any_of(self.names(|voter| self.critical_nodes.contains(&voter.name)));
            let role = if nodes == self.senior { ", the senior voter," } else { "" };
            format!("crash of {nodes}{role}")
        } else if !self.critical_zones.is_empty() {
            format!("failure of zone {}", any_of(self.critical_zones.iter().map(String::as_str)))
        } else {
            return None;
        };
        let absent = names(self.names(|voter| !voter.present));
        let failing = names(self.names(|voter| voter.disk_failing));
        let lacking = self.names(|voter| !voter.can_vote());
        let failure = if lacking.is_empty() {
            format!("A {event} would stop the cluster.")
        } else {
            format!("Without a vote from {}, a {event} would stop the cluster.", names(lacking))
        };
        let advice = if !absent.is_empty() {
            format!("Start {absent} again, or a new node in its place.")
        } else if !failing.is_empty() {
            format!("Repair the disk of {failing}.")
        } else if self.voters.len() == 2 {
            "Add a third node, with `node.weight = 0` if it shall only vote.".to_owned()
        } else {
            "Add nodes until each zone has less than half of the voters, with `node.weight = 0` if \
             they shall only vote."
                .to_owned()
        };
        Some(QuorumRisk { failure, advice })
    }
}

/// Adds the single failure that would stop the cluster to a verdict. Work in progress may remove
/// the risk, so it gets no advice.
pub(super) fn with_quorum_risk(input: &HealthInput, mut verdict: Verdict) -> Verdict {
    let quorum = Quorum::of(input).filter(|_| verdict.level != Level::Bad);
    if let Some(risk) = quorum.as_ref().and_then(Quorum::risk) {
        append(&mut verdict.cost, &risk.failure);
        if verdict.level != Level::Busy {
            append(&mut verdict.advice, &risk.advice);
        }
    }
    verdict
}

/// Returns whether an operator has dealt with an absent voter: it is forgotten, or a new node runs
/// under its name.
fn is_settled(input: &HealthInput, name: &str) -> bool {
    let is_voter = |member: &Member| input.voters.iter().any(|(node, _)| *node == member.node);
    let namesakes = || input.members.iter().filter(|member| member.name == name);
    namesakes().any(|it| if is_voter(it) { it.state == MemberState::Left } else { it.is_well() })
}

/// Returns the verdict of a node without a quorum.
pub(super) fn lacks_quorum(input: &HealthInput) -> Option<Verdict> {
    let minority = input.minority.as_ref()?;
    let own: Vec<&Member> = input.members.iter().filter(|member| member.is_self).collect();
    let (own, seen, voters) = (named(&own), minority.seen, minority.voters());
    let tie = if seen * 2 == voters { ", but not the senior one" } else { "" };
    let effect = if minority.is_refusing {
        "This node refuses commands until a quorum is back."
    } else {
        "This node serves no key until a quorum is back, or it has given the others up by itself."
    };
    let mut awaited: Vec<_> = minority.silent.iter().map(String::as_str).collect();
    if !awaited.iter().all(|name| is_settled(input, name)) {
        awaited.retain(|name| !is_settled(input, name));
    }
    let silent = all_names(awaited.iter().copied());
    let lost = if awaited.len() == 1 { "it is" } else { "they are" };
    Some(Verdict {
        level: Level::Bad,
        said: format!("{own} has no quorum: it reaches {seen} of {voters} voters{tie}."),
        cost: format!("No answer comes from {silent}. {effect}"),
        advice: format!("Start or reconnect {silent}. Only if {lost} lost, run {FORM}"),
    })
}

/// Returns the verdict on a quorum that cannot store the change which an absence needs.
pub(super) fn lacks_votes(input: &HealthInput) -> Option<Verdict> {
    let quorum = Quorum::of(input)?;
    let holders = input.voters.iter().filter(|(node, _)| input.holders.contains(node));
    let holds = |voter: &Voter| holders.clone().any(|(_, name)| *name == voter.name);
    let absent = all_names(quorum.names(|voter| !voter.present && holds(voter)));
    let failing = all_names(quorum.names(|voter| voter.disk_failing));
    let is_stuck = input.slots.short > 0 && !is_quorum(&quorum.voters, Voter::can_vote);
    (is_stuck && !absent.is_empty() && !failing.is_empty()).then(|| Verdict {
        level: Level::Bad,
        said: format!("The cluster cannot go on without {absent}: {failing} cannot store a vote."),
        cost: format!("Commands fail on the slots that have a copy on {absent}."),
        advice: format!(
            "Repair the disk of {failing}, or start {absent}. Only if both are impossible, go to a \
             node with a working disk and run {FORM}"
        ),
    })
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::Phase;

    use super::*;
    use crate::Minority;
    use crate::tests::{health_input, set_stat};
    use crate::verdict::{Observations, verdict_on};

    fn verdict(input: &HealthInput) -> Verdict {
        verdict_on(input, Observations::default())
    }

    fn failure(input: &HealthInput) -> Option<String> {
        Some(Quorum::of(input)?.risk()?.failure)
    }

    fn stop(input: &mut HealthInput, member: usize) {
        let member = &mut input.members[member];
        (member.state, member.phase) = (MemberState::Dead, Phase::Paused);
    }

    fn in_zones(zones: &[&str]) -> HealthInput {
        let mut input = health_input(zones.len().try_into().unwrap());
        for (member, zone) in input.members.iter_mut().zip(zones) {
            member.zone = Some((*zone).to_owned());
        }
        input
    }

    #[test]
    fn a_pair_is_well_and_names_its_senior() {
        let mut input = health_input(2);
        input.voters.reverse();
        let Verdict { level, cost, advice, .. } = verdict(&input);
        assert_eq!(level, Level::Well);
        assert!(cost.ends_with("A crash of node2, the senior voter, would stop the cluster."));
        assert!(advice.ends_with("third node, with `node.weight = 0` if it shall only vote."));
        input.serves_minority = true;
        assert_eq!(failure(&input), None);
    }

    #[test]
    fn one_node_and_three_or_more_have_no_risk() {
        for nodes in [1, 3, 4, 5] {
            assert_eq!(failure(&health_input(nodes)), None, "{nodes} nodes");
        }
        let mut input = health_input(2);
        stop(&mut input, 1);
        assert_eq!(failure(&input), None, "no other node is left to stop");
    }

    #[test]
    fn an_absent_voter_makes_others_critical() {
        for (nodes, stopped, critical) in [
            (3, 2, &["node1", "node2"][..]),
            (4, 3, &["node1"]),
            (4, 0, &["node2", "node3", "node4"]),
            (5, 0, &[]),
        ] {
            let mut input = health_input(nodes);
            stop(&mut input, stopped);
            assert_eq!(Quorum::of(&input).unwrap().critical_nodes, critical, "{nodes} nodes");
        }
    }

    #[test]
    fn a_voter_that_is_no_longer_listed_as_a_member_is_named() {
        let mut input = health_input(3);
        input.members.pop();
        let Verdict { cost, advice, .. } = verdict(&input);
        let risk = "Without a vote from node3, a crash of node1 or node2 would stop the cluster.";
        assert!(cost.ends_with(risk), "{cost}");
        assert!(advice.ends_with("Start node3 again, or a new node in its place."), "{advice}");
    }

    #[test]
    fn a_zone_is_critical_if_the_others_are_no_quorum() {
        let halves = failure(&in_zones(&["b", "a", "a", "b"]));
        assert_eq!(halves.unwrap(), "A failure of zone b would stop the cluster.");
        assert_eq!(failure(&in_zones(&["b", "a", "a", "b", "c"])), None);
        assert_eq!(failure(&in_zones(&["a", "a", "a"])), None);
    }

    #[test]
    fn a_leave_is_judged_by_the_voters_that_remain() {
        let critical = |input: &HealthInput| Quorum::after_leave(input).unwrap().critical_nodes;
        assert_eq!(critical(&health_input(3)), ["node2"]);
        assert!(critical(&health_input(2)).is_empty() && critical(&health_input(4)).is_empty());
        let mut input = health_input(5);
        stop(&mut input, 1);
        stop(&mut input, 2);
        assert_eq!(critical(&input), ["node4"], "the stopped voters are removed");
    }

    #[test]
    fn a_refusing_node_names_every_absent_voter_and_form_last() {
        let mut input = health_input(7);
        let silent = input.members.drain(1..).map(|member| member.name).collect();
        input.minority = Some(Minority { seen: 1, silent, is_refusing: true });
        input.awaited = vec!["node2".to_owned()];
        let Verdict { level, said, advice, .. } = verdict(&input);
        assert_eq!((level, &*said), (Level::Bad, "node1 has no quorum: it reaches 1 of 7 voters."));
        let start = "Start or reconnect node2, node3, node4, node5, node6 and node7. Only if they \
                     are lost, run `chickadee form`";
        assert!(advice.starts_with(start), "{advice}");
    }

    #[test]
    fn a_disk_that_stores_no_vote_is_a_risk_and_then_blocks_a_failover() {
        let mut input = health_input(3);
        set_stat(&mut input, 1, StatId::ROSTER_FILE_FAILING, 1);
        let Verdict { level, cost, .. } = verdict(&input);
        assert_eq!(level, Level::Care);
        assert!(cost.starts_with("node2 cannot store its votes."), "{cost}");
        assert!(cost.ends_with("a crash of node1 or node3 would stop the cluster."), "{cost}");
        (input.members[2].state, input.slots.short) = (MemberState::Dead, 9);
        let said = "The cluster cannot go on without node3: node2 cannot store a vote.";
        assert_eq!(verdict(&input).said, said);
        input.holders.remove(&input.members[2].node);
        assert!(
            !verdict(&input).advice.contains("chickadee form"),
            "no write waits for a struck node"
        );
    }

    #[test]
    fn a_refusing_node_does_not_ask_for_a_forgotten_or_replaced_voter() {
        let mut input = health_input(5);
        input.voters.pop();
        let silent = input.members[1..4].iter().map(|member| member.name.clone()).collect();
        input.minority = Some(Minority { seen: 1, silent, is_refusing: true });
        input.members[1].state = MemberState::Left;
        input.members[2].state = MemberState::Dead;
        input.members[3].state = MemberState::Dead;
        input.members[4].name = "node3".to_owned();
        let advice = verdict(&input).advice;
        assert!(advice.starts_with("Start or reconnect node4. Only if it is lost"), "{advice}");
    }
}
