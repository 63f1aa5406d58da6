//! The verbs on keys inside a node's container, and through forwarded ports.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpListener;

use crate::support::{Cluster, free_port, program};

#[test]
fn a_backup_is_piped_out_and_in_with_the_variables_of_the_node() {
    let folder = tempfile::tempdir().unwrap();
    let [passwords, backup] = ["passwords", "backup"].map(|name| folder.path().join(name));
    fs::write(&passwords, "# for clients\r\nnew one\r\nold\r\n").unwrap();
    fs::write(&backup, "").unwrap();
    let cluster = Cluster::started(1, &[&format!("client.password_file={}", passwords.display())]);
    let run = |line: &str| {
        let mut command = program();
        command.args(line.split(' ')).arg("--socket").arg(cluster.nodes[0].socket());
        command.env("CHICKADEE_CLIENT_PASSWORD_FILE", &passwords).env("TMPDIR", folder.path());
        let output = command.stdin(fs::File::open(&backup).unwrap()).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        output.stdout
    };
    run("set key value");
    fs::write(&backup, run("export -")).unwrap();
    run("del key");
    run("import -");
    assert_eq!(run("get key --format plain"), b"value");
    assert_eq!(folder.path().read_dir().unwrap().count(), 2, "no temporary file stays");
}

#[test]
fn a_forwarded_client_port_is_used_only_if_it_leads_to_the_same_node() {
    let port = free_port();
    let advertise = format!("client.advertise=127.0.0.2:{port}");
    let listen = format!("client.listen=127.0.0.1:{port}");
    let forwarded =
        Cluster::started(1, &[&advertise, &listen, "client.cluster_listen=127.0.0.1:0"]);
    let other = Cluster::started(1, &[&advertise]);
    let output = forwarded.nodes[0].cli(&["set", "key", "right"]);
    assert!(output.status.success(), "{output:?}");
    let output = other.nodes[0].cli(&["set", "key", "wrong"]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("another server"), "{output:?}");
    assert_eq!(forwarded.nodes[0].cli(&["get", "key", "--format", "plain"]).stdout, b"right");
}

#[test]
fn another_server_at_the_advertised_address_gets_no_password_and_no_command() {
    let stranger = TcpListener::bind("127.0.0.1:0").unwrap();
    let advertise = format!("client.advertise={}", stranger.local_addr().unwrap());
    let cluster = Cluster::started(1, &[&advertise]);
    let admin = cluster.nodes[0].address("admin").to_string();
    let other_node = format!("$32\r\n{:032x}\r\n", 7);
    for reply in ["-ERR Syntax error in HELLO option 'NODEID'\r\n", "+OK\r\n", &other_node] {
        for verb in ["set key value", "del --pattern *", "export -", "import -"] {
            let stranger = stranger.try_clone().unwrap();
            let reply = reply.to_owned();
            let serving = std::thread::spawn(move || {
                let (mut stream, _) = stranger.accept().unwrap();
                stream.write_all(reply.as_bytes()).unwrap();
                let mut received = String::new();
                stream.read_to_string(&mut received).unwrap();
                received
            });
            let mut command = program();
            command.args(verb.split(' ')).args(["--addr", &admin]);
            let output = command.env("CHICKADEE_PASSWORD", "hidden").output().unwrap();
            assert_eq!(output.status.code(), Some(3), "{verb}: {output:?}");
            assert!(
                String::from_utf8_lossy(&output.stderr).contains("another server"),
                "{output:?}"
            );
            assert_eq!(serving.join().unwrap(), "*3\r\n$5\r\nHELLO\r\n$1\r\n2\r\n$6\r\nNODEID\r\n");
        }
    }
}

#[test]
fn an_action_refuses_the_socket_of_another_node_at_the_same_path() {
    let asked = Cluster::started(1, &[]);
    let local = Cluster::started(1, &[]);
    let admin = asked.nodes[0].address("admin").to_string();
    let reload = || program().args(["reload", "--addr", &admin]).output().unwrap();
    assert!(reload().status.success());
    fs::rename(local.nodes[0].socket(), asked.nodes[0].socket()).unwrap();
    let output = reload();
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("another node"), "{output:?}");
}

#[test]
fn a_verb_logs_in_with_the_credential_of_the_node() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("password");
    fs::write(&file, "of the clients\n").unwrap();
    let cluster = Cluster::started(1, &[&format!("client.password_file={}", file.display())]);
    let mut command = program();
    command.args(["set", "key", "value", "--socket"]).arg(cluster.nodes[0].socket());
    let output = command.env("CREDENTIALS_DIRECTORY", folder.path()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}
