//! Commands about channels that ask or tell all nodes: `PUBLISH`, `SPUBLISH` and `PUBSUB`.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use crate::command::error::CommandError;
use crate::command::glob;
use crate::command::table::Id;
use crate::command::table::spec::Row;
use crate::limits::CHANNEL_MAX;
use crate::resp::errors;
use crate::types::channel::ChannelKind;

/// A command about channels, read from its arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChannelCommand<'s, 'a> {
    /// Tell a message to everyone who listens.
    Publish {
        /// What the channel is.
        kind: ChannelKind,
        /// Its name.
        channel: &'a [u8],
        /// The message.
        message: &'a [u8],
    },
    /// The names to which somebody listens.
    Names {
        /// Those of this kind.
        kind: ChannelKind,
        /// Which of them; `None` for all.
        pattern: Option<&'a [u8]>,
    },
    /// How many clients listen to each of these names.
    Listeners {
        /// What the names are.
        kind: ChannelKind,
        /// The names.
        names: &'s [&'a [u8]],
    },
    /// How many patterns there are.
    PatternCount,
}

impl<'s, 'a> ChannelCommand<'s, 'a> {
    /// Reads the arguments of a row that runs at all nodes.
    pub fn parse(row: &Row, args: &'s [&'a [u8]]) -> Result<Self, CommandError> {
        use ChannelKind::{Plain, Shard};
        match (row.id, args) {
            (Id::Publish | Id::SPublish, [_, channel, message]) => {
                check_name(channel)?;
                let kind = if row.id == Id::Publish { Plain } else { Shard };
                Ok(Self::Publish { kind, channel, message })
            }
            (Id::PubSubChannels | Id::PubSubShardChannels, [_, _, pattern @ ..]) => {
                let kind = if row.id == Id::PubSubChannels { Plain } else { Shard };
                glob::check_length(pattern)?;
                let pattern = match pattern {
                    [] => None,
                    [pattern] => Some(*pattern),
                    _ => {
                        let name = row.last_name().as_bytes();
                        let text = errors::wrong_subcommand_arguments("pubsub", name);
                        return Err(CommandError::Unknown(text));
                    }
                };
                Ok(Self::Names { kind, pattern })
            }
            (Id::PubSubNumSub, [_, _, names @ ..]) => Ok(Self::Listeners { kind: Plain, names }),
            (Id::PubSubShardNumSub, [_, _, names @ ..]) => {
                Ok(Self::Listeners { kind: Shard, names })
            }
            (Id::PubSubNumPat, _) => Ok(Self::PatternCount),
            _ => Err(CommandError::WrongArity(row.name)),
        }
    }
}

impl ChannelCommand<'_, '_> {
    /// Whether what is compared is as short as [`ChannelCommand::parse`] lets it be.
    pub fn is_bounded(&self) -> bool {
        match self {
            Self::Publish { channel, .. } => check_name(channel).is_ok(),
            Self::Names { pattern: Some(pattern), .. } => glob::check_length(&[pattern]).is_ok(),
            Self::Names { .. } | Self::Listeners { .. } | Self::PatternCount => true,
        }
    }
}

/// Refuses names that are too long: each is compared with all patterns.
pub(crate) fn check_name(channel: &[u8]) -> Result<(), CommandError> {
    if channel.len() > CHANNEL_MAX { Err(CommandError::ChannelTooLong) } else { Ok(()) }
}

/// The channels of a request to which its user needs a right, and whether they are patterns.
pub(crate) fn channels<'s, 'a>(row: &Row, args: &'s [&'a [u8]]) -> (&'s [&'a [u8]], bool) {
    let names = match row.id {
        Id::Subscribe | Id::SSubscribe | Id::PSubscribe => args.get(1..),
        Id::Publish | Id::SPublish => args.get(1..2),
        _ => None,
    };
    (names.unwrap_or_default(), row.id == Id::PSubscribe)
}
