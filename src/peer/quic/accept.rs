//! Incoming connections, distributed round-robin to the threads before their handshake.
//!
//! ```text
//!  server endpoint ─► accept loop ─┬─► acceptor of thread 0 ─► handshake, hello ─► lane, bulk, …
//!                                  └─► acceptor of thread 1 ─► …
//! ```

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chickadee_base::audit::{self, LogThrottle};
use chickadee_base::log;
use chickadee_base::types::Instant;
use chickadee_base::types::text::escape_and_truncate;
use chickadee_system::tls::Side;
use quinn::{ConnectionError, TransportErrorCode};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::connections::{Direction, RegisteredConnection};
use super::driver::{Connection, Driver, Incoming, RecvStream, SendStream};
use super::endpoint::{close, refusal};
use super::freshness::Freshness;
use super::liveness::PeerTimer;
use super::relay::RelayRequest;
use super::steering::{LaneSockets, SharedPort};
use super::stream::{self, ReadError};
use super::{Context, answer, bulk};
use crate::limits::{
    ACCEPT_QUEUE_MAX, HANDSHAKES_BEFORE_RETRY, HANDSHAKES_MAX, PEER_CONNECTIONS_MAX, REQUEST_STALE,
};
use crate::wire::hello::{self, Hello, HelloAck, HelloRefusal, Purpose};
use crate::{Caller, Serve};

/// The time limit from the first packet of a *dialler* (the peer that opens a connection) to the
/// end of its *hello*, the message after the TLS handshake in which it identifies itself.
/// `Context::stretch` lengthens the limit while handshakes are slow.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// The time for which the side that sent the last answer waits for the other side to close the
/// connection.
pub(super) const LINGER: Duration = Duration::from_secs(5);

/// The time limit for the single call on a connection with `Purpose::Address`, which a peer opens
/// to call an address rather than a known member.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The distributor of incoming connections to the threads.
#[derive(Default)]
pub(super) struct AcceptQueues {
    threads: Mutex<Threads>,
    handshakes: AtomicUsize,
    refusals: Mutex<LogThrottle>,
}

#[derive(Default)]
struct Threads {
    queues: Vec<mpsc::Sender<Incoming>>,
    next: usize,
}

impl AcceptQueues {
    /// Registers a thread and returns its acceptor.
    pub(super) fn acceptor(self: &Arc<Self>, context: Arc<Context>, port: SharedPort) -> Acceptor {
        let (sender, queue) = mpsc::channel(ACCEPT_QUEUE_MAX);
        self.lock().queues.push(sender);
        Acceptor {
            queue,
            intake: Arc::clone(self),
            context,
            sockets: LaneSockets::new(port).into(),
        }
    }

    /// Unregisters all threads, which ends their acceptors.
    pub(super) fn close(&self) {
        self.lock().queues.clear();
    }

    /// Passes a connection to the next thread, or refuses it if `open`, the number of open
    /// connections, has reached the limit. If no thread is registered, the connection is dropped,
    /// which also refuses it.
    ///
    /// The connection is ignored if `HANDSHAKES_MAX` handshakes are in progress, or if the next
    /// thread's queue is full. The dialler then retransmits shortly. From `HANDSHAKES_BEFORE_RETRY`
    /// handshakes on, a dialler must first validate its address with a QUIC Retry.
    pub(super) fn hand_over(&self, incoming: Incoming, open: usize) {
        let handshakes = self.handshakes.load(Ordering::Relaxed);
        if open >= PEER_CONNECTIONS_MAX {
            drop(incoming);
        } else if handshakes >= HANDSHAKES_MAX {
            incoming.ignore();
        } else if handshakes >= HANDSHAKES_BEFORE_RETRY && incoming.may_retry() {
            incoming.retry();
        } else if let Some(thread) = self.next_thread()
            && let Err(error) = thread.try_send(incoming)
        {
            error.into_inner().ignore();
        }
    }

    /// Logs a refused peer, rate-limited, with the number of refusals suppressed since the last
    /// line.
    fn warn(&self, context: &Context, address: SocketAddr, reason: &str) {
        let now = context.clock.now();
        let may = self.refusals.lock().unwrap_or_else(PoisonError::into_inner).try_log(now);
        if let Some(others) = may {
            log::warn!(target: audit::TARGET, %address, reason, others, "peer was not accepted");
        }
    }

    /// Logs the number of refusals that the rate limit suppressed and `warn` has not reported
    /// since, once the rate limit allows another line.
    pub(super) fn log_suppressed_refusals(&self, now: Instant) {
        let refused =
            self.refusals.lock().unwrap_or_else(PoisonError::into_inner).take_suppressed(now);
        if let Some(count) = refused {
            log::warn!(target: audit::TARGET, count, "more peers were not accepted");
        }
    }

    fn next_thread(&self) -> Option<mpsc::Sender<Incoming>> {
        let mut threads = self.lock();
        threads.queues.retain(|queue| !queue.is_closed());
        let index = threads.next.checked_rem(threads.queues.len())?;
        threads.next = index + 1;
        threads.queues.get(index).cloned()
    }

    fn lock(&self) -> MutexGuard<'_, Threads> {
        self.threads.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One thread's share of the incoming connections.
pub struct Acceptor {
    queue: mpsc::Receiver<Incoming>,
    intake: Arc<AcceptQueues>,
    context: Arc<Context>,
    sockets: Arc<LaneSockets>,
}

impl Acceptor {
    /// Serves connections on the current runtime until the transport closes. `serve` answers their
    /// requests on this thread.
    pub async fn run(mut self, serve: Arc<dyn Serve>) {
        self.context.record_receiver.get_or_init(|| Arc::downgrade(&serve));
        let driver = self.context.drivers.current();
        while let Some(incoming) = self.queue.recv().await {
            let driver = Arc::clone(&driver);
            let sockets = Arc::clone(&self.sockets);
            let guard = HandshakeGuard::new(&self.intake);
            let context = Arc::clone(&self.context);
            let serve = Arc::clone(&serve);
            let intake = Arc::clone(&self.intake);
            self.context.tasks.spawn("peer connection", async move {
                let address = incoming.remote_address();
                let began = context.clock.now();
                let limit = context.stretch(HANDSHAKE_TIMEOUT);
                let accepted = timeout(limit, handshake(&context, &driver, incoming)).await;
                drop(guard);
                match accepted {
                    Ok(Ok(accepted)) => {
                        context.metrics.handshakes_ok.increment(1);
                        context.handshake_times.record(began, context.clock.now());
                        serve_connection(context, accepted, serve, &sockets).await;
                    }
                    Ok(Err(reason)) => {
                        context.metrics.handshakes_refused.increment(1);
                        if let Some(reason) = reason {
                            intake.warn(&context, address, &reason);
                        } else {
                            log::debug!(%address, "peer abandoned its handshake");
                        }
                    }
                    Err(_) => {
                        context.metrics.handshakes_timeout.increment(1);
                        log::debug!(%address, "peer did not finish its hello in time");
                    }
                }
            });
        }
    }
}

/// A guard that counts one handshake in progress.
struct HandshakeGuard(Arc<AcceptQueues>);

impl HandshakeGuard {
    fn new(intake: &Arc<AcceptQueues>) -> Self {
        intake.handshakes.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(intake))
    }
}

impl Drop for HandshakeGuard {
    fn drop(&mut self) {
        self.0.handshakes.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A peer whose hello was accepted.
struct AcceptedPeer {
    registered: RegisteredConnection,
    send: SendStream,
    recv: RecvStream,
    from: Caller,
    purpose: Purpose,
}

/// Performs the TLS handshake and answers the hello. The error is the cause of the failure, as text
/// for the log, or `None` if the dialler no longer needs the connection.
async fn handshake(
    context: &Arc<Context>,
    driver: &Driver,
    incoming: Incoming,
) -> Result<AcceptedPeer, Option<String>> {
    let connecting = incoming.accept(driver).map_err(|error| escape_and_truncate(&error))?;
    let reason = |error| failure_reason(&error);
    let connection = connecting.established().await.map_err(reason)?;
    let (mut send, mut recv) = connection.accept_bi().await.map_err(reason)?;
    let checked = match stream::read_hello(&mut recv).await {
        Ok(bytes) => check_hello(context, &connection, &bytes),
        Err(ReadError::Connection(error)) => return Err(reason(error)),
        Err(_) => Err(HelloRefusal::Malformed),
    };
    let (hello, protocol) = match checked {
        Ok(agreed) => agreed,
        Err(refusal) => {
            let text = refusal.to_string();
            connection.close(close::REFUSED, text.as_bytes());
            return Err(Some(text));
        }
    };
    let from = Caller { node: hello.node, generation: hello.generation };
    let registered = context.connections.register(from, Direction::In, connection);
    context.pass_gate(&registered)?;
    let code =
        registered.connection().with_session(|it| context.possession.prove(it, Side::Listener));
    let Caller { node, generation } = context.own;
    let ack = HelloAck { protocol, node, generation, code };
    stream::write(&mut send, hello::encode(&ack).into())
        .await
        .map_err(|error| error.to_string())?;
    let from = if let Purpose::Relayed { node, generation, .. } = hello.purpose {
        Caller { node, generation }
    } else {
        from
    };
    Ok(AcceptedPeer { registered, send, recv, from, purpose: hello.purpose })
}

/// Describes the end of a connection before its hello, unless the dialler has simply closed it.
fn failure_reason(error: &ConnectionError) -> Option<String> {
    let is_abandoned = match error {
        ConnectionError::ApplicationClosed(_) => true,
        // QUIC replaces the application's code until the handshake is complete.
        ConnectionError::ConnectionClosed(close) => {
            close.error_code == TransportErrorCode::APPLICATION_ERROR
        }
        _ => false,
    };
    refusal(error).or_else(|| (!is_abandoned).then(|| escape_and_truncate(error)))
}

fn check_hello(
    context: &Context,
    connection: &Connection,
    bytes: &[u8],
) -> Result<(Hello, u16), HelloRefusal> {
    let hello: Hello = hello::decode(bytes)?;
    let proved = context.proved_node(connection, hello.node).ok_or(HelloRefusal::Malformed)?;
    let protocol =
        hello.negotiate(context.protocols_for(hello.purpose), &context.cluster, proved)?;
    if !connection.with_session(|it| context.possession.verify(it, Side::Dialler, &hello.code)) {
        return Err(HelloRefusal::Secret);
    }
    Ok((hello, protocol))
}

async fn serve_connection(
    context: Arc<Context>,
    accepted: AcceptedPeer,
    serve: Arc<dyn Serve>,
    sockets: &LaneSockets,
) {
    let AcceptedPeer { registered, send, recv, from, purpose } = accepted;
    match purpose {
        Purpose::Relay { to, is_bulk } => {
            let request = RelayRequest { connection: registered.connection(), from, to, is_bulk };
            Box::pin(request.serve(context, send, recv)).await;
        }
        Purpose::Lane | Purpose::Relayed { is_bulk: false, .. } => {
            let connection = registered.connection();
            let _socket = sockets.steer(connection.remote_address());
            answer::LaneServer::new(&context, connection, from, serve).run(send, recv).await;
        }
        Purpose::Address => {
            let connection = registered.connection();
            // `Freshness` detects a request that was delayed in transit by comparing it with
            // earlier ones. This connection has only one request, so it never counts as delayed.
            let freshness = Freshness::new(REQUEST_STALE);
            let timer = PeerTimer::without_lane(&context, from.node);
            let answered = answer::serve_stream(send, recv, from, &*serve, &timer, &freshness);
            if timeout(CALL_TIMEOUT, answered).await.is_ok() {
                let _closed_or_late = timeout(LINGER, connection.closed()).await;
            }
        }
        Purpose::Bulk | Purpose::Relayed { is_bulk: true, .. } => {
            let (stream, pump) =
                bulk::pump(&context, from.node, registered, send, recv, Direction::In);
            serve.serve_bulk(from, stream);
            pump.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_abandoned_handshake_is_no_refusal() {
        let closed = |error_code| {
            let close = quinn::ConnectionClose { error_code, frame_type: None, reason: "".into() };
            failure_reason(&ConnectionError::ConnectionClosed(close))
        };
        assert_eq!(closed(TransportErrorCode::APPLICATION_ERROR), None);
        assert!(closed(TransportErrorCode::PROTOCOL_VIOLATION).is_some());
        assert!(closed(TransportErrorCode::crypto(48)).is_some());
    }
}
