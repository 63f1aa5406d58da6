//! The rules that choose the node that forms a new cluster.
//!
//! A node with seeds keeps asking all of them, and joins the cluster that they are in. Nodes that
//! are still looking for a cluster answer as *starters*. These rules aim to let exactly one starter
//! form the cluster. It is:
//!
//! 1. A node without seeds, at once.
//! 2. The node whose own address is first in its seed list, after five seconds without finding a
//!    member. If the lists differ and several such nodes reach each other, the one with the lowest
//!    id.
//! 3. If no such node is reachable, a starter that reaches more than half of the seeds and is in
//!    contact with no starter of a lower id, after five seconds. One that has been in the cluster
//!    before needs no seed, because the roster keeps it from serving without a quorum.
//! 4. A node that the operator tells to form it: `serve --form` once all seeds were asked or after
//!    ten seconds, or `chickadee form` at once.
//!
//! A starter with a snapshot goes before one with only a node file, and that before an empty one:
//! rules 2 and 3 choose among the starters of the highest [`Rank`].
//!
//! A new node that is cut off sees no difference from a cluster that has not started. If its first
//! seed is `HOST.DOMAIN` and another seed is `DOMAIN`, that one is the *listing*: it has all nodes,
//! as a headless service of Kubernetes does. Rules 2 and 3 then need more than half of its
//! addresses, with the node itself counted.
//!
//! These rules never let a node with seeds form a second cluster while a member of an existing one
//! answers it. A node that a member has refused waits until it is admitted. It keeps waiting if
//! that member stops answering, unless the operator runs `chickadee form`. It stops waiting if the
//! member becomes a starter itself. A node of an incompatible release counts as a member that
//! refuses. If it is too old for this node, it counts only until it falls silent, because stopping
//! all such nodes is a way to upgrade them.
//!
//! Every other node waits, and reports the nodes that it waits for. If two clusters form anyway,
//! because of a network split during the first start, they merge if they meet soon enough.
//!
//! # Former members
//!
//! The members in the node file count as seeds, unless `node.name` has changed. The first node
//! stores its first peer there before it shares any slot, unless that write fails or takes over ten
//! seconds.
//!
//! The node that forms the cluster again enters them into its table as *placeholders*: dead members
//! of generation 0. So all nodes have the stored ring from the start.
//!
//! If a node that has never had a peer is made to form the cluster while nodes of a stopped one ask
//! it, it inherits their id, cluster facts and voters.
//!
//! # Decision: a refused node never forms its own cluster
//!
//! Silence does not prove that a cluster is gone, and two clusters lose writes when they merge.
//! Likewise, a damaged node file stops the node instead of giving it a second identity. The price:
//! an operator must intervene, for example with `chickadee form`.
//!
//! *Rejected:* giving a live member's name to a joining node on its word alone.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use chickadee_base::types::{Instant, NodeId};

use crate::limits::STARTERS_MAX;

/// The time for which a node looks for a member before it may form a cluster. It also waits this
/// long after an answer that left unclear whether the responder is a member.
const FORM_DELAY: Duration = Duration::from_secs(5);

/// The longest time for which `serve --form` waits until all seeds were resolved and asked.
const RESOLVE_DELAY: Duration = Duration::from_secs(10);

/// The time after which a silent node of an older cluster is forgotten. It exceeds the interval at
/// which a member asks its seeds.
const OLDER_TIMEOUT: Duration = Duration::from_secs(20);

/// The time after which a silent starter is forgotten. A starter asks its seeds twice a second.
pub(super) const STARTER_TIMEOUT: Duration = Duration::from_secs(3);

/// The time after forming a new cluster within which a node may adopt the id or the lower level of
/// another one. That cluster has time to find the node, because members try to contact an absent
/// seed at least every 30 seconds.
pub(super) const NEW_CLUSTER_PERIOD: Duration = Duration::from_secs(75);

/// The result of the last request to a seed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SeedState {
    /// There is no result yet: the lookup of the seed's name, or the first request, has not ended.
    Unasked,
    /// The lookup of its name failed, with the reason.
    Unresolved(String),
    /// The seed is this node.
    Myself,
    /// The seed is also looking for a cluster. A seed that admits this node gets this state too,
    /// but then the search is over.
    Starter,
    /// The seed refused this node or did not answer, with the reason.
    Failed(String),
}

/// The kind of node that answered without admitting this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RefuserKind {
    /// A member. Its cluster is assumed to exist until that member, or another node at its address,
    /// reports itself as a starter.
    Member,
    /// A node whose release or cluster level is too old for this node.
    Older,
    /// Possibly a member: it is leaving, or was too busy to answer.
    Unclear,
    /// A node with another secret, cluster name or id. It keeps this node from forming a cluster
    /// only while this node is in contact with no other starter. If there is such a starter, two
    /// nodes agree on the secret and the cluster name, so the foreign node is taken to be the
    /// misconfigured node.
    Foreign,
}

/// The decision whether this node forms the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// Form it now.
    Form,
    /// Wait, with a human-readable reason.
    Wait(String),
}

/// What a starter has kept of its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    Empty,
    Members,
    Snapshot,
}

impl Rank {
    pub(super) const fn new(has_snapshot: bool, former_members: usize) -> Self {
        match former_members {
            _ if has_snapshot => Self::Snapshot,
            0 => Self::Empty,
            _ => Self::Members,
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Starter {
    /// `None` until it has asked this node.
    rank: Option<Rank>,
    /// The former member whose name it has.
    replaces: Option<NodeId>,
    first: bool,
    last_seen: Instant,
}

/// The seed whose name lists all nodes.
#[derive(Clone, Copy, Debug)]
struct Listing {
    index: usize,
    /// The number of nodes that it lists besides this one; `None` while it is not resolved.
    others: Option<usize>,
}

impl Listing {
    fn among(seeds: &[String]) -> Option<Self> {
        let (_host, domain) = seeds.first()?.split_once('.')?;
        Some(Self { index: seeds.iter().position(|seed| seed == domain)?, others: None })
    }
}

/// An answer that did not admit this node.
#[derive(Clone, Debug)]
struct Rejection {
    /// The responder, if it was authenticated.
    node: Option<NodeId>,
    kind: RefuserKind,
    why: String,
    last_seen: Instant,
}

/// The state of a node that is looking for a cluster.
#[derive(Debug)]
pub(super) struct ClusterSearch {
    me: NodeId,
    since: Instant,
    /// Whether the operator asked to form a cluster once all seeds were asked and none is a member.
    form_when_asked: bool,
    seeds: Vec<(String, SeedState)>,
    /// The other members of the cluster that this node was in before its start.
    last_known: BTreeSet<NodeId>,
    has_snapshot: bool,
    /// Whether the folder had another name. It may be a copy, whose members must not be contacted.
    is_renamed: bool,
    listing: Option<Listing>,
    starters: BTreeMap<NodeId, Starter>,
    /// The rejections, by the responder's address.
    rejections: BTreeMap<SocketAddr, Rejection>,
}

impl ClusterSearch {
    /// Starts the search.
    pub(super) fn new(me: NodeId, seeds: Vec<String>, form_when_asked: bool, now: Instant) -> Self {
        let listing = Listing::among(&seeds);
        let seeds = seeds.into_iter().map(|seed| (seed, SeedState::Unasked)).collect();
        let starters = BTreeMap::new();
        let rejections = BTreeMap::new();
        let last_known = BTreeSet::new();
        Self {
            me,
            since: now,
            form_when_asked,
            seeds,
            last_known,
            has_snapshot: false,
            is_renamed: false,
            listing,
            starters,
            rejections,
        }
    }

    /// Sets the other members of the cluster that this node was in before its start.
    pub(super) fn with_last_known(self, nodes: impl Iterator<Item = NodeId>) -> Self {
        Self { last_known: nodes.collect(), ..self }
    }

    pub(super) fn with_snapshot(self, has_snapshot: bool) -> Self {
        Self { has_snapshot, ..self }
    }

    pub(super) fn with_rename(self, is_renamed: bool) -> Self {
        Self { is_renamed, ..self }
    }

    pub(super) fn rank(&self) -> Rank {
        Rank::new(self.has_snapshot, self.last_known.len())
    }

    /// Returns whether a former member, or a node that replaces it, is a starter.
    pub(super) fn has_found(&self, member: NodeId) -> bool {
        self.starters.contains_key(&member)
            || self.starters.values().any(|it| it.replaces == Some(member))
    }

    /// Returns whether this node has looked in vain for the other nodes of its cluster.
    pub(super) fn is_alone(&self, now: Instant) -> bool {
        self.waited(now) >= FORM_DELAY
            && self.refused_by(now).is_none()
            && self.last_known_starters() == 0
    }

    pub(super) fn last_known_starters(&self) -> usize {
        self.last_known.iter().filter(|node| self.has_found(**node)).count()
    }

    /// Describes the majority of the listed nodes that this new node lacks. Without it, it may be
    /// cut off from a running cluster.
    fn missing_majority(&self) -> Option<String> {
        let Some(others) = self.listing.filter(|_| self.rank() == Rank::Empty)?.others else {
            return Some("waiting for the name that lists all nodes".to_owned());
        };
        let (reached, all) = (self.starters.len() + 1, others + 1);
        (reached * 2 <= all)
            .then(|| format!("{reached} of {all} listed nodes reached, more than half are needed"))
    }

    /// Records the result of a request to a seed.
    pub(super) fn note_seed(&mut self, index: usize, state: SeedState) {
        if let Some((_, known)) = self.seeds.get_mut(index) {
            *known = state;
        }
    }

    /// Records how many addresses a seed has besides this node's; `None` if it was not resolved.
    pub(super) fn note_addresses(&mut self, index: usize, others: Option<usize>) {
        if let Some(listing) = self.listing.as_mut().filter(|listing| listing.index == index) {
            listing.others = others;
        }
    }

    /// Records that the node at `at` is a starter, whether this node asked it or it asked this
    /// node. `first` is that node's [`Self::claims_priority`].
    pub(super) fn note_starter(&mut self, now: Instant, at: SocketAddr, node: NodeId, first: bool) {
        if node == self.me {
            return;
        }
        // A starter that meets an older cluster asks with priority, and answers that it is busy.
        self.rejections.retain(|known, rejection| {
            let is_other = *known != at && rejection.node != Some(node);
            is_other || (first && rejection.kind == RefuserKind::Unclear)
        });
        if self.starters.len() >= STARTERS_MAX && !self.starters.contains_key(&node) {
            return;
        }
        let (rank, replaces) =
            self.starters.get(&node).map(|it| (it.rank, it.replaces)).unwrap_or_default();
        self.starters.insert(node, Starter { rank, replaces, first, last_seen: now });
    }

    /// Records what a known starter has kept, and the former member whose name it has.
    pub(super) fn note_past(&mut self, node: NodeId, rank: Rank, replaces: Option<NodeId>) {
        if let Some(starter) = self.starters.get_mut(&node) {
            starter.rank = Some(rank);
            starter.replaces = replaces;
        }
    }

    /// Records that the node at `at` answered without admitting this node.
    pub(super) fn note_rejection(
        &mut self,
        now: Instant,
        at: SocketAddr,
        node: Option<NodeId>,
        kind: RefuserKind,
        why: String,
    ) {
        let may_record = match self.rejections.get(&at) {
            // A member's refusal never expires, so an answer that does must not replace it.
            Some(earlier) => earlier.kind != RefuserKind::Member || kind == RefuserKind::Member,
            None => self.rejections.len() < STARTERS_MAX,
        };
        if may_record {
            self.rejections.insert(at, Rejection { node, kind, why, last_seen: now });
        }
    }

    /// Describes a member that recently refused this node. While there is one, not even the
    /// operator can make this node form a cluster.
    pub(super) fn refused_by(&self, now: Instant) -> Option<String> {
        let mut members = self.rejections.iter().filter(|(_, rejection)| {
            matches!(rejection.kind, RefuserKind::Member | RefuserKind::Older)
        });
        let is_recent =
            |rejection: &Rejection| now.saturating_since(rejection.last_seen) < FORM_DELAY;
        members
            .find(|(_, rejection)| is_recent(rejection))
            .map(|(at, rejection)| rejection.describe(*at))
    }

    /// Returns whether the node was started with the command to form a cluster.
    pub(super) const fn is_forced(&self) -> bool {
        self.form_when_asked
    }

    /// Returns the duration of the search so far.
    pub(super) fn waited(&self, now: Instant) -> Duration {
        now.saturating_since(self.since)
    }

    /// Returns whether this node's own address is first in its seed list.
    fn is_first(&self) -> bool {
        matches!(self.seeds.first(), Some((_, SeedState::Myself)))
    }

    /// Returns whether other starters should leave the forming to this node: it is the first seed,
    /// or it meets an older cluster that they may not know of.
    pub(super) fn claims_priority(&self) -> bool {
        self.is_first() || self.meets_older_cluster()
    }

    pub(super) fn meets_older_cluster(&self) -> bool {
        self.rejections.values().any(|it| it.kind == RefuserKind::Older)
    }

    /// Returns whether an older cluster answers, or a seed has not had the time to reveal one.
    pub(super) fn may_meet_older_cluster(&self, now: Instant) -> bool {
        let has_unasked = self.seeds.iter().any(|(_, state)| *state == SeedState::Unasked);
        self.meets_older_cluster() || (has_unasked && self.waited(now) < FORM_DELAY)
    }

    /// Decides whether to form the cluster now.
    pub(super) fn decide(&mut self, now: Instant) -> Decision {
        if self.seeds.is_empty() {
            return Decision::Form;
        }
        self.starters
            .retain(|_, starter| now.saturating_since(starter.last_seen) < STARTER_TIMEOUT);
        self.rejections.retain(|_, rejection| {
            let silence = now.saturating_since(rejection.last_seen);
            match rejection.kind {
                RefuserKind::Member => true,
                RefuserKind::Older => silence < OLDER_TIMEOUT,
                RefuserKind::Unclear | RefuserKind::Foreign => silence < FORM_DELAY,
            }
        });
        let trusted = !self.starters.is_empty();
        let blocking =
            self.rejections.iter().filter(|(_, it)| it.kind != RefuserKind::Foreign || !trusted);
        let blocking: Vec<String> =
            blocking.map(|(at, rejection)| rejection.describe(*at)).collect();
        if !blocking.is_empty() {
            return Decision::Wait(format!("not admitted by {}", blocking.join(", ")));
        }
        let may_defer = !self.form_when_asked || self.rank() == Rank::Empty;
        let superior = self.starters.iter().find(|(_, it)| it.rank > Some(self.rank()));
        if let Some((node, _)) = superior.filter(|_| may_defer) {
            return Decision::Wait(format!(
                "waiting for node {node}, which has kept more of the cluster"
            ));
        }
        let asked = self.seeds.iter().all(|(_, state)| *state != SeedState::Unasked);
        if self.form_when_asked && (asked || self.waited(now) >= RESOLVE_DELAY) {
            return Decision::Form;
        }
        if self.waited(now) < FORM_DELAY {
            return Decision::Wait(format!("looking for members: {}", self.summary()));
        }
        if let Some(missing) = self.missing_majority() {
            return Decision::Wait(format!("{missing}: {}", self.summary()));
        }
        self.choose_former()
    }

    /// Decides which of the starters of this node's rank forms the cluster.
    fn choose_former(&self) -> Decision {
        let equals = || {
            self.starters.iter().filter(|(_, it)| it.rank.is_none_or(|rank| rank == self.rank()))
        };
        // That node may itself wait for a seed.
        let defer_to = |former: String| {
            Decision::Wait(format!("{former} will form the cluster: {}", self.summary()))
        };
        let other_first = equals().find(|(_, starter)| starter.first);
        if self.is_first() {
            return match other_first {
                Some((node, _)) if *node < self.me => {
                    defer_to(format!("node {node}, first in its list of seeds,"))
                }
                Some(_) | None => Decision::Form,
            };
        }
        if let Some((node, _)) = other_first {
            return defer_to(format!("first seed, node {node},"));
        }
        let reached = self
            .seeds
            .iter()
            .filter(|(_, state)| matches!(state, SeedState::Myself | SeedState::Starter))
            .count();
        let may_form = reached.saturating_mul(2) > self.seeds.len()
            || self.rank() > Rank::Empty && !self.is_renamed
            || self.starters.values().any(|starter| starter.first);
        if !may_form {
            return Decision::Wait(format!(
                "{reached} of {} seeds reached, more than half are needed: {}",
                self.seeds.len(),
                self.summary()
            ));
        }
        match equals().map(|(node, _)| node).next().filter(|lowest| **lowest < self.me) {
            Some(lowest) => defer_to(format!("node {lowest}")),
            None => Decision::Form,
        }
    }

    pub(super) fn summary(&self) -> String {
        let seed = |(seed, state): &(String, SeedState)| match state {
            SeedState::Unasked if seed.parse::<SocketAddr>().is_ok() => {
                format!("{seed} (not asked yet)")
            }
            SeedState::Unasked => format!("{seed} (name not resolved yet)"),
            SeedState::Unresolved(why) => format!("{seed} (not resolved: {why})"),
            SeedState::Myself => format!("{seed} (this node)"),
            SeedState::Starter => format!("{seed} (looking as well)"),
            SeedState::Failed(why) => format!("{seed} ({why})"),
        };
        self.seeds.iter().map(seed).collect::<Vec<_>>().join(", ")
    }
}

impl Rejection {
    fn describe(&self, at: SocketAddr) -> String {
        format!("{at} ({})", self.why)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::from_origin(Duration::from_secs(seconds))
    }

    fn forming(me: u128, states: &[SeedState]) -> ClusterSearch {
        let seeds = (0..states.len()).map(|seed| format!("s{seed}:7401")).collect();
        let mut forming = ClusterSearch::new(NodeId(me), seeds, false, at(0));
        for (index, state) in states.iter().enumerate() {
            forming.note_seed(index, state.clone());
        }
        forming
    }

    fn failed() -> SeedState {
        SeedState::Failed("no route".to_owned())
    }

    fn peer(port: u16) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, 1], port))
    }

    fn refused(forming: &mut ClusterSearch, seconds: u64, kind: RefuserKind) {
        let why = "the name is taken".to_owned();
        forming.note_rejection(at(seconds), peer(1), Some(NodeId(7)), kind, why);
    }

    #[test]
    fn a_node_without_seeds_forms_at_once() {
        assert_eq!(forming(1, &[]).decide(at(0)), Decision::Form);
    }

    #[test]
    fn the_first_of_the_list_forms_after_five_seconds() {
        let mut first = forming(9, &[SeedState::Myself, SeedState::Starter, SeedState::Starter]);
        first.note_starter(at(4), peer(2), NodeId(1), false);
        assert!(matches!(first.decide(at(4)), Decision::Wait(_)));
        assert_eq!(first.decide(at(5)), Decision::Form);
    }

    #[test]
    fn others_wait_for_the_first_while_they_hear_it() {
        let mut other = forming(1, &[SeedState::Starter, SeedState::Myself, SeedState::Starter]);
        other.note_starter(at(5), peer(2), NodeId(9), true);
        assert!(matches!(other.decide(at(6)), Decision::Wait(_)));
        assert_eq!(other.decide(at(8)), Decision::Form, "the first fell silent");
    }

    #[test]
    fn of_several_firsts_the_lowest_id_forms() {
        for (me, other, forms) in [(1, 2, true), (2, 1, false)] {
            let mut first = forming(me, &[SeedState::Myself, SeedState::Starter]);
            first.note_starter(at(5), peer(2), NodeId(other), true);
            assert_eq!(first.decide(at(5)) == Decision::Form, forms);
        }
    }

    #[test]
    fn without_the_first_the_lowest_of_a_majority_forms() {
        for (me, other, forms) in [(1, 2, true), (2, 1, false)] {
            let mut one = forming(me, &[failed(), SeedState::Myself, SeedState::Starter]);
            one.note_starter(at(5), peer(2), NodeId(other), false);
            assert_eq!(one.decide(at(5)) == Decision::Form, forms);
        }
    }

    #[test]
    fn the_first_pod_needs_a_majority_of_its_service() {
        for (others, starters, forms) in [
            (None, 0, false),
            (Some(0), 0, true),
            (Some(1), 0, false),
            (Some(2), 0, false),
            (Some(2), 1, true),
            (Some(4), 1, false),
        ] {
            let seeds = ["pod-0.nodes.svc:7401", "nodes.svc:7401"].map(str::to_owned);
            let mut first = ClusterSearch::new(NodeId(1), seeds.into(), false, at(0));
            first.note_seed(0, SeedState::Myself);
            first.note_addresses(1, others);
            first.note_addresses(0, Some(0));
            for port in (2..).take(starters) {
                first.note_starter(at(99), peer(port), NodeId(port.into()), false);
            }
            assert_eq!(first.decide(at(99)) == Decision::Form, forms, "{others:?} {starters}");
        }
    }

    #[test]
    fn half_of_the_seeds_is_not_enough() {
        let mut one = forming(1, &[failed(), SeedState::Myself]);
        let Decision::Wait(why) = one.decide(at(100)) else { panic!("formed alone") };
        assert!(
            why.contains("1 of 2 seeds reached") && why.contains("s0:7401 (no route)"),
            "{why}"
        );
    }

    #[test]
    fn a_node_told_to_form_asks_every_seed_before() {
        let seeds = vec!["a:1".to_owned(), "b:1".to_owned()];
        let mut forced = ClusterSearch::new(NodeId(1), seeds, true, at(0));
        forced.note_seed(0, failed());
        assert!(matches!(forced.decide(at(9)), Decision::Wait(_)));
        forced.note_seed(1, failed());
        assert_eq!(forced.decide(at(9)), Decision::Form);
    }

    /// If a refusal did not keep a node from forming, a first seed that returns with an empty data
    /// folder would form a second cluster, which acknowledges writes.
    #[test]
    fn a_node_refused_by_a_member_forms_no_cluster() {
        for forced in [false, true] {
            let seeds = vec!["me:1".to_owned(), "b:1".to_owned()];
            let mut first = ClusterSearch::new(NodeId(1), seeds, forced, at(0));
            first.note_seed(0, SeedState::Myself);
            first.note_seed(1, failed());
            refused(&mut first, 1, RefuserKind::Member);
            let Decision::Wait(why) = first.decide(at(9999)) else { panic!("formed") };
            assert_eq!(why, "not admitted by 10.0.0.1:1 (the name is taken)");
            assert!(first.refused_by(at(2)).is_some(), "the refusal is recent");
            assert!(first.refused_by(at(9999)).is_none(), "the operator may now form a cluster");
            // The member returns as a starter.
            first.note_starter(at(9999), peer(9), NodeId(7), false);
            assert_eq!(first.decide(at(9999)), Decision::Form);
        }
    }

    #[test]
    fn the_refusal_of_a_member_outlasts_its_later_answers() {
        for later in [RefuserKind::Unclear, RefuserKind::Foreign] {
            let mut first = forming(1, &[SeedState::Myself, failed()]);
            refused(&mut first, 1, RefuserKind::Member);
            refused(&mut first, 2, later);
            assert!(matches!(first.decide(at(9999)), Decision::Wait(_)), "{later:?}");
        }
    }

    #[test]
    fn a_node_that_may_be_a_member_is_waited_for_a_while() {
        let mut first = forming(1, &[SeedState::Myself, failed()]);
        refused(&mut first, 8, RefuserKind::Unclear);
        first.note_starter(at(8), peer(2), NodeId(9), false);
        assert!(matches!(first.decide(at(12)), Decision::Wait(_)));
        assert_eq!(first.decide(at(13)), Decision::Form);
    }

    #[test]
    fn a_foreign_node_blocks_only_nodes_that_no_starter_trusts() {
        let mut first = forming(1, &[SeedState::Myself, failed(), SeedState::Starter]);
        refused(&mut first, 8, RefuserKind::Foreign);
        assert!(matches!(first.decide(at(8)), Decision::Wait(_)), "this node may be misconfigured");
        first.note_starter(at(8), peer(2), NodeId(9), false);
        assert_eq!(first.decide(at(8)), Decision::Form);
    }

    /// The roster keeps such a node from serving without a quorum.
    #[test]
    fn a_former_member_forms_whatever_it_reaches() {
        let unresolved = SeedState::Unresolved("timed out".to_owned());
        for name in [SeedState::Unasked, unresolved, failed()] {
            let states = [name.clone(), name, SeedState::Myself];
            assert_ne!(forming(1, &states).decide(at(5)), Decision::Form, "it is new");
            let mut search = forming(1, &states).with_last_known([2, 3].map(NodeId).into_iter());
            assert_ne!(search.decide(at(4)), Decision::Form, "a member may still answer");
            assert_eq!(search.decide(at(5)), Decision::Form, "{states:?}");
        }
    }

    #[test]
    fn a_node_that_is_told_to_form_does_not_wait_for_a_silent_name_server() {
        let mut search = ClusterSearch::new(NodeId(1), vec!["s0:7401".to_owned()], true, at(0));
        let waits = search.decide(at(9));
        assert!(matches!(&waits, Decision::Wait(why) if why.contains("name not resolved yet")));
        assert_eq!(search.decide(at(10)), Decision::Form);
    }
}
