//! Fixed limits, each with its reason. Compile-time assertions tie related limits together.
//!
//! A limit that an operator may want to change is a setting instead. The limits here bound the
//! resource use of the process regardless of its settings.

use std::time::Duration;

// --- peers and lanes ----------------------------------------------------------------------------

/// The largest payload sent in a lane; a larger call gets its own stream. In measurements, a
/// separate stream becomes the better choice between 16 and 64 KiB.
pub const LANE_PAYLOAD_MAX: usize = 32 * 1024;

/// Maximum calls in flight on one lane: enough for a few thousand pipelining clients. Further calls
/// wait.
pub(crate) const LANE_IN_FLIGHT_MAX: usize = 32 * 1024;

/// The unwritten bytes at which a lane counts as full.
pub(crate) const LANE_QUEUED_MAX: usize = 8 * 1024 * 1024;

/// Maximum bytes of unsent responses on one lane. Above it, no more requests are read.
pub(crate) const LANE_ANSWERS_MAX: usize = 1024 * 1024;

/// The largest payload of a call on its own stream: a value, its key, and framing.
pub(crate) const CALL_PAYLOAD_MAX: usize = 520 * 1024 * 1024;

/// The largest message of a bulk stream: one batch of records, or one record with a large value.
pub(crate) const BULK_MESSAGE_MAX: usize = CALL_PAYLOAD_MAX;

/// The age at which a request is dropped as too old: its caller has long since timed out.
pub(crate) const REQUEST_STALE: Duration = Duration::from_secs(10);

/// The age of a message at which its bulk stream is aborted, counted from when the sender read the
/// content. Several messages queue up when the receiver is slow.
pub(crate) const BULK_STALE: Duration = Duration::from_secs(30);

/// Maximum scripts that wait for other scripts to finish, or for a free script thread. Further ones
/// fail as *busy*.
pub(crate) const SCRIPTS_WAITING_MAX: usize = 1024;

/// How often a node checks whether a member's copy of the registry (the values of `CONFIG SET` and
/// the function libraries) may differ from its own.
pub(crate) const REGISTRY_INTERVAL: Duration = Duration::from_millis(250);

/// Maximum bytes of all function libraries. Every node holds them, and they must fit in one call.
pub(crate) const LIBRARIES_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Maximum tombstones in the registry. A node that has missed more deletions than this may bring a
/// deleted library back.
pub(crate) const REGISTRY_TOMBSTONES_MAX: usize = 4096;

/// Maximum messages queued in each direction of a bulk stream.
pub(crate) const BULK_QUEUE_MAX: usize = 8;

const _: () = assert!(LANE_PAYLOAD_MAX < LANE_ANSWERS_MAX && LANE_PAYLOAD_MAX < LANE_QUEUED_MAX);

/// The duration of a replica's read lease. It is shorter than the detection of a silent node, so it
/// adds nothing to a failover. All nodes must agree on it.
pub(crate) const READ_LEASE: Duration = Duration::from_millis(300);
/// The time for which a primary honours a read lease after its end. It covers the resolution of the
/// replica's clock, and the drift between the two clocks.
pub(crate) const READ_LEASE_MARGIN: Duration = Duration::from_millis(25);

/// Maximum bytes of a bundle: the commands that are sent to one node together.
pub(crate) const BUNDLE_MAX: usize = 16 * 1024;
/// Maximum bytes of one command in a bundle.
pub(crate) const BUNDLE_PART_MAX: usize = 4 * 1024;

const _: () = assert!(BUNDLE_MAX + 2 * BUNDLE_PART_MAX < LANE_PAYLOAD_MAX);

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

/// How long a node keeps an incomplete collection while it waits for the next chunk.
pub(crate) const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the confirmation of a shipment waits for a call whose packet it can share.
pub(crate) const CONFIRMATION_DELAY: Duration = Duration::from_millis(10);

/// How long a primary waits for that confirmation, beyond a round trip, before it resends the
/// records. Only that call can detect a dead replica.
pub(crate) const CONFIRMATION_TIMEOUT: Duration = Duration::from_millis(50);

/// How long a batch is retried to a peer that is not known to be gone: longer than a lost packet or
/// a reconnect, shorter than a client's timeout.
pub(crate) const REPLICATION_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The size in bytes at which a sync message is full.
pub(crate) const SYNC_MESSAGE_BYTES: usize = 64 * 1024;

/// The smallest payload that is compressed. A smaller one fits into one datagram anyway.
pub(crate) const COMPRESSED_PAYLOAD_MIN: usize = 1024;

/// The largest payload that is compressed, and the most that a compressed one may expand to.
/// Compressing it occupies a thread for some tens of milliseconds.
pub(crate) const COMPRESSED_PAYLOAD_MAX: usize = 16 * 1024 * 1024;

/// Entries that a sync or a repair reads each time it locks a shard.
pub(crate) const WALK_STEP: usize = 256;

/// Maximum entries in one response to a peer's `List` request, which asks for the key hashes and
/// versions of a slot.
pub(crate) const LIST_MAX: usize = 2048;

/// The number of members above which a cluster counts as large. In a large cluster, joins are
/// batched into one placement change, and joining nodes avoid calling each other, because those
/// calls would slow down the nodes that serve their syncs.
pub(crate) const SMALL_CLUSTER: usize = 8;

/// The longest time for which a node collects joins before it applies them as one placement change.
pub(crate) const JOIN_WINDOW_MAX: Duration = Duration::from_secs(3);

/// Maximum syncs that a node receives at once, and that it sends at once. Others wait their turn.
pub(crate) const SYNCS_MAX: usize = 8;

/// How long nodes wait for each other's slot reports.
pub(crate) const REPORT_TIMEOUT: Duration = Duration::from_millis(300);

/// If a node's periodic timer last ticked longer ago than this, the node assumes that it, or its
/// machine, was suspended. Other nodes may have taken its primary roles meanwhile.
pub(crate) const TICK_LATE: Duration = Duration::from_secs(1);

/// Like [`TICK_LATE`], for a node with peers. It is shorter than a failover,
/// which takes the default `peer.call_timeout` and then [`PROBE_TIMEOUT`].
pub(crate) const TICK_LATE_AMONG_PEERS: Duration = Duration::from_millis(400);

/// How long a shard thread may be occupied by one task before its node loses its slots.
pub(crate) const SHARD_STUCK: Duration = Duration::from_secs(20);

/// How long a call waits beyond its timeout for a peer that shows signs of life.
pub(crate) const BUSY_WAIT_MAX: Duration = Duration::from_secs(30);

/// How long a receipt or a cancelled call is kept at most. No call takes longer.
pub(crate) const RECEIPT_AGE_MAX: Duration = Duration::from_mins(1);
/// The largest reply that a receipt keeps.
pub(crate) const RECEIPT_REPLY_MAX: usize = 1024 * 1024;
/// The most bytes of receipts that a store shard retains in a compaction. They can double until the
/// next one.
pub(crate) const RECEIPT_LOG_MAX: usize = 2 * RECEIPT_REPLY_MAX;
/// Once a second, a node cuts all its receipts to its memory limit divided by this number.
pub(crate) const RECEIPTS_DIVISOR: usize = 16;
/// The most cancelled calls that a store shard remembers.
pub(crate) const CANCELLED_CALLS_MAX: usize = 32 * 1024;
const _: () = assert!(SHARD_STUCK.as_secs() < BUSY_WAIT_MAX.as_secs());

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

/// The list of provisionally written keys may take the memory budget divided by this number, beyond
/// that budget. So may their values, while they are carried over.
pub(crate) const PROVISIONAL_DIVISOR: u64 = 16;

/// The size that this list may have under any budget: about 50,000 short keys.
pub(crate) const PROVISIONAL_BYTES_MIN: u64 = 4 << 20;

/// The largest size of this list, which a round walks in one step after a split.
pub(crate) const PROVISIONAL_BYTES_MAX: u64 = 128 << 20;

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

/// The number of keys after which a `MULTI` without `WATCH` commits and continues in a new
/// transaction, so that a bulk load holds few locks at a time. A script does the same after its
/// first `SCAN` or `KEYS`.
pub(crate) const ATOMIC_KEYS_MAX: usize = 16 * 1024;
/// Maximum number of keys that a script touches plus changes that it makes. All changes to a slot
/// are applied under one lock, so this bounds the time for which that lock is held.
pub(crate) const SCRIPT_CHANGES_MAX: usize = 400_000;
/// Maximum bytes of a script or library that accompanies each call to the primary. A longer one is
/// named by its hash.
pub(crate) const INLINE_SOURCE_MAX: usize = 256;
/// Maximum messages that a script may publish. Each is sent to all members when the script ends.
pub(crate) const SCRIPT_MESSAGES_MAX: usize = 64 * 1024;
/// Maximum bytes of a transaction's draft, however much transient memory is allowed. Its writes to
/// a slot must fit in one call.
pub(crate) const DRAFT_BYTES_MAX: usize = 512 * 1024 * 1024;
const _: () = assert!(DRAFT_BYTES_MAX < CALL_PAYLOAD_MAX);
/// Maximum multi-slot transactions that one node coordinates at a time. Further ones wait.
pub(crate) const TRANSACTIONS_MAX: usize = 1024;
/// Maximum requests from other nodes waiting for locks at one node. For each of them, the
/// requesting node may have a call in flight that waits for the response.
pub(crate) const TICKETS_MAX: usize = 3 * 1024;
const _: () = assert!(TICKETS_MAX < DEFERRED_REQUESTS_MAX);

/// Maximum keys that one `SCAN` call examines, regardless of its `COUNT`.
pub(crate) const SCAN_COUNT_MAX: usize = 65_536;

/// Maximum bytes of key names on one page of a scan, not counting the last name. A node holds one
/// page from each other node.
pub(crate) const KEYS_PAGE_BYTES: usize = 64 * 1024;

/// Maximum bytes of a pattern, or of all patterns of one command. In the worst case, matching takes
/// the pattern length times the name length in steps. Typical prefixes have a few dozen bytes.
pub(crate) const PATTERN_MAX: usize = 1024;

/// Maximum bytes of key names in the index of hashes with expiring fields. Hashes that do not fit
/// are found by a scan of all entries.
pub(crate) const FIELD_EXPIRY_INDEX_BYTES: usize = 8 * 1024 * 1024;

// --- pub/sub ------------------------------------------------------------------------------------

/// Maximum bytes of a channel name.
pub(crate) const CHANNEL_MAX: usize = 1024;

/// Maximum total bytes of the patterns to which one client subscribes: 20,000 patterns of 200
/// bytes. An index finds the few that a message must be matched against.
pub(crate) const PATTERNS_MAX: usize = 4 * 1024 * 1024;

/// The part of that for *costly* patterns: those without literal text, or with more than
/// [`PATTERN_TAIL_MAX`] bytes after a `*`. Matching them takes a few milliseconds at worst.
pub(crate) const COSTLY_PATTERNS_MAX: usize = 16 * 1024;

/// Maximum bytes after the first `*` of a pattern that is not costly.
pub(crate) const PATTERN_TAIL_MAX: usize = 128;

/// Maximum bytes of messages queued for one client, even if `client.output_buffer_limit` allows
/// more; as in Redis (`client-output-buffer-limit pubsub`).
pub(crate) const MAILBOX_MAX: usize = 32 * 1024 * 1024;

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

/// Maximum channels and patterns to which one client subscribes. Redis has no such limit. A
/// WebSocket server with one channel per user needs some tens of thousands.
pub(crate) const SUBSCRIPTIONS_MAX: usize = 100_000;

/// How long a publisher trusts a peer's summary of subscriptions. A longer lease needs fewer
/// renewals, but delays `SUBSCRIBE` for longer when a publisher has died.
pub(crate) const SUMMARY_LEASE: Duration = Duration::from_secs(1);

/// How long the node that sent the summary assumes that the publisher still trusts it. The margin
/// covers clocks of different speeds.
pub(crate) const SUMMARY_LEASE_GRANTED: Duration = Duration::from_millis(1_050);

/// Minimum bytes of a summary's filter.
pub(crate) const SUMMARY_BYTES_MIN: usize = 256;

/// Maximum bytes of a summary's filter. With 100,000 subscribed channels, it also matches 1 in 65
/// of the channels that have no subscriber.
pub(crate) const SUMMARY_BYTES_MAX: usize = 128 * 1024;

/// The number of new channels that a node with few subscriptions announces to publishers one by
/// one, as additions to its summary, before it rebuilds the summary.
pub(crate) const SUMMARY_ADDITIONS_MIN: usize = 64;

/// The same for a node with very many subscriptions, which builds its summary less often.
pub(crate) const SUMMARY_ADDITIONS_MAX: usize = 1024;

/// Maximum bytes of channel names that a node reports to another node.
pub(crate) const CHANNEL_NAMES_BYTES: usize = 64 * 1024 * 1024;

// --- ring ---------------------------------------------------------------------------------------

/// Maximum tokens on the ring, over all members and weights: 16 MiB of them. If weights and
/// `virtual_nodes` ask for more, every member gets fewer tokens per unit of weight.
pub(crate) const RING_TOKENS_MAX: u32 = 1 << 20;

// --- clients' requests and replies --------------------------------------------------------------

/// The longest inline request, and the longest length line; as in Redis. It is short when fuzzing,
/// because the fuzzer would never reach the real limit.
pub(crate) const REQUEST_LINE_MAX: usize = if cfg!(fuzzing) { 64 } else { 64 * 1024 };

/// Maximum arguments of one request. Redis accepts two billion. A cache has no use for more than a
/// million, and each costs 8 bytes before the command is known.
pub(crate) const REQUEST_ARGS_MAX: usize = 1024 * 1024;

/// Maximum bytes of one request, with all its arguments; as in Redis (`client-query-buffer-limit`).
pub(crate) const REQUEST_BYTES_MAX: usize = 1024 * 1024 * 1024;

/// Maximum arguments of a request before a client has authenticated; as in Redis.
pub(crate) const REQUEST_ARGS_MAX_BEFORE_AUTH: usize = 10;

/// The longest argument before a client has authenticated; as in Redis.
pub(crate) const REQUEST_BULK_MAX_BEFORE_AUTH: usize = 16 * 1024;

/// The reply size in bytes that is always allowed, however much output is unsent. A completed write
/// can therefore always be acknowledged.
pub(crate) const REPLY_LIMIT_MIN: usize = 8 * 1024;

/// Maximum bytes of one slot's reply to a command, unless a value of `client.max_value_size` needs
/// more. Other commands on the slot's shard wait while the reply is built.
pub(crate) const SLOT_REPLY_MAX: usize = 64 * 1024 * 1024;

/// The factor by which a restored collection may exceed `client.max_value_size`. A compressed
/// payload can expand far more. The error of `RESTORE` names this number.
pub(crate) const RESTORE_SIZE_FACTOR: usize = 4;

/// Maximum command names in one `COMMAND INFO` or `COMMAND DOCS`: three times the number of
/// commands. The reply for each takes a few kilobytes.
pub(crate) const COMMAND_NAMES_MAX: usize = 1024;

/// Maximum nesting depth of a decoded reply. `CLUSTER SHARDS` needs four.
pub(crate) const REPLY_DEPTH_MAX: usize = 32;

const _: () = assert!(REQUEST_BYTES_MAX < u32::MAX as usize);

// --- gossip and membership ----------------------------------------------------------------------

/// The largest gossip datagram, envelope included. It fits in an Ethernet frame even with a
/// tunnel's headers, so it is never fragmented.
pub const GOSSIP_DATAGRAM_MAX: usize = 1400;

/// Maximum keys in the gossip key ring. Rotation needs two, and a third while two rotations
/// overlap.
pub(crate) const GOSSIP_KEYS_MAX: usize = 8;

/// Maximum senders whose packet counters are kept for replay protection, about 300 bytes each.
/// Above it, the sender that has been silent longest is dropped.
pub(crate) const GOSSIP_SENDERS_MAX: usize = 4096;

/// Maximum nodes whose removal from the ring is remembered.
pub(crate) const REMOVED_NOTICES_MAX: usize = 4096;

/// The number of dead members to which a node announces itself at a time. It does so when it knows
/// no other live member, and after it has taken a new generation.
pub(crate) const ANNOUNCE_FANOUT: usize = 8;

/// Maximum members whose records and metadata a node keeps. Further members are not admitted.
pub(crate) const MEMBERS_MAX: usize = 10_000;

/// Maximum other starting nodes that a node remembers while it looks for a cluster.
pub(crate) const STARTERS_MAX: usize = 1024;

/// Maximum addresses that are contacted for one seed name.
pub(crate) const SEED_ADDRESSES_MAX: usize = 16;

/// Maximum commands and peer requests queued for the membership task.
pub(crate) const MEMBER_COMMANDS_MAX: usize = 1024;

/// Maximum calls of the membership task in flight. Further calls are skipped; periodic ones are
/// tried again when they are next due.
pub(crate) const MEMBER_CALLS_MAX: usize = 64;

/// Maximum datagrams that the membership task receives before it handles other events.
pub(crate) const DATAGRAM_BATCH: usize = 256;

/// The number of members with which a node immediately exchanges state after it has joined or
/// changed the cluster facts.
pub(crate) const PUSH_PULL_FANOUT: usize = 8;

const _: () = assert!(GOSSIP_SENDERS_MAX >= 2 * 1000, "a restart of all members must fit");

// --- admin HTTP ---------------------------------------------------------------------------------

/// Maximum admin HTTP connections, counted separately for TCP and the Unix socket. Scrapers and a
/// few open status pages need a dozen. Over TCP, a new connection displaces the oldest.
pub(crate) const ADMIN_CONNECTIONS_MAX: usize = 128;

/// How long an admin HTTP client may take to send a request head. An idle connection is closed
/// after the same time.
pub(crate) const ADMIN_HEAD_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum lifetime of an admin HTTP connection over TCP, active or not. This disconnects
/// clients that do not read their response. A scraper reconnects.
pub(crate) const ADMIN_CONNECTION_TIMEOUT: Duration = Duration::from_mins(1);

/// How long large responses of one kind may be generated without a pause. After that, each new one
/// is followed by a pause as long as it took to generate, during which it is reused. A flood of
/// readers therefore takes at most half of the admin thread.
pub(crate) const ADMIN_RESPONSE_BURST: Duration = Duration::from_secs(1);

/// Maximum unread bytes of large responses of one kind. Above it, no new one is generated.
pub(crate) const ADMIN_RESPONSES_MAX: usize = 16 * 1024 * 1024;

/// The largest request body of an admin action, in bytes.
pub(crate) const ADMIN_BODY_MAX: usize = 64 * 1024;

/// The longest path of a Unix socket, without the terminating zero.
pub(crate) const UNIX_PATH_MAX: usize = if cfg!(target_os = "linux") { 107 } else { 103 };

/// Free disk space in bytes that a node needs to start. The node file and the key ring are written
/// next to their previous versions, so replacing them needs free space.
pub(crate) const DISK_RESERVE: u64 = 256 * 1024;

// --- store --------------------------------------------------------------------------------------

/// Maximum shards of a store. With 64 locks threads rarely contend, and more shards cost memory.
pub(crate) const STORE_SHARDS_MAX: usize = 64;

/// Maximum entries in one *part* of a slot's table, which covers a range of key hashes: the
/// capacity of a hash table with 1,024 buckets. This bounds the work that growing or splitting a
/// part, or reading a page of a scan, does under one lock.
pub(crate) const STORE_PART_MAX: usize = 896;

/// The size in bytes of the slabs from which *pages*, the fixed-size buffers that hold entries, are
/// allocated. A slab must be mapped separately, so that freeing it returns its memory to the
/// system. From 32 MiB on, glibc maps every allocation separately, regardless of earlier frees.
/// musl does so from a far smaller size.
pub(crate) const STORE_SLAB: usize = 33 * 1024 * 1024;

/// Minimum budget of a shard, in bytes: [`STORE_SHARD_PAGES`] pages of 8 KiB.
pub(crate) const STORE_SHARD_MIN: u64 = 1024 * 1024;

/// Minimum pages of a shard, if its share of the budget allows. Fewer pages make the eviction order
/// less accurate.
pub(crate) const STORE_SHARD_PAGES: u64 = 128;

/// Entries of a shard from which writes are refused. A slot counts its keys in 32 bits, and the
/// rest of that range is for writes that cannot be refused.
pub(crate) const STORE_SHARD_ENTRIES_MAX: usize = 4_000_000_000;

/// The smallest page, in bytes.
pub(crate) const STORE_PAGE_MIN: usize = 2 * 1024;
/// The largest page, in bytes. An entry's offset in its page has 16 bits.
pub(crate) const STORE_PAGE_MAX: usize = 64 * 1024;

/// Before a node becomes the primary of a slot, it pulls records from each replica whose copy
/// differs. This is the maximum number of slots that one round pulls from one replica.
pub(crate) const PULLS_PER_ROUND_MAX: usize = 256;

/// The age at which a key's tombstone is removed while all copies are complete. By then a copy that
/// missed the deletion is known to be incomplete, and peers reject the writes that preceded it.
pub(crate) const TOMBSTONE_SETTLED: Duration = Duration::from_secs(10);

/// The minimum time for which the tombstone of a ledger or a watched key is kept.
pub(crate) const TOMBSTONE_AGE_MIN: Duration = Duration::from_mins(1);

/// The longest time that a node with an outdated snapshot (such as one older than
/// `tombstone_grace`) waits for the members that it knew before its restart: enough for the hosts
/// of a cluster to boot. The node serves nothing meanwhile.
pub(crate) const FORMER_MEMBERS_WAIT_MAX: Duration = Duration::from_mins(10);

/// A node keeps each snapshot file that it did not load completely. Once it has this many, it
/// writes no further snapshot: each file can be as large as the memory limit, and the node never
/// removes one.
pub(crate) const UNUSED_SNAPSHOTS_MAX: usize = 3;

/// The oldest tombstones are removed while all together use more than the budget divided by this
/// number.
pub(crate) const TOMBSTONES_DIVISOR: u64 = 50;

/// Maximum attempts of a write to reserve memory. Other writes may take the memory that was freed
/// for it.
pub(crate) const RESERVE_ATTEMPTS_MAX: usize = 16;

/// Entries of a page that one eviction step examines.
pub(crate) const STORE_EVICT_STEP: usize = 8;

/// Maximum eviction steps that one small write takes towards the soft limit, the memory use at
/// which eviction begins. The memory budget itself is always enforced.
pub(crate) const STORE_EVICT_STEPS: usize = 16;

// --- transport ----------------------------------------------------------------------------------

/// Maximum large calls (those with a payload above `LANE_PAYLOAD_MAX`) of one class in flight on
/// one lane; the peer holds the whole payload of each. Further ones wait.
pub(crate) const LARGE_CALLS_MAX: usize = 32;

/// How long a payload on its own stream may make no progress. The total time is unbounded: 512 MiB
/// take seconds on a fast network and minutes on a slow one.
pub(crate) const TRANSFER_STALL: Duration = Duration::from_secs(2);

/// The lowest transfer rate assumed for a large value, in bytes per second. The wait for its
/// replication is extended accordingly.
pub(crate) const TRANSFER_RATE_MIN: u64 = 4 * 1024 * 1024;

/// Maximum requests of one lane whose response is deferred. Above it, the lane is not read.
pub(crate) const DEFERRED_REQUESTS_MAX: usize = 4096;

/// Maximum two-way streams that a peer may have open on one connection: the large calls of all
/// classes, and some for liveness checks.
pub(crate) const TRANSPORT_STREAMS: u32 = 128;

/// Maximum large answers that a peer may send at once on one connection.
pub(crate) const LARGE_ANSWERS_MAX: u32 = 64;

/// Maximum bytes that a lane writes at a time. The rest waits for the next write.
pub(crate) const LANE_FLUSH_MAX: usize = 256 * 1024;

/// Maximum bytes that a lane reads at a time.
pub(crate) const LANE_READ_BUFFER: usize = 64 * 1024;

/// Maximum handshakes in progress. Further connection attempts are ignored, and the peer retries.
pub(crate) const HANDSHAKES_MAX: usize = 256;

/// The number of handshakes in progress above which a peer must first validate its address.
pub(crate) const HANDSHAKES_BEFORE_RETRY: usize = 32;

/// The number of a shard thread's incoming lanes that get a socket of their own. The thread of the
/// peer port reads for the others.
pub(crate) const LANE_SOCKETS_MAX: usize = 256;

/// Maximum inbound peer connections: 1,000 members with 17 lanes each, plus bulk connections.
/// Each costs 38 KiB, as measured.
pub(crate) const PEER_CONNECTIONS_MAX: usize = 20 * 1024;

/// Maximum total bytes buffered for inbound connections whose handshake has not been accepted yet.
pub(crate) const INCOMING_BUFFER_TOTAL: u64 = 8 * 1024 * 1024;

/// Maximum connections queued for a thread to take over.
pub(crate) const ACCEPT_QUEUE_MAX: usize = 64;

/// The buffer size requested for the transport's UDP sockets. With the default of 208 KiB, QUIC
/// loses packets even on loopback.
pub(crate) const UDP_BUFFER: usize = 4 * 1024 * 1024;

/// Maximum bytes in flight on one stream. It also bounds the data that a slow reader can make the
/// sender hold.
pub(crate) const STREAM_WINDOW: u32 = 2 * 1024 * 1024;

/// Maximum bytes in flight on one connection, in each direction. At most [`UDP_BUFFER`].
pub(crate) const CONNECTION_WINDOW: u32 = 4 * 1024 * 1024;

const _: () = assert!(BLOCKED_REMOTE_MAX * 2 <= DEFERRED_REQUESTS_MAX);
const _: () = assert!(CONNECTION_WINDOW as usize <= UDP_BUFFER);
const _: () = assert!(CONNECTION_WINDOW as u64 / TRANSFER_RATE_MIN < TRANSFER_STALL.as_secs());
const _: () = assert!(HANDSHAKES_BEFORE_RETRY < HANDSHAKES_MAX);

// --- key events, blocking commands and tracking -------------------------------------------------

/// Maximum bytes of key events that a node keeps for readers.
pub(crate) const EVENTS_MAX: usize = 4 * 1024 * 1024;
/// The size in bytes at which a response with key events is full.
pub(crate) const EVENTS_READ_MAX: usize = 48 * 1024;
/// Maximum events queued for a program that embeds a node. It misses events if it reads too slowly.
pub(crate) const KEY_EVENT_QUEUE_MAX: usize = 4096;
/// Maximum commands of a node's own clients that are blocked at that node.
pub(crate) const BLOCKED_MAX: usize = 65_536;
/// Maximum commands that are blocked at a node for the clients of any one other node. Each command
/// occupies a call in its lane.
pub(crate) const BLOCKED_REMOTE_MAX: usize = 2_048;
/// Maximum key prefixes that a client may track.
pub(crate) const PREFIXES_MAX: usize = 1_000;
/// Maximum bytes of one tracked prefix.
pub(crate) const PREFIX_MAX: usize = 1_024;
/// Maximum bytes that a node uses to track the keys that clients cache.
pub(crate) const TRACKED_MAX: usize = 64 * 1024 * 1024;

// --- client connections -------------------------------------------------------------------------

/// Maximum requests that a connection runs before it writes their replies.
pub(crate) const BATCH_REQUESTS_MAX: usize = 1024;

/// Maximum commands in a `MULTI`. Those on one slot run under one lock, a few microseconds each.
pub(crate) const TRANSACTION_MAX: usize = 100_000;

/// How long a client connection, or the handler of a peer's requests, runs before it yields to
/// other tasks on the thread.
pub(crate) const BATCH_TIME: Duration = Duration::from_millis(10);

/// Maximum commands and parts of multi-slot commands that a connection has in flight before it
/// waits for their replies. A single request may exceed it.
pub(crate) const BATCH_PARTS_MAX: usize = 16 * 1024;

/// The initial limit on the number of replies that a connection awaits at a time. The limit adapts
/// to the size of the replies once some have arrived.
pub(crate) const IN_FLIGHT_INITIAL: usize = 32;

/// Maximum requests parsed ahead of the running one. In measurements, the processor could prefetch
/// memory for 16 requests at once, and a larger number gained nothing.
pub(crate) const READ_AHEAD_MAX: usize = 16;

/// The groups of `READ_AHEAD_MAX` requests that all pipelines of a node together may have in flight
/// to other nodes. Each connection may also have one group that does not count.
pub(crate) const PIPELINE_WINDOW_GROUPS: usize = 256;

/// The size in bytes of buffered replies at which a connection stops starting requests, and sends
/// those replies.
pub(crate) const BATCH_REPLY_BYTES: usize = 256 * 1024;

/// Maximum bytes of replies that a connection holds back until the other connections of the thread
/// have run, so that their replies are written back to back. Larger output is sent at once.
/// Otherwise the large outputs of all connections would be in memory at the same time.
pub(crate) const REPLIES_HELD_MAX: usize = 16 * 1024;

/// Maximum bytes of complete requests that are read ahead while the client is not reading earlier
/// replies.
pub(crate) const INPUT_AHEAD: usize = 256 * 1024;

/// How long a client may leave its pending replies entirely unread.
pub(crate) const OUTPUT_STALL: Duration = Duration::from_mins(1);

/// The read size in bytes of an idle connection.
pub(crate) const READ_SIZE_MIN: usize = 1024;

/// The read size in bytes of a connection that fills its buffer on every read.
pub(crate) const READ_SIZE_MAX: usize = 64 * 1024;

/// Connection buffers that have grown beyond this size are freed after use.
pub(crate) const BUFFER_KEPT_MAX: usize = 64 * 1024;

/// How long the node tries to send the reason to a refused connection.
pub(crate) const REFUSAL_TIMEOUT: Duration = Duration::from_millis(100);

/// How long a client may keep sending after it was refused. The node keeps the connection open
/// meanwhile, because a client reads the error reply only after it has sent its whole request.
pub(crate) const LINGER_MAX: Duration = Duration::from_secs(30);

/// How long a client may pause while its connection *lingers*: while the node discards the rest of
/// its request after refusing it.
pub(crate) const LINGER_IDLE: Duration = Duration::from_secs(1);

/// Maximum bytes that are read and discarded from a client while its connection lingers.
pub(crate) const LINGER_BYTES_MAX: u64 = REQUEST_BYTES_MAX as u64;

/// How long a client may take to authenticate, if it must: long enough for a person to type.
pub(crate) const CLIENT_LOGIN_TIMEOUT: Duration = Duration::from_mins(1);

/// How long a client may take for its TLS hello, and again for the rest of the handshake.
pub(crate) const CLIENT_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// A number of concurrent client TLS handshakes that every release accepts.
pub const CLIENT_HANDSHAKES_MAX: usize = 256;

/// How long a client's TLS hello may wait behind those of other clients.
pub(crate) const CLIENT_HANDSHAKE_QUEUE_TIMEOUT: Duration = Duration::from_secs(30);

/// At the client limit, a new connection may displace one that has not yet run a command as a
/// logged-in user, and is admitted while the displaced one is still closing. The client limit
/// divided by this number bounds how many displaced connections may be closing at a time.
pub(crate) const CLOSING_CLIENTS_DIVISOR: usize = 8;

/// The bytes of log lines that may wait for the log collector. Further lines are dropped.
pub(crate) const LOG_QUEUE_BYTES: usize = 1024 * 1024;

/// How long an exiting process waits for the log collector to take the queued lines.
pub(crate) const LOG_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest certificate file that is read, in bytes.
pub(crate) const CERTIFICATE_FILE_MAX: usize = 1024 * 1024;

/// Maximum certificates in one file.
pub(crate) const CERTIFICATES_MAX: usize = 256;

/// How long before a certificate expires the node starts to warn.
pub(crate) const CERTIFICATE_WARNING_PERIOD: Duration = Duration::from_hours(7 * 24);

/// How often the node repeats the warning about an expiring certificate.
pub(crate) const CERTIFICATE_WARNING_INTERVAL: Duration = Duration::from_hours(24);

/// Maximum passwords of one user, or lines of the password file: the current one, the next one, and
/// spares.
pub(crate) const PASSWORDS_MAX: usize = 8;

/// The longest ACL file or password file, in bytes.
pub(crate) const ACL_FILE_MAX: usize = 1024 * 1024;

/// The number of wrong passwords that one *source* (an IPv4 address, or an IPv6 /64 network) may
/// send within [`AUTH_FAILURE_WINDOW`] before it is throttled.
pub const AUTH_FAILURES_ALLOWED: u32 = 10;

/// The period over which wrong passwords are counted and their source is remembered.
pub(crate) const AUTH_FAILURE_WINDOW: Duration = Duration::from_mins(1);

/// How long the reply to a wrong password is delayed for a throttled client. Its connection is
/// closed after that reply.
pub(crate) const AUTH_FAILURE_DELAY: Duration = Duration::from_secs(1);

/// Maximum sources of wrong passwords that are remembered, about 100 bytes each.
pub(crate) const AUTH_FAILURE_SOURCES_MAX: usize = 1024;

/// Maximum sources that one report of wrong passwords names in the log. The wrong passwords of all
/// other sources are reported as one total.
pub(crate) const AUTH_FAILURE_LINES_MAX: usize = 8;

/// Maximum ACL selectors of one user. A request may be checked against each, and all are sent along
/// with each script.
pub(crate) const SELECTORS_MAX: usize = 128;

/// Maximum users in one file.
pub(crate) const USERS_MAX: usize = 1024;

/// The longest client name or client library name that a connection may set.
pub(crate) const CLIENT_NAME_MAX: usize = 1024;

const _: () = assert!(READ_SIZE_MAX <= BUFFER_KEPT_MAX);
const _: () = assert!(BATCH_REQUESTS_MAX.is_multiple_of(READ_AHEAD_MAX));
