//! Keeps `MGET` and `EXISTS` over several slots from seeing half of a transaction.
//!
//! Their parts run without locks, and each reports how long ago the ledger of its slot changed. A
//! part that has seen the writes of a transaction which another part has missed ran after a change
//! of its ledger, and that change happened during the command. So the reply is right if all ledgers
//! are older than the command. Otherwise it runs again under shared locks.

use std::time::Duration;

use crate::cluster::ClusterOptions;
use crate::cluster::fault_injection::Rule;
use crate::hlc;
use crate::runtime::clock::SharedClock;
use crate::store::Shard;
use crate::types::{Instant, Slot, WallMillis, ledger_key};

/// The error of the clocks that stamp a ledger and time a command.
const CLOCK_MARGIN: Duration = Duration::from_millis(20);
/// The same if another node has stamped the ledger, in milliseconds.
const FOREIGN_MARGIN_MILLIS: u64 = 2_000;

/// Returns the milliseconds since the ledger of a slot changed; `None` if it never did, or long
/// ago.
pub(in crate::cluster) fn ledger_age(
    options: &ClusterOptions,
    shard: &Shard,
    slot: Slot,
    now: WallMillis,
) -> Option<u64> {
    let version = shard.find(slot, &ledger_key(slot))?.version();
    let margin = if version.origin == options.me.tag() { 0 } else { FOREIGN_MARGIN_MILLIS };
    Some(now.saturating_since(hlc::wall_of(version.clock)).saturating_sub(margin))
}

/// Returns whether a read that began at `began` may have seen half of a transaction, given the
/// youngest ledger among its slots.
pub(in crate::cluster) fn may_be_torn(
    clock: &SharedClock,
    began: Instant,
    ledger_age: Duration,
) -> bool {
    ledger_age <= clock.now().saturating_since(began) + CLOCK_MARGIN && !Rule::MgetAge.is_broken()
}
