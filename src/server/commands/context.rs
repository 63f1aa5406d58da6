//! The context, the results and the argument parsers that all command handlers share.

use std::sync::Arc;

use chickadee_base::resp::{Encoder, errors};
use chickadee_command::CommandError;

use crate::clients::Client;
use crate::session::Session;
use crate::{Backend, Port, Server};

/// The action of the connection after a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AfterCommand {
    /// Run the next command.
    Continue,
    /// Run the next command, and send no reply to this one.
    Silent,
    /// Close the connection once the reply is written.
    Close,
    /// Delay the reply, then close the connection. Used after a failed login from a host that has
    /// failed too often, to slow down password guessing.
    CloseSlowly,
    /// Close the connection instead of sending the reply.
    HangUp,
}

/// The state that commands about the connection and the node can read and change.
pub(crate) struct CommandContext<'a> {
    pub(crate) server: &'a Server,
    pub(crate) backend: &'a dyn Backend,
    pub(crate) client: &'a Arc<Client>,
    pub(crate) session: &'a mut Session,
    pub(crate) port: Port,
    /// The size limit of the reply in bytes.
    pub(crate) reply_limit: usize,
}

/// The error reply of a refused command.
pub(crate) enum ErrorReply {
    /// A constant text.
    Fixed(&'static str),
    /// A text built at run time.
    Text(Vec<u8>),
    /// A wrong password from a host that has sent many wrong passwords.
    Guess,
}

impl From<CommandError> for ErrorReply {
    fn from(error: CommandError) -> Self {
        Self::Text(error.to_string().into_bytes())
    }
}

impl ErrorReply {
    pub(crate) fn encode(&self, reply: &mut Encoder<'_>) {
        match self {
            Self::Fixed(text) => reply.error(text),
            Self::Text(text) => reply.error(text),
            Self::Guess => reply.error(errors::WRONGPASS),
        }
    }
}

pub(crate) const SYNTAX: ErrorReply = ErrorReply::Fixed(errors::SYNTAX);

/// If the reply has exceeded the size limit, discards it and fails.
pub(crate) fn check_reply_size(reply: &mut Encoder<'_>) -> Result<(), ErrorReply> {
    if reply.take_back() { Err(CommandError::ReplyTooLong.into()) } else { Ok(()) }
}

/// Parses `ON` or `OFF`.
pub(crate) fn on_or_off(switch: &[u8]) -> Result<bool, ErrorReply> {
    match switch.to_ascii_lowercase().as_slice() {
        b"on" => Ok(true),
        b"off" => Ok(false),
        _ => Err(SYNTAX),
    }
}

/// Returns the Redis mode that the connection's port emulates.
pub(crate) const fn mode(context: &CommandContext<'_>) -> &'static str {
    match context.port {
        Port::Client if context.session.is_sentinel => "sentinel",
        Port::Client => "standalone",
        Port::Cluster => "cluster",
    }
}
