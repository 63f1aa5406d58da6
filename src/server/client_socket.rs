//! The sockets at which clients connect, and the addresses of their connections.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use chickadee_system::runtime::net::{TcpListener, TcpStream};
use chickadee_system::runtime::unix_socket::UnixSocket;

/// A listening TCP or Unix socket.
#[derive(Debug)]
pub struct ClientSocket(Family);

#[derive(Debug)]
enum Family {
    Tcp(TcpListener),
    Unix(UnixSocket, Endpoints),
}

/// The two ends of a connection. A client of the Unix socket counts as connected from loopback to
/// the client port, for example in the limits for each host.
#[derive(Clone, Debug)]
pub struct Endpoints {
    pub(super) from: SocketAddr,
    pub(super) to: SocketAddr,
    pub(super) unix_path: Option<Arc<str>>,
}

impl From<TcpListener> for ClientSocket {
    fn from(listener: TcpListener) -> Self {
        Self(Family::Tcp(listener))
    }
}

impl ClientSocket {
    /// Binds a Unix socket that serves as the client port at `port` does.
    pub fn bind_unix(path: &Path, mode: u32, port: SocketAddr) -> io::Result<Self> {
        let socket = UnixSocket::bind(path, mode)?;
        let unix_path = Some(socket.path().to_string_lossy().into());
        let endpoints = Endpoints { from: (Ipv4Addr::LOCALHOST, 0).into(), to: port, unix_path };
        Ok(Self(Family::Unix(socket, endpoints)))
    }

    /// Returns the bound address, or for a Unix socket that of the client port.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match &self.0 {
            Family::Tcp(listener) => listener.local_addr(),
            Family::Unix(_, endpoints) => Ok(endpoints.to),
        }
    }

    /// Waits for the next connection.
    pub async fn accept(&self) -> io::Result<(TcpStream, Endpoints)> {
        match &self.0 {
            Family::Tcp(listener) => {
                let (stream, from) = listener.accept().await?;
                let to = stream.local_addr()?;
                Ok((stream, Endpoints { from, to, unix_path: None }))
            }
            Family::Unix(socket, endpoints) => {
                Ok((TcpStream::Os(socket.accept().await?), endpoints.clone()))
            }
        }
    }
}

impl Endpoints {
    /// Returns the client's address as `CLIENT LIST` shows it.
    pub(super) fn remote(&self) -> String {
        self.show(self.from)
    }

    /// Returns the node's address as `CLIENT LIST` shows it.
    pub(super) fn local(&self) -> String {
        self.show(self.to)
    }

    /// Returns the client's address as `MONITOR` shows it.
    pub(super) fn monitored(&self) -> String {
        self.unix_path.as_ref().map_or_else(|| self.remote(), |path| format!("unix:{path}"))
    }

    pub(super) const fn is_unix(&self) -> bool {
        self.unix_path.is_some()
    }

    fn show(&self, address: SocketAddr) -> String {
        self.unix_path.as_ref().map_or_else(|| address.to_string(), |path| format!("{path}:0"))
    }
}
