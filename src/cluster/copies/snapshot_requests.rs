//! Snapshots on request, for `SAVE` and `BGSAVE`.
//!
//! A request gets a ticket. The node writes one snapshot for all tickets that were issued before
//! the snapshot began, and records the result with `SnapshotRequests::finish`. For `SAVE`, the
//! coordinator polls each node with the ticket that it got from that node.

use std::sync::Arc;
use std::time::Duration;

use chickadee_base::types::NodeId;
use chickadee_peer::ServerAnswer;
use chickadee_peer::wire::message::{Request, Response, SnapshotProgress};
use chickadee_system::runtime::clock::within;
use futures_util::future::join_all;
use tokio::sync::watch;

use crate::context::NodeContext;
use crate::peers::peer_calls::PeerCalls;
use crate::routing::call::plan::Port;

/// The moment at which a request for snapshots is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SaveMode {
    /// When all snapshots are written.
    Foreground,
    /// When all nodes have accepted the request.
    Background,
}

#[derive(Debug, Default)]
pub(crate) struct Tickets {
    issued: u64,
    finished: u64,
    /// The reason why the last snapshot was not written.
    failure: Option<String>,
    /// Whether the snapshot that is being written makes no progress.
    is_stalled: bool,
}

/// The requests for snapshots of this node.
#[derive(Debug, Default)]
pub struct SnapshotRequests(watch::Sender<Tickets>);

impl SnapshotRequests {
    /// Waits for a request, and returns the highest ticket that the next snapshot will cover.
    pub async fn next(&self) -> u64 {
        let mut tickets = self.0.subscribe();
        tickets.wait_for(|it| it.issued > it.finished).await.map_or(0, |it| it.issued)
    }

    /// Records the result of the snapshot for the tickets up to `ticket`.
    pub fn finish(&self, ticket: u64, result: Result<(), String>) {
        self.0.send_modify(|tickets| {
            tickets.finished = ticket;
            tickets.failure = result.err();
            tickets.is_stalled = false;
        });
    }

    /// Records whether the current snapshot has stalled. `SAVE` then fails, but its request stays.
    pub fn set_stalled(&self, is_stalled: bool) {
        self.0.send_modify(|tickets| tickets.is_stalled = is_stalled);
    }

    /// Returns whether a requested snapshot is not written yet.
    pub fn is_pending(&self) -> bool {
        let tickets = self.0.borrow();
        tickets.issued > tickets.finished
    }

    /// Issues a new ticket if `ticket` is `None`. Otherwise waits up to `timeout` for the result of
    /// the snapshot that covers `ticket`.
    async fn poll(&self, ticket: Option<u64>, timeout: Duration) -> SnapshotProgress {
        let Some(ticket) = ticket else {
            let mut ticket = 0;
            self.0.send_modify(|tickets| {
                tickets.issued += 1;
                ticket = tickets.issued;
            });
            return SnapshotProgress::Pending(ticket);
        };
        let mut tickets = self.0.subscribe();
        let is_decided = |it: &Tickets| it.finished >= ticket || it.issued < ticket;
        within(timeout, async { tickets.wait_for(is_decided).await.is_ok() }).await;
        match &*tickets.borrow() {
            it if it.issued < ticket => SnapshotProgress::Failed("it has restarted".to_owned()),
            it if it.finished < ticket && it.is_stalled => {
                SnapshotProgress::Failed("its disk has stalled".to_owned())
            }
            it if it.finished < ticket => SnapshotProgress::Pending(ticket),
            it => it.failure.clone().map_or(SnapshotProgress::Written, SnapshotProgress::Failed),
        }
    }
}

/// Asks this node and the others for snapshots.
pub(crate) struct SnapshotRequester {
    pub(crate) context: Arc<NodeContext>,
    pub(crate) calls: Arc<PeerCalls>,
    pub(crate) snapshot_requests: Arc<SnapshotRequests>,
}

impl SnapshotRequester {
    /// Asks all live members to write their snapshots. If the command arrived on the cluster port,
    /// only this node writes one. The error is the text of the reply.
    pub(crate) async fn save_snapshots(
        self: Arc<Self>,
        port: Port,
        mode: SaveMode,
    ) -> Result<(), String> {
        let view = self.context.view();
        let mut nodes = vec![view.me];
        nodes.extend(view.peers().filter(|_| port == Port::Client));
        let saves: Vec<_> = nodes.iter().map(|node| self.save_at(*node, mode)).collect();
        let results = nodes.iter().zip(join_all(saves).await);
        let failures = results.filter_map(|(node, result)| {
            Some(format!("{} wrote no snapshot: {}", self.context.name(*node), result.err()?))
        });
        let failures: Vec<String> = failures.collect();
        if failures.is_empty() { Ok(()) } else { Err(format!("ERR {}", failures.join("; "))) }
    }

    async fn save_at(&self, node: NodeId, mode: SaveMode) -> Result<(), String> {
        let timeout = self.context.options.op_timeout;
        let mut ticket = None;
        loop {
            let progress = if node == self.context.options.me {
                self.snapshot_requests.poll(ticket, timeout).await
            } else {
                let call =
                    self.calls.peers.call(node, Request::Snapshot { ticket }.encode(), timeout);
                let answer = call.await.map_err(|error| error.to_string())?;
                let Some(Response::Snapshot(progress)) = Response::decode(&answer) else {
                    return Err("its answer was not understood".to_owned());
                };
                progress
            };
            match progress {
                SnapshotProgress::Pending(next) if mode == SaveMode::Foreground => {
                    ticket = Some(next);
                }
                SnapshotProgress::Pending(_) | SnapshotProgress::Written => return Ok(()),
                SnapshotProgress::Failed(reason) => return Err(reason),
            }
        }
    }

    /// Answers a peer's request for a snapshot. `timeout` is the time for which the peer waits.
    /// After half of it, the answer is `Pending`, so that the call does not time out.
    pub(crate) fn serve_snapshot(
        self: &Arc<Self>,
        ticket: Option<u64>,
        timeout: Duration,
    ) -> ServerAnswer {
        let snapshot_requester = Arc::clone(self);
        ServerAnswer::Later(Box::pin(async move {
            Response::Snapshot(snapshot_requester.snapshot_requests.poll(ticket, timeout / 2).await)
                .encode()
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_is_served_only_by_a_snapshot_that_begins_after_it() {
        let requests = SnapshotRequests::default();
        let poll = |ticket| requests.poll(ticket, Duration::from_secs(1));
        assert_eq!(poll(None).await, SnapshotProgress::Pending(1));
        let running = requests.next().await;
        assert_eq!(poll(None).await, SnapshotProgress::Pending(2));
        requests.finish(running, Ok(()));
        assert_eq!(poll(Some(1)).await, SnapshotProgress::Written);
        assert_eq!(poll(Some(2)).await, SnapshotProgress::Pending(2));
        requests.finish(requests.next().await, Err("full".to_owned()));
        assert_eq!(poll(Some(2)).await, SnapshotProgress::Failed("full".to_owned()));
        assert!(matches!(poll(Some(3)).await, SnapshotProgress::Failed(_)));
    }
}
