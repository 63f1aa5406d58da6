//! `del --pattern` and `DELMATCH` on real nodes.

#![expect(clippy::unwrap_used, reason = "a test that cannot set up has failed")]

use std::process::Output;

use crate::support::resp::{Client, Reply, bulk, ok};
use crate::support::{Cluster, wait_for};

/// Sets the keys `{prefix}0` to `{prefix}{count - 1}`.
fn fill(client: &mut Client, prefix: &str, count: usize) {
    let keys: Vec<String> = (0..count).map(|number| format!("{prefix}{number}")).collect();
    for keys in keys.chunks(100) {
        let mut request = vec!["MSET"];
        request.extend(keys.iter().flat_map(|key| [key.as_str(), "v"]));
        wait_for("the keys are set", || (client.run(&request) == ok()).then_some(()));
    }
}

fn size(client: &mut Client) -> i64 {
    wait_for("the keys are counted", || client.run(&["DBSIZE"]).int())
}

/// Returns the number that a successful `chickadee del` printed.
fn count(output: &Output) -> u64 {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim().parse().unwrap()
}

#[test]
fn only_the_matching_keys_of_one_database_are_deleted_from_all_copies() {
    let mut cluster = Cluster::started(3, &["client.op_timeout=20s"]);
    let mut client = cluster.client(0);
    fill(&mut client, "page:", 1_500);
    // One slot with more keys than its primary visits for one request.
    fill(&mut client, "page:{tag}", 700);
    fill(&mut client, "user:", 300);
    assert_eq!(client.run(&["HSET", "page:hash", "a", "b"]).int(), Some(1));
    let mut other_db = cluster.client(1);
    assert_eq!(other_db.run(&["SELECT", "3"]), ok());
    fill(&mut other_db, "page:", 50);

    let del = |args: &[&str]| count(&cluster.nodes[1].cli(&[&["del"], args].concat()));
    assert_eq!(del(&["--pattern", "page:*", "--dry-run"]), 2_201);
    assert_eq!(size(&mut client), 2_501);
    assert_eq!(del(&["--pattern", "page:*"]), 2_201);
    assert_eq!(del(&["--pattern", "page:*"]), 0);
    assert_eq!((size(&mut client), size(&mut other_db)), (300, 50));
    assert_eq!(del(&["--pattern", "page:?", "--db", "3"]), 10);
    assert_eq!(del(&["user:1", "user:*"]), 1, "a key is not a pattern");
    for wrong in
        [&["del"][..], &["del", "user:2", "--dry-run"], &["del", "user:2", "--pattern", "*"]]
    {
        assert_eq!(cluster.nodes[1].cli(wrong).status.code(), Some(2), "{wrong:?}");
    }

    cluster.nodes[2].kill();
    assert_eq!(size(&mut client), 299, "the replicas have the deletions");
}

#[test]
fn no_key_is_missed_when_primaries_change_between_steps() {
    let mut cluster = Cluster::started(3, &[]);
    let mut client = cluster.client(0);
    fill(&mut client, "page:", 4_000);
    fill(&mut client, "user:", 100);
    // The first request for the slots of this node goes unanswered.
    cluster.nodes[2].kill();
    let mut cursor = "0".to_owned();
    let mut has_joined = false;
    while cursor != "0" || !has_joined {
        let step =
            wait_for("a step succeeds", || match client.run(&["DELMATCH", &cursor, "page:*"]) {
                Reply::Array(step) => step,
                _ => None,
            });
        cursor = step[0].text().unwrap();
        if !std::mem::replace(&mut has_joined, true) {
            cluster.add(&[]);
        }
    }
    assert_eq!(size(&mut client), 100);
    assert_eq!(client.run(&["GET", "user:7"]), bulk("v"));
}

#[test]
fn a_pattern_must_stay_within_the_rights_of_the_user() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("users.acl");
    let users = "user default on nopass ~* &* +@all\nuser app on >a ~app:* %R~* +@all\n";
    std::fs::write(&file, users).unwrap();
    let cluster = Cluster::started(1, &[&format!("client.acl_file={}", file.display())]);
    let mut client = cluster.client(0);
    fill(&mut client, "app:page:", 5);
    fill(&mut client, "apple:", 3);
    let del_as_app = |pattern: &str| {
        let mut command = crate::support::program();
        command.args(["del", "--pattern", pattern, "--socket"]).arg(cluster.nodes[0].socket());
        command.env("CHICKADEE_USER", "app").env("CHICKADEE_PASSWORD", "a").output().unwrap()
    };
    let refused = del_as_app("app*");
    assert_eq!(refused.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&refused.stderr).starts_with("chickadee: NOPERM"));
    assert_eq!(count(&del_as_app("app:page:*")), 5);
    assert_eq!(size(&mut client), 3);

    assert!(client.run(&["EVAL", "return redis.call('delmatch', 0, '*')", "0"]).is_error());
    assert_eq!(client.run(&["MULTI"]), ok());
    assert!(client.run(&["DELMATCH", "0", "*"]).is_error());
    assert!(client.run(&["EXEC"]).is_error());
    assert_eq!(size(&mut client), 3);
}
