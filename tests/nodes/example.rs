//! Runs the example services in Python and JavaScript, and kills a node meanwhile.

#![expect(clippy::unwrap_used, reason = "a test that cannot set up has failed")]

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::support::skip::skip;
use crate::support::{Cluster, free_port, now, wait_for};

const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/examples");
/// The folder of Debian's Node.js packages.
const NODE_PACKAGES: &str = "/usr/share/nodejs";

/// Requests a user from the service. Returns the response body and the latency.
fn request_user(port: u16) -> Option<(String, Duration)> {
    let began = now();
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(20))).ok()?;
    write!(stream, "GET /user/7 HTTP/1.0\r\n\r\n").ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    let (_, body) = answer.split_once("\r\n\r\n")?;
    Some((body.to_owned(), now() - began))
}

/// A service process, which is killed on drop.
struct Service(Child);

impl Drop for Service {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

/// Checks that the service keeps answering after its node is killed. Skips if `probe` fails.
fn assert_survives_node_death(mut command: Command, probe: &[&str]) {
    let checked = Command::new(probe[0])
        .args(&probe[1..])
        .env("NODE_PATH", NODE_PACKAGES)
        .stderr(Stdio::null())
        .status();
    if !checked.is_ok_and(|status| status.success()) {
        skip(&format!("{} or its package redis is not installed", probe[0]));
        return;
    }
    let mut cluster = Cluster::started(3, &[]);
    let nodes: Vec<String> =
        cluster.nodes.iter().map(|node| node.address("client").to_string()).collect();
    let port = free_port();
    command.env("NODES", nodes.join(",")).env("PORT", port.to_string());
    let _service = Service(command.env("NODE_PATH", NODE_PACKAGES).spawn().unwrap());
    let (first, slow) = wait_for("the service answers", || request_user(port));
    assert!(
        first.contains("\"name\": \"user 7\"") || first.contains("\"name\":\"user 7\""),
        "{first}"
    );
    assert!(slow >= Duration::from_secs(1), "the first request must miss the cache");
    let cached = |cluster: &Cluster| cluster.client(2).run(&["GET", "user:7"]).text();
    assert_eq!(cached(&cluster).as_ref(), Some(&first), "the service must cache its response");
    cluster.nodes[0].kill();
    let (second, _) = request_user(port).unwrap();
    assert_eq!(second, first);
    assert_eq!(cached(&cluster).as_ref(), Some(&first));
}

#[test]
fn the_python_service_survives_the_death_of_a_node() {
    let mut command = Command::new("/usr/bin/python3");
    command.arg(format!("{EXAMPLES}/web.py")).stderr(Stdio::null());
    assert_survives_node_death(command, &["/usr/bin/python3", "-c", "import redis"]);
}

#[test]
fn the_javascript_service_survives_the_death_of_a_node() {
    let mut command = Command::new("node");
    command.arg(format!("{EXAMPLES}/web.js"));
    assert_survives_node_death(command, &["node", "-e", "require('redis')"]);
}
