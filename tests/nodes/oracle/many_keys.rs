//! Pipelines of commands on up to thousands of keys, while the members of the cluster change.

use super::{Oracle, Pair, SeededRng, assert_same, words};
use crate::support::Cluster;
use crate::support::servers::Server;

fn random_key(random: &mut SeededRng) -> String {
    let tag = random.pick(&["", "", "", "", "", "", "{a}", "{b}"]);
    format!(" {tag}{}", random.next() % 4_000)
}

fn random_line(random: &mut SeededRng) -> String {
    let name = random.pick(&["mget", "mget", "mset", "mset", "del", "unlink", "exists", "touch"]);
    // The larger counts exceed the parts in flight, and the keys of one step.
    let most: u64 = random.pick(&["3", "100", "100", "1500", "7000"]).parse().unwrap();
    let mut line = name.to_owned();
    for _ in 0..=random.next() % most {
        line += &random_key(random);
        if name == "mset" {
            let repeats = if random.next().is_multiple_of(50) { 60 } else { 1 };
            line.push(' ');
            line += &random.next().to_string().repeat(repeats);
        }
    }
    line
}

fn compare_pipeline(pair: &mut Pair, random: &mut SeededRng, story: &str) {
    let mut lines: Vec<String> = (0..3).map(|_| random_line(random)).collect();
    lines.push(format!("rpush{} item", random_key(random)));
    let commands: Vec<_> = lines.iter().map(|line| words(line)).collect();
    let commands: Vec<&[&[u8]]> = commands.iter().map(Vec::as_slice).collect();
    for (args, replies) in commands.iter().zip(pair.exchange(&commands)) {
        assert_same(&args[..2], &replies, story);
    }
}

fn restart(cluster: &mut Cluster) {
    assert_eq!(cluster.nodes[1].terminate(), Some(0));
    cluster.nodes[1].start();
}

fn crash(cluster: &mut Cluster) {
    cluster.nodes[2].kill();
    cluster.nodes[2].start();
}

fn join(cluster: &mut Cluster) {
    cluster.add(&[]);
}

#[test]
fn random_commands_on_many_keys_equal_redis_through_a_restart_a_kill_and_a_join() {
    let Some(oracle) = Oracle::of(Server::Redis7, None) else { return };
    let mut cluster = Cluster::started(3, &["peer.call_timeout=1s"]);
    let mut pair = Pair::of(cluster.nodes[0].address("client"), Box::new(()), oracle);
    let seed = std::env::var("SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(1);
    let mut random = SeededRng(seed);
    for (number, event) in [restart, crash, join].into_iter().enumerate() {
        let story = format!("SEED={seed} event {number}: ");
        for _ in 0..15 {
            compare_pipeline(&mut pair, &mut random, &story);
        }
        std::thread::scope(|scope| {
            let change = scope.spawn(|| {
                event(&mut cluster);
                cluster.wait_settled(cluster.nodes.len());
            });
            while !change.is_finished() {
                compare_pipeline(&mut pair, &mut random, &story);
            }
        });
        pair.same(&[b"dbsize"], &story);
    }
}
