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
//! nodes[1].cache().set_value("bird", &bird, Some(Duration::from_mins(10))).await?;
//! assert_eq!(nodes[2].cache().get_value("bird").await?, Some(bird));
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
//! | [`Cache`] | runs commands on the keys of the whole cluster |
//! | [`KeyEvents`] | a stream of changes to keys |
//! | [`Error`], [`LoadError`], [`Outcome`] | why a call failed, and whether it is safe to retry |
//!
//! The API consists of the crate root and the types that are reachable from it. Other items
//! exist for the program and the tests, and may change with any release.
//!
//! # Modules
//!
//! A module imports only from its own layer and from lower ones; `tests/checks/tidy` has the exact
//! table. The [manual] explains how they work together. Start with its
//! [architecture](manual::architecture) page.
//!
//! ```text
//!   WIRING        cli ──► node
//!     │           creates and connects all other parts
//!     ▼
//!   DRIVERS       server   admin   peer/quic   membership/socket   persist   tls
//!     │           one kind of I/O each
//!     ▼
//!   SERVICES      cluster   membership/service   peer   pubsub
//!     │           async, with no socket or clock of their own
//!     ▼
//!   CORES         command   script   store   collections   ring   hlc   resp
//!     │           membership/swim   peer/wire   overview   rdb   usage
//!     │           functions of state, input and the current time
//!     ▼
//!   FOUNDATIONS   types   limits   config   metrics   runtime   audit   pending_connections
//! ```

pub mod admin;
mod audit;
#[doc(hidden)]
pub mod cli;
#[doc(hidden)]
pub mod cluster;
mod collections;
#[doc(hidden)]
pub mod command;
pub mod config;
#[cfg(test)]
mod golden;
#[doc(hidden)]
pub mod hlc;
#[doc(hidden)]
pub mod internals;
mod limits;
pub mod manual;
mod membership;
#[doc(hidden)]
pub mod metrics;
#[doc(hidden)]
pub mod node;
pub mod overview;
mod peer;
mod pending_connections;
#[doc(hidden)]
pub mod persist;
mod pubsub;
#[doc(hidden)]
pub mod rdb;
mod released_paths;
#[doc(hidden)]
pub mod resp;
#[doc(hidden)]
pub mod ring;
mod runtime;
mod script;
#[doc(hidden)]
pub mod server;
#[doc(hidden)]
pub mod store;
#[doc(hidden)]
pub mod tls;
pub mod types;
mod usage;

pub use admin::status::{Addresses, Member, Status};
pub use config::Config;
#[doc(hidden)]
pub use node::Seams;
pub use node::{Cache, Error, LoadError, Node, Outcome, Stats};
pub use pubsub::{KeyEvent, KeyEvents};
#[doc(hidden)]
pub use released_paths::{channels, clock, members, net, rng, tasks, transport, value, wire};
pub use resp::Reply;
pub use types::{Db, Event, NodeName};
