//! `MONITOR`: streams the commands of this node's clients to the monitoring clients.
//!
//! A monitor at another node has a mailbox here too, which `clients::remote_monitor` empties.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::types::{Db, WallMillis};
use chickadee_cluster::limits::MAILBOX_MAX;
use chickadee_command::visibility::Visibility;
use chickadee_command::{CommandSpec, Flags, Id};
use chickadee_pubsub::{Mail, Mailbox};
use chickadee_system::runtime::tasks::{self, lock};

/// How long commands are collected for a monitor at another node that fetches none.
const REMOTE_TIMEOUT: Duration = Duration::from_secs(5);
/// The size in bytes at which one fetch of commands is full.
const FETCH_BYTES: usize = 1024 * 1024;

/// The clients that have sent `MONITOR`.
#[derive(Debug, Default)]
pub(super) struct Monitors {
    /// The number of monitors. It is read before each command, and is nearly always zero.
    count: AtomicUsize,
    mailboxes: Mutex<Vec<Arc<Mailbox>>>,
    /// The monitors at other nodes, by client id.
    remote: Mutex<BTreeMap<u64, RemoteMonitor>>,
}

#[derive(Debug)]
struct RemoteMonitor {
    mailbox: Arc<Mailbox>,
    /// Whether it has fetched commands since the last check.
    is_active: bool,
}

/// A client's registration as a monitor. It ends when this is dropped.
#[derive(Debug)]
pub(super) struct MonitorGuard {
    monitors: Arc<Monitors>,
    client: u64,
}

impl Drop for MonitorGuard {
    fn drop(&mut self) {
        let mut mailboxes = lock(&self.monitors.mailboxes);
        mailboxes.retain(|mailbox| mailbox.client() != self.client);
        self.monitors.count.store(mailboxes.len(), Ordering::Relaxed);
    }
}

impl Monitors {
    /// Registers the owner of `mailbox` as a monitor.
    pub(super) fn add(self: &Arc<Self>, mailbox: Arc<Mailbox>) -> MonitorGuard {
        let client = mailbox.client();
        let mut mailboxes = lock(&self.mailboxes);
        mailboxes.push(mailbox);
        self.count.store(mailboxes.len(), Ordering::Relaxed);
        MonitorGuard { monitors: Arc::clone(self), client }
    }

    /// Takes the commands for a monitor at another node. The first call starts to collect them.
    pub(super) fn fetch(self: &Arc<Self>, client: u64, visibility: Visibility) -> Mail {
        let visibility = Some(Arc::new(visibility));
        let mut remote = lock(&self.remote);
        let monitor = remote.entry(client).or_insert_with(|| {
            let mailbox = Arc::new(Mailbox::new(client, MAILBOX_MAX));
            mailbox.set_visibility(visibility.clone());
            tasks::spawn("remote monitor", expire_remote(self.add(Arc::clone(&mailbox))));
            RemoteMonitor { mailbox, is_active: true }
        });
        monitor.is_active = true;
        if monitor.mailbox.visibility() != visibility {
            // The collected commands may be ones that the user may no longer see. Commands are
            // added under this lock.
            let _showing = lock(&self.mailboxes);
            monitor.mailbox.set_visibility(visibility);
            if matches!(monitor.mailbox.take(usize::MAX), Mail::Lost) {
                return Mail::Lost;
            }
        }
        monitor.mailbox.take(FETCH_BYTES)
    }

    /// Returns whether a client is a monitor.
    pub(super) fn contains(&self, client: u64) -> bool {
        lock(&self.mailboxes).iter().any(|mailbox| mailbox.client() == client)
    }

    /// Returns whether there is any monitor.
    pub(super) fn any(&self) -> bool {
        self.count.load(Ordering::Relaxed) > 0
    }

    /// Sends a command to the monitors that may see it. Admin commands are skipped, as in Redis. So
    /// are commands that may contain passwords, which Redis shows redacted. A monitor that does not
    /// read its output is disconnected, like a pub/sub subscriber.
    pub(super) fn show(
        &self,
        spec: &CommandSpec,
        args: &[&[u8]],
        now: WallMillis,
        db: Db,
        from: &str,
    ) {
        if has_secrets(spec, args) || spec.flags.has(Flags::ADMIN) {
            return;
        }
        let mut line =
            format!("+{}.{:06} [{} {from}]", now.0 / 1_000, now.0 % 1_000 * 1_000, db.get());
        for arg in args {
            line.push(' ');
            quote(arg, &mut line);
        }
        line.push_str("\r\n");
        let line = Bytes::from(line);
        for mailbox in lock(&self.mailboxes).iter().filter(|it| it.shows_command(spec, args, db)) {
            mailbox.tell(line.clone());
        }
    }
}

/// Ends the registration of a monitor at another node once it no longer fetches commands.
async fn expire_remote(guard: MonitorGuard) {
    let monitors = Arc::clone(&guard.monitors);
    loop {
        tokio::time::sleep(REMOTE_TIMEOUT).await;
        let mut remote = lock(&monitors.remote);
        if !remote.get_mut(&guard.client).is_some_and(|it| std::mem::take(&mut it.is_active)) {
            remote.remove(&guard.client);
            // Under the lock, because the guard would also end a newer registration.
            return drop(guard);
        }
    }
}

/// Returns whether the arguments of a command may contain a password.
pub(super) fn has_secrets(spec: &CommandSpec, args: &[&[u8]]) -> bool {
    match spec.id {
        Id::Auth | Id::Hello => true,
        // Tools for Redis send parameters such as `requirepass` and `masterauth`.
        Id::ConfigSet | Id::SentinelSet => args.iter().any(|arg| {
            let end = &arg[arg.len().saturating_sub(4)..];
            end.eq_ignore_ascii_case(b"pass") || end.eq_ignore_ascii_case(b"auth")
        }),
        _ => spec.name.starts_with("acl"),
    }
}

/// Appends `bytes` in quotes, escaped as Redis does.
fn quote(bytes: &[u8], line: &mut String) {
    line.push('"');
    for byte in bytes {
        match byte {
            b'"' => line.push_str("\\\""),
            b'\\' => line.push_str("\\\\"),
            b'\n' => line.push_str("\\n"),
            b'\r' => line.push_str("\\r"),
            b'\t' => line.push_str("\\t"),
            7 => line.push_str("\\a"),
            8 => line.push_str("\\b"),
            b' '..=b'~' => line.push(char::from(*byte)),
            _ => {
                let _writing_to_a_string_works = write!(line, "\\x{byte:02x}");
            }
        }
    }
    line.push('"');
}

#[cfg(test)]
mod tests {
    use chickadee_command::table::lookup;

    use super::*;

    #[test]
    fn commands_are_shown_as_redis_writes_them() {
        let monitors = Arc::new(Monitors::default());
        let mailbox = Arc::new(Mailbox::new(7, 1_000));
        let guard = monitors.add(Arc::clone(&mailbox));
        let show = |args: &[&[u8]]| {
            let spec = lookup(args[0]).unwrap();
            monitors.show(spec, args, WallMillis(1_795_000_000_123), Db::default(), "1.2.3.4:5");
        };
        show(&[b"set", b"a \"b\"\\", b"\r\n\x00\xc3\xa4"]);
        show(&[b"auth", b"secret"]);
        let Mail::Messages(shown) = mailbox.take(1_000) else { panic!("the mailbox overflowed") };
        let expected = "+1795000000.123000 [0 1.2.3.4:5] \"set\" \"a \\\"b\\\"\\\\\" \"\\r\\n\\x00\\xc3\\xa4\"\r\n";
        assert_eq!(shown, [expected.as_bytes()]);
        drop(guard);
        assert!(!monitors.any());
    }
}
