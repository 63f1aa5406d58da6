//! One thread's implementation of [`Peers`], with the lanes that it dials.
//!
//! Lanes are created on first use. Each bulk stream dials its own connection, and so does each call
//! to an address rather than to a node id (`call_address`). Bulk streams use a separate QUIC
//! endpoint, so that their packets never delay those of a lane.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::runtime::tasks::BoxFuture;
use chickadee_base::types::NodeId;

use super::endpoint::{Dialer, Target, close};
use super::freshness::stamp;
use super::lane::{Lane, Load};
use super::liveness::PeerTimer;
use super::{Context, bulk, stream};
use crate::limits::CALL_PAYLOAD_MAX;
use crate::wire::hello::Purpose;
use crate::{BulkStream, Call, CallClass, CallError, Caller, Peers};

/// One thread's lanes. The pool's QUIC endpoints run on the runtime that created the pool.
pub(super) struct Pool {
    context: Arc<Context>,
    dialer: Arc<Dialer>,
    bulk: Arc<Dialer>,
    lanes: Mutex<BTreeMap<NodeId, Arc<Lane>>>,
}

impl Pool {
    pub(super) fn new(context: Arc<Context>) -> std::io::Result<Self> {
        let dialer = Arc::new(Dialer::new(Arc::clone(&context))?);
        let bulk = Arc::new(Dialer::new(Arc::clone(&context))?);
        Ok(Self { context, dialer, bulk, lanes: Mutex::default() })
    }

    /// Fails the calls to a dead node, and removes its lane if it is idle.
    pub(super) fn abandon(&self, node: NodeId) {
        let lane = self.lock().get(&node).cloned();
        if let Some(lane) = lane {
            lane.abandon();
            if lane.is_idle() {
                self.lock().remove(&node);
            }
        }
    }

    /// Returns the load of each lane, by peer.
    pub(super) fn loads(&self) -> BTreeMap<NodeId, Load> {
        self.lock().iter().map(|(node, lane)| (*node, lane.load())).collect()
    }

    /// Returns the error of each lane whose latest dial failed, by peer.
    pub(super) fn dial_errors(&self) -> BTreeMap<NodeId, CallError> {
        self.lock().iter().filter_map(|(node, lane)| Some((*node, lane.dial_error()?))).collect()
    }

    /// Closes every connection of this pool.
    pub(super) fn close(&self) {
        self.dialer.close();
        self.bulk.close();
    }

    fn lane(&self, to: NodeId) -> Arc<Lane> {
        let new = || Arc::new(Lane::new(to, Arc::clone(&self.context), Arc::clone(&self.dialer)));
        Arc::clone(self.lock().entry(to).or_insert_with(new))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Arc<Lane>>> {
        self.lanes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Peers for Pool {
    fn call(&self, to: NodeId, request: Bytes, budget: Duration) -> Call {
        self.call_as(CallClass::Command, to, request, budget)
    }

    fn call_as(&self, class: CallClass, to: NodeId, request: Bytes, budget: Duration) -> Call {
        self.lane(to).call(class, request, budget)
    }

    fn call_address(
        &self,
        to: SocketAddr,
        request: Bytes,
        budget: Duration,
    ) -> BoxFuture<'static, Result<(Caller, Bytes), CallError>> {
        let context = Arc::clone(&self.context);
        let dialer = Arc::clone(&self.dialer);
        Box::pin(async move {
            if request.len() > CALL_PAYLOAD_MAX {
                return Err(CallError::TooLarge);
            }
            let deadline = context.clock.now() + budget;
            let dialled = dialer.dial(to, Target::Anyone, Purpose::Address, budget).await?;
            let connection = dialled.connection().clone();
            let mut send = dialled.send;
            let mut recv = dialled.recv;
            let peer = dialled.peer;
            let now = context.clock.now();
            let left = deadline.saturating_since(now);
            let sent = stamp(now);
            let timer = PeerTimer::without_lane(&context, peer.node);
            let exchange =
                stream::exchange(&timer, &mut send, &mut recv, left, sent, request).await;
            connection.close(close::DONE, b"");
            Ok((peer, exchange?))
        })
    }

    fn open_bulk(
        &self,
        to: NodeId,
        budget: Duration,
    ) -> BoxFuture<'static, Result<BulkStream, CallError>> {
        Box::pin(bulk::open(Arc::clone(&self.context), Arc::clone(&self.bulk), to, budget))
    }
}
