//! Sends notifications to the service manager without waiting for it. The same thread handles
//! signals and stops the node, so it must not block.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::os::unix::net::UnixDatagram;
use std::path::Path;

use chickadee_system::runtime::platform::unix_address;

/// The notifications for which the manager's socket had no space.
pub(super) struct Outbox(VecDeque<String>);

impl Outbox {
    pub(super) const fn new() -> Self {
        Self(VecDeque::new())
    }

    /// Adds a message of `NAME=value` lines. It replaces one with the same names, which bounds the
    /// queue without losing a state such as `READY`.
    pub(super) fn post(&mut self, message: String) {
        self.0.retain(|earlier| !names(earlier).eq(names(&message)));
        self.0.push_back(message);
    }

    /// Sends the messages in order, until the socket at `path` is full.
    pub(super) fn deliver(&mut self, path: &Path) -> io::Result<()> {
        while let Some(message) = self.0.front() {
            let socket = UnixDatagram::unbound()?;
            socket.set_nonblocking(true)?;
            let sent = socket.send_to_addr(message.as_bytes(), &unix_address(path)?);
            if sent.as_ref().is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {
                break;
            }
            self.0.pop_front();
            sent?;
        }
        Ok(())
    }
}

fn names(message: &str) -> impl Iterator<Item = &str> {
    message.lines().filter_map(|line| Some(line.split_once('=')?.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manager_that_was_hung_receives_the_latest_of_each_state() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("notify");
        let manager = UnixDatagram::bind(&path).unwrap();
        manager.set_nonblocking(true).unwrap();
        let receive = || {
            let mut bytes = [0; 64];
            let length = manager.recv(&mut bytes).ok()?;
            String::from_utf8(bytes[..length].to_vec()).ok()
        };
        let mut outbox = Outbox::new();
        while outbox.0.is_empty() {
            outbox.post("STATUS=old\n".to_owned());
            outbox.deliver(&path).unwrap();
        }
        outbox.post("READY=1\n".to_owned());
        outbox.post("STATUS=new\n".to_owned());
        while receive().is_some() {}
        outbox.deliver(&path).unwrap();
        assert_eq!(std::iter::from_fn(receive).collect::<String>(), "READY=1\nSTATUS=new\n");
    }
}
