//! The fixed limits of this crate, each with its reason.

use std::time::Duration;

use chickadee_base::limits::{BUFFER_KEPT_MAX, READ_AHEAD_MAX, REQUEST_BYTES_MAX};

/// Maximum command names in one `COMMAND INFO` or `COMMAND DOCS`: three times the number of
/// commands. The reply for each takes a few kilobytes.
pub(crate) const COMMAND_NAMES_MAX: usize = 1024;

/// Maximum nodes for which an error reply gives the reason. It only names the others.
pub(crate) const FAULTS_EXPLAINED_MAX: usize = 4;

/// Maximum entries in the slow log for one `MULTI`, so that it does not displace all others.
pub(crate) const SLOW_QUEUED_MAX: usize = 16;

/// The same for each command name, so that many `SET`s do not hide one `SORT`.
pub(crate) const SLOW_QUEUED_PER_NAME_MAX: usize = 4;

/// Maximum key prefixes that a client may track.
pub(crate) const PREFIXES_MAX: usize = 1_000;
/// Maximum bytes of one tracked prefix.
pub(crate) const PREFIX_MAX: usize = 1_024;

/// Maximum requests that a connection runs before it writes their replies.
pub(crate) const BATCH_REQUESTS_MAX: usize = 1024;

/// Maximum commands in a `MULTI`. Those on one slot run under one lock, a few microseconds each.
pub(crate) const TRANSACTION_MAX: usize = 100_000;

/// Maximum commands and parts of multi-slot commands that a connection has in flight before it
/// waits for their replies. A single request may exceed it.
pub(crate) const BATCH_PARTS_MAX: usize = 16 * 1024;

/// The initial limit on the number of replies that a connection awaits at a time. The limit adapts
/// to the size of the replies once some have arrived.
pub(crate) const IN_FLIGHT_INITIAL: usize = 32;

/// Maximum bytes of replies that a connection plans to await at a time. A peer has no more in
/// flight.
pub(crate) const AWAITED_BYTES_MAX: usize = chickadee_peer::limits::CONNECTION_WINDOW as usize;

/// Replies that were fetched ahead may exceed `client.buffers_limit` by this multiple of it. By
/// default, that is the transient memory of four peers, which bounds their answers.
pub(crate) const SPARED_FACTOR: u64 = 2;

/// The bytes by which they may always exceed it: the least transient memory of four peers.
pub(crate) const SPARED_BYTES_MIN: u64 = 256 * 1024 * 1024;

/// The read-aheads of `READ_AHEAD_MAX` requests that all pipelines of a node together may have in
/// flight to other nodes. Each connection may also have one read-ahead that does not count.
pub(crate) const PIPELINE_WINDOW_READ_AHEADS: usize = 256;

/// The size in bytes of buffered replies at which a connection stops starting requests, and sends
/// those replies.
pub(crate) const BATCH_REPLY_BYTES: usize = 256 * 1024;

/// Maximum bytes of replies that a connection holds back until the other connections of the thread
/// have run, so that their replies are written back to back. Larger output is sent at once.
/// Otherwise the large outputs of all connections would be in memory at the same time.
pub(crate) const REPLIES_HELD_MAX: usize = 16 * 1024;

/// Maximum bytes of complete requests that are read ahead while the client is not reading earlier
/// replies.
pub const INPUT_AHEAD: usize = 256 * 1024;

/// How long a client may read nothing and still count as a reader. The socket shows its progress
/// only in steps of up to a megabyte or two.
pub(crate) const READER_PAUSE_MAX: Duration = Duration::from_secs(5);

/// How long a client may leave its pending replies entirely unread.
pub(crate) const OUTPUT_STALL: Duration = Duration::from_mins(1);

/// The time after its last request within which a client that closes has not waited for the reply.
pub(crate) const PROMPT_CLOSE_MAX: Duration = Duration::from_millis(100);

/// The size in bytes from which a reply is written from its own buffer. Copying a shorter one costs
/// less than another part of a write.
pub(crate) const UNCOPIED_REPLY_MIN: usize = 4 * 1024;

/// The most buffers in one write to a client: enough for a batch of such replies.
pub(crate) const WRITE_PARTS_MAX: usize = BATCH_REPLY_BYTES / UNCOPIED_REPLY_MIN;

/// The read size in bytes of an idle connection.
pub(crate) const READ_SIZE_MIN: usize = chickadee_base::limits::IDLE_BUFFER_MAX;

/// The read size in bytes of a connection that fills its buffer on every read.
pub(crate) const READ_SIZE_MAX: usize = 64 * 1024;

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

/// How long a client's TLS hello may wait behind those of other clients.
pub(crate) const CLIENT_HANDSHAKE_QUEUE_TIMEOUT: Duration = Duration::from_secs(30);

/// At the client limit, a new connection may displace one that has not yet run a command as a
/// logged-in user, and is admitted while the displaced one is still closing. The client limit
/// divided by this number bounds how many displaced connections may be closing at a time.
pub const CLOSING_CLIENTS_DIVISOR: usize = 8;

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
pub const AUTH_FAILURE_DELAY: Duration = Duration::from_secs(1);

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

/// The longest name of a stored user, in bytes.
pub(crate) const USER_NAME_MAX: usize = 256;

/// Maximum bytes of the rules of a stored user. A shard thread parses them.
pub(crate) const USER_RULES_BYTES_MAX: usize = 64 * 1024;

/// Maximum names in one `ACL DELUSER`. They travel to every node in one call.
pub(crate) const DELETED_NAMES_MAX: usize = 16 * 1024;

/// The longest client name or client library name that a connection may set.
pub(crate) const CLIENT_NAME_MAX: usize = 1024;

const _: () = assert!(BATCH_REPLY_BYTES <= AWAITED_BYTES_MAX);
const _: () = assert!(READ_SIZE_MAX <= BUFFER_KEPT_MAX);
const _: () = assert!(BATCH_REQUESTS_MAX.is_multiple_of(READ_AHEAD_MAX));
