//! Accepts connections, up to the limit, and hands them out.

use std::future::ready;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::resp::errors;
use crate::runtime::clock::sleep_until;
use crate::runtime::net::{DetachedTcp, TcpListener, TcpStream};
use crate::runtime::tasks::{Stop, lock};
use crate::server::clients::{Dismissal, Registered};
use crate::server::connection::linger;
use crate::server::connection::{Connection, Ended, Origin};
use crate::server::{Backend, Port, Server};
use crate::types::Instant;

/// How long to wait when accepting fails: mostly for want of file descriptors.
const PAUSE: Duration = Duration::from_millis(100);

/// Within this time a runtime has asked the system what waits.
const ASKED: Duration = Duration::from_millis(2);

/// What a listener is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entrance {
    /// Which clients come there.
    pub port: Port,
    /// Whether they speak TLS.
    pub tls: bool,
}

impl Entrance {
    /// Without TLS.
    pub const fn plain(port: Port) -> Self {
        Self { port, tls: false }
    }

    /// With TLS.
    pub const fn tls(port: Port) -> Self {
        Self { port, tls: true }
    }
}

/// A connection that was accepted and counted; to be served on any thread.
#[derive(Debug)]
pub struct Accepted {
    stream: DetachedTcp,
    registered: Registered,
    entrance: Entrance,
    /// How often this node had stood still when the connection had not yet been made.
    stops: u64,
}

impl Server {
    /// Refuses connections until `served` is done, and says why: a client that nobody serves must
    /// go to another node, not wait for this one.
    pub async fn turn_away(
        &self,
        (listener, entrance): (&TcpListener, Entrance),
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

    /// Accepts connections until it is told to stop and gives each to `give`; `wake` is
    /// [`Backend::wake`].
    pub async fn listen(
        self: Arc<Self>,
        listener: TcpListener,
        entrance: Entrance,
        mut stop: Stop,
        (wake, mut give): (impl Fn(Instant) -> u64, impl FnMut(Accepted)),
    ) {
        // Those that wait while the node stands still are older than its last stop.
        let mut stops = wake(self.clock.now());
        loop {
            let before = wake(self.clock.now());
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
                        // What waits shows only after the runtime has asked the system.
                        sleep_until(&*self.clock, self.clock.now() + ASKED).await;
                        continue;
                    }
                }
            };
            match accepted {
                Ok((stream, from)) => {
                    if let Some(accepted) = self.admit(stream, from, (entrance, stops)).await {
                        give(accepted);
                    }
                }
                Err(error) => self.rest_from(&error).await,
            }
        }
    }

    /// The node stood still: closes every connection of before. What is under way on them is
    /// answered first.
    pub fn close_old(&self) {
        tracing::warn!(
            clients = self.clients.count(),
            "this process stood still: the clients that it had are disconnected"
        );
        self.clients.close_all();
        self.stood_still.notify_waiters();
    }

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
        (entrance, stops): (Entrance, u64),
    ) -> Option<Accepted> {
        self.metrics.connections.increment(1);
        let to = stream.local_addr().ok()?;
        let now = self.clock.now();
        let (max, keepalive) = {
            let config = &self.live().config;
            (config.max_clients, config.tcp_keepalive)
        };
        let Some(registered) = self.clients.register((from, to), entrance, now, max) else {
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
                tracing::debug!(%error, "a client was gone before it was served");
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
                tracing::debug!(%error, "a client was gone before it was served");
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

/// Tells a client why it is not served and closes its connection; over TLS it could not read it.
async fn refuse(mut stream: TcpStream, entrance: Entrance, why: &str) {
    if !entrance.tls {
        linger::say_goodbye(&mut stream, Some(why)).await;
        linger::throw_away(&mut stream, Duration::ZERO).await;
    }
}
