//! Checks the encodings that are not postcard against the bytes in golden files: frames, bundles,
//! records and replication items.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::BytesMut;
use chickadee_base::golden::{Golden, SampleNames};
use chickadee_base::types::{
    BlocksRef, BodyRef, ChangeRef, Kind, PartRef, Receipt, RecordRef, Splice, Splices, Version,
    WallMillis,
};

use super::messages::run;
use super::{TERM, VERSION, WRITE, db, slot};
use crate::wire::bundle;
use crate::wire::compressed::{compress, decompress};
use crate::wire::frame::{FrameError, FrameHeader, FrameKind, HEADER_LEN, encode_frame};
use crate::wire::message::SlotOperation;
use crate::wire::replication::{self, Item, ReplicationOp, put_item};
use crate::wire::snapshot::{DecodeError, Reader, put_record};

const EXPIRY: Option<WallMillis> = Some(WallMillis(0x4142_4344_4546));
const BLOCKS: BlocksRef<'static> = BlocksRef::Encoded(b"\x03\0\0\0one\0\0\0\0\x05\0\0\0three");

fn record(body: BodyRef<'static>, expires_at: Option<WallMillis>) -> RecordRef<'static> {
    RecordRef { key: b"\x03key", version: VERSION, expires_at, body, is_plain: false }
}

fn item(op: ReplicationOp<'static>) -> Item<'static> {
    Item { slot: slot(0x1112), term: TERM, op }
}

/// Returns a buffer of `length` zeros with `kind` at the offset `at`. The tests decode such buffers
/// to find all kinds that a decoder accepts, each of which must have a sample.
fn probe(length: usize, at: usize, kind: u8) -> Vec<u8> {
    (0..length).map(|offset| if offset == at { kind } else { 0 }).collect()
}

#[test]
fn frames_and_bundles_keep_their_bytes() {
    let mut golden = Golden::open("frames");
    let mut names = SampleNames::new("Frame");
    let timeout = Duration::from_millis(0x1112_1314);
    let headers = [
        FrameHeader::request(0x0102_0304_0506_0708, timeout, 0x2122_2324, 3),
        FrameHeader::answer(0x3132_3334_3536_3738, 3),
        FrameHeader::untimed(FrameKind::Records, 1, 3),
        FrameHeader::untimed(FrameKind::Provisional, 1, 3),
        FrameHeader::untimed(FrameKind::Reminder, 1, 3),
        FrameHeader::untimed(FrameKind::Applied, 1, 3),
        FrameHeader::untimed(FrameKind::Declined, 1, 3),
    ];
    for header in headers {
        let mut bytes = BytesMut::new();
        encode_frame(header, b"dee", &mut bytes);
        let pinned = golden.check(&names.next(&header.kind), &bytes);
        assert_eq!(FrameHeader::decode(&pinned, 3), Ok(Some(header)));
    }
    let is_known = |kind: &u8| {
        let frame = [&[17], &*probe(HEADER_LEN - 1, 11, *kind)].concat();
        FrameHeader::decode(&frame, 0) != Err(FrameError::Kind(*kind))
    };
    assert_eq!((0..=u8::MAX).filter(is_known).count(), headers.len(), "a kind has no sample");

    let runs = [run(true), run(false)];
    let mut bytes = Vec::new();
    for run in &runs {
        bundle::put(&mut bytes, |out| run.put(out));
    }
    let pinned = golden.check("Bundle", &bytes).leak();
    assert_eq!(bundle::parts(pinned).map(SlotOperation::read).collect::<Vec<_>>(), runs.map(Some));
    golden.finish();
}

#[test]
fn records_keep_their_bytes() {
    let mut golden = Golden::open("records");
    let collections = Kind::ALL.map(|kind| (kind.name(), BodyRef::Collection(kind, BLOCKS)));
    let mut samples = vec![("tombstone".to_owned(), record(BodyRef::Tombstone, None))];
    for (name, body) in [("string", BodyRef::String(b"value"))].into_iter().chain(collections) {
        samples.push((name.to_owned(), record(body, None)));
        samples.push((format!("{name}.expiring"), record(body, EXPIRY)));
    }
    for (name, expires_at) in [("plain", None), ("plain.expiring", EXPIRY)] {
        let string = record(BodyRef::String(b"value"), expires_at);
        samples.push((name.to_owned(), RecordRef { is_plain: true, ..string }));
    }
    let mut sampled = BTreeSet::new();
    for (name, record) in samples {
        let mut bytes = Vec::new();
        put_record(&mut bytes, record);
        let pinned = golden.check(&name, &bytes);
        let mut reader = Reader::new(&pinned);
        assert_eq!(reader.record(), Ok(record));
        assert!(reader.is_empty());
        sampled.extend(pinned.first().copied());
    }
    let is_known =
        |kind: &u8| Reader::new(&probe(64, 0, *kind)).record() != Err(DecodeError::Kind(*kind));
    assert_eq!(sampled, (0..=u8::MAX).filter(is_known).collect(), "a kind has no sample");
    golden.finish();
}

fn operations() -> Vec<ReplicationOp<'static>> {
    let change = ChangeRef {
        key: b"\x03key",
        base: Version { term: 0x0151, clock: 0x5253_5455_5657, origin: 0x5859_5a5b },
        version: VERSION,
        expires_at: EXPIRY,
        at: 0x0161,
        part: b"part",
    };
    let large = record(BodyRef::Collection(Kind::List, BLOCKS), EXPIRY);
    vec![
        ReplicationOp::Record(record(BodyRef::String(b"value"), EXPIRY)),
        ReplicationOp::Changed(change),
        ReplicationOp::Changed(ChangeRef { expires_at: None, ..change }),
        ReplicationOp::Part(PartRef { record: large, first: 0x6263_6465, is_last: false }),
        ReplicationOp::Part(PartRef::naming(RecordRef { expires_at: None, ..large })),
        ReplicationOp::Evicted { key: b"\x04gone", version: VERSION },
        ReplicationOp::Absent { hash: 0x7172_7374_7576_7778, version: VERSION },
        ReplicationOp::Floor { db: Some(db(9)), version: VERSION },
        ReplicationOp::Floor { db: None, version: VERSION },
        ReplicationOp::Synced { as_of: 0x0181_8283_8485, forgotten: 300, writes: 70_000 },
        ReplicationOp::Declined,
        ReplicationOp::Primary,
        ReplicationOp::Equal,
        ReplicationOp::Receipt(Receipt { id: WRITE, reply: b":1\r\n" }),
        ReplicationOp::Cancelled(WRITE.call),
        ReplicationOp::Renamed(chickadee_base::types::RenameRef {
            from: b"\x03old",
            base: Version { term: 1, ..change.base },
            key: b"\x04new",
            version: VERSION,
        }),
    ]
}

#[test]
fn replication_items_keep_their_bytes() {
    let mut golden = Golden::open("replication");
    let mut names = SampleNames::new("Item");
    let mut sampled = BTreeSet::new();
    for op in operations() {
        let mut bytes = Vec::new();
        put_item(&mut bytes, &item(op));
        let pinned = golden.check(&names.next(&op), &bytes);
        assert_eq!(replication::items(&pinned).collect::<Vec<_>>(), [Ok(item(op))]);
        sampled.extend(pinned.first().copied());
    }
    let is_known = |kind: &u8| {
        let first = replication::items(&probe(9, 0, *kind)).next().map(Result::err);
        first != Some(Some(DecodeError::Kind(*kind)))
    };
    assert_eq!(sampled, (0..0x40).filter(is_known).collect(), "a kind has no sample");

    let items = [BodyRef::String(b"value"), BodyRef::Tombstone]
        .map(|body| item(ReplicationOp::Record(record(body, None))));
    let [first, last] = items;
    let mut bytes = Vec::new();
    put_item(&mut bytes, &first);
    replication::join(&mut bytes, 0);
    let at = bytes.len();
    put_item(&mut bytes, &last);
    replication::put_number(&mut bytes, at, 0x9192_9394);
    let pinned = golden.check("Group", &bytes);
    let write_batch =
        replication::WriteBatch { items: items.into_iter().collect(), number: Some(0x9192_9394) };
    assert_eq!(replication::write_batches(&pinned).collect::<Vec<_>>(), [Ok(write_batch)]);

    let splice = Splice { block: 0x0102, at: 0x0304, removed: 0x0506, part: b"part" };
    let mut bytes = Vec::new();
    Splices::put(&mut bytes, &splice);
    let pinned = golden.check("Splice", &bytes);
    assert_eq!(Splices(&pinned).iter().collect::<Vec<_>>(), [Ok(splice)]);
    golden.finish();
}

#[test]
fn a_compressed_payload_keeps_its_bytes() {
    let mut golden = Golden::open("compressed");
    let payload = b"chick-a-dee ".repeat(200);
    let pinned = golden.check("payload", &compress(&payload).unwrap());
    assert_eq!(decompress(&pinned), Ok(payload));
    golden.finish();
}
