//! Client-side caching: the keys that this node's clients cache, and their invalidation. See
//! <https://redis.io/docs/latest/develop/reference/client-side-caching/>.
//!
//! A key is tracked when a client reads it. As in Redis, the first event of the key sends an
//! invalidation to its clients and ends the tracking.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;

use crate::limits::TRACKED_MAX;
use crate::pubsub::Mailbox;
use crate::resp::{Encoder, Proto};
use crate::runtime::tasks::lock;

/// The channel on which a RESP2 client receives the invalidations of another client.
pub(crate) const INVALIDATE: &[u8] = b"__redis__:invalidate";

/// The memory overhead of a tracked key, and of each of its clients, in bytes.
const ENTRY_OVERHEAD: usize = 96;
/// The number of keys removed per lock acquisition when a client stops tracking.
const REMOVAL_BATCH: usize = 1_000;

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
    /// The memory used by the tracked keys, in bytes.
    bytes: usize,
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

/// A callback that sends another client the invalidation of one key, or of all keys for `None`.
pub(super) type SendRedirected<'t> = dyn Fn(u64, Option<&[u8]>) + 't;

/// A client that caches values.
#[derive(Debug)]
struct TrackingClient {
    to: InvalidationTarget,
    /// Prefixes whose keys are invalidated whether or not the client has read them.
    prefixes: Vec<Bytes>,
    /// The keys that it has read.
    keys: BTreeSet<Bytes>,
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
        state.clients.insert(client, TrackingClient { to, prefixes, keys });
        self.update_counts(&state);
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
    /// keys are invalidated.
    pub(super) fn record_read(&self, client: u64, name: &[u8], redirect: &SendRedirected<'_>) {
        let mut state = lock(&self.state);
        let TrackingState { clients, keys, bytes, .. } = &mut *state;
        let Some(keeper) = clients.get_mut(&client).filter(|it| !it.keys.contains(name)) else {
            return;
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
            state.invalidate(&last, redirect);
        }
        self.update_counts(&state);
    }

    /// Sends the invalidation of a key to all clients that track it.
    pub(super) fn invalidate(&self, name: &[u8], redirect: &SendRedirected<'_>) {
        let mut state = lock(&self.state);
        state.invalidate(name, redirect);
        let of_lengths = state.prefixes.range(..=name.len());
        let matching =
            of_lengths.filter_map(|(length, prefixes)| prefixes.get(name.get(..*length)?));
        for client in matching.flatten() {
            if let Some(keeper) = state.clients.get(client) {
                keeper.invalidate(Some(name), redirect);
            }
        }
        self.update_counts(&state);
    }

    /// Invalidates all keys at every client that may cache any.
    pub(super) fn invalidate_all(&self, redirect: &SendRedirected<'_>) {
        let mut state = lock(&self.state);
        let mut forgotten = vec![];
        for keeper in state.clients.values_mut() {
            if !keeper.prefixes.is_empty() || !keeper.keys.is_empty() {
                keeper.invalidate(None, redirect);
                forgotten.push(std::mem::take(&mut keeper.keys));
            }
        }
        let keys = std::mem::take(&mut state.keys);
        state.bytes = 0;
        self.update_counts(&state);
        drop(state);
        // Freeing them takes a while, so do it outside the lock.
        drop((keys, forgotten));
    }
}

impl TrackingState {
    /// Stops tracking a key, and sends its invalidation to the clients that have read it.
    fn invalidate(&mut self, name: &[u8], redirect: &SendRedirected<'_>) {
        let Some(clients) = self.keys.remove(name) else { return };
        self.bytes = self.bytes.saturating_sub(name.len() + ENTRY_OVERHEAD * (clients.len() + 1));
        for client in clients {
            if let Some(keeper) = self.clients.get_mut(&client) {
                keeper.keys.remove(name);
                keeper.invalidate(Some(name), redirect);
            }
        }
    }

    /// Removes a client that has stopped tracking from the clients of a key.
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
    /// Sends the invalidation of one key, or of all keys for `None`.
    fn invalidate(&self, name: Option<&[u8]>, redirect: &SendRedirected<'_>) {
        let speaks_resp3 = |mailbox: &Mailbox| mailbox.proto() == Proto::Resp3;
        match &self.to {
            InvalidationTarget::Itself(mailbox) if speaks_resp3(mailbox) => {
                send_invalidation(mailbox, name);
            }
            // RESP2 has no push messages.
            InvalidationTarget::Itself(_) => {}
            InvalidationTarget::Other { client, mailbox, own } => match mailbox.upgrade() {
                Some(mailbox) if speaks_resp3(&mailbox) => send_invalidation(&mailbox, name),
                Some(_) => redirect(*client, name),
                None if speaks_resp3(own) => {
                    let mut out = Vec::new();
                    let mut message = Encoder::new(&mut out, Proto::Resp3);
                    message.push(2);
                    message.bulk("tracking-redir-broken");
                    message.integer(i64::try_from(*client).unwrap_or(i64::MAX));
                    own.tell(out.into());
                }
                None => {}
            },
        }
    }
}

/// Puts the invalidation of one key, or of all keys for `None`, into a mailbox.
pub(super) fn send_invalidation(mailbox: &Mailbox, name: Option<&[u8]>) {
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
    match name {
        Some(name) => {
            message.array(1);
            message.bulk(name);
        }
        None => message.null(),
    }
    mailbox.tell(out.into());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pubsub::Mail;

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
        tracked.invalidate(b"a", NOBODY);
        tracked.invalidate(b"a", NOBODY);
        tracked.invalidate(b"c", NOBODY);
        assert_eq!(received(&mailbox), ">2 $10 invalidate *1 $1 a ");
        tracked.invalidate_all(NOBODY);
        assert_eq!(received(&mailbox), ">2 $10 invalidate _ ");
        tracked.invalidate_all(NOBODY);
        assert_eq!((received(&mailbox), tracked.counts()), (String::new(), (1, 0)));
        tracked.record_read(1, b"a", NOBODY);
        tracked.end(1);
        tracked.invalidate(b"a", NOBODY);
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
        let redirect = |client, name: Option<&[u8]>| {
            assert_eq!(client, 2);
            send_invalidation(&other, name);
        };
        tracked.invalidate(b"user:7", &redirect);
        tracked.invalidate(b"users", &redirect);
        tracked.invalidate_all(&redirect);
        let expected = "*3 $7 message $20 __redis__:invalidate *1 $6 user:7 \
                        *3 $7 message $20 __redis__:invalidate $-1 ";
        assert_eq!((received(&other).as_str(), received(&own).as_str()), (expected, ""));
        drop(alive);
        tracked.invalidate(b"user:7", &|_, _| panic!("it has gone"));
        assert_eq!(received(&own), ">2 $21 tracking-redir-broken :2 ");
        let own = tracking_client(&tracked, 3, Proto::Resp2, &[""]);
        tracked.invalidate(b"user:7", NOBODY);
        assert_eq!(received(&own), "", "RESP2 has no push messages");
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
        tracked.invalidate_all(NOBODY);
        assert_eq!(received(&mailbox), ">2 $10 invalidate _ ");
    }
}
