//! An operation as a primary receives it, and the result of executing it.

use bytes::Bytes;
use chickadee_base::resp::GrowthCheck;
use chickadee_base::types::WallMillis;
use chickadee_command::CommandSpec;
use chickadee_peer::wire::message::{PrimaryHint, SlotOperation};
use chickadee_peer::wire::operation::{OperationContext, OperationReply, ReplyDetails};
use chickadee_store::KeyPlace;

use crate::peers::link::quorum::PendingWrite;

/// The result of an operation at this node.
pub(crate) enum ExecutionResult {
    /// Done; the reply was appended.
    Done,
    /// Applied, and the reply appended; it may be sent once the replicas have answered.
    Waiting(PendingWrite),
    /// Not executed: this node is not the slot's primary.
    NotPrimary(Option<PrimaryHint>),
    /// Not executed: other commands hold the transient memory that it needs, or have occupied the
    /// thread for too long.
    MemoryBusy,
    /// Not executed: a script that must run on a script thread. It is too slow for a shard thread,
    /// or it had to restart too often: scripts run without the shard lock, and restart if a key
    /// that they have read changes.
    Long,
    /// Not executed: it has to wait in the slot's queue for key locks. Either its keys are locked
    /// or reserved, or a blocked client has been woken for one of them.
    Locked,
}

impl From<Option<PendingWrite>> for ExecutionResult {
    #[inline]
    fn from(awaited: Option<PendingWrite>) -> Self {
        awaited.map_or(Self::Done, Self::Waiting)
    }
}

/// An operation that this node is to execute.
#[derive(Clone, Copy)]
pub(crate) struct Operation<'o, 'a> {
    pub(crate) spec: &'o CommandSpec,
    pub(crate) slot_op: &'o SlotOperation<'a>,
    pub(crate) context: &'o OperationContext,
    /// The time at which it runs.
    pub(crate) now: WallMillis,
    /// The store location of its first key, if that was already computed.
    pub(crate) place: Option<&'o KeyPlace>,
}

/// The destination of a reply.
pub(crate) struct ReplyTo<'a> {
    pub(crate) out: &'a mut Vec<u8>,
    /// Called for permission before a long reply grows.
    pub(crate) grows: Option<GrowthCheck<'a>>,
    /// The place for the reply's details, if the caller needs them.
    pub(crate) details: Option<&'a mut ReplyDetails>,
    /// The place for a large value of `GET`. If it is filled, `out` has only the value's header.
    pub(crate) lent: Option<&'a mut Option<Bytes>>,
}

impl<'a> ReplyTo<'a> {
    /// Creates a destination for a reply and its details.
    pub(crate) const fn detailed(out: &'a mut Vec<u8>, details: &'a mut ReplyDetails) -> Self {
        Self { out, grows: None, details: Some(details), lent: None }
    }

    /// Appends an encoded reply, and stores its details.
    pub(crate) fn append(&mut self, bytes: &[u8], details: ReplyDetails) {
        self.out.extend_from_slice(bytes);
        if let Some(place) = &mut self.details {
            **place = details;
        }
    }

    /// Like [`Self::append`], for a complete reply.
    pub(crate) fn put(&mut self, reply: OperationReply) {
        self.append(&reply.bytes, reply.details);
    }

    /// Returns the size of the reply that begins at offset `start` of `out`.
    #[inline]
    pub(crate) fn len_from(&self, start: usize) -> usize {
        let lent = self.lent.as_deref().and_then(Option::as_ref);
        self.out.len() - start + lent.map_or(0, Bytes::len)
    }

    /// Reborrows the destination.
    pub(crate) fn reborrow(&mut self) -> ReplyTo<'_> {
        let grows = self.grows.as_deref_mut().map(|grows| grows as GrowthCheck<'_>);
        ReplyTo {
            out: self.out,
            grows,
            details: self.details.as_deref_mut(),
            lent: self.lent.as_deref_mut(),
        }
    }
}

impl<'a> From<&'a mut Vec<u8>> for ReplyTo<'a> {
    fn from(out: &'a mut Vec<u8>) -> Self {
        Self { out, grows: None, details: None, lent: None }
    }
}
