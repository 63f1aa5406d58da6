//! Commands about the connection itself.

use std::sync::Arc;

use chickadee_base::audit;
use chickadee_base::log;
use chickadee_base::resp::{Encoder, Proto, errors};
use chickadee_base::types::Db;
use chickadee_command::number::parse_integer;
use chickadee_command::{CommandError, CommandSpec, Id, REDIS_VERSION};

use crate::CHICKADEE_VERSION;
use crate::auth::acl::DEFAULT;
use crate::auth::permission::review_deliveries;
use crate::auth::refusals::{LoginAttempt, USERS_UNCONFIRMED};
use crate::clients::Subscriptions;
use crate::commands::context::{
    AfterCommand, CommandContext, ErrorReply, SYNTAX, check_reply_size, mode, on_or_off,
};
use crate::commands::help::help;
use crate::commands::{maintenance, other_clients, pause, subscribe, tracking};
use crate::limits;
use crate::session::{ReplyMode, Session};

const BAD_NAME: ErrorReply =
    ErrorReply::Fixed("ERR Client names cannot contain spaces, newlines or special characters.");

type HandlerResult = Result<AfterCommand, ErrorReply>;

/// Runs a command about the connection and appends its reply.
pub(crate) fn run(
    spec: &CommandSpec,
    args: &[&[u8]],
    context: &mut CommandContext<'_>,
    out: &mut Vec<u8>,
) -> AfterCommand {
    // `HELLO` replies in the requested protocol. An error is encoded in the protocol that the
    // connection had before the command.
    let proto = context.session.proto;
    match execute(spec, args, context, out) {
        Ok(after) => after,
        Err(refusal) => {
            refusal.encode(&mut Encoder::new(out, proto));
            if matches!(refusal, ErrorReply::Guess) {
                AfterCommand::CloseSlowly
            } else {
                AfterCommand::Continue
            }
        }
    }
}

fn execute(
    spec: &CommandSpec,
    args: &[&[u8]],
    context: &mut CommandContext<'_>,
    out: &mut Vec<u8>,
) -> HandlerResult {
    let mut reply = Encoder::within(out, context.session.proto, context.reply_limit);
    match (spec.id, args) {
        (Id::Ping, [_, message @ ..]) if context.session.is_pubsub_only() => {
            reply.array(2);
            reply.bulk("pong");
            reply.bulk(message.first().copied().unwrap_or_default());
            check_reply_size(&mut reply)?;
        }
        (Id::Ping, [_]) => reply.simple("PONG"),
        (Id::Ping | Id::Echo, [_, message]) => {
            reply.bulk(message);
            check_reply_size(&mut reply)?;
        }
        (Id::Wait, [_, count, timeout]) => reply.count(wait(count, timeout, context)?),
        (Id::WaitAof, [_, local, count, timeout]) => wait_aof([local, count, timeout], &mut reply)?,
        (Id::Select, [_, number]) => select(number, context, &mut reply)?,
        (Id::Auth, _) => auth(args, context, &mut reply)?,
        (Id::Hello, _) => hello(args, context, out)?,
        (Id::Quit, _) => {
            reply.ok();
            return Ok(AfterCommand::Close);
        }
        (Id::Reset, _) => {
            reset(context);
            Encoder::new(out, Proto::Resp2).simple("RESET");
        }
        (Id::ReadOnly | Id::ReadWrite, _) => {
            context.session.reads_replicas = spec.id == Id::ReadOnly;
            reply.ok();
        }
        (Id::Asking, _) => reply.ok(),
        (Id::Monitor, _) => {
            other_clients::start_monitor(context);
            reply.ok();
        }
        (
            Id::Subscribe
            | Id::Unsubscribe
            | Id::PSubscribe
            | Id::PUnsubscribe
            | Id::SSubscribe
            | Id::SUnsubscribe,
            [_, names @ ..],
        ) => {
            subscribe::run(spec, names, context, &mut reply)?;
            if check_reply_size(&mut reply).is_err() {
                return Ok(AfterCommand::Close);
            }
        }
        (Id::Client, [_, sub, ..]) => {
            let text = errors::unknown_subcommand(spec.name, sub);
            return Err(ErrorReply::Text(text));
        }
        _ if spec.name.starts_with("client|") => {
            let after = client(spec, args, context, &mut reply)?;
            return check_reply_size(&mut reply).map(|()| after);
        }
        _ => return Err(CommandError::WrongArity(spec.name).into()),
    }
    Ok(AfterCommand::Continue)
}

fn select(
    number: &[u8],
    context: &mut CommandContext<'_>,
    reply: &mut Encoder<'_>,
) -> Result<(), ErrorReply> {
    let db = context.backend.database(parse_integer(number)?)?;
    context.session.db = db;
    context.client.update_info(|shown| shown.db = db);
    reply.ok();
    Ok(())
}

fn auth(
    args: &[&[u8]],
    context: &mut CommandContext<'_>,
    reply: &mut Encoder<'_>,
) -> Result<(), ErrorReply> {
    match *args {
        [_, _password] if context.server.live().users.default_user().is_open() => {
            return Err(ErrorReply::Fixed(errors::AUTH_WITHOUT_PASSWORD));
        }
        [command, password] => {
            log_in(&LoginAttempt { command, user: DEFAULT.as_bytes(), password }, context)?;
        }
        [command, user, password] => log_in(&LoginAttempt { command, user, password }, context)?,
        _ => return Err(SYNTAX),
    }
    reply.ok();
    Ok(())
}

fn log_in(attempt: &LoginAttempt<'_>, context: &mut CommandContext<'_>) -> Result<(), ErrorReply> {
    let live = context.server.live();
    if live.users.is_undecided(attempt.user) {
        return Err(ErrorReply::Fixed(USERS_UNCONFIRMED));
    }
    let Some(user) = live.users.log_in(attempt.user, attempt.password) else {
        let is_guess = context.server.refuse_login(context.client, attempt);
        return Err(if is_guess {
            ErrorReply::Guess
        } else {
            ErrorReply::Fixed(errors::WRONGPASS)
        });
    };
    let from = context.client.endpoints().remote();
    let name = user.name();
    log::debug!(target: audit::TARGET, %from, user = name, "client logged in");
    let before = Arc::clone(&context.session.user);
    context.session.become_user(user, &live);
    context.client.update_info(|shown| shown.user = Some(user.name().to_owned()));
    context.client.update_visibility(context.server);
    review_deliveries(context.session, &before, context.client);
    Ok(())
}

fn hello(
    args: &[&[u8]],
    context: &mut CommandContext<'_>,
    out: &mut Vec<u8>,
) -> Result<(), ErrorReply> {
    let mut proto = context.session.proto;
    // The command line asks this before it sends a password.
    if matches!(args, [_, b"2", option] if option.eq_ignore_ascii_case(b"NODEID")) {
        Encoder::new(out, proto).bulk(context.backend.node_id().to_string());
        return Ok(());
    }
    let mut options: &[&[u8]] = &[];
    if let [_, version, rest @ ..] = args {
        let number = parse_integer(version).map_err(|_| {
            ErrorReply::Fixed("ERR Protocol version is not an integer or out of range")
        })?;
        let known = u8::try_from(number).ok().and_then(Proto::new);
        proto = known.ok_or(ErrorReply::Fixed(errors::NOPROTO))?;
        options = rest;
    }
    let mut credentials = None;
    let mut name = None;
    while let [option, rest @ ..] = options {
        options = match rest {
            [user, password, rest @ ..] if option.eq_ignore_ascii_case(b"AUTH") => {
                credentials = Some((*user, *password));
                rest
            }
            [given, rest @ ..] if option.eq_ignore_ascii_case(b"SETNAME") => {
                name = Some(valid_name(given).ok_or(BAD_NAME)?);
                rest
            }
            _ => {
                let text = [&b"ERR Syntax error in HELLO option '"[..], option, b"'"].concat();
                return Err(ErrorReply::Text(text));
            }
        };
    }
    if let Some((user, password)) = credentials {
        let command = args.first().copied().unwrap_or_default();
        log_in(&LoginAttempt { command, user, password }, context)?;
    }
    if !context.session.authenticated {
        return Err(ErrorReply::Fixed(errors::HELLO_NOAUTH));
    }
    if let Some(name) = name {
        context.client.update_info(|shown| shown.name = name);
    }
    subscribe::flush_messages(context.session, &mut Encoder::new(out, context.session.proto));
    context.session.proto = proto;
    // A RESP3 connection needs its mailbox (the queue of push messages) even without a
    // subscription: at any time, another client may name it in `CLIENT TRACKING ON REDIRECT`.
    if proto == Proto::Resp3 || context.session.mailbox.is_some() {
        subscribe::mailbox(context).set_proto(proto);
    }
    context.client.update_info(|shown| shown.proto = proto);
    write_hello(context, &mut Encoder::new(out, proto));
    Ok(())
}

/// Writes the server description that `HELLO` returns.
fn write_hello(context: &CommandContext<'_>, reply: &mut Encoder<'_>) {
    let id = i64::try_from(context.client.id()).unwrap_or(i64::MAX);
    let proto = context.session.proto;
    let is_sentinel = context.session.is_sentinel;
    let zone = context.backend.zone();
    reply.map(7 + usize::from(!is_sentinel) + usize::from(zone.is_some()));
    for (field, value) in [("server", "redis"), ("version", REDIS_VERSION)] {
        reply.bulk(field);
        reply.bulk(value);
    }
    for (field, value) in [("proto", i64::from(proto.number())), ("id", id)] {
        reply.bulk(field);
        reply.integer(value);
    }
    reply.bulk("mode");
    reply.bulk(mode(context));
    if !is_sentinel {
        reply.bulk("role");
        reply.bulk("master");
    }
    reply.bulk("modules");
    reply.array(0);
    if let Some(zone) = zone {
        reply.bulk("availability_zone");
        reply.bulk(zone);
    }
    reply.bulk("chickadee_version");
    reply.bulk(CHICKADEE_VERSION);
}

fn reset(context: &mut CommandContext<'_>) {
    *context.client.subscriptions() = Subscriptions::default();
    let mailbox = context.session.mailbox.take();
    *context.session = Session::new(&context.server.live());
    if let Some(mailbox) = mailbox {
        mailbox.reset();
    }
    let user = context.session.authenticated.then(|| DEFAULT.to_owned());
    context.client.update_info(|shown| {
        shown.user = user;
        shown.no_touch = false;
        shown.name = Vec::new();
        shown.db = Db::default();
        shown.proto = Proto::default();
    });
}

/// Returns a copy of the name if it is short enough and consists of printable ASCII without spaces.
fn valid_name(name: &[u8]) -> Option<Vec<u8>> {
    let printable = name.iter().all(|byte| (b'!'..=b'~').contains(byte));
    (printable && name.len() <= limits::CLIENT_NAME_MAX).then(|| name.to_vec())
}

/// Returns the reply to `WAIT`. It never blocks, because a client gets the reply to a write only
/// once the replicas that `cluster.acks` requires have acknowledged it, or none is left to wait
/// for.
fn wait(count: &[u8], timeout: &[u8], context: &CommandContext<'_>) -> Result<usize, ErrorReply> {
    parse_integer(count)?;
    check_timeout(timeout)?;
    Ok(context.backend.acked_replicas())
}

/// Runs `WAITAOF` like a Redis without an append-only file. No node has such a file, so there is
/// nothing to wait for.
fn wait_aof(args: [&[u8]; 3], reply: &mut Encoder<'_>) -> Result<(), ErrorReply> {
    let [local, replicas, timeout] = args;
    let local = parse_integer(local)?;
    if !(0..=1).contains(&local) {
        return Err(ErrorReply::Fixed("ERR value is out of range, value must between 0 and 1"));
    }
    if !matches!(parse_integer(replicas), Ok(0..)) {
        return Err(ErrorReply::Fixed("ERR value is out of range, must be positive"));
    }
    check_timeout(timeout)?;
    if local == 1 {
        let text = "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.";
        return Err(ErrorReply::Fixed(text));
    }
    reply.array(2);
    reply.integer(0);
    reply.integer(0);
    Ok(())
}

fn check_timeout(timeout: &[u8]) -> Result<(), ErrorReply> {
    match parse_integer(timeout) {
        Ok(0..) => Ok(()),
        Ok(_) => Err(ErrorReply::Fixed("ERR timeout is negative")),
        Err(_) => Err(ErrorReply::Fixed("ERR timeout is not an integer or out of range")),
    }
}

fn client(
    spec: &CommandSpec,
    args: &[&[u8]],
    context: &mut CommandContext<'_>,
    reply: &mut Encoder<'_>,
) -> HandlerResult {
    let now = context.server.clock.now();
    match (spec.id, args.get(2..).unwrap_or_default()) {
        (Id::ClientId, _) => reply.integer(i64::try_from(context.client.id()).unwrap_or(i64::MAX)),
        (Id::ClientGetName, _) => {
            let name = context.client.info().name;
            reply.optional(Some(&*name).filter(|name| !name.is_empty()));
        }
        (Id::ClientInfo, _) => reply.verbatim(*b"txt", context.client.line(now) + "\n"),
        (Id::ClientList, filter) => {
            reply.verbatim(*b"txt", other_clients::list(filter, context.server)?.lines);
        }
        (Id::ClientKill, filter) => return other_clients::kill(filter, context, reply),
        (Id::ClientReply, [mode]) => return set_reply_mode(mode, context, reply),
        (Id::ClientPause | Id::ClientUnblock, [_, _, _, ..]) => {
            let text = errors::wrong_subcommand_arguments("client", args[1]);
            return Err(ErrorReply::Text(text));
        }
        (Id::ClientGetRedir, _) => reply.integer(tracking::redirect(context)),
        (Id::ClientTrackingInfo, _) => tracking::describe(context, reply),
        (Id::ClientUnblock, args) => reply.count(other_clients::unblock(args, context.server)?),
        (Id::ClientHelp, _) => help("client", reply),
        (_, args) => {
            set_client(spec, args, context)?;
            reply.ok();
        }
    }
    Ok(AfterCommand::Continue)
}

/// Runs a subcommand of `CLIENT` that changes state and replies `OK`.
fn set_client(
    spec: &CommandSpec,
    args: &[&[u8]],
    context: &mut CommandContext<'_>,
) -> Result<(), ErrorReply> {
    match (spec.id, args) {
        (Id::ClientSetName, [name]) => {
            let name = valid_name(name).ok_or(BAD_NAME)?;
            context.client.update_info(|shown| shown.name = name);
        }
        (Id::ClientSetInfo, [field, kind]) if field.eq_ignore_ascii_case(b"exported") => {
            context.server.note_export(kind);
        }
        (Id::ClientSetInfo, [field, value]) => set_info(field, value, context)?,
        (Id::ClientNoEvict, [switch]) => context.client.set_no_evict(on_or_off(switch)?),
        (Id::ClientNoTouch, [switch]) => {
            let no_touch = on_or_off(switch)?;
            context.client.update_info(|shown| shown.no_touch = no_touch);
        }
        (Id::ClientPause, [span, mode @ ..]) => {
            let spans = pause::parse(span, mode.first())?;
            context.server.pause.begin(spans, context.server.clock.now(), false);
        }
        (Id::ClientUnpause, _) => context.server.pause.end(),
        (Id::ClientTracking, [switch, options @ ..]) => tracking::switch(switch, options, context)?,
        (Id::ClientMaintNotifications, [switch, options @ ..]) => {
            maintenance::run(switch, options, context)?;
        }
        (Id::ClientCaching, [answer]) => tracking::caching(answer, context)?,
        _ => return Err(CommandError::WrongArity(spec.name).into()),
    }
    Ok(())
}

fn set_info(field: &[u8], value: &[u8], context: &CommandContext<'_>) -> Result<(), ErrorReply> {
    let name = field.to_ascii_lowercase();
    if !matches!(name.as_slice(), b"lib-name" | b"lib-ver") {
        return Err(ErrorReply::Text([&b"ERR Unrecognized option '"[..], field, b"'"].concat()));
    }
    let refusal = || {
        let text =
            [&name, &b" cannot contain spaces, newlines or special characters."[..]].concat();
        ErrorReply::Text([b"ERR ", text.as_slice()].concat())
    };
    let value = valid_name(value).ok_or_else(refusal)?;
    context.client.update_info(|shown| match name.as_slice() {
        b"lib-name" => shown.library = value,
        _ => shown.library_version = value,
    });
    Ok(())
}

fn set_reply_mode(
    mode: &[u8],
    context: &mut CommandContext<'_>,
    reply: &mut Encoder<'_>,
) -> HandlerResult {
    match mode.to_ascii_lowercase().as_slice() {
        b"on" => {
            context.session.reply_mode = ReplyMode::On;
            reply.ok();
            Ok(AfterCommand::Continue)
        }
        b"off" => {
            context.session.reply_mode = ReplyMode::Off;
            Ok(AfterCommand::Silent)
        }
        b"skip" => {
            if context.session.reply_mode != ReplyMode::Off {
                context.session.reply_mode = ReplyMode::SkipNext;
            }
            Ok(AfterCommand::Silent)
        }
        _ => Err(SYNTAX),
    }
}
