//! Sends other nodes requests about their clients. The server creates and answers these requests.

use std::sync::Arc;

use chickadee_base::types::NodeId;
use chickadee_peer::wire::clients::{ClientAnswer, ClientRequest};
use chickadee_peer::wire::message::{Request, Response};
use futures_util::future::join_all;

use crate::context::NodeContext;
use crate::link::peer_health::Liveness;
use crate::links::Links;
use crate::peer_calls::PeerCalls;

/// One thread's access to the clients of other nodes.
pub struct RemoteClients {
    pub(super) context: Arc<NodeContext>,
    pub(super) links: Arc<Links>,
    pub(super) calls: Arc<PeerCalls>,
}

impl RemoteClients {
    /// Sends a request to one node. Returns `None` if the node does not answer.
    #[doc(hidden)]
    pub async fn ask(&self, node: NodeId, request: &ClientRequest) -> Option<ClientAnswer> {
        let request = Request::Clients(request.clone()).encode();
        let answers = self.links.answers_of(node);
        let answer = self.calls.peers.call(node, request, self.context.options.op_timeout).await;
        self.calls.note_call(node, answers, &answer);
        let Response::Clients(answer) = Response::decode(&answer.ok()?)? else { return None };
        Some(answer)
    }

    /// Sends a request to all responsive peers, and returns the answers that arrive.
    #[doc(hidden)]
    pub async fn ask_all(&self, request: &ClientRequest) -> Vec<(NodeId, ClientAnswer)> {
        let view = self.context.view();
        let nodes = view.peers().filter(|node| self.links.is_answering(&view, *node));
        let calls: Vec<_> =
            nodes.map(|node| async move { Some((node, self.ask(node, request).await?)) }).collect();
        join_all(calls).await.into_iter().flatten().collect()
    }

    /// Returns whether a node is dead or has left.
    #[doc(hidden)]
    pub fn is_gone(&self, node: NodeId) -> bool {
        self.context.view().standing(node) == Liveness::Gone
    }
}
