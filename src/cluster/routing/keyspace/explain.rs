//! Describes every copy of a key, for `chickadee explain`.

use chickadee_base::ring::slot_of;
use chickadee_base::types::{Db, Key, NodeId, Slot};
use chickadee_peer::CallError;
use chickadee_peer::wire::message::{CopyOfKey, Request, Response};
use chickadee_peer::wire::raw::Raw;
use chickadee_store::Store;
use chickadee_system::runtime::clock::SharedClock;

use super::KeyspaceCommands;
use crate::events::observers::field_expiry::is_visible;

/// A copy of a key at a node.
#[derive(Clone, Debug)]
pub struct CopyFacts {
    /// The node.
    pub node: NodeId,
    /// The node's copy, or an error if it did not answer.
    pub copy: Result<CopyOfKey, CallError>,
}

/// Describes this node's copy of a key, which is given in its stored form.
pub(crate) fn explain_local(
    store: &Store,
    clock: &SharedClock,
    slot: Slot,
    key: &[u8],
) -> CopyOfKey {
    let now = clock.wall();
    let shard = store.lock(slot);
    let Some(entry) = shard.find(slot, key) else {
        return CopyOfKey { present: false, version: None, expires_at: None, bytes: 0 };
    };
    let record = entry.record();
    CopyOfKey {
        present: is_visible(entry, now),
        version: Some(record.version),
        expires_at: record.expires_at,
        bytes: record.body.len() as u64,
    }
}

impl KeyspaceCommands {
    /// Describes the copy of a key at every member that is not gone.
    pub(crate) async fn explain(&self, db: Db, name: &[u8]) -> (Slot, Vec<CopyFacts>) {
        let slot = slot_of(name);
        let key = Key::new(db, name);
        let request = Request::Explain { slot, key: Raw(key.stored()) }.encode();
        let calls = self.calls.call_each(
            self.context.view().peers(),
            &request,
            self.context.options.op_timeout,
        );
        let own = explain_local(&self.context.store, &self.context.clock, slot, key.stored());
        let mut copies = vec![CopyFacts { node: self.context.options.me, copy: Ok(own) }];
        for (node, call) in calls {
            let copy = call.await.and_then(|bytes| match Response::decode(&bytes) {
                Some(Response::Explained(copy)) => Ok(copy),
                _ => Err(CallError::not_understood()),
            });
            copies.push(CopyFacts { node, copy });
        }
        copies.sort_by_key(|copy| copy.node);
        (slot, copies)
    }
}
