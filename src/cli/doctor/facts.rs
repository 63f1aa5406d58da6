//! The input of the checks of `chickadee doctor`. The module `probe` gathers it from this machine,
//! and the module `query` from a node's admin API.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

use chickadee_base::types::{ByteSize, ClusterFacts, SecretIds, WallMillis};
use chickadee_node::admin::status::{LargestValue, Member, Peer, Ring, Status};
use chickadee_system::config::Config;
use chickadee_system::config::load::Loaded;

use crate::cli::file_report::FileReport;

/// All input of the checks.
#[derive(Clone, Debug)]
pub(super) struct Facts {
    /// The settings, with their sources.
    pub(super) loaded: Loaded,
    /// This machine.
    pub(super) machine: MachineFacts,
    /// The folder for data.
    pub(super) folder: Folder,
    /// The snapshot files in the data folder that a node has set aside (renamed) instead of
    /// deleting them.
    pub(super) set_aside: SetAsideFiles,
    /// The secret file; `None` if none is set.
    pub(super) secret: Option<SecretFileState>,
    /// The fingerprints in that file, if it is usable.
    pub(super) secret_ids: Option<SecretIds>,
    /// The result of reading the files that a node reads at its start.
    pub(super) files: Vec<FileReport>,
    /// The permission bits of the password file; `None` if there is none.
    pub(super) password_mode: Option<u32>,
    /// Whether clients need no login; `None` if the users cannot be read.
    pub(super) allows_anonymous: Option<bool>,
    /// The files of certificates.
    pub(super) certificates: Vec<CertificateFile>,
    /// The hosts to which TLS clients are sent.
    pub(super) announced: Vec<AnnouncedHost>,
    /// The wall-clock time.
    pub(super) now: WallMillis,
    /// The ports that a node with these settings binds.
    pub(super) ports: Vec<Port>,
    /// The seeds.
    pub(super) seeds: Vec<Seed>,
    /// The routes to the seeds, and to the peers of the queried node if it runs on this machine.
    pub(super) routes: Vec<Route>,
    /// The reports of the node whose admin API was queried; `None` if no node answered.
    pub(super) node: Option<NodeFacts>,
}

impl Facts {
    /// Returns the settings.
    pub(super) const fn config(&self) -> &Config {
        &self.loaded.config
    }

    /// Returns the node, if it runs on this machine.
    pub(super) fn node_here(&self) -> Option<&NodeFacts> {
        self.node.as_ref().filter(|node| node.is_here)
    }
}

/// The resources that this machine grants to the `doctor` process. A node that is started as
/// another user, or with other limits, may get different ones.
#[derive(Clone, Debug)]
pub(super) struct MachineFacts {
    /// Memory of the machine, or of the control group.
    pub(super) memory: ByteSize,
    /// The receive buffer that a UDP socket got when it requested as much as a node does, in bytes.
    /// `None` if the test failed.
    pub(super) receive_buffer: Option<usize>,
    /// The hard limit of open files; `None` if unlimited.
    pub(super) open_files: Option<u64>,
    /// The mode of transparent huge pages; `None` if the system has none.
    pub(super) huge_pages: Option<String>,
    /// Whether this process runs as root.
    pub(super) is_root: bool,
}

/// The state of the data folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Folder {
    /// It is writable. Holds the free space, if the system reports it.
    Writable(Option<ByteSize>),
    /// It does not exist, but can be created. Holds the free space.
    Creatable(Option<ByteSize>),
    /// It cannot be written to or created. Holds the reason.
    Refused(String),
}

/// Snapshot files that a node has set aside.
#[derive(Clone, Debug, Default)]
pub(super) struct SetAsideFiles {
    /// The files that the node did not load, or loaded only in part.
    pub(super) unused: Vec<PathBuf>,
    /// The latest snapshot that was set aside because the cluster had a newer state.
    pub(super) superseded: Option<PathBuf>,
}

/// The state of a file that holds a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SecretFileState {
    /// It is valid and private.
    Good,
    /// This user may not read it.
    Denied,
    /// Users other than its owner and group have access to it.
    Exposed(String),
    /// It is missing or invalid. Holds the reason.
    Bad(String),
}

/// A host name or an IP address that a node announces to TLS clients.
#[derive(Clone, Debug)]
pub(super) struct AnnouncedHost {
    /// The setting that determines it.
    pub(super) key: &'static str,
    /// The mode of the clients that get it.
    pub(super) mode: &'static str,
    pub(super) host: String,
    /// Whether the node's certificate is valid for it.
    pub(super) is_certified: bool,
}

/// A file of certificates.
#[derive(Clone, Debug)]
pub(super) struct CertificateFile {
    /// Its setting.
    pub(super) key: &'static str,
    /// Its path.
    pub(super) path: PathBuf,
    /// The validity period of its certificates.
    pub(super) validity: Validity,
}

/// The validity period of a certificate file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Validity {
    /// The file is valid from the first time until the second.
    Between(WallMillis, WallMillis),
    /// This user may not read it.
    Denied,
    /// It has no usable certificate. Holds the reason.
    Bad(String),
}

/// A port that the settings tell a node to bind.
#[derive(Clone, Debug)]
pub(super) struct Port {
    /// Its setting.
    pub(super) key: &'static str,
    /// The address.
    pub(super) address: SocketAddr,
    /// Whether it could be bound.
    pub(super) state: PortState,
}

/// Whether a port could be bound.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum PortState {
    /// It is free.
    Free,
    /// It is in use.
    Taken,
    /// Binding failed for another reason, given here.
    Refused(String),
}

/// A seed that the settings name.
#[derive(Clone, Debug)]
pub(super) struct Seed {
    /// `host:port`.
    pub(super) name: String,
    /// Its addresses, or why there are none.
    pub(super) addresses: Result<Vec<SocketAddr>, String>,
}

/// This machine's route to another node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Route {
    /// The node's peer address.
    pub(super) to: SocketAddr,
    /// The route's MTU in bytes, as far as the kernel knows it.
    pub(super) mtu: u32,
}

/// A node's reports about itself and its cluster.
#[derive(Clone, Debug)]
pub(super) struct NodeFacts {
    /// The admin address or socket that was queried.
    pub(super) endpoint: String,
    /// Whether the node runs on this machine.
    pub(super) is_here: bool,
    /// Its status.
    pub(super) status: Status,
    /// Its settings by key. Only known if its Unix socket could be queried.
    pub(super) settings: Option<BTreeMap<String, String>>,
    /// Why it is not ready.
    pub(super) reasons: Vec<String>,
    /// The members.
    pub(super) members: Vec<Member>,
    /// Its peers.
    pub(super) peers: Vec<Peer>,
    /// The placement.
    pub(super) ring: Ring,
    /// The cluster facts, if the node reports them.
    pub(super) cluster: Option<ClusterFacts>,
    /// Its largest value. Only known if it was queried over its Unix socket.
    pub(super) largest: Option<LargestValue>,
    /// Its metrics by name, with the series of each metric summed.
    pub(super) stats: BTreeMap<String, f64>,
    /// The settings that should be equal but are not, each with the members that differ.
    pub(super) differing_settings: BTreeMap<String, Vec<String>>,
    /// The expiry of each certificate that it has loaded, by use: `client` or `peer`.
    pub(super) certificate_ends: BTreeMap<String, WallMillis>,
    /// The status of the other members that answered, by id.
    pub(super) others: BTreeMap<String, Status>,
}

#[cfg(test)]
pub(super) use fixtures::{good, good_node, member};

/// The facts of a healthy setup, which tests modify.
#[cfg(test)]
mod fixtures {
    use chickadee_base::types::{MemberState, WallMillis};
    use chickadee_node::admin::status::{RingNode, RingStatus, Stamp};

    use serde_json::json;

    use super::*;

    fn at(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
    }

    pub(in crate::cli::doctor) fn good() -> Facts {
        let name = "n1".parse().unwrap();
        let config = Config::on_loopback(name, "/data");
        Facts {
            loaded: Loaded { config, origins: BTreeMap::default() },
            machine: MachineFacts {
                memory: ByteSize(8 << 30),
                receive_buffer: Some(4 << 20),
                open_files: Some(1 << 20),
                huge_pages: Some("madvise".to_owned()),
                is_root: true,
            },
            folder: Folder::Writable(Some(ByteSize(1 << 40))),
            set_aside: SetAsideFiles::default(),
            secret: None,
            secret_ids: None,
            files: Vec::new(),
            password_mode: None,
            allows_anonymous: Some(true),
            certificates: Vec::new(),
            announced: Vec::new(),
            now: WallMillis(1_800_000_000_000),
            ports: Vec::new(),
            seeds: Vec::new(),
            routes: Vec::new(),
            node: None,
        }
    }

    pub(in crate::cli::doctor) fn member(number: u16, zone: Option<&str>) -> Member {
        let member = json!({
            "id": format!("{number:032x}"), "name": format!("n{number}"), "self": number == 1,
            "state": "alive", "phase": "active", "since": Stamp(WallMillis(1)),
            "gossip": at(7400 + number), "admin": at(9400 + number),
            "zone": zone, "weight": 1, "generation": 1, "version": "0.1.0",
        });
        serde_json::from_value(member).unwrap()
    }

    fn status(number: u16) -> Status {
        let Member { id, name, version, .. } = member(number, None);
        let mut ring = RingStatus::default();
        ring.nodes = 2;
        let status = json!({
            "node": { "id": id, "name": name, "version": version, "protocol": 1 },
            "cluster": "chickadee",
            "ready": true,
            "phase": "active",
            "members": { "alive": 2, "suspect": 0, "dead": 0, "left": 0 },
            "ring": ring,
            "store": { "keys": 0, "tombstones": 0, "used_bytes": 0, "limit_bytes": 1 << 30 },
            "uptime_seconds": 100.0,
            "addresses": {
                "client": at(6379), "cluster": at(16379), "gossip": at(7400), "peer": at(7401),
                "admin": at(9400),
            },
        });
        serde_json::from_value(status).unwrap()
    }

    /// Returns the facts of `n1`, which runs on this machine in a cluster with `n2`.
    pub(in crate::cli::doctor) fn good_node() -> NodeFacts {
        let node = |number: u16| RingNode {
            id: format!("{number:032x}"),
            name: format!("n{number}"),
            zone: None,
            weight: 1,
            slots_preferred: 8192,
            slots_replica: 8192,
        };
        NodeFacts {
            endpoint: "127.0.0.1:9400".to_owned(),
            is_here: true,
            differing_settings: BTreeMap::new(),
            certificate_ends: BTreeMap::new(),
            status: status(1),
            settings: Some(BTreeMap::new()),
            reasons: Vec::new(),
            members: vec![member(1, None), member(2, None)],
            peers: vec![Peer {
                id: format!("{:032x}", 2),
                name: "n2".to_owned(),
                state: MemberState::Alive,
                address: None,
                zone: None,
                version: None,
                connected: true,
                rtt_seconds: None,
                queue_bytes: 0,
                dirty_slots: 0,
                last_seen: None,
                clock_offset_seconds: Some(-0.01),
                last_error: None,
            }],
            ring: Ring {
                placement_id: "00".to_owned(),
                replicas: 2,
                nodes: vec![node(1), node(2)],
            },
            cluster: Some(ClusterFacts {
                name: "chickadee".parse().unwrap(),
                replicas: 2,
                virtual_nodes: 256,
                ring_grace: std::time::Duration::from_secs(30),
                tombstone_grace: std::time::Duration::from_hours(1),
                revision: 1,
                origin: 0,
            }),
            largest: Some(LargestValue { db: 0, key: "report".to_owned(), bytes: 5 << 20 }),
            stats: BTreeMap::from([
                ("udp_receive_buffer_bytes".to_owned(), 4_194_304.0),
                ("max_fds".to_owned(), 1_048_576.0),
                ("slots_sharing_zone".to_owned(), 0.0),
            ]),
            others: BTreeMap::from([(format!("{:032x}", 2), status(2))]),
        }
    }
}
