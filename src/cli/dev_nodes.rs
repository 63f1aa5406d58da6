//! The nodes of a throwaway cluster: their folder, their settings, their processes.

use std::collections::VecDeque;
use std::fs::{self, DirBuilder};
use std::io;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chickadee_base::rng::Randomness;
use chickadee_node::admin::status::Addresses;
use chickadee_system::config::keys;
use chickadee_system::config::load::VARIABLE_PREFIX;
use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::tasks::{self, lock};
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::process::{Child, Command};
use tokio::task::JoinHandle;

use crate::cli::admin_client::AdminClient;
use crate::cli::failure::Failure;
use crate::cli::serve::{THROWAWAY_MARK, remove_throwaway};
use crate::cli::sources::{CONFIGURATION_VARIABLE, CREDENTIALS_VARIABLE};
use crate::cli::{generate, output, service};

/// The default client port of the first node.
const DEFAULT_PORT: u16 = 6379;

/// Share of the machine's memory that all nodes together may use, in percent.
const MEMORY_SHARE: u16 = 60;

/// The folder of a throwaway cluster. It is removed with its contents on drop.
#[derive(Debug)]
pub(super) struct Folder(PathBuf);

impl Folder {
    /// Creates the folder, private to this user, with a secret in it.
    pub(super) fn new() -> Result<Self, Failure> {
        let random = Randomness::from_system().next_u64();
        let path = std::env::temp_dir().join(format!("chickadee-dev-{random:016x}"));
        let fault = |error: io::Error| {
            Failure::Failed(format!("cannot make the folder {}: {error}", path.display()))
        };
        DirBuilder::new().mode(0o700).create(&path).map_err(fault)?;
        let folder = Self(path.clone());
        fs::write(path.join(THROWAWAY_MARK), b"").map_err(fault)?;
        generate::write_secret(&folder.secret())?;
        // Without its own settings file, a node would read the system's.
        fs::write(folder.settings(), b"").map_err(fault)?;
        Ok(folder)
    }

    fn secret(&self) -> PathBuf {
        self.0.join("secret")
    }

    fn settings(&self) -> PathBuf {
        self.0.join("chickadee.toml")
    }

    fn data(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    fn socket(&self, name: &str) -> PathBuf {
        self.0.join(format!("{name}.sock"))
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        remove_throwaway(&self.0);
    }
}

/// The ports of a node. 0 selects a free port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ports {
    client: u16,
    cluster: u16,
    gossip: u16,
    peer: u16,
    admin: u16,
}

impl Ports {
    /// Returns the ports of node `index`, counted from 0. `base` is the first node's client port,
    /// or 0 to make all ports 0. Fails if a port would exceed 65535.
    pub(super) fn of(base: u16, index: u16) -> Result<Self, Failure> {
        if base == 0 {
            return Ok(Self { client: 0, cluster: 0, gossip: 0, peer: 0, admin: 0 });
        }
        let too_high =
            || Failure::Usage(format!("--base-port {base} is too high for the nodes' ports"));
        let client = base.checked_add(index).ok_or_else(too_high)?;
        let cluster = client.checked_add(10_000).ok_or_else(too_high)?;
        let gossip = 7400 + 10 * index;
        Ok(Self { client, cluster, gossip, peer: gossip + 1, admin: 9400 + index })
    }

    /// Replaces each port that is in use by 0, and reports it to `on_in_use`.
    pub(super) fn replace_used(self, mut on_in_use: impl FnMut(u16)) -> Self {
        let tcp = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
        let udp = |port| UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
        let mut choose = |port, is_free: &dyn Fn(u16) -> bool| {
            if is_free(port) {
                return port;
            }
            on_in_use(port);
            0
        };
        Self {
            client: choose(self.client, &tcp),
            cluster: choose(self.cluster, &tcp),
            gossip: choose(self.gossip, &udp),
            peer: choose(self.peer, &udp),
            admin: choose(self.admin, &tcp),
        }
    }
}

/// A node's process.
#[derive(Debug)]
pub(super) struct DevNode {
    /// Its name.
    pub(super) name: String,
    /// A client for its admin socket.
    pub(super) admin_client: AdminClient,
    child: Child,
    /// The node's stdin, which stays open as long as this process lives. The node exits when its
    /// stdin closes.
    _stdin: Option<tokio::process::ChildStdin>,
    /// The tasks that forward its output. They end when the node's process exits.
    logs: Vec<JoinHandle<()>>,
    /// Its last log lines, if the log is not printed.
    last_lines: LastLines,
}

/// The last lines of a log that is not printed.
type LastLines = Arc<Mutex<VecDeque<String>>>;

/// How many log lines are kept, to explain why a node did not start.
const LINES_KEPT: usize = 10;

/// The parameters that all nodes are started with.
#[derive(Debug)]
pub(super) struct Plan<'a> {
    /// Their folder.
    pub(super) folder: &'a Folder,
    /// The number of nodes.
    pub(super) nodes: u16,
    /// The first client port, if the user chose one.
    pub(super) base_port: Option<u16>,
    /// Settings for all nodes.
    pub(super) set: &'a [(String, String)],
    /// Whether the nodes' logs are printed.
    pub(super) logs: bool,
}

impl Plan<'_> {
    /// Starts node `index`, counted from 0. `seed` is the peer address of a running node.
    pub(super) fn start(&self, index: u16, seed: Option<&str>) -> Result<DevNode, Failure> {
        self.spawn(format!("node{}", index + 1), self.ports(index)?, seed)
    }

    /// Starts a node that has ended again, with its data folder and its former addresses.
    pub(super) fn restart(
        &self,
        name: &str,
        former: &Addresses,
        seeds: &str,
    ) -> Result<DevNode, Failure> {
        let ports = Ports {
            client: former.client.port(),
            cluster: former.cluster.port(),
            gossip: former.gossip.port(),
            peer: former.peer.port(),
            admin: former.admin.map_or(0, |address| address.port()),
        };
        self.spawn(name.to_owned(), ports, Some(seeds))
    }

    fn spawn(&self, name: String, ports: Ports, seed: Option<&str>) -> Result<DevNode, Failure> {
        let admin_client = AdminClient::Unix(self.folder.socket(&name));
        let program = std::env::current_exe()
            .map_err(|error| Failure::Failed(format!("cannot find this program: {error}")))?;
        let mut command = Command::new(program);
        command.arg("serve").arg("--config").arg(self.folder.settings());
        command.arg("--throwaway").arg(&self.folder.0);
        for (key, value) in self.settings(&name, ports, seed) {
            command.arg("--set").arg(format!("{key}={value}"));
        }
        for (variable, _) in std::env::vars_os() {
            if variable.as_encoded_bytes().starts_with(VARIABLE_PREFIX.as_bytes()) {
                command.env_remove(variable);
            }
        }
        // Only `dev` itself may notify a service manager such as systemd, so its nodes must not
        // inherit this variable.
        command.env_remove(service::NOTIFY_VARIABLE);
        command.env_remove("RUNTIME_DIRECTORY");
        // These variables name a service manager's folders of credentials. The nodes must not read
        // another cluster's secret and password from there.
        command.env_remove(CREDENTIALS_VARIABLE).env_remove(CONFIGURATION_VARIABLE);
        // A separate process group, so that Ctrl-C reaches only this process, which ends the nodes.
        command.process_group(0).kill_on_drop(true);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command
            .spawn()
            .map_err(|error| Failure::Failed(format!("cannot start {name}: {error}")))?;
        let mut logs = Vec::new();
        let last_lines = LastLines::default();
        logs.extend(
            child.stdout.take().map(|lines| forward_lines(&name, lines, self.logs, &last_lines)),
        );
        logs.extend(
            child.stderr.take().map(|lines| forward_lines(&name, lines, self.logs, &last_lines)),
        );
        let stdin = child.stdin.take();
        Ok(DevNode { name, admin_client, child, _stdin: stdin, logs, last_lines })
    }

    /// Returns the ports of a node. Default ports that are in use are replaced. If the user chose a
    /// base port, a client port or cluster port that is in use is an error instead, because the
    /// user relies on those ports.
    fn ports(&self, index: u16) -> Result<Ports, Failure> {
        let usual = Ports::of(self.base_port.unwrap_or(DEFAULT_PORT), index)?;
        let mut missing = None;
        let ports = usual.replace_used(|port| {
            if self.base_port.is_some() && [usual.client, usual.cluster].contains(&port) {
                missing = Some(port);
            }
        });
        match missing {
            Some(port) => Err(Failure::Usage(format!(
                "port {port} is in use: choose another --base-port, or 0 for any free ports"
            ))),
            None => Ok(ports),
        }
    }

    fn settings(&self, name: &str, ports: Ports, seed: Option<&str>) -> Vec<(String, String)> {
        let at = |port: u16| format!("127.0.0.1:{port}");
        let show = |path: &Path| path.display().to_string();
        let share = (MEMORY_SHARE / self.nodes).max(1);
        let own = [
            (keys::CLUSTER_NAME, "dev".to_owned()),
            (keys::SECRET_FILE, show(&self.folder.secret())),
            (keys::NAME, name.to_owned()),
            (keys::DATA_DIR, show(&self.folder.data(name))),
            (keys::ADMIN_SOCKET, show(&self.folder.socket(name))),
            (keys::MEMORY_LIMIT, format!("{share}%")),
            (keys::CLIENT_LISTEN, at(ports.client)),
            (keys::CLUSTER_LISTEN, at(ports.cluster)),
            (keys::GOSSIP_LISTEN, at(ports.gossip)),
            (keys::PEER_LISTEN, at(ports.peer)),
            (keys::ADMIN_LISTEN, at(ports.admin)),
        ];
        let own = own.into_iter().map(|(key, value)| (key.to_owned(), value));
        let seed = seed.map(|seed| (keys::JOIN.to_owned(), seed.to_owned()));
        own.chain(seed).chain(self.set.iter().cloned()).collect()
    }
}

impl DevNode {
    /// Prints the last log lines of a node that has exited, unless they were printed already.
    pub(super) async fn print_last_lines(&mut self) {
        for log in self.logs.drain(..) {
            let _a_child_may_hold_the_pipe = within(LAST_LINES_TIMEOUT, log).await;
        }
        lock(&self.last_lines).drain(..).for_each(|line| output::note(&line));
    }

    /// Returns the process id, or `None` once the process has been reaped.
    pub(super) fn pid(&self) -> Option<u32> {
        self.child.id()
    }

    /// Waits for the process to end.
    pub(super) async fn ended(&mut self) -> io::Result<ExitStatus> {
        self.child.wait().await
    }

    /// Kills the process, and waits for it and for its last log lines.
    pub(super) async fn kill(mut self) {
        if let Err(error) = self.child.kill().await {
            output::note(&format!("dev: cannot end {}: {error}", self.name));
        }
        for log in self.logs {
            let _a_child_may_hold_the_pipe = within(LAST_LINES_TIMEOUT, log).await;
        }
    }
}

/// How long to wait for the last log lines of a node that has exited.
const LAST_LINES_TIMEOUT: Duration = Duration::from_secs(1);

/// Prefixes each line of a node's output with its name. Prints the lines to stderr if `is_printed`,
/// and otherwise keeps the latest in `last`.
fn forward_lines(
    name: &str,
    lines: impl AsyncRead + Send + Unpin + 'static,
    is_printed: bool,
    last: &LastLines,
) -> JoinHandle<()> {
    let name = name.to_owned();
    let last = Arc::clone(last);
    tasks::spawn("node's log", async move {
        let mut lines = BufReader::new(lines).lines();
        while let Ok(Some(line)) = lines.next_line().await {
            let line = format!("{name} | {line}");
            if is_printed {
                output::note(&line);
                continue;
            }
            let mut last = lock(&last);
            last.push_back(line);
            if last.len() > LINES_KEPT {
                last.pop_front();
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_follow_the_first_nodes() {
        let ports = Ports::of(6379, 2).unwrap();
        let expected =
            Ports { client: 6381, cluster: 16_381, gossip: 7420, peer: 7421, admin: 9402 };
        assert_eq!(ports, expected);
        assert_eq!(Ports::of(0, 5).unwrap().peer, 0);
        assert!(Ports::of(60_000, 0).is_err());
    }

    #[test]
    fn another_port_takes_the_place_of_one_in_use() {
        let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
        let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
        let tcp = tcp.local_addr().unwrap().port();
        let udp = udp.local_addr().unwrap().port();
        let free = Ports { client: 0, cluster: 0, gossip: 0, peer: 0, admin: 0 };
        let mut reported = Vec::new();
        let ports = Ports { client: tcp, gossip: udp, ..free };
        assert_eq!(ports.replace_used(|port| reported.push(port)), free);
        assert_eq!(reported, [tcp, udp]);
    }

    #[test]
    fn a_folder_goes_with_its_cluster_and_no_other_is_removed() {
        let folder = Folder::new().unwrap();
        let path = folder.0.clone();
        fs::create_dir(folder.data("node1")).unwrap();
        assert!(path.exists());
        drop(folder);
        assert!(!path.exists());
        let other = tempfile::tempdir().unwrap();
        remove_throwaway(other.path());
        assert!(other.path().exists());
    }
}
