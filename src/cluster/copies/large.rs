//! Sends a large collection to a copy that lacks it, in parts.
//!
//! Each part is read under a short lock, and takes its place in the replication queue between the
//! changes of the collection. So clients go on writing. The next part leaves when the replica has
//! accepted this one.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::cluster::Cache;
use crate::limits::{PART_BYTES, WHOLE_MAX};
use crate::types::{BlocksRef, BodyRef, PartRef, RecordRef, Slot, put_block};
use crate::wire::replication::{Happened, Item};

use super::group::Group;
use super::link::{Link, Outgoing};
use super::quorum::{Awaited, Tally, Verdict, acknowledgements};

/// Whether a value travels in parts.
pub(super) fn is_large(body: BodyRef<'_>) -> bool {
    body.kind().is_some() && body.len() > WHOLE_MAX
}

/// What a transfer sends next.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    /// The version alone: the replica may have it already.
    Version,
    /// The part that begins with this block.
    Part(usize),
    Nothing,
}

impl Cache {
    /// Sends the values of these stored keys. Gives `false` if one has not arrived.
    pub(super) async fn send_large(
        &self,
        link: &Arc<Link>,
        slot: Slot,
        keys: Vec<Vec<u8>>,
    ) -> bool {
        for key in keys {
            let mut next = Next::Version;
            while next != Next::Nothing {
                let Some((awaited, behind)) = self.queue_part(link, (slot, &key), next) else {
                    return false;
                };
                acknowledgements(std::slice::from_ref(&awaited)).await;
                next = match awaited.verdict() {
                    Some(Verdict::Enough) => behind,
                    Some(Verdict::Short) if next == Next::Version => Next::Part(0),
                    _ => return false,
                };
                if matches!(behind, Next::Part(_)) {
                    self.pace(PART_BYTES).await;
                }
            }
        }
        true
    }

    /// Queues what is next, and tells what follows it. `None` if this node is not the primary, or
    /// has evicted the value.
    fn queue_part(
        &self,
        link: &Arc<Link>,
        (slot, key): (Slot, &[u8]),
        next: Next,
    ) -> Option<(Awaited, Next)> {
        let shard = self.shared.store.lock(slot);
        let (copy, mut bytes) = (&shard.header(slot).copy, Vec::new());
        let record = shard.find(slot, key).filter(|_| copy.is_primary())?.record();
        let (happened, behind) = match (record.body, next) {
            (body, _) if !is_large(body) => (Happened::Record(record), Next::Nothing),
            (BodyRef::Collection(kind, blocks), Next::Part(first)) => {
                let mut end = first;
                while end < blocks.count() && bytes.len() < PART_BYTES {
                    put_block(&mut bytes, blocks.block(end));
                    end += 1;
                }
                let body = BodyRef::Collection(kind, BlocksRef::Encoded(&bytes));
                let (first, is_last) = (u32::try_from(first).ok()?, end >= blocks.count());
                let part = PartRef { record: RecordRef { body, ..record }, first, is_last };
                (Happened::Part(part), if is_last { Next::Nothing } else { Next::Part(end) })
            }
            _ => (Happened::Part(PartRef::naming(record)), Next::Nothing),
        };
        let mut group = Group::of(&Item { slot, term: copy.term(), happened });
        group.travel_alone(self.shared.workspace.charge(group.bytes()));
        let tally = Tally::of_any_copy();
        self.tell_one(link, Outgoing { slot, group: &group, tally: Some(&tally) });
        Some((Awaited::new(tally, self.shared.patience(group.bytes())), behind))
    }

    /// Counts bytes that were sent, and waits as long as they take at `peer.sync_rate`.
    pub(super) async fn pace(&self, bytes: usize) {
        let (bytes, rate) = (bytes as u64, self.shared.sync_rate.load(Ordering::Relaxed));
        self.shared.metrics.cluster.sync_bytes_sent.increment(bytes);
        match bytes.saturating_mul(1_000_000).checked_div(rate) {
            Some(micros) => tokio::time::sleep(Duration::from_micros(micros)).await,
            None => tokio::task::yield_now().await,
        }
    }
}
