//! Commands about the node. Runs `CONFIG`, `TIME` and `ROLE`, and dispatches the others.

use crate::command::number::parse_integer;
use crate::command::{CommandError, CommandSpec, Id, REDIS_VERSION, glob};
use crate::resp::{Encoder, errors};
use crate::server::commands::context::{
    AfterCommand, CommandContext, ErrorReply, SYNTAX, check_reply_size,
};
use crate::server::commands::help::help;
use crate::server::commands::{acl, command_docs, diagnostics, info, sentinel, topology};
use crate::server::stats::StatsBaseline;
use crate::server::{CHICKADEE_VERSION, Port, slow_log};
use crate::types::{Db, Notices};

/// The error reply to `SWAPDB`.
const NO_SWAP: &str = "ERR SWAPDB is not supported, because every key would have to be rewritten: \
                       use MOVE, or have the clients SELECT the other database";

/// Runs a command about the node and appends its reply.
pub(in crate::server) fn run(
    row: &CommandSpec,
    args: &[&[u8]],
    context: &CommandContext<'_>,
    out: &mut Vec<u8>,
) -> AfterCommand {
    let mut reply = Encoder::within(out, context.session.proto, context.reply_limit);
    let done = if row.name.starts_with("sentinel") {
        sentinel::run(row, args, context, &mut reply)
    } else {
        execute(row, args, context, &mut reply).map(|()| AfterCommand::Continue)
    };
    check_reply_size(&mut reply).and(done).unwrap_or_else(|refusal| {
        refusal.encode(&mut reply);
        AfterCommand::Continue
    })
}

fn execute(
    row: &CommandSpec,
    args: &[&[u8]],
    context: &CommandContext<'_>,
    reply: &mut Encoder<'_>,
) -> Result<(), ErrorReply> {
    match (row.id, args) {
        (Id::Info, [_, sections @ ..]) => {
            reply.verbatim(*b"txt", info::info(sections, context));
            Ok(())
        }
        (Id::ConfigGet, [_, _, patterns @ ..]) => {
            glob::check_length(patterns)?;
            config_get(patterns, context, reply);
            Ok(())
        }
        (Id::ConfigSet, [_, _, pairs @ ..]) => {
            config_set(pairs, context)?;
            reply.ok();
            Ok(())
        }
        (Id::ConfigResetStat, _) => {
            let facts = context.backend.facts();
            context.server.stats().reset(StatsBaseline {
                hits: facts.hits,
                misses: facts.misses,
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
            // Report a master without replicas in the Redis sense.
            reply.array(3);
            reply.bulk("master");
            reply.integer(0);
            reply.array(0);
            Ok(())
        }
        _ if row.name.starts_with("cluster") => topology::run(row, args, context, reply),
        _ if row.last_name() == "help" => {
            help(row.name.split('|').next().unwrap_or_default(), reply);
            Ok(())
        }
        (Id::Config, [_, sub, ..]) => {
            Err(ErrorReply::Text(errors::unknown_subcommand(row.name, sub)))
        }
        _ if is_diagnostic(row) => diagnostics::run(row, args, context, reply),
        _ if row.name.starts_with("acl") => acl::run(row, args, context, reply),
        _ if row.name.starts_with("command") => command_docs::run(row, args, reply),
        _ => Err(CommandError::WrongArity(row.name).into()),
    }
}

/// Returns whether the command is handled by [`diagnostics`].
fn is_diagnostic(row: &CommandSpec) -> bool {
    let families = ["slowlog", "latency", "memory", "module", "lastsave"];
    families.iter().any(|family| row.name.starts_with(family))
}

/// Runs `LOLWUT`. Every version has the same picture.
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
    let now = context.server.clock.wall().0;
    reply.array(2);
    reply.bulk(itoa::Buffer::new().format(now / 1000));
    reply.bulk(itoa::Buffer::new().format(now % 1000 * 1000));
}

/// The parameter for keyspace notifications, which clients may change.
const NOTICES: &str = "notify-keyspace-events";

/// The parameters of the slow log, which clients may change too.
const SLOWER_THAN: &str = "slowlog-log-slower-than";
const SLOW_ENTRIES: &str = "slowlog-max-len";

/// Runs `CONFIG SET`. Setting a read-only parameter to its current value succeeds.
fn config_set(pairs: &[&[u8]], context: &CommandContext<'_>) -> Result<(), ErrorReply> {
    let known = parameters(context);
    let mut notices = None;
    let (mut above, mut entries) = context.server.slow.parameters();
    for pair in pairs.chunks(2) {
        let [name, value] = pair else { return Err(SYNTAX) };
        let found = known.iter().find(|(known, _)| name.eq_ignore_ascii_case(known.as_bytes()));
        let refused = |why: &str| {
            let text = "ERR CONFIG SET failed (possibly related to argument '";
            ErrorReply::Text([text.as_bytes(), name, b"') - ", why.as_bytes()].concat())
        };
        match found {
            None => {
                let text = "ERR Unknown option or number of arguments for CONFIG SET - '";
                return Err(ErrorReply::Text([text.as_bytes(), name, b"'"].concat()));
            }
            Some((NOTICES, _)) => {
                let read = str::from_utf8(value).ok().and_then(Notices::parse);
                let why = "Invalid event class character. Use 'Ag$lshzxeKEtd'.";
                notices = Some(read.ok_or_else(|| refused(why))?);
            }
            Some((SLOWER_THAN, _)) => {
                let micros = parse_integer(value).ok().filter(|micros| *micros >= -1);
                above = micros.ok_or_else(|| refused("argument must be -1 or more"))?;
            }
            Some((SLOW_ENTRIES, _)) => {
                let count = parse_integer(value).ok().and_then(|it| usize::try_from(it).ok());
                let count = count.filter(|count| *count <= slow_log::ENTRIES_MAX);
                entries = count.ok_or_else(|| refused("argument must be 0 to 10000"))?;
            }
            Some((_, present)) if present.as_bytes() == *value => {}
            Some(_) => return Err(refused("it is changed in the settings of the node")),
        }
    }
    context.server.slow.set_threshold(above);
    context.server.slow.set_max_len(entries);
    if let Some(notices) = notices {
        context.backend.channels().set_notices(notices);
    }
    Ok(())
}

/// Returns every supported parameter with its value.
fn parameters(context: &CommandContext<'_>) -> Vec<(&'static str, String)> {
    let facts = context.backend.facts();
    let live = context.server.live();
    let config = &live.config;
    let (slower_than, slow_entries) = context.server.slow.parameters();
    vec![
        ("appendonly", "no".to_owned()),
        ("bind", context.client.to().ip().to_string()),
        ("cluster-enabled", if context.port == Port::Cluster { "yes" } else { "no" }.to_owned()),
        ("databases", Db::COUNT.to_string()),
        ("latency-monitor-threshold", "0".to_owned()),
        ("maxclients", config.max_clients.to_string()),
        ("maxmemory", facts.memory_limit.0.to_string()),
        ("maxmemory-policy", info::policy(facts.memory_policy).to_owned()),
        (NOTICES, context.backend.channels().notices().to_string()),
        ("port", context.client.to().port().to_string()),
        ("proto-max-bulk-len", config.max_value_size.0.to_string()),
        ("replica-read-only", "yes".to_owned()),
        ("save", String::new()),
        ("slave-read-only", "yes".to_owned()),
        (SLOWER_THAN, slower_than.to_string()),
        (SLOW_ENTRIES, slow_entries.to_string()),
        ("tcp-keepalive", config.tcp_keepalive.as_secs().to_string()),
        ("timeout", config.idle_timeout.as_secs().to_string()),
    ]
}

fn config_get(patterns: &[&[u8]], context: &CommandContext<'_>, reply: &mut Encoder<'_>) {
    let patterns: Vec<Vec<u8>> = patterns.iter().map(|text| text.to_ascii_lowercase()).collect();
    let asked = |name: &str| patterns.iter().any(|text| glob::matches(text, name.as_bytes()));
    let found: Vec<(&str, String)> =
        parameters(context).into_iter().filter(|(name, _)| asked(name)).collect();
    reply.map(found.len());
    for (name, value) in found {
        reply.bulk(name);
        reply.bulk(value);
    }
}
