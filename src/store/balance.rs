//! Divides the eviction among nodes that hold each other's copies.
//!
//! An entry that a primary evicts is freed at its replicas too. So if two nodes are full, the
//! slightly fuller node would do all the evicting. Its primary slots would lose more and more keys,
//! while the other node would keep even keys that are never read.
//!
//! Keys spread evenly over the slots, so a node can detect this imbalance locally: if other nodes
//! do the evicting, its primary slots hold more keys on average than its replica slots. The node
//! then lowers its eviction threshold by a *margin* that is proportional to the difference.

use std::sync::atomic::Ordering;

use super::Store;
use super::queue::Queue;
use super::shard::Shard;

/// The margin is at most the memory budget divided by this number. It reaches that maximum when a
/// primary slot holds on average twice as many keys as a replica slot.
const MARGIN_DIVISOR: u64 = 16;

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
    /// primary. Call it a few times a second.
    pub fn balance(&self) {
        if !self.evicts() || self.has_free(self.budget.page_size() as u64) {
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
