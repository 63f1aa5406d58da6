//! Looks up the node that this node believes to be a slot's primary, and ends this node's own role
//! as the primary.
//!
//! A node that learns of a higher term than its own is no longer the primary. A replica that knows
//! a higher term answers a write with `Deposed`, that term, and its primary if known. The sender
//! gives up its role, and its copy is stale. Writes that awaited the acknowledgement are
//! *unconfirmed*: another node that sent one inquires, and a local client gets *outcome unknown*.
//! With a hollow term (see `ownership::take`), the sender yields only to a primary that is not
//! gone, and otherwise moves above the replica's term. A primary also yields when it receives a
//! write of a higher term.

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
    /// before it is in sync again. The exception is a primary under a hollow term: it keeps the
    /// role if the higher term's primary is gone or unknown.
    pub(crate) fn deposed(&self, slot: Slot, term: Term, primary: Option<PrimaryHint>) {
        {
            let mut shard = self.context.store.lock(slot);
            let header = shard.header_mut(slot);
            if term <= header.copy.term() {
                return;
            }
            let successor = primary.filter(|hint| {
                hint.node != self.context.options.me
                    && self.context.view.load().liveness(hint.node) != Liveness::Gone
            });
            if header.copy.is_primary() && header.copy.term().is_hollow() && successor.is_none() {
                // The higher term's primary is gone or unknown, so this node takes an even higher
                // term. A repair sends the new term to the nodes that were synced under this node's
                // hollow term (see `promote` in `take.rs`).
                header.copy.go_above(term, self.context.options.me);
                let view = self.context.view.load();
                let set = view.replica_set(slot).map(|placed| placed.node);
                set.chain(header.followers.iter().copied())
                    .filter_map(|node| self.links.link(node))
                    .for_each(|link| link.set_dirty(slot));
                self.reports.changed();
                return;
            }
            header.copy.follow(term, primary.map(|hint| hint.node), None);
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
    /// the peer that last reported the role unless that peer is gone, else the first member of the
    /// replica set that is not gone.
    pub(crate) fn believed_primary(&self, view: &View, slot: Slot) -> Option<NodeId> {
        if self.context.store.lock(slot).header(slot).copy.is_primary() {
            return Some(self.context.options.me);
        }
        let claims = self.reports.primary_peer(slot);
        claims.filter(|node| view.liveness(*node) != Liveness::Gone).or_else(|| {
            let mut set = view.replica_set(slot);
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
            header.followers.clear();
            shard.clear_slot(slot);
            self.reports.changed();
        }
    }

    /// Like [`Self::drop_copy`], and forgets the copy's terms, which must depose nobody.
    pub(crate) fn forfeit_copy(&self, shard: &mut Shard, slot: Slot) {
        self.drop_copy(shard, slot);
        let header = shard.header_mut(slot);
        header.copy.forfeit();
        header.watermarks.clear();
    }

    pub(crate) fn hint(&self, slot: Slot) -> Option<PrimaryHint> {
        let (node, term) = self.hints().get(slot)?;
        Some(PrimaryHint { node, term, peer: self.context.view.load().peer_address(node) })
    }
}
