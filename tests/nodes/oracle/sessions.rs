//! Several connections that affect each other, compared with Redis 8: `WATCH`, blocking commands,
//! client-side caching, `MONITOR` and the statistics.

use std::collections::BTreeSet;
use std::io::Write;
use std::net::SocketAddr;

use super::{Pair, Side, request, words};
use crate::support::servers::Server;
use crate::support::wait_for;

/// Hash tags for the keys of a scenario. With two nodes, the node that the clients connect to is
/// the primary of only some of them.
const TAGS: [&str; 6] = ["{a}", "{b}", "{c}", "{d}", "{e}", "{f}"];

fn ask(side: &mut Side, line: &str) -> String {
    String::from_utf8(side.ask(&request(&words(line)), 1)).unwrap()
}

/// Plays a scenario on three new connections, and returns the recorded replies in order.
///
/// Steps are separated by `;` or a line break, and begin with a connection: `a`, `b` or `c`. Then
/// `:` runs a command and records the reply, `?` runs it and ignores the reply, `&` only sends it,
/// `~` sends it and waits until it blocks, and `<` records the next reply or pushed message. `|`
/// joins commands into one write to the socket. `$id` stands for the client id of `b`.
fn play(address: SocketAddr, scenario: &str) -> Vec<String> {
    let mut sides = [address; 3].map(Side::connect);
    let mut observer = Side::connect(address);
    let id = ask(&mut sides[1], "client id");
    let scenario = scenario.replace("$id", id.trim_matches([':', '\r', '\n']));
    let mut received = Vec::new();
    for step in scenario.split([';', '\n']).map(str::trim) {
        let (side, how) = (&mut sides[usize::from(step.as_bytes()[0] - b'a')], &step[1..2]);
        let commands = step[2..].trim().split(" | ").filter(|line| !line.is_empty());
        let bytes: Vec<u8> = commands.flat_map(|line| request(&words(line))).collect();
        side.stream.write_all(&bytes).unwrap();
        match how {
            ":" | "<" => received.push(side.ask(b"", 1).escape_ascii().to_string()),
            "?" => drop(side.ask(b"", 1)),
            "~" => wait_for("the client blocks", || {
                ask(&mut observer, "info clients").contains("blocked_clients:1").then_some(())
            }),
            _ => {}
        }
    }
    received
}

/// Checks that Chickadee and Redis give the same replies in a scenario. It is played once for each
/// hash tag, which replaces `#`.
fn compare(pair: &Pair, scenario: &str) {
    for tag in TAGS {
        let scenario = scenario.replace('#', tag);
        let [chickadee, redis] = pair.addresses.map(|address| play(address, &scenario));
        assert_eq!(chickadee, redis, "{scenario}");
    }
}

#[test]
fn writes_that_change_nothing_abort_the_same_transactions() {
    let Some(pair) = Pair::against(Server::Redis8, 2) else { return };
    for (setup, writes) in [
        ("hset #k a 1", "hset #k a 1,hincrby #k a 0,hsetnx #k a 1,hdel #k b"),
        ("rpush #k a", "lset #k 0 a,ltrim #k 0 -1,lrem #k 0 b"),
        ("set #k 1", "setbit #k 0 0,setbit #k 9 0,bitfield #k incrby u8 0 0,bitfield #k get I8 0"),
        ("xgroup create #k g 0 mkstream", "xgroup createconsumer #k g c,xsetid #k 5,xadd #k 1 a b"),
        ("xadd #k 1 a b", "xdelex #k ids 1 1,xdelex #k ids 1 2"),
        ("zadd #k inf a", "zadd #k inf a,zinter 2 #k #k weights 1 0 withscores"),
    ] {
        for write in writes.split(',') {
            let watched = format!("a: del #k; a: {setup}; a: watch #k");
            compare(&pair, &format!("{watched}; b: {write}; a: multi; a: type #k; a: exec"));
        }
    }
}

#[test]
fn a_watched_key_that_stays_missing_has_not_changed() {
    let Some(pair) = Pair::against(Server::Redis8, 2) else { return };
    for change in [
        "b: del #k",
        "b: del #k; b: getdel #k; b: sunionstore #k #none",
        "b: set #k 1; b: del #k",
        "b: del #k; b: set #k 1; b: del #k; b: del #k",
        "b: set #k 1",
        "b: set #k 1 exat 1",
        "b: set #k 1; b: flushdb",
        "b: set #k 1; b: flushall; c: watch #k",
        "b: del #k; b: set #l 1; b: flushall",
    ] {
        // The second transaction spans slots.
        for commands in ["a: incr #n", "a: incr #n; a: incr other"] {
            let watch = "a: del #k; a: watch #k";
            compare(&pair, &format!("{watch}; {change}; a: multi; {commands}; a: exec"));
        }
    }
    let flush = "a: del k; a: watch k; b: flushall; a: multi; a: ping; a: exec
                 a: set k 1; a: watch k; b: flushall; a: multi; a: ping; a: exec";
    let [chickadee, redis] = pair.addresses.map(|address| play(address, flush));
    assert_eq!(chickadee, redis);
}

/// A single attempt may fail for two reasons, so the test retries. `INFO` counts a client as
/// blocked just before the primary has put it in the wait queue. And the item is reserved for a
/// woken client only briefly, so a slow client can lose it to the non-blocking pop.
#[test]
fn a_pop_leaves_a_blocked_client_its_item() {
    let Some(pair) = Pair::against(Server::Redis8, 2) else { return };
    for tag in TAGS {
        for scenario in [
            "a~ blpop # 1; b& rpush # x y | lpop # | rpush # z; b<; b<; b<; a<; b: lpop #",
            "a~ bzpopmin # 1; b& zadd # 1 x | zpopmin #; b<; b<; a<",
        ] {
            let scenario = format!("c? del #; {scenario}").replace('#', tag);
            let redis = play(pair.addresses[1], &scenario);
            wait_for(&scenario, || (play(pair.addresses[0], &scenario) == redis).then_some(()));
        }
    }
}

#[test]
fn a_new_consumer_blocks() {
    let Some(pair) = Pair::against(Server::Redis8, 2) else { return };
    compare(
        &pair,
        "b: xgroup create # g $ mkstream; a~ xreadgroup group g new block 0 streams # >
         b: xgroup createconsumer # g new; b: xadd # 1 f v; a<",
    );
}

/// A write to `#mark` ends each scenario. Its invalidation arrives after all earlier invalidations
/// of the slot, so an unexpected one would be received in its place.
#[test]
fn invalidations() {
    let Some(pair) = Pair::against(Server::Redis8, 2) else { return };
    // A node invalidates all keys when it begins to read the key events of another node. Wait until
    // it reads the events of all the slots, so that this does not happen during a scenario.
    let mut listener = Side::connect(pair.addresses[0]);
    let mut writer = Side::connect(pair.addresses[0]);
    ask(&mut listener, "hello 3");
    ask(&mut listener, "client tracking on bcast prefix {");
    for tag in TAGS {
        play(pair.addresses[1], &format!("c: set {tag}mark 1"));
        wait_for("the events of the slot arrive", || {
            ask(&mut writer, &format!("set {tag}mark 1"));
            String::from_utf8(listener.ask(b"", 1)).unwrap().contains(tag).then_some(())
        });
    }
    for (options, steps) in [
        ("noloop", "a: mget #k #mark; a: set #k 1; a: multi; a: incr #k; a: exec"),
        ("bcast prefix # noloop", "a: set #k 1 ex 100; a: mset #k 1 #l 2; a: del #l"),
        ("bcast prefix #", "a: set #k 1 ex 100; a<; a: mset #k 1 #l 2; a<"),
        ("optout", "a: mget #k #mark; a: set #k 2; a<; a: get #k"),
        ("optout", "a: eval return(redis.call('get',KEYS[1])) 2 #mark #k; c: set #k 3"),
        (
            "optout",
            "a: llen #to; a: get #mark; a~ blmove #from #to left left 0; c: rpush #from x; a<; a<",
        ),
    ] {
        let begin = format!("a? hello 3; a: client tracking on {options}");
        compare(&pair, &format!("{begin}; {steps}; c: set #mark 1; a<"));
    }
}

#[test]
fn a_redirect_is_broken_once_its_client_has_quit() {
    let Some(pair) = Pair::against(Server::Redis8, 1) else { return };
    let scenario =
        "b: subscribe __redis__:invalidate; a? hello 3; a: client tracking on redirect $id
                    a: get k; b: quit; a: set k 1; a<";
    for address in pair.addresses {
        let received = play(address, scenario).concat();
        assert!(received.contains("tracking-redir-broken"), "{received}");
    }
}

#[test]
fn a_monitor_sees_the_commands_of_transactions_and_scripts() {
    let Some(pair) = Pair::against(Server::Redis8, 2) else { return };
    for tag in TAGS {
        let scenario = "b: monitor; a: multi; a: set # 1; a: exec
                        a: eval redis.call('get','other')return(redis.call('incr',KEYS[1])) 1 #
                        a: eval return(redis.call('get',KEYS[1])) 1 #; b<; b<; b<; b<; b<; b<; b<; b<";
        let [chickadee, redis] = pair.addresses.map(|address| {
            let shown = |line: String| match line.split_once("] ") {
                Some((origin, command)) => format!("{} {command}", origin.ends_with("lua")),
                None => line,
            };
            play(address, &scenario.replace('#', tag)).into_iter().map(shown).collect::<Vec<_>>()
        });
        assert_eq!(chickadee, redis);
    }
}

#[test]
fn a_script_in_a_transaction_reports_its_commands() {
    let Some(pair) = Pair::against(Server::Redis8, 2) else { return };
    let multi = "a? multi; a? ttl #k; a? eval redis.call('get','#undeclared') 1 #k; a? exec";
    for tag in TAGS {
        let scenario = format!("b? monitor; {multi}; a? ping; b<; b<; b<; b<; b<");
        for address in pair.addresses {
            let shown = play(address, &scenario.replace('#', tag));
            let of_scripts: Vec<_> = shown.iter().filter(|line| line.contains("lua]")).collect();
            assert!(matches!(of_scripts[..], [line] if line.contains("undeclared")), "{shown:?}");
        }
    }
}

#[test]
fn a_key_that_a_script_in_a_transaction_reads_is_invalidated() {
    let Some(pair) = Pair::against(Server::Redis8, 2) else { return };
    compare(
        &pair,
        "b: subscribe __redis__:invalidate; a: client tracking on redirect $id
         a: multi; a: eval redis.call('get','#undeclared') 0; a: exec; c: set #undeclared 1; b<",
    );
}

#[test]
fn a_read_late_in_a_long_script_is_invalidated() {
    let Some(pair) = Pair::against(Server::Redis8, 2) else { return };
    let script = "redis.call('set','large',('x'):rep(70000))redis.call('get','undeclared')";
    let scenario = format!(
        "b? subscribe __redis__:invalidate; a? client tracking on redirect $id
         a? eval {script} 0; c? set undeclared 1; b<"
    );
    let [chickadee, redis] = pair.addresses.map(|address| play(address, &scenario).concat());
    assert!(redis.contains("undeclared"), "{redis}");
    assert!(chickadee.ends_with(r"-1\r\n"), "all keys are invalidated: {chickadee}");
}

#[test]
fn statistics_cover_the_clients_of_the_node() {
    let Some(mut pair) = Pair::against(Server::Redis8, 2) else { return };
    pair.script("config resetstat");
    compare(
        &pair,
        "a: set #k 1; a: get #k; a: get #none; a: mget #k #none other; a: exists #k #none
         a: hset #h f v; a: hget #h none; a: hmget #h x; a: sismember #none x
         a: hgetall #none; a: multi; a: get #k; a: incr #k; a: ttl #none; a: exec
         a: eval return(redis.call('mget',KEYS[1],KEYS[2])) 2 #k #none
         a: sadd #a 1; a: sadd #b 2; a: sinter #a #b; a: sunion #a #none other
         a: hgetdel #h fields 1 x; a: mget #h #k #none; a: touch #h #h; a: type #h; a: smembers #a
         a: sunionstore #d #a #none; a: copy #k #d replace; a: getset #d 2; a: getdel #d
         a: get #h; a: hgetall #k
         a: set #g 1 get; a: set #g 2 nx get; a: set #g get ex 99; a: bitfield #g get u8 0
         a: bitfield #none get u8 0; a: bitfield #g incrby u8 0 1; a: getrange #g 0 1
         a: multi; a: set #g 3 get; a: mget #g; a: eval redis.call('mget',KEYS[1]) 1 #g; a: exec
         a: multi; a: eval redis.call('mget',KEYS[1]) 1 #g; a: dbsize
         a: eval redis.call('mget',KEYS[1],'other') 1 #g; a: exec
         a: multi; a: hget #h none; a: sinter #a #b; a: del #a; a: sismember #a 1; a: exec
         a: multi; a: eval return(redis.call('exists',KEYS[1])) 1 #b; a: exec
         a: xadd #s 1 f v; a: xgroup setid #s g 0; a? eval return(redis.error_reply('MINE\\32x')) 0",
    );
    let [chickadee, redis] = [&mut pair.chickadee, &mut pair.redis].map(|side| {
        let wanted = ["keyspace_hits", "keyspace_misses", "errorstat_", "cmdstat_mget"];
        let info = ask(side, "info everything");
        let lines = info.lines().filter(|line| wanted.iter().any(|name| line.starts_with(name)));
        lines.map(|line| line.split(',').next().unwrap().to_owned()).collect::<BTreeSet<_>>()
    });
    assert_eq!(chickadee, redis);
    assert_eq!(redis.len(), 6, "{redis:?}");
}

#[test]
fn a_failed_call_is_counted_wherever_it_ran() {
    let Some(mut pair) = Pair::against(Server::Redis8, 2) else { return };
    pair.script("config resetstat");
    compare(&pair, "a: set #k x; a& incr #k | strlen #k | llen #k; a<; a<; a<; a: blpop #k 1");
    let [chickadee, redis] = [&mut pair.chickadee, &mut pair.redis].map(|side| {
        let info = ask(side, "info commandstats");
        ["incr", "strlen", "llen", "blpop"].map(|name| {
            let line = info.lines().find(|line| line.starts_with(&format!("cmdstat_{name}:")));
            let count = line.unwrap().split(',').find_map(|it| it.strip_prefix("failed_calls="));
            count.unwrap().to_owned()
        })
    });
    assert_eq!(chickadee, redis);
    assert_eq!(redis, ["6", "0", "6", "6"]);
}

#[test]
fn a_pause_of_writes_holds_what_redis_replicates() {
    let Some(pair) = Pair::against(Server::Redis8, 1) else { return };
    for (before, held) in [
        ("a: ping", "a: multi; a: get k; a: exec; a: eval_ro return(1) 0; a~ incr k"),
        ("a: ping", "a~ publish c m"),
        ("a: ping", "a~ pfcount h"),
        ("a: multi; a: incr k", "a~ exec"),
    ] {
        let scenario =
            format!("{before}; b: client pause 60000 write; {held}; b: client unpause; a<");
        let [chickadee, redis] = pair.addresses.map(|address| play(address, &scenario));
        assert_eq!(chickadee, redis, "{held}");
    }
}

#[test]
fn parameters_have_the_defaults_of_redis_and_are_set_once() {
    let Some(mut pair) = Pair::against(Server::Redis8, 1) else { return };
    pair.script(
        "config get hash-max-listpack-entries
         config get hash-max-listpack-value
         config get set-max-intset-entries
         config get set-max-listpack-entries
         config get set-max-listpack-value
         config get zset-max-listpack-entries
         config get zset-max-listpack-value
         config get replicaof
         config get slaveof
         config set slowlog-max-len 1 slowlog-max-len 2
         config get slowlog-max-len",
    );
}

#[test]
fn a_killed_client_is_gone_at_once() {
    let Some(pair) = Pair::against(Server::Redis8, 1) else { return };
    compare(&pair, "a& client kill id $id | client list id $id | client kill id $id; a<; a<; a<");
}

#[test]
fn a_client_is_described_with_the_fields_of_redis() {
    let Some(pair) = Pair::against(Server::Redis8, 1) else { return };
    let scenario = "b: client tracking on bcast; b: watch k l; b: multi; b: get k
                    a: client list id $id; a: client info";
    let [chickadee, redis] = pair.addresses.map(|address| play(address, scenario).split_off(4));
    for (chickadee, redis) in chickadee.iter().zip(&redis) {
        let same = ["flags", "multi", "watch", "cmd", "redir", "events", "omem", "db", "user"];
        assert!(!chickadee.contains("fd=-1") && chickadee.contains(" tot-mem="), "{chickadee}");
        for (name, value) in chickadee.split(' ').skip(1).filter_map(|it| it.split_once('=')) {
            let field = if same.contains(&name) {
                format!(" {name}={value} ")
            } else {
                format!(" {name}=")
            };
            assert!(redis.contains(&field), "{field}\n{chickadee}\n{redis}");
        }
    }
}
