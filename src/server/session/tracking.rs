//! The client-side caching state of a connection, as set by `CLIENT TRACKING`.

use std::sync::{Arc, Weak};

use bytes::Bytes;

use crate::command::table::parse;
use crate::command::{CommandSpec, Flags, Id, Runs};
use crate::pubsub::{Channels, Mailbox};

/// The client-side caching state of a connection. Tracking ends when this is dropped.
#[derive(Debug)]
pub(in crate::server) struct Tracking {
    pub(in crate::server) client: u64,
    pub(in crate::server) channels: Arc<Channels>,
    pub(in crate::server) options: TrackingOptions,
    /// Whether `CLIENT CACHING` applies to the next command.
    pub(in crate::server) is_exception: bool,
}

#[derive(Debug, Default)]
pub(in crate::server) struct TrackingOptions {
    /// The client that receives the invalidations instead.
    pub(in crate::server) redirect: Option<Redirect>,
    /// The selection of keys to track.
    pub(in crate::server) mode: TrackingMode,
    pub(in crate::server) has_noloop: bool,
    pub(in crate::server) prefixes: Vec<Bytes>,
}

/// A client that receives the invalidations of another one.
#[derive(Clone, Debug)]
pub(in crate::server) struct Redirect {
    pub(in crate::server) client: u64,
    pub(in crate::server) mailbox: Weak<Mailbox>,
}

/// The selection of keys for which a client receives invalidations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::server) enum TrackingMode {
    /// The keys that it reads.
    #[default]
    Reads,
    /// The keys that it reads right after `CLIENT CACHING YES`.
    OptIn,
    /// The keys that it reads, except right after `CLIENT CACHING NO`.
    OptOut,
    /// All keys that begin with one of its prefixes.
    Broadcast,
}

impl Tracking {
    /// Tracks the keys that a command reads, because the client will cache them, and invalidates
    /// the keys that it writes.
    pub(in crate::server) fn record(&self, row: &CommandSpec, args: &[&[u8]]) {
        if row.flags.has(Flags::WRITE) || matches!(row.id, Id::Eval | Id::EvalSha) {
            parse::keys(row, args).for_each(|name| self.channels.writes(name));
            if row.runs == Runs::Keyspace {
                self.channels.miss_events();
            }
        }
        let is_cached = match self.options.mode {
            TrackingMode::Reads => true,
            TrackingMode::OptIn => self.is_exception,
            TrackingMode::OptOut => !self.is_exception,
            TrackingMode::Broadcast => false,
        };
        if is_cached && (row.flags.has(Flags::READONLY) || row.runs == Runs::Script) {
            parse::keys(row, args).for_each(|name| self.channels.keeps(self.client, name));
        }
    }

    /// Ends the effect of `CLIENT CACHING` after a command, unless that was a `CLIENT` command.
    pub(in crate::server) fn end_exception(&mut self, row: Option<&CommandSpec>) {
        self.is_exception &= row.is_some_and(|row| row.name.starts_with("client"));
    }
}

impl Drop for Tracking {
    fn drop(&mut self) {
        self.channels.untrack(self.client);
    }
}
