//! A Redis client on the simulated network.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use chickadee::net::{Net, TcpStream};
use chickadee::resp::Reply;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

/// The longest that the client waits for one reply: more than the budget of a command.
const PATIENCE: Duration = Duration::from_secs(4);

/// The longest that it waits for a connection: nobody answers for a node that is not there.
const CONNECTING: Duration = Duration::from_millis(500);

/// A connection to one of several nodes: after an error the next one is tried.
pub(crate) struct Client {
    addresses: Vec<SocketAddr>,
    stream: Option<TcpStream>,
}

impl Client {
    /// A client of the nodes at `addresses`; it connects with its first command.
    pub(crate) const fn new(addresses: Vec<SocketAddr>) -> Self {
        Self { addresses, stream: None }
    }

    /// Runs a command. After an error it is not known whether it was executed, unless the
    /// connection was refused.
    pub(crate) async fn run(&mut self, args: &[&str]) -> io::Result<Reply> {
        self.run_within(PATIENCE, args).await
    }

    /// The same with another patience.
    pub(crate) async fn run_within(
        &mut self,
        patience: Duration,
        args: &[&str],
    ) -> io::Result<Reply> {
        let done = timeout(patience, self.exchange(args)).await;
        let reply = done.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        if reply.is_err() {
            self.stream = None;
            self.addresses.rotate_left(1);
        }
        reply
    }

    /// Runs commands between `MULTI` and `EXEC`, and gives the reply of that.
    pub(crate) async fn transact(&mut self, commands: &[Vec<&str>]) -> io::Result<Reply> {
        self.run(&["MULTI"]).await?;
        let requests: String =
            commands.iter().chain([&vec!["EXEC"]]).map(|it| request(it)).collect();
        let replies = self.pipeline(requests.as_bytes(), commands.len() + 1).await;
        replies.into_iter().nth(commands.len()).ok_or_else(|| io::ErrorKind::TimedOut.into())
    }

    /// Sends commands in one write. Gives their replies, so many of them, or as many as come before
    /// the connection ends.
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
        if !matches!(timeout(PATIENCE * 4, exchange).await, Ok(Ok(()))) {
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
                let connected = timeout(CONNECTING, connecting).await;
                none.insert(connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))?)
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

/// The next reply; `received` has what came and was not read yet.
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
