//! The task that sends the packets and runs the timers of one thread's connections.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll};
use std::thread::ThreadId;
use std::time::{Duration, Instant};

use chickadee_base::runtime::clock::{Alarm, timer_now};
use chickadee_base::runtime::tasks::{self, lock};
use chickadee_base::runtime::wake::WakeFilter;
use quinn_proto::{ConnectionError, ConnectionHandle, Transmit};
use tokio::sync::mpsc;

use super::mtu::MtuGuard;
use super::router::{Router, SendOutcome};
use super::schedule::Schedule;
use super::state::{ConnectionState, SharedConnection};
use crate::limits::PEER_CONNECTIONS_MAX;

/// The datagrams of one system call. Their total must stay below the size limit of UDP.
const SEGMENTS_MAX: usize = 10;
/// The system calls for one connection in a turn.
const SENDS_PER_TURN: usize = 8;
/// The wait for space in a full socket buffer.
const FULL_SOCKET_PAUSE: Duration = Duration::from_millis(1);

/// The drivers of a node, by thread.
#[derive(Default)]
pub(crate) struct Drivers(Mutex<Vec<(ThreadId, Weak<Driver>)>>);

impl Drivers {
    /// Returns the driver of the current thread, and starts it if there is none.
    pub(crate) fn current(&self) -> Arc<Driver> {
        let thread = std::thread::current().id();
        let mut drivers = lock(&self.0);
        drivers.retain(|(_, driver)| driver.strong_count() > 0);
        let known = drivers.iter().find(|(it, _)| *it == thread).and_then(|(_, it)| it.upgrade());
        known.unwrap_or_else(|| {
            let driver = Arc::new(Driver::start());
            drivers.push((thread, Arc::downgrade(&driver)));
            driver
        })
    }
}

/// The handle of a driver. Its task ends once this is dropped and all connections have ended.
pub(crate) struct Driver {
    schedule: Arc<Schedule>,
    arrivals: mpsc::Sender<DrivenConnection>,
    next_key: AtomicU64,
}

impl Driver {
    fn start() -> Self {
        let (sender, arrivals) = mpsc::channel(PEER_CONNECTIONS_MAX);
        let mut task = DriverTask {
            schedule: Arc::default(),
            arrivals,
            arrival_filter: WakeFilter::default(),
            connections: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            alarm: Alarm::default(),
            due: Vec::new(),
            buffer: Vec::new(),
        };
        let schedule = Arc::clone(&task.schedule);
        tasks::spawn("QUIC driver", poll_fn(move |context| task.turn(context)));
        Self { schedule, arrivals: sender, next_key: AtomicU64::new(0) }
    }

    /// Takes over a new connection. Returns `None` if the thread has ended or is stuck.
    pub(super) fn adopt(
        &self,
        router: &Arc<Router>,
        handle: ConnectionHandle,
        protocol: quinn_proto::Connection,
    ) -> Option<SharedConnection> {
        let permit = self.arrivals.try_reserve().ok()?;
        let key = self.next_key.fetch_add(1, Ordering::Relaxed);
        let state = Arc::new(Mutex::new(ConnectionState::new(protocol, &self.schedule, key)));
        permit.send(DrivenConnection {
            key,
            state: Arc::clone(&state),
            router: Arc::clone(router),
            handle,
            deadline: None,
            unsent: None,
            mtu: MtuGuard::default(),
            is_drained: false,
        });
        Some(state)
    }
}

struct DriverTask {
    schedule: Arc<Schedule>,
    arrivals: mpsc::Receiver<DrivenConnection>,
    arrival_filter: WakeFilter,
    connections: BTreeMap<u64, DrivenConnection>,
    deadlines: BTreeSet<(Instant, u64)>,
    alarm: Alarm,
    /// The keys of the connections to flush in this turn.
    due: Vec<u64>,
    buffer: Vec<u8>,
}

struct DrivenConnection {
    key: u64,
    state: SharedConnection,
    router: Arc<Router>,
    handle: ConnectionHandle,
    /// The entry in `deadlines`. Almost every packet postpones QUIC's next timeout, so the entry
    /// moves later only once it is due.
    deadline: Option<Instant>,
    /// The datagrams for which the socket had no space.
    unsent: Option<Box<(Transmit, Vec<u8>)>>,
    mtu: MtuGuard,
    is_drained: bool,
}

impl DriverTask {
    fn turn(&mut self, context: &Context<'_>) -> Poll<()> {
        self.schedule.take(&mut self.due, context.waker());
        while let Poll::Ready(Some(connection)) =
            self.arrival_filter.poll(context, |context| self.arrivals.poll_recv(context))
        {
            self.due.push(connection.key);
            self.connections.insert(connection.key, connection);
        }
        let now = timer_now().into_std();
        while let Some(&(_, key)) = self.deadlines.first().filter(|(at, _)| *at <= now) {
            self.deadlines.pop_first();
            self.connections.entry(key).and_modify(|connection| connection.deadline = None);
            self.due.push(key);
        }
        for key in self.due.drain(..) {
            let Some(connection) = self.connections.get_mut(&key) else { continue };
            let next = connection.flush(now, &mut self.buffer);
            if connection.is_drained {
                connection.deadline.map(|known| self.deadlines.remove(&(known, key)));
                self.connections.remove(&key);
            } else if let Some(next) =
                next.filter(|it| connection.deadline.is_none_or(|at| *it < at))
            {
                connection.deadline.replace(next).map(|known| self.deadlines.remove(&(known, key)));
                self.deadlines.insert((next, key));
            }
        }
        if let Some(&(next, _)) = self.deadlines.first()
            && self.alarm.poll_until(context, next.into()).is_ready()
        {
            context.waker().wake_by_ref();
        }
        let is_done =
            self.connections.is_empty() && self.arrivals.is_closed() && self.arrivals.is_empty();
        if is_done { Poll::Ready(()) } else { Poll::Pending }
    }
}

impl DrivenConnection {
    /// Handles timeouts and sends what is pending. Returns the time of the next timeout.
    fn flush(&mut self, now: Instant, buffer: &mut Vec<u8>) -> Option<Instant> {
        let mut state = lock(&self.state);
        state.begin_flush();
        if self.deadline.is_none() {
            state.protocol.handle_timeout(now);
        }
        self.unsent
            .take_if(|unsent| self.router.send(&unsent.0, &unsent.1) != SendOutcome::SocketFull);
        if self.unsent.is_none() {
            self.unsent = transmit(&mut state, &self.router, &mut self.mtu, now, buffer);
        }
        state.notify_waiters();
        let retry = self.unsent.as_ref().map(|_| now + FULL_SOCKET_PAUSE);
        let next = retry.or_else(|| state.protocol.poll_timeout());
        while !self.is_drained
            && let Some(event) = state.protocol.poll_endpoint_events()
        {
            drop(state);
            self.is_drained = event.is_drained();
            self.router.handle_event(self.handle, event);
            state = lock(&self.state);
        }
        next
    }
}

/// Sends a connection's pending packets. Returns those for which the socket had no space.
fn transmit(
    state: &mut ConnectionState,
    router: &Router,
    mtu: &mut MtuGuard,
    now: Instant,
    buffer: &mut Vec<u8>,
) -> Option<Box<(Transmit, Vec<u8>)>> {
    let segments = router.socket.max_transmit_segments().min(SEGMENTS_MAX);
    for _ in 0..SENDS_PER_TURN {
        buffer.clear();
        let transmit = state.protocol.poll_transmit(now, segments, buffer)?;
        if mtu.send(&mut state.protocol, router, &transmit, buffer, now) == SendOutcome::SocketFull
        {
            return Some(Box::new((transmit, buffer.clone())));
        }
    }
    state.request_flush();
    None
}

impl Drop for DrivenConnection {
    fn drop(&mut self) {
        lock(&self.state).fail(ConnectionError::LocallyClosed);
    }
}
