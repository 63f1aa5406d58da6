//! A full cache keeps the keys that are in use, and those that its settings exempt from eviction.

#![expect(clippy::unwrap_used, reason = "a test that cannot set up has failed")]

use std::io::Write as _;
use std::ops::Range;

use crate::support::resp::{Client, Reply, bulk, commands, ok};
use crate::support::{Cluster, Node, wait_for};

/// Sets keys of 5,000 bytes, with an expiry if `ttl` is given. Returns how many were accepted.
fn fill(client: &mut Client, prefix: &str, numbers: Range<usize>, ttl: Option<u32>) -> usize {
    let value = "x".repeat(5_000);
    let mut accepted = 0;
    let ttl = ttl.map_or_else(String::new, |seconds| format!(" EX {seconds}"));
    for batch in numbers.collect::<Vec<_>>().chunks(50) {
        let mut pipeline = Vec::new();
        for number in batch {
            write!(pipeline, "SET {prefix}{number} {value}{ttl}\r\n").unwrap();
        }
        client.send_raw(&pipeline).unwrap();
        for _ in batch {
            let reply = client.receive().unwrap();
            assert!(reply == ok() || is_oom(&reply), "{reply:?}");
            accepted += usize::from(reply == ok());
        }
    }
    accepted
}

fn is_oom(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(text) if text.starts_with("OOM"))
}

fn count(client: &mut Client, prefix: &str, numbers: Range<usize>) -> usize {
    numbers.filter(|it| client.run(&["EXISTS", &format!("{prefix}{it}")]) == Reply::Int(1)).count()
}

fn wait_verdict(node: &Node, part: &str, words: &str) {
    wait_for(words, || node.status()?["verdict"][part].as_str()?.contains(words).then_some(()));
}

/// Each value grows to twice one store shard's share of the memory budget. Meanwhile the test keeps
/// the cache full with keys that it never reads.
#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn values_of_all_types_grow_in_a_full_cache_and_reach_their_replicas() {
    let mut cluster = Cluster::with_senior_second(&["memory.limit=32MiB"]);
    let mut client = cluster.client(0);
    assert_eq!(fill(&mut client, "cold:", 0..8_000, None), 8_000);
    let lengths = |client: &mut Client| {
        [("LLEN", "l"), ("HLEN", "h"), ("SCARD", "s"), ("ZCARD", "z"), ("XLEN", "x")]
            .map(|(command, key)| client.run(&[command, key]))
    };
    for round in 1..=100 {
        let item = format!("{round:020000}");
        let commands: [&[&str]; 6] = [
            &["RPUSH", "l", &item],
            &["HSET", "h", &round.to_string(), &item],
            &["SADD", "s", &item],
            &["ZADD", "z", "1", &item],
            &["XADD", "x", "*", "f", &item],
            &["APPEND", "a", &item],
        ];
        assert!(commands.iter().all(|command| !client.run(command).is_error()));
        assert_eq!(lengths(&mut client), [round; 5].map(Reply::Int));
        assert_eq!(client.run(&["STRLEN", "a"]), Reply::Int(round * 20_000));
        assert_eq!(fill(&mut client, &format!("cold:{round}:"), 0..50, None), 50);
    }
    wait_verdict(&cluster.nodes[0], "cost", "Keys without an expiry are being evicted");
    cluster.nodes[0].kill();
    let mut client = cluster.client(1);
    wait_for("the other node has all values whole", || {
        let is_whole = lengths(&mut client) == [100; 5].map(Reply::Int)
            && client.run(&["STRLEN", "a"]) == Reply::Int(2_000_000);
        is_whole.then_some(())
    });
}

#[test]
fn a_transaction_evicts_none_of_its_keys_and_a_value_can_take_most_of_the_budget() {
    let cluster = Cluster::started(1, &["memory.limit=16MiB"]);
    let mut client = cluster.client(0);
    let large = "v".repeat(10 << 20);
    assert_eq!(client.run(&["SET", "{t}oldest", "unread"]), ok());
    assert_eq!(fill(&mut client, "cold:", 0..2_500, None), 2_500);
    assert_eq!(client.run(&["MULTI"]), ok());
    assert!(!client.run(&["SET", "{t}large", &large]).is_error());
    assert!(!client.run(&["GET", "{t}oldest"]).is_error());
    assert_eq!(client.run(&["EXEC"]), Reply::Array(Some(vec![ok(), bulk("unread")])));
    assert_eq!(client.run(&["SET", "{t}large", &large]), ok(), "the old value makes room");
    // This frees more than the store's reserve, which leaves the background eviction nothing to do.
    assert_eq!(client.run(&["SET", "spare", &large[..2 << 20]]), ok());
    assert_eq!(client.run(&["DEL", "spare"]), Reply::Int(1));
    let keys = client.run(&["DBSIZE"]);
    assert!(is_oom(&client.run(&["APPEND", "{t}large", &large])));
    assert_eq!(client.run(&["STRLEN", "{t}large"]), Reply::Int(10 << 20));
    assert_eq!(client.run(&["DBSIZE"]), keys, "nothing is evicted in vain");
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn evict_volatile_keeps_keys_without_an_expiry_through_a_restart() {
    let mut cluster = Cluster::started(1, &["memory.limit=16MiB", "memory.policy=evict-volatile"]);
    let mut client = cluster.client(0);
    let info = client.run(&["INFO", "memory"]).text().unwrap();
    assert!(info.contains("maxmemory_policy:volatile-lru\r\n"), "{info}");
    let policy = Reply::Array(Some(vec![bulk("maxmemory-policy"), bulk("volatile-lru")]));
    assert_eq!(client.run(&["CONFIG", "GET", "maxmemory-policy"]), policy);
    assert_eq!(fill(&mut client, "job:", 0..1_000, None), 1_000);
    assert_eq!(fill(&mut client, "page:", 0..6_000, Some(3_600)), 6_000);
    let jobs = 1_000 + fill(&mut client, "job:", 1_000..4_000, None);
    assert!((2_800..3_400).contains(&jobs), "{jobs}");
    assert_eq!(count(&mut client, "page:", 0..6_000), 0);
    wait_verdict(&cluster.nodes[0], "said", "Writes are refused");
    assert_eq!(cluster.nodes[0].terminate(), Some(0));
    cluster.nodes[0].start();
    cluster.wait_settled(1);
    assert_eq!(count(&mut cluster.client(0), "job:", 0..4_000), jobs);
}

/// The first node has half the memory, so it decides how many keys stay.
#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn protected_keys_stay_at_a_replica_that_is_too_small() {
    let mut cluster = Cluster::new(&["memory.protect=session:,bull:"]);
    cluster.add(&["memory.limit=16MiB"]);
    cluster.add(&["memory.limit=32MiB"]);
    cluster.wait_settled(2);
    let mut client = cluster.client(1);
    assert_eq!(fill(&mut client, "session:", 0..500, Some(3_600)), 500);
    assert_eq!(fill(&mut client, "bull:", 0..500, None), 500);
    assert_eq!(fill(&mut client, "page:", 0..12_000, None), 12_000);
    cluster.nodes[1].kill();
    let mut client = cluster.client(0);
    wait_for("the small node has all protected keys", || {
        let kept = count(&mut client, "session:", 0..500) + count(&mut client, "bull:", 0..500);
        (kept == 1_000).then_some(())
    });
}

#[test]
fn a_collection_can_be_renamed_while_writes_are_refused() {
    let cluster = Cluster::started(1, &["memory.limit=16MiB", "memory.policy=evict-volatile"]);
    let mut client = cluster.client(0);
    assert_eq!(client.run(&["RPUSH", "{t}old", &"v".repeat(500_000)]), Reply::Int(1));
    assert!(fill(&mut client, "job:", 0..4_000, None) < 4_000);
    assert_eq!(client.run(&["RENAME", "{t}old", "{t}new"]), ok());
    assert_eq!(client.run(&["LLEN", "{t}new"]), Reply::Int(1));
}

/// Reads the keys `hot:0` to `hot:<keys>`, and returns the number of hits.
fn read_hot(client: &mut Client, keys: usize) -> usize {
    (0..keys).filter(|it| client.run(&["GET", &format!("hot:{it}")]).text().is_some()).count()
}

/// Overfills a cache with keys that nobody reads, while `hot` keys are in use.
fn fill_around_hot_keys(client: &mut Client, hot: usize) {
    assert_eq!(fill(client, "hot:", 0..hot, None), hot);
    for round in 0..10 {
        assert_eq!(read_hot(client, hot), hot, "round {round}");
        assert_eq!(fill(client, "cold:", round * 800..(round + 1) * 800, None), 800);
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn every_key_has_two_copies_though_one_node_has_less_memory() {
    let mut cluster = Cluster::new(&[]);
    for limit in ["memory.limit=48MiB", "memory.limit=48MiB", "memory.limit=16MiB"] {
        cluster.add(&[limit]);
    }
    cluster.wait_settled(3);
    let mut client = cluster.client(0);
    fill_around_hot_keys(&mut client, 500);
    wait_verdict(&cluster.nodes[0], "advice", "set `node.weight` to 3 on");
    wait_for("two copies of each key, within the limit", || {
        let figure = |node: &Node, name| node.status()?["store"][name].as_i64();
        let copies: i64 = cluster.nodes.iter().filter_map(|node| figure(node, "keys")).sum();
        let fits = figure(&cluster.nodes[2], "used_bytes")? <= 16 << 20;
        (fits && copies == 2 * client.run(&["DBSIZE"]).int()?).then_some(())
    });
    cluster.nodes[1].kill();
    wait_for("all keys in use", || (count(&mut client, "hot:", 0..500) == 500).then_some(()));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn the_keys_in_use_survive_a_leave_and_a_join_in_a_full_cache() {
    let mut cluster = Cluster::started(3, &["memory.limit=16MiB"]);
    let mut client = cluster.client(0);
    fill_around_hot_keys(&mut client, 500);
    assert!(cluster.nodes[2].cli(&["leave"]).status.success());
    cluster.wait_agreed(&[0, 1], 2);
    assert_eq!(count(&mut client, "hot:", 0..500), 500);
    let new = cluster.add(&[]);
    cluster.wait_agreed(&[0, 1, new], 3);
    assert_eq!(fill(&mut client, "later:", 0..6_000, None), 6_000);
    let kept = count(&mut client, "hot:", 0..500);
    assert!(kept >= 475, "{kept}");
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn deletions_evict_nothing_while_a_node_is_away_and_reach_it_afterwards() {
    let mut cluster = Cluster::started(2, &["memory.limit=16MiB"]);
    let mut client = cluster.client(0);
    assert_eq!(fill(&mut client, "session:", 0..1_600, None), 1_600);
    assert_eq!(cluster.nodes[1].terminate(), Some(0));
    let mut delete = |keys: &mut dyn Iterator<Item = String>| {
        client.run(&["DEL".to_owned()].into_iter().chain(keys).collect::<Vec<_>>())
    };
    assert_eq!(delete(&mut (0..100).map(|it| format!("session:{it}"))), Reply::Int(100));
    for round in 0..200 {
        assert_eq!(delete(&mut (0..500).map(|it| format!("{round}:{it:0200}"))), Reply::Int(0));
    }
    cluster.nodes[1].start();
    cluster.wait_settled(2);
    assert_eq!(cluster.nodes[0].terminate(), Some(0));
    let mut client = cluster.client(1);
    assert_eq!(count(&mut client, "session:", 0..100), 0);
    assert_eq!(count(&mut client, "session:", 100..1_600), 1_500);
}

/// Returns a node that refuses writes, with 500 jobs in the list `q`.
fn full_node() -> (Cluster, Client) {
    let cluster = Cluster::started(1, &["memory.limit=8MiB", "memory.policy=refuse"]);
    let mut client = cluster.client(0);
    let push = |job| vec!["RPUSH".to_owned(), "q".to_owned(), format!("{job:0500}")];
    assert_eq!(client.pipeline(&(0..500).map(push).collect::<Vec<_>>())[499], Reply::Int(500));
    assert_eq!(client.run(&["SADD", "{s}from", "a", "b"]), Reply::Int(2));
    assert_eq!(client.run(&["HSET", "h", "f", "v"]), Reply::Int(1));
    assert_eq!(fill(&mut client, "kept:", 0..1_000, None), 1_000);
    assert_eq!(client.run(&["CONFIG", "SET", "maxmemory", "4194304"]), ok());
    wait_for("writes are refused", || is_oom(&client.run(&["SET", "k", "v"])).then_some(()));
    (cluster, client)
}

#[test]
fn workers_drain_a_full_node_while_producers_are_refused() {
    let (_cluster, mut client) = full_node();
    let take = "return redis.call('ZADD', KEYS[2], 1, redis.call('LPOP', KEYS[1]))";
    let add = "redis.call('ZREM', KEYS[2], 'absent') redis.call('RPUSH', KEYS[1], 'job')";
    for reserved in ["{q}:reserved", "q:reserved"] {
        // A pipeline's programs over several slots share a write buffer, but not the overdraft.
        let eval = |script| vec!["EVAL", script, "2", "q", reserved];
        let replies = client.pipeline(&[take, add, take, add].map(eval));
        assert!(
            replies.chunks(2).all(|it| it[0] == Reply::Int(1) && is_oom(&it[1])),
            "{replies:?}"
        );
        let multi = [vec!["MULTI"], eval(take), vec!["RPUSH", "q", "job"], vec!["EXEC"]];
        assert!(is_oom(&client.pipeline(&multi)[3]));
    }
    let activate = "redis.call('RPOPLPUSH', 'q', 'active') return redis.call('SET', 'lock', 1)";
    assert_eq!(client.run(&["EVAL", activate, "3", "q", "active", "lock"]), ok());
    assert_eq!(client.run(&["LLEN", "q"]), Reply::Int(495));
    assert_eq!(client.run(&["SMOVE", "{s}from", "{s}to", "a"]), Reply::Int(1));
    for key in ["q", "{s}to", "kept:0"] {
        assert_eq!(client.run(&["EXPIRE", key, "3600"]), Reply::Int(1), "{key}");
    }
}

#[test]
fn scripts_exceed_the_memory_limit_by_a_bounded_amount() {
    let (_cluster, mut client) = full_node();
    let set = "return redis.call('SET', 'k', 'v')";
    assert_eq!(client.run(&["EVAL", &format!("#!lua flags=allow-oom\n{set}"), "1", "k"]), ok());
    let library = format!(
        "#!lua name=l\nredis.register_function{{function_name='f', flags={{'allow-oom'}}, \
         callback=function() {set} end}}"
    );
    assert_eq!(client.run(&["FUNCTION", "LOAD", &library]), bulk("l"));
    assert_eq!(client.run(&["FCALL", "f", "1", "k"]), ok());
    let leak = "redis.call('LPOP', 'q') return redis.call('SET', KEYS[1], string.rep('v', 5e4))";
    let refused = (0..20).find(|key| is_oom(&client.run(&["EVAL", leak, "1", &key.to_string()])));
    assert!(refused.is_some_and(|count| (5..=13).contains(&count)), "{refused:?}");
}

#[test]
fn a_full_cache_keeps_keys_that_only_get_refused_writes() {
    let cluster = Cluster::started(1, &["memory.limit=8MiB"]);
    let mut client = cluster.client(0);
    let claims = [vec!["SETNX", "lock", "owner"], vec!["SADD", "seen", "id"]];
    assert_eq!(client.pipeline(&claims), [1, 1].map(Reply::Int));
    for round in 0..50 {
        assert_eq!(fill(&mut client, &format!("cold:{round}:"), 0..100, None), 100);
        assert_eq!(client.pipeline(&claims), [0, 0].map(Reply::Int), "round {round}");
    }
}

#[test]
fn a_full_node_expires_fields_and_lets_a_script_catch_its_refusal() {
    let (_cluster, mut client) = full_node();
    let expire = ["HEXPIRE", "h", "3600", "FIELDS", "1", "f"];
    assert_eq!(client.run(&expire), Reply::Array(Some(vec![Reply::Int(1)])));
    let catch = "local code = (redis.pcall('SET', KEYS[2], 1).err or ''):sub(1, 3) \
                 redis.call('LPOP', KEYS[1]) return code";
    let half = "redis.call('EXPIRE', KEYS[1], 3600) redis.call('SET', KEYS[2], 1)";
    for key in ["{q}new", "new"] {
        let mut eval = |script: &str| client.run(&["EVAL", script, "2", "q", key]);
        assert_eq!(eval(catch), bulk("OOM"), "{key}");
        assert_eq!(eval(&format!("for i = 1, 2e5 do end {catch}")), bulk("OOM"), "{key}");
        assert!(is_oom(&eval(&format!("#!lua\n{catch}"))) && is_oom(&eval(half)), "{key}");
        assert_eq!(client.run(&["EXISTS", key]), Reply::Int(0));
    }
    assert_eq!(["LLEN", "TTL"].map(|it| client.run(&[it, "q"])), [496, -1].map(Reply::Int));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn jobs_and_locks_outlast_older_pages_after_a_restart_and_a_failover() {
    let mut cluster = Cluster::started(2, &["memory.limit=8MiB"]);
    let mut client = cluster.client(0);
    assert_eq!(fill(&mut client, "old:", 0..2_000, None), 2_000);
    let units = [
        "hset|job:0:#|mail|ada",
        "set|job:1:#|owner|nx|ex|600",
        "incr|job:2:#",
        "multi;set|job:3:#|mail;exec",
    ];
    for (unit, number) in units.iter().flat_map(|unit| (0..30).map(move |it| (unit, it))) {
        let replies = client.pipeline(&commands(&unit.replace('#', &number.to_string())));
        assert!(!replies.iter().any(Reply::is_error), "{unit}: {replies:?}");
    }
    let check = |client: &mut Client, stage: &str| {
        assert_eq!(fill(client, stage, 0..2_000, None), 2_000);
        let kept = [0, 1, 2, 3].map(|unit| count(client, &format!("job:{unit}:"), 0..30));
        assert_eq!(kept, [30; 4], "{stage}");
    };
    check(&mut client, "running");
    for node in &mut cluster.nodes {
        assert_eq!(node.terminate(), Some(0));
    }
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_settled(2);
    check(&mut cluster.client(0), "restarted");
    // The node that has stopped last is the senior voter.
    cluster.nodes[0].kill();
    let mut client = cluster.client(1);
    wait_for("the other node serves all slots", || {
        (0..50).all(|it| client.run(&["SET", &it.to_string(), "v"]) == ok()).then_some(())
    });
    check(&mut client, "alone");
}
