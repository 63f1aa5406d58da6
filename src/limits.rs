//! Every bound, with its reason and its relatives.
//!
//! A bound that an operator may want to move is a setting. The bounds here keep the process within
//! its means whatever its settings say.

use std::time::Duration;

// --- peers and lanes ----------------------------------------------------------------------------

/// The largest payload that travels in a lane; above it a call has its own stream. The crossover
/// was measured between 16 and 64 KiB.
pub const LANE_PAYLOAD_MAX: usize = 32 * 1024;

/// Calls of one lane that may wait for their answer: as many as some thousand clients send at once
/// with pipelines. Above it a call is answered *busy*.
pub(crate) const LANE_IN_FLIGHT_MAX: usize = 32 * 1024;

/// Bytes that one lane may hold before they are written; above it a call is answered *busy*.
pub(crate) const LANE_QUEUED_MAX: usize = 8 * 1024 * 1024;

/// Bytes of answers that one lane may hold; above it no more requests are read.
pub(crate) const LANE_ANSWERS_MAX: usize = 1024 * 1024;

/// The largest payload of a call, on a stream of its own: a value, its key, and some frame.
pub(crate) const CALL_PAYLOAD_MAX: usize = 520 * 1024 * 1024;

/// The largest message of a bulk stream: one batch of records, or one record with a large value.
pub(crate) const BULK_MESSAGE_MAX: usize = CALL_PAYLOAD_MAX;

/// The age at which a request is stale: its caller has long given it up.
pub(crate) const REQUEST_STALE: Duration = Duration::from_secs(10);

/// The age, since it was read, at which a message of a bulk stream is stale. Where the receiver is
/// slow several wait, each for its turn.
pub(crate) const BULK_STALE: Duration = Duration::from_secs(30);

/// Scripts that may wait for others or for their own thread; above it one is answered *busy*.
pub(crate) const SCRIPTS_WAITING_MAX: usize = 1024;

/// Messages that wait in each direction of a bulk stream.
pub(crate) const BULK_QUEUE_MAX: usize = 8;

const _: () = assert!(LANE_PAYLOAD_MAX < LANE_ANSWERS_MAX && LANE_PAYLOAD_MAX < LANE_QUEUED_MAX);

/// Bytes of commands that are sent to a node together, and of one that may be among them.
pub(crate) const BUNDLE_MAX: usize = 16 * 1024;
/// See [`BUNDLE_MAX`].
pub(crate) const BUNDLE_PART_MAX: usize = 4 * 1024;

const _: () = assert!(BUNDLE_MAX + 2 * BUNDLE_PART_MAX < LANE_PAYLOAD_MAX);

// --- replication, syncs and repair --------------------------------------------------------------

/// Bytes of a replication batch at which it is closed; one larger item travels alone.
pub(crate) const REPLICATION_BATCH_MAX: usize = 30 * 1024;

/// Bytes that wait in one replication queue; above it the queue is dropped and its slots become
/// dirty. There is one queue for each store shard and peer.
pub const REPLICATION_QUEUE_MAX: usize = 4 * 1024 * 1024;

/// Bytes of a collection above which a copy that lacks it gets it in parts.
pub(crate) const WHOLE_MAX: usize = 256 * 1024;

/// Bytes at which such a part is closed. One part is under way at a time.
pub(crate) const PART_BYTES: usize = 128 * 1024;

/// Writes that wait until a replica has all parts of a collection.
pub(crate) const UNFINISHED_MAX: usize = 4_096;

/// How long a node keeps the parts of a collection while no further one comes.
pub(crate) const PARTS_PATIENCE: Duration = Duration::from_secs(10);

/// How long a batch is repeated to a peer that is not gone before it is given up: longer than a
/// lost packet or a reconnect, shorter than a client waits.
pub(crate) const REPLICATION_PATIENCE: Duration = Duration::from_millis(1_500);

/// Bytes of a message of a sync at which it is closed.
pub(crate) const SYNC_MESSAGE_BYTES: usize = 64 * 1024;

/// Entries that a sync or a repair reads under one hold of a shard lock.
pub(crate) const WALK_STEP: usize = 256;

/// Entries that one `List` answer holds.
pub(crate) const LIST_MAX: usize = 2048;

/// How long nodes wait for each other's slot reports.
pub(crate) const REPORT_TIMEOUT: Duration = Duration::from_millis(300);

/// A node whose own last tick is older than this was stopped, or its machine was. Others may have
/// taken its primary roles meanwhile.
pub(crate) const TICK_LATE: Duration = Duration::from_secs(1);

/// How long a member has to answer a ping before it counts as unreachable. The way through another
/// member is included.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_millis(200);

/// How long it has to answer the ping of a witness, whose answer must be back in time.
pub(crate) const PING_TIMEOUT: Duration = Duration::from_millis(150);

/// Members through which one that does not answer is pinged.
pub(crate) const PING_WITNESSES: usize = 3;

/// How long a write waits for a failover: for a round under way, the pings, and a round.
pub(crate) const FAILOVER_PATIENCE: Duration = Duration::from_secs(1);

const _: () = assert!(PING_TIMEOUT.as_millis() < PROBE_TIMEOUT.as_millis());

/// How often a node looks whether something must move, when nothing tells it to.
pub(crate) const RECONCILE_INTERVAL: Duration = Duration::from_secs(1);

const _: () = assert!(REPLICATION_BATCH_MAX < LANE_PAYLOAD_MAX);

// --- commands under way -------------------------------------------------------------------------

/// Commands may take one part in this many of the memory budget beside it for large values on their
/// way.
pub(crate) const WORKSPACE_PART: u64 = 8;

/// Bytes that they may take at least: some megabytes for each of a dozen clients, or one value of
/// the largest size.
pub(crate) const WORKSPACE_MIN: usize = 64 * 1024 * 1024;

// --- commands over many slots -------------------------------------------------------------------

/// Parts of one fan-out that are under way at a time.
pub(crate) const FAN_OUT_MAX: usize = 512;

/// Keys of one command that are looked at without a pause, or under one hold of a shard lock.
pub(crate) const FAN_OUT_STEP: usize = 4096;

/// Keys of a transaction that only reads, up to which it sees them at one moment. One with more is
/// a pipeline for speed, and would seldom find all of them unchanged.
pub(crate) const MOMENT_KEYS_MAX: usize = 128;

/// How often such a transaction reads while others change its keys. Then its last replies stand.
pub(crate) const MOMENT_TRIES_MAX: usize = 4;
/// Keys after which a `MULTI` without `WATCH` commits and goes on in a new transaction, so that a
/// bulk load holds few locks at a time. A script does the same after its first `SCAN` or `KEYS`.
pub(crate) const ATOMIC_KEYS_MAX: usize = 16 * 1024;
/// Keys that a script may touch and changes that it may make, together. The changes of a slot are
/// applied under one lock.
pub(crate) const SCRIPT_CHANGES_MAX: usize = 400_000;
/// Messages that a script may publish. Each is sent to all members when the script ends.
pub(crate) const SCRIPT_MESSAGES_MAX: usize = 64 * 1024;
/// Bytes that the draft of a transaction may take, however large the workspace is. Its writes to a
/// slot must fit one call.
pub(crate) const DRAFT_BYTES_MAX: usize = 512 * 1024 * 1024;
const _: () = assert!(DRAFT_BYTES_MAX < CALL_PAYLOAD_MAX);
/// Transactions over several slots that one node coordinates at a time. Others wait.
pub(crate) const TRANSACTIONS_MAX: usize = 1024;
/// Requests of other nodes that wait for locks at one node. Each may occupy a call.
pub(crate) const TICKETS_MAX: usize = 3 * 1024;
const _: () = assert!(TICKETS_MAX < SERVED_LATER_MAX);

/// Keys that one `SCAN` call looks at, whatever its `COUNT` says.
pub(crate) const SCAN_COUNT_MAX: usize = 65_536;

/// Bytes of the names on one page of a walk, the last one not counted: a node holds one page of
/// each other one.
pub(crate) const KEYS_PAGE_BYTES: usize = 64 * 1024;

/// Bytes of a pattern, or of all that one command brings. To compare one with a name takes as many
/// steps as both lengths multiplied, at worst; prefixes that applications use have some dozen
/// bytes.
pub(crate) const PATTERN_MAX: usize = 1024;

/// Bytes for the names of hashes with fields that end, of which a node remembers when. The others
/// are found by a walk over all entries.
pub(crate) const ENDS_BYTES: usize = 8 * 1024 * 1024;

// --- channels -----------------------------------------------------------------------------------

/// Bytes of a channel's name.
pub(crate) const CHANNEL_MAX: usize = 1024;

/// Bytes of the patterns to which one client listens. Each message is compared with them under a
/// lock: some milliseconds at worst.
pub(crate) const PATTERNS_MAX: usize = 16 * 1024;

/// Bytes of messages that wait for one client, where `client.output_buffer_limit` allows more; as
/// in Redis (`client-output-buffer-limit pubsub`).
pub(crate) const MAILBOX_MAX: usize = 32 * 1024 * 1024;

/// Channels and patterns to which one client listens. Redis has no such limit; a server of
/// websockets that has a channel for each user comes to some ten thousand.
pub(crate) const SUBSCRIPTIONS_MAX: usize = 100_000;

/// Bytes of the names of channels that a node tells another.
pub(crate) const CHANNEL_NAMES_BYTES: usize = 64 * 1024 * 1024;

// --- ring ---------------------------------------------------------------------------------------

/// Points on the ring at most, over all members and weights: 16 MiB of tokens. Where weights and
/// `virtual_nodes` ask for more, every member gets fewer points per unit of weight.
pub(crate) const RING_TOKENS_MAX: u32 = 1 << 20;

// --- clients' requests and replies --------------------------------------------------------------

/// The longest inline request, and the longest line that announces a length; as in Redis. Short for
/// the fuzzer, which would not come that far.
pub(crate) const REQUEST_LINE_MAX: usize = if cfg!(fuzzing) { 64 } else { 64 * 1024 };

/// Arguments of one request. Redis takes two thousand millions; a cache has no use for more than
/// a million, and each costs 8 bytes before its command is known.
pub(crate) const REQUEST_ARGS_MAX: usize = 1024 * 1024;

/// Bytes of one request, all its arguments together; as in Redis (`client-query-buffer-limit`).
pub(crate) const REQUEST_BYTES_MAX: usize = 1024 * 1024 * 1024;

/// Arguments of a request before a client has authenticated; as in Redis.
pub(crate) const REQUEST_ARGS_MAX_BEFORE_AUTH: usize = 10;

/// The longest argument before a client has authenticated; as in Redis.
pub(crate) const REQUEST_BULK_MAX_BEFORE_AUTH: usize = 16 * 1024;

/// Bytes that a reply may always have, however many wait for the client to read them: a write that
/// was done can say so.
pub(crate) const REPLY_ROOM_MIN: usize = 8 * 1024;

/// Bytes that one slot answers to a command, or as many as the largest value has: other commands on
/// the slot's shard wait meanwhile.
pub(crate) const SLOT_REPLY_MAX: usize = 64 * 1024 * 1024;

/// Names of commands that `COMMAND INFO` and `DOCS` answer at a time: three times as many as there
/// are. Each takes some kilobytes.
pub(crate) const COMMAND_NAMES_MAX: usize = 1024;

/// How deep a decoded reply may be nested: CLUSTER SHARDS needs four.
pub(crate) const REPLY_DEPTH_MAX: usize = 32;

const _: () = assert!(REQUEST_BYTES_MAX < u32::MAX as usize);

// --- gossip and membership ----------------------------------------------------------------------

/// The largest gossip datagram, envelope included: it fits an Ethernet frame with room for a
/// tunnel's headers, so it is never fragmented.
pub const GOSSIP_DATAGRAM_MAX: usize = 1400;

/// Keys in the gossip key ring: rotation needs two, and a third while two rotations overlap.
pub(crate) const GOSSIP_KEYS_MAX: usize = 8;

/// Processes whose packet counters are remembered against replay, about 300 bytes each. Above it
/// the one that sent nothing for longest is forgotten.
pub(crate) const GOSSIP_SENDERS_MAX: usize = 4096;

/// Nodes whose removal from the ring is remembered.
pub(crate) const REMOVED_NOTICES_MAX: usize = 4096;

/// Members that a node alone announces itself to in one round.
pub(crate) const ANNOUNCE_FANOUT: usize = 8;

/// Members that a node keeps records and metadata of; above it new ones are not taken in.
pub(crate) const MEMBERS_MAX: usize = 10_000;

/// Starters that a node which looks for a cluster remembers.
pub(crate) const STARTERS_MAX: usize = 1024;

/// Addresses of one seed's name that are asked.
pub(crate) const SEED_ADDRESSES_MAX: usize = 16;

/// Commands and peers' requests that wait for the membership task.
pub(crate) const MEMBER_COMMANDS_MAX: usize = 1024;

/// Calls of the membership task that may be under way; above it new ones are left to the next
/// round.
pub(crate) const MEMBER_CALLS_MAX: usize = 64;

/// Datagrams that the membership task takes in before it looks at anything else.
pub(crate) const DATAGRAM_BATCH: usize = 256;

/// Members that a node exchanges its state with at once after it joined or changed cluster facts.
pub(crate) const PUSH_PULL_FANOUT: usize = 8;

const _: () = assert!(GOSSIP_SENDERS_MAX >= 2 * 1000, "a restart of all members must fit");

// --- admin HTTP ---------------------------------------------------------------------------------

/// Connections of admin HTTP, over TCP and on the socket each. Scrapers and a few open status pages
/// need a dozen. Over TCP the oldest gives way to one more.
pub(crate) const ADMIN_CONNECTIONS_MAX: usize = 128;

/// How long a client of admin HTTP may take for the head of a request; an idle connection ends
/// then too.
pub(crate) const ADMIN_HEAD_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a connection over TCP lives, whatever it does: a client that does not read an answer is
/// cut off then. A scraper connects anew.
pub(crate) const ADMIN_CONNECTION_TIMEOUT: Duration = Duration::from_mins(1);

/// How long large answers of one kind may be made without a rest. Then the last one is given again
/// until as much time has passed: a flood of readers takes half of admin's thread.
pub(crate) const ADMIN_ANSWERS_SPAN: Duration = Duration::from_secs(1);

/// Bytes of large answers of one kind that clients have not read yet; above it none is made.
pub(crate) const ADMIN_ANSWERS_MAX: usize = 16 * 1024 * 1024;

/// The largest body of an action, in bytes.
pub(crate) const ADMIN_BODY_MAX: usize = 64 * 1024;

/// The longest path of a unix socket: 108 bytes with the closing zero on Linux.
pub(crate) const UNIX_PATH_MAX: usize = 107;

/// Free bytes of disk that a start needs: the node file and the key ring are written beside their
/// predecessors.
pub(crate) const DISK_RESERVE: u64 = 256 * 1024;

// --- store --------------------------------------------------------------------------------------

/// Shards of a store: 64 locks are enough that threads seldom meet, and more of them cost memory.
pub(crate) const STORE_SHARDS_MAX: usize = 64;

/// Entries of one part of a slot: what a hash table of 1,024 buckets holds. The longest stretch
/// that a sweep, a page of a scan or a split works on under one lock.
pub(crate) const STORE_PART_MAX: usize = 896;

/// Bytes of the allocations that pages are cut from. From 32 MiB on glibc maps every allocation by
/// itself, whatever was freed before; musl does from far less.
pub(crate) const STORE_SLAB: usize = 33 * 1024 * 1024;

/// Bytes of the budget for each shard at least: [`STORE_SHARD_PAGES`] of 8 KiB.
pub(crate) const STORE_SHARD_MIN: u64 = 1024 * 1024;

/// Pages of a shard at least, where its share of the budget allows them: with fewer the order of
/// the eviction suffers.
pub(crate) const STORE_SHARD_PAGES: u64 = 128;

/// The smallest and the largest page, in bytes.
pub(crate) const STORE_PAGE_MIN: usize = 2 * 1024;
/// See [`STORE_PAGE_MIN`]; an entry's place in its page has 16 bits.
pub(crate) const STORE_PAGE_MAX: usize = 64 * 1024;

/// How many slots one round of the reconciler takes in from each replica whose copy differs, before
/// this node becomes their primary.
pub(crate) const PULLS_AT_ONCE: usize = 256;

/// How long a tombstone is kept at least.
pub(crate) const TOMBSTONE_AGE_MIN: Duration = Duration::from_mins(1);

/// The longest wait of a node with an outdated snapshot for its former members: time for the hosts
/// of a cluster to boot. The node serves nothing meanwhile.
pub(crate) const FORMER_MEMBERS_WAIT_MAX: Duration = Duration::from_mins(10);

/// The number of unused snapshot files at which a node writes no further snapshot. Each can be as
/// large as the memory limit, and the node never removes one.
pub(crate) const UNUSED_SNAPSHOTS_MAX: usize = 3;

/// Tombstones older than a minute that wait for absent replicas take one part in this many of the
/// budget at most.
pub(crate) const TOMBSTONES_PART: u64 = 8;

/// Deletes of keys that are not there are refused while all tombstones take more than one part in
/// this many of the budget.
pub(crate) const TOMBSTONES_MAX_PART: u64 = 4;

/// Times that a write tries to reserve its room: other writes may take what was made for it.
pub(crate) const ROOM_TRIES_MAX: usize = 16;

/// Entries of a page that one step of the eviction goes over.
pub(crate) const STORE_EVICT_STEP: usize = 8;

/// Steps of one small write towards the soft limit, at most; the limit itself is always kept.
pub(crate) const STORE_EVICT_STEPS: usize = 16;

// --- transport ----------------------------------------------------------------------------------

/// Large calls that one lane may have under way: each holds its whole payload. Below the number of
/// streams that a peer accepts (`TRANSPORT_STREAMS`).
pub(crate) const LARGE_CALLS_MAX: usize = 32;

/// How long a payload that travels on a stream of its own may stand still. Its whole time has no
/// bound: 512 MiB take seconds on a fast network and minutes on a slow one.
pub(crate) const TRANSFER_STALL: Duration = Duration::from_secs(2);

/// The slowest that a large value travels, in bytes per second: whoever waits for its copies waits
/// as much longer.
pub(crate) const TRANSFER_RATE_MIN: u64 = 4 * 1024 * 1024;

/// Requests of one lane that may be answered later at a time; above it the lane is not read.
pub(crate) const SERVED_LATER_MAX: usize = 4096;

/// Streams that a peer may have open on one connection, in each direction.
pub(crate) const TRANSPORT_STREAMS: u32 = 64;

/// Bytes that a lane writes at a time; more waits for the next round.
pub(crate) const LANE_FLUSH_MAX: usize = 256 * 1024;

/// Bytes for which a lane makes room before it reads.
pub(crate) const LANE_READ_BUFFER: usize = 64 * 1024;

/// Handshakes under way; above it a dialler is not answered and tries again.
pub(crate) const HANDSHAKES_MAX: usize = 256;

/// Handshakes under way above which a dialler must first prove its address.
pub(crate) const HANDSHAKES_BEFORE_RETRY: usize = 32;

/// Connections that peers may have open to this node: 1,000 members with four lanes each, and
/// bulk; measured, each costs 38 KiB.
pub(crate) const PEER_CONNECTIONS_MAX: usize = 8192;

/// Bytes that diallers may send before their handshake is taken up, all together.
pub(crate) const INCOMING_BUFFER_TOTAL: u64 = 8 * 1024 * 1024;

/// Connections that wait for a thread to take them.
pub(crate) const ACCEPT_QUEUE_MAX: usize = 64;

/// The buffers that UDP sockets of the transport ask for. With the default of 208 KiB, QUIC loses
/// packets even on loopback.
pub(crate) const UDP_BUFFER: usize = 4 * 1024 * 1024;

/// Bytes of one stream that may be on the way; also what a slow reader may make the sender hold.
pub(crate) const STREAM_WINDOW: u32 = 2 * 1024 * 1024;

/// Bytes of one connection that may be on the way, in each direction. Not above `UDP_BUFFER`.
pub(crate) const CONNECTION_WINDOW: u32 = 4 * 1024 * 1024;

const _: () = assert!(LARGE_CALLS_MAX < TRANSPORT_STREAMS as usize);
const _: () = assert!(WAITING_AFAR_MAX * 2 <= SERVED_LATER_MAX);
const _: () = assert!(CONNECTION_WINDOW as usize <= UDP_BUFFER);
const _: () = assert!(CONNECTION_WINDOW as u64 / TRANSFER_RATE_MIN < TRANSFER_STALL.as_secs());
const _: () = assert!(HANDSHAKES_BEFORE_RETRY < HANDSHAKES_MAX);

// --- what happens to keys ---------------------------------------------------------------------

/// Bytes of events that a node keeps for those who read them.
pub(crate) const EVENTS_MAX: usize = 4 * 1024 * 1024;
/// Bytes of events at which an answer ends.
pub(crate) const EVENTS_READ_MAX: usize = 48 * 1024;
/// Events that wait for a program which embeds a node. It misses some if it takes them too slowly.
pub(crate) const FEED_MAX: usize = 4096;
/// Commands that may wait at a node until there is something for them to take.
pub(crate) const WAITING_MAX: usize = 65_536;
/// How many of them may be of clients of one other node: each has a place in its lane.
pub(crate) const WAITING_AFAR_MAX: usize = 2_048;
/// Prefixes of which a client may want to hear.
pub(crate) const PREFIXES_MAX: usize = 1_000;
/// Bytes of one of them.
pub(crate) const PREFIX_MAX: usize = 1_024;
/// Bytes that a node remembers of the keys that clients keep themselves.
pub(crate) const TRACKED_MAX: usize = 64 * 1024 * 1024;

// --- connections of clients ---------------------------------------------------------------------

/// Requests that a connection runs before it writes their replies.
pub(crate) const BATCH_REQUESTS_MAX: usize = 1024;

/// Commands of a transaction. Those on one slot run under one lock, some microseconds each.
pub(crate) const TRANSACTION_MAX: usize = 100_000;

/// How long a connection runs requests, or a node those of a peer, before others have their turn on
/// the thread.
pub(crate) const BATCH_TIME: Duration = Duration::from_millis(10);

/// Commands, and parts of commands on keys of several slots, that a connection has under way before
/// it waits for their replies. One request may pass it.
pub(crate) const BATCH_PARTS_MAX: usize = 16 * 1024;

/// Replies that a new connection may wait for at a time, before it is known how large they are.
pub(crate) const UNDER_WAY_FIRST: usize = 32;

/// Requests that are read ahead of the one that runs. Measured: 16 are enough for the processor to
/// fetch memory for all at once; more gain nothing.
pub(crate) const READ_AHEAD_MAX: usize = 16;

/// Bytes of replies at which a connection stops starting requests and writes.
pub(crate) const BATCH_REPLY_BYTES: usize = 256 * 1024;

/// Bytes of replies that wait until the other connections of their thread have run. More leave at
/// once: all connections would hold theirs at the same time.
pub(crate) const REPLIES_HELD_MAX: usize = 16 * 1024;

/// Bytes of whole requests that are read while the client does not take the replies of earlier
/// ones.
pub(crate) const INPUT_AHEAD: usize = 256 * 1024;

/// How long a client may take nothing of the replies that wait for it.
pub(crate) const OUTPUT_STALL: Duration = Duration::from_mins(1);

/// Room for one read of a connection that is idle, and of one that fills its room every time.
pub(crate) const READ_ROOM: (usize, usize) = (1024, 64 * 1024);

/// Buffers of a connection that have grown beyond this are given back after use.
pub(crate) const BUFFER_KEPT_MAX: usize = 64 * 1024;

/// How long a refused connection may take to be told why.
pub(crate) const REFUSAL_TIMEOUT: Duration = Duration::from_millis(100);

/// How long a client may go on sending after it was refused, and how long it may pause meanwhile:
/// it reads the reason only once it has sent its request.
pub(crate) const PARTING_TIMEOUT: (Duration, Duration) =
    (Duration::from_secs(30), Duration::from_secs(1));

/// Bytes that are taken from it then, and thrown away.
pub(crate) const PARTING_BYTES_MAX: u64 = REQUEST_BYTES_MAX as u64;

/// How long a client may take to log in where that is needed: as long as someone who types it.
pub(crate) const CLIENT_LOGIN_TIMEOUT: Duration = Duration::from_mins(1);

/// How long the TLS handshake of a client may take, its first word included.
pub(crate) const CLIENT_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// TLS handshakes of clients under way at once: each costs about a millisecond of a shard thread,
/// so that with more of them all would take too long.
pub const CLIENT_HANDSHAKES_MAX: usize = 256;

/// How long a handshake has its place at least while others wait: some round trips over a long way.
pub(crate) const CLIENT_HANDSHAKE_GRACE: Duration = Duration::from_secs(1);

/// One part in this many of all clients may be about to go while others have their places already.
pub(crate) const LEAVING_PART: usize = 8;

/// The longest file of certificates that is read, and how many certificates one may hold.
pub(crate) const CERTIFICATE_FILE_MAX: usize = 1024 * 1024;

/// Certificates in one file.
pub(crate) const CERTIFICATES_MAX: usize = 256;

/// How long before the end of a certificate the log begins to warn of it, and how often it does.
pub(crate) const CERTIFICATE_WARNING: (Duration, Duration) =
    (Duration::from_hours(7 * 24), Duration::from_hours(24));

/// Passwords of one user, or lines of the password file: one in use, one to come, and some spare.
pub(crate) const PASSWORDS_MAX: usize = 8;

/// The longest file of users or passwords.
pub(crate) const ACL_FILE_MAX: u64 = 1024 * 1024;

/// Wrong passwords that one source may give in [`GUESSES_SPAN`] before it counts as guessing.
pub const GUESSES_FREE: u32 = 10;

/// The span for which wrong passwords are counted, and their source remembered.
pub(crate) const GUESSES_SPAN: Duration = Duration::from_mins(1);

/// How long a client that guesses passwords waits for the answer to a wrong one. Its connection
/// ends with that answer.
pub(crate) const GUESS_PAUSE: Duration = Duration::from_secs(1);

/// Sources of wrong passwords that are remembered, about 100 bytes each.
pub(crate) const GUESS_SOURCES_MAX: usize = 1024;

/// Sources of wrong passwords that the log names at a time.
pub(crate) const GUESS_LINES_MAX: usize = 8;

/// Users in one file.
pub(crate) const USERS_MAX: usize = 1024;

/// The longest name or library name that a connection may give itself.
pub(crate) const CLIENT_NAME_MAX: usize = 1024;

const _: () = assert!(READ_ROOM.1 <= BUFFER_KEPT_MAX);
const _: () = assert!(BATCH_REQUESTS_MAX.is_multiple_of(READ_AHEAD_MAX));
