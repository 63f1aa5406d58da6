//! Adds the programs that other nodes forward to this node's group commits, and answers those
//! nodes.

use std::sync::Arc;

use bytes::Bytes;
use chickadee_base::types::NodeId;
use chickadee_peer::ServerAnswer;
use chickadee_peer::limits::BUSY_WAIT_MAX;
use chickadee_peer::quarantine::thread::has_suspect_command;
use chickadee_peer::wire::envelope::Envelope;
use chickadee_peer::wire::forwarding::{ForwardAnswer, ForwardRequest};
use chickadee_peer::wire::message::Response;
use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::tasks::lock;
use tokio::sync::oneshot;

use super::Transactor;
use super::consent::Proposal;
use super::group_commit::keys_of;
use super::queue::{GroupOutcome, Guest, Submission};
use crate::execution::program::group_commit::{GROUP_PROGRAMS_MAX, fits_group_commit};
use crate::routing::call::identity::OpenCall;
use crate::routing::call::program::Program;

/// Keeps the receipt of a commit for a coordinator that may ask for it. Unless the guard is
/// released, the receipt stays until it expires.
struct ReceiptGuard(Option<Arc<OpenCall>>);

impl ReceiptGuard {
    fn release(mut self) {
        self.0 = None;
    }
}

impl Drop for ReceiptGuard {
    fn drop(&mut self) {
        if let Some(call) = &self.0 {
            call.end_series();
        }
    }
}

fn decode_program(request: &[u8]) -> Option<Arc<Program>> {
    let Envelope { spec, slot_op, context, .. } = Envelope::decode(request)?;
    let program = Program::of(spec, &slot_op, &context);
    program.with_step(fits_group_commit).then(|| Arc::new(program))
}

impl Transactor {
    /// Answers a coordinator that forwards programs.
    pub(crate) fn serve_forward(
        self: &Arc<Self>,
        from: NodeId,
        request: ForwardRequest,
    ) -> ServerAnswer {
        let transactor = Arc::clone(self);
        self.executor.serve_parked(|| {
            Box::pin(async move {
                let mut buffered = std::pin::pin!(transactor.run_for(from, request));
                // The coordinator runs declined programs itself, so it must know if one hangs.
                let deadline = transactor.context.clock.now() + BUSY_WAIT_MAX;
                let answer = loop {
                    let answer = within(transactor.group_timeout(), &mut buffered).await;
                    let is_late = transactor.context.clock.now() >= deadline;
                    if answer.is_some() || is_late || !has_suspect_command() {
                        break answer.flatten();
                    }
                };
                Response::Forwarded(answer.unwrap_or(ForwardAnswer::Declined)).encode()
            })
        })
    }

    /// Waits until a group commit has run the programs. They cannot commit if this is cancelled, or
    /// returns `None`.
    async fn run_for(
        self: &Arc<Self>,
        from: NodeId,
        ForwardRequest { anchor, programs }: ForwardRequest,
    ) -> Option<ForwardAnswer> {
        let context = &self.context;
        let is_serving = self.roles.is_serving(&context.view.load(), context.options.me);
        if !is_serving || programs.len() > GROUP_PROGRAMS_MAX {
            return None;
        }
        let _permit = self.transactions.forwards.try_acquire().ok()?;
        let room = context.transient_memory.try_reserve(programs.iter().map(Bytes::len).sum())?;
        let programs: Vec<_> =
            programs.into_iter().map(|it| decode_program(&it)).collect::<Option<_>>()?;
        let keys = keys_of(&programs);
        let now = context.clock.now();
        let anchor = lock(&self.transactions.anchors).note(&keys, anchor, Some(from), now);
        let (mut submission, ended) = Submission::new(programs, keys, self.roles.stalls());
        let (proposal, proposed) = oneshot::channel();
        submission.guest = Some(Guest { proposal: Some(proposal), _room: room });
        self.enqueue(submission);
        let Ok(Proposal { replies, commit, call, consent }) = proposed.await else {
            let replies =
                ended.await.ok().filter(|it| !it.is_unknown && !it.replies.is_empty())?.replies;
            return Some(ForwardAnswer::Drafted { replies, anchor, proposal: None });
        };
        let report = Arc::clone(self).report_outcome(consent, call, ended);
        let ticket = self.executor.issue_ticket(|| Box::pin(report))?;
        Some(ForwardAnswer::Drafted { replies, anchor, proposal: Some((Box::new(commit), ticket)) })
    }

    /// Passes on the consent, and returns the encoded outcome. As the future of a ticket, this
    /// starts only when the coordinator collects it.
    async fn report_outcome(
        self: Arc<Self>,
        consent: oneshot::Sender<()>,
        call: Arc<OpenCall>,
        outcome: oneshot::Receiver<GroupOutcome>,
    ) -> Bytes {
        if consent.send(()).is_err() {
            return Response::Forwarded(ForwardAnswer::Declined).encode();
        }
        let guard = ReceiptGuard(Some(call));
        let Ok(GroupOutcome { replies, is_unknown: false }) = outcome.await else {
            return Response::Unconfirmed.encode();
        };
        if replies.is_empty() {
            guard.release();
            return Response::Forwarded(ForwardAnswer::Aborted).encode();
        }
        let release = async move {
            guard.release();
            Response::Present(true).encode()
        };
        let ticket = self.executor.issue_ticket(|| Box::pin(release));
        Response::Forwarded(ForwardAnswer::Committed(ticket)).encode()
    }
}
