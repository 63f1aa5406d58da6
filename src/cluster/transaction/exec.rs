//! `EXEC`: the commands that a client has queued since `MULTI`.
//!
//! The commands normally run as one *piece*: a sequence of commands that executes atomically. A
//! piece within one slot is one operation at that slot's primary, and any other piece is a
//! transaction under key locks.
//!
//! A command that no lock can cover, such as `KEYS` or `FLUSHDB`, ends the current piece and runs
//! alone. In a `MULTI` without `WATCH`, a piece over several slots also ends when it grows too
//! large, so that bulk loads work.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use crate::cluster::coordinator::call::{ReplyOptions, error_reply, operation_of};
use crate::cluster::primary::eviction::args_len;
use crate::cluster::script::needs_many_slots;
use crate::cluster::transaction::Program;
use crate::cluster::transient_memory::MEMORY_BUSY;
use crate::cluster::{ClusterHandle, CommandCall, CommandOrder, Port};
use crate::command::table::parse::{keys, reads_other_keys};
use crate::command::{CommandSpec, Id, Runs, transaction};
use crate::limits::{ATOMIC_KEYS_MAX, READ_AHEAD_MAX};
use crate::resp::{Encoder, Proto, elements, errors, is_null};
use crate::ring::slot_of;
use crate::runtime::tasks::BoxFuture;
use crate::script::Sha;
use crate::types::{Db, Slot};

use super::multi::{Queued, Transaction, is_message, splits};
use super::watch::{WatchedKey, are_equal, watches};

/// In a `MULTI` without `WATCH`, a piece over several slots ends once the size of its arguments
/// reaches the transient memory limit divided by this number.
const WORKSPACE_PART: usize = 4;

/// The maximum number of times that a piece is sent again because a deletion changed the version of
/// a watched key that did not exist.
const RENEWALS_MAX: usize = 3;

/// Commands that run as one.
struct Piece {
    /// The arguments of an `EXEC` operation.
    args: Vec<Bytes>,
    /// The watched keys. The arguments begin with the commands that compare them.
    watched: Vec<WatchedKey>,
    /// The positions of its commands in the transaction.
    positions: Vec<usize>,
    /// The slot of the first key.
    slot: Option<Slot>,
    /// Whether it has, or may read, keys outside `slot`.
    is_spread: bool,
    keys: usize,
    bytes: usize,
    /// The scripts whose full source is already among the arguments.
    spelled: BTreeSet<Sha>,
    /// The commands that publish, with their positions. They run after the piece.
    messages: Vec<(usize, &'static CommandSpec, Vec<Bytes>)>,
}

/// One `EXEC` in flight.
struct Execution {
    cache: ClusterHandle,
    proto: Proto,
    port: Port,
    reply_limit: usize,
    order: Arc<CommandOrder>,
    replies: Vec<Bytes>,
    /// Whether an earlier piece has run. A failure then affects only the commands of its own piece.
    has_begun: bool,
}

impl ClusterHandle {
    /// Runs a transaction, and returns the whole reply.
    pub fn transact(&self, transaction: Transaction) -> BoxFuture<'static, Bytes> {
        if !self.shared.has_transactions() {
            return self.transact_by_slot(transaction);
        }
        let Transaction { commands, watched, proto, port, reply_limit, order } = transaction;
        let replies = vec![Bytes::new(); commands.len()];
        let mut execution = Execution {
            cache: self.clone(),
            proto,
            port,
            reply_limit,
            order,
            replies,
            has_begun: false,
        };
        Box::pin(async move {
            match execution.run(commands, &watched).await {
                Ok(()) => execution.reply(),
                Err(whole) => whole,
            }
        })
    }
}

impl Piece {
    fn new(watched: &[WatchedKey]) -> Self {
        let mut piece = Self {
            args: watches(watched),
            watched: watched.to_vec(),
            positions: Vec::new(),
            slot: None,
            is_spread: false,
            keys: 0,
            bytes: 0,
            spelled: BTreeSet::new(),
            messages: Vec::new(),
        };
        for watched in watched {
            piece.add_key(&watched.key);
        }
        piece
    }

    fn add_key(&mut self, name: &[u8]) {
        let slot = slot_of(name);
        self.is_spread |= *self.slot.get_or_insert(slot) != slot;
        self.keys += 1;
    }

    fn push(&mut self, position: usize, row: &CommandSpec, db: Db, args: Vec<Bytes>, port: Port) {
        let borrowed: smallvec::SmallVec<[&[u8]; 8]> = args.iter().map(|arg| &**arg).collect();
        keys(row, &borrowed).for_each(|name| self.add_key(name));
        self.is_spread |= port == Port::Client && reads_other_keys(row, &borrowed);
        self.bytes += args_len(&borrowed);
        drop(borrowed);
        self.positions.push(position);
        transaction::put(&mut self.args, row, db, args.into_iter());
    }
}

impl Execution {
    /// Runs all commands. An `Err` is the complete reply to `EXEC`, which replaces the array of
    /// replies. It is returned only if no earlier piece has run.
    async fn run(&mut self, commands: Vec<Queued>, watched: &[WatchedKey]) -> Result<(), Bytes> {
        if self.port == Port::Cluster && !are_equal(slots(&commands, watched)) {
            return Err(error_reply(self.proto, errors::CROSSSLOT));
        }
        // If nothing in the transaction names a key, a piece has no slot and runs under key locks,
        // which a script on the cluster port must not use. In that case each script runs alone,
        // outside any piece, and determines its slot when it runs.
        let scripts_split =
            self.port == Port::Cluster && slots(&commands, watched).next().is_none();
        let bytes_max = self.cache.shared.transient_memory.limit() / WORKSPACE_PART;
        let mut piece = Piece::new(watched);
        for (position, command) in commands.into_iter().enumerate() {
            let is_full = piece.keys >= ATOMIC_KEYS_MAX || piece.bytes >= bytes_max;
            if is_full && piece.is_spread && watched.is_empty() && command.row().is_some() {
                self.cache.shared.metrics.transactions.splits.increment(1);
                self.run_piece(std::mem::replace(&mut piece, Piece::new(&[]))).await?;
            }
            match command {
                Queued::Done(reply) => self.replies[position] = reply,
                Queued::Command { row, args, .. } if is_message(row) => {
                    piece.messages.push((position, row, args));
                }
                Queued::Command { row, db, mut args }
                    if row.runs == Runs::Script && !scripts_split =>
                {
                    match self.cache.expand_script(row, &mut args, &mut piece.spelled).await {
                        Ok(row) => piece.push(position, row, db, args, self.port),
                        Err(error) => self.replies[position] = error_reply(self.proto, error),
                    }
                }
                Queued::Command { row, db, args } if splits(row) => {
                    self.run_piece(std::mem::replace(&mut piece, Piece::new(&[]))).await?;
                    self.run_alone(position, row, db, &args).await;
                    self.has_begun = true;
                }
                Queued::Command { row, db, args } => piece.push(position, row, db, args, self.port),
            }
            if (position + 1).is_multiple_of(READ_AHEAD_MAX * READ_AHEAD_MAX) {
                tokio::task::yield_now().await;
            }
        }
        self.run_piece(piece).await
    }

    async fn run_piece(&mut self, mut piece: Piece) -> Result<(), Bytes> {
        if piece.slot.is_some() || !piece.positions.is_empty() {
            let reply = self.reply_with_renewals(&mut piece).await;
            match elements(&reply).filter(|_| !is_null(&reply)) {
                Some(replies) => {
                    self.reply_limit = self.reply_limit.saturating_sub(reply.len());
                    for (position, reply) in piece.positions.iter().zip(replies) {
                        self.replies[*position] = reply;
                    }
                }
                None if !self.has_begun => return Err(reply),
                None => {
                    let error = self.error_of_part(reply);
                    let messages = piece.messages.iter().map(|(position, ..)| position);
                    for position in piece.positions.iter().chain(messages) {
                        self.replies[*position] = error.clone();
                    }
                    return Ok(());
                }
            }
            self.has_begun = true;
        }
        for (position, row, args) in piece.messages {
            self.run_alone(position, row, Db::default(), &args).await;
        }
        Ok(())
    }

    /// Like [`Self::reply_of`], but repeats a piece whose `WATCH` check failed although a watched
    /// key was missing and has stayed missing. A deletion or a flush can change the version of such
    /// a key, which the check takes for a change.
    async fn reply_with_renewals(&self, piece: &mut Piece) -> Bytes {
        if piece.watched.iter().any(|watched| !watched.seen.is_live) {
            let commands = piece.args[watches(&piece.watched).len()..].to_vec();
            for _ in 0..RENEWALS_MAX {
                let reply = self.reply_of(piece).await;
                if !is_null(&reply)
                    || !self.cache.renew_missing(&mut piece.watched, self.port).await
                {
                    return reply;
                }
                piece.args = watches(&piece.watched);
                piece.args.extend_from_slice(&commands);
            }
        }
        self.reply_of(piece).await
    }

    /// Runs the commands of a piece, and returns their replies as an array.
    async fn reply_of(&self, piece: &mut Piece) -> Bytes {
        let Self { cache, proto, port, reply_limit, order, .. } = self;
        let row = Id::Exec.row();
        let proto = *proto;
        let port = *port;
        let reply_limit = *reply_limit;
        if !cache.shared.transient_memory.has_capacity(piece.bytes) {
            return error_reply(proto, &errors::try_again(MEMORY_BUSY));
        }
        if let Some(slot) = piece.slot.filter(|_| !piece.is_spread) {
            let args: Vec<&[u8]> = piece.args.iter().map(|arg| &**arg).collect();
            let alone = CommandCall::standalone(row, &args, order, cache.shared.wall());
            let call = CommandCall { proto, port, reply_limit, ..alone };
            let mut out = Vec::new();
            let started = cache.route_operation(&call, operation_of(&call, slot), &mut out);
            let reply = cache.finish(started, out, proto).await;
            // A script may turn out to need other slots.
            if !needs_many_slots(&reply) || port == Port::Cluster {
                return reply;
            }
        }
        let db = Db::default();
        let args = std::mem::take(&mut piece.args);
        cache.run_transaction(Program { row, db, args, proto, reply_limit }, order).await
    }

    /// Runs a command that is part of no piece.
    async fn run_alone(
        &mut self,
        position: usize,
        row: &'static CommandSpec,
        db: Db,
        args: &[Bytes],
    ) {
        let options =
            ReplyOptions { proto: self.proto, port: self.port, reply_limit: self.reply_limit };
        let reply = self.cache.run_standalone(row, db, args, options, ClusterHandle::start).await;
        self.reply_limit = self.reply_limit.saturating_sub(reply.len());
        self.replies[position] = self.error_of_part(reply);
    }

    /// Replaces a `TRYAGAIN` with an error that clients do not retry. A client's retry of the whole
    /// transaction would repeat those of its commands that have already run.
    fn error_of_part(&self, reply: Bytes) -> Bytes {
        if !reply.starts_with(b"-TRYAGAIN") {
            return reply;
        }
        let error = String::from_utf8_lossy(&reply[1..]);
        error_reply(self.proto, &errors::after_writes(error.trim_end()))
    }

    fn reply(&self) -> Bytes {
        let mut out = Vec::with_capacity(self.replies.iter().map(Bytes::len).sum::<usize>() + 16);
        Encoder::new(&mut out, self.proto).array(self.replies.len());
        self.replies.iter().for_each(|reply| out.extend_from_slice(reply));
        out.into()
    }
}

/// Returns the slots of the watched keys, and of the keys of all commands.
fn slots(commands: &[Queued], watched: &[WatchedKey]) -> impl Iterator<Item = Slot> {
    let of_commands = commands.iter().flat_map(|command| match command {
        Queued::Done(_) => Vec::new(),
        Queued::Command { row, args, .. } => {
            let args: Vec<&[u8]> = args.iter().map(|arg| &**arg).collect();
            keys(row, &args).map(slot_of).collect()
        }
    });
    watched.iter().map(|watched| slot_of(&watched.key)).chain(of_commands)
}
