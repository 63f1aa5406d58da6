//! Pub/sub commands: sends a message to the nodes where someone may listen, or queries the
//! subscribers of every node.
//!
//! The messages of one connection arrive in order, because small ones share a lane, and a large
//! one is in flight alone. A message is never resent. If a node misses it, so do its clients, as
//! with a disconnected replica in Redis.

use std::sync::Arc;

use bytes::Bytes;

use crate::cluster::call::plan::Port;
use crate::cluster::call::{CommandCall, StartResult, args_len, error_reply};
use crate::cluster::context::transfer_time;
use crate::command::pubsub::check_name;
use crate::command::{ChannelCommand, OwnedCommand};
use crate::limits::{CHANNEL_NAMES_BYTES, LANE_PAYLOAD_MAX};
use crate::metrics::Metrics;
use crate::peer::Call;
use crate::peer::wire::message::{Request, Response};
use crate::peer::wire::raw::{Args, Raw};
use crate::pubsub::{Channels, PubSubResult};
use crate::resp::{Encoder, errors};
use crate::types::NodeId;
use crate::types::channel::ChannelKind;

use super::Publisher;

/// The most messages or queries of one sequence that are in flight, so that they fit in a lane.
pub(super) const IN_FLIGHT_MAX: usize = 256;

/// Returns whether a message is small enough to be in flight together with others.
pub(in crate::cluster) fn keeps_order(args: &[&[u8]]) -> bool {
    args_len(args) <= LANE_PAYLOAD_MAX / 8
}

impl Publisher {
    /// Publishes messages in their order, and waits until the responsive peers have them.
    pub(in crate::cluster) async fn publish_all(self: &Arc<Self>, messages: &[OwnedCommand]) {
        let is_small = |message: &OwnedCommand| keeps_order(&message.borrowed_args());
        let runs = messages.chunk_by(|first, second| is_small(first) && is_small(second));
        let batches: Vec<_> = runs.flat_map(|run| run.chunks(IN_FLIGHT_MAX)).collect();
        for batch in batches {
            let mut calls = Vec::new();
            for message in batch {
                let args = message.borrowed_args();
                // The program that published the message has checked its arguments.
                if let Ok(command) = ChannelCommand::parse(message.row, &args) {
                    answer_locally(&self.context.metrics, &self.observers.channels, &command);
                    calls.extend(self.ask_peers(&command, &request(&command)));
                }
            }
            self.gather(PubSubResult::default(), calls).await;
        }
    }

    /// Starts a pub/sub command, on this node and on the peers that it concerns.
    pub(in crate::cluster) fn start_on_all_nodes(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
        out: &mut Vec<u8>,
    ) -> StartResult {
        let proto = call.proto;
        let mut reply = Encoder::within(out, proto, call.reply_limit);
        let command = match ChannelCommand::parse(call.row, call.args) {
            Ok(command) => command,
            Err(error) => {
                error.encode(&mut reply);
                return StartResult::Done;
            }
        };
        let own = answer_locally(&self.context.metrics, &self.observers.channels, &command);
        // A query on the cluster port covers this node only, as in Redis: cluster clients ask every
        // node themselves.
        let is_publish = matches!(command, ChannelCommand::Publish { .. });
        let calls = if is_publish || call.port == Port::Client {
            self.ask_peers(&command, &request(&command))
        } else {
            Vec::new()
        };
        if calls.is_empty() {
            own.write(&command, &mut reply);
            return StartResult::Done;
        }
        let publisher = Arc::clone(self);
        let row = call.row;
        let room = call.reply_limit;
        // The request occupies this memory until it is answered.
        let permit = self.context.transient_memory.charge(args_len(call.args));
        let args: Vec<Bytes> = match command {
            // The reply needs only the number of receivers, so the message is not copied. Three
            // empty arguments suffice to parse the command again below.
            ChannelCommand::Publish { .. } => vec![Bytes::new(); 3],
            _ => call.args.iter().map(|arg| Bytes::copy_from_slice(arg)).collect(),
        };
        StartResult::Waiting(Box::pin(async move {
            let all = publisher.gather(own, calls).await;
            drop(permit);
            let args: Vec<&[u8]> = args.iter().map(|arg| &**arg).collect();
            let mut out = Vec::new();
            let mut reply = Encoder::within(&mut out, proto, room);
            match ChannelCommand::parse(row, &args) {
                Ok(command) => all.write(&command, &mut reply),
                Err(error) => error.encode(&mut reply),
            }
            if reply.take_back() { error_reply(proto, errors::REPLY_TOO_LONG) } else { out.into() }
        }))
    }

    /// Sends a command to the peers that it concerns. Returns only the calls to the responsive
    /// peers: the others get the command too, but their answers are not awaited.
    pub(super) fn ask_peers(
        self: &Arc<Self>,
        command: &ChannelCommand<'_, '_>,
        request: &Request<'_>,
    ) -> Vec<(NodeId, Call)> {
        let view = self.context.view();
        if view.is_alone() {
            return Vec::new();
        }
        let peers = match command {
            ChannelCommand::Publish { channel, .. } => self.recipients(&view, channel),
            _ => view.peers().collect(),
        };
        if peers.is_empty() {
            return Vec::new();
        }
        let request = request.encode();
        let timeout = self.context.options.call_timeout + transfer_time(request.len());
        let calls = self.calls.call_each(peers.into_iter(), &request, timeout);
        calls.into_iter().filter(|(node, _)| self.links.is_answering(&view, *node)).collect()
    }

    pub(super) async fn gather(
        &self,
        mut all: PubSubResult,
        calls: Vec<(NodeId, Call)>,
    ) -> PubSubResult {
        for (node, call) in calls {
            let answer = call.await;
            self.roles.note_answer(node, &answer);
            match answer.as_deref().map(Response::decode) {
                Ok(Some(Response::Listeners(counts))) => {
                    for (sum, count) in all.counts.iter_mut().zip(counts) {
                        *sum = sum.saturating_add(count);
                    }
                }
                Ok(Some(Response::Names(names))) => {
                    all.names.extend(names.iter().copied().map(Bytes::copy_from_slice));
                }
                _ => self.context.metrics.cluster.channels_unanswered.increment(1),
            }
        }
        all
    }
}

/// Executes this node's part of a pub/sub command.
fn answer_locally(
    metrics: &Metrics,
    channels: &Channels,
    command: &ChannelCommand<'_, '_>,
) -> PubSubResult {
    let answers = channels.answer(command);
    if let (ChannelCommand::Publish { .. }, [receivers]) = (command, &*answers.counts) {
        metrics.cluster.messages_delivered.increment(*receivers);
    }
    answers
}

/// Answers a peer's pub/sub request.
pub(in crate::cluster) fn serve_channels(
    metrics: &Metrics,
    channels: &Channels,
    request: &Request<'_>,
) -> Bytes {
    let command = &match request {
        Request::Publish { kind, channel, message } => {
            let channel = channel.0;
            let message = message.0;
            ChannelCommand::Publish { kind: *kind, channel, message }
        }
        Request::ChannelNames { kind, pattern } => {
            ChannelCommand::Names { kind: *kind, pattern: pattern.map(|it| it.0) }
        }
        Request::Listeners { kind, names } => ChannelCommand::Listeners { kind: *kind, names },
        Request::Receivers { kind, channel: Raw(channel) } if check_name(channel).is_ok() => {
            return Response::Listeners(vec![channels.hearers(*kind, channel) as u64]).encode();
        }
        _ => return Response::Unsupported.encode(),
    };
    if !command.is_bounded() {
        return Response::Unsupported.encode();
    }
    let PubSubResult { counts, names } = answer_locally(metrics, channels, command);
    if matches!(command, ChannelCommand::Publish { .. } | ChannelCommand::Listeners { .. }) {
        return Response::Listeners(counts).encode();
    }
    if names.iter().map(Bytes::len).sum::<usize>() > CHANNEL_NAMES_BYTES {
        return Response::MemoryBusy.encode();
    }
    Response::Names(Args::Own(names.iter().map(|name| &**name).collect())).encode()
}

/// Returns the peer request for a pub/sub command.
pub(super) fn request<'a>(command: &ChannelCommand<'_, 'a>) -> Request<'a> {
    match *command {
        ChannelCommand::Publish { kind, channel, message } => {
            Request::Publish { kind, channel: Raw(channel), message: Raw(message) }
        }
        ChannelCommand::Names { kind, pattern } => {
            Request::ChannelNames { kind, pattern: pattern.map(Raw) }
        }
        ChannelCommand::Listeners { kind, names } => {
            Request::Listeners { kind, names: Args::Own(names.iter().copied().collect()) }
        }
        ChannelCommand::PatternCount => {
            Request::ChannelNames { kind: ChannelKind::Pattern, pattern: None }
        }
    }
}
