//! A Redis or Valkey process for one test.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use crate::support::resp::Client;
use crate::support::servers::Server;
use crate::support::{free_port, wait_for};

/// A running server, which is killed when dropped.
pub(crate) struct RealServer {
    process: Child,
    pub(crate) address: SocketAddr,
    folder: tempfile::TempDir,
}

impl RealServer {
    /// Starts a server with these options, and has it load the RDB file `file`, if given. Returns
    /// `None` if the server is not installed.
    pub(crate) fn start(server: Server, options: &[&str], file: Option<&Path>) -> Option<Self> {
        let program = server.program()?;
        let folder = tempfile::tempdir().unwrap();
        if let Some(file) = file {
            fs::copy(file, folder.path().join("dump.rdb")).unwrap();
        }
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let process = Command::new(program)
            .args(["--port", &address.port().to_string(), "--bind", "127.0.0.1", "--save", ""])
            .args(["--logfile", "log", "--repl-diskless-sync-delay", "0"])
            .args(options)
            .current_dir(folder.path())
            .spawn()
            .unwrap();
        let mut server = Self { process, address, folder };
        wait_for("the server has started", || {
            let is_running = server.process.try_wait().unwrap().is_none();
            assert!(is_running, "{:?}", fs::read_to_string(server.folder.path().join("log")));
            let reply = Client::try_connect(address).ok()?.try_run(&["PING"]).ok()?;
            (!reply.text()?.starts_with("LOADING")).then_some(())
        });
        Some(server)
    }

    pub(crate) fn client(&self) -> Client {
        Client::connect(self.address)
    }

    pub(crate) fn url(&self) -> String {
        format!("redis://{}", self.address)
    }

    /// Has the server write its RDB file, and returns the path.
    pub(crate) fn save(&self) -> PathBuf {
        run(&mut self.client(), "SAVE");
        self.folder.path().join("dump.rdb")
    }
}

impl Drop for RealServer {
    fn drop(&mut self) {
        let _it_may_be_gone = self.process.kill();
        let _it_was_killed = self.process.wait();
    }
}

/// Runs commands that are separated by semicolons. Each must succeed.
#[track_caller]
pub(crate) fn run(client: &mut Client, commands: &str) {
    for command in commands.split(';') {
        let reply = client.run(&command.split_whitespace().collect::<Vec<_>>());
        assert!(!reply.is_error(), "{command}: {reply:?}");
    }
}
