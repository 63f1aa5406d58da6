//! Keeps the copies of the registry equal.
//!
//! An *entry* here is one value of `CONFIG SET` or one function library, and the *digest* is a hash
//! of all entries of a copy.
//!
//! A node sends some entries and its digest. The receiver merges the entries, and answers with all
//! of its own if the digests still differ. The sender merges those, and sends what the receiver
//! lacks. Each node remembers the digest at which it last agreed with each member's current
//! generation, so nothing is sent while nothing changes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::resp::errors;
use chickadee_base::types::{Generation, NodeId, Phase};
use chickadee_peer::ServerAnswer;
use chickadee_peer::membership::service::MemberInfo;
use chickadee_peer::wire::message::{Request, Response};
use chickadee_peer::wire::registry::{RegistryAnswer, RegistryEntry, TurnTopic};
use chickadee_system::runtime::beat;
use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::tasks::{Stop, lock};
use futures_util::future::{join, join_all};

use super::Registry;
use super::libraries::Libraries;
use super::table::Changes;
use super::turns::TURN_LOST;
use crate::context::NodeContext;
use crate::failover::ownership::Ownership;
use crate::failover::roles::Roles;
use crate::limits::{RECONCILE_INTERVAL, REGISTRY_INTERVAL};
use crate::peers::peer_calls::PeerCalls;

const NOT_SAVED: &str = "the change is in effect, but no node has written it to disk";

/// The last successful exchange with a member.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Agreement {
    generation: Generation,
    digest: u64,
}

/// Keeps the registry equal to those of the other members.
pub(crate) struct RegistryExchange {
    pub(crate) context: Arc<NodeContext>,
    pub(crate) roles: Arc<Roles>,
    pub(crate) calls: Arc<PeerCalls>,
    pub(crate) ownership: Arc<Ownership>,
    pub(crate) registry: Arc<Registry>,
}

impl RegistryExchange {
    /// Applies changes at this node, and sends them to all live members. The future waits until
    /// they are in effect at each member that answers. It returns whether at least one node has the
    /// current function libraries on disk, also if only settings changed.
    pub(crate) fn change_registry(
        self: &Arc<Self>,
        changes: Changes,
    ) -> impl Future<Output = bool> + Send + use<> {
        self.broadcast(self.registry.change(
            changes,
            self.context.options.me,
            self.context.clock.wall(),
        ))
    }

    /// Makes the changes that `plan` derives from the cluster's libraries, in the command's turn.
    /// Waits until they are in effect at each member that answers. The error is the text of the
    /// reply.
    pub(crate) async fn change_libraries(
        self: &Arc<Self>,
        plan: impl FnOnce(&Libraries) -> Result<Changes, String>,
    ) -> Result<(), String> {
        let turn = self.take_turn(TurnTopic::Libraries).await?;
        let exchanges: Vec<_> = turn.grantors.iter().map(|node| self.exchange(*node)).collect();
        join_all(exchanges).await;
        let entries = self.registry.change_libraries(plan, self.context.options.me, turn.began)?;
        if entries.is_empty() {
            return Ok(());
        }
        if !self.broadcast(entries).await {
            return Err(errors::outcome_unknown(NOT_SAVED));
        }
        if turn.end().await { Ok(()) } else { Err(errors::outcome_unknown(TURN_LOST)) }
    }

    /// Waits until this node has *caught up*: since its start, it has completed an exchange with
    /// another member, or has found that it has no peers. The error is the text of the reply.
    pub(crate) async fn wait_for_registry(&self) -> Result<(), &'static str> {
        let caught_up = within(self.context.options.op_timeout, self.registry.caught_up.opened());
        caught_up.await.ok_or("TRYAGAIN this node has not received the function libraries yet")
    }

    /// Exchanges entries with all live members now.
    pub(crate) async fn refresh_registry(&self) {
        let exchanges: Vec<_> =
            self.context.view().peers().map(|node| self.exchange(node)).collect();
        join_all(exchanges).await;
    }

    fn broadcast(
        self: &Arc<Self>,
        entries: Vec<RegistryEntry>,
    ) -> impl Future<Output = bool> + Send + use<> {
        let timeout = self.context.options.op_timeout;
        let request = Request::Registry { entries, digest: self.registry.digest() };
        let calls = self.calls.call_each(self.context.view().peers(), &request.encode(), timeout);
        let registry_exchange = Arc::clone(self);
        async move {
            let answers = join_all(calls.into_iter().map(|(node, call)| async move {
                (node, call.await.ok().and_then(|bytes| answer_of(&bytes)))
            }));
            let (own, answers) =
                join(within(timeout, registry_exchange.registry.settled()), answers).await;
            let mut is_saved = own == Some(true);
            for (node, answer) in answers {
                let Some(answer) = answer else {
                    let node = registry_exchange.context.name(node);
                    log::warn!(node, "registry change not confirmed by member; will retry");
                    continue;
                };
                registry_exchange.registry.merge(&answer.entries.unwrap_or_default());
                is_saved |= answer.is_saved;
            }
            is_saved
        }
    }

    /// Answers a peer's exchange, once the peer's entries are in effect here or half of `timeout`
    /// has passed.
    pub(crate) fn serve_registry(
        self: &Arc<Self>,
        entries: &[RegistryEntry],
        digest: u64,
        timeout: Duration,
    ) -> ServerAnswer {
        self.registry.merge(entries);
        let registry_exchange = Arc::clone(self);
        ServerAnswer::Later(Box::pin(async move {
            // Limit the wait: with a slow disk, the caller would time out, and never get the
            // entries in this answer.
            let is_saved =
                within(timeout / 2, registry_exchange.registry.settled()).await == Some(true);
            let table = lock(&registry_exchange.registry.table);
            let entries = (table.digest() != digest).then(|| table.entries().cloned().collect());
            Response::Registry(RegistryAnswer { entries, is_saved }).encode()
        }))
    }

    /// Exchanges entries with the members whose copy may differ, until the node stops.
    pub(crate) async fn run_registry_exchange(self: Arc<Self>, mut stop: Stop) {
        let mut views = self.roles.view_changes();
        let mut agreements = BTreeMap::new();
        let exchanging = async {
            loop {
                views.mark_unchanged();
                self.exchange_where_needed(&mut agreements).await;
                // Rounds are *quiet* while the cluster is stable and all members answer. A member
                // is then unlikely to miss the broadcast of a change, so this exchange, which
                // repairs such misses, can run less often.
                let is_quiet = self.ownership.is_quiet();
                let interval = if is_quiet { RECONCILE_INTERVAL } else { REGISTRY_INTERVAL };
                within(beat::pause(interval), views.changed()).await;
            }
        };
        stop.until(exchanging).await;
    }

    async fn exchange_where_needed(&self, agreements: &mut BTreeMap<NodeId, Agreement>) {
        let registry = &self.registry;
        let view = self.context.view();
        let digest = registry.digest();
        // A node without entries (digest 0) has nothing to offer, so it starts exchanges only until
        // it has caught up. Members that have entries start the later ones themselves.
        if !view.table.formed || digest == 0 && registry.has_caught_up() {
            return;
        }
        agreements.retain(|node, _| view.peers().any(|peer| peer == *node));
        let joiners = view.fellow_joiners();
        let may_differ = |member: &&MemberInfo| {
            let current = Agreement { generation: member.identity.generation, digest };
            let node = &member.identity.node;
            !joiners.contains(node) && agreements.get(node) != Some(&current)
        };
        let mut exchanges = Vec::new();
        for identity in view.others().filter(may_differ).map(|member| &member.identity) {
            exchanges.push(async move {
                let digest = self.exchange(identity.node).await?;
                if identity.phase == Phase::Active {
                    registry.caught_up.open();
                }
                Some((identity.node, Agreement { generation: identity.generation, digest }))
            });
        }
        agreements.extend(join_all(exchanges).await.into_iter().flatten());
        if !agreements.is_empty() || view.peers().next().is_none() {
            registry.caught_up.open();
        }
    }

    /// Makes this node's copy and a member's equal. Returns the digest on which they agreed.
    pub(crate) async fn exchange(&self, node: NodeId) -> Option<u64> {
        let registry = &self.registry;
        let digest = registry.digest();
        let Some(theirs) = self.call_registry(node, Vec::new(), digest).await?.entries else {
            return Some(digest);
        };
        registry.merge(&theirs);
        let (missing, digest) = {
            let table = lock(&registry.table);
            (table.newer_than(&theirs), table.digest())
        };
        if !missing.is_empty() {
            self.call_registry(node, missing, digest).await?;
        }
        Some(digest)
    }

    async fn call_registry(
        &self,
        node: NodeId,
        entries: Vec<RegistryEntry>,
        digest: u64,
    ) -> Option<RegistryAnswer> {
        let request = Request::Registry { entries, digest }.encode();
        answer_of(
            &self.calls.peers.call(node, request, self.context.options.call_timeout).await.ok()?,
        )
    }
}

fn answer_of(bytes: &[u8]) -> Option<RegistryAnswer> {
    let Some(Response::Registry(answer)) = Response::decode(bytes) else { return None };
    Some(answer)
}
