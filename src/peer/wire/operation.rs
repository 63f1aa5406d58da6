//! The data that accompanies an operation to its primary, and its reply on the way back.
//!
//! An operation may carry a *context*, such as a user's rights or the id of a write. Its reply may
//! carry *details*, such as the outcome or a script's commands.
//!
//! A context travels as a list of tagged fields, so a later level adds a field as a new variant of
//! `ContextField`. A node cannot skip a field that it does not know: it refuses the request.

use std::fmt;

use bytes::Bytes;
use chickadee_base::types::{Receipt, WriteId, WriterTag};
use chickadee_command::lookups::Lookups;
use chickadee_command::script_trace::ScriptTrace;
use serde::de::{SeqAccess, Visitor};
use serde::ser::SerializeSeq;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::leg::ReservationId;
use super::raw::Raw;

/// The error for a script that needs more than one slot. Only clients of the cluster port see it.
const NEEDS_MANY_SLOTS: &[u8] = b"-ERR Script attempted to access keys that do not hash to the \
same slot, or all keys: that is for the client port\r\n";

/// The data about a client and its request that the executing node needs besides the command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OperationContext {
    /// The tag for the key events of the writes, if the client uses client-side caching.
    pub writer: Option<WriterTag>,
    /// Asks for the hits and misses after the reply. See `command::lookups`.
    pub wants_lookup: bool,
    /// The encoded rights for each script of the operation, in order; `None` for a script that is
    /// unrestricted. The list may be empty if all are. The scripts of one `MULTI` can differ,
    /// because it can select another database or user. A command that lists keys has rights too.
    pub rights: Vec<Option<Bytes>>,
    /// Asks for the trace of a script, with up to this many bytes of its commands.
    pub trace: Option<u32>,
    /// Asks for the age of the slot's intent table.
    pub wants_intent_age: bool,
    /// Lets a replica answer a read, if it has a lease.
    pub accepts_replica: bool,
    /// Asks for a receipt.
    pub receipt: Option<ReceiptRequest>,
    /// The reservation that the operation's keys belong to.
    pub reservation: Option<ReservationId>,
}

/// A coordinator's request to record that an operation has run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiptRequest {
    /// The id under which the receipt is kept.
    pub id: WriteId,
    /// Whether the operation needs a receipt even if it writes nothing, because it is pipelined
    /// with a write on its slot. Running it again would change their order.
    pub is_chained: bool,
}

/// The context of most operations.
pub static NO_CONTEXT: OperationContext = OperationContext::plain(false);

impl OperationContext {
    /// Creates a context that asks for hits and misses at most.
    pub const fn plain(wants_lookup: bool) -> Self {
        Self {
            writer: None,
            wants_lookup,
            rights: Vec::new(),
            trace: None,
            wants_intent_age: false,
            accepts_replica: false,
            receipt: None,
            reservation: None,
        }
    }

    /// Returns whether no field is set.
    #[inline]
    pub(crate) const fn is_empty(&self) -> bool {
        self.is_plain() && !self.wants_lookup
    }

    /// Returns whether no field is set, except perhaps `wants_lookup`.
    #[inline]
    pub(crate) const fn is_plain(&self) -> bool {
        let Self {
            writer,
            wants_lookup: _,
            rights,
            trace,
            wants_intent_age,
            accepts_replica,
            receipt,
            reservation,
        } = self;
        writer.is_none()
            && rights.is_empty()
            && trace.is_none()
            && !*wants_intent_age
            && !*accepts_replica
            && receipt.is_none()
            && reservation.is_none()
    }

    /// Returns the receipt for the operation's reply, if one is requested.
    #[inline]
    pub fn receipt_for<'r>(&self, reply: &'r [u8]) -> Option<Receipt<'r>> {
        self.receipt.map(|request| Receipt { id: request.id, reply })
    }

    /// Returns the rights of the script with this index, or `None` if it is unrestricted. A script
    /// that a non-empty list omits has no rights at all.
    pub fn rights_of(&self, script: usize) -> Option<&[u8]> {
        if self.rights.is_empty() {
            return None;
        }
        self.rights.get(script).map_or(Some(&[]), Option::as_deref)
    }
}

/// A field of a context on the wire.
#[derive(Serialize, Deserialize)]
enum ContextField<'a> {
    Writer(u64),
    /// Occurs once for each script.
    #[serde(borrow)]
    Rights(Option<Raw<'a>>),
    Trace(u32),
    IntentAge,
    Receipt(ReceiptRequest),
    AcceptsReplica,
    Lookup,
    Reservation(ReservationId),
}

impl Serialize for OperationContext {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self {
            writer,
            wants_lookup,
            rights,
            trace,
            wants_intent_age,
            accepts_replica,
            receipt,
            reservation,
        } = self;
        let flags = [
            writer.is_some(),
            *wants_lookup,
            trace.is_some(),
            *wants_intent_age,
            receipt.is_some(),
            *accepts_replica,
            reservation.is_some(),
        ];
        let count = flags.into_iter().map(usize::from).sum::<usize>().saturating_add(rights.len());
        let mut list = serializer.serialize_seq(Some(count))?;
        let mut put = |field: Option<ContextField<'_>>| {
            field.map_or(Ok(()), |field| list.serialize_element(&field))
        };
        put(writer.map(|tag| ContextField::Writer(tag.0)))?;
        for rights in rights {
            put(Some(ContextField::Rights(rights.as_deref().map(Raw))))?;
        }
        put(wants_lookup.then_some(ContextField::Lookup))?;
        put(trace.map(ContextField::Trace))?;
        put(wants_intent_age.then_some(ContextField::IntentAge))?;
        put(receipt.map(ContextField::Receipt))?;
        put(accepts_replica.then_some(ContextField::AcceptsReplica))?;
        put(reservation.map(ContextField::Reservation))?;
        list.end()
    }
}

impl<'de> Deserialize<'de> for OperationContext {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Fields;
        impl<'de> Visitor<'de> for Fields {
            type Value = OperationContext;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a list of context fields")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
                let mut context = OperationContext::default();
                while let Some(field) = list.next_element()? {
                    match field {
                        ContextField::Writer(tag) => context.writer = Some(WriterTag(tag)),
                        ContextField::Lookup => context.wants_lookup = true,
                        ContextField::Rights(rights) => {
                            context.rights.push(rights.map(|it| Bytes::copy_from_slice(it.0)));
                        }
                        ContextField::Trace(limit) => context.trace = Some(limit),
                        ContextField::AcceptsReplica => context.accepts_replica = true,
                        ContextField::Reservation(id) => context.reservation = Some(id),
                        ContextField::IntentAge => context.wants_intent_age = true,
                        ContextField::Receipt(request) => context.receipt = Some(request),
                    }
                }
                Ok(context)
            }
        }
        deserializer.deserialize_seq(Fields)
    }
}

/// The way in which an operation has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationOutcome {
    /// The reply is the command's result, which may be an error.
    #[default]
    Answered,
    /// Certainly not executed, for a reason that may pass. A retry is safe.
    NotExecuted,
    /// A write that may or may not have been executed.
    Unknown,
    /// Not executed: a script needs keys outside the operation's slot.
    NeedsManySlots,
}

/// The data about an operation that its coordinator needs besides the client's reply.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplyDetails {
    /// What has become of the operation.
    pub outcome: OperationOutcome,
    /// The hits and misses of a traced script, which its reply does not show.
    pub lookups: Lookups,
    /// The commands of a script that ran to its end, if the context asked for them.
    pub trace: Option<Box<ScriptTrace>>,
    /// The milliseconds since a transaction over several slots last changed the slot, if the
    /// context asked for them and one did so recently.
    pub intent_age: Option<u64>,
}

/// The result of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperationReply {
    /// The encoded reply for the client.
    pub bytes: Bytes,
    /// What its coordinator needs beside those bytes.
    pub details: ReplyDetails,
}

impl OperationReply {
    /// Creates a reply whose only detail is its outcome.
    #[inline]
    pub fn new(outcome: OperationOutcome, bytes: Bytes) -> Self {
        Self { bytes, details: ReplyDetails { outcome, ..ReplyDetails::default() } }
    }
}

/// Returns the reply of a script that needs more than one slot.
pub fn needs_many_slots() -> OperationReply {
    OperationReply::new(OperationOutcome::NeedsManySlots, Bytes::from_static(NEEDS_MANY_SLOTS))
}

/// Returns the outcome of a reply that comes without details.
#[inline]
pub fn outcome_of(reply: &[u8]) -> OperationOutcome {
    if reply.starts_with(b"-TRYAGAIN") {
        OperationOutcome::NotExecuted
    } else if reply.starts_with(b"-ERR outcome unknown") {
        OperationOutcome::Unknown
    } else if reply == NEEDS_MANY_SLOTS {
        OperationOutcome::NeedsManySlots
    } else {
        OperationOutcome::Answered
    }
}

impl From<Bytes> for OperationReply {
    #[inline]
    fn from(bytes: Bytes) -> Self {
        Self::new(outcome_of(&bytes), bytes)
    }
}

impl From<OperationReply> for Bytes {
    #[inline]
    fn from(reply: OperationReply) -> Self {
        reply.bytes
    }
}

/// The form in which a caller takes a reply: an [`OperationReply`], or only its `Bytes`.
pub trait ReplyForm: From<OperationReply> + From<Bytes> + Send + 'static {}

impl ReplyForm for Bytes {}
impl ReplyForm for OperationReply {}
