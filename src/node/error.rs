//! The errors of an embedded node, and of the command line that runs one.

use thiserror::Error;

use crate::admin::AdminError;
use crate::peer::quic::TransportError;
use crate::persist::{NodeFileError, StorageError};
use crate::server::UsersError;
use crate::tls::{PemError, SecretError};

/// The reason why a node did not start, or why a call on it failed.
///
/// [`Error::outcome`] reports whether a failed command was executed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum Error {
    /// The settings contradict each other. Nothing was started; correct them.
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
    /// The node file is damaged or of a later release. Nothing was started.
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
    /// The peer port cannot be used. Nothing was started.
    #[error(transparent)]
    Transport(#[from] TransportError),
    /// The admin interfaces cannot be used. Nothing was started.
    #[error(transparent)]
    Admin(#[from] AdminError),
    /// A thread could not be started.
    #[error("cannot start a thread: {0}")]
    Thread(std::io::Error),
    /// The command returned an error reply with this text. [`Error::outcome`] classifies it.
    #[error("{0}")]
    Command(String),
    /// A value could not be encoded or decoded.
    #[error("the value cannot be read as that type: {0}")]
    Value(#[source] postcard::Error),
    /// The node was stopped.
    #[error("the node has stopped")]
    Stopped,
}
