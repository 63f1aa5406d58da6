//! The features that job queues rely on: pipelined and contending programs, and their messages.

use std::collections::BTreeSet;

use crate::support::Cluster;
use crate::support::resp::{Client, Reply, bulk, commands, ok};

const CLIENTS: usize = 6;
const ROUNDS: usize = 30;

fn cluster() -> Cluster {
    Cluster::started(
        3,
        &["node.threads=2", "script.time_limit=1m", "peer.call_timeout=2s", "client.op_timeout=8s"],
    )
}

/// Runs `round` repeatedly on several connections at once, each time with another number.
fn contend(cluster: &Cluster, round: impl Fn(&mut Client, usize) + Sync) {
    std::thread::scope(|scope| {
        for number in 0..CLIENTS {
            let mut client = cluster.client(number % 3);
            let round = &round;
            scope
                .spawn(move || (0..ROUNDS).for_each(|it| round(&mut client, number * ROUNDS + it)));
        }
    });
}

fn items(reply: Reply) -> Vec<Reply> {
    let items = if let Reply::Array(Some(items)) = reply { Ok(items) } else { Err(reply) };
    items.expect("an array")
}

fn messages(listener: &mut Client, count: usize) -> Vec<Reply> {
    (0..count).map(|_| items(listener.receive().expect("a message")).remove(2)).collect()
}

#[test]
fn a_pipeline_commits_in_groups_and_keeps_its_order_on_undeclared_keys() {
    let cluster = cluster();
    let mut listener = cluster.client(2);
    listener.run(&["subscribe", "news"]);
    let script = "for _ = 1, ARGV[1] do end redis.call('set', KEYS[1], 1)
        local n = redis.call('incr', 'hidden') redis.call('publish', 'news', n) return n";
    let mut pipeline = Vec::new();
    let mut expected = Vec::new();
    let mut published = Vec::new();
    for round in 0..60 {
        let work = if round % 25 == 7 { 300_000 } else { 0 };
        pipeline.extend(commands(&format!(
            "eval|{script}|1|k{round}|{work};incr|hidden;multi;incr|hidden;exec;publish|news|end"
        )));
        let [first, second, third] = [1, 2, 3].map(|it| Reply::Int(3 * round + it));
        expected.extend([first, second, ok(), Reply::Simple("QUEUED".into())]);
        expected.extend([Reply::Array(Some(vec![third])), Reply::Int(1)]);
        published.extend([bulk(&(3 * round + 1).to_string()), bulk("end")]);
    }
    assert_eq!(cluster.client(0).pipeline(&pipeline), expected);
    assert_eq!(messages(&mut listener, published.len()), published);
    assert!(cluster.nodes[0].metric("chickadee_transactions_grouped_total", "") > 0.0);
}

#[test]
fn pipelined_moves_between_slots_commit_in_groups_and_in_order() {
    let cluster = cluster();
    for node in 0..3 {
        let mut pipeline = Vec::new();
        let mut expected = Vec::new();
        for job in 1..=40 {
            pipeline.extend(commands(&format!("lpush|wait|{job}")));
            expected.push(Reply::Int(job));
        }
        for job in 1..=40 {
            pipeline.extend(commands("rpoplpush|wait|active;llen|active"));
            expected.extend([bulk(&job.to_string()), Reply::Int(job)]);
        }
        pipeline.extend(commands("del|wait|active"));
        expected.push(Reply::Int(1));
        assert_eq!(cluster.client(node).pipeline(&pipeline), expected);
        assert!(cluster.nodes[node].metric("chickadee_transactions_grouped_total", "") > 0.0);
    }
}

#[test]
fn pipelined_commands_over_two_slots_commit_in_groups() {
    let cluster = cluster();
    let grouped = || cluster.nodes[0].metric("chickadee_transactions_grouped_total", "");
    let mut client = cluster.client(0);
    let push = format!("rpush|b{}", "|x".repeat(100));
    let popped = Reply::Array(Some(vec![bulk("b"), Reply::Array(Some(vec![bulk("x")]))]));
    for (setup, pair, reply) in [
        ("set|a|1", "rename|a|b;rename|b|a", ok()),
        (&*push, "lmpop|2|a|b|left;lmpop|2|a|b|right", popped),
        ("set|a|1", "copy|a|b|replace;copy|b|a|replace", Reply::Int(1)),
        ("sadd|a|1|2", "sunionstore|b|a;sunionstore|a|b", Reply::Int(2)),
    ] {
        client.pipeline(&commands(&format!("del|a|b;{setup}")));
        let before = grouped();
        assert_eq!(client.pipeline(&commands(&[pair; 50].join(";"))), vec![reply; 100], "{pair}");
        // The last command of a batch may be left to run alone.
        let count = grouped() - before;
        assert!(count >= 90.0, "only {count} were grouped of {pair}");
    }
}

#[test]
fn a_watch_sees_the_earlier_writes_of_its_group() {
    let cluster = cluster();
    contend(&cluster, |client, _| {
        let seen = client.pipeline(&commands("watch|log;llen|log"))[1].int().unwrap();
        let replies = client.pipeline(&commands("multi;rpush|log|x;incr|count;exec"));
        if let Reply::Array(Some(replies)) = &replies[3] {
            assert_eq!(*replies, [seen + 1; 2].map(Reply::Int));
        }
    });
}

#[test]
fn messages_arrive_in_the_order_of_their_commits() {
    let cluster = cluster();
    let mut listeners = [0, 1, 2].map(|node| cluster.client(node));
    for listener in &mut listeners {
        listener.run(&["subscribe", "news"]);
    }
    let script = "redis.call('rpush', KEYS[1], ARGV[1]) redis.call('publish', 'news', ARGV[1])";
    contend(&cluster, |client, id| {
        client.pipeline(&commands(&match id % 4 {
            0 => format!("eval|{script}|1|log|{id}"),
            1 => format!("eval|{script}|2|log|other|{id}"),
            2 => format!("multi;rpush|log|{id};publish|news|{id};exec"),
            _ => format!("multi;rpush|log|{id};publish|news|{id};incr|other;exec"),
        }));
    });
    let log = items(cluster.client(0).run(&["lrange", "log", "0", "-1"]));
    for listener in &mut listeners {
        assert_eq!(messages(listener, CLIENTS * ROUNDS), log);
    }
}

#[test]
fn programs_count_the_subscribers_of_all_nodes() {
    let cluster = cluster();
    let mut listeners = [1, 2].map(|node| cluster.client(node));
    listeners[0].run(&["subscribe", "news"]);
    listeners[1].run(&["psubscribe", "n*"]);
    let script = "return {redis.call('publish', 'news', 1), redis.call('pubsub', 'numpat'),
        redis.call('pubsub', 'numsub', 'news')[2], #redis.call('pubsub', 'channels')}";
    let mut client = cluster.client(0);
    for keys in ["0", "1|a", "1|b", "1|c", "2|a|b"] {
        let reply = client.pipeline(&commands(&format!("eval|{script}|{keys}"))).remove(0);
        assert_eq!(items(reply), [2, 1, 1, 1].map(Reply::Int), "{keys}");
    }
    let reply = client.pipeline(&commands("multi;publish|news|2;incr|a;exec")).remove(3);
    assert_eq!(items(reply), [2, 1].map(Reply::Int));
    assert_eq!(messages(&mut listeners[0], 6), ["1", "1", "1", "1", "1", "2"].map(bulk));
}

#[test]
fn scripts_on_one_key_see_different_times_and_may_name_keys_by_them() {
    let cluster = cluster();
    let now = "local now = table.concat(redis.call('time'), '.')";
    for keys in ["1|one", "2|two|other"] {
        let add = commands(&format!("eval|{now} return redis.call('sadd', KEYS[1], now)|{keys}"));
        contend(&cluster, |client, _| assert_eq!(client.pipeline(&add), [Reply::Int(1)]));
    }
    let script = format!("{now} return redis.call('incr', now)");
    assert_eq!(cluster.client(0).run(&["eval", &script, "2", "a", "b"]), Reply::Int(1));
}

#[test]
fn repeated_keys_commands_see_the_writes_of_their_script_without_committing_them() {
    let cluster = cluster();
    let mut client = cluster.client(0);
    client.run(&["mset", "w:7:old", "1", "w:40:old", "1", "w:50:old", "1"]);
    let script = "local found = {}
        for i = 1, 200 do
            redis.call('set', 'w:' .. i .. ':new', 1)
            if i == 50 then redis.call('del', 'w:50:old') end
            for _, name in ipairs(redis.call('keys', 'w:' .. i .. ':???')) do
                found[#found + 1] = name
            end
        end
        return found";
    let found: BTreeSet<_> =
        items(client.run(&["eval", script, "0"])).iter().filter_map(Reply::text).collect();
    let old = ["w:7:old", "w:40:old"].map(str::to_owned);
    assert_eq!(found, (1..=200).map(|it| format!("w:{it}:new")).chain(old).collect());
}

#[test]
fn the_first_round_locks_the_undeclared_keys_that_a_script_keeps_using() {
    let cluster = cluster();
    let mut client = cluster.client(0);
    for count in 1..=20 {
        let reply = client.run(&["eval", "return redis.call('incr', 'hidden')", "2", "a", "b"]);
        assert_eq!(reply, Reply::Int(count));
    }
    assert!(cluster.nodes[0].metric("chickadee_transaction_reruns_total", "") <= 2.0);
}

#[test]
fn a_pipelined_transaction_returns_a_large_reply() {
    let cluster = Cluster::started(2, &[]);
    let mut client = cluster.client(0);
    let item = "i".repeat(4_096);
    for length in 1..=400 {
        assert_eq!(client.run(&["RPUSH", "list", &item]), Reply::Int(length));
    }
    client
        .send_raw("MULTI\r\nLRANGE list 0 -1\r\nINCR n\r\nEXEC\r\n".repeat(8).as_bytes())
        .unwrap();
    for _ in 0..8 {
        let [.., executed] = [(); 4].map(|()| client.receive().unwrap());
        assert_eq!(items(items(executed).remove(0)).len(), 400);
    }
}

#[test]
fn a_script_with_a_thousand_undeclared_keys_runs_twice() {
    let cluster = cluster();
    let script = "local n = 0 for i = 1, 1000 do n = n + redis.call('incr', 'k' .. i) end return n";
    assert_eq!(cluster.client(0).run(&["eval", script, "2", "a", "b"]), Reply::Int(1_000));
    let count = |name| cluster.nodes[0].metric(name, "");
    assert!(count("chickadee_transaction_reruns_total") <= 1.0);
}

#[test]
fn wide_readers_see_all_of_a_wide_write_or_none() {
    let script = "local first = redis.call('get', 'k1') for i = 1, 100 do \
                  if redis.call('get', 'k' .. i) ~= first then return 'torn' end \
                  if ARGV[1] == '0' then redis.call('incr', 'k' .. i) end end return 'whole'";
    for cluster in [Cluster::started(1, &["node.threads=2"]), cluster()] {
        std::thread::scope(|scope| {
            for number in 0..CLIENTS {
                let mut client = cluster.client(number % cluster.nodes.len());
                scope.spawn(move || {
                    for round in number..number + 8 {
                        let turn = (round % 4).to_string();
                        assert_eq!(client.run(&["eval", script, "0", &turn]), bulk("whole"));
                    }
                });
            }
        });
        assert_eq!(cluster.client(0).run(&["get", "k100"]), bulk("12"));
    }
}
