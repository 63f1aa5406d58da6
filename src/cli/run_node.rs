//! The one place where the command line starts a node.

use std::convert::Infallible;
use std::mem::ManuallyDrop;
use std::net::IpAddr;
use std::path::Path;

use chickadee_node::limits::STALL_TIMEOUT;
use chickadee_node::persist::NodeFileError;
use chickadee_node::{Error, Node};
use chickadee_system::config::{Config, StopPolicy};
use chickadee_system::runtime::tasks::{BoxFuture, Latch};
use tracing::info;

use crate::cli::reload::Reload;
use crate::cli::service::ServiceManager;
use crate::cli::{file_report, host_address};

/// The reason why a node failed to run.
#[derive(Debug)]
pub(super) enum NodeFailure {
    /// The settings or a file are invalid, so another start would fail too.
    Settings(String),
    /// Any other error, such as a port that is in use or a final snapshot that failed.
    Failed(String),
    /// The node has stopped in order, because its host has this new address.
    AddressChanged(IpAddr),
}

impl NodeFailure {
    /// Classifies an error that occurred while the node started. If the secret is too short or too
    /// long, the message names its file, `secret_file`.
    fn of(error: &Error, secret_file: Option<&Path>) -> Self {
        let text = file_report::describe(error, secret_file);
        match error {
            Error::NodeFile(NodeFileError::Storage(_)) => Self::Failed(text),
            Error::Settings(_)
            | Error::Secret(_)
            | Error::Users(_)
            | Error::Pem(_)
            | Error::NodeFile(_) => Self::Settings(text),
            _ => Self::Failed(text),
        }
    }
}

/// Runs a node until it leaves the cluster, or until `stop` is signalled. On `stop`, the node
/// pauses or leaves, as `cluster.on_stop` says. Reloads its settings on SIGHUP.
pub(super) fn run_node(
    config: Config,
    stop: Latch,
    reload: Reload,
) -> BoxFuture<'static, Result<(), NodeFailure>> {
    Box::pin(async move {
        let manager = ServiceManager::default();
        let handover_timeout = config.cluster.leave_timeout.max(STALL_TIMEOUT);
        let stop_timeout = match config.cluster.on_stop {
            StopPolicy::Pause => handover_timeout,
            // A leave that times out is followed by a pause.
            StopPolicy::Leave => handover_timeout * 2,
        };
        let secret_file = config.security.secret_file.clone();
        tokio::select! {
            biased;
            () = stop.opened() => return Ok(()),
            () = host_address::wait(&config) => {}
        }
        let started = Node::start(config).await;
        let node = started.map_err(|error| NodeFailure::of(&error, secret_file.as_deref()))?;
        let mut new_address = None;
        let life = async {
            tokio::select! {
                biased;
                () = node.stopped() => Ok(()),
                () = stop.opened() => node.stop().await,
                new = node.address_changed() => {
                    new_address = Some(new).filter(|_| !node.is_stopping());
                    node.stop().await
                }
                () = reload.follow(&node, &manager) => Ok(()),
                never = log_readiness(&node) => match never {},
            }
        };
        let ended = manager.report_until(&node, stop_timeout, life).await;
        // The process is about to exit. Dropping the node would free its values one by one while
        // `ring_grace` runs, and wait for a thread that a stalled disk may block for ever.
        let _ends_with_the_process = ManuallyDrop::new(node);
        // The node has logged a failed snapshot, which is no reason to stay away.
        if let Some(new) = new_address.filter(|_| !stop.is_open()) {
            return Err(NodeFailure::AddressChanged(new));
        }
        ended.map_err(|error| NodeFailure::Failed(error.to_string()))
    })
}

/// Logs when the node is ready for the first time.
async fn log_readiness(node: &Node) -> Infallible {
    if node.ready().await.is_ok() {
        info!("node is ready");
    }
    std::future::pending().await
}
