//! Commands and replies that Redis 7.0 lacks, compared with Redis 8 and Valkey.

use chickadee_base::resp::Reply;

use super::modes::{in_each_mode, run_with};
use super::{Pair, SeededRng, Side, request, words};
use crate::support::servers::Server;
use crate::support::wait_for;

/// Compares the replies to commands that are separated by `;` or a line break.
fn compare(pair: &mut Pair, commands: &str) {
    pair.script(&commands.replace(';', "\n"));
}

/// Sends a command to one server and returns the decoded reply.
fn ask(side: &mut Side, line: &str) -> Reply {
    Reply::decode(&side.ask(&request(&words(line)), 1)).unwrap().unwrap().0
}

/// Returns the keyspace notifications that `commands` cause at a server with one node.
pub(super) fn notifications(client: &mut Side, mut listener: Side, commands: &str) -> Vec<String> {
    ask(client, "config set notify-keyspace-events KA");
    ask(&mut listener, "psubscribe __keyspace*");
    // A node starts to report events with a short delay after the subscription.
    wait_for("events are reported", || {
        ask(client, "set mark 1");
        listener.stream.set_nonblocking(true).unwrap();
        let has_event = listener.stream.peek(&mut [0]).is_ok();
        listener.stream.set_nonblocking(false).unwrap();
        has_event.then_some(())
    });
    for line in commands.split([';', '\n']).chain(["del mark"]) {
        ask(client, line.trim());
    }
    let events = std::iter::repeat_with(|| {
        let message = String::from_utf8(listener.ask(b"", 1)).unwrap();
        let lines: Vec<&str> = message.lines().collect();
        format!("{} {}", lines[6].trim_start_matches("__keyspace@0__:"), lines[8])
    });
    let events = events.take_while(|event| event != "mark del");
    let mut events: Vec<_> = events.filter(|event| event != "mark set").collect();
    // Events are ordered only within one key.
    events.sort_by_key(|event| event.split(' ').next().map(str::to_owned));
    events
}

const CONDITIONS: &str = "\
    set k v ifeq a; set k v ifne a; set k w ifeq v get; set k x ifeq v get; set k x ifne w
    set k x nx ifeq w; set k x ifeq v ifeq w; set k x ifeq a ifne b; set k x ifeq
    set k y IFEQ x ex 100; ttl k; set k v ifeq no ex 0; digest k; digest none
    set k z ifdeq abc; set none z ifdeq abc; set new z ifdne abc; set k z ifdeq 0123456789abcdef
    set k z ifdne 272b57e6d7c0a9e5; set k z ifdeq 272B57E6D7C0A9E5; get k; set e ''; digest e
    rpush l a; set l v ifeq a; set l v ifne a; digest l
    delex none; delex none foo bar; delex none foo; delex k foo bar; delex k ifeq a b
    delex l ifeq a; delex k ifeq no; delex k ifne z; delex k ifdeq abc; delex none ifne a
    delex k ifne no; delex l; delex e ifdeq 2d06800538d394c2; exists k l e";

const SEVERAL_STRINGS: &str = "\
    msetex 1 a 1; msetex 0 a 1; msetex x a 1; msetex 2 a 1 b; msetex 9223372036854775807 a 1
    msetex 2 a 2 b 2 nx; msetex 2 a 3 b 3 xx; mget a b; msetex 2 b 4 c 4 nx ex 100; ttl b; ttl c
    msetex 3 a 5 b 5 c 5 keepttl xx; ttl a; ttl b; msetex 2 b 6 b 7; ttl b; mget a b c
    msetex 1 a 1 ex 0; msetex 1 a 1 ex x; msetex 1 a 1 get; msetex 1 a 1 ifeq 1
    msetex 1 a 1 nx xx; msetex 1 a 1 ex 1 keepttl; msetex 2 a 1 z 2 pxat 1; exists a z";

const FIELDS: &str = "\
    rpush list a; hset h a 1 b 2 c 3 d 4; hgetdel h fields 2 a a; hgetdel h fields 1 z
    hgetdel none fields 2 a b; hgetdel h foo 1 a; hgetdel h fields 0 a; hgetdel h fields 2 a
    hgetdel list foo 1 a; hgetdel h fields 3 b c d; exists h
    hset h a 1 b 2 c 3 d 4; hgetex h fields 1 a; hgetex h exat 9999999999 fields 2 a z
    hexpiretime h fields 2 a b; hgetex h fields 1 a persist; hgetex h persist fields 1 a
    hgetex h ex 0 fields 2 a a; hgetex h ex -1 fields 1 b; hgetex h ex x fields 1 b
    hgetex h pxat 70368744177664 fields 1 b; hgetex h ex 1 px 1 fields 1 b; hgetex h ex 10 persist
    hgetex h keepttl fields 1 b; hgetex h fnx fields 1 b; hgetex h fields 0 b; hgetex h fields 2 b
    hgetex h fields 1 b c; hgetex h fields 1 b fields 1 c; hgetex h ex 10 fields 1
    hgetex h fields 1 b ex; hgetex list foo 1 b; hgetex none ex 10 fields 1 b
    hgetex h ex 100 fields 1 z; hgetex h pxat 1 fields 3 b c d; exists h
    hsetex h fields 1 a 1; hsetex h exat 9999999999 fields 2 a 1 b 2
    hsetex h keepttl fields 2 a 5 c 3; hexpiretime h fields 3 a b c; hsetex h fnx fields 2 a 1 z 1
    hsetex h fxx fields 2 a 1 z 1; hsetex h fxx fields 1 a 1; hexpiretime h fields 1 a
    hsetex none fxx fields 1 a 1; hsetex h fnx fxx fields 1 a 1; hsetex h persist fields 1 a 1
    hsetex h ex 1 keepttl fields 1 a 1; hsetex h fields 2 a 1 b; hsetex h fields 0 a 1
    hsetex h fields 9223372036854775807 a 1; hsetex h fields 1 a 1 b; hsetex list fields 1 a 1
    hsetex h ex 0 fields 1 a 2; hgetall h; hsetex none pxat 1 fields 1 a 1
    hsetex h pxat 1 fields 2 b 1 c 1; exists h none
    hset h a 1 b 2; hexpireat h 9999999999 fields 2 a z; hexpireat h 9999999998 gt fields 2 a b
    hpexpiretime h fields 2 a b; hpersist h fields 3 a b z; httl h fields 1 a
    hpexpire h 0 fields 1 a; hscan h 0 novalues";

const DELETIONS: &str = "\
    xadd s 1 f v; xadd s 2 f v; xadd s 3 f v; xadd s 4 f v; xadd s 5 f v; xadd s 6 f v
    xdelex s acked ids 1 6; xgroup create s g 0; xgroup create s h 0
    xreadgroup group g c count 4 streams s >; xreadgroup group h c count 2 streams s >
    xdelex none ids 2 1 x; xdelex none foo 1 1; xdelex s ids 2 1 x; xdelex s ids 0 1
    xdelex s ids 2 1; xdelex s ids 1 1 2; xdelex s acked delref ids 1 1; xdelex s ids 1 9 acked
    xdelex s acked ids 4 1 3 5 9; xdelex s ids 2 1 1; xdelex s delref ids 1 1; xpending s g
    set text v; xdelex text foo 1 1; xackdel text g ids 1 1; xackdel s none ids 2 1 x
    xackdel s g ids 2 2 x; xackdel s g acked ids 4 2 3 5 1; xackdel s h acked ids 2 2 2
    xackdel s g delref ids 2 4 5; xrange s - +; xadd s acked maxlen 1 7 f v
    xadd s delref maxlen 2 8 f v; xadd s acked acked 9 f v; xtrim s acked delref
    xtrim s limit 5; xtrim s acked limit 0; xtrim s maxlen ~; xtrim s maxlen 1 minid 1
    xadd s limit 1 * f v; xtrim s keepref maxlen 1; xrange s - +
    xreadgroup group g first streams s >; xreadgroup group g second streams s >
    xclaim s g third 0 9; xautoclaim s h fourth 0 0; xgroup create s ahead 0 entriesread 99
    xinfo groups s";

#[test]
fn commands_of_redis_8() {
    let Some(mut pair) = Pair::against(Server::Redis8, 2) else { return };
    for commands in [CONDITIONS, SEVERAL_STRINGS, FIELDS, DELETIONS] {
        compare(&mut pair, "flushall");
        compare(&mut pair, commands);
    }
    for name in ["delex", "digest", "msetex", "hgetex", "hsetex", "hgetdel", "xdelex", "xackdel"] {
        let [chickadee, redis] = pair.replies(&[b"command", b"info", name.as_bytes()]).map(|it| {
            let Reply::Array(mut commands) = it else { panic!("{name}") };
            let Reply::Array(fields) = commands.remove(0) else { panic!("{name}") };
            fields
        });
        assert_eq!(chickadee[..8], redis[..8]);
    }
    for request in "set k v ifeq a;delex k;delex k ifeq a;msetex 2 a 1 b 2 nx;hgetex h fields 1 a;\
                    hsetex h fields 1 a 1;hgetdel h fields 1 a;xdelex s ids 1 1;xackdel s g ids 1 1"
        .split(';')
    {
        compare(&mut pair, &format!("command getkeysandflags {request}"));
    }
}

#[test]
fn commands_of_redis_8_in_each_mode() {
    let commands = [CONDITIONS, SEVERAL_STRINGS, FIELDS, DELETIONS].join("; flushall;");
    run_with(Server::Redis8, &commands.replace(';', "\n"));
}

#[test]
fn arguments_at_their_limits() {
    in_each_mode(Server::Redis8, |pair| {
        compare(pair, "sadd set a; hset hash a 1; zadd sorted 1 a; rpush list a; set text a");
        let half = i64::MAX / 2;
        for count in [i64::MIN, -i64::MAX, -half - 1, -half, half, half + 1, i64::MAX] {
            // Use a missing key for negative counts. For an existing key, Redis would try to build
            // a reply of that size.
            let keys = if count < 0 { ["none"; 3] } else { ["set", "hash", "sorted"] };
            let [set, hash, sorted] = keys.map(|key| format!("{key} {count}"));
            compare(
                pair,
                &format!(
                    "srandmember {set}; hrandfield {hash}; hrandfield {hash} withvalues
                     zrandmember {sorted}; zrandmember {sorted} withscores; zrandmember {sorted} foo
                     lpos list a rank {count}; lpos list a count {count}; lpos list a maxlen {count}
                     xautoclaim none g c 0 0 count {count}"
                ),
            );
        }
        compare(
            pair,
            "srandmember set x y; hrandfield hash x y; lpos list a count x; lpos list a maxlen x
             lpos list a rank 0 count; zintercard 0 z; zintercard x z; zintercard 2 z
             xread streams a b c; xreadgroup group g c streams a b c; blpop q 0x7FFFFFFFFFFFFF
             blpop list 0x.8p1; bitcount none 0; bitcount none 0 x; bitcount none -1 -2 foo
             bitcount set 0; bitpos none 0 a b; bitpos none 0 0 y foo; bitpos set 0 x
             command getkeys zinterstore d 99 z; command getkeysandflags zunion 0 a
             zrange sorted 0 -1 limit 1 -1; zrank sorted a withscore 1; zcount sorted '' 5
             command getkeys eval x 5; command getkeys spublish a b",
        );
    });
}

#[test]
fn sort_refuses_what_is_no_number() {
    in_each_mode(Server::Redis8, |pair| {
        for number in [" 1", "\t2", "1 ", " ", "", "0x10"] {
            compare(pair, "del list; rpush list 1.5");
            pair.same(&[b"rpush", b"list", number.as_bytes()], "");
            compare(pair, "sort list");
        }
    });
}

#[test]
fn scripts_store_and_draw_the_numbers_of_redis_8() {
    let Some(mut pair) = Pair::against(Server::Redis8, 1) else { return };
    let numbers = "19.99 0.1 1/3 1e17 2^62 2^62+1024 -(2^62) 9e18 1e21 1e-5 1.5e-7 0*-1 1/0";
    for number in numbers.split(' ') {
        compare(&mut pair, &format!("eval return(redis.call('set','k',{number})) 0; get k"));
        compare(
            &mut pair,
            &format!("eval return(redis.call('zadd','z',{number},1)) 0; zscore z 1"),
        );
    }
    for seed in "0 1 -1 1.9 2^31 2^32+5 1700000000123 1e30".split(' ') {
        let draws = "{tostring(math.random()),math.random(4),math.random(-5,1e6)}";
        compare(&mut pair, &format!("eval math.randomseed({seed})return{draws} 0"));
    }
}

#[test]
fn a_group_delivers_and_claims_as_many_entries_as_were_asked_for() {
    in_each_mode(Server::Redis8, |pair| {
        let fill = "for id = 1, 22000 do redis.call('xadd', KEYS[1], id, 'f', 'v') end";
        pair.same(&[b"eval", fill.as_bytes(), b"1", b"s"], "");
        compare(
            pair,
            "xgroup create s g 0; xreadgroup group g c count 11000 streams s >
             xreadgroup group g c streams s >; xreadgroup group g c streams s 0
             xautoclaim s g d 0 0 count 11000 justid; xpending s g",
        );
    });
}

/// Each draw of one script, transaction or millisecond is a new one, also from an unchanged set.
#[test]
fn a_repeated_spop_takes_every_member() {
    let Some(mut pair) = Pair::against(Server::Redis8, 1) else { return };
    let script = "local seen, count = {}, 0 \
        for _ = 1, 500 do \
            local member = redis.call('spop', KEYS[1]) \
            redis.call('sadd', KEYS[1], member) \
            if not seen[member] then seen[member] = true count = count + 1 end \
        end return count";
    compare(&mut pair, "sadd s a b c d");
    pair.same(&[b"eval", script.as_bytes(), b"1", b"s"], "");

    let client = &mut pair.chickadee;
    ask(client, "multi");
    for _ in 0..200 {
        ask(client, "spop s");
        ask(client, "sadd s a b c d");
    }
    let Reply::Array(replies) = ask(client, "exec") else { panic!("the transaction has failed") };
    for member in ["a", "b", "c", "d"] {
        assert!(replies.contains(&Reply::bulk(member)), "{member} is never taken");
    }
}

#[test]
fn commands_of_valkey() {
    in_each_mode(Server::Valkey, |pair| {
        compare(
            pair,
            "set k v ifeq a; set k v; set k w ifeq v get; set k x ifeq w xx; set k x nx ifeq w
             delifeq k v; delifeq k w; delifeq k w; rpush l a; delifeq l a; delifeq k
             command info delifeq",
        );
    });
}

/// In a transaction over several slots, the notifications come from the recorded effects.
#[test]
fn keyspace_notifications_match_redis_8() {
    let Some(mut pair) = Pair::against(Server::Redis8, 1) else { return };
    let plain = [CONDITIONS, FIELDS, DELETIONS].join("\n");
    let commands = format!(
        "{plain}; msetex 2 a 1 b 2; del k h s list text new; multi; {plain}; msetex 2 a 1 b 2; exec"
    );
    let [chickadee, redis] = pair.addresses.map(Side::connect);
    assert_eq!(
        notifications(&mut pair.chickadee, chickadee, &commands),
        notifications(&mut pair.redis, redis, &commands),
    );
}

#[test]
fn random_deletions_from_streams() {
    in_each_mode(Server::Redis8, |pair| {
        for seed in 0..20 {
            let mut random = SeededRng(seed);
            let mut story = format!("seed {seed}\n");
            let mut last = 0;
            compare(pair, "del s; xgroup create s g 0 mkstream; xgroup create s h 0");
            for _ in 0..100 {
                let group = random.pick(&["g", "h"]);
                let mode = random.pick(&["keepref", "delref", "acked"]);
                let [id, other] = [(); 2].map(|()| 1 + random.next() % (last + 1));
                let line = match random.next() % 12 {
                    0..=2 => {
                        last += 1;
                        format!("xadd s {last} f v")
                    }
                    3 | 4 => format!("xreadgroup group {group} c count 2 streams s >"),
                    5 => format!("xack s {group} {id} {other}"),
                    6 => format!("xdelex s {mode} ids 2 {id} {other}"),
                    7 => format!("xackdel s {group} {mode} ids 2 {id} {other}"),
                    8 => format!("xtrim s {} {id} {mode}", random.pick(&["maxlen", "minid"])),
                    9 => format!("xpending s {group}"),
                    _ => "xrange s - +".to_owned(),
                };
                pair.same(&words(&line), &story);
                story.extend([&line, "\n"]);
            }
        }
    });
}
