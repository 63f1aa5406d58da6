//! Pub/sub commands: sends a message to the nodes where someone may listen, or queries the
//! subscribers of every node. The reply to a message is the sum of their receivers.
//!
//! The messages of one connection arrive in order, because small ones share a lane, and a large one
//! is in flight alone. They also arrive after the connection's earlier writes.

use std::sync::Arc;

use bytes::Bytes;
use chickadee_base::resp::{Encoder, errors};
use chickadee_base::types::NodeId;
use chickadee_base::types::channel::ChannelKind;
use chickadee_command::pubsub::check_name;
use chickadee_command::{ChannelCommand, OwnedCommand};
use chickadee_peer::wire::message::{Request, Response};
use chickadee_peer::wire::raw::{Args, Raw};
use chickadee_peer::{Call, ServerAnswer};
use chickadee_pubsub::{Channels, PubSubResult};

use super::Publisher;
use super::local::LocalDelivery;
use super::sender::SentMessage;
use crate::context::transfer_time;
use crate::limits::{CHANNEL_NAMES_BYTES, MESSAGE_BATCH_BYTES, MESSAGES_IN_FLIGHT_MAX};
use crate::routing::call::class::keeps_order;
use crate::routing::call::plan::Port;
use crate::routing::call::{CommandCall, StartResult, args_len, error_reply};

const PROBE_REFUSED: &str = "ERR this query is Redisson's probe for shard channels, which it must \
                             not use: to count the channel 0, name another one with it";

/// Returns whether a command is the query by which Redisson, in cluster mode, decides to use shard
/// channels. It drops such a subscription for good whenever the slot gets another master, and then
/// keeps outdated local caches. If the query fails, it uses ordinary channels, which it moves.
fn is_redisson_probe(command: &ChannelCommand<'_, '_>) -> bool {
    matches!(command, ChannelCommand::Listeners { kind: ChannelKind::Shard, names: [b"0"] })
}

/// Returns how many of these messages are sent at a time.
fn batch_len(messages: &[OwnedCommand]) -> usize {
    let bytes: usize = messages.iter().flat_map(|it| &it.args).map(Bytes::len).sum();
    (MESSAGE_BATCH_BYTES * messages.len() / bytes.max(1)).clamp(1, MESSAGES_IN_FLIGHT_MAX)
}

impl Publisher {
    /// Publishes messages in their order, and waits until the responsive peers have them.
    pub(crate) async fn publish_all(self: &Arc<Self>, messages: &[OwnedCommand]) {
        let is_small = |message: &OwnedCommand| keeps_order(message.args.iter().map(|it| &**it));
        let runs = messages.chunk_by(|first, second| is_small(first) && is_small(second));
        let batches: Vec<_> = runs.flat_map(|run| run.chunks(batch_len(run))).collect();
        for batch in batches {
            let mut own = Vec::new();
            let mut sent = Vec::new();
            for message in batch {
                let args = message.borrowed_args();
                // The program that published the message has checked its arguments.
                if let Ok(ChannelCommand::Publish { kind, channel, message }) =
                    ChannelCommand::parse(message.spec, &args)
                {
                    own.push(self.deliver_locally(kind, channel, message));
                    sent.extend(self.send_to_peers(kind, channel, message));
                }
            }
            for delivery in own {
                delivery.receivers().await;
            }
            self.await_messages(sent).await;
        }
    }

    /// Sends a message to the peers that may have a subscriber.
    fn send_to_peers(
        self: &Arc<Self>,
        kind: ChannelKind,
        channel: &[u8],
        message: &[u8],
    ) -> Vec<SentMessage> {
        let view = self.context.view();
        let peers = self.recipients(&view, channel);
        if peers.is_empty() {
            return Vec::new();
        }
        let request = request(&ChannelCommand::Publish { kind, channel, message }).encode();
        peers.into_iter().filter_map(|node| self.send_to(&view, node, request.clone())).collect()
    }

    /// Answers a `PUBLISH` once its message is delivered.
    fn reply_to_message(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
        own: LocalDelivery,
        sent: Vec<SentMessage>,
        out: &mut Vec<u8>,
    ) -> StartResult {
        let proto = call.proto;
        let write = move |receivers: u64, out: &mut Vec<u8>| {
            Encoder::new(out, proto).integer(i64::try_from(receivers).unwrap_or(i64::MAX));
        };
        if let (LocalDelivery::Done(receivers), []) = (&own, &*sent) {
            write(*receivers, out);
            return StartResult::Done;
        }
        let publisher = Arc::clone(self);
        // The message occupies this memory until it is delivered.
        let permit = self.context.transient_memory.charge(args_len(call.args));
        StartResult::Waiting(Box::pin(async move {
            let own = own.receivers().await;
            let others = publisher.await_messages(sent).await;
            drop(permit);
            let mut out = Vec::new();
            write(own.saturating_add(others), &mut out);
            out.into()
        }))
    }

    /// Delivers a peer's message.
    pub(crate) fn serve_message(
        self: &Arc<Self>,
        kind: ChannelKind,
        channel: &[u8],
        message: &[u8],
    ) -> ServerAnswer {
        if check_name(channel).is_err() {
            return ServerAnswer::Now(Response::Unsupported.encode());
        }
        let answer = |receivers: u64| Response::Listeners(vec![receivers]).encode();
        match self.deliver_locally(kind, channel, message) {
            LocalDelivery::Done(receivers) => ServerAnswer::Now(answer(receivers)),
            LocalDelivery::Waiting(delivery) => {
                ServerAnswer::Later(Box::pin(async move { answer(delivery.await) }))
            }
        }
    }

    /// Starts a pub/sub command, on this node and on the peers that it concerns.
    pub(crate) fn start_on_all_nodes(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
        out: &mut Vec<u8>,
    ) -> StartResult {
        let proto = call.proto;
        let mut reply = Encoder::within(out, proto, call.reply_limit);
        let command = match ChannelCommand::parse(call.spec, call.args) {
            Ok(command) => command,
            Err(error) => {
                error.encode(&mut reply);
                return StartResult::Done;
            }
        };
        if let ChannelCommand::Publish { kind, channel, message } = command {
            let own = self.deliver_locally(kind, channel, message);
            let sent = self.send_to_peers(kind, channel, message);
            return self.reply_to_message(call, own, sent, out);
        }
        if is_redisson_probe(&command) {
            reply.error(PROBE_REFUSED);
            return StartResult::Done;
        }
        let own = self.observers.channels.answer(&command);
        // A query on the cluster port covers this node only, as in Redis: cluster clients ask every
        // node themselves.
        let calls = if call.port == Port::Client {
            self.ask_peers(&command, &request(&command))
        } else {
            Vec::new()
        };
        if calls.is_empty() {
            own.write(&command, &mut reply);
            return StartResult::Done;
        }
        let publisher = Arc::clone(self);
        let spec = call.spec;
        let room = call.reply_limit;
        // The request occupies this memory until it is answered.
        let permit = self.context.transient_memory.charge(args_len(call.args));
        let args: Vec<Bytes> = call.args.iter().map(|arg| Bytes::copy_from_slice(arg)).collect();
        StartResult::Waiting(Box::pin(async move {
            let all = publisher.gather(own, calls).await;
            drop(permit);
            let args: Vec<&[u8]> = args.iter().map(|arg| &**arg).collect();
            let mut out = Vec::new();
            let mut reply = Encoder::within(&mut out, proto, room);
            match ChannelCommand::parse(spec, &args) {
                Ok(command) => all.write(&command, &mut reply),
                Err(error) => error.encode(&mut reply),
            }
            if reply.take_back() { error_reply(proto, errors::REPLY_TOO_LONG) } else { out.into() }
        }))
    }

    /// Sends a query about a command to the responsive peers that the command concerns.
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
        let peers = peers.into_iter().filter(|node| self.links.is_answering(&view, *node));
        self.calls.call_each(peers, &request, timeout)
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
                _ => self.context.metrics.cluster.channel_queries_unanswered.increment(1),
            }
        }
        all
    }
}

/// Answers a peer's query about subscribers.
pub(crate) fn serve_channels(channels: &Channels, request: &Request<'_>) -> Bytes {
    let command = &match request {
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
    let PubSubResult { counts, names } = channels.answer(command);
    if matches!(command, ChannelCommand::Listeners { .. }) {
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
