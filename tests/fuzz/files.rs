//! Fuzzes the files that a node reads from its disk: the node file and the snapshot.
//!
//! Both have checksums, which the fuzzer would hardly guess. The targets compute valid ones, as an
//! attacker would.

use std::time::Duration;

use chickadee_base::ring::slot_of;
use chickadee_base::types::{ClusterFacts, Generation, NodeId, Slot, WallMillis};
use chickadee_node::persist::{
    MemoryStorage, NodeFile, Seed, SnapshotHead, SnapshotReader, SnapshotWriter, Storage, node_file,
};
use chickadee_store::SlotCopy;
use xxhash_rust::xxh3::xxh3_64;

use crate::{KIB, LISTS, within};

const NODE_MARKER: &[u8] = b"CHKNODE1";
const SNAPSHOT: &str = "snapshot";

/// The first byte of the input picks the file.
pub(crate) fn files(input: &[u8]) {
    let Some((file, bytes)) = input.split_first() else { return };
    match file % 3 {
        0 => node(bytes),
        1 => damaged(bytes),
        _ => snapshot(bytes),
    }
}

/// Checks that a node file that decodes survives a round trip.
fn node(fields: &[u8]) {
    let storage = MemoryStorage::default();
    let mut contents = [NODE_MARKER, fields].concat();
    contents.extend_from_slice(&xxh3_64(&contents).to_le_bytes());
    storage.write(node_file::NAME, &contents).expect("the write succeeds");
    let read = within(LISTS + 64 * fields.len(), || NodeFile::read(&storage));
    let Ok(file) = read else { return };
    let file = file.expect("the file exists");
    file.write(&storage).expect("the write succeeds");
    assert_eq!(NodeFile::read(&storage).expect("it was written"), Some(file));
}

/// Checks that reading arbitrary bytes as a snapshot file terminates, with or without an error.
fn damaged(contents: &[u8]) {
    let storage = MemoryStorage::default();
    storage.write(SNAPSHOT, contents).expect("the write succeeds");
    let Ok(Some(mut reader)) = SnapshotReader::open(&storage) else { return };
    while let Ok(Some(body)) = reader.next_body() {
        assert!(body.len() < contents.len());
    }
}

/// Checks that a snapshot body survives a round trip, and that a node loads it within a memory
/// bound.
fn snapshot(body: &[u8]) {
    if body.is_empty() {
        return;
    }
    let storage = MemoryStorage::default();
    let head = SnapshotHead { node: NodeId(7), taken_at: WallMillis(1000), clock: 99 };
    let mut writer = SnapshotWriter::begin(&storage, head).expect("the write succeeds");
    writer.put(body).expect("the write succeeds");
    writer.commit().expect("the write succeeds");
    let mut reader = SnapshotReader::open(&storage).expect("it is valid").expect("the file exists");
    assert_eq!(reader.head, head);
    assert_eq!(reader.next_body().expect("it is valid").as_deref(), Some(body));
    assert!(reader.next_body().expect("it is valid").is_none());
    crate::calls::with_node(|node| {
        if let Some(slot) = body.first_chunk().and_then(|slot| Slot::new(u16::from_le_bytes(*slot)))
        {
            let mut shard = node.shared.store().lock(slot);
            shard.header_mut(slot).copy = SlotCopy::default();
        }
        let allowed = 64 * KIB + 64 * body.len();
        let _what_is_not_understood_is_left_out = within(allowed, || node.shared.load_piece(body));
    });
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let storage = MemoryStorage::default();
    let facts = ClusterFacts {
        name: "prod".parse().expect("a name"),
        replicas: 2,
        virtual_nodes: 256,
        ring_grace: Duration::from_secs(30),
        tombstone_grace: Duration::from_hours(1),
        revision: 4,
        origin: 9,
    };
    let file = NodeFile {
        node: NodeId(0x0123_4567_89ab_cdef),
        generation: Generation(1_795_000_000_000),
        clock_high: 77,
        facts: Some(facts),
        members: vec![Seed { node: NodeId(5), peer: ([10, 0, 0, 1], 7401).into() }],
        level: 1,
    };
    file.write(&storage).expect("the write succeeds");
    let file = storage.read(node_file::NAME).expect("the read succeeds").expect("it was written");
    let fields = &file[NODE_MARKER.len()..file.len() - 8];

    let mut piece = Vec::new();
    crate::calls::with_node(|node| {
        let slot = slot_of(b"k");
        node.shared.store().lock(slot).merge(slot, crate::calls::record());
        node.shared.snapshot_piece(slot, 0, &mut piece);
    });
    let head = SnapshotHead { node: NodeId(7), taken_at: WallMillis(1000), clock: 99 };
    let mut writer = SnapshotWriter::begin(&storage, head).expect("the write succeeds");
    writer.put(&piece).expect("the write succeeds");
    writer.commit().expect("the write succeeds");
    let snapshot = storage.read(SNAPSHOT).expect("the read succeeds").expect("it was written");
    vec![[&[0], fields].concat(), [&[1], &*snapshot].concat(), [&[2], &*piece].concat()]
}
