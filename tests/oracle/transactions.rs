//! `MULTI`, `EXEC`, `DISCARD`, `WATCH` and `UNWATCH` beside Redis.

use super::Pair;

#[test]
fn transactions_have_the_texts_and_edges_of_redis() {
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
