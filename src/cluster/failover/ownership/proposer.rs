//! Carries the messages of `roster::agreement`: votes, proposals, and the updates of nodes that
//! have missed a decision.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use chickadee_base::types::NodeId;
use chickadee_peer::ServerAnswer;
use chickadee_peer::wire::message::{Request, Response};
use chickadee_peer::wire::roster::{Ballot, Change, Roster, RosterAnswer, RosterId, RosterRequest};
use chickadee_system::runtime::tasks::{Stop, lock};
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{Notify, oneshot};

use super::Reconciler;
use crate::failover::roster::agreement::{Proposal, Step, combine};
use crate::fault_injection::Rule;
use crate::limits::{REPORT_TIMEOUT, VOTE_TIMEOUT};

/// The time for which a proposer collects requests, for each voter.
const GATHER_TIME_PER_VOTER: Duration = Duration::from_micros(500);

/// The number of waiting requests beyond which further ones are answered at once.
const REQUESTS_MAX: usize = 1_024;

/// A request for a change. Its sender waits until `_attempted` is dropped.
struct WaitingRequest {
    base: RosterId,
    change: Change,
    _attempted: oneshot::Sender<()>,
}

/// The requests that this node has to propose.
#[derive(Default)]
pub(super) struct Proposals {
    waiting: Mutex<Vec<WaitingRequest>>,
    added: Notify,
}

/// Proposes the requested changes, one attempt at a time, until the task group stops.
pub(crate) async fn run(reconciler: Arc<Reconciler>, mut stop: Stop) {
    let proposing = async {
        let proposals = &reconciler.ownership.proposals;
        let mut outbid_by = None;
        loop {
            proposals.added.notified().await;
            let voters = reconciler.context.view().roster.voters.len();
            tokio::time::sleep(GATHER_TIME_PER_VOTER * u32::try_from(voters).unwrap_or(0)).await;
            let requests = std::mem::take(&mut *lock(&proposals.waiting));
            let base = Arc::clone(&reconciler.context.view().roster);
            let current = requests.iter().filter(|request| request.base == base.id);
            let changes: Vec<_> = current.map(|request| request.change.clone()).collect();
            if !changes.is_empty() {
                outbid_by = reconciler.propose(base, combine(changes), outbid_by).await;
            }
            let waiting = lock(&proposals.waiting);
            reconciler.roles.standing().is_proposing = !waiting.is_empty();
        }
    };
    stop.until(proposing).await;
}

impl Reconciler {
    /// Answers a peer's request about the roster.
    pub(crate) fn serve_roster(
        self: &Arc<Self>,
        from: NodeId,
        request: RosterRequest,
    ) -> ServerAnswer {
        let reconciler = Arc::clone(self);
        ServerAnswer::Later(Box::pin(async move {
            Response::Roster(reconciler.answer_roster(from, request).await).encode()
        }))
    }

    async fn answer_roster(&self, from: NodeId, request: RosterRequest) -> RosterAnswer {
        let view = self.context.view();
        // The caller may be in a cluster that this node has abandoned.
        if !view.table.formed || view.table.get(from).is_none() {
            return RosterAnswer::Abstains;
        }
        if let RosterRequest::Propose { base, change } = request {
            let (attempted, ended) = oneshot::channel();
            let proposals = &self.ownership.proposals;
            let request = WaitingRequest { base, change, _attempted: attempted };
            {
                let mut waiting = lock(&proposals.waiting);
                let has_room = waiting.len() < REQUESTS_MAX;
                waiting.extend(Some(request).filter(|_| has_room));
                self.roles.standing().is_proposing = true;
            }
            proposals.added.notify_one();
            let _dropped_at_the_end = ended.await;
            return RosterAnswer::Has(self.context.view().roster.id);
        }
        let answer = self.ownership.handle_roster_request(request);
        let is_vote = matches!(answer, RosterAnswer::Promised(_) | RosterAnswer::Accepted);
        let needs_disk = is_vote && !Rule::VotesAreStored.is_broken();
        if needs_disk && !self.roles.roster_store.stored(VOTE_TIMEOUT).await {
            return RosterAnswer::Abstains;
        }
        answer
    }

    /// Sends a request to a node, which may be this one. A failed call counts as an abstention.
    async fn call_roster(
        &self,
        node: NodeId,
        request: RosterRequest,
        timeout: Duration,
    ) -> RosterAnswer {
        if node == self.context.options.me {
            return self.answer_roster(node, request).await;
        }
        let request = Request::Roster(Box::new(request)).encode();
        match self.calls.peers.call(node, request, timeout).await.as_deref().map(Response::decode) {
            Ok(Some(Response::Roster(answer))) => answer,
            _ => RosterAnswer::Abstains,
        }
    }

    /// Like [`Self::call_roster`], for a request under the roster `base`. Whichever of the two
    /// nodes is behind catches up.
    async fn ask_under(
        &self,
        base: &Arc<Roster>,
        node: NodeId,
        request: RosterRequest,
        timeout: Duration,
    ) -> RosterAnswer {
        let answer = self.call_roster(node, request.clone(), timeout).await;
        match answer {
            RosterAnswer::Has(theirs) if base.continues(theirs, node) => {
                self.call_roster(node, RosterRequest::Install(Arc::clone(base)), timeout).await;
                return self.call_roster(node, request, timeout).await;
            }
            RosterAnswer::Has(theirs) if theirs.follows(self.context.view().roster.id) => {
                self.catch_up_with(node).await;
            }
            _ => {}
        }
        answer
    }

    /// Returns the roster of a peer.
    pub(super) async fn fetch_roster(&self, node: NodeId) -> Option<Arc<Roster>> {
        let timeout = self.context.options.op_timeout;
        match self.call_roster(node, RosterRequest::Fetch, timeout).await {
            RosterAnswer::Fetched(roster) => Some(roster),
            _ => None,
        }
    }

    /// Adopts the roster of a peer, if it follows this node's.
    pub(super) async fn catch_up_with(&self, node: NodeId) {
        if let Some(roster) = self.fetch_roster(node).await
            && self.context.view().table.get(node).is_some()
        {
            self.ownership.handle_roster_request(RosterRequest::Install(roster));
        }
    }

    /// Asks `proposer` for a change of `base`. Returns when the attempt has ended; the view then
    /// shows its result.
    pub(super) async fn request_change(
        &self,
        proposer: NodeId,
        base: &Arc<Roster>,
        change: Change,
    ) {
        let request = RosterRequest::Propose { base: base.id, change };
        self.ask_under(base, proposer, request, VOTE_TIMEOUT * 2).await;
    }

    /// Sends a roster or a decision to all members that answer, this node first.
    pub(super) async fn announce(&self, base: &Arc<Roster>, news: RosterRequest) {
        self.ownership.handle_roster_request(news.clone());
        let view = self.context.view();
        let timeout = REPORT_TIMEOUT * self.ownership.timeout_stretch();
        let members = view.peers().filter(|node| self.links.is_answering(&view, *node));
        join_all(members.map(|node| self.ask_under(base, node, news.clone(), timeout))).await;
    }

    /// Makes one attempt to decide a change. Returns the ballot that has outbid it, if any.
    async fn propose(
        &self,
        base: Arc<Roster>,
        change: Change,
        outbid_by: Option<Ballot>,
    ) -> Option<Ballot> {
        let view = self.context.view();
        let ballot = self.roles.roster_store.read(|it| it.votes.next_ballot(view.me, outbid_by));
        let mut proposal = Proposal::new(Arc::clone(&base), ballot, change);
        let ask_voters = |request: RosterRequest| -> FuturesUnordered<_> {
            let voters = base.voter_ids().filter(|node| self.links.is_answering(&view, *node));
            let (base, request) = (&base, request);
            let ask = |node| {
                let request = request.clone();
                async move { (node, self.ask_under(base, node, request, VOTE_TIMEOUT).await) }
            };
            voters.map(ask).collect()
        };
        let mut answers = ask_voters(proposal.request());
        while let Some((voter, answer)) = answers.next().await
            && self.context.view().roster.id == base.id
        {
            match proposal.handle_answer(voter, answer) {
                Step::Wait => {}
                Step::Ask => answers = ask_voters(proposal.request()),
                Step::Outbid(ballot) => return Some(ballot),
                Step::Announce(decision) => {
                    drop(answers);
                    self.announce(&base, decision).await;
                    return None;
                }
            }
        }
        // A voter may have promised this ballot, although this node has not.
        Some(ballot)
    }
}
