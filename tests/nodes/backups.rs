//! Regular backups: their metric, and a full volume.

#![expect(clippy::unwrap_used, reason = "a test whose cluster answers something else has failed")]

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::support::resp::ok;
use crate::support::skip::skip;
use crate::support::{Cluster, Node, PROGRAM, wait_for};

fn has_export(node: &Node, kind: &str) -> bool {
    node.metric("chickadee_last_export_timestamp_seconds", kind) > 1e9
}

fn export(node: &Node, file: &Path, options: &[&str]) -> bool {
    node.cli(&[&["export", file.to_str().unwrap()], options].concat()).status.success()
}

#[test]
fn the_time_of_a_complete_export_reaches_all_nodes_and_survives_their_restart() {
    let mut cluster = Cluster::started(2, &[]);
    let file = cluster.secret().with_file_name("backup.rdb");
    let node = &cluster.nodes[0];
    assert!(!export(node, &file.join("no-folder"), &["--keep=2"]));
    assert!(export(node, &file, &[]));
    assert!(export(node, &file, &["--keep=2"]), "without keys, it writes no file");
    wait_for("the peer has the export", || has_export(&cluster.nodes[1], "any").then_some(()));
    assert!(!has_export(node, "backup"));
    assert_eq!(cluster.client(0).run(&["SET", "a", "1"]), ok());
    assert!(export(node, &file, &["--keep=2"]));
    wait_for("the peer has the backup", || has_export(&cluster.nodes[1], "backup").then_some(()));
    for node in &mut cluster.nodes {
        node.terminate();
    }
    cluster.nodes[1].start();
    wait_for("the time is loaded", || has_export(&cluster.nodes[1], "backup").then_some(()));
}

/// Runs in a mount namespace, on a volume that holds three and a half backups. Each export prints
/// its exit code and the values of `night` in the remaining files.
const NIGHTS: &str = r#"
    mount -t tmpfs -o size=350k tmpfs volume && cd volume || exit
    night() {
        "$PROGRAM" set night "night$1" --socket "$SOCKET" >&2
        backup "$2"
    }
    backup() {
        "$PROGRAM" export backup.rdb --keep "$1" --socket "$SOCKET" >&2
        echo $? $(cat backup* | grep -ao 'night[0-9]' | tr -d a-z | sort)
    }
    night 1 7; night 2 7; night 3 7; night 4 7; night 5 2; night 6 7
    echo damage >>backup.rdb
    "$PROGRAM" del night large --socket "$SOCKET" >&2
    cat /dev/zero >filler
    backup 1
    for key in a b c; do "$PROGRAM" set $key "$LARGE" --socket "$SOCKET" >&2; done
    night 7 1
"#;

#[test]
fn a_lower_keep_frees_a_full_volume_and_spares_the_last_intact_backup() {
    if !Command::new("unshare")
        .args(["--mount", "true"])
        .output()
        .is_ok_and(|it| it.status.success())
    {
        return skip("mounting a small volume requires root and `unshare`");
    }
    let cluster = Cluster::started(1, &[]);
    let large = "x".repeat(100_000);
    assert_eq!(cluster.client(0).run(&["SET", "large", &large]), ok());
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("volume")).unwrap();
    let mut nights = Command::new("unshare");
    nights.args(["--mount", "sh", "-c", NIGHTS]).current_dir(folder.path());
    nights.env("PROGRAM", PROGRAM).env("SOCKET", cluster.nodes[0].socket()).env("LARGE", large);
    let output = nights.output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert_eq!(
        printed.lines().collect::<Vec<_>>(),
        ["0 1", "0 1 2", "0 1 2 3", "1 1 2 3", "0 3 5", "0 3 5 6", "1 3 5 6", "1 5"],
        "{output:?}"
    );
}
