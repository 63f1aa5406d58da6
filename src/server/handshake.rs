//! The TLS handshake of a client, after which its connection is served like any other.
//!
//! The number of concurrent handshakes is limited. A handshake counts towards the limit only once
//! the client's hello has arrived. At the limit, a new handshake can *displace* the oldest
//! handshake of the host that has the most, whose connection is then closed. This happens only if
//! that handshake has lasted `CLIENT_HANDSHAKE_GRACE`, or if the new client's host, counting the
//! new handshake, has fewer than that host.

use std::io;
use std::sync::Arc;

use rustls::server::Acceptor;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use crate::limits;
use crate::pending_connections::{ConnectionTicket, RemoteHost};
use crate::runtime::clock::within;
use crate::runtime::net::TcpStream;
use crate::runtime::tasks::lock;
use crate::server::clients::{Client, Dismissal};
use crate::server::connection::close_reason::CloseReason;
use crate::server::connection::linger;
use crate::server::connection::{Connection, Origin};
use crate::server::{Backend, Handshakes, Server};
use crate::tls::{ClientTls, lacks_certificate};
use crate::types::{Instant, WallMillis};

/// A permit for one handshake. It is released when dropped.
struct HandshakePermit<'a> {
    handshakes: &'a Handshakes,
    ticket: ConnectionTicket,
}

impl<'a> HandshakePermit<'a> {
    /// Acquires a permit. Returns `None` if the limit is reached and no handshake can be displaced.
    fn new(handshakes: &'a Handshakes, client: &Arc<Client>, now: Instant) -> Option<Self> {
        let source = RemoteHost::from(client.from());
        let mut pending = lock(handshakes);
        if pending.len() >= limits::CLIENT_HANDSHAKES_MAX {
            pending.displace(source, now, limits::CLIENT_HANDSHAKE_GRACE)?.close();
        }
        let place = pending.insert(source, now, Arc::clone(client));
        drop(pending);
        Some(Self { handshakes, ticket: place })
    }
}

impl Drop for HandshakePermit<'_> {
    fn drop(&mut self) {
        lock(self.handshakes).remove(self.ticket);
    }
}

impl Server {
    /// Serves a TLS connection until it ends. Returns `None` if the handshake did not complete.
    pub(super) async fn serve_tls<B: Backend>(
        &self,
        backend: &B,
        origin: Origin,
        stream: TcpStream,
    ) -> Option<CloseReason> {
        let client = Arc::clone(&origin.client);
        let mut stream = self.handshake(&client, stream).await?;
        let ended = Connection::new(self, backend, origin, &mut stream).run().await;
        // Without a `close_notify`, client libraries report a truncation attack.
        linger::shut_down(&mut stream, client.dismissal().map(Dismissal::text)).await;
        linger::drain(stream.get_mut().0, &client, &ended).await;
        Some(ended)
    }

    async fn handshake(
        &self,
        client: &Arc<Client>,
        stream: TcpStream,
    ) -> Option<TlsStream<TcpStream>> {
        let accepted = within(limits::CLIENT_HANDSHAKE_TIMEOUT, self.accept_tls(client, stream));
        let accepted = tokio::select! {
            biased;
            () = client.closed() => return None,
            accepted = accepted => accepted,
        };
        let error = match accepted {
            Some(Ok(stream)) => return stream,
            Some(Err(error)) => error,
            None => io::ErrorKind::TimedOut.into(),
        };
        if lacks_certificate(&error) {
            self.refuse_certificate(client, &error);
        } else {
            self.metrics.rejected_tls.increment(1);
            tracing::debug!(from = %client.from(), %error, "a TLS handshake failed");
        }
        None
    }

    /// Runs the handshake. Returns `None` if too many others are in progress, or if the node has no
    /// certificate, which is a bug.
    async fn accept_tls(
        &self,
        client: &Arc<Client>,
        stream: TcpStream,
    ) -> io::Result<Option<TlsStream<TcpStream>>> {
        let hello = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let Some(_begun) = HandshakePermit::new(&self.handshakes, client, self.clock.now()) else {
            self.metrics.rejected_handshakes.increment(1);
            return Ok(None);
        };
        let Some(config) = self.live().tls.as_ref().map(ClientTls::config) else {
            tracing::error!("BUG: a TLS port without a certificate");
            return Ok(None);
        };
        hello.into_stream(config).await.map(Some)
    }

    /// Returns the expiry time of the certificate that this node presents to clients, if there is
    /// one.
    pub fn certificate_end(&self) -> Option<WallMillis> {
        Some(self.live().tls.as_ref()?.not_after())
    }
}
