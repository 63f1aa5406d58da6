//! `CLUSTER`: members and slots in the format of Redis Cluster.
//!
//! Each node is shown as the master of the slots for which it is the preferred primary. As soon as
//! a node is gone, leaving or unresponsive, it is shown for no slot. Any node serves any slot, so a
//! slot can always be assigned to an available node. Replies always include each node's IP address.
//! Redis may leave that field empty, but an empty one crashes some client libraries.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::SocketAddr;

use crate::command::{CommandError, CommandSpec, Id};
use crate::config::ClusterCommands;
use crate::resp::{Encoder, errors};
use crate::server::clients::ClientInfo;
use crate::server::commands::context::{CommandContext, ErrorReply};
use crate::server::commands::help::help;
use crate::server::{Port, SlotRange, Topology, TopologyNode};
use crate::types::{MemberState, SLOTS, Slot};

/// The error reply to commands that move slots.
const AUTOMATIC: &str = "ERR slots are placed automatically; nodes join and leave by themselves";

/// The error reply of a standalone Redis.
const DISABLED: &str = "ERR This instance has cluster support disabled";

/// Returns whether a client uses StackExchange.Redis.
pub(super) fn is_stack_exchange(client: &ClientInfo) -> bool {
    /// A part of the library's default client name. Older releases of the library send no library
    /// name, so only this identifies them.
    const IN_NAME: &[u8] = b"(SE.Redis-v";
    // NRedisStack extends the library, and replaces the library's name with its own.
    [&b"SE.Redis"[..], b"NRedisStack"].iter().any(|name| client.library.starts_with(name))
        || client.name.windows(IN_NAME.len()).any(|part| part == IN_NAME)
}

/// Returns whether a client's library switches to cluster mode if `CLUSTER` commands succeed.
fn detects_clusters(client: &ClientInfo) -> bool {
    // Frameworks append their own name in parentheses. valkey-go calls itself `valkey`.
    let library = client.library.split(|byte| *byte == b'(').next().unwrap_or_default();
    matches!(library, b"rueidis" | b"valkey") || is_stack_exchange(client)
}

/// Returns whether `CLUSTER` commands are enabled on this connection.
fn is_enabled(context: &CommandContext<'_>) -> bool {
    context.port == Port::Cluster
        || match context.server.live().config.cluster_commands {
            ClusterCommands::Auto => !detects_clusters(&context.client.info()),
            ClusterCommands::Always => true,
            ClusterCommands::Never => false,
        }
}

pub(in crate::server) fn run(
    row: &CommandSpec,
    args: &[&[u8]],
    context: &CommandContext<'_>,
    reply: &mut Encoder<'_>,
) -> Result<(), ErrorReply> {
    if !is_enabled(context) {
        return Err(ErrorReply::Fixed(DISABLED));
    }
    let encode: fn(&Topology, &mut Encoder<'_>) = match row.id {
        Id::ClusterSlots => slots,
        Id::ClusterShards => shards,
        Id::ClusterNodes => nodes,
        Id::ClusterInfo => info,
        Id::ClusterMyId => |topology, reply| reply.bulk(topology.me.to_redis_hex()),
        Id::ClusterKeySlot => {
            let [_, _, key] = args else {
                return Err(CommandError::WrongArity(row.name).into());
            };
            reply.integer(i64::from(context.backend.slot_of(key).get()));
            return Ok(());
        }
        Id::ClusterHelp => {
            help("cluster", reply);
            return Ok(());
        }
        Id::Cluster => {
            let sub = args.get(1).copied().unwrap_or_default();
            return Err(ErrorReply::Text(errors::unknown_subcommand(row.name, sub)));
        }
        _ => return Err(ErrorReply::Fixed(AUTOMATIC)),
    };
    let topology = context.backend.topology();
    let proto = reply.proto();
    if !context.client.is_tls() {
        let write = |out: &mut Vec<u8>| encode(&topology, &mut Encoder::new(out, proto));
        let key = (row.id, proto, false);
        reply.encoded(&context.server.cluster_replies.reply(&topology, key, write));
        return Ok(());
    }
    if my_tls_port(&topology).is_none() {
        // Not cached, because the reply depends on the address that the client connected to.
        encode(&over_tls(&topology, context.client.to()), reply);
        return Ok(());
    }
    let write = |out: &mut Vec<u8>| {
        encode(&over_tls(&topology, context.client.to()), &mut Encoder::new(out, proto));
    };
    let key = (row.id, proto, true);
    reply.encoded(&context.server.cluster_replies.reply(&topology, key, write));
    Ok(())
}

/// Returns this node's TLS address for cluster clients.
fn my_tls_port(topology: &Topology) -> Option<SocketAddr> {
    topology.nodes.iter().find(|node| node.id == topology.me)?.cluster_tls
}

/// Returns the topology for a TLS client, with each node at its TLS port. Nodes whose TLS port is
/// unknown are omitted. This node serves every key, so it is appended to each slot range that does
/// not list it already. If this node has no TLS cluster port itself, it is shown as the only node,
/// at the address `here` that the client connected to.
fn over_tls(topology: &Topology, here: SocketAddr) -> Topology {
    let mine = my_tls_port(topology);
    let mut positions = Vec::with_capacity(topology.nodes.len());
    let mut nodes = Vec::new();
    let mut me = None;
    for node in &topology.nodes {
        let is_me = node.id == topology.me;
        let port = if is_me { Some(mine.unwrap_or(here)) } else { mine.and(node.cluster_tls) };
        positions.push(port.map(|_| nodes.len()));
        if is_me {
            me = Some(nodes.len());
        }
        nodes.extend(port.map(|cluster| TopologyNode { cluster, ..node.clone() }));
    }
    let known = |place: &usize| positions.get(*place).copied().flatten();
    let ranges = topology.ranges.iter().map(|range| {
        let mut set: Vec<usize> = range.nodes.iter().filter_map(known).collect();
        set.extend(me.filter(|me| !set.contains(me)));
        SlotRange { nodes: set, ..range.clone() }
    });
    let ranges = ranges.collect();
    Topology { nodes, ranges, ..topology.clone() }
}

/// Consecutive slots, and the indexes of the nodes that serve them: the master, then its replicas.
struct SlotRun {
    first: u16,
    last: u16,
    nodes: Vec<usize>,
}

impl SlotRun {
    /// Returns the index of the master.
    fn master(&self) -> usize {
        self.nodes.first().copied().unwrap_or_default()
    }
}

/// Returns the serving nodes of all slots, in ascending order: the available members of the replica
/// set, or any available node if there is none, or this node if no node is available. Adjacent
/// slots with the same nodes form one run.
fn runs(topology: &Topology, with_replicas: bool) -> Vec<SlotRun> {
    let serves = |place: &usize| topology.nodes.get(*place).is_some_and(|node| node.is_serving);
    let available: Vec<usize> = (0..topology.nodes.len()).filter(serves).collect();
    let me = topology.nodes.iter().position(|node| node.id == topology.me);
    let mut runs: Vec<SlotRun> = Vec::new();
    for (number, range) in topology.ranges.iter().enumerate() {
        let mut nodes: Vec<usize> = range.nodes.iter().copied().filter(serves).collect();
        if nodes.is_empty() {
            nodes.extend(available.iter().copied().cycle().nth(number).or(me));
        }
        nodes.truncate(if with_replicas { usize::MAX } else { 1 });
        let first = range.first.get();
        let last = range.last.get();
        match runs.last_mut() {
            Some(run) if run.nodes == nodes && run.last.saturating_add(1) == first => {
                run.last = last;
            }
            _ => runs.push(SlotRun { first, last, nodes }),
        }
    }
    runs
}

impl Topology {
    /// Returns the node to which clients are sent for a slot.
    pub fn master(&self, slot: Slot) -> Option<&TopologyNode> {
        let has = |run: &SlotRun| (run.first..=run.last).contains(&slot.get());
        let run = runs(self, false).into_iter().find(has)?;
        self.nodes.get(run.master())
    }
}

/// Writes the reply to `CLUSTER SLOTS`. Clients assign a node the role in which they first see it,
/// and skip replicas in commands for all masters (redis-py would send `DBSIZE`, `SCAN` and
/// `FLUSHALL` to one node of three). In Chickadee a node is the master of some slots and a replica
/// of others, so the reply begins with one slot range of each master, listed without replicas.
fn slots(topology: &Topology, reply: &mut Encoder<'_>) {
    let mut met = BTreeSet::new();
    let (mut first_met, others): (Vec<SlotRun>, Vec<SlotRun>) =
        runs(topology, true).into_iter().partition(|run| met.insert(run.master()));
    for run in &mut first_met {
        run.nodes.truncate(1);
    }
    reply.array(first_met.len().saturating_add(others.len()));
    for run in first_met.iter().chain(&others) {
        let nodes = run.nodes.iter().filter_map(|place| topology.nodes.get(*place));
        reply.array(run.nodes.len().saturating_add(2));
        reply.integer(i64::from(run.first));
        reply.integer(i64::from(run.last));
        for node in nodes {
            reply.array(4);
            reply.bulk(node.cluster.ip().to_string());
            reply.integer(i64::from(node.cluster.port()));
            reply.bulk(node.id.to_redis_hex());
            reply.map(0);
        }
    }
}

/// Returns the ranges of slots of each master, by its index.
fn ranges_by_master(topology: &Topology) -> BTreeMap<usize, Vec<(u16, u16)>> {
    let mut ranges: BTreeMap<usize, Vec<(u16, u16)>> = BTreeMap::new();
    for run in runs(topology, false) {
        ranges.entry(run.master()).or_default().push((run.first, run.last));
    }
    ranges
}

/// Writes the reply to `CLUSTER SHARDS`, with one shard (in the sense of Redis Cluster: a master
/// and its replicas) for each master. Clients expect a node in only one shard, so no node is listed
/// as a replica.
fn shards(topology: &Topology, reply: &mut Encoder<'_>) {
    let shards = ranges_by_master(topology);
    reply.array(shards.len());
    for (master, ranges) in shards {
        reply.map(2);
        reply.bulk("slots");
        reply.array(ranges.len().saturating_mul(2));
        for (first, last) in ranges {
            reply.integer(i64::from(first));
            reply.integer(i64::from(last));
        }
        reply.bulk("nodes");
        let node = topology.nodes.get(master);
        reply.array(usize::from(node.is_some()));
        if let Some(node) = node {
            shard_node(node, reply);
        }
    }
}

fn shard_node(node: &TopologyNode, reply: &mut Encoder<'_>) {
    let ip = node.cluster.ip().to_string();
    reply.map(7);
    reply.bulk("id");
    reply.bulk(node.id.to_redis_hex());
    reply.bulk("port");
    reply.integer(i64::from(node.cluster.port()));
    for (name, value) in [("ip", ip.as_str()), ("endpoint", &ip), ("role", "master")] {
        reply.bulk(name);
        reply.bulk(value);
    }
    reply.bulk("replication-offset");
    reply.integer(0);
    reply.bulk("health");
    reply.bulk("online");
}

fn nodes(topology: &Topology, reply: &mut Encoder<'_>) {
    let slots = ranges_by_master(topology);
    let mut text = String::new();
    for (place, node) in topology.nodes.iter().enumerate() {
        if node.state == MemberState::Left {
            continue;
        }
        let myself = if node.id == topology.me { "myself," } else { "" };
        let (failed, link) = match node.state {
            MemberState::Suspect => (",fail?", "disconnected"),
            MemberState::Dead => (",fail", "disconnected"),
            MemberState::Alive | MemberState::Left => ("", "connected"),
        };
        let _writing_to_a_string_works = write!(
            text,
            "{} {}:{}@{} {myself}master{failed} - 0 0 1 {link}",
            node.id.to_redis_hex(),
            // Format the IP separately, because `SocketAddr` puts IPv6 addresses in brackets.
            node.cluster.ip(),
            node.cluster.port(),
            node.gossip.port(),
        );
        for (first, last) in slots.get(&place).map_or(&[][..], Vec::as_slice) {
            let _writing_to_a_string_works = if first == last {
                write!(text, " {first}")
            } else {
                write!(text, " {first}-{last}")
            };
        }
        text.push('\n');
    }
    reply.verbatim(*b"txt", text);
}

fn info(topology: &Topology, reply: &mut Encoder<'_>) {
    let width = |range: &SlotRange| {
        u32::from(range.last.get().saturating_sub(range.first.get())).saturating_add(1)
    };
    let placed: u32 = topology.ranges.iter().map(width).sum();
    let is_served = |range: &&SlotRange| {
        let mut nodes = range.nodes.iter().filter_map(|place| topology.nodes.get(*place));
        nodes.any(|node| node.is_serving)
    };
    let served: u32 = topology.ranges.iter().filter(is_served).map(width).sum();
    let masters: BTreeSet<usize> =
        topology.ranges.iter().filter_map(|range| range.nodes.first().copied()).collect();
    let state = if topology.ready && served == u32::from(SLOTS) { "ok" } else { "fail" };
    let known = topology.nodes.iter().filter(|node| node.state != MemberState::Left).count();
    let mut text = String::new();
    for (name, value) in [
        ("cluster_state", state.to_owned()),
        ("cluster_slots_assigned", placed.to_string()),
        ("cluster_slots_ok", served.to_string()),
        ("cluster_slots_pfail", "0".to_owned()),
        ("cluster_slots_fail", placed.saturating_sub(served).to_string()),
        ("cluster_known_nodes", known.to_string()),
        ("cluster_size", masters.len().to_string()),
        // The cluster has no configuration epoch, but clients expect a number.
        ("cluster_current_epoch", "1".to_owned()),
        ("cluster_my_epoch", "1".to_owned()),
        ("chickadee_placement_id", format!("{:016x}", topology.placement_id)),
    ] {
        let _writing_to_a_string_works = write!(text, "{name}:{value}\r\n");
    }
    reply.verbatim(*b"txt", text);
}
