//! Looks up the node that this node believes to be a slot's primary, and ends this node's own role
//! as the primary.
//!
//! A node that learns of a higher term than its own is no longer the primary. A replica that knows
//! a higher term answers a write with `Deposed`, that term, and its primary if known. The sender
//! gives up its role, and its copy is out of sync. Writes that awaited the acknowledgement are
//! *unconfirmed*: another node that sent one inquires, and a local client gets *outcome unknown*.
//! A primary also yields when it receives a write of a higher term.

use std::sync::atomic::Ordering;

use chickadee_base::types::{NodeId, Slot, Term};
use chickadee_peer::wire::message::PrimaryHint;
use chickadee_store::Shard;

use super::Roles;
use crate::peers::link::peer_health::Liveness;
use crate::view::View;

impl Roles {
    /// Returns the believed primary of a slot.
    pub(super) fn primary_of(&self, slot: Slot) -> Option<NodeId> {
        let me = self.context.options.me;
        if self.context.store.lock(slot).header(slot).copy.is_primary() {
            return Some(me);
        }
        let hint = self.hints.node(slot).filter(|node| *node != me);
        hint.or_else(|| self.believed_primary(&self.context.view.load(), slot))
    }

    /// Handles a term that a peer knows for the slot. If that term is higher than this node's own,
    /// this node is no longer the primary, and its copy must be proved equal to the new primary's
    /// before it is in sync again.
    pub(crate) fn deposed(&self, slot: Slot, term: Term, primary: Option<PrimaryHint>) {
        {
            let mut shard = self.context.store.lock(slot);
            let header = shard.header_mut(slot);
            if term <= header.copy.term() {
                return;
            }
            header.copy.follow(term, primary.map(|hint| hint.node));
            debug_assert!(!header.copy.is_primary(), "a higher term ends the role");
        }
        if let Some(hint) = primary {
            self.hints.set(slot, hint.node, hint.term);
        } else {
            self.hints.clear_if(slot, self.context.options.me);
        }
        self.record_lost_role(slot);
    }

    /// Returns the believed primary of a slot that has no hint: this node if it has the role, else
    /// the peer that last reported the role unless that peer is gone, else the first holder in the
    /// replica set that is not gone.
    pub(crate) fn believed_primary(&self, view: &View, slot: Slot) -> Option<NodeId> {
        if self.context.store.lock(slot).header(slot).copy.is_primary() {
            return Some(self.context.options.me);
        }
        let claims = self.reports.primary_peer(slot);
        claims.filter(|node| view.liveness(*node) != Liveness::Gone).or_else(|| {
            let mut set = view.replica_set(slot).filter(|placed| placed.holds(slot));
            set.find(|placed| placed.liveness != Liveness::Gone).map(|placed| placed.node)
        })
    }

    /// Records that a primary role was lost to a higher term. The next round logs the number of
    /// lost roles.
    pub(crate) fn record_lost_role(&self, slot: Slot) {
        self.observers.waits.wake_for_lost_slots(slot..=slot);
        self.deposed.fetch_add(1, Ordering::Relaxed);
        self.reports.changed();
        self.request_round();
    }

    /// Drops this node's copy of the slot, unless this node is the slot's primary. Called under the
    /// slot's lock.
    pub(crate) fn drop_copy(&self, shard: &mut Shard, slot: Slot) {
        let header = shard.header_mut(slot);
        if header.copy.drop_copy() {
            shard.clear_slot(slot);
            self.reports.changed();
        }
    }

    /// Like [`Self::drop_copy`], and forgets the copy's terms, which must depose nobody.
    pub(crate) fn forfeit_copy(&self, shard: &mut Shard, slot: Slot) {
        self.drop_copy(shard, slot);
        let header = shard.header_mut(slot);
        header.copy.forget_terms();
        header.watermarks.clear();
    }

    pub(crate) fn hint(&self, slot: Slot) -> Option<PrimaryHint> {
        let (node, term) = self.hints().get(slot)?;
        Some(PrimaryHint { node, term, peer: self.context.view.load().peer_address(node) })
    }
}
