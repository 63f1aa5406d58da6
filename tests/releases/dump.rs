//! The way back to the previous release: `DUMP` and `export`.

use std::path::Path;

use crate::release::{ask, cluster_of, released_program};
use crate::support::PROGRAM;
use crate::support::resp::{Reply, ok};

#[test]
#[ignore = "needs the previous release: tests/releases/run"]
fn the_previous_release_reads_the_payloads_and_the_export_of_this_one() {
    let new = cluster_of(Path::new(PROGRAM), 1);
    let old = cluster_of(&released_program(), 1);
    let mut new_client = new.client(0);
    let mut old_client = old.client(0);
    assert_eq!(new_client.run(&["SADD", "set", "a", "b"]), Reply::Int(2));
    let Reply::Bulk(Some(payload)) = new_client.run(&["DUMP", "set"]) else { unreachable!() };
    assert_eq!(old_client.run(&[&b"RESTORE"[..], b"copy", b"0", &payload]), ok());

    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("backup.rdb");
    ask(Path::new(PROGRAM), &new.nodes[0], &format!("export {}", file.display()));
    ask(&released_program(), &old.nodes[0], &format!("import {}", file.display()));
    assert_eq!(old_client.run(&["SINTERCARD", "2", "set", "copy"]), Reply::Int(2));
}
