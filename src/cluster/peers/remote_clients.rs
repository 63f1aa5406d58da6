//! Sends other nodes requests about their clients. The server creates and answers these requests.

use std::sync::Arc;
use std::time::Duration;

use chickadee_base::types::{NodeId, Phase};
use chickadee_peer::ServerAnswer;
use chickadee_peer::wire::clients::{ClientAnswer, ClientRequest};
use chickadee_peer::wire::message::{Request, Response};
use futures_util::FutureExt;
use futures_util::future::join_all;

use crate::context::NodeContext;
use crate::events::observers::ClientService;
use crate::limits::CLIENT_SURVEY_TIMEOUT;
use crate::peers::link::peer_health::Liveness;
use crate::peers::links::Links;
use crate::peers::peer_calls::PeerCalls;

/// One thread's access to the clients of other nodes.
pub struct RemoteClients {
    pub(crate) context: Arc<NodeContext>,
    pub(crate) links: Arc<Links>,
    pub(crate) calls: Arc<PeerCalls>,
}

impl RemoteClients {
    /// Sends a request to one node. Returns `None` if the node does not answer.
    pub async fn ask(&self, node: NodeId, request: &ClientRequest) -> Option<ClientAnswer> {
        let request = Request::Clients(request.clone()).encode();
        let answers = self.links.answers_of(node);
        let answer = self.calls.peers.call(node, request, self.context.options.op_timeout).await;
        self.calls.note_call(node, answers, &answer);
        let Response::Clients(answer) = Response::decode(&answer.ok()?)? else { return None };
        Some(answer)
    }

    /// Sends a request to all responsive peers, and returns the answers that arrive.
    pub async fn ask_all(&self, request: &ClientRequest) -> Vec<(NodeId, ClientAnswer)> {
        let view = self.context.view();
        let nodes = view.peers().filter(|node| self.links.is_answering(&view, *node));
        let calls: Vec<_> =
            nodes.map(|node| async move { Some((node, self.ask(node, request).await?)) }).collect();
        join_all(calls).await.into_iter().flatten().collect()
    }

    /// Sends a request to each other member that may have clients. Returns their names in order,
    /// each with its answer, or with a phrase that says why there is none. A silent member that has
    /// announced its stop is left out: it closes its clients, or has exited.
    pub async fn survey(
        &self,
        request: &ClientRequest,
    ) -> Vec<(String, Result<ClientAnswer, &'static str>)> {
        let view = self.context.view();
        let mut calls = Vec::new();
        for member in view.members_with_clients() {
            let name = member.name();
            let node = member.identity.node;
            let is_stopping = member.identity.phase == Phase::Paused;
            let timeout =
                if is_stopping { self.context.options.call_timeout } else { CLIENT_SURVEY_TIMEOUT };
            calls.push(async move {
                let answer = self.answer_of(node, request, timeout).await;
                (answer.is_ok() || !is_stopping).then_some((name, answer))
            });
        }
        let mut answers: Vec<_> = join_all(calls).await.into_iter().flatten().collect();
        answers.sort_by(|(one, _), (other, _)| one.cmp(other));
        answers
    }

    /// Asks one node of a survey. Its silence is not held against it: it may be reading a file.
    async fn answer_of(
        &self,
        node: NodeId,
        request: &ClientRequest,
        timeout: Duration,
    ) -> Result<ClientAnswer, &'static str> {
        if self.is_gone(node) {
            return Err("dead or cut off");
        }
        let request = Request::Clients(request.clone()).encode();
        let answer = self.calls.peers.call(node, request, timeout).await;
        match answer.as_deref().map(Response::decode) {
            Ok(Some(Response::Clients(answer))) => Ok(answer),
            _ => Err("no answer"),
        }
    }

    /// Returns whether a node is dead or has left.
    pub fn is_gone(&self, node: NodeId) -> bool {
        self.context.view().liveness(node) == Liveness::Gone
    }
}

/// Answers a peer's request. Until the node has a `service`, it has no clients.
pub(crate) fn serve_clients(
    service: Option<&ClientService>,
    request: &ClientRequest,
) -> ServerAnswer {
    let encode = |answer| Response::Clients(answer).encode();
    let Some(service) = service else { return ServerAnswer::Now(encode(ClientAnswer::default())) };
    let mut answer = service(request);
    match answer.as_mut().now_or_never() {
        Some(answer) => ServerAnswer::Now(encode(answer)),
        None => ServerAnswer::Later(Box::pin(answer.map(encode))),
    }
}
