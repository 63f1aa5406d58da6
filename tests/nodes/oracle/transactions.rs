//! `MULTI`, `EXEC`, `DISCARD`, `WATCH` and `UNWATCH`, compared with Redis.

use super::Pair;

#[test]
fn transaction_replies_match_redis() {
    let Some(mut pair) = Pair::with_cluster() else { return };
    pair.script(
        "multi
         multi
         watch a
         set a 1
         incr a
         append a x
         incr a
         mget a b
         mset a 1 b
         msetnx c 1 d
         del a b c
         exec
         exec
         discard
         multi
         nonsense
         set a 1
         exec
         get a
         multi
         get
         discard
         multi
         exec
         multi
         select 3
         set z 1
         incr z b
         exec
         multi
         select 3
         set z 1
         ping
         echo x
         auth x
         exec
         get z
         dbsize
         select 0
         multi
         unwatch
         flushdb
         dbsize
         exec",
    );
}

#[test]
fn watched_keys_are_forgotten_as_by_redis() {
    let Some(mut pair) = Pair::with_cluster() else { return };
    pair.script(
        "set a 1
         watch a b
         multi
         set a 2
         exec
         watch a
         del a
         multi
         get a
         exec
         watch a
         set a 3
         unwatch
         multi
         get a
         exec
         watch
         multi x
         watch a
         del a
         discard
         multi
         discard
         multi
         get a
         exec
         multi
         set a 1
         reset
         exec
         get a",
    );
}

#[test]
fn scripts_run_in_transactions_as_in_redis() {
    let Some(mut pair) = Pair::with_cluster() else { return };
    pair.script(
        "watch {t}a
         multi
         set {t}a 1
         eval return(redis.call(ARGV[1],KEYS[1])) 1 {t}a incr
         evalsha 6acddcc0343d025163fb5524f53882cfbf17410a 1 {t}a incr
         evalsha 6acddcc0343d025163fb5524f53882cfbf17410a 1 {t}a incr
         evalsha_ro 6acddcc0343d025163fb5524f53882cfbf17410a 1 {t}a get
         lpush {t}a x
         evalsha 0000000000000000000000000000000000000000 1 {t}a
         eval return(1) 2 {t}a
         eval return(redis.call(ARGV[1],5)) 0 select
         get {t}a
         select 2
         eval_ro return(redis.call(ARGV[1],KEYS[1])) 1 {t}a get
         select 0
         exec
         watch {t}a
         incr {t}a
         multi
         eval return(redis.call(ARGV[1],KEYS[1])) 1 {t}a incr
         exec
         multi
         incr {t}a
         eval return(redis.call(ARGV[1],ARGV[2])) 0 incr elsewhere
         exec
         mget {t}a elsewhere",
    );
}

#[test]
fn errors_abort_as_in_redis() {
    let Some(mut pair) = Pair::with_cluster() else { return };
    pair.script(
        "set a 1
         multi
         incr a
         exec x
         get a
         exec x
         xadd s 1-1 f v
         xread streams s a 0 0",
    );
}
