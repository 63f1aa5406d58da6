//! Measures the work of job queues at three nodes, on loopback and 2 ms apart, and at a Redis or
//! Valkey primary with its asynchronous replica: `cargo bench --bench queues [-- PART…]`.
//!
//! The idle workers need `ulimit -n` above 3,000. An error reply ends the benchmark.

mod harness;
#[path = "../support/mod.rs"]
mod support;

use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use harness::deployment::Deployment;
use harness::load::{Load, require_generator};
use harness::table::Table;
use harness::{alternate, median, options, peers, sleep};
use support::now;
use support::resp::{Client, commands};

const ROUND_TRIP: Duration = Duration::from_millis(2);
/// The duration of one measurement of a rate.
const PERIOD: Duration = Duration::from_secs(1);

/// The units of the pipelines. `#` stands for a number.
const PIPELINES: [(&str, &str); 5] = [
    ("`INCR`", "INCR|k#"),
    ("scripts", "EVAL|return redis.call('INCR', KEYS[1])|1|k#"),
    ("`MULTI`s", "MULTI;INCR|k#;EXPIRE|k#|99;EXEC"),
    ("`PUBLISH`", "PUBLISH|news|#"),
    ("`RPOPLPUSH`", "RPOPLPUSH|waiting|taken"),
];

/// The requests for one job, as Sidekiq enqueues it. `@` stands for the prefix of the keys.
const ENQUEUE: &[&str] = &["MULTI;SADD|@queues|default;LPUSH|@queue:default|job;EXEC"];
/// The requests that add, take and finish one job. Like BullMQ's scripts, they declare the keys of
/// the queue, but not that of the job.
const SCRIPTED: &[&str] = &[
    "EVAL|local id = redis.call('INCR', KEYS[1]) redis.call('HSET', ARGV[1] .. id, 'data', 'x')
        redis.call('LPUSH', KEYS[2], id)|2|@id|@wait|@",
    "EVAL|local id = redis.call('RPOPLPUSH', KEYS[1], KEYS[2])
        redis.call('HINCRBY', ARGV[1] .. id, 'attempts', 1)|2|@wait|@active|@",
    "EVAL|local id = redis.call('RPOP', KEYS[1]) redis.call('DEL', ARGV[1] .. id)
        redis.call('XADD', KEYS[2], 'MAXLEN', '~', 1000, '*', 'done', id)|2|@active|@events|@",
];
const JOBS: [(&str, &[&str]); 2] =
    [("enqueue with `MULTI`", ENQUEUE), ("run jobs with scripts", SCRIPTED)];

fn addresses(side: &Deployment) -> Vec<SocketAddr> {
    let others = side.nodes().iter().skip(1).map(|node| node.address("client"));
    std::iter::once(side.address).chain(others).collect()
}

/// Opens connections to all nodes in turn.
fn connect(side: &Deployment, count: usize) -> Vec<Client> {
    addresses(side).into_iter().cycle().take(count).map(Client::connect).collect()
}

fn send(client: &mut Client, pipeline: &[Vec<String>]) {
    for reply in client.pipeline(pipeline) {
        assert!(!reply.is_error(), "{reply:?}");
    }
}

fn pipeline_millis(side: &Deployment, unit: &str) -> f64 {
    let mut clients = connect(side, 2);
    send(&mut clients[1], &commands("SUBSCRIBE|news"));
    let pipeline: Vec<_> =
        (0..100).flat_map(|it| commands(&unit.replace('#', &it.to_string()))).collect();
    send(&mut clients[0], &commands(&format!("RPUSH|waiting{}", "|job".repeat(200))));
    // A new connection has fewer replies in flight.
    send(&mut clients[0], &pipeline);
    let began = now();
    send(&mut clients[0], &pipeline);
    (now() - began).as_secs_f64() * 1e3
}

fn jobs_per_second(side: &Deployment, job: &[&str], prefix: &str) -> f64 {
    let requests: Vec<_> = job.iter().map(|it| commands(&it.replace('@', prefix))).collect();
    let mut clients = connect(side, 30);
    let began = now();
    let mut counts = vec![0_u32; clients.len()];
    std::thread::scope(|scope| {
        for (client, count) in clients.iter_mut().zip(&mut counts) {
            scope.spawn(|| {
                while now() - began < PERIOD {
                    for request in &requests {
                        send(client, request);
                    }
                    *count += 1;
                }
            });
        }
    });
    f64::from(counts.iter().sum::<u32>()) / (now() - began).as_secs_f64()
}

/// Measures additions to a Bloom filter, sent to all nodes in turn.
fn bitmap_micros(side: &Deployment) -> f64 {
    const ADDITIONS: u32 = 600;
    let script = "for i = 1, 7 do redis.call('SETBIT', KEYS[1], i * 9000000 + ARGV[1], 1) end";
    let mut clients = connect(side, 3);
    send(&mut clients[0], &commands("DEL|filter;SETBIT|filter|64000000|1"));
    let before = side.cpu_time();
    for number in 0..ADDITIONS {
        let add = commands(&format!("EVAL|{script}|1|filter|{number}"));
        send(&mut clients[number as usize % 3], &add);
    }
    side.cpu_time().saturating_sub(before).as_secs_f64() * 1e6 / f64::from(ADDITIONS)
}

/// Measures workers that repeat `BRPOP` with a timeout of two seconds, as Sidekiq's do.
fn idle_percent(side: &Deployment) -> f64 {
    let queues: Vec<_> = (0..50).map(|it| format!("idle:{it}")).collect();
    let pop = commands(&format!("BRPOP|{}|2", queues.join("|"))).remove(0);
    let mut workers = connect(side, 3_000);
    // Spread the calls over the timeout.
    for worker in &mut workers {
        worker.send(&pop).expect("the server reads");
        sleep(Duration::from_micros(500));
    }
    let mut repeat_all = || {
        for worker in &mut workers {
            let reply = worker.receive().expect("the call times out");
            assert!(!reply.is_error(), "{reply:?}");
            worker.send(&pop).expect("the server reads");
        }
    };
    repeat_all();
    let before = side.cpu_time();
    let began = now();
    repeat_all();
    100.0 * side.cpu_time().saturating_sub(before).div_duration_f64(now() - began)
}

fn main() -> ExitCode {
    options::run("queues [-- pipelines|jobs|cpu]", |options| {
        let parts = options.parts(&["pipelines", "jobs", "cpu"])?;
        require_generator()?;
        let mut sides = vec![
            Deployment::chickadee(&options.program, 3, &[]),
            Deployment::apart(&options.program, 3, ROUND_TRIP, &[]),
        ];
        sides.extend(peers::find()?.iter().map(|peer| Deployment::peer(peer, 2)));
        let names = sides.iter().map(|side| side.name.as_str());
        let table = Table::begin(&std::iter::once("").chain(names).collect::<Vec<_>>());
        let print = |title: &str, figures: &[f64]| {
            let cells =
                figures.iter().map(|it| format!("{it:.*}", if *it < 100.0 { 2 } else { 0 }));
            table.row(&std::iter::once(title.to_owned()).chain(cells).collect::<Vec<_>>());
        };
        // Each round takes about half a minute. A median needs an odd number of them.
        let rounds = (options.rounds() / 3) | 1;
        let measure = |round: &dyn Fn(&Deployment) -> f64| -> Vec<f64> {
            alternate(&sides, rounds, round).into_iter().map(median).collect()
        };
        if parts.contains(&"pipelines") {
            for (name, unit) in PIPELINES {
                print(
                    &format!("a pipeline of 100 {name}, ms"),
                    &measure(&|it| pipeline_millis(it, unit)),
                );
            }
        }
        if parts.contains(&"jobs") {
            for (name, job) in JOBS {
                let [plain, tagged] =
                    ["q:", "{q}:"].map(|prefix| measure(&|it| jobs_per_second(it, job, prefix)));
                print(&format!("30 clients {name}, jobs/s"), &plain);
                let ratios: Vec<_> =
                    plain.iter().zip(tagged).map(|(plain, tagged)| plain / tagged).collect();
                print("the same, of the rate with a hash tag", &ratios);
            }
        }
        if parts.contains(&"cpu") {
            let load = Load::PIPELINED.sized_for(options);
            for write in ["LPUSH list #", "HSET hash # #", "ZADD sorted # #", "APPEND log #"] {
                print(&format!("`{write}`, µs of CPU"), &measure(&|it| load.cost(it, write)));
            }
            print("a script that sets 7 bits of 8 MB, µs of CPU", &measure(&bitmap_micros));
            print(
                "3,000 idle workers on 50 queues, % of a core",
                &sides.iter().map(idle_percent).collect::<Vec<_>>(),
            );
        }
        Ok(())
    })
}
