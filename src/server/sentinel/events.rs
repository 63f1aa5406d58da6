//! Publishes `+sdown` and `+switch-master` when a client's master changes.
//!
//! Clients follow any such event, so each gets only those about its own master. The events
//! therefore bypass `pubsub`. The masters are checked only while a client listens.
//!
//! Jedis depends on these events. On the client port, a pattern that begins with `*` gets these
//! messages only in Lettuce.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::resp::Encoder;
use chickadee_base::types::HostPort;
use chickadee_base::types::channel::ChannelKind;
use chickadee_command::glob;
use chickadee_pubsub::Channels;
use chickadee_system::runtime::clock::sleep_until;
use chickadee_system::runtime::tasks::{Stop, lock};
use tokio::sync::Notify;

use crate::clients::Client;
use crate::sentinel::masters::{ClientBucket, Masters};
use crate::{Backend, Port, Server};

const DOWN: &str = "+sdown";
const SWITCH: &str = "+switch-master";

/// How often the nodes are checked while a client listens.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The clients that listen for Sentinel events.
#[derive(Debug, Default)]
pub(crate) struct SentinelEvents {
    /// The listening clients, by id.
    listeners: Mutex<BTreeMap<u64, Listener>>,
    /// Notified when a client starts to listen.
    has_listener: Notify,
    /// The subscriptions on the sentinel port. They have a separate table, so that messages which
    /// clients send with `PUBLISH` do not reach them.
    channels: Arc<Channels>,
    /// Whether some clients may have found this node through Sentinel.
    is_in_use: AtomicBool,
}

/// A client that has subscribed to Sentinel events.
#[derive(Debug)]
struct Listener {
    client: Weak<Client>,
    bucket: ClientBucket,
    /// The master that the client is assumed to use.
    master: Option<HostPort>,
    /// Whether its subscription may be an application's catch-all pattern. It then gets events only
    /// once its address has asked for the master.
    is_tentative: bool,
}

/// A message on one of the Sentinel channels.
struct SentinelEvent {
    channel: &'static str,
    text: String,
}

/// Returns the events for a change of the master from `old` to `new`.
fn events_of(service: &str, [old, new]: &[HostPort; 2]) -> [SentinelEvent; 2] {
    let old = format!("{service} {} {}", old.host, old.port);
    [
        SentinelEvent { channel: DOWN, text: format!("master {old}") },
        SentinelEvent { channel: SWITCH, text: format!("{old} {} {}", new.host, new.port) },
    ]
}

/// Returns whether a pattern may be an application's, which expects no Sentinel events.
fn is_catch_all(name: &[u8], client: &Client) -> bool {
    name.starts_with(b"*") && !client.entrance().sentinel
}

/// Returns whether a subscription gets the events of `channel`. A catch-all pattern gets them only
/// in Lettuce, which listens to sentinels in that way.
fn receives(kind: ChannelKind, name: &[u8], channel: &str, client: &Client) -> bool {
    let is_lettuce =
        || client.entrance().port == Port::Client && client.info().library.starts_with(b"Lettuce");
    match kind {
        ChannelKind::Plain => name == channel.as_bytes(),
        ChannelKind::Pattern => {
            glob::matches(name, channel.as_bytes()) && (!is_catch_all(name, client) || is_lettuce())
        }
        ChannelKind::Shard => false,
    }
}

/// Sends an event to each of the client's subscriptions that gets it.
fn deliver(event: &SentinelEvent, client: &Client) {
    let subscriptions = client.subscriptions();
    let Some((_, mailbox)) = &subscriptions.delivery else { return };
    for kind in [ChannelKind::Plain, ChannelKind::Pattern] {
        let is_wanted = |name: &&Bytes| receives(kind, name, event.channel, client);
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
    pub(crate) const fn channels(&self) -> &Arc<Channels> {
        &self.channels
    }

    /// Records that Sentinel is in use.
    pub(crate) fn note_use(&self) {
        self.is_in_use.store(true, Ordering::Relaxed);
    }

    /// Returns whether a node in a minority closes a connection to `port` after it has refused a
    /// command. It does so on the client port if Sentinel is in use, because most Sentinel clients
    /// ask for another master only when their connection ends. This affects all clients of that
    /// port, because Sentinel clients cannot be distinguished from the others.
    #[cold]
    pub(crate) fn closes_after_refusal(&self, port: Port) -> bool {
        port == Port::Client && self.is_in_use.load(Ordering::Relaxed)
    }

    /// Registers `client` as a listener if one of its new subscriptions gets Sentinel events.
    pub(crate) fn note_subscriptions(
        &self,
        client: &Arc<Client>,
        kind: ChannelKind,
        names: &[&[u8]],
        backend: &dyn Backend,
    ) {
        let is_for_events = |name: &&&[u8]| {
            [DOWN, SWITCH].iter().any(|channel| receives(kind, name, channel, client))
        };
        let mut names = names.iter().filter(is_for_events).peekable();
        if names.peek().is_none() {
            return;
        }
        let is_tentative = names.all(|name| is_catch_all(name, client));
        let masters = backend.sentinel_masters();
        let bucket = ClientBucket::of(client.from().ip(), client.is_tls(), &masters.view);
        let master =
            masters.endpoint(bucket).filter(|_| !is_tentative || masters.is_in_use(bucket));
        let listener = Listener { client: Arc::downgrade(client), bucket, master, is_tentative };
        lock(&self.listeners).entry(client.id()).or_insert(listener).is_tentative &= is_tentative;
        self.has_listener.notify_one();
    }
}

impl Server {
    /// Declares that clients use Sentinel, even if none has asked this node.
    pub fn expect_sentinel_clients(&self) {
        self.sentinel.note_use();
    }

    /// Publishes Sentinel events until `stop` is signalled.
    pub async fn run_sentinel<B: Backend>(self: Arc<Self>, backend: Arc<B>, mut stop: Stop) {
        loop {
            let buckets = self.unsettled_sentinel_buckets(|| backend.sentinel_masters());
            if !buckets.is_empty() {
                stop.until(backend.confirm_masters(buckets.clone())).await;
                self.publish_sentinel_events(&backend.sentinel_masters(), &buckets);
            }
            let is_heard = !lock(&self.sentinel.listeners).is_empty();
            let next = self.clock.now() + CHECK_INTERVAL;
            tokio::select! {
                biased;
                () = stop.stopped() => return,
                () = sleep_until(&*self.clock, next), if is_heard => {}
                () = self.sentinel.has_listener.notified(), if !is_heard => {}
            }
        }
    }

    /// Returns the buckets of the listeners whose master has changed or needs a check, ascending.
    pub fn unsettled_sentinel_buckets(
        &self,
        masters: impl FnOnce() -> Masters,
    ) -> Vec<ClientBucket> {
        let mut listeners = lock(&self.sentinel.listeners);
        listeners.retain(|_, listener| listener.client.strong_count() > 0);
        if listeners.is_empty() {
            return Vec::new();
        }
        let masters = masters();
        let mut states = BTreeMap::new();
        let mut buckets = BTreeSet::new();
        for listener in listeners.values() {
            let bucket = listener.bucket;
            let state = || (masters.endpoint(bucket), masters.is_settled(bucket));
            let (master, is_settled) = &*states.entry(bucket).or_insert_with(state);
            let is_heard = !listener.is_tentative || masters.is_in_use(bucket);
            if is_heard && master.is_some() && (*master != listener.master || !*is_settled) {
                buckets.insert(bucket);
            }
        }
        buckets.into_iter().collect()
    }

    /// Tells the listeners in `buckets`, whose masters have been confirmed, of any change.
    pub fn publish_sentinel_events(&self, masters: &Masters, buckets: &[ClientBucket]) {
        let mut changes = Vec::new();
        for listener in lock(&self.sentinel.listeners).values_mut() {
            if buckets.binary_search(&listener.bucket).is_ok()
                && let Some(new) = masters.endpoint(listener.bucket)
                && let Some(old) = listener.master.replace(new.clone())
                && old != new
            {
                changes.extend(listener.client.upgrade().zip(Some([old, new])));
            }
        }
        for (client, change) in changes {
            for event in events_of(&masters.view.service, &change) {
                deliver(&event, &client);
            }
        }
    }
}
