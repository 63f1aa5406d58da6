//! Answers a claim: describes this node's copies, and ends its own attempts to take their slots.
//!
//! # New terms
//!
//! A new primary announces its term at once through the replication queue. Otherwise a replica that
//! takes over an idle slot could choose the same counter, and the old primary could depose it.
//!
//! A repair tells the term to a replica that follows a lower one. If both have the same counter,
//! the primary first increments its own, unless the replica acts as a primary too.

use std::sync::Arc;

use chickadee_base::types::{NodeId, SlotSet, Term};
use chickadee_peer::ServerAnswer;
use chickadee_peer::wire::message::{CopyDescription, Response, Terms};

use super::{Ownership, Reconciler};
use crate::limits::REPORT_TIMEOUT;

impl Reconciler {
    /// Answers a claim. A sealed node first revokes its mark, or the next write would strike it.
    pub(crate) fn serve_claim(
        &self,
        claimant: NodeId,
        slots: SlotSet,
        claims: Vec<u32>,
    ) -> ServerAnswer {
        let ownership = Arc::clone(&self.ownership);
        let answer = move || {
            // The leases come first: once they have ended, no further key can be reserved.
            let is_asked = |node: NodeId| node == claimant || claims.contains(&node.tag());
            let awaits_lease = ownership.roles.has_granted_lease(is_asked);
            let mut terms = ownership.describe_copies(&slots, &claims);
            if awaits_lease {
                terms.taken = slots;
            }
            Response::Terms(terms).encode()
        };
        if !self.roles.gate.stage().is_sealed {
            return ServerAnswer::Now(answer());
        }
        let roles = Arc::clone(&self.roles);
        ServerAnswer::Later(Box::pin(async move {
            roles.unseal(REPORT_TIMEOUT / 2).await;
            answer()
        }))
    }
}

impl Ownership {
    /// Describes this node's copies of `slots` that are in sync, with their terms.
    ///
    /// A slot is reported as `taken` if this node is its primary or has requested its handover.
    /// This node abandons its own attempt to take the others. So at most one of two concurrent
    /// claimants takes a slot.
    ///
    /// `claims` has the tags (shortened node ids) of all nodes that the claimant has asked. If the
    /// primary of a copy's term is not among them, the copy accepts no more writes under that term,
    /// because the claimant would not learn of them.
    ///
    /// A node keeps the term of a copy that it has dropped or not finished, and rejects lower ones.
    /// So the answer also has the highest of these terms.
    pub(crate) fn describe_copies(&self, slots: &SlotSet, claims: &[u32]) -> Terms {
        let awaited = self.pending_handovers.slots();
        let now = self.claims.next();
        let mut held = Vec::with_capacity(slots.len());
        let mut taken = SlotSet::new();
        let mut remembered = None;
        for slot in slots.iter() {
            let mut shard = self.context.store.lock(slot);
            let header = shard.header_mut(slot);
            if awaited.contains(slot) || header.copy.is_primary() {
                taken.insert(slot);
            } else {
                header.copy.give_way(now, |tag| claims.contains(&tag));
            }
            let term = header.copy.term();
            held.push(
                header.copy.is_in_sync().then(|| CopyDescription { term, digest: header.digest() }),
            );
            if !(header.copy.is_in_sync() && term.is_known()) {
                let newest = term.max(Term { counter: header.newest_term(), node: 0 });
                remembered = remembered.max(Some(newest));
            }
        }
        let floors = self.roles.flush_log.floors_of(slots);
        let view = self.context.view.load();
        Terms {
            held,
            taken,
            floors,
            remembered,
            roster: view.table.formed.then_some(view.roster.id),
            reserved: self.key_locks.waves.keys_in(slots),
        }
    }
}
