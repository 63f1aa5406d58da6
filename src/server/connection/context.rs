//! What running a request needs of its connection.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::command::{Row, Runs};
use crate::runtime::tasks::BoxFuture;
use crate::server::backend::KeyPlace;
use crate::server::clients::Client;
use crate::server::commands::connection::{self, After};
use crate::server::commands::node;
use crate::server::connection::redirects::Redirects;
use crate::server::connection::replies::Replies;
use crate::server::session::Session;
use crate::server::{Backend, Bundles, Port, Server, Turns};
use crate::types::WallMillis;

/// A command that waits until there is something for it to take.
pub(in crate::server) struct Blocked {
    pub(in crate::server) reply: BoxFuture<'static, Bytes>,
    pub(in crate::server) wanted: bool,
    /// Bytes of its arguments.
    pub(in crate::server) bytes: usize,
}

/// Clocks and settings, read once for all requests that run without a pause.
#[derive(Default)]
pub(in crate::server) struct Readings {
    /// When the first of them began.
    pub(in crate::server) now: WallMillis,
    /// When the last one ended and the next one begins, by the rough clock.
    lap: Duration,
    /// Bytes that all replies which wait may have.
    pub(in crate::server) room: usize,
}

impl Readings {
    pub(in crate::server) fn of(server: &Server) -> Self {
        Self { now: server.clock.wall(), lap: server.clock.roughly(), room: server.reply_room(0) }
    }

    /// A request has run, or was queued or refused. Gives how long it took.
    pub(in crate::server) fn end_lap(&mut self, server: &Server) -> Duration {
        let began = std::mem::replace(&mut self.lap, server.clock.roughly());
        self.lap.saturating_sub(began)
    }
}

/// What running one request needs of its connection, while its arguments lie in the input.
pub(in crate::server) struct Parts<'p, B> {
    pub(in crate::server) server: &'p Server,
    pub(in crate::server) backend: &'p B,
    pub(in crate::server) client: &'p Arc<Client>,
    pub(in crate::server) port: Port,
    pub(in crate::server) session: &'p mut Session,
    pub(in crate::server) replies: &'p mut Replies,
    pub(in crate::server) turns: &'p Arc<Turns>,
    pub(in crate::server) readings: &'p mut Readings,
    pub(in crate::server) place: Option<&'p KeyPlace>,
    pub(in crate::server) bundles: &'p Bundles,
    pub(in crate::server) redirects: &'p mut Redirects,
    /// Whether nothing else of the connection is under way.
    pub(in crate::server) is_alone: bool,
    /// The reply of a command that waits until there is something for it to take.
    pub(in crate::server) blocked: &'p mut Option<Blocked>,
}

impl<B: Backend> Parts<'_, B> {
    /// Runs a command about the connection or the node.
    pub(in crate::server) fn run_local(
        &mut self,
        row: &Row,
        args: &[&[u8]],
        room: usize,
        out: &mut Vec<u8>,
    ) -> After {
        let mut context = connection::Context {
            server: self.server,
            backend: self.backend,
            client: self.client,
            session: self.session,
            port: self.port,
            room,
        };
        if row.runs == Runs::Connection {
            connection::run(row, args, &mut context, out)
        } else {
            node::run(row, args, &context, out)
        }
    }
}
