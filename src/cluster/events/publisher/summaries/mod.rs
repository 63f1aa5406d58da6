//! Exchanges summaries of subscriptions with peers, so that a message goes only to the nodes where
//! someone may listen. A publisher holds a lease on each peer's summary, and skips that peer for
//! channels that the summary does not cover. A summary consists of *entries*: hashes of channel
//! names or of their prefixes. A node sends the entries that it adds to its summary to the lease
//! holders, in an *announcement*. `pubsub/summary` has the state and the rules.

#[cfg(test)]
mod tests;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::types::{Instant, NodeId, Phase};
use chickadee_peer::wire::message::{Request, Response};
use chickadee_peer::wire::summary::{SummaryEntry, SummaryVersion};
use chickadee_pubsub::Channels;
use chickadee_pubsub::limits::{SUMMARY_LEASE, SUMMARY_LEASE_GRANTED};
use chickadee_pubsub::summary::{Lease, PeerSummaries, Renewal, Routing};
use chickadee_system::runtime::clock::{sleep_until, within};
use chickadee_system::runtime::tasks::{self, BoxFuture, Stop, lock};
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;

use super::Publisher;
use crate::limits::{JOIN_WINDOW_MAX, READING_START_MAX, SMALL_CLUSTER};
use crate::view::View;

/// The pause before a failed announcement is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Returns a future that waits until this node gets all keyspace notifications, if they are on and
/// it does not yet. They may be turned off meanwhile, so the wait is limited.
pub fn await_notifications(channels: &Channels) -> Option<impl Future<Output = ()> + use<>> {
    let reading = channels.notices().are_on().then(|| channels.await_reading())??;
    Some(async move {
        within(READING_START_MAX, reading).await;
    })
}

/// This node's state as a holder of leases, and the time until which peers may still skip it
/// because it has just started.
#[derive(Debug)]
pub(crate) struct Summaries {
    peers: Mutex<PeerSummaries>,
    /// The time until which publishers may skip this node after its start: they hold leases from
    /// its previous run, or do not know it yet.
    skipped_until: Mutex<Instant>,
}

impl Summaries {
    /// Creates the state of a node that starts at `now`.
    pub(crate) fn new(now: Instant) -> Self {
        Self { peers: Mutex::default(), skipped_until: Mutex::new(now + SUMMARY_LEASE_GRANTED) }
    }

    /// Notes a change of the view. The members of a large cluster add new members in batches, up to
    /// `JOIN_WINDOW_MAX` late, so they publish to a new node only some time after it has joined.
    pub(crate) fn note_view(&self, last: &View, view: &View, now: Instant) {
        let has_joined = !last.table.formed && view.table.formed && view.phase == Phase::Joining;
        if has_joined && view.table.members.len() > SMALL_CLUSTER {
            *lock(&self.skipped_until) = now + JOIN_WINDOW_MAX + SUMMARY_LEASE_GRANTED;
        }
    }

    /// Returns the time of the last message that was published while `peer` was dead or unknown.
    pub(super) fn last_omission(&self, peer: NodeId) -> Option<Instant> {
        lock(&self.peers).last_omission(peer)
    }

    /// Adds the entries that a peer has announced, and returns the answer.
    pub(crate) fn add(&self, peer: NodeId, entries: &[SummaryEntry]) -> Response<'static> {
        lock(&self.peers).add(peer, entries);
        Response::Present(true)
    }
}

impl Publisher {
    /// Returns the peers that may have a subscriber for a channel. Renews the leases that are due.
    pub(super) fn recipients(self: &Arc<Self>, view: &View, channel: &[u8]) -> Vec<NodeId> {
        let now = self.context.clock.now();
        let Routing { recipients, skipped, renewals } =
            lock(&self.summaries.peers).route(channel, view.peers(), now);
        self.context.metrics.cluster.messages_skipped.increment(skipped);
        if !renewals.is_empty() {
            self.renew_leases(renewals);
        }
        recipients
    }

    fn renew_leases(self: &Arc<Self>, renewals: Vec<Renewal>) {
        let start = |Renewal { peer, known }| {
            let call =
                self.calls.peers.call(peer, Request::Summary { known }.encode(), SUMMARY_LEASE);
            async move { (peer, call.await) }
        };
        let mut answers: FuturesUnordered<_> = renewals.into_iter().map(start).collect();
        let publisher = Arc::clone(self);
        tasks::spawn("renew leases", async move {
            while let Some((peer, answer)) = answers.next().await {
                // While this node has no lease on the peer's summary, it sends the peer every
                // message, and those calls detect whether it is unresponsive. So a failure is not
                // recorded here.
                let update = match answer.as_deref().map(Response::decode) {
                    Ok(Some(Response::Summary(update))) => Some(update),
                    _ => None,
                };
                lock(&publisher.summaries.peers).end_renewal(peer, update);
            }
        });
    }

    /// Answers a request for a lease. An unresponsive peer gets no lease: announcements might not
    /// reach it, and new subscribers would wait for it to confirm them.
    pub(crate) fn serve_summary(
        &self,
        peer: NodeId,
        known: Option<SummaryVersion>,
    ) -> Response<'static> {
        if !self.links.is_answering(&self.context.view(), peer) {
            return Response::Present(false);
        }
        let generation = self.context.options.generation;
        Response::Summary(self.observers.channels.lease_summary(
            peer,
            known,
            generation,
            self.context.clock.now(),
        ))
    }

    /// Returns a future that waits until no peer skips this node for any of its current
    /// subscriptions; `None` if none does. Except just after this node has joined, the wait takes
    /// at most the length of a lease. Call this after each subscription: it begins the watch.
    pub(crate) fn await_publishers(&self) -> Option<BoxFuture<'static, ()>> {
        let skipped_until = *lock(&self.summaries.skipped_until);
        let now = self.context.clock.now();
        let is_starting = now < skipped_until && self.may_have_had_peers();
        self.watch.begin(if is_starting { skipped_until } else { now });
        let notifications = await_notifications(&self.observers.channels);
        let announced = self.observers.channels.pending_announcement();
        if !is_starting && announced.is_none() && notifications.is_none() {
            return None;
        }
        let clock = Arc::clone(&self.context.clock);
        Some(Box::pin(async move {
            if let Some(announced) = announced {
                // Earlier announcements may delay this one. There is no need to wait longer than
                // `SUMMARY_LEASE_GRANTED`: by then, all leases on a summary without the new entries
                // have ended.
                within(SUMMARY_LEASE_GRANTED, announced).await;
            }
            if let Some(notifications) = notifications {
                notifications.await;
            }
            if is_starting {
                sleep_until(&*clock, skipped_until).await;
            }
        }))
    }

    /// Returns whether the previous run of this node may have granted leases.
    fn may_have_had_peers(&self) -> bool {
        let table = &self.context.view().table;
        !self.context.options.former.is_empty() || !table.formed || table.members.len() > 1
    }

    /// Announces new subscriptions to the holders of leases, until the node stops.
    pub(crate) async fn run_announcer(self: Arc<Self>, mut stop: Stop) {
        let channels = &self.observers.channels;
        let announcing = async {
            loop {
                channels.summary_grown().await;
                let announcement = channels.begin_announcement(self.context.clock.now());
                if !announcement.entries.is_empty() {
                    let request = Request::Subscribed(announcement.entries.clone()).encode();
                    let leases = announcement.leases.iter();
                    join_all(leases.map(|lease| self.announce(*lease, &request))).await;
                }
                channels.end_announcement(&announcement);
            }
        };
        stop.until(announcing).await;
    }

    /// Sends an announcement until the holder confirms it, or its lease ends.
    async fn announce(&self, Lease { holder, until }: Lease, request: &Bytes) {
        let confirmed = async {
            loop {
                let answer = self.calls.peers.call(holder, request.clone(), SUMMARY_LEASE).await;
                if answer.is_ok_and(|it| Response::decode(&it) == Some(Response::Present(true))) {
                    return;
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        };
        within(until.saturating_since(self.context.clock.now()), confirmed).await;
    }
}
