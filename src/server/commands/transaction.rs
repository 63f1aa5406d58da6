//! Queues the commands of a connection between `MULTI` and `EXEC`.
//!
//! The module `connection::transaction` runs the queued commands. Error texts and edge cases follow
//! Redis 7.0.15.

use std::mem;

use chickadee_base::resp::{Encoder, errors};
use chickadee_command::rights::AclDenial;
use chickadee_command::{CommandError, CommandSpec, Flags, Id, Runs};
use chickadee_system::runtime::tasks::lock;

use crate::WatchedKey;
use crate::auth::permission::Rejection;
use crate::clients::Client;
use crate::limits::TRANSACTION_MAX;
use crate::session::Session;

impl Session {
    /// Queues a command of an open transaction and writes its reply. Returns `false` if the command
    /// must run at once instead.
    #[inline]
    pub(crate) fn try_queue(
        &mut self,
        spec: &'static CommandSpec,
        args: &[&[u8]],
        out: &mut Vec<u8>,
    ) -> bool {
        let is_queueing = self.is_queueing(spec);
        let Some(queue) = self.queue.as_mut().filter(|_| is_queueing) else { return false };
        let mut reply = Encoder::new(out, self.proto);
        if spec.flags.has(Flags::NO_MULTI) {
            queue.abort();
            reply.error("ERR Command not allowed inside a transaction");
        } else if queue.commands.len() < TRANSACTION_MAX {
            queue.push(spec, args);
            reply.simple("QUEUED");
        } else {
            queue.abort();
            reply.error(errors::TRANSACTION_TOO_LONG);
        }
        true
    }

    /// Writes the reply to a refused request, and aborts the open transaction, if any: it stays
    /// open, but its `EXEC` will fail. If the request is itself an `EXEC`, the transaction
    /// ends and all keys are unwatched.
    pub(crate) fn refuse(&mut self, refused: &Rejection, out: &mut Vec<u8>) {
        let mut reply = Encoder::new(out, self.proto);
        if matches!(refused, Rejection::Command(CommandError::WrongArity("exec"))) {
            self.queue = None;
            self.take_watched();
            return reply.error(errors::EXEC_WITH_ARGUMENTS);
        }
        if let Some(reason) = exec_abort_reason(refused) {
            self.queue = None;
            self.take_watched();
            return reply.error(format!("EXECABORT Transaction discarded because of: {reason}"));
        }
        if matches!(refused, Rejection::Minority(spec) if spec.id == Id::Exec) {
            // Clients consider the transaction ended, whatever `EXEC` answers.
            self.queue = None;
            self.take_watched();
        }
        if let Some(queue) = &mut self.queue {
            queue.abort();
        }
        refused.encode(&mut reply);
    }

    /// Returns whether a command would be queued in a transaction.
    pub(crate) fn is_queueing(&self, spec: &CommandSpec) -> bool {
        let runs_at_once = spec.runs == Runs::Transaction && spec.id != Id::Unwatch
            || matches!(spec.id, Id::Quit | Id::Reset);
        self.queue.is_some() && !runs_at_once
    }

    /// Returns the memory used by the queued commands and the watched keys, in bytes.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.queue.as_ref().map_or(0, |queue| queue.bytes) + self.watched_bytes
    }

    /// Takes the watched keys, which are then no longer watched.
    pub(crate) fn take_watched(&mut self) -> Vec<WatchedKey> {
        self.watched_bytes = 0;
        mem::take(&mut *lock(&self.watches))
    }

    /// Restores the previous database if a transaction with a `SELECT` did not run. The session
    /// switches databases before that outcome is known, so call this once the connection has all
    /// its pending replies, including that of `EXEC`.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "the usual case is shorter than a call")]
    pub(crate) fn end_transaction(&mut self, client: &Client) {
        if let Some(db) = self.former_db.take().and_then(|mut former| former.try_recv().ok()) {
            self.db = db;
            client.update_info(|shown| shown.db = db);
        }
    }
}

/// Returns the reason to quote in `EXECABORT` if the connection is not allowed to run its `EXEC`.
fn exec_abort_reason(refused: &Rejection) -> Option<String> {
    match refused {
        Rejection::Denied(spec, reason) if spec.id == Id::Exec => Some(match reason {
            AclDenial::Database => errors::NOPERM_DATABASE.to_owned(),
            _ => errors::no_permission(spec.name),
        }),
        Rejection::PubSubOnly(spec) if spec.id == Id::Exec => {
            let error = errors::not_allowed_while_subscribed(spec.name);
            Some(error.trim_start_matches("ERR ").to_owned())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use chickadee_system::config::Config;

    use super::*;
    use crate::LiveSettings;
    use crate::auth::acl::Users;
    use crate::session::queue::TransactionQueue;

    #[test]
    fn a_denied_exec_ends_the_transaction() {
        let config = Config::on_loopback("a".parse().unwrap(), "unused").client;
        let users = Arc::new(Users::read(&config).unwrap());
        let live = LiveSettings { config, users, users_version: 0, tls: None };
        let mut session = Session::new(&live);
        session.queue = Some(TransactionQueue::default());
        let mut out = Vec::new();
        session.refuse(&Rejection::Denied(Id::Exec.spec(), AclDenial::Command), &mut out);
        assert!(session.queue.is_none());
        assert_eq!(
            String::from_utf8_lossy(&out),
            "-EXECABORT Transaction discarded because of: NOPERM this user has no permissions to \
             run the 'exec' command\r\n"
        );
    }
}
