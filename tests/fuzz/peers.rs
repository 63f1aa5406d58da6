//! Fuzzes the peer protocol: frames, hellos, replication items and messages.
//!
//! TLS has already proved that the sender knows the secret, so these bytes come from a malicious or
//! faulty member.

use std::fmt::Debug;
use std::time::Duration;

use bytes::BytesMut;
use chickadee::types::Db;
use chickadee_base::types::{
    BodyRef, ChangeRef, Generation, NodeId, RecordRef, Slot, SlotSet, Term, Version, WallMillis,
};
use chickadee_peer::wire::compressed::{compress, decompress};
use chickadee_peer::wire::frame::{FrameHeader, HEADER_LEN};
use chickadee_peer::wire::hello;
use chickadee_peer::wire::hello::{Hello, HelloAck, Protocols, Purpose};
use chickadee_peer::wire::message::{ApplyOutcome, Request, Response};
use chickadee_peer::wire::raw::Raw;
use chickadee_peer::wire::replication::{
    Item, ReplicationOp, WriteBatch, join, put_item, put_number, write_batches,
};
use chickadee_peer::wire::summary::{SummaryEntry, SummaryFilter, SummaryUpdate, SummaryVersion};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{LISTS, within};

const PAYLOAD_MAX: usize = 1 << 20;

/// Checks that decoded input survives a round trip. The first byte of the input picks the format.
pub(crate) fn frames(input: &[u8]) {
    let Some((format, bytes)) = input.split_first() else { return };
    match format % 5 {
        0 => frame(bytes),
        1 => greeting::<Hello>(bytes),
        2 => greeting::<HelloAck>(bytes),
        3 => batch(bytes),
        _ => compressed(bytes),
    }
}

fn frame(bytes: &[u8]) {
    let decoded = FrameHeader::decode(bytes, PAYLOAD_MAX);
    for cut in 0..bytes.len().min(HEADER_LEN) {
        let part = FrameHeader::decode(&bytes[..cut], PAYLOAD_MAX);
        assert!(part == Ok(None) || part == decoded, "a part says {part:?}, the whole {decoded:?}");
    }
    if let Ok(Some(header)) = decoded {
        assert!(header.payload_len <= PAYLOAD_MAX);
        let mut written = BytesMut::new();
        header.encode(&mut written);
        assert_eq!(written, bytes[..HEADER_LEN]);
    }
}

/// Checks that a compressed payload takes bounded memory, and that any bytes survive compression.
fn compressed(bytes: &[u8]) {
    if let Ok(items) = within(LISTS + 255 * bytes.len(), || decompress(bytes)) {
        batch(&items);
    }
    if let Some(compressed) = compress(bytes) {
        assert_eq!(decompress(&compressed).as_deref(), Ok(bytes));
    }
}

/// Returns a compressed batch of items.
pub(crate) fn compressed_batch() -> Vec<u8> {
    compress(&replicated().repeat(8)).expect("repeated items shrink")
}

fn greeting<M>(bytes: &[u8])
where
    M: Serialize + DeserializeOwned + PartialEq + Debug,
{
    let Some((length, rest)) = bytes.split_first_chunk() else { return };
    let Ok(length) = hello::decode_length(*length) else { return };
    let Some(Ok(message)) = rest.get(..length).map(hello::decode::<M>) else { return };
    let written = hello::encode(&message);
    assert_eq!(hello::decode::<M>(&written[hello::LENGTH_LEN..]), Ok(message));
}

/// Checks that a decoded write batch encodes to the original bytes, and decodes to the same write
/// batch.
fn batch(mut bytes: &[u8]) {
    for write_batch in write_batches(bytes) {
        let Ok(write_batch) = write_batch else { return };
        let mut written = Vec::new();
        put_write_batch(&mut written, &write_batch);
        let again: Vec<_> = write_batches(&written).collect();
        let [Ok(again)] = again.as_slice() else { panic!("{write_batch:?} is read as {again:?}") };
        assert_eq!((&*again.items, again.number), (&*write_batch.items, write_batch.number));
        // A write batch with a `Synced` item has several valid encodings, so its bytes are not
        // compared. The item's integers have variable length, and its field `writes` may serve as
        // the write batch's number, in place of a separately encoded one.
        if write_batch.items.iter().any(|item| matches!(item.op, ReplicationOp::Synced { .. })) {
            let is_whole =
                |end: &usize| matches!(write_batches(&bytes[..*end]).next(), Some(Ok(_)));
            bytes = &bytes[(1..=bytes.len()).find(is_whole).expect("it decoded above")..];
        } else {
            bytes = bytes.strip_prefix(&*written).unwrap_or_else(|| panic!("{write_batch:?}"));
        }
    }
    assert!(bytes.is_empty(), "{bytes:?} are left");
}

fn put_write_batch(written: &mut Vec<u8>, write_batch: &WriteBatch<'_>) {
    let mut last = None;
    for item in &write_batch.items {
        if let Some(last) = last.replace(written.len()) {
            join(written, last);
        }
        put_item(written, item);
    }
    if let (Some(last), Some(number)) = (last, write_batch.number) {
        put_number(written, last, number);
    }
}

pub(crate) fn frame_seeds() -> Vec<Vec<u8>> {
    let mut frame = BytesMut::new();
    FrameHeader::request(7, Duration::from_millis(250), 9, 3).encode(&mut frame);
    let hello = Hello {
        protocols: Protocols::OWN,
        cluster: "flock".parse().expect("a name"),
        node: NodeId(5),
        generation: Generation(300),
        purpose: Purpose::Bulk,
        code: [7; 32],
    };
    let node = NodeId(5);
    let generation = Generation(300);
    let ack = HelloAck { protocol: 1, node, generation, code: [8; 32] };
    let with = |format: u8, bytes: &[u8]| [&[format], bytes].concat();
    vec![
        with(0, &frame),
        with(1, &hello::encode(&hello)),
        with(2, &hello::encode(&ack)),
        with(3, &replicated()),
        with(4, &compressed_batch()),
    ]
}

/// Returns a batch with an item of every kind, except `ReplicationOp::Part`.
pub(crate) fn replicated() -> Vec<u8> {
    let slot = Slot::from_hash(77);
    let term = Term { counter: 3, node: 9 };
    let version = Version { term: 3, clock: 1000, origin: 9 };
    let record = |expires_at, body| {
        ReplicationOp::Record(RecordRef {
            key: b"\0key",
            version,
            expires_at,
            body,
            is_plain: false,
        })
    };
    let mut batch = Vec::new();
    for op in [
        record(None, BodyRef::String(b"value")),
        record(Some(WallMillis(u64::MAX)), BodyRef::String(b"value")),
        record(None, BodyRef::Tombstone),
        ReplicationOp::Changed(ChangeRef {
            key: b"\0key",
            base: version,
            version: Version { clock: 1001, ..version },
            expires_at: None,
            at: 5,
            part: b"tail",
        }),
        ReplicationOp::Evicted { key: b"\0other", version },
        ReplicationOp::Absent { hash: 12, version },
        ReplicationOp::Floor { db: None, version },
        ReplicationOp::Floor { db: Db::new(4), version },
        ReplicationOp::Synced { as_of: 6, forgotten: 7, writes: 8 },
        ReplicationOp::Declined,
        ReplicationOp::Primary,
        ReplicationOp::Equal,
    ] {
        put_item(&mut batch, &Item { slot, term, op });
    }
    batch
}

/// Checks that a decoded message survives a round trip. The first byte of the input selects a
/// request or a response.
pub(crate) fn messages(input: &[u8]) {
    let Some((kind, bytes)) = input.split_first() else { return };
    let written;
    let allowed = LISTS + 512 * bytes.len();
    if kind % 2 == 0 {
        let Some(request) = within(allowed, || Request::decode(bytes)) else { return };
        written = request.encode();
        assert_eq!(Request::decode(&written).as_ref(), Some(&request));
    } else {
        let Some(response) = within(allowed, || Response::decode(bytes)) else { return };
        written = response.encode();
        assert_eq!(Response::decode(&written).as_ref(), Some(&response));
        if let Response::Summary(SummaryUpdate { filter: Some(mut filter), additions, .. }) =
            response
        {
            additions.into_iter().for_each(|entry| filter.insert(entry));
            filter.insert(SummaryEntry::prefix(b"user:"));
            assert!(filter.covers(b"user:1"));
        }
    }
}

pub(crate) fn message_seeds() -> Vec<Vec<u8>> {
    let requests = crate::calls::requests();
    let responses = [
        Response::Reply(Raw(b"+OK\r\n")),
        Response::NotPrimary(None),
        Response::MemoryBusy,
        Response::Flushed(SlotSet::full()),
        Response::Replicated(vec![
            ApplyOutcome::InSync,
            ApplyOutcome::Superseded { same_origin: true },
        ]),
        Response::Unsupported,
        Response::Summary(SummaryUpdate {
            version: SummaryVersion { generation: Generation(1), build: 2, additions: 1 },
            filter: Some(SummaryFilter::with_capacity(0)),
            additions: vec![SummaryEntry::name(b"news")],
        }),
    ];
    let request = |bytes: &Vec<u8>| [&[0], bytes.as_slice()].concat();
    let response = |response: &Response<'_>| [&[1], &*response.encode()].concat();
    requests.iter().map(request).chain(responses.iter().map(response)).collect()
}
