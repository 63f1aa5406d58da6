//! The stats that each member last reported.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use chickadee_base::types::{Instant, NodeId, NodeStats, StatId, WallMillis};
use chickadee_system::runtime::tasks::lock;

use super::Roles;
use crate::view::View;

/// The latest stats of each member, including this node.
#[derive(Debug, Default)]
pub(crate) struct MemberStats {
    pub(crate) by_node: Mutex<BTreeMap<NodeId, ReportedStats>>,
    /// The number of times that this node's stats changed. Changes that occur even on an idle
    /// node, such as the growing uptime, do not count.
    own_changes: AtomicU64,
    pub(crate) started: WallMillis,
}

impl MemberStats {
    pub(super) fn new(started: WallMillis) -> Self {
        Self { started, ..Self::default() }
    }

    /// Stores the stats that a member reported.
    pub(crate) fn record(&self, node: NodeId, stats: NodeStats, now: Instant) {
        lock(&self.by_node).insert(node, ReportedStats { stats, at: now });
    }

    /// Stores the stats of this node, `me`.
    pub(crate) fn record_own(&self, me: NodeId, stats: NodeStats, now: Instant) {
        let mut by_node = lock(&self.by_node);
        if by_node.get(&me).is_none_or(|last| stats.has_news_since(&last.stats)) {
            self.own_changes.fetch_add(1, Ordering::Relaxed);
        }
        by_node.insert(me, ReportedStats { stats, at: now });
    }

    /// Returns a counter that grows whenever this node's stats change in a way that requires
    /// sending them to its peers again. The growing uptime, for example, does not count.
    pub(crate) fn own_changes(&self) -> u64 {
        self.own_changes.load(Ordering::Relaxed)
    }

    /// Has the next round send this node's stats to all members.
    pub(super) fn note_own_change(&self) {
        self.own_changes.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the memory that a member last reported to use, or 0 if it has not reported.
    pub(crate) fn used_bytes(&self, node: NodeId) -> u64 {
        lock(&self.by_node).get(&node).map_or(0, |reported| reported.stats.used_bytes)
    }

    /// Returns the number of keys that a member last reported.
    pub(crate) fn keys(&self, node: NodeId) -> u64 {
        lock(&self.by_node).get(&node).map_or(0, |reported| reported.stats.keys)
    }

    /// Returns the memory limit that a member last reported.
    pub(crate) fn limit_bytes(&self, node: NodeId) -> Option<u64> {
        Some(lock(&self.by_node).get(&node)?.stats.limit_bytes).filter(|limit| *limit > 0)
    }

    /// Returns one of a member's optional stats, by its id.
    pub(crate) fn stat(&self, node: NodeId, id: StatId) -> Option<u64> {
        lock(&self.by_node).get(&node)?.stats.get(id)
    }
}

impl MemberStats {
    /// Returns the stats that this node reports to its peers.
    pub(crate) fn own_stats(&self, roles: &Roles) -> NodeStats {
        let own = lock(&self.by_node).get(&roles.context.options.me).map(|own| own.stats.clone());
        let own = own.unwrap_or_default();
        let mut stats = NodeStats {
            taken_over: roles.slots_taken_over() as u64,
            lost: roles.slots_lost() as u64,
            ..own
        };
        let wait = roles.standing().restart_wait.as_ref().map(|wait| wait.left);
        let wait = wait.map_or(0, |left| u64::try_from(left.as_millis() + 1).unwrap_or(u64::MAX));
        let optional = [
            (StatId::RESTART_WAIT_MILLIS, wait),
            (StatId::HAS_HELD_KEYS, roles.has_held_keys().into()),
            (StatId::ROLLED_BACK_SLOTS, roles.rolled_back.load(Ordering::Relaxed) as u64),
            (StatId::CUSTODY_DECLINED, roles.custody_declined_under()),
            (StatId::STALE_SLOTS, roles.stale.load(Ordering::Relaxed) as u64),
            (StatId::STARTED_AT, self.started.0),
            (StatId::LOAD_STATE, roles.gate.stage().load as u64),
        ];
        for (id, value) in optional.into_iter().filter(|(_, value)| *value > 0) {
            stats.set(id, value);
        }
        stats
    }

    /// Drops the stats of nodes that are no longer in the member table.
    pub(crate) fn prune(&self, view: &View) {
        lock(&self.by_node).retain(|node, _| view.table.get(*node).is_some());
    }
}

/// A member's stats, and the time of their arrival.
#[derive(Clone, Debug)]
pub(crate) struct ReportedStats {
    pub(crate) stats: NodeStats,
    pub(crate) at: Instant,
}
