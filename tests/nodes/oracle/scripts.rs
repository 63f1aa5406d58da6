//! Scripts on a real node, compared with Redis. Each line of `scripts.txt` is one case.
//!
//! A line is `r` or `p`, a space, and a script. With `r`, the script runs as it is. With `p`, it
//! runs inside `pcall`, and the results are compared as text.

use super::Pair;
use super::modes::in_each_mode;
use crate::support::servers::Server;

const LINES: &str = include_str!("scripts.txt");

#[test]
fn scripts_answer_as_in_redis() {
    let Some(mut pair) = Pair::start() else { return };
    pair.script("set n 5\nset text x");
    for line in LINES.lines() {
        let (kind, script) = line.split_once(' ').unwrap();
        let script = match kind {
            "p" => format!(
                "local r = {{pcall(function() {script} end)}} local n = 0 \
                 for k in pairs(r) do if k > n then n = k end end \
                 for i = 1, n do r[i] = tostring(r[i]) end return table.concat(r, '|')"
            ),
            _ => script.to_owned(),
        };
        pair.same(&[b"eval", script.as_bytes(), b"0"], "");
    }
    pair.script(
        "eval return 0
         eval return x
         eval return -1
         eval return 2 a
         eval return
         eval_ro return(redis.call('set','a',1)) 0
         evalsha abc 0
         evalsha e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0
         script load return
         script load )
         script exists
         script exists a 63143b6f8007b98c53ca2149822777b3566f9241
         script flush X
         script kill
         script flush
         script exists 63143b6f8007b98c53ca2149822777b3566f9241
         eval return{KEYS[1],ARGV[1],#KEYS} 1 a b c
         eval return(redis.call('incr',KEYS[1])) 1 n",
    );
}

/// Scripts see values that span many blocks like any others, including their own changes.
#[test]
fn scripts_on_large_values() {
    in_each_mode(Server::Redis7, compare_scripts_on_large_values);
}

fn compare_scripts_on_large_values(pair: &mut Pair) {
    let texts: Vec<String> = (0..5_000).map(|number| number.to_string()).collect();
    let numbers: Vec<&[u8]> = texts.iter().map(String::as_bytes).collect();
    let with = |words: [&'static [u8]; 2]| [&words[..], &numbers].concat();
    for words in [[&b"rpush"[..], b"l"], [b"sadd", b"s"], [b"hset", b"h"], [b"zadd", b"z"]] {
        pair.same(&with(words), "");
    }
    let scripts: [(&[u8], &[u8]); 6] = [
        (
            b"l",
            b"local a = redis.call('lpop', KEYS[1]) redis.call('rpush', KEYS[1], a, 'new') \
              redis.call('lrem', KEYS[1], 1, '77') redis.call('linsert', KEYS[1], 'before', '99', 'x') \
              return {a, redis.call('llen', KEYS[1]), redis.call('lrange', KEYS[1], -3, -1), \
              redis.call('lpos', KEYS[1], 'x')}",
        ),
        (
            b"h",
            b"redis.call('hset', KEYS[1], '4', 'x', 'new', 1) redis.call('hdel', KEYS[1], '6') \
              return {redis.call('hlen', KEYS[1]), redis.call('hmget', KEYS[1], '4', 'new', '6', '8')}",
        ),
        (
            b"z",
            b"redis.call('zincrby', KEYS[1], 9000, '1') redis.call('zrem', KEYS[1], '3') \
              return {redis.call('zcard', KEYS[1]), redis.call('zrevrange', KEYS[1], 0, 1)}",
        ),
        (
            b"s",
            b"redis.call('srem', KEYS[1], '5', '6') redis.call('expire', KEYS[1], 100) \
              return {redis.call('scard', KEYS[1]), redis.call('sismember', KEYS[1], '5'), \
              redis.call('ttl', KEYS[1]), redis.call('type', KEYS[1]), redis.pcall('get', KEYS[1])}",
        ),
        (
            b"l",
            b"redis.call('ltrim', KEYS[1], 1, 0) local e = redis.call('exists', KEYS[1]) \
              redis.call('rpush', KEYS[1], 'only') return {e, redis.call('lrange', KEYS[1], 0, -1)}",
        ),
        (b"h", b"redis.call('del', KEYS[1]) return redis.call('hlen', KEYS[1])"),
    ];
    for (key, text) in scripts {
        pair.same(&[b"eval", text, b"1", key], "");
    }
    pair.script("lrange l 0 -1\nexists h\nzrange z 0 -1 withscores\nscard s\nttl s");
}

/// Each line of `functions.txt` is one command, with `|` between its words.
#[test]
fn functions_answer_as_in_redis() {
    let Some(mut pair) = Pair::start() else { return };
    for line in include_str!("functions.txt").lines() {
        let line = line.replace("\\n", "\n");
        pair.same(&line.split('|').map(str::as_bytes).collect::<Vec<_>>(), "");
    }
}

#[test]
fn each_server_restores_the_functions_of_the_other() {
    let Some(mut pair) = Pair::start() else { return };
    let padding = "-- compressible\n".repeat(50);
    let code =
        format!("#!lua name=a\n{padding}redis.register_function('f', function() return 1 end)");
    pair.same(&[b"function", b"load", code.as_bytes()], "");
    for payload in pair.replies(&[b"function", b"dump"]) {
        let chickadee_base::resp::Reply::Bulk(payload) = payload else { panic!("{payload:?}") };
        pair.script("function flush\nfcall f 0");
        for policy in [&b"append"[..], b"replace", b"flush"] {
            pair.same(&[b"function", b"restore", &payload, policy], "");
            pair.script("fcall f 0\nfunction list withcode");
        }
    }
}
