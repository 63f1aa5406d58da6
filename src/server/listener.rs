//! Accepts connections up to the limit, and hands them to the serving threads.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::resp::errors;
use chickadee_base::types::Instant;
use chickadee_system::runtime::clock::sleep_until;
use chickadee_system::runtime::net::{DetachedTcp, TcpStream};
use chickadee_system::runtime::tasks::{Stop, lock};

use crate::client_socket::{ClientSocket, Endpoints};
use crate::clients::{Dismissal, Registration};
use crate::connection::close_reason::CloseReason;
use crate::connection::{Connection, Origin, linger};
use crate::listener_kind::ListenerKind;
use crate::{Backend, Port, Server};

/// The delay after a failed accept, which usually means that file descriptors ran out.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The delay after which the runtime is assumed to have polled the operating system for ready
/// sockets.
const IO_POLL_DELAY: Duration = Duration::from_millis(2);

/// A connection that is accepted and registered, and can be served on any thread.
#[derive(Debug)]
pub struct AcceptedConnection {
    stream: DetachedTcp,
    registered: Registration,
    entrance: ListenerKind,
    /// The number of times that the node had stalled before the connection was made.
    stalls: u64,
}

impl Server {
    /// Refuses connections with an error until `served` completes, which means that the node can
    /// serve clients. The refusal lets a client try another node at once; otherwise it would wait
    /// in the listen backlog of this node.
    pub async fn refuse_until<A, F: Future<Output = std::io::Result<(TcpStream, A)>>>(
        &self,
        accept: impl Fn() -> F,
        entrance: ListenerKind,
        served: impl Future<Output = ()>,
    ) {
        tokio::pin!(served);
        loop {
            let accepted = tokio::select! {
                biased;
                () = &mut served => return,
                accepted = accept() => accepted,
            };
            match accepted {
                Ok((stream, _)) => {
                    self.metrics.rejected_early.increment(1);
                    refuse(stream, entrance, errors::LOADING).await;
                }
                Err(error) => self.back_off(&error).await,
            }
        }
    }

    /// Accepts connections and passes each to `hand_over`, until `stop` is signalled. `stall_count`
    /// is [`Backend::stall_count`].
    pub async fn listen(
        self: Arc<Self>,
        listener: impl Into<ClientSocket>,
        entrance: ListenerKind,
        mut stop: Stop,
        stall_count: impl Fn(Instant) -> u64,
        mut hand_over: impl FnMut(AcceptedConnection),
    ) {
        let listener: ClientSocket = listener.into();
        // Connections in the listen backlog may predate a stall, in which the process did not run.
        // So accepted connections get the stall count from when the backlog was last seen empty,
        // and a connection whose count is outdated is closed instead of running its requests.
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
                    () = self.stalled.notified() => {
                        // Connections may have entered the backlog during the stall, but `accept`
                        // sees them only after the runtime has polled the operating system. Wait
                        // for that, so that the backlog is not mistaken for empty.
                        sleep_until(&*self.clock, self.clock.now() + IO_POLL_DELAY).await;
                        continue;
                    }
                }
            };
            match accepted {
                Ok((stream, endpoints)) => {
                    if let Some(accepted) = self.admit(stream, endpoints, entrance, stops).await {
                        hand_over(accepted);
                    }
                }
                Err(error) => self.back_off(&error).await,
            }
        }
    }

    /// Closes all existing connections after the node has stalled. Each connection first answers
    /// the requests that it has already started.
    pub fn close_after_stall(&self) {
        log::warn!(clients = self.clients.count(), "process stalled: disconnecting its clients");
        self.clients.close_all();
        self.stalled.notify_waiters();
    }

    async fn back_off(&self, error: &std::io::Error) {
        let may = lock(&self.refused_accepts).try_log(self.clock.now());
        if let Some(others) = may {
            log::warn!(%error, others, "accepting a client failed");
        }
        sleep_until(&*self.clock, self.clock.now() + ACCEPT_RETRY_DELAY).await;
    }

    async fn admit(
        &self,
        stream: TcpStream,
        endpoints: Endpoints,
        entrance: ListenerKind,
        stops: u64,
    ) -> Option<AcceptedConnection> {
        self.metrics.connections.increment(1);
        let is_tcp = !endpoints.is_unix();
        let now = self.clock.now();
        let (max, keepalive) = {
            let config = &self.live().config;
            (config.max_clients, config.tcp_keepalive)
        };
        let Some(registered) = self.clients.register(endpoints, entrance, now, max) else {
            self.metrics.rejected_limit.increment(1);
            self.stats.reject();
            refuse(stream, entrance, errors::MAX_CLIENTS).await;
            return None;
        };
        if let Some(descriptor) = stream.descriptor() {
            registered.client.socket().set_descriptor(descriptor);
        }
        if is_tcp {
            let _without_it_only_slower = stream.set_nodelay(true);
        }
        if is_tcp
            && keepalive > Duration::ZERO
            && let Err(error) = stream.keep_alive(keepalive)
        {
            log::debug!(%error, "keepalive could not be set: a client that vanishes will not be noticed");
        }
        match stream.detach() {
            Ok(stream) => Some(AcceptedConnection { stream, registered, entrance, stalls: stops }),
            Err(error) => {
                log::debug!(%error, "client disconnected before it was served");
                None
            }
        }
    }

    /// Serves a connection on this thread until it ends, for whatever reason.
    pub async fn serve<B: Backend>(self: Arc<Self>, backend: Arc<B>, accepted: AcceptedConnection) {
        let AcceptedConnection { stream, registered, entrance, stalls: stops } = accepted;
        let mut stream = match stream.attach() {
            Ok(stream) => stream,
            Err(error) => {
                log::debug!(%error, "client disconnected before it was served");
                return;
            }
        };
        let gauge = match entrance {
            ListenerKind { tls: true, .. } => &self.metrics.clients_tls,
            ListenerKind { port: Port::Client, .. } => &self.metrics.clients_plain,
            ListenerKind { port: Port::Cluster, .. } => &self.metrics.clients_cluster,
        };
        gauge.increment(1.0);
        let client = Arc::clone(&registered.client);
        let origin = Origin { client, port: entrance.port, stalls: stops };
        let ended = if entrance.tls {
            // Box the future, so that plain connections do not use memory for the TLS state.
            Box::pin(self.serve_tls(&*backend, origin, stream)).await
        } else {
            let ended = Connection::new(&self, &*backend, origin, &mut stream).run().await;
            if ended != CloseReason::ByClient {
                let client = &registered.client;
                linger::shut_down(&mut stream, client.dismissal().map(Dismissal::text)).await;
                linger::drain(&mut stream, client, &ended).await;
            }
            Some(ended)
        };
        match registered.client.dismissal() {
            Some(Dismissal::Displaced) => self.metrics.rejected_crowd.increment(1),
            Some(Dismissal::NoLogin) => self.metrics.rejected_login.increment(1),
            None => {}
        }
        gauge.decrement(1.0);
        log::trace!(client = registered.client.id(), ?ended, "client connection ended");
    }
}

/// Sends the error `why` and closes the connection. A TLS client could not read the plaintext
/// error, so it gets none. Nor does a Sentinel client, because an error may make it give up instead
/// of asking the next sentinel.
async fn refuse(mut stream: TcpStream, entrance: ListenerKind, why: &str) {
    if !entrance.tls && !entrance.sentinel {
        linger::shut_down(&mut stream, Some(why)).await;
        linger::discard_input(&mut stream, Duration::ZERO).await;
    }
}
