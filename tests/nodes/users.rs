//! Users and passwords on real nodes: authentication, permissions and reloads.

#![expect(clippy::unwrap_used, reason = "a test that cannot set up has failed")]
#![expect(clippy::float_cmp, reason = "these metrics are whole numbers")]

use std::fs;
use std::path::Path;

use crate::support::resp::{Client, Reply, bulk, ok};
use crate::support::{Cluster, Node, wait_for};

fn setting(key: &str, path: &Path) -> String {
    format!("client.{key}={}", path.display())
}

fn error(reply: &Reply) -> String {
    assert!(reply.is_error(), "{reply:?}");
    reply.text().unwrap()
}

/// Makes a node reload its settings and waits until it has.
fn reload(node: &Node) {
    let read = || node.log().matches("settings were read again").count();
    let before = read();
    node.signal("HUP");
    wait_for("the settings are read again", || (read() > before).then_some(()));
}

/// Waits until the node has closed a connection.
fn wait_closed(client: &Client) {
    wait_for("the connection is closed", || client.is_closed().unwrap().then_some(()));
}

#[test]
fn every_password_in_the_file_works_until_a_reload_removes_it() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("passwords");
    fs::write(&file, "old\n").unwrap();
    let cluster = Cluster::started(1, &[&setting("password_file", &file)]);
    let node = &cluster.nodes[0];
    let log_in = |password: &str| cluster.client(0).run(&["AUTH", password]);
    assert_eq!(log_in("old"), ok());
    assert!(error(&log_in("new")).starts_with("WRONGPASS"));

    fs::write(&file, "new\n\nold\n").unwrap();
    reload(node);
    assert_eq!((log_in("old"), log_in("new")), (ok(), ok()));

    let mut before = cluster.client(0);
    assert_eq!(before.run(&["AUTH", "old"]), ok());
    fs::write(&file, "new\n").unwrap();
    reload(node);
    assert!(error(&log_in("old")).starts_with("WRONGPASS"));
    assert_eq!(log_in("new"), ok());
    assert_eq!(before.run(&["SET", "a", "b"]), ok(), "an existing login stays valid");

    // A file without a password, and one with too many, change nothing.
    for (text, why) in [("\n\n", "holds no password"), (&*"x\n".repeat(9), "more than 8 passwords")]
    {
        fs::write(&file, text).unwrap();
        node.signal("HUP");
        wait_for(why, || node.log().contains(why).then_some(()));
        assert_eq!(log_in("new"), ok());
    }
}

#[test]
fn the_acl_file_is_enforced_and_a_reload_applies_at_the_next_command() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("users.acl");
    let (app, ops) = ("user app on >a ~app:* +@read +@write", "user ops on >o ~* +@all");
    fs::write(&file, format!("# who is who\nuser default off\n{app}\n{ops}\n")).unwrap();
    let cluster = Cluster::started(2, &[&setting("acl_file", &file)]);
    let node = &cluster.nodes[0];
    let log_in = |name: &str, password: &str| {
        let mut client = cluster.client(0);
        assert_eq!(client.run(&["AUTH", name, password]), ok());
        client
    };
    assert!(error(&cluster.client(0).run(&["GET", "app:1"])).starts_with("NOAUTH"));
    assert!(error(&cluster.client(0).run(&["AUTH", "app", "o"])).starts_with("WRONGPASS"));
    let (mut app_client, mut ops_client) = (log_in("app", "a"), log_in("ops", "o"));
    // Some of these keys belong to another node.
    for number in 0..50 {
        assert_eq!(app_client.run(&["SET", &format!("app:{number}"), "x"]), ok());
    }
    let denied = error(&app_client.run(&["SET", "other", "x"]));
    assert_eq!(
        denied,
        "NOPERM this user has no permissions to access one of the keys used as arguments"
    );
    let denied = error(&app_client.run(&["CONFIG", "GET", "maxclients"]));
    assert_eq!(denied, "NOPERM this user has no permissions to run the 'config|get' command");
    assert_eq!(node.metric("chickadee_command_errors_total", "reason=\"NOPERM\""), 2.0);
    assert_eq!(ops_client.run(&["ACL", "WHOAMI"]), bulk("ops"));
    let listed = ops_client.run(&["CLIENT", "LIST"]).text().unwrap();
    assert!(listed.contains("user=app") && listed.contains("user=ops"), "{listed}");

    // Reduced permissions apply at once, also to existing connections.
    fs::write(&file, format!("user default off\nuser app on >a ~app:* +@read\n{ops}\n")).unwrap();
    reload(node);
    assert!(error(&app_client.run(&["SET", "app:1", "y"])).contains("'set'"));
    assert_eq!(app_client.run(&["GET", "app:1"]), bulk("x"));
    // An invalid file changes nothing, whether SIGHUP or `ACL LOAD` reads it.
    fs::write(&file, "user default off\nuser app on >a +@raed\n").unwrap();
    node.signal("HUP");
    let line = format!("{}:2: rule 3 names a category", file.display());
    wait_for("the line is named", || node.log().contains(&line).then_some(()));
    assert!(error(&ops_client.run(&["ACL", "LOAD"])).contains(&line));
    assert_eq!(app_client.run(&["GET", "app:1"]), bulk("x"));
    // A script in a transaction has the permissions that its user has at EXEC.
    fs::write(&file, format!("user default off\n{app} +@all\n{ops} &*\n")).unwrap();
    reload(node);
    let script = ["EVAL", "return redis.call('GET', 'other')", "0"];
    assert!(error(&app_client.run(&script)).contains("one of the keys"));
    assert_eq!(ops_client.run(&["MULTI"]), ok());
    assert_eq!(ops_client.run(&script), Reply::Simple("QUEUED".into()));
    fs::write(&file, format!("user default off\n{app}\nuser ops on >o ~ops:* +@all\n")).unwrap();
    reload(node);
    let replies = format!("{:?}", ops_client.run(&["EXEC"]));
    assert!(replies.contains("one of the keys"), "{replies}");
    fs::write(&file, format!("user default off\n{app}\n{ops}\n")).unwrap();
    reload(node);
    // ACL LOAD reloads only the users, and applies from the very next command.
    fs::write(&file, format!("user default off\n{ops} -flushall\n")).unwrap();
    ops_client.send(&["ACL", "LOAD"]).unwrap();
    ops_client.send(&["FLUSHALL"]).unwrap();
    assert_eq!(ops_client.receive().unwrap(), ok());
    assert!(error(&ops_client.receive().unwrap()).contains("'flushall'"));
    // A client whose user is removed is disconnected.
    wait_closed(&app_client);
    assert!(error(&cluster.client(0).run(&["AUTH", "app", "a"])).starts_with("WRONGPASS"));
    for words in [vec!["ACL", "SETUSER", "ops", "on"], vec!["ACL", "DELUSER", "ops"]] {
        assert!(error(&ops_client.run(&words)).contains("client.acl_file"), "{words:?}");
    }
}

#[test]
fn the_command_line_logs_in_as_the_user_of_its_variables() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("users.acl");
    fs::write(&file, "user default on >d ~* +@all\nuser app on >a ~app:* +@all\n").unwrap();
    let cluster = Cluster::started(1, &[&setting("acl_file", &file)]);
    let set = |key: &str, user: Option<&str>, password: &str| {
        let mut command = crate::support::program();
        command.args(["set", key, "x", "--socket"]).arg(cluster.nodes[0].socket());
        command.env("CHICKADEE_PASSWORD", password);
        command.envs(user.map(|user| ("CHICKADEE_USER", user)));
        let output = command.output().unwrap();
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    assert!(set("other", None, "d").0);
    assert!(set("app:1", Some("app"), "a").0);
    let (done, said) = set("other", Some("app"), "a");
    assert!(!done && said.contains("NOPERM"), "{said}");
    assert!(set("app:1", Some("app"), "d").1.contains("WRONGPASS"));
}

#[test]
fn an_acl_file_that_allows_anonymous_access_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("users.acl");
    fs::write(&file, "user ops on >o ~* +@all\n").unwrap();
    let mut command = crate::support::program();
    command.args(["serve", "--set", "client.listen=0.0.0.0:0"]);
    command.args(["--set", "gossip.listen=127.0.0.1:0", "--set", "peer.listen=127.0.0.1:0"]);
    command.args(["--set", "admin.listen=127.0.0.1:0", "--set", &setting("acl_file", &file)]);
    command.args(["--set", &format!("node.data_dir={}", folder.path().join("data").display())]);
    let output = command.output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success(), "{said}");
    assert!(said.contains("the user `default` needs no password"), "{said}");
}

#[test]
fn accepted_and_refused_logins_are_in_the_audit_log() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("passwords");
    fs::write(&file, "right-secret\n").unwrap();
    let level = "log.level=info,chickadee::audit=debug";
    let cluster = Cluster::started(1, &[&setting("password_file", &file), level]);
    let node = &cluster.nodes[0];
    let lines = |text: &str| {
        let of_audit = |line: &&str| line.contains("chickadee::audit") && line.contains(text);
        node.log().lines().filter(of_audit).map(str::to_owned).collect::<Vec<_>>()
    };
    let log_in = |user: &str, password: &str| cluster.client(0).run(&["AUTH", user, password]);
    assert!(error(&log_in("right-secret", "default")).starts_with("WRONGPASS"));
    assert!(error(&log_in("default", "wrong-secret")).starts_with("WRONGPASS"));
    assert_eq!(log_in("default", "right-secret"), ok());
    wait_for("the login is logged", || (!lines("client logged in").is_empty()).then_some(()));
    let refused = lines("login refused");
    let [line] = &*refused else { panic!("expected exactly one line: {refused:?}") };
    assert!(line.contains("(unknown)"), "{line}");
    assert!(lines("client logged in")[0].contains("default"));
    let log = node.log();
    assert!(!log.contains("wrong-secret") && !log.contains("right-secret"));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_script_has_the_rights_of_its_user_at_every_node() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("users.acl");
    let app = "user app on >a ~*:own %R~*:shared &news +@all -del";
    fs::write(&file, format!("user default on nopass ~* &* +@all\n{app}\n")).unwrap();
    let cluster = Cluster::started(2, &[&setting("acl_file", &file)]);
    let (mut free, mut app) = (cluster.client(0), cluster.client(0));
    assert_eq!(app.run(&["AUTH", "app", "a"]), ok());
    let call = "return redis.call(unpack(ARGV))";
    let sha = free.run(&["SCRIPT", "LOAD", call]).text().unwrap();
    // This script runs on the thread for long scripts.
    let long = format!("for _ = 1, 200000 do end {call}");
    let denied = |reply: Reply, what: &str| {
        let text = format!("{reply:?}");
        assert!(text.contains("The user executing the script") && text.contains(what), "{text}");
    };
    // Each of the two nodes is the primary of some of these tags.
    for tag in 0..16 {
        let [own, shared, other] = ["own", "shared", "other"].map(|end| format!("{{{tag}}}:{end}"));
        assert_eq!(free.run(&["MSET", &shared, "kept", &other, "hidden"]), ok());
        for start in [
            &["EVAL", call, "1", &own][..],
            &["EVALSHA", &sha, "1", &own],
            &["EVAL", &long, "1", &own],
            // This script declares no keys, so its slot is known only when it first touches a key.
            &["EVAL", call, "0"],
            // This script has keys in two slots, so it runs as a transaction at the coordinator.
            &["EVAL", call, "2", &own, "elsewhere:own"],
        ] {
            let mut run = |command: &[&str]| app.run(&[start, command].concat());
            assert_eq!(run(&["SET", &own, "v"]), ok(), "{start:?}");
            assert_eq!(run(&["GET", &shared]), bulk("kept"));
            assert_eq!(run(&["PUBLISH", "news", "v"]), Reply::Int(0));
            denied(run(&["SET", &shared, "changed"]), "keys");
            denied(run(&["COPY", &other, &own, "REPLACE"]), "keys");
            denied(run(&["DEL", &own]), "command or subcommand");
            denied(run(&["PUBLISH", "gossip", "v"]), "channel");
            app.run(&["MULTI"]);
            for key in [&shared, &other] {
                app.run(&[start, &["GET", key]].concat());
            }
            let Reply::Array(Some(replies)) = app.run(&["EXEC"]) else { panic!("{start:?}") };
            assert_eq!(replies[0], bulk("kept"));
            denied(replies[1].clone(), "keys");
        }
        for start in [["EVAL_RO", call], ["EVALSHA_RO", &sha]] {
            let mut run = |rest: &[&str]| app.run(&[&start[..], &["1", &shared], rest].concat());
            assert_eq!(run(&["GET", &shared]), bulk("kept"));
            denied(run(&["GET", &other]), "keys");
            assert!(error(&run(&["SET", &own, "v"])).contains("read-only scripts"));
        }
        let ask = "return redis.acl_check_cmd('get', ARGV[1]) and 1 or 0";
        assert_eq!(app.run(&["EVAL", ask, "1", &own, &shared]), Reply::Int(1));
        assert_eq!(app.run(&["EVAL", ask, "1", &own, &other]), Reply::Int(0));
        assert!(error(&app.run(&["EVAL", call, "1", &other, "PING"])).starts_with("NOPERM"));
        assert_eq!(free.run(&["EVAL", call, "1", &own, "GET", &other]), bulk("hidden"));
    }
}

#[test]
fn a_script_is_bound_to_the_selectors_and_databases_of_its_user() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("users.acl");
    let app = "user app on >a db=0,1 +eval +select (db=0 ~*a +get) (db=1 ~*b +set)";
    fs::write(&file, format!("user default on nopass ~* &* +@all\n{app}\n")).unwrap();
    let cluster = Cluster::started(2, &[&setting("acl_file", &file)]);
    let mut app = cluster.client(0);
    assert_eq!(app.run(&["AUTH", "app", "a"]), ok());
    let script = "redis.pcall('select', ARGV[1]) return redis.call(unpack(ARGV, 2))";
    // Each of the two nodes is the primary of some of these keys.
    for number in 0..8 {
        let [a, b] = ["a", "b"].map(|end| format!("{number}{end}"));
        let mut run = |rest: &[&str]| app.run(&[&["EVAL", script, "0"], rest].concat());
        assert_eq!(run(&["0", "GET", &a]), Reply::Bulk(None));
        assert_eq!(run(&["1", "SET", &b, "v"]), ok());
        for denied in [
            &["0", "GET", &b][..],
            &["0", "SET", &b, "v"],
            &["1", "GET", &a],
            &["1", "SET", &a, "v"],
            &["2", "SET", &b, "v"],
            &["0", "SELECT", "+2"],
        ] {
            assert!(error(&run(denied)).contains("The user executing the script"), "{denied:?}");
        }
    }
    assert_eq!(app.run(&["SELECT", "1"]), ok());
    assert_eq!(app.run(&["EVAL", "return redis.call('set', 'b', 1)", "0"]), ok());
    assert!(app.run(&["EVAL", "return redis.call('get', 'a')", "0"]).is_error());
    assert_eq!(error(&app.run(&["SELECT", "2"])), "NOPERM No permissions to access database");
}

/// Starts two nodes with the user `app`, and returns a connection that is logged in as that user.
fn cluster_with_app(folder: &Path, rules: &str) -> (Cluster, Client) {
    let file = folder.join("users.acl");
    fs::write(&file, format!("user default on nopass ~* &* +@all\nuser app on >a {rules}\n"))
        .unwrap();
    let cluster = Cluster::started(2, &[&setting("acl_file", &file)]);
    let mut app = cluster.client(0);
    assert_eq!(app.run(&["AUTH", "app", "a"]), ok());
    (cluster, app)
}

#[test]
fn a_function_is_bound_to_the_selectors_and_databases_of_its_user() {
    let folder = tempfile::tempdir().unwrap();
    let rules =
        "db=0,1 ~* +fcall +fcall_ro +select +multi +exec (db=0 ~*a +get) (db=1 ~*b +set +get)";
    let (cluster, mut app) = cluster_with_app(folder.path(), rules);
    let library = "#!lua name=relay
        local function relay(_, args)
            redis.call('select', args[1])
            return redis.call(unpack(args, 2))
        end
        redis.register_function('write', relay)
        redis.register_function{function_name = 'read', flags = {'no-writes'}, callback = relay}";
    assert!(error(&app.run(&["FUNCTION", "LOAD", library])).starts_with("NOPERM"));
    assert_eq!(cluster.client(1).run(&["FUNCTION", "LOAD", library]), bulk("relay"));
    // Each of the two nodes is the primary of some of these keys.
    for number in 0..8 {
        let [a, b] = ["a", "b"].map(|end| format!("{number}{end}"));
        assert_eq!(app.run(&["FCALL", "write", "1", &b, "1", "SET", &b, "v"]), ok());
        assert_eq!(app.run(&["FCALL_RO", "read", "1", &b, "1", "GET", &b]), bulk("v"));
        assert_eq!(app.run(&["FCALL_RO", "read", "1", &a, "0", "GET", &a]), Reply::Bulk(None));
        for denied in [
            &["FCALL", "write", "1", &b, "0", "SET", &b, "v"][..],
            &["FCALL", "write", "1", &a, "1", "SET", &a, "v"],
            &["FCALL_RO", "read", "1", &b, "0", "GET", &b],
            &["FCALL_RO", "read", "1", &a, "2", "GET", &a],
        ] {
            assert!(error(&app.run(denied)).contains("The user executing"), "{denied:?}");
            assert_eq!(app.run(&["MULTI"]), ok());
            assert!(!app.run(denied).is_error());
            let replies = app.run(&["EXEC"]);
            assert!(format!("{replies:?}").contains("The user executing"), "{replies:?}");
        }
    }
}

#[test]
fn commands_of_later_servers_need_the_rights_for_their_keys() {
    let folder = tempfile::tempdir().unwrap();
    let rules =
        "%R~r* %W~w* +@all -@admin -sentinel (~s* +msetex +sentinel|masters -sentinel|primaries)";
    let (_cluster, mut app) = cluster_with_app(folder.path(), rules);
    for (request, is_allowed) in [
        ("msetex 2 w1 r w2 r ex 100", true),
        ("msetex 2 s1 v s2 v", true),
        ("msetex 2 w1 v r1 v", false),
        ("msetex 2 w1 v s1 v", false),
        ("digest r", true),
        ("digest w", false),
        ("dump w", false),
        ("delex w", true),
        ("delex r", false),
        ("delifeq r v", false),
        ("set r v ifeq v", false),
        ("set w v ifeq v get", false),
        ("hsetex wh fields 1 f v", true),
        ("hsetex r fields 1 f v", false),
        ("hgetex wh fields 1 f", false),
        ("hgetex r fields 1 f", false),
        ("hgetdel wh fields 1 f", false),
        ("hgetdel r fields 1 f", false),
        ("xdelex r ids 1 1-1", false),
        ("xackdel r g ids 1 1-1", false),
        ("sentinel masters", true),
        ("sentinel myid", false),
        ("save", false),
        ("bgsave", false),
        ("config set timeout 1", false),
    ] {
        let reply = app.run(&request.split(' ').collect::<Vec<_>>());
        let is_denied = reply.is_error() && error(&reply).starts_with("NOPERM");
        assert_eq!(
            (reply.is_error(), is_denied),
            (!is_allowed, !is_allowed),
            "{request}: {reply:?}"
        );
    }
}

/// Each key has one primary, so at least one of the two nodes has to proxy each script.
#[test]
fn the_script_of_a_restricted_user_shows_in_monitor_at_any_node() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("users.acl");
    fs::write(&file, "user default on >d ~* +@all\nuser app on >a ~app:* +@all -del\n").unwrap();
    let cluster = Cluster::started(2, &[&setting("acl_file", &file)]);
    let script = "for _, key in ipairs(KEYS) do redis.call('set', key, 'v') end \
                  return redis.call('del', KEYS[1])";
    for node in 0..2 {
        let mut monitor = cluster.client(node);
        let mut app = cluster.client(node);
        assert_eq!(monitor.run(&["AUTH", "d"]), ok());
        assert_eq!(app.run(&["AUTH", "app", "a"]), ok());
        assert_eq!(monitor.run(&["MONITOR"]), ok());
        for keys in [&["app:1"][..], &["app:2", "app:3"]] {
            let count = keys.len().to_string();
            assert!(app.run(&[&["EVAL", script, &count], keys].concat()).is_error());
            assert_eq!(app.run(&["GET", keys[0]]), bulk("v"), "the script may not delete");
            let lines = std::iter::repeat_with(|| monitor.receive().unwrap().text().unwrap());
            let lines: Vec<_> =
                lines.take_while(|line| !line.to_lowercase().contains(r#""get""#)).collect();
            for key in keys {
                let shown = format!(r#"lua] "set" "{key}" "v""#);
                assert!(lines.iter().any(|line| line.contains(&shown)), "{lines:?}");
            }
        }
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_user_is_revoked_at_every_node_or_the_reply_names_the_node() {
    const ADMIN: &str = "user default on nopass ~* &* +@all\n";
    let folder = tempfile::tempdir().unwrap();
    let files = ["a", "b", "c"].map(|name| folder.path().join(name));
    let mut cluster = Cluster::new(&[]);
    for file in &files {
        fs::write(file, format!("{ADMIN}user app on >word ~* +@all\n")).unwrap();
        cluster.add(&[&setting("acl_file", file)]);
    }
    cluster.wait_settled(3);
    let log_in = |node: usize| {
        let mut client = cluster.client(node);
        (client.run(&["AUTH", "app", "word"]) == ok()).then_some(client)
    };
    let all = || (0..3).filter_map(log_in).collect::<Vec<_>>();
    let kill = ["CLIENT", "KILL", "USER", "app"];
    let mut admin = cluster.client(0);

    let mut apps = all();
    assert_eq!(apps[0].run(&[&kill[..], &["SKIPME", "no"]].concat()), Reply::Int(3));
    apps.iter().for_each(wait_closed);

    let apps = all();
    admin.pipeline(&[vec!["MULTI"], kill.to_vec()]);
    assert_eq!(admin.run(&["EXEC"]), Reply::Array(Some(vec![Reply::Int(3)])));
    apps.iter().for_each(wait_closed);

    // The cluster port covers one node. The user's clients at the others can still be killed.
    for (file, text) in files.iter().zip([ADMIN, ADMIN, "user app on >word +@raed\n"]) {
        fs::write(file, text).unwrap();
    }
    assert_eq!(Client::connect(cluster.nodes[0].address("cluster")).run(&["ACL", "LOAD"]), ok());
    let _apps = all();
    assert_eq!(admin.run(&kill), Reply::Int(2));

    let text = error(&admin.run(&["ACL", "LOAD"]));
    assert!(text.contains("except on n2 (") && text.contains("c:1: rule 3"), "{text}");
    assert!(log_in(1).is_none());
    let last = log_in(2).unwrap();
    fs::write(&files[2], ADMIN).unwrap();
    assert_eq!(admin.run(&["ACL", "LOAD"]), ok());
    wait_closed(&last);
    assert!(all().is_empty());
    assert!(error(&admin.run(&kill)).contains("No such user"));

    assert_eq!(cluster.nodes[2].terminate(), Some(0));
    wait_for("a stopped node is no fault", || (admin.run(&["ACL", "LOAD"]) == ok()).then_some(()));
    cluster.nodes[1].kill();
    for command in [&["ACL", "LOAD"][..], &kill] {
        let text = error(&admin.run(command));
        assert!(text.contains("on n1 ("), "{text}");
    }
}
