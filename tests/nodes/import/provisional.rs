//! The provisional writes of an earlier release are set aside, reported and imported.

use std::fs;

use xxhash_rust::xxh3::xxh3_64;

use super::{Import, import_file};
use crate::support::resp::{Reply, bulk, ok};
use crate::support::{Cluster, Node, wait_for};

/// In slot 15495 of the hash tag `a`: a set of `{a}early`, a flush of database 0, a set of
/// `{a}set`, and one of `{a}ttl` that expires in 2109. In slot 3300, a deletion of `b`. In slot 9,
/// three writes that are only counted.
const WRITES: &[u8] = b"CHKPROV1\x01c\x05\
    \x87\x79\x00\x00\x08{a}early\x05\x01\x01v\x00\x00\
    \x87\x79\x01\x87\x79\x01\x00\x05\x00\
    \x87\x79\x00\x00\x06{a}set\x05\x01\x01v\x00\x00\
    \x87\x79\x00\x00\x06{a}ttl\x05\x01\x01v\x01\x80\x80\x80\x80\x80\x80\x01\x00\
    \xe4\x19\x00\x00\x01b\x05\x00\x00\x00\
    \x01\x09\x03";

fn wait_verdict(node: &Node, text: &str) {
    wait_for(text, || node.status()?["verdict"]["said"].as_str()?.contains(text).then_some(()));
}

#[test]
fn provisional_writes_are_reported_until_their_file_is_removed_and_can_be_imported() {
    let mut cluster = Cluster::started(2, &[]);
    assert_eq!(cluster.nodes[1].terminate(), Some(0));
    let bytes = [WRITES, &xxh3_64(WRITES).to_le_bytes()].concat();
    fs::write(cluster.nodes[1].data().join("provisional-writes"), &bytes).unwrap();
    cluster.nodes[1].start();
    cluster.wait_settled(2);
    wait_verdict(&cluster.nodes[0], "Provisional writes are set aside on n1.");
    let file = cluster.nodes[1].data().join("provisional-writes-unused-1");

    let mut client = cluster.client(0);
    let mut other_database = cluster.client(0);
    assert_eq!(other_database.run(&["SELECT", "1"]), ok());
    assert_eq!(other_database.run(&["SET", "{a}old", "old"]), ok());
    assert_eq!(client.run(&["MSET", "{a}old", "old", "b", "old", "c", "old"]), ok());
    let dry_run = Import::start(&cluster, &["--dry-run", file.to_str().unwrap()]).finish();
    dry_run.assert_failed(1, "sets: 2, deletions: 1, flushed slots: 1.");
    assert_eq!(client.run(&["DBSIZE"]), Reply::Int(3));

    import_file(&cluster, &file).assert_failed(1, "not copied: 3 other writes");
    assert_eq!(client.run(&["EXISTS", "{a}old", "{a}early", "b"]), Reply::Int(0));
    assert_eq!(client.run(&["GET", "{a}set"]), bulk("v"));
    assert_eq!(client.run(&["PEXPIRETIME", "{a}ttl"]), Reply::Int(1 << 42));
    assert_eq!(client.run(&["GET", "c"]), bulk("old"));
    assert_eq!(other_database.run(&["GET", "{a}old"]), bulk("old"));

    fs::write(&file, &bytes[..bytes.len() - 1]).unwrap();
    import_file(&cluster, &file).assert_failed(1, "damaged; nothing was imported");
    fs::remove_file(&file).unwrap();
    wait_verdict(&cluster.nodes[0], "All well");
}
