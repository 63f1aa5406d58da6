//! Command errors. Where Redis has the same error, the text matches it byte for byte.

use chickadee_base::limits::VALUE_SIZE_MAX;
use chickadee_base::resp::{Encoder, errors};
use thiserror::Error;

use crate::limits::{
    CHANNEL_MAX, COSTLY_PATTERNS_MAX, PATTERN_MAX, PATTERN_TAIL_MAX, PATTERNS_MAX,
    SUBSCRIPTIONS_MAX,
};

/// The reason that a command was refused, sent as an error reply. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CommandError {
    /// The command or subcommand does not exist. Holds the whole reply, which quotes the client's
    /// input.
    #[error("{}", String::from_utf8_lossy(.0))]
    Unknown(Vec<u8>),
    /// The number of arguments is wrong. Holds the full name of the command.
    #[error("ERR wrong number of arguments for '{0}' command")]
    WrongArity(&'static str),
    /// Options contradict each other, are unknown, or lack their argument.
    #[error("ERR syntax error")]
    Syntax,
    /// An argument or a value is not an integer of 64 bits.
    #[error("ERR value is not an integer or out of range")]
    NotAnInteger,
    /// An argument or a value is not a floating-point number.
    #[error("ERR value is not a valid float")]
    NotAFloat,
    /// The value has the wrong type for the command.
    #[error("WRONGTYPE Operation against a key holding the wrong kind of value")]
    WrongType,
    /// An error specific to one command family. Holds the whole reply.
    #[error("{0}")]
    Refused(&'static str),
    /// The result of an increment or a decrement does not fit in 64 bits.
    #[error("ERR increment or decrement would overflow")]
    Overflow,
    /// The decrement cannot be negated in 64 bits.
    #[error("ERR decrement would overflow")]
    DecrementOverflow,
    /// The result of a floating-point increment is NaN or infinite.
    #[error("ERR increment would produce NaN or Infinity")]
    NotFinite,
    /// The expiry time is out of range. Holds the name of the command.
    #[error("ERR invalid expire time in '{0}' command")]
    InvalidExpire(&'static str),
    /// The offset into a string is negative.
    #[error("ERR offset is out of range")]
    Offset,
    /// The value would exceed even the highest `client.max_value_size`.
    #[error("ERR string exceeds maximum allowed size (proto-max-bulk-len)")]
    TooLong,
    /// `NX` with another condition.
    #[error("ERR NX and XX, GT or LT options at the same time are not compatible")]
    NxWithOthers,
    /// `GT` with `LT`.
    #[error("ERR GT and LT options at the same time are not compatible")]
    GtWithLt,
    /// An error that quotes the client's input. Holds the whole reply.
    #[error("{}", String::from_utf8_lossy(.0))]
    Quoting(Vec<u8>),
    /// The argument is not a valid cursor.
    #[error("ERR invalid cursor")]
    Cursor,
    /// A pattern, or all patterns of a command together, exceed the length limit. Redis accepts
    /// such patterns, and serves no other client while it matches them.
    #[error("ERR pattern is too long: it may have {PATTERN_MAX} bytes")]
    PatternTooLong,
    /// A channel name exceeds the length limit, which bounds the cost of matching it against every
    /// pattern.
    #[error("ERR name of a channel is too long: it may have {CHANNEL_MAX} bytes")]
    ChannelTooLong,
    /// The client has reached its limit of subscriptions.
    #[error(
        "ERR a connection may subscribe to at most {SUBSCRIPTIONS_MAX} channels and patterns: use \
         another connection"
    )]
    TooManyChannels,
    /// The client's patterns together exceed the length limit, which bounds the cost of matching
    /// each message against all of them.
    #[error(
        "ERR the patterns of a client may have {PATTERNS_MAX} bytes together, and \
         {COSTLY_PATTERNS_MAX} in patterns of only wildcards or with over {PATTERN_TAIL_MAX} bytes \
         after a *: use another client"
    )]
    TooManyPatterns,
    /// The keys of a command that must be atomic lie in several slots.
    #[error("{}", errors::CROSSSLOT)]
    CrossSlot,
    /// `COMMAND GETKEYS` of a command without keys.
    #[error("ERR The command has no key arguments")]
    NoKeys,
    /// `COMMAND GETKEYS` of an unknown command.
    #[error("ERR Invalid command specified")]
    InvalidCommand,
    /// `COMMAND GETKEYS` with too few or too many arguments.
    #[error("ERR Invalid number of arguments specified for command")]
    InvalidArity,
    /// `OBJECT IDLETIME` under the policy that is reported as LFU.
    #[error(
        "ERR An LFU maxmemory policy is selected, idle time not tracked. Please note that when \
         switching between policies at runtime LRU and LFU data will take some time to adjust."
    )]
    NoIdleTimes,
    /// The memory budget is exhausted and nothing can be evicted. Some commands that get this error
    /// here would still run in a Redis that is out of memory.
    #[error("{}", errors::OOM)]
    OutOfMemory,
    /// The reply, together with the client's unsent replies, exceeds the output buffer limit. Redis
    /// closes the connection instead.
    #[error("{}", errors::REPLY_TOO_LONG)]
    ReplyTooLong,
    /// A peer sent an invalid request: an operation on a slot, with a command that cannot run as
    /// such an operation.
    #[error("ERR this command does not run at a slot")]
    NotAtASlot,
}

impl CommandError {
    /// The client may not use a database with this number.
    pub const NO_SUCH_DATABASE: Self = Self::Refused("ERR DB index is out of range");

    /// The value would exceed `client.max_value_size`.
    pub(crate) const VALUE_SIZE: Self = Self::Refused(
        "ERR string exceeds maximum allowed size (proto-max-bulk-len): raise client.max_value_size",
    );

    /// Refuses a string of `length` bytes if that exceeds `max`.
    pub(crate) const fn check_length(length: usize, max: usize) -> Result<(), Self> {
        if length <= max {
            Ok(())
        } else if length <= VALUE_SIZE_MAX {
            Err(Self::VALUE_SIZE)
        } else {
            Err(Self::TooLong)
        }
    }

    /// Writes this error as a reply.
    pub fn encode(&self, reply: &mut Encoder<'_>) {
        match self {
            Self::Unknown(text) | Self::Quoting(text) => reply.error(text),
            other => reply.error(other.to_string()),
        }
    }
}
