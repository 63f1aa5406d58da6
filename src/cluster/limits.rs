//! The fixed limits of this crate, each with its reason.

use std::time::Duration;

use chickadee_base::limits::LANE_PAYLOAD_MAX;
use chickadee_peer::limits::{
    CALL_PAYLOAD_MAX, CONNECTION_WINDOW, DEFERRED_REQUESTS_MAX, REQUEST_STALE, TRANSFER_STALL,
};

// --- peers and lanes ----------------------------------------------------------------------------

/// Maximum scripts that wait for other scripts to finish, or for a free script thread. Further ones
/// fail as *busy*.
pub(crate) const SCRIPTS_WAITING_MAX: usize = 1024;

/// How often a node checks whether a member's copy of the registry (the values of `CONFIG SET` and
/// the function libraries) may differ from its own.
pub(crate) const REGISTRY_INTERVAL: Duration = Duration::from_millis(250);

/// How long an operator's request about all clients waits for a node. It is below the usual
/// timeouts of Redis clients, so that the operator learns which node is missing.
pub(crate) const CLIENT_SURVEY_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum bytes of all function libraries. Every node holds them, and they must fit in one call.
pub(crate) const LIBRARIES_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Maximum tombstones in the registry. A node that has missed more deletions than this may bring a
/// deleted library back.
pub(crate) const REGISTRY_TOMBSTONES_MAX: usize = 4096;

/// Maximum users of `ACL SETUSER`. Each change rewrites their file at every node.
pub(crate) const STORED_USERS_MAX: usize = 4096;

/// Maximum bytes of the names and rules of those users. They must fit in one call.
pub(crate) const STORED_USERS_BYTES_MAX: usize = 1024 * 1024;

/// Maximum tombstones of users. A user whose creation was acknowledged stays deleted without one.
pub(crate) const USER_TOMBSTONES_MAX: usize = 1024;

/// How long a change of users waits for a silent node: once for its turn, and once for the change.
/// Together they take [`CLIENT_SURVEY_TIMEOUT`].
pub(crate) const USER_COMPARISON_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a node keeps the turn for a command that does not end it. It exceeds the timeouts of
/// all steps of a change.
pub(crate) const TURN_LEASE: Duration = Duration::from_secs(7);

/// How long a change of users or libraries waits for its turn. It outlasts one lease.
pub(crate) const TURN_WAIT_MAX: Duration = Duration::from_secs(10);

/// The duration of a replica's read lease. It is shorter than the detection of a silent node, so it
/// adds nothing to a failover. All nodes must agree on it.
pub(crate) const READ_LEASE: Duration = Duration::from_millis(300);
/// The time for which a primary honours a read lease after its end. It covers the resolution of the
/// replica's clock, and the drift between the two clocks.
pub(crate) const READ_LEASE_MARGIN: Duration = Duration::from_millis(25);
/// The duration of a node's lease from a quorum. A failover takes longer, and so does not wait for
/// it.
pub(crate) const QUORUM_LEASE: Duration = Duration::from_millis(400);

/// The bytes of operations at which a wave ends, and the most that a command of a batch may have.
pub(crate) const WAVE_BYTES_MAX: usize = 1024 * 1024;
/// The most commands in one wave.
pub(crate) const WAVE_COMMANDS_MAX: usize = 1024;
/// The number of commands below which cuts do not shrink a connection's waves.
pub(crate) const WAVE_COMMANDS_MIN: usize = 8;

/// Maximum bytes of a bundle: the commands that are sent to one node together.
pub(crate) const BUNDLE_MAX: usize = 16 * 1024;
/// Maximum bytes that are reserved for a bundle's answer in advance. Transient memory does not
/// count them.
pub(crate) const BUNDLE_ANSWER_RESERVED_MAX: usize = 3 * LANE_PAYLOAD_MAX;
/// Maximum bytes of one command in a bundle. One above [`BUNDLE_MAX`] is alone there.
pub(crate) const BUNDLE_PART_MAX: usize = LANE_PAYLOAD_MAX - 1024;

// --- replication, syncs and repair --------------------------------------------------------------

/// The size in bytes at which a replication batch is full. A larger item is sent alone.
pub(crate) const REPLICATION_BATCH_MAX: usize = 30 * 1024;

/// Maximum bytes in one replication queue. Above it, the queue is dropped and its slots become
/// dirty. Each peer has as many queues as the store has shards. While few are busy, this limit and
/// that of a batch are multiplied.
pub const REPLICATION_QUEUE_MAX: usize = 4 * 1024 * 1024;

/// The size in bytes above which a collection is sent in chunks to a copy that lacks it.
pub(crate) const UNCHUNKED_MAX: usize = 256 * 1024;

/// The size in bytes at which a chunk is full. One chunk is in flight at a time.
pub(crate) const CHUNK_BYTES: usize = 128 * 1024;

/// Maximum writes waiting for a replica to receive all chunks of a collection.
pub(crate) const CHUNK_WAITERS_MAX: usize = 4_096;

/// The size from which a value is not sent to a replica that has it. A shorter one shares a packet
/// with its record, so a reference would save little.
pub(crate) const REFERENCED_VALUE_MIN: usize = 1_000;

/// The bytes of answered requests that a node keeps for replicated writes that follow the answer.
pub(crate) const LINGERING_REQUESTS_MAX: usize = 8 * 1024 * 1024;

/// How long a batch is retried to a peer that is not known to be gone: longer than a lost packet or
/// a reconnect, shorter than a client's timeout.
pub(crate) const REPLICATION_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The size in bytes at which a sync message is full.
pub(crate) const SYNC_MESSAGE_BYTES: usize = 64 * 1024;

/// Entries that a sync or a repair reads each time it locks a shard.
pub(crate) const WALK_STEP: usize = 256;

/// Maximum entries that one step of pruning a copy visits under the shard lock.
pub(crate) const PRUNE_STEP: usize = 2048;

/// Entries that share one digest in a comparison. Each difference lists about this many.
pub(crate) const COMPARED_RANGE_ENTRIES: usize = 32;

/// Entries that one `Compare` request covers. The responder reads at most twice as many.
pub(crate) const COMPARED_ENTRIES_MAX: usize = 4096;

/// Maximum slots in one `Compare` request.
pub(crate) const COMPARED_SLOTS_MAX: usize = 256;

/// The number of members above which a cluster counts as large. In a large cluster, joins are
/// batched into one placement change, and joining nodes avoid calling each other, because those
/// calls would slow down the nodes that serve their syncs.
pub const SMALL_CLUSTER: usize = 8;

/// The longest time for which a node collects joins before it applies them as one placement change.
pub const JOIN_WINDOW_MAX: Duration = Duration::from_secs(3);

/// Maximum syncs that a node receives at once, and that it sends at once. Others wait their turn.
pub(crate) const SYNCS_MAX: usize = 8;

/// How long nodes wait for each other's slot reports.
pub(crate) const REPORT_TIMEOUT: Duration = Duration::from_millis(300);

/// Like `TICK_LATE`, for a node with peers. It is shorter than a failover,
/// which takes the default `peer.call_timeout` and then [`PROBE_TIMEOUT`].
pub(crate) const TICK_LATE_AMONG_PEERS: Duration = Duration::from_millis(400);
/// The largest reply that a receipt keeps.
pub(crate) const RECEIPT_REPLY_MAX: usize = 1024 * 1024;
/// The most bytes of receipts that a store shard retains in a compaction. They can double until the
/// next one.
pub(crate) const RECEIPT_LOG_MAX: usize = 2 * RECEIPT_REPLY_MAX;
/// Once a second, a node cuts all its receipts to its memory limit divided by this number.
pub(crate) const RECEIPTS_DIVISOR: usize = 16;

/// How long a member has to answer a ping before it counts as unreachable. This includes indirect
/// pings through other members.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_millis(200);

/// How long a member has to answer an indirect ping. The member that sends that ping, the
/// *witness*, must still report back within [`PROBE_TIMEOUT`].
pub(crate) const PING_TIMEOUT: Duration = Duration::from_millis(150);

/// The number of members that are asked to ping an unresponsive member.
pub(crate) const PING_WITNESSES: usize = 3;

/// How long a write waits for a failover: enough for the round in progress, the pings, and one more
/// round.
pub(crate) const FAILOVER_TIMEOUT: Duration = Duration::from_secs(1);

const _: () = assert!(PING_TIMEOUT.as_millis() < PROBE_TIMEOUT.as_millis());

/// How often a node checks whether slots must move, if no event triggers a check.
pub(crate) const RECONCILE_INTERVAL: Duration = Duration::from_secs(1);

const _: () = assert!(REPLICATION_BATCH_MAX < LANE_PAYLOAD_MAX);

// --- commands in flight -------------------------------------------------------------------------

/// Large values in transit may use the memory budget divided by this number, in addition to the
/// budget.
pub(crate) const TRANSIENT_MEMORY_DIVISOR: u64 = 8;

/// The minimum of the memory that large values in transit may use, in bytes: a few megabytes for
/// each of a dozen clients, or one value of the default `client.max_value_size`.
pub(crate) const TRANSIENT_MEMORY_MIN: usize = 64 * 1024 * 1024;

// --- commands over many slots -------------------------------------------------------------------

/// Maximum parts of one fan-out in flight at a time.
pub(crate) const FAN_OUT_MAX: usize = 512;

/// Keys of one command that are processed without yielding, or each time a shard is locked.
pub(crate) const FAN_OUT_STEP: usize = 4096;

/// The most commands of a `MULTI` that publishes its messages as part of its commit.
pub(crate) const PUBLISHING_COMMANDS_MAX: usize = 16 * 1024;
/// Maximum number of keys that a script touches plus changes that it makes. All changes to a slot
/// are applied under one lock, so this bounds the time for which that lock is held.
pub(crate) const SCRIPT_CHANGES_MAX: usize = 400_000;
/// The most sources that a thread finds without the lock of the source cache.
pub(crate) const RECENT_SOURCES_MAX: usize = 1024;
/// The bytes of new sources after which threads report their uses to that cache again. It is a
/// small part of the cache, so that a source in use is not evicted.
pub(crate) const RECENT_SOURCES_BYTES: usize = 512 * 1024;

/// Maximum bytes of a script or library that accompanies each call to the primary. A longer one is
/// named by its hash.
pub(crate) const INLINE_SOURCE_MAX: usize = 256;
/// Maximum messages that a script may publish. Each is sent to all members when the script ends.
pub(crate) const SCRIPT_MESSAGES_MAX: usize = 64 * 1024;
/// Maximum bytes of a transaction's write buffer, however much transient memory is allowed. Its
/// writes to a slot must fit in one call.
pub(crate) const WRITE_BUFFER_BYTES_MAX: usize = 512 * 1024 * 1024;
const _: () = assert!(WRITE_BUFFER_BYTES_MAX < CALL_PAYLOAD_MAX);
/// The size up to which a write buffer keeps the large strings that it reads. The rest is left for
/// writes.
pub(crate) const WRITE_BUFFER_STRINGS_MAX: usize = TRANSIENT_MEMORY_MIN / 8;
/// The number of times that a write buffer copies a string before
/// [`WRITE_BUFFER_REREAD_STRINGS_MAX`] applies.
pub(crate) const WRITE_BUFFER_REREADS_MAX: usize = 8;
/// The size up to which a write buffer keeps strings that it would otherwise copy over and over.
pub(crate) const WRITE_BUFFER_REREAD_STRINGS_MAX: usize = TRANSIENT_MEMORY_MIN / 4 * 3;
/// The strings that a transaction fetches may use the memory budget divided by this number. The
/// transient memory admits only one transaction of that size at a time.
pub(crate) const FETCHED_STRINGS_DIVISOR: u64 = 2;
/// The bytes that a transaction fetches in one round, roughly. An answer is built and decoded in
/// one step, during which its thread handles no renewal of a lease.
pub(crate) const FETCH_ROUND_BYTES: usize = 4 * 1024 * 1024;
/// Maximum multi-slot transactions that one node coordinates at a time. Further ones wait.
pub(crate) const TRANSACTIONS_MAX: usize = 1024;
/// How long a finished commit waits for a later one that removes its record. It may take twice as
/// long, which must be well within the lease of its home.
pub(crate) const FORGET_DELAY: Duration = Duration::from_millis(50);
/// Maximum finished commits that wait for this on one thread.
pub(crate) const FINISHED_COMMITS_MAX: usize = 64;
/// How long the finish of a coordinator's own slots waits for another write to the same replica.
pub(crate) const FINISH_LINGER: Duration = Duration::from_millis(10);
/// The most written slots of a transaction whose finish lingers.
pub(crate) const LINGERING_SLOTS_MAX: usize = 16;
/// The most bytes of its writes. Beyond these bounds, one more message hardly matters.
pub(crate) const LINGERING_BYTES_MAX: usize = 32 * 1024;
/// Maximum requests from other nodes waiting for locks at one node. For each of them, the
/// requesting node may have a call in flight that waits for the response.
pub(crate) const TICKETS_MAX: usize = 3 * 1024;
const _: () = assert!(TICKETS_MAX < DEFERRED_REQUESTS_MAX);

/// Maximum keys that one `SCAN` call examines, regardless of its `COUNT`.
pub(crate) const SCAN_COUNT_MAX: usize = 65_536;

/// Maximum bytes of key names on one page of a scan, not counting the last name. A node holds one
/// page from each other node.
pub(crate) const KEYS_PAGE_BYTES: usize = 64 * 1024;

/// Maximum bytes of key names in the index of hashes with expiring fields. Hashes that do not fit
/// are found by a scan of all entries.
pub(crate) const FIELD_EXPIRY_INDEX_BYTES: usize = 8 * 1024 * 1024;

// --- pub/sub ------------------------------------------------------------------------------------

/// Maximum bytes of messages queued for one client, even if `client.output_buffer_limit` allows
/// more; as in Redis (`client-output-buffer-limit pubsub`).
pub const MAILBOX_MAX: usize = 32 * 1024 * 1024;

/// The largest message that is in flight together with others of its publisher. All nodes must
/// agree on it, because a larger one may wait at its receiver.
pub(crate) const SMALL_MESSAGE_MAX: usize = LANE_PAYLOAD_MAX / 8;

/// Maximum messages or queries of one script, `MULTI` or spool that are in flight.
pub(crate) const MESSAGES_IN_FLIGHT_MAX: usize = 256;

/// The bytes of messages that one script or `MULTI` has in flight, on average. The requests of
/// other transactions queue behind them, while their leases run.
pub(crate) const MESSAGE_BATCH_BYTES: usize = 64 * 1024;

/// How long a large message waits for a subscriber's mailbox to drain from half to a quarter of its
/// capacity. So one subscriber cannot slow the publishers below 16 MiB a second.
pub(crate) const SUBSCRIBER_WAIT: Duration = Duration::from_millis(500);

/// The lag that a subscriber may still have after others have used up `SUBSCRIBER_WAIT`. It covers
/// the pauses of one that keeps up.
pub(crate) const SUBSCRIBER_JITTER: Duration = Duration::from_millis(80);

/// How long messages wait in vain for all subscribers of a node together.
pub(crate) const SUBSCRIBER_DEBT_MAX: Duration = Duration::from_secs(1);

/// Beyond that, they wait in vain for the elapsed time divided by this number.
pub(crate) const SUBSCRIBER_DEBT_DIVISOR: u32 = 20;

/// How long publishers wait for a peer without signs of life: as long as writers do in a failover.
pub(crate) const SILENT_PEER_WAIT: Duration = Duration::from_millis(800);

/// How long publishers wait for a peer that shows signs of life, but answers no message.
pub(crate) const BUSY_PEER_WAIT: Duration = Duration::from_secs(2);

/// How long messages are kept for a peer without signs of life.
pub(crate) const MESSAGE_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum bytes of messages that are kept for a stalled peer while their publishers go on.
pub(crate) const SPOOL_MAX: usize = MAILBOX_MAX / 2;

/// The unsent messages of committed programs, in bytes, from which further programs wait.
pub(crate) const OUTBOX_MAX: usize = 4 * MAILBOX_MAX;

const _: () = assert!(SUBSCRIBER_WAIT.as_millis() < SILENT_PEER_WAIT.as_millis());
const _: () = assert!(MESSAGE_TIMEOUT.as_millis() < REQUEST_STALE.as_millis());

/// Maximum bytes of channel names that a node reports to another node.
pub(crate) const CHANNEL_NAMES_BYTES: usize = 64 * 1024 * 1024;

// --- store --------------------------------------------------------------------------------------

/// Before a node becomes the primary of a slot, it pulls records from each replica whose copy
/// differs. This is the maximum number of slots that one round pulls from one replica.
pub(crate) const PULLS_PER_ROUND_MAX: usize = 256;

/// The age at which a key's tombstone is removed while all copies are complete. By then a copy that
/// missed the deletion is known to be incomplete, and peers reject the writes that preceded it.
pub(crate) const TOMBSTONE_SETTLED: Duration = Duration::from_secs(10);

/// The minimum time for which the tombstone of an intent table or a watched key is kept.
pub(crate) const TOMBSTONE_AGE_MIN: Duration = Duration::from_mins(1);

/// How far the clock bound in the node file is set ahead of the newest timestamp.
pub const CLOCK_RESERVE: Duration = Duration::from_secs(10);

/// The time within which the nodes that look for a cluster join it, once it is formed.
pub const JOIN_DELAY: Duration = Duration::from_secs(2);

/// How long a voter's disk may take to store a vote.
pub const VOTE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a stopping node waits for others that are stopping too to drop their roles. Their
/// last writes then strike nobody.
pub const RESIGN_WAIT: Duration = Duration::from_secs(5);

/// Maximum attempts of a write to reserve memory. Other writes may take the memory that was freed
/// for it.
pub(crate) const RESERVE_ATTEMPTS_MAX: usize = 16;

// --- transport ----------------------------------------------------------------------------------

/// The lowest transfer rate assumed for a large value, in bytes per second. The wait for its
/// replication is extended accordingly.
pub(crate) const TRANSFER_RATE_MIN: u64 = 4 * 1024 * 1024;

const _: () = assert!(BLOCKED_REMOTE_MAX * 2 <= DEFERRED_REQUESTS_MAX);
const _: () = assert!(CONNECTION_WINDOW as u64 / TRANSFER_RATE_MIN < TRANSFER_STALL.as_secs());

// --- key events, blocking commands and tracking -------------------------------------------------

/// The buckets in which awaited keys are counted. With 650 such keys, one other key in a hundred
/// shares a bucket.
pub(crate) const AWAITED_BUCKETS: usize = 64 * 1024;

/// Maximum bytes of key events that a node keeps for readers.
pub(crate) const EVENTS_MAX: usize = 4 * 1024 * 1024;
/// The bytes of key events that wait in the threads' buffers before a write moves them to the log.
/// Normally a reader does that much earlier.
pub(crate) const EVENTS_STAGED_MAX: u64 = 512 * 1024;
/// The size in bytes at which a response with key events is full.
pub const EVENTS_READ_MAX: usize = 48 * 1024;
/// Maximum commands of a node's own clients that are blocked at that node.
pub(crate) const BLOCKED_MAX: usize = 65_536;
/// Maximum commands that are blocked at a node for the clients of any one other node. Each command
/// occupies a call in its lane.
pub(crate) const BLOCKED_REMOTE_MAX: usize = 2_048;

/// The timestamps that keys share for `OBJECT IDLETIME`: one MiB.
pub(crate) const USE_TIMES: usize = 128 * 1024;
/// The slots that `RANDOMKEY` tries at a node. One fails if its keys have expired.
pub(crate) const RANDOM_KEY_ATTEMPTS: usize = 8;

// --- wide transactions --------------------------------------------------------------------------

/// The slots whose locks a transaction requests at once after a conflict. Most have fewer.
pub(crate) const LOCK_WINDOW_SLOTS: usize = 64;
/// The factor by which that window grows. Five rounds then cover all slots.
pub(crate) const LOCK_WINDOW_GROWTH: usize = 4;
/// The keys up to which a program runs in one go on a thread that serves clients, for a few
/// milliseconds.
pub(crate) const BRIEF_KEYS_MAX: usize = 2_048;
/// The work that a brief script over several slots may add for each of them: about two commands.
pub(crate) const BRIEF_KEY_WORK: usize = 300;
/// The keys from which a script that has only read gets shared locks next time. A script with
/// fewer may poll a queue, and write as soon as it finds a job.
pub(crate) const WIDE_READ_KEYS: usize = 32;
/// The bytes of values above which a command that reads them whole runs on the script thread.
pub(crate) const HEAVY_BYTES: usize = 256 * 1024;
/// The bytes that a joint commit may always write to several slots.
pub(crate) const JOINT_BYTES_MIN: usize = 64 * 1024;
/// The most that it may write. This bounds the time for which it holds several store shards.
pub(crate) const JOINT_BYTES_MAX: usize = 1024 * 1024;
/// In between, it may write the memory limit divided by this number. That bounds the excess over
/// the limit, because each slot is admitted by itself.
pub(crate) const JOINT_MEMORY_DIVISOR: u64 = 128;
/// The initial size of the buffer for a program's reply, which most replies fit.
pub(crate) const PROGRAM_REPLY_CAPACITY: usize = 256;

/// When an in-sync copy is saved, it is assumed to have every write that is older than this. The
/// value exceeds the time that a write can stay in a replication queue.
pub(crate) const WRITE_ARRIVAL_MAX: Duration = Duration::from_secs(10);

/// How long a client waits for its node to start reading key events. The first poll of a silent
/// node ends earlier.
pub(crate) const READING_START_MAX: Duration = Duration::from_secs(2);
