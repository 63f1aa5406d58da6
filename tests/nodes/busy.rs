//! A busy node makes its clients wait. It causes no error and no failover.

use crate::support::Cluster;
use crate::support::resp::Reply;

fn assert_no_failover(cluster: &Cluster) {
    for node in &cluster.nodes {
        assert!(node.metric("chickadee_failovers_total", "") < 1.0, "{}", node.log());
    }
}

#[test]
fn a_long_command_delays_other_clients_and_is_in_the_slow_log() {
    const ITEMS: i64 = 200_000;
    let cluster = Cluster::started(3, &["memory.limit=512MiB"]);
    let mut clients = [0, 1, 2].map(|node| cluster.client(node));
    for first in (0..ITEMS).step_by(2_000) {
        let mut command = vec!["ZADD".to_owned(), "{big}from".to_owned()];
        command.extend((first..first + 2_000).flat_map(|n| [n.to_string(), format!("item:{n}")]));
        assert_eq!(clients[0].run(&command), Reply::Int(2_000));
    }
    // At least one of these two nodes is not the primary.
    for (node, round) in [(0, 1), (1, 2)] {
        clients[node].send(&["ZUNIONSTORE", "{big}to", "1", "{big}from"]).unwrap();
        for key in 0..100 {
            assert_eq!(clients[2].run(&["INCR", &format!("count:{key}")]), Reply::Int(round));
        }
        assert_eq!(clients[node].receive().unwrap(), Reply::Int(ITEMS));
    }
    assert_no_failover(&cluster);
    let is_union = |entry: &Reply| {
        let Reply::Array(Some(fields)) = entry else { return false };
        let Reply::Array(Some(args)) = &fields[3] else { return false };
        args[0].text().is_some_and(|name| name.eq_ignore_ascii_case("ZUNIONSTORE"))
    };
    let logged = clients.map(|mut client| match client.run(&["SLOWLOG", "GET", "128"]) {
        Reply::Array(Some(entries)) => entries.into_iter().filter(is_union).count(),
        other => panic!("{other:?}"),
    });
    assert!(logged.contains(&2), "the primary logs both commands: {logged:?}");
}

#[test]
fn deep_pipelines_of_many_clients_all_succeed() {
    const DEPTH: i64 = 1_000;
    let cluster = Cluster::started(3, &[]);
    let mut clients: Vec<_> = (0..150).map(|number| cluster.client(number % 3)).collect();
    for (number, client) in clients.iter_mut().enumerate() {
        let commands: Vec<_> =
            (0..DEPTH).map(|at| format!("INCR {number}:{}\r\n", at % 100)).collect();
        client.send_raw(commands.concat().as_bytes()).unwrap();
    }
    for client in &mut clients {
        for at in 0..DEPTH {
            assert_eq!(client.receive().unwrap(), Reply::Int(at / 100 + 1));
        }
    }
    assert_no_failover(&cluster);
}

#[test]
fn writes_that_return_with_their_answers_keep_their_order_on_several_threads() {
    const ROUNDS: i64 = 50;
    let mut cluster = Cluster::with_senior_second(&["node.threads=2"]);
    std::thread::scope(|scope| {
        for mut client in (0..8).map(|number| cluster.client(number % 2)) {
            scope.spawn(move || {
                for key in (0..ROUNDS).flat_map(|_| 0..20) {
                    assert!(!client.run(&["RPUSH", &format!("list:{key}"), "item"]).is_error());
                }
            });
        }
    });
    for node in &cluster.nodes {
        assert!(node.metric("chickadee_shipments_total", "confirmed") > 0.0);
        assert!(!node.log().contains("missed a write"), "{}", node.log());
    }
    cluster.nodes[0].kill();
    let mut survivor = cluster.client(1);
    for key in 0..20 {
        assert_eq!(survivor.run(&["LLEN", &format!("list:{key}")]), Reply::Int(8 * ROUNDS));
    }
}

#[test]
#[cfg(target_os = "linux")]
fn many_threads_share_the_freed_buffers() {
    let mut cluster = Cluster::new(&[]);
    // The default of glibc on a host with 64 cores.
    cluster.variables.push(("MALLOC_ARENA_MAX".to_owned(), "512".to_owned()));
    cluster.add(&["node.threads=32"]);
    cluster.wait_settled(1);
    let resident_mib = || {
        let status =
            std::fs::read_to_string(format!("/proc/{}/status", cluster.nodes[0].pid())).unwrap();
        let mut words = status.split_whitespace().skip_while(|word| *word != "RssAnon:");
        words.nth(1).unwrap().parse::<usize>().unwrap() / 1024
    };
    let before = resident_mib();
    let value = "x".repeat(4_000_000);
    for _ in 0..32 {
        let mut client = cluster.client(0);
        for size in [30_000, 60_000, 120_000, 200_000, value.len()] {
            assert!(!client.run(&["SET", "page", &value[..size]]).is_error());
            assert!(!client.run(&["GET", "page"]).is_error());
        }
    }
    crate::support::wait_for("the buffers are freed", || {
        (resident_mib() < before + 96).then_some(())
    });
}
