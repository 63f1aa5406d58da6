//! An attempt by this node to become the primary of some slots.
//!
//! Two nodes may try to take a slot at the same time, so a node first *claims* the slot: it sends a
//! request to all other members, and each of them abandons its own attempt (see `terms`). Either
//! the node that claimed later takes the slot, or neither node does and both retry.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};

use chickadee_base::types::{Slot, Term};
use chickadee_peer::wire::leg::ReservedKey;
use chickadee_peer::wire::message::{SlotEvents, SlotFloor};
use chickadee_store::Moment;

use super::Ownership;
use crate::peers::link::ToDrive;

/// The state recorded at the start of an attempt. The attempt fails for any slot that another node
/// claims afterwards, and for all slots if this node is fenced afterwards.
#[derive(Debug)]
pub(crate) struct ClaimAttempt {
    /// The value of `ClaimCounter` at the start. A claim with a higher number arrived afterwards.
    pub(super) since: Moment,
    fences: u64,
    /// The replication queues in which the attempt has queued notices of its new terms. The code
    /// that runs the attempt must start sending these queues.
    pub(super) to_drive: ToDrive,
    /// The slots whose key events can continue where the previous primary ended them.
    pub(super) events: BTreeMap<Slot, SlotEvents>,
    /// The highest term that a node without a copy knows for any claimed slot.
    pub(super) remembered: Term,
    /// The floors that other nodes have logged for the slots.
    pub(super) floors: Vec<SlotFloor>,
    /// The keys that other nodes have reserved in the slots.
    pub(super) reserved: Vec<ReservedKey>,
}

/// The number of `Terms` requests that this node has received. Such a request claims slots, and
/// asks for the terms of this node's copies.
#[derive(Debug, Default)]
pub(crate) struct ClaimCounter(AtomicU32);

impl ClaimCounter {
    /// Counts a request, and returns its sequence number.
    pub(super) fn next(&self) -> Moment {
        Moment(self.0.fetch_add(1, Ordering::SeqCst) + 1)
    }
}

impl Ownership {
    /// Starts an attempt. Must be called before any node is asked.
    pub(crate) fn attempt(&self) -> ClaimAttempt {
        let since = Moment(self.claims.0.load(Ordering::SeqCst));
        ClaimAttempt {
            since,
            fences: self.roles.fence().count(),
            to_drive: ToDrive::new(),
            events: BTreeMap::new(),
            remembered: Term::default(),
            floors: Vec::new(),
            reserved: Vec::new(),
        }
    }

    /// Returns whether this node is fenced, or has been since the attempt started.
    pub(super) fn is_fenced_since(&self, attempt: &ClaimAttempt) -> bool {
        !self.roles.fence().allows_role(attempt.fences)
    }
}
