//! Runs the commands of a transaction that cover the whole keyspace, under its keyspace lock.

use std::sync::Arc;

use bytes::Bytes;
use chickadee_base::resp::Proto;
use chickadee_command::{Id, OwnedCommand};
use chickadee_peer::wire::operation::{OperationOutcome, outcome_of};

use super::attempt::{Interruption, NO_PRIMARY};
use super::driver::Driver;
use super::keyspace_lock::KeyspaceGuard;
use crate::execution::program::history::Record;
use crate::execution::program::keyspace_view::{KeyspaceQuery, KeyspaceView, QUERY_PROTO};
use crate::execution::program::listing::LISTING_BYTES_MAX;
use crate::routing::call::ReplyOptions;
use crate::routing::call::plan::Port;
use crate::routing::call::standalone::run_standalone;

impl Driver<'_> {
    /// Locks the keys that a query covers, and adds its answer to the history. For a flush it only
    /// locks. The transaction must hold no key lock, unless it has the keyspace lock already.
    pub(super) async fn answer_query(&mut self, query: &KeyspaceQuery) -> Result<(), Interruption> {
        let OwnedCommand { spec, db, args } = &query.command;
        let view = &mut Arc::make_mut(&mut self.history).keyspace;
        let wider = (spec.id == Id::Keys).then(|| view.listing.widen(*db, &args[1])).flatten();
        let request = view.request(query);
        let prefix =
            wider.as_ref().map_or_else(|| query.prefix(), |it| it[..it.len() - 1].to_vec());
        self.lock_keyspace(prefix, spec.is_write()).await?;
        if spec.is_write() {
            Arc::make_mut(&mut self.history).start_recording();
            return Ok(());
        }
        let room = self.transactor.context.transient_memory.limit();
        let reply = self.reply_of(request, QUERY_PROTO, room).await;
        let mut listed = None;
        if let Some(wider) = wider {
            // These names probably answer the program's further `KEYS` commands.
            let command = OwnedCommand { spec, db: *db, args: vec!["keys".into(), wider.into()] };
            listed = Some(self.reply_of(command, QUERY_PROTO, LISTING_BYTES_MAX).await);
        }
        if outcome_of(&reply) != OperationOutcome::Answered {
            return Err(Interruption::Retry(NO_PRIMARY));
        }
        // The program asks again, which also locks at the node that has returned.
        if !self.keyspace.as_ref().is_some_and(KeyspaceGuard::is_incomplete) {
            let view = &mut Arc::make_mut(&mut self.history).keyspace;
            view.store(&self.transactor.context.store, query, &reply);
            listed.inspect(|reply| view.listing.store(reply));
        }
        Ok(())
    }

    /// Extends the keyspace lock. The wait does not count towards a script's time limit.
    async fn lock_keyspace(
        &mut self,
        prefix: Vec<u8>,
        excludes_reads: bool,
    ) -> Result<(), Interruption> {
        let clock = &self.transactor.context.running_clock;
        let began = clock.now();
        // The lock waits for all permits, and then stands for one.
        self.permit = None;
        let guard = self.keyspace.get_or_insert_with(|| KeyspaceGuard::new(self.transactor));
        let locked = guard.lock(prefix, excludes_reads, self.deadline).await;
        let waited = clock.now().saturating_since(began);
        self.limits.deadline += waited;
        self.waited += waited;
        // Without the lock, no later attempt may use what it has protected.
        locked.map_err(|error| match error {
            Interruption::Retry(why) => {
                Interruption::Refused(chickadee_base::resp::errors::try_again(why))
            }
            other => other,
        })
    }

    /// Runs the flush that a program has reached, and adds it to the history.
    pub(super) async fn flush(
        &mut self,
        flush: OwnedCommand,
        proto: Proto,
    ) -> Result<(), Interruption> {
        let copy = OwnedCommand { args: flush.args.clone(), ..flush };
        let reply = self.reply_of(copy, proto, usize::MAX).await;
        // These two errors are not passed to a script, which could not handle them.
        match outcome_of(&reply) {
            OperationOutcome::Unknown => {
                return Err(Interruption::Unknown(
                    "the flush of the transaction was not acknowledged",
                ));
            }
            OperationOutcome::NotExecuted => return Err(Interruption::Retry(NO_PRIMARY)),
            OperationOutcome::Answered | OperationOutcome::NeedsManySlots => {}
        }
        let history = Arc::make_mut(&mut self.history);
        history.keyspace = KeyspaceView::default();
        history.push(Record::new(&flush.borrowed_args(), reply));
        Ok(())
    }

    async fn reply_of(&self, command: OwnedCommand, proto: Proto, reply_limit: usize) -> Bytes {
        let OwnedCommand { spec, db, args } = command;
        let options = ReplyOptions { proto, port: Port::Client, reply_limit };
        let reply =
            run_standalone(&self.transactor.context, spec, db, &args, options, |call, out| {
                self.transactor.keyspace.start_keyspace_command(call, out)
            });
        reply.await
    }
}
