//! Scripts and transactions that hold key locks, in clusters of real processes.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::support::resp::{Client, Reply, bulk, ok};
use crate::support::{Cluster, wait_for};

/// Moves the members with score 0 from a sorted set to a list, and pushes a `1` to a second list
/// for each of them.
const RELEASE: &str = "local due = redis.call('zrangebyscore', KEYS[1], 0, 0)
    for _, job in ipairs(due) do
        redis.call('zrem', KEYS[1], job)
        redis.call('rpush', KEYS[2], job)
        redis.call('rpush', KEYS[3], 1)
    end
    return #due";

/// Settings under which a busy machine causes no timeout.
const UNHURRIED: [&str; 3] =
    ["script.time_limit=1m", "peer.call_timeout=2s", "client.op_timeout=8s"];

fn schedule(client: &mut Client, key: &str, jobs: usize) {
    for first in (0..jobs).step_by(1_000) {
        let members =
            (first..jobs.min(first + 1_000)).flat_map(|job| ["0".to_owned(), format!("job {job}")]);
        let command: Vec<String> =
            ["zadd", key].map(str::to_owned).into_iter().chain(members).collect();
        assert!(matches!(client.run(&command), Reply::Int(_)));
    }
}

fn sum(cluster: &Cluster, metric: &str) -> f64 {
    cluster.nodes.iter().map(|node| node.metric(metric, "")).sum()
}

#[test]
fn a_long_script_has_its_turn_beside_a_writer_whose_commands_keep_their_order() {
    let cluster = Cluster::started(3, &UNHURRIED);
    for keys in [["{q}later", "{q}ready", "{q}wake"], ["later", "ready", "wake"]] {
        let is_over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            for number in 0..3 {
                let mut client = cluster.client(number);
                let is_over = &is_over;
                scope.spawn(move || {
                    let member = format!("writer {number}");
                    for score in (1..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                        let score = format!("{score}");
                        client.send(&["zadd", keys[0], &score, &member]).unwrap();
                        client.send(&["zscore", keys[0], &member]).unwrap();
                        assert!(matches!(client.receive().unwrap(), Reply::Int(_)));
                        assert_eq!(client.receive().unwrap(), bulk(&score));
                    }
                });
            }
            let replies = [0, 1, 2].map(|number| {
                let mut client = cluster.client(number);
                schedule(&mut client, keys[0], 3_000);
                client.run(&["eval", RELEASE, "3", keys[0], keys[1], keys[2]])
            });
            is_over.store(true, Ordering::Relaxed);
            assert_eq!(replies, [3_000; 3].map(Reply::Int));
        });
        assert_eq!(cluster.client(0).run(&["llen", keys[1]]), Reply::Int(9_000));
    }
}

/// On a busy host, a script with a lower priority would hold its locks until its time limit.
#[cfg(target_os = "linux")]
#[test]
fn long_scripts_run_at_the_priority_of_the_other_threads() {
    let cluster = Cluster::started(1, &["script.time_limit=200ms"]);
    assert!(cluster.client(0).run(&["eval", "while true do end", "0"]).is_error());
    let threads = std::fs::read_dir(format!("/proc/{}/task", cluster.nodes[0].pid())).unwrap();
    let nice_values: std::collections::BTreeMap<String, String> = threads
        // A thread may have ended since the listing.
        .filter_map(|thread| std::fs::read_to_string(thread.unwrap().path().join("stat")).ok())
        .map(|stat| {
            let (name, fields) = stat.split_once('(').unwrap().1.rsplit_once(") ").unwrap();
            (name.to_owned(), fields.split(' ').nth(16).unwrap().to_owned())
        })
        .collect();
    assert!(nice_values.values().all(|nice| *nice == nice_values["scripts"]), "{nice_values:?}");
}

#[test]
fn an_orderly_stop_waits_for_a_script_and_loses_none_of_its_jobs() {
    let mut cluster = Cluster::started(3, &UNHURRIED);
    let mut client = cluster.client(0);
    schedule(&mut client, "later", 80_000);
    client.send(&["eval", RELEASE, "3", "later", "ready", "wake"]).unwrap();
    let mut other = cluster.client(1);
    wait_for("the script has begun", || {
        let has_ended = other.run(&["exists", "ready"]) == Reply::Int(1);
        (sum(&cluster, "chickadee_locked_keys") > 0.0 || has_ended).then_some(())
    });
    assert_eq!(cluster.nodes[0].terminate(), Some(0));
    assert_eq!(client.receive().unwrap(), Reply::Int(80_000));
    let lengths =
        [["zcard", "later"], ["llen", "ready"], ["llen", "wake"]].map(|it| other.run(&it));
    assert_eq!(lengths, [0, 80_000, 80_000].map(Reply::Int));
}

#[test]
fn a_script_that_outlasts_the_leave_timeout_does_not_cost_the_snapshot() {
    let mut cluster = Cluster::started(2, &["cluster.leave_timeout=5s", "script.time_limit=8s"]);
    let mut client = cluster.client(0);
    let endless = "redis.call('set', KEYS[1], 1) redis.call('set', KEYS[2], 1) while true do end";
    client.send(&["eval", endless, "2", "a", "b"]).unwrap();
    wait_for("the keys are locked", || {
        (sum(&cluster, "chickadee_locked_keys") > 1.0).then_some(())
    });
    assert_eq!(cluster.nodes[0].terminate(), Some(0));
    assert!(cluster.nodes[0].data().join("snapshot").exists());
}

#[test]
fn a_writer_waits_for_a_script_that_is_killed_and_the_slow_log_shows_it() {
    let cluster = Cluster::started(2, &UNHURRIED);
    let [mut script, mut writer, mut other] = [0, 1, 1].map(|number| cluster.client(number));
    assert_eq!(other.run(&["config", "set", "slowlog-log-slower-than", "1000"]), ok());
    let endless = "redis.call('set', KEYS[1], 1) redis.call('set', KEYS[2], 1) while true do end";
    script.send(&["eval", endless, "2", "a", "b"]).unwrap();
    wait_for("the keys are locked", || {
        (sum(&cluster, "chickadee_locked_keys") > 1.0).then_some(())
    });
    writer.send(&["incr", "a"]).unwrap();
    wait_for("the writer waits", || (sum(&cluster, "chickadee_lock_waiters") > 0.0).then_some(()));
    assert_eq!(other.run(&["exists", "b"]), Reply::Int(0), "a read does not wait for a lock");

    wait_for("the script runs", || (other.run(&["script", "kill"]) == ok()).then_some(()));
    assert!(format!("{:?}", script.receive().unwrap()).contains("killed"));
    assert_eq!(writer.receive().unwrap(), Reply::Int(1));
    let log = format!("{:?}", other.run(&["slowlog", "get"]));
    let mark = format!("{:?}", Reply::Bulk(Some(b"(waited for a lock)".to_vec())));
    assert!(log.contains(&mark), "{log}");
    wait_for("no lock stays", || (sum(&cluster, "chickadee_locked_keys") < 1.0).then_some(()));
}

#[test]
fn conflicting_scripts_wait_their_turn() {
    let cluster = Cluster::started(3, &UNHURRIED);
    let script = "local count = (redis.call('get', KEYS[1]) or 0) + 1
        redis.call('set', KEYS[1], count) redis.call('set', 'last:' .. count % 3, count)
        return redis.call('incr', KEYS[2]) - count";
    std::thread::scope(|scope| {
        for number in 0..12 {
            let mut client = cluster.client(number % 3);
            scope.spawn(move || {
                for _ in 0..40 {
                    assert_eq!(client.run(&["eval", script, "2", "a", "b"]), Reply::Int(0));
                }
            });
        }
    });
    assert_eq!(cluster.client(0).run(&["get", "b"]), bulk("480"));
}

#[test]
fn a_script_walks_over_all_keys_and_uses_each_that_it_finds() {
    let cluster = Cluster::started(3, &UNHURRIED);
    let mut client = cluster.client(0);
    for part in 0..50 {
        let pair = |key: usize| {
            let prefix = if key.is_multiple_of(20) { "page" } else { "other" };
            [format!("{prefix}:{part}:{key}"), "2".to_owned()]
        };
        let command: Vec<String> =
            std::iter::once("mset".to_owned()).chain((0..1_000).flat_map(pair)).collect();
        assert_eq!(client.run(&command), ok());
    }
    // A script first sees an undeclared key as missing, and normally runs on to reveal the other
    // keys that it needs. This script's addition fails on a missing value, so it stops at each key
    // that is not locked yet.
    let flush = "local cursor, sum = '0', 0
        repeat
            local page = redis.call('scan', cursor, 'match', 'page:*')
            assert(#page[2] <= 20)
            for _, key in ipairs(page[2]) do sum = sum + redis.call('get', key) redis.call('del', key) end
            cursor = page[1]
        until cursor == '0'
        return {sum, #redis.call('keys', 'page:*')}";
    let expected = Reply::Array(Some(vec![Reply::Int(5_000), Reply::Int(0)]));
    assert_eq!(client.run(&["eval", flush, "0"]), expected);
    assert_eq!(client.run(&["dbsize"]), Reply::Int(47_500));
}

#[test]
fn a_script_that_is_stopped_stores_nothing() {
    let cluster = Cluster::started(2, &["script.time_limit=500ms", "peer.call_timeout=1s"]);
    let mut client = cluster.client(0);
    for between in ["", "redis.call('dbsize')"] {
        let script =
            format!("redis.call('incr', 'a') {between} redis.call('incr', 'b') while true do end");
        let reply = format!("{:?}", client.run(&["eval", &script, "0"]));
        assert!(reply.contains("nothing that it wrote was stored"), "{reply}");
        assert_eq!(client.run(&["exists", "a", "b"]), Reply::Int(0));
    }
}

#[test]
fn a_transaction_that_does_not_fit_writes_nothing() {
    let cluster = Cluster::started(
        2,
        &["memory.policy=refuse", "memory.limit=16MiB", "peer.call_timeout=1s"],
    );
    let mut client = cluster.client(0);
    let value = "v".repeat(100_000);
    let is_stored = |key: &usize| client.run(&["set", &key.to_string(), &value]) == ok();
    assert!((0..1_000).take_while(is_stored).count() < 1_000, "the memory is full");
    let script = "redis.call('del', KEYS[1]) redis.call('set', KEYS[2], string.rep('v', 8e6))";
    let reply = format!("{:?}", client.run(&["eval", script, "2", "0", "large"]));
    assert!(reply.contains("OOM"), "{reply}");
    assert_eq!(["0", "large"].map(|key| client.run(&["exists", key])), [1, 0].map(Reply::Int));
}

/// Symfony's tag cache saves an item with a pipeline: `SET` of the item, then `SADD` of its name to
/// the tag's set. If the tag's set lists the item before the item exists, an invalidation deletes
/// nothing, and the item then survives without its tag.
#[test]
fn a_pipelined_reference_waits_for_the_value_that_it_names() {
    let cluster = Cluster::started(2, &UNHURRIED);
    let [mut script, mut writer, mut other] = [0, 1, 1].map(|number| cluster.client(number));
    let endless = "redis.call('set', KEYS[1], 1) redis.call('set', KEYS[2], 1) while true do end";
    script.send(&["eval", endless, "2", "item:1", "b"]).unwrap();
    wait_for("the keys are locked", || {
        (sum(&cluster, "chickadee_locked_keys") > 1.0).then_some(())
    });
    writer.send_raw(b"set item:1 value\r\nsadd tag item:1\r\n").unwrap();
    wait_for("the writer waits", || (sum(&cluster, "chickadee_lock_waiters") > 0.0).then_some(()));
    assert_eq!(other.run(&["scard", "tag"]), Reply::Int(0));

    wait_for("the script runs", || (other.run(&["script", "kill"]) == ok()).then_some(()));
    assert_eq!([(); 2].map(|()| writer.receive().unwrap()), [ok(), Reply::Int(1)]);
}

#[test]
fn a_pipeline_waits_behind_its_command_on_a_locked_key() {
    let cluster = Cluster::started(2, &UNHURRIED);
    let [mut script, mut writer, mut other] = [0, 1, 1].map(|number| cluster.client(number));
    other.run(&["mset", "first", "1", "second", "1"]);
    other.run(&["sadd", "holders", "me"]);
    let endless = "redis.call('set', KEYS[1], 1) redis.call('set', KEYS[2], 1) while true do end";
    script.send(&["eval", endless, "2", "cart", "b"]).unwrap();
    wait_for("the keys are locked", || {
        (sum(&cluster, "chickadee_locked_keys") > 1.0).then_some(())
    });
    let pipeline = "set cart new;del first;exists first;pexpire second 0;srem holders me;\
         rpush jobs new;del last;incr last;";
    writer.send_raw(pipeline.replace(';', "\r\n").as_bytes()).unwrap();
    wait_for("the first write waits", || {
        (sum(&cluster, "chickadee_lock_waiters") > 0.0).then_some(())
    });
    assert_eq!(other.run(&["exists", "first", "second", "holders"]), Reply::Int(3));
    assert_eq!(other.run(&["exists", "jobs", "last"]), Reply::Int(0));

    wait_for("the script runs", || (other.run(&["script", "kill"]) == ok()).then_some(()));
    assert_eq!(writer.receive().unwrap(), ok());
    assert_eq!([(); 7].map(|()| writer.receive().unwrap()), [1, 0, 1, 1, 1, 0, 1].map(Reply::Int));
}
