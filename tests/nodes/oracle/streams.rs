//! Streams and consumer groups, compared with Redis.

use chickadee_base::resp::Reply;

use super::modes::{in_each_mode, run, run_with};
use super::{SeededRng, words};
use crate::support::servers::Server;

#[test]
fn entries() {
    run("xadd s 1-1 a 1 b 2
         xadd s 1-1 a 1
         xadd s 1 a 1
         xadd s 1-* a 2
         xadd s 5 a 3
         xadd s 4-* a 3
         xadd s 0-0 a 1
         xadd s x a 1
         xadd s 6 a
         xadd none nomkstream 1 a 1
         xadd s maxlen 3 7-7 c 4
         xadd s maxlen = 3 8-1 c 4
         xadd s maxlen 3 limit 5 8-2 c 4
         xadd s maxlen 5 minid 3 9 a b
         xlen s
         xlen none
         xrange s - +
         xrange s 5 7
         xrange s (5 +
         xrange s - (7-7
         xrange s - + count 1
         xrange s - + count 0
         xrange s x +
         xrange none - +
         xrevrange s + -
         xrevrange s + - count 2
         xrevrange s 7 5
         xdel s 7-7 9-9
         xdel none 1
         xtrim s maxlen 1
         xtrim s minid 9
         xtrim s maxlen -1
         xtrim s foo 1
         xlen s
         exists s
         type s
         object encoding s
         xadd s 8-1 a 1
         xadd s 8-2 a 1
         copy s t
         rename t u
         xrange u - +
         set t x
         xadd t * a 1
         xlen t");
}

#[test]
fn a_trim_removes_no_more_than_its_limit() {
    in_each_mode(Server::Redis8, |pair| {
        let additions: Vec<_> = (1..=11_000).map(|id| format!("xadd s {id} f v")).collect();
        for batch in additions.chunks(500) {
            pair.together(&batch.join("\n"));
        }
        pair.script(
            "xtrim s maxlen ~ 0 limit 1
             xtrim s maxlen ~ 0 limit 99
             xtrim s maxlen ~ 0 limit 100
             xtrim s minid ~ 9000 limit 250
             xadd s maxlen ~ 5 limit 100 11001 f v
             xadd s minid ~ 9000 limit 10 11002 f v
             xlen s
             copy s t
             xtrim s maxlen ~ 0
             xtrim t maxlen ~ 0 limit 0
             xtrim s maxlen ~ 0 limit -1
             xtrim s maxlen 0",
        );
        let large = "v".repeat(5000);
        for id in 1..=5 {
            pair.script(&format!("xadd large {id} f {large}"));
        }
        pair.script("xtrim large maxlen ~ 0 limit 2");
    });
}

#[test]
fn reading_after_ids() {
    run_with(
        Server::Redis8,
        "xadd s 1-1 a 1
         xadd s 2-1 a 2 b 3
         xadd t 3-1 c 4
         xread streams s 0
         xread streams s 1-1
         xread streams s t 1 3
         xread streams s t u 0 3-1 5
         xread count 1 streams s t 0 0
         xread count 0 streams s 0
         xread count -1 streams s 0
         xread streams s 2-1
         xread streams s $
         xread streams none 0
         xread block 1 streams none 0
         xread block x streams s 0
         xread block -1 streams s 0
         xread count x streams s 0
         xread streams s >
         xread streams s x
         xread streams s t 0
         xread group a b streams s 0
         xread noack streams s 0
         xread foo streams s 0
         xread count 1 foo
         set text x
         xread streams text 0",
    );
}

const GROUPS: &str = "xadd s 1-1 a 1
         xadd s 2-1 a 2 b 3
         xadd s 3-1 c 4
         xgroup create s g 0
         xgroup create s g 0
         xgroup create none g 0
         xgroup create new g $ mkstream
         xgroup create s h $ entriesread 2
         xgroup create s i x
         xgroup create s i 0 foo
         xgroup create s i 0 entriesread -2
         xgroup create s
         xgroup foo s
         type new
         xlen new
         xinfo stream new
         xinfo groups new
         xreadgroup group g c streams s $
         xreadgroup group none c streams s >
         xreadgroup group g c streams none >
         xreadgroup count 1 count 1 streams s >
         xreadgroup group g c count 1 streams s >
         xreadgroup group g c streams s 0
         xreadgroup group g d streams s 0
         xreadgroup group h d streams s >
         xpending s g
         xpending s h
         xpending s none
         xpending s g - +
         xpending s g x + 1
         xpending s g - + 10 nobody
         xclaim s g d 0 1-1 9-9
         xclaim s g d 0 2-1
         xclaim s g d 0 2-1 force
         xclaim s g d 0 2-1 force justid
         xclaim s g d x 1-1
         xclaim s g d 0 1-1 foo
         xclaim s g d 0 1-1 idle x
         xclaim s none d 0 1-1
         xclaim s g d 0 1-1 retrycount 7 justid
         xclaim s g d 100000 1-1
         xinfo groups s
         xautoclaim s g e 0 0 count 1
         xautoclaim s g e 0 0 count 0
         xautoclaim s g e 0 0 foo
         xautoclaim s g e x 0
         xautoclaim s g e 0 0 justid
         xdel s 2-1
         xinfo groups s
         xautoclaim s g e 0 0
         xreadgroup group g e streams s 0
         xack s g 1-1 1-1 x
         xack s g 1-1 1-1
         xack none g 1-1
         xreadgroup group g e noack streams s >
         xpending s g
         xinfo groups s
         xinfo stream s
         xinfo stream none
         xinfo stream s foo
         xinfo groups none
         xinfo consumers s none
         xsetid s 1-1
         xsetid s 5-5 entriesadded 1
         xsetid s 5-5 entriesadded 9 maxdeletedid 2-2
         xsetid s 5-5 maxdeletedid 7-7
         xsetid s 5-5 entriesadded -1
         xsetid none 1-1
         xinfo stream s
         xgroup setid s g 0
         xgroup setid s g 0 foo 1
         xgroup setid s none 0
         xgroup createconsumer s g z
         xgroup createconsumer s g z
         xgroup delconsumer s g e
         xgroup delconsumer s g nobody
         xgroup destroy s g
         xgroup destroy s g
         xgroup destroy none g
         xinfo groups s
         copy s u
         xinfo groups u";

#[test]
fn groups() {
    // In `XINFO STREAM`, Valkey has the fields of Redis 7.4, and Redis 8 has more.
    run_with(Server::Valkey, GROUPS);
}

/// Formats a reply without its times, which differ between the two servers.
fn timeless(command: &str, reply: &Reply) -> String {
    match reply {
        Reply::Integer(time) if *time > 1_000_000_000_000 => "time".to_owned(),
        Reply::Bulk(text) => text.escape_ascii().to_string(),
        Reply::Array(parts) => {
            let mut parts: Vec<_> = parts.iter().map(|part| timeless(command, part)).collect();
            if command.starts_with("xpending") && parts.len() == 4 {
                parts[2].clear();
            }
            // Drop the fields that Redis 8 has for features that 7.4 lacks.
            let is_newer = |name: &String| {
                ["idmp-", "pids-", "iids-", "nacked-"].iter().any(|it| name.starts_with(it))
            };
            while let Some(at) = parts.iter().position(is_newer) {
                parts.drain(at..at + 2);
            }
            format!("[{}]", parts.join(" "))
        }
        other => format!("{other:?}"),
    }
}

#[test]
fn random_commands_on_groups() {
    in_each_mode(Server::Redis8, |pair| {
        let mode = pair.mode;
        for seed in 0..60 {
            let mut random = SeededRng(seed);
            let mut story = String::new();
            let below = |random: &mut SeededRng, bound: u64| random.next() % bound;
            pair.replies(&[b"flushall"]);
            for _ in 0..120 {
                let key = random.pick(&["s", "t"]);
                let group = random.pick(&["g", "h"]);
                let consumer = random.pick(&["a", "b", "c"]);
                let id = below(&mut random, 12);
                let other = below(&mut random, 12);
                let count = below(&mut random, 4);
                let line = match below(&mut random, 18) {
                    0..=3 => format!("xadd {key} {id}-{other} f {count}"),
                    4 => format!("xgroup create {key} {group} {id} mkstream"),
                    5..=7 => {
                        format!("xreadgroup group {group} {consumer} count {count} streams {key} >")
                    }
                    8 => format!("xreadgroup group {group} {consumer} count 2 streams {key} {id}"),
                    9 => format!("xack {key} {group} {id}-{other} {other}-{id}"),
                    10 => format!("xdel {key} {id}-{other} {other}-{id}"),
                    11 => format!("xtrim {key} maxlen {id}"),
                    12 => format!("xclaim {key} {group} {consumer} 0 {id}-{other} {other}-1 force"),
                    13 => format!("xautoclaim {key} {group} {consumer} 0 {id} count {}", count + 1),
                    14 => format!("xpending {key} {group} - + 20"),
                    15 => format!("xinfo stream {key} full count 3"),
                    16 => random
                        .pick(&[
                            "xgroup setid s g 3-3",
                            "xgroup delconsumer s g a",
                            "xgroup destroy t h",
                        ])
                        .to_owned(),
                    _ => format!("xinfo groups {key}"),
                };
                story.extend([&line, "\n"]);
                let [chickadee, redis] = pair.replies(&words(&line)).map(|it| timeless(&line, &it));
                assert!(chickadee == redis, "{mode:?}, seed {seed}\n{story}{chickadee}\n{redis}");
            }
        }
    });
}
