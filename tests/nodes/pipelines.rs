//! Pipelines over several nodes: their order, and clients that do not wait for the replies.

use crate::cluster::peak_memory;
use crate::support::resp::{Client, Reply, bulk, ok};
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
fn no_client_sees_a_write_before_an_earlier_one() {
    let cluster = Cluster::started(3, &[]);
    let [mut writer, mut reader] = [0, 1].map(|number| cluster.client(number));
    std::thread::scope(|scope| {
        // Some pipelines wait behind a message.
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
}

/// A budget for 64 pages. The transient memory of a primary holds 256.
const SMALL_BUDGET: [&str; 3] =
    ["memory.limit=128MiB", "client.max_value_size=1MiB", "client.buffers_limit=16MiB"];
const PAGE_BYTES: usize = 256 * 1024;

/// Starts nodes with a page under `{f}page`, and under `page0` to `page9`. Returns the page too.
fn cluster_with_pages(nodes: usize) -> (Cluster, Reply) {
    let cluster = Cluster::started(nodes, &SMALL_BUDGET);
    let page = "p".repeat(PAGE_BYTES);
    for key in (0..10).map(|number| format!("page{number}")).chain(["{f}page".to_owned()]) {
        assert_eq!(cluster.client(0).run(&["set", &key, &page]), ok());
    }
    (cluster, bulk(&page))
}

/// Returns a client whose small replies have raised its limit of replies in flight.
fn client_after_small_replies(cluster: &Cluster, node: usize) -> Client {
    let mut client = cluster.client(node);
    let reads: Vec<_> = (0..3_000).map(|key| vec!["getdel".to_owned(), key.to_string()]).collect();
    client.pipeline(&reads);
    client
}

/// Pipelines `count` copies of `unit`, and checks that the replies to each are the `expected` ones.
fn download(client: &mut Client, unit: &str, count: usize, expected: impl Fn(i64) -> Vec<Reply>) {
    client.send_raw((repeated(unit, count) + "ping\r\n").as_bytes()).expect("the node reads");
    for expected in (1..).take(count).flat_map(expected) {
        let reply = client.receive().expect(unit);
        assert!(!reply.is_error(), "{unit}: {reply:?}");
        assert!(reply == expected, "{unit}: another reply");
    }
    assert_eq!(client.receive().expect(unit).text().as_deref(), Some("PONG"));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_reading_client_gets_more_large_replies_than_the_budget_holds() {
    let (cluster, page) = cluster_with_pages(3);
    let pair = Reply::Array(Some(vec![page.clone(); 2]));
    for node in 0..3 {
        let client = || client_after_small_replies(&cluster, node);
        download(&mut client(), "get {f}page;", 600, |_| vec![page.clone()]);
        download(&mut client(), &repeated("get page#;", 10), 60, |_| vec![page.clone(); 10]);
        download(&mut client(), "mget page1 page2;", 300, |_| vec![pair.clone()]);
        let script = "eval \"return redis.call('get', KEYS[1])\" 1 {f}page;";
        download(&mut client(), script, 400, |_| vec![page.clone()]);
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn writes_between_large_reads_run_once_and_in_order() {
    let (cluster, page) = cluster_with_pages(3);
    for node in 0..3 {
        let client = || client_after_small_replies(&cluster, node);
        let unit = format!("get {{f}}page;incr {{f}}{node};");
        download(&mut client(), &unit, 500, |count| vec![page.clone(), Reply::Int(count)]);

        let unit = format!("incr {node}:#;del gone#;get {{f}}page;");
        download(&mut client(), &unit, 300, |_| vec![Reply::Int(1), Reply::Int(0), page.clone()]);

        let unit = format!("incr {node}:#;del {{f}}gone;get {{f}}page;");
        download(&mut client(), &unit, 300, |_| vec![Reply::Int(2), Reply::Int(0), page.clone()]);
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn many_clients_get_large_replies_at_once() {
    let (cluster, page) = cluster_with_pages(3);
    for node in 0..3 {
        let clients: Vec<_> = (0..16).map(|_| client_after_small_replies(&cluster, node)).collect();
        std::thread::scope(|scope| {
            for (number, mut client) in clients.into_iter().enumerate() {
                let unit = format!("get {{f}}page;incr {{f}}{node}:{number};");
                let expected = |count| vec![page.clone(), Reply::Int(count)];
                scope.spawn(move || download(&mut client, &unit, 60, expected));
            }
        });
    }
}

/// Together the first replies exceed the budget, and all replies exceed it 25 times.
#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn many_clients_get_replies_of_many_values_within_the_memory_bound() {
    let keys = repeated(" page#", 8);
    for (nodes, unit) in [
        (3, format!("mget{keys};")),
        (1, format!("mget{keys};")),
        (3, format!("eval \"return redis.call('mget', unpack(KEYS))\" 8{keys};")),
    ] {
        let (cluster, page) = cluster_with_pages(nodes);
        let pages = Reply::Array(Some(vec![page; 8]));
        let before = peak_memory(&cluster.nodes[0]);
        std::thread::scope(|scope| {
            for mut client in (0..20).map(|_| cluster.client(0)) {
                let (unit, pages) = (&unit, &pages);
                scope.spawn(move || download(&mut client, unit, 10, |_| vec![pages.clone()]));
            }
        });
        let taken = peak_memory(&cluster.nodes[0]) - before;
        assert!(taken < 150, "{unit}: the peak memory grew by {taken} MiB");
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn clients_that_do_not_read_delay_a_long_reply_only_for_a_while() {
    let (cluster, page) = cluster_with_pages(1);
    let [mut hog, mut short, mut long] = [0; 3].map(|node| cluster.client(node));
    let missing = Reply::Array(Some(vec![Reply::Bulk(None); 2]));
    assert_eq!(short.run(&["mget", "a", "b"]), missing);
    hog.send_raw(format!("mget{}\r\n", " page0".repeat(56)).as_bytes()).unwrap();
    wait_for("half of the budget is used", || {
        let held = cluster.nodes[0].metric("chickadee_client_buffer_bytes", "");
        (held > f64::from(8 << 20)).then_some(())
    });
    long.send(&["mget", "page0", "page1"]).unwrap();
    assert_eq!(short.run(&["mget", "a", "b"]), missing);
    assert_eq!(short.run(&["client", "pause", "1", "write"]), ok(), "a wait is no running command");
    assert!(long.receive().unwrap() == Reply::Array(Some(vec![page; 2])));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_client_that_does_not_read_gets_one_round_of_replies_and_is_closed() {
    let (cluster, _) = cluster_with_pages(3);
    let mut clients = [0, 1, 2].map(|node| client_after_small_replies(&cluster, node));
    let sum = |name, label| cluster.nodes.iter().map(|it| it.metric(name, label)).sum::<f64>();
    for client in &mut clients {
        client.send_raw(repeated("get {f}page;", 1_000).as_bytes()).unwrap();
    }
    wait_for("a client is closed", || {
        let held = sum("chickadee_client_buffer_bytes", "");
        assert!(held < f64::from(150 << 20), "{held}");
        (sum("chickadee_client_rejections_total", "memory") > 0.0).then_some(())
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_pipeline_that_exceeds_the_read_ahead_ends_whenever_its_client_reads() {
    let (cluster, page) = cluster_with_pages(1);
    let [mut client, mut other] = [0, 0].map(|node| cluster.client(node));
    let padding = repeated(&format!("exists {};", "k".repeat(10_000)), 30);
    for (pages, reads_late) in [(600, false), (56, true)] {
        let pipeline = repeated("get page0;", pages) + &format!("set done {pages}\r\n") + &padding;
        // A blocked connection reads ahead, so all pages run with that much input.
        client.send_raw(format!("blpop start 0\r\n{pipeline}").as_bytes()).unwrap();
        wait_for("the node has read ahead", || {
            let held = cluster.nodes[0].metric("chickadee_client_buffer_bytes", "");
            (held >= 256.0 * 1024.0).then_some(())
        });
        other.run(&["rpush", "start", "now"]);
        if reads_late {
            wait_for("the requests run although no reply is read", || {
                (other.run(&["get", "done"]) == bulk(&pages.to_string())).then_some(())
            });
        }
        assert!(!client.receive().unwrap().is_error());
        assert!((0..pages).all(|_| client.receive().unwrap() == page));
        assert!((0..=30).all(|_| !client.receive().unwrap().is_error()));
    }
}

#[test]
fn a_large_value_keeps_its_place_and_contents_when_later_commands_change_it() {
    let cluster = Cluster::started(3, &[]);
    let mut client = cluster.client(0);
    let [old, new] = ["o", "n"].map(|letter| letter.repeat(600_000));
    for key in (0..12).map(|number| format!("page:{number}")) {
        let steps: [(&[&str], Reply); 10] = [
            (&["set", &key, &old], ok()),
            (&["get", &key], bulk(&old)),
            (&["set", &key, &new], ok()),
            (&["exists", "a", "b", "c"], Reply::Int(0)),
            (&["get", &key], bulk(&new)),
            (&["append", &key, "!"], Reply::Int(600_001)),
            (&["get", &key], bulk(&format!("{new}!"))),
            (&["del", &key], Reply::Int(1)),
            (&["set", "other", &old], ok()),
            (&["ping"], Reply::Simple("PONG".into())),
        ];
        let (commands, expected): (Vec<_>, Vec<_>) =
            steps.into_iter().map(|(args, reply)| (args.to_vec(), reply)).unzip();
        assert!(client.pipeline(&commands) == expected, "{key}");
    }
    let stats = client.run(&["info", "stats"]).text().unwrap();
    assert!(stats.contains("keyspace_hits:36\r\n"), "{stats}");
}
