//! `SENTINEL`: the master and the other sentinels, in the format of Redis Sentinel.
//!
//! No replicas are listed, because clients expect `ROLE` to return `slave` at a listed replica, and
//! every node presents itself as a master.
//!
//! Redis Insight is recognised by its client name, and refused.

use std::fmt::Write as _;

use chickadee_base::log;
use chickadee_base::resp::{Encoder, errors};
use chickadee_base::types::{HostPort, NodeId};
use chickadee_command::{CommandError, CommandSpec, Flags, Id};
use chickadee_system::runtime::tasks::{BoxFuture, lock};

use crate::clients::Client;
use crate::commands::context::{AfterCommand, CommandContext, ErrorReply};
use crate::commands::help::help;
use crate::commands::topology::{is_stack_exchange, probes_server_kind};
use crate::sentinel::stack_exchange::{Handshake, REFUSAL};
use crate::sentinel::view::NodeAddress;
use crate::{Backend, ClientBucket, Port, SentinelView};

const NO_SUCH_MASTER: &str = "ERR No such master with that name";
const NO_MASTER: &str =
    "NOQUORUM this node knows no node that serves clients: ask another sentinel";
const AUTOMATIC: &str = "ERR every node is a master, and fails over automatically; the service \
is named by sentinel.name";

const fn names_master(spec: &CommandSpec) -> bool {
    matches!(spec.id, Id::SentinelMasters | Id::SentinelMaster | Id::SentinelGetMasterAddr)
}

/// Returns whether `SENTINEL` exists for a client.
fn is_enabled(client: &Client) -> bool {
    let entrance = client.entrance();
    entrance.sentinel || entrance.port == Port::Client && !probes_server_kind(&client.info())
}

/// Returns the check of the client's master, if the command names it.
pub(super) fn preparation(
    spec: &CommandSpec,
    client: &Client,
    backend: &dyn Backend,
) -> Option<BoxFuture<'static, ()>> {
    (names_master(spec) && is_enabled(client)).then(|| {
        let bucket =
            ClientBucket::of(client.from().ip(), client.is_tls(), &backend.sentinel_view());
        backend.confirm_masters(vec![bucket])
    })
}

/// A node as a reply describes it.
struct NodeRecord {
    id: NodeId,
    endpoint: HostPort,
}

impl NodeRecord {
    fn of(node: NodeAddress, context: &CommandContext<'_>) -> Self {
        Self { id: node.id, endpoint: node.endpoint(&context.server.host_names()) }
    }
}

fn view_and_master(context: &CommandContext<'_>) -> (SentinelView, Option<NodeRecord>) {
    let client = context.client;
    let masters = context.backend.sentinel_masters();
    let master =
        masters.master(ClientBucket::of(client.from().ip(), client.is_tls(), &masters.view));
    (masters.view, master.map(|node| NodeRecord::of(node, context)))
}

/// Refuses to name a master to StackExchange.Redis.
fn check_library(context: &CommandContext<'_>) -> Result<(), ErrorReply> {
    let CommandContext { server, client, .. } = *context;
    let info = client.info();
    if info.handshake != Handshake::Complete && !is_stack_exchange(&info) {
        return Ok(());
    }
    let may_log = lock(&server.refused_libraries).try_log(server.clock.now());
    if let Some(others) = may_log {
        log::warn!(from = %client.from(), others, error = REFUSAL, "Sentinel client refused");
    }
    Err(ErrorReply::Fixed(REFUSAL))
}

/// Runs `SENTINEL`.
///
/// If this node is asked for the master but knows no node that serves clients, it closes the
/// connection without a reply. Predis gives up if it is told that there is no master, but all
/// libraries ask the next sentinel when a connection ends.
pub(crate) fn run(
    spec: &CommandSpec,
    args: &[&[u8]],
    context: &CommandContext<'_>,
    reply: &mut Encoder<'_>,
) -> Result<AfterCommand, ErrorReply> {
    if !is_enabled(context.client) {
        return Err(ErrorReply::Text(errors::unknown_command(args)));
    }
    if spec.id == Id::SentinelGetMasterAddr {
        check_library(context)?;
    }
    let (view, master) = view_and_master(context);
    let sentinels = view.sentinels(context.client.entrance());
    let is_unknown = args.get(2).is_some_and(|name| *name != view.service.as_bytes());
    if names_master(spec) {
        context.server.sentinel.note_use();
    }
    match (spec.id, &master) {
        (Id::SentinelHelp, _) => help("sentinel", reply),
        (Id::SentinelMyId, _) => reply.bulk(view.me.id.to_redis_hex()),
        _ if spec.flags.has(Flags::ADMIN) => return Err(ErrorReply::Fixed(AUTOMATIC)),
        (Id::SentinelGetMasterAddr, _) if is_unknown => reply.null_array(),
        _ if is_unknown => return Err(ErrorReply::Fixed(NO_SUCH_MASTER)),
        (Id::SentinelSentinels, _) => {
            reply.array(sentinels.len());
            for node in sentinels {
                let node = NodeRecord::of(node, context);
                write_record(&node, &node.id.to_redis_hex(), &[("flags", "sentinel")], reply);
            }
        }
        (Id::SentinelReplicas | Id::SentinelSlaves, _) => reply.array(0),
        (Id::SentinelCkQuorum, None) => return Err(ErrorReply::Fixed(NO_MASTER)),
        (Id::SentinelCkQuorum, Some(_)) => {
            reply.simple(&format!("OK {} usable Sentinels.", sentinels.len() + 1));
        }
        (_, None) => {
            // The client sees this reply only inside a transaction. Otherwise the connection closes
            // without it.
            reply.error(NO_MASTER);
            return Ok(AfterCommand::HangUp);
        }
        (Id::SentinelGetMasterAddr, Some(NodeRecord { endpoint, .. })) => {
            reply.array(2);
            reply.bulk(&endpoint.host);
            reply.bulk(endpoint.port.to_string());
        }
        (Id::SentinelMasters, Some(master)) => {
            reply.array(1);
            write_master(master, &view, sentinels.len(), reply);
        }
        (Id::SentinelMaster, Some(master)) => write_master(master, &view, sentinels.len(), reply),
        _ => return Err(CommandError::WrongArity(spec.name).into()),
    }
    Ok(AfterCommand::Continue)
}

fn write_master(master: &NodeRecord, view: &SentinelView, others: usize, reply: &mut Encoder<'_>) {
    let others = others.to_string();
    let fields = [
        ("flags", "master"),
        ("role-reported", "master"),
        // The cluster has no configuration epoch, but clients expect a number.
        ("config-epoch", "1"),
        ("num-slaves", "0"),
        ("num-other-sentinels", others.as_str()),
        ("quorum", "1"),
    ];
    write_record(master, &view.service, &fields, reply);
}

/// Writes the description of a node. Predis finds the first five fields by their position, so
/// `fields` begins with the flags.
fn write_record(node: &NodeRecord, name: &str, fields: &[(&str, &str)], reply: &mut Encoder<'_>) {
    let port = node.endpoint.port.to_string();
    let id = node.id.to_redis_hex();
    let first =
        [("name", name), ("ip", node.endpoint.host.as_str()), ("port", &port), ("runid", &id)];
    reply.map(first.len() + fields.len());
    for (field, value) in first.iter().chain(fields) {
        reply.bulk(field);
        reply.bulk(value);
    }
}

/// Writes the reply to `ROLE` on the sentinel port.
pub(crate) fn role(context: &CommandContext<'_>, reply: &mut Encoder<'_>) {
    reply.array(2);
    reply.bulk("sentinel");
    reply.array(1);
    reply.bulk(context.backend.sentinel_view().service);
}

/// Appends the lines of `INFO sentinel`.
pub(crate) fn write_info(context: &CommandContext<'_>, text: &mut String) {
    let (view, master) = view_and_master(context);
    let entrance = context.client.entrance();
    let _writing_to_a_string_works =
        write!(text, "sentinel_masters:{}\r\nsentinel_tilt:0\r\n", u8::from(master.is_some()));
    if let Some(NodeRecord { endpoint, .. }) = master {
        let _writing_to_a_string_works = write!(
            text,
            "master0:name={},status=ok,address={endpoint},slaves=0,sentinels={}\r\n",
            view.service,
            view.sentinels(entrance).len() + 1,
        );
    }
}
