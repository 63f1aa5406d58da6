//! The rule that tells a cluster of replaced members from a stranger, without I/O.
//!
//! A node that has lost its data folder keeps only its name. If it forms a cluster, that cluster
//! *yields* to the one that misses the name. Yielding drops all data, and unrelated clusters may
//! use the same names. So any sign that two holders of a name have run at once prevents it.
//!
//! The newly formed, second cluster yields to the first when all of this holds:
//!
//! 1. Two of their nodes meet through a configured seed of either side. They may still be starting.
//! 2. The first cluster misses members with the names of the second one's founder and of the node
//!    that it meets. It last saw them before the second was formed. It does not miss a member that
//!    has left or was forgotten.
//! 3. No name is in use in both clusters at once.
//! 4. Both nodes, and all members of the second cluster, support level 5.
//!
//! "Last saw" is the member's start or, if later, one to two minutes before the last change of
//! members or contact with a stranger at which it was alive. The node file keeps the founding, the
//! names of up to 256 absent members, and the ids of the last 32 abandoned clusters.
//!
//! So a cluster that is rebuilt under the same names yields when a node of the old one returns with
//! its data folder. A node that is in no running cluster has that effect only during the first day
//! of the new one.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use chickadee_base::types::{ClusterId, MemberState, NodeId, NodeName, WallMillis};

use crate::limits::{ABANDONED_IDS_MAX, ABSENT_NAMES_MAX};
use crate::wire::member::{Ancestry, NameHolder};

/// The time for which a crashed member may still count as alive.
const DETECTION_MILLIS: u64 = 60_000;

/// Returns a time at which a member was running, given that it counted as alive at `alive_at`. The
/// result is rounded down, because each change writes the node file.
pub(super) const fn surely_running_at(alive_at: WallMillis) -> WallMillis {
    WallMillis((alive_at.0 / DETECTION_MILLIS).saturating_sub(1) * DETECTION_MILLIS)
}

impl NameHolder {
    /// Returns whether the member is absent, and may have been since before `time`.
    fn precedes(self, time: WallMillis) -> bool {
        !self.is_live && self.last_seen < time
    }
}

impl Ancestry {
    /// Returns whether this cluster yields to `other`, which has met its member `name`.
    pub(super) fn yields_to(&self, other: &Self, name: &NodeName) -> bool {
        let Some(founding) = &self.founding else { return false };
        let is_missed = |name| other.holders.get(name).is_some_and(|it| it.precedes(founding.at));
        // Clusters with a common member are one cluster, whose id has changed in a merge.
        let is_conflict = |(name, ours): (&NodeName, &NameHolder)| {
            other.holders.get(name).is_some_and(|theirs| {
                theirs.node == ours.node || (theirs.is_live && !ours.precedes(theirs.last_seen))
            })
        };
        is_missed(&founding.founder) && is_missed(name) && !self.holders.iter().any(is_conflict)
    }

    /// Updates the holders of names. `members` are those whose names the member table has, and
    /// `state_of` returns the state of any node; `None` leaves its entry as it is.
    pub(super) fn note_members(
        &mut self,
        members: impl Iterator<Item = (NodeName, NameHolder)>,
        state_of: impl Fn(NodeId) -> Option<MemberState>,
    ) {
        let mut by_node: BTreeMap<NodeId, (NodeName, NameHolder)> = BTreeMap::new();
        for (name, mut holder) in std::mem::take(&mut self.holders).into_iter().chain(members) {
            if let Some((_, earlier)) = by_node.get(&holder.node) {
                holder.last_seen = holder.last_seen.max(earlier.last_seen);
            }
            holder.is_live = match state_of(holder.node) {
                Some(MemberState::Left) => continue,
                Some(state) => state != MemberState::Dead,
                None => holder.is_live,
            };
            by_node.insert(holder.node, (name, holder));
        }
        let mut all: Vec<_> = by_node.into_values().collect();
        all.sort_by_key(|(_, holder)| Reverse((holder.is_live, holder.last_seen)));
        all.truncate(all.partition_point(|(_, holder)| holder.is_live) + ABSENT_NAMES_MAX);
        for (name, holder) in all {
            self.holders.entry(name).or_insert(holder);
        }
    }

    pub(super) fn has_abandoned(&self, id: Option<ClusterId>) -> bool {
        id.is_some_and(|id| self.abandoned.contains_key(&id))
    }

    /// Adds abandoned clusters. Returns whether that has changed anything.
    pub(super) fn note_abandoned(&mut self, more: &BTreeMap<ClusterId, WallMillis>) -> bool {
        let mut all: Vec<_> =
            self.abandoned.iter().chain(more).map(|(id, at)| (*at, *id)).collect();
        all.sort_unstable();
        let mut latest = BTreeMap::new();
        while latest.len() < ABANDONED_IDS_MAX
            && let Some((at, id)) = all.pop()
        {
            latest.entry(id).or_insert(at);
        }
        std::mem::replace(&mut self.abandoned, latest) != self.abandoned
    }

    /// Returns the part that members share. Each takes the holders from its own member table.
    pub(super) fn shared(&self) -> Self {
        let founding = self.founding.clone();
        Self { founding, holders: BTreeMap::new(), abandoned: self.abandoned.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::member::Founding;

    fn holder(name: &str, node: u128, is_live: bool, seen: u64) -> (NodeName, NameHolder) {
        let holder = NameHolder { node: NodeId(node), is_live, last_seen: WallMillis(seen) };
        (name.parse().unwrap(), holder)
    }

    #[test]
    fn a_cluster_yields_only_if_its_nodes_have_replaced_members_of_the_other() {
        let ours = [("a", 1, true), ("b", 2, true), ("c", 3, true), ("d", 4, false)];
        let young = Ancestry {
            founding: Some(Founding { founder: "a".parse().unwrap(), at: WallMillis(50) }),
            holders: ours.map(|(name, node, is_live)| holder(name, node, is_live, 60)).into(),
            ..Ancestry::default()
        };
        for (other, yields, why) in [
            (holder("e", 9, true, 70), true, "both names are missed"),
            (holder("d", 9, true, 70), true, "d was replaced once more"),
            (holder("a", 9, true, 10), false, "the founder's namesake may be running"),
            (holder("a", 9, false, 55), false, "it has run beside the founder"),
            (holder("b", 9, false, 55), false, "that of the node which was met has"),
            (holder("c", 9, true, 70), false, "two nodes have one name"),
            (holder("c", 3, false, 10), false, "the clusters have merged"),
        ] {
            let mut old = Ancestry::default();
            old.holders.extend([holder("a", 7, false, 10), holder("b", 8, false, 10), other]);
            assert_eq!(young.yields_to(&old, &"b".parse().unwrap()), yields, "{why}");
        }
    }

    #[test]
    fn a_name_is_missed_until_its_holder_leaves_or_is_replaced() {
        let before = [holder("a", 1, true, 5), holder("b", 2, true, 5), holder("c", 3, true, 5)];
        let mut ancestry = Ancestry { holders: before.into(), ..Ancestry::default() };
        ancestry.note_members([holder("c", 4, true, 1)].into_iter(), |node| match node.0 {
            2 => Some(MemberState::Left),
            4 => Some(MemberState::Alive),
            _ => Some(MemberState::Dead),
        });
        assert_eq!(ancestry.holders, [holder("a", 1, false, 5), holder("c", 4, true, 1)].into());
    }

    #[test]
    fn only_the_latest_names_and_ids_are_kept() {
        let mut ancestry = Ancestry::default();
        let absent = (0..1000).map(|at: u64| holder(&format!("n{at}"), at.into(), false, at));
        ancestry.note_members(absent, |_| None);
        assert_eq!(ancestry.holders.len(), ABSENT_NAMES_MAX);
        assert!(ancestry.holders.values().any(|it| it.node == NodeId(999)));
        let ids = (0..100).map(|id| (ClusterId(id), WallMillis(100 - id))).collect();
        assert!(ancestry.note_abandoned(&ids));
        assert!(!ancestry.note_abandoned(&ids));
        assert_eq!(ancestry.abandoned.len(), ABANDONED_IDS_MAX);
        assert!(ancestry.has_abandoned(Some(ClusterId(0))));
    }
}
