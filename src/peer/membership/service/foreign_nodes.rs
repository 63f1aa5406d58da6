//! The cluster id in the membership task: refusing and reporting the nodes of other clusters, and
//! merging on an operator's command. The rules are in [`lineage`](super::lineage).

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use chickadee_base::log;
use chickadee_base::types::{ClusterId, Instant, MemberState, NodeId};
use chickadee_system::metrics::level;
use thiserror::Error;
use tokio::sync::oneshot;

use crate::membership::service::forming::RefuserKind;
use crate::membership::service::lineage::{Contact, ForeignNode};
use crate::membership::service::peer_calls::{JoinRoute, Outcome, SeedReport};
use crate::membership::service::task::MembershipTask;
use crate::wire::member::{Affiliation, Ancestry, Attachment, Join, JoinRefusal, MemberAnswer};

/// The id and origin of this node's cluster, and the ids of the clusters that it keeps out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterIds {
    /// The id of this node's cluster, once it has one.
    pub own: Option<ClusterId>,
    /// The ids of the other clusters.
    pub foreign: BTreeSet<ClusterId>,
    /// How often this process has abandoned its cluster for another. Each time voids all its data.
    pub start_overs: u64,
    /// The other voters of the stopped cluster that this node has formed again without having been
    /// its member.
    pub inherited_voters: BTreeSet<NodeId>,
    /// Whether this node has formed its cluster on the operator's command.
    pub is_forced: bool,
    /// The ancestry, for the node file.
    pub ancestry: Arc<Ancestry>,
}

/// The reason why the operator's command did not merge two clusters.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum MergeError {
    /// This node knows no address of that cluster. Nothing changed.
    #[error("this node has no contact with another cluster {0}: see `chickadee status`")]
    Unknown(ClusterId),
    /// The other cluster refused this node, or did not answer. The command can be repeated.
    #[error("the other cluster did not admit this node: {0}")]
    Failed(String),
    /// The member service is stopping.
    #[error("the node is stopping")]
    Stopping,
}

/// The channel for the result of the operator's command.
pub(super) type MergeReply = oneshot::Sender<Result<(), MergeError>>;

impl MembershipTask {
    /// Returns whether `node` is a member that has not left, or was one before this node's start.
    pub(super) fn knows(&self, node: NodeId) -> bool {
        match self.core.member(node) {
            Some(member) => member.state != MemberState::Left,
            None => self.last_known.contains(&node),
        }
    }

    fn update_lineage(&mut self, now: Instant) {
        let is_formed = self.is_formed();
        if is_formed {
            self.lineage.ensure_id(&self.facts);
        }
        // If the answer that admits a starter is lost, gossip still tells it of the members. It
        // must keep its contacts with them, because it needs its choice to ask again.
        let is_fellow = |node| is_formed && self.core.member(node).is_some_and(|it| !it.is_gone());
        self.lineage.expire(now, is_fellow);
    }

    /// Returns the refusal of a `Join` whose sender neither has nor has chosen this cluster's id.
    pub(super) fn refuse_foreign_node(&mut self, now: Instant, join: &Join) -> Option<JoinRefusal> {
        self.update_lineage(now);
        let theirs = join.affiliation;
        let id = self.lineage.id()?;
        let node = join.identity.node;
        let is_known = self.knows(node);
        // A starter admits nobody, so a node without an id need not choose it.
        let is_admitted =
            self.lineage.admits(theirs, is_known) || (!self.is_formed() && theirs.id.is_none());
        if is_admitted && !self.is_estranged(join) {
            return None;
        }
        if let Some(cluster) = theirs.id.filter(|_| theirs.attachment != Attachment::Unattached) {
            let caller = ForeignNode { node, peer: join.meta.peer, cluster, is_known };
            if self.lineage.note_caller(now, caller, theirs) {
                self.ask_seeds();
            }
        }
        if theirs.id.is_some() {
            self.exchange_stakes(now, join);
        }
        Some(JoinRefusal::OtherClusterId { id })
    }

    /// Returns whether the member that sent `join` is looking for this starter, rather than for an
    /// earlier owner of its address. `join` must have passed [`Self::refuse_foreign_node`].
    pub(super) fn is_sought_by(&self, join: &Join) -> bool {
        let theirs = join.affiliation;
        let is_new_seed = theirs.is_to_seed && self.facts.revision == 0;
        let was_member = self.lineage.id().is_some() || self.knows(join.identity.node);
        theirs.id.is_none() || is_new_seed || (was_member && !self.is_renamed)
    }

    /// Handles the answer that the node at `peer` is in `cluster`. Returns how that delays the
    /// forming of a cluster; `None` if a foreign node merely has the address of a former member.
    pub(super) fn handle_other_id(
        &mut self,
        now: Instant,
        route: JoinRoute,
        peer: SocketAddr,
        node: NodeId,
        cluster: ClusterId,
    ) -> Option<RefuserKind> {
        if self.ancestry.has_abandoned(Some(cluster)) {
            return None;
        }
        let responder = ForeignNode { node, peer, cluster, is_known: self.knows(node) };
        self.lineage.note_responder(now, responder, route.seed_rank);
        if !self.lineage.foreign_nodes().any(|foreign_node| foreign_node == responder) {
            return Some(RefuserKind::Unclear);
        }
        if route.seed_rank.is_some() {
            return Some(RefuserKind::Foreign);
        }
        if self.is_formed()
            && let Some(seed) = route.seed.and_then(|index| self.seeds.get_mut(index))
        {
            seed.is_reused = true;
        }
        None
    }

    /// Asks a newly chosen cluster for admission, and publishes changes of the cluster ids.
    pub(super) fn review_lineage(&mut self, now: Instant) {
        self.update_lineage(now);
        let have_seeds_answered = self.seeds.iter().all(|seed| !seed.asking);
        let is_staying = !self.has_left && self.leaving.is_empty();
        // Entering a cluster would raise the level of a folder whose own cluster may still run.
        let must_wait = self.level.is_retired()
            && self.forming.as_ref().is_some_and(|search| search.may_meet_older_cluster(now));
        let may_move = is_staying && !must_wait;
        if may_move {
            self.yield_to_foreign_node(now);
        }
        // Only `precedence` can make a node give up keys.
        if may_move
            && !(self.lineage.is_new_and_alone() && (self.parts.has_held_keys)())
            && let Some(choice) = self.lineage.choose(now, have_seeds_answered)
        {
            let contacts: Vec<Contact> = self.lineage.contacts_with(choice).copied().collect();
            if self.lineage.is_new_and_alone() {
                self.start_over(now, contacts.first().map(|contact| contact.with.peer));
            } else {
                for Contact { with, seed_rank, .. } in contacts {
                    self.send_join(JoinRoute { seed: None, seed_rank }, with.peer.to_string());
                }
            }
        }
        let before = self.ids.borrow().clone();
        let mut ids =
            ClusterIds { own: self.lineage.id(), foreign: BTreeSet::new(), ..before.clone() };
        for ForeignNode { node, peer, cluster, .. } in self.lineage.foreign_nodes() {
            if ids.foreign.insert(cluster) && !before.foreign.contains(&cluster) {
                log::warn!(
                    id = %cluster, %peer, %node,
                    "another cluster of this name was kept out"
                );
            }
        }
        if let Some(id) = ids.own.filter(|_| ids.own != before.own) {
            log::info!( %id, "cluster id adopted");
        }
        if ids != before {
            self.parts.metrics.foreign_clusters.set(level(ids.foreign.len()));
            self.ids.send_replace(ids);
        }
    }

    /// Asks the cluster `id` for admission, on the operator's command.
    pub(super) fn merge_on_command(&mut self, id: ClusterId, reply: MergeReply) {
        let Some(peer) = self.lineage.contacts_with(id).map(|it| it.with.peer).next() else {
            let _caller_may_have_gone = reply.send(Err(MergeError::Unknown(id)));
            return;
        };
        log::info!( %id, %peer, "merge with another cluster requested");
        let affiliation = Affiliation { choice: Some(id), ..self.lineage.affiliation(true) };
        let request = self.join_request(affiliation, true);
        let asking = self.client.clone().ask_seed(peer.to_string(), request, Arc::default());
        self.spawn(async move { Outcome::Merge { report: asking.await, reply } });
    }

    /// Handles the answer to the request of [`Self::merge_on_command`].
    pub(super) fn finish_merge(
        &mut self,
        now: Instant,
        mut report: SeedReport,
    ) -> Result<(), MergeError> {
        let merged = match report.answers.pop() {
            Some((_, node, MemberAnswer::Joined(cluster)))
                if self.screen_state(now, node, &cluster) =>
            {
                self.handle_joined(now, node, *cluster).map_err(str::to_owned)
            }
            Some((_, _, MemberAnswer::Refused(refusal))) => Err(refusal.to_string()),
            Some((peer, ..)) => Err(format!("the node at {peer} is starting or busy")),
            None => Err(report.failure.unwrap_or_else(|| "no answer".to_owned())),
        };
        merged.map_err(MergeError::Failed)
    }
}
