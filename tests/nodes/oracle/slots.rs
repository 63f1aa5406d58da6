//! Commands, transactions and scripts over keys of several slots, on three nodes.

use super::types::{KEYS, random_line};
use super::{Pair, SeededRng, UNORDERED, words};

/// Runs its arguments as commands, which are separated by `;`, and returns all replies.
const RUN_ALL: &str = "local replies, command = {}, {}
for _, word in ipairs(ARGV) do
  if word == ';' then
    replies[#replies + 1] = redis.pcall(unpack(command)) command = {}
  else command[#command + 1] = word end
end
return replies";

/// Command templates for [`random_line`], in addition to `types::SHAPES`. In them, `k` is a key,
/// `i` an item and `p` an index.
const SHAPES: [&str; 20] = [
    "set k i",
    "get k",
    "append k i",
    "setrange k 3 i",
    "incr k",
    "getdel k",
    "msetnx k i k i",
    "mget k k k",
    "exists k k",
    "bitop xor k k k",
    "expire k 1000",
    "persist k",
    "ttl k",
    "move k 1",
    "copy k k db 1 replace",
    "zmpop 2 k k min count 2",
    "zrangestore k k p p",
    "zdiffstore k 2 k k",
    "sort k alpha limit 0 9 get # get * store k",
    "sort_ro k by * alpha limit 0 0",
];

fn line(random: &mut SeededRng) -> String {
    let shapes = if random.next().is_multiple_of(4) { &SHAPES[..] } else { &super::types::SHAPES };
    random_line(random, shapes)
}

/// Returns a few commands whose replies have a defined order.
fn lines(random: &mut SeededRng) -> Vec<String> {
    let count = usize::try_from(random.next() % 6).unwrap() + 1;
    let is_ordered = |line: &String| {
        !UNORDERED.iter().chain(&["ttl"]).any(|name| line.split(' ').next() == Some(name))
    };
    std::iter::repeat_with(|| line(random)).filter(is_ordered).take(count).collect()
}

/// Gives each key a collection that is too large for its primary to return whole when a transaction
/// locks the key. The transaction then has to fetch the blocks that it reads.
fn fill(pair: &mut Pair, random: &mut SeededRng) {
    for key in KEYS {
        let command = random.pick(&["rpush", "sadd", "zadd", "hset"]);
        let item = |number: u32| match command {
            "zadd" => format!(" {} item-{number:020}", number % 7),
            "hset" => format!(" item-{number:020} {number}"),
            _ => format!(" item-{number:020}"),
        };
        let items: String = (0..900).map(item).collect();
        pair.script(&format!("del {key}\n{command} {key}{items}"));
    }
}

#[test]
fn random_transactions_over_untagged_keys() {
    let Some(mut pair) = Pair::with_nodes(3) else { return };
    let seed = std::env::var("SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(1);
    let mut random = SeededRng(seed);
    for step in 0..3_000 {
        let story = format!("SEED={seed} step {step}: ");
        if step % 60 == 0 && step >= 1_200 {
            fill(&mut pair, &mut random);
        }
        match random.next() % 3 {
            0 => pair.same(&words(&line(&mut random)), &story),
            1 => {
                let lines = lines(&mut random).join("\n");
                pair.script(&format!("multi\n{lines}"));
                pair.same(&[b"exec"], &format!("{story}{lines}\n"));
            }
            _ => {
                let commands = lines(&mut random).join(" ; ") + " ;";
                let args = [&[b"eval", RUN_ALL.as_bytes(), b"0"][..], &words(&commands)].concat();
                pair.same(&args, &story);
            }
        }
    }
}

#[test]
fn sort_reads_the_keys_that_its_patterns_name() {
    let Some(mut pair) = Pair::with_nodes(3) else { return };
    pair.script(
        "rpush ids 3 1 2 4
         mset weight:1 30 weight:2 10 weight:3 20 name:1 ada name:2 bob name:3 cy
         hset user:1 age 5 city x
         hset user:2 age 3 city z
         hset user:3 age 4 city y
         sort ids by weight:*
         sort ids by weight:* desc limit 1 2
         sort ids by weight:* get name:* get #
         sort ids by user:*->age get user:*->city get user:*->none get user:*
         sort ids by user:*->city alpha
         sort ids by name:*
         sort ids by nosort desc get name:*
         sort ids get constant get name:*->
         sort_ro ids by weight:* get name:*
         sort ids by weight:* get name:* store names
         lrange names 0 -1
         sadd tags b c a
         sort tags by nosort store names
         lrange names 0 -1
         multi
         set weight:4 15
         sort ids by weight:*
         exec
         eval return(redis.call(unpack(ARGV))) 0 sort ids by weight:* get name:*",
    );
}

#[test]
fn commands_move_values_between_any_keys() {
    let Some(mut pair) = Pair::with_nodes(3) else { return };
    pair.script(
        "set a 1 ex 1000
         move a 0
         move a 16
         move a x
         move none 1
         move a 1
         exists a
         set a 2
         move a 1
         select 1
         ttl a
         rename a b
         ttl b
         pfadd p x y
         pfadd q y z
         pfmerge r p q
         pfcount r
         pfcount p q
         geoadd places 13.36 38.11 one 15.08 37.50 two
         geosearchstore near places fromlonlat 15 37 byradius 100 km
         zrange near 0 -1
         rpush jobs 1 2 3
         blmove jobs active left right 1
         brpoplpush jobs active 1
         blmove none active left right 0.05
         blmpop 1 2 none active left count 5
         lcs b r
         xadd events 1-1 f v
         rename events log
         multi
         xadd log 2-1 f w
         xgroup create log team 0
         xreadgroup group team ada streams log >
         rpush jobs 4
         blpop none jobs 0
         sinter none none2
         exec
         xpending log team",
    );
}
