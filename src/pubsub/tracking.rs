//! Client-side caching: the keys that this node's clients cache, and their invalidation. See
//! <https://redis.io/docs/latest/develop/reference/client-side-caching/>.
//!
//! A key is tracked when a client reads it. An *event* is the notice that a key has changed. As in
//! Redis, the first event of a tracked key sends an invalidation to the clients that have read it,
//! and ends the tracking of that key. In broadcast mode, the keys of the events that arrive
//! together are sent in one message for each prefix.
//!
//! A write can carry a *tag*, a number that identifies the client that made it. Its event then
//! causes no invalidation for that client. The client has already received an invalidation with the
//! write's reply, or does not want one (`NOLOOP`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;
use chickadee_base::resp::{Encoder, Proto, Reply};
use chickadee_base::types::WriterTag;
use chickadee_system::runtime::tasks::lock;

use crate::Mailbox;
use crate::limits::TRACKED_MAX;

/// The channel on which a RESP2 client receives the invalidations of another client.
pub(crate) const INVALIDATE: &[u8] = b"__redis__:invalidate";

/// The memory overhead of a tracked key, and of each of its clients, in bytes.
const ENTRY_OVERHEAD: usize = 96;
/// The number of keys removed per lock acquisition when a client stops tracking.
const REMOVAL_BATCH: usize = 1_000;

/// The number of unsent broadcast keys, over all clients, at which they are sent.
const BROADCAST_BATCH: usize = 4_096;

/// The tracking clients and their keys.
#[derive(Debug, Default)]
pub(super) struct TrackingTable {
    state: Mutex<TrackingState>,
    /// The numbers of clients and keys, readable without the lock.
    clients: AtomicUsize,
    keys: AtomicUsize,
}

#[derive(Debug, Default)]
struct TrackingState {
    clients: BTreeMap<u64, TrackingClient>,
    /// The clients that cache each key.
    keys: BTreeMap<Bytes, BTreeSet<u64>>,
    /// The clients of each prefix, grouped by the length of the prefix.
    prefixes: BTreeMap<usize, BTreeMap<Bytes, BTreeSet<u64>>>,
    /// The changed keys that clients in broadcast mode have yet to be sent.
    broadcasts: BTreeSet<Broadcast>,
    /// The memory used by the tracked keys, in bytes.
    bytes: usize,
}

/// A changed key for one prefix of one client. The keys of one message sort next to each other.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Broadcast {
    client: u64,
    prefix: Bytes,
    name: Bytes,
}

/// The recipient of a client's invalidations.
#[derive(Clone, Debug)]
pub enum InvalidationTarget {
    /// The client itself, if it uses RESP3.
    Itself(Arc<Mailbox>),
    /// Another client, as long as it uses RESP3 or subscribes to [`INVALIDATE`].
    Other {
        /// The other client's id.
        client: u64,
        /// Its mailbox, which exists as long as the client does.
        mailbox: Weak<Mailbox>,
        /// The tracking client's own mailbox, for the notice that the other client has
        /// disconnected.
        own: Arc<Mailbox>,
    },
}

/// A callback that sends another client the invalidation of some keys, or of all for `None`.
pub(super) type SendRedirected<'t> = dyn Fn(u64, Option<&[Bytes]>) + 't;

/// A client that caches values.
#[derive(Debug)]
struct TrackingClient {
    to: InvalidationTarget,
    /// Prefixes whose keys are invalidated whether or not the client has read them.
    prefixes: Vec<Bytes>,
    /// The keys that it has read.
    keys: BTreeSet<Bytes>,
    /// The tag of its own writes.
    tag: Option<WriterTag>,
}

impl TrackingTable {
    /// Starts tracking for a client. With `prefixes`, it gets invalidations for all keys that begin
    /// with one of them; without, for the keys that it reads. A client that is already tracked
    /// retains its keys, and `prefixes` must include its former ones.
    pub(super) fn begin(&self, client: u64, to: InvalidationTarget, prefixes: Vec<Bytes>) {
        let mut state = lock(&self.state);
        for prefix in &prefixes {
            let of_length = state.prefixes.entry(prefix.len()).or_default();
            of_length.entry(prefix.clone()).or_default().insert(client);
        }
        let keys = state.clients.remove(&client).map(|keeper| keeper.keys).unwrap_or_default();
        state.clients.insert(client, TrackingClient { to, prefixes, keys, tag: None });
        self.update_counts(&state);
    }

    /// Sets the tag of a client's own writes.
    pub(super) fn set_tag(&self, client: u64, tag: WriterTag) {
        if let Some(keeper) = lock(&self.state).clients.get_mut(&client) {
            keeper.tag = Some(tag);
        }
    }

    /// Stops tracking for a client.
    pub(super) fn end(&self, client: u64) {
        let mut state = lock(&self.state);
        let Some(keeper) = state.clients.remove(&client) else { return };
        for prefix in &keeper.prefixes {
            state.leave_prefix(client, prefix);
        }
        self.update_counts(&state);
        drop(state);
        let mut keys = keeper.keys.into_iter().peekable();
        while keys.peek().is_some() {
            let mut state = lock(&self.state);
            keys.by_ref().take(REMOVAL_BATCH).for_each(|name| state.leave_key(client, &name));
            self.update_counts(&state);
        }
    }

    fn update_counts(&self, state: &TrackingState) {
        self.clients.store(state.clients.len(), Ordering::Relaxed);
        self.keys.store(state.keys.len(), Ordering::Relaxed);
    }

    /// Returns whether any client is tracked.
    pub(super) fn is_used(&self) -> bool {
        self.clients.load(Ordering::Relaxed) > 0
    }

    /// Returns the number of tracking clients and the number of tracked keys.
    pub(super) fn counts(&self) -> (usize, usize) {
        (self.clients.load(Ordering::Relaxed), self.keys.load(Ordering::Relaxed))
    }

    /// Returns the number of distinct prefixes.
    pub(super) fn prefixes(&self) -> usize {
        lock(&self.state).prefixes.values().map(BTreeMap::len).sum()
    }

    /// Records that a client is about to read a key. If the table exceeds its memory limit, other
    /// keys are invalidated. Returns whether the key was not yet tracked for that client.
    pub(super) fn record_read(
        &self,
        client: u64,
        name: &[u8],
        redirect: &SendRedirected<'_>,
    ) -> bool {
        let mut state = lock(&self.state);
        let TrackingState { clients, keys, bytes, .. } = &mut *state;
        let Some(keeper) = clients.get_mut(&client).filter(|it| !it.keys.contains(name)) else {
            return false;
        };
        let known = keys.get_key_value(name).map(|(name, _)| name.clone());
        let key = known.unwrap_or_else(|| {
            *bytes += name.len() + ENTRY_OVERHEAD;
            Bytes::copy_from_slice(name)
        });
        keeper.keys.insert(key.clone());
        keys.entry(key).or_default().insert(client);
        *bytes += ENTRY_OVERHEAD;
        while state.bytes > TRACKED_MAX {
            let last = state.keys.keys().find(|key| **key != name).cloned();
            let Some(last) = last else { break };
            state.invalidate(&last, None, redirect);
        }
        self.update_counts(&state);
        true
    }

    /// Stops tracking a key for a client, without an invalidation.
    pub(super) fn forget(&self, client: u64, name: &[u8]) {
        let mut state = lock(&self.state);
        state.take_key(client, name);
        self.update_counts(&state);
    }

    /// Invalidates a key at all clients that track it, except its `writer`. Invalidations for
    /// clients in broadcast mode are queued until [`Self::send_broadcasts`] is called or
    /// `BROADCAST_BATCH` of them are waiting. Those clients get only keys that they may read.
    pub(super) fn invalidate(
        &self,
        db: u8,
        name: &[u8],
        writer: Option<WriterTag>,
        redirect: &SendRedirected<'_>,
    ) {
        let mut state = lock(&self.state);
        state.invalidate(name, writer, redirect);
        let TrackingState { prefixes, clients, broadcasts, .. } = &mut *state;
        let of_lengths = prefixes.range(..=name.len());
        let matching =
            of_lengths.filter_map(|(length, known)| known.get_key_value(name.get(..*length)?));
        let mut shared = None;
        for (prefix, of_prefix) in matching {
            let is_told = |client: &u64| {
                clients
                    .get(client)
                    .is_some_and(|it| !it.is(writer) && it.to.own().shows_key(db, name))
            };
            for client in of_prefix.iter().copied().filter(is_told) {
                let name = shared.get_or_insert_with(|| Bytes::copy_from_slice(name)).clone();
                broadcasts.insert(Broadcast { client, prefix: prefix.clone(), name });
            }
        }
        if state.broadcasts.len() >= BROADCAST_BATCH {
            state.send_broadcasts(redirect);
        }
        self.update_counts(&state);
    }

    /// Sends each client in broadcast mode its changed keys.
    pub(super) fn send_broadcasts(&self, redirect: &SendRedirected<'_>) {
        lock(&self.state).send_broadcasts(redirect);
    }

    /// Sends one client invalidations for those of `names` that it tracks.
    pub(super) fn invalidate_at(
        &self,
        client: u64,
        names: &[&[u8]],
        redirect: &SendRedirected<'_>,
    ) {
        let mut state = lock(&self.state);
        let read: Vec<Bytes> =
            names.iter().filter_map(|name| state.take_key(client, name)).collect();
        self.update_counts(&state);
        let Some(keeper) = state.clients.get(&client) else { return };
        for name in read.chunks(1) {
            keeper.to.invalidate(Some(name), redirect);
        }
        for prefix in &keeper.prefixes {
            let matching = names.iter().filter(|name| name.starts_with(prefix));
            let matching: Vec<Bytes> = matching.map(|name| Bytes::copy_from_slice(name)).collect();
            if !matching.is_empty() {
                keeper.to.invalidate(Some(&matching), redirect);
            }
        }
    }

    /// Sends one client the invalidation of all keys.
    pub(super) fn invalidate_all_at(&self, client: u64, redirect: &SendRedirected<'_>) {
        if let Some(keeper) = lock(&self.state).clients.get(&client) {
            keeper.to.invalidate(None, redirect);
        }
    }

    /// Sends every client the invalidation of all keys.
    pub(super) fn invalidate_all(&self, redirect: &SendRedirected<'_>) {
        for (to, _) in self.take_reads() {
            to.invalidate(None, redirect);
        }
    }

    /// Sends every client the invalidation of each key that it has read. Each has a message of its
    /// own, as clients expect outside broadcast mode.
    pub(super) fn invalidate_reads(&self, redirect: &SendRedirected<'_>) {
        for (to, names) in self.take_reads() {
            for name in names {
                to.invalidate(Some(&[name]), redirect);
            }
        }
    }

    /// Stops tracking all keys, and returns those of each client.
    fn take_reads(&self) -> Vec<(InvalidationTarget, BTreeSet<Bytes>)> {
        let mut state = lock(&self.state);
        let clients = state.clients.values_mut();
        let reads = clients.map(|it| (it.to.clone(), std::mem::take(&mut it.keys))).collect();
        let keys = std::mem::take(&mut state.keys);
        state.bytes = 0;
        self.update_counts(&state);
        drop(state);
        // Freeing the keys takes a while, so do it outside the lock.
        drop(keys);
        reads
    }

    pub(super) fn disconnect(&self, client: u64) {
        if let Some(keeper) = lock(&self.state).clients.get(&client) {
            keeper.to.disconnect();
        }
    }

    /// Disconnects the clients in broadcast mode.
    pub(super) fn disconnect_broadcasts(&self) {
        let state = lock(&self.state);
        for keeper in state.clients.values().filter(|it| !it.prefixes.is_empty()) {
            keeper.to.disconnect();
        }
    }
}

impl TrackingState {
    /// Sends the invalidation of a key to the clients that have read it, except its `writer`, and
    /// stops tracking it for them.
    fn invalidate(
        &mut self,
        name: &[u8],
        writer: Option<WriterTag>,
        redirect: &SendRedirected<'_>,
    ) {
        let Some((name, clients)) = self.keys.remove_entry(name) else { return };
        self.bytes = self.bytes.saturating_sub(name.len() + ENTRY_OVERHEAD * (clients.len() + 1));
        for client in clients {
            match self.clients.get_mut(&client) {
                // Keep tracking the key for the writer, which may have read it again since its
                // write.
                Some(keeper) if keeper.is(writer) => {
                    self.keys.insert(name.clone(), BTreeSet::from([client]));
                    self.bytes += name.len() + 2 * ENTRY_OVERHEAD;
                }
                Some(keeper) => {
                    keeper.keys.remove(&name);
                    keeper.to.invalidate(Some(std::slice::from_ref(&name)), redirect);
                }
                None => {}
            }
        }
    }

    fn send_broadcasts(&mut self, redirect: &SendRedirected<'_>) {
        let mut all = std::mem::take(&mut self.broadcasts).into_iter().peekable();
        while let Some(Broadcast { client, prefix, name }) = all.next() {
            let is_same = |next: &Broadcast| next.client == client && next.prefix == prefix;
            let mut names = vec![name];
            names.extend(std::iter::from_fn(|| all.next_if(is_same)).map(|next| next.name));
            if let Some(keeper) = self.clients.get(&client) {
                keeper.to.invalidate(Some(&names), redirect);
            }
        }
    }

    /// Stops tracking a key for one client. Returns the key if the client had read it.
    fn take_key(&mut self, client: u64, name: &[u8]) -> Option<Bytes> {
        let name = self.clients.get_mut(&client)?.keys.take(name)?;
        self.leave_key(client, &name);
        Some(name)
    }

    /// Removes a client from the set of clients that cache a key. The caller updates the client's
    /// own set of keys.
    fn leave_key(&mut self, client: u64, name: &Bytes) {
        let Some(clients) = self.keys.get_mut(name) else { return };
        if !clients.remove(&client) {
            return;
        }
        let is_last = clients.is_empty();
        self.bytes = self.bytes.saturating_sub(ENTRY_OVERHEAD);
        if is_last {
            self.keys.remove(name);
            self.bytes = self.bytes.saturating_sub(name.len() + ENTRY_OVERHEAD);
        }
    }

    fn leave_prefix(&mut self, client: u64, prefix: &Bytes) {
        let Some(of_length) = self.prefixes.get_mut(&prefix.len()) else { return };
        if let Some(clients) = of_length.get_mut(prefix) {
            clients.remove(&client);
            if clients.is_empty() {
                of_length.remove(prefix);
            }
        }
        if of_length.is_empty() {
            self.prefixes.remove(&prefix.len());
        }
    }
}

impl TrackingClient {
    /// Returns whether this client is the writer of an event.
    fn is(&self, writer: Option<WriterTag>) -> bool {
        writer.is_some() && writer == self.tag
    }
}

impl InvalidationTarget {
    /// Returns the mailbox of the tracking client.
    fn own(&self) -> &Mailbox {
        let (Self::Itself(own) | Self::Other { own, .. }) = self;
        own
    }

    /// Closes the connections of the tracking client and of the recipient.
    fn disconnect(&self) {
        self.own().disconnect();
        if let Self::Other { mailbox, .. } = self
            && let Some(mailbox) = mailbox.upgrade()
        {
            mailbox.disconnect();
        }
    }

    /// Sends the invalidation of some keys, or of all for `None`.
    fn invalidate(&self, names: Option<&[Bytes]>, redirect: &SendRedirected<'_>) {
        let speaks_resp3 = |mailbox: &Mailbox| mailbox.proto() == Proto::Resp3;
        match self {
            Self::Itself(mailbox) if speaks_resp3(mailbox) => {
                send_invalidation(mailbox, names);
            }
            // RESP2 has no push messages.
            Self::Itself(_) => {}
            Self::Other { client, mailbox, own } => {
                match mailbox.upgrade().filter(|it| !it.is_closed()) {
                    Some(mailbox) if speaks_resp3(&mailbox) => send_to_target(&mailbox, names),
                    Some(_) => redirect(*client, names),
                    None => tell_broken_redirect(own, *client),
                }
            }
        }
    }
}

/// Tells a tracking client that `client`, the recipient of its invalidations, has disconnected.
pub fn tell_broken_redirect(own: &Mailbox, client: u64) {
    if own.proto() == Proto::Resp3 {
        let mut out = Vec::new();
        let mut message = Encoder::new(&mut out, Proto::Resp3);
        message.push(2);
        message.bulk("tracking-redir-broken");
        message.integer(i64::try_from(client).unwrap_or(i64::MAX));
        own.tell(out.into());
    }
}

/// Returns the keys of an invalidation in RESP3, or `None` if it is about all keys.
pub fn invalidated_keys(message: &[u8]) -> Option<Vec<Bytes>> {
    let (Reply::Push(mut parts), _) = Reply::decode(message).ok()?? else { return None };
    let Reply::Array(names) = parts.pop()? else { return None };
    let key = |name| if let Reply::Bulk(name) = name { Some(name.into()) } else { None };
    names.into_iter().map(key).collect()
}

/// Sends an invalidation to the target of a `REDIRECT`, which may have another user. If that may
/// not learn one of the names, the target is told to drop its whole cache.
pub(super) fn send_to_target(mailbox: &Mailbox, names: Option<&[Bytes]>) {
    let visibility = mailbox.visibility();
    let is_shown = |name: &Bytes| visibility.as_ref().is_none_or(|it| it.shows_name(name));
    send_invalidation(mailbox, names.filter(|names| names.iter().all(is_shown)));
}

/// Puts the invalidation of some keys, or of all for `None`, into a mailbox.
fn send_invalidation(mailbox: &Mailbox, names: Option<&[Bytes]>) {
    let mut out = Vec::new();
    let proto = mailbox.proto();
    let mut message = Encoder::new(&mut out, proto);
    if proto == Proto::Resp3 {
        message.push(2);
        message.bulk("invalidate");
    } else {
        message.array(3);
        message.bulk("message");
        message.bulk(INVALIDATE);
    }
    match names {
        Some(names) => {
            message.array(names.len());
            for name in names {
                message.bulk(name);
            }
        }
        None => message.null(),
    }
    mailbox.tell(out.into());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Mail;

    fn received(mailbox: &Mailbox) -> String {
        let Mail::Messages(messages) = mailbox.take(usize::MAX) else { panic!("they were lost") };
        String::from_utf8(messages.concat()).unwrap().replace("\r\n", " ")
    }

    const NOBODY: &SendRedirected<'_> = &|_, _| {};

    fn tracking_client(
        tracked: &TrackingTable,
        client: u64,
        proto: Proto,
        prefixes: &[&str],
    ) -> Arc<Mailbox> {
        let mailbox = Arc::new(Mailbox::new(client, usize::MAX));
        mailbox.set_proto(proto);
        let prefixes = prefixes.iter().map(|it| Bytes::copy_from_slice(it.as_bytes())).collect();
        tracked.begin(client, InvalidationTarget::Itself(Arc::clone(&mailbox)), prefixes);
        mailbox
    }

    #[test]
    fn a_key_that_was_read_is_invalidated_once() {
        let tracked = TrackingTable::default();
        let mailbox = tracking_client(&tracked, 1, Proto::Resp3, &[]);
        tracked.record_read(1, b"a", NOBODY);
        tracked.record_read(1, b"b", NOBODY);
        tracked.invalidate(0, b"a", None, NOBODY);
        tracked.invalidate(0, b"a", None, NOBODY);
        tracked.invalidate(0, b"c", None, NOBODY);
        assert_eq!(received(&mailbox), ">2 $10 invalidate *1 $1 a ");
        tracked.invalidate_all(NOBODY);
        assert_eq!(received(&mailbox), ">2 $10 invalidate _ ");
        tracked.record_read(1, b"c", NOBODY);
        tracked.invalidate_reads(NOBODY);
        assert_eq!(received(&mailbox), ">2 $10 invalidate *1 $1 c ");
        tracked.invalidate_reads(NOBODY);
        assert_eq!((received(&mailbox), tracked.counts()), (String::new(), (1, 0)));
        tracked.record_read(1, b"a", NOBODY);
        tracked.end(1);
        tracked.invalidate(0, b"a", None, NOBODY);
        assert_eq!((received(&mailbox), tracked.counts()), (String::new(), (0, 0)));
    }

    #[test]
    fn invalidations_can_be_redirected() {
        let tracked = TrackingTable::default();
        let own = Arc::new(Mailbox::new(1, usize::MAX));
        let other = Mailbox::new(2, usize::MAX);
        own.set_proto(Proto::Resp3);
        let alive = Arc::new(Mailbox::new(2, usize::MAX));
        let mailbox = Arc::downgrade(&alive);
        let to = InvalidationTarget::Other { client: 2, mailbox, own: Arc::clone(&own) };
        tracked.begin(1, to, vec![Bytes::from_static(b"user:")]);
        assert_eq!(tracked.prefixes(), 1);
        let redirect = |client, name: Option<&[Bytes]>| {
            assert_eq!(client, 2);
            send_invalidation(&other, name);
        };
        tracked.invalidate(0, b"user:7", None, &redirect);
        tracked.invalidate(0, b"users", None, &redirect);
        tracked.send_broadcasts(&redirect);
        tracked.invalidate_all(&redirect);
        let expected = "*3 $7 message $20 __redis__:invalidate *1 $6 user:7 \
                        *3 $7 message $20 __redis__:invalidate $-1 ";
        assert_eq!((received(&other).as_str(), received(&own).as_str()), (expected, ""));
        alive.close();
        tracked.invalidate(0, b"user:7", None, NOBODY);
        tracked.send_broadcasts(&|_, _| panic!("it has gone"));
        assert_eq!(received(&own), ">2 $21 tracking-redir-broken :2 ");
        let own = tracking_client(&tracked, 3, Proto::Resp2, &[""]);
        tracked.invalidate(0, b"user:7", None, NOBODY);
        tracked.send_broadcasts(NOBODY);
        assert_eq!(received(&own), "", "RESP2 has no push messages");
    }

    #[test]
    fn a_broadcast_has_each_changed_key_of_a_prefix_once() {
        let tracked = TrackingTable::default();
        let mailbox = tracking_client(&tracked, 1, Proto::Resp3, &["a", "b"]);
        for name in ["a2", "b1", "a1", "c", "a2"] {
            tracked.invalidate(0, name.as_bytes(), None, NOBODY);
        }
        tracked.send_broadcasts(NOBODY);
        let expected = ">2 $10 invalidate *2 $2 a1 $2 a2 >2 $10 invalidate *1 $2 b1 ";
        assert_eq!(received(&mailbox), expected);
    }

    #[test]
    fn an_event_passes_its_writer_by_and_the_key_stays_tracked() {
        let tracked = TrackingTable::default();
        let [writer, other] = [1, 2].map(|id| tracking_client(&tracked, id, Proto::Resp3, &[]));
        tracked.set_tag(1, WriterTag(7));
        assert!(tracked.record_read(1, b"a", NOBODY) && tracked.record_read(2, b"a", NOBODY));
        tracked.invalidate(0, b"a", Some(WriterTag(7)), NOBODY);
        let told = ">2 $10 invalidate *1 $1 a ";
        assert_eq!([received(&writer), received(&other)], ["", told]);
        tracked.invalidate(0, b"a", Some(WriterTag(8)), NOBODY);
        assert_eq!([received(&writer), received(&other)], [told, ""]);
        assert_eq!(lock(&tracked.state).bytes, 0);
    }

    #[test]
    fn the_table_has_a_memory_limit() {
        let tracked = TrackingTable::default();
        let mailbox = tracking_client(&tracked, 1, Proto::Resp3, &[]);
        let name = [b'x'; 1024];
        let many = TRACKED_MAX / name.len();
        for number in 0..many {
            tracked.record_read(1, &[&number.to_le_bytes(), &name[..]].concat(), NOBODY);
        }
        let (_, left) = tracked.counts();
        assert!(left < many && left > many / 2, "{left}");
        tracked.end(1);
        assert_eq!((tracked.counts(), lock(&tracked.state).bytes), ((0, 0), 0));
        let Mail::Messages(told) = mailbox.take(usize::MAX) else { panic!("they were lost") };
        assert_eq!(told.len(), many - left, "each evicted key was invalidated");
    }

    #[test]
    fn a_client_that_begins_again_retains_its_keys() {
        let tracked = TrackingTable::default();
        tracking_client(&tracked, 1, Proto::Resp3, &[]);
        tracked.record_read(1, b"a", NOBODY);
        let mailbox = tracking_client(&tracked, 1, Proto::Resp3, &[]);
        tracked.invalidate_reads(NOBODY);
        assert_eq!(received(&mailbox), ">2 $10 invalidate *1 $1 a ");
    }
}
