//! Checks all short sequences of faults in a `fleet`, with the model checker `stateright`.

use stateright::{Checker, Model, Property};

use super::fleet::{Delay, Fault, Fleet, Host};
use super::*;

struct FaultModel {
    nodes: u8,
    faults: u8,
    /// Whether an operator may make a minority a second majority. In longer sequences, the sides
    /// can change between that and the last count, so that neither knows the other as its rival.
    has_operator: bool,
}

impl FaultModel {
    /// Returns whether the end of a split leads to a ruling. None need be reached without an
    /// operator, or with two nodes, of which neither half is a majority.
    fn leads_to(&self, fleet: &Fleet, ruling: Ruling) -> bool {
        !self.has_operator
            || self.nodes == 2
            || reunions(fleet).iter().any(|it| !all(it, |host| !host.rulings.contains(&ruling)))
    }
}

impl Model for FaultModel {
    type State = Fleet;
    type Action = (Fault, Delay);

    fn init_states(&self) -> Vec<Fleet> {
        let policies = [MinorityPolicy::Serve, MinorityPolicy::Refuse];
        policies.map(|policy| Fleet::new(self.nodes.into(), policy)).into()
    }

    fn actions(&self, fleet: &Fleet, actions: &mut Vec<Self::Action>) {
        if fleet.faults == self.faults {
            return;
        }
        let splits = (0..1 << (self.nodes - 1)).filter(|split| *split != fleet.split);
        let mut faults: Vec<Fault> = splits.map(Fault::Split).collect();
        for (index, host) in fleet.hosts.iter().enumerate() {
            if host.is_running {
                faults.extend([Fault::Crash(index), Fault::Stop(index)]);
                let is_first_of_side = fleet.peers(index).iter().all(|peer| *peer > index);
                if self.has_operator
                    && is_first_of_side
                    && *host.quorum_state.state() == ServiceState::Provisional
                {
                    faults.extend([Fault::Grow(index), Fault::Forget(index)]);
                }
            } else {
                faults.push(Fault::Start(index));
                faults.extend((!fleet.peers(index).is_empty()).then_some(Fault::StartEmpty(index)));
            }
        }
        let delays = [Delay::Nothing, Delay::Rounds, Delay::Deaths, Delay::RingGrace];
        actions.extend(faults.into_iter().flat_map(|fault| delays.map(|delay| (fault, delay))));
    }

    fn next_state(&self, last: &Fleet, (fault, delay): Self::Action) -> Option<Fleet> {
        let mut fleet = last.clone();
        fleet.inject(fault);
        fleet.wait(delay);
        Some(fleet)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("at most one side is undisputed", |_, it| has_one_majority(it)),
            Property::always("a minority waits for deaths", |_, it| all(it, awaits_deaths)),
            Property::always("no stopped node is missed", |_, it| all(it, forgets_stopped)),
            Property::always("a lasting majority yields only by the rules", |model: &Self, it| {
                spares_lasting_majority(it)
                    && (!model.has_operator || reunions(it).iter().all(spares_lasting_majority))
            }),
            Property::always("one of two majorities prevails", |model: &Self, it| {
                !model.has_operator || decides_contest(it)
            }),
            Property::always("one fault leaves a majority", |_, it: &Fleet| {
                it.faults > 1 || it.hosts.len() < 3 || it.running().any(|it| it.1.is_serving())
            }),
            Property::always("survivors serve", |_, it: &Fleet| {
                it.policy == MinorityPolicy::Refuse
                    || it.delay < Delay::Deaths
                    || all(it, |host| !host.is_fenced)
            }),
            Property::always("all return to one cluster", |_, it| recovers(it)),
            Property::sometimes("a node yields", |model: &Self, it| {
                model.nodes == 2 || !all(it, |host| host.defeat.is_none())
            }),
            Property::sometimes("a challenger defers", |model: &Self, it| {
                model.leads_to(it, Ruling::Defer)
            }),
            Property::sometimes("a majority rebuts", |model: &Self, it| {
                model.leads_to(it, Ruling::Rebut)
            }),
            Property::sometimes("an idle majority yields", |model: &Self, it| {
                model.leads_to(it, Ruling::Yield(DefeatKind::Rival))
            }),
            Property::sometimes("a forgotten majority yields", |model: &Self, it| {
                model.leads_to(it, Ruling::Yield(DefeatKind::Forgotten))
            }),
        ]
    }
}

/// Returns whether a condition holds at each running node, once rounds have run.
fn all(fleet: &Fleet, holds: impl Fn(&Host) -> bool) -> bool {
    fleet.delay == Delay::Nothing || fleet.running().all(|(_, host)| holds(host))
}

/// A side with rivals yields to them, or reports the merge. A node that stops on one side and
/// starts on the other can give both a majority, as the manual says.
fn has_one_majority(fleet: &Fleet) -> bool {
    let is_undisputed = |host: &Host| host.is_serving() && host.quorum_state.rivals.is_empty();
    let undisputed = fleet.running().filter(|(_, host)| is_undisputed(host));
    let sides: BTreeSet<u16> = undisputed.map(|(index, _)| fleet.side_of(index)).collect();
    sides.len() <= 1 || fleet.delay == Delay::Nothing || fleet.has_crossed
}

/// Returns the results of ending a split between two majorities, with and without writes.
fn reunions(fleet: &Fleet) -> Vec<Fleet> {
    let reunite = |is_idle| {
        let mut fleet = fleet.clone();
        fleet.is_idle = is_idle;
        // Each side first confirms its majority once more, as it does while a split lasts.
        for split in [fleet.split, 0] {
            fleet.inject(Fault::Split(split));
            fleet.wait(Delay::Rounds);
        }
        fleet
    };
    let is_contested = fleet.split != 0 && majorities(fleet).len() == 2;
    [false, true].into_iter().filter(|_| is_contested).map(reunite).collect()
}

/// Returns the sides on which a node has a majority.
fn majorities(fleet: &Fleet) -> BTreeSet<u16> {
    let serving = fleet.running().filter(|(_, host)| host.is_serving());
    serving.map(|(index, _)| fleet.side_of(index)).collect()
}

/// Such a majority yields only if it was forgotten, or has accepted no write.
fn spares_lasting_majority(fleet: &Fleet) -> bool {
    all(fleet, |host| match host.defeat.filter(|_| host.has_kept_majority) {
        None | Some(DefeatKind::Forgotten) => true,
        Some(_) => fleet.is_idle,
    })
}

/// When two settled majorities meet, a node yields or reports the merge, and not all nodes yield.
/// That needs all hosts, because a side sends no notice to a node that it has never seen.
fn decides_contest(fleet: &Fleet) -> bool {
    fleet.delay < Delay::RingGrace
        || fleet.has_crossed
        || fleet.running().count() < fleet.hosts.len()
        || reunions(fleet).iter().all(|it| {
            !all(it, |host| host.defeat.is_some())
                && !all(it, |host| host.defeat.is_none() && !host.has_merged)
        })
}

fn awaits_deaths(Host { quorum_state, table, .. }: &Host) -> bool {
    let Tally { voters, silent, .. } = quorum_state.tally();
    *quorum_state.state() != ServiceState::Provisional
        || *voters == 2
        || silent.iter().all(|node| table.get(node).is_none_or(|it| it.is_gone()))
}

fn forgets_stopped(Host { quorum_state, table, .. }: &Host) -> bool {
    let mut voters = quorum_state.voters().others().filter_map(|node| table.get(&node));
    voters.all(|member| member.phase != Phase::Paused || member.is_placed)
}

/// Returns whether the end of all faults leads to one cluster whose voters are its hosts.
fn recovers(fleet: &Fleet) -> bool {
    let mut fleet = fleet.clone();
    fleet.inject(Fault::Split(0));
    for host in 0..fleet.hosts.len() {
        if !fleet.hosts[host].is_running {
            fleet.inject(Fault::Start(host));
        }
    }
    fleet.wait(Delay::RingGrace);
    all(&fleet, |host| {
        host.is_serving()
            && !host.is_fenced
            && !host.quorum_state.has_journal
            && !host.quorum_state.voters().lacks_agreement()
            && host.quorum_state.voters().counted().eq(fleet.hosts.iter().map(|it| it.id))
    })
}

fn check(bounds: impl IntoIterator<Item = (u8, u8)>, has_operator: bool) {
    for (nodes, faults) in bounds {
        let checker = FaultModel { nodes, faults, has_operator }.checker().spawn_bfs().join();
        println!("{nodes} nodes, {faults} faults: {} states", checker.unique_state_count());
        for (name, path) in checker.discoveries() {
            println!("  {name}: {:?}, {:?}", path.last_state().policy, path.clone().into_actions());
        }
        checker.assert_properties();
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn short_sequences_of_faults_are_safe_and_end_in_one_cluster() {
    check([(2, 4), (3, 3), (4, 2), (5, 2)], true);
}

#[test]
#[ignore = "slow: the release gate runs it"]
fn longer_sequences_of_faults_are_safe_and_end_in_one_cluster() {
    check([(2, 5), (3, 4), (4, 3)], false);
}
