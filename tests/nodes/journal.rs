//! Logging to systemd's journal: lines with priorities on stderr, or structured events on a journal
//! socket that the test provides. A collector that hangs must not block the node.

#![expect(clippy::unwrap_used, reason = "a test that cannot set up has failed")]

use std::fs::{self, File};
use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::support::skip::skip;
use crate::support::{program, wait_for};

/// The path of the journal's socket.
const JOURNAL: &str = "/run/systemd/journal/socket";

/// A single node, killed when dropped.
struct NodeProcess(Child);

impl NodeProcess {
    fn start(mut command: Command, folder: &Path) -> Self {
        command.arg("serve");
        for (key, value) in [
            ("client.listen", "127.0.0.1:0".to_owned()),
            ("gossip.listen", "127.0.0.1:0".to_owned()),
            ("peer.listen", "127.0.0.1:0".to_owned()),
            ("admin.listen", "127.0.0.1:0".to_owned()),
            ("admin.socket", folder.join("admin.sock").display().to_string()),
            ("node.data_dir", folder.join("data").display().to_string()),
        ] {
            command.arg("--set").arg(format!("{key}={value}"));
        }
        Self(command.stdin(Stdio::null()).stdout(Stdio::null()).spawn().unwrap())
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

/// Starts a node that logs to a file, and returns the lines once it has started. `stream` computes
/// `JOURNAL_STREAM` from that file.
fn logged(stream: impl FnOnce(&File) -> String) -> Vec<String> {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("log");
    let log = File::create(&path).unwrap();
    let mut command = program();
    command.env("JOURNAL_STREAM", stream(&log)).stderr(log);
    let _node = NodeProcess::start(command, folder.path());
    wait_for("the node logs that it started", || {
        let text = fs::read_to_string(&path).unwrap();
        let complete = text.rsplit_once('\n')?.0;
        complete.contains("started").then(|| complete.lines().map(str::to_owned).collect())
    })
}

#[test]
fn lines_for_the_journal_have_a_priority_and_no_time() {
    let lines = logged(|log| {
        let log = log.metadata().unwrap();
        format!("{}:{}", log.dev(), log.ino())
    });
    assert!(lines.iter().all(|line| line.starts_with('<')), "{lines:?}");
    assert!(lines.iter().any(|line| line.starts_with("<6> INFO chickadee")), "{lines:?}");
    let elsewhere = logged(|_| "1:1".to_owned());
    assert!(elsewhere.iter().all(|line| line.starts_with("20")), "{elsewhere:?}");
}

#[test]
fn without_a_journal_its_format_is_refused() {
    let empty = tempfile::tempdir().unwrap();
    let command =
        if Path::new(JOURNAL).exists() { with_journal(empty.path()) } else { Some(program()) };
    let Some(mut command) = command else { return };
    let output = command.args(["serve", "--set", "log.format=journald"]).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{errors}");
    assert!(errors.contains("log.format is journald, but no journal"), "{errors}");
    assert!(errors.contains("set it to auto"), "{errors}");
}

/// Returns a command that runs the program with `folder` mounted over the journal's folder, in a
/// private mount namespace. If that is not possible, reports the test as skipped and returns
/// `None`.
fn with_journal(folder: &Path) -> Option<Command> {
    let script = "mount -t tmpfs none /run && mkdir -p /run/systemd/journal && \
                  mount --bind \"$0\" /run/systemd/journal && exec \"$@\"";
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--mount", "sh", "-c", script]).arg(folder);
    let mut trial = Command::new("unshare");
    trial.args(["--map-root-user", "--mount", "sh", "-c", script]).arg(folder).arg("true");
    match trial.output() {
        Ok(done) if done.status.success() => {}
        Ok(done) => {
            skip(&format!(
                "cannot mount in a private namespace: {}",
                String::from_utf8_lossy(&done.stderr)
            ));
            return None;
        }
        Err(error) => {
            skip(&format!("unshare does not run ({error})"));
            return None;
        }
    }
    command.arg(program().get_program());
    Some(command)
}

#[test]
fn the_journal_gets_events_with_their_fields() {
    let folder = tempfile::tempdir().unwrap();
    let journal = folder.path().join("journal");
    fs::create_dir(&journal).unwrap();
    let socket = UnixDatagram::bind(journal.join("socket")).unwrap();
    socket.set_read_timeout(Some(Duration::from_millis(50))).unwrap();
    let Some(mut command) = with_journal(&journal) else { return };
    command.env("CHICKADEE_LOG_FORMAT", "journald");
    let _node = NodeProcess::start(command, folder.path());
    let mut events: Vec<String> = Vec::new();
    wait_for("the journal hears that the node started", || {
        let mut bytes = [0; 8_192];
        match socket.recv(&mut bytes) {
            Ok(length) => events.push(String::from_utf8_lossy(&bytes[..length]).into_owned()),
            Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock, "{error}"),
        }
        events.iter().any(|event| event.contains("started")).then_some(())
    });
    let event = events.iter().find(|event| event.contains("started")).unwrap();
    for part in ["MESSAGE", "PRIORITY", "TARGET", "SYSLOG_IDENTIFIER", "chickadee::", "CHICKADEE_"]
    {
        assert!(event.contains(part), "{part}: {event:?}");
    }
}

/// Returns the two ends of a stream that takes no more bytes: the collector's, and the node's.
fn full_stream() -> (UnixStream, OwnedFd) {
    let (collector, mut stderr) = UnixStream::pair().unwrap();
    stderr.set_nonblocking(true).unwrap();
    while stderr.write(b"\n").is_ok() {}
    stderr.set_nonblocking(false).unwrap();
    (collector, stderr.into())
}

/// Repeats a verb on the node in `folder` until it succeeds and its output contains `text`.
fn wait_for_output(folder: &Path, verb: &[&str], text: &str) {
    wait_for(&format!("{verb:?} prints {text}"), || {
        let output = program().args(verb).arg("--socket").arg(folder.join("admin.sock")).output();
        let output = output.unwrap();
        (output.status.success() && String::from_utf8_lossy(&output.stdout).contains(text))
            .then_some(())
    });
}

#[test]
fn a_node_serves_while_its_log_is_blocked_and_writes_the_lines_later() {
    let folder = tempfile::tempdir().unwrap();
    let (collector, stderr) = full_stream();
    let mut command = program();
    command.stderr(stderr);
    let _node = NodeProcess::start(command, folder.path());
    wait_for_output(folder.path(), &["set", "key", "value"], "");
    wait_for_output(folder.path(), &["get", "key"], "value");
    wait_for_output(folder.path(), &["status", "--json"], "The log is blocked");
    collector.set_read_timeout(Some(crate::support::WAIT_TIMEOUT)).unwrap();
    assert!(BufReader::new(&collector).lines().any(|line| line.unwrap().contains("node started")));
}

#[test]
fn a_blocked_log_does_not_keep_a_failed_node_from_exiting() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("data"), "not a folder").unwrap();
    let (_collector, stderr) = full_stream();
    let mut command = program();
    command.stderr(stderr);
    let mut node = NodeProcess::start(command, folder.path());
    assert_eq!(wait_for("the node exits", || node.0.try_wait().unwrap()).code(), Some(1));
}

#[test]
fn a_node_serves_and_stops_while_the_journal_and_the_service_manager_hang() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("socket");
    let _hung = UnixDatagram::bind(&path).unwrap();
    // Each datagram has its own sender, so that the receiver's queue is the limit.
    let has_space = || {
        let sender = UnixDatagram::unbound().unwrap();
        sender.set_nonblocking(true).unwrap();
        sender.send_to(b"\n", &path).is_ok()
    };
    while has_space() {}
    let Some(mut command) = with_journal(folder.path()) else { return };
    command.env("CHICKADEE_LOG_FORMAT", "journald").env("NOTIFY_SOCKET", &path);
    let mut node = NodeProcess::start(command, folder.path());
    wait_for_output(folder.path(), &["set", "key", "value"], "");
    wait_for_output(folder.path(), &["get", "key"], "value");
    assert!(Command::new("kill").arg(node.0.id().to_string()).status().unwrap().success());
    assert!(wait_for("the node exits", || node.0.try_wait().unwrap()).success());
}
