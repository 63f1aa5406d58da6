//! Runs `EXEC` slot by slot, in a cluster whose level has no transactions over several slots yet.
//!
//! The commands of a transaction are grouped by slot. Each slot's part is one operation: its
//! primary runs it under one lock, so no other command sees half of it. The parts run one after the
//! other, in the order of their first commands. Each is routed on its own, and follows its slot if
//! that moves to another node.
//!
//! Watched keys are compared by version. Unless the transaction is a single operation, all are
//! compared before any part runs. In either case, the part for their slot compares them under its
//! lock. A read-only transaction with several parts and at most `CONSISTENT_READ_KEYS_MAX` keys
//! also compares the keys that it has read, and retries a limited number of times if one has
//! changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;

use crate::cluster::call::plan::Port;
use crate::cluster::call::standalone::run_standalone;
use crate::cluster::call::{ReplyOptions, error_reply, null_reply};
use crate::cluster::coordinator::merge::ReplyMerger;
use crate::cluster::coordinator::multi::{Queued, Transaction, splits};
use crate::cluster::coordinator::split::CommandSplitter;
use crate::cluster::coordinator::watch::{WatchedKey, are_equal, watches};
use crate::command::pubsub::is_message;
use crate::command::table::parse::keys;
use crate::command::{CommandSpec, Id, OwnedCommand, Runs, WatchedState, transaction};
use crate::limits::{CONSISTENT_READ_ATTEMPTS_MAX, CONSISTENT_READ_KEYS_MAX, READ_AHEAD_MAX};
use crate::peer::wire::legacy::outcome_of;
use crate::peer::wire::operation::{NO_CONTEXT, OperationOutcome};
use crate::resp::{Encoder, Proto, elements, errors, is_null};
use crate::ring::slot_of;
use crate::runtime::tasks::BoxFuture;
use crate::types::{Db, Slot};

use super::{LevelOne, StartFn};

/// The state of a command's reply.
enum CommandReply {
    Missing,
    Complete(Bytes),
    /// The command runs on several slots.
    Merging(ReplyMerger),
}

/// The commands of a transaction that run on one slot.
struct SlotPart {
    slot: Slot,
    /// The arguments of its operation.
    args: Vec<Bytes>,
    /// One pair for each of its commands. The first element is the command's position in the
    /// transaction. The second is empty unless the command spans several slots: then it has the
    /// positions of this slot's values in the command's merged reply.
    positions: Vec<(usize, Vec<usize>)>,
}

/// The outcome of an operation on one slot.
enum PartOutcome {
    Replies(Vec<Bytes>),
    /// A watched key has changed: nothing ran.
    Changed,
    Failed(Bytes),
}

/// Keys with their databases.
type KeysBySlot = BTreeMap<Slot, Vec<(Db, Bytes)>>;

/// A transaction in progress.
struct Execution {
    level_one: Arc<LevelOne>,
    /// Starts a command outside any part.
    start: StartFn,
    proto: Proto,
    port: Port,
    room: usize,
    watched: BTreeMap<Slot, Vec<WatchedKey>>,
    /// The keys of its commands, if it is read-only and should see all of them as of one moment.
    read: Option<KeysBySlot>,
    answers: Vec<CommandReply>,
    /// Parts that have not run, in the order of their first commands.
    parts: Vec<SlotPart>,
    /// The index of each slot's part in `parts`.
    part_of: BTreeMap<Slot, usize>,
    /// The pub/sub messages to publish after `parts` have run, with their positions in the
    /// transaction.
    messages: Vec<(usize, OwnedCommand)>,
    /// Whether any part has run, or may have.
    has_begun: bool,
}

impl LevelOne {
    /// Runs a transaction slot by slot, and returns the whole reply.
    pub(in crate::cluster) fn transact_by_slot(
        self: &Arc<Self>,
        transaction: Transaction,
        start: StartFn,
    ) -> BoxFuture<'static, Bytes> {
        let Transaction { commands, watched, proto, port, reply_limit: room, .. } = transaction;
        let mut of_slots: BTreeMap<Slot, Vec<WatchedKey>> = BTreeMap::new();
        for key in watched {
            of_slots.entry(slot_of(&key.key)).or_default().push(key);
        }
        let execution = Execution {
            level_one: Arc::clone(self),
            start,
            proto,
            port,
            room,
            watched: of_slots,
            read: keys_read(&commands),
            answers: Vec::with_capacity(commands.len()),
            parts: Vec::new(),
            part_of: BTreeMap::new(),
            messages: Vec::new(),
            has_begun: false,
        };
        Box::pin(execution.run(commands))
    }
}

impl Execution {
    async fn run(mut self, commands: Vec<Queued>) -> Bytes {
        if commands.iter().filter_map(Queued::row).any(|row| row.runs == Runs::Script) {
            if let Some(reply) = Box::pin(self.run_with_scripts(&commands)).await {
                return reply;
            }
            if !self.watched.is_empty() {
                return error_reply(self.proto, errors::SCRIPT_WITH_WATCH);
            }
        }
        let mut commands = commands.into_iter().peekable();
        loop {
            // Take the commands up to the next one that `splits` the transaction: a script, or a
            // command over the whole keyspace or all nodes. It runs after their parts.
            while let Some(command) = commands.next_if(|it| !it.row().is_some_and(splits)) {
                self.add_command(command);
                self.maybe_yield().await;
            }
            let wide = commands.next();
            // `is_alone` means that a single operation both compares the watched keys and runs all
            // commands (or all before `wide`). If that operation fails, no other part has run.
            let is_alone = !self.has_begun
                && self.parts.len() <= 1
                && self.watched.keys().all(|slot| self.part_of.contains_key(slot));
            if !is_alone && !self.has_begun && self.has_changed().await {
                return null_reply(self.proto);
            }
            if let Some(whole) = self.run_parts(is_alone).await {
                return whole;
            }
            self.publish().await;
            let Some(Queued::Command { row, db, args }) = wide else { break };
            self.has_begun = true;
            if row.is_write() {
                // The transaction's own flush must not count as a change to watched keys.
                self.watched.clear();
            }
            let reply = self.run_keyspace_command(row, db, &args).await;
            self.answers.push(CommandReply::Complete(reply));
        }
        self.reply()
    }

    /// Runs a transaction with scripts as one operation. Returns `None`, with nothing changed,
    /// unless the transaction stays within one slot and has no command over the whole keyspace or
    /// all nodes (other than publishing a message).
    async fn run_with_scripts(&mut self, commands: &[Queued]) -> Option<Bytes> {
        let slot = self.slots(commands).next().filter(|_| are_equal(self.slots(commands)))?;
        let mut rows = commands.iter().filter_map(Queued::row);
        if rows.any(|row| splits(row) && row.runs != Runs::Script) {
            return None;
        }
        self.part(slot);
        let mut spelled = BTreeSet::new();
        for (place, command) in commands.iter().cloned().enumerate() {
            match command {
                Queued::Command { row, db, mut args } if row.runs == Runs::Script => {
                    self.answers.push(CommandReply::Missing);
                    match self.level_one.catalog.expand_script(row, &mut args, &mut spelled).await {
                        Ok(row) => self.part(slot).put(row, db, place, Vec::new(), args),
                        Err(error) => self.answer(place, &[], error_reply(self.proto, error)),
                    }
                }
                other => self.add_command(other),
            }
            self.maybe_yield().await;
        }
        match self.run_parts(true).await {
            Some(whole) if outcome_of(&whole) == OperationOutcome::NeedsManySlots => {
                self.answers.clear();
                self.messages.clear();
                None
            }
            Some(whole) => Some(whole),
            None => {
                self.publish().await;
                Some(self.reply())
            }
        }
    }

    /// Yields to other tasks once every [`READ_AHEAD_MAX`] commands.
    async fn maybe_yield(&self) {
        if self.answers.len().is_multiple_of(READ_AHEAD_MAX) {
            tokio::task::yield_now().await;
        }
    }

    /// Publishes the deferred pub/sub messages. Called after the parts that were collected together
    /// with these messages have run.
    async fn publish(&mut self) {
        for (place, OwnedCommand { row, db, args }) in std::mem::take(&mut self.messages) {
            let reply = self.run_keyspace_command(row, db, &args).await;
            self.answer(place, &[], reply);
        }
    }

    /// Returns the slots of the watched keys, and of the keys of all commands.
    fn slots(&self, commands: &[Queued]) -> impl Iterator<Item = Slot> {
        let of_commands = commands.iter().flat_map(|command| match command {
            Queued::Done(_) => Vec::new(),
            Queued::Command { row, args, .. } => {
                let args: Vec<&[u8]> = args.iter().map(|arg| &**arg).collect();
                keys(row, &args).map(slot_of).collect()
            }
        });
        self.watched.keys().copied().chain(of_commands)
    }

    /// Adds a command to the parts of its slots.
    fn add_command(&mut self, command: Queued) {
        let place = self.answers.len();
        let (row, db, args) = match command {
            Queued::Done(reply) => return self.answers.push(CommandReply::Complete(reply)),
            Queued::Command { row, db, args } if is_message(row) => {
                self.messages.push((place, OwnedCommand { row, db, args }));
                return self.answers.push(CommandReply::Missing);
            }
            Queued::Command { row, db, args } => (row, db, args),
        };
        let slots: Vec<Slot> = {
            let args: Vec<&[u8]> = args.iter().map(|arg| &**arg).collect();
            keys(row, &args).map(slot_of).collect()
        };
        let Some(slot) = slots.first().copied() else {
            return self
                .answers
                .push(CommandReply::Complete(error_reply(self.proto, errors::SYNTAX)));
        };
        if are_equal(slots.iter().copied()) {
            self.answers.push(CommandReply::Missing);
            return self.part(slot).put(row, db, place, Vec::new(), args);
        }
        let Runs::FanOut(merge) = row.runs else {
            return self
                .answers
                .push(CommandReply::Complete(error_reply(self.proto, errors::CROSSSLOT)));
        };
        self.answers.push(CommandReply::Merging(ReplyMerger::new(
            merge,
            slots.len(),
            self.proto,
            self.room,
        )));
        let args: Vec<&[u8]> = args.iter().map(|arg| &**arg).collect();
        let mut parts = CommandSplitter::of(row, &args);
        while let Some(part) = parts.next(|at| args.get(at).copied().unwrap_or_default()) {
            let own = part.args.into_iter().map(Bytes::copy_from_slice).collect();
            self.part(part.slot).put(row, db, place, part.positions.into_vec(), own);
        }
    }

    /// Returns the part for a slot. A new part begins with the slot's watched keys.
    fn part(&mut self, slot: Slot) -> &mut SlotPart {
        let place = *self.part_of.entry(slot).or_insert(self.parts.len());
        if place == self.parts.len() {
            let watched = self.watched.get(&slot).map(Vec::as_slice).unwrap_or_default();
            self.parts.push(SlotPart { slot, args: watches(watched), positions: Vec::new() });
        }
        &mut self.parts[place]
    }

    /// Returns whether a watched key has changed. A failed comparison counts as a change.
    async fn has_changed(&mut self) -> bool {
        for (slot, watched) in &self.watched {
            let ran = self.run_part(*slot, &watches(watched), self.room).await;
            if !matches!(ran, PartOutcome::Replies(_)) {
                return true;
            }
        }
        false
    }

    /// Runs the parts in order. Returns the whole transaction's reply if it ends early, in two
    /// cases:
    ///
    /// - A watched key has changed, and either no part has run or `read` is set.
    /// - `is_alone` is set, and the only part has failed.
    ///
    /// In any other case, the commands of a failed part get an error, and the later parts run.
    async fn run_parts(&mut self, is_alone: bool) -> Option<Bytes> {
        self.part_of.clear();
        let mut read = self.read_snapshot().await.into_iter();
        for part in std::mem::take(&mut self.parts) {
            let ran = match read.next() {
                Some(ran) => ran,
                None => self.run_part(part.slot, &part.args, self.room).await,
            };
            let error = match ran {
                PartOutcome::Replies(replies) => {
                    self.has_begun = true;
                    for ((place, values), reply) in part.positions.iter().zip(replies) {
                        self.answer(*place, values, reply);
                    }
                    // The transaction's own writes must not count as changes to watched keys.
                    self.watched.remove(&part.slot);
                    continue;
                }
                // A null reply tells the client that the transaction had no effect. For a read-only
                // transaction, that is true even if some parts have run.
                PartOutcome::Changed if !self.has_begun || self.read.is_some() => {
                    return Some(null_reply(self.proto));
                }
                PartOutcome::Changed => error_reply(self.proto, errors::WATCHED_CHANGED),
                PartOutcome::Failed(error) if is_alone => return Some(error),
                PartOutcome::Failed(error) => error,
            };
            self.has_begun |= outcome_of(&error) == OperationOutcome::Unknown;
            for (place, values) in &part.positions {
                self.answer(*place, values, error.clone());
            }
        }
        None
    }

    /// Runs read-only parts, and retries until the keys of all earlier parts are unchanged after
    /// the last one. The replies then show the data as of the moment when the last part ran. The
    /// final attempt is not checked.
    ///
    /// Returns the outcomes up to and including the first part that fails. Runs nothing and returns
    /// an empty list if `read` is `None` or there is at most one part.
    async fn read_snapshot(&self) -> Vec<PartOutcome> {
        let mut all = Vec::new();
        let Some(read) = self.read.as_ref().filter(|_| self.parts.len() > 1) else { return all };
        for tries_left in (0..CONSISTENT_READ_ATTEMPTS_MAX).rev() {
            all.clear();
            let mut comparisons = Vec::new();
            let mut room = self.room;
            for (place, SlotPart { slot, args, positions: places }) in self.parts.iter().enumerate()
            {
                let is_compared = tries_left > 0 && place + 1 < self.parts.len();
                let keys = read.get(slot).filter(|_| is_compared).map_or(&[][..], Vec::as_slice);
                let mut args = args.clone();
                for (db, key) in keys {
                    transaction::put_watch(&mut args, *db, key.clone(), None);
                }
                let ran = self.run_part(*slot, &args, room).await;
                let PartOutcome::Replies(replies) = &ran else {
                    all.push(ran);
                    return all;
                };
                room = room.saturating_sub(replies.iter().map(Bytes::len).sum());
                let mut comparison = transaction::begin();
                for ((db, key), seen) in keys.iter().zip(replies.iter().skip(places.len())) {
                    let seen = WatchedState::from_reply(seen).unwrap_or_default();
                    transaction::put_watch(&mut comparison, *db, key.clone(), Some(seen));
                }
                comparisons.extend(is_compared.then_some((*slot, comparison)));
                all.push(ran);
            }
            let compared = comparisons.iter().map(|(slot, args)| self.run_part(*slot, args, room));
            if !join_all(compared).await.iter().any(|ran| matches!(ran, PartOutcome::Changed)) {
                break;
            }
        }
        all
    }

    async fn run_part(&self, slot: Slot, args: &[Bytes], room: usize) -> PartOutcome {
        let options = ReplyOptions { proto: self.proto, port: self.port, reply_limit: room };
        let reply =
            self.level_one.coordinator.run_at(Id::Exec, slot, Db::default(), args, options).await;
        if is_null(&reply) {
            return PartOutcome::Changed;
        }
        elements(&reply).map_or(PartOutcome::Failed(reply), PartOutcome::Replies)
    }

    /// Runs a command outside any part, as if a client had sent it: a command over the whole
    /// keyspace or all nodes, a script, or the publication of a message.
    async fn run_keyspace_command(
        &self,
        row: &'static CommandSpec,
        db: Db,
        args: &[Bytes],
    ) -> Bytes {
        run_standalone(
            &self.level_one.context,
            row,
            db,
            args,
            ReplyOptions { proto: self.proto, port: self.port, reply_limit: self.room },
            |call, out| (self.start)(call, &NO_CONTEXT, out),
        )
        .await
    }

    /// Records a command's reply, or one slot's share of it.
    fn answer(&mut self, place: usize, values: &[usize], reply: Bytes) {
        self.room = self.room.saturating_sub(reply.len());
        match &mut self.answers[place] {
            CommandReply::Merging(merged) => merged.add(values, reply),
            answer => *answer = CommandReply::Complete(reply),
        }
    }

    fn reply(&mut self) -> Bytes {
        let mut out = Vec::new();
        Encoder::new(&mut out, self.proto).array(self.answers.len());
        for answer in self.answers.drain(..) {
            match answer {
                CommandReply::Complete(reply) => out.extend_from_slice(&reply),
                CommandReply::Merging(merged) => merged.encode(&mut out),
                CommandReply::Missing => {
                    let text = "ERR BUG: a command of the transaction was not answered";
                    Encoder::new(&mut out, self.proto).error(text);
                }
            }
        }
        out.into()
    }
}

/// Returns the keys of a transaction that is read-only and reads at most
/// [`CONSISTENT_READ_KEYS_MAX`] keys. Returns `None` for any other transaction.
fn keys_read(commands: &[Queued]) -> Option<KeysBySlot> {
    if commands.iter().filter_map(Queued::row).any(|row| row.is_write() || row.is_wide()) {
        return None;
    }
    let mut read = KeysBySlot::new();
    let mut left = CONSISTENT_READ_KEYS_MAX;
    for command in commands {
        let Queued::Command { row, db, args } = command else { continue };
        let args: Vec<&[u8]> = args.iter().map(|arg| &**arg).collect();
        for key in keys(row, &args) {
            left = left.checked_sub(1)?;
            read.entry(slot_of(key)).or_default().push((*db, Bytes::copy_from_slice(key)));
        }
    }
    Some(read)
}

impl SlotPart {
    fn put(
        &mut self,
        row: &CommandSpec,
        db: Db,
        place: usize,
        values: Vec<usize>,
        args: Vec<Bytes>,
    ) {
        transaction::put(&mut self.args, row, db, args.into_iter());
        self.positions.push((place, values));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};
    use std::time::Duration;

    use super::*;
    use crate::cluster::tests::{cache_beside, node, table};
    use crate::peer::memory::MemoryNetwork;
    use crate::peer::wire::message::Response;
    use crate::peer::wire::raw::Raw;
    use crate::peer::{BulkStream, Caller, Serve, ServerAnswer};
    use crate::types::{NodeId, Phase, Version};

    /// A primary that returns these replies in order.
    struct Primary(Mutex<Vec<&'static str>>);

    impl Serve for Primary {
        fn serve(&self, _from: Caller, _request: &[u8], _budget: Duration) -> ServerAnswer {
            let reply = self.0.lock().unwrap().remove(0);
            ServerAnswer::Now(Response::Reply(Raw(reply.as_bytes())).encode())
        }

        fn serve_bulk(&self, _from: Caller, _stream: BulkStream) {}
    }

    /// Returns the reply of a transaction on two slots. Its first part fails with `error`, and
    /// meanwhile the watched key of its second part changes.
    async fn reply_after(error: &'static str) -> Bytes {
        let network = MemoryNetwork::default();
        let other = NodeId(1);
        let cache = cache_beside(node(table(&[(0, Phase::Active), (1, Phase::Active)])), &network);
        let primary = Primary(Mutex::new(vec!["*0\r\n", error, "*-1\r\n"]));
        let _its_peers = network.join(other, Arc::new(primary));
        let row = crate::command::table::lookup(b"incr").unwrap();
        let db = Db::default();
        let increment = |key: &'static str| {
            cache.shared.roles.hints().set(slot_of(key.as_bytes()), other, 1);
            Queued::Command { row, db, args: vec!["incr".into(), key.into()] }
        };
        let seen = WatchedState { version: Version::ZERO, is_live: false };
        let transaction = Transaction {
            commands: vec![increment("a"), increment("b")],
            watched: vec![WatchedKey { db, key: "b".into(), seen }],
            proto: Proto::Resp2,
            port: Port::Client,
            reply_limit: usize::MAX,
            order: Arc::default(),
        };
        cache
            .services
            .level_one
            .transact_by_slot(transaction, cache.services.dispatcher.start_fn())
            .await
    }

    /// Clients repeat a transaction whose reply is null. If the first part had run, its counter
    /// would then be incremented twice.
    #[tokio::test]
    async fn null_says_that_certainly_nothing_ran() {
        assert!(is_null(&reply_after("-NOREPLICAS too few\r\n").await));
        let reply = reply_after("-ERR outcome unknown: late\r\n").await;
        assert!(reply.starts_with(b"*2\r\n-ERR outcome unknown"), "{reply:?}");
    }
}
