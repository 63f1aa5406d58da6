//! Summaries of subscriptions, which let a publisher skip the nodes where nobody listens.
//!
//! A publisher trusts a peer's summary only while it holds a *lease* on it. Before the peer
//! confirms a new subscription to its client, it *announces* the subscription to each holder of a
//! lease, or waits for that lease to end. A publisher without a lease sends every message to that
//! peer.
//!
//! A summary is a Bloom filter of the channels, and of each pattern's text before its first
//! wildcard. So `news.*` covers `news.art`, and `*.art` covers everything.
//!
//! 1. A node that publishes more than once a second requests each member's summary, at most twice a
//!    second. The answer grants a lease for one second from the request.
//! 2. A new subscriber's reply, and its later commands on keys, wait at most 1.05 seconds for the
//!    announcement.
//! 3. A restarted node has forgotten its leases, so it confirms no subscription for 1.05 seconds. A
//!    new member of a cluster above eight members waits three seconds longer, because the others
//!    collect joins.
//!
//! `own` has this node's summary and the leases on it. `peers` has the summaries that this node
//! holds. `cluster/events/publisher` makes the calls.
//!
//! # Decision: messages follow leased summaries
//!
//! With leases, a lost call or a restart costs extra messages, and never a missed one. No such
//! state must survive a failover. The price: `SUBSCRIBE` may wait for a round trip, and a node that
//! publishes less than once a second still calls every member.
//!
//! *Rejected:* summaries without leases, because a node that is cut off cannot be told of a
//! subscription. Permanent leases, which are periodic work even without subscribers. A home node
//! for each channel, which adds a hop and a failover, and cannot serve patterns.

mod own;
mod peers;

use std::sync::Mutex;

use chickadee_base::types::channel::ChannelKind;
use chickadee_base::types::{Generation, Instant, NodeId};
use chickadee_peer::wire::summary::{SummaryUpdate, SummaryVersion};
use chickadee_system::runtime::tasks::lock;
use own::OwnSummary;
pub(crate) use own::literal_prefix;
pub use own::{Announcement, Lease};
pub use peers::{PeerSummaries, Renewal, Routing};
use tokio::sync::{Notify, watch};

use super::Channels;

/// This node's summary, and the signals between subscribers and the task that announces them.
#[derive(Debug, Default)]
pub(super) struct SharedSummary {
    /// Code that needs both locks must take `Channels::names`, the subscriptions, before this one.
    /// Both a new subscription and a rebuild of the summary hold both locks, so the rebuild misses
    /// no subscription.
    own: Mutex<OwnSummary>,
    /// Notified when the summary has new entries to announce. An entry covers a channel name or a
    /// prefix of names.
    grown: Notify,
    /// The sequence number of the last completed announcement.
    announced: watch::Sender<u64>,
}

impl SharedSummary {
    /// Records that a channel or pattern has got its first subscriber.
    pub(super) fn add(&self, kind: ChannelKind, name: &[u8]) {
        if lock(&self.own).add(kind, name) {
            self.grown.notify_one();
        }
    }

    /// Records that a channel or pattern has lost its last subscriber.
    pub(super) fn note_removal(&self) {
        lock(&self.own).note_removal();
    }
}

impl Channels {
    /// Grants a lease on this node's summary, and returns the parts that the holder lacks. `known`
    /// is the version of the summary that the holder has.
    pub fn lease_summary(
        &self,
        holder: NodeId,
        known: Option<SummaryVersion>,
        generation: Generation,
        now: Instant,
    ) -> SummaryUpdate {
        let names = lock(&self.names);
        let mut own = lock(&self.summary.own);
        if own.needs_build(now) {
            let kinds = [ChannelKind::Plain, ChannelKind::Pattern, ChannelKind::Shard];
            let count = kinds.iter().map(|kind| names.of(*kind).len()).sum();
            let of_kind = |kind| names.of(kind).keys().map(move |name| (kind, &**name));
            own.build(kinds.into_iter().flat_map(of_kind), count, now);
        }
        own.grant(holder, known, generation, now)
    }

    /// Waits until there may be entries to announce.
    pub async fn summary_grown(&self) {
        self.summary.grown.notified().await;
    }

    /// Takes the entries to announce. Pass the result to [`Self::end_announcement`] before calling
    /// this again.
    pub fn begin_announcement(&self, now: Instant) -> Announcement {
        lock(&self.summary.own).take_announcement(now)
    }

    /// Records that an announcement is complete: for each lease that it lists, either the holder
    /// has received the new entries or the lease has ended.
    pub fn end_announcement(&self, announcement: &Announcement) {
        self.summary.announced.send_replace(announcement.sequence);
    }

    /// Returns a future that waits until all current subscriptions are announced; `None` if they
    /// already are.
    pub fn pending_announcement(&self) -> Option<impl Future<Output = ()> + Send + use<>> {
        let sequence = lock(&self.summary.own).sequence();
        if *self.summary.announced.borrow() >= sequence {
            return None;
        }
        let mut announced = self.summary.announced.subscribe();
        Some(async move {
            let _node_may_have_stopped = announced.wait_for(|done| *done >= sequence).await.is_ok();
        })
    }
}
