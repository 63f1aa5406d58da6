//! Records the messages that may not have reached a peer, and reports them to that peer's `watch`.
//!
//! A message is *lost* for a peer if it was dropped or not answered, or if the peer was dead or
//! unknown here when it was published. Only the time of the newest one is kept.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chickadee_base::types::{Instant, NodeId};
use chickadee_peer::ServerAnswer;
use chickadee_peer::wire::losses::LossReport;
use chickadee_peer::wire::message::Response;
use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::tasks::lock;
use tokio::sync::Notify;

use super::Publisher;

/// How long a node waits for a change before it repeats its report.
pub(super) const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long after its last request a peer counts as a watcher.
const WATCHER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a stopping node waits for its last messages, and then for its watchers.
const END_TIMEOUT: Duration = Duration::from_secs(1);
/// How often it checks them.
const END_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// The losses of this node's messages.
#[derive(Default)]
pub(crate) struct Losses {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    /// The time of the newest dropped message of each peer.
    last_drops: BTreeMap<NodeId, Instant>,
    /// The time of the last request of each peer that lacks the final report.
    watchers: BTreeMap<NodeId, Instant>,
    is_final: bool,
}

impl Losses {
    /// Records that a message which was published at `sent` may not have reached `peer`.
    pub(super) fn record(&self, peer: NodeId, sent: Instant) {
        let mut state = lock(&self.state);
        let last = state.last_drops.entry(peer).or_insert(sent);
        *last = sent.max(*last);
        drop(state);
        self.changed.notify_waiters();
    }

    fn watchers(&self, now: Instant) -> Vec<NodeId> {
        let mut state = lock(&self.state);
        state.watchers.retain(|_, asked| now < *asked + WATCHER_TIMEOUT);
        state.watchers.keys().copied().collect()
    }
}

impl Publisher {
    /// Answers a peer's request for its losses, once they differ from `known` or the poll ends.
    pub(crate) fn serve_losses(
        self: &Arc<Self>,
        peer: NodeId,
        known: Option<LossReport>,
    ) -> ServerAnswer {
        if known.is_some_and(|it| it.is_final) {
            lock(&self.losses.state).watchers.remove(&peer);
        } else {
            lock(&self.losses.state).watchers.insert(peer, self.context.clock.now());
        }
        let publisher = Arc::clone(self);
        ServerAnswer::Later(Box::pin(async move {
            within(LONG_POLL_TIMEOUT, publisher.await_other_report(peer, known)).await;
            let report = publisher.loss_report(peer);
            Response::Losses { report, now: publisher.context.clock.now().since_origin() }.encode()
        }))
    }

    async fn await_other_report(&self, peer: NodeId, known: Option<LossReport>) {
        loop {
            let changed = self.losses.changed.notified();
            if Some(self.loss_report(peer)) != known {
                return;
            }
            changed.await;
        }
    }

    fn loss_report(&self, peer: NodeId) -> LossReport {
        let omitted = self.summaries.last_omission(peer);
        let state = lock(&self.losses.state);
        let last_loss = omitted.max(state.last_drops.get(&peer).copied());
        LossReport {
            process: self.context.options.generation,
            last_loss: last_loss.map(Instant::since_origin),
            is_final: state.is_final,
        }
    }

    /// Delivers the last messages of this node, whose clients are closed. Then tells its watchers
    /// that its silence will be no gap.
    pub(crate) async fn end_messages(&self) {
        let watchers = || self.losses.watchers(self.context.clock.now());
        let has_outbox = || self.delivery(|_| true).is_some();
        let is_awaited = |node: &NodeId| watchers().contains(node);
        wait_briefly(|| !has_outbox() && !self.pending_destinations().iter().any(is_awaited)).await;
        if has_outbox() {
            return;
        }
        for node in self.pending_destinations() {
            self.losses.record(node, self.context.clock.now());
        }
        lock(&self.losses.state).is_final = true;
        self.losses.changed.notify_waiters();
        wait_briefly(|| watchers().is_empty()).await;
    }
}

/// Waits until `is_done` holds, or for `END_TIMEOUT`.
async fn wait_briefly(is_done: impl Fn() -> bool) {
    let done = async move {
        while !is_done() {
            tokio::time::sleep(END_CHECK_INTERVAL).await;
        }
    };
    within(END_TIMEOUT, done).await;
}
