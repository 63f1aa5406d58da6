//! Statistics that a node sends to its peers with each slot report.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Db, WallMillis};

/// The length of a [`Span`] in seconds.
pub const SPAN_SECONDS: u64 = 5;
/// The activity of a span has reached all members this many spans after that span began.
const SPANS_UNTIL_REPORTED: u64 = 3;
/// CPU use is rounded down to a multiple of this before it is compared with an earlier value. For
/// an idle node it rounds to 0.
const CPU_NOISE_PERMILLE: u64 = 20;

/// The activity of a node during one interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// The interval's number from [`Span::number_at`], which is the same on all nodes.
    pub number: u64,
    /// Commands received from the node's clients.
    pub commands: u64,
    /// Reads that found a live value.
    pub hits: u64,
    /// Reads that found no live value.
    pub misses: u64,
    /// Commands that failed through no fault of the client.
    pub failures: u64,
    /// Entries evicted to free memory.
    pub evicted: u64,
    /// The 99th percentile of command latency in microseconds; 0 if there were no commands.
    pub p99_micros: u64,
}

impl Span {
    /// Returns the number of the span that contains a wall-clock time.
    pub const fn number_at(now: WallMillis) -> u64 {
        now.0 / (SPAN_SECONDS * 1_000)
    }

    /// Returns whether nothing happened in the span.
    fn is_idle(&self) -> bool {
        *self == Self { number: self.number, ..Self::default() }
    }

    /// Adds another node's activity in the same span. The higher latency is kept.
    pub fn add(&mut self, other: &Self) {
        let add = |sum: &mut u64, more: u64| *sum = sum.saturating_add(more);
        add(&mut self.commands, other.commands);
        add(&mut self.hits, other.hits);
        add(&mut self.misses, other.misses);
        add(&mut self.failures, other.failures);
        add(&mut self.evicted, other.evicted);
        self.p99_micros = self.p99_micros.max(other.p99_micros);
    }
}

/// The current state and recent activity of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStats {
    /// Bytes charged to the memory budget.
    pub used_bytes: u64,
    /// The memory budget in bytes.
    pub limit_bytes: u64,
    /// Whether the node has no entry that it may evict, and so refuses writes when the budget is
    /// used up.
    pub refuses: bool,
    /// Keys in memory, including those held as a replica.
    pub keys: u64,
    /// Connected clients.
    pub clients: u32,
    /// Slots without a primary that the node has taken over since its start.
    pub taken_over: u64,
    /// Slots that restarted empty on the node since its start, because no copy was left.
    pub lost: u64,
    /// For each database, the number of keys in the node's primary slots, and how many have an
    /// expiry.
    pub databases: Vec<(Db, u64, u64)>,
    /// The last completed span.
    pub last: Span,
    /// The stats that have no field of their own.
    pub more: BTreeMap<StatId, u64>,
}

/// The number of a stat in [`NodeStats::more`]. A number is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StatId(u16);

impl StatId {
    /// Seconds since the node's start.
    pub const UPTIME_SECONDS: Self = Self(1);
    /// The id of the last placement in which the node lacked the memory to be a custodian.
    pub const CUSTODY_DECLINED: Self = Self(2);
    /// The number of keys without an expiry that the node has evicted. The count restarts after ten
    /// minutes without such an eviction.
    pub const PERSISTENT_EVICTIONS: Self = Self(3);
    /// Snapshots that failed since the last successful one.
    pub const FAILED_SNAPSHOTS: Self = Self(4);
    /// Writes of the node file that failed since the last one that succeeded.
    pub const FAILED_NODE_FILES: Self = Self(5);
    /// The additional free disk space, in bytes, that the node needs to write its snapshot and node
    /// file for a restart.
    pub const DISK_SHORTFALL: Self = Self(6);
    /// 1 while the node has no quorum.
    pub const MINORITY: Self = Self(7);
    /// The node's weight.
    pub const WEIGHT: Self = Self(8);
    /// The recent CPU use of the node's process, in thousandths of a core.
    pub const CPU_PERMILLE: Self = Self(10);
    /// The operations a second that the node has recently executed for other nodes.
    pub const PROXIED_RATE: Self = Self(11);
    /// The commands in a lasting series of failures.
    pub const FAILING_COMMANDS: Self = Self(12);
    /// The clients in a lasting series of refusals at the connection limit.
    pub const REFUSED_CLIENTS: Self = Self(13);
    /// The pub/sub messages and key events that the node has dropped recently.
    pub const DROPPED_MESSAGES: Self = Self(14);
    /// The percentage of the time in which the node's process cannot run, if it lacks CPU time.
    pub const STALLED_PERCENT: Self = Self(15);
    /// The milliseconds that a tenth of the node's commands exceed, if those are slow.
    pub const SLOW_COMMANDS_MILLIS: Self = Self(16);
    /// One more than the tag of the replica that is slow to confirm the node's writes. If several
    /// are, the tag is the node's own.
    pub const SLOW_PEER: Self = Self(17);
    /// The milliseconds that the slowest of those replicas takes.
    pub const SLOW_PEER_MILLIS: Self = Self(18);
    /// The commands that the node refuses because they have crashed or hung a node.
    pub const QUARANTINED_COMMANDS: Self = Self(19);
    /// The operations a second that the node runs on the keys of its primary slots.
    pub const KEY_OPERATIONS: Self = Self(20);
    /// The operations a second on the node's busiest primary slot.
    pub const BUSIEST_SLOT_OPERATIONS: Self = Self(21);
    /// The slots that went back to a snapshot on the node since its start.
    pub const ROLLED_BACK_SLOTS: Self = Self(23);
    /// Those slots in the whole cluster recently, for nodes that have started since.
    pub const RECENT_ROLLED_BACK_SLOTS: Self = Self(24);
    /// When the last of them went back, in milliseconds since 1970.
    pub const ROLLED_BACK_AT: Self = Self(25);
    /// The slots in which a copy that had missed writes took over on the node since its start.
    pub const STALE_SLOTS: Self = Self(27);
    /// Those slots in the whole cluster recently, for nodes that have started since.
    pub const RECENT_STALE_SLOTS: Self = Self(28);
    /// When the last of them was taken over, in milliseconds since 1970.
    pub const STALE_SLOTS_AT: Self = Self(29);
    /// 1 if commands have mostly had to wait for a shard thread in the last seconds.
    pub const OVERLOADED: Self = Self(30);
    /// One more than the tag of the first peer that the node reaches only through a relay.
    pub const RELAYED_PEER: Self = Self(31);
    /// When the node's process started, in milliseconds since 1970.
    pub const STARTED_AT: Self = Self(34);
    /// The slots that the cluster has lost recently, for nodes that have started since.
    pub const RECENT_LOST_SLOTS: Self = Self(35);
    /// When the last of those slots was lost, in milliseconds since 1970.
    pub const SLOTS_LOST_AT: Self = Self(36);
    /// The id of another cluster of the same name that the node has recently kept out.
    pub const FOREIGN_CLUSTER: Self = Self(40);
    /// The milliseconds for which the node still waits for members that may have a snapshot.
    pub const RESTART_WAIT_MILLIS: Self = Self(91);
    /// 1 if the node's cluster has ever held a key.
    pub const HAS_HELD_KEYS: Self = Self(93);
    /// The snapshot files that the node has set aside.
    pub const UNUSED_SNAPSHOTS: Self = Self(94);
    /// 1 while the node loads its snapshot, and 2 if that has stalled.
    pub const LOAD_STATE: Self = Self(97);
    /// 1 if the certificate that the node presents to clients has expired.
    pub const CLIENT_CERTIFICATE_EXPIRED: Self = Self(60);
    /// 1 if the certificate that the node presents to peers has expired.
    pub const PEER_CERTIFICATE_EXPIRED: Self = Self(61);
    /// 1 while the node cannot use its changed certificate files.
    pub const RENEWAL_FAILING: Self = Self(62);
    /// The fingerprints of the node's secrets.
    pub const SECRETS: Self = Self(120);
    /// The step of a change of the secret, while the node has two secrets.
    pub const SECRET_STEP: Self = Self(121);
    /// The fingerprints in its secret file, if they are others.
    pub const SECRETS_IN_FILE: Self = Self(122);
    /// 1 if the node could not start with its secret file.
    pub const SECRET_FILE_UNUSABLE: Self = Self(123);
    /// 1 if that file has changed, and only the service manager may read it.
    pub const SECRET_FILE_UNVERIFIED: Self = Self(124);
    /// When the cluster's last export was complete, in milliseconds since 1970.
    pub const EXPORTED_AT: Self = Self(125);
    /// The same for exports with `--keep`.
    pub const BACKED_UP_AT: Self = Self(126);
    /// 1 while the node cannot store the roster, and so casts no vote.
    pub const ROSTER_FILE_FAILING: Self = Self(127);
    /// 1 while the node has a file of provisional writes that it has set aside.
    pub const UNUSED_WRITES: Self = Self(128);
    /// 1 if the node's log collector takes no lines, or lines were dropped in the last minute.
    pub const LOG_BLOCKED: Self = Self(63);
    /// The steps that the node has made since its start in loading, syncing and stopping.
    pub const PROGRESS_STEPS: Self = Self(71);
    /// A keyed digest of the node's users, with their passwords and rights. It is never shown.
    pub const USERS_DIGEST: Self = Self(75);
    /// The milliseconds by which the node's system clock is wrong. Each observer measures this
    /// itself, so no node sends it.
    pub const CLOCK_ERROR_MILLIS: Self = Self(84);

    /// Returns the stat with the digest of a compared setting. These take 256 to 511.
    pub const fn of_setting(number: u8) -> Self {
        Self(256 + number as u16)
    }
}

impl NodeStats {
    /// Returns a stat from `more`; `None` if the node did not send it.
    pub fn get(&self, id: StatId) -> Option<u64> {
        self.more.get(&id).copied()
    }

    /// Sets a stat in `more`.
    pub fn set(&mut self, id: StatId, value: u64) {
        self.more.insert(id, value);
    }

    /// Returns whether these stats differ from `earlier` ones by more than the passing of time.
    pub fn has_news_since(&self, earlier: &Self) -> bool {
        let timeless = |stats: &Self| {
            let mut stats = stats.clone();
            stats.set(StatId::UPTIME_SECONDS, 0);
            let cpu = stats.get(StatId::CPU_PERMILLE).unwrap_or(0);
            stats.set(StatId::CPU_PERMILLE, cpu / CPU_NOISE_PERMILLE);
            if stats.last.is_idle() {
                stats.last.number = 0;
            }
            stats
        };
        timeless(self) != timeless(earlier)
    }

    /// Updates the stats of a node that has reported no change for `elapsed`. Adds that time to
    /// the uptime. If the last span is idle, raises its number to that of the latest span whose
    /// activity would have been reported by `now`.
    pub fn advance(&mut self, elapsed: Duration, now: WallMillis) {
        if let Some(uptime) = self.get(StatId::UPTIME_SECONDS) {
            self.set(StatId::UPTIME_SECONDS, uptime.saturating_add(elapsed.as_secs()));
        }
        if self.last.is_idle() {
            let reported = Span::number_at(now).saturating_sub(SPANS_UNTIL_REPORTED);
            self.last.number = self.last.number.max(reported);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_passing_of_time_is_no_news() {
        let mut earlier = NodeStats { keys: 7, ..NodeStats::default() };
        earlier.set(StatId::UPTIME_SECONDS, 90);
        let mut later = earlier.clone();
        later.advance(Duration::from_mins(1), WallMillis(60_000));
        assert_eq!((later.get(StatId::UPTIME_SECONDS), later.last.number), (Some(150), 9));
        later.set(StatId::CPU_PERMILLE, 3);
        assert!(!later.has_news_since(&earlier));
        assert!(NodeStats { keys: 8, ..later.clone() }.has_news_since(&earlier));

        (earlier.last.commands, later.last.commands) = (5, 5);
        assert!(later.has_news_since(&earlier), "equal activity in another span");
        earlier.advance(Duration::from_mins(1), WallMillis(60_000));
        assert_eq!(earlier.last.number, 0, "activity is not repeated");
    }
}
