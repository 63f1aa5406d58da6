//! Decides which of two clusters with the same name and secret joins the other, without I/O.
//!
//! 1. A cluster that has never held a key joins one with data if its seeds lead there. The other's
//!    seeds suffice if the empty cluster is new, or if the other is a single node.
//! 2. A new cluster of one node joins one with data, whichever side's seeds lead to the other.
//! 3. Any other node that is alone, and any other empty cluster, joins the running cluster of its
//!    seeds. If each would join the other, the one with the higher id does.
//!
//! All other clusters stay apart. So a cluster of several nodes with keys never gives them up.
//!
//! *Rejected:* recognising a rebuilt cluster by its node names. Only the operator knows whether the
//! old cluster or the new one is meant.

use std::cmp::Ordering;

use chickadee_base::types::ClusterId;

use crate::wire::member::Stake;

/// One of two clusters that have met.
#[derive(Clone, Copy, Debug)]
pub(super) struct Party {
    pub(super) id: ClusterId,
    pub(super) stake: Stake,
    pub(super) is_running: bool,
    /// Whether its configured seeds lead to the other.
    pub(super) has_other_as_seed: bool,
}

impl Party {
    /// Returns whether this cluster joins `other`. `is_new` says whether it has just been founded.
    pub(super) fn joins(self, other: Self, is_new: bool) -> bool {
        let is_empty = !self.stake.has_held_keys;
        if other.stake.has_data && (is_empty || is_new && self.stake.is_alone) {
            return self.has_other_as_seed
                || other.has_other_as_seed && (is_new || other.stake.is_alone);
        }
        let is_joined = self.stake.has_data && !other.stake.has_held_keys;
        let is_other_forming = !other.is_running && !other.stake.is_alone;
        let is_free = is_empty || self.stake.is_alone;
        if is_joined || is_other_forming || !is_free || !self.has_other_as_seed {
            return false;
        }
        match self.rank().cmp(&other.rank()) {
            Ordering::Less => true,
            Ordering::Equal => !other.has_other_as_seed || self.id > other.id,
            Ordering::Greater => is_empty && other.is_running && !other.has_other_as_seed,
        }
    }

    const fn rank(self) -> (bool, bool, bool) {
        (self.is_running, !self.stake.is_alone, self.stake.has_data)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parties(id: u64) -> impl Iterator<Item = Party> {
        (0..32).map(move |bits| {
            let [has_held_keys, has_snapshot, is_alone, is_running, has_other_as_seed] =
                [0, 1, 2, 3, 4].map(|bit| bits >> bit & 1 == 1);
            let has_data = has_held_keys && (is_running || has_snapshot);
            let stake = Stake { has_held_keys, has_data, is_alone, is_answer: false };
            Party { id: ClusterId(id), stake, is_running, has_other_as_seed }
        })
    }

    fn pairs() -> impl Iterator<Item = (Party, Party)> {
        parties(1).flat_map(|one| parties(2).flat_map(move |other| [(one, other), (other, one)]))
    }

    #[test]
    fn several_nodes_with_keys_never_join_another_cluster() {
        for (one, other) in pairs().filter(|(it, _)| it.stake.has_held_keys && !it.stake.is_alone) {
            assert!(!one.joins(other, false) && !one.joins(other, true), "{one:?}, {other:?}");
        }
    }

    #[test]
    fn at_most_one_of_two_joins_the_other() {
        for (one, other) in pairs() {
            assert!(!(one.joins(other, false) && other.joins(one, false)), "{one:?}, {other:?}");
        }
    }

    #[test]
    fn a_single_node_never_stays_apart_from_the_running_cluster_of_its_seeds() {
        for (one, other) in pairs() {
            if one.stake.is_alone && one.has_other_as_seed && other.is_running {
                assert!(one.joins(other, false) || other.joins(one, false), "{one:?}, {other:?}");
            }
        }
    }
}
