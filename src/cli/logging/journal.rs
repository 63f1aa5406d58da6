//! Structured events in the native protocol of systemd's journal: one datagram for each event.

use std::fmt::Debug;
use std::io;
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;

use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

use super::queue::{Destination, LogQueue};

const SOCKET: &str = "/run/systemd/journal/socket";
const FIELD_PREFIX: &str = "CHICKADEE";
/// The length at which a value is cut, so that the event fits into a datagram.
const VALUE_MAX: usize = 32 * 1024;

/// Returns the syslog priority of a level.
pub(super) const fn priority(level: Level) -> u8 {
    match level {
        Level::ERROR => 3,
        Level::WARN => 4,
        Level::INFO => 6,
        Level::DEBUG | Level::TRACE => 7,
    }
}

/// A socket for the journal. It is not connected, so it outlasts a restart of the journal.
pub(super) struct JournalSocket(UnixDatagram);

impl JournalSocket {
    /// Opens the socket. Fails if no journal listens.
    pub(super) fn open() -> io::Result<Self> {
        UnixDatagram::unbound()?.connect(SOCKET)?;
        UnixDatagram::unbound().map(Self)
    }

    /// Sends an event. Blocks while the journal's queue is full.
    pub(super) fn send(&self, event: &[u8]) -> io::Result<()> {
        self.0.send_to(event, SOCKET).map(drop)
    }
}

/// A layer that encodes and queues events, with fields like `CHICKADEE_NODE=…`.
pub(super) struct JournalLayer {
    queue: &'static LogQueue,
    program: String,
}

impl JournalLayer {
    pub(super) fn new(queue: &'static LogQueue) -> Self {
        let path = PathBuf::from(std::env::args_os().next().unwrap_or_default());
        Self { queue, program: path.file_name().unwrap_or_default().to_string_lossy().into_owned() }
    }
}

impl<S: Subscriber> Layer<S> for JournalLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let metadata = event.metadata();
        let mut entry = JournalEntry(Vec::new());
        entry.put("PRIORITY", &priority(*metadata.level()).to_string());
        entry.put("TARGET", metadata.target());
        if let Some((file, line)) = metadata.file().zip(metadata.line()) {
            entry.put("CODE_FILE", file);
            entry.put("CODE_LINE", &line.to_string());
        }
        entry.put("SYSLOG_IDENTIFIER", &self.program);
        event.record(&mut entry);
        self.queue.enqueue(Destination::Journal, &entry.0);
    }
}

struct JournalEntry(Vec<u8>);

impl JournalEntry {
    /// Appends a field with an explicit length, so that its value cannot forge another field.
    fn put(&mut self, name: &str, value: &str) {
        let value = &value.as_bytes()[..value.floor_char_boundary(VALUE_MAX)];
        let length = (value.len() as u64).to_le_bytes();
        for part in [name.as_bytes(), b"\n", &length, value, b"\n"] {
            self.0.extend_from_slice(part);
        }
    }
}

impl Visit for JournalEntry {
    fn record_str(&mut self, field: &Field, value: &str) {
        let name =
            field.name().to_ascii_uppercase().replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        if name == "MESSAGE" {
            self.put(&name, value);
        } else {
            self.put(&format!("{FIELD_PREFIX}_{name}"), value);
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.record_str(field, &format!("{value:?}"));
    }
}
