//! Accepts connections up to the limit, and hands them to the serving threads.

use std::future::ready;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::resp::errors;
use crate::runtime::clock::sleep_until;
use crate::runtime::net::{DetachedTcp, TcpListener, TcpStream};
use crate::runtime::tasks::{Stop, lock};
use crate::server::clients::{Dismissal, Registered};
use crate::server::connection::close_reason::Ended;
use crate::server::connection::linger;
use crate::server::connection::{Connection, Origin};
use crate::server::listener_kind::Entrance;
use crate::server::{Backend, Port, Server};
use crate::types::Instant;

/// The delay after a failed accept, which usually means that file descriptors ran out.
// RENAME PAUSE ACCEPT_RETRY_DELAY
const PAUSE: Duration = Duration::from_millis(100);

/// The time within which the runtime has polled the operating system for readiness.
// RENAME ASKED IO_POLL_DELAY
const ASKED: Duration = Duration::from_millis(2);

/// A connection that is accepted and registered, and can be served on any thread.
#[derive(Debug)]
// RENAME Accepted AcceptedConnection
pub struct Accepted {
    stream: DetachedTcp,
    registered: Registered,
    entrance: Entrance,
    /// The node's stall count from before the connection was made.
    // RENAME stops stalls
    stops: u64,
}

impl Server {
    /// Refuses connections with an error until `served` completes. A client that cannot be served
    /// must try another node instead of waiting for this one.
    // RENAME turn_away refuse_until
    pub async fn turn_away(
        &self,
        listener: &TcpListener,
        entrance: Entrance,
        served: impl Future<Output = ()>,
    ) {
        tokio::pin!(served);
        loop {
            let accepted = tokio::select! {
                biased;
                () = &mut served => return,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok((stream, _)) => {
                    self.metrics.rejected_early.increment(1);
                    refuse(stream, entrance, errors::LOADING).await;
                }
                Err(error) => self.rest_from(&error).await,
            }
        }
    }

    /// Accepts connections and passes each to `hand_over`, until `stop` is signalled. `stall_count`
    /// is [`Backend::stall_count`].
    pub async fn listen(
        self: Arc<Self>,
        listener: TcpListener,
        entrance: Entrance,
        mut stop: Stop,
        stall_count: impl Fn(Instant) -> u64,
        mut hand_over: impl FnMut(Accepted),
    ) {
        // Connections in the backlog may predate a stall. They keep the earlier stall count until
        // the backlog has been seen empty.
        let mut stops = stall_count(self.clock.now());
        loop {
            let before = stall_count(self.clock.now());
            let accepted = tokio::select! {
                biased;
                () = stop.stopped() => return,
                accepted = listener.accept() => Some(accepted),
                () = ready(()) => None,
            };
            let accepted = if let Some(accepted) = accepted {
                accepted
            } else {
                stops = before;
                tokio::select! {
                    biased;
                    () = stop.stopped() => return,
                    accepted = listener.accept() => accepted,
                    () = self.stood_still.notified() => {
                        // The backlog is visible only after the runtime has polled the system.
                        sleep_until(&*self.clock, self.clock.now() + ASKED).await;
                        continue;
                    }
                }
            };
            match accepted {
                Ok((stream, from)) => {
                    if let Some(accepted) = self.admit(stream, from, entrance, stops).await {
                        hand_over(accepted);
                    }
                }
                Err(error) => self.rest_from(&error).await,
            }
        }
    }

    /// Closes all existing connections after the node has stalled. Requests in flight are answered
    /// first.
    // RENAME close_old close_after_stall
    pub fn close_old(&self) {
        tracing::warn!(
            clients = self.clients.count(),
            "process stalled: disconnecting its clients"
        );
        self.clients.close_all();
        self.stood_still.notify_waiters();
    }

    // RENAME rest_from back_off
    async fn rest_from(&self, error: &std::io::Error) {
        let may = lock(&self.refused_accepts).may(self.clock.now());
        if let Some(others) = may {
            tracing::warn!(%error, others, "accepting a client failed");
        }
        sleep_until(&*self.clock, self.clock.now() + PAUSE).await;
    }

    async fn admit(
        &self,
        stream: TcpStream,
        from: SocketAddr,
        entrance: Entrance,
        stops: u64,
    ) -> Option<Accepted> {
        self.metrics.connections.increment(1);
        let to = stream.local_addr().ok()?;
        let now = self.clock.now();
        let (max, keepalive) = {
            let config = &self.live().config;
            (config.max_clients, config.tcp_keepalive)
        };
        let Some(registered) = self.clients.register(from, to, entrance, now, max) else {
            self.metrics.rejected_limit.increment(1);
            self.stats.reject();
            refuse(stream, entrance, errors::MAX_CLIENTS).await;
            return None;
        };
        let _without_it_only_slower = stream.set_nodelay(true);
        if keepalive > Duration::ZERO
            && let Err(error) = stream.keep_alive(keepalive)
        {
            tracing::debug!(%error, "keepalive could not be set: a client that vanishes will not be noticed");
        }
        match stream.detach() {
            Ok(stream) => Some(Accepted { stream, registered, entrance, stops }),
            Err(error) => {
                tracing::debug!(%error, "client disconnected before it was served");
                None
            }
        }
    }

    /// Serves a connection on this thread until it ends, for whatever reason.
    pub async fn serve<B: Backend>(self: Arc<Self>, backend: Arc<B>, accepted: Accepted) {
        let Accepted { stream, registered, entrance, stops } = accepted;
        let mut stream = match stream.attach() {
            Ok(stream) => stream,
            Err(error) => {
                tracing::debug!(%error, "client disconnected before it was served");
                return;
            }
        };
        let gauge = match entrance {
            Entrance { tls: true, .. } => &self.metrics.clients_tls,
            Entrance { port: Port::Client, .. } => &self.metrics.clients_plain,
            Entrance { port: Port::Cluster, .. } => &self.metrics.clients_cluster,
        };
        gauge.increment(1.0);
        let client = Arc::clone(&registered.client);
        let origin = Origin { client, port: entrance.port, stops };
        let ended = if entrance.tls {
            // On the heap: a plain connection must not pay for what TLS keeps.
            Box::pin(self.serve_tls(&*backend, origin, stream)).await
        } else {
            let ended = Connection::new(&self, &*backend, origin, &mut stream).run().await;
            if ended != Ended::ByClient {
                let client = &registered.client;
                linger::say_goodbye(&mut stream, client.dismissal().map(Dismissal::text)).await;
                linger::let_finish(&mut stream, client, &ended).await;
            }
            Some(ended)
        };
        match registered.client.dismissal() {
            Some(Dismissal::GaveWay) => self.metrics.rejected_crowd.increment(1),
            Some(Dismissal::NoLogin) => self.metrics.rejected_login.increment(1),
            None => {}
        }
        gauge.decrement(1.0);
        tracing::trace!(client = registered.client.id(), ?ended, "client connection ended");
    }
}

/// Sends the error `why` and closes the connection. A TLS client could not read the error, so it
/// gets none.
async fn refuse(mut stream: TcpStream, entrance: Entrance, why: &str) {
    if !entrance.tls {
        linger::say_goodbye(&mut stream, Some(why)).await;
        linger::throw_away(&mut stream, Duration::ZERO).await;
    }
}
