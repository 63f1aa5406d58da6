//! Sockets of the operating system or of the simulator, chosen at run time.
//!
//! Each type is an enum over tokio's socket and, with the additive feature `simulation`, turmoil's.
//! One build therefore serves both, and callers do not know which they use. Binding never waits.
//! Connecting, resolving and accepting are async.
//!
//! In the simulator every datagram, including QUIC's, passes through one function, where a test
//! hook may drop, duplicate or change it (`simulated::set_hook`). TCP has no such hook: the
//! simulator does not retransmit, so a lost segment would end the stream.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::runtime::platform;
use crate::runtime::quic_socket::{OsQuicSocket, udp_socket};

/// The network that a node uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Net {
    /// The operating system's network.
    #[default]
    Os,
    /// The simulated network. Usable only within a host of a running simulation.
    #[cfg(feature = "simulation")]
    Simulated,
}

/// A UDP socket for QUIC, and the buffer size that the system granted.
#[derive(Debug)]
pub struct QuicSocket {
    /// The socket in the form that quinn expects.
    pub socket: Arc<dyn quinn::AsyncUdpSocket>,
    /// The actual size of the receive buffer in bytes. The system silently clamps the requested
    /// size.
    pub receive_buffer: usize,
}

/// The number of unanswered keepalive probes after which a connection is considered dead.
const KEEPALIVE_PROBES: u32 = 3;

/// Pending connections that the system holds for a listener.
const BACKLOG: i32 = 1024;

impl Net {
    /// Returns whether this is the simulator, where a node runs on a single runtime.
    pub const fn is_simulated(self) -> bool {
        match self {
            Self::Os => false,
            #[cfg(feature = "simulation")]
            Self::Simulated => true,
        }
    }

    /// Sends one byte to a UDP port, and waits until its host reports that no process listens
    /// there. Returns `false` if the probe fails in another way. The caller sets a timeout, because
    /// an open port sends nothing back.
    pub async fn is_udp_port_closed(self, address: SocketAddr) -> bool {
        let probe = async {
            let any = match address {
                SocketAddr::V4(_) => SocketAddr::from(([0_u8; 4], 0)),
                SocketAddr::V6(_) => SocketAddr::from(([0_u8; 16], 0)),
            };
            let socket = tokio::net::UdpSocket::bind(any).await?;
            socket.connect(address).await?;
            socket.send(&[0]).await?;
            socket.ready(tokio::io::Interest::ERROR).await?;
            socket.take_error()?.map_or(Ok(()), Err)
        };
        let is_refusal = |error: io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
        !self.is_simulated() && probe.await.is_err_and(is_refusal)
    }

    /// Listens on `address`. Port 0 selects any free port.
    pub fn bind_tcp(self, address: SocketAddr) -> io::Result<TcpListener> {
        self.bind_tcp_among(address, &[])
    }

    /// Listens on `address`. `all` has every address of the same listener setting, and determines
    /// whether an IPv6 wildcard accepts IPv4 too (see `os_tcp_listener`).
    pub fn bind_tcp_among(
        self,
        address: SocketAddr,
        all: &[SocketAddr],
    ) -> io::Result<TcpListener> {
        match self {
            Self::Os => os_tcp_listener(address, all).map(TcpListener::Os),
            #[cfg(feature = "simulation")]
            Self::Simulated => simulated::poll_once(turmoil::net::TcpListener::bind(address))?
                .map(TcpListener::Simulated),
        }
    }

    /// Connects to `address`.
    pub async fn connect_tcp(self, address: SocketAddr) -> io::Result<TcpStream> {
        match self {
            Self::Os => tokio::net::TcpStream::connect(address).await.map(TcpStream::Os),
            #[cfg(feature = "simulation")]
            Self::Simulated => {
                turmoil::net::TcpStream::connect(address).await.map(TcpStream::Simulated)
            }
        }
    }

    /// Binds a UDP socket, and requests `buffer` bytes in each direction. Port 0 selects any free
    /// port.
    pub fn bind_udp(self, address: SocketAddr, buffer: usize) -> io::Result<UdpSocket> {
        match self {
            Self::Os => {
                let socket = os_udp(address, buffer)?;
                tokio::net::UdpSocket::from_std(socket).map(UdpSocket::Os)
            }
            #[cfg(feature = "simulation")]
            Self::Simulated => simulated::bind_udp(address).map(UdpSocket::Simulated),
        }
    }

    /// Binds a UDP socket for a QUIC endpoint, and requests `buffer` bytes in each direction.
    pub fn bind_quic(self, address: SocketAddr, buffer: usize) -> io::Result<QuicSocket> {
        match self {
            Self::Os => {
                let socket = os_udp(address, buffer)?;
                let receive_buffer = platform::receive_buffer(&socket2::SockRef::from(&socket))?;
                // Set after the bind, so that a second node on this port still fails to start.
                socket2::SockRef::from(&socket).set_reuse_port(true)?;
                let socket = OsQuicSocket::new(socket)?;
                Ok(QuicSocket { socket, receive_buffer })
            }
            #[cfg(feature = "simulation")]
            Self::Simulated => {
                let socket = Arc::new(simulated::QuicUdp::new(simulated::bind_udp(address)?));
                Ok(QuicSocket { socket, receive_buffer: buffer })
            }
        }
    }

    /// Resolves `host:port` to a sorted list of addresses. An empty result is an error.
    pub async fn resolve(self, host_port: &str) -> io::Result<Vec<SocketAddr>> {
        let mut addresses: Vec<SocketAddr> = match self {
            Self::Os => os_resolve(host_port).await?,
            #[cfg(feature = "simulation")]
            Self::Simulated => simulated::resolve(host_port)?,
        };
        addresses.sort_unstable();
        addresses.dedup();
        if addresses.is_empty() {
            return Err(io::Error::new(io::ErrorKind::NotFound, "name has no address"));
        }
        Ok(addresses)
    }
}

/// Resolves `host:port` in the operating system's order of preference. If that fails for a name of
/// this host, returns loopback: many hosts know their own name only through a module of glibc that
/// a static program cannot load.
pub async fn os_resolve(host_port: &str) -> io::Result<Vec<SocketAddr>> {
    tokio::net::lookup_host(host_port).await.map(Iterator::collect).or_else(|error| {
        let system = rustix::system::uname();
        let own = own_address(host_port, &system.nodename().to_string_lossy());
        own.map(|address| vec![address]).ok_or(error)
    })
}

/// Returns loopback if `host_port` names the host `own_name`, or the domain `localhost`.
fn own_address(host_port: &str, own_name: &str) -> Option<SocketAddr> {
    let (host, port) = host_port.rsplit_once(':')?;
    let host = host.strip_suffix('.').unwrap_or(host);
    let is_own = host.eq_ignore_ascii_case(own_name)
        || host.rsplit('.').next()?.eq_ignore_ascii_case("localhost");
    is_own.then_some(SocketAddr::from(([127, 0, 0, 1], port.parse().ok()?)))
}

/// Returns the source address for outgoing connections: the IP address of `listen`, with any port.
pub const fn outgoing_address(listen: SocketAddr) -> SocketAddr {
    SocketAddr::new(listen.ip(), 0)
}

/// Listens on `address` in the operating system's network. The IPv6 wildcard accepts IPv4 too,
/// unless one of `all` is an IPv4 address with the same nonzero port: a wildcard that accepts IPv4
/// could not be bound together with that address.
pub fn os_tcp_listener(
    address: SocketAddr,
    all: &[SocketAddr],
) -> io::Result<tokio::net::TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => tokio::net::TcpSocket::new_v4()?,
        SocketAddr::V6(_) => tokio::net::TcpSocket::new_v6()?,
    };
    if address.is_ipv6() && address.ip().is_unspecified() {
        let shares_port = all.iter().any(|other| other.is_ipv4() && other.port() == address.port());
        socket2::SockRef::from(&socket).set_only_v6(shares_port && address.port() != 0)?;
    }
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG.unsigned_abs())
}

fn os_udp(address: SocketAddr, buffer: usize) -> io::Result<std::net::UdpSocket> {
    let socket = udp_socket(address, buffer)?;
    socket.bind(&address.into())?;
    Ok(socket.into())
}

/// A listening TCP socket.
pub enum TcpListener {
    /// An operating system listener.
    Os(tokio::net::TcpListener),
    /// A simulated listener.
    #[cfg(feature = "simulation")]
    Simulated(turmoil::net::TcpListener),
}

impl TcpListener {
    /// Accepts the next connection, and returns it with the remote address.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        match self {
            Self::Os(listener) => {
                listener.accept().await.map(|(stream, from)| (TcpStream::Os(stream), from))
            }
            #[cfg(feature = "simulation")]
            Self::Simulated(listener) => {
                listener.accept().await.map(|(stream, from)| (TcpStream::Simulated(stream), from))
            }
        }
    }

    /// Returns the bound address, with the actual port.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Os(listener) => listener.local_addr(),
            #[cfg(feature = "simulation")]
            Self::Simulated(listener) => listener.local_addr(),
        }
    }
}

impl std::fmt::Debug for TcpListener {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("TcpListener").field(&self.local_addr()).finish()
    }
}

/// A TCP connection.
#[derive(Debug)]
pub enum TcpStream {
    /// An operating system connection.
    Os(tokio::net::TcpStream),
    /// A simulated connection.
    #[cfg(feature = "simulation")]
    Simulated(turmoil::net::TcpStream),
}

impl TcpStream {
    /// Returns the file descriptor. A simulated connection has none.
    pub fn descriptor(&self) -> Option<i32> {
        match self {
            Self::Os(stream) => Some(std::os::fd::AsRawFd::as_raw_fd(stream)),
            #[cfg(feature = "simulation")]
            Self::Simulated(_) => None,
        }
    }

    /// Sets `TCP_NODELAY`, which sends small writes immediately.
    pub fn set_nodelay(&self, on: bool) -> io::Result<()> {
        match self {
            Self::Os(stream) => stream.set_nodelay(on),
            #[cfg(feature = "simulation")]
            Self::Simulated(stream) => stream.set_nodelay(on),
        }
    }

    /// Enables TCP keepalive, which closes the connection if the remote side has vanished. The
    /// first of three probes is sent after `idle` without traffic.
    pub fn keep_alive(&self, idle: Duration) -> io::Result<()> {
        match self {
            Self::Os(stream) => {
                let between = (idle / KEEPALIVE_PROBES).max(Duration::from_secs(1));
                let keepalive = socket2::TcpKeepalive::new().with_time(idle);
                let keepalive = keepalive.with_interval(between).with_retries(KEEPALIVE_PROBES);
                socket2::SockRef::from(stream).set_tcp_keepalive(&keepalive)
            }
            #[cfg(feature = "simulation")]
            Self::Simulated(_) => Ok(()),
        }
    }

    /// Returns the local address.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Os(stream) => stream.local_addr(),
            #[cfg(feature = "simulation")]
            Self::Simulated(stream) => stream.local_addr(),
        }
    }

    /// Detaches the connection from this thread's runtime, so that another runtime can take it.
    pub fn detach(self) -> io::Result<DetachedTcp> {
        match self {
            Self::Os(stream) => stream.into_std().map(DetachedTcp::Os),
            #[cfg(feature = "simulation")]
            Self::Simulated(stream) => Ok(DetachedTcp::Simulated(stream)),
        }
    }
}

/// A TCP connection in transit between two runtimes.
#[derive(Debug)]
pub enum DetachedTcp {
    /// An operating system connection.
    Os(std::net::TcpStream),
    /// A simulated connection. The simulator has only one runtime per host.
    #[cfg(feature = "simulation")]
    Simulated(turmoil::net::TcpStream),
}

impl DetachedTcp {
    /// Attaches the connection to the current runtime.
    pub fn attach(self) -> io::Result<TcpStream> {
        match self {
            Self::Os(stream) => tokio::net::TcpStream::from_std(stream).map(TcpStream::Os),
            #[cfg(feature = "simulation")]
            Self::Simulated(stream) => Ok(TcpStream::Simulated(stream)),
        }
    }
}

impl AsyncRead for TcpStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Os(stream) => Pin::new(stream).poll_read(context, buffer),
            #[cfg(feature = "simulation")]
            Self::Simulated(stream) => Pin::new(stream).poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for TcpStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Os(stream) => Pin::new(stream).poll_write(context, bytes),
            #[cfg(feature = "simulation")]
            Self::Simulated(stream) => Pin::new(stream).poll_write(context, bytes),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Os(stream) => Pin::new(stream).poll_flush(context),
            #[cfg(feature = "simulation")]
            Self::Simulated(stream) => Pin::new(stream).poll_flush(context),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Os(stream) => Pin::new(stream).poll_shutdown(context),
            #[cfg(feature = "simulation")]
            Self::Simulated(stream) => Pin::new(stream).poll_shutdown(context),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Os(stream) => Pin::new(stream).poll_write_vectored(context, slices),
            #[cfg(feature = "simulation")]
            Self::Simulated(stream) => Pin::new(stream).poll_write_vectored(context, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::Os(stream) => stream.is_write_vectored(),
            #[cfg(feature = "simulation")]
            Self::Simulated(stream) => stream.is_write_vectored(),
        }
    }
}

/// A UDP socket.
#[derive(Debug)]
pub enum UdpSocket {
    /// An operating system socket.
    Os(tokio::net::UdpSocket),
    /// A simulated socket.
    #[cfg(feature = "simulation")]
    Simulated(turmoil::net::UdpSocket),
}

impl UdpSocket {
    /// Sends one datagram, waiting for buffer space.
    pub async fn send_to(&self, bytes: &[u8], to: SocketAddr) -> io::Result<()> {
        match self {
            Self::Os(socket) => socket.send_to(bytes, to).await.map(drop),
            #[cfg(feature = "simulation")]
            Self::Simulated(socket) => simulated::send(socket, bytes, to),
        }
    }

    /// Sends one datagram, or fails with `WouldBlock` if the buffer is full.
    pub fn try_send_to(&self, bytes: &[u8], to: SocketAddr) -> io::Result<()> {
        match self {
            Self::Os(socket) => socket.try_send_to(bytes, to).map(drop),
            #[cfg(feature = "simulation")]
            Self::Simulated(socket) => simulated::send(socket, bytes, to),
        }
    }

    /// Waits for a datagram. One that does not fit into `buffer` is truncated.
    pub async fn recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        match self {
            Self::Os(socket) => socket.recv_from(buffer).await,
            #[cfg(feature = "simulation")]
            Self::Simulated(socket) => socket.recv_from(buffer).await,
        }
    }

    /// Receives a datagram, or fails with `WouldBlock` if none is queued.
    pub fn try_recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        match self {
            Self::Os(socket) => socket.try_recv_from(buffer),
            #[cfg(feature = "simulation")]
            Self::Simulated(socket) => socket.try_recv_from(buffer),
        }
    }

    /// Waits until a datagram is queued. May return spuriously.
    #[cfg(test)]
    pub(crate) async fn readable(&self) -> io::Result<()> {
        match self {
            Self::Os(socket) => socket.readable().await,
            #[cfg(feature = "simulation")]
            Self::Simulated(socket) => socket.readable().await,
        }
    }

    /// Returns the bound address, with the actual port.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Os(socket) => socket.local_addr(),
            #[cfg(feature = "simulation")]
            Self::Simulated(socket) => socket.local_addr(),
        }
    }
}

/// Simulated sockets: the datagram hook, and a UDP socket for quinn.
#[cfg(feature = "simulation")]
pub mod simulated {
    use std::cell::RefCell;
    use std::fmt;
    use std::future::Future;
    use std::io::{self, IoSliceMut};
    use std::net::{IpAddr, SocketAddr};
    use std::pin::{Pin, pin};
    use std::sync::{Arc, Mutex, PoisonError};
    use std::task::{Context, Poll, Waker, ready};

    use quinn::udp::{RecvMeta, Transmit};
    use quinn::{AsyncUdpSocket, UdpPoller};
    use turmoil::net::UdpSocket;

    use crate::runtime::quic_socket::AlwaysWritable;

    /// A hook's decision about a datagram.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum Fate {
        /// Send it unchanged.
        Deliver,
        /// Drop it.
        Drop,
        /// Send it twice.
        Duplicate,
        /// Send these bytes instead.
        Replace(Vec<u8>),
    }

    /// A function that decides the fate of each simulated datagram from its destination and bytes.
    pub type Hook = Box<dyn FnMut(SocketAddr, &[u8]) -> Fate>;

    thread_local! {
        /// The hook of this thread. A simulation runs on a single thread.
        static HOOK: RefCell<Option<Hook>> = const { RefCell::new(None) };
    }

    /// Sets or removes the hook of the simulation that runs on this thread.
    pub fn set_hook(hook: Option<Hook>) {
        HOOK.with_borrow_mut(|slot| *slot = hook);
    }

    /// Sends a datagram through the hook. All simulated datagrams are sent here.
    pub(super) fn send(socket: &UdpSocket, bytes: &[u8], to: SocketAddr) -> io::Result<()> {
        let fate = HOOK.with_borrow_mut(|slot| {
            slot.as_mut().map_or(Fate::Deliver, |decide| decide(to, bytes))
        });
        match fate {
            Fate::Deliver => {}
            Fate::Drop => return Ok(()),
            Fate::Duplicate => {
                socket.try_send_to(bytes, to)?;
            }
            Fate::Replace(other) => return socket.try_send_to(&other, to).map(drop),
        }
        socket.try_send_to(bytes, to).map(drop)
    }

    /// Polls a future once. For simulator functions that are async but never wait.
    pub(super) fn poll_once<F: Future>(future: F) -> io::Result<F::Output> {
        match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(output) => Ok(output),
            Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
        }
    }

    pub(super) fn bind_udp(address: SocketAddr) -> io::Result<UdpSocket> {
        poll_once(UdpSocket::bind(address))?
    }

    pub(super) fn resolve(host_port: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = host_port.parse() {
            return Ok(vec![address]);
        }
        let wrong = || io::Error::new(io::ErrorKind::InvalidInput, "not a host:port");
        let (host, port) = host_port.rsplit_once(':').ok_or_else(wrong)?;
        let port: u16 = port.parse().map_err(|_| wrong())?;
        let ip: IpAddr = turmoil::lookup(host);
        Ok(vec![SocketAddr::new(ip, port)])
    }

    type Readable = Pin<Box<dyn Future<Output = io::Result<()>> + Send>>;

    /// A simulated UDP socket for quinn. It handles one datagram at a time and is always writable.
    pub(super) struct QuicUdp {
        socket: Arc<UdpSocket>,
        /// The future that waits for the next datagram. It holds a lock inside turmoil's socket
        /// that `try_recv_from` needs too, so it must be dropped before that call.
        readable: Mutex<Option<Readable>>,
    }

    impl QuicUdp {
        pub(super) fn new(socket: UdpSocket) -> Self {
            Self { socket: Arc::new(socket), readable: Mutex::new(None) }
        }
    }

    impl fmt::Debug for QuicUdp {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.debug_tuple("QuicUdp").field(&self.socket).finish()
        }
    }

    impl AsyncUdpSocket for QuicUdp {
        fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
            Box::pin(AlwaysWritable)
        }

        fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
            send(&self.socket, transmit.contents, transmit.destination)
        }

        fn poll_recv(
            &self,
            context: &mut Context<'_>,
            buffers: &mut [IoSliceMut<'_>],
            meta: &mut [RecvMeta],
        ) -> Poll<io::Result<usize>> {
            let (Some(buffer), Some(meta)) = (buffers.first_mut(), meta.first_mut()) else {
                return Poll::Ready(Ok(0));
            };
            let mut readable = self.readable.lock().unwrap_or_else(PoisonError::into_inner);
            loop {
                if let Some(wait) = readable.as_mut() {
                    ready!(wait.as_mut().poll(context))?;
                    *readable = None;
                }
                match self.socket.try_recv_from(buffer) {
                    Ok((len, addr)) => {
                        *meta = RecvMeta { addr, len, stride: len, ecn: None, dst_ip: None };
                        return Poll::Ready(Ok(1));
                    }
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                        let socket = Arc::clone(&self.socket);
                        *readable = Some(Box::pin(async move { socket.readable().await }));
                    }
                    Err(error) => return Poll::Ready(Err(error)),
                }
            }
        }

        fn local_addr(&self) -> io::Result<SocketAddr> {
            self.socket.local_addr()
        }

        fn may_fragment(&self) -> bool {
            false
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    const LOOPBACK: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

    async fn echo_once(net: Net, listen: SocketAddr, listener_ready: impl FnOnce(SocketAddr)) {
        let listener = net.bind_tcp(listen).unwrap();
        listener_ready(listener.local_addr().unwrap());
        let (stream, _) = listener.accept().await.unwrap();
        let mut stream = stream.detach().unwrap().attach().unwrap();
        let mut word = [0; 4];
        stream.read_exact(&mut word).await.unwrap();
        stream.write_all(&word).await.unwrap();
    }

    #[tokio::test]
    async fn a_handed_over_connection_still_carries_bytes() {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let server = echo_once(Net::Os, LOOPBACK, |address| sender.send(address).unwrap());
        let client = async {
            let mut stream = Net::Os.connect_tcp(receiver.await.unwrap()).await.unwrap();
            stream.set_nodelay(true).unwrap();
            stream.write_all(b"chip").await.unwrap();
            let mut word = [0; 4];
            stream.read_exact(&mut word).await.unwrap();
            assert_eq!(&word, b"chip");
        };
        tokio::join!(server, client);
    }

    #[tokio::test]
    async fn keep_alive_sets_the_socket_options() {
        let listener = Net::Os.bind_tcp(LOOPBACK).unwrap();
        let stream = Net::Os.connect_tcp(listener.local_addr().unwrap()).await.unwrap();
        stream.keep_alive(Duration::from_mins(5)).unwrap();
        #[cfg_attr(
            not(feature = "simulation"),
            expect(irrefutable_let_patterns, reason = "one variant")
        )]
        let TcpStream::Os(stream) = &stream else { unreachable!("no simulation runs") };
        let socket = socket2::SockRef::from(stream);
        assert!(socket.keepalive().unwrap());
        assert_eq!(socket.tcp_keepalive_time().unwrap(), Duration::from_mins(5));
        assert_eq!(socket.tcp_keepalive_interval().unwrap(), Duration::from_secs(100));
        assert_eq!(socket.tcp_keepalive_retries().unwrap(), 3);
    }

    #[tokio::test]
    async fn datagrams_pass_and_names_resolve() {
        let a = Net::Os.bind_udp(LOOPBACK, 1 << 20).unwrap();
        let b = Net::Os.bind_udp(LOOPBACK, 1 << 20).unwrap();
        a.send_to(b"dee", b.local_addr().unwrap()).await.unwrap();
        b.readable().await.unwrap();
        let mut buffer = [0; 16];
        let (length, from) = b.recv_from(&mut buffer).await.unwrap();
        assert_eq!((&buffer[..length], from), (&b"dee"[..], a.local_addr().unwrap()));
        assert_eq!(Net::Os.resolve("127.0.0.1:7").await.unwrap()[0].port(), 7);
        assert!(Net::Os.resolve("no port").await.is_err());
    }

    #[cfg(feature = "simulation")]
    #[test]
    fn the_hook_drops_duplicates_and_replaces_simulated_datagrams() {
        use simulated::{Fate, set_hook};

        set_hook(Some(Box::new(|_, bytes| match bytes {
            b"one" => Fate::Drop,
            b"two" => Fate::Duplicate,
            b"three" => Fate::Replace(b"four".to_vec()),
            _ => Fate::Deliver,
        })));
        let latency = Duration::from_millis(1);
        let mut sim = turmoil::Builder::new()
            .min_message_latency(latency)
            .max_message_latency(latency)
            .build();
        sim.host("receiver", || async {
            let any = SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), 9);
            let socket = Net::Simulated.bind_udp(any, 0)?;
            for expected in [&b"two"[..], b"two", b"four", b"five"] {
                let mut buffer = [0; 16];
                let (length, from) = socket.recv_from(&mut buffer).await?;
                assert_eq!(&buffer[..length], expected);
                socket.send_to(b"seen", from).await?;
            }
            std::future::pending().await
        });
        sim.client("sender", async {
            let any = SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), 0);
            let socket = Net::Simulated.bind_udp(any, 0)?;
            let to = Net::Simulated.resolve("receiver:9").await?[0];
            let mut buffer = [0; 16];
            socket.send_to(b"one", to).await?;
            socket.send_to(b"two", to).await?;
            for word in [&b"three"[..], b"five"] {
                socket.recv_from(&mut buffer).await?;
                socket.send_to(word, to).await?;
            }
            Ok(())
        });
        sim.run().unwrap();
        set_hook(None);
    }
}
