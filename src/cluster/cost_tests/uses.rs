//! Every command on keys counts as a use of a key that it finds, unless it only describes the key.
//! Only some commands store plain strings, which eviction may take before older keys.

use std::collections::BTreeSet;

use chickadee_base::types::{Db, Key};
use chickadee_command::Runs;
use chickadee_command::table::ROWS;
use chickadee_store::EntryRef;

use super::table::lines;
use super::*;

/// Commands that create `$k`, each with commands that use it. Those change nothing, if they can.
const USES: [(&str, &str); 8] = [
    (
        "set $k 1",
        "get $k; set $k 2 nx; set $k 2 ifeq 3; setnx $k 2; setex $k 9 1; psetex $k 9000 1
         getset $k 1; getex $k; append $k 1; strlen $k; getrange $k 0 0; substr $k 0 0
         setrange $k 0 1; incr $k; decr $k; incrby $k 0; decrby $k 0; incrbyfloat $k 0; mget $k
         mset $k 1; msetnx $no 1 $k 1; msetex 1 $k 1 nx; delifeq $k 2; delex $k ifeq 2; digest $k
         lcs $k $no; setbit $k 0 0; getbit $k 0; bitcount $k; bitpos $k 1; bitop or $out $k
         bitfield $k set u1 0 0; bitfield_ro $k get u1 0; touch $k; expire $k 9 xx
         pexpire $k 9 xx; expireat $k 9 xx; pexpireat $k 9 xx; persist $k; rename $k $k
         renamenx $k $k; copy $k $out; restore $k 0 x; restore-asking $k 0 x; sadd $k wrong",
    ),
    ("pfadd $k a", "pfadd $k a; pfcount $k; pfmerge $out $k"),
    (
        "hset $k a 1",
        "hset $k a 1; hsetnx $k a 1; hmset $k a 1; hget $k a; hmget $k a; hdel $k b; hlen $k
         hstrlen $k a; hexists $k a; hincrby $k a 0; hincrbyfloat $k a 0; hscan $k 0; hgetall $k
         hrandfield $k; hkeys $k; hvals $k; hgetdel $k fields 1 b; hexpire $k 9 fields 1 b
         hpexpire $k 9 fields 1 b; hexpireat $k 9 fields 1 b; hpexpireat $k 9 fields 1 b
         httl $k fields 1 a; hpttl $k fields 1 a; hexpiretime $k fields 1 a; hgetex $k fields 1 a
         hpexpiretime $k fields 1 a; hpersist $k fields 1 a; hsetex $k fnx fields 1 a 1",
    ),
    (
        "sadd $k a b",
        "sadd $k a; srem $k c; sismember $k a; smismember $k a; scard $k; smove $k $out c
         sscan $k 0; srandmember $k; spop $k 0; smembers $k; sinter $k; sinterstore $out $k
         sintercard 1 $k; sunion $k; sunionstore $out $k; sdiff $k; sdiffstore $out $k",
    ),
    (
        "rpush $k 1 2",
        "lpush $k a; rpush $k a; lpushx $k a; rpushx $k a; lpop $k 0; rpop $k 0; llen $k
         lrange $k 0 0; lindex $k 0; lset $k 0 1; linsert $k before 3 a; lrem $k 1 3; lpos $k 1
         ltrim $k 0 -1; lmove $k $out left left; rpoplpush $k $out; blmove $k $out left left 1
         brpoplpush $k $out 1; lmpop 1 $k left; blpop $k 1; brpop $k 1; blmpop 1 1 $k left
         sort $k; sort_ro $k",
    ),
    (
        "zadd $k 1 a 2 b",
        "zadd $k nx 3 a; zincrby $k 0 a; zrem $k c; zcard $k; zscore $k a; zmscore $k a; zrank $k a
         zrevrank $k a; zrange $k 0 0; zrangestore $out $k 0 0; zrevrange $k 0 0; zcount $k 0 0
         zrangebyscore $k 0 0; zrevrangebyscore $k 0 0; zrangebylex $k - +; zrevrangebylex $k + -
         zlexcount $k - +; zremrangebyrank $k 5 6; zremrangebyscore $k 5 6; zremrangebylex $k [x [y
         zpopmin $k 0; zpopmax $k 0; zmpop 1 $k min; bzpopmin $k 1; bzpopmax $k 1; zscan $k 0
         bzmpop 1 1 $k min; zrandmember $k; zunion 1 $k; zinter 1 $k; zdiff 1 $k; zintercard 1 $k
         zunionstore $out 1 $k; zinterstore $out 1 $k; zdiffstore $out 1 $k",
    ),
    (
        "geoadd $k 1 2 a",
        "geoadd $k nx 1 2 a; geodist $k a a; geohash $k a; geopos $k a; georadius $k 1 2 1 m
         geosearch $k frommember a byradius 1 m; geosearchstore $out $k frommember a byradius 1 m
         georadius_ro $k 1 2 1 m; georadiusbymember $k a 1 m; georadiusbymember_ro $k a 1 m",
    ),
    (
        "xgroup create $k g 0 mkstream",
        "xadd $k 1 a b; xlen $k; xrange $k - +; xrevrange $k + -; xdel $k 1; xdelex $k ids 1 1
         xackdel $k g ids 1 1; xtrim $k maxlen 9; xread streams $k 0; xack $k g 1; xpending $k g
         xreadgroup group g c streams $k >; xclaim $k g c 0 1; xautoclaim $k g c 0 0; xsetid $k 1
         xgroup create $k g 0; xgroup setid $k g 0; xgroup destroy $k h; xinfo stream $k
         xgroup createconsumer $k g c; xgroup delconsumer $k g c; xinfo groups $k
         xinfo consumers $k g",
    ),
];

/// The commands that tools send for every key.
const DESCRIPTIONS: &str = "
    exists $k; type $k; ttl $k; pttl $k; expiretime $k; pexpiretime $k; object encoding $k
    object freq $k; object idletime $k; object refcount $k; memory usage $k; dump $k
";

/// The commands that leave no key to count for.
const REMOVALS: &str = "del $k; unlink $k; getdel $k; move $k 1";

impl Cluster {
    /// Examines the entry of the key `$name` at a node.
    fn inspect<T>(&self, node: usize, name: &str, read: fn(&EntryRef<'_>) -> T) -> T {
        let key = Key::new(Db::default(), format!("{}{name}", self.tags[0]).as_bytes());
        let slot = slot_of(key.name());
        read(&self.nodes[node].state.context.store.lock(slot).find(slot, key.stored()).expect(name))
    }

    /// Returns the uses that a command adds to a new key at its primary.
    async fn added_uses(&self, create: &str, line: &str) -> u8 {
        let name = line.replace([' ', '$'], "");
        let own = |text: &str| text.replace('$', &format!("${name}"));
        let key = Key::new(Db::default(), format!("{}{name}k", self.tags[0]).as_bytes());
        let slot = slot_of(key.name());
        let store = &self.nodes[1].state.context.store;
        let uses = || store.lock(slot).find(slot, key.stored()).unwrap().uses();
        self.prepare(&own(create)).await;
        let before = uses();
        self.run(&own(line), Way::Direct).await;
        uses() - before
    }
}

#[test]
fn every_command_on_keys_is_a_use_a_description_or_a_removal() {
    let name_of = |line: &str| {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        resolve(&args).unwrap().name
    };
    let texts = USES.iter().map(|(_, text)| *text).chain([DESCRIPTIONS, REMOVALS]);
    let listed: BTreeSet<_> = texts.flat_map(lines).map(name_of).collect();
    for spec in ROWS.iter().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands)) {
        let is_on_keys = matches!(spec.runs, Runs::Slot | Runs::FanOut(_)) && !spec.keys.are_none();
        assert_eq!(listed.contains(spec.name), is_on_keys, "{}", spec.name);
    }
}

#[tokio::test(start_paused = true)]
async fn a_command_that_finds_its_key_counts_as_a_use() {
    let cluster = Cluster::new();
    let mut uncounted = Vec::new();
    for (create, text) in USES {
        for line in lines(text) {
            uncounted.extend((cluster.added_uses(create, line).await == 0).then_some(line));
        }
    }
    assert!(uncounted.is_empty(), "{uncounted:#?}");
}

#[tokio::test(start_paused = true)]
async fn a_change_counts_once_and_a_description_never() {
    let cluster = Cluster::new();
    for (text, expected) in [("incr $k; set $k 2 xx; expire $k 9", 1), (DESCRIPTIONS, 0)] {
        for line in lines(text) {
            assert_eq!(cluster.added_uses("set $k 1", line).await, expected, "{line}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_under_key_locks_counts_as_a_use() {
    let cluster = Cluster::new();
    let reads = "
        eval_ro return(redis.call('get',KEYS[1])) 2 $k %k
        eval_ro return(redis.call('strlen',KEYS[1])) 2 $k %k
        eval return(redis.call('get',KEYS[1])) 2 $k %k; lcs $k %k; mget $k %k; copy $k %k";
    for (number, line) in lines(reads).enumerate() {
        let line = line.replace("$k", &format!("$k{number}"));
        cluster.prepare(&format!("set $k{number} 1")).await;
        let reply = cluster.call(0, &cluster.words(&line, Way::TwoSlots)).await;
        assert!(!reply.starts_with(b"-"), "{line}: {reply:?}");
        assert!(cluster.inspect(1, &format!("k{number}"), |it| it.uses()) > 0, "{line}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_an_unconditional_string_is_plain_at_both_copies() {
    let cluster = Cluster::new();
    let plain = "
        set $k 1; set $k 1 ex 9; set $k 1 keepttl; setex $k 9 1; psetex $k 9000 1; mset $k 1
        msetex 1 $k 1 ex 9; set $k #1 + expire $k 9; incr $k + set $k 1";
    let others = "
        set $k 1 nx; set $k 1 + set $k 1 xx; set $k 1 get; set $k 1 + set $k 2 ifeq 1; setnx $k 1
        getset $k 1; msetnx $k 1; msetex 1 $k 1 nx; incr $k; set $k 1 + incr $k; incrbyfloat $k 1
        append $k 1; set $k #1 + append $k 1; setrange $k 0 1; setbit $k 0 1; pfadd $k a
        set $k #1 nx + expire $k 9; set $kk 1 + rename $kk $k; set $kk #1 + rename $kk $k
        set $kk 1 + copy $kk $k; hset $k a 1; rpush $k a; sadd $k a; zadd $k 1 a; xadd $k * a b
        eval return(redis.call('set',KEYS[1],1)) 1 $k
        eval return(redis.call('mset',KEYS[1],1,KEYS[2],1)) 2 $k %k";
    let cases = lines(plain).map(|it| (it, true)).chain(lines(others).map(|it| (it, false)));
    for (number, (case, is_plain)) in cases.enumerate() {
        for line in case.replace("$k", &format!("${number}k")).split(" + ") {
            cluster.call(0, &cluster.words(line, Way::TwoSlots)).await;
        }
        // The reply of a transaction may precede its last writes.
        cluster.run(&format!("persist ${number}k"), Way::Direct).await;
        let found =
            [1, 2].map(|node| cluster.inspect(node, &format!("{number}k"), |it| it.is_plain()));
        assert_eq!(found, [is_plain; 2], "{case}");
    }
}
