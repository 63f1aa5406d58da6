//! The one place where the command line starts a node.

use crate::cli::reload::Reload;
use crate::cli::service::ServiceManager;
use crate::config::Config;
use crate::node::{Error, Node};
use crate::runtime::tasks::{BoxFuture, Latch};

/// The reason why a node failed to run.
#[derive(Debug)]
pub(super) enum NodeFailure {
    /// The settings, or the secret file that they name, are invalid.
    Settings(String),
    /// Any other error, such as a port that is in use or a final snapshot that failed.
    Failed(String),
}

impl From<Error> for NodeFailure {
    fn from(error: Error) -> Self {
        match error {
            Error::Settings(_) | Error::Secret(_) => Self::Settings(error.to_string()),
            other => Self::Failed(other.to_string()),
        }
    }
}

/// Runs a node until `stop` opens, which pauses it, or until it leaves the cluster. Reloads its
/// settings on SIGHUP.
pub(super) fn run_node(
    config: Config,
    stop: Latch,
    reload: Reload,
) -> BoxFuture<'static, Result<(), NodeFailure>> {
    Box::pin(async move {
        let manager = ServiceManager::default();
        let stop_timeout = config.cluster.leave_timeout;
        let node = Node::start(config).await?;
        let life = async {
            tokio::select! {
                biased;
                () = node.stopped() => Ok(()),
                () = stop.opened() => node.pause().await,
                () = reload.follow(&node, &manager) => Ok(()),
            }
        };
        let ended = manager.report_until(&node, stop_timeout, life).await;
        ended.map_err(|error| NodeFailure::Failed(error.to_string()))
    })
}
