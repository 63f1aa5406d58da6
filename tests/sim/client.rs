//! A Redis client on the simulated network.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use chickadee_base::resp::Reply;
use chickadee_system::runtime::net::{Net, TcpStream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

/// The timeout for one reply. It is longer than the time after which a node gives up on a command
/// and replies with an error.
const REPLY_TIMEOUT: Duration = Duration::from_secs(4);

/// The timeout for connecting. A simulated node that is down does not refuse a connection: it does
/// not answer at all.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// A connection to one of several nodes. After an error, the next node is tried.
pub(crate) struct Client {
    addresses: Vec<SocketAddr>,
    stream: Option<TcpStream>,
    /// Whether each connection begins with `READONLY`.
    reads_nearest: bool,
}

impl Client {
    /// Creates a client of the nodes at `addresses`. It connects on its first command.
    pub(crate) const fn new(addresses: Vec<SocketAddr>) -> Self {
        Self { addresses, stream: None, reads_nearest: false }
    }

    /// Lets the nearest copy answer this client's reads.
    pub(crate) fn reading_nearest(self) -> Self {
        Self { reads_nearest: true, ..self }
    }

    /// Runs a command. After an error the command may have been executed, unless the error is
    /// `ConnectionRefused`.
    pub(crate) async fn run(&mut self, args: &[&str]) -> io::Result<Reply> {
        self.run_within(REPLY_TIMEOUT, args).await
    }

    /// Runs a command like [`Self::run`], with a custom timeout.
    pub(crate) async fn run_within(&mut self, limit: Duration, args: &[&str]) -> io::Result<Reply> {
        let done = timeout(limit, self.exchange(args)).await;
        let reply = done.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        if reply.is_err() {
            self.stream = None;
            self.addresses.rotate_left(1);
        }
        reply
    }

    /// Runs commands between `MULTI` and `EXEC`, and returns the reply to `EXEC`.
    pub(crate) async fn transact(&mut self, commands: &[Vec<&str>]) -> io::Result<Reply> {
        self.run(&["MULTI"]).await?;
        let requests: String =
            commands.iter().chain([&vec!["EXEC"]]).map(|it| request(it)).collect();
        let replies = self.pipeline(requests.as_bytes(), commands.len() + 1).await;
        replies.into_iter().nth(commands.len()).ok_or_else(|| io::ErrorKind::TimedOut.into())
    }

    /// Sends commands in one write. Returns `count` replies, or fewer if the connection fails or
    /// times out.
    pub(crate) async fn pipeline(&mut self, requests: &[u8], count: usize) -> Vec<Reply> {
        let mut replies = Vec::new();
        let exchange = async {
            let stream = self.connected().await?;
            stream.write_all(requests).await?;
            let mut received = Vec::new();
            while replies.len() < count {
                replies.push(next_reply(stream, &mut received).await?);
            }
            Ok::<(), io::Error>(())
        };
        if !matches!(timeout(REPLY_TIMEOUT * 4, exchange).await, Ok(Ok(()))) {
            self.stream = None;
            self.addresses.rotate_left(1);
        }
        replies
    }

    async fn connected(&mut self) -> io::Result<&mut TcpStream> {
        Ok(match &mut self.stream {
            Some(stream) => stream,
            none => {
                let connecting = Net::Simulated.connect_tcp(self.addresses[0]);
                let connected = timeout(CONNECT_TIMEOUT, connecting).await;
                let mut stream =
                    connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))?;
                if self.reads_nearest {
                    stream.write_all(request(&["READONLY"]).as_bytes()).await?;
                    next_reply(&mut stream, &mut Vec::new()).await?;
                }
                none.insert(stream)
            }
        })
    }

    async fn exchange(&mut self, args: &[&str]) -> io::Result<Reply> {
        let stream = self.connected().await?;
        stream.write_all(request(args).as_bytes()).await?;
        next_reply(stream, &mut Vec::new()).await
    }
}

pub(crate) fn request(args: &[&str]) -> String {
    let bulks: Vec<String> =
        args.iter().map(|arg| format!("${}\r\n{arg}\r\n", arg.len())).collect();
    format!("*{}\r\n{}", args.len(), bulks.concat())
}

/// Reads the next reply. `received` buffers the bytes that are not yet decoded.
pub(crate) async fn next_reply(
    stream: &mut TcpStream,
    received: &mut Vec<u8>,
) -> io::Result<Reply> {
    loop {
        match Reply::decode(received) {
            Ok(Some((reply, length))) => {
                received.drain(..length);
                return Ok(reply);
            }
            Ok(None) => {}
            Err(_) => return Err(io::ErrorKind::InvalidData.into()),
        }
        if stream.read_buf(received).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}
