//! Collects key events from all nodes while clients of this node need them, for client-side caching
//! or for keyspace notifications.
//!
//! Each node is long-polled for new entries in its event log (see the module
//! `observers::event_log`). If events are missing, or a node does not answer, caching clients are
//! told to drop their whole cache. Subscribers to notifications cannot be told of a gap, so it is
//! logged as a warning.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use crate::audit::LogThrottle;
use crate::cluster::context::NodeContext;
use crate::cluster::fault_injection::Rule;
use crate::cluster::link::peer_health::Liveness;
use crate::cluster::observers::Observers;
use crate::cluster::observers::event_log::{EventBatch, EventLog, split_writer};
use crate::cluster::peer_calls::PeerCalls;
use crate::cluster::replication::Replication;
use crate::metrics::Metrics;
use crate::peer::ServerAnswer;
use crate::peer::wire::bundle::parts;
use crate::peer::wire::message::{EventCursor, Request, Response};
use crate::peer::wire::raw::Raw;
use crate::pubsub::Channels;
use crate::runtime::clock::{SharedClock, within};
use crate::runtime::tasks::Stop;
use crate::types::{Event, NodeId};

/// How long a node waits for an event before it answers that there is none.
const LONG_POLL_TIMEOUT: Duration = Duration::from_millis(500);
/// The number of events delivered between yields. Each may go to many clients.
const EVENTS_PER_YIELD: usize = 16;
/// The pause before the next poll of a node that did not answer.
const PAUSE: Duration = Duration::from_millis(100);

/// The progress in a node's log after an answer.
#[derive(Clone, Copy)]
struct ReadProgress {
    /// The position to resume at.
    next: EventCursor,
    /// Whether the answer began where the last one ended.
    is_whole: bool,
}

/// Collects the keyspace events of all nodes for this node's clients.
pub(super) struct EventReader {
    pub(super) context: Arc<NodeContext>,
    pub(super) observers: Arc<Observers>,
    pub(super) calls: Arc<PeerCalls>,
    pub(super) replication: Arc<Replication>,
}

impl EventReader {
    /// Delivers key events to this node's clients until the node stops. Run this on a thread that
    /// serves clients.
    pub(super) async fn run_event_reader(self: Arc<Self>, mut stop: Stop) {
        let channels = &self.observers.channels;
        let hearing = async {
            loop {
                channels.events_wanted().await;
                self.poll_all_nodes().await;
            }
        };
        stop.until(hearing).await;
    }

    /// Polls all nodes for events as long as any local client needs them.
    async fn poll_all_nodes(&self) {
        let channels = &self.observers.channels;
        let mut polled = BTreeSet::new();
        let mut answers = FuturesUnordered::new();
        let mut warnings = LogThrottle::default();
        while channels.want_events() {
            let view = self.context.view();
            let is_there = |node| view.standing(node) != Liveness::Gone;
            for node in view.peers().chain([view.me]).filter(|node| is_there(*node)) {
                if polled.insert(node) {
                    answers.push(self.poll_events(node, EventCursor::default(), Duration::ZERO));
                }
            }
            let Some((node, from, answer)) = answers.next().await else { return };
            let progress =
                deliver_events(&self.context.metrics, channels, &answer, node == view.me).await;
            if let Some(ReadProgress { next, is_whole: false }) = progress {
                count_gap(self, node, from, next, &mut warnings);
            }
            if self.context.view().standing(node) == Liveness::Gone {
                polled.remove(&node);
            } else {
                // A request that failed is repeated from the same position, because reading removes
                // no events from the log.
                let (next, pause) = progress.map_or((from, PAUSE), |it| (it.next, Duration::ZERO));
                answers.push(self.poll_events(node, next, pause));
            }
        }
    }

    /// Polls a node for events after `pause`. The returned response is empty if the call fails.
    async fn poll_events(
        &self,
        node: NodeId,
        from: EventCursor,
        pause: Duration,
    ) -> (NodeId, EventCursor, Bytes) {
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        if node == self.context.options.me {
            return (node, from, self.own_events(node, from).await);
        }
        let request = Request::Events(from).encode();
        let answer = self
            .calls
            .peers
            .call(node, request, LONG_POLL_TIMEOUT + self.context.options.call_timeout)
            .await;
        (node, from, answer.unwrap_or_default())
    }

    /// Answers a peer's request for events.
    pub(super) fn serve_events(
        self: &Arc<Self>,
        reader: NodeId,
        from: EventCursor,
    ) -> ServerAnswer {
        let event_reader = Arc::clone(self);
        ServerAnswer::Later(Box::pin(async move { event_reader.own_events(reader, from).await }))
    }

    /// Returns this node's next events, once a client that reacts to them reads the new values.
    async fn own_events(&self, reader: NodeId, from: EventCursor) -> Bytes {
        let events = self.observers.events.new_events(&self.context.clock, reader, from).await;
        self.replication.await_lease_holders().await;
        events
    }
}

impl EventLog {
    /// Returns the events after `from` in this node's log, once there are any or the poll times
    /// out.
    async fn new_events(&self, clock: &SharedClock, reader: NodeId, from: EventCursor) -> Bytes {
        let _nothing_may_happen = within(LONG_POLL_TIMEOUT, self.wait_for_events(from)).await;
        let EventBatch { next, is_whole, events } = self.read(reader, from, clock.now());
        Response::Events { next, is_whole, events: Raw(&events) }.encode()
    }
}

/// Counts the events that this node missed: those from `from` to `next` in the log of `node`. If
/// keyspace notifications are on, also logs a rate-limited warning.
fn count_gap(
    event_reader: &EventReader,
    node: NodeId,
    from: EventCursor,
    next: EventCursor,
    warnings: &mut LogThrottle,
) {
    if from == EventCursor::default() {
        // The first request to a node has no position yet, and only finds the end of its log. Its
        // answer always reports a gap, which is not counted.
        return;
    }
    // If the cursors belong to different logs, `node` has begun a new log. The length of the old
    // one is unknown, and so is the number of missed events.
    let events = (from.log == next.log).then(|| next.position.saturating_sub(from.position));
    event_reader.context.metrics.cluster.events_dropped.increment(events.unwrap_or(0));
    if event_reader.observers.channels.notices().are_on()
        && let Some(earlier_gaps) = warnings.try_log(event_reader.context.clock.now())
    {
        tracing::warn!(%node, events, earlier_gaps, "keyspace events of a node were missed");
    }
}

/// Delivers the events of a response to this node's clients. Returns `None` if it is not a
/// valid response.
async fn deliver_events(
    metrics: &Metrics,
    channels: &Channels,
    answer: &[u8],
    is_own: bool,
) -> Option<ReadProgress> {
    let (progress, encoded) = match Response::decode(answer) {
        Some(Response::Events { next, is_whole, events }) => {
            (Some(ReadProgress { next, is_whole }), events.0)
        }
        _ => (None, &[][..]),
    };
    let mut is_missing = progress.is_none_or(|progress| !progress.is_whole);
    for (number, event) in parts(encoded).enumerate() {
        if number % EVENTS_PER_YIELD == EVENTS_PER_YIELD - 1 {
            tokio::task::yield_now().await;
        }
        let (writer, event) = split_writer(event);
        if let [kind, db, name @ ..] = event
            && let Some(event) = Event::numbered(*kind)
        {
            channels.tell_event_from(is_own, event, *db, name, writer);
        } else {
            is_missing = true;
        }
    }
    channels.end_events();
    if is_missing && !Rule::InvalidateAfterGap.is_broken() {
        metrics.cluster.events_missed.increment(1);
        channels.miss_events();
    }
    progress
}
