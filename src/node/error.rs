//! The errors of an embedded node, and of the command line that runs one.

use chickadee_peer::quic::TransportError;
use chickadee_system::config::load::ConfigError;
use chickadee_system::tls::{PemError, SecretError};
use thiserror::Error;

use crate::admin::AdminError;
use crate::persist::{NodeFileError, StorageError};
use chickadee_server::UsersError;

/// The reason why a node did not start, or why a call on it failed.
///
/// [`Error::outcome`] reports whether a failed command was executed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum Error {
    /// The settings are unsafe or cannot work. Nothing was started or changed; correct them.
    #[error("{0}")]
    Settings(String),
    /// The secret file cannot be used. Nothing was started.
    #[error(transparent)]
    Secret(#[from] SecretError),
    /// The files of users or passwords cannot be used. Nothing was started or changed; the text
    /// names the file and the line.
    #[error(transparent)]
    Users(#[from] UsersError),
    /// A certificate or its key cannot be used. Nothing was started or changed; the text names the
    /// file.
    #[error(transparent)]
    Pem(#[from] PemError),
    /// The data directory cannot be used. Nothing was started.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The node file is damaged, of a later release, or of another member. Nothing was started.
    #[error(transparent)]
    NodeFile(#[from] NodeFileError),
    /// A port cannot be bound. Nothing was started; choose another port, or stop the process that
    /// uses it.
    #[error("cannot listen on {address} ({what}): {source}")]
    Bind {
        /// The setting that names the address.
        what: &'static str,
        /// The address.
        address: std::net::SocketAddr,
        /// The error from the operating system.
        source: std::io::Error,
    },
    /// The host has no address that other nodes could reach. Nothing was started; try again when
    /// its network is up.
    #[error("no address to advertise: {0}")]
    NoAddress(String),
    /// The Unix socket for clients cannot be created, or its path is occupied. Nothing was started.
    #[error("cannot listen on {path} (client.unix_socket): {source}")]
    UnixSocket {
        /// The path.
        path: String,
        /// The error from the operating system.
        source: std::io::Error,
    },
    /// The peer port cannot be used. Nothing was started.
    #[error(transparent)]
    Transport(#[from] TransportError),
    /// The admin interfaces cannot be used. Nothing was started.
    #[error(transparent)]
    Admin(#[from] AdminError),
    /// A thread could not be started.
    #[error("cannot start a thread: {0}")]
    Thread(std::io::Error),
    /// The command was refused, or its reply was an error or unexpected. [`Error::outcome`]
    /// classifies the text.
    #[error("{0}")]
    Command(String),
    /// The node was stopped.
    #[error("the node has stopped")]
    Stopped,
    /// The loaders of other callers failed twice while a call of
    /// [`Cache::get_or_load`](crate::Cache::get_or_load) waited. Its own loader did not run.
    #[error("other callers failed to load the value")]
    LoadFailed,
    /// The loader ran for the whole [`load_timeout`](crate::TypedCache::load_timeout), and was
    /// dropped. Nothing was stored.
    #[error("the loader did not finish within its load_timeout")]
    LoadTimedOut,
    /// A value of a [`TypedCache`](crate::TypedCache) has no JSON form, for example a map whose
    /// keys are tuples. Nothing was stored; change the type.
    #[error("the value cannot be encoded as JSON: {0}")]
    Json(#[source] serde_json::Error),
}

impl From<ConfigError> for Error {
    fn from(error: ConfigError) -> Self {
        Self::Settings(error.to_string())
    }
}

/// The effect of a failed command, which determines whether it is safe to retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Outcome {
    /// A temporary condition, such as a failover, kept the command from being executed. It is safe
    /// to retry.
    NotExecuted,
    /// The command may or may not have been executed. Retry it only if executing it twice does no
    /// harm.
    Unknown,
    /// A write was refused because the memory budget is used up. A command that is not atomic may
    /// have stored some of its writes.
    OutOfMemory,
    /// Any other failure, such as a syntax error or a value of the wrong type. A retry is unlikely
    /// to help.
    Other,
}

impl Error {
    /// Classifies the error of a [`Cache`](crate::Cache) call.
    ///
    /// [`Error::Stopped`] is [`Outcome::Unknown`], because the node may have stopped while it ran
    /// the command. An error that a script returns is classified by its text, like any other reply.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// # use chickadee_node as chickadee;
    /// use chickadee::{Cache, Error, Outcome};
    ///
    /// /// Retries once, unless that could count the visit twice.
    /// async fn count_visit(cache: &Cache) -> Result<i64, Error> {
    ///     match cache.increment("visits", 1).await {
    ///         Err(error) if error.outcome() == Outcome::NotExecuted => {
    ///             tokio::time::sleep(Duration::from_millis(100)).await;
    ///             cache.increment("visits", 1).await
    ///         }
    ///         result => result,
    ///     }
    /// }
    /// ```
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::Command(text) => match text.split(' ').next() {
                Some("TRYAGAIN" | "CLUSTERDOWN" | "LOADING" | "NOREPLICAS") => Outcome::NotExecuted,
                Some("OOM") => Outcome::OutOfMemory,
                _ if text.starts_with("ERR outcome unknown") => Outcome::Unknown,
                _ => Outcome::Other,
            },
            Self::Stopped => Outcome::Unknown,
            Self::Settings(_)
            | Self::Secret(_)
            | Self::Users(_)
            | Self::Pem(_)
            | Self::Storage(_)
            | Self::NodeFile(_)
            | Self::Bind { .. }
            | Self::NoAddress(_)
            | Self::UnixSocket { .. }
            | Self::Transport(_)
            | Self::Admin(_)
            | Self::Thread(_)
            | Self::LoadFailed
            | Self::LoadTimedOut
            | Self::Json(_) => Outcome::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use chickadee_base::resp::errors;

    use super::*;

    #[test]
    fn error_replies_are_classified_by_their_outcome() {
        let try_again = errors::try_again("the slot has no primary");
        for (text, outcome) in [
            (try_again.clone(), Outcome::NotExecuted),
            (errors::LOADING.to_owned(), Outcome::NotExecuted),
            (errors::NOREPLICAS.to_owned(), Outcome::NotExecuted),
            (errors::outcome_unknown("the primary did not answer"), Outcome::Unknown),
            (errors::OOM.to_owned(), Outcome::OutOfMemory),
            (errors::after_writes(errors::OOM), Outcome::OutOfMemory),
            // An earlier part was stored, so a retry is not safe.
            (errors::after_writes(&try_again), Outcome::Other),
            ("ERR syntax error".to_owned(), Outcome::Other),
            (String::new(), Outcome::Other),
        ] {
            assert_eq!(Error::Command(text.clone()).outcome(), outcome, "{text}");
        }
        assert_eq!(Error::Stopped.outcome(), Outcome::Unknown);
    }
}
