//! Writes that wait until a replica has all parts of the large values that they changed. A large
//! collection is transferred to a replica in several parts, so a write can reach a replica that has
//! only some of them.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use chickadee_base::types::{Slot, Term};
use chickadee_peer::wire::replication::{Item, ReplicationOp};
use chickadee_system::runtime::tasks::lock;
use tokio::sync::Notify;

use super::Replication;
use super::apply::is_intent_table;
use crate::limits::CHUNK_WAITERS_MAX;
use crate::peers::link::Link;
use crate::peers::link::quorum::AckCounter;

/// The queue of waiting writes.
#[derive(Debug, Default)]
pub(crate) struct ChunkWaiters {
    writes: Mutex<VecDeque<WaitingWrite>>,
    added: Notify,
}

/// A write that waits for the transfer of large values to one replica.
#[derive(Debug)]
pub(crate) struct WaitingWrite {
    pub(crate) link: Arc<Link>,
    pub(crate) slot: Slot,
    pub(crate) term: Term,
    /// The stored keys of the values that it changed.
    pub(crate) keys: Vec<Vec<u8>>,
    /// Whether it changed the slot's intent table.
    pub(crate) has_intent_table: bool,
    pub(crate) acks: Arc<AckCounter>,
}

impl ChunkWaiters {
    /// Waits until the queue is not empty, and removes and returns its oldest write.
    pub(crate) async fn next_write(&self) -> WaitingWrite {
        loop {
            let first = lock(&self.writes).pop_front();
            if let Some(write) = first {
                return write;
            }
            self.added.notified().await;
        }
    }
}

impl Replication {
    /// Handles a write whose replica has only parts of the changed values. An in-sync replica may
    /// become the next primary, so the write waits for the transfer. If the replica is not
    /// known to be in sync, it is asked whether it is. If the queue is full, the write times out
    /// with an unknown outcome.
    pub(super) fn await_parts(&self, link: &Arc<Link>, items: &[Item<'_>], acks: Arc<AckCounter>) {
        let Some(&Item { slot, term, .. }) = items.first().filter(|_| !acks.accepts_any_copy())
        else {
            return acks.give_up_one();
        };
        if !self.roles.reports().is_in_sync(link.node, slot) {
            return link.note_undelivered(acks);
        }
        let keys = items.iter().filter_map(|item| match item.op {
            ReplicationOp::Part(part) => Some(part.record.key.to_vec()),
            ReplicationOp::Changed(change) => Some(change.key.to_vec()),
            _ => None,
        });
        self.context.metrics.cluster.replicated_lacking.increment(1);
        let mut writes = lock(&self.chunk_waiters.writes);
        if writes.len() < CHUNK_WAITERS_MAX {
            let link = Arc::clone(link);
            let keys = keys.collect();
            let has_intent_table = items.iter().any(is_intent_table);
            writes.push_back(WaitingWrite { link, slot, term, keys, has_intent_table, acks });
            self.chunk_waiters.added.notify_one();
        }
    }
}
