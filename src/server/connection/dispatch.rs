//! Dispatches one request to its handler: the connection, this node, or the cluster.

use std::mem;
use std::time::Duration;

use crate::command::{Flags, Row, Runs};
use crate::server::clients::Client;
use crate::server::commands::context::After;
use crate::server::connection::context::{Blocked, Parts};
use crate::server::monitor::has_secrets;
use crate::server::stats::Route;
use crate::server::{Backend, CommandCall, Port, Server, Started, Turns};

/// The destination of a command's reply.
#[derive(Clone, Copy)]
struct ReplyTarget {
    /// Whether the reply is sent to the client (see `CLIENT REPLY`).
    wanted: bool,
    /// The offset in the reply buffer at which it starts.
    offset: usize,
    /// Its size limit in bytes.
    limit: usize,
}

impl<B: Backend> Parts<'_, B> {
    /// Starts a command, and adds its reply to `replies`, either complete or pending. Also reports
    /// the command to monitors, and to the slow log if it occupied the thread for long.
    pub(super) fn run(
        &mut self,
        row: &'static Row,
        args: &[&[u8]],
        wanted: bool,
    ) -> (Route, After) {
        if self.server.monitors.any() {
            let from = self.client.from().to_string();
            self.server.monitors.show(row, args, self.readings.now, self.session.db, &from);
        }
        let done = self.start(row, args, wanted);
        let took = self.readings.end_lap(self.server);
        if self.server.slow.wants(took) && !has_secrets(row) {
            self.server.log_slow(args, took, self.client);
        }
        done
    }

    // RENAME start dispatch
    fn start(&mut self, row: &'static Row, args: &[&[u8]], wanted: bool) -> (Route, After) {
        let from = self.replies.ready.len();
        let limit = self.readings.room.saturating_sub(from);
        match row.runs {
            Runs::Transaction => self.run_transaction(row, args, wanted),
            Runs::Connection | Runs::Node => {
                let mut out = mem::take(&mut self.replies.ready);
                let after = self.run_local(row, args, limit, &mut out);
                if after == After::CloseSlowly {
                    let answer = self.server.answer_slowly(self.client, out.split_off(from));
                    self.replies.ready = out;
                    self.replies.wait_for(answer, wanted);
                    return (Route::Local, After::Close);
                }
                self.replies.ready = out;
                (Route::Local, after)
            }
            Runs::Slot | Runs::FanOut(_) | Runs::Keyspace | Runs::Nodes | Runs::Script => {
                self.run_in_cluster(row, args, ReplyTarget { wanted, offset: from, limit })
            }
        }
    }

    /// Starts a command on keys.
    fn run_in_cluster(
        &mut self,
        row: &'static Row,
        args: &[&[u8]],
        ReplyTarget { wanted, offset, limit }: ReplyTarget,
    ) -> (Route, After) {
        if let Some(tracking) = &self.session.tracking {
            // Track the keys before the read, so that no later change is missed.
            tracking.note(row, args);
        }
        let limited = self.session.limited_script(row);
        let with_rights: Vec<&[u8]>;
        let (row, args) = match &limited {
            Some((row, rights)) => {
                with_rights = [&[rights.as_slice()], &args[1..]].concat();
                (*row, with_rights.as_slice())
            }
            None => (row, args),
        };
        self.turns.set_watching(self.session.watched_bytes > 0);
        let may_redirect = self.may_redirect(row);
        let call = CommandCall {
            row,
            args,
            db: self.session.db,
            proto: self.session.proto,
            port: self.port,
            room: limit,
            now: self.readings.now,
            turns: self.turns,
            place: self.place,
            bundles: Some(self.bundles),
            may_redirect,
        };
        let (route, after) = match self.backend.start(&call, &mut self.replies.ready) {
            Started::Done => (Route::Local, After::Continue),
            Started::Written(awaited) => {
                self.replies.acknowledge(awaited, offset);
                (Route::Local, After::Continue)
            }
            Started::Gathered(place) => {
                self.replies.wait_in(place, wanted);
                (Route::Proxied, After::Continue)
            }
            Started::Waiting(reply) if row.flags.has(Flags::BLOCKING) => {
                let bytes = args.iter().map(|arg| arg.len()).sum();
                *self.blocked = Some(Blocked { reply, wanted, bytes });
                (Route::Proxied, After::Continue)
            }
            Started::Waiting(reply) => {
                self.replies.wait_for(reply, wanted);
                (Route::Proxied, After::Continue)
            }
        };
        self.note_route(row, route, may_redirect.then_some(offset));
        (route, after)
    }

    /// Returns whether the command may be answered with a redirect, in case the client's slot map
    /// is outdated.
    fn may_redirect(&self, row: &Row) -> bool {
        self.port == Port::Cluster
            && self.is_alone
            && matches!(row.runs, Runs::Slot | Runs::FanOut(_))
            && !self.session.is_listening
            && self.redirects.are_due(self.server.clock.now())
    }

    /// Records where a command ran. `from` is the offset of its reply if that may be a redirect.
    // RENAME note_route record_route
    fn note_route(&mut self, row: &Row, route: Route, from: Option<usize>) {
        if self.port == Port::Cluster && matches!(row.runs, Runs::Slot | Runs::FanOut(_)) {
            self.redirects.note(route);
            let reply = from.and_then(|from| self.replies.ready.get(from..));
            if reply.is_some_and(|reply| reply.starts_with(b"-MOVED")) {
                self.redirects.redirected(self.server.clock.now());
            }
        }
    }
}

impl Server {
    /// Adds a command of `client` to the slow log.
    fn log_slow(&self, args: &[&[u8]], took: Duration, client: &Client) {
        let address = client.from().to_string();
        let name = client.shown().name;
        self.slow.add(self.clock.wall(), took, args, address, name);
    }

    /// Adds a connection's long lock waits to the slow log.
    pub(super) fn log_lock_waits(&self, turns: &Turns, client: &Client) {
        for wait in turns.take_lock_waits().iter().filter(|wait| self.slow.wants(wait.waited)) {
            let mut args: Vec<&[u8]> = wait.args.iter().map(Vec::as_slice).collect();
            args.push(b"(waited for a lock)");
            self.log_slow(&args, wait.waited, client);
        }
    }
}

/// Returns whether a command is slow enough to end a batch, because its reply is built from the
/// state of the whole node.
// RENAME is_long ends_batch
pub(super) fn is_long(row: &Row) -> bool {
    row.runs == Runs::Node
}
