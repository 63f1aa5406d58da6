//! The eviction watermark, which snapshots have from release 0.3.0 on.

use std::fs;
use std::path::Path;

use chickadee_base::ring::slot_of;
use chickadee_base::types::intent_table_key;

use crate::release::{OLDEST_LEVEL, cluster_level, fixtures};
use crate::stored::{opened, read};
use crate::support::resp::Client;
use crate::support::{Node, PROGRAM, wait_for};

const KEY: &str = "retired";

/// Returns the clock of the watermark of the key's slot, from the snapshot in a data folder.
fn saved_watermark(data: &Path) -> Option<Vec<u8>> {
    let key = intent_table_key(slot_of(KEY.as_bytes()));
    // The record is a tombstone of the slot's intent table, with term and origin 0.
    let before = [3, 0, 0];
    let after = [&[0; 4][..], &u32::try_from(key.len()).unwrap().to_le_bytes(), &key].concat();
    let snapshot = fs::read(data.join("snapshot")).unwrap();
    let mut records = snapshot.windows(before.len() + 6 + after.len());
    records.find_map(|it| Some(it.strip_prefix(&before)?.strip_suffix(&*after)?.to_vec()))
}

/// Deletes a key, and waits until only the watermark of its slot records the deletion.
pub(crate) fn retire_a_tombstone(node: &Node) {
    let client = &mut Client::connect(node.address("client"));
    read(client, &format!("SET {KEY} value"));
    read(client, &format!("DEL {KEY}"));
    wait_for("the snapshot has a watermark", || {
        read(client, "SAVE");
        saved_watermark(&node.data())
    });
}

#[test]
fn the_folder_of_948f281_is_raised_to_the_oldest_level_and_keeps_its_watermark() {
    let recorded = saved_watermark(&fixtures("948f281").join("data")).unwrap();
    let cluster = opened(Path::new(PROGRAM), "948f281");
    let node = &cluster.nodes[0];
    assert_eq!(cluster_level(node), OLDEST_LEVEL);
    read(&mut cluster.client(0), "SAVE");
    assert_eq!(saved_watermark(&node.data()), Some(recorded));
}
