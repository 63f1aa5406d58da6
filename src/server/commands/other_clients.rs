//! The commands that act on other clients: `CLIENT LIST`, `KILL`, `UNBLOCK`, `PAUSE` and `UNPAUSE`,
//! and `MONITOR`.
//!
//! On the client port the cluster appears as one server, so they cover the clients of all nodes.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::resp::Encoder;
use chickadee_base::types::Instant;
use chickadee_cluster::{ClientAnswer, ClientRequest, RemoteClients, await_notifications};
use chickadee_command::number::parse_integer;
use chickadee_command::visibility::Visibility;
use chickadee_command::{CommandSpec, Id};
use chickadee_pubsub::{Channels, Mail, Mailbox};
use chickadee_system::runtime::tasks::BoxFuture;
use futures_util::FutureExt;
use futures_util::future::OptionFuture;

use crate::Server;
use crate::auth::acl::Users;
use crate::clients::remote_monitor::MonitorFeed;
use crate::clients::{Client, UnblockMode};
use crate::commands::context::{
    AfterCommand, CommandContext, ErrorReply, SYNTAX, check_reply_size,
};
use crate::commands::subscribe::{self, mailbox_of};
use crate::commands::{acl, all_nodes, pause};

const NO_SUCH_CLIENT: &str = "ERR No such client";

/// Starts a command that concerns the clients of other nodes, and returns the future of its reply.
/// Returns `None` if this node answers alone, which it also does for invalid arguments.
pub(crate) fn start_everywhere(
    spec: &CommandSpec,
    args: &[&[u8]],
    context: &mut CommandContext<'_>,
) -> Option<(BoxFuture<'static, Bytes>, AfterCommand)> {
    let remote = all_nodes::other_nodes(context)?;
    let reply: BoxFuture<'static, Bytes> = match (spec.id, args.get(2..).unwrap_or_default()) {
        (Id::ClientKill, filter) => return kill_everywhere(filter, remote, context),
        (Id::ClientList, filter) => {
            let own = list(filter, context.server).ok()?.lines;
            gather(ClientRequest::List(owned(filter)), Some(own), remote, context)
        }
        (Id::ClientUnblock, args) => {
            let (id, _) = parse_unblock(args).ok()?;
            if context.server.clients.get(id).is_some() {
                return None;
            }
            gather(ClientRequest::Unblock(owned(args)), None, remote, context)
        }
        (Id::ClientPause, [span, mode @ ..]) if mode.len() <= 1 => {
            pause::begin_everywhere(pause::parse(span, mode.first()).ok()?, remote, context)
        }
        (Id::ClientUnpause, _) => {
            context.server.pause.end();
            Box::pin(pause::end_at_others(remote))
        }
        (Id::Monitor, _) if context.session.monitor.is_none() => {
            let mailbox = start_monitor(context);
            let monitors = Arc::clone(&context.server.monitors);
            Box::pin(MonitorFeed { remote, monitors, mailbox }.start())
        }
        _ => return None,
    };
    Some((reply, AfterCommand::Continue))
}

fn owned(args: &[&[u8]]) -> Vec<Bytes> {
    args.iter().map(|arg| Bytes::copy_from_slice(arg)).collect()
}

/// Registers the client as a monitor of this node, unless it is one. Returns its mailbox.
pub(super) fn start_monitor(context: &mut CommandContext<'_>) -> Arc<Mailbox> {
    let mailbox = subscribe::mailbox(context);
    let monitors = &context.server.monitors;
    context.session.monitor.get_or_insert_with(|| monitors.add(Arc::clone(&mailbox)));
    mailbox
}

/// Starts `CLIENT KILL`, unless it names one client of this node.
fn kill_everywhere(
    args: &[&[u8]],
    remote: RemoteClients,
    context: &CommandContext<'_>,
) -> Option<(BoxFuture<'static, Bytes>, AfterCommand)> {
    let CommandContext { server, client, .. } = *context;
    let filter = parse_kill(args).ok()?;
    let unknown_user = filter.unknown_user(&server.live().users);
    if filter.id.is_none() && filter.from.is_none() {
        let (killed, after) = filter.close(server, client.id());
        let reply = all_nodes::kill_clients(remote, owned(args), killed, unknown_user);
        return Some((Box::pin(reply), after));
    }
    if unknown_user.is_some() || !filter.find(server, client.id()).is_empty() {
        return None;
    }
    let count = gather(ClientRequest::Kill(owned(args)), None, remote, context);
    let is_short_form = args.len() == 1;
    let reply = count.map(move |count| match &*count {
        _ if !is_short_form => count,
        b":0\r\n" => all_nodes::error_reply(NO_SUCH_CLIENT),
        _ => Bytes::from_static(b"+OK\r\n"),
    });
    Some((Box::pin(reply), AfterCommand::Continue))
}

/// Sends a request to the nodes that answer. The reply has their lines after `own_lines`, if those
/// are given, and else the number of clients that they found.
fn gather(
    request: ClientRequest,
    own_lines: Option<String>,
    remote: RemoteClients,
    context: &CommandContext<'_>,
) -> BoxFuture<'static, Bytes> {
    let reply_limit = context.reply_limit;
    let proto = context.session.proto;
    let reply = async move {
        let answers = remote.ask_all(&request).await.into_iter();
        let mut out = Vec::new();
        let mut reply = Encoder::within(&mut out, proto, reply_limit);
        match own_lines {
            Some(own) => reply.verbatim(*b"txt", answers.fold(own, |all, (_, it)| all + &it.lines)),
            None => reply.count(answers.map(|(_, it)| it.count).sum()),
        }
        if let Err(error) = check_reply_size(&mut reply) {
            error.encode(&mut reply);
        }
        Bytes::from(out)
    };
    Box::pin(reply)
}

impl Server {
    /// Answers another node's request about this node's clients.
    pub fn answer_peer(
        self: &Arc<Self>,
        request: &ClientRequest,
        channels: &Channels,
    ) -> BoxFuture<'static, ClientAnswer> {
        fn borrowed(args: &[Bytes]) -> Vec<&[u8]> {
            args.iter().map(|arg| &**arg).collect()
        }
        let counted = |count| ClientAnswer { count, ..ClientAnswer::default() };
        let answer = match request {
            ClientRequest::List(args) => list(&borrowed(args), self),
            ClientRequest::Unblock(args) => unblock(&borrowed(args), self).map(counted),
            ClientRequest::Kill(args) => {
                parse_kill(&borrowed(args)).map(|filter| counted(filter.close(self, 0).0))
            }
            ClientRequest::LoadUsers => return Box::pin(acl::load_for_peer(Arc::clone(self))),
            ClientRequest::Pause(spans) => return self.begin_shared_pause(*spans),
            ClientRequest::Unpause => {
                self.pause.end();
                Ok(counted(1))
            }
            ClientRequest::Monitor { client, visibility } => {
                Ok(match self.monitors.fetch(*client, Visibility::decode(visibility)) {
                    Mail::Messages(lines) => {
                        let lines = String::from_utf8_lossy(&lines.concat()).into_owned();
                        ClientAnswer { lines, ..counted(0) }
                    }
                    Mail::Lost => counted(1),
                })
            }
            ClientRequest::AwaitNotifications => {
                let reading = OptionFuture::from(await_notifications(channels));
                return Box::pin(reading.map(|_| ClientAnswer::default()));
            }
            ClientRequest::SlowLog(count) => {
                Ok(ClientAnswer { slow: self.slow_commands(*count), ..counted(0) })
            }
            ClientRequest::Invalidate { client, messages } => {
                let Some(client) = self.clients.get(*client) else {
                    return Box::pin(ready(counted(0)));
                };
                channels.add_redirect_target(mailbox_of(&client, self));
                for keys in messages {
                    channels.receive_redirected(mailbox_of(&client, self), keys.as_deref());
                }
                Ok(counted(1))
            }
        };
        // The sender has checked the arguments.
        Box::pin(ready(answer.unwrap_or_default()))
    }
}

/// Runs `CLIENT UNBLOCK` at this node, and returns the number of unblocked clients.
pub(super) fn unblock(args: &[&[u8]], server: &Server) -> Result<usize, ErrorReply> {
    let (id, how) = parse_unblock(args)?;
    Ok(usize::from(server.clients.get(id).is_some_and(|client| client.unblock(how))))
}

fn parse_unblock(args: &[&[u8]]) -> Result<(u64, UnblockMode), ErrorReply> {
    let ([id] | [id, _]) = args else { return Err(SYNTAX) };
    let how = parse_unblock_mode(args.get(1))?;
    Ok((u64::try_from(parse_integer(id)?).unwrap_or_default(), how))
}

/// Parses the mode of `CLIENT UNBLOCK`.
fn parse_unblock_mode(how: Option<&&[u8]>) -> Result<UnblockMode, ErrorReply> {
    match how.map(|how| how.to_ascii_lowercase()).as_deref() {
        None | Some(b"timeout") => Ok(UnblockMode::Timeout),
        Some(b"error") => Ok(UnblockMode::WithError),
        Some(_) => Err(ErrorReply::Fixed("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")),
    }
}

fn client_id(text: &[u8]) -> Option<u64> {
    parse_integer(text).ok().and_then(|id| u64::try_from(id).ok()).filter(|id| *id > 0)
}

/// The client types that `CLIENT LIST` and `CLIENT KILL` distinguish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClientType {
    Normal,
    /// A client with a subscription.
    PubSub,
    /// Redis's types `master` and `replica`. They match no client, because peers do not connect as
    /// clients.
    Replication,
}

impl ClientType {
    fn named(name: &[u8]) -> Result<Self, ErrorReply> {
        match name.to_ascii_lowercase().as_slice() {
            b"normal" => Ok(Self::Normal),
            b"pubsub" => Ok(Self::PubSub),
            b"master" | b"replica" | b"slave" => Ok(Self::Replication),
            _ => Err(ErrorReply::Text([&b"ERR Unknown client type '"[..], name, b"'"].concat())),
        }
    }

    fn of(client: &Client) -> Self {
        if client.is_subscribed() { Self::PubSub } else { Self::Normal }
    }
}

/// Runs `CLIENT LIST` at this node.
pub(super) fn list(filter: &[&[u8]], server: &Server) -> Result<ClientAnswer, ErrorReply> {
    let all = server.clients.staying();
    let chosen: Vec<_> = match filter {
        [] => all,
        [name, kind] if name.eq_ignore_ascii_case(b"TYPE") => {
            let kind = ClientType::named(kind)?;
            all.into_iter().filter(|client| ClientType::of(client) == kind).collect()
        }
        [name, ids @ ..] if name.eq_ignore_ascii_case(b"ID") && !ids.is_empty() => {
            let ids: Option<Vec<u64>> = ids.iter().map(|id| client_id(id)).collect();
            let ids = ids.ok_or(ErrorReply::Fixed("ERR Invalid client ID"))?;
            all.into_iter().filter(|client| ids.contains(&client.id())).collect()
        }
        _ => return Err(SYNTAX),
    };
    let now = server.clock.now();
    let lines: String = chosen.iter().map(|client| client.line(now) + "\n").collect();
    Ok(ClientAnswer { count: chosen.len(), lines, ..ClientAnswer::default() })
}

/// The filter of `CLIENT KILL`.
#[derive(Default)]
struct KillFilter<'a> {
    id: Option<u64>,
    from: Option<&'a [u8]>,
    to: Option<&'a [u8]>,
    user: Option<&'a [u8]>,
    kind: Option<ClientType>,
    /// The minimum age of a matching connection.
    age: Option<Duration>,
    skip_me: bool,
}

impl KillFilter<'_> {
    /// Returns the error for a user that is not among `users`.
    fn unknown_user(&self, users: &Users) -> Option<Vec<u8>> {
        let name = self.user?;
        let is_known = str::from_utf8(name).is_ok_and(|name| users.get(name).is_some());
        (!is_known).then(|| [&b"ERR No such user '"[..], name, b"'"].concat())
    }

    /// Returns the matching clients of this node. `me` is the client that has sent the command.
    fn find(&self, server: &Server, me: u64) -> Vec<Arc<Client>> {
        let now = server.clock.now();
        let mut clients = server.clients.staying();
        clients.retain(|client| self.matches(client, me, now));
        clients
    }

    /// Closes the matching clients but `me`. Returns the number of matches, and the action of `me`.
    fn close(&self, server: &Server, me: u64) -> (usize, AfterCommand) {
        let clients = self.find(server, me);
        clients.iter().filter(|client| client.id() != me).for_each(|client| client.close());
        let is_killed = clients.iter().any(|client| client.id() == me);
        (clients.len(), if is_killed { AfterCommand::Close } else { AfterCommand::Continue })
    }

    fn matches(&self, client: &Client, me: u64, now: Instant) -> bool {
        let is = |address: &[u8], real: String| real.as_bytes() == address;
        !(self.kind.is_some_and(|kind| kind != ClientType::of(client))
            || self.skip_me && client.id() == me
            || self.id.is_some_and(|id| id != client.id())
            || self.age.is_some_and(|age| client.age(now) < age)
            || self.user.is_some_and(|name| client.info().user_name().as_bytes() != name)
            || self.from.is_some_and(|from| !is(from, client.endpoints().remote()))
            || self.to.is_some_and(|to| !is(to, client.endpoints().local())))
    }
}

fn parse_max_age(seconds: &[u8]) -> Result<Duration, ErrorReply> {
    match parse_integer(seconds) {
        Ok(seconds @ 1..) => Ok(Duration::from_secs(seconds.unsigned_abs())),
        Ok(_) => Err(ErrorReply::Fixed("ERR maxage should be greater than 0")),
        Err(_) => Err(ErrorReply::Fixed("ERR maxage is not an integer or out of range")),
    }
}

fn parse_kill<'a>(filter: &[&'a [u8]]) -> Result<KillFilter<'a>, ErrorReply> {
    if let [address] = filter {
        return Ok(KillFilter { from: Some(address), ..KillFilter::default() });
    }
    let mut victims = KillFilter { skip_me: true, ..KillFilter::default() };
    for pair in filter.chunks(2) {
        let [name, value] = pair else { return Err(SYNTAX) };
        match name.to_ascii_lowercase().as_slice() {
            b"id" => {
                let id = client_id(value);
                let refusal = ErrorReply::Fixed("ERR client-id should be greater than 0");
                victims.id = Some(id.ok_or(refusal)?);
            }
            b"addr" => victims.from = Some(value),
            b"laddr" => victims.to = Some(value),
            b"type" => victims.kind = Some(ClientType::named(value)?),
            b"user" => victims.user = Some(value),
            b"maxage" => victims.age = Some(parse_max_age(value)?),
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

/// Runs `CLIENT KILL` at this node.
pub(super) fn kill(
    filter: &[&[u8]],
    context: &CommandContext<'_>,
    reply: &mut Encoder<'_>,
) -> Result<AfterCommand, ErrorReply> {
    let one = matches!(filter, [_]);
    let victims = parse_kill(filter)?;
    if let Some(error) = victims.unknown_user(&context.server.live().users) {
        return Err(ErrorReply::Text(error));
    }
    let (killed, after) = victims.close(context.server, context.client.id());
    match (one, killed) {
        (true, 0) => return Err(ErrorReply::Fixed(NO_SUCH_CLIENT)),
        (true, _) => reply.ok(),
        (false, count) => reply.count(count),
    }
    Ok(after)
}
