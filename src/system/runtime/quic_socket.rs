//! The operating system's UDP socket for QUIC, with as few system calls as possible.
//!
//! With *segmentation offload*, one call sends a batch of datagrams. A device without it refuses
//! the batch with `EIO` or `EINVAL`, but a blackhole route does the same. quinn-udp then gives up
//! the offload for good, so this socket keeps its own state. It sends a refused batch one datagram
//! at a time. Only if that works, it pauses the offload.

use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use quinn::udp::{BATCH_SIZE, RecvMeta, Transmit, UdpSocketState};
use quinn::{AsyncUdpSocket, UdpPoller};
use rustix::io::Errno;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use crate::runtime::clock::timer_now;
use crate::runtime::platform;
use crate::runtime::tasks::lock;

/// The time after which a socket tries the offload again. A failed attempt costs one system call.
const OFFLOAD_PAUSE: Duration = Duration::from_secs(10);

/// The latest pause of any socket.
static LATEST_PAUSE: OffloadPause = OffloadPause::new();

/// A period without segmentation offload.
#[derive(Debug)]
struct OffloadPause {
    /// Spares the usual send the lock and the clock. It is written under the lock.
    has_end: AtomicBool,
    end: Mutex<Option<tokio::time::Instant>>,
}

impl OffloadPause {
    const fn new() -> Self {
        Self { has_end: AtomicBool::new(false), end: Mutex::new(None) }
    }

    fn begin(&self) {
        let mut end = lock(&self.end);
        *end = Some(timer_now() + OFFLOAD_PAUSE);
        self.has_end.store(true, Ordering::Relaxed);
    }

    fn is_active(&self) -> bool {
        if !self.has_end.load(Ordering::Relaxed) {
            return false;
        }
        let mut end = lock(&self.end);
        end.take_if(|end| *end <= timer_now());
        self.has_end.store(end.is_some(), Ordering::Relaxed);
        end.is_some()
    }
}

/// Returns whether a socket of this process has paused its segmentation offload.
pub fn is_offload_paused() -> bool {
    LATEST_PAUSE.is_active()
}

/// Creates an unbound UDP socket for `address`, and requests `buffer` bytes in each direction.
pub(super) fn udp_socket(address: SocketAddr, buffer: usize) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    if address.is_ipv6() && address.ip().is_unspecified() {
        socket.set_only_v6(false)?;
    }
    platform::request_buffers(&socket, buffer)?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Returns whether a send failed because a datagram exceeds the MTU of the network interface.
pub fn is_too_large(error: &io::Error) -> bool {
    Errno::from_io_error(error) == Some(Errno::MSGSIZE)
}

/// A socket that the runtime watches only for reading. If it watched for writing too, every sent
/// datagram would cause an event.
#[derive(Debug)]
pub struct OsQuicSocket {
    socket: AsyncFd<UdpSocket>,
    offloads: UdpSocketState,
    /// The most datagrams in one call that the kernel supports.
    segments_max: usize,
    pause: OffloadPause,
}

impl OsQuicSocket {
    #[expect(deprecated, reason = "the successor is unsafe; a `UdpSocket` keeps its descriptor")]
    pub(super) fn new(socket: UdpSocket) -> io::Result<Arc<Self>> {
        let offloads = UdpSocketState::new((&socket).into())?;
        Ok(Arc::new(Self {
            socket: AsyncFd::with_interest(socket, Interest::READABLE)?,
            segments_max: offloads.max_gso_segments(),
            offloads,
            pause: OffloadPause::new(),
        }))
    }

    /// Sends the datagrams of a refused batch one by one, and pauses the offload if that works.
    #[cold]
    fn send_singly(&self, batch: &Transmit<'_>, segment_size: usize) -> io::Result<()> {
        for contents in batch.contents.chunks(segment_size) {
            let datagram = Transmit { contents, segment_size: None, ..*batch };
            self.offloads.try_send(self.socket.get_ref().into(), &datagram)?;
            self.pause.begin();
            LATEST_PAUSE.begin();
        }
        Ok(())
    }

    /// Opens another socket on a shared `port`, for the datagrams of `remote`.
    pub fn connected(port: SocketAddr, remote: SocketAddr, buffer: usize) -> io::Result<Arc<Self>> {
        let socket = udp_socket(port, buffer)?;
        socket.set_reuse_port(true)?;
        socket.bind(&port.into())?;
        socket.connect(&remote.into())?;
        Self::new(socket.into())
    }
}

impl AsyncUdpSocket for OsQuicSocket {
    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        loop {
            let mut readiness = ready!(self.socket.poll_read_ready(context))?;
            let read =
                readiness.try_io(|it| self.offloads.recv(it.get_ref().into(), buffers, metas));
            if let Ok(count) = read {
                // A short batch has emptied the socket, so the next read would only fail.
                if count.as_ref().is_ok_and(|count| *count < buffers.len().min(BATCH_SIZE)) {
                    readiness.clear_ready();
                }
                return Poll::Ready(count);
            }
        }
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let socket = self.socket.get_ref();
        match self.offloads.try_send(socket.into(), transmit) {
            // A connected socket also reports the ICMP error of an earlier datagram, but only once.
            Err(error) if is_too_large(&error) => self.offloads.try_send(socket.into(), transmit),
            Err(error)
                if let Some(size) = transmit.segment_size
                    && matches!(Errno::from_io_error(&error), Some(Errno::IO | Errno::INVAL)) =>
            {
                self.send_singly(transmit, size)
            }
            // `send` logs an error that persists, at a limited rate.
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => {
                self.offloads.send(socket.into(), transmit)
            }
            sent => sent,
        }
    }

    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(AlwaysWritable)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.get_ref().local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        if self.pause.is_active() { 1 } else { self.segments_max }
    }

    fn max_receive_segments(&self) -> usize {
        self.offloads.gro_segments()
    }

    fn may_fragment(&self) -> bool {
        self.offloads.may_fragment()
    }
}

/// The poller of a socket whose sender finds out by trying.
#[derive(Debug)]
pub(super) struct AlwaysWritable;

impl UdpPoller for AlwaysWritable {
    fn poll_writable(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    fn socket() -> Arc<OsQuicSocket> {
        OsQuicSocket::new(UdpSocket::bind("127.0.0.1:0").unwrap()).unwrap()
    }

    fn batch(destination: SocketAddr, contents: &[u8]) -> Transmit<'_> {
        Transmit { destination, ecn: None, contents, segment_size: Some(1), src_ip: None }
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_batch_arrives_and_the_offload_resumes_after_a_pause() {
        let socket = socket();
        let receiver = UdpSocket::bind("127.0.0.1:0").unwrap();
        receiver.set_read_timeout(Some(Duration::from_mins(1))).unwrap();
        // Linux refuses more than 128 segments with `EINVAL`.
        let contents: Vec<u8> = (0..130).collect();
        socket.try_send(&batch(receiver.local_addr().unwrap(), &contents)).unwrap();
        assert!(socket.max_transmit_segments() == 1 && is_offload_paused());
        for byte in contents {
            let mut datagram = [0; 2];
            assert_eq!((receiver.recv(&mut datagram).unwrap(), datagram[0]), (1, byte));
        }
        tokio::time::advance(OFFLOAD_PAUSE).await;
        assert!(socket.max_transmit_segments() > 1 && !is_offload_paused());
    }

    #[tokio::test]
    async fn a_destination_that_takes_no_datagram_leaves_the_offload_on() {
        let socket = socket();
        // Like a blackhole route, port 0 gives `EINVAL` before anything is sent.
        let error = socket.try_send(&batch("127.0.0.1:0".parse().unwrap(), b"ab")).unwrap_err();
        assert_eq!(Errno::from_io_error(&error), Some(Errno::INVAL));
        assert!(socket.max_transmit_segments() > 1);
    }
}
