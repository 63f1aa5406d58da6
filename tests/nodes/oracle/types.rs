//! Hashes, sets, sorted sets and lists, compared with Redis.

use super::modes::{BATCH, in_each_mode, run};
use super::{SeededRng, words};
use crate::support::servers::Server;

#[test]
fn hashes() {
    run("hset h a 1 b 2
         hset h a 3 c 4
         hset h a
         hget h a
         hget h none
         hget none a
         hmset h d 5
         hmget h a none d
         hmget none a b
         hsetnx h a 9
         hsetnx h e 9
         hgetall h
         hgetall none
         hkeys h
         hvals h
         hlen h
         hstrlen h a
         hexists h a
         hexists h none
         hincrby h a 5
         hincrby h n -7
         hincrby h a x
         hset h t text big 9223372036854775807
         hincrby h t 1
         hincrby h big 1
         hincrbyfloat h a 0.5
         hincrbyfloat h f 10.5
         hincrbyfloat h f 0.1
         hincrbyfloat h t 1
         hincrbyfloat h f x
         hincrbyfloat h f inf
         hdel h a none b
         hdel none a
         hscan h 0
         hscan h 0 match c* count 5
         hscan h x
         hscan h 0 type string
         hscan none 0 nonsense
         hrandfield none
         hrandfield none 3
         hrandfield h 0
         hrandfield h x
         hrandfield h 100 withvalues
         set s text
         hget s a
         hset s a 1
         get h
         append h x
         type h
         object encoding h
         mget h s
         hdel h c d e n t big f
         exists h
         type h");
}

#[test]
fn sets() {
    run("sadd a 1 2 3 4
         sadd a 4 5
         sadd b 3 4 5 6
         sadd c 4
         scard a
         scard none
         sismember a 1
         sismember a 9
         smismember a 1 9 2
         smismember none 1
         smembers a
         smembers none
         sinter a b c
         sinter a none
         sinter a b none
         sunion a b none
         sdiff a b none
         sdiff none a
         sinterstore d a b
         smembers d
         sunionstore d a b
         scard d
         sdiffstore d a b
         smembers d
         sdiffstore d none a
         exists d
         sintercard 2 a b
         sintercard 2 a b limit 1
         sintercard 2 a b limit -1
         sintercard 0 a
         sintercard 3 a b
         sintercard x a
         smove a b 1
         smove a b 99
         smove none b 1
         smove a a 2
         srem a 2 99
         srem none 1
         spop none
         spop none 3
         spop a -1
         spop c
         exists c
         srandmember none
         srandmember none 3
         srandmember a 0
         sscan none 0
         set s text
         sadd s 1
         sinter none s
         sunion a s
         smove a s 3
         spop b 100
         exists b");
}

const LISTS: &str = "rpush l a b c
         lpush l x y
         lrange l 0 -1
         lrange l 1 2
         lrange l -2 -1
         lrange l 5 10
         lrange l 3 1
         lrange l a 1
         lrange none 0 -1
         lpushx none a
         rpushx l d
         llen l
         llen none
         lindex l 0
         lindex l -1
         lindex l 99
         lindex none 0
         lset l 0 Y
         lset l 99 Y
         lset none 0 Y
         linsert l before a A
         linsert l after a AA
         linsert l before none A
         linsert none before a A
         linsert l beside a A
         lrem l 0 none
         rpush l b b b
         lrem l 1 b
         lrem l -2 b
         lrange l 0 -1
         lpos l b
         lpos l none
         rpush l c a c
         lpos l c count 0
         lpos l c rank -1
         lpos l c rank 2 count 1
         lpos l c maxlen 3
         lpos l c rank 0
         lpos l c count -1
         lpos none c count 1
         lpos none c
         ltrim l 1 -2
         lrange l 0 -1
         lpop l
         rpop l
         lpop l 2
         lpop l 0
         lpop none
         lpop none 2
         lpop l -1
         lpop l x
         lmove l m left right
         lmove l l left right
         lmove none m left right
         lmove l m up right
         rpoplpush l m
         rpoplpush m m
         lmpop 2 none m left
         lmpop 1 m right count 5
         lmpop 1 none left
         lmpop 0 m left
         lmpop 1 m up
         lmpop 1 m left count 0
         blpop l 1
         rpush l 1 2 3
         brpop none l 1
         blmove l m left left 1
         brpoplpush m l 1
         blmpop 1 1 l left
         ltrim l 5 10
         exists l
         set s text
         lpush s a
         rpush l a
         lmove l s left left
         lrange l 0 -1";

#[test]
fn lists() {
    run(LISTS);
}

const SORTED_SETS: &str = "zadd z 1 a 2 b 3 c
         zadd z 2 a 2 b
         zadd z ch 5 a 2 b
         zadd z nx 9 a 4 d
         zadd z xx 6 a 7 new
         zadd z gt 1 a
         zadd z lt 1 a
         zadd z xx gt ch 9 a
         zadd z nx xx 1 a
         zadd z nx gt 1 a
         zadd z incr 2.5 a
         zadd z nx incr 2.5 a
         zadd z incr 1 a 2 b
         zadd z 1
         zadd z x a
         zadd z nan a
         zadd none xx 1 a
         exists none
         zincrby z 1.5 b
         zincrby z x b
         zincrby z inf i
         zincrby z -inf i
         zrem z i none
         zcard z
         zscore z a
         zscore z none
         zscore none a
         zmscore z a none b
         zmscore none a
         zrank z a
         zrank z none
         zrevrank z a
         zrange z 0 -1
         zrange z 0 -1 withscores
         zrange z 0 1 rev withscores
         zrange z (2 +inf byscore
         zrange z +inf -inf byscore rev limit 1 2
         zrange z 2 9 byscore limit 0 -1 withscores
         zrange z 2 9 byscore limit -1 1
         zrange z 0 1 limit 0 1
         zrange z x 1
         zrange z x 1 byscore
         zrange none 0 -1
         zrevrange z 0 1
         zrevrange z 0 -1 withscores
         zrangebyscore z -inf (3.5
         zrangebyscore z 2 3.5 withscores limit 0 1
         zrevrangebyscore z 10 0
         zrevrangebyscore z 10 0 limit 1 1
         zcount z 2 5
         zcount z (2 5
         zcount z x 5
         zrangestore dst z 0 1
         zrange dst 0 -1 withscores
         zrangestore dst none 0 1
         exists dst
         zadd lex 0 a 0 b 0 c 0 d 0 e
         zrangebylex lex - +
         zrangebylex lex [b (d
         zrangebylex lex b d
         zrevrangebylex lex + [c
         zrange lex [b + bylex limit 1 2
         zrange lex + - bylex rev
         zrange lex - + bylex withscores
         zlexcount lex [b [d
         zremrangebylex lex [a (c
         zremrangebyrank lex 0 0
         zremrangebyscore lex 0 0
         exists lex
         zadd x 1 a 2 b 3 c
         zadd y 10 b 20 c 30 d
         sadd s b c z
         zunion 2 x y
         zunion 2 x y withscores
         zunion 3 x y s weights 1 2 3 withscores
         zunion 2 x y aggregate max withscores
         zunion 2 x none withscores
         zinter 2 x y withscores
         zinter 2 x y aggregate min withscores
         zinter 2 x none
         zdiff 2 x y withscores
         zdiff 2 none x
         zunionstore u 2 x y weights 2 1
         zrange u 0 -1 withscores
         zinterstore u 2 x y
         zdiffstore u 2 x y
         zdiffstore u 2 x x
         exists u
         zintercard 2 x y
         zintercard 2 x y limit 1
         zunion 0 x
         zunion 2 x
         zunion 1 x weights a
         zunion 1 x foo
         zpopmin x
         zpopmax x 2
         exists x
         zpopmin none
         zpopmin none 1
         zpopmin y -1
         zmpop 2 none y min
         zmpop 1 y max count 5
         zmpop 1 none min
         zadd y 1 a 2 b
         bzpopmin none y 1
         bzpopmax y 1
         zscan none 0
         zrandmember none
         zrandmember none 2
         zadd z 1e3 e 0.25 f -inf g
         zrange z 0 -1 withscores
         set t text
         zadd t 1 a
         zunion 2 z t
         zrange t 0 1
         object encoding z";

#[test]
fn sorted_sets() {
    run(SORTED_SETS);
}

#[test]
fn whole_values() {
    run("set a 1 ex 100
         rename a b
         ttl b
         rename none b
         rename b b
         hset h f v
         renamenx h b
         renamenx h g
         hgetall g
         copy g h
         copy g h replace
         copy g b
         copy g g
         copy g x db 3
         select 3
         hgetall x
         select 0
         copy none x
         copy g x db 99
         copy g x foo
         rpush l 3 1 2 10
         sort l
         sort l desc
         sort l alpha
         sort l limit 1 2
         sort l by nosort
         sort l by nosort get # get #
         sort l store d
         lrange d 0 -1
         sort none store d
         exists d
         sort none
         sort b
         rpush l x
         sort l
         sort l alpha desc
         zadd z 3 a 1 b 2 c
         sort z by nosort
         sort z by nosort desc
         sort z alpha
         sort_ro l alpha
         sort_ro l store d
         sort l foo
         del l z
         type g
         expire g 100
         hset g f2 v2
         ttl g
         hdel g f f2
         exists g");
}

#[test]
fn options_of_restore() {
    run("restore r 0 x
         restore r -1 x
         restore r 0 x idletime -1
         restore r 0 x freq 256
         restore r 0 x freq 1 idletime 1
         restore r 0 x idletime 1 freq 1
         restore-asking r 0 x
         dump none");
}

pub(crate) const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "{t}1"];
const ITEMS: [&str; 12] = ["x", "y", "z", "1", "2", "3", "10", "-5", "long-item", "''", "w", "v"];
const SCORES: [&str; 10] = ["0", "1", "2", "2.5", "-1", "10", "0.25", "inf", "-inf", "x"];
const INDEXES: [&str; 9] = ["0", "1", "2", "-1", "-2", "5", "-100", "100", "x"];

/// Command templates: `k` is a key, `i` an item, `s` a score and `p` an index. Other words are
/// literal.
pub(crate) const SHAPES: [&str; 78] = [
    "hset k i i",
    "hset k i i i i",
    "hsetnx k i i",
    "hget k i",
    "hmget k i i",
    "hgetall k",
    "hdel k i i",
    "hlen k",
    "hincrby k i p",
    "hexists k i",
    "hkeys k",
    "hvals k",
    "hstrlen k i",
    "sadd k i i i",
    "sadd k i",
    "srem k i i",
    "smembers k",
    "sismember k i",
    "scard k",
    "smove k k i",
    "sinter k k",
    "sunion k k",
    "sdiff k k",
    "sinterstore k k k",
    "sunionstore k k k",
    "sdiffstore k k k",
    "sintercard 2 k k",
    "rpush k i i",
    "lpush k i",
    "lpushx k i",
    "lpop k",
    "rpop k",
    "lpop k p",
    "llen k",
    "lrange k p p",
    "lindex k p",
    "lset k p i",
    "linsert k before i i",
    "linsert k after i i",
    "lrem k p i",
    "ltrim k p p",
    "lpos k i",
    "lpos k i count 0",
    "lmove k k left right",
    "lmove k k right left",
    "rpoplpush k k",
    "lmpop 2 k k left count 2",
    "zadd k s i s i",
    "zadd k s i",
    "zadd k nx s i",
    "zadd k gt ch s i",
    "zincrby k s i",
    "zrem k i i",
    "zscore k i",
    "zrank k i",
    "zrevrank k i",
    "zrange k p p",
    "zrange k p p rev withscores",
    "zrangebyscore k s s",
    "zcount k s s",
    "zrange k s s byscore limit p p",
    "zremrangebyrank k p p",
    "zremrangebyscore k s s",
    "zpopmin k",
    "zpopmax k p",
    "zunion 2 k k withscores",
    "zinter 2 k k withscores",
    "zdiff 2 k k withscores",
    "zunionstore k 2 k k",
    "zinterstore k 2 k k aggregate max",
    "zcard k",
    "del k",
    "del k",
    "type k",
    "rename k k",
    "renamenx k k",
    "copy k k replace",
    "sort k alpha",
];

/// Thousands of random commands on few keys of all types.
#[test]
fn random_commands_on_all_types() {
    in_each_mode(Server::Redis7, |pair| {
        let seed =
            std::env::var("SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(20_261_224);
        let mut random = SeededRng(seed);
        for step in (0..20_000).step_by(BATCH) {
            let lines = [(); BATCH].map(|()| random_line(&mut random, &SHAPES));
            pair.same_together(
                &lines.each_ref().map(|line| words(line)),
                &format!("SEED={seed} step {step}: "),
            );
        }
    });
}

/// Returns a random command from one of these templates, which are written like those of `SHAPES`.
pub(crate) fn random_line(random: &mut SeededRng, shapes: &[&'static str]) -> String {
    let shape = random.pick(shapes);
    let word = |part| match part {
        "k" => random.pick(&KEYS),
        "i" => random.pick(&ITEMS),
        "s" => random.pick(&SCORES),
        "p" => random.pick(&INDEXES),
        other => other,
    };
    shape.split(' ').map(word).collect::<Vec<_>>().join(" ")
}

#[test]
fn scores_are_added_from_the_smallest_set_on() {
    let Some(mut pair) = super::Pair::with_cluster() else { return };
    pair.script(
        "zadd a 0.1 m 1 x 1 y
         zadd b 0.2 m 1 x
         zadd c 0.3 m
         zunionstore sum 3 a b c
         zcount sum 0.6 0.6
         zinterstore sum 3 a b c
         zcount sum 0.6 0.6",
    );
}
