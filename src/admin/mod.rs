//! How a node is watched and controlled: HTTP over TCP to look, over a unix socket to change
//! something.
//!
//! ```text
//!   TCP ───► http ─► routes ─► trait Source (the node implements it)
//!   socket ─►  │        └────► exposition: metrics as text
//!              └ bounded connections, each for a bounded time
//! ```
//!
//! It runs on a thread of its own: however much it is asked, nothing else of the node waits for it.
//! Nothing here changes anything but through [`Actions`]; over TCP there is no action at all. The
//! structs of `status` are what scripts rely on.

mod actions;
mod exposition;
mod hosts;
mod http;
mod overview_stream;
mod response_cache;
mod routes;
pub mod stats;
pub mod status;

pub(crate) use actions::Acted;
pub use actions::Actions;
pub(crate) use exposition::exposition;
pub use hosts::Hosts;
pub use http::{AdminError, Bound, Served};
pub use overview_stream::Seen;

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::watch;

use crate::admin::status::{
    Convergence, Explained, Facts, Located, Member, Peer, Ring, SlotFilter, SlotRow, Status,
};
use crate::runtime::tasks::BoxFuture;
use crate::types::Db;

/// What admin asks of the node. Answers are of this moment.
pub trait Source: Actions {
    /// The node by its own word.
    fn status(&self) -> Status;

    /// The whole cluster as this node sees it, anew each second.
    fn overviews(&self) -> watch::Receiver<Arc<Seen>>;

    /// Every member that is not forgotten, this node included, by name.
    fn members(&self) -> Vec<Member>;

    /// Every other member, by name.
    fn peers(&self) -> Vec<Peer>;

    /// The placement.
    fn ring(&self) -> Ring;

    /// The nodes that should have a key.
    fn locate(&self, key: &[u8]) -> Located;

    /// What each replica has of a key; the replicas are asked.
    fn explain(&self, db: Db, key: Bytes) -> BoxFuture<'_, Explained>;

    /// Whether all members are as they should be; they are asked. As it stands, of a node that is
    /// alone.
    fn converged(&self) -> BoxFuture<'_, Convergence> {
        Box::pin(async {
            let missing = self.ready().err().unwrap_or_default();
            let well = missing.is_empty();
            Convergence { converged: well, replicated: well, missing }
        })
    }

    /// The slots of which this node has a copy, in ascending order.
    fn slots(&self, filter: SlotFilter) -> Vec<SlotRow>;

    /// Whether the node is ready, else every reason why not.
    fn ready(&self) -> Result<(), Vec<String>>;

    /// The metrics that the node's recorder and its shard threads hold, as Prometheus text; what
    /// `exposition` adds is not part of it.
    fn metrics(&self) -> String;

    /// What the cluster agrees on.
    fn facts(&self) -> Facts;

    /// When the certificates in use end, in seconds since 1970, by what they are used for.
    fn certificate_ends(&self) -> Vec<(&'static str, f64)> {
        Vec::new()
    }
}
