//! Calls to peers, each as a task of its own that hands in an outcome.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;

use crate::limits::SEED_ADDRESSES_MAX;
use crate::membership::service::{MemberCodec, Resolve};
use crate::membership::swim::Pong;
use crate::peer::wire::member::{MemberAnswer, MemberRequest};
use crate::peer::{CallError, Caller, Peers};
use crate::runtime::rng::Randomness;
use crate::types::NodeId;

/// How long a seed or a member may take to answer.
pub(super) const CALL_BUDGET: Duration = Duration::from_secs(1);

/// How long a fallback ping may take: it must be answered before the probe ends.
pub(super) const PING_BUDGET: Duration = Duration::from_millis(450);

/// What a call came to.
pub(super) enum Outcome {
    /// A seed was asked; `None` stands for an address that is no seed.
    Asked { seed: Option<usize>, asked: Asked },
    /// A push-pull with a member.
    PushPull { with: NodeId, answer: Result<MemberAnswer, CallError> },
    /// A fallback ping.
    Pinged { token: u64, pong: Option<Pong> },
    /// A node that asked to join answers at an address that is known for a member's.
    Successor { at: SocketAddr, node: NodeId },
    /// Rings were exchanged with a member.
    Keys(Result<MemberAnswer, CallError>),
    /// Something was told; nothing follows.
    Told,
}

/// What came of asking all addresses of a seed.
#[derive(Default)]
pub(super) struct Asked {
    /// One of the addresses is this node's.
    pub(super) myself: bool,
    /// Who answered what, and where.
    pub(super) answers: Vec<(SocketAddr, NodeId, MemberAnswer)>,
    /// Where the connection was refused for good, and why.
    pub(super) strangers: Vec<(SocketAddr, String)>,
    /// Where a node of the cluster runs an incompatible release, and how that showed.
    pub(super) incompatible: Vec<(SocketAddr, String)>,
    /// Why the last of the others did not answer.
    pub(super) failure: Option<String>,
}

/// Where a call goes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Target {
    /// To a member, over the lanes.
    Member(NodeId),
    /// To a node that the transport does not look for, being dead, at its last address.
    At(NodeId, SocketAddr),
}

/// What calls are made with.
#[derive(Clone)]
pub(super) struct Line {
    pub(super) peers: Arc<dyn Peers>,
    pub(super) resolver: Arc<dyn Resolve>,
    pub(super) randomness: Randomness,
    pub(super) codec: MemberCodec,
    pub(super) own: NodeId,
    pub(super) own_peer: SocketAddr,
}

impl Line {
    /// Calls one node.
    pub(super) async fn call(
        self,
        target: Target,
        request: MemberRequest,
        budget: Duration,
    ) -> Result<MemberAnswer, CallError> {
        let request = (self.codec.encode)(request);
        let bytes = match target {
            Target::Member(node) => self.peers.call(node, request, budget).await?,
            Target::At(node, address) => {
                let (who, bytes) = self.peers.call_address(address, request, budget).await?;
                if who.node != node {
                    let other = format!("node {} answers there", who.node);
                    return Err(CallError::Unreachable(other));
                }
                bytes
            }
        };
        (self.codec.decode)(&bytes).ok_or(CallError::Lost)
    }

    /// Asks all addresses of a seed at once, so that dead ones delay no answer by more than one
    /// timeout.
    pub(super) async fn ask_seed(
        self,
        seed: String,
        request: Bytes,
        alive: Arc<[SocketAddr]>,
    ) -> Asked {
        let mut asked = Asked::default();
        let addresses = match self.resolver.resolve(seed).await {
            Ok(addresses) => addresses,
            Err(error) => {
                asked.failure = Some(format!("not resolved: {error}"));
                return asked;
            }
        };
        asked.myself = addresses.contains(&self.own_peer);
        let mut unknown = addresses;
        unknown.retain(|address| *address != self.own_peer && !alive.contains(address));
        // Each try begins elsewhere in a long list, so that every address has its turn.
        if unknown.len() > SEED_ADDRESSES_MAX {
            let first = self.randomness.below(unknown.len() as u64);
            unknown.rotate_left(usize::try_from(first).unwrap_or_default());
            unknown.truncate(SEED_ADDRESSES_MAX);
        }
        let call =
            |address: &SocketAddr| self.peers.call_address(*address, request.clone(), CALL_BUDGET);
        let answers = join_all(unknown.iter().map(call)).await;
        for (address, answer) in unknown.into_iter().zip(answers) {
            self.note_answer(address, answer, &mut asked);
        }
        asked
    }

    fn note_answer(
        &self,
        address: SocketAddr,
        answer: Result<(Caller, Bytes), CallError>,
        asked: &mut Asked,
    ) {
        match answer {
            Ok((who, bytes)) => match (self.codec.decode)(&bytes) {
                // Under its own id only a copy of this node refuses it.
                Some(answer)
                    if who.node != self.own || matches!(answer, MemberAnswer::Refused(_)) =>
                {
                    asked.answers.push((address, who.node, answer));
                }
                Some(_) => asked.myself = true,
                None => {
                    let why = "its answer is of an unknown protocol version".to_owned();
                    asked.incompatible.push((address, why.clone()));
                    asked.failure = Some(why);
                }
            },
            // This host by its own name, and this node's port, which listens on another address.
            Err(CallError::Unreachable(_))
                if address.ip().is_loopback() && address.port() == self.own_peer.port() =>
            {
                asked.myself = true;
            }
            Err(error) => {
                if let CallError::Refused(why) = &error {
                    asked.strangers.push((address, why.clone()));
                } else if let CallError::Incompatible(why) = &error {
                    asked.incompatible.push((address, why.clone()));
                }
                let own = self.own_peer.port();
                asked.failure = Some(match error {
                    // Often the port for clients or for gossip was named.
                    CallError::Unreachable(why) if address.port() != own => {
                        format!("{why}; a seed is named by its peer port, which is {own} here")
                    }
                    error => error.to_string(),
                });
            }
        }
    }

    /// The node that answers at an address; `None` if none does.
    pub(super) async fn who_answers(self, at: SocketAddr) -> Option<NodeId> {
        let ping = (self.codec.encode)(MemberRequest::Ping { suspected: None });
        let answered = self.peers.call_address(at, ping, CALL_BUDGET).await;
        answered.ok().map(|(who, _)| who.node)
    }
}
