//! Collects key events from all nodes while clients of this node need them, for client-side caching
//! or for keyspace notifications.
//!
//! Each node is long-polled for new entries in its event log (see the module
//! `observers::event_log`). If events are missing, or a node does not answer, caching clients are
//! told of a *gap*; `source` decides when. Subscribers to notifications are disconnected if events
//! are lost; the silence of a node is left to `publisher::watch`, which is more patient.
//!
//! The reply to a node's first `CLIENT TRACKING` waits until all logs are read. There is a *gap*
//! when the reader falls behind, when a node is silent for a second, and after a failover. The
//! reader then invalidates all that its clients cache.
//!
//! Joins, orderly stops and handovers leave no gap, unless a handover had to be repeated or the
//! next primary lacks keys. A stopping node waits up to a second until its log is read.
//!
//! Clients are told of a flush when its coordinator logs the end, or after a second without that.
//!
//! | notifications are lost, and their subscribers disconnected, when | metric |
//! |---|---|
//! | writes fill the log faster than a node reads it | `chickadee_events_dropped_total`, at the reader |
//! | a key expires shortly before a failover of its slot | `chickadee_events_withheld_total`, at the new primary |
//! | a node dies before its log was read | `chickadee_events_missed_total` |
//!
//! The price of polling is that each written key is sent to every node that listens for key events.

mod source;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::audit::LogThrottle;
use chickadee_base::log;
use chickadee_base::types::{Event, Instant, NodeId, Phase};
use chickadee_peer::wire::bundle::parts;
use chickadee_peer::wire::message::{EventCursor, Request, Response};
use chickadee_peer::wire::raw::Raw;
use chickadee_peer::{Call, ServerAnswer};
use chickadee_system::runtime::clock::{SharedClock, within};
use chickadee_system::runtime::tasks::Stop;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use source::Source;

use crate::context::NodeContext;
use crate::copies::replication::Replication;
use crate::events::observers::Observers;
use crate::events::observers::event_log::{EventBatch, EventLog, Marker, split_writer};
use crate::failover::roles::Roles;
use crate::fault_injection::Rule;
use crate::peers::link::peer_health::Liveness;
use crate::peers::peer_calls::PeerCalls;
use crate::view::View;

/// How long a node waits for an event before it answers that there is none.
const LONG_POLL_TIMEOUT: Duration = Duration::from_millis(500);
/// The number of events delivered between yields. Each may go to many clients.
const EVENTS_PER_YIELD: usize = 16;
/// The pause before the next poll of a node that did not answer.
const PAUSE: Duration = Duration::from_millis(100);
/// How long after the flush of a slot clients are told, if no coordinator reports the flush's end.
const FLUSH_END_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a stopping node waits until its last events are delivered.
const LAST_EVENTS_TIMEOUT: Duration = Duration::from_secs(1);

/// The state of reading all logs, for as long as any local client needs events.
#[derive(Default)]
struct Reading {
    sources: BTreeMap<NodeId, Source>,
    /// The members with a poll in flight.
    polled: BTreeSet<NodeId>,
    /// The members whose first poll is still finding the end of their log.
    starting: BTreeSet<NodeId>,
    /// Whether this node has known the whole cluster, so that any further member has just started.
    knows_members: bool,
    /// The time at which to report a flush whose end has not arrived.
    flush_due: Option<Instant>,
    warnings: LogThrottle,
}

/// Collects the keyspace events of all nodes for this node's clients.
pub(crate) struct EventReader {
    pub(crate) context: Arc<NodeContext>,
    pub(crate) observers: Arc<Observers>,
    pub(crate) roles: Arc<Roles>,
    pub(crate) calls: Arc<PeerCalls>,
    pub(crate) replication: Arc<Replication>,
}

impl EventReader {
    /// Delivers key events to this node's clients until the node stops. Run this on a thread that
    /// serves clients.
    pub(crate) async fn run_event_reader(self: Arc<Self>, mut stop: Stop) {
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
        let mut reading = Reading::default();
        let mut views = self.roles.view_changes();
        let mut answers = FuturesUnordered::new();
        let mut silent = None;
        while channels.continue_reading() {
            for (node, from) in self.next_polls(&mut reading, &self.context.view()) {
                let pause = if silent == Some(node) { PAUSE } else { Duration::ZERO };
                answers.push(self.poll_events(node, from, pause));
            }
            if reading.starting.is_empty() {
                channels.confirm_reading();
            }
            let (node, answer) = tokio::select! {
                biased;
                Some(answer) = answers.next() => answer,
                _ = views.changed() => continue,
            };
            silent = (!self.handle_answer(&mut reading, node, &answer).await).then_some(node);
            reading.polled.remove(&node);
            reading.starting.remove(&node);
            if reading.flush_due.take_if(|due| *due <= self.context.clock.now()).is_some() {
                channels.tell_flush();
            }
        }
        self.observers.events.forget_reader(self.context.options.me);
        // The writes of the other nodes would wait for this one's next poll.
        for (node, source) in
            reading.sources.iter().filter(|(it, _)| **it != self.context.options.me)
        {
            drop(self.send_poll(*node, source.next(), false));
        }
    }

    /// Sends a poll at once, even if its answer is dropped.
    fn send_poll(&self, node: NodeId, from: EventCursor, has_trackers: bool) -> Call {
        let request = Request::Events(from, has_trackers).encode();
        self.calls.peers.call(node, request, LONG_POLL_TIMEOUT + self.context.options.call_timeout)
    }

    /// Returns the live members that have no poll in flight, and the position for each.
    fn next_polls(&self, reading: &mut Reading, view: &View) -> Vec<(NodeId, EventCursor)> {
        let Reading { sources, polled, starting, knows_members, .. } = reading;
        let from_start = *knows_members;
        let others = view.others().map(|it| (it.identity.node, it.identity.generation));
        let mut polls = Vec::new();
        for (node, generation) in others.chain([(view.me, self.context.options.generation)]) {
            if !polled.insert(node) {
                continue;
            }
            if sources.get(&node).is_none_or(|source| source.generation() != generation) {
                sources.retain(|node, _| polled.contains(node) || view.table.get(*node).is_some());
                let source = Source::new(generation, from_start, self.context.clock.now());
                if sources.insert(node, source).is_some_and(|earlier| earlier.is_open()) {
                    self.report_gap();
                    self.report_loss(node);
                }
                starting.extend((!from_start).then_some(node));
            }
            polls.extend(sources.get(&node).map(|source| (node, source.next())));
        }
        *knows_members |= view.table.formed && view.phase == Phase::Active;
        polls
    }

    /// Handles the result of a poll. Returns `false` if it has failed. It is then repeated from the
    /// same position, because reading removes no events from the log.
    async fn handle_answer(&self, reading: &mut Reading, node: NodeId, answer: &[u8]) -> bool {
        let Some(source) = reading.sources.get_mut(&node) else { return false };
        let now = self.context.clock.now();
        let (is_answered, is_gap) = match Response::decode(answer) {
            Some(Response::Events { next, is_whole, events })
                if is_whole || !source.has_ended() =>
            {
                if !is_whole {
                    count_gap(self, node, source.next(), next, &mut reading.warnings);
                    self.report_loss(node);
                }
                let has_gap = self.deliver(node, events.0, &mut reading.flush_due).await;
                let last = parts(events.0).last().map(Marker::decode);
                let has_ended = last.map_or_else(|| source.has_ended(), |last| last == Marker::End);
                source.handle_answer(next, has_ended, now);
                (true, has_gap || !is_whole)
            }
            _ => (false, source.handle_silence(self.context.view().phase_of(node), now)),
        };
        let is_lost = source.is_open() && self.context.view().liveness(node) == Liveness::Gone;
        if is_gap || is_lost {
            self.report_gap();
        }
        if is_lost {
            self.report_loss(node);
        }
        is_answered
    }

    /// Delivers encoded events to this node's clients. Returns whether they include a gap.
    async fn deliver(&self, from: NodeId, encoded: &[u8], flush_due: &mut Option<Instant>) -> bool {
        let channels = &self.observers.channels;
        let mut has_gap = false;
        for (number, entry) in parts(encoded).enumerate() {
            let (writer, entry) = split_writer(entry);
            if let [kind, db, name @ ..] = entry
                && let Some(event) = Event::numbered(*kind)
            {
                channels.tell_event(from == self.context.options.me, event, *db, name, writer);
                if number % EVENTS_PER_YIELD == EVENTS_PER_YIELD - 1 {
                    tokio::task::yield_now().await;
                }
                continue;
            }
            match Marker::decode(entry) {
                Marker::Gap => has_gap = true,
                Marker::SlotFlushed => {
                    flush_due.get_or_insert_with(|| self.context.clock.now() + FLUSH_END_TIMEOUT);
                }
                Marker::FlushEnded => {
                    *flush_due = None;
                    channels.tell_flush();
                }
                Marker::Withheld => self.report_loss(from),
                Marker::End => {}
            }
        }
        channels.end_events();
        has_gap
    }

    pub(crate) fn report_gap(&self) {
        if !Rule::InvalidateAfterGap.is_broken() {
            self.context.metrics.cluster.events_missed.increment(1);
            self.observers.channels.miss_events();
        }
    }

    /// Disconnects the subscribers to notifications, because events of `node` will never arrive.
    fn report_loss(&self, node: NodeId) {
        let clients = self.observers.channels.miss_notifications();
        if clients > 0 {
            let node = self.context.name(node);
            log::warn!(%node, clients, "subscribers closed: keyspace events may have been missed");
        }
    }

    /// Lets the readers fetch the last events of this stopping node. If it has handed over all its
    /// slots, tells them that its silence will be no gap.
    pub(crate) async fn end_log(&self) {
        let log = &self.observers.events;
        if self.roles.own_report().primary.is_empty() {
            log.mark(Marker::End);
        }
        log.wait_until_delivered(&self.context.clock, LAST_EVENTS_TIMEOUT).await;
    }

    /// Polls a node for events after `pause`. The returned response is empty if the call fails.
    async fn poll_events(
        &self,
        node: NodeId,
        from: EventCursor,
        pause: Duration,
    ) -> (NodeId, Bytes) {
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        let has_trackers = self.observers.channels.has_trackers();
        if node == self.context.options.me {
            return (node, self.own_events(node, from, has_trackers).await);
        }
        (node, self.send_poll(node, from, has_trackers).await.unwrap_or_default())
    }

    /// Answers a peer's request for events.
    pub(crate) fn serve_events(
        self: &Arc<Self>,
        reader: NodeId,
        from: EventCursor,
        has_trackers: bool,
    ) -> ServerAnswer {
        let event_reader = Arc::clone(self);
        ServerAnswer::Later(Box::pin(async move {
            event_reader.own_events(reader, from, has_trackers).await
        }))
    }

    /// Returns this node's next events, once a client that reacts to them reads the new values.
    async fn own_events(&self, reader: NodeId, from: EventCursor, has_trackers: bool) -> Bytes {
        self.observers.events.confirm(reader, from, has_trackers);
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
        log::warn!(%node, events, earlier_gaps, "keyspace events of a node were missed");
    }
}
