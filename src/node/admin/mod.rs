//! The admin HTTP interface: read-only over TCP, and with actions over a Unix socket.
//!
//! ```text
//!   TCP ───► http ─► routes ─► trait AdminSource (the node implements it)
//!   socket ─►  │        └────► exposition: metrics as text
//!              └ limits the number of connections, and the lifetime of each TCP connection
//! ```
//!
//! It runs on its own thread, so its load never delays the rest of the node. It changes state only
//! through [`Actions`], and never over TCP. Routes about keys need the socket or a client's login.
//!
//! In reading order:
//!
//! - `http` accepts connections, and `hosts` checks their host names.
//! - `routes` has the handlers, and `actions` the operations that change state.
//! - `status`, `usage` and `slow_log` have the JSON types that scripts rely on.
//! - `exposition` and `stats` render metrics.
//! - `overview_stream` feeds the status page, `status.html`.
//! - `response_cache` limits the cost of large responses, and `survey_pacer` that of usage reports.
//!
//! # Decision: admin actions use a Unix socket
//!
//! File permissions authorize them, and TCP is read-only. The price: actions cannot be run
//! remotely.
//!
//! *Rejected:* an HTTP token, which is one more secret to distribute.

mod actions;
mod exposition;
mod hosts;
mod http;
mod overview_stream;
mod response_cache;
mod routes;
pub mod slow_log;
pub mod stats;
pub mod status;
mod survey_pacer;
pub mod usage;

use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) use actions::ActionFuture;
pub use actions::Actions;
use bytes::Bytes;
use chickadee_base::types::Db;
use chickadee_base::types::key_access::{AccessRefusal, KeyAccess};
use chickadee_system::metrics::Series;
use chickadee_system::runtime::tasks::BoxFuture;
pub(crate) use exposition::exposition;
pub use hosts::AllowedHosts;
pub use http::{AdminError, AdminListeners, ServeOptions};
pub use overview_stream::OverviewSnapshot;
use tokio::sync::watch;

use crate::admin::slow_log::SlowCommands;
use crate::admin::status::{
    Convergence, Explained, Facts, Located, Member, Peer, Ring, SdTarget, SlotFilter, SlotRow,
    Status, sd_targets,
};
use crate::admin::usage::{HotKeys, PrefixMetrics, Usage};

/// The interface through which admin HTTP reads the current state of the node.
pub trait AdminSource: Actions {
    /// Returns the node's own status.
    fn status(&self) -> Status;

    /// Returns this node's overview of the whole cluster, which is updated every second.
    fn overviews(&self) -> watch::Receiver<Arc<OverviewSnapshot>>;

    /// Returns every member in this node's member table, sorted by name. That includes this node,
    /// and members that are dead or have left.
    fn members(&self) -> Vec<Member>;

    /// Returns the targets for Prometheus.
    fn targets(&self) -> Vec<SdTarget> {
        sd_targets(&self.status().cluster, &self.members())
    }

    /// Returns every other member, sorted by name.
    fn peers(&self) -> Vec<Peer>;

    /// Returns the placement.
    fn ring(&self) -> Ring;

    /// Checks whether a caller over TCP may learn of keys. The default implementation is for a
    /// source whose clients need no login.
    fn check_key_access(&self, _access: KeyAccess<'_>) -> Result<(), AccessRefusal> {
        Ok(())
    }

    /// Returns the replica set of a key.
    fn locate(&self, key: &[u8]) -> Located;

    /// Returns the number of databases that clients can use now.
    fn database_count(&self) -> u8 {
        Db::COUNT
    }

    /// Asks each member of a key's replica set, including the primary, for its copy of the key.
    fn explain(&self, db: Db, key: Bytes) -> BoxFuture<'_, Explained>;

    /// Asks all members whether the cluster has converged: every member that is not gone is ready
    /// and has the same placement. The default implementation is for a single node.
    fn converged(&self) -> BoxFuture<'_, Convergence> {
        Box::pin(async {
            let missing = self.ready().err().unwrap_or_default();
            let well = missing.is_empty();
            Convergence { converged: well, replicated: well, missing }
        })
    }

    /// Returns the slots of which this node has a copy, in ascending order.
    fn slots(&self, filter: SlotFilter) -> Vec<SlotRow>;

    /// Checks whether the node is ready. The error lists every reason why it is not.
    fn ready(&self) -> Result<(), Vec<String>>;

    /// Like [`Self::ready`], but accepts an active node that is syncing additional slots.
    fn serving(&self) -> Result<(), Vec<String>> {
        self.ready()
    }

    /// Returns a description of the problem if the node has no quorum, and `None` if it has one.
    fn minority(&self) -> Option<String> {
        None
    }

    /// Returns the metrics that the node records, including those of its shard threads, as
    /// Prometheus text, without the series that `exposition` adds.
    fn metrics(&self) -> String;

    /// Returns the counters and gauges among [`Self::metrics`].
    fn series(&self) -> Vec<Series>;

    /// Asks all members for their usage by key prefix. Separators such as `:` divide a key's name
    /// into parts, and a prefix has up to `depth` parts that are not just ids. A prefix that very
    /// few keys have could reveal a key's name, so it is shown only if `shows_rare` is set.
    fn usage(&self, _depth: u8, _shows_rare: bool) -> BoxFuture<'_, Usage> {
        Box::pin(async { Usage::default() })
    }

    /// Asks all members for their hottest keys and largest values, and lists `count` of each.
    fn hot_keys(&self, _count: u8) -> BoxFuture<'_, HotKeys> {
        Box::pin(async { HotKeys::default() })
    }

    /// Asks all members for their slow commands, and lists the `count` newest.
    fn slow_log(&self, _count: u8) -> BoxFuture<'_, SlowCommands> {
        Box::pin(async { SlowCommands::default() })
    }

    /// Returns this node's metrics for the prefixes in `admin.metric_prefixes`.
    fn prefix_metrics(&self) -> Vec<PrefixMetrics> {
        Vec::new()
    }

    /// Returns the seconds that each peer recently took to confirm writes, by the peer's id.
    fn replication_waits(&self) -> BTreeMap<String, f64> {
        BTreeMap::new()
    }

    /// Returns each setting that should be equal on all nodes, with the names of the members whose
    /// value differs from the most common one.
    fn differing_settings(&self) -> BTreeMap<&'static str, Vec<String>> {
        BTreeMap::new()
    }

    /// Returns the cluster-wide settings.
    fn facts(&self) -> Facts;

    /// Returns the settings in effect by key, with absolute paths. Unset ones are left out.
    fn settings(&self) -> BTreeMap<&'static str, String> {
        BTreeMap::new()
    }

    /// Returns the purpose and the expiry time, in Unix seconds, of each certificate in use.
    fn certificate_ends(&self) -> Vec<(&'static str, f64)> {
        Vec::new()
    }
}
