//! Exchanges summaries of subscriptions with peers, so that a message goes only to the nodes where
//! someone may listen. A publisher holds a lease on each peer's summary, and skips that peer for
//! channels that the summary does not cover. A summary consists of *entries*: hashes of channel
//! names or of their prefixes. A node sends the entries that it adds to its summary to the lease
//! holders, in an *announcement*. `pubsub/summary` has the state and the rules.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;

use crate::cluster::{ClusterHandle, View};
use crate::limits::{JOIN_WINDOW_MAX, SMALL_CLUSTER, SUMMARY_LEASE, SUMMARY_LEASE_GRANTED};
use crate::peer::wire::message::{Request, Response};
use crate::peer::wire::summary::{SummaryEntry, SummaryVersion};
use crate::pubsub::summary::{Lease, PeerSummaries, Renewal, Routing};
use crate::runtime::clock::{sleep_until, within};
use crate::runtime::tasks::{self, BoxFuture, Stop, lock};
use crate::types::level::Feature;
use crate::types::{Instant, NodeId, Phase};

/// The pause before a failed announcement is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// This node's state as a holder of leases, and the time until which peers may still skip it
/// because it has just started.
#[derive(Debug)]
pub(super) struct Summaries {
    peers: Mutex<PeerSummaries>,
    /// The time until which publishers may skip this node after its start: they hold leases from
    /// its previous run, or do not know it yet.
    skipped_until: Mutex<Instant>,
}

impl Summaries {
    /// Creates the state of a node that starts at `now`.
    pub(super) fn new(now: Instant) -> Self {
        Self { peers: Mutex::default(), skipped_until: Mutex::new(now + SUMMARY_LEASE_GRANTED) }
    }

    /// Notes a change of the view. The members of a large cluster add new members in batches, up to
    /// `JOIN_WINDOW_MAX` late, so they publish to a new node only some time after it has joined.
    pub(super) fn note_view(&self, last: &View, view: &View, now: Instant) {
        let has_joined = !last.table.formed && view.table.formed && view.phase == Phase::Joining;
        if has_joined && view.table.members.len() > SMALL_CLUSTER {
            *lock(&self.skipped_until) = now + JOIN_WINDOW_MAX + SUMMARY_LEASE_GRANTED;
        }
    }

    /// Adds the entries that a peer has announced, and returns the answer.
    pub(super) fn add(&self, peer: NodeId, entries: &[SummaryEntry]) -> Response<'static> {
        lock(&self.peers).add(peer, entries);
        Response::Present(true)
    }
}

/// The publisher's side.
impl ClusterHandle {
    /// Returns the peers that may have a subscriber for a channel. Renews the leases that are due.
    pub(super) fn recipients(&self, view: &View, channel: &[u8]) -> Vec<NodeId> {
        if !Feature::Summaries.is_at(view.table.level.current) || view.peers().next().is_none() {
            return view.peers().collect();
        }
        let shared = &self.shared;
        let now = shared.clock.now();
        let Routing { recipients, skipped, renewals } =
            lock(&shared.summaries.peers).route(channel, view.peers(), now);
        shared.metrics.cluster.messages_skipped.increment(skipped);
        if !renewals.is_empty() {
            self.renew_leases(renewals);
        }
        recipients
    }

    fn renew_leases(&self, renewals: Vec<Renewal>) {
        let start = |Renewal { peer, known }| {
            let call = self.peers.call(peer, Request::Summary { known }.encode(), SUMMARY_LEASE);
            async move { (peer, call.await) }
        };
        let mut answers: FuturesUnordered<_> = renewals.into_iter().map(start).collect();
        let shared = Arc::clone(&self.shared);
        tasks::spawn("renew leases", async move {
            while let Some((peer, answer)) = answers.next().await {
                // While this node has no lease on the peer's summary, it sends the peer every
                // message, and those calls detect whether it is unresponsive. So a failure is not
                // recorded here.
                let update = match answer.as_deref().map(Response::decode) {
                    Ok(Some(Response::Summary(update))) => Some(update),
                    _ => None,
                };
                lock(&shared.summaries.peers).end_renewal(peer, update);
            }
        });
    }
}

/// The subscriber's side.
impl ClusterHandle {
    /// Answers a request for a lease. An unresponsive peer gets no lease: announcements might not
    /// reach it, and new subscribers would wait for it to confirm them.
    pub(super) fn serve_summary(
        &self,
        peer: NodeId,
        known: Option<SummaryVersion>,
    ) -> Response<'static> {
        let shared = &self.shared;
        if !shared.replication.is_answering(&self.view(), peer) {
            return Response::Present(false);
        }
        let generation = shared.options.generation;
        Response::Summary(shared.channels.lease_summary(
            peer,
            known,
            generation,
            shared.clock.now(),
        ))
    }

    /// Returns a future that waits until no peer skips this node for any of its current
    /// subscriptions; `None` if none does. Except just after this node has joined, the wait takes
    /// at most the length of a lease.
    pub(crate) fn await_publishers(&self) -> Option<BoxFuture<'static, ()>> {
        let shared = &self.shared;
        let skipped_until = *lock(&shared.summaries.skipped_until);
        let is_starting = shared.clock.now() < skipped_until && self.may_have_had_peers();
        let announced = shared.channels.pending_announcement();
        if !is_starting && announced.is_none() {
            return None;
        }
        let clock = Arc::clone(&shared.clock);
        Some(Box::pin(async move {
            if let Some(announced) = announced {
                // Earlier announcements may delay this one. There is no need to wait longer than
                // `SUMMARY_LEASE_GRANTED`: by then, all leases on a summary without the new entries
                // have ended.
                within(SUMMARY_LEASE_GRANTED, announced).await;
            }
            if is_starting {
                sleep_until(&*clock, skipped_until).await;
            }
        }))
    }

    /// Returns whether the previous run of this node may have granted leases.
    fn may_have_had_peers(&self) -> bool {
        let table = &self.view().table;
        !self.shared.options.former.is_empty() || !table.formed || table.members.len() > 1
    }

    /// Announces new subscriptions to the holders of leases, until the node stops.
    pub(crate) async fn run_announcer(self, mut stop: Stop) {
        let channels = &self.shared.channels;
        let announcing = async {
            loop {
                channels.summary_grown().await;
                let announcement = channels.begin_announcement(self.shared.clock.now());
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
                let answer = self.peers.call(holder, request.clone(), SUMMARY_LEASE).await;
                if answer.is_ok_and(|it| Response::decode(&it) == Some(Response::Present(true))) {
                    return;
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        };
        within(until.saturating_since(self.shared.clock.now()), confirmed).await;
    }
}

#[cfg(test)]
mod tests;
