//! Answers the commands of a program that cover the whole keyspace, such as `KEYS` and `DBSIZE`.
//!
//! The coordinator asks the primaries under a keyspace lock, and keeps the answers in a *view*.
//! Each run combines them with the program's own writes. A run that needs a further answer ends,
//! and the program starts again. Two things keep that rare: the pages of a `SCAN` grow, and
//! `listing` covers further patterns of `KEYS`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use chickadee_base::resp::{Encoder, Proto, Reply};
use chickadee_base::ring::slot_of;
use chickadee_base::types::{Db, Key};
use chickadee_command::key::scan::SlotKeysCommand;
use chickadee_command::key::scan::{Scan, keys_reply};
use chickadee_command::{CommandSpec, Id, Keyspace, KeyspaceCommand, OwnedCommand};
use chickadee_store::{Cursor, Store};

use super::history::digest;
use super::listing::{KeyListing, literal_prefix};
use super::write_buffer::WriteBuffer;
use crate::limits::SCAN_COUNT_MAX;

/// The factor by which the `COUNT` of each `ScanPage` exceeds that of the previous one.
const PAGE_GROWTH: u64 = 8;
/// The random keys that a program gets from the primaries. Further ones come from a listing.
const RANDOM_KEYS_MAX: u64 = 8;

/// The stored keys, as far as a program has asked for them.
#[derive(Clone, Default)]
pub(crate) struct KeyspaceView {
    /// The replies, by database and the digest of the query.
    replies: BTreeMap<(Db, u64), Arc<Reply>>,
    pages: Vec<Arc<ScanPage>>,
    pub(crate) listing: KeyListing,
    /// The databases that count as empty, because the program is being rehearsed after their flush.
    /// `None` stands for all.
    flushed: Vec<Option<Db>>,
    bytes: usize,
}

/// A command whose reply the view lacks.
pub(crate) struct KeyspaceQuery {
    pub(crate) command: OwnedCommand,
    /// The number that tells apart the repetitions of `RANDOMKEY`.
    draw: u64,
}

/// The keys that one large `SCAN` has found. The program gets them in portions, each of the `COUNT`
/// that it has asked for.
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

/// The run of a program, as a command over the keyspace needs it.
pub(super) trait KeyspaceRun<'d> {
    /// The reason why the run ends.
    type Stop;

    fn buffer(&mut self) -> &mut WriteBuffer<'d>;
    /// Returns whether a name matches a pattern, and charges the work.
    fn is_match(&mut self, pattern: &[u8], name: &[u8]) -> Result<bool, Self::Stop>;
    /// Returns the number of the program's next `RANDOMKEY`.
    fn next_draw(&mut self) -> u64;
    /// Ends the run, because it needs an answer.
    fn ask(&mut self, query: KeyspaceQuery) -> Self::Stop;
}

fn cursor_of(store: &Store, db: Db, name: &[u8]) -> u64 {
    let place = store.place(db, name);
    Cursor { slot: place.slot(), hash: place.hash() }.to_number()
}

fn names_in(found: &[Reply]) -> impl Iterator<Item = &Vec<u8>> {
    found.iter().filter_map(|name| if let Reply::Bulk(name) = name { Some(name) } else { None })
}

impl KeyspaceQuery {
    pub(super) fn new(spec: &'static CommandSpec, db: Db, args: &[&[u8]]) -> Self {
        Self { command: OwnedCommand::copy(spec, db, args), draw: 0 }
    }

    /// Returns the text with which all keys begin that the command depends on.
    pub(crate) fn prefix(&self) -> Vec<u8> {
        let args = self.command.borrowed_args();
        match KeyspaceCommand::parse(self.command.spec, &args) {
            Ok(
                KeyspaceCommand::Keys(pattern)
                | KeyspaceCommand::Scan(Scan { pattern: Some(pattern), .. }),
            ) => literal_prefix(pattern).to_vec(),
            _ => Vec::new(),
        }
    }

    fn key(&self) -> (Db, u64) {
        (self.command.db, digest(&self.command.borrowed_args()).wrapping_add(self.draw))
    }
}

impl KeyspaceView {
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether a database counts as empty.
    pub(crate) fn is_flushed(&self, db: Db) -> bool {
        self.flushed.iter().any(|it| it.is_none_or(|it| it == db))
    }

    /// Makes the databases of a flush count as empty.
    pub(crate) fn assume_flush(&mut self, flush: &OwnedCommand) {
        self.flushed.push((flush.spec.id != Id::FlushAll).then_some(flush.db));
    }

    /// Returns the command to send for a query. A `SCAN` asks for more than the program has.
    pub(crate) fn request(&self, query: &KeyspaceQuery) -> OwnedCommand {
        let mut command = OwnedCommand { args: query.command.args.clone(), ..query.command };
        if let Ok(KeyspaceCommand::Scan(scan)) =
            KeyspaceCommand::parse(command.spec, &query.command.borrowed_args())
        {
            command.args.extend(["count".into(), self.page_count(&scan).to_string().into()]);
        }
        command
    }

    fn page_count(&self, scan: &Scan<'_>) -> u64 {
        let grown = self.pages.last().map_or(0, |page| page.count.saturating_mul(PAGE_GROWTH));
        grown.min(SCAN_COUNT_MAX as u64).max(scan.count)
    }

    /// Stores the RESP2 reply to [`Self::request`].
    pub(crate) fn store(&mut self, store: &Store, query: &KeyspaceQuery, reply: &Bytes) {
        self.bytes += reply.len();
        let reply = Reply::decode(reply).ok().flatten().map_or(Reply::Null, |(reply, _)| reply);
        let args = query.command.borrowed_args();
        let db = query.command.db;
        if let Ok(KeyspaceCommand::Scan(scan)) = KeyspaceCommand::parse(query.command.spec, &args)
            && let Reply::Array(parts) = &reply
            && let [Reply::Bulk(next), Reply::Array(found)] = &**parts
            && let Some(next) = str::from_utf8(next).ok().and_then(|it| it.parse().ok())
        {
            let names = names_in(found).map(|name| (cursor_of(store, db, name), name.clone()));
            let mut names: Vec<_> = names.collect();
            names.sort_unstable();
            self.pages.push(Arc::new(ScanPage {
                db,
                pattern: scan.pattern.map(<[u8]>::to_vec),
                kind: scan.kind.map(<[u8]>::to_vec),
                count: self.page_count(&scan),
                cursors: (scan.cursor, next),
                names,
            }));
        } else {
            self.replies.insert(query.key(), Arc::new(reply));
        }
    }

    /// Answers a command that reads the keyspace. `command` is its parsed form.
    pub(super) fn answer<'d, R: KeyspaceRun<'d>>(
        &self,
        run: &mut R,
        store: &Store,
        (command, mut query): (KeyspaceCommand<'_>, KeyspaceQuery),
        reply: &mut Encoder<'_>,
    ) -> Result<(), R::Stop> {
        let db = query.command.db;
        match command {
            KeyspaceCommand::Keys(pattern) => {
                self.answer_keys(run, pattern, reply, |names, _, reply| {
                    keys_reply(names, reply);
                })
            }
            KeyspaceCommand::Scan(scan) if !self.replies.contains_key(&query.key()) => {
                let empty = ScanPage::empty(db);
                let mut pages = self.pages.iter().rev().map(|page| &**page);
                let page = self.is_flushed(db).then_some(&empty);
                let page = page.or_else(|| pages.find(|page| page.covers(db, &scan)));
                page.ok_or_else(|| run.ask(query))?.serve(run, store, &scan, reply)
            }
            KeyspaceCommand::DbSize => {
                match self.reply_to(run, query, &Reply::Integer(0))? {
                    Reply::Integer(count) => reply.integer(count + run.buffer().added_keys(None)),
                    other => put(other, reply),
                }
                Ok(())
            }
            KeyspaceCommand::RandomKey => {
                query.draw = run.next_draw();
                if query.draw < RANDOM_KEYS_MAX {
                    let found = self.reply_to(run, query, &Reply::Null)?;
                    let is_valid = match found {
                        Reply::Bulk(name) => run.buffer().exists_if_written(name) != Some(false),
                        Reply::Null => run.buffer().change_count() == 0,
                        _ => true,
                    };
                    if is_valid {
                        put(found, reply);
                        return Ok(());
                    }
                }
                self.answer_keys(run, b"*", reply, |names, random, reply| {
                    let position = usize::try_from(random).unwrap_or(0).checked_rem(names.len());
                    reply.optional(position.map(|it| names[it].as_slice()));
                })
            }
            _ => {
                let known = self.replies.get(&query.key()).ok_or_else(|| run.ask(query))?;
                put(known, reply);
                Ok(())
            }
        }
    }

    /// Answers a command about the keys of one slot.
    pub(super) fn answer_for_slot<'d, R: KeyspaceRun<'d>>(
        &self,
        run: &mut R,
        command: SlotKeysCommand,
        query: KeyspaceQuery,
        reply: &mut Encoder<'_>,
    ) -> Result<(), R::Stop> {
        let empty = Reply::Array(Vec::new());
        let is_count = matches!(command, SlotKeysCommand::Count(_));
        let stored =
            self.reply_to(run, query, if is_count { &Reply::Integer(0) } else { &empty })?;
        let buffer = run.buffer();
        match (command, stored) {
            (SlotKeysCommand::Count(slot), Reply::Integer(count)) => {
                reply.integer(count + buffer.added_keys(Some(slot)));
            }
            (SlotKeysCommand::Names { slot, count }, Reply::Array(found)) => {
                let kept =
                    names_in(found).filter(|name| buffer.exists_if_written(name) != Some(false));
                let created = buffer.created_keys().into_iter().map(|(name, _)| name);
                let names = kept.cloned().chain(created.filter(|name| slot_of(name) == slot));
                keys_reply(&names.take(count).collect::<Vec<_>>(), reply);
            }
            (_, error) => put(error, reply),
        }
        Ok(())
    }

    /// Returns the stored reply, or `empty` if the database counts as empty.
    fn reply_to<'r, 'd, R: KeyspaceRun<'d>>(
        &'r self,
        run: &mut R,
        query: KeyspaceQuery,
        empty: &'r Reply,
    ) -> Result<&'r Reply, R::Stop> {
        if self.is_flushed(query.command.db) {
            return Ok(empty);
        }
        self.replies.get(&query.key()).map(|reply| &**reply).ok_or_else(|| run.ask(query))
    }

    /// Calls `answer` with the names that match a pattern, and a random number.
    fn answer_keys<'d, R: KeyspaceRun<'d>>(
        &self,
        run: &mut R,
        pattern: &[u8],
        reply: &mut Encoder<'_>,
        answer: impl FnOnce(&[Vec<u8>], u64, &mut Encoder<'_>),
    ) -> Result<(), R::Stop> {
        let db = run.buffer().db();
        let prefix = Key::new(db, literal_prefix(pattern));
        let mut names = BTreeSet::new();
        let mut unmatched = Vec::new();
        if let Some(listed) = self.listing.under(&prefix).filter(|_| !self.is_flushed(db)) {
            unmatched.extend(listed.cloned());
        } else {
            let query = KeyspaceQuery::new(Id::Keys.spec(), db, &[b"keys", pattern]);
            match self.reply_to(run, query, &Reply::Array(Vec::new()))? {
                Reply::Array(found) => names.extend(names_in(found).cloned()),
                error => {
                    put(error, reply);
                    return Ok(());
                }
            }
        }
        unmatched.extend(run.buffer().written_under(&prefix).map(|(name, _)| name.to_vec()));
        for name in unmatched {
            if run.buffer().exists_if_written(&name) == Some(false) {
                names.remove(&name);
            } else if run.is_match(pattern, &name)? {
                names.insert(name);
            }
        }
        answer(&Vec::from_iter(names), run.buffer().random(), reply);
        Ok(())
    }
}

/// Appends a reply of the primaries: a number, a name, a list of names, or an error.
fn put(known: &Reply, reply: &mut Encoder<'_>) {
    match known {
        Reply::Integer(number) => reply.integer(*number),
        Reply::Bulk(name) => reply.bulk(name),
        Reply::Array(found) => keys_reply(&names_in(found).collect::<Vec<_>>(), reply),
        Reply::Error(error) => reply.error(error),
        _ => reply.optional(None),
    }
}

impl ScanPage {
    const fn empty(db: Db) -> Self {
        Self { db, pattern: None, kind: None, count: 0, cursors: (0, 0), names: Vec::new() }
    }

    fn covers(&self, db: Db, scan: &Scan<'_>) -> bool {
        let (first, next) = self.cursors;
        self.db == db
            && self.pattern.as_deref() == scan.pattern
            && self.kind.as_deref() == scan.kind
            && (scan.cursor == first || scan.cursor > first && (scan.cursor < next || next == 0))
    }

    /// Appends the next portion, without the keys that the program has deleted, and with those that
    /// it has created.
    fn serve<'d, R: KeyspaceRun<'d>>(
        &self,
        run: &mut R,
        store: &Store,
        scan: &Scan<'_>,
        reply: &mut Encoder<'_>,
    ) -> Result<(), R::Stop> {
        let rest = &self.names[self.names.partition_point(|(cursor, _)| *cursor < scan.cursor)..];
        let count = usize::try_from(scan.count).unwrap_or(usize::MAX).min(rest.len());
        // Names with the same cursor stay together.
        let last = count.checked_sub(1).map(|last| rest[last].0);
        let (served, behind) = rest.split_at(rest.partition_point(|(it, _)| Some(*it) <= last));
        let next = behind.first().map_or(self.cursors.1, |(cursor, _)| *cursor);
        let is_kept = |name: &&Vec<u8>| run.buffer().exists_if_written(name) != Some(false);
        let mut names: Vec<_> =
            served.iter().map(|(_, name)| name).filter(is_kept).cloned().collect();
        for (name, kind) in run.buffer().created_keys() {
            let cursor = cursor_of(store, self.db, &name);
            if run.is_match(scan.pattern.unwrap_or(b"*"), &name)?
                && cursor >= scan.cursor
                && (cursor < next || next == 0)
                && scan.kind.is_none_or(|wanted| wanted.eq_ignore_ascii_case(kind.as_bytes()))
            {
                names.push(name);
            }
        }
        Scan::reply(next, &names, reply);
        Ok(())
    }
}

/// The protocol in which the coordinator asks the primaries.
pub(crate) const QUERY_PROTO: Proto = Proto::Resp2;
