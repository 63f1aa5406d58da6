//! The choice of a Sentinel client's master.
//!
//! Client addresses are hashed into a fixed number of buckets. A bucket gets a master when one of
//! its clients first asks, and keeps it until that node fails or stops. The nodes share these
//! *assignments*. The choice is a rendezvous hash, so nodes that make it concurrently agree. A join
//! or a return moves nobody. A Sentinel master that a minority has displaced keeps its clients
//! after the split, unless it has restarted.
//!
//! Where assignments cannot be shared, the master is the node that has run the longest. That is
//! stable too, but does not spread the clients.
//!
//! # Decision: sentinels agree on a master for each client address
//!
//! Redisson asks a random sentinel every second, and takes each new answer for a failover. So the
//! registry records a master for each of 256 sets of addresses. The price: a node that returns gets
//! no clients back.
//!
//! *Rejected:* each node naming itself; a hash alone, which moves clients at each join and return;
//! one master for the cluster, which would coordinate every command.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use chickadee_base::types::{Generation, HostNameTable, HostPort, NodeId};
use chickadee_cluster::MasterAssignment;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::sentinel::view::{Availability, NodeAddress, SentinelNode, SentinelView};

/// The clients that share a master. Clients with TLS have buckets of their own, because a node may
/// lack a TLS port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientBucket {
    hash: u8,
    tls: bool,
}

impl ClientBucket {
    /// Returns the bucket of a client at `address`. A client on loopback reaches the other nodes
    /// from the address of this host, so that address determines its bucket.
    pub(crate) fn of(address: IpAddr, tls: bool, view: &SentinelView) -> Self {
        let host = view.me.client.map(|own| own.ip());
        let host = host.filter(|host| address.to_canonical().is_loopback() && !host.is_loopback());
        let address = match host.unwrap_or(address) {
            IpAddr::V4(address) => address.to_ipv6_mapped(),
            IpAddr::V6(address) => address,
        };
        let [hash, ..] = xxh3_64(&address.octets()).to_le_bytes();
        Self { hash, tls }
    }

    /// Returns the key of the bucket's assignment.
    pub fn number(self) -> u16 {
        u16::from_le_bytes([self.hash, u8::from(self.tls)])
    }
}

/// The generations of a member.
#[derive(Clone, Copy, Debug)]
pub struct Generations {
    /// That of the running process.
    pub current: Generation,
    /// The one with which its process started, if that is known.
    pub first: Option<Generation>,
}

/// The masters of all buckets of clients, as one node knows them at one moment.
#[derive(Clone, Debug)]
pub struct Masters {
    /// The nodes that clients may be sent to.
    pub view: SentinelView,
    /// The other active nodes that are not dead. A suspicion alone moves no clients.
    pub live: Vec<SentinelNode>,
    /// The active members of the ring, including dead ones.
    pub active: BTreeMap<NodeId, Generations>,
    /// The assignments by bucket number; `None` if they cannot be shared.
    pub assignments: Option<BTreeMap<u16, MasterAssignment>>,
    /// The host names of those nodes.
    pub names: Arc<HostNameTable>,
}

impl Masters {
    /// Returns the masters of a cluster that has assigned none.
    pub fn unassigned(view: SentinelView) -> Self {
        Self {
            view,
            live: Vec::new(),
            active: BTreeMap::new(),
            assignments: None,
            names: Arc::default(),
        }
    }

    /// Removes nodes that have failed a check.
    #[must_use]
    pub fn without(mut self, failed: &[NodeId]) -> Self {
        self.view.others.retain(|node| !failed.contains(&node.id));
        self.live.retain(|node| !failed.contains(&node.id));
        self
    }

    /// Returns the master of a bucket, or `None` if this node knows no node that would serve it.
    pub(crate) fn master(&self, bucket: ClientBucket) -> Option<NodeAddress> {
        let me = match self.view.availability {
            Availability::Refusing => return None,
            Availability::Stopping => None,
            Availability::Ready | Availability::NotReady => self.view.me.as_master(bucket.tls),
        };
        let rank = |node: &NodeAddress| match self.assignments {
            Some(_) => xxh3_64_with_seed(&node.id.0.to_le_bytes(), bucket.hash.into()),
            None => self.active.get(&node.id).map_or(u64::MAX, |it| it.current.0),
        };
        let candidates = self.view.serving_nodes().filter_map(|node| node.as_master(bucket.tls));
        self.incumbent(bucket).or_else(|| candidates.min_by_key(|it| (rank(it), it.id))).or(me)
    }

    /// Returns the host and port of a bucket's master.
    pub(super) fn endpoint(&self, bucket: ClientBucket) -> Option<HostPort> {
        Some(self.master(bucket)?.endpoint(&self.names))
    }

    fn assignment(&self, bucket: ClientBucket) -> Option<MasterAssignment> {
        self.assignments.as_ref()?.get(&bucket.number()).copied()
    }

    /// Returns the assigned master, unless it has failed or stopped.
    fn incumbent(&self, bucket: ClientBucket) -> Option<NodeAddress> {
        let assignment = self.assignment(bucket)?;
        let displaced = assignment.displaced.filter(|(node, generation)| {
            let first = self.active.get(node).and_then(|it| it.first);
            self.is_serving(*node) && first.is_none_or(|first| first <= *generation)
        });
        let id = displaced.map_or(assignment.node, |(node, _)| node);
        self.view.serving_nodes().chain(&self.live).find(|it| it.id == id)?.as_master(bucket.tls)
    }

    fn is_serving(&self, id: NodeId) -> bool {
        self.view.serving_nodes().any(|node| node.id == id)
    }

    /// Returns the assignment to record for a bucket, if its master is not the recorded one.
    pub fn change(&self, bucket: ClientBucket) -> Option<MasterAssignment> {
        self.assignments.as_ref()?;
        let node = self.master(bucket)?.id;
        let old = self.assignment(bucket);
        let is_minority = self.view.serving_nodes().count() * 2 < self.active.len();
        let displaced = old.filter(|_| is_minority).and_then(|old| {
            old.displaced.or_else(|| Some((old.node, self.active.get(&old.node)?.current)))
        });
        old.is_none_or(|old| old.node != node).then_some(MasterAssignment { node, displaced })
    }

    /// Returns the nodes to ping before the masters of `buckets` are named. Before a master is
    /// replaced these are all nodes, because this node may be the one that is cut off.
    pub fn nodes_to_check(&self, buckets: &[ClientBucket]) -> BTreeSet<NodeId> {
        let masters = buckets.iter().filter_map(|bucket| Some(self.master(*bucket)?.id));
        let replaces =
            buckets.iter().any(|it| self.assignment(*it).is_some() && self.change(*it).is_some());
        masters.chain(self.view.others.iter().filter(|_| replaces).map(|node| node.id)).collect()
    }

    /// Returns a node to compare the assignments with, if this node is about to name itself. It may
    /// have been replaced while it was stalled or cut off.
    pub fn witness(&self, buckets: &[ClientBucket]) -> Option<NodeId> {
        self.assignments.as_ref()?;
        let me = self.view.me.id;
        buckets.iter().filter_map(|bucket| self.master(*bucket)).find(|master| master.id == me)?;
        let others = self.view.others.iter().map(|node| node.id);
        others.min_by_key(|node| node.0.wrapping_sub(me.0))
    }

    /// Returns whether a client of the bucket may have asked for its master.
    pub(crate) fn is_in_use(&self, bucket: ClientBucket) -> bool {
        self.assignments.is_none() || self.assignment(bucket).is_some()
    }

    /// Returns whether the bucket's master is recorded, and there is no sign of its failure.
    pub(super) fn is_settled(&self, bucket: ClientBucket) -> bool {
        self.change(bucket).is_none() && self.master(bucket).is_none_or(|it| self.is_serving(it.id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sentinel::view::tests::view;

    /// Returns what node 2 knows of three nodes. Node `n` has started with generation `n`.
    fn three() -> Masters {
        let view = view(Availability::Ready, &[1, 3]);
        let active = [1_u64, 2, 3].map(|number| {
            let current = Generation(number);
            (NodeId(number.into()), Generations { current, first: Some(current) })
        });
        let assignments = Some(BTreeMap::new());
        Masters {
            live: view.others.clone(),
            view,
            active: active.into(),
            assignments,
            names: Arc::default(),
        }
    }

    /// Asks for the master of 30 buckets, and records the assignments.
    fn ask(masters: &mut Masters) -> Vec<u128> {
        let ask = |hash| {
            let bucket = ClientBucket { hash, tls: false };
            if let Some(change) = masters.change(bucket) {
                masters.assignments.as_mut().unwrap().insert(bucket.number(), change);
            }
            Some(masters.master(bucket)?.id.0)
        };
        (0..30).filter_map(ask).collect()
    }

    #[test]
    fn only_a_failure_moves_clients_and_only_those_of_the_failed_node() {
        let mut masters = three();
        let first = ask(&mut masters);
        assert_eq!(first.iter().collect::<BTreeSet<_>>().len(), 3);
        masters.view = view(Availability::Ready, &[3, 4]);
        assert_eq!(ask(&mut masters), first, "after a suspicion and a join");
        masters = masters.without(&[NodeId(1)]);
        let second = ask(&mut masters);
        assert!(first.iter().zip(&second).all(|(old, new)| (old == new) == (*old != 1)));
        masters.view = view(Availability::Ready, &[1, 3, 4]);
        assert_eq!(ask(&mut masters), second, "after a return");
    }

    #[test]
    fn a_minority_keeps_only_the_clients_of_nodes_that_have_restarted() {
        let mut masters = three();
        let first = ask(&mut masters);
        masters = masters.without(&[NodeId(1), NodeId(3)]);
        assert_eq!(ask(&mut masters), [2; 30]);
        masters = Masters { assignments: masters.assignments, ..three() };
        masters.active.get_mut(&NodeId(1)).unwrap().current = Generation(9);
        masters.active.get_mut(&NodeId(3)).unwrap().first = Some(Generation(9));
        let expected: Vec<_> = first.iter().map(|node| if *node == 1 { 1 } else { 2 }).collect();
        assert_eq!(ask(&mut masters), expected);
    }

    #[test]
    fn without_assignments_the_master_is_the_oldest_node_that_serves() {
        for (availability, others, master) in [
            (Availability::Ready, &[1, 3][..], Some(1)),
            (Availability::Ready, &[3], Some(2)),
            (Availability::NotReady, &[3], Some(3)),
            (Availability::NotReady, &[], Some(2)),
            (Availability::Stopping, &[3], Some(3)),
            (Availability::Stopping, &[], None),
            (Availability::Refusing, &[1], None),
        ] {
            let view = view(availability, others);
            let mut masters = Masters { view, assignments: None, ..three() };
            assert_eq!(ask(&mut masters).pop(), master, "{availability:?} with {others:?}");
        }
    }

    #[test]
    fn the_numbers_of_buckets_stay() {
        let mut golden = chickadee_base::golden::Golden::open("client_groups");
        for (address, tls) in [("10.1.2.3", false), ("2001:db8::7", true)] {
            let bucket = ClientBucket::of(address.parse().unwrap(), tls, &three().view);
            golden.check(address, &bucket.number().to_be_bytes());
        }
        golden.finish();
    }

    #[test]
    fn all_forms_of_a_hosts_address_are_in_one_bucket() {
        let bucket = |text: &str| ClientBucket::of(text.parse().unwrap(), false, &three().view);
        for other in ["::ffff:10.0.0.2", "127.0.0.1", "::1"] {
            assert_eq!(bucket(other), bucket("10.0.0.2"), "{other}");
        }
        assert_ne!(bucket("10.0.0.3"), bucket("10.0.0.2"));
    }
}
