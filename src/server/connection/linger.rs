//! How a connection ends while its client still has something to read.
//!
//! If a socket is closed while bytes are unread, the system sends a reset, and the client sees that
//! instead of the reason. So the node says that nothing more follows, and throws away what the
//! client is still sending, for a while.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::limits;
use crate::runtime::clock::within;
use crate::runtime::net::TcpStream;
use crate::server::clients::Client;
use crate::server::connection::Ended;

/// Bytes that are thrown away at a time.
const PIECE: usize = 16 * 1024;

/// Tells a client why it is not served any more, if there is something to tell, and that nothing
/// follows.
pub(in crate::server) async fn say_goodbye(
    stream: &mut (impl AsyncWrite + Unpin),
    why: Option<&str>,
) {
    let said = async {
        if let Some(why) = why {
            stream.write_all(format!("-{why}\r\n").as_bytes()).await?;
        }
        stream.shutdown().await
    };
    // An empty buffer takes the line at once; whoever does not read, or is gone, misses it.
    let _said = within(limits::REFUSAL_TIMEOUT, said).await;
}

/// Lets a client end the request for which its connection is closed, so that it comes to read why.
pub(in crate::server) async fn let_finish(stream: &mut TcpStream, client: &Client, ended: &Ended) {
    let has_an_answer = matches!(ended, Ended::Protocol | Ended::StoodStill);
    if has_an_answer && !client.is_closing() {
        tokio::select! {
            biased;
            () = client.closed() => {}
            () = throw_away(stream, limits::PARTING_TIMEOUT.1) => {}
        }
    } else {
        throw_away(stream, Duration::ZERO).await;
    }
}

/// Takes what comes, until nothing does for `silence`.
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
    let _enough_either_way = within(limits::PARTING_TIMEOUT.0, taken).await;
}
