//! The routes of admin HTTP that tell of keys need the login of a client, and its rights.

#![expect(clippy::unwrap_used, reason = "a test that cannot set up has failed")]

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chickadee_server::limits::AUTH_FAILURES_ALLOWED;

use crate::support::resp::{Reply, bulk, ok};
use crate::support::{Cluster, Node, now, program};
use crate::tls::Authority;

const ROUTES: [&str; 5] = [
    "/v1/ring/locate?key=app:1",
    "/v1/explain?key=app:1",
    "/v1/explain?key=other",
    "/v1/slots?to=9",
    "/v1/usage",
];

const USERS: &str = "user default on >d:1 ~* &* +@all
    user app on >a ~app:* +@read
    user writer on >w %W~* +@all
    user elsewhere on >e ~* db=1 +@all
    user pinger on >p ~* +ping
    user disabled off >x ~* +@all";

/// Sends `GET path` over TCP with `user:password`, unless that is empty. Returns the response.
fn get(node: &Node, path: &str, login: &str) -> String {
    let mut stream = TcpStream::connect(node.address("admin")).unwrap();
    write!(stream, "GET {path} HTTP/1.0\r\n").unwrap();
    if !login.is_empty() {
        write!(stream, "Authorization: Basic {}\r\n", STANDARD.encode(login)).unwrap();
    }
    stream.write_all(b"\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

fn code(node: &Node, path: &str, login: &str) -> u16 {
    get(node, path, login).split(' ').nth(1).unwrap().parse().unwrap()
}

fn with_users(users: &str) -> (Cluster, tempfile::NamedTempFile) {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, users).unwrap();
    (Cluster::started(1, &[&format!("client.acl_file={}", file.path().display())]), file)
}

#[test]
fn a_caller_learns_only_what_its_user_could_at_the_client_port() {
    let (cluster, _file) = with_users(USERS);
    let node = &cluster.nodes[0];
    for (login, expected) in [
        ("default:d:1", [200; 5]),
        (":d:1", [200; 5]),
        ("", [401; 5]),
        ("disabled:x", [401; 5]),
        ("app:a", [200, 200, 403, 403, 403]),
        ("writer:w", [403; 5]),
        ("elsewhere:e", [200, 403, 403, 403, 403]),
        ("pinger:p", [200, 403, 403, 403, 403]),
    ] {
        assert_eq!(ROUTES.map(|path| code(node, path, login)), expected, "{login}");
    }
    assert!(get(node, "/v1/usage", "").contains("www-authenticate: Basic"));
    assert_eq!(ROUTES.map(|path| node.http(path).unwrap().0), [200; 5]);
    for path in ["/", "/metrics", "/healthz", "/readyz", "/v1/status", "/v1/overview"] {
        assert_eq!(code(node, path, ""), 200, "{path}");
    }
    let mut client = cluster.client(0);
    assert_eq!(client.run(&["AUTH", "d:1"]), ok());
    assert_eq!(client.run(&["ACL", "SETUSER", "stored", "on", ">s", "~*", "+@read"]), ok());
    assert_eq!(ROUTES.map(|path| code(node, path, "stored:s")), [200; 5]);
    assert_eq!(client.run(&["ACL", "SETUSER", "stored", "resetkeys"]), ok());
    assert_eq!(ROUTES.map(|path| code(node, path, "stored:s")), [403; 5]);
    let Reply::Array(Some(log)) = client.run(&["ACL", "LOG", "1"]) else { panic!("no log") };
    assert!(matches!(&log[0], Reply::Array(Some(fields)) if fields.contains(&bulk("stored"))));
}

#[test]
fn a_caller_without_a_login_has_the_rights_of_an_open_default_user() {
    let (cluster, _file) = with_users("user default on nopass ~app:* +@all");
    assert_eq!(ROUTES.map(|path| code(&cluster.nodes[0], path, "")), [200, 200, 401, 401, 401]);
}

#[test]
fn where_clients_need_a_certificate_a_caller_without_a_password_learns_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new(folder.path(), "ca");
    let own = authority.issue("node", 2100);
    let settings = [
        "client.tls_listen=127.0.0.1:0",
        &format!("client.tls_cert_file={}", own.certificate.display()),
        &format!("client.tls_key_file={}", own.key.display()),
        &format!("client.tls_client_ca_file={}", authority.file.display()),
    ];
    let cluster = Cluster::started(1, &settings);
    for login in ["", "default:any"] {
        assert_eq!(ROUTES.map(|path| code(&cluster.nodes[0], path, login)), [403; 5]);
    }
}

#[test]
fn guesses_at_both_ports_count_together() {
    let (cluster, _file) = with_users(USERS);
    let node = &cluster.nodes[0];
    for _ in 0..AUTH_FAILURES_ALLOWED {
        assert!(cluster.client(0).run(&["AUTH", "hush"]).is_error());
    }
    let began = now();
    assert_eq!(code(node, "/v1/usage", "app:hush"), 401);
    assert!((now() - began).as_millis() >= 1_000);
    assert!(!node.log().contains("hush"));
}

#[test]
fn the_verbs_log_in_with_their_variables() {
    let (cluster, _file) = with_users(USERS);
    let address = cluster.nodes[0].address("admin").to_string();
    let run = |verb: &str, variables: &[(&str, &str)]| {
        let mut command = program();
        command.args(verb.split(' ')).args(["--addr", &address]).envs(variables.iter().copied());
        let output = command.output().unwrap();
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    for verb in ["usage", "slots", "explain other", "ring locate other"] {
        assert!(run(verb, &[("CHICKADEE_PASSWORD", "d:1")]).0, "{verb}");
        let (is_done, said) = run(verb, &[]);
        assert!(!is_done && said.contains("CHICKADEE_PASSWORD"), "{verb}: {said}");
    }
    let app = [("CHICKADEE_USER", "app"), ("CHICKADEE_PASSWORD", "a")];
    assert!(run("explain app:1", &app).0);
    assert!(run("explain other", &app).1.contains("NOPERM"));
}
