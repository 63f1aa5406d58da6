//! `SUBSCRIBE`, `UNSUBSCRIBE`, and their variants for patterns and shard channels.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use crate::command::pubsub::check_name;
use crate::command::{CommandError, Id, Row, glob};
use crate::limits::{MAILBOX_MAX, PATTERNS_MAX, SUBSCRIPTIONS_MAX};
use crate::pubsub::{Mail, Mailbox};
use crate::resp::{Encoder, errors};
use crate::server::clients::{Client, Listening};
use crate::server::commands::context::{Context, Refusal};
use crate::server::session::Session;
use crate::server::{Port, Server};
use crate::types::channel::ChannelKind;

/// Runs a command that subscribes or unsubscribes. Each name gets its own reply.
pub(in crate::server) fn run(
    row: &Row,
    names: &[&[u8]],
    context: &mut Context<'_>,
    reply: &mut Encoder<'_>,
) -> Result<(), Refusal> {
    let kind = match row.id {
        Id::Subscribe | Id::Unsubscribe => ChannelKind::Plain,
        Id::PSubscribe | Id::PUnsubscribe => ChannelKind::Pattern,
        _ => ChannelKind::Shard,
    };
    // RENAME begins subscribes
    let begins = matches!(row.id, Id::Subscribe | Id::PSubscribe | Id::SSubscribe);
    if kind == ChannelKind::Shard && context.port == Port::Cluster {
        let mut slots = names.iter().map(|name| context.backend.slot_of(name));
        let first = slots.next();
        if slots.any(|slot| Some(slot) != first) {
            return Err(Refusal::Fixed(errors::CROSSSLOT));
        }
    }
    let mut listening = context.client.listening();
    if begins {
        check(kind, names, &listening)?;
        if listening.to.is_none() {
            listening.to = Some((Arc::clone(context.backend.channels()), mailbox(context)));
        }
    }
    let all: BTreeSet<Bytes> =
        if names.is_empty() { listening.names.of(kind).clone() } else { BTreeSet::new() };
    let all: Vec<&[u8]> = all.iter().map(|name| &**name).collect();
    let names = if names.is_empty() { &all } else { names };
    // RENAME told confirmations
    let mut told = Vec::with_capacity(names.len());
    for name in names {
        if begins {
            listening.add(kind, name);
        } else {
            listening.remove(kind, name);
        }
        told.push((Some(*name), listening.told(kind)));
    }
    if told.is_empty() {
        told.push((None, listening.told(kind)));
    }
    if !begins {
        // Clients expect no messages from a channel after the confirmation that they have left it.
        put_mail(context.session, reply);
    }
    for (name, count) in told {
        reply.push(3);
        reply.bulk(row.name);
        reply.optional(name);
        reply.count(count);
    }
    context.session.is_listening = listening.counts() != [0; 3];
    Ok(())
}

/// Returns the client's mailbox, whose messages the connection sends from now on.
pub(in crate::server) fn mailbox(context: &mut Context<'_>) -> Arc<Mailbox> {
    let Context { server, client, session, .. } = context;
    let mailbox = session.mailbox.get_or_insert_with(|| {
        let mailbox = mailbox_of(client, server);
        mailbox.set_proto(session.proto);
        Arc::clone(mailbox)
    });
    Arc::clone(mailbox)
}

/// Returns the mailbox of any client. It uses RESP3 only while its connection reads from it.
pub(in crate::server) fn mailbox_of<'c>(client: &'c Client, server: &Server) -> &'c Arc<Mailbox> {
    let limit = server.live().config.output_buffer_limit.0;
    client.mailbox(usize::try_from(limit).unwrap_or(usize::MAX).min(MAILBOX_MAX))
}

/// Writes the client's pending messages, which must precede a reply that announces a change of its
/// subscriptions or protocol.
// RENAME put_mail flush_messages
pub(in crate::server) fn put_mail(session: &Session, reply: &mut Encoder<'_>) {
    if let Some(mailbox) = &session.mailbox
        && let Mail::Messages(messages) = mailbox.take(usize::MAX)
    {
        for message in messages {
            reply.encoded(&message);
        }
    }
}

fn check(kind: ChannelKind, names: &[&[u8]], listening: &Listening) -> Result<(), Refusal> {
    for name in names {
        if kind == ChannelKind::Pattern { glob::check_length(&[name]) } else { check_name(name) }?;
    }
    if kind == ChannelKind::Pattern {
        let known = listening.names.of(kind).iter().map(Bytes::len);
        let bytes = known.chain(names.iter().map(|name| name.len())).fold(0, usize::saturating_add);
        if bytes > PATTERNS_MAX {
            return Err(CommandError::TooManyPatterns.into());
        }
    }
    let count: usize = listening.counts().iter().sum();
    if count.saturating_add(names.len()) > SUBSCRIPTIONS_MAX {
        return Err(CommandError::TooManyChannels.into());
    }
    Ok(())
}
