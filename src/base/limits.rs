//! Fixed limits, each with its reason. Compile-time assertions tie related limits together.
//!
//! A limit that an operator may want to change is a setting instead. The limits here bound the
//! resource use of the process regardless of its settings.

// --- peers and lanes ----------------------------------------------------------------------------

/// The largest payload sent in a lane; a larger call gets its own stream. In measurements, a
/// separate stream becomes the better choice between 16 and 64 KiB.
pub const LANE_PAYLOAD_MAX: usize = 32 * 1024;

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
pub const REQUEST_ARGS_MAX: usize = 1024 * 1024;

/// Maximum bytes of one request, with all its arguments; as in Redis (`client-query-buffer-limit`).
pub const REQUEST_BYTES_MAX: usize = 1024 * 1024 * 1024;

/// Maximum arguments of a request before a client has authenticated; as in Redis.
pub(crate) const REQUEST_ARGS_MAX_BEFORE_AUTH: usize = 10;

/// The longest argument before a client has authenticated; as in Redis.
pub(crate) const REQUEST_BULK_MAX_BEFORE_AUTH: usize = 16 * 1024;

/// The reply size in bytes that is always allowed, however much output is unsent. A completed write
/// can therefore always be acknowledged.
pub const REPLY_LIMIT_MIN: usize = 8 * 1024;

/// Maximum nesting depth of a decoded reply. `CLUSTER SHARDS` needs four.
pub(crate) const REPLY_DEPTH_MAX: usize = 32;

const _: () = assert!(REQUEST_BYTES_MAX < u32::MAX as usize);

// --- admin HTTP ---------------------------------------------------------------------------------

/// The longest path of a Unix socket, without the terminating zero.
pub const UNIX_PATH_MAX: usize = if cfg!(target_os = "linux") { 107 } else { 103 };

// --- client connections -------------------------------------------------------------------------

/// Maximum requests parsed ahead of the running one. In measurements, the processor could prefetch
/// memory for 16 requests at once, and a larger number gained nothing.
pub const READ_AHEAD_MAX: usize = 16;

/// The size in bytes from which `GET` sends a value from the store, without a copy.
pub const LENT_VALUE_MIN: usize = 256 * 1024;

/// Connection buffers that have grown beyond this size are freed after use.
pub const BUFFER_KEPT_MAX: usize = 64 * 1024;

/// The capacity in bytes of the largest empty buffer that a connection keeps.
pub const IDLE_BUFFER_MAX: usize = 1024;

/// A number of concurrent client TLS handshakes that every release accepts.
pub const CLIENT_HANDSHAKES_MAX: usize = 256;

/// The longest certificate file that is read, in bytes.
pub const CERTIFICATE_FILE_MAX: usize = 1024 * 1024;

/// Maximum certificates in one file.
pub const CERTIFICATES_MAX: usize = 256;

/// The highest `client.max_value_size`, which is also the limit of Redis. An error names the
/// setting only up to this size: beyond it, raising the setting would not help.
pub const VALUE_SIZE_MAX: usize = 512 * 1024 * 1024;

// --- threads ------------------------------------------------------------------------------------

/// The stack size of a thread. Script calls may nest 200 deep, which takes 3 MiB in an unoptimized
/// build. Only the used part of a stack occupies memory.
pub const THREAD_STACK: usize = 8 * 1024 * 1024;
