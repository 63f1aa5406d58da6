//! Chickadee: a distributed in-memory cache that any Redis client can use on any node.
//!
//! Nodes find each other by a seed's address, agree on which node has which slot of the key space,
//! keep copies, and mend what a dead node leaves. The program `chickadee` runs a node; this library
//! is the same node inside another program:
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
//! // Three nodes in one process, each on threads and ports of its own.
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
//! // What is set at one is there at every other.
//! nodes[0].cache().set("greeting", "chick-a-dee-dee").await?;
//! let got = nodes[1].cache().get("greeting").await?;
//! assert_eq!(got.as_deref(), Some(&b"chick-a-dee-dee"[..]));
//!
//! let bird = Bird { name: "Ada".to_owned(), seeds: 80_000 };
//! nodes[1].cache().set_value("bird", &bird, Some(Duration::from_mins(10))).await?;
//! assert_eq!(nodes[2].cache().get_value("bird").await?, Some(bird));
//! assert_eq!(nodes[2].members().len(), 3);
//!
//! // One leaves for good and hands everything over; what it held is still there.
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
//! # Parts
//!
//! An arrow means *may use*; `tests/checks/tidy` holds the table. The [manual] says how they work
//! together: begin with its [architecture](manual::architecture).
//!
//! ```text
//!    cli ──► node ──────────────────────────────────────────────┐  WIRING: knows every part
//!             │                                                 │
//!             ▼                                                 ▼
//!    gossip   transport   persist   tls   server   admin           DRIVERS: one kind of I/O each
//!      │         │           │               │        │
//!      └► members ◄──┴─► peers                └──► cluster ◄──┘    SERVICES: async, no socket
//!             │              │                        │            or clock of their own
//!             ▼              ▼                        ▼
//!    membership     wire   store   script   command   ring   hlc   CORES: of state, input and now
//!                                    lua                  resp
//!
//!      types  limits  config  clock  metrics  rng  net  tasks  audit  places   VOCABULARY
//! ```
//!
//! What an embedding program needs stands at the root of the crate. The modules are public so that
//! the program and the tests can reach them; their items change with any release.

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

pub use admin::status::{Addresses, Member, Status};
pub use config::Config;
pub use node::{Cache, Error, Node, Seams, Stats};
pub use pubsub::{KeyEvent, KeyEvents};
#[doc(hidden)]
pub use released_paths::{channels, clock, members, net, rng, tasks, transport, value, wire};
pub use resp::Reply;
pub use types::{Db, Event, NodeName};
