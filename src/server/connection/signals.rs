//! Events that wake a connection, other than socket I/O and replies.

use std::future::pending;

use tokio::sync::oneshot;

use crate::limits;
use crate::metrics::UnderWay;
use crate::pubsub::Mailbox;
use crate::server::clients::Unblocked;

/// Waits until `CLIENT UNBLOCK` ends the client's blocking command.
// RENAME told unblock_requested
pub(super) async fn told(
    unblocked: &mut Option<(oneshot::Receiver<Unblocked>, UnderWay)>,
) -> Unblocked {
    if let Some((unblocked, _)) = unblocked
        && let Ok(how) = unblocked.await
    {
        return how;
    }
    pending().await
}

/// Waits until the mailbox has messages or, if the client is backlogged, until it has many more.
// RENAME has_mail messages_arrived
// RENAME is_blocked is_backlogged
pub(super) async fn has_mail(mailbox: Option<&Mailbox>, is_blocked: bool) {
    match mailbox {
        Some(mailbox) if is_blocked => mailbox.grown(limits::BATCH_REPLY_BYTES).await,
        Some(mailbox) => mailbox.grown(0).await,
        None => pending().await,
    }
}
