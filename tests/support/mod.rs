//! Test harness that starts, queries and kills clusters of real processes on loopback.
//!
//! - `resp`: a minimal blocking client.
//! - `ports`: ports that are unique among test programs.
//! - `pipeline`: random pipelines, and a model of their replies.
//! - `messages`: bursts of pub/sub messages, and a check of their delivery.
//! - `namespace`: a private network in which datagrams can be dropped.
//! - `servers`: the programs of Redis and Valkey.
//! - `skip`: reporting of skipped checks.
//!
//! Test programs include `memory_backend.rs` and `tls.rs` separately, by path.

#![allow(
    dead_code,
    clippy::allow_attributes,
    clippy::print_stderr,
    reason = "each test binary uses another part of the harness; a failing test shows logs"
)]

pub(crate) mod messages;
pub(crate) mod namespace;
pub(crate) mod pipeline;
mod ports;
pub(crate) mod resp;
pub(crate) mod servers;
pub(crate) mod skip;

use std::fs;
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use resp::Client;
use serde_json::Value;

/// The timeout for conditions that a cluster normally reaches within a second or two.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_mins(1);

/// Reads a page of the manual. A page that was compiled in would rebuild the tests with each edit.
pub(crate) fn manual_page(name: &str) -> &'static str {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs").join(name);
    fs::read_to_string(path).expect("the manual has this page").leak()
}

/// Returns the real time, which the processes under test also use.
#[expect(clippy::disallowed_methods, reason = "real processes live in real time")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Sleeps briefly between two polls of a condition.
#[expect(clippy::disallowed_methods, reason = "between two looks at a condition, never for one")]
pub(crate) fn pause() {
    std::thread::sleep(Duration::from_millis(20));
}

/// Polls `condition` until it returns a value. Panics with `description` after the default timeout.
pub(crate) fn wait_for<T>(description: &str, condition: impl FnMut() -> Option<T>) -> T {
    wait_within(WAIT_TIMEOUT, description, condition)
}

/// Polls `condition` until it returns a value. Panics with `description` after `timeout`.
pub(crate) fn wait_within<T>(
    timeout: Duration,
    description: &str,
    mut condition: impl FnMut() -> Option<T>,
) -> T {
    let deadline = now() + timeout;
    loop {
        if let Some(value) = condition() {
            return value;
        }
        assert!(now() < deadline, "not within {timeout:?}: {description}");
        pause();
    }
}

/// Returns a command that runs the program under test.
pub(crate) fn program() -> Command {
    program_at(Path::new(PROGRAM))
}

/// The path of the program under test.
pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_chickadee");

/// Returns a command that runs the program at `path`, without the `CHICKADEE_*` environment
/// variables of this process.
pub(crate) fn program_at(path: &Path) -> Command {
    let mut command = Command::new(path);
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("CHICKADEE_")) {
        command.env_remove(name);
    }
    command
}

/// Returns a loopback port that is free for TCP and UDP, and that no other test gets.
///
/// It is below the range of ephemeral ports, so a node that restarts still finds it free.
pub(crate) fn free_port() -> u16 {
    ports::next()
}

/// A cluster in its own temporary folder.
pub(crate) struct Cluster {
    /// The nodes, running or not, by number. Dropped before their folder, which holds the logs that
    /// a failing test shows.
    pub(crate) nodes: Vec<Node>,
    /// Settings that every node gets, as `key=value`.
    pub(crate) settings: Vec<String>,
    /// The executable that new nodes run.
    pub(crate) program: PathBuf,
    /// The environment variables of new nodes.
    pub(crate) variables: Vec<(String, String)>,
    folder: tempfile::TempDir,
}

/// One node of a test cluster.
pub(crate) struct Node {
    /// The node name.
    pub(crate) name: String,
    folder: PathBuf,
    child: Option<Child>,
    /// The port on which it listens for peers.
    pub(crate) peer_port: u16,
    /// The arguments for the next start.
    pub(crate) args: Vec<String>,
    /// The executable to run at the next start.
    pub(crate) program: PathBuf,
    /// Environment variables for the next start.
    pub(crate) variables: Vec<(String, String)>,
    /// The soft and hard limits on open files for the next start.
    pub(crate) open_files: Option<(u32, u32)>,
}

impl Cluster {
    /// Creates a folder and a secret, but no nodes.
    pub(crate) fn new(settings: &[&str]) -> Self {
        Self::with_program(Path::new(PROGRAM), settings)
    }

    /// Like [`Self::new`], for nodes that run `program`.
    pub(crate) fn with_program(program: &Path, settings: &[&str]) -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder can be made");
        let secret = folder.path().join("secret");
        let made = program_at(program).args(["keygen", "--out"]).arg(&secret).output();
        let made = made.expect("keygen runs");
        assert!(made.status.success(), "keygen: {}", String::from_utf8_lossy(&made.stderr));
        let settings = settings.iter().map(|&setting| setting.to_owned()).collect();
        Self { folder, nodes: Vec::new(), settings, program: program.into(), variables: Vec::new() }
    }

    /// Starts a cluster of `count` nodes and waits until it has settled.
    pub(crate) fn started(count: usize, settings: &[&str]) -> Self {
        Self::started_from(Path::new(PROGRAM), count, settings)
    }

    /// Like [`Self::started`], with nodes that run `program`.
    pub(crate) fn started_from(program: &Path, count: usize, settings: &[&str]) -> Self {
        let mut cluster = Self::with_program(program, settings);
        for _ in 0..count {
            cluster.add(&[]);
        }
        cluster.wait_settled(count);
        cluster
    }

    /// Starts two nodes, of which the second is the senior voter. So it outlives a crash of the
    /// first.
    pub(crate) fn with_senior_second(settings: &[&str]) -> Self {
        let mut cluster = Self::new(settings);
        let founder = free_port();
        cluster.add_at(free_port(), &[founder], &[]);
        cluster.add_at(founder, &[], &[]);
        cluster.wait_settled(2);
        cluster
    }

    /// Returns the path of the cluster's secret file.
    pub(crate) fn secret(&self) -> PathBuf {
        self.folder.path().join("secret")
    }

    /// Starts another node, with the first three as its seeds. Returns its number.
    pub(crate) fn add(&mut self, settings: &[&str]) -> usize {
        let seeds: Vec<u16> = self.nodes.iter().take(3).map(|node| node.peer_port).collect();
        self.add_at(free_port(), &seeds, settings)
    }

    /// Adds a node that holds no slot, and waits until all have settled. Returns its number.
    pub(crate) fn add_voter(&mut self) -> usize {
        let number = self.add(&["node.weight=0"]);
        self.wait_settled(number + 1);
        number
    }

    /// Starts a node whose peer port is `seeds[own]`, with all the ports in `seeds` as its seeds.
    /// Returns its number.
    pub(crate) fn add_with_seeds(&mut self, seeds: &[u16], own: usize) -> usize {
        self.add_at(seeds[own], seeds, &[])
    }

    /// Starts a node with the given peer port, seeds and extra settings. Returns its number.
    pub(crate) fn add_at(&mut self, peer_port: u16, seeds: &[u16], settings: &[&str]) -> usize {
        let number = self.add_stopped(peer_port, seeds, settings);
        self.nodes[number].start();
        number
    }

    /// Like [`Self::add_at`], but does not start the node.
    pub(crate) fn add_stopped(
        &mut self,
        peer_port: u16,
        seeds: &[u16],
        settings: &[&str],
    ) -> usize {
        let number = self.nodes.len();
        let name = format!("n{number}");
        let folder = self.folder.path().join(&name);
        fs::create_dir(&folder).expect("a folder for the node");
        let mut args: Vec<String> = vec!["serve".into(), "--name".into(), name.clone()];
        args.extend(["--secret-file".into(), self.secret().display().to_string()]);
        for seed in seeds {
            args.extend(["--join".into(), format!("127.0.0.1:{seed}")]);
        }
        let own = [
            format!("peer.listen=127.0.0.1:{peer_port}"),
            "gossip.listen=127.0.0.1:0".into(),
            "client.listen=127.0.0.1:0".into(),
            "admin.listen=127.0.0.1:0".into(),
            format!("admin.socket={}", folder.join("admin.sock").display()),
            format!("node.data_dir={}", folder.join("data").display()),
        ];
        let given = settings.iter().map(|&setting| setting.to_owned());
        for setting in own.into_iter().chain(self.settings.iter().cloned()).chain(given) {
            args.extend(["--set".into(), setting]);
        }
        let child = None;
        let variables = self.variables.clone();
        let open_files = None;
        let program = self.program.clone();
        let node = Node { name, folder, child, peer_port, args, program, variables, open_files };
        self.nodes.push(node);
        number
    }

    /// Waits until the nodes in `numbers` are ready and agree on a ring of `nodes` members, and no
    /// slot has to move.
    pub(crate) fn wait_agreed(&self, numbers: &[usize], nodes: u64) {
        wait_for(&format!("nodes {numbers:?} agree on a ring of {nodes}"), || {
            let mut ids = Vec::new();
            for number in numbers {
                let status = self.nodes[*number].status()?;
                let settled = status["ready"] == true
                    && status["ring"]["nodes"] == nodes
                    && status["ring"]["slots_out_of_sync"] == 0
                    && (nodes == 1 || status["ring"]["slots_under_replicated"] == 0);
                settled.then(|| ids.push(status["ring"]["placement_id"].clone()))?;
            }
            ids.dedup();
            (ids.len() == 1).then_some(())
        });
        wait_for("every slot has its preferred primary, and its copies", || {
            let mut primary = 0;
            for number in numbers {
                let ring = self.nodes[*number].status()?["ring"].take();
                primary += ring["slots_primary"].as_u64()?;
                let is_at_home = ring["slots_primary"] == ring["slots_preferred"];
                let has_copies = ring["slots_under_replicated"] == 0;
                (numbers.len() as u64 != nodes || is_at_home && (nodes == 1 || has_copies))
                    .then_some(())?;
            }
            (primary == 16_384).then_some(())
        });
    }

    /// Like `wait_agreed`, for the first `count` nodes and a ring of `count` members.
    pub(crate) fn wait_settled(&self, count: usize) {
        self.wait_agreed(&(0..count).collect::<Vec<_>>(), count as u64);
    }

    /// Connects to a node's client port.
    pub(crate) fn client(&self, number: usize) -> Client {
        Client::connect(self.nodes[number].address("client"))
    }
}

impl Node {
    /// Starts the process.
    pub(crate) fn start(&mut self) {
        let log = fs::File::options()
            .create(true)
            .append(true)
            .open(self.folder.join("log"))
            .expect("a log file for the node");
        let errors = log.try_clone().expect("a file can be held twice");
        let mut command = program_at(&self.program);
        if let Some((soft, hard)) = self.open_files {
            let program = command.get_program().to_owned();
            let limits = format!("ulimit -S -n {soft} && ulimit -H -n {hard}");
            command = Command::new("sh");
            command.arg("-c").arg(format!("{limits} && exec \"$0\" \"$@\"")).arg(program);
        }
        let child = command
            .args(&self.args)
            .envs(self.variables.iter().cloned())
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(errors)
            .spawn()
            .expect("the program starts");
        self.child = Some(child);
    }

    /// Returns the process id.
    pub(crate) fn pid(&self) -> u32 {
        self.child.as_ref().expect("the node runs").id()
    }

    /// Sends a signal by name, such as `STOP`.
    pub(crate) fn signal(&self, name: &str) {
        let pid = self.pid().to_string();
        let sent = Command::new("kill").args([&format!("-{name}"), &pid]).status();
        assert!(sent.expect("kill runs").success());
    }

    /// Kills the process with SIGKILL.
    pub(crate) fn kill(&mut self) {
        let mut child = self.child.take().expect("the node runs");
        child.kill().expect("a child can be killed");
        child.wait().expect("a child can be waited for");
    }

    /// Sends SIGTERM, waits for the process and returns its exit code.
    pub(crate) fn terminate(&mut self) -> Option<i32> {
        self.signal("TERM");
        self.wait_exit()
    }

    /// Waits for the process to exit and returns its exit code.
    pub(crate) fn wait_exit(&mut self) -> Option<i32> {
        let mut child = self.child.take().expect("the node runs");
        wait_for(&format!("{} ends", self.name), || child.try_wait().expect("a child can be asked"))
            .code()
    }

    /// Returns the node's data folder.
    pub(crate) fn data(&self) -> PathBuf {
        self.folder.join("data")
    }

    /// Returns the path of the admin socket.
    pub(crate) fn socket(&self) -> PathBuf {
        self.folder.join("admin.sock")
    }

    /// Returns the node's log so far.
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.folder.join("log")).unwrap_or_default()
    }

    /// Waits until the log contains `text`. A line can appear after the effect that it reports.
    pub(crate) fn wait_logged(&self, text: &str) {
        wait_for(&format!("{} logs {text:?}", self.name), || {
            self.log().contains(text).then_some(())
        });
    }

    /// Sends `GET path` to the admin socket. Returns the status code and the body.
    pub(crate) fn http(&self, path: &str) -> Option<(u16, String)> {
        get(&self.socket(), path)
    }

    /// Sends `GET path` and parses the body as JSON.
    pub(crate) fn json(&self, path: &str) -> Option<Value> {
        serde_json::from_str(&self.http(path)?.1).ok()
    }

    /// Fetches `/v1/status`.
    pub(crate) fn status(&self) -> Option<Value> {
        self.json("/v1/status")
    }

    /// Returns one of the node's addresses, by its name in the status.
    pub(crate) fn address(&self, which: &str) -> SocketAddr {
        wait_for("the status names the address", || {
            self.status()?["addresses"][which].as_str()?.parse().ok()
        })
    }

    /// Returns the sum of a metric's series whose labels contain `label`.
    pub(crate) fn metric(&self, name: &str, label: &str) -> f64 {
        let (_, text) = wait_for("the node serves its metrics", || self.http("/metrics"));
        text.lines()
            .filter(|line| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(['{', ' '])))
            .filter(|line| line.contains(label))
            .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
            .sum()
    }

    /// Runs `chickadee` with `args` against this node's admin socket.
    pub(crate) fn cli(&self, args: &[&str]) -> std::process::Output {
        let mut command = program();
        command.args(args).arg("--socket").arg(self.socket());
        command.output().expect("the program runs")
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            // The process may have exited already.
            let _ended_already = child.kill();
            let _reaped = child.wait();
        }
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            let tail = lines.len().saturating_sub(40);
            eprintln!("--- last lines of {}:\n{}", self.name, lines[tail..].join("\n"));
        }
    }
}

fn get(socket: &Path, path: &str) -> Option<(u16, String)> {
    let mut stream = UnixStream::connect(socket).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(5))).ok()?;
    write!(stream, "GET {path} HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n").ok()?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).ok()?;
    let answer = String::from_utf8_lossy(&answer);
    let (head, body) = answer.split_once("\r\n\r\n")?;
    let code = head.split(' ').nth(1)?.parse().ok()?;
    let chunked = head.to_ascii_lowercase().contains("transfer-encoding: chunked");
    Some((code, if chunked { unchunk(body) } else { body.to_owned() }))
}

fn unchunk(mut body: &str) -> String {
    let mut whole = String::new();
    while let Some((size, rest)) = body.split_once("\r\n") {
        let size = usize::from_str_radix(size.trim(), 16).unwrap_or(0);
        let Some(chunk) = rest.get(..size).filter(|chunk| !chunk.is_empty()) else { break };
        whole.push_str(chunk);
        body = rest.get(size + 2..).unwrap_or_default();
    }
    whole
}
