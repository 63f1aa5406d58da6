//! Keeps `MGET` and `EXISTS` over several slots from seeing only some of a transaction's writes.
//!
//! On the cluster port and at replicas, these commands are split into *parts*, each with the keys
//! of one slot. The parts run without locks, and each reports how long ago the intent table of its
//! slot changed. Suppose that one part saw a transaction's writes and another part missed them. A
//! read waits for an intent on its keys, so the second part ran before its slot stored the intent,
//! and thus before the commit. The first part's slot applied its intent after the commit, so its
//! intent table changed while the command was running. So the reply is consistent if no intent
//! table has changed since the command began. Otherwise the command runs again under shared locks.

use std::time::Duration;

use chickadee_base::hlc;
use chickadee_base::types::{Instant, Slot, WallMillis, intent_table_key};
use chickadee_store::Shard;
use chickadee_system::runtime::clock::SharedClock;

use crate::context::ClusterOptions;
use crate::fault_injection::Rule;

/// The allowance for inaccuracy of the clocks that timestamp an intent table and measure a
/// command's duration.
const CLOCK_MARGIN: Duration = Duration::from_millis(20);
/// The allowance for clock inaccuracy if another node has timestamped the intent table, in
/// milliseconds.
const FOREIGN_MARGIN_MILLIS: u64 = 2_000;

/// Returns the milliseconds since the intent table of a slot changed; `None` if it never did, or so
/// long ago that its tombstone is gone.
pub(crate) fn intent_age(
    options: &ClusterOptions,
    shard: &Shard,
    slot: Slot,
    now: WallMillis,
) -> Option<u64> {
    if !shard.header(slot).has_had_intent_table() {
        return None;
    }
    let version = shard.find(slot, &intent_table_key(slot))?.version();
    let margin = if version.origin == options.me.tag() { 0 } else { FOREIGN_MARGIN_MILLIS };
    Some(now.saturating_since(hlc::wall_of(version.clock)).saturating_sub(margin))
}

/// Returns whether a read that began at `began` may have seen only some of a transaction's writes,
/// given the age of the most recently changed intent table among its slots.
pub(crate) fn may_be_torn(clock: &SharedClock, began: Instant, intent_age: Duration) -> bool {
    intent_age <= clock.now().saturating_since(began) + CLOCK_MARGIN && !Rule::MgetAge.is_broken()
}
