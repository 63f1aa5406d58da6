//! The registry of connected clients, for the connection limit, `CLIENT LIST` and `CLIENT KILL`. It
//! is unrelated to the cluster's *registry* of settings and function libraries.
//!
//! A client is *established* once it has run a command while logged in, which includes being the
//! default user where no password is needed. A client that needs a login must log in within a
//! timeout. Until it is established, it can be *displaced*: closed to admit a newer client at the
//! connection limit.
//!
//! `subscriptions` holds a client's pub/sub subscriptions, and `maintenance` its `MOVING`
//! notification. `line` describes a client for `CLIENT LIST`. `remote_target` sends invalidations
//! to a client of another node, and `remote_monitor` fetches the commands of other nodes.
//!
//! Client ids count from a random 52-bit number.

pub(super) mod line;
pub(super) mod maintenance;
pub(super) mod remote_monitor;
pub(super) mod remote_target;
mod subscriptions;

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::pending_connections::{ConnectionTicket, PendingConnections, RemoteHost};
use chickadee_base::resp::{Encoder, Proto, errors};
use chickadee_base::types::{Db, Instant};
use chickadee_pubsub::Mailbox;
use chickadee_system::runtime::tasks::lock;
pub(super) use subscriptions::Subscriptions;
use tokio::sync::{Notify, oneshot};

use crate::auth::acl::{DEFAULT, Users};
use crate::client_socket::Endpoints;
use crate::clients::line::{SessionSummary, SocketState};
use crate::clients::maintenance::MovingNotice;
use crate::limits;
use crate::listener_kind::ListenerKind;
use crate::sentinel::stack_exchange::Handshake;
use crate::{Port, Server};

/// The range of a node's first client id. Each run begins at a random point, so that ids differ
/// across nodes and restarts without any agreement. They stay far below 2^53, the limit of
/// JavaScript's integers.
const ID_BASES: u64 = 1 << 52;

/// The registry of all connected clients.
#[derive(Debug, Default)]
pub struct Clients {
    /// The number from which ids count up.
    id_base: u64,
    accepted: AtomicU64,
    connected: Mutex<Registry>,
}

#[derive(Debug, Default)]
struct Registry {
    by_id: BTreeMap<u64, Arc<Client>>,
    /// The candidates for displacement and for the login timeout. A client that has become
    /// established stays here until `close_unauthenticated` or `try_admit` notices that.
    pending: PendingConnections<Arc<Client>>,
    /// The ids of displaced clients that have not closed yet.
    leaving: BTreeSet<u64>,
}

/// The state of one client that other connections can see.
#[derive(Debug)]
pub(crate) struct Client {
    id: u64,
    endpoints: Endpoints,
    entrance: ListenerKind,
    since: Instant,
    /// The time at which its last batch of pipelined commands began, in milliseconds on the node's
    /// clock.
    last_active: AtomicU64,
    /// The number of its last command in the command table; 0 before the first.
    last_command: AtomicU16,
    info: Mutex<ClientInfo>,
    /// Whether it has run a command while logged in.
    established: AtomicBool,
    closing: AtomicBool,
    close: Notify,
    /// The size of its buffers in bytes.
    buffered: AtomicUsize,
    /// The part of that size for which it can be closed.
    unspared: AtomicUsize,
    socket: SocketState,
    /// Whether `CLIENT NO-EVICT` exempts it from being closed for the size of its buffers.
    no_evict: AtomicBool,
    aborted: AtomicBool,
    /// The task of its connection, which is woken for `closing` and `aborted`.
    task: Mutex<Option<Waker>>,
    dismissal: OnceLock<Dismissal>,
    subscriptions: Mutex<Subscriptions>,
    mailbox: OnceLock<Arc<Mailbox>>,
    /// The mailbox for the client of another node that its next `CLIENT TRACKING` names.
    remote_target: Mutex<Weak<Mailbox>>,
    moving: MovingNotice,
    /// Whether `CLIENT PAUSE` holds one of its commands.
    paused: AtomicBool,
    /// The number of the batch of commands that it is running; 0 if there is none.
    batch: AtomicU64,
    /// The sender that ends its blocking command, for `CLIENT UNBLOCK`.
    unblock: Mutex<Option<oneshot::Sender<UnblockMode>>>,
}

/// The way in which `CLIENT UNBLOCK` ends a blocking command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UnblockMode {
    /// As if it had timed out.
    Timeout,
    /// With an error.
    WithError,
}

/// The reason why the node closes a connection that is not established.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dismissal {
    /// A newer client displaced it at the connection limit.
    Displaced,
    /// It did not log in on time.
    NoLogin,
}

impl Dismissal {
    /// Returns the error text for the client.
    pub(super) const fn text(self) -> &'static str {
        match self {
            Self::Displaced => errors::MAX_CLIENTS,
            Self::NoLogin => errors::LOGIN_TIMEOUT,
        }
    }
}

impl UnblockMode {
    /// Returns the reply to the unblocked command.
    pub(super) fn reply(self, proto: Proto) -> Bytes {
        let mut out = Vec::new();
        let mut reply = Encoder::new(&mut out, proto);
        match self {
            Self::Timeout => reply.null_array(),
            Self::WithError => reply.error(errors::UNBLOCKED),
        }
        out.into()
    }
}

/// The properties that a client has set for itself, as shown by `CLIENT LIST`.
#[derive(Clone, Debug, Default)]
pub(super) struct ClientInfo {
    pub(super) name: Vec<u8>,
    pub(super) library: Vec<u8>,
    pub(super) library_version: Vec<u8>,
    pub(super) db: Db,
    pub(super) proto: Proto,
    /// Its user, or `None` if it still has to log in.
    pub(super) user: Option<String>,
    /// Whether it has sent `CLIENT NO-TOUCH ON`.
    pub(super) no_touch: bool,
    pub(super) session: SessionSummary,
    pub(super) handshake: Handshake,
}

impl ClientInfo {
    /// Returns the name of its library, without the frameworks that follow it in parentheses.
    pub(super) fn library_name(&self) -> &[u8] {
        self.library.split(|byte| *byte == b'(').next().unwrap_or_default()
    }

    /// Returns the user's name.
    pub(super) fn user_name(&self) -> &str {
        self.user.as_deref().unwrap_or(DEFAULT)
    }
}

/// A client's entry in the registry. It is removed when this is dropped.
#[derive(Debug)]
pub(super) struct Registration {
    clients: Arc<Clients>,
    pub(super) client: Arc<Client>,
    ticket: ConnectionTicket,
}

impl Registry {
    /// Returns whether one more client fits the limit `max`. At the limit, displaces a client that
    /// is not established. A displaced client takes a moment to close, and does not count against
    /// `max` meanwhile. To bound the excess connections, only a limited number may be closing at a
    /// time.
    fn try_admit(&mut self, source: RemoteHost, now: Instant, max: usize) -> bool {
        if self.by_id.len() < max + self.leaving.len() {
            return true;
        }
        while self.leaving.len() <= max / limits::CLOSING_CLIENTS_DIVISOR {
            let Some(client) = self.pending.displace(source, now, Duration::ZERO) else { break };
            if !client.is_established() {
                self.leaving.insert(client.id);
                client.dismiss(Dismissal::Displaced);
                return true;
            }
        }
        false
    }
}

impl Clients {
    pub(super) fn new(random: u64) -> Self {
        Self { id_base: random % ID_BASES, ..Self::default() }
    }

    /// Returns the client with this id.
    pub(super) fn get(&self, id: u64) -> Option<Arc<Client>> {
        self.connected().by_id.get(&id).cloned()
    }

    /// Registers a client. Returns `None` if there are already `max` clients and none can be
    /// displaced.
    pub(super) fn register(
        self: &Arc<Self>,
        endpoints: Endpoints,
        entrance: ListenerKind,
        now: Instant,
        max: usize,
    ) -> Option<Registration> {
        let source = RemoteHost::from(endpoints.from);
        let mut connected = self.connected();
        if !connected.try_admit(source, now, max) {
            return None;
        }
        let id = self.id_base + self.accepted.fetch_add(1, Ordering::Relaxed) + 1;
        let client = Arc::new(Client {
            id,
            endpoints,
            entrance,
            since: now,
            last_active: AtomicU64::new(millis(now)),
            last_command: AtomicU16::new(0),
            info: Mutex::default(),
            established: AtomicBool::new(false),
            closing: AtomicBool::new(false),
            close: Notify::new(),
            buffered: AtomicUsize::new(0),
            unspared: AtomicUsize::new(0),
            socket: SocketState::default(),
            no_evict: AtomicBool::new(false),
            aborted: AtomicBool::new(false),
            task: Mutex::default(),
            dismissal: OnceLock::new(),
            subscriptions: Mutex::default(),
            mailbox: OnceLock::new(),
            remote_target: Mutex::default(),
            moving: MovingNotice::default(),
            paused: AtomicBool::new(false),
            batch: AtomicU64::new(0),
            unblock: Mutex::default(),
        });
        connected.by_id.insert(id, Arc::clone(&client));
        let place = connected.pending.insert(source, now, Arc::clone(&client));
        drop(connected);
        Some(Registration { clients: Arc::clone(self), client, ticket: place })
    }

    /// Closes the clients that have not logged in within `timeout`.
    pub(super) fn close_unauthenticated(&self, now: Instant, timeout: Duration) {
        self.connected().pending.retain(|since, client| {
            // If no login is needed, every client has a user from the start.
            let is_late = now.saturating_since(since) >= timeout && !client.is_user();
            if is_late {
                client.dismiss(Dismissal::NoLogin);
            }
            !is_late && !client.is_established()
        });
    }

    fn connected(&self) -> MutexGuard<'_, Registry> {
        lock(&self.connected)
    }

    /// Returns the number of clients.
    pub fn count(&self) -> usize {
        self.connected().by_id.len()
    }

    /// Returns the number of clients on a port.
    pub(crate) fn count_on(&self, port: Port) -> usize {
        self.connected().by_id.values().filter(|client| client.entrance.port == port).count()
    }

    /// Closes the clients of a port once they have their replies.
    pub fn close_on(&self, port: Port) {
        self.all().iter().filter(|it| it.entrance.port == port).for_each(|it| it.close());
    }

    /// Returns the number of clients of a port that have sent a request within `span` before `now`.
    pub fn count_active(&self, port: Port, now: Instant, span: Duration) -> usize {
        let is_active = |it: &&Arc<Client>| it.entrance.port == port && it.is_active(now, span);
        self.connected().by_id.values().filter(is_active).count()
    }

    /// Returns the number of clients that wait in a blocking command, or for `CLIENT PAUSE` to end.
    pub(super) fn count_blocked(&self) -> usize {
        self.connected().by_id.values().filter(|client| client.is_blocked()).count()
    }

    /// Returns the number of clients registered since the node started.
    pub fn accepted(&self) -> u64 {
        self.accepted.load(Ordering::Relaxed)
    }

    /// Returns all clients, in ascending order of id.
    pub(super) fn all(&self) -> Vec<Arc<Client>> {
        self.connected().by_id.values().cloned().collect()
    }

    /// Returns the clients that have not been asked to close, in ascending order of id.
    pub(super) fn staying(&self) -> Vec<Arc<Client>> {
        self.connected().by_id.values().filter(|client| !client.is_closing()).cloned().collect()
    }

    /// Passes a change of the users on to the clients of those that have changed. A connection is
    /// asked to close, once its current requests are answered, if its user is removed, replaced,
    /// disabled, or no longer allowed its subscriptions. Any other is woken to check its rights.
    pub(super) fn apply_users(&self, before: &Users, server: &Server) {
        let users = Arc::clone(&server.live().users);
        for client in self.all() {
            let info = client.info();
            let old = before.get(info.user_name());
            let new = old.map_or_else(|| users.get(info.user_name()), |it| users.successor_of(it));
            if old.zip(new).is_some_and(|(old, new)| Arc::ptr_eq(old, new)) {
                continue;
            }
            client.update_visibility(server);
            let stays = new.is_some_and(|it| it.is_on() && client.subscriptions().is_allowed(it));
            if stays || info.user.is_none() {
                client.wake_task();
            } else {
                client.close();
            }
        }
    }

    /// Asks every connection to close once its current requests are answered.
    pub fn close_all(&self) {
        self.all().iter().for_each(|client| client.close());
    }
}

impl Client {
    /// Returns the client's id, which is unique in the cluster.
    pub(super) const fn id(&self) -> u64 {
        self.id
    }

    /// Returns the two ends of the client's connection.
    pub(super) const fn endpoints(&self) -> &Endpoints {
        &self.endpoints
    }

    /// Returns the client's address.
    pub(super) const fn from(&self) -> SocketAddr {
        self.endpoints.from
    }

    /// Returns the local address that the client connected to.
    pub(super) const fn to(&self) -> SocketAddr {
        self.endpoints.to
    }

    /// Returns the kind of listener that the client connected to.
    pub(super) const fn entrance(&self) -> ListenerKind {
        self.entrance
    }

    /// Returns whether the client uses TLS.
    pub(super) const fn is_tls(&self) -> bool {
        self.entrance.tls
    }

    /// Returns how long the client has been connected.
    pub(super) fn age(&self, now: Instant) -> Duration {
        now.saturating_since(self.since)
    }

    /// Returns the client's subscription to the `MOVING` notification.
    pub(super) const fn moving(&self) -> &MovingNotice {
        &self.moving
    }

    /// Returns the client's mailbox, the queue of its push messages. The first call creates the
    /// mailbox with a capacity of `limit` bytes.
    pub(super) fn mailbox(&self, limit: usize) -> &Arc<Mailbox> {
        self.mailbox.get_or_init(|| Arc::new(Mailbox::new(self.id, limit)))
    }

    /// Limits the client's mailbox to the keys that its user may read now.
    pub(super) fn update_visibility(&self, server: &Server) {
        let Some(mailbox) = self.mailbox.get() else { return };
        // The users are read under the lock, so the last of several callers sets the latest rights.
        let info = lock(&self.info);
        let live = server.live();
        let user = live.users.get(info.user_name());
        mailbox
            .set_visibility(Some(user.map(|it| Arc::clone(it.visibility())).unwrap_or_default()));
    }

    /// Marks the client's mailbox as closed: the connection accepts no more push messages.
    pub(super) fn close_mailbox(&self) {
        // Create the mailbox if there is none, so that nobody can create an open one later. Its
        // limit is irrelevant.
        self.mailbox(0).close();
    }

    /// Returns the state of the client's socket and buffers.
    pub(super) const fn socket(&self) -> &SocketState {
        &self.socket
    }

    /// Locks and returns the client's subscriptions.
    pub(super) fn subscriptions(&self) -> MutexGuard<'_, Subscriptions> {
        lock(&self.subscriptions)
    }

    /// Returns whether the client has any subscription.
    pub(super) fn is_subscribed(&self) -> bool {
        self.subscriptions().counts() != [0; 3]
    }

    /// Marks the client as blocked until the returned receiver is notified or dropped.
    pub(super) fn block(&self) -> oneshot::Receiver<UnblockMode> {
        let (sender, unblocked) = oneshot::channel();
        *lock(&self.unblock) = Some(sender);
        unblocked
    }

    /// Records the batch of commands that the client runs, so that a pause can wait for its end.
    /// A batch that the pause does not see here sees the pause.
    #[inline]
    pub(super) fn set_batch(&self, batch: Option<NonZeroU64>) {
        match batch {
            Some(batch) => self.batch.store(batch.get(), Ordering::SeqCst),
            None => self.batch.store(0, Ordering::Release),
        }
    }

    /// Returns the batch of commands that the client is running.
    pub(super) fn batch(&self) -> Option<NonZeroU64> {
        NonZeroU64::new(self.batch.load(Ordering::SeqCst))
    }

    /// Records whether `CLIENT PAUSE` holds one of the client's commands.
    pub(super) fn set_paused(&self, is_paused: bool) {
        self.paused.store(is_paused, Ordering::Relaxed);
    }

    /// Returns whether the client waits in a blocking command, or for `CLIENT PAUSE` to end.
    pub(super) fn is_blocked(&self) -> bool {
        self.paused.load(Ordering::Relaxed)
            || lock(&self.unblock).as_ref().is_some_and(|unblock| !unblock.is_closed())
    }

    /// Ends the client's blocking command. Returns `false` if there is none.
    pub(super) fn unblock(&self, how: UnblockMode) -> bool {
        lock(&self.unblock).take().is_some_and(|unblock| unblock.send(how).is_ok())
    }

    /// Asks the connection to close once its current requests are answered.
    pub(super) fn close(&self) {
        self.closing.store(true, Ordering::Release);
        self.close.notify_waiters();
        // Store a permit for a task that is about to wait.
        self.close.notify_one();
        self.wake_task();
    }

    fn wake_task(&self) {
        lock(&self.task).iter().for_each(Waker::wake_by_ref);
    }

    /// Closes the connection with an error that gives the reason.
    fn dismiss(&self, why: Dismissal) {
        let _the_first_reason_stays = self.dismissal.set(why);
        self.close();
    }

    /// Returns the reason if the node closed the connection before it was established.
    pub(super) fn dismissal(&self) -> Option<Dismissal> {
        self.dismissal.get().copied()
    }

    fn is_user(&self) -> bool {
        lock(&self.info).user.is_some()
    }

    fn is_established(&self) -> bool {
        self.established.load(Ordering::Relaxed)
    }

    /// Waits until the connection is asked to close.
    pub(super) async fn closed(&self) {
        while !self.closing.load(Ordering::Acquire) {
            self.close.notified().await;
        }
    }

    /// Records the size of the client's buffers, and the spared part of it.
    pub(super) fn set_buffered(&self, bytes: usize, spared: usize) {
        self.buffered.store(bytes, Ordering::Relaxed);
        self.unspared.store(bytes.saturating_sub(spared), Ordering::Relaxed);
    }

    /// Returns the bytes of its buffers for which the client can be closed.
    pub(super) fn unspared(&self) -> usize {
        self.unspared.load(Ordering::Relaxed)
    }

    /// Returns the size of the client's buffers in bytes.
    pub(super) fn buffered(&self) -> usize {
        self.buffered.load(Ordering::Relaxed)
    }

    /// Sets whether the client is exempt from being closed for the size of its buffers.
    pub(super) fn set_no_evict(&self, spared: bool) {
        self.no_evict.store(spared, Ordering::Relaxed);
    }

    /// Returns whether the client is exempt from being closed for the size of its buffers.
    pub(super) fn is_no_evict(&self) -> bool {
        self.no_evict.load(Ordering::Relaxed)
    }

    /// Aborts the connection immediately, even with requests in flight.
    pub(super) fn abort(&self) {
        self.aborted.store(true, Ordering::Release);
        self.wake_task();
    }

    /// Returns whether the connection has been aborted.
    pub(super) fn is_aborted(&self) -> bool {
        self.aborted.load(Ordering::Acquire)
    }

    /// Runs the connection's `work`. Returns `None` if it is aborted first. `work` is also polled
    /// when [`Self::is_closing`] changes.
    pub(super) fn unless_aborted<F: Future>(
        &self,
        mut work: Pin<&mut F>,
    ) -> impl Future<Output = Option<F::Output>> {
        let mut registered = Waker::noop().clone();
        poll_fn(move |context| {
            if !registered.will_wake(context.waker()) {
                registered.clone_from(context.waker());
                *lock(&self.task) = Some(registered.clone());
            }
            if self.is_aborted() {
                Poll::Ready(None)
            } else {
                work.as_mut().poll(context).map(Some)
            }
        })
    }

    /// Returns whether the connection was asked to close.
    pub(super) fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Acquire)
    }

    /// Returns whether the client has sent a request within `span` before `now`.
    fn is_active(&self, now: Instant, span: Duration) -> bool {
        let idle = millis(now).saturating_sub(self.last_active.load(Ordering::Relaxed));
        Duration::from_millis(idle) < span
    }

    /// Records the client's last command and its time.
    pub(super) fn record_command(&self, now: Instant, command: u16) {
        self.last_active.store(millis(now), Ordering::Relaxed);
        self.last_command.store(command, Ordering::Relaxed);
        if !self.is_established() && self.is_user() {
            self.established.store(true, Ordering::Relaxed);
        }
    }

    /// Changes the client's properties.
    pub(super) fn update_info(&self, change: impl FnOnce(&mut ClientInfo)) {
        change(&mut lock(&self.info));
    }

    /// Returns a copy of the client's properties.
    pub(super) fn info(&self) -> ClientInfo {
        lock(&self.info).clone()
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut connected = self.clients.connected();
        connected.by_id.remove(&self.client.id);
        connected.leaving.remove(&self.client.id);
        connected.pending.remove(self.ticket);
        drop(connected);
        *self.client.subscriptions() = Subscriptions::default();
    }
}

fn millis(now: Instant) -> u64 {
    u64::try_from(now.since_origin().as_millis()).unwrap_or(u64::MAX)
}
