//! An operation together with its context, as a request or as a part of a bundle.
//!
//! An operation without a context or a script is a `Run`, because that is the cheapest. Any other
//! is an `Execute`, and only its reply travels with details.
//! In a bundle, a request for hits and misses is only a flag, because almost every read has one.
//!
//! # Decision: only operations that need a context carry one
//!
//! Plain commands then do not pay for its fields. The price: the outcome of a plain command is
//! derived from its reply.
//!
//! *Rejected:* a trailer, because a node that skips it would run a script without its user's
//! rights.

use bytes::{Buf, Bytes};
use chickadee_command::transaction::has_script;
use chickadee_command::{CommandSpec, table};
use serde::Serialize;
use smallvec::SmallVec;

use super::bundle;
use super::encoding::append;
use super::message::{EXECUTED, HEAD_MAX, Request, Response, SlotOperation};
use super::operation::{OperationContext, OperationReply, ReceiptRequest, ReplyDetails, ReplyForm};
use super::raw::{Args, Raw};

/// The first byte of a part of a bundle's answer, if a reply for the client follows.
pub const REPLY: u8 = 0;
/// The same, if a `Response` follows.
pub const RESPONSE: u8 = 1;
/// The same, if `ReplyDetails` and then a reply follow.
const DETAILED_REPLY: u8 = 2;
/// The start of a bundle's part in which a context precedes the operation. It stands in the place
/// of a command number, and no command has it.
const CONTEXT_MARKER: [u8; 2] = [0xff; 2];
/// The context of each part of an `MGET`, and its encoding, for which serde is too slow.
const SPLIT_READ: OperationContext = {
    let mut context = OperationContext::plain(true);
    context.wants_intent_age = true;
    context
};
const SPLIT_READ_FIELDS: [u8; 3] = [2, 6, 3];
/// The most bytes that a context adds to a bundle's part. A bundle has no scripts, so no rights.
pub const PART_CONTEXT_MAX: usize = 29;
/// The bytes to reserve before a reply. They hold the fields of any response without a trace.
pub const RESPONSE_HEAD: usize = 48;

/// An operation on its way between two nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope<'a> {
    /// The command's spec.
    pub spec: &'static CommandSpec,
    /// The command with its slot and arguments.
    pub slot_op: SlotOperation<'a>,
    /// What the primary must know beyond the command.
    pub context: OperationContext,
    /// Whether it is a script that takes longer than the timeout of a normal call.
    pub is_long: bool,
    /// Whether the context and the reply's details travel as fields.
    is_typed: bool,
}

impl<'a> Envelope<'a> {
    /// Prepares an operation for sending.
    #[inline]
    pub fn new(
        spec: &'static CommandSpec,
        slot_op: SlotOperation<'a>,
        context: &OperationContext,
    ) -> Self {
        let is_typed = !context.is_empty() || has_script(spec, &slot_op.args);
        Self { spec, slot_op, context: context.clone(), is_long: false, is_typed }
    }

    /// Returns the operation of a request; `None` if it has none, or its command is unknown.
    #[inline]
    pub fn of(request: Request<'a>) -> Option<Self> {
        match request {
            Request::Run(slot_op) => Self::untyped(slot_op),
            Request::RunLong(slot_op) => Some(Self { is_long: true, ..Self::untyped(slot_op)? }),
            Request::Execute { context, is_long, slot_op } => {
                Self::typed(slot_op, context, is_long)
            }
            _ => None,
        }
    }

    /// Like [`Self::of`], for an encoded request.
    pub fn decode(request: &'a [u8]) -> Option<Self> {
        Self::of(Request::decode(request)?)
    }

    /// Decodes a part of a bundle; `None` if it is malformed, or its command is unknown.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "a call copies the operation")]
    pub fn of_part(part: &'a [u8]) -> Option<Self> {
        let typed = part.strip_prefix(&CONTEXT_MARKER);
        let (context, rest) = match typed {
            None => (OperationContext::plain(bundle::wants_lookup(part)), part),
            Some(fields) if let Some(rest) = fields.strip_prefix(&SPLIT_READ_FIELDS) => {
                (SPLIT_READ, rest)
            }
            Some(fields) => postcard::take_from_bytes(fields).ok()?,
        };
        // With the spec known first, the operation is decoded into its final place.
        let spec = table::by_wire(u16::from_le_bytes(*rest.first_chunk()?))?;
        let is_typed = typed.is_some();
        Some(Self { spec, slot_op: SlotOperation::read(rest)?, context, is_long: false, is_typed })
    }

    fn typed(slot_op: SlotOperation<'a>, context: OperationContext, is_long: bool) -> Option<Self> {
        let spec = table::by_wire(slot_op.command)?;
        Some(Self { spec, slot_op, context, is_long, is_typed: true })
    }

    #[inline(always)]
    #[expect(clippy::inline_always, reason = "a call copies the operation twice")]
    fn untyped(slot_op: SlotOperation<'a>) -> Option<Self> {
        let spec = table::by_wire(slot_op.command)?;
        let context = OperationContext::plain(false);
        Some(Self { spec, slot_op, context, is_long: false, is_typed: false })
    }

    /// Encodes the operation as a request of its own.
    pub fn encode(&self) -> Bytes {
        let is_long = self.is_long;
        let slot_op = SlotOperation { args: Args::Borrowed(&self.slot_op.args), ..self.slot_op };
        if self.is_typed || !self.context.is_empty() {
            Request::Execute { context: self.context.clone(), is_long, slot_op }.encode()
        } else if is_long {
            Request::RunLong(slot_op).encode()
        } else {
            Request::Run(slot_op).encode()
        }
    }

    /// Asks for a receipt, or withdraws that request.
    pub const fn request_receipt(&mut self, receipt: Option<ReceiptRequest>) {
        self.is_typed |= receipt.is_some();
        self.context.receipt = receipt;
    }

    /// Returns whether the reply travels with its details.
    #[inline]
    pub const fn wants_details(&self) -> bool {
        self.is_typed
    }

    /// Turns the reply after [`RESPONSE_HEAD`] reserved bytes into the response to this operation.
    /// Returns the offset of the message. `term` is 0 unless the coordinator has to learn it.
    pub fn response_in_place(&self, term: u16, details: &ReplyDetails, out: &mut Vec<u8>) -> usize {
        if self.is_typed {
            let length = out.len().saturating_sub(RESPONSE_HEAD);
            let head = encoded(&(EXECUTED, term, details, length));
            if let Some(start) = RESPONSE_HEAD.checked_sub(head.len())
                && let Some(free) = out.get_mut(start..RESPONSE_HEAD)
            {
                free.copy_from_slice(&head);
                return start;
            }
            insert(out, RESPONSE_HEAD, &head);
            return RESPONSE_HEAD;
        }
        let unused = RESPONSE_HEAD - HEAD_MAX;
        let start = Response::reply_in_place(term, out.get_mut(unused..).unwrap_or_default());
        unused.saturating_add(start)
    }

    /// Encodes the response to this operation.
    pub fn response(&self, reply: &OperationReply) -> Bytes {
        let mut out = [&[0; RESPONSE_HEAD], &*reply.bytes].concat();
        let start = self.response_in_place(0, &reply.details, &mut out);
        Bytes::from(out).slice(start..)
    }

    /// Returns a function that encodes an error as the response, and outlives the request.
    pub fn error_encoder(&self) -> fn(OperationReply) -> Bytes {
        if self.is_typed {
            |OperationReply { bytes, details }| {
                Response::Executed { term: 0, details, reply: Raw(&bytes) }.encode()
            }
        } else {
            |error| Response::Reply(Raw(&error.bytes)).encode()
        }
    }
}

/// Appends an operation as the content of a bundle's part.
#[inline]
pub fn put_part(out: &mut Vec<u8>, slot_op: &SlotOperation<'_>, context: &OperationContext) {
    if context.is_plain() {
        slot_op.put_with(context.wants_lookup, out);
    } else {
        out.extend_from_slice(&CONTEXT_MARKER);
        if *context == SPLIT_READ {
            out.extend_from_slice(&SPLIT_READ_FIELDS);
        } else {
            append(out, context).expect("a context is plain data");
        }
        slot_op.put(out);
    }
}

/// Adds details to the last part of a bundle's answer, which has [`REPLY`] at offset `start`.
#[inline]
pub fn add_details(details: &ReplyDetails, out: &mut Vec<u8>, start: usize) {
    if *details != ReplyDetails::default()
        && let Some(kind) = out.get_mut(start)
    {
        *kind = DETAILED_REPLY;
        insert(out, start.saturating_add(1), &encoded(details));
    }
}

/// Returns the reply in an encoded response, and the primary's term or 0. Returns `None` for a
/// response that has no reply.
pub fn decode_reply(response: &Bytes) -> Option<(OperationReply, u16)> {
    match Response::decode(response)? {
        Response::Reply(Raw(reply)) => Some((response.slice_ref(reply).into(), 0)),
        Response::ReplyUnder(term, Raw(reply)) => Some((response.slice_ref(reply).into(), term)),
        Response::Executed { term, details, reply: Raw(reply) } => {
            Some((OperationReply { bytes: response.slice_ref(reply), details }, term))
        }
        _ => None,
    }
}

/// Returns the reply in a part of a bundle's answer. The error is the part, if it has none.
#[inline]
pub fn part_reply<R: ReplyForm>(mut part: Bytes) -> Result<R, Bytes> {
    match part.split_first() {
        Some((&REPLY, _)) => {
            part.advance(1);
            Ok(part.into())
        }
        Some((&DETAILED_REPLY, rest)) => {
            let Ok((details, reply)) = postcard::take_from_bytes(rest) else { return Err(part) };
            Ok(OperationReply { bytes: part.slice_ref(reply), details }.into())
        }
        _ => Err(part),
    }
}

fn encoded(value: &impl Serialize) -> SmallVec<[u8; 32]> {
    // Serialising plain data into memory cannot fail.
    postcard::to_extend(value, SmallVec::new()).unwrap_or_default()
}

fn insert(out: &mut Vec<u8>, at: usize, bytes: &[u8]) {
    // The buffer of a large reply must not double for a few bytes.
    out.reserve_exact(bytes.len());
    out.extend_from_slice(bytes);
    if let Some(tail) = out.get_mut(at..) {
        tail.rotate_right(bytes.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_context_of_a_split_read_has_the_bytes_of_its_fields() {
        assert_eq!(encoded(&SPLIT_READ).as_slice(), SPLIT_READ_FIELDS);
    }
}
