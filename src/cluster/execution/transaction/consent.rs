//! The step between a group's run and its commit: the coordinators of its forwarded programs, the
//! *voters*, get their replies and consent. It overlaps with the prepare step.

use std::sync::Arc;

use chickadee_base::types::{NodeId, WriteId};
use chickadee_peer::wire::forwarding::ProposedCommit;
use chickadee_peer::wire::operation::OperationReply;
use chickadee_system::runtime::clock::within;
use futures_util::future::join_all;
use tokio::sync::oneshot;

use super::Transactor;
use super::attempt::Interruption;
use super::queue::{Submission, eject};
use crate::execution::locks::table::LEASE;
use crate::execution::program::group_commit::GroupCompletion;
use crate::execution::program::write_buffer::SlotWrites;
use crate::routing::call::identity::OpenCall;

/// The most bytes of written key names in a group with forwarded programs. Each gets a copy.
const PROPOSED_KEY_BYTES_MAX: usize = 16 * 1024;

/// A forwarded member of a group that is about to commit.
pub(super) struct Voter {
    replies: Vec<OperationReply>,
    proposal: oneshot::Sender<Proposal>,
}

/// A request for the consent of one voter.
pub(super) struct Proposal {
    pub(super) replies: Vec<OperationReply>,
    pub(super) commit: ProposedCommit,
    /// Keeps the receipt of the commit.
    pub(super) call: Arc<OpenCall>,
    pub(super) consent: oneshot::Sender<()>,
}

/// Returns the voters of a run. If it cannot be proposed to them, returns the most programs that
/// the next run may have.
pub(super) fn take_voters(
    members: &mut [Submission],
    run: &GroupCompletion,
) -> Result<Vec<Voter>, usize> {
    let owners = members.iter().flat_map(|it| std::iter::repeat_n(it, it.programs.len()));
    let is_forwarded: Vec<_> =
        owners.take(run.replies.len()).map(|it| it.guest.is_some()).collect();
    let keys = run.writes.values().flat_map(SlotWrites::keys).map(|key| key.stored().len());
    if is_forwarded.contains(&true) && keys.sum::<usize>() > PROPOSED_KEY_BYTES_MAX {
        return Err(run.replies.len() / 2);
    }
    // If this node died after the commit, a forwarded program would succeed without its messages.
    if eject(members, |position, _| run.publishers.contains(&position) && is_forwarded[position]) {
        return Err(run.replies.len());
    }
    let mut replies = &*run.replies;
    let voters = members.iter_mut().filter_map(|member| {
        let (own, rest) = replies.split_at(member.programs.len().min(replies.len()));
        replies = rest;
        let proposal = member.guest.as_mut()?.proposal.take_if(|_| !own.is_empty())?;
        Some(Voter { replies: own.to_vec(), proposal })
    });
    Ok(voters.collect())
}

impl Transactor {
    /// Returns the call to the home's primary to which all voters have consented. A dead
    /// coordinator delays the group for as long as its own locks would have.
    pub(super) async fn gather_consent(
        &self,
        voters: Vec<Voter>,
        primary: NodeId,
        commit: impl FnOnce(WriteId) -> ProposedCommit,
    ) -> Result<Arc<OpenCall>, Interruption> {
        let call =
            self.transactions.proposed_calls.open(&self.context, primary, self.roles.stalls());
        let call = Arc::new(call.ok_or(Interruption::Busy)?);
        let commit = commit(WriteId { call: call.id, index: 0 });
        let mut votes = Vec::with_capacity(voters.len());
        for Voter { replies, proposal } in voters {
            let (consent, vote) = oneshot::channel();
            let call = Arc::clone(&call);
            // A proposal that nobody receives is dropped, which refuses it.
            drop(proposal.send(Proposal { replies, commit: commit.clone(), call, consent }));
            votes.push(vote);
        }
        let votes = within(LEASE, join_all(votes)).await;
        let has_consent = votes.is_some_and(|votes| votes.iter().all(Result::is_ok));
        has_consent.then_some(call).ok_or(Interruption::Retry("a coordinator did not consent"))
    }
}
