//! The verbs on keys inside a node's container, and through forwarded ports.

use std::fs;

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
