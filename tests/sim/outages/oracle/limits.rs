//! The choices and the limits under which the promise does not hold:
//!
//! - an operator runs `form`, sets `serve`, or keeps snapshots;
//! - the voters that keep their data folders are no quorum;
//! - empty nodes start a second cluster while the first is unreachable.
//!
//! A host that was off at the end of such an episode takes the exemption to that of its boot,
//! because it has not learned that it was given up.

use std::collections::{BTreeMap, BTreeSet};

use chickadee_base::types::NodeId;

use super::Event;
use crate::outages::hosts::{Hosts, NodeStatus};
use crate::outages::story::Settings;

#[derive(Default)]
pub(super) struct Limits {
    serves_minority: bool,
    keeps_snapshots: bool,
    /// The last status of each host's data folder.
    folders: BTreeMap<usize, NodeStatus>,
    wiped: BTreeSet<NodeId>,
    /// The nodes that have been voters of the cluster.
    voters: BTreeSet<NodeId>,
    /// The breach that each host has missed.
    missed: BTreeMap<usize, Breach>,
    breach: Option<Breach>,
    /// Whether an empty node has reached none of the cluster in this episode.
    has_lone_newcomer: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Breach {
    /// Nodes have gone on without the agreement of a quorum.
    NewHistory,
    SecondCluster,
}

impl Limits {
    pub(super) fn new(settings: Settings) -> Self {
        Self { serves_minority: settings.serves_minority, ..Self::default() }
    }

    pub(super) fn begin(&mut self, hosts: &Hosts) {
        if let Some(breach) = self.breach.take() {
            for host in self.folders.keys().filter(|host| !hosts.0[**host].is_on()) {
                let missed = self.missed.entry(*host).or_insert(breach);
                *missed = breach.max(*missed);
            }
        }
        self.voters = hosts.nodes().flat_map(|(_, node)| node.voters.clone()).collect();
        self.has_lone_newcomer = false;
    }

    pub(super) fn note(&mut self, event: Event) {
        let breach = match event {
            Event::Saved => return self.keeps_snapshots = true,
            Event::Formed | Event::FormNeeded => Some(Breach::NewHistory),
            Event::Booted(host) => self.missed.remove(&host),
            Event::Wiped(host) => {
                self.missed.remove(&host);
                self.wiped.extend(self.folders.get(&host).map(|node| node.id));
                let newest = self.folders.values().max_by_key(|node| node.roster);
                let remains = newest.is_some_and(|it| it.is_quorum(|id| !self.wiped.contains(&id)));
                self.folders.remove(&host);
                (!remains).then_some(Breach::NewHistory)
            }
            _ => None,
        };
        self.breach = self.breach.max(breach);
    }

    pub(super) fn observe(&mut self, hosts: &Hosts) {
        for (host, node) in hosts.nodes() {
            self.folders.insert(host, node.clone());
            if self.is_of_cluster(node) {
                self.voters.extend(&node.voters);
                continue;
            }
            let mut reached = hosts.nodes().filter(|(other, _)| hosts.are_connected(host, *other));
            self.has_lone_newcomer |= !reached.any(|(_, other)| self.is_of_cluster(other));
            if self.has_lone_newcomer && !node.voters.is_empty() {
                self.breach = Some(Breach::SecondCluster);
            }
        }
    }

    fn is_of_cluster(&self, node: &NodeStatus) -> bool {
        node.voters.iter().any(|voter| self.voters.contains(voter))
    }

    pub(super) const fn has_second_cluster(&self) -> bool {
        matches!(self.breach, Some(Breach::SecondCluster))
    }

    /// Returns whether nodes outside the quorum may have served.
    pub(super) const fn may_have_split(&self) -> bool {
        self.serves_minority || self.breach.is_some()
    }

    /// Returns whether keys may go back to old values.
    pub(super) const fn is_exempt(&self) -> bool {
        self.keeps_snapshots || self.may_have_split()
    }
}
