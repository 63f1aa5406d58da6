//! The table of settings: each setting's key, type, range, default, help text and field in
//! `Config`.
//!
//! Environment variables, flags, `config example`, `config show` and the manual page are generated
//! from it.
//!
//! # Decision: settings are one table
//!
//! Unknown names are errors, because an ignored misspelling is found only when the setting is
//! needed.
//!
//! *Rejected:* derive macros for each source, which drift apart. figment and config, which lose a
//! value's origin and accept unknown keys.

use std::path::PathBuf;
use std::time::Duration;

use chickadee_base::types::{ByteSize, Db, Notices, Weight};

use crate::config::setting::{BLANK, Change, Setting};
use crate::config::value::{Kind, Value};
use crate::config::{
    Acks, AcksShortfall, ClusterCommands, ClusterEvents, Compression, GossipProfile, LogFormat,
    MemoryPolicy, MinorityPolicy, ReadPolicy, StopPolicy,
};

/// Returns the row of a key.
pub fn find(key: &str) -> Option<&'static Setting> {
    SETTINGS.iter().find(|row| row.key == key)
}

const ACKS: [(&str, Acks); 3] = [("one", Acks::One), ("quorum", Acks::Quorum), ("all", Acks::All)];
const SHORTFALL: [(&str, AcksShortfall); 2] =
    [("accept", AcksShortfall::Accept), ("error", AcksShortfall::Error)];
const MINORITY: [(&str, MinorityPolicy); 2] =
    [("serve", MinorityPolicy::Serve), ("refuse", MinorityPolicy::Refuse)];
const ON_STOP: [(&str, StopPolicy); 2] =
    [("pause", StopPolicy::Pause), ("leave", StopPolicy::Leave)];
const READS: [(&str, ReadPolicy); 2] =
    [("nearest", ReadPolicy::Nearest), ("primary", ReadPolicy::Primary)];
const PROFILE: [(&str, GossipProfile); 2] =
    [("lan", GossipProfile::Lan), ("wan", GossipProfile::Wan)];
const COMPRESSION: [(&str, Compression); 3] =
    [("auto", Compression::Auto), ("lz4", Compression::Lz4), ("off", Compression::Off)];
const POLICY: [(&str, MemoryPolicy); 3] = [
    ("evict", MemoryPolicy::Evict),
    ("evict-volatile", MemoryPolicy::EvictVolatile),
    ("refuse", MemoryPolicy::Refuse),
];
const CLUSTER_EVENTS: [(&str, ClusterEvents); 2] =
    [("all", ClusterEvents::All), ("own", ClusterEvents::Own)];
const CLUSTER_COMMANDS: [(&str, ClusterCommands); 3] = [
    ("auto", ClusterCommands::Auto),
    ("always", ClusterCommands::Always),
    ("never", ClusterCommands::Never),
];
const FORMAT: [(&str, LogFormat); 4] = [
    ("auto", LogFormat::Auto),
    ("text", LogFormat::Text),
    ("json", LogFormat::Json),
    ("journald", LogFormat::Journald),
];

fn chosen<T: Copy>(words: &[(&str, T)], value: Value) -> T {
    let text = value.text().unwrap_or_default();
    let found = words.iter().find(|(word, _)| *word == text);
    found.expect("the row's words are those of the enum").1
}

fn word<T: Copy + PartialEq>(words: &[(&str, T)], chosen: T) -> Value {
    let found = words.iter().find(|(_, value)| *value == chosen);
    text(found.map(|(word, _)| *word))
}

fn text(text: Option<impl ToString>) -> Value {
    text.map_or(Value::Nothing, |text| Value::Texts(vec![text.to_string()]))
}

fn path(path: Option<&PathBuf>) -> Value {
    text(path.map(|path| path.display()))
}

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

const DAY: u64 = 86_400;
const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

/// The maximum of `client.buffers_limit`.
pub(super) const BUFFERS_MAX: u64 = 1024 * GIB;

/// Every setting, by section.
pub const SETTINGS: &[Setting] = &[
    Setting {
        key: "node.name",
        kind: Kind::Name,
        fallback: "the host's name",
        flag: Some("name"),
        doc: "The node's name in logs and tools; unique among the members.",
        put: |c, v| {
            if let Some(name) = v.text().and_then(|name| name.parse().ok()) {
                c.node.name = name;
            }
        },
        get: |c| text(Some(&c.node.name)),
        ..BLANK
    },
    Setting {
        key: "node.zone",
        kind: Kind::Name,
        fallback: "none",
        doc: "The failure domain: copies of a slot are kept in different zones where possible.",
        more: "Name the rack or the data centre. With fewer zones than `cluster.replicas`, or \
               zones of unequal weight, some slots have two copies in one zone; \
               `chickadee_slots_sharing_zone` counts them. The verdict warns if one of several \
               zones has all copies of a slot.",
        put: |c, v| c.node.zone = v.text().and_then(|zone| zone.parse().ok()),
        get: |c| text(c.node.zone.as_ref()),
        ..BLANK
    },
    Setting {
        key: "node.network",
        kind: Kind::Name,
        fallback: "that of the route to the seeds",
        doc: "The interface or subnet of the node's address, such as `eth1` or `10.0.0.0/16`.",
        more: "The node advertises its address in that network for each port that listens on \
               `0.0.0.0` or `[::]` and has no `advertise` setting. Such a port still listens on \
               all interfaces. The node waits until its host has the address.",
        put: |c, v| c.node.network = v.text(),
        get: |c| text(c.node.network.as_ref()),
        ..BLANK
    },
    Setting {
        key: "node.weight",
        kind: Kind::Count { min: 0, max: 100, or: None },
        default: "1",
        doc: "The node's share of the slots relative to the others.",
        more: "Give a node with twice the memory twice the weight. A node of weight 0 holds no \
               slot, and only votes: it lets either of two other nodes fail.",
        put: |c, v| c.node.weight = Weight::new(v.count()).unwrap_or_default(),
        get: |c| Value::Count(c.node.weight.get().into()),
        ..BLANK
    },
    Setting {
        key: "node.threads",
        kind: Kind::Count { min: 1, max: 256, or: Some((0, "half of the cores")) },
        default: "0",
        doc: "The number of shard threads. Each has its own clients and its own lanes to the \
              peers.",
        put: |c, v| c.node.threads = v.count(),
        get: |c| Value::Count(c.node.threads as u64),
        ..BLANK
    },
    Setting {
        key: "node.data_dir",
        kind: Kind::Path,
        fallback: "`$STATE_DIRECTORY`, else `/var/lib/chickadee`; for an unprivileged user \
                   `$XDG_STATE_HOME/chickadee`",
        doc: "The folder for the node's identity and snapshot; only one process at a time can use \
              it.",
        put: |c, v| {
            if let Some(folder) = v.text() {
                c.node.data_dir = folder.into();
            }
        },
        get: |c| path(Some(&c.node.data_dir)),
        ..BLANK
    },
    Setting {
        key: "cluster.name",
        kind: Kind::Name,
        default: "chickadee",
        change: Change::Forming,
        doc: "The cluster's name; nodes with another name are refused.",
        put: |c, v| {
            if let Some(name) = v.text().and_then(|name| name.parse().ok()) {
                c.cluster.name = name;
            }
        },
        get: |c| text(Some(&c.cluster.name)),
        ..BLANK
    },
    Setting {
        key: "cluster.join",
        kind: Kind::Seeds,
        fallback: "none: form a cluster at once",
        flag: Some("join"),
        doc: "Seeds: the peer addresses of some members. A node tries them until one answers.",
        more: "The default port is 7401. All nodes may have the same list, because a node skips \
               its own address. Names are resolved again at each attempt. An empty seed is an \
               error.",
        put: |c, v| c.cluster.join = v.texts(),
        get: |c| match c.cluster.join.as_slice() {
            [] => Value::Nothing,
            seeds => Value::Texts(seeds.to_vec()),
        },
        ..BLANK
    },
    Setting {
        key: "cluster.replicas",
        kind: Kind::Count { min: 1, max: 8, or: None },
        default: "2",
        change: Change::Forming,
        flag: Some("replicas"),
        doc: "The number of copies of each slot, including the primary's.",
        more: "Each copy costs memory, and a message for each write. With R copies, a slot \
               survives the loss of R−1 nodes.",
        put: |c, v| c.cluster.replicas = v.count(),
        get: |c| Value::Count(c.cluster.replicas.into()),
        ..BLANK
    },
    Setting {
        key: "cluster.acks",
        kind: Kind::Choice(&["one", "quorum", "all"]),
        default: "quorum",
        compared_as: Some(0),
        doc: "How many copies must have applied a write before it is acknowledged.",
        more: "With `quorum` and `all`, a write waits for every copy that is in sync. They differ \
               only in the number of copies below which `cluster.acks_shortfall` applies: more than \
               half of `cluster.replicas`, or all of them. With `one` it waits for no replica, so a \
               failover can undo it.",
        put: |c, v| c.cluster.acks = chosen(&ACKS, v),
        get: |c| word(&ACKS, c.cluster.acks),
        ..BLANK
    },
    Setting {
        key: "cluster.acks_shortfall",
        kind: Kind::Choice(&["accept", "error"]),
        default: "accept",
        compared_as: Some(1),
        doc: "The policy for a write when too few copies are known to be available.",
        more: "`accept` writes to the available copies, and counts that in \
               `chickadee_write_acks_missed_total`. `error` answers NOREPLICAS and writes \
               nothing.",
        put: |c, v| c.cluster.acks_shortfall = chosen(&SHORTFALL, v),
        get: |c| word(&SHORTFALL, c.cluster.acks_shortfall),
        ..BLANK
    },
    Setting {
        key: "cluster.minority",
        kind: Kind::Choice(&["refuse", "serve"]),
        default: "refuse",
        change: Change::Reload,
        compared_as: Some(2),
        doc: "The policy of nodes that have no quorum.",
        more: "With `refuse` they are not ready, and answer CLUSTERDOWN to `PING` and to all \
               commands on data, until a quorum is back or an operator runs `chickadee form`. With \
               `serve` they run `form` by themselves once the others are dead. A split can then \
               grant a lock twice, and one side loses its writes.",
        put: |c, v| c.cluster.minority = chosen(&MINORITY, v),
        get: |c| word(&MINORITY, c.cluster.minority),
        ..BLANK
    },
    Setting {
        key: "cluster.virtual_nodes",
        kind: Kind::Count { min: 16, max: 1024, or: None },
        default: "256",
        change: Change::Forming,
        doc: "Points on the ring per unit of weight.",
        more: "More points balance better and make the ring slower to build.",
        put: |c, v| c.cluster.virtual_nodes = v.count(),
        get: |c| Value::Count(c.cluster.virtual_nodes.into()),
        ..BLANK
    },
    Setting {
        key: "cluster.ring_grace",
        kind: Kind::Span { min: ms(100), max: secs(DAY), zero: Some("none") },
        default: "30s",
        change: Change::Forming,
        doc: "How long a dead member stays on the ring before its slots are reassigned.",
        more: "Set it longer than a restart takes, so that a restart moves no data. During this \
               time, the slots of a dead member have one copy less. If the other nodes lack the \
               memory for its copies, it stays for `cluster.restart_wait`.",
        put: |c, v| c.cluster.ring_grace = v.span(),
        get: |c| Value::Span(c.cluster.ring_grace),
        ..BLANK
    },
    Setting {
        key: "cluster.tombstone_grace",
        kind: Kind::Span { min: secs(60), max: secs(30 * DAY), zero: None },
        default: "1h",
        change: Change::Forming,
        doc: "How long a deletion is remembered for a replica that is away.",
        more: "An older snapshot still shortens a sync. Must be longer than `cluster.ring_grace`. \
               The oldest deletions are forgotten earlier while they take more than 2 % of \
               `memory.limit`; a returning node then syncs their slots in full.",
        put: |c, v| c.cluster.tombstone_grace = v.span(),
        get: |c| Value::Span(c.cluster.tombstone_grace),
        ..BLANK
    },
    Setting {
        key: "cluster.repair_interval",
        kind: Kind::Span { min: secs(1), max: secs(60), zero: None },
        default: "1m",
        doc: "How often a primary compares all its slots with their replicas.",
        more: "Slots of which a replica is known to have missed a write are repaired at once, \
               whatever this interval. The maximum equals the lowest value allowed for \
               `cluster.tombstone_grace`.",
        put: |c, v| c.cluster.repair_interval = v.span(),
        get: |c| Value::Span(c.cluster.repair_interval),
        ..BLANK
    },
    Setting {
        key: "cluster.restart_wait",
        kind: Kind::Span { min: secs(1), max: secs(DAY), zero: None },
        default: "10m",
        doc: "How long absent members keep their places if going on without them would cost keys.",
        more: "A restarted cluster waits for members that may have the only current copy of a \
               slot, until `chickadee form`. The time counts once a quorum is present. Afterwards \
               those slots start empty, unless snapshots are kept. A member that is loading is \
               awaited in any case. A running cluster waits for a member whose copies do not fit \
               into the other nodes, until `chickadee forget`. Afterwards they evict keys.",
        put: |c, v| c.cluster.restart_wait = v.span(),
        get: |c| Value::Span(c.cluster.restart_wait),
        ..BLANK
    },
    Setting {
        key: "cluster.upgrade_grace",
        kind: Kind::Span { min: secs(0), max: secs(365 * DAY), zero: None },
        default: "1h",
        doc: "How long all members must have supported a higher cluster level before it is raised.",
        more: "Until then nodes can be rolled back. The shortest value among the nodes applies. \
               `chickadee cluster upgrade` raises the level immediately.",
        put: |c, v| c.cluster.upgrade_grace = v.span(),
        get: |c| Value::Span(c.cluster.upgrade_grace),
        ..BLANK
    },
    Setting {
        key: "cluster.leave_timeout",
        kind: Kind::Span { min: secs(1), max: secs(DAY), zero: Some("no limit") },
        default: "0s",
        doc: "The total time for handing slots over and saving when the node leaves or pauses.",
        more: "Without a limit, each of them ends only after 30 seconds without progress. A limit \
               also ends work that makes progress, which can lose keys. If slots were not handed \
               over, the snapshot gets this time again.",
        put: |c, v| c.cluster.leave_timeout = v.span(),
        get: |c| Value::Span(c.cluster.leave_timeout),
        ..BLANK
    },
    Setting {
        key: "cluster.on_stop",
        kind: Kind::Choice(&["pause", "leave"]),
        default: "pause",
        doc: "Whether a stopped node keeps its position for a restart, or leaves the cluster.",
        more: "Use `leave` for nodes that do not return, as under an autoscaler. If no other node \
               takes the data, the others lack the memory for it, or the handover times out, the \
               node pauses after all. So does the last node.",
        put: |c, v| c.cluster.on_stop = chosen(&ON_STOP, v),
        get: |c| word(&ON_STOP, c.cluster.on_stop),
        ..BLANK
    },
    Setting {
        key: "security.secret_file",
        kind: Kind::Path,
        fallback: "none: loopback only",
        flag: Some("secret-file"),
        credential: Some("secret"),
        doc: "The file with the cluster's secret; `chickadee keygen` generates one.",
        more: "It must be the same on every node. The keys that encrypt gossip and authenticate \
               peers are derived from it, even if peers use your own certificates. If this is not \
               set, the file `secret` in `$CREDENTIALS_DIRECTORY` is used if it exists. Without a \
               secret, a node that restricts its clients has no peers. To change the secret of a \
               running cluster, use `chickadee keygen --rotate`.",
        put: |c, v| c.security.secret_file = v.text().map(PathBuf::from),
        get: |c| path(c.security.secret_file.as_ref()),
        ..BLANK
    },
    Setting {
        key: "security.cert_file",
        kind: Kind::Path,
        fallback: "derived from the secret",
        doc: "The certificate (PEM) that this node presents to its peers, with its intermediate \
              certificates.",
        more: "Set it together with `security.key_file` and `security.ca_file`, on all nodes of \
               the cluster or on none. `chickadee cert issue` creates one; any other must have \
               the name `peer.<cluster>.chickadee`. Changed files are loaded automatically.",
        put: |c, v| c.security.cert_file = v.text().map(PathBuf::from),
        get: |c| path(c.security.cert_file.as_ref()),
        ..BLANK
    },
    Setting {
        key: "security.key_file",
        kind: Kind::Path,
        fallback: "derived from the secret",
        doc: "The private key (PEM) of `security.cert_file`; only the node's user may read it.",
        put: |c, v| c.security.key_file = v.text().map(PathBuf::from),
        get: |c| path(c.security.key_file.as_ref()),
        ..BLANK
    },
    Setting {
        key: "security.ca_file",
        kind: Kind::Path,
        fallback: "derived from the secret",
        doc: "The authorities (PEM) that sign the certificates of the cluster's nodes.",
        more: "The file may hold several, for a rotation.",
        put: |c, v| c.security.ca_file = v.text().map(PathBuf::from),
        get: |c| path(c.security.ca_file.as_ref()),
        ..BLANK
    },
    Setting {
        key: "gossip.listen",
        kind: Kind::Address,
        default: "127.0.0.1:7400",
        doc: "The address for gossip (UDP); port 0 selects a free port.",
        put: |c, v| {
            if let Some(address) = v.address() {
                c.gossip.listen = address;
            }
        },
        get: |c| Value::Addresses(vec![c.gossip.listen]),
        ..BLANK
    },
    Setting {
        key: "gossip.advertise",
        kind: Kind::Address,
        fallback: "the listen address",
        doc: "The gossip address that this node advertises to its peers.",
        more: "The gossip, peer, client and cluster ports may each listen on 0.0.0.0 without an \
               `advertise` setting. For such a port, the node advertises its address in \
               `node.network`, or else the one from which it reaches the first seed on another \
               host. Without such a seed, it advertises the address of its default route.",
        put: |c, v| c.gossip.advertise = v.address(),
        get: |c| c.gossip.advertise.map_or(Value::Nothing, |a| Value::Addresses(vec![a])),
        ..BLANK
    },
    Setting {
        key: "gossip.profile",
        kind: Kind::Choice(&["lan", "wan"]),
        default: "lan",
        compared_as: Some(3),
        doc: "The set of gossip timings: `lan` within a site, `wan` between sites.",
        put: |c, v| c.gossip.profile = chosen(&PROFILE, v),
        get: |c| word(&PROFILE, c.gossip.profile),
        ..BLANK
    },
    Setting {
        key: "gossip.probe_interval",
        kind: Kind::Span { min: ms(100), max: secs(60), zero: None },
        fallback: "the profile's",
        doc: "How often a member probes another one.",
        more: "A shorter interval detects failures sooner, and sends proportionally more packets.",
        put: |c, v| {
            c.gossip.probe_interval = if v == Value::Nothing { None } else { Some(v.span()) };
        },
        get: |c| c.gossip.probe_interval.map_or(Value::Nothing, Value::Span),
        ..BLANK
    },
    Setting {
        key: "peer.listen",
        kind: Kind::Address,
        default: "127.0.0.1:7401",
        doc: "The address for connections from peers (QUIC, UDP); port 0 selects a free port.",
        put: |c, v| {
            if let Some(address) = v.address() {
                c.peer.listen = address;
            }
        },
        get: |c| Value::Addresses(vec![c.peer.listen]),
        ..BLANK
    },
    Setting {
        key: "peer.advertise",
        kind: Kind::Address,
        fallback: "the listen address",
        doc: "The peer address that this node advertises to its peers.",
        put: |c, v| c.peer.advertise = v.address(),
        get: |c| c.peer.advertise.map_or(Value::Nothing, |a| Value::Addresses(vec![a])),
        ..BLANK
    },
    Setting {
        key: "peer.call_timeout",
        kind: Kind::Span { min: ms(10), max: secs(60), zero: None },
        default: "250ms",
        doc: "The timeout of a proxied operation at one peer.",
        more: "It applies only to a peer without signs of life. After this timeout, a read tries \
               the next replica. Must be shorter than `client.op_timeout`.",
        put: |c, v| c.peer.call_timeout = v.span(),
        get: |c| Value::Span(c.peer.call_timeout),
        ..BLANK
    },
    Setting {
        key: "peer.lanes",
        kind: Kind::Count { min: 1, max: 256, or: Some((0, "fewer as the cluster grows")) },
        default: "0",
        doc: "How many shard threads keep their own connection to each peer.",
        more: "A connection costs 38 KiB at each end.",
        put: |c, v| c.peer.lanes = v.count(),
        get: |c| Value::Count(c.peer.lanes as u64),
        ..BLANK
    },
    Setting {
        key: "peer.max_mtu",
        kind: Kind::Count { min: 1200, max: 6500, or: Some((0, "no ceiling")) },
        default: "0",
        doc: "A ceiling for the size of packets between peers, with their IP and UDP headers.",
        more: "A connection starts with 1,200 bytes of payload, the least that QUIC allows, and \
               probes for more. Set this only if the network mishandles larger probes. Even with \
               a lower ceiling, the path must carry packets of 1,228 bytes, or 1,248 with IPv6.",
        put: |c, v| c.peer.max_mtu = v.count(),
        get: |c| Value::Count(c.peer.max_mtu.into()),
        ..BLANK
    },
    Setting {
        key: "peer.disable_gso",
        kind: Kind::Switch,
        default: "false",
        doc: "Sends datagrams one by one, for network cards with faulty segmentation offload.",
        put: |c, v| c.peer.disable_gso = v.switch(),
        get: |c| Value::Switch(c.peer.disable_gso),
        ..BLANK
    },
    Setting {
        key: "peer.sync_rate",
        kind: Kind::Size { min: 64 * KIB, max: 1 << 40, zero: Some("unlimited") },
        default: "0B",
        change: Change::Reload,
        doc: "The bytes per second that each sync may send, before compression. Repair is not limited.",
        put: |c, v| c.peer.sync_rate = v.size(),
        get: |c| Value::Size(c.peer.sync_rate),
        ..BLANK
    },
    Setting {
        key: "peer.compression",
        kind: Kind::Choice(&["auto", "lz4", "off"]),
        default: "auto",
        change: Change::Reload,
        doc: "Compresses the syncs, repairs and replicated writes that this node sends.",
        more: "`auto` compresses if both nodes have a `node.zone` and the zones differ, or if \
               `gossip.profile` is `wan`. `lz4` compresses for all peers. Messages below 1 KiB or \
               above 16 MiB, and data that does not shrink, are sent as they are. Nodes may have \
               different values.",
        put: |c, v| c.peer.compression = chosen(&COMPRESSION, v),
        get: |c| word(&COMPRESSION, c.peer.compression),
        ..BLANK
    },
    Setting {
        key: "client.listen",
        kind: Kind::Addresses,
        default: "127.0.0.1:6379",
        doc: "The addresses for clients (RESP over TCP); port 0 selects a free port.",
        more: "Every command works on every node, which proxies it if necessary.",
        put: |c, v| c.client.listen = v.addresses(),
        get: |c| Value::Addresses(c.client.listen.clone()),
        ..BLANK
    },
    Setting {
        key: "client.unix_socket",
        kind: Kind::Path,
        fallback: "none",
        doc: "A Unix socket that serves clients as `client.listen` does.",
        more: "The node replaces the socket of a dead process, and removes its own when it stops. \
               Under systemd, put it in `/run/chickadee`, or in `/run/chickadee-NAME` for \
               `chickadee@NAME`.",
        put: |c, v| c.client.unix_socket = v.text().map(PathBuf::from),
        get: |c| path(c.client.unix_socket.as_ref()),
        ..BLANK
    },
    Setting {
        key: "client.unix_socket_mode",
        kind: Kind::Name,
        default: "600",
        doc: "The permissions of `client.unix_socket`: octal 600 to 777.",
        more: "660 admits the node's group, which `Group=` sets under systemd. 666 admits every \
               local user, as a port on loopback does. Passwords apply in any case.",
        check: |v| file_mode(v.clone()).map(drop),
        put: |c, v| c.client.unix_socket_mode = file_mode(v).expect("the mode was checked"),
        get: |c| text(Some(format!("{:o}", c.client.unix_socket_mode))),
        ..BLANK
    },
    Setting {
        key: "client.cluster_listen",
        kind: Kind::Addresses,
        fallback: "the client port + 10000 if that is a valid port, else a free port",
        doc: "The addresses for Redis Cluster clients, which CLUSTER SLOTS reports.",
        put: |c, v| c.client.cluster_listen = v.addresses(),
        get: |c| Value::Addresses(c.client.cluster_listen.clone()),
        ..BLANK
    },
    Setting {
        key: "client.advertise",
        kind: Kind::Address,
        fallback: "the listen address",
        doc: "The client address that this node advertises. A host name is for clients only.",
        more: "Sentinel clients get its host with the TLS and Sentinel ports too.",
        put: |c, v| (c.client.advertise, c.host_names.client) = v.address_or_name(),
        get: |c| Value::of_address_or_name(c.client.advertise, c.host_names.client.as_ref()),
        ..BLANK
    },
    Setting {
        key: "client.cluster_advertise",
        kind: Kind::Address,
        fallback: "the listen address",
        doc: "The address that CLUSTER SLOTS reports for this node.",
        more: "TLS clients get its host with the port of `client.cluster_tls_listen`.",
        put: |c, v| (c.client.cluster_advertise, c.host_names.cluster) = v.address_or_name(),
        get: |c| {
            Value::of_address_or_name(c.client.cluster_advertise, c.host_names.cluster.as_ref())
        },
        ..BLANK
    },
    Setting {
        key: "client.tls_listen",
        kind: Kind::Addresses,
        fallback: "off",
        doc: "The addresses for clients over TLS; port 0 selects a free port.",
        more: "Needs `client.tls_cert_file` and `client.tls_key_file`. TLS 1.2 and 1.3 are \
               supported. Beyond loopback it needs a password, users, or \
               `client.tls_client_ca_file`.",
        put: |c, v| c.client.tls_listen = v.addresses(),
        get: |c| Value::Addresses(c.client.tls_listen.clone()),
        ..BLANK
    },
    Setting {
        key: "client.cluster_tls_listen",
        kind: Kind::Addresses,
        fallback: "off",
        doc: "The addresses for Redis Cluster clients over TLS, which CLUSTER SLOTS reports to \
              them.",
        put: |c, v| c.client.cluster_tls_listen = v.addresses(),
        get: |c| Value::Addresses(c.client.cluster_tls_listen.clone()),
        ..BLANK
    },
    Setting {
        key: "client.tls_cert_file",
        kind: Kind::Path,
        fallback: "none",
        change: Change::Reload,
        doc: "The certificate (PEM) that is presented to TLS clients, with its intermediate \
              certificates.",
        put: |c, v| c.client.tls_cert_file = v.text().map(PathBuf::from),
        get: |c| path(c.client.tls_cert_file.as_ref()),
        ..BLANK
    },
    Setting {
        key: "client.tls_key_file",
        kind: Kind::Path,
        fallback: "none",
        change: Change::Reload,
        doc: "The private key (PEM) of `client.tls_cert_file`; only the node's user may read it.",
        put: |c, v| c.client.tls_key_file = v.text().map(PathBuf::from),
        get: |c| path(c.client.tls_key_file.as_ref()),
        ..BLANK
    },
    Setting {
        key: "client.tls_client_ca_file",
        kind: Kind::Path,
        fallback: "none: clients need no certificate",
        change: Change::Reload,
        doc: "The authorities (PEM) that sign the certificates of TLS clients.",
        more: "If it is set, a TLS client without such a certificate is refused.",
        put: |c, v| c.client.tls_client_ca_file = v.text().map(PathBuf::from),
        get: |c| path(c.client.tls_client_ca_file.as_ref()),
        ..BLANK
    },
    Setting {
        key: "client.op_timeout",
        kind: Kind::Span { min: ms(50), max: secs(60), zero: None },
        default: "2s",
        doc: "The timeout of one command, including retries at other nodes.",
        more: "Must be longer than `peer.call_timeout`, and should allow several attempts.",
        put: |c, v| c.client.op_timeout = v.span(),
        get: |c| Value::Span(c.client.op_timeout),
        ..BLANK
    },
    Setting {
        key: "client.reads",
        kind: Kind::Choice(&["nearest", "primary"]),
        default: "primary",
        doc: "The copy that answers a client's read.",
        more: "`nearest` is this node's copy, else one in its zone, else the primary. A replica \
               answers only under a lease, so it misses no acknowledged write. That needs a \
               `cluster.acks` that covers all copies. But it can show a pipeline out of order, or \
               a part of an `MSET`. `READONLY` chooses `nearest` for one connection.",
        put: |c, v| c.client.reads = chosen(&READS, v),
        get: |c| word(&READS, c.client.reads),
        ..BLANK
    },
    Setting {
        key: "client.library_reads",
        kind: Kind::Choice(&["nearest", "primary"]),
        default: "nearest",
        doc: "The copy that answers a read of a program that embeds the node.",
        more: "The values are those of `client.reads`.",
        put: |c, v| c.client.library_reads = chosen(&READS, v),
        get: |c| word(&READS, c.client.library_reads),
        ..BLANK
    },
    Setting {
        key: "client.password_file",
        kind: Kind::Path,
        fallback: "none",
        credential: Some("password"),
        change: Change::Reload,
        doc: "The file with the passwords for AUTH, one per line. A client may use any of them.",
        more: "A line that begins with `#` is a comment. Use several lines, at most eight, to \
               rotate a password. They are the passwords of the user `default`, unless \
               `client.acl_file` defines that user. If this is not set, the file `password` in \
               `$CREDENTIALS_DIRECTORY` is used if it exists.",
        put: |c, v| c.client.password_file = v.text().map(PathBuf::from),
        get: |c| path(c.client.password_file.as_ref()),
        ..BLANK
    },
    Setting {
        key: "client.acl_file",
        kind: Kind::Path,
        fallback: "none: one user, `default`, who may do everything",
        change: Change::Reload,
        doc: "The file of users and their permissions, in the format of Redis's ACL files.",
        more: "A file that `ACL SAVE` of Redis or Valkey has written can be used as it is.",
        put: |c, v| c.client.acl_file = v.text().map(PathBuf::from),
        get: |c| path(c.client.acl_file.as_ref()),
        ..BLANK
    },
    Setting {
        key: "client.max_clients",
        kind: Kind::Count { min: 1, max: 1_000_000, or: None },
        default: "10000",
        change: Change::Reload,
        doc: "The limit of client connections; further ones are refused.",
        put: |c, v| c.client.max_clients = v.count(),
        get: |c| Value::Count(c.client.max_clients as u64),
        ..BLANK
    },
    Setting {
        key: "client.idle_timeout",
        kind: Kind::Span { min: secs(1), max: secs(365 * DAY), zero: Some("never") },
        default: "0s",
        change: Change::Reload,
        doc: "How long a client may be idle before it is disconnected.",
        more: "Subscribers, monitors and clients that wait for a reply are exempt. A new value \
               applies to each client from its next request on.",
        put: |c, v| c.client.idle_timeout = v.span(),
        get: |c| Value::Span(c.client.idle_timeout),
        ..BLANK
    },
    Setting {
        key: "client.tcp_keepalive",
        kind: Kind::Span { min: secs(1), max: secs(DAY / 4), zero: Some("never") },
        default: "5m",
        change: Change::Reload,
        doc: "How long a connection may be idle before TCP keepalive probes are sent.",
        more: "Three unanswered probes, a third of this time apart, close the connection. A new \
               value applies to new connections.",
        put: |c, v| c.client.tcp_keepalive = v.span(),
        get: |c| Value::Span(c.client.tcp_keepalive),
        ..BLANK
    },
    Setting {
        key: "client.notify_keyspace_events",
        kind: Kind::Notices,
        fallback: "none",
        change: Change::Reload,
        compared_as: Some(4),
        doc: "The keyspace events that are published to the clients of this node.",
        more: "Works like `notify-keyspace-events` of Redis: for example `KEA` for all events, or \
               `Ex` for expiries. The class `d` is accepted but has no events. `CONFIG SET` \
               overrides it for the whole cluster.",
        put: |c, v| {
            let text = if let Value::Texts(texts) = v { texts.concat() } else { String::new() };
            c.client.notices = Notices::parse(&text).unwrap_or_default();
        },
        get: |c| match c.client.notices {
            notices if notices == Notices::default() => Value::Nothing,
            notices => Value::Texts(vec![notices.to_string()]),
        },
        ..BLANK
    },
    Setting {
        key: "client.output_buffer_limit",
        kind: Kind::Size { min: MIB, max: 64 * GIB, zero: None },
        default: "1GiB",
        change: Change::Reload,
        doc: "The limit of one client's unsent replies; a client that exceeds it is disconnected.",
        more: "At least `client.max_value_size`. A command whose reply does not fit is answered \
               with an error and changes nothing.",
        put: |c, v| c.client.output_buffer_limit = v.size(),
        get: |c| Value::Size(c.client.output_buffer_limit),
        ..BLANK
    },
    Setting {
        key: "client.buffers_limit",
        kind: Kind::Size { min: MIB, max: BUFFERS_MAX, zero: None },
        fallback: "a quarter of `memory.limit`, at least twice `client.max_value_size`",
        change: Change::Reload,
        doc: "The limit of incomplete requests and unsent replies, for all connections together.",
        more: "When it is exceeded, the client that uses the most is disconnected, but not for \
               replies from other nodes that it keeps reading. This memory is in addition to \
               `memory.limit`.",
        put: |c, v| {
            c.client.buffers_limit = if v == Value::Nothing { ByteSize(0) } else { v.size() };
        },
        get: |c| Value::Size(c.client.buffers_limit),
        ..BLANK
    },
    Setting {
        key: "client.max_value_size",
        kind: Kind::Size { min: KIB, max: 512 * MIB, zero: None },
        default: "64MiB",
        compared_as: Some(5),
        doc: "The largest key or value that a client may send, or build with APPEND or SETRANGE.",
        put: |c, v| c.client.max_value_size = v.size(),
        get: |c| Value::Size(c.client.max_value_size),
        ..BLANK
    },
    Setting {
        key: "client.databases",
        kind: Kind::Count { min: 1, max: Db::MAX_COUNT as u64, or: None },
        default: "16",
        change: Change::Reload,
        compared_as: Some(12),
        doc: "The number of databases that clients may use.",
        more: "It limits the numbers in `SELECT`, `MOVE` and `COPY`. Lowering it deletes no key, \
               and connections keep the database that they have selected. An unused database \
               takes no memory.",
        put: |c, v| c.client.databases = v.count(),
        get: |c| Value::Count(c.client.databases.into()),
        ..BLANK
    },
    Setting {
        key: "client.ordered_writes",
        kind: Kind::Switch,
        default: "true",
        change: Change::Reload,
        compared_as: Some(13),
        doc: "Whether the pipelined reads and writes of a connection take effect in its order.",
        more: "With `false`, only the commands on one slot keep their order, as on the cluster \
               port. A pipeline then saves a round trip between the nodes, and some CPU time. \
               Commands stay atomic.",
        put: |c, v| c.client.ordered_writes = v.switch(),
        get: |c| Value::Switch(c.client.ordered_writes),
        ..BLANK
    },
    Setting {
        key: "client.cluster_commands",
        kind: Kind::Choice(&["auto", "always", "never"]),
        default: "auto",
        change: Change::Reload,
        doc: "Whether the client port answers `CLUSTER`, or refuses it as a standalone Redis does.",
        more: "`auto` refuses it to rueidis, valkey-go, StackExchange.Redis and Redis Insight, \
               which would switch to cluster mode by themselves. The cluster port always answers.",
        put: |c, v| c.client.cluster_commands = chosen(&CLUSTER_COMMANDS, v),
        get: |c| word(&CLUSTER_COMMANDS, c.client.cluster_commands),
        ..BLANK
    },
    Setting {
        key: "client.cluster_events",
        kind: Kind::Choice(&["all", "own"]),
        default: "all",
        change: Change::Reload,
        compared_as: Some(6),
        doc: "The keyspace notifications for a subscriber on the cluster port: of all nodes, or of its own.",
        more: "Use `own` if applications subscribe at every master, as Redis Cluster requires. \
               Spring Session subscribes at one node, and needs `all`. A change applies to a \
               client when it next subscribes.",
        put: |c, v| c.client.cluster_events = chosen(&CLUSTER_EVENTS, v),
        get: |c| word(&CLUSTER_EVENTS, c.client.cluster_events),
        ..BLANK
    },
    Setting {
        key: "client.moving_address",
        kind: Kind::Switch,
        default: "false",
        doc: "Whether a stopping node sends redis-py the address of another node (`MOVING`).",
        more: "Without an address, clients reconnect to the one that they were configured with. \
               Turn it on only if every client can reach the `client.advertise` address of every \
               node: not behind a load balancer or NAT. An IPv6 address is never sent.",
        put: |c, v| c.client.moving_address = v.switch(),
        get: |c| Value::Switch(c.client.moving_address),
        ..BLANK
    },
    Setting {
        key: "client.danger_allow_anonymous",
        kind: Kind::Switch,
        default: "false",
        doc: "Allows clients from beyond loopback to connect without a password.",
        put: |c, v| c.client.danger_allow_anonymous = v.switch(),
        get: |c| Value::Switch(c.client.danger_allow_anonymous),
        ..BLANK
    },
    Setting {
        key: "sentinel.name",
        kind: Kind::Name,
        fallback: "the cluster's name",
        compared_as: Some(7),
        doc: "The name by which Sentinel clients ask for the master, such as `mymaster`.",
        more: "Give all nodes the same name.",
        put: |c, v| c.sentinel.name = v.text(),
        get: |c| text(c.sentinel.name.as_ref()),
        ..BLANK
    },
    Setting {
        key: "sentinel.listen",
        kind: Kind::Addresses,
        fallback: "off",
        doc: "The addresses at which the node is only a Redis Sentinel, usually with port 26379.",
        more: "The client port answers `SENTINEL` too, so only libraries that expect a separate \
               port need this one. Clients are sent to the client port. Both ports have the same \
               passwords and users.",
        put: |c, v| c.sentinel.listen = v.addresses(),
        get: |c| Value::Addresses(c.sentinel.listen.clone()),
        ..BLANK
    },
    Setting {
        key: "sentinel.tls_listen",
        kind: Kind::Addresses,
        fallback: "off",
        doc: "The addresses at which the node is only a Redis Sentinel, over TLS.",
        more: "Needs `client.tls_listen`: clients are sent there, and its certificates apply.",
        put: |c, v| c.sentinel.tls_listen = v.addresses(),
        get: |c| Value::Addresses(c.sentinel.tls_listen.clone()),
        ..BLANK
    },
    Setting {
        key: "admin.listen",
        kind: Kind::Addresses,
        default: "127.0.0.1:9400",
        doc: "The addresses for metrics, status and the status page (HTTP, read-only).",
        more: "An empty list turns it off. It is not encrypted. Routes about keys need the login \
               of a client, and the others need none. If it listens on loopback in a cluster of \
               several hosts, the other nodes omit it from `/v1/sd`.",
        put: |c, v| c.admin.listen = v.addresses(),
        get: |c| Value::Addresses(c.admin.listen.clone()),
        ..BLANK
    },
    Setting {
        key: "admin.socket",
        kind: Kind::Path,
        fallback: "`admin.sock` in `$RUNTIME_DIRECTORY`, else in `node.data_dir`",
        doc: "The Unix socket for actions, such as `chickadee leave`.",
        put: |c, v| {
            if let Some(socket) = v.text() {
                c.admin.socket = socket.into();
            }
        },
        get: |c| path(Some(&c.admin.socket)),
        ..BLANK
    },
    Setting {
        key: "admin.hosts",
        kind: Kind::Hosts,
        fallback: "none",
        doc: "Additional host names that admin HTTP accepts.",
        more: "The owner of any domain can point it at this node, and then read the node through \
               a visitor's browser (DNS rebinding). So the `Host` of a request must be an \
               address, a name without a dot or below `local` or `internal`, `node.name`, the \
               machine's host name, or a host of `cluster.join`. Add other names of this node, \
               such as `cache1.example.com`, or `.example.com` for all names in that domain. \
               `/metrics`, `/healthz` and `/readyz` accept any name.",
        put: |c, v| c.admin.hosts = v.texts(),
        get: |c| match c.admin.hosts.as_slice() {
            [] => Value::Nothing,
            hosts => Value::Texts(hosts.to_vec()),
        },
        ..BLANK
    },
    Setting {
        key: "admin.metric_prefixes",
        kind: Kind::Prefixes,
        fallback: "none",
        compared_as: Some(8),
        doc: "Prefixes of keys that have their own metrics, at most 32.",
        more: "The metrics with the label `prefix` estimate keys, bytes, reads and evictions for \
               each prefix, over all databases. A prefix is not a pattern. A key is counted under \
               every listed prefix that it starts with. Give all nodes the same list. `chickadee \
               usage` needs no list.",
        put: |c, v| c.admin.metric_prefixes = v.texts(),
        get: |c| match c.admin.metric_prefixes.as_slice() {
            [] => Value::Nothing,
            prefixes => Value::Texts(prefixes.to_vec()),
        },
        ..BLANK
    },
    Setting {
        key: "memory.limit",
        kind: Kind::Memory { min: 4 * MIB },
        default: "60%",
        flag: Some("memory"),
        change: Change::Reload,
        doc: "The memory budget of the store.",
        more: "A percentage refers to the memory of the machine, or to the lowest limit of its \
               control groups, including `memory.high`. \
               Connections and buffers need additional memory. After a reload with a lower \
               limit, the node evicts the excess gradually.",
        put: |c, v| c.memory.limit = v.size(),
        get: |c| Value::Size(c.memory.limit),
        ..BLANK
    },
    Setting {
        key: "memory.policy",
        kind: Kind::Choice(&["evict", "evict-volatile", "refuse"]),
        default: "evict",
        change: Change::Reload,
        compared_as: Some(9),
        doc: "The policy for a write when the budget is used up: `evict` removes other entries, \
              `evict-volatile` only those with an expiry, `refuse` answers OOM.",
        more: "`evict-volatile` answers OOM when no key with an expiry is left. Use it to keep \
               queues and sessions beside cached values. Give all nodes the same policy: a \
               replica drops the keys that its primary evicts.",
        put: |c, v| c.memory.policy = chosen(&POLICY, v),
        get: |c| word(&POLICY, c.memory.policy),
        ..BLANK
    },
    Setting {
        key: "memory.protect",
        kind: Kind::Prefixes,
        fallback: "none",
        change: Change::Reload,
        compared_as: Some(10),
        doc: "Prefixes of the keys that are never evicted, under any policy and in all databases.",
        more: "Such keys still expire. Writes are answered OOM when nothing else is left to \
               evict. A prefix is not a pattern. Give all nodes the same list.",
        put: |c, v| c.memory.protect = v.texts(),
        get: |c| match c.memory.protect.as_slice() {
            [] => Value::Nothing,
            prefixes => Value::Texts(prefixes.to_vec()),
        },
        ..BLANK
    },
    Setting {
        key: "script.time_limit",
        kind: Kind::Span { min: ms(10), max: secs(60), zero: None },
        default: "5s",
        compared_as: Some(11),
        doc: "How long a script or a slow `MULTI` may run before it is stopped.",
        more: "The writes of a stopped script are discarded, with one exception. A script commits \
               its earlier writes before `KEYS`, `SCAN`, `DBSIZE`, `RANDOMKEY` or a flush. \
               Long scripts run on two separate threads, so they do not block the shard threads.",
        put: |c, v| c.script.time_limit = v.span(),
        get: |c| Value::Span(c.script.time_limit),
        ..BLANK
    },
    Setting {
        key: "snapshot.enabled",
        kind: Kind::Switch,
        default: "true",
        doc: "Whether a stopping node saves its data to a file for its next start.",
        more: "A slot resumes from the file if that has all its acknowledged writes. Otherwise the \
               file only shortens a sync, unless snapshots are kept or `chickadee form` is run. A \
               file that cannot be loaded completely is renamed and kept in `node.data_dir`.",
        put: |c, v| c.snapshot.enabled = v.switch(),
        get: |c| Value::Switch(c.snapshot.enabled),
        ..BLANK
    },
    Setting {
        key: "snapshot.interval",
        kind: Kind::Span { min: secs(1), max: secs(DAY), zero: Some("only when it stops") },
        default: "0s",
        doc: "How often the snapshot file is written while the node runs.",
        put: |c, v| c.snapshot.interval = v.span(),
        get: |c| Value::Span(c.snapshot.interval),
        ..BLANK
    },
    Setting {
        key: "log.level",
        kind: Kind::Filter,
        default: "info",
        change: Change::Reload,
        doc: "The log filter, such as `info` or `info,chickadee::peer=debug`.",
        more: "The levels of Redis are accepted too: `nothing` is `off`, `warning` is `warn`, \
               `notice` is `info`, and `verbose` is `debug`. A target that the filter does not \
               name uses the level given without a target, or `info` if there is none.",
        put: |c, v| c.log.level = v.text().unwrap_or_default(),
        get: |c| text(Some(&c.log.level)),
        ..BLANK
    },
    Setting {
        key: "log.format",
        kind: Kind::Choice(&["auto", "text", "json", "journald"]),
        default: "auto",
        doc: "The format of log lines.",
        more: "`auto` is text. Under systemd a line has its priority and no time, because the \
               journal adds the time. `journald` sends structured events to the journal, with \
               fields like `CHICKADEE_NODE=…`.",
        put: |c, v| c.log.format = chosen(&FORMAT, v),
        get: |c| word(&FORMAT, c.log.format),
        ..BLANK
    },
];

/// Parses an octal file mode that lets the owner read and write.
fn file_mode(value: Value) -> Result<u32, String> {
    let text = value.text().unwrap_or_default();
    let mode = u32::from_str_radix(text.strip_prefix("0o").unwrap_or(&text), 8).ok();
    mode.filter(|mode| (0o600..=0o777).contains(mode))
        .ok_or_else(|| format!("must be octal 600 to 777, not {text}"))
}
