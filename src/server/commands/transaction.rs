//! Queues the commands of a connection between `MULTI` and `EXEC`.
//!
//! `connection::transaction` runs them. Error texts and edge cases follow Redis 7.0.15.

use std::mem;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use tokio::sync::oneshot;

use crate::command::{CommandError, Id, Row, Runs};
use crate::limits::TRANSACTION_MAX;
use crate::resp::{Encoder, errors, is_null};
use crate::runtime::tasks::lock;
use crate::server::auth::permission::Refused;
use crate::server::clients::Client;
use crate::server::commands::connection::After;
use crate::server::connection::context::Parts;
use crate::server::session::Session;
use crate::server::stats::Route;
use crate::server::{Backend, Queued, Transaction, Watched};

/// The memory overhead of a queued argument, in bytes.
// RENAME ARGUMENT ARGUMENT_OVERHEAD
const ARGUMENT: usize = 32;

/// The keys that a connection watches. `WATCH` adds them once their primaries have answered.
pub(in crate::server) type Watches = Arc<Mutex<Vec<Watched>>>;

/// The commands of a transaction, until `EXEC` or `DISCARD`.
#[derive(Debug, Default)]
// RENAME Queue TransactionQueue
pub(in crate::server) struct Queue {
    commands: Vec<(&'static Row, Vec<Bytes>)>,
    /// Whether a command was refused, in which case none runs.
    // RENAME is_broken is_aborted
    is_broken: bool,
    /// The memory used by the commands, in bytes.
    bytes: usize,
}

impl Queue {
    /// Marks the transaction as aborted, because one of its commands was refused.
    // RENAME refuse abort
    const fn refuse(&mut self) {
        self.is_broken = true;
    }

    fn push(&mut self, row: &'static Row, args: &[&[u8]]) {
        let (joined, mut at) = (Bytes::from(args.concat()), 0);
        let args: Vec<Bytes> = args
            .iter()
            .map(|arg| {
                let start = at;
                at += arg.len();
                joined.slice(start..at)
            })
            .collect();
        self.bytes += joined.len() + ARGUMENT * (args.len() + 1);
        self.commands.push((row, args));
    }
}

impl Session {
    /// Queues a command of an open transaction and writes its reply. Returns `false` if the command
    /// must run at once instead.
    #[inline]
    // RENAME keeps try_queue
    pub(in crate::server) fn keeps(
        &mut self,
        row: &'static Row,
        args: &[&[u8]],
        out: &mut Vec<u8>,
    ) -> bool {
        let is_queueing = self.is_queueing(row);
        let Some(queue) = self.queue.as_mut().filter(|_| is_queueing) else { return false };
        let mut reply = Encoder::new(out, self.proto);
        if queue.commands.len() < TRANSACTION_MAX {
            queue.push(row, args);
            reply.simple("QUEUED");
        } else {
            queue.refuse();
            reply.error(errors::TRANSACTION_TOO_LONG);
        }
        true
    }

    /// Writes the reply to a refused request, and aborts the open transaction, if any.
    pub(in crate::server) fn refuse(&mut self, refused: &Refused, out: &mut Vec<u8>) {
        let mut reply = Encoder::new(out, self.proto);
        if matches!(refused, Refused::Command(CommandError::WrongArity("exec"))) {
            self.queue = None;
            self.take_watched();
            return reply.error(errors::EXEC_WITH_ARGUMENTS);
        }
        if let Some(queue) = &mut self.queue {
            queue.refuse();
        }
        refused.encode(&mut reply);
    }

    /// Returns whether a command would be queued in a transaction.
    pub(in crate::server) fn is_queueing(&self, row: &Row) -> bool {
        let runs_at_once = row.runs == Runs::Transaction && row.id != Id::Unwatch
            || matches!(row.id, Id::Quit | Id::Reset);
        self.queue.is_some() && !runs_at_once
    }

    /// Returns the memory used by the queued commands and the watched keys, in bytes.
    pub(in crate::server) fn queued_bytes(&self) -> usize {
        self.queue.as_ref().map_or(0, |queue| queue.bytes) + self.watched_bytes
    }

    fn take_watched(&mut self) -> Vec<Watched> {
        self.watched_bytes = 0;
        mem::take(&mut *lock(&self.watches))
    }

    /// Undoes the `SELECT` of a transaction that did not run. Call it once all replies have
    /// arrived.
    pub(in crate::server) fn end_transaction(&mut self, client: &Client) {
        if let Some(db) = self.former_db.take().and_then(|mut former| former.try_recv().ok()) {
            self.db = db;
            client.show(|shown| shown.db = db);
        }
    }
}

/// Returns whether a transaction command waits for all earlier commands, and later ones wait for
/// it.
// RENAME waits is_barrier
pub(in crate::server) const fn waits(row: &Row) -> bool {
    matches!(row.runs, Runs::Transaction) && !matches!(row.id, Id::Multi)
}

impl<B: Backend> Parts<'_, B> {
    /// Runs `MULTI`, `EXEC`, `DISCARD`, `WATCH` or `UNWATCH`.
    pub(in crate::server) fn run_transaction(
        &mut self,
        row: &'static Row,
        args: &[&[u8]],
        wanted: bool,
    ) -> (Route, After) {
        let proto = self.session.proto;
        let refused = match row.id {
            Id::Multi if self.session.queue.is_some() => errors::NESTED_MULTI,
            Id::Watch if self.session.queue.is_some() => errors::WATCH_IN_MULTI,
            Id::Discard if self.session.queue.is_none() => errors::DISCARD_WITHOUT_MULTI,
            Id::Watch => {
                self.watch(args, wanted);
                return (Route::Proxied, After::Continue);
            }
            Id::Exec => match self.session.queue.take() {
                None => errors::EXEC_WITHOUT_MULTI,
                Some(queue) => {
                    let watched = self.session.take_watched();
                    if !queue.is_broken {
                        return self.execute(queue, watched, wanted);
                    }
                    errors::EXECABORT
                }
            },
            Id::Multi => {
                self.session.queue = Some(Queue::default());
                ""
            }
            _ => {
                self.session.queue = self.session.queue.take().filter(|_| row.id != Id::Discard);
                self.session.take_watched();
                ""
            }
        };
        let mut reply = Encoder::new(&mut self.replies.ready, proto);
        if refused.is_empty() {
            reply.ok();
        } else {
            reply.error(refused);
        }
        (Route::Local, After::Continue)
    }

    fn watch(&mut self, args: &[&[u8]], wanted: bool) {
        let names = args.iter().skip(1).map(|name| Bytes::copy_from_slice(name)).collect();
        self.session.watched_bytes +=
            args.iter().map(|arg| arg.len() + size_of::<Watched>()).sum::<usize>();
        let shape = (self.session.db, self.session.proto);
        let seen = self.backend.watch(self.port, shape, names);
        let watches = Arc::clone(&self.session.watches);
        let noted = async move {
            match seen.await {
                Ok(seen) => {
                    lock(&watches).extend(seen);
                    Bytes::from_static(b"+OK\r\n")
                }
                Err(reply) => reply,
            }
        };
        self.replies.wait_for(Box::pin(noted), wanted);
    }

    // RENAME execute exec
    fn execute(&mut self, queue: Queue, watched: Vec<Watched>, wanted: bool) -> (Route, After) {
        let (mut after, db) = (After::Continue, self.session.db);
        // RENAME room reply_limit
        let room = self.server.reply_room(self.replies.ready.len());
        let mut commands = Vec::with_capacity(queue.commands.len());
        for (row, mut args) in queue.commands {
            let borrowed: Vec<&[u8]> = args.iter().map(|arg| &**arg).collect();
            // Rights may have changed since the command was queued.
            let refused = self.session.check_rights(row, &borrowed, || self.backend.level()).err();
            if let Some(tracking) = &self.session.tracking {
                tracking.note(row, &borrowed);
            }
            let is_local = matches!(row.runs, Runs::Connection | Runs::Node);
            commands.push(match refused {
                Some(refused) => Queued::Done(self.refusal(&refused)),
                None if is_local => Queued::Done(self.run_now(row, &borrowed, room, &mut after)),
                // `EXEC` has already cleared the watched keys.
                None if row.id == Id::Unwatch => Queued::Done(Bytes::from_static(b"+OK\r\n")),
                None if let Some((row, rights)) = self.session.limited_script(row) => {
                    args[0] = rights.into();
                    Queued::Command { row, db: self.session.db, args }
                }
                None => Queued::Command { row, db: self.session.db, args },
            });
        }
        let (proto, port) = (self.session.proto, self.port);
        let turns = Arc::clone(self.turns);
        let transaction = Transaction { commands, watched, proto, port, room, turns };
        let mut reply = self.backend.transact(transaction);
        if self.session.db != db {
            let (take_back, former) = oneshot::channel();
            self.session.former_db = Some(former);
            reply = Box::pin(async move {
                let reply = reply.await;
                if is_null(&reply) || reply.starts_with(b"-") {
                    let _connection_may_be_gone = take_back.send(db);
                }
                reply
            });
        }
        self.replies.wait_for(reply, wanted);
        (Route::Proxied, after)
    }

    fn refusal(&self, refused: &Refused) -> Bytes {
        let mut out = Vec::new();
        refused.encode(&mut Encoder::new(&mut out, self.session.proto));
        out.into()
    }

    /// Runs a queued command about the connection or the node, and returns its reply.
    // RENAME room reply_limit
    fn run_now(&mut self, row: &Row, args: &[&[u8]], room: usize, after: &mut After) -> Bytes {
        let mut out = Vec::new();
        // Hold back messages until after the transaction. Inside its reply they would be mistaken
        // for replies.
        let mailbox = self.session.mailbox.take();
        let followed = self.run_local(row, args, room, &mut out);
        self.session.mailbox = self.session.mailbox.take().or(mailbox);
        if let Some(mailbox) = &self.session.mailbox {
            // It may have been HELLO.
            mailbox.set_proto(self.session.proto);
        }
        match followed {
            After::Continue => {}
            // An element of the reply to `EXEC` cannot be omitted.
            After::Silent => {
                out.clear();
                Encoder::new(&mut out, self.session.proto).ok();
            }
            After::Close | After::CloseSlowly => *after = After::Close,
        }
        out.into()
    }
}
