//! The committed part of a script that uses commands over the whole keyspace.
//!
//! No lock covers `KEYS`, `SCAN`, `DBSIZE` or a flush. So a script commits its writes when it
//! reaches such a command, and continues in a new transaction. The Lua machine cannot be suspended,
//! so the script starts again from its beginning. Its *history* lists the commands that it has
//! already committed. These are not executed again, and get their recorded replies.
//!
//! The history also keeps other inputs that stay the same from one run to the next.

use bytes::Bytes;
use chickadee_base::resp::{Encoder, Reply};
use chickadee_base::types::Db;
use chickadee_command::key::scan::Scan;
use chickadee_command::{CommandSpec, KeyspaceCommand};
use chickadee_pubsub::PubSubResult;
use chickadee_store::{Cursor, Store};
use xxhash_rust::xxh3::Xxh3;

use super::listing::KeyListing;
use crate::events::publisher::audience::{Audience, ChannelQuery};
use crate::limits::SCAN_COUNT_MAX;

/// The bytes that are charged for a recorded command in addition to its reply.
const RECORD_OVERHEAD: usize = 48;
/// The factor by which the `COUNT` of each `ScanPage` exceeds that of the previous one.
const PAGE_GROWTH: u64 = 8;

/// The commands that a script has committed, with their replies.
#[derive(Clone, Default)]
pub(crate) struct History {
    records: Vec<Record>,
    bytes: usize,
    /// Whether each run of the script records its commands. This is off until the script needs a
    /// history, so other scripts avoid the cost.
    is_recording: bool,
    /// Whether a commit was refused for lack of memory.
    lacks_memory: bool,
    page: Option<ScanPage>,
    pub(crate) listing: KeyListing,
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

/// The keys that one large `SCAN` has found. The script gets them in portions, each of the `COUNT`
/// that the script asked for, so a loop over the keyspace needs few round trips.
#[derive(Clone)]
struct ScanPage {
    db: Db,
    pattern: Option<Vec<u8>>,
    kind: Option<Vec<u8>>,
    /// The `COUNT` of the `SCAN` that fetched this page.
    count: u64,
    /// The cursors at which this page and the next one begin. The second is 0 if this page reaches
    /// the end of the keyspace.
    cursors: (u64, u64),
    /// Each key's position in the scan, as a cursor, and its name. Sorted by cursor.
    names: Vec<(u64, Vec<u8>)>,
}

fn digest(args: &[&[u8]]) -> u64 {
    let mut hasher = Xxh3::new();
    for arg in args {
        hasher.update(&arg.len().to_le_bytes());
        hasher.update(arg);
    }
    hasher.digest()
}

/// Returns the arguments of a command if it is a valid `SCAN`.
pub(crate) fn as_scan<'a>(spec: &CommandSpec, args: &[&'a [u8]]) -> Option<Scan<'a>> {
    match KeyspaceCommand::parse(spec, args) {
        Ok(KeyspaceCommand::Scan(scan)) => Some(scan),
        _ => None,
    }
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
        self.bytes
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

    /// Returns the `COUNT` with which the next page is fetched.
    pub(crate) fn page_count(&self, scan: &Scan<'_>) -> u64 {
        let grown = self.page.as_ref().map_or(0, |page| page.count.saturating_mul(PAGE_GROWTH));
        grown.min(SCAN_COUNT_MAX as u64).max(scan.count)
    }

    /// Stores `page`, the reply to a `SCAN` whose `COUNT` was [`Self::page_count`], and appends its
    /// first portion to `reply`. Returns `false` if `page` is an error.
    pub(crate) fn begin_page(
        &mut self,
        store: &Store,
        db: Db,
        scan: &Scan<'_>,
        page: &[u8],
        reply: &mut Encoder<'_>,
    ) -> bool {
        let Ok(Some((Reply::Array(parts), _))) = Reply::decode(page) else { return false };
        let Ok([Reply::Bulk(next), Reply::Array(found)]) = <[Reply; 2]>::try_from(parts) else {
            return false;
        };
        let Some(next) = str::from_utf8(&next).ok().and_then(|it| it.parse().ok()) else {
            return false;
        };
        let with_cursor = |name: Reply| {
            let Reply::Bulk(name) = name else { return None };
            let place = store.place(db, &name);
            Some((Cursor { slot: place.slot(), hash: place.hash() }.to_number(), name))
        };
        let mut names: Vec<_> = found.into_iter().filter_map(with_cursor).collect();
        names.sort_unstable();
        let page = ScanPage {
            db,
            pattern: scan.pattern.map(<[u8]>::to_vec),
            kind: scan.kind.map(<[u8]>::to_vec),
            count: self.page_count(scan),
            cursors: (scan.cursor, next),
            names,
        };
        page.serve(scan, reply);
        self.page = Some(page);
        true
    }

    /// Answers a `SCAN` that continues within the current page. Returns `false` for any other.
    pub(super) fn continue_page(&self, db: Db, scan: &Scan<'_>, reply: &mut Encoder<'_>) -> bool {
        let page = self.page.as_ref().filter(|page| {
            let (first, next) = page.cursors;
            page.db == db
                && page.pattern.as_deref() == scan.pattern
                && page.kind.as_deref() == scan.kind
                && scan.cursor > first
                && (scan.cursor < next || next == 0)
        });
        page.map(|page| page.serve(scan, reply)).is_some()
    }
}

impl ScanPage {
    fn serve(&self, scan: &Scan<'_>, reply: &mut Encoder<'_>) {
        let rest = &self.names[self.names.partition_point(|(cursor, _)| *cursor < scan.cursor)..];
        let count = usize::try_from(scan.count).unwrap_or(usize::MAX).min(rest.len());
        // Names with the same cursor stay together.
        let last = count.checked_sub(1).map(|last| rest[last].0);
        let (served, behind) = rest.split_at(rest.partition_point(|(it, _)| Some(*it) <= last));
        let names: Vec<&[u8]> = served.iter().map(|(_, name)| name.as_slice()).collect();
        Scan::reply(behind.first().map_or(self.cursors.1, |(cursor, _)| *cursor), &names, reply);
    }
}
