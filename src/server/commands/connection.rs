//! Commands about the connection itself.

use std::time::Duration;

use crate::audit;
use crate::command::REDIS_VERSION;
use crate::command::number::parse_integer;
use crate::command::{CommandError, Id, Row};
use crate::limits;
use crate::resp::{Encoder, Proto, errors};
use crate::server::CHICKADEE_VERSION;
use crate::server::auth::acl::{DEFAULT, Users};
use crate::server::clients::{Client, Listening, Unblocked};
use crate::server::commands::context::{After, Context, Refusal, SYNTAX, mode, on_or_off, whole};
use crate::server::commands::help::help;
use crate::server::commands::{maintenance, subscribe, tracking};
use crate::server::session::{Answers, Session};
use crate::types::{Db, Instant};

const BAD_NAME: Refusal =
    Refusal::Fixed("ERR Client names cannot contain spaces, newlines or special characters.");

// RENAME Done HandlerResult
type Done = Result<After, Refusal>;

/// Runs a command about the connection and appends its reply.
pub(in crate::server) fn run(
    row: &Row,
    args: &[&[u8]],
    context: &mut Context<'_>,
    out: &mut Vec<u8>,
) -> After {
    // `HELLO` replies in the requested protocol. All errors use the previous one.
    let proto = context.session.proto;
    match execute(row, args, context, out) {
        Ok(after) => after,
        Err(refusal) => {
            refusal.encode(&mut Encoder::new(out, proto));
            if matches!(refusal, Refusal::Guess) { After::CloseSlowly } else { After::Continue }
        }
    }
}

fn execute(row: &Row, args: &[&[u8]], context: &mut Context<'_>, out: &mut Vec<u8>) -> Done {
    let mut reply = Encoder::within(out, context.session.proto, context.room);
    match (row.id, args) {
        (Id::Ping, [_, message @ ..]) if context.session.only_listens() => {
            reply.array(2);
            reply.bulk("pong");
            reply.bulk(message.first().copied().unwrap_or_default());
            whole(&mut reply)?;
        }
        (Id::Ping, [_]) => reply.simple("PONG"),
        (Id::Ping | Id::Echo, [_, message]) => {
            reply.bulk(message);
            whole(&mut reply)?;
        }
        (Id::Wait, [_, count, timeout]) => reply.count(copies(count, timeout, context)?),
        (Id::Select, [_, number]) => select(number, context, &mut reply)?,
        (Id::Auth, [_, credentials @ ..]) => auth(credentials, context, &mut reply)?,
        (Id::Hello, _) => hello(args, context, out)?,
        (Id::Quit, _) => {
            reply.ok();
            return Ok(After::Close);
        }
        (Id::Reset, _) => {
            reset(context);
            Encoder::new(out, Proto::Resp2).simple("RESET");
        }
        (Id::ReadOnly | Id::ReadWrite, _) => {
            context.session.reads_replicas = row.id == Id::ReadOnly;
            reply.ok();
        }
        (Id::Asking, _) => reply.ok(),
        (Id::Monitor, _) => {
            look_on(context);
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
            subscribe::run(row, names, context, &mut reply)?;
            if whole(&mut reply).is_err() {
                return Ok(After::Close);
            }
        }
        (Id::Client, [_, sub, ..]) => {
            let text = errors::unknown_subcommand(row.name, sub);
            return Err(Refusal::Text(text));
        }
        _ if row.name.starts_with("client|") => {
            let after = client(row, args, context, &mut reply)?;
            return whole(&mut reply).map(|()| after);
        }
        _ => return Err(CommandError::WrongArity(row.name).into()),
    }
    Ok(After::Continue)
}

fn select(
    number: &[u8],
    context: &mut Context<'_>,
    reply: &mut Encoder<'_>,
) -> Result<(), Refusal> {
    let number = parse_integer(number)?;
    let db = u8::try_from(number).ok().and_then(Db::new);
    let db = db.ok_or(Refusal::Fixed("ERR DB index is out of range"))?;
    context.session.db = db;
    context.client.show(|shown| shown.db = db);
    reply.ok();
    Ok(())
}

fn auth(
    credentials: &[&[u8]],
    context: &mut Context<'_>,
    reply: &mut Encoder<'_>,
) -> Result<(), Refusal> {
    match credentials {
        [_password] if context.server.live().users.default_user().is_open() => {
            return Err(Refusal::Fixed(errors::AUTH_WITHOUT_PASSWORD));
        }
        [password] => log_in(DEFAULT.as_bytes(), password, context)?,
        [user, password] => log_in(user, password, context)?,
        _ => return Err(SYNTAX),
    }
    reply.ok();
    Ok(())
}

fn log_in(user: &[u8], password: &[u8], context: &mut Context<'_>) -> Result<(), Refusal> {
    let live = context.server.live();
    let Some(user) = live.users.log_in(user, password) else {
        let is_guess = context.server.refuse_login(context.client, user);
        return Err(if is_guess { Refusal::Guess } else { Refusal::Fixed(errors::WRONGPASS) });
    };
    let from = context.client.from();
    let name = user.name();
    tracing::debug!(target: audit::TARGET, %from, user = name, "client logged in");
    context.session.become_user(user, &live);
    context.client.show(|shown| shown.user = Some(user.name().to_owned()));
    Ok(())
}

fn hello(args: &[&[u8]], context: &mut Context<'_>, out: &mut Vec<u8>) -> Result<(), Refusal> {
    let mut proto = context.session.proto;
    let mut options: &[&[u8]] = &[];
    if let [_, version, rest @ ..] = args {
        let number = parse_integer(version).map_err(|_| {
            Refusal::Fixed("ERR Protocol version is not an integer or out of range")
        })?;
        let known = u8::try_from(number).ok().and_then(Proto::new);
        proto = known.ok_or(Refusal::Fixed(errors::NOPROTO))?;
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
                return Err(Refusal::Text(text));
            }
        };
    }
    if let Some((user, password)) = credentials {
        log_in(user, password, context)?;
    }
    if !context.session.authenticated {
        return Err(Refusal::Fixed(errors::HELLO_NOAUTH));
    }
    if let Some(name) = name {
        context.client.show(|shown| shown.name = name);
    }
    subscribe::put_mail(context.session, &mut Encoder::new(out, context.session.proto));
    context.session.proto = proto;
    // In RESP3 another client may redirect its invalidations here at any time.
    if proto == Proto::Resp3 || context.session.mailbox.is_some() {
        subscribe::mailbox(context).set_proto(proto);
    }
    context.client.show(|shown| shown.proto = proto);
    introduce(context, &mut Encoder::new(out, proto));
    Ok(())
}

/// Writes the server description that `HELLO` returns.
// RENAME introduce write_hello
fn introduce(context: &Context<'_>, reply: &mut Encoder<'_>) {
    let id = i64::try_from(context.client.id()).unwrap_or(i64::MAX);
    let proto = context.session.proto;
    reply.map(8);
    for (field, value) in [("server", "redis"), ("version", REDIS_VERSION)] {
        reply.bulk(field);
        reply.bulk(value);
    }
    for (field, value) in [("proto", i64::from(proto.number())), ("id", id)] {
        reply.bulk(field);
        reply.integer(value);
    }
    let mode = mode(context.port);
    for (field, value) in [("mode", mode), ("role", "master")] {
        reply.bulk(field);
        reply.bulk(value);
    }
    reply.bulk("modules");
    reply.array(0);
    reply.bulk("chickadee_version");
    reply.bulk(CHICKADEE_VERSION);
}

/// Registers the client as a monitor, unless it is one already.
// RENAME look_on start_monitor
fn look_on(context: &mut Context<'_>) {
    let mailbox = subscribe::mailbox(context);
    let monitors = &context.server.monitors;
    context.session.looks_on.get_or_insert_with(|| monitors.add(mailbox));
}

fn reset(context: &mut Context<'_>) {
    *context.client.listening() = Listening::default();
    let mailbox = context.session.mailbox.take();
    *context.session = Session::new(&context.server.live());
    if let Some(mailbox) = mailbox {
        mailbox.reset();
    }
    let user = context.session.authenticated.then(|| DEFAULT.to_owned());
    context.client.show(|shown| {
        shown.user = user;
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

/// Returns the reply to `WAIT`. It never blocks, because writes are acknowledged before they are
/// answered.
// RENAME copies wait
fn copies(count: &[u8], timeout: &[u8], context: &Context<'_>) -> Result<usize, Refusal> {
    parse_integer(count)?;
    match parse_integer(timeout) {
        Ok(0..) => Ok(context.backend.other_copies()),
        Ok(_) => Err(Refusal::Fixed("ERR timeout is negative")),
        Err(_) => Err(Refusal::Fixed("ERR timeout is not an integer or out of range")),
    }
}

fn client(row: &Row, args: &[&[u8]], context: &mut Context<'_>, reply: &mut Encoder<'_>) -> Done {
    let now = context.server.clock.now();
    match (row.id, args.get(2..).unwrap_or_default()) {
        (Id::ClientId, _) => reply.integer(i64::try_from(context.client.id()).unwrap_or(i64::MAX)),
        (Id::ClientGetName, _) => {
            let name = context.client.shown().name;
            reply.optional(Some(&*name).filter(|name| !name.is_empty()));
        }
        (Id::ClientInfo, _) => reply.verbatim(*b"txt", context.client.line(now) + "\n"),
        (Id::ClientList, filter) => list(filter, context, reply)?,
        (Id::ClientKill, filter) => return kill(filter, context, reply),
        (Id::ClientReply, [mode]) => return answers(mode, context, reply),
        (Id::ClientPause | Id::ClientUnblock, [_, _, _, ..]) => {
            let text = errors::wrong_subcommand_arguments("client", args[1]);
            return Err(Refusal::Text(text));
        }
        (Id::ClientGetRedir, _) => reply.integer(tracking::redirect(context)),
        (Id::ClientTrackingInfo, _) => tracking::describe(context, reply),
        (Id::ClientUnblock, [id, how @ ..]) => {
            let how = unblocked(how.first())?;
            let id = u64::try_from(parse_integer(id)?).unwrap_or_default();
            let clients = context.server.clients.all();
            let client = clients.iter().find(|client| client.id() == id);
            reply.integer(i64::from(client.is_some_and(|client| client.unblock(how))));
        }
        (Id::ClientHelp, _) => help("client", reply),
        (_, args) => {
            set_client(row, args, context)?;
            reply.ok();
        }
    }
    Ok(After::Continue)
}

/// Runs a subcommand of `CLIENT` that changes state and replies `OK`.
fn set_client(row: &Row, args: &[&[u8]], context: &mut Context<'_>) -> Result<(), Refusal> {
    match (row.id, args) {
        (Id::ClientSetName, [name]) => {
            let name = valid_name(name).ok_or(BAD_NAME)?;
            context.client.show(|shown| shown.name = name);
        }
        (Id::ClientSetInfo, [field, value]) => set_info(field, value, context)?,
        (Id::ClientNoEvict, [switch]) => context.client.spare(on_or_off(switch)?),
        (Id::ClientNoTouch, [switch]) => {
            on_or_off(switch)?;
        }
        (Id::ClientPause, [span, mode @ ..]) => {
            let (end, writes_only) = pause(span, mode.first(), context.server.clock.now())?;
            context.server.pause.begin(end, writes_only);
        }
        (Id::ClientUnpause, _) => context.server.pause.end(),
        (Id::ClientTracking, [switch, options @ ..]) => tracking::switch(switch, options, context)?,
        (Id::ClientMaintNotifications, [switch, options @ ..]) => {
            maintenance::ask(switch, options, context)?;
        }
        (Id::ClientCaching, [answer]) => tracking::except(answer, context)?,
        _ => return Err(CommandError::WrongArity(row.name).into()),
    }
    Ok(())
}

/// Parses the mode of `CLIENT UNBLOCK`.
// RENAME unblocked parse_unblock_mode
fn unblocked(how: Option<&&[u8]>) -> Result<Unblocked, Refusal> {
    match how.map(|how| how.to_ascii_lowercase()).as_deref() {
        None | Some(b"timeout") => Ok(Unblocked::TimeIsOver),
        Some(b"error") => Ok(Unblocked::WithError),
        Some(_) => Err(Refusal::Fixed("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")),
    }
}

/// Parses `CLIENT PAUSE`. Returns the end of the pause, and whether it applies only to writes.
// RENAME pause parse_pause
fn pause(span: &[u8], mode: Option<&&[u8]>, now: Instant) -> Result<(Instant, bool), Refusal> {
    let is = |name: &str| mode.is_some_and(|mode| mode.eq_ignore_ascii_case(name.as_bytes()));
    let writes_only = is("WRITE");
    if mode.is_some() && !writes_only && !is("ALL") {
        return Err(Refusal::Fixed("ERR CLIENT PAUSE mode must be WRITE or ALL"));
    }
    let span = parse_integer(span)
        .map_err(|_| Refusal::Fixed("ERR timeout is not an integer or out of range"))?;
    let span = u64::try_from(span).map_err(|_| Refusal::Fixed("ERR timeout is negative"))?;
    Ok((now + Duration::from_millis(span), writes_only))
}

fn set_info(field: &[u8], value: &[u8], context: &Context<'_>) -> Result<(), Refusal> {
    let name = field.to_ascii_lowercase();
    if !matches!(name.as_slice(), b"lib-name" | b"lib-ver") {
        return Err(Refusal::Text([&b"ERR Unrecognized option '"[..], field, b"'"].concat()));
    }
    let refusal = || {
        let text =
            [&name, &b" cannot contain spaces, newlines or special characters."[..]].concat();
        Refusal::Text([b"ERR ", text.as_slice()].concat())
    };
    let value = valid_name(value).ok_or_else(refusal)?;
    context.client.show(|shown| match name.as_slice() {
        b"lib-name" => shown.library = value,
        _ => shown.library_version = value,
    });
    Ok(())
}

// RENAME answers set_reply_mode
fn answers(mode: &[u8], context: &mut Context<'_>, reply: &mut Encoder<'_>) -> Done {
    match mode.to_ascii_lowercase().as_slice() {
        b"on" => {
            context.session.answers = Answers::On;
            reply.ok();
            Ok(After::Continue)
        }
        b"off" => {
            context.session.answers = Answers::Off;
            Ok(After::Silent)
        }
        b"skip" => {
            if context.session.answers != Answers::Off {
                context.session.answers = Answers::SkipNext;
            }
            Ok(After::Silent)
        }
        _ => Err(SYNTAX),
    }
}

fn client_id(text: &[u8]) -> Option<u64> {
    parse_integer(text).ok().and_then(|id| u64::try_from(id).ok()).filter(|id| *id > 0)
}

/// The client types that `CLIENT LIST` and `CLIENT KILL` distinguish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
// RENAME Type ClientType
enum Type {
    Normal,
    /// A client with a subscription.
    PubSub,
    /// Replication links. They match nothing, because peers do not connect as clients.
    Replication,
}

impl Type {
    fn named(name: &[u8]) -> Result<Self, Refusal> {
        match name.to_ascii_lowercase().as_slice() {
            b"normal" => Ok(Self::Normal),
            b"pubsub" => Ok(Self::PubSub),
            b"master" | b"replica" | b"slave" => Ok(Self::Replication),
            _ => Err(Refusal::Text([&b"ERR Unknown client type '"[..], name, b"'"].concat())),
        }
    }

    fn of(client: &Client) -> Self {
        if client.is_listening() { Self::PubSub } else { Self::Normal }
    }
}

fn list(filter: &[&[u8]], context: &Context<'_>, reply: &mut Encoder<'_>) -> Result<(), Refusal> {
    let all = context.server.clients.all();
    let chosen: Vec<_> = match filter {
        [] => all,
        [name, kind] if name.eq_ignore_ascii_case(b"TYPE") => {
            let kind = Type::named(kind)?;
            all.into_iter().filter(|client| Type::of(client) == kind).collect()
        }
        [name, ids @ ..] if name.eq_ignore_ascii_case(b"ID") && !ids.is_empty() => {
            let ids: Option<Vec<u64>> = ids.iter().map(|id| client_id(id)).collect();
            let ids = ids.ok_or(Refusal::Fixed("ERR Invalid client ID"))?;
            all.into_iter().filter(|client| ids.contains(&client.id())).collect()
        }
        _ => return Err(SYNTAX),
    };
    let now = context.server.clock.now();
    let lines: String = chosen.iter().map(|client| client.line(now) + "\n").collect();
    reply.verbatim(*b"txt", lines);
    Ok(())
}

/// The filter of `CLIENT KILL`.
#[derive(Default)]
// RENAME Victims KillFilter
struct Victims<'a> {
    id: Option<u64>,
    from: Option<&'a [u8]>,
    to: Option<&'a [u8]>,
    user: Option<&'a [u8]>,
    kind: Option<Type>,
    skip_me: bool,
}

impl Victims<'_> {
    // RENAME include matches
    fn include(&self, client: &Client, me: u64) -> bool {
        let is = |address: &[u8], real: String| real.as_bytes() == address;
        !(self.kind.is_some_and(|kind| kind != Type::of(client))
            || self.skip_me && client.id() == me
            || self.id.is_some_and(|id| id != client.id())
            || self.user.is_some_and(|name| client.shown().user_name().as_bytes() != name)
            || self.from.is_some_and(|from| !is(from, client.from().to_string()))
            || self.to.is_some_and(|to| !is(to, client.to().to_string())))
    }
}

// RENAME victims parse_kill_filter
fn victims<'a>(filter: &[&'a [u8]], users: &Users) -> Result<Victims<'a>, Refusal> {
    let mut victims = Victims { skip_me: true, ..Victims::default() };
    for pair in filter.chunks(2) {
        let [name, value] = pair else { return Err(SYNTAX) };
        match name.to_ascii_lowercase().as_slice() {
            b"id" => {
                let id = client_id(value);
                let refusal = Refusal::Fixed("ERR client-id should be greater than 0");
                victims.id = Some(id.ok_or(refusal)?);
            }
            b"addr" => victims.from = Some(value),
            b"laddr" => victims.to = Some(value),
            b"type" => victims.kind = Some(Type::named(value)?),
            b"user" => {
                let known = str::from_utf8(value).is_ok_and(|name| users.get(name).is_some());
                if !known {
                    return Err(Refusal::Text([&b"ERR No such user '"[..], value, b"'"].concat()));
                }
                victims.user = Some(value);
            }
            b"skipme" => {
                victims.skip_me = match value.to_ascii_lowercase().as_slice() {
                    b"yes" => true,
                    b"no" => false,
                    _ => return Err(SYNTAX),
                };
            }
            _ => return Err(SYNTAX),
        }
    }
    Ok(victims)
}

fn kill(filter: &[&[u8]], context: &Context<'_>, reply: &mut Encoder<'_>) -> Done {
    let one = matches!(filter, [_]);
    let victims = match filter {
        [address] => Victims { from: Some(address), ..Victims::default() },
        _ => victims(filter, &context.server.live().users)?,
    };
    let me = context.client.id();
    let mut killed = 0_usize;
    let mut after = After::Continue;
    for client in context.server.clients.all() {
        if !victims.include(&client, me) {
            continue;
        }
        killed = killed.saturating_add(1);
        if client.id() == me {
            after = After::Close;
        } else {
            client.close();
        }
    }
    match (one, killed) {
        (true, 0) => return Err(Refusal::Fixed("ERR No such client")),
        (true, _) => reply.ok(),
        (false, _) => reply.count(killed),
    }
    Ok(after)
}
