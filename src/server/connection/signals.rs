//! Events that wake a connection, other than socket I/O and replies.

use std::future::{pending, poll_fn};
use std::task::Poll;

use chickadee_pubsub::Mailbox;
use chickadee_system::metrics::GaugeGuard;
use tokio::sync::oneshot;

use crate::Server;
use crate::clients::UnblockMode;
use crate::limits;

/// Waits until `CLIENT UNBLOCK` ends the client's blocking command.
pub(super) async fn unblock_requested(
    unblocked: &mut Option<(oneshot::Receiver<UnblockMode>, GaugeGuard)>,
) -> UnblockMode {
    if let Some((unblocked, _)) = unblocked
        && let Ok(how) = unblocked.await
    {
        return how;
    }
    pending().await
}

/// Waits until the client's mailbox has pub/sub messages or invalidations. If the client is behind
/// in reading its replies (`is_backlogged`), no messages can be sent. It then waits until the
/// mailbox has grown by more than `BATCH_REPLY_BYTES` during this wait, or has overflowed, so that
/// the connection can account for the memory or close.
pub(super) async fn messages_arrived(mailbox: Option<&Mailbox>, is_backlogged: bool) {
    match mailbox {
        Some(mailbox) if is_backlogged => mailbox.grown(limits::BATCH_REPLY_BYTES).await,
        Some(mailbox) => mailbox.grown(0).await,
        None => pending().await,
    }
}

/// Waits until the number of reloads is no longer `known`. The server wakes the connections of a
/// user that has changed, so this needs no waker of its own.
pub(super) fn reloaded(server: &Server, known: u64) -> impl Future<Output = ()> {
    poll_fn(move |_| if server.limits.reloads() == known { Poll::Pending } else { Poll::Ready(()) })
}

/// Runs `work`. Returns `None` if [`messages_arrived`] first, or if `reloaded` ends.
pub(super) async fn until_messages<T>(
    work: impl Future<Output = T>,
    mailbox: Option<&Mailbox>,
    is_backlogged: bool,
    reloaded: impl Future<Output = ()>,
) -> Option<T> {
    tokio::select! {
        biased;
        result = work => Some(result),
        () = messages_arrived(mailbox, is_backlogged) => None,
        () = reloaded => None,
    }
}
