//! Turns the RDB data of the source (the Redis or the file that is imported) into *writes*. A write
//! is one or more commands for the cluster that count as one success or failure. This module does
//! no I/O.
//!
//! A string becomes a `SET`. A small collection becomes a `RESTORE` of the source's own bytes,
//! which is atomic and can be repeated. Restoring a large collection would block its node, so it is
//! rebuilt by ordinary commands, in *pieces* of one write each. A collection's size is known only
//! after it has been read, so both the `RESTORE` payload and the ordinary commands are collected
//! until the first piece is full.

use chickadee_base::resp::split_words;
use chickadee_base::types::{Db, WallMillis};
use chickadee_command::rdb::{self, Item, KeyHead, Payload, Record, ValueKind, seal_payload};
use itoa::Buffer;

use crate::cli::import::batch::{Arguments, Batch, Commands, Purpose, SourceKey, database};
use crate::cli::import::report::{Count, Report};

/// A piece is full when its commands reach this many bytes. A stream that may still become a
/// `RESTORE` uses `WHOLE_STREAM_BYTES` instead.
pub(super) const PIECE_BYTES: usize = 256 * 1024;

/// The maximum size of a stream that is sent as one `RESTORE`. Only `RESTORE` keeps the idle times
/// of consumers, and the pending entries that were deleted from the stream.
const WHOLE_STREAM_BYTES: usize = 4 * 1024 * 1024;

/// The maximum total size of the field names that a stream may yield in one *step*, that is one
/// call of the RDB parser. In RDB data, the entries of a stream node share their field names, so a
/// small stream node can expand without bound.
const STEP_NAME_BYTES: usize = 64 * 1024 * 1024;

/// The additional bytes of field names that are allowed per byte of a `DUMP` payload, because a
/// payload is converted in a single step.
const DUMP_NAME_FACTOR: usize = 100;

/// The length of the RDB version and the checksum, which `seal_payload` appends to a payload.
const SEAL_BYTES: usize = 10;

/// The reported reason why a key in a database that the cluster lacks is not copied.
pub(super) const NO_SUCH_DATABASE: &str =
    "the database is beyond `client.databases`, which allows up to 254";

pub(super) const STRING_TOO_LONG: &str = "a string exceeds `client.max_value_size`";

pub(super) const NO_PRODUCERS: &str = "the records for idempotent XADD are not copied";

/// The converter of one source. Pass it each `Record` that the RDB parser yields and, after each
/// step of the parser, the bytes that the step consumed.
pub(super) struct Converter<'a> {
    report: &'a Report,
    /// The longest argument that the cluster takes.
    argument_max: usize,
    /// The number of databases that the cluster has.
    databases: u8,
    now: WallMillis,
    version: u16,
    batch: Batch,
    key: SourceKey,
    /// The value being read; `None` between keys and while a key is skipped.
    value: Option<OpenValue>,
    /// The type byte and the encoded value so far, while the value may still become a `RESTORE`.
    dump: Vec<u8>,
    /// The items of the current piece.
    arguments: Arguments,
    /// The commands that run after the current piece's items are added: the expiries of hash
    /// fields, and all commands that rebuild a stream.
    trailing: Commands,
    /// The current group and consumer of a stream.
    group: Vec<u8>,
    consumer: Vec<u8>,
    /// The bytes of field names that the current step may still yield.
    name_budget: usize,
}

#[derive(Clone, Copy)]
struct OpenValue {
    db: Db,
    kind: ValueKind,
    expires_at: Option<WallMillis>,
    /// The offset in the source's data at which the encoded value begins; `None` if `dump` is not
    /// collecting the value.
    dump_from: Option<u64>,
    has_items: bool,
    has_pieces: bool,
    /// The length of a list or stream so far, and its length after the previous piece.
    length: i64,
    stored_length: i64,
}

impl<'a> Converter<'a> {
    pub(super) fn new(report: &'a Report, argument_max: usize, databases: u8) -> Self {
        Self {
            report,
            argument_max,
            databases,
            now: WallMillis(0),
            version: 0,
            batch: Batch::default(),
            key: SourceKey::default(),
            value: None,
            dump: Vec::new(),
            arguments: Arguments::default(),
            trailing: Commands::default(),
            group: Vec::new(),
            consumer: Vec::new(),
            name_budget: STEP_NAME_BYTES,
        }
    }

    /// Sets the current time. Keys and fields that expire at or before `now` count as expired.
    pub(super) fn set_now(&mut self, now: WallMillis) {
        self.now = now;
    }

    fn database(&self, number: u64) -> Option<Db> {
        database(number).filter(|db| db.get() < self.databases)
    }

    pub(super) fn has_full_batch(&self) -> bool {
        self.batch.is_full()
    }

    pub(super) fn take_batch(&mut self) -> Batch {
        std::mem::take(&mut self.batch)
    }

    pub(super) fn handle_record(&mut self, record: Record<'_>) {
        match record {
            Record::Key(head) => self.open(head),
            Record::Item(item) => self.add(item),
            Record::KeyEnd => self.close(),
            Record::Library(source) => self.handle_library(source),
            Record::ModuleData(name) => {
                self.report.warn(&format_args!("module {name}"), "its own data is not copied");
            }
            Record::Aux { .. } => {}
        }
    }

    /// Takes the bytes that the latest step consumed at `offset`, in a file of this `version`.
    pub(super) fn handle_bytes(&mut self, offset: u64, bytes: &[u8], version: u16) {
        self.version = version;
        self.name_budget = STEP_NAME_BYTES;
        let Some(value) = &mut self.value else { return };
        let Some(from) = value.dump_from else { return };
        let skipped = usize::try_from(from.saturating_sub(offset)).unwrap_or(usize::MAX);
        let bytes = bytes.get(skipped..).unwrap_or_default();
        if self.dump.len() + bytes.len() + SEAL_BYTES > self.argument_max.min(WHOLE_STREAM_BYTES) {
            value.dump_from = None;
        } else {
            self.dump.extend_from_slice(bytes);
        }
    }

    /// Converts the payload of a `DUMP`.
    pub(super) fn handle_dump(
        &mut self,
        key: &SourceKey,
        expires_at: Option<WallMillis>,
        dump: &[u8],
    ) -> Result<(), rdb::Error> {
        let payload = Payload::open(dump)?;
        let kind = payload.kind()?;
        // Validate the whole payload first, so that an invalid one is not partly converted.
        payload.read(rdb::STRING_MAX, &mut |_| {})?;
        let type_byte = payload.body().first().copied().unwrap_or_default();
        let has_metadata = type_byte == rdb::format::OP_KEY_METADATA;
        let SourceKey { db, name } = key;
        let head =
            KeyHead { db: *db, name, expires_at, kind, type_byte, value_offset: 1, has_metadata };
        if expires_at.is_some_and(|at| at <= self.now) {
            self.handle_absence(key);
        }
        self.open(head);
        self.handle_bytes(0, payload.body(), payload.version());
        self.name_budget =
            STEP_NAME_BYTES.saturating_add(dump.len().saturating_mul(DUMP_NAME_FACTOR));
        payload.read(rdb::STRING_MAX, &mut |item| self.add(item))?;
        self.close();
        Ok(())
    }

    /// Adds a write that deletes a key from the cluster, because the source has no usable value for
    /// it.
    pub(super) fn handle_absence(&mut self, key: &SourceKey) {
        if let Some(db) = self.database(key.db) {
            self.batch.push_one(db, &key.name, Purpose::Deletion, &[b"DEL", &key.name]);
        }
    }

    /// Reports a key as not copied, and discards it.
    pub(super) fn handle_failure(&mut self, key: &SourceKey, why: &str) {
        self.report.fail(key, why);
        self.discard(key);
    }

    /// Adds a write that deletes a key that is not copied, so that it has no outdated value.
    pub(super) fn discard(&mut self, key: &SourceKey) {
        if let Some(db) = self.database(key.db).filter(|_| key.name.len() <= self.argument_max) {
            self.batch.push_one(db, &key.name, Purpose::Discard, &[b"DEL", &key.name]);
        }
    }

    pub(super) fn handle_library(&mut self, source: &[u8]) {
        let load = [b"FUNCTION".as_slice(), b"LOAD", b"REPLACE", source];
        self.batch.push_one(Db::default(), &library_name(source), Purpose::Library, &load);
    }

    /// Abandons the current key, and deletes the pieces that were already stored.
    pub(super) fn abandon(&mut self) {
        if self.value.take().is_some_and(|value| value.has_pieces) {
            let key = std::mem::take(&mut self.key);
            self.handle_absence(&key);
        }
    }

    fn open(&mut self, head: KeyHead<'_>) {
        let KeyHead { kind, expires_at, .. } = head;
        self.key.db = head.db;
        head.name.clone_into(&mut self.key.name);
        self.value = None;
        if expires_at.is_some_and(|at| at <= self.now) {
            return self.report.add(Count::Expired, 1);
        }
        let Some(db) = self.database(head.db) else {
            return self.report.fail(&self.key, NO_SUCH_DATABASE);
        };
        if matches!(kind, ValueKind::Array | ValueKind::Module(_)) {
            return self.handle_failure(&self.key.clone(), &format!("Chickadee has no {kind}"));
        }
        if head.has_metadata {
            self.report.warn(&self.key, "the metadata of modules is not copied");
        }
        self.dump.clear();
        self.dump.push(head.type_byte);
        self.arguments.clear();
        self.trailing.clear();
        let dump_from = (kind != ValueKind::String).then_some(head.value_offset);
        let value = OpenValue {
            db,
            kind,
            expires_at,
            dump_from,
            has_items: false,
            has_pieces: false,
            length: 0,
            stored_length: 0,
        };
        self.value = Some(value);
    }

    /// Checks an item against the limits. The error is the reason why its key is not copied.
    fn admit(&mut self, item: Item<'_>) -> Result<(), &'static str> {
        if longest_string(item).max(self.key.name.len()) > self.argument_max {
            return Err(STRING_TOO_LONG);
        }
        if let Item::Entry { fields, .. } = item {
            let names: usize = fields.iter().step_by(2).map(|name| name.len()).sum();
            let left = self.name_budget.checked_sub(names);
            self.name_budget = left.ok_or("its entries repeat more than 64 MiB of field names")?;
        }
        Ok(())
    }

    fn add(&mut self, item: Item<'_>) {
        let Some(mut value) = self.value else { return };
        if let Err(why) = self.admit(item) {
            self.value = None;
            return self.handle_failure(&self.key.clone(), why);
        }
        value.length += i64::from(matches!(item, Item::Element(_) | Item::Entry { .. }));
        let name = self.key.name.as_slice();
        match item {
            Item::String(bytes) => {
                let mut digits = Buffer::new();
                let at = value.expires_at.map(|at| digits.format(at.0).as_bytes());
                let set = [b"SET".as_slice(), name, bytes, b"PXAT", at.unwrap_or_default()];
                let set = if at.is_some() { &set[..] } else { &set[..3] };
                self.batch.push_one(value.db, name, Purpose::Value(value.kind), set);
                self.value = None;
                return;
            }
            Item::Element(bytes) | Item::Member(bytes) => self.arguments.add(bytes),
            Item::Scored { member, score } => {
                self.arguments.add(format!("{score:?}").as_bytes());
                self.arguments.add(member);
            }
            Item::Field { expires_at: Some(at), .. } if at <= self.now => return,
            Item::Field { name: field, value, expires_at } => {
                self.arguments.add(field);
                self.arguments.add(value);
                if let Some(at) = expires_at {
                    let at = at.0.to_string();
                    self.trailing.add(&[
                        b"HPEXPIREAT",
                        name,
                        at.as_bytes(),
                        b"FIELDS",
                        b"1",
                        field,
                    ]);
                }
            }
            _ => self.add_to_stream(item, value.has_items),
        }
        self.value = Some(OpenValue { has_items: true, ..value });
        let is_whole_stream = value.kind == ValueKind::Stream && value.dump_from.is_some();
        let limit = if is_whole_stream { WHOLE_STREAM_BYTES } else { PIECE_BYTES };
        if self.arguments.size() + self.trailing.size() >= limit {
            self.push_piece(false);
        }
    }

    fn add_to_stream(&mut self, item: Item<'_>, exists: bool) {
        let key = self.key.name.as_slice();
        let out = &mut self.trailing;
        let mut add = |head: &[&[u8]], words: &str| {
            let words = words.split_whitespace().map(str::as_bytes);
            out.add(&head.iter().copied().chain(words).collect::<Vec<_>>());
        };
        match item {
            Item::Entry { id, fields } => {
                let id = id.to_string();
                add(&[&[b"XADD", key, id.as_bytes()], fields].concat(), "");
            }
            Item::StreamState { last, added, removed } => {
                if !exists {
                    add(&[b"XGROUP", b"CREATE", key], "temporary 0 MKSTREAM");
                    add(&[b"XGROUP", b"DESTROY", key], "temporary");
                }
                add(
                    &[b"XSETID", key],
                    &format!("{last} ENTRIESADDED {added} MAXDELETEDID {removed}"),
                );
            }
            Item::Group { name, last, read } => {
                name.clone_into(&mut self.group);
                let read = read.map(|read| format!("ENTRIESREAD {read}")).unwrap_or_default();
                add(&[b"XGROUP", b"CREATE", key, name], &format!("{last} {read}"));
            }
            Item::Consumer { name, .. } => {
                name.clone_into(&mut self.consumer);
                add(&[b"XGROUP", b"CREATECONSUMER", key, &self.group, name], "");
            }
            Item::Pending { id, delivered_at: WallMillis(at), deliveries } => add(
                &[b"XCLAIM", key, &self.group, &self.consumer],
                &format!("0 {id} TIME {at} RETRYCOUNT {deliveries} FORCE JUSTID"),
            ),
            Item::Producers(_) => {
                self.report.warn(&self.key, NO_PRODUCERS);
            }
            Item::String(_)
            | Item::Element(_)
            | Item::Member(_)
            | Item::Scored { .. }
            | Item::Field { .. } => {}
        }
    }

    fn close(&mut self) {
        match self.value {
            None => {}
            Some(OpenValue { has_items: false, .. }) => {
                self.report.add(Count::Expired, 1);
                self.handle_absence(&self.key.clone());
            }
            Some(OpenValue { dump_from: None, .. }) => self.push_piece(true),
            Some(OpenValue { db, kind, expires_at, .. }) => {
                seal_payload(&mut self.dump, self.version);
                let mut digits = Buffer::new();
                let at = digits.format(expires_at.map_or(0, |at| at.0)).as_bytes();
                let name = self.key.name.as_slice();
                let restore = [b"RESTORE".as_slice(), name, at, &self.dump, b"REPLACE", b"ABSTTL"];
                self.batch.push_one(db, name, Purpose::Value(kind), &restore);
            }
        }
        self.value = None;
    }

    fn push_piece(&mut self, is_last: bool) {
        let Some(value) = &mut self.value else { return };
        let OpenValue { db, kind, length, stored_length, .. } = *value;
        value.stored_length = length;
        let name = self.key.name.as_slice();
        let is_first = !std::mem::replace(&mut value.has_pieces, true);
        value.dump_from = None;
        let mut commands = Commands::default();
        if is_first {
            commands.add(&[b"DEL", name]);
        } else if kind == ValueKind::List {
            // This removes what an interrupted attempt at the same piece has added.
            commands.add(&[b"LTRIM", name, b"0", (stored_length - 1).to_string().as_bytes()]);
        }
        if self.arguments.size() > 0 {
            let command: &[u8] = match kind {
                ValueKind::List => b"RPUSH",
                ValueKind::Set => b"SADD",
                ValueKind::Sorted => b"ZADD",
                _ => b"HSET",
            };
            commands.add_with(&[command, name], &self.arguments);
            self.arguments.clear();
        }
        commands.append(&mut self.trailing);
        if kind == ValueKind::Stream {
            commands.add(&[b"XLEN", name]);
        }
        // Set the expiry last. Otherwise the key could expire between two pieces.
        if is_last && let Some(at) = value.expires_at {
            commands.add(&[b"PEXPIREAT", name, at.0.to_string().as_bytes()]);
        }
        let length = (length > stored_length).then_some(length);
        self.batch.push(
            db,
            name,
            Purpose::Piece { kind, is_first, is_last, length },
            &mut commands,
        );
    }
}

/// Returns the name in the first line of a function library.
pub(super) fn library_name(source: &[u8]) -> Vec<u8> {
    let first_line = source.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let mut words = split_words(first_line).unwrap_or_default().into_iter();
    let word = words.find(|word| word.to_ascii_lowercase().starts_with(b"name="));
    word.map(|mut word| word.split_off("name=".len())).unwrap_or_default()
}

/// Returns the length of the longest string of an item.
fn longest_string(item: Item<'_>) -> usize {
    match item {
        Item::String(text)
        | Item::Element(text)
        | Item::Member(text)
        | Item::Scored { member: text, .. }
        | Item::Group { name: text, .. }
        | Item::Consumer { name: text, .. } => text.len(),
        Item::Field { name, value, .. } => name.len().max(value.len()),
        Item::Entry { fields, .. } => fields.iter().map(|text| text.len()).max().unwrap_or(0),
        Item::StreamState { .. } | Item::Pending { .. } | Item::Producers(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use chickadee_command::rdb::StreamId;

    use super::*;

    #[test]
    fn a_stream_node_that_expands_without_bound_fails_its_key() {
        let report = Report::new();
        let mut converter = Converter::new(&report, usize::MAX, Db::COUNT);
        converter.handle_record(Record::Key(KeyHead {
            db: 0,
            name: b"stream",
            expires_at: None,
            kind: ValueKind::Stream,
            type_byte: rdb::format::TYPE_STREAM,
            value_offset: 0,
            has_metadata: false,
        }));
        let name = vec![b'n'; 1 << 20];
        for millis in 1..200 {
            let id = StreamId { millis, number: 0 };
            converter.handle_record(Record::Item(Item::Entry { id, fields: &[&name, b"v"] }));
        }
        converter.handle_record(Record::KeyEnd);
        let batch = converter.take_batch();
        let writes = batch.writes();
        assert!(writes.iter().map(|it| it.encoded.len()).sum::<usize>() < STEP_NAME_BYTES + 65_536);
        assert_eq!(writes.last().unwrap().purpose, Purpose::Discard);
        assert_eq!(report.failed(), 1);
    }
}
