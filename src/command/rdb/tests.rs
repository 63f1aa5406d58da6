//! Tests that read RDB files whole, in pieces, and after damaging them. The files were written by
//! real Redis and Valkey servers, driven by the script `tests/rdb/record`.

#![expect(clippy::indexing_slicing, reason = "a test may panic")]

use std::collections::BTreeMap;

use super::{
    Error, Fault, FileReader, Item, Payload, Record, STRING_MAX, Step, crc64, lzf, read_file,
    seal_payload,
};

const REDIS_6: &[u8] = include_bytes!("../../../tests/rdb/redis-6.2.rdb");
const REDIS_7: &[u8] = include_bytes!("../../../tests/rdb/redis-7.0.rdb");
const REDIS_8_6: &[u8] = include_bytes!("../../../tests/rdb/redis-8.6.rdb");
const REDIS_8_8: &[u8] = include_bytes!("../../../tests/rdb/redis-8.8.rdb");
const VALKEY: &[u8] = include_bytes!("../../../tests/rdb/valkey-9.1.rdb");
const FILES: [&[u8]; 5] = [REDIS_6, REDIS_7, REDIS_8_6, REDIS_8_8, VALKEY];

fn describe(item: Item<'_>) -> String {
    let text = |bytes: &[u8]| bytes.escape_ascii().to_string();
    match item {
        Item::String(bytes) | Item::Element(bytes) | Item::Member(bytes) => text(bytes),
        Item::Scored { member, score } => format!("{}={score:?}", text(member)),
        Item::Field { name, value, expires_at } => {
            let expiry = expires_at.map(|at| format!("@{}", at.0)).unwrap_or_default();
            format!("{}={}{expiry}", text(name), text(value))
        }
        Item::Entry { id, fields } => format!("{id}:{}", text(&fields.join(&b','))),
        Item::StreamState { last, added, removed } => format!("state:{last},{added},{removed}"),
        Item::Group { name, last, read } => format!("{}:{last},{read:?}", text(name)),
        Item::Consumer { name, .. } => format!("consumer:{}", text(name)),
        Item::Pending { id, delivered_at, deliveries } => {
            format!("pending:{id},{},{deliveries}", delivered_at.0)
        }
        Item::Producers(count) => format!("producers:{count}"),
    }
}

/// The contents of a file as text: for each `db/key`, its type and then its items.
#[derive(Debug, Default, PartialEq)]
struct Contents {
    keys: BTreeMap<String, Vec<String>>,
    libraries: Vec<String>,
    current: String,
}

impl Contents {
    fn of(file: &[u8]) -> Self {
        let mut contents = Self::default();
        read_file(file, &mut |record| contents.add(record)).unwrap();
        contents
    }

    fn add(&mut self, record: Record<'_>) {
        match record {
            Record::Key(head) => {
                self.current = format!("{}/{}", head.db, head.name.escape_ascii());
                let expiry = head.expires_at.map(|at| format!("@{}", at.0)).unwrap_or_default();
                self.keys.insert(self.current.clone(), vec![format!("{}{expiry}:", head.kind)]);
            }
            Record::Item(item) => self.keys.get_mut(&self.current).unwrap().push(describe(item)),
            Record::Library(source) => self.libraries.push(source.escape_ascii().to_string()),
            Record::Aux { .. } | Record::ModuleData(_) | Record::KeyEnd => {}
        }
    }

    /// Returns the type and the items of a key as one line. The items of the types without an order
    /// are sorted.
    fn line(&self, key: &str) -> String {
        let mut parts = self.keys[key].clone();
        if matches!(parts[0].as_str(), "set:" | "hash:" | "sorted set:") {
            parts[1..].sort();
        }
        parts.join(" ")
    }
}

fn sorted(items: impl Iterator<Item = String>) -> String {
    let mut items: Vec<String> = items.collect();
    items.sort();
    items.join(" ")
}

fn items_of(body: &[u8], string_max: usize) -> Result<String, Error> {
    let mut payload = body.to_vec();
    seal_payload(&mut payload, 9);
    let mut items = Vec::new();
    Payload::open(&payload)?.read(string_max, &mut |item| items.push(describe(item)))?;
    Ok(items.join(" "))
}

#[test]
fn the_checksum_has_the_published_check_value_however_it_is_split() {
    for split in 0..=9 {
        let (first, second) = b"123456789".split_at(split);
        assert_eq!(crc64(crc64(0, first), second), 0xE9C6_D914_C4B8_D9CA);
    }
}

#[test]
fn every_server_and_encoding_yields_the_same_items() {
    let sizes = [63, 64, 125, 126, 4095, 4096, 16377, 16378, 16379].map(|size| "x".repeat(size));
    let nodes: Vec<String> = (1..=40).map(|n| format!("element{n}")).collect();
    let numbers = "0 12 13 127 128 -1 -4096 4095 4096 -32768 32768 -8388608 8388608 -2147483649";
    let expected = [
        ("0/string", "string: text"),
        ("15/string", "string: last"),
        ("0/string:binary", r"string: \x00\xff\r\n"),
        ("0/string:empty", "string: "),
        ("0/string:compressed", &format!("string: {}", "abc".repeat(100))),
        ("0/string:i8", "string: -128"),
        ("0/string:i16", "string: -32768"),
        ("0/string:i32", "string: 2147483647"),
        ("0/string:i64", "string: -9223372036854775808"),
        ("0/string:expiring", "string@4102444800000: soon"),
        ("0/list:numbers", &format!("list: {numbers}")),
        ("0/list:sizes", &format!("list: {}", sizes.join(" "))),
        ("0/list:nodes", &format!("list: {}", nodes.join(" "))),
        ("0/set:i16", "set: -2 1"),
        ("0/set:i32", "set: -70000 1"),
        ("0/set:i64", "set: -5000000000 1"),
        ("0/set:packed", "set: 1 a"),
        ("0/set:table", &format!("set: {}", sorted((1..=130).map(|n| format!("m{n}"))))),
        ("0/sorted:packed", "sorted set: a=-inf b=-1.5 c=3.0 d=1e100 e=inf"),
        (
            "0/sorted:table",
            &format!("sorted set: {}", sorted((1..=30).map(|n| format!("m{n}={n}.5")))),
        ),
        ("0/hash:packed", "hash: 2=b a=1"),
        ("0/hash:table", &format!("hash: {}", sorted((1..=30).map(|n| format!("f{n}={n}"))))),
        ("0/stream:empty", "stream: state:0-0,0,0-0 group:0-0,None"),
    ];
    for (number, file) in FILES.into_iter().enumerate() {
        let contents = Contents::of(file);
        for (key, line) in expected {
            assert_eq!(contents.line(key), line, "{key} in file {number}");
        }
        assert_eq!(contents.libraries.len(), usize::from(file != REDIS_6));
        assert!(contents.libraries.iter().all(|it| it.starts_with("#!lua name=library")));
    }
}

#[test]
fn a_stream_yields_its_live_entries_and_its_groups() {
    for file in FILES {
        // Redis 6 keeps neither the number of additions nor the highest deleted id.
        let state = if file == REDIS_6 {
            "5-0,3,0-0 group:3-0,None"
        } else {
            "5-0,5,5-0 group:3-0,Some(3)"
        };
        let expected = format!(
            "stream: 1-5:a,1,b,2 3-0:other,x 4-0:a,5 state:{state} \
             consumer:busy pending:2-0,1000,7 pending:3-0,1000,7 consumer:idle"
        );
        assert_eq!(Contents::of(file).line("0/stream"), expected);
    }
    let newest = Contents::of(REDIS_8_8);
    assert!(newest.line("0/stream:released").ends_with("consumer:busy consumer: pending:1-0,0,1"));
    assert!(newest.line("0/stream:idempotent").ends_with("producers:1"));
    assert!(Contents::of(REDIS_8_6).line("0/stream:idempotent").ends_with("producers:1"));
}

#[test]
fn fields_keep_their_expiry_in_both_dialects() {
    for file in [REDIS_8_6, REDIS_8_8, VALKEY] {
        let contents = Contents::of(file);
        assert_eq!(contents.line("0/hash:expiring:packed"), "hash: a=1@4102444800000 b=2");
        let table = format!("hash: a={}@4102444800000 b=2 c=3@4102444870000", "y".repeat(70));
        assert_eq!(contents.line("0/hash:expiring:table"), table);
    }
}

#[test]
fn arrays_and_module_values_are_named_and_skipped() {
    let contents = Contents::of(REDIS_8_8);
    assert_eq!(contents.line("0/array"), "array:");
    assert_eq!(contents.line("0/vectors"), "module type vectorset:");
}

#[test]
fn a_file_that_arrives_byte_by_byte_reads_the_same() {
    for file in FILES {
        let mut contents = Contents::default();
        let mut reader = FileReader::default();
        let mut unread = 0..0;
        while !reader.is_finished() {
            match reader.read(&file[unread.clone()], &mut |record| contents.add(record)).unwrap() {
                Step::Read(count) => unread.start += count,
                Step::Incomplete => unread.end += 1,
            }
        }
        assert_eq!(contents, Contents::of(file));
    }
}

#[test]
fn a_cut_or_damaged_file_is_an_error_with_an_offset() {
    for file in [REDIS_6, REDIS_8_8] {
        // The last 8 bytes are the checksum.
        for at in (0..file.len() - 8).step_by(7) {
            let cut = read_file(&file[..at], &mut |_| {}).unwrap_err();
            assert!(cut.fault == Fault::Truncated && cut.offset <= at as u64, "{at}: {cut}");
            let mut damaged = file.to_vec();
            damaged[at] ^= 1 << (at % 8);
            assert!(read_file(&damaged, &mut |_| {}).is_err(), "{at}");
        }
    }
    let fault = |file: &[u8]| read_file(file, &mut |_| {}).unwrap_err();
    assert_eq!(fault(b"*2\r\n$6\r\nSELECT").fault, Fault::NotRdb);
    assert_eq!(fault(b"REDIS0012\x63\x01k"), Error { offset: 9, fault: Fault::UnknownType(99) });
    assert_eq!(fault(b"REDIS0012\x08\x01k").fault, Fault::UnknownType(8));
    assert_eq!(fault(b"VALKEY080\x18\x01k").fault, Fault::UnknownType(24));
    assert_eq!(fault(b"VALKEY080\xf3").fault, Fault::SlotImport);
    assert_eq!(fault(&[REDIS_7, b"*1"].concat()).offset, REDIS_7.len() as u64);
}

#[test]
fn rare_records_are_read() {
    let module_data = b"\xf7\x01\x02\x02\x05\x01x\x03aaaa\x04bbbbbbbb\x00";
    let key = b"\xfd\x02\0\0\0\xf8\x05\xf3\x01meta\x02\x05\x00\x00\x01k\x01v";
    let file = [&b"REDIS0013\xf4\x01\x02\x03"[..], module_data, key, b"\xff\0\0\0\0\0\0\0\0"];
    assert_eq!(Contents::of(&file.concat()).line("0/k"), "string@2000: v");
}

#[test]
fn the_encodings_of_early_servers_are_read() {
    let items = |body: &[u8]| items_of(body, STRING_MAX).unwrap();
    assert_eq!(items(b"\x01\x02\x01a\xc0\x07"), "a 7");
    assert_eq!(items(b"\x03\x02\x01a\x031.5\x01b\xff"), "a=1.5 b=-inf");
    assert_eq!(items(b"\x09\x09\x01\x01f\x01\x02v..\xff"), "f=v");
    assert_eq!(items(b"\x0a\x10\x10\0\0\0\x0d\0\0\0\x02\0\0\x01a\x03\xf3\xff"), "a 2");
}

#[test]
fn a_payload_is_checked_and_bounded() {
    let fault = |body: &[u8]| items_of(body, 100).unwrap_err().fault;
    assert_eq!(fault(b"\x00\x40\x65"), Fault::TooLong { length: 101, max: 100 });
    assert_eq!(fault(b"\x00\xc3\x02\x40\x65"), Fault::TooLong { length: 101, max: 100 });
    assert_eq!(fault(b"\x01\x81\xff\xff\xff\xff\xff\xff\xff\xff\x01a"), Fault::Truncated);
    assert_eq!(fault(b"\x05\x01\x01a\0\0\0\0\0\0\xf8\x7f"), Fault::Malformed("score"));
    assert!(matches!(fault(b"\x00\x01ab"), Fault::Malformed(_)));

    let mut payload = b"\xf5\x01a\xf5\x02bc".to_vec();
    seal_payload(&mut payload, 10);
    assert_eq!(Payload::open(&payload).unwrap().libraries().unwrap(), [&b"a"[..], b"bc"]);
    payload[2] ^= 1;
    assert_eq!(Payload::open(&payload).unwrap_err().fault, Fault::Checksum);
    assert_eq!(Payload::open(b"short").unwrap_err().fault, Fault::Checksum);
}

#[test]
fn a_stream_node_without_live_entries_counts_as_decompressed() {
    let node = b"\x14\0\0\0\x05\0\x00\x01\x00\x01\x01\x01\x83abc\x04\x00\x01\xff";
    let compressed = [&b"\x10"[..], &[0; 16], b"\xc3\x15\x14\x13", node].concat();
    let mut payload = [&b"\x0f\x02"[..], &compressed, &compressed, &[0; 4]].concat();
    seal_payload(&mut payload, 9);
    let payload = Payload::open(&payload).unwrap();
    let read = |max| payload.try_read::<Error>(100, max, &mut |_| Ok(())).map_err(|it| it.fault);
    assert_eq!([read(40), read(39)], [Ok(()), Err(Fault::TooLarge)]);
}

#[test]
fn decompression_stays_within_its_output() {
    assert_eq!(lzf::decompress(b"\x01ab\x60\x01", 7).unwrap(), b"abababa");
    assert_eq!(lzf::decompress(b"\x01ab\x60\x01", 6), None);
    assert_eq!(lzf::decompress(b"\x01ab\x60\x02", 7), None);
    assert_eq!(lzf::decompress(b"\x01ab", usize::MAX), None);
}

#[test]
fn the_hashes_of_the_release_candidates_of_redis_7_4_keep_their_expiry() {
    let listpack = b"\x17\x01k\x0f\x0f\0\0\0\x03\0\x81f\x02\x81v\x02\x09\x01\xff";
    for key in [b"\x16\x01k\x01\x09\x01f\x01v".as_slice(), listpack] {
        let mut expiries = Vec::new();
        let file = [b"REDIS0012", key, b"\xff", &[0; 8]].concat();
        let read = read_file(&file, &mut |record| {
            if let Record::Item(Item::Field { name: b"f", value: b"v", expires_at }) = record {
                expiries.extend(expires_at.map(|at| at.0));
            }
        });
        assert_eq!((read, expiries), (Ok(()), vec![9]));
    }
}

#[test]
fn the_stored_length_of_a_stream_is_ignored() {
    let file = [b"REDIS0009\x0f\x01k\0\x05\x01\x01\0\xff".as_slice(), &[0; 8]].concat();
    assert_eq!(read_file(&file, &mut |_| {}), Ok(()));
}
