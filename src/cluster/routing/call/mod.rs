//! A client's command as the cluster layer receives it, and the result of starting it.

pub(crate) mod backlog;
pub(crate) mod batch;
pub(crate) mod bundle;
pub(crate) mod class;
pub(crate) mod connection;
pub(crate) mod hazard;
pub(crate) mod identity;
pub(crate) mod merge;
pub(crate) mod operation;
pub(crate) mod ordering;
pub(crate) mod outcome;
pub(crate) mod owned_call;
pub(crate) mod plan;
pub(crate) mod program;
pub(crate) mod retained;
pub(crate) mod split;
pub(crate) mod standalone;
pub(crate) mod wave;

use std::sync::Arc;

use bundle::may_be_batched;
use bundle::{BundlePosition, Bundles};
use bytes::Bytes;
use chickadee_base::resp::{Encoder, Proto};
use chickadee_base::types::{Db, Slot, WallMillis};
use chickadee_command::CommandSpec;
use chickadee_peer::wire::message::SlotOperation;
use chickadee_peer::wire::operation::{OperationReply, ReplyDetails, ReplyForm};
use chickadee_peer::wire::raw::Args;
use chickadee_store::KeyPlace;
use chickadee_system::runtime::tasks::BoxFuture;
use connection::{ConnectionState, Pipelining};
use plan::Port;

use crate::peers::link::quorum::PendingWrite;

/// A command of a client.
#[derive(Clone, Copy)]
pub struct CommandCall<'a> {
    /// Its entry in the command table.
    pub spec: &'static CommandSpec,
    /// Its name and arguments.
    pub args: &'a [&'a [u8]],
    /// The database of the connection.
    pub db: Db,
    /// The protocol of the connection.
    pub proto: Proto,
    /// The port of the connection.
    pub port: Port,
    /// The size limit of the reply, in bytes, from the client's output limit. A longer reply is not
    /// built.
    pub reply_limit: usize,
    /// The time at which it runs, if it runs immediately. Many commands share one clock reading.
    pub now: WallMillis,
    /// The in-flight commands of the connection.
    pub connection: &'a Arc<ConnectionState>,
    /// The store location of its first key, if that was already computed.
    pub place: Option<&'a KeyPlace>,
    /// The connection's bundles for other nodes; `None` disables bundling. The caller must send
    /// them before it awaits a reply.
    pub bundles: Option<&'a Bundles>,
}

impl<'a> CommandCall<'a> {
    /// Creates a call that comes from no connection: RESP2, with no limit on the reply's size.
    pub fn standalone(
        spec: &'static CommandSpec,
        args: &'a [&'a [u8]],
        connection: &'a Arc<ConnectionState>,
        now: WallMillis,
    ) -> Self {
        Self {
            spec,
            args,
            db: Db::default(),
            proto: Proto::Resp2,
            port: Port::Client,
            reply_limit: usize::MAX,
            now,
            connection,
            place: None,
            bundles: None,
        }
    }

    /// Returns the bundles of the connection, if the command joins its batch unless it can run at
    /// once. A read that any copy may answer joins only one that is open.
    #[inline]
    pub(crate) fn batching(&self) -> Option<&'a Bundles> {
        let Self { connection, spec, .. } = self;
        let joins = connection.pipelining() == Pipelining::Ordered
            && may_be_batched(spec)
            && (spec.is_write() || !connection.accepts_replicas() || connection.has_batch());
        self.bundles.filter(|_| joins)
    }

    /// Ends the command with an error reply.
    pub(crate) fn refuse<R>(&self, text: &str, out: &mut Vec<u8>) -> StartResult<R> {
        Encoder::new(out, self.proto).error(text);
        StartResult::Done
    }
}

/// The settings of a connection that shape the reply of a command which runs standalone, outside
/// the connection's command order.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplyOptions {
    pub(crate) proto: Proto,
    pub(crate) port: Port,
    /// The size limit of the reply, in bytes.
    pub(crate) reply_limit: usize,
}

/// The result of starting a command. `R` is the form of a reply that arrives later.
pub enum StartResult<R = Bytes> {
    /// Done: the reply was appended.
    Done,
    /// The reply was appended, but may be sent only after replicas have acknowledged the write.
    Written(PendingWrite),
    /// In flight: the future returns the encoded reply.
    Waiting(BoxFuture<'static, R>),
    /// Added to a bundle: `ClusterHandle::poll_bundles` delivers the reply.
    Bundled(BundlePosition),
}

/// The place for a reply that is ready at once.
#[derive(Debug)]
pub struct ReplyPlace<'a> {
    /// The buffer to which it is appended.
    pub out: &'a mut Vec<u8>,
    /// The place for a large value of `GET`. If it is filled, `out` has only the value's header.
    pub lent: Option<&'a mut Option<Bytes>>,
    /// The place for the details of a script's reply; `None` for any other command.
    pub details: Option<&'a mut ReplyDetails>,
}

impl<'a> From<&'a mut Vec<u8>> for ReplyPlace<'a> {
    fn from(out: &'a mut Vec<u8>) -> Self {
        Self { out, lent: None, details: None }
    }
}

/// The form of a reply that arrives later: its bytes alone, or with the details of a script.
pub trait LaterReply: ReplyForm {
    /// Converts the result of a command.
    fn of_command(started: StartResult) -> StartResult<Self>;

    /// Converts the result of a script.
    fn of_script(started: StartResult<OperationReply>) -> StartResult<Self>;
}

impl LaterReply for Bytes {
    #[inline]
    fn of_command(started: StartResult) -> StartResult {
        started
    }

    fn of_script(started: StartResult<OperationReply>) -> StartResult {
        started.convert()
    }
}

impl LaterReply for OperationReply {
    fn of_command(started: StartResult) -> StartResult<Self> {
        started.convert()
    }

    #[inline]
    fn of_script(started: StartResult<Self>) -> StartResult<Self> {
        started
    }
}

impl<R: 'static> StartResult<R> {
    /// Changes the form of a reply that arrives later.
    pub(crate) fn convert<T: From<R>>(self) -> StartResult<T> {
        match self {
            Self::Done => StartResult::Done,
            Self::Written(awaited) => StartResult::Written(awaited),
            Self::Waiting(reply) => {
                StartResult::Waiting(Box::pin(async move { reply.await.into() }))
            }
            Self::Bundled(position) => StartResult::Bundled(position),
        }
    }
}

/// Builds the operation for a command whose keys are all in `slot`.
#[inline]
pub(crate) fn operation_of<'a>(call: &CommandCall<'a>, slot: Slot) -> SlotOperation<'a> {
    SlotOperation {
        command: call.spec.id.wire(),
        db: call.db,
        resp3: call.proto == Proto::Resp3,
        failover: false,
        term: 0,
        slot,
        reply_limit: call.reply_limit as u64,
        args: Args::Borrowed(call.args),
    }
}

pub(crate) const fn proto_of(slot_op: &SlotOperation<'_>) -> Proto {
    if slot_op.resp3 { Proto::Resp3 } else { Proto::Resp2 }
}

/// Returns the encoded null array.
pub(crate) fn null_reply(proto: Proto) -> Bytes {
    let mut out = Vec::new();
    Encoder::new(&mut out, proto).null_array();
    out.into()
}

pub(crate) fn error_reply(proto: Proto, text: &str) -> Bytes {
    let mut out = Vec::new();
    Encoder::new(&mut out, proto).error(text);
    out.into()
}

/// Returns the total size of a command's arguments, in bytes.
pub(crate) fn args_len(args: &[&[u8]]) -> usize {
    args.iter().map(|arg| arg.len()).sum()
}
