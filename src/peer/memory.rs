//! An in-memory transport: nodes in one process call each other through channels.
//!
//! The tests of all layers above the transport use it. It gives the guarantees of [`Peers`]. A
//! *link* is here the network path between two nodes. Links can be cut and healed, and nodes can be
//! removed and restarted. Over a cut link, calls time out and bulk streams are aborted. Calls to a
//! removed node fail at once. On a single-threaded runtime, a run is deterministic.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::types::{Generation, NodeId};
use chickadee_system::runtime::tasks::{self, BoxFuture};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};

use super::{Answer, BulkMessage, BulkStream, Call, CallError, Caller, Peers, Serve, ServerAnswer};
use crate::limits::{BULK_MESSAGE_MAX, BULK_QUEUE_MAX, CALL_PAYLOAD_MAX};

/// The first port of the fake addresses, which nodes get in the order of joining.
const FIRST_PORT: u16 = 7401;

/// An in-memory network. Clones share the same network.
#[derive(Clone, Default)]
pub struct MemoryNetwork {
    shared: Arc<NetworkInner>,
}

#[derive(Default)]
struct NetworkInner {
    state: Mutex<State>,
    /// Notified whenever a link or a member changes.
    changed: watch::Sender<u64>,
}

#[derive(Default)]
struct State {
    members: BTreeMap<NodeId, Member>,
    /// The address and last generation of every node that ever joined.
    known: BTreeMap<NodeId, (SocketAddr, Generation)>,
    cut: BTreeSet<(NodeId, NodeId)>,
    lanes: BTreeMap<(NodeGeneration, NodeGeneration), Lane>,
}

/// One generation of a node, as a map key.
type NodeGeneration = (NodeId, Generation);

struct Member {
    generation: Generation,
    serve: Arc<dyn Serve>,
}

struct Request {
    payload: Bytes,
    timeout: Duration,
    answer: oneshot::Sender<Answer>,
}

/// The queue from one node to another. The limits of the callers bound it.
type Lane = mpsc::Sender<Request>;

impl MemoryNetwork {
    /// Creates a network without nodes.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a node, or restarts it with a higher generation. `serve` answers its peers.
    pub fn join(&self, node: NodeId, serve: Arc<dyn Serve>) -> Arc<dyn Peers> {
        let mut state = self.shared.lock();
        let next_port = u16::try_from(state.known.len()).unwrap_or(u16::MAX);
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, FIRST_PORT.saturating_add(next_port)));
        let (_, last) = state.known.entry(node).or_insert((address, Generation(0)));
        *last = Generation(last.0 + 1);
        let generation = *last;
        state.members.insert(node, Member { generation, serve });
        drop(state);
        self.shared.notify_changed();
        Arc::new(MemoryPeers { shared: Arc::clone(&self.shared), own: Caller { node, generation } })
    }

    /// Returns a node's address for `call_address`; `None` if it never joined.
    pub fn address(&self, node: NodeId) -> Option<SocketAddr> {
        self.shared.lock().known.get(&node).map(|(address, _)| *address)
    }

    /// Removes a node. Calls in flight to it are lost, and it becomes unreachable.
    pub fn remove(&self, node: NodeId) {
        self.shared.lock().members.remove(&node);
        self.shared.notify_changed();
    }

    /// Assigns the address of a removed node to one that has not joined yet.
    #[cfg(test)]
    pub(crate) fn pass_address(&self, from: NodeId, to: NodeId) {
        let mut state = self.shared.lock();
        if let Some((address, _)) = state.known.remove(&from) {
            state.known.insert(to, (address, Generation(0)));
        }
    }

    /// Blocks all traffic between two nodes, in both directions.
    pub fn cut(&self, a: NodeId, b: NodeId) {
        self.shared.lock().cut.insert(pair(a, b));
        self.shared.notify_changed();
    }

    /// Restores a link that was cut.
    pub fn heal(&self, a: NodeId, b: NodeId) {
        self.shared.lock().cut.remove(&pair(a, b));
        self.shared.notify_changed();
    }
}

fn pair(a: NodeId, b: NodeId) -> (NodeId, NodeId) {
    (a.min(b), a.max(b))
}

/// The state of the link between two node generations.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Link {
    Open,
    Cut,
    Gone,
}

impl NetworkInner {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn notify_changed(&self) {
        self.changed.send_modify(|count| *count += 1);
    }

    fn link(&self, from: Caller, to: Caller) -> Link {
        let state = self.lock();
        let here = |who: Caller| {
            state.members.get(&who.node).is_some_and(|m| m.generation == who.generation)
        };
        if !here(from) || !here(to) {
            Link::Gone
        } else if state.cut.contains(&pair(from.node, to.node)) {
            Link::Cut
        } else {
            Link::Open
        }
    }

    /// Waits until the link is in a state that `wanted` accepts.
    async fn until(&self, from: Caller, to: Caller, wanted: impl Fn(Link) -> bool) -> Link {
        let mut changed = self.changed.subscribe();
        loop {
            changed.mark_unchanged();
            let link = self.link(from, to);
            if wanted(link) || changed.changed().await.is_err() {
                return link;
            }
        }
    }

    fn member(&self, node: NodeId) -> Option<(Caller, Arc<dyn Serve>)> {
        let state = self.lock();
        let member = state.members.get(&node)?;
        let caller = Caller { node, generation: member.generation };
        Some((caller, Arc::clone(&member.serve)))
    }

    /// Returns the lane between two nodes. The first call creates it, with a task that delivers in
    /// order.
    fn lane(self: &Arc<Self>, from: Caller, to: Caller, serve: Arc<dyn Serve>) -> Lane {
        let key = ((from.node, from.generation), (to.node, to.generation));
        let mut state = self.lock();
        if let Some(lane) = state.lanes.get(&key) {
            return lane.clone();
        }
        let (lane, receiver) = mpsc::channel(Semaphore::MAX_PERMITS);
        state.lanes.insert(key, lane.clone());
        drop(state);
        let shared = Arc::downgrade(self);
        tasks::spawn("memory lane", deliver(shared, from, to, serve, receiver));
        lane
    }
}

async fn deliver(
    shared: Weak<NetworkInner>,
    from: Caller,
    to: Caller,
    serve: Arc<dyn Serve>,
    mut requests: mpsc::Receiver<Request>,
) {
    while let Some(Request { payload, timeout, answer }) = requests.recv().await {
        let Some(shared) = shared.upgrade() else { return };
        let served = match shared.link(from, to) {
            Link::Open => Some(serve.serve(from, &payload, timeout)),
            Link::Cut | Link::Gone => None,
        };
        if let (Some(ServerAnswer::Now(bytes)), Link::Open) = (&served, shared.link(from, to)) {
            let _caller_may_have_gone = answer.send(Ok(bytes.clone()));
            continue;
        }
        tasks::spawn("memory call", async move {
            let reply = async {
                match served {
                    Some(ServerAnswer::Now(bytes)) => bytes,
                    Some(ServerAnswer::Later(later)) => later.await,
                    None => std::future::pending().await,
                }
            };
            let outcome = tokio::select! {
                biased;
                _ = shared.until(from, to, |link| link == Link::Gone) => Err(CallError::Lost),
                reply = tokio::time::timeout(timeout, reply) => {
                    reply.map_err(|_| CallError::TimedOut)
                }
            };
            if outcome.is_ok() && shared.link(from, to) == Link::Cut {
                tokio::time::sleep(timeout).await;
                let _caller_may_have_gone = answer.send(Err(CallError::TimedOut));
            } else {
                let _caller_may_have_gone = answer.send(outcome);
            }
        });
    }
}

/// One node's access to a [`MemoryNetwork`].
struct MemoryPeers {
    shared: Arc<NetworkInner>,
    own: Caller,
}

impl Peers for MemoryPeers {
    fn call(&self, to: NodeId, payload: Bytes, timeout: Duration) -> Call {
        if payload.len() > CALL_PAYLOAD_MAX {
            return Call::ready(Err(CallError::TooLarge));
        }
        let Some((to, serve)) = self.shared.member(to) else {
            return Call::ready(Err(CallError::Unreachable("no such node".to_owned())));
        };
        let (answer, receiver) = oneshot::channel();
        let lane = self.shared.lane(self.own, to, serve);
        match lane.try_send(Request { payload, timeout, answer }) {
            Ok(()) => Call::new(receiver),
            Err(_) => Call::ready(Err(CallError::Lost)),
        }
    }

    fn call_address(
        &self,
        to: SocketAddr,
        request: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<(Caller, Bytes), CallError>> {
        let known = self
            .shared
            .lock()
            .known
            .iter()
            .find_map(|(node, (address, _))| (*address == to).then_some(*node));
        let found = known.and_then(|node| self.shared.member(node));
        let Some((callee, _)) = found else {
            let nobody = CallError::Unreachable("nobody answers there".to_owned());
            return Box::pin(std::future::ready(Err(nobody)));
        };
        let call = self.call(callee.node, request, timeout);
        Box::pin(async move { call.await.map(|answer| (callee, answer)) })
    }

    fn open_bulk(
        &self,
        to: NodeId,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<BulkStream, CallError>> {
        let shared = Arc::clone(&self.shared);
        let from = self.own;
        Box::pin(async move {
            let unreachable = || CallError::Unreachable("no such node".to_owned());
            let (to, serve) = shared.member(to).ok_or_else(unreachable)?;
            let opened = shared.until(from, to, |link| link != Link::Cut);
            if tokio::time::timeout(timeout, opened).await != Ok(Link::Open) {
                return Err(CallError::Unreachable("no way to the node".to_owned()));
            }
            let (our_sender, their_receiver) = half(&shared, from, to);
            let (their_sender, our_receiver) = half(&shared, from, to);
            serve.serve_bulk(from, BulkStream { outgoing: their_sender, incoming: their_receiver });
            Ok(BulkStream { outgoing: our_sender, incoming: our_receiver })
        })
    }
}

/// Creates one direction of a bulk stream between two nodes.
fn half(
    shared: &Arc<NetworkInner>,
    from: Caller,
    to: Caller,
) -> (mpsc::Sender<BulkMessage>, mpsc::Receiver<Answer>) {
    let (outgoing, mut source) = mpsc::channel::<BulkMessage>(BULK_QUEUE_MAX);
    let (sink, incoming) = mpsc::channel(BULK_QUEUE_MAX);
    let shared = Arc::clone(shared);
    tasks::spawn("memory bulk", async move {
        let broken = shared.until(from, to, |link| link != Link::Open);
        tokio::pin!(broken);
        loop {
            let message = tokio::select! {
                biased;
                _ = &mut broken => Err(CallError::Lost),
                message = source.recv() => match message.map(|message| message.bytes) {
                    Some(bytes) if bytes.len() > BULK_MESSAGE_MAX => Err(CallError::TooLarge),
                    Some(bytes) => Ok(bytes),
                    None => return,
                },
            };
            let last = message.is_err();
            if sink.send(message).await.is_err() || last {
                return;
            }
        }
    });
    (outgoing, incoming)
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Echo;

    impl Serve for Echo {
        fn serve(&self, _: Caller, request: &[u8], _: Duration) -> ServerAnswer {
            ServerAnswer::Now(Bytes::copy_from_slice(request))
        }

        /// Holds the stream until it is aborted.
        fn serve_bulk(&self, _: Caller, mut stream: BulkStream) {
            tasks::spawn("held", async move { while stream.incoming.recv().await.is_some() {} });
        }
    }

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);
    const TIMEOUT: Duration = Duration::from_millis(20);
    const WORD: Bytes = Bytes::from_static(b"dee");

    #[tokio::test(start_paused = true)]
    async fn nothing_passes_a_cut_link_until_it_is_healed() {
        let network = MemoryNetwork::new();
        let a = network.join(A, Arc::new(Echo));
        let b = network.join(B, Arc::new(Echo));
        let mut bulk = a.open_bulk(B, TIMEOUT).await.unwrap();
        network.cut(B, A);
        assert_eq!(a.call(B, WORD, TIMEOUT).await, Err(CallError::TimedOut));
        assert_eq!(b.call(A, WORD, TIMEOUT).await, Err(CallError::TimedOut));
        assert_eq!(bulk.incoming.recv().await, Some(Err(CallError::Lost)));
        assert!(a.open_bulk(B, TIMEOUT).await.unwrap_err().is_not_executed());
        network.heal(A, B);
        assert_eq!(a.call(B, WORD, TIMEOUT).await, Ok(WORD));
        assert_eq!(b.call(A, WORD, TIMEOUT).await, Ok(WORD));
        assert!(a.open_bulk(B, TIMEOUT).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_came_back_has_a_higher_generation_at_its_old_address() {
        let network = MemoryNetwork::new();
        let a = network.join(A, Arc::new(Echo));
        network.join(B, Arc::new(Echo));
        let address = network.address(B).unwrap();
        network.remove(B);
        assert!(a.call_address(address, WORD, TIMEOUT).await.unwrap_err().is_not_executed());
        let old = network.join(B, Arc::new(Echo));
        let (who, _) = a.call_address(address, WORD, TIMEOUT).await.unwrap();
        assert_eq!(who, Caller { node: B, generation: Generation(2) });
        network.join(B, Arc::new(Echo));
        assert_eq!(old.call(A, WORD, TIMEOUT).await, Err(CallError::Lost));
    }
}
