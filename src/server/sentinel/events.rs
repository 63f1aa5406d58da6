//! Publishes `+sdown` and `+switch-master` when a node dies or stops.
//!
//! Every node that is ready names itself as the master to Sentinel clients. So any node may be some
//! client's master, and the loss of any node is published. The events go only to this node's own
//! clients, and bypass `pubsub`, because the addresses in an event depend on the port that a client
//! uses. The nodes are checked for losses only while a client listens.

use std::collections::BTreeMap;
use std::mem;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Notify;

use crate::command::glob;
use crate::pubsub::Channels;
use crate::resp::Encoder;
use crate::runtime::clock::sleep_until;
use crate::runtime::tasks::{Stop, lock};
use crate::server::clients::Client;
use crate::server::listener_kind::ListenerKind;
use crate::server::sentinel::view::{Availability, SentinelNode, SentinelView};
use crate::server::{Backend, Port, Server};
use crate::types::NodeId;
use crate::types::channel::ChannelKind;

const DOWN: &str = "+sdown";
const SWITCH: &str = "+switch-master";

/// How often the nodes are checked while a client listens.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The clients that listen for Sentinel events, and the nodes that they may be using.
#[derive(Debug, Default)]
pub(in crate::server) struct SentinelEvents {
    state: Mutex<Audience>,
    /// Notified when a client starts to listen.
    has_listener: Notify,
    /// The subscriptions on the sentinel port. They have a separate table, so that messages which
    /// clients send with `PUBLISH` do not reach them.
    channels: Arc<Channels>,
    /// Whether some clients may have found this node through Sentinel.
    is_in_use: AtomicBool,
}

#[derive(Debug, Default)]
struct Audience {
    /// The listening clients, by id.
    listeners: BTreeMap<u64, Weak<Client>>,
    tracker: LossTracker,
}

/// Finds the nodes that have stopped being usable from one `SentinelView` to the next. A node is
/// *usable* while its clients need not move to another node.
#[derive(Debug, Default)]
struct LossTracker {
    usable: BTreeMap<NodeId, SentinelNode>,
}

impl LossTracker {
    /// Returns the nodes that were lost since the last call. While this node refuses commands it
    /// has no master to name to its clients, so the losses are held back until it serves again.
    fn take_lost(&mut self, view: &SentinelView) -> Vec<SentinelNode> {
        if view.availability == Availability::Refusing {
            return Vec::new();
        }
        let usable = view.usable_nodes().map(|node| (node.id, *node)).collect();
        let before = mem::replace(&mut self.usable, usable);
        before.into_values().filter(|node| !self.usable.contains_key(&node.id)).collect()
    }
}

/// A message on one of the Sentinel channels.
#[derive(Debug, PartialEq, Eq)]
struct SentinelEvent {
    channel: &'static str,
    text: String,
}

/// Returns the events for the loss of a node, for a client that has connected to `entrance`.
fn events_of(
    lost: &SentinelNode,
    view: &SentinelView,
    entrance: ListenerKind,
) -> Vec<SentinelEvent> {
    let Some(old) = lost.as_master(entrance) else { return Vec::new() };
    let words = |address: SocketAddr| format!("{} {}", address.ip(), address.port());
    let old = format!("{} {}", view.service, words(old.address));
    let down = SentinelEvent { channel: DOWN, text: format!("master {old}") };
    let switch = view.master(entrance).map(|new| SentinelEvent {
        channel: SWITCH,
        text: format!("{old} {}", words(new.address)),
    });
    std::iter::once(down).chain(switch).collect()
}

/// Returns whether a subscription gets the events of `channel`. On the client port, a pattern that
/// begins with `*` gets none: it is assumed to be an application's catch-all pattern, and the
/// application does not expect Sentinel events.
fn receives(kind: ChannelKind, name: &[u8], channel: &str, entrance: ListenerKind) -> bool {
    match kind {
        ChannelKind::Plain => name == channel.as_bytes(),
        ChannelKind::Pattern => {
            (entrance.sentinel || !name.starts_with(b"*"))
                && glob::matches(name, channel.as_bytes())
        }
        ChannelKind::Shard => false,
    }
}

/// Sends an event to each of the client's subscriptions that gets it.
fn deliver(event: &SentinelEvent, client: &Client) {
    let subscriptions = client.subscriptions();
    let Some((_, mailbox)) = &subscriptions.delivery else { return };
    for kind in [ChannelKind::Plain, ChannelKind::Pattern] {
        let is_wanted = |name: &&Bytes| receives(kind, name, event.channel, client.entrance());
        for name in subscriptions.names.of(kind).iter().filter(is_wanted) {
            let mut out = Vec::new();
            let mut message = Encoder::new(&mut out, mailbox.proto());
            if kind == ChannelKind::Pattern {
                message.push(4);
                message.bulk("pmessage");
                message.bulk(name);
            } else {
                message.push(3);
                message.bulk("message");
            }
            message.bulk(event.channel);
            message.bulk(&event.text);
            mailbox.tell(out.into());
        }
    }
}

impl SentinelEvents {
    /// Returns the table of the subscriptions on the sentinel port.
    pub(in crate::server) const fn channels(&self) -> &Arc<Channels> {
        &self.channels
    }

    /// Records that Sentinel is in use.
    pub(in crate::server) fn note_use(&self) {
        self.is_in_use.store(true, Ordering::Relaxed);
    }

    /// Returns whether a node in a minority closes a connection to `port` after it has refused a
    /// command. It does so on the client port if Sentinel is in use, because most Sentinel clients
    /// ask for another master only when their connection ends. This affects all clients of that
    /// port, because Sentinel clients cannot be distinguished from the others.
    #[cold]
    pub(in crate::server) fn closes_after_refusal(&self, port: Port) -> bool {
        port == Port::Client && self.is_in_use.load(Ordering::Relaxed)
    }

    /// Registers `client` as a listener if one of its new subscriptions gets Sentinel events.
    pub(in crate::server) fn note_subscriptions(
        &self,
        client: &Arc<Client>,
        kind: ChannelKind,
        names: &[&[u8]],
        backend: &dyn Backend,
    ) {
        let is_for_events = |name: &&[u8]| {
            [DOWN, SWITCH].iter().any(|channel| receives(kind, name, channel, client.entrance()))
        };
        if !names.iter().any(is_for_events) {
            return;
        }
        let mut state = lock(&self.state);
        if state.listeners.is_empty() {
            state.tracker = LossTracker::default();
            state.tracker.take_lost(&backend.sentinel_view());
        }
        state.listeners.insert(client.id(), Arc::downgrade(client));
        drop(state);
        self.has_listener.notify_one();
    }

    /// Publishes the losses since the last check. Returns whether any client still listens.
    fn check(&self, view: impl FnOnce() -> SentinelView) -> bool {
        let mut state = lock(&self.state);
        state.listeners.retain(|_, client| client.strong_count() > 0);
        if state.listeners.is_empty() {
            return false;
        }
        let view = view();
        let lost = state.tracker.take_lost(&view);
        if lost.is_empty() {
            return true;
        }
        let listeners: Vec<_> = state.listeners.values().filter_map(Weak::upgrade).collect();
        drop(state);
        for client in listeners {
            for event in lost.iter().flat_map(|node| events_of(node, &view, client.entrance())) {
                deliver(&event, &client);
            }
        }
        true
    }
}

impl Server {
    /// Declares that clients use Sentinel, even if none has asked this node.
    pub(crate) fn expect_sentinel_clients(&self) {
        self.sentinel.note_use();
    }

    /// Publishes Sentinel events until `stop` is signalled.
    pub(crate) async fn run_sentinel<B: Backend>(self: Arc<Self>, backend: Arc<B>, mut stop: Stop) {
        loop {
            let is_heard = self.sentinel.check(|| backend.sentinel_view());
            let next = self.clock.now() + CHECK_INTERVAL;
            tokio::select! {
                biased;
                () = stop.stopped() => return,
                () = sleep_until(&*self.clock, next), if is_heard => {}
                () = self.sentinel.has_listener.notified(), if !is_heard => {}
            }
        }
    }

    /// Publishes the pending Sentinel events at once. A stopping node calls it before it closes its
    /// connections.
    pub(crate) fn publish_sentinel_events(&self, view: impl FnOnce() -> SentinelView) {
        self.sentinel.check(view);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::sentinel::view::tests::{PLAIN, view};

    #[test]
    fn each_loss_is_reported_once_and_only_with_a_master_to_name() {
        let mut tracker = LossTracker::default();
        for (availability, others, expected) in [
            (Availability::Ready, &[1, 3][..], &[][..]),
            (Availability::NotReady, &[1, 3], &[]),
            (Availability::Ready, &[3], &[1]),
            (Availability::Ready, &[3], &[]),
            (Availability::Refusing, &[], &[]),
            (Availability::Ready, &[1], &[3]),
            (Availability::Stopping, &[1], &[2]),
        ] {
            let lost = tracker.take_lost(&view(availability, others));
            let lost: Vec<u128> = lost.iter().map(|node| node.id.0).collect();
            assert_eq!(lost, expected, "{availability:?} with {others:?}");
        }
    }

    #[test]
    fn events_have_the_format_of_redis() {
        let lost = view(Availability::Ready, &[1]).others[0];
        let texts = |availability, entrance| -> Vec<String> {
            let events = events_of(&lost, &view(availability, &[]), entrance);
            events.iter().map(|event| format!("{} {}", event.channel, event.text)).collect()
        };
        assert_eq!(
            texts(Availability::Ready, ListenerKind::tls(Port::Client)),
            [
                "+sdown master cache 10.0.0.1 6380",
                "+switch-master cache 10.0.0.1 6380 10.0.0.2 6380"
            ]
        );
        assert_eq!(texts(Availability::Stopping, PLAIN), ["+sdown master cache 10.0.0.1 6379"]);
    }

    #[test]
    fn a_catch_all_pattern_gets_events_only_on_the_sentinel_port() {
        assert!(receives(ChannelKind::Pattern, b"[-+]sdown", DOWN, PLAIN));
        assert!(receives(ChannelKind::Pattern, b"*", DOWN, ListenerKind::SENTINEL));
        assert!(!receives(ChannelKind::Pattern, b"*", DOWN, PLAIN));
    }
}
