//! The UDP socket of the membership service. It treats datagrams as opaque bytes.

use std::io;
use std::net::SocketAddr;

use chickadee_base::types::PeerGate;
use chickadee_system::runtime::net::UdpSocket;
use chickadee_system::runtime::tasks::BoxFuture;

use crate::membership::service::Datagrams;

/// A bound UDP socket that implements [`Datagrams`].
#[derive(Debug)]
pub struct GossipSocket {
    socket: UdpSocket,
    gate: PeerGate,
}

impl GossipSocket {
    /// Wraps a bound socket.
    pub fn new(socket: UdpSocket) -> Self {
        Self { socket, gate: PeerGate::default() }
    }

    /// Returns a socket that drops all datagrams while `gate` is closed.
    #[must_use]
    pub fn behind(self, gate: PeerGate) -> Self {
        Self { gate, ..self }
    }

    /// Returns the bound address, with the actual port.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }
}

impl Datagrams for GossipSocket {
    fn send(&self, to: SocketAddr, bytes: &[u8]) -> io::Result<()> {
        if self.gate.is_closed() { Ok(()) } else { self.socket.try_send_to(bytes, to) }
    }

    fn receive<'a>(
        &'a self,
        buffer: &'a mut [u8],
    ) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        Box::pin(async move {
            loop {
                let received = self.socket.recv_from(buffer).await?;
                if !self.gate.is_closed() {
                    return Ok(received);
                }
            }
        })
    }

    fn try_receive(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        let received = self.socket.try_recv_from(buffer)?;
        if self.gate.is_closed() { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(received) }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use chickadee_system::runtime::clock::within;
    use chickadee_system::runtime::net::Net;

    use super::*;
    use crate::limits::GOSSIP_DATAGRAM_MAX;

    #[tokio::test]
    async fn datagrams_pass_and_oversized_ones_are_detectable() {
        let bind = || {
            let any = SocketAddr::from(([127, 0, 0, 1], 0));
            GossipSocket::new(Net::Os.bind_udp(any, 1 << 16).unwrap())
        };
        let a = bind();
        let b = bind();
        let to = b.local_addr().unwrap();
        let mut buffer = vec![0; GOSSIP_DATAGRAM_MAX + 1];
        assert_eq!(b.try_receive(&mut buffer).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        for (sent, seen) in [(5, 5), (GOSSIP_DATAGRAM_MAX + 500, GOSSIP_DATAGRAM_MAX + 1)] {
            // A newly bound socket is not writable until the runtime has polled it.
            let bytes = vec![7; sent];
            let send = async {
                while a.send(to, &bytes).is_err() {
                    tokio::task::yield_now().await;
                }
            };
            within(Duration::from_secs(10), send).await.unwrap();
            let got = b.receive(&mut buffer).await.unwrap();
            assert_eq!(got, (seen, a.local_addr().unwrap()));
        }
    }
}
