//! The TLS handshake of a client, after which its connection is served like any other.

use std::io;
use std::sync::Arc;

use chickadee_base::log;
use chickadee_base::types::WallMillis;
use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::net::TcpStream;
use chickadee_system::tls::{ClientTls, lacks_certificate};
use rustls::server::Acceptor;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use crate::clients::{Client, Dismissal};
use crate::connection::close_reason::CloseReason;
use crate::connection::{Connection, Origin, linger};
use crate::limits;
use crate::{Backend, Server};

/// Waits for a step that the client must take.
async fn in_time<T>(step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    within(limits::CLIENT_HANDSHAKE_TIMEOUT, step).await.ok_or(io::ErrorKind::TimedOut)?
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
        let accepted = self.accept_tls(client, stream);
        let accepted = tokio::select! {
            biased;
            () = client.closed() => return None,
            accepted = accepted => accepted,
        };
        let error = match accepted {
            Ok(stream) => return stream,
            Err(error) => error,
        };
        if lacks_certificate(&error) {
            self.refuse_certificate(client, &error);
        } else {
            self.metrics.rejected_tls.increment(1);
            log::debug!(from = %client.from(), %error, "a TLS handshake failed");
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
        let hello = in_time(LazyConfigAcceptor::new(Acceptor::default(), stream)).await?;
        let turn = self.handshakes.wait_for_turn(client.from().into());
        if within(limits::CLIENT_HANDSHAKE_QUEUE_TIMEOUT, turn).await.is_none() {
            self.metrics.rejected_handshakes.increment(1);
            return Ok(None);
        }
        let Some(config) = self.live().tls.as_ref().map(ClientTls::config) else {
            log::error!("BUG: a TLS port without a certificate");
            return Ok(None);
        };
        in_time(hello.into_stream(config)).await.map(Some)
    }

    /// Returns the expiry time of the certificate that this node presents to clients, if there is
    /// one.
    pub fn certificate_end(&self) -> Option<WallMillis> {
        Some(self.live().tls.as_ref()?.not_after())
    }
}
