//! Nodes that announce host names, each with a certificate for its own name only.

#![expect(clippy::unwrap_used, reason = "a test that cannot set up has failed")]

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use rustls::version::TLS13;

use crate::support::resp::{Client, bulk};
use crate::support::skip::skip;
use crate::support::{Cluster, free_port, wait_for};
use crate::tls::{Authority, TlsClient};

/// For each line of its input, a program writes ten keys in each mode. Its resolver maps all names
/// to loopback.
const PYTHON: &str = r#"
import logging, os, socket, sys, redis
logging.disable()
resolve = socket.getaddrinfo
socket.getaddrinfo = lambda host, *rest: resolve("127.0.0.1", *rest)
# In cluster mode, version 4.3 fails to copy itself when it reloads its map, and drops an option.
redis.RedisCluster.__deepcopy__ = lambda self, _: self
redis.cluster.REDIS_ALLOWED_KEYS += ("ssl_check_hostname",)
tls = dict(ssl=True, ssl_ca_certs=os.environ["CA"], ssl_check_hostname=True, socket_timeout=5)
nodes = lambda kind: [(f"n{i}.cache.test", int(it)) for i, it in enumerate(os.environ[kind].split())]
clients = {
    "sentinel": redis.Sentinel(nodes("client_tls"), sentinel_kwargs=tls, **tls).master_for("chickadee"),
    "cluster": redis.RedisCluster(*nodes("cluster_tls")[0], **tls),
}
for line in sys.stdin:
    try:
        for mode, client in clients.items():
            for number in range(10):
                client.set(f"{mode}{number}", line.strip())
        print("ok", flush=True)
    except Exception as error:
        print(repr(error), flush=True)
"#;

const RUBY: &str = r##"
require "redis"
$stdout.sync = true
Socket.singleton_class.prepend(Module.new { def getaddrinfo(_, *rest); super("127.0.0.1", *rest); end })
tls = { ssl: true, ssl_params: { ca_file: ENV["CA"] }, timeout: 5 }
nodes = ->(kind) { ENV[kind].split.map.with_index { |it, i| { host: "n#{i}.cache.test", port: it.to_i } } }
clients = {
  sentinel: Redis.new(host: "chickadee", sentinels: nodes["client_tls"], **tls),
  cluster: Redis.new(cluster: nodes["cluster_tls"], **tls),
}
$stdin.each_line do |line|
  clients.each { |mode, client| 10.times { |number| client.set("#{mode}#{number}", line.strip) } }
  puts "ok"
rescue StandardError => error
  puts error.inspect
end
"##;

/// Nodes with fixed TLS ports. Node `N` announces `nN.cache.test`, with the plain ports 1 and 2.
struct Site {
    cluster: Cluster,
    authority: Authority,
    _folder: tempfile::TempDir,
}

impl Site {
    /// Starts nodes whose certificates also name the hosts in `also`.
    fn start(count: usize, also: &[&str]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let authority = Authority::new(folder.path(), "authority");
        let mut cluster = Cluster::new(&["client.moving_address=true"]);
        for number in 0..count {
            let host = format!("n{number}.cache.test");
            let own = authority.issue_for(&host, &[&[host.as_str()], also].concat(), 2020..2099);
            cluster.add(&[
                &format!("client.advertise={host}:1"),
                &format!("client.cluster_advertise={host}:2"),
                &format!("client.tls_listen=127.0.0.1:{}", free_port()),
                &format!("client.cluster_tls_listen=127.0.0.1:{}", free_port()),
                &format!("client.tls_cert_file={}", own.certificate.display()),
                &format!("client.tls_key_file={}", own.key.display()),
            ]);
        }
        cluster.wait_settled(count);
        Self { cluster, authority, _folder: folder }
    }

    fn port(&self, node: usize, which: &str) -> u16 {
        self.cluster.nodes[node].address(which).port()
    }

    /// Sends a command over TLS, and returns the connection.
    fn send(&self, node: usize, lines: &str) -> TlsClient {
        let address = self.cluster.nodes[node].address("client_tls");
        let mut client =
            TlsClient::connect(address, &self.authority.file, None, &[&TLS13]).unwrap();
        client.ask(lines).unwrap();
        client
    }

    /// Returns the lines of a reply over TLS, joined by spaces.
    fn ask(&self, node: usize, command: &str) -> String {
        read_until(&mut self.send(node, &format!("{command}\r\nPING")), "+PONG")
    }
}

/// Returns the lines before `end`, without the lengths of strings.
fn read_until(client: &mut TlsClient, end: &str) -> String {
    let lines = std::iter::repeat_with(|| client.line().unwrap()).take_while(|line| line != end);
    lines.filter(|line| !line.starts_with('$')).collect::<Vec<_>>().join(" ")
}

#[test]
fn every_address_for_clients_has_the_host_name() {
    let mut site = Site::start(2, &["127.0.0.1"]);
    let home = usize::from(site.ask(0, "SENTINEL MASTERS").contains("n1."));
    let other = 1 - home;
    let [master, sentinel] =
        [home, other].map(|it| format!("n{it}.cache.test {}", site.port(it, "client_tls")));
    let host = format!("n{other}.cache.test");
    let port = site.port(other, "cluster_tls");
    for (command, expected) in [
        ("SENTINEL GET-MASTER-ADDR-BY-NAME chickadee", master.clone()),
        ("SENTINEL MASTER chickadee", master.replace(' ', " port ")),
        ("SENTINEL SENTINELS chickadee", sentinel.replace(' ', " port ")),
        ("CLUSTER SLOTS", format!("{host} :{port}")),
        ("CLUSTER SHARDS", format!(":{port} ip 127.0.0.1 endpoint {host} hostname {host}")),
        ("CLUSTER NODES", format!("{host}:{port}@{},{host} ", site.port(other, "gossip"))),
    ] {
        wait_for(&format!("{command} has {expected}"), || {
            site.ask(home, command).contains(&expected).then_some(())
        });
    }

    let subscribe = "HELLO 3\r\nCLIENT SETINFO LIB-NAME redis-py\r\n\
                     CLIENT MAINT_NOTIFICATIONS ON\r\nSUBSCRIBE +switch-master";
    let mut listener = site.send(home, subscribe);
    read_until(&mut listener, "+switch-master");
    let mut plain = Client::connect(site.cluster.nodes[home].address("cluster"));
    plain.run(&["GET", "key"]);
    site.cluster.nodes[home].signal("TERM");
    let moved = wait_for("the node redirects", || plain.run(&["GET", "key"]).text());
    assert_eq!(moved, format!("MOVED 12539 {host}:2"));
    let events = read_until(&mut listener, &sentinel.replace(' ', ":"));
    assert!(events.contains(&format!("chickadee {master} {sentinel}")), "{events}");
    assert!(events.contains("MOVING"), "{events}");

    let node = &mut site.cluster.nodes[home];
    node.wait_exit();
    node.args
        .extend(["--set=client.advertise=", "--set=client.cluster_advertise="].map(String::from));
    node.start();
    let unnamed = format!("127.0.0.1:{}@", site.port(home, "cluster_tls"));
    wait_for("a removed name is forgotten", || {
        site.ask(other, "CLUSTER NODES").contains(&unnamed).then_some(())
    });
}

#[test]
fn doctor_compares_the_certificate_with_the_announced_hosts() {
    let site = Site::start(1, &["*.pods.test"]);
    for (setting, host, level) in [
        ("log.level=info", "n0.cache.test", "ok"),
        ("client.advertise=a.pods.test:0", "a.pods.test", "ok"),
        ("client.advertise=a.b.pods.test:0", "a.b.pods.test", "fail"),
        ("client.cluster_advertise=n1.cache.test:0", "n1.cache.test", "fail"),
        ("client.advertise=0.0.0.0:0", "127.0.0.1", "warn"),
    ] {
        let output = site.cluster.nodes[0].cli(&["doctor", "--json", "--set", setting]);
        let page: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        let mut findings = page["findings"].as_array().unwrap().iter();
        let found =
            findings.find(|it| it["found"].to_string().contains(&format!("sent to {host},")));
        assert_eq!(found.and_then(|it| it["level"].as_str()), Some(level), "{setting}: {page}");
    }
}

/// Runs `program` while each node is stopped and restarted. `probe` fails without the library.
#[expect(clippy::print_stderr, reason = "a failing test shows the client's errors")]
fn verifies_each_node([interpreter, flag]: [&str; 2], probe: &str, program: &str) {
    if !Command::new(interpreter).args([flag, probe]).output().is_ok_and(|it| it.status.success()) {
        skip(&format!("{interpreter} or its Redis client is not installed"));
        return;
    }
    let mut site = Site::start(3, &[]);
    let ports = |which| (which, [0, 1, 2].map(|it| site.port(it, which).to_string()).join(" "));
    let mut process = Command::new(interpreter)
        .args([flag, program])
        .env("CA", &site.authority.file)
        .envs(["client_tls", "cluster_tls"].map(ports))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut answers = BufReader::new(process.stdout.take().unwrap()).lines();
    let mut write = |value: &str, mut reader: Client| {
        wait_for(&format!("the library writes {value}"), || {
            writeln!(process.stdin.as_ref().unwrap(), "{value}").unwrap();
            let answer = answers.next().unwrap().unwrap();
            eprintln!("{value}: {answer}");
            assert!(!answer.contains("certificate"), "{answer}");
            (answer == "ok").then_some(())
        });
        for key in ["sentinel9", "cluster9"] {
            assert_eq!(reader.run(&["GET", key]), bulk(value));
        }
    };
    let cluster = &mut site.cluster;
    write("first", cluster.client(0));
    for node in 0..3 {
        assert_eq!(cluster.nodes[node].terminate(), Some(0));
        write("stopped", cluster.client((node + 1) % 3));
        cluster.nodes[node].start();
        cluster.wait_settled(3);
        write("restarted", cluster.client(node));
    }
    // This closes the program's input.
    assert!(process.wait().unwrap().success());
}

#[test]
fn redis_py_verifies_each_node_through_a_rolling_restart() {
    verifies_each_node(["/usr/bin/python3", "-c"], "from redis import RedisCluster", PYTHON);
}

#[test]
fn redis_rb_verifies_each_node_through_a_rolling_restart() {
    verifies_each_node(["ruby", "-e"], "require 'redis'; Redis::Cluster", RUBY);
}
