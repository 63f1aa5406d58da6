//! The fixed limits of this crate, each with its reason.

use std::time::Duration;

/// Maximum admin HTTP connections, counted separately for TCP and the Unix socket. Scrapers and a
/// few open status pages need a dozen. Over TCP, a new connection displaces the oldest.
pub(crate) const ADMIN_CONNECTIONS_MAX: usize = 128;

/// How long an admin HTTP client may take to send a request head. An idle connection is closed
/// after the same time.
pub(crate) const ADMIN_HEAD_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum lifetime of an admin HTTP connection over TCP, active or not. This disconnects
/// clients that do not read their response. A scraper reconnects.
pub(crate) const ADMIN_CONNECTION_TIMEOUT: Duration = Duration::from_mins(1);

/// How long saving, loading or handing over may make no progress. It outlasts a failover.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// How long large responses of one kind may be generated without a pause. After that, each new one
/// is followed by a pause as long as it took to generate, during which it is reused. A flood of
/// readers therefore takes at most half of the admin thread.
pub(crate) const ADMIN_RESPONSE_BURST: Duration = Duration::from_secs(1);

/// Maximum unread bytes of large responses of one kind. Above it, no new one is generated.
pub(crate) const ADMIN_RESPONSES_MAX: usize = 16 * 1024 * 1024;

/// The largest request body of an admin action, in bytes.
pub(crate) const ADMIN_BODY_MAX: usize = 64 * 1024;

/// Free disk space in bytes that a node needs to start. The node file and the key ring are written
/// next to their previous versions, so replacing them needs free space.
pub const DISK_RESERVE: u64 = 256 * 1024;

/// The most snapshot files that a node sets aside. Each can be as large as the memory limit.
pub const UNUSED_SNAPSHOTS_MAX: usize = 3;

/// The number of a shard thread's incoming lanes that get a socket of their own. The thread of the
/// peer port reads for the others.
pub(crate) const LANE_SOCKETS_MAX: usize = 256;

/// The number of shard threads that keep freed buffers indefinitely, a few megabytes each.
pub(crate) const MEMORY_KEEPING_THREADS: usize = 4;

/// The interval at which the other shard threads release theirs.
pub(crate) const MEMORY_RELEASE_INTERVAL: Duration = Duration::from_millis(500);

/// How long before a certificate expires the node starts to warn.
pub const CERTIFICATE_WARNING_PERIOD: Duration = Duration::from_hours(7 * 24);

/// How often the node repeats the warning about an expiring certificate.
pub(crate) const CERTIFICATE_WARNING_INTERVAL: Duration = Duration::from_hours(24);
