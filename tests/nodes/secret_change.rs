//! Changing the cluster's secret: in rolling steps, with a full stop, and by mistake.

#![expect(clippy::unwrap_used, reason = "a test whose cluster answers something else has failed")]

use std::fs;
use std::net::{SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::mpsc::{self, TryRecvError};

use crate::support::resp::{Client, bulk, ok};
use crate::support::{Cluster, Node, WAIT_TIMEOUT, free_port, pause, program, wait_for};

/// Creates collections whose layout depends on the hash seed.
const FILL: &str = "for n = 1, 500 do
        redis.call('HSET', KEYS[1], n, n); redis.call('SADD', KEYS[2], n); redis.call('ZADD', KEYS[3], n, n)
    end
    return redis.call('HEXPIRE', KEYS[1], 3600, 'FIELDS', 1, 7)[1]";

const FIND: &str = "for n = 1, 500 do
        if not (redis.call('HGET', KEYS[1], n) and redis.call('SISMEMBER', KEYS[2], n) == 1
            and redis.call('ZSCORE', KEYS[3], n)) then return -n end
    end
    return redis.call('HTTL', KEYS[1], 'FIELDS', 1, 7)[1] > 0";

#[track_caller]
fn on_collections(client: &mut Client, script: &str) {
    for tag in 0..8 {
        let [hash, set, sorted] = ["h", "s", "z"].map(|kind| format!("{{{tag}}}{kind}"));
        let reply = client.run(&["EVAL", script, "3", &hash, &set, &sorted]);
        assert_eq!(reply.int(), Some(1), "{reply:?}");
    }
}

fn text(output: &Output) -> String {
    String::from_utf8([&output.stdout[..], &output.stderr].concat()).unwrap()
}

#[track_caller]
fn succeed(node: &Node, args: &[&str]) -> String {
    let output = node.cli(args);
    assert!(output.status.success(), "{args:?}: {}", text(&output));
    text(&output)
}

fn step_files(cluster: &Cluster, name: &str) -> [PathBuf; 3] {
    let folder = cluster.secret().with_file_name(name);
    let mut keygen = program();
    keygen.args(["keygen", "--cluster", name, "--rotate"]).arg(cluster.secret());
    assert!(keygen.arg("--out").arg(&folder).output().unwrap().status.success());
    assert!(!keygen.output().unwrap().status.success(), "the files are never overwritten");
    ["1-add", "2-use", "3-remove"].map(|file| folder.join(file))
}

fn start_with(node: &mut Node, file: &Path) {
    let flag = node.args.iter().position(|arg| arg == "--secret-file").unwrap();
    node.args[flag + 1] = file.display().to_string();
    node.start();
}

fn restart_with(node: &mut Node, file: &Path) {
    assert_eq!(node.terminate(), Some(0));
    start_with(node, file);
}

fn wait_verdict(node: &Node, part: &str) -> String {
    wait_for(&format!("the verdict of {} has {part:?}", node.name), || {
        Some(node.status()?["verdict"].to_string()).filter(|verdict| verdict.contains(part))
    })
}

fn rejected_gossip(node: &Node) -> f64 {
    node.metric("chickadee_gossip_packets_rejected_total", "")
}

/// Runs `work` while `client` writes numbered keys from `first` on. Returns the next number.
fn under_writes(mut client: Client, first: usize, work: impl FnOnce()) -> usize {
    let (running, stop) = mpsc::channel::<()>();
    let writer = std::thread::spawn(move || {
        let mut next = first;
        while stop.try_recv() == Err(TryRecvError::Empty) {
            next += usize::from(client.run(&["SET", &next.to_string(), "kept"]) == ok());
            pause();
        }
        next
    });
    work();
    drop(running);
    writer.join().unwrap()
}

#[test]
fn rolling_steps_lose_no_write_and_a_new_node_joins_with_the_last_file() {
    let mut cluster = Cluster::started(3, &["cluster.ring_grace=10m"]);
    on_collections(&mut cluster.client(0), FILL);
    let files = step_files(&cluster, "chickadee");
    succeed(&cluster.nodes[0], &["keys", "add", Cluster::new(&[]).secret().to_str().unwrap()]);
    succeed(&cluster.nodes[0], &["keys", "use", "1"]);
    let mut written = 0;
    for (step, file) in (1..).zip(&files) {
        for number in 0..3 {
            written = under_writes(cluster.client((number + 1) % 3), written, || {
                restart_with(&mut cluster.nodes[number], file);
                cluster.wait_settled(3);
            });
            if number == 1 {
                let waiting = format!("Step {step} of the change of the secret waits for n2 ");
                wait_verdict(&cluster.nodes[0], &waiting);
                on_collections(&mut cluster.client(0), FIND);
                assert!(cluster.nodes.iter().all(|node| rejected_gossip(node) < 1.0));
            }
        }
        succeed(&cluster.nodes[0], &["status", "--wait", "secret"]);
        wait_verdict(
            &cluster.nodes[0],
            if step < 3 { "the next step is safe" } else { "All well" },
        );
    }
    assert!(cluster.nodes.iter().all(|node| !node.log().contains("key ring file is damaged")));
    fs::copy(&files[2], cluster.secret()).unwrap();
    cluster.add(&[]);
    cluster.wait_settled(4);
    let mut client = cluster.client(3);
    on_collections(&mut client, FIND);
    assert!(written > 9);
    for key in 0..written {
        assert_eq!(client.run(&["GET", &key.to_string()]), bulk("kept"), "{key}");
    }
}

#[test]
fn a_node_that_missed_the_change_is_shut_out_until_it_gets_the_file() {
    let mut cluster = Cluster::started(3, &["cluster.ring_grace=10m"]);
    on_collections(&mut cluster.client(0), FILL);
    succeed(&cluster.nodes[0], &["keys", "add", Cluster::new(&[]).secret().to_str().unwrap()]);
    succeed(&cluster.nodes[0], &["keys", "use", "1"]);
    let gossip = cluster.nodes[2].address("gossip");
    cluster.nodes[2].kill();
    let old_packet = next_packet(gossip);
    let files = step_files(&cluster, "chickadee");
    wait_for("n2 is forgotten", || {
        cluster.nodes[0].cli(&["forget", "n2"]).status.success().then_some(())
    });
    cluster.wait_settled(2);
    for file in &files {
        for number in 0..2 {
            restart_with(&mut cluster.nodes[number], file);
            cluster.wait_settled(2);
        }
        succeed(&cluster.nodes[0], &["status", "--wait", "secret"]);
    }
    // A ring that arrives from a peer must stay bound to the new secret.
    succeed(&cluster.nodes[1], &["keys", "remove", "0"]);
    assert_rejects(&cluster.nodes[0], &old_packet);

    cluster.nodes[2].start();
    let verdict = wait_verdict(&cluster.nodes[2], "the file that the running nodes use now");
    assert!(!verdict.contains("chickadee form"), "{verdict}");
    cluster.nodes[0].wait_logged("peer was not accepted");
    assert_eq!(cluster.nodes[0].status().unwrap()["members"]["alive"], 2);
    let gossip = cluster.nodes[1].address("gossip");
    cluster.nodes[1].kill();
    assert_rejects(&cluster.nodes[2], &next_packet(gossip));
    cluster.nodes[1].start();
    cluster.wait_settled(2);

    restart_with(&mut cluster.nodes[2], &files[2]);
    cluster.wait_settled(3);
    on_collections(&mut cluster.client(2), FIND);
}

/// Receives the next gossip for a node that was killed.
fn next_packet(address: SocketAddr) -> Vec<u8> {
    let socket = UdpSocket::bind(address).unwrap();
    socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let mut packet = [0; 2048];
    let length = socket.recv(&mut packet).unwrap();
    packet[..length].to_vec()
}

fn assert_rejects(node: &Node, packet: &[u8]) {
    let unopened = || node.metric("chickadee_gossip_packets_rejected_total", "aead");
    let before = unopened();
    UdpSocket::bind("127.0.0.1:0").unwrap().send_to(packet, node.address("gossip")).unwrap();
    wait_for("the packet cannot be opened", || (unopened() > before).then_some(()));
}

#[test]
fn a_step_waits_for_a_stopped_node_and_works_with_an_operators_certificates() {
    let mut cluster = Cluster::new(&["cluster.ring_grace=10m"]);
    let folder = cluster.secret().with_file_name("");
    for args in [&["cert", "ca"][..], &["cert", "issue", "n"]] {
        assert!(program().args(args).current_dir(&folder).output().unwrap().status.success());
    }
    for (setting, file) in [("cert", "n.pem"), ("key", "n.key"), ("ca", "ca.pem")] {
        cluster.settings.push(format!("security.{setting}_file={}", folder.join(file).display()));
    }
    let [add, use_new, remove] = step_files(&cluster, "chickadee");
    fs::copy(&use_new, cluster.secret()).unwrap();
    cluster.add(&[]);
    cluster.add_stopped(free_port(), &[cluster.nodes[0].peer_port], &[]);
    start_with(&mut cluster.nodes[1], &add);
    cluster.wait_settled(2);
    cluster.nodes[1].terminate();
    let waited = cluster.nodes[0].cli(&["status", "--wait", "secret", "--timeout", "1s"]);
    assert_eq!(waited.status.code(), Some(4));
    wait_verdict(&cluster.nodes[0], "Step 2 of the change of the secret waits for n1 ");
    start_with(&mut cluster.nodes[1], &remove);
    cluster.wait_settled(2);
    restart_with(&mut cluster.nodes[0], &add);
    wait_verdict(&cluster.nodes[0], "the file that the running nodes use now");
}

#[test]
fn a_file_that_would_lock_a_node_out_is_reported_and_the_next_step_is_not() {
    let mut cluster = Cluster::started(2, &["cluster.ring_grace=10m"]);
    let node = &cluster.nodes[0];
    let [add, use_new, _] = step_files(&cluster, "chickadee");
    let [foreign, ..] = step_files(&cluster, "other");
    let stranger = Cluster::new(&[]);
    for (file, said, found) in [
        (stranger.secret(), "was replaced on n0 and n1", "a restart locks this node out"),
        (foreign, "cannot be used on n0 and n1", "was not made for the cluster `chickadee`"),
        (use_new, "was replaced on n0 and n1", "a restart locks this node out"),
        (add, "You may restart", "a restart is safe"),
    ] {
        fs::copy(file, cluster.secret()).unwrap();
        assert!(succeed(node, &["reload"]).contains("security.secret_file needs a restart"));
        let is_safe = wait_verdict(node, said).contains("You may restart");
        assert_eq!(is_safe, found.ends_with("safe"));
        let doctor = text(&node.cli(&["doctor"]));
        assert!(doctor.contains(found), "{doctor}");
        wait_for("the metric agrees", || {
            (is_safe == (node.metric("chickadee_secret_file_unsafe", "") < 0.5)).then_some(())
        });
    }
    let waited = node.cli(&["status", "--wait", "secret", "--timeout", "1s"]);
    assert_eq!(waited.status.code(), Some(4), "no node runs with the new file yet");
    cluster.nodes[1].kill();
    fs::copy(stranger.secret(), cluster.secret()).unwrap();
    wait_for("doctor cannot confirm the file", || {
        text(&cluster.nodes[0].cli(&["doctor"])).contains("no node answers to").then_some(())
    });
}

#[test]
fn the_replaced_original_of_a_credential_is_reported() {
    let mut cluster = Cluster::new(&[]);
    let originals = Cluster::new(&[]);
    let folder = |of: &Cluster| of.secret().with_file_name("").display().to_string();
    cluster.variables = vec![
        ("CREDENTIALS_DIRECTORY".into(), folder(&cluster)),
        ("CONFIGURATION_DIRECTORY".into(), folder(&originals)),
    ];
    cluster.add(&[]);
    cluster.wait_settled(1);
    assert!(!succeed(&cluster.nodes[0], &["reload"]).contains("secret"));
    let modified = fs::metadata(originals.secret()).unwrap().modified().unwrap();
    fs::copy(cluster.secret(), originals.secret()).unwrap();
    fs::File::open(originals.secret()).unwrap().set_modified(modified).unwrap();
    wait_verdict(&cluster.nodes[0], "The secret file has changed on n0");
    fs::remove_file(originals.secret()).unwrap();
    wait_verdict(&cluster.nodes[0], "The secret file cannot be used on n0");
}

#[test]
fn large_collections_survive_a_full_stop_with_an_unrelated_secret() {
    let mut cluster = Cluster::started(1, &[]);
    on_collections(&mut cluster.client(0), FILL);
    let other = Cluster::new(&[]);
    restart_with(&mut cluster.nodes[0], &other.secret());
    cluster.wait_settled(1);
    on_collections(&mut cluster.client(0), FIND);
}
