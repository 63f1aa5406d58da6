//! The program under a service manager: `sd_notify` messages and SIGHUP.

#![expect(clippy::unwrap_used, reason = "a test that cannot set up has failed")]

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use chickadee_system::runtime::platform::unix_address;

use crate::support::resp::{Client, Reply, bulk};
use crate::support::{free_port, program, wait_for};

/// A single node with a settings file and a fake service manager.
struct Service {
    child: Child,
    /// The notifications received so far.
    notifications: String,
    manager: UnixDatagram,
    client_port: u16,
    folder: tempfile::TempDir,
    errors: Option<std::thread::JoinHandle<Vec<String>>>,
}

impl Service {
    fn start(settings: &str, seeds: &[u16]) -> Self {
        Self::with_socket_prefix("", settings, seeds)
    }

    fn with_socket_prefix(prefix: &str, settings: &str, seeds: &[u16]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let socket = format!("{prefix}{}/notify", folder.path().display());
        let manager = UnixDatagram::bind_addr(&unix_address(socket.as_ref()).unwrap()).unwrap();
        manager.set_read_timeout(Some(Duration::from_millis(50))).unwrap();
        let client_port = free_port();
        let file = folder.path().join("settings.toml");
        fs::write(&file, settings).unwrap();
        let mut command = program();
        command.args(["serve", "--config"]).arg(&file);
        for (key, value) in [
            ("client.listen", format!("127.0.0.1:{client_port}")),
            ("gossip.listen", "127.0.0.1:0".to_owned()),
            ("peer.listen", "127.0.0.1:0".to_owned()),
            ("admin.listen", "127.0.0.1:0".to_owned()),
        ] {
            command.arg("--set").arg(format!("{key}={value}"));
        }
        for seed in seeds {
            command.arg("--join").arg(format!("127.0.0.1:{seed}"));
        }
        command.env("NOTIFY_SOCKET", &socket).env("WATCHDOG_USEC", "30000000");
        command.env("STATE_DIRECTORY", folder.path().join("state"));
        command.env("RUNTIME_DIRECTORY", folder.path());
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let errors = BufReader::new(child.stderr.take().unwrap());
        let errors = std::thread::spawn(move || errors.lines().map_while(Result::ok).collect());
        let told = String::new();
        let errors = Some(errors);
        Self { child, notifications: told, manager, client_port, folder, errors }
    }

    /// Waits until the manager has received `line`.
    fn wait_notified(&mut self, line: &str) {
        wait_for(&format!("the manager is told {line}"), || {
            let mut bytes = [0; 4096];
            if let Ok(length) = self.manager.recv(&mut bytes) {
                self.notifications.push_str(std::str::from_utf8(&bytes[..length]).unwrap());
            }
            self.notifications.contains(line).then_some(())
        });
    }

    fn clear_notifications(&mut self) {
        self.notifications.clear();
    }

    fn signal(&self, name: &str) {
        let pid = self.child.id().to_string();
        assert!(Command::new("kill").args([&format!("-{name}"), &pid]).status().unwrap().success());
    }

    fn settings(&self) -> PathBuf {
        self.folder.path().join("settings.toml")
    }

    fn client(&self) -> Client {
        Client::connect(([127, 0, 0, 1], self.client_port).into())
    }

    fn max_clients(&self) -> Reply {
        self.client().run(&["CONFIG", "GET", "maxclients"])
    }

    /// Stops the node gracefully and returns its log.
    fn stop(mut self) -> String {
        self.signal("TERM");
        assert!(self.child.wait().unwrap().success());
        self.errors.take().unwrap().join().unwrap().join("\n")
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        if self.child.try_wait().is_ok_and(|ended| ended.is_none()) {
            self.child.kill().unwrap();
            self.child.wait().unwrap();
        }
    }
}

fn is_socket(path: &Path) -> bool {
    use std::os::unix::fs::FileTypeExt;
    fs::metadata(path).is_ok_and(|file| file.file_type().is_socket())
}

#[test]
fn the_manager_is_notified_of_readiness_health_and_stopping() {
    let mut service = Service::start("", &[]);
    service.wait_notified("READY=1\n");
    let (_, after) = service.notifications.split_once("READY=1\n").unwrap();
    assert!(!after.contains("EXTEND_TIMEOUT_USEC"), "that extends the watchdog timeout: {after}");
    service.wait_notified("STATUS=serving: 1 alive, 0 suspect; preferred primary of 16384 slots");
    service.wait_notified("WATCHDOG=1\n");
    assert!(is_socket(&service.folder.path().join("admin.sock")), "in $RUNTIME_DIRECTORY");
    assert!(service.folder.path().join("state").is_dir(), "data in $STATE_DIRECTORY");
    // A stall that the manager tolerates does not end the node or its watchdog messages.
    service.signal("STOP");
    while service.manager.recv(&mut [0; 4096]).is_ok() {}
    service.clear_notifications();
    service.signal("CONT");
    service.wait_notified("WATCHDOG=1\n");
    service.signal("TERM");
    service.wait_notified("STOPPING=1\n");
    service.wait_notified("EXTEND_TIMEOUT_USEC=");
    assert!(service.child.wait().unwrap().success());
}

#[test]
fn a_node_that_waits_for_its_seeds_counts_as_started_after_a_while() {
    let mut service = Service::start("", &[free_port()]);
    service.wait_notified("STATUS=no cluster yet");
    assert!(!service.notifications.contains("READY=1"), "{}", service.notifications);
    // A reload does not make the node ready.
    service.signal("HUP");
    service.clear_notifications();
    service.wait_notified("EXTEND_TIMEOUT_USEC=");
    assert!(!service.notifications.contains("READY=1"), "{}", service.notifications);
    service.wait_notified("READY=1\n");
    assert!(!service.notifications.contains("RELOADING=1"), "{}", service.notifications);
}

#[test]
fn a_reload_applies_valid_settings_and_ignores_invalid_ones() {
    let mut service = Service::start("[client]\nmax_clients = 70\n", &[]);
    service.wait_notified("READY=1\n");
    let told = |limit: &str| Reply::Array(Some(vec![bulk("maxclients"), bulk(limit)]));
    assert_eq!(service.max_clients(), told("70"));

    fs::write(service.settings(), "[client]\nmax_clients = 71\n[node]\nweight = 3\n").unwrap();
    service.clear_notifications();
    service.signal("HUP");
    service.wait_notified("RELOADING=1\nMONOTONIC_USEC=");
    service.wait_notified("READY=1\n");
    assert_eq!(service.max_clients(), told("71"));

    // Require a password from now on. Existing connections stay authenticated.
    let mut before = service.client();
    // Only an answer shows that the node has accepted the connection.
    assert_eq!(before.run(&["PING"]), Reply::Simple("PONG".into()));
    let password = service.folder.path().join("password");
    fs::write(&password, "first\n").unwrap();
    let file = format!("[client]\nmax_clients = 71\npassword_file = {password:?}\n");
    fs::write(service.settings(), &file).unwrap();
    service.clear_notifications();
    service.signal("HUP");
    service.wait_notified("READY=1\n");
    assert_eq!(before.run(&["PING"]), Reply::Simple("PONG".into()));
    assert!(service.client().run(&["PING"]).text().is_some_and(|text| text.starts_with("NOAUTH")));
    fs::write(&password, "second\n").unwrap();
    service.clear_notifications();
    service.signal("HUP");
    service.wait_notified("READY=1\n");
    let mut client = service.client();
    assert!(
        client.run(&["AUTH", "first"]).text().is_some_and(|text| text.starts_with("WRONGPASS"))
    );
    assert_eq!(client.run(&["AUTH", "second"]), crate::support::resp::ok());

    fs::write(service.settings(), "[client]\nmax_clientz = 72\n").unwrap();
    service.clear_notifications();
    service.signal("HUP");
    service.wait_notified("READY=1\n");
    let limit = client.run(&["CONFIG", "GET", "maxclients"]);
    assert_eq!(limit, told("71"));

    let log = service.stop();
    assert!(log.contains("at the next start") && log.contains("node.weight"), "{log}");
    assert!(log.contains("settings.toml:2:1") && log.contains("client.max_clients"), "{log}");
}

#[test]
fn the_reload_verb_reports_the_changes_or_the_error() {
    let mut service = Service::start("", &[]);
    service.wait_notified("READY=1\n");
    let reload = |settings: &str| {
        fs::write(service.settings(), settings).unwrap();
        let socket = service.folder.path().join("admin.sock");
        program().args(["reload", "--json", "--socket"]).arg(socket).output().unwrap()
    };
    let done = reload("[client]\nmax_clients = 71\n[node]\nweight = 3\n");
    assert_eq!(
        serde_json::from_slice::<serde_json::Value>(&done.stdout).unwrap(),
        serde_json::json!({ "changed": ["client.max_clients"], "needs_restart": ["node.weight"] })
    );
    let refused = reload("[client]\nmax_clientz = 72\n");
    assert_eq!(refused.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("settings.toml:2:1"), "{refused:?}");
    assert_eq!(service.max_clients(), Reply::Array(Some(vec![bulk("maxclients"), bulk("71")])));
}

#[test]
#[cfg(target_os = "linux")]
fn a_manager_with_an_abstract_socket_is_notified() {
    Service::with_socket_prefix("@", "", &[]).wait_notified("READY=1");
}
