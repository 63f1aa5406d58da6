//! The registry of connected clients: their limit, `CLIENT LIST` and `CLIENT KILL`.
//!
//! A client has its place for good once it has run a command as a user. Until then it gives way to
//! newer clients when there is no other place, and must log in within a time.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Notify, oneshot};

use crate::command::table;
use crate::limits;
use crate::pending_connections::{Place, Places, Source};
use crate::pubsub::Mailbox;
use crate::resp::{Encoder, Proto, errors};
use crate::runtime::tasks::lock;
use crate::server::auth::acl::{DEFAULT, Users};
use crate::server::commands::maintenance::Moving;
use crate::server::commands::subscribe::Listening;
use crate::server::{Entrance, Port};
use crate::types::{Db, Instant};

/// Every connected client.
#[derive(Debug, Default)]
pub struct Clients {
    last_id: AtomicU64,
    connected: Mutex<Connected>,
}

#[derive(Debug, Default)]
struct Connected {
    by_id: BTreeMap<u64, Arc<Client>>,
    /// Connections that have run no command as a user, as far as was looked.
    unproven: Places<Arc<Client>>,
    /// Who gave way to another, and is about to be gone.
    leaving: BTreeSet<u64>,
}

/// One connected client, as others see it.
#[derive(Debug)]
pub(crate) struct Client {
    id: u64,
    from: SocketAddr,
    to: SocketAddr,
    entrance: Entrance,
    since: Instant,
    /// Milliseconds on the node's clock when it sent its last requests.
    last_active: AtomicU64,
    /// The number of its last command's row; 0 before the first.
    last_command: AtomicU16,
    shown: Mutex<Shown>,
    /// It has run a command as a user.
    proven: AtomicBool,
    closing: AtomicBool,
    close: Notify,
    /// Bytes of its buffers.
    held: AtomicUsize,
    /// `CLIENT NO-EVICT`: it is not closed for what it holds.
    spared: AtomicBool,
    dropped: AtomicBool,
    drop: Notify,
    dismissal: OnceLock<Dismissal>,
    listening: Mutex<Listening>,
    mailbox: OnceLock<Arc<Mailbox>>,
    moving: Moving,
    /// Ends the command with which it waits.
    unblock: Mutex<Option<oneshot::Sender<Unblocked>>>,
}

/// How `CLIENT UNBLOCK` ends a command that waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unblocked {
    /// As if its time were over.
    TimeIsOver,
    /// With an error.
    WithError,
}

/// Why the node closes a connection that has proved nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dismissal {
    /// Another client needed the place.
    GaveWay,
    /// It did not log in.
    NoLogin,
}

impl Dismissal {
    /// What the client is told.
    pub(super) const fn text(self) -> &'static str {
        match self {
            Self::GaveWay => errors::MAX_CLIENTS,
            Self::NoLogin => errors::LOGIN_TIMEOUT,
        }
    }
}

impl Unblocked {
    /// What the client is answered.
    pub(super) fn reply(self, proto: Proto) -> Bytes {
        let mut out = Vec::new();
        let mut reply = Encoder::new(&mut out, proto);
        match self {
            Self::TimeIsOver => reply.null_array(),
            Self::WithError => reply.error(errors::UNBLOCKED),
        }
        out.into()
    }
}

/// What a client said of itself.
#[derive(Clone, Debug, Default)]
pub(super) struct Shown {
    pub(super) name: Vec<u8>,
    pub(super) library: Vec<u8>,
    pub(super) library_version: Vec<u8>,
    pub(super) db: Db,
    pub(super) proto: Proto,
    /// Who it is; `None` before a login that is needed.
    pub(super) user: Option<String>,
}

impl Shown {
    /// The user's name.
    pub(super) fn user_name(&self) -> &str {
        self.user.as_deref().unwrap_or(DEFAULT)
    }
}

/// A client's place in the registry; given up when dropped.
#[derive(Debug)]
pub(super) struct Registered {
    clients: Arc<Clients>,
    pub(super) client: Arc<Client>,
    place: Place,
}

impl Connected {
    /// Whether one more may come in where there may be `max`. If need be one that has proved
    /// nothing gives way; it takes a moment to go, and only so many do so at a time.
    fn has_place(&mut self, source: Source, now: Instant, max: usize) -> bool {
        if self.by_id.len() < max + self.leaving.len() {
            return true;
        }
        while self.leaving.len() <= max / limits::LEAVING_PART {
            let Some(client) = self.unproven.make_way(source, now, Duration::ZERO) else { break };
            if !client.is_proven() {
                self.leaving.insert(client.id);
                client.dismiss(Dismissal::GaveWay);
                return true;
            }
        }
        false
    }
}

impl Clients {
    /// Takes a client in; `None` if there are `max` already, and none gives way.
    pub(super) fn register(
        self: &Arc<Self>,
        (from, to): (SocketAddr, SocketAddr),
        entrance: Entrance,
        now: Instant,
        max: usize,
    ) -> Option<Registered> {
        let source = Source::from(from);
        let mut connected = self.connected();
        if !connected.has_place(source, now, max) {
            return None;
        }
        let id = self.last_id.fetch_add(1, Ordering::Relaxed) + 1;
        let client = Arc::new(Client {
            id,
            from,
            to,
            entrance,
            since: now,
            last_active: AtomicU64::new(millis(now)),
            last_command: AtomicU16::new(0),
            shown: Mutex::default(),
            proven: AtomicBool::new(false),
            closing: AtomicBool::new(false),
            close: Notify::new(),
            held: AtomicUsize::new(0),
            spared: AtomicBool::new(false),
            dropped: AtomicBool::new(false),
            drop: Notify::new(),
            dismissal: OnceLock::new(),
            listening: Mutex::default(),
            mailbox: OnceLock::new(),
            moving: Moving::default(),
            unblock: Mutex::default(),
        });
        connected.by_id.insert(id, Arc::clone(&client));
        let place = connected.unproven.take(source, now, Arc::clone(&client));
        drop(connected);
        Some(Registered { clients: Arc::clone(self), client, place })
    }

    /// Closes those who have had `patience` to log in and did not.
    pub(super) fn close_strangers(&self, now: Instant, patience: Duration) {
        self.connected().unproven.retain(|since, client| {
            // Where no login is needed everyone is a user from the beginning.
            let is_late = now.saturating_since(since) >= patience && !client.is_user();
            if is_late {
                client.dismiss(Dismissal::NoLogin);
            }
            !is_late && !client.is_proven()
        });
    }

    fn connected(&self) -> MutexGuard<'_, Connected> {
        lock(&self.connected)
    }

    /// How many there are.
    pub fn count(&self) -> usize {
        self.connected().by_id.len()
    }

    /// How many there are on a port.
    pub fn count_on(&self, port: Port) -> usize {
        self.connected().by_id.values().filter(|client| client.entrance.port == port).count()
    }

    /// How many wait until there is something for their commands to take.
    pub(super) fn count_blocked(&self) -> usize {
        self.connected().by_id.values().filter(|client| client.is_blocked()).count()
    }

    /// How many there ever were.
    pub fn accepted(&self) -> u64 {
        self.last_id.load(Ordering::Relaxed)
    }

    /// Everyone, ascending by id.
    pub(super) fn all(&self) -> Vec<Arc<Client>> {
        self.connected().by_id.values().cloned().collect()
    }

    /// Asks the connections of users who are gone, may not log in any more, or may not listen to
    /// what they listen to, to close once their present requests are answered.
    pub(super) fn close_those_of_none(&self, users: &Users) {
        let is_right = |client: &Client, name: &str| {
            let user = users.get(name).filter(|user| user.is_on());
            user.is_some_and(|user| client.listening().is_allowed(user))
        };
        for client in self.all() {
            if client.shown().user.is_some_and(|name| !is_right(&client, &name)) {
                client.close();
            }
        }
    }

    /// Asks every connection to close once its present requests are answered.
    pub fn close_all(&self) {
        self.all().iter().for_each(|client| client.close());
    }
}

impl Client {
    /// Its number: unique in the life of the node.
    pub(super) const fn id(&self) -> u64 {
        self.id
    }

    /// Where it comes from.
    pub(super) const fn from(&self) -> SocketAddr {
        self.from
    }

    /// The address it connected to.
    pub(super) const fn to(&self) -> SocketAddr {
        self.to
    }

    /// Whether it speaks TLS.
    pub(super) const fn is_tls(&self) -> bool {
        self.entrance.tls
    }

    /// Whether it wants to know before the node stops.
    pub(super) const fn moving(&self) -> &Moving {
        &self.moving
    }

    /// Returns its mailbox. The first call creates it, for `limit` bytes.
    pub(super) fn mailbox(&self, limit: usize) -> &Arc<Mailbox> {
        self.mailbox.get_or_init(|| Arc::new(Mailbox::new(self.id, limit)))
    }

    /// What it listens to.
    pub(super) fn listening(&self) -> MutexGuard<'_, Listening> {
        lock(&self.listening)
    }

    /// Whether it listens to any channel.
    pub(super) fn is_listening(&self) -> bool {
        self.listening().counts() != [0; 3]
    }

    /// It waits from now on, until this is told or dropped.
    pub(super) fn block(&self) -> oneshot::Receiver<Unblocked> {
        let (sender, unblocked) = oneshot::channel();
        *lock(&self.unblock) = Some(sender);
        unblocked
    }

    /// Whether it waits until there is something for its command to take.
    pub(super) fn is_blocked(&self) -> bool {
        lock(&self.unblock).as_ref().is_some_and(|unblock| !unblock.is_closed())
    }

    /// Ends the command with which it waits; `false` if it does not.
    pub(super) fn unblock(&self, how: Unblocked) -> bool {
        lock(&self.unblock).take().is_some_and(|unblock| unblock.send(how).is_ok())
    }

    /// Asks the connection to close once its present requests are answered.
    pub(super) fn close(&self) {
        self.closing.store(true, Ordering::Release);
        self.close.notify_waiters();
        // For a task that is about to wait.
        self.close.notify_one();
    }

    /// Closes the connection and has the client told why.
    fn dismiss(&self, why: Dismissal) {
        let _the_first_reason_stays = self.dismissal.set(why);
        self.close();
    }

    /// Why the node closed it before it proved anything.
    pub(super) fn dismissal(&self) -> Option<Dismissal> {
        self.dismissal.get().copied()
    }

    fn is_user(&self) -> bool {
        lock(&self.shown).user.is_some()
    }

    fn is_proven(&self) -> bool {
        self.proven.load(Ordering::Relaxed)
    }

    /// Waits until it is asked to close.
    pub(super) async fn closed(&self) {
        while !self.closing.load(Ordering::Acquire) {
            self.close.notified().await;
        }
    }

    /// Notes how much its buffers hold.
    pub(super) fn note_held(&self, bytes: usize) {
        self.held.store(bytes, Ordering::Relaxed);
    }

    /// Bytes that its buffers hold.
    pub(super) fn held(&self) -> usize {
        self.held.load(Ordering::Relaxed)
    }

    /// Notes whether it is not to be closed for what its buffers hold.
    pub(super) fn spare(&self, spared: bool) {
        self.spared.store(spared, Ordering::Relaxed);
    }

    /// Whether it is not to be closed for what its buffers hold.
    pub(super) fn is_spared(&self) -> bool {
        self.spared.load(Ordering::Relaxed)
    }

    /// Ends the connection where it is, whatever is under way.
    pub(super) fn drop_now(&self) {
        self.dropped.store(true, Ordering::Release);
        self.drop.notify_one();
    }

    /// Whether it is about to be gone.
    pub(super) fn is_dropped(&self) -> bool {
        self.dropped.load(Ordering::Acquire)
    }

    /// Waits until it is to end where it is.
    pub(super) async fn dropped(&self) {
        while !self.is_dropped() {
            self.drop.notified().await;
        }
    }

    /// Whether it was asked to close.
    pub(super) fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Acquire)
    }

    /// Notes its last command and when it came.
    pub(super) fn note(&self, now: Instant, command: u16) {
        self.last_active.store(millis(now), Ordering::Relaxed);
        self.last_command.store(command, Ordering::Relaxed);
        if !self.is_proven() && self.is_user() {
            self.proven.store(true, Ordering::Relaxed);
        }
    }

    /// Changes what it shows of itself.
    pub(super) fn show(&self, change: impl FnOnce(&mut Shown)) {
        change(&mut lock(&self.shown));
    }

    /// What it shows of itself.
    pub(super) fn shown(&self) -> Shown {
        lock(&self.shown).clone()
    }

    /// Its line of `CLIENT LIST`, with the fields that have a meaning here.
    pub(super) fn line(&self, now: Instant) -> String {
        let shown = self.shown();
        let active = self.last_active.load(Ordering::Relaxed);
        let idle = millis(now).saturating_sub(active) / 1000;
        let age = now.saturating_since(self.since).as_secs();
        let command = table::by_number(self.last_command.load(Ordering::Relaxed));
        let [sub, psub, ssub] = self.listening().counts();
        let shown_flags =
            [(self.is_listening(), 'P'), (self.is_blocked(), 'b'), (self.is_spared(), 'e')];
        let mut flags: String =
            shown_flags.iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag).collect();
        if flags.is_empty() {
            flags.push('N');
        }
        let mut line = String::new();
        let text = String::from_utf8_lossy;
        let _writing_to_a_string_works = write!(
            line,
            "id={} addr={} laddr={} name={} age={age} idle={idle} flags={flags} db={} sub={sub} \
             psub={psub} ssub={ssub} multi=-1 cmd={} user={} resp={} lib-name={} lib-ver={}",
            self.id,
            self.from,
            self.to,
            text(&shown.name),
            shown.db.get(),
            command.map_or("NULL", |row| row.name),
            shown.user_name(),
            shown.proto.number(),
            text(&shown.library),
            text(&shown.library_version),
        );
        line
    }
}

impl Drop for Registered {
    fn drop(&mut self) {
        let mut connected = self.clients.connected();
        connected.by_id.remove(&self.client.id);
        connected.leaving.remove(&self.client.id);
        connected.unproven.give_up(self.place);
        drop(connected);
        *self.client.listening() = Listening::default();
    }
}

fn millis(now: Instant) -> u64 {
    u64::try_from(now.since_origin().as_millis()).unwrap_or(u64::MAX)
}
