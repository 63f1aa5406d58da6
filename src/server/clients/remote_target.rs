//! Sends a tracking client's invalidations to a client of another node, for `REDIRECT`.
//!
//! A local mailbox stands in for the recipient's, and a task empties it to the recipient's node.
//! The task owns the mailbox, and ends when the tracking client no longer refers to it.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::resp::Proto;
use chickadee_base::types::NodeId;
use chickadee_cluster::limits::{EVENTS_READ_MAX, MAILBOX_MAX};
use chickadee_cluster::{ClientRequest, RemoteClients};
use chickadee_pubsub::{Mail, Mailbox, invalidated_keys, tell_broken_redirect};
use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::tasks::{self, lock};

use crate::clients::Client;

/// How often an idle task checks whether it is still needed.
const IDLE_CHECK: Duration = Duration::from_secs(1);
/// The pause before a request is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The recipient of a tracking client's invalidations.
struct RemoteTarget {
    remote: RemoteClients,
    node: NodeId,
    mailbox: Arc<Mailbox>,
    /// The mailbox of the tracking client.
    own: Arc<Mailbox>,
}

impl Client {
    /// Looks for the client `id` at the other nodes, for [`Self::take_remote_target`]. `own` is
    /// this client's mailbox.
    pub(crate) async fn find_remote_target(
        self: Arc<Self>,
        remote: RemoteClients,
        id: u64,
        own: Arc<Mailbox>,
    ) {
        let request = ClientRequest::Invalidate { client: id, messages: Vec::new() };
        let answers = remote.ask_all(&request).await;
        let Some((node, _)) = answers.into_iter().find(|(_, it)| it.count > 0) else { return };
        let mailbox = Arc::new(Mailbox::new(id, MAILBOX_MAX));
        mailbox.set_proto(Proto::Resp3);
        *lock(&self.remote_target) = Arc::downgrade(&mailbox);
        tasks::spawn("redirect invalidations", RemoteTarget { remote, node, mailbox, own }.run());
    }

    /// Returns the mailbox for the client `id` of another node, if that was found.
    pub(crate) fn take_remote_target(&self, id: u64) -> Option<Weak<Mailbox>> {
        let target = std::mem::take(&mut *lock(&self.remote_target));
        (target.upgrade()?.client() == id).then_some(target)
    }
}

impl RemoteTarget {
    async fn run(self) {
        let client = self.mailbox.client();
        loop {
            let _may_be_idle = within(IDLE_CHECK, self.mailbox.grown(0)).await;
            let is_needed = Arc::weak_count(&self.mailbox) > 0;
            let messages = match self.mailbox.take(EVENTS_READ_MAX) {
                Mail::Messages(messages) if !self.mailbox.must_disconnect() => messages,
                Mail::Messages(_) | Mail::Lost => break,
            };
            match (messages.is_empty(), is_needed) {
                (true, true) => continue,
                (true, false) => return,
                (false, _) => {}
            }
            let messages = messages.iter().map(|message| invalidated_keys(message)).collect();
            match self.deliver(&ClientRequest::Invalidate { client, messages }).await {
                Some(0) => return tell_broken_redirect(&self.own, client),
                Some(_) => {}
                None => break,
            }
        }
        // Invalidations were lost. A client drops its cache when it is disconnected.
        self.own.disconnect();
        self.deliver(&ClientRequest::Kill(vec![
            Bytes::from_static(b"id"),
            client.to_string().into(),
        ]))
        .await;
    }

    /// Repeats a request until it is answered, and returns the number of clients that it found.
    /// Returns `None` if the node is gone.
    async fn deliver(&self, request: &ClientRequest) -> Option<usize> {
        while !self.remote.is_gone(self.node) {
            if let Some(answer) = self.remote.ask(self.node, request).await {
                return Some(answer.count);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        None
    }
}
