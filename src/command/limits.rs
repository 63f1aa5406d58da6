//! The fixed limits of this crate, each with its reason.

// --- commands over many slots -------------------------------------------------------------------

/// Maximum bytes of a pattern, or of all patterns of one command. In the worst case, matching takes
/// the pattern length times the name length in steps. Typical prefixes have a few dozen bytes.
pub const PATTERN_MAX: usize = 1024;

// --- pub/sub ------------------------------------------------------------------------------------

/// Maximum bytes of a channel name.
pub(crate) const CHANNEL_MAX: usize = 1024;

/// Maximum total bytes of the patterns to which one client subscribes: 20,000 patterns of 200
/// bytes. An index finds the few that a message must be matched against.
pub const PATTERNS_MAX: usize = 4 * 1024 * 1024;

/// The part of that for *costly* patterns: those without literal text, or with more than
/// [`PATTERN_TAIL_MAX`] bytes after a `*`. Matching them takes a few milliseconds at worst.
pub const COSTLY_PATTERNS_MAX: usize = 16 * 1024;

/// Maximum bytes after the first `*` of a pattern that is not costly.
pub const PATTERN_TAIL_MAX: usize = 128;

/// Maximum channels and patterns to which one client subscribes. Redis has no such limit. A
/// WebSocket server with one channel per user needs some tens of thousands.
pub const SUBSCRIPTIONS_MAX: usize = 100_000;

// --- clients' requests and replies --------------------------------------------------------------

/// Maximum bytes of one slot's reply to a command, unless a value of `client.max_value_size` needs
/// more. Other commands on the slot's shard wait while the reply is built.
pub const SLOT_REPLY_MAX: usize = 64 * 1024 * 1024;

/// The factor by which a restored collection may exceed `client.max_value_size`. A compressed
/// payload can expand far more. The error of `RESTORE` names this number.
pub(crate) const RESTORE_SIZE_FACTOR: usize = 4;
