//! Pub/sub at one node: the subscriptions of its clients, and the delivery of messages to them.
//!
//! This crate is internal to `chickadee`, and promises no interface. It uses the messages of
//! `peer`, but sends nothing: `cluster` does that.
//!
//! A message is put into the mailbox of each subscriber (`mailbox`), and the subscriber's
//! connection takes it from there. `patterns` finds the patterns that match. `replies` answers
//! `PUBLISH` and `PUBSUB`. `summary` tells other nodes which messages this node needs. `gaps`
//! disconnects the subscribers that may have missed one.
//!
//! A *key event* reports a change to a key, such as a write or an expiry. Key events also reach
//! clients through their mailboxes: as keyspace notifications, and as invalidations for client-side
//! caching (`tracking`). A program that embeds the node can receive them too (`key_events`).

mod gaps;
mod key_events;
pub mod limits;
mod mailbox;
mod patterns;
mod replies;
pub mod summary;
mod tracking;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use chickadee_base::resp::{Encoder, Proto};
use chickadee_base::types::channel::{ByKind, ChannelKind};
use chickadee_base::types::key::is_loader_key;
use chickadee_base::types::{Db, Event, Instant, Notices, WriterTag};
use chickadee_command::glob;
use chickadee_system::runtime::tasks::lock;
use gaps::RedirectTargets;
use key_events::KeyEventSender;
pub use key_events::{KeyEvent, KeyEvents};
pub use mailbox::{Mail, Mailbox};
use patterns::PatternIndex;
pub use patterns::is_costly_pattern;
pub use replies::PubSubResult;
use summary::SharedSummary;
use tokio::sync::{Notify, watch};
pub(crate) use tracking::INVALIDATE;
use tracking::TrackingTable;
pub use tracking::{InvalidationTarget, invalidated_keys, tell_broken_redirect};

/// The subscribers of one channel or pattern, by client id.
type Subscribers = BTreeMap<u64, Arc<Mailbox>>;

/// The subscribers of all channels and patterns.
#[derive(Debug, Default)]
struct SubscriberTable {
    by_name: ByKind<BTreeMap<Bytes, Subscribers>>,
    patterns: PatternIndex,
}

impl SubscriberTable {
    const fn of(&self, kind: ChannelKind) -> &BTreeMap<Bytes, Subscribers> {
        self.by_name.of(kind)
    }

    /// Iterates over the subscribers that a message reaches: those of the channel itself, and then
    /// those of each matching pattern, with that pattern.
    fn receivers(
        &self,
        kind: ChannelKind,
        channel: &[u8],
    ) -> impl Iterator<Item = (Option<&Bytes>, &Subscribers)> {
        let direct = self.of(kind).get(channel).map(|to| (None, to));
        let patterns =
            if kind == ChannelKind::Plain { self.patterns.matching(channel) } else { Vec::new() };
        let by_pattern = patterns.into_iter().filter_map(move |pattern| {
            Some((Some(pattern), self.of(ChannelKind::Pattern).get(pattern)?))
        });
        direct.into_iter().chain(by_pattern)
    }
}

/// The subscriptions of this node's clients.
#[derive(Debug, Default)]
pub struct Channels {
    names: Mutex<SubscriberTable>,
    /// The summary of `names` for other nodes.
    summary: SharedSummary,
    /// The keys that clients cache.
    tracked: TrackingTable,
    redirect_targets: RedirectTargets,
    /// The bits of [`Notices`].
    notices: AtomicU16,
    /// The key events for a program that embeds the node.
    feed: KeyEventSender,
    /// Notified when [`Self::want_events`] may have become true.
    interest_changed: Notify,
    /// Whether this node reads the events of all nodes.
    is_reading: watch::Sender<bool>,
}

impl Channels {
    /// Subscribes the owner of `mailbox` to a channel or pattern.
    pub fn listen(&self, kind: ChannelKind, name: &Bytes, mailbox: &Arc<Mailbox>) {
        let SubscriberTable { by_name, patterns } = &mut *lock(&self.names);
        let listeners = by_name.of_mut(kind).entry(name.clone()).or_default();
        if listeners.is_empty() {
            self.summary.add(kind, name);
            if kind == ChannelKind::Pattern {
                patterns.insert(name);
            }
        }
        listeners.insert(mailbox.client(), Arc::clone(mailbox));
    }

    /// Unsubscribes the owner of `mailbox` from a channel or pattern.
    pub fn leave(&self, kind: ChannelKind, name: &[u8], mailbox: &Mailbox) {
        let SubscriberTable { by_name, patterns } = &mut *lock(&self.names);
        let channels = by_name.of_mut(kind);
        if let Some(listeners) = channels.get_mut(name) {
            listeners.remove(&mailbox.client());
            if listeners.is_empty() {
                channels.remove(name);
                self.summary.note_removal();
                if kind == ChannelKind::Pattern {
                    patterns.remove(name);
                }
            }
        }
    }

    /// Delivers a message to all subscribers, and returns the number of deliveries. As in Redis, a
    /// client that subscribes to both the channel and a matching pattern gets it twice.
    pub fn deliver(&self, kind: ChannelKind, channel: &[u8], message: &[u8]) -> usize {
        self.deliver_if(kind, channel, message, |_| true)
    }

    fn deliver_if(
        &self,
        kind: ChannelKind,
        channel: &[u8],
        message: &[u8],
        wants: impl Fn(&Mailbox) -> bool + Copy,
    ) -> usize {
        let channels = lock(&self.names);
        let word: &[u8] = if kind == ChannelKind::Shard { b"smessage" } else { b"message" };
        let mut delivered = 0;
        for (pattern, to) in channels.receivers(kind, channel) {
            delivered += match pattern {
                None => send_to_all(to, &[word, channel, message], wants),
                Some(pattern) => send_to_all(to, &[b"pmessage", pattern, channel, message], wants),
            };
        }
        delivered
    }

    /// Returns the number of deliveries that a message on `channel` would cause.
    pub fn hearers(&self, kind: ChannelKind, channel: &[u8]) -> usize {
        lock(&self.names).receivers(kind, channel).map(|(_, to)| to.len()).sum()
    }

    /// Measures the lag of a channel's subscribers, so that it is known before a message waits.
    pub fn measure_lags(&self, kind: ChannelKind, channel: &[u8], now: Instant) {
        let channels = lock(&self.names);
        for mailbox in channels.receivers(kind, channel).flat_map(|(_, to)| to.values()) {
            mailbox.measure_lag(now);
        }
    }

    /// Returns the mailboxes that should drain before a message of `bytes` bytes is delivered.
    pub fn crowded(&self, kind: ChannelKind, channel: &[u8], bytes: usize) -> Vec<Arc<Mailbox>> {
        let channels = lock(&self.names);
        let mailboxes: Vec<_> =
            channels.receivers(kind, channel).flat_map(|(_, to)| to.values()).collect();
        for mailbox in &mailboxes {
            mailbox.share_with(mailboxes.len());
        }
        mailboxes.into_iter().filter(|mailbox| mailbox.is_crowded(bytes)).cloned().collect()
    }

    /// Returns the channels or patterns of this kind that have subscribers and match `pattern`, if
    /// given.
    pub fn names(&self, kind: ChannelKind, pattern: Option<&[u8]>) -> Vec<Bytes> {
        let channels = lock(&self.names);
        let names = channels.of(kind).keys();
        let wanted = |name: &&Bytes| pattern.is_none_or(|pattern| glob::matches(pattern, name));
        names.filter(wanted).cloned().collect()
    }

    /// Returns the number of channels or patterns of this kind that have subscribers.
    pub fn count(&self, kind: ChannelKind) -> usize {
        lock(&self.names).of(kind).len()
    }

    /// Returns the number of subscribers of a channel or pattern.
    pub(crate) fn listeners(&self, kind: ChannelKind, name: &[u8]) -> usize {
        lock(&self.names).of(kind).get(name).map_or(0, BTreeMap::len)
    }
}

/// Key events and client-side caching.
impl Channels {
    /// Starts tracking for a client. With `prefixes` (*broadcast mode*), it gets invalidations for
    /// all keys that begin with one of them; without, for the keys that it reads.
    pub fn track(&self, client: u64, to: InvalidationTarget, prefixes: Vec<Bytes>) {
        self.tracked.begin(client, to, prefixes);
        self.interest_changed.notify_one();
    }

    /// Stops tracking for a client.
    pub fn untrack(&self, client: u64) {
        self.tracked.end(client);
    }

    /// Sets the tag that marks key events as caused by this tracking client's writes. An event with
    /// this tag sends that client no invalidation: the client either gets one with the reply to its
    /// write (see `writes`), or has declined it with `NOLOOP`.
    pub fn tag_writes(&self, client: u64, tag: WriterTag) {
        self.tracked.set_tag(client, tag);
    }

    /// Records that a client is about to read and cache a key. Returns whether the key was not yet
    /// tracked for that client.
    pub fn keeps(&self, client: u64, name: &[u8]) -> bool {
        self.tracked.record_read(client, name, &|other, names| self.send_redirected(other, names))
    }

    /// Undoes `keeps` for a key that the client did not read after all.
    pub fn forgets(&self, client: u64, name: &[u8]) {
        self.tracked.forget(client, name);
    }

    /// Sends a tracking client invalidations for those of `names` that it tracks, without waiting
    /// for a key event. For the client's own write, the invalidation thus arrives with the reply,
    /// as in Redis; the write's key event would arrive only after the reply.
    pub fn writes(&self, client: u64, names: &[&[u8]]) {
        self.tracked.invalidate_at(client, names, &|to, names| self.send_redirected(to, names));
    }

    /// Returns the number of tracking clients and the number of tracked keys.
    pub fn tracked(&self) -> (usize, usize) {
        self.tracked.counts()
    }

    /// Returns the number of distinct prefixes passed to [`Self::track`] that are in use.
    pub fn tracked_prefixes(&self) -> usize {
        self.tracked.prefixes()
    }

    /// Delivers an invalidation that a tracking client of another node has redirected.
    pub fn receive_redirected(&self, mailbox: &Mailbox, keys: Option<&[Bytes]>) {
        match mailbox.proto() {
            Proto::Resp3 => tracking::send_to_target(mailbox, keys),
            Proto::Resp2 => self.send_redirected(mailbox.client(), keys),
        }
    }

    /// Sends an invalidation to `client`, which a tracking client has named in
    /// `CLIENT TRACKING REDIRECT`. It is sent only if `client` subscribes to the invalidation
    /// channel.
    fn send_redirected(&self, client: u64, keys: Option<&[Bytes]>) {
        let names = lock(&self.names);
        let listeners = names.of(ChannelKind::Plain).get(INVALIDATE);
        if let Some(mailbox) = listeners.and_then(|listeners| listeners.get(&client)) {
            tracking::send_to_target(mailbox, keys);
        }
    }

    /// Returns the classes of events that are published as keyspace notifications.
    pub fn notices(&self) -> Notices {
        Notices::from_bits(self.notices.load(Ordering::Relaxed))
    }

    /// Sets the classes of events that are published as keyspace notifications.
    pub fn set_notices(&self, notices: Notices) {
        self.notices.store(notices.bits(), Ordering::Relaxed);
        self.interest_changed.notify_one();
    }

    /// Returns whether this node has any consumer of key events.
    pub fn want_events(&self) -> bool {
        // Enabled keyspace notifications count as a consumer even without subscribers. Events must
        // already be collected when a client subscribes, or it would miss the first ones.
        self.tracked.is_used() || self.notices().are_on() || self.feed.has_subscribers()
    }

    /// Subscribes to key events from now on.
    pub fn events(&self) -> KeyEvents {
        let events = self.feed.subscribe();
        self.interest_changed.notify_one();
        events
    }

    /// Ends the streams of [`Self::events`].
    pub fn close_event_streams(&self) {
        self.feed.close();
    }

    /// Returns whether a client of this node caches keys.
    pub fn has_trackers(&self) -> bool {
        self.tracked.is_used()
    }

    /// Waits until this node has a consumer of key events.
    pub async fn events_wanted(&self) {
        while !self.want_events() {
            self.interest_changed.notified().await;
        }
    }

    /// Delivers a key event of this node (`is_own`) or of another to the consumers at this node.
    /// Call [`Self::end_events`] after each batch of events.
    pub fn tell_event(
        &self,
        is_own: bool,
        event: Event,
        db: u8,
        name: &[u8],
        writer: Option<WriterTag>,
    ) {
        self.tracked
            .invalidate(db, name, writer, &|other, names| self.send_redirected(other, names));
        if is_loader_key(name) {
            return;
        }
        for (channel, message) in self.notices().of(event, db, name) {
            let wants = |mailbox: &Mailbox| {
                (is_own || !mailbox.skips_remote_events()) && mailbox.shows_key(db, name)
            };
            self.deliver_if(ChannelKind::Plain, &channel, &message, wants);
        }
        if let Some(db) = Db::from_number(db) {
            self.feed.send(event, db, name);
        }
    }

    /// Sends the invalidations that the events so far have caused in broadcast mode.
    pub fn end_events(&self) {
        self.tracked.send_broadcasts(&|other, names| self.send_redirected(other, names));
    }

    /// Returns whether the events must still be read. If not, records that the reading ends.
    pub fn continue_reading(&self) -> bool {
        let mut is_wanted = false;
        // Decided under the lock, so that no new client relies on a reading that is ending.
        self.is_reading.send_if_modified(|is_reading| {
            is_wanted = self.want_events();
            *is_reading &= is_wanted;
            false
        });
        is_wanted
    }

    /// Records that this node now receives the events of all nodes.
    pub fn confirm_reading(&self) {
        self.is_reading.send_if_modified(|is_reading| !std::mem::replace(is_reading, true));
    }

    /// Returns a future that waits for [`Self::confirm_reading`], unless that has been called.
    pub fn await_reading(&self) -> Option<impl Future<Output = ()> + use<>> {
        let mut is_reading = self.is_reading.subscribe();
        let must_wait = !*is_reading.borrow();
        must_wait.then_some(async move {
            let _the_node_may_stop = is_reading.wait_for(|is_reading| *is_reading).await;
        })
    }

    /// Reports that events were missed, so any key may have changed. Clients expect the null
    /// invalidation only for a flush, so each tracked key is named. The keys of a client in
    /// broadcast mode are unknown, so it is disconnected.
    pub fn miss_events(&self) {
        self.feed.send_missed();
        self.invalidate_reads();
        // Until the reading has begun, no client has the reply to its `CLIENT TRACKING`.
        if *self.is_reading.borrow() {
            self.tracked.disconnect_broadcasts();
        }
    }

    /// Invalidates each key that a client has read.
    pub fn invalidate_reads(&self) {
        self.tracked.invalidate_reads(&|other, names| self.send_redirected(other, names));
    }

    /// Tells a tracking client to drop its whole cache.
    pub fn invalidate_cache(&self, client: u64) {
        self.tracked.invalidate_all_at(client, &|other, names| self.send_redirected(other, names));
    }

    /// Disconnects a tracking client whose cached keys are unknown, so that it drops its cache.
    pub fn disconnect_tracker(&self, client: u64) {
        self.tracked.disconnect(client);
    }

    /// Reports a flush to all tracking clients.
    pub fn tell_flush(&self) {
        self.feed.send_missed();
        self.tracked.invalidate_all(&|other, names| self.send_redirected(other, names));
    }
}

/// Puts a message into mailboxes, and returns the number that accepted it. The message is encoded
/// once per protocol.
fn send_to_all(to: &Subscribers, parts: &[&[u8]], wants: impl Fn(&Mailbox) -> bool) -> usize {
    let mut resp2 = None;
    let mut resp3 = None;
    let mut receivers = 0;
    for mailbox in to.values().filter(|mailbox| wants(mailbox) && !mailbox.has_overflowed()) {
        let proto = mailbox.proto();
        let encoded = if proto == Proto::Resp2 { &mut resp2 } else { &mut resp3 };
        let message = encoded.get_or_insert_with(|| {
            let mut out = Vec::with_capacity(parts.iter().map(|part| part.len() + 16).sum());
            let mut encoder = Encoder::new(&mut out, proto);
            encoder.push(parts.len());
            for part in parts {
                encoder.bulk(part);
            }
            Bytes::from(out)
        });
        receivers += usize::from(mailbox.put(message.clone()));
    }
    receivers
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(mail: Mail) -> String {
        let Mail::Messages(messages) = mail else { panic!("{mail:?}") };
        String::from_utf8(messages.concat()).unwrap().replace("\r\n", " ")
    }

    #[test]
    fn subscribers_get_messages_in_order() {
        let channels = Channels::default();
        let all = usize::MAX;
        let [one, other] = [1, 2].map(|client| Arc::new(Mailbox::new(client, all)));
        other.set_proto(Proto::Resp3);
        let name = Bytes::from("news");
        let pattern = Bytes::from("n*");
        channels.listen(ChannelKind::Plain, &name, &one);
        channels.listen(ChannelKind::Plain, &name, &other);
        channels.listen(ChannelKind::Pattern, &pattern, &other);
        assert_eq!(channels.deliver(ChannelKind::Plain, b"news", b"a"), 3);
        assert_eq!(channels.deliver(ChannelKind::Plain, b"no", b"b"), 1);
        assert_eq!(
            channels.deliver(ChannelKind::Shard, b"news", b"c"),
            0,
            "shard channels have a separate namespace"
        );
        assert_eq!(text(one.take(all)), "*3 $7 message $4 news $1 a ");
        let expected = ">3 $7 message $4 news $1 a >4 $8 pmessage $2 n* $4 news $1 a \
                        >4 $8 pmessage $2 n* $2 no $1 b ";
        assert_eq!(text(other.take(all)), expected);
        assert_eq!(channels.names(ChannelKind::Plain, Some(b"n?ws")), std::slice::from_ref(&name));
        channels.leave(ChannelKind::Plain, &name, &one);
        channels.leave(ChannelKind::Plain, &name, &other);
        assert_eq!(channels.count(ChannelKind::Plain), 0);
        assert_eq!(channels.listeners(ChannelKind::Pattern, &pattern), 1);
    }
}
