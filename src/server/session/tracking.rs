//! The client-side caching state of a connection, as set by `CLIENT TRACKING`.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use chickadee_base::types::WriterTag;
use chickadee_command::script_trace::ScriptTrace;
use chickadee_command::table::parse;
use chickadee_command::table::parse::written_keys;
use chickadee_command::{CommandSpec, Flags, Id, Runs};
use chickadee_pubsub::{Channels, Mailbox};
use xxhash_rust::xxh3::xxh3_64;

/// The client-side caching state of a connection. Tracking ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Tracking {
    client: u64,
    channels: Arc<Channels>,
    /// The tag that identifies the client's own writes in key events.
    tag: WriterTag,
    pub(crate) options: TrackingOptions,
    /// Whether `CLIENT CACHING` applies to the next command.
    pub(crate) is_exception: bool,
}

/// The keys that a running script has declared.
#[derive(Debug)]
pub(crate) struct ScriptKeys {
    all: Vec<Bytes>,
    /// The declared keys that are tracked provisionally, in case the script reads them.
    provisional: Vec<Bytes>,
    /// Whether the client caches what the script reads.
    is_cached: bool,
}

#[derive(Debug, Default)]
pub(crate) struct TrackingOptions {
    /// The client that receives the invalidations instead.
    pub(crate) redirect: Option<Redirect>,
    /// The selection of keys to track.
    pub(crate) mode: TrackingMode,
    pub(crate) has_noloop: bool,
    pub(crate) prefixes: Vec<Bytes>,
}

/// A client that receives the invalidations of another one.
#[derive(Clone, Debug)]
pub(crate) struct Redirect {
    pub(crate) client: u64,
    pub(crate) mailbox: Weak<Mailbox>,
}

/// The selection of keys for which a client receives invalidations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum TrackingMode {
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

impl Redirect {
    /// Returns whether the receiving client has disconnected.
    pub(crate) fn is_broken(&self) -> bool {
        self.mailbox.upgrade().is_none_or(|mailbox| mailbox.is_closed())
    }
}

impl Tracking {
    /// Creates the state of a client. The caller must have started tracking it in `channels`.
    pub(crate) fn new(
        client: u64,
        channels: Arc<Channels>,
        tag: WriterTag,
        options: TrackingOptions,
    ) -> Self {
        channels.tag_writes(client, tag);
        Self { client, channels, tag, options, is_exception: false }
    }

    /// Replaces the options, after `channels` has begun to track the client with them.
    pub(crate) fn set_options(&mut self, options: TrackingOptions) {
        self.options = options;
        self.channels.tag_writes(self.client, self.tag);
    }

    /// Returns the tag for a write whose key events must not be sent to this client. The client
    /// either gets the invalidation together with the reply, or has asked not to get it (`NOLOOP`).
    /// Returns `None` if the client redirects its invalidations without `NOLOOP`, and for any
    /// command that is not a write that runs on one slot or fans out.
    pub(crate) fn tag_for(&self, spec: &CommandSpec) -> Option<WriterTag> {
        let is_passed_by = self.options.has_noloop || self.options.redirect.is_none();
        let is_on_keys = matches!(spec.runs, Runs::Slot | Runs::FanOut(_));
        (is_passed_by && is_on_keys && spec.is_write()).then_some(self.tag)
    }

    /// Returns the tag for the writes of a script. Without `NOLOOP` it has none, because only the
    /// events are certain to name all keys that it writes.
    pub(crate) fn tag_for_script(&self) -> Option<WriterTag> {
        self.options.has_noloop.then_some(self.tag)
    }

    /// Takes a new tag after a write of unknown outcome. That write may still happen, after the
    /// client has read the key again, so its event must reach the client. It does, because only
    /// events with the current tag are withheld.
    pub(crate) fn renew_tag(&mut self) {
        self.tag = WriterTag(xxh3_64(&self.tag.0.to_le_bytes()));
        self.channels.tag_writes(self.client, self.tag);
    }

    /// Invalidates the keys that a command writes, and tracks those that it reads, because the
    /// client will cache them. Here a script counts as reading and writing all keys that it
    /// declares. If the script's reply will come with a trace of the commands that it ran,
    /// `begin_script` and `end_script` are used instead.
    pub(crate) fn record(&self, spec: &CommandSpec, args: &[&[u8]]) {
        if spec.id == Id::DelMatch {
            self.channels.invalidate_reads();
        }
        self.invalidate(&written_keys(spec, args));
        if self.is_cached() && (spec.flags.has(Flags::READONLY) || spec.runs == Runs::Script) {
            for name in parse::keys(spec, args) {
                self.channels.keeps(self.client, name);
            }
        }
    }

    /// Sends the invalidations for keys that the client writes itself. Sends nothing if `NOLOOP` is
    /// set, or if the client is in broadcast mode and has a redirect.
    pub(crate) fn invalidate(&self, names: &[&[u8]]) {
        let TrackingOptions { has_noloop, redirect, mode, .. } = &self.options;
        // An invalidation that is redirected to another client is not ordered with the reply
        // anyway, so in broadcast mode the write's key event can deliver it.
        let awaits_event = redirect.is_some() && *mode == TrackingMode::Broadcast;
        if !names.is_empty() && !has_noloop && !awaits_event {
            self.channels.writes(self.client, names);
        }
    }

    /// Tracks the keys of a script before it runs, so that no change after its reads is missed.
    pub(crate) fn begin_script(&self, spec: &CommandSpec, args: &[&[u8]]) -> ScriptKeys {
        let all: Vec<Bytes> = parse::keys(spec, args).map(Bytes::copy_from_slice).collect();
        let is_cached = self.is_cached();
        let is_new = |name: &&Bytes| is_cached && self.channels.keeps(self.client, name);
        ScriptKeys { provisional: all.iter().filter(is_new).cloned().collect(), all, is_cached }
    }

    /// Corrects the tracked keys according to the commands that the script actually ran. Without a
    /// complete trace of those commands, it treats all declared keys as written.
    pub(crate) fn end_script(&self, keys: &ScriptKeys, trace: Option<&ScriptTrace>) {
        if let Some(trace) = trace.filter(|_| keys.is_cached) {
            self.invalidate_untracked_reads(trace);
        }
        let Some(trace) = trace.filter(|trace| trace.is_whole()) else {
            return self.invalidate(&keys.all.iter().map(|name| &**name).collect::<Vec<_>>());
        };
        let mut read = BTreeSet::new();
        let mut written = BTreeSet::new();
        trace.visit(|spec, _, args| {
            written.extend(written_keys(spec, args).into_iter().map(<[u8]>::to_vec));
            if keys.is_cached && spec.flags.has(Flags::READONLY) {
                read.extend(parse::keys(spec, args).map(<[u8]>::to_vec));
            }
        });
        for name in keys.provisional.iter().filter(|name| !read.contains(&name[..])) {
            self.channels.forgets(self.client, name);
        }

        self.invalidate(&written.iter().map(Vec::as_slice).collect::<Vec<_>>());
    }

    /// Invalidates the keys that scripts have read without declaring them. They were not tracked,
    /// and may have changed since, so the client must not cache them.
    pub(crate) fn invalidate_untracked_reads(&self, trace: &ScriptTrace) {
        if trace.is_lost() {
            self.channels.disconnect_tracker(self.client);
        } else if trace.omits_reads() {
            return self.channels.invalidate_cache(self.client);
        }
        let mut untracked = BTreeSet::new();
        trace.visit(|spec, _, args| {
            if spec.flags.has(Flags::READONLY) {
                let is_new = |name: &&[u8]| self.channels.keeps(self.client, name);
                untracked.extend(parse::keys(spec, args).filter(is_new).map(<[u8]>::to_vec));
            }
        });
        if !untracked.is_empty() {
            let names: Vec<_> = untracked.iter().map(Vec::as_slice).collect();
            self.channels.writes(self.client, &names);
        }
    }

    /// Closes the connections of the client and of the recipient of its invalidations.
    pub(crate) fn disconnect(&self) {
        self.channels.disconnect_tracker(self.client);
    }

    /// Returns whether the client caches what its next command reads.
    pub(crate) const fn is_cached(&self) -> bool {
        match self.options.mode {
            TrackingMode::Reads => true,
            TrackingMode::OptIn => self.is_exception,
            TrackingMode::OptOut => !self.is_exception,
            TrackingMode::Broadcast => false,
        }
    }

    /// Ends the effect of `CLIENT CACHING` after a command, unless that was a `CLIENT` command.
    pub(crate) fn end_exception(&mut self, spec: Option<&CommandSpec>) {
        self.is_exception &= spec.is_some_and(|spec| spec.name.starts_with("client"));
    }
}

impl Drop for Tracking {
    fn drop(&mut self) {
        self.channels.untrack(self.client);
    }
}
