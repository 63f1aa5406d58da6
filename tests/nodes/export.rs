//! `chickadee export`, `DUMP` and `RESTORE` against real servers, compared key by key.

#![expect(clippy::unwrap_used, clippy::panic, reason = "a test ends where something is amiss")]

use std::fs;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use serde_json::Value;

use crate::import::contents::Contents;
use crate::import::real_server::{RealServer, run};
use crate::import::workload::{Writer, library};
use crate::support::resp::{Client, Reply, ok};
use crate::support::servers::Server;
use crate::support::{Cluster, Node, free_port, program, wait_for};

/// Values of all types. The stream has every width of listpack element, and ids far apart.
const VALUES: &str = "SET text value EX 3600; MSET small -7 wide 40000 padded 007; PFADD hll a b;
    RPUSH list a 1 -300 b; SADD set a b 1; SADD numbers 3 1 2; ZADD sorted -inf a 0.1 b 1e300 c;
    HSET hash a 1 b two; EXPIRE hash 3600; XGROUP CREATE empty g $ MKSTREAM;
    XADD stream 1-5000 a 1; XADD stream 2-1 a 2; XADD stream 70000-1 b 3 c 4; XADD stream 99999-1 a 5;
    XADD stream 9999999999999-1 a 6; XADD stream 18446744073709551615-0 a 7;
    XGROUP CREATE stream g 0; XGROUP CREATE stream late 2-1; XGROUP CREATECONSUMER stream g idle;
    XREADGROUP GROUP g ada COUNT 3 STREAMS stream >; XCLAIM stream g bob 0 2-1; XDEL stream 70000-1";

const LONG_ENTRIES: &str = "
    for n, size in ipairs{0, 63, 64, 125, 126, 4095, 4096, 16377, 16379, 70000} do
        redis.call('XADD', KEYS[1], n .. '-1', 'f', string.rep('x', size), 'g', n)
    end
    for n = 100, 350 do redis.call('XADD', KEYS[1], n .. '-1', 'f', n) end";

const EXPIRING_FIELDS: &str =
    "HSET timed a 1 b 2 c 3; HEXPIRE timed 3600 FIELDS 1 a; HEXPIRE timed 7200 FIELDS 1 c";

/// Settings under which a value of a megabyte does not fit in one reply.
const SHORT_REPLIES: &[&str] = &["client.max_value_size=1MiB", "client.output_buffer_limit=1MiB"];

fn fill(client: &mut Client) {
    run(client, VALUES);
    assert_eq!(client.run(&["EVAL", LONG_ENTRIES, "1", "long"]), Reply::Bulk(None));
    assert_eq!(client.run(&[b"SET".as_slice(), b"binary\0\xff", b"\r\n\0"]), ok());
}

/// A folder that an export writes to.
struct Backup(tempfile::TempDir);

/// The result of an export.
#[derive(Debug)]
struct Summary {
    code: Option<i32>,
    counts: Value,
    notes: String,
}

impl Backup {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("backup.rdb")
    }

    fn files(&self) -> usize {
        fs::read_dir(self.0.path()).unwrap().count()
    }

    /// Runs an export, which must succeed.
    #[track_caller]
    fn write(&self, node: &Node, options: &[&str]) -> Summary {
        let summary = finish(start(node, &self.path(), options));
        assert_eq!(summary.code, Some(0), "{summary:?}");
        summary
    }

    /// Loads the file into a real server, which also verifies its packed encodings.
    fn load(&self, server: Server) -> Option<Contents> {
        let options = ["--sanitize-dump-payload", "yes"];
        Some(Contents::of(&mut RealServer::start(server, &options, Some(&self.path()))?.client()))
    }
}

fn start(node: &Node, path: &Path, options: &[&str]) -> Child {
    export_command(node, path, options).spawn().unwrap()
}

fn export_command(node: &Node, path: &Path, options: &[&str]) -> Command {
    let mut command = program();
    command.arg("export").arg(path).args(options).args(["--json", "--socket"]).arg(node.socket());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn finish(export: Child) -> Summary {
    let output = export.wait_with_output().unwrap();
    let counts = serde_json::from_slice(&output.stdout).unwrap_or_default();
    Summary { code: output.status.code(), counts, notes: String::from_utf8(output.stderr).unwrap() }
}

/// Starts an export that the caller expects to wait for an unavailable node, and waits until it has
/// connected as the node's only client.
fn start_held_up(node: &Node, backup: &Backup) -> Child {
    let has_clients = || node.metric("chickadee_clients", "") > 0.0;
    wait_for("earlier clients have gone", || (!has_clients()).then_some(()));
    let mut export = start(node, &backup.path(), &["--timeout", "60s"]);
    wait_for("the export has connected", || {
        (has_clients() || export.try_wait().unwrap().is_some()).then_some(())
    });
    export
}

fn keys(client: &mut Client) -> Vec<Vec<u8>> {
    let Reply::Array(Some(keys)) = client.run(&["KEYS", "*"]) else { panic!("no keys") };
    keys.into_iter().map(bytes).collect()
}

fn bytes(reply: Reply) -> Vec<u8> {
    let Reply::Bulk(Some(bytes)) = reply else { panic!("{reply:?}") };
    bytes
}

fn copy_by_dump(from: &mut Client, to: &mut Client) {
    for key in keys(from) {
        let payload = bytes(from.run(&[b"DUMP".as_slice(), &key]));
        let at = from.run(&[b"PEXPIRETIME".as_slice(), &key]).int().unwrap().max(0).to_string();
        let restore = [b"RESTORE".as_slice(), &key, at.as_bytes(), &payload, b"ABSTTL"];
        assert_eq!(to.run(&restore), ok(), "{}", key.escape_ascii());
    }
}

#[test]
fn payloads_travel_from_each_real_server_and_back() {
    let cluster = Cluster::started(2, &[]);
    let mut ours = cluster.client(0);
    for server in [Server::Redis7, Server::Redis8, Server::Valkey] {
        let options = ["--sanitize-dump-payload", "yes"];
        let Some(real) = RealServer::start(server, &options, None) else { continue };
        let mut theirs = real.client();
        fill(&mut theirs);
        if server == Server::Redis7 {
            // Redis 8 and Valkey encode a listpack element of this size differently, and refuse the
            // encoding of Redis 7.
            run(&mut theirs, &format!("XADD boundary 1-1 f {}", "x".repeat(16_378)));
        } else {
            run(&mut theirs, EXPIRING_FIELDS);
        }
        let mut expected = Contents::of(&mut theirs);
        copy_by_dump(&mut theirs, &mut ours);
        Contents::of(&mut ours).assert_equals(&expected);
        if server == Server::Valkey {
            // Valkey does not read the field expiry of Redis.
            run(&mut ours, "DEL timed");
            expected.0.remove("0/timed");
        }
        run(&mut theirs, "FLUSHALL");
        copy_by_dump(&mut ours, &mut theirs);
        Contents::of(&mut theirs).assert_equals(&expected);
        run(&mut ours, "FLUSHALL");
    }
}

#[test]
fn redis_counts_the_elements_that_were_added_to_its_hyperloglog_here() {
    let Some(real) = RealServer::start(Server::Redis7, &["--hll-sparse-max-bytes", "0"], None)
    else {
        return;
    };
    let cluster = Cluster::started(1, &[]);
    let mut ours = cluster.client(0);
    let mut theirs = real.client();
    run(&mut theirs, "PFADD visitors a b; PFCOUNT visitors");
    copy_by_dump(&mut theirs, &mut ours);
    run(&mut ours, "PFADD visitors c");
    run(&mut theirs, "FLUSHALL");
    copy_by_dump(&mut ours, &mut theirs);
    assert_eq!(theirs.run(&["PFCOUNT", "visitors"]).int(), Some(3));
}

#[test]
fn redis_migrates_keys_alone_and_in_cluster_mode() {
    let cluster = Cluster::started(2, &[]);
    let port = cluster.nodes[0].address("client").port();
    let mut ours = cluster.client(1);
    let bus = free_port().to_string();
    for options in [&[][..], &["--cluster-enabled", "yes", "--cluster-port", &bus]] {
        let Some(real) = RealServer::start(Server::Redis7, options, None) else { return };
        let mut theirs = real.client();
        if !options.is_empty() {
            run(&mut theirs, "CLUSTER ADDSLOTSRANGE 0 16383");
            wait_for("Redis serves its slots", || {
                (!theirs.run(&["GET", "k"]).is_error()).then_some(())
            });
        }
        run(&mut theirs, "SET {t}a 1 EX 3600; RPUSH {t}b x y");
        let migrate = ["MIGRATE", "127.0.0.1", &port.to_string(), "", "3", "60000", "REPLACE"];
        assert_eq!(theirs.run(&[&migrate[..], &["KEYS", "{t}a", "{t}b"]].concat()), ok());
        run(&mut ours, "SELECT 3");
        assert!(ours.run(&["TTL", "{t}a"]).int().unwrap() > 0);
        assert_eq!(ours.run(&["LLEN", "{t}b"]), Reply::Int(2));
        run(&mut ours, "FLUSHALL");
    }
}

#[test]
fn an_export_loads_in_each_real_server_and_field_expiry_is_never_lost_silently() {
    let cluster = Cluster::started(3, &[]);
    let node = &cluster.nodes[0];
    let mut client = cluster.client(1);
    fill(&mut client);
    assert_eq!(client.run(&["SET", &"long name ".repeat(5_000), "value"]), ok());
    run(&mut client, "SELECT 15; SET last database; SELECT 0; HSET timed a 1 b 2 c 3");
    let without_expiry = Contents::of(&mut client);
    let backup = Backup::new();
    let summary = backup.write(node, &[]);
    assert_eq!(summary.counts["keys"], without_expiry.0.len());
    assert_eq!(summary.counts["databases"], 2);
    assert_eq!(summary.notes, "");
    assert_eq!(fs::metadata(backup.path()).unwrap().permissions().mode() & 0o777, 0o600);
    for server in [Server::Redis7, Server::Redis8, Server::Valkey] {
        let Some(loaded) = backup.load(server) else { return };
        loaded.assert_equals(&without_expiry);
    }

    run(&mut client, EXPIRING_FIELDS);
    let with_expiry = Contents::of(&mut client);
    for (options, server, expected, note) in [
        (&[][..], Server::Redis8, &with_expiry, "needs Redis 7.4"),
        (&["--field-expiry", "valkey"][..], Server::Valkey, &with_expiry, "needs Valkey 9"),
        (&["--field-expiry", "drop"][..], Server::Redis7, &without_expiry, "never expire"),
    ] {
        let summary = backup.write(node, options);
        assert_eq!(summary.counts["hashes_with_field_expiry"], 1);
        assert!(summary.notes.contains(note), "{summary:?}");
        backup.load(server).unwrap().assert_equals(expected);
    }
    assert_eq!(backup.files(), 1);
}

#[test]
fn an_export_has_the_function_libraries() {
    let cluster = Cluster::started(1, &[]);
    let mut client = cluster.client(0);
    for name in ["first", "second"] {
        assert!(!client.run(&["FUNCTION", "LOAD", &library(name)]).is_error());
    }
    let backup = Backup::new();
    assert_eq!(backup.write(&cluster.nodes[0], &[]).counts["libraries"], 2);
    let Some(loaded) = backup.load(Server::Redis7) else { return };
    loaded.assert_equals(&Contents::of(&mut client));
}

/// Stores a value of each type that does not fit in one reply under [`SHORT_REPLIES`].
fn fill_large(client: &mut Client) {
    let filler = "x".repeat(2_000);
    for n in 1..=600 {
        let item = format!("{n}{filler}");
        let commands = format!(
            "RPUSH list {item}; SADD set {item}; ZADD sorted {n}.1 {item}; HSET hash {n} {item};
             HSET timed {n} {item}; XADD stream {n}-1 f {item}"
        );
        run(client, &commands);
    }
    run(
        client,
        "SETRANGE string 1048575 x; EXPIREAT string 4000000000; EXPIREAT list 4000000000;
         ZADD sorted inf top; HEXPIREAT timed 4000000000 FIELDS 1 77;
         XGROUP CREATE stream g 0; XGROUP CREATE stream late 7-1;
         XREADGROUP GROUP g ada COUNT 300 STREAMS stream >; XCLAIM stream g bob 0 2-1;
         XGROUP CREATECONSUMER stream g idle; XDEL stream 3-1 600-1",
    );
}

#[test]
fn values_that_exceed_a_reply_are_exported_in_pieces_also_while_they_change() {
    let cluster = Cluster::started(2, SHORT_REPLIES);
    let node = &cluster.nodes[0];
    let Some(real) = RealServer::start(Server::Redis8, &[], None) else { return };
    fill_large(&mut cluster.client(0));
    fill_large(&mut real.client());
    let expected = Contents::of(&mut real.client());
    let backup = Backup::new();
    assert_eq!(backup.write(node, &[]).counts["values_read_in_pieces"], 7);
    backup.load(Server::Redis8).unwrap().assert_equals(&expected);

    let writes = "LPUSH list new#; SADD set new#; ZADD sorted # new#; HSET hash new# a;
        XADD stream 1000-# f new";
    let writer = Writer::repeat(node.address("client"), writes.to_owned());
    writer.wait_rounds(1);
    backup.write(node, &[]);
    writer.stop();
    let mut loaded = backup.load(Server::Redis8).unwrap();
    for (key, parts) in &mut loaded.0 {
        parts.retain(|part| !part.contains("new"));
        // The stream's counters have changed meanwhile, so compare only the parts before them.
        let compared = if key == "0/stream" { 599 } else { usize::MAX };
        assert!(parts.iter().take(compared).eq(expected.0[key].iter().take(compared)), "{key}");
    }
    assert_eq!(loaded.0.len(), expected.0.len());
}

#[test]
fn a_large_value_that_fits_a_reply_is_not_dumped() {
    let cluster = Cluster::started(1, &[]);
    let mut client = cluster.client(0);
    for n in 0..100 {
        assert!(!client.run(&["RPUSH", "list", &format!("{n:03}").repeat(15_000)]).is_error());
    }
    let backup = Backup::new();
    assert_eq!(backup.write(&cluster.nodes[0], &[]).counts["values_read_in_pieces"], 1);
    assert_eq!(calls(&mut client, "dump"), 0);
    let Some(loaded) = backup.load(Server::Redis7) else { return };
    loaded.assert_equals(&Contents::of(&mut client));
}

#[test]
fn stream_values_of_disputed_sizes_are_written_for_the_chosen_server() {
    let cluster = Cluster::started(1, &[]);
    let mut client = cluster.client(0);
    let [short, long] = [16_378, 2_097_146].map(|size| "x".repeat(size));
    run(&mut client, &format!("XADD small 1-1 {short} a; XADD small 2-1 f {short}"));
    run(&mut client, "XGROUP CREATE small g 0; XREADGROUP GROUP g ada COUNT 1 STREAMS small >");
    for text in [&long, &short, &long] {
        assert!(!client.run(&["XADD", "large", "*", "f", text]).is_error());
    }
    let expected = Contents::of(&mut client);
    let backup = Backup::new();
    for (options, server, note) in [
        (&[][..], Server::Redis8, "needs Redis 8.8"),
        (&["--field-expiry", "valkey"], Server::Valkey, "needs Valkey 9.1"),
        (&["--stream-encoding", "padded"], Server::Redis7, "needs Redis before 8.8"),
    ] {
        let summary = backup.write(&cluster.nodes[0], options);
        assert_eq!(summary.counts["server_specific_streams"], 2);
        assert_eq!(summary.counts["values_read_in_pieces"], 1);
        assert!(summary.notes.contains(note), "{summary:?}");
        let Some(loaded) = backup.load(server) else { return };
        loaded.assert_equals(&expected);
    }
}

fn fill_strings(client: &mut Client) {
    for tag in 0..100 {
        let pairs = (0..20).flat_map(|n| [format!(" {{{tag}}}:{n} "), n.to_string()]);
        run(client, &format!("MSET{}", pairs.collect::<String>()));
    }
}

#[test]
fn an_export_is_complete_although_a_node_dies_meanwhile() {
    let mut cluster = Cluster::started(3, &[]);
    fill_strings(&mut cluster.client(1));
    let backup = Backup::new();
    cluster.nodes[2].signal("STOP");
    let export = start_held_up(&cluster.nodes[0], &backup);
    cluster.nodes[2].kill();
    let summary = finish(export);
    assert_eq!(summary.counts["keys"], 2_000, "{summary:?}");
    let Some(loaded) = backup.load(Server::Redis7) else { return };
    assert_eq!(loaded.0.len(), 2_000);
}

#[test]
fn an_export_that_cannot_finish_leaves_the_earlier_file() {
    let mut cluster = Cluster::started(1, &["cluster.replicas=1", "cluster.ring_grace=10m"]);
    fill_strings(&mut cluster.client(0));
    let stored_keys = |cluster: &Cluster| cluster.nodes[0].metric("chickadee_keys", "");
    wait_for("the keys are counted", || (stored_keys(&cluster) >= 2000.0).then_some(()));
    cluster.add(&[]);
    cluster.wait_settled(2);
    // For a moment, a node keeps the slots that it has handed over, and would serve them again.
    wait_for("n0 has dropped copies", || (stored_keys(&cluster) < 2000.0).then_some(()));
    let backup = Backup::new();
    fs::write(backup.path(), "earlier").unwrap();
    let assert_failed = |export: Child, code: i32, note: &str| {
        let summary = finish(export);
        assert!(summary.code == Some(code) && summary.notes.contains(note), "{summary:?}");
        assert_eq!(fs::read(backup.path()).unwrap(), b"earlier");
        assert_eq!(backup.files(), 1);
    };
    let node = &cluster.nodes[0];
    assert_failed(start(node, backup.0.path(), &[]), 2, "name a regular file");
    assert_failed(start(node, &backup.0.path().join("no/such.rdb"), &[]), 1, "cannot write");

    // The only copy of half of the slots is gone.
    cluster.nodes[1].kill();
    let node = &cluster.nodes[0];
    assert_failed(start(node, &backup.path(), &["--timeout", "1ms"]), 4, "no node serves slot");
    let export = start_held_up(node, &backup);
    let interrupt = ["-INT".to_owned(), export.id().to_string()];
    assert!(Command::new("kill").args(interrupt).status().unwrap().success());
    assert_failed(export, 130, "");

    // Those slots start empty when their node returns.
    let export = start_held_up(node, &backup);
    cluster.nodes[1].start();
    assert_failed(export, 1, "stopped or restarted: n1");

    cluster.nodes[1].kill();
    let export = start_held_up(&cluster.nodes[0], &backup);
    cluster.nodes[0].kill();
    assert_failed(export, 3, "was lost");
}

#[test]
fn an_export_fails_if_its_user_may_not_read_everything() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("users.acl");
    let commands = "+@read +@connection +@transaction +time +function|list";
    let users = format!(
        "user default on nopass ~* &* +@all
         user whole on >pw ~* {commands}
         user by_name on >pw ~* {commands} -dumpscan
         user split on >pw ~a* {commands} (~b* +@read)
         user keys on >pw ~a* {commands}
         user databases on >pw ~* db=0 {commands}
         user libraries on >pw ~* {commands} -function"
    );
    fs::write(&file, users).unwrap();
    let cluster = Cluster::started(1, &[&format!("client.acl_file={}", file.display())]);
    run(&mut cluster.client(0), "SET a 1; SET b 2; SELECT 1; SET a 3");
    let export_as = |user: &str| {
        let backup = Backup::new();
        let mut command = export_command(&cluster.nodes[0], &backup.path(), &[]);
        command.env("CHICKADEE_USER", user).env("CHICKADEE_PASSWORD", "pw");
        (finish(command.spawn().unwrap()), backup.files())
    };
    for user in ["whole", "by_name"] {
        let (summary, files) = export_as(user);
        assert!(summary.counts["keys"] == 3 && files == 1, "{user}: {summary:?}");
    }
    for user in ["keys", "split", "databases", "libraries"] {
        let (summary, files) = export_as(user);
        assert!(summary.code == Some(1) && summary.notes.contains("NOPERM"), "{user}: {summary:?}");
        assert_eq!(files, 0, "{user}");
    }
}

/// Returns how often the clients of a node have run a command.
fn calls(client: &mut Client, command: &str) -> u64 {
    let stats = client.run(&["INFO", "commandstats"]);
    let prefix = format!("cmdstat_{command}:calls=");
    let count = |line: &str| line.strip_prefix(&prefix)?.split(',').next()?.parse().ok();
    stats.text().unwrap().lines().find_map(count).unwrap_or(0)
}

#[test]
fn small_values_take_no_command_of_their_own() {
    let cluster = Cluster::started(3, &[]);
    let mut client = cluster.client(0);
    fill_strings(&mut client);
    run(&mut client, VALUES);
    run(&mut client, "SETRANGE page 20000 x; EXPIRE page 3600");
    for n in 0..200 {
        run(&mut client, &format!("SETRANGE {{crowded}}:{n} 10000 x"));
    }
    let backup = Backup::new();
    assert_eq!(backup.write(&cluster.nodes[0], &[]).counts["keys"], keys(&mut client).len());
    assert_eq!(["scan", "dump"].map(|command| calls(&mut client, command)), [0, 1]);
    assert!((3..=100).contains(&calls(&mut client, "dumpscan")));
    assert!(client.run(&["DUMPSCAN", "x"]).is_error());
    let Some(loaded) = backup.load(Server::Redis7) else { return };
    loaded.assert_equals(&Contents::of(&mut client));
}

#[test]
fn scanning_values_needs_the_rights_of_the_commands_that_it_replaces() {
    let users = [
        ("~* +@read", true),
        ("%R~* +scan +dump +pexpiretime", true),
        ("~* +@all -dump", false),
        ("~* +@all -pexpiretime", false),
        ("~* +@all -scan", false),
        ("~* +@all -dumpscan", false),
        ("~* +@all -dumpscan +scan", true),
        ("~* +dumpscan", false),
        ("~a* +@all", false),
        ("%W~* +@all", false),
        ("~* db=1 +@all", false),
        ("~a* +@all (~* +scan)", false),
    ];
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut lines = vec!["user default on nopass ~* &* +@all".to_owned()];
    lines.extend(users.iter().enumerate().map(|(n, it)| format!("user u{n} on >pw {}", it.0)));
    fs::write(&file, lines.join("\n")).unwrap();
    let cluster = Cluster::started(1, &[&format!("client.acl_file={}", file.path().display())]);
    let mut client = cluster.client(0);
    for (n, (rules, is_allowed)) in users.into_iter().enumerate() {
        run(&mut client, &format!("AUTH u{n} pw"));
        assert_eq!(client.run(&["DUMPSCAN", "0"]).is_error(), !is_allowed, "{rules}");
    }
}

#[test]
fn high_databases_are_exported_and_imported_or_the_setting_is_named() {
    let mut cluster = Cluster::started(1, &[]);
    cluster.add(&["client.databases=254"]);
    cluster.wait_settled(2);
    let mut client = cluster.client(1);
    for db in [0, 15, 16, 253] {
        run(&mut client, &format!("SELECT {db}"));
        for n in 0..20 {
            run(&mut client, &format!("SET {db}:{n} value"));
        }
    }
    let backup = Backup::new();
    let refused = finish(start(&cluster.nodes[0], &backup.path(), &[]));
    assert!(refused.notes.contains("`client.databases` to 254"), "{refused:?}");
    assert_eq!((refused.code, backup.files()), (Some(1), 0));
    let summary = backup.write(&cluster.nodes[1], &[]);
    assert_eq!([&summary.counts["keys"], &summary.counts["databases"]], [80, 4]);
    assert!(summary.notes.contains("at least 254 databases"), "{summary:?}");

    for (node, high_keys) in cluster.nodes.iter().zip([0, 20]) {
        run(&mut client, "FLUSHALL");
        let output = node.cli(&["import", backup.path().to_str().unwrap()]);
        let names_setting = String::from_utf8_lossy(&output.stderr).contains("`client.databases`");
        assert_eq!([!output.status.success(), names_setting], [high_keys == 0; 2], "{output:?}");
        for (db, count) in [(0, 20), (15, 20), (16, high_keys), (253, high_keys)] {
            run(&mut client, &format!("SELECT {db}"));
            assert_eq!(keys(&mut client).len(), count, "database {db}");
        }
    }
}

#[test]
fn the_kept_backups_survive_a_total_loss_and_restore_the_keys() {
    let mut cluster = Cluster::started(1, &[]);
    let backup = Backup::new();
    let unrelated = ["backup-final.rdb", "old-backup-2001-01-01T000000.000Z.rdb"];
    let unrelated = unrelated.map(|name| backup.0.path().join(name));
    for path in &unrelated {
        fs::write(path, "").unwrap();
    }
    for night in 1..=5 {
        run(&mut cluster.client(0), &format!("SET night {night}"));
        assert_eq!(backup.write(&cluster.nodes[0], &["--keep=3"]).counts["written"], true);
    }

    cluster.nodes[0].kill();
    fs::remove_dir_all(cluster.nodes[0].data()).unwrap();
    cluster.nodes[0].start();
    cluster.wait_settled(1);
    let node = &cluster.nodes[0];
    for keep in ["--keep=3", "--keep=3", "--keep=1"] {
        let summary = backup.write(node, &[keep]);
        assert!(summary.notes.contains("has no keys"), "{summary:?}");
        assert_eq!(summary.counts["written"], false);
        let kept = summary.notes.lines().filter_map(|line| line.strip_prefix("Kept: "));
        let restored = kept.map(|line| {
            let output = node.cli(&["import", line.rsplit_once(" (").unwrap().0, keep]);
            assert!(output.status.success(), "{output:?}");
            bytes(cluster.client(0).run(&["GETDEL", "night"]))
        });
        assert_eq!(restored.collect::<Vec<_>>(), [b"5", b"4", b"3"]);
    }
    assert!(backup.path().exists() && unrelated.iter().all(|path| path.exists()));
    assert_eq!(backup.files(), 5);
}

#[test]
fn only_the_partial_files_of_ended_exports_are_removed() {
    let cluster = Cluster::started(1, &[]);
    let backup = Backup::new();
    let unrelated = ["backup.rdb.mine.partial", "film.0123abcd.partial"];
    for name in unrelated.into_iter().chain(["backup.rdb.0123abcd.partial"]) {
        fs::write(backup.0.path().join(name), "some contents").unwrap();
    }
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    silent.set_nonblocking(true).unwrap();
    let mut command = program();
    command.arg("export").arg(backup.0.path().join("monday.rdb"));
    command.arg("--addr").arg(silent.local_addr().unwrap().to_string());
    let mut running = command.spawn().unwrap();
    let _connection = wait_for("the export has begun", || silent.accept().ok());

    backup.write(&cluster.nodes[0], &[]);
    assert_eq!(backup.files(), 4);
    running.kill().unwrap();
    running.wait().unwrap();
    backup.write(&cluster.nodes[0], &[]);
    assert_eq!(backup.files(), 3);
    assert!(unrelated.iter().all(|name| backup.0.path().join(name).exists()));
}

#[test]
fn a_signal_ends_an_export_whose_reader_stalls() {
    let cluster = Cluster::started(1, &[]);
    run(&mut cluster.client(0), "SETRANGE large 2000000 x");
    let mut export = start(&cluster.nodes[0], Path::new("-"), &[]);
    export.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    assert!(Command::new("kill").arg(export.id().to_string()).status().unwrap().success());
    wait_for("the export has ended", || export.try_wait().unwrap());
    assert_eq!(finish(export).code, Some(143));
}
