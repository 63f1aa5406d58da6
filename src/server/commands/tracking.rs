//! Commands for client-side caching: a client caches values and is notified when they change. See
//! <https://redis.io/docs/latest/commands/client-tracking/>.

use std::sync::{Arc, Weak};

use bytes::Bytes;

use crate::command::number::parse_integer;
use crate::command::table::parse;
use crate::command::{Flags, Id, Row, Runs};
use crate::limits::{PREFIX_MAX, PREFIXES_MAX};
use crate::pubsub::{Channels, Mailbox, ToldTo};
use crate::resp::Encoder;
use crate::server::commands::connection::{Context, Refusal, SYNTAX, on_or_off};
use crate::server::commands::subscribe;

/// The client-side caching state of a connection. Tracking ends when this is dropped.
#[derive(Debug)]
pub(in crate::server) struct Tracking {
    client: u64,
    channels: Arc<Channels>,
    options: Options,
    /// Whether `CLIENT CACHING` applies to the next command.
    is_exception: bool,
}

#[derive(Debug, Default)]
// RENAME Options TrackingOptions
struct Options {
    /// The client that receives the invalidations instead.
    redirect: Option<Redirect>,
    /// The selection of keys to track.
    mode: Mode,
    has_noloop: bool,
    prefixes: Vec<Bytes>,
}

/// A client that receives the invalidations of another one.
#[derive(Clone, Debug)]
struct Redirect {
    client: u64,
    mailbox: Weak<Mailbox>,
}

/// The selection of keys for which a client receives invalidations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
// RENAME Mode TrackingMode
enum Mode {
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

const OTHER_BROADCAST: Refusal = Refusal::Fixed(
    "ERR You can't switch BCAST mode on/off before disabling tracking for this client, and then \
     re-enabling it with a different mode.",
);
const OTHER_OPTION: Refusal = Refusal::Fixed(
    "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and then \
     re-enabling it with a different mode.",
);

impl Options {
    fn parse(mut options: &[&[u8]], context: &Context<'_>) -> Result<Self, Refusal> {
        let mut read = Self::default();
        let (mut opts_in, mut opts_out, mut broadcasts) = (false, false, false);
        while let [option, rest @ ..] = options {
            options = rest;
            let name = option.to_ascii_lowercase();
            match (name.as_slice(), rest) {
                (b"redirect", [id, rest @ ..]) => {
                    if read.redirect.is_some() {
                        let text = "ERR A client can only redirect to a single other client";
                        return Err(Refusal::Fixed(text));
                    }
                    read.redirect = Some(other_client(id, context)?);
                    options = rest;
                }
                (b"prefix", [prefix, rest @ ..]) => {
                    read.prefixes.push(Bytes::copy_from_slice(prefix));
                    options = rest;
                }
                (b"bcast", _) => broadcasts = true,
                (b"optin", _) => opts_in = true,
                (b"optout", _) => opts_out = true,
                (b"noloop", _) => read.has_noloop = true,
                _ => return Err(SYNTAX),
            }
        }
        let refused = |text| Err(Refusal::Fixed(text));
        read.mode = match (broadcasts, opts_in, opts_out) {
            (false, ..) if !read.prefixes.is_empty() => {
                return refused("ERR PREFIX option requires BCAST mode to be enabled");
            }
            (true, false, false) => Mode::Broadcast,
            (true, ..) => return refused("ERR OPTIN and OPTOUT are not compatible with BCAST"),
            (false, true, true) => {
                return refused("ERR You can't specify both OPTIN mode and OPTOUT mode");
            }
            (false, true, false) => Mode::OptIn,
            (false, false, true) => Mode::OptOut,
            (false, false, false) => Mode::Reads,
        };
        Ok(read)
    }

    /// Checks that the options are compatible with those from `before`, and merges the prefixes.
    fn join(&mut self, before: &Self) -> Result<(), Refusal> {
        match (before.mode, self.mode) {
            (Mode::Broadcast, Mode::Broadcast) => {}
            (Mode::Broadcast, _) | (_, Mode::Broadcast) => return Err(OTHER_BROADCAST),
            (Mode::OptIn, Mode::OptOut) | (Mode::OptOut, Mode::OptIn) => return Err(OTHER_OPTION),
            _ => {}
        }
        let count = self.prefixes.len() + before.prefixes.len();
        if count > PREFIXES_MAX || self.prefixes.iter().any(|prefix| prefix.len() > PREFIX_MAX) {
            return Err(Refusal::Fixed("ERR these are too many prefixes, or one is too long"));
        }
        for (at, prefix) in self.prefixes.iter().enumerate() {
            let others = self.prefixes.get(at + 1..).unwrap_or_default().iter();
            if let Some(known) = before.prefixes.iter().find(|known| overlap(known, prefix)) {
                return Err(overlapping("an existing", prefix, known));
            }
            if let Some(other) = others.into_iter().find(|other| overlap(other, prefix)) {
                return Err(overlapping("another provided", prefix, other));
            }
        }
        if self.mode == Mode::Broadcast && self.prefixes.is_empty() {
            self.prefixes.push(Bytes::new());
        }
        self.prefixes.extend(before.prefixes.iter().cloned());
        self.prefixes.sort_unstable();
        self.prefixes.dedup();
        Ok(())
    }
}

fn overlap(one: &[u8], other: &[u8]) -> bool {
    one.starts_with(other) || other.starts_with(one)
}

fn overlapping(what: &str, prefix: &[u8], other: &[u8]) -> Refusal {
    let parts: [&[u8]; 7] = [
        b"ERR Prefix '",
        prefix,
        b"' overlaps with ",
        what.as_bytes(),
        b" prefix '",
        other,
        b"'. Prefixes for a single client must not overlap.",
    ];
    Refusal::Text(parts.concat())
}

fn other_client(id: &[u8], context: &Context<'_>) -> Result<Redirect, Refusal> {
    let id = u64::try_from(parse_integer(id)?).unwrap_or(0);
    let all = context.server.clients.all();
    let found = all.iter().find(|client| client.id() == id);
    let text = "ERR The client ID you want redirect to does not exist";
    let found = found.ok_or(Refusal::Fixed(text))?;
    Ok(Redirect {
        client: id,
        mailbox: Arc::downgrade(subscribe::mailbox_of(found, context.server)),
    })
}

impl Tracking {
    /// Tracks the keys that a command reads, because the client will cache them, and invalidates
    /// the keys that it writes.
    // RENAME note record
    pub(in crate::server) fn note(&self, row: &Row, args: &[&[u8]]) {
        if row.flags.has(Flags::WRITE) || matches!(row.id, Id::Eval | Id::EvalSha) {
            parse::keys(row, args).for_each(|name| self.channels.writes(name));
            if row.runs == Runs::Keyspace {
                self.channels.miss_events();
            }
        }
        // RENAME keeps is_cached
        let keeps = match self.options.mode {
            Mode::Reads => true,
            Mode::OptIn => self.is_exception,
            Mode::OptOut => !self.is_exception,
            Mode::Broadcast => false,
        };
        if keeps && (row.flags.has(Flags::READONLY) || row.runs == Runs::Script) {
            parse::keys(row, args).for_each(|name| self.channels.keeps(self.client, name));
        }
    }

    /// Ends the effect of `CLIENT CACHING` after a command, unless that was a `CLIENT` command.
    pub(in crate::server) fn end_exception(&mut self, row: Option<&Row>) {
        self.is_exception &= row.is_some_and(|row| row.name.starts_with("client"));
    }
}

impl Drop for Tracking {
    fn drop(&mut self) {
        self.channels.untrack(self.client);
    }
}

/// Runs `CLIENT TRACKING`.
pub(in crate::server) fn switch(
    switch: &[u8],
    options: &[&[u8]],
    context: &mut Context<'_>,
) -> Result<(), Refusal> {
    let mut options = Options::parse(options, context)?;
    if !on_or_off(switch)? {
        context.session.tracking = None;
        return Ok(());
    }
    let before = context.session.tracking.as_ref().map(|tracking| &tracking.options);
    match before {
        Some(before) => options.join(before)?,
        None => options.join(&Options { mode: options.mode, ..Options::default() })?,
    }
    let (client, channels) = (context.client.id(), Arc::clone(context.backend.channels()));
    let own = subscribe::mailbox(context);
    let to = match &options.redirect {
        None => ToldTo::Itself(own),
        Some(Redirect { client, mailbox }) => {
            ToldTo::Other { client: *client, mailbox: Weak::clone(mailbox), own }
        }
    };
    channels.track(client, to, options.prefixes.clone());
    match &mut context.session.tracking {
        // Dropping the former state would stop tracking keys that the client still caches.
        Some(tracking) => tracking.options = options,
        none => *none = Some(Tracking { client, channels, options, is_exception: false }),
    }
    Ok(())
}

/// Runs `CLIENT CACHING`.
// RENAME except caching
pub(in crate::server) fn except(answer: &[u8], context: &mut Context<'_>) -> Result<(), Refusal> {
    let Some(tracking) = &mut context.session.tracking else {
        return Err(Refusal::Fixed(
            "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN \
             or OPTOUT mode enabled",
        ));
    };
    let (mode, text) = match answer.to_ascii_lowercase().as_slice() {
        b"yes" => (
            Mode::OptIn,
            "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.",
        ),
        b"no" => (
            Mode::OptOut,
            "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.",
        ),
        _ => return Err(SYNTAX),
    };
    if tracking.options.mode != mode {
        return Err(Refusal::Fixed(text));
    }
    tracking.is_exception = true;
    Ok(())
}

/// Returns the id of the client that receives the invalidations: 0 without a redirect, and -1 if
/// tracking is off.
pub(in crate::server) fn redirect(context: &Context<'_>) -> i64 {
    let tracking = context.session.tracking.as_ref();
    let client = |to: &Redirect| i64::try_from(to.client).unwrap_or(i64::MAX);
    tracking.map_or(-1, |it| it.options.redirect.as_ref().map_or(0, client))
}

/// Runs `CLIENT TRACKINGINFO`.
pub(in crate::server) fn describe(context: &Context<'_>, reply: &mut Encoder<'_>) {
    let mut flags = Vec::new();
    let mut prefixes: &[Bytes] = &[];
    match &context.session.tracking {
        None => flags.push("off"),
        Some(Tracking { options, is_exception, .. }) => {
            flags.push("on");
            match options.mode {
                Mode::Reads => {}
                Mode::OptIn => flags.push("optin"),
                Mode::OptOut => flags.push("optout"),
                Mode::Broadcast => flags.push("bcast"),
            }
            if *is_exception {
                let is_in = options.mode == Mode::OptIn;
                flags.push(if is_in { "caching-yes" } else { "caching-no" });
            }
            if options.has_noloop {
                flags.push("noloop");
            }
            if options.redirect.as_ref().is_some_and(|to| to.mailbox.strong_count() == 0) {
                flags.push("broken_redirect");
            }
            prefixes = &options.prefixes;
        }
    }
    reply.map(3);
    reply.bulk("flags");
    reply.set(flags.len());
    for flag in flags {
        reply.bulk(flag);
    }
    reply.bulk("redirect");
    reply.integer(redirect(context));
    reply.bulk("prefixes");
    reply.array(prefixes.len());
    for prefix in prefixes {
        reply.bulk(prefix);
    }
}
