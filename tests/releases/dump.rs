//! `DUMP` and `export` in a cluster that still has a node of the previous release.

use crate::release::{cluster_of, released_program};
use crate::support::PROGRAM;
use crate::support::resp::{Reply, ok};

#[test]
#[ignore = "needs the previous release: tests/releases/run"]
fn old_nodes_read_the_payloads_of_new_ones_and_both_are_exported() {
    let mut cluster = cluster_of(&released_program(), 2);
    assert_eq!(cluster.nodes[0].terminate(), Some(0));
    cluster.nodes[0].program = PROGRAM.into();
    cluster.nodes[0].start();
    cluster.wait_settled(2);
    let keys: Vec<String> = (0..20).map(|number| format!("set:{number}")).collect();
    let mut new = cluster.client(0);
    let mut old = cluster.client(1);
    for key in &keys {
        assert_eq!(new.run(&["SADD", key, key]), Reply::Int(1));
        let Reply::Bulk(Some(payload)) = new.run(&["DUMP", key]) else { unreachable!("{key}") };
        let copy = format!("copy:{key}");
        assert_eq!(old.run(&[b"RESTORE", copy.as_bytes(), b"0", &payload]), ok());
    }
    let union = [vec!["SUNION".to_owned()], keys].concat();
    for client in [&mut new, &mut old] {
        let reply = client.run(&union);
        assert!(matches!(&reply, Reply::Array(Some(all)) if all.len() == 20), "{reply:?}");
    }

    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("backup.rdb");
    for node in &cluster.nodes {
        let output = node.cli(&["export", path.to_str().unwrap()]);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let mut members = 0;
        let read = chickadee::rdb::read_file(&std::fs::read(&path).unwrap(), &mut |record| {
            members += usize::from(matches!(record, chickadee::rdb::Record::Item(_)));
        });
        assert_eq!((read, members), (Ok(()), 40));
    }
}
