//! Runs the manual's configurations for Sentinel and HAProxy with real client libraries, while each
//! node is killed and restarted.
//!
//! The manual's hosts `10.0.0.N` become `127.0.1.N`, and its ports become free ones.

#![expect(clippy::unwrap_used, reason = "a test that cannot set up has failed")]

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::process::{Child, ChildStdout, Command, Stdio};

use crate::support::resp::{Client, bulk, ok};
use crate::support::skip::skip;
use crate::support::{Cluster, free_port, manual_page, wait_for};

const PAGE: &str = "using/clients.md";
const HAPROXY: &str = include_str!("../../deploy/haproxy/haproxy.cfg");
const PASSWORD: &str = "a-password";
const NODES: usize = 3;

/// A language with a client library.
struct Language {
    /// The label of its code blocks.
    label: &'static str,
    /// The interpreter, and the arguments that precede a program.
    interpreter: &'static [&'static str],
    /// A program that fails if the library is missing.
    probe: &'static str,
    /// The code that is appended to the manual's example, which defines the client `cache`. For
    /// each line of its input, it makes one attempt to write that key. It prints the IP address of
    /// the node that the client is connected to, or the error.
    requests: &'static str,
}

const PYTHON: Language = Language {
    label: "python",
    interpreter: &["/usr/bin/python3", "-u", "-c"],
    probe: "import redis",
    requests: r#"
import sys
for key in sys.stdin:
    try:
        cache.set(key.strip(), "written")
        print("ok", cache.config_get("bind")["bind"])
    except Exception as error:
        print(repr(error))
"#,
};

const RUBY: Language = Language {
    label: "ruby",
    interpreter: &["ruby", "-e"],
    probe: "require 'redis'",
    requests: r#"
$stdout.sync = true
$stdin.each_line do |key|
  cache.set(key.strip, "written")
  puts "ok #{cache.config(:get, "bind")["bind"]}"
rescue StandardError => error
  puts error.inspect
end
"#,
};

const PHP: Language = Language {
    label: "php",
    interpreter: &["php", "-d", "display_errors=stderr", "-d", "error_reporting=1", "-r"],
    probe: "require 'Predis/autoload.php';",
    requests: r#"
while ($key = fgets(STDIN)) {
    try {
        $cache->set(trim($key), "written");
        echo "ok ", $cache->config("get", "bind")["bind"], "\n";
    } catch (Exception $error) {
        echo $error->getMessage(), "\n";
    }
}
"#,
};

impl Language {
    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.interpreter[0]);
        command.args(&self.interpreter[1..]).arg(program).env("CHICKADEE_PASSWORD", PASSWORD);
        command
    }

    /// Returns whether the library is installed, and reports a skip if it is not.
    fn is_installed(&self) -> bool {
        let found = self.command(self.probe).output().is_ok_and(|it| it.status.success());
        if !found {
            skip(&format!("{} or its Redis client is not installed", self.label));
        }
        found
    }
}

/// Returns the first code block with this label that follows `heading` in `PAGE`.
fn block(heading: &str, label: &str) -> &'static str {
    let (_, section) = manual_page(PAGE).split_once(&format!("# {heading}")).unwrap();
    let (_, rest) = section.split_once(&format!("```{label}\n")).unwrap();
    rest.split_once("```").unwrap().0
}

/// A process that is killed on drop.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

/// A running program with a client.
struct Application {
    label: &'static str,
    process: Process,
    output: BufReader<ChildStdout>,
}

impl Application {
    /// Writes a key, with retries. Returns the number of the node that the client then uses.
    #[expect(clippy::print_stderr, reason = "a failing test shows the client's errors")]
    fn write(&mut self, key: &str) -> usize {
        wait_for(&format!("the {} client writes {key}", self.label), || {
            writeln!(self.process.0.stdin.as_ref().unwrap(), "{key}").unwrap();
            let mut line = String::new();
            assert_ne!(self.output.read_line(&mut line).unwrap(), 0, "{} has exited", self.label);
            eprint!("{} {key}: {line}", self.label);
            line.trim().strip_prefix("ok 127.0.1.")?.parse::<usize>().ok().map(|host| host - 1)
        })
    }
}

/// Three nodes with the settings of the manual.
struct Site {
    cluster: Cluster,
    client_port: u16,
    sentinel_port: u16,
    /// The user of the test's own connections.
    user: &'static str,
    folder: tempfile::TempDir,
}

impl Site {
    fn with_password() -> Self {
        Self::start("client.password_file", PASSWORD, "default")
    }

    /// Starts the nodes, with `logins` in the file that `setting` names.
    fn start(setting: &str, logins: &str, user: &'static str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("logins");
        fs::write(&file, logins).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
        let cluster = Cluster::new(&[&format!("{setting}={}", file.display())]);
        let mut site =
            Self { cluster, client_port: free_port(), sentinel_port: free_port(), user, folder };
        let section = block("Sentinel\n", "toml").strip_prefix("[sentinel]\n").unwrap();
        for host in (1..=NODES).map(|number| format!("10.0.0.{number}")) {
            let section = section.replace("0.0.0.0", &host).replace([' ', '"'], "");
            let lines = section.lines().map(|line| format!("sentinel.{line}"));
            let lines = lines.chain([format!("client.listen={host}:6379")]);
            let mut settings: Vec<String> = lines.map(|line| site.localize(&line)).collect();
            settings.push("client.cluster_listen=127.0.0.1:0".to_owned());
            site.cluster.add(&settings.iter().map(String::as_str).collect::<Vec<_>>());
        }
        site.cluster.wait_settled(NODES);
        site
    }

    /// Replaces the manual's hosts and ports with those of the test.
    fn localize(&self, text: &str) -> String {
        let parts = text.split("26379").map(|it| it.replace("6379", &self.client_port.to_string()));
        let text = parts.collect::<Vec<_>>().join(&self.sentinel_port.to_string());
        text.replace("10.0.0.", "127.0.1.")
    }

    /// Starts the example program that follows `heading` in `PAGE`.
    fn run(&self, heading: &str, language: &Language) -> Application {
        let program = self.localize(block(heading, language.label)) + language.requests;
        let mut command = language.command(&program);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        Application { label: language.label, process: Process(child), output }
    }

    /// Has every application write a key, and checks it at `node`. Returns the nodes that they use.
    fn assert_written(&self, apps: &mut [Application], step: &str, node: usize) -> Vec<usize> {
        let mut client = self.cluster.client(node);
        assert_eq!(client.run(&["AUTH", self.user, PASSWORD]), ok());
        let write = |app: &mut Application| {
            let key = format!("{}:{step}", app.label);
            let used = app.write(&key);
            wait_for(&format!("node {node} reads {key}"), || {
                (client.run(&["GET", &key]) == bulk("written")).then_some(())
            });
            used
        };
        apps.iter_mut().map(write).collect()
    }

    /// Kills and restarts each node in turn, so that every application loses its node.
    fn kill_each_node(&mut self, apps: &mut [Application]) {
        self.assert_written(apps, "start", 0);
        for node in 0..NODES {
            self.cluster.nodes[node].kill();
            let used = self.assert_written(apps, &format!("killed-{node}"), (node + 1) % NODES);
            assert!(!used.contains(&node), "{used:?}");
            self.cluster.nodes[node].start();
            self.cluster.wait_settled(NODES);
            self.assert_written(apps, &format!("restarted-{node}"), node);
        }
    }
}

#[test]
fn redis_py_and_redis_rb_follow_the_sentinels() {
    if !PYTHON.is_installed() || !RUBY.is_installed() {
        return;
    }
    let mut site = Site::with_password();
    let mut apps = [site.run("redis-py", &PYTHON), site.run("redis-rb", &RUBY)];
    site.kill_each_node(&mut apps);
}

#[test]
fn predis_follows_sentinels_that_need_no_password() {
    if !PHP.is_installed() {
        return;
    }
    let mut site = Site::start("client.acl_file", block("Predis", "text"), "app");
    let refusal = site.cluster.client(0).run(&["GET", "key"]).text().unwrap();
    assert!(refusal.starts_with("NOPERM"), "{refusal}");
    let mut apps = [site.run("Predis", &PHP)];
    site.kill_each_node(&mut apps);
}

#[test]
fn a_client_behind_haproxy_survives_kills_a_restart_and_a_silent_node() {
    if !PYTHON.is_installed() {
        return;
    }
    if Command::new("haproxy").arg("-v").output().is_err() {
        return skip("haproxy is not installed");
    }
    let mut site = Site::with_password();
    let mut config = site.localize(HAPROXY);
    if !rustix::process::geteuid().is_root() {
        config = config.replace("user haproxy", "").replace("group haproxy", "");
    }
    let file = site.folder.path().join("haproxy.cfg");
    fs::write(&file, config).unwrap();
    let mut command = Command::new("haproxy");
    command.args(["-db", "-f"]).arg(&file).env("CHICKADEE_PASSWORD", PASSWORD);
    let _haproxy = Process(command.spawn().unwrap());
    let mut apps = [site.run("HAProxy", &PYTHON)];
    site.kill_each_node(&mut apps);

    let node = apps[0].write("before-the-stop");
    assert_eq!(site.cluster.nodes[node].terminate(), Some(0));
    assert_ne!(site.assert_written(&mut apps, "stopped", (node + 1) % NODES), [node]);
    site.cluster.nodes[node].start();
    site.cluster.wait_settled(NODES);

    // This client never closes its connection by itself, so only HAProxy can disconnect it from the
    // node that `SIGSTOP` has silenced.
    let front = SocketAddr::from(([127, 0, 0, 1], site.client_port));
    let connect_to = |node: usize| {
        let host = format!("127.0.1.{}", node + 1);
        wait_for(&format!("HAProxy uses node {node}"), || {
            let mut client = Client::try_connect(front).ok()?;
            client.try_run(&["AUTH", PASSWORD]).ok()?;
            let line = client.try_run(&["CLIENT", "INFO"]).ok()?.text()?;
            line.contains(&format!(" laddr={host}:")).then_some(client)
        })
    };
    let waiting = connect_to(node);
    site.cluster.nodes[node].signal("STOP");
    wait_for("HAProxy closes the connection", || waiting.is_closed().unwrap_or(true).then_some(()));
    assert_ne!(site.assert_written(&mut apps, "silent", (node + 1) % NODES), [node]);
    site.cluster.nodes[node].signal("CONT");
    connect_to(node);
}
