//! Commands about the node. Runs `TIME` and `ROLE`, and dispatches the others.

use chickadee_base::resp::{Encoder, errors};
use chickadee_command::number::parse_integer;
use chickadee_command::{CommandError, CommandSpec, Id, REDIS_VERSION, glob};
use chickadee_system::runtime::tasks::{BoxFuture, lock};

use crate::clients::Client;
use crate::commands::context::{AfterCommand, CommandContext, ErrorReply, check_reply_size};
use crate::commands::help::help;
use crate::commands::{
    acl, cluster_wide, command_docs, config, diagnostics, info, sentinel, topology,
};
use crate::stats::StatsBaseline;
use crate::{Backend, CHICKADEE_VERSION};

/// The error reply to `SWAPDB`.
const NO_SWAP: &str = "ERR SWAPDB is not supported, because every key would have to be rewritten: \
                       use MOVE, or have the clients SELECT the other database";

/// Returns a future to await before a command that sends its client to other nodes. It checks that
/// those nodes answer.
pub(crate) fn preparation(
    spec: &CommandSpec,
    client: &Client,
    backend: &dyn Backend,
) -> Option<BoxFuture<'static, ()>> {
    if topology::shows_slot_map(spec) {
        backend.check_topology()
    } else {
        sentinel::preparation(spec, client, backend)
    }
}

/// Runs a command about the node and appends its reply.
pub(crate) fn run(
    spec: &CommandSpec,
    args: &[&[u8]],
    context: &CommandContext<'_>,
    out: &mut Vec<u8>,
) -> AfterCommand {
    let mut reply = Encoder::within(out, context.session.proto, context.reply_limit);
    let is_sentinel = spec.name.starts_with("sentinel");
    if is_sentinel || spec.id == Id::Info {
        context.client.update_info(|info| info.handshake.advance(spec.id, args));
    }
    let done = if is_sentinel {
        sentinel::run(spec, args, context, &mut reply)
    } else {
        execute(spec, args, context, &mut reply).map(|()| AfterCommand::Continue)
    };
    check_reply_size(&mut reply).and(done).unwrap_or_else(|refusal| {
        refusal.encode(&mut reply);
        AfterCommand::Continue
    })
}

fn execute(
    spec: &CommandSpec,
    args: &[&[u8]],
    context: &CommandContext<'_>,
    reply: &mut Encoder<'_>,
) -> Result<(), ErrorReply> {
    match (spec.id, args) {
        (Id::Info, [_, sections @ ..]) => {
            reply.verbatim(*b"txt", info::info(sections, context));
            Ok(())
        }
        (Id::ConfigGet, [_, _, patterns @ ..]) => {
            glob::check_length(patterns)?;
            config::get(patterns, context, reply);
            Ok(())
        }
        // These commands reach this function only when `EXEC` runs them. Outside a transaction, the
        // connection calls `cluster_wide::start` instead, and waits for the other nodes.
        (Id::ConfigSet | Id::BgSave | Id::AclLoad, _) => {
            cluster_wide::schedule(spec, args, context, reply)
        }
        (Id::ConfigResetStat, _) => {
            lock(&context.server.denials).reset_counts();
            let facts = context.backend.facts();
            context.server.stats().reset(StatsBaseline {
                expired: facts.expired,
                evicted: facts.evicted,
                accepted: context.server.clients().accepted(),
            });
            reply.ok();
            Ok(())
        }
        (Id::Lolwut, [_, options @ ..]) => lolwut(options, reply),
        (Id::SwapDb, _) => Err(ErrorReply::Fixed(NO_SWAP)),
        (Id::Time, _) => {
            time(context, reply);
            Ok(())
        }
        (Id::Role, _) if context.session.is_sentinel => {
            sentinel::role(context, reply);
            Ok(())
        }
        (Id::Role, _) => {
            // Report a master with an empty list of replicas: no Redis replica is attached to a
            // node.
            reply.array(3);
            reply.bulk("master");
            reply.integer(0);
            reply.array(0);
            Ok(())
        }
        _ if spec.name.starts_with("cluster") => topology::run(spec, args, context, reply),
        _ if spec.last_name() == "help" => {
            help(spec.name.split('|').next().unwrap_or_default(), reply);
            Ok(())
        }
        (Id::Config, [_, sub, ..]) => {
            Err(ErrorReply::Text(errors::unknown_subcommand(spec.name, sub)))
        }
        _ if is_diagnostic(spec) => diagnostics::run(spec, args, context, reply),
        _ if spec.name.starts_with("acl") => acl::run(spec, args, context, reply),
        _ if spec.name.starts_with("command") => command_docs::run(spec, args, reply),
        _ => Err(CommandError::WrongArity(spec.name).into()),
    }
}

/// Returns whether the command is handled by [`diagnostics`].
fn is_diagnostic(spec: &CommandSpec) -> bool {
    let families = ["slowlog", "latency", "memory", "module", "lastsave"];
    families.iter().any(|family| spec.name.starts_with(family))
}

/// Runs `LOLWUT`. The picture is the same for every value of the `VERSION` option.
fn lolwut(options: &[&[u8]], reply: &mut Encoder<'_>) -> Result<(), ErrorReply> {
    const BIRD: &str = "   ,#.\n <(o#)\n  (  \\\\__\n   `--,--'\n ----^^----\n";
    if let [option, version, ..] = options
        && option.eq_ignore_ascii_case(b"VERSION")
    {
        parse_integer(version)?;
    }
    let text = format!("{BIRD}Chickadee {CHICKADEE_VERSION}, Redis ver. {REDIS_VERSION}\n");
    reply.verbatim(*b"txt", text);
    Ok(())
}

fn time(context: &CommandContext<'_>, reply: &mut Encoder<'_>) {
    let now = context.server.clock.wall_micros();
    reply.array(2);
    reply.bulk(itoa::Buffer::new().format(now / 1_000_000));
    reply.bulk(itoa::Buffer::new().format(now % 1_000_000));
}
