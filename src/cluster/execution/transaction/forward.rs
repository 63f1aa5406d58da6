//! Forwards contending programs to their *leader*, the node that commits them in its groups.
//!
//! The leader is the primary of a contended slot (module `anchors`). Forwarding ends 500 ms after
//! the last contention.
//!
//! 1. The leader runs the group, and sends each coordinator its replies and the identity of the
//!    commit.
//! 2. Each coordinator *consents*, during the prepare step, unless its client is gone. Until then
//!    it may run the transaction itself.
//! 3. The leader commits if all consent within 500 ms, and reports the outcome. Without that
//!    report, a coordinator asks the home, as for a commit of its own. If nothing was committed, it
//!    gives all written keys versions of the current term, so that a leader that is cut off cannot
//!    bring its writes back.
//!
//! The leader returns a transaction that publishes, must run alone, or writes over 16 KiB of key
//! names. Its coordinator runs it, and forwards nothing on its keys for a second.
//! `chickadee_transactions_forwarded_total` counts both results. A leader that has been running one
//! command for half a second returns nothing until that ends or is in quarantine.
//!
//! # Decision: contending transactions commit at one node
//!
//! They then share one commit instead of waiting for each other's locks. Each coordinator has its
//! replies before it consents to the commit, so it needs nothing from a leader that fails, and
//! nodes need not agree on the leader. The price: the consent adds a round trip to a group without
//! a prepare step.
//!
//! *Rejected:* a replicated reply for each member, which needs a fixed home and can be dropped
//! under load. Forwarding transactions that publish: their messages would die with the leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::log;
use chickadee_base::ring::slot_of;
use chickadee_base::types::{Instant, Key, NodeId, Slot};
use chickadee_peer::Answer;
use chickadee_peer::limits::BUSY_WAIT_MAX;
use chickadee_peer::wire::forwarding::{ForwardAnswer, ForwardRequest, ProposedCommit};
use chickadee_peer::wire::message::{Request, Response};
use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::tasks::{self, lock};

use super::Transactor;
use super::inquiry::WriteFate;
use super::queue::{GroupOutcome, Submission};
use super::rounds::Messenger;
use crate::context::transfer_time;
use crate::execution::program::scripts::CounterGuard;
use crate::peers::peer_calls::ticket_of;

/// The most bytes of arguments in one request.
const FORWARDED_BYTES_MAX: usize = 256 * 1024;

/// Consecutive programs of one client, on their way through a leader.
struct Forwarder {
    transactor: Arc<Transactor>,
    leader: NodeId,
    submission: Submission,
}

fn decode_answer(answer: Answer) -> Option<ForwardAnswer> {
    let bytes = answer.ok()?;
    let Response::Forwarded(answer) = Response::decode(&bytes)? else { return None };
    Some(answer)
}

impl Transactor {
    /// Has the primary of `anchor` run a submission. Queues it at this node instead if no other
    /// node has committed any of its programs, or ever will.
    pub(super) fn forward(self: &Arc<Self>, anchor: Slot, submission: Submission) {
        let bytes =
            submission.programs.iter().flat_map(|it| &it.command.args).map(Bytes::len).sum();
        let leader = self.remote_leader(anchor).filter(|_| bytes <= FORWARDED_BYTES_MAX);
        let room = leader.and_then(|_| self.context.transient_memory.try_reserve(bytes));
        let Some((leader, room)) = leader.zip(room) else { return self.enqueue(submission) };
        let forwarder = Forwarder { transactor: Arc::clone(self), leader, submission };
        // The whole group waits for an answer, so this must outlive a client that disconnects.
        tasks::spawn("forward", async move {
            let _room = room;
            let outcome = forwarder.run(anchor).await;
            let Forwarder { transactor, submission, .. } = forwarder;
            if let Some(outcome) = outcome {
                return submission.answer(outcome);
            }
            let count = submission.programs.len() as u64;
            transactor.context.metrics.transactions.returned.increment(count);
            transactor.enqueue(submission);
        });
    }

    fn remote_leader(&self, anchor: Slot) -> Option<NodeId> {
        let view = self.context.view.load();
        let target = self.roles.route_to_primary(&view, anchor);
        let node = target.node.filter(|node| *node != view.me && !target.failover)?;
        self.roles.is_serving(&view, node).then_some(node)
    }
}

impl Forwarder {
    async fn run(&self, anchor: Slot) -> Option<GroupOutcome> {
        let Transactor { context, roles, transactions, .. } = &*self.transactor;
        let _running = CounterGuard::on(transactions.running());
        let _permit = transactions.forwards.try_acquire().ok()?;
        // A busy leader may hang in one of these programs, which must not run here as well.
        let timeout = context.options.op_timeout + BUSY_WAIT_MAX;
        let answer = within(timeout, self.request_run(anchor)).await;
        let Some(ForwardAnswer::Drafted { replies, anchor, proposal }) =
            answer.and_then(decode_answer)
        else {
            self.suspend();
            return None;
        };
        let count = self.submission.programs.get(..replies.len())?.len() as u64;
        let now = context.clock.now();
        if roles.wake(now) != self.submission.stalls || self.submission.is_abandoned() {
            if let Some((_, ticket)) = proposal {
                self.notify(&Request::Withdraw(ticket));
            }
            return None;
        }
        if let Some(anchor) = anchor {
            lock(&transactions.anchors).note(&self.submission.keys, anchor, None, now);
        }
        if let Some((commit, ticket)) = proposal {
            match self.consent(*commit, ticket).await {
                WriteFate::Executed(_) => {}
                WriteFate::NotExecuted => return None,
                WriteFate::Unknown => return Some(GroupOutcome { replies, is_unknown: true }),
            }
        }
        context.metrics.transactions.forwarded.increment(count);
        Some(GroupOutcome { replies, is_unknown: false })
    }

    fn suspend(&self) {
        let now = self.transactor.context.clock.now();
        lock(&self.transactor.transactions.anchors).suspend(&self.submission.keys, now);
    }

    /// Ends a ticket at the leader. If the request is lost, the ticket expires.
    fn notify(&self, request: &Request<'_>) {
        drop(self.transactor.calls.call(self.leader, &request.encode(), false, Duration::ZERO));
    }

    async fn request_run(&self, anchor: Slot) -> Answer {
        let Transactor { calls, links, .. } = &*self.transactor;
        let programs =
            self.submission.programs.iter().map(|program| program.to_request(anchor)).collect();
        let request = Request::Forward(ForwardRequest { anchor, programs }).encode();
        let answers = links.answers_of(self.leader);
        let answer = calls.call(self.leader, &request, false, transfer_time(request.len())).await;
        calls.note_call(self.leader, answers, &answer);
        match answer.as_deref().ok().and_then(ticket_of) {
            Some(ticket) => calls.collect(self.leader, ticket).await,
            None => answer,
        }
    }

    /// Lets the leader commit, and returns the outcome.
    async fn consent(&self, commit: ProposedCommit, ticket: u64) -> WriteFate {
        let Transactor { context, calls, .. } = &*self.transactor;
        // The commit cannot be older than the consent.
        let sent_at = context.clock.now();
        let answer = within(context.options.op_timeout, calls.collect(self.leader, ticket)).await;
        match answer.and_then(decode_answer) {
            Some(ForwardAnswer::Committed(release)) => {
                if let Some(ticket) = release {
                    self.notify(&Request::Collect(ticket));
                }
                WriteFate::Executed(Bytes::new())
            }
            Some(ForwardAnswer::Aborted) => WriteFate::NotExecuted,
            Some(ForwardAnswer::Declined) => {
                self.suspend();
                WriteFate::NotExecuted
            }
            Some(ForwardAnswer::Drafted { .. }) | None => {
                self.suspend();
                Box::pin(self.find_outcome(commit, sent_at)).await
            }
        }
    }

    /// Finds the outcome of a commit without its leader, and makes it final.
    async fn find_outcome(&self, commit: ProposedCommit, sent_at: Instant) -> WriteFate {
        let transactor = &self.transactor;
        log::debug!("the leader of a group did not report its outcome");
        let ProposedCommit { id, home, has_record, receipt, keys } = commit;
        if has_record {
            match Messenger::new(transactor).has_commit_record(id, home).await {
                Some(true) => return WriteFate::Executed(Bytes::new()),
                Some(false) => {}
                None => return WriteFate::Unknown,
            }
        }
        let mut by_slot = BTreeMap::<Slot, Vec<Key>>::new();
        for key in keys {
            by_slot.entry(slot_of(key.name())).or_default().push(key);
        }
        let keys = by_slot.remove(&home).unwrap_or_default();
        let fate = transactor.inquire_by_id(home, receipt, sent_at, keys).await;
        if matches!(fate, WriteFate::NotExecuted) && !transactor.revoke(id, receipt, by_slot).await
        {
            return WriteFate::Unknown;
        }
        fate
    }
}
