//! Channels: the names under which messages are published.

use serde::{Deserialize, Serialize};

/// The kind of a subscription. Each kind has its own namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChannelKind {
    /// A channel of `SUBSCRIBE` and `PUBLISH`.
    Plain,
    /// A pattern of `PSUBSCRIBE`, which covers all plain channels with a matching name.
    Pattern,
    /// A channel of `SSUBSCRIBE` and `SPUBLISH`, which belongs to a slot.
    Shard,
}

/// One value for each [`ChannelKind`].
#[derive(Clone, Debug, Default)]
pub struct ByKind<T> {
    plain: T,
    patterns: T,
    shard: T,
}

impl<T> ByKind<T> {
    /// Returns the value for `kind`.
    pub const fn of(&self, kind: ChannelKind) -> &T {
        match kind {
            ChannelKind::Plain => &self.plain,
            ChannelKind::Pattern => &self.patterns,
            ChannelKind::Shard => &self.shard,
        }
    }

    /// Returns the value for `kind`, mutably.
    pub const fn of_mut(&mut self, kind: ChannelKind) -> &mut T {
        match kind {
            ChannelKind::Plain => &mut self.plain,
            ChannelKind::Pattern => &mut self.patterns,
            ChannelKind::Shard => &mut self.shard,
        }
    }
}
