//! `client.unix_socket`: its clients and its file.

#![expect(clippy::unwrap_used, reason = "a test that cannot set up has failed")]

use std::fs;
use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;

use crate::support::resp::ok;
use crate::support::{Cluster, WAIT_TIMEOUT, program, wait_for};

fn started(path: &Path, settings: &[&str]) -> Cluster {
    let socket = format!("client.unix_socket={}", path.display());
    Cluster::started(1, &[&[socket.as_str()], settings].concat())
}

/// Sends inline commands, and returns the replies up to the end of the connection.
fn exchange(path: &Path, commands: &str) -> String {
    let mut stream = UnixStream::connect(path).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    stream.write_all(commands.as_bytes()).unwrap();
    let mut replies = String::new();
    stream.read_to_string(&mut replies).unwrap();
    replies
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
fn a_client_of_the_socket_logs_in_is_listed_and_counts_against_the_limit() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("client.sock");
    let password = folder.path().join("password");
    fs::write(&password, "sesame").unwrap();
    let password = format!("client.password_file={}", password.display());
    let cluster =
        started(&path, &[&password, "client.unix_socket_mode=0660", "client.max_clients=1"]);
    assert_eq!(mode(&path), 0o660);
    let commands = "GET k\nAUTH sesame\nINCR k\nCLIENT LIST\nCONFIG GET unixsocket* port\nQUIT\n";
    let replies = exchange(&path, commands);
    let shown = path.display();
    for part in [
        "-NOAUTH",
        "+OK\r\n:1\r\n",
        &format!(" addr={shown}:0 laddr={shown}:0 "),
        " flags=U ",
        &format!("\n{shown}\r\n$14\r\nunixsocketperm\r\n$3\r\n660\r\n"),
        &format!("\n{}\r\n", cluster.nodes[0].address("client").port()),
    ] {
        assert!(replies.contains(part), "{part}: {replies}");
    }
    let mut only = wait_for("the first client has gone", || {
        let mut client = cluster.client(0);
        (client.try_run(&["AUTH", "sesame"]).ok()? == ok()).then_some(client)
    });
    assert_eq!(only.run(&["INCR", "k"]).int(), Some(2));
    assert!(exchange(&path, "").starts_with("-ERR max number of clients"));
}

#[test]
fn a_node_replaces_and_removes_no_file_that_belongs_to_another() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("client.sock");
    let mut cluster = started(&path, &[]);
    cluster.nodes[0].kill();
    assert_eq!(mode(&path), 0o600);
    cluster.nodes[0].start();
    cluster.wait_settled(1);
    assert_eq!(exchange(&path, "QUIT\n"), "+OK\r\n");
    assert_eq!(cluster.nodes[0].terminate(), Some(0));
    assert!(!path.exists());

    cluster.nodes[0].start();
    cluster.wait_settled(1);
    let node = &mut cluster.nodes[0];
    fs::remove_file(&path).unwrap();
    let _other = UnixListener::bind(&path).unwrap();
    assert_eq!(node.terminate(), Some(0));
    for reason in ["another process listens there", "not a socket"] {
        node.start();
        assert_ne!(node.wait_exit(), Some(0));
        assert!(node.log().contains(reason), "{}", node.log());
        fs::remove_file(&path).unwrap();
        fs::write(&path, "data").unwrap();
    }
}

#[test]
fn the_path_and_the_mode_are_checked_with_the_settings() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("settings.toml");
    let long = format!("unix_socket = '{}'", "x".repeat(108));
    for (line, error) in [
        ("unix_socket_mode = 770", None),
        ("unix_socket_mode = 0o660", None),
        ("unix_socket_mode = 680", Some("octal 600 to 777, not 680")),
        ("unix_socket_mode = 1777", Some("octal")),
        ("unix_socket_mode = 0", Some("octal")),
        ("unix_socket = 'a'\n[admin]\nsocket = 'a'", Some("must differ")),
        (&long, Some("107 bytes")),
    ] {
        fs::write(&file, format!("[client]\n{line}\n")).unwrap();
        let output = program().args(["config", "check"]).arg(&file).output().unwrap();
        let text = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.success(), error.is_none(), "{line}: {text}");
        assert!(text.contains(error.unwrap_or_default()), "{line}: {text}");
    }
}
