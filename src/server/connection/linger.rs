//! Lingering close: lets a client read the last reply before its connection is closed.
//!
//! Closing a socket with unread input makes the operating system send a reset, and the client sees
//! the reset instead of the error reply. So the node shuts down its sending side, and discards the
//! client's input for a limited time.

use std::time::Duration;

use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::net::TcpStream;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::clients::Client;
use crate::connection::close_reason::CloseReason;
use crate::limits;

/// The number of bytes discarded per read.
const DISCARD_BYTES: usize = 16 * 1024;

/// Sends the error `why`, if there is one, and shuts down the sending side.
pub(crate) async fn shut_down(stream: &mut (impl AsyncWrite + Unpin), why: Option<&str>) {
    let sent = async {
        if let Some(why) = why {
            stream.write_all(format!("-{why}\r\n").as_bytes()).await?;
        }
        stream.shutdown().await
    };
    // If the socket's send buffer has room, the write completes at once. If the client has stopped
    // reading and the buffer is full, the write times out and the client misses the error.
    let _said = within(limits::REFUSAL_TIMEOUT, sent).await;
}

/// Discards a client's input before its connection is closed. After a protocol error or a stall of
/// this node, this waits for further input, so that the client can finish sending its request and
/// go on to read the error reply. After any other close reason, or if the connection was asked to
/// close (`Client::close`), it discards only the input that has already arrived.
pub(crate) async fn drain(stream: &mut TcpStream, client: &Client, ended: &CloseReason) {
    let has_reply = matches!(ended, CloseReason::Protocol | CloseReason::Stalled);
    if has_reply && !client.is_closing() {
        tokio::select! {
            biased;
            () = client.closed() => {}
            () = discard_input(stream, limits::LINGER_IDLE) => {}
        }
    } else {
        discard_input(stream, Duration::ZERO).await;
    }
}

/// Discards input until none arrives for `silence`, up to a limit of time and of bytes.
pub(crate) async fn discard_input(stream: &mut TcpStream, silence: Duration) {
    let mut piece = vec![0; DISCARD_BYTES];
    let taken = async {
        let mut left = limits::LINGER_BYTES_MAX;
        while let Some(Ok(length @ 1..)) = within(silence, stream.read(&mut piece)).await {
            left = left.saturating_sub(length as u64);
            if left == 0 {
                break;
            }
        }
    };
    let _enough_either_way = within(limits::LINGER_MAX, taken).await;
}
