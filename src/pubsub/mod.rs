//! Pub/sub at one node: which of its clients listen to which channels.
//!
//! A message goes into the mailbox of each client that listens (`mailbox`). The connection of the
//! client takes it from there. So whoever publishes waits for nobody.
//!
//! What happens to keys comes to clients in the same way: as notifications, and to those
//! that keep values themselves (`tracked`). A program that embeds the node hears it too (`feed`).

mod key_events;
mod mailbox;
mod replies;
mod tracking;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use tokio::sync::Notify;

use key_events::Feed;
pub use key_events::{KeyEvent, KeyEvents};
pub use mailbox::{Mail, Mailbox};
pub use replies::Answers;
pub(crate) use tracking::INVALIDATE;
pub use tracking::ToldTo;
use tracking::Tracked;

use crate::command::glob;
use crate::resp::{Encoder, Proto};
use crate::runtime::tasks::lock;
use crate::types::channel::{ByKind, ChannelKind};
use crate::types::{Db, Event, Notices};

/// Who listens to a name, by the number of the client.
type Listeners = BTreeMap<u64, Arc<Mailbox>>;

/// The channels to which clients of this node listen.
#[derive(Debug, Default)]
pub struct Channels {
    names: Mutex<ByKind<BTreeMap<Bytes, Listeners>>>,
    /// Who keeps which keys.
    tracked: Tracked,
    /// The bits of [`Notices`].
    notices: AtomicU16,
    /// For the program that embeds the node.
    feed: Feed,
    /// Told when somebody may want to hear events.
    asked: Notify,
}

impl Channels {
    /// The owner of a mailbox hears what is published under a name from now on.
    pub fn listen(&self, kind: ChannelKind, name: &Bytes, mailbox: &Arc<Mailbox>) {
        let mut channels = lock(&self.names);
        let listeners = channels.of_mut(kind).entry(name.clone()).or_default();
        listeners.insert(mailbox.client(), Arc::clone(mailbox));
    }

    /// The owner of a mailbox does not want to hear a name any more.
    pub fn leave(&self, kind: ChannelKind, name: &[u8], mailbox: &Mailbox) {
        let mut channels = lock(&self.names);
        let channels = channels.of_mut(kind);
        if let Some(listeners) = channels.get_mut(name) {
            listeners.remove(&mailbox.client());
            if listeners.is_empty() {
                channels.remove(name);
            }
        }
    }

    /// Gives a message to everyone who listens. Who listens to a channel and to a pattern gets it
    /// twice, as in Redis. Says how many messages that were.
    pub fn deliver(&self, kind: ChannelKind, channel: &[u8], message: &[u8]) -> usize {
        let channels = lock(&self.names);
        let word: &[u8] = if kind == ChannelKind::Shard { b"smessage" } else { b"message" };
        let listeners = channels.of(kind).get(channel);
        let mut heard = listeners.map_or(0, |to| tell(to, &[word, channel, message]));
        if kind == ChannelKind::Plain {
            let patterns = channels.of(ChannelKind::Pattern).iter();
            for (pattern, to) in patterns.filter(|(pattern, _)| glob::matches(pattern, channel)) {
                heard += tell(to, &[b"pmessage", pattern, channel, message]);
            }
        }
        heard
    }

    /// How many messages one would be that was given to everyone who listens.
    pub fn hearers(&self, kind: ChannelKind, channel: &[u8]) -> usize {
        let channels = lock(&self.names);
        let heard = channels.of(kind).get(channel).map_or(0, BTreeMap::len);
        if kind == ChannelKind::Shard {
            return heard;
        }
        let patterns = channels.of(ChannelKind::Pattern).iter();
        let matching = patterns.filter(|(pattern, _)| glob::matches(pattern, channel));
        heard + matching.map(|(_, to)| to.len()).sum::<usize>()
    }

    /// The names of a kind to which somebody listens, and that match a pattern if there is one.
    pub fn names(&self, kind: ChannelKind, pattern: Option<&[u8]>) -> Vec<Bytes> {
        let channels = lock(&self.names);
        let names = channels.of(kind).keys();
        let wanted = |name: &&Bytes| pattern.is_none_or(|pattern| glob::matches(pattern, name));
        names.filter(wanted).cloned().collect()
    }

    /// How many names of a kind have listeners.
    pub fn count(&self, kind: ChannelKind) -> usize {
        lock(&self.names).of(kind).len()
    }

    /// How many clients listen to a name.
    pub fn listeners(&self, kind: ChannelKind, name: &[u8]) -> usize {
        lock(&self.names).of(kind).get(name).map_or(0, BTreeMap::len)
    }
}

/// What happens to keys.
impl Channels {
    /// A client keeps values from now on. With prefixes it is told of all keys that begin with one
    /// of them, without any of those that it reads.
    pub fn track(&self, client: u64, to: ToldTo, prefixes: Vec<Bytes>) {
        self.tracked.begin(client, to, prefixes);
        self.asked.notify_one();
    }

    /// A client keeps nothing any more.
    pub fn untrack(&self, client: u64) {
        self.tracked.end(client);
    }

    /// A client is about to read a key that it will keep.
    pub fn keeps(&self, client: u64, name: &[u8]) {
        self.tracked.note(client, name, &|other, name| self.tell_other(other, name));
    }

    /// A client that keeps values is about to change a key. It hears so with the answer, as in
    /// Redis: the event of the key comes later.
    pub fn writes(&self, name: &[u8]) {
        self.tracked.change(name, &|other, name| self.tell_other(other, name));
    }

    /// How many clients keep values, and how many keys those have read.
    pub fn tracked(&self) -> (usize, usize) {
        self.tracked.counts()
    }

    /// How many prefixes clients of [`Self::track`] follow.
    pub fn tracked_prefixes(&self) -> usize {
        self.tracked.prefixes()
    }

    /// Tells a client what another one is to forget.
    fn tell_other(&self, client: u64, name: Option<&[u8]>) {
        let names = lock(&self.names);
        let listeners = names.of(ChannelKind::Plain).get(INVALIDATE);
        if let Some(mailbox) = listeners.and_then(|listeners| listeners.get(&client)) {
            tracking::forget(mailbox, name);
        }
    }

    /// Which events are published.
    pub fn notices(&self) -> Notices {
        Notices::from_bits(self.notices.load(Ordering::Relaxed))
    }

    /// Publishes these events from now on.
    pub fn set_notices(&self, notices: Notices) {
        self.notices.store(notices.bits(), Ordering::Relaxed);
        self.asked.notify_one();
    }

    /// Whether any client wants to hear what happens to keys.
    pub fn want_events(&self) -> bool {
        // Also while nobody listens to notifications: what comes after SUBSCRIBE must be heard.
        self.tracked.is_used() || self.notices().are_on() || self.feed.is_read()
    }

    /// What happens to keys from now on.
    pub fn events(&self) -> KeyEvents {
        let events = self.feed.read();
        self.asked.notify_one();
        events
    }

    /// Waits until any client wants to hear what happens to keys.
    pub async fn events_wanted(&self) {
        while !self.want_events() {
            self.asked.notified().await;
        }
    }

    /// Tells the clients of this node what happened to a key.
    pub fn tell_event(&self, event: Event, db: u8, name: &[u8]) {
        self.tracked.change(name, &|other, name| self.tell_other(other, name));
        for (channel, message) in self.notices().of(event, db, name) {
            self.deliver(ChannelKind::Plain, &channel, &message);
        }
        if let Some(db) = Db::new(db) {
            self.feed.tell(event, db, name);
        }
    }

    /// Events were missed: anything may have changed.
    pub fn miss_events(&self) {
        self.feed.miss();
        self.tracked.forget(&|other, name| self.tell_other(other, name));
    }
}

/// Puts a message into mailboxes; says into how many. It is encoded once for each protocol.
fn tell(to: &Listeners, parts: &[&[u8]]) -> usize {
    let (mut resp2, mut resp3, mut heard) = (None, None, 0);
    for mailbox in to.values().filter(|mailbox| !mailbox.is_over()) {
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
        heard += usize::from(mailbox.put(message.clone()));
    }
    heard
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(mail: Mail) -> String {
        let Mail::Messages(messages) = mail else { panic!("{mail:?}") };
        String::from_utf8(messages.concat()).unwrap().replace("\r\n", " ")
    }

    #[test]
    fn who_listens_gets_messages_in_their_order() {
        let (channels, all) = (Channels::default(), usize::MAX);
        let [one, other] = [1, 2].map(|client| Arc::new(Mailbox::new(client, all)));
        other.set_proto(Proto::Resp3);
        let (name, pattern) = (Bytes::from("news"), Bytes::from("n*"));
        channels.listen(ChannelKind::Plain, &name, &one);
        channels.listen(ChannelKind::Plain, &name, &other);
        channels.listen(ChannelKind::Pattern, &pattern, &other);
        assert_eq!(channels.deliver(ChannelKind::Plain, b"news", b"a"), 3);
        assert_eq!(channels.deliver(ChannelKind::Plain, b"no", b"b"), 1);
        assert_eq!(
            channels.deliver(ChannelKind::Shard, b"news", b"c"),
            0,
            "another space of names"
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
