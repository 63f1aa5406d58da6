//! Administrative commands that can involve the other nodes, and then reply only after those have
//! answered: `CONFIG SET`, `SAVE`, `BGSAVE`. Within a transaction they reply without waiting.

use bytes::Bytes;
use chickadee_base::log;
use chickadee_base::resp::Encoder;
use chickadee_base::runtime::tasks::{self, BoxFuture};
use chickadee_command::{CommandSpec, Id};

use crate::server::backend::SaveMode;
use crate::server::commands::config;
use crate::server::commands::context::{CommandContext, ErrorReply, SYNTAX};

/// Starts a command, and returns the future of its encoded reply.
pub(in crate::server) fn start(
    row: &CommandSpec,
    args: &[&[u8]],
    context: &CommandContext<'_>,
) -> Result<BoxFuture<'static, Bytes>, ErrorReply> {
    let (mode, status) = match (row.id, args) {
        (Id::ConfigSet, [_, _, pairs @ ..]) => {
            let confirmed = config::set(pairs, context)?;
            return Ok(Box::pin(async move {
                confirmed.await;
                Bytes::from_static(b"+OK\r\n")
            }));
        }
        (Id::Save, _) => (SaveMode::Foreground, "OK"),
        (_, options) if has_valid_options(options) => {
            (SaveMode::Background, "Background saving started")
        }
        _ => return Err(SYNTAX),
    };
    let saved = context.backend.save_snapshots(context.port, mode);
    let proto = context.session.proto;
    Ok(Box::pin(async move {
        let mut out = Vec::new();
        match saved.await {
            Ok(()) => Encoder::new(&mut out, proto).simple(status),
            Err(text) => Encoder::new(&mut out, proto).error(text),
        }
        out.into()
    }))
}

/// Starts a command that a transaction has queued, and replies without waiting for the other nodes.
pub(super) fn schedule(
    row: &CommandSpec,
    args: &[&[u8]],
    context: &CommandContext<'_>,
    reply: &mut Encoder<'_>,
) -> Result<(), ErrorReply> {
    let confirmed = start(row, args, context)?;
    tasks::spawn("command of a transaction", async move {
        if let Some(error) = confirmed.await.strip_prefix(b"-") {
            let error = String::from_utf8_lossy(error.trim_ascii_end());
            log::warn!(%error, "scheduled snapshot was not started");
        }
    });
    reply.simple(if row.id == Id::BgSave { "Background saving scheduled" } else { "OK" });
    Ok(())
}

/// Checks the arguments of `BGSAVE`. If a snapshot is being written, a request is always queued for
/// the next one, so `SCHEDULE` changes nothing.
fn has_valid_options(args: &[&[u8]]) -> bool {
    args.len() <= 2 && args.iter().skip(1).all(|option| option.eq_ignore_ascii_case(b"schedule"))
}
