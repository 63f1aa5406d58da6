//! Pins how contexts and reply details travel.

use bytes::Bytes;
use chickadee_base::resp::errors;
use chickadee_base::types::WriterTag;
use chickadee_command::lookups::Lookups;
use chickadee_command::script_trace::ScriptTrace;
use chickadee_command::{Id, table, transaction};

use super::db;
use crate::wire::envelope::{
    Envelope, PART_CONTEXT_MAX, REPLY, add_details, decode_reply, part_reply, put_part,
};
use crate::wire::message::{Request, SlotOperation};
use crate::wire::operation::{ReceiptRequest, *};
use crate::wire::raw::Args;

pub(super) fn full_context() -> OperationContext {
    OperationContext {
        writer: Some(WriterTag(7)),
        wants_lookup: false,
        rights: vec![Some("r".into()), None],
        trace: Some(256),
        wants_intent_age: true,
        accepts_replica: true,
        receipt: Some(ReceiptRequest { id: super::WRITE, is_chained: true }),
        reservation: Some(crate::wire::leg::ReservationId(8)),
    }
}

pub(super) fn full_details() -> ReplyDetails {
    ReplyDetails { outcome: OperationOutcome::NeedsManySlots, intent_age: Some(9), ..trace() }
}

/// Returns the details of a script with two commands, of which only the first fits the trace.
fn trace() -> ReplyDetails {
    let mut trace = ScriptTrace::with_limit(60);
    for _ in 0..2 {
        trace.record(Id::Get.spec(), db(0), &[b"get", b"k"]);
    }
    trace.room = 0;
    let trace = Some(Box::new(trace));
    ReplyDetails { lookups: Lookups { hits: 0, misses: 2 }, trace, ..ReplyDetails::default() }
}

fn age(intent_age: Option<u64>) -> ReplyDetails {
    ReplyDetails { intent_age, ..ReplyDetails::default() }
}

fn tagged() -> OperationContext {
    OperationContext { writer: Some(WriterTag(0xfedc_ba98_7654_3210)), ..NO_CONTEXT.clone() }
}

fn traced() -> OperationContext {
    OperationContext { trace: Some(256), ..NO_CONTEXT.clone() }
}

fn restricted() -> OperationContext {
    OperationContext { rights: vec![Some("rights".into())], ..NO_CONTEXT.clone() }
}

fn aged() -> OperationContext {
    OperationContext { wants_intent_age: true, ..NO_CONTEXT.clone() }
}

fn operation<'a>(command: u16, args: &[&'a [u8]]) -> SlotOperation<'a> {
    SlotOperation { command, args: Args::Own(args.into()), ..super::messages::run(true) }
}

fn envelope<'a>(id: Id, context: &OperationContext) -> Envelope<'a> {
    let slot_op = operation(id.wire(), &[id.spec().name.as_bytes(), b"k"]);
    Envelope::new(id.spec(), slot_op, context)
}

#[test]
fn a_context_travels_as_fields() {
    for (id, context) in [
        (Id::Set, tagged()),
        (Id::Eval, traced()),
        (Id::Eval, restricted()),
        (Id::FCall, restricted()),
        (Id::MGet, aged()),
    ] {
        for is_long in [false, true] {
            let mut bytes = Vec::new();
            let mut sent = envelope(id, &context);
            sent.is_long = is_long;
            bytes.extend(sent.encode());
            assert!(matches!(Request::decode(&bytes), Some(Request::Execute { .. })));
            assert_eq!(Envelope::decode(&bytes), Some(sent));
        }
    }
}

/// Most of these numbers stand for a script with limited rights, which must not run without them.
#[test]
fn a_retired_command_number_is_refused() {
    for number in [1000, 1001, 1002, 1003, 1005, 1006, 1102, 1103] {
        assert_eq!(Envelope::of(Request::Run(operation(number, &[b"rights", b"k"]))), None);
    }
}

#[test]
fn a_command_without_a_context_is_a_plain_run() {
    for id in [Id::Set, table::lookup(b"georadiusbymember_ro").unwrap().id] {
        let sent = envelope(id, &NO_CONTEXT);
        let bytes = sent.encode();
        assert_eq!(bytes, Request::Run(sent.slot_op.clone()).encode());
        assert_eq!(Envelope::decode(&bytes), Some(envelope(id, &NO_CONTEXT)));
    }
}

#[test]
fn each_script_of_a_transaction_keeps_its_own_rights() {
    let mut args = transaction::begin();
    for id in [Id::Get, Id::Eval, Id::Set, Id::Eval] {
        transaction::put(&mut args, id.spec(), db(3), [id.spec().name.into()].into_iter());
    }
    let args: Vec<&[u8]> = args.iter().map(|arg| &**arg).collect();
    let context = OperationContext { rights: vec![None, Some("rights".into())], ..tagged() };
    let bytes = Envelope::new(Id::Exec.spec(), operation(45, &args), &context).encode();
    let received = Envelope::decode(&bytes).unwrap();
    assert_eq!(received.context, context);
    assert_eq!(received.encode(), bytes, "a retry sends the same request");
}

#[test]
fn missing_rights_allow_nothing() {
    assert_eq!(restricted().rights_of(1), Some(&b""[..]));
}

#[test]
fn a_request_with_an_unknown_context_field_is_refused() {
    let mut bytes = envelope(Id::MGet, &aged()).encode().to_vec();
    assert_eq!(std::mem::replace(bytes.get_mut(2).unwrap(), 100), 3);
    assert_eq!(Envelope::decode(&bytes), None);
}

#[test]
fn a_response_carries_the_details_of_its_reply() {
    for (id, context, details, reply) in [
        (Id::Eval, traced(), trace(), "_\r\n"),
        (Id::Exists, aged(), age(Some(9)), ":1\r\n"),
        (Id::Exists, aged(), age(None), ":1\r\n"),
        (Id::Exists, aged(), age(None), "-ERR no\r\n"),
        (Id::Set, tagged(), age(None), ":1\r\n"),
    ] {
        let reply = OperationReply { bytes: reply.into(), details };
        assert_eq!(decode_reply(&envelope(id, &context).response(&reply)).unwrap().0, reply);
    }
}

#[test]
fn the_parts_of_a_bundle_carry_contexts_and_details() {
    for (id, context, details, head, answer_head) in [
        (Id::Exists, aged(), age(Some(9)), &b"\xff\xff\x01\x03"[..], "\x02\0\0\0\0\x01\x09"),
        (Id::Exists, aged(), age(None), b"\xff\xff\x01\x03", "\0"),
        (Id::Set, tagged(), age(None), b"\xff\xff\x01\0", "\0"),
    ] {
        let sent = envelope(id, &context);
        let mut part = Vec::new();
        put_part(&mut part, &sent.slot_op, &context);
        assert!(part.starts_with(head), "{part:?}");
        let mut plain = Vec::new();
        sent.slot_op.put(&mut plain);
        assert!(part.len().abs_diff(plain.len()) <= PART_CONTEXT_MAX);
        assert_eq!(Envelope::of_part(&part), Some(envelope(id, &context)));

        let mut answer = [&[REPLY][..], b":1\r\n"].concat();
        add_details(&details, &mut answer, 0);
        let answer = Bytes::from(answer);
        assert_eq!(answer, format!("{answer_head}:1\r\n"));
        let reply = OperationReply { bytes: ":1\r\n".into(), details };
        assert_eq!(part_reply(answer), Ok(reply));
    }
}

#[test]
fn a_bundled_read_asks_for_its_lookup_with_a_flag() {
    let context = OperationContext::plain(true);
    let sent = envelope(Id::Get, &context);
    let mut expected = Vec::new();
    sent.slot_op.put(&mut expected);
    *expected.get_mut(3).unwrap() |= 4;
    let mut part = Vec::new();
    put_part(&mut part, &sent.slot_op, &context);
    assert_eq!(part, expected);
    // A retry outside the bundle still asks.
    assert_eq!(Envelope::of_part(&part).unwrap().encode(), sent.encode());
}

#[test]
fn each_outcome_has_its_number_and_its_error_text() {
    let many = "ERR Script attempted to access keys that do not hash to the same slot, or all \
                keys: that is for the client port";
    assert_eq!(needs_many_slots().bytes, format!("-{many}\r\n"));
    for (outcome, number, text) in [
        (OperationOutcome::Answered, 0, errors::SYNTAX),
        (OperationOutcome::NotExecuted, 1, &errors::try_again("busy")),
        (OperationOutcome::Unknown, 2, &errors::outcome_unknown("late")),
        (OperationOutcome::NeedsManySlots, 3, many),
    ] {
        assert_eq!(postcard::to_stdvec(&outcome).unwrap(), [number]);
        assert_eq!(outcome_of(format!("-{text}\r\n").as_bytes()), outcome);
    }
}
