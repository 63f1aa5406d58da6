//! The fixed limits of this crate, each with its reason.

use std::time::Duration;

/// How long a publisher trusts a peer's summary of subscriptions. A longer lease needs fewer
/// renewals, but delays `SUBSCRIBE` for longer when a publisher has died.
pub const SUMMARY_LEASE: Duration = Duration::from_secs(1);

/// How long the node that sent the summary assumes that the publisher still trusts it. The margin
/// covers clocks of different speeds.
pub const SUMMARY_LEASE_GRANTED: Duration = Duration::from_millis(1_050);

/// The number of new channels that a node with few subscriptions announces to publishers one by
/// one, as additions to its summary, before it rebuilds the summary.
pub(crate) const SUMMARY_ADDITIONS_MIN: usize = 64;

/// The same for a node with very many subscriptions, which builds its summary less often.
pub(crate) const SUMMARY_ADDITIONS_MAX: usize = 1024;

/// Maximum events queued for a program that embeds a node. It misses events if it reads too slowly.
pub(crate) const KEY_EVENT_QUEUE_MAX: usize = 4096;

/// Maximum bytes that a node uses to track the keys that clients cache.
pub(crate) const TRACKED_MAX: usize = 64 * 1024 * 1024;
