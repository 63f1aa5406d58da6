//! The commands that a client has queued since `MULTI`, as `EXEC` receives them.

use std::sync::Arc;

use bytes::Bytes;
use chickadee_base::resp::Proto;
use chickadee_base::types::Db;

use chickadee_command::CommandSpec;
use chickadee_command::table::parse::keys;

use super::watch::WatchedKey;
use crate::routing::call::connection::ConnectionState;
use crate::routing::call::plan::{KeySpan, Port};

/// A command of a transaction, as `EXEC` finds it.
#[derive(Clone, Debug)]
pub enum Queued {
    /// The reply of a command that the server has already handled: it was refused, or it concerns
    /// only the connection or this node.
    Done(Bytes),
    /// A command that the cluster layer runs, such as a command on keys, a script or `PUBLISH`.
    Command {
        /// Its entry in the command table.
        spec: &'static CommandSpec,
        /// The database that was selected when it was queued.
        db: Db,
        /// Its name and arguments.
        args: Vec<Bytes>,
    },
}

impl Queued {
    pub(crate) const fn spec(&self) -> Option<&'static CommandSpec> {
        match self {
            Self::Done(_) => None,
            Self::Command { spec, .. } => Some(spec),
        }
    }
}

/// Everything that `EXEC` runs.
#[derive(Debug)]
pub struct Transaction {
    /// The commands, in their order.
    pub commands: Vec<Queued>,
    /// The keys that must not have changed.
    pub watched: Vec<WatchedKey>,
    /// The protocol of the connection.
    pub proto: Proto,
    /// The port of the connection.
    pub port: Port,
    /// Bytes that the reply may have.
    pub reply_limit: usize,
    /// The connection's record of its commands in flight, which keeps them in order.
    pub connection: Arc<ConnectionState>,
}

impl Transaction {
    /// Returns the slots of the watched keys, and of the keys that the commands name.
    pub(crate) fn key_span(&self) -> KeySpan {
        let watched = KeySpan::Unbound.with_keys(self.watched.iter().map(|watched| &*watched.key));
        self.commands.iter().fold(watched, |span, command| {
            let Queued::Command { spec, args, .. } = command else { return span };
            let args: Vec<&[u8]> = args.iter().map(|arg| &**arg).collect();
            span.with_keys(keys(spec, &args))
        })
    }
}
