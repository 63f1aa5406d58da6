//! Pipelines over several nodes: their order, and clients that do not wait for the replies.

use crate::support::resp::Reply;
use crate::support::{Cluster, wait_for};

/// Returns `count` copies of commands that end in `;`, with the copy's number in place of `#`.
fn repeated(unit: &str, count: usize) -> String {
    (0..count).map(|number| unit.replace('#', &number.to_string()).replace(';', "\r\n")).collect()
}

#[test]
fn a_client_that_sends_and_closes_loses_no_command() {
    let cluster = Cluster::started(2, &[]);
    let mut other = cluster.client(1);
    for (unit, count) in
        [("set k# v;", 900), ("rpush q# a;blpop q# 0;xread streams s# 0;set k# v;", 50)]
    {
        other.run(&["flushall"]);
        let pipeline = repeated(unit, count) + "blpop empty 0\r\nset unreached v\r\n";
        let mut sender = cluster.client(0);
        let id = sender.run(&["client", "id"]).int().unwrap().to_string();
        sender.send_raw(pipeline.as_bytes()).unwrap();
        drop(sender);
        wait_for("the connection ends", || {
            other.run(&["client", "list", "id", &id]).text().filter(String::is_empty)
        });
        assert_eq!(other.run(&["dbsize"]), Reply::Int(count.try_into().unwrap()), "{unit}");
        other.run(&["rpush", "empty", "later"]);
        assert_eq!(other.run(&["llen", "empty"]), Reply::Int(1));
    }
}

#[test]
fn commands_wait_for_a_large_write_to_their_slot() {
    let cluster = Cluster::started(3, &[]);
    let mut client = cluster.client(0);
    let large = "x".repeat(100_000);
    for key in 10..40 {
        let set = format!("*3\r\n$3\r\nset\r\n$2\r\n{key}\r\n$100000\r\n{large}\r\n");
        client.send_raw(format!("{set}append {key} y\r\nstrlen other\r\n").as_bytes()).unwrap();
        assert_eq!(client.receive().unwrap().text().as_deref(), Some("OK"));
        assert_eq!([(); 2].map(|()| client.receive().unwrap()), [100_001, 0].map(Reply::Int));
    }
}

#[test]
fn only_a_long_chain_of_deletions_and_pushes_runs_as_groups() {
    let cluster = Cluster::started(2, &[]);
    let mut client = cluster.client(0);
    for (unit, replies, is_chain) in [
        ("incr a#;del b#;exists b#;del a#;", [1, 0, 0, 1], false),
        ("del c#;rpush c# x;expire c# 900;llen c#;", [0, 1, 1, 1], false),
        ("del c#;del d#;incr c#;incr d#;", [1, 0, 1, 1], false),
        ("incr e#;del f#;rpush g# x;exists f#;", [1, 0, 1, 0], true),
    ] {
        client.send_raw(repeated(unit, 200).as_bytes()).unwrap();
        for _ in 0..200 {
            assert_eq!([(); 4].map(|()| client.receive().unwrap()), replies.map(Reply::Int));
        }
        let grouped = cluster.nodes[0].metric("chickadee_transactions_grouped_total", "");
        assert_eq!(grouped > 0.0, is_chain, "{unit}");
    }
}

#[test]
fn idle_blocked_and_subscribed_connections_are_not_charged_for_empty_buffers() {
    let cluster = Cluster::started(1, &["client.max_value_size=1MiB", "client.buffers_limit=2MiB"]);
    let page = "p".repeat(50_000);
    let mut pool: Vec<_> = (0..150).map(|_| cluster.client(0)).collect();
    let last_commands = ["ping\r\n", "blpop jobs 0\r\n", "subscribe news\r\n", "get unfinis"];
    for (client, last) in pool.iter_mut().zip(last_commands.iter().cycle()) {
        client.run(&["set", "page", &page]);
        assert_eq!(client.run(&["get", "page"]).text().as_ref(), Some(&page));
        client.send_raw(last.as_bytes()).unwrap();
    }
    let node = &cluster.nodes[0];
    wait_for("nothing is charged", || {
        (node.metric("chickadee_client_buffer_bytes", "") < 1.0).then_some(())
    });
    assert!(node.metric("chickadee_client_rejections_total", "memory") < 1.0);
}

#[test]
fn with_ordered_writes_no_client_sees_a_write_before_an_earlier_one() {
    let cluster = Cluster::started(3, &["client.ordered_writes=true"]);
    let [mut writer, mut reader] = [0, 1].map(|number| cluster.client(number));
    std::thread::scope(|scope| {
        // Short pipelines run in waves, long ones as groups, and some behind a message.
        let writing = scope.spawn(move || {
            for round in 0..150 {
                let count = [4, 12][round % 2];
                let start = if round % 3 == 0 { "publish news x\r\n" } else { "ping\r\n" };
                let pipeline = start.to_owned() + &repeated(&format!("set k# {round:03};"), count);
                writer.send_raw(pipeline.as_bytes()).unwrap();
                assert!((0..=count).all(|_| !writer.receive().unwrap().is_error()));
            }
        });
        for later in (1..12).cycle().take_while(|_| !writing.is_finished()) {
            let rounds =
                [later, later - 1].map(|at| reader.run(&["get", &format!("k{at}")]).text());
            assert!(rounds.is_sorted(), "k{later} is ahead: {rounds:?}");
        }
    });
    assert!(cluster.nodes[0].metric("chickadee_transactions_grouped_total", "") > 0.0);
}
