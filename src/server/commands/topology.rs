//! `CLUSTER`: members and slots in the format of Redis Cluster.
//!
//! Each node is shown as the master of the slots for which it is the preferred primary. As soon as
//! a node is gone, leaving or unresponsive, it is shown for no slot. Any node serves any slot, so a
//! slot can always be assigned to an available node. Replies always include each node's host.
//! Redis may leave that field empty, but an empty one crashes some client libraries.
//!
//! No replicas are listed. Clients expect a node to be either a master or a replica, and a replica
//! to answer `SCAN` for the slots of its master.
//!
//! Over TLS, the answering node stands in, in the slot map, for any node without
//! `client.cluster_tls_listen`.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::SocketAddr;

use chickadee_base::resp::{Encoder, errors};
use chickadee_base::types::{HostNameTable, HostPort, MemberState, NodeId, SLOTS, Slot, SlotSet};
use chickadee_command::{CommandError, CommandSpec, Id};
use chickadee_system::config::ClusterCommands;

use crate::clients::ClientInfo;
use crate::commands::context::{CommandContext, ErrorReply};
use crate::commands::help::help;
use crate::{Port, SlotRange, Topology, TopologyNode};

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

/// Returns whether a client takes any server that answers `SENTINEL` for a sentinel, and one that
/// answers `CLUSTER` for a cluster. StackExchange.Redis and Redis Insight do.
pub(super) fn probes_server_kind(client: &ClientInfo) -> bool {
    is_stack_exchange(client) || client.name.starts_with(b"redisinsight")
}

/// Returns whether a client's library switches to cluster mode if `CLUSTER` commands succeed.
fn detects_clusters(client: &ClientInfo) -> bool {
    // valkey-go calls itself `valkey`.
    matches!(client.library_name(), b"rueidis" | b"valkey") || probes_server_kind(client)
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

/// Returns whether clients build their slot map from the command's reply.
pub(super) const fn shows_slot_map(spec: &CommandSpec) -> bool {
    matches!(spec.id, Id::ClusterSlots | Id::ClusterShards | Id::ClusterNodes)
}

/// The topology as one client is shown it.
struct ClientMap<'a> {
    topology: &'a Topology,
    names: &'a HostNameTable,
    tls: bool,
}

impl ClientMap<'_> {
    /// Returns the host and port to which the client is sent for a node.
    fn endpoint(&self, node: &TopologyNode) -> HostPort {
        let names = self.names.of(node.id);
        // Without a TLS cluster port, the node is shown at its TLS client port.
        if self.tls && node.cluster_tls.is_none() && names.client.is_some() {
            return names.for_client(node.cluster, true);
        }
        names.for_cluster(node.cluster, self.tls)
    }
}

pub(crate) fn run(
    spec: &CommandSpec,
    args: &[&[u8]],
    context: &CommandContext<'_>,
    reply: &mut Encoder<'_>,
) -> Result<(), ErrorReply> {
    if !is_enabled(context) {
        return Err(ErrorReply::Fixed(DISABLED));
    }
    let encode: fn(&ClientMap<'_>, &mut Encoder<'_>) = match spec.id {
        Id::ClusterSlots => slots,
        Id::ClusterShards => shards,
        Id::ClusterNodes => nodes,
        Id::ClusterInfo => |map, reply| info(map.topology, reply),
        Id::ClusterMyId => |map, reply| reply.bulk(map.topology.me.to_redis_hex()),
        Id::ClusterKeySlot => {
            let [_, _, key] = args else {
                return Err(CommandError::WrongArity(spec.name).into());
            };
            reply.integer(i64::from(context.backend.slot_of(key).get()));
            return Ok(());
        }
        Id::ClusterReplicas | Id::ClusterSlaves => {
            let id = args.get(2).copied().unwrap_or_default();
            return replicas(&context.backend.topology(), id, reply);
        }
        Id::ClusterHelp => {
            help("cluster", reply);
            return Ok(());
        }
        Id::Cluster => {
            let sub = args.get(1).copied().unwrap_or_default();
            return Err(ErrorReply::Text(errors::unknown_subcommand(spec.name, sub)));
        }
        _ => return Err(ErrorReply::Fixed(AUTOMATIC)),
    };
    let topology = context.backend.topology();
    if shows_slot_map(spec) {
        context.backend.note_slot_map(&topology);
    }
    let proto = reply.proto();
    let tls = context.client.is_tls();
    let names = &context.server.host_names();
    if tls && my_tls_port(&topology).is_none() {
        // Not cached, because the reply depends on the address that the client connected to.
        encode(
            &ClientMap { topology: &over_tls(&topology, context.client.to()), names, tls },
            reply,
        );
        return Ok(());
    }
    let write = |out: &mut Vec<u8>| {
        let with_tls = tls.then(|| over_tls(&topology, context.client.to()));
        let topology = with_tls.as_ref().unwrap_or(&topology);
        encode(&ClientMap { topology, names, tls }, &mut Encoder::new(out, proto));
    };
    let cache = &context.server.cluster_replies;
    reply.encoded(&cache.reply(&topology, names, (spec.id, proto, tls), write));
    Ok(())
}

/// Runs `CLUSTER REPLICAS`.
fn replicas(topology: &Topology, id: &[u8], reply: &mut Encoder<'_>) -> Result<(), ErrorReply> {
    let mut known = topology.nodes.iter().filter(|node| node.state != MemberState::Left);
    if !known.any(|node| node.id.to_redis_hex().as_bytes() == id) {
        return Err(ErrorReply::Text([b"ERR Unknown node ", id].concat()));
    }
    reply.array(0);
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

/// Consecutive slots, and the index of their master.
struct SlotRun {
    first: u16,
    last: u16,
    master: usize,
}

/// Returns the masters of all slots, in ascending order: the first available member of the replica
/// set, or any available node if there is none, or this node if no node is available. Adjacent
/// slots with the same master form one run.
fn runs(topology: &Topology) -> Vec<SlotRun> {
    let serves = |place: &usize| topology.serves(*place);
    let available: Vec<usize> = (0..topology.nodes.len()).filter(serves).collect();
    let me = topology.nodes.iter().position(|node| node.id == topology.me);
    let mut runs: Vec<SlotRun> = Vec::new();
    for (number, range) in topology.ranges.iter().enumerate() {
        let any = || available.iter().copied().cycle().nth(number).or(me);
        let Some(master) = range.nodes.iter().copied().find(serves).or_else(any) else { continue };
        let first = range.first.get();
        let last = range.last.get();
        match runs.last_mut() {
            Some(run) if run.master == master && run.last.saturating_add(1) == first => {
                run.last = last;
            }
            _ => runs.push(SlotRun { first, last, master }),
        }
    }
    runs
}

impl Topology {
    /// Returns the slots for which clients are sent to each node.
    pub fn slots_by_master(&self) -> BTreeMap<NodeId, SlotSet> {
        let masters = ranges_by_master(self).into_iter().filter_map(|(master, ranges)| {
            let numbers = ranges.into_iter().flat_map(|(first, last)| first..=last);
            Some((self.nodes.get(master)?.id, numbers.filter_map(Slot::new).collect()))
        });
        masters.collect()
    }

    /// Returns whether the master of every slot is its preferred primary.
    pub fn shows_preferred_primaries(&self) -> bool {
        self.ranges.iter().filter_map(|range| range.nodes.first()).all(|node| self.serves(*node))
    }

    fn serves(&self, place: usize) -> bool {
        self.nodes.get(place).is_some_and(|node| node.is_serving)
    }
}

/// Writes the reply to `CLUSTER SLOTS`.
fn slots(map: &ClientMap<'_>, reply: &mut Encoder<'_>) {
    let topology = map.topology;
    let with_master = |run: SlotRun| Some((topology.nodes.get(run.master)?, run));
    let runs: Vec<_> = runs(topology).into_iter().filter_map(with_master).collect();
    reply.array(runs.len());
    for (node, run) in runs {
        reply.array(3);
        reply.integer(i64::from(run.first));
        reply.integer(i64::from(run.last));
        reply.array(4);
        let HostPort { host, port } = map.endpoint(node);
        reply.bulk(&host);
        reply.integer(i64::from(port));
        reply.bulk(node.id.to_redis_hex());
        let ip = node.cluster.ip().to_string();
        reply.map(usize::from(host != ip));
        if host != ip {
            reply.bulk("ip");
            reply.bulk(ip);
        }
    }
}

/// Returns the ranges of slots of each master, by its index.
fn ranges_by_master(topology: &Topology) -> BTreeMap<usize, Vec<(u16, u16)>> {
    let mut ranges: BTreeMap<usize, Vec<(u16, u16)>> = BTreeMap::new();
    for run in runs(topology) {
        ranges.entry(run.master).or_default().push((run.first, run.last));
    }
    ranges
}

/// Writes the reply to `CLUSTER SHARDS`, with one shard (in the sense of Redis Cluster: a master
/// and its replicas) for each master.
fn shards(map: &ClientMap<'_>, reply: &mut Encoder<'_>) {
    let topology = map.topology;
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
            shard_node(node, &map.endpoint(node), reply);
        }
    }
}

fn shard_node(node: &TopologyNode, endpoint: &HostPort, reply: &mut Encoder<'_>) {
    let ip = node.cluster.ip().to_string();
    let host = endpoint.host.as_str();
    let name = (host != ip).then_some(("hostname", host));
    reply.map(if name.is_some() { 8 } else { 7 });
    reply.bulk("id");
    reply.bulk(node.id.to_redis_hex());
    reply.bulk("port");
    reply.integer(i64::from(endpoint.port));
    let hosts = [("ip", ip.as_str()), ("endpoint", host)].into_iter().chain(name);
    for (name, value) in hosts.chain([("role", "master")]) {
        reply.bulk(name);
        reply.bulk(value);
    }
    reply.bulk("replication-offset");
    reply.integer(0);
    reply.bulk("health");
    reply.bulk("online");
}

fn nodes(map: &ClientMap<'_>, reply: &mut Encoder<'_>) {
    let topology = map.topology;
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
        // Redis puts a host name after a comma. Older libraries read only the start of the field,
        // so the name stands in both places.
        let endpoint = map.endpoint(node);
        let is_named = endpoint.host != node.cluster.ip().to_string();
        let name = if is_named { format!(",{}", endpoint.host) } else { String::new() };
        let _writing_to_a_string_works = write!(
            text,
            "{} {endpoint}@{}{name} {myself}master{failed} - 0 0 1 {link}",
            node.id.to_redis_hex(),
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
    let is_served = |range: &&SlotRange| range.nodes.iter().any(|node| topology.serves(*node));
    let served: u32 = topology.ranges.iter().filter(is_served).map(width).sum();
    let masters = ranges_by_master(topology);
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
