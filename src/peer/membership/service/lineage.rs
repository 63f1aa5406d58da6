//! The rules of the cluster id, as a state machine without I/O.
//!
//! A cluster has an id, which tells it apart from others with the same name and secret. A node
//! stores the id once it has a peer, and keeps it when it forms the cluster again.
//!
//! The id is derived from the revision and origin of the cluster facts, when the cluster forms or
//! is upgraded. So the members of an upgraded cluster need no exchange to agree on it.
//!
//! Gossip and lanes address a node by its id, so a `Join` is the only way into a cluster. A node
//! refuses the `Join` of a foreign node, and names its own cluster id. The sender may then *choose*
//! that cluster, and ask again. It does so in three cases:
//!
//! - It knows the responder as a member that has not left. One of them has missed a change of the
//!   id.
//! - It is unattached, and the responder is a configured seed. It chooses one cluster, because it
//!   would connect two clusters that both admitted it: that of most seeds that answer within about
//!   half a second, or else of the first. If it has formed a cluster, it first
//!   [starts over](super::yielding).
//! - Both nodes have formed a new cluster within 75 seconds, and each is a configured seed of the
//!   other.
//!
//! When two clusters merge, the lower id wins. Members whose ids differ adopt the lower one too.
//!
//! Two new nodes that are alone merge too. [`precedence`](super::precedence) says when a cluster
//! gives itself up for another. Any other clusters stay apart, and report it.
//!
//! Before a node sends its table, its key ring or `Renew` to a dead member's address, it checks
//! which node answers there. A member stops asking an address from its node file once another
//! cluster has answered there.
//!
//! # Decision: the cluster id is checked only in a join
//!
//! Gossip and the handshake then keep their formats. The price: a first join takes two requests,
//! and new clusters that miss each other for 75 seconds after forming need an operator.
//!
//! *Rejected:* a new identity for a data folder under another name. After an accidental change of
//! the host's name, the node would serve as an empty cluster and could not return to its snapshot.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use chickadee_base::types::{ClusterFacts, ClusterId, Instant, NodeId};

use crate::limits::{MEMBERS_MAX, STARTERS_MAX};
use crate::membership::service::forming::{NEW_CLUSTER_PERIOD, STARTER_TIMEOUT};
use crate::membership::service::precedence::Party;
use crate::wire::member::{Affiliation, Attachment, Heritage, Join, Stake};

/// The time for which a contact is kept. A member asks its seeds three times within it.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(45);

/// The time for which a choice waits for the answers of further seeds.
const CHOICE_DELAY: Duration = Duration::from_millis(250);

/// The time for which a node that has started over joins no cluster, so that the other members of
/// the abandoned one stop sending it their writes.
const START_OVER_PAUSE: Duration = Duration::from_millis(500);

/// The time for which a node that has started over forms no new cluster. It is limited, because the
/// other cluster may be gone for good.
const START_OVER_TIMEOUT: Duration = Duration::from_secs(20);

/// A stopped cluster, as its starters describe it.
#[derive(Debug)]
pub(super) struct StoppedCluster {
    id: ClusterId,
    /// The time at which one of them last asked.
    asked_at: Instant,
    /// The starters and their stored voters.
    pub(super) voters: BTreeSet<NodeId>,
    /// The heritage with the newest facts.
    pub(super) heritage: Option<Heritage>,
}

/// A node with another cluster id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ForeignNode {
    pub(super) node: NodeId,
    pub(super) peer: SocketAddr,
    pub(super) cluster: ClusterId,
    /// Whether this node knows it as a member, or did so before its own start.
    pub(super) is_known: bool,
}

/// The recent refusals between this node and a foreign one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Contact {
    pub(super) with: ForeignNode,
    /// The position of the foreign node among the configured seeds, if it answered as one.
    pub(super) seed_rank: Option<usize>,
    /// Whether it has just formed its cluster, and has this node as a configured seed.
    is_fellow_founder: bool,
    /// Whether a configured seed of the foreign node has led it here.
    pub(super) has_this_as_seed: bool,
    /// The contents of its last `Join`.
    claim: Option<ForeignClaim>,
    since: Instant,
    until: Instant,
}

#[derive(Clone, Copy, Debug)]
struct ForeignClaim {
    stake: Stake,
    is_running: bool,
    at: Instant,
}

impl Contact {
    /// Describes the foreign cluster; `None` without a recent description.
    pub(super) fn party(&self, now: Instant) -> Option<Party> {
        let ForeignClaim { stake, is_running, .. } =
            self.claim.filter(|claim| now.saturating_since(claim.at) < STARTER_TIMEOUT)?;
        Some(Party {
            id: self.with.cluster,
            stake,
            is_running,
            has_other_as_seed: self.has_this_as_seed,
        })
    }
}

/// The cluster that this node belongs to, and its contacts with other clusters.
///
/// After any input, call [`Self::ensure_id`] if this node is in a cluster, then [`Self::expire`]
/// and [`Self::choose`].
#[derive(Debug)]
pub(super) struct Lineage {
    id: Option<ClusterId>,
    attachment: Attachment,
    /// The time at which the new cluster that this node has formed becomes established.
    new_until: Option<Instant>,
    /// The cluster that this node asks to enter.
    choice: Option<ClusterId>,
    stopped: Option<StoppedCluster>,
    /// The time at which this node abandoned its cluster, until it has another.
    started_over: Option<Instant>,
    contacts: BTreeMap<SocketAddr, Contact>,
}

impl Lineage {
    pub(super) const fn new(stored: Option<ClusterId>) -> Self {
        let attachment =
            if stored.is_some() { Attachment::Established } else { Attachment::Unattached };
        let contacts = BTreeMap::new();
        Self {
            id: stored,
            attachment,
            new_until: None,
            choice: None,
            stopped: None,
            started_over: None,
            contacts,
        }
    }

    pub(super) fn starting_over(now: Instant) -> Self {
        Self { started_over: Some(now), ..Self::new(None) }
    }

    pub(super) const fn is_starting_over(&self) -> bool {
        self.started_over.is_some()
    }

    /// Returns whether this node has yielded to a cluster that it can only join, not form again.
    pub(super) fn awaits_admission(&self, now: Instant) -> bool {
        self.stopped.is_none() && self.started_over.is_some_and(|at| now < at + START_OVER_TIMEOUT)
    }

    /// Returns whether this node has just formed a new cluster.
    pub(super) const fn is_new(&self) -> bool {
        self.new_until.is_some()
    }

    /// Returns whether this node has just formed a new cluster, and is its only member.
    pub(super) fn is_new_and_alone(&self) -> bool {
        self.attachment == Attachment::Unattached && self.new_until.is_some()
    }

    /// Returns whether this node is new and alone, and the sender of a `Join` has more to lose.
    pub(super) fn is_found_alone(&self, theirs: Affiliation) -> bool {
        self.is_new_and_alone() && theirs.attachment != Attachment::Unattached
    }

    pub(super) const fn id(&self) -> Option<ClusterId> {
        self.id
    }

    /// Returns this node's part of a `Join`.
    pub(super) const fn affiliation(&self, is_to_seed: bool) -> Affiliation {
        Affiliation { id: self.id, attachment: self.attachment, choice: self.choice, is_to_seed }
    }

    /// Records the cluster of another starter. One that this node forms must admit that starter.
    pub(super) fn note_starter(&mut self, now: Instant, join: &Join) {
        let Affiliation { id: Some(id), is_to_seed: true, .. } = join.affiliation else {
            return;
        };
        let earlier = self.stopped.take().filter(|it| it.id == id);
        let (mut voters, mut heritage) =
            earlier.map(|it| (it.voters, it.heritage)).unwrap_or_default();
        voters.insert(join.identity.node);
        let theirs = &join.heritage;
        voters.extend(theirs.voters.iter().take(MEMBERS_MAX.saturating_sub(voters.len())));
        if heritage.as_ref().is_none_or(|it| theirs.facts.supersedes(&it.facts)) {
            heritage = Some(theirs.clone());
        }
        self.stopped = Some(StoppedCluster { id, asked_at: now, voters, heritage });
    }

    /// Records that this node forms a cluster. `is_new` is false if it was in one before its start.
    /// Returns the stopped cluster that it continues, if starters of that cluster are asking.
    pub(super) fn form(&mut self, now: Instant, is_new: bool) -> Option<StoppedCluster> {
        self.started_over = None;
        if self.id.is_none() {
            // A chosen cluster has stopped. An empty one with its id would displace its data.
            self.choice = None;
            self.id = self.stopped.as_ref().map(|it| it.id);
        }
        if is_new && self.id.is_none() {
            self.new_until = Some(now + NEW_CLUSTER_PERIOD);
        } else {
            self.attachment = Attachment::Established;
        }
        self.stopped.take().filter(|it| Some(it.id) == self.id)
    }

    /// Gives the cluster an id if it has none.
    pub(super) fn ensure_id(&mut self, facts: &ClusterFacts) {
        self.id.get_or_insert_with(|| ClusterId::derive(facts));
    }

    /// Returns whether the sender of a `Join` may enter this node's cluster. `is_known` says
    /// whether this node knows the sender as a member.
    pub(super) fn admits(&self, theirs: Affiliation, is_known: bool) -> bool {
        let is_ours = self.id.is_none() || theirs.id == self.id || theirs.choice == self.id;
        // A member without an id returns with a data folder from below level 4.
        let was_away =
            theirs.attachment != Attachment::Unattached && (is_known || theirs.id.is_none());
        is_ours || was_away || self.adopts_id_of(theirs)
    }

    /// Returns whether this node takes the id of the sender of a `Join`. Both are then new and
    /// alone.
    fn adopts_id_of(&self, theirs: Affiliation) -> bool {
        self.attachment == Attachment::Unattached
            && self.choice.is_none()
            && theirs.is_to_seed
            && theirs.id.is_some()
            && theirs.attachment == Attachment::Unattached
    }

    /// Records that this node has admitted another one.
    pub(super) fn note_admission(&mut self, theirs: Affiliation) {
        if self.id.is_none() || self.adopts_id_of(theirs) {
            self.id = theirs.id;
        }
        self.attach();
    }

    /// Records that the cluster with the id `theirs` has admitted this node.
    pub(super) fn note_joined(&mut self, theirs: Option<ClusterId>, was_starter: bool) {
        if was_starter {
            self.id = theirs.or(self.id);
            self.started_over = None;
        }
        let choice = self.choice.take();
        self.contacts.retain(|_, contact| ![choice, theirs].contains(&Some(contact.with.cluster)));
        self.attach();
    }

    const fn attach(&mut self) {
        self.attachment =
            if self.new_until.is_some() { Attachment::Founder } else { Attachment::Established };
    }

    /// Merges the id that a member has. Returns whether it has replaced another one.
    pub(super) fn merge(&mut self, theirs: Option<ClusterId>) -> bool {
        let before = self.id;
        self.id = before.into_iter().chain(theirs).min();
        before.is_some() && before != self.id
    }

    /// Records that a foreign node has refused this node.
    pub(super) fn note_responder(&mut self, now: Instant, with: ForeignNode, rank: Option<usize>) {
        if let Some(contact) = self.contact(now, with) {
            contact.seed_rank = contact.seed_rank.into_iter().chain(rank).min();
        }
    }

    /// Records that this node has refused a foreign node. Returns whether to ask the seeds now,
    /// because the two clusters merge if a seed leads to that node's cluster.
    pub(super) fn note_caller(
        &mut self,
        now: Instant,
        with: ForeignNode,
        theirs: Affiliation,
    ) -> bool {
        let is_fellow = self.new_until.is_some()
            && theirs.attachment == Attachment::Founder
            && theirs.is_to_seed;
        let Some(contact) = self.contact(now, with) else { return false };
        let is_news = is_fellow && !contact.is_fellow_founder;
        contact.is_fellow_founder |= is_fellow;
        is_news
    }

    /// Records the stake of a foreign node, if this node has a contact with it.
    pub(super) fn note_stake(&mut self, now: Instant, join: &Join, stake: Stake) {
        let contact = self.contacts.get_mut(&join.meta.peer);
        if let Some(contact) = contact.filter(|it| it.with.node == join.identity.node) {
            contact.has_this_as_seed |= join.affiliation.is_to_seed;
            contact.claim = Some(ForeignClaim { stake, is_running: join.formed, at: now });
        }
    }

    pub(super) fn contacts(&self) -> impl Iterator<Item = &Contact> {
        self.contacts.values()
    }

    /// Records that a member has joined another cluster, so that it does not lead this node there.
    pub(super) fn note_defection(&mut self, node: NodeId) {
        for contact in self.contacts.values_mut().filter(|it| it.with.node == node) {
            contact.with.is_known = false;
            self.choice.take_if(|id| *id == contact.with.cluster);
        }
    }

    /// Renews or creates the contact with a node; `None` if there are too many.
    fn contact(&mut self, now: Instant, with: ForeignNode) -> Option<&mut Contact> {
        let earlier = self.contacts.remove(&with.peer).filter(|contact| contact.with == with);
        let until = now + CONTACT_TIMEOUT;
        let new = Contact {
            with,
            seed_rank: None,
            is_fellow_founder: false,
            has_this_as_seed: false,
            claim: None,
            since: now,
            until,
        };
        let contact = Contact { until, ..earlier.unwrap_or(new) };
        (self.contacts.len() < STARTERS_MAX)
            .then(|| self.contacts.entry(with.peer).or_insert(contact))
    }

    /// Keeps the contact with a node that refuses this node for another reason than its id.
    pub(super) fn renew_contact(&mut self, now: Instant, peer: SocketAddr) {
        if let Some(contact) = self.contacts.get_mut(&peer) {
            contact.until = now + CONTACT_TIMEOUT;
        }
    }

    /// Drops the contact with a node that is in no cluster any more.
    pub(super) fn drop_contact(&mut self, peer: SocketAddr) {
        self.contacts.remove(&peer);
    }

    /// Drops the contacts that are old or no longer foreign, and a choice that has no contact left.
    pub(super) fn expire(&mut self, now: Instant, is_live_member: impl Fn(NodeId) -> bool) {
        self.stopped.take_if(|it| now.saturating_since(it.asked_at) >= STARTER_TIMEOUT);
        if self.new_until.take_if(|until| *until <= now).is_some() {
            self.attach();
        }
        self.contacts.retain(|_, Contact { with, until, .. }| {
            let id = Some(with.cluster);
            now < *until && !is_live_member(with.node) && (id != self.id || id == self.choice)
        });
        self.choice = self.choice.filter(|id| self.contacts_with(*id).next().is_some());
    }

    /// Chooses a cluster to enter, and returns it if the choice is new. Prefers the cluster of a
    /// known member, then that of most seeds, then that of the first seed.
    pub(super) fn choose(&mut self, now: Instant, have_seeds_answered: bool) -> Option<ClusterId> {
        let candidates = || self.contacts.values().filter(|contact| self.may_choose(contact));
        let is_due = |contact: &Contact| now.saturating_since(contact.since) >= CHOICE_DELAY;
        let is_pausing = self.started_over.is_some_and(|at| now < at + START_OVER_PAUSE);
        if is_pausing || self.choice.is_some() || !(have_seeds_answered || candidates().any(is_due))
        {
            return None;
        }
        let best = candidates().max_by_key(|Contact { with, seed_rank, .. }| {
            let seeds = self.contacts_with(with.cluster).filter(|it| it.seed_rank.is_some());
            (with.is_known, seeds.count(), Reverse(*seed_rank))
        })?;
        self.choice = Some(best.with.cluster);
        self.choice
    }

    fn may_choose(&self, contact: &Contact) -> bool {
        let follows_seed = match self.attachment {
            Attachment::Unattached => true,
            Attachment::Founder => {
                self.contacts_with(contact.with.cluster).any(|it| it.is_fellow_founder)
            }
            Attachment::Established => false,
        };
        contact.with.is_known || (follows_seed && contact.seed_rank.is_some())
    }

    pub(super) fn contacts_with(&self, id: ClusterId) -> impl Iterator<Item = &Contact> {
        self.contacts.values().filter(move |contact| contact.with.cluster == id)
    }

    /// Iterates over the foreign nodes whose cluster only an operator can merge with this one.
    pub(super) fn foreign_nodes(&self) -> impl Iterator<Item = ForeignNode> {
        let stays_out =
            |it: &&Contact| self.choice != Some(it.with.cluster) && !self.may_choose(it);
        self.contacts.values().filter(stays_out).map(|contact| contact.with)
    }
}
