//! Checks all runs of a few attempts to change the roster, with the model checker `stateright`.
//!
//! The nodes run the real `Votes`, `Proposal` and `combine`, and exchange the real messages. The
//! model stands in for `ownership::proposer`, for the network and for the disks:
//!
//! - A request can arrive at any time after it was sent, any number of times, or never.
//! - Its answer is lost, or reaches the attempt at once. A later arrival would only delay the next
//!   request, which the network can do too.
//! - A vote is stored before its answer is sent. Any other change may be lost in a crash.

use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::Mutex;

use chickadee_peer::wire::roster::{Ballot, Change, RosterAnswer, RosterRequest};
use stateright::{Checker, Model, Property};
use xxhash_rust::xxh3::Xxh3Default;

use super::*;
use crate::failover::roster::agreement::{Proposal, Step, Votes, combine};
use crate::failover::roster::voters::Count;
use crate::fault_injection::Rule;

const AGREEMENT: &str = "all rosters with one id are equal";
const CONFIRMATION: &str = "a roster with a decided successor is not confirmed";

/// A value with its hash. A roster has kilobytes, and a step changes few values.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Hashed<T>(u64, Arc<T>);

impl<T: Hash> Hashed<T> {
    fn new(value: T) -> Self {
        let mut hasher = Xxh3Default::new();
        value.hash(&mut hasher);
        Self(hasher.finish(), Arc::new(value))
    }
}

impl<T> Hash for Hashed<T> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u64(self.0);
    }
}

impl<T> Deref for Hashed<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.1
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Node {
    votes: Hashed<Votes>,
    stored: Hashed<Votes>,
    /// The attempt in progress, with its number.
    attempt: Option<(usize, Hashed<Proposal>)>,
    outbid_by: Option<Ballot>,
}

/// A node's report: the number of its roster, and whether it has accepted a change of that.
type Report = (u64, bool);

impl Node {
    fn report(&self) -> Report {
        (self.votes.roster().id.number, self.votes.has_accepted())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Decision {
    base: Hashed<Roster>,
    next: Hashed<Roster>,
    /// The oldest report that each node could have sent since. A round may combine any of them.
    reports: Vec<Report>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    nodes: Vec<Node>,
    /// The requests that each attempt has sent.
    requests: Vec<Vec<Hashed<RosterRequest>>>,
    decisions: Vec<Decision>,
    crashes_left: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    /// A node abandons its attempt, if it has one, and begins the next.
    Propose {
        node: usize,
    },
    Deliver {
        attempt: usize,
        request: usize,
        to: usize,
        is_answered: bool,
    },
    /// A node restarts. `is_stored` says whether its disk has its last change.
    Crash {
        node: usize,
        is_stored: bool,
    },
}

#[derive(Clone, Copy, Debug)]
struct Bounds {
    voters: usize,
    /// Whether a further node exists, which the first attempt admits.
    has_newcomer: bool,
    attempts: usize,
    crashes: usize,
}

struct Agreement {
    bounds: Bounds,
    #[cfg_attr(not(feature = "simulation"), expect(dead_code, reason = "no rule can be broken"))]
    broken: Option<Rule>,
    first: Arc<View>,
    /// The results of the count, by the hash of the roster and the reports.
    counts: Mutex<BTreeMap<(u64, Vec<Report>), Count>>,
}

fn id(node: usize) -> NodeId {
    NodeId(node as u128)
}

impl Agreement {
    fn new(bounds: Bounds, broken: Option<Rule>) -> Self {
        let members: Vec<_> = (0..bounds.voters).map(|it| (id(it).0, Phase::Active)).collect();
        let first = view_of(table_of(NodeId(0), &members).into()).into();
        Self { bounds, broken, first, counts: Mutex::default() }
    }

    /// The checker runs on threads of its own.
    #[cfg_attr(
        not(feature = "simulation"),
        expect(clippy::unused_self, reason = "no rule can be broken")
    )]
    fn break_rule(&self) {
        #[cfg(feature = "simulation")]
        crate::fault_injection::break_rule(self.broken);
    }

    /// Returns the change of an attempt. Each gives another roster, and the first removes the
    /// senior voter, so that old and new quorums need not overlap.
    fn change(&self, attempt: usize, base: &Roster) -> Change {
        let remove = |index: usize| vec![Amendment::Remove([base.voters[index].node].into())];
        let admit = vec![Amendment::Admit(voter(id(self.bounds.voters)))];
        match attempt {
            0 => {
                let requests = [remove(0), remove(1)].into_iter();
                combine(requests.chain(self.bounds.has_newcomer.then_some(admit)))
            }
            1 => combine([vec![Amendment::Demote(base.voters[0].node)], Change::new()]),
            _ => combine([vec![Amendment::Salvage(slots(&[u16::try_from(attempt).unwrap()]))]]),
        }
    }

    fn propose(&self, state: &mut State, node: usize) {
        let attempt = state.requests.len();
        let proposer = &mut state.nodes[node];
        let base = Arc::clone(proposer.votes.roster());
        let ballot = proposer.votes.next_ballot(id(node), proposer.outbid_by);
        let change = self.change(attempt, &base);
        let proposal = Hashed::new(Proposal::new(base, ballot, change));
        state.requests.push(vec![Hashed::new(proposal.request())]);
        proposer.attempt = Some((attempt, proposal));
        proposer.outbid_by = Some(ballot);
    }

    /// Lets a node handle a request, and returns its answer.
    fn handle(node: &mut Node, me: NodeId, request: &RosterRequest) -> RosterAnswer {
        let mut votes = Votes::clone(&node.votes);
        let answer = votes.handle(me, request.clone());
        if votes != *node.votes {
            node.votes = Hashed::new(votes);
        }
        // A proposer gives up when its roster changes.
        if matches!(answer, RosterAnswer::Has(_))
            && let Some((_, proposal)) = &node.attempt
            && base_of(&proposal.request()) != Some(node.votes.roster().id)
        {
            node.attempt = None;
        }
        answer
    }

    /// Passes an answer to its attempt. Returns `None` if that has ended.
    fn answer(state: &mut State, attempt: usize, from: usize, answer: RosterAnswer) -> Option<()> {
        let is_vote = matches!(answer, RosterAnswer::Promised(_) | RosterAnswer::Accepted);
        if is_vote && !Rule::VotesAreStored.is_broken() {
            state.nodes[from].stored = state.nodes[from].votes.clone();
        }
        let reports = state.nodes.iter().map(Node::report).collect();
        let is_own = |it: &&mut Node| it.attempt.as_ref().is_some_and(|it| it.0 == attempt);
        let proposer = state.nodes.iter_mut().find(is_own)?;
        let mut proposal = Proposal::clone(&proposer.attempt.take()?.1);
        let sent = &mut state.requests[attempt];
        match proposal.handle_answer(id(from), answer) {
            Step::Wait => proposer.attempt = Some((attempt, Hashed::new(proposal))),
            Step::Ask => {
                sent.push(Hashed::new(proposal.request()));
                proposer.attempt = Some((attempt, Hashed::new(proposal)));
            }
            Step::Outbid(ballot) => proposer.outbid_by = Some(ballot),
            Step::Announce(decided) => {
                let RosterRequest::Decided { change, .. } = &decided else { panic!("{decided:?}") };
                let base = Hashed::new(Roster::clone(proposer.votes.roster()));
                let next = Hashed::new(base.amended(change));
                sent.extend(
                    [decided, RosterRequest::Install(Arc::clone(&next.1))].map(Hashed::new),
                );
                proposer.outbid_by = None;
                state.decisions.push(Decision { base, next, reports });
            }
        }
        Some(())
    }

    /// Returns the result of a round under the base of a decision, which all nodes answer.
    fn count(&self, Decision { base, reports, .. }: &Decision) -> Count {
        self.break_rule();
        *self.counts.lock().unwrap().entry((base.0, reports.clone())).or_insert_with(|| {
            let table = Arc::clone(&self.first.table);
            let view = View::build(table, Arc::clone(&base.1), &BTreeMap::new(), Some(&self.first));
            let attendee = |&(number, has_accepted): &Report| {
                let id = RosterId { number, ..base.id };
                let status = RosterStatus { id, has_accepted, ..running_under(base) };
                Attendee { status, ..Attendee::default() }
            };
            let attendance = Attendance {
                view: &view,
                present: (0..).map(NodeId).zip(reports.iter().map(attendee)).collect(),
                silent: BTreeSet::new(),
                unreachable: BTreeSet::new(),
                misses_members: false,
            };
            attendance.count()
        })
    }
}

const fn base_of(request: &RosterRequest) -> Option<RosterId> {
    match request {
        RosterRequest::Prepare { base, .. } | RosterRequest::Accept { base, .. } => Some(*base),
        _ => None,
    }
}

impl Model for Agreement {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let roster = Roster { holders: BTreeMap::new(), ..Roster::clone(&self.first.roster) };
        let votes = Hashed::new(Votes::new(Arc::new(roster)));
        let node = Node { stored: votes.clone(), votes, attempt: None, outbid_by: None };
        vec![State {
            nodes: vec![node; self.bounds.voters + usize::from(self.bounds.has_newcomer)],
            requests: Vec::new(),
            decisions: Vec::new(),
            crashes_left: self.bounds.crashes,
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for (node, it) in state.nodes.iter().enumerate() {
            let is_voter = it.votes.roster().is_voter(id(node));
            if is_voter && state.requests.len() < self.bounds.attempts {
                actions.push(Action::Propose { node });
            }
            if state.crashes_left > 0 {
                actions.extend([false, true].map(|is_stored| Action::Crash { node, is_stored }));
            }
            for (attempt, sent) in state.requests.iter().enumerate() {
                for (request, message) in sent.iter().enumerate() {
                    let deliver =
                        |is_answered| Action::Deliver { attempt, request, to: node, is_answered };
                    match base_of(message) {
                        Some(_) if is_voter => actions.extend([false, true].map(deliver)),
                        Some(_) => {}
                        None => actions.push(deliver(false)),
                    }
                }
            }
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        self.break_rule();
        let mut state = last.clone();
        match action {
            Action::Propose { node } => self.propose(&mut state, node),
            Action::Deliver { attempt, request, to, is_answered } => {
                let request = &last.requests[attempt][request];
                let answer = Self::handle(&mut state.nodes[to], id(to), request);
                if is_answered {
                    Self::answer(&mut state, attempt, to, answer)?;
                }
            }
            Action::Crash { node, is_stored } => {
                let Node { votes, stored, .. } = &last.nodes[node];
                let votes = if is_stored { votes } else { stored }.clone();
                state.nodes[node] =
                    Node { stored: votes.clone(), votes, attempt: None, outbid_by: None };
                state.crashes_left -= 1;
                for decision in &mut state.decisions {
                    decision.reports[node] = decision.reports[node].min(state.nodes[node].report());
                }
            }
        }
        // States that differ only in what cannot matter any more are the same.
        for node in &mut state.nodes {
            if state.crashes_left == 0 {
                node.stored = node.votes.clone();
            }
            if state.requests.len() == self.bounds.attempts {
                node.outbid_by = None;
            }
        }
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(AGREEMENT, |_, state: &State| {
                let decided = state.decisions.iter().flat_map(|it| [&*it.base, &*it.next]);
                let rosters = decided.chain(state.nodes.iter().map(|it| &**it.votes.roster()));
                rosters.clone().all(|one| rosters.clone().all(|it| it.id != one.id || it == one))
            }),
            Property::always(CONFIRMATION, |model: &Self, state: &State| {
                state.decisions.iter().all(|it| model.count(it) != Count::Confirmed)
            }),
            Property::sometimes("all nodes learn a decision", |_, state: &State| {
                state.nodes.iter().all(|node| node.report() == (2, false))
            }),
            Property::sometimes(
                "two attempts decide the same change",
                |_, state: &State| matches!(&state.decisions[..], [first, second] if first.next == second.next),
            ),
            Property::sometimes(
                "other voters make a second decision",
                |model: &Self, it: &State| {
                    it.decisions.iter().any(|it| it.base.voters != model.first.roster.voters)
                },
            ),
        ]
    }
}

fn check(bounds: &[Bounds]) {
    for bounds in bounds {
        let checker = Agreement::new(*bounds, None).checker().spawn_dfs().join();
        println!("{bounds:?}: {} states", checker.unique_state_count());
        for name in [AGREEMENT, CONFIRMATION] {
            assert_eq!(checker.discovery(name).map(stateright::Path::into_actions), None, "{name}");
        }
        checker.assert_properties();
    }
}

const PAIR: Bounds = Bounds { voters: 2, has_newcomer: true, attempts: 2, crashes: 1 };
const TRIO: Bounds = Bounds { voters: 3, has_newcomer: false, attempts: 2, crashes: 0 };

#[test]
fn two_attempts_agree_on_each_roster() {
    check(&[PAIR, TRIO]);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn three_attempts_or_a_crash_among_three_voters_keep_the_agreement() {
    check(&[Bounds { attempts: 3, crashes: 0, ..PAIR }, Bounds { crashes: 1, ..TRIO }]);
}

#[test]
#[ignore = "slow: the release gate runs it"]
fn longer_sequences_of_faults_and_four_voters_keep_the_agreement() {
    check(&[Bounds { attempts: 3, ..PAIR }, Bounds { voters: 4, ..TRIO }]);
}

#[test]
#[cfg(feature = "simulation")]
fn each_broken_rule_is_found() {
    for (rule, property) in [
        (Rule::AcceptedIsCompleted, AGREEMENT),
        (Rule::VotesAreStored, AGREEMENT),
        (Rule::Confirmation, CONFIRMATION),
    ] {
        let finish = stateright::HasDiscoveries::AllOf([property].into());
        let checker = Agreement::new(PAIR, Some(rule)).checker().finish_when(finish);
        let path =
            checker.spawn_bfs().join().discovery(property).map(stateright::Path::into_actions);
        println!("{rule:?}: {path:?}");
        assert!(path.is_some(), "{rule:?}");
    }
    crate::fault_injection::break_rule(None);
}
