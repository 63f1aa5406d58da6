//! No command gives a value a new version without changing it, while a copy of its slot is away.

use std::collections::BTreeMap;

use chickadee_base::types::{BodyRef, Version, WallMillis, intent_table_slot};

use super::table::{LINEAR, examples, lines};
use super::*;

/// Commands that change nothing in the values of [`Cluster::fill`], and in these two.
const PREPARATION: &str = "set $n 1; pfadd $log a";
const IDLE: &str = "
    xreadgroup group group busy streams $stream >; xreadgroup group group new streams $stream >
    xreadgroup group group busy streams $stream 99999; xreadgroup group group new streams $stream 0
    xautoclaim $stream group busy 9999999 0; xautoclaim $stream group new 9999999 0
    xclaim $stream group busy 9999999 1-1; xack $stream group 1-9; xdel $stream 1-9
    xtrim $stream maxlen 9999; xtrim $stream minid 0; xsetid $stream 600-1
    xgroup createconsumer $stream group busy; xadd $none nomkstream * f v
    hset $hash #1 1; hincrby $hash #1 0; hincrbyfloat $hash #1 0; hdel $hash none
    hpersist $hash fields 1 #1; hgetex $hash persist fields 1 #1; hgetdel $hash fields 1 none
    hexpire $hash 9 xx fields 1 #1; hsetex $hash fnx fields 1 #1 2
    sadd $set #1; spop $set 0; smove $set $set #1; ltrim $list 0 -1; lset $list 0 #0; lpop $list 0
    lrem $list 0 none; linsert $list before none a; lmove $none $list left left; lpop $none
    zadd $zset 1 #1; zadd $zset gt 0 #1; zincrby $zset 0 #1; zremrangebyscore $zset -9 -1
    zpopmin $zset 0; zpopmin $none; zremrangebyrank $zset 9999 9999
    incrby $n 0; incrbyfloat $n 0; set $n 2 nx; set $n 1 xx; set $none 1 xx; getex $n persist
    setbit $string 9 0; bitfield $string incrby u8 8 0; persist $n; expire $n 9 xx; rename $n $n
    pfadd $log a; pfcount $log; delifeq $n 2; delifeq $none 1; expire $none 0; getdel $none
    digest $n; bitcount $n; bitpos $n 1; lcs $n $n; copy $n $log; sort $none; sort_ro $none
    dump $n; hgetall $hash; hkeys $hash; hvals $hash; smembers $set; sunion $set; zunion 1 $zset
";

/// The commands that replace or remove a whole value, whatever it was.
const REPLACING: &str = "
    set setex psetex getset mset msetex del unlink restore restore-asking bitop sunionstore
    sinterstore sdiffstore zunionstore zinterstore zdiffstore zrangestore geosearchstore
";

/// The blocks and the expiry of a value. A missing one has neither.
type Content = (Vec<Vec<u8>>, Option<WallMillis>);

fn name_of(line: &str) -> &str {
    line.split(' ').next().unwrap()
}

impl Cluster {
    async fn with_returning_replica() -> Self {
        let cluster = Self::new();
        cluster.fill(SMALL).await;
        for line in lines(PREPARATION) {
            cluster.prepare(line).await;
        }
        for node in &cluster.nodes {
            let members = [(0, Phase::Active), (1, Phase::Active), (2, Phase::Returning)];
            node.state.publish(table_of(node.view().me, &members).into());
        }
        cluster
    }

    /// Returns the entries of the first slot at its primary.
    fn entries(&self) -> BTreeMap<Vec<u8>, (Version, Content)> {
        let slot = slot_of(self.tags[0].as_bytes());
        let mut entries = BTreeMap::new();
        self.nodes[1].state.context.store.lock(slot).scan(slot, 0, 1_000, &mut |_, entry| {
            let blocks = match entry.body() {
                BodyRef::String(value) => vec![value.to_vec()],
                BodyRef::Collection(_, blocks) => blocks.iter().map(<[u8]>::to_vec).collect(),
                BodyRef::Tombstone => Vec::new(),
            };
            entries.insert(entry.key().to_vec(), (entry.version(), (blocks, entry.expires_at())));
        });
        entries.retain(|key, _| intent_table_slot(key).is_none());
        entries
    }
}

#[test]
fn the_commands_without_a_cost_example_are_covered_too() {
    let covered: Vec<_> = lines(IDLE).map(name_of).chain(REPLACING.split_whitespace()).collect();
    assert_eq!(LINEAR.split_whitespace().find(|name| !covered.contains(name)), None);
}

#[tokio::test(start_paused = true)]
async fn an_idle_command_leaves_all_entries_as_they_are() {
    let mut writing = Vec::new();
    for way in [Way::Direct, Way::TwoSlots] {
        let cluster = Cluster::with_returning_replica().await;
        for line in lines(IDLE) {
            let before = cluster.entries();
            let (reply, _) = cluster.run(line, way).await;
            assert!(!reply.starts_with(b"-"), "{line}: {reply:?}");
            writing.extend((cluster.entries() != before).then_some((line, way)));
        }
    }
    assert_eq!(writing, []);
}

#[tokio::test(start_paused = true)]
async fn a_repeated_command_gives_a_new_version_only_to_what_it_changes() {
    let cluster = Cluster::with_returning_replica().await;
    let mut redundant = Vec::new();
    for line in examples().flat_map(|line| [line; 2]) {
        let mut before = cluster.entries();
        cluster.run(line, Way::Direct).await;
        let is_redundant = cluster.entries().into_iter().any(|(key, (version, content))| {
            let old = before.remove(&key).unwrap_or_else(|| (Version::ZERO, Content::default()));
            version != old.0 && content == old.1
        });
        if is_redundant && REPLACING.split_whitespace().all(|name| name != name_of(line)) {
            redundant.push(line);
        }
    }
    assert_eq!(redundant, [""; 0]);
}
