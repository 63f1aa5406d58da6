//! Sends a large collection to a copy that lacks it, in parts.
//!
//! Each part is read under a short lock, and takes its place in the replication queue between the
//! changes of the collection. So clients go on writing. The next part leaves when the replica has
//! accepted this one.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::cluster::ClusterHandle;
use crate::cluster::replication::group::{Group, is_large};
use crate::cluster::replication::link::{Link, Outgoing};
use crate::cluster::replication::quorum::{Awaited, Tally, Verdict, acknowledgements};
use crate::limits::CHUNK_BYTES;
use crate::peer::wire::replication::{Item, ReplicationOp};
use crate::types::{BlocksRef, BodyRef, PartRef, RecordRef, Slot, put_block};

use super::chunk_waiters::Write;

/// Why values are sent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::cluster) enum SentFor {
    /// They keep to `peer.sync_rate`.
    Sync,
    /// Writes may wait for them.
    Repair,
}

/// What a transfer sends next.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    /// The version alone: the replica may have it already.
    Version,
    /// The part that begins with the `first` block. The value had `length` bytes at the last part.
    Part {
        first: usize,
        length: usize,
    },
    Nothing,
}

impl ClusterHandle {
    /// Sends the values of these stored keys. Gives `false` if one has not arrived.
    pub(in crate::cluster) async fn send_large(
        &self,
        link: &Arc<Link>,
        slot: Slot,
        keys: Vec<Vec<u8>>,
        sent_for: SentFor,
    ) -> bool {
        let mut have_arrived = true;
        for key in keys {
            // The second transfer of a value only finds that it is there.
            let _one_at_a_time = match sent_for {
                SentFor::Repair => link.transfers.acquire().await.ok(),
                SentFor::Sync => None,
            };
            have_arrived &=
                link.regard.is_waited_for() && self.transfer(link, slot, &key, sent_for).await;
        }
        have_arrived
    }

    /// Sends the values for which writes wait, for ever.
    pub(in crate::cluster) async fn finish_writes(&self) {
        loop {
            let Write { link, slot, term, keys, tally } =
                self.shared.recovery.unfinished.next_write().await;
            let have_arrived = self.send_large(&link, slot, keys, SentFor::Repair).await;
            let shard = self.shared.store.lock(slot);
            let copy = &shard.header(slot).copy;
            if !copy.is_primary() || copy.term() != term {
                tally.disowned();
            } else if have_arrived {
                // The answer to this tells whether the replica is in sync.
                let group = Group::of(&Item { slot, term, op: ReplicationOp::Primary });
                self.tell_one(&link, Outgoing { slot, group: &group, tally: Some(&tally) });
            } else {
                tally.given_up();
            }
        }
    }

    async fn transfer(&self, link: &Arc<Link>, slot: Slot, key: &[u8], sent_for: SentFor) -> bool {
        let mut next = Next::Version;
        while next != Next::Nothing {
            let Some((awaited, behind)) = self.queue_part(link, slot, key, next) else {
                return false;
            };
            acknowledgements(std::slice::from_ref(&awaited)).await;
            if sent_for == SentFor::Sync && next != Next::Version {
                self.pace(CHUNK_BYTES).await;
            }
            next = match awaited.verdict() {
                Some(Verdict::Enough) => behind,
                Some(Verdict::Short) if next == Next::Version => {
                    Next::Part { first: 0, length: usize::MAX }
                }
                _ => return false,
            };
        }
        true
    }

    /// Queues what is next, and tells what follows it. `None` if this node is not the primary, or
    /// has evicted the value.
    fn queue_part(
        &self,
        link: &Arc<Link>,
        slot: Slot,
        key: &[u8],
        next: Next,
    ) -> Option<(Awaited, Next)> {
        let shard = self.shared.store.lock(slot);
        let (copy, mut bytes) = (&shard.header(slot).copy, Vec::new());
        let record = shard.find(slot, key).filter(|_| copy.is_primary())?.record();
        let (happened, behind) = match (record.body, next) {
            (body, _) if !is_large(body) => (ReplicationOp::Record(record), Next::Nothing),
            (BodyRef::Collection(kind, blocks), Next::Part { first, length }) => {
                // The parts must gain on a value that grows.
                let most = CHUNK_BYTES + 2 * blocks.bytes().saturating_sub(length);
                let mut end = first;
                while end < blocks.count() && bytes.len() < most {
                    put_block(&mut bytes, blocks.block(end));
                    end += 1;
                }
                let body = BodyRef::Collection(kind, BlocksRef::Encoded(&bytes));
                let (first, is_last) = (u32::try_from(first).ok()?, end >= blocks.count());
                let part = PartRef { record: RecordRef { body, ..record }, first, is_last };
                let behind = Next::Part { first: end, length: blocks.bytes() };
                (ReplicationOp::Part(part), if is_last { Next::Nothing } else { behind })
            }
            _ => (ReplicationOp::Part(PartRef::naming(record)), Next::Nothing),
        };
        let mut group = Group::of(&Item { slot, term: copy.term(), op: happened });
        group.travel_alone(self.shared.workspace.charge(group.bytes()));
        let tally = Tally::of_any_copy();
        self.tell_one(link, Outgoing { slot, group: &group, tally: Some(&tally) });
        Some((Awaited::new(tally, self.shared.op_timeout_for(group.bytes())), behind))
    }

    /// Counts bytes that were sent, and waits as long as they take at `peer.sync_rate`.
    pub(in crate::cluster) async fn pace(&self, bytes: usize) {
        let (bytes, rate) = (bytes as u64, self.shared.recovery.sync_rate.load(Ordering::Relaxed));
        self.shared.metrics.cluster.sync_bytes_sent.increment(bytes);
        match bytes.saturating_mul(1_000_000).checked_div(rate) {
            Some(micros) => tokio::time::sleep(Duration::from_micros(micros)).await,
            None => tokio::task::yield_now().await,
        }
    }
}
