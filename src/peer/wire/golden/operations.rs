//! Pins how contexts and reply details travel at each cluster level.

use bytes::Bytes;

use crate::command::lookups::Lookups;
use crate::command::script_trace::ScriptTrace;
use crate::command::{Id, table, transaction};
use crate::peer::wire::envelope::{Envelope, PART_CONTEXT_MAX, REPLY, put_part};
use crate::peer::wire::legacy::{needs_many_slots, outcome_of};
use crate::peer::wire::message::{Request, Response, SlotOperation};
use crate::peer::wire::operation::ReceiptRequest;
use crate::peer::wire::operation::*;
use crate::peer::wire::raw::{Args, Raw};
use crate::resp::errors;
use crate::types::WriterTag;

use super::db;

pub(super) fn full_context() -> OperationContext {
    OperationContext {
        writer: Some(WriterTag(7)),
        wants_lookup: false,
        rights: vec![Some("r".into()), None],
        trace: Some(256),
        wants_ledger_age: true,
        accepts_replica: true,
        receipt: Some(ReceiptRequest { id: super::WRITE, is_chained: true }),
    }
}

pub(super) fn full_details() -> ReplyDetails {
    ReplyDetails { outcome: OperationOutcome::NeedsManySlots, ledger_age: Some(9), ..trace() }
}

/// Returns the details of a script with two commands, of which only the first fits the trace.
fn trace() -> ReplyDetails {
    let mut trace = ScriptTrace::with_limit(60);
    for _ in 0..2 {
        trace.record(Id::Get.row(), db(0), &[b"get", b"k"]);
    }
    let trace = Some(Box::new(ScriptTrace { room: 0, ..trace }));
    ReplyDetails { lookups: Lookups { hits: 0, misses: 2 }, trace, ..ReplyDetails::default() }
}

fn age(ledger_age: Option<u64>) -> ReplyDetails {
    ReplyDetails { ledger_age, ..ReplyDetails::default() }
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
    OperationContext { wants_ledger_age: true, ..NO_CONTEXT.clone() }
}

fn operation<'a>(command: u16, args: &[&'a [u8]]) -> SlotOperation<'a> {
    SlotOperation { command, args: Args::Own(args.into()), ..super::messages::run(true) }
}

fn envelope<'a>(id: Id, context: &OperationContext, level: u16) -> Envelope<'a> {
    let run = operation(id.wire(), &[id.row().name.as_bytes(), b"k"]);
    Envelope::new(id.row(), run, context, || level)
}

#[test]
fn a_context_travels_in_the_number_and_the_name_at_level_two() {
    for (id, context, number, name) in [
        (Id::Set, tagged(), 2, "set wfedcba9876543210"),
        (Id::Eval, traced(), 48, "eval t0000000000000100"),
        (Id::Eval, restricted(), 1000, "rights"),
        (Id::EvalSha, restricted(), 1001, "rights"),
        (Id::EvalRo, restricted(), 1002, "rights"),
        (Id::EvalShaRo, restricted(), 1003, "rights"),
        (Id::FCall, restricted(), 1102, "rights"),
        (Id::FCallRo, restricted(), 1103, "rights"),
        (Id::MGet, aged(), 1005, "mget"),
        (Id::Exists, aged(), 1006, "exists"),
    ] {
        let released = Request::Run(operation(number, &[name.as_bytes(), b"k"])).encode();
        assert_eq!(envelope(id, &context, 2).encode(), released, "{id:?}");
        for (level, is_long) in [(2, false), (2, true), (3, false), (3, true)] {
            let mut bytes = Vec::new();
            let mut sent = envelope(id, &context, level);
            sent.is_long = is_long;
            bytes.extend(sent.encode());
            assert_eq!(
                matches!(Request::decode(&bytes), Some(Request::Execute { .. })),
                level == 3
            );
            assert_eq!(Envelope::decode(&bytes), Some(sent));
        }
    }
}

#[test]
fn a_command_without_a_context_is_a_plain_run_at_every_level() {
    for id in [Id::Set, table::lookup(b"georadiusbymember_ro").unwrap().id] {
        for level in 1..=3 {
            let sent = envelope(id, &NO_CONTEXT, level);
            let bytes = sent.encode();
            assert_eq!(bytes, Request::Run(sent.run.clone()).encode());
            assert_eq!(Envelope::decode(&bytes), Some(envelope(id, &NO_CONTEXT, level)));
        }
    }
}

#[test]
fn each_script_of_a_transaction_keeps_its_own_rights() {
    let mut args = transaction::begin();
    for id in [Id::Get, Id::Eval, Id::Set, Id::Eval] {
        transaction::put(&mut args, id.row(), db(3), [id.row().name.into()].into_iter());
    }
    let args: Vec<&[u8]> = args.iter().map(|arg| &**arg).collect();
    let context = OperationContext { rights: vec![None, Some("rights".into())], ..tagged() };
    let encode =
        |level| Envelope::new(Id::Exec.row(), operation(45, &args), &context, || level).encode();
    let released: [&[u8]; 9] = [
        b"exec",
        b"\x01\0\x03\x01\0\0\0",
        b"get",
        b"\x30\0\x03\x01\0\0\0",
        b"eval",
        b"\x02\0\x03\x01\0\0\0",
        b"set wfedcba9876543210",
        b"\xe8\x03\x03\x01\0\0\0",
        b"rights",
    ];
    assert_eq!(encode(2), Request::Run(operation(45, &released)).encode());
    for bytes in [2, 3].map(encode) {
        let received = Envelope::decode(&bytes).unwrap();
        assert_eq!(received.context, context);
        assert_eq!(received.encode(), bytes, "a retry sends the same request");
    }
}

#[test]
fn missing_rights_allow_nothing() {
    let nameless = Envelope::of(Request::Run(operation(1000, &[]))).unwrap();
    assert_eq!(nameless.context.rights_of(0), Some(&b""[..]));
    assert_eq!(restricted().rights_of(1), Some(&b""[..]));
    let both = OperationContext { trace: Some(1), ..restricted() };
    assert_eq!(
        envelope(Id::Eval, &both, 2).encode(),
        envelope(Id::Eval, &restricted(), 2).encode()
    );
}

#[test]
fn a_request_with_an_unknown_context_field_is_refused() {
    let mut bytes = envelope(Id::MGet, &aged(), 3).encode().to_vec();
    assert_eq!(std::mem::replace(bytes.get_mut(2).unwrap(), 100), 3);
    assert_eq!(Envelope::decode(&bytes), None);
}

#[test]
fn details_precede_the_reply_at_level_two() {
    for (id, context, details, reply, prefix) in [
        (Id::Eval, traced(), trace(), "_\r\n", "|\x01\x01\x02\0\x02\x01\x01\0\x02\x03get\x01k\x01"),
        (Id::Exists, aged(), age(Some(9)), ":1\r\n", ":9\r\n"),
        (Id::Exists, aged(), age(None), ":1\r\n", ":-1\r\n"),
        (Id::Exists, aged(), age(None), "-ERR no\r\n", ""),
        (Id::Set, tagged(), age(None), ":1\r\n", ""),
    ] {
        let released = Response::Reply(Raw([prefix, reply].concat().as_bytes())).encode();
        let reply = OperationReply { bytes: reply.into(), details };
        assert_eq!(envelope(id, &context, 2).response(&reply), released);
        for sent in [2, 3].map(|level| envelope(id, &context, level)) {
            assert_eq!(sent.reply_decoder().reply(&sent.response(&reply)).unwrap().0, reply);
        }
    }
}

#[test]
fn the_parts_of_a_bundle_carry_contexts_and_details() {
    for (id, context, details, level, head, answer_head) in [
        (Id::Exists, aged(), age(Some(9)), 2, &b"\xee\x03"[..], "\0:9\r\n"),
        (Id::Exists, aged(), age(Some(9)), 3, b"\xff\xff\x01\x03", "\x02\0\0\0\0\x01\x09"),
        (Id::Exists, aged(), age(None), 3, b"\xff\xff\x01\x03", "\0"),
        (Id::Set, tagged(), age(None), 2, b"\x02\0", "\0"),
        (Id::Set, tagged(), age(None), 3, b"\xff\xff\x01\0", "\0"),
    ] {
        let sent = envelope(id, &context, level);
        let mut part = Vec::new();
        let decoder = put_part(&mut part, sent.row, &sent.run, &context, || level);
        assert!(part.starts_with(head), "{part:?}");
        let mut plain = Vec::new();
        sent.run.put(&mut plain);
        assert!(part.len().abs_diff(plain.len()) <= PART_CONTEXT_MAX);
        assert_eq!(Envelope::of_part(&part), Some(envelope(id, &context, level)));

        let mut answer = [&[REPLY][..], b":1\r\n"].concat();
        sent.add_details(&details, &mut answer, 0);
        let answer = Bytes::from(answer);
        assert_eq!(answer, format!("{answer_head}:1\r\n"));
        let reply = OperationReply { bytes: ":1\r\n".into(), details };
        assert_eq!(decoder.part_reply(&answer, &answer), Some(reply));
    }
}

#[test]
fn a_bundled_read_asks_for_its_lookup_with_a_flag_from_level_3() {
    let context = OperationContext::plain(true);
    for (level, flag) in [(2, 0), (3, 4)] {
        let sent = envelope(Id::Get, &context, level);
        let mut expected = Vec::new();
        sent.run.put(&mut expected);
        *expected.get_mut(3).unwrap() |= flag;
        let mut part = Vec::new();
        put_part(&mut part, sent.row, &sent.run, &context, || level);
        assert_eq!(part, expected);
        // A retry outside the bundle still asks.
        assert_eq!(Envelope::of_part(&part).unwrap().encode(), sent.encode());
    }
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
