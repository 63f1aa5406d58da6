//! Divides the eviction among nodes that hold each other's copies.
//!
//! An entry that a primary evicts is freed at its replicas too. So if two nodes are full, the
//! slightly fuller node would do all the evicting. Its primary slots would lose more and more keys,
//! while the other node would keep even keys that are never read.
//!
//! Keys spread evenly over the slots, so a node can detect this imbalance locally: if other nodes
//! do the evicting, its primary slots hold more keys on average than its replica slots. The node
//! then lowers its eviction threshold by a *margin* that is proportional to the difference.
//!
//! A node with less memory than the others fills up long before they do. Once its primary slots
//! hold clearly fewer keys than its replica slots, it nominates entries of those instead.

use std::sync::atomic::Ordering;

use super::Store;
use super::nominations::SHARE_UNIT;
use super::queue::Queue;
use super::shard::Shard;

/// The margin is at most the memory budget divided by this number. It reaches that maximum when a
/// primary slot holds on average twice as many keys as a replica slot.
const MARGIN_DIVISOR: u64 = 16;
/// Nominations begin when a primary slot has this percentage of a replica slot's keys and bytes.
const NOMINATING_PERCENT: u64 = 80;

/// Keys in a number of slots.
#[derive(Clone, Copy, Debug, Default)]
struct Density {
    slots: u64,
    keys: u64,
}

/// The key counts of a node, by the role of their slots. It is unrelated to the census of usage
/// reports.
#[derive(Clone, Copy, Debug, Default)]
struct Census {
    primary: Density,
    replica: Density,
}

impl Census {
    fn add(&mut self, shard: &Shard) {
        // Cap the key count of each slot: a hash tag with many keys says nothing about which node
        // evicts.
        let cap = 2 * (shard.entry_count / shard.slots.len()) as u64 + 2;
        for (_, header) in shard.headers().filter(|(_, header)| header.copy.is_in_sync()) {
            let of_role =
                if header.copy.is_primary() { &mut self.primary } else { &mut self.replica };
            of_role.slots += 1;
            of_role.keys += u64::from(header.keys()).min(cap);
        }
    }

    /// Returns the ratio of the two weights at which nominations begin, in `SHARE_UNIT`s.
    fn primary_share(&self, primary_weight: u64, replica_weight: u64) -> u64 {
        let unit = SHARE_UNIT * NOMINATING_PERCENT / 100;
        let by_bytes = unit * self.primary.slots / self.replica.slots.max(1);
        // A large value in a replica slot is no reason to spare unused entries of primary slots.
        let own_size = primary_weight / self.primary.keys.max(1);
        let their_size = replica_weight / self.replica.keys.max(1);
        by_bytes.min(by_bytes.saturating_mul(own_size) / their_size.max(1))
    }

    fn margin(&self, limit: u64) -> u64 {
        let own = u128::from(self.primary.keys * self.replica.slots);
        let theirs = u128::from(self.replica.keys * self.primary.slots);
        let surplus = own.saturating_sub(theirs).min(theirs);
        let margin = (u128::from(limit / MARGIN_DIVISOR) * surplus).checked_div(theirs);
        margin.and_then(|bytes| u64::try_from(bytes).ok()).unwrap_or(0)
    }
}

impl Store {
    /// Adapts the eviction to the roles of the slots: sets the margin, and schedules a search for
    /// entries that this node stored as a replica, in slots of which it has since become the
    /// primary. It also ends the overdraft of a store that is no longer full. Call it a few times a
    /// second.
    pub fn balance(&self) {
        if self.excess() == 0 {
            self.budget.end_overdraft();
        }
        if !self.evicts() || self.used() < self.limit() / 2 {
            return self.budget.set_margin(0);
        }
        // An idle node does not count its keys again.
        let order = self.budget.order();
        let appended = Queue::EVICTABLE.map(|queue| order.ticket(queue)).iter().sum();
        let has_changed = self.balanced_at.swap(appended, Ordering::Relaxed) != appended;
        let mut census = has_changed.then(Census::default);
        for index in 0..self.shards() {
            let mut shard = self.lock_shard(index);
            shard.find_inherited();
            if let Some(census) = &mut census {
                census.add(&shard);
            }
        }
        if let Some(census) = census {
            self.budget.set_margin(census.margin(self.limit()));
            let survey = order.survey();
            let share =
                census.primary_share(survey.primary_weight(), survey.weight(Queue::Replica));
            self.budget.nominations.set_primary_share(share);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_margin_grows_with_the_surplus_of_primary_slots_up_to_its_bound() {
        let margin = |own, theirs| {
            let primary = Density { slots: 100, keys: own };
            Census { primary, replica: Density { slots: 200, keys: theirs } }.margin(1_600)
        };
        assert_eq!(
            [400, 500, 750, 1_000, 9_000].map(|own| margin(own, 1_000)),
            [0, 0, 50, 100, 100]
        );
        assert_eq!(margin(1_000, 0), 0, "without keys in replica slots there is no margin");
    }
}
