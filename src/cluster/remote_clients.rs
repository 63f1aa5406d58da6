//! Sends other nodes requests about their clients. The server creates and answers these requests.

use std::sync::Arc;

use futures_util::future::join_all;

use crate::cluster::context::NodeContext;
use crate::cluster::link::peer_health::Liveness;
use crate::cluster::links::Links;
use crate::cluster::peer_calls::PeerCalls;
use crate::peer::wire::clients::{ClientAnswer, ClientRequest};
use crate::peer::wire::message::{Request, Response};
use crate::types::NodeId;

/// One thread's access to the clients of other nodes.
pub struct RemoteClients {
    pub(super) context: Arc<NodeContext>,
    pub(super) links: Arc<Links>,
    pub(super) calls: Arc<PeerCalls>,
}

impl RemoteClients {
    /// Sends a request to one node. Returns `None` if the node does not answer.
    pub(crate) async fn ask(&self, node: NodeId, request: &ClientRequest) -> Option<ClientAnswer> {
        let request = Request::Clients(request.clone()).encode();
        let answers = self.links.answers_of(node);
        let answer = self.calls.peers.call(node, request, self.context.options.op_timeout).await;
        self.calls.note_call(node, answers, &answer);
        let Response::Clients(answer) = Response::decode(&answer.ok()?)? else { return None };
        Some(answer)
    }

    /// Sends a request to all responsive peers, and returns the answers that arrive.
    pub(crate) async fn ask_all(&self, request: &ClientRequest) -> Vec<(NodeId, ClientAnswer)> {
        let view = self.context.view();
        let nodes = view.peers().filter(|node| self.links.is_answering(&view, *node));
        let calls: Vec<_> =
            nodes.map(|node| async move { Some((node, self.ask(node, request).await?)) }).collect();
        join_all(calls).await.into_iter().flatten().collect()
    }

    /// Returns whether a node is dead or has left.
    pub(crate) fn is_gone(&self, node: NodeId) -> bool {
        self.context.view().standing(node) == Liveness::Gone
    }
}
