//! Runs `MULTI`, `EXEC`, `DISCARD`, `WATCH` and `UNWATCH`.
//!
//! At `EXEC`, queued commands about the connection or the node run here, and those on keys go to
//! the cluster together. Error texts and edge cases follow Redis 7.0.15.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use chickadee_base::resp::{Args, Encoder, Reply, errors, is_null};
use chickadee_base::types::Db;
use chickadee_command::table::parse;
use chickadee_command::{CommandError, CommandSpec, Id, Runs};
use chickadee_system::runtime::tasks::{BoxFuture, lock};
use futures_util::FutureExt;
use futures_util::future::join;
use tokio::sync::oneshot;

use crate::auth::denial_log::Denial;
use crate::auth::permission::Rejection;
use crate::backend::OperationReply;
use crate::commands::context::AfterCommand;
use crate::connection::context::RequestContext;
use crate::connection::review::{Review, TransactionReview};
use crate::connection::timing::{ShownRequest, Stopwatch};
use crate::session::queue::TransactionQueue;
use crate::session::tracking::Tracking;
use crate::stats::Route;
use crate::{Backend, Queued, Transaction, WatchedKey};

impl<B: Backend> RequestContext<'_, B> {
    /// Runs `MULTI`, `EXEC`, `DISCARD`, `WATCH` or `UNWATCH`.
    pub(super) fn execute_queued(
        &mut self,
        spec: &'static CommandSpec,
        args: &[&[u8]],
        wanted: bool,
    ) -> (Route, AfterCommand) {
        let proto = self.session.proto;
        let refused = match spec.id {
            Id::Multi if self.session.queue.is_some() => errors::NESTED_MULTI,
            Id::Watch if self.session.queue.is_some() => errors::WATCH_IN_MULTI,
            Id::Discard if self.session.queue.is_none() => errors::DISCARD_WITHOUT_MULTI,
            Id::Watch => {
                self.watch(args, wanted);
                return (Route::Proxied, AfterCommand::Continue);
            }
            Id::Exec => match self.session.queue.take() {
                None => errors::EXEC_WITHOUT_MULTI,
                Some(queue) => {
                    let watched = self.session.take_watched();
                    if !queue.is_aborted {
                        return self.exec(queue, watched, wanted);
                    }
                    errors::EXECABORT
                }
            },
            Id::Multi => {
                self.session.queue = Some(TransactionQueue::default());
                ""
            }
            _ => {
                self.session.queue = self.session.queue.take().filter(|_| spec.id != Id::Discard);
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
        (Route::Local, AfterCommand::Continue)
    }

    fn watch(&mut self, args: &[&[u8]], wanted: bool) {
        let names = args.iter().skip(1).map(|name| Bytes::copy_from_slice(name)).collect();
        self.session.watched_bytes +=
            args.iter().map(|arg| arg.len() + size_of::<WatchedKey>()).sum::<usize>();
        let seen = self.backend.watch(self.port, self.session.db, self.session.proto, names);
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
        self.replies.push_pending(Box::pin(noted), wanted);
    }

    fn exec(
        &mut self,
        queue: TransactionQueue,
        watched: Vec<WatchedKey>,
        wanted: bool,
    ) -> (Route, AfterCommand) {
        let mut after = AfterCommand::Continue;
        let db = self.session.db;
        let reply_limit = self.server.reply_limit(self.replies.ready.len());
        let mut commands = Vec::with_capacity(queue.commands.len());
        let mut contexts = BTreeMap::new();
        let mut late_replies = Vec::new();
        let has_script = queue.commands.iter().any(|(spec, _)| spec.runs == Runs::Script);
        for (spec, args) in queue.commands {
            let borrowed: Args<'_> = args.iter().map(|arg| &**arg).collect();
            // Rights may have changed since the command was queued.
            let refused = self.session.check_rights(spec, &borrowed).err();
            self.show_to_monitors(spec, &borrowed);
            if let Some(tracking) = self.session.tracking.as_ref().filter(|_| refused.is_none()) {
                tracking.record(spec, &borrowed);
            }
            let is_local = matches!(spec.runs, Runs::Connection | Runs::Node);
            commands.push(match refused {
                Some(refused) => Queued::Done(self.refusal(&refused, &borrowed)),
                None if !parse::takes(spec, args.len()) => {
                    let unpaired = Rejection::Command(CommandError::WrongArity(spec.name));
                    Queued::Done(self.refusal(&unpaired, &borrowed))
                }
                // The connection closes after a guessed password, so it gets no further attempt.
                None if after == AfterCommand::CloseSlowly
                    && matches!(spec.id, Id::Auth | Id::Hello) =>
                {
                    Queued::Done(format!("-{}\r\n", errors::WRONGPASS).into())
                }
                None if is_local => {
                    let (reply, late) = self.start_queued(spec, &borrowed, reply_limit, &mut after);
                    late_replies.extend(late.map(|late| (commands.len(), late)));
                    Queued::Done(reply)
                }
                // `EXEC` has already cleared the watched keys.
                None if spec.id == Id::Unwatch => Queued::Done(Bytes::from_static(b"+OK\r\n")),
                None => {
                    let context = self.queued_context(spec, &borrowed, has_script);
                    contexts.extend(context.map(|context| (commands.len(), context)));
                    drop(borrowed);
                    Queued::Command { spec, db: self.session.db, args }
                }
            });
        }
        let proto = self.session.proto;
        let port = self.port;
        let stopwatch = Stopwatch::new(ShownRequest::of_transaction(&commands), self.readings.lap);
        let connection = Arc::clone(self.shared);
        let transaction = Transaction { commands, watched, proto, port, reply_limit, connection };
        let mut reply = self.backend.transact(transaction, contexts);
        if !late_replies.is_empty() {
            reply = Box::pin(insert_late_replies(reply, late_replies));
        }
        if after == AfterCommand::CloseSlowly {
            let delay = self.server.delay_reply(self.client, Vec::new());
            reply = Box::pin(join(reply, delay).map(|(reply, _)| reply));
            after = AfterCommand::Close;
        }
        if self.session.db != db {
            reply = self.restore_db_on_abort(reply, db);
        }
        self.push_exec_reply(reply, stopwatch, wanted);
        (Route::Proxied, after)
    }

    fn push_exec_reply(
        &mut self,
        reply: BoxFuture<'static, OperationReply>,
        stopwatch: Stopwatch,
        wanted: bool,
    ) {
        let is_cached = self.session.tracking.as_ref().is_some_and(Tracking::is_cached);
        let review = TransactionReview { is_cached, trace: None };
        self.replies.time(self.replies.deferred_count(), || stopwatch);
        self.replies.push_detailed(reply, Review::Transaction(Box::new(review)), wanted);
        self.hold_until_tracked();
    }

    /// Makes the connection return to `db` if the transaction with this reply is aborted. Its
    /// queued `SELECT` has already taken effect.
    fn restore_db_on_abort(
        &mut self,
        reply: BoxFuture<'static, OperationReply>,
        db: Db,
    ) -> BoxFuture<'static, OperationReply> {
        let (take_back, former) = oneshot::channel();
        self.session.former_db = Some(former);
        Box::pin(async move {
            let reply = reply.await;
            if is_null(&reply.bytes) || reply.bytes.starts_with(b"-") {
                let _connection_may_be_gone = take_back.send(db);
            }
            reply
        })
    }

    /// Logs a queued command that is refused at `EXEC`, and returns its reply.
    fn refusal(&self, refused: &Rejection, args: &[&[u8]]) -> Bytes {
        if let Some(denial) = self.session.denial(refused, args) {
            self.server.log_denial(Denial { is_in_transaction: true, ..denial }, self.client);
        }
        let mut out = Vec::new();
        refused.encode(&mut Encoder::new(&mut out, self.session.proto));
        out.into()
    }

    /// Starts a queued command about the connection or the node, and returns its reply. If it waits
    /// for other nodes, that is a placeholder for the result of the returned future.
    fn start_queued(
        &mut self,
        spec: &CommandSpec,
        args: &[&[u8]],
        reply_limit: usize,
        after: &mut AfterCommand,
    ) -> (Bytes, Option<BoxFuture<'static, Bytes>>) {
        let Some((late, followed)) = self.start_on_all_clients(spec, args) else {
            return (self.run_now(spec, args, reply_limit, after), None);
        };
        if *after == AfterCommand::Continue {
            *after = followed;
        }
        (Bytes::from_static(b"+OK\r\n"), Some(late))
    }

    /// Runs a queued command about the connection or the node, and returns its reply.
    fn run_now(
        &mut self,
        spec: &CommandSpec,
        args: &[&[u8]],
        reply_limit: usize,
        after: &mut AfterCommand,
    ) -> Bytes {
        let mut out = Vec::new();
        // Hold back pub/sub messages until after the transaction. Inside the reply to `EXEC` they
        // would be mistaken for replies.
        let mailbox = self.session.mailbox.take();
        let followed = self.run_local(spec, args, reply_limit, &mut out);
        self.session.mailbox = self.session.mailbox.take().or(mailbox);
        if let Some(mailbox) = &self.session.mailbox {
            // The command may have been `HELLO`, which changes the protocol.
            mailbox.set_proto(self.session.proto);
        }
        match followed {
            AfterCommand::Continue => {}
            // The command normally has no reply, but the reply to `EXEC` needs one element for each
            // queued command.
            AfterCommand::Silent => {
                out.clear();
                Encoder::new(&mut out, self.session.proto).ok();
            }
            _ if *after == AfterCommand::CloseSlowly => {}
            AfterCommand::CloseSlowly => *after = followed,
            AfterCommand::Close | AfterCommand::HangUp => *after = AfterCommand::Close,
        }
        out.into()
    }
}

/// Completes the queued commands that wait for other nodes, and puts their replies at their
/// positions in the reply to `EXEC`.
async fn insert_late_replies(
    transaction: BoxFuture<'static, OperationReply>,
    late_replies: Vec<(usize, BoxFuture<'static, Bytes>)>,
) -> OperationReply {
    let mut reply = transaction.await;
    for (position, late) in late_replies {
        let late = late.await;
        if let Some(Range { start, end }) = element_range(&reply.bytes, position) {
            reply.bytes = [&reply.bytes[..start], &*late, &reply.bytes[end..]].concat().into();
        }
    }
    reply
}

/// Returns the bytes of an element of an encoded array. An aborted transaction has no elements.
fn element_range(array: &[u8], position: usize) -> Option<Range<usize>> {
    let header = array.strip_prefix(b"*")?.iter().position(|byte| *byte == b'\n')? + 2;
    let mut range = header..header;
    for _ in 0..=position {
        let (_, length) = Reply::decode(array.get(range.end..)?).ok()??;
        range = range.end..range.end + length;
    }
    Some(range)
}
