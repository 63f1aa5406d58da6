//! Changes the stored users at all nodes, and keeps their tables equal.
//!
//! A command takes two round trips within its turn. The first compares the users that it names with
//! all live members. So it builds on every acknowledged change, and finds out whether it has a
//! majority before it changes anything. The second sends the change. Whole tables travel only
//! between nodes that differ.
//!
//! A starting node's table is current once the node has compared it with:
//!
//! - a member whose table is current; or
//! - all members; or
//! - a majority, if the cluster has resumed without the others.
//!
//! Only peers that list the node as running count. A command also goes to all nodes that the
//! answers list, so it cannot miss one that has just started.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::{Generation, MemberState, NodeId, Phase};
use chickadee_peer::ServerAnswer;
use chickadee_peer::membership::service::MemberInfo;
use chickadee_peer::wire::message::{Request, Response};
use chickadee_peer::wire::registry::TurnTopic;
use chickadee_peer::wire::users::{UserAnswer, UserChange, UserOutcome, UserRequest, UserTable};
use chickadee_system::runtime::beat;
use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::tasks::Stop;
use futures_util::future::{join, join_all};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::set::UserSet;
use super::{Freshness, StoredUsers};
use crate::limits::{
    CLIENT_SURVEY_TIMEOUT, RECONCILE_INTERVAL, REGISTRY_INTERVAL, USER_COMPARISON_TIMEOUT,
};
use crate::registry::exchange::RegistryExchange;
use crate::registry::turns::{TURN_LOST, Turn};
use crate::view::View;

const NO_MAJORITY: &str =
    "CLUSTERDOWN adding or changing a user needs a quorum, and too few nodes answer this one";
const NOT_CURRENT: &str = "TRYAGAIN this node has not confirmed its stored users yet";
const NOT_DURABLE: &str = "the change is in effect here, but no majority has written it to disk";

/// For each member, its generation and this node's revision at their last comparison.
type Comparisons = BTreeMap<NodeId, (Generation, u64)>;

/// The result of a command's first round trip.
pub struct UserSurvey {
    turn: Turn,
    has_majority: bool,
    present: BTreeSet<NodeId>,
    silent: BTreeSet<NodeId>,
}

/// The result of a command's second round trip.
pub struct UserConfirmation {
    /// The names of the members that may serve clients without the change, each with the reason.
    pub missed: Vec<(String, String)>,
    /// The reason why the change may not last, unless a majority has saved it within its turn.
    pub doubt: Option<&'static str>,
}

/// One thread's access to the stored users of the cluster.
///
/// For a command, call `survey_users`, then `define_user` or `delete_users`, then `spread_change`.
#[derive(Clone)]
pub struct UserExchange(pub(crate) Arc<RegistryExchange>);

fn running_peers(view: &View) -> BTreeSet<NodeId> {
    let identities = view.others().map(|member| &member.identity);
    identities.filter(|it| it.phase != Phase::Paused).map(|it| it.node).collect()
}

/// Commands.
impl UserExchange {
    /// Waits for the command's turn, and compares the users with these names with all members that
    /// have granted it. The error is the text of the reply.
    pub async fn survey_users(&self, names: &BTreeSet<String>) -> Result<UserSurvey, String> {
        let turn = self.0.take_turn(TurnTopic::Users).await?;
        let peers: BTreeSet<_> = self.0.context.view().peers().collect();
        let mut calls = Vec::new();
        for &node in &turn.grantors {
            calls.push(async move {
                within(USER_COMPARISON_TIMEOUT, self.compare_users(node, Some(names))).await??;
                Some(node)
            });
        }
        // A node without users is ready a moment before its table is current.
        let current = within(USER_COMPARISON_TIMEOUT, self.stored().current.opened());
        let (answered, _) = join(join_all(calls), current).await;
        let mut present: BTreeSet<_> = answered.into_iter().flatten().collect();
        present.insert(self.0.context.options.me);
        let has_majority = self.0.roles.is_quorum(&present);
        Ok(UserSurvey { turn, has_majority, silent: &peers - &present, present })
    }

    /// Creates or changes a user at this node. `edit` turns its rules, which are empty for a new
    /// user, into the new ones. The error is the text of the reply, and nothing has changed.
    pub fn define_user(
        &self,
        survey: &UserSurvey,
        name: &str,
        edit: impl FnOnce(&str) -> Result<String, String>,
    ) -> Result<UserChange, String> {
        if !survey.has_majority {
            return Err(NO_MAJORITY.to_owned());
        } else if !self.stored().is_current() {
            return Err(NOT_CURRENT.to_owned());
        }
        let context = &self.0.context;
        // A seeded generator repeats its numbers after a restart, but the generation differs.
        let generation = context.options.generation.0.to_le_bytes();
        let draw = || xxh3_64_with_seed(&generation, context.rng.next_u64());
        let creator = *self.stored().creator.get_or_init(draw);
        self.stored().update(|set| {
            let change = set.plan_definition(creator, name, survey.turn.began, edit)?;
            set.apply(&change);
            Ok(change)
        })
    }

    /// Deletes users at this node, and returns the change with the names that existed.
    pub fn delete_users(
        &self,
        survey: &UserSurvey,
        names: &BTreeSet<String>,
    ) -> (UserChange, BTreeSet<String>) {
        self.stored().update(|set| {
            let (change, found) = set.plan_deletion(names, survey.has_majority, survey.turn.began);
            set.apply(&change);
            (change, found)
        })
    }

    /// Sends a change to all live members, and waits for their disks and this node's. Then ends
    /// the turn.
    pub async fn spread_change(&self, survey: UserSurvey, change: UserChange) -> UserConfirmation {
        let context = &self.0.context;
        let me = context.options.me;
        let request = UserRequest::Apply(change);
        let view = context.view();
        let peers: BTreeSet<_> = view.peers().collect();
        let own_save = within(CLIENT_SURVEY_TIMEOUT, self.stored().await_save());
        let (own_save, mut answers) =
            join(own_save, self.apply_at(&peers, &survey, &request)).await;

        let has_left = |node| view.table.get(node).is_some_and(|it| it.state == MemberState::Left);
        let listed = answers.values().flat_map(|answer| &answer.running).copied();
        let mut expected: BTreeSet<_> =
            listed.filter(|it| *it != me && !peers.contains(it) && !has_left(*it)).collect();
        answers.extend(self.apply_at(&expected, &survey, &request).await);
        // Without a majority, a deletion covers only the users that the survey has found. A member
        // that has returned since then applies it, but may have others of these names.
        answers.retain(|node, _| survey.has_majority || survey.present.contains(node));

        expected.extend(view.members_with_clients().map(|member| member.identity.node));
        // A member that has stopped in order compares its table before it admits users again.
        let view = context.view();
        let is_stopping =
            |node| peers.contains(&node) && view.phase_of(node) == Some(Phase::Paused);
        expected.retain(|node| !answers.contains_key(node) && !is_stopping(*node));
        let reason = |node| if peers.contains(node) { "no answer" } else { "dead or cut off" };
        let mut missed: Vec<_> =
            expected.iter().map(|node| (context.name(*node), reason(node).to_owned())).collect();
        missed.sort_unstable();
        answers.retain(|_, answer| answer.outcome == UserOutcome::Saved);
        let saved = answers.into_keys().chain((own_save == Some(true)).then_some(me)).collect();
        let unsaved = (!self.0.roles.is_quorum(&saved)).then_some(NOT_DURABLE);
        let has_lasted = survey.turn.end().await;
        UserConfirmation { missed, doubt: unsaved.or_else(|| (!has_lasted).then_some(TURN_LOST)) }
    }

    /// Returns the answers of the nodes that have applied a change.
    async fn apply_at(
        &self,
        nodes: &BTreeSet<NodeId>,
        survey: &UserSurvey,
        request: &UserRequest,
    ) -> BTreeMap<NodeId, UserAnswer> {
        let mut calls = Vec::new();
        for &node in nodes {
            let is_silent = survey.silent.contains(&node);
            let timeout = if is_silent { USER_COMPARISON_TIMEOUT } else { CLIENT_SURVEY_TIMEOUT };
            calls.push(within(timeout, async move {
                loop {
                    let answer = self.call_users(node, request.clone()).await?;
                    match &answer.outcome {
                        UserOutcome::Differs(theirs) => self.equalize(node, theirs).await?,
                        UserOutcome::Done | UserOutcome::Saved => return Some((node, answer)),
                    }
                }
            }));
        }
        join_all(calls).await.into_iter().flatten().flatten().collect()
    }
}

/// Comparisons.
impl UserExchange {
    fn stored(&self) -> &StoredUsers {
        self.0.registry.users()
    }

    /// Compares tables with the members that may differ, until the node stops.
    pub async fn run_user_exchange(self, mut stop: Stop) {
        let RegistryExchange { context, roles, ownership, .. } = &*self.0;
        let mut views = roles.view_changes();
        let mut comparisons = Comparisons::new();
        let exchanging = async {
            loop {
                views.mark_unchanged();
                let view = context.view();
                if view.table.formed {
                    self.compare_where_needed(&view, &mut comparisons).await;
                    self.review_freshness(&comparisons);
                }
                let is_quiet = ownership.is_quiet() && self.stored().is_current();
                let interval = if is_quiet { RECONCILE_INTERVAL } else { REGISTRY_INTERVAL };
                within(beat::pause(interval), views.changed()).await;
            }
        };
        stop.until(exchanging).await;
    }

    async fn compare_where_needed(&self, view: &View, comparisons: &mut Comparisons) {
        let stored = self.stored();
        let revision = stored.inspect(UserSet::revision);
        // An empty table has nothing to offer. Members that have users start the comparison.
        if revision == 0 && stored.is_current() {
            return;
        }
        let peers: BTreeSet<_> = view.peers().collect();
        comparisons.retain(|node, _| peers.contains(node));
        let is_withheld = stored.is_withheld();
        let joiners = view.fellow_joiners();
        let mut calls = Vec::new();
        for MemberInfo { identity, .. } in view.others() {
            let node = identity.node;
            let state = (identity.generation, revision);
            if joiners.contains(&node) || !is_withheld && comparisons.get(&node) == Some(&state) {
                continue;
            }
            calls.push(async move {
                let answer = self.compare_users(node, None).await?;
                let counts = answer.running.contains(&view.me);
                if counts && answer.is_current {
                    stored.advance_to(Freshness::Current);
                } else if identity.phase == Phase::Active {
                    stored.advance_to(Freshness::Compared);
                }
                (counts || stored.is_current()).then_some((node, state))
            });
        }
        comparisons.extend(join_all(calls).await.into_iter().flatten());
        if !comparisons.is_empty() || peers.is_empty() {
            stored.advance_to(Freshness::Compared);
        }
    }

    /// Decides whether the table is current, although no peer's is.
    fn review_freshness(&self, comparisons: &Comparisons) {
        if self.stored().is_current() {
            return;
        }
        let roles = &self.0.roles;
        let view = self.0.context.view();
        let compared: BTreeSet<_> = comparisons.keys().copied().chain([view.me]).collect();
        let members = view.table.members.iter().filter(|it| it.is_placed() || !it.is_gone());
        let all: BTreeSet<_> =
            members.map(|it| it.identity.node).chain(roles.voters(&view)).collect();
        let absent = all.difference(&compared).count();
        if absent > 0 {
            let has_resumed = roles.has_resumed();
            let has_majority =
                roles.is_quorum(&compared) && running_peers(&view).is_subset(&compared);
            if !(has_resumed && has_majority) {
                return;
            }
            if self.stored().is_withheld() {
                log::warn!(
                    absent,
                    "stored users are admitted without a comparison with all members"
                );
            }
        }
        self.stored().advance_to(Freshness::Current);
    }

    /// Makes this node's table and a member's equal, if they differ in these users or at all.
    async fn compare_users(
        &self,
        node: NodeId,
        names: Option<&BTreeSet<String>>,
    ) -> Option<UserAnswer> {
        let digest = self.stored().inspect(|set| set.digest(names));
        let request = UserRequest::Compare { names: names.cloned(), digest };
        let answer = self.call_users(node, request).await?;
        if let UserOutcome::Differs(theirs) = &answer.outcome {
            self.equalize(node, theirs).await?;
        }
        self.stored().update(|set| set.adopt_epoch(answer.epoch));
        Some(answer)
    }

    /// Merges a member's table, and sends it the result if that differs.
    async fn equalize(&self, node: NodeId, theirs: &UserTable) -> Option<()> {
        let merged = self.stored().update(|set| {
            set.merge(theirs);
            (set.table() != theirs).then(|| set.table().clone())
        });
        if let Some(table) = merged {
            self.call_users(node, UserRequest::Merge(table)).await?;
        }
        Some(())
    }

    async fn call_users(&self, node: NodeId, request: UserRequest) -> Option<UserAnswer> {
        let request = Request::Users(Box::new(request)).encode();
        let bytes = self.0.calls.peers.call(node, request, CLIENT_SURVEY_TIMEOUT).await.ok()?;
        let Response::Users(answer) = Response::decode(&bytes)? else { return None };
        Some(*answer)
    }

    /// Answers a peer. A slow disk delays the answer only for a part of `timeout`.
    pub(crate) fn serve_users(self, request: &UserRequest, timeout: Duration) -> ServerAnswer {
        let is_current = self.stored().is_current();
        let mut answer = self.stored().update(|set| {
            let is_done = match request {
                UserRequest::Compare { names, digest } => set.digest(names.as_ref()) == *digest,
                UserRequest::Apply(change) => set.apply(change),
                UserRequest::Merge(table) => {
                    set.merge(table);
                    true
                }
            };
            let table = set.table();
            let outcome =
                if is_done { UserOutcome::Done } else { UserOutcome::Differs(table.clone()) };
            let running = running_peers(&self.0.context.view());
            Box::new(UserAnswer { outcome, epoch: table.epoch, is_current, running })
        });
        if !matches!((request, &answer.outcome), (UserRequest::Apply(_), UserOutcome::Done)) {
            return ServerAnswer::Now(Response::Users(answer).encode());
        }
        ServerAnswer::Later(Box::pin(async move {
            if within(timeout / 4 * 3, self.stored().await_save()).await == Some(true) {
                answer.outcome = UserOutcome::Saved;
            }
            Response::Users(answer).encode()
        }))
    }
}
