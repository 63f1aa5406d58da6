//! Tests of `DUMP` and `RESTORE`: format versions, size limits, and payloads that no real server
//! would write. `tests/nodes/export.rs` tests ordinary payloads against real servers.

use chickadee_base::resp::{Encoder, Proto, Reply};
use chickadee_base::types::{BlocksMut as _, Db, WallMillis, put_block};

use super::*;
use crate::collections::ListRef;
use crate::rdb::format::{TYPE_HASH, TYPE_LIST, TYPE_SET, TYPE_SORTED, TYPE_STRING};
use crate::rdb::seal_payload;
use crate::rdb::write::{Dialect, put_length, put_scored, put_string};
use crate::{MemoryKeyspace, OwnedEntries, execute, table};

const NOW: WallMillis = WallMillis(5_000);
const MAX_VALUE_SIZE: usize = 1024;

fn run(entries: &mut OwnedEntries, args: &[&[u8]]) -> Reply {
    let db = Db::default();
    let mut keyspace =
        MemoryKeyspace { entries, db, now: NOW, max_value_size: MAX_VALUE_SIZE, seed: 3 };
    let mut out = Vec::new();
    let spec = table::parse::resolve(args).unwrap();
    execute(spec, args, &mut keyspace, &mut Encoder::within(&mut out, Proto::Resp2, 0));
    Reply::decode(&out).unwrap().unwrap().0
}

fn payload(kind: u8, count: u64, put_item: impl Fn(&mut Vec<u8>)) -> Vec<u8> {
    let mut body = vec![kind];
    put_length(&mut body, count);
    (0..count).for_each(|_| put_item(&mut body));
    seal_payload(&mut body, Dialect::Common.version());
    body
}

/// Returns the error of a `RESTORE`, which must leave the old value in place.
fn refusal(payload: &[u8]) -> String {
    let mut entries = OwnedEntries::new();
    run(&mut entries, &[b"set", b"k", b"old"]);
    let reply = run(&mut entries, &[b"restore", b"k", b"0", payload, b"replace"]);
    assert_eq!(run(&mut entries, &[b"get", b"k"]), Reply::bulk("old"));
    reply.as_error().unwrap().into_owned()
}

#[test]
fn a_string_has_the_payload_that_redis_gives_it() {
    let mut entries = OwnedEntries::new();
    run(&mut entries, &[b"set", b"k", b"10"]);
    let expected = b"\x00\xc0\n\n\x00n\x9fWE\x0e\xaec\xbb";
    assert_eq!(run(&mut entries, &[b"dump", b"k"]), Reply::bulk(expected.as_slice()));
}

#[test]
fn duplicates_and_empty_collections_are_refused() {
    for payload in [
        payload(TYPE_SET, 2, |out| put_string(out, b"a")),
        payload(TYPE_SORTED, 2, |out| put_scored(out, b"a", 1.0)),
        payload(TYPE_HASH, 2, |out| Dialect::Common.put_field(out, b"a", b"1", None)),
        payload(TYPE_LIST, 0, |_| ()),
        payload(TYPE_LIST, 2, |_| ()),
        payload(100, 0, |_| ()),
    ] {
        assert_eq!(refusal(&payload), "ERR Bad data format", "{payload:?}");
    }
}

#[test]
fn the_size_of_a_restored_value_is_bounded() {
    let string = payload(TYPE_STRING, 1025, |out| out.push(b'x'));
    assert!(refusal(&string).contains("maximum allowed size"));
    let list = payload(TYPE_LIST, 5, |out| put_string(out, &[b'x'; MAX_VALUE_SIZE]));
    assert!(refusal(&list).contains("four times client.max_value_size"));
}

#[test]
fn a_hash_whose_fields_have_all_expired_restores_as_a_missing_key() {
    let dialect = Dialect::Redis;
    let mut body = vec![dialect.hash_type()];
    dialect.put_hash_head(&mut body);
    put_length(&mut body, 1);
    dialect.put_field(&mut body, b"a", b"1", Some(WallMillis(NOW.0 - 1)));
    seal_payload(&mut body, dialect.version());
    let mut entries = OwnedEntries::new();
    run(&mut entries, &[b"set", b"k", b"old"]);
    assert_eq!(run(&mut entries, &[b"restore", b"k", b"0", &body, b"replace"]), Reply::ok());
    assert_eq!(run(&mut entries, &[b"exists", b"k"]), Reply::Integer(0));
}

#[test]
fn a_hash_needs_the_newer_format_only_while_a_field_expires() {
    let mut entries = OwnedEntries::new();
    let mut version_after = |line: &str| {
        run(&mut entries, &line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        let Reply::Bulk(dump) = run(&mut entries, &[b"dump", b"k"]) else { panic!("no payload") };
        crate::rdb::Payload::open(&dump).unwrap().version()
    };
    assert_eq!(version_after("hset k a 1 b 2"), 10);
    assert_eq!(version_after("hexpire k 100 fields 1 a"), 12);
    assert_eq!(version_after("hpersist k fields 1 a"), 10);
}

fn level_one_payload(kind: u8, items: &[&[u8]]) -> Vec<u8> {
    let mut body = vec![1, kind];
    for item in items {
        put_block(&mut body, item);
    }
    let sum = xxhash_rust::xxh3::xxh3_64(&body);
    body.extend_from_slice(&sum.to_le_bytes());
    body
}

#[test]
fn a_payload_of_level_one_restores_the_same_value() {
    let written_by = |lines: &[&str]| {
        let mut entries = OwnedEntries::new();
        for line in lines {
            run(&mut entries, &line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        }
        entries
    };
    let stream = ["xadd k 1-1 a 1", "xgroup create k g 0", "xreadgroup group g ada streams k >"];
    let stored = written_by(&stream);
    let records: Vec<_> =
        ListRef::new(stored.values().next().unwrap().blocks.view()).from(0).collect();
    let timed_hash = Kind::Hash.number() | 0x80;
    let expiry = (NOW.0 + 100_000).to_le_bytes();
    for (lines, old) in [
        (&["set k value"][..], level_one_payload(0, &[b"value"])),
        (&["rpush k a 1 c"], level_one_payload(Kind::List.number(), &[b"a", b"1", b"c"])),
        (
            &["hset k a 1 b 2", "hexpire k 100 fields 1 a"],
            level_one_payload(timed_hash, &[b"a", b"1", &expiry, b"b", b"2", &[0; 8]]),
        ),
        (&stream, level_one_payload(Kind::Stream.number(), &records)),
    ] {
        let mut restored = written_by(&[]);
        assert_eq!(run(&mut restored, &[b"restore", b"k", b"0", &old]), Reply::ok(), "{lines:?}");
        let expected = run(&mut written_by(lines), &[b"dump", b"k"]);
        assert_eq!(run(&mut restored, &[b"dump", b"k"]), expected, "{lines:?}");
    }
}

#[test]
fn a_payload_of_level_one_with_a_nan_score_is_refused() {
    let with_score =
        |score: f64| level_one_payload(Kind::Sorted.number(), &[b"a", &score.to_le_bytes()]);
    let restore = [&b"restore"[..], b"k", b"0", &with_score(f64::INFINITY)];
    assert_eq!(run(&mut OwnedEntries::new(), &restore), Reply::ok());
    assert!(refusal(&with_score(f64::NAN)).starts_with("ERR "));
}

#[test]
fn encoding_stops_at_the_reply_limit() {
    let mut entries = OwnedEntries::new();
    for _ in 0..9 {
        run(&mut entries, &[b"rpush", b"k", &[b'x'; MAX_VALUE_SIZE]]);
    }
    let reply = run(&mut entries, &[b"dump", b"k"]);
    assert_eq!(reply.as_error().unwrap(), CommandError::ReplyTooLong.to_string());
}
