//! The JSON of `/v1/slowlog`.

use serde::Serialize;

use crate::admin::status::Stamp;

/// The slow commands of the cluster's clients.
#[derive(Clone, Debug, Default, Serialize)]
pub struct SlowCommands {
    /// The names of the nodes whose logs are included.
    pub(crate) nodes: Vec<String>,
    /// The names of the members that did not answer.
    pub(crate) missing_nodes: Vec<String>,
    /// The commands, newest first.
    pub(crate) entries: Vec<SlowEntry>,
}

/// A slow command.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct SlowEntry {
    /// The name of the client's node.
    pub(crate) node: String,
    /// The id that `SLOWLOG GET` shows there.
    pub(crate) id: u64,
    /// The time at which the command ended.
    pub(crate) at: Stamp,
    pub(crate) duration_seconds: f64,
    /// The command's name and arguments, truncated and escaped.
    pub(crate) command: Vec<String>,
    /// The client's address.
    pub(crate) client: String,
    pub(crate) client_name: String,
}
