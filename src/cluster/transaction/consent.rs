//! Asks the coordinators of a group's forwarded programs for their consent to its commit.

use std::sync::Arc;

use futures_util::future::join_all;
use tokio::sync::oneshot;

use crate::cluster::call::identity::OpenCall;
use crate::cluster::locks::table::LEASE;
use crate::peer::wire::forwarding::ProposedCommit;
use crate::peer::wire::operation::OperationReply;
use crate::runtime::clock::within;

/// A forwarded member of a group that is about to commit.
pub(super) struct Voter {
    pub(super) replies: Vec<OperationReply>,
    pub(super) proposal: oneshot::Sender<Proposal>,
}

/// A request for the consent of one voter.
pub(super) struct Proposal {
    pub(super) replies: Vec<OperationReply>,
    pub(super) commit: ProposedCommit,
    /// Keeps the receipt of the commit.
    pub(super) call: Arc<OpenCall>,
    pub(super) consent: oneshot::Sender<()>,
}

/// Returns whether all voters consent. A dead coordinator delays the group for as long as its own
/// locks would have.
pub(super) async fn gather_consent(
    voters: Vec<Voter>,
    commit: ProposedCommit,
    call: &Arc<OpenCall>,
) -> bool {
    let mut votes = Vec::with_capacity(voters.len());
    for Voter { replies, proposal } in voters {
        let (consent, vote) = oneshot::channel();
        let call = Arc::clone(call);
        // A proposal that nobody receives is dropped, which refuses it.
        drop(proposal.send(Proposal { replies, commit: commit.clone(), call, consent }));
        votes.push(vote);
    }
    within(LEASE, join_all(votes)).await.is_some_and(|votes| votes.iter().all(Result::is_ok))
}
