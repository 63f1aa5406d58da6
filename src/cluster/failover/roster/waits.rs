//! Measures the absence of the nodes that the cluster waits for.
//!
//! A wait begins when its node is declared dead, and again whenever a quorum is gained or lost. It
//! lasts `cluster.restart_wait` after a restart of the cluster with final snapshots, and otherwise
//! `cluster.ring_grace`. A node that has left is not awaited.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chickadee_base::types::{Instant, NodeId};

/// The start of each absence. Call [`Self::observe`] in each round.
#[derive(Clone, Debug, Default)]
pub(crate) struct Absences {
    has_quorum: bool,
    since: BTreeMap<NodeId, Instant>,
}

impl Absences {
    /// Records the nodes that are absent now.
    pub(crate) fn observe(&mut self, absent: &BTreeSet<NodeId>, has_quorum: bool, now: Instant) {
        let continues = std::mem::replace(&mut self.has_quorum, has_quorum) == has_quorum;
        self.since.retain(|node, _| continues && absent.contains(node));
        for node in absent {
            self.since.entry(*node).or_insert(now);
        }
    }

    /// Returns for how long a node has been absent.
    pub(crate) fn duration(&self, node: NodeId, now: Instant) -> Duration {
        self.since.get(&node).map_or(Duration::ZERO, |since| now.saturating_since(*since))
    }

    /// Returns the nodes that have been absent for at least `wait`.
    pub(crate) fn overdue(&self, wait: Duration, now: Instant) -> BTreeSet<NodeId> {
        self.since.keys().copied().filter(|node| self.duration(*node, now) >= wait).collect()
    }
}
