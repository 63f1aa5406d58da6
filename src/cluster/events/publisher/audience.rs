//! The subscribers of the whole cluster, as a script or a `MULTI` sees them.
//!
//! A program cannot wait for other nodes, and its messages leave only after its commit. So the
//! replies to its `PUBLISH` and `PUBSUB` commands are fetched separately, just before the commit. A
//! script that uses such a reply runs twice, with up to two more round trips; one that discards it
//! pays nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use chickadee_command::pubsub::is_message;
use chickadee_command::{ChannelCommand, CommandSpec, table};
use chickadee_peer::wire::message::Request;
use chickadee_peer::wire::raw::Raw;
use chickadee_pubsub::{Channels, PubSubResult};
use futures_util::future::join_all;

use super::Publisher;
use super::commands::request;
use crate::limits::MESSAGES_IN_FLIGHT_MAX;

/// A pub/sub command without its message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ChannelQuery {
    command: u16,
    args: Vec<Bytes>,
}

/// The results of queries, summed over all nodes.
pub(crate) type Audience = BTreeMap<ChannelQuery, Arc<PubSubResult>>;

impl ChannelQuery {
    pub(crate) fn new(spec: &CommandSpec, args: &[&[u8]]) -> Self {
        let copy = |(position, arg): (usize, &&[u8])| {
            if is_message(spec) && position != 1 {
                Bytes::new()
            } else {
                Bytes::copy_from_slice(arg)
            }
        };
        Self { command: spec.id.wire(), args: args.iter().enumerate().map(copy).collect() }
    }
}

/// Returns this node's part of a command's result, without publishing anything.
pub(crate) fn local_audience(
    channels: &Channels,
    command: &ChannelCommand<'_, '_>,
) -> PubSubResult {
    let ChannelCommand::Publish { kind, channel, .. } = *command else {
        return channels.answer(command);
    };
    PubSubResult { counts: vec![channels.hearers(kind, channel) as u64], ..PubSubResult::default() }
}

impl Publisher {
    /// Asks all nodes that the queries concern. An invalid query has no result.
    pub(crate) async fn audience(
        self: &Arc<Self>,
        mut queries: BTreeSet<ChannelQuery>,
    ) -> Audience {
        let mut audience = Audience::new();
        while !queries.is_empty() {
            let mut batch = Vec::new();
            while batch.len() < MESSAGES_IN_FLIGHT_MAX
                && let Some(query) = queries.pop_first()
            {
                batch.push(self.ask(query));
            }
            audience.extend(join_all(batch).await.into_iter().flatten());
        }
        audience
    }

    async fn ask(
        self: &Arc<Self>,
        query: ChannelQuery,
    ) -> Option<(ChannelQuery, Arc<PubSubResult>)> {
        let (own, calls) = {
            let args: Vec<&[u8]> = query.args.iter().map(|arg| &**arg).collect();
            let command = ChannelCommand::parse(table::by_number(query.command)?, &args).ok()?;
            let request = match command {
                ChannelCommand::Publish { kind, channel, .. } => {
                    Request::Receivers { kind, channel: Raw(channel) }
                }
                _ => request(&command),
            };
            (local_audience(&self.observers.channels, &command), self.ask_peers(&command, &request))
        };
        Some((query, Arc::new(self.gather(own, calls).await)))
    }
}
