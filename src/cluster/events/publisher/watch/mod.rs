//! Finds out when this node's subscribers may have missed a message, and disconnects them.
//!
//! While it has subscribers, a node long-polls every member for its `losses`. `source` decides
//! which answers, and which silence, are a *gap*. A gap ends the watch, and the next subscription
//! begins a new one. A member that is dead by then is not awaited, so a death disconnects
//! subscribers only until it is declared, and once more if the member returns.
//!
//! # Decision: the subscriber's node asks, and a gap disconnects all its subscribers
//!
//! A publisher that has crashed or is cut off cannot report a loss, so its silence must count. The
//! price: a node with subscribers calls each member once a second, and a crash disconnects
//! subscribers that have missed nothing.
//!
//! *Rejected:* relying on membership, which notices neither a dropped message nor a blocked peer
//! port. Listing the channels of lost messages, which a crash would lose too.

mod source;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::{Generation, Instant, NodeId};
use chickadee_peer::Answer;
use chickadee_peer::wire::losses::LossReport;
use chickadee_peer::wire::message::{Request, Response};
use chickadee_system::runtime::tasks::{Stop, lock};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use source::{Presence, Source};
use tokio::sync::Notify;

use super::Publisher;
use super::losses::LONG_POLL_TIMEOUT;
use crate::view::View;

/// The pause between two polls of a member.
const POLL_PAUSE: Duration = Duration::from_millis(100);
/// The pause between two watches. It bounds the calls that brief subscriptions cause.
const WATCH_PAUSE: Duration = Duration::from_millis(500);

/// The period in which this node has had subscribers without a gap.
#[derive(Default)]
pub(crate) struct Watch {
    /// The time from which they must get every message; `None` if there are no subscribers.
    since: Mutex<Option<Instant>>,
    begun: Notify,
}

impl Watch {
    /// Records a subscription that holds from `now` on. Call this after it is in `Channels`.
    pub(crate) fn begin(&self, now: Instant) {
        let mut since = lock(&self.since);
        if since.is_none() {
            *since = Some(now);
            self.begun.notify_one();
        }
    }
}

fn own_generation(view: &View) -> Option<Generation> {
    Some(view.table.get(view.me)?.identity.generation)
}

impl Publisher {
    /// Disconnects the subscribers at each gap, until the node stops.
    pub(crate) async fn run_watch(self: Arc<Self>, mut stop: Stop) {
        let watching = async {
            loop {
                self.watch.begun.notified().await;
                if let Some(node) = self.find_gap().await {
                    // This comes first, so that a later subscriber begins a new watch.
                    *lock(&self.watch.since) = None;
                    let clients = self.observers.channels.miss_messages();
                    let node = self.context.name(node);
                    log::warn!(%node, clients, "subscribers closed: messages may have been missed");
                }
                tokio::time::sleep(WATCH_PAUSE).await;
            }
        };
        stop.until(watching).await;
    }

    /// Returns the start of the watch, or ends the watch if there are no subscribers.
    fn continue_watch(&self) -> Option<Instant> {
        let mut since = lock(&self.watch.since);
        since.take_if(|_| !self.observers.channels.expects_messages());
        *since
    }

    /// Polls the members. Returns the node that causes a gap, or `None` if the watch ends first.
    async fn find_gap(&self) -> Option<NodeId> {
        let mut views = self.roles.view_changes();
        let generation = own_generation(&self.context.view());
        let mut sources = BTreeMap::new();
        let mut polled = BTreeSet::new();
        let mut answers = FuturesUnordered::new();
        loop {
            let since = self.continue_watch()?;
            let view = self.context.view();
            // A node takes a new generation when others have declared it dead.
            if own_generation(&view) != generation {
                return Some(view.me);
            }
            for node in view.members_with_clients().map(|member| member.identity.node) {
                sources.entry(node).or_insert_with(|| Source::new(Presence::of(&view, node)));
            }
            for (node, source) in &sources {
                if source.needs_poll(Presence::of(&view, *node)) && polled.insert(*node) {
                    answers.push(self.poll_losses(*node, source.report(), source.was_polled()));
                }
            }
            let (node, answer) = tokio::select! {
                biased;
                Some(answer) = answers.next() => answer,
                _ = views.changed() => continue,
            };
            polled.remove(&node);
            let Some(source) = sources.get_mut(&node) else { continue };
            let now = self.context.clock.now();
            let is_gap = match answer.as_deref().map(Response::decode) {
                Ok(Some(Response::Losses { report, now: peer_now })) => {
                    source.handle_report(report, peer_now, since..now)
                }
                _ => source.handle_silence(Presence::of(&self.context.view(), node), now),
            };
            if is_gap {
                return Some(node);
            }
        }
    }

    async fn poll_losses(
        &self,
        node: NodeId,
        known: Option<LossReport>,
        must_pause: bool,
    ) -> (NodeId, Answer) {
        if must_pause {
            tokio::time::sleep(POLL_PAUSE).await;
        }
        let timeout = LONG_POLL_TIMEOUT + self.context.options.call_timeout;
        (node, self.calls.peers.call(node, Request::Losses(known).encode(), timeout).await)
    }
}
