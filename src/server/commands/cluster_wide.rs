//! Administrative commands that can involve the other nodes, and then reply only after those have
//! answered: `CONFIG SET`, `SAVE`, `BGSAVE`, and those that change users. Within a transaction they
//! reply without waiting, or are refused.

use bytes::Bytes;
use chickadee_base::resp::Encoder;
use chickadee_command::{CommandSpec, Id};
use chickadee_system::runtime::tasks::BoxFuture;

use crate::backend::SaveMode;
use crate::commands::context::{CommandContext, ErrorReply, SYNTAX};
use crate::commands::{acl, all_nodes, config, stored_users};

/// Starts a command, and returns the future of its encoded reply.
pub(crate) fn start(
    spec: &CommandSpec,
    args: &[&[u8]],
    context: &CommandContext<'_>,
) -> Result<BoxFuture<'static, Bytes>, ErrorReply> {
    let (mode, status) = match (spec.id, args) {
        (Id::ConfigSet, [_, _, pairs @ ..]) => {
            let confirmed = config::set(pairs, context)?;
            return Ok(Box::pin(async move {
                confirmed.await;
                Bytes::from_static(b"+OK\r\n")
            }));
        }
        (Id::AclLoad, _) => {
            acl::load(context.server)?;
            return Ok(Box::pin(all_nodes::load_users(all_nodes::other_nodes(context))));
        }
        (Id::AclSetUser | Id::AclDelUser, _) => {
            return stored_users::start_user_command(spec, args, context);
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
    spec: &CommandSpec,
    args: &[&[u8]],
    context: &CommandContext<'_>,
    reply: &mut Encoder<'_>,
) -> Result<(), ErrorReply> {
    all_nodes::finish_in_background(spec.name, start(spec, args, context)?);
    reply.simple(if spec.id == Id::BgSave { "Background saving scheduled" } else { "OK" });
    Ok(())
}

/// Checks the arguments of `BGSAVE`. If a snapshot is being written, a request is always queued for
/// the next one, so `SCHEDULE` changes nothing.
fn has_valid_options(args: &[&[u8]]) -> bool {
    args.len() <= 2 && args.iter().skip(1).all(|option| option.eq_ignore_ascii_case(b"schedule"))
}
