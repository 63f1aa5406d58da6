//! Commands for client-side caching: a client caches values and is notified when they change. See
//! <https://redis.io/docs/latest/commands/client-tracking/>.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use chickadee_base::resp::Encoder;
use chickadee_base::types::WriterTag;
use chickadee_command::number::parse_integer;
use chickadee_pubsub::InvalidationTarget;
use chickadee_system::runtime::tasks::BoxFuture;
use xxhash_rust::xxh3::xxh3_64;

use crate::clients::Client;
use crate::commands::context::{CommandContext, ErrorReply, SYNTAX, on_or_off};
use crate::commands::subscribe;
use crate::limits::{PREFIX_MAX, PREFIXES_MAX};
use crate::session::tracking::{Redirect, Tracking, TrackingMode, TrackingOptions};
use crate::{Backend, Server};

const OTHER_BROADCAST: ErrorReply = ErrorReply::Fixed(
    "ERR You can't switch BCAST mode on/off before disabling tracking for this client, and then \
     re-enabling it with a different mode.",
);
const OTHER_OPTION: ErrorReply = ErrorReply::Fixed(
    "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and then \
     re-enabling it with a different mode.",
);

impl TrackingOptions {
    fn parse(mut options: &[&[u8]], context: &CommandContext<'_>) -> Result<Self, ErrorReply> {
        let mut read = Self::default();
        let mut opts_in = false;
        let mut opts_out = false;
        let mut broadcasts = false;
        while let [option, rest @ ..] = options {
            options = rest;
            let name = option.to_ascii_lowercase();
            match (name.as_slice(), rest) {
                (b"redirect", [id, rest @ ..]) => {
                    if read.redirect.is_some() {
                        let text = "ERR A client can only redirect to a single other client";
                        return Err(ErrorReply::Fixed(text));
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
        let refused = |text| Err(ErrorReply::Fixed(text));
        read.mode = match (broadcasts, opts_in, opts_out) {
            (false, ..) if !read.prefixes.is_empty() => {
                return refused("ERR PREFIX option requires BCAST mode to be enabled");
            }
            (true, false, false) => TrackingMode::Broadcast,
            (true, ..) => return refused("ERR OPTIN and OPTOUT are not compatible with BCAST"),
            (false, true, true) => {
                return refused("ERR You can't specify both OPTIN mode and OPTOUT mode");
            }
            (false, true, false) => TrackingMode::OptIn,
            (false, false, true) => TrackingMode::OptOut,
            (false, false, false) => TrackingMode::Reads,
        };
        Ok(read)
    }

    /// Checks that the options are compatible with the previous options, `before`, and merges the
    /// prefixes.
    fn join(&mut self, before: &Self) -> Result<(), ErrorReply> {
        match (before.mode, self.mode) {
            (TrackingMode::Broadcast, TrackingMode::Broadcast) => {}
            (TrackingMode::Broadcast, _) | (_, TrackingMode::Broadcast) => {
                return Err(OTHER_BROADCAST);
            }
            (TrackingMode::OptIn, TrackingMode::OptOut)
            | (TrackingMode::OptOut, TrackingMode::OptIn) => return Err(OTHER_OPTION),
            _ => {}
        }
        let count = self.prefixes.len() + before.prefixes.len();
        if count > PREFIXES_MAX || self.prefixes.iter().any(|prefix| prefix.len() > PREFIX_MAX) {
            return Err(ErrorReply::Fixed("ERR these are too many prefixes, or one is too long"));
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
        if self.mode == TrackingMode::Broadcast && self.prefixes.is_empty() {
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

fn overlapping(what: &str, prefix: &[u8], other: &[u8]) -> ErrorReply {
    let parts: [&[u8]; 7] = [
        b"ERR Prefix '",
        prefix,
        b"' overlaps with ",
        what.as_bytes(),
        b" prefix '",
        other,
        b"'. Prefixes for a single client must not overlap.",
    ];
    ErrorReply::Text(parts.concat())
}

fn other_client(id: &[u8], context: &CommandContext<'_>) -> Result<Redirect, ErrorReply> {
    let id = u64::try_from(parse_integer(id)?).unwrap_or(0);
    let mailbox = match context.server.clients.get(id) {
        Some(found) => Some(Arc::downgrade(subscribe::mailbox_of(&found, context.server))),
        None => context.client.take_remote_target(id),
    };
    let text = "ERR The client ID you want redirect to does not exist";
    Ok(Redirect { client: id, mailbox: mailbox.ok_or(ErrorReply::Fixed(text))? })
}

/// If a `CLIENT TRACKING` redirects to no client of this node, returns a future that looks for the
/// recipient at the other nodes. Await it before the command runs.
#[cold]
pub(crate) fn find_target(
    args: &[&[u8]],
    server: &Server,
    backend: &dyn Backend,
    client: &Arc<Client>,
) -> Option<BoxFuture<'static, ()>> {
    let named = args.windows(2).filter(|pair| pair[0].eq_ignore_ascii_case(b"redirect"));
    let mut ids = named.filter_map(|pair| u64::try_from(parse_integer(pair[1]).ok()?).ok());
    let id = ids.next().filter(|id| server.clients.get(*id).is_none())?;
    let own = Arc::clone(subscribe::mailbox_of(client, server));
    Some(Box::pin(Arc::clone(client).find_remote_target(backend.remote_clients()?, id, own)))
}

/// Runs `CLIENT TRACKING`.
pub(crate) fn switch(
    switch: &[u8],
    options: &[&[u8]],
    context: &mut CommandContext<'_>,
) -> Result<(), ErrorReply> {
    let mut options = TrackingOptions::parse(options, context)?;
    if !on_or_off(switch)? {
        context.session.tracking = None;
        return Ok(());
    }
    let before = context.session.tracking.as_ref().map(|tracking| &tracking.options);
    match before {
        Some(before) => options.join(before)?,
        None => {
            options.join(&TrackingOptions { mode: options.mode, ..TrackingOptions::default() })?;
        }
    }
    let client = context.client.id();
    let channels = Arc::clone(context.backend.channels());
    let own = subscribe::mailbox(context);
    let to = match &options.redirect {
        None => InvalidationTarget::Itself(own),
        Some(Redirect { client, mailbox }) => {
            InvalidationTarget::Other { client: *client, mailbox: Weak::clone(mailbox), own }
        }
    };
    channels.track(client, to, options.prefixes.clone());
    match &mut context.session.tracking {
        // Update the existing `Tracking` in place: replacing it would stop the tracking of keys
        // that the client still caches.
        Some(tracking) => tracking.set_options(options),
        none => {
            let now = context.server.clock.wall().0;
            let seed = format!("{} {client} {now}", context.backend.facts().run_id);
            let tag = WriterTag(xxh3_64(seed.as_bytes()));
            *none = Some(Tracking::new(client, channels, tag, options));
        }
    }
    Ok(())
}

/// Runs `CLIENT CACHING`.
pub(crate) fn caching(answer: &[u8], context: &mut CommandContext<'_>) -> Result<(), ErrorReply> {
    let Some(tracking) = &mut context.session.tracking else {
        return Err(ErrorReply::Fixed(
            "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN \
             or OPTOUT mode enabled",
        ));
    };
    let (mode, text) = match answer.to_ascii_lowercase().as_slice() {
        b"yes" => (
            TrackingMode::OptIn,
            "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.",
        ),
        b"no" => (
            TrackingMode::OptOut,
            "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.",
        ),
        _ => return Err(SYNTAX),
    };
    if tracking.options.mode != mode {
        return Err(ErrorReply::Fixed(text));
    }
    tracking.is_exception = true;
    Ok(())
}

/// Returns the id of the client to which this client's invalidations are redirected: 0 without a
/// redirect, and -1 if tracking is off.
pub(crate) fn redirect(context: &CommandContext<'_>) -> i64 {
    let tracking = context.session.tracking.as_ref();
    let client = |to: &Redirect| i64::try_from(to.client).unwrap_or(i64::MAX);
    tracking.map_or(-1, |it| it.options.redirect.as_ref().map_or(0, client))
}

/// Runs `CLIENT TRACKINGINFO`.
pub(crate) fn describe(context: &CommandContext<'_>, reply: &mut Encoder<'_>) {
    let mut flags = Vec::new();
    let mut prefixes: &[Bytes] = &[];
    match &context.session.tracking {
        None => flags.push("off"),
        Some(Tracking { options, is_exception, .. }) => {
            flags.push("on");
            match options.mode {
                TrackingMode::Reads => {}
                TrackingMode::OptIn => flags.push("optin"),
                TrackingMode::OptOut => flags.push("optout"),
                TrackingMode::Broadcast => flags.push("bcast"),
            }
            if *is_exception {
                let is_in = options.mode == TrackingMode::OptIn;
                flags.push(if is_in { "caching-yes" } else { "caching-no" });
            }
            if options.has_noloop {
                flags.push("noloop");
            }
            if options.redirect.as_ref().is_some_and(Redirect::is_broken) {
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
