//! `chickadee import` from real servers and their files, compared key by key.

#![expect(clippy::unwrap_used, clippy::panic, reason = "a test ends where something is amiss")]

pub(crate) mod contents;
mod faults;
mod forms;
mod load;
mod manual;
mod provisional;
pub(crate) mod real_server;
mod snapshots;
pub(crate) mod workload;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use contents::Contents;
use real_server::{RealServer, run};
use serde_json::Value;
use workload::{Writer, fill, library};

use crate::support::resp::{Reply, bulk};
use crate::support::servers::Server;
use crate::support::{Cluster, free_port, program, wait_for};
use crate::tls::Authority;

/// A running import, which is killed when dropped.
struct Import {
    process: Child,
    folder: tempfile::TempDir,
}

/// The result of an import.
#[derive(Debug)]
struct Summary {
    code: Option<i32>,
    counts: Value,
    notes: String,
}

impl Import {
    fn start(cluster: &Cluster, args: &[&str]) -> Self {
        Self::spawn(program().arg("import").args(args), cluster)
    }

    fn spawn(command: &mut Command, cluster: &Cluster) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let file = |name| fs::File::create(folder.path().join(name)).unwrap();
        command.args(["--json", "--socket"]).arg(cluster.nodes[0].socket());
        let process = command.stdout(file("out")).stderr(file("notes")).spawn().unwrap();
        Self { process, folder }
    }

    fn notes(&self) -> String {
        fs::read_to_string(self.folder.path().join("notes")).unwrap()
    }

    /// Waits until this many sources have been copied and are followed.
    fn wait_following(&mut self, sources: usize) {
        wait_for("the import follows", || {
            assert_eq!(self.process.try_wait().unwrap(), None, "{}", self.notes());
            let notes = self.notes();
            (notes.matches("following").count() == sources && notes.contains("lag")).then_some(())
        });
    }

    fn signal(&self, name: &str) {
        let pid = self.process.id().to_string();
        assert!(Command::new("kill").args([&format!("-{name}"), &pid]).status().unwrap().success());
    }

    fn finish(mut self) -> Summary {
        let status = wait_for("the import ends", || self.process.try_wait().unwrap());
        let out = fs::read(self.folder.path().join("out")).unwrap();
        let counts =
            if out.is_empty() { Value::Null } else { serde_json::from_slice(&out).unwrap() };
        Summary { code: status.code(), counts, notes: self.notes() }
    }

    /// Ends `--follow`, which must succeed.
    #[track_caller]
    fn interrupt(self) -> Summary {
        self.signal("INT");
        let summary = self.finish();
        assert_eq!(summary.code, Some(0), "{summary:?}");
        summary
    }
}

impl Drop for Import {
    fn drop(&mut self) {
        let _it_may_be_gone = self.process.kill();
        let _it_was_killed = self.process.wait();
    }
}

impl Summary {
    #[track_caller]
    fn assert_failed(&self, code: i32, note: &str) {
        assert!(self.code == Some(code) && self.notes.contains(note), "{self:?}");
    }
}

fn import_file(cluster: &Cluster, file: &Path) -> Summary {
    Import::start(cluster, &[file.to_str().unwrap()]).finish()
}

fn recorded(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/rdb").join(name)
}

#[track_caller]
fn assert_copied(source: &RealServer, cluster: &Cluster) {
    Contents::of(&mut cluster.client(0)).assert_equals(&Contents::of(&mut source.client()));
}

/// Imports a server into a cluster of three nodes with `--follow`, while a client writes to the
/// server. Then exports the cluster, and compares both the cluster and the export with the server.
fn follow_under_writes(server: Server, options: &[&str]) {
    let Some(source) = RealServer::start(server, options, None) else { return };
    let cluster = Cluster::started(3, &[]);
    fill(&mut source.client());
    let writer = Writer::start(server, source.address);
    writer.wait_rounds(2);
    let mut import = Import::start(&cluster, &[&source.url(), "--follow"]);
    import.wait_following(1);
    assert_eq!(source.client().run(&["FUNCTION", "LOAD", &library("late")]), bulk("late"));
    wait_for("the import has caught up", || {
        (cluster.client(1).run(&["FCALL", "late", "0"]) == Reply::Int(1)).then_some(())
    });
    writer.wait_rounds(30);
    writer.stop();
    run(&mut source.client(), "FUNCTION DELETE early; SWAPDB 2 4; SELECT 4; INCR in:multi");
    let summary = import.interrupt();
    assert_copied(&source, &cluster);
    assert!(summary.counts["keys"].as_u64() > Some(500), "{summary:?}");
    assert!(summary.counts["writes"].as_u64() > Some(1000), "{summary:?}");
    assert!(!summary.notes.contains("SCAN"), "{summary:?}");

    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("export.rdb");
    let mut export = program();
    export.arg("export").arg(&file).arg("--socket").arg(cluster.nodes[2].socket());
    let output = export.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    // Redis 7.0 has no expiries of hash fields.
    let redis = if matches!(server, Server::Redis7) { Server::Redis7 } else { Server::Redis8 };
    let Some(restored) = RealServer::start(redis, &[], Some(&file)) else { return };
    Contents::of(&mut restored.client()).assert_equals(&Contents::of(&mut source.client()));
}

#[test]
fn redis_7_is_followed_under_writes_and_exported_again() {
    follow_under_writes(Server::Redis7, &["--repl-diskless-sync", "no"]);
}

#[test]
fn redis_8_is_followed_under_writes_and_exported_again() {
    follow_under_writes(Server::Redis8, &[]);
}

#[test]
fn valkey_is_followed_under_writes_and_exported_again() {
    follow_under_writes(Server::Valkey, &[]);
}

#[test]
fn the_files_of_all_servers_arrive_as_the_servers_load_them() {
    let cluster = Cluster::started(1, &[]);
    for (name, server, foreign) in [
        ("redis-6.2.rdb", Server::Redis7, &[][..]),
        ("redis-7.0.rdb", Server::Redis7, &[]),
        ("valkey-9.1.rdb", Server::Valkey, &[]),
        ("redis-8.6.rdb", Server::Redis8, &["vectors"]),
        ("redis-8.8.rdb", Server::Redis8, &["array", "vectors"]),
    ] {
        let Some(source) = RealServer::start(server, &[], Some(&recorded(name))) else { return };
        run(&mut cluster.client(0), "FLUSHALL");
        let summary = import_file(&cluster, &recorded(name));
        assert_eq!(summary.code, Some(i32::from(!foreign.is_empty())), "{name}: {summary:?}");
        assert_eq!(summary.counts["failed"], foreign.len(), "{name}: {summary:?}");
        for key in foreign {
            summary.assert_failed(1, &format!("not copied: key \"{key}\" of database 0"));
            run(&mut source.client(), &format!("DEL {key}"));
        }
        assert_copied(&source, &cluster);
        let keys = Contents::of(&mut source.client()).0.into_keys().filter(|it| it.contains('/'));
        assert_eq!(summary.counts["keys"], keys.count(), "{name}");
    }
}

#[test]
fn a_bad_file_or_argument_imports_nothing() {
    let cluster = Cluster::started(1, &[]);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("dump.rdb");
    let good = fs::read(recorded("redis-7.0.rdb")).unwrap();
    let mut damaged = good.clone();
    damaged[good.windows(4).position(|it| it == b"last").unwrap()] = b'f';
    let end = good.len();
    for (bytes, note) in [
        (&good[..2000], "cut off after 2000 bytes".to_owned()),
        (&damaged, format!("at offset {}: the checksum does not match", end - 8)),
        (&[&good[..], b"*1\r\n"].concat(), format!("at offset {end}: more bytes follow")),
        (b"name,value\n", "at offset 0: not an RDB file".to_owned()),
    ] {
        fs::write(&file, bytes).unwrap();
        import_file(&cluster, &file).assert_failed(1, &note);
    }
    import_file(&cluster, &folder.path().join("absent")).assert_failed(1, "cannot read");
    let refusal = |args: &[&str]| Import::start(&cluster, args).finish();
    refusal(&[file.to_str().unwrap(), "--follow"]).assert_failed(2, "--follow needs");
    let closed = format!("127.0.0.1:{}", free_port());
    refusal(&[&format!("redis://{closed}")]).assert_failed(1, &format!("the source {closed}"));
    let itself = format!("redis://{}", cluster.nodes[0].address("client"));
    refusal(&[&itself]).assert_failed(1, "it is Chickadee");
    let with_password = refusal(&[&format!("redis://:hidden@{closed}")]);
    with_password.assert_failed(2, "CHICKADEE_SOURCE_PASSWORD");
    assert!(!with_password.notes.contains("hidden"));
    assert_eq!(Contents::of(&mut cluster.client(0)), Contents::default());
}

#[test]
fn what_the_cluster_refuses_or_evicts_fails_the_import() {
    let Some(source) = RealServer::start(Server::Redis7, &["--databases", "20"], None) else {
        return;
    };
    let mut client = source.client();
    let long = "x".repeat(300_000);
    run(&mut client, &format!("SET long {long}; RPUSH list {} {long}", "a ".repeat(50_000)));
    run(&mut client, "MSET a 1 b 2 c 3 d 4; SELECT 17; SET far 1; SELECT 0");
    let strict = Cluster::started(1, &["client.max_value_size=64KiB"]);
    let summary = Import::start(&strict, &[&source.url()]).finish();
    for name in ["\"long\" of database 0", "\"list\" of database 0", "\"far\" of database 17"] {
        summary.assert_failed(1, &format!("not copied: key {name}"));
    }
    assert_eq!([&summary.counts["keys"], &summary.counts["failed"]], [4, 3]);
    summary.assert_failed(1, "exceeds `client.max_value_size`");
    let keys: Vec<String> = Contents::of(&mut strict.client(0)).0.into_keys().collect();
    assert_eq!(keys, ["0/a", "0/b", "0/c", "0/d"]);

    run(&mut client, "FLUSHALL");
    for number in 0..600 {
        run(&mut client, &format!("SETRANGE key:{number} 100000 x"));
    }
    let small = Cluster::started(1, &["memory.limit=32MiB"]);
    let summary = import_file(&small, &source.save());
    summary.assert_failed(1, "node n0 evicted");
    let kept = small.client(0).run(&["DBSIZE"]).int().unwrap();
    let lost = ["evicted", "failed"].map(|name| summary.counts[name].as_i64().unwrap());
    assert!(lost[0] > 0 && kept + lost[0] + lost[1] <= 600, "{kept}: {summary:?}");
}

#[test]
fn evictions_count_at_a_node_whose_client_port_is_out_of_reach() {
    let Some(source) = RealServer::start(Server::Redis7, &[], None) else { return };
    let mut client = source.client();
    for number in 0..600 {
        run(&mut client, &format!("SETRANGE key:{number} 100000 x"));
    }
    let mut cluster = Cluster::started(1, &["memory.limit=32MiB"]);
    // As with loopback ports on several hosts, the second node's address leads to the first.
    let advertise = format!("client.advertise={}", cluster.nodes[0].address("client"));
    cluster.add(&[&advertise]);
    cluster.wait_settled(2);
    let summary = import_file(&cluster, &source.save());
    summary.assert_failed(1, "other nodes evicted");
    assert!(!summary.notes.contains("INFO could not be read"), "{summary:?}");
}

#[test]
fn without_psync_a_source_is_scanned_and_followed_over_tls() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new(folder.path(), "authority");
    let files = authority.issue("both", 2100);
    let [trusted, certificate, key] =
        [&authority.file, &files.certificate, &files.key].map(|path| path.to_str().unwrap());
    let tls =
        ["--tls-ca-cert-file", trusted, "--tls-cert-file", certificate, "--tls-key-file", key];
    let port = free_port().to_string();
    let options = [&tls[..], &["--tls-port", &port]].concat();
    let Some(source) = RealServer::start(Server::Redis7, &options, None) else { return };
    let mut client = source.client();
    fill(&mut client);
    run(&mut client, "ACL SETUSER mover on >hidden ~* &* +@all -psync -sync");
    let cluster = Cluster::started(3, &[]);
    let start = |password: &str, trusted: &Path| {
        let mut command = program();
        command.args(["import", &format!("rediss://mover@localhost:{port}"), "--follow"]);
        command.args(&tls[2..]).arg("--tls-ca-file").arg(trusted);
        Import::spawn(command.env("CHICKADEE_SOURCE_PASSWORD", password), &cluster)
    };
    let stranger = Authority::new(folder.path(), "stranger");
    start("hidden", &stranger.file).finish().assert_failed(1, "invalid peer certificate");
    start("wrong", &authority.file).finish().assert_failed(1, "WRONGPASS");
    start("hidden", &authority.file).finish().assert_failed(1, "notify-keyspace-events");

    run(&mut client, "CONFIG SET notify-keyspace-events EA");
    let writes = "INCR counter; SET new:# a EX 3600; DEL string:#; RPUSH list #; RENAME new:# old";
    let writer = Writer::repeat(source.address, writes.to_owned());
    let mut import = start("hidden", &authority.file);
    import.wait_following(1);
    writer.wait_rounds(10);
    writer.stop();
    let summary = import.interrupt();
    assert!(summary.notes.contains("no PSYNC, so copying by SCAN and DUMP"), "{summary:?}");
    assert!(!summary.notes.contains("hidden"));
    assert_copied(&source, &cluster);
}

#[test]
fn all_masters_of_a_redis_cluster_are_followed() {
    let bus_ports = [(); 2].map(|()| free_port().to_string());
    let start = |port: &String| {
        RealServer::start(
            Server::Redis7,
            &["--cluster-enabled", "yes", "--cluster-port", port],
            None,
        )
    };
    let [Some(low), Some(high)] = bus_ports.each_ref().map(start) else { return };
    run(&mut low.client(), "CLUSTER ADDSLOTSRANGE 0 8191; CLUSTER SET-CONFIG-EPOCH 1");
    run(&mut high.client(), "CLUSTER ADDSLOTSRANGE 8192 16383; CLUSTER SET-CONFIG-EPOCH 2");
    let meet = format!("CLUSTER MEET 127.0.0.1 {} {}", high.address.port(), bus_ports[1]);
    run(&mut low.client(), &meet);
    let cluster = Cluster::started(3, &[]);
    // The tags `b` and `c` hash to the lower half of the slots, `a` and `d` to the upper half.
    for (master, tag) in [(&low, 'b'), (&high, 'a')] {
        wait_for("the Redis Cluster is up", || {
            master.client().run(&["CLUSTER", "INFO"]).text()?.contains("state:ok").then_some(())
        });
        run(&mut master.client(), &format!("SET {tag} early; SADD {{{tag}}}set a b"));
    }
    let mut import = Import::start(&cluster, &[&low.url(), "--follow"]);
    import.wait_following(2);
    run(&mut low.client(), "FLUSHALL; RPUSH c 1 2; INCR b; EXPIRE b 3600; EXPIRE c 3600");
    run(&mut high.client(), "APPEND a late; HSET d f 1; RENAME {a}set {a}renamed");
    let summary = import.interrupt();
    assert_eq!(summary.counts["keys"], 4);
    let mut expected = Contents::of(&mut low.client());
    expected.0.append(&mut Contents::of(&mut high.client()).0);
    assert_eq!(expected.0.len(), 5);
    Contents::of(&mut cluster.client(2)).assert_equals(&expected);
}

#[test]
fn a_key_whose_expiry_was_extended_survives_a_lag() {
    let Some(source) = RealServer::start(Server::Redis8, &[], None) else { return };
    let cluster = Cluster::started(1, &[]);
    let mut import = Import::start(&cluster, &[&source.url(), "--follow"]);
    import.wait_following(1);
    import.signal("STOP");
    let mut client = source.client();
    run(
        &mut client,
        "MULTI; SET extended a PX 50; EXPIRE extended 3600; SET kept a PX 50; PERSIST kept;
         SET counter 5 PX 50; INCR counter; EXPIRE counter 3600;
         HSET hash a 1 b 2; HPEXPIRE hash 50 FIELDS 1 a; HEXPIRE hash 3600 FIELDS 1 a;
         SET renewed a PX 50; SET renewed b XX EX 3600; SET gone a PX 60; EXEC",
    );
    wait_for("the first expiries have passed", || {
        (client.run(&["EXISTS", "gone"]) == Reply::Int(0)).then_some(())
    });
    import.signal("CONT");
    import.interrupt();
    assert_copied(&source, &cluster);
    assert_eq!(cluster.client(0).run(&["GET", "counter"]), bulk("6"));
}

#[test]
fn a_late_write_does_not_revive_what_has_expired() {
    let options = ["--enable-debug-command", "yes"];
    let Some(source) = RealServer::start(Server::Redis8, &options, None) else { return };
    let cluster = Cluster::started(1, &[]);
    let mut client = source.client();
    run(&mut client, "DEBUG SET-ACTIVE-EXPIRE 0");
    let mut import = Import::start(&cluster, &[&source.url(), "--follow"]);
    import.wait_following(1);
    import.signal("STOP");
    run(
        &mut client,
        "MULTI; SET counter 5 PX 50; INCR counter; SET kept a PX 50; SET kept b KEEPTTL;
         HSETEX hash PX 50 FIELDS 1 a 5; HINCRBY hash a 1; HEXPIRE hash 3600 FIELDS 1 a;
         SET gone a PX 60; EXEC",
    );
    wait_for("the first expiries have passed", || {
        (client.run(&["EXISTS", "gone"]) == Reply::Int(0)).then_some(())
    });
    import.signal("CONT");
    import.interrupt();
    assert_eq!(cluster.client(0).run(&["EXISTS", "counter", "kept"]), Reply::Int(0));
    assert_eq!(cluster.client(0).run(&["HGET", "hash", "a"]), bulk("6"));
}

#[test]
fn a_restart_of_the_only_copy_fails_the_import() {
    let Some(source) = RealServer::start(Server::Redis7, &[], None) else { return };
    run(&mut source.client(), "SET key value");
    let mut cluster = Cluster::started(1, &[]);
    let mut import = Import::start(&cluster, &[&source.url(), "--follow"]);
    import.wait_following(1);
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.wait_settled(1);
    import.signal("INT");
    let summary = import.finish();
    summary.assert_failed(1, "keys may be missing");
    summary.assert_failed(1, "warning: node n0");
}

#[test]
fn each_write_counts_once_although_a_node_dies_and_the_link_breaks() {
    let Some(source) = RealServer::start(Server::Redis7, &[], None) else { return };
    let mut cluster = Cluster::started(3, &[]);
    let writes: Vec<String> = (0..10).map(|n| format!("INCR n{n}; RPUSH list{n} #")).collect();
    let writer = Writer::repeat(source.address, writes.join(";"));
    let mut import = Import::start(&cluster, &[&source.url(), "--follow"]);
    import.wait_following(1);
    writer.wait_rounds(5);
    assert_eq!(source.client().run(&["CLIENT", "KILL", "TYPE", "replica"]), Reply::Int(1));
    wait_for("the import reconnects", || import.notes().contains("reconnecting").then_some(()));
    writer.wait_rounds(5);
    cluster.nodes[0].kill();
    writer.wait_rounds(20);
    writer.stop();
    import.interrupt();
    Contents::of(&mut cluster.client(1)).assert_equals(&Contents::of(&mut source.client()));
}
