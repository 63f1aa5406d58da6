//! The client port looks like one server: commands are atomic, and keep their connection's order.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::thread;
use std::time::Duration;

use crate::support::resp::{Client, Reply, bulk, ok};
use crate::support::{Cluster, WAIT_TIMEOUT, now, wait_for};

fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

/// Sends commands that are separated by `;` in one write.
fn pipeline(client: &mut Client, commands: &str) -> Vec<Reply> {
    let replies = client.pipeline(&commands.split(';').map(words).collect::<Vec<_>>());
    assert!(!replies.iter().any(Reply::is_error), "{replies:?}");
    replies
}

fn run(client: &mut Client, command: &str) -> Reply {
    pipeline(client, command).remove(0)
}

fn items(reply: Reply) -> Vec<Reply> {
    let Reply::Array(Some(items)) = reply else { unreachable!("{reply:?} is no array") };
    items
}

/// Returns the keys `k0` and so on, each followed by `value`.
fn keys(count: usize, value: &str) -> String {
    (0..count).map(|number| format!("k{number} {value}")).collect::<Vec<_>>().join(" ")
}

/// Runs `write` at the first two nodes, and `read` at the third until they have ended.
fn race(
    cluster: &Cluster,
    rounds: usize,
    write: impl Fn(&mut Client, usize, usize) + Sync,
    read: impl Fn(&mut Client),
) {
    thread::scope(|scope| {
        let writers = [0, 1].map(|node| {
            let (mut client, write) = (cluster.client(node), &write);
            scope.spawn(move || (0..rounds).for_each(|round| write(&mut client, node, round)))
        });
        let mut reader = cluster.client(2);
        while !writers.iter().all(thread::ScopedJoinHandle::is_finished) {
            read(&mut reader);
        }
        read(&mut reader);
    });
}

#[test]
fn commands_on_many_keys_are_atomic() {
    let cluster = Cluster::started(3, &[]);
    // The larger number of keys exceeds a wave.
    for (count, rounds) in [(6, 200), (5_000, 6)] {
        let write = |client: &mut Client, node, round| {
            if round % 3 == 2 {
                let deleted = run(client, &format!("del {}", keys(count, ""))).int().unwrap();
                assert!([0, count].contains(&deleted.try_into().unwrap()), "{deleted}");
            } else {
                run(client, &format!("mset {}", keys(count, &format!("{node}:{round}"))));
            }
        };
        race(&cluster, rounds, write, |client| {
            let values = items(run(client, &format!("mget {}", keys(count, ""))));
            assert!(values.iter().all(|value| *value == values[0]), "{:?}", &values[..6]);
        });
        run(&mut cluster.client(0), "flushall");
    }
}

#[test]
fn of_two_pipelines_that_write_and_then_read_one_sees_the_other() {
    let cluster = Cluster::started(3, &[]);
    let mut clients = [0, 1].map(|node| cluster.client(node));
    for round in 0..300 {
        for (own, client) in clients.iter_mut().enumerate() {
            let other = 1 - own;
            let requests = format!("set {own}:{round} 1\r\nexists {other}:{round}\r\n");
            client.send_raw(requests.as_bytes()).unwrap();
        }
        let seen = clients.each_mut().map(|client| {
            assert_eq!(client.receive().unwrap(), ok());
            client.receive().unwrap()
        });
        assert!(seen.contains(&Reply::Int(1)), "round {round}");
    }
}

#[test]
fn pipelines_that_cross_on_hot_counters_are_cut_and_lose_nothing() {
    let cluster = Cluster::started(3, &[]);
    let write = |client: &mut Client, node: usize, _| {
        let orders = [[0, 1, 2, 3, 4, 5], [5, 4, 3, 2, 1, 0]];
        pipeline(client, &orders[node].map(|key| format!("incr k{key}")).join(";"));
    };
    race(&cluster, 100, write, |client| drop(run(client, &format!("mget {}", keys(6, "")))));
    let counts = run(&mut cluster.client(2), &format!("mget {}", keys(6, "")));
    assert_eq!(items(counts), vec![bulk("200"); 6]);
    let cuts = cluster.nodes.iter().map(|node| node.metric("chickadee_pipeline_cuts_total", ""));
    assert!(cuts.sum::<f64>() > 0.0);
}

#[test]
fn a_pop_over_several_slots_keeps_its_priorities() {
    let cluster = Cluster::started(3, &[]);
    let [mut producer, mut worker] = [0, 1].map(|node| cluster.client(node));
    for round in 0..100 {
        let (high, low) = (format!("high{round}"), format!("low{round}"));
        worker.send(&["brpop", &high, &low, "0"]).unwrap();
        pipeline(&mut producer, &format!("lpush {high} job; lpush {low} job"));
        assert_eq!(items(worker.receive().unwrap())[0], bulk(&high));
    }
}

#[test]
fn an_item_goes_to_the_client_that_is_blocked_on_its_key() {
    let cluster = Cluster::started(3, &[]);
    let [mut producer, mut worker] = [0, 1].map(|node| cluster.client(node));
    let is_served = |round: &usize| {
        let queue = format!("queue{round}");
        worker.send(&["blpop", &queue, "0"]).unwrap();
        wait_for("the worker is blocked", || {
            (cluster.nodes[1].metric("chickadee_clients_blocked", "") > 0.0).then_some(())
        });
        let replies = pipeline(&mut producer, &format!("rpush {queue} job; del {queue}"));
        let is_served = replies == [1, 0].map(Reply::Int);
        if !is_served {
            run(&mut producer, &format!("rpush {queue} job"));
        }
        assert_eq!(items(worker.receive().unwrap())[1], bulk("job"));
        is_served
    };
    // On a busy machine, a worker can reach the primary after the push, or miss its turn.
    assert!((0..30).filter(is_served).count() >= 20);
}

#[test]
fn an_invalidation_arrives_before_the_reply_to_a_later_command() {
    let cluster = Cluster::started(3, &[]);
    let mut writer = cluster.client(0);
    let mut socket = TcpStream::connect(cluster.nodes[1].address("client")).unwrap();
    socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let mut lines = BufReader::new(socket.try_clone().unwrap()).lines().map(Result::unwrap);
    let mut lines_before_pong = |requests: &str| -> Vec<String> {
        socket.write_all(format!("{requests}ping\r\n").as_bytes()).unwrap();
        lines.by_ref().take_while(|line| line != "+PONG").collect()
    };
    lines_before_pong("hello 3\r\nclient tracking on\r\n");
    for key in (0..200).map(|round| format!("k{round}")) {
        lines_before_pong(&format!("get {key}\r\n"));
        run(&mut writer, &format!("set {key} new"));
        assert!(lines_before_pong("").contains(&key), "{key}");
    }
}

#[test]
fn no_write_waits_for_a_node_whose_last_caching_client_has_left() {
    let cluster = Cluster::started(3, &[]);
    let mut writer = cluster.client(0);
    let mut reader = cluster.client(1);
    let is_quick = |_| {
        pipeline(&mut reader, "client tracking on; get k0; client tracking off");
        let began = now();
        for _ in 0..3 {
            run(&mut writer, &format!("mset {}", keys(20, "v")));
        }
        now() - began < Duration::from_millis(900)
    };
    // A write gives up on a silent node after a second. A busy machine may delay some rounds.
    assert!((0..10).any(is_quick));
}

const DELETE_BY_PATTERN: &str = "local keys = redis.call('keys', 'k*') \
    for _, key in ipairs(keys) do redis.call('del', key) end return #keys";

#[test]
fn a_script_that_deletes_by_pattern_is_atomic() {
    let cluster = Cluster::started(3, &[]);
    let write = |client: &mut Client, node, _| {
        if node == 0 {
            run(client, &format!("mset {}", keys(8, "v")));
        } else {
            let deleted = client.run(&["eval", DELETE_BY_PATTERN, "0"]);
            assert!(matches!(deleted, Reply::Int(0 | 8)), "{deleted:?}");
        }
    };
    race(&cluster, 60, write, |client| {
        let found = run(client, &format!("exists {}", keys(8, "")));
        assert!(matches!(found, Reply::Int(0 | 8)), "{found:?}");
    });
}

#[test]
fn only_one_of_two_transactions_passes_a_watch() {
    let cluster = Cluster::started(3, &[]);
    let mut clients = [0, 1].map(|node| cluster.client(node));
    for (round, first) in
        ["keys x*", "dbsize", "flushdb", "script exists 0"].repeat(8).iter().enumerate()
    {
        let mut watch = |client| run(client, &format!("watch owner{round}"));
        assert_eq!(clients.each_mut().map(&mut watch), [ok(), ok()]);
        let requests = format!("multi\r\nincr other\r\n{first}\r\nincr owner{round}\r\nexec\r\n");
        for client in &mut clients {
            client.send_raw(requests.as_bytes()).unwrap();
        }
        let passed = clients.each_mut().map(|client| {
            let [.., last] = [(); 5].map(|()| client.receive().unwrap());
            assert!(!last.is_error(), "{first}: {last:?}");
            last != Reply::Array(None)
        });
        assert_ne!(passed[0], passed[1], "{first}");
    }
}

#[test]
fn a_script_that_is_stopped_after_its_flush_changes_nothing() {
    let cluster = Cluster::started(3, &["script.time_limit=300ms"]);
    let mut client = cluster.client(0);
    run(&mut client, &format!("mset {}", keys(20, "v")));
    let flush = "redis.call('set', 'early', 1) redis.call('flushdb') redis.call('set', 'late', 1)";
    let stopped = client.run(&["eval", &format!("{flush} while true do end"), "0"]);
    assert!(stopped.is_error(), "{stopped:?}");
    assert_eq!(pipeline(&mut client, "dbsize; exists early late"), [20, 0].map(Reply::Int));
    let size = client.run(&["eval", &format!("{flush} return redis.call('dbsize')"), "0"]);
    assert_eq!(size, Reply::Int(1));
    assert_eq!(items(run(&mut cluster.client(1), "keys *")), [bulk("late")]);
}

#[test]
fn the_keyspace_lock_of_a_crashed_node_ends() {
    let mut cluster = Cluster::started(3, &["script.time_limit=60s"]);
    let [mut holder, mut other] = [0, 1].map(|node| cluster.client(node));
    holder.send(&["eval", "redis.call('keys', 'k*') while true do end", "0"]).unwrap();
    let mut writers = Vec::new();
    wait_for("a write waits for the lock", || {
        let mut writer = cluster.client(1);
        writer.send(&["set", "k0", "v"]).unwrap();
        writers.push(writer);
        let waiters = cluster.nodes.iter().map(|node| node.metric("chickadee_lock_waiters", ""));
        (waiters.sum::<f64>() > 0.0).then_some(())
    });
    assert_eq!(other.run(&["set", "unlocked", "v"]), ok());
    cluster.nodes[0].kill();
    let transaction = ["eval", "return redis.call('mset', 'k0', 1, 'k1', 1, 'k2', 1)", "0"];
    wait_for("the lock has ended", || (other.run(&transaction) == ok()).then_some(()));
}

#[test]
fn a_large_transaction_is_atomic_or_refused() {
    let cluster = Cluster::started(3, &[]);
    let write = |client: &mut Client, node, _| {
        if node == 0 {
            run(client, "multi");
            run(client, &format!("mset {}", keys(40_000, "v")));
            run(client, "set last v; exec");
        }
    };
    race(&cluster, 1, write, |client| {
        let found = run(client, "exists k0 k20000 k39999 last");
        assert!(matches!(found, Reply::Int(0 | 4)), "{found:?}");
    });
    let mut client = cluster.client(0);
    pipeline(&mut client, &format!("multi; del last; mset {}", keys(200_001, "new")));
    let refusal = client.run(&["exec"]);
    assert!(format!("{refusal:?}").contains("pipeline"), "{refusal:?}");
    assert_eq!(items(run(&mut client, "mget k0 last")), [bulk("v"), bulk("v")]);
}

#[test]
fn workers_that_pass_the_same_empty_queues_do_not_wait_for_each_other() {
    let cluster = Cluster::started(3, &[]);
    run(&mut cluster.client(0), &format!("rpush low {}", keys(2_400, "")));
    thread::scope(|scope| {
        for mut worker in (0..24).map(|number| cluster.client(number % 3)) {
            scope.spawn(move || {
                for _ in 0..100 {
                    assert_eq!(items(run(&mut worker, "brpop high medium low 0"))[0], bulk("low"));
                }
            });
        }
    });
    let waits =
        cluster.nodes.iter().map(|node| node.metric("chickadee_lock_waits_total", "served"));
    assert!(waits.sum::<f64>() < 1.0);
}
