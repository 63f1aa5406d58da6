//! What a connection waits for beside its client and its replies.

use std::future::pending;

use tokio::sync::oneshot;

use crate::limits;
use crate::metrics::UnderWay;
use crate::pubsub::Mailbox;
use crate::server::clients::Unblocked;

/// Waits until `CLIENT UNBLOCK` ends the command of a client that waits.
pub(in crate::server) async fn told(
    unblocked: &mut Option<(oneshot::Receiver<Unblocked>, UnderWay)>,
) -> Unblocked {
    if let Some((unblocked, _)) = unblocked
        && let Ok(how) = unblocked.await
    {
        return how;
    }
    pending().await
}

/// Waits until there are messages for the client; of one that takes nothing until there are many
/// more.
pub(in crate::server) async fn has_mail(mailbox: Option<&Mailbox>, is_blocked: bool) {
    match mailbox {
        Some(mailbox) if is_blocked => mailbox.grown(limits::BATCH_REPLY_BYTES).await,
        Some(mailbox) => mailbox.grown(0).await,
        None => pending().await,
    }
}
