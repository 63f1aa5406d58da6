//! The worked example of the manual, as it stands there, while a node of its cluster is killed.

#![expect(clippy::unwrap_used, reason = "a test that cannot set up has failed")]

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::support::skip::skip;
use crate::support::{Cluster, free_port, now, wait_for};

const PAGE: &str = include_str!("../../src/manual/example.md");
/// Where Debian has the packages of Node.
const NODE_PACKAGES: &str = "/usr/share/nodejs";

/// The program that stands in the manual in this language.
fn program(language: &str) -> &'static str {
    let (_, rest) = PAGE.split_once(&format!("```{language}\n")).unwrap();
    rest.split_once("```").unwrap().0
}

/// What a service answers, and how long that takes.
fn ask(port: u16) -> Option<(String, Duration)> {
    let began = now();
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(20))).ok()?;
    write!(stream, "GET /user/7 HTTP/1.0\r\n\r\n").ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    let (_, body) = answer.split_once("\r\n\r\n")?;
    Some((body.to_owned(), now() - began))
}

/// Ends a service with the test.
struct Service(Child);

impl Drop for Service {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

fn runs_through_a_death(mut command: Command, can_run: &[&str]) {
    let checked = Command::new(can_run[0])
        .args(&can_run[1..])
        .env("NODE_PATH", NODE_PACKAGES)
        .stderr(Stdio::null())
        .status();
    if !checked.is_ok_and(|status| status.success()) {
        skip(&format!("{} or its package redis is not installed", can_run[0]));
        return;
    }
    let mut cluster = Cluster::started(3, &[]);
    let nodes: Vec<String> =
        cluster.nodes.iter().map(|node| node.address("client").to_string()).collect();
    let port = free_port();
    command.env("NODES", nodes.join(",")).env("PORT", port.to_string());
    let _service = Service(command.env("NODE_PATH", NODE_PACKAGES).spawn().unwrap());
    let (first, slow) = wait_for("the service answers", || ask(port));
    assert!(
        first.contains("\"name\": \"user 7\"") || first.contains("\"name\":\"user 7\""),
        "{first}"
    );
    assert!(slow >= Duration::from_secs(1), "it comes from the slow source");
    let keys = |cluster: &Cluster| cluster.client(2).run(&["GET", "user:7"]).text();
    assert_eq!(keys(&cluster).as_ref(), Some(&first), "another node has it");
    cluster.nodes[0].kill();
    let (second, _) = ask(port).unwrap();
    assert_eq!(second, first);
    assert_eq!(keys(&cluster).as_ref(), Some(&first));
}

#[test]
fn the_service_in_python_goes_on_when_a_node_dies() {
    let mut command = Command::new("/usr/bin/python3");
    command.args(["-c", program("python")]).stderr(Stdio::null());
    runs_through_a_death(command, &["/usr/bin/python3", "-c", "import redis"]);
}

#[test]
fn the_service_in_node_goes_on_when_a_node_dies() {
    let mut command = Command::new("node");
    command.args(["-e", program("javascript")]);
    runs_through_a_death(command, &["node", "-e", "require('redis')"]);
}
