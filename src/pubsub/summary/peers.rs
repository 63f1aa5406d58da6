//! The summaries that this node holds of its peers' subscriptions, and its leases on them.
//!
//! This node requests leases only when it publishes a message, so an idle node sends nothing. A
//! lease starts here when this node sends the request, and at the peer only after the request has
//! arrived, so it ends here first. While the lease lasts, the peer *announces* each new
//! subscription to this node, as a `SummaryEntry`.

use std::collections::BTreeMap;
use std::time::Duration;

use chickadee_base::types::{Instant, NodeId};
use chickadee_peer::wire::summary::{SummaryEntry, SummaryFilter, SummaryUpdate, SummaryVersion};

use crate::limits::{SUMMARY_ADDITIONS_MAX, SUMMARY_LEASE};

/// The time after which an unused summary is discarded.
const RETENTION: Duration = Duration::from_mins(1);

/// The most announced entries that are recorded during one renewal. If this number is reached, the
/// renewal fails.
const RECORDED_MAX: usize = 4 * SUMMARY_ADDITIONS_MAX;

/// The calls to make for one message.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Routing {
    /// The peers that may have a subscriber.
    pub recipients: Vec<NodeId>,
    /// The number of peers that get no call, because their summaries exclude the channel.
    pub skipped: u64,
    /// The leases to request. Report each result to [`PeerSummaries::end_renewal`].
    pub renewals: Vec<Renewal>,
}

/// A request for a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Renewal {
    /// The peer to ask.
    pub peer: NodeId,
    /// The version of the summary that this node has.
    pub known: Option<SummaryVersion>,
}

/// The summaries of all peers.
#[derive(Debug, Default)]
pub struct PeerSummaries {
    peers: BTreeMap<NodeId, PeerSummary>,
    last_message: Option<Instant>,
}

#[derive(Debug, Default)]
struct PeerSummary {
    filter: Option<SummaryFilter>,
    version: Option<SummaryVersion>,
    /// The end of the lease.
    until: Instant,
    /// The time of the last request for a lease.
    requested: Option<Instant>,
    /// While that request is in flight, the entries that the peer has announced since the request.
    /// An announcement may overtake the answer, whose summary then lacks that entry. So
    /// `end_renewal` adds these entries to the summary.
    recorded: Option<Vec<SummaryEntry>>,
    /// The time of the last message for which the peer was a live member.
    last_message: Option<Instant>,
    /// The time of the last message before that one for which it was not.
    last_omission: Option<Instant>,
}

impl PeerSummaries {
    /// Chooses the recipients of a message among `peers`, and the leases to renew.
    pub fn route(
        &mut self,
        channel: &[u8],
        peers: impl Iterator<Item = NodeId>,
        now: Instant,
    ) -> Routing {
        // Renew only if messages are less than a lease apart. Otherwise each lease would end before
        // it is used.
        let previous = self.last_message.replace(now);
        let is_frequent = previous.is_some_and(|last| now < last + SUMMARY_LEASE);
        let mut routing = Routing::default();
        for peer in peers {
            let summary = self.peers.entry(peer).or_default();
            if summary.last_message.replace(now) != previous {
                summary.last_omission = previous;
            }
            if summary.excludes(channel, now) {
                routing.skipped += 1;
            } else {
                routing.recipients.push(peer);
            }
            if is_frequent && summary.is_idle_for(SUMMARY_LEASE / 2, now) {
                summary.requested = Some(now);
                summary.recorded = Some(Vec::new());
                routing.renewals.push(Renewal { peer, known: summary.version });
            }
        }
        if !routing.renewals.is_empty() {
            self.peers
                .retain(|_, it| it.last_message == Some(now) || !it.is_idle_for(RETENTION, now));
        }
        routing
    }

    /// Returns the time of the last message that was routed while `peer` was dead or unknown.
    pub fn last_omission(&self, peer: NodeId) -> Option<Instant> {
        let current = self.peers.get(&peer).filter(|it| it.last_message == self.last_message);
        current.map_or(self.last_message, |it| it.last_omission)
    }

    /// Applies the answer to a renewal. `update` is `None` if the peer granted no lease.
    pub fn end_renewal(&mut self, peer: NodeId, update: Option<SummaryUpdate>) {
        let Some(summary) = self.peers.get_mut(&peer) else { return };
        let recorded = summary.recorded.take().filter(|entries| entries.len() < RECORDED_MAX);
        let Some((recorded, requested)) = recorded.zip(summary.requested) else { return };
        let Some(SummaryUpdate { version, filter, additions }) = update else { return };
        match filter {
            Some(filter) if !filter.has_valid_size() => return,
            Some(filter) => summary.filter = Some(filter),
            None => {}
        }
        let Some(filter) = &mut summary.filter else { return };
        additions.into_iter().chain(recorded).for_each(|entry| filter.insert(entry));
        summary.version = Some(version);
        summary.until = requested + SUMMARY_LEASE;
    }

    /// Adds the entries that a peer has announced.
    pub fn add(&mut self, peer: NodeId, entries: &[SummaryEntry]) {
        let Some(summary) = self.peers.get_mut(&peer) else { return };
        if let Some(filter) = &mut summary.filter {
            for entry in entries {
                filter.insert(*entry);
            }
        }
        if let Some(recorded) = &mut summary.recorded {
            let capacity = RECORDED_MAX.saturating_sub(recorded.len());
            recorded.extend(entries.iter().take(capacity));
        }
    }
}

impl PeerSummary {
    /// Returns whether the peer certainly has no subscription for a channel, apart from any that it
    /// has not yet confirmed to its client.
    fn excludes(&self, channel: &[u8], now: Instant) -> bool {
        now < self.until && self.filter.as_ref().is_some_and(|filter| !filter.covers(channel))
    }

    /// Returns whether no request is in flight, and none was made within `span`.
    fn is_idle_for(&self, span: Duration, now: Instant) -> bool {
        self.recorded.is_none() && self.requested.is_none_or(|requested| now >= requested + span)
    }
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::Generation;

    use super::*;

    const PEER: NodeId = NodeId(1);

    fn route(summaries: &mut PeerSummaries, millis: u64) -> Routing {
        let now = Instant::from_origin(Duration::from_millis(millis));
        summaries.route(b"news", std::iter::once(PEER), now)
    }

    fn empty_summary() -> SummaryUpdate {
        let version = SummaryVersion { generation: Generation(1), build: 1, additions: 0 };
        let filter = Some(SummaryFilter::with_capacity(0));
        SummaryUpdate { version, filter, additions: Vec::new() }
    }

    /// Returns summaries with a renewal in flight, which was requested at 10 ms.
    fn renewing() -> PeerSummaries {
        let mut summaries = PeerSummaries::default();
        assert_eq!(route(&mut summaries, 0).renewals, []);
        assert_eq!(route(&mut summaries, 10).renewals, [Renewal { peer: PEER, known: None }]);
        summaries
    }

    #[test]
    fn a_lease_counts_from_its_request() {
        let mut summaries = renewing();
        let waiting = route(&mut summaries, 900);
        assert_eq!((waiting.recipients, waiting.renewals), (vec![PEER], Vec::new()));
        summaries.end_renewal(PEER, Some(empty_summary()));
        let leased = route(&mut summaries, 1009);
        assert_eq!((leased.skipped, leased.renewals.len()), (1, 1));
        summaries.end_renewal(PEER, None);
        assert_eq!(route(&mut summaries, 1010).recipients, [PEER]);
    }

    #[test]
    fn rare_messages_request_no_lease() {
        let mut summaries = PeerSummaries::default();
        for second in 0..5 {
            let routing = route(&mut summaries, second * 1000);
            assert_eq!(routing, Routing { recipients: vec![PEER], ..Routing::default() });
        }
    }

    #[test]
    fn an_announcement_may_overtake_the_summary() {
        for earlier in [0, RECORDED_MAX] {
            let mut summaries = renewing();
            summaries.add(PEER, &vec![SummaryEntry::name(b"other"); earlier]);
            summaries.add(PEER, &[SummaryEntry::name(b"news")]);
            summaries.end_renewal(PEER, Some(empty_summary()));
            assert_eq!(route(&mut summaries, 20).recipients, [PEER]);
        }
    }

    #[test]
    fn an_update_without_its_filter_grants_nothing() {
        let mut summaries = renewing();
        summaries.end_renewal(PEER, Some(SummaryUpdate { filter: None, ..empty_summary() }));
        assert_eq!(route(&mut summaries, 20).recipients, [PEER]);
    }
}
