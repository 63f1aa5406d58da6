//! The listeners of admin HTTP: TCP for read-only requests, and a Unix socket that also allows
//! actions.

use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::net::UnixListener as StdUnixListener;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, io};

use axum::Router;
use chickadee_base::limits::UNIX_PATH_MAX;
use chickadee_base::log::{debug, warn};
use chickadee_base::pending_connections::{ConnectionTicket, PendingConnections};
use chickadee_system::config::AdminConfig;
use chickadee_system::runtime::clock::{Clock, SystemClock, within};
use chickadee_system::runtime::net::os_tcp_listener;
use chickadee_system::runtime::tasks::{self, Executor, Stop, TaskGroup, lock};
use chickadee_system::runtime::unix_socket::listen_at;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::sync::Notify;

use crate::admin::{AdminSource, AllowedHosts, routes};
use crate::limits;

/// An error in binding the admin listeners. Nothing is left bound.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum AdminError {
    /// The port is in use, or the address does not belong to this machine.
    #[error("cannot listen on {address} (admin HTTP): {source}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The I/O error.
        source: io::Error,
    },
    /// The path is too long for a Unix socket address.
    #[error("the path of the admin socket is longer than {max} bytes: {path}", max = UNIX_PATH_MAX)]
    PathTooLong {
        /// The path.
        path: String,
    },
    /// The socket cannot be created, or its path is occupied.
    #[error("cannot listen on {path} (admin socket): {source}")]
    Socket {
        /// The path.
        path: String,
        /// The I/O error.
        source: io::Error,
    },
}

/// Listeners that are bound but not served yet. They may be served on a Tokio runtime other than
/// the one that bound them.
#[derive(Debug)]
pub struct AdminListeners {
    tcp: Vec<std::net::TcpListener>,
    addresses: Vec<SocketAddr>,
    socket: StdUnixListener,
    path: PathBuf,
}

/// The options for serving admin HTTP.
#[derive(Clone)]
pub struct ServeOptions {
    /// The node.
    pub source: Arc<dyn AdminSource>,
    /// The host names that are allowed over TCP.
    pub hosts: AllowedHosts,
    /// The connection limit, which applies to TCP and to the socket separately.
    pub connections: usize,
}

/// The time that a connection gets to finish once its lifetime is over or the node stops.
const STOP_GRACE: Duration = Duration::from_secs(5);

/// The delay after a failed accept, for example when file descriptors have run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

impl AdminListeners {
    /// Binds every address and the socket.
    pub fn bind(config: &AdminConfig) -> Result<Self, AdminError> {
        let mut tcp = Vec::new();
        let mut addresses = Vec::new();
        for address in config.listen.iter().copied() {
            let fault = |source| AdminError::Listen { address, source };
            let listener = os_tcp_listener(address, &config.listen).map_err(fault)?;
            addresses.push(listener.local_addr().map_err(fault)?);
            tcp.push(listener.into_std().map_err(fault)?);
        }
        let socket = bind_socket(&config.socket)?;
        Ok(Self { tcp, addresses, socket, path: config.socket.clone() })
    }

    /// Returns the bound TCP addresses, with their actual ports.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Serves on `executor` until the task group `group` stops, and then removes the socket file.
    pub fn serve(self, served: ServeOptions, group: &TaskGroup, executor: &Executor) {
        let ServeOptions { source, hosts, connections } = served;
        let read_only = routes::for_hosts(routes::router(Arc::clone(&source), false), hosts);
        let tcp_connections = Connections::new(connections);
        for listener in self.tcp {
            let router = read_only.clone();
            let stop = group.stop_signal();
            let places = Arc::clone(&tcp_connections);
            group.spawn_on(executor, "admin http", async move {
                match TcpListener::from_std(listener) {
                    Ok(listener) => accept_loop(listener, router, places, stop).await,
                    Err(error) => warn!(%error, "admin HTTP is not served"),
                }
            });
        }
        let listener = self.socket;
        let path = self.path;
        let router = routes::router(source, true);
        let places = Connections::new(connections);
        let stop = group.stop_signal();
        group.spawn_on(executor, "admin socket", async move {
            match UnixListener::from_std(listener) {
                Ok(listener) => accept_loop(listener, router, Arc::clone(&places), stop).await,
                Err(error) => warn!(%error, "the admin socket is not served"),
            }
            if let Err(error) = fs::remove_file(&path) {
                debug!(%error, path = %path.display(), "admin socket was not removed");
            }
            // The process may exit after this task, so the responses must be written by then.
            places.wait_until_below(1).await;
        });
    }
}

/// Binds a socket that only its owner can use.
fn bind_socket(path: &Path) -> Result<StdUnixListener, AdminError> {
    let text = || path.display().to_string();
    if path.as_os_str().len() > UNIX_PATH_MAX {
        return Err(AdminError::PathTooLong { path: text() });
    }
    listen_at(path, 0o600).map_err(|source| AdminError::Socket { path: text(), source })
}

/// A TCP or Unix listener.
trait Listener: Send + Sync {
    type Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static;

    /// The maximum lifetime of a connection. A connection with a limited lifetime can also be
    /// closed early, to admit a newer one. `None` for the Unix socket, whose actions may take any
    /// time.
    const LIFETIME: Option<Duration>;

    /// Accepts the next connection, and returns it with its remote address. For the Unix socket,
    /// that is the placeholder `127.0.0.1:0`.
    fn next(&self) -> impl Future<Output = io::Result<(Self::Stream, SocketAddr)>> + Send;
}

impl Listener for TcpListener {
    type Stream = TcpStream;

    const LIFETIME: Option<Duration> = Some(limits::ADMIN_CONNECTION_TIMEOUT);

    async fn next(&self) -> io::Result<(TcpStream, SocketAddr)> {
        self.accept().await
    }
}

impl Listener for UnixListener {
    type Stream = UnixStream;

    const LIFETIME: Option<Duration> = None;

    async fn next(&self) -> io::Result<(UnixStream, SocketAddr)> {
        let here = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        self.accept().await.map(|(stream, _)| (stream, here))
    }
}

/// The open connections of the listeners that share one limit.
struct Connections {
    max: usize,
    clock: SystemClock,
    open: Mutex<PendingConnections<Arc<Notify>>>,
    ended: Notify,
}

/// A permit for one connection. It is released when dropped.
struct ConnectionPermit {
    all: Arc<Connections>,
    ticket: ConnectionTicket,
    /// Notified when a newer connection displaces this one.
    displaced: Arc<Notify>,
}

impl Connections {
    fn new(max: usize) -> Arc<Self> {
        let clock = SystemClock::new();
        let open = Mutex::default();
        Arc::new(Self { max, clock, open, ended: Notify::new() })
    }

    /// Waits until the number of connections is below `limit`.
    async fn wait_until_below(&self, limit: usize) {
        while lock(&self.open).len() >= limit {
            self.ended.notified().await;
        }
    }

    /// Registers a connection. At the limit, closes the oldest connection of the remote host that
    /// has the most connections.
    fn take(self: &Arc<Self>, from: SocketAddr) -> ConnectionPermit {
        let from = from.into();
        let now = self.clock.now();
        let gives_way = Arc::new(Notify::new());
        let mut open = lock(&self.open);
        if open.len() >= self.max
            && let Some(oldest) = open.displace(from, now, Duration::ZERO)
        {
            oldest.notify_one();
        }
        let place = open.insert(from, now, Arc::clone(&gives_way));
        ConnectionPermit { all: Arc::clone(self), ticket: place, displaced: gives_way }
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        lock(&self.all.open).remove(self.ticket);
        self.all.ended.notify_one();
    }
}

/// Accepts connections until the listener is stopped.
async fn accept_loop<L: Listener>(
    listener: L,
    router: Router,
    connections: Arc<Connections>,
    mut stop: Stop,
) {
    loop {
        let next = async {
            if L::LIFETIME.is_none() {
                connections.wait_until_below(connections.max).await;
            }
            listener.next().await
        };
        let accepted = tokio::select! {
            biased;
            () = stop.stopped() => return,
            accepted = next => accepted,
        };
        match accepted {
            Ok((stream, from)) => {
                let connection = connections.take(from);
                let router = router.clone();
                let stop = stop.clone();
                let _it_ends_by_itself = tasks::spawn("admin connection", async move {
                    tokio::select! {
                        biased;
                        () = connection.displaced.notified() => {}
                        () = serve_connection(stream, from, router, L::LIFETIME, stop) => {}
                    }
                });
            }
            Err(error) => {
                warn!(%error, "admin connection was not accepted");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn serve_connection<S>(
    stream: S,
    from: SocketAddr,
    router: Router,
    lifetime: Option<Duration>,
    mut stop: Stop,
) where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let router = TowerToHyperService::new(router);
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(routes::CallerAddress(from));
        router.call(request)
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(limits::ADMIN_HEAD_TIMEOUT)
        .serve_connection(TokioIo::new(stream), service);
    tokio::pin!(connection);
    let over = async {
        match lifetime {
            Some(life) => tokio::time::sleep(life).await,
            None => std::future::pending().await,
        }
    };
    let ended = tokio::select! {
        biased;
        () = stop.stopped() => None,
        ended = connection.as_mut() => Some(ended),
        () = over => None,
    };
    let ended = if let Some(ended) = ended {
        ended
    } else {
        connection.as_mut().graceful_shutdown();
        within(STOP_GRACE, connection).await.unwrap_or(Ok(()))
    };
    if let Err(error) = ended {
        debug!(%error, "admin connection ended early");
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::admin::routes::tests::FakeNode;
    use chickadee_system::config::Config;

    fn config(socket: PathBuf) -> AdminConfig {
        let mut config = Config::on_loopback("ada".parse().unwrap(), "unused").admin;
        config.socket = socket;
        config
    }

    async fn first_line(mut stream: impl AsyncRead + AsyncWrite + Unpin, request: &str) -> String {
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = Vec::new();
        let reading = stream.read_to_end(&mut answer);
        within(Duration::from_secs(10), reading).await.unwrap().unwrap();
        String::from_utf8_lossy(&answer).lines().next().unwrap_or_default().to_owned()
    }

    fn served(connections: usize) -> ServeOptions {
        let source = Arc::new(FakeNode::default());
        ServeOptions { source, hosts: AllowedHosts::default(), connections }
    }

    const LEAVE: &str = "POST /v1/leave HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";

    #[tokio::test]
    async fn only_the_socket_allows_actions() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.sock");
        let group = TaskGroup::new();
        let bound = AdminListeners::bind(&config(path.clone())).unwrap();
        let address = bound.addresses()[0];
        bound.serve(served(8), &group, &Executor::Caller);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        let tcp = TcpStream::connect(address).await.unwrap();
        assert_eq!(first_line(tcp, LEAVE).await, "HTTP/1.1 403 Forbidden");
        let unix = UnixStream::connect(&path).await.unwrap();
        assert_eq!(first_line(unix, LEAVE).await, "HTTP/1.1 200 OK");
        let garbage = TcpStream::connect(address).await.unwrap();
        assert_eq!(first_line(garbage, "*1\r\n\0\r\n\r\n").await, "HTTP/1.1 400 Bad Request");
        group.stop_and_join(Duration::from_secs(10)).await;
        assert!(!path.exists());
    }

    const HEALTH: &str = "GET /healthz HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";

    #[tokio::test]
    async fn a_silent_client_is_displaced() {
        let folder = tempfile::tempdir().unwrap();
        let group = TaskGroup::new();
        let bound = AdminListeners::bind(&config(folder.path().join("a.sock"))).unwrap();
        let address = bound.addresses()[0];
        bound.serve(served(8), &group, &Executor::Caller);
        let mut silent = Vec::new();
        for _connection in 0..20 {
            silent.push(TcpStream::connect(address).await.unwrap());
        }
        let tcp = TcpStream::connect(address).await.unwrap();
        assert_eq!(first_line(tcp, HEALTH).await, "HTTP/1.1 200 OK");
        let oldest = silent.swap_remove(0);
        assert_eq!(first_line(oldest, "").await, "", "it was displaced");
        group.stop_and_join(Duration::from_secs(10)).await;
    }

    #[tokio::test]
    async fn a_page_under_a_foreign_name_reads_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.sock");
        let group = TaskGroup::new();
        let bound = AdminListeners::bind(&config(path.clone())).unwrap();
        let address = bound.addresses()[0];
        bound.serve(served(8), &group, &Executor::Caller);
        let ask = |what: &str, host: &str| {
            format!("GET {what} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n")
        };
        for (what, host, answer) in [
            ("/v1/status", "evil.example:9400", "HTTP/1.1 403 Forbidden"),
            ("/", "evil.example", "HTTP/1.1 403 Forbidden"),
            ("/v1/status", "127.0.0.1:9400", "HTTP/1.1 200 OK"),
            ("/healthz", "balancer.example", "HTTP/1.1 200 OK"),
            ("/readyz", "balancer.example", "HTTP/1.1 200 OK"),
            ("/metrics", "cache1.example.com:9400", "HTTP/1.1 200 OK"),
        ] {
            let tcp = TcpStream::connect(address).await.unwrap();
            assert_eq!(first_line(tcp, &ask(what, host)).await, answer, "{what} {host}");
        }
        let unix = UnixStream::connect(&path).await.unwrap();
        assert_eq!(first_line(unix, &ask("/v1/status", "a.example")).await, "HTTP/1.1 200 OK");
        group.stop_and_join(Duration::from_secs(10)).await;
    }

    #[tokio::test]
    async fn a_stale_socket_is_replaced_and_a_live_one_is_not() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.sock");
        drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
        let first = AdminListeners::bind(&config(path.clone())).unwrap();
        let second = AdminListeners::bind(&config(path.clone())).unwrap_err().to_string();
        assert!(second.contains("another process listens there"), "{second}");
        drop(first);
        let plain = folder.path().join("plain");
        fs::write(&plain, b"").unwrap();
        let error = AdminListeners::bind(&config(plain)).unwrap_err().to_string();
        assert!(error.contains("not a socket"), "{error}");
    }

    #[tokio::test]
    async fn a_taken_port_and_a_long_path_are_named() {
        let folder = tempfile::tempdir().unwrap();
        let taken = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = taken.local_addr().unwrap();
        let path = folder.path().join("a.sock");
        let mut taken = config(path);
        taken.listen = vec![address];
        let error = AdminListeners::bind(&taken);
        let error = error.unwrap_err().to_string();
        assert!(error.starts_with(&format!("cannot listen on {address} (admin HTTP)")), "{error}");
        let long = config(folder.path().join("x".repeat(100)));
        let error = AdminListeners::bind(&long).unwrap_err();
        assert!(matches!(error, AdminError::PathTooLong { .. }), "{error}");
    }
}
