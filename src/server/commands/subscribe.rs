//! `SUBSCRIBE`, `UNSUBSCRIBE`, and their variants for patterns and shard channels.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use chickadee_base::resp::{Encoder, errors};
use chickadee_base::types::channel::ChannelKind;
use chickadee_cluster::limits::MAILBOX_MAX;
use chickadee_command::limits::SUBSCRIPTIONS_MAX;
use chickadee_command::pubsub::{check_name, subscribes};
use chickadee_command::{CommandError, CommandSpec, Id, glob};
use chickadee_pubsub::{Mail, Mailbox};
use chickadee_system::config::ClusterEvents;

use crate::clients::{Client, Subscriptions};
use crate::commands::context::{CommandContext, ErrorReply};
use crate::session::Session;
use crate::{Port, Server};

/// Runs a command that subscribes or unsubscribes. Each name gets its own reply.
pub(crate) fn run(
    spec: &CommandSpec,
    names: &[&[u8]],
    context: &mut CommandContext<'_>,
    reply: &mut Encoder<'_>,
) -> Result<(), ErrorReply> {
    let kind = match spec.id {
        Id::Subscribe | Id::Unsubscribe => ChannelKind::Plain,
        Id::PSubscribe | Id::PUnsubscribe => ChannelKind::Pattern,
        _ => ChannelKind::Shard,
    };
    let subscribes = subscribes(spec);
    if kind == ChannelKind::Shard && context.port == Port::Cluster {
        let mut slots = names.iter().map(|name| context.backend.slot_of(name));
        let first = slots.next();
        if slots.any(|slot| Some(slot) != first) {
            return Err(ErrorReply::Fixed(errors::CROSSSLOT));
        }
    }
    let mut listening = context.client.subscriptions();
    if subscribes {
        check(kind, names, &listening)?;
        if listening.delivery.is_none() {
            let channels = if context.session.is_sentinel {
                context.server.sentinel.channels()
            } else {
                context.backend.channels()
            };
            listening.delivery = Some((Arc::clone(channels), mailbox(context)));
        }
        if context.port == Port::Cluster {
            let events = context.server.live().config.cluster_events;
            mailbox_of(context.client, context.server)
                .skip_remote_events(events == ClusterEvents::Own);
        }
        context.server.sentinel.note_subscriptions(context.client, kind, names, context.backend);
    }
    let all: BTreeSet<Bytes> =
        if names.is_empty() { listening.names.of(kind).clone() } else { BTreeSet::new() };
    let all: Vec<&[u8]> = all.iter().map(|name| &**name).collect();
    let names = if names.is_empty() { &all } else { names };
    let mut confirmations = Vec::with_capacity(names.len());
    for name in names {
        if subscribes {
            listening.add(kind, name);
        } else {
            listening.remove(kind, name);
        }
        confirmations.push((Some(*name), listening.reported_count(kind)));
    }
    if confirmations.is_empty() {
        confirmations.push((None, listening.reported_count(kind)));
    }
    if !subscribes {
        // Clients expect no messages from a channel after the confirmation that they have left it.
        flush_messages(context.session, reply);
    }
    for (name, count) in confirmations {
        reply.push(3);
        reply.bulk(spec.name);
        reply.optional(name);
        reply.count(count);
    }
    context.session.is_subscribed = listening.counts() != [0; 3];
    Ok(())
}

/// Returns the client's mailbox, the queue of its push messages. From now on, the connection sends
/// the messages in it.
pub(crate) fn mailbox(context: &mut CommandContext<'_>) -> Arc<Mailbox> {
    let CommandContext { server, client, session, .. } = context;
    let mailbox = session.mailbox.get_or_insert_with(|| {
        let mailbox = mailbox_of(client, server);
        mailbox.set_proto(session.proto);
        client.update_visibility(server);
        Arc::clone(mailbox)
    });
    Arc::clone(mailbox)
}

/// Returns the mailbox of any client. Unlike `mailbox`, this neither makes the client's connection
/// send the messages nor sets their protocol. Until `mailbox` is called for that client, they are
/// encoded in RESP2.
pub(crate) fn mailbox_of<'c>(client: &'c Client, server: &Server) -> &'c Arc<Mailbox> {
    let limit = server.live().config.output_buffer_limit.0;
    client.mailbox(usize::try_from(limit).unwrap_or(usize::MAX).min(MAILBOX_MAX))
}

/// Writes the client's pending messages, which must precede a reply that announces a change of its
/// subscriptions or protocol.
pub(crate) fn flush_messages(session: &Session, reply: &mut Encoder<'_>) {
    if let Some(mailbox) = &session.mailbox
        && let Mail::Messages(messages) = mailbox.take(usize::MAX)
    {
        for message in messages {
            reply.encoded(&message);
        }
    }
}

fn check(kind: ChannelKind, names: &[&[u8]], listening: &Subscriptions) -> Result<(), ErrorReply> {
    for name in names {
        if kind == ChannelKind::Pattern { glob::check_length(&[name]) } else { check_name(name) }?;
    }
    if kind == ChannelKind::Pattern && !listening.has_capacity_for(names) {
        return Err(CommandError::TooManyPatterns.into());
    }
    let count: usize = listening.counts().iter().sum();
    if count.saturating_add(names.len()) > SUBSCRIPTIONS_MAX {
        return Err(CommandError::TooManyChannels.into());
    }
    Ok(())
}
