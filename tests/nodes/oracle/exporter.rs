//! The series that the Prometheus Redis exporter finds at a node, compared with Redis.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use super::Pair;
use crate::support::skip::skip;

/// Series for which a node has no meaningful value, because its memory comes from the system's
/// allocator, its threads share all work, and it keeps no count of system calls.
const NOT_AT_A_NODE: &[&str] = &[
    "redis_allocator_",
    "redis_client_recent_max_",
    "redis_clients_in_timeout_table",
    "redis_config_io_threads",
    "redis_cpu_sys_main_thread_",
    "redis_cpu_user_main_thread_",
    "redis_io_threads_active",
    "redis_total_reads_processed",
    "redis_total_writes_processed",
];

/// An exporter process that can scrape any server. It is killed when dropped.
struct Exporter {
    process: Child,
    address: SocketAddr,
}

impl Exporter {
    /// Starts the exporter. Returns `None` if it is not installed.
    fn start() -> Option<Self> {
        for _attempt in 0..5 {
            match Self::try_start()? {
                exporter if exporter.is_itself() => return Some(exporter),
                _another_test_has_the_port => {}
            }
        }
        panic!("the exporter does not start");
    }

    fn try_start() -> Option<Self> {
        let free = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap().local_addr().unwrap();
        let process = Command::new("prometheus-redis-exporter")
            .args(["-redis.addr", "", "-web.listen-address", &free.to_string()])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        let Ok(process) = process else {
            skip("no prometheus-redis-exporter here");
            return None;
        };
        let mut exporter = Self { process, address: free };
        while TcpStream::connect(free).is_err() && exporter.process.try_wait().unwrap().is_none() {
            std::thread::park_timeout(Duration::from_millis(20));
        }
        Some(exporter)
    }

    /// Returns whether an exporter listens on the port, which another test may have taken.
    fn is_itself(&self) -> bool {
        self.ask("/").is_some_and(|page| page.contains("Redis Exporter"))
    }

    /// Returns the response to `GET path`, or `None` if there is none.
    fn ask(&self, path: &str) -> Option<String> {
        let mut stream = TcpStream::connect(self.address).ok()?;
        stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).ok()?;
        let mut text = String::new();
        stream.read_to_string(&mut text).ok()?;
        Some(text)
    }

    /// Scrapes a server and returns the names of its series.
    fn found_at(&self, server: SocketAddr) -> BTreeSet<String> {
        let text = self.ask(&format!("/scrape?target=redis://{server}")).unwrap();
        assert!(text.contains("redis_up 1"), "{server} was not read: {text}");
        let names = text.lines().filter(|line| line.starts_with("redis_"));
        names.filter_map(|line| line.split(['{', ' ']).next()).map(str::to_owned).collect()
    }
}

impl Drop for Exporter {
    fn drop(&mut self) {
        let _it_may_be_gone = self.process.kill();
        let _it_was_killed = self.process.wait();
    }
}

#[test]
fn the_exporter_finds_the_same_series_as_at_redis() {
    let Some(mut pair) = Pair::start() else { return };
    let Some(exporter) = Exporter::start() else { return };
    pair.script(
        "set key value
         get key
         get nothing
         incr key",
    );
    let [node, redis] = pair.addresses.map(|address| exporter.found_at(address));
    assert!(redis.len() > 100, "{redis:?}");
    let has_a_reason = |name: &&String| NOT_AT_A_NODE.iter().any(|reason| name.starts_with(reason));
    let missing: Vec<_> = redis.difference(&node).filter(|name| !has_a_reason(name)).collect();
    assert!(missing.is_empty(), "a node lacks {missing:?}");
}
