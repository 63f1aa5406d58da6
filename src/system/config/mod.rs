//! The settings of a node. Loading validates them.
//!
//! | module | purpose |
//! |---|---|
//! | [`setting`], [`value`] | one row of the table, and the types of values |
//! | [`settings`] | the table, which defines every setting once |
//! | [`spelling`] | splits lists, and refuses prefixes and paths that were probably meant otherwise |
//! | [`load`](mod@load) | builds a [`Config`] from a file, the environment and flags |
//! | `relations` | checks the rules between settings |
//! | `embedded`, `validate` | load and check the settings of an embedded node |
//! | `facts` | compares the settings with those of the cluster |
//! | [`compared`] | the digests of the settings that should be equal on all nodes |
//! | [`describe`] | generates the example file and the manual pages |
//! | [`keys`], [`log_filter`] | names of settings for other modules; the parser of `log.level` |
//! | [`network`] | the interface or subnet of `node.network` |
//! | `tunables` | the settings that `CONFIG SET` overrides |
//!
//! # Adding a setting
//!
//! `client.tcp_keepalive` is a short example to follow.
//!
//! 1. Add a field to the struct of its section in this file.
//! 2. Give the field a placeholder in `blank`, or a function beside it, in `load/mod.rs`.
//! 3. Add a row to `settings.rs`, among those of its section. It has either a `default`, spelled as
//!    `config show` prints it, or a `fallback`. The environment variable, the flag, the example
//!    file and the man page follow from the row. A rule between settings goes into `relations.rs`.
//!    If all nodes should have the same value, give `compared_as` the next number.
//! 4. Use the field. `server` reads section `client` from `live().config`. The other parts get
//!    their options from `node`, most of them in `bootstrap.rs`. Code that needs the setting's name
//!    takes it from a constant in `keys.rs`.
//! 5. If a reload should apply it, give the row `Change::Reload`, and pass the value on in
//!    `apply_settings` of `node`. That function already passes section `client` to `server`.
//! 6. If Redis has the same parameter, report it to `CONFIG GET` in `commands/config.rs` of
//!    `server`. `CONFIG SET` also needs `tunables.rs`, and `overrides.rs` of `node`.
//! 7. Run `UPDATE=1 cargo test --lib config::describe`. It rewrites the manual's `settings.md`, and
//!    `deploy/helm/files/settings.txt`, without which the chart refuses the setting.
//! 8. Test the setting's effect, and add a line to `CHANGELOG.md`.
//!
//! A setting that all nodes share (`Change::Forming`) is also a field of [`ClusterFacts`]. Nodes
//! send and store those, so a new one needs new encodings, behind a cluster level.

pub mod compared;
pub mod describe;
pub(crate) mod embedded;
mod facts;
pub mod keys;
pub mod load;
pub mod log_filter;
pub mod network;
mod relations;
pub mod setting;
pub mod settings;
pub mod spelling;
pub mod tunables;
mod validate;
pub mod value;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use chickadee_base::types::{
    ByteSize, ClusterFacts, ClusterName, HostNames, NodeName, Notices, Weight, Zone,
};
pub use facts::IgnoredFact;
use load::{ConfigError, Loaded, Machine, Sources, load};
use setting::Change;
use settings::SETTINGS;
use value::{Raw, Value};

/// All settings of a node, by section. The settings page of the manual
/// describes each.
///
/// Start from [`Config::for_service`], [`Config::from_file`] or [`Config::on_loopback`].
///
/// # Examples
///
/// ```
/// # mod chickadee { pub use {chickadee_base::types, chickadee_system::config::{self, Config}}; }
/// use chickadee::Config;
/// use chickadee::config::Acks;
/// use chickadee::types::ByteSize;
///
/// let name = "cache-1".parse().expect("a valid node name");
/// let mut config = Config::on_loopback(name, "/var/lib/my-app/cache");
/// config.memory.limit = ByteSize(512 << 20);
/// config.cluster.acks = Acks::All;
/// config.cluster.join = vec!["127.0.0.1:7401".to_owned()];
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// Section `node`.
    pub node: NodeConfig,
    /// A folder that the node removes when it stops, if it is `node.data_dir`.
    #[doc(hidden)]
    pub temporary_dir: Option<PathBuf>,
    /// Whether the node is an instance of a service, which waits for no absent member's return.
    #[doc(hidden)]
    pub is_service: bool,
    /// Section `cluster`.
    pub cluster: ClusterConfig,
    /// Section `security`.
    pub security: SecurityConfig,
    /// Section `gossip`.
    pub gossip: GossipConfig,
    /// Section `peer`.
    pub peer: PeerConfig,
    /// Section `client`.
    pub client: ClientConfig,
    /// `client.advertise` and `client.cluster_advertise`, where they have a host name.
    #[doc(hidden)]
    pub host_names: HostNames,
    /// Section `sentinel`.
    pub sentinel: SentinelConfig,
    /// Section `admin`.
    pub admin: AdminConfig,
    /// Section `memory`.
    pub memory: MemoryConfig,
    /// Section `script`.
    pub script: ScriptConfig,
    /// Section `log`.
    pub log: LogConfig,
    /// Section `snapshot`.
    pub snapshot: SnapshotConfig,
}

/// The settings that a reload changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reloaded {
    /// The names of the settings whose new value applies immediately.
    pub changed: Vec<&'static str>,
    /// The names of the settings whose new value applies at the next start.
    pub waiting: Vec<&'static str>,
}

impl Config {
    /// Returns these settings with the reloadable ones taken from `new`, and the names of the
    /// settings that differ.
    ///
    /// # Errors
    ///
    /// Fails if the mix of old and new settings breaks a rule: for example, if the password is
    /// removed while a listener beyond loopback stays open until the next start.
    #[doc(hidden)]
    pub fn reloaded(&self, new: &Loaded) -> Result<(Self, Reloaded), ConfigError> {
        let mut reloaded = Reloaded::default();
        let mut merged = Loaded { config: self.clone(), origins: new.origins.clone() };
        for row in SETTINGS {
            if row.show(self) == row.show(&new.config) {
                continue;
            }
            if row.change == Change::Reload {
                (row.put)(&mut merged.config, (row.get)(&new.config));
                reloaded.changed.push(row.key);
            } else {
                reloaded.waiting.push(row.key);
            }
        }
        relations::check(&merged)?;
        Ok((merged.config, reloaded))
    }

    /// Returns each setting that has a value, as text, by key. Paths are absolute, so that another
    /// process can use them.
    #[doc(hidden)]
    pub fn in_effect(&self) -> BTreeMap<&'static str, String> {
        let shown = SETTINGS.iter().map(|row| (row, row.show(self)));
        let set = shown.filter(|(_, text)| !text.is_empty());
        set.map(|(row, text)| match std::path::absolute(&text) {
            Ok(path) if matches!(row.kind, value::Kind::Path) => {
                (row.key, path.display().to_string())
            }
            Ok(_) | Err(_) => (row.key, text),
        })
        .collect()
    }

    /// Returns `facts` with the fact `name` set to `text`. A fact is a setting that all nodes
    /// share. It has the same name, type and range as in section `cluster`.
    ///
    /// # Errors
    ///
    /// Returns a message for the user if there is no such fact, or if `text` is not valid for it.
    #[doc(hidden)]
    pub fn with_fact(
        &self,
        facts: &ClusterFacts,
        name: &str,
        text: &str,
    ) -> Result<ClusterFacts, String> {
        let Some(row) = facts::changeable().find(|row| row.parts().1 == name) else {
            let names: Vec<&str> = facts::changeable().map(|row| row.parts().1).collect();
            return Err(format!("{name:?} cannot be set: facts are {}", names.join(", ")));
        };
        let fault = |why: String| format!("{name}: {why}");
        let value = row.kind.parse(&Raw(vec![text.to_owned()]), ByteSize(0)).map_err(fault)?;
        if value == Value::Nothing {
            return Err(fault(format!("takes {}", row.describe_values())));
        }
        let mut changed = self.following(facts);
        (row.put)(&mut changed, value);
        Ok(ClusterFacts {
            replicas: changed.cluster.replicas,
            virtual_nodes: changed.cluster.virtual_nodes,
            ring_grace: changed.cluster.ring_grace,
            tombstone_grace: changed.cluster.tombstone_grace,
            ..facts.clone()
        })
    }

    /// Returns settings for a node on loopback, with free ports and a memory budget of 64 MiB.
    /// Everything else has its default. It reads no variables, which suits tests.
    pub fn on_loopback(name: NodeName, data_dir: impl Into<PathBuf>) -> Self {
        let data_dir = data_dir.into();
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let machine = Machine {
            host_name: name.to_string(),
            total_memory: ByteSize(64 << 20),
            data_dir: data_dir.clone(),
            runtime_dir: None,
            credentials: BTreeMap::new(),
        };
        let environment = BTreeMap::new();
        let sources = Sources {
            file: None,
            environment: &environment,
            flags: &[],
            form: false,
            machine: &machine,
        };
        let mut config = load(&sources).expect("the defaults are valid settings").config;
        config.node.name = name;
        config.memory.limit = ByteSize(64 << 20);
        config.client.listen = vec![any];
        config.gossip.listen = any;
        config.peer.listen = any;
        config.admin.listen = vec![any];
        config.admin.socket = data_dir.join("admin.sock");
        config
    }
}

/// The identity and resources of this node.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NodeConfig {
    /// `node.name`; the host's name where none is given.
    pub name: NodeName,
    /// `node.zone`.
    pub zone: Option<Zone>,
    /// `node.network`: an interface such as `eth1`, or a subnet such as `10.0.0.0/16`.
    pub network: Option<String>,
    /// `node.weight`.
    pub weight: Weight,
    /// `node.threads`: shard threads; 0 = half of the cores, at least one.
    pub threads: usize,
    /// `node.data_dir`.
    pub data_dir: PathBuf,
}

/// The cluster to form or to join.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ClusterConfig {
    /// `cluster.name`, a cluster-wide setting.
    pub name: ClusterName,
    /// `cluster.join`: the peer addresses of seeds as `host:port`, resolved at each attempt.
    pub join: Vec<String>,
    /// `serve --form`: form a cluster now if no member answers.
    pub form: bool,
    /// `cluster.replicas`, a cluster-wide setting: the number of copies, including the primary's.
    pub replicas: u8,
    /// `cluster.acks`.
    pub acks: Acks,
    /// `cluster.acks_shortfall`.
    pub acks_shortfall: AcksShortfall,
    /// `cluster.minority`.
    pub minority: MinorityPolicy,
    /// `cluster.virtual_nodes`, a cluster-wide setting.
    pub virtual_nodes: u16,
    /// `cluster.ring_grace`, a cluster-wide setting.
    pub ring_grace: Duration,
    /// `cluster.tombstone_grace`, a cluster-wide setting.
    pub tombstone_grace: Duration,
    /// `cluster.repair_interval`: the time between two periodic repairs of all slots.
    pub repair_interval: Duration,
    /// `cluster.leave_timeout`: how long leaving and pausing may take. With zero, the default, they
    /// continue for as long as they make progress.
    pub leave_timeout: Duration,
    /// `cluster.on_stop`.
    pub on_stop: StopPolicy,
    /// `cluster.upgrade_grace`: how long a rollback stays possible after the last node's upgrade.
    pub upgrade_grace: Duration,
    /// `cluster.restart_wait`: how long a restarted cluster waits for members with snapshots.
    pub restart_wait: Duration,
}

/// How many nodes of the replica set must have applied a write before it is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Acks {
    /// The primary alone.
    One,
    /// Every copy that is in sync. Half of the configured copies, or fewer, are a shortfall.
    Quorum,
    /// Every copy that is in sync. Fewer than the configured copies are a shortfall.
    All,
}

impl Acks {
    /// How many of `replicas` configured copies must have applied a write, the primary's included.
    pub const fn needed(self, replicas: u8) -> u8 {
        match self {
            Self::One => 1,
            Self::Quorum => replicas / 2 + 1,
            Self::All => replicas,
        }
    }
}

/// The policy for a write when too few copies are known to be available.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum AcksShortfall {
    /// Write to the available copies, and count the write in a metric.
    Accept,
    /// Answer `NOREPLICAS` before writing.
    Error,
}

/// The policy of a node that has no quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum MinorityPolicy {
    /// Give up the absent nodes once they are dead, as `chickadee form` does.
    Serve,
    /// Answer `CLUSTERDOWN` until a quorum is back.
    Refuse,
}

/// The effect of SIGTERM, SIGINT and `Node::shutdown` on a node's membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StopPolicy {
    /// Write a snapshot and stay on the ring, for a restart.
    Pause,
    /// Hand all data over and leave the cluster. Pause if the other nodes cannot take the data.
    Leave,
}

/// Trust between nodes.
#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_field_names, reason = "named as the settings are")]
#[non_exhaustive]
pub struct SecurityConfig {
    /// `security.secret_file`.
    pub secret_file: Option<PathBuf>,
    /// `security.cert_file`: the certificate for peers, used instead of one that is derived from
    /// the secret.
    pub cert_file: Option<PathBuf>,
    /// `security.key_file`.
    pub key_file: Option<PathBuf>,
    /// `security.ca_file`.
    pub ca_file: Option<PathBuf>,
}

/// The gossip socket.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct GossipConfig {
    /// `gossip.listen`.
    pub listen: SocketAddr,
    /// `gossip.advertise`.
    pub advertise: Option<SocketAddr>,
    /// `gossip.profile`.
    pub profile: GossipProfile,
    /// `gossip.probe_interval`; `None` uses the interval of the profile.
    pub probe_interval: Option<Duration>,
}

/// A set of gossip timings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GossipProfile {
    /// Nodes with a network delay of about a millisecond or less.
    Lan,
    /// Nodes with a network delay of up to a few hundred milliseconds.
    Wan,
}

/// The QUIC endpoint.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PeerConfig {
    /// `peer.listen`.
    pub listen: SocketAddr,
    /// `peer.advertise`.
    pub advertise: Option<SocketAddr>,
    /// `peer.call_timeout`: how long a proxied operation may take at one peer.
    pub call_timeout: Duration,
    /// `peer.lanes`: the number of shard threads that keep their own connection to each peer; 0
    /// selects up to 16, and fewer as the cluster grows.
    pub lanes: usize,
    /// `peer.max_mtu`: the ceiling of MTU discovery; 0 = no ceiling.
    pub max_mtu: u16,
    /// `peer.disable_gso`.
    pub disable_gso: bool,
    /// `peer.sync_rate`: bytes per second that each sync may send; 0 = unlimited.
    pub sync_rate: ByteSize,
    /// `peer.compression`.
    pub compression: Compression,
}

/// The peers to which a node sends syncs, repairs and large writes in compressed form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Compression {
    /// Peers in other zones, or all peers if this node's profile is [`GossipProfile::Wan`].
    Auto,
    /// All peers, with LZ4.
    Lz4,
    /// No peer.
    Off,
}

/// The choice of the copy that answers a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ReadPolicy {
    /// This node's copy, else one in its zone, else the primary.
    Nearest,
    /// The primary.
    Primary,
}

/// The ports for clients.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ClientConfig {
    /// `client.listen`; empty = off.
    pub listen: Vec<SocketAddr>,
    /// `client.unix_socket`.
    pub unix_socket: Option<PathBuf>,
    /// `client.unix_socket_mode`, such as `0o660`.
    pub unix_socket_mode: u32,
    /// `client.cluster_listen`; if empty, the client port + 10000, or a free port if that is not a
    /// valid port.
    pub cluster_listen: Vec<SocketAddr>,
    /// `client.advertise`, if it has an IP address.
    pub advertise: Option<SocketAddr>,
    /// `client.cluster_advertise`, if it has an IP address.
    pub cluster_advertise: Option<SocketAddr>,
    /// `client.tls_listen`; empty = off.
    pub tls_listen: Vec<SocketAddr>,
    /// `client.cluster_tls_listen`; empty = off.
    pub cluster_tls_listen: Vec<SocketAddr>,
    /// `client.tls_cert_file`.
    pub tls_cert_file: Option<PathBuf>,
    /// `client.tls_key_file`.
    pub tls_key_file: Option<PathBuf>,
    /// `client.tls_client_ca_file`: the authorities of the certificates that clients must present.
    pub tls_client_ca_file: Option<PathBuf>,
    /// `client.op_timeout`: the timeout of one command.
    pub op_timeout: Duration,
    /// `client.reads`.
    pub reads: ReadPolicy,
    /// `client.library_reads`.
    pub library_reads: ReadPolicy,
    /// `client.password_file`.
    pub password_file: Option<PathBuf>,
    /// `client.acl_file`.
    pub acl_file: Option<PathBuf>,
    /// `client.max_clients`.
    pub max_clients: usize,
    /// `client.idle_timeout`; zero = never.
    pub idle_timeout: Duration,
    /// `client.tcp_keepalive`; zero = off.
    pub tcp_keepalive: Duration,
    /// `client.notify_keyspace_events`.
    pub notices: Notices,
    /// `client.output_buffer_limit`: a connection with more unsent replies is closed.
    pub output_buffer_limit: ByteSize,
    /// `client.buffers_limit`: the limit for the buffers of all connections together.
    pub buffers_limit: ByteSize,
    /// `client.max_value_size`.
    pub max_value_size: ByteSize,
    /// `client.databases`: clients may use the databases with lower numbers.
    pub databases: u8,
    /// `client.ordered_writes`.
    pub ordered_writes: bool,
    /// `client.cluster_commands`.
    pub cluster_commands: ClusterCommands,
    /// `client.cluster_events`.
    pub cluster_events: ClusterEvents,
    /// `client.moving_address`: whether the `MOVING` notification of a stopping node includes
    /// another node's address.
    pub moving_address: bool,
    /// `client.danger_allow_anonymous`: listen beyond loopback without a password.
    pub danger_allow_anonymous: bool,
}

/// The clients for which the client port answers `CLUSTER`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterCommands {
    /// All clients, except those whose library would switch to cluster mode if `CLUSTER` succeeded.
    Auto,
    /// All clients.
    Always,
    /// No client.
    Never,
}

/// The keyspace notifications that a subscriber on the cluster port gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterEvents {
    /// Those of all nodes.
    All,
    /// Those of the keys whose primary is its node, as in Redis Cluster.
    Own,
}

/// The node as a Redis Sentinel.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct SentinelConfig {
    /// `sentinel.name`; `None` = the cluster's name.
    pub name: Option<String>,
    /// `sentinel.listen`; empty = off.
    pub listen: Vec<SocketAddr>,
    /// `sentinel.tls_listen`; empty = off.
    pub tls_listen: Vec<SocketAddr>,
}

impl SentinelConfig {
    /// Returns whether any of the settings is given.
    #[doc(hidden)]
    pub fn is_set(&self) -> bool {
        self.name.is_some() || !self.listen.is_empty() || !self.tls_listen.is_empty()
    }
}

/// The admin interfaces.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct AdminConfig {
    /// `admin.listen`; empty = off.
    pub listen: Vec<SocketAddr>,
    /// `admin.socket`.
    pub socket: PathBuf,
    /// `admin.hosts`: additional host names that admin HTTP accepts.
    pub hosts: Vec<String>,
    /// `admin.metric_prefixes`: prefixes of keys that have their own metrics.
    pub metric_prefixes: Vec<String>,
}

/// Scripts.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ScriptConfig {
    /// `script.time_limit`: how long a script may run.
    pub time_limit: Duration,
}

/// The memory budget.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MemoryConfig {
    /// `memory.limit` in bytes (a share of the machine's memory is resolved when it is loaded).
    pub limit: ByteSize,
    /// `memory.policy`.
    pub policy: MemoryPolicy,
    /// `memory.protect`: prefixes of the keys that are never evicted.
    pub protect: Vec<String>,
}

/// The policy for a write when the memory budget is used up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryPolicy {
    /// Other entries are evicted.
    Evict,
    /// The write is answered `OOM`.
    Refuse,
    /// Entries with an expiry are evicted. If none is left, the write is answered `OOM`.
    EvictVolatile,
}

/// The snapshot file, for a warm restart.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct SnapshotConfig {
    /// `snapshot.enabled`.
    pub enabled: bool,
    /// `snapshot.interval`: how often the file is written while the node runs; zero = only when it
    /// stops.
    pub interval: Duration,
}

/// Logging.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LogConfig {
    /// `log.level`: a `tracing` filter such as `info` or `info,chickadee::peer=debug`.
    pub level: String,
    /// `log.format`.
    pub format: LogFormat,
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// Text. Under systemd's journal, lines have a priority and no time.
    Auto,
    /// One line of text per event.
    Text,
    /// One JSON object per event.
    Json,
    /// Structured events, sent to systemd's journal.
    Journald,
}

/// The default port of a seed.
const SEED_PORT: u16 = 7401;

/// Returns a seed as `host:port`, adding the default peer port if it has none.
pub fn seed_address(seed: &str) -> String {
    let after_brackets = seed.rsplit_once(']').map_or(seed, |(_, rest)| rest);
    let bare_v6 = !seed.contains(']') && seed.matches(':').count() > 1;
    match (after_brackets.contains(':'), bare_v6) {
        (_, true) => format!("[{seed}]:{SEED_PORT}"),
        (true, false) => seed.to_owned(),
        (false, false) => format!("{seed}:{SEED_PORT}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_has_the_peer_port_unless_it_names_another() {
        for (seed, address) in [
            ("node1", "node1:7401"),
            ("10.0.0.1:99", "10.0.0.1:99"),
            ("::1", "[::1]:7401"),
            ("[::1]", "[::1]:7401"),
            ("[::1]:99", "[::1]:99"),
        ] {
            assert_eq!(seed_address(seed), address);
        }
    }
}
