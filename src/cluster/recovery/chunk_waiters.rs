//! Writes that wait until a replica has all parts of the large values that they changed.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use tokio::sync::Notify;

use crate::cluster::ClusterState;
use crate::cluster::replication::link::Link;
use crate::cluster::replication::quorum::Tally;
use crate::limits::CHUNK_WAITERS_MAX;
use crate::peer::wire::replication::{Item, ReplicationOp};
use crate::runtime::tasks::lock;
use crate::types::{Slot, Term};

/// The queue of waiting writes.
#[derive(Debug, Default)]
// RENAME Unfinished ChunkWaiters
pub(in crate::cluster) struct Unfinished {
    writes: Mutex<VecDeque<Write>>,
    // RENAME came added
    came: Notify,
}

/// A write that waits for the transfer of large values to one replica.
#[derive(Debug)]
// RENAME Write WaitingWrite
pub(in crate::cluster) struct Write {
    pub(in crate::cluster) link: Arc<Link>,
    pub(in crate::cluster) slot: Slot,
    pub(in crate::cluster) term: Term,
    /// The stored keys of the values that it changed.
    pub(in crate::cluster) keys: Vec<Vec<u8>>,
    // RENAME tally acks
    pub(in crate::cluster) tally: Arc<Tally>,
}

impl Unfinished {
    /// Waits for a write, and removes it from the queue.
    pub(in crate::cluster) async fn next_write(&self) -> Write {
        loop {
            let first = lock(&self.writes).pop_front();
            if let Some(write) = first {
                return write;
            }
            self.came.notified().await;
        }
    }
}

impl ClusterState {
    /// Handles a write whose replica has only parts of the changed values. An in-sync replica may
    /// become the next primary, so the write waits for the transfer. If the queue is full, the
    /// write ends with an unknown outcome.
    pub(in crate::cluster) fn await_parts(
        &self,
        link: &Arc<Link>,
        items: &[Item<'_>],
        // RENAME tally acks
        tally: Arc<Tally>,
    ) {
        let counts = |it: &&Item<'_>| {
            !tally.is_of_any() && self.ownership.reports().is_in_sync(link.node, it.slot)
        };
        let Some(&Item { slot, term, .. }) = items.first().filter(counts) else {
            return tally.given_up();
        };
        let keys = items.iter().filter_map(|item| match item.op {
            ReplicationOp::Part(part) => Some(part.record.key.to_vec()),
            ReplicationOp::Changed(change) => Some(change.key.to_vec()),
            _ => None,
        });
        self.metrics.cluster.replicated_lacking.increment(1);
        let mut writes = lock(&self.recovery.unfinished.writes);
        if writes.len() < CHUNK_WAITERS_MAX {
            let link = Arc::clone(link);
            let keys = keys.collect();
            writes.push_back(Write { link, slot, term, keys, tally });
            self.recovery.unfinished.came.notify_one();
        }
    }
}
