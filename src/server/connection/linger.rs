//! Lingering close: lets a client read the last reply before its connection is closed.
//!
//! Closing a socket with unread input makes the operating system send a reset, and the client sees
//! the reset instead of the error reply. So the node shuts down its sending side, and discards the
//! client's input for a limited time.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::limits;
use crate::runtime::clock::within;
use crate::runtime::net::TcpStream;
use crate::server::clients::Client;
use crate::server::connection::close_reason::Ended;

/// The number of bytes discarded per read.
// RENAME PIECE DISCARD_BYTES
const PIECE: usize = 16 * 1024;

/// Sends the error `why`, if there is one, and shuts down the sending side.
// RENAME say_goodbye shut_down
pub(in crate::server) async fn say_goodbye(
    stream: &mut (impl AsyncWrite + Unpin),
    why: Option<&str>,
) {
    // RENAME said sent
    let said = async {
        if let Some(why) = why {
            stream.write_all(format!("-{why}\r\n").as_bytes()).await?;
        }
        stream.shutdown().await
    };
    // An empty socket buffer accepts the line at once. A client that is not reading misses it.
    let _said = within(limits::REFUSAL_TIMEOUT, said).await;
}

/// Lets a client finish sending the request that caused the close, so that it goes on to read the
/// error.
// RENAME let_finish drain
pub(in crate::server) async fn let_finish(stream: &mut TcpStream, client: &Client, ended: &Ended) {
    // RENAME has_an_answer has_reply
    let has_an_answer = matches!(ended, Ended::Protocol | Ended::StoodStill);
    if has_an_answer && !client.is_closing() {
        tokio::select! {
            biased;
            () = client.closed() => {}
            () = throw_away(stream, limits::LINGER_IDLE) => {}
        }
    } else {
        throw_away(stream, Duration::ZERO).await;
    }
}

/// Discards input until none arrives for `silence`, up to a limit of time and of bytes.
// RENAME throw_away discard_input
pub(in crate::server) async fn throw_away(stream: &mut TcpStream, silence: Duration) {
    let mut piece = vec![0; PIECE];
    let taken = async {
        let mut left = limits::PARTING_BYTES_MAX;
        while let Some(Ok(length @ 1..)) = within(silence, stream.read(&mut piece)).await {
            left = left.saturating_sub(length as u64);
            if left == 0 {
                break;
            }
        }
    };
    let _enough_either_way = within(limits::LINGER_MAX, taken).await;
}
