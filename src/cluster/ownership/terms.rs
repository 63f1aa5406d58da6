//! What this node tells others of its copies, and how their terms weigh against its own.
//!
//! Two kinds of nodes ask for terms: a node that was fenced, and a node that claims slots without a
//! primary.

use crate::cluster::ClusterState;
use crate::peer::wire::message::{CopyDescription, Terms};
use crate::types::{SlotSet, Term};

impl ClusterState {
    /// The copies of `slots` that this node has, and the terms that they follow.
    ///
    /// Where the asker `claims` a slot without a primary this node gives up its own attempt to get
    /// it. So of two nodes that claim a slot at the same time one at most takes it. A claim names
    /// the tags of all nodes that are asked.
    pub(in crate::cluster) fn terms(&self, slots: &SlotSet, claims: Option<&[u32]>) -> Terms {
        let (awaited, now) = (self.ownership.asked.slots(), self.ownership.claims.next());
        let (mut held, mut taken) = (Vec::with_capacity(slots.len()), SlotSet::new());
        for slot in slots.iter() {
            let mut shard = self.store.lock(slot);
            let header = shard.header_mut(slot);
            if awaited.contains(slot) || header.copy.is_primary() {
                taken.insert(slot);
            } else if let Some(asked) = claims {
                header.copy.give_way(now, |tag| asked.contains(&tag));
            }
            let is_stale = header.copy.is_stale();
            let term = if is_stale { header.copy.highest_term() } else { header.copy.term() };
            let copy = CopyDescription {
                term,
                digest: header.digest(),
                writes: header.copy.writes(),
                is_stale,
            };
            held.push((is_stale || header.copy.is_in_sync()).then_some(copy));
        }
        Terms { held, taken }
    }
}

/// The term that overrules the own one, by what the other in-sync members know. It is the term that
/// most of them know, this node included. If two are known to as many, it is the higher one.
///
/// A write that a majority acknowledged has shown them its term. So a partition's side with most of
/// the copies is not overruled by a lonely replica that took over from it. Where a stopped primary
/// meets the one replica that took over by failover, the replica's term is the higher.
pub(in crate::cluster) fn overruling(own: Term, known: &[Term]) -> Option<Term> {
    // A copy that began with no data counts for nothing.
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

    /// Two nodes had acknowledged INCRs, which were lost to a third that was cut off from them. The
    /// third had taken the slot over, with a term as high as theirs or higher, and had acknowledged
    /// nothing.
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
