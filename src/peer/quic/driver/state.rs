//! The state of one connection, which its streams, the readers and the driver share.

use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use chickadee_base::runtime::clock::timer_now;
use quinn_proto::{ConnectionError, ConnectionEvent, Dir, Event, StreamEvent, StreamId, VarInt};

use super::schedule::Schedule;

pub(super) type SharedConnection = Arc<Mutex<ConnectionState>>;

/// An event for which a task waits. The end of the connection ends every wait.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Interest {
    Connected,
    Closed,
    Incoming(Dir),
    Available(Dir),
    Readable(StreamId),
    Writable(StreamId),
    Stopped(StreamId),
}

pub(super) struct ConnectionState {
    pub(super) protocol: quinn_proto::Connection,
    error: Option<ConnectionError>,
    is_connected: bool,
    waiters: Vec<(Interest, Waker)>,
    schedule: Arc<Schedule>,
    /// The number under which the driver knows the connection.
    key: u64,
    is_scheduled: bool,
}

impl ConnectionState {
    pub(super) fn new(
        protocol: quinn_proto::Connection,
        schedule: &Arc<Schedule>,
        key: u64,
    ) -> Self {
        Self {
            protocol,
            error: None,
            is_connected: false,
            waiters: Vec::new(),
            schedule: Arc::clone(schedule),
            key,
            is_scheduled: false,
        }
    }

    pub(super) const fn is_connected(&self) -> bool {
        self.is_connected
    }

    pub(super) const fn is_open(&self) -> bool {
        self.error.is_none()
    }

    /// Fails if the connection has ended.
    pub(super) fn check_open(&self) -> Result<(), ConnectionError> {
        self.error.clone().map_or(Ok(()), Err)
    }

    /// Asks the driver for a flush.
    pub(super) fn request_flush(&mut self) {
        if !std::mem::replace(&mut self.is_scheduled, true) {
            self.schedule.add(self.key);
        }
    }

    pub(super) const fn begin_flush(&mut self) {
        self.is_scheduled = false;
    }

    /// Registers the task for an event. Fails if the connection has ended.
    pub(super) fn wait_for<T, E: From<ConnectionError>>(
        &mut self,
        interest: Interest,
        context: &Context<'_>,
    ) -> Poll<Result<T, E>> {
        self.check_open()?;
        if !self.is_waiting(interest, context) {
            self.add_waiter(interest, context);
        }
        Poll::Pending
    }

    /// Registers a task that is not waiting yet, unless the connection has ended.
    #[inline]
    pub(super) fn add_waiter(&mut self, interest: Interest, context: &Context<'_>) {
        if self.is_open() {
            self.waiters.push((interest, context.waker().clone()));
        }
    }

    /// Returns whether the task has registered for an event that has not occurred since.
    #[inline]
    pub(super) fn is_waiting(&self, interest: Interest, context: &Context<'_>) -> bool {
        let mut newest_first = self.waiters.iter().rev();
        newest_first.any(|(it, known)| *it == interest && known.will_wake(context.waker()))
    }

    pub(super) fn forget(&mut self, interest: Interest) {
        self.waiters.retain(|(it, _)| *it != interest);
    }

    fn notify(&mut self, event: Interest) {
        self.waiters.extract_if(.., |(it, _)| *it == event).for_each(|(_, waker)| waker.wake());
    }

    pub(super) fn handle_event(&mut self, event: ConnectionEvent) {
        self.protocol.handle_event(event);
        self.notify_waiters();
        self.request_flush();
    }

    /// Wakes the tasks that wait for the events of the state machine.
    pub(super) fn notify_waiters(&mut self) {
        while let Some(event) = self.protocol.poll() {
            match event {
                Event::Connected => {
                    self.is_connected = true;
                    self.notify(Interest::Connected);
                }
                Event::ConnectionLost { reason } => self.fail(reason),
                Event::Stream(event) => self.notify_stream(&event),
                Event::HandshakeDataReady | Event::DatagramReceived | Event::DatagramsUnblocked => {
                }
            }
        }
    }

    fn notify_stream(&mut self, event: &StreamEvent) {
        match *event {
            StreamEvent::Opened { dir } => self.notify(Interest::Incoming(dir)),
            StreamEvent::Available { dir } => self.notify(Interest::Available(dir)),
            StreamEvent::Readable { id } => self.notify(Interest::Readable(id)),
            StreamEvent::Writable { id } => self.notify(Interest::Writable(id)),
            StreamEvent::Finished { id } | StreamEvent::Stopped { id, .. } => {
                self.notify(Interest::Stopped(id));
                self.notify(Interest::Writable(id));
            }
        }
    }

    pub(super) fn close(&mut self, code: VarInt, reason: &[u8]) {
        self.protocol.close(timer_now().into_std(), code, Bytes::copy_from_slice(reason));
        self.fail(ConnectionError::LocallyClosed);
        self.request_flush();
    }

    /// Ends all waits. The first error stays.
    pub(super) fn fail(&mut self, error: ConnectionError) {
        self.error.get_or_insert(error);
        self.waiters.drain(..).for_each(|(_, waker)| waker.wake());
    }
}

/// The users' reference to a connection. Dropping it closes the connection.
pub(super) struct ConnectionOwner(pub(super) SharedConnection);

impl Drop for ConnectionOwner {
    fn drop(&mut self) {
        let mut state = chickadee_base::runtime::tasks::lock(&self.0);
        if state.is_open() {
            state.close(VarInt::from_u32(0), b"");
        }
    }
}
