//! Custody: a running node holds the slots whose replica sets have stopped entirely.
//!
//! When every member of a replica set is paused or dead, and at least one is paused, the view adds
//! one active node to the set, the *custodian*. The custodian syncs the slot from its primary,
//! which has announced its pause but is still running, and asks for the role, as any new member of
//! a set does. When a member of the set returns, the custodian is treated like any other former
//! replica.
//!
//! A custodian never evicts to make space for these slots. When its memory runs short, it declines
//! the remaining slots and reports that in the statistics that it sends to its peers, so that the
//! pausing primary does not wait for it to take these slots.
//!
//! A slot is not handed over if no active node remains, the custodian would exceed nine tenths of
//! its memory, or the handover times out. The stopping node then logs a warning and keeps the
//! slot in its snapshot. The slot has no primary until a returning node promotes its copy. The
//! custodian checks its memory only between messages, so very large collections can still make it
//! evict.

use std::sync::atomic::{AtomicU64, Ordering};

use chickadee_base::log;
use chickadee_base::types::{NodeId, SlotSet, StatId};

use super::Roles;
use crate::view::View;

/// The memory that one byte of a sync message may need, including tables and headers.
const MEMORY_PER_BYTE: u64 = 3;

/// The id of the placement under which this node had no memory left for custody; 0 for none.
#[derive(Debug, Default)]
pub(crate) struct CustodyDeclined(AtomicU64);

impl CustodyDeclined {
    /// Forgets that custody was declined. Otherwise it would still count as declined if the same
    /// placement recurred later, when memory may be available.
    pub(super) fn reset(&self) {
        self.0.store(0, Ordering::Relaxed);
    }
}

impl Roles {
    /// Accepts the slots of stopping nodes again, after the placement has changed.
    pub(crate) fn accept_custody(&self) {
        self.custody_declined.reset();
    }

    /// Declines custody if a sync message of `bytes` might not fit into memory. The slots for which
    /// this node is the custodian are then removed from `syncing`, and their partial copies are
    /// dropped.
    pub(crate) fn guard_custody(&self, bytes: usize, syncing: &mut SlotSet) {
        let view = self.context.view();
        let needed = (bytes as u64).saturating_mul(MEMORY_PER_BYTE);
        if !view.placement.has_custodians() || self.context.store.has_free(needed) {
            return;
        }
        let declined: SlotSet = syncing.iter().filter(|slot| view.has_custody(*slot)).collect();
        if declined.is_empty() {
            return;
        }
        self.custody_declined.0.store(view.placement.id().get(), Ordering::Relaxed);
        log::warn!(
            slots = declined.len(),
            "slots of a stopping node were declined: they do not fit into memory.limit"
        );
        for slot in declined.iter() {
            syncing.remove(slot);
            self.syncs().end(slot, false);
            self.drop_copy(&mut self.context.store.lock(slot), slot);
        }
    }

    /// Returns whether a node has declined custody under the view's placement.
    pub(crate) fn declines_custody(&self, view: &View, node: NodeId) -> bool {
        let declined = if node == view.me {
            Some(self.custody_declined_under())
        } else {
            self.stats.stat(node, StatId::CUSTODY_DECLINED)
        };
        declined == Some(view.placement.id().get())
    }

    /// Returns the id of the placement under which this node declined custody; 0 for none.
    pub(super) fn custody_declined_under(&self) -> u64 {
        self.custody_declined.0.load(Ordering::Relaxed)
    }
}
