//! What running a request needs of its connection.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::command::{Row, Runs};
use crate::server::backend::KeyPlace;
use crate::server::clients::Client;
use crate::server::local::{self, After};
use crate::server::redirects::Redirects;
use crate::server::replies::Replies;
use crate::server::session::Session;
use crate::server::{Backend, Bundles, Port, Server, Turns, about};
use crate::tasks::BoxFuture;
use crate::types::WallMillis;

/// A command that waits until there is something for it to take.
pub(super) struct Blocked {
    pub(super) reply: BoxFuture<'static, Bytes>,
    pub(super) wanted: bool,
    /// Bytes of its arguments.
    pub(super) bytes: usize,
}

/// Clocks and settings, read once for all requests that run without a pause.
#[derive(Default)]
pub(super) struct Readings {
    /// When the first of them began.
    pub(super) now: WallMillis,
    /// When the last one ended and the next one begins, by the rough clock.
    lap: Duration,
    /// Bytes that all replies which wait may have.
    pub(super) room: usize,
}

impl Readings {
    pub(super) fn of(server: &Server) -> Self {
        Self { now: server.clock.wall(), lap: server.clock.roughly(), room: server.reply_room(0) }
    }

    /// A request has run, or was queued or refused. Gives how long it took.
    pub(super) fn end_lap(&mut self, server: &Server) -> Duration {
        let began = std::mem::replace(&mut self.lap, server.clock.roughly());
        self.lap.saturating_sub(began)
    }
}

/// What running one request needs of its connection, while its arguments lie in the input.
pub(super) struct Parts<'p, B> {
    pub(super) server: &'p Server,
    pub(super) backend: &'p B,
    pub(super) client: &'p Arc<Client>,
    pub(super) port: Port,
    pub(super) session: &'p mut Session,
    pub(super) replies: &'p mut Replies,
    pub(super) turns: &'p Arc<Turns>,
    pub(super) readings: &'p mut Readings,
    pub(super) place: Option<&'p KeyPlace>,
    pub(super) bundles: &'p Bundles,
    pub(super) redirects: &'p mut Redirects,
    /// Whether nothing else of the connection is under way.
    pub(super) is_alone: bool,
    /// The reply of a command that waits until there is something for it to take.
    pub(super) blocked: &'p mut Option<Blocked>,
}

impl<B: Backend> Parts<'_, B> {
    /// Runs a command about the connection or the node.
    pub(super) fn run_local(
        &mut self,
        row: &Row,
        args: &[&[u8]],
        room: usize,
        out: &mut Vec<u8>,
    ) -> After {
        let mut context = local::Context {
            server: self.server,
            backend: self.backend,
            client: self.client,
            session: self.session,
            port: self.port,
            room,
        };
        if row.runs == Runs::Connection {
            local::run(row, args, &mut context, out)
        } else {
            about::run(row, args, &context, out)
        }
    }
}
