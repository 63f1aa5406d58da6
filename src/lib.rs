//! Chickadee: a distributed in-memory cache that any Redis client can use on any node.
//!
//! Nodes find each other through seed addresses, agree on which nodes hold each slot of the
//! keyspace, replicate writes, and restore the copies of a node that dies. The `chickadee` program
//! runs one node. This library runs the same node inside another program:
//!
//! ```
//! use std::time::Duration;
//!
//! use chickadee::{Config, Node};
//!
//! #[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
//! struct Bird {
//!     name: String,
//!     seeds: u32,
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let folder = tempfile::tempdir()?;
//! # let data = folder.path();
//! // Three nodes in one process, each with its own threads and ports.
//! let first = Node::start(Config::on_loopback("ada".parse()?, data.join("ada"))).await?;
//! let mut nodes = vec![first];
//! for name in ["bob", "cyd"] {
//!     let mut config = Config::on_loopback(name.parse()?, data.join(name));
//!     config.cluster.join = vec![nodes[0].addresses().peer.to_string()];
//!     nodes.push(Node::start(config).await?);
//! }
//! for node in &nodes {
//!     node.ready().await?;
//! }
//!
//! // A key that is set at one node can be read at every other.
//! nodes[0].cache().set("greeting", "chick-a-dee-dee").await?;
//! let got = nodes[1].cache().get("greeting").await?;
//! assert_eq!(got.as_deref(), Some(&b"chick-a-dee-dee"[..]));
//!
//! let bird = Bird { name: "Ada".to_owned(), seeds: 80_000 };
//! let birds = |node: &Node| node.cache().typed::<Bird>("bird:", Duration::from_mins(10));
//! birds(&nodes[1]).set(7, &bird).await?;
//! assert_eq!(birds(&nodes[2]).get(7).await?, Some(bird));
//! assert_eq!(nodes[2].members().len(), 3);
//!
//! // One node leaves permanently and hands its slots over. No key is lost.
//! assert_eq!(nodes.remove(0).leave().await, 0);
//! assert!(nodes[0].cache().delete("greeting").await?);
//! assert!(nodes[1].stats().limit_bytes > 0);
//! for node in nodes {
//!     node.shutdown().await;
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # The API
//!
//! | type | purpose |
//! |---|---|
//! | [`Config`] | the settings of a node |
//! | [`Node`] | starts, inspects and stops a node |
//! | [`TypedCache`] | caches values of one type, and loads each once for the whole cluster |
//! | [`Cache`] | runs commands on the keys of the whole cluster |
//! | [`KeyEvents`] | a stream of changes to keys |
//! | [`Error`], [`LoadError`], [`Outcome`] | why a call failed, and whether it is safe to retry |
//!
//! The API is what this documentation shows. Hidden items exist for the program and the tests, and
//! may change with any release.
//!
//! The default feature `cli` builds the program. Set `default-features = false` to omit its
//! dependencies.
//!
//! # Structure
//!
//! This crate has the command line (`cli`) and the library's public paths. The internal crates of
//! the workspace have the rest. Start reading at `docs/contributing/architecture.md`.

#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod cli;

/// The manual's page on embedding. Its links work in the folder `docs` of the source.
///
// Only rustdoc reads the page, so an edit rebuilds nothing.
#[cfg_attr(doc, doc = include_str!("../docs/using/embedding.md"))]
pub mod embedding {}

/// Runs the README's Rust example as a test.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
mod readme {}

#[doc(no_inline)]
pub use bytes::Bytes;
pub use chickadee_base::resp::Reply;
pub use chickadee_base::types::{Db, Event, NodeName};
pub use chickadee_node::admin::status::{Addresses, Member, Status};
pub use chickadee_node::{Cache, Error, LoadError, Node, Outcome, Stats, TypedCache};
pub use chickadee_pubsub::{KeyEvent, KeyEvents};
pub use chickadee_system::config::Config;

/// The status of a node, as its admin interface reports it.
pub mod admin {
    pub use chickadee_node::admin::AdminError;

    /// The parts of [`Status`](crate::Status).
    pub mod status {
        pub use chickadee_node::admin::status::{
            Activity, ActivityKind, Addresses, ClusterLevel, Member, MemberCounts, NodeStatus,
            RingStatus, StalledIntent, Stamp, Status, StoreStatus, WorkProgress,
        };
    }
}

/// The settings of a node. Loading validates them.
pub mod config {
    pub use chickadee_system::config::load::ConfigError;
    pub use chickadee_system::config::{
        Acks, AcksShortfall, AdminConfig, ClientConfig, ClusterCommands, ClusterConfig,
        ClusterEvents, Compression, Config, GossipConfig, GossipProfile, LogConfig, LogFormat,
        MemoryConfig, MemoryPolicy, MinorityPolicy, NodeConfig, PeerConfig, ReadPolicy,
        ScriptConfig, SecurityConfig, SentinelConfig, SnapshotConfig, StopPolicy,
    };
}

/// The causes that an [`Error`] wraps.
pub mod error {
    pub use chickadee_node::persist::{NodeFileError, StorageError};
    pub use chickadee_peer::quic::TransportError;
    pub use chickadee_server::UsersError;
    pub use chickadee_system::tls::{PemError, SecretError};
}

/// The verdict on a cluster's health.
pub mod overview {
    pub use chickadee_overview::{Level, Verdict};
}

/// The plain values in settings, statuses and events.
pub mod types {
    pub use chickadee_base::types::{
        ByteSize, ClusterName, Db, Event, MemberState, NodeName, Notices, Phase, WallMillis,
        Weight, Zone,
    };
}
