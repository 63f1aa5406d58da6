//! The keyspace notifications of the write commands of Redis 7.0.

use chickadee_command::{Flags, table};

use super::newer::notifications;
use super::{Pair, Side};

/// Commands that leave no key behind. They avoid the differences that the manual lists.
const WRITES: &str = "\
    set s 1; setnx n 1; getset s 2; setex s 1000 1; psetex s 2000000 1; set s 1 ex 3000
    set s 2 keepttl; incr s; decr s; incrby s 2; decrby s 2; incrbyfloat s 1.5; append s 0
    setrange s 0 x; rename s t; renamenx t s; copy s t; getex s persist; getex s ex 1000
    persist s; expire s 1000; pexpire s 2000000; expireat s 9999999999; pexpireat t 1
    move s 1; select 1; getdel s; select 0; mset s 1 n 2; unlink s n; msetnx s 1 n 2
    setbit s 0 1; bitfield s set u8 0 7; bitop and t s n; pfadd p a; pfmerge q p; del s t n p q
    hset h a 1; hmset h b 1; hsetnx h c 1; hincrby h a 1; hincrbyfloat h a 1.5; hdel h a b c
    rpush l a b c d e f g h i j k l m n o p; lpush l q; lpushx l r; rpushx l s; lpop l; rpop l
    blpop l 1; brpop l 1; lmpop 1 l left; lmpop 1 l right; blmpop 1 1 l left; blmpop 1 1 l right
    lmove l m left right; lmove l l left right; rpoplpush l l; rpoplpush l m; brpoplpush l m 1
    blmove l m left left 1; blmove l l left right 1; lset l 0 x; linsert l before x y; lrem l 0 x
    sort l alpha store m; ltrim l 0 0; lmove l m right right; ltrim m 1 0
    sadd e a b c; srem e c; smove e f a; sunionstore g e f; sinterstore g g e; sdiffstore g g f
    smove e f b; spop g; spop f; spop f 9
    zadd z 1 a 2 b 3 c 4 d 5 e 6 f 7 g 8 h 9 i 10 j 11 k 12 l; zadd z incr 1 l; zincrby z 1 l
    zpopmin z; zpopmax z; bzpopmin z 1; bzpopmax z 1; zmpop 1 z min; zmpop 1 z max
    bzmpop 1 1 z min; bzmpop 1 1 z max; zrem z e; zrangestore y z 0 -1; zremrangebyrank y 0 0
    zremrangebyrank y 0 -1; zunionstore y 1 z; zremrangebyscore y -inf inf; zinterstore y 1 z
    zremrangebylex y - +; zdiffstore y 1 z; zdiffstore y 2 z z; zmpop 1 z min count 9
    geoadd g 1 1 a; geosearchstore y g frommember a byradius 9 km; del g y
    xadd x 1-0 f v; xadd x 2-0 f v; xadd x 3-0 f v; xadd x maxlen 3 4-0 f v; xtrim x maxlen 2
    xgroup create x g 0; xgroup createconsumer x g c; xreadgroup group g c streams x >
    xclaim x g d 0 3-0; xautoclaim x g e 0 0; xack x g 3-0; xdel x 3-0; xsetid x 9-0
    xgroup setid x g 0; xgroup delconsumer x g c; xgroup destroy x g; del x";

/// The commands that need a binary payload, or whose event differs from that of Redis.
const NOT_COMPARED: [&str; 4] = ["restore", "restore-asking", "georadius", "georadiusbymember"];

#[test]
fn every_write_command_is_compared() {
    let specs = table::ROWS.iter().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands));
    let writes = specs.filter(|spec| spec.flags.has(Flags::WRITE) && spec.function.is_some());
    for spec in writes.filter(|spec| spec.since <= "7.0.0" && !NOT_COMPARED.contains(&spec.name)) {
        let start = format!("{} ", spec.name.replace('|', " "));
        let is_run = WRITES.split([';', '\n']).any(|line| line.trim().starts_with(&start));
        assert!(is_run, "`{}` is not compared", spec.name);
    }
}

/// The transaction spans several slots, so its writes take the path through a write buffer.
#[test]
fn keyspace_notifications_match_redis_7() {
    let Some(mut pair) = Pair::with_nodes(1) else { return };
    let commands = format!("{WRITES}; multi; {WRITES}; exec");
    let [chickadee, redis] = pair.addresses.map(Side::connect);
    assert_eq!(
        notifications(&mut pair.chickadee, chickadee, &commands),
        notifications(&mut pair.redis, redis, &commands),
    );
}
