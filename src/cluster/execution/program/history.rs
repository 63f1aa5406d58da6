//! The inputs of a program that stay the same from one run to the next.
//!
//! A flush cannot wait in a write buffer. So a program that reaches one commits its writes, the
//! coordinator flushes, and the program starts again: the Lua machine cannot be suspended. Its
//! *history* lists the commands up to the flush. These are not executed again, and get their
//! recorded replies. The keyspace lock hides these steps from other clients.

use bytes::Bytes;
use chickadee_pubsub::PubSubResult;
use xxhash_rust::xxh3::Xxh3;

use super::keyspace_view::KeyspaceView;
use crate::events::publisher::audience::{Audience, ChannelQuery};

/// The bytes that are charged for a recorded command in addition to its reply.
const RECORD_OVERHEAD: usize = 48;

/// The commands before a flush with their replies, and what a program has learned of other nodes.
#[derive(Clone, Default)]
pub(crate) struct History {
    records: Vec<Record>,
    bytes: usize,
    /// Whether each run of the program records its commands. This is off until the program reaches
    /// a flush, so other programs avoid the cost.
    is_recording: bool,
    /// Whether a commit was refused for lack of memory.
    lacks_memory: bool,
    pub(crate) keyspace: KeyspaceView,
    audience: Audience,
    /// The first reading of `TIME`, for a script that may derive the names of keys from it.
    pinned_time: Option<u64>,
}

/// One command of a history.
#[derive(Clone)]
pub(crate) struct Record {
    digest: u64,
    reply: Bytes,
}

pub(super) fn digest(args: &[&[u8]]) -> u64 {
    let mut hasher = Xxh3::new();
    for arg in args {
        hasher.update(&arg.len().to_le_bytes());
        hasher.update(arg);
    }
    hasher.digest()
}

impl Record {
    pub(crate) fn new(args: &[&[u8]], reply: Bytes) -> Self {
        Self { digest: digest(args), reply }
    }

    pub(super) fn len(&self) -> usize {
        self.reply.len() + RECORD_OVERHEAD
    }

    /// Returns the recorded reply; `None` if `args` differ from the recorded command.
    pub(super) fn reply_to(&self, args: &[&[u8]]) -> Option<&[u8]> {
        (self.digest == digest(args)).then_some(&self.reply)
    }
}

impl History {
    pub(super) const fn lacks_memory(&self) -> bool {
        self.lacks_memory
    }

    pub(crate) const fn note_lack_of_memory(&mut self) {
        self.lacks_memory = true;
    }

    pub(super) fn audience(&self, query: &ChannelQuery) -> Option<&PubSubResult> {
        self.audience.get(query).map(|result| &**result)
    }

    pub(crate) fn add_audience(&mut self, mut audience: Audience) {
        self.bytes += audience.values().flat_map(|it| &it.names).map(Bytes::len).sum::<usize>();
        self.audience.append(&mut audience);
    }

    pub(super) const fn pinned_time(&self) -> Option<u64> {
        self.pinned_time
    }

    pub(crate) const fn pin_time(&mut self, micros: Option<u64>) {
        self.pinned_time = micros;
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes + self.keyspace.bytes()
    }

    pub(super) fn get(&self, position: usize) -> Option<&Record> {
        self.records.get(position)
    }

    pub(super) const fn is_recording(&self) -> bool {
        self.is_recording
    }

    pub(crate) const fn start_recording(&mut self) {
        self.is_recording = true;
    }

    pub(crate) fn push(&mut self, record: Record) {
        self.bytes += record.len();
        self.records.push(record);
    }
}
