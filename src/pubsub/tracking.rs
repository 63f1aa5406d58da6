//! Client-side caching: which clients of this node keep which keys, and what they are told when
//! those change. See <https://redis.io/docs/latest/develop/reference/client-side-caching/>.
//!
//! A key is noted when a client reads it. The first event of the key tells its clients and ends the
//! note, as in Redis.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;

use crate::limits::TRACKED_MAX;
use crate::pubsub::Mailbox;
use crate::resp::{Encoder, Proto};
use crate::runtime::tasks::lock;

/// The channel on which a client of RESP2 hears what another one keeps.
pub(crate) const INVALIDATE: &[u8] = b"__redis__:invalidate";

/// What a key takes beside its name, and each of its clients.
const BESIDE: usize = 96;
/// Notes that are taken back at a time when their client has gone.
const AT_ONCE: usize = 1_000;

/// The clients that keep values, and the keys of those.
#[derive(Debug, Default)]
pub(super) struct Tracked {
    state: Mutex<State>,
    /// How many clients and keys there are, for those who must not wait.
    clients: AtomicUsize,
    keys: AtomicUsize,
}

#[derive(Debug, Default)]
struct State {
    clients: BTreeMap<u64, Keeper>,
    /// Who keeps a key.
    keys: BTreeMap<Bytes, BTreeSet<u64>>,
    /// Who is told of all keys that begin so, by the length of that.
    prefixes: BTreeMap<usize, BTreeMap<Bytes, BTreeSet<u64>>>,
    /// Bytes of the notes.
    bytes: usize,
}

/// Who is told what a client has to forget.
#[derive(Clone, Debug)]
pub enum ToldTo {
    /// The client itself, if it speaks RESP3.
    Itself(Arc<Mailbox>),
    /// Another client, while it speaks RESP3 or listens to [`INVALIDATE`].
    Other {
        /// Its number.
        client: u64,
        /// Its mailbox, which exists as long as the client does.
        mailbox: Weak<Mailbox>,
        /// Where the client itself hears that the other one has gone.
        own: Arc<Mailbox>,
    },
}

/// Tells another client to forget a key, or all.
pub(super) type TellOther<'t> = dyn Fn(u64, Option<&[u8]>) + 't;

/// A client that keeps values.
#[derive(Debug)]
struct Keeper {
    to: ToldTo,
    /// It is told of all keys that begin with one of these, whether it has read them or not.
    prefixes: Vec<Bytes>,
    /// The keys that it has read.
    keys: BTreeSet<Bytes>,
}

impl Tracked {
    /// A client keeps values from now on. With prefixes it is told of all keys that begin with one
    /// of them, without any of those that it reads. A client that was tracked already retains its
    /// keys, and `prefixes` must include its former ones.
    pub(super) fn begin(&self, client: u64, to: ToldTo, prefixes: Vec<Bytes>) {
        let mut state = lock(&self.state);
        for prefix in &prefixes {
            let of_length = state.prefixes.entry(prefix.len()).or_default();
            of_length.entry(prefix.clone()).or_default().insert(client);
        }
        let keys = state.clients.remove(&client).map(|keeper| keeper.keys).unwrap_or_default();
        state.clients.insert(client, Keeper { to, prefixes, keys });
        self.count(&state);
    }

    /// A client keeps nothing any more.
    pub(super) fn end(&self, client: u64) {
        let mut state = lock(&self.state);
        let Some(keeper) = state.clients.remove(&client) else { return };
        for prefix in &keeper.prefixes {
            state.leave_prefix(client, prefix);
        }
        self.count(&state);
        drop(state);
        let mut keys = keeper.keys.into_iter().peekable();
        while keys.peek().is_some() {
            let mut state = lock(&self.state);
            keys.by_ref().take(AT_ONCE).for_each(|name| state.leave_key(client, &name));
            self.count(&state);
        }
    }

    fn count(&self, state: &State) {
        self.clients.store(state.clients.len(), Ordering::Relaxed);
        self.keys.store(state.keys.len(), Ordering::Relaxed);
    }

    /// Whether any client keeps values.
    pub(super) fn is_used(&self) -> bool {
        self.clients.load(Ordering::Relaxed) > 0
    }

    /// How many clients keep values, and how many keys are noted.
    pub(super) fn counts(&self) -> (usize, usize) {
        (self.clients.load(Ordering::Relaxed), self.keys.load(Ordering::Relaxed))
    }

    /// How many prefixes clients follow.
    pub(super) fn prefixes(&self) -> usize {
        lock(&self.state).prefixes.values().map(BTreeMap::len).sum()
    }

    /// A client is about to read a key. If there are too many notes another key is given up: its
    /// clients are told that it changed.
    pub(super) fn note(&self, client: u64, name: &[u8], tell_other: &TellOther<'_>) {
        let mut state = lock(&self.state);
        let State { clients, keys, bytes, .. } = &mut *state;
        let Some(keeper) = clients.get_mut(&client).filter(|it| !it.keys.contains(name)) else {
            return;
        };
        let known = keys.get_key_value(name).map(|(name, _)| name.clone());
        let key = known.unwrap_or_else(|| {
            *bytes += name.len() + BESIDE;
            Bytes::copy_from_slice(name)
        });
        keeper.keys.insert(key.clone());
        keys.entry(key).or_default().insert(client);
        *bytes += BESIDE;
        while state.bytes > TRACKED_MAX {
            let last = state.keys.keys().find(|key| **key != name).cloned();
            let Some(last) = last else { break };
            state.change(&last, tell_other);
        }
        self.count(&state);
    }

    /// Tells those who keep a key that it changed.
    pub(super) fn change(&self, name: &[u8], tell_other: &TellOther<'_>) {
        let mut state = lock(&self.state);
        state.change(name, tell_other);
        let of_lengths = state.prefixes.range(..=name.len());
        let matching =
            of_lengths.filter_map(|(length, prefixes)| prefixes.get(name.get(..*length)?));
        for client in matching.flatten() {
            if let Some(keeper) = state.clients.get(client) {
                keeper.tell(Some(name), tell_other);
            }
        }
        self.count(&state);
    }

    /// Tells everyone who may keep anything to forget it.
    pub(super) fn forget(&self, tell_other: &TellOther<'_>) {
        let mut state = lock(&self.state);
        let mut forgotten = vec![];
        for keeper in state.clients.values_mut() {
            if !keeper.prefixes.is_empty() || !keeper.keys.is_empty() {
                keeper.tell(None, tell_other);
                forgotten.push(std::mem::take(&mut keeper.keys));
            }
        }
        let keys = std::mem::take(&mut state.keys);
        state.bytes = 0;
        self.count(&state);
        drop(state);
        // It takes a while to free them.
        drop((keys, forgotten));
    }
}

impl State {
    /// Ends the note of a key, and tells its clients.
    fn change(&mut self, name: &[u8], tell_other: &TellOther<'_>) {
        let Some(clients) = self.keys.remove(name) else { return };
        self.bytes = self.bytes.saturating_sub(name.len() + BESIDE * (clients.len() + 1));
        for client in clients {
            if let Some(keeper) = self.clients.get_mut(&client) {
                keeper.keys.remove(name);
                keeper.tell(Some(name), tell_other);
            }
        }
    }

    /// A client that has gone does not keep a key any more.
    fn leave_key(&mut self, client: u64, name: &Bytes) {
        let Some(clients) = self.keys.get_mut(name) else { return };
        if !clients.remove(&client) {
            return;
        }
        let is_last = clients.is_empty();
        self.bytes = self.bytes.saturating_sub(BESIDE);
        if is_last {
            self.keys.remove(name);
            self.bytes = self.bytes.saturating_sub(name.len() + BESIDE);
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

impl Keeper {
    /// Tells it to forget a key, or all.
    fn tell(&self, name: Option<&[u8]>, tell_other: &TellOther<'_>) {
        let speaks_resp3 = |mailbox: &Mailbox| mailbox.proto() == Proto::Resp3;
        match &self.to {
            ToldTo::Itself(mailbox) if speaks_resp3(mailbox) => forget(mailbox, name),
            // RESP2 has no way to say it.
            ToldTo::Itself(_) => {}
            ToldTo::Other { client, mailbox, own } => match mailbox.upgrade() {
                Some(mailbox) if speaks_resp3(&mailbox) => forget(&mailbox, name),
                Some(_) => tell_other(*client, name),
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

/// Puts into a mailbox that a key is to be forgotten, or all.
pub(super) fn forget(mailbox: &Mailbox, name: Option<&[u8]>) {
    let (mut out, proto) = (Vec::new(), mailbox.proto());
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

    fn told(mailbox: &Mailbox) -> String {
        let Mail::Messages(messages) = mailbox.take(usize::MAX) else { panic!("they were lost") };
        String::from_utf8(messages.concat()).unwrap().replace("\r\n", " ")
    }

    const NOBODY: &TellOther<'_> = &|_, _| {};

    fn keeper(tracked: &Tracked, client: u64, proto: Proto, prefixes: &[&str]) -> Arc<Mailbox> {
        let mailbox = Arc::new(Mailbox::new(client, usize::MAX));
        mailbox.set_proto(proto);
        let prefixes = prefixes.iter().map(|it| Bytes::copy_from_slice(it.as_bytes())).collect();
        tracked.begin(client, ToldTo::Itself(Arc::clone(&mailbox)), prefixes);
        mailbox
    }

    #[test]
    fn who_read_a_key_is_told_once_that_it_changed() {
        let tracked = Tracked::default();
        let mailbox = keeper(&tracked, 1, Proto::Resp3, &[]);
        tracked.note(1, b"a", NOBODY);
        tracked.note(1, b"b", NOBODY);
        tracked.change(b"a", NOBODY);
        tracked.change(b"a", NOBODY);
        tracked.change(b"c", NOBODY);
        assert_eq!(told(&mailbox), ">2 $10 invalidate *1 $1 a ");
        tracked.forget(NOBODY);
        assert_eq!(told(&mailbox), ">2 $10 invalidate _ ");
        tracked.forget(NOBODY);
        assert_eq!((told(&mailbox), tracked.counts()), (String::new(), (1, 0)));
        tracked.note(1, b"a", NOBODY);
        tracked.end(1);
        tracked.change(b"a", NOBODY);
        assert_eq!((told(&mailbox), tracked.counts()), (String::new(), (0, 0)));
    }

    #[test]
    fn another_client_may_be_told_instead() {
        let tracked = Tracked::default();
        let (own, other) = (Arc::new(Mailbox::new(1, usize::MAX)), Mailbox::new(2, usize::MAX));
        own.set_proto(Proto::Resp3);
        let alive = Arc::new(Mailbox::new(2, usize::MAX));
        let mailbox = Arc::downgrade(&alive);
        let to = ToldTo::Other { client: 2, mailbox, own: Arc::clone(&own) };
        tracked.begin(1, to, vec![Bytes::from_static(b"user:")]);
        assert_eq!(tracked.prefixes(), 1);
        let tell_other = |client, name: Option<&[u8]>| {
            assert_eq!(client, 2);
            forget(&other, name);
        };
        tracked.change(b"user:7", &tell_other);
        tracked.change(b"users", &tell_other);
        tracked.forget(&tell_other);
        let expected = "*3 $7 message $20 __redis__:invalidate *1 $6 user:7 \
                        *3 $7 message $20 __redis__:invalidate $-1 ";
        assert_eq!((told(&other).as_str(), told(&own).as_str()), (expected, ""));
        drop(alive);
        tracked.change(b"user:7", &|_, _| panic!("it has gone"));
        assert_eq!(told(&own), ">2 $21 tracking-redir-broken :2 ");
        let own = keeper(&tracked, 3, Proto::Resp2, &[""]);
        tracked.change(b"user:7", NOBODY);
        assert_eq!(told(&own), "", "RESP2 has no way to tell it");
    }

    #[test]
    fn notes_have_a_bound() {
        let tracked = Tracked::default();
        let mailbox = keeper(&tracked, 1, Proto::Resp3, &[]);
        let name = [b'x'; 1024];
        let many = TRACKED_MAX / name.len();
        for number in 0..many {
            tracked.note(1, &[&number.to_le_bytes(), &name[..]].concat(), NOBODY);
        }
        let (_, left) = tracked.counts();
        assert!(left < many && left > many / 2, "{left}");
        tracked.end(1);
        assert_eq!((tracked.counts(), lock(&tracked.state).bytes), ((0, 0), 0));
        let Mail::Messages(told) = mailbox.take(usize::MAX) else { panic!("they were lost") };
        assert_eq!(told.len(), many - left, "who kept them knows");
    }

    #[test]
    fn a_client_that_begins_again_retains_its_keys() {
        let tracked = Tracked::default();
        keeper(&tracked, 1, Proto::Resp3, &[]);
        tracked.note(1, b"a", NOBODY);
        let mailbox = keeper(&tracked, 1, Proto::Resp3, &[]);
        tracked.forget(NOBODY);
        assert_eq!(told(&mailbox), ">2 $10 invalidate _ ");
    }
}
