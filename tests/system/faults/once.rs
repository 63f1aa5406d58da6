//! The clients of one node notice only a delay while the other nodes are killed and stalled.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use super::load::sleep;
use super::scenario::env_number;
use crate::support::resp::{Client, Reply, bulk, ok};
use crate::support::{Cluster, wait_for};

const CLIENTS: usize = 12;
/// The sets of keys that a client uses in turn, so that every node is the primary of some.
const KEY_SETS: i64 = 16;
/// The durations of the stalls: around a failover, and beyond a fence.
const STALL_MILLIS: [u64; 5] = [3_000, 300, 700, 1_500, 6_000];

const ONE_KEY: &str = "return(redis.call('incr',KEYS[1]))";
const TWO_KEYS: &str = "redis.call('incr',KEYS[1])return(redis.call('incr',KEYS[2]))";

/// Returns the commands of a client's step, each with its only right reply.
fn commands(client: usize, step: i64) -> Vec<(String, Reply)> {
    let key = format!("{client}:{}", step % KEY_SETS);
    let count = step / KEY_SETS + 1;
    let queued = || Reply::Simple("QUEUED".to_owned());
    match client % 3 {
        0 => vec![
            (format!("INCR n{key}"), Reply::Int(count)),
            (format!("GET n{key}"), bulk(&count.to_string())),
            (format!("LPOP q{key}"), Reply::Bulk(None)),
            (format!("RPUSH q{key} {step}"), Reply::Int(1)),
            (format!("LPOP q{key}"), bulk(&step.to_string())),
            (format!("SET l{key} mine NX"), ok()),
            (format!("SET l{key} other NX"), Reply::Bulk(None)),
            (format!("GETDEL l{key}"), bulk("mine")),
        ],
        1 => vec![
            (format!("EVAL {ONE_KEY} 1 s{key}"), Reply::Int(count)),
            (format!("RPUSH q{key} {step}"), Reply::Int(1)),
            (
                format!("BLPOP q{key} 0"),
                Reply::Array(Some(vec![bulk(&format!("q{key}")), bulk(&step.to_string())])),
            ),
        ],
        _ => vec![
            (format!("EVAL {TWO_KEYS} 2 a{key} b{key}"), Reply::Int(count)),
            ("MULTI".to_owned(), ok()),
            (format!("INCR a{key}"), queued()),
            ("EXEC".to_owned(), Reply::Array(Some(vec![Reply::Int(2 * count)]))),
        ],
    }
}

/// Runs a step of a client. Every second client pipelines its commands.
fn run_step(connection: &mut Client, client: usize, step: i64) {
    let commands = commands(client, step);
    for pipeline in commands.chunks(if client.is_multiple_of(2) { commands.len() } else { 1 }) {
        let request =
            |(command, _): &(String, Reply)| format!("\"{}\"\r\n", command.replace(' ', "\" \""));
        connection
            .send_raw(pipeline.iter().map(request).collect::<String>().as_bytes())
            .expect("the node reads");
        for (command, expected) in pipeline {
            assert_eq!(&connection.receive().expect("the node answers"), expected, "{command}");
        }
    }
}

#[test]
#[ignore = "takes a minute or more"]
fn every_reply_is_right_while_the_other_nodes_fail() {
    static STEPS: AtomicUsize = AtomicUsize::new(0);
    static IS_OVER: AtomicBool = AtomicBool::new(false);
    let mut cluster = Cluster::started(3, &[]);
    let start = |client| {
        let mut connection = cluster.client(0);
        std::thread::spawn(move || {
            for step in (0..i64::MAX).take_while(|_| !IS_OVER.load(Ordering::Relaxed)) {
                run_step(&mut connection, client, step);
                STEPS.fetch_add(1, Ordering::Relaxed);
            }
        })
    };
    let clients: Vec<_> = (0..CLIENTS).map(start).collect();
    let await_progress = || {
        let goal = STEPS.load(Ordering::Relaxed) + 1_000;
        wait_for("the clients proceed", || (STEPS.load(Ordering::Relaxed) >= goal).then_some(()));
    };
    let rounds = (0..env_number("CHICKADEE_ROUNDS", 10)).zip(STALL_MILLIS.into_iter().cycle());
    for (round, stall) in rounds {
        let [killed, stalled] = if round % 2 == 0 { [1, 2] } else { [2, 1] };
        await_progress();
        cluster.nodes[killed].kill();
        await_progress();
        cluster.nodes[killed].start();
        cluster.wait_settled(3);
        await_progress();
        cluster.nodes[stalled].signal("STOP");
        sleep(Duration::from_millis(stall));
        cluster.nodes[stalled].signal("CONT");
        await_progress();
        cluster.wait_settled(3);
    }
    IS_OVER.store(true, Ordering::Relaxed);
    let failed = clients.into_iter().filter_map(|client| client.join().err()).count();
    assert_eq!(failed, 0, "{}", cluster.nodes[0].log());
    assert!(cluster.nodes[0].metric("chickadee_write_inquiries_total", "") > 0.0);
}
