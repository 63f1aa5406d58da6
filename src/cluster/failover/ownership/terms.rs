//! Describes this node's copies to other nodes, and compares the terms of other nodes' copies with
//! this node's own.
//!
//! A node requests terms after a fence, and when it claims slots without a primary.
//!
//! # New terms
//!
//! A new primary announces its term at once through the replication queue. Otherwise a replica that
//! takes over an idle slot could choose the same counter, and the old primary could depose it.
//!
//! A primary also begins a new term when a node leaves the replica set. If that node returns, its
//! older term shows that it may have missed writes. Its copy still counts if the primary and the
//! number of writes are unchanged.
//!
//! A repair tells the term to a replica that follows a lower one. If both have the same counter,
//! the primary first increments its own, unless the replica acts as a primary too.

use chickadee_base::types::{NodeId, SlotSet, Term};
use chickadee_peer::wire::message::{CopyDescription, Terms};

use super::Ownership;

impl Ownership {
    /// Describes this node's copies of `slots`, with their terms. A copy that is neither in sync
    /// nor stale is reported as `None`.
    ///
    /// A slot is reported as `taken` if this node is its primary or has requested its handover. If
    /// the request is a claim, this node abandons its own attempt to take those of `slots` that are
    /// not `taken`. So at most one of two concurrent claimants takes a slot.
    ///
    /// For a claim, `claims` has the tags (shortened node ids) of all nodes that the claimant has
    /// asked; otherwise it is `None`. If the primary of a copy's term is not among them, the copy
    /// accepts no more writes under that term, because the claimant would not learn of them. Copies
    /// under a hollow term are exempt.
    ///
    /// A node keeps the term of a copy that it has dropped or not finished, and rejects lower ones.
    /// The entries that it has loaded from a snapshot would beat any write under a lower term. So
    /// the answer to a claim also has the highest of these terms.
    pub(crate) fn describe_copies(
        &self,
        requester: NodeId,
        slots: &SlotSet,
        claims: Option<&[u32]>,
    ) -> Terms {
        let awaited = self.pending_handovers.slots();
        let now = self.claims.next();
        // Neither a defeated copy, nor one that lacks the requester's writes, may overrule another.
        let is_defeated = self.roles.is_defeated();
        let is_behind = claims.is_none()
            && self.roles.fenced().is_none()
            && self.roles.bypassed_by().contains(&requester);
        let mut held = Vec::with_capacity(slots.len());
        let mut taken = SlotSet::new();
        let mut remembered = None;
        for slot in slots.iter() {
            let mut shard = self.context.store.lock(slot);
            let header = shard.header_mut(slot);
            if awaited.contains(slot) || header.copy.is_primary() {
                taken.insert(slot);
            } else if let Some(tags) = claims {
                header.copy.give_way(now, |tag| tags.contains(&tag));
            }
            let is_stale = header.copy.is_stale();
            let term = if is_stale { header.copy.highest_term() } else { header.copy.term() };
            let copy = CopyDescription {
                term,
                digest: header.digest(),
                writes: header.copy.writes(),
                is_stale,
            };
            let is_hidden = is_defeated || is_behind && header.copy.is_doubtful();
            let has_copy = is_stale || header.copy.is_in_sync();
            held.push((!is_hidden && has_copy).then_some(copy));
            let newest = term.max(Term { counter: header.newest_term(), node: 0 });
            if claims.is_some() && !is_hidden && !has_copy && !newest.is_hollow() {
                remembered = remembered.max(Some(newest));
            }
        }
        let floors = claims.map(|_| self.roles.flush_log.floors_of(slots)).unwrap_or_default();
        Terms { held, taken, floors, remembered }
    }
}

/// Returns the term that overrules `own`, if any, given the terms of the other in-sync copies. The
/// term with the most copies wins, counting this node's. In a tie the higher term wins.
///
/// Every copy that acknowledged a write knows the term of that write. So after a partition, the
/// side with the most copies is not overruled by a single replica that took over on the other side.
/// If the only two copies are a primary that stalled and the replica that took over from it, they
/// tie, and the replica's higher term wins.
pub(super) fn overruling(own: Term, known: &[Term]) -> Option<Term> {
    // Ignore hollow terms: such a copy started without any data.
    let known = || known.iter().copied().filter(|term| !term.is_hollow());
    let votes =
        |term: Term| known().filter(|known| *known == term).count() + usize::from(term == own);
    let strongest = known().max_by_key(|term| (votes(*term), *term))?;
    ((votes(strongest), strongest) > (votes(own), own)).then_some(strongest)
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn term(counter: u16, node: u32) -> Term {
        Term { counter, node }
    }

    #[test]
    fn a_failover_overrules_the_former_primary() {
        assert_eq!(overruling(term(3, 9), &[term(4, 1)]), Some(term(4, 1)));
        assert_eq!(overruling(term(4, 1), &[term(3, 9)]), None);
        assert_eq!(overruling(term(3, 1), &[term(3, 1), term(2, 9)]), None);
        assert_eq!(overruling(term(3, 1), &[]), None);
    }

    /// Two nodes acknowledged writes while an isolated third one took the slot over, with an equal
    /// or higher counter. The third one acknowledged nothing, and must lose.
    #[test]
    fn of_two_sides_the_larger_one_wins() {
        for lonely in [term(3, 9), term(4, 1), term(7, 1)] {
            let many = term(3, 2);
            assert_eq!(overruling(lonely, &[many, many]), Some(many));
            assert_eq!(overruling(many, &[many, lonely]), None);
            assert_eq!(overruling(many, &[lonely]), Some(lonely), "one against one");
            assert_eq!(overruling(lonely, &[many]), None);
        }
    }
}
