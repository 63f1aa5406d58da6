//! Decides which threads share a lane.
//!
//! In a small cluster each shard thread has its own lane to each peer, so a call never changes
//! thread. In a large one, so many lanes would each carry almost empty packets. There only a few
//! threads, which differ from peer to peer, own a lane, and the others use theirs.
//!
//! In up to five nodes, each of the first 16 shard threads has its own lane to each peer. In a
//! larger cluster they share: a peer gets 4 × those threads ÷ peers lanes, rounded up, unless
//! `peer.lanes` fixes the number. The control thread has one more. So with 16 threads and 24 nodes,
//! a node has 184 connections. `lane::succession` keeps a thread's calls in order when it changes
//! lanes. A surplus lane closes after its last answer.
//!
//! Connections take memory for each member and lane (`peer.lanes`), and more under load than when
//! idle.

use std::collections::BTreeMap;
use std::sync::Arc;

use chickadee_base::types::NodeId;

use super::Context;
use super::endpoint::Dialer;
use super::lane::Lane;
use crate::limits::LANES_PER_THREAD;

/// The number of lanes to each peer, for a number of shard threads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct LaneLayout {
    threads: usize,
    lanes: usize,
}

impl LaneLayout {
    fn new(threads: usize, peers: usize) -> Self {
        Self { threads, lanes: (LANES_PER_THREAD * threads).div_ceil(peers.max(1)).min(threads) }
    }

    /// Returns the shard thread whose lane `thread` uses. An owner uses its own.
    fn owner(self, thread: usize, peer: NodeId) -> usize {
        let first = usize::try_from(peer.0 % self.threads as u128).unwrap_or(0);
        let distance = (thread + self.threads - first) % self.threads;
        (first + distance % self.lanes) % self.threads
    }
}

/// A pool's right to call through a lane, which keeps the lane in the table.
#[derive(Clone)]
pub(super) struct LaneUse {
    pub(super) lane: Arc<Lane>,
    users: Arc<()>,
}

/// All outgoing lanes of a node. It is not used for a call to a peer that the pool already knows.
pub(super) struct LaneTable {
    context: Arc<Context>,
    /// Whether the number of lanes follows the size of the cluster.
    is_automatic: bool,
    /// The dialer of each pool, by the pool's number.
    dialers: Vec<Arc<Dialer>>,
    /// The numbers of the pools that may share lanes.
    sharing: Vec<usize>,
    layout: LaneLayout,
    /// Whether some pool may still use a lane of an earlier layout.
    has_changed: bool,
    /// The lanes, by peer and owning pool.
    lanes: BTreeMap<(NodeId, usize), LaneUse>,
}

impl LaneTable {
    pub(super) fn new(context: Arc<Context>, is_automatic: bool) -> Self {
        Self {
            context,
            is_automatic,
            dialers: Vec::new(),
            sharing: Vec::new(),
            layout: LaneLayout::default(),
            has_changed: false,
            lanes: BTreeMap::new(),
        }
    }

    /// Registers a pool, and returns its number. The control thread never shares its lanes.
    pub(super) fn add_pool(&mut self, dialer: Arc<Dialer>, is_shard: bool) -> usize {
        let pool = self.dialers.len();
        self.dialers.push(dialer);
        if is_shard && self.is_automatic {
            self.sharing.push(pool);
        }
        pool
    }

    fn update_layout(&mut self) {
        let layout = LaneLayout::new(self.sharing.len(), self.context.directory.peer_count());
        self.has_changed |= std::mem::replace(&mut self.layout, layout) != layout;
    }

    /// Returns the lane through which a pool should call `peer` now.
    pub(super) fn assign_lane(&mut self, pool: usize, peer: NodeId) -> LaneUse {
        self.update_layout();
        let thread = self.sharing.iter().position(|it| *it == pool);
        let owner = thread.map_or(pool, |thread| self.sharing[self.layout.owner(thread, peer)]);
        let new = || {
            let lane = Lane::new(peer, Arc::clone(&self.context), Arc::clone(&self.dialers[owner]));
            LaneUse { lane: Arc::new(lane), users: Arc::new(()) }
        };
        self.lanes.entry((peer, owner)).or_insert_with(new).clone()
    }

    /// Returns whether the pools must ask for their lanes again. A change waits until the previous
    /// one is complete, so a pool's unstarted calls are on at most two lanes.
    pub(super) fn take_change(&mut self) -> bool {
        self.update_layout();
        let is_due = self.has_changed && !self.all_lanes().any(|(_, lane)| lane.is_held());
        self.has_changed &= !is_due;
        is_due
    }

    /// Closes and removes the lanes that no pool uses, once their calls have ended.
    pub(super) fn close_surplus(&mut self) {
        self.lanes.retain(|_, it| Arc::strong_count(&it.users) > 1 || !it.lane.try_retire());
    }

    pub(super) fn forget_lanes(&mut self) {
        self.lanes.clear();
    }

    /// Returns each lane with its peer.
    pub(super) fn all_lanes(&self) -> impl Iterator<Item = (NodeId, &Arc<Lane>)> {
        self.lanes.iter().map(|((peer, _), it)| (*peer, &it.lane))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_larger_cluster_has_fewer_lanes_to_each_peer() {
        let lanes = [0, 2, 4, 11, 23, 64, 999].map(|peers| LaneLayout::new(16, peers).lanes);
        assert_eq!(lanes, [16, 16, 16, 6, 3, 1, 1]);
    }

    #[test]
    fn owners_use_their_own_lanes_and_differ_between_peers() {
        let layout = LaneLayout::new(16, 23);
        let mut all = BTreeSet::new();
        for peer in (0..23).map(NodeId) {
            let owners: BTreeSet<_> = (0..16).map(|thread| layout.owner(thread, peer)).collect();
            assert_eq!(owners.len(), 3);
            assert!(owners.iter().all(|owner| layout.owner(*owner, peer) == *owner));
            all.extend(owners);
        }
        assert_eq!(all.len(), 16);
    }
}
