//! The state of the hosts: the effects of the steps, and the statuses of the nodes.

use std::rc::Rc;
use std::time::Duration;

use chickadee_base::types::{NodeId, Phase, SLOTS};
use chickadee_node::admin::status::Status;

use super::story::HOSTS_MAX;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Power {
    #[default]
    Off,
    Running,
    Stopping,
    /// It has left the cluster, and never boots again.
    Gone,
}

/// A node's status, with the voters that it knows.
#[derive(Clone)]
pub(super) struct NodeStatus {
    pub(super) id: NodeId,
    /// The number of its roster; 0 if it has none.
    pub(super) roster: u64,
    /// The voters, the senior one first.
    pub(super) voters: Vec<NodeId>,
    pub(super) status: Rc<Status>,
}

impl NodeStatus {
    /// Returns whether the selected voters are more than half, or half with the senior one.
    pub(super) fn is_quorum(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        let twice = 2 * self.voters.iter().filter(|voter| counts(**voter)).count();
        let has_senior = self.voters.first().is_some_and(|senior| counts(*senior));
        twice > self.voters.len() || twice == self.voters.len() && has_senior
    }

    pub(super) fn verdict(&self) -> String {
        let verdict = &self.status.verdict;
        format!("{} | {} | {}", verdict.said, verdict.cost, verdict.advice)
    }
}

#[derive(Default)]
pub(super) struct Host {
    pub(super) power: Power,
    /// Hosts on different sides are cut off from each other.
    pub(super) side: usize,
    pub(super) stalled_since: Option<Duration>,
    /// The status of its node, once that has started.
    pub(super) node: Option<NodeStatus>,
}

impl Host {
    pub(super) const fn is_on(&self) -> bool {
        matches!(self.power, Power::Running | Power::Stopping)
    }
}

#[derive(Default)]
pub(super) struct Hosts(pub(super) [Host; HOSTS_MAX]);

impl Hosts {
    pub(super) fn with(&self, test: impl Fn(&Host) -> bool) -> Vec<usize> {
        (0..HOSTS_MAX).filter(|host| test(&self.0[*host])).collect()
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = (usize, &NodeStatus)> + Clone {
        self.0.iter().enumerate().filter_map(|(host, it)| Some((host, it.node.as_ref()?)))
    }

    /// Returns whether both hosts run, and reach each other.
    pub(super) fn are_connected(&self, one: usize, other: usize) -> bool {
        let works = |host: usize| self.0[host].is_on() && self.0[host].stalled_since.is_none();
        works(one) && works(other) && self.0[one].side == self.0[other].side
    }

    /// Returns whether a host reaches a quorum of the voters that it knows.
    pub(super) fn has_quorum(&self, host: usize) -> bool {
        let reaches = |voter| {
            self.nodes().any(|(other, it)| it.id == voter && self.are_connected(host, other))
        };
        self.0[host].node.as_ref().is_some_and(|node| node.is_quorum(reaches))
    }

    pub(super) fn have_all_primaries(&self) -> bool {
        let counts = self.nodes().map(|(_, node)| node.status.ring.slots_primary);
        counts.sum::<u32>() == u32::from(SLOTS)
    }

    /// Returns whether all nodes are ready, no absent one is on the ring, and each slot has as many
    /// of its `copies` as the ring can hold.
    pub(super) fn is_replicated(&self, copies: u8) -> bool {
        let count = self.with(Host::is_on).len();
        let statuses: Vec<_> = self.nodes().map(|(_, node)| &node.status).collect();
        let is_done = |status: &&Rc<Status>| {
            let ring = &status.ring;
            status.ready
                && status.phase == Phase::Active
                && ring.placement_id == statuses[0].ring.placement_id
                && ring.nodes as usize <= count
                && ring.slots_out_of_sync == 0
                && (ring.slots_under_replicated == 0 || ring.nodes < u32::from(copies))
        };
        statuses.len() == count && self.have_all_primaries() && statuses.iter().all(is_done)
    }
}
